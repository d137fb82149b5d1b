//! Handlers for schema registration, lookup by schema, compatibility checks and deletion.

use super::{
    change::Change,
    level::Level,
    references::{Definition, REFERENCES_MAX, Reference},
    request::{Query, body, check_subject},
    response::{Outcome, Rejection, respond},
    subject::{Identity, Registry, Version, identify},
};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tollgate_formats::schema::{Comparisons, Incompatibility, Schema, SchemaType};

/// Maximum size of a schema. It fits in a column value even if every byte is escaped.
const SCHEMA_BYTES_MAX: usize = 1 << 18;
const REFERENCE_NAME_BYTES_MAX: usize = 512;
const SUBJECTS_MAX: usize = 10_000;
/// Maximum number of versions per subject, including soft-deleted ones.
const VERSIONS_MAX: usize = 1_000;
/// Maximum number of incompatibilities in a response.
const REASONS_MAX: usize = 20;

/// A request body that contains a schema. Unknown members are ignored, because newer clients send more of
/// them.
#[derive(Deserialize)]
struct SchemaBody {
    schema: Option<String>,
    #[serde(rename = "schemaType")]
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    id: Option<i64>,
}

/// A validated schema from a request.
struct NewSchema {
    definition: Definition,
    schema: Schema,
    identity: Identity,
}

fn invalid(reason: impl ToString) -> Rejection {
    Rejection::InvalidSchema(format!("{:.300}", reason.to_string()))
}

/// Removes insignificant whitespace from JSON, preserving the order of members.
fn compact(text: &str) -> String {
    let mut in_string = false;
    let mut is_escaped = false;
    let mut compacted = String::new();

    for character in text.chars() {
        if in_string {
            in_string = is_escaped || character != '"';
            is_escaped = !is_escaped && character == '\\';
        } else if character.is_ascii_whitespace() {
            continue;
        } else {
            in_string = character == '"';
        }
        compacted.push(character);
    }

    compacted
}

impl Registry {
    fn parse_schema_body(&self, bytes: &[u8]) -> Result<NewSchema, Rejection> {
        let request: SchemaBody = body(bytes)?;
        let type_name = request.schema_type.as_deref().unwrap_or("AVRO");
        let schema_type =
            SchemaType::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(type_name));
        let schema_type = schema_type.ok_or_else(|| {
            invalid(format!("unknown schemaType {type_name:.40}; use AVRO, JSON or PROTOBUF"))
        })?;

        if request.id.is_some_and(|id| id > 0) {
            return Err(Rejection::NotPermitted(
                "schema IDs are assigned by the registry; IMPORT mode is not supported".to_owned(),
            ));
        }

