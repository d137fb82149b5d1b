//! A token cursor for the statements that a session parses itself, such as SET, FETCH and COPY.

use crate::error::{Error, Result, code};
use std::ops::Range;
use tollgate_schema::lexer::{Kind, Lexer, Token};

#[derive(Clone)]
pub(crate) struct Tokens<'a>(Lexer<'a>);

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        self.0.next()
    }
}

impl<'a> Tokens<'a> {
    pub(crate) fn new(text: &'a str) -> Tokens<'a> {
        Tokens(Lexer::new(text))
    }

    pub(crate) fn peek(&self) -> Option<Token<'a>> {
        self.0.peek()
    }

    /// Consumes the space-separated `words` if they all come next, and returns whether they did.
    pub(crate) fn accept(&mut self, words: &str) -> bool {
        let mut ahead = self.clone();
        let is_match = words.split(' ').all(|word| ahead.next().is_some_and(|token| token.is(word)));
        if is_match {
            *self = ahead;
        }
        is_match
    }

    pub(crate) fn accept_any(&mut self, choices: &[&str]) -> bool {
        choices.iter().any(|words| self.accept(words))
    }

    pub(crate) fn expect(&mut self, words: &str) -> Result<()> {
        if self.accept(words) { Ok(()) } else { Err(self.expected(&words.to_uppercase())) }
    }

    /// Consumes a name or an option value.
    pub(crate) fn value(&mut self, description: &str) -> Result<String> {
        let token = self
            .peek()
            .filter(|token| !matches!(token.kind, Kind::Symbol | Kind::Parameter | Kind::Unterminated))
            .ok_or_else(|| self.expected(description))?;
        self.0.seek(token.end());
        Ok(token.value())
    }

    /// Consumes tokens through the `)` that matches the `(` just read, and returns the byte range between
    /// them.
    pub(crate) fn enclosed(&mut self) -> Result<Range<usize>> {
        let (start, mut depth) = (self.0.offset(), 1);
        let close = self.find(|token| {
            depth += i32::from(token.is("(")) - i32::from(token.is(")"));
            depth == 0
        });
        close.map(|close| start..close.start).ok_or_else(|| self.expected(")"))
    }

    /// Consumes the remaining input and returns its byte range.
    pub(crate) fn rest(&mut self) -> Range<usize> {
        let rest = self.0.offset()..self.0.text().len();
        self.0.seek(rest.end);
        rest
    }

    pub(crate) fn expected(&self, description: &str) -> Error {
        let next = self.peek();
        let found = next.map_or("end of input".to_string(), |token| format!("{:.40}", token.text));
        let before = &self.0.text()[..next.map_or(self.0.text().len(), |token| token.start)];
        let error = Error::new(code::SYNTAX, format!("expected {description}, found {found}"));
        Error { position: Some(before.chars().count() + 1), ..error }
    }
}
