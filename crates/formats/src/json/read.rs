//! Decodes a JSON object or array into procedure parameters.
//!
//! An unknown member of a plain object is an error, because it is probably misspelled. After a Confluent
//! header, it is ignored, because the producer's schema may evolve. The schema itself is not needed.

use crate::{
    decoder::Field,
    error::DecodeError,
    framed::split_header,
    parameter::{NESTED_ARRAY, NESTED_OBJECT, ParameterTarget, excerpt, quick_integer, utf8},
    selection::{Position, Selected, Selection},
};
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::{borrow::Cow, fmt, sync::Arc};
use tollgate_schema::{
    codec::ParamWriter,
    types::Type,
    value::{Decimal, Value, number},
};

/// A JSON message decoder.
#[derive(Clone, Debug)]
pub(crate) struct JsonReader(pub(crate) Arc<Selection>);

impl JsonReader {
    /// Appends one parameter for each of `fields`. `key_field` is the parameter already read from the key.
    pub(crate) fn value(
        &self,
        value: &[u8],
        fields: &[Field],
        key_field: Option<&Field>,
        writer: &mut ParamWriter<'_>,
    ) -> Result<(), DecodeError> {
        let malformed = |reason: String| DecodeError::Malformed { reason };
        let framed = split_header(value).map(|(_, data)| data);
        let text = utf8(framed.unwrap_or(value)).map_err(malformed)?;
        let mut record = Record {
            fields,
            key_field,
            selection: &self.0,
            ignores_unknown: framed.is_some(),
            values: Selected::new(&self.0),
            count: 0,
            is_object: true,
            error: None,
        };
        record.read(text, Position::ROOT).map_err(|error| {
            record
                .error
                .take()
                .unwrap_or_else(|| malformed(format!("expected a JSON object or array: {error}")))
        })?;
        for (index, field) in fields.iter().enumerate() {
            match record.values.get(index).map_err(|_| field.duplicate())? {
                Some(raw) => put(raw, field.target, writer).map_err(|reason| field.error(reason))?,
                None if record.is_object && field.target.is_optional() => {
                    field.target.omitted(writer).map_err(|reason| field.error(reason))?;
                }
                None => {
                    let (name, position) = (field.name.clone(), field.position);
                    return Err(DecodeError::Missing { name, position, got: record.count });
                }
            }
        }
        Ok(())
    }
}

/// The state of matching one message's members or elements to parameters.
struct Record<'a> {
    fields: &'a [Field],
    key_field: Option<&'a Field>,
    selection: &'a Selection,
    ignores_unknown: bool,
    values: Selected<&'a str>,
    /// The number of values found so far.
    count: usize,
    is_object: bool,
    /// The structured error, stored separately because serde errors can only carry a string.
    error: Option<DecodeError>,
}

impl<'a> Record<'a> {
    fn read(&mut self, text: &'a str, parent: Position) -> serde_json::Result<()> {
        let mut deserializer = serde_json::Deserializer::from_str(text);
        deserializer.deserialize_any(Members { record: self, parent })?;
        deserializer.end()
    }

    fn fail<E: Error>(&mut self, error: DecodeError) -> E {
        E::custom(self.error.insert(error))
    }

    fn store(&mut self, slot: usize, depth: u32, value: &'a str) {
        self.values.set(slot, depth, value);
        self.count += 1;
    }

    fn member<E: Error>(&mut self, parent: Position, name: &str, value: &'a str) -> Result<(), E> {
        let is_named = |field: &&Field| parent.depth == 0 && field.name.eq_ignore_ascii_case(name);
        // Try the next parameter first, since producers usually send fields in order.
        if self.fields.get(self.count).as_ref().is_some_and(is_named) {
            self.store(self.count, 1, value);
            return Ok(());
        }
        match self.selection.find(parent, name) {
            // The length of the parameter names bounds the recursion.
            Some(position) if value.starts_with('{') && self.selection.has_children(position) => {
                if let Some(slot) = position.slot {
                    self.store(slot, position.depth, value);
                }
                self.read(value, position).map_err(E::custom)?;
            }
            Some(Position { slot: Some(slot), depth, .. }) => self.store(slot, depth, value),
            Some(_) if value == "null" => {}
            _ if self.ignores_unknown => {}
            _ => {
                let unknown = || DecodeError::UnknownName { name: excerpt(name.as_bytes()) };
                let error = self.key_field.filter(is_named).map_or_else(unknown, Field::duplicate);
                return Err(self.fail(error));
            }
        }
        Ok(())
    }
}

