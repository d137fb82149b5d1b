//! Converts between JSON and SQL values without losing numeric precision.

use crate::parameter::ValueError;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
    ser::Error,
};
use serde_json::value::RawValue;
use std::{borrow::Cow, fmt};
use tollgate_schema::{
    codec::RawParam,
    types::{Type, VALUE_BYTES_MAX, VARCHAR_DEFAULT},
    value::{Value, check_text_length, convert, number, timestamp},
};

/// A JSON string, copied only if it has escapes.
#[derive(Deserialize)]
pub struct Text<'a>(#[serde(borrow)] pub Cow<'a, str>);

/// The unparsed members of a JSON object in source order, including duplicates.
pub struct Members<'a>(pub Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'a> Deserialize<'a> for Members<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Members<'a>, D::Error> {
        deserializer.deserialize_map(Members(Vec::with_capacity(16)))
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Members<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Members<'a>, A::Error> {
        while let Some((Text(name), value)) = map.next_entry()? {
            self.0.push((name, value));
        }
        Ok(self)
    }
}

/// Parses a JSON null, string or number, inferring its SQL type. `target` names the expected type in errors.
pub fn infer_value(text: &str, target: impl fmt::Display) -> Result<Value, ValueError> {
    Ok(match text.as_bytes().first() {
        Some(b'n') => Value::Null,
        Some(b'"') => Value::Varchar(serde_json::from_str(text)?),
        Some(b'[') => return Err(ValueError::Invalid(format!("expected {target}, found an array"))),
        Some(b'{') => return Err(ValueError::Invalid(format!("expected {target}, found an object"))),
        Some(b't' | b'f') => return Err(ValueError::Invalid(format!("expected {target}, found {text}"))),
        _ => number::parse_value(text)
            .ok_or_else(|| ValueError::Invalid(format!("{text:.40} is out of range for {target}")))?,
    })
}

/// Borrows the contents of a JSON string if it has no escapes and fits `declared`. This is a zero-copy fast
/// path for [`value_of`].
#[inline]
pub fn plain_text(text: &str, declared: Type) -> Option<&str> {
    let Type::Varchar { max, .. } = declared else { return None };
    let inner = text.strip_prefix('"')?.strip_suffix('"')?;
    (inner.len() <= max as usize && !inner.contains('\\')).then_some(inner)
}

/// Converts a JSON value to the `declared` type.
///
/// # Errors
///
/// Fails if the value has an incompatible type, is out of range or is too long.
pub fn value_of(text: &str, declared: Type) -> Result<Value, ValueError> {
    // VoltDB has no boolean type and uses TINYINT instead.
    if matches!(declared, Type::Boolean | Type::TinyInt) && matches!(text, "true" | "false") {
        return Ok(Value::from(text == "true"));
    }
    if let Some(number) = exact_number(text, declared) {
        return convert(&number, declared).map_err(ValueError::from);
    }

    let value = infer_value(text, declared)?;
    let value = match (declared, value) {
        (Type::Varchar { .. }, number @ (Value::BigInt(_) | Value::Decimal(_) | Value::Float(_))) => {
            return Err(ValueError::Invalid(format!(
                "expected {declared}, found the number {number}; put it in quotes"
            )));
        }
        (_, value) => value,
    };

    // String parameters of compiled procedures have no declared length, so only the global limit applies.
    let target = match declared {
        VARCHAR_DEFAULT => Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true },
        declared => declared,
    };
    if let Value::Varchar(text) = &value
        && let Type::Varchar { max, in_bytes } = target
    {
        // Avoid `convert`, which would copy the string again.
        check_text_length(text, max, in_bytes)?;
        return Ok(value);
    }

    convert(&value, target).map_err(ValueError::from)
}

/// Parses a number for a numeric type directly, because inferring its type first could round it twice.
fn exact_number(text: &str, declared: Type) -> Option<Value> {
    let plain = match declared {
        Type::Float => return text.parse::<f64>().ok().filter(|number| number.is_finite()).map(Value::Float),
        Type::Decimal => text.parse().ok().map(Value::Decimal),
        _ if declared.is_integer() => text.parse().ok().map(Value::BigInt),
        _ => return None,
    };
    plain.or_else(|| number::expand_exponent(text).map(Value::Varchar))
}

/// The representation of DECIMAL and TIMESTAMP, for which JSON has no types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// A string with 12 decimal places, and microseconds since the Unix epoch.
    Procedure,
    /// An exact number without trailing zeros, and an ISO 8601 string.
    Policy,
}

/// A value that serializes as JSON. VARBINARY is hexadecimal, and a non-finite FLOAT is `null`.
pub struct JsonValue<'a> {
    pub value: RawParam<'a>,
    /// Whether the value belongs to a BOOLEAN column, which stores integers.
    pub is_boolean: bool,
    pub style: Style,
}

impl<'a> JsonValue<'a> {
    #[inline]
    pub fn new(value: &'a Value, is_boolean: bool, style: Style) -> JsonValue<'a> {
        JsonValue { value: value.into(), is_boolean, style }
    }
}

impl Serialize for JsonValue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (self.value, self.style) {
            (RawParam::Null | RawParam::Omitted, _) => serializer.serialize_unit(),
            (RawParam::Varchar(text), _) => serializer.serialize_str(text),
            (RawParam::Varbinary(bytes), _) => serializer.collect_str(&Value::from(bytes)),
            (RawParam::Float(number), _) => serializer.serialize_f64(number),
            (RawParam::Timestamp(micros), Style::Procedure) => serializer.serialize_i64(micros),
            (RawParam::Timestamp(micros), Style::Policy) => serializer.serialize_str(&timestamp::iso(micros)),
            (RawParam::Decimal(number), Style::Procedure) => serializer.collect_str(&number),
            (RawParam::Decimal(number), Style::Policy) => {
                let padded = number.to_string();
                let digits = padded.trim_end_matches('0').trim_end_matches('.');
                serde_json::from_str::<&RawValue>(digits).map_err(S::Error::custom)?.serialize(serializer)
            }
            (other, _) => match other.as_integer() {
                Some(number) if self.is_boolean => serializer.serialize_bool(number != 0),
                Some(number) => serializer.serialize_i64(number),
                None => Err(S::Error::custom("a table cell must be a scalar value")),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_styles_round_trip() {
        for (declared, as_procedure, as_policy) in [
            (Type::Boolean, "true", "true"),
            (Type::BigInt, "9007199254740993", "9007199254740993"),
            (Type::Float, "1.14", "1.14"),
            (Type::Decimal, r#""100.000000000000""#, "100"),
            (Type::Decimal, r#""9007199254740993.500000000000""#, "9007199254740993.5"),
            (Type::Timestamp, "1500000", r#""1970-01-01T00:00:01.500000Z""#),
            (Type::Varbinary { max: 2 }, r#""00FF""#, r#""00FF""#),
            (VARCHAR_DEFAULT, "null", "null"),
        ] {
            let value = value_of(as_procedure, declared).unwrap();
            assert_eq!(value_of(as_policy, declared).unwrap(), value);

            for (style, expected) in [(Style::Procedure, as_procedure), (Style::Policy, as_policy)] {
                let json = JsonValue::new(&value, declared == Type::Boolean, style);
                assert_eq!(serde_json::to_string(&json).unwrap(), expected);
            }
        }
    }
}
