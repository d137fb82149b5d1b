//! Avro, Protobuf and JSON schemas as a schema registry needs them: parsed, identified and compared.

use crate::{FormatError, InvalidSchema, avro, json, protobuf};
use serde_json::Value as Json;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The step limit across all comparisons of a request, which may cover every version of a subject.
const TOTAL_STEPS_MAX: usize = 4_000_000;
/// The amount of schema text whose parsing counts as one step.
const BYTES_PER_STEP: usize = 8;

/// A schema language.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SchemaType {
    #[default]
    Avro,
    Json,
    Protobuf,
}

impl SchemaType {
    pub const ALL: [SchemaType; 3] = [SchemaType::Avro, SchemaType::Json, SchemaType::Protobuf];

    /// Returns the name that the registry API uses.
    pub fn name(self) -> &'static str {
        match self {
            SchemaType::Avro => "AVRO",
            SchemaType::Json => "JSON",
            SchemaType::Protobuf => "PROTOBUF",
        }
    }

    /// Checks that this build supports the type. The error names the missing Cargo feature.
    pub fn check_available(self) -> Result<(), FormatError> {
        if self == SchemaType::Protobuf {
            protobuf::check_available().map_err(FormatError::Unavailable)
        } else {
            Ok(())
        }
    }
}

/// The text of a schema and of the schemas that it references.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaSource {
    pub schema_type: SchemaType,
    pub text: String,
    /// The names and texts of all direct and indirect references. Each follows its own references.
    pub references: Vec<(String, String)>,
}

impl SchemaSource {
    /// Creates a source without references.
    pub fn new(schema_type: SchemaType, text: &str) -> SchemaSource {
        SchemaSource { schema_type, text: text.to_owned(), references: Vec::new() }
    }

    /// Returns the size of the text, including the references.
    pub fn bytes(&self) -> usize {
        self.text.len() + self.references.iter().map(|(_, text)| text.len()).sum::<usize>()
    }

    /// Returns bytes that are equal for all spellings of this schema. Only Protobuf needs the references.
    pub fn normalized(&self) -> Result<Vec<u8>, InvalidSchema> {
        let json = match self.schema_type {
            SchemaType::Avro => avro::normalize_schema(parse_json(&self.text).map_err(InvalidSchema)?),
            SchemaType::Json => {
                let mut json = parse_json(&self.text).map_err(InvalidSchema)?;
                json.sort_all_objects();
                json
            }
            SchemaType::Protobuf => return self.file_descriptor(),
        };

        Ok(json.to_string().into_bytes())
    }

    /// Compiles a Protobuf schema to an encoded `FileDescriptorProto`.
    pub fn file_descriptor(&self) -> Result<Vec<u8>, InvalidSchema> {
        contain_panic(|| protobuf::Schema::parse(self).map(|schema| schema.encode())).map_err(InvalidSchema)
    }
}

/// A parsed schema.
pub struct Schema {
    pub(crate) parsed: Parsed,
    /// The work that parsing took.
    steps: usize,
}

pub(crate) enum Parsed {
    Avro(Box<avro::Schema>),
    Json(json::compatibility::Document),
    Protobuf(protobuf::Schema),
}

impl Schema {
    /// Parses a schema with bounded work.
    pub fn parse(source: &SchemaSource) -> Result<Schema, InvalidSchema> {
        let parsed = contain_panic(|| match source.schema_type {
            SchemaType::Avro => avro::Schema::parse(source).map(|schema| Parsed::Avro(Box::new(schema))),
            SchemaType::Protobuf => protobuf::Schema::parse(source).map(Parsed::Protobuf),
            SchemaType::Json => {
                let reference =
                    |(name, text): &(String, String)| parse_json(text).map(|json| (name.clone(), json));
                let references = source.references.iter().map(reference).collect::<Result<_, _>>()?;
                Ok(Parsed::Json(json::compatibility::Document {
                    root: parse_json(&source.text)?,
                    references,
                }))
            }
        });
        let parsed = parsed.map_err(|reason| InvalidSchema(format!("{reason:.500}")))?;
        let weight = if let Parsed::Avro(schema) = &parsed { schema.weight } else { 0 };
        Ok(Schema { parsed, steps: weight.max(source.bytes() / BYTES_PER_STEP) })
    }

    /// Applies the checks that a new schema must pass, but that decoding does not depend on.
    pub fn validate(&self) -> Result<(), InvalidSchema> {
        match &self.parsed {
            Parsed::Avro(schema) => avro::check_defaults(schema).map_err(InvalidSchema),
            Parsed::Json(document) => json::compatibility::validate(document).map_err(InvalidSchema),
            Parsed::Protobuf(_) => Ok(()),
        }
    }
}

/// A reason why the reader schema cannot read data from the writer schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The error type. For Avro, it is named as in Confluent Schema Registry.
    pub kind: &'static str,
    /// The location in the reader schema.
    pub path: String,
    pub description: String,
}

impl Incompatibility {
    /// Creates an incompatibility that is located at the root of the schema.
    pub fn new(kind: &'static str, description: String) -> Incompatibility {
        Incompatibility { kind, path: "/".to_owned(), description }
    }
}

/// A series of comparisons that share one work limit.
#[derive(Default)]
pub struct Comparisons {
    steps: usize,
}

impl Comparisons {
    /// Returns reasons why `reader` cannot read data written with `writer`, or an empty list if it can.
    /// Schemas that exceed the work limit count as incompatible.
    pub fn incompatibilities(&mut self, reader: &Schema, writer: &Schema) -> Vec<Incompatibility> {
        self.steps += reader.steps.max(writer.steps);
        let changes = |descriptions: Vec<String>| {
            Some(
                descriptions
                    .into_iter()
                    .map(|text| Incompatibility::new("INCOMPATIBLE_CHANGE", text))
                    .collect(),
            )
        };

        let found = match (&reader.parsed, &writer.parsed) {
            _ if self.steps > TOTAL_STEPS_MAX => None,
            (Parsed::Avro(reader), Parsed::Avro(writer)) => {
                avro::incompatibilities(reader, writer, &mut self.steps)
            }
            (Parsed::Json(reader), Parsed::Json(writer)) => {
                changes(json::compatibility::incompatibilities(reader, writer, &mut self.steps))
            }
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => changes(
                contain_panic(|| Ok(reader.incompatibilities(writer))).unwrap_or_else(|reason| vec![reason]),
            ),
            _ => changes(vec!["The schemas have different schema types".to_owned()]),
        };

        found.unwrap_or_else(|| {
            let description = "The schemas are too complex to compare; simplify them or delete old versions";
            vec![Incompatibility::new("TOO_COMPLEX", description.to_owned())]
        })
    }
}

pub(crate) fn parse_json(text: &str) -> Result<Json, String> {
    serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))
}

/// Runs library code on untrusted input, and turns a panic into an error.
pub(crate) fn contain_panic<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err("the input is malformed".to_owned()))
}
