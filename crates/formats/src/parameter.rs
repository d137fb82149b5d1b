//! Converts decoded values to a parameter's declared type and appends them to a parameter set.
//!
//! Conversions follow the rules for procedure calls in `tollgate_schema::value::convert`. Column length
//! limits are checked later, when the row is written.

use tollgate_procedures::{parameter::CSV_NULL, plpgsql};
use tollgate_schema::{
    codec::ParamWriter,
    timestamp,
    types::{Type, VALUE_BYTES_MAX},
    value::{Value, convert},
};

/// The parameter that a value is being converted for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ParameterTarget {
    pub(crate) parameter_type: Type,
    pub(crate) nullable: bool,
    pub(crate) omittable: bool,
    /// The type of a PL/pgSQL parameter, which receives strings unchanged.
    pub(crate) sql_type: Option<tollgate_sql::SqlType>,
}

pub(crate) const NESTED_OBJECT: &str =
    "the field has nested fields; select one with a parameter named <field>_<nested field>";
pub(crate) const NESTED_ARRAY: &str = "the field is an array, but a parameter takes a single value";

/// The maximum number of input bytes quoted in an error message.
const EXCERPT_BYTES_MAX: usize = 40;

/// Returns a possibly truncated copy of `bytes` for an error message.
pub(crate) fn excerpt(bytes: &[u8]) -> String {
    if bytes.len() <= EXCERPT_BYTES_MAX {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    format!("{}…", String::from_utf8_lossy(&bytes[..EXCERPT_BYTES_MAX]))
}

impl ParameterTarget {
    pub(crate) fn null(self, writer: &mut ParamWriter<'_>) -> Result<(), String> {
        if !self.nullable {
            return Err("must not be NULL".to_owned());
        }
        writer.put_null();
        Ok(())
    }

    /// Returns whether a record with named fields may omit this parameter.
    pub(crate) fn is_optional(self) -> bool {
        self.nullable || self.omittable
    }

    /// Appends a parameter that the message omitted. It becomes NULL, except for a table's default
    /// procedures, which use the column's default or existing value.
    pub(crate) fn omitted(self, writer: &mut ParamWriter<'_>) -> Result<(), String> {
        if !self.omittable {
            return self.null(writer);
        }
        writer.put_omitted();
        Ok(())
    }

    /// Parses a string as the parameter's type and appends it.
    #[inline]
    pub(crate) fn text(self, bytes: &[u8], writer: &mut ParamWriter<'_>) -> Result<(), String> {
        if self.parameter_type.is_integer()
            && let Some(number) = quick_integer(bytes)
        {
            return self.integer(number, writer);
        }
        self.text_slow_path(bytes, writer)
    }

    /// Like [`ParameterTarget::text`], but also accepts an ISO 8601 timestamp with a UTC offset.
    pub(crate) fn string(self, text: &str, writer: &mut ParamWriter<'_>) -> Result<(), String> {
        if self.parameter_type == Type::Timestamp
            && self.sql_type.is_none()
            && let Some(micros) = timestamp::parse_iso8601(text.trim())
        {
            return self.timestamp(micros, writer);
        }

        // Formats with typed strings have their own null.
        if !matches!(self.parameter_type, Type::Varchar { .. }) && trimmed(text) == CSV_NULL {
            return Err(format!("cannot convert '{CSV_NULL}' to {}; use null", self.parameter_type));
        }
        self.text(text.as_bytes(), writer)
    }

    fn text_slow_path(self, bytes: &[u8], writer: &mut ParamWriter<'_>) -> Result<(), String> {
        let text = utf8(bytes)?;
        match self.parameter_type {
            Type::Varchar { .. } => self.varchar(text, writer),
            _ if trimmed(text) == CSV_NULL => self.null(writer),
            Type::Varbinary { .. } => self.converted(&Value::Varchar(trimmed(text).to_owned()), writer),
            _ if let Some(sql_type) = self.sql_type => {
                plpgsql::check_string(text, sql_type).map_err(|error| error.to_string())?;
                self.varchar(text, writer)
            }
            _ if trimmed(text).is_empty() => Err("must not be empty".to_owned()),
            Type::Timestamp => match timestamp::parse_any_year(trimmed(text)) {
                Some(micros) => self.timestamp(micros, writer),
                None => match trimmed(text).parse::<i64>() {
                    Ok(micros) => self.timestamp(micros, writer),
                    Err(_) => self.converted(&Value::Varchar(text.to_owned()), writer),
                },
            },
            _ => self.converted(&Value::Varchar(text.to_owned()), writer),
        }
    }

    pub(crate) fn varchar(self, text: &str, writer: &mut ParamWriter<'_>) -> Result<(), String> {
        check_length(text.len())?;
        writer.put_str(text);
        Ok(())
    }

    /// Converts an integer to the parameter's type and appends it.
    pub(crate) fn integer(self, number: i64, writer: &mut ParamWriter<'_>) -> Result<(), String> {
        let fits = |smallest: i64, largest: i64| {
            // The minimum value of each integer type is reserved for NULL.
            if number > smallest && number <= largest {
                return Ok(());
            }
            Err(format!("{number} is out of range for {}", self.parameter_type))
        };

        match self.parameter_type {
            Type::Integer => {
                fits(i64::from(i32::MIN), i64::from(i32::MAX))?;
                writer.put_i32(number as i32);
            }
            Type::BigInt => {
                fits(i64::MIN, i64::MAX)?;
                writer.put_i64(number);
            }
            Type::SmallInt => {
                fits(i64::from(i16::MIN), i64::from(i16::MAX))?;
                writer.put_i16(number as i16);
            }
            Type::TinyInt => {
                fits(i64::from(i8::MIN), i64::from(i8::MAX))?;
                writer.put_i8(number as i8);
            }
            _ => return self.converted(&Value::BigInt(number), writer),
        }

        Ok(())
    }

    pub(crate) fn timestamp(self, micros: i64, writer: &mut ParamWriter<'_>) -> Result<(), String> {
        if self.parameter_type != Type::Timestamp {
            return self.converted(&Value::Timestamp(micros), writer);
        }
        if micros == i64::MIN {
            return Err(format!("{micros} is out of range for TIMESTAMP"));
        }

        writer.put_timestamp(micros);
        Ok(())
    }

    pub(crate) fn binary(self, bytes: &[u8], writer: &mut ParamWriter<'_>) -> Result<(), String> {
        check_length(bytes.len())?;
        match self.parameter_type {
            Type::Varbinary { .. } => {
                writer.put_bytes(bytes);
                Ok(())
            }
            _ => self.converted(&Value::Varbinary(bytes.to_vec()), writer),
        }
    }

    /// Converts any value to the parameter's type and appends it.
    pub(crate) fn converted(self, value: &Value, writer: &mut ParamWriter<'_>) -> Result<(), String> {
        let value = convert(value, self.unbounded_type()).map_err(|error| error.to_string())?;
        self.value(&value, writer)
    }

    /// Appends a value that needs no conversion.
    pub(crate) fn value(self, value: &Value, writer: &mut ParamWriter<'_>) -> Result<(), String> {
        match value {
            Value::Null => self.null(writer),
            Value::Varchar(text) => self.varchar(text, writer),
            _ => {
                writer.put_value(value);
                Ok(())
            }
        }
    }

    /// Returns the parameter's type with the global size limit in place of a declared length.
    pub(crate) fn unbounded_type(self) -> Type {
        match self.parameter_type {
            Type::Varchar { .. } => Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true },
            Type::Varbinary { .. } => Type::Varbinary { max: VALUE_BYTES_MAX },
            other => other,
        }
    }
}

fn check_length(length: usize) -> Result<(), String> {
    if length > VALUE_BYTES_MAX as usize {
        return Err(format!("value is too long: {length} bytes, but the limit is {VALUE_BYTES_MAX}"));
    }
    Ok(())
}

pub(crate) fn utf8(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|error| format!("invalid UTF-8 at byte {}", error.valid_up_to()))
}

fn trimmed(text: &str) -> &str {
    text.trim_matches([' ', '\t'])
}

/// Parses an integer of up to 18 digits, which cannot overflow. On `None`, fall back to the full parser.
#[inline]
fn quick_integer(bytes: &[u8]) -> Option<i64> {
    const DIGITS_MAX: usize = 18;

    let (negative, digits) = match bytes {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    if digits.is_empty() || digits.len() > DIGITS_MAX {
        return None;
    }

    let mut number = 0;
    for byte in digits {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        number = number * 10 + i64::from(digit);
    }

    Some(if negative { -number } else { number })
}
