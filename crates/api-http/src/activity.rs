//! `/api/v1/decisions/activity`: totals of a custom procedure's events by time and source.

use crate::{
    AppState, HttpContext,
    arguments::{Json, QueryParams, TimestampArg},
    budget,
    error::{ApiError, Result},
    route,
    routing::Routes,
};
use axum::extract::{Extension, State};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, num::NonZeroU32, ops::Range};
use tollgate_casework::activity::{self, ActivityCount, SECOND_US, SecondTotal};
use tollgate_node::{calls::system::SystemCalls, security::Caller};
use tollgate_procedures::transaction::Outcome;
use tollgate_registry::privileges::Permission;
use tollgate_rules::{
    Policy, masking,
    model::{iso, outcome_name},
};
use tollgate_sys::clock;
use utoipa::{IntoParams, ToSchema};

pub(crate) fn routes() -> Routes {
    vec![route!(get_procedure_activity, Read(Decisions), Leader, Retry)]
}

/// The numbers of rows read and of totals at which a response is cut off, at the next full second.
const ROWS_MAX: usize = 100_000;
const TOTALS_MAX: usize = 10_000;

/// The events to count.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ActivityParams {
    /// A policy that a custom procedure evaluates, optionally qualified as `pack.policy`.
    policy: String,
    /// The earliest event time. The default is five minutes before `to`.
    #[param(value_type = Option<String>)]
    from: Option<TimestampArg>,
    /// The exclusive end of the range. The default is the current time.
    #[param(value_type = Option<String>)]
    to: Option<TimestampArg>,
    /// The length of an interval, in seconds. The default is 60.
    #[param(value_type = Option<u32>, minimum = 1)]
    interval_s: Option<NonZeroU32>,
}

/// The totals of a custom procedure's events.
#[derive(Serialize, ToSchema)]
struct Activity {
    /// The start of the range that was counted.
    from: String,
    /// Whether `from` is later than requested. To count the rest, repeat the request with `to` set to `from`.
    partial: bool,
    /// The nonzero totals, oldest first.
    totals: Vec<ActivityTotal>,
}

/// The events of one interval that have the same source and outcome.
#[derive(Serialize, ToSchema)]
struct ActivityTotal {
    /// The start of the interval.
    at: String,
    /// The name of the source, such as a station.
    source: String,
    /// `accept`, `review`, `reject` or `block`.
    outcome: String,
    count: u64,
    /// The sum of the policy's `money` column, if that is an integer.
    amount: i64,
}

/// Count the events of a custom procedure by time and source
#[utoipa::path(
    get,
    path = "/api/v1/decisions/activity",
    tag = "decisions",
    params(ActivityParams),
    responses((status = 200, description = "The totals.", body = Activity)),
)]
async fn get_procedure_activity(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    QueryParams(params): QueryParams<ActivityParams>,
) -> Result<Json<Activity>> {
    budget::offload_handler().await;
    let registry = context.router.registry();
    let name = &params.policy;
    let found = registry
        .policies()
        .iter()
        .filter(|policy| [&policy.id.name, &policy.id.full_name].contains(&name))
        .find_map(|policy| Some((policy, activity::reader_of(registry.mask_context(), policy)?)));
    let Some((policy, reader)) = found else {
        return Err(ApiError::not_found(format!(
            "no custom procedure records events for policy '{name:.80}'; for other policies, use \
             /api/v1/decisions/totals"
        )));
    };

    if masking::shows_personal(registry.mask_context(), reader) {
        caller.require(Permission::Personal, "count events by a personal column")?;
    }

    let to_us = params.to.map_or_else(clock::wall_us, |to| to.0);
    let from_us = params.from.map_or(to_us - 300 * SECOND_US, |from| from.0);
    if from_us > to_us {
        return Err(ApiError::parameter("from", "must not be later than `to`"));
    }

    let interval_us = i64::from(params.interval_s.map_or(60, NonZeroU32::get)) * SECOND_US;
    Ok(Json(count(&context, policy, from_us..to_us, interval_us).await?))
}

/// Counts backward from the end of `range`. A second enters the result once all partitions have passed it.
async fn count(
    context: &HttpContext,
    policy: &Policy,
    range: Range<i64>,
    interval_us: i64,
) -> Result<Activity> {
    let mut cursors = vec![range.end; usize::from(context.router.ring().partitions())];
    let mut pending = Vec::<SecondTotal>::new();
    let mut totals = BTreeMap::<_, (u64, i64)>::new();
    let mut from_us = range.end;
    let mut rows = 0;

    while from_us > range.start && (from_us == range.end || rows < ROWS_MAX && totals.len() < TOTALS_MAX) {
        let mut calls = SystemCalls::new(&context.router);
        let mut handles = Vec::new();

        // Partitions that are ahead wait, which bounds `pending`.
        let target_us = range.start.max((from_us - 1).div_euclid(SECOND_US) * SECOND_US);
        for (partition, &before_us) in cursors.iter().enumerate().filter(|(_, at_us)| **at_us > target_us) {
            let call = ActivityCount { policy: policy.into(), from_us: range.start, before_us };
            handles.push((partition, calls.add(Some(partition as u16), &call)?));
        }

        let mut results = calls.run().await?;
        for (partition, handle) in handles {
            let step = results.take(handle)?;
            cursors[partition] = step.from_us;
            rows += step.rows_read as usize;
            pending.extend(step.totals);
        }

        let unfinished = cursors.iter().copied().filter(|at_us| *at_us > range.start).max();
        from_us = unfinished.map_or(range.start, |at_us| from_us.min(at_us + (-at_us).rem_euclid(SECOND_US)));
        for second in pending.extract_if(.., |second| unfinished.is_none() || second.at_us >= from_us) {
            let key = (second.at_us.div_euclid(interval_us), second.source, second.outcome);
            let (count, amount) = totals.entry(key).or_default();
            *count += u64::from(second.count);
            *amount = amount.saturating_add(second.amount);
        }
    }

    let totals = totals.into_iter().map(|((interval, source, outcome), (count, amount))| {
        let outcome = outcome_name(Outcome::ALL[usize::from(outcome)]).to_string();
        ActivityTotal { at: iso(interval * interval_us), source, outcome, count, amount }
    });
    Ok(Activity { from: iso(from_us), partial: from_us > range.start, totals: totals.collect() })
}
