//! Policies that run `every` so often, for each entity. A frozen view says which entities there are; short
//! transactions judge them, so that nothing is written by what is no longer true. A run that was cut short
//! goes on behind its last transaction: rules that read what they write must not judge an entity twice.
//! Never knows: what time it is.

use super::{decide, system_tables::Partitions};
use crate::model::{Policies, Policy, PolicyId, PolicyName, Schedule, decision_id, text_of};
use rustc_hash::FxHashSet;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateLedgers, TollgateLedgersRef, TollgateRuns},
    system_call::system_call,
    transaction::{MultiTx, Outcome},
};
use tollgate_schema::{record::column_value, value::Value};
use tollgate_storage::ReadSnapshot;

system_call! {
    /// Judges some entities. Answers for how many of them something has changed.
    ScheduleStep("@ScheduleStep") -> u64 {
        policy: PolicyName,
        period_us: i64,
        keys: Vec<String>,
        /// The clock has begun the run, and these keys are one of its [steps]. Else somebody
        /// has asked for it, and all are judged.
        is_due: bool,
    }
}

system_call! {
    /// Answers whether the run of that period is still to be done. A policy that is new, or whose
    /// times have changed, waits for its next period.
    ScheduleRecord("@ScheduleRecord") -> bool {
        policy: PolicyName,
        period_us: i64,
        is_done: bool,
    }
}

/// The entities that have a row, or events or entries of ledgers that the rules read. `views`: of this
/// policy's catalogue. `pause` is called for each row.
pub fn entity_keys(
    policy: &Policy,
    views: &[ReadSnapshot],
    pause: &mut dyn FnMut(),
) -> Result<Vec<String>, Abort> {
    own_schedule(policy)?;
    let read = policy.sources.entities[0].histories_read(0, &policy.logic.program);
    let tables: FxHashSet<_> = read.map(|history| history.table).chain([policy.event.table]).collect();
    let mut keys = FxHashSet::default();
    for (view, &id) in views.iter().flat_map(|view| tables.iter().map(move |id| (view, id))) {
        let table = view.catalog().table(id);
        let column = table.column(&policy.event.names[0]).expect("the table is the entity's");
        for row in view.scan(id) {
            pause();
            keys.extend(text_of(&column_value(table, row.row(), column)).map(String::from));
        }
    }
    if policy.logic.reads_ledgers_of(0) {
        let (table, ledgers) =
            (policy.sources.own_tables.number(TollgateLedgers::ID), &policy.sources.entities[0].ledgers);
        for row in views.iter().flat_map(|view| view.scan(table)) {
            pause();
            let entry = TollgateLedgersRef::from(row.row());
            if ledgers.iter().any(|ledger| ledger.full_name == entry.ledger()) {
                keys.insert(entry.holder().to_string());
            }
        }
    }
    Ok(keys.into_iter().collect())
}

/// The keys in the order of their turns, in steps of about that size. Keys of one turn stay together.
pub fn steps(policy: &Policy, keys: Vec<String>, size: usize) -> Result<Vec<Vec<String>>, Abort> {
    let schedule = own_schedule(policy)?;
    let mut turns = Vec::from_iter(keys.into_iter().map(|key| (schedule.turn_us(0, &key), key)));
    turns.sort_unstable_by_key(|(turn_us, _)| *turn_us);
    let (mut steps, mut last_us) = (Vec::<Vec<String>>::new(), None);
    for (turn_us, key) in turns {
        let is_same_turn = last_us.replace(turn_us) == Some(turn_us);
        match steps.last_mut().filter(|step| step.len() < size || is_same_turn) {
            Some(step) => step.push(key),
            None => steps.push(vec![key]),
        }
    }
    Ok(steps)
}

fn own_schedule(policy: &Policy) -> Result<&Schedule, Abort> {
    let refusal = || Abort::user(format!("{} has no `every`: events run it", policy.id.full_name));
    policy.trigger.schedule.as_ref().ok_or_else(refusal)
}

/// What the row is called that has the last turn of its unfinished run.
fn progress_name(policy_id: &PolicyId) -> String {
    format!("{} so far", policy_id.full_name)
}

pub(crate) fn step(policies: &Policies, tx: &mut MultiTx<'_>, mut call: ScheduleStep) -> Result<u64, Abort> {
    let policy = policies.find(&call.policy)?;
    let schedule = own_schedule(policy)?;
    if call.is_due {
        let (name, tx) = (&progress_name(&policy.id), &mut tx.partition(0));
        let turns_us = Vec::from_iter(call.keys.iter().map(|key| schedule.turn_us(call.period_us, key)));
        if !turns_us.is_sorted() {
            return Err(Abort::user(format!("{} got another `every` while it ran", policy.id.full_name)));
        }
        // One beyond the period is that of a longer one, which the policy had before.
        let done_us = tx.read().tollgate_runs().get(name).map(|run| run.period_start());
        let done_us = done_us.filter(|done_us| *done_us < call.period_us + schedule.every_us);
        call.keys.drain(..turns_us.partition_point(|turn_us| Some(*turn_us) <= done_us));
        if let Some(&last_us) = turns_us.last().filter(|_| !call.keys.is_empty()) {
            tx.tollgate_runs().upsert(TollgateRuns { policy: name, period_start: last_us })?;
        }
    }
    let (now_us, mut changed) = (tx.now_us(), 0);
    for key in &call.keys {
        let id = decision_id(&policy.id.full_name, &format!("{} {} {key}", schedule.times, call.period_us));
        // A history may take wider keys than the entity's row does.
        let Ok(key) = policy.sources.entities[0].key(key) else { continue };
        let (partitions, values) =
            (&mut Partitions::all(tx, &policy.sources), vec![key, Value::Timestamp(now_us)]);
        changed += u64::from(decide::judge_unasked(policy, partitions, id, values, now_us, Outcome::Accept)?);
    }
    Ok(changed)
}

pub(crate) fn record(policies: &Policies, tx: &mut MultiTx<'_>, call: ScheduleRecord) -> Result<bool, Abort> {
    let (policy, tx) = (policies.find(&call.policy)?, &mut tx.partition(0));
    let schedule = own_schedule(policy)?;
    let name = &format!("{} {}", policy.id.full_name, schedule.times);
    let last_run = |name: &str| tx.read().tollgate_runs().get(name).map(|run| run.period_start());
    // An earlier release has kept no times, and all periods by the zone's clocks.
    let last_us = last_run(name).or_else(|| last_run(&policy.id.full_name).filter(|_| !schedule.is_short()));
    if !call.is_done && last_us.is_some() {
        return Ok(last_us < Some(call.period_us));
    }
    let is_its = |row: &&str| row.split(' ').next() == Some(&policy.id.full_name);
    let rows = Vec::from_iter(
        tx.read().tollgate_runs().scan().map(|run| run.policy()).filter(is_its).map(String::from),
    );
    for row in rows {
        tx.tollgate_runs().delete(&row)?;
    }
    tx.tollgate_runs().insert(TollgateRuns { policy: name, period_start: call.period_us })?;
    Ok(false)
}
