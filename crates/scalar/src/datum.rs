//! `Datum`, the runtime representation of SQL values. It is cheap to clone. Unlike a column value, it has a
//! single integer width and can also be a boolean, an interval or an array.

use crate::{Array, Numeric};
use smol_str::SmolStr;
use std::{
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};
use tollgate_schema::{
    timestamp::{MICROS_PER_DAY, MICROS_PER_SECOND},
    value::{Decimal, Value, compare_floats},
};

/// A SQL value or NULL.
///
/// Values of the same [`SqlType`](crate::SqlType) are totally ordered. NULL sorts first and equals itself, as
/// grouping requires. The planner converts values of different types before comparing them.
#[derive(Clone, Debug, Default)]
pub enum Datum {
    #[default]
    Null,
    Boolean(bool),
    /// An integer of any width.
    Integer(i64),
    Float(f64),
    Decimal(Numeric),
    /// Microseconds since 1970-01-01 UTC. A DATE is represented by its midnight.
    Timestamp(i64),
    Interval(Interval),
    Text(SmolStr),
    Binary(Arc<[u8]>),
    /// A one-dimensional array.
    Array(Array),
    Jsonb(crate::postgres::json::Jsonb),
}

/// A time span. Months and days are stored separately because their length varies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interval {
    pub months: i32,
    /// Calendar days. VoltDB conventions count days in `micros` instead.
    pub days: i32,
    pub micros: i64,
}

impl Interval {
    /// Creates an interval without months or calendar days.
    pub const fn from_micros(micros: i64) -> Interval {
        Interval { months: 0, days: 0, micros }
    }

    /// Returns the length in microseconds, counting a month as 30 days.
    pub fn length_us(self) -> i128 {
        let days = i128::from(self.months) * 30 + i128::from(self.days);
        days * i128::from(MICROS_PER_DAY) + i128::from(self.micros)
    }
}

impl Datum {
    /// The maximum size of a small string or binary value. A small value is charged to the memory budget once
    /// per row that contains it, whereas a larger value is charged only once.
    pub const SMALL_BYTES_MAX: usize = 256;

