//! Decodes the data of `COPY … FROM STDIN`. A client may split it into messages at any byte.

use super::{BINARY_HEADER, CopyFormat, CopyOptions};
use crate::{
    error::{Error, Result, code},
    message::{Format, Reader},
    types, value,
};
use std::borrow::Cow;
use tollgate_config::limits;
use tollgate_formats::csv::{CsvField, FieldDecoder, FieldEnd, Syntax};
use tollgate_sql::{Column, Datum, postgres::TimeZone};

/// The length of the binary header's signature and flags, which precede the length of its extension.
const SIGNATURE_BYTES: usize = 15;

/// An incremental decoder for the rows of one COPY statement.
pub(crate) struct Decoder {
    options: CopyOptions,
    fields: Vec<Field>,
    zone: TimeZone,
    /// Received data. The bytes from `start` on are not decoded yet.
    buffer: Vec<u8>,
    start: usize,
    /// The progress of the search for the end of the current line, relative to `start`.
    scanned: usize,
    csv_scanner: FieldDecoder,
    /// The number of lines read. In the binary format, each row is a line.
    pub(crate) line: usize,
    expects_header: bool,
    has_ended: bool,
}

struct Field {
    name: String,
    oid: u32,
    /// Whether the NULL string means NULL even if it is quoted.
    force_null: bool,
    /// Whether the NULL string is ordinary text even if it is unquoted.
    force_not_null: bool,
}

fn malformed(message: impl Into<String>) -> Error {
    Error::new(code::BAD_COPY_FORMAT, message)
}

impl Decoder {
    pub(crate) fn new(options: CopyOptions, columns: &[Column], zone: TimeZone) -> Result<Decoder> {
        let mut fields: Vec<_> = columns
            .iter()
            .map(|column| Field {
                name: column.name.clone(),
                oid: types::field(column).type_oid,
                force_null: false,
                force_not_null: false,
            })
            .collect();

        let position = |name: &str| {
            let position = columns.iter().position(|column| column.name.eq_ignore_ascii_case(name));
            position.ok_or_else(|| {
                Error::new(code::UNKNOWN_COLUMN, format!("COPY does not load column {name:.80}"))
            })
        };
        for name in &options.force_not_null {
            fields[position(name)?].force_not_null = true;
        }
        for name in &options.force_null {
            fields[position(name)?].force_null = true;
        }

        let expects_header = options.has_header || options.format == CopyFormat::Binary;
        Ok(Decoder {
            csv_scanner: csv_decoder(&options),
            options,
            fields,
            zone,
            buffer: Vec::new(),
            start: 0,
            scanned: 0,
            line: 0,
            expects_header,
            has_ended: false,
        })
    }

    /// Appends data, and returns the number of buffered bytes.
    pub(crate) fn push(&mut self, data: &[u8]) -> usize {
        self.buffer.drain(..std::mem::take(&mut self.start));
        self.buffer.extend_from_slice(data);
        self.buffer.len()
    }

    /// Returns the next complete row. `is_last` is true once all data has been pushed.
    pub(crate) fn next_row(&mut self, is_last: bool) -> Result<Option<Vec<Datum>>> {
        let is_binary = self.options.format == CopyFormat::Binary;
        while self.start < self.buffer.len() || is_last && is_binary && self.expects_header {
            let length = match self.options.format {
                CopyFormat::Binary => self.binary_length(),
                CopyFormat::Text => self.text_length(is_last),
                CopyFormat::Csv => self.csv_length(is_last),
            };
            let Some(length) = length.filter(|_| !self.has_ended) else {
                self.check_incomplete(is_last)?;
                return Ok(None);
            };

            let record = &self.buffer[self.start..][..length];
            self.start += length;
            self.scanned = 0;

            let row = if is_binary {
                self.line += usize::from(!self.expects_header);
                self.has_ended = record == super::BINARY_TRAILER;
                self.binary_row(record)?
            } else {
                let line = self.strip_unescaped(self.strip_unescaped(record, b'\n'), b'\r');
                self.line += line.split(|byte| *byte == b'\n').count();
                self.has_ended = line == b"\\.";
                self.text_row(line)?
            };
            if !std::mem::take(&mut self.expects_header) && !self.has_ended {
                return Ok(Some(row));
            }
        }

        Ok(None)
    }

    /// Fails unless more data can complete the buffered record.
    fn check_incomplete(&self, is_last: bool) -> Result<()> {
        let limit = limits::POSTGRES_COPY_ROW_BYTES_MAX;
        let problem = match self.options.format {
            _ if self.has_ended => "data follows the end-of-data marker".to_string(),
            CopyFormat::Csv if is_last => "unterminated CSV quoted field".to_string(),
            _ if is_last => "unexpected end of the data".to_string(),
            _ if self.buffer.len() - self.start <= limit => return Ok(()),
            _ => format!("the row is longer than {} MiB; check the format and the quotes", limit >> 20),
        };

        Err(malformed(format!("line {}: {problem}", self.line + 1)))
    }

