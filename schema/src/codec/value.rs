//! Encoding and zero-copy decoding of single values.

use super::{
    code,
    cursor::{CodecError, Cursor},
    params::ArrayReader,
};
use crate::value::{
    Decimal, NULL_BIGINT, NULL_DECIMAL, NULL_FLOAT, NULL_INTEGER, NULL_SMALLINT, NULL_TINYINT, Value,
};

/// A decoded parameter or table cell that borrows from the input buffer.
///
/// VoltDB's NULL sentinels decode to `Null`, so the numeric variants never contain them. A cell is never
/// `Table` or `Array`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RawParam<'a> {
    Null,
    /// An omitted parameter, treated as NULL unless the procedure has a default. Never used for a cell.
    Omitted,
    TinyInt(i8),
    SmallInt(i16),
    Integer(i32),
    BigInt(i64),
    Float(f64),
    Decimal(Decimal),
    Varchar(&'a str),
    Varbinary(&'a [u8]),
    /// Microseconds since 1970-01-01 UTC.
    Timestamp(i64),
    /// An encoded table without its length prefix. Decode it with [`super::TableReader::new`].
    Table(&'a [u8]),
    Array(ArrayReader<'a>),
}

impl<'a> RawParam<'a> {
    /// Returns the value if it is an integer of any width.
    #[inline]
    pub fn as_integer(&self) -> Option<i64> {
        match *self {
            RawParam::TinyInt(number) => Some(i64::from(number)),
            RawParam::SmallInt(number) => Some(i64::from(number)),
            RawParam::Integer(number) => Some(i64::from(number)),
            RawParam::BigInt(number) => Some(number),
            _ => None,
        }
    }

    pub fn as_str(&self) -> Option<&'a str> {
        match *self {
            RawParam::Varchar(text) => Some(text),
            _ => None,
        }
    }

    /// Returns an owned copy, or `None` for a table or an array.
    pub fn to_value(&self) -> Option<Value> {
        Some(match *self {
            RawParam::Null | RawParam::Omitted => Value::Null,
            RawParam::TinyInt(number) => Value::TinyInt(number),
            RawParam::SmallInt(number) => Value::SmallInt(number),
            RawParam::Integer(number) => Value::Integer(number),
            RawParam::BigInt(number) => Value::BigInt(number),
            RawParam::Float(number) => Value::Float(number),
            RawParam::Decimal(number) => Value::Decimal(number),
            RawParam::Varchar(text) => Value::Varchar(text.to_owned()),
            RawParam::Varbinary(bytes) => Value::Varbinary(bytes.to_owned()),
            RawParam::Timestamp(micros) => Value::Timestamp(micros),
            RawParam::Table(_) | RawParam::Array(_) => return None,
        })
    }

    /// Returns the type name for use in messages.
    pub fn type_name(&self) -> &'static str {
        match self {
            RawParam::Null => "NULL",
            RawParam::Omitted => "omitted",
            RawParam::TinyInt(_) => "TINYINT",
            RawParam::SmallInt(_) => "SMALLINT",
            RawParam::Integer(_) => "INTEGER",
            RawParam::BigInt(_) => "BIGINT",
            RawParam::Float(_) => "FLOAT",
            RawParam::Decimal(_) => "DECIMAL",
            RawParam::Varchar(_) => "VARCHAR",
            RawParam::Varbinary(_) => "VARBINARY",
            RawParam::Timestamp(_) => "TIMESTAMP",
            RawParam::Table(_) => "VOLTTABLE",
            RawParam::Array(_) => "array",
        }
    }
}

impl<'a> From<&'a Value> for RawParam<'a> {
    fn from(value: &'a Value) -> RawParam<'a> {
        match value {
            Value::Null => RawParam::Null,
            Value::TinyInt(number) => RawParam::TinyInt(*number),
            Value::SmallInt(number) => RawParam::SmallInt(*number),
            Value::Integer(number) => RawParam::Integer(*number),
            Value::BigInt(number) => RawParam::BigInt(*number),
            Value::Float(number) => RawParam::Float(*number),
            Value::Decimal(number) => RawParam::Decimal(*number),
            Value::Varchar(text) => RawParam::Varchar(text),
            Value::Varbinary(bytes) => RawParam::Varbinary(bytes),
            Value::Timestamp(micros) => RawParam::Timestamp(*micros),
        }
    }
}

/// Reads a value of type `code`. `field` identifies the value in errors.
#[inline(always)]
pub fn read<'a>(code: i8, cursor: &mut Cursor<'a>, field: &'static str) -> Result<RawParam<'a>, CodecError> {
    Ok(match code {
        code::INTEGER => match cursor.i32(field)? {
            NULL_INTEGER => RawParam::Null,
            number => RawParam::Integer(number),
        },
        code::BIGINT => match cursor.i64(field)? {
            NULL_BIGINT => RawParam::Null,
            number => RawParam::BigInt(number),
        },
        code::TINYINT => match cursor.i8(field)? {
            NULL_TINYINT => RawParam::Null,
            number => RawParam::TinyInt(number),
        },
        code::SMALLINT => match cursor.i16(field)? {
            NULL_SMALLINT => RawParam::Null,
            number => RawParam::SmallInt(number),
        },
        code::TIMESTAMP => match cursor.i64(field)? {
            NULL_BIGINT => RawParam::Null,
            micros => RawParam::Timestamp(micros),
        },
        code::STRING => cursor.nullable_str(field)?.map_or(RawParam::Null, RawParam::Varchar),
        code::VARBINARY => cursor.nullable_bytes(field)?.map_or(RawParam::Null, RawParam::Varbinary),
        code::NULL => RawParam::Null,
        _ => read_rare(code, cursor, field)?,
    })
}

/// Reads the less common types. Not inlined, to keep the hot path small.
#[inline(never)]
fn read_rare<'a>(code: i8, cursor: &mut Cursor<'a>, field: &'static str) -> Result<RawParam<'a>, CodecError> {
    Ok(match code {
        code::FLOAT => match cursor.f64(field)? {
            // Only the exact sentinel is NULL. Smaller values are rejected later, during conversion.
            number if number == NULL_FLOAT => RawParam::Null,
            number => RawParam::Float(number),
        },
        code::DECIMAL => match cursor.i128(field)? {
            NULL_DECIMAL => RawParam::Null,
            number => RawParam::Decimal(Decimal(number)),
        },
        // The Python client writes 127 for a boolean that is NULL.
        code::BOOLEAN => match cursor.i8(field)? {
            NULL_TINYINT | i8::MAX => RawParam::Null,
            number => RawParam::TinyInt(number),
        },
        code::TABLE => match cursor.nullable_bytes(field)? {
            None => RawParam::Null,
            Some(body) => RawParam::Table(body),
        },
        code::DATE | code::GEOGRAPHY | code::GEOGRAPHY_POINT => {
            return Err(CodecError::Unsupported { field, name: code::name(code) });
        }
        _ => return Err(CodecError::UnknownType { field, code }),
    })
}

/// Appends the NULL encoding of type `code`. Returns `false` and appends nothing if the type has none.
pub fn put_null(out: &mut Vec<u8>, code: i8) -> bool {
    match code {
        code::NULL => {}
        code::TINYINT | code::BOOLEAN => out.push(NULL_TINYINT as u8),
        code::SMALLINT => out.extend_from_slice(&NULL_SMALLINT.to_be_bytes()),
        code::INTEGER => out.extend_from_slice(&NULL_INTEGER.to_be_bytes()),
        code::BIGINT | code::TIMESTAMP => out.extend_from_slice(&NULL_BIGINT.to_be_bytes()),
        code::FLOAT => out.extend_from_slice(&NULL_FLOAT.to_be_bytes()),
        code::DECIMAL => out.extend_from_slice(&NULL_DECIMAL.to_be_bytes()),
        code::STRING | code::VARBINARY | code::TABLE => out.extend_from_slice(&(-1i32).to_be_bytes()),
        _ => return false,
    }

    true
}

/// Appends bytes with an int32 length prefix.
///
/// # Panics
///
/// Panics if there are more than `i32::MAX` bytes.
#[inline]
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    assert!(bytes.len() <= i32::MAX as usize, "value length does not fit in an int32");
    out.extend_from_slice(&(bytes.len() as i32).to_be_bytes());
    out.extend_from_slice(bytes);
}

