//! Continuous backup, configured by `[backup]`.
//!
//! The leader takes a backup every few seconds (`copier`) and deletes expired data (`pruner`), each on a
//! dedicated thread. The format is the same as that of `tollgate backup`. Failures are reported and retried;
//! they never block calls or stop the node.

mod copier;
mod pruner;
#[cfg(test)]
mod tests;

use crate::{
    PointInTime,
    archive::Archive,
    protocol::{FileState, Offer, Request},
    source::Source,
    target::{self, Retries, Target},
};
use anyhow::{Context, Result, ensure};
use copier::{Copier, Files, ProgressCallback};
use crossbeam::channel::{Receiver, RecvTimeoutError, bounded};
use parking_lot::Mutex;
use pruner::Pruner;
use std::{
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tollgate_cluster::{
    consensus::{Consensus, LeaderEpoch},
    log::Position,
};
use tollgate_config::{Config, StorageLocation};
use tollgate_node::{
    background::{RateLimiter, Work, WorkKind},
    runtime::{disk_tier::DiskTier, replication::Replication, status_board::StatusBoard, thread::join},
};
use tollgate_sys::{clock, stop::StopSignal, threads::lower_priority};

/// Interval at which a follower checks whether it has become the leader.
const LEADERSHIP_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between backups while a member needs one in order to truncate its log.
const AWAITED_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between pruning runs, capped at the retention period.
const PRUNE_INTERVAL: Duration = Duration::from_secs(600);
/// Time that unreferenced pieces are retained so that running restores can finish, capped at the retention
/// period.
const GRACE_PERIOD: Duration = Duration::from_secs(3600);
/// Number of missed backup intervals after which another node is presumed to have stopped. It is also the
/// maximum backoff for expensive operations, such as reading all manifests.
const WAIT_INTERVALS_MAX: u32 = 10;

/// The state that the copier and the pruner share during one leader epoch.
#[derive(Default)]
struct PruningState {
    /// Timestamp of the last backup that contained all of the node's current files.
    caught_up_us: i64,
    /// Missing pieces found by the pruner, which the copier should upload again.
    lost_pieces: Vec<String>,
}

/// The node components that the backup thread uses.
pub struct BackupParts {
    pub config: Arc<Config>,
    pub replication: Replication,
    pub disk_tier: Arc<DiskTier>,
    pub cluster_start_ms: i64,
    pub board: Arc<StatusBoard>,
}

/// A handle to the continuous backup thread.
pub struct BackupThread {
    stop: Arc<StopSignal>,
    thread: JoinHandle<()>,
}

impl BackupThread {
    /// Validates the configuration at startup without contacting the target. Otherwise, invalid credentials
    /// or CA files would go unnoticed until the node becomes the leader.
    pub fn check(config: &Config) -> Result<()> {
        match &config.backup.to {
            Some(location @ StorageLocation::Bucket(_)) => {
                target::open_for_write(location, &config.backup.s3, Retries::Background(None)).map(drop)
            }
            Some(StorageLocation::Directory(path)) => target::ensure_not_nested(path),
            None => Ok(()),
        }
        .context("[backup]")
    }

    /// Starts the thread, or returns `None` if continuous backup is not configured.
    pub fn start(parts: BackupParts) -> Result<Option<BackupThread>> {
        let Some(location) = parts.config.backup.to.clone() else { return Ok(None) };
        let stop = Arc::<StopSignal>::default();
        let work = parts.board.supervisor.register(WorkKind::Backup, "upload");
        let mut worker =
            Worker { parts, location, stop: stop.clone(), work: work.clone(), snapshots_due: clock::now() };

        let thread = work.spawn_thread(stop.clone(), move || {
            worker.run();
            Ok(())
        })?;
        Ok(Some(BackupThread { stop, thread }))
    }

    /// Stops the thread, waiting until `deadline` for it to take a final backup.
    pub fn stop(self, deadline: Instant) {
        self.stop.stop();
        join(self.thread, deadline);
    }
}

struct Worker {
    parts: BackupParts,
    location: StorageLocation,
    /// Set when the node shuts down.
    stop: Arc<StopSignal>,
    work: Work,
    /// The time from which the rate limit allows more of the snapshots to be uploaded.
    snapshots_due: Instant,
}

fn is_missing(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == std::io::ErrorKind::NotFound)
}

