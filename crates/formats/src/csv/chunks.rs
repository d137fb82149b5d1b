//! Reads parts of a CSV file that a client sends, with the same result as a [`CsvFile`] for the whole file.

use super::{
    encoding::{TextEncoding, Utf8Reader},
    fields::is_line_break,
    file::CsvFile,
    layout::{FileFormat, Layout},
    records::{ReadError, Record},
};
use flate2::read::MultiGzDecoder;
use serde::{Deserialize, Serialize};
use std::io::{ErrorKind, Read};

/// The state of the reader between two chunks. The client stores it, so any node can read the next chunk.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Position {
    encoding: Option<TextEncoding>,
    layout: Layout,
    line: u32,
}

/// The complete rows at the start of a part of a file.
pub struct Chunk {
    /// The column names, if this is the first chunk.
    pub headers: Vec<String>,
    pub rows: Vec<Record>,
    /// The number of bytes that were read. The next chunk must start after them.
    pub bytes: usize,
    pub position: Position,
}

impl Position {
    pub fn columns(&self) -> usize {
        self.layout.columns
    }
}

impl Chunk {
    /// Reads up to `rows_max` rows, from `position` or else from the start of the file.
    ///
    /// # Errors
    ///
    /// Fails if the rest of the file cannot be read, or if `data` is too short for the next row.
    pub fn read(
        data: &[u8],
        is_last: bool,
        format: &FileFormat,
        position: Option<Position>,
        rows_max: usize,
    ) -> Result<Chunk, ReadError> {
        let encoding = position.map_or(format.encoding, |position| position.encoding);
        let data = if is_last { data } else { whole_lines(data, encoding) };
        let mut decoder = Utf8Reader::new(data, encoding)?;
        let mut text = Vec::new();
        decoder.read_to_end(&mut text)?;

        let utf_8 = Some(TextEncoding::UTF_8);
        let mut file = match position {
            None => CsvFile::open(&text[..], &FileFormat { encoding: utf_8, ..*format })?,
            Some(position) => {
                let mut file = CsvFile::new(Vec::new(), Utf8Reader::new(&text[..], utf_8)?, position.layout);
                file.records.line = position.line.into();
                file
            }
        };

        let mut rows = Vec::new();
        let mut end = (file.records.offset, file.records.line);
        while rows.len() < rows_max {
            let mut row = Record::default();
            match file.read_into(&mut row) {
                Ok(true) => rows.push(row),
                Ok(false) => {
                    end = (file.records.offset, file.records.line);
                    break;
                }
                // The next chunk starts with this row, and either completes it or reports the error.
                Err(_) if !rows.is_empty() => break,
                Err(error) => return Err(error),
            }
            end = (file.records.offset, file.records.line);
        }

        // Line breaks are the same in every encoding, so they locate the end of the text in the data.
        let (offset, line) = end;
        let breaks = text[..offset].iter().filter(|byte| is_line_break(**byte)).count();
        let bytes = line_breaks(data, encoding).nth(breaks).map_or(data.len(), |next| next.start);
        if bytes == 0 && !is_last {
            return Err(ReadError::LongLine(line));
        }

        let line = line.try_into().unwrap_or(u32::MAX);
        let position = Position { encoding: decoder.encoding(), layout: file.layout, line };
        Ok(Chunk { headers: file.headers, rows, bytes, position })
    }
}

/// Returns the byte ranges of the carriage returns and line feeds in encoded text.
fn line_breaks(
    data: &[u8],
    encoding: Option<TextEncoding>,
) -> impl DoubleEndedIterator<Item = std::ops::Range<usize>> {
    let units: [&[u8]; 2] = match TextEncoding::from_mark(data).or(encoding).map(TextEncoding::name) {
        Some("UTF-16LE") => [b"\r\0", b"\n\0"],
        Some("UTF-16BE") => [b"\0\r", b"\0\n"],
        _ => [b"\r", b"\n"],
    };

    let width = units[0].len();
    let found = data.chunks_exact(width).enumerate().filter(move |(_, unit)| units.contains(unit));
    found.map(move |(index, _)| index * width..(index + 1) * width)
}

