//! The snapshot thread: when the log has grown enough, or when asked, it writes every partition's frozen rows
//! to disk, then lets the log go that the snapshot before them made needless. Executors give it a few
//! pointers and go on.

use super::{
    executor::Input,
    executors::{Executors, FREEZE_MAX},
    log_thread,
    memory_provider::MemoryProvider,
    recover,
    status_board::StatusBoard,
    thread::{join, spawn},
};
use crate::{
    config::{Config, Durability, SnapshotConfig},
    os::{clock, stop::Stop, threads::lower_priority, usage},
};
use anyhow::{Context, Result};
use bytes::Bytes;
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender};
use serde::Serialize;
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tollgate_cluster::{
    disk::{self, Disk},
    log::{SnapshotMeta, SpareMaker},
    replica::Position,
    snapshot::{self, Kept, Snapshot, SnapshotError, SnapshotHead, SnapshotWriter},
};
use tollgate_engine::partition::FrozenAt;
use tollgate_schema::store::TableMemory;

/// Asks for a snapshot now; the outcome comes back.
pub enum Request {
    Take(Sender<Result<SnapshotReport, String>>),
    Stop,
}

/// A snapshot of every partition.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct SnapshotReport {
    pub bytes: u64,
    pub ms: u64,
}

/// Its thread's handle.
pub(crate) struct SnapshotThread {
    requests: Sender<Request>,
    stop: Arc<Stop>,
    thread: JoinHandle<()>,
}

/// Whose partitions it writes.
pub(crate) struct SnapshotSource {
    pub(crate) config: Arc<Config>,
    pub(crate) executors: Executors,
    pub(crate) board: Arc<StatusBoard>,
}

/// What it works on.
pub(crate) struct SnapshotFiles {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) directory: PathBuf,
    /// By partition.
    pub(crate) kept: Vec<Kept>,
    pub(crate) spares: SpareMaker,
    pub(crate) log: Sender<log_thread::Request>,
}

/// How much log there is that no snapshot holds.
#[derive(Clone, Copy)]
pub(crate) struct Growth {
    /// Found when the node started.
    found_bytes: u64,
    /// Bytes that had been appended when the last snapshot was begun.
    mark_bytes: u64,
}

impl Growth {
    pub(crate) fn new(found_bytes: u64) -> Growth {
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
    stop: Arc<Stop>,
    files: SnapshotFiles,
    growth: Growth,
}

/// How often the log's growth is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(500);

impl SnapshotThread {
    /// `sender`: who else asks it has the same.
    pub(crate) fn start(
        source: SnapshotSource,
        files: SnapshotFiles,
        growth: Growth,
        (sender, requests): (Sender<Request>, Receiver<Request>),
    ) -> Result<SnapshotThread> {
        // Whatever ended the last process left it.
        snapshot::remove_unfinished(&*files.disk, &files.directory)?;
        let stop = Arc::new(Stop::default());
        let mut snapshots = Snapshots { source, stop: stop.clone(), files, growth };
        let thread = spawn("snapshot", move || {
            lower_priority();
            snapshots.run(&requests);
            Ok(())
        })?;
        Ok(SnapshotThread { requests: sender, stop, thread })
    }

    /// Whatever it writes may be given up: the log has it all.
    pub(crate) fn ask_to_stop(&self) {
        self.stop.stop();
        let _ = self.requests.send(Request::Stop);
    }

    /// Waits for its end.
    pub(crate) fn stop(self, deadline: Instant) {
        self.ask_to_stop();
        join(self.thread, deadline);
    }
}

impl Snapshots {
    fn run(&mut self, requests: &Receiver<Request>) {
        loop {
            let before_bytes = self.appended_bytes();
            match requests.recv_timeout(LOOK_EVERY) {
                Ok(Request::Stop) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(Request::Take(reply)) => {
                    // Whoever asked may have gone.
                    let _ = reply.send(self.take().map_err(|error| format!("{error:#}")));
                }
                Err(RecvTimeoutError::Timeout) => {
                    let behind = self.growth.behind(self.appended_bytes());
                    if behind > self.source.config.snapshot.log_bytes && self.take().is_err() {
                        tracing::warn!("the log grows on until a snapshot succeeds");
                    }
                }
            }
            self.make_spares(before_bytes);
        }
    }

    /// Segments that the log will go on in. Without them the log thread makes its own, and calls wait for it;
    /// so a disk without room for more is no trouble yet, and is left to those who write.
    ///
    /// To make one slows the log's syncs. So a node that has written much makes all that it keeps while it is
    /// idle: while no more than `before_bytes` are appended.
    fn make_spares(&self, before_bytes: u64) {
        let spares = &self.files.spares;
        let is_idle = || before_bytes > spares.segment_bytes() / 2 && self.appended_bytes() == before_bytes;
        let is_wanted = || spares.wanted() || is_idle() && !spares.is_full();
        while is_wanted() && !self.stop.is_stopped() && self.has_room_for(spares.segment_bytes()) {
            let mut pace = Pace::new(&self.source.config.snapshot, &self.stop);
            if let Err(error) = spares.make(&mut |bytes| pace.spend(bytes)) {
                if !self.stop.is_stopped() {
                    let error = &error as &dyn std::error::Error;
                    let reason = error.source().unwrap_or(error);
                    tracing::warn!("a spare log segment could not be made, the log makes its own: {reason}");
                }
                return;
            }
        }
    }

