//! Splits CSV data into fields, for data files, `COPY` and topics. The data may arrive in pieces that end at
//! any byte. Callers assemble the records and decide which fields are NULL.

use std::{borrow::Cow, mem};

/// The syntax of a CSV variant. The default follows RFC 4180.
#[derive(Clone, Copy, Debug)]
pub struct Syntax {
    pub separator: u8,
    /// The quote character, or `None` if fields cannot be quoted.
    pub quote: Option<u8>,
    /// The character that escapes a quote or itself inside quotes.
    pub escape: Option<u8>,
    /// Whether quotes may enclose any part of a field, as in PostgreSQL.
    pub allows_partial_quotes: bool,
    pub trim: Trim,
    pub field_bytes_max: usize,
}

impl Default for Syntax {
    fn default() -> Syntax {
        Syntax {
            separator: b',',
            quote: Some(b'"'),
            escape: None,
            allows_partial_quotes: false,
            trim: Trim::Never,
            field_bytes_max: usize::MAX,
        }
    }
}

/// The positions in which unquoted spaces and tabs are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trim {
    Never,
    AfterQuotes,
    AroundFields,
}

/// A field without its quotes and escapes.
#[derive(Debug)]
pub struct CsvField<'a> {
    /// The contents, which are copied only if they are not contiguous in the input.
    pub text: Cow<'a, [u8]>,
    pub is_quoted: bool,
    pub end: FieldEnd,
}

/// The reason why a field ended. Of the bytes that end a field, only a separator is consumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldEnd {
    Separator,
    /// An unquoted carriage return or line feed.
    LineBreak,
    EndOfData,
    UnclosedQuote,
    TextAfterQuote,
    TooLong,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Start,
    Unquoted,
    Quoted,
    /// After the given escape character inside quotes.
    Escaped(u8),
    /// After a quote that closes the field unless another quote follows.
    Closed,
    /// In the whitespace after a closing quote.
    Padding,
}

/// An incremental decoder of CSV fields.
#[derive(Debug)]
pub struct FieldDecoder {
    syntax: Syntax,
    state: State,
    is_quoted: bool,
    /// The part of the current field that came from earlier input.
    partial: Vec<u8>,
}

impl FieldDecoder {
    #[inline]
    pub fn new(mut syntax: Syntax) -> FieldDecoder {
        if syntax.escape == syntax.quote {
            syntax.escape = None;
        }
        FieldDecoder { syntax, state: State::Start, is_quoted: false, partial: Vec::new() }
    }

    /// Consumes a field from `input`. Returns `None` if the field continues in the next piece of the data.
    /// `is_last` is true if there is no such piece.
    #[inline(always)]
    pub fn next_field<'a>(&mut self, input: &mut &'a [u8], is_last: bool) -> Option<CsvField<'a>> {
        let mut text = Cow::Owned(mem::take(&mut self.partial));
        let end = loop {
            match self.step(input, &mut text) {
                Some(end) => break end,
                None if text.len() > self.syntax.field_bytes_max => break FieldEnd::TooLong,
                None => {}
            }
        };

        if !is_last && matches!(end, FieldEnd::EndOfData | FieldEnd::UnclosedQuote) {
            self.partial = text.into_owned();
            return None;
        }

        self.state = State::Start;
        let is_quoted = mem::take(&mut self.is_quoted);
        if self.syntax.trim == Trim::AroundFields && !is_quoted {
            let length = text.iter().rposition(|byte| !is_blank(*byte)).map_or(0, |last| last + 1);
            match &mut text {
                Cow::Borrowed(bytes) => *bytes = &bytes[..length],
                Cow::Owned(bytes) => bytes.truncate(length),
            }
        }

        Some(CsvField { text, is_quoted, end })
    }

    /// Processes one special character or a run of ordinary ones. Returns `None` if the field continues.
    #[inline(always)]
    fn step<'a>(&mut self, input: &mut &'a [u8], text: &mut Cow<'a, [u8]>) -> Option<FieldEnd> {
        let Syntax { separator, quote, escape, allows_partial_quotes, trim, .. } = self.syntax;
        let Some((&byte, rest)) = input.split_first() else {
            let is_open = matches!(self.state, State::Quoted | State::Escaped(_));
            return Some(if is_open { FieldEnd::UnclosedQuote } else { FieldEnd::EndOfData });
        };
        let is_quote = Some(byte) == quote;

        self.state = match self.state {
            State::Quoted if is_quote => State::Closed,
            State::Quoted if Some(byte) == escape => State::Escaped(byte),
            State::Quoted => {
                append_until(input, text, |next| Some(next) == quote || Some(next) == escape);
                return None;
            }
            State::Escaped(escape) => {
                if !is_quote && byte != escape {
                    text.to_mut().push(escape);
                }
                text.to_mut().push(byte);
                State::Quoted
            }
            // If PostgreSQL has an escape character, it reads two quotes as closing and reopening instead.
            State::Closed if is_quote && !(allows_partial_quotes && escape.is_some()) => {
                text.to_mut().push(byte);
                State::Quoted
            }
            _ if byte == separator => {
                *input = rest;
                return Some(FieldEnd::Separator);
            }
            _ if is_line_break(byte) => return Some(FieldEnd::LineBreak),
            State::Start if is_blank(byte) && trim == Trim::AroundFields => State::Start,
            state if is_quote && (matches!(state, State::Start) || allows_partial_quotes) => {
                self.is_quoted = true;
                State::Quoted
            }
            State::Closed | State::Padding if is_blank(byte) && trim != Trim::Never => State::Padding,
            State::Closed | State::Padding if !allows_partial_quotes => {
                return Some(FieldEnd::TextAfterQuote);
            }
            _ => {
                let quote = if allows_partial_quotes { quote } else { None };
                append_until(input, text, |next| {
                    next == separator || is_line_break(next) || Some(next) == quote
                });
                self.state = State::Unquoted;
                return None;
            }
        };
        *input = rest;
        None
    }
}

