//! Delayed rules, which run some time `after` a decision.
//!
//! The decision inserts a *timer*. A later transaction deletes the timer and writes the findings, so a crash
//! can neither lose nor duplicate a finding. A timer that fails is postponed, so that the others can fire. If
//! it keeps failing, it is replaced by a finding that reports the failure.
//!
//! Each pack has a *queue* of its own, because the timers of one pack may have to wait for an import while
//! those of the others fire.
//!
//! The leader first asks each partition separately which partitions its due timers need ([`TimersDue`]). One
//! transaction on those partitions then fires the timers in the order of their due times ([`TimersFire`]).

use super::{
    backlog::backlog_time,
    decide, labels, notifications,
    stored_decision::StoredDecision,
    system_tables::{IndexKey, Partitions, id_of},
};
use crate::model::{DecisionId, Policies, Policy, SystemTables, hex};
use std::{collections::BTreeMap, ops::Bound};
use tollgate_procedures::{
    Footprint, PartitionSet, Procedure,
    abort::Abort,
    builtin::tables::{
        Tables, TollgateTimerQueues, TollgateTimerQueuesRef, TollgateTimers, TollgateTimersRef,
    },
    system_call::{message, system_call},
    transaction::{MultiTx, Outcome, Tx},
};
use tollgate_schema::{types::Type, value::Value};
use tollgate_storage::{Store, key, tier::DiskError, typed::Access};

/// The maximum number of timers per transaction, which blocks their partitions while it runs.
const TIMERS_MAX: usize = 128;

/// The bounds of the wait before a retry. A timer that fails when it has been postponed by the maximum in
/// total is not retried.
const WAIT_US_MIN: i64 = 5_000_000;
const WAIT_US_MAX: i64 = 3_600_000_000;

/// The ratio between a wait and all earlier ones. It is high because an attempt can block calls.
const BACKOFF_FACTOR: i64 = 9;

/// The first wait before a retry if stored data is unavailable. These retries are not limited.
const UNAVAILABLE_WAIT_US: i64 = 60_000_000;

message! {
    /// The failure of a whole transaction, such as a timeout.
    struct TimerFailure {
        reason: String,
        /// Whether stored data could not be read.
        is_unavailable: bool,
    }
}

message! {
    /// A time in the queue of a pack.
    struct PackTime {
        pack: String,
        at_us: i64,
    }
}

impl PackTime {
    /// Returns the earliest of the times that belong to `pack`.
    pub fn earliest(times: &[PackTime], pack: &str) -> Option<i64> {
        times.iter().filter(|time| time.pack == pack).map(|time| time.at_us).min()
    }
}

message! {
    /// The times up to which timers are due.
    struct TimerLimits {
        until_us: i64,
        /// The earlier limits of the packs that wait for an import.
        packs: Vec<PackTime>,
    }
}

impl TimerLimits {
    /// Returns the same limit for all packs.
    pub fn new(until_us: i64) -> TimerLimits {
        TimerLimits { until_us, packs: Vec::new() }
    }

    /// Returns the limit of a pack.
    pub fn of(&self, pack: &str) -> i64 {
        PackTime::earliest(&self.packs, pack).unwrap_or(i64::MAX).min(self.until_us)
    }

    /// Returns whether any of the due times is within the limit of its pack.
    pub fn admit_any(&self, due: &[PackTime]) -> bool {
        due.iter().any(|time| time.at_us <= self.of(&time.pack))
    }
}

system_call! {
    /// Examines the due timers of one partition.
    TimersDue("@TimersDue") -> DueTimers {
        limits: TimerLimits,
    }
}

message! {
    /// The result of examining the timers of a partition.
    struct DueTimers {
        /// The partitions that the due timers are expected to need. Empty if no timer is due.
        partitions: Vec<u16>,
        /// The due time of each pack's first timer that is not due yet, if it is known.
        next: Vec<PackTime>,
    }
}

message! {
    /// The timers that are due, and the partitions that store them or that they need.
    struct TimerScope {
        limits: TimerLimits,
        partitions: Vec<u16>,
    }
}

impl TimerScope {
    /// Combines the results of [`TimersDue`] from all partitions. Returns `None` if no timer is due.
    pub fn new(limits: TimerLimits, found: &[DueTimers]) -> Option<TimerScope> {
        let partitions: PartitionSet = found.iter().flat_map(|due| &due.partitions).copied().collect();
        (!partitions.is_empty()).then(|| TimerScope { limits, partitions: partitions.iter().collect() })
    }
}

system_call! {
    /// Fires the oldest timers that are due.
    #[derive(Default)]
    TimersFire("@TimersFire") -> TimerReport {
        /// `None` locks all partitions, and considers all their timers.
        scope: Option<TimerScope>,
        /// Whether only the oldest timer is processed.
        is_single: bool,
        /// The result to record for that timer instead of running its rules.
        failure: Option<TimerFailure>,
    }
}

