//! A job: queued work together with the partitions that it has locked. A job owns its partitions while it
//! runs, so any thread can run it without access to the [`Engine`](crate::engine::Engine).

mod deduplication;
mod forwarded;
mod growth;
mod ingest;
mod transaction;
mod windows;

use crate::{
    call::{Arrival, Batch, Call, PartitionId, PayloadKind, Target},
    costs::{CallTimer, Costs, size_in_calls},
    counters::{JobCounters, Sample},
    engine::Stopwatch,
    failure::{Failure, FailureKind},
    idempotency::TablesInUse,
    ingest_batch::IngestReader,
    limits,
    load::Charge,
    long_calls::ShortProcedures,
    memory_budget::MemoryBudget,
    partition::{CallOutcome, FatalError, Partition},
    prefetch::{Prefetcher, UpcomingCall},
    queue::EntryId,
    read_ahead::{self, DiskRead},
    replies::Replies,
    running::CallTracker,
};
use std::{
    mem::take,
    sync::{Arc, atomic::AtomicU64},
};
use tollgate_cluster::consensus::LeaderEpoch;
use tollgate_procedures::{PartitionSet, partitions::RoutedEvent, statistics::PendingStatistics};
use tollgate_registry::{
    Registry, SharedRegistry,
    registry::{ProcedureId, RegisteredProcedure},
};
use tollgate_schema::ring::Ring;
use tollgate_storage::Savepoint;

/// A callback that runs on a set of partitions, between transactions.
pub type Visitor = Box<dyn FnMut(&mut [&mut Partition]) + Send>;

/// The content of a queue entry: a sequence of calls, or a visitor.
#[derive(Default)]
pub(crate) struct Work {
    pub batches: Vec<Arc<Batch>>,
    /// The calls, as indexes into `batches` and into that batch's calls, with their prices.
    pub calls: Vec<(u32, u32, Charge)>,
    /// The partitions to which the calls were charged. A restart can add further locks.
    pub charged: PartitionSet,
    pub visitor: Option<Visitor>,
    /// The leader epoch in which the calls arrived. In a later one, their procedures may be outdated.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The number of calls that have finished.
    pub done: usize,
    pub restarts: u32,
    /// The estimated cost, measured in small calls.
    pub weight: usize,
    /// The memory that the calls occupy.
    pub bytes: usize,
    /// Whether a network thread must not run this work.
    pub needs_executor: bool,
    pub is_keyed: bool,
    /// The event of a keyed decision, and the serial number of the registry entry that routed it.
    pub routed: Option<(u64, RoutedEvent)>,
    pub was_parked: bool,
    /// The time at which a call first had to wait for the windows of a very large key.
    pub waiting_since_us: Option<i64>,
    /// Whether that wait holds up whole partitions, or the queue is full.
    pub delays_other_keys: bool,
}

impl Work {
    #[inline]
    pub(crate) fn remaining(&self) -> impl ExactSizeIterator<Item = (&Batch, &Call)> {
        self.calls[self.done..].iter().map(|&(batch, call, _)| {
            let batch = &*self.batches[batch as usize];
            (batch, &batch.calls[call as usize])
        })
    }

    pub(crate) fn has_ingest_batch(&self) -> bool {
        self.remaining().any(|(_, call)| call.payload_kind == PayloadKind::Ingest)
    }
}

/// The reason that a call has to run again later. It has left no changes and no reply.
pub(crate) enum Restart {
    /// It needs these partitions too.
    With(PartitionSet),
    /// It must run as a long call.
    Long,
    /// It waits for these reads.
    After(Vec<DiskRead>),
    /// It waits for the windows of a very large key, as of this time.
    Windows(i64),
}

/// A queue entry that is part of a job.
pub(crate) struct Assignment {
    pub id: EntryId,
    pub locks: PartitionSet,
    pub work: Work,
}

/// The partitions that a transaction may access.
#[derive(Default)]
struct Scope {
    set: PartitionSet,
    /// The members of `set`, which are faster to iterate in this form.
    ids: Vec<PartitionId>,
}

