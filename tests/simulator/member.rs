//! One node of the simulation: the server's engine, consensus, log and recovery, with the threads' work done
//! step by step.

use super::{clock::Clock, damage};
use bytes::Bytes;
use rand::{Rng as _, rngs::SmallRng};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};
use tollgate_cluster::{
    consensus::{Actions, Consensus, DEFAULT_ELECTION_TIMEOUT_MS, GROUP, LogEvent, MemberConfig, Now},
    disk::{CrashRetention, Disk, FaultyDisk},
    log::{self, LogBatch, LogConfig, LogError, LogWriter},
};
use tollgate_engine::{
    call::{Arrival, Batch, PartitionId, ReplySink, Target},
    engine::{Engine, Freshness},
    failure::FailedCall,
    high_watermarks::HighWatermarks,
    partition::{PositionedSnapshot, Publish},
};
use tollgate_node::{
    calls::volt::SystemError,
    runtime::{
        recover::Recovery,
        recovery_progress::RecoveryProgress,
        snapshot_files::{SnapshotDirectory, SnapshotFiles},
    },
};
use tollgate_registry::Registry;
use tollgate_schema::{
    codec::{frame, response::Response},
    ring::Ring,
    value::Value,
};

pub(super) const PARTITIONS: u16 = 2;
pub(super) const LOG: &str = "/data/log";
pub(super) const SNAPSHOTS: &str = "/data/snapshots";

/// A reply as a client gets it: the operation's number, its VoltDB status, the scalar answer.
pub(super) type Reply = (i64, i8, Option<i64>);

/// Collects replies of one life of a member.
#[derive(Default)]
pub(super) struct Inbox {
    replies: Mutex<Vec<Reply>>,
    /// Calls that were answered from what is stored.
    pub(super) repeated: AtomicU64,
}

impl ReplySink for Inbox {
    fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, arrivals: &[Arrival]) {
        let calls: u32 = arrivals.iter().map(|arrival| arrival.calls).sum();
        let mut replies = self.replies.lock().expect("one thread");
        let mut rest = &frames[..];
        let before = replies.len();
        let status_of = |failure| SystemError::from(failure).status.code();
        replies.extend(failed.into_iter().map(|(call, failure)| (call, status_of(failure), None)));
        while let Ok(frame::Frame::Whole { body, rest: after }) = frame::split(rest) {
            let response = Response::read(body).expect("a good response");
            let table = response.tables.iter().next().map(|t| t.expect("a table").to_values().expect("rows"));
            let answer = table.map(|rows| match rows[0][0] {
                Value::BigInt(v) => v,
                ref other => panic!("{other:?} is no scalar"),
            });
            replies.push((response.handle, response.status.code(), answer));
            rest = after;
        }
        assert_eq!(replies.len() - before, calls as usize, "as many replies as calls");
    }

    fn repeated(&self, _handle: i64) {
        self.repeated.fetch_add(1, Ordering::Relaxed);
    }
}

/// A member, up or down.
pub(super) struct Member {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) disk: FaultyDisk,
    pub(super) clock: Clock,
    /// Until then its process does not run, and until then its disk does not answer.
    pub(super) paused_until_us: i64,
    pub(super) stalled_until_us: i64,
    /// Grows with every crash: what was meant for an earlier life is void.
    pub(super) life: u32,
    pub(super) up: Option<Up>,
    registry: Arc<Registry>,
    ring: Arc<Ring>,
    /// Snapshots that recovery can't fall back on.
    damaged: BTreeSet<PathBuf>,
}

/// Views that wait for a thread that reads them.
#[derive(Default)]
struct Views(Arc<Mutex<Vec<PositionedSnapshot>>>);

impl Views {
    fn publish(&self) -> Publish {
        let views = self.0.clone();
        Arc::new(move |view| views.lock().expect("one thread").push(view))
    }

    fn take(&self) -> Vec<PositionedSnapshot> {
        std::mem::take(&mut *self.0.lock().expect("one thread"))
    }
}

