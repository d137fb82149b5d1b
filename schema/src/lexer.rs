//! The SQL lexer. Queries, DDL, the shell and the PostgreSQL port all use it, so they agree on where
//! comments, strings and statements end. sqlparser only receives the tokens that are produced here.
//!
//! The rules are PostgreSQL's: block comments nest, and a line comment ends at a line feed or a carriage
//! return. Scanning takes linear time, does not recurse and does not allocate.

mod cursor;
mod quoting;

pub use cursor::{Cursor, SyntaxError, TokenSource};

use crate::ddl::Position;

/// The lexical class of a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// A keyword or an unquoted identifier.
    Word,
    QuotedName,
    /// A string literal in any form: `'…'`, `E'…'`, `N'…'`, `U&'…'`, `X'…'` or `$tag$…$tag$`.
    String,
    Number,
    /// `?` or `$1`.
    Parameter,
    /// An operator, punctuation, or any other character.
    Symbol,
    /// A string, quoted identifier or comment without its closing delimiter. It covers the rest of the text.
    Unterminated,
    /// The end of the input, whose text is empty.
    #[default]
    End,
}

/// A slice of the text that is neither whitespace nor a comment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Token<'a> {
    pub kind: Kind,
    /// The source text, including any quotes.
    pub text: &'a str,
    /// The byte offset in the whole text.
    pub start: usize,
    /// The same offset in characters.
    pub start_character: u32,
    pub at: Position,
}

/// Operators of more than one character, longest first.
pub const OPERATORS: [&str; 24] = [
    "!~~*", "!~~", "!~*", "~~*", "->>", "<=>", "!~", "~~", "~*", "->", "<=", ">=", "<>", "!=", "<<", ">>",
    "||", "::", ":=", "=>", "==", "^@", "&&", "@>",
];

impl Token<'_> {
    /// Returns whether this is the given keyword or symbol, ignoring case.
    pub fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    /// Returns whether this is one of the given keywords or symbols.
    pub fn is_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.is(word))
    }

    /// Returns whether a statement that begins with this token is DDL.
    pub fn starts_ddl(&self) -> bool {
        self.is_any(&["CREATE", "ALTER", "DROP", "PARTITION", "DR", "EXPORT", "IMPORT"])
    }

    /// Returns the byte offset after the token.
    pub fn end(&self) -> usize {
        self.start + self.text.len()
    }

    /// Returns whether this is a keyword or an identifier, quoted or not.
    pub fn is_name(&self) -> bool {
        matches!(self.kind, Kind::Word | Kind::QuotedName)
    }

    /// Returns the content of a string or quoted identifier, and any other token in lower case.
    pub fn value(&self) -> String {
        self.content().unwrap_or_else(|| self.text.to_lowercase())
    }

    fn content(&self) -> Option<String> {
        match self.kind {
            Kind::String | Kind::QuotedName => quoting::unquote(self.text),
            _ => None,
        }
    }

    /// Returns a keyword or an identifier without its quotes, preserving its case.
    pub fn name_as_written(&self) -> Option<String> {
        match self.kind {
            Kind::Word => Some(self.text.to_owned()),
            Kind::QuotedName => self.content(),
            _ => None,
        }
    }

    /// Returns the content of a string without a prefix: `'…'` or `$tag$…$tag$`.
    pub(crate) fn plain_string(&self) -> Option<String> {
        if self.text.starts_with(['\'', '$']) { self.content() } else { None }
    }

    /// Returns the digits of `X'…'` or `0x…`.
    pub(crate) fn hex_digits(&self) -> Option<&str> {
        match self.text.as_bytes() {
            [b'x' | b'X', b'\'', .., b'\''] => Some(&self.text[2..self.text.len() - 1]),
            _ => self.text.strip_prefix("0x"),
        }
    }

    /// Checks the token's quotes and escape sequences.
    ///
    /// # Errors
    /// Fails if the token is unterminated or malformed.
    pub fn check<E: SyntaxError>(&self) -> Result<(), E> {
        let message = match self.kind {
            Kind::Unterminated if self.text.starts_with('/') => {
                "unterminated comment: block comments nest, so each /* needs its own */".to_owned()
            }
            Kind::Unterminated if self.text.starts_with(['"', '`']) => {
                "unterminated quoted identifier".to_owned()
            }
            Kind::Unterminated => "unterminated string literal".to_owned(),
            Kind::String if !self.text.starts_with('\'') && self.content().is_none() => {
                format!("malformed literal {:.40}", self.text)
            }
            _ => return Ok(()),
        };

        Err(E::at_token(*self, message))
    }
}

