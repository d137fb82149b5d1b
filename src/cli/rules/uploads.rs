//! Uploads labels and list entries to a running server. Files are sent in batches, and an interrupted upload
//! is safe to repeat.

use super::{
    api::{Api, Attribution, cell, items, path},
    casework::Policy,
    csv_file::{Columns, send_in_batches},
};
use crate::cli::options;
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use serde_json::{Value as Json, json};
use std::{collections::BTreeSet, path::PathBuf, process::ExitCode, time::Duration};
use tollgate_analysis::times::parse_time;
use tollgate_rules::model::iso;
use tollgate_schema::{duration, timestamp};
use tollgate_sys::clock;

/// Maximum number of unknown IDs in the text output.
const UNKNOWN_IDS_SHOWN_MAX: usize = 10;

#[derive(Subcommand)]
pub(super) enum Upload {
    /// Label past events from a CSV file, such as a bank's chargeback report
    Label(Label),
    /// Add entries to a blocklist or allowlist, or remove them
    #[command(name = "edit-list", alias = "list")]
    List(List),
}

#[derive(Args)]
pub(super) struct Label {
    #[command(flatten)]
    policy: Policy,
    /// CSV file with an event ID and a label on each line; an empty label removes the existing one
    #[arg(value_parser = options::path())]
    file: PathBuf,
    /// Apply this label to every event in the file, such as `chargeback`
    #[arg(long = "as", value_name = "LABEL", group = "source")]
    label: Option<String>,
    /// Name of the CSV column that contains the event IDs; the file must have a header
    #[arg(long = "id-column", alias = "ids", value_name = "NAME", requires = "source")]
    ids: Option<String>,
    /// Name of the CSV column that contains the labels
    #[arg(long = "label-column", alias = "labels", value_name = "NAME", group = "source", requires = "ids")]
    labels: Option<String>,
    /// Name of the CSV column that contains the time at which each label became known
    #[arg(long, value_name = "NAME", requires = "ids", conflicts_with = "label_delay")]
    label_time: Option<String>,
    /// Time from each event until its label became known, such as 7d
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    label_delay: Option<Duration>,
    /// Name of the CSV column that contains the key of the first entity, if customers can share an event ID
    #[arg(long, value_name = "NAME", requires = "ids")]
    key_column: Option<String>,
    /// Event column to set instead of `label`; it must be one of the `later` columns
    #[arg(long)]
    column: Option<String>,
}

#[derive(Args)]
pub(super) struct List {
    /// List name
    list: String,
    /// Entries to add or remove
    #[arg(required_unless_present = "file")]
    entries: Vec<String>,
    /// Read the entries from a CSV file, by default from its first column
    #[arg(long, value_parser = options::path(), conflicts_with = "entries")]
    file: Option<PathBuf>,
    /// Name of the CSV column that contains the entries; the file must have a header
    #[arg(long = "entry-column", alias = "heading", value_name = "NAME")]
    #[arg(requires = "file", conflicts_with = "entries")]
    heading: Option<String>,
    /// Lifetime of the entries, such as 7d [default: no expiry]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    lasts: Option<Duration>,
    /// Remove the entries instead of adding them
    #[arg(long, conflicts_with = "lasts")]
    remove: bool,
    #[command(flatten)]
    attribution: Attribution,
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
    /// Converts the selected fields of a line to an element of the request's `labels`.
    fn entry(&self, line: &[String]) -> Result<Json> {
        let (id, mut fields) = (&line[0], line[1..].iter());
        let label = self.label.as_ref().or_else(|| fields.next()).filter(|label| !label.is_empty());
        let [time, key] =
            [&self.label_time, &self.key_column].map(|name| name.as_ref().and_then(|_| fields.next()));
        let known_at = time.filter(|_| label.is_some()).map(|text| {
            let known_at = parse_time(text).map(|known_us| timestamp::Display(known_us).to_string());
            known_at.with_context(|| {
                format!("invalid label time {text:?} for {id}; use the format 2026-03-02 10:00:00")
            })
        });
        Ok(json!([id, label, known_at.transpose()?, key]))
    }

    fn run(self) -> Result<ExitCode> {
        let (Policy { policy, api }, mut labeled, mut unknown) = (&self.policy, 0, Vec::new());
        ensure!(
            self.labels.is_none() || self.labels != self.ids,
            "--id-column and --label-column name the same column"
        );
        let columns = match (&self.ids, &self.label) {
            (Some(_), _) => Columns::Headings(
                [&self.ids, &self.labels, &self.label_time, &self.key_column]
                    .into_iter()
                    .flatten()
                    .cloned()
                    .collect(),
            ),
            (None, Some(_)) => Columns::First,
            (None, None) => Columns::IdAndLabel,
        };
        let (mut warnings, mut ambiguous) = (BTreeSet::new(), 0);
        send_in_batches(&self.file, &columns, |lines| {
            let labels: Json = lines.iter().map(|line| self.entry(line)).collect::<Result<_>>()?;
            let delay = self.label_delay.map(|delay| format!("{}s", delay.as_secs()));
            let response = api.post(
                &policy.policy_path("labels"),
                &json!({ "column": self.column, "labels": labels, "delay": delay }),
            )?;
            labeled += response["labelled"].as_u64().unwrap_or(0);
            unknown.extend_from_slice(items(&response["unknown"]));
            ambiguous += items(&response["ambiguous"]).len();
            warnings.extend(items(&response["warnings"]).iter().map(cell));
            Ok(())
        })?;
        warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        let code =
            api.print(&json!({ "labelled": labeled, "unknown": unknown }), |_| match unknown.len() {
                0 => format!("{labeled} labeled"),
                count => format!(
                    "{labeled} labeled, {count} unknown, such as {}",
                    cell(&json!(unknown[..count.min(UNKNOWN_IDS_SHOWN_MAX)]))
                ),
            })?;
        ensure!(
            ambiguous == 0,
            "{ambiguous} IDs in the file are ambiguous and were not labeled; see the warnings"
        );
        ensure!(
            labeled > 0 || unknown.is_empty(),
            "no ID in the file matches an event; check the policy name, and select the ID column with \
             --id-column"
        );
        Ok(code)
    }
}

impl List {
    fn run(self) -> Result<ExitCode> {
        let until = self.lasts.map(|lasts| iso(clock::wall_us() + lasts.as_micros() as i64));
        let (author, count_key, mut count) =
            (self.attribution.author(), if self.remove { "removed" } else { "put" }, 0);
        let mut send = |entries: Vec<&str>| {
            let put = entries.iter().map(|entry| json!({ "entry": entry, "until": until, "reason": self.attribution.reason, "author": author }));
            let body = if self.remove {
                json!({ "remove": entries })
            } else {
                json!({ "put": put.collect::<Json>() })
            };
            count += self.api.post(&path(&["lists", &self.list]), &body)?[count_key].as_u64().unwrap_or(0);
            Ok(())
        };
        match &self.file {
            Some(file) => {
                let columns = self.heading.clone().map_or(Columns::First, |one| Columns::Headings(vec![one]));
                send_in_batches(file, &columns, |lines| {
                    send(lines.iter().map(|line| &*line[0]).filter(|entry| !entry.is_empty()).collect())
                })
            }
            None => send(self.entries.iter().map(String::as_str).collect()),
        }?;
        self.api.print(&json!({ count_key: count }), |_| format!("{}: {count} {count_key}", self.list))
    }
}
