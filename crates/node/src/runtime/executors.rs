//! The interface to a node's executors: maps partitions to executors, submits inputs, and takes read
//! snapshots.

use super::{
    executor::{ExecutorMailbox, Input},
    mailbox::RunOn,
};
use anyhow::Context;
use std::{sync::Arc, time::Duration};
use tollgate_engine::{
    call::PartitionId,
    engine::{Engine, Freshness},
    partition::PositionedSnapshot,
};
use tollgate_storage::{HistorySlice, SliceCursor, Store};
use tollgate_sys::clock;

/// A handle to all executors of the node. Cheap to clone.
#[derive(Clone)]
pub struct Executors {
    mailboxes: Arc<[Arc<ExecutorMailbox>]>,
    /// The executor of each partition. Every call needs it, and a lookup is faster than a division.
    owners: Arc<[usize]>,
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
    /// Creates a handle from one mailbox per executor. Partitions are assigned to executors round-robin.
    pub fn new(mailboxes: Vec<Arc<ExecutorMailbox>>, partitions: PartitionId) -> Executors {
        let owners = (0..usize::from(partitions)).map(|partition| partition % mailboxes.len()).collect();
        Executors { mailboxes: mailboxes.into(), owners }
    }

    pub fn mailboxes(&self) -> &[Arc<ExecutorMailbox>] {
        &self.mailboxes
    }

    pub fn count(&self) -> usize {
        self.mailboxes.len()
    }

    /// Returns the total number of partitions.
    pub fn partitions(&self) -> PartitionId {
        self.owners.len() as PartitionId
    }

    /// Returns the executor that owns `partition`. Unknown partitions map to executor 0, which rejects their
    /// calls.
    #[inline]
    pub fn owner_of(&self, partition: PartitionId) -> usize {
        self.owners.get(usize::from(partition)).copied().unwrap_or(0)
    }

    /// Returns the number of queued inputs for each executor.
    pub fn queue_depths(&self) -> Vec<u32> {
        self.mailboxes.iter().map(|mailbox| mailbox.queue_depth() as u32).collect()
    }

    /// Queues an input, regardless of the queue's capacity.
    pub fn put(&self, executor: usize, input: Input, run_on: RunOn) -> Result<(), ExecutorStopped> {
        if self.mailboxes[executor].put(input, run_on) { Ok(()) } else { Err(ExecutorStopped) }
    }

    /// Queues an input to run on the executor's own thread.
    pub fn send(&self, executor: usize, input: Input) -> Result<(), ExecutorStopped> {
        self.put(executor, input, RunOn::Owner)
    }

    /// Returns a consistent read snapshot of all partitions, in partition order. Blocks until the snapshot's
    /// contents are committed.
    pub fn freeze_all(&self, timeout: Duration) -> anyhow::Result<Vec<PositionedSnapshot>> {
        let (sender, views) = crossbeam::channel::unbounded();
        // The receiver may have timed out.
        let publish = Arc::new(move |view| drop(sender.send(view)));
        self.send(0, Input::FreezeAll(publish)).context("the executor has stopped")?;
        let deadline = clock::now() + timeout;
        let count = self.owners.len();
        let mut frozen: Vec<PositionedSnapshot> = Vec::with_capacity(count);
        while frozen.len() < count {
            frozen.push(views.recv_deadline(deadline).context("not all partitions responded in time")?);
        }
        frozen.sort_by_key(|view| view.partition);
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
        let publish = Arc::new(move |frozen| drop(sender.try_send(frozen)));
        let freeze = Input::Freeze { partition, freshness, publish };
        self.send(self.owner_of(partition), freeze).context("the executor has stopped")?;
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
        let publish = Box::new(move |frozen| drop(sender.try_send(frozen)));
        let freeze = Input::FreezeSlice { partition, cursor, publish };
        self.send(self.owner_of(partition), freeze).context("the executor has stopped")?;
        slice.recv_timeout(timeout).with_context(|| format!("partition {partition} did not respond in time"))
    }

    /// Runs `callback` on a partition's store, on a leader or a follower. Waits if the partition is lent to a
    /// long call. The callback blocks the executor, so keep it short.
    pub async fn read<T: Send + 'static>(
        &self,
        partition: PartitionId,
        callback: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Result<T, ExecutorStopped> {
        let callback = move |engine: &Engine| {
            callback(engine.partition(partition).expect("the partition is not lent out").store())
        };
        self.inspect(self.owner_of(partition), Some(partition), callback).await
    }

    async fn inspect<T: Send + 'static>(
        &self,
        executor: usize,
        partition: Option<PartitionId>,
        callback: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Result<T, ExecutorStopped> {
        let (sender, result) = tokio::sync::oneshot::channel();
        // The caller may have been canceled.
        let inspect = Box::new(move |engine: &Engine| drop(sender.send(callback(engine))));
        self.send(executor, Input::Inspect { partition, inspect })?;
        result.await.map_err(|_| ExecutorStopped)
    }

    /// Waits until `condition` has been true for each engine, not necessarily at the same time.
    pub async fn wait_for(
        &self,
        condition: impl Fn(&Engine) -> bool + Copy + Send + 'static,
    ) -> Result<(), ExecutorStopped> {
        for executor in 0..self.count() {
            while !self.inspect(executor, None, condition).await? {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        Ok(())
    }

    /// Makes every executor publish its statistics, including memory usage. An executor that misses the
    /// timeout keeps its previous values.
    pub fn refresh(&self, timeout: Duration) {
        let (done, published) = crossbeam::channel::unbounded();
        let requested = (0..self.count())
            .filter(|&executor| self.send(executor, Input::PublishStats { done: done.clone() }).is_ok());
        let deadline = clock::now() + timeout;
        for _ in 0..requested.count() {
            if published.recv_deadline(deadline).is_err() {
                return;
            }
        }
    }
}
