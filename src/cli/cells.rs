//! `tollgate cells`: shows the status of all cells, and runs a command on each of them.

use super::{
    node::{NodeUrl, URL_VARIABLE},
    output::{counted, grouped, print_json, print_line},
    rules::api::{cell, parse_response, table},
};
use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    process::{Command, ExitCode, Stdio},
};
use tollgate_api_http_admin::{health::Health, imports::ImportList};
use tollgate_client::{ServerAddress, http};
use tollgate_protocol::http::CellAddress;
use tollgate_schema::catalog::INTERNAL_PREFIX;
use tollgate_services::status::{cell::CellStatus, reference_data::ReferenceData, storage::StorageStatus};

/// Operate all cells of a deployment, given the URL of any one
#[derive(Args)]
pub(super) struct Cells {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Show the state, size, lag and rules of each cell
    ///
    /// Exits with code 1 if a cell is unavailable, an import reports an error, or the cells have different
    /// rules, lists, reference tables or maps.
    Status {
        /// Print the result as one line of JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        url: NodeUrl,
    },
    /// Run a command on each cell in turn, such as `rules deploy DIR` or `rules edit-list LIST ENTRY`
    ///
    /// Continues after a failure, and then exits with code 1. Deployments and list changes can be repeated
    /// until they have succeeded everywhere.
    Run {
        #[command(flatten)]
        url: NodeUrl,
        /// The command and its arguments, without `tollgate`
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
}

/// The sections of `/api/v1/status` that this command uses.
#[derive(Deserialize)]
struct Report {
    cell: Option<CellStatus>,
    storage: StorageStatus,
}

/// The status of one cell.
#[derive(Default, Serialize)]
struct Summary {
    name: String,
    partitions: String,
    state: String,
    /// Rows in user tables.
    rows: Option<u64>,
    lag_records: Option<u64>,
    rulesets: BTreeMap<String, String>,
    problems: Vec<String>,
    #[serde(skip)]
    reference_data: Option<ReferenceData>,
}

impl Cells {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.action {
            Action::Status { json, url } => status(&fetch(url.address()?)?.0, json),
            Action::Run { url, command } => run_everywhere(&fetch(url.address()?)?.0, &command),
        }
    }
}

fn fetch(node: &ServerAddress) -> Result<(CellStatus, StorageStatus)> {
    let Report { cell, storage } = parse_response(&http::get(node, "/api/v1/status")?.body)?;
    Ok((
        cell.with_context(|| format!("{node} is not a cell; its configuration has no [cell] section"))?,
        storage,
    ))
}

/// Returns a node of a cell, after checking that it agrees with the map of `known`.
fn locate(known: &CellStatus, address: &CellAddress) -> Result<(ServerAddress, CellStatus, StorageStatus)> {
    let node = NodeUrl::new(address.urls.join(",")).address()?.clone();
    let (status, storage) = fetch(&node)?;
    ensure!(status.name == address.name, "{node} belongs to cell {}; correct [[cell.map]]", status.name);

    // With an outdated map, a command would miss the cells that a split has added.
    ensure!(status.layout == known.layout, "its [cell] section differs from that of cell {}", known.name);
    Ok((node, status, storage))
}