    pub fn text(text: impl AsRef<str>) -> Datum {
        Datum::Text(SmolStr::new(text))
    }

    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, Datum::Null)
    }

    /// Returns the value of an integer or the microseconds of a timestamp, and 0 for other types.
    #[inline]
    pub fn integer(&self) -> i64 {
        match self {
            Datum::Integer(number) | Datum::Timestamp(number) => *number,
            _ => 0,
        }
    }

    /// Returns a number as the nearest `f64`, and 0 for types without a numeric value.
    pub fn float(&self) -> f64 {
        match self {
            Datum::Float(number) => *number,
            Datum::Decimal(number) => number.to_f64(),
            other => other.integer() as f64,
        }
    }

    /// Returns an integer or DECIMAL as an exact number, and 0 for types without such a value.
    #[inline]
    pub fn numeric(&self) -> Numeric {
        if let Datum::Decimal(number) = self { number.clone() } else { self.integer().into() }
    }

    /// Returns whether the values are equal and also print the same, unlike 1.0 and 1.00.
    pub fn is_identical(&self, other: &Datum) -> bool {
        match (self, other) {
            (Datum::Decimal(left), Datum::Decimal(right)) => left.scale() == right.scale() && left == right,
            (Datum::Float(left), Datum::Float(right)) => left.to_bits() == right.to_bits(),
            (Datum::Interval(left), Datum::Interval(right)) => left == right,
            (Datum::Jsonb(left), Datum::Jsonb(right)) => **left == **right,
            (Datum::Array(left), Datum::Array(right)) => {
                left.len() == right.len()
                    && left.iter().zip(right.iter()).all(|(left, right)| left.is_identical(right))
            }
            _ => self == other,
        }
    }

    /// Returns the interval, or zero for other types.
    pub fn interval(&self) -> Interval {
        if let Datum::Interval(interval) = self { *interval } else { Interval::default() }
    }

    /// Returns the string, or an empty string for other types.
    pub fn as_str(&self) -> &str {
        match self {
            Datum::Text(text) => text,
            Datum::Jsonb(json) => json,
            _ => "",
        }
    }

    /// Returns the bytes of a binary value or a string, or an empty slice for other types.
    pub fn as_bytes(&self) -> &[u8] {
        if let Datum::Binary(bytes) = self { bytes } else { self.as_str().as_bytes() }
    }

    /// Returns the elements of an array, or an empty slice for other types.
    pub fn elements(&self) -> &[Datum] {
        if let Datum::Array(elements) = self { elements } else { &[] }
    }

    /// Converts a value of `column_type`.
    pub fn from_column(value: &Value, column_type: tollgate_schema::types::Type) -> Datum {
        value.as_boolean(column_type).map_or_else(|| Datum::from(value), Datum::Boolean)
    }

    /// Converts to a column value. Booleans become 0 or 1, and intervals and arrays become strings.
    ///
    /// A number with more digits than a DECIMAL holds becomes a string, which a DECIMAL column rejects.
    pub fn to_value(&self) -> Value {
        match self {
            Datum::Null => Value::Null,
            Datum::Boolean(flag) => Value::TinyInt((*flag).into()),
            Datum::Integer(number) => Value::BigInt(*number),
            Datum::Float(number) => Value::Float(*number),
            Datum::Decimal(number) => {
                number.to_exact_decimal().map_or_else(|| Value::Varchar(number.to_string()), Value::Decimal)
            }
            Datum::Timestamp(micros) => Value::Timestamp(*micros),
            Datum::Text(_) | Datum::Jsonb(_) => Value::Varchar(self.as_str().to_string()),
            Datum::Binary(bytes) => Value::Varbinary(bytes.to_vec()),
            Datum::Interval(_) | Datum::Array(_) => Value::Varchar(self.to_string()),
        }
    }

    /// Like [`Datum::to_value`], but rounds a number to 12 places, as VoltDB's operators and results do.
    pub(crate) fn to_rounded_value(&self) -> Value {
        match self {
            Datum::Decimal(number) if let Some(rounded) = number.to_decimal() => Value::Decimal(rounded),
            _ => self.to_value(),
        }
    }

    /// Returns the approximate memory size in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        size_of::<Datum>()
            + match self {
                Datum::Text(text) if text.is_heap_allocated() => text.len(),
                Datum::Binary(bytes) => bytes.len(),
                Datum::Decimal(number) => number.extra_bytes(),
                Datum::Array(elements) => elements.bytes(),
                Datum::Jsonb(json) => json.heap_bytes(),
                _ => 0,
            }
    }

    /// Returns the cost of comparing, hashing or copying the value.
    #[inline(always)]
    pub fn steps(&self) -> usize {
        self.bytes().div_ceil(crate::budget::BYTES_PER_STEP)
    }

    /// Returns whether the value is [tracked](crate::budget::Budget::track) separately from its rows.
    #[inline(always)]
    pub fn is_large(&self) -> bool {
        match self {
            Datum::Text(text) => text.len() > Datum::SMALL_BYTES_MAX,
            Datum::Binary(bytes) => bytes.len() > Datum::SMALL_BYTES_MAX,
            Datum::Jsonb(json) => json.heap_bytes() > Datum::SMALL_BYTES_MAX,
            other => matches!(other, Datum::Array(_)),
        }
    }

    fn rank(&self) -> u8 {
        match self {
            Datum::Null => 0,
            Datum::Boolean(_) => 1,
            Datum::Integer(_) => 2,
            Datum::Float(_) => 3,
            Datum::Decimal(_) => 4,
            Datum::Timestamp(_) => 5,
            Datum::Interval(_) => 6,
            Datum::Text(_) => 7,
            Datum::Binary(_) => 8,
            Datum::Array(_) => 9,
            Datum::Jsonb(_) => 10,
        }
    }

    fn compare(&self, other: &Datum) -> Ordering {
        match (self, other) {
            (Datum::Boolean(left), Datum::Boolean(right)) => left.cmp(right),
            (Datum::Float(left), Datum::Float(right)) => compare_floats(*left, *right),
            (Datum::Decimal(left), Datum::Decimal(right)) => left.cmp(right),
            (Datum::Interval(left), Datum::Interval(right)) => left.length_us().cmp(&right.length_us()),
            (Datum::Text(left), Datum::Text(right)) => left.cmp(right),
            (Datum::Binary(left), Datum::Binary(right)) => left.cmp(right),
            // NULL elements sort last.
            (Datum::Array(left), Datum::Array(right)) => left
                .iter()
                .map(|element| (element.is_null(), element))
                .cmp(right.iter().map(|element| (element.is_null(), element))),
            (Datum::Jsonb(left), Datum::Jsonb(right)) => left.key().cmp(right.key()),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

/// Returns the approximate memory size of a row in bytes.
#[inline]
pub fn bytes_of(row: &[Datum]) -> usize {
    row.iter().map(Datum::bytes).sum()
}

impl Ord for Datum {
    #[inline]
    fn cmp(&self, other: &Datum) -> Ordering {
        match (self, other) {
            (Datum::Integer(left), Datum::Integer(right))
            | (Datum::Timestamp(left), Datum::Timestamp(right)) => left.cmp(right),
            _ => self.compare(other),
        }
    }
}

impl PartialOrd for Datum {
    fn partial_cmp(&self, other: &Datum) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Datum {
    #[inline]
    fn eq(&self, other: &Datum) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Datum {}

impl Hash for Datum {
    #[inline(always)]
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Datum::Integer(number) | Datum::Timestamp(number) => number.hash(state),
            other => other.hash_other(state),
        }
    }
}

impl Datum {
    fn hash_other<H: Hasher>(&self, state: &mut H) {
        match self {
            Datum::Null => state.write_u8(0x9E),
            Datum::Boolean(flag) => flag.hash(state),
            Datum::Integer(number) | Datum::Timestamp(number) => number.hash(state),
            Datum::Float(number) if number.is_nan() => state.write_u8(1),
            // Swap the bytes because the low bits of most doubles are zero.
            Datum::Float(number) => (number + 0.0).to_bits().swap_bytes().hash(state),
            Datum::Decimal(number) => number.hash(state),
            Datum::Interval(interval) => interval.length_us().hash(state),
            Datum::Text(text) => text.hash(state),
            Datum::Binary(bytes) => bytes.hash(state),
            Datum::Array(elements) => elements.hash(state),
            Datum::Jsonb(json) => json.key().hash(state),
        }
    }
}

impl From<&Value> for Datum {
    fn from(value: &Value) -> Datum {
        match value {
            Value::Float(number) => Datum::Float(*number),
            Value::Decimal(number) => Datum::from(*number),
            Value::Varchar(text) => Datum::text(text),
            Value::Varbinary(bytes) => Datum::Binary(bytes.as_slice().into()),
            Value::Timestamp(micros) => Datum::Timestamp(*micros),
            other => other.as_integer().map_or(Datum::Null, Datum::Integer),
        }
    }
}

impl From<i64> for Datum {
    fn from(number: i64) -> Datum {
        Datum::Integer(number)
    }
}

impl From<Numeric> for Datum {
    fn from(number: Numeric) -> Datum {
        Datum::Decimal(number)
    }
}

impl From<Decimal> for Datum {
    fn from(number: Decimal) -> Datum {
        Datum::Decimal(number.into())
    }
}

impl From<bool> for Datum {
    fn from(flag: bool) -> Datum {
        Datum::Boolean(flag)
    }
}

impl From<&str> for Datum {
    fn from(text: &str) -> Datum {
        Datum::text(text)
    }
}

impl From<String> for Datum {
    fn from(text: String) -> Datum {
        Datum::text(text)
    }
}

/// Converts `None` to NULL.
impl<T: Into<Datum>> From<Option<T>> for Datum {
    fn from(value: Option<T>) -> Datum {
        value.map_or(Datum::Null, Into::into)
    }
}

impl fmt::Display for Datum {
    /// Formats column types as VoltDB does, and other types as PostgreSQL does.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Datum::Boolean(flag) => flag.fmt(f),
            Datum::Text(text) => f.write_str(text),
            Datum::Interval(interval) => interval.fmt(f),
            Datum::Array(elements) => {
                let elements: Vec<String> = elements.iter().map(element_text).collect();
                write!(f, "{{{}}}", elements.join(","))
            }
            other => other.to_rounded_value().fmt(f),
        }
    }
}