/// Removes the last line, which may be incomplete, and the line breaks before it, which may be half a CRLF.
fn whole_lines(data: &[u8], encoding: Option<TextEncoding>) -> &[u8] {
    let mut breaks = line_breaks(data, encoding).rev();
    let mut end = breaks.next().map_or(0, |last| last.start);
    while let Some(previous) = breaks.next().filter(|previous| previous.end == end) {
        end = previous.start;
    }

    &data[..end]
}

/// A file, or its beginning, in memory.
pub struct FileSample {
    data: Vec<u8>,
    format: FileFormat,
    /// Whether the file continues after the sample.
    pub is_partial: bool,
}

impl FileSample {
    /// Takes up to `bytes_max` of a file, after decompressing it if it is in gzip format.
    ///
    /// # Errors
    ///
    /// Fails if the compressed data is corrupt.
    pub fn new(
        mut data: Vec<u8>,
        is_partial: bool,
        format: FileFormat,
        bytes_max: usize,
    ) -> Result<FileSample, ReadError> {
        if data.starts_with(&[0x1f, 0x8b]) {
            let mut plain = Vec::new();
            match MultiGzDecoder::new(&data[..]).take(bytes_max as u64 + 1).read_to_end(&mut plain) {
                Err(error) if !is_partial || error.kind() != ErrorKind::UnexpectedEof => {
                    return Err(error.into());
                }
                _ => data = plain,
            }
        }

        let mut sample = FileSample { data, format, is_partial };
        sample.truncate(bytes_max);
        Ok(sample)
    }

    /// Keeps the whole lines within the first `bytes_max`.
    pub fn truncate(&mut self, bytes_max: usize) {
        self.is_partial |= self.data.len() > bytes_max;
        if self.is_partial {
            self.data.truncate(bytes_max);
            self.data.truncate(whole_lines(&self.data, self.format.encoding).len());
            self.data.shrink_to_fit();
        }
    }

    pub fn bytes(&self) -> usize {
        self.data.len()
    }

    /// Returns upper bounds on the number of rows and of fields.
    pub fn size(&self) -> (usize, usize) {
        let count = |wanted: &[u8]| self.data.iter().filter(|byte| wanted.contains(byte)).count();
        let rows = self.data.split(|byte| is_line_break(*byte)).filter(|line| !line.is_empty()).count();
        (rows, rows + count(b",;|\t "))
    }

    /// Returns the column names and the format.
    ///
    /// # Errors
    ///
    /// Fails if [`CsvFile::open`] does.
    pub fn header(&self) -> Result<(Vec<String>, FileFormat), ReadError> {
        let file = CsvFile::open(&self.data[..], &self.format)?;
        let encoding = Utf8Reader::new(&self.data[..], self.format.encoding)?.final_encoding()?;
        let format = FileFormat { encoding, ..file.format() };
        Ok((file.headers, format))
    }

    /// Visits the well-formed rows while `visit` returns true. Returns the number of malformed rows.
    ///
    /// # Errors
    ///
    /// Fails if the rest of the sample cannot be read.
    pub fn scan(&self, visit: &mut dyn FnMut(&Record) -> bool) -> Result<u64, ReadError> {
        let mut file = CsvFile::open(&self.data[..], &self.format)?;
        let mut row = Record::default();
        let mut malformed = 0;
        loop {
            match file.read_into(&mut row) {
                Ok(true) if row.problem(file.headers.len()).is_some() => malformed += 1,
                Ok(true) if visit(&row) => {}
                // A sample can end within a quoted field.
                Err(error) if !self.is_partial || !file.records.is_at_end() => return Err(error),
                _ => return Ok(malformed),
            }
        }
    }
}
