//! Runs backtests, exports training sets and suggests rules from event files, without a server.

use crate::{
    event_file::{EventFile, FileOptions, events_of},
    output::{grouped, progress_bar, sanitized},
    scratch::FileScratch,
};
use anyhow::{Result, anyhow};
use indicatif::ProgressBar;
use std::{
    fs::File,
    path::Path,
    rc::Rc,
    time::{Duration, Instant},
};
use tollgate_analysis::{
    Period, Progress, RankingOptions, Scratch,
    mapping::ColumnMapping,
    offline::{EventLog, Location, OfflineRun, Rejections},
    results::BacktestResult,
    select_policy,
    training::TrainingSet,
};
use tollgate_authoring::suggest::{Search, SuggestOptions, Suggestions};
use tollgate_formats::columnar::{ColumnarError, DatasetWriter, Field, RowGroup};
use tollgate_node::{security::random_secret, settings::packs};
use tollgate_procedures::Abort;
use tollgate_registry::{Registry, registry::check_pack};
use tollgate_rules::{Policy, formats::tokens::TokenKey};
use tollgate_schema::catalog::PackDef;
use tollgate_storage::tier::DiskError;
use tollgate_sys::clock;

/// The size at which a sort moves to a temporary file.
const BUFFER_BYTES: usize = 8 << 20;

/// A pack that was compiled without a server.
pub(crate) struct OfflinePack {
    name: String,
    /// The names of the files that the pack uses.
    pub(crate) files: Vec<String>,
    pub(crate) registry: Registry,
}

impl OfflinePack {
    pub(crate) fn read(directory: &Path) -> Result<OfflinePack> {
        OfflinePack::compile(&packs::read(directory)?, directory)
    }

    fn compile(pack: &PackDef, directory: &Path) -> Result<OfflinePack> {
        let (registry, _) = check_pack(&Registry::new(), pack).map_err(|diagnostics| {
            let errors = diagnostics.iter().filter(|diagnostic| diagnostic.is_error).map(ToString::to_string);
            anyhow!("{} has errors:\n{}", directory.display(), Vec::from_iter(errors).join("\n"))
        })?;
        let files = pack.files.iter().map(|(name, _)| name.clone()).collect();
        Ok(OfflinePack { name: pack.name.clone(), files, registry })
    }

    pub(crate) fn policy(&self, name: Option<&str>) -> Result<&Policy> {
        Ok(select_policy(self.registry.policies(), &self.name, name)?)
    }
}

/// A local pack and the files of events to replay.
pub struct FileReplay<'a> {
    pub directory: &'a Path,
    /// The policy name and path of each event file.
    pub files: Vec<(Option<&'a str>, &'a Path)>,
    pub options: &'a FileOptions,
    pub period: Period,
}