/// Appends a string with an int32 length prefix. `None` is encoded as length -1.
#[inline]
pub fn put_str(out: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => put_bytes(out, text.as_bytes()),
        None => out.extend_from_slice(&(-1i32).to_be_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::table::tests::hex;

    fn check(code: i8, bytes: &str, expected: RawParam<'_>) {
        let bytes = hex(bytes);
        let mut cursor = Cursor::new(&bytes);
        assert_eq!(read(code, &mut cursor, "value"), Ok(expected), "type code {code}");
        assert!(cursor.is_empty());
    }

    #[test]
    fn decodes_published_examples() {
        check(
            code::DECIMAL,
            "0000000000000000000000e8d4a51000",
            RawParam::Decimal(Decimal(1_000_000_000_000)),
        );
        check(
            code::DECIMAL,
            "fffffffffffffffffffffea2c1086800",
            RawParam::Decimal(Decimal(-1_500_000_000_000)),
        );
        check(code::DECIMAL, "80000000000000000000000000000000", RawParam::Null);
        check(code::FLOAT, "3ff8000000000000", RawParam::Float(1.5));
        check(code::FLOAT, "ffee42d130773b76", RawParam::Null);
        check(code::FLOAT, "ffefffffffffffff", RawParam::Float(f64::MIN));
        check(code::STRING, "ffffffff", RawParam::Null);
        check(code::STRING, "00000000", RawParam::Varchar(""));
        check(code::STRING, "00000002c3a9", RawParam::Varchar("é"));
        check(code::TINYINT, "80", RawParam::Null);
        check(code::SMALLINT, "8000", RawParam::Null);
        check(code::INTEGER, "80000000", RawParam::Null);
        check(code::BIGINT, "8000000000000000", RawParam::Null);
        check(code::TIMESTAMP, "8000000000000000", RawParam::Null);
        check(code::VARBINARY, "ffffffff", RawParam::Null);
        check(code::BOOLEAN, "7f", RawParam::Null);
        check(code::BOOLEAN, "01", RawParam::TinyInt(1));
    }

    #[test]
    fn nulls_read_back_as_null() {
        for code in i8::MIN..=i8::MAX {
            let mut out = Vec::new();
            if put_null(&mut out, code) {
                let mut cursor = Cursor::new(&out);
                assert_eq!(read(code, &mut cursor, "null"), Ok(RawParam::Null), "type code {code}");
                assert!(cursor.is_empty());
            } else {
                assert!(out.is_empty());
            }
        }
    }

    #[test]
    fn unsupported_type_errors_name_the_type() {
        for (code, message) in [
            (code::DATE, "parameter: values of type DATE are not supported"),
            (code::GEOGRAPHY, "parameter: values of type GEOGRAPHY are not supported"),
            (code::GEOGRAPHY_POINT, "parameter: values of type GEOGRAPHY_POINT are not supported"),
            (20, "parameter: unknown type code 20"),
        ] {
            let error = read(code, &mut Cursor::new(&[0; 64]), "parameter").unwrap_err();
            assert_eq!(error.to_string(), message);
        }
    }

    #[test]
    fn rejects_invalid_length_prefix() {
        let mut cursor = Cursor::new(&[0x7f, 0xff, 0xff, 0xff, 1]);
        assert_eq!(
            cursor.nullable_bytes("value"),
            Err(CodecError::Truncated { field: "value", needed: 0x7fff_ffff, left: 1 })
        );

        let mut cursor = Cursor::new(&[0xff, 0xff, 0xff, 0xfe]);
        assert_eq!(cursor.nullable_bytes("value"), Err(CodecError::Length { field: "value", length: -2 }));
    }
}
