//! Table and procedure metadata from `@SystemCatalog`, used to convert command-line and file text to the
//! declared types.

use crate::{Connection, ResultTable};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use tollgate_schema::{
    suggest::did_you_mean,
    types::Type,
    value::{ConvertError, Value, convert},
};

/// A column of a table, or a parameter of a procedure.
#[derive(Clone, Debug, PartialEq)]
pub struct DeclaredField {
    pub name: String,
    pub declared_type: Type,
    /// The column's default, if it is a constant.
    pub default: Option<Value>,
    /// Whether the column defaults to the current time.
    pub default_now: bool,
    /// Whether text must be sent unchanged, for the server to read with PostgreSQL's input function.
    pub has_postgres_input: bool,
    /// Whether this is a TIME column, which is stored as a TIMESTAMP.
    pub is_time_of_day: bool,
}

/// A table with its columns in order.
#[derive(Clone, Debug, PartialEq)]
pub struct DeclaredTable {
    /// The name as reported by the server.
    pub name: String,
    pub columns: Vec<DeclaredField>,
}

/// A procedure with its parameters in order.
#[derive(Clone, Debug, PartialEq)]
pub struct DeclaredProcedure {
    /// The name as reported by the server.
    pub name: String,
    pub parameters: Vec<DeclaredField>,
    /// The number of trailing parameters that have a default.
    pub optional: usize,
}

impl DeclaredField {
    /// Parses `text` as a value of the declared type. The error message starts with the field name.
    pub fn parse(&self, text: &str) -> Result<Value> {
        if self.has_postgres_input {
            return Ok(text.into());
        }

        let value = convert(&Value::Varchar(text.to_string()), self.declared_type);
        value.map_err(|error| match error {
            // The other errors already include the value.
            ConvertError::TooLong { .. } => anyhow!("{}: {error}: '{}'", self.name, abbreviate(text)),
            _ => anyhow!("{}: {error}", self.name),
        })
    }
}

/// Truncates a value for display in an error message.
fn abbreviate(text: &str) -> String {
    const SHOWN_CHARS_MAX: usize = 40;

    let mut shown: String = text.chars().take(SHOWN_CHARS_MAX).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }

    shown
}

/// Looks up a table by name, ignoring case.
///
/// # Errors
///
/// Fails if the table does not exist or the catalog cannot be read.
pub fn table(connection: &mut Connection, name: &str) -> Result<DeclaredTable> {
    let columns = catalog(connection, "COLUMNS")?;
    let (canonical_name, declared) = fields_of(&columns, "TABLE_NAME", name)?;
    match canonical_name {
        Some(name) => Ok(DeclaredTable { name, columns: declared }),
        None => bail!("unknown table {name}{}", name_hint(&columns, "TABLE_NAME", name)),
    }
}

/// Looks up a procedure by name, ignoring case but preferring an exact match.
///
/// # Errors
///
/// Fails if the procedure does not exist or the catalog cannot be read.
pub fn procedure(connection: &mut Connection, name: &str) -> Result<DeclaredProcedure> {
    let known = catalog(connection, "PROCEDURES")?;
    let canonical_name = known
        .rows
        .iter()
        .filter_map(|row| known.text(row, "PROCEDURE_NAME"))
        .filter(|known| known.eq_ignore_ascii_case(name))
        .max_by_key(|known| *known == name);
    let Some(canonical_name) = canonical_name else {
        bail!("unknown procedure {name}{}", name_hint(&known, "PROCEDURE_NAME", name));
    };

    let columns = catalog(connection, "PROCEDURECOLUMNS")?;
    let (_, parameters) = fields_of(&columns, "PROCEDURE_NAME", canonical_name)?;
    let rows = columns.rows.iter().filter(|row| columns.text(row, "PROCEDURE_NAME") == Some(canonical_name));
    let optional = rows.filter_map(|row| columns.text(row, "COLUMN_DEF")).count();
    Ok(DeclaredProcedure { name: canonical_name.to_string(), parameters, optional })
}

/// Returns the result of `@SystemCatalog` for a selector such as `PROCEDURES`.
pub fn catalog(connection: &mut Connection, selector: &str) -> Result<ResultTable> {
    let response = connection.call("@SystemCatalog", &[Value::Varchar(selector.to_string())])?;
    ensure!(response.is_success(), "@SystemCatalog {selector}: {}", response.status_text);
    Ok(response.into_first_table())
}