impl Scope {
    fn assign(&mut self, set: PartitionSet) {
        self.set = set;
        self.ids.clear();
        self.ids.extend(set.iter());
    }
}

/// A reusable execution context. The engine fills it in `assign` and empties it in `finish`.
pub struct Job {
    registry: Arc<SharedRegistry>,
    ring: Arc<Ring>,
    /// Indexed by partition ID. `None` for partitions that are not `held`.
    pub(crate) partitions: Vec<Option<Box<Partition>>>,
    pub(crate) held: PartitionSet,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    /// The tables that had replies in any partition when the job was assigned.
    pub(crate) tables_in_use: TablesInUse,
    pub(crate) assignments: Vec<Assignment>,
    /// For each assignment, the number of calls that finished and the reason that the next one did not.
    pub(crate) progress: Vec<(usize, Option<Restart>)>,
    pub(crate) replies: Replies,
    /// The encoded receipts of forwarded calls.
    pub(crate) receipts: Vec<u8>,
    /// The size that the open round would have with this job's effects.
    pub(crate) round_bytes: usize,
    pub(crate) counters: JobCounters,
    pub(crate) running: Arc<CallTracker>,
    /// The job's own tracker, while `running` is that of a long call.
    pub(crate) suspended: Option<Arc<CallTracker>>,
    stopwatch: Option<Stopwatch>,
    costs: Option<Arc<Costs>>,
    /// If `None`, no call is treated as long.
    short_procedures: Option<Arc<ShortProcedures>>,
    /// The bytes that transactions may still add to the log.
    log_budget: Option<Arc<AtomicU64>>,
    memory_budget: Arc<MemoryBudget>,
    scope: Scope,
    /// A stack with one savepoint per partition for the call, and another for an ingest record.
    savepoints: Vec<Savepoint>,
    /// The decisions of the current transaction.
    statistics: PendingStatistics,
    /// The outcomes of the records of the current ingest batch, which may still restart.
    record_outcomes: Vec<(ProcedureId, CallOutcome)>,
}

impl Job {
    pub(crate) fn new(registry: Arc<SharedRegistry>, ring: Arc<Ring>) -> Job {
        Job {
            partitions: (0..ring.partitions()).map(|_| None).collect(),
            registry,
            ring,
            held: PartitionSet::EMPTY,
            leader_epoch: None,
            tables_in_use: TablesInUse::UNKNOWN,
            assignments: Vec::new(),
            progress: Vec::new(),
            replies: Replies::default(),
            receipts: Vec::new(),
            round_bytes: 0,
            counters: JobCounters::default(),
            running: Arc::default(),
            suspended: None,
            stopwatch: None,
            costs: None,
            short_procedures: None,
            log_budget: None,
            memory_budget: Arc::default(),
            scope: Scope::default(),
            savepoints: Vec::new(),
            statistics: PendingStatistics::default(),
            record_outcomes: Vec::new(),
        }
    }

    /// Enables execution time statistics and the isolation of long calls.
    pub fn timed(self, stopwatch: Stopwatch, short_procedures: Arc<ShortProcedures>) -> Job {
        Job { stopwatch: Some(stopwatch), short_procedures: Some(short_procedures), ..self }
    }

    /// Makes a timed job record the time of its calls in `costs`.
    pub fn with_costs(self, costs: Arc<Costs>) -> Job {
        Job { costs: Some(costs), ..self }
    }

    /// Makes the job roll back transactions that could fill the disk. The caller replenishes `bytes`.
    pub fn with_log_budget(self, bytes: Arc<AtomicU64>) -> Job {
        Job { log_budget: Some(bytes), ..self }
    }

    /// Makes the job roll back writes that would take the memory that decisions need.
    pub fn with_memory_budget(self, memory_budget: Arc<MemoryBudget>) -> Job {
        Job { memory_budget, ..self }
    }

    /// Returns the tracker of the running call, for the watchdog. Each long call has a new one.
    pub fn running(&self) -> &Arc<CallTracker> {
        &self.running
    }

