//! `tollgate import`: monitors and controls the imports from Kafka.

use super::{
    output::{Grid, grouped},
    rules::api::{Api, cell, path},
};
use anyhow::Result;
use clap::{Args, Subcommand};
use std::process::ExitCode;
use tollgate_api_http_admin::imports::{ImportList, ImportPause, SeekRequest, SeekResult};
use tollgate_services::status::imports::ImportStatus;

/// Monitor and control imports from Kafka
#[derive(Args)]
pub(super) struct Import {
    #[command(subcommand)]
    action: Action,
}

#[derive(Args)]
struct Target {
    /// Name of the import
    name: String,
    #[command(flatten)]
    api: Api,
}

#[derive(Subcommand)]
enum Action {
    /// Show the state, lag and offsets of each import
    Status(Api),
    /// Stop applying records until the import is resumed, even across restarts
    Pause(Target),
    /// Continue a paused import, or retry a stopped one
    Resume(Target),
    /// Move an import to another position, which skips records or applies them again
    Seek {
        #[command(flatten)]
        target: Target,
        /// Position: earliest, latest, or a time such as 2026-03-02T10:00:00Z
        #[arg(long, value_name = "POSITION", required_unless_present = "offset")]
        to: Option<String>,
        /// Move only this partition
        #[arg(long, value_name = "N")]
        partition: Option<i32>,
        /// Offset of the next record to apply
        #[arg(long, value_name = "N", requires = "partition", conflicts_with = "to")]
        offset: Option<i64>,
    },
}

impl Import {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.action {
            Action::Status(api) => {
                let list: ImportList = api.get(&path(&["imports"]))?;
                api.print(&list, |list| text(&list.imports))
            }
            Action::Pause(target) => target.set_paused("pause", "paused"),
            Action::Resume(target) => target.set_paused("resume", "resumed"),
            Action::Seek { target: Target { name, api }, to, partition, offset } => {
                let request = SeekRequest { to, partition, offset };
                let result: SeekResult = api.post(&path(&["imports", &name, "seek"]), &request)?;
                api.print(&result, seek_text)
            }
        }
    }
}

impl Target {
    fn set_paused(&self, operation: &str, done: &str) -> Result<ExitCode> {
        let result: ImportPause = self.api.post(&path(&["imports", &self.name, operation]), &())?;
        self.api.print(&result, |_| format!("{done} import {}", self.name))
    }
}

fn seek_text(result: &SeekResult) -> String {
    let mut grid = Grid::new(&[">partition", ">next offset"]);
    for moved in &result.partitions {
        grid.row(vec![moved.partition.to_string(), moved.next_offset.to_string()]);
    }
    grid.render()
}

fn optional(number: Option<u64>) -> String {
    number.map_or("?".to_string(), grouped)
}

/// Returns the state and lag of an import in one line.
pub(super) fn summary(import: &ImportStatus) -> String {
    let mut parts = vec![cell(&import.state), format!("lag {} records", optional(import.lag_records))];
    if import.lag_records != Some(0) {
        parts.extend(import.lag_seconds.map(|seconds| format!("{} s behind", grouped(seconds))));
    }

    parts.push(format!("{} consumed", grouped(import.records)));
    if import.dead_letters > 0 {
        parts.push(format!("{} failed (see topic {}.errors)", grouped(import.dead_letters), import.name));
    }
    parts.join(", ")
}

fn text(imports: &[ImportStatus]) -> String {
    if imports.is_empty() {
        return "no imports are configured; add an [[import]] section to the configuration".to_string();
    }

    let section = |import: &ImportStatus| {
        let ImportStatus { name, topic, target, .. } = import;
        let mut text = format!("{name}: topic {topic} into {target}\n{}\n", summary(import));
        if let Some(error) = &import.error {
            text += &format!("{}\n", cell(error));
        }

        let mut grid = Grid::new(&[">partition", ">next offset", ">end offset", ">lag"]);
        for partition in &import.partitions {
            let end = partition.end_offset.map_or("?".to_string(), |end| end.to_string());
            let lag = optional(partition.lag_records());
            grid.row(vec![partition.partition.to_string(), partition.next_offset.to_string(), end, lag]);
        }
        if import.partitions.is_empty() { text } else { format!("{text}\n{}", grid.render()) }
    };
    Vec::from_iter(imports.iter().map(section)).join("\n")
}
