//! Stores the reference time from which each task (`CREATE TASK`) computes its next run.
//!
//! The times share a table in partition 0 with scheduled policies, so schedules survive restarts and
//! failovers.

use super::tables::{Tables, TollgateRuns};
use crate::{abort::Abort, procedure::Procedure, system_call::system_call, transaction::Tx};

system_call! {
    /// Returns a task's reference time, initializing it to the current time if it is unset.
    TaskTimeBegin("@TaskTimeBegin") -> i64 {
        task: String,
    }
}

system_call! {
    /// Sets or clears a task's reference time.
    TaskTimeSet("@TaskTimeKeep") -> () {
        task: String,
        since_us: Option<i64>,
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    vec![Procedure::system(begin), Procedure::system(set)]
}

/// Returns a task's row key. It cannot collide with a policy name, because those contain no spaces.
fn key_of(task: &str) -> String {
    format!("task {task}")
}

fn begin(tx: &mut Tx<'_>, call: TaskTimeBegin) -> Result<i64, Abort> {
    let key = key_of(&call.task);
    let now_us = tx.now_us();
    if let Some(since_us) = tx.read().tollgate_runs().get(&key).map(|run| run.period_start()) {
        return Ok(since_us);
    }

    tx.tollgate_runs().upsert(TollgateRuns { policy: &key, period_start: now_us })?;
    Ok(now_us)
}

fn set(tx: &mut Tx<'_>, call: TaskTimeSet) -> Result<(), Abort> {
    let key = key_of(&call.task);
    if let Some(period_start) = call.since_us {
        tx.tollgate_runs().upsert(TollgateRuns { policy: &key, period_start })?;
    } else {
        tx.tollgate_runs().delete(&key)?;
    }
    Ok(())
}
