//! The time that the schedule of each task (`CREATE TASK`) counts from: a row in partition 0, beside those of
//! scheduled policies, so that a restart or another leader goes on with it.

use super::tables::{Tables, TollgateRuns};
use crate::{abort::Abort, procedure::Procedure, system_call::system_call, transaction::Tx};

system_call! {
    /// Answers the time that is kept; of a task without one it keeps the present time first.
    TaskTimeBegin("@TaskTimeBegin") -> i64 {
        task: String,
    }
}

system_call! {
    /// Keeps another time, or none.
    TaskTimeKeep("@TaskTimeKeep") -> () {
        task: String,
        since_us: Option<i64>,
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    vec![Procedure::own(begin), Procedure::own(keep)]
}

/// No policy has a blank in its name.
fn key_of(task: &str) -> String {
    format!("task {task}")
}

fn begin(tx: &mut Tx<'_>, call: TaskTimeBegin) -> Result<i64, Abort> {
    let (key, now_us) = (key_of(&call.task), tx.now_us());
    if let Some(since_us) = tx.read().tollgate_runs().get(&key).map(|run| run.period_start()) {
        return Ok(since_us);
    }
    tx.tollgate_runs().upsert(TollgateRuns { policy: &key, period_start: now_us })?;
    Ok(now_us)
}

fn keep(tx: &mut Tx<'_>, call: TaskTimeKeep) -> Result<(), Abort> {
    let key = key_of(&call.task);
    match call.since_us {
        Some(period_start) => _ = tx.tollgate_runs().upsert(TollgateRuns { policy: &key, period_start })?,
        None => _ = tx.tollgate_runs().delete(&key)?,
    }
    Ok(())
}
