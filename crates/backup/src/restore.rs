//! Restores a data directory from a backup, after verifying all required files.
//!
//! The restore uses the newest snapshots that do not go past the target time. The log is rewritten to contain
//! only the entries between those snapshots and the target time.

use crate::{
    PointInTime, Progress,
    archive::{Archive, PieceError, RestoreSource},
    manifest::StoredFile,
    offline::{self, Contents},
    repartition::Repartition,
    rotation::Rotation,
    target::{LOST_AND_FOUND, ensure_not_nested, make_directory},
    timeline::{Plan, Timeline, TimelineError},
};
use anyhow::{Context, Result, bail, ensure};
use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};
use tollgate_cluster::{
    log::{CopiedLog, GroupAppend, LogBatch},
    snapshot::{self, SnapshotHeader},
};
use tollgate_disk::data_file_name;
use tollgate_node::runtime::directory::{self, NO_COMPILED_SCHEMAS, RESTORE_ID, RESTORED};
use tollgate_sys::clock;

/// The subdirectory that holds the unchanged backup during a repartitioning or a key rotation.
const STAGING: &str = "staging";

/// A restore plan whose files have all been read and verified.
pub struct Restorable<'a> {
    archive: &'a Archive<'a>,
    source: RestoreSource<'a>,
    pub plan: Plan,
    /// Error messages for unusable snapshots. The plan uses older snapshots and a longer log instead.
    pub corrupt: Vec<String>,
}

