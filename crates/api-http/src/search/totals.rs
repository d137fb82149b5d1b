//! `/api/v1/decisions/totals`: counts and amounts of decisions over time.

use super::{
    pages::Search,
    parameters::{FilterParams, is_personal, require},
};
use crate::{
    AppState, HttpContext,
    arguments::{DurationArg, Json, QueryParams},
    budget,
    error::{ApiError, Result},
    route,
    routing::Routes,
};
use axum::extract::{Extension, State};
use serde::{Deserialize, Serialize};
use serde_json::Number;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_casework::{
    decisions::DECISIONS_MAX,
    search::{
        cells::{self, AMOUNT_SCALE, Cell, Cells, MINUTE_US, Measure, floor},
        filter::{EARLIEST_US, Filter, LATEST_US},
        totals::{MINUTE_RETENTION_DAYS, TotalsQuery, TotalsRead},
    },
};
use tollgate_node::{calls::system::SystemCalls, runtime::mailbox::RunOn, security::Caller};
use tollgate_registry::{Registry, privileges::Permission};
use tollgate_rules::model::{Currency, iso, outcome_name};
use tollgate_schema::timestamp::MICROS_PER_DAY;
use tollgate_sys::clock;
use utoipa::{IntoParams, ToSchema};

const BUCKETS_MAX: i64 = 1500;
const CELLS_MAX: usize = 200_000;
/// The approximate memory that a cell needs until the response is encoded.
const CELL_BYTES: usize = 400;
/// The number of stored cells for which one call holds a partition.
const CALL_WORK: u32 = 16_384;
/// The number of search pages that are counted if the stored totals lack a dimension of the filter.
const PAGES_MAX: usize = 10;
const GROUPS: [&str; 4] = ["policy", "action", "outcome", "rule"];

/// The buckets and groups to return.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct GroupParams {
    /// The width of the buckets, such as `15m` or `1d`. By default, the range is one bucket.
    #[param(value_type = Option<String>)]
    interval: Option<DurationArg>,
    /// A comma-separated list of `policy`, `action`, `outcome` and `rule`.
    group_by: Option<String>,
}

/// Decision totals by time and group.
#[derive(Serialize, ToSchema)]
pub(super) struct TotalsReport {
    /// The time of the request.
    as_of: String,
    /// The start of the first bucket, rounded down to the minute. The default is 24 hours before `to`.
    from: String,
    /// The end of the last bucket, rounded up to the minute. The default is the current time.
    to: String,
    interval_seconds: i64,
    /// Whether all matching decisions were counted. If not, `warnings` gives the reason.
    complete: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// The groups that have decisions, oldest bucket first.
    rows: Vec<TotalsRow>,
}

/// The totals of one group in one bucket. Missing-field and shadow counts are not available per rule.
#[derive(Default, Serialize, ToSchema)]
struct TotalsRow {
    /// The start of the bucket.
    start: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pack: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    policy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    action: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<String>,
    /// The number of decisions.
    count: i64,
    /// The number that were imported, which no rule evaluated. They are included in `count`.
    #[serde(skip_serializing_if = "Option::is_none")]
    imported: Option<i64>,
    /// The number with a label, or null if labels are masked.
    labeled: Option<i64>,
    /// The number with a fraud label, or null if labels are masked.
    fraud: Option<i64>,
    amounts: Vec<TotalsAmount>,
    /// The number in which any field was null.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing_any: Option<i64>,
    /// The number in which each field was null.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    missing: BTreeMap<String, i64>,
    /// The number that shadow rules evaluated.
    #[serde(skip_serializing_if = "Option::is_none")]
    shadowed: Option<i64>,
    /// The number for which the shadow rules chose another action.
    #[serde(skip_serializing_if = "Option::is_none")]
    shadow_changed: Option<i64>,
}

/// The sum of one policy's amounts in one currency, in the units of its money column.
#[derive(Serialize, ToSchema)]
struct TotalsAmount {
    pack: String,
    policy: String,
    currency: Option<String>,
    #[schema(value_type = f64)]
    amount: Number,
    /// The part with a label, or null if labels are masked.
    #[schema(value_type = Option<f64>)]
    labeled: Option<Number>,
    /// The part with a fraud label, or null if labels are masked.
    #[schema(value_type = Option<f64>)]
    fraud: Option<Number>,
}

pub(super) fn routes() -> Routes {
    vec![route!(count_decisions, Read(Decisions), Leader, Retry)]
}

