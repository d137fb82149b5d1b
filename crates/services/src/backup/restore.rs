//! A data directory from a backup. Everything that is used is verified first. The log is written anew: from
//! the newest snapshots that have nothing later in them to the end of the moment, so that nothing else is in
//! it.

use super::{
    PointInTime, Progress,
    archive::{Archive, PieceError, RestoreSource},
    manifest::StoredFile,
    offline::{self, Contents},
    target::{ROOT_ENTRY, ensure_apart, make_directory},
    timeline::{Plan, Timeline, TimelineError},
};
use anyhow::{Context, Result, bail, ensure};
use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::Path,
    sync::Arc,
};
use tollgate_cluster::{
    disk::{Disk, RealDisk},
    log::{self, CopiedLog, GroupAppend, LogBatch, LogConfig},
    snapshot,
};
use tollgate_node::runtime::directory::{NO_COMPILED_SCHEMAS, RESTORED};

/// A state that can be restored: all that it needs was read and verified.
pub struct Restorable<'a> {
    archive: &'a Archive<'a>,
    chosen: RestoreSource<'a>,
    pub plan: Plan,
    /// Snapshots that are damaged; older ones and more of the log are used instead.
    pub damaged: Vec<String>,
}

impl<'a> Restorable<'a> {
    /// Reads and verifies what a moment needs; without one, the newest backup.
    pub fn verify(
        archive: &'a Archive<'a>,
        until_us: Option<i64>,
        progress: &mut dyn Progress,
    ) -> Result<Restorable<'a>> {
        let chosen = archive.choose(until_us)?;
        let (plan, damaged) = plan(archive, &chosen, until_us, progress)?;
        let plan = plan.map_err(|refusal| explain(refusal, archive, &chosen, progress))?;
        Ok(Restorable { archive, chosen, plan, damaged })
    }

    /// Up to when the moments go that this backup has.
    pub fn latest_us(&self) -> i64 {
        self.chosen.backup.taken_us
    }

    pub fn partitions(&self) -> u16 {
        self.chosen.backup.partitions
    }

    /// Writes the data directory, which must be empty or missing, and opens it as a server with the schema of
    /// the data would. After a failure it is as it was.
    pub fn write(&self, data_dir: &Path, progress: &mut dyn Progress) -> Result<Contents> {
        ensure_apart(data_dir)?;
        ensure_empty(data_dir)?;
        let is_new = !data_dir.exists();
        make_directory(data_dir)?;
        let written = self.write_files(data_dir, progress).and_then(|()| {
            let contents = offline::look(data_dir, self.chosen.backup.partitions);
            contents.context("what was restored cannot be opened, so it was removed again")
        });
        if written.is_err() {
            for name in ["log", "snapshots"] {
                // What went wrong is told; what cannot be removed is seen by the next attempt.
                let _ = fs::remove_dir_all(data_dir.join(name));
            }
            let _ = fs::remove_file(data_dir.join("schema.sql"));
            let _ = fs::remove_file(data_dir.join("identity.toml"));
            let _ = fs::remove_file(data_dir.join(RESTORED));
            let _ = fs::remove_file(data_dir.join(NO_COMPILED_SCHEMAS));
            if is_new {
                let _ = fs::remove_dir(data_dir);
            }
        }
        written
    }

    fn write_files(&self, data_dir: &Path, progress: &mut dyn Progress) -> Result<()> {
        let files: Vec<&StoredFile> = self.used_snapshots().collect();
        let log_bytes: u64 = self.chosen.segments.iter().map(|file| file.bytes()).sum();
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
            copy().with_context(|| format!("{} could not be written", path.display()))?;
            progress.add(file.bytes());
        }
        self.write_log(&data_dir.join("log"), progress)?;
        let backup = self.chosen.backup;
        create(&data_dir.join(RESTORED)).and_then(|_| File::open(data_dir)?.sync_all())?;
        // The identity last: without it no server starts on the directory.
        let texts = [("schema.sql", &backup.schema), ("identity.toml", &backup.identity)];
        for (name, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            let path = data_dir.join(name);
            let write = || -> io::Result<()> {
                let mut new = create(&path)?;
                new.write_all(text.as_bytes())?;
                new.sync_all()?;
                File::open(&snapshots)?.sync_all()?;
                File::open(data_dir)?.sync_all()
            };
            write().with_context(|| format!("{} could not be written", path.display()))?;
        }
        Ok(())
    }

    fn used_snapshots(&self) -> impl Iterator<Item = &'a StoredFile> {
        let used = (0..)
            .zip(&self.plan.bases)
            .filter_map(|(group, base)| Some(snapshot::file_name(group, base.snapshot.as_ref()?.index)));
        let used: Vec<String> = used.collect();
        self.chosen.snapshots.iter().copied().filter(move |file| used.contains(&file.name))
    }

    fn write_log(&self, directory: &Path, progress: &mut dyn Progress) -> Result<()> {
        make_directory(directory)?;
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let config =
            LogConfig { durability: log::Durability::Async, spares_at_open: 0, ..LogConfig::default() };
        let mut writer = log::open(disk, directory, config)?.writer;
        let beginnings = self.plan.beginnings();
        writer.append(&LogBatch { groups: beginnings.clone() })?;
        let (mut log, mut outcome, mut reached) = (CopiedLog::default(), Ok(()), 0);
        for file in &self.chosen.segments {
            let mut visit = |sequence, parts: Vec<GroupAppend>| {
                reached = sequence;
                if !(self.plan.first_sequence..=self.plan.last_sequence).contains(&sequence)
                    || outcome.is_err()
                {
                    return;
                }
                outcome = writer.append(&LogBatch { groups: self.plan.entries(&beginnings, &parts) });
            };
            let read = read_segment(self.archive, file, &mut log, &mut visit);
            progress.add(file.bytes());
            // Behind the end it may be damaged.
            if reached >= self.plan.last_sequence {
                break;
            }
            read?;
        }
        outcome?;
        writer.sync()?;
        for entry in fs::read_dir(directory)? {
            fs::set_permissions(entry?.path(), Permissions::from_mode(0o600))?;
        }
        Ok(())
    }
}

