//! The CSV reader for all commands that read data files. It is stricter than a spreadsheet: an unclosed quote
//! is a fatal error, because it would silently merge the following rows into one value.

use csv::{ByteRecord, StringRecord};
use std::io::BufRead;
use tollgate_config::limits::FRAME_BYTES_MAX;
use tollgate_schema::types::VALUE_BYTES_MAX;

/// Limit on the fields of a record, above the column count of any table.
const FIELDS_MAX: usize = 4096;

/// A record whose fields are text or raw bytes.
#[derive(Debug, Default)]
pub(super) struct Record<Fields = StringRecord> {
    /// The line on which the record begins, counted from 1.
    pub(super) line: u64,
    pub(super) fields: Fields,
    /// The index of the offending field and the reason, if the record is malformed.
    pub(super) malformed: Option<(usize, String)>,
}

impl Record<ByteRecord> {
    /// Decodes the fields. Invalid UTF-8 is replaced and marks the record as malformed.
    fn decode(self) -> Record {
        let Record { line, fields, mut malformed } = self;
        let fields = StringRecord::from_byte_record(fields).unwrap_or_else(|error| {
            let reason = "invalid UTF-8; convert the file, for example with `iconv -f latin1 -t utf-8`";
            malformed.get_or_insert((error.utf8_error().field(), reason.to_string()));
            StringRecord::from_byte_record_lossy(error.into_byte_record())
        });
        Record { line, fields, malformed }
    }
}

