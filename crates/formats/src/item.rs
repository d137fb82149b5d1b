//! The value of an Avro or Protobuf field, and its conversion to a parameter or to JSON.

use crate::{
    parameter::{NESTED_ARRAY, NESTED_OBJECT, ParameterTarget},
    text::put_hex,
};
use apache_avro::Uuid;
use bigdecimal::{BigDecimal, num_bigint::BigInt};
use serde_json::Value as Json;
use tollgate_schema::{
    codec::ParamWriter,
    timestamp,
    types::Type,
    value::{
        Decimal, Value,
        decimal::{DECIMAL_SCALE, DecimalError},
    },
};

/// Limits on a decimal, because the time to rescale or print it is quadratic in its size.
const DECIMAL_BYTES_MAX: usize = 512;
const DECIMAL_SCALE_MAX: u64 = 1_000;

/// A field's value.
#[derive(Clone, Debug)]
pub(crate) enum Item {
    Null,
    Boolean(bool),
    Integer(i64),
    Float(f64),
    Decimal(Decimal),
    /// A decimal with more digits than DECIMAL has.
    WideDecimal(Box<BigDecimal>),
    /// A point in time, in the producer's unit and, unless that overflows, in microseconds.
    Timestamp {
        written: i64,
        micros: Option<i64>,
    },
    Text(String),
    /// An enum value. Only Protobuf assigns stable numbers.
    Symbol {
        name: String,
        number: Option<i32>,
    },
    Binary(Vec<u8>),
    Uuid(Uuid),
    /// A record, message or map, whose fields are selected individually.
    Object {
        is_empty: bool,
    },
    Array {
        is_empty: bool,
    },
}

impl Item {
    /// Decodes a decimal whose unscaled value is a big-endian two's complement integer.
    pub(crate) fn decimal(bytes: &[u8], scale: i64) -> Result<Item, String> {
        if let Some(number) = narrow_decimal(bytes, scale) {
            return Ok(Item::Decimal(number));
        }

        if bytes.len() > DECIMAL_BYTES_MAX || scale.unsigned_abs() > DECIMAL_SCALE_MAX {
            return Err(format!(
                "a decimal has {} bytes and scale {scale}; the limits are {DECIMAL_BYTES_MAX} and \
                 {DECIMAL_SCALE_MAX}",
                bytes.len()
            ));
        }

        Ok(Item::WideDecimal(Box::new(BigDecimal::new(BigInt::from_signed_bytes_be(bytes), scale))))
    }

    /// Converts the value to the parameter's type and appends it.
    pub(crate) fn put(&self, parameter: ParameterTarget, writer: &mut ParamWriter<'_>) -> Result<(), String> {
        let target = parameter.parameter_type;
        match (self, target) {
            (Item::Null, _) => parameter.null(writer),
            (Item::Boolean(value), _) if target.physical().is_integer() => {
                parameter.integer(i64::from(*value), writer)
            }
            (Item::Boolean(_), _) => Err(format!("cannot convert a boolean to {target}")),
            (Item::Integer(number), Type::Timestamp) => parameter.timestamp(*number, writer),
            (Item::Integer(number), _) => parameter.integer(*number, writer),
            (Item::Float(number), Type::Decimal) if number.is_finite() => {
                parameter.string(&decimal_text(*number), writer)
            }
            (Item::Float(number), _) if number.is_finite() || target == Type::Float => {
                parameter.converted(&Value::Float(*number), writer)
            }
            (Item::Float(number), _) => Err(format!("cannot convert {number} to {target}")),
            (Item::Decimal(number), _) => parameter.converted(&Value::Decimal(*number), writer),
            (Item::WideDecimal(number), Type::Float | Type::Decimal | Type::Varchar { .. }) => {
                parameter.text(number.to_plain_string().as_bytes(), writer)
            }
            (Item::WideDecimal(number), _) => {
                let exact = number.to_plain_string().parse().map_err(|_| out_of_range(target))?;
                parameter.converted(&Value::Decimal(exact), writer)
            }
            // An integer parameter receives the raw value, without unit conversion.
            (Item::Timestamp { written, .. }, _) if target.is_integer() => {
                parameter.integer(*written, writer)
            }
            (Item::Timestamp { micros, .. }, _) => {
                parameter.timestamp(micros.ok_or_else(|| out_of_range(target))?, writer)
            }
            (Item::Symbol { number: Some(number), .. }, _) if target.is_integer() => {
                parameter.integer(i64::from(*number), writer)
            }
            (Item::Text(text) | Item::Symbol { name: text, .. }, _) => parameter.string(text, writer),
            (Item::Binary(bytes), _) => parameter.binary(bytes, writer),
            (Item::Uuid(uuid), Type::Varchar { .. }) => parameter.varchar(&uuid.to_string(), writer),
            (Item::Uuid(uuid), _) => parameter.binary(uuid.as_bytes(), writer),
            (Item::Object { .. }, _) => Err(NESTED_OBJECT.to_owned()),
            (Item::Array { .. }, _) => Err(NESTED_ARRAY.to_owned()),
        }
    }

