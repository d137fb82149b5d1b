//! A text becomes the syntax trees of its statements, with its parameters numbered. What VoltDB writes in
//! words that the parser lacks is rewritten first. It never knows a table.

use crate::{
    ErrorKind, SqlError,
    error::Result,
    limits::{NESTING_MAX, PARAMETERS_MAX, STATEMENTS_MAX, TEXT_BYTES_MAX, WORDS_MAX},
};
use sqlparser::{
    ast,
    dialect::GenericDialect,
    parser::{Parser, ParserError},
    tokenizer::{Span, Token, TokenWithSpan, Tokenizer, Word},
};
use tollgate_schema::ddl::Position;

/// The stack that the parser may take for a query in a query: 40 KB were seen in a debug build.
const LEVEL_STACK_BYTES: usize = 64 << 10;

/// The statements of a text that is no DDL.
#[derive(Debug)]
pub struct Script {
    pub(crate) statements: Vec<Syntax>,
    pub(crate) parameters: usize,
}

/// One statement as it is written. Its parameters are `$1`, `$2`, ….
#[derive(Debug)]
pub(crate) struct Syntax {
    pub(crate) tree: ast::Statement,
    pub(crate) span: Span,
    /// It said UPSERT, a word that the parser does not know; the tree says INSERT.
    pub(crate) is_upsert: bool,
    /// EXPLAIN stood before it.
    pub(crate) is_explanation: bool,
}

impl Script {
    /// Reads a text of statements between semicolons, whose parameters are all `?` or all `$n`. `None`: it
    /// begins with DDL, which [`tollgate_schema::ddl`] reads.
    pub fn parse(text: &str) -> Result<Option<Script>> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(SqlError::new(
                ErrorKind::Limit,
                format!("the text is longer than {TEXT_BYTES_MAX} bytes"),
            ));
        }
        let mut tokens = tokenize(text)?;
        if tokens
            .iter()
            .find(|token| token.token != Token::SemiColon)
            .is_some_and(|first| is_ddl(&first.token))
        {
            return Ok(None);
        }
        let mut script = Script { statements: Vec::new(), parameters: number_parameters(&mut tokens)? };
        for tokens in
            tokens.split(|token| token.token == Token::SemiColon).filter(|tokens| !tokens.is_empty())
        {
            if is_ddl(&tokens[0].token) {
                return Err(
                    SqlError::syntax("DDL can't stand in one call with other statements").at(tokens[0].span)
                );
            }
            if script.statements.len() == STATEMENTS_MAX {
                return Err(SqlError::new(
                    ErrorKind::Limit,
                    format!("{STATEMENTS_MAX} statements are allowed"),
                ));
            }
            script.statements.push(syntax(tokens)?);
        }
        if script.statements.is_empty() {
            return Err(SqlError::syntax("there is no statement"));
        }
        Ok(Some(script))
    }

    /// How many parameters its statements have together.
    pub fn parameters(&self) -> usize {
        self.parameters
    }
}

/// Whether every statement of a text is a query, by its first word. A text that can't be read changes
/// nothing, either.
pub fn only_reads(text: &str) -> bool {
    let is_query = |tokens: &[TokenWithSpan]| {
        tokens.first().is_none_or(|TokenWithSpan { token, .. }| {
            *token == Token::LParen || is_among(token, &["SELECT", "WITH", "VALUES", "EXPLAIN"])
        })
    };
    text.len() > TEXT_BYTES_MAX
        || tokenize(text)
            .map_or(true, |tokens| tokens.split(|token| token.token == Token::SemiColon).all(is_query))
}

/// The tokens of a text without blanks and comments.
fn tokenize(text: &str) -> Result<Vec<TokenWithSpan>> {
    let mut tokens = Tokenizer::new(&GenericDialect {}, text)
        .tokenize_with_location()
        .map_err(|error| SqlError::syntax(error.message).at(Span::new(error.location, error.location)))?;
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    Ok(tokens)
}

/// Turns each `?` into `$n`, and answers how many parameters there are.
fn number_parameters(tokens: &mut [TokenWithSpan]) -> Result<usize> {
    let (mut marks, mut highest) = (0, 0);
    for TokenWithSpan { token, span } in tokens {
        let Token::Placeholder(name) = token else { continue };
        match name.strip_prefix('$').and_then(|number| number.parse::<usize>().ok()) {
            Some(number) if number > 0 && marks == 0 => highest = highest.max(number),
            None if name == "?" && highest == 0 => {
                marks += 1;
                *name = format!("${marks}");
            }
            _ => {
                return Err(SqlError::syntax(format!("{name}: parameters are all ?, or $1, $2, …")).at(*span));
            }
        }
        if marks.max(highest) > PARAMETERS_MAX {
            return Err(
                SqlError::new(ErrorKind::Limit, format!("{PARAMETERS_MAX} parameters are allowed")).at(*span)
            );
        }
    }
    Ok(marks.max(highest))
}