    fn locate(&self, error: Error, field: Option<&Field>) -> Error {
        let column = field.map_or(String::new(), |field| format!(", column {}", field.name));
        Error { message: format!("line {}{column}: {error}", self.line), ..error }
    }

    /// Returns the length of the next binary record if it is complete or known to be invalid.
    fn binary_length(&self) -> Option<usize> {
        let data = &self.buffer[self.start..];
        let mut reader = Reader(data);
        let values = if self.expects_header {
            usize::from(BINARY_HEADER.starts_with(reader.bytes(SIGNATURE_BYTES, "").ok()?))
        } else {
            let count = reader.int16("").ok()? as usize;
            if count == self.fields.len() { count } else { 0 }
        };

        for _ in 0..values {
            reader.value("").ok()?;
        }
        Some(data.len() - reader.0.len())
    }

    fn binary_row(&self, record: &[u8]) -> Result<Vec<Datum>> {
        if self.expects_header && record.len() == SIGNATURE_BYTES {
            return Err(malformed(
                "the data does not start with the signature and flags of the binary format",
            ));
        } else if self.expects_header || self.has_ended {
            return Ok(Vec::new());
        }

        let mut reader = Reader(record);
        let found = reader.int16("row")?;
        let expected = self.fields.len();
        if found as usize != expected {
            return Err(self.locate(malformed(format!("expected {expected} fields, found {found}")), None));
        }

        self.fields.iter().map(|field| self.value(reader.value("row")?, field, Format::Binary)).collect()
    }

    fn value(&self, bytes: Option<&[u8]>, field: &Field, format: Format) -> Result<Datum> {
        let Some(bytes) = bytes else { return Ok(Datum::Null) };
        value::read(bytes, field.oid, format, &self.zone).map_err(|mut error| {
            // Clients treat a protocol violation as a broken connection.
            if error.code == code::PROTOCOL_VIOLATION {
                error =
                    Error::new(code::INVALID_BINARY, "the value has the wrong length for the column's type");
            }
            self.locate(error, Some(field))
        })
    }

    /// Returns the length of the next line, including its line break, if it is complete.
    fn text_length(&mut self, is_last: bool) -> Option<usize> {
        let data = &self.buffer[self.start..];
        while let Some(&byte) = data.get(self.scanned) {
            self.scanned += if byte == b'\\' { 2 } else { 1 };
            if byte == b'\n' {
                return Some(self.scanned);
            }
        }

        is_last.then_some(data.len())
    }

    /// Returns the length of the next CSV record, including its line break, if it is complete.
    fn csv_length(&mut self, is_last: bool) -> Option<usize> {
        let data = &self.buffer[self.start..];
        let mut rest = &data[self.scanned..];
        self.scanned = data.len();

        loop {
            let is_complete = match self.csv_scanner.next_field(&mut rest, is_last)?.end {
                FieldEnd::UnclosedQuote => return None,
                FieldEnd::LineBreak => rest.split_off_first() == Some(&b'\n'),
                end => end == FieldEnd::EndOfData,
            };
            if is_complete {
                return Some(data.len() - rest.len());
            }
        }
    }

    /// Removes `last` from the end of a line, unless a backslash makes it part of the data.
    fn strip_unescaped<'l>(&self, line: &'l [u8], last: u8) -> &'l [u8] {
        let is_escaped = |rest: &[u8]| rest.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1;
        line.strip_suffix(&[last])
            .filter(|rest| self.options.format == CopyFormat::Csv || !is_escaped(rest))
            .unwrap_or(line)
    }

    fn text_row(&self, line: &[u8]) -> Result<Vec<Datum>> {
        // A skipped header is parsed too. If lines end with only a carriage return, it would hide all rows.
        let skips_header = self.expects_header && !self.options.matches_header;
        let mut rest = if self.has_ended { None } else { Some(line) };
        let mut row = Vec::new();
        let mut fields = self.fields.iter();
        let mut csv = csv_decoder(&self.options);

        while let Some(data) = rest {
            let field = fields.next();
            let mut after = data;
            let CsvField { text, is_quoted, end } = if self.options.format == CopyFormat::Csv {
                csv.next_field(&mut after, true).expect("the line is complete")
            } else {
                text_field(&mut after, self.options.delimiter()).map_err(|error| self.locate(error, field))?
            };
            if end == FieldEnd::LineBreak {
                let problem = "unexpected carriage return; quote or escape it, and end lines with LF or CRLF";
                return Err(self.locate(malformed(problem), field));
            }

            let has_separator = end == FieldEnd::Separator;
            let length = data.len() - after.len() - usize::from(has_separator);
            rest = has_separator.then_some(after);

            let problem = match field {
                _ if skips_header => continue,
                None => "extra data after the last expected column".to_string(),
                Some(_) if rest.is_none() && fields.len() > 0 => {
                    format!("missing data for column {}", fields.as_slice()[0].name)
                }
                Some(field) if !self.expects_header => {
                    let written = if is_quoted { &*text } else { &data[..length] };
                    let may_be_null = if is_quoted { field.force_null } else { !field.force_not_null };
                    let is_null = may_be_null && written == self.options.null();
                    row.push(self.value((!is_null).then_some(&*text), field, Format::Text));
                    continue;
                }
                Some(field) if text == field.name.as_bytes() => continue,
                Some(field) => {
                    format!(
                        "expected {} in the header, found {:.80}",
                        field.name,
                        String::from_utf8_lossy(&text)
                    )
                }
            };
            return Err(self.locate(malformed(problem), None));
        }

        row.into_iter().collect()
    }
}