impl TimersFire {
    pub(crate) fn footprint(&self) -> Option<Footprint> {
        let partitions = self.scope.as_ref()?.partitions.iter().copied().collect();
        Some(Footprint { partitions, ..Footprint::default() })
    }
}

/// A state machine that isolates a timer that fails its whole transaction, and would therefore stay ahead of
/// all others. After a failed call, timers fire one at a time, so that the next failure identifies the timer.
#[derive(Default)]
pub struct TimerPace {
    singles_left: usize,
    failure: Option<TimerFailure>,
}

impl TimerPace {
    pub fn next_call(&self, scope: Option<TimerScope>) -> TimersFire {
        TimersFire { scope, is_single: self.singles_left > 0, failure: self.failure.clone() }
    }

    /// Records that the last call completed.
    pub fn record_success(&mut self) {
        *self = TimerPace { singles_left: self.singles_left.saturating_sub(1), failure: None };
    }

    /// Records that the last call was rolled back.
    pub fn record_failure(&mut self, failure: TimerFailure) {
        *self = TimerPace { singles_left: TIMERS_MAX, failure: (self.singles_left > 0).then_some(failure) };
    }
}

message! {
    /// The result of firing timers.
    struct TimerReport {
        /// The due time of the next timer of each queue in the locked partitions, which may be in the past.
        next: Vec<PackTime>,
        /// The errors of failed timers.
        failures: Vec<String>,
        /// The IDs of the decisions that have expired or whose rules were removed before their timers fired.
        skipped: Vec<String>,
    }
}

impl TimerReport {
    /// Returns the due time of the next timer of any pack.
    pub fn next_us(&self) -> Option<i64> {
        self.next.iter().map(|time| time.at_us).min()
    }
}

/// A stored timer. Timers are ordered by their due times.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    due_us: i64,
    partition: usize,
    id: DecisionId,
    delay_us: i64,
}

/// The first timers of a pack in one partition.
struct Queue {
    pack: String,
    /// The timers that are due, of which there is at most one more than can fire.
    due: Vec<Timer>,
    /// The due time of the timer after them, if that is not due.
    next_us: Option<i64>,
}

/// The result of processing a timer.
enum Firing {
    Done,
    Skipped,
    /// Without a time for a retry, the failure has been published as a finding.
    Failed {
        reason: String,
        retry_us: Option<i64>,
    },
}

fn system_tables(policies: &Policies, store: &Store) -> SystemTables {
    let known = policies.iter().next().map(|policy| policy.sources.system_tables.clone());
    known.unwrap_or_else(|| SystemTables::new(store.catalog()))
}

/// Adds a timer to the queue of its pack.
pub(crate) fn enqueue(tx: &mut Tx<'_>, timer: TollgateTimers<'_>) -> Result<(), Abort> {
    let start_us = tx.read().tollgate_timer_queues().get(timer.pack).map(|queue| queue.start_at());
    if start_us.is_none_or(|start_us| timer.due < start_us) {
        tx.tollgate_timer_queues().upsert(TollgateTimerQueues { pack: timer.pack, start_at: timer.due })?;
    }

    tx.tollgate_timers().upsert(timer)?;
    Ok(())
}

/// Reads the start of each queue in a partition.
fn queues(tables: &SystemTables, store: &Store, partition: u16, limits: &TimerLimits) -> Vec<Queue> {
    let read = |stored: TollgateTimerQueuesRef<'_>| {
        // A scan from the beginning would read the deleted timers that are still in data files.
        let prefix = IndexKey::new(stored.pack()).into_bytes();
        let mut start = prefix.clone();
        key::push_integer(stored.start_at(), Type::Timestamp, &mut start);
        let table = tables.table_id(TollgateTimers::ID);
        let timers = store.index_range(table, 0, Bound::Included(&start), Bound::Included(&prefix));

        let until_us = limits.of(stored.pack());
        let mut queue = Queue { pack: stored.pack().to_string(), due: Vec::new(), next_us: None };
        for timer in timers.take(TIMERS_MAX + 1).map(TollgateTimersRef::from) {
            if timer.due() > until_us {
                queue.next_us = Some(timer.due());
                break;
            }

            queue.due.push(Timer {
                due_us: timer.due(),
                partition: partition.into(),
                id: id_of(timer.id()),
                delay_us: timer.delay_us(),
            });
        }

        // The index does not order equal due times by ID.
        queue.due.sort_unstable();
        queue
    };

    store.scan(tables.table_id(TollgateTimerQueues::ID)).map(|row| read(row.row().into())).collect()
}

/// Returns the procedure of [`TimersDue`].
pub(crate) fn due_procedure(policies: &Policies) -> Procedure {
    let policies = policies.clone();
    Procedure::system(move |tx, call: TimersDue| Ok(examine(&policies, tx.store(), &call.limits))).read_only()
}

