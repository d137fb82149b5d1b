//! Encodes result values and decodes parameters in PostgreSQL's text and binary formats.

use crate::{
    error::{Error, Result, code},
    message::{Format, Reader},
    reply::with_length,
    types::{self, PgType},
};
use std::io::Write;
use tollgate_schema::{
    timestamp::{self, MICROS_PER_DAY},
    value::{Decimal, decimal::DECIMAL_SCALE, decode_hex},
};
use tollgate_sql::{Datum, Interval, SqlType, cast};

/// Days from the Unix epoch to PostgreSQL's epoch, 2000-01-01.
const EPOCH_DAYS: i64 = 10_957;
const EPOCH_US: i64 = EPOCH_DAYS * MICROS_PER_DAY;

/// The base of NUMERIC digits in the binary format. A DECIMAL's fraction takes three such digits.
const BASE: u128 = 10_000;
const FRACTION_DIGITS: usize = DECIMAL_SCALE as usize / 4;
const NEGATIVE: i16 = 0x4000;

/// Writes a length-prefixed value, as in a `DataRow` message.
pub fn write(out: &mut Vec<u8>, datum: &Datum, sql_type: SqlType, format: Format) {
    match format {
        _ if datum.is_null() => out.extend((-1_i32).to_be_bytes()),
        Format::Text => with_length(out, 0, |out| write_text(out, datum, sql_type)),
        Format::Binary => with_length(out, 0, |out| write_binary(out, datum, sql_type)),
    }
}

/// Removes trailing zeros from the fraction at the end of `out`, and the decimal point if no digits remain.
fn trim_fraction(out: &mut Vec<u8>) {
    while out.pop_if(|byte| *byte == b'0').is_some() {}
    out.pop_if(|byte| *byte == b'.');
}

pub(crate) fn write_text(out: &mut Vec<u8>, datum: &Datum, sql_type: SqlType) {
    let written = match datum {
        Datum::Null => out.write_all(b"NULL"),
        Datum::Boolean(flag) => out.write_all(if *flag { b"t" } else { b"f" }),
        Datum::Integer(number) => write!(out, "{number}"),
        Datum::Float(number) => write_float(out, *number),
        Datum::Decimal(number) => write!(out, "{number}").map(|()| trim_fraction(out)),
        Datum::Timestamp(micros) if sql_type == SqlType::Date => {
            let timestamp::Date { year, month, day } = timestamp::date_of(*micros);
            write!(out, "{year:04}-{month:02}-{day:02}")
        }
        Datum::Timestamp(micros) => write!(out, "{}", timestamp::Display(*micros)).map(|()| {
            trim_fraction(out);
            out.extend(b"+00");
        }),
        Datum::Interval(interval) => write!(out, "{interval}"),
        Datum::Text(text) => out.write_all(text.as_bytes()),
        Datum::Binary(bytes) => {
            out.extend(b"\\x");
            bytes.iter().try_for_each(|byte| write!(out, "{byte:02x}"))
        }
        Datum::Array(elements) => {
            return write_array_text(out, elements, sql_type.element().unwrap_or_default());
        }
    };
    written.expect("writing to a Vec cannot fail");
}

fn write_float(out: &mut Vec<u8>, number: f64) -> std::io::Result<()> {
    if number.is_infinite() {
        return out.write_all(if number < 0.0 { b"-Infinity" } else { b"Infinity" });
    }
    if number == 0.0 || number.is_nan() || (1e-4..1e15).contains(&number.abs()) {
        return write!(out, "{number}");
    }
    let text = format!("{number:e}");
    let (digits, exponent) = text.split_once('e').expect("scientific notation has an exponent");
    write!(out, "{digits}e{:+03}", exponent.parse::<i32>().expect("an exponent is a number"))
}

fn write_array_text(out: &mut Vec<u8>, elements: &[Datum], element_type: SqlType) {
    let as_text = |element: &Datum| {
        let mut text = Vec::new();
        write_text(&mut text, element, element_type);
        if element.is_null() { Datum::Null } else { Datum::text(String::from_utf8_lossy(&text)) }
    };
    out.extend(Datum::Array(elements.iter().map(as_text).collect()).to_string().bytes());
}

