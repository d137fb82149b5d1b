//! Decodes the selected fields of Protobuf records.
//!
//! A fully decoded message can be dozens of times larger than its encoding. Messages are therefore only split
//! into fields, and the library decodes the selected values.

use super::Schema;
use crate::{
    framed::field_error,
    item::Item,
    selection::{Nested, Position, SchemaFields, Selected, Selection},
};
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value,
    prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, key_len, skip_field},
};
use std::{
    borrow::Cow,
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};
use tollgate_schema::timestamp;

/// The maximum size of a message that represents one value, such as a timestamp.
const SCALAR_MESSAGE_BYTES_MAX: usize = 1 << 10;

/// A record decoder for one writer schema.
pub(crate) struct Reader {
    schema: Schema,
    selection: Arc<Selection>,
    /// The plans made so far, by position and message name.
    plans: Mutex<BTreeMap<Position, BTreeMap<String, Arc<Plan>>>>,
}

/// The used fields of a message type at one position.
#[derive(Default)]
struct Plan {
    fields: Vec<(FieldDescriptor, Position)>,
    /// For each relevant field number, an index into `fields`. The alternatives of a oneof share an index,
    /// so that the last one in a record replaces the others.
    indexes: BTreeMap<u32, usize>,
    /// A field that cannot be distinguished from an earlier one.
    ambiguous: Option<String>,
}

/// A decoding error and the names of its field, starting with the innermost.
struct Failure {
    names: Vec<String>,
    reason: String,
}

impl<E: std::fmt::Display> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure { names: Vec::new(), reason: error.to_string() }
    }
}

impl Reader {
    pub(crate) fn new(schema: Schema, selection: Arc<Selection>) -> Reader {
        Reader { schema, selection, plans: Mutex::default() }
    }

    pub(crate) fn read(&self, mut data: &[u8]) -> Result<Selected<Item>, String> {
        let message =
            self.message_type(&mut data).ok_or("the message indexes match no message of the schema")?;
        let mut selected = Selected::new(&self.selection);
        match self.message(&message, data, Position::ROOT, &mut selected) {
            Ok(()) => Ok(selected),
            Err(failure) => Err(field_error(&failure.names, &failure.reason)),
        }
    }

