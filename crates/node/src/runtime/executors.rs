//! The executors of a node, as others see them: which one has a partition, and what it can be asked. It never
//! knows: what a call means.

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
    /// By partition. Each call asks, and a division takes longer.
    owners: Arc<[usize]>,
}

/// How long a thread that no call waits for gives an executor to answer a freeze. It answers when the
/// partition's blocks are committed: after a few log rounds.
pub const FREEZE_MAX: Duration = Duration::from_secs(30);

/// A follower's own rows, for a reader who takes them although they may be out of date.
#[derive(Clone, Copy, Debug)]
pub struct LocalCopy {
    /// They reach this entry, or will when the executors have applied what waits.
    pub index: u64,
    pub age: Duration,
}

/// The executor takes no more inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server is shutting down")]
pub struct ExecutorStopped;

impl Executors {
    /// `mailboxes`: each executor's. Partition p is owned by executor `p % executors`.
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

    /// How many partitions they have together.
    pub fn partitions(&self) -> PartitionId {
        self.owners.len() as PartitionId
    }

    /// The executor that has a partition. The first one refuses calls of a partition that there is not.
    #[inline]
    pub fn owner_of(&self, partition: PartitionId) -> usize {
        self.owners.get(usize::from(partition)).copied().unwrap_or(0)
    }

    /// How many inputs wait for each.
    pub fn queue_depths(&self) -> Vec<u32> {
        self.mailboxes.iter().map(|mailbox| mailbox.waiting() as u32).collect()
    }

    /// Puts something into an executor's mailbox, whatever room there is.
    pub fn put(&self, executor: usize, input: Input, by: RunOn) -> Result<(), ExecutorStopped> {
        if self.mailboxes[executor].put(input, by) { Ok(()) } else { Err(ExecutorStopped) }
    }

    /// The same for what the executor's own thread does.
    pub fn tell(&self, executor: usize, input: Input) -> Result<(), ExecutorStopped> {
        self.put(executor, input, RunOn::Owner)
    }

    /// A consistent, committed view of every partition, in order. Waits for the log, not for a disk of its
    /// own.
    pub fn freeze_all(&self, longest: Duration) -> anyhow::Result<Vec<PositionedSnapshot>> {
        let (sender, views) = crossbeam::channel::unbounded();
        // A receiver that gave up needs no view.
        let publish = Arc::new(move |view| drop(sender.send(view)));
        self.tell(0, Input::FreezeAll(publish)).context("the executor is gone")?;
        let deadline = clock::now() + longest;
        let count = self.owners.len();
        let mut frozen: Vec<PositionedSnapshot> = Vec::with_capacity(count);
        while frozen.len() < count {
            frozen.push(views.recv_deadline(deadline).context("not every partition answered in time")?);
        }
        frozen.sort_by_key(|view| view.partition);
        Ok(frozen)
    }

    /// A committed view of one partition that has everything that was answered before this was called.
    pub fn freeze_one(
        &self,
        partition: PartitionId,
        longest: Duration,
    ) -> anyhow::Result<PositionedSnapshot> {
        self.freeze(partition, Freshness::Latest, longest)
    }

    /// A committed view of one partition.
    pub fn freeze(
        &self,
        partition: PartitionId,
        freshness: Freshness,
        longest: Duration,
    ) -> anyhow::Result<PositionedSnapshot> {
        let (sender, view) = crossbeam::channel::bounded(1);
        let publish = Arc::new(move |frozen| drop(sender.try_send(frozen)));
        let freeze = Input::Freeze { partition, freshness, publish };
        self.tell(self.owner_of(partition), freeze).context("the executor is gone")?;
        view.recv_timeout(longest).with_context(|| format!("partition {partition} did not answer in time"))
    }

    /// A committed view of one partition that is no older than the copy says.
    pub fn freeze_copy(
        &self,
        partition: PartitionId,
        copy: LocalCopy,
        longest: Duration,
    ) -> anyhow::Result<PositionedSnapshot> {
        let began = clock::now();
        loop {
            let view = self.freeze(partition, Freshness::Local, longest.saturating_sub(began.elapsed()))?;
            if view.position.index >= copy.index {
                return Ok(view);
            }
            anyhow::ensure!(began.elapsed() < longest, "partition {partition} has not caught up in time");
            std::thread::park_timeout(Duration::from_millis(1));
        }
    }

    /// The next slice of a walk over a history, committed. `None`: the walk can't go on.
    pub fn freeze_slice(
        &self,
        partition: PartitionId,
        place: SliceCursor,
        longest: Duration,
    ) -> anyhow::Result<Option<HistorySlice>> {
        let (sender, slice) = crossbeam::channel::bounded(1);
        let publish = Box::new(move |frozen| drop(sender.try_send(frozen)));
        let freeze = Input::FreezeSlice { partition, place, publish };
        self.tell(self.owner_of(partition), freeze).context("the executor is gone")?;
        slice.recv_timeout(longest).with_context(|| format!("partition {partition} did not answer in time"))
    }

    /// What that finds in a partition's store, leading or not. It waits for a long call that has the
    /// partition, and calls wait for it.
    pub async fn read<T: Send + 'static>(
        &self,
        partition: PartitionId,
        find: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Result<T, ExecutorStopped> {
        let find = move |engine: &Engine| find(engine.partition(partition).expect("it is home").store());
        self.look(self.owner_of(partition), Some(partition), find).await
    }

    async fn look<T: Send + 'static>(
        &self,
        executor: usize,
        partition: Option<PartitionId>,
        find: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Result<T, ExecutorStopped> {
        let (answer, found) = tokio::sync::oneshot::channel();
        // Whoever asked may have given up.
        let look = Box::new(move |engine: &Engine| drop(answer.send(find(engine))));
        self.tell(executor, Input::Look { partition, look })?;
        found.await.map_err(|_| ExecutorStopped)
    }

    /// Waits until that has held of each engine.
    pub async fn wait_for(
        &self,
        holds: impl Fn(&Engine) -> bool + Copy + Send + 'static,
    ) -> Result<(), ExecutorStopped> {
        for executor in 0..self.count() {
            while !self.look(executor, None, holds).await? {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        Ok(())
    }

    /// Has every executor publish its facts now, memory too. What came in time is published; the rest is as
    /// it was.
    pub fn refresh(&self, longest: Duration) {
        let (done, published) = crossbeam::channel::unbounded();
        let asked = (0..self.count())
            .filter(|&executor| self.tell(executor, Input::PublishFacts { done: done.clone() }).is_ok());
        let deadline = clock::now() + longest;
        for _ in 0..asked.count() {
            if published.recv_deadline(deadline).is_err() {
                return;
            }
        }
    }
}
