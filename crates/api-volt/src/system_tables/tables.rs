//! A builder for the tables of a response, which are encoded as a sequence of length-prefixed tables.

use tollgate_schema::{
    codec::{RowWriter, TableHeader, TableWriter, code, response::Tables},
    types::{Type, VALUE_BYTES_MAX, VARCHAR_DEFAULT},
    value::Value,
};

// Short aliases keep the column lists readable.
pub(super) const TINYINT: Type = Type::TinyInt;
pub(super) const SMALLINT: Type = Type::SmallInt;
pub(super) const INTEGER: Type = Type::Integer;
pub(super) const BIGINT: Type = Type::BigInt;
pub(super) const FLOAT: Type = Type::Float;
pub(super) const STRING: Type = VARCHAR_DEFAULT;
pub(super) const BINARY: Type = Type::Varbinary { max: VALUE_BYTES_MAX };

pub(super) type Column = (&'static str, Type);

/// An owned buffer of encoded result tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResultTables {
    count: u16,
    bytes: Vec<u8>,
    /// The application status text of the response.
    pub(crate) app_status_text: Option<String>,
}

impl ResultTables {
    pub fn new() -> ResultTables {
        ResultTables::default()
    }

    /// Returns the result of a successful command: one BIGINT column `STATUS` with the value 0.
    pub fn status_ok() -> ResultTables {
        ResultTables::new().with(&[("STATUS", BIGINT)], [()], |row, ()| {
            row.put_i64(0);
        })
    }

    /// Returns the result of a DML statement: one BIGINT column `modified_tuples`.
    pub fn modified(rows: i64) -> ResultTables {
        ResultTables::new().with(&[("modified_tuples", BIGINT)], [rows], |row, rows| {
            row.put_i64(rows);
        })
    }

    /// Appends a table with one row per item. `fill` writes the cells of each row.
    #[must_use]
    pub fn with<I>(
        self,
        columns: &[(&str, Type)],
        items: impl IntoIterator<Item = I>,
        mut fill: impl FnMut(&mut RowWriter<'_>, I),
    ) -> ResultTables {
        self.with_header(&TableHeader::new(columns.iter().copied()), |table| {
            for item in items {
                table.row(|row| fill(row, item));
            }
        })
    }

    /// Appends a table with the given header. `fill` writes its rows.
    #[must_use]
    pub fn with_header(
        mut self,
        header: &TableHeader,
        fill: impl FnOnce(&mut TableWriter<'_>),
    ) -> ResultTables {
        let mut table = TableWriter::new(&mut self.bytes, header);
        fill(&mut table);
        table.finish();
        self.count += 1;
        self
    }

    /// Appends a table built from rows of values.
    ///
    /// # Panics
    ///
    /// Panics if a non-NULL value does not match its column's type.
    #[must_use]
    pub fn with_values(self, columns: &[(String, Type)], rows: &[Vec<Value>]) -> ResultTables {
        let header =
            TableHeader::new(columns.iter().map(|(name, column_type)| (name.as_str(), *column_type)));
        self.with_header(&header, |table| {
            for values in rows {
                table.row(|row| {
                    for value in values {
                        row.put_value(value);
                    }
                });
            }
        })
    }

    /// Appends the tables of `other`.
    #[must_use]
    pub fn and(mut self, other: ResultTables) -> ResultTables {
        self.count += other.count;
        self.bytes.extend_from_slice(&other.bytes);
        self
    }

    /// Appends the rows of each table in `other` to the corresponding table in `self`. Both must have the
    /// same layout and use only the column types that have aliases in this module.
    #[must_use]
    pub fn with_rows_of(self, other: &ResultTables) -> ResultTables {
        const VALID_TABLE: &str = "ResultTables holds only valid tables";

        let type_of = |code| {
            let mut types = [TINYINT, SMALLINT, INTEGER, BIGINT, FLOAT, STRING, BINARY].into_iter();
            types
                .find(|known| code::from_type(*known) == code)
                .expect("unsupported column type in a system table")
        };

        self.tables().iter().zip(other.tables().iter()).fold(ResultTables::new(), |all, (first, second)| {
            let pair = [first, second].map(|table| table.expect(VALID_TABLE));
            let columns: Vec<_> =
                pair[0].columns().map(|(name, code)| (name.to_string(), type_of(code))).collect();
            all.with_values(&columns, &pair.map(|table| table.to_values().expect(VALID_TABLE)).concat())
        })
    }

    pub fn tables(&self) -> Tables<'_> {
        Tables { count: self.count, bytes: &self.bytes }
    }
}
