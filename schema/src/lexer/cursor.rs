//! The token cursor of the handwritten parsers: DDL, PL/pgSQL and PostgreSQL's session commands.

use super::{Kind, Lexer, Token};
use std::marker::PhantomData;

/// The maximum length of a token in an error message.
const SHOWN_CHARACTERS_MAX: usize = 40;

/// The error type of a parser.
pub trait SyntaxError {
    /// Creates a syntax error that points to `token`.
    fn at_token(token: Token<'_>, message: String) -> Self;
}

/// A sequence of tokens that is cheap to clone.
pub trait TokenSource<'a>: Clone {
    /// Removes and returns the first token.
    fn pop(&mut self) -> Option<Token<'a>>;
}

impl<'a> TokenSource<'a> for &'a [Token<'a>] {
    fn pop(&mut self) -> Option<Token<'a>> {
        self.split_off_first().copied()
    }
}

impl<'a> TokenSource<'a> for Lexer<'a> {
    fn pop(&mut self) -> Option<Token<'a>> {
        self.next()
    }
}

/// A read position in a sequence of tokens, which reports errors of type `E`. Past the last token, it returns
/// [`Kind::End`].
///
/// A `phrase` is a sequence of keywords or symbols that are separated by spaces. Its case is ignored.
#[derive(Clone, Debug)]
pub struct Cursor<'a, E, S = &'a [Token<'a>]> {
    /// The unread tokens.
    pub rest: S,
    end: Token<'a>,
    error: PhantomData<E>,
}

impl<'a, E> Cursor<'a, E> {
    /// Creates a cursor over a list of tokens.
    pub fn new(tokens: &'a [Token<'a>]) -> Self {
        let last = tokens.last().copied().unwrap_or_default();
        Cursor { rest: tokens, end: Token { kind: Kind::End, text: "", ..last }, error: PhantomData }
    }
}

impl<'a, E> Cursor<'a, E, Lexer<'a>> {
    /// Creates a cursor that reads tokens on demand, and therefore does not allocate.
    pub fn from_text(text: &'a str) -> Self {
        let lexer = Lexer::new(text);
        Cursor { end: lexer.end_token(), rest: lexer, error: PhantomData }
    }
}

impl<'a, E: SyntaxError, S: TokenSource<'a>> Cursor<'a, E, S> {
    /// Returns the next token without consuming it.
    pub fn peek(&self) -> Token<'a> {
        self.rest.clone().pop().unwrap_or(self.end)
    }

    /// Returns the token after the next one.
    pub fn peek_second(&self) -> Token<'a> {
        let mut rest = self.rest.clone();
        rest.pop();
        rest.pop().unwrap_or(self.end)
    }

    pub fn at_end(&self) -> bool {
        self.peek().kind == Kind::End
    }

    /// Consumes and returns the next token.
    pub fn take(&mut self) -> Token<'a> {
        self.rest.pop().unwrap_or(self.end)
    }

    /// Returns the tokens after `phrase`, if it comes next.
    fn after(&self, phrase: &str) -> Option<S> {
        let mut rest = self.rest.clone();
        let is_next = phrase.split(' ').all(|word| rest.pop().is_some_and(|token| token.is(word)));
        is_next.then_some(rest)
    }

    pub fn is_next(&self, phrase: &str) -> bool {
        self.after(phrase).is_some()
    }

    /// Consumes `phrase` if all of it comes next, and returns whether it did.
    pub fn accept(&mut self, phrase: &str) -> bool {
        let Some(rest) = self.after(phrase) else { return false };
        self.rest = rest;
        true
    }

    /// Consumes the first of `phrases` that comes next, and returns its index.
    pub fn choose(&mut self, phrases: &[&str]) -> Option<usize> {
        phrases.iter().position(|phrase| self.accept(phrase))
    }

    pub fn accept_any(&mut self, phrases: &[&str]) -> bool {
        self.choose(phrases).is_some()
    }

    /// Consumes `phrase`.
    ///
    /// # Errors
    /// Fails if it does not come next.
    pub fn expect(&mut self, phrase: &str) -> Result<(), E> {
        if self.accept(phrase) {
            Ok(())
        } else if phrase.starts_with(char::is_alphabetic) {
            Err(self.expected(&phrase.to_ascii_uppercase()))
        } else {
            Err(self.expected(&format!("`{phrase}`")))
        }
    }

    /// Checks that all tokens have been consumed.
    ///
    /// # Errors
    /// Fails if there is another token.
    pub fn expect_end(&self) -> Result<(), E> {
        if self.at_end() { Ok(()) } else { Err(self.expected("the end of the statement")) }
    }

    /// Creates an "expected …, found …" error at the next token.
    pub fn expected(&self, description: &str) -> E {
        E::at_token(self.peek(), format!("expected {description}, found {}", self.found()))
    }

    /// Formats the next token for use in a message.
    pub fn found(&self) -> String {
        match self.peek().text {
            "" => "end of input".to_owned(),
            text if text.chars().count() > SHOWN_CHARACTERS_MAX => {
                format!("`{text:.SHOWN_CHARACTERS_MAX$}…`")
            }
            text => format!("`{text}`"),
        }
    }
}
