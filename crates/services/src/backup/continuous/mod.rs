//! The continuous backup of `[backup]`: while this node leads, it makes a backup every few seconds
//! ([`copier`]) and removes what is too old ([`pruner`]). These are backups like any other, in the same form.
//! Whatever fails is told and tried again; nothing here holds up a call or ends the node.
//!
//! Runs on: a thread of its own, and one more for the pruner while the node leads.

mod copier;
mod pruner;
#[cfg(test)]
mod tests;

use super::{
    PointInTime,
    archive::Archive,
    protocol::{Offer, Request},
    source::{RateLimiter, Source},
    target::{self, Target},
};
use anyhow::{Context, Result, ensure};
use copier::{Copier, Files};
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, bounded};
use parking_lot::Mutex;
use pruner::Pruner;
use serde::Serialize;
use std::{
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tollgate_cluster::{consensus::LeaderEpoch, disk::RealDisk};
use tollgate_config::{Config, StorageLocation};
use tollgate_node::runtime::{replication::Replication, thread::join};
use tollgate_sys::{clock, threads::lower_priority};

/// A node that does not lead looks this often whether it does.
const LEADERSHIP_EVERY: Duration = Duration::from_millis(100);
/// The pruner's pause, unless the retention is shorter.
const PRUNE_EVERY: Duration = Duration::from_secs(600);
/// A restore that reads from a running node's backups has so long, unless the retention is shorter.
const GRACE: Duration = Duration::from_secs(3600);
/// Another node is taken to be gone when it has missed so many backups; and what failed and is costly, such
/// as reading all manifests, is tried again after at most so many.
const PATIENCE_INTERVALS: u32 = 10;
/// A failure that lasts is logged this often.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// How the continuous backup is.
#[derive(Clone, Debug, Default, Serialize)]
pub struct BackupStatus {
    /// Everything that was answered by then is in a backup, microseconds since 1970; 0: none was made since
    /// this node began to lead.
    pub last_success_us: i64,
    /// Why the last attempt has failed, if it has.
    pub error: Option<String>,
    /// Why old backups are not removed, if that is so.
    pub pruning_error: Option<String>,
    /// Attempts that failed since the start.
    pub failures: u64,
    /// Written to the target since the start.
    pub written_bytes: u64,
    /// The last backup that had all files of the node.
    #[serde(skip)]
    level_us: i64,
    /// Pieces that the pruner misses, for the copier.
    #[serde(skip)]
    lost_pieces: Vec<String>,
}

/// What the thread uses of its node.
pub struct BackupParts {
    pub config: Arc<Config>,
    pub replication: Replication,
    pub cluster_start_ms: i64,
    pub status: Arc<Mutex<BackupStatus>>,
}

pub struct BackupThread {
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl BackupThread {
    /// Finds out at a node's start what it can without the target: credentials and authorities that are
    /// missing would else show only when the node has to lead.
    pub fn check(config: &Config) -> Result<()> {
        match &config.backup.to {
            Some(place @ StorageLocation::Bucket { .. }) => {
                target::to_write(place, &config.backup.s3).map(drop)
            }
            Some(StorageLocation::Directory(path)) => target::ensure_apart(path),
            None => Ok(()),
        }
        .context("[backup]")
    }

    /// `None`: the configuration asks for no backups.
    pub fn start(parts: BackupParts) -> Result<Option<BackupThread>> {
        let Some(place) = parts.config.backup.to.clone() else { return Ok(None) };
        let (stop, stopped) = bounded(0);
        let mut worker = Worker { parts, place, stopped, warned: None };
        let thread = std::thread::Builder::new().name("backup".to_string()).spawn(move || worker.run());
        Ok(Some(BackupThread { stop, thread: thread.context("the backup thread could not be started")? }))
    }

    /// Makes a last backup, if there is time for it.
    pub fn stop(self, deadline: Instant) {
        drop(self.stop);
        join(self.thread, deadline);
    }
}

struct Worker {
    parts: BackupParts,
    place: StorageLocation,
    /// Its sender goes when the node stops.
    stopped: Receiver<()>,
    /// When the failure that lasts was logged last.
    warned: Option<Instant>,
}

/// Waits until then; false if the channel's sender has gone.
fn wait(ended: &Receiver<()>, until: Instant) -> bool {
    ended.recv_deadline(until) != Err(RecvTimeoutError::Disconnected)
}

impl BackupParts {
    fn leads(&self, tenure: LeaderEpoch) -> bool {
        self.replication.leadership().tenure == Some(tenure)
    }

    fn open(&self, request: &Request) -> Result<Source> {
        let Config { data_dir, partitions, .. } = &*self.config;
        Source::open(data_dir, *partitions, &self.replication, self.cluster_start_ms, &RealDisk, request)
    }
}

/// Refuses a target with the backups of another database; with `patience`, also one that another node has
/// backed up to within that time. `offer`: the answer to the copier's first request.
fn ensure_turn(archive: &Archive<'_>, offer: &Offer, member: u64, patience: Option<Duration>) -> Result<()> {
    let Some(newest) = archive.backups().last() else { return Ok(()) };
    newest.ensure_same_data(offer, archive.target)?;
    let is_here =
        |name: &str| offer.files.iter().any(|offered| offered.file.name == name && offered.from > 0);
    let is_own =
        newest.member == Some(member) && newest.segments().last().is_some_and(|end| is_here(&end.name));
    let age = Duration::from_micros(offer.taken_us.saturating_sub(newest.taken_us).max(0) as u64);
    ensure!(
        is_own || newest.member.is_none() || patience.is_none_or(|patience| age >= patience),
        "another node has backed up to {} at {}. This one begins when that has stopped; if both are to run, give \
         each a place of its own",
        archive.target.describe(),
        PointInTime(newest.taken_us)
    );
    Ok(())
}

impl Worker {
    fn run(&mut self) {
        let mut failures = 0;
        loop {
            let outcome =
                self.parts.replication.leadership().tenure.map_or(Ok(()), |tenure| self.lead(tenure));
            failures = if outcome.is_ok() { 0 } else { PATIENCE_INTERVALS.min(failures + 1) };
            let pause = LEADERSHIP_EVERY.max(self.parts.config.backup.every() * failures);
            if let Err(error) = outcome {
                self.fail(&error);
            }
            if !wait(&self.stopped, clock::now() + pause) {
                return;
            }
        }
    }

    /// Makes backups until the tenure ends or the node stops. An error: it could not begin.
    fn lead(&mut self, tenure: LeaderEpoch) -> Result<()> {
        let (config, status) = (self.parts.config.clone(), self.parts.status.clone());
        let replication = self.parts.replication.clone();
        {
            let status = &mut *status.lock();
            (status.last_success_us, status.level_us, status.pruning_error) = (0, 0, None);
        }
        let target = target::to_write(&self.place, &config.backup.s3)?;
        let archive = Archive::open(&*target)?;
        let mut copier = Copier::new(&archive, replication.member(), config.backup.keep_ms.div_ceil(1000));
        // In a cluster the election says whose turn it is. A node alone may be a copy that was restored.
        let patience =
            if config.cluster.is_on() { None } else { Some(config.backup.every() * PATIENCE_INTERVALS) };
        ensure_turn(&archive, &self.parts.open(&copier.request())?.offer, replication.member(), patience)?;
        let (end, ended) = bounded::<()>(0);
        std::thread::scope(|scope| {
            let leads = || replication.leadership().tenure == Some(tenure);
            let (config, status, ended) = (&config, &status, &ended);
            let pruner = std::thread::Builder::new().name("backup-pruner".to_string());
            pruner.spawn_scoped(scope, move || prune(archive, config, status, ended, &leads))?;
            let _end = end;
            let mut is_last = false;
            while self.parts.leads(tenure) {
                let next = clock::now() + config.backup.every();
                if let Err(error) = self.back_up(&mut copier, &*target, tenure, next) {
                    self.fail(&error);
                }
                if is_last {
                    break;
                }
                is_last = !wait(&self.stopped, next);
            }
            Ok(())
        })
    }

    /// One backup, then new snapshots until the `next` is due.
    fn back_up(
        &mut self,
        copier: &mut Copier<'_>,
        target: &dyn Target,
        tenure: LeaderEpoch,
        next: Instant,
    ) -> Result<()> {
        let BackupParts { config, status, .. } = &self.parts;
        let source = self.parts.open(&copier.request())?;
        let mut pace = RateLimiter::new(config.snapshot.bytes_per_second);
        let mut go_on = |bytes| {
            status.lock().written_bytes += bytes;
            pace.spend(bytes);
            self.parts.leads(tenure)
        };
        let Some(outcome) = copier.back_up(&source, &mut go_on)? else { return Ok(()) };
        let lost_pieces = {
            let status = &mut *status.lock();
            if status.last_success_us == 0 || status.error.is_some() {
                tracing::info!("backups go to {}", target.describe());
            }
            (status.last_success_us, status.error) = (source.offer.taken_us, None);
            status.level_us = if outcome.is_level { outcome.taken_us } else { status.level_us };
            std::mem::take(&mut status.lost_pieces)
        };
        for name in lost_pieces {
            let fate = match copier.repair(&source, &name)? {
                true => "it was copied again from the node",
                false => "the node does not have it any more, so some moments may be missing",
            };
            tracing::warn!("{name} in {} was missing; {fate}", target.describe());
        }
        let is_running = || wait(&self.stopped, clock::now());
        if is_running() {
            copier
                .copy_snapshots(&source, &mut |bytes| go_on(bytes) && clock::now() < next && is_running())?;
        }
        self.warned = None;
        Ok(())
    }

    fn fail(&mut self, error: &anyhow::Error) {
        if self.warned.is_none_or(|warned| warned.elapsed() >= WARN_EVERY) {
            tracing::warn!("there is no new backup, and it is tried again: {error:#}");
            self.warned = Some(clock::now());
        }
        let status = &mut *self.parts.status.lock();
        status.failures += 1;
        status.error = Some(format!("{error:#}"));
    }
}

/// The pruner's thread. It begins when this node has made a backup.
fn prune(
    archive: Archive<'_>,
    config: &Config,
    status: &Mutex<BackupStatus>,
    ended: &Receiver<()>,
    leads: &dyn Fn() -> bool,
) {
    lower_priority();
    let (every, keep) = (config.backup.every(), Duration::from_millis(config.backup.keep_ms));
    let mut pruner = Pruner::new(archive, GRACE.min(keep).as_micros() as i64);
    let mut pause = every;
    while wait(ended, clock::now() + pause) {
        let level_us = status.lock().level_us;
        if level_us == 0 || !clock::is_trusted() {
            continue;
        }
        let outcome = pruner.survey(&clock::wall_us).and_then(|lost_pieces| {
            status.lock().lost_pieces = lost_pieces;
            pruner.prune(level_us, &|| leads() && wait(ended, clock::now()))
        });
        let error = outcome.err().map(|error| format!("{error:#}"));
        pause = PRUNE_EVERY.min(keep).max(every);
        if let Some(error) = &error {
            pause = pause.min(every * PATIENCE_INTERVALS);
            if status.lock().pruning_error.is_none() {
                tracing::warn!("old backups are not removed for now: {error}");
            }
        }
        status.lock().pruning_error = error;
    }
}

impl Files for Source {
    fn offer(&self) -> &Offer {
        &self.offer
    }

    fn read_at(&self, name: &str, offset: u64, buffer: &mut [u8]) -> std::io::Result<()> {
        self.file(name).ok_or(std::io::ErrorKind::NotFound)?.read_at(offset, buffer)
    }
}
