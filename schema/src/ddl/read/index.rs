//! Parses `CREATE INDEX`, including expression indexes and partial indexes.

use super::{
    super::{
        Result,
        statement::{CreateIndex, IndexExpressions, KeyKind, Name, Statement},
        tokens::Tokens,
    },
    columns::nulls_distinct,
    expression::expression,
};

/// Keywords that can appear in an expression and must not be mistaken for column names.
const KEYWORDS: &str = "AND OR NOT NULL IS IN BETWEEN LIKE STARTS WITH ESCAPE CASE WHEN THEN ELSE END AS FROM FOR ASC DESC \
     DISTINCT TRUE FALSE MIGRATING START LEADING TRAILING BOTH PLACING USING OCTETS CHARACTERS BYTES YEAR \
     QUARTER MONTH WEEK DAY HOUR MINUTE SECOND MILLISECOND MILLIS MICROSECOND MICROS WEEKDAY DAY_OF_WEEK \
     DAY_OF_MONTH DAY_OF_YEAR WEEK_OF_YEAR TINYINT SMALLINT INTEGER INT BIGINT FLOAT DECIMAL VARCHAR \
     VARBINARY TIMESTAMP";

/// Parses the rest of a `CREATE [UNIQUE | ASSUMEUNIQUE] INDEX` statement.
pub(super) fn create_index(tokens: &mut Tokens<'_>, unique: Option<KeyKind>) -> Result<Statement> {
    let is_unnamed = tokens.is_postgresql() && tokens.is_next("ON");
    let name = if is_unnamed { None } else { Some(tokens.name("an index name")?) };
    tokens.expect("ON")?;

    let table = tokens.name("a table or view name")?;
    if tokens.is_postgresql() && tokens.accept("USING") && !tokens.accept("BTREE") {
        return Err(tokens.unsupported(&format!("the index method {}", tokens.found())));
    }

    let start = tokens.mark();
    let mut columns = Vec::new();
    let mut mentioned = Vec::new();
    let mut is_plain = true;
    tokens.parenthesized_list(|tokens| {
        let part = tokens.mark();
        if let Ok(column) = tokens.name("a column name") {
            skip_direction(tokens);
            if matches!(tokens.peek().text, "," | ")") {
                if is_plain {
                    columns.push(column)
                } else {
                    mentioned.push(column)
                }
                return Ok(());
            }
        }

        tokens.rewind(part);
        is_plain = false;
        skip_expression(tokens, &mut mentioned)
    })?;

    let mut text = tokens.stored_text_from(start)?;
    let nulls_distinct = unique.is_some_and(|kind| nulls_distinct(tokens, kind));
    let filter_start = tokens.mark();
    if tokens.accept("WHERE") {
        is_plain = false;
        skip_expression(tokens, &mut mentioned)?;
    }

    text += if nulls_distinct { " NULLS DISTINCT " } else { " " };
    let text = (text + &tokens.stored_text_from(filter_start)?).trim_end().to_owned();
    let name = name.unwrap_or_else(|| {
        let parts: Vec<_> =
            [&table].into_iter().chain(&columns).chain(&mentioned).map(|part| &*part.text).collect();
        Name { text: format!("{:.59}_IDX", parts.join("_")), at: table.at }
    });

    let mut expressions =
        (!is_plain).then(|| IndexExpressions { text, mentioned, parts: Vec::new(), filter: None });
    if unique.is_some()
        && let Some(expressions) = &mut expressions
    {
        // Expressions are evaluated only for unique indexes, so only those need to be fully parsed.
        tokens.rewind(start);
        tokens.query_mismatch = None;
        expressions.parts = tokens.parenthesized_list(|tokens| {
            let part = expression(tokens)?;
            skip_direction(tokens);
            Ok(part)
        })?;

        tokens.rewind(filter_start);
        if tokens.accept("WHERE") {
            expressions.filter = Some(expression(tokens)?);
        }

        if let Some(mismatch) = tokens.query_mismatch.take() {
            return Err(mismatch);
        }
    }

    Ok(Statement::CreateIndex(CreateIndex { name, table, columns, expressions, unique, nulls_distinct }))
}

/// Skips ASC or DESC. Every index can be scanned in both directions.
fn skip_direction(tokens: &mut Tokens<'_>) {
    tokens.accept_any(&["ASC", "DESC"]);
}

/// Skips an expression without validating its functions, and collects the columns it refers to.
fn skip_expression(tokens: &mut Tokens<'_>, columns: &mut Vec<Name>) -> Result<()> {
    let start = tokens.mark();
    let mut depth = 0_usize;
    loop {
        match tokens.peek().text {
            "," | ")" | ";" | "" if depth == 0 => break,
            ";" | "" => return Err(tokens.expected("`)`")),
            "(" => depth += 1,
            ")" => depth -= 1,
            _ if tokens.peek().is_name() && matches!(tokens.peek_second().text, "(" | ".") => {}
            _ if tokens.peek().is_name() && !KEYWORDS.split(' ').any(|word| tokens.is_next(word)) => {
                columns.push(tokens.name("a column name")?);
                continue;
            }
            _ => {}
        }

        tokens.take();
    }

    if tokens.mark() == start { Err(tokens.expected("a column or an expression")) } else { Ok(()) }
}
