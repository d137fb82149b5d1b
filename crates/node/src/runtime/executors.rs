//! The interface to a node's executors: submits calls, runs callbacks on partitions, and takes read
//! snapshots.

use super::{
    mailbox::{Input, LogNotification, Mailbox, RunOn},
    scheduler::Scheduler,
};
use anyhow::Context;
use parking_lot::Mutex;
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tollgate_engine::{
    call::PartitionId,
    costs::Costs,
    engine::{Engine, Freshness, Visit},
    load::Load,
    memory_budget::MemoryBudget,
    partition::{Partition, PartitionState, PositionedSnapshot},
    replies::ReplyBatcher,
};
use tollgate_procedures::PartitionSet;
use tollgate_storage::{HistorySlice, SliceCursor, Store};
use tollgate_sys::clock;

/// A handle to all executors of the node. Cheap to clone.
#[derive(Clone)]
pub struct Executors(pub(super) Arc<Shared>);

pub(super) struct Shared {
    mailbox: Mailbox,
    /// `None` before the executors start and after they stop.
    pub scheduler: Mutex<Option<Scheduler>>,
    /// The engine's released replies. Set before the scheduler.
    pub replies: OnceLock<Arc<ReplyBatcher>>,
    count: usize,
    partitions: PartitionId,
    pub costs: Arc<Costs>,
    pub load: Arc<Load>,
    pub is_tiered: AtomicBool,
    pub queue_depth: AtomicUsize,
    pub heartbeat: AtomicBool,
    pub log_budget: Arc<AtomicU64>,
    pub memory_budget: Arc<MemoryBudget>,
    /// Set while a partition builds totals or summaries, so that ticks do not slow down.
    pub is_building_windows: AtomicBool,
}

/// Timeout for read snapshots requested by background threads. A snapshot is normally ready after a few log
/// rounds, once the partition's blocks are committed.
pub const READ_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// The position and staleness of a follower's replica, for readers that accept stale data.
#[derive(Clone, Copy, Debug)]
pub struct LocalCopy {
    /// The log index that the replica reflects once the executors have applied their backlog.
    pub index: u64,
    pub age: Duration,
}

/// The error returned when an executor no longer accepts inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server is shutting down")]
pub struct ExecutorStopped;

impl Executors {
    /// Creates the handle for `count` executors. Requests wait until the executors are started.
    pub fn new(count: usize, partitions: PartitionId) -> Executors {
        Executors(Arc::new(Shared {
            mailbox: Mailbox::new(),
            scheduler: Mutex::default(),
            replies: OnceLock::new(),
            count,
            partitions,
            costs: Arc::default(),
            load: Arc::new(Load::new(partitions)),
            is_tiered: AtomicBool::new(false),
            queue_depth: AtomicUsize::new(0),
            heartbeat: AtomicBool::new(false),
            log_budget: Arc::new(u64::MAX.into()),
            memory_budget: Arc::default(),
            is_building_windows: AtomicBool::new(false),
        }))
    }

    pub(crate) fn mailbox(&self) -> &Mailbox {
        &self.0.mailbox
    }

    pub fn count(&self) -> usize {
        self.0.count
    }

    /// Returns the total number of partitions.
    pub fn partitions(&self) -> PartitionId {
        self.0.partitions
    }

    /// Returns the measured time of each procedure.
    pub fn costs(&self) -> &Costs {
        &self.0.costs
    }

    /// Returns the predicted time of the unfinished calls.
    pub(crate) fn load(&self) -> &Load {
        &self.0.load
    }

    /// Returns the approximate number of waiting calls.
    pub fn queue_depth(&self) -> u32 {
        self.0.queue_depth.load(Relaxed) as u32
    }

    /// Sets the bytes that transactions may add to the log.
    pub fn set_log_budget(&self, bytes: u64) {
        self.0.log_budget.store(bytes, Relaxed);
    }

    pub(crate) fn memory_budget(&self) -> &MemoryBudget {
        &self.0.memory_budget
    }

    /// Returns whether any partition has rows on disk.
    pub(crate) fn is_tiered(&self) -> bool {
        self.0.is_tiered.load(Relaxed)
    }

    /// Returns whether there has been a tick without a stuck job since the last call.
    pub(super) fn take_heartbeat(&self) -> bool {
        self.0.heartbeat.swap(false, Relaxed)
    }

    /// Keeps jobs from starting or finishing until the returned guard is dropped. Tests use this to simulate
    /// overload.
    pub fn pause(&self) -> impl Sized {
        self.0.scheduler.lock()
    }

    /// Makes the executors exit once all queued work has committed.
    pub fn stop(&self) {
        self.mailbox().put(Input::Stop, RunOn::Executor);
    }

    /// Queues an input, regardless of the queue's capacity.
    pub(crate) fn put(&self, input: Input, run_on: RunOn) -> Result<(), ExecutorStopped> {
        if self.mailbox().put(input, run_on) { Ok(()) } else { Err(ExecutorStopped) }
    }

    /// Queues a callback that runs on an executor after the partition's earlier calls, on a leader or a
    /// follower. The callback blocks the partition, so keep it short.
    ///
    /// # Panics
    ///
    /// Panics if the partition does not exist.
    pub fn visit(
        &self,
        partition: PartitionId,
        visitor: impl FnOnce(&mut Partition) + Send + 'static,
    ) -> Result<(), ExecutorStopped> {
        assert!(partition < self.partitions(), "partition {partition} does not exist");
        self.put(Input::Visit(Visit::once(partition, visitor)), RunOn::Executor)
    }

