//! The snapshot thread, which writes partition snapshots when the WAL has grown enough, after many schema
//! changes, when rows must leave `memory`, or on request.
//!
//! It works from copy-on-write read snapshots, so the executors keep running. Afterward, the WAL is truncated
//! up to the previous snapshot. The thread also installs snapshots from other nodes, preallocates WAL
//! segments, frees disk space (`reclaim`), removes deleted rows from disk (`purge`), and replaces corrupt
//! partitions (`rebuild`).

mod log_retention;
mod memory;
mod purge;
mod rebuild;
mod reclaim;
mod spares;

use super::{
    backpressure::Backpressure,
    disk_space::DiskSpace,
    disk_tier::{DiskTier, compactor},
    executors::{Executors, READ_SNAPSHOT_TIMEOUT},
    log_thread,
    replication::Replication,
    scrub,
    snapshot_files::SnapshotFiles,
    status_board::StatusBoard,
    thread::{join, spawn},
};
use crate::background::{RateLimiter, Work, WorkKind};
use anyhow::{Context, Result, anyhow};
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender};
use serde::Serialize;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::sync::oneshot;
use tollgate_cluster::{consensus::Consensus, log::SegmentPreallocator, snapshot};
use tollgate_config::{Config, Durability};
use tollgate_disk::DataFile;
use tollgate_engine::{call::PartitionId, engine::Freshness, partition::PositionedSnapshot};
use tollgate_schema::catalog::TableId;
use tollgate_sys::{clock, stop::StopSignal, threads::lower_priority};

/// A request to the snapshot thread.
pub enum Request {
    /// Takes a snapshot now and replies with the result.
    Take(Sender<Result<SnapshotReport>>),
    /// Takes a snapshot of one partition.
    TakeOne(PartitionId, oneshot::Sender<Result<()>>),
    /// Rebuilds a partition from the WAL and a snapshot: `file` from another node, or else its own.
    Rebuild {
        partition: PartitionId,
        file: Option<PathBuf>,
        outcome: oneshot::Sender<Result<()>>,
    },
    /// Lists the partitions that have no snapshot at or after this index.
    ListBehind(u64, oneshot::Sender<Vec<PartitionId>>),
    /// Replaces a partition's state with a snapshot file from another node, which must be at or after
    /// `index`.
    Adopt {
        partition: PartitionId,
        index: u64,
        file: PathBuf,
        outcome: oneshot::Sender<Result<()>>,
    },
    /// Discards the data files of an outdated partition, except for the given ones.
    Discard(PartitionId, Vec<DataFile>, oneshot::Sender<Result<()>>),
    /// Takes a snapshot if memory is short.
    CheckMemory,
    Stop,
}

/// The total size and duration of a snapshot of all partitions.
#[derive(Clone, Copy, Debug, Serialize, utoipa::ToSchema)]
pub struct SnapshotReport {
    pub bytes: u64,
    pub ms: u64,
}

/// A handle to the snapshot thread.
pub struct SnapshotThread {
    requests: Sender<Request>,
    stop: Arc<StopSignal>,
    thread: JoinHandle<()>,
    compaction_thread: JoinHandle<()>,
    scrub_thread: JoinHandle<()>,
    tier: Arc<DiskTier>,
}

/// The dependencies of the snapshot thread.
pub struct SnapshotSource {
    pub config: Arc<Config>,
    pub executors: Executors,
    pub board: Arc<StatusBoard>,
    pub replication: Replication,
    pub spares: SegmentPreallocator,
    pub space: Arc<DiskSpace>,
    pub backpressure: Arc<Backpressure>,
    /// Returns the tables whose rows should move to disk.
    pub tiered_tables: Box<dyn Fn() -> BTreeSet<TableId> + Send>,
}

/// A tracker for the amount of WAL that no snapshot covers.
#[derive(Clone, Copy)]
pub struct LogGrowth {
    /// Uncovered bytes found at startup.
    recovered_bytes: u64,
    /// Total bytes appended when the last snapshot started.
    mark_bytes: u64,
}

impl LogGrowth {
    pub fn new(recovered_bytes: u64) -> LogGrowth {
        LogGrowth { recovered_bytes, mark_bytes: 0 }
    }

    /// Returns the uncovered bytes, given the total that this process has appended.
    fn uncovered_bytes(self, appended_bytes: u64) -> u64 {
        self.recovered_bytes + (appended_bytes - self.mark_bytes)
    }

