//! `@AdHoc(sql [, values of its ?])`, `@Explain`, `@ExplainProc` and `@ExplainView`: their parameters, and
//! the answers and refusals of [`tollgate_services::sql`] as VoltDB's clients know them. A text of several
//! statements is answered with a table for each. It never knows how SQL is run.

use super::state::SystemState;
use crate::system_tables::ResultTables;
use std::time::Duration;
use tollgate_node::{calls::volt::SystemError, security::Caller};
use tollgate_procedures::sql::datum_of;
use tollgate_schema::{
    codec::{ParamReader, RawParam, TableHeader, frame::FRAME_BYTES_MAX},
    lexer,
};
use tollgate_services::sql::{self, Cancellation, Request, StatementError, StatementResult};
use tollgate_sql::{
    Datum, ErrorKind, ResultSet, SqlError, SqlType,
    limits::{PARAMETERS_MAX, STATEMENTS_MAX},
};
use tollgate_sys::{memory_pool::Reservation, offload};

/// What a response has besides its tables.
const HEAD_BYTES_MAX: usize = 1024;

/// `params`: the call's parameter set; `timeout_ms`: how long reading may take, if the caller says so.
pub(super) async fn answer(
    front: &SystemState,
    caller: &Caller,
    params: &[u8],
    timeout_ms: Option<i32>,
    cancellation: &Cancellation,
) -> Result<ResultTables, SystemError> {
    let (request, _memory) = decode(front, params).await?;
    let mut request = Request { cancellation: cancellation.clone(), ..request };
    if let Some(ms) = timeout_ms.and_then(|ms| u64::try_from(ms).ok()).filter(|&ms| ms > 0) {
        request.timeout = Some(Duration::from_millis(ms));
    }
    let answers = sql::run(&front.context.sql, caller, request).await?;
    let bytes = |answer: &StatementResult| match answer {
        StatementResult::Rows { rows, .. } if rows.rows.len() > 100 => usize::MAX,
        StatementResult::Rows { rows, .. } => rows.rows.iter().flatten().map(Datum::bytes).sum(),
        _ => 0,
    };
    let bytes = answers.iter().map(bytes).fold(0, usize::saturating_add);
    offload::if_large(bytes, async { tables(answers) }).await
}

/// What is explained.
#[derive(Clone, Copy)]
pub(super) enum Subject {
    Statements,
    Procedure,
    View,
}

/// A table of the plan's lines for each statement.
pub(super) async fn explain(
    front: &SystemState,
    caller: &Caller,
    subject: Subject,
    params: &[u8],
    cancellation: &Cancellation,
) -> Result<ResultTables, SystemError> {
    let (Request { text: given, .. }, _memory) = decode(front, params).await?;
    let text = match subject {
        Subject::Statements => given,
        Subject::View => format!("SELECT * FROM \"{}\"", given.replace('"', "\"\"")),
        Subject::Procedure => {
            let registry = front.context.router.registry();
            let declared = registry
                .catalog()
                .procedures
                .iter()
                .find(|declared| declared.name.eq_ignore_ascii_case(&given));
            let text = declared.and_then(|declared| declared.statements().map(String::from));
            text.ok_or_else(|| {
                SystemError::graceful(format!("there is no procedure {given:.80} that is written in SQL"))
            })?
        }
    };
    let statements = front.context.sql.plan_slots.clone().run(move || {
        // One statement beyond the limit is enough for the text to be rejected.
        lexer::statements(&text)
            .take(STATEMENTS_MAX + 1)
            .map(|at| format!("EXPLAIN {};\n", &text[at]))
            .collect::<String>()
    });
    let description = sql::describe(
        &front.context.sql,
        caller,
        Request { cancellation: cancellation.clone(), ..Request::new(statements.await?) },
    )
    .await?;
    tables(
        description
            .explanations
            .into_iter()
            .map(|rows| StatementResult::Rows {
                rows,
                age: Duration::ZERO,
                memory: front.context.memory_pool.reservation(),
            })
            .collect(),
    )
}

