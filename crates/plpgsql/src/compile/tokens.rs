//! Tokens with their source positions, and a cursor over them.

use super::Result;
use tollgate_schema::{
    ddl::Position,
    lexer::{self, Kind, Lexer, Locator},
    plpgsql::Fragment,
};
use tollgate_sql::SqlError;

#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    lexeme: lexer::Token<'a>,
    pub(super) at: Position,
}

impl<'a> std::ops::Deref for Token<'a> {
    type Target = lexer::Token<'a>;

    fn deref(&self) -> &lexer::Token<'a> {
        &self.lexeme
    }
}

impl Token<'_> {
    pub(super) fn is_name(&self) -> bool {
        matches!(self.kind, Kind::Word | Kind::QuotedName)
    }

    /// Returns the name that an identifier stands for.
    pub(super) fn name(&self) -> String {
        if self.kind == Kind::Word { self.text.to_ascii_lowercase() } else { self.value() }
    }

    pub(super) fn error(&self, message: impl Into<String>) -> SqlError {
        self.locate(SqlError::syntax(message))
    }

    /// Positions an error at this token.
    pub(super) fn locate(&self, error: SqlError) -> SqlError {
        SqlError { position: Some(self.at), ..error }
    }
}

/// Splits source text into tokens, followed by an empty one that marks the end.
pub(super) fn tokenize(Fragment { text, at: origin }: &Fragment) -> Result<Vec<Token<'_>>> {
    let (mut lexer, mut locator, mut tokens) = (Lexer::new(text), Locator::new(text), Vec::new());
    loop {
        let mut lexeme =
            lexer.next().unwrap_or(lexer::Token { kind: Kind::Symbol, text: "", start: text.len() });
        // SQL has no `..`, and would read `1..9` as two numbers.
        if text[lexeme.start..].starts_with("..") {
            lexeme.text = "..";
        } else if lexeme.kind == Kind::Number && text[lexeme.end() - 1..].starts_with("..") {
            lexeme.text = lexeme.text.trim_end_matches('.');
        }
        lexer.seek(lexeme.end());
        let at = match locator.position(lexeme.start) {
            Position { line: 1, column } => Position { column: origin.column + column - 1, ..*origin },
            Position { line, column } => Position { line: origin.line + line - 1, column },
        };
        let token = Token { lexeme, at };
        if matches!(token.kind, Kind::Unterminated | Kind::String | Kind::QuotedName) {
            token.decode().map_err(|message| token.error(message))?;
        }
        tokens.push(token);
        if token.text.is_empty() {
            return Ok(tokens);
        }
    }
}

/// Returns the indexes of the tokens that are outside parentheses, brackets and CASE expressions, up to and
/// including the first semicolon.
pub(super) fn top_level<'t>(tokens: &'t [Token<'_>]) -> impl Iterator<Item = usize> + 't {
    let (mut brackets, mut cases) = (0, 0);
    let is_outside = move |at: &usize| {
        match &tokens[*at] {
            token if token.is_any(&["(", "["]) => brackets += 1,
            token if token.is_any(&[")", "]"]) && brackets > 0 => brackets -= 1,
            token if token.is(";") => return true,
            _ if brackets > 0 || tokens[..*at].last().is_some_and(|last| last.is_any(&[".", "AS"])) => {}
            token if token.is("CASE") => cases += 1,
            token if token.is("END") && cases > 0 => cases -= 1,
            _ => return cases == 0,
        }
        false
    };
    (0..tokens.len()).take_while(|at| *at == 0 || !tokens[at - 1].is(";")).filter(is_outside)
}

/// The unread part of a token list.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a> {
    pub(super) rest: &'a [Token<'a>],
    end: Token<'a>,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(tokens: &'a [Token<'a>]) -> Cursor<'a> {
        let lexeme = lexer::Token { kind: Kind::Symbol, text: "", start: 0 };
        Cursor {
            rest: tokens,
            end: Token { lexeme, at: tokens.last().map(|last| last.at).unwrap_or_default() },
        }
    }

    pub(super) fn peek(&self) -> Token<'a> {
        self.ahead(0)
    }

    pub(super) fn ahead(&self, distance: usize) -> Token<'a> {
        self.rest.get(distance).copied().unwrap_or(self.end)
    }

    pub(super) fn take(&mut self) -> Token<'a> {
        self.rest.split_off_first().copied().unwrap_or(self.end)
    }

    /// Consumes space-separated keywords or symbols, if they all follow.
    pub(super) fn accept(&mut self, words: &str) -> bool {
        let mut ahead = *self;
        let is_next = words.split(' ').all(|word| ahead.take().is(word));
        if is_next {
            *self = ahead;
        }
        is_next
    }

    /// Consumes one of `choices` and returns its index.
    pub(super) fn choose(&mut self, choices: &[&str]) -> Option<usize> {
        choices.iter().position(|words| self.accept(words))
    }

    pub(super) fn expect(&mut self, words: &str) -> Result<()> {
        if self.accept(words) { Ok(()) } else { Err(self.expected(&format!("`{words}`"))) }
    }

    pub(super) fn expect_assignment(&mut self) -> Result<()> {
        if self.accept("=") { Ok(()) } else { self.expect(":=") }
    }

    pub(super) fn expect_end(&self) -> Result<()> {
        if self.peek().is("") {
            Ok(())
        } else {
            Err(self.peek().error(format!("unexpected `{:.40}`", self.peek().text)))
        }
    }

    pub(super) fn expected(&self, description: &str) -> SqlError {
        self.peek().error(match self.peek().text {
            "" => format!("expected {description}, found end of input"),
            text => format!("expected {description}, found `{text:.40}`"),
        })
    }

    pub(super) fn name(&mut self, description: &str) -> Result<String> {
        let is_valid =
            self.peek().is_name() && self.peek().text.len() <= tollgate_sql::limits::NAME_BYTES_MAX;
        if is_valid { Ok(self.take().name()) } else { Err(self.expected(description)) }
    }

    /// Consumes at least one token, up to the end of the statement or one of `ends` at the top level.
    pub(super) fn until(&mut self, ends: &[&str], description: &str) -> Result<&'a [Token<'a>]> {
        let is_end =
            |at: &usize| self.rest[*at].is_any(ends) || self.rest[*at].is_any(&[";", "", "END", ")"]);
        let (taken, rest) = self.rest.split_at(top_level(self.rest).find(is_end).unwrap_or(self.rest.len()));
        self.rest = rest;
        if taken.is_empty() { Err(self.expected(description)) } else { Ok(taken) }
    }
}
