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

    /// Passes over these words, which blanks part, if all of them come next.
    pub(crate) fn accept(&mut self, words: &str) -> bool {
        let mut ahead = self.clone();
        let is_there = words.split(' ').all(|word| ahead.next().is_some_and(|token| token.is(word)));
        if is_there {
            *self = ahead;
        }
        is_there
    }

    pub(crate) fn accept_any(&mut self, choices: &[&str]) -> bool {
        choices.iter().any(|words| self.accept(words))
    }

    pub(crate) fn expect(&mut self, words: &str) -> Result<()> {
        if self.accept(words) { Ok(()) } else { Err(self.expected(&words.to_uppercase())) }
    }

    /// A name, or the value of an option.
    pub(crate) fn value(&mut self, what: &str) -> Result<String> {
        let token = self
            .peek()
            .filter(|token| !matches!(token.kind, Kind::Symbol | Kind::Parameter | Kind::Unterminated))
            .ok_or_else(|| self.expected(what))?;
        self.0.seek(token.end());
        Ok(token.value())
    }

    /// What stands between the parenthesis that was just taken and the one that closes it.
    pub(crate) fn enclosed(&mut self) -> Result<Range<usize>> {
        let (start, mut depth) = (self.0.offset(), 1);
        let close = self.find(|token| {
            depth += i32::from(token.is("(")) - i32::from(token.is(")"));
            depth == 0
        });
        close.map(|close| start..close.start).ok_or_else(|| self.expected(")"))
    }

    /// Passes over all that is left, and says where it is.
    pub(crate) fn rest(&mut self) -> Range<usize> {
        let rest = self.0.offset()..self.0.text().len();
        self.0.seek(rest.end);
        rest
    }

    pub(crate) fn expected(&self, what: &str) -> Error {
        let next = self.peek();
        let found = next.map_or("the end".to_string(), |token| format!("{:.40}", token.text));
        let before = &self.0.text()[..next.map_or(self.0.text().len(), |token| token.start)];
        let error = Error::new(code::SYNTAX, format!("expected {what}, found {found}"));
        Error { position: Some(before.chars().count() + 1), ..error }
    }
}
