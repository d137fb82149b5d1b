//! Implicit conversions to column and parameter types, following VoltDB's rules.

use super::{Decimal, NULL_FLOAT, Value, decimal::DecimalError, timestamp};
use crate::types::{Type, VALUE_BYTES_MAX};

/// An error in converting a value. `value` is the input as text, truncated if it is long.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConvertError {
    #[error("{value} is out of range for {wanted}")]
    OutOfRange { value: String, wanted: Type },
    #[error("{value} is out of range for {refinement}")]
    Overflow { value: String, refinement: crate::refinement::Refinement },
    #[error(
        "{value} has more than the 12 decimal places of a DECIMAL; round it, or declare the column as \
         numeric(p, s)"
    )]
    Inexact { value: String },
    /// The message omits the value, which may be a card number.
    #[error("a TOKEN column accepts only tokens; pass the number as a TOKEN parameter")]
    NoToken,
    #[error("cannot convert '{value}' to {wanted}")]
    Malformed { value: String, wanted: Type },
    #[error("cannot convert '{value}' to TIMESTAMP: expected YYYY-MM-DD[ hh:mm:ss[.ffffff]]")]
    NotATimestamp { value: String },
    #[error("cannot convert '{value}' to BOOLEAN: expected true or false")]
    NotABoolean { value: String },
    #[error("cannot convert '{value}' to UUID: expected 32 hexadecimal digits, with or without hyphens")]
    NotAUuid { value: String },
    #[error("a value of {length} {unit} is too long for {wanted}")]
    TooLong { length: usize, unit: &'static str, wanted: Type },
    #[error("cannot convert {from} to {wanted}")]
    Unsupported { from: &'static str, wanted: Type },
}

/// Converts `value` to the type `wanted`.
///
/// - NULL converts to every type, and every type converts to VARCHAR.
/// - Integers convert to any numeric type, and to TIMESTAMP as microseconds.
/// - Other numbers convert to integers only if they have no fractional part.
/// - Strings are parsed, and never rounded to a DECIMAL. VARBINARY expects hexadecimal digits.
/// - A FLOAT is approximate, and is [rounded](Decimal::from_f64) to a DECIMAL.
/// - The numbers 0 and 1 convert to BOOLEAN, and 16 bytes convert to UUID.
///
/// # Errors
///
/// Fails if the value is malformed, out of range or too long, or if the types are incompatible.
pub fn convert(value: &Value, wanted: Type) -> Result<Value, ConvertError> {
    if *value == Value::Null {
        return Ok(Value::Null);
    }

    match wanted {
        Type::TinyInt | Type::SmallInt | Type::Integer | Type::BigInt => integer(value, wanted),
        Type::Float => float(value),
        Type::Decimal => decimal(value),
        Type::Varchar { max, in_bytes } => varchar(value, max, in_bytes),
        Type::Varbinary { max } => varbinary(value, max),
        Type::Timestamp => to_timestamp(value),
        Type::Boolean => boolean(value),
        Type::Uuid => uuid(value),
    }
}

fn boolean(value: &Value) -> Result<Value, ConvertError> {
    if let Value::Varchar(text) = value
        && let Some(truth) = parse_boolean(text)
    {
        return Ok(truth.into());
    }

    match float(value) {
        Ok(Value::Float(number @ (0.0 | 1.0))) => Ok((number == 1.0).into()),
        _ => Err(ConvertError::NotABoolean { value: abbreviate(value) }),
    }
}

/// Parses PostgreSQL's spellings of a boolean, ignoring case and surrounding whitespace.
pub fn parse_boolean(text: &str) -> Option<bool> {
    let text = text.trim();
    let is_any = |words: [&str; 6]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_any(["true", "1", "t", "yes", "y", "on"]) {
        Some(true)
    } else if is_any(["false", "0", "f", "no", "n", "off"]) {
        Some(false)
    } else {
        None
    }
}

fn uuid(value: &Value) -> Result<Value, ConvertError> {
    let canonical = match value {
        Value::Varchar(text) => parse_uuid(text),
        Value::Varbinary(bytes) if bytes.len() == 16 => parse_uuid(&value.to_string()),
        Value::Varbinary(bytes) => str::from_utf8(bytes).ok().and_then(parse_uuid),
        _ => None,
    };
    canonical.map(Value::Varchar).ok_or_else(|| ConvertError::NotAUuid { value: abbreviate(value) })
}

/// Returns the canonical form of a UUID. As in PostgreSQL, the input may use either case, be enclosed in
/// braces, and have a hyphen after any group of four digits.
pub fn parse_uuid(text: &str) -> Option<String> {
    let text = text.trim();
    let mut rest = text.strip_prefix('{').and_then(|inner| inner.strip_suffix('}')).unwrap_or(text);
    let mut canonical = String::with_capacity(36);
    for group in 0..8 {
        if group > 0 {
            rest = rest.strip_prefix('-').unwrap_or(rest);
        }
        let (digits, after) = rest.split_at_checked(4)?;
        if !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return None;
        }

        if (2..6).contains(&group) {
            canonical.push('-');
        }
        canonical.push_str(digits);
        rest = after;
    }

    canonical.make_ascii_lowercase();
    rest.is_empty().then_some(canonical)
}