/// An error after which the rest of the file cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("the file cannot be read: {0}")]
    Io(#[from] std::io::Error),
    #[error("line {line}: quoted field {problem}")]
    OpenQuote { line: u64, field: usize, problem: &'static str },
}

/// A streaming reader of records.
pub(super) struct Records<R> {
    input: R,
    splitter: Splitter,
    ended: bool,
}

impl<R: BufRead> Records<R> {
    pub(super) fn new(input: R, separator: u8) -> Records<R> {
        Records { input, splitter: Splitter::new(separator), ended: false }
    }

    /// Treats quotes as ordinary characters.
    #[cfg(feature = "demo")]
    pub(super) fn without_quoting(mut self) -> Records<R> {
        self.splitter.quoting = false;
        self
    }

    /// Returns the next record, skipping empty lines, or `None` at the end of the file.
    pub(super) fn next_record(&mut self) -> Result<Option<Record>, ReadError> {
        Ok(self.next_raw_record()?.map(Record::decode))
    }

    /// Like [`Records::next_record`], but reuses the memory of `record`. Returns false at the end.
    pub(super) fn read_into(&mut self, record: &mut Record) -> Result<bool, ReadError> {
        let Some(next) = self.next_record()? else { return Ok(false) };
        let mut spare = std::mem::replace(record, next).fields.into_byte_record();
        spare.clear();
        self.splitter.spare = Some(spare);
        Ok(true)
    }

    /// Like [`Records::next_record`], without UTF-8 validation.
    pub(super) fn next_raw_record(&mut self) -> Result<Option<Record<ByteRecord>>, ReadError> {
        while !self.ended {
            let bytes = self.input.fill_buf()?;
            if bytes.is_empty() {
                self.ended = true;
                return self.splitter.end();
            }
            let (taken, record) = self.splitter.take_from(bytes)?;
            self.input.consume(taken);
            if record.is_some() {
                return Ok(record);
            }
        }
        Ok(None)
    }
}

/// Skips the UTF-8 byte order mark at the start of a file, if there is one.
pub(super) fn skip_byte_order_mark(file: &mut impl BufRead) -> std::io::Result<()> {
    const MARK: &[u8] = "\u{feff}".as_bytes();
    if file.fill_buf()?.starts_with(MARK) {
        file.consume(MARK.len());
    }
    Ok(())
}

/// Returns the first record, or an empty one if it cannot be read. Used to detect the separator.
pub(super) fn first_record(bytes: &[u8], separator: u8) -> StringRecord {
    let first = Records::new(bytes, separator).next_record().ok().flatten();
    first.map_or_else(StringRecord::new, |record| record.fields)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    FieldStart,
    Plain,
    Quoted,
    /// After a quote in a quoted field, which closes the field unless another quote follows.
    Closed,
    /// Skipping the rest of a malformed line.
    Skipping,
}

/// The parser's state machine. It performs no IO.
struct Splitter {
    separator: u8,
    quoting: bool,
    state: State,
    /// The current line.
    line: u64,
    /// The first line of the current record.
    record_line: u64,
    /// The first line of the last quoted field.
    quote_line: u64,
    /// Whether the last byte was CR, so that CRLF counts as one line break.
    after_return: bool,
    field: Vec<u8>,
    fields: ByteRecord,
    /// An empty record to reuse.
    spare: Option<ByteRecord>,
    malformed: Option<(usize, String)>,
}

impl Splitter {
    fn new(separator: u8) -> Splitter {
        Splitter {
            separator,
            quoting: true,
            state: State::FieldStart,
            line: 1,
            record_line: 1,
            quote_line: 1,
            after_return: false,
            field: Vec::new(),
            fields: ByteRecord::new(),
            spare: None,
            malformed: None,
        }
    }

    /// Returns the number of bytes consumed and the record they complete, if any.
    fn take_from(&mut self, bytes: &[u8]) -> Result<(usize, Option<Record<ByteRecord>>), ReadError> {
        let start = self.take_plain_fields(bytes);
        for (at, &byte) in bytes.iter().enumerate().skip(start) {
            if self.take(byte)? {
                return Ok((at + 1, Some(self.record())));
            }
        }
        Ok((bytes.len(), None))
    }

    /// Consumes the unquoted fields at the start of a record, except its last field, and returns their length
    /// in bytes. This is much faster than the state machine. It reads too few bytes to exceed any limit.
    fn take_plain_fields(&mut self, bytes: &[u8]) -> usize {
        if self.state != State::FieldStart || !self.fields.is_empty() {
            return 0;
        }
        let mut start = usize::from(self.after_return && bytes.first() == Some(&b'\n'));
        for (at, &byte) in bytes.iter().enumerate().take(FIELDS_MAX).skip(start) {
            if byte == self.separator {
                self.fields.push_field(&bytes[start..at]);
                start = at + 1;
            } else if matches!(byte, b'"' | b'\n' | b'\r') {
                break;
            }
        }
        self.after_return &= start == 0;
        start
    }

    /// Returns whether the byte ends a record.
    fn take(&mut self, byte: u8) -> Result<bool, ReadError> {
        let is_second_of_line_end = std::mem::replace(&mut self.after_return, byte == b'\r') && byte == b'\n';
        if is_second_of_line_end && self.state != State::Quoted {
            return Ok(false);
        }
        if self.state == State::Quoted {
            return self.take_quoted(byte).map(|()| false);
        }
        if matches!(byte, b'\n' | b'\r') {
            return Ok(self.end_line());
        }
        match self.state {
            State::FieldStart if self.quoting && byte == b'"' => {
                (self.state, self.quote_line) = (State::Quoted, self.line)
            }
            State::Closed if byte == b'"' => {
                self.field.push(byte);
                self.state = State::Quoted;
            }
            State::Skipping => {}
            _ if byte == self.separator => self.end_field(),
            State::Closed if matches!(byte, b' ' | b'\t') => {}
            State::Closed if self.quote_line == self.line => {
                self.skip("unexpected text after the closing quote; double any quote inside a quoted field");
            }
            State::Closed => return Err(self.open_quote("ends in the middle of another line")),
            _ if self.field.len() >= VALUE_BYTES_MAX as usize => {
                self.skip("the value exceeds the size limit of 1 MiB")
            }
            _ => {
                self.field.push(byte);
                self.state = State::Plain;
            }
        }
        Ok(false)
    }

    fn take_quoted(&mut self, byte: u8) -> Result<(), ReadError> {
        match byte {
            b'"' => self.state = State::Closed,
            _ if self.field.len() >= VALUE_BYTES_MAX as usize => {
                return Err(self.open_quote("is not closed within 1 MiB, the maximum value size"));
            }
            _ => {
                self.line += u64::from(byte == b'\n');
                self.field.push(byte);
            }
        }
        Ok(())
    }

    fn open_quote(&self, problem: &'static str) -> ReadError {
        ReadError::OpenQuote { line: self.quote_line, field: self.fields.len(), problem }
    }

    /// Marks the record as malformed and skips the rest of its line.
    fn skip(&mut self, reason: &str) {
        self.malformed = Some((self.fields.len(), reason.to_string()));
        self.end_field();
        self.state = State::Skipping;
    }

    fn end_field(&mut self) {
        self.fields.push_field(&self.field);
        self.field.clear();
        self.state = State::FieldStart;
        if self.fields.len() > FIELDS_MAX || self.fields.as_slice().len() > FRAME_BYTES_MAX {
            self.malformed = Some((self.fields.len(), "the line exceeds the maximum row size".to_string()));
            self.state = State::Skipping;
        }
    }

    /// Returns whether the line contained a record.
    fn end_line(&mut self) -> bool {
        self.line += 1;
        let is_blank = self.state == State::FieldStart && self.fields.is_empty();
        match self.state {
            _ if is_blank => self.record_line = self.line,
            State::Skipping => {}
            _ => self.end_field(),
        }
        !is_blank
    }

    /// Returns the last record of a file that does not end with a line break.
    fn end(&mut self) -> Result<Option<Record<ByteRecord>>, ReadError> {
        if self.state == State::Quoted {
            return Err(self.open_quote("is never closed"));
        }
        Ok(self.end_line().then(|| self.record()))
    }

    fn record(&mut self) -> Record<ByteRecord> {
        // Consecutive records usually have similar sizes.
        let similar = || ByteRecord::with_capacity(self.fields.as_slice().len(), self.fields.len());
        let next = self.spare.take().unwrap_or_else(similar);
        let (fields, malformed) = (std::mem::replace(&mut self.fields, next), self.malformed.take());
        let line = std::mem::replace(&mut self.record_line, self.line);
        self.state = State::FieldStart;
        Record { line, fields, malformed }
    }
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
