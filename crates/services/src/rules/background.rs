//! The leader's background tasks for rules: firing timers, running schedules, monitoring guards and building
//! entity copies. Pending work is stored as rows, so a new leader resumes where a failed one stopped.

use super::{RulesService, deployment, jobs::Job};
use rustc_hash::FxHashMap;
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};
use tollgate_engine::failure::FailureKind;
use tollgate_node::{
    background::{Work, WorkKind},
    calls::{CallError, models, system},
};
use tollgate_rules::{
    Policy, PolicyName,
    runtime::{
        guards::GuardMonitor,
        schedules::ScheduleRecord,
        timers::{PackTime, TimerFailure, TimerLimits, TimerPace, TimerScope, TimersDue},
    },
};
use tollgate_sys::clock;

/// Timer polling interval. Timers that become due in the same interval share a transaction.
const TIMER_TICK: Duration = Duration::from_millis(4);
const GUARD_TICK: Duration = Duration::from_millis(100);
const SCHEDULE_TICK: Duration = Duration::from_millis(500);
const MODEL_EXPIRY_TICK: Duration = Duration::from_secs(600);

/// Runs the background tasks whenever this node is the leader. Never returns.
pub async fn run(service: Arc<RulesService>) {
    service.replication.while_serving(|| run_as_leader(&service)).await;
}

async fn run_as_leader(service: &Arc<RulesService>) {
    // The entries of an earlier leader epoch are outdated.
    service.board.deployments.lock().clear();

    let register = |name| service.board.supervisor.register(WorkKind::Maintenance, name);
    tokio::join!(
        register("timers").run(|work| fire_timers(service, work)),
        register("guards").run(|work| watch_guards(service, work)),
        register("schedules").run(|_| run_schedules(service)),
        register("deployments").run(|work| super::pending::run(service, work)),
        register("decision index").run(|work| super::indexing::run(service, work)),
        register("drift").run(|work| super::drift::run(service, work)),
        register("models").run(|work| expire_models(service, work)),
    );
}

/// Waits until at least one policy matches, and returns all that do. It wakes only on schema changes, so a
/// server without such policies does no polling.
async fn wait_for_policies(service: &RulesService, predicate: impl Fn(&Policy) -> bool) -> Vec<Arc<Policy>> {
    loop {
        let next_change = service.schema_changes.next_change();
        let found = Vec::from_iter(
            service.router.registry().policies().iter().filter(|policy| predicate(policy)).cloned(),
        );
        if !found.is_empty() {
            return found;
        }

        next_change.await;
    }
}

async fn fire_timers(service: &RulesService, work: Work) {
    // Always check once, because a previous leader may have left timers whose rules no longer exist.
    let mut next = vec![PackTime { pack: String::new(), at_us: 0 }];
    let mut seen = Vec::<(u64, Arc<Policy>)>::new();
    let mut pace = TimerPace::default();
    loop {
        if next.is_empty() && seen.is_empty() {
            wait_for_policies(service, Policy::has_follow_ups).await;
        }

        let registry = service.router.registry();
        let with_timers = Vec::from_iter(registry.policies().iter().filter(|policy| policy.has_follow_ups()));
        let packs = BTreeSet::from_iter(with_timers.iter().map(|policy| &policy.id.pack));

        // The events before these times are included in the counts below.
        let clocks = &service.import_clocks;
        let reached =
            |pack: &&String| PackTime { pack: pack.to_string(), at_us: clocks.reached_us(&registry, pack) };
        let limits = TimerLimits { until_us: clock::wall_us(), packs: packs.iter().map(reached).collect() };

        // Only decisions create timers, so the partitions need no polling unless a decision count has
        // changed.
        let count = |policy: &&Arc<Policy>| (policy.stats.counters.decisions(), Arc::clone(policy));
        let counts: Vec<_> = with_timers.iter().map(count).collect();
        let is_same =
            counts.iter().zip(&seen).all(|(now, then)| now.0 == then.0 && Arc::ptr_eq(&now.1, &then.1));

        if limits.admit_any(&next) || counts.len() != seen.len() || !is_same {
            match fire_due_timers(service, &limits, &mut pace).await {
                Ok(due) => {
                    next = due;
                    seen = counts;
                }
                Err(error) => {
                    if !error.is_temporary() {
                        work.failed(error);
                    }

                    // Each attempt narrows down the timer that fails, so they must not slow down.
                    sleep(SCHEDULE_TICK).await;
                    continue;
                }
            }
        }

        work.succeeded();
        for pack in packs {
            clocks.release(&registry, pack, limits.of(pack), PackTime::earliest(&next, pack));
        }
        if !limits.admit_any(&next) {
            let _ = timeout(TIMER_TICK, clocks.advanced.notified()).await;
        }
    }
}

/// Fires the timers that are due, and returns the due time of the next one in each queue.
async fn fire_due_timers(
    service: &RulesService,
    limits: &TimerLimits,
    pace: &mut TimerPace,
) -> Result<Vec<PackTime>, CallError> {
    let found = system::call_each(&service.router, |_| TimersDue { limits: limits.clone() }).await?;
    let found = found.into_iter().collect::<Result<Vec<_>, _>>()?;
    let mut next = Vec::from_iter(found.iter().flat_map(|due| due.next.clone()));
    let Some(scope) = TimerScope::new(limits.clone(), &found) else {
        // A recorded failure must not be attributed to a later timer.
        pace.record_success();
        return Ok(next);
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
        let current = TimerLimits { until_us: limits.until_us.min(clock::wall_us()), ..limits.clone() };
        if !current.admit_any(&report.next) {
            next.extend(report.next);
            return Ok(next);
        }
    }
}

async fn expire_models(service: &RulesService, work: Work) {
    loop {
        sleep(MODEL_EXPIRY_TICK).await;
        while clock::is_trusted()
            && let Err(error) = models::remove_expired(&service.router, clock::wall_us()).await
            && !service.router.is_refusing()
        {
            sleep(work.failed(error)).await;
        }
        work.succeeded();
    }
}

async fn watch_guards(service: &RulesService, work: Work) {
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
                    work.interrupted(format_args!("cannot demote the rule: {error}"));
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
    let mut works = FxHashMap::<String, Work>::default();
    let is_scheduled = |policy: &Policy| policy.trigger.schedule.is_some();
    loop {
        retry_at.retain(|_, time| clock::now() < *time);
        works.retain(|name, _| {
            let registry = service.router.registry();
            registry.policies().iter().any(|policy| policy.id.full_name == *name && is_scheduled(policy))
        });

        for policy in wait_for_policies(service, is_scheduled).await {
            let register = || service.board.supervisor.register(WorkKind::Schedule, &policy.id.full_name);
            let work = works.entry(policy.id.full_name.clone()).or_insert_with(register);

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
            let registry = service.router.registry();
            if service.import_clocks.reached_us(&registry, &policy.id.pack) < due_us {
                continue;
            }
            due_since.remove(&policy.id.full_name);

            match run_if_due(service, PolicyName::from(&*policy), period_us).await {
                Ok(()) => {
                    work.succeeded();
                    done.insert(policy.id.full_name.clone(), run);
                }
                // A deployment interrupted the run, which resumes at the next tick.
                Err(_) if !Arc::ptr_eq(&registry, &service.router.registry()) => {}
                Err(error) => {
                    retry_at.insert(policy.id.full_name.clone(), clock::now() + work.failed(error));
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
