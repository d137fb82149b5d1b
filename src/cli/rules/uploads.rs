//! Files of any length for a running server: labels, and entries of lists. They are sent in pieces, and a
//! file that was cut short can be sent again.

use super::{
    api::{Api, Signature, cell, items, path, progress_bar},
    casework::Policy,
};
use crate::{
    cli::{moment, options},
    os::clock,
};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use csv::StringRecord;
use serde_json::{Value as Json, json};
use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};
use tollgate_procedures::rules::answer::iso;

/// Lines of one request. For a list that is one transaction, which all partitions wait for.
const LINES_AT_ONCE: usize = 400;

/// Unknown ids that are named on a terminal.
const NAMED_MAX: usize = 10;

#[derive(Subcommand)]
pub(super) enum Upload {
    /// Say what became of events, from a CSV file of their ids: the bank's chargebacks
    Label(Label),
    /// Put entries on a list, or take them off
    List(List),
}

#[derive(Args)]
pub(super) struct Label {
    #[command(flatten)]
    policy: Policy,
    /// Each line has an event's id, then its label; an empty label takes one back
    #[arg(value_parser = options::path())]
    file: PathBuf,
    /// Give all of them this label: chargeback
    #[arg(long = "as", value_name = "LABEL")]
    label: Option<String>,
    /// The first line names the columns, and this one has the ids
    #[arg(long, value_name = "HEADING")]
    ids: Option<String>,
    /// Set this one of the event's `later` columns instead of its `label`
    #[arg(long)]
    column: Option<String>,
}

#[derive(Args)]
pub(super) struct List {
    list: String,
    #[arg(required_unless_present = "file")]
    entries: Vec<String>,
    /// Take the entries from the first column of a CSV file
    #[arg(long, value_parser = options::path(), conflicts_with = "entries")]
    file: Option<PathBuf>,
    /// How long they count, if not for good: 7d
    #[arg(long = "for", value_name = "TIME", value_parser = moment::duration)]
    lasts: Option<Duration>,
    /// Take them off
    #[arg(long, conflicts_with = "lasts")]
    remove: bool,
    #[command(flatten)]
    signature: Signature,
    #[command(flatten)]
    api: Api,
}

impl Upload {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self {
            Upload::Label(label) => label.run(),
            Upload::List(list) => list.run(),
        }
    }
}

/// What stands between the columns of a file that begins so: the first comma, semicolon or tab of its first
/// line. Where numbers have a decimal comma, banks write semicolons. Unlike `tollgate load`, it knows no
/// columns to choose by.
fn first_separator(beginning: &[u8]) -> u8 {
    let mut is_quoted = false;
    let mut outside_quotes = beginning.iter().copied().take_while(|byte| *byte != b'\n').filter(|byte| {
        is_quoted ^= *byte == b'"';
        !is_quoted
    });
    outside_quotes.find(|byte| b",;\t".contains(byte)).unwrap_or(b',')
}

/// Calls `send` with some lines at a time, and the column of that heading or else the first.
fn in_pieces(
    path: &Path,
    heading: Option<&str>,
    mut send: impl FnMut(&[StringRecord], usize) -> Result<()>,
) -> Result<()> {
    let (file, bar) =
        (File::open(path).with_context(|| format!("{} could not be read", path.display()))?, progress_bar());
    bar.set_length(file.metadata()?.len());
    let mut file = BufReader::new(bar.wrap_read(file));
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(first_separator(file.fill_buf()?))
        .has_headers(heading.is_some())
        .trim(csv::Trim::All)
        .from_reader(file);
    let column = match heading {
        Some(heading) => reader
            .headers()?
            .iter()
            .position(|known| known == heading)
            .context(format!("the first line has no {heading}"))?,
        None => 0,
    };
    let (mut lines, mut sent) = (reader.records().peekable(), 0);
    while lines.peek().is_some() {
        let piece =
            lines.by_ref().take(LINES_AT_ONCE).collect::<Result<Vec<_>, _>>().map_err(anyhow::Error::from);
        piece
            .and_then(|piece| send(&piece, column))
            .with_context(|| format!("{}, after {sent} lines", path.display()))?;
        sent += LINES_AT_ONCE;
    }
    Ok(())
}

impl Label {
    fn run(self) -> Result<ExitCode> {
        let (Policy { policy, api }, mut labelled, mut unknown) = (&self.policy, 0, Vec::new());
        in_pieces(&self.file, self.ids.as_deref(), |lines, id| {
            ensure!(
                self.label.is_some() || lines[0].len() > id + 1,
                "no label follows the id: say one for all with --as"
            );
            let labels = lines.iter().map(|line| {
                json!([
                    line[id],
                    self.label.as_deref().or(line.get(id + 1)).filter(|label| !label.is_empty())
                ])
            });
            let answer = api.post(
                &policy.policy_path("labels"),
                &json!({ "column": self.column, "labels": labels.collect::<Json>() }),
            )?;
            labelled += answer["labelled"].as_u64().unwrap_or(0);
            unknown.extend_from_slice(items(&answer["unknown"]));
            Ok(())
        })?;
        api.print(&json!({ "labelled": labelled, "unknown": unknown }), |_| match unknown.len() {
            0 => format!("{labelled} labelled"),
            count => format!(
                "{labelled} labelled, {count} not known, such as {}",
                cell(&json!(unknown[..count.min(NAMED_MAX)]))
            ),
        })
    }
}

impl List {
    fn run(self) -> Result<ExitCode> {
        let until = self.lasts.map(|lasts| iso(clock::wall_us() + lasts.as_micros() as i64));
        let (author, what, mut count) =
            (self.signature.author(), if self.remove { "removed" } else { "put" }, 0);
        let mut send = |entries: Vec<&str>| {
            let put = entries.iter().map(|entry| json!({ "entry": entry, "until": until, "reason": self.signature.reason, "author": author }));
            let body = if self.remove {
                json!({ "remove": entries })
            } else {
                json!({ "put": put.collect::<Json>() })
            };
            count += self.api.post(&path(&["lists", &self.list]), &body)?[what].as_u64().unwrap_or(0);
            Ok(())
        };
        match &self.file {
            Some(file) => {
                in_pieces(file, None, |lines, column| send(lines.iter().map(|line| &line[column]).collect()))
            }
            None => send(self.entries.iter().map(String::as_str).collect()),
        }?;
        self.api.print(&json!({ what: count }), |_| format!("{}: {count} {what}", self.list))
    }
}