fn examine(policies: &Policies, store: &Store, limits: &TimerLimits) -> DueTimers {
    let (ring, partition) = store.placement().expect("the store belongs to a partition");
    let tables = system_tables(policies, store);
    let mut timers = Vec::new();
    let mut next = Vec::new();
    for Queue { pack, due, next_us } in queues(&tables, store, partition, limits) {
        timers.extend(due);
        next.extend(next_us.map(|at_us| PackTime { pack, at_us }));
    }

    // A backlog is fired in several transactions with the same scope, which must also cover unseen timers.
    let all = PartitionSet::all(ring.partitions());
    let mut needed = if timers.len() > TIMERS_MAX { all } else { PartitionSet::EMPTY };
    for Timer { id, delay_us, .. } in timers {
        needed.insert(partition);
        if needed == all {
            break;
        }

        // A timer whose decision or rules are missing is skipped or postponed in its own partition.
        if let Ok(Ok(Some(decision))) = DiskError::catch(|| tables.decision(store, &id))
            && let Some((_, rules)) = rules_of(policies, &decision, delay_us)
        {
            let mut footprint = Footprint::default();
            rules.add_keys(ring, &variables(rules, &decision), &mut footprint);
            needed = if rules.trigger.routing.needs_all { all } else { needed.union(footprint.partitions) };
        }
    }

    DueTimers { partitions: needed.iter().collect(), next }
}

pub(crate) fn fire(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: TimersFire,
) -> Result<TimerReport, Abort> {
    let tables = system_tables(policies, tx.held_stores()[0]);
    // A later timer must wait, because an earlier one may be stored outside the scope.
    let mut limits = call.scope.map_or(TimerLimits::new(i64::MAX), |scope| scope.limits);
    limits.until_us = limits.until_us.min(tx.now_us());

    let stores = tx.held().iter().zip(tx.held_stores());
    let queues = BTreeMap::from_iter(
        stores.map(|(partition, store)| (usize::from(partition), queues(&tables, store, partition, &limits))),
    );

    let due = queues.values().flatten().flat_map(|queue| queue.due.iter().map(|timer| (*timer, &queue.pack)));
    let mut timers = Vec::from_iter(due);
    timers.sort_unstable();
    timers.truncate(if call.is_single { 1 } else { TIMERS_MAX });

    let mut report = TimerReport { next: Vec::new(), failures: Vec::new(), skipped: Vec::new() };
    let last = timers.last().map(|(timer, _)| *timer);
    for (&partition, queues) in &queues {
        report.next.extend(dequeue(&tables, &mut tx.partition(partition), queues, last)?);
    }

    for (timer @ Timer { partition, id, delay_us, .. }, pack) in timers {
        match fire_one(policies, &tables, tx, timer, call.failure.as_ref())? {
            Firing::Done => {}
            Firing::Skipped => report.skipped.push(hex(&id)),
            Firing::Failed { reason, retry_us: None } => {
                report.failures.push(format!("{reason} (decision {}; will not be retried)", hex(&id)));
            }
            Firing::Failed { reason, retry_us: Some(due) } => {
                enqueue(&mut tx.partition(partition), TollgateTimers { id: &id, delay_us, pack, due })?;
                report.next.push(PackTime { pack: pack.clone(), at_us: due });
                report.failures.push(format!("{reason} (decision {}; will be retried)", hex(&id)));
            }
        }
    }

    Ok(report)
}

/// Deletes the timers of a partition up to `last`, and returns the due time of each queue's next timer.
fn dequeue(
    tables: &SystemTables,
    tx: &mut Tx<'_>,
    queues: &[Queue],
    last: Option<Timer>,
) -> Result<Vec<PackTime>, Abort> {
    let mut next = Vec::new();
    let mut deleted_us = None;
    for Queue { pack, due, next_us } in queues {
        let (deleted, remaining) = due.split_at(due.partition_point(|timer| Some(*timer) <= last));
        for timer in deleted {
            tx.tollgate_timers().delete(&timer.id, timer.delay_us)?;
            deleted_us = deleted_us.max(Some(timer.due_us));
        }

        let Some(start_at) = remaining.first().map(|timer| timer.due_us).or(*next_us) else {
            tx.tollgate_timer_queues().delete(pack)?;
            continue;
        };

        if !deleted.is_empty() {
            tx.tollgate_timer_queues().upsert(TollgateTimerQueues { pack, start_at })?;
        }
        next.push(PackTime { pack: pack.clone(), at_us: start_at });
    }

    // The cutoff lets compaction drop the data files of deleted timers.
    if let Some(deleted_us) = deleted_us {
        let cutoff_us = next.iter().map(|time| time.at_us).fold(deleted_us, i64::min);
        tx.store_mut().expire(tables.table_id(TollgateTimers::ID), cutoff_us, TIMERS_MAX);
    }

    Ok(next)
}