fn integer(value: &Value, wanted: Type) -> Result<Value, ConvertError> {
    let number = match value {
        Value::Float(float) if float.fract() == 0.0 => *float as i128,
        Value::Decimal(decimal) => decimal.to_integer().ok_or_else(|| malformed(value, wanted))?,
        Value::Varchar(text) => text.trim().parse().map_err(|_| malformed(value, wanted))?,
        Value::Timestamp(micros) if wanted == Type::BigInt => i128::from(*micros),
        Value::Timestamp(_) | Value::Varbinary(_) => return Err(unsupported(value, wanted)),
        Value::Float(_) => return Err(malformed(value, wanted)),
        Value::TinyInt(_) | Value::SmallInt(_) | Value::Integer(_) | Value::BigInt(_) | Value::Null => {
            value.as_integer().map(i128::from).ok_or_else(|| unsupported(value, wanted))?
        }
    };

    // The minimum value of each integer type is reserved for NULL.
    let converted = match wanted {
        Type::TinyInt => i8::try_from(number).ok().filter(|number| *number != i8::MIN).map(Value::TinyInt),
        Type::SmallInt => {
            i16::try_from(number).ok().filter(|number| *number != i16::MIN).map(Value::SmallInt)
        }
        Type::Integer => i32::try_from(number).ok().filter(|number| *number != i32::MIN).map(Value::Integer),
        _ => i64::try_from(number).ok().filter(|number| *number != i64::MIN).map(Value::BigInt),
    };
    converted.ok_or_else(|| out_of_range(value, wanted))
}

fn float(value: &Value) -> Result<Value, ConvertError> {
    let number = match value {
        Value::Float(number) => *number,
        Value::Decimal(decimal) => decimal.to_f64(),
        Value::Varchar(text) => match text.trim().parse::<f64>() {
            Ok(number) if number.is_finite() => number,
            _ => return Err(malformed(value, Type::Float)),
        },
        other => other.as_integer().ok_or_else(|| unsupported(value, Type::Float))? as f64,
    };

    // Values at or below the sentinel would be read back as NULL.
    if number <= NULL_FLOAT { Err(out_of_range(value, Type::Float)) } else { Ok(Value::Float(number)) }
}

fn decimal(value: &Value) -> Result<Value, ConvertError> {
    let parsed = match value {
        Value::Decimal(Decimal(unscaled)) => {
            return Decimal::from_unscaled(*unscaled)
                .map(Value::Decimal)
                .ok_or_else(|| out_of_range(value, Type::Decimal));
        }
        Value::Float(number) => Decimal::from_f64(*number),
        Value::Varchar(text) => text.trim().parse(),
        other => {
            let number = other.as_integer().ok_or_else(|| unsupported(value, Type::Decimal))?;
            Ok(Decimal::from_integer(number))
        }
    };

    parsed.map(Value::Decimal).map_err(|error| match error {
        DecimalError::Malformed => malformed(value, Type::Decimal),
        DecimalError::OutOfRange => out_of_range(value, Type::Decimal),
        DecimalError::Inexact => ConvertError::Inexact { value: abbreviate(value) },
    })
}

/// Like [`convert`] to DECIMAL, but rounds a string to `places` decimal places instead of rejecting it.
pub fn round_to_decimal(value: &Value, places: u32) -> Result<Value, ConvertError> {
    match value {
        Value::Varchar(text) if let Ok(number) = Decimal::parse_rounded(text.trim(), places) => {
            Ok(Value::Decimal(number))
        }
        _ => convert(value, Type::Decimal),
    }
}

fn to_timestamp(value: &Value) -> Result<Value, ConvertError> {
    let micros = match value {
        Value::Timestamp(micros) => *micros,
        Value::Varchar(text) => timestamp::parse_iso8601(text.trim())
            .ok_or_else(|| ConvertError::NotATimestamp { value: abbreviate(value) })?,
        other => other.as_integer().ok_or_else(|| unsupported(value, Type::Timestamp))?,
    };
    if micros == i64::MIN {
        return Err(out_of_range(value, Type::Timestamp));
    }

    Ok(Value::Timestamp(micros))
}