fn tables(answers: Vec<StatementResult>) -> Result<ResultTables, SystemError> {
    let mut tables = ResultTables::new();
    for answer in answers {
        tables = match answer {
            StatementResult::Rows { rows, .. } => with_rows(tables, &rows),
            StatementResult::Change { rows, .. } => tables.and(ResultTables::modified(rows as i64)),
            StatementResult::SchemaChange => tables.and(ResultTables::status_ok()),
        };
        if tables.tables().bytes.len() > FRAME_BYTES_MAX - HEAD_BYTES_MAX {
            let text = "the results together are longer than 50 MiB: narrow them by WHERE or LIMIT (all statements are done)";
            return Err(StatementError::from(SqlError::new(ErrorKind::Limit, text)).into());
        }
    }
    Ok(tables)
}

/// It stops at the row that no response can carry.
fn with_rows(tables: ResultTables, ResultSet { columns, rows }: &ResultSet) -> ResultTables {
    let header = TableHeader::new(columns.iter().map(|column| (column.name.as_str(), column.column_type())));
    tables.with_header(&header, |table| {
        for row in rows {
            if table
                .row(|cells| columns.iter().zip(row).for_each(|(column, datum)| column.put(datum, cells)))
                .len()
                > FRAME_BYTES_MAX
            {
                return;
            }
        }
    })
}

/// Reserves memory for the decoded parameters, and decodes them.
async fn decode(front: &SystemState, params: &[u8]) -> Result<(Request, Reservation), SystemError> {
    let decode = async {
        let values = ParamReader::new(params).into_iter().flatten().map_while(Result::ok);
        let datums: usize =
            values.map(|value| if let RawParam::Array(array) = value { array.count() } else { 1 }).sum();
        let memory = front.context.memory_pool.try_reserve(params.len() + datums * size_of::<Datum>())?;
        Ok((read_params(params)?, memory))
    };
    offload::if_large(params.len(), decode).await
}

/// The text, and the values of its `?`.
fn read_params(params: &[u8]) -> Result<Request, SystemError> {
    let malformed = |error| SystemError::graceful(format!("@AdHoc: {error}"));
    let mut reader = ParamReader::new(params).map_err(malformed)?;
    let count = reader.total().saturating_sub(1);
    if count > PARAMETERS_MAX {
        return Err(SystemError::graceful(format!(
            "@AdHoc: {count} values were given, {PARAMETERS_MAX} are allowed"
        )));
    }
    let text = reader.next_param().map_err(malformed)?.and_then(|param| param.as_str());
    let text = text.ok_or_else(|| SystemError::graceful("@AdHoc takes a statement of SQL as text"))?;
    let mut values: Vec<Datum> = Vec::with_capacity(count);
    while let Some(param) = reader.next_param().map_err(malformed)? {
        let refused =
            |reason| SystemError::graceful(format!("@AdHoc: parameter {}: {reason}", values.len() + 1));
        values.push(datum_of(&param, SqlType::Unknown).map_err(refused)?);
    }
    reader.finish().map_err(malformed)?;
    Ok(Request { values, ..Request::new(text) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::codec::ParamWriter;

    #[test]
    fn values_follow_the_text() {
        let params = |fill: &dyn Fn(&mut ParamWriter<'_>)| {
            let mut out = Vec::new();
            let mut writer = ParamWriter::new(&mut out);
            fill(&mut writer);
            writer.finish();
            read_params(&out).map(|request| (request.text, request.values))
        };
        let read =
            params(&|p| _ = p.put_str("SELECT ?").put_i32(7).put_null().put_str("\\N").put_i64_array(&[1]));
        let values =
            vec![Datum::Integer(7), Datum::Null, Datum::Null, Datum::Array([Datum::Integer(1)].into())];
        assert_eq!(read, Ok(("SELECT ?".to_string(), values)));
        assert!(params(&|_| ()).is_err());
        assert!(params(&|p| _ = p.put_i32(1)).unwrap_err().text.contains("as text"));
        let many = params(&|p| {
            p.put_str("SELECT ?");
            (0..=PARAMETERS_MAX).for_each(|_| _ = p.put_i8(1));
        });
        assert!(many.unwrap_err().text.contains("1026 values"));
    }
}
