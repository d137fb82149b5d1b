//! `tollgate load`: loads a CSV or Parquet file into a table with one pipelined call per row. Failed rows are
//! written to a rejects file with their line number and error, and the load continues.

mod columns;
mod data_file;
mod dataset;
mod lake;
mod parquet;
pub mod progress;
pub mod rejects;

pub use data_file::DataFile;
pub(crate) use data_file::write_text;

use super::{
    event_file::is_same_file,
    node::VoltPort,
    options,
    output::{counted, grouped, print_line, sanitized},
    source::Source,
};
use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{Args, FromArgMatches, ValueEnum};
use columns::{ColumnMap, Header, SEPARATORS, detect_separator};
use csv::StringRecord;
use dataset::is_parquet;
use parking_lot::Mutex;
use parquet::ParquetInput;
use progress::Progress;
use rejects::Rejects;
use std::{
    io::{self, BufRead, Read},
    path::PathBuf,
    process::ExitCode,
    sync::Arc,
    time::Duration,
};
use tollgate_client::{
    Pipeline, Reply, ServerAddress,
    catalog::{self, DeclaredField, DeclaredTable},
    response::{LOST, reason_of},
};
use tollgate_formats::csv::{ReadError, Records};
use tollgate_schema::{codec::status::Status, value::Value};
use tollgate_sys::{clock, stop::StopSignal};

/// Load a CSV or Parquet file into a table
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Load {
    /// Name of the destination table
    table: String,
    /// Input file: CSV, gzip-compressed CSV (`.gz`), Parquet (`.parquet` or a directory), or `-` for
    /// standard input
    #[arg(value_parser = options::path())]
    file: PathBuf,
    #[command(flatten)]
    server: VoltPort,
    /// Stop after more than this many rows have failed
    #[arg(long, value_name = "N", default_value_t = 100)]
    max_errors: u64,
    /// Output file for failed rows [default: `FILE.rejects.csv` in the current directory]
    #[arg(long, value_name = "FILE", value_parser = options::path())]
    rejects: Option<PathBuf>,
    /// Number of lines to skip at the start of the file
    #[arg(long, value_name = "N", default_value_t = 0)]
    skip: u64,
    /// Whether the first line contains column names
    #[arg(long, value_enum, default_value_t = Header::Auto)]
    header: Header,
    /// Field separator: a single character or `tab` [default: detected from the first line]
    #[arg(long, value_name = "CHARACTER", value_parser = separator)]
    separator: Option<u8>,
    /// Replace existing rows with the same primary key; the file must contain all columns
    #[arg(long)]
    upsert: bool,
    /// Maximum in-flight rows
    #[arg(long, value_name = "N", default_value_t = 4096, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    window: u32,
}

const EXAMPLES: &str = "\
Empty fields and \\N are loaded as NULL. Columns that are missing from the header get their default values.
Failed rows are written to the rejects file with their line number and error.
The exit code is 0 if every row was loaded, and 1 otherwise.
Examples:
  tollgate load STATIONS stations.csv
  tollgate load CARDS cards.csv.gz --header no --max-errors 0 --rejects bad.csv
  tollgate load CARDS cards.parquet
  tollgate load CARDS export.txt --separator tab --upsert";

/// Time to wait for outstanding responses after the last row is sent.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// A row of the file.
struct InputRow {
    line: u64,
    /// The original fields, for the rejects file.
    record: StringRecord,
    /// The values in table order, or the conversion error.
    values: Result<Vec<Value>>,
}

/// An iterator over the input rows. An error item aborts the load.
type InputRows<'a> = Box<dyn Iterator<Item = Result<InputRow>> + 'a>;

/// An in-flight row.
struct Row {
    line: u64,
    record: StringRecord,
}

/// The results of a load so far.
struct Outcome {
    loaded: u64,
    rejects: Rejects,
    /// The server's error if it has stopped accepting writes, which aborts the load.
    unavailable: Option<String>,
}

type Shared = Arc<Mutex<Outcome>>;