fn write_binary(out: &mut Vec<u8>, datum: &Datum, sql_type: SqlType) {
    match (datum, sql_type) {
        (Datum::Null, _) => {}
        (Datum::Boolean(flag), _) => out.push((*flag).into()),
        (Datum::Integer(number), SqlType::TinyInt | SqlType::SmallInt) => {
            out.extend((*number as i16).to_be_bytes())
        }
        (Datum::Integer(number), SqlType::Integer) => out.extend((*number as i32).to_be_bytes()),
        (Datum::Integer(number), _) => out.extend(number.to_be_bytes()),
        (Datum::Float(number), _) => out.extend(number.to_be_bytes()),
        (Datum::Decimal(number), _) => write_numeric(out, *number),
        (Datum::Timestamp(micros), SqlType::Date) => {
            out.extend(((micros.div_euclid(MICROS_PER_DAY) - EPOCH_DAYS) as i32).to_be_bytes());
        }
        (Datum::Timestamp(micros), _) => out.extend(micros.saturating_sub(EPOCH_US).to_be_bytes()),
        (Datum::Interval(Interval { months, micros }), _) => {
            out.extend((micros % MICROS_PER_DAY).to_be_bytes());
            out.extend([(micros / MICROS_PER_DAY) as i32, *months].map(i32::to_be_bytes).as_flattened());
        }
        (Datum::Text(text), SqlType::Uuid) => {
            out.extend(decode_hex(&text.replace('-', "")).unwrap_or_default())
        }
        (Datum::Text(text), _) => out.extend(text.as_bytes()),
        (Datum::Binary(bytes), _) => out.extend(bytes.iter()),
        (Datum::Array(elements), _) => {
            let element_type = sql_type.element().unwrap_or_default();
            let [dimensions, has_nulls] =
                [!elements.is_empty(), elements.iter().any(Datum::is_null)].map(u32::from);
            let header = [dimensions, has_nulls, types::oid_of(element_type), elements.len() as u32, 1];
            out.extend(header[..3 + 2 * dimensions as usize].iter().flat_map(|number| number.to_be_bytes()));
            elements.iter().for_each(|element| write(out, element, element_type, Format::Binary));
        }
    }
}

fn write_numeric(out: &mut Vec<u8>, number: Decimal) {
    let magnitude = number.0.unsigned_abs();
    // The digits are collected least significant first.
    let quotients =
        std::iter::successors(Some(magnitude), |rest| Some(rest / BASE)).take_while(|rest| *rest > 0);
    let digits: Vec<i16> = quotients.map(|rest| (rest % BASE) as i16).collect();
    let zeros = digits.iter().take_while(|digit| **digit == 0).count();
    let weight = if digits.is_empty() { 0 } else { digits.len() as i16 - 1 - FRACTION_DIGITS as i16 };
    let scale = (0..DECIMAL_SCALE).find(|scale| magnitude.is_multiple_of(10_u128.pow(DECIMAL_SCALE - scale)));
    let sign = if number.0 < 0 { NEGATIVE } else { 0 };
    let header = [(digits.len() - zeros) as i16, weight, sign, scale.unwrap_or(DECIMAL_SCALE) as i16];
    out.extend(header.iter().chain(digits[zeros..].iter().rev()).flat_map(|number| number.to_be_bytes()));
}

/// Decodes a parameter of type `oid`. A text-format value of an unknown type is returned as a string, which
/// the engine converts to the type that the statement needs.
///
/// # Errors
///
/// Fails if the value is malformed or out of range, or is in the binary format of an unknown type.
pub fn read(bytes: &[u8], oid: u32, format: Format) -> Result<Datum> {
    let sql_type = types::sql_type_of(oid);
    let (datum, code) = match (format, types::find(oid)) {
        (Format::Text, _) => (text(bytes)?, code::INVALID_TEXT),
        (Format::Binary, Some((element, true))) => (read_array(bytes, element)?, code::INVALID_BINARY),
        (Format::Binary, Some((known, false))) => (read_binary(bytes, known)?, code::INVALID_BINARY),
        (Format::Binary, None) => {
            return Err(Error::new(
                code::NOT_SUPPORTED,
                format!("unsupported type OID {oid} in binary format; send the value in text format"),
            ));
        }
    };
    cast(datum, sql_type).map_err(|error| Error::new(code, error.message))
}

fn text(bytes: &[u8]) -> Result<Datum> {
    std::str::from_utf8(bytes).map(Datum::text).map_err(|_| Error::new(code::NOT_UTF8, "not valid UTF-8"))
}

fn out_of_range(name: &str) -> Error {
    Error::new(code::OUT_OF_RANGE, format!("value out of range for type {name}"))
}