/// Formats an array element, quoting it if it would be ambiguous.
fn element_text(element: &Datum) -> String {
    let text = element.to_string();
    let is_plain = |character: char| !character.is_whitespace() && !"{},\"\\".contains(character);
    if element.is_null()
        || !text.is_empty() && !text.eq_ignore_ascii_case("NULL") && text.chars().all(is_plain)
    {
        return text;
    }

    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

impl fmt::Display for Interval {
    /// Formats the interval in PostgreSQL's style, such as `1 year 2 mons 3 days 04:05:06.5`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let years = i64::from(self.months / 12);
        let months = i64::from(self.months % 12);
        let days = i64::from(self.days) + self.micros / MICROS_PER_DAY;
        let counts = [(years, "year"), (months, "mon"), (days, "day")];
        let counts = counts.into_iter().filter(|(count, _)| *count != 0);
        let mut parts: Vec<String> = counts
            .map(|(count, unit)| format!("{count} {unit}{}", if count == 1 { "" } else { "s" }))
            .collect();

        let rest = self.micros % MICROS_PER_DAY;
        if rest != 0 || parts.is_empty() {
            let sign = if rest < 0 { "-" } else { "" };
            let seconds = rest.abs() / MICROS_PER_SECOND;
            let fraction = format!(".{:06}", rest.abs() % MICROS_PER_SECOND);
            let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
            let hours = seconds / 3600;
            let minutes = seconds / 60 % 60;
            parts.push(format!("{sign}{hours:02}:{minutes:02}:{:02}{fraction}", seconds % 60));
        }

        f.write_str(&parts.join(" "))
    }
}
