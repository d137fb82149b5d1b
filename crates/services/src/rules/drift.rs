//! Measures the drift of policies on request, and periodically on the leader.
//!
//! A result depends only on stored decisions, so a new leader recomputes it and nothing has to be stored.

use super::RulesService;
use crate::status::historical_packs::{self, LoadError};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use tollgate_analysis::{
    Period,
    drift::{Comparison, DriftReport, PeriodSample, Periods},
};
use tollgate_casework::{explanation::can_explain, search::sample::HourlyCounts};
use tollgate_node::{
    background::Work,
    calls::{
        CallError,
        request::{Lane, SlotError, run_blocking},
        router::CallRouter,
        system::SystemCalls,
    },
    runtime::mailbox::RunOn,
};
use tollgate_procedures::system_call::SystemCall;
use tollgate_rules::{
    Policy,
    runtime::stored_decision::{DecisionDecodeError, StoredDecision},
};
use tollgate_schema::timestamp::MICROS_PER_DAY;
use tollgate_sys::clock;

/// The age from which the leader replaces a report.
const REPORT_AGE_MAX_US: i64 = 15 * 60 * 1_000_000;
/// The interval at which it looks for such reports, and retries after an error.
const TICK: Duration = Duration::from_secs(60);
/// The time that a new leader leaves to the calls that waited for it.
const START_DELAY: Duration = Duration::from_secs(2);
/// The number of calls that are queued ahead of the clients' calls.
const BATCH_CALLS: usize = 16;
/// The number of earlier versions of a pack that one comparison compiles.
const VERSIONS_MAX: usize = 16;

/// The latest report of each policy for the default periods, by full name.
#[derive(Default)]
pub struct DriftReports(Mutex<BTreeMap<String, Arc<DriftReport>>>);

/// The reason that a comparison failed.
#[derive(Debug, thiserror::Error)]
pub enum DriftError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Slot(#[from] SlotError),
    #[error(transparent)]
    Corrupt(#[from] DecisionDecodeError),
}

/// Returns the latest reports of the active policies, or none unless this node is the leader.
pub fn latest(service: &RulesService) -> Vec<Arc<DriftReport>> {
    if !service.replication.leadership().is_serving {
        return Vec::new();
    }

    let registry = service.router.registry();
    let reports = service.drift.0.lock();
    registry.policies().iter().filter_map(|policy| reports.get(&policy.id.full_name).cloned()).collect()
}

/// Keeps the reports up to date. Never returns.
pub(super) async fn run(service: &RulesService, work: Work) {
    service.drift.0.lock().clear();
    sleep(START_DELAY).await;

    loop {
        let next_change = service.schema_changes.next_change();
        let policies = service.router.registry().policies().clone();
        service.drift.0.lock().retain(|_, report| {
            policies.get(&report.pack, &report.policy).is_some_and(|policy| policy.stores_decisions())
        });

        let mut has_failed = false;
        for policy in policies.iter().filter(|policy| policy.stores_decisions()) {
            let as_of_us = service.drift.0.lock().get(&policy.id.full_name).map(|report| report.as_of_us);
            if as_of_us.is_none_or(|as_of_us| clock::wall_us() - as_of_us >= REPORT_AGE_MAX_US)
                && let Err(error) = refresh(service, policy).await
                && !matches!(&error, DriftError::Call(error) if error.is_temporary())
            {
                work.failed(format_args!("{}: {error}", policy.id.full_name));
                has_failed = true;
            }
        }
        if !has_failed {
            work.succeeded();
        }

        // A deployment can add a policy.
        let _ = timeout(TICK, next_change).await;
    }
}

/// Compares the default periods, and makes the result the policy's latest report.
pub async fn refresh(service: &RulesService, policy: &Arc<Policy>) -> Result<DriftReport, DriftError> {
    let periods = Periods::new(Periods::last_day(clock::wall_us()), None);
    let report = compare(&service.router, policy, periods).await?;

    service.drift.0.lock().insert(policy.id.full_name.clone(), Arc::new(report.clone()));
    Ok(report)
}

/// Samples the periods and compares them.
pub async fn compare(
    router: &CallRouter,
    policy: &Arc<Policy>,
    periods: Periods,
) -> Result<DriftReport, DriftError> {
    let now_us = clock::wall_us();
    let mut samples = Vec::new();
    for period in &periods.all {
        samples.push(sample(router, policy, period).await?);
    }

    let active = policy.clone();
    let start = move || Comparison::new(active, periods, &samples, now_us);
    let mut comparison = run_blocking(Lane::Query, start).await??;

    let mut compiled = 0;
    while let Some(decision) = comparison.next_version().cloned() {
        let ruleset = decision.ruleset;
        let version = if can_explain(policy, &decision) {
            Some(policy.clone())
        } else if compiled < VERSIONS_MAX {
            compiled += 1;
            earlier_version(router, decision).await?
        } else {
            None
        };

        let add = move || {
            comparison.add_version(ruleset, version.as_deref());
            comparison
        };
        comparison = run_blocking(Lane::Query, add).await?;
    }

    Ok(run_blocking(Lane::Query, move || comparison.finish()).await?)
}

async fn sample(router: &CallRouter, policy: &Policy, period: &Period) -> Result<PeriodSample, CallError> {
    let mut counts = Vec::new();
    for partition in 0..router.ring().partitions() {
        let days = period.clone().step_by(MICROS_PER_DAY as usize).map(|from_us| {
            let to_us = period.end.min(from_us + MICROS_PER_DAY);
            (partition, HourlyCounts { policy: policy.into(), from_us, to_us })
        });
        counts.push(call_all(router, days.collect()).await?.concat());
    }

    let (mut sample, calls) = PeriodSample::plan(policy, period, &counts);
    sample.decisions = call_all(router, calls).await?.concat();
    Ok(sample)
}

/// Runs each call in its partition, in small batches.
async fn call_all<C: SystemCall>(
    router: &CallRouter,
    all: Vec<(u16, C)>,
) -> Result<Vec<C::Answer>, CallError> {
    let mut answers = Vec::new();
    let mut remaining = all.into_iter().peekable();
    while remaining.peek().is_some() {
        let mut calls = SystemCalls::new(router);
        let mut handles = Vec::new();
        for (partition, call) in remaining.by_ref().take(BATCH_CALLS) {
            handles.push(calls.add(Some(partition), &call)?);
        }

        let mut results = calls.submit(RunOn::Executor).await?.results().await?;
        for handle in handles {
            answers.push(results.take(handle)?);
        }
    }

    Ok(answers)
}

/// Compiles the policy that made a decision. Returns `None` if it is not stored or no longer compiles.
async fn earlier_version(
    router: &CallRouter,
    decision: StoredDecision<'static>,
) -> Result<Option<Arc<Policy>>, DriftError> {
    let version = (decision.pack.to_string(), decision.ruleset);
    let catalog = router.registry().catalog().clone();

    match historical_packs::compile(router, version, move |pack| pack.into_policy_of(&decision, &catalog))
        .await
    {
        Ok(policy) => Ok(policy.map(Arc::new)),
        Err(LoadError::Call(error)) => Err(error.into()),
        Err(LoadError::Slot(error)) => Err(error.into()),
        Err(LoadError::NotStored(_) | LoadError::Models(_) | LoadError::Compile(_)) => Ok(None),
    }
}
