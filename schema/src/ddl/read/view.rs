//! `CREATE VIEW`: one table or stream, grouped; or any other query, which is kept as text.

use sqlparser::tokenizer::Token;

use super::{
    super::{
        DdlError,
        statement::{CreateQueryView, CreateView, Expr, ExprKind, Item, Name, Statement},
        tokens::Tokens,
    },
    expression::expression,
    names::column_names,
    table,
};

/// `name [(columns)] AS query`. `is_virtual`: it is not to be stored even if it could be.
pub(super) fn create_view(tokens: &mut Tokens<'_>, is_virtual: bool) -> Result<Statement, DdlError> {
    let name = tokens.name("a view's name")?;
    table::destination(tokens, &name)?;
    let column_names = if *tokens.peek() == Token::LParen { column_names(tokens)? } else { Vec::new() };
    tokens.expect_word("AS")?;
    if !tokens.peek_word("SELECT") && !tokens.peek_word("WITH") && *tokens.peek() != Token::LParen {
        return Err(tokens.expected("SELECT"));
    }
    let (mark, start) = (tokens.mark(), tokens.start_byte());
    let reason = match (!is_virtual).then(|| stored_view(tokens, name.clone(), column_names.clone())) {
        Some(Ok(view)) => return Ok(Statement::CreateView(view)),
        Some(Err(reason)) => Some(reason),
        None => None,
    };
    tokens.rewind(mark);
    tokens.skip_statement();
    let sql = tokens.text_from(start).to_owned();
    Ok(Statement::CreateQueryView(CreateQueryView { name, column_names, sql, reason }))
}

/// `SELECT items FROM source [WHERE …] [GROUP BY groups]`.
fn stored_view(tokens: &mut Tokens<'_>, name: Name, column_names: Vec<Name>) -> Result<CreateView, DdlError> {
    let start = tokens.start_byte();
    tokens.query_mismatch = None;
    tokens.expect_word("SELECT")?;
    if tokens.peek_word("DISTINCT") {
        return Err(tokens
            .unsupported("SELECT DISTINCT in a stored view (GROUP BY without an aggregate says the same)"));
    }
    let items = comma_separated(tokens, item)?;
    tokens.expect_word("FROM")?;
    let source = tokens.name("a table's or a stream's name")?;
    let source_alias = source_alias(tokens)?;
    let filter = match tokens.accept_word("WHERE").then(|| expression(tokens)).transpose()? {
        Some(Expr { kind: ExprKind::And(conditions), .. }) => conditions,
        condition => condition.into_iter().collect(),
    };
    let mut groups = Vec::new();
    if tokens.accept_word("GROUP") {
        tokens.expect_word("BY")?;
        groups = comma_separated(tokens, expression)?;
    }
    let sql = tokens.text_from(start).to_owned();
    if tokens.accept_word("USING") {
        let at = table::ttl(tokens)?.at;
        tokens.warn(at, format!("the TTL of the view {} is passed over: its groups stay", name.text));
    }
    if !matches!(tokens.peek(), Token::SemiColon | Token::EOF) {
        return Err(tokens.unsupported(&format!("{} in a stored view", tokens.found())));
    }
    match tokens.query_mismatch.take() {
        Some(mismatch) if tokens.is_live => return Err(mismatch),
        // Schema files are read again at every start, and their existing views must stay materialized.
        Some(mismatch) => tokens.warn(name.at, mismatch.message),
        None => {}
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
        is_live: tokens.is_live,
    })
}

fn comma_separated<T>(
    tokens: &mut Tokens<'_>,
    mut one: impl FnMut(&mut Tokens<'_>) -> Result<T, DdlError>,
) -> Result<Vec<T>, DdlError> {
    let mut all = vec![one(tokens)?];
    while tokens.accept(&Token::Comma) {
        all.push(one(tokens)?);
    }
    Ok(all)
}

fn source_alias(tokens: &mut Tokens<'_>) -> Result<Option<Name>, DdlError> {
    const JOINS: [&str; 6] = ["JOIN", "INNER", "LEFT", "RIGHT", "FULL", "CROSS"];
    const CLAUSES: [&str; 6] = ["WHERE", "GROUP", "HAVING", "ORDER", "LIMIT", "UNION"];
    let has_alias = tokens.accept_word("AS")
        || matches!(tokens.peek(), Token::Word(_))
            && !JOINS.iter().chain(&CLAUSES).any(|word| tokens.peek_word(word));
    let alias = has_alias.then(|| tokens.name("an alias")).transpose()?;
    if *tokens.peek() == Token::Comma || JOINS.iter().any(|word| tokens.peek_word(word)) {
        return Err(tokens.unsupported("a stored view over more than one table"));
    }
    Ok(alias)
}

/// An expression and its alias.
fn item(tokens: &mut Tokens<'_>) -> Result<Item, DdlError> {
    let expr = expression(tokens)?;
    let has_alias =
        tokens.accept_word("AS") || (matches!(tokens.peek(), Token::Word(_)) && !tokens.peek_word("FROM"));
    let alias = if has_alias { Some(tokens.name("an alias")?) } else { None };
    Ok(Item { expr, alias })
}
