//! The life cycle of work: it is queued, assigned to a job, and then either finished or queued again.

use super::{Connection, Engine};
use crate::{
    call::{Batch, Call, PartitionId, PayloadKind, Target},
    commit::DEPOSED,
    idempotency::TablesInUse,
    job::{Assignment, Job, Restart, Visitor, Work, reject},
    limits,
    load::{Charge, Load},
    long_calls::single_call_batch,
    partition::{CallOutcome, Partition},
    queue::{Entry, EntryId},
    read_ahead::ParkedCall,
    running::CallTracker,
    submission::{Keys, Submission, locks_of},
};
use std::{
    mem::{replace, take},
    sync::Arc,
};
use tollgate_cluster::consensus::LeaderEpoch;
use tollgate_procedures::PartitionSet;
use tollgate_storage::tier::DiskError;

/// The weight up to which a job takes the calls of further partitions, to share its fixed costs.
const JOB_WEIGHT_MIN: usize = 32;
/// The number of restarts, or of calls behind the restarted one, beyond which it is cheaper to lock all
/// partitions than to discover them one by one.
const RESTARTS_MAX: u32 = 3;
/// Maximum number of partitions with long calls whose waiting calls raise the queue limit.
const LONG_QUEUES_MAX: usize = 8;
/// Maximum number of calls for which a removed entry retains its buffers.
const RETAINED_CALLS_MAX: usize = 256;

/// A request to run a callback on partitions, which are locked together.
pub struct Visit {
    pub partitions: PartitionSet,
    pub visitor: Visitor,
    /// Whether the visit waits for the calls that were queued before it.
    pub is_ordered: bool,
    /// Whether a network thread must not run the callback.
    pub needs_executor: bool,
    /// The estimated cost, measured in small calls. Use 0 if nobody waits for the visit.
    pub weight: usize,
}

impl Visit {
    /// Creates an ordered visit that runs on each partition in turn.
    pub fn new(partitions: PartitionSet, mut visitor: impl FnMut(&mut Partition) + Send + 'static) -> Visit {
        Visit::together(partitions, move |locked| {
            for partition in locked {
                if let Err(error) = DiskError::catch(|| visitor(partition)) {
                    tracing::error!(partition = partition.id, "a background read failed: {error}");
                }
            }
        })
    }

    /// Creates an ordered visit that receives all its partitions at once. It must catch disk errors.
    pub fn together(
        partitions: PartitionSet,
        visitor: impl FnMut(&mut [&mut Partition]) + Send + 'static,
    ) -> Visit {
        Visit { partitions, visitor: Box::new(visitor), is_ordered: true, needs_executor: true, weight: 1 }
    }

    /// Creates an ordered visit of one partition.
    pub fn once(partition: u16, visitor: impl FnOnce(&mut Partition) + Send + 'static) -> Visit {
        let mut visitor = Some(visitor);
        Visit::new(PartitionSet::one(partition), move |partition| {
            if let Some(visitor) = visitor.take() {
                visitor(partition);
            }
        })
    }
}

impl Engine {
    /// Queues the calls that belong to the connection's current phase. Returns whether that was all of them.
    pub(super) fn queue_phase(&mut self, connection: &mut Connection, submission: &mut Submission) -> bool {
        let epoch = submission.leader_epoch;
        let needs_executor = submission.needs_executor;
        let batch = &submission.batch;
        let footprints = &mut submission.footprints;
        let long = self.long_partitions();

        // The partitions whose `Slot::tail` is valid.
        let mut with_tail = PartitionSet::EMPTY;
        for (index, call) in batch.calls.iter().enumerate().take(submission.end).skip(submission.next) {
            let is_keyed = footprints.front().is_some_and(|(keyed, _)| *keyed == index);
            // Each Kafka request has its own sink, so the next one would overtake a waiting ingest batch.
            let phase = (is_keyed && call.payload_kind == PayloadKind::Parameters).then_some(call.procedure);
            if phase != connection.phase && connection.references > 0 {
                // `release_batch` continues from here once the current phase has run.
                submission.next = index;
                return false;
            }

            connection.phase = phase;
            let footprint = if is_keyed { footprints.pop_front().map(|(_, keys)| keys) } else { None };
            let partitions = locks_of(call, footprint.as_ref(), self.ring.partitions());
            let charge = submission.charges.pop_front().unwrap_or_default();
            if partitions.is_empty() {
                self.load.release(partitions, [charge]);
                reject(batch, call, "the partition does not exist");
                continue;
            }

            // A call behind a long call is copied, so that it does not pin its batch while it waits.
            if partitions.intersects(long) {
                if self.admit_delayed(batch, call, partitions) {
                    let id = self.entry_for(partitions, footprint, epoch);
                    self.add_call(connection, id, &Arc::new(single_call_batch(batch, call)), 0, charge, true);
                } else {
                    self.load.release(partitions, [charge]);
                }

                with_tail = with_tail.difference(partitions);
                continue;
            }

            let slot = match (&footprint, call.target) {
                (None, Target::Partition(id)) => Some(usize::from(id)),
                _ => None,
            };
            let tail = match slot {
                Some(slot) if with_tail.intersects(partitions) => self.slots[slot].tail,
                _ => None,
            };
            let id = tail.unwrap_or_else(|| self.entry_for(partitions, footprint, epoch));
            let is_full = self.add_call(connection, id, batch, index, charge, needs_executor);

            // After a full, keyed or multi-partition entry, later calls must not join an older tail.
            match slot {
                Some(slot) if !is_full => {
                    self.slots[slot].tail = Some(id);
                    with_tail = with_tail.union(partitions);
                }
                _ => with_tail = with_tail.difference(partitions),
            }
        }

        true
    }