    /// Returns the call if the job is a single long call, which should get its own thread.
    pub fn long_call(&self) -> Option<&Call> {
        if !self.running.is_isolated() {
            return None;
        }
        self.assignments.first()?.work.remaining().next().map(|(_, call)| call)
    }

    pub fn has_calls(&self) -> bool {
        self.assignments.first().is_some_and(|assignment| assignment.work.visitor.is_none())
    }

    /// Returns the estimated cost of the job, measured in small calls.
    pub fn weight(&self) -> usize {
        self.assignments.iter().map(|assignment| assignment.work.weight).sum()
    }

    #[inline]
    fn partition(&mut self, id: PartitionId) -> &mut Partition {
        self.partitions[usize::from(id)].as_mut().expect("the job holds the partition")
    }

    /// Runs the job. `now_us` is the current time in microseconds since the Unix epoch.
    ///
    /// # Errors
    ///
    /// Fails if a partition cannot apply the committed entries that it has yet to process.
    pub fn run(&mut self, now_us: i64) -> Result<(), FatalError> {
        debug_assert!(self.progress.is_empty(), "the job has already run");

        // Pending rollbacks and committed blocks must take effect before anything reads the stores.
        for id in self.held.iter() {
            self.partition(id).catch_up()?;
            // This node may have been elected before consensus learned of the failure.
            if self.partition(id).has_failed() {
                self.leader_epoch = None;
            }
        }

        let mut assignments = take(&mut self.assignments);
        let holds_all = assignments.iter().any(|assignment| assignment.locks.len() == self.partitions.len());
        let stopwatch = if holds_all { self.stopwatch } else { None };
        let started = stopwatch.map(|stopwatch| (stopwatch, stopwatch()));

        if let [Assignment { work: Work { visitor: Some(visitor), .. }, .. }] = &mut assignments[..] {
            let mut partitions = Vec::from_iter(self.partitions.iter_mut().filter_map(Option::as_deref_mut));
            visitor(&mut partitions);
            for partition in partitions {
                partition.store_mut().release_pins();
            }

            self.progress.push((0, None));
        } else {
            let costs = self.costs.take();
            let mut timer = CallTimer::new(costs.as_deref().zip(self.stopwatch));
            self.run_calls(&assignments, now_us, &mut timer);
            timer.switch_to(None);
            self.costs = costs;
        }

        for id in self.held.iter() {
            self.partition(id).prepare_drain();
            // This can read the disk, so it must not be left to the engine, which other threads wait for.
            if let Some(epoch) = self.leader_epoch {
                self.partition(id).tables_in_use(epoch);
            }
        }

        if let Some((stopwatch, started_ns)) = started {
            self.counters.new.all_partitions_ns += stopwatch().saturating_sub(started_ns);
        }

        self.assignments = assignments;
        Ok(())
    }

