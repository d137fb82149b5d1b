//! Decodes Avro records into procedure parameters.
//!
//! Each record is decoded with its writer schema, and fields are matched to parameters by name, ignoring
//! case. Unknown fields are skipped. A parameter with no matching field must be nullable or omittable.

use super::{
    bytes::{Cursor, decimal_of},
    schema::{Kind, Logical, Node, Primitive, RecordField, Schema},
    write::{MAGIC, MICROS_PER_MILLI},
};
use crate::{
    decoder::Field,
    error::DecodeError,
    parameter::{ParameterTarget, utf8},
};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_schema::{
    codec::ParamWriter,
    timestamp::MICROS_PER_DAY,
    types::Type,
    value::{Decimal, Value},
};

/// A record decoder for the writer schemas that have been added to it.
#[derive(Clone, Debug, Default)]
pub(crate) struct AvroReader {
    /// Decoding plans by schema ID. An unusable schema's error is returned for each message that uses it.
    plans: BTreeMap<u32, Result<Plan, DecodeError>>,
}

/// The decoding plan for one writer schema.
#[derive(Clone, Debug)]
struct Plan {
    steps: Arc<[Step]>,
}

/// A field of the writer schema.
#[derive(Clone, Debug)]
struct Step {
    name: String,
    shape: Shape,
    /// The index of the matching parameter, or `None` to skip the field.
    target: Option<usize>,
}

#[derive(Clone, Debug)]
enum Shape {
    One(Leaf),
    Union(Vec<Leaf>),
}

#[derive(Clone, Debug)]
enum Leaf {
    Primitive(Primitive, Logical),
    Fixed(usize, Logical),
    Enum(Arc<[String]>),
}

/// A field's value.
#[derive(Clone, Copy, Debug)]
enum Item<'a> {
    Null,
    Number(i64),
    Timestamp { written: i64, micros: Option<i64> },
    Float(f64),
    Decimal(Option<Decimal>),
    Boolean(bool),
    Text(&'a [u8]),
    Binary(&'a [u8]),
}

impl AvroReader {
    pub(crate) fn add_schema(&mut self, id: u32, text: &str, fields: &[Field]) {
        self.plans.insert(id, Plan::new(text, fields));
    }

    /// Appends one parameter for each of `fields`, which must be the list passed to `add_schema`.
    pub(crate) fn record(
        &self,
        value: &[u8],
        fields: &[Field],
        writer: &mut ParamWriter<'_>,
    ) -> Result<(), DecodeError> {
        let [MAGIC, a, b, c, d, body @ ..] = value else {
            let reason = "missing Confluent header: expected a zero byte and a schema ID".to_owned();
            return Err(DecodeError::Malformed { reason });
        };
        let id = u32::from_be_bytes([*a, *b, *c, *d]);
        let plan = self.plans.get(&id).ok_or(DecodeError::UnknownSchema { id })?;
        let plan = plan.as_ref().map_err(Clone::clone)?;
        let items = plan.read(body, fields)?;
        for (field, item) in fields.iter().zip(items) {
            let result = match item {
                Some(item) => item.put(field.target, writer),
                None => {
                    field.target.omitted(writer).map_err(|_| "the writer schema has no such field".to_owned())
                }
            };
            result.map_err(|reason| field.error(reason))?;
        }
        Ok(())
    }
}

impl Plan {
    fn new(text: &str, fields: &[Field]) -> Result<Plan, DecodeError> {
        let malformed =
            |reason: String| DecodeError::Malformed { reason: format!("invalid writer schema: {reason}") };
        let schema = Schema::parse(text).map_err(|error| malformed(error.to_string()))?;
        let written = match &schema.root {
            Node::Named(name) => match &schema.definition(name).kind {
                Kind::Record(fields) => fields,
                _ => return Err(malformed("the top-level type must be a record".to_owned())),
            },
            _ => return Err(malformed("the top-level type must be a record".to_owned())),
        };
        let mut steps: Vec<Step> = Vec::with_capacity(written.len());
        for field in written {
            let target = fields.iter().position(|parameter| parameter.name.eq_ignore_ascii_case(&field.name));
            if let Some(target) = target
                && steps.iter().any(|step| step.target == Some(target))
            {
                let Field { name, position, .. } = fields[target].clone();
                return Err(DecodeError::Duplicate { name, position });
            }
            let shape = shape(&schema, field).map_err(malformed)?;
            // Leave unmatched zero-byte fields out of the plan. Otherwise a schema with many of them would
            // make even an empty record expensive to decode.
            let is_empty =
                matches!(shape, Shape::One(Leaf::Primitive(Primitive::Null, _) | Leaf::Fixed(0, _)));
            if target.is_some() || !is_empty {
                steps.push(Step { name: field.name.clone(), shape, target });
            }
        }
        Ok(Plan { steps: steps.into() })
    }

    fn read<'a>(&'a self, body: &'a [u8], fields: &[Field]) -> Result<Vec<Option<Item<'a>>>, DecodeError> {
        let mut items = vec![None; fields.len()];
        let mut cursor = Cursor(body);
        for step in self.steps.iter() {
            let item = step.shape.read(&mut cursor).map_err(|reason| match step.target {
                Some(target) => fields[target].error(reason),
                None => DecodeError::Malformed { reason: format!("field {}: {reason}", step.name) },
            })?;
            if let Some(target) = step.target {
                items[target] = Some(item);
            }
        }
        match cursor.0.len() {
            0 => Ok(items),
            left => {
                Err(DecodeError::Malformed { reason: format!("{left} unexpected bytes after the record") })
            }
        }
    }
}

fn shape(schema: &Schema, field: &RecordField) -> Result<Shape, String> {
    let leaf = |node: &Node| {
        let unsupported = || format!("field {}: {} is not supported", field.name, schema.kind_name(node));
        match node {
            Node::Primitive { primitive, logical } => Ok(Leaf::Primitive(*primitive, *logical)),
            Node::Named(name) => match &schema.definition(name).kind {
                Kind::Fixed { size, logical } => Ok(Leaf::Fixed(*size, *logical)),
                Kind::Enum { symbols, .. } => Ok(Leaf::Enum(symbols.clone())),
                Kind::Record(_) => Err(unsupported()),
            },
            Node::Array(_) | Node::Map(_) | Node::Union(_) => Err(unsupported()),
        }
    };
    match &field.node {
        Node::Union(branches) => branches.iter().map(leaf).collect::<Result<_, _>>().map(Shape::Union),
        node => leaf(node).map(Shape::One),
    }
}

impl Shape {
    fn read<'a>(&'a self, cursor: &mut Cursor<'a>) -> Result<Item<'a>, String> {
        match self {
            Shape::One(leaf) => leaf.read(cursor),
            Shape::Union(branches) => {
                let number = cursor.long()?;
                let branch = usize::try_from(number).ok().and_then(|number| branches.get(number));
                branch.ok_or_else(|| format!("union index {number} is out of range"))?.read(cursor)
            }
        }
    }
}

impl Leaf {
    fn read<'a>(&'a self, cursor: &mut Cursor<'a>) -> Result<Item<'a>, String> {
        Ok(match self {
            Leaf::Primitive(Primitive::Null, _) => Item::Null,
            Leaf::Primitive(Primitive::Boolean, _) => match cursor.array::<1>()? {
                [byte @ 0..=1] => Item::Boolean(byte == 1),
                [byte] => return Err(format!("invalid boolean value {byte}")),
            },
            Leaf::Primitive(Primitive::Int, logical) => number(cursor.int()?, *logical),
            Leaf::Primitive(Primitive::Long, logical) => number(cursor.long()?, *logical),
            Leaf::Primitive(Primitive::Float, _) => {
                Item::Float(f64::from(f32::from_le_bytes(cursor.array()?)))
            }
            Leaf::Primitive(Primitive::Double, _) => Item::Float(f64::from_le_bytes(cursor.array()?)),
            Leaf::Primitive(Primitive::String, _) => Item::Text(cursor.bytes()?),
            Leaf::Primitive(Primitive::Bytes, logical) => binary(cursor.bytes()?, *logical),
            Leaf::Fixed(size, logical) => binary(cursor.take(*size)?, *logical),
            Leaf::Enum(symbols) => {
                let number = cursor.int()?;
                let symbol = usize::try_from(number).ok().and_then(|number| symbols.get(number));
                Item::Text(symbol.ok_or_else(|| format!("enum index {number} is out of range"))?.as_bytes())
            }
        })
    }
}

fn number<'a>(written: i64, logical: Logical) -> Item<'a> {
    let micros = match logical {
        Logical::None | Logical::Decimal { .. } => return Item::Number(written),
        Logical::Date => written.checked_mul(MICROS_PER_DAY),
        Logical::TimestampMillis => written.checked_mul(MICROS_PER_MILLI),
        Logical::TimestampMicros => Some(written),
        Logical::TimestampNanos => Some(written.div_euclid(1000)),
    };
    Item::Timestamp { written, micros }
}

fn binary(bytes: &[u8], logical: Logical) -> Item<'_> {
    match logical {
        Logical::Decimal { scale } => Item::Decimal(decimal_of(bytes, scale)),
        _ => Item::Binary(bytes),
    }
}

