//! The CSV reader for all commands that read data files. It is stricter than a spreadsheet: an unclosed quote
//! is a fatal error, because it would silently merge the following rows into one value.

use super::fields::{FieldDecoder, FieldEnd, Syntax, Trim, is_line_break};
use csv::{ByteRecord, StringRecord};
use std::io::BufRead;
use tollgate_schema::{codec::frame::FRAME_BYTES_MAX, types::VALUE_BYTES_MAX};

/// Limit on the fields of a record, above the column count of any table.
const FIELDS_MAX: usize = 4096;

/// A record whose fields are text or raw bytes.
#[derive(Debug, Default)]
pub struct Record<Fields = StringRecord> {
    /// The line on which the record begins, counted from 1.
    pub line: u64,
    pub fields: Fields,
    /// The indexes of the fields that were written as `""`.
    pub quoted_empty: Vec<usize>,
    /// The index of the offending field and the reason, if the record is malformed.
    pub malformed: Option<(usize, String)>,
}

impl Record<ByteRecord> {
    /// Decodes the fields. Invalid UTF-8 is replaced and marks the record as malformed.
    fn decode(self) -> Record {
        let Record { line, fields, quoted_empty, mut malformed } = self;
        let fields = StringRecord::from_byte_record(fields).unwrap_or_else(|error| {
            let reason = "invalid UTF-8; convert the file, for example with `iconv -f latin1 -t utf-8`";
            malformed.get_or_insert((error.utf8_error().field(), reason.to_string()));
            StringRecord::from_byte_record_lossy(error.into_byte_record())
        });
        Record { line, fields, quoted_empty, malformed }
    }
}

/// An error after which the rest of the file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("the file cannot be read: {0}")]
    Io(#[from] std::io::Error),
    #[error("line {line}: quoted field {problem}")]
    OpenQuote { line: u64, field: usize, problem: &'static str },
    #[error(
        "line {first}: a quoted field extends to line {last} and contains what look like other rows; remove \
         the stray quotes on these two lines, or enclose their fields in quotes and double them"
    )]
    StrayQuotes { first: u64, last: u64 },
    #[error("line {0} or the next one is too long; shorten its text fields")]
    LongLine(u64),
    #[error("the file is empty; expected a header and at least one row")]
    Empty,
    #[error("invalid header: {0}")]
    Header(String),
    #[error("this is not a CSV file; save a spreadsheet as CSV, or set the encoding if it is UTF-16")]
    NotText,
}

/// A streaming reader of records.
pub struct Records<R> {
    input: R,
    syntax: Syntax,
    /// The current line.
    pub(super) line: u64,
    /// The number of bytes that were consumed.
    pub(super) offset: usize,
    /// An empty record to reuse.
    spare: Option<ByteRecord>,
    /// The bytes and fields of the previous record. The next one is usually similar.
    previous_size: (usize, usize),
    ended: bool,
}

impl<R: BufRead> Records<R> {
    pub fn new(input: R, separator: u8) -> Records<R> {
        let field_bytes_max = VALUE_BYTES_MAX as usize;
        let syntax = Syntax { separator, trim: Trim::AfterQuotes, field_bytes_max, ..Syntax::default() };
        Records { input, syntax, line: 1, offset: 0, spare: None, previous_size: (0, 0), ended: false }
    }

    /// Treats quotes as ordinary characters.
    pub fn without_quoting(mut self) -> Records<R> {
        self.syntax.quote = None;
        self
    }

    pub(super) fn input(&self) -> &R {
        &self.input
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.ended
    }

    /// Skips the first lines, regardless of their quotes.
    pub(super) fn skip_lines(&mut self, count: u32) -> std::io::Result<()> {
        while self.line <= count.into() && !self.ended {
            self.skip_while(|byte| !is_line_break(byte))?;
            self.skip_while(is_line_break)?;
        }
        Ok(())
    }

    /// Returns the next record, skipping empty lines, or `None` at the end of the file.
    pub fn next_record(&mut self) -> Result<Option<Record>, ReadError> {
        Ok(self.next_raw_record()?.map(Record::decode))
    }

