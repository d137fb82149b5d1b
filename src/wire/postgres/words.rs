//! A text of SQL as far as a session has to understand it: where its statements end, and their words. It
//! never knows: the grammar of a query, which is the engine's.

use super::error::{Error, Result, code};
use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A keyword, a name or a number.
    Word,
    QuotedName,
    Text,
    Sign,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'a> {
    pub(super) kind: Kind,
    /// As it is written, with its quotes.
    pub(super) text: &'a str,
    /// In bytes of the whole text.
    pub(super) start: usize,
}

impl Token<'_> {
    pub(super) fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    pub(super) fn end(&self) -> usize {
        self.start + self.text.len()
    }

    /// What it stands for: a word in lower case, anything else without its quotes.
    pub(super) fn value(&self) -> String {
        let inside = |skipped: usize| self.text.get(skipped..self.text.len() - 1).unwrap_or_default();
        match (self.kind, self.text.as_bytes()[0]) {
            (Kind::QuotedName, _) => inside(1).replace("\"\"", "\""),
            (Kind::Text, b'\'') => inside(1).replace("''", "'"),
            (Kind::Text, b'$') => {
                let tag = self.text[1..].find('$').map_or(0, |at| at + 2);
                self.text.get(tag..self.text.len() - tag).unwrap_or_default().to_string()
            }
            (Kind::Text, _) => {
                let parts = inside(2).split("\\\\").map(|part| {
                    let escapes = [("\\t", "\t"), ("\\n", "\n"), ("\\r", "\r"), ("''", "'"), ("\\'", "'")];
                    escapes.iter().fold(part.to_string(), |part, (from, to)| part.replace(from, to))
                });
                parts.collect::<Vec<_>>().join("\\")
            }
            _ => self.text.to_lowercase(),
        }
    }
}

/// The tokens of a text from some place on. What is never closed reaches to the end, where the engine
/// refuses it.
#[derive(Clone)]
pub(super) struct Tokens<'a> {
    text: &'a str,
    at: usize,
}

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// The length of what begins with a quote, which is doubled where it is meant.
fn quoted_bytes(bytes: &[u8], has_escapes: bool) -> usize {
    let mut at = 1;
    while at < bytes.len() {
        match bytes[at] {
            b'\\' if has_escapes => at += 2,
            byte if byte != bytes[0] => at += 1,
            _ if bytes.get(at + 1) == Some(&bytes[0]) => at += 2,
            _ => return at + 1,
        }
    }
    bytes.len()
}

/// The length of a comment in `/* */`, which may have others in it.
fn comment_bytes(bytes: &[u8]) -> usize {
    let (mut at, mut depth) = (2, 1);
    while depth > 0 && at < bytes.len() {
        (at, depth) = match bytes[at..] {
            [b'/', b'*', ..] => (at + 2, depth + 1),
            [b'*', b'/', ..] => (at + 2, depth - 1),
            _ => (at + 1, depth),
        };
    }
    at
}

/// The length of `$tag$…$tag$`, if that begins here.
fn dollar_quoted_bytes(text: &str) -> Option<usize> {
    let tag_bytes = text.bytes().skip(1).take_while(|&byte| is_in_word(byte)).count() + 2;
    let tag =
        text.get(..tag_bytes).filter(|tag| tag.ends_with('$') && !tag.as_bytes()[1].is_ascii_digit())?;
    Some(text[tag_bytes..].find(tag).map_or(text.len(), |at| at + 2 * tag_bytes))
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        loop {
            let (start, rest) = (self.at, &self.text[self.at..]);
            let bytes = rest.as_bytes();
            let (kind, length) = match *bytes {
                [] => return None,
                [byte, ..] if byte.is_ascii_whitespace() => (None, 1),
                [b'-', b'-', ..] => (None, rest.find(['\n', '\r']).unwrap_or(rest.len())),
                [b'/', b'*', ..] => (None, comment_bytes(bytes)),
                [b'\'', ..] => (Some(Kind::Text), quoted_bytes(bytes, false)),
                [b'e' | b'E', b'\'', ..] => (Some(Kind::Text), 1 + quoted_bytes(&bytes[1..], true)),
                [b'"', ..] => (Some(Kind::QuotedName), quoted_bytes(bytes, false)),
                [b'$', ..] => {
                    dollar_quoted_bytes(rest).map_or((Some(Kind::Sign), 1), |n| (Some(Kind::Text), n))
                }
                [byte, ..] if is_in_word(byte) => {
                    let length = bytes.iter().take_while(|&&byte| is_in_word(byte) || byte == b'$').count();
                    (Some(Kind::Word), length)
                }
                _ => (Some(Kind::Sign), 1),
            };
            self.at += length;
            if let Some(kind) = kind {
                return Some(Token { kind, text: &rest[..length], start });
            }
        }
    }
}

