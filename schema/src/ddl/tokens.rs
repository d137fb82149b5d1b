//! The state of the DDL parser: a token cursor, the dialect and the warnings. Also parses names and lists.

use std::ops::{Deref, DerefMut};

use super::{
    DdlError, DdlErrorKind, Dialect, Position, Result,
    deviation::{Deviation, Risk},
    statement::Name,
};
use crate::lexer::{Cursor, Kind, Lexer, SyntaxError, Token};

/// The maximum size of the DDL in one script, in bytes.
pub const DDL_BYTES_MAX: usize = 1 << 20;

pub(super) const NAME_BYTES_MAX: usize = 128;

/// The memory limit per script for operands that are copied when IN, BETWEEN and CASE are expanded.
const COPIED_BYTES_MAX: usize = 16 << 20;

/// A cursor over the tokens of a DDL script, with the state of its parser.
#[derive(Debug)]
pub(super) struct Tokens<'a> {
    text: &'a str,
    all: &'a [Token<'a>],
    cursor: Cursor<'a, DdlError>,
    deviations: Vec<Deviation>,
    copied_bytes: usize,
    /// Whether the DDL was sent to a running server, rather than read from a schema file or a stored catalog.
    pub(super) is_live: bool,
    pub(super) dialect: Dialect,
    /// The last construct that a materialized view or unique index would evaluate differently from a query.
    pub(super) query_mismatch: Option<DdlError>,
}

impl SyntaxError for DdlError {
    fn at_token(token: Token<'_>, message: String) -> DdlError {
        DdlErrorKind::Syntax.at(token.at, message)
    }
}

impl<'a> Deref for Tokens<'a> {
    type Target = Cursor<'a, DdlError>;

    fn deref(&self) -> &Self::Target {
        &self.cursor
    }
}

impl DerefMut for Tokens<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.cursor
    }
}

