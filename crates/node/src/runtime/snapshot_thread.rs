//! The snapshot thread: when the log has grown enough, or when asked, it writes every partition's frozen rows
//! to disk, then lets the log go that the snapshot before them made needless. Executors give it a few
//! pointers and go on. It also takes in the snapshots that were fetched from another node, and has deleted
//! rows leave the disk when that is wanted: [`scrub`].

mod compaction;
mod scrub;
mod spares;

use super::{
    executor::{Input, LogNotification},
    executors::{Executors, FREEZE_MAX},
    log_thread,
    mailbox::RunOn,
    replication::Replication,
    snapshot_files::SnapshotFiles,
    status_board::StatusBoard,
    thread::{join, spawn},
};
use anyhow::{Context, Result};
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender};
use serde::Serialize;
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::sync::oneshot;
use tollgate_cluster::{consensus::Consensus, log::SegmentPreallocator, snapshot};
use tollgate_config::{Config, Durability, SnapshotConfig};
use tollgate_engine::{call::PartitionId, engine::Freshness, partition::PositionedSnapshot};
use tollgate_sys::{clock, stop::StopSignal, threads::lower_priority, usage};

/// What the snapshot thread is asked: a closed list.
pub enum Request {
    /// Take a snapshot now; the outcome comes back.
    Take(Sender<Result<SnapshotReport, String>>),
    /// Say which partitions have no snapshot that reaches this index.
    ListBehind(u64, oneshot::Sender<Vec<PartitionId>>),
    /// Have a partition go on from a file of another node's, which has to reach the index.
    Adopt {
        partition: PartitionId,
        index: u64,
        file: PathBuf,
        outcome: oneshot::Sender<Result<()>>,
    },
    Stop,
}

/// A snapshot of every partition.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct SnapshotReport {
    pub bytes: u64,
    pub ms: u64,
}

/// Its thread's handle.
pub struct SnapshotThread {
    requests: Sender<Request>,
    stop: Arc<StopSignal>,
    thread: JoinHandle<()>,
}

/// Whose partitions it writes.
pub struct SnapshotSource {
    pub config: Arc<Config>,
    pub executors: Executors,
    pub board: Arc<StatusBoard>,
    pub replication: Replication,
    pub spares: SegmentPreallocator,
}

/// How much log there is that no snapshot holds.
#[derive(Clone, Copy)]
pub struct Growth {
    /// Found when the node started.
    found_bytes: u64,
    /// Bytes that had been appended when the last snapshot was begun.
    mark_bytes: u64,
}

impl Growth {
    pub fn new(found_bytes: u64) -> Growth {
        Growth { found_bytes, mark_bytes: 0 }
    }

    /// In bytes; `appended_bytes`: by this process so far.
    fn behind(self, appended_bytes: u64) -> u64 {
        self.found_bytes + (appended_bytes - self.mark_bytes)
    }

    /// A snapshot holds what had been appended by then.
    fn taken(&mut self, appended_bytes: u64) {
        *self = Growth { found_bytes: 0, mark_bytes: appended_bytes };
    }
}

struct Snapshots {
    source: SnapshotSource,
    /// Told when the node stops: a snapshot that is being written is given up then.
    stop: Arc<StopSignal>,
    files: SnapshotFiles,
    growth: Growth,
    /// Of the scrub that is under way.
    seal: Option<scrub::Seal>,
    /// The largest size of the tables since the last compaction.
    peak_row_bytes: u64,
}

/// How often the log's growth is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The delay after a failed scrub.
const SCRUB_RETRY: Duration = Duration::from_secs(5);

impl SnapshotThread {
    /// `sender`: who else asks it has the same.
    pub fn start(
        source: SnapshotSource,
        files: SnapshotFiles,
        growth: Growth,
        (sender, requests): (Sender<Request>, Receiver<Request>),
    ) -> Result<SnapshotThread> {
        // Whatever ended the last process left it.
        snapshot::remove_unfinished(&*files.directory.disk, &files.directory.path)?;
        let scrub = scrub::read(&source.config.data_dir)?;
        source.replication.change(|consensus| {
            files.report(consensus);
            consensus.note_scrub(scrub);
        });
        let stop = Arc::new(StopSignal::default());
        let mut snapshots =
            Snapshots { source, stop: stop.clone(), files, growth, seal: None, peak_row_bytes: 0 };
        let thread = spawn("snapshot", move || {
            lower_priority();
            snapshots.run(&requests);
            Ok(())
        })?;
        Ok(SnapshotThread { requests: sender, stop, thread })
    }

