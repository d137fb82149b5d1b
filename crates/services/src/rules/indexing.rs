//! Schedules the steps of the decision indexer on the leader. Reads cover a small backlog themselves, so the
//! indexer waits for a full batch of decisions, and makes few calls while nothing changes.

use super::RulesService;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use tollgate_casework::search::indexer::{CountStep, IndexStep, STEP_WORK};
use tollgate_node::{
    background::Work,
    calls::{CallError, system::SystemCalls},
    runtime::mailbox::RunOn,
};
use tollgate_procedures::system_call::SystemCall;
use tollgate_registry::Registry;
use tollgate_schema::decision_tables::DecisionTable;
use tollgate_sys::clock;

const TICK: Duration = Duration::from_millis(50);
const IDLE_TICK: Duration = Duration::from_millis(250);
/// The longest time for which a change waits for a batch to fill.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// The longest time between rounds. Without any change, the time of a future-dated import can arrive.
const IDLE_DELAY: Duration = Duration::from_secs(600);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The average number of changes per partition that starts a round.
const BATCH: u64 = STEP_WORK as u64 / 2;
/// The cost of a label or an imported event relative to that of a decision.
const REVISION_WEIGHT: u64 = 8;
/// The maximum number of steps that a round queues in a partition.
const STEPS_MAX: u64 = 16;

/// Keeps the index up to date. Never returns.
pub(super) async fn run(service: &RulesService, work: Work) {
    let all = Vec::from_iter(0..service.router.ring().partitions());
    let mut registry = service.router.registry();
    let mut behind = Vec::new();

    // The first round is due at once, because the previous leader may have left a backlog.
    let mut seen = 0;
    let mut last_round = clock::now();
    let mut due = delay(&registry).map(|_| clock::now());
    loop {
        let next_change = service.schema_changes.next_change();
        let current = service.router.registry();
        let started = clock::now();
        if !Arc::ptr_eq(&current, &registry) {
            // Recompiled policies count from zero.
            if delay(&registry).is_some() {
                due = Some(started);
            }
            registry = current;
            seen = 0;
        }

        let arrived = changes(&registry).saturating_sub(seen);
        match delay(&registry) {
            Some(delay) if arrived > 0 => due = due.or(Some(started + delay)),
            Some(_) if started >= last_round + IDLE_DELAY => due = Some(started),
            None if due.is_none() && behind.is_empty() => next_change.await,
            _ => {}
        }

        let mut steps = 1;
        if due.is_some_and(|due| due <= started) || arrived >= BATCH * all.len() as u64 {
            // Under load, a round waits behind many calls, so it must take on more than they add.
            steps += arrived.checked_div(BATCH * behind.len() as u64).unwrap_or(0);
            behind = all.clone();
            seen += arrived;
            last_round = started;
            due = None;
        }

        match round(service, &behind, steps.min(STEPS_MAX), IndexStep { work: STEP_WORK }).await {
            Ok(rest) => {
                work.succeeded();
                behind = rest;
            }
            Err(error) => {
                // Expiry waits for the watermark, and may be the only way to free space for a step.
                let count = || round(service, &all, 1, CountStep { work: STEP_WORK });
                while count().await.is_ok_and(|rest| !rest.is_empty()) {}

                if error.is_temporary() || service.router.is_refusing() {
                    sleep(RETRY_DELAY).await;
                } else {
                    sleep(work.failed(error)).await;
                }
            }
        }

        let tick = if arrived == 0 { IDLE_TICK } else { TICK };
        // A backfill leaves about half of the time to clients.
        sleep(if behind.is_empty() { tick } else { started.elapsed().min(TICK) }).await;
    }
}

/// Returns the weighted number of decisions, labels and imports since the policies were compiled.
fn changes(registry: &Registry) -> u64 {
    let stats = registry.policies().iter().map(|policy| &policy.stats);
    stats.map(|stats| stats.counters.decisions() + REVISION_WEIGHT * stats.revisions()).sum()
}

/// Returns how long a decision may wait without delaying its expiry, or `None` if there have never been any.
fn delay(registry: &Registry) -> Option<Duration> {
    // Decisions outlive their policies.
    let catalog = registry.catalog();
    let tables = catalog.decision_tables(DecisionTable::Decisions);
    let ttl_us = tables.filter_map(|table| Some(catalog.table(table).ttl.as_ref()?.period_us)).min()?;
    Some(DELAY_MAX.min(Duration::from_micros(ttl_us.unsigned_abs() / 4)))
}

/// Runs `steps` steps in each of the partitions, and returns those that are still behind.
async fn round(
    service: &RulesService,
    partitions: &[u16],
    steps: u64,
    step: impl SystemCall<Answer = bool>,
) -> Result<Vec<u16>, CallError> {
    let mut calls = SystemCalls::new(&service.router);
    let mut last = Vec::new();
    for _ in 0..steps {
        let add = |partition: &u16| calls.add(Some(*partition), &step);
        last = partitions.iter().map(add).collect::<Result<_, _>>()?;
    }

    let mut results = calls.submit(RunOn::Executor).await?.results().await?;
    let mut behind = Vec::new();
    for (partition, handle) in partitions.iter().zip(last) {
        if results.take(handle)? {
            behind.push(*partition);
        }
    }

    Ok(behind)
}