/// Returns the active policy of a decision and its rules for the delay, unless they have been removed.
fn rules_of<'p>(
    policies: &'p Policies,
    decision: &StoredDecision<'_>,
    delay_us: i64,
) -> Option<(&'p Policy, &'p Policy)> {
    let policy = policies.get(&decision.pack, &decision.policy)?;
    let follow_up = policy.follow_ups.iter().find(|known| known.delay_us == delay_us)?;
    Some((policy, &follow_up.rules))
}

/// Returns the event's values, followed by the original action, which becomes the variable `decided`.
fn variables(rules: &Policy, decision: &StoredDecision<'_>) -> Vec<Value> {
    let mut values = decision.event_for(&rules.event);
    values.push(Value::from(&*decision.evaluation.action));
    values
}

/// Runs the rules of a timer, or records the `failure` of an earlier attempt.
fn fire_one(
    policies: &Policies,
    tables: &SystemTables,
    tx: &mut MultiTx<'_>,
    Timer { due_us, partition, id, delay_us }: Timer,
    failure: Option<&TimerFailure>,
) -> Result<Firing, Abort> {
    let now_us = tx.now_us();
    let found = DiskError::catch(|| tables.decision(tx.partition(partition).store(), &id));
    let decision = match found.unwrap_or_else(|error| Err(Abort::Unavailable(error.to_string()))) {
        Ok(Some(decision)) => decision,
        Ok(None) => return Ok(Firing::Skipped),
        Err(error) => {
            return Ok(Firing::Failed {
                reason: error.to_string(),
                retry_us: Some(now_us + UNAVAILABLE_WAIT_US),
            });
        }
    };

    let Some((policy, rules)) = rules_of(policies, &decision, delay_us) else { return Ok(Firing::Skipped) };

    let result = match failure.cloned() {
        Some(TimerFailure { reason, is_unavailable: true }) => Err(Abort::Unavailable(reason)),
        Some(TimerFailure { reason, .. }) => Err(Abort::User(reason)),
        None => {
            // The rules run as of the event time plus the delay, however late the timer fires.
            let values = variables(rules, &decision);
            let at_us = decision.at_us.saturating_add(delay_us);

            // An event that has since been labeled as fraud earns no rewards, just like a rejected one.
            let is_fraud = rules.logic.gives_rewards()
                && labels::is_labeled_as_fraud(
                    &policy.event,
                    &policy.sources,
                    tx.partition(partition).store(),
                    &id,
                )?;
            let outcome = if is_fraud { Outcome::Reject } else { decision.evaluation.outcome };

            let mut partitions = Partitions::all(tx, &rules.sources);
            let on_time_us = decision.extras.backlog_us.map_or(due_us, |as_of_us| as_of_us + delay_us);
            partitions.backlog_us = backlog_time(on_time_us, now_us);
            partitions.with_savepoint(|partitions| {
                decide::evaluate_in_background(rules, partitions, id, values, at_us, outcome, None)
            })
        }
    };
    let Err(error) = result else { return Ok(Firing::Done) };

    // A retry needs the decision, which is retained for at least the TTL.
    let ttl_us = policy.event.ttl.as_ref().map_or(i64::MAX, |ttl| ttl.period_us);
    let retry_us = retry_wait_us(&error, postponed_us(due_us - decision.decided_us, delay_us))
        .map(|wait_us| now_us + wait_us)
        .filter(|retry_us| retry_us - decision.decided_us < ttl_us);
    if retry_us.is_none() {
        let values = decision.event_for(&rules.event);
        notifications::publish_failure(rules, &mut Partitions::all(tx, &rules.sources), Some(&id), &values)?;
    }

    let reason = format!("rule {} of {}: {error}", notifications::rule_names(rules), rules.id.full_name);
    Ok(Firing::Failed { reason, retry_us })
}

/// Returns the total postponement of a timer that is due `elapsed_us` after its decision.
fn postponed_us(elapsed_us: i64, delay_us: i64) -> i64 {
    // In a backlog, some or all of the delay had passed before the decision.
    if elapsed_us < delay_us { elapsed_us.max(0) } else { elapsed_us - delay_us }
}

/// Returns the wait before the next attempt, if any, of a timer that has been postponed by `postponed_us`.
fn retry_wait_us(error: &Abort, postponed_us: i64) -> Option<i64> {
    match error {
        Abort::Unavailable(_) => Some(postponed_us.clamp(UNAVAILABLE_WAIT_US, WAIT_US_MAX)),
        _ if postponed_us >= WAIT_US_MAX => None,
        _ => Some((postponed_us * BACKOFF_FACTOR).clamp(WAIT_US_MIN, WAIT_US_MAX)),
    }
}
