//! Uploads labels and list entries to a running server. Files are sent in batches, and an interrupted upload
//! is safe to repeat.

use super::{
    api::{Api, Attribution, cell, path},
    casework::Policy,
};
use crate::cli::options;
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use serde_json::json;
use std::{collections::BTreeSet, path::PathBuf, process::ExitCode};
use tollgate_analysis::times::parse_time;
use tollgate_api_http::{
    arguments::{DurationArg, TimestampArg},
    lists::{ListChangeRequest, ListChangeResult, NewListEntry},
};
use tollgate_api_http_admin::casework::{LabelEntry, LabelRequest, LabelResult};
use tollgate_cli_core::csv_file::{Columns, send_in_batches};
use tollgate_rules::{
    model::iso,
    runtime::{labels::LabelValue, lists::EntryText},
};
use tollgate_schema::duration;
use tollgate_sys::clock;

/// Maximum number of unknown IDs in the text output.
const UNKNOWN_IDS_SHOWN_MAX: usize = 10;

#[derive(Subcommand)]
pub(super) enum Upload {
    /// Label past events from a CSV file, such as a bank's chargeback report
    Label(Label),
    /// Add entries to a blocklist or allowlist, or remove them
    #[command(name = "edit-list")]
    List(List),
    /// Delete a list that no pack declares, with all its entries
    DeleteList {
        /// List name
        list: String,
        #[command(flatten)]
        api: Api,
    },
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
    #[arg(long = "id-column", value_name = "NAME", requires = "source")]
    ids: Option<String>,
    /// Name of the CSV column that contains the labels
    #[arg(long = "label-column", value_name = "NAME", group = "source", requires = "ids")]
    labels: Option<String>,
    /// Name of the CSV column that contains the time at which each label became known
    #[arg(long, value_name = "NAME", requires = "ids", conflicts_with = "label_delay")]
    label_time: Option<String>,
    /// Time from each event until its label became known, such as 7d
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_us)]
    label_delay: Option<i64>,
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
    #[arg(long = "entry-column", value_name = "NAME")]
    #[arg(requires = "file", conflicts_with = "entries")]
    heading: Option<String>,
    /// Lifetime of the entries, such as 7d [default: no expiry]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse_us)]
    lasts: Option<i64>,
    /// Replace existing entries even if they last longer
    #[arg(long)]
    replace: bool,
    /// Remove the entries instead of adding them
    #[arg(long, conflicts_with_all = ["lasts", "replace"])]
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
            Upload::DeleteList { list, api } => api.delete_entries(&path(&["lists", &list])),
        }
    }
}

impl Label {
    /// Converts the selected fields of a line to an element of the request's `labels`.
    fn entry(&self, line: &[String]) -> Result<LabelEntry> {
        let id = &line[0];
        let mut fields = line[1..].iter();
        let label = self.label.as_ref().or_else(|| fields.next()).filter(|label| !label.is_empty());
        let time = if self.label_time.is_some() { fields.next() } else { None };
        let key = if self.key_column.is_some() { fields.next() } else { None };

        let mut known_at = None;
        if label.is_some()
            && let Some(text) = time
        {
            let known_us = parse_time(text).with_context(|| {
                format!("invalid label time {text:?} for {id}; use the format 2026-03-02 10:00:00")
            })?;
            known_at = Some(TimestampArg(known_us));
        }

        Ok(LabelEntry(id.clone(), label.cloned().map(LabelValue::Text), known_at, key.cloned()))
    }

    fn run(self) -> Result<ExitCode> {
        let Policy { policy, api } = &self.policy;
        let mut labeled = 0;
        let mut unknown = Vec::new();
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

        let mut warnings = BTreeSet::new();
        let mut ambiguous = 0;
        send_in_batches(&self.file, &columns, &mut |lines| {
            let labels = lines.iter().map(|line| self.entry(line)).collect::<Result<_>>()?;
            let request = LabelRequest {
                column: self.column.clone(),
                labels,
                delay: self.label_delay.map(DurationArg),
                keep_existing: false,
            };
            let result: LabelResult = api.post(&policy.policy_path("labels"), &request)?;

            labeled += result.labeled;
            unknown.extend(result.unknown);
            ambiguous += result.ambiguous.len();
            warnings.extend(result.warnings.iter().map(cell));
            Ok(())
        })?;

        for warning in warnings {
            eprintln!("warning: {warning}");
        }

        let code =
            api.print(&json!({ "labelled": labeled, "unknown": unknown }), |_| match unknown.len() {
                0 => format!("{labeled} labeled"),
                count => format!(
                    "{labeled} labeled, {count} unknown, such as {}",
                    cell(&unknown[..count.min(UNKNOWN_IDS_SHOWN_MAX)].join(", "))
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
        let until = self.lasts.map(|lasts_us| iso(clock::wall_us() + lasts_us));
        let author = self.attribution.author().map(|author| author.0);
        let count_key = if self.remove { "removed" } else { "put" };
        let mut count = 0;
        let mut kept = 0;
        let mut scope = String::new();

        let mut send = |entries: Vec<&str>| {
            let mut request = ListChangeRequest::default();
            for text in entries {
                if self.remove || self.replace {
                    request.remove.push(EntryText(text.to_string()));
                }
                if !self.remove {
                    let reason = self.attribution.reason.clone();
                    request.put.push(NewListEntry {
                        entry: EntryText(text.to_string()),
                        until: until.clone(),
                        reason,
                        author: author.clone(),
                    });
                }
            }

            let result: ListChangeResult = self.api.post(&path(&["lists", &self.list]), &request)?;
            count += if self.remove { result.removed } else { result.put };
            kept += result.kept;
            if let Some(name) = result.cell {
                scope = format!(" in cell {} only; `tollgate cells run` changes all cells", cell(&name));
            }
            Ok(())
        };

        match &self.file {
            Some(file) => {
                let columns =
                    self.heading.clone().map_or(Columns::First, |heading| Columns::Headings(vec![heading]));
                send_in_batches(file, &columns, &mut |lines| {
                    send(lines.iter().map(|line| &*line[0]).filter(|entry| !entry.is_empty()).collect())
                })
            }
            None => send(self.entries.iter().map(String::as_str).collect()),
        }?;

        self.api.print(&json!({ count_key: count, "kept": kept }), |_| {
            let mut text = format!("{}: {count} {count_key}{scope}", self.list);
            if kept > 0 {
                text += &format!("\n{kept} already listed for at least as long; to overwrite, use --replace");
            }
            text
        })
    }
}
