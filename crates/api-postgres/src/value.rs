//! Encodes result values and decodes parameters in PostgreSQL's text and binary formats.

use crate::{
    error::{Error, Result, code},
    message::{Format, Reader},
    reply::with_length,
    types::{self, PgType},
};
use std::io::Write;
use tollgate_schema::{timestamp::MICROS_PER_DAY, value::decode_hex};
use tollgate_sql::{
    Datum, Interval, Numeric, SqlType,
    budget::meter,
    cast,
    postgres::{
        self, TimeZone,
        datetime::{self, EPOCH_US},
    },
};

/// The sign field of a negative NUMERIC in the binary format.
const NEGATIVE: i16 = 0x4000;

/// The byte before the text of a `jsonb` value in the binary format.
const JSONB_VERSION: u8 = 1;

/// Writes a length-prefixed value, as in a `DataRow` message.
pub fn write(out: &mut Vec<u8>, datum: &Datum, sql_type: SqlType, format: Format, zone: &TimeZone) {
    match format {
        _ if datum.is_null() => out.extend((-1_i32).to_be_bytes()),
        Format::Text => with_length(out, 0, |out| write_text(out, datum, sql_type, zone)),
        Format::Binary => with_length(out, 0, |out| write_binary(out, datum, sql_type)),
    }
}

pub(crate) fn write_text(out: &mut Vec<u8>, datum: &Datum, sql_type: SqlType, zone: &TimeZone) {
    match datum {
        // Integers are frequent, so avoid allocating a string for each.
        Datum::Integer(number) => write!(out, "{number}").expect("writing to a Vec cannot fail"),
        _ => out.extend_from_slice(postgres::output(datum, sql_type, zone).as_bytes()),
    }
}

fn write_binary(out: &mut Vec<u8>, datum: &Datum, sql_type: SqlType) {
    match (datum, sql_type) {
        (Datum::Null, _) => {}
        (Datum::Boolean(flag), _) => out.push((*flag).into()),
        (Datum::Integer(number), SqlType::TinyInt | SqlType::SmallInt) => {
            out.extend((*number as i16).to_be_bytes())
        }
        (Datum::Integer(number), SqlType::Integer | SqlType::Oid) => {
            out.extend((*number as i32).to_be_bytes())
        }
        (Datum::Integer(number), _) => out.extend(number.to_be_bytes()),
        (Datum::Float(number), SqlType::Real) => out.extend((*number as f32).to_be_bytes()),
        (Datum::Float(number), _) => out.extend(number.to_be_bytes()),
        (Datum::Decimal(number), _) => write_numeric(out, number),
        (Datum::Timestamp(micros), SqlType::Date) => {
            out.extend(
                ((micros.div_euclid(MICROS_PER_DAY) - EPOCH_US / MICROS_PER_DAY) as i32).to_be_bytes(),
            );
        }
        (Datum::Timestamp(micros), SqlType::Time) => out.extend(micros.to_be_bytes()),
        (Datum::Timestamp(micros), _) => out.extend(micros.saturating_sub(EPOCH_US).to_be_bytes()),
        (Datum::Interval(Interval { months, days, micros }), _) => {
            out.extend(micros.to_be_bytes());
            out.extend([*days, *months].map(i32::to_be_bytes).as_flattened());
        }
        (Datum::Text(text), SqlType::Uuid) => {
            out.extend(decode_hex(&text.replace('-', "")).unwrap_or_default())
        }
        (Datum::Text(text), _) => out.extend(text.as_bytes()),
        (Datum::Jsonb(json), _) => out.extend([JSONB_VERSION].iter().chain(json.as_bytes())),
        (Datum::Binary(bytes), _) => out.extend(bytes.iter()),
        (Datum::Array(elements), _) => {
            let element_type = sql_type.element().unwrap_or_default();
            let dimensions = u32::from(!elements.is_empty());
            let has_nulls = u32::from(elements.iter().any(Datum::is_null));
            out.extend(
                [dimensions, has_nulls, types::oid_of(element_type)].map(u32::to_be_bytes).as_flattened(),
            );
            if dimensions > 0 {
                // The length and lower bound of the only dimension.
                out.extend([elements.len() as u32, 1].map(u32::to_be_bytes).as_flattened());
            }

            for element in elements.iter() {
                write(out, element, element_type, Format::Binary, &postgres::UTC);
            }
        }
    }
}

