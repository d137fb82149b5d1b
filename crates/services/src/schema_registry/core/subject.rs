//! The in-memory state of the schema registry, and the application of changes to it.

use super::{
    change::{Change, ChangeError},
    level::Level,
};
use serde_json::Value as Json;
use sha2::{Digest, Sha256};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_formats::avro::{Schema, normalize_schema, schema::SchemaError};

/// The SHA-256 digest of a schema's normalized JSON.
pub(super) type Identity = [u8; 32];

/// All subjects, schemas and compatibility settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Registry {
    pub(super) subjects: BTreeMap<String, Subject>,
    pub(super) schemas: BTreeMap<u32, Arc<StoredSchema>>,
    /// The lowest ID of each schema. A schema can have several IDs, because older releases assigned separate
    /// IDs to equivalent spellings of the same schema.
    pub(super) ids: BTreeMap<Identity, u32>,
    pub(super) level: Option<Level>,
    pub(super) levels: BTreeMap<String, Level>,
    /// The highest assigned ID. IDs are never reused, even after deletion.
    pub(super) last_id: u32,
    changes: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Subject {
    pub(super) versions: BTreeMap<u32, Version>,
    /// The highest assigned version. Versions are not reused unless the subject is permanently deleted.
    pub(super) last_version: u32,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Version {
    pub(super) id: u32,
    pub(super) is_deleted: bool,
}

/// A registered schema.
#[derive(Clone, Debug)]
pub(super) struct StoredSchema {
    pub(super) text: String,
    pub(super) schema: Schema,
    identity: Identity,
}

/// Parses a schema and computes its identity.
pub(super) fn parse(
    text: &str,
    from_json: fn(&Json) -> Result<Schema, SchemaError>,
) -> Result<(Schema, Identity), String> {
    let json: Json = serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
    let schema = from_json(&json).map_err(|error| error.to_string())?;
    // Parsing has already normalized the order of object members.
    let normalized = serde_json::to_vec(&normalize_schema(json)).expect("a JSON value always serializes");
    Ok((schema, Sha256::digest(normalized).into()))
}

impl Subject {
    /// Returns the versions that are not soft-deleted.
    pub(super) fn live(&self) -> impl DoubleEndedIterator<Item = (u32, Version)> {
        self.visible(false)
    }

    pub(super) fn visible(&self, with_deleted: bool) -> impl DoubleEndedIterator<Item = (u32, Version)> {
        let all = self.versions.iter().map(|(number, version)| (*number, *version));
        all.filter(move |(_, version)| with_deleted || !version.is_deleted)
    }
}

impl Registry {
    /// Returns the number of applied changes, which is also the sequence number of the next one.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns the text of the schema with this ID.
    pub(crate) fn schema(&self, id: u32) -> Option<&str> {
        self.schemas.get(&id).map(|stored| stored.text.as_str())
    }

    /// Returns whether `version` uses the schema with this identity.
    pub(super) fn has_schema(&self, version: Version, identity: &Identity) -> bool {
        self.schemas.get(&version.id).is_some_and(|stored| stored.identity == *identity)
    }

    /// Applies a change. The registry is unmodified if this fails.
    pub(crate) fn apply(&mut self, change: &Change) -> Result<(), ChangeError> {
        match change {
            Change::Register { subject, version, id, schema } => {
                self.register(subject, *version, *id, schema)?
            }
            Change::DeleteVersion { subject, version, permanent } => {
                self.delete_version(subject, *version, *permanent)?;
            }
            Change::DeleteSubject { subject, permanent: true } => {
                self.subjects.remove(subject);
                self.levels.remove(subject);
                self.remove_unused_schemas();
            }
            Change::DeleteSubject { subject, permanent: false } => {
                let versions =
                    self.subjects.get_mut(subject).into_iter().flat_map(|s| s.versions.values_mut());
                versions.for_each(|version| version.is_deleted = true);
                self.levels.remove(subject);
            }
            Change::SetLevel { subject: None, level } => self.level = *level,
            Change::SetLevel { subject: Some(subject), level: Some(level) } => {
                self.levels.insert(subject.clone(), *level);
            }
            Change::SetLevel { subject: Some(subject), level: None } => drop(self.levels.remove(subject)),
        }
        self.changes += 1;
        Ok(())
    }

    fn register(&mut self, subject: &str, version: u32, id: u32, text: &str) -> Result<(), ChangeError> {
        let invalid = |reason| ChangeError::Schema { subject: subject.to_owned(), id, reason };
        let (schema, identity) = parse(text, Schema::from_stored_json).map_err(invalid)?;
        match self.schemas.get(&id) {
            // Older releases computed identities differently, so also compare the parsed schemas.
            Some(stored) if stored.identity != identity && stored.schema != schema => {
                return Err(invalid("the ID belongs to another schema".to_owned()));
            }
            _ => {}
        }
        if self.subjects.get(subject).is_some_and(|known| known.last_version >= version) {
            let (subject, reason) = (subject.to_owned(), "the version number was already used");
            return Err(ChangeError::Version { subject, version, reason });
        }
        self.schemas
            .entry(id)
            .or_insert_with(|| Arc::new(StoredSchema { text: text.to_owned(), schema, identity }));
        self.ids.entry(identity).or_insert(id);
        self.last_id = self.last_id.max(id);
        let subject = self.subjects.entry(subject.to_owned()).or_default();
        subject.last_version = version;
        subject.versions.insert(version, Version { id, is_deleted: false });
        Ok(())
    }

    fn delete_version(&mut self, name: &str, version: u32, permanent: bool) -> Result<(), ChangeError> {
        let missing =
            || ChangeError::Version { subject: name.to_owned(), version, reason: "version not found" };
        let subject = self.subjects.get_mut(name).ok_or_else(missing)?;
        let found = subject.versions.get_mut(&version).ok_or_else(missing)?;
        if !permanent {
            found.is_deleted = true;
            return Ok(());
        }
        subject.versions.remove(&version);
        if subject.versions.is_empty() {
            self.subjects.remove(name);
            self.levels.remove(name);
        }
        self.remove_unused_schemas();
        Ok(())
    }

    /// Removes schemas that no version references.
    fn remove_unused_schemas(&mut self) {
        let versions = self.subjects.values().flat_map(|subject| subject.versions.values());
        let used: std::collections::BTreeSet<u32> = versions.map(|version| version.id).collect();
        self.schemas.retain(|id, _| used.contains(id));
        self.ids = self.schemas.iter().rev().map(|(id, stored)| (stored.identity, *id)).collect();
    }

    /// Returns the effective compatibility level of a subject.
    pub(super) fn level_of(&self, subject: &str) -> Level {
        self.levels.get(subject).copied().unwrap_or(self.global_level())
    }

    pub(super) fn global_level(&self) -> Level {
        self.level.unwrap_or_default()
    }
}
