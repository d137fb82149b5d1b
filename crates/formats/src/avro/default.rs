//! Validates the default values of Avro record fields.

use super::schema::{Kind, Node, Primitive, Schema};
use serde_json::Value as Json;

/// The step limit for all defaults of a schema. Nested unions of records can take exponential time.
pub(super) const STEPS_MAX: usize = 1_000_000;

/// Validates the defaults of one schema with bounded work.
pub(super) struct Validator<'s> {
    schema: &'s Schema,
    steps: usize,
}

impl<'s> Validator<'s> {
    pub(super) fn new(schema: &'s Schema) -> Validator<'s> {
        Validator { schema, steps: 0 }
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.steps > STEPS_MAX
    }

    /// Returns whether `default` is a valid value for `node`. Any branch of a union may match. Returns false
    /// once the step limit is exceeded.
    pub(super) fn fits(&mut self, node: &Node, default: &Json) -> bool {
        self.steps += 1 + default.as_str().map_or(0, |text| text.len() / 16);
        if self.is_exhausted() {
            return false;
        }
        match node {
            Node::Primitive { primitive, .. } => primitive_fits(*primitive, default),
            Node::Array(items) => {
                default.as_array().is_some_and(|list| list.iter().all(|item| self.fits(items, item)))
            }
            Node::Map(values) => {
                default.as_object().is_some_and(|map| map.values().all(|value| self.fits(values, value)))
            }
            Node::Union(branches) => branches.iter().any(|branch| self.fits(branch, default)),
            Node::Named(name) => match &self.schema.definition(name).kind {
                Kind::Record(fields) => default.as_object().is_some_and(|members| {
                    self.steps += fields.len();
                    fields.iter().all(|field| match members.get(&field.name) {
                        Some(member) => self.fits(&field.node, member),
                        None => field.default.is_some(),
                    })
                }),
                Kind::Enum { symbols, .. } => {
                    self.steps += symbols.len();
                    default.as_str().is_some_and(|symbol| symbols.iter().any(|known| known == symbol))
                }
                Kind::Fixed { size, .. } => {
                    default.as_str().is_some_and(|text| is_bytes(text) && text.chars().count() == *size)
                }
            },
        }
    }
}

fn primitive_fits(primitive: Primitive, default: &Json) -> bool {
    match primitive {
        Primitive::Null => default.is_null(),
        Primitive::Boolean => default.is_boolean(),
        Primitive::Int => default.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
        Primitive::Long => default.as_i64().is_some(),
        Primitive::Float | Primitive::Double => {
            default.is_number()
                || matches!(default.as_str(), Some("NaN" | "INF" | "-INF" | "Infinity" | "-Infinity"))
        }
        Primitive::String => default.is_string(),
        Primitive::Bytes => default.as_str().is_some_and(is_bytes),
    }
}

/// Returns whether `text` is a valid `bytes` default, in which each code point represents one byte.
fn is_bytes(text: &str) -> bool {
    text.chars().all(|c| u32::from(c) <= 0xff)
}