/// Writes a header and the base-10,000 digits, without leading and trailing zeros.
fn write_numeric(out: &mut Vec<u8>, number: &Numeric) {
    let text = number.abs().to_string();
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let before = whole.len().next_multiple_of(4);
    let after = fraction.len().next_multiple_of(4);
    let padded = format!("{whole:0>before$}{fraction:0<after$}");

    let to_digit = |group: &[u8]| group.iter().fold(0, |sum, byte| sum * 10 + i16::from(byte - b'0'));
    let mut digits: Vec<i16> =
        padded.as_bytes().chunks(4).map(to_digit).skip_while(|digit| *digit == 0).collect();
    let weight = if digits.is_empty() { 0 } else { digits.len() as i16 - 1 - after as i16 / 4 };
    while digits.pop_if(|digit| *digit == 0).is_some() {}

    let sign = if number.signum() < 0 { NEGATIVE } else { 0 };
    let header = [digits.len() as i16, weight, sign, number.scale() as i16];
    out.extend(header.iter().chain(&digits).flat_map(|number| number.to_be_bytes()));
}

/// Decodes a parameter of type `oid`. A text-format value of an unknown type is returned as a string, which
/// the engine converts to the type that the statement needs.
///
/// # Errors
///
/// Fails if the value is malformed or out of range, or is in the binary format of an unknown type.
pub fn read(bytes: &[u8], oid: u32, format: Format, zone: &TimeZone) -> Result<Datum> {
    match (format, types::find(oid)) {
        (Format::Text, _) => read_text(bytes, types::sql_type_of(oid), zone),
        (Format::Binary, Some((element, true))) => read_array(bytes, element),
        (Format::Binary, Some((known, false))) => read_binary(bytes, known),
        (Format::Binary, None) => Err(Error::new(
            code::NOT_SUPPORTED,
            format!("unsupported type OID {oid} in binary format; send the value in text format"),
        )),
    }
}

fn read_text(bytes: &[u8], to: SqlType, zone: &TimeZone) -> Result<Datum> {
    let text = std::str::from_utf8(bytes).map_err(|_| Error::new(code::NOT_UTF8, "not valid UTF-8"))?;
    if text.contains('\0') {
        return Err(Error::new(code::NOT_UTF8, "a string cannot contain a zero byte; use bytea"));
    }
    Ok(postgres::input(text, to, zone)?)
}

fn out_of_range(name: &str) -> Error {
    Error::new(code::OUT_OF_RANGE, format!("value out of range for type {name}"))
}

fn read_binary(bytes: &[u8], known: &PgType) -> Result<Datum> {
    let mut reader = Reader(bytes);
    let name = known.name;
    let timestamp = |micros: i64| datetime::checked(micros.saturating_add(EPOCH_US)).map(Datum::Timestamp);
    let datum = match (known.sql_type, known.bytes) {
        (SqlType::Boolean, _) => Datum::Boolean(reader.array(name)? != [0]),
        (SqlType::SmallInt, _) => Datum::Integer(reader.int16(name)?.into()),
        (SqlType::Integer, _) => Datum::Integer(reader.int32(name)?.into()),
        (SqlType::Oid, _) => Datum::Integer(u32::from_be_bytes(reader.array(name)?).into()),
        (SqlType::BigInt, _) => Datum::Integer(i64::from_be_bytes(reader.array(name)?)),
        (SqlType::Real, _) => Datum::Float(f32::from_be_bytes(reader.array(name)?).into()),
        (SqlType::Float, _) => Datum::Float(f64::from_be_bytes(reader.array(name)?)),
        (SqlType::Decimal, _) => Datum::Decimal(read_numeric(&mut reader)?),
        (SqlType::Date, _) => timestamp(i64::from(reader.int32(name)?).saturating_mul(MICROS_PER_DAY))?,
        (SqlType::LocalTimestamp | SqlType::Timestamp, _) => {
            timestamp(i64::from_be_bytes(reader.array(name)?))?
        }
        (SqlType::Time, _) => match i64::from_be_bytes(reader.array(name)?) {
            micros @ 0..=MICROS_PER_DAY => Datum::Timestamp(micros),
            _ => return Err(out_of_range(name)),
        },
        (SqlType::Interval, _) => Datum::Interval(Interval {
            micros: i64::from_be_bytes(reader.array(name)?),
            days: reader.int32(name)?,
            months: reader.int32(name)?,
        }),
        (SqlType::Uuid, _) => {
            let uuid = cast(Datum::Binary(bytes.into()), SqlType::Uuid);
            return uuid.map_err(|error| Error::new(code::INVALID_BINARY, error.message));
        }
        (SqlType::Binary, _) => return Ok(Datum::Binary(bytes.into())),
        (SqlType::Jsonb, _) => match bytes {
            [JSONB_VERSION, text @ ..] => return read_text(text, SqlType::Jsonb, &postgres::UTC),
            _ => return Err(Error::new(code::INVALID_BINARY, "unsupported jsonb version; expected 1")),
        },
        (other, _) => return read_text(bytes, other, &postgres::UTC),
    };

    meter::charge(datum.bytes() / 2);
    reader.end(datum)
}

