//! A simulated node. It runs the server's engine, consensus, log and recovery code, with explicit steps in
//! place of threads.

use super::{clock::Clock, disk_tier::SimulatedTier, snapshot_corruption};
use bytes::Bytes;
use rand::{RngExt as _, rngs::SmallRng};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};
use tollgate_cluster::{
    consensus::{Actions, Consensus, GROUP, LogEvent, MemberConfig, Now},
    faulty_disk::{CrashRetention, FaultyDisk},
    log::{self, LogBatch, LogConfig, LogError, LogWriter},
};
use tollgate_config::ClusterConfig;
use tollgate_disk::Disk;
use tollgate_engine::{
    call::{Arrival, Batch, PartitionId, ReplySink, Target},
    engine::{Engine, Freshness},
    failure::FailedCall,
    high_watermarks::HighWatermarks,
    job::Job,
    partition::{PositionedSnapshot, Publish},
    submission::Submission,
};
use tollgate_node::{
    calls::volt::SystemError,
    runtime::{
        recover::Recovery,
        recovery_progress::RecoveryProgress,
        snapshot_files::{SnapshotDirectory, SnapshotFiles},
    },
};
use tollgate_registry::{Registry, SharedRegistry};
use tollgate_schema::{
    codec::{frame, response::Response},
    ring::Ring,
    value::Value,
};

pub(super) const PARTITIONS: u16 = 3;
pub(super) const LOG: &str = "/data/log";
pub(super) const SNAPSHOTS: &str = "/data/snapshots";
const FETCHED: &str = "/data/snapshots/fetched.part";

/// A reply to a client: the operation number, VoltDB status code and scalar result.
pub(super) type Reply = (i64, i8, Option<i64>);

/// A sink for the replies of one incarnation of a member, that is, from one start until the next crash.
#[derive(Default)]
pub(super) struct Inbox {
    replies: Mutex<Vec<Reply>>,
    /// Number of retries that received a stored response.
    pub(super) repeated: AtomicU64,
}

impl ReplySink for Inbox {
    fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, arrivals: &[Arrival]) {
        let calls: u32 = arrivals.iter().map(|arrival| arrival.calls).sum();
        let mut replies = self.replies.lock().expect("the lock is not poisoned");
        let mut rest = &frames[..];
        let before = replies.len();
        let status_of = |failure| SystemError::from(failure).status.code();

        replies.extend(failed.into_iter().map(|(call, failure)| (call, status_of(failure), None)));
        while let Ok(frame::Frame::Whole { body, rest: after }) = frame::split(rest) {
            let response = Response::read(body).expect("valid response");
            let table = response
                .tables
                .iter()
                .next()
                .map(|table| table.expect("valid table").to_values().expect("valid rows"));
            let result = table.map(|rows| match rows[0][0] {
                Value::BigInt(number) => number,
                ref other => panic!("expected a BIGINT, got {other:?}"),
            });
            replies.push((response.handle, response.status.code(), result));
            rest = after;
        }

        assert_eq!(replies.len() - before, calls as usize, "expected one reply per call");
    }

    fn on_duplicate(&self, _handle: i64) {
        self.repeated.fetch_add(1, Ordering::Relaxed);
    }
}

/// A cluster member, which may be running or down.
pub(super) struct Member {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) disk: FaultyDisk,
    pub(super) clock: Clock,
    /// End of the current process pause.
    pub(super) paused_until_us: i64,
    /// End of the current disk stall.
    pub(super) stalled_until_us: i64,
    /// Crash counter. Events addressed to an earlier incarnation are dropped.
    pub(super) incarnation: u32,
    pub(super) up: Option<Running>,
    registry: Arc<Registry>,
    ring: Arc<Ring>,
    /// Snapshots that recovery cannot fall back on.
    corrupted: BTreeSet<PathBuf>,
}

/// Read snapshots waiting to be processed by a simulated background thread.
#[derive(Default)]
struct SnapshotQueue(Arc<Mutex<Vec<PositionedSnapshot>>>);

impl SnapshotQueue {
    fn publish(&self) -> Publish {
        let queue = self.0.clone();
        Arc::new(move |view| queue.lock().expect("the lock is not poisoned").push(view))
    }

