//! Parses `CREATE INDEX`, including expression indexes and partial indexes.

use sqlparser::tokenizer::Token;

use super::{
    super::{
        DdlError,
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
pub(super) fn create_index(tokens: &mut Tokens<'_>, unique: Option<KeyKind>) -> Result<Statement, DdlError> {
    let is_unnamed = tokens.is_postgresql() && tokens.peek_word("ON");
    let name = (!is_unnamed).then(|| tokens.name("an index name")).transpose()?;
    tokens.expect_word("ON")?;
    let table = tokens.name("a table or view name")?;
    if tokens.is_postgresql() && tokens.accept_word("USING") && !tokens.accept_word("BTREE") {
        return Err(tokens.unsupported(&format!("the index method {}", tokens.found())));
    }
    let start = tokens.mark();
    let (mut columns, mut mentioned, mut is_plain) = (Vec::new(), Vec::new(), true);
    tokens.parenthesized_list(|tokens| {
        let part = tokens.mark();
        if let Ok(column) = tokens.name("a column name") {
            skip_direction(tokens);
            if matches!(tokens.peek(), Token::Comma | Token::RParen) {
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
    if tokens.accept_word("WHERE") {
        is_plain = false;
        skip_expression(tokens, &mut mentioned)?;
    }
    text += if nulls_distinct { " NULLS DISTINCT " } else { " " };
    let text = (text + &tokens.stored_text_from(filter_start)?).trim_end().to_owned();
    let name = name.unwrap_or_else(|| {
        let parts =
            Vec::from_iter([&table].into_iter().chain(&columns).chain(&mentioned).map(|it| &*it.text));
        Name { text: format!("{:.59}_IDX", parts.join("_")), at: table.at }
    });
    let mut expressions =
        (!is_plain).then(|| IndexExpressions { text, mentioned, parts: Vec::new(), filter: None });
    if let Some(expressions) = expressions.as_mut().filter(|_| unique.is_some()) {
        // Expressions are evaluated only for unique indexes, so only those need to be fully parsed.
        tokens.rewind(start);
        expressions.parts =
            tokens.parenthesized_list(|tokens| expression(tokens).inspect(|_| skip_direction(tokens)))?;
        tokens.rewind(filter_start);
        expressions.filter = tokens.accept_word("WHERE").then(|| expression(tokens)).transpose()?;
    }
    Ok(Statement::CreateIndex(CreateIndex { name, table, columns, expressions, unique, nulls_distinct }))
}

/// Skips ASC or DESC. Every index can be scanned in both directions.
fn skip_direction(tokens: &mut Tokens<'_>) {
    let _ = tokens.accept_word("ASC") || tokens.accept_word("DESC");
}

/// Skips an expression without validating its functions, and collects the columns it refers to.
fn skip_expression(tokens: &mut Tokens<'_>, columns: &mut Vec<Name>) -> Result<(), DdlError> {
    let (start, mut depth) = (tokens.mark(), 0_usize);
    loop {
        match tokens.peek() {
            Token::Comma | Token::RParen | Token::SemiColon | Token::EOF if depth == 0 => break,
            Token::SemiColon | Token::EOF => return Err(tokens.expected("`)`")),
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            Token::Word(_) if matches!(tokens.peek_second(), Token::LParen | Token::Period) => {}
            Token::Word(_) if !KEYWORDS.split(' ').any(|word| tokens.peek_word(word)) => {
                columns.push(tokens.name("a column name")?);
                continue;
            }
            _ => {}
        }
        tokens.skip();
    }
    if tokens.mark() == start { Err(tokens.expected("a column or an expression")) } else { Ok(()) }
}
