//! Rules that run some time `after` a decision. The decision writes a *timer*, and one transaction deletes it
//! and writes what its rules find: so no kill loses a finding or tells it twice. Only one whose rules take
//! longer than a call may is given up. Never knows: who calls, or when.

use super::{
    decide, labels,
    system_tables::{Partitions, id_of},
};
use crate::model::{FollowUp, Policies, SystemTables, hex};
use std::ops::Bound;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateTimers, TollgateTimersRef},
    system_call::{message, system_call},
    transaction::{MultiTx, Outcome},
};
use tollgate_schema::value::Value;

/// Timers of one transaction. All partitions wait for it.
const TIMERS_MAX: usize = 128;

message! {
    /// Which of the timers that are due a call takes.
    #[derive(Default)]
    enum TimerStep {
        #[default]
        FireMany,
        FireOldest,
        /// It is deleted, and its rules are not run.
        GiveUpOldest,
    }
}

system_call! {
    /// Fires the oldest timers that are due.
    #[derive(Default)]
    TimersFire("@TimersFire") -> TimerReport {
        step: TimerStep,
    }
}

/// Finds the timer whose rules take longer than a call may: it would else be tried for ever, and hold up all
/// partitions each time. After a call that was ended, timers fire one by one, and one that is ended by itself
/// is given up.
#[derive(Default)]
pub struct TimerPace {
    singles_left: usize,
    gives_up: bool,
}

impl TimerPace {
    pub fn next_call(&self) -> TimersFire {
        let step = match self {
            TimerPace { gives_up: true, .. } => TimerStep::GiveUpOldest,
            TimerPace { singles_left: 1.., .. } => TimerStep::FireOldest,
            _ => TimerStep::FireMany,
        };
        TimersFire { step }
    }

    pub fn note_answer(&mut self) {
        *self = TimerPace { singles_left: self.singles_left.saturating_sub(1), gives_up: false };
    }

    pub fn note_interruption(&mut self) {
        *self = TimerPace { singles_left: TIMERS_MAX, gives_up: self.singles_left > 0 };
    }
}

message! {
    struct TimerReport {
        /// When the next one is due, or was.
        next_us: Option<i64>,
        /// Findings that could not be written. Their timers are gone, or they would hold up all others.
        failures: Vec<String>,
    }
}

pub(crate) fn fire(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: TimersFire,
) -> Result<TimerReport, Abort> {
    let known = policies.iter().next().map(|policy| policy.sources.own_tables.clone());
    let (tables, now_us) =
        (known.unwrap_or_else(|| SystemTables::new(tx.stores()[0].catalog())), tx.now_us());
    let mut timers = Vec::new();
    for (partition, store) in tx.stores().iter().enumerate() {
        let oldest =
            store.index_range(tables.number(TollgateTimers::ID), 0, Bound::Unbounded, Bound::Unbounded);
        for timer in oldest.take(TIMERS_MAX + 1).map(TollgateTimersRef::from) {
            timers.push((timer.due(), partition, id_of(timer.id()), timer.delay_us()));
            if timer.due() > now_us {
                break;
            }
        }
    }
    timers.sort_unstable();
    let most = if call.step == TimerStep::FireMany { TIMERS_MAX } else { 1 };
    let due = timers.partition_point(|(due_us, ..)| *due_us <= now_us).min(most);
    let mut report =
        TimerReport { next_us: timers.get(due).map(|(due_us, ..)| *due_us), failures: Vec::new() };
    for &(_, partition, id, delay_us) in &timers[..due] {
        tx.partition(partition).tollgate_timers().delete(&id, delay_us)?;
        // The event may have been erased since, or the rules taken out.
        let Some(decision) = tables.decision(tx.stores()[partition], &id)? else { continue };
        let Some(policy) = policies.get(&decision.pack, &decision.policy) else { continue };
        let Some(FollowUp { rules, .. }) = policy.follow_ups.iter().find(|known| known.delay_us == delay_us)
        else {
            continue;
        };
        let (mut values, judgement) = (decision.event_for(&rules.event), &decision.judgement);
        values.push(Value::from(&*judgement.action));
        let at_us = decision.at_us.saturating_add(delay_us);
        // What has turned out to be fraud meanwhile earns as little as what was refused.
        let is_fraud = rules.logic.gives_rewards()
            && labels::is_labelled_as_fraud(&policy.event, &policy.sources, tx.stores()[partition], &id)?;
        let outcome = if is_fraud { Outcome::Reject } else { judgement.outcome };
        let done = match call.step {
            TimerStep::GiveUpOldest => {
                let names =
                    Vec::from_iter(rules.logic.rules.iter().map(|rule| rule.name.as_str())).join(" or ");
                Err(Abort::user(format!("{names} took longer than a call may")))
            }
            TimerStep::FireMany | TimerStep::FireOldest => Partitions::all(tx, &rules.sources)
                .attempt(|partitions| decide::judge_unasked(rules, partitions, id, values, at_us, outcome)),
        };
        report.failures.extend(
            done.err().map(|error| format!("{} after decision {}: {error}", rules.id.full_name, hex(&id))),
        );
    }
    Ok(report)
}