/// Returns the canonical name of the table or procedure `owner`, and its fields in order. The name is `None`
/// if there are no fields.
fn fields_of(
    columns: &ResultTable,
    owner_column: &str,
    owner: &str,
) -> Result<(Option<String>, Vec<DeclaredField>)> {
    let mut canonical_name = None;
    let mut found = Vec::new();
    for row in &columns.rows {
        let Some(name) = columns.text(row, owner_column) else { continue };
        if !name.eq_ignore_ascii_case(owner) {
            continue;
        }

        canonical_name.get_or_insert_with(|| name.to_string());
        let position =
            columns.integer(row, "ORDINAL_POSITION").context("catalog row has no ORDINAL_POSITION")?;
        let name = columns.text(row, "COLUMN_NAME").context("catalog row has no COLUMN_NAME")?.to_string();
        let declared_type = type_of(columns, row)?;

        let default = columns.text(row, "COLUMN_DEF").filter(|text| *text != "TRUNCATED");
        let default_now = default == Some("CURRENT_TIMESTAMP");
        let default = default.and_then(|text| parse_default(text, declared_type));
        let has_postgres_input = columns.text(row, "REMARKS") == Some("POSTGRESQL_INPUT");

        // This is the SQL standard's code for TIME.
        let is_time_of_day = columns.integer(row, "SQL_DATETIME_SUB") == Some(2);
        found.push((
            position,
            DeclaredField { name, declared_type, default, default_now, has_postgres_input, is_time_of_day },
        ));
    }

    found.sort_by_key(|(position, _)| *position);
    Ok((canonical_name, found.into_iter().map(|(_, declared)| declared).collect()))
}

/// Parses a column default from the catalog, which is a number or a quoted literal.
fn parse_default(text: &str, declared_type: Type) -> Option<Value> {
    let quoted = text.strip_prefix("x'").or_else(|| text.strip_prefix('\''));
    let text = match quoted.and_then(|rest| rest.strip_suffix('\'')) {
        Some(literal) => literal.replace("''", "'"),
        None => text.to_string(),
    };
    convert(&Value::Varchar(text), declared_type).ok()
}

fn type_of(columns: &ResultTable, row: &[Value]) -> Result<Type> {
    // The size column is named COLUMN_SIZE in the COLUMNS result and PRECISION in PROCEDURECOLUMNS.
    let size = columns.integer(row, "COLUMN_SIZE").or_else(|| columns.integer(row, "PRECISION"));
    let max = size.and_then(|size| u32::try_from(size).ok());
    let octets = columns.integer(row, "CHAR_OCTET_LENGTH");
    let name = columns.text(row, "TYPE_NAME").context("catalog row has no TYPE_NAME")?;
    let jdbc_code = columns.integer(row, "DATA_TYPE");

    Ok(match (name, max) {
        // These are `java.sql.Types.BOOLEAN` and `OTHER`.
        ("TINYINT", _) if jdbc_code == Some(16) => Type::Boolean,
        ("VARCHAR", _) if jdbc_code == Some(1111) => Type::Uuid,
        ("TINYINT", _) => Type::TinyInt,
        ("SMALLINT", _) => Type::SmallInt,
        ("INTEGER", _) => Type::Integer,
        ("BIGINT", _) => Type::BigInt,
        ("FLOAT", _) => Type::Float,
        ("DECIMAL", _) => Type::Decimal,
        ("TIMESTAMP", _) => Type::Timestamp,
        ("VARCHAR", Some(max)) => Type::Varchar { max, in_bytes: octets == Some(i64::from(max)) },
        ("VARBINARY", Some(max)) => Type::Varbinary { max },
        _ => bail!("unsupported type {name}"),
    })
}

/// Returns the suffix for an unknown-name error: a similar name if there is one, or else the available names.
fn name_hint(table: &ResultTable, column: &str, name: &str) -> String {
    let known = table.rows.iter().filter_map(|row| table.text(row, column));
    match did_you_mean(name, known) {
        hint if hint.is_empty() => format!("; available: {}", names(table, column)),
        hint => hint,
    }
}

