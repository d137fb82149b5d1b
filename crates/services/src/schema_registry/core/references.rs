//! Schema references, and their resolution against either the built-in or an external registry.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tollgate_formats::schema::{SchemaSource, SchemaType};

/// Maximum number of direct and indirect references of a schema.
pub(super) const REFERENCES_MAX: usize = 100;
/// Maximum size of a schema together with all that it references.
const TOTAL_BYTES_MAX: usize = 2 << 20;

/// A reference to a version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reference {
    /// An Avro type name, a Protobuf import path or the URL in a JSON Schema `$ref`.
    pub(crate) name: String,
    pub(crate) subject: String,
    /// In a request, -1 means the latest version.
    pub(crate) version: i64,
}

/// A schema as the API and the stored changes represent it. Defaults are omitted, as Confluent's API does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Definition {
    #[serde(
        rename = "schemaType",
        default,
        deserialize_with = "or_default",
        skip_serializing_if = "is_avro"
    )]
    pub(crate) schema_type: SchemaType,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) references: Vec<Reference>,
    #[serde(rename = "schema")]
    pub(crate) text: String,
}

fn is_avro(schema_type: &SchemaType) -> bool {
    *schema_type == SchemaType::Avro
}

/// Reads `null`, which some registries send, as the default value.
fn or_default<'de, D: serde::Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Option::<T>::deserialize(input).map(Option::unwrap_or_default)
}

/// Collects the references of a schema depth-first. It performs no I/O: the caller looks up each reference
/// that [`Resolver::next_reference`] returns.
pub(crate) struct Resolver {
    source: SchemaSource,
    pending: Vec<Step>,
    /// The names resolved so far. As in Confluent's registry, the first reference with a name wins.
    names: BTreeSet<String>,
    bytes: usize,
}

enum Step {
    LookUp(Reference),
    /// Adds a name and its schema, whose own references have been added.
    Add(String, String),
}

impl Resolver {
    pub(crate) fn new(root: Definition) -> Resolver {
        Resolver {
            bytes: root.text.len(),
            source: SchemaSource { schema_type: root.schema_type, text: root.text, references: Vec::new() },
            pending: root.references.into_iter().rev().map(Step::LookUp).collect(),
            names: BTreeSet::new(),
        }
    }

    pub(crate) fn next_reference(&mut self) -> Option<Reference> {
        loop {
            match self.pending.pop()? {
                Step::LookUp(reference) if self.names.insert(reference.name.clone()) => {
                    return Some(reference);
                }
                Step::LookUp(_) => {}
                Step::Add(name, text) => self.source.references.push((name, text)),
            }
        }
    }

    /// Takes the result of looking up `reference`.
    pub(crate) fn provide(&mut self, reference: Reference, found: Option<Definition>) -> Result<(), String> {
        let found = found.ok_or_else(|| reference.not_found())?;
        if found.schema_type != self.source.schema_type {
            let found = found.schema_type.name();
            let expected = self.source.schema_type.name();
            return Err(format!("reference {:.100} has type {found}; expected {expected}", reference.name));
        }

        self.bytes += found.text.len();
        if self.names.len() > REFERENCES_MAX || self.bytes > TOTAL_BYTES_MAX {
            return Err(format!(
                "the references exceed the limit of {REFERENCES_MAX} schemas or {TOTAL_BYTES_MAX} bytes"
            ));
        }

        self.pending.push(Step::Add(reference.name, found.text));
        self.pending.extend(found.references.into_iter().rev().map(Step::LookUp));
        Ok(())
    }

    pub(crate) fn finish(self) -> SchemaSource {
        self.source
    }
}

impl Reference {
    pub(super) fn not_found(&self) -> String {
        let Reference { name, subject, version } = self;
        format!("reference {name:.100}: subject {subject:.100} has no version {version}; register it first")
    }
}
