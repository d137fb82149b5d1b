//! The predicted execution time of the calls that are admitted but not finished.
//!
//! The submitting thread prices a [`Slice`] of calls and adds it to the [`Load`]. The engine subtracts each
//! call's price again, however the call ends.

use crate::{
    call::{PartitionId, PayloadKind, Target},
    costs::{Costs, size_in_calls},
    limits,
    submission::{Submission, locks_of},
};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tollgate_procedures::PartitionSet;
use tollgate_registry::{Registry, registry::ProcedureId};

/// The way in which a caller responds to overload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Class {
    /// Its calls are rejected.
    #[default]
    Rejectable,
    /// It is slowed down.
    Paced,
}

/// The price of one call, as it was added to the load.
#[derive(Clone, Copy, Default)]
pub(crate) struct Charge {
    ns: u32,
    class: Class,
}

impl Charge {
    /// Returns the number of small calls that take as much of a job.
    pub(crate) fn weight(self) -> usize {
        self.ns as usize / limits::NS_PER_WEIGHT
    }
}

/// The nanoseconds of work in each [`Class`].
#[derive(Default)]
struct Account([AtomicU64; 2]);

impl Account {
    /// Returns the work that counts for a new call. Paced calls disregard the others, whose higher limit
    /// would starve them.
    fn ns_for(&self, class: Class) -> u64 {
        let paced_ns = self.0[Class::Paced as usize].load(Relaxed);
        match class {
            Class::Paced => paced_ns,
            Class::Rejectable => paced_ns + self.0[Class::Rejectable as usize].load(Relaxed),
        }
    }
}

/// The rate at which work arrives, as a moving average.
#[derive(Default)]
struct Inflow {
    since_tick_ns: AtomicU64,
    per_tick_ns: AtomicU64,
}

impl Inflow {
    /// The number of ticks that the average follows.
    const TICKS: u64 = 4;

    fn tick(&self) {
        let earlier_ns = self.per_tick_ns.load(Relaxed) * (Inflow::TICKS - 1);
        self.per_tick_ns.store((earlier_ns + self.since_tick_ns.swap(0, Relaxed)) / Inflow::TICKS, Relaxed);
    }

    /// Returns the work that is expected to arrive within `period_ns`.
    fn within_ns(&self, period_ns: u64) -> u64 {
        self.per_tick_ns.load(Relaxed).saturating_mul(period_ns) / limits::TICK_NS
    }
}

/// The unfinished work of a node. A call counts once in the total, and fully in each of its partitions.
pub struct Load {
    total: Account,
    partitions: Box<[Account]>,
    /// The inflow of each partition. A call on several partitions is divided among them.
    inflows: Box<[Inflow]>,
    /// The number of jobs that can run at a time.
    parallelism: AtomicU64,
}

impl Load {
    pub fn new(partitions: PartitionId) -> Load {
        Load {
            total: Account::default(),
            partitions: (0..partitions).map(|_| Account::default()).collect(),
            inflows: (0..partitions).map(|_| Inflow::default()).collect(),
            parallelism: AtomicU64::new(1),
        }
    }

    pub(crate) fn set_parallelism(&self, threads: usize) {
        self.parallelism.store(threads.max(1) as u64, Relaxed);
    }

    /// Updates the inflows. Call this once per tick.
    pub fn tick(&self) {
        self.inflows.iter().for_each(Inflow::tick);
    }

    /// Returns the predicted time until all admitted calls have run.
    pub fn drain_time_ns(&self) -> u64 {
        let shared_ns = self.total.ns_for(Class::Rejectable) / self.parallelism.load(Relaxed);
        self.partitions.iter().map(|account| account.ns_for(Class::Rejectable)).fold(shared_ns, u64::max)
    }

    /// Returns whether `slice` is predicted to wait longer than `limit_ns`, for its partitions or for an
    /// executor.
    #[inline]
    pub fn delays(&self, slice: &Slice, limit_ns: u64) -> bool {
        // At worst, each partition gets as much time as all the queued work takes.
        let worst_ns = self.total.ns_for(slice.class) * self.partitions.len() as u64;
        worst_ns > limit_ns && self.predicted_wait_ns(slice, limit_ns) > limit_ns
    }

    /// Returns the wait for the queued work, and for the work that arrives within `period_ns`.
    fn predicted_wait_ns(&self, slice: &Slice, period_ns: u64) -> u64 {
        let mut wait_ns = 0;
        let mut finish_ns = 0;
        for &(id, own_ns) in &slice.demand {
            let queued_ns = self.partitions[usize::from(id)].ns_for(slice.class);
            wait_ns = wait_ns.max(queued_ns);
            finish_ns = finish_ns.max(queued_ns + own_ns);
        }

        // Partitions take turns on the executors, so no other one gets more time than the slice's own need.
        // One with a shorter queue also uses its turns for the calls that arrive meanwhile.
        let mut competing_ns = 0;
        let mut overtaking_ns = 0;
        for (account, inflow) in self.partitions.iter().zip(&self.inflows) {
            let queued_ns = account.ns_for(slice.class);
            competing_ns += queued_ns.min(finish_ns);
            if slice.class == Class::Rejectable {
                overtaking_ns += inflow.within_ns(period_ns).min(wait_ns.saturating_sub(queued_ns));
            }
        }

        let shared_ns = competing_ns.min(self.total.ns_for(slice.class)) + overtaking_ns;
        wait_ns.max(shared_ns / self.parallelism.load(Relaxed))
    }

