//! Parses `CREATE VIEW`. An aggregation over a single table or stream becomes a materialized view. Any other
//! query is stored as text and becomes a virtual view.

use super::{
    super::{
        Dialect, Result,
        deviation::Risk,
        statement::{CreateQueryView, CreateView, Expr, ExprKind, Item, Name, Statement},
        tokens::{Tokens, mixed_case},
    },
    expression::expression,
    names::column_names,
    table,
};

/// Parses `name [(columns)] [USING POSTGRESQL] AS query`. If `is_virtual` is set, it is not materialized.
pub(super) fn create_view(tokens: &mut Tokens<'_>, is_virtual: bool) -> Result<Statement> {
    let name = tokens.name("a view name")?;
    table::destination(tokens, &name)?;
    let column_names = if tokens.is_next("(") { column_names(tokens)? } else { Vec::new() };
    let is_marked = is_virtual && tokens.accept("USING POSTGRESQL");
    let dialect = if is_marked { Dialect::PostgreSql } else { tokens.dialect };

    tokens.expect("AS")?;
    if !tokens.is_next("SELECT") && !tokens.is_next("WITH") && !tokens.is_next("(") {
        return Err(tokens.expected("SELECT"));
    }

    let mark = tokens.mark();
    let start = tokens.start_byte();
    let reason = if is_virtual {
        None
    } else {
        match materialized_view(tokens, name.clone(), column_names.clone()) {
            Ok(view) => return Ok(Statement::CreateView(view)),
            Err(reason) => Some(reason),
        }
    };

    tokens.rewind(mark);
    tokens.skip_statement();
    let sql = tokens.text_from(start).to_owned();
    Ok(Statement::CreateQueryView(CreateQueryView { name, column_names, sql, reason, dialect }))
}

/// Parses `SELECT items FROM source [WHERE …] [GROUP BY groups]`.
fn materialized_view(tokens: &mut Tokens<'_>, name: Name, column_names: Vec<Name>) -> Result<CreateView> {
    let start = tokens.start_byte();
    tokens.query_mismatch = None;
    if tokens.is_postgresql()
        && tokens.statement().any(|token| token.is("CAST") || mixed_case(token).is_some())
    {
        return Err(tokens.unsupported("a cast or a mixed-case name in a materialized view"));
    }

    tokens.expect("SELECT")?;
    if tokens.is_next("DISTINCT") {
        return Err(tokens.unsupported("SELECT DISTINCT in a materialized view (use GROUP BY instead)"));
    }

    let items = comma_separated(tokens, item)?;
    tokens.expect("FROM")?;
    let source = tokens.name("a table or stream name")?;
    let source_alias = source_alias(tokens)?;

    let mut filter = Vec::new();
    if tokens.accept("WHERE") {
        filter = match expression(tokens)? {
            Expr { kind: ExprKind::And(conditions), .. } => conditions,
            condition => vec![condition],
        };
    }

    let mut groups = Vec::new();
    if tokens.accept("GROUP") {
        tokens.expect("BY")?;
        groups = comma_separated(tokens, expression)?;
    }

    let sql = tokens.text_from(start).to_owned();
    if tokens.accept("USING") {
        let at = table::ttl(tokens)?.at;
        tokens.deviate(
            Risk::Silent,
            at,
            format!("the TTL of view {} is ignored: its groups do not expire", name.text),
        );
    }
    if !matches!(tokens.peek().text, ";" | "") {
        return Err(tokens.unsupported(&format!("{} in a materialized view", tokens.found())));
    }

    if let Some(mismatch) = tokens.query_mismatch.take() {
        return Err(mismatch);
    }

    Ok(CreateView {
        name,
        column_names,
        items,
        source,
        source_alias,
        filter,
        groups,
        sql,
        dialect: tokens.dialect,
    })
}

pub(super) fn comma_separated<T>(
    tokens: &mut Tokens<'_>,
    mut parse_item: impl FnMut(&mut Tokens<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    let mut all = vec![parse_item(tokens)?];
    while tokens.accept(",") {
        all.push(parse_item(tokens)?);
    }
    Ok(all)
}

fn source_alias(tokens: &mut Tokens<'_>) -> Result<Option<Name>> {
    const JOINS: [&str; 6] = ["JOIN", "INNER", "LEFT", "RIGHT", "FULL", "CROSS"];
    const CLAUSES: [&str; 6] = ["WHERE", "GROUP", "HAVING", "ORDER", "LIMIT", "UNION"];

    let has_alias = tokens.accept("AS")
        || tokens.peek().is_name() && !JOINS.iter().chain(&CLAUSES).any(|word| tokens.is_next(word));
    let alias = if has_alias { Some(tokens.name("an alias")?) } else { None };
    if tokens.is_next(",") || tokens.peek().is_any(&JOINS) {
        return Err(tokens.unsupported("a materialized view over more than one table"));
    }

    Ok(alias)
}

/// Parses a SELECT item: an expression with an optional alias.
fn item(tokens: &mut Tokens<'_>) -> Result<Item> {
    let expr = expression(tokens)?;
    let has_alias = tokens.accept("AS") || (tokens.peek().is_name() && !tokens.is_next("FROM"));
    let alias = if has_alias { Some(tokens.name("an alias")?) } else { None };
    Ok(Item { expr, alias })
}
