//! Validates columns, default values and unique keys.

use super::super::{
    DdlError, DdlErrorKind, Position, Result,
    keys::lacks_partition_column,
    statement::{Column, Default, Literal, LiteralKind, Name},
    tokens::NAME_BYTES_MAX,
};
use crate::{
    catalog::{ColumnDef, KeyDef, TableDef},
    refinement::{DeclaredType, Refinement},
    types::Type,
    value::{Decimal, Value, convert, decimal::DecimalError, decode_hex, timestamp::ParsedTimestamp},
};

/// The description of a primary key in messages.
pub(super) const PRIMARY_KEY_LABEL: &str = "the primary key";

/// The maximum number of columns in a table or view, as in VoltDB.
pub(super) const COLUMNS_MAX: usize = 1024;

pub(super) fn columns(table_name: &Name, columns: &[Column]) -> Result<Vec<ColumnDef>> {
    let mut checked: Vec<ColumnDef> = Vec::with_capacity(columns.len());
    if columns.is_empty() {
        return Err(DdlError::at(
            table_name.at,
            format!("{} must have at least one column", table_name.text),
        ));
    }

    for column in columns {
        let error = |message: String| Err(DdlError::at(column.name.at, message));
        if checked.iter().any(|existing| existing.name == column.name.text) {
            let message = format!("{} already has a column named {}", table_name.text, column.name.text);
            return Err(DdlErrorKind::DuplicateColumn.at(column.name.at, message));
        }
        if checked.len() == COLUMNS_MAX {
            return error(format!("too many columns: more than {COLUMNS_MAX}"));
        }

        match (column.hidden, checked.last().is_some_and(|before| before.hidden)) {
            (false, true) => {
                return error("a hidden column can only be followed by hidden columns".to_string());
            }
            (true, _) if column.column_type.fixed_width().is_none() => {
                return error(format!(
                    "a hidden column must have a fixed-width type, found {}",
                    column.column_type
                ));
            }
            (true, _) if !column.nullable && column.default.is_none() => {
                return error("a hidden column that is NOT NULL needs a DEFAULT".to_string());
            }
            _ => {}
        }

        checked.push(checked_column(column)?);
    }

    Ok(checked)
}

pub(in super::super) fn checked_column(column: &Column) -> Result<ColumnDef> {
    let declared = DeclaredType { storage: column.column_type, refinement: column.refinement };
    let (default, default_now) = match &column.default {
        None => (Value::Null, false),
        Some(Default::Now(at)) if !declared.is_same_family(Type::Timestamp.into()) => {
            let message =
                format!("DEFAULT NOW requires a TIMESTAMP column, but {} is {}", column.name.text, declared);
            return Err(DdlError::at(*at, message));
        }
        Some(Default::Today(at)) if column.refinement != Some(Refinement::Date) => {
            return Err(DdlErrorKind::Unsupported
                .at(*at, "DEFAULT CURRENT_DATE is not supported here; use a DATE column"));
        }
        Some(Default::Now(_) | Default::Today(_)) => (Value::Null, true),
        Some(default @ (Default::Literal(literal) | Default::PostgreSql(literal, _))) => {
            let is_flag = column.column_type.physical().is_integer();
            if matches!(literal.kind, LiteralKind::Boolean(_)) && !is_flag {
                let message = format!("cannot convert BOOLEAN to {}", column.column_type);
                return Err(DdlError::at(literal.at, message));
            }

            let value = match default {
                Default::PostgreSql(_, cast) => postgres_literal(literal, *cast, declared)?,
                _ => literal_value(literal)?,
            };
            let value = declared.assign(&value).map_err(|error| DdlError::conversion(literal.at, &error))?;
            if value == Value::Null && !column.nullable {
                return Err(DdlError::at(
                    literal.at,
                    format!("NOT NULL column {} cannot have DEFAULT NULL", column.name.text),
                ));
            }

            (value, false)
        }
    };

    Ok(ColumnDef {
        name: column.name.text.clone(),
        column_type: column.column_type,
        refinement: column.refinement,
        spelling: column.spelling.clone(),
        nullable: column.nullable,
        default,
        default_now,
        hidden: column.hidden,
        personal: column.personal,
        added: column.added,
    })
}

