//! The `@AdHoc(sql [, parameters...])`, `@Explain`, `@ExplainProc` and `@ExplainView` system procedures.
//!
//! This module decodes the parameters, calls [`tollgate_services::sql`] and converts its results and errors
//! to VoltDB's format. The response has one table per statement.
//!
//! `@AdHocPostgreSQL` is `@AdHoc` with PostgreSQL's conventions, for the SQL shell. Values that VoltDB's
//! types could alter are sent in PostgreSQL's text format. As in the reply of a PL/pgSQL procedure, the
//! application status text holds their types and any notices.

use super::state::SystemState;
use crate::system_tables::ResultTables;
use std::time::Duration;
use tollgate_node::calls::{
    request::{Lane, RequestContext},
    volt::SystemError,
};
use tollgate_procedures::sql::datum_of;
use tollgate_schema::{
    codec::{ParamReader, RawParam, TableHeader, frame::FRAME_BYTES_MAX, response::typed_column},
    lexer,
    types::TEXT,
};
use tollgate_services::sql::{self, Diagnostic, Request, StatementError, StatementResult};
use tollgate_sql::{
    Column, Conventions, Datum, ErrorKind, ResultSet, SqlError, SqlType,
    limits::{PARAMETERS_MAX, STATEMENTS_MAX},
    postgres,
};
use tollgate_sys::{memory_pool::Reservation, offload};

/// The space reserved in a response frame for everything except the tables.
const HEAD_BYTES_MAX: usize = 1024;

/// Executes `@AdHoc` with the encoded parameter set `params`.
pub(super) async fn execute(
    state: &SystemState,
    context: &RequestContext,
    conventions: Conventions,
    params: &[u8],
) -> Result<ResultTables, SystemError> {
    let (request, _memory) = decode(state, params).await?;
    let request = Request { conventions, ..request };
    let notices = request.notices.clone();
    let results = sql::run(&state.context.sql, context, request).await?;
    let notices = std::mem::take(&mut *notices.lock());

    let bytes = |result: &StatementResult| match result {
        StatementResult::Rows { rows, .. } if rows.rows.len() > 100 => usize::MAX,
        StatementResult::Rows { rows, .. } => rows.rows.iter().flatten().map(Datum::bytes).sum(),
        _ => 0,
    };
    let bytes = results.iter().map(bytes).fold(0, usize::saturating_add);
    offload::if_large(bytes, async { tables(results, notices, conventions) }).await
}

/// The kind of object to explain.
#[derive(Clone, Copy)]
pub(super) enum Subject {
    Statements,
    Procedure,
    View,
}

/// Returns one table per statement, with a row for each line of the query plan.
pub(super) async fn explain(
    state: &SystemState,
    context: &RequestContext,
    subject: Subject,
    params: &[u8],
) -> Result<ResultTables, SystemError> {
    let (Request { text: argument, .. }, _memory) = decode(state, params).await?;
    let text = match subject {
        Subject::Statements => argument,
        Subject::View => format!("SELECT * FROM \"{}\"", argument.replace('"', "\"\"")),
        Subject::Procedure => {
            let registry = state.context.router.registry();
            let declared = registry
                .catalog()
                .procedures
                .iter()
                .find(|declared| declared.name.eq_ignore_ascii_case(&argument));
            let text = declared.and_then(|declared| declared.statements().map(String::from));
            text.ok_or_else(|| {
                SystemError::graceful(format!(
                    "procedure {argument:.80} does not exist or is not a SQL procedure"
                ))
            })?
        }
    };

    let statements = context.run(Lane::Plan, move || {
        // One statement beyond the limit is enough for the text to be rejected.
        lexer::statements(&text)
            .take(STATEMENTS_MAX + 1)
            .map(|range| format!("EXPLAIN {};\n", &text[range]))
            .collect::<String>()
    });

    let request = Request::new(statements.await?);
    let description = sql::describe(&state.context.sql, context, request).await?;

    let results = description.explanations.into_iter().map(|rows| StatementResult::Rows {
        is_write: false,
        rows,
        age: Duration::ZERO,
        memory: state.context.memory_pool.reservation(),
    });
    tables(results.collect(), Vec::new(), Conventions::VoltDb)
}

/// Encodes one table per result. Only PostgreSQL's conventions report notices and DDL warnings.
fn tables(
    results: Vec<StatementResult>,
    mut notices: Vec<Diagnostic>,
    conventions: Conventions,
) -> Result<ResultTables, SystemError> {
    let mut tables = ResultTables::new();
    for result in results {
        tables = match result {
            StatementResult::Rows { rows, .. } => with_rows(tables, &rows, conventions)?,
            StatementResult::Change { rows, .. } => tables.and(ResultTables::modified(rows as i64)),
            StatementResult::SchemaChange { warnings } => {
                notices
                    .extend(warnings.into_iter().map(|warning| Diagnostic::new("WARNING", "01000", warning)));
                tables.and(ResultTables::status_ok())
            }
        };
        check_size(&tables)?;
    }

    if conventions == Conventions::PostgreSql {
        for notice in notices {
            add_status_line(&mut tables, &serde_json::to_string(&notice).expect("a notice has only strings"));
        }
        check_size(&tables)?;
    }
    Ok(tables)
}

