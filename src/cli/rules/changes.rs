//! The `tollgate rules` commands for the rule lifecycle: diff, backtest, shadow, deploy, report and rollback.

use super::{
    api::{Api, Attribution, Column, cell, path, table},
    html_report, models, pending, pull, replay, reports, suggest,
};
use crate::cli::{explain::version_suffix, options, output::sanitized, time};
use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_analysis::results::{BacktestResult, PackReport};
use tollgate_api_http::arguments::{DurationArg, TimestampArg};
use tollgate_api_http_admin::{
    jobs::{BacktestRequest, ReportRequest},
    packs::{
        DeployResult, Files, GuardSettings, PackCandidate, PackComparison, PackDeployment, PackDiff,
        PackHistory, RollbackRequest, RuleGuard, ShadowResult,
    },
    versions::VersionReference,
};
use tollgate_client::ClientError;
use tollgate_node::settings::packs;
use tollgate_schema::duration;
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
    /// Learn rules for the fraud that a pack misses, and validate them on later events
    ///
    /// Takes its events like `backtest`. Without `--events`, DIR can be just the name of a deployed pack.
    Suggest(suggest::Suggest),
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
    /// Show the progress of a deployment that waits for indexes or entity copies
    Pending {
        #[command(flatten)]
        pack: Pack,
        /// Cancel the deployment and keep the active rules
        #[arg(long)]
        cancel: bool,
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
    pub(super) since: Option<TimestampArg>,
    /// Include only events before this time, for example to exclude events that are not labeled yet
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp)]
    pub(super) until: Option<TimestampArg>,
}

#[derive(Args)]
pub(super) struct Deploy {
    #[command(flatten)]
    local: LocalPack,
    /// Backtest first; during this period (such as 1d), demote changed rules that decline far more than
    /// predicted
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_us)]
    guard: Option<i64>,
    /// Overwrite changes made on the server since this directory was last deployed or pulled
    #[arg(long)]
    force: bool,
    /// Deploy without running the pack's test cases; the deployment history records this
    #[arg(long)]
    skip_tests: bool,
    /// Deploy even if that deletes or orphans stored data, as a shorter TTL or a renamed ledger does
    #[arg(long)]
    allow_breaking_changes: bool,
    /// Reactivate rules that a guard has demoted
    #[arg(long)]
    reinstate: bool,
    #[command(flatten)]
    attribution: Attribution,
}

fn parse_timestamp(text: &str) -> Result<TimestampArg> {
    // A date means midnight UTC, like the days of a report.
    time::parse(text, clock::wall_us())
        .or_else(|error| time::parse(&format!("{text}T00:00Z"), 0).or(Err(error)))
        .map(TimestampArg)
}

impl Period {
    pub(super) fn range(&self) -> tollgate_analysis::Period {
        self.since.map_or(i64::MIN, |since| since.0)..self.until.map_or(i64::MAX, |until| until.0)
    }
}

impl LocalPack {
    pub(super) fn path(&self, endpoint: &[&str]) -> String {
        let directory = self.directory.canonicalize().unwrap_or_else(|_| self.directory.clone());
        path(&[&["packs", &packs::name_of(&directory)], endpoint].concat())
    }

    /// Uploads the pack's models and returns its files, which refer to the models by hash.
    pub(super) fn upload(&self) -> Result<Files> {
        let pack = packs::read(&self.directory)?;
        models::upload(&self.api, &pack)?;
        Ok(pack.files.into_iter().collect())
    }

    fn shadow(&self, end: bool, attribution: Attribution) -> Result<ExitCode> {
        let files = if end { Files::new() } else { self.upload()? };
        let request = PackCandidate { files, author: attribution.author(), note: attribution.reason };
        let mut result: ShadowResult = self.api.post(&self.path(&["shadow"]), &request)?;
        if let Some(progress) = result.pending.take() {
            pending::wait(&self.api, &progress)?;
        }

        self.api.print(&result, |ShadowResult { pack, ruleset, warnings, .. }| {
            if end {
                return format!("{pack}: shadow mode ended");
            }

            print_warnings(warnings);
            format!(
                "{pack}: ruleset {} is running in shadow mode; see `tollgate rules report {pack}` for results",
                cell(ruleset)
            )
        })
    }
}

impl Pack {
    fn path(&self, endpoint: &str) -> String {
        path(&["packs", &packs::name_of(Path::new(&self.pack)), endpoint])
    }
}

impl Change {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self {
            Change::Diff { local, against } => {
                // A diff compares only the hashes of models, so they are not uploaded.
                let files = packs::read(&local.directory)?.files.into_iter().collect();
                let request = PackComparison { files, against: against.map(VersionReference::Text) };
                local.api.print(&local.api.post(&local.path(&["diff"]), &request)?, differences)
            }
            Change::Backtest(backtest) => backtest.run(),
            Change::Export(export) => export.run(),
            Change::Suggest(suggest) => suggest.run(),
            Change::Verify { pack, period: Period { since, until } } => {
                let request = BacktestRequest { since, until, ..Default::default() };
                let result: BacktestResult = pack.api.post(&pack.path("backtest"), &request)?;
                pack.api.print_response(&result, reports::verification)?;
                Ok(super::exit_code(result.policies.iter().all(|policy| policy.differing == 0)))
            }
            Change::Shadow { local, end, attribution } => local.shadow(end, attribution),
            Change::Deploy(deploy) => deploy.run(),
            Change::Pull(pull) => pull.run(),
            Change::Rollback { pack, to, attribution } => {
                let to = to.map(VersionReference::Text);
                let request = RollbackRequest { to, author: attribution.author(), note: attribution.reason };
                let result = pack.api.post(&pack.path("rollback"), &request).map_err(unknown_outcome)?;
                finish_deployment(&pack.api, result)
            }
            Change::Pending { pack, cancel } => pending::run(&pack.api, &pack.path("pending"), cancel),
            Change::History(pack) => pack.api.print(&pack.api.get(&pack.path("history"))?, history),
            Change::Report { pack, period: Period { since, until }, options } => {
                let request = ReportRequest { since, until, ranking: options.ranking() };
                let result: PackReport = pack.api.post(&pack.path("report"), &request)?;
                options.write_html(|| html_report::report(&result))?;
                pack.api.print(&result, reports::report)
            }
        }
    }
}

