//! The deterministic state machine that owns a node's partitions and lends them to [`Job`]s.
//!
//! Its inputs are calls, events from the replicated log and finished jobs. Its outputs are jobs to run,
//! rounds to propose and replies. It performs no I/O, so the server and the simulator run the same code.

mod connections;
mod scheduling;
mod sequential;

pub use scheduling::Visit;

use crate::{
    call::PartitionId,
    commit::Pipeline,
    counters::Counters,
    idempotency::{TablesInUse, sessions},
    job::{Job, Work},
    limits,
    load::Load,
    partition::{FatalError, Partition, PartitionState, events::PartitionEvent},
    queue::{EntryId, Queue},
    read_ahead::ParkedCall,
    replies::ReplyBatcher,
    round,
};
use connections::Connection;
use rustc_hash::FxHashMap;
use std::sync::Arc;
use tollgate_cluster::{
    consensus::{LeaderEpoch, LogEvent, ReplicatedLog},
    replica::{CommittedEntry, EntryKind},
};
use tollgate_procedures::PartitionSet;
use tollgate_registry::SharedRegistry;
use tollgate_schema::ring::Ring;

/// A node's partitions, with their queued work and uncommitted rounds.
pub struct Engine {
    registry: Arc<SharedRegistry>,
    ring: Arc<Ring>,
    /// Indexed by partition ID.
    slots: Vec<Slot>,
    queue: Queue<Work>,
    /// The connections with unfinished calls, by the address of their reply sink.
    connections: FxHashMap<usize, Connection>,
    pipeline: Pipeline,
    /// The current leader epoch, or `None` if the node does not accept calls.
    leader_epoch: Option<LeaderEpoch>,
    /// The partitions that have not caught up with the start of the leader epoch.
    unready: PartitionSet,
    /// See [`Engine::take_lagging`].
    lagging: PartitionSet,
    /// The partitions that have rows on disk.
    tiered: PartitionSet,
    /// The union of [`Slot::tables_in_use`].
    tables_in_use: TablesInUse,
    /// A token that the queued visit of [`Engine::convert_sessions`] holds.
    conversion: Arc<()>,
    /// The time at which [`Partition::expire_global`] is due, as of the last visit of partition 0.
    global_expiry_due_us: i64,
    /// The total weight of the work that is neither running nor finished.
    waiting_weight: usize,
    /// The total size of the unfinished calls.
    queued_bytes: usize,
    load: Arc<Load>,
    parked: Vec<ParkedCall>,
    /// A buffer for the entries of a new job.
    started: Vec<EntryId>,
    /// The job that [`Engine::run_queued`] reuses.
    spare_job: Option<Box<Job>>,
    pub counters: Counters,
}

#[derive(Default)]
struct Slot {
    /// `None` while a job holds the partition.
    partition: Option<Box<Partition>>,
    /// The events that the partition must process before it is used again.
    events: Vec<PartitionEvent>,
    /// The log index of the partition's initial state or of the newest snapshot that it has received.
    snapshot_index: u64,
    /// The size of the calls that have arrived since a long call took the partition.
    delayed_bytes: usize,
    /// The entry that further single-partition calls of the current submission can join.
    tail: Option<EntryId>,
    /// The value of [`Partition::tables_in_use`] when a job last returned the partition.
    tables_in_use: TablesInUse,
}

/// A monotonic clock in nanoseconds, supplied by the caller and used only to measure calls.
pub type Stopwatch = fn() -> u64;

/// The required freshness of a read snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Includes every write that any node has acknowledged. Only the leader can provide this.
    Latest,
    /// Includes the writes that this node knows to be committed.
    Local,
}