    fn take(&self) -> Vec<PositionedSnapshot> {
        std::mem::take(&mut *self.0.lock().expect("the lock is not poisoned"))
    }
}

/// The in-memory state of a running member.
pub(super) struct Running {
    pub(super) engine: Engine,
    /// The procedures that the engine currently runs.
    procedures: Arc<SharedRegistry>,
    /// Jobs that hold their partitions until the next tick, while other work and log events go on.
    slow_jobs: Vec<Job>,
    pub(super) consensus: Consensus,
    /// Pending consensus output: appends for the log, events for the engine, and network requests for
    /// `World`.
    pub(super) actions: Actions,
    writer: LogWriter,
    /// Whether a log write is in flight.
    pub(super) disk_busy: bool,
    pub(super) inbox: Arc<Inbox>,
    pub(super) high_watermarks: Arc<HighWatermarks>,
    to_write: SnapshotQueue,
    disk_tier: SimulatedTier,
    to_compare: SnapshotQueue,
    pub(super) snapshots: SnapshotFiles,
    /// Number of corrupt snapshots skipped at startup.
    pub(super) snapshots_rejected: u64,
}

impl Running {
    /// Binds the procedures to the stored rules, which recovery, replication or a rollback may have changed.
    pub(super) fn sync_registry(&mut self) {
        if let Some(partition) = self.engine.partition_mut(0) {
            partition.sync_registry(&self.procedures);
        }
    }

    /// Finishes the slow jobs, newest first, and runs the work that waited for them.
    pub(super) fn finish_jobs(&mut self, now_us: i64) {
        while let Some(mut job) = self.slow_jobs.pop() {
            self.engine.finish(&mut job);
            self.engine.flush(&mut self.consensus, false);
        }

        self.engine.catch_up().expect("committed entries are valid");
        self.engine.run_queued(now_us);
    }
}

impl Member {
    pub(super) fn new(id: u64, seed: u64, registry: Arc<Registry>, ring: Arc<Ring>) -> Member {
        Member {
            id,
            name: format!("node-{id}"),
            disk: FaultyDisk::new(seed),
            clock: Clock::skewed(0),
            paused_until_us: 0,
            stalled_until_us: 0,
            incarnation: 0,
            up: None,
            registry,
            ring,
            corrupted: BTreeSet::new(),
        }
    }

    /// Gives a stopped member an empty disk and a new member ID.
    pub(super) fn wipe(&mut self, id: u64) {
        self.id = id;
        self.disk = FaultyDisk::new(id);
        self.corrupted = BTreeSet::new();
    }

    /// Recovers from the disk, as the server does.
    ///
    /// # Panics
    ///
    /// Panics if recovery fails. Every injected fault must be recoverable.
    pub(super) fn start(&mut self, seed: u64) {
        assert!(self.up.is_none());

        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let config = LogConfig {
            segment_bytes: 64 << 10,
            spares_at_open: 0,
            spares_max: 1,
            replicated_group: Some(GROUP),
            ..LogConfig::default()
        };

        let mut opened = log::open(disk.clone(), Path::new(LOG), config)
            .unwrap_or_else(|error| panic!("member {} cannot open its log: {error}", self.id));
        let disk_tier =
            SimulatedTier::new(&self.disk, self.registry.catalog(), seed ^ u64::from(self.incarnation) << 32);
        let recovery = Recovery {
            partitions: PARTITIONS,
            initial: self.registry.catalog().clone(),
            snapshots: SnapshotDirectory {
                disk,
                path: SNAPSHOTS.into(),
                database: Default::default(),
                tier: disk_tier.tier.clone(),
            },
            progress: &RecoveryProgress::default(),
        };

        let log = opened.take_group(GROUP);
        let mut state = recovery
            .run(&log, log.committed_index())
            .unwrap_or_else(|error| panic!("member {} cannot recover: {error:#}", self.id));

        // A small entry cache often forces the leader to read entries for followers back from disk.
        let config = MemberConfig {
            member: self.id,
            name: self.name.clone(),
            recent_bytes_max: 4 << 10,
            election_timeout_ms: ClusterConfig::default().election_timeout_ms,
            seed,
        };

        let mut consensus = Consensus::new(config, log).expect("valid log");
        state.snapshots.report(&mut consensus);

        let to_compare = SnapshotQueue::default();
        let high_watermarks = Arc::new(HighWatermarks::new(PARTITIONS));
        for partition in &mut state.partitions {
            partition.digest_publisher = Some(to_compare.publish());
            partition.attach_high_watermarks(high_watermarks.clone());
        }

        let procedures = Arc::new(SharedRegistry::from(self.registry.clone()));
        self.up = Some(Running {
            engine: Engine::new(procedures.clone(), self.ring.clone(), state.partitions),
            procedures,
            slow_jobs: Vec::new(),
            consensus,
            actions: Actions::default(),
            writer: opened.writer,
            disk_busy: false,
            inbox: Arc::default(),
            high_watermarks,
            to_write: SnapshotQueue::default(),
            disk_tier,
            to_compare,
            snapshots: state.snapshots,
            snapshots_rejected: state.report.snapshots_refused,
        });

        self.pump(false);
        self.write_log().expect("no disk faults are injected");
    }

