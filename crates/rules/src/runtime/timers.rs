//! Delayed rules, which run some time `after` a decision.
//!
//! The decision inserts a *timer*. A later transaction deletes the timer and writes the findings, so a crash
//! can neither lose nor duplicate a finding. A timer that fails is postponed, so that the others can fire. If
//! it keeps failing, it is replaced by a finding that reports the failure.
//!
//! The leader first asks each partition separately which partitions its due timers need ([`TimersDue`]). One
//! transaction on those partitions then fires the timers in the order of their due times ([`TimersFire`]).

use super::{
    backlog::backlog_time,
    decide, labels, notifications,
    stored_decision::StoredDecision,
    system_tables::{Partitions, id_of},
};
use crate::model::{DecisionId, Policies, Policy, SystemTables, hex};
use std::{collections::BTreeMap, ops::Bound};
use tollgate_procedures::{
    Footprint, PartitionSet, Procedure,
    abort::Abort,
    builtin::tables::{Tables, TollgateTimers, TollgateTimersRef},
    system_call::{message, system_call},
    transaction::{MultiTx, Outcome},
};
use tollgate_schema::value::Value;
use tollgate_storage::{Store, tier::DiskError, typed::Access};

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

system_call! {
    /// Examines the timers of one partition that are due by `until_us`.
    TimersDue("@TimersDue") -> DueTimers {
        until_us: i64,
    }
}

message! {
    /// The result of examining the timers of a partition.
    struct DueTimers {
        /// The partitions that the due timers are expected to need. Empty if no timer is due.
        partitions: Vec<u16>,
        /// The due time of the first timer that is not due yet, if it is known.
        next_us: Option<i64>,
    }
}

message! {
    /// The timers that are due by `until_us`, and the partitions that store them or that they need.
    struct TimerScope {
        until_us: i64,
        partitions: Vec<u16>,
    }
}

impl TimerScope {
    /// Combines the results of [`TimersDue`] from all partitions. Returns `None` if no timer is due.
    pub fn new(until_us: i64, found: &[DueTimers]) -> Option<TimerScope> {
        let partitions: PartitionSet = found.iter().flat_map(|due| &due.partitions).copied().collect();
        (!partitions.is_empty()).then(|| TimerScope { until_us, partitions: partitions.iter().collect() })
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
        /// The due time of the next timer in the locked partitions, which may be in the past.
        next_us: Option<i64>,
        /// The errors of failed timers.
        failures: Vec<String>,
        /// The IDs of the decisions that have expired or whose rules were removed before their timers fired.
        skipped: Vec<String>,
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

/// Returns the oldest due timers of a partition, and one more than can fire, to report when that one is due.
fn oldest_timers(tables: &SystemTables, store: &Store, partition: u16, until_us: i64) -> Vec<Timer> {
    let oldest =
        store.index_range(tables.table_id(TollgateTimers::ID), 0, Bound::Unbounded, Bound::Unbounded);
    let mut timers = Vec::new();
    for timer in oldest.take(TIMERS_MAX + 1).map(TollgateTimersRef::from) {
        timers.push(Timer {
            due_us: timer.due(),
            partition: partition.into(),
            id: id_of(timer.id()),
            delay_us: timer.delay_us(),
        });
        if timer.due() > until_us {
            break;
        }
    }

    timers
}

/// Returns the procedure of [`TimersDue`].
pub(crate) fn due_procedure(policies: &Policies) -> Procedure {
    let policies = policies.clone();
    Procedure::system(move |tx, call: TimersDue| Ok(examine(&policies, tx.store(), call.until_us)))
        .read_only()
}

fn examine(policies: &Policies, store: &Store, until_us: i64) -> DueTimers {
    let (ring, partition) = store.placement().expect("the store belongs to a partition");
    let tables = system_tables(policies, store);
    let mut timers = oldest_timers(&tables, store, partition, until_us);
    let next_us = timers.pop_if(|timer| timer.due_us > until_us).map(|timer| timer.due_us);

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

    DueTimers { partitions: needed.iter().collect(), next_us }
}

pub(crate) fn fire(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: TimersFire,
) -> Result<TimerReport, Abort> {
    let tables = system_tables(policies, tx.held_stores()[0]);
    // A later timer must wait, because an earlier one may be stored outside the scope.
    let until_us = call.scope.as_ref().map_or(i64::MAX, |scope| scope.until_us).min(tx.now_us());

    let stores = tx.held().iter().zip(tx.held_stores());
    let mut timers: Vec<_> =
        stores.flat_map(|(partition, store)| oldest_timers(&tables, store, partition, until_us)).collect();

    timers.sort_unstable();
    let limit = if call.is_single { 1 } else { TIMERS_MAX };
    let due = timers.partition_point(|timer| timer.due_us <= until_us).min(limit);
    let next_us = timers.get(due).map(|timer| timer.due_us);
    let mut report = TimerReport { next_us, failures: Vec::new(), skipped: Vec::new() };

    for &timer @ Timer { partition, id, delay_us, .. } in &timers[..due] {
        tx.partition(partition).tollgate_timers().delete(&id, delay_us)?;

        match fire_one(policies, &tables, tx, timer, call.failure.as_ref())? {
            Firing::Done => {}
            Firing::Skipped => report.skipped.push(hex(&id)),
            Firing::Failed { reason, retry_us: None } => {
                report.failures.push(format!("{reason} (decision {}; will not be retried)", hex(&id)));
            }
            Firing::Failed { reason, retry_us: Some(due) } => {
                tx.partition(partition).tollgate_timers().insert(TollgateTimers {
                    id: &id,
                    delay_us,
                    due,
                })?;
                report.next_us = Some(report.next_us.map_or(due, |next_us| next_us.min(due)));
                report.failures.push(format!("{reason} (decision {}; will be retried)", hex(&id)));
            }
        }
    }

    // Without a cutoff, the next call would scan past the deleted timers that are still in data files.
    let cutoffs = BTreeMap::from_iter(timers[..due].iter().map(|timer| (timer.partition, timer.due_us)));
    for (partition, cutoff_us) in cutoffs {
        tx.partition(partition).store_mut().expire(
            tables.table_id(TollgateTimers::ID),
            cutoff_us,
            TIMERS_MAX,
        );
    }

    Ok(report)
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
                decide::evaluate_in_background(rules, partitions, id, values, at_us, outcome)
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