    /// Records a snapshot that covers the first `appended_bytes`.
    fn mark_snapshot(&mut self, appended_bytes: u64) {
        debug_assert!(appended_bytes >= self.mark_bytes, "the total of appended bytes decreased");
        *self = LogGrowth { recovered_bytes: 0, mark_bytes: appended_bytes };
    }
}

struct Snapshots {
    source: SnapshotSource,
    /// Signaled at shutdown, to abort a snapshot in progress.
    stop: Arc<StopSignal>,
    files: SnapshotFiles,
    growth: LogGrowth,
    /// The number of catalog changes when the last snapshot started.
    covered_catalog_changes: u64,
    /// The WAL boundary of the purge in progress.
    seal: Option<purge::Seal>,
    compactor: Sender<compactor::Request>,
    /// The progress of the purge through the data files.
    purge_stage: Option<purge::Stage>,
    memory: memory::MemoryState,
    reclaim: reclaim::ReclaimState,
    log_retention: log_retention::LogRetention,
    /// The repaired partitions that have no new snapshot yet.
    unsaved_repairs: BTreeSet<PartitionId>,
    /// The earliest time of the next automatic snapshot, if the last one failed.
    retry_at: Option<Instant>,
    work: Work,
}

/// Interval between checks of WAL growth.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Number of catalog changes that triggers a snapshot. Replaying one parses the whole schema, which takes far
/// longer than replaying the same amount of row changes, so the WAL's size does not bound the recovery time.
const CATALOG_CHANGES_MAX: u64 = 100;

/// The minimum delay after a failed snapshot.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);

/// The delay after a failed purge. It doubles with each further failure, up to six times.
const PURGE_RETRY: Duration = Duration::from_secs(5);

impl SnapshotThread {
    /// Starts the thread. `sender` and `requests` are the two ends of its request channel.
    pub fn start(
        source: SnapshotSource,
        files: SnapshotFiles,
        growth: LogGrowth,
        (sender, requests): (Sender<Request>, Receiver<Request>),
    ) -> Result<SnapshotThread> {
        // Remove partial files left by the previous process.
        snapshot::remove_unfinished(&*files.directory.disk, &files.directory.path)?;

        // Consensus learns here which snapshots exist, and whether a purge was interrupted.
        let purge = purge::read(&source.config.data_dir)?;
        source.replication.change(|consensus| {
            files.report(consensus);
            consensus.record_purge(purge);
            consensus.retain_log_for_backup(source.config.backup.to.is_some());
        });

        let stop = Arc::new(StopSignal::default());
        let tier = files.directory.tier.clone();
        // The schema change at startup needs the cache capacity, and can precede the first measurement.
        *source.board.disk_tier.lock() = tier.stats();

        let (compactor, compaction_thread) =
            compactor::start(tier.clone(), &source.config.data_dir, &source.board.supervisor)?;
        let scrub_thread = scrub::start(&source, files.directory.clone(), sender.clone(), stop.clone())?;
        source.backpressure.snapshot_thread.get_or_init(|| sender.clone());

        let mut snapshots = Snapshots::new(source, stop.clone(), files, growth, compactor);
        let thread = spawn("snapshot", move || {
            snapshots.run(&requests);
            Ok(())
        })?;
        Ok(SnapshotThread { requests: sender, stop, thread, compaction_thread, scrub_thread, tier })
    }

    /// Signals the thread to stop. A snapshot in progress is aborted, which is safe because the WAL has all
    /// changes.
    pub fn request_stop(&self) {
        self.stop.stop();
        self.tier.stop();
        let _ = self.requests.send(Request::Stop);
    }

    /// Stops the thread and waits for it until `deadline`.
    pub fn stop(self, deadline: Instant) {
        self.request_stop();
        join(self.thread, deadline);
        join(self.compaction_thread, deadline);
        join(self.scrub_thread, deadline);
    }
}

impl Snapshots {
    fn new(
        source: SnapshotSource,
        stop: Arc<StopSignal>,
        files: SnapshotFiles,
        growth: LogGrowth,
        compactor: Sender<compactor::Request>,
    ) -> Snapshots {
        Snapshots {
            work: source.board.supervisor.register(WorkKind::Storage, "snapshots"),
            source,
            stop,
            files,
            growth,
            covered_catalog_changes: 0,
            compactor,
            seal: None,
            purge_stage: None,
            memory: memory::MemoryState::default(),
            reclaim: reclaim::ReclaimState::new(),
            log_retention: log_retention::LogRetention::default(),
            unsaved_repairs: BTreeSet::new(),
            retry_at: None,
        }
    }