    /// Kills the process. `retention` determines which unsynced writes survive.
    pub(super) fn crash(&mut self, retention: CrashRetention, seed: u64) {
        // Replace the disk first, because a killed process does not remove its unfinished files.
        self.disk = self.disk.after_crash(retention, seed);
        self.up = None;
        self.incarnation += 1;
    }

    /// Corrupts the newest snapshot of a random partition, provided that recovery remains possible. The
    /// member must be down.
    pub(super) fn corrupt_snapshot(&mut self, rng: &mut SmallRng) {
        let partition = rng.random_range(0..PARTITIONS);
        let kind = snapshot_corruption::KINDS[rng.random_range(0..4)];
        let _ = snapshot_corruption::corrupt_newest(&self.disk, partition, &mut self.corrupted, kind, rng);
    }

    pub(super) fn call(&mut self, batch: &Batch, now_us: i64) {
        let up = self.up.as_mut().expect("the member is running");
        up.engine.run(std::slice::from_ref(batch), self.clock.node_us(now_us));
    }

    /// Like [`Member::call`], but simulates an executor that is slow to finish its job.
    pub(super) fn call_slowly(&mut self, batch: Batch, now_us: i64) {
        let up = self.up.as_mut().expect("the member is running");
        up.engine.submit(Submission::new(batch, &self.registry, &self.ring, false));
        let mut job = up.engine.new_job();
        if up.engine.assign(&mut job, true) {
            job.run(self.clock.node_us(now_us)).expect("committed entries are valid");
            up.slow_jobs.push(job);
        }
    }

    /// Checks the clock, and returns whether rows may expire.
    pub(super) fn check_clock(&mut self, now_us: i64) -> bool {
        self.up.as_mut().is_some_and(|up| self.clock.check(now_us, &mut up.consensus, &up.engine))
    }

    /// Updates the member's clocks and returns its state, or `None` if it is down or paused.
    pub(super) fn running_at(&mut self, now_us: i64) -> Option<&mut Running> {
        if now_us < self.paused_until_us {
            return None;
        }

        let up = self.up.as_mut()?;
        up.consensus.set_time(Now { monotonic_us: now_us as u64, wall_us: self.clock.node_us(now_us) });
        Some(up)
    }

    /// Runs all work that needs no disk I/O, and returns the log events delivered to the engine. If
    /// `is_behind` is set, the events stay queued to simulate a lagging executor.
    pub(super) fn pump(&mut self, is_behind: bool) -> Vec<LogEvent> {
        let up = self.up.as_mut().expect("the member is running");
        up.consensus.poll(&mut up.actions);

        let events = if is_behind { Vec::new() } else { std::mem::take(&mut up.actions.events) };
        for event in events.iter() {
            up.engine.handle_event(event).unwrap_or_else(|error| panic!("member {}: {error}", self.id))
        }

        // Allow fewer rounds (log entries) in flight than the server does, so that the engine often has to
        // keep adding transactions to its open blocks before it can propose them.
        let has_capacity = up.engine.rounds_in_flight() < 2;
        up.engine.flush(&mut up.consensus, has_capacity);
        for view in up.to_compare.take() {
            up.consensus.publish_digest(view.digest()).expect("replicas match at the same log position");
        }

        up.consensus.poll(&mut up.actions);
        events
    }

