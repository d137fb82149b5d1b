//! Stores the reference time from which each task (`CREATE TASK`) computes its next run, and the
//! tasks that a failure has disabled.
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

system_call! {
    /// Records whether a task is disabled because a run failed, as opposed to by an operator.
    TaskStopSet("@TaskStopSet") -> () {
        task: String,
        is_stopped: bool,
    }
}

system_call! {
    /// Returns the tasks that are recorded as stopped.
    TaskStopList("@TaskStopList") -> Vec<String> {}
}

/// The start of the row key of a stopped task.
const STOPPED_PREFIX: &str = "stopped task ";

pub(super) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::system(begin),
        Procedure::system(set),
        Procedure::system(set_stopped),
        Procedure::system(list_stopped).read_only(),
    ]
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

fn set_stopped(tx: &mut Tx<'_>, call: TaskStopSet) -> Result<(), Abort> {
    let key = format!("{STOPPED_PREFIX}{}", call.task);
    let period_start = tx.now_us();
    if call.is_stopped {
        tx.tollgate_runs().upsert(TollgateRuns { policy: &key, period_start })?;
    } else {
        tx.tollgate_runs().delete(&key)?;
    }
    Ok(())
}

fn list_stopped(tx: &mut Tx<'_>, TaskStopList {}: TaskStopList) -> Result<Vec<String>, Abort> {
    let keys = tx.read().tollgate_runs().scan().map(|run| run.policy());
    Ok(keys.filter_map(|key| key.strip_prefix(STOPPED_PREFIX)).map(String::from).collect())
}