/// Reads and verifies chosen files: how to make a state of them, and which snapshots are damaged.
fn plan(
    archive: &Archive<'_>,
    chosen: &RestoreSource<'_>,
    until_us: Option<i64>,
    progress: &mut dyn Progress,
) -> Result<(Result<Plan, TimelineError>, Vec<String>)> {
    let files = chosen.segments.iter().chain(&chosen.snapshots);
    progress.begin("checking", files.map(|file| file.bytes()).sum());
    let (mut snapshots, mut damaged, mut unavailable) = (Vec::new(), Vec::new(), None);
    for file in &chosen.snapshots {
        match snapshot::check(&mut archive.read(file)) {
            Ok(Ok(head)) => snapshots.push(head),
            Ok(Err(reason)) => damaged.push(format!("{} is damaged: {reason}", file.name)),
            Err(error) => {
                damaged.push(error.to_string());
                unavailable = unavailable.or((error.kind() != io::ErrorKind::InvalidData).then_some(error));
            }
        }
        progress.add(file.bytes());
    }
    let made_us = chosen.backup.cluster_start_ms.saturating_mul(1000);
    let mut timeline = Timeline::new(chosen.backup.partitions, snapshots, made_us, until_us);
    let mut log = CopiedLog::default();
    for file in &chosen.segments {
        let mut visit = |sequence, parts: Vec<GroupAppend>| timeline.record(sequence, &parts);
        let read = read_segment(archive, file, &mut log, &mut visit);
        // What comes later may be damaged, or is not looked at.
        if timeline.is_settled() {
            break;
        }
        read.map_err(|error| match error {
            PieceError::Corrupt(_) => anyhow::Error::new(error)
                .context(damaged_log_advice(timeline.seen_us(), chosen.backup.taken_us)),
            PieceError::Unavailable(_) => error.into(),
        })?;
        progress.add(file.bytes());
    }
    match (timeline.finish(), unavailable) {
        // The snapshot that could not be fetched may be the one that is lacking.
        (Err(_), Some(error)) => Err(error.into()),
        (plan, _) => Ok((plan, damaged)),
    }
}

fn read_segment(
    archive: &Archive<'_>,
    file: &StoredFile,
    log: &mut CopiedLog,
    visit: &mut dyn FnMut(u64, Vec<GroupAppend>),
) -> Result<(), PieceError> {
    let (segment, damage) = archive.read_segment(file);
    let read = log.read(&segment, visit);
    match damage {
        Some(damage) => Err(damage),
        None => read.map_err(|reason| PieceError::Corrupt(format!("{} is damaged: {reason}", file.name))),
    }
}

/// `last_us`: time of the last change before the damage. Just before that, it does not matter what follows.
fn damaged_log_advice(last_us: Option<i64>, taken_us: i64) -> String {
    let taken = PointInTime(taken_us);
    match last_us {
        Some(last_us) => format!(
            "the backup of {taken} is damaged. Its log is whole for a while: try --until {}",
            PointInTime(last_us - 1)
        ),
        None => format!("the backup of {taken} is damaged: restore an earlier one with --until"),
    }
}

/// Says what can be restored instead.
fn explain(
    refusal: TimelineError,
    archive: &Archive<'_>,
    chosen: &RestoreSource<'_>,
    progress: &mut dyn Progress,
) -> anyhow::Error {
    let TimelineError::TooEarly { earliest_us } = refusal else { return refusal.into() };
    let mut ranges = Vec::new();
    for (first, last) in archive.rows() {
        let earliest_us = if first.taken_us == chosen.backup.taken_us {
            Some(earliest_us)
        } else {
            match earliest_moment(archive, first.taken_us, progress) {
                Ok(earliest_us) => earliest_us,
                Err(error) if matches!(error.downcast_ref(), Some(PieceError::Corrupt(_))) => None,
                Err(error) => return error,
            }
        };
        let range =
            |earliest_us| format!("from {} to {}", PointInTime(earliest_us), PointInTime(last.taken_us));
        ranges.extend(earliest_us.map(range));
    }
    anyhow::anyhow!("the backups lack that moment; there is every moment {}", ranges.join(", and "))
}

/// Of a backup that no other goes before; `None`: it is damaged.
fn earliest_moment(archive: &Archive<'_>, taken_us: i64, progress: &mut dyn Progress) -> Result<Option<i64>> {
    let chosen = archive.choose(Some(taken_us))?;
    let (plan, _) = plan(archive, &chosen, Some(taken_us), progress)?;
    Ok(plan.ok().map(|plan| plan.earliest_us))
}

fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

fn ensure_empty(data_dir: &Path) -> Result<()> {
    let shown = data_dir.display();
    match fs::read_dir(data_dir) {
        Ok(mut entries) => {
            let is_other =
                |entry: io::Result<fs::DirEntry>| entry.is_ok_and(|entry| entry.file_name() != ROOT_ENTRY);
            ensure!(
                !entries.any(is_other),
                "{shown} is not empty: name a new directory, or remove what is there"
            );
            Ok(())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => bail!("{shown} could not be looked at: {error}"),
    }
}
