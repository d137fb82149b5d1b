//! `tollgate rules backtest` and `tollgate rules export`. Both replay past events, either from files or from
//! a server's history.

use super::{
    changes::{LocalPack, Period},
    exit_code, html_report, reports,
};
use crate::cli::{
    options,
    output::{counted, grouped, print_warning},
};
use anyhow::{Context, Result, ensure};
use clap::Args;
use serde::Serialize;
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_analysis::{results::BacktestResult, training::WARNINGS_KEY};
use tollgate_api_http_admin::{
    jobs::{BacktestRequest, training::TrainingSetRequest},
    packs::Files,
};
use tollgate_cli_core::{
    event_file::{FileOptions, is_same_file},
    offline::FileReplay,
};
use tollgate_formats::columnar::ParquetReader;
use tollgate_rules::is_name;

/// The pack and the events to replay.
#[derive(Args)]
#[command(mut_group("FileOptions", |group| group.requires("events")))]
pub(super) struct Replay {
    #[command(flatten)]
    pub(super) local: LocalPack,
    /// Read events from a CSV, `.gz` or Parquet file or a Parquet directory instead of a server; can be
    /// repeated, and a prefix `POLICY=` selects the file's policy
    #[arg(long, value_name = "FILE")]
    pub(super) events: Vec<String>,
    /// Policy to use if the pack has several
    #[arg(long)]
    pub(super) policy: Option<String>,
    #[command(flatten)]
    pub(super) period: Period,
    #[command(flatten)]
    options: FileOptions,
}

#[derive(Args)]
pub(super) struct Backtest {
    #[command(flatten)]
    replay: Replay,
    /// Include demoted rules, as `deploy --reinstate` would
    #[arg(long, conflicts_with = "events")]
    reinstate: bool,
    #[command(flatten)]
    report: reports::ReportOptions,
}

#[derive(Args)]
pub(super) struct Export {
    #[command(flatten)]
    replay: Replay,
    /// Parquet file to create or replace
    #[arg(long, value_name = "FILE", value_parser = options::path())]
    output: PathBuf,
}

impl Replay {
    /// Returns the policy name and path of each event file.
    fn files(&self) -> impl Iterator<Item = (Option<&str>, &Path)> {
        self.events.iter().map(|text| match text.split_once('=') {
            Some((policy, file)) if !Path::new(text).exists() => (Some(policy), Path::new(file)),
            _ => (self.policy.as_deref(), Path::new(text)),
        })
    }

    /// Fails if the file that `option` names for writing is one of the event files.
    fn ensure_not_input(&self, option: &str, output: &Path) -> Result<()> {
        let is_input = self.files().any(|(_, file)| is_same_file(file, output));
        ensure!(!is_input, "{option} must not be an event file");
        Ok(())
    }

    pub(super) fn offline(&self) -> FileReplay<'_> {
        FileReplay {
            directory: &self.local.directory,
            files: self.files().collect(),
            options: &self.options,
            period: self.period.range(),
        }
    }

    /// Uploads the pack's models and returns its files, or returns none if DIR names a deployed pack.
    pub(super) fn files_for_server(&self) -> Result<Files> {
        let directory = &self.local.directory;
        let is_deployed_pack = !directory.exists() && directory.to_str().is_some_and(is_name);
        if is_deployed_pack { Ok(Files::new()) } else { self.local.upload() }
    }
}

impl Backtest {
    pub(super) fn run(self) -> Result<ExitCode> {
        if let Some(html) = &self.report.html {
            self.replay.ensure_not_input("--html", html)?;
        }

        let (result, rejected) = if self.replay.events.is_empty() {
            (self.on_server()?, 0)
        } else {
            self.replay.offline().backtest(self.report.ranking())?
        };

        for warning in &result.warnings {
            print_warning(warning);
        }

        self.replay.local.api.print_response(&result, reports::backtest)?;
        self.report.write_html(|| html_report::backtest(&result))?;
        Ok(exit_code(rejected == 0))
    }

    fn on_server(&self) -> Result<BacktestResult> {
        let Replay { local, period, policy, .. } = &self.replay;
        let request = BacktestRequest {
            files: local.upload()?,
            reinstate: self.reinstate,
            since: period.since,
            until: period.until,
            ranking: self.report.ranking(),
            ..Default::default()
        };
        let mut result: BacktestResult = local.api.post(&local.path(&["backtest"]), &request)?;

        if let Some(name) = policy {
            result.policies.retain(|policy| policy.policy == *name && policy.comparison.after.decisions != 0);
            ensure!(!result.policies.is_empty(), "the pack has no policy {name} with events in the period");
        }
        Ok(result)
    }
}

/// The output of `rules export`.
#[derive(Serialize)]
struct ExportSummary {
    rows: u64,
    columns: Vec<String>,
    rejected: u64,
    warnings: Vec<String>,
    output: String,
}

impl Export {
    pub(super) fn run(self) -> Result<ExitCode> {
        let Export { replay, output } = &self;
        let name = self.output.display().to_string();
        replay.ensure_not_input("--output", output)?;
        ensure!(output.is_file() || !output.exists(), "--output must be a regular file, but {name} is not");

        // The file gets its name only when it is complete.
        let partial = output.with_added_extension("partial");
        let result = self.write(&partial).inspect_err(|_| {
            let _ = fs::remove_file(&partial);
        })?;
        fs::rename(&partial, output).with_context(|| format!("cannot create {name}"))?;

        for warning in &result.warnings {
            print_warning(warning);
        }

        replay.local.api.print_response(&result, |result| {
            let rows = counted(grouped(result.rows), "row");
            format!("{name}: {rows}, {}", counted(result.columns.len(), "column"))
        })?;
        Ok(exit_code(result.rejected == 0))
    }

    /// Writes and validates the file, and returns a summary of it.
    fn write(&self, path: &Path) -> Result<ExportSummary> {
        let file = File::create(path).with_context(|| format!("cannot create {}", path.display()))?;
        let rejected = if self.replay.events.is_empty() {
            self.download(file)?;
            0
        } else {
            self.replay.offline().export(self.replay.policy.as_deref(), file)?
        };

        let written = ParquetReader::open(File::open(path)?).context("the export is incomplete")?;
        Ok(ExportSummary {
            rows: written.row_count(),
            columns: written.columns().iter().map(|(name, _)| name.clone()).collect(),
            rejected,
            warnings: serde_json::from_str(written.metadata(WARNINGS_KEY).unwrap_or("[]"))?,
            output: self.output.display().to_string(),
        })
    }

    fn download(&self, mut file: File) -> Result<()> {
        let Replay { local, period, policy, .. } = &self.replay;
        let files = self.replay.files_for_server()?;
        let request =
            TrainingSetRequest { policy: policy.clone(), files, since: period.since, until: period.until };

        let path = local.path(&["export"]);
        let mut response = local.api.download(&path, &request)?;
        io::copy(&mut response, &mut file).context("the export is incomplete; see the server log")?;
        Ok(())
    }
}
