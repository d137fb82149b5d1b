//! Handlers for the drift of fields, features and scores.

use crate::{
    AppState, HttpContext,
    arguments::{Json, QueryParams, TimestampArg},
    budget,
    error::{ApiError, Result},
    masking::masked_for,
};
use axum::extract::{Extension, Path, State};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tollgate_analysis::{
    Period,
    drift::{DriftKind, DriftReport, DriftStatus, Periods},
};
use tollgate_api_http::{route, routing::Routes};
use tollgate_node::security::Caller;
use tollgate_rules::PolicyName;
use tollgate_schema::timestamp::MICROS_PER_DAY;
use tollgate_services::rules::drift::{self, DriftError};
use tollgate_sys::clock;
use utoipa::{IntoParams, ToSchema};

/// The length of the longest period, which bounds the totals that a request reads.
const PERIOD_DAYS_MAX: i64 = 92;

pub(crate) fn routes() -> Routes {
    vec![
        route!(list_drift, Read(Decisions), Leader, Retry),
        route!(measure_drift, Read(Decisions), Leader, Retry),
    ]
}

/// The results of the periodic drift check.
#[derive(Serialize, ToSchema)]
struct DriftSummary {
    /// The policies that have been checked since this node became the leader.
    policies: Vec<PolicyDrift>,
}

/// The latest result for one policy.
#[derive(Serialize, ToSchema)]
struct PolicyDrift {
    pack: String,
    policy: String,
    /// The time of the check.
    as_of: String,
    /// The names of the variables that have drifted, the largest drift first.
    drifted: Vec<String>,
}

/// List the drifted variables of all policies
#[utoipa::path(
    get,
    path = "/api/v1/decisions/drift",
    tag = "decisions",
    responses((status = 200, description = "The latest results.", body = DriftSummary)),
)]
async fn list_drift(State(context): AppState) -> Result<Json<DriftSummary>> {
    let policies = drift::latest(&context.rules).into_iter().map(|report| PolicyDrift {
        pack: report.pack.clone(),
        policy: report.policy.clone(),
        as_of: report.as_of.clone(),
        drifted: report.with_status(DriftStatus::Drifted).map(|variable| variable.name.clone()).collect(),
    });
    Ok(Json(DriftSummary { policies: policies.collect() }))
}

/// The periods to compare, as RFC 3339 timestamps. They are widened to whole hours.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct DriftParams {
    /// The start of the recent period. The default is 24 hours before its end.
    #[param(value_type = Option<String>)]
    from: Option<TimestampArg>,
    /// The end of the recent period, exclusive. The default is the end of the current hour.
    #[param(value_type = Option<String>)]
    to: Option<TimestampArg>,
    /// The start of the baseline. By default, the baselines are the same hours of the three previous weeks.
    #[param(value_type = Option<String>)]
    baseline_from: Option<TimestampArg>,
    /// The end of the baseline, exclusive. The default is the start of the recent period.
    #[param(value_type = Option<String>)]
    baseline_to: Option<TimestampArg>,
}

impl DriftParams {
    /// Returns `None` if no period is specified.
    fn periods(self) -> Result<Option<Periods>> {
        let bounds = [self.from, self.to, self.baseline_from, self.baseline_to];
        let [from_us, to_us, baseline_from_us, baseline_to_us] = bounds.map(|bound| bound.map(|time| time.0));
        if bounds.iter().all(Option::is_none) {
            return Ok(None);
        }
        if baseline_to_us.is_some() && baseline_from_us.is_none() {
            return Err(ApiError::parameter("baseline_from", "baseline_to requires baseline_from"));
        }

        let default = Periods::last_day(to_us.map_or_else(clock::wall_us, |to_us| to_us - 1));
        let recent = validate("from", from_us.unwrap_or(default.start)..to_us.unwrap_or(default.end))?;

        // The baseline must not include the first hour of the widened recent period.
        let end_us = baseline_to_us.unwrap_or(Periods::new(recent.clone(), None).all[0].start);
        let baseline =
            baseline_from_us.map(|from_us| validate("baseline_from", from_us..end_us)).transpose()?;
        Ok(Some(Periods::new(recent, baseline)))
    }
}

fn validate(parameter: &str, period: Period) -> Result<Period> {
    if period.is_empty() || period.end - period.start > PERIOD_DAYS_MAX * MICROS_PER_DAY {
        let reason =
            format!("{parameter} must be before the end of its period, by at most {PERIOD_DAYS_MAX} days");
        return Err(ApiError::parameter(parameter, reason));
    }
    Ok(period)
}

/// Measure the drift of a policy's fields, features and scores
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/policies/{policy}/drift",
    tag = "decisions",
    params(PolicyName, DriftParams),
    responses((status = 200, description = "The comparison.", body = DriftReport)),
)]
async fn measure_drift(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<PolicyName>,
    QueryParams(params): QueryParams<DriftParams>,
) -> Result<Json<DriftReport>> {
    budget::offload_handler().await;
    let registry = context.router.registry();
    let policy = registry.policies().find(&name).map_err(|error| ApiError::not_found(error.to_string()))?;
    if !policy.stores_decisions() {
        return Err(ApiError::parameter(
            "policy",
            "a scheduled policy makes no decisions, so it has no drift",
        ));
    }

    let report = match params.periods()? {
        Some(periods) => drift::compare(&context.router, policy, periods).await,
        None => drift::refresh(&context.rules, policy).await,
    };
    let report = report.map_err(|error| match error {
        DriftError::Call(error) => error.into(),
        DriftError::Slot(error) => error.into(),
        DriftError::Corrupt(error) => ApiError::internal(error),
    })?;

    masked(&context, &caller, report).await.map(Json)
}

/// Removes the histogram of each variable that would be masked in one of the sampled decisions.
async fn masked(context: &HttpContext, caller: &Caller, mut report: DriftReport) -> Result<DriftReport> {
    let named = report.variables.iter().filter(|variable| variable.kind != DriftKind::Score);
    let values = Map::from_iter(named.map(|variable| (variable.name.clone(), Value::Bool(true))));
    let DriftReport { pack, policy, rulesets, .. } = &report;
    let placeholders =
        Vec::from_iter(rulesets.iter().map(
            |id| json!({ "pack": pack, "policy": policy, "ruleset": id.to_string(), "features": values }),
        ));

    let registry = context.router.registry();
    let shown = masked_for(context, &registry, caller, placeholders, "drift histograms").await?;
    for variable in report.variables.iter_mut().filter(|variable| variable.kind != DriftKind::Score) {
        if shown.iter().any(|decision| decision["features"][&variable.name] != true) {
            variable.bins = None;
        }
    }

    Ok(report)
}
