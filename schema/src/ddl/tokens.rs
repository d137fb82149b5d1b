//! A cursor over the tokens of a DDL text. Knows no statement.

use sqlparser::tokenizer::{Token, Word};

use super::{DdlError, DdlWarning, Position, statement::Name};
use crate::lexer::{Lexer, Locator};

/// The maximum length of a DDL text.
pub const DDL_BYTES_MAX: usize = 1 << 20;

pub(super) const NAME_BYTES_MAX: usize = 128;

/// Memory for the operands that IN, BETWEEN and CASE repeat, in all expressions of one text.
const COPIED_BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
struct Spanned {
    token: Token,
    at: Position,
    /// Byte positions in the text.
    start: usize,
    end: usize,
}

/// The tokens of a text, and how far they are read. The last one is always `EOF`.
#[derive(Debug)]
pub(super) struct Tokens<'a> {
    text: &'a str,
    tokens: Vec<Spanned>,
    next: usize,
    warnings: Vec<DdlWarning>,
    copied_bytes: usize,
    /// Whether the text changes a running server, as opposed to being a schema file or a stored catalog.
    pub(super) is_live: bool,
    /// The last construct that a materialized view would evaluate differently from a query.
    pub(super) query_mismatch: Option<DdlError>,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Result<Tokens<'a>, DdlError> {
        check_length(text)?;
        let (mut locator, mut tokens) = (Locator::new(text), Vec::new());
        for lexeme in Lexer::new(text) {
            let at = locator.position(lexeme.start);
            let token = lexeme.decode().map_err(|message| DdlError::at(at, message))?;
            tokens.push(Spanned { token, at, start: lexeme.start, end: lexeme.end() });
        }
        let at = locator.position(text.len());
        tokens.push(Spanned { token: Token::EOF, at, start: text.len(), end: text.len() });
        Ok(Tokens {
            text,
            tokens,
            next: 0,
            warnings: Vec::new(),
            copied_bytes: 0,
            is_live: false,
            query_mismatch: None,
        })
    }

    /// Accounts for a copy of an operand.
    pub(super) fn count_copy(&mut self, bytes: usize) -> Result<(), DdlError> {
        self.copied_bytes += bytes;
        if self.copied_bytes > COPIED_BYTES_MAX {
            let message = format!(
                "IN, BETWEEN and CASE expand to more than {COPIED_BYTES_MAX} bytes: shorten their operands"
            );
            return Err(DdlError::at(self.at(), message));
        }
        Ok(())
    }

    pub(super) fn warn(&mut self, at: Position, message: String) {
        self.warnings.push(DdlWarning { at, message });
    }

    pub(super) fn into_warnings(self) -> Vec<DdlWarning> {
        self.warnings
    }

    fn current(&self) -> &Spanned {
        &self.tokens[self.next]
    }

    pub(super) fn peek(&self) -> &Token {
        &self.current().token
    }

    /// The token after the next one.
    pub(super) fn peek_second(&self) -> &Token {
        self.tokens.get(self.next + 1).map_or(&Token::EOF, |spanned| &spanned.token)
    }

    /// The tokens of the statement that comes next.
    pub(super) fn statement(&self) -> impl Iterator<Item = &Token> {
        let tokens = self.tokens[self.next..].iter().map(|spanned| &spanned.token);
        tokens.take_while(|token| !matches!(token, Token::SemiColon | Token::EOF))
    }

    /// Where the next token stands.
    pub(super) fn at(&self) -> Position {
        self.current().at
    }

    pub(super) fn at_end(&self) -> bool {
        *self.peek() == Token::EOF
    }

    /// Steps over one token; the end stays the end.
    pub(super) fn skip(&mut self) {
        if !self.at_end() {
            self.next += 1;
        }
    }

    /// Steps up to the semicolon that ends the statement.
    pub(super) fn skip_statement(&mut self) {
        self.next += self.statement().count();
    }

    /// How far the tokens are read, to go back there.
    pub(super) fn mark(&self) -> usize {
        self.next
    }

    pub(super) fn rewind(&mut self, mark: usize) {
        self.next = mark;
    }

    /// The tokens that were read since the mark, in one spelling whatever blanks, comments and case they had.
    pub(super) fn normal_text_from(&self, mark: usize) -> String {
        let (mut text, mut before) = (String::new(), &Token::LParen);
        for Spanned { token, start, end, .. } in &self.tokens[mark..self.next] {
            let is_joined = matches!(before, Token::LParen | Token::Period)
                || matches!(token, Token::RParen | Token::Comma | Token::Period)
                || matches!((before, token), (Token::Word(_), Token::LParen));
            text.push_str(if is_joined { "" } else { " " });
            let written = &self.text[*start..*end];
            text.push_str(&if let Token::Word(_) = token {
                written.to_ascii_uppercase()
            } else {
                written.to_string()
            });
            before = token;
        }
        text
    }

    /// The same for a text that is stored and read again. Tokens that would run together are refused, for
    /// they could begin a string, and make statements of what is in the next one.
    pub(super) fn stored_text_from(&self, mark: usize) -> Result<String, DdlError> {
        let text = self.normal_text_from(mark);
        let spelling = |token: &Token| token.to_string().to_ascii_uppercase();
        let read = self.tokens[mark..self.next].iter().map(|read| &read.token).chain([&Token::EOF]);
        match read.map(spelling).eq(words_of(&text).iter().map(spelling)) {
            true => Ok(text),
            false => Err(DdlError::at(self.tokens[mark].at, "a point stands beside a number: take it out")),
        }
    }

    /// Where the next token begins, in bytes.
    pub(super) fn start_byte(&self) -> usize {
        self.current().start
    }

    /// The text from that byte to the end of the last token read.
    pub(super) fn text_from(&self, start: usize) -> &'a str {
        let end = self.tokens[..self.next].last().map_or(start, |spanned| spanned.end);
        self.text.get(start..end).unwrap_or_default()
    }

    pub(super) fn peek_word(&self, word: &str) -> bool {
        is_word(self.peek(), word)
    }

    pub(super) fn peek_words(&self, first: &str, second: &str) -> bool {
        self.peek_word(first) && is_word(self.peek_second(), second)
    }

    pub(super) fn peek_second_word(&self, word: &str) -> bool {
        is_word(self.peek_second(), word)
    }

    pub(super) fn accept_word(&mut self, word: &str) -> bool {
        let is_next = self.peek_word(word);
        if is_next {
            self.skip();
        }
        is_next
    }

    pub(super) fn accept(&mut self, token: &Token) -> bool {
        let is_next = self.peek() == token;
        if is_next {
            self.skip();
        }
        is_next
    }

    pub(super) fn expect_word(&mut self, word: &str) -> Result<(), DdlError> {
        if self.accept_word(word) { Ok(()) } else { Err(self.expected(word)) }
    }

    pub(super) fn expect(&mut self, token: &Token) -> Result<(), DdlError> {
        if self.accept(token) { Ok(()) } else { Err(self.expected(&format!("`{token}`"))) }
    }

    /// A name of something, folded to upper case.
    pub(super) fn name(&mut self, of_what: &str) -> Result<Name, DdlError> {
        let written = self.name_as_written(of_what)?;
        Ok(Name { text: written.text.to_ascii_uppercase(), at: written.at })
    }

    /// A name whose case is kept.
    pub(super) fn name_as_written(&mut self, of_what: &str) -> Result<Name, DdlError> {
        let at = self.at();
        let Token::Word(Word { value, .. }) = self.peek() else {
            return Err(self.expected(of_what));
        };
        check_name(value).map_err(|rule| {
            DdlError::at(at, format!("expected {of_what}, found {}; {rule}", self.found()))
        })?;
        let text = value.clone();
        self.skip();
        Ok(Name { text, at })
    }

    /// Names joined by points, each as written: a class, a default procedure, a property. Comments between
    /// them are left out, for the name is written into DDL again.
    pub(super) fn dotted_name(&mut self, of_what: &str) -> Result<Name, DdlError> {
        let (at, mut text) = (self.at(), String::new());
        loop {
            if !matches!(self.peek(), Token::Word(_)) {
                return Err(self.expected(of_what));
            }
            let start = self.start_byte();
            self.skip();
            text.push_str(self.text_from(start));
            if !self.accept(&Token::Period) {
                return Ok(Name { text, at });
            }
            text.push('.');
        }
    }

    /// A whole number.
    pub(super) fn number(&mut self, of_what: &str) -> Result<u64, DdlError> {
        match self.peek() {
            Token::Number(digits, _) => match digits.parse() {
                Ok(number) => {
                    self.skip();
                    Ok(number)
                }
                Err(_) => Err(self.expected(of_what)),
            },
            _ => Err(self.expected(of_what)),
        }
    }

    /// `( item, … )` with at least one item; a comma before the closing bracket is let pass.
    pub(super) fn bracketed<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, DdlError>,
    ) -> Result<Vec<T>, DdlError> {
        self.expect(&Token::LParen)?;
        let mut items = vec![item(self)?];
        loop {
            if self.accept(&Token::Comma) {
                if self.accept(&Token::RParen) {
                    return Ok(items);
                }
                items.push(item(self)?);
            } else if self.accept(&Token::RParen) {
                return Ok(items);
            } else {
                return Err(self.expected("`,` or `)`"));
            }
        }
    }

    /// The error that says what should stand where the next token stands.
    pub(super) fn expected(&self, what: &str) -> DdlError {
        DdlError::at(self.at(), format!("expected {what}, found {}", self.found()))
    }

    /// The error that names what is not supported.
    pub(super) fn unsupported(&self, what: &str) -> DdlError {
        DdlError::at(self.at(), format!("{what} is not supported"))
    }

    /// The next token as a message shows it.
    pub(super) fn found(&self) -> String {
        const SHOWN_CHARACTERS_MAX: usize = 40;
        let Spanned { start, end, .. } = *self.current();
        let text = self.text.get(start..end).unwrap_or_default();
        if self.at_end() {
            "the end of the text".to_owned()
        } else if text.chars().count() > SHOWN_CHARACTERS_MAX {
            format!("`{}…`", text.chars().take(SHOWN_CHARACTERS_MAX).collect::<String>())
        } else {
            format!("`{text}`")
        }
    }
}

/// The tokens of some SQL that was read before.
pub(super) fn words_of(sql: &str) -> Vec<Token> {
    Tokens::new(sql)
        .map(|read| read.tokens.into_iter().map(|spanned| spanned.token).collect())
        .unwrap_or_default()
}

/// Names are written into DDL without quotes, so nothing in one may mean anything there. An error: the rule.
pub(super) fn check_name(text: &str) -> Result<(), String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let starts_well = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    match starts_well && text.chars().all(plain) && text.len() <= NAME_BYTES_MAX {
        true => Ok(()),
        false => Err(format!("a name is at most {NAME_BYTES_MAX} letters, digits and `_`, no digit first")),
    }
}

/// Quoted words are names, never keywords.
pub(super) fn is_word(token: &Token, wanted: &str) -> bool {
    matches!(token, Token::Word(Word { value, quote_style: None, .. }) if value.eq_ignore_ascii_case(wanted))
}

pub(super) fn check_length(text: &str) -> Result<(), DdlError> {
    if text.len() > DDL_BYTES_MAX {
        let message = format!("the text is {} bytes long; {DDL_BYTES_MAX} are allowed", text.len());
        return Err(DdlError::at(Position { line: 1, column: 1 }, message));
    }
    Ok(())
}
