//! Files of any length for a running server: labels, and entries of lists. They are sent in pieces, and a
//! file that was cut short can be sent again.

use super::{
    api::{Api, Signature, cell, items, path},
    casework::Policy,
    csv_file::{Columns, in_pieces},
};
use crate::cli::{options, time};
use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use serde_json::{Value as Json, json};
use std::{collections::BTreeSet, path::PathBuf, process::ExitCode, time::Duration};
use tollgate_rules::model::iso;
use tollgate_sys::clock;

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
    #[arg(long = "as", value_name = "LABEL", group = "source")]
    label: Option<String>,
    /// The first line names the columns, and this one has the ids
    #[arg(long, value_name = "HEADING", requires = "source")]
    ids: Option<String>,
    /// This column has the labels
    #[arg(long, value_name = "HEADING", group = "source", requires = "ids")]
    labels: Option<String>,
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
    /// The file's first line names the columns, and this one has the entries
    #[arg(long, requires = "file", conflicts_with = "entries")]
    heading: Option<String>,
    /// How long they count, if not for good: 7d
    #[arg(long = "for", value_name = "TIME", value_parser = time::duration)]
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

impl Label {
    fn run(self) -> Result<ExitCode> {
        let (Policy { policy, api }, mut labelled, mut unknown) = (&self.policy, 0, Vec::new());
        ensure!(self.labels.is_none() || self.labels != self.ids, "--ids and --labels name the same column");
        let columns = match (&self.ids, &self.label) {
            (Some(_), _) => Columns::Headings(self.ids.iter().chain(&self.labels).cloned().collect()),
            (None, Some(_)) => Columns::First,
            (None, None) => Columns::IdAndLabel,
        };
        let (mut warnings, mut ambiguous) = (BTreeSet::new(), 0);
        in_pieces(&self.file, &columns, |lines| {
            let labels = lines.iter().map(|line| {
                json!([line[0], self.label.as_ref().or(line.get(1)).filter(|label| !label.is_empty())])
            });
            let answer = api.post(
                &policy.policy_path("labels"),
                &json!({ "column": self.column, "labels": labels.collect::<Json>() }),
            )?;
            labelled += answer["labelled"].as_u64().unwrap_or(0);
            unknown.extend_from_slice(items(&answer["unknown"]));
            ambiguous += items(&answer["ambiguous"]).len();
            warnings.extend(items(&answer["warnings"]).iter().map(cell));
            Ok(())
        })?;
        warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        let code =
            api.print(&json!({ "labelled": labelled, "unknown": unknown }), |_| match unknown.len() {
                0 => format!("{labelled} labelled"),
                count => format!(
                    "{labelled} labelled, {count} not known, such as {}",
                    cell(&json!(unknown[..count.min(NAMED_MAX)]))
                ),
            })?;
        ensure!(ambiguous == 0, "{ambiguous} of the file's ids labelled nothing, as the warnings say");
        ensure!(
            labelled > 0 || unknown.is_empty(),
            "none of the file's ids is known: check the policy, and name the column of ids with --ids"
        );
        Ok(code)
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
                let columns = self.heading.clone().map_or(Columns::First, |one| Columns::Headings(vec![one]));
                in_pieces(file, &columns, |lines| {
                    send(lines.iter().map(|line| &*line[0]).filter(|entry| !entry.is_empty()).collect())
                })
            }
            None => send(self.entries.iter().map(String::as_str).collect()),
        }?;
        self.api.print(&json!({ what: count }), |_| format!("{}: {count} {what}", self.list))
    }
}