impl<'a> Restorable<'a> {
    /// Reads and verifies the files needed to restore to `until_us`, or to the end of the newest backup if it
    /// is `None`.
    ///
    /// # Errors
    ///
    /// Fails if no backup covers that time, or if required data is corrupt or unavailable.
    pub fn verify(
        archive: &'a Archive<'a>,
        until_us: Option<i64>,
        progress: &mut dyn Progress,
    ) -> Result<Restorable<'a>> {
        let source = archive.choose(until_us)?;
        let (plan, corrupt) = plan(archive, &source, until_us, progress)?;
        let plan = plan.map_err(|timeline_error| explain(timeline_error, archive, &source, progress))?;
        Ok(Restorable { archive, source, plan, corrupt })
    }

    /// Returns the latest point in time that the selected backup covers.
    pub fn latest_us(&self) -> i64 {
        self.source.backup.taken_us
    }

    pub fn partitions(&self) -> u16 {
        self.source.backup.partitions
    }

    /// Writes the data directory and verifies it by running recovery.
    ///
    /// # Errors
    ///
    /// Fails if `data_dir` exists and is not empty, or if writing or recovery fails. Any files written so far
    /// are removed.
    pub fn write(&self, data_dir: &Path, progress: &mut dyn Progress) -> Result<Contents> {
        Self::create_directory(data_dir, self.partitions(), || self.write_files(data_dir, progress))
    }

    /// Like [`Restorable::write`], but changes the partition count or the cell. Also returns a warning for
    /// each kind of data that could not be carried over exactly.
    pub fn write_repartitioned(
        &self,
        data_dir: &Path,
        options: Repartition<'_>,
        progress: &mut dyn Progress,
    ) -> Result<(Contents, Vec<String>)> {
        let staging = data_dir.join(STAGING);
        let mut warnings = Vec::new();
        let contents = Self::create_directory(data_dir, options.partitions, || {
            self.write_files(&staging, progress)?;
            warnings = options.run(&offline::recover(&staging, self.partitions())?, data_dir, progress)?;
            fs::remove_dir_all(&staging).with_context(|| format!("cannot remove {}", staging.display()))?;
            mark_restored(data_dir)?;

            // Exports and backups of the old partitions cannot be continued, so this is a new database.
            directory::write_new_identity(data_dir, options.partitions)
        })?;

        Ok((contents, warnings))
    }

    /// Like [`Restorable::write`], but replaces the token key. Also fails if the old key is wrong.
    pub fn write_rotated(
        &self,
        data_dir: &Path,
        rotation: &Rotation,
        progress: &mut dyn Progress,
    ) -> Result<Contents> {
        let staging = data_dir.join(STAGING);
        Self::create_directory(data_dir, self.partitions(), || {
            self.write_files(&staging, progress)?;
            rotation.run(&staging, data_dir, self.partitions(), progress)?;
            fs::remove_dir_all(&staging).with_context(|| format!("cannot remove {}", staging.display()))?;
            self.write_identity(data_dir)
        })
    }

    fn create_directory(
        data_dir: &Path,
        partitions: u16,
        fill: impl FnOnce() -> Result<()>,
    ) -> Result<Contents> {
        ensure_not_nested(data_dir)?;
        ensure_empty(data_dir)?;
        let is_new = !data_dir.exists();
        make_directory(data_dir)?;

        let written = fill().and_then(|()| {
            let contents = offline::recover_and_count(data_dir, partitions);
            contents.context("cannot open the restored data, so it was removed")
        });

        if written.is_err() {
            for name in ["log", "snapshots", STAGING] {
                // Ignore cleanup errors in favor of the original one. The next attempt reports any leftovers.
                let _ = fs::remove_dir_all(data_dir.join(name));
            }

            for name in ["identity.toml", RESTORED, RESTORE_ID, NO_COMPILED_SCHEMAS] {
                let _ = fs::remove_file(data_dir.join(name));
            }
            if is_new {
                let _ = fs::remove_dir(data_dir);
            }
        }

        written
    }

    fn write_files(&self, data_dir: &Path, progress: &mut dyn Progress) -> Result<()> {
        let files: Vec<&StoredFile> = self.used_files().collect();
        let log_bytes: u64 = self.source.segments.iter().map(|file| file.bytes()).sum();
        progress.begin("writing", files.iter().map(|file| file.bytes()).sum::<u64>() + log_bytes);

        let snapshots = data_dir.join("snapshots");
        make_directory(&snapshots)?;
        for file in files {
            let path = snapshots.join(&file.name);
            let copy = || -> io::Result<()> {
                let mut new = create(&path)?;
                io::copy(&mut self.archive.read(file), &mut new)?;
                new.sync_all()
            };

            copy().with_context(|| format!("cannot write {}", path.display()))?;
            progress.add(file.bytes());
        }

        self.write_log(&data_dir.join("log"), progress)?;
        self.write_identity(data_dir)
    }

    /// Completes a data directory whose snapshots and log have been written.
    fn write_identity(&self, data_dir: &Path) -> Result<()> {
        let backup = self.source.backup;
        mark_restored(data_dir)?;
        File::open(data_dir.join("snapshots"))?.sync_all()?;

        // Write the identity file last, so that a server cannot start on a partial restore.
        let path = data_dir.join("identity.toml");
        let write = || -> io::Result<()> {
            let mut new = create(&path)?;
            new.write_all(backup.identity.as_bytes())?;
            new.sync_all()?;
            File::open(data_dir)?.sync_all()
        };

        write().with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns the snapshots that the plan uses, and their data files.
    fn used_files(&self) -> impl Iterator<Item = &'a StoredFile> {
        let used = (0..)
            .zip(&self.plan.bases)
            .filter_map(|(group, base)| Some(snapshot::file_name(group, base.snapshot.as_ref()?.index)));
        let mut used: BTreeSet<String> = used.collect();
        for (group, base) in (0..).zip(&self.plan.bases) {
            used.extend(base.data_files.iter().map(|file| data_file_name(group, file.id)));
        }

        self.source
            .snapshots
            .iter()
            .chain(self.source.data_files.values())
            .copied()
            .filter(move |file| used.contains(&file.name))
    }

    fn write_log(&self, directory: &Path, progress: &mut dyn Progress) -> Result<()> {
        let mut writer = offline::create_log(directory)?;
        writer.append(&LogBatch { groups: vec![self.plan.start_record().clone()] })?;

        let mut log = LogReader::new(self.archive, &self.source.segments);
        let mut outcome = Ok(());
        let mut reached = 0;
        for file in &self.source.segments {
            let mut visit = |sequence, parts: Vec<GroupAppend>| {
                reached = sequence;
                if !(self.plan.first_sequence..=self.plan.last_sequence).contains(&sequence)
                    || outcome.is_err()
                {
                    return;
                }
                outcome = writer.append(&LogBatch { groups: self.plan.entries(&parts) });
            };

            let read = log.read_next(&mut visit);
            progress.add(file.bytes());

            // Corruption after the last required record does not matter.
            if reached >= self.plan.last_sequence {
                break;
            }

            read?;
        }

        outcome?;
        writer.sync()?;
        offline::restrict_to_owner(directory)
    }
}