    /// Returns the data that follows the message indexes.
    pub(crate) fn skip_indexes<'d>(&self, mut data: &'d [u8]) -> &'d [u8] {
        self.message_type(&mut data);
        data
    }

    /// Lists the fields of the message type that `indexes` identifies.
    pub(crate) fn declared_fields(&self, mut indexes: &[u8]) -> SchemaFields {
        self.selection.declared_fields(
            Vec::from_iter(self.message_type(&mut indexes)),
            |message, position| {
                Vec::from_iter(message.fields().map(|field| {
                    // The keys of maps and of `google.protobuf.Struct` are data.
                    let nested = match field.kind().as_message() {
                        _ if field.is_map() => Nested::Map,
                        _ if field.is_list() => Nested::Array,
                        Some(message) if is_wrapper(message) => Nested::Dynamic,
                        // Well-known types, such as timestamps, can stand for scalars.
                        Some(message)
                            if matches!(
                                message.package_name(),
                                "google.protobuf" | "google.type" | "confluent.type"
                            ) && self.selection.find(position, field.name()).is_none() =>
                        {
                            Nested::Dynamic
                        }
                        message => Nested::Records(Vec::from_iter(message.cloned())),
                    };
                    (field.name().to_owned(), nested)
                }))
            },
        )
    }

    /// Reads Confluent's message indexes: a count and a path through the file's nested messages, all as
    /// zigzag varints. An empty path means the first message.
    fn message_type(&self, data: &mut &[u8]) -> Option<MessageDescriptor> {
        let mut next =
            || decode_varint(data).ok().filter(|bits| bits & 1 == 0).map(|bits| (bits >> 1) as usize);
        let file = &self.schema.0;

        let count = next()?;
        let first = if count == 0 { 0 } else { next()? };
        let mut message = file.file_descriptor_proto().message_type.get(first)?;
        let mut name = format!("{}.{}", file.package_name(), message.name());
        for _ in 1..count {
            message = message.nested_type.get(next()?)?;
            name.extend([".", message.name()]);
        }

        file.parent_pool()
            .get_message_by_name(name.trim_start_matches('.'))
            .filter(|found| !found.is_map_entry())
    }

    fn plan(&self, message: &MessageDescriptor, position: Position) -> Arc<Plan> {
        let mut plans = self.plans.lock().unwrap_or_else(PoisonError::into_inner);
        let plans = plans.entry(position).or_default();
        if let Some(plan) = plans.get(message.full_name()) {
            return plan.clone();
        }

        let mut plan = Plan::default();
        let is_wrapper = position.depth > 0 && is_wrapper(message);
        for field in message.fields() {
            let found = if is_wrapper { Some(position) } else { self.selection.find(position, field.name()) };
            let Some(found) = found else { continue };
            if !is_wrapper && plan.fields.iter().any(|(_, known)| *known == found) {
                plan.ambiguous = Some(field.name().to_owned());
                break;
            }

            let oneof = field.containing_oneof();
            for alternative in oneof.iter().flat_map(|oneof| oneof.fields()).chain([field.clone()]) {
                plan.indexes.entry(alternative.number()).or_insert(plan.fields.len());
            }

            plan.fields.push((field, found));
        }

        plans.entry(message.full_name().to_owned()).or_insert(Arc::new(plan)).clone()
    }

    /// Reads the used fields of a message. The length of the selected paths bounds the recursion.
    fn message(
        &self,
        message: &MessageDescriptor,
        data: &[u8],
        position: Position,
        out: &mut Selected<Item>,
    ) -> Result<(), Failure> {
        let plan = self.plan(message, position);
        if let Some(name) = &plan.ambiguous {
            return Err(format!("the name {name} differs from that of another field only in case").into());
        }

        // For each field or oneof, the latest field number and the part of `data` that has its occurrences.
        let mut spans = vec![(0, 0..0); plan.fields.len()];
        let mut rest = data;
        while !rest.is_empty() {
            let start = data.len() - rest.len();
            let number = take_field(&mut rest)?.number;
            if let Some(&index) = plan.indexes.get(&number) {
                let start = if spans[index].0 == number { spans[index].1.start } else { start };
                spans[index] = (number, start..data.len() - rest.len());
            }
        }

        for (field, position) in &plan.fields {
            let (number, span) = spans[plan.indexes[&field.number()]].clone();
            let data = if number == field.number() { &data[span] } else { &[] };
            if data.is_empty()
                && field.supports_presence()
                && field.field_descriptor_proto().default_value.is_none()
            {
                continue;
            }

            self.field(field, data, *position, out).map_err(|mut failure| {
                failure.names.push(field.name().to_owned());
                failure
            })?;
        }

        Ok(())
    }

    /// Reads a field from its occurrences in `data`. Without any, it has its default value.
    fn field(
        &self,
        field: &FieldDescriptor,
        data: &[u8],
        position: Position,
        out: &mut Selected<Item>,
    ) -> Result<(), Failure> {
        let item = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let (key, value) = entry.get_field(1).zip(entry.get_field(2)).ok_or("invalid map type")?;
                for_each_occurrence(field, data, |entry| {
                    let data = entry.message()?;
                    let name = match scalar(&key, data)? {
                        Item::Text(text) => text,
                        Item::Integer(number) => number.to_string(),
                        Item::Boolean(value) => value.to_string(),
                        _ => return Ok(()),
                    };

                    match self.selection.find(position, &name) {
                        Some(position) => self.field(&value, data, position, out),
                        None => Ok(()),
                    }
                })?;

                Item::Object { is_empty: data.is_empty() }
            }
            _ if field.is_list() => Item::Array { is_empty: data.is_empty() },
            Kind::Message(message) => {
                // Several occurrences of a message are merged, which is the same as concatenating them.
                let mut merged = Cow::Borrowed(&data[..0]);
                for_each_occurrence(field, data, |part| {
                    if merged.is_empty() {
                        merged = Cow::Borrowed(part.message()?);
                    } else {
                        merged.to_mut().extend_from_slice(part.message()?);
                    }
                    Ok(())
                })?;

                self.message(&message, &merged, position, out)?;
                if position.slot.is_none() || is_wrapper(&message) {
                    return Ok(());
                }

                message_value(&message, &merged)?
            }
            _ => scalar(field, data)?,
        };

        if let Some(slot) = position.slot {
            out.set(slot, position.depth, item);
        }

        Ok(())
    }
}

/// One occurrence of a field.
struct Occurrence<'a> {
    number: u32,
    wire_type: WireType,
    /// The key and the value.
    encoded: &'a [u8],
    value: &'a [u8],
}

impl<'a> Occurrence<'a> {
    /// Returns the fields of an embedded message or a group.
    fn message(&self) -> Result<&'a [u8], Failure> {
        let mut value = self.value;
        match self.wire_type {
            WireType::LengthDelimited => {
                decode_varint(&mut value)?;
                Ok(value)
            }
            WireType::StartGroup => Ok(&value[..value.len() - key_len(self.number)]),
            other => Err(format!("expected a message, found wire type {other:?}").into()),
        }
    }
}