fn csv_decoder(options: &CopyOptions) -> FieldDecoder {
    FieldDecoder::new(Syntax {
        separator: options.delimiter(),
        quote: Some(options.quote()),
        escape: options.escape,
        allows_partial_quotes: true,
        ..Syntax::default()
    })
}

/// Consumes a field of the text format, which has backslash sequences instead of quotes.
fn text_field<'a>(rest: &mut &'a [u8], delimiter: u8) -> Result<CsvField<'a>> {
    let plain_bytes =
        rest.iter().take_while(|&&byte| byte != delimiter && !matches!(byte, b'\\' | b'\r')).count();
    let mut text = Cow::Borrowed(&rest[..plain_bytes]);
    *rest = &rest[plain_bytes..];

    let end = loop {
        match rest.split_off_first() {
            None => break FieldEnd::EndOfData,
            Some(byte) if *byte == delimiter => break FieldEnd::Separator,
            Some(b'\r') => break FieldEnd::LineBreak,
            Some(b'\\') if rest.starts_with(b".") => {
                return Err(malformed("the end-of-data marker \\. must be alone on its line"));
            }
            Some(b'\\') => text.to_mut().extend(backslash_sequence(rest)),
            Some(byte) => text.to_mut().push(*byte),
        }
    };

    Ok(CsvField { text, is_quoted: false, end })
}

/// Consumes the rest of a backslash sequence, and returns the byte that it stands for.
fn backslash_sequence(rest: &mut &[u8]) -> Option<u8> {
    let (skipped, radix, digits_max) = match **rest {
        [b'0'..=b'7', ..] => (0, 8, 3),
        [b'x', digit, ..] if digit.is_ascii_hexdigit() => (1, 16, 2),
        _ => {
            let byte = *rest.split_off_first()?;
            return Some(
                b"btnvfr".iter().position(|letter| *letter == byte).map_or(byte, |index| index as u8 + 8),
            );
        }
    };

    let digits = rest[skipped..].iter().take(digits_max).map_while(|byte| char::from(*byte).to_digit(radix));
    let (count, number) = digits.fold((0, 0), |(count, number), digit| (count + 1, number * radix + digit));
    *rest = &rest[skipped + count..];
    Some(number as u8)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Tokens;
    use proptest::{array::uniform2, collection::vec, option, prelude::*};
    use tollgate_sql::SqlType;

    const OPTIONS: [&str; 5] =
        ["", "DELIMITER ',' NULL 'x'", "CSV", r"(FORMAT csv, ESCAPE '\', NULL 'N')", "BINARY"];

    fn setup(options: &str) -> (CopyOptions, [Column; 2]) {
        let options = CopyOptions::parse(&mut Tokens::from_text(options), true).unwrap();
        (options, ["a", "b"].map(|name| Column::new(name, SqlType::Text)))
    }

    fn decode(options: &str, data: &[u8], piece: usize) -> Result<Vec<Vec<Datum>>> {
        let (options, columns) = setup(options);
        let mut decoder = Decoder::new(options, &columns, TimeZone::UTC)?;
        let mut rows = Vec::new();
        for piece in data.chunks(piece).chain([&[][..]]) {
            decoder.push(piece);
            while let Some(row) = decoder.next_row(piece.is_empty())? {
                rows.push(row);
            }
        }

        Ok(rows)
    }

    proptest! {
        #[test]
        fn reads_the_output_of_copy_to(
            rows in vec(uniform2(option::of("[Nä,.\"\\\\\t\r\n]{0,4}")), 0..4),
            piece in 1..9_usize,
        ) {
            let rows = Vec::from_iter(rows.into_iter().map(|row| row.map(Datum::from).to_vec()));
            for text in OPTIONS {
                let (options, columns) = setup(text);
                let mut data = if text == "BINARY" { BINARY_HEADER.to_vec() } else { Vec::new() };
                for row in &rows {
                    options.write_row(&mut data, row, &columns, &TimeZone::UTC);
                }
                prop_assert_eq!(decode(text, &data, piece), Ok(rows.clone()), "{}", text);
            }
        }

        #[test]
        fn outcome_does_not_depend_on_message_boundaries(data in "[\0\x02x7N,.\"\\\\\t\r\n]{0,12}") {
            for text in OPTIONS {
                let data = [if text == "BINARY" { BINARY_HEADER } else { &[] }, data.as_bytes()].concat();
                prop_assert_eq!(decode(text, &data, 1), decode(text, &data, 100));
            }
        }
    }
}
