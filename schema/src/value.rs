//! Dynamically typed SQL values, used by policy events, ad hoc SQL, loaders and the HTTP API. Compiled
//! procedures read encoded rows directly instead.

pub mod arithmetic;
pub mod convert;
pub mod decimal;
mod display;
pub mod number;
mod order;
pub mod timestamp;

use crate::types::Type;

pub use arithmetic::{ArithmeticError, ArithmeticOp, arithmetic, float, integer_arithmetic};
pub use convert::{
    ConvertError, check_binary_length, check_text_length, convert, decode_hex, parse_boolean, parse_uuid,
    round_to_decimal,
};
pub use order::{compare, compare_floats};

/// A fixed-point number with precision 38 and scale 12, equal to `self.0 / 10^12`. `i128::MIN` is reserved
/// for NULL.
///
/// `+` and `-` are exact. `*`, `/` and [`Decimal::round`] round half away from zero, as VoltDB does when it
/// stores a number. Overflow never wraps: it panics, which aborts the calling procedure's transaction. The
/// `checked_` methods return `None` instead.
///
/// ```
/// use tollgate_schema::value::Decimal;
///
/// let price: Decimal = "4.50".parse().unwrap();
/// let with_tax = (price * 3 * Decimal::new(119, 2)).round(2);
/// assert_eq!(format!("{with_tax:.2}"), "16.07");
/// assert!(with_tax > 16 && price - 5 < 0);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Decimal(pub i128);

/// A value or NULL.
#[derive(Clone, Debug, PartialEq)]
// An explicit tag is faster to read than a niche in `String`'s capacity, and the size is the same.
#[repr(u8)]
pub enum Value {
    Null,
    TinyInt(i8),
    SmallInt(i16),
    Integer(i32),
    BigInt(i64),
    Float(f64),
    Decimal(Decimal),
    Varchar(String),
    Varbinary(Vec<u8>),
    /// Microseconds since 1970-01-01 UTC.
    Timestamp(i64),
}

/// The NULL sentinel for TINYINT. As in VoltDB, rows store NULL as the minimum value of each integer type.
pub const NULL_TINYINT: i8 = i8::MIN;
pub const NULL_SMALLINT: i16 = i16::MIN;
pub const NULL_INTEGER: i32 = i32::MIN;
pub const NULL_BIGINT: i64 = i64::MIN;
/// The NULL sentinel for FLOAT. Any stored value less than or equal to it is read as NULL.
pub const NULL_FLOAT: f64 = -1.7E308;
pub const NULL_DECIMAL: i128 = i128::MIN;

impl Value {
    /// Returns whether the value is NULL. This is faster than comparing with [`Value::Null`].
    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    /// Returns the value if it is an integer of any width.
    #[inline]
    pub fn as_integer(&self) -> Option<i64> {
        match self {
            Value::TinyInt(number) => Some(i64::from(*number)),
            Value::SmallInt(number) => Some(i64::from(*number)),
            Value::Integer(number) => Some(i64::from(*number)),
            Value::BigInt(number) => Some(*number),
            _ => None,
        }
    }

    /// Returns the truth value if `column_type` is BOOLEAN and the value is not NULL.
    #[inline]
    pub fn as_boolean(&self, column_type: Type) -> Option<bool> {
        if column_type == Type::Boolean { self.as_integer().map(|number| number != 0) } else { None }
    }

    /// Formats a value of `column_type`. Unlike `to_string`, it writes a BOOLEAN as `true` or `false`.
    pub fn to_text(&self, column_type: Type) -> String {
        self.as_boolean(column_type).map_or_else(|| self.to_string(), |truth| truth.to_string())
    }

    /// Returns the SQL type name for use in messages.
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::Null => "NULL",
            Value::TinyInt(_) => "TINYINT",
            Value::SmallInt(_) => "SMALLINT",
            Value::Integer(_) => "INTEGER",
            Value::BigInt(_) => "BIGINT",
            Value::Float(_) => "FLOAT",
            Value::Decimal(_) => "DECIMAL",
            Value::Varchar(_) => "VARCHAR",
            Value::Varbinary(_) => "VARBINARY",
            Value::Timestamp(_) => "TIMESTAMP",
        }
    }
}

macro_rules! from {
    ($($rust:ty, $value:ident => $converted:expr;)*) => {$(
        impl From<$rust> for Value {
            fn from($value: $rust) -> Value {
                $converted
            }
        }
    )*};
}

from! {
    i8, number => Value::TinyInt(number);
    i16, number => Value::SmallInt(number);
    i32, number => Value::Integer(number);
    i64, number => Value::BigInt(number);
    f64, number => Value::Float(number);
    bool, truth => Value::TinyInt(truth.into());
    Decimal, number => Value::Decimal(number);
    &str, text => Value::Varchar(text.to_owned());
    String, text => Value::Varchar(text);
    &[u8], bytes => Value::Varbinary(bytes.to_owned());
    Vec<u8>, bytes => Value::Varbinary(bytes);
}

/// `None` is NULL.
impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Value {
        value.map_or(Value::Null, Into::into)
    }
}