/// `tokens` is not empty.
fn syntax(tokens: &[TokenWithSpan]) -> Result<Syntax> {
    if let Some(token) = tokens.iter().filter(|token| is_counted(&token.token)).nth(WORDS_MAX) {
        let message = format!("more than {WORDS_MAX} words and operators");
        return Err(SqlError::new(ErrorKind::Limit, message).at(token.span));
    }
    let is_explanation = tokens.len() > 1 && is_among(&tokens[0].token, &["EXPLAIN"]);
    let mut tokens = rewrite(&enclose_first_items(&tokens[usize::from(is_explanation)..]));
    let TokenWithSpan { token: first, span } = &mut tokens[0];
    let (span, is_upsert) = (*span, is_among(first, &["UPSERT"]));
    let verbs = ["SELECT", "WITH", "VALUES", "INSERT", "UPDATE", "DELETE", "TRUNCATE"];
    if is_upsert {
        *first = Token::make_keyword("INSERT");
    } else if *first != Token::LParen && !is_among(first, &verbs) {
        let message = "expected SELECT, INSERT, UPSERT, UPDATE, DELETE, TRUNCATE, EXPLAIN or DDL";
        return Err(SqlError::syntax(message).at(span));
    }
    let is_level = |token: &&TokenWithSpan| token.token == Token::LParen || is_among(&token.token, &verbs);
    let stack_bytes = (2 + tokens.iter().filter(is_level).count().min(NESTING_MAX)) * LEVEL_STACK_BYTES;
    let mut parser =
        Parser::new(&GenericDialect {}).with_recursion_limit(NESTING_MAX).with_tokens_with_locations(tokens);
    let tree = stacker::maybe_grow(stack_bytes, 2 * stack_bytes, || parser.parse_statement())
        .map_err(parse_error)?;
    let next = parser.peek_token();
    if next.token != Token::EOF {
        return Err(SqlError::syntax(format!("unexpected {}", next.token)).at(next.span));
    }
    Ok(Syntax { tree, span, is_upsert, is_explanation })
}

/// The parser takes `IN ((SELECT …), 2)` for a query that goes on wrongly, so such a first item of a list is
/// put into a CASE.
fn enclose_first_items(tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    let token = |at: usize| tokens.get(at).map_or(&Token::EOF, |token| &token.token);
    let (mut open, mut enclosed) = (Vec::new(), vec![false; tokens.len()]);
    for at in 0..tokens.len() {
        if *token(at) == Token::LParen {
            open.push(at);
        } else if *token(at) == Token::RParen
            && let Some(first @ 2..) = open.pop()
            && is_among(token(first - 2), &["IN"])
            && *token(first - 1) == Token::LParen
            && is_among(token(first + 1), &["SELECT", "WITH"])
            && *token(at + 1) != Token::RParen
            && !is_among(
                token(at + 1),
                &["UNION", "INTERSECT", "EXCEPT", "ORDER", "LIMIT", "OFFSET", "FETCH"],
            )
        {
            (enclosed[first], enclosed[at]) = (true, true);
        }
    }
    let mut all = Vec::with_capacity(tokens.len());
    for (token, is_enclosed) in tokens.iter().zip(enclosed) {
        let word = |word| TokenWithSpan { token: Token::make_keyword(word), span: token.span };
        match (is_enclosed, &token.token) {
            (false, _) => all.push(token.clone()),
            (true, Token::LParen) => {
                all.extend([word("CASE"), word("WHEN"), word("TRUE"), word("THEN"), token.clone()])
            }
            (true, _) => all.extend([token.clone(), word("END")]),
        }
    }
    all
}

