//! Files of past events: the options, progress display and rejected rows that `import`, `backtest` and
//! `export` have in common.

use crate::{
    encoding::{self, TextEncoding},
    load::{
        DataFile,
        progress::Progress,
        rejects::{self, Rejects},
    },
    options,
    output::{counted, grouped, sanitized},
};
use anyhow::{Context, Result, ensure};
use clap::Args;
use std::path::{Path, PathBuf};
use tollgate_rules::model::{ImportDefaults, NumberFormat};
use tollgate_schema::duration;

/// The number of rows between progress updates.
const PROGRESS_ROWS: u64 = 4096;

/// The options for reading event files. They override the policy's `[import]` section.
#[derive(Args)]
pub struct FileOptions {
    /// File column with each event's label [default: the policy's label column]
    #[arg(long, value_name = "COLUMN")]
    label_column: Option<String>,
    /// File column with the time at which the label became known
    #[arg(long, value_name = "COLUMN")]
    label_time: Option<String>,
    /// Time from an event until its label became known, such as 7d, for rows without a label time
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_us)]
    pub(crate) label_delay: Option<i64>,
    /// Format of timestamps that are not ISO 8601, such as `%m/%d/%Y %H:%M`
    #[arg(long, value_name = "FORMAT")]
    time_format: Option<String>,
    /// Unit of a time column that counts from an arbitrary start, such as 1h
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_us)]
    time_unit: Option<i64>,
    /// Notation of numbers: `1234.5`, `1,234.5` or `1.234,5`
    #[arg(long, value_name = "FORMAT")]
    number_format: Option<NumberFormat>,
    /// Text that means NULL in every column; can be repeated
    #[arg(long, value_name = "TEXT")]
    null: Vec<String>,
    /// Encoding of a CSV file, such as shift_jis [default: UTF-8, UTF-16 or Windows-1252, as detected]
    #[arg(long, value_name = "NAME", value_parser = encoding::parse)]
    encoding: Option<TextEncoding>,
    /// Read an event column from the file column with this header; can be repeated
    #[arg(long, value_name = "COLUMN=HEADER", value_parser = assignment)]
    map: Vec<(String, String)>,
    /// Output file for rejected rows [default: `FILE.rejects.csv` in the current directory]
    #[arg(long, value_name = "FILE", value_parser = options::path())]
    pub rejects: Option<PathBuf>,
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    let (column, header) = text.split_once('=').ok_or("expected COLUMN=HEADER, such as at=TX_DATETIME")?;
    Ok((column.trim().to_ascii_lowercase(), header.to_string()))
}

impl FileOptions {
    /// Returns the options for a file. The numbers in a Parquet file never have the policy's notation.
    pub fn overrides(&self, file: &DataFile) -> ImportDefaults {
        ImportDefaults {
            label_column: self.label_column.clone(),
            label_time: self.label_time.clone(),
            label_delay_us: self.label_delay,
            time_format: self.time_format.clone(),
            time_unit_us: self.time_unit,
            number_format: self.number_format.or(file.types.as_ref().map(|_| NumberFormat::Plain)),
            nulls: Some(self.null.clone()).filter(|nulls| !nulls.is_empty()),
            columns: self.map.iter().cloned().collect(),
        }
    }
}

/// Returns whether two paths refer to the same existing file.
pub fn is_same_file(left: &Path, right: &Path) -> bool {
    left.canonicalize().is_ok_and(|left| right.canonicalize().is_ok_and(|right| left == right))
}

/// An open event file.
pub struct EventFile {
    pub data: DataFile,
    /// The number of rows read, including the current row and rejected rows.
    pub rows: u64,
    pub rejects: Rejects,
    name: String,
    progress: Progress,
}

impl EventFile {
    pub fn open(path: &Path, options: &FileOptions) -> Result<EventFile> {
        let data = DataFile::open(path, options.encoding)?;
        let rejects = options.rejects.clone().unwrap_or_else(|| rejects::default_path(path));
        ensure!(!is_same_file(&rejects, path), "--rejects must not be the input file");

        let name = path.display().to_string();
        let progress = data.progress();
        Ok(EventFile { data, rows: 0, rejects: Rejects::new(rejects), name, progress })
    }

    /// Adds a number to the name of the rejects file, to distinguish it from that of another input.
    pub fn number_rejects(&mut self, number: u32) {
        self.rejects = Rejects::new(self.rejects.path().with_extension(format!("{number}.csv")));
    }

    /// Moves to the next well-formed row and rejects the others. Returns false at the end of the file.
    pub fn advance(&mut self) -> Result<bool> {
        while self.data.advance().with_context(|| self.name.clone())? {
            self.rows += 1;
            if self.rows.is_multiple_of(PROGRESS_ROWS) {
                self.progress.show(self.rows - self.rejects.count, self.rejects.count);
            }

            let Some(reason) = self.data.malformed() else { return Ok(true) };
            self.rejects.add(self.data.line(), &reason, self.data.record());
        }

        self.progress.end();
        Ok(false)
    }

    /// Flushes the rejects file, prints a summary of it to standard error, and returns its row count.
    pub fn finish(&mut self) -> Result<u64> {
        self.progress.end();
        self.rejects.finish()?;
        if self.rejects.count > 0 {
            let rejected = grouped(self.rejects.count);
            let rows = counted(grouped(self.rows), "row");
            eprintln!("{}: {rejected} of {rows} rejected; see {}", self.name, self.rejects.path().display());
            for reason in self.rejects.reasons().iter() {
                eprintln!("  {}", sanitized(reason));
            }
        }

        Ok(self.rejects.count)
    }
}