    fn run_calls(&mut self, assignments: &[Assignment], now_us: i64, timer: &mut CallTimer<'_>) {
        let initial = self.registry.get_owned();
        let mut rebound_registry = None::<Arc<Registry>>;
        self.counters.grow(initial.procedures().len());

        let registry = &*initial;
        let mut prefetcher = Prefetcher::new(assignments.iter().flat_map(|Assignment { work, .. }| {
            let event = work.routed.as_ref().map(|(_, event)| event);
            work.remaining().map(move |(batch, call)| {
                UpcomingCall::from_call(registry.get(call.procedure), batch, call).with_event(event)
            })
        }));

        // The calls behind a long one are requeued, so that they do not count as long too.
        let calls_max = if self.running.is_isolated() { 1 } else { usize::MAX };
        let mut scope = take(&mut self.scope);
        let mut current_batch = std::ptr::null();
        let mut forwarded = None;
        let mut cancellation = None;
        let mut is_abandoned = false;
        let _meter = tollgate_storage::meter::install(Some(self.running.meter()));

        for Assignment { locks, work, .. } in assignments {
            debug_assert!(locks.is_subset(self.held), "the job lacks a locked partition");
            scope.assign(*locks);

            // Stop at the first restart, so that the entry's later calls do not overtake that call.
            let mut done = 0;
            let outcome = work.remaining().take(calls_max).try_for_each(|(batch, call)| {
                timer.switch_to(Some(call.procedure));
                prefetcher.advance(&self.partitions[..]);
                // Consecutive calls usually share a batch, so look up its sink only when it changes.
                if !std::ptr::eq(current_batch, batch) {
                    self.running.set_caller(&batch.sink);
                    current_batch = std::ptr::from_ref(batch);
                    forwarded = batch.sink.forwarded();
                    cancellation = batch.sink.cancellation();
                    is_abandoned = batch.sink.is_abandoned();
                }

                if is_abandoned {
                    self.counters.count(call.procedure, reject(batch, call, ABANDONED));
                    done += 1;
                    return Ok(());
                }

                let registry = rebound_registry.as_ref().unwrap_or(&initial);
                let registered = registry.get(call.procedure);
                // Another version of the policy may take the ID from another field.
                let routed = work.routed.as_ref().filter(|(serial, _)| *serial == registered.serial);
                let decision_id = routed.and_then(|(_, event)| event.decision_id);
                let request = Request {
                    registered,
                    batch,
                    call,
                    scope: &scope,
                    now_us,
                    decision_id,
                    queued_us: None,
                    key: None,
                };
                let key = self.key_of(&request);
                let request = Request { key: key.as_ref(), ..request };
                if let Some(since_us) = work.waiting_since_us {
                    self.build_windows(&request, work, since_us)?;
                }
                self.check_deferral(&request, work)?;

                let is_system_call = request.registered.procedure.internal;
                if is_system_call && !batch.sink.admit_system_call(call.handle) {
                    reject(batch, call, "the call was deferred");
                    done += 1;
                    return Ok(());
                }

                let stopwatch = self.stopwatch.filter(|_| is_system_call);
                let started = stopwatch.map(|stopwatch| (stopwatch, stopwatch()));
                let outcome = if !self.leads(work) {
                    Ok(reject(batch, call, NOT_LEADER))
                } else if let Some(reason) = &cancellation {
                    Ok(fail_now(batch, call, Failure::new(FailureKind::Interrupted, reason.as_str())))
                } else {
                    let outcome = match forwarded {
                        Some(forwarded) => self.run_forwarded(forwarded, &request),
                        None => self.run_sampled(&request),
                    };
                    outcome.inspect(|_| timer.calls += size_in_calls(registered, call, request.parameters()))
                };

                if let Some((stopwatch, started_ns)) = started {
                    batch.sink.charge_system_call(stopwatch().saturating_sub(started_ns));
                }
                let outcome = outcome?;

                // An ingest batch counts each of its records instead.
                if call.payload_kind == PayloadKind::Parameters {
                    self.counters.count(call.procedure, outcome);
                }
                if let CallOutcome::Aborted | CallOutcome::Failed = outcome {
                    batch.sink.on_rollback(call.procedure, outcome == CallOutcome::Aborted);
                }

                // Later calls must use procedures that are bound to the new catalog.
                if call.target == Target::All
                    && self.is_all(&scope)
                    && self.partitions[0].as_ref().is_some_and(|first| first.sync_registry(&self.registry))
                {
                    let rebound = self.registry.get_owned();
                    self.counters.grow(rebound.procedures().len());
                    rebound_registry = Some(rebound);
                }

                done += 1;
                Ok(())
            });
            self.progress.push((done, outcome.err()));
        }

        self.scope = scope;
        self.statistics.clear();
        self.running.clear_caller();
    }

    #[inline]
    fn is_all(&self, scope: &Scope) -> bool {
        scope.ids.len() == self.partitions.len()
    }

    #[inline]
    fn leads(&self, work: &Work) -> bool {
        self.leader_epoch.is_some() && self.leader_epoch == work.leader_epoch
    }

