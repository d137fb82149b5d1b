//! The types of expressions, and the shape of a query's answer. It never knows how a value is computed.

use crate::Datum;
use std::fmt;
use tollgate_schema::{
    codec::RowWriter,
    types::{Type, VALUE_BYTES_MAX},
    value::Value,
};

/// The type of an expression. Numbers stand in the order in which they widen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SqlType {
    /// The type of a NULL, of a text in quotes and of a parameter, until their place says what they are.
    #[default]
    Unknown,
    Boolean,
    TinyInt,
    SmallInt,
    Integer,
    /// The number of something in an extension's catalogue, such as `regclass`. It computes as an integer;
    /// the extension knows by the byte what it names.
    Reference(u8),
    BigInt,
    Decimal,
    Float,
    Date,
    Timestamp,
    Interval,
    Text,
    Binary,
    /// An array of integers whose positions count from 0, as PostgreSQL's catalogue has them.
    Vector,
    /// An array of that type, which is no array: see [`SqlType::array`].
    Array(&'static SqlType),
}

impl SqlType {
    /// The type of arrays of this type. Arrays have one dimension, so that of an array is its own.
    pub fn array(self) -> SqlType {
        use SqlType::*;
        static ELEMENTS: [SqlType; 13] = [
            Unknown, Boolean, TinyInt, SmallInt, Integer, BigInt, Decimal, Float, Date, Timestamp, Interval,
            Text, Binary,
        ];
        let own = if let Reference(_) = self { BigInt } else { self };
        ELEMENTS.iter().find(|element| **element == own).map_or(self, Array)
    }

    /// The type of an array's elements.
    pub fn element(self) -> Option<SqlType> {
        match self {
            SqlType::Array(element) => Some(*element),
            SqlType::Vector => Some(SqlType::BigInt),
            _ => None,
        }
    }

    pub fn is_integer(self) -> bool {
        (SqlType::TinyInt..=SqlType::BigInt).contains(&self)
    }

    pub fn is_number(self) -> bool {
        (SqlType::TinyInt..=SqlType::Float).contains(&self)
    }

    /// Whether it is DATE or TIMESTAMP.
    pub fn is_moment(self) -> bool {
        matches!(self, SqlType::Date | SqlType::Timestamp)
    }

    /// The type that a datum has by itself. That of a text is open, like that of one in quotes.
    pub fn of(datum: &Datum) -> SqlType {
        match datum {
            Datum::Null | Datum::Text(_) => SqlType::Unknown,
            Datum::Boolean(_) => SqlType::Boolean,
            Datum::Integer(_) => SqlType::BigInt,
            Datum::Float(_) => SqlType::Float,
            Datum::Decimal(_) => SqlType::Decimal,
            Datum::Timestamp(_) => SqlType::Timestamp,
            Datum::Interval(_) => SqlType::Interval,
            Datum::Binary(_) => SqlType::Binary,
            Datum::Array(elements) => elements.iter().map(SqlType::of).max().unwrap_or_default().array(),
        }
    }

    /// The type that values of both types can be had as, without a CAST.
    pub(crate) fn common(self, other: SqlType) -> Option<SqlType> {
        let (low, high) = (self.min(other), self.max(other));
        match (low, high) {
            (SqlType::Array(low), SqlType::Array(high)) => Some(low.common(*high)?.array()),
            (SqlType::Vector, SqlType::Array(_)) => SqlType::BigInt.array().common(high),
            _ if low == high || low == SqlType::Unknown => Some(high),
            _ if low.is_number() && high.is_number() => Some(high),
            // VoltDB takes an integer for microseconds.
            (_, SqlType::Timestamp) if low.is_integer() || low == SqlType::Date => Some(high),
            _ => None,
        }
    }

    /// The type of a column that takes every value of this type, as [`Datum::to_value`] gives them.
    pub fn column_type(self) -> Type {
        match self {
            SqlType::Boolean | SqlType::TinyInt => Type::TinyInt,
            SqlType::SmallInt => Type::SmallInt,
            SqlType::Integer => Type::Integer,
            SqlType::Reference(_) | SqlType::BigInt => Type::BigInt,
            SqlType::Decimal => Type::Decimal,
            SqlType::Float => Type::Float,
            SqlType::Date | SqlType::Timestamp => Type::Timestamp,
            SqlType::Binary => Type::Varbinary { max: VALUE_BYTES_MAX },
            SqlType::Unknown | SqlType::Text | SqlType::Interval | SqlType::Vector | SqlType::Array(_) => {
                Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true }
            }
        }
    }

    /// The type of that name, which is in lower case and has no length. VoltDB's and PostgreSQL's names
    /// count.
    pub fn named(name: &str) -> Option<SqlType> {
        if let Some(element) = name.strip_suffix("[]") {
            return SqlType::named(element).map(SqlType::array);
        }
        Some(match name {
            "boolean" | "bool" => SqlType::Boolean,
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
        }
    }
}

impl fmt::Display for SqlType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SqlType::Unknown | SqlType::Text => f.write_str("VARCHAR"),
            SqlType::Binary => f.write_str("VARBINARY"),
            SqlType::Reference(_) => f.write_str("OID"),
            SqlType::Array(element) => write!(f, "{element}[]"),
            other => f.write_str(&format!("{other:?}").to_uppercase()),
        }
    }
}

/// A column of an answer.
#[derive(Clone, Debug, PartialEq)]
pub struct Column {
    pub name: String,
    /// Never `Unknown`.
    pub sql_type: SqlType,
    /// The type in the DDL, with its length, if this is a table's column as it is.
    pub declared: Option<Type>,
}

impl Column {
    pub fn new(name: impl Into<String>, sql_type: SqlType) -> Column {
        Column { name: name.into(), sql_type, declared: None }
    }

    /// Its type for those who know only the types of tables.
    pub fn column_type(&self) -> Type {
        self.declared.unwrap_or_else(|| self.sql_type.column_type())
    }

    /// One of its data as a value of [`Column::column_type`].
    pub fn value(&self, datum: &Datum) -> Value {
        match (datum, self.sql_type) {
            (Datum::Integer(number), SqlType::TinyInt) => Value::TinyInt(*number as i8),
            (Datum::Integer(number), SqlType::SmallInt) => Value::SmallInt(*number as i16),
            (Datum::Integer(number), SqlType::Integer) => Value::Integer(*number as i32),
            _ => datum.to_value(),
        }
    }

    /// Writes one of its data as the next cell of one of VoltDB's tables.
    #[inline]
    pub fn put(&self, datum: &Datum, row: &mut RowWriter<'_>) {
        match datum {
            Datum::Text(text) => row.put_str(text),
            _ => row.put_value(&self.value(datum)),
        };
    }
}

/// The answer of a query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResultSet {
    pub columns: Vec<Column>,
    /// Each row has a datum for each column.
    pub rows: Vec<Vec<Datum>>,
}
