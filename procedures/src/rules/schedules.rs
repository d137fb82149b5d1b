//! Policies that run `every` so often, for each entity. A frozen view says which entities there are; short
//! transactions judge them, so that nothing is written by what is no longer true. A run that was cut short is
//! begun again, and what it had done changes nothing the second time. Never knows: what time it is.

use super::{
    Policies, Policy, PolicyName, decision_id,
    language::Zone,
    own_tables::{Partitions, text_of},
};
use crate::{
    abort::Abort,
    builtin::tables::{Tables, TollgateRuns},
    own_call::own_call,
    transaction::{MultiTx, Outcome},
};
use rustc_hash::FxHashSet;
use tollgate_schema::{record::column_value, store::Frozen, value::Value};

#[derive(Debug)]
pub struct Schedule {
    pub(super) every_us: i64,
    /// From midnight.
    pub(super) offset_us: i64,
    pub(super) zone: Option<Zone>,
}

impl Schedule {
    /// The start of the period that a moment is in, as clocks in the zone show it.
    pub fn period_us(&self, now_us: i64) -> i64 {
        let local_us = now_us + self.zone.as_ref().map_or(0, |zone| zone.offset_us(now_us));
        local_us - (local_us - self.offset_us).rem_euclid(self.every_us)
    }
}

own_call! {
    /// Judges some entities. Answers for how many of them something has changed.
    ScheduleStep("@ScheduleStep") -> u64 {
        policy: PolicyName,
        period_us: i64,
        keys: Vec<String>,
    }
}

own_call! {
    /// Answers whether the run of that period is still to be done. A new policy waits for its next period.
    ScheduleRecord("@ScheduleRecord") -> bool {
        policy: PolicyName,
        period_us: i64,
        is_done: bool,
    }
}

impl Policy {
    /// The entities that have a row, or events that the rules read. `views`: of this policy's catalogue.
    /// `pause` is called for each row.
    pub fn keys(&self, views: &[Frozen], pause: &mut dyn FnMut()) -> Result<Vec<String>, Abort> {
        self.check_schedule()?;
        let entity = &self.entities[0];
        let read = entity
            .histories
            .iter()
            .enumerate()
            .filter(|(history, _)| self.program.reads_history(0, *history));
        let tables: FxHashSet<_> = read.map(|(_, history)| history.table).chain([self.event.table]).collect();
        let mut keys = FxHashSet::default();
        for (view, &id) in views.iter().flat_map(|view| tables.iter().map(move |id| (view, id))) {
            let table = view.catalog().table(id);
            let column = table.column(&self.event.names[0]).expect("the table is the entity's");
            for row in view.scan(id) {
                pause();
                keys.extend(text_of(&column_value(table, row.row(), column)).map(String::from));
            }
        }
        Ok(keys.into_iter().collect())
    }

    fn check_schedule(&self) -> Result<(), Abort> {
        let refusal = || Abort::user(format!("{} has no `every`: events run it", self.full_name));
        self.schedule.as_ref().map(drop).ok_or_else(refusal)
    }
}

pub(super) fn step(policies: &Policies, tx: &mut MultiTx<'_>, call: ScheduleStep) -> Result<u64, Abort> {
    let policy = policies.find(&call.policy)?;
    policy.check_schedule()?;
    let (now_us, mut changed) = (tx.now_us(), 0);
    for key in &call.keys {
        let id = decision_id(&policy.full_name, &format!("{} {key}", call.period_us));
        // A history may take wider keys than the entity's row does.
        let Ok(key) = policy.entities[0].key(key) else { continue };
        let (partitions, values) = (&mut Partitions::all(tx, policy), vec![key, Value::Timestamp(now_us)]);
        changed += u64::from(policy.judge_unasked(partitions, id, values, now_us, Outcome::Accept)?);
    }
    Ok(changed)
}

pub(super) fn record(policies: &Policies, tx: &mut MultiTx<'_>, call: ScheduleRecord) -> Result<bool, Abort> {
    let (policy, tx) = (&policies.find(&call.policy)?.full_name, &mut tx.partition(0));
    let last_us = tx.read().tollgate_runs().get(policy).map(|run| run.period_start());
    if call.is_done || last_us.is_none() {
        tx.tollgate_runs().upsert(TollgateRuns { policy, period_start: call.period_us })?;
        return Ok(false);
    }
    Ok(last_us < Some(call.period_us))
}
