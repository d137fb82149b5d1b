//! `tollgate rules backtest` and `tollgate rules export`. Both replay past events, either from files or from
//! a server's history.

use super::{
    api::progress_bar,
    changes::{LocalPack, Period},
    event_file::{EventFile, FileOptions, is_same_file},
    exit_code, html_report, reports,
};
use crate::cli::{
    options,
    output::{counted, grouped, print_warning, sanitized},
};
use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use indicatif::ProgressBar;
use serde::Serialize;
use std::{
    fs::{self, File},
    io,
    ops::Range,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};
use tollgate_analysis::{
    Progress,
    mapping::ColumnMapping,
    offline::{EventLog, Location, OfflineRun, Rejection},
    results::BacktestResult,
    select_policy,
    training::{TrainingSet, WARNINGS_KEY},
};
use tollgate_api_http_admin::{
    jobs::{BacktestRequest, training::TrainingSetRequest},
    packs::Files,
};
use tollgate_formats::columnar::{ColumnarError, DatasetWriter, Field, ParquetReader, RowGroup};
use tollgate_node::{security::random_secret, settings::packs};
use tollgate_procedures::Abort;
use tollgate_registry::{Registry, registry::check_pack};
use tollgate_rules::{Policy, formats::tokens::TokenKey, is_name};
use tollgate_sys::clock;

/// The number of threads that the single Parquet writer can keep up with.
const EXPORT_THREADS_MAX: usize = 4;

/// The pack and the events to replay.
#[derive(Args)]
#[command(mut_group("FileOptions", |group| group.requires("events")))]
struct Replay {
    #[command(flatten)]
    local: LocalPack,
    /// Read events from a CSV, `.gz` or Parquet file instead of a server; can be repeated, and a prefix
    /// `POLICY=` selects the file's policy
    #[arg(long, value_name = "FILE")]
    events: Vec<String>,
    /// Policy to use if the pack has several
    #[arg(long)]
    policy: Option<String>,
    #[command(flatten)]
    period: Period,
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

/// A pack that was compiled without a server.
struct OfflinePack {
    name: String,
    registry: Registry,
}

impl OfflinePack {
    fn read(directory: &Path) -> Result<OfflinePack> {
        let pack = packs::read(directory)?;
        let (registry, _) = check_pack(&Registry::new(), &pack).map_err(|diagnostics| {
            let errors = diagnostics.iter().filter(|it| it.is_error).map(ToString::to_string);
            anyhow!("{} has errors:\n{}", directory.display(), Vec::from_iter(errors).join("\n"))
        })?;
        Ok(OfflinePack { name: pack.name, registry })
    }

    fn policy(&self, name: Option<&str>) -> Result<&Policy> {
        Ok(select_policy(self.registry.policies(), &self.name, name)?)
    }
}

impl Replay {
    /// Returns the policy name and path of each event file.
    fn files(&self) -> impl Iterator<Item = (Option<&str>, &Path)> {
        self.events.iter().map(|text| match text.split_once('=') {
            Some((policy, file)) if !Path::new(text).exists() => (Some(policy), Path::new(file)),
            _ => (self.policy.as_deref(), Path::new(text)),
        })
    }

