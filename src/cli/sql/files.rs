//! Writes query results as CSV or Parquet files that `tollgate load` can read, and prints them as CSV.

use super::super::output::{OutputError, cell_text, counted, grouped, print_line, sanitized, text_type};
use anyhow::{Context, Result};
use std::{
    fs,
    io::{self, IsTerminal, Write},
    path::Path,
};
use tollgate_client::ResultTable;
use tollgate_formats::{
    columnar::{ColumnarFormat, write_result_set},
    result_text::{is_formula, put_csv_text, put_spreadsheet_text},
};
use tollgate_procedures::parameter::CSV_NULL;
use tollgate_schema::{codec::code, value::Value};
use tollgate_sql::{Column, Datum, ResultSet, postgres};

fn has_formulas(table: &ResultTable) -> bool {
    table.columns.iter().any(|(name, _)| is_formula(name))
        || table.rows.iter().flatten().any(|value| matches!(value, Value::Varchar(text) if is_formula(text)))
}

/// Returns the name of the first column with a string that `tollgate load` reads from CSV as NULL.
fn column_with_null_marker(table: &ResultTable) -> Option<&str> {
    let is_marker = |value: &Value| matches!(value, Value::Varchar(text) if text == CSV_NULL);
    let position = table.rows.iter().find_map(|row| row.iter().position(is_marker))?;
    Some(&table.columns[position].0)
}

fn csv(table: &ResultTable, put_text: fn(&str, &mut Vec<u8>)) -> Vec<u8> {
    let names: Vec<Value> = table.columns.iter().map(|(name, _)| Value::Varchar(name.clone())).collect();
    let mut out = Vec::new();
    for row in std::iter::once(&names).chain(&table.rows) {
        for (position, (value, (_, type_code))) in row.iter().zip(&table.columns).enumerate() {
            if position > 0 {
                out.push(b',');
            }

            match value {
                // Readers skip empty lines.
                Value::Null if row.len() == 1 => out.extend_from_slice(CSV_NULL.as_bytes()),
                Value::Null => {}
                Value::Varchar(text) => put_text(text, &mut out),
                _ => put_csv_text(&cell_text(value, *type_code), &mut out),
            }
        }

        out.push(b'\n');
    }

    out
}

fn parquet(table: &ResultTable) -> Result<Vec<u8>> {
    let mut result = ResultSet { columns: Vec::new(), rows: vec![Vec::new(); table.rows.len()] };
    for (position, (name, type_code)) in table.columns.iter().enumerate() {
        let wire_type = code::to_type(*type_code)
            .with_context(|| format!("column {name} has unsupported type {}", code::name(*type_code)))?;
        let sql_type = text_type(table, position).unwrap_or(wire_type.into());
        result.columns.push(Column::new(name.to_lowercase(), sql_type));

        for (datums, values) in result.rows.iter_mut().zip(&table.rows) {
            datums.push(match &values[position] {
                Value::Varchar(text) => postgres::input(text, sql_type, &postgres::UTC)?,
                value => Datum::from_column(value, wire_type),
            });
        }
    }

    Ok(write_result_set(ColumnarFormat::Parquet, &result, Vec::new())?)
}

/// Prints a result as CSV for a spreadsheet. Control characters are escaped only if standard output is a
/// terminal.
pub(super) fn print_csv(table: &ResultTable) -> Result<()> {
    if has_formulas(table) {
        eprintln!(
            "warning: text that looks like a formula has a leading apostrophe; use --output for exact values"
        );
    }

    let bytes = csv(table, put_spreadsheet_text);
    if io::stdout().is_terminal() {
        return print_line(String::from_utf8_lossy(&bytes).trim_end_matches('\n'));
    }
    Ok(io::stdout().write_all(&bytes).map_err(OutputError)?)
}

pub(super) fn write(table: &ResultTable, path: &Path) -> Result<()> {
    let failure = || format!("{} could not be written", path.display());
    let is_parquet = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("parquet"));

    // Encode first, so that a result that cannot be encoded leaves an existing file intact.
    let bytes = if is_parquet { parquet(table).with_context(failure)? } else { csv(table, put_csv_text) };
    fs::write(path, bytes).with_context(failure)?;

    if !is_parquet && has_formulas(table) {
        eprintln!(
            "warning: a spreadsheet would evaluate text in this file as a formula; use --csv to escape it"
        );
    }

    if !is_parquet && let Some(column) = column_with_null_marker(table) {
        eprintln!(
            "warning: column {} contains the string {CSV_NULL}, which tollgate load reads as NULL; use COPY \
             to transfer these rows",
            sanitized(column)
        );
    }

    let rows = counted(grouped(table.rows.len() as u64), "row");
    eprintln!("{rows} written to {}", sanitized(&path.display().to_string()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_error_leaves_an_existing_file_intact() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("result.parquet");
        fs::write(&path, "previous").unwrap();

        let columns = vec![("unsupported".to_string(), code::NULL)];
        let table = ResultTable { columns, rows: Vec::new(), text_types: Default::default() };
        assert!(write(&table, &path).is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), "previous");
    }

    #[test]
    fn string_that_would_load_as_null_is_detected() {
        let columns = ["name", "note"].map(|name| (name.to_string(), code::STRING)).to_vec();
        let rows = vec![vec![Value::Null, Value::from("\\Note")]];
        let mut table = ResultTable { columns, rows, text_types: Default::default() };
        assert_eq!(column_with_null_marker(&table), None);

        table.rows.push(vec![Value::from("a"), Value::from(CSV_NULL)]);
        assert_eq!(column_with_null_marker(&table), Some("note"));
    }

    #[test]
    fn formulas_are_escaped_only_for_spreadsheets() {
        let columns = vec![("note".to_string(), code::STRING)];
        let rows = ["=1+1", "-5"].map(|text| vec![Value::from(text)]).to_vec();
        let table = ResultTable { columns, rows, text_types: Default::default() };

        assert!(has_formulas(&table));
        assert_eq!(csv(&table, put_spreadsheet_text), b"note\n\"'=1+1\"\n-5\n");
        assert_eq!(csv(&table, put_csv_text), b"note\n=1+1\n-5\n");
    }
}