impl FileReplay<'_> {
    /// Returns the result and the number of rejected rows.
    pub fn backtest(&self, ranking: RankingOptions) -> Result<(BacktestResult, u64)> {
        let pack = OfflinePack::read(self.directory)?;
        let (mut result, rejected) = self.with_events(&pack, |run, rejected| {
            Ok(run.backtest(ranking, &mut ProgressDisplay::default(), rejected)?)
        })?;
        if rejected > 0 {
            result.warnings.push(format!("rejected rows, which are omitted: {rejected}"));
        }

        Ok((result, rejected))
    }

    /// Writes a policy's training set to `file`. Returns the number of rejected rows.
    pub fn export(&self, policy: Option<&str>, file: File) -> Result<u64> {
        let pack = OfflinePack::read(self.directory)?;
        let policy = policy.or_else(|| self.files.first()?.0);
        let set = TrainingSet::new(pack.policy(policy)?)?;
        let fields: Vec<_> =
            set.columns.iter().map(|(name, column_type)| Field::new(name, *column_type)).collect();
        let mut writer = DatasetWriter::new(&fields, file)?;

        let (warnings, rejected) = self.with_events(&pack, |run, rejected| {
            let mut group = RowGroup::new(&fields);
            let mut progress = ProgressDisplay::default();
            run.export(&set, &mut progress, rejected, &mut |row| {
                writer.push(&mut group, row).map_err(abort)
            })?;
            writer.write(&mut group)?;
            Ok(run.warnings())
        })?;

        writer.finish(set.metadata(&warnings))?;
        Ok(rejected)
    }

    /// Suggests rules for a policy. Also returns the number of rejected rows.
    pub fn suggest(&self, policy: Option<&str>, options: &SuggestOptions) -> Result<(Suggestions, u64)> {
        let policy = policy.or_else(|| self.files.first()?.0);
        let files = packs::read(self.directory)?;
        let current = OfflinePack::compile(&files, self.directory)?;
        let search = Search::new(&files, current.policy(policy)?, current.registry.catalog(), options)?;

        let pack = OfflinePack::compile(&search.pack, self.directory)?;
        let mut examples = search.examples(pack.policy(policy)?)?;
        let mut progress = ProgressDisplay::default();
        let (warnings, rejected) = self.with_events(&pack, |run, rejected| {
            run.sample(&mut examples, &mut progress, rejected)?;
            Ok(run.warnings())
        })?;

        let mut suggestions = search.finish(&examples.finish(), &mut progress)?;
        suggestions.warnings.extend(warnings);
        Ok((suggestions, rejected))
    }

    /// Reads all event files and adds them to `files`.
    fn read<'p>(&self, pack: &'p OfflinePack, files: &mut Vec<EventFile>) -> Result<EventLog<'p>> {
        let policies = pack.registry.policies();
        let catalog = pack.registry.catalog();
        let key = TokenKey::for_files(random_secret().as_bytes())?;
        let scratch: Rc<dyn Scratch> = Rc::new(FileScratch { buffer_bytes: BUFFER_BYTES });
        let mut log = EventLog::new(&scratch);
        let mut buffer = Vec::new();
        log.label_delay_us = self.options.label_delay;

        let sources = self.files.iter().map(|&(policy, path)| Ok((pack.policy(policy)?, path)));
        let mut sources = sources.collect::<Result<Vec<_>>>()?;

        for number in 0_u32.. {
            let Some(&(policy, path)) = sources.get(number as usize) else { break };
            let mut file = EventFile::open(&events_of(path, policy), self.options)?;
            if files.iter().any(|other| other.rejects.path() == file.rejects.path()) {
                file.number_rejects(number + 1);
            }

            let file = files.push_mut(file);
            let mapping = ColumnMapping::new(
                policy,
                policies,
                catalog,
                &file.data.headers,
                &self.options.overrides(&file.data),
            )
            .map_err(|error| anyhow!("{}: {error}", path.display()))?;
            for warning in &mapping.warnings {
                eprintln!("warning: {}: {}", path.display(), sanitized(warning));
            }

            log.has_made_up_dates |= mapping.has_made_up_dates();
            while file.advance()? {
                // An export mixes the policies of a table, so it is read once for each of them.
                if let Some(name) = mapping.other_policy(|column| file.data.cell(column)) {
                    if sources.iter().all(|(known, _)| known.id.full_name != name) {
                        let other = policies.iter().find(|other| other.id.full_name == name);
                        sources.extend(other.map(|other| (&**other, path)));
                    }
                    continue;
                }

                let line = file.data.line();
                match mapping.read(policy, Some(&key), file.rows, |column| file.data.cell(column), buffer) {
                    Ok(event) => {
                        let rank = mapping.commit_order(|column| file.data.cell(column));
                        log.add_ranked(policy, &event, Location { file: number, line }, rank);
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
    fn with_events<T>(
        &self,
        pack: &OfflinePack,
        work: impl FnOnce(&OfflineRun<'_>, Rejections<'_>) -> Result<T>,
    ) -> Result<(T, u64)> {
        let policies = pack.registry.policies();
        let catalog = pack.registry.catalog();
        let mut files = Vec::new();

        let result = DiskError::catch(|| {
            let log = self.read(pack, &mut files)?;
            let rejected = &mut |Location { file, line }, reason: String| {
                files[file as usize].rejects.add(line, &reason, &csv::StringRecord::new());
            };

            work(&OfflineRun::new(log, policies, catalog, &self.period, rejected)?, rejected)
        });

        let rejected = files.iter_mut().map(EventFile::finish).sum::<Result<u64>>()?;
        Ok((result??, rejected))
    }
}

fn abort(error: ColumnarError) -> Abort {
    Abort::user(error.to_string())
}

/// A progress bar on a terminal, and otherwise a periodic line on standard error.
pub struct ProgressDisplay {
    bar: ProgressBar,
    /// The steps that the bar does not show yet.
    pending: u64,
    last_line: Instant,
}

impl Default for ProgressDisplay {
    fn default() -> ProgressDisplay {
        ProgressDisplay { bar: progress_bar(), pending: 0, last_line: clock::now() }
    }
}

impl Progress for ProgressDisplay {
    fn begin(&mut self, phase: &'static str, steps: Option<u64>) {
        self.bar.set_message(phase);
        self.bar.set_length(steps.unwrap_or(0));
        self.bar.set_position(0);
        self.pending = 0;
    }

    fn advance(&mut self, steps: u64) -> Result<(), Abort> {
        self.pending += steps;
        if self.pending >= 1024 {
            self.bar.inc(std::mem::take(&mut self.pending));
            if self.bar.is_hidden() && self.last_line.elapsed() >= Duration::from_secs(10) {
                self.last_line = clock::now();
                let done = grouped(self.bar.position());
                let all = grouped(self.bar.length().unwrap_or(0));
                eprintln!("{done} of {all} events evaluated");
            }
        }

        Ok(())
    }
}