fn varchar(value: &Value, max: u32, in_bytes: bool) -> Result<Value, ConvertError> {
    let wanted = Type::Varchar { max, in_bytes };
    let text = match value {
        Value::Varchar(text) => text.clone(),
        Value::Varbinary(bytes) => String::from_utf8(bytes.clone()).map_err(|_| malformed(value, wanted))?,
        other => other.to_string(),
    };

    check_text_length(&text, max, in_bytes)?;
    Ok(Value::Varchar(text))
}

/// Checks that `text` fits in `VARCHAR(max)`, measured in bytes if `in_bytes` and in characters otherwise.
#[inline]
pub fn check_text_length(text: &str, max: u32, in_bytes: bool) -> Result<(), ConvertError> {
    let wanted = Type::Varchar { max, in_bytes };
    if text.len() > VALUE_BYTES_MAX as usize {
        return Err(ConvertError::TooLong { length: text.len(), unit: "bytes", wanted });
    }

    // A string has no more characters than bytes, so there is no need to count them if the bytes fit.
    if text.len() <= max as usize {
        return Ok(());
    }

    let (length, unit) = if in_bytes { (text.len(), "bytes") } else { (text.chars().count(), "characters") };
    if length > max as usize { Err(ConvertError::TooLong { length, unit, wanted }) } else { Ok(()) }
}

/// Checks that `bytes` fits in `VARBINARY(max)`.
pub fn check_binary_length(bytes: &[u8], max: u32) -> Result<(), ConvertError> {
    if bytes.len() > max.min(VALUE_BYTES_MAX) as usize {
        let wanted = Type::Varbinary { max };
        return Err(ConvertError::TooLong { length: bytes.len(), unit: "bytes", wanted });
    }
    Ok(())
}

fn varbinary(value: &Value, max: u32) -> Result<Value, ConvertError> {
    let wanted = Type::Varbinary { max };
    let bytes = match value {
        Value::Varbinary(bytes) => bytes.clone(),
        Value::Varchar(text) => decode_hex(text).ok_or_else(|| malformed(value, wanted))?,
        _ => return Err(unsupported(value, wanted)),
    };

    check_binary_length(&bytes, max)?;
    Ok(Value::Varbinary(bytes))
}

/// Decodes uppercase or lowercase hexadecimal digits. Returns `None` if the input is malformed.
pub fn decode_hex(text: &str) -> Option<Vec<u8>> {
    let nibble = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    let (pairs, rest) = text.as_bytes().as_chunks::<2>();
    if !rest.is_empty() {
        return None;
    }

    pairs.iter().map(|[high, low]| Some(nibble(*high)? << 4 | nibble(*low)?)).collect()
}

/// Formats a value for an error message, truncating it if it is long.
fn abbreviate(value: &Value) -> String {
    const SHOWN_CHARACTERS_MAX: usize = 40;

    let text = value.to_string();
    if text.chars().count() <= SHOWN_CHARACTERS_MAX {
        return text;
    }

    text.chars().take(SHOWN_CHARACTERS_MAX).chain("…".chars()).collect()
}

fn malformed(value: &Value, wanted: Type) -> ConvertError {
    ConvertError::Malformed { value: abbreviate(value), wanted }
}

fn out_of_range(value: &Value, wanted: Type) -> ConvertError {
    ConvertError::OutOfRange { value: abbreviate(value), wanted }
}