    fn run(&mut self, requests: &Receiver<Request>) {
        let mut spare = None;
        let mut next_purge = clock::now();
        let purges = self.source.board.supervisor.register(WorkKind::Storage, "purge");
        let mut purge_failures = 0;
        self.measure_snapshot_files();
        self.balance_memory();

        loop {
            let before_bytes = self.appended_bytes();
            match requests.recv_timeout(if spare.is_some() { spares::FILL_EVERY } else { CHECK_INTERVAL }) {
                Ok(Request::Stop) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(Request::Take(reply)) => {
                    // The requester may no longer be waiting.
                    let _ = reply.send(self.take());
                }
                Ok(Request::TakeOne(partition, outcome)) => {
                    let _ = outcome.send(self.take_one(partition));
                }
                Ok(Request::Rebuild { partition, file, outcome }) => {
                    let _ = outcome.send(self.rebuild(partition, file.as_deref()));
                }
                Ok(Request::ListBehind(index, reply)) => {
                    let all = 0..self.source.config.partitions;
                    let _ = reply.send(all.filter(|&id| self.files.newest_index(id) < index).collect());
                }
                Ok(Request::Adopt { partition, index, file, outcome }) => {
                    let _ = outcome.send(self.adopt(partition, index, &file));
                }
                Ok(Request::Discard(partition, needed, outcome)) => {
                    let _ = outcome.send(self.discard(partition, &needed));
                }
                Ok(Request::CheckMemory) | Err(RecvTimeoutError::Timeout) => {
                    self.balance_memory();
                    if self.is_due() && self.take().is_err() && !self.stop.is_stopped() {
                        tracing::warn!("the log will keep growing until a snapshot succeeds");
                    }

                    self.collect_garbage();
                    self.reclaim_space();
                    self.save_repairs();
                    self.replace_corrupt_log();
                    self.retain_log_for_backup();
                    if clock::now() >= next_purge {
                        if let Err(error) = self.purge() {
                            purges.failed(error);
                            next_purge = clock::now() + PURGE_RETRY * (1 << purge_failures.min(6));
                            purge_failures += 1;
                        } else if self.seal.is_none() {
                            // Reset the backoff only once the whole purge has succeeded.
                            purges.succeeded();
                            purge_failures = 0;
                        }
                    }
                }
            }

            spare = self.make_spares(spare, before_bytes, clock::now() + spares::FILL_TIME_SLICE);
        }
    }

    fn is_due(&self) -> bool {
        let needs_maintenance =
            self.memory.has_unbuilt_indexes() || self.memory.needs_maintenance() && !self.is_disk_low();
        let is_wanted = self.uncovered_bytes() > self.source.config.snapshot.log_bytes
            || self.uncovered_catalog_changes() >= CATALOG_CHANGES_MAX
            || self.memory.is_short && self.memory.can_shrink()
            || needs_maintenance && !self.is_maintenance_paused()
            || self.source.replication.read(Consensus::needs_snapshots);
        is_wanted && self.may_retry()
    }

    fn uncovered_bytes(&self) -> u64 {
        self.growth.uncovered_bytes(self.appended_bytes())
    }

    fn uncovered_catalog_changes(&self) -> u64 {
        // The count restarts when a partition is replaced, which causes at most one unnecessary snapshot.
        self.source.board.catalog_changes().abs_diff(self.covered_catalog_changes)
    }

    fn may_retry(&self) -> bool {
        self.retry_at.is_none_or(|at| clock::now() >= at)
    }

    fn collect_garbage(&self) {
        if let Err(error) = self.files.directory.tier.collect_garbage() {
            tracing::warn!("cannot remove unused data files: {error}");
        }
    }

    /// Returns whether a snapshot would have a later log position than the last one.
    fn has_new_entries(&self) -> bool {
        self.source.replication.read(Consensus::committed_and_last_index).0 > self.files.newest_index(0)
    }

    fn appended_bytes(&self) -> u64 {
        self.source.board.log.lock().stats.appended_bytes
    }