impl Engine {
    /// Creates an engine.
    ///
    /// # Panics
    ///
    /// Panics unless `partitions` holds all partitions of the ring in order.
    pub fn new(registry: Arc<SharedRegistry>, ring: Arc<Ring>, mut partitions: Vec<Partition>) -> Engine {
        assert!(
            partitions.iter().map(|partition| partition.id).eq(0..ring.partitions()),
            "expected all partitions"
        );
        for (partition, id) in partitions.iter_mut().zip(0..) {
            partition.store_mut().set_partition(ring.clone(), id);
            partition.store_mut().enforce_constraints(tollgate_procedures::sql::constraints::compile);
        }

        let counters = Counters::new(registry.get().procedures().len());
        let slot = |partition: Partition| Slot {
            snapshot_index: partition.applied_index(),
            partition: Some(Box::new(partition)),
            ..Slot::default()
        };

        Engine {
            queue: Queue::new(ring.partitions()),
            pipeline: Pipeline::new(&partitions),
            tiered: partitions
                .iter()
                .filter(|partition| partition.store().is_tiered())
                .map(|partition| partition.id)
                .collect(),
            slots: partitions.into_iter().map(slot).collect(),
            load: Arc::new(Load::new(ring.partitions())),
            registry,
            ring,
            leader_epoch: None,
            unready: PartitionSet::EMPTY,
            lagging: PartitionSet::EMPTY,
            tables_in_use: TablesInUse::UNKNOWN,
            conversion: Arc::default(),
            global_expiry_due_us: i64::MIN,
            waiting_weight: 0,
            queued_bytes: 0,
            connections: FxHashMap::default(),
            parked: Vec::new(),
            started: Vec::new(),
            spare_job: None,
            counters,
        }
    }

    pub fn all_partitions(&self) -> PartitionSet {
        PartitionSet::all(self.ring.partitions())
    }