    /// Returns the JSON that a producer would send for a column of type `target`, with a TIMESTAMP as a
    /// number of units of `unit_us`. An object or array retains only whether it is empty.
    pub(crate) fn to_json(&self, target: Type, unit_us: i64) -> Result<String, String> {
        let hex = |bytes: &[u8]| {
            let mut digits = Vec::new();
            put_hex(bytes, &mut digits);
            format!("\"{}\"", String::from_utf8_lossy(&digits))
        };

        Ok(match (self, target) {
            (Item::Null, _) => "null".to_owned(),
            (Item::Boolean(value), _) if target.is_integer() => u8::from(*value).to_string(),
            (Item::Boolean(value), _) => value.to_string(),
            (Item::Integer(number), Type::Varchar { .. }) => format!("\"{number}\""),
            (Item::Integer(number), _) => number.to_string(),
            (Item::Float(number), Type::Decimal) if number.is_finite() => decimal_text(*number),
            (Item::Float(number), _) if number.is_finite() && target != Type::Float => format!("{number:?}"),
            (Item::Float(number), _) => format!("\"{number:?}\""),
            (Item::Decimal(number), Type::Varchar { .. }) => format!("\"{number}\""),
            (Item::Decimal(number), _) => number.to_string(),
            (Item::WideDecimal(number), Type::Float | Type::Varchar { .. }) => {
                format!("\"{}\"", number.to_plain_string())
            }
            (Item::WideDecimal(number), _) => number.to_plain_string(),
            (Item::Timestamp { written, .. }, _) if target.is_integer() => written.to_string(),
            (Item::Timestamp { micros: None, .. }, _) => return Err(out_of_range(target)),
            (Item::Timestamp { micros: Some(micros), .. }, Type::Timestamp) if unit_us == 1 => {
                micros.to_string()
            }
            (Item::Timestamp { micros: Some(micros), .. }, Type::Timestamp) => {
                Decimal(i128::from(*micros) * 10_i128.pow(DECIMAL_SCALE) / i128::from(unit_us)).to_string()
            }
            (Item::Timestamp { micros: Some(micros), .. }, _) => {
                format!("\"{}\"", timestamp::Display(*micros))
            }
            (Item::Symbol { number: Some(number), .. }, _) if target.is_integer() => number.to_string(),
            (Item::Text(text) | Item::Symbol { name: text, .. }, _) => Json::from(text.as_str()).to_string(),
            (Item::Binary(bytes), Type::Varchar { .. }) => {
                Json::from(crate::parameter::utf8(bytes)?).to_string()
            }
            (Item::Binary(bytes), Type::Varbinary { .. } | Type::Uuid) => hex(bytes),
            (Item::Uuid(uuid), Type::Varbinary { .. }) => hex(uuid.as_bytes()),
            (Item::Uuid(uuid), _) => format!("\"{uuid}\""),
            (Item::Object { is_empty: true }, _) => "{}".to_owned(),
            (Item::Object { is_empty: false }, _) => r#"{"":0}"#.to_owned(),
            (Item::Array { is_empty: true }, _) => "[]".to_owned(),
            (Item::Array { is_empty: false }, _) => "[0]".to_owned(),
            // Hexadecimal digits could be mistaken for a number.
            (Item::Binary(bytes), _) => {
                Item::Array { is_empty: bytes.is_empty() }.to_json(target, unit_us)?
            }
        })
    }
}

/// Decodes a decimal that DECIMAL holds without rounding. This common case needs no allocation.
fn narrow_decimal(bytes: &[u8], scale: i64) -> Option<Decimal> {
    let places = DECIMAL_SCALE.checked_sub(u32::try_from(scale).ok()?)?;
    let sign = if bytes.first().is_some_and(|byte| byte & 0x80 != 0) { 0xff } else { 0 };
    let mut extended = [sign; 16];
    extended[16_usize.checked_sub(bytes.len())?..].copy_from_slice(bytes);
    Decimal::from_unscaled(i128::from_be_bytes(extended).checked_mul(10_i128.pow(places))?)
}

/// Returns the decimal digits that a producer encoded as a float. A 32-bit float has gained digits in its
/// conversion to `f64`, so 19.99 would otherwise become 19.989999771118164.
pub fn decimal_text(number: f64) -> String {
    let text = number.to_string();
    let single = number as f32;
    let is_widened = f64::from(single) == number && text.parse::<Decimal>() == Err(DecimalError::Inexact);
    if is_widened { single.to_string() } else { text }
}

fn out_of_range(target: Type) -> String {
    format!("value is out of range for {target}")
}