    fn take(&mut self) -> Result<SnapshotReport> {
        self.source.board.snapshots.lock().running = true;
        let started = clock::now();
        // Read these first: entries that are appended during the snapshot count toward the next one.
        let appended_bytes = self.appended_bytes();
        let catalog_changes = self.source.board.catalog_changes();
        self.balance_memory();

        let tier = self.files.directory.tier.clone();
        let before = tier.stats();
        let replaced_bytes = tier.replaced_bytes();

        // A thread cannot raise its priority again, so snapshots that are not urgent get their own thread.
        let outcome = if self.memory.is_urgent() || self.is_disk_low() {
            self.write_all()
        } else {
            at_low_priority(|| self.write_all())
        };
        self.retry_at = outcome.is_err().then(|| clock::now() + started.elapsed().max(SNAPSHOT_RETRY));
        if outcome.is_ok() {
            self.growth.mark_snapshot(appended_bytes);
            self.covered_catalog_changes = catalog_changes;
            self.reclaim.record_snapshot(started, replaced_bytes);
        }
        self.measure_snapshot_files();

        let flushed_bytes = tier.stats().flushed_bytes - before.flushed_bytes;
        let outcome = outcome.map(|bytes| bytes + flushed_bytes);
        self.collect_garbage();
        self.rebalance_after_snapshot(flushed_bytes > 0);

        let mut stats = self.source.board.snapshots.lock();
        stats.running = false;
        match &outcome {
            Ok(bytes) => {
                self.work.succeeded();
                stats.taken += 1;
                stats.last_bytes = *bytes;
                stats.last_ms = started.elapsed().as_millis() as u64;
                stats.last_at_ms = clock::wall_us() / 1000;
                tracing::info!(bytes, ms = stats.last_ms, "snapshot taken");
            }
            Err(_) if self.stop.is_stopped() => {
                tracing::info!("snapshot aborted for shutdown; all changes are in the log")
            }
            Err(error) => {
                stats.failed += 1;
                self.work.failed(error);
            }
        }

        outcome.map(|bytes| SnapshotReport { bytes, ms: stats.last_ms })
    }

    /// Snapshots the partitions one at a time, and returns the total size in bytes.
    ///
    /// Most copy-on-write work happens just after a read snapshot is taken, so taking all at once would delay
    /// every call. Each file records its own log position, so the files need not be mutually consistent.
    fn write_all(&mut self) -> Result<u64> {
        let failed = self.source.board.failed_partitions();
        let mut failure = failed.first().map(|partition| anyhow!("partition {partition} awaits repair"));
        let mut bytes = 0;
        for partition in (0..self.source.config.partitions).filter(|partition| !failed.contains(partition)) {
            let view = self.source.executors.freeze(partition, Freshness::Local, READ_SNAPSHOT_TIMEOUT)?;
            match self.write_one(view) {
                Ok(written) => bytes += written,
                Err(error) if self.stop.is_stopped() => return Err(error),
                // The other partitions can still free memory, and the disk space that this one lacks.
                Err(error) => failure = failure.or(Some(error)),
            }

            if self.is_disk_low() {
                self.drop_previous_snapshots([partition]);
            }
        }

        // This fails only at shutdown.
        let _ = self.compactor.send(compactor::Request::Check);
        self.source.replication.change(|consensus| self.files.report(consensus));
        failure.map_or(Ok(bytes), Err)
    }

    fn adopt(&mut self, partition: PartitionId, index: u64, file: &Path) -> Result<()> {
        self.repeat_purge(file)?;
        let state = Box::new(self.files.adopt(partition, index, file)?);
        // Queue the state before reporting it, so that it precedes the log entries that follow it.
        self.source.executors.install(partition, state);
        // The other partitions may need the space of this one's old files.
        if self.source.space.available_bytes() <= self.files.directory.tier.stats().bytes {
            self.drop_previous_snapshots([partition]);
        }
        self.source.replication.change(|consensus| self.files.report(consensus));
        Ok(())
    }