    /// Like [`Records::next_record`], but reuses the memory of `record`. Returns false at the end.
    pub fn read_into(&mut self, record: &mut Record) -> Result<bool, ReadError> {
        let Some(next) = self.next_record()? else { return Ok(false) };
        let mut spare = std::mem::replace(record, next).fields.into_byte_record();
        spare.clear();
        self.spare = Some(spare);
        Ok(true)
    }

    /// Like [`Records::next_record`], without UTF-8 validation.
    pub fn next_raw_record(&mut self) -> Result<Option<Record<ByteRecord>>, ReadError> {
        self.skip_while(is_line_break)?;
        if self.ended {
            return Ok(None);
        }

        let line = self.line;
        let (bytes, count) = self.previous_size;
        let mut fields = self.spare.take().unwrap_or_else(|| ByteRecord::with_capacity(bytes, count));
        let mut quoted_empty = Vec::new();
        let malformed = self
            .read_fields(&mut fields, &mut quoted_empty)?
            .map(|(field, reason)| (field, reason.to_string()));
        if malformed.is_some() {
            self.skip_while(|byte| !is_line_break(byte))?;
        }

        self.previous_size = (fields.as_slice().len(), fields.len());
        Ok(Some(Record { line, fields, quoted_empty, malformed }))
    }

    /// Reads to the end of a record. If it is malformed, stops and returns the field's index and the reason.
    fn read_fields(
        &mut self,
        fields: &mut ByteRecord,
        quoted_empty: &mut Vec<usize>,
    ) -> Result<Option<(usize, &'static str)>, ReadError> {
        let mut decoder = FieldDecoder::new(self.syntax);
        loop {
            let mut rest = self.input.fill_buf()?;
            let available = rest.len();
            self.ended = available == 0;

            while let Some(field) = decoder.next_field(&mut rest, self.ended) {
                let line = self.line;
                let index = fields.len();
                fields.push_field(&field.text);
                if field.is_quoted {
                    self.line += field.text.iter().filter(|byte| **byte == b'\n').count() as u64;
                    if field.text.is_empty() {
                        quoted_empty.push(index);
                    }
                }

                let open_quote = |problem| Err(ReadError::OpenQuote { line, field: index, problem });
                let result = match field.end {
                    FieldEnd::UnclosedQuote => open_quote("is never closed"),
                    FieldEnd::TooLong if field.is_quoted => {
                        open_quote("is not closed within 1 MiB, the maximum value size")
                    }
                    FieldEnd::TooLong => Ok(Some((index, "the value exceeds the size limit of 1 MiB"))),
                    FieldEnd::TextAfterQuote if self.line > line => {
                        open_quote("ends in the middle of another line")
                    }
                    FieldEnd::TextAfterQuote => Ok(Some((
                        index,
                        "unexpected text after the closing quote; double any quote inside a quoted field",
                    ))),
                    _ if fields.len() > FIELDS_MAX || fields.as_slice().len() > FRAME_BYTES_MAX => {
                        Ok(Some((fields.len(), "the line exceeds the maximum row size")))
                    }
                    FieldEnd::LineBreak | FieldEnd::EndOfData => Ok(None),
                    FieldEnd::Separator => continue,
                };

                let consumed = available - rest.len();
                self.input.consume(consumed);
                self.offset += consumed;
                return result;
            }
            self.input.consume(available);
            self.offset += available;
        }
    }

    /// Skips matching bytes and counts the line breaks among them. CRLF is one line break.
    fn skip_while(&mut self, is_skipped: impl Fn(u8) -> bool) -> std::io::Result<()> {
        let mut previous = 0;
        while !self.ended {
            match self.input.fill_buf()?.first() {
                None => self.ended = true,
                Some(&byte) if is_skipped(byte) => {
                    self.line += u64::from(byte == b'\r' || byte == b'\n' && previous != b'\r');
                    previous = byte;
                    self.input.consume(1);
                    self.offset += 1;
                }
                Some(_) => break,
            }
        }

        Ok(())
    }
}

/// Skips the UTF-8 byte order mark at the start of a file, if there is one.
pub fn skip_byte_order_mark(file: &mut impl BufRead) -> std::io::Result<()> {
    const MARK: &[u8] = "\u{feff}".as_bytes();
    if file.fill_buf()?.starts_with(MARK) {
        file.consume(MARK.len());
    }
    Ok(())
}