/// Sleeps until `until`. Returns `false` as soon as the channel is disconnected.
fn wait(ended: &Receiver<()>, until: Instant) -> bool {
    ended.recv_deadline(until) != Err(RecvTimeoutError::Disconnected)
}

impl BackupParts {
    fn is_leader(&self, leader_epoch: LeaderEpoch) -> bool {
        self.replication.leadership().leader_epoch == Some(leader_epoch)
    }

    fn open(&self, request: &Request) -> Result<Source> {
        let Config { data_dir, partitions, .. } = &*self.config;
        let mut source = Source::open(
            data_dir,
            &self.disk_tier,
            *partitions,
            &self.replication,
            self.cluster_start_ms,
            request,
        )?;

        // A position identifies an entry only within a cluster epoch. Standalone nodes that were restored
        // from one backup reach the same positions with different entries.
        if !self.config.cluster.is_enabled() {
            source.committed = None;
        }

        Ok(source)
    }
}

/// Rejects a target that contains backups of another database, or that another node has written to within
/// `takeover_delay`. `offer` is the response to the copier's first request.
fn ensure_sole_writer(
    archive: &Archive<'_>,
    offer: &Offer,
    member: u64,
    takeover_delay: Option<Duration>,
) -> Result<()> {
    let Some(newest) = archive.backups().last() else { return Ok(()) };
    newest.ensure_same_database(offer, archive.target)?;

    let is_local =
        |name: &str| offer.files.iter().any(|offered| offered.file.name == name && offered.from > 0);
    let is_own =
        newest.member == Some(member) && newest.segments().last().is_some_and(|end| is_local(&end.name));
    let age = Duration::from_micros(offer.taken_us.saturating_sub(newest.taken_us).max(0) as u64);
    ensure!(
        is_own
            || newest.member.is_none()
            || takeover_delay.is_none_or(|takeover_delay| age >= takeover_delay),
        "another node has backed up to {} at {}; waiting for it to stop (to back up both nodes, give each \
         a separate location)",
        archive.target.describe(),
        PointInTime(newest.taken_us)
    );

    Ok(())
}

impl Worker {
    fn run(&mut self) {
        let interval = self.parts.config.backup.interval();
        loop {
            let outcome = match self.parts.replication.leadership().leader_epoch {
                Some(leader_epoch) => self.run_as_leader(leader_epoch),
                None => Ok(()),
            };
            let pause = match outcome {
                Ok(()) => LEADERSHIP_POLL_INTERVAL,
                Err(error) => self.record_failure(&error).clamp(interval, interval * WAIT_INTERVALS_MAX),
            };

            if self.stop.wait_until(clock::now() + pause) {
                return;
            }
        }
    }

    /// Takes backups until the leader epoch ends or the node stops. Returns an error if the target must be
    /// opened again.
    fn run_as_leader(&mut self, leader_epoch: LeaderEpoch) -> Result<()> {
        let config = self.parts.config.clone();
        let board = self.parts.board.clone();
        let replication = self.parts.replication.clone();
        {
            let mut status = board.backup.lock();
            status.last_success_us = 0;
            status.pruning_error = None;
        }

        let target = target::open_for_write(&self.location, &config.backup.s3, Retries::Background(None))?;
        let archive = Archive::open(&*target)?;
        let mut copier = Copier::new(&archive, replication.member(), config.backup.keep_ms.div_ceil(1000));

        // In a cluster, leader election ensures a single writer. A standalone node may be a restored copy of
        // a node that is still running.
        let takeover_delay = if config.cluster.is_enabled() {
            None
        } else {
            Some(config.backup.interval() * WAIT_INTERVALS_MAX)
        };
        ensure_sole_writer(
            &archive,
            &self.parts.open(&copier.request())?.offer,
            replication.member(),
            takeover_delay,
        )?;

        let pruning = &Mutex::default();
        let stop = self.stop.clone();
        let (end, ended) = bounded::<()>(0);
        std::thread::scope(|scope| {
            let is_leader = || replication.leadership().leader_epoch == Some(leader_epoch);
            let config = &config;
            let board = &board;
            let stop = &stop;
            let ended = &ended;
            let pruner = std::thread::Builder::new().name("backup-pruner".to_string());
            pruner.spawn_scoped(scope, move || {
                prune(archive, config, board, pruning, stop, ended, &is_leader)
            })?;

            // Dropping the sender at the end of this closure stops the pruner.
            let _end = end;
            let mut base = None;
            let mut is_last = false;
            while self.parts.is_leader(leader_epoch) {
                let next = clock::now() + config.backup.interval();
                let outcome = self.back_up(&mut copier, &mut base, &*target, pruning, leader_epoch, next);
                match &outcome {
                    // The directory was replaced, so it must be opened again.
                    Err(error) if is_missing(error) && !is_last => return outcome.map(drop),
                    Err(error) => _ = self.record_failure(error),
                    Ok(_) => {}
                }
                if is_last {
                    break;
                }

                if outcome.is_ok() {
                    self.pause(clock::now(), next);
                } else {
                    self.stop.wait_until(next);
                }
                is_last = self.stop.is_stopped();
            }

            Ok(())
        })
    }

