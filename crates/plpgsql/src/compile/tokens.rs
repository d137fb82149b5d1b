//! Tokenizes PL/pgSQL, and finds where the SQL inside a statement ends.

use super::{Cursor, Result};
use tollgate_schema::{
    ddl::Position,
    lexer::{Kind, Lexer, SyntaxError, Token},
    plpgsql::Fragment,
};
use tollgate_sql::SqlError;

/// Returns the name that an identifier stands for.
pub(super) fn name_of(token: Token<'_>) -> String {
    if token.kind == Kind::Word { token.text.to_ascii_lowercase() } else { token.value() }
}

/// Creates a syntax error that points to `token`.
pub(super) fn error_at(token: Token<'_>, message: impl Into<String>) -> SqlError {
    SqlError::at_token(token, message.into())
}

/// Positions an error at `token`.
pub(super) fn locate(token: Token<'_>, error: SqlError) -> SqlError {
    SqlError { position: Some(token.at), ..error }
}

/// Splits source text into tokens, followed by an empty one that marks the end.
pub(super) fn tokenize(Fragment { text, at: origin }: &Fragment) -> Result<Vec<Token<'_>>> {
    let mut lexer = Lexer::new(text);
    let mut tokens = Vec::new();
    loop {
        let mut token = lexer.next().unwrap_or_else(|| lexer.end_token());
        // SQL has no `..`, and would read `1..9` as two numbers.
        if text[token.start..].starts_with("..") {
            token.text = "..";
        } else if token.kind == Kind::Number && text[token.end() - 1..].starts_with("..") {
            token.text = token.text.trim_end_matches('.');
        }
        lexer.seek(token.end());

        token.at = match token.at {
            Position { line: 1, column } => Position { column: origin.column + column - 1, ..*origin },
            Position { line, column } => Position { line: origin.line + line - 1, column },
        };
        token.check::<SqlError>()?;
        tokens.push(token);
        if token.text.is_empty() {
            return Ok(tokens);
        }
    }
}

/// Returns the indexes of the tokens that are outside parentheses, brackets and CASE expressions, up to and
/// including the first semicolon.
pub(super) fn top_level<'t>(tokens: &'t [Token<'_>]) -> impl Iterator<Item = usize> + 't {
    let mut brackets = 0;
    let mut cases = 0;
    let is_outside = move |index: &usize| {
        match &tokens[*index] {
            token if token.is_any(&["(", "["]) => brackets += 1,
            token if token.is_any(&[")", "]"]) && brackets > 0 => brackets -= 1,
            token if token.is(";") => return true,
            _ if brackets > 0 || tokens[..*index].last().is_some_and(|last| last.is_any(&[".", "AS"])) => {}
            token if token.is("CASE") => cases += 1,
            token if token.is("END") && cases > 0 => cases -= 1,
            _ => return cases == 0,
        }

        false
    };

    (0..tokens.len()).take_while(|index| *index == 0 || !tokens[index - 1].is(";")).filter(is_outside)
}

pub(super) fn expect_assignment(cursor: &mut Cursor<'_>) -> Result<()> {
    if cursor.accept("=") { Ok(()) } else { cursor.expect(":=") }
}

pub(super) fn take_name(cursor: &mut Cursor<'_>, description: &str) -> Result<String> {
    let is_valid =
        cursor.peek().is_name() && cursor.peek().text.len() <= tollgate_sql::limits::NAME_BYTES_MAX;
    if is_valid { Ok(name_of(cursor.take())) } else { Err(cursor.expected(description)) }
}

/// Consumes at least one token, up to the end of the statement or one of `ends` at the top level.
pub(super) fn take_until<'a>(
    cursor: &mut Cursor<'a>,
    ends: &[&str],
    description: &str,
) -> Result<&'a [Token<'a>]> {
    let tokens = cursor.rest;
    let is_end = |index: &usize| tokens[*index].is_any(ends) || tokens[*index].is_any(&[";", "", "END", ")"]);
    let (taken, rest) = tokens.split_at(top_level(tokens).find(is_end).unwrap_or(tokens.len()));
    cursor.rest = rest;
    if taken.is_empty() { Err(cursor.expected(description)) } else { Ok(taken) }
}
