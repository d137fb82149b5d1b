//! Decodes a JSON object or array into procedure parameters.

use crate::{
    decoder::Field,
    error::DecodeError,
    parameter::{ParameterTarget, excerpt, quick_integer, utf8},
};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::{borrow::Cow, cell::RefCell, fmt};
use tollgate_schema::{
    codec::ParamWriter,
    types::Type,
    value::{Decimal, Value, number, timestamp::parse_iso8601},
};

/// A JSON message decoder.
#[derive(Clone, Debug, Default)]
pub(crate) struct JsonReader;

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
        let text = utf8(value).map_err(malformed)?;
        let decode_error = RefCell::new(None);
        let seed = Record { fields, key_field, decode_error: &decode_error };
        let mut deserializer = serde_json::Deserializer::from_str(text);
        let members = seed.deserialize(&mut deserializer).and_then(|members| {
            deserializer.end()?;
            Ok(members)
        });
        let members = members.map_err(|error| {
            decode_error
                .take()
                .unwrap_or_else(|| malformed(format!("expected a JSON object or array: {error}")))
        })?;
        for (field, member) in fields.iter().zip(&members.values) {
            match member {
                Some(raw) => put(raw.get(), field.target, writer).map_err(|reason| field.error(reason))?,
                None if members.is_object && field.target.is_optional() => {
                    field.target.omitted(writer).map_err(|reason| field.error(reason))?;
                }
                None => {
                    let (name, position) = (field.name.clone(), field.position);
                    return Err(DecodeError::Missing { name, position, got: members.count });
                }
            }
        }
        Ok(())
    }
}

/// The members of an object or the elements of an array, in parameter order.
struct Members<'a> {
    values: Vec<Option<&'a RawValue>>,
    count: usize,
    is_object: bool,
}

/// A visitor that matches JSON members to parameters.
struct Record<'f> {
    fields: &'f [Field],
    key_field: Option<&'f Field>,
    /// The structured error, stored separately because serde errors can only carry a string.
    decode_error: &'f RefCell<Option<DecodeError>>,
}

impl Record<'_> {
    fn fail<E: Error>(&self, error: DecodeError) -> E {
        let text = error.to_string();
        *self.decode_error.borrow_mut() = Some(error);
        E::custom(text)
    }

    fn position(&self, name: &str, likely: usize) -> Result<usize, DecodeError> {
        // Try the next position first, since producers usually send fields in order.
        if self.fields.get(likely).is_some_and(|field| field.name.eq_ignore_ascii_case(name)) {
            return Ok(likely);
        }
        if let Some(position) = self.fields.iter().position(|field| field.name.eq_ignore_ascii_case(name)) {
            return Ok(position);
        }
        match self.key_field.filter(|field| field.name.eq_ignore_ascii_case(name)) {
            Some(field) => Err(DecodeError::Duplicate { name: field.name.clone(), position: field.position }),
            None => Err(DecodeError::UnknownName { name: excerpt(name.as_bytes()) }),
        }
    }
}

impl<'a> DeserializeSeed<'a> for Record<'_> {
    type Value = Members<'a>;

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<Members<'a>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for Record<'_> {
    type Value = Members<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Members<'a>, A::Error> {
        let mut members = Members { values: vec![None; self.fields.len()], count: 0, is_object: true };
        while let Some(Name(name)) = map.next_key()? {
            let position = self.position(&name, members.count).map_err(|error| self.fail(error))?;
            let value: &RawValue = map.next_value()?;
            if members.values[position].replace(value).is_some() {
                let field = &self.fields[position];
                let (name, position) = (field.name.clone(), field.position);
                return Err(self.fail(DecodeError::Duplicate { name, position }));
            }
            members.count += 1;
        }
        Ok(members)
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut elements: A) -> Result<Members<'a>, A::Error> {
        let mut members = Members { values: vec![None; self.fields.len()], count: 0, is_object: false };
        while let Some(value) = elements.next_element::<&RawValue>()? {
            let Some(slot) = members.values.get_mut(members.count) else {
                let (expected, last) = (self.fields.len(), self.fields.last());
                let last = last.map_or_else(String::new, |field| field.name.clone());
                return Err(self.fail(DecodeError::Extra { expected, last }));
            };
            *slot = Some(value);
            members.count += 1;
        }
        Ok(members)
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
        Some(b't' | b'f') if target.parameter_type.is_integer() => {
            target.integer(i64::from(raw == "true"), writer)
        }
        Some(b't' | b'f') => Err(format!("cannot convert {raw} to {}", target.parameter_type)),
        Some(b'{') => Err("nested objects are not supported".to_owned()),
        Some(b'[') => Err("nested arrays are not supported".to_owned()),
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
    if target.parameter_type == Type::Timestamp
        && let Some(micros) = parse_iso8601(text.trim())
    {
        return target.timestamp(micros, writer);
    }
    target.text(text.as_bytes(), writer)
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
