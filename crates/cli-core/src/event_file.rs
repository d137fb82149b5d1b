//! Files of past events: the options, progress display and rejected rows that `import`, `backtest` and
//! `export` have in common.

use crate::{
    load::{
        DataFile,
        progress::Progress,
        rejects::{self, Rejects},
    },
    options,
    output::{counted, grouped, print_warning, sanitized},
};
use anyhow::{Context, Result, ensure};
use clap::{Args, builder::BoolishValueParser};
use std::path::{Path, PathBuf};
use tollgate_formats::csv::{FileFormat, Separator, TextEncoding};
use tollgate_rules::{
    Policy,
    model::{ImportDefaults, NumberFormat},
};
use tollgate_schema::{duration, lake};

/// The number of rows between progress updates.
const PROGRESS_ROWS: u64 = 4096;

/// The options that override the detected format of a CSV file.
#[derive(Args)]
pub struct CsvOptions {
    /// Encoding of a CSV file, such as shift_jis [default: UTF-8, UTF-16 or Windows-1252, as detected]
    #[arg(long, value_name = "NAME")]
    encoding: Option<TextEncoding>,
    /// Field separator: comma, semicolon, pipe, tab or space [default: detected]
    #[arg(long, value_name = "NAME")]
    separator: Option<Separator>,
    /// Number of lines before the header [default: detected]
    #[arg(long, value_name = "N")]
    skip: Option<u32>,
    /// Whether the file has a header; if not, its columns are `column_1` and so on [default: detected]
    #[arg(long, value_name = "yes|no", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    header: Option<bool>,
}

impl CsvOptions {
    pub fn format(&self) -> FileFormat {
        FileFormat {
            encoding: self.encoding,
            separator: self.separator,
            skip: self.skip,
            header: self.header,
        }
    }
}

/// Returns the name and value of each option that `format` sets.
pub fn format_options(format: &FileFormat) -> Vec<(&'static str, String)> {
    let all = [
        ("encoding", format.encoding.map(String::from)),
        ("separator", format.separator.map(|separator| separator.to_string())),
        ("skip", format.skip.map(|lines| lines.to_string())),
        ("header", format.header.map(|is_present| if is_present { "yes" } else { "no" }.to_owned())),
    ];
    all.into_iter().filter_map(|(option, value)| Some((option, value?))).collect()
}

/// The options for reading event files. They override the policy's `[import]` section.
#[derive(Args)]
// clap leaves the group of a struct empty if it flattens another.
#[group(args = [
    "label_column", "label_time", "label_delay", "arrival_time", "time_format", "time_unit", "number_format",
    "null", "encoding", "separator", "skip", "header", "map", "rejects",
])]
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
    /// File column with the time at which each event arrived, or `#row` for the order of the file, or `#time`
    /// for that of the event times [default: detected]
    #[arg(long, value_name = "COLUMN")]
    pub arrival_time: Option<String>,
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
    #[command(flatten)]
    csv: CsvOptions,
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
            arrival_time: self.arrival_time.clone(),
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

/// Returns the directory of a policy's decisions if `path` is a whole Parquet export, and otherwise `path`.
pub fn events_of(path: &Path, policy: &Policy) -> PathBuf {
    let dataset = path.join(policy.event.table_name.to_lowercase());
    let mut entries = dataset.read_dir().into_iter().flatten().flatten();
    let is_exported = entries.any(|entry| entry.file_name().to_string_lossy().starts_with(lake::DATE));
    if is_exported { dataset } else { path.to_path_buf() }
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
        let data = DataFile::open(path, &options.csv.format())?;
        let rejects = options.rejects.clone().unwrap_or_else(|| rejects::default_path(path));
        ensure!(!is_same_file(&rejects, path), "--rejects must not be the input file");

        let name = path.display().to_string();
        let format = data.format().unwrap_or_default();
        if let (None, Some(lines @ 1..)) = (options.csv.skip, format.skip) {
            print_warning(&format!(
                "{name}: skipped {}; to change that, pass --skip",
                counted(lines, "line")
            ));
        }
        if (options.csv.header, format.header) == (None, Some(false)) {
            print_warning(&format!("{name} seems to have no header; if it has one, pass --header yes"));
        }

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
