//! A reader that returns the rows of a CSV or Parquet file as text, for commands that have no destination
//! table. A CSV file must have a header.

use super::{columns::SEPARATORS, parquet::is_parquet, progress::Progress, read_first_line};
use crate::{
    csv_reader::{self, Record, Records},
    encoding::{TextEncoding, Utf8Reader},
    source::Source,
};
use anyhow::{Context, Result, bail};
use csv::StringRecord;
use std::{
    fmt::Write as _,
    fs::File,
    io::{self, BufRead, Read},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tollgate_authoring::scaffold::Row;
use tollgate_formats::columnar::ParquetReader;
use tollgate_schema::{types::Type, value::Value};

const NULL: &str = "\\N";

enum Rows {
    Csv(Box<Records<Box<dyn BufRead>>>),
    Parquet(Box<ParquetReader>),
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
    /// Opens a file. Without `encoding`, that of a CSV file is detected.
    pub fn open(path: &Path, encoding: Option<TextEncoding>) -> Result<DataFile> {
        let name = path.display();
        let current = Record::default();
        if is_parquet(path) {
            let file = File::open(path).with_context(|| format!("{name} could not be opened"))?;
            let read_bytes = Arc::default();
            let total_bytes = Some(file.metadata()?.len());
            let reader = ParquetReader::open(file).with_context(|| name.to_string())?;
            let (headers, types) = reader.columns().iter().cloned().unzip();
            let rows = Rows::Parquet(Box::new(reader));
            return Ok(DataFile { headers, types: Some(types), rows, current, read_bytes, total_bytes });
        }

        let source = Source::open(path)?;
        let read_bytes = source.read_bytes.clone();
        let total_bytes = source.total_bytes;
        let text = Utf8Reader::new(source.skip_lines(0)?, encoding).with_context(|| name.to_string())?;
        let text = io::BufReader::with_capacity(64 << 10, text);
        let (first_line, rest) = read_first_line(text).with_context(|| name.to_string())?;

        let separators = SEPARATORS.iter().rev().map(|(separator, _)| *separator);
        let separator =
            separators.max_by_key(|&candidate| csv_reader::first_record(&first_line, candidate).len());
        let input: Box<dyn BufRead> = Box::new(io::Cursor::new(first_line).chain(rest));
        let mut records = Box::new(Records::new(input, separator.unwrap_or(b',')));

        let headers = match records.next_record().with_context(|| name.to_string())? {
            None => bail!("{name} is empty; expected a header and at least one row"),
            Some(Record { malformed: Some((_, reason)), .. }) => bail!("{name}: invalid header: {reason}"),
            Some(header) => header.fields.iter().map(|name| name.trim().to_string()).collect(),
        };

        Ok(DataFile { headers, types: None, rows: Rows::Csv(records), current, read_bytes, total_bytes })
    }

    pub fn progress(&self) -> Progress {
        Progress::new(self.read_bytes.clone(), self.total_bytes)
    }

    /// Moves to the next row. Returns false at the end of the file.
    pub fn advance(&mut self) -> Result<bool> {
        let reader = match &mut self.rows {
            Rows::Csv(records) => return Ok(records.read_into(&mut self.current)?),
            Rows::Parquet(reader) => reader,
        };
        let Some(row) = reader.next().transpose()? else { return Ok(false) };

        self.current.line += 1;
        self.current.fields.clear();

        let mut text = String::with_capacity(32);
        for (value, (_, column_type)) in row.iter().zip(reader.columns()) {
            text.clear();
            match value {
                Value::Null => text.push_str(NULL),
                Value::Float(number) if number.is_nan() => text.push_str(NULL),
                Value::Float(number) => write!(text, "{number}")?,
                Value::Decimal(_) => text += value.to_string().trim_end_matches('0').trim_end_matches('.'),
                Value::TinyInt(flag) if *column_type == Type::Boolean => write!(text, "{}", *flag != 0)?,
                _ => write!(text, "{value}")?,
            }
            self.current.fields.push_field(&text);
        }

        let fraction = self.current.line as f64 / reader.row_count() as f64;
        self.read_bytes.store((fraction * self.total_bytes.unwrap_or(0) as f64) as u64, Ordering::Relaxed);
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
        let fields = self.current.fields.len();
        let expected = self.headers.len();
        match &self.current.malformed {
            Some((field, reason)) => Some(format!("field {}: {reason}", field + 1)),
            None => (fields != expected).then(|| format!("{fields} fields, {expected} expected")),
        }
    }

    /// Returns the text of a column, or `None` for NULL. In Parquet, an empty string is not NULL.
    #[inline]
    pub fn cell(&self, column: usize) -> Option<&str> {
        self.current
            .fields
            .get(column)
            .filter(|text| *text != NULL && (!text.is_empty() || self.types.is_some()))
    }

    /// Returns the line number in a CSV file, or the row number in a Parquet file.
    pub fn line(&self) -> u64 {
        self.current.line
    }

    pub fn record(&self) -> &StringRecord {
        &self.current.fields
    }
}