/// An iterator over the tokens of an SQL string.
#[derive(Clone, Debug)]
pub struct Lexer<'a> {
    text: &'a str,
    offset: usize,
    locator: Locator<'a>,
}

impl<'a> Lexer<'a> {
    pub fn new(text: &'a str) -> Lexer<'a> {
        Lexer { text, offset: 0, locator: Locator::new(text) }
    }

    /// Returns the whole text.
    pub fn text(&self) -> &'a str {
        self.text
    }

    /// Returns the byte offset at which scanning continues.
    pub fn offset(&self) -> usize {
        self.offset
    }

    /// Continues scanning at a byte offset, which must not be before the start of the last token.
    pub fn seek(&mut self, offset: usize) {
        self.offset = offset;
    }

    /// Returns the next token without consuming it.
    pub fn peek(&self) -> Option<Token<'a>> {
        self.clone().next()
    }

    /// Returns the token that marks the end of the text.
    pub fn end_token(&self) -> Token<'a> {
        self.clone().token(Kind::End, "", self.text.len())
    }

    fn token(&mut self, kind: Kind, text: &'a str, start: usize) -> Token<'a> {
        let at = self.locator.position(start);
        Token { kind, text, start, start_character: self.locator.characters, at }
    }
}

impl<'a> Iterator for Lexer<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        loop {
            let start = self.offset;
            let rest = &self.text[self.offset..];
            let (kind, length) = scan(rest)?;
            self.offset += length;
            if let Some(kind) = kind {
                return Some(self.token(kind, &rest[..length], start));
            }
        }
    }
}

/// Returns the kind and the length of the first lexeme. Whitespace and comments have no kind.
fn scan(text: &str) -> Option<(Option<Kind>, usize)> {
    let first = text.chars().next()?;
    let bytes = text.as_bytes();
    let run = |from: usize, is_part: fn(char) -> bool| {
        text[from..].find(|letter| !is_part(letter)).map_or(text.len(), |length| from + length)
    };
    let delimited = |tag: usize| text[tag..].find(&text[..tag]).map(|length| length + 2 * tag);
    let (kind, length) = match bytes {
        _ if first.is_whitespace() || first == '\u{feff}' => (None, Some(first.len_utf8())),
        [b'-', b'-', ..] => (None, Some(run(2, |letter| !matches!(letter, '\n' | '\r')))),
        [b'/', b'*', ..] => (None, comment_length(bytes)),
        [b'"' | b'`', ..] => (Some(Kind::QuotedName), quoted_length(bytes, 0, false)),
        [b'\'', ..] => (Some(Kind::String), quoted_length(bytes, 0, false)),
        [b'e' | b'E', b'\'', ..] => (Some(Kind::String), quoted_length(bytes, 1, true)),
        [b'b' | b'B' | b'n' | b'N' | b'x' | b'X', b'\'', ..] => {
            (Some(Kind::String), quoted_length(bytes, 1, false))
        }
        [b'u' | b'U', b'&', b'\'', ..] => (Some(Kind::String), quoted_length(bytes, 2, false)),
        // VoltDB's delimiter for a procedure body in another language.
        [b'#', b'#', b'#', ..] => (Some(Kind::String), delimited(3)),
        [b'$', b'0'..=b'9', ..] | [b'?', ..] => {
            (Some(Kind::Parameter), Some(run(1, |letter| letter.is_ascii_digit())))
        }
        [b'$', ..] => match run(1, |letter| letter.is_alphanumeric() || letter == '_') {
            end if bytes.get(end) == Some(&b'$') => (Some(Kind::String), delimited(end + 1)),
            end => (Some(Kind::Parameter), Some(end)),
        },
        [b'0', b'x', ..] => (Some(Kind::Number), Some(run(2, |letter| letter.is_ascii_hexdigit()))),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => (Some(Kind::Number), Some(number_length(bytes))),
        _ if first.is_alphabetic() || first == '_' => {
            let is_part = |letter: char| letter.is_alphanumeric() || matches!(letter, '_' | '$' | '#' | '@');
            (Some(Kind::Word), Some(run(0, is_part)))
        }
        [b'(' | b')' | b',' | b';', ..] => (Some(Kind::Symbol), Some(1)),
        _ => {
            let operator = OPERATORS.iter().find(|operator| text.starts_with(**operator));
            (Some(Kind::Symbol), Some(operator.map_or(first.len_utf8(), |operator| operator.len())))
        }
    };

    Some(length.map_or((Some(Kind::Unterminated), text.len()), |length| (kind, length)))
}