    /// Runs one step of the log thread: a group commit of all pending appends.
    pub(super) fn write_log(&mut self) -> Result<(), LogError> {
        let up = self.up.as_mut().expect("the member is running");
        up.disk_busy = false;
        let batch = LogBatch { groups: std::mem::take(&mut up.actions.appends) };
        up.writer.append(&batch)?;
        up.consensus.persisted(batch.ready_number());
        Ok(())
    }

    /// Requests read snapshots to write to disk. They are published once their data is committed.
    pub(super) fn freeze(&mut self, target: Target) {
        let up = self.up.as_mut().expect("the member is running");
        up.engine.freeze(&mut up.consensus, target, Freshness::Local, &up.to_write.publish());
    }

    /// Runs one step of the snapshot thread: writes the published read snapshots and allows log compaction.
    /// Returns the number of files written.
    pub(super) fn write_snapshots(&mut self) -> anyhow::Result<u32> {
        let up = self.up.as_mut().expect("the member is running");
        let mut written = 0;
        for view in up.to_write.take() {
            let members = up.consensus.members_at(view.position.index).clone();
            let partition = view.partition;
            let install = |flush| up.disk_tier.to_install.push((partition, flush));
            up.snapshots.write(view, members, 0, &mut |_| Ok(()), install)?;
            up.snapshots.report(&mut up.consensus);
            up.consensus.poll(&mut up.actions);
            written += 1;
        }

        up.disk_tier.step(&mut up.engine)?;
        Ok(written)
    }

    /// Returns the names and contents of the files to send to a lagging member.
    pub(super) fn newest_snapshot(&self, partition: PartitionId) -> Option<Vec<(PathBuf, Bytes)>> {
        let directory = &self.up.as_ref()?.snapshots.directory;
        let name = directory.newest_name(partition).ok()?;
        let mut files = vec![(FETCHED.into(), self.disk.read(&directory.path.join(&name)).ok()?)];
        for file in directory.tier.files_of(&name).ok()? {
            let path = directory.tier.files.path(partition.into(), file.id);
            files.push((path.clone(), self.disk.read(&path).ok()?));
        }

        Some(files)
    }

    /// Installs a snapshot fetched from another member. The engine must have processed all log events.
    pub(super) fn adopt(
        &mut self,
        partition: PartitionId,
        index: u64,
        files: &[(PathBuf, Bytes)],
    ) -> anyhow::Result<()> {
        let up = self.up.as_mut().expect("the member is running");
        for (path, bytes) in files {
            let file = self.disk.open(path).or_else(|_| self.disk.create(path))?;
            file.set_len(bytes.len() as u64)?;
            file.write_at(0, bytes)?;
            file.sync()?;
        }

        self.disk.sync_dir(Path::new(SNAPSHOTS))?;
        let state = up.snapshots.adopt(partition, index, Path::new(FETCHED))?;
        up.engine.install(partition, Box::new(state)).expect("the snapshot installs");
        up.snapshots.report(&mut up.consensus);

        // The log no longer reaches back to the older snapshots, so they cannot serve as fallbacks.
        self.corrupted.extend(self.disk.files().into_iter().filter(|file| file.starts_with(SNAPSHOTS)));
        Ok(())
    }

    pub(super) fn take_replies(&mut self) -> Vec<Reply> {
        self.up
            .as_mut()
            .map(|up| std::mem::take(&mut *up.inbox.replies.lock().expect("the lock is not poisoned")))
            .unwrap_or_default()
    }

    pub(super) fn serves(&self) -> bool {
        self.up.as_ref().is_some_and(|up| up.engine.is_serving())
    }

    pub(super) fn registry(&self) -> &Registry {
        &self.registry
    }
}
