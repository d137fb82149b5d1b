//! The `tollgate rules` commands for the rule lifecycle: diff, backtest, shadow, deploy, report and rollback.

use super::{
    api::{Api, Attribution, cell, items, path, table},
    models, pull, replay, reports,
};
use crate::cli::{explain::version_suffix, options, time};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use serde_json::{Value as Json, json};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_node::settings::packs;
use tollgate_rules::model::iso;
use tollgate_sys::clock;

#[derive(Subcommand)]
pub(super) enum Change {
    /// Compare a local pack with the deployed version
    Diff {
        #[command(flatten)]
        local: LocalPack,
        /// Version number or ruleset to compare with, instead of the active one
        #[arg(long, value_name = "VERSION")]
        against: Option<String>,
    },
    /// Evaluate a local pack against past events and show which decisions would change
    ///
    /// Uses a server's history, or with `--events` runs on files without a server. Exits with code 1 if any
    /// row of a file is rejected.
    Backtest(replay::Backtest),
    /// Write the features and labels of past events to a Parquet file, to train a model
    ///
    /// Takes its events like `backtest`. Without `--events`, DIR can be just the name of a deployed pack.
    Export(replay::Export),
    /// Check that past decisions are reproducible
    ///
    /// Re-evaluates each event with the rules that were active at the time. Exits with code 1 if a decision
    /// differs.
    Verify {
        #[command(flatten)]
        pack: Pack,
        #[command(flatten)]
        period: Period,
    },
    /// Run a local pack in shadow mode, evaluating live events without affecting decisions
    Shadow {
        #[command(flatten)]
        local: LocalPack,
        /// Stop shadow mode; DIR can be just the pack name
        #[arg(long)]
        end: bool,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Test a pack and deploy it to a running server, replacing any pack with the same name
    Deploy(Deploy),
    /// Update a local pack from the deployed version, preserving local edits
    Pull(pull::Pull),
    /// Roll back to the previous ruleset without changing tables
    Rollback {
        #[command(flatten)]
        pack: Pack,
        /// Version number or ruleset to roll back to, as listed by `rules history`
        #[arg(long, value_name = "VERSION")]
        to: Option<String>,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Show a pack's change history
    History(Pack),
    /// Show rule performance, shadow results and review statistics
    Report {
        #[command(flatten)]
        pack: Pack,
        #[command(flatten)]
        period: Period,
        #[command(flatten)]
        options: reports::ReportOptions,
    },
}

#[derive(Args)]
pub(super) struct LocalPack {
    /// Pack directory
    #[arg(value_name = "DIR", value_parser = options::path())]
    pub(super) directory: PathBuf,
    #[command(flatten)]
    pub(super) api: Api,
}

#[derive(Args)]
pub(super) struct Pack {
    /// Pack name
    pack: String,
    #[command(flatten)]
    api: Api,
}

#[derive(Args)]
pub(super) struct Period {
    /// Include only events at or after this time, such as `30d ago` or `2026-11-01T00:00:00Z`
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp)]
    since: Option<i64>,
    /// Include only events before this time, for example to exclude events that are not labeled yet
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp)]
    until: Option<i64>,
}

#[derive(Args)]
pub(super) struct Deploy {
    #[command(flatten)]
    local: LocalPack,
    /// Backtest first; during this period (such as 1d), demote changed rules that decline far more than
    /// predicted
    #[arg(long, value_name = "DURATION")]
    guard: Option<String>,
    /// Overwrite changes made on the server since this directory was last deployed or pulled
    #[arg(long)]
    force: bool,
    /// Deploy without running the pack's test cases; the deployment history records this
    #[arg(long)]
    skip_tests: bool,
    /// Reactivate rules that a guard has demoted
    #[arg(long)]
    reinstate: bool,
    #[command(flatten)]
    attribution: Attribution,
}

fn parse_timestamp(text: &str) -> Result<i64> {
    // A date means midnight UTC, like the days of a report.
    time::parse(text, clock::wall_us())
        .or_else(|error| time::parse(&format!("{text}T00:00Z"), 0).or(Err(error)))
}

impl Period {
    pub(super) fn range(&self) -> tollgate_analysis::Period {
        self.since.unwrap_or(i64::MIN)..self.until.unwrap_or(i64::MAX)
    }

    pub(super) fn body(&self) -> Json {
        json!({ "since": self.since.map(iso), "until": self.until.map(iso) })
    }
}

impl LocalPack {
    /// Adds the pack's files to `body` and posts it to one of the pack's endpoints.
    pub(super) fn post(&self, endpoint: &[&str], mut body: Json) -> Result<Json> {
        let pack = packs::read(&self.directory)?;
        // A diff compares only the hashes of models.
        if endpoint != ["diff"] {
            models::upload(&self.api, &pack)?;
        }
        body["files"] = json!(pack.files.into_iter().collect::<BTreeMap<_, _>>());
        self.api.post(&path(&[&["packs", &pack.name], endpoint].concat()), &body)
    }
}

impl Pack {
    fn path(&self, endpoint: &str) -> String {
        path(&["packs", &packs::name_of(Path::new(&self.pack)), endpoint])
    }
}