/// Where the statements of a text are, without their semicolons and without empty ones.
pub(super) fn statements(text: &str) -> impl Iterator<Item = Range<usize>> {
    let mut tokens = Tokens { text, at: 0 };
    std::iter::from_fn(move || {
        let first = tokens.find(|token| !token.is(";"))?;
        // The body of a procedure has semicolons of its own.
        let (has_body, mut depth, mut end) = (first.is("create") || first.is("alter"), 0_usize, first.end());
        let mut is_behind_as = false;
        for token in tokens.by_ref() {
            if token.is(";") && depth == 0 {
                break;
            } else if has_body && is_behind_as && token.is("begin") || depth > 0 && token.is("case") {
                depth += 1;
            } else if token.is("end") {
                depth = depth.saturating_sub(1);
            }
            (end, is_behind_as) = (token.end(), token.is("as"));
        }
        Some(first.start..end)
    })
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Tokens<'a> {
        Tokens { text, at: 0 }
    }

    pub(super) fn peek(&self) -> Option<Token<'a>> {
        self.clone().next()
    }

    /// Passes over these words, which blanks part, if all of them come next.
    pub(super) fn accept(&mut self, words: &str) -> bool {
        let mut ahead = self.clone();
        let is_there = words.split(' ').all(|word| ahead.next().is_some_and(|token| token.is(word)));
        if is_there {
            *self = ahead;
        }
        is_there
    }

    pub(super) fn accept_any(&mut self, choices: &[&str]) -> bool {
        choices.iter().any(|words| self.accept(words))
    }

    pub(super) fn expect(&mut self, words: &str) -> Result<()> {
        if self.accept(words) { Ok(()) } else { Err(self.expected(&words.to_uppercase())) }
    }

    /// A name, or the value of an option.
    pub(super) fn value(&mut self, what: &str) -> Result<String> {
        let token =
            self.peek().filter(|token| token.kind != Kind::Sign).ok_or_else(|| self.expected(what))?;
        self.at = token.end();
        Ok(token.value())
    }

    /// What stands between the parenthesis that was just taken and the one that closes it.
    pub(super) fn enclosed(&mut self) -> Result<Range<usize>> {
        let (start, mut depth) = (self.at, 1);
        let close = self.find(|token| {
            depth += i32::from(token.is("(")) - i32::from(token.is(")"));
            depth == 0
        });
        close.map(|close| start..close.start).ok_or_else(|| self.expected(")"))
    }

    /// Passes over all that is left, and says where it is.
    pub(super) fn rest(&mut self) -> Range<usize> {
        std::mem::replace(&mut self.at, self.text.len())..self.text.len()
    }

    pub(super) fn expected(&self, what: &str) -> Error {
        let next = self.peek();
        let found = next.map_or("the end".to_string(), |token| format!("{:.40}", token.text));
        let before = &self.text[..next.map_or(self.text.len(), |token| token.start)];
        let error = Error::new(code::SYNTAX, format!("expected {what}, found {found}"));
        Error { position: Some(before.chars().count() + 1), ..error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_semicolon_ends_a_statement_only_where_it_is_one() {
        for expected in [
            &["select ';''', \";\"", "select E'\\';'"][..],
            &["select $a$;$$;$a$, $1", "select 1 /* ; /* ; */ ; */ + -- ;\n 2"],
            &["create procedure p as begin select case when a then 1 end; delete from t; end", "end"],
            &["begin", "create table t (begin int)", "select 'never closed;"],
        ] {
            let text = format!(" ;{}", expected.join(" ;; "));
            assert_eq!(statements(&text).map(|at| &text[at]).collect::<Vec<_>>(), expected);
        }
    }
}
