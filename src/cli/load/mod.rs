//! `tollgate load`: the rows of a CSV or Parquet file into a table, each a call of its own, many under way. A
//! row that fails does not stop the others: it goes to a rejects file with its line and the reason.

mod columns;
mod parquet;
mod progress;
mod rejects;

use super::{
    csv_reader::{ReadError, Records},
    options::{self, Server},
    output::{grouped, print_line, shown},
    source::Source,
};
use anyhow::{Context, Result, ensure};
use clap::{Args, FromArgMatches, ValueEnum};
use columns::{ColumnMap, Header, SEPARATORS, separator_of};
use csv::StringRecord;
use parking_lot::Mutex;
use parquet::{ParquetInput, is_parquet};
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
    Connection, Pipeline, Reply,
    catalog::{self, DeclaredField, DeclaredTable},
    response::{LOST, reason_of},
};
use tollgate_schema::{codec::status::Status, value::Value};
use tollgate_sys::{clock, stop::StopSignal};

/// Load a CSV or Parquet file into a table
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Load {
    /// The table's name
    table: String,
    /// The file; .parquet is Parquet, .gz is unpacked, - is standard input
    #[arg(value_parser = options::path())]
    file: PathBuf,
    #[command(flatten)]
    server: Server,
    /// Stop when more rows than this have failed
    #[arg(long, value_name = "N", default_value_t = 100)]
    max_errors: u64,
    /// Where failed rows go [default: FILE.rejects.csv in the current directory]
    #[arg(long, value_name = "FILE", value_parser = options::path())]
    rejects: Option<PathBuf>,
    /// Lines to leave out at the beginning
    #[arg(long, value_name = "N", default_value_t = 0)]
    skip: u64,
    /// Whether the first line names the columns; auto: if it does
    #[arg(long, value_enum, default_value_t = Header::Auto)]
    header: Header,
    /// What stands between fields: a character, or tab; without it, what the first line looks like
    #[arg(long, value_name = "CHARACTER", value_parser = separator)]
    separator: Option<u8>,
    /// Replace rows whose primary key is there already; the file must have all columns
    #[arg(long)]
    upsert: bool,
    /// Rows under way at once
    #[arg(long, value_name = "N", default_value_t = 4096, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    window: u32,
}

const EXAMPLES: &str = "\
An empty field and \\N are NULL; columns that a header leaves out get their default. Each row that fails is told with
its line, column, value and reason, and goes to the rejects file.
Exit code 0 when every row of the file is in the table; 1 when any failed or was not read.
Examples:
  tollgate load STATIONS stations.csv
  tollgate load CARDS cards.csv.gz --header no --max-errors 0 --rejects bad.csv
  tollgate load CARDS cards.parquet
  tollgate load CARDS export.txt --separator tab --upsert";

/// How long to wait for the last replies.
const LAST_REPLIES_MAX: Duration = Duration::from_secs(60);

/// A row of the file.
struct InputRow {
    line: u64,
    /// For the rejects file.
    record: StringRecord,
    /// In the table's order, or what is wrong with the row.
    values: Result<Vec<Value>, String>,
}

/// An error ends them.
type InputRows<'a> = Box<dyn Iterator<Item = Result<InputRow>> + 'a>;

/// A row under way.
struct Row {
    line: u64,
    record: StringRecord,
}

/// What became of the rows.
struct Outcome {
    loaded: u64,
    rejects: Rejects,
    /// The server refuses more: going on is of no use.
    refused: Option<String>,
}

type Shared = Arc<Mutex<Outcome>>;

impl Load {
    pub(super) fn run(self) -> Result<ExitCode> {
        let stop = StopSignal::on_signals()?;
        self.load(&stop)
    }

    /// What the shell's `\import` says in these words.
    pub(super) fn of_words(words: &[&str], server: &Server) -> Result<Load> {
        let command = Load::augment_args(clap::Command::new("\\import").no_binary_name(true));
        let matches = command.try_get_matches_from(words);
        let matches = matches
            .map_err(|error| anyhow::anyhow!("{}", error.to_string().trim_start_matches("error: ")))?;
        Ok(Load { server: server.clone(), ..Load::from_arg_matches(&matches)? })
    }

    /// The shell keeps its signals, and a row that fails is its statement's failure.
    pub(super) fn run_in_shell(self, stop: &StopSignal) -> Result<()> {
        ensure!(self.load(stop)? == ExitCode::SUCCESS, "not all rows were loaded");
        Ok(())
    }

