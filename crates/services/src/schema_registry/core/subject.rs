//! The in-memory state of the schema registry, and the application of changes to it.

use super::{
    change::{Change, ChangeError},
    level::Level,
    references::{Definition, Reference, Resolver},
};
use ring::digest::{SHA256, digest};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_formats::{InvalidSchema, schema::SchemaSource};

/// The SHA-256 digest of a schema's type, references and normalized form.
pub(crate) type Identity = [u8; 32];

/// All subjects, schemas and compatibility settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Registry {
    pub(super) subjects: BTreeMap<String, Subject>,
    pub(super) schemas: BTreeMap<u32, Arc<StoredSchema>>,
    /// The ID of each schema.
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

/// A registered schema. It is parsed only for comparisons, so loading the registry does not depend on what
/// this build's parsers accept.
#[derive(Clone, Debug)]
pub(super) struct StoredSchema {
    pub(super) definition: Definition,
    identity: Identity,
}

/// A schema that references another.
pub(super) struct Referrer<'r> {
    pub(super) subject: &'r str,
    pub(super) id: u32,
    /// The referenced version.
    pub(super) target: u32,
}

/// Computes the identity of a schema with these direct references.
pub(super) fn identify(source: &SchemaSource, references: &[Reference]) -> Result<Identity, InvalidSchema> {
    let mut bytes =
        serde_json::to_vec(&(source.schema_type, references)).expect("references always serialize");
    bytes.extend(source.normalized()?);
    Ok(digest(&SHA256, &bytes).as_ref().try_into().expect("a SHA-256 hash has 32 bytes"))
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
        self.schemas.get(&id).map(|stored| stored.definition.text.as_str())
    }

    /// Returns a schema together with all that it references.
    pub(super) fn source(&self, definition: &Definition) -> Result<SchemaSource, InvalidSchema> {
        let mut resolver = Resolver::new(definition.clone());
        while let Some(reference) = resolver.next_reference() {
            let version = self.find_version(&reference.subject, &reference.version.to_string(), true).ok();
            let found = version.map(|(_, version)| self.definition(version).clone());
            resolver.provide(reference, found).map_err(InvalidSchema)?;
        }
        Ok(resolver.finish())
    }

    pub(super) fn definition(&self, version: Version) -> &Definition {
        &self.schemas[&version.id].definition
    }

    /// Returns the references to any version of the subject `target`.
    pub(super) fn referrers<'r>(
        &'r self,
        target: &'r str,
        with_deleted: bool,
    ) -> impl Iterator<Item = Referrer<'r>> {
        self.subjects.iter().flat_map(move |(name, subject)| {
            subject.visible(with_deleted).flat_map(move |(_, version)| {
                let references = self.definition(version).references.iter();
                references.filter(move |reference| reference.subject == target).map(move |reference| {
                    Referrer { subject: name, id: version.id, target: reference.version as u32 }
                })
            })
        })
    }

    /// Returns whether `version` uses the schema with this identity.
    pub(super) fn has_schema(&self, version: Version, identity: &Identity) -> bool {
        self.schemas.get(&version.id).is_some_and(|stored| stored.identity == *identity)
    }

    /// Applies a change. The registry is unmodified if this fails.
    pub(crate) fn apply(&mut self, change: &Change) -> Result<(), ChangeError> {
        match change {
            Change::Register { subject, version, id, definition, identity } => {
                self.register(subject, *version, *id, definition, *identity)?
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
                if let Some(known) = self.subjects.get_mut(subject) {
                    for version in known.versions.values_mut() {
                        version.is_deleted = true;
                    }
                }
                self.levels.remove(subject);
            }
            Change::SetLevel { subject: None, level } => self.level = *level,
            Change::SetLevel { subject: Some(subject), level: Some(level) } => {
                self.levels.insert(subject.clone(), *level);
            }
            Change::SetLevel { subject: Some(subject), level: None } => {
                self.levels.remove(subject);
            }
        }

        self.changes += 1;
        Ok(())
    }

    fn register(
        &mut self,
        subject: &str,
        version: u32,
        id: u32,
        definition: &Definition,
        identity: Option<Identity>,
    ) -> Result<(), ChangeError> {
        let invalid = |reason| ChangeError::Schema { subject: subject.to_owned(), id, reason };
        let identity = match identity {
            Some(identity) => identity,
            None => {
                let source = SchemaSource::new(definition.schema_type, &definition.text);
                identify(&source, &definition.references).map_err(|error| invalid(error.to_string()))?
            }
        };

        if self.schemas.get(&id).is_some_and(|stored| stored.identity != identity) {
            return Err(invalid("the ID belongs to another schema".to_owned()));
        }

        if self.subjects.get(subject).is_some_and(|known| known.last_version >= version) {
            let subject = subject.to_owned();
            let reason = "the version number was already used";
            return Err(ChangeError::Version { subject, version, reason });
        }

        self.schemas
            .entry(id)
            .or_insert_with(|| Arc::new(StoredSchema { definition: definition.clone(), identity }));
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
