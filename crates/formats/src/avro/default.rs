//! Validates the default values of Avro record fields. The library's own validation has no work limit, and
//! rejects valid defaults of recursive types.

use super::schema::{Schema, fixed_size, full_name, underlying};
use apache_avro::Schema as Node;
use serde_json::Value as Json;

/// The step limit for all defaults of a schema. Nested unions of records can take exponential time.
const STEPS_MAX: usize = 1_000_000;

/// Checks that every default matches the type of its field.
pub(crate) fn check_defaults(schema: &Schema) -> Result<(), String> {
    let mut validator = Validator { schema, steps: 0 };
    for definition in schema.definitions() {
        let Node::Record(record) = definition else { continue };
        for (field, annotations) in record.fields.iter().zip(&schema.annotations(&record.name).fields) {
            if let Some(default) = &annotations.default
                && !validator.fits(&field.schema, default)
            {
                let reason = if validator.steps > STEPS_MAX {
                    format!("the defaults take over {STEPS_MAX} steps to validate; simplify them")
                } else {
                    format!("default value {default} does not match the field's type")
                };
                return Err(format!("{}.{}: {reason}", full_name(&record.name), field.name));
            }
        }
    }

    Ok(())
}

struct Validator<'s> {
    schema: &'s Schema,
    steps: usize,
}

impl Validator<'_> {
    /// Returns whether `default` is a valid value for `node`. Any branch of a union may match. Returns false
    /// once the step limit is exceeded.
    fn fits(&mut self, node: &Node, default: &Json) -> bool {
        self.steps += 1 + default.as_str().map_or(0, |text| text.len() / 16);
        let schema = self.schema;
        match (underlying(schema.resolve(node)), default) {
            _ if self.steps > STEPS_MAX => false,
            (Node::Null, Json::Null)
            | (Node::Boolean, Json::Bool(_))
            | (Node::Float | Node::Double, Json::Number(_))
            | (Node::String, Json::String(_)) => true,
            (Node::Int, _) => default.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
            (Node::Long, _) => default.is_i64(),
            (Node::Float | Node::Double, Json::String(text)) => {
                ["NaN", "INF", "-INF", "Infinity", "-Infinity"].contains(&text.as_str())
            }
            (Node::Array(array), Json::Array(items)) => {
                items.iter().all(|item| self.fits(&array.items, item))
            }
            (Node::Map(map), Json::Object(entries)) => {
                entries.values().all(|value| self.fits(&map.types, value))
            }
            (Node::Union(union), _) => union.variants().iter().any(|branch| self.fits(branch, default)),
            (Node::Record(record), Json::Object(members)) => {
                self.steps += record.fields.len();
                let mut fields = record.fields.iter().zip(&schema.annotations(&record.name).fields);
                fields.all(|(field, annotations)| match members.get(&field.name) {
                    Some(member) => self.fits(&field.schema, member),
                    None => annotations.default.is_some(),
                })
            }
            (Node::Enum(enumeration), Json::String(symbol)) => {
                self.steps += enumeration.symbols.len();
                enumeration.symbols.contains(symbol)
            }
            // In a default for `bytes` or a fixed type, each code point represents one byte.
            (node, Json::String(text)) => {
                (matches!(node, Node::Bytes) || fixed_size(node) == Some(text.chars().count()))
                    && text.chars().all(|character| u32::from(character) <= 0xff)
            }
            _ => false,
        }
    }
}