    /// Admits a call that has to wait for a long call, or rejects it if too many are waiting.
    #[cold]
    fn admit_delayed(&mut self, batch: &Batch, call: &Call, needed: PartitionSet) -> bool {
        let busy = self.long_partitions().iter().find(|id| needed.contains(*id)).expect("they intersect");
        let delayed_bytes = &mut self.slots[usize::from(busy)].delayed_bytes;
        // The first call is always admitted, even if it exceeds the limit by itself.
        if *delayed_bytes > 0 && *delayed_bytes + queued_bytes(call) > limits::LONG_CALL_WAITING_BYTES_MAX {
            self.counters.grow(usize::from(call.procedure) + 1);
            self.counters.count(call.procedure, CallOutcome::Failed);
            reject(batch, call, "nothing was done: the partition is busy with a long call; please try again");
            return false;
        }

        *delayed_bytes += queued_bytes(call);
        true
    }

    /// Returns the entry for a new call. Consecutive calls without a footprint share one.
    fn entry_for(
        &mut self,
        partitions: PartitionSet,
        footprint: Option<Keys>,
        epoch: Option<LeaderEpoch>,
    ) -> EntryId {
        if let Some(Keys { mut footprint, home, is_exclusive, serial }) = footprint {
            let routed = footprint.event.take().map(|event| (serial, event));
            let id = if is_exclusive {
                self.queue.push_exclusive_with_keys(footprint)
            } else {
                self.queue.push_keyed(footprint, home)
            };

            let work = &mut self.queue.entry(id).work;
            work.is_keyed = !is_exclusive;
            work.routed = routed;
            work.needs_executor = true;
            work.leader_epoch = epoch;
            return id;
        }

        // A job checks the epoch per entry, so calls of different epochs cannot share one.
        let has_space = |work: &Work| {
            work.visitor.is_none() && work.leader_epoch == epoch && work.weight < limits::JOB_CALLS_MAX
        };
        let tail = self.queue.tail(partitions).filter(|id| has_space(&self.queue.entry(*id).work));
        let id = tail.unwrap_or_else(|| self.queue.push_exclusive(partitions));
        self.queue.entry(id).work.leader_epoch = epoch;
        id
    }

    /// Appends a call to an entry, and returns whether the entry is full.
    #[inline]
    fn add_call(
        &mut self,
        connection: &mut Connection,
        id: EntryId,
        batch: &Arc<Batch>,
        index: usize,
        charge: Charge,
        needs_executor: bool,
    ) -> bool {
        let Entry { work, locks, .. } = self.queue.entry(id);
        debug_assert!(work.visitor.is_none(), "a visit cannot contain calls");
        debug_assert_eq!(work.done, 0, "the entry has already started");

        let call = &batch.calls[index];
        if !work.batches.last().is_some_and(|last| Arc::ptr_eq(last, batch)) {
            work.batches.push(batch.clone());
            connection.references += 1;
            work.needs_executor |= needs_executor;
        }

        work.calls.push((work.batches.len() as u32 - 1, index as u32, charge));
        work.charged = *locks;

        let weight = charge.weight().max(1 + call.parameters.len() / limits::BYTES_PER_WEIGHT);
        let bytes = queued_bytes(call);
        work.weight += weight;
        work.bytes += bytes;
        self.waiting_weight += weight;
        self.queued_bytes += bytes;

        work.weight >= limits::JOB_CALLS_MAX
    }

