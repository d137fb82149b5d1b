//! Parses `CREATE TABLE`, including constraints and `USING TTL`.

use super::{
    super::{
        DdlErrorKind, Result,
        deviation::Risk,
        statement::{Column, Constraints, CreateTable, Key, Name, Statement, TtlClause},
        tokens::Tokens,
    },
    columns,
    names::column_names,
};
use crate::catalog::Ttl;

pub(super) fn create_table(tokens: &mut Tokens<'_>) -> Result<Statement> {
    let (name, spelling) = tokens.spelled_name("a table name")?;
    if tokens.is_next(".") && tokens.is_postgresql() {
        return Err(DdlErrorKind::Unsupported
            .at(name.at, format!("schema {} is not supported; use public", name.text)));
    }

    let mut migrates = destination(tokens, &name)?;
    let (columns, Constraints { keys, checks }) = column_list(tokens)?;
    let tiered = tokens.accept("TIERED");
    let ttl = if tokens.accept("USING") { Some(ttl(tokens)?) } else { None };
    migrates |= destination(tokens, &name)?;
    Ok(Statement::CreateTable(CreateTable { name, spelling, columns, keys, checks, ttl, tiered, migrates }))
}

/// Skips an optional `{MIGRATE | EXPORT} TO {TARGET | TOPIC} name [ON change, …] [WITH [KEY (…)] [VALUE
/// (…)]]` clause. Returns `true` for MIGRATE.
pub(super) fn destination(tokens: &mut Tokens<'_>, table: &Name) -> Result<bool> {
    let at = tokens.at();
    let migrates = tokens.accept("MIGRATE");
    if !migrates && !tokens.accept("EXPORT") {
        return Ok(false);
    }

    tokens.expect("TO")?;
    if !tokens.accept("TARGET") && !tokens.accept("TOPIC") {
        return Err(tokens.expected("TOPIC or TARGET"));
    }

    let table = &table.text;
    let target = tokens.name("a target name")?.text;
    while tokens.accept("ON") || tokens.accept(",") {
        tokens.name("INSERT, DELETE, UPDATE, UPDATE_OLD or UPDATE_NEW")?;
    }

    tokens.accept("WITH");
    while tokens.accept("KEY") || tokens.accept("VALUE") {
        column_names(tokens)?;
    }

    let message = if migrates {
        format!("MIGRATE TO {target} and the TTL are ignored: rows of {table} remain until you delete them")
    } else {
        format!(
            "EXPORT TO {target} is ignored: changes to {table} are not exported; write them to a stream \
             as well"
        )
    };

    tokens.deviate(Risk::Silent, at, message);
    Ok(migrates)
}

/// Parses a parenthesized list of columns and constraints.
pub(super) fn column_list(tokens: &mut Tokens<'_>) -> Result<(Vec<Column>, Constraints)> {
    let mut columns = Vec::new();
    let mut constraints = Constraints::default();
    tokens.parenthesized_list(|tokens| list_item(tokens, &mut columns, &mut constraints))?;
    Ok((columns, constraints))
}

/// Parses one column or constraint.
pub(super) fn list_item(
    tokens: &mut Tokens<'_>,
    columns: &mut Vec<Column>,
    constraints: &mut Constraints,
) -> Result<()> {
    if begins_constraint(tokens) {
        constraint(tokens, constraints)?;
    } else {
        columns.push(columns::column(tokens, constraints)?);
    }
    Ok(())
}

pub(super) fn begins_constraint(tokens: &Tokens<'_>) -> bool {
    const WORDS: [&str; 7] = ["CONSTRAINT", "PRIMARY", "UNIQUE", "ASSUMEUNIQUE", "FOREIGN", "CHECK", "LIMIT"];

    // Most of these words are also valid column names, so check the token that follows.
    tokens.peek().is_any(&WORDS)
        && (tokens.peek_second().is("(")
            || tokens.is_next("CONSTRAINT")
            || tokens.peek_second().is("NULLS")
            || tokens.is_next("PRIMARY KEY")
            || tokens.is_next("FOREIGN KEY")
            || tokens.is_next("LIMIT PARTITION"))
}

/// Parses `[CONSTRAINT name] {PRIMARY KEY | UNIQUE | ASSUMEUNIQUE | CHECK} (…)` and appends it to
/// `constraints`. Skips an unsupported constraint.
pub(super) fn constraint(tokens: &mut Tokens<'_>, constraints: &mut Constraints) -> Result<()> {
    let at = tokens.at();
    let name = columns::constraint_name(tokens)?;
    if tokens.is_next("CHECK") {
        constraints.checks.push(columns::check(tokens, name, &[])?);
        return Ok(());
    }
    if tokens.peek().is_any(&["FOREIGN", "LIMIT"]) {
        columns::skip_constraint(tokens, &[]);
        return Ok(());
    }

    let Some(kind) = columns::key_kind(tokens)? else {
        return Err(tokens.expected("PRIMARY KEY, UNIQUE or ASSUMEUNIQUE"));
    };

    let nulls_distinct = columns::nulls_distinct(tokens, kind);
    let dialect = tokens.dialect;
    constraints.keys.push(Key { kind, nulls_distinct, dialect, name, columns: column_names(tokens)?, at });
    Ok(())
}

/// Parses `TTL n [unit] ON COLUMN c [BATCH_SIZE n] [MAX_FREQUENCY n]` after `USING`.
pub(super) fn ttl(tokens: &mut Tokens<'_>) -> Result<TtlClause> {
    const UNITS: [(&str, i64); 4] = [("SECOND", 1), ("MINUTE", 60), ("HOUR", 3600), ("DAY", 86_400)];

    tokens.expect("TTL")?;
    let at = tokens.at();
    let period = tokens.number("a number")?;

    let unit = UNITS.into_iter().find(|(unit, _)| tokens.accept(unit) || tokens.accept(&format!("{unit}S")));
    let unit_us = unit.map_or(1, |(_, seconds)| seconds) * 1_000_000;
    if unit.is_none() && !tokens.is_next("ON") {
        return Err(tokens.expected("SECONDS, MINUTES, HOURS, DAYS or ON"));
    }

    tokens.expect("ON")?;
    tokens.expect("COLUMN")?;
    let column = tokens.name("a column name")?;
    let (mut batch_size, mut max_frequency) = Ttl::DEFAULT_PACE;

    loop {
        if tokens.accept("BATCH_SIZE") {
            batch_size = positive(tokens)?;
        } else if tokens.accept("MAX_FREQUENCY") {
            max_frequency = positive(tokens)?;
        } else {
            let cut_policies = Vec::new();
            return Ok(TtlClause { period, unit_us, at, column, batch_size, max_frequency, cut_policies });
        }
    }
}

fn positive(tokens: &mut Tokens<'_>) -> Result<u32> {
    let error = tokens.expected("a positive integer");
    match u32::try_from(tokens.number("a positive integer")?) {
        Ok(number) if number > 0 => Ok(number),
        _ => Err(error),
    }
}