    /// Adds a slice to the load. The result must be submitted to the engine that shares this load.
    pub fn charge(&self, slice: Slice) -> Submission {
        let Slice { mut calls, class, charges, demand, total_ns } = slice;
        self.total.0[class as usize].fetch_add(total_ns, Relaxed);

        let held_ns = demand.iter().map(|(_, ns)| ns).sum::<u64>().max(1);
        for (id, ns) in demand {
            self.partitions[usize::from(id)].0[class as usize].fetch_add(ns, Relaxed);
            self.inflows[usize::from(id)]
                .since_tick_ns
                .fetch_add(ns.saturating_mul(total_ns) / held_ns, Relaxed);
        }

        calls.charges = charges.into();
        calls
    }

    /// Subtracts calls that were charged to `partitions`.
    pub(crate) fn release(&self, partitions: PartitionSet, charges: impl IntoIterator<Item = Charge>) {
        let mut sums_ns = [0; 2];
        for charge in charges {
            sums_ns[charge.class as usize] += u64::from(charge.ns);
        }

        for (class, ns) in sums_ns.into_iter().enumerate().filter(|(_, ns)| *ns > 0) {
            let accounts = partitions.iter().map(|id| &self.partitions[usize::from(id)]);
            for account in accounts.chain([&self.total]) {
                let before_ns = account.0[class].fetch_sub(ns, Relaxed);
                debug_assert!(before_ns >= ns, "more was released than charged");
            }
        }
    }
}

/// Consecutive calls of a batch that are admitted together, with their predicted time.
pub struct Slice {
    calls: Submission,
    class: Class,
    charges: Vec<Charge>,
    /// The time for which the calls hold each of their partitions.
    demand: Vec<(PartitionId, u64)>,
    total_ns: u64,
}

/// The time per call above which a network thread would neglect its sockets, where calls would then queue
/// without passing admission control.
const LIGHT_CALL_NS_MAX: u32 = 500_000;

impl Slice {
    /// Prices the next calls of `rest` and removes them from it. The slice ends with the call that reaches
    /// `ns_max`, if the batch can be divided.
    pub fn take(
        rest: &mut Submission,
        class: Class,
        ns_max: u64,
        registry: &Registry,
        costs: &Costs,
        partitions: PartitionId,
    ) -> Slice {
        let batch = &*rest.batch;
        let mut footprints = rest.footprints.iter().peekable();
        let mut charges = Vec::with_capacity(rest.end - rest.next);
        let mut demand_ns = vec![0; usize::from(partitions)];
        let mut used = PartitionSet::EMPTY;
        let mut total_ns = 0;
        let mut is_heavy = false;
        let mut is_divisible = None;

        for (index, call) in batch.calls.iter().enumerate().take(rest.end).skip(rest.next) {
            if total_ns >= ns_max && *is_divisible.get_or_insert_with(|| rest.is_divisible()) {
                break;
            }

            let keys = footprints.next_if(|(keyed, _)| *keyed == index).map(|(_, keys)| keys);
            let locks = locks_of(call, keys, partitions);
            let estimate_ns = costs.estimate_ns(call.procedure);
            let size = size_in_calls(registry.get(call.procedure), call, batch.parameters(call));
            let ns = u32::try_from(size * u64::from(estimate_ns)).unwrap_or(u32::MAX);

            for id in locks.iter() {
                demand_ns[usize::from(id)] += u64::from(ns);
            }
            used = used.union(locks);
            total_ns += u64::from(ns);
            is_heavy |= estimate_ns > LIGHT_CALL_NS_MAX;
            charges.push(Charge { ns, class });
        }

        let mut calls = rest.split_to(rest.next + charges.len());
        calls.needs_executor |= is_heavy;
        let demand = used.iter().map(|id| (id, demand_ns[usize::from(id)])).collect();
        Slice { calls, class, charges, demand, total_ns }
    }

    /// Returns the predicted execution time of the calls.
    pub fn total_ns(&self) -> u64 {
        self.total_ns
    }

    /// Returns the procedure of the first call.
    pub fn procedure(&self) -> ProcedureId {
        self.calls.batch.calls[self.calls.next].procedure
    }

    /// Returns whether the engine will skip the calls, because their caller has gone.
    pub fn is_abandoned(&self) -> bool {
        self.calls.batch.sink.is_abandoned()
    }

    /// Returns the calls without adding them to the load.
    pub fn uncharged(self) -> Submission {
        self.calls
    }
}

impl Submission {
    /// Returns whether other callers' work may come between the calls. The shares of a split Kafka batch stay
    /// together, so that a retry finds all or none of them queued.
    fn is_divisible(&self) -> bool {
        let calls = &self.batch.calls;
        calls.iter().all(|call| call.payload_kind == PayloadKind::Parameters)
            || calls.iter().all(|call| call.payload_kind == PayloadKind::Ingest && call.target == Target::All)
    }
}