    fn load(&self, stop: &StopSignal) -> Result<ExitCode> {
        let started = clock::now();
        let mut connection = Connection::open(&self.server.server)?;
        let table = catalog::table(&mut connection, &self.table)?;
        let procedure = format!("{}.{}", table.name, if self.upsert { "upsert" } else { "insert" });
        // Views have neither, and without a primary key there is nothing to upsert by.
        catalog::procedure(&mut connection, &procedure)?;
        let (input, mut progress) = self.open(&table)?;
        let rejects = self.rejects.clone().unwrap_or_else(|| rejects::default_path(&self.file));
        let is_input =
            rejects.canonicalize().is_ok_and(|path| self.file.canonicalize().is_ok_and(|f| f == path));
        ensure!(!is_input, "--rejects names the file that is loaded");
        let outcome = Outcome { loaded: 0, rejects: Rejects::new(rejects), refused: None };
        let outcome = Arc::new(Mutex::new(outcome));
        let ended = self.send_rows(input, &procedure, &outcome, stop, &mut progress);
        progress.end();
        let outcome = &mut *outcome.lock();
        outcome.rejects.finish()?;
        print_line(&summary(&table.name, outcome, started.elapsed().as_secs_f64()))?;
        ended?;
        let whole = outcome.rejects.count == 0 && !stop.is_stopped();
        Ok(if whole { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// The file's rows, and what shows how many of them were read.
    fn open<'a>(&'a self, table: &'a DeclaredTable) -> Result<(InputRows<'a>, Progress)> {
        if is_parquet(&self.file) {
            let input = ParquetInput::open(&self.file, table)?;
            self.check(&input.map)?;
            let progress = input.progress();
            return Ok((Box::new(input.rows(self.skip)), progress));
        }
        let source = Source::open(&self.file)?;
        let progress = Progress::new(source.read_bytes.clone(), source.total_bytes);
        let (beginning, rest) = beginning_of(source.skip_lines(self.skip)?)?;
        let separator = self.separator.unwrap_or_else(|| {
            let found = separator_of(&beginning, &table.columns);
            tell_separator(found);
            found
        });
        let mut records = Records::new(io::Cursor::new(beginning).chain(rest), separator);
        let mut map = None;
        let rows = std::iter::from_fn(move || self.next_csv_row(&mut records, table, &mut map).transpose());
        Ok((Box::new(rows), progress))
    }

    /// `map` is made of the first line.
    fn next_csv_row(
        &self,
        records: &mut Records<impl BufRead>,
        table: &DeclaredTable,
        map: &mut Option<ColumnMap>,
    ) -> Result<Option<InputRow>> {
        while let Some(record) =
            records.next_record().map_err(|error| self.unreadable(error, map.as_ref()))?
        {
            let map = match map {
                Some(map) => map,
                None => {
                    let (found, is_header) =
                        ColumnMap::new(table, &record.fields, self.header, clock::wall_us())?;
                    self.check(&found)?;
                    let found = map.insert(found);
                    if is_header {
                        continue;
                    }
                    found
                }
            };
            let wrong = record.wrong.map(|(field, reason)| format!("{}: {reason}", map.name_of(field)));
            let values = wrong.map_or_else(|| map.values(&record.fields), Err);
            return Ok(Some(InputRow { line: self.skip + record.line, record: record.fields, values }));
        }
        Ok(None)
    }

    fn send_rows(
        &self,
        mut input: InputRows<'_>,
        procedure: &str,
        outcome: &Shared,
        stop: &StopSignal,
        progress: &mut Progress,
    ) -> Result<()> {
        let counted = outcome.clone();
        let on_reply = move |row: Row, reply: Reply<'_>| count(&mut counted.lock(), row, &reply);
        let mut pipeline = Pipeline::open(&self.server.server, self.window, on_reply)?;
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
                Err(reason) => outcome.lock().rejects.add(line, &reason, &record),
            }
            rows += 1;
            if rows.is_multiple_of(LOOK_EVERY) {
                let outcome = outcome.lock();
                progress.show(outcome.loaded, outcome.rejects.count);
                if let Some(reason) = self.reason_to_end(&outcome) {
                    break Err(anyhow::anyhow!("{reason}; nothing behind line {line} was sent"));
                }
            }
        };
        pipeline.finish(LAST_REPLIES_MAX)?;
        read
    }

    /// Whether rows that are there would lose what the file does not have.
    fn check(&self, map: &ColumnMap) -> Result<()> {
        let missing = map.missing();
        ensure!(
            !self.upsert || missing.is_empty(),
            "the file has no {}: --upsert would put the defaults there in rows that exist. Put these columns into the \
             file, or add new rows only, without --upsert",
            missing.join(", ")
        );
        Ok(())
    }

    fn unreadable(&self, error: ReadError, map: Option<&ColumnMap>) -> anyhow::Error {
        match error {
            ReadError::Io(_) => error.into(),
            ReadError::OpenQuote { line, field, how } => {
                let column = map.map_or_else(String::new, |map| format!(", {}", map.name_of(field)));
                let line = self.skip + line;
                anyhow::anyhow!(
                    "line {line}{column}: a quote begins here that {how}; nothing from line {line} on was loaded"
                )
            }
        }
    }