    /// Whatever it writes may be given up: the log has it all.
    pub fn ask_to_stop(&self) {
        self.stop.stop();
        let _ = self.requests.send(Request::Stop);
    }

    /// Waits for its end.
    pub fn stop(self, deadline: Instant) {
        self.ask_to_stop();
        join(self.thread, deadline);
    }
}

impl Snapshots {
    fn run(&mut self, requests: &Receiver<Request>) {
        let (mut spare, mut next_scrub) = (None, clock::now());
        loop {
            let before_bytes = self.appended_bytes();
            match requests.recv_timeout(if spare.is_some() { spares::FILL_EVERY } else { LOOK_EVERY }) {
                Ok(Request::Stop) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(Request::Take(reply)) => {
                    // Whoever asked may have gone.
                    let _ = reply.send(self.take().map_err(|error| format!("{error:#}")));
                }
                Ok(Request::ListBehind(index, reply)) => {
                    let all = 0..self.source.config.partitions;
                    let _ = reply.send(all.filter(|&id| self.files.newest_index(id) < index).collect());
                }
                Ok(Request::Adopt { partition, index, file, outcome }) => {
                    let _ = outcome.send(self.adopt(partition, index, &file));
                }
                Err(RecvTimeoutError::Timeout) => {
                    let behind = self.growth.behind(self.appended_bytes());
                    let is_due = behind > self.source.config.snapshot.log_bytes
                        || self.source.replication.read(Consensus::needs_snapshots);
                    if is_due && self.take().is_err() && !self.stop.is_stopped() {
                        tracing::warn!("the log grows on until a snapshot succeeds");
                    }
                    self.compact_if_short();
                    if clock::now() >= next_scrub
                        && let Err(error) = self.scrub()
                    {
                        tracing::warn!("deleted rows are still in this node's files: {error:#}");
                        next_scrub = clock::now() + SCRUB_RETRY;
                    }
                }
            }
            spare = self.make_spares(spare, before_bytes, clock::now() + spares::STINT);
        }
    }

    /// Whether the disk has so much beyond what is left alone.
    fn has_room_for(&self, bytes: u64) -> bool {
        let config = &self.source.config;
        let free_bytes = usage::disk_free_bytes(&config.data_dir);
        free_bytes.saturating_sub(usage::disk_resume_bytes(config.limits.disk_free_bytes)) > bytes
    }

    fn appended_bytes(&self) -> u64 {
        self.source.board.log.lock().stats.appended_bytes
    }

    fn take(&mut self) -> Result<SnapshotReport> {
        self.source.board.snapshots.lock().running = true;
        let started = clock::now();
        let appended_bytes = self.appended_bytes();
        let outcome = self.write_all();
        if outcome.is_ok() {
            self.growth.taken(appended_bytes);
        }
        let mut facts = self.source.board.snapshots.lock();
        facts.running = false;
        match &outcome {
            Ok(bytes) => {
                facts.taken += 1;
                facts.last_bytes = *bytes;
                facts.last_ms = started.elapsed().as_millis() as u64;
                facts.last_at_ms = clock::wall_us() / 1000;
                tracing::info!(bytes, ms = facts.last_ms, "snapshot taken");
            }
            Err(_) if self.stop.is_stopped() => {
                tracing::info!("the snapshot is given up: the log has it all")
            }
            Err(error) => {
                facts.failed += 1;
                tracing::error!("the snapshot failed: {error:#}");
            }
        }
        outcome.map(|bytes| SnapshotReport { bytes, ms: facts.last_ms })
    }

    /// One partition after the other, each frozen when its turn comes: most copies are made right after a
    /// freeze, and with all partitions at once they would hold up every call. Each has a position in the log
    /// of its own, so no two need be of one moment.
    fn write_all(&mut self) -> Result<u64> {
        let mut bytes = 0;
        for partition in 0..self.source.config.partitions {
            let view = self.source.executors.freeze(partition, Freshness::Local, FREEZE_MAX)?;
            bytes += self.write_one(view)?;
        }
        self.source.replication.change(|consensus| self.files.report(consensus));
        Ok(bytes)
    }

    fn adopt(&mut self, partition: PartitionId, index: u64, file: &Path) -> Result<()> {
        let state = Box::new(self.files.adopt(partition, index, file)?);
        let executors = &self.source.executors;
        executors.mailboxes()[executors.owner_of(partition)]
            .answer(LogNotification::Snapshot(partition, state), RunOn::Owner);
        self.source.replication.change(|consensus| self.files.report(consensus));
        Ok(())
    }

