//! Owned responses to procedure calls.

use crate::error::Malformed;
use std::collections::BTreeMap;
use tollgate_plpgsql::Diagnostic;
use tollgate_schema::{
    codec::{
        TableReader, code,
        response::{self, Response},
        status::Status,
    },
    value::Value,
};

/// The status and result tables of a call.
#[derive(Clone, Debug, PartialEq)]
pub struct CallResponse {
    pub status: Status,
    /// Empty if the server sent no message.
    pub status_text: String,
    pub tables: Vec<ResultTable>,
    /// The notices that the procedure raised, in the form `SEVERITY: message`.
    pub notices: Vec<String>,
}

/// A result table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResultTable {
    /// Name and type code of each column.
    pub columns: Vec<(String, i8)>,
    pub rows: Vec<Vec<Value>>,
    /// The type names of the columns that the server sent as text in place of another type, by position.
    pub text_types: BTreeMap<usize, String>,
}

impl CallResponse {
    /// Decodes a response and its tables into owned values.
    pub fn decode(response: &Response<'_>) -> Result<CallResponse, Malformed> {
        let tables = response.tables.iter().map(|table| ResultTable::decode(&table?));
        let mut tables: Vec<ResultTable> = tables.collect::<Result<_, Malformed>>()?;
        let text = response.app_status_text.unwrap_or_default();
        for (name, table, column) in response::typed_columns(text) {
            let Some(table) = tables.get_mut(table) else { continue };
            if name != "BOOLEAN" {
                table.text_types.insert(column, name.to_string());
            } else if let Some((_, type_code)) = table.columns.get_mut(column) {
                *type_code = code::BOOLEAN;
            }
        }

        let notices = response::notices(text).filter_map(|line| {
            let Diagnostic { severity, message, .. } = serde_json::from_str(line).ok()?;
            Some(format!("{severity}: {message}"))
        });

        Ok(CallResponse {
            status: response.status,
            status_text: response.status_text.unwrap_or_default().to_string(),
            tables,
            notices: notices.collect(),
        })
    }

    pub fn is_success(&self) -> bool {
        self.status == Status::Success
    }

    /// Returns the first table, or an empty table if there is none.
    pub fn into_first_table(mut self) -> ResultTable {
        if self.tables.is_empty() { ResultTable::default() } else { self.tables.swap_remove(0) }
    }
}

impl ResultTable {
    fn decode(table: &TableReader<'_>) -> Result<ResultTable, Malformed> {
        let columns = table.columns().map(|(name, code)| (name.to_string(), code)).collect();
        Ok(ResultTable { columns, rows: table.to_values()?, text_types: BTreeMap::new() })
    }

    /// Returns the index of the named column, ignoring case.
    pub fn column(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|(known, _)| known.eq_ignore_ascii_case(name))
    }

    /// Returns the string in the named column of `row`, or `None` if the column is missing, NULL or of
    /// another type.
    pub fn text<'a>(&self, row: &'a [Value], name: &str) -> Option<&'a str> {
        match row.get(self.column(name)?)? {
            Value::Varchar(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the integer in the named column of `row`, or `None` if the column is missing, NULL or of
    /// another type.
    pub fn integer(&self, row: &[Value], name: &str) -> Option<i64> {
        row.get(self.column(name)?)?.as_integer()
    }
}

/// The failure reason for a call that received no response.
pub const LOST: &str = "the connection was lost before a response arrived";

/// Returns the reason for a failed call as a single line.
pub fn reason_of(response: &Response<'_>) -> String {
    let text = response.status_text.unwrap_or("no reason given");
    // VoltDB's abort prefix only repeats the status.
    let text = text.strip_prefix("VOLTDB ERROR: USER ABORT").unwrap_or(text);
    let words: Vec<&str> = text.split_whitespace().collect();
    format!("{}: {}", response.status.name(), words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::{
        codec::{TableHeader, response::Tables},
        types,
    };

    #[test]
    fn tables_are_read_by_name() {
        let header = TableHeader::new([("ID", types::Type::BigInt), ("NAME", types::VARCHAR_DEFAULT)]);
        let mut bytes = Vec::new();
        header.one_row(&mut bytes, |row| {
            row.put_i64(7).put_str("Davis");
        });

        let response = Response::success(1, Tables { count: 1, bytes: &bytes });
        let decoded = CallResponse::decode(&response).unwrap();
        assert!(decoded.is_success());

        let table = decoded.into_first_table();
        assert_eq!(table.integer(&table.rows[0], "id"), Some(7));
        assert_eq!(table.text(&table.rows[0], "Name"), Some("Davis"));
        assert_eq!(table.integer(&table.rows[0], "name"), None);
        assert_eq!(table.integer(&table.rows[0], "other"), None);
    }

    #[test]
    fn malformed_table_is_an_error() {
        let bytes = [0, 0, 0, 4, 0, 0, 0, 9];
        let response = Response::success(1, Tables { count: 1, bytes: &bytes });
        assert!(matches!(CallResponse::decode(&response), Err(Malformed::Table(_))));
    }
}