fn attribution_body(attribution: &Attribution) -> Json {
    json!({ "author": attribution.author(), "note": attribution.reason })
}

impl Change {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self {
            Change::Diff { local, against } => {
                let body = against.map_or(json!({}), |against| json!({ "against": against }));
                local.api.print(&local.post(&["diff"], body)?, differences)
            }
            Change::Backtest(backtest) => backtest.run(),
            Change::Export(export) => export.run(),
            Change::Verify { pack, period } => {
                let result = pack.api.post(&pack.path("backtest"), &period.body())?;
                pack.api.print(&result, reports::verification)?;
                Ok(super::exit_code(items(&result["policies"]).iter().all(|policy| policy["differing"] == 0)))
            }
            Change::Shadow { local, end: false, attribution } => {
                local.api.print(&local.post(&["shadow"], attribution_body(&attribution))?, |response| {
                    let [pack, ruleset] = ["pack", "ruleset"].map(|member| cell(&response[member]));
                    print_warnings(response);
                    format!(
                        "{pack}: ruleset {ruleset} is running in shadow mode; see `tollgate rules report \
                         {pack}` for results"
                    )
                })
            }
            Change::Shadow { local: LocalPack { directory, api }, end: true, attribution } => {
                let pack = packs::name_of(&directory);
                api.print(
                    &api.post(&path(&["packs", &pack, "shadow"]), &attribution_body(&attribution))?,
                    |_| format!("{pack}: shadow mode ended"),
                )
            }
            Change::Deploy(deploy) => deploy.run(),
            Change::Pull(pull) => pull.run(),
            Change::Rollback { pack, to, attribution } => {
                let mut body = attribution_body(&attribution);
                body["to"] = json!(to);
                pack.api.print(&pack.api.post(&pack.path("rollback"), &body)?, deployment_text)
            }
            Change::History(pack) => pack.api.print(&pack.api.get(&pack.path("history"))?, |response| {
                table(
                    items(&response["history"]),
                    &["at", "kind", ">version", "ruleset", "author", "terms/command", "note"],
                ) + &guards(response)
            }),
            Change::Report { pack, period, options } => {
                let mut body = period.body();
                options.add_to(&mut body);
                let result = pack.api.post(&pack.path("report"), &body)?;
                options.write_html("Report", &result)?;
                pack.api.print(&result, reports::report)
            }
        }
    }
}

impl Deploy {
    fn run(self) -> Result<ExitCode> {
        let mut body = attribution_body(&self.attribution);
        body["reinstate"] = json!(self.reinstate);
        body["bases"] = json!(pull::bases(&self.local.directory)?);
        body["force"] = json!(self.force);
        if self.skip_tests {
            body["skip_tests"] = json!(true);
        }
        if let Some(lasts) = self.guard {
            let result = self.local.post(&["backtest"], json!({ "reinstate": self.reinstate }));
            let result = result.context("--guard requires a backtest of past decisions as a baseline")?;
            ensure!(
                result["guards"] != json!({}),
                "--guard has nothing to monitor: no new or changed rule both has history and can be demoted"
            );
            body["guard"] = json!({ "lasts": lasts, "rules": result["guards"] });
        }
        let response = self.local.post(&[], body)?;
        if let Err(error) = pull::record_base(&self.local.directory, &cell(&response["ruleset"])) {
            eprintln!(
                "warning: {error:#}; the next deployment cannot distinguish your changes from those of others"
            );
        }
        self.local.api.print(&response, deployment_text)
    }
}

fn print_warnings(response: &Json) {
    for warning in items(&response["warnings"]).iter().filter_map(Json::as_str) {
        let lines: Vec<_> = warning.lines().map(|line| cell(&line.into())).collect();
        eprintln!("warning: {}", lines.join("\n"));
    }
}

fn deployment_text(response: &Json) -> String {
    print_warnings(response);
    let [pack, ruleset] = ["pack", "ruleset"].map(|member| cell(&response[member]));
    let state = match response["before"].as_str() {
        _ if response["proposal"] == true => {
            return format!(
                "{pack}: ruleset {ruleset} is proposed and NOT active until a second user submits the \
                 same change"
            );
        }
        Some(before) if before == ruleset => "was already active".to_string(),
        Some(before) => format!("is active, replacing {before}"),
        None => "is active".to_string(),
    };
    format!("{pack}: ruleset {ruleset}{} {state}\n{}", version_suffix(response), guards(response))
}

fn guards(response: &Json) -> String {
    match items(&response["guards"]) {
        [] => String::new(),
        guards => format!(
            "\n{}",
            table(guards, &["policy", "rule", ">expected_percent", "guarded_until", "demoted"])
        ),
    }
}

fn differences(response: &Json) -> String {
    let mut text = String::new();
    for difference in items(&response["differences"]) {
        text += &format!("{} {}\n", cell(&difference["file"]), cell(&difference["key"]));
        for (sign, side) in [('-', "before"), ('+', "after")] {
            text.extend(
                difference[side]
                    .as_str()
                    .unwrap_or_default()
                    .lines()
                    .map(|line| format!("  {sign} {}\n", cell(&line.into()))),
            );
        }
    }
    if text.is_empty() { "no difference".to_string() } else { text }
}