    fn write_one(&mut self, frozen: PositionedSnapshot) -> Result<u64> {
        let frozen = self.at_its_own_position(frozen)?;
        self.sync_log()?;
        let members =
            self.source.replication.read(|consensus| consensus.members_at(frozen.position.index).clone());
        let mut pace = RateLimiter::new(&self.source.config.snapshot, &self.stop);
        let mut step =
            |bytes| compaction::check_log_reserve(&self.source.config).and_then(|()| pace.spend(bytes));
        self.files.write(frozen, members, clock::wall_us(), &mut step)
    }

    /// Makes the log durable as far as the view goes (invariant 24): with async durability a power cut could
    /// else leave a snapshot of blocks that the log has lost.
    fn sync_log(&self) -> Result<()> {
        if self.source.config.durability == Durability::Async {
            let (done, synced) = crossbeam::channel::bounded(1);
            self.source.replication.ask_log(log_thread::Request::Sync(done));
            synced.recv().context("the log thread is gone")?;
        }
        Ok(())
    }

    /// The view, or a later one if the log has not grown since the partition's last snapshot. At the same
    /// position it would only take that snapshot's place, and the log would have to stay for the one before:
    /// an idle node would keep its log for ever.
    fn at_its_own_position(&self, frozen: PositionedSnapshot) -> Result<PositionedSnapshot> {
        let partition = frozen.partition;
        if self.files.newest_index(partition) != frozen.position.index {
            return Ok(frozen);
        }
        self.tell_owner(partition, Input::Advance { partition })?;
        // A member that does not lead can't; then it writes the same snapshot anew.
        Ok(self.source.executors.freeze(partition, Freshness::Local, FREEZE_MAX).unwrap_or(frozen))
    }

    fn tell_owner(&self, partition: u16, input: Input) -> Result<()> {
        let executors = &self.source.executors;
        executors.tell(executors.owner_of(partition), input).context("the executor is gone")
    }
}

/// A limit on the write rate, which keeps the log's sync latency low.
struct RateLimiter<'a> {
    bytes_per_second: u64,
    stop: &'a StopSignal,
    started: Instant,
    spent: u64,
}