    /// Reads all event files and adds them to `files`.
    fn read<'p>(&self, pack: &'p OfflinePack, files: &mut Vec<EventFile>) -> Result<EventLog<'p>> {
        let (policies, catalog) = (pack.registry.policies(), pack.registry.catalog());
        let key = TokenKey::new(random_secret().as_bytes())?;
        let (mut log, mut buffer) = (EventLog::new(), Vec::new());
        for (number, (policy, path)) in (0..).zip(self.files()) {
            let (policy, mut file) = (pack.policy(policy)?, EventFile::open(path, &self.options)?);
            if files.iter().any(|other| other.rejects.path() == file.rejects.path()) {
                file.number_rejects(number + 1);
            }
            let file = files.push_mut(file);
            let mapping =
                ColumnMapping::new(policy, policies, catalog, &file.data.headers, &self.options.overrides())
                    .map_err(|error| anyhow!("{}: {error}", path.display()))?;
            mapping
                .warnings
                .iter()
                .for_each(|it| eprintln!("warning: {}: {}", path.display(), sanitized(it)));
            while file.advance()? {
                let line = file.data.line();
                match mapping.read(policy, Some(&key), file.rows, |column| file.data.cell(column), buffer) {
                    Ok(event) => {
                        log.add(policy, &event, Location { file: number, line: line.try_into()? });
                        buffer = event.values;
                    }
                    Err(reason) => {
                        file.rejects.add(line, &reason.to_string(), file.data.record());
                        buffer = Vec::new();
                    }
                }
            }
        }
        Ok(log)
    }

    /// Calls `work` with the events of the files. Returns its result and the number of rejected rows, which
    /// are reported even if it fails.
    fn offline<T>(
        &self,
        pack: &OfflinePack,
        work: impl FnOnce(&OfflineRun<'_>, &mut Vec<Rejection>) -> Result<T>,
    ) -> Result<(T, u64)> {
        let (policies, catalog) = (pack.registry.policies(), pack.registry.catalog());
        let (mut files, mut rejected, period) = (Vec::new(), Vec::new(), self.period.range());
        let result = self.read(pack, &mut files).and_then(|log| {
            let run = OfflineRun::new(log, policies, catalog, &period, &in_parallel, &mut rejected)?;
            work(&run, &mut rejected)
        });
        for (Location { file, line }, reason) in rejected {
            files[file as usize].rejects.add(line.into(), &reason, &csv::StringRecord::new());
        }
        let rejected = files.iter_mut().map(EventFile::finish).sum::<Result<u64>>()?;
        Ok((result?, rejected))
    }
}

fn in_parallel(count: usize, task: &(dyn Fn(usize) + Sync)) {
    thread::scope(|scope| (0..count).for_each(|number| drop(scope.spawn(move || task(number)))));
}

