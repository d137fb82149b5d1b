//! PostgreSQL type OIDs and their mapping to and from Tollgate's SQL types.

use crate::reply::Field;
use tollgate_schema::{
    refinement::{DeclaredType, Refinement},
    types::Type,
};
use tollgate_sql::{Column, SqlType};

pub(crate) const NAME: u32 = 19;
pub(crate) const TEXT: u32 = 25;
pub(crate) const OID: u32 = 26;
pub(crate) const UNKNOWN: u32 = 705;
const VARCHAR: u32 = 1043;

pub(crate) struct PgType {
    pub(crate) oid: u32,
    /// OID of the corresponding array type.
    pub(crate) array_oid: u32,
    /// Name in `pg_type`, such as `int8`.
    pub(crate) name: &'static str,
    /// SQL standard name, such as `bigint`.
    pub(crate) long_name: &'static str,
    /// Size of a value, or -1 if it is variable.
    pub(crate) bytes: i16,
    pub(crate) category: &'static str,
    /// Engine type for parameters of this type.
    pub(crate) sql_type: SqlType,
}

const fn pg_type(
    [oid, array_oid]: [u32; 2],
    [name, long_name]: [&'static str; 2],
    bytes: i16,
    category: &'static str,
    sql_type: SqlType,
) -> PgType {
    PgType { oid, array_oid, name, long_name, bytes, category, sql_type }
}

/// The supported types. If several map to the same `sql_type`, the first is reported to clients.
pub(crate) const TYPES: &[PgType] = &[
    pg_type([16, 1000], ["bool", "boolean"], 1, "B", SqlType::Boolean),
    pg_type([17, 1001], ["bytea", "bytea"], -1, "U", SqlType::Binary),
    pg_type([20, 1016], ["int8", "bigint"], 8, "N", SqlType::BigInt),
    pg_type([21, 1005], ["int2", "smallint"], 2, "N", SqlType::SmallInt),
    pg_type([23, 1007], ["int4", "integer"], 4, "N", SqlType::Integer),
    pg_type([TEXT, 1009], ["text", "text"], -1, "S", SqlType::Text),
    pg_type([701, 1022], ["float8", "double precision"], 8, "N", SqlType::Float),
    pg_type([1082, 1182], ["date", "date"], 4, "D", SqlType::Date),
    pg_type([1184, 1185], ["timestamptz", "timestamp with time zone"], 8, "D", SqlType::Timestamp),
    pg_type([1186, 1187], ["interval", "interval"], 16, "T", SqlType::Interval),
    pg_type([1700, 1231], ["numeric", "numeric"], -1, "N", SqlType::Decimal),
    pg_type([2950, 2951], ["uuid", "uuid"], 16, "U", SqlType::Uuid),
    pg_type([18, 1002], ["char", "\"char\""], 1, "Z", SqlType::Text),
    pg_type([NAME, 1003], ["name", "name"], 64, "S", SqlType::Name),
    pg_type([OID, 1028], ["oid", "oid"], 4, "N", SqlType::Oid),
    pg_type([114, 199], ["json", "json"], -1, "U", SqlType::Json),
    pg_type([3802, 3807], ["jsonb", "jsonb"], -1, "U", SqlType::Jsonb),
    pg_type([700, 1021], ["float4", "real"], 4, "N", SqlType::Real),
    pg_type([1042, 1014], ["bpchar", "character"], -1, "S", SqlType::Text),
    pg_type([VARCHAR, 1015], ["varchar", "character varying"], -1, "S", SqlType::Varchar),
    // `pg_proc` reports this as the return type of procedures.
    pg_type([2249, 2287], ["record", "record"], -1, "P", SqlType::Text),
    pg_type([1114, 1115], ["timestamp", "timestamp without time zone"], 8, "D", SqlType::LocalTimestamp),
    pg_type([1083, 1183], ["time", "time without time zone"], 8, "D", SqlType::Time),
];

/// Looks up a type by OID. For an array OID, returns the element type and `true`.
pub(crate) fn find(oid: u32) -> Option<(&'static PgType, bool)> {
    let found = TYPES.iter().find(|known| known.oid == oid || known.array_oid == oid)?;
    Some((found, found.array_oid == oid))
}

/// Returns the engine type for `oid`, or `Unknown` if the OID is unspecified or unsupported.
pub(crate) fn sql_type_of(oid: u32) -> SqlType {
    match find(oid) {
        Some((element, true)) => element.sql_type.array(),
        Some((known, false)) => known.sql_type,
        None => SqlType::Unknown,
    }
}

pub(crate) fn oid_of(sql_type: SqlType) -> u32 {
    match sql_type {
        SqlType::TinyInt => oid_of(SqlType::SmallInt),
        SqlType::Array(element) => find(oid_of(*element)).expect("every type has an OID").0.array_oid,
        _ => TYPES.iter().find(|known| known.sql_type == sql_type).map_or(TEXT, |known| known.oid),
    }
}

/// Returns the OID and type modifier of a column type. The modifier encodes the length, or the precision and
/// scale.
pub(crate) fn of_column(declared: impl Into<DeclaredType>) -> (u32, i64) {
    let declared = declared.into();
    let modifier = match (declared.refinement, declared.storage) {
        (Some(Refinement::Numeric { precision, scale }), _) => {
            (i64::from(precision) << 16 | i64::from(scale)) + 4
        }
        (Some(Refinement::Token), Type::Varchar { max, .. }) => i64::from(max) + 4,
        (Some(other), _) => other.time_precision().map_or(-1, i64::from),
        (None, tollgate_schema::types::TEXT) => -1,
        (None, Type::Varchar { max, .. }) => i64::from(max) + 4,
        // Without a precision and scale, Spark would assume 20 integer digits.
        (None, Type::Decimal) => (38 << 16 | 12) + 4,
        (None, _) => -1,
    };

    (oid_of(declared.into()), modifier)
}

/// Implements PostgreSQL's `format_type`.
pub(crate) fn format(oid: u32, modifier: i64) -> Option<String> {
    let (known, is_array) = find(oid)?;
    let size = match (known.name, modifier.saturating_sub(4)) {
        ("varchar" | "bpchar", length @ 0..) => format!("({length})"),
        ("numeric", digits @ 0..) => format!("({},{})", digits >> 16, digits & 0xffff),
        ("time" | "timestamp" | "timestamptz", _) if modifier >= 0 => format!("({modifier})"),
        _ => String::new(),
    };

    let (name, zone) =
        known.long_name.split_at(known.long_name.find(" with").unwrap_or(known.long_name.len()));
    Some(format!("{name}{size}{zone}{}", if is_array { "[]" } else { "" }))
}

pub(crate) fn bytes_of(oid: u32) -> i16 {
    find(oid).filter(|(_, is_array)| !is_array).map_or(-1, |(known, _)| known.bytes)
}

pub(crate) fn field(column: &Column) -> Field {
    let (type_oid, modifier) = column.declared.map_or_else(|| (oid_of(column.sql_type), -1), of_column);
    Field {
        name: column.name.clone(),
        type_oid,
        type_bytes: bytes_of(type_oid),
        type_modifier: modifier as i32,
    }
}
