//! Expression types, result columns and result sets.

use crate::Datum;
use serde::{Deserialize, Serialize};
use std::fmt;
use tollgate_schema::{
    codec::RowWriter,
    refinement::{DeclaredType, Refinement},
    types::{Type, VALUE_BYTES_MAX},
    value::{NULL_FLOAT, Value},
};

/// The type of an expression. Numeric types are declared in widening order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SqlType {
    /// The type of NULL, a string literal or a parameter before it is inferred from context.
    #[default]
    Unknown,
    Boolean,
    TinyInt,
    SmallInt,
    Integer,
    /// An object ID in an extension's catalog, such as `regclass`. It behaves like an integer. The extension
    /// uses the payload to identify the kind of object.
    Reference(u8),
    /// PostgreSQL's object ID, an unsigned 32-bit integer.
    Oid,
    BigInt,
    Decimal,
    /// A single-precision number, represented by the equal `Datum::Float`.
    Real,
    Float,
    Date,
    /// A timestamp without time zone.
    LocalTimestamp,
    /// A point in time, which PostgreSQL calls a timestamp with time zone.
    Timestamp,
    /// A time of day, represented by a `Datum::Timestamp` on 1970-01-01.
    Time,
    Interval,
    /// PostgreSQL's `character varying`. VoltDB's VARCHAR is `Text`.
    Varchar,
    /// PostgreSQL's type for identifiers.
    Name,
    Text,
    /// A string that is valid JSON.
    Json,
    /// A string of JSON in canonical form.
    Jsonb,
    /// A string in the canonical form of a UUID.
    Uuid,
    Binary,
    /// An integer array with zero-based subscripts, like PostgreSQL's `int2vector`.
    Vector,
    /// A one-dimensional array. Create it with [`SqlType::array`].
    Array(#[serde(deserialize_with = "deserialize_element")] &'static SqlType),
}

fn deserialize_element<'de, D: serde::Deserializer<'de>>(from: D) -> Result<&'static SqlType, D::Error> {
    match SqlType::deserialize(from)?.array() {
        SqlType::Array(element) => Ok(element),
        other => Err(serde::de::Error::custom(format!("{other:?} has no array type"))),
    }
}

impl SqlType {
    /// Returns the array type with this element type. An array type is returned unchanged.
    pub fn array(self) -> SqlType {
        use SqlType::*;
        #[rustfmt::skip]
        static ELEMENTS: &[SqlType] = &[
            Unknown, Boolean, TinyInt, SmallInt, Integer, Oid, BigInt, Decimal, Real, Float, Date,
            LocalTimestamp, Timestamp, Time, Interval, Varchar, Name, Text, Json, Jsonb, Uuid, Binary,
        ];

        let base = if let Reference(_) = self { BigInt } else { self };
        ELEMENTS.iter().find(|element| **element == base).map_or(self, Array)
    }

    /// Returns the element type, or `None` if this is not an array type.
    pub fn element(self) -> Option<SqlType> {
        match self {
            SqlType::Array(element) => Some(*element),
            SqlType::Vector => Some(SqlType::BigInt),
            _ => None,
        }
    }

    /// Returns whether values are represented by `Datum::Integer`.
    pub fn is_integer(self) -> bool {
        (SqlType::TinyInt..=SqlType::BigInt).contains(&self)
    }

    /// Returns whether this is an integer, decimal or floating-point type.
    pub fn is_number(self) -> bool {
        (SqlType::TinyInt..=SqlType::Float).contains(&self)
    }

    /// Returns whether this is DATE or TIMESTAMP.
    pub fn is_datetime(self) -> bool {
        matches!(self, SqlType::Date | SqlType::LocalTimestamp | SqlType::Timestamp)
    }

    /// Returns whether this is one of the character string types.
    pub fn is_string(self) -> bool {
        (SqlType::Varchar..=SqlType::Text).contains(&self)
    }

    /// Returns the type that has the same representation under VoltDB conventions.
    pub fn voltdb(self) -> SqlType {
        match self {
            SqlType::Oid => SqlType::BigInt,
            SqlType::Real => SqlType::Float,
            SqlType::LocalTimestamp | SqlType::Time => SqlType::Timestamp,
            SqlType::Varchar | SqlType::Name | SqlType::Json | SqlType::Jsonb => SqlType::Text,
            SqlType::Array(element) => element.voltdb().array(),
            other => other,
        }
    }