/// Decodes a binary NUMERIC. Digits beyond its scale are dropped.
fn read_numeric(reader: &mut Reader<'_>) -> Result<Numeric> {
    let mut field = || reader.int16("numeric");
    let count = field()?;
    let weight = field()?;
    let sign = field()?;
    let scale = field()?;

    let invalid = || Error::new(code::INVALID_BINARY, "invalid binary value for type numeric");
    let mut text = String::from(match sign {
        _ if count < 0 || scale < 0 => return Err(invalid()),
        0 => "0",
        NEGATIVE => "-0",
        _ => return Err(out_of_range("numeric, which does not support NaN and infinity")),
    });

    for _ in 0..count {
        let digit @ 0..10_000 = field()? else { return Err(invalid()) };
        text += &format!("{digit:04}");
    }

    let number = format!("{text}e{}", 4 * (i32::from(weight) + 1 - i32::from(count))).parse::<Numeric>();
    let number =
        number.and_then(|number| number.round(scale.into(), tollgate_sql::numeric::Rounding::ToZero));
    number.map_err(|error| Error::new(code::OUT_OF_RANGE, error.message))
}

fn read_array(bytes: &[u8], element: &PgType) -> Result<Datum> {
    let mut reader = Reader(bytes);
    let mut field = || reader.int32("array");
    let dimensions = field()?;
    let _has_nulls = field()?;
    let _element_oid = field()?;
    let (count, lower_bound) = match dimensions {
        0 => (0, 1),
        1 => (field()?, field()?),
        _ => return Err(Error::new(code::NOT_SUPPORTED, "multidimensional arrays are not supported")),
    };
    if count > 0 && lower_bound != 1 {
        return Err(Error::new(code::NOT_SUPPORTED, "the lower bound of an array must be 1"));
    }

    let mut array = postgres::array::Builder::default();
    for _ in 0..count {
        array.push(reader.value("array")?.map_or(Ok(Datum::Null), |bytes| read_binary(bytes, element))?)?;
    }

    reader.end(array.finish())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const UUID: &str = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";

    fn encode(datum: &Datum, sql_type: SqlType, format: Format) -> Vec<u8> {
        let mut out = Vec::new();
        write(&mut out, datum, sql_type, format, &postgres::UTC);
        out.split_off(4)
    }

    #[test]
    fn text_format_matches_postgresql() {
        for (datum, sql_type, expected) in [
            (Datum::Float(1e15), SqlType::Float, "1e+15"),
            (Datum::Float(-0.00001234), SqlType::Float, "-1.234e-05"),
            (Datum::Float(100.0), SqlType::Float, "100"),
            (Datum::Decimal(100.into()), SqlType::Decimal, "100"),
            (Datum::Timestamp(EPOCH_US), SqlType::Timestamp, "2000-01-01 00:00:00+00"),
            (Datum::Timestamp(-500_000), SqlType::Timestamp, "1969-12-31 23:59:59.5+00"),
            (Datum::text(UUID), SqlType::Uuid, UUID),
            (Datum::Array([true.into(), Datum::Null].into()), SqlType::Boolean.array(), "{t,NULL}"),
        ] {
            assert_eq!(String::from_utf8(encode(&datum, sql_type, Format::Text)).unwrap(), expected);
        }
    }

    proptest! {
        #[test]
        fn decimal_round_trips(digits: i64, zeros in 0..19_u32, scale in 0..50_u16) {
            let unscaled = i128::from(digits >> (zeros * 3)) * 10_i128.pow(zeros);
            let datum = Datum::Decimal(Numeric::new(unscaled, scale));
            for format in [Format::Text, Format::Binary] {
                let bytes = encode(&datum, SqlType::Decimal, format);
                prop_assert_eq!(read(&bytes, types::oid_of(SqlType::Decimal), format, &postgres::UTC), Ok(datum.clone()));
            }
        }
    }
}