/// Formats the distinct names in `column` as a list, which is truncated if it is long.
fn names(table: &ResultTable, column: &str) -> String {
    const SHOWN_MAX: usize = 40;
    let mut names: Vec<&str> = table.rows.iter().filter_map(|row| table.text(row, column)).collect();
    names.dedup();
    let shown = names.iter().take(SHOWN_MAX).copied().collect::<Vec<_>>().join(", ");
    if names.len() > SHOWN_MAX { format!("{shown} and {} more", names.len() - SHOWN_MAX) } else { shown }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::codec::code;

    fn columns() -> ResultTable {
        let text = |value: &str| Value::Varchar(value.to_string());
        let row = |table, name, type_name, size, octets, position| {
            vec![
                text(table),
                text(name),
                text(type_name),
                Value::Integer(size),
                octets,
                Value::Integer(position),
            ]
        };

        let names = [
            "TABLE_NAME",
            "COLUMN_NAME",
            "TYPE_NAME",
            "COLUMN_SIZE",
            "CHAR_OCTET_LENGTH",
            "ORDINAL_POSITION",
        ];

        ResultTable {
            columns: names.map(|name| (name.to_string(), code::STRING)).to_vec(),
            rows: vec![
                row("STATIONS", "NAME", "VARCHAR", 25, Value::Integer(25), 2),
                row("STATIONS", "STATION_ID", "SMALLINT", 15, Value::Null, 1),
                row("TRAINS", "NAME", "VARCHAR", 25, Value::Integer(100), 1),
            ],
            ..ResultTable::default()
        }
    }

    #[test]
    fn columns_are_ordered_and_typed() {
        let (canonical_name, found) = fields_of(&columns(), "TABLE_NAME", "stations").unwrap();
        assert_eq!(canonical_name.as_deref(), Some("STATIONS"));

        let types: Vec<_> = found.iter().map(|column| (column.name.as_str(), column.declared_type)).collect();
        let name_type = Type::Varchar { max: 25, in_bytes: true };
        assert_eq!(types, [("STATION_ID", Type::SmallInt), ("NAME", name_type)]);
        assert!(found.iter().all(|column| column.default.is_none()));

        let (_, trains) = fields_of(&columns(), "TABLE_NAME", "TRAINS").unwrap();
        assert_eq!(trains[0].declared_type, Type::Varchar { max: 25, in_bytes: false });
        assert_eq!(fields_of(&columns(), "TABLE_NAME", "MOON").unwrap(), (None, vec![]));
        assert_eq!(name_hint(&columns(), "TABLE_NAME", "MOON"), "; available: STATIONS, TRAINS");
        assert_eq!(name_hint(&columns(), "TABLE_NAME", "station"), "; did you mean STATIONS?");
    }

    #[test]
    fn defaults_are_constants() {
        let text = Type::Varchar { max: 9, in_bytes: false };
        assert_eq!(parse_default("250", Type::SmallInt), Some(Value::SmallInt(250)));
        assert_eq!(parse_default("'it''s'", text), Some(Value::Varchar("it's".to_string())));
        assert_eq!(
            parse_default("x'0AFF'", Type::Varbinary { max: 9 }),
            Some(Value::Varbinary(vec![10, 255]))
        );
        assert_eq!(parse_default("CURRENT_TIMESTAMP", Type::Timestamp), None);
    }

    #[test]
    fn parse_errors_name_the_column() {
        let column = |name: &str, declared_type| {
            let name = name.to_string();
            DeclaredField {
                name,
                declared_type,
                default: None,
                default_now: false,
                has_postgres_input: false,
                is_time_of_day: false,
            }
        };

        let text = column("NAME", Type::Varchar { max: 9, in_bytes: true });
        assert_eq!(
            text.parse("Massachusetts").unwrap_err().to_string(),
            "NAME: a value of 13 bytes is too long for VARCHAR(9 BYTES): 'Massachusetts'"
        );

        let column = column("FARE", Type::SmallInt);
        assert_eq!(column.parse("250").unwrap(), Value::SmallInt(250));
        assert!(column.parse("40000").unwrap_err().to_string().starts_with("FARE: "));
        assert!(column.parse("much").unwrap_err().to_string().starts_with("FARE: "));
    }
}