/// Reads and verifies the selected files. Returns the restore plan and an error message for each unusable
/// snapshot.
fn plan(
    archive: &Archive<'_>,
    source: &RestoreSource<'_>,
    until_us: Option<i64>,
    progress: &mut dyn Progress,
) -> Result<(Result<Plan, TimelineError>, Vec<String>)> {
    let files = source.segments.iter().chain(&source.snapshots).chain(source.data_files.values());
    progress.begin("checking", files.map(|file| file.bytes()).sum());

    let mut snapshots = Vec::new();
    let mut corrupt = Vec::new();
    let mut unavailable = None;
    let mut verified = BTreeSet::new();
    for file in &source.snapshots {
        match check_snapshot(archive, source, file, &mut verified, progress) {
            Ok(Ok(head)) => snapshots.push(head),
            Ok(Err(reason)) => corrupt.push(format!("{} is corrupt: {reason}", file.name)),
            Err(error) => {
                corrupt.push(error.to_string());
                if unavailable.is_none() && error.kind() != io::ErrorKind::InvalidData {
                    unavailable = Some(error);
                }
            }
        }
        progress.add(file.bytes());
    }

    let created_us = source.backup.cluster_start_ms.saturating_mul(1000);
    let mut timeline = Timeline::new(source.backup.partitions, snapshots, created_us, until_us)
        .after_gap(source.gap_us.clone());
    let mut log = LogReader::new(archive, &source.segments);
    for file in &source.segments {
        let mut visit = |sequence, parts: Vec<GroupAppend>| timeline.record(sequence, &parts);
        let read = log.read_next(&mut visit);

        // The rest of the log is not needed, so any corruption in it is ignored.
        if timeline.is_resolved() {
            break;
        }

        read.map_err(|error| match error {
            PieceError::Corrupt(_) => anyhow::Error::new(error)
                .context(corrupt_log_hint(timeline.seen_us(), source.backup.taken_us)),
            PieceError::Unavailable(_) => error.into(),
        })?;
        progress.add(file.bytes());
    }

    match (timeline.finish(), unavailable) {
        // Planning may have failed only because a snapshot could not be fetched.
        (Err(_), Some(error)) => Err(error.into()),
        (Err(error @ TimelineError::NoSnapshot(_)), None) if !corrupt.is_empty() => {
            Err(PieceError::Corrupt(format!("{error}: {}", corrupt.join("; "))).into())
        }
        (plan, _) => Ok((plan, corrupt)),
    }
}

/// Verifies a snapshot and those of its data files that are not yet `verified`. The inner error describes
/// corrupt content.
fn check_snapshot(
    archive: &Archive<'_>,
    source: &RestoreSource<'_>,
    file: &StoredFile,
    verified: &mut BTreeSet<String>,
    progress: &mut dyn Progress,
) -> io::Result<Result<SnapshotHeader, String>> {
    let checked = snapshot::check(&mut archive.read(file))?.map_err(|error| error.to_string());
    let Ok(head) = &checked else { return Ok(checked) };
    for expected in &head.files {
        let name = data_file_name(head.group, expected.id);
        match source.data_files.get(name.as_str()) {
            None => return Ok(Err(format!("its data file {name} is not in the backup"))),
            Some(_) if verified.contains(&name) => continue,
            Some(file) if archive.check_data_file(file, expected)? => progress.add(expected.bytes),
            Some(_) => return Ok(Err(format!("its data file {name} does not match its checksum"))),
        }
        verified.insert(name);
    }

    Ok(checked)
}

/// A reader that presents the segments of successive leaders as one log.
struct LogReader<'a> {
    archive: &'a Archive<'a>,
    remaining: &'a [&'a StoredFile],
    log: CopiedLog,
    /// The number of the last record. It keeps increasing across splices.
    sequence: u64,
}

