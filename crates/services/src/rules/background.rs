//! The leader's background tasks for rules: firing timers, running schedules, monitoring guards and building
//! entity copies. Pending work is stored as rows, so a new leader resumes where a failed one stopped.

use super::{RulesService, deployment, jobs::Job};
use rustc_hash::FxHashMap;
use std::{
    slice,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};
use tollgate_engine::failure::FailureKind;
use tollgate_node::calls::{CallError, models, system};
use tollgate_rules::{
    Policy, PolicyName,
    runtime::{
        guards::GuardMonitor,
        schedules::ScheduleRecord,
        timers::{TimerFailure, TimerPace, TimerScope, TimersDue},
    },
};
use tollgate_sys::clock;

/// Timer polling interval. Timers that become due in the same interval share a transaction.
const TIMER_TICK: Duration = Duration::from_millis(4);
const GUARD_TICK: Duration = Duration::from_millis(100);
const SCHEDULE_TICK: Duration = Duration::from_millis(500);
const MODEL_EXPIRY_TICK: Duration = Duration::from_secs(600);
/// Delay before retrying a failed scheduled run. It is long because each run scans all rows.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Runs the background tasks whenever this node is the leader. Never returns.
pub async fn run(service: Arc<RulesService>) {
    loop {
        let leader_epoch = service.replication.wait_for(|now| now.is_serving).await.leader_epoch;
        tokio::select! {
            _ = service.replication.wait_for(|now| !now.is_serving || now.leader_epoch != leader_epoch) => {}
            () = fire_timers(&service) => {}
            () = watch_guards(&service) => {}
            () = run_schedules(&service) => {}
            () = super::pending::run(&service) => {}
            () = super::indexing::run(&service) => {}
            () = super::drift::run(&service) => {}
            () = expire_models(&service) => {}
        }

        service.board.deployments.lock().clear();
    }
}

fn matching_policies(service: &RulesService, predicate: impl Fn(&Policy) -> bool) -> Vec<Arc<Policy>> {
    service.router.registry().policies().iter().filter(|policy| predicate(policy)).cloned().collect()
}

/// Waits until at least one policy matches, and returns all that do. It wakes only on schema changes, so a
/// server without such policies does no polling.
async fn wait_for_policies(service: &RulesService, predicate: impl Fn(&Policy) -> bool) -> Vec<Arc<Policy>> {
    loop {
        let next_change = service.schema_changes.next_change();
        let found = matching_policies(service, &predicate);
        if !found.is_empty() {
            return found;
        }

        next_change.await;
    }
}

async fn fire_timers(service: &RulesService) {
    // Always check once, because a previous leader may have left timers whose rules no longer exist.
    let mut next_us = Some(0);
    let mut seen = Vec::<(u64, Arc<Policy>)>::new();
    let mut pace = TimerPace::default();
    loop {
        let with_timers = match next_us {
            None if seen.is_empty() => wait_for_policies(service, Policy::has_follow_ups).await,
            _ => matching_policies(service, Policy::has_follow_ups),
        };

        // The events before this time are included in the counts below.
        let clocks = &service.import_clocks;
        let until_us = clocks.reached_us(&with_timers).min(clock::wall_us());
        let is_due = |next_us: Option<i64>| next_us.is_some_and(|next_us| next_us <= until_us);

        // Only decisions create timers, so the partitions need no polling unless a decision count has
        // changed.
        let count = |policy: Arc<Policy>| (policy.stats.counters.decisions(), policy);
        let counts: Vec<_> = with_timers.iter().cloned().map(count).collect();
        let is_same =
            counts.iter().zip(&seen).all(|(now, then)| now.0 == then.0 && Arc::ptr_eq(&now.1, &then.1));

        if is_due(next_us) || counts.len() != seen.len() || !is_same {
            match fire_due_timers(service, until_us, &mut pace).await {
                Ok(due_us) => {
                    next_us = due_us;
                    seen = counts;
                }
                Err(error) => {
                    if !error.is_temporary() {
                        tracing::error!(%error, "cannot fire timers");
                    }
                    sleep(SCHEDULE_TICK).await;
                    continue;
                }
            }
        }

        clocks.release(&with_timers, until_us, next_us);
        if !is_due(next_us) {
            let _ = timeout(TIMER_TICK, clocks.advanced.notified()).await;
        }
    }
}

