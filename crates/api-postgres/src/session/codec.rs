//! The encoding of SQL values between nodes. Unlike PostgreSQL's formats, it is lossless.

use bytes::BufMut;
use tollgate_schema::codec::{CodecError, Cursor, value::put_bytes};
use tollgate_sql::{Datum, Interval};

const FIELD: &str = "forwarded value";
const INVALID_NUMERIC: CodecError = CodecError::Version { field: FIELD, version: 4 };
const ARRAY_DEPTH_MAX: usize = 8;

/// Decodes the output of [`write_values`].
pub(super) fn read_values(from: &mut Cursor<'_>) -> Result<Vec<Datum>, CodecError> {
    read_list(from, 0)
}

/// Appends a count, and then a tag and a payload for each value.
pub(super) fn write_values(out: &mut Vec<u8>, values: &[Datum]) {
    fn tagged(out: &mut Vec<u8>, tag: u8) -> &mut Vec<u8> {
        out.push(tag);
        out
    }

    out.put_u32(values.len() as u32);
    for value in values {
        match value {
            Datum::Null => out.push(0),
            Datum::Boolean(value) => tagged(out, 1).push(u8::from(*value)),
            Datum::Integer(value) => tagged(out, 2).put_i64(*value),
            Datum::Float(value) => tagged(out, 3).put_f64(*value),
            Datum::Decimal(value) => put_bytes(tagged(out, 4), value.to_string().as_bytes()),
            Datum::Timestamp(value) => tagged(out, 5).put_i64(*value),
            Datum::Interval(value) => {
                tagged(out, 6).put_i32(value.months);
                out.put_i64(value.micros);
                out.put_i32(value.days);
            }
            Datum::Text(value) => put_bytes(tagged(out, 7), value.as_bytes()),
            Datum::Binary(value) => put_bytes(tagged(out, 8), value),
            Datum::Array(values) => write_values(tagged(out, 9), values),
            Datum::Jsonb(value) => put_bytes(tagged(out, 10), value.as_bytes()),
        }
    }
}

/// Decodes a list of values. `depth` is the number of enclosing arrays.
fn read_list(from: &mut Cursor<'_>, depth: usize) -> Result<Vec<Datum>, CodecError> {
    let count = from.count32(FIELD)?;
    let mut values = Vec::with_capacity(count.min(from.len()));
    for _ in 0..count {
        values.push(match from.u8(FIELD)? {
            0 => Datum::Null,
            1 => Datum::Boolean(from.u8(FIELD)? != 0),
            2 => Datum::Integer(from.i64(FIELD)?),
            3 => Datum::Float(from.f64(FIELD)?),
            4 => Datum::Decimal(from.str(FIELD)?.parse().map_err(|_| INVALID_NUMERIC)?),
            5 => Datum::Timestamp(from.i64(FIELD)?),
            6 => Datum::Interval(Interval {
                months: from.i32(FIELD)?,
                micros: from.i64(FIELD)?,
                days: from.i32(FIELD)?,
            }),
            7 => Datum::text(from.str(FIELD)?),
            8 => Datum::Binary(from.nullable_bytes(FIELD)?.unwrap_or_default().into()),
            9 if depth < ARRAY_DEPTH_MAX => Datum::Array(read_list(from, depth + 1)?.into()),
            10 => Datum::Jsonb(from.str(FIELD)?.into()),
            version => return Err(CodecError::Version { field: FIELD, version }),
        });
    }

    Ok(values)
}