impl Load {
    pub fn run(self) -> Result<ExitCode> {
        let stop = StopSignal::on_signals()?;
        self.load(&stop)
    }

    /// Parses the arguments of the SQL shell's `\import` command.
    pub fn from_shell_args(words: &[&str], server: &VoltPort) -> Result<Load> {
        let command = Load::augment_args(clap::Command::new("\\import").no_binary_name(true));
        let matches = command.try_get_matches_from(words);
        let matches =
            matches.map_err(|error| anyhow!("{}", error.to_string().trim_start_matches("error: ")))?;
        let load = Load::from_arg_matches(&matches)?;
        ensure!(
            !load.server.has_options(),
            "\\import uses the shell's node; run `tollgate load` for another node"
        );

        Ok(Load { server: server.clone(), ..load })
    }

    /// Runs the load with the SQL shell's stop signal. Returns an error if any row fails.
    pub fn run_in_shell(self, stop: &StopSignal) -> Result<()> {
        ensure!(self.load(stop)? == ExitCode::SUCCESS, "not all rows were loaded");
        Ok(())
    }

    fn load(&self, stop: &StopSignal) -> Result<ExitCode> {
        let started = clock::now();
        let mut connection = self.server.connect()?;
        let table = catalog::table(&mut connection, &self.table)?;
        let procedure = format!("{}.{}", table.name, if self.upsert { "upsert" } else { "insert" });

        // Fail early: views have no such procedures, and upsert requires a primary key.
        catalog::procedure(&mut connection, &procedure)?;

        let (input, mut progress) = self.open(&table)?;
        let rejects = self.rejects.clone().unwrap_or_else(|| rejects::default_path(&self.file));
        ensure!(!is_same_file(&rejects, &self.file), "--rejects must not be the input file");

        let outcome = Outcome { loaded: 0, rejects: Rejects::new(rejects), unavailable: None };
        let outcome = Arc::new(Mutex::new(outcome));
        let send_result =
            self.send_rows(connection.server(), input, &procedure, &outcome, stop, &mut progress);
        progress.end();

        let mut outcome = outcome.lock();
        outcome.rejects.finish()?;
        print_line(&summary(&table.name, &outcome, started.elapsed().as_secs_f64()))?;
        send_result?;

        let succeeded = outcome.rejects.count == 0 && !stop.is_stopped();
        Ok(if succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// Opens the input and returns its rows and a progress display.
    fn open<'a>(&'a self, table: &'a DeclaredTable) -> Result<(InputRows<'a>, Progress)> {
        if is_parquet(&self.file) {
            let input = ParquetInput::open(&self.file, table)?;
            self.check_upsert_columns(&input.map)?;
            let progress = input.progress();
            return Ok((Box::new(input.rows(self.skip)), progress));
        }

        let source = Source::open(&self.file)?;
        let progress = Progress::new(source.read_bytes.clone(), source.total_bytes);
        let (first_line, rest) = read_first_line(source.skip_lines(self.skip)?)?;
        let separator = self.separator.unwrap_or_else(|| {
            let found = detect_separator(&first_line, &table.columns);
            report_separator(found);
            found
        });

        let mut records = Records::new(io::Cursor::new(first_line).chain(rest), separator);
        let mut map = None;
        let rows = std::iter::from_fn(move || self.next_csv_row(&mut records, table, &mut map).transpose());
        Ok((Box::new(rows), progress))
    }

    /// Returns the next data row. Initializes `map` from the first line.
    fn next_csv_row(
        &self,
        records: &mut Records<impl BufRead>,
        table: &DeclaredTable,
        map: &mut Option<ColumnMap>,
    ) -> Result<Option<InputRow>> {
        while let Some(record) =
            records.next_record().map_err(|error| self.read_error(error, map.as_ref()))?
        {
            let map = match map {
                Some(map) => map,
                None => {
                    let (found, is_header) =
                        ColumnMap::new(table, &record.fields, self.header, clock::wall_us())?;
                    self.check_upsert_columns(&found)?;

                    let found = map.insert(found);
                    if is_header {
                        continue;
                    }

                    found
                }
            };

            let values = match record.malformed {
                Some((field, reason)) => Err(anyhow!("{}: {reason}", map.name_of(field))),
                None => map.values(&record.fields, &record.quoted_empty),
            };
            return Ok(Some(InputRow { line: self.skip + record.line, record: record.fields, values }));
        }

        Ok(None)
    }

    fn send_rows(
        &self,
        server: &ServerAddress,
        mut input: InputRows<'_>,
        procedure: &str,
        outcome: &Shared,
        stop: &StopSignal,
        progress: &mut Progress,
    ) -> Result<()> {
        let totals = outcome.clone();
        let on_reply = move |row: Row, reply: Reply<'_>| record_reply(&mut totals.lock(), row, &reply);
        let mut pipeline = Pipeline::open(server, self.window, on_reply)?;
        let mut rows = 0_u64;

        let read = loop {
            if stop.is_stopped() {
                break Ok(());
            }

            let InputRow { line, record, values } = match input.next() {
                Some(Ok(row)) => row,
                Some(Err(error)) => break Err(error),
                None => break Ok(()),
            };

            match values {
                Ok(values) => {
                    pipeline.call(procedure, Row { line, record }, clock::now(), |params| {
                        for value in &values {
                            params.put_value(value);
                        }
                    })?;
                }
                Err(error) => outcome.lock().rejects.add(line, &error.to_string(), &record),
            }

            rows += 1;
            if rows.is_multiple_of(CHECK_INTERVAL_ROWS) {
                let outcome = outcome.lock();
                progress.show(outcome.loaded, outcome.rejects.count);
                if let Some(reason) = self.stop_reason(&outcome) {
                    break Err(anyhow!("{reason}; stopped after line {line}"));
                }
            }
        };

        pipeline.finish(DRAIN_TIMEOUT)?;
        read
    }

    /// Rejects an upsert that would overwrite missing columns with their defaults.
    fn check_upsert_columns(&self, map: &ColumnMap) -> Result<()> {
        let missing = map.missing();
        ensure!(
            !self.upsert || missing.is_empty(),
            "the file is missing {}: --upsert would reset these columns to their defaults in existing \
             rows; add them to the file, or omit --upsert",
            missing.join(", ")
        );

        Ok(())
    }

    fn read_error(&self, error: ReadError, map: Option<&ColumnMap>) -> anyhow::Error {
        match error {
            ReadError::OpenQuote { line, field, problem } => {
                let column = map.map_or_else(String::new, |map| format!(", {}", map.name_of(field)));
                let line = self.skip + line;
                anyhow!(
                    "line {line}{column}: quoted field {problem}; line {line} and later lines were not loaded"
                )
            }
            _ => error.into(),
        }
    }

    fn stop_reason(&self, outcome: &Outcome) -> Option<String> {
        if let Some(reason) = &outcome.unavailable {
            return Some(format!("the server is not accepting writes: {reason}"));
        }
        let too_many = outcome.rejects.count > self.max_errors;
        too_many.then(|| format!("more than {} rows failed (--max-errors)", self.max_errors))
    }
}

/// Maximum bytes to read for separator detection.
const FIRST_LINE_BYTES_MAX: u64 = 64 << 10;

/// Reads through the first non-blank line and strips a byte order mark. Returns those bytes and the reader.
fn read_first_line<R: BufRead>(mut file: R) -> Result<(Vec<u8>, R)> {
    let mut first_line = Vec::new();
    let mut line_start = 0;
    while first_line[line_start..].iter().all(u8::is_ascii_whitespace) {
        line_start = first_line.len();
        let left = FIRST_LINE_BYTES_MAX - first_line.len() as u64;
        let read = file.by_ref().take(left).read_until(b'\n', &mut first_line);
        if read.context("the file cannot be read")? == 0 {
            break;
        }
    }

    let is_utf_16 = first_line.starts_with(&[0xff, 0xfe]) || first_line.starts_with(&[0xfe, 0xff]);
    ensure!(
        !is_utf_16,
        "the file is UTF-16; save it as UTF-8, or convert it with `iconv -f utf-16 -t utf-8`"
    );

    if first_line.starts_with("\u{feff}".as_bytes()) {
        first_line.drain(.."\u{feff}".len());
    }

    Ok((first_line, file))
}

fn report_separator(separator: u8) {
    if let Some((_, name)) = SEPARATORS[1..].iter().find(|(known, _)| *known == separator) {
        eprintln!("detected fields separated by {name} (use --separator to override)");
    }
}

/// Parses `--separator`: one ASCII character, `tab` or `\t`.
fn separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"TAB" | b"\\t" => Ok(b'\t'),
        [byte] if byte.is_ascii() && !matches!(byte, b'"' | b'\n' | b'\r') => Ok(*byte),
        _ => Err("must be one character, such as ; or tab".to_string()),
    }
}