fn unsupported(value: &Value, wanted: Type) -> ConvertError {
    ConvertError::Unsupported { from: value.type_name(), wanted }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[track_caller]
    fn check(value: Value, wanted: Type, expected: Result<Value, &str>) {
        assert_eq!(
            convert(&value, wanted).map_err(|error| error.to_string()),
            expected.map_err(str::to_owned)
        );
    }

    fn text(text: &str) -> Value {
        Value::Varchar(text.to_owned())
    }

    #[test]
    fn integers() {
        check(Value::BigInt(5), Type::TinyInt, Ok(Value::TinyInt(5)));
        check(Value::Integer(-127), Type::TinyInt, Ok(Value::TinyInt(-127)));
        check(Value::Integer(-128), Type::TinyInt, Err("-128 is out of range for TINYINT"));
        check(Value::Integer(32_768), Type::SmallInt, Err("32768 is out of range for SMALLINT"));
        check(text(" 42 "), Type::Integer, Ok(Value::Integer(42)));
        check(text("4x"), Type::Integer, Err("cannot convert '4x' to INTEGER"));
        check(Value::Float(3.0), Type::BigInt, Ok(Value::BigInt(3)));
        check(Value::Float(3.5), Type::BigInt, Err("cannot convert '3.5' to BIGINT"));
        check(Value::Float(1e300), Type::BigInt, Err("1E300 is out of range for BIGINT"));
        check(Value::Timestamp(9), Type::BigInt, Ok(Value::BigInt(9)));
        check(Value::Varbinary(vec![1]), Type::BigInt, Err("cannot convert VARBINARY to BIGINT"));
        check(Value::Null, Type::BigInt, Ok(Value::Null));
    }

    #[test]
    fn fractions() {
        check(Value::Integer(2), Type::Float, Ok(Value::Float(2.0)));
        check(text("1e3"), Type::Float, Ok(Value::Float(1000.0)));
        check(text("inf"), Type::Float, Err("cannot convert 'inf' to FLOAT"));
        check(Value::Float(-1.7e308), Type::Float, Err("-1.7E308 is out of range for FLOAT"));
        check(text("-1.75e308"), Type::Float, Err("-1.75e308 is out of range for FLOAT"));
        check(Value::Float(f64::NEG_INFINITY), Type::Float, Err("-inf is out of range for FLOAT"));
        check(
            Value::Float(f64::MIN),
            Type::Decimal,
            Err("-1.7976931348623157E308 is out of range for DECIMAL"),
        );
        check(Value::Integer(-2), Type::Decimal, Ok(Value::Decimal(Decimal(-2_000_000_000_000))));
        check(text("1.5"), Type::Decimal, Ok(Value::Decimal(Decimal(1_500_000_000_000))));
        check(Value::Float(1e30), Type::Decimal, Err("1E30 is out of range for DECIMAL"));
    }

    #[test]
    fn timestamps() {
        check(Value::Integer(7), Type::Timestamp, Ok(Value::Timestamp(7)));
        check(text("1970-01-02"), Type::Timestamp, Ok(Value::Timestamp(86_400_000_000)));
        let expected = "cannot convert 'soon' to TIMESTAMP: expected YYYY-MM-DD[ hh:mm:ss[.ffffff]]";
        check(text("soon"), Type::Timestamp, Err(expected));
    }

    #[test]
    fn booleans() {
        for (value, truth) in
            [(text(" True"), true), (text("N"), false), (text("1.0"), true), (0.into(), false)]
        {
            check(value, Type::Boolean, Ok(truth.into()));
        }
        check(Value::TinyInt(2), Type::Boolean, Err("cannot convert '2' to BOOLEAN: expected true or false"));
    }

    #[test]
    fn uuids() {
        let canonical = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
        let digits = canonical.replace('-', "");
        let braced = text("{A0EE-BC99-9C0B4EF8-BB6D6BB9-BD38-0A11}");
        for value in [text(canonical), text(&digits), braced, decode_hex(&digits).into()] {
            check(value, Type::Uuid, Ok(text(canonical)));
        }

        for (from, to) in [("a0", "-a0"), ("a0", "{a0"), ("11", "11-"), ("11", "1"), ("eb", "é"), ("f", "g")]
        {
            assert_eq!(parse_uuid(&canonical.replace(from, to)), None, "{to}");
        }
    }

    #[test]
    fn lengths() {
        let two_characters = Type::Varchar { max: 2, in_bytes: false };
        check(text("éé"), two_characters, Ok(text("éé")));
        check(text("ééé"), two_characters, Err("a value of 3 characters is too long for VARCHAR(2)"));

        let two_bytes = Type::Varchar { max: 2, in_bytes: true };
        check(text("éé"), two_bytes, Err("a value of 4 bytes is too long for VARCHAR(2 BYTES)"));
        check(
            Value::Timestamp(0),
            Type::Varchar { max: 30, in_bytes: true },
            Ok(text("1970-01-01 00:00:00.000000")),
        );

        let binary = Type::Varbinary { max: 2 };
        check(text("0aFF"), binary, Ok(Value::Varbinary(vec![10, 255])));
        check(text("0a0"), binary, Err("cannot convert '0a0' to VARBINARY(2)"));
        check(text("0a0a0a"), binary, Err("a value of 3 bytes is too long for VARBINARY(2)"));
    }

    proptest! {
        #[test]
        fn arbitrary_strings_do_not_panic(text in ".{0,30}") {
            for wanted in [Type::TinyInt, Type::Float, Type::Decimal, Type::Timestamp, Type::Varbinary { max: 9 }] {
                let _ = convert(&Value::Varchar(text.clone()), wanted);
            }
        }
    }
}
