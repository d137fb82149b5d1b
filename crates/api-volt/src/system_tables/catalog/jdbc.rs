//! JDBC metadata for column types: `java.sql.Types` codes, sizes and radixes.

use tollgate_schema::types::Type;

/// The JDBC description of a type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct JdbcType {
    /// The `java.sql.Types` code.
    pub(super) code: i32,
    /// The type name, without a length.
    pub(super) name: &'static str,
    /// The precision in bits or digits, excluding the sign. For VARCHAR and VARBINARY, the declared length.
    pub(super) size: i32,
    /// The radix of `size`, or `None` if `size` is a length.
    pub(super) radix: Option<i32>,
    /// The number of digits after the decimal point.
    pub(super) scale: Option<i32>,
    /// The maximum size of a VARCHAR or VARBINARY value in bytes.
    pub(super) octets: Option<i32>,
}

pub(super) fn describe(column_type: Type) -> JdbcType {
    let number =
        |code, name, bits| JdbcType { code, name, size: bits, radix: Some(2), scale: None, octets: None };
    match column_type {
        // VoltDB's loaders reject unknown type names, so only the code identifies these types.
        Type::Boolean => JdbcType { code: 16, ..describe(column_type.physical()) },
        Type::Uuid => JdbcType { code: 1111, ..describe(column_type.physical()) },
        Type::TinyInt => number(-6, "TINYINT", 7),
        Type::SmallInt => number(5, "SMALLINT", 15),
        Type::Integer => number(4, "INTEGER", 31),
        Type::BigInt => number(-5, "BIGINT", 63),
        Type::Float => number(6, "FLOAT", 53),
        Type::Timestamp => number(93, "TIMESTAMP", 63),
        Type::Decimal => {
            JdbcType { code: 3, name: "DECIMAL", size: 38, radix: Some(10), scale: Some(12), octets: None }
        }
        Type::Varchar { max, in_bytes } => {
            let octets = if in_bytes { max } else { max.saturating_mul(4) };
            let octets = i32::try_from(octets).unwrap_or(i32::MAX);
            let size = i32::try_from(max).unwrap_or(i32::MAX);
            JdbcType { code: 12, name: "VARCHAR", size, radix: None, scale: None, octets: Some(octets) }
        }
        Type::Varbinary { max } => {
            let size = i32::try_from(max).unwrap_or(i32::MAX);
            JdbcType { code: -3, name: "VARBINARY", size, radix: None, scale: None, octets: Some(size) }
        }
    }
}