    /// Returns the type of a value. Strings are `Unknown`, like string literals.
    pub fn from_datum(datum: &Datum) -> SqlType {
        match datum {
            Datum::Null | Datum::Text(_) => SqlType::Unknown,
            Datum::Boolean(_) => SqlType::Boolean,
            Datum::Integer(_) => SqlType::BigInt,
            Datum::Float(_) => SqlType::Float,
            Datum::Decimal(_) => SqlType::Decimal,
            Datum::Timestamp(_) => SqlType::Timestamp,
            Datum::Interval(_) => SqlType::Interval,
            Datum::Binary(_) => SqlType::Binary,
            Datum::Jsonb(_) => SqlType::Jsonb,
            Datum::Array(elements) => {
                elements.iter().map(SqlType::from_datum).max().unwrap_or_default().array()
            }
        }
    }

    /// Returns the type to which both types can be converted implicitly.
    pub fn common(self, other: SqlType) -> Option<SqlType> {
        let low = self.min(other);
        let high = self.max(other);
        match (low, high) {
            (SqlType::Array(low), SqlType::Array(high)) => Some(low.common(*high)?.array()),
            (SqlType::Vector, SqlType::Array(_)) => SqlType::BigInt.array().common(high),
            _ if low == high || low == SqlType::Unknown => Some(high),
            _ if low.is_number() && high.is_number() => Some(high),
            (SqlType::Text, SqlType::Uuid) => Some(high),
            // VoltDB interprets an integer as microseconds since the Unix epoch.
            (_, SqlType::Timestamp) if low.is_integer() || low == SqlType::Date => Some(high),
            _ => None,
        }
    }

    /// Returns a column type that can store any value of this type after [`Datum::to_value`].
    pub fn column_type(self) -> Type {
        match self.voltdb() {
            SqlType::Boolean => Type::Boolean,
            SqlType::Uuid => Type::Uuid,
            SqlType::TinyInt => Type::TinyInt,
            SqlType::SmallInt => Type::SmallInt,
            SqlType::Integer => Type::Integer,
            SqlType::Reference(_) | SqlType::BigInt => Type::BigInt,
            SqlType::Decimal => Type::Decimal,
            SqlType::Float => Type::Float,
            SqlType::Date | SqlType::Timestamp => Type::Timestamp,
            SqlType::Binary => Type::Varbinary { max: VALUE_BYTES_MAX },
            _ => Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true },
        }
    }

    /// Looks up a VoltDB or PostgreSQL type name, which must be lowercase and have no length modifier.
    pub fn named(name: &str) -> Option<SqlType> {
        if let Some(element) = name.strip_suffix("[]") {
            return SqlType::named(element).map(SqlType::array);
        }

        Some(match name {
            "boolean" | "bool" => SqlType::Boolean,
            "uuid" => SqlType::Uuid,
            "tinyint" => SqlType::TinyInt,
            "smallint" | "int2" => SqlType::SmallInt,
            "integer" | "int" | "int4" => SqlType::Integer,
            "bigint" | "int8" | "oid" => SqlType::BigInt,
            "decimal" | "numeric" => SqlType::Decimal,
            "float" | "float4" | "float8" | "real" | "double" | "double precision" => SqlType::Float,
            "date" => SqlType::Date,
            "timestamp" | "timestamptz" | "timestamp with time zone" | "timestamp without time zone" => {
                SqlType::Timestamp
            }
            "interval" => SqlType::Interval,
            "varchar" | "text" | "string" | "char" | "char varying" | "character" | "character varying"
            | "bpchar" | "name" => SqlType::Text,
            "int2vector" | "oidvector" => SqlType::Vector,
            "varbinary" | "bytea" => SqlType::Binary,
            _ => return None,
        })
    }
}

impl From<Type> for SqlType {
    fn from(column_type: Type) -> SqlType {
        match column_type {
            Type::TinyInt => SqlType::TinyInt,
            Type::SmallInt => SqlType::SmallInt,
            Type::Integer => SqlType::Integer,
            Type::BigInt => SqlType::BigInt,
            Type::Float => SqlType::Float,
            Type::Decimal => SqlType::Decimal,
            Type::Varchar { .. } => SqlType::Text,
            Type::Varbinary { .. } => SqlType::Binary,
            Type::Timestamp => SqlType::Timestamp,
            Type::Boolean => SqlType::Boolean,
            Type::Uuid => SqlType::Uuid,
        }
    }
}