    /// Whether the disk has so much beyond what is left alone.
    fn has_room_for(&self, bytes: u64) -> bool {
        let config = &self.source.config;
        let free_bytes = usage::disk_free_bytes(&config.data_dir);
        free_bytes.saturating_sub(config.limits.disk_free_bytes) > bytes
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
        let SnapshotSource { config, board, .. } = &self.source;
        let memory = MemoryProvider { config: config.clone(), board: board.clone() };
        let mut bytes = 0;
        for partition in 0..config.partitions {
            // From the freeze on, the executor copies each page it writes to that the snapshot still has.
            memory.provide(partition, TableMemory::copied_bytes);
            let view = self.source.executors.freeze_one(partition, FREEZE_MAX)?;
            bytes += self.write_one(view)?;
        }
        Ok(bytes)
    }

    fn write_one(&mut self, frozen: FrozenAt) -> Result<u64> {
        let frozen = self.at_its_own_position(frozen)?;
        self.sync_log()?;
        let partition = frozen.partition;
        let mut pace = Pace::new(&self.source.config.snapshot, &self.stop);
        let mut spend = |bytes| pace.spend(bytes);
        let SnapshotFiles { disk, directory, kept, .. } = &mut self.files;
        let written = write(disk, directory, frozen, clock::wall_us(), &mut spend)?;
        let snapshot = written.head.meta;
        let cut = kept[usize::from(partition)].finished(&**disk, directory, snapshot.clone())?;
        self.tell_owner(partition, Input::Compact { partition, snapshot, cut })?;
        Ok(written.file_bytes)
    }

    /// Makes the log durable as far as the view goes (invariant 24): with async durability a power cut could
    /// else leave a snapshot of blocks that the log has lost.
    fn sync_log(&self) -> Result<()> {
        if self.source.config.durability == Durability::Async {
            let (done, synced) = crossbeam::channel::bounded(1);
            let asked = self.files.log.send(log_thread::Request::Sync(done));
            asked.ok().and_then(|()| synced.recv().ok()).context("the log thread is gone")?;
        }
        Ok(())
    }

    /// The view, or a later one if the partition has not changed since its last snapshot. At the same
    /// position it would only take that snapshot's place, and the log would have to stay for the one before:
    /// an idle partition would keep the log of all for ever.
    fn at_its_own_position(&self, frozen: FrozenAt) -> Result<FrozenAt> {
        let partition = frozen.partition;
        if self.files.kept[usize::from(partition)].newest_index() != Some(frozen.position.index) {
            return Ok(frozen);
        }
        self.tell_owner(partition, Input::Advance { partition })?;
        // A member that does not lead can't; then it writes the same snapshot anew.
        Ok(self.source.executors.freeze_one(partition, FREEZE_MAX).unwrap_or(frozen))
    }

    fn tell_owner(&self, partition: u16, input: Input) -> Result<()> {
        let executors = &self.source.executors;
        executors.tell(executors.owner_of(partition), input).context("the executor is gone")
    }
}

/// Writes a view as a snapshot file, whole and durable.
pub fn write(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    frozen: FrozenAt,
    created_us: i64,
    pace: &mut disk::Pace<'_>,
) -> Result<Snapshot, SnapshotError> {
    let Position { index, term } = frozen.position;
    let head = SnapshotHead {
        group: u32::from(frozen.partition),
        meta: SnapshotMeta { index, term, members: frozen.members },
        created_us,
        state_us: frozen.timestamp_us,
        manifest: Bytes::from(recover::manifest(frozen.rows.catalog())),
    };
    let mut writer = SnapshotWriter::create(disk.clone(), directory, &head, pace)?;
    frozen.rows.write(&mut |kind, section| {
        writer.section(kind)?;
        writer.write(section)
    })?;
    // Frees the pages that the executor has replaced since.
    drop(frozen.rows);
    writer.finish()
}

/// Spreads writing over time, so that the log's syncs stay quick.
struct Pace<'a> {
    bytes_per_second: u64,
    stop: &'a Stop,
    started: Instant,
    spent: u64,
}

impl<'a> Pace<'a> {
    fn new(config: &SnapshotConfig, stop: &'a Stop) -> Pace<'a> {
        Pace { bytes_per_second: config.bytes_per_second, stop, started: clock::now(), spent: 0 }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::executor::ExecutorMailbox;
    use crossbeam::channel::bounded;
    use tollgate_cluster::{
        disk::FaultyDisk,
        log::{self, LogConfig, Membership},
    };
    use tollgate_schema::{catalog::Catalog, store::Store};

    /// Writes a snapshot of an empty partition; how often the log was synced for it, none of its files being
    /// there.
    fn syncs_before_a_snapshot(durability: Durability) -> usize {
        let (disk, directory) = (Arc::new(FaultyDisk::new(1)), Path::new("/snapshots"));
        disk.create_dir(directory).expect("a directory");
        let no_spares = LogConfig { spares_at_open: 0, ..LogConfig::default() };
        let opened = log::open(disk.clone(), Path::new("/log"), no_spares).expect("an empty log");
        let mailbox = Arc::new(ExecutorMailbox::new(Arc::default()));
        let source = SnapshotSource {
            config: Arc::new(Config { partitions: 1, durability, ..Config::default() }),
            executors: Executors::new(vec![mailbox], 1),
            board: Arc::default(),
        };
        let (log, requests) = bounded(0);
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
        let files = SnapshotFiles {
            disk: disk.clone(),
            directory: directory.to_path_buf(),
            kept: vec![Kept::recovered(0, None)],
            spares: opened.writer.spare_maker(),
            log,
        };
        let mut snapshots = Snapshots { source, stop: Arc::default(), files, growth: Growth::new(0) };
        let frozen = FrozenAt {
            partition: 0,
            position: Position { term: 1, index: 1 },
            timestamp_us: 0,
            members: Membership::of_voters(&[1]),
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