    /// Queues a visit.
    pub fn visit(&mut self, Visit { partitions, visitor, is_ordered, needs_executor, weight }: Visit) {
        let id = if is_ordered {
            self.queue.push_exclusive(partitions)
        } else {
            self.queue.push_unordered(partitions)
        };

        let work = &mut self.queue.entry(id).work;
        work.visitor = Some(visitor);
        work.needs_executor = needs_executor;
        work.weight = weight;
        self.waiting_weight += weight;
    }

    /// Returns the partitions that long calls hold.
    pub fn long_partitions(&self) -> PartitionSet {
        self.queue.long_partitions()
    }

    /// Returns whether front ends should stop submitting calls. Calls behind a long call have their own
    /// limit, so that they do not hold up other partitions.
    pub fn is_full(&self) -> bool {
        let delayed_max =
            self.long_partitions().len().min(LONG_QUEUES_MAX) * limits::LONG_CALL_WAITING_BYTES_MAX;
        self.queued_bytes > limits::QUEUED_BYTES_MAX + delayed_max
    }

    /// Returns whether no work is queued, parked or running.
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns the estimated cost of the waiting work, measured in small calls.
    pub fn waiting_weight(&self) -> usize {
        self.waiting_weight
    }

    /// Returns whether any waiting work could start now.
    pub fn has_runnable_work(&mut self) -> bool {
        self.queue.find(|_| true).is_some()
    }

    /// Lets a job group decisions as long as it leaves enough partitions for `threads` parallel jobs.
    pub fn set_parallelism(&mut self, threads: usize) {
        self.queue.group_locks_max = self.slots.len() / threads.max(2);
        self.load.set_parallelism(threads);
    }

    /// Makes the engine release finished calls from `load`, to which submitters charge them. Call this before
    /// [`Engine::set_parallelism`].
    pub fn share_load(&mut self, load: Arc<Load>) {
        self.load = load;
    }

    pub fn new_job(&self) -> Job {
        Job::new(self.registry.clone(), self.ring.clone())
    }

    /// Moves runnable work and its partitions into an empty job. Returns `false` if there is none. Otherwise,
    /// run the job and pass it to [`Engine::finish`].
    pub fn assign(&mut self, job: &mut Job, is_executor: bool) -> bool {
        debug_assert!(job.assignments.is_empty(), "the previous job was not finished");
        debug_assert!(job.held.is_empty(), "the job still holds partitions");

        // Later writes must not join the round that a read snapshot ends with.
        if !self.pipeline.open_captures.is_empty() {
            return false;
        }

        let can_run = |entry: &Entry<Work>| is_executor || !entry.work.needs_executor;
        let can_share =
            |entry: &Entry<Work>| !entry.is_long && !entry.work.is_keyed && entry.work.visitor.is_none();
        let mut next = self.queue.find(can_run);
        let mut weight = 0;

        while let Some(id) = next.take() {
            self.queue.start(id, &mut self.started);
            let entry = self.queue.entry(id);
            weight += entry.work.weight;
            if entry.is_long {
                // An isolated tracker marks the job as long. `finish` restores the original.
                job.suspended = Some(replace(&mut job.running, Arc::new(CallTracker::isolated())));

                // A long call needs no executor. If it counted, the next call to its partitions would stop a
                // whole connection.
                let Work { calls, done, charged, .. } = &mut entry.work;
                self.load.release(*charged, [take(&mut calls[*done].2)]);
            } else if can_share(entry) && weight < JOB_WEIGHT_MIN {
                next = self
                    .queue
                    .find(|other| can_run(other) && can_share(other) && other.work.weight < JOB_WEIGHT_MIN);
            }
        }

        for id in self.started.drain(..) {
            let entry = self.queue.entry(id);
            self.waiting_weight -= entry.work.weight;
            job.held = job.held.union(entry.locks);
            job.assignments.push(Assignment { id, locks: entry.locks, work: take(&mut entry.work) });
        }

        for index in job.held.iter().map(usize::from) {
            let slot = &mut self.slots[index];
            let mut partition = slot.partition.take().expect("unlocked partitions are present");
            partition.receive(&mut slot.events, self.pipeline.committed, self.leader_epoch);
            job.partitions[index] = Some(partition);
        }

        job.leader_epoch = self.leader_epoch;
        job.tables_in_use = self.tables_in_use;
        job.round_bytes = self.pipeline.open_bytes;
        !job.assignments.is_empty()
    }