/// Returns the length of a token whose opening quote is at `open`. A doubled quote does not close it.
fn quoted_length(bytes: &[u8], open: usize, has_escapes: bool) -> Option<usize> {
    let quote = bytes[open];
    let mut offset = open + 1;
    loop {
        match *bytes.get(offset)? {
            b'\\' if has_escapes => offset += 2,
            byte if byte != quote => offset += 1,
            _ if bytes.get(offset + 1) == Some(&quote) => offset += 2,
            _ => return Some(offset + 1),
        }
    }
}

fn comment_length(bytes: &[u8]) -> Option<usize> {
    let mut offset = 2;
    let mut depth = 1_usize;
    while depth > 0 {
        match bytes[offset..] {
            [] => return None,
            [b'/', b'*', ..] => {
                offset += 2;
                depth += 1;
            }
            [b'*', b'/', ..] => {
                offset += 2;
                depth -= 1;
            }
            _ => offset += 1,
        }
    }

    Some(offset)
}

fn number_length(bytes: &[u8]) -> usize {
    let digits = |from: usize| from + bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let mut end = digits(0);
    if bytes.get(end) == Some(&b'.') {
        end = digits(end + 1);
    }
    if let [b'e' | b'E', b'0'..=b'9', ..] | [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] = bytes[end..] {
        end = digits(end + 2);
    }

    end + usize::from(bytes.get(end) == Some(&b'L'))
}

/// A detector for the semicolon that ends a statement. It skips semicolons in `CREATE … AS BEGIN … END`.
#[derive(Debug, Default)]
pub struct StatementEnd {
    is_create: Option<bool>,
    follows_as: bool,
    blocks: usize,
    parentheses: usize,
}

impl StatementEnd {
    /// Takes the next token of the statement, and returns whether it is the terminating semicolon.
    pub fn is_at(&mut self, token: &Token<'_>) -> bool {
        if *self.is_create.get_or_insert_with(|| token.is("CREATE")) {
            match token.text {
                "(" => self.parentheses += 1,
                ")" => self.parentheses = self.parentheses.saturating_sub(1),
                ";" => self.parentheses = 0,
                // An END inside parentheses belongs to a nested CASE or to TIME_WINDOW.
                _ if self.parentheses > 0 => {}
                _ if self.blocks == 0 => self.blocks = usize::from(self.follows_as && token.is("BEGIN")),
                _ if token.is("CASE") => self.blocks += 1,
                _ if token.is("END") => self.blocks -= 1,
                _ => {}
            }

            self.follows_as = token.is("AS");
        }

        self.blocks == 0 && token.text == ";"
    }
}