impl<'a> RateLimiter<'a> {
    fn new(config: &SnapshotConfig, stop: &'a StopSignal) -> RateLimiter<'a> {
        RateLimiter { bytes_per_second: config.bytes_per_second, stop, started: clock::now(), spent: 0 }
    }

    /// Waits until so much more may have been written; an error: the node stops.
    fn spend(&mut self, bytes: u64) -> io::Result<()> {
        self.spent += bytes;
        let due_us = (self.spent * 1_000_000).checked_div(self.bytes_per_second).unwrap_or(0);
        if self.stop.wait_until(self.started + Duration::from_micros(due_us)) {
            return Err(io::Error::other("the node stops"));
        }
        Ok(())
    }
}

/// A handle for requesting snapshots.
#[derive(Clone)]
pub struct SnapshotTrigger(pub Sender<Request>);

impl SnapshotTrigger {
    /// Takes a snapshot of every partition and waits for it. The outer error means that the node is stopping.
    pub fn take(&self) -> Result<Result<SnapshotReport, String>> {
        let (reply, taken) = crossbeam::channel::bounded(1);
        self.0.send(Request::Take(reply)).ok().context("the snapshot thread is gone")?;
        taken.recv().context("the snapshot thread is gone")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::{replication, snapshot_files::SnapshotDirectory};
    use crossbeam::channel::bounded;
    use tollgate_cluster::{
        consensus::GROUP,
        disk::{Disk, FaultyDisk},
        log::{self, LogConfig},
        replica::Position,
    };
    use tollgate_schema::catalog::Catalog;
    use tollgate_storage::Store;

    const DIRECTORY: &str = "/snapshots";
    const HOUR: Duration = Duration::from_secs(3_600);
    const SEGMENT_BYTES: u64 = 4 << 20;

    /// Those of a new node with one partition, and what they ask of its log.
    fn snapshots(disk: &Arc<FaultyDisk>, config: Config) -> (Snapshots, Receiver<log_thread::Request>) {
        disk.create_dir(Path::new(DIRECTORY)).expect("a directory");
        let no_spares = LogConfig { spares_at_open: 0, segment_bytes: SEGMENT_BYTES, ..LogConfig::default() };
        let mut opened = log::open(disk.clone(), Path::new("/log"), no_spares).expect("an empty log");
        let (log, requests) = bounded(0);
        let (replication, executors) = replication::tests::alone(opened.take_group(GROUP), log);
        let source = SnapshotSource {
            replication,
            spares: opened.writer.spare_maker(),
            config: Arc::new(Config { partitions: 1, ..config }),
            executors,
            board: Arc::default(),
        };
        let place = SnapshotDirectory {
            disk: disk.clone(),
            path: DIRECTORY.into(),
            database: Default::default(),
            legacy: Arc::default(),
        };
        let files = SnapshotFiles::new(place, vec![None]);
        (
            Snapshots {
                source,
                stop: Arc::default(),
                files,
                growth: Growth::new(0),
                seal: None,
                peak_row_bytes: 0,
            },
            requests,
        )
    }

    fn leaving_free(bytes: u64) -> Config {
        let mut config = Config { data_dir: std::env::temp_dir(), ..Config::default() };
        config.limits.disk_free_bytes = bytes;
        config
    }

    #[test]
    fn a_spare_waits_when_its_time_is_up_and_is_given_up_when_the_disk_fills() {
        let (mut snapshots, _) = snapshots(&Arc::new(FaultyDisk::new(1)), leaving_free(0));
        let spare = snapshots.make_spares(None, 0, clock::now());
        assert_eq!(spare.as_ref().map(log::NewSpare::missing_bytes), Some(SEGMENT_BYTES));
        snapshots.source.config = Arc::new(leaving_free(u64::MAX));
        assert!(snapshots.make_spares(spare, 0, clock::now()).is_none());
    }

    #[test]
    fn spares_are_filled_as_the_log_grows_and_at_once_when_it_rests() {
        let disk = Arc::new(FaultyDisk::new(1));
        let ((snapshots, _), mut spare) = (snapshots(&disk, leaving_free(0)), None);
        let filled_kib = [9_000, 1, 1_024, 1_024, 9_000, 1, 0].map(|grown_kib: u64| {
            let before_bytes = snapshots.appended_bytes();
            snapshots.source.board.log.lock().stats.appended_bytes += grown_kib << 10;
            spare = snapshots.make_spares(spare.take(), before_bytes, clock::now() + HOUR);
            let log = Path::new("/log");
            let names =
                disk.list(log).expect("it is there").into_iter().filter(|name| name.starts_with("spare-"));
            names.map(|name| disk.read(&log.join(name)).expect("it is there").len() >> 10).sum::<usize>()
        });
        assert_eq!(filled_kib, [0, 512, 2_560, 4_608, 8_192, 8_192, 16_384]);
        assert!(spare.is_none() && snapshots.source.spares.is_full());
    }

    /// Writes a snapshot of an empty partition; how often the log was synced for it, none of its files being
    /// there.
    fn syncs_before_a_snapshot(durability: Durability) -> usize {
        let (disk, directory) = (Arc::new(FaultyDisk::new(1)), Path::new(DIRECTORY));
        let (mut snapshots, requests) = snapshots(&disk, Config { durability, ..Config::default() });
        let seen = disk.clone();
        let log_thread = std::thread::spawn(move || {
            let mut syncs = 0;
            for request in requests {
                let log_thread::Request::Sync(done) = request else { panic!("nothing is appended") };
                assert_eq!(seen.list(directory).expect("it is there"), Vec::<String>::new());
                syncs += 1;
                done.send(()).expect("somebody waits");
            }
            syncs
        });
        let frozen = PositionedSnapshot {
            partition: 0,
            position: Position { term: 2, index: 2 },
            timestamp_us: 0,
            rows: Store::new(Arc::new(Catalog::default())).freeze(),
        };
        snapshots.write_one(frozen).expect("a snapshot");
        assert_eq!(disk.list(directory).expect("it is there").len(), 1);
        drop(snapshots);
        log_thread.join().expect("no panic")
    }

    /// Or a power cut could leave it behind the end of the log.
    #[test]
    fn the_log_is_durable_before_a_snapshot_of_it_is_written() {
        assert_eq!(syncs_before_a_snapshot(Durability::Async), 1);
        assert_eq!(syncs_before_a_snapshot(Durability::Sync), 0, "it always is");
    }

    /// The log stays for the snapshot before, so what counts is what came since the last one was begun.
    #[test]
    fn the_log_that_no_snapshot_holds_is_what_calls_for_the_next() {
        let mut growth = Growth::new(70);
        assert_eq!(growth.behind(5), 75, "what was found at the start counts");
        growth.taken(20);
        assert_eq!(growth.behind(25), 5, "what came while it was written counts for the next");
        assert_eq!(growth.behind(120), 100);
    }
}
