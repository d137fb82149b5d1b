//! A reader that returns the rows of a CSV or Parquet file as text, for commands that have no destination
//! table.

use super::{
    dataset::{Dataset, is_parquet},
    progress::Progress,
};
use crate::{output::print_warning, source::Source};
use anyhow::{Context, Result};
use csv::StringRecord;
use std::{
    fmt::Write as _,
    io::BufRead,
    path::Path,
    sync::{
        Arc, Once,
        atomic::{AtomicU64, Ordering},
    },
};
use tollgate_authoring::scaffold::Row;
use tollgate_formats::csv::{CsvFile, FileFormat, NULL, Record, TextEncoding};
use tollgate_schema::{types::Type, value::Value};

enum Rows {
    Csv { file: Box<CsvFile<Box<dyn BufRead>>>, guesses_encoding: bool },
    Parquet(Box<Dataset>),
}

/// An open file and its current row.
pub struct DataFile {
    pub headers: Vec<String>,
    /// The column types of a Parquet file.
    pub types: Option<Vec<Type>>,
    rows: Rows,
    current: Record,
    read_bytes: Arc<AtomicU64>,
    total_bytes: Option<u64>,
}

impl DataFile {
    /// Opens a file, or a directory of Parquet files. `format` applies only to CSV.
    pub fn open(path: &Path, format: &FileFormat) -> Result<DataFile> {
        let name = path.display();
        let current = Record::default();
        if is_parquet(path) {
            let reader = Dataset::open(path)?;
            let read_bytes = Arc::default();
            let total_bytes = Some(reader.total_bytes);
            let (headers, types) = reader.columns.iter().cloned().unzip();
            let rows = Rows::Parquet(Box::new(reader));
            return Ok(DataFile { headers, types: Some(types), rows, current, read_bytes, total_bytes });
        }

        let source = Source::open(path)?;
        let read_bytes = source.read_bytes.clone();
        let total_bytes = source.total_bytes;
        let input: Box<dyn BufRead> = Box::new(source.skip_lines(0)?);
        let file = CsvFile::open(input, format).with_context(|| name.to_string())?;
        let headers = file.headers.clone();
        let rows = Rows::Csv { file: Box::new(file), guesses_encoding: format.encoding.is_none() };
        Ok(DataFile { headers, types: None, rows, current, read_bytes, total_bytes })
    }

    /// Returns the given and detected format of a CSV file.
    pub fn format(&self) -> Option<FileFormat> {
        match &self.rows {
            Rows::Csv { file, .. } => Some(file.format()),
            Rows::Parquet(_) => None,
        }
    }

    pub fn progress(&self) -> Progress {
        Progress::new(self.read_bytes.clone(), self.total_bytes)
    }

    /// Moves to the next row. Returns false at the end of the file.
    pub fn advance(&mut self) -> Result<bool> {
        let reader = match &mut self.rows {
            Rows::Csv { file, guesses_encoding } => {
                if *guesses_encoding && file.encoding() == Some(TextEncoding::WINDOWS_1252) {
                    warn_of_encoding();
                }
                return Ok(file.read_into(&mut self.current)?);
            }
            Rows::Parquet(reader) => reader,
        };
        let Some(row) = reader.next().transpose()? else { return Ok(false) };

        self.current.line += 1;
        self.current.fields.clear();

        let mut text = String::with_capacity(32);
        for (value, (_, column_type)) in row.iter().zip(&reader.columns) {
            write_text(value, *column_type, &mut text)?;
            self.current.fields.push_field(&text);
        }

        self.read_bytes.store(reader.read_bytes(), Ordering::Relaxed);
        Ok(true)
    }

    /// Visits the well-formed rows until `visit` returns false. Returns the number of malformed rows.
    pub fn scan(mut self, visit: &mut dyn FnMut(Row<'_>) -> bool) -> Result<u64> {
        let mut malformed = 0;
        while self.advance()? {
            if self.malformed().is_some() {
                malformed += 1;
            } else if !visit(&|column| self.cell(column)) {
                break;
            }
        }

        Ok(malformed)
    }

    /// Returns the reason if the current row cannot be split into the header's columns.
    pub fn malformed(&self) -> Option<String> {
        self.current.problem(self.headers.len())
    }

    /// Returns the text of a column, or `None` for NULL. In Parquet, an empty string is not NULL.
    #[inline]
    pub fn cell(&self, column: usize) -> Option<&str> {
        match self.types {
            None => self.current.cell(column),
            Some(_) => self.current.fields.get(column).filter(|text| *text != NULL),
        }
    }

    /// Returns the line number in a CSV file, or the row number in a Parquet file.
    pub fn line(&self) -> u64 {
        self.current.line
    }

    pub fn record(&self) -> &StringRecord {
        &self.current.fields
    }
}

/// Replaces `text` with a typed value as a CSV file would have it. Returns false if that text means NULL.
pub(crate) fn write_text(value: &Value, column_type: Type, text: &mut String) -> Result<bool> {
    text.clear();
    match value {
        Value::Null => text.push_str(NULL),
        Value::Float(number) if number.is_nan() => text.push_str(NULL),
        Value::Float(number) => write!(text, "{number}")?,
        Value::Decimal(_) => *text += value.to_string().trim_end_matches('0').trim_end_matches('.'),
        Value::TinyInt(flag) if column_type == Type::Boolean => write!(text, "{}", *flag != 0)?,
        _ => write!(text, "{value}")?,
    }
    Ok(text != NULL)
}

/// Prints the warning once, although a command can read its file several times.
fn warn_of_encoding() {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        print_warning(
            "the file is not UTF-8, so it is read as Windows-1252; to change that, pass --encoding",
        );
    });
}
