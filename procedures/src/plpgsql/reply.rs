//! The result sets and notices of a call.
//!
//! The shape of the results can differ from call to call, so the response describes itself. Its application
//! status text holds the notices and the column types that VoltDB's tables cannot express.

use super::Diagnostic;
use crate::{
    Results,
    sql::{RESULT_BYTES_MAX, result_too_large},
};
use std::borrow::Cow;
use tollgate_schema::{
    codec::{
        RowWriter, TableHeader,
        response::{self, Response},
    },
    types::{Type, VARCHAR_DEFAULT},
};
use tollgate_sql::{
    Column, Datum, ResultSet, SqlError, SqlType,
    functions::check_length,
    postgres::{self},
};

const RESULT_SETS_MAX: u16 = 1_000;

/// The approximate size of the notices of one call. Further ones are dropped with a warning.
const NOTICE_BYTES_MAX: usize = 256 << 10;

/// The columns of a result set.
pub(super) struct Shape {
    columns: Vec<Column>,
    header: TableHeader,
    text_header: TableHeader,
}

impl Shape {
    pub(super) fn new(columns: &[Column]) -> Shape {
        let header =
            TableHeader::new(columns.iter().map(|column| (column.name.as_str(), column.column_type())));
        let text_header =
            TableHeader::new(columns.iter().map(|column| (column.name.as_str(), VARCHAR_DEFAULT)));
        Shape { columns: columns.to_vec(), header, text_header }
    }
}

/// Returns a value in PostgreSQL's text format. Fails if that is too long for a VARCHAR.
pub(super) fn text(datum: &Datum, sql_type: SqlType) -> Result<Cow<'_, str>, SqlError> {
    let zone = &postgres::UTC;
    let text = match datum {
        // The cast stops early if the text of an array is too long.
        Datum::Array(_) => {
            let text =
                postgres::cast(datum.clone(), sql_type, SqlType::Text, postgres::Coercion::Explicit, zone)?;
            Cow::Owned(text.as_str().to_string())
        }
        _ => postgres::output(datum, sql_type, zone),
    };

    check_length(text.len())?;
    Ok(text)
}

/// The state of a response under construction.
#[derive(Default)]
pub(super) struct Reply {
    /// Whether this is the reply to a text call.
    is_text: bool,
    table_bytes: usize,
    status_text: String,
    pub(super) notices: Vec<Diagnostic>,
    notice_bytes: usize,
}

impl Reply {
    pub(super) fn new(is_text: bool) -> Reply {
        Reply { is_text, ..Reply::default() }
    }

    /// Appends a result set. After an error, the results are incomplete.
    pub(super) fn add_rows(
        &mut self,
        shape: &Shape,
        cells: &[Datum],
        results: &mut Results<'_>,
    ) -> Result<(), SqlError> {
        if results.tables() == RESULT_SETS_MAX {
            return Err(SqlError::coded(
                "54000",
                format!("a call can return at most {RESULT_SETS_MAX} result sets"),
            ));
        }

        for (position, column) in shape.columns.iter().enumerate() {
            let name = match column.sql_type {
                sql_type if self.is_text => sql_type.postgres_name(),
                SqlType::Boolean | SqlType::Uuid => column.column_type().to_string(),
                _ => continue,
            };

            self.status_text += &response::typed_column(&name, results.tables(), position);
            self.status_text.push('\n');
        }

        // The front end decodes a text reply, so count the values that it will hold.
        if self.is_text {
            self.table_bytes += size_of_val(cells);
        }

        let mut outcome = Ok(());
        let used = self.table_bytes + self.status_text.len();
        let fits = |bytes| if used + bytes <= RESULT_BYTES_MAX { Ok(()) } else { Err(result_too_large()) };

        results.table(if self.is_text { &shape.text_header } else { &shape.header }, |table| {
            for row in cells.chunks(shape.columns.len()) {
                outcome = fits(table.len() + row.iter().map(Datum::bytes).sum::<usize>());
                table.row(|out| {
                    for (column, datum) in shape.columns.iter().zip(row) {
                        if outcome.is_ok() {
                            outcome = self.put(column, datum, out);
                        }
                        if outcome.is_err() {
                            out.put_null();
                        }
                    }
                });
                if outcome.is_err() {
                    break;
                }
            }
            self.table_bytes += table.len();
        });

        outcome?;
        fits(0)
    }

    #[inline]
    fn put(&self, column: &Column, datum: &Datum, out: &mut RowWriter<'_>) -> Result<(), SqlError> {
        if !datum.is_null() && (self.is_text || matches!(column.column_type(), Type::Varchar { .. })) {
            out.put_str(&text(datum, column.sql_type)?);
        } else {
            column.check(datum)?;
            column.put(datum, out);
        }
        Ok(())
    }

    pub(super) fn add_notice(&mut self, notice: Diagnostic) {
        if self.notice_bytes <= NOTICE_BYTES_MAX {
            self.notice_bytes += size_of_val(&notice) + notice.to_string().len();
            self.notices.push(notice);
            if self.notice_bytes > NOTICE_BYTES_MAX {
                self.notices.push(Diagnostic::new(
                    "WARNING",
                    "01000",
                    "too many notices; the rest are omitted",
                ));
            }
        }
    }

    #[inline]
    pub(super) fn finish(mut self, results: &mut Results<'_>) {
        for notice in &self.notices {
            self.status_text += &(serde_json::to_string(notice).expect("a notice has only strings") + "\n");
        }

        if !self.status_text.is_empty() {
            results.app_status_text = Some(self.status_text);
        }
    }
}

/// Decodes the result sets and notices of a successful [`encode_call`](super::encode_call).
///
/// # Errors
///
/// Fails if the response is malformed.
pub fn decode_reply(response: &Response<'_>) -> Result<(Vec<ResultSet>, Vec<Diagnostic>), SqlError> {
    fn malformed(error: impl std::fmt::Display) -> SqlError {
        SqlError::coded("XX000", format!("malformed procedure result: {error}"))
    }

    let status_text = response.app_status_text.unwrap_or_default();
    let mut types = response::typed_columns(status_text);
    let mut sets = Vec::new();

    for table in response.tables.iter() {
        let table = table.map_err(malformed)?;
        let mut set = ResultSet::default();
        for (name, _) in table.columns() {
            let (type_name, ..) = types.next().ok_or_else(|| malformed("a column has no type"))?;
            set.columns.push(Column::new(name, postgres::parse_type(type_name)?.0));
        }

        for row in table.rows() {
            let cells = row.map_err(malformed)?.zip(&set.columns).map(|(cell, column)| {
                let parse = |text| postgres::input(text, column.sql_type, &postgres::UTC);
                cell.map_err(malformed)?.as_str().map_or(Ok(Datum::Null), parse)
            });
            set.rows.push(cells.collect::<Result<_, _>>()?);
        }

        sets.push(set);
    }

    let notices = response::notices(status_text).map(serde_json::from_str).collect::<Result<_, _>>();
    Ok((sets, notices.map_err(malformed)?))
}