/// Count decisions over time
#[utoipa::path(
    get,
    path = "/api/v1/decisions/totals",
    tag = "decisions",
    params(FilterParams, GroupParams),
    responses((status = 200, description = "The totals.", body = TotalsReport)),
)]
async fn count_decisions(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    QueryParams(filter): QueryParams<FilterParams>,
    QueryParams(groups): QueryParams<GroupParams>,
) -> Result<Json<TotalsReport>> {
    budget::offload_handler().await;
    let (filter, mut warnings) = filter.resolve(&context, &caller, None).await?;
    let now_us = clock::wall_us();
    let (query, by_policy) = groups.query(filter, now_us)?;

    let registry = context.router.registry();
    let cells = if query.filter.has_totals() {
        read_stored(&context, &query, now_us, &mut warnings).await?
    } else {
        count_matches(&context, &query, &mut warnings).await?
    };

    let complete = warnings.is_empty();
    let policies = BTreeSet::from_iter(cells.iter().map(|cell| cell.policy)).into_iter();
    let views =
        policies.map(|name| (name, PolicyView::new(&registry, &caller, name, &mut warnings))).collect();

    let key = |cell: &Cell<'_>| (cell.start_us, cell.outcome as u8);
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for cell in cells.iter() {
        let names = (by_policy.then_some(cell.policy), cell.action, query.by_rule.then_some(cell.name));
        groups.entry((key(&cell), names)).or_default().push(cell);
    }

    let rows = groups.into_iter().map(|((_, (policy, action, rule)), cells)| {
        let (pack, policy) = policy.map(split_name).unzip();
        let action = query.by_action.then(|| action.to_string());
        let rule = rule.map(String::from);
        let outcome = query.by_outcome.then(|| outcome_name(cells[0].outcome).to_string());

        TotalsRow {
            start: iso(cells[0].start_us),
            pack,
            policy,
            action,
            outcome,
            rule,
            ..sum(&cells, &views)
        }
    });

    Ok(Json(TotalsReport {
        as_of: iso(now_us),
        from: iso(query.filter.from_us),
        to: iso(query.filter.to_us),
        interval_seconds: query.interval_us / 1_000_000,
        complete,
        warnings,
        rows: rows.filter(|row| row.count > 0).collect(),
    }))
}

impl GroupParams {
    /// Returns the query, and whether it groups by policy.
    fn query(self, filter: Filter, now_us: i64) -> Result<(TotalsQuery, bool)> {
        let to_us = if filter.to_us == LATEST_US { filter.from_us.max(now_us + 1) } else { filter.to_us };
        let to_us = floor(to_us + MINUTE_US - 1, MINUTE_US);
        let from_us = if filter.from_us == EARLIEST_US {
            to_us - MICROS_PER_DAY
        } else {
            floor(filter.from_us, MINUTE_US)
        };

        let interval_us = self.interval.map_or((to_us - from_us).max(MINUTE_US), |interval| interval.0);
        let is_valid = (1..LATEST_US).contains(&interval_us) && interval_us % MINUTE_US == 0;
        require(is_valid, "interval", "expected a whole number of minutes, such as 5m, 1h or 1d")?;

        let remedy =
            format!("the limit is {BUCKETS_MAX} buckets, so use a longer interval or a shorter range");
        require((to_us - from_us - 1) / interval_us < BUCKETS_MAX, "interval", remedy)?;

        let groups: Vec<_> = self.group_by.iter().flat_map(|list| list.split(',')).collect();
        let remedy = format!("expected a comma-separated list of: {}", GROUPS.join(", "));
        require(groups.iter().all(|group| GROUPS.contains(group)), "group_by", remedy)?;

        let [by_policy, by_action, by_outcome, by_rule] = GROUPS.map(|group| groups.contains(&group));
        let filter = Filter { from_us, to_us, ..filter };
        let by_outcome = by_outcome || by_action;
        Ok((TotalsQuery { filter, interval_us, by_action, by_outcome, by_rule }, by_policy))
    }
}

fn check_size(sum: &Cells) -> Result<()> {
    require(sum.size() <= CELLS_MAX, "interval", "the result is too large, so use fewer buckets or groups")?;
    Ok(budget::reserve_request(sum.size() * CELL_BYTES)?)
}

async fn read_stored(
    context: &HttpContext,
    query: &TotalsQuery,
    now_us: i64,
    warnings: &mut Vec<String>,
) -> Result<Cells> {
    let Filter { from_us, to_us, .. } = query.filter;
    if query.needs_expired_minutes(now_us) {
        warnings.push(format!(
            "totals per minute are retained for {MINUTE_RETENTION_DAYS} days, so earlier partial hours are not \
             counted; use whole hours in UTC for the range and the interval"
        ));
    }

    let mut positions = vec![from_us; context.router.ring().partitions().into()];
    let mut sum = Cells::default();
    let mut is_complete = true;
    while positions.iter().any(|from_us| *from_us < to_us) {
        let mut calls = SystemCalls::new(&context.router);
        let mut handles = Vec::new();
        for (partition, &from_us) in (0..).zip(&positions).filter(|(_, from_us)| **from_us < to_us) {
            let call = TotalsRead { query: query.clone(), from_us, work: CALL_WORK };
            handles.push((partition, calls.add(Some(partition), &call)?));
        }

        let mut results = calls.submit(RunOn::Executor).await?.results().await?;
        for (partition, handle) in handles {
            let part = results.take(handle)?;
            sum.extend(cells::decode(&part.cells).map_err(ApiError::internal)?);
            check_size(&sum)?;
            positions[usize::from(partition)] = part.to_us;
            is_complete &= part.is_complete;
        }
    }

    if !is_complete {
        warnings.push("some decisions or labels are still being indexed; try again shortly".to_string());
    }

    Ok(sum)
}

