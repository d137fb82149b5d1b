//! The encoding of SQL types and values between nodes. Unlike PostgreSQL's formats, it is lossless.

use bytes::BufMut;
use serde::{Deserialize, Serialize};
use tollgate_schema::{
    codec::{CodecError, Cursor, value::put_bytes},
    refinement::{DeclaredType, Refinement},
    types::Type,
};
use tollgate_sql::{Column, Datum, Interval, SqlType};

const FIELD: &str = "forwarded value";
const INVALID_NUMERIC: CodecError = CodecError::Version { field: FIELD, version: 4 };
const ARRAY_DEPTH_MAX: usize = 8;

#[derive(Serialize, Deserialize)]
pub(super) struct WireType(#[serde(with = "SqlTypeDef")] pub(super) SqlType);

#[derive(Serialize, Deserialize)]
#[serde(remote = "SqlType")]
enum SqlTypeDef {
    Unknown,
    Boolean,
    TinyInt,
    SmallInt,
    Integer,
    Reference(u8),
    BigInt,
    Decimal,
    Float,
    Date,
    Timestamp,
    Interval,
    Text,
    Uuid,
    Binary,
    Vector,
    Oid,
    Real,
    LocalTimestamp,
    Time,
    Varchar,
    Name,
    Json,
    Jsonb,
    Array(#[serde(serialize_with = "SqlTypeDef::serialize", deserialize_with = "element")] Element),
}

type Element = &'static SqlType;

fn element<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Element, D::Error> {
    match SqlTypeDef::deserialize(from)?.array() {
        SqlType::Array(element) => Ok(element),
        other => Err(serde::de::Error::custom(format!("{other:?} has no array type"))),
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum WireDeclaredType {
    Plain(#[serde(with = "TypeDef")] Type),
    Refined {
        #[serde(with = "RefinementDef")]
        refinement: Refinement,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Refinement")]
enum RefinementDef {
    Numeric { precision: u16, scale: u8 },
    Real,
    Date,
    Time(Option<u8>),
    LocalTimestamp(Option<u8>),
    Timestamp(u8),
    Varchar,
    Json,
    Jsonb,
}

impl WireDeclaredType {
    fn new(DeclaredType { storage, refinement }: DeclaredType) -> WireDeclaredType {
        refinement.map_or(Self::Plain(storage), |refinement| Self::Refined { refinement })
    }

    fn declared(self) -> DeclaredType {
        match self {
            Self::Plain(storage) => storage.into(),
            Self::Refined { refinement } => refinement.into(),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Type")]
enum TypeDef {
    TinyInt,
    SmallInt,
    Integer,
    BigInt,
    Float,
    Decimal,
    Varchar { max: u32, in_bytes: bool },
    Varbinary { max: u32 },
    Timestamp,
    Boolean,
    Uuid,
}

#[derive(Serialize, Deserialize)]
pub(super) struct WireColumns(Vec<(String, WireType, Option<WireDeclaredType>)>);

impl From<&[Column]> for WireColumns {
    fn from(columns: &[Column]) -> WireColumns {
        let encode =
            |it: &Column| (it.name.clone(), WireType(it.sql_type), it.declared.map(WireDeclaredType::new));
        WireColumns(columns.iter().map(encode).collect())
    }
}

impl From<WireColumns> for Vec<Column> {
    fn from(WireColumns(columns): WireColumns) -> Vec<Column> {
        let columns = columns.into_iter();
        columns
            .map(|(name, WireType(sql_type), declared)| Column {
                declared: declared.map(WireDeclaredType::declared),
                ..Column::new(name, sql_type)
            })
            .collect()
    }
}

/// Decodes the output of [`write_values`].
pub(super) fn read_values(from: &mut Cursor<'_>) -> Result<Vec<Datum>, CodecError> {
    read_list(from, 0)
}

/// Appends a count, and then a tag and a payload for each value.
pub(super) fn write_values(out: &mut Vec<u8>, values: &[Datum]) {
    fn tagged(out: &mut Vec<u8>, tag: u8) -> &mut Vec<u8> {
        out.push(tag);
        out
    }
    out.put_u32(values.len() as u32);
    for value in values {
        match value {
            Datum::Null => out.push(0),
            Datum::Boolean(value) => tagged(out, 1).push(u8::from(*value)),
            Datum::Integer(value) => tagged(out, 2).put_i64(*value),
            Datum::Float(value) => tagged(out, 3).put_f64(*value),
            Datum::Decimal(value) => put_bytes(tagged(out, 4), value.to_string().as_bytes()),
            Datum::Timestamp(value) => tagged(out, 5).put_i64(*value),
            Datum::Interval(value) => {
                tagged(out, 6).put_i32(value.months);
                out.put_i64(value.micros);
                out.put_i32(value.days);
            }
            Datum::Text(value) => put_bytes(tagged(out, 7), value.as_bytes()),
            Datum::Binary(value) => put_bytes(tagged(out, 8), value),
            Datum::Array(values) => write_values(tagged(out, 9), values),
            Datum::Jsonb(value) => put_bytes(tagged(out, 10), value.as_bytes()),
        }
    }
}

/// Decodes a list of values. `depth` is the number of enclosing arrays.
fn read_list(from: &mut Cursor<'_>, depth: usize) -> Result<Vec<Datum>, CodecError> {
    let count = from.count32(FIELD)?;
    let mut values = Vec::with_capacity(count.min(from.len()));
    for _ in 0..count {
        values.push(match from.u8(FIELD)? {
            0 => Datum::Null,
            1 => Datum::Boolean(from.u8(FIELD)? != 0),
            2 => Datum::Integer(from.i64(FIELD)?),
            3 => Datum::Float(from.f64(FIELD)?),
            4 => Datum::Decimal(from.str(FIELD)?.parse().map_err(|_| INVALID_NUMERIC)?),
            5 => Datum::Timestamp(from.i64(FIELD)?),
            6 => Datum::Interval(Interval {
                months: from.i32(FIELD)?,
                micros: from.i64(FIELD)?,
                days: from.i32(FIELD)?,
            }),
            7 => Datum::text(from.str(FIELD)?),
            8 => Datum::Binary(from.nullable_bytes(FIELD)?.unwrap_or_default().into()),
            9 if depth < ARRAY_DEPTH_MAX => Datum::Array(read_list(from, depth + 1)?.into()),
            10 => Datum::Jsonb(from.str(FIELD)?.into()),
            version => return Err(CodecError::Version { field: FIELD, version }),
        });
    }
    Ok(values)
}
