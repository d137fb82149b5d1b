//! The SQL column types: those of VoltDB, plus BOOLEAN and UUID.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The type of a column or of a procedure parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Type {
    TinyInt,
    SmallInt,
    Integer,
    BigInt,
    /// IEEE double.
    Float,
    /// Fixed-point number with precision 38 and scale 12.
    Decimal,
    /// At most `max` characters, or bytes when `in_bytes`.
    Varchar {
        max: u32,
        in_bytes: bool,
    },
    /// At most `max` bytes.
    Varbinary {
        max: u32,
    },
    /// Microseconds since 1970-01-01 UTC.
    Timestamp,
    /// Stored as the TINYINT 0 or 1.
    Boolean,
    /// Stored as a VARCHAR in canonical form: lowercase, with hyphens.
    Uuid,
}

/// The type written as `TEXT`, which is the longest VARCHAR.
pub const TEXT: Type = Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true };

/// The maximum size of a VARCHAR or VARBINARY value in bytes, regardless of the declared length.
pub const VALUE_BYTES_MAX: u32 = 1 << 20;

/// The type of a VARCHAR declared without a length, as in VoltDB.
pub const VARCHAR_DEFAULT: Type = Type::Varchar { max: 2048, in_bytes: false };

/// The largest VARCHAR length that is measured in characters. Larger lengths are in bytes, as in VoltDB.
pub const VARCHAR_CHARACTERS_MAX: u32 = VALUE_BYTES_MAX / 4;

impl Type {
    /// Returns the type written as `VARCHAR(max)` or `VARCHAR(max BYTES)`.
    pub const fn varchar(max: u32, in_bytes: bool) -> Type {
        Type::Varchar { max, in_bytes: in_bytes || max > VARCHAR_CHARACTERS_MAX }
    }

    /// Returns the type that represents this one in rows, in values and in the VoltDB protocol.
    #[inline]
    pub const fn physical(self) -> Type {
        match self {
            Type::Boolean => Type::TinyInt,
            Type::Uuid => Type::Varchar { max: 36, in_bytes: true },
            other => other,
        }
    }

    /// Returns the width in bytes, or `None` for a variable-length type.
    #[inline]
    pub const fn fixed_width(self) -> Option<usize> {
        match self {
            Type::TinyInt | Type::Boolean => Some(1),
            Type::SmallInt => Some(2),
            Type::Integer => Some(4),
            Type::BigInt | Type::Float | Type::Timestamp => Some(8),
            Type::Decimal => Some(16),
            Type::Varchar { .. } | Type::Varbinary { .. } | Type::Uuid => None,
        }
    }

    pub const fn is_integer(self) -> bool {
        matches!(self, Type::TinyInt | Type::SmallInt | Type::Integer | Type::BigInt)
    }

    /// Returns whether `number` fits in this type's width. The minimum value is reserved for NULL.
    #[inline]
    pub fn can_hold(self, number: i64) -> bool {
        self.fixed_width().is_some_and(|width| number.unsigned_abs().unbounded_shr(8 * width as u32 - 1) == 0)
    }

    /// Returns whether equal keys of the two types match and hash to the same partition. For example, the
    /// string `'7'` and the integer 7 do not.
    pub fn is_key_compatible(self, other: Type) -> bool {
        self.is_integer() && other.is_integer()
            || std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Type::TinyInt => f.write_str("TINYINT"),
            Type::SmallInt => f.write_str("SMALLINT"),
            Type::Integer => f.write_str("INTEGER"),
            Type::BigInt => f.write_str("BIGINT"),
            Type::Float => f.write_str("FLOAT"),
            Type::Decimal => f.write_str("DECIMAL"),
            Type::Varchar { max, in_bytes: true } => write!(f, "VARCHAR({max} BYTES)"),
            Type::Varchar { max, in_bytes: false } => write!(f, "VARCHAR({max})"),
            Type::Varbinary { max } => write!(f, "VARBINARY({max})"),
            Type::Timestamp => f.write_str("TIMESTAMP"),
            Type::Boolean => f.write_str("BOOLEAN"),
            Type::Uuid => f.write_str("UUID"),
        }
    }
}