impl Backtest {
    pub(super) fn run(self) -> Result<ExitCode> {
        let (result, rejected) =
            if self.replay.events.is_empty() { (self.on_server()?, 0) } else { self.offline()? };
        result.warnings.iter().for_each(|warning| print_warning(warning));
        self.replay.local.api.print(&result, reports::backtest)?;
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

    fn offline(&self) -> Result<(BacktestResult, u64)> {
        let pack = OfflinePack::read(&self.replay.local.directory)?;
        let (mut result, rejected) = self.replay.offline(&pack, |run, rejected| {
            Ok(run.backtest(self.report.ranking(), &mut ProgressDisplay::new(), rejected)?)
        })?;
        result
            .warnings
            .extend((rejected > 0).then(|| format!("rejected rows, which are omitted: {rejected}")));
        Ok((result, rejected))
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
        let (Export { replay, output }, name) = (&self, self.output.display().to_string());
        ensure!(
            !replay.files().any(|(_, file)| is_same_file(file, output)),
            "--output must not be an event file"
        );
        ensure!(output.is_file() || !output.exists(), "--output must be a regular file, but {name} is not");
        // The file gets its name only when it is complete.
        let partial = output.with_added_extension("partial");
        let result = self.write(&partial).inspect_err(|_| drop(fs::remove_file(&partial)))?;
        fs::rename(&partial, output).with_context(|| format!("cannot create {name}"))?;
        result.warnings.iter().for_each(|warning| print_warning(warning));
        replay.local.api.print(&result, |result| {
            let rows = counted(grouped(result.rows), "row");
            format!("{name}: {rows}, {}", counted(result.columns.len(), "column"))
        })?;
        Ok(exit_code(result.rejected == 0))
    }

    /// Writes and validates the file, and returns a summary of it.
    fn write(&self, path: &Path) -> Result<ExportSummary> {
        let file = File::create(path).with_context(|| format!("cannot create {}", path.display()))?;
        let rejected =
            if self.replay.events.is_empty() { self.download(file).map(|()| 0) } else { self.offline(file) }?;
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
        let is_deployed_pack = !local.directory.exists() && local.directory.to_str().is_some_and(is_name);
        let files = if is_deployed_pack { Files::new() } else { local.upload()? };
        let request =
            TrainingSetRequest { policy: policy.clone(), files, since: period.since, until: period.until };

        let path = local.path(&["export"]);
        let mut response = local.api.download(&path, &request)?;
        io::copy(&mut response, &mut file).map(drop).context("the export is incomplete; see the server log")
    }

    fn offline(&self, file: File) -> Result<u64> {
        let pack = OfflinePack::read(&self.replay.local.directory)?;
        let policy = self.replay.policy.as_deref().or_else(|| self.replay.files().next()?.0);
        let set = TrainingSet::new(pack.policy(policy)?)?;
        let fields = Vec::from_iter(set.columns.iter().map(|&(name, its_type)| Field::new(name, its_type)));
        let mut writer = DatasetWriter::new(&fields, file)?;
        let (warnings, rejected) = self.replay.offline(&pack, |run, rejected| {
            if let Some(parts) = run.independent_parts(&set, RowGroup::ROWS) {
                export_parts(run, &set, &parts, &fields, &mut writer)?;
            } else {
                let (mut group, progress) = (RowGroup::new(&fields), &mut ProgressDisplay::new());
                run.export(&set, progress, rejected, &mut |row| writer.push(&mut group, row).map_err(abort))?;
                writer.write(&mut group)?;
            }
            Ok(run.warnings())
        })?;
        writer.finish(set.metadata(&warnings))?;
        Ok(rejected)
    }
}

fn abort(error: ColumnarError) -> Abort {
    Abort::user(error.to_string())
}

/// Evaluates the parts on several threads, which take turns, and writes them in order.
fn export_parts(
    run: &OfflineRun<'_>,
    set: &TrainingSet<'_>,
    parts: &[Range<usize>],
    fields: &[Field],
    writer: &mut DatasetWriter<File>,
) -> Result<()> {
    let threads = thread::available_parallelism().map_or(1, usize::from).min(EXPORT_THREADS_MAX);
    let evaluate = &|part: &Range<usize>| {
        let mut group = RowGroup::new(fields);
        run.export_part(set, part.clone(), &mut |row| group.push(row).map_err(abort)).map(|()| group)
    };
    thread::scope(|scope| {
        let results = Vec::from_iter((0..threads).map(|first| {
            let (sender, receiver) = mpsc::sync_channel(1);
            let mut own = parts.iter().skip(first).step_by(threads);
            scope.spawn(move || own.all(|part| sender.send(evaluate(part)).is_ok()));
            receiver
        }));
        let mut progress = ProgressDisplay::new();
        progress.begin("evaluating", Some(parts.iter().map(|part| part.len() as u64).sum()));
        for (part, result) in parts.iter().zip(results.iter().cycle()) {
            writer.write(&mut result.recv()??)?;
            progress.advance(part.len() as u64)?;
        }
        Ok(())
    })
}

/// A progress bar on a terminal, and otherwise a periodic line on standard error.
struct ProgressDisplay {
    bar: ProgressBar,
    /// The steps that the bar does not show yet.
    pending: u64,
    last_line: Instant,
}

impl ProgressDisplay {
    fn new() -> ProgressDisplay {
        ProgressDisplay { bar: progress_bar(), pending: 0, last_line: clock::now() }
    }
}

impl Progress for ProgressDisplay {
    fn begin(&mut self, phase: &'static str, steps: Option<u64>) {
        self.bar.set_message(phase);
        self.bar.set_length(steps.unwrap_or(0));
    }

    fn advance(&mut self, steps: u64) -> Result<(), Abort> {
        self.pending += steps;
        if self.pending >= 1024 {
            self.bar.inc(std::mem::take(&mut self.pending));
            if self.bar.is_hidden() && self.last_line.elapsed() >= Duration::from_secs(10) {
                self.last_line = clock::now();
                let [done, all] = [self.bar.position(), self.bar.length().unwrap_or(0)].map(grouped);
                eprintln!("{done} of {all} events evaluated");
            }
        }
        Ok(())
    }
}