    /// Sleeps until `until`. Returns `false` early if the node stops, or if a member awaits a backup and
    /// [`AWAITED_INTERVAL`] has passed since `started`.
    fn pause(&self, started: Instant, until: Instant) -> bool {
        while !self.stop.wait_until(until.min(clock::now() + AWAITED_INTERVAL)) {
            if started.elapsed() >= AWAITED_INTERVAL
                && self.parts.replication.read(Consensus::is_backup_awaited)
            {
                break;
            }
            if clock::now() >= until {
                return true;
            }
        }

        false
    }

    /// Takes one backup, then uploads new snapshots until the next backup is due at `next`. `base` holds the
    /// files of an unfinished base.
    fn back_up(
        &mut self,
        copier: &mut Copier<'_>,
        base: &mut Option<Source>,
        target: &dyn Target,
        pruning: &Mutex<PruningState>,
        leader_epoch: LeaderEpoch,
        next: Instant,
    ) -> Result<()> {
        let config = self.parts.config.clone();
        let board = self.parts.board.clone();
        let status = &board.backup;

        // A base retains files that the node may have replaced.
        if self.parts.disk_tier.space.available_bytes() == 0 {
            copier.restart_base();
            *base = None;
        }

        // The files that are opened afterward contain this entry.
        let (index, _) = self.parts.replication.read(Consensus::committed_and_last_index);
        let source = self.parts.open(&copier.request())?;
        let taken_us = source.offer.taken_us;
        let mut limiter = RateLimiter::new(config.snapshot.bytes_per_second, &self.stop);
        let mut on_progress = |bytes| {
            status.lock().written_bytes += bytes;
            // The final backup at shutdown continues without a limit.
            let _ = limiter.spend(bytes);
            self.parts.is_leader(leader_epoch)
        };
        let outcome = copier.back_up(&source, &mut on_progress);
        if let Some(from_us) = copier.gap_from_us.take() {
            self.record_gap(from_us);
        }
        if !copier.is_copying_base() {
            *base = None;
        }

        let Some(outcome) = outcome? else { return Ok(()) };
        self.parts.replication.change(|consensus| consensus.record_backup(index));

        if !copier.has_base() {
            let files = base.take().unwrap_or(source);
            self.upload(leader_epoch, next, |on_progress| copier.copy_base(&files, on_progress))?;
            *base = copier.is_copying_base().then_some(files);
            if copier.has_base() {
                self.record_success(target, taken_us);
            }
            return Ok(());
        }

        self.record_success(target, taken_us);
        if outcome.is_caught_up {
            pruning.lock().caught_up_us = outcome.taken_us;
        }

        let lost_pieces = std::mem::take(&mut pruning.lock().lost_pieces);
        for name in lost_pieces {
            let resolution = if copier.repair(&source, &name)? {
                "it was copied again from the node"
            } else {
                "the node no longer has it, so some points in time may not be restorable"
            };
            tracing::warn!("{name} in {} was missing; {resolution}", target.describe());
        }

        self.upload(leader_epoch, next, |on_progress| copier.copy_snapshots(&source, on_progress).map(drop))?;
        self.work.succeeded();
        Ok(())
    }