impl<'a> Tokens<'a> {
    /// Starts parsing `text`, for which [`tokenize`] returned `all`.
    pub(super) fn new(text: &'a str, all: &'a [Token<'a>]) -> Tokens<'a> {
        Tokens {
            text,
            all,
            cursor: Cursor::new(all),
            deviations: Vec::new(),
            copied_bytes: 0,
            is_live: false,
            dialect: Dialect::VoltDb,
            query_mismatch: None,
        }
    }

    /// Charges a copied operand to the script's memory limit, and fails if the limit is exceeded.
    pub(super) fn count_copy(&mut self, bytes: usize) -> Result<()> {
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
    pub(super) fn deviate(&mut self, risk: Risk, at: Position, message: String) {
        self.deviations.push(Deviation { risk, at, message });
    }

    pub(super) fn into_deviations(self) -> Vec<Deviation> {
        self.deviations
    }

    /// Returns the remaining tokens of the current statement.
    pub(super) fn statement(&self) -> impl Iterator<Item = &Token<'a>> {
        self.rest.iter().take_while(|token| !matches!(token.text, ";" | ""))
    }

    /// Returns the position of the next token.
    pub(super) fn at(&self) -> Position {
        self.peek().at
    }

    /// Advances to the semicolon that ends the statement.
    pub(super) fn skip_statement(&mut self) {
        self.rewind(self.mark() + self.statement().count());
    }

    /// Returns the read position, for use with `rewind`.
    pub(super) fn mark(&self) -> usize {
        self.all.len() - self.rest.len()
    }

    pub(super) fn rewind(&mut self, mark: usize) {
        self.cursor.rest = &self.all[mark..];
    }

    /// Returns the text consumed since `mark`, with normalized whitespace and case, and without comments.
    pub(super) fn normalized_text_from(&self, mark: usize) -> String {
        let mut text = String::new();
        let mut before = Token::default();
        for token in &self.all[mark..self.mark()] {
            let is_joined = text.is_empty()
                || before.is_any(&["(", "."])
                || token.is_any(&[")", ",", "."])
                || before.is_name() && token.is("(");
            if !is_joined {
                text.push(' ');
            }

            if token.is_name() {
                text += &token.text.to_ascii_uppercase();
            } else {
                text += token.text;
            }
            before = *token;
        }

        text
    }

    /// Returns normalized text that is safe to store and parse again.
    ///
    /// Fails if normalization would merge adjacent tokens. Merged tokens could change where a string literal
    /// starts, and cause its contents to be parsed as statements.
    pub(super) fn stored_text_from(&self, mark: usize) -> Result<String> {
        let text = self.normalized_text_from(mark);
        let spelling = |token: Token<'_>| token.text.to_ascii_uppercase();
        let read = self.all[mark..self.mark()].iter().copied();
        if read.map(spelling).eq(Lexer::new(&text).map(spelling)) {
            Ok(text)
        } else {
            Err(DdlErrorKind::Syntax.at(self.all[mark].at, "unexpected `.` next to a number; remove it"))
        }
    }

    /// Returns the byte offset of the next token.
    pub(super) fn start_byte(&self) -> usize {
        self.peek().start
    }

    /// Returns the source text from byte `start` through the last consumed token.
    pub(super) fn text_from(&self, start: usize) -> &'a str {
        let end = self.all[..self.mark()].last().map_or(start, Token::end);
        self.text.get(start..end).unwrap_or_default()
    }

    /// Consumes `schema.`, which may be quoted.
    pub(super) fn accept_schema(&mut self, schema: &str) -> bool {
        self.accept_any(&[&format!("{schema} ."), &format!("\"{schema}\" .")])
    }

    /// Parses a table or column name. Also returns its spelling, if it is not folded to lower case for
    /// PostgreSQL clients.
    pub(super) fn spelled_name(&mut self, description: &str) -> Result<(Name, Option<String>)> {
        let name = self.name(description)?;
        if !self.accept("SPELLED") {
            let spelling = if self.is_postgresql() { mixed_case(&self.all[self.mark() - 1]) } else { None };
            return Ok((name, spelling));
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

    /// Parses an identifier and folds it to upper case.
    pub(super) fn name(&mut self, description: &str) -> Result<Name> {
        if self.is_postgresql() {
            self.accept_schema("public");
        }
        let source = self.name_as_written(description)?;
        Ok(Name { text: source.text.to_ascii_uppercase(), at: source.at })
    }

    /// Parses an identifier, preserving its case.
    pub(super) fn name_as_written(&mut self, description: &str) -> Result<Name> {
        let at = self.at();
        let Some(text) = self.peek().name_as_written() else {
            return Err(self.expected(description));
        };

        check_name(&text).map_err(|rule| {
            DdlErrorKind::Syntax.at(at, format!("expected {description}, found {}; {rule}", self.found()))
        })?;
        self.take();
        Ok(Name { text, at })
    }

    /// Parses a dot-separated name, such as a class or property name, preserving its case. Comments between
    /// the parts are dropped, because the name is later rendered as DDL.
    pub(super) fn dotted_name(&mut self, description: &str) -> Result<Name> {
        let at = self.at();
        let mut text = String::new();
        loop {
            if !self.peek().is_name() {
                return Err(self.expected(description));
            }

            text.push_str(self.take().text);
            if !self.accept(".") {
                return Ok(Name { text, at });
            }

            text.push('.');
        }
    }

    /// Parses an unsigned integer.
    pub(super) fn number(&mut self, description: &str) -> Result<u64> {
        let number =
            self.peek().text.trim_end_matches('L').parse().map_err(|_| self.expected(description))?;
        self.take();
        Ok(number)
    }

    /// Parses `( item, … )` with at least one item. A trailing comma is allowed.
    pub(super) fn parenthesized_list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.expect("(")?;
        let mut items = vec![item(self)?];
        loop {
            if self.accept(",") {
                if self.accept(")") {
                    return Ok(items);
                }
                items.push(item(self)?);
            } else if self.accept(")") {
                return Ok(items);
            } else {
                return Err(self.expected("`,` or `)`"));
            }
        }
    }

    /// Creates a "… is not supported" error at the next token.
    pub(super) fn unsupported(&self, description: &str) -> DdlError {
        DdlErrorKind::Unsupported.at(self.at(), format!("{description} is not supported"))
    }
}

/// Returns the tokens of a script, including the one that marks its end.
pub(super) fn tokenize(text: &str) -> Result<Vec<Token<'_>>> {
    check_length(text)?;

    let mut lexer = Lexer::new(text);
    let mut tokens = Vec::from_iter(&mut lexer);
    tokens.iter().try_for_each(Token::check::<DdlError>)?;
    tokens.push(lexer.end_token());
    Ok(tokens)
}

/// Checks that a name is safe to render as DDL without quotes. The error describes the naming rule.
pub(super) fn check_name(text: &str) -> Result<(), String> {
    let plain = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let has_valid_start =
        text.starts_with(|character: char| character.is_ascii_alphabetic() || character == '_');
    if has_valid_start && text.chars().all(plain) && text.len() <= NAME_BYTES_MAX {
        Ok(())
    } else {
        Err(format!(
            "a name must consist of at most {NAME_BYTES_MAX} letters, digits and underscores, and cannot \
             start with a digit"
        ))
    }
}

/// Returns the name in a quoted identifier that has uppercase letters.
pub(super) fn mixed_case(token: &Token<'_>) -> Option<String> {
    (token.kind == Kind::QuotedName && token.text.contains(char::is_uppercase)).then(|| token.value())
}

/// Returns a keyword or an identifier in upper case.
pub(super) fn upper_name(token: &Token<'_>) -> Option<String> {
    token.name_as_written().map(|name| name.to_ascii_uppercase())
}

pub(super) fn check_length(text: &str) -> Result<()> {
    if text.len() > DDL_BYTES_MAX {
        let message = format!("the DDL is {} bytes long; the limit is {DDL_BYTES_MAX}", text.len());
        return Err(DdlError::at(Position { line: 1, column: 1 }, message));
    }
    Ok(())
}