    /// Checks whether a call must first move to its own thread or wait for the disk.
    #[inline]
    fn check_deferral(&self, request: &Request<'_>, work: &Work) -> Result<(), Restart> {
        if !self.leads(work) || self.running.is_isolated() {
            return Ok(());
        }

        // A call is parked at most once, so it makes progress even if its rows leave the cache again.
        if work.is_keyed && !work.was_parked {
            let mut reads = Vec::from_iter(self.read_for_key(request));
            let mut held = request.scope.ids.iter().flat_map(|id| &self.partitions[usize::from(*id)]);
            if let Some(policy) = &request.registered.policy
                && held.any(|partition| partition.store().is_tiered())
            {
                let stores = &self.partitions[..];
                let Request { decision_id, now_us, .. } = *request;
                let missing = |parameters| {
                    read_ahead::missing(policy, &self.ring, stores, parameters, decision_id, now_us)
                };
                reads.extend(match request.call.payload_kind {
                    PayloadKind::Parameters => missing(request.parameters()),
                    PayloadKind::Ingest => {
                        let (_, records) = IngestReader::new(request.parameters());
                        records.filter_map(|record| record.call.parameters()).flat_map(missing).collect()
                    }
                });
            }
            if !reads.is_empty() {
                return Err(Restart::After(reads));
            }
        }

        let is_short =
            self.short_procedures.as_ref().is_none_or(|known| known.is_short(request.call.procedure));
        if is_short { Ok(()) } else { Err(Restart::Long) }
    }

    #[inline(always)]
    fn run_sampled(&mut self, request: &Request<'_>) -> Result<CallOutcome, Restart> {
        let Request { registered, batch, call, .. } = *request;
        // The round must still fit in one log record after a call of the maximum size.
        if self.round_bytes > limits::ROUND_EFFECT_BYTES_MAX {
            let text = "nothing was done: too many changes are waiting to be logged; please try again";
            return Ok(reject(batch, call, text));
        }

        // The topic is about to switch to the new procedure. Running the records now would turn them into
        // dead letters.
        if call.payload_kind == PayloadKind::Ingest && registered.is_retired() {
            return Ok(reject(batch, call, "the topic's procedure is being replaced; please try again"));
        }

        let before = match self.stopwatch {
            Some(stopwatch) if self.counters.wants_sample(call.procedure) => {
                Some((stopwatch, stopwatch(), self.replies.bytes.len()))
            }
            _ => None,
        };
        let outcome = self.run_transaction(request)?;

        if let Some((stopwatch, started_ns, reply_start)) = before {
            let sample = Sample {
                execution_ns: stopwatch().saturating_sub(started_ns),
                result_bytes: (self.replies.bytes.len() - reply_start) as u64,
                parameter_bytes: call.parameters.len() as u64,
            };
            self.counters.new.sample(call.procedure, sample);
        }

        Ok(outcome)
    }
}

/// A call with everything that is needed to run it.
#[derive(Clone, Copy)]
struct Request<'a> {
    registered: &'a RegisteredProcedure,
    batch: &'a Batch,
    call: &'a Call,
    scope: &'a Scope,
    now_us: i64,
    /// See [`RoutedEvent::decision_id`].
    decision_id: Option<[u8; 16]>,
    /// The timestamp of the call's record, if it is imported.
    queued_us: Option<i64>,
    key: Option<&'a deduplication::Key<'a>>,
}

impl<'a> Request<'a> {
    #[inline]
    fn parameters(&self) -> &'a [u8] {
        self.batch.parameters(self.call)
    }

    /// Returns the partition of a single-partition call, or else the first one in scope.
    #[inline]
    fn home(&self) -> PartitionId {
        match self.call.target {
            Target::Partition(id) => id,
            Target::All => self.scope.ids[0],
        }
    }
}

const ABANDONED: &str = "not applied: the client disconnected before the call started";
const NOT_LEADER: &str = "not applied: this node is not the leader; please try again";

/// Immediately fails a call that has not run, with an error that invites a retry.
#[cold]
pub(crate) fn reject(batch: &Batch, call: &Call, text: &str) -> CallOutcome {
    fail_now(batch, call, Failure::new(FailureKind::Unavailable, text))
}

#[cold]
fn fail_now(batch: &Batch, call: &Call, failure: Failure) -> CallOutcome {
    batch.sink.send(Vec::new(), vec![(call.handle, failure)], &[Arrival::one(batch.received_us)]);
    CallOutcome::Failed
}