/// Number of rows between progress updates and error limit checks.
const CHECK_INTERVAL_ROWS: u64 = 256;

fn record_reply(outcome: &mut Outcome, row: Row, reply: &Reply<'_>) {
    let reason = match &reply.response {
        Some(response) if response.status == Status::Success => {
            outcome.loaded += 1;
            return;
        }
        Some(response) => {
            let reason = reason_of(response);
            if response.status == Status::ServerUnavailable {
                outcome.unavailable.get_or_insert_with(|| reason.clone());
            }
            reason
        }
        None => LOST.to_string(),
    };
    outcome.rejects.add(row.line, &reason, &row.record);
}

fn summary(table: &str, outcome: &Outcome, seconds: f64) -> String {
    let per_second = (outcome.loaded as f64 / seconds.max(1e-9)) as u64;
    let mut text = format!(
        "{}: {} loaded in {seconds:.1} s ({} rows/s), {} failed",
        table,
        counted(grouped(outcome.loaded), "row"),
        grouped(per_second),
        grouped(outcome.rejects.count)
    );

    if outcome.rejects.count > 0 {
        text.push_str(&format!("; see {}", outcome.rejects.path().display()));
        for reason in outcome.rejects.reasons() {
            text.push_str(&format!("\n  {}", sanitized(&reason)));
        }
    }

    text
}