/// Returns the first record, or an empty one if it cannot be read. Used to detect the separator.
pub fn first_record(bytes: &[u8], separator: u8) -> StringRecord {
    let first = Records::new(bytes, separator).next_record().ok().flatten();
    first.map_or_else(StringRecord::new, |record| record.fields)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::BufReader;

    /// Reads in chunks of 1 to 3 bytes, so that the parser has to resume in every state.
    fn read(text: &[u8]) -> Result<Vec<Record>, String> {
        let read = |piece: usize| {
            let mut records = Records::new(BufReader::with_capacity(piece, text), b',');
            let mut read = Vec::new();
            while let Some(record) = records.next_record().map_err(|error| error.to_string())? {
                read.push(record);
            }

            Ok(read)
        };

        let all = [1, 2, 3].map(read);
        assert_eq!(format!("{:?}", all[0]), format!("{:?}", all[1]));
        assert_eq!(format!("{:?}", all[0]), format!("{:?}", all[2]));

        let [_, _, last] = all;
        last
    }

    #[track_caller]
    fn check(text: &str, expected: &[(u64, &[&str])]) {
        let records = read(text.as_bytes()).unwrap();
        assert!(records.iter().all(|record| record.malformed.is_none()), "{records:?}");

        let found: Vec<(u64, Vec<&str>)> =
            records.iter().map(|record| (record.line, record.fields.iter().collect())).collect();
        let expected: Vec<(u64, Vec<&str>)> =
            expected.iter().map(|(line, fields)| (*line, fields.to_vec())).collect();
        assert_eq!(found, expected, "{text:?}");
    }

    #[test]
    fn lines_and_fields() {
        check("", &[]);
        check("\n\r\n\r", &[]);
        check("a,b\n\nc,\n", &[(1, &["a", "b"]), (3, &["c", ""])]);
        check("a,b\r\nc,d\re", &[(1, &["a", "b"]), (2, &["c", "d"]), (3, &["e"])]);
        check(",", &[(1, &["", ""])]);
        check("\"\"\n", &[(1, &[""])]);
        check("\"a,\"\"b\"\"\",\"c\r\nd\" ,e\nf", &[(1, &["a,\"b\"", "c\r\nd", "e"]), (3, &["f"])]);
        check("5\" pipe, \"x\"", &[(1, &["5\" pipe", " \"x\""])]);
    }

    #[test]
    fn unclosed_quote_reports_opening_line() {
        let check = |text: &str, expected: &str| assert_eq!(read(text.as_bytes()).unwrap_err(), expected);
        check("a,b\n1,\"x\n2,y\n", "line 2: quoted field is never closed");
        check("1,\"x\n2,\"y\"\n", "line 1: quoted field ends in the middle of another line");

        let long = format!("1,\"{}\n", "x\n".repeat(VALUE_BYTES_MAX as usize));
        let error = Records::new(long.as_bytes(), b',').next_record().unwrap_err().to_string();
        assert!(error.starts_with("line 1: ") && error.contains("1 MiB"), "{error}");
    }

    #[test]
    fn parsing_resumes_after_malformed_line() {
        let records = read(b"1,\"5\" pipe\",x\n2,caf\xe9\n3,ok\n").unwrap();
        let malformed: Vec<_> =
            records.iter().map(|record| record.malformed.as_ref().map(|(field, _)| *field)).collect();
        assert_eq!(malformed, [Some(1), Some(1), None]);
        assert_eq!(records.iter().map(|record| record.line).collect::<Vec<_>>(), [1, 2, 3]);

        let long = format!("{}\nx", "a".repeat(VALUE_BYTES_MAX as usize + 1));
        let mut records = Records::new(long.as_bytes(), b',');
        assert!(records.next_record().unwrap().unwrap().malformed.is_some());
        assert_eq!(&records.next_record().unwrap().unwrap().fields[0], "x");

        let wide = ",".repeat(2 * FIELDS_MAX);
        let record = Records::new(wide.as_bytes(), b',').next_record().unwrap().unwrap();
        assert!(record.malformed.is_some() && record.fields.len() <= FIELDS_MAX + 1);
    }
}