fn take_field<'a>(data: &mut &'a [u8]) -> Result<Occurrence<'a>, Failure> {
    let encoded = *data;
    let (number, wire_type) = decode_key(data)?;
    let value = *data;
    skip_field(wire_type, number, data, DecodeContext::default())?;

    let consumed = |from: &'a [u8]| &from[..from.len() - data.len()];
    Ok(Occurrence { number, wire_type, encoded: consumed(encoded), value: consumed(value) })
}

fn for_each_occurrence<'a>(
    field: &FieldDescriptor,
    mut data: &'a [u8],
    mut visit: impl FnMut(Occurrence<'a>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let number = field.number();
    while !data.is_empty() {
        let occurrence = take_field(&mut data)?;
        if occurrence.number == number {
            visit(occurrence)?;
        }
    }

    Ok(())
}

/// Decodes the last occurrence of a scalar field in `data`, or returns the field's default.
fn scalar(field: &FieldDescriptor, data: &[u8]) -> Result<Item, Failure> {
    const NOT_SCALAR: &str = "expected a scalar type";

    let kind = field.kind();
    if field.is_list() || kind.as_message().is_some() {
        return Err(NOT_SCALAR.into());
    }

    let mut last: &[u8] = &[];
    for_each_occurrence(field, data, |occurrence| {
        last = occurrence.encoded;
        Ok(())
    })?;

    let message = DynamicMessage::decode(field.parent_message().clone(), last)?;
    Ok(match (message.get_field(field).into_owned(), kind) {
        (Value::Bool(value), _) => Item::Boolean(value),
        (Value::I32(number), _) => Item::Integer(number.into()),
        (Value::U32(number), _) => Item::Integer(number.into()),
        (Value::I64(number), _) => Item::Integer(number),
        (Value::U64(number), _) => {
            i64::try_from(number).map_or_else(|_| Item::WideDecimal(Box::new(number.into())), Item::Integer)
        }
        (Value::F32(number), _) => Item::Float(number.into()),
        (Value::F64(number), _) => Item::Float(number),
        (Value::String(text), _) => Item::Text(text),
        (Value::Bytes(bytes), _) => Item::Binary(bytes.into()),
        (_, Kind::Enum(symbols)) if symbols.full_name() == "google.protobuf.NullValue" => Item::Null,
        (Value::EnumNumber(number), Kind::Enum(symbols)) => match symbols.get_value(number) {
            Some(symbol) => Item::Symbol { name: symbol.name().to_owned(), number: Some(number) },
            None => Item::Integer(number.into()),
        },
        _ => return Err(NOT_SCALAR.into()),
    })
}

/// Returns whether a message stands for the one field that it holds, and so adds nothing to a path.
fn is_wrapper(message: &MessageDescriptor) -> bool {
    let file = message.parent_file_descriptor_proto().name();
    matches!(file, "google/protobuf/wrappers.proto" | "google/protobuf/struct.proto")
}

/// Returns the value of a message that is selected as a whole.
fn message_value(message: &MessageDescriptor, data: &[u8]) -> Result<Item, Failure> {
    let invalid = || Failure::from(format!("invalid {}", message.full_name()));
    let part = |name: &str| {
        if data.len() > SCALAR_MESSAGE_BYTES_MAX {
            return Err(invalid());
        }
        scalar(&message.get_field_by_name(name).ok_or_else(invalid)?, data)
    };
    let integer =
        |name: &str| if let Item::Integer(number) = part(name)? { Ok(number) } else { Err(invalid()) };
    let billionths = |whole: &str| {
        Ok::<_, Failure>(i128::from(integer(whole)?) * 1_000_000_000 + i128::from(integer("nanos")?))
    };
    let instant =
        |micros: Option<i64>| micros.map(|written| Item::Timestamp { written, micros }).ok_or_else(invalid);

    match message.full_name() {
        "google.protobuf.Timestamp" => instant(billionths("seconds")?.div_euclid(1000).try_into().ok()),
        "google.protobuf.Duration" => Ok(Item::decimal(&billionths("seconds")?.to_be_bytes(), 9)?),
        "google.type.Money" => Ok(Item::decimal(&billionths("units")?.to_be_bytes(), 9)?),
        "google.type.Date" => {
            let date = format!("{:04}-{:02}-{:02}", integer("year")?, integer("month")?, integer("day")?);
            instant(timestamp::parse_timestamp(&date))
        }
        "google.type.Decimal" => part("value"),
        "confluent.type.Decimal" => match part("value")? {
            Item::Binary(bytes) => Ok(Item::decimal(&bytes, integer("scale")?)?),
            _ => Err(invalid()),
        },
        _ => Ok(Item::Object { is_empty: false }),
    }
}
