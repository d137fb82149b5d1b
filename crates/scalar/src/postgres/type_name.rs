//! PostgreSQL's names for types, and the modifiers that may follow them.

use super::Modifier;
use crate::{
    SqlError,
    SqlType::{self, *},
    error::Result,
};

/// The names of each type. The first is its name in `pg_type`, and the last is its name in messages.
const NAMES: &[(SqlType, &[&str])] = &[
    (Boolean, &["bool", "boolean"]),
    (TinyInt, &["tinyint"]),
    (SmallInt, &["int2", "smallint"]),
    (Integer, &["int4", "int", "integer"]),
    (BigInt, &["int8", "bigint"]),
    (Oid, &["oid"]),
    (Decimal, &["numeric", "decimal", "dec", "numeric"]),
    (Real, &["float4", "real"]),
    (Float, &["float8", "float", "double", "double precision"]),
    (Date, &["date"]),
    (Time, &["time", "time without time zone"]),
    (LocalTimestamp, &["timestamp", "timestamp without time zone"]),
    (Timestamp, &["timestamptz", "timestamp with time zone"]),
    (Interval, &["interval"]),
    (Varchar, &["varchar", "char varying", "character varying"]),
    (Name, &["name"]),
    (Text, &["text", "string", "text"]),
    (Json, &["json"]),
    (Jsonb, &["jsonb"]),
    (Uuid, &["uuid"]),
    (Binary, &["bytea", "varbinary", "bytea"]),
    (Vector, &["int2vector", "oidvector", "int2vector"]),
];

impl SqlType {
    /// Looks up a lowercase type name without a modifier, with the meaning that it has in PostgreSQL.
    pub fn postgres_named(name: &str) -> Option<SqlType> {
        let element = name.trim_end_matches("[]");
        let (found, _) = NAMES.iter().find(|(_, names)| names.contains(&element))?;
        Some(if element == name { *found } else { found.array() })
    }

    /// Returns the name that PostgreSQL displays, such as `double precision`.
    pub fn postgres_name(self) -> String {
        let names = self.names();
        format!("{}{}", names[names.len() - 1], if matches!(self, Array(_)) { "[]" } else { "" })
    }

    /// Returns the name in `pg_type` of this type or its elements, such as `float8`.
    pub fn catalog_name(self) -> &'static str {
        self.names()[0]
    }

    /// Returns the type that stands in for this one in PostgreSQL's signatures.
    pub fn postgres_base(self) -> SqlType {
        match self {
            TinyInt => SmallInt,
            Reference(_) => Oid,
            other => other,
        }
    }

    fn names(self) -> &'static [&'static str] {
        match self {
            Array(element) => element.names(),
            Reference(_) => Oid.names(),
            _ => NAMES.iter().find(|(known, _)| *known == self).map_or(&["unknown"], |(_, names)| names),
        }
    }
}

/// Parses a type such as `NUMERIC(10, 2)`, `timestamp(3) with time zone` or `int[]`.
///
/// # Errors
///
/// Fails if the type is unknown or unsupported, or if its modifier is invalid.
pub fn parse_type(text: &str) -> Result<(SqlType, Option<Modifier>)> {
    let lowercase = text.to_ascii_lowercase();
    // PostgreSQL does not enforce the declared size of an array.
    let (element, bounds) = lowercase.split_once('[').unwrap_or((&lowercase, ""));
    let (before, rest) = element.split_once('(').unwrap_or((element, ")"));
    let (sizes, after) = rest.split_once(')').unwrap_or(("(", ""));
    let written = before.split_whitespace().chain(after.split_whitespace()).collect::<Vec<_>>().join(" ");
    let name = written.replace('"', "").replace("pg_catalog.", "");

    let invalid = || SqlError::coded("22023", format!("invalid type modifier in {text:.60}"));
    let sizes = sizes.split_terminator(',').map(|size| size.trim().parse().map_err(|_| invalid()));
    let (sql_type, modifier) =
        match (SqlType::postgres_named(&name), &sizes.collect::<Result<Vec<i32>>>()?[..]) {
            // The single-character type of the system catalogs.
            (None, []) if name == "char" && written != name => (Text, Some(Modifier::Length(1))),
            (None, _) if ["char", "character", "bpchar"].contains(&&*name) => {
                let message = "the blank-padded type character is not supported; use varchar or text";
                return Err(SqlError::coded("0A000", message));
            }
            (None, _) => return Err(SqlError::coded("42704", format!("type {name:.60} does not exist"))),
            (Some(plain), []) => (plain, None),
            (Some(Float), [bits @ 1..=53]) if name == "float" => {
                (if *bits <= 24 { Real } else { Float }, None)
            }
            (Some(Varchar), &[length @ 1..=10_485_760]) => (Varchar, Some(Modifier::Length(length as u32))),
            (Some(Decimal), &[digits @ 1..=1000]) => (Decimal, Some(Modifier::Numeric(digits, 0))),
            (Some(Decimal), &[digits @ 1..=1000, scale @ -1000..=1000]) => {
                (Decimal, Some(Modifier::Numeric(digits, scale)))
            }
            (Some(time @ (Time | LocalTimestamp | Timestamp | Interval)), &[digits @ 0..=i32::MAX]) => {
                (time, Some(Modifier::Precision(digits.min(6))))
            }
            _ => return Err(invalid()),
        };

    Ok((if bounds.is_empty() { sql_type } else { sql_type.array() }, modifier))
}