    /// Takes back the partitions of a job that has run, and adds its effects and replies to the open round.
    /// Call [`Engine::flush`] afterward.
    pub fn finish(&mut self, job: &mut Job) {
        // If the job's epoch has ended, a rollback is already queued for its partitions.
        let held = take(&mut job.held);
        let is_current = job.leader_epoch == self.leader_epoch;
        self.tiered = self.tiered.difference(held);

        for id in held.iter() {
            let mut partition = job.partitions[usize::from(id)].take().expect("the job holds the partition");
            if is_current {
                self.pipeline.add_effects(&mut partition);
            }
            if is_current && !partition.captures.is_empty() {
                self.pipeline.open_captures.extend(partition.captures.drain(..).map(|capture| (id, capture)));
            }
            if partition.store().is_tiered() {
                self.tiered.insert(id);
            }
            if id == 0 && !job.has_calls() {
                self.global_expiry_due_us = partition.global_expiry_due_us();
            }

            if is_current && let Some(epoch) = self.leader_epoch {
                self.record_tables_in_use(id, partition.tables_in_use(epoch));
            }

            let slot = &mut self.slots[usize::from(id)];
            debug_assert!(slot.partition.is_none(), "partition {id} was not lent out");
            slot.partition = Some(partition);
            slot.delayed_bytes = 0;
        }

        if is_current {
            self.unready = self.unready.difference(held);
            self.pipeline.add_replies(held, &mut job.replies, &mut job.receipts);
        } else {
            self.pipeline.batcher.add(take(&mut job.replies).not_applied(DEPOSED));
            job.receipts.clear();
        }

        job.counters.drain_into(&mut self.counters);
        if let Some(tracker) = job.suspended.take() {
            job.running = tracker;
        }

        self.queue.unlock(held);

        assert_eq!(job.assignments.len(), job.progress.len(), "the job has not run");
        for (assignment, (done, restart)) in job.assignments.drain(..).zip(job.progress.drain(..)) {
            let Assignment { id, mut work, .. } = assignment;
            let finished = &work.calls[work.done..work.done + done];
            self.load.release(work.charged, finished.iter().map(|&(_, _, charge)| charge));

            work.done += done;
            if work.done == work.calls.len() {
                self.remove(id, work);
            } else {
                self.requeue(id, work, restart);
            }
        }
    }

    #[inline]
    fn record_tables_in_use(&mut self, id: PartitionId, tables: TablesInUse) {
        if replace(&mut self.slots[usize::from(id)].tables_in_use, tables) != tables {
            let all = self.slots.iter().map(|slot| slot.tables_in_use);
            self.tables_in_use = all.fold(TablesInUse::default(), TablesInUse::union);
        }
    }

    fn remove(&mut self, id: EntryId, Work { mut batches, mut calls, bytes, .. }: Work) {
        self.queued_bytes -= bytes;
        for batch in batches.drain(..) {
            self.release_batch(&batch);
        }

        // The next entry with this ID inherits the buffers, which saves two allocations.
        if calls.capacity() <= RETAINED_CALLS_MAX {
            calls.clear();
            self.queue.entry(id).work = Work { batches, calls, ..Work::default() };
        }

        self.queue.remove(id);
    }

    fn requeue(&mut self, id: EntryId, work: Work, restart: Option<Restart>) {
        debug_assert!(work.done < work.calls.len(), "finished work was requeued");

        self.waiting_weight += work.weight;
        let all = self.all_partitions();
        let is_full = self.is_full();
        let entry = self.queue.entry(id);
        entry.work = work;
        entry.is_long = matches!(restart, Some(Restart::Long));

        let work = &mut entry.work;
        match restart {
            Some(Restart::After(reads)) => {
                // The entry keeps its position, but stays off the ready list until `Engine::resume`.
                work.was_parked = true;
                self.counters.parked += 1;
                self.parked.push(ParkedCall { id, reads });
                return;
            }
            Some(Restart::With(partitions)) => {
                work.restarts += 1;
                self.counters.restarts += 1;
                let is_bulk = work.remaining().len() > RESTARTS_MAX as usize || work.has_ingest_batch();
                let needs_all = is_bulk || work.restarts > RESTARTS_MAX;
                entry.locks = if needs_all { all } else { entry.locks.union(partitions) };
            }
            Some(Restart::Windows(now_us)) => {
                work.delays_other_keys = is_full || !work.is_keyed || work.has_ingest_batch();
                work.waiting_since_us.get_or_insert(now_us);
                work.needs_executor = true;
                self.queue.renew_ticket(id);
            }
            Some(Restart::Long) | None => {}
        }

        self.queue.resume(id);
    }

    /// Returns the calls that were parked since the last call. Load each one, then resume it.
    pub fn take_parked(&mut self) -> Vec<ParkedCall> {
        take(&mut self.parked)
    }

    pub fn resume(&mut self, call: ParkedCall) {
        self.queue.unpark(call.id);
    }
}

/// Returns the approximate memory use of a queued call.
#[inline]
fn queued_bytes(call: &Call) -> usize {
    call.parameters.len() + size_of::<Batch>() + size_of::<Call>()
}