/// The visitor for the message or for an object in it.
struct Members<'r, 'a> {
    record: &'r mut Record<'a>,
    parent: Position,
}

impl<'a> Visitor<'a> for Members<'_, 'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some((Name(name), value)) = map.next_entry::<_, &RawValue>()? {
            self.record.member(self.parent, &name, value.get())?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut elements: A) -> Result<(), A::Error> {
        let record = self.record;
        record.is_object = false;
        while let Some(value) = elements.next_element::<&RawValue>()? {
            if record.count == record.fields.len() {
                let last = record.fields.last().map_or_else(String::new, |field| field.name.clone());
                return Err(record.fail(DecodeError::Extra { expected: record.count, last }));
            }
            record.store(record.count, 1, value.get());
        }
        Ok(())
    }
}

/// A member's name, copied only if it has escapes.
struct Name<'a>(Cow<'a, str>);

impl<'a> serde::Deserialize<'a> for Name<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Name<'a>, D::Error> {
        deserializer.deserialize_str(NameVisitor).map(Name)
    }
}

struct NameVisitor;

impl<'a> Visitor<'a> for NameVisitor {
    type Value = Cow<'a, str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_borrowed_str<E: Error>(self, name: &'a str) -> Result<Cow<'a, str>, E> {
        Ok(Cow::Borrowed(name))
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Cow<'a, str>, E> {
        Ok(Cow::Owned(name.to_owned()))
    }
}

/// Converts a well-formed JSON value and appends it as a parameter.
fn put(raw: &str, target: ParameterTarget, writer: &mut ParamWriter<'_>) -> Result<(), String> {
    match raw.as_bytes().first() {
        Some(b'"') => put_text(raw, target, writer),
        Some(b'n') => target.null(writer),
        Some(b't' | b'f') if target.parameter_type.physical().is_integer() => {
            target.integer(i64::from(raw == "true"), writer)
        }
        Some(b't' | b'f') => Err(format!("cannot convert {raw} to {}", target.parameter_type)),
        Some(b'{') => Err(NESTED_OBJECT.to_owned()),
        Some(b'[') => Err(NESTED_ARRAY.to_owned()),
        _ => put_number(raw, target, writer),
    }
}

fn put_text(raw: &str, target: ParameterTarget, writer: &mut ParamWriter<'_>) -> Result<(), String> {
    let inner = &raw[1..raw.len() - 1];
    let text: Cow<'_, str> = if inner.contains('\\') {
        serde_json::from_str(raw).map_err(|error| error.to_string())?
    } else {
        inner.into()
    };
    target.string(&text, writer)
}

fn put_number(raw: &str, target: ParameterTarget, writer: &mut ParamWriter<'_>) -> Result<(), String> {
    let malformed = || format!("cannot convert {} to {}", excerpt(raw.as_bytes()), target.parameter_type);
    match target.parameter_type {
        Type::Varchar { .. } => target.varchar(raw, writer),
        Type::Varbinary { .. } => Err(format!("cannot convert a number to {}", target.parameter_type)),
        Type::Float => {
            let number = raw.parse::<f64>().ok().filter(|number| number.is_finite()).ok_or_else(malformed)?;
            target.converted(&Value::Float(number), writer)
        }
        Type::Decimal if target.sql_type.is_some() => target.string(raw, writer),
        Type::Decimal => {
            let decimal: Decimal = number::expand_exponent(raw)
                .ok_or_else(malformed)?
                .parse()
                .map_err(|_| format!("{} is out of range for DECIMAL", excerpt(raw.as_bytes())))?;
            target.converted(&Value::Decimal(decimal), writer)
        }
        _ => {
            let quick = quick_integer(raw.as_bytes()).or_else(|| number::parse_integer(raw));
            let Some(number) = quick else { return Err(malformed()) };
            if target.parameter_type == Type::Timestamp {
                return target.timestamp(number, writer);
            }
            target.integer(number, writer)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Type, Value};
    use crate::{
        Decoder,
        tests::{decoded, options, parameter},
    };

    #[test]
    fn shadowed_object_still_supplies_its_fields() {
        let parameters = ["a_b", "a_b_c"].map(|name| parameter(name, Type::Integer));
        let decoder = Decoder::new(&parameters, &options(&[("topic.format", "json")])).unwrap();
        let values = decoded(&decoder, None, Some(br#"{"a": {"b": {"c": 2}}, "a_b": 1}"#));
        assert_eq!(values.unwrap(), [1, 2].map(Value::Integer));
    }
}
