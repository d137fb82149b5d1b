//! The leader's background tasks for rules: firing timers, running schedules and monitoring guards. Pending
//! work is stored as rows, so a new leader resumes where a failed one stopped.

use super::{RulesService, deployment, jobs::Job};
use rustc_hash::FxHashMap;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use tollgate_engine::failure::FailureKind;
use tollgate_node::calls::{CallError, system};
use tollgate_rules::{
    Policy, PolicyName,
    runtime::{guards::GuardMonitor, schedules::ScheduleRecord, timers::TimerPace},
};
use tollgate_sys::clock;

/// Timers that become due within this time share a transaction.
const TIMER_TICK: Duration = Duration::from_millis(4);
const GUARD_TICK: Duration = Duration::from_millis(100);
const SCHEDULE_TICK: Duration = Duration::from_millis(500);
/// A run that has failed reads all rows again, so it is not tried at every tick.
const RETRY: Duration = Duration::from_secs(10);

/// Works whenever this node leads, until the task is ended.
pub async fn run(service: Arc<RulesService>) {
    loop {
        let tenure = service.replication.wait_for(|now| now.is_serving).await.tenure;
        tokio::select! {
            _ = service.replication.wait_for(|now| !now.is_serving || now.tenure != tenure) => {}
            () = fire_timers(&service) => {}
            () = watch_guards(&service) => {}
            () = run_schedules(&service) => {}
        }
    }
}

fn policies_now(service: &RulesService, is_so: impl Fn(&Policy) -> bool) -> Vec<Arc<Policy>> {
    service.router.registry().policies().iter().filter(|policy| is_so(policy)).cloned().collect()
}

/// Waits until some policies are so, and returns them: a server without any is never woken.
async fn policies_with(service: &RulesService, is_so: impl Fn(&Policy) -> bool) -> Vec<Arc<Policy>> {
    loop {
        let next_change = service.schema_changes.next();
        let found = policies_now(service, &is_so);
        if !found.is_empty() {
            return found;
        }
        next_change.await;
    }
}

async fn fire_timers(service: &RulesService) {
    // Timers may outlive their rules, and are deleted all the same; an earlier leader may have left some.
    let (mut next_us, mut seen) = (Some(0), Vec::<(u64, Arc<Policy>)>::new());
    let mut pace = TimerPace::default();
    loop {
        let is_due = |next_us: Option<i64>| next_us.is_some_and(|next_us| next_us <= clock::wall_us());
        let setting = match next_us {
            None if seen.is_empty() => policies_with(service, Policy::has_follow_ups).await,
            _ => policies_now(service, Policy::has_follow_ups),
        };
        // Only decisions set timers, so the partitions are left alone while there are none.
        let count = |policy: Arc<Policy>| (policy.stats.counters.decisions(), policy);
        let counts = Vec::from_iter(setting.into_iter().map(count));
        let is_same =
            counts.iter().zip(&seen).all(|(now, then)| now.0 == then.0 && Arc::ptr_eq(&now.1, &then.1));
        if is_due(next_us) || counts.len() != seen.len() || !is_same {
            match system::call(&service.router, None, pace.next_call()).await {
                Ok(report) => {
                    pace.note_answer();
                    report
                        .failures
                        .iter()
                        .for_each(|failure| tracing::error!("a finding could not be written: {failure}"));
                    (next_us, seen) = (report.next_us, counts);
                }
                Err(error) => {
                    if matches!(&error, CallError::Failed(failure) if failure.kind == FailureKind::Interrupted)
                    {
                        pace.note_interruption();
                    }
                    if !error.is_temporary() {
                        tracing::error!(%error, "timers could not be fired");
                    }
                    sleep(SCHEDULE_TICK).await;
                }
            }
        }
        if !is_due(next_us) {
            sleep(TIMER_TICK).await;
        }
    }
}

async fn watch_guards(service: &RulesService) {
    let mut watches: FxHashMap<String, GuardMonitor> = FxHashMap::default();
    loop {
        for policy in policies_with(service, |policy| policy.logic.is_guarded(clock::wall_us())).await {
            let watch = watches
                .entry(policy.id.full_name.clone())
                .or_insert_with(|| GuardMonitor::new(policy.clone()));
            watch.follow(policy.clone());
            if let Some(breach) = watch.look(clock::wall_us()) {
                tracing::warn!(pack = policy.id.pack, "a guard demotes a rule: {}", breach.reason);
                if let Err(error) = deployment::demote(service, &policy, breach).await {
                    tracing::warn!(%error, "the rule was not demoted this time");
                    sleep(SCHEDULE_TICK).await;
                }
            }
        }
        sleep(GUARD_TICK).await;
    }
}

async fn run_schedules(service: &Arc<RulesService>) {
    let mut done = FxHashMap::default();
    loop {
        let mut pause = SCHEDULE_TICK;
        for policy in policies_with(service, |policy| policy.trigger.schedule.is_some()).await {
            let schedule = policy.trigger.schedule.as_ref().expect("it was chosen for that");
            let period_us = schedule.period_us(clock::wall_us());
            // New times have to be recorded at once, also if their period is that of the former ones.
            let run = (schedule.times.clone(), period_us);
            if done.get(&policy.id.full_name) == Some(&run) || service.router.is_refusing() {
                continue;
            }
            match run_if_due(service, PolicyName::from(&*policy), period_us).await {
                Ok(()) => _ = done.insert(policy.id.full_name.clone(), run),
                Err(error) => {
                    tracing::warn!(policy = policy.id.full_name, "a scheduled run will begin again: {error}");
                    pause = RETRY;
                }
            }
        }
        sleep(pause).await;
    }
}

async fn run_if_due(service: &Arc<RulesService>, policy: PolicyName, period_us: i64) -> anyhow::Result<()> {
    let record = ScheduleRecord { policy: policy.clone(), period_us, is_done: false };
    if system::call(&service.router, None, record.clone()).await? {
        let result = Job::finish(service, move |job| job.run_schedule(&policy, period_us, true)).await?;
        tracing::debug!(%result, "a scheduled policy has run");
        system::call(&service.router, None, ScheduleRecord { is_done: true, ..record }).await?;
    }
    Ok(())
}
