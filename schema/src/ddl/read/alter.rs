//! Parses `ALTER TABLE`. Each statement makes exactly one change.

use super::{
    super::{
        Result,
        deviation::Risk,
        statement::{AlterTable, Constraints, Statement, TableChange},
        tokens::Tokens,
    },
    columns, table,
};

/// Parses `TABLE t {ADD | DROP | ALTER | SET} … [CASCADE]` after `ALTER`.
pub(super) fn alter_table(tokens: &mut Tokens<'_>) -> Result<Statement> {
    if !tokens.accept_any(&["TABLE", "STREAM"]) {
        return Err(tokens.expected("TABLE, STREAM or TASK"));
    }

    let name = tokens.name("a table name")?;
    let change = change(tokens)?;
    Ok(Statement::AlterTable(AlterTable { name, change, cascade: tokens.accept("CASCADE") }))
}

pub(super) fn change(tokens: &mut Tokens<'_>) -> Result<TableChange> {
    Ok(if tokens.accept("ADD") {
        add(tokens)?
    } else if tokens.accept("DROP") {
        drop(tokens)?
    } else if tokens.accept("ALTER") {
        alter(tokens)?
    } else if tokens.accept("SET") {
        let tiered = !tokens.accept("NOT");
        tokens.expect("TIERED")?;
        TableChange::SetTiered(tiered)
    } else {
        return Err(tokens.expected("ADD, DROP, ALTER or SET"));
    })
}

/// Parses `[COLUMN] column [BEFORE column]`, a constraint, or `USING TTL …`.
fn add(tokens: &mut Tokens<'_>) -> Result<TableChange> {
    if tokens.is_next("USING TTL") {
        return ttl(tokens);
    }

    if !tokens.accept("COLUMN") && table::begins_constraint(tokens) {
        let mut constraints = Constraints::default();
        table::constraint(tokens, &mut constraints)?;
        return Ok(TableChange::AddConstraints(constraints));
    }

    add_column(tokens)
}

pub(super) fn add_column(tokens: &mut Tokens<'_>) -> Result<TableChange> {
    let mut constraints = Constraints::default();
    let column = columns::column(tokens, &mut constraints)?;
    let before = if tokens.accept("BEFORE") { Some(tokens.name("a column name")?) } else { None };
    Ok(TableChange::AddColumn { column, constraints, before })
}

/// Parses `[COLUMN] column`, `CONSTRAINT name`, `PRIMARY KEY` or `TTL`.
fn drop(tokens: &mut Tokens<'_>) -> Result<TableChange> {
    if tokens.accept("CONSTRAINT") {
        return Ok(TableChange::DropConstraint(Some(tokens.name("a constraint name")?)));
    }
    if tokens.accept("PRIMARY") {
        tokens.expect("KEY")?;
        return Ok(TableChange::DropConstraint(None));
    }
    if tokens.accept("TTL") {
        return Ok(TableChange::SetTtl(None));
    }

    tokens.accept("COLUMN");
    Ok(TableChange::DropColumn(tokens.name("a column name")?))
}

/// Parses `[COLUMN] column` followed by a new definition or `SET …`, or parses `USING TTL …`.
fn alter(tokens: &mut Tokens<'_>) -> Result<TableChange> {
    if tokens.is_next("USING TTL") {
        return ttl(tokens);
    }

    tokens.accept("COLUMN");
    if !tokens.peek_second().is("SET") {
        let mut constraints = Constraints::default();
        let column = columns::column(tokens, &mut constraints)?;
        if constraints != Constraints::default() {
            let message = "a constraint in ALTER COLUMN is ignored: use ADD CONSTRAINT";
            tokens.deviate(Risk::Silent, column.name.at, message.to_owned());
        }

        return Ok(TableChange::AlterColumn(column));
    }

    let column = tokens.name("a column name")?;
    tokens.take();
    if tokens.accept("DEFAULT") {
        let default = if tokens.accept("NULL") { None } else { Some(columns::default(tokens)?) };
        return Ok(TableChange::SetDefault { column, default });
    }

    let is_enabled = !tokens.accept("NOT");
    if tokens.accept("PERSONAL") {
        return Ok(TableChange::SetPersonal { column, personal: is_enabled });
    }

    tokens.expect("NULL")?;
    Ok(TableChange::SetNullable { column, nullable: is_enabled })
}

/// Parses `USING TTL … [CUT WINDOWS OF 'pack.policy', …]`.
fn ttl(tokens: &mut Tokens<'_>) -> Result<TableChange> {
    tokens.expect("USING")?;
    let mut clause = table::ttl(tokens)?;

    let mut has_more = tokens.accept("CUT WINDOWS OF");
    while has_more {
        let Some(policy) = tokens.peek().plain_string() else {
            return Err(tokens.expected("a quoted policy name, such as 'shop.payments'"));
        };
        tokens.take();
        clause.cut_policies.push(policy);

        // A comma can also start the next action of the statement.
        let end = tokens.mark();
        has_more = tokens.accept(",") && tokens.peek().plain_string().is_some();
        if !has_more {
            tokens.rewind(end);
        }
    }

    Ok(TableChange::SetTtl(Some(clause)))
}
