//! Ad hoc SQL over one table at a time: `SELECT`, `INSERT … VALUES`, `UPSERT … VALUES`, `UPDATE`, `DELETE`
//! and `TRUNCATE TABLE`; DDL is recognised and handed on. A text becomes plans ([`plan`]); a plan of a query
//! is fed rows and gives a result ([`Execution`]), a plan of a change says what becomes of a row
//! ([`ChangePlan`]). Pure: knows nothing of partitions, of where rows come from, of time, of the wire.
//!
//! In reading order: [`split`], a text to statements; [`bind`], their expressions checked against a table and
//! turned into [`expr`]; [`select`], [`insert`] and [`change`], plans; [`eval`] and [`aggregate`], what they
//! compute; [`execute`]; [`merge`], views of which each partition has a part.
//!
//! Not here, and refused by name: joins, subqueries, set operations, functions other than aggregates.

mod aggregate;
mod bind;
mod change;
mod error;
mod eval;
mod execute;
mod expr;
mod insert;
mod like;
mod merge;
mod select;
mod split;
#[cfg(test)]
mod tests;

pub use change::ChangePlan;
pub use error::SqlError;
pub use eval::{Row, StoredRow};
pub use execute::{Execution, Progress, QueryResult};
pub use insert::{InsertCell, InsertPlan};
pub use merge::ViewMerge;
pub use select::SelectPlan;

use sqlparser::{
    ast::Statement,
    dialect::GenericDialect,
    parser::{Parser, ParserError},
    tokenizer::Token,
};
use tollgate_schema::{catalog::Catalog, value::Value};

/// A text is at most this long.
pub const SQL_BYTES_MAX: usize = 1 << 20;

/// A result takes at most about this many bytes, below what one response can carry.
pub const RESULT_BYTES_MAX: usize = 40 << 20;

/// What a statement asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum Plan {
    Select(Box<SelectPlan>),
    Write(WritePlan),
    /// The whole text, which is DDL: [`tollgate_schema::ddl::difference`] judges it.
    Ddl(String),
}

/// What a statement that writes asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum WritePlan {
    Insert(InsertPlan),
    Change(ChangePlan),
}

/// What a text is given besides its catalog.
#[derive(Clone, Copy)]
struct Given<'a> {
    /// The values of its `?`, in order.
    params: &'a [Value],
    /// What NOW is in its conditions.
    now_us: i64,
}

/// Plans each statement of `text`. `params` are the values of its `?`, in order; `now_us` is the time of the
/// transactions that it will be.
pub fn plan(text: &str, params: &[Value], catalog: &Catalog, now_us: i64) -> Result<Vec<Plan>, SqlError> {
    let script = split::split(text)?;
    if script.is_ddl {
        return Ok(vec![Plan::Ddl(text.to_owned())]);
    }
    if script.placeholders != params.len() {
        return Err(SqlError::anywhere(format!(
            "the statement has {} parameters, {} values were given",
            script.placeholders,
            params.len()
        )));
    }
    let given = Given { params, now_us };
    script.statements.into_iter().map(|statement| plan_one(statement, given, catalog)).collect()
}

/// Whether every statement of a text is a query, by its first word. A text that can't be read changes
/// nothing, either.
pub fn only_reads(text: &str) -> bool {
    split::split(text).map_or(true, |script| {
        !script.is_ddl
            && script.statements.iter().all(|statement| split::is_word(&statement.tokens[0].token, "SELECT"))
    })
}

fn plan_one(statement: split::Piece, given: Given<'_>, catalog: &Catalog) -> Result<Plan, SqlError> {
    let position = statement.position;
    let mut parser = Parser::new(&GenericDialect {})
        .with_recursion_limit(split::NESTING_MAX)
        .with_tokens_with_locations(statement.tokens);
    let parsed = parser.parse_statement().map_err(parse_error)?;
    let next = parser.peek_token();
    if next.token != Token::EOF {
        return Err(SqlError::at_span(next.span, format!("unexpected {}", next.token)));
    }
    match &parsed {
        Statement::Query(query) => Ok(Plan::Select(Box::new(select::plan(query, given, catalog)?))),
        Statement::Insert(insert) => {
            let plan = insert::plan(insert, statement.is_upsert, given, catalog)?;
            Ok(Plan::Write(WritePlan::Insert(plan)))
        }
        Statement::Update { .. } => changes(change::plan_update(&parsed, given, catalog)),
        Statement::Delete(delete) => changes(change::plan_delete(delete, given, catalog)),
        Statement::Truncate { .. } => changes(change::plan_truncate(&parsed, given, catalog)),
        _ => Err(SqlError::at(position, "expected SELECT, INSERT, UPSERT, UPDATE, DELETE, TRUNCATE or DDL")),
    }
}

fn changes(plan: Result<ChangePlan, SqlError>) -> Result<Plan, SqlError> {
    Ok(Plan::Write(WritePlan::Change(plan?)))
}

/// The parser tells the place at the end of its message.
fn parse_error(error: ParserError) -> SqlError {
    match error {
        ParserError::TokenizerError(message) | ParserError::ParserError(message) => {
            SqlError::from_parser(&message)
        }
        ParserError::RecursionLimitExceeded => SqlError::anywhere("the statement is nested too deeply"),
    }
}