async fn count_matches(
    context: &Arc<HttpContext>,
    query: &TotalsQuery,
    warnings: &mut Vec<String>,
) -> Result<Cells> {
    let mut search = Search::new(context.clone(), query.filter.clone(), None);
    warnings.extend(search.warnings());

    let mut sum = Cells::default();
    for _ in 0..PAGES_MAX {
        let hits = search.next_page(DECISIONS_MAX).await?;
        query
            .count_hits(context.router.registry().policies(), &hits, &mut sum)
            .map_err(ApiError::internal)?;
        check_size(&sum)?;
        if hits.len() < DECISIONS_MAX {
            break;
        }
    }

    if let Some(position) = search.cursor() {
        warnings.push(format!(
            "this filter was counted only back to {}; use a shorter range",
            iso(position.at_us)
        ));
    }
    Ok(sum)
}

/// The parts of a policy's totals that the caller may see.
struct PolicyView<'a> {
    shows_amounts: bool,
    shows_labels: bool,
    /// The currency of the amounts that were counted before the policy declared one.
    currency: Option<&'a str>,
}

impl<'a> PolicyView<'a> {
    fn new(
        registry: &'a Registry,
        caller: &Caller,
        name: &str,
        warnings: &mut Vec<String>,
    ) -> PolicyView<'a> {
        let policy = registry.policies().iter().find(|policy| policy.id.full_name == name);
        let event = policy.map(|policy| &policy.event);

        // The columns of a removed policy may have been personal.
        let mut shows = |what: &str, column| {
            if policy.is_some_and(|policy| !is_personal(registry, policy, column)) {
                return true;
            }

            let is_allowed = caller.privileges().has(Permission::Personal);
            if !is_allowed {
                warnings.push(format!("the {what} of {name} require the PERSONAL permission"));
            }

            is_allowed
        };

        let money = event.and_then(|event| event.column_of(event.money?));
        PolicyView {
            shows_amounts: event.is_none_or(|event| event.money.is_some()) && shows("amounts", money),
            shows_labels: shows("labels", event.and_then(|event| event.label)),
            currency: match event.and_then(|event| event.currency.as_ref()) {
                Some(Currency::Fixed(code)) => Some(code),
                _ => None,
            },
        }
    }
}

fn split_name(full_name: &str) -> (String, String) {
    let (pack, policy) = full_name.split_once('.').unwrap_or_default();
    (pack.to_string(), policy.to_string())
}

/// Returns the measures of a group.
fn sum(cells: &[Cell<'_>], views: &BTreeMap<&str, PolicyView<'_>>) -> TotalsRow {
    let mut row = TotalsRow::default();
    let mut counts = [0; 3];
    let mut amounts = BTreeMap::<_, [i128; 3]>::new();
    for cell in cells {
        match cell.measure {
            Measure::Decisions | Measure::Rule => {
                let currency =
                    if cell.currency.is_empty() { views[cell.policy].currency } else { Some(cell.currency) };
                let sums = amounts.entry((cell.policy, currency)).or_default();

                // The three sums are of all decisions, the labeled ones and the frauds.
                let included = match cell.is_fraud {
                    None => 1,
                    Some(false) => 2,
                    Some(true) => 3,
                };
                for (count, sum) in counts.iter_mut().zip(sums).take(included) {
                    *count += cell.count;
                    *sum = sum.saturating_add(cell.amount);
                }
            }
            Measure::MissingField => *row.missing.entry(cell.name.to_string()).or_default() += cell.count,
            Measure::MissingAny => *row.missing_any.get_or_insert(0) += cell.count,
            Measure::Imported => *row.imported.get_or_insert(0) += cell.count,
            Measure::Shadowed => *row.shadowed.get_or_insert(0) += cell.count,
            Measure::ShadowChanged => *row.shadow_changed.get_or_insert(0) += cell.count,
        }
    }

    let shows_labels = amounts.keys().all(|(policy, _)| views[policy].shows_labels);
    for ((name, currency), sums) in amounts.into_iter().filter(|((name, _), _)| views[name].shows_amounts) {
        let (pack, policy) = split_name(name);
        let [amount, labeled, fraud] = sums.map(number);
        row.amounts.push(TotalsAmount {
            pack,
            policy,
            currency: currency.map(String::from),
            amount,
            labeled: views[name].shows_labels.then_some(labeled),
            fraud: views[name].shows_labels.then_some(fraud),
        });
    }

    let [count, labeled, fraud] = counts;
    TotalsRow {
        count,
        labeled: shows_labels.then_some(labeled.max(0)),
        fraud: shows_labels.then_some(fraud.max(0)),
        ..row
    }
}

fn number(scaled: i128) -> Number {
    if scaled % AMOUNT_SCALE == 0
        && let Ok(whole) = i64::try_from(scaled / AMOUNT_SCALE)
    {
        return whole.into();
    }

    // Unlike a division, parsing rounds only once.
    format!("{scaled}e-12").parse().ok().and_then(Number::from_f64).expect("the number is finite")
}