    fn reason_to_end(&self, outcome: &Outcome) -> Option<String> {
        if let Some(reason) = &outcome.refused {
            return Some(format!("the server takes no more rows: {reason}"));
        }
        let too_many = outcome.rejects.count > self.max_errors;
        too_many.then(|| format!("more than {} rows failed (--max-errors)", self.max_errors))
    }
}

/// More than any header has.
const BEGINNING_BYTES_MAX: u64 = 64 << 10;

/// The first line that is not blank, without a byte order mark, and what is behind it.
fn beginning_of<R: BufRead>(mut file: R) -> Result<(Vec<u8>, R)> {
    let mut beginning = Vec::new();
    let mut line_start = 0;
    while beginning[line_start..].iter().all(u8::is_ascii_whitespace) {
        line_start = beginning.len();
        let left = BEGINNING_BYTES_MAX - beginning.len() as u64;
        let read = file.by_ref().take(left).read_until(b'\n', &mut beginning);
        if read.context("the file cannot be read")? == 0 {
            break;
        }
    }
    let is_utf_16 = beginning.starts_with(&[0xff, 0xfe]) || beginning.starts_with(&[0xfe, 0xff]);
    ensure!(
        !is_utf_16,
        "the file is UTF-16; save it as UTF-8, or convert it with `iconv -f utf-16 -t utf-8`"
    );
    if beginning.starts_with("\u{feff}".as_bytes()) {
        beginning.drain(.."\u{feff}".len());
    }
    Ok((beginning, file))
}

fn tell_separator(separator: u8) {
    if let Some((_, name)) = SEPARATORS[1..].iter().find(|(known, _)| *known == separator) {
        eprintln!("the fields are separated by {name} (--separator says otherwise)");
    }
}

/// One character, or what people write for a tab.
fn separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"TAB" | b"\\t" => Ok(b'\t'),
        [byte] if byte.is_ascii() && !matches!(byte, b'"' | b'\n' | b'\r') => Ok(*byte),
        _ => Err("must be one character, such as ; or tab".to_string()),
    }
}

/// Progress is shown, and failures are looked at, once in so many lines.
const LOOK_EVERY: u64 = 256;

fn count(outcome: &mut Outcome, row: Row, reply: &Reply<'_>) {
    let reason = match &reply.response {
        Some(response) if response.status == Status::Success => {
            outcome.loaded += 1;
            return;
        }
        Some(response) => {
            let reason = reason_of(response);
            if response.status == Status::ServerUnavailable {
                outcome.refused.get_or_insert_with(|| reason.clone());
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
        "{}: {} rows loaded in {seconds:.1} s ({} rows/s), {} failed",
        table,
        grouped(outcome.loaded),
        grouped(per_second),
        grouped(outcome.rejects.count)
    );
    if outcome.rejects.count > 0 {
        text.push_str(&format!("; see {}", outcome.rejects.path().display()));
        for reason in outcome.rejects.reasons() {
            text.push_str(&format!("\n  {}", shown(&reason)));
        }
    }
    text
}

impl ValueEnum for Header {
    fn value_variants<'a>() -> &'a [Header] {
        &[Header::Auto, Header::Yes, Header::No]
    }

    fn to_possible_value(&self) -> Option<clap::builder::PossibleValue> {
        Some(clap::builder::PossibleValue::new(match self {
            Header::Auto => "auto",
            Header::Yes => "yes",
            Header::No => "no",
        }))
    }
}

/// For the fuzzers: the rows of a file, and what is wrong with the first line that is none.
#[doc(hidden)]
pub fn rows_of_csv(columns: &[DeclaredField], file: &[u8]) -> Result<Vec<Vec<Value>>, String> {
    let table = DeclaredTable { name: "T".to_string(), columns: columns.to_vec() };
    let (beginning, rest) = beginning_of(file).map_err(|error| error.to_string())?;
    let separator = separator_of(&beginning, columns);
    let mut records = Records::new(io::Cursor::new(beginning).chain(rest), separator);
    let mut map = None;
    let mut rows = Vec::new();
    while let Some(record) = records.next_record().map_err(|error| error.to_string())? {
        let map = match &map {
            Some(map) => map,
            None => {
                let found = ColumnMap::new(&table, &record.fields, Header::Auto, 0);
                let (found, is_header) = found.map_err(|error| error.to_string())?;
                let found = map.insert(found);
                if is_header {
                    continue;
                }
                found
            }
        };
        match record.wrong {
            Some((_, reason)) => return Err(reason),
            None => rows.push(map.values(&record.fields)?),
        }
    }
    Ok(rows)
}

#[cfg(test)]
mod tests;