fn check_size(tables: &ResultTables) -> Result<(), StatementError> {
    let status_bytes = tables.app_status_text.as_ref().map_or(0, String::len);
    if tables.tables().bytes.len() + status_bytes > FRAME_BYTES_MAX - HEAD_BYTES_MAX {
        let text = "all statements were executed, but their combined results exceed 50 MiB; narrow them with \
             WHERE or LIMIT";
        return Err(SqlError::new(ErrorKind::Limit, text).into());
    }
    Ok(())
}

fn add_status_line(tables: &mut ResultTables, line: &str) {
    let text = tables.app_status_text.get_or_insert_default();
    text.push_str(line);
    text.push('\n');
}

/// Appends a result set as a table, stopping early once it exceeds the maximum frame size.
fn with_rows(
    mut tables: ResultTables,
    ResultSet { columns, rows }: &ResultSet,
    conventions: Conventions,
) -> Result<ResultTables, StatementError> {
    let is_sent_as_text = |column: &Column| {
        conventions == Conventions::PostgreSql
            && !column.sql_type.is_string()
            && !matches!(column.sql_type, SqlType::Boolean | SqlType::Binary | SqlType::Timestamp)
    };

    let table_position = tables.tables().count;
    for (position, column) in columns.iter().enumerate() {
        if is_sent_as_text(column) {
            add_status_line(
                &mut tables,
                &typed_column(&column.sql_type.postgres_name(), table_position, position),
            );
        } else if column.sql_type == SqlType::Boolean {
            add_status_line(&mut tables, &typed_column("BOOLEAN", table_position, position));
        } else {
            for row in rows {
                column.check(&row[position])?;
            }
        }
    }

    let wire_type = |column: &Column| if is_sent_as_text(column) { TEXT } else { column.column_type() };
    let header = TableHeader::new(columns.iter().map(|column| (column.name.as_str(), wire_type(column))));
    Ok(tables.with_header(&header, |table| {
        for row in rows {
            table.row(|cells| {
                for (column, datum) in columns.iter().zip(row) {
                    if is_sent_as_text(column) && !datum.is_null() {
                        cells.put_str(&postgres::output(datum, column.sql_type, &postgres::UTC));
                    } else {
                        column.put(datum, cells);
                    }
                }
            });
            if table.len() > FRAME_BYTES_MAX {
                return;
            }
        }
    }))
}

/// Reserves memory for the decoded parameters, and decodes them.
async fn decode(state: &SystemState, params: &[u8]) -> Result<(Request, Reservation), SystemError> {
    let decode = async {
        let values = ParamReader::new(params).into_iter().flatten().map_while(Result::ok);
        let datums: usize =
            values.map(|value| if let RawParam::Array(array) = value { array.count() } else { 1 }).sum();
        let memory = state.context.memory_pool.try_reserve(params.len() + datums * size_of::<Datum>())?;
        Ok((read_params(params)?, memory))
    };

    offload::if_large(params.len(), decode).await
}

/// Decodes the SQL string and the values of its `?` placeholders.
fn read_params(params: &[u8]) -> Result<Request, SystemError> {
    let malformed = |error| SystemError::graceful(format!("@AdHoc: {error}"));
    let replaced = tollgate_procedures::parameter::replace_null_markers(params);
    let mut reader = ParamReader::new(replaced.as_deref().unwrap_or(params)).map_err(malformed)?;
    let count = reader.total().saturating_sub(1);
    if count > PARAMETERS_MAX {
        return Err(SystemError::graceful(format!(
            "@AdHoc: got {count} values, but the limit is {PARAMETERS_MAX}"
        )));
    }

    let text = reader.next_param().map_err(malformed)?.and_then(|param| param.as_str());
    let text =
        text.ok_or_else(|| SystemError::graceful("@AdHoc: the first parameter must be a SQL string"))?;

    let mut values: Vec<Datum> = Vec::with_capacity(count);
    while let Some(param) = reader.next_param().map_err(malformed)? {
        let invalid =
            |reason| SystemError::graceful(format!("@AdHoc: parameter {}: {reason}", values.len() + 1));
        values.push(datum_of(&param, SqlType::Unknown).map_err(invalid)?);
    }

    reader.finish().map_err(malformed)?;
    Ok(Request { values, ..Request::new(text) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::codec::ParamWriter;

    #[test]
    fn read_params_decodes_sql_and_placeholder_values() {
        let params = |fill: &dyn Fn(&mut ParamWriter<'_>)| {
            let mut out = Vec::new();
            let mut writer = ParamWriter::new(&mut out);
            fill(&mut writer);
            writer.finish();
            read_params(&out).map(|request| (request.text, request.values))
        };

        let read = params(&|writer| {
            writer.put_str("SELECT ?").put_i32(7).put_null().put_str("\\N").put_i64_array(&[1]);
        });
        let values =
            vec![Datum::Integer(7), Datum::Null, Datum::Null, Datum::Array([Datum::Integer(1)].into())];
        assert_eq!(read, Ok(("SELECT ?".to_string(), values)));
        assert!(params(&|_| ()).is_err());

        let number = params(&|writer| {
            writer.put_i32(1);
        });
        assert!(number.unwrap_err().text.contains("must be a SQL string"));

        let many = params(&|writer| {
            writer.put_str("SELECT ?");
            for _ in 0..=PARAMETERS_MAX {
                writer.put_i8(1);
            }
        });
        assert!(many.unwrap_err().text.contains("1026 values"));
    }
}