/// What a running member has.
pub(super) struct Up {
    pub(super) core: Engine,
    pub(super) consensus: Consensus,
    /// Its appends wait for the log, its events for the engine, the rest for the world.
    pub(super) actions: Actions,
    writer: LogWriter,
    /// A log write is under way.
    pub(super) disk_busy: bool,
    pub(super) inbox: Arc<Inbox>,
    pub(super) high_watermarks: Arc<HighWatermarks>,
    to_write: Views,
    to_compare: Views,
    pub(super) snapshots: SnapshotFiles,
    /// Snapshots that were passed over when it started.
    pub(super) snapshots_refused: u64,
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
            life: 0,
            up: None,
            registry,
            ring,
            damaged: BTreeSet::new(),
        }
    }

    /// While it is down it gets an empty disk, and with it another member id.
    pub(super) fn wipe(&mut self, id: u64) {
        (self.id, self.disk, self.damaged) = (id, FaultyDisk::new(id), BTreeSet::new());
    }

    /// Recovers from the disk, as the server does.
    ///
    /// # Panics
    /// If it can't: no fault here may damage what was durable.
    pub(super) fn start(&mut self, seed: u64) {
        assert!(self.up.is_none());
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let config = LogConfig {
            segment_bytes: 64 << 10,
            spares_at_open: 0,
            spares_kept: 1,
            replicated_group: Some(GROUP),
            ..LogConfig::default()
        };
        let mut opened = log::open(disk.clone(), Path::new(LOG), config)
            .unwrap_or_else(|e| panic!("member {} cannot open its log: {e}", self.id));
        let recovery = Recovery {
            partitions: PARTITIONS,
            initial: self.registry.catalog().clone(),
            snapshots: SnapshotDirectory {
                disk,
                path: SNAPSHOTS.into(),
                database: Default::default(),
                legacy: Arc::default(),
            },
            progress: &RecoveryProgress::default(),
        };
        let log = opened.take_group(GROUP);
        let state = recovery.run(&log, log.committed_index());
        let mut state = state.unwrap_or_else(|e| panic!("member {} cannot recover: {e:#}", self.id));
        // So little that followers are often sent what has to be read back.
        let config = MemberConfig {
            member: self.id,
            name: self.name.clone(),
            recent_bytes_max: 4 << 10,
            election_timeout_ms: DEFAULT_ELECTION_TIMEOUT_MS,
            seed,
        };
        let mut consensus = Consensus::new(config, log).expect("the log is whole");
        state.snapshots.report(&mut consensus);
        let (to_compare, high_watermarks) = (Views::default(), Arc::new(HighWatermarks::new(PARTITIONS)));
        for partition in &mut state.partitions {
            partition.comparer = Some(to_compare.publish());
            partition.tell_high_watermarks(high_watermarks.clone());
        }
        let places = state.partitions.into_iter().map(Some).collect();
        self.up = Some(Up {
            core: Engine::new(Arc::new(self.registry.clone().into()), self.ring.clone(), places),
            consensus,
            actions: Actions::default(),
            writer: opened.writer,
            disk_busy: false,
            inbox: Arc::default(),
            high_watermarks,
            to_write: Views::default(),
            to_compare,
            snapshots: state.snapshots,
            snapshots_refused: state.report.snapshots_refused,
        });
        self.pump(false);
        self.write_log().expect("the disk has no fault yet");
    }

    /// The process dies; the disk keeps what `keep` says of what was not synced.
    pub(super) fn crash(&mut self, keep: CrashRetention, seed: u64) {
        self.up = None;
        self.life += 1;
        self.disk = self.disk.after_crash(keep, seed);
    }

    /// While it is down, the newest snapshot of one of its partitions is damaged, if that takes nothing away
    /// that was promised.
    pub(super) fn damage(&mut self, rng: &mut SmallRng) {
        let (partition, kind) = (rng.random_range(0..PARTITIONS), damage::KINDS[rng.random_range(0..4)]);
        let _ = damage::damage_newest(&self.disk, partition, &mut self.damaged, kind, rng);
    }

    pub(super) fn call(&mut self, batch: &Batch, now_us: i64) {
        let up = self.up.as_mut().expect("it is up");
        up.core.run(std::slice::from_ref(batch), self.clock.node_us(now_us));
    }

    /// Checks the clock, and returns whether rows may expire.
    pub(super) fn check_clock(&mut self, now_us: i64) -> bool {
        self.up.as_mut().is_some_and(|up| self.clock.check(now_us, &mut up.consensus, &up.core))
    }

    /// What it has while it runs, with its clocks set.
    pub(super) fn at(&mut self, now_us: i64) -> Option<&mut Up> {
        let up = self.up.as_mut().filter(|_| now_us >= self.paused_until_us)?;
        up.consensus.set_time(Now { steady_us: now_us as u64, wall_us: self.clock.node_us(now_us) });
        Some(up)
    }

    /// Everything that can be done without the disk; returns what the engine heard. An executor that
    /// `is_behind` goes on without the log's news.
    pub(super) fn pump(&mut self, is_behind: bool) -> Vec<LogEvent> {
        let up = self.up.as_mut().expect("it is up");
        up.consensus.poll(&mut up.actions);
        let events = if is_behind { Vec::new() } else { std::mem::take(&mut up.actions.events) };
        events
            .iter()
            .for_each(|event| up.core.hear(event).unwrap_or_else(|e| panic!("member {}: {e}", self.id)));
        // Fewer than a server has on their way, so that blocks often have to stay open.
        let room = up.core.rounds_in_flight() < 2;
        up.core.flush(&mut up.consensus, room);
        for view in up.to_compare.take() {
            up.consensus.publish_digest(view.digest()).expect("copies are equal at equal positions");
        }
        up.consensus.poll(&mut up.actions);
        events
    }

    /// The log thread's step: everything that waits in one write and one sync.
    pub(super) fn write_log(&mut self) -> Result<(), LogError> {
        let up = self.up.as_mut().expect("it is up");
        up.disk_busy = false;
        let batch = LogBatch { groups: std::mem::take(&mut up.actions.appends) };
        up.writer.append(&batch)?;
        up.consensus.persisted(batch.ready_number());
        Ok(())
    }

    /// Freezes partitions for a snapshot; the views come when they are committed.
    pub(super) fn freeze(&mut self, target: Target) {
        let up = self.up.as_mut().expect("it is up");
        up.core.freeze(&mut up.consensus, target, Freshness::Local, &up.to_write.publish());
    }

    /// The snapshot thread's step: writes what was frozen and committed, and lets the log go. How many were
    /// written.
    pub(super) fn write_snapshots(&mut self) -> anyhow::Result<u32> {
        let up = self.up.as_mut().expect("it is up");
        let mut written = 0;
        for view in up.to_write.take() {
            let members = up.consensus.members_at(view.position.index).clone();
            up.snapshots.write(view, members, 0, &mut |_| Ok(()))?;
            up.snapshots.report(&mut up.consensus);
            up.consensus.poll(&mut up.actions);
            written += 1;
        }
        Ok(written)
    }

    /// The file that it sends to a member that is behind.
    pub(super) fn newest_snapshot(&self, partition: PartitionId) -> Option<Bytes> {
        let name = self.up.as_ref()?.snapshots.directory.newest_name(partition).ok()?;
        self.disk.read(&Path::new(SNAPSHOTS).join(name)).ok()
    }

    /// Goes on from another member's file. The engine must have heard all events.
    pub(super) fn adopt(&mut self, partition: PartitionId, index: u64, bytes: &[u8]) -> anyhow::Result<()> {
        let up = self.up.as_mut().expect("it is up");
        let path = Path::new(SNAPSHOTS).join("fetched.part");
        let file = self.disk.create(&path)?;
        file.write_at(0, bytes).and_then(|()| file.sync())?;
        let state = up.snapshots.adopt(partition, index, &path)?;
        up.core.install(partition, Box::new(state)).expect("nothing is applied");
        up.snapshots.report(&mut up.consensus);
        // The log will not reach back to the snapshots before it.
        self.damaged.extend(self.disk.files().into_iter().filter(|file| file.starts_with(SNAPSHOTS)));
        Ok(())
    }

    pub(super) fn take_replies(&mut self) -> Vec<Reply> {
        self.up
            .as_mut()
            .map(|up| std::mem::take(&mut *up.inbox.replies.lock().expect("one thread")))
            .unwrap_or_default()
    }

    pub(super) fn serves(&self) -> bool {
        self.up.as_ref().is_some_and(|up| up.core.serves())
    }

    pub(super) fn registry(&self) -> &Registry {
        &self.registry
    }
}
