//! Read-only registry requests: listing and fetching subjects, versions and schemas.

use super::{
    Definition,
    request::Query,
    response::{Outcome, Rejection, respond},
    subject::{Registry, StoredSchema, Subject, Version},
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value as Json, json};
use tollgate_formats::schema::SchemaType;

/// Memory limit for a schema listing. A schema is stored once, but listed for every version that uses it.
const LIST_BYTES_MAX: usize = 32 << 20;
/// Estimated size of a list entry without its schema, and of a reference.
const ENTRY_BYTES: usize = 1 << 10;

impl Registry {
    pub(super) fn list_subjects(&self, query: Query<'_>) -> Outcome {
        let deleted = query.flag("deleted");
        let prefix = query.text("subjectPrefix").unwrap_or_default();
        let shown = self
            .subjects
            .iter()
            .filter(|(name, subject)| name.starts_with(&prefix) && subject.visible(deleted).next().is_some());
        respond(shown.map(|(name, _)| json!(name)).collect())
    }

    pub(super) fn list_versions(&self, name: &str, query: Query<'_>) -> Outcome {
        let subject = self.find_subject(name, query.flag("deleted"))?;
        respond(subject.visible(query.flag("deleted")).map(|(number, _)| json!(number)).collect())
    }

    pub(super) fn version(&self, name: &str, version: &str, query: Query<'_>) -> Outcome {
        let (number, version) = self.find_version(name, version, query.flag("deleted"))?;
        respond(self.entry(name, number, version, query)?)
    }

    pub(super) fn version_text(&self, name: &str, version: &str, query: Query<'_>) -> Outcome {
        let (_, version) = self.find_version(name, version, query.flag("deleted"))?;
        respond(self.formatted(self.definition(version), query)?.text.into())
    }

    pub(super) fn list_schemas(&self, query: Query<'_>) -> Outcome {
        let deleted = query.flag("deleted");
        let latest = query.flag("latestOnly");
        let prefix = query.text("subjectPrefix").unwrap_or_default();
        let mut list = Vec::new();
        let mut bytes = 0;

        for (name, subject) in self.subjects.iter().filter(|(name, _)| name.starts_with(&prefix)) {
            let shown: Vec<(u32, Version)> = subject.visible(deleted).collect();
            let first = if latest { shown.len().saturating_sub(1) } else { 0 };
            for (number, version) in &shown[first..] {
                let definition = self.definition(*version);
                bytes += ENTRY_BYTES * (1 + definition.references.len()) + definition.text.len();
                if bytes > LIST_BYTES_MAX {
                    return Err(Rejection::NotPermitted(format!(
                        "the list exceeds {LIST_BYTES_MAX} bytes; narrow it with subjectPrefix or latestOnly"
                    )));
                }

                list.push(self.entry(name, *number, *version, Query(""))?);
            }
        }

        respond(Json::Array(list))
    }

    pub(super) fn schema_of_id(&self, id: &str, query: Query<'_>) -> Outcome {
        respond(json!(self.formatted(&self.stored(id)?.1.definition, query)?))
    }

    /// Returns the schema as the response body itself, rather than as a JSON string field.
    pub(super) fn text_of_id(&self, id: &str, query: Query<'_>) -> Outcome {
        respond(self.formatted(&self.stored(id)?.1.definition, query)?.text.into())
    }

    /// Applies `format=serialized`, which requests a Protobuf schema as a base64-encoded file descriptor.
    fn formatted(&self, definition: &Definition, query: Query<'_>) -> Result<Definition, Rejection> {
        let mut formatted = definition.clone();
        if definition.schema_type == SchemaType::Protobuf
            && query.text("format").as_deref() == Some("serialized")
        {
            let descriptor = self.source(definition).and_then(|source| source.file_descriptor());
            let descriptor = descriptor.map_err(|error| Rejection::InvalidSchema(error.to_string()))?;
            formatted.text = BASE64_STANDARD.encode(descriptor);
        }

        Ok(formatted)
    }

    pub(super) fn subjects_of_id(&self, id: &str, query: Query<'_>) -> Outcome {
        let (id, _) = self.stored(id)?;
        let mut names: Vec<&str> = self.uses(id, query.flag("deleted")).map(|(name, _)| name).collect();
        names.dedup();
        respond(json!(names))
    }

    pub(super) fn versions_of_id(&self, id: &str, query: Query<'_>) -> Outcome {
        let (id, _) = self.stored(id)?;
        let uses = self.uses(id, query.flag("deleted"));
        respond(uses.map(|(name, number)| json!({ "subject": name, "version": number })).collect())
    }

    /// Returns the subjects and versions that use a schema, in order.
    fn uses(&self, id: u32, deleted: bool) -> impl Iterator<Item = (&str, u32)> {
        self.subjects.iter().flat_map(move |(name, subject)| {
            let of_id = subject.visible(deleted).filter(move |(_, version)| version.id == id);
            of_id.map(move |(number, _)| (name.as_str(), number))
        })
    }

    fn stored(&self, id: &str) -> Result<(u32, &StoredSchema), Rejection> {
        let missing = || Rejection::NoSchemaId(id.chars().take(20).collect());
        let number = id.parse().map_err(|_| missing())?;
        self.schemas.get(&number).map(|stored| (number, &**stored)).ok_or_else(missing)
    }

    /// Returns the JSON representation of a version.
    pub(super) fn entry(
        &self,
        subject: &str,
        number: u32,
        version: Version,
        query: Query<'_>,
    ) -> Result<Json, Rejection> {
        #[derive(serde::Serialize)]
        struct Entry<'a> {
            subject: &'a str,
            version: u32,
            id: u32,
            #[serde(flatten)]
            definition: Definition,
        }

        let definition = self.formatted(self.definition(version), query)?;
        Ok(json!(Entry { subject, version: number, id: version.id, definition }))
    }

    pub(super) fn find_subject(&self, name: &str, deleted: bool) -> Result<&Subject, Rejection> {
        let subject = self.subjects.get(name).filter(|subject| subject.visible(deleted).next().is_some());
        subject.ok_or_else(|| Rejection::NoSubject(name.to_owned()))
    }

    /// Looks up a version by number. `latest` and `-1` select the latest version.
    pub(super) fn find_version(
        &self,
        name: &str,
        version: &str,
        deleted: bool,
    ) -> Result<(u32, Version), Rejection> {
        let wanted = version_number(version)?;
        let subject = self.find_subject(name, deleted)?;
        let found = match wanted {
            None => subject.visible(deleted).next_back(),
            Some(number) => {
                let version = subject.versions.get(&number).filter(|version| deleted || !version.is_deleted);
                version.map(|version| (number, *version))
            }
        };

        found.ok_or_else(|| Rejection::NoVersion(version.to_owned()))
    }
}

/// Parses a version number. Returns `None` for the latest version.
fn version_number(version: &str) -> Result<Option<u32>, Rejection> {
    if version == "latest" || version == "-1" {
        return Ok(None);
    }

    let number = version.parse::<i32>().ok().filter(|number| *number > 0);
    match number {
        Some(number) => Ok(Some(number.unsigned_abs())),
        None => Err(Rejection::InvalidVersion(version.chars().take(20).collect())),
    }
}
