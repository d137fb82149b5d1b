//! The reader of event files in CSV, for both the command line and the console.

use super::{
    encoding::{TextEncoding, Utf8Reader},
    layout::{FileFormat, Layout, SAMPLE_BYTES},
    records::{ReadError, Record, Records},
};
use std::io::{BufRead, BufReader, Chain, Cursor, Read};

/// The text that means NULL in any column.
pub const NULL: &str = "\\N";

/// The text that was read to detect the layout, followed by the rest.
type Text<R> = BufReader<Chain<Cursor<Vec<u8>>, Utf8Reader<R>>>;

/// A streaming reader of the rows of a file.
pub struct CsvFile<R> {
    /// The column names, which are `column_1`, `column_2` and so on if the file has no header.
    pub headers: Vec<String>,
    pub(super) layout: Layout,
    pub(super) records: Records<Text<R>>,
}

impl<R: BufRead> CsvFile<R> {
    /// Detects the parts of the format that are not given, and reads the header.
    ///
    /// # Errors
    ///
    /// Fails if the input cannot be read, is empty or is not text, or if its header is malformed.
    pub fn open(input: R, format: &FileFormat) -> Result<CsvFile<R>, ReadError> {
        let mut text = Utf8Reader::new(input, format.encoding)?;
        let mut sample = Vec::new();
        text.by_ref().take(SAMPLE_BYTES as u64).read_to_end(&mut sample)?;

        let layout = Layout::detect(&sample, format)?;
        let mut file = CsvFile::new(sample, text, layout);
        file.records.skip_lines(layout.skip)?;
        if !layout.has_header {
            file.headers = (1..=layout.columns).map(|number| format!("column_{number}")).collect();
            return Ok(file);
        }

        let header = file.records.next_record()?.ok_or(ReadError::Empty)?;
        if let Some((_, reason)) = header.malformed {
            return Err(ReadError::Header(reason));
        }

        let names = header.fields.iter().map(str::trim).filter(|name| layout.is_field(name));
        file.headers = names.map(String::from).collect();
        while file.headers.len() > layout.fields && file.headers.last().is_some_and(String::is_empty) {
            file.headers.pop();
        }

        file.layout.columns = file.headers.len();
        Ok(file)
    }

    pub(super) fn new(sample: Vec<u8>, rest: Utf8Reader<R>, layout: Layout) -> CsvFile<R> {
        let text = BufReader::with_capacity(64 << 10, Cursor::new(sample).chain(rest));
        CsvFile { headers: Vec::new(), layout, records: Records::new(text, layout.separator.byte()) }
    }

    /// Returns the encoding, unless it was not given and the text has been ASCII so far.
    pub fn encoding(&self) -> Option<TextEncoding> {
        self.records.input().get_ref().get_ref().1.encoding()
    }

    /// Returns the given and detected format.
    pub fn format(&self) -> FileFormat {
        FileFormat {
            encoding: self.encoding(),
            separator: Some(self.layout.separator),
            skip: Some(self.layout.skip),
            header: Some(self.layout.has_header),
        }
    }

    /// Reads the next row that is not blank. Returns false at the end of the file.
    ///
    /// # Errors
    ///
    /// Fails if the rest of the file cannot be read. For a malformed row, see [`Record::problem`].
    pub fn read_into(&mut self, row: &mut Record) -> Result<bool, ReadError> {
        while self.records.read_into(row)? {
            if row.malformed.is_some() || !row.fields.as_slice().trim_start().is_empty() {
                self.layout.check_quotes(row)?;
                self.layout.remove_padding(&mut row.fields);
                return Ok(true);
            }
        }

        Ok(false)
    }
}

impl Record {
    /// Returns the reason if the row cannot be split into this number of columns.
    pub fn problem(&self, columns: usize) -> Option<String> {
        let fields = self.fields.len();
        match &self.malformed {
            Some((field, reason)) => Some(format!("field {}: {reason}", field + 1)),
            None => (fields != columns).then(|| format!("{fields} fields, {columns} expected")),
        }
    }

    /// Returns the text of a column, or `None` for NULL.
    #[inline]
    pub fn cell(&self, column: usize) -> Option<&str> {
        self.fields.get(column).filter(|text| !text.is_empty() && *text != NULL)
    }
}