/// Moves bytes from `input` to `text`, up to the first one that matches `is_end`.
#[inline(always)]
fn append_until<'a>(input: &mut &'a [u8], text: &mut Cow<'a, [u8]>, is_end: impl Fn(u8) -> bool) {
    let length = input.iter().position(|byte| is_end(*byte)).unwrap_or(input.len());
    let (run, rest) = input.split_at(length);
    *input = rest;

    if text.is_empty() {
        *text = Cow::Borrowed(run);
    } else {
        text.to_mut().extend_from_slice(run);
    }
}

#[inline]
fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

/// Returns whether the byte is a carriage return or a line feed.
#[inline]
pub fn is_line_break(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_record(syntax: Syntax, data: &str, piece_bytes: usize) -> (Vec<String>, FieldEnd) {
        let mut decoder = FieldDecoder::new(syntax);
        let mut texts = Vec::new();
        for mut piece in data.as_bytes().chunks(piece_bytes).chain([&[][..]]) {
            let is_last = piece.is_empty();
            while let Some(field) = decoder.next_field(&mut piece, is_last) {
                texts.push(String::from_utf8(field.text.into_owned()).unwrap());
                if field.end != FieldEnd::Separator {
                    return (texts, field.end);
                }
            }
        }

        unreachable!("the last piece ends the record")
    }

    /// Checks the first record with pieces of every size.
    #[track_caller]
    fn check(syntax: Syntax, data: &str, expected_texts: &[&str], expected_end: FieldEnd) {
        for piece_bytes in 1..=data.len() {
            let (texts, end) = first_record(syntax, data, piece_bytes);
            assert_eq!(texts, expected_texts, "pieces of {piece_bytes} bytes");
            assert_eq!(end, expected_end, "pieces of {piece_bytes} bytes");
        }
    }

    fn single_quotes() -> Syntax {
        Syntax { quote: Some(b'\''), ..Syntax::default() }
    }

    #[test]
    fn quotes_enclose_whole_fields() {
        let syntax = single_quotes();
        check(syntax, "a'b,'c,''\n',\r\nd", &["a'b", "c,'\n", ""], FieldEnd::LineBreak);
        check(syntax, "'a' ,b", &["a"], FieldEnd::TextAfterQuote);
        check(syntax, "a,'b''", &["a", "b'"], FieldEnd::UnclosedQuote);
        check(Syntax { quote: None, ..syntax }, "'a,b'", &["'a", "b'"], FieldEnd::EndOfData);
        check(Syntax { escape: Some(b'\\'), ..syntax }, r"'\'\\\n'''", &[r"'\\n'"], FieldEnd::EndOfData);
    }

    #[test]
    fn partial_quotes_follow_postgresql() {
        let syntax = Syntax { allows_partial_quotes: true, ..single_quotes() };
        check(syntax, "a','b, 'c''d' ", &["a,b", " c'd "], FieldEnd::EndOfData);
        check(Syntax { escape: Some(b'\\'), ..syntax }, r"'a''b\''", &["ab'"], FieldEnd::EndOfData);
    }

    #[test]
    fn whitespace_is_trimmed_outside_quotes() {
        let around = Syntax { trim: Trim::AroundFields, ..single_quotes() };
        check(around, " a b ,\t' c ' , ", &["a b", " c ", ""], FieldEnd::EndOfData);
        check(Syntax { separator: b'\t', ..around }, "\t a\t", &["", "a", ""], FieldEnd::EndOfData);

        let after = Syntax { trim: Trim::AfterQuotes, ..single_quotes() };
        check(after, " a ,'b' ,'c' 'd'", &[" a ", "b", "c"], FieldEnd::TextAfterQuote);
    }

    #[test]
    fn field_size_is_limited() {
        let syntax = Syntax { field_bytes_max: 2, ..single_quotes() };
        check(syntax, "ab,'cd',efg,h", &["ab", "cd", "efg"], FieldEnd::TooLong);
    }

    #[test]
    fn contiguous_fields_are_not_copied() {
        let mut decoder = FieldDecoder::new(Syntax { trim: Trim::AroundFields, ..single_quotes() });
        for data in ["a", " a ,", "'a,b'"] {
            let field = decoder.next_field(&mut data.as_bytes(), true).unwrap();
            assert!(matches!(field.text, Cow::Borrowed(_)), "{data}");
        }
    }
}