    fn write_one(&mut self, view: PositionedSnapshot) -> Result<u64> {
        let view = self.ensure_new_position(view)?;
        self.sync_log()?;

        // The membership may have changed since the snapshot's position.
        let members =
            self.source.replication.read(|consensus| consensus.members_at(view.position.index).clone());

        let mut limiter = RateLimiter::new(self.source.config.snapshot.bytes_per_second, &self.stop);
        let source = &self.source;
        let is_urgent = self.memory.is_urgent();
        let partition = view.partition;
        let mut throttle = |bytes| {
            // Delaying a flush under memory pressure would delay writes more than the flush does.
            limiter.spend(if is_urgent || source.backpressure.is_active() { 0 } else { bytes })
        };

        self.files.write(view, members, clock::wall_us(), &mut throttle, |flush| {
            if let Err(error) = memory::install(source, partition, flush) {
                tracing::debug!(partition, "flushed rows will leave memory later: {error:#}");
            }
        })
    }

    /// Syncs the WAL before a snapshot is written (invariant 24). With async durability, a power failure
    /// could otherwise leave a snapshot that is ahead of the WAL.
    fn sync_log(&self) -> Result<()> {
        if self.source.config.durability == Durability::Async {
            let (done, synced) = crossbeam::channel::bounded(1);
            self.source.replication.send_to_log(log_thread::Request::Sync(done));
            // The log may be waiting for disk space that only this thread can free.
            synced.recv_timeout(READ_SNAPSHOT_TIMEOUT).context("the log is stalled or stopped")?;
        }
        Ok(())
    }

    /// Returns `view`, or a later one if `view` has the same log position as the partition's last snapshot.
    ///
    /// A snapshot at the same position would only overwrite the last one. The older snapshot would remain, so
    /// an idle node could never truncate its WAL.
    fn ensure_new_position(&self, view: PositionedSnapshot) -> Result<PositionedSnapshot> {
        let partition = view.partition;
        // While the disk is low, there is no older snapshot, and each new entry would cause another snapshot.
        if self.files.newest_index(partition) != view.position.index || self.is_disk_low() {
            return Ok(view);
        }

        self.source.executors.advance(partition)?;
        // A follower cannot advance the log, so it rewrites the same snapshot.
        Ok(self.source.executors.freeze(partition, Freshness::Local, READ_SNAPSHOT_TIMEOUT).unwrap_or(view))
    }
}

fn at_low_priority<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("snapshot".into()).spawn_scoped(scope, || {
            lower_priority();
            work()
        });
        thread?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// A handle for requesting snapshots.
#[derive(Clone)]
pub struct SnapshotTrigger(pub Sender<Request>);

/// The reason that a requested snapshot was not taken.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotFailure {
    #[error("the snapshot thread has stopped")]
    Stopped,
    #[error("{0:#}")]
    Failed(anyhow::Error),
}