/// Converts a default in PostgreSQL's dialect. Rejects the forms that VoltDB's conversions would misread.
fn postgres_literal(literal: &Literal, cast: Option<DeclaredType>, column: DeclaredType) -> Result<Value> {
    let wanted = cast.unwrap_or(column);
    let value = match (&literal.kind, wanted.storage) {
        (LiteralKind::Text(text), Type::Varbinary { .. }) => match text.strip_prefix("\\x") {
            Some(digits) => decode_hex(digits).map(Value::Varbinary),
            None => (!text.contains('\\')).then(|| Value::Varbinary(text.clone().into_bytes())),
        },
        (LiteralKind::Text(text), Type::Timestamp) => {
            let date =
                if matches!(wanted.refinement, Some(Refinement::Time(_))) { "1970-01-01 " } else { "" };
            let has_zone = matches!(wanted.refinement, None | Some(Refinement::Timestamp(_)));
            let parsed = ParsedTimestamp::parse(&format!("{date}{text}"));
            parsed.filter(|time| has_zone || !time.has_zone()).map(|time| Value::Timestamp(time.utc_us()))
        }
        (LiteralKind::Number(digits), Type::Float) => Some(Value::Varchar(digits.clone())),
        (LiteralKind::Number(_), _) if !wanted.is_same_family(Type::Decimal.into()) => None,
        (LiteralKind::Boolean(_), storage) if storage != Type::Boolean => None,
        _ => Some(literal_value(literal)?),
    };

    match value {
        Some(value) if wanted.is_same_family(column) => {
            wanted.assign(&value).map_err(|error| DdlError::conversion(literal.at, &error))
        }
        _ => {
            let message =
                format!("invalid DEFAULT for type {column}; write a constant in its standard format");
            Err(DdlError::at(literal.at, message))
        }
    }
}

/// Converts a literal to a value of type `wanted`.
pub(super) fn typed_literal(literal: &Literal, wanted: Type) -> Result<Value> {
    convert(&literal_value(literal)?, wanted).map_err(|error| DdlError::conversion(literal.at, &error))
}

/// Converts a literal to a value, inferring the type from its syntax.
pub(super) fn literal_value(literal: &Literal) -> Result<Value> {
    let malformed = || DdlError::at(literal.at, "expected a number with at most 26 integer digits");
    Ok(match &literal.kind {
        LiteralKind::Null => Value::Null,
        LiteralKind::Boolean(truth) => Value::from(*truth),
        LiteralKind::Text(text) => Value::Varchar(text.clone()),
        LiteralKind::Binary(bytes) => Value::Varbinary(bytes.clone()),
        LiteralKind::Number(digits) if digits.contains(['e', 'E']) => {
            Value::Float(digits.parse().map_err(|_| malformed())?)
        }
        LiteralKind::Number(digits) => match digits.parse() {
            Ok(number) => Value::BigInt(number),
            Err(_) => match digits.parse::<Decimal>() {
                Ok(number) => Value::Decimal(number),
                // Only the type that receives the literal can determine whether rounding is allowed.
                Err(DecimalError::Inexact) => Value::Varchar(digits.clone()),
                Err(_) => return Err(malformed()),
            },
        },
    })
}

/// Checks that a unique key includes the partition column, as VoltDB requires. Uniqueness can only be
/// enforced within one partition.
pub(super) fn check_unique(
    table: &TableDef,
    key_label: &str,
    key_columns: &[usize],
    at: Position,
) -> Result<()> {
    if !lacks_partition_column(table, key_columns) {
        return Ok(());
    }

    let column = &table.columns[table.partition_column.expect("the table is partitioned")].name;
    let message = format!("{key_label} of {} must contain its partitioning column {column}", table.name);
    Err(DdlError::at(
        at,
        if key_label == PRIMARY_KEY_LABEL { message } else { message + ", or be ASSUMEUNIQUE" },
    ))
}

/// Generates a name for an unnamed key, following VoltDB's convention.
pub(super) fn generated_key_name(table: &TableDef, primary: bool, key_columns: &[usize]) -> String {
    let mut name = format!("VOLTDB_AUTOGEN_IDX_{}_{}", if primary { "PK" } else { "CT" }, table.name);
    for column in key_columns {
        name.push('_');
        name.push_str(&table.columns[*column].name);
    }

    shorten_name(name)
}

/// Fits a generated name within the parser's length limit, because the catalog is stored as DDL.
pub(crate) fn shorten_name(mut name: String) -> String {
    if name.len() > NAME_BYTES_MAX {
        let suffix = format!("_{:08X}", crc32c::crc32c(name.as_bytes()));
        name.replace_range(NAME_BYTES_MAX - suffix.len().., &suffix);
    }

    name
}

/// Describes a unique key for use in messages.
pub(super) fn describe_key(key: &KeyDef) -> String {
    format!("the unique key {}", key.name)
}