fn status(known: &CellStatus, json: bool) -> Result<ExitCode> {
    let mut summaries = Vec::new();
    for address in &known.layout.map {
        let mut summary = Summary {
            name: address.name.clone(),
            partitions: address.partitions.clone(),
            state: "unknown".to_string(),
            ..Summary::default()
        };
        if let Err(error) = summary.fill(known, address) {
            summary.problems.push(format!("{error:#}"));
        }
        summaries.push(summary);
    }

    compare_reference_data(&mut summaries);

    if json {
        print_json(&summaries)?;
    } else {
        print_line(text(&summaries).trim_end())?;
    }

    let is_healthy = summaries.iter().all(|summary| summary.problems.is_empty());
    Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Reports the lists and tables that differ from those of the first cell that has responded.
fn compare_reference_data(cells: &mut [Summary]) {
    let mut responding = cells.iter_mut().filter_map(|cell| Some((cell.reference_data.take()?, cell)));
    let Some((expected, first)) = responding.next() else { return };

    for (actual, cell) in responding {
        for name in BTreeSet::from_iter(expected.summaries.keys().chain(actual.summaries.keys())) {
            let [ours, theirs] =
                [&actual, &expected].map(|data| data.summaries.get(name).cloned().unwrap_or_default());
            if ours.differs_from(&theirs) {
                cell.problems.push(format!(
                    "{name} differs from that of cell {}: {} here, {} there",
                    first.name,
                    counted(grouped(ours.rows), "row"),
                    grouped(theirs.rows)
                ));
            }
        }
    }
}

impl Summary {
    fn fill(&mut self, known: &CellStatus, address: &CellAddress) -> Result<()> {
        let (node, status, storage) = locate(known, address)?;
        let tables = storage.tables.iter().filter(|table| !table.name.starts_with(INTERNAL_PREFIX));
        self.rows = Some(tables.map(|table| table.rows).sum());
        self.rulesets = status.rulesets;
        if self.rulesets != known.rulesets {
            self.problems.push(format!("its rules differ from those of cell {}", known.name));
        }

        let health: Health = parse_response(&http::get(&node, "/api/v1/health")?.body)?;
        self.state = cell(&health.status);
        self.problems.extend(health.outage);

        // Unlike the status of a follower, this comes from the leader.
        let ImportList { imports } = parse_response(&http::get(&node, "/api/v1/imports")?.body)?;
        self.lag_records = imports.iter().map(|import| import.lag_records).sum();
        let errors = imports
            .iter()
            .filter_map(|import| Some(format!("import {}: {}", import.name, import.error.as_ref()?)));
        self.problems.extend(errors);

        self.reference_data = Some(parse_response(&http::get(&node, "/api/v1/status/reference-data")?.body)?);
        Ok(())
    }
}

fn text(summaries: &[Summary]) -> String {
    let mut text = table(
        summaries,
        &[
            ("cell", |summary| cell(&summary.name)),
            ("partitions", |summary| cell(&summary.partitions)),
            ("state", |summary| cell(&summary.state)),
            (">rows", |summary| summary.rows.map(grouped).unwrap_or_default()),
            (">lag", |summary| summary.lag_records.map(grouped).unwrap_or_default()),
            ("rulesets", |summary| {
                cell(&Vec::from_iter(
                    summary.rulesets.iter().map(|(pack, ruleset)| format!("{pack} {ruleset}")),
                ))
            }),
        ],
    );

    for Summary { name, problems, .. } in summaries {
        text.extend(problems.iter().map(|problem| format!("cell {}: {}\n", cell(name), cell(problem))));
    }
    text
}

fn run_everywhere(known: &CellStatus, arguments: &[String]) -> Result<ExitCode> {
    for argument in arguments {
        let option = argument.split('=').next().unwrap_or_default();
        ensure!(
            !["--url", "--volt-address"].contains(&option),
            "{option} would select the same node for every cell; put --url before the command"
        );
        ensure!(argument != "-", "standard input cannot be read once for each cell; use a file");
    }

    let program = env::current_exe().context("cannot locate this program")?;
    let mut failed = Vec::new();
    for address in &known.layout.map {
        let name = cell(&address.name);
        print_line(&format!("cell {name}:"))?;

        let outcome = locate(known, address).and_then(|_| {
            let mut command = Command::new(&program);
            command.args(arguments).env(URL_VARIABLE, address.urls.join(",")).stdin(Stdio::null());
            let status = command.status().context("cannot run the command")?;
            status.success().then_some(()).ok_or_else(|| anyhow!("the command failed with {status}"))
        });
        if let Err(error) = outcome {
            eprintln!("error: cell {name}: {}", cell(&format!("{error:#}")));
            failed.push(name);
        }
    }

    if !failed.is_empty() {
        bail!(
            "failed in {} of {} cells ({}), so the cells may now differ; correct the cause, and repeat the \
             command there",
            failed.len(),
            known.layout.map.len(),
            failed.join(", ")
        );
    }
    Ok(ExitCode::SUCCESS)
}