impl Item<'_> {
    fn put(self, parameter: ParameterTarget, writer: &mut ParamWriter<'_>) -> Result<(), String> {
        let out_of_range = || format!("value is out of range for {}", parameter.parameter_type);
        match self {
            Item::Null => parameter.null(writer),
            Item::Number(number) if parameter.parameter_type == Type::Timestamp => {
                parameter.timestamp(number, writer)
            }
            Item::Number(number) => parameter.integer(number, writer),
            // An integer parameter receives the raw value, without unit conversion.
            Item::Timestamp { written, .. } if parameter.parameter_type.is_integer() => {
                parameter.integer(written, writer)
            }
            Item::Timestamp { micros, .. } => parameter.timestamp(micros.ok_or_else(out_of_range)?, writer),
            Item::Float(number) if number.is_finite() || parameter.parameter_type == Type::Float => {
                parameter.converted(&Value::Float(number), writer)
            }
            Item::Float(number) => Err(format!("cannot convert {number} to {}", parameter.parameter_type)),
            Item::Decimal(number) => {
                parameter.converted(&Value::Decimal(number.ok_or_else(out_of_range)?), writer)
            }
            Item::Boolean(value) if parameter.parameter_type.is_integer() => {
                parameter.integer(i64::from(value), writer)
            }
            Item::Boolean(_) => Err(format!("cannot convert a boolean to {}", parameter.parameter_type)),
            Item::Text(bytes) => match parameter.parameter_type {
                Type::Varchar { .. } => parameter.varchar(utf8(bytes)?, writer),
                _ => parameter.text(bytes, writer),
            },
            Item::Binary(bytes) => parameter.binary(bytes, writer),
        }
    }
}
