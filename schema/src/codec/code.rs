//! One-byte type codes of the wire format, and conversions to and from [`Type`].

use crate::types::{Type, VALUE_BYTES_MAX};

/// An untyped NULL parameter. No value bytes follow.
pub const NULL: i8 = 1;
pub const TINYINT: i8 = 3;
pub const SMALLINT: i8 = 4;
pub const INTEGER: i8 = 5;
pub const BIGINT: i8 = 6;
pub const FLOAT: i8 = 8;
pub const STRING: i8 = 9;
pub const TIMESTAMP: i8 = 11;
/// A type added to VoltDB clients in 2025. Tollgate has no DATE columns.
pub const DATE: i8 = 12;
pub const TABLE: i8 = 21;
pub const DECIMAL: i8 = 22;
/// A boolean, decoded as TINYINT. VoltDB clients cannot read result columns of this type.
pub const BOOLEAN: i8 = 23;
pub const VARBINARY: i8 = 25;
pub const GEOGRAPHY_POINT: i8 = 26;
pub const GEOGRAPHY: i8 = 27;
/// The marker of an array parameter, followed by the element type.
pub const ARRAY: i8 = -99;
/// A Tollgate extension that marks an omitted parameter. No value bytes follow.
pub const OMITTED: i8 = 100;

/// Returns the code for a column type.
pub const fn from_type(column_type: Type) -> i8 {
    match column_type {
        Type::TinyInt | Type::Boolean => TINYINT,
        Type::SmallInt => SMALLINT,
        Type::Integer => INTEGER,
        Type::BigInt => BIGINT,
        Type::Float => FLOAT,
        Type::Decimal => DECIMAL,
        Type::Varchar { .. } | Type::Uuid => STRING,
        Type::Varbinary { .. } => VARBINARY,
        Type::Timestamp => TIMESTAMP,
    }
}

/// Returns the column type for a code, or `None` if there is none. Codes carry no length, so VARCHAR and
/// VARBINARY get the maximum length.
pub const fn to_type(code: i8) -> Option<Type> {
    Some(match code {
        TINYINT => Type::TinyInt,
        BOOLEAN => Type::Boolean,
        SMALLINT => Type::SmallInt,
        INTEGER => Type::Integer,
        BIGINT => Type::BigInt,
        FLOAT => Type::Float,
        DECIMAL => Type::Decimal,
        STRING => Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true },
        VARBINARY => Type::Varbinary { max: VALUE_BYTES_MAX },
        TIMESTAMP => Type::Timestamp,
        _ => return None,
    })
}

/// Returns the type name for use in messages.
pub const fn name(code: i8) -> &'static str {
    match code {
        NULL => "NULL",
        TINYINT => "TINYINT",
        SMALLINT => "SMALLINT",
        INTEGER => "INTEGER",
        BIGINT => "BIGINT",
        FLOAT => "FLOAT",
        STRING => "VARCHAR",
        TIMESTAMP => "TIMESTAMP",
        DATE => "DATE",
        TABLE => "VOLTTABLE",
        DECIMAL => "DECIMAL",
        BOOLEAN => "BOOLEAN",
        VARBINARY => "VARBINARY",
        GEOGRAPHY_POINT => "GEOGRAPHY_POINT",
        GEOGRAPHY => "GEOGRAPHY",
        ARRAY => "array",
        OMITTED => "omitted",
        _ => "unknown",
    }
}