impl From<DeclaredType> for SqlType {
    /// Returns the type of a column with PostgreSQL's conventions.
    fn from(DeclaredType { storage, refinement }: DeclaredType) -> SqlType {
        match (refinement, storage) {
            (Some(Refinement::Real), _) => SqlType::Real,
            (Some(Refinement::Date), _) => SqlType::Date,
            (Some(Refinement::Time(_)), _) => SqlType::Time,
            (Some(Refinement::LocalTimestamp(_)), _) => SqlType::LocalTimestamp,
            (Some(Refinement::Json), _) => SqlType::Json,
            (Some(Refinement::Jsonb), _) => SqlType::Jsonb,
            (None, tollgate_schema::types::TEXT) => SqlType::Text,
            (_, Type::Varchar { .. }) => SqlType::Varchar,
            _ => storage.into(),
        }
    }
}

impl fmt::Display for SqlType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SqlType::Unknown | SqlType::Text => f.write_str("VARCHAR"),
            SqlType::Binary => f.write_str("VARBINARY"),
            SqlType::LocalTimestamp => f.write_str("TIMESTAMP WITHOUT TIME ZONE"),
            SqlType::Reference(_) => f.write_str("OID"),
            SqlType::Array(element) => write!(f, "{element}[]"),
            other => f.write_str(&format!("{other:?}").to_uppercase()),
        }
    }
}

/// A result column.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Column {
    pub name: String,
    /// Never `Unknown`.
    pub sql_type: SqlType,
    /// The declared type, including its length, if the value comes directly from a table column.
    pub declared: Option<DeclaredType>,
    /// Whether a `numeric` is an integer for any data, as a sum of integers is. It never affects evaluation.
    pub is_integral: bool,
    /// Whether the value is or may contain a token, and has not been cast to another type.
    pub carries_token: bool,
    /// Whether the value derives from a `PERSONAL` column. Only planning needs it.
    #[serde(skip)]
    pub is_personal: bool,
    /// The variables or parameters of a stored procedure from which the value derives. Only planning
    /// needs them.
    #[serde(skip)]
    pub variables: Vec<usize>,
}

impl Column {
    pub fn new(name: impl Into<String>, sql_type: SqlType) -> Column {
        Column {
            name: name.into(),
            sql_type,
            declared: None,
            is_integral: false,
            carries_token: false,
            is_personal: false,
            variables: Vec::new(),
        }
    }

    /// Returns the equivalent table column type, for protocols that support only those types.
    pub fn column_type(&self) -> Type {
        self.declared.map_or_else(|| self.sql_type.column_type(), |declared| declared.storage)
    }

    /// Checks that [`Column::value`] can represent a number, which is not always so under PostgreSQL's
    /// conventions. VoltDB reserves the lowest values for NULL and limits the size of a DECIMAL.
    #[inline]
    pub fn check(&self, datum: &Datum) -> crate::error::Result<()> {
        let column_type = self.column_type();
        let is_out_of_range = match datum {
            Datum::Integer(number) => !column_type.can_hold(*number),
            Datum::Float(number) => *number <= NULL_FLOAT,
            Datum::Decimal(number) => number.to_decimal().is_none(),
            _ => false,
        };
        if is_out_of_range {
            let message = format!("result {} is out of range for {column_type}; cast it to text", self.name);
            return Err(crate::SqlError::coded("22003", message));
        }

        Ok(())
    }

    /// Converts `datum` to a value of [`Column::column_type`].
    pub fn value(&self, datum: &Datum) -> Value {
        match (datum, self.sql_type) {
            (Datum::Integer(number), SqlType::TinyInt) => Value::TinyInt(*number as i8),
            (Datum::Integer(number), SqlType::SmallInt) => Value::SmallInt(*number as i16),
            (Datum::Integer(number), SqlType::Integer) => Value::Integer(*number as i32),
            _ => datum.to_rounded_value(),
        }
    }

    /// Appends `datum` to a row of a VoltDB result table.
    #[inline]
    pub fn put(&self, datum: &Datum, row: &mut RowWriter<'_>) {
        match datum {
            Datum::Text(text) => row.put_str(text),
            _ => row.put_value(&self.value(datum)),
        };
    }
}

/// The result of a query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResultSet {
    pub columns: Vec<Column>,
    /// The rows, each with one value per column.
    pub rows: Vec<Vec<Datum>>,
}