/// Says `IN ?`, `IS DISTINCT FROM`, `STARTS WITH`, `VARCHAR(n BYTES)`, `NOT MIGRATING`, `TOP ?` and
/// `VALUES ?, ?` in the parser's words.
fn rewrite(mut rest: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    let mut rewritten = Vec::with_capacity(rest.len());
    while let Some(first) = rest.first() {
        let token = |at: usize| rest.get(at).map_or(&Token::EOF, |token| &token.token);
        let is = |at: usize, word: &str| is_among(token(at), &[word]);
        let is_parameter = |at: usize| matches!(token(at), Token::Placeholder(_));
        let quantified = |op: Token, quantifier: &str, at: usize| {
            (
                at + 1,
                vec![op, Token::make_keyword(quantifier), Token::LParen, token(at).clone(), Token::RParen],
            )
        };
        let operator = |name| {
            vec![Token::make_keyword("OPERATOR"), Token::LParen, Token::make_word(name, None), Token::RParen]
        };
        let (taken, given) = match token(0) {
            _ if is(0, "NOT") && is(1, "IN") && is_parameter(2) => quantified(Token::Neq, "ALL", 2),
            _ if is(0, "IN") && is_parameter(1) => quantified(Token::Eq, "ANY", 1),
            // The parser would take all that follows these for their right side, AND and OR too.
            _ if is(0, "IS") && is(1, "DISTINCT") && is(2, "FROM") => (3, operator("distinct")),
            _ if is(0, "IS") && is(1, "NOT") && is(2, "DISTINCT") && is(3, "FROM") => {
                (4, operator("identical"))
            }
            // No row ever migrates here.
            _ if is(0, "NOT") && is(1, "MIGRATING") => (2, vec![Token::make_keyword("TRUE")]),
            _ if is(0, "VALUES") && is_parameter(1) => {
                let row = rest[1..].iter().map(|token| token.token.clone());
                (
                    rest.len(),
                    [first.token.clone(), Token::LParen]
                        .into_iter()
                        .chain(row)
                        .chain([Token::RParen])
                        .collect(),
                )
            }
            _ if is(0, "TOP") && is_parameter(1) => {
                (2, vec![first.token.clone(), Token::LParen, token(1).clone(), Token::RParen])
            }
            _ if is(0, "STARTS") && is(1, "WITH") => (2, vec![Token::CaretAt]),
            Token::Number(..)
                if is(1, "BYTES") && *token(2) == Token::RParen && ends_in_varchar(&rewritten) =>
            {
                (2, vec![first.token.clone(), Token::make_keyword("OCTETS")])
            }
            _ => (1, vec![first.token.clone()]),
        };
        rewritten.extend(given.into_iter().map(|token| TokenWithSpan { token, span: first.span }));
        rest = &rest[taken..];
    }
    rewritten
}

fn ends_in_varchar(tokens: &[TokenWithSpan]) -> bool {
    matches!(tokens, [.., name, open] if is_among(&name.token, &["VARCHAR"]) && open.token == Token::LParen)
}

/// The parser tells the place at the end of its message.
fn parse_error(error: ParserError) -> SqlError {
    let (ParserError::TokenizerError(message) | ParserError::ParserError(message)) = error else {
        return SqlError::new(ErrorKind::Limit, "the statement is nested too deeply");
    };
    let place = message.rsplit_once(" at Line: ").and_then(|(text, place)| {
        let (line, column) = place.split_once(", Column: ")?;
        Some((text, Some(Position { line: line.parse().ok()?, column: column.parse().ok()? })))
    });
    let (text, position) = place.unwrap_or((&message, None));
    let mut letters = text.chars();
    let message = letters.next().into_iter().flat_map(char::to_lowercase).chain(letters).collect();
    SqlError { kind: ErrorKind::Syntax, position, message }
}

fn is_among(token: &Token, words: &[&str]) -> bool {
    let Token::Word(Word { value, quote_style: None, .. }) = token else { return false };
    words.iter().any(|word| value.eq_ignore_ascii_case(word))
}

fn is_ddl(token: &Token) -> bool {
    is_among(token, &["CREATE", "ALTER", "DROP", "PARTITION", "DR", "EXPORT", "IMPORT"])
}

/// Whether the token can make the tree deeper.
fn is_counted(token: &Token) -> bool {
    match token {
        Token::Comma
        | Token::LParen
        | Token::RParen
        | Token::Number(..)
        | Token::SingleQuotedString(_)
        | Token::HexStringLiteral(_)
        | Token::Placeholder(_) => false,
        word => !is_among(word, &["NULL", "NOW", "CURRENT_TIMESTAMP", "DEFAULT"]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_only_reads_if_each_of_its_statements_does() {
        assert!(only_reads(
            "SELECT 1; (SELECT 2); WITH t AS (SELECT 3) SELECT * FROM t; EXPLAIN DELETE FROM t;"
        ));
        assert!(!only_reads("SELECT 1; DELETE FROM t") && !only_reads("CREATE TABLE t (a INTEGER)"));
    }
}