impl ValueEnum for Header {
    fn value_variants<'a>() -> &'a [Header] {
        &[Header::Auto, Header::Yes, Header::No]
    }

    fn to_possible_value(&self) -> Option<clap::builder::PossibleValue> {
        let (name, help) = match self {
            Header::Auto => ("auto", "Detect a header by its column names"),
            Header::Yes => ("yes", "The first line is a header"),
            Header::No => ("no", "The first line is data"),
        };
        Some(clap::builder::PossibleValue::new(name).help(help))
    }
}

/// Parses a CSV file into rows, or returns the first error. This is an entry point for the fuzzers.
#[doc(hidden)]
pub fn rows_of_csv(columns: &[DeclaredField], file: &[u8]) -> Result<Vec<Vec<Value>>> {
    let table = DeclaredTable { name: "T".to_string(), columns: columns.to_vec() };
    let (first_line, rest) = read_first_line(file)?;
    let separator = detect_separator(&first_line, columns);
    let mut records = Records::new(io::Cursor::new(first_line).chain(rest), separator);
    let mut map = None;
    let mut rows = Vec::new();

    while let Some(record) = records.next_record()? {
        let map = match &map {
            Some(map) => map,
            None => {
                let (found, is_header) = ColumnMap::new(&table, &record.fields, Header::Auto, 0)?;
                let found = map.insert(found);
                if is_header {
                    continue;
                }

                found
            }
        };

        match record.malformed {
            Some((_, reason)) => bail!(reason),
            None => rows.push(map.values(&record.fields, &record.quoted_empty)?),
        }
    }

    Ok(rows)
}

#[cfg(test)]
mod tests;