/// Fires the timers that are due by `until_us`, and returns the due time of the next one.
async fn fire_due_timers(
    service: &RulesService,
    until_us: i64,
    pace: &mut TimerPace,
) -> Result<Option<i64>, CallError> {
    let found = system::call_each(&service.router, |_| TimersDue { until_us }).await?;
    let found = found.into_iter().collect::<Result<Vec<_>, _>>()?;
    let next_us = found.iter().filter_map(|due| due.next_us).min();
    let Some(scope) = TimerScope::new(until_us, &found) else {
        // A recorded failure must not be attributed to a later timer.
        pace.record_success();
        return Ok(next_us);
    };

    loop {
        let outcome = system::call(&service.router, None, pace.next_call(Some(scope.clone()))).await;
        if let Err(error @ CallError::Failed(failure)) = &outcome
            && !matches!(failure.kind, FailureKind::NoSpace | FailureKind::OutcomeUnknown)
        {
            let is_unavailable = failure.kind == FailureKind::Unavailable;
            pace.record_failure(TimerFailure { reason: error.to_string(), is_unavailable });
        }

        let report = outcome?;
        pace.record_success();
        for failure in &report.failures {
            tracing::error!("a delayed rule failed: {failure}");
        }
        if !report.skipped.is_empty() {
            tracing::warn!(
                decisions = report.skipped.join(","),
                "skipped delayed rules that were removed or whose events have expired"
            );
        }

        // The clock may have been set back since the timers were examined.
        if report.next_us.is_none_or(|due_us| due_us > until_us.min(clock::wall_us())) {
            return Ok(next_us.into_iter().chain(report.next_us).min());
        }
    }
}

async fn expire_models(service: &RulesService) {
    loop {
        sleep(MODEL_EXPIRY_TICK).await;
        if clock::is_trusted()
            && let Err(error) = models::remove_expired(&service.router, clock::wall_us()).await
        {
            tracing::warn!(%error, "cannot remove unused model files; will retry");
        }
    }
}

async fn watch_guards(service: &RulesService) {
    let mut monitors: FxHashMap<String, GuardMonitor> = FxHashMap::default();
    loop {
        for policy in wait_for_policies(service, |policy| policy.logic.is_guarded(clock::wall_us())).await {
            let monitor = monitors
                .entry(policy.id.full_name.clone())
                .or_insert_with(|| GuardMonitor::new(policy.clone()));
            monitor.update_policy(policy.clone());

            if let Some(breach) = monitor.check(clock::wall_us()) {
                tracing::warn!(pack = policy.id.pack, "guard is demoting a rule: {}", breach.reason);
                if let Err(error) = deployment::demote(service, &policy, breach).await {
                    tracing::warn!(%error, "cannot demote the rule; will retry");
                    sleep(SCHEDULE_TICK).await;
                }
            }
        }

        sleep(GUARD_TICK).await;
    }
}

async fn run_schedules(service: &Arc<RulesService>) {
    let mut done = FxHashMap::default();
    let mut due_since = FxHashMap::<String, i64>::default();
    let mut retry_at = FxHashMap::<String, Instant>::default();
    loop {
        retry_at.retain(|_, time| clock::now() < *time);
        for policy in wait_for_policies(service, |policy| policy.trigger.schedule.is_some()).await {
            let schedule = policy.trigger.schedule.as_ref().expect("the policies were filtered by schedule");
            let period_us = schedule.period_us(clock::wall_us());

            // A changed schedule must be recorded immediately, even if the current period is the same.
            let run = (schedule.description.clone(), period_us);
            if done.get(&policy.id.full_name) == Some(&run)
                || retry_at.contains_key(&policy.id.full_name)
                || service.router.is_refusing()
            {
                continue;
            }

            // A run needs the events that preceded it, which an import may have yet to apply.
            let due_us = *due_since.entry(policy.id.full_name.clone()).or_insert_with(clock::wall_us);
            if service.import_clocks.reached_us(slice::from_ref(&policy)) < due_us {
                continue;
            }
            due_since.remove(&policy.id.full_name);

            let registry = service.router.registry();
            match run_if_due(service, PolicyName::from(&*policy), period_us).await {
                Ok(()) => {
                    done.insert(policy.id.full_name.clone(), run);
                }
                // A deployment interrupted the run, which resumes at the next tick.
                Err(_) if !Arc::ptr_eq(&registry, &service.router.registry()) => {}
                Err(error) => {
                    tracing::warn!(
                        policy = policy.id.full_name,
                        "scheduled run failed and will be retried: {error}"
                    );
                    retry_at.insert(policy.id.full_name.clone(), clock::now() + RETRY_DELAY);
                }
            }
        }

        sleep(SCHEDULE_TICK).await;
    }
}

async fn run_if_due(service: &Arc<RulesService>, policy: PolicyName, period_us: i64) -> anyhow::Result<()> {
    let record = ScheduleRecord { policy: policy.clone(), period_us, is_done: false };
    if system::call(&service.router, None, record.clone()).await? {
        let result =
            Job::run_to_completion(service, move |job| job.run_schedule(&policy, period_us, true)).await?;
        tracing::debug!(?result, "scheduled run completed");
        system::call(&service.router, None, ScheduleRecord { is_done: true, ..record }).await?;
    }

    Ok(())
}