        let text =
            request.schema.filter(|text| !text.is_empty()).ok_or_else(|| invalid("the schema is empty"))?;
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(invalid(format!(
                "the schema is too large ({} bytes); the limit is {SCHEMA_BYTES_MAX}",
                text.len()
            )));
        }

        // Escaping would make these six times larger.
        if text.chars().any(|character| character < ' ' && !character.is_ascii_whitespace()) {
            return Err(invalid("the schema contains a control character"));
        }

        let references = self.pin_references(request.references.unwrap_or_default()).map_err(invalid)?;
        let mut definition = Definition { schema_type, references, text };
        let source = self.source(&definition).map_err(invalid)?;
        let schema = Schema::parse(&source).map_err(invalid)?;
        schema.validate().map_err(invalid)?;

        let identity = identify(&source, &definition.references).map_err(invalid)?;
        if schema_type != SchemaType::Protobuf {
            definition.text = compact(&definition.text);
        }

        Ok(NewSchema { definition, schema, identity })
    }

    /// Checks that the referenced versions exist, and replaces -1 with the number of the latest one.
    fn pin_references(&self, mut references: Vec<Reference>) -> Result<Vec<Reference>, String> {
        if references.len() > REFERENCES_MAX
            || references.iter().any(|reference| reference.name.len() > REFERENCE_NAME_BYTES_MAX)
        {
            return Err(format!(
                "the limit is {REFERENCES_MAX} references, with {REFERENCE_NAME_BYTES_MAX} bytes per name"
            ));
        }

        for reference in &mut references {
            let found = self.find_version(&reference.subject, &reference.version.to_string(), false);
            reference.version = found.map_err(|_| reference.not_found())?.0.into();
        }
        Ok(references)
    }

    pub(super) fn register_schema(&self, name: &str, bytes: &[u8]) -> Outcome {
        check_subject(name)?;
        let new = self.parse_schema_body(bytes)?;
        let known_id = self.ids.get(&new.identity).copied();
        let subject = self.subjects.get(name);
        let live: Vec<(u32, Version)> = subject.into_iter().flat_map(|subject| subject.live()).collect();
        if let Some((_, version)) = live.iter().find(|(_, version)| self.has_schema(*version, &new.identity))
        {
            return respond(json!({ "id": version.id }));
        }

        let version_count = subject.map_or(0, |subject| subject.versions.len());
        if (subject.is_none() && self.subjects.len() >= SUBJECTS_MAX) || version_count >= VERSIONS_MAX {
            return Err(Rejection::NotPermitted(format!(
                "limit reached: at most {SUBJECTS_MAX} subjects and {VERSIONS_MAX} versions per subject \
                 are allowed"
            )));
        }

        let level = self.level_of(name);
        if let Some((version, found)) = self.conflict(level, &new.schema, &live) {
            return Err(Rejection::Incompatible(self.explain(name, level, version, &found)));
        }

        let id = known_id.unwrap_or(self.last_id.saturating_add(1));
        let version = subject.map_or(0, |subject| subject.last_version).saturating_add(1);
        let identity = (new.definition.schema_type == SchemaType::Protobuf).then_some(new.identity);
        let change =
            Change::Register { subject: name.to_owned(), version, id, definition: new.definition, identity };
        Ok((json!({ "id": id }), Some(change)))
    }

    /// Returns the latest earlier version that is incompatible with `new`, and the reasons.
    fn conflict(
        &self,
        level: Level,
        new: &Schema,
        earlier: &[(u32, Version)],
    ) -> Option<((u32, Version), Vec<Incompatibility>)> {
        if level == Level::None {
            return None;
        }

        let first = if level.is_transitive() { 0 } else { earlier.len().saturating_sub(1) };
        let mut comparisons = Comparisons::default();
        earlier[first..].iter().rev().find_map(|entry| {
            let found = match self.source(self.definition(entry.1)).and_then(|source| Schema::parse(&source))
            {
                Ok(schema) => level.compare(new, &schema, &mut comparisons),
                Err(reason) => vec![Incompatibility::new("INVALID_EARLIER_SCHEMA", reason.to_string())],
            };
            (!found.is_empty()).then_some((*entry, found))
        })
    }

    fn explain(
        &self,
        subject: &str,
        level: Level,
        earlier: (u32, Version),
        found: &[Incompatibility],
    ) -> String {
        let mut details: Vec<String> = found.iter().take(REASONS_MAX).map(describe).collect();
        details.push(format!("{{oldSchemaVersion: {}}}", earlier.0));
        details.push(format!("{{oldSchema: '{}'}}", self.schema(earlier.1.id).unwrap_or_default()));
        details.push(format!("{{compatibility: '{}'}}", level.name()));

        format!(
            "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", \
             details: [{}]",
            details.join(", ")
        )
    }

    pub(super) fn look_up(&self, name: &str, query: Query<'_>, bytes: &[u8]) -> Outcome {
        let deleted = query.flag("deleted");
        let subject = self.find_subject(name, deleted)?;
        let new = self.parse_schema_body(bytes)?;
        let found = subject.visible(deleted).rfind(|(_, version)| self.has_schema(*version, &new.identity));
        let (number, version) = found.ok_or(Rejection::NoSchema)?;
        respond(self.entry(name, number, version, query)?)
    }

    /// Checks a schema's compatibility with one version.
    pub(super) fn check_one(&self, name: &str, version: &str, query: Query<'_>, bytes: &[u8]) -> Outcome {
        let new = self.parse_schema_body(bytes)?;
        let earlier = self.find_version(name, version, false)?;
        let found = self.conflict(self.level_of(name), &new.schema, &[earlier]);
        compatibility_response(found, query)
    }

    /// Checks a schema's compatibility with the versions that the subject's level requires. Any schema is
    /// compatible with an unknown subject.
    pub(super) fn check_all(&self, name: &str, query: Query<'_>, bytes: &[u8]) -> Outcome {
        let new = self.parse_schema_body(bytes)?;
        let subject = self.subjects.get(name);
        let live: Vec<(u32, Version)> = subject.into_iter().flat_map(|subject| subject.live()).collect();
        compatibility_response(self.conflict(self.level_of(name), &new.schema, &live), query)
    }

    pub(super) fn delete_subject(&self, name: &str, query: Query<'_>) -> Outcome {
        let permanent = query.flag("permanent");
        let subject = self.find_subject(name, true)?;
        let is_live = subject.live().next().is_some();
        if permanent && is_live {
            return Err(Rejection::SubjectNotSoftDeleted(name.to_owned()));
        }
        if !permanent && !is_live {
            return Err(Rejection::SubjectSoftDeleted(name.to_owned()));
        }

        // A soft-deleted schema is still readable by ID, so it prevents permanent deletion.
        if let Some(referrer) = self.referrers(name, permanent).find(|referrer| referrer.subject != name) {
            return Err(Rejection::Referenced(name.to_owned(), referrer.target));
        }

        let numbers: Json = subject.visible(permanent).map(|(number, _)| json!(number)).collect();
        Ok((numbers, Some(Change::DeleteSubject { subject: name.to_owned(), permanent })))
    }

    pub(super) fn delete_one(&self, name: &str, version: &str, query: Query<'_>) -> Outcome {
        let permanent = query.flag("permanent");
        // Include soft-deleted versions to report a specific error, except when soft-deleting `latest`.
        let is_number = version.parse::<u32>().is_ok();
        let (number, found) = self.find_version(name, version, is_number || permanent)?;
        if permanent && !found.is_deleted {
            return Err(Rejection::VersionNotSoftDeleted(name.to_owned(), number));
        }
        if !permanent && found.is_deleted {
            return Err(Rejection::VersionSoftDeleted(name.to_owned(), number));
        }
        if self.referrers(name, permanent).any(|referrer| referrer.target == number) {
            return Err(Rejection::Referenced(name.to_owned(), number));
        }

        let change = Change::DeleteVersion { subject: name.to_owned(), version: number, permanent };
        Ok((json!(number), Some(change)))
    }
}

fn compatibility_response(
    conflict: Option<((u32, Version), Vec<Incompatibility>)>,
    query: Query<'_>,
) -> Outcome {
    let mut body = json!({ "is_compatible": conflict.is_none() });
    if query.flag("verbose") {
        let all = conflict.iter().flat_map(|(_, found)| found).take(REASONS_MAX);
        body["messages"] = all.map(|found| json!(describe(found))).collect();
    }
    respond(body)
}

fn describe(found: &Incompatibility) -> String {
    format!(
        "{{errorType:'{}', description:'{}', additionalInfo:'{}'}}",
        found.kind, found.description, found.path
    )
}