/// Returns the byte ranges of the non-empty statements, without semicolons and surrounding comments.
pub fn statements(text: &str) -> impl Iterator<Item = std::ops::Range<usize>> {
    let mut lexer = Lexer::new(text);
    std::iter::from_fn(move || {
        let first = lexer.find(|token| token.text != ";")?;
        let mut end = StatementEnd::default();
        let last = std::iter::once(first).chain(&mut lexer).take_while(|token| !end.is_at(token)).last()?;
        Some(first.start..last.end())
    })
}

/// A converter from ascending byte offsets to lines and columns.
#[derive(Clone, Debug)]
pub struct Locator<'a> {
    text: &'a str,
    offset: usize,
    characters: u32,
    position: Position,
}

impl<'a> Locator<'a> {
    pub fn new(text: &'a str) -> Locator<'a> {
        Locator { text, offset: 0, characters: 0, position: Position { line: 1, column: 1 } }
    }

    /// Returns the position of `offset`, which must not be less than that of the previous call.
    pub fn position(&mut self, offset: usize) -> Position {
        for letter in self.text[self.offset..offset].chars() {
            self.characters = self.characters.saturating_add(1);
            let Position { line, column } = self.position;
            self.position = match letter {
                '\n' => Position { line: line.saturating_add(1), column: 1 },
                _ => Position { line, column: column.saturating_add(1) },
            };
        }

        self.offset = offset;
        self.position
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ddl;

    #[test]
    fn shell_and_server_split_statements_identically() {
        for expected in [
            &["select ';''', \";\", `;`", "select E'\\';', x'\\'", "select 2"][..],
            &["select $a$;$$;$a$, $1", "select 1 /* ; /* ; */ ; */ + -- ;\n 2"],
            &["select 'a' ||/* ; */ 'b'", "select 1 -- ;\r + 2", "select 3 /* /* */ ; delete from t"],
            &["create procedure p as begin select case when a then f(end) end; delete from t; end", "end"],
            &["begin", "create table t (begin int)", "select 'never closed;"],
        ] {
            let text = format!("/* /* */ delete from t; */ ;{}", expected.join(" ;; "));
            assert_eq!(statements(&text).map(|range| &text[range]).collect::<Vec<_>>(), expected);
            assert_eq!(ddl::pieces(&text).iter().map(|piece| piece.text).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn quotes_and_escape_sequences_are_resolved() {
        for (text, expected) in [
            (r"E'\101\x41\u00e9\U000000e9\xz\q\''''", Some("AAééxzq''")),
            (r"u&'\0041\+0000e9\\'''", Some(r"Aé\'")),
            (r"N'a''\'", Some(r"a'\")),
            (r"E'\0'", None),
            (r"E'\xff'", None),
            (r"E'\u12'", None),
            (r"U&'\D800'", None),
            (r"U&'\'", None),
        ] {
            let token = Lexer::new(text).next().unwrap();
            assert_eq!(token.content().as_deref(), expected, "{text}");
            assert_eq!(token.check::<ddl::DdlError>().is_ok(), expected.is_some(), "{text}");
        }

        let values: Vec<_> =
            Lexer::new("Ab \"A\"\"b\" E'\\t''' $q$'$q$").map(|token| token.value()).collect();
        assert_eq!(values, ["ab", "A\"b", "\t'", "'"]);
    }

    #[test]
    fn ddl_comments_nest() {
        assert!(ddl::parse("/* from db/*.sql */ CREATE TABLE u (a INTEGER);").is_err());

        let mut catalog = ddl::parse("CREATE TABLE t (a INTEGER); CREATE TABLE u (a INTEGER);").unwrap();
        assert!(ddl::change(&mut catalog, "/* /* */ DROP TABLE u;").is_err());
        ddl::change(&mut catalog, "/* /* */ DROP TABLE u; */ DROP TABLE t").unwrap();
        assert!(catalog.find("t").is_none() && catalog.find("u").is_some());
    }
}
