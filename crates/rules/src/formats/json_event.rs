//! Converts a JSON object to the parameters of a policy's procedure. Each column is read from the location
//! given by its [`Input`]. Unused members are checked by [`unknown_fields`].

use super::unknown_fields;
use crate::model::{Conversion, Input, UnknownFields};
use serde_json::value::RawValue;
use std::{borrow::Cow, cell::Cell};
use tollgate_procedures::{
    json::{self, Members},
    parameter::{Parameter, ValueError},
};
use tollgate_schema::{
    codec::ParamWriter,
    value::{Decimal, Value, decimal::DECIMAL_SCALE, number},
};

/// An error from decoding a message as an event.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    #[error("invalid JSON object: {0}")]
    Malformed(String),
    /// An invalid field. `member` is its path in the message.
    #[error("{member}: {reason}")]
    Member { member: String, reason: String },
}

/// Appends the parameter set of an event to `out`. Missing members become NULL, which the procedure replaces
/// with the column default. Returns a warning if a member appears to be misspelled.
///
/// # Errors
///
/// Returns an error if the JSON is malformed, a value is invalid, or a required member is missing or appears
/// to have been renamed.
pub fn read(
    message: &[u8],
    inputs: &[Input],
    parameters: &[Parameter],
    unknown: UnknownFields,
    out: &mut Vec<u8>,
) -> Result<Option<MessageError>, MessageError> {
    let malformed = |error: serde_json::Error| MessageError::Malformed(error.to_string());
    // Validating UTF-8 once is faster than per string. `from_slice` is used only for its error position.
    let root = match str::from_utf8(message) {
        Ok(text) => serde_json::from_str(text),
        Err(_) => serde_json::from_slice(message),
    };
    let mut objects =
        Objects { root: Object::new(root.map_err(malformed)?), inner: Vec::new(), was_absent: false };
    let mut missing = None;
    let members = inputs.iter().map(|input| {
        let found = objects.find(&input.path);
        if std::mem::take(&mut objects.was_absent) && !input.is_optional {
            missing.get_or_insert(input);
        }
        found.map(|found| found.map(RawValue::get))
    });
    let converted = convert(members, inputs, parameters, out);

    // Look for misspellings even if the conversion failed, because one may be the cause.
    let mut warning = None;
    let mut unknown_path = None;
    let inner = objects.inner.iter().map(|(path, object)| (*path, object));
    for (path, object) in [(&[][..], &objects.root)].into_iter().chain(inner) {
        // With over 64 members, bits are shared. That can only cause an unnecessary check.
        let has_unused = (object.used.get().count_ones() as usize) < object.members.len();
        let names = object.members.iter().map(|(name, _)| &**name);
        if has_unused && missing.is_some() && unknown_path.is_none() && unknown.rejects_renames() {
            unknown_path = unknown_fields::first(inputs, path, names.clone());
        }
        if has_unused && (object.lacks_member.get() || unknown == UnknownFields::Reject) {
            warning = warning.or(unknown_fields::check(unknown, inputs, path, names)?);
        }
    }

    if let (Ok(()), Some(missing), Some(unknown_path)) = (&converted, missing, unknown_path) {
        return Err(warning.unwrap_or_else(|| unknown_fields::renamed(missing, &unknown_path)));
    }

    match (converted, warning) {
        (Err(MessageError::Member { member, reason }), Some(warning)) => {
            Err(MessageError::Member { member, reason: format!("{reason} ({warning})") })
        }
        (converted, warning) => converted.map(|()| warning),
    }
}

/// Like [`read`], but takes the JSON value of each input, or `None` for a missing one.
pub fn convert<'a>(
    members: impl Iterator<Item = Result<Option<&'a str>, MessageError>>,
    inputs: &[Input],
    parameters: &[Parameter],
    out: &mut Vec<u8>,
) -> Result<(), MessageError> {
    let mut writer = ParamWriter::new(out);
    for ((input, parameter), found) in inputs.iter().zip(parameters).zip(members) {
        let member_error = |reason| MessageError::Member { member: input.member(), reason };
        let found = found?;

        // Plain strings are copied without allocating a value.
        if input.conversion == Conversion::Value
            && let Some(text) = found.and_then(|raw| json::plain_text(raw, parameter.column_type))
        {
            writer.put_str(text);
            continue;
        }

        let value = match found {
            Some(raw) => {
                value_of(raw, input.conversion, parameter).map_err(|error| member_error(error.to_string()))?
            }
            None if input.conversion == Conversion::Given => Value::from(false),
            None => Value::Null,
        };
        if value == Value::Null && !parameter.nullable {
            let reason = if found.is_some() { "must not be null" } else { "is missing" };
            return Err(member_error(reason.to_string()));
        }

        writer.put_value(&value);
    }

    writer.finish();
    Ok(())
}