fn read_binary(bytes: &[u8], known: &PgType) -> Result<Datum> {
    let (mut reader, name) = (Reader(bytes), known.name);
    let to_timestamp = |micros: Option<i64>| {
        let micros =
            micros.filter(|micros| *micros != i64::MIN).and_then(|micros| micros.checked_add(EPOCH_US));
        micros.map(Datum::Timestamp).ok_or_else(|| out_of_range(name))
    };
    let datum = match (known.sql_type, known.bytes) {
        (SqlType::Boolean, _) => Datum::Boolean(reader.array(name)? != [0]),
        (SqlType::SmallInt, _) => Datum::Integer(reader.int16(name)?.into()),
        (SqlType::Integer, _) => Datum::Integer(reader.int32(name)?.into()),
        (SqlType::BigInt, 4) => Datum::Integer(u32::from_be_bytes(reader.array(name)?).into()),
        // The smallest BIGINT is reserved for NULL.
        (SqlType::BigInt, _) => match i64::from_be_bytes(reader.array(name)?) {
            i64::MIN => return Err(out_of_range(name)),
            number => Datum::Integer(number),
        },
        (SqlType::Float, 4) => Datum::Float(f32::from_be_bytes(reader.array(name)?).into()),
        (SqlType::Float, _) => Datum::Float(f64::from_be_bytes(reader.array(name)?)),
        (SqlType::Decimal, _) => Datum::Decimal(read_numeric(&mut reader)?),
        (SqlType::Date, _) => to_timestamp(i64::from(reader.int32(name)?).checked_mul(MICROS_PER_DAY))?,
        (SqlType::Timestamp, _) => to_timestamp(Some(i64::from_be_bytes(reader.array(name)?)))?,
        (SqlType::Interval, _) => {
            let (time_us, days) = (i64::from_be_bytes(reader.array(name)?), reader.int32(name)?);
            let micros = i64::from(days).checked_mul(MICROS_PER_DAY).and_then(|us| us.checked_add(time_us));
            Datum::Interval(Interval {
                micros: micros.ok_or_else(|| out_of_range(name))?,
                months: reader.int32(name)?,
            })
        }
        (SqlType::Binary | SqlType::Uuid, _) => return Ok(Datum::Binary(bytes.into())),
        _ => return text(bytes),
    };
    reader.end(datum)
}

/// Decodes a binary NUMERIC, rounding half up to 12 decimal places as for text input.
fn read_numeric(reader: &mut Reader<'_>) -> Result<Decimal> {
    let mut field = || reader.int16("numeric");
    let (count, weight, sign, _scale) = (field()?, field()?, field()?, field()?);
    let too_large = || out_of_range("DECIMAL");
    if sign != 0 && sign != NEGATIVE {
        return Err(too_large());
    }
    let mut magnitude = 0_u128;
    for position in 0..i32::from(count) {
        let digit = u128::try_from(field()?).ok().filter(|digit| *digit < BASE).ok_or_else(too_large)?;
        let part = match i32::from(weight) - position + FRACTION_DIGITS as i32 {
            power @ 0.. => BASE.checked_pow(power as u32).and_then(|unit| unit.checked_mul(digit)),
            -1 => Some(u128::from(digit >= BASE / 2)),
            _ => Some(0),
        };
        magnitude = part.and_then(|part| part.checked_add(magnitude)).ok_or_else(too_large)?;
    }
    let magnitude = i128::try_from(magnitude).map_err(|_| too_large())?;
    Decimal::from_unscaled(if sign == NEGATIVE { -magnitude } else { magnitude }).ok_or_else(too_large)
}

fn read_array(bytes: &[u8], element: &PgType) -> Result<Datum> {
    let mut reader = Reader(bytes);
    let mut field = || reader.int32("array");
    let (dimensions, _has_nulls, _element_oid) = (field()?, field()?, field()?);
    let (count, _first_position) = match dimensions {
        0 => (0, 1),
        1 => (field()?, field()?),
        _ => return Err(Error::new(code::NOT_SUPPORTED, "multidimensional arrays are not supported")),
    };
    let elements = (0..count)
        .map(|_| reader.value("array")?.map_or(Ok(Datum::Null), |bytes| read_binary(bytes, element)));
    let elements = elements.collect::<Result<_>>()?;
    reader.end(Datum::Array(elements))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    use proptest::prelude::*;

    fn encode(datum: &Datum, sql_type: SqlType, format: Format) -> Vec<u8> {
        let mut out = Vec::new();
        write(&mut out, datum, sql_type, format);
        out.split_off(4)
    }

    #[test]
    fn text_format_matches_postgresql() {
        for (datum, sql_type, expected) in [
            (Datum::Float(1e15), SqlType::Float, "1e+15"),
            (Datum::Float(-0.00001234), SqlType::Float, "-1.234e-05"),
            (Datum::Float(100.0), SqlType::Float, "100"),
            (Datum::Decimal(Decimal::from_integer(100)), SqlType::Decimal, "100"),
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
        fn decimal_round_trips(digits: i64, zeros in 0..19_u32) {
            let datum = Datum::Decimal(Decimal(i128::from(digits >> (zeros * 3)) * 10_i128.pow(zeros)));
            for format in [Format::Text, Format::Binary] {
                let bytes = encode(&datum, SqlType::Decimal, format);
                prop_assert_eq!(read(&bytes, types::oid_of(SqlType::Decimal), format), Ok(datum.clone()));
            }
        }
    }
}
