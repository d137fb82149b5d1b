//! The token cursor used by the DDL parser.

use sqlparser::tokenizer::{Token, Word};

use super::{DdlError, DdlErrorKind, DdlWarning, Dialect, Position, statement::Name};
use crate::lexer::{Lexer, Locator};

/// The maximum size of the DDL in one script, in bytes.
pub const DDL_BYTES_MAX: usize = 1 << 20;

pub(super) const NAME_BYTES_MAX: usize = 128;

/// The memory limit per script for operands that are copied when IN, BETWEEN and CASE are expanded.
const COPIED_BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
struct Spanned {
    token: Token,
    at: Position,
    /// Byte positions in the text.
    start: usize,
    end: usize,
}

/// A token list with a read position. The last token is always `EOF`.
#[derive(Debug)]
pub(super) struct Tokens<'a> {
    text: &'a str,
    tokens: Vec<Spanned>,
    next: usize,
    warnings: Vec<DdlWarning>,
    copied_bytes: usize,
    /// Whether the DDL was sent to a running server, rather than read from a schema file or a stored catalog.
    pub(super) is_live: bool,
    pub(super) dialect: Dialect,
    /// The last construct that a materialized view would evaluate differently from a query.
    pub(super) query_mismatch: Option<DdlError>,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Result<Tokens<'a>, DdlError> {
        check_length(text)?;
        let (mut locator, mut tokens) = (Locator::new(text), Vec::new());
        for lexeme in Lexer::new(text) {
            let at = locator.position(lexeme.start);
            let token = lexeme.decode().map_err(|message| DdlErrorKind::Syntax.at(at, message))?;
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
            dialect: Dialect::VoltDb,
            query_mismatch: None,
        })
    }

    /// Charges a copied operand to the script's memory limit, and fails if the limit is exceeded.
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

    pub(super) fn is_postgresql(&self) -> bool {
        self.dialect == Dialect::PostgreSql
    }

    /// Reports a clause that is not applied as written. In PostgreSQL's dialect, this fails the script.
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

    /// Returns the token after the next one.
    pub(super) fn peek_second(&self) -> &Token {
        self.tokens.get(self.next + 1).map_or(&Token::EOF, |spanned| &spanned.token)
    }

    /// Returns the remaining tokens of the current statement.
    pub(super) fn statement(&self) -> impl Iterator<Item = &Token> {
        let tokens = self.tokens[self.next..].iter().map(|spanned| &spanned.token);
        tokens.take_while(|token| !matches!(token, Token::SemiColon | Token::EOF))
    }

    /// Returns the position of the next token.
    pub(super) fn at(&self) -> Position {
        self.current().at
    }

    pub(super) fn at_end(&self) -> bool {
        *self.peek() == Token::EOF
    }

    /// Consumes one token, unless it is `EOF`.
    pub(super) fn skip(&mut self) {
        if !self.at_end() {
            self.next += 1;
        }
    }

    /// Advances to the semicolon that ends the statement.
    pub(super) fn skip_statement(&mut self) {
        self.next += self.statement().count();
    }

    /// Returns the read position, for use with `rewind`.
    pub(super) fn mark(&self) -> usize {
        self.next
    }

    pub(super) fn rewind(&mut self, mark: usize) {
        self.next = mark;
    }

    /// Returns the text consumed since `mark`, with normalized whitespace and case, and without comments.
    pub(super) fn normalized_text_from(&self, mark: usize) -> String {
        let (mut text, mut before) = (String::new(), &Token::LParen);
        for Spanned { token, start, end, .. } in &self.tokens[mark..self.next] {
            let is_joined = matches!(before, Token::LParen | Token::Period)
                || matches!(token, Token::RParen | Token::Comma | Token::Period)
                || matches!((before, token), (Token::Word(_), Token::LParen));
            text.push_str(if is_joined { "" } else { " " });
            let source = &self.text[*start..*end];
            text.push_str(&if let Token::Word(_) = token {
                source.to_ascii_uppercase()
            } else {
                source.to_string()
            });
            before = token;
        }
        text
    }

    /// Returns normalized text that is safe to store and parse again.
    ///
    /// Fails if normalization would merge adjacent tokens. Merged tokens could change where a string literal
    /// starts, and cause its contents to be parsed as statements.
    pub(super) fn stored_text_from(&self, mark: usize) -> Result<String, DdlError> {
        let text = self.normalized_text_from(mark);
        let spelling = |token: &Token| token.to_string().to_ascii_uppercase();
        let read = self.tokens[mark..self.next].iter().map(|read| &read.token).chain([&Token::EOF]);
        match read.map(spelling).eq(tokenize(&text).iter().map(spelling)) {
            true => Ok(text),
            false => {
                Err(DdlErrorKind::Syntax
                    .at(self.tokens[mark].at, "unexpected `.` next to a number; remove it"))
            }
        }
    }

    /// Returns the byte offset of the next token.
    pub(super) fn start_byte(&self) -> usize {
        self.current().start
    }

    /// Returns the source text from byte `start` through the last consumed token.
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

    /// Consumes a sequence of keywords, or nothing if they do not all match.
    pub(super) fn accept_words(&mut self, words: &[&str]) -> bool {
        let start = self.next;
        let is_next = words.iter().all(|word| self.accept_word(word));
        if !is_next {
            self.next = start;
        }
        is_next
    }

    /// Consumes `schema.`, which may be quoted.
    pub(super) fn accept_schema(&mut self, schema: &str) -> bool {
        let is_next = matches!(self.peek(), Token::Word(word) if word.value.eq_ignore_ascii_case(schema))
            && *self.peek_second() == Token::Period;
        self.next += 2 * usize::from(is_next);
        is_next
    }

    /// Parses a table or column name. Also returns its spelling, if it is not folded to lower case for
    /// PostgreSQL clients.
    pub(super) fn spelled_name(&mut self, description: &str) -> Result<(Name, Option<String>), DdlError> {
        let name = self.name(description)?;
        if !self.accept_word("SPELLED") {
            let spelling = mixed_case(&self.tokens[self.next - 1].token).filter(|_| self.is_postgresql());
            return Ok((name, spelling.cloned()));
        }
        let spelling = self.name_as_written(description)?;
        if !spelling.text.eq_ignore_ascii_case(&name.text) {
            return Err(DdlError::at(
                spelling.at,
                format!("SPELLED can change only the case of {}", name.text),
            ));
        }
        Ok((name, Some(spelling.text)))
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

    /// Parses an identifier and folds it to upper case.
    pub(super) fn name(&mut self, description: &str) -> Result<Name, DdlError> {
        if self.is_postgresql() {
            self.accept_schema("public");
        }
        let source = self.name_as_written(description)?;
        Ok(Name { text: source.text.to_ascii_uppercase(), at: source.at })
    }

    /// Parses an identifier, preserving its case.
    pub(super) fn name_as_written(&mut self, description: &str) -> Result<Name, DdlError> {
        let at = self.at();
        let Token::Word(Word { value, .. }) = self.peek() else {
            return Err(self.expected(description));
        };
        check_name(value).map_err(|rule| {
            DdlErrorKind::Syntax.at(at, format!("expected {description}, found {}; {rule}", self.found()))
        })?;
        let text = value.clone();
        self.skip();
        Ok(Name { text, at })
    }

    /// Parses a dot-separated name, such as a class or property name, preserving its case. Comments between
    /// the parts are dropped, because the name is later rendered as DDL.
    pub(super) fn dotted_name(&mut self, description: &str) -> Result<Name, DdlError> {
        let (at, mut text) = (self.at(), String::new());
        loop {
            if !matches!(self.peek(), Token::Word(_)) {
                return Err(self.expected(description));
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

    /// Parses an unsigned integer.
    pub(super) fn number(&mut self, description: &str) -> Result<u64, DdlError> {
        match self.peek() {
            Token::Number(digits, _) => match digits.parse() {
                Ok(number) => {
                    self.skip();
                    Ok(number)
                }
                Err(_) => Err(self.expected(description)),
            },
            _ => Err(self.expected(description)),
        }
    }

    /// Parses `( item, … )` with at least one item. A trailing comma is allowed.
    pub(super) fn parenthesized_list<T>(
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

    /// Creates an "expected …, found …" error at the next token.
    pub(super) fn expected(&self, description: &str) -> DdlError {
        DdlErrorKind::Syntax.at(self.at(), format!("expected {description}, found {}", self.found()))
    }

    /// Creates a "… is not supported" error at the next token.
    pub(super) fn unsupported(&self, description: &str) -> DdlError {
        DdlErrorKind::Unsupported.at(self.at(), format!("{description} is not supported"))
    }

    /// Formats the next token for use in a message.
    pub(super) fn found(&self) -> String {
        const SHOWN_CHARACTERS_MAX: usize = 40;
        let Spanned { start, end, .. } = *self.current();
        let text = self.text.get(start..end).unwrap_or_default();
        if self.at_end() {
            "end of input".to_owned()
        } else if text.chars().count() > SHOWN_CHARACTERS_MAX {
            format!("`{}…`", text.chars().take(SHOWN_CHARACTERS_MAX).collect::<String>())
        } else {
            format!("`{text}`")
        }
    }
}

/// Tokenizes SQL that has already been parsed once. Returns an empty list if it is invalid.
pub(super) fn tokenize(sql: &str) -> Vec<Token> {
    Tokens::new(sql)
        .map(|read| read.tokens.into_iter().map(|spanned| spanned.token).collect())
        .unwrap_or_default()
}

/// Checks that a name is safe to render as DDL without quotes. The error describes the naming rule.
pub(super) fn check_name(text: &str) -> Result<(), String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let has_valid_start = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    match has_valid_start && text.chars().all(plain) && text.len() <= NAME_BYTES_MAX {
        true => Ok(()),
        false => Err(format!(
            "a name must consist of at most {NAME_BYTES_MAX} letters, digits and underscores, and cannot \
             start with a digit"
        )),
    }
}

/// Returns the name in a quoted identifier that has uppercase letters.
pub(super) fn mixed_case(token: &Token) -> Option<&String> {
    let Token::Word(Word { value, quote_style: Some(_), .. }) = token else { return None };
    value.contains(char::is_uppercase).then_some(value)
}

/// Returns whether `token` is the keyword `wanted`. Quoted identifiers never match.
pub(super) fn is_word(token: &Token, wanted: &str) -> bool {
    matches!(token, Token::Word(Word { value, quote_style: None, .. }) if value.eq_ignore_ascii_case(wanted))
}

pub(super) fn check_length(text: &str) -> Result<(), DdlError> {
    if text.len() > DDL_BYTES_MAX {
        let message = format!("the DDL is {} bytes long; the limit is {DDL_BYTES_MAX}", text.len());
        return Err(DdlError::at(Position { line: 1, column: 1 }, message));
    }
    Ok(())
}