/// The years 1 to 9999. A timestamp outside this range usually has the wrong unit.
pub(crate) const YEARS_US: std::ops::Range<i64> = -62_135_596_800_000_000..253_402_300_800_000_000;

pub(super) fn value_of(raw: &str, reading: Conversion, parameter: &Parameter) -> Result<Value, ValueError> {
    let micros = |units_per_second: i64| {
        if raw == "null" {
            return Ok(Value::Null);
        }

        // Many systems send quoted numbers. Other column types accept them too.
        let digits = raw.strip_prefix('"').and_then(|raw| raw.strip_suffix('"')).unwrap_or(raw);
        let micros = match number::parse_value(digits) {
            Some(Value::BigInt(number)) => number.checked_mul(1_000_000 / units_per_second),
            // DECIMAL has a scale of 12.
            Some(Value::Decimal(number)) => {
                i64::try_from(number.0 / i128::from(1_000_000 * units_per_second)).ok()
            }
            Some(Value::Float(number)) => Some((number * 1e6 / units_per_second as f64) as i64),
            _ => return Err(ValueError::Invalid("is not a number".to_string())),
        };

        let time = micros.filter(|micros| YEARS_US.contains(micros)).map(Value::Timestamp);
        time.ok_or_else(|| ValueError::Invalid("is outside the years 1 to 9999; check its unit".to_string()))
    };

    match reading {
        Conversion::Value => json::value_of(raw, parameter.column_type),
        Conversion::Round => json::value_of(raw, parameter.column_type).or_else(|error| {
            let digits = number::expand_exponent(raw.trim_matches('"'));
            let rounded = digits.and_then(|digits| Decimal::parse_rounded(&digits, DECIMAL_SCALE).ok());
            rounded.map(Value::Decimal).ok_or(error)
        }),
        Conversion::Given => Ok(Value::from(!is_empty(raw))),
        Conversion::Seconds => micros(1),
        Conversion::Milliseconds => micros(1000),
        Conversion::Bin => match serde_json::from_str::<Option<String>>(raw) {
            Ok(number) => Ok(number.as_deref().map_or(Value::Null, bin)),
            Err(_) => Err(ValueError::Invalid("must be a string".to_string())),
        },
    }
}

/// Returns the bank identification number (BIN), which is the first six digits of a card number. Returns NULL
/// for a token, or for a number so short that six digits would reveal too much of it.
pub fn bin(number: &str) -> Value {
    let digits = number.replace(super::tokens::SEPARATORS, "");
    let is_card = digits.len() >= 12 && digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_card { Value::from(&digits[..6]) } else { Value::Null }
}

/// Returns whether a JSON value is null or an empty string, object or array.
fn is_empty(raw: &str) -> bool {
    let inner = |open, close| raw.strip_prefix(open).and_then(|raw| raw.strip_suffix(close));
    raw == "null"
        || raw == "\"\""
        || [('{', '}'), ('[', ']')]
            .into_iter()
            .any(|(open, close)| inner(open, close).is_some_and(|inner: &str| inner.trim_ascii().is_empty()))
}

/// A JSON object with a cache of its parsed nested objects.
struct Objects<'a, 'p> {
    root: Object<'a>,
    inner: Vec<(&'p [String], Object<'a>)>,
    /// Whether a lookup has failed because a member is absent, as opposed to a parent being null.
    was_absent: bool,
}

impl<'a, 'p> Objects<'a, 'p> {
    /// Returns the value at `path`, or `None` if it or a parent is missing. Errors name the offending member,
    /// which may be a parent.
    fn find(&mut self, path: &'p [String]) -> Result<Option<&'a RawValue>, MessageError> {
        let member_error = |path: &[String], reason: &str| MessageError::Member {
            member: path.join("."),
            reason: reason.into(),
        };
        let (name, outer) = path.split_last().expect("a path has a member");
        let object = if outer.is_empty() {
            &self.root
        } else if let Some((_, known)) = self.inner.iter().find(|(known, _)| *known == outer) {
            known
        } else {
            let Some(raw) = self.find(outer)?.filter(|raw| raw.get() != "null") else { return Ok(None) };
            let members =
                serde_json::from_str(raw.get()).map_err(|_| member_error(outer, "is not an object"))?;
            &self.inner.push_mut((outer, Object::new(members))).1
        };

        // Parsers disagree on which duplicate wins, so the rules could see another value than the sender.
        let mut found = object.members.iter().enumerate().filter(|(_, (known, _))| known == name);
        match (found.next(), found.next()) {
            (_, Some(_)) => Err(member_error(path, "is specified more than once")),
            (Some((index, (_, value))), None) => {
                object.used.set(object.used.get() | 1 << (index % 64));
                Ok(Some(*value))
            }
            (None, None) => {
                object.lacks_member.set(true);
                self.was_absent = true;
                Ok(None)
            }
        }
    }
}

struct Object<'a> {
    members: Vec<(Cow<'a, str>, &'a RawValue)>,
    /// A bit for each member that has been read, by its index modulo 64.
    used: Cell<u64>,
    /// Whether a lookup has failed.
    lacks_member: Cell<bool>,
}

