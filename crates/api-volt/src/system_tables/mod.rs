//! Builds the result tables of system procedures, in the layouts that VoltDB clients and consoles expect.
//!
//! There is one module per procedure. Each consists of pure functions that turn the plain values in [`info`]
//! into [`ResultTables`].

pub mod catalog;
pub mod info;
pub mod information;
pub mod partition_keys;
pub mod snapshot_save;
pub mod statistics;
pub mod subscribe;
pub mod tables;

pub use tables::ResultTables;

use tollgate_node::calls::volt::SystemError;
use tollgate_schema::codec::{ParamReader, RawParam};

/// The maximum parameter count of any system procedure except `@AdHoc`.
const PARAMS_MAX: usize = 4;

/// Decodes the parameters of a system procedure. Fails if there are more than `PARAMS_MAX`.
fn read_params<'a>(procedure: &str, params: &'a [u8]) -> Result<Vec<RawParam<'a>>, SystemError> {
    let invalid = |error| SystemError::graceful(format!("{procedure}: {error}"));
    let mut reader = ParamReader::new(params).map_err(invalid)?;
    if reader.total() > PARAMS_MAX {
        return Err(SystemError::graceful(format!(
            "too many parameters for {procedure}: got {}",
            reader.total()
        )));
    }

    let read = reader.by_ref().collect::<Result<_, _>>().map_err(invalid)?;
    reader.finish().map_err(invalid)?;
    Ok(read)
}

#[cfg(test)]
mod testing {
    use super::*;
    use tollgate_schema::{codec::ParamWriter, value::Value};

    /// Encodes strings as a parameter set.
    pub(super) fn string_params(values: &[&str]) -> Vec<u8> {
        let mut out = Vec::new();
        let mut params = ParamWriter::new(&mut out);
        for value in values {
            params.put_str(value);
        }

        params.finish();
        out
    }

    /// Renders each table as a line of column names followed by one line per row.
    pub(super) fn render(result: &ResultTables) -> String {
        let mut out = String::new();
        for table in result.tables().iter() {
            let table = table.expect("valid result table");
            let names: Vec<_> = table.columns().map(|(name, _)| name).collect();
            out += &format!("{}\n", names.join(" | "));
            for row in table.to_values().expect("valid result rows") {
                let cells: Vec<_> = row.iter().map(cell).collect();
                out += &format!("  {}\n", cells.join(" | "));
            }
        }

        out
    }

    fn cell(value: &Value) -> String {
        match value {
            Value::Null => "NULL".into(),
            Value::TinyInt(value) => value.to_string(),
            Value::SmallInt(value) => value.to_string(),
            Value::Integer(value) => value.to_string(),
            Value::BigInt(value) | Value::Timestamp(value) => value.to_string(),
            Value::Float(value) => value.to_string(),
            Value::Decimal(value) => format!("{value:?}"),
            Value::Varchar(value) => value.clone(),
            Value::Varbinary(value) => format!("{} bytes", value.len()),
        }
    }
}
