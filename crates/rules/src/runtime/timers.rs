//! Delayed rules, which run some time `after` a decision.
//!
//! The decision inserts a *timer*. A later transaction deletes the timer and writes the findings, so a crash
//! can neither lose nor duplicate a finding. A timer is discarded if its rules exceed the call time limit.

use super::{
    decide, labels,
    system_tables::{Partitions, id_of},
};
use crate::model::{FollowUp, Policies, SystemTables, hex};
use std::{collections::BTreeMap, ops::Bound};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateTimers, TollgateTimersRef},
    system_call::{message, system_call},
    transaction::{MultiTx, Outcome},
};
use tollgate_schema::value::Value;

/// The maximum number of timers per transaction, which blocks all partitions while it runs.
const TIMERS_MAX: usize = 128;

message! {
    /// The due timers that a call processes.
    #[derive(Default)]
    enum TimerStep {
        #[default]
        FireMany,
        FireOldest,
        /// Deletes the oldest timer without running its rules.
        DiscardOldest,
    }
}

system_call! {
    /// Fires the oldest timers that are due.
    #[derive(Default)]
    TimersFire("@TimersFire") -> TimerReport {
        step: TimerStep,
    }
}

/// A state machine that isolates a timer whose rules exceed the call time limit. Such a timer would otherwise
/// be retried forever and block all partitions each time. After a canceled call, timers fire one at a time,
/// and a timer that is canceled again is discarded.
#[derive(Default)]
pub struct TimerPace {
    singles_left: usize,
    discards_next: bool,
}

impl TimerPace {
    pub fn next_call(&self) -> TimersFire {
        let step = match self {
            TimerPace { discards_next: true, .. } => TimerStep::DiscardOldest,
            TimerPace { singles_left: 1.., .. } => TimerStep::FireOldest,
            _ => TimerStep::FireMany,
        };
        TimersFire { step }
    }

    /// Records that the last call completed.
    pub fn record_success(&mut self) {
        *self = TimerPace { singles_left: self.singles_left.saturating_sub(1), discards_next: false };
    }

    /// Records that the last call was canceled.
    pub fn record_cancellation(&mut self) {
        *self = TimerPace { singles_left: TIMERS_MAX, discards_next: self.singles_left > 0 };
    }
}

message! {
    /// The result of firing timers.
    struct TimerReport {
        /// The due time of the next timer, which may be in the past.
        next_us: Option<i64>,
        /// The errors of failed timers. Those timers are deleted so that they do not block the others.
        failures: Vec<String>,
    }
}

pub(crate) fn fire(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: TimersFire,
) -> Result<TimerReport, Abort> {
    let known = policies.iter().next().map(|policy| policy.sources.system_tables.clone());
    let tables = known.unwrap_or_else(|| SystemTables::new(tx.stores()[0].catalog()));
    let now_us = tx.now_us();

    // Read one timer more than can fire, to report when the next one is due.
    let mut timers = Vec::new();
    for (partition, store) in tx.stores().iter().enumerate() {
        let oldest =
            store.index_range(tables.table_id(TollgateTimers::ID), 0, Bound::Unbounded, Bound::Unbounded);
        for timer in oldest.take(TIMERS_MAX + 1).map(TollgateTimersRef::from) {
            timers.push((timer.due(), partition, id_of(timer.id()), timer.delay_us()));
            if timer.due() > now_us {
                break;
            }
        }
    }

    timers.sort_unstable();
    let limit = if call.step == TimerStep::FireMany { TIMERS_MAX } else { 1 };
    let due = timers.partition_point(|(due_us, ..)| *due_us <= now_us).min(limit);
    let mut report =
        TimerReport { next_us: timers.get(due).map(|(due_us, ..)| *due_us), failures: Vec::new() };

    for &(_, partition, id, delay_us) in &timers[..due] {
        // Delete the timer outside the savepoint, so that it is gone even if its rules fail (invariant 30).
        tx.partition(partition).tollgate_timers().delete(&id, delay_us)?;

        // The event may have been erased, or the rules removed, since the timer was set.
        let Some(decision) = tables.decision(tx.stores()[partition], &id)? else { continue };
        let Some(policy) = policies.get(&decision.pack, &decision.policy) else { continue };
        let Some(FollowUp { rules, .. }) = policy.follow_ups.iter().find(|known| known.delay_us == delay_us)
        else {
            continue;
        };

        // The original action becomes the variable `decided`. The rules run as of the event time plus the
        // delay, however late the timer fires.
        let mut values = decision.event_for(&rules.event);
        let evaluation = &decision.evaluation;
        values.push(Value::from(&*evaluation.action));
        let at_us = decision.at_us.saturating_add(delay_us);

        // An event that has since been labeled as fraud earns no rewards, just like a rejected one.
        let is_fraud = rules.logic.gives_rewards()
            && labels::is_labeled_as_fraud(&policy.event, &policy.sources, tx.stores()[partition], &id)?;
        let outcome = if is_fraud { Outcome::Reject } else { evaluation.outcome };

        let result = match call.step {
            TimerStep::DiscardOldest => {
                let names =
                    rules.logic.rules.iter().map(|rule| rule.name.as_str()).collect::<Vec<_>>().join(" or ");
                Err(Abort::user(format!("rule {names} exceeded the call time limit")))
            }
            TimerStep::FireMany | TimerStep::FireOldest => Partitions::all(tx, &rules.sources)
                .with_savepoint(|partitions| {
                    decide::evaluate_in_background(rules, partitions, id, values, at_us, outcome)
                }),
        };

        match result {
            Ok(_) => {}
            // The rollback restores the timer, which can succeed later.
            Err(error @ Abort::Unavailable(_)) => return Err(error),
            Err(error) => {
                report.failures.push(format!("{} after decision {}: {error}", rules.id.full_name, hex(&id)));
            }
        }
    }

    // Without a cutoff, the next call would scan past the deleted timers that are still in data files.
    let cutoffs =
        BTreeMap::from_iter(timers[..due].iter().map(|&(due_us, partition, ..)| (partition, due_us)));
    for (partition, cutoff_us) in cutoffs {
        tx.stores()[partition].expire(tables.table_id(TollgateTimers::ID), cutoff_us, TIMERS_MAX);
    }

    Ok(report)
}