impl<'a> Object<'a> {
    fn new(Members(members): Members<'a>) -> Object<'a> {
        Object { members, used: Cell::new(0), lacks_member: Cell::new(false) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::{codec::ParamReader, types::Type};

    fn read_columns(message: &str, columns: &[(&str, Type, bool)]) -> Result<Vec<Value>, String> {
        let inputs: Vec<Input> =
            columns.iter().map(|(from, ..)| Input::parse(from).expect("an input")).collect();
        let parameters: Vec<Parameter> = columns
            .iter()
            .map(|(name, column_type, nullable)| Parameter {
                name: name.to_string(),
                column_type: *column_type,
                nullable: *nullable,
                omittable: false,
            })
            .collect();

        let mut out = Vec::new();
        read(message.as_bytes(), &inputs, &parameters, UnknownFields::Warn, &mut out)
            .map_err(|error| error.to_string())?;

        let parameters = ParamReader::new(&out).expect("a parameter set");
        Ok(parameters.map(|value| value.expect("a parameter").to_value().expect("a value")).collect())
    }

    const TEXT: Type = Type::Varchar { max: 9, in_bytes: true };

    #[test]
    fn inputs_map_members_to_columns() {
        let columns = [
            ("amount", Type::Decimal, false),
            ("device.id", TEXT, true),
            ("device.rooted", Type::TinyInt, true),
            ("given(place)", Type::TinyInt, true),
            ("place.country", TEXT, true),
            ("seconds(at)", Type::Timestamp, true),
        ];

        let message = r#"{"amount": 1.5, "other": [1], "device": {"id": "d\u0031", "rooted": true},
            "place": {"city": "X"}, "at": 1772445600.25}"#;
        let whole = [
            Value::Decimal(Decimal::new(15, 1)),
            Value::from("d1"),
            Value::from(1i8),
            Value::from(1i8),
            Value::Null,
            Value::Timestamp(1_772_445_600_250_000),
        ];
        assert_eq!(read_columns(message, &columns).expect("an event"), whole);

        let quoted = message.replace("1.5", r#""1.5""#).replace("1772445600.25", r#""1772445600.25""#);
        assert_eq!(read_columns(&quoted, &columns).expect("an event"), whole);

        let minimal =
            read_columns(r#"{"amount": 1, "device": null, "place": { }}"#, &columns).expect("an event");
        assert_eq!(minimal[1..], [Value::Null, Value::Null, Value::from(0i8), Value::Null, Value::Null]);
    }

    #[test]
    fn errors_name_the_invalid_member() {
        let check = |message: &str, from: &str, expected: &str| {
            let member_error =
                read_columns(message, &[(from, TEXT, false)]).expect_err("the event is invalid");
            assert!(member_error.starts_with(expected), "{member_error}");
        };

        check("{}", "a.b", "a.b: is missing");
        check(r#"{"a": ""}"#, "seconds(a)", "a: is not a number");
        for far in ["1e30", "-9e13", "1798600000000000"] {
            check(&format!(r#"{{"a": {far}}}"#), "milliseconds(a)", "a: is outside the years");
        }

        check(r#"{"a": {"b": null}}"#, "a.b", "a.b: must not be null");
        check(r#"{"a": 1}"#, "a.b", "a: is not an object");
        check(r#"{"a": {}, "a": {}}"#, "a.b", "a: is specified more than once");
        check(r#"{"a": {"b": "x", "b": "y"}}"#, "a.b", "a.b: is specified more than once");
        check(r#"{"a": "x", "a": "y"}"#, "a", "a: is specified more than once");
        check(r#"{"a": 1}"#, "a", "a: expected VARCHAR");
        assert!(read_columns(r#"{"a": "ten bytes!"}"#, &[("a", TEXT, false)]).is_err());

        check("[1]", "a", "invalid JSON object");
        check(r#"{"a": "x""#, "a", "invalid JSON object");
    }
}