    /// Makes the leader append an empty block for the partition, to advance its log position.
    pub fn advance(&self, partition: PartitionId) -> Result<(), ExecutorStopped> {
        self.visit(partition, Partition::record_transaction)
    }

    /// Replaces a partition with a snapshot from another node, ahead of any later log events.
    pub fn install(&self, partition: PartitionId, state: Box<PartitionState>) {
        self.mailbox().notifications.push(LogNotification::Snapshot(partition, state));
        self.mailbox().wake(RunOn::Executor);
    }

    /// Returns a consistent read snapshot of all partitions, in partition order. Blocks until the snapshot's
    /// contents are committed.
    pub fn freeze_all(&self, timeout: Duration) -> anyhow::Result<Vec<PositionedSnapshot>> {
        let (sender, views) = crossbeam::channel::unbounded();
        // The receiver may have timed out.
        let publish = Arc::new(move |view| {
            let _ = sender.send(view);
        });
        let freeze = move |partition: &mut Partition| partition.freeze(Freshness::Latest, publish.clone());
        // One visit locks all partitions together, so no transaction falls between two snapshots.
        let visit = Visit::new(PartitionSet::all(self.partitions()), freeze);
        self.put(Input::Visit(visit), RunOn::Executor).context("the executor has stopped")?;

        let deadline = clock::now() + timeout;
        let count = usize::from(self.partitions());
        let mut frozen: Vec<PositionedSnapshot> = Vec::with_capacity(count);
        while frozen.len() < count {
            frozen.push(views.recv_deadline(deadline).context("not all partitions responded in time")?);
        }

        frozen.sort_by_key(|view| view.partition);
        debug_assert!(frozen.iter().map(|view| view.partition).eq(0..self.partitions()), "missing partition");
        Ok(frozen)
    }

    /// Returns a committed read snapshot of one partition that includes all writes acknowledged before this
    /// call.
    pub fn freeze_one(
        &self,
        partition: PartitionId,
        timeout: Duration,
    ) -> anyhow::Result<PositionedSnapshot> {
        self.freeze(partition, Freshness::Latest, timeout)
    }

    /// Returns a committed read snapshot of one partition.
    pub fn freeze(
        &self,
        partition: PartitionId,
        freshness: Freshness,
        timeout: Duration,
    ) -> anyhow::Result<PositionedSnapshot> {
        let (sender, view) = crossbeam::channel::bounded(1);
        let publish = Arc::new(move |frozen| {
            let _ = sender.try_send(frozen);
        });

        self.visit(partition, move |locked| locked.freeze(freshness, publish))
            .context("the executor has stopped")?;
        view.recv_timeout(timeout).with_context(|| format!("partition {partition} did not respond in time"))
    }

    /// Returns a committed read snapshot of one partition at or after `copy.index`.
    pub fn freeze_copy(
        &self,
        partition: PartitionId,
        copy: LocalCopy,
        timeout: Duration,
    ) -> anyhow::Result<PositionedSnapshot> {
        let started = clock::now();
        loop {
            let view = self.freeze(partition, Freshness::Local, timeout.saturating_sub(started.elapsed()))?;
            if view.position.index >= copy.index {
                return Ok(view);
            }

            anyhow::ensure!(started.elapsed() < timeout, "partition {partition} did not catch up in time");
            std::thread::park_timeout(Duration::from_millis(1));
        }
    }

    /// Returns the next committed slice of a history table scan, or `None` if the scan cannot continue.
    pub fn freeze_slice(
        &self,
        partition: PartitionId,
        cursor: SliceCursor,
        timeout: Duration,
    ) -> anyhow::Result<Option<HistorySlice>> {
        let (sender, slice) = crossbeam::channel::bounded(1);
        let publish = Box::new(move |frozen| {
            let _ = sender.try_send(frozen);
        });

        self.visit(partition, move |locked| locked.freeze_slice(&cursor, publish))
            .context("the executor has stopped")?;
        slice.recv_timeout(timeout).with_context(|| format!("partition {partition} did not respond in time"))
    }

    /// Like [`Executors::visit`], but reads the partition's store and returns the result.
    pub async fn read<T: Send + 'static>(
        &self,
        partition: PartitionId,
        callback: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Result<T, ExecutorStopped> {
        let (sender, result) = tokio::sync::oneshot::channel();
        self.visit(partition, move |partition| {
            // The caller may have been canceled.
            let _ = sender.send(callback(partition.store()));
        })?;
        result.await.map_err(|_| ExecutorStopped)
    }

    /// Waits until `condition` is true for the engine.
    pub async fn wait_for(
        &self,
        condition: impl Fn(&Engine) -> bool + Copy + Send + 'static,
    ) -> Result<(), ExecutorStopped> {
        loop {
            let (sender, result) = tokio::sync::oneshot::channel();
            let inspect = move |engine: &Engine| {
                let _ = sender.send(condition(engine));
            };
            self.put(Input::Inspect(Box::new(inspect)), RunOn::Executor)?;
            if result.await.map_err(|_| ExecutorStopped)? {
                return Ok(());
            }

            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Publishes the current statistics, including memory usage. A partition that misses the timeout or is
    /// running a long call keeps its previous values.
    pub fn refresh(&self, timeout: Duration) {
        // Nothing is ever sent. The wait ends when the last partition drops its sender.
        let (done, published) = crossbeam::channel::bounded(0);
        if self.put(Input::PublishStats(done), RunOn::Executor).is_ok() {
            let _ = published.recv_timeout(timeout);
        }
    }
}