impl SnapshotTrigger {
    /// Takes a snapshot of every partition and waits for it.
    pub fn take(&self) -> Result<SnapshotReport, SnapshotFailure> {
        let (reply, taken) = crossbeam::channel::bounded(1);
        self.0.send(Request::Take(reply)).map_err(|_| SnapshotFailure::Stopped)?;
        taken.recv().map_err(|_| SnapshotFailure::Stopped)?.map_err(SnapshotFailure::Failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::{replication, snapshot_files::SnapshotDirectory};
    use crossbeam::channel::bounded;
    use tollgate_cluster::{
        consensus::GROUP,
        faulty_disk::FaultyDisk,
        log::{self, LogConfig},
        replica::Position,
    };
    use tollgate_disk::Disk;
    use tollgate_schema::catalog::Catalog;
    use tollgate_storage::Store;

    const DIRECTORY: &str = "/snapshots";
    const HOUR: Duration = Duration::from_secs(3_600);
    const SEGMENT_BYTES: u64 = 4 << 20;

    /// Returns the snapshot state of a new single-partition node, and the receiver of its log requests.
    fn snapshots(disk: &Arc<FaultyDisk>, config: Config) -> (Snapshots, Receiver<log_thread::Request>) {
        disk.create_dir(Path::new(DIRECTORY)).expect("a directory");
        let no_spares = LogConfig { spares_at_open: 0, segment_bytes: SEGMENT_BYTES, ..LogConfig::default() };
        let mut opened = log::open(disk.clone(), Path::new("/log"), no_spares).expect("an empty log");
        let (log, requests) = bounded(0);
        let (replication, executors) = replication::tests::single_node(opened.take_group(GROUP), log);
        let source = SnapshotSource {
            replication,
            spares: opened.writer.preallocator(disk.clone()),
            space: Arc::default(),
            config: Arc::new(Config { partitions: 1, ..config }),
            executors,
            board: Arc::default(),
            backpressure: Arc::default(),
            tiered_tables: Box::new(BTreeSet::new),
        };

        let directory = SnapshotDirectory {
            disk: disk.clone(),
            ..SnapshotDirectory::open(DIRECTORY.into(), Default::default(), 0, Arc::default())
        };
        let files = SnapshotFiles::new(directory, vec![None]);
        (Snapshots::new(source, Arc::default(), files, LogGrowth::new(0), bounded(0).0), requests)
    }

    #[test]
    fn spare_pauses_at_deadline_and_is_dropped_when_disk_fills() {
        let (mut snapshots, _) = snapshots(&Arc::new(FaultyDisk::new(1)), Config::default());
        let spare = snapshots.make_spares(None, 0, clock::now());
        assert_eq!(spare.as_ref().map(log::NewSpare::remaining_bytes), Some(SEGMENT_BYTES));
        snapshots.source.space = Arc::new(DiskSpace::new(&std::env::temp_dir(), u64::MAX));
        assert!(snapshots.make_spares(spare, 0, clock::now()).is_none());
    }

    #[test]
    fn spares_fill_with_log_growth_and_immediately_when_idle() {
        let disk = Arc::new(FaultyDisk::new(1));
        let (snapshots, _) = snapshots(&disk, Config::default());
        let mut spare = None;
        let filled_kib = [9_000, 1, 1_024, 1_024, 9_000, 1, 0].map(|grown_kib: u64| {
            let before_bytes = snapshots.appended_bytes();
            snapshots.source.board.log.lock().stats.appended_bytes += grown_kib << 10;
            spare = snapshots.make_spares(spare.take(), before_bytes, clock::now() + HOUR);

            let log = Path::new("/log");
            let names = disk
                .list(log)
                .expect("the directory exists")
                .into_iter()
                .filter(|name| name.starts_with("spare-"));
            names.map(|name| disk.read(&log.join(name)).expect("the file exists").len() >> 10).sum::<usize>()
        });

        assert_eq!(filled_kib, [0, 512, 2_560, 4_608, 8_192, 8_192, 16_384]);
        assert!(spare.is_none() && snapshots.source.spares.is_full());
    }

    /// Writes a snapshot of an empty partition and returns the number of WAL syncs. Asserts that each sync
    /// happens before any snapshot file exists.
    fn syncs_before_a_snapshot(durability: Durability) -> usize {
        let disk = Arc::new(FaultyDisk::new(1));
        let directory = Path::new(DIRECTORY);
        let (mut snapshots, requests) = snapshots(&disk, Config { durability, ..Config::default() });
        let seen = disk.clone();
        let log_thread = std::thread::spawn(move || {
            let mut syncs = 0;
            for request in requests {
                let log_thread::Request::Sync(done) = request else { panic!("expected a sync request") };
                assert_eq!(seen.list(directory).expect("the directory exists"), Vec::<String>::new());
                syncs += 1;
                done.send(()).expect("the receiver is alive");
            }

            syncs
        });

        let view = PositionedSnapshot {
            partition: 0,
            position: Position { term: 2, index: 2 },
            timestamp_us: 0,
            rows: Store::new(Arc::new(Catalog::default())).freeze(),
        };

        snapshots.write_one(view).expect("a snapshot");
        assert_eq!(disk.list(directory).expect("the directory exists").len(), 1);

        drop(snapshots);
        log_thread.join().expect("no panic")
    }

    /// Without this sync, a power failure could leave the snapshot ahead of the WAL.
    #[test]
    fn log_is_synced_before_snapshot_is_written() {
        assert_eq!(syncs_before_a_snapshot(Durability::Async), 1);
        assert_eq!(syncs_before_a_snapshot(Durability::Sync), 0, "every append is already synced");
    }

    /// The total WAL size cannot be used, because it includes entries retained for the previous snapshot.
    #[test]
    fn growth_counts_bytes_since_last_snapshot_started() {
        let mut growth = LogGrowth::new(70);
        assert_eq!(growth.uncovered_bytes(5), 75, "recovered bytes count");

        growth.mark_snapshot(20);
        assert_eq!(
            growth.uncovered_bytes(25),
            5,
            "bytes appended during a snapshot count toward the next one"
        );
        assert_eq!(growth.uncovered_bytes(120), 100);
    }
}