impl Deploy {
    fn run(self) -> Result<ExitCode> {
        let files = self.local.upload()?;
        let request = PackDeployment {
            guard: self.guard.map(|lasts_us| self.guard_settings(&files, lasts_us)).transpose()?,
            files,
            author: self.attribution.author(),
            note: self.attribution.reason,
            reinstate: self.reinstate,
            bases: Some(pull::bases(&self.local.directory)?),
            force: self.force,
            skip_tests: self.skip_tests,
            allow_breaking_changes: self.allow_breaking_changes,
        };
        let result: DeployResult =
            self.local.api.post(&self.local.path(&[]), &request).map_err(unknown_outcome)?;

        if let Err(error) = pull::record_base(&self.local.directory, &result.ruleset) {
            eprintln!(
                "warning: {error:#}; the next deployment cannot distinguish your changes from those of others"
            );
        }
        finish_deployment(&self.local.api, result)
    }

    /// Runs a backtest to predict how often each changed rule declines.
    fn guard_settings(&self, files: &Files, lasts_us: i64) -> Result<GuardSettings> {
        let request =
            BacktestRequest { files: files.clone(), reinstate: self.reinstate, ..Default::default() };
        let result = self.local.api.post::<BacktestResult>(&self.local.path(&["backtest"]), &request);
        let rules = result.context("--guard requires a backtest of past decisions as a baseline")?.guards;
        Ok(GuardSettings { lasts: DurationArg(lasts_us), rules })
    }
}

fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        let lines: Vec<_> = warning.lines().map(sanitized).collect();
        eprintln!("warning: {}", lines.join("\n"));
    }
}

/// Explains that a deployment can outlive the connection that requested it.
fn unknown_outcome(error: anyhow::Error) -> anyhow::Error {
    if !matches!(error.downcast_ref(), Some(ClientError::Lost { .. })) {
        return error;
    }

    error.context(
        "the deployment may still take effect; check `tollgate rules pending` and `tollgate rules history`",
    )
}

/// Waits for a deployment if it is pending, and prints its result.
fn finish_deployment(api: &Api, mut result: DeployResult) -> Result<ExitCode> {
    if let Some(progress) = result.pending.take() {
        // The user can still cancel the deployment because of a warning.
        print_warnings(&result.warnings);

        let active = pending::wait(api, &progress)?;
        result.version = active.version;
        result.guards = active.guards;
    }

    api.print(&result, deployment_text)
}

fn deployment_text(result: &DeployResult) -> String {
    let DeployResult { pack, ruleset, .. } = result;
    print_warnings(&result.warnings);
    if result.proposal {
        return format!(
            "{pack}: ruleset {ruleset} is proposed and NOT active until a second user submits the same change"
        );
    }

    let state = match &result.before {
        Some(before) if before == ruleset => "was already active".to_string(),
        Some(before) => format!("is active, replacing {before}"),
        None => "is active".to_string(),
    };
    format!("{pack}: ruleset {ruleset}{} {state}\n{}", version_suffix(result.version), guards(&result.guards))
}

fn history(pack: &PackHistory) -> String {
    let entries = table(
        &pack.history,
        &[
            ("time", |entry| cell(&entry.at)),
            ("kind", |entry| cell(&entry.kind)),
            (">version", |entry| cell(&entry.version)),
            ("ruleset", |entry| cell(&entry.ruleset)),
            ("author", |entry| cell(&entry.author)),
            ("command", |entry| cell(&entry.terms.as_ref().map(|terms| &terms.command))),
            ("note", |entry| cell(&entry.note)),
        ],
    );

    entries + &guards(&pack.guards)
}

fn guards(guards: &[RuleGuard]) -> String {
    let columns: &[Column<RuleGuard>] = &[
        ("policy", |guard| cell(&guard.policy)),
        ("rule", |guard| cell(&guard.rule)),
        (">expected percent", |guard| cell(&guard.expected_percent)),
        ("guarded until", |guard| cell(&guard.guarded_until)),
        ("demoted", |guard| cell(&guard.demoted)),
    ];

    if guards.is_empty() { String::new() } else { format!("\n{}", table(guards, columns)) }
}

fn differences(diff: &PackDiff) -> String {
    let mut text = String::new();
    for difference in &diff.differences {
        text += &format!("{} {}\n", cell(&difference.file), cell(&difference.key));
        for (sign, side) in [('-', &difference.before), ('+', &difference.after)] {
            for line in side.as_deref().unwrap_or_default().lines() {
                text += &format!("  {sign} {}\n", sanitized(line));
            }
        }
    }

    if text.is_empty() { "no difference".to_string() } else { text }
}