    /// Runs `copy` within the rate limit, and interrupts it at `next` so that it never delays the log.
    fn upload(
        &mut self,
        leader_epoch: LeaderEpoch,
        next: Instant,
        copy: impl FnOnce(ProgressCallback<'_>) -> Result<()>,
    ) -> Result<()> {
        let started = clock::now();
        let may_upload = |due: Instant| due < next && self.pause(started, due);
        if !may_upload(self.snapshots_due) {
            return Ok(());
        }

        let mut due = clock::now();
        let outcome = copy(&mut |bytes: u64| {
            self.parts.board.backup.lock().written_bytes += bytes;
            let cost_us = (bytes * 1_000_000).checked_div(self.parts.config.snapshot.bytes_per_second);
            due += Duration::from_micros(cost_us.unwrap_or(0));

            self.parts.is_leader(leader_epoch) && clock::now() < next && may_upload(due)
        });

        self.snapshots_due = due;
        outcome
    }

    fn record_success(&self, target: &dyn Target, taken_us: i64) {
        let mut status = self.parts.board.backup.lock();
        if status.last_success_us == 0 || status.error.is_some() {
            tracing::info!("backing up to {}", target.describe());
        }

        status.last_success_us = taken_us;
        status.error = None;
    }

    fn record_gap(&self, from_us: i64) {
        let text = format!(
            "the backup has a gap after {}, because this node's log does not continue it; nothing later can \
             be restored until the current snapshots have been uploaded",
            PointInTime(from_us)
        );
        tracing::error!("{text}");

        let mut status = self.parts.board.backup.lock();
        status.gaps += 1;
        status.error = Some(text);
    }

    /// Returns the backoff for the failure.
    fn record_failure(&self, error: &anyhow::Error) -> Duration {
        let mut status = self.parts.board.backup.lock();
        status.failures += 1;
        status.error = Some(format!("{error:#}"));
        drop(status);

        self.work.failed(error)
    }
}

/// Runs the pruner thread, which is idle until this node has completed a backup.
fn prune(
    archive: Archive<'_>,
    config: &Config,
    board: &StatusBoard,
    pruning: &Mutex<PruningState>,
    stop: &StopSignal,
    ended: &Receiver<()>,
    is_leader: &dyn Fn() -> bool,
) {
    lower_priority();
    let interval = config.backup.interval();
    let retention = Duration::from_millis(config.backup.keep_ms);
    let mut pruner = Pruner::new(archive, GRACE_PERIOD.min(retention).as_micros() as i64);
    let mut pause = interval;

    let work = board.supervisor.register(WorkKind::Backup, "pruning");
    work.run_blocking(stop, || {
        while wait(ended, clock::now() + pause) {
            let caught_up_us = pruning.lock().caught_up_us;
            if caught_up_us == 0 || !clock::is_trusted() {
                continue;
            }

            let outcome = work.attempt(|| {
                let lost_pieces = pruner.scan(&clock::wall_us)?;
                pruning.lock().lost_pieces = lost_pieces;
                pruner.prune(caught_up_us, &|| is_leader() && wait(ended, clock::now()))
            });

            pause = PRUNE_INTERVAL.min(retention).max(interval);
            if outcome.is_err() {
                pause = pause.min(interval * WAIT_INTERVALS_MAX);
            }
            board.backup.lock().pruning_error = outcome.err().map(|error| format!("{error:#}"));
        }

        Ok(())
    });
}

impl Files for Source {
    fn offer(&self) -> &Offer {
        &self.offer
    }

    fn read_at(&self, name: &str, offset: u64, buffer: &mut [u8]) -> std::io::Result<()> {
        self.read(name, offset, buffer)
    }

    fn verify(&self, file: &FileState) -> Result<()> {
        self.check(file)
    }

    fn committed(&self) -> Option<Position> {
        self.committed
    }

    fn successor(&self, position: Position) -> Option<(u64, u64)> {
        self.locate_successor(position)
    }
}
