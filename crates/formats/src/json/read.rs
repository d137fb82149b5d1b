//! Decodes a JSON object or array into procedure parameters.
//!
//! An unknown member of a plain object is an error, because it is probably misspelled. After a Confluent
//! header, the producer's schema may gain fields, so it is an error only if a parameter is missing. The
//! schema itself is not needed.

use crate::{
    decoder::Field,
    error::DecodeError,
    framed::split_header,
    parameter::{NESTED_ARRAY, NESTED_OBJECT, ParameterTarget, excerpt, utf8},
    selection::{Position, Selected, Selection},
};
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::{fmt, sync::Arc};
use tollgate_procedures::{
    json::{self, Text},
    plpgsql::json_argument,
};
use tollgate_schema::{codec::ParamWriter, types::Type};

/// A JSON message decoder.
#[derive(Clone, Debug)]
pub(crate) struct JsonReader {
    pub(crate) selection: Arc<Selection>,
    pub(crate) ignores_unknown: bool,
}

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
            selection: &self.selection,
            allows_unknown: framed.is_some() || self.ignores_unknown,
            unknown: None,
            values: Selected::new(&self.selection),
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
                    if let Some(unknown) = record.unknown.as_ref().filter(|_| !self.ignores_unknown) {
                        return Err(field.renamed(unknown));
                    }
                    field.target.omitted(writer).map_err(|reason| field.error(reason))?;
                }
                None => {
                    return Err(DecodeError::Missing {
                        name: field.name.clone(),
                        position: field.position,
                        got: record.count,
                    });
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
    allows_unknown: bool,
    /// The first member that supplies no parameter.
    unknown: Option<String>,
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
            _ if self.allows_unknown => {
                self.unknown.get_or_insert_with(|| excerpt(name.as_bytes()));
            }
            _ => {
                let error = match self.key_field.filter(is_named) {
                    Some(field) => field.duplicate(),
                    None => DecodeError::UnknownName { name: excerpt(name.as_bytes()) },
                };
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
        while let Some((Text(name), value)) = map.next_entry::<_, &RawValue>()? {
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

/// Converts a well-formed JSON value and appends it as a parameter.
fn put(raw: &str, target: ParameterTarget, writer: &mut ParamWriter<'_>) -> Result<(), String> {
    let declared = target.unbounded_type();
    let first = raw.as_bytes()[0];

    // Topics accept these values in every format, so they are more lenient than the HTTP API.
    match (first, declared) {
        (b'"', Type::Varchar { .. } | Type::Timestamp) => {
            let Text(text) = serde_json::from_str(raw).map_err(|error| error.to_string())?;
            return target.string(&text, writer);
        }
        (b'-' | b'0'..=b'9', Type::Varchar { .. }) => return target.varchar(raw, writer),
        (b't' | b'f', _) if declared.is_integer() => return target.integer(i64::from(first == b't'), writer),
        _ => {}
    }

    let converted = match target.sql_type {
        Some(sql_type) => json_argument(raw, sql_type),
        None => json::value_of(raw, declared),
    };
    match (converted, first, target.sql_type) {
        (Err(_), b'{', _) => Err(NESTED_OBJECT.to_owned()),
        (Err(_), b'[', None) => Err(NESTED_ARRAY.to_owned()),
        (converted, ..) => target.value(&converted.map_err(|error| error.to_string())?, writer),
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        Decoder,
        tests::{decoded, options, parameter},
    };
    use tollgate_procedures::parameter::Parameter;
    use tollgate_schema::{types::Type, value::Value};

    #[test]
    fn framed_record_cannot_have_both_unknown_and_missing_fields() {
        let parameters = [Parameter { nullable: true, ..parameter("a", Type::Integer) }];
        let decode = |properties: &[_], json: &str| {
            let decoder = Decoder::new(&parameters, &options(properties)).unwrap();
            decoded(&decoder, None, Some(&[&[0; 5], json.as_bytes()].concat()))
        };

        let json = ("topic.format", "json");
        assert!(decode(&[json], r#"{"b": 1}"#).unwrap_err().to_string().contains("unknown field b"));
        assert_eq!(decode(&[json], r#"{"b": 1, "a": null}"#), Ok(vec![Value::Null]));
        assert_eq!(decode(&[json], "{}"), Ok(vec![Value::Null]));
        assert_eq!(decode(&[json, ("unknown_fields", "ignore")], r#"{"b": 1}"#), Ok(vec![Value::Null]));
    }

    #[test]
    fn shadowed_object_still_supplies_its_fields() {
        let parameters = ["a_b", "a_b_c"].map(|name| parameter(name, Type::Integer));
        let decoder = Decoder::new(&parameters, &options(&[("topic.format", "json")])).unwrap();
        let values = decoded(&decoder, None, Some(br#"{"a": {"b": {"c": 2}}, "a_b": 1}"#));
        assert_eq!(values.unwrap(), [1, 2].map(Value::Integer));
    }
}
