//! Scheduled policies, which run periodically for each entity.
//!
//! The entity keys come from a read snapshot. The rules then run in short transactions, so writes are never
//! based on stale data. An interrupted run resumes after its last transaction, because rules that read their
//! own writes must not evaluate an entity twice.

use super::{decide, notifications, system_tables::Partitions};
use crate::model::{Policies, Policy, PolicyId, PolicyName, Schedule, decision_id, text_of};
use rustc_hash::FxHashSet;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateLedgers, TollgateLedgersRef, TollgateRuns},
    system_call::system_call,
    transaction::{MultiTx, Outcome},
};
use tollgate_schema::{record::column_value, value::Value};
use tollgate_storage::{ReadSnapshot, tier::DiskError};

system_call! {
    /// Evaluates a batch of entities. Returns the number of entities for which something changed.
    ScheduleStep("@ScheduleStep") -> u64 {
        policy: PolicyName,
        period_us: i64,
        keys: Vec<String>,
        /// Whether the scheduler started the run, in which case `keys` is one batch in turn order and
        /// progress is recorded. A manual run evaluates all of `keys`.
        is_due: bool,
        /// Whether these entities could not be evaluated. A finding then reports that for each of them.
        has_failed: bool,
    }
}

system_call! {
    /// Returns whether the run for a period is still pending, or records its completion if `is_done` is set.
    /// A new or rescheduled policy waits for its next period.
    ScheduleRecord("@ScheduleRecord") -> bool {
        policy: PolicyName,
        period_us: i64,
        is_done: bool,
    }
}

/// Collects the distinct keys of [`visit_entity_keys`] in memory, for a small database.
pub fn entity_keys(
    policy: &Policy,
    snapshots: &[ReadSnapshot],
    pause: &mut dyn FnMut(),
) -> Result<Vec<String>, Abort> {
    let mut keys = FxHashSet::default();
    visit_entity_keys(policy, snapshots, pause, &mut |key| {
        keys.insert(key.to_string());
    })?;
    Ok(Vec::from_iter(keys))
}

/// Visits the key of each entity row, and of each event or ledger entry that the rules read. `snapshots` must
/// use the policy's catalog. `pause` is called for each row.
pub fn visit_entity_keys(
    policy: &Policy,
    snapshots: &[ReadSnapshot],
    pause: &mut dyn FnMut(),
    visit: &mut dyn FnMut(&str),
) -> Result<(), Abort> {
    require_schedule(policy)?;

    let read = policy.sources.entities[0].histories_read(0, &policy.logic.program);
    let tables: FxHashSet<_> = read.map(|history| history.table).chain([policy.event.table]).collect();

    for (snapshot, &id) in snapshots.iter().flat_map(|snapshot| tables.iter().map(move |id| (snapshot, id))) {
        let table = snapshot.catalog().table(id);
        let column = table.column(&policy.event.names[0]).expect("the table has the entity's key column");
        for row in snapshot.stream_rows(id) {
            pause();
            if let Some(key) = text_of(&column_value(table, row.row(), column)) {
                visit(&key);
            }
        }
    }

    if policy.logic.reads_ledgers_of(0) {
        let table = policy.sources.system_tables.table_id(TollgateLedgers::ID);
        let ledgers = &policy.sources.entities[0].ledgers;
        for row in snapshots.iter().flat_map(|snapshot| snapshot.stream_rows(table)) {
            pause();
            let entry = TollgateLedgersRef::from(row.row());
            if ledgers.iter().any(|ledger| ledger.full_name == entry.ledger()) {
                visit(entry.holder());
            }
        }
    }

    Ok(())
}

/// Returns the policy's schedule, or an error if it has none.
pub fn require_schedule(policy: &Policy) -> Result<&Schedule, Abort> {
    let error =
        || Abort::user(format!("{} is not a scheduled policy: it does not set `every`", policy.id.full_name));
    policy.trigger.schedule.as_ref().ok_or_else(error)
}

/// Returns the key of the row that records the progress of an unfinished run.
fn progress_name(policy_id: &PolicyId) -> String {
    format!("{} so far", policy_id.full_name)
}

pub(crate) fn step(policies: &Policies, tx: &mut MultiTx<'_>, mut call: ScheduleStep) -> Result<u64, Abort> {
    let policy = policies.find(&call.policy)?;
    let schedule = require_schedule(policy)?;

    if call.is_due {
        let name = &progress_name(&policy.id);
        let mut tx = tx.partition(0);
        let turns_us: Vec<_> = call.keys.iter().map(|key| schedule.turn_us(call.period_us, key)).collect();
        if !turns_us.is_sorted() {
            return Err(Abort::user(format!(
                "the `every` setting of {} changed during the run",
                policy.id.full_name
            )));
        }

        // Progress past the end of the period was recorded under an earlier, longer schedule.
        let done_us = tx.read().tollgate_runs().get(name).map(|run| run.period_start());
        let done_us = done_us.filter(|done_us| *done_us < call.period_us + schedule.every_us);

        // Skip the entities that an interrupted run has already evaluated.
        call.keys.drain(..turns_us.partition_point(|turn_us| Some(*turn_us) <= done_us));
        if let Some(&last_us) = turns_us.last()
            && !call.keys.is_empty()
        {
            tx.tollgate_runs().upsert(TollgateRuns { policy: name, period_start: last_us })?;
        }
    }

    let now_us = tx.now_us();
    let mut changed = 0;
    for key in &call.keys {
        // Ledger entry IDs derive from this ID, so repeating a period does not add its points twice.
        let id =
            decision_id(&policy.id.full_name, &format!("{} {} {key}", schedule.description, call.period_us));

        // A history table may have a wider key type than the entity table.
        let Ok(key) = policy.sources.entities[0].key(key) else { continue };
        let mut partitions = Partitions::all(tx, &policy.sources);
        let values = vec![key, Value::Timestamp(now_us)];

        if call.has_failed {
            notifications::publish_failure(policy, &mut partitions, None, &values)?;
            continue;
        }

        // The run must not wait for a corrupt block, so that is not reported as a temporary error.
        let evaluate = || {
            decide::evaluate_in_background(policy, &mut partitions, id, values, now_us, Outcome::Accept, None)
        };
        if DiskError::catch(evaluate).map_err(|error| Abort::user(error.to_string()))?? {
            changed += 1;
        }
    }

    Ok(changed)
}

pub(crate) fn record(policies: &Policies, tx: &mut MultiTx<'_>, call: ScheduleRecord) -> Result<bool, Abort> {
    let policy = policies.find(&call.policy)?;
    let mut tx = tx.partition(0);
    let schedule = require_schedule(policy)?;

    // The name includes the schedule. After a change it has no row, so the current period is marked as done.
    let name = &format!("{} {}", policy.id.full_name, schedule.description);
    let last_us = tx.read().tollgate_runs().get(name).map(|run| run.period_start());
    if !call.is_done && last_us.is_some() {
        return Ok(last_us < Some(call.period_us));
    }

    // This also deletes the progress row, and the rows of earlier schedules.
    let belongs_to_policy = |row: &&str| row.split(' ').next() == Some(&policy.id.full_name);
    let rows = Vec::from_iter(
        tx.read().tollgate_runs().scan().map(|run| run.policy()).filter(belongs_to_policy).map(String::from),
    );
    for row in rows {
        tx.tollgate_runs().delete(&row)?;
    }

    tx.tollgate_runs().insert(TollgateRuns { policy: name, period_start: call.period_us })?;
    Ok(false)
}