impl<'a> LogReader<'a> {
    fn new(archive: &'a Archive<'a>, segments: &'a [&'a StoredFile]) -> LogReader<'a> {
        LogReader { archive, remaining: segments, log: CopiedLog::default(), sequence: 0 }
    }

    /// Visits the records of the next segment.
    fn read_next(&mut self, visit: &mut dyn FnMut(u64, Vec<GroupAppend>)) -> Result<(), PieceError> {
        let (file, later) = self.remaining.split_first().expect("a segment remains");
        self.remaining = later;

        let last_index = later.iter().filter_map(|file| Some(file.splice?.index)).min().unwrap_or(u64::MAX);
        let mut visit = |sequence: u64, mut parts: Vec<GroupAppend>| {
            for part in &mut parts {
                part.truncate_after(last_index);
                if let Some(splice) = file.splice {
                    part.continue_after(splice.index);
                }
            }

            self.sequence = sequence.max(self.sequence + 1);
            visit(self.sequence, parts);
        };

        let (segment, corruption) = self.archive.read_segment(file);
        let read = match file.splice.and(file.segment()) {
            Some(number) => self.log.read_from(number, &segment, file.start(), &mut visit),
            None => self.log.read(&segment, &mut visit),
        };

        match corruption {
            Some(corruption) => Err(corruption),
            None => read.map_err(|reason| PieceError::Corrupt(format!("{} is corrupt: {reason}", file.name))),
        }
    }
}

/// Returns the error message for a corrupt log. `last_us` is the time of the last change before the
/// corruption. A restore to just before that time does not need the corrupt data.
fn corrupt_log_hint(last_us: Option<i64>, taken_us: i64) -> String {
    let taken = PointInTime(taken_us);
    match last_us {
        Some(last_us) => format!(
            "the backup taken at {taken} is corrupt; to restore the intact part of its log, try --until {}",
            PointInTime(last_us - 1)
        ),
        None => format!("the backup taken at {taken} is corrupt; restore an earlier one with --until"),
    }
}

/// Converts a planning error for display. If the target time is too early, lists the restorable time ranges.
fn explain(
    timeline_error: TimelineError,
    archive: &Archive<'_>,
    source: &RestoreSource<'_>,
    progress: &mut dyn Progress,
) -> anyhow::Error {
    let TimelineError::TooEarly { earliest_us } = timeline_error else { return timeline_error.into() };
    let mut ranges = Vec::new();
    for (first, last) in archive.chains() {
        let earliest_us = if first.taken_us == source.backup.taken_us {
            Some(earliest_us)
        } else {
            match earliest_restorable_us(archive, first.taken_us, progress) {
                Ok(earliest_us) => earliest_us,
                Err(error) if matches!(error.downcast_ref(), Some(PieceError::Corrupt(_))) => None,
                Err(error) => return error,
            }
        };

        if let Some(earliest_us) = earliest_us {
            ranges.push(format!("from {} to {}", PointInTime(earliest_us), PointInTime(last.taken_us)));
        }
    }

    anyhow::anyhow!("no backup covers the requested time; available ranges: {}", ranges.join(", and "))
}

/// Returns the earliest restorable time of the first backup in a chain, or `None` if that backup is corrupt.
fn earliest_restorable_us(
    archive: &Archive<'_>,
    taken_us: i64,
    progress: &mut dyn Progress,
) -> Result<Option<i64>> {
    let source = archive.choose(Some(taken_us))?;
    let (plan, _) = plan(archive, &source, Some(taken_us), progress)?;
    Ok(plan.ok().map(|plan| plan.earliest_us))
}

/// Records the time of the restore, by which Parquet exports notice it, and the ID that keeps the copy silent
/// until it is promoted.
fn mark_restored(data_dir: &Path) -> io::Result<()> {
    for (name, number) in [(RESTORED, clock::wall_us()), (RESTORE_ID, (clock::entropy() >> 1) as i64)] {
        let mut file = create(&data_dir.join(name))?;
        write!(file, "{number}")?;
        file.sync_all()?;
    }

    // The identity, which lets a server start, must not become durable without these files.
    File::open(data_dir)?.sync_all()
}

fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

fn ensure_empty(data_dir: &Path) -> Result<()> {
    let shown = data_dir.display();
    match fs::read_dir(data_dir) {
        Ok(mut entries) => {
            let is_other = |entry: io::Result<fs::DirEntry>| {
                entry.is_ok_and(|entry| entry.file_name() != LOST_AND_FOUND)
            };
            ensure!(
                !entries.any(is_other),
                "{shown} is not empty; specify a new directory or remove its contents"
            );

            Ok(())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => bail!("cannot read directory {shown}: {error}"),
    }
}