    /// Returns the partitions that no job holds.
    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.slots.iter().filter_map(|slot| slot.partition.as_deref())
    }

    /// Processes the next log event. Any replies that it releases are sent by the next flush. Each partition
    /// processes its part of the event at the start of its next job.
    ///
    /// # Errors
    ///
    /// Fails if a committed entry cannot be decoded.
    pub fn accept_event(&mut self, event: &LogEvent) -> Result<(), FatalError> {
        match event {
            LogEvent::Commit(entry) => self.commit(entry)?,
            LogEvent::EpochStart(leader_epoch) => {
                assert!(self.pipeline.is_settled(), "uncommitted writes at the start of a leader epoch");
                self.leader_epoch = Some(*leader_epoch);
                // The node reports that it serves only once every partition has applied its backlog.
                self.unready = self.all_partitions();
                self.lagging = self.all_partitions();

                self.tables_in_use = TablesInUse::UNKNOWN;
                for slot in &mut self.slots {
                    slot.tables_in_use = TablesInUse::UNKNOWN;
                }
            }
            LogEvent::EpochEnd => self.step_down(),
            LogEvent::ReadIndexConfirmed(number) => self.pipeline.confirm(*number),
        }

        Ok(())
    }

    fn commit(&mut self, entry: &CommittedEntry) -> Result<(), FatalError> {
        if let Some(ends) = self.pipeline.commit(entry.position, self.leader_epoch.is_some()) {
            for (id, end) in ends {
                // Releasing up to a later savepoint includes the earlier one.
                let events = &mut self.slots[usize::from(id)].events;
                events.pop_if(|event| matches!(event, PartitionEvent::Release(_)));
                events.push(PartitionEvent::Release(end));
            }
        } else if matches!(entry.kind, EntryKind::Block) {
            let parts = round::decode(&entry.data, self.ring.partitions())
                .map_err(|error| FatalError::Round { index: entry.position.index, error })?;
            for part in parts {
                self.notify(part.partition, PartitionEvent::Apply(entry.position, part));
            }
        }

        Ok(())
    }

    /// Installs another node's snapshot of a partition, unless the partition has already reached its index.
    pub fn accept_snapshot(&mut self, id: PartitionId, mut state: Box<PartitionState>) {
        let slot = &mut self.slots[usize::from(id)];
        if state.position.index > self.pipeline.committed.index.max(slot.snapshot_index) {
            slot.snapshot_index = state.position.index;
            state.store.set_partition(self.ring.clone(), id);
            state.store.enforce_constraints(tollgate_procedures::sql::constraints::compile);

            // The snapshot does not reveal whether the pending rounds committed.
            self.step_down();
            self.pipeline.abandon_pending();
            self.notify(id, PartitionEvent::Snapshot(state));
        }
    }

    fn notify(&mut self, id: PartitionId, event: PartitionEvent) {
        self.slots[usize::from(id)].events.push(event);
        self.lagging.insert(id);
    }

    /// Returns the partitions that have received work from the log since the last call. Visit them to get it
    /// done.
    pub fn take_lagging(&mut self) -> PartitionSet {
        std::mem::take(&mut self.lagging)
    }

    /// Ends the leader epoch and rolls back to the committed prefix (invariant 2).
    fn step_down(&mut self) {
        if self.leader_epoch.take().is_some() {
            self.pipeline.step_down();
            // Partition 0 would have to copy the replicated tables if others still referred to them.
            for partition in self.slots[1..].iter_mut().filter_map(|slot| slot.partition.as_mut()) {
                partition.store_mut().unshare();
            }
            // Jobs may hold some partitions, so each one rolls back before its next use.
            for id in self.all_partitions().iter() {
                self.notify(id, PartitionEvent::RollBack);
            }
        }
    }

    /// Calls [`Engine::cut`], and then sends all released replies.
    pub fn flush(&mut self, log: &mut dyn ReplicatedLog, should_cut: bool) {
        self.cut(log, should_cut);
        self.pipeline.batcher.send();
    }

    /// Returns the queue of released replies, which any thread can send.
    pub fn replies(&self) -> Arc<ReplyBatcher> {
        self.pipeline.batcher.clone()
    }

    /// Cuts the open round if `should_cut` is set, the round is full or a read snapshot waits for it.
    pub fn cut(&mut self, log: &mut dyn ReplicatedLog, should_cut: bool) {
        let pipeline = &mut self.pipeline;
        let is_full = pipeline.open_bytes >= limits::ROUND_CUT_BYTES;
        if (should_cut || is_full || !pipeline.open_captures.is_empty())
            && let Some(leader_epoch) = self.leader_epoch
            && pipeline.cut(log, leader_epoch).is_none()
        {
            // The log can lose leadership before its `EpochEnd` event arrives here.
            self.step_down();
        }
    }

    /// Returns whether any effects or replies are waiting for a cut.
    pub fn has_open_round(&self) -> bool {
        self.pipeline.has_open_round()
    }

    /// Returns whether any replies are waiting for a cut.
    pub fn has_open_replies(&self) -> bool {
        self.pipeline.has_open_replies()
    }

    /// Returns the number of uncommitted rounds of the current leader epoch.
    pub fn rounds_in_flight(&self) -> usize {
        if self.leader_epoch.is_some() { self.pipeline.rounds_in_flight() } else { 0 }
    }

    /// Returns a log index that every partition reaches before its next job.
    pub fn committed_index(&self) -> u64 {
        let installed = self.slots.iter().map(|slot| slot.snapshot_index).min();
        self.pipeline.committed.index.max(installed.unwrap_or(0))
    }

    /// Returns whether all partitions can run calls.
    pub fn is_serving(&self) -> bool {
        self.leader_epoch.is_some() && self.unready.is_empty()
    }

    /// Returns whether no call is waiting for its reply.
    pub fn is_settled(&self) -> bool {
        self.queued_bytes == 0 && self.pipeline.is_settled()
    }

    /// Returns whether any partition has rows on disk.
    pub fn is_tiered(&self) -> bool {
        !self.tiered.is_empty()
    }

    /// Returns whether [`Partition::expire_global`] should run.
    pub fn is_global_expiry_due(&self, now_us: i64) -> bool {
        self.is_serving() && now_us >= self.global_expiry_due_us
    }

    /// Queues the conversion of some rows of `TOLLGATE_SESSIONS`, if any are due. See
    /// [`Partition::retain_sessions`].
    pub fn convert_sessions(&mut self) {
        if !self.has_excess_sessions() || Arc::strong_count(&self.conversion) > 1 {
            return;
        }

        let registry = self.registry.clone();
        let ring = self.ring.clone();
        let mut token = Some(self.conversion.clone());
        let visit = Visit::together(self.all_partitions(), move |partitions| {
            let _token = token.take();
            sessions::convert(partitions, &registry.get(), &ring);
        });
        self.visit(Visit { is_ordered: false, weight: 0, ..visit });
    }

    fn has_excess_sessions(&self) -> bool {
        self.is_serving() && self.tables_in_use.excess_sessions
    }

    /// Advances the timers by one tick.
    pub fn tick(&mut self) {
        self.queue.tick();
        self.load.tick();
        if self.leader_epoch.is_none() {
            self.pipeline.tick_as_follower();
        }
    }

    /// Returns whether any work in progress depends on regular ticks.
    pub fn needs_ticks(&self) -> bool {
        let is_busy =
            self.waiting_weight > 0 || self.pipeline.rounds_in_flight() > 0 || self.has_excess_sessions();
        is_busy || !self.long_partitions().is_empty() || self.partitions().any(Partition::needs_ticks)
    }
}
