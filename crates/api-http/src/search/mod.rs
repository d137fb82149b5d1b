//! Decision search: `/api/v1/decisions`, its CSV export, totals and groups (docs/reference/http-api.md).

pub mod export;
mod fields;
mod groups;
mod pages;
mod parameters;
mod stream;
mod totals;

use crate::{
    AppState,
    arguments::{Json, QueryParams},
    budget,
    error::Result,
    route,
    routing::Routes,
};
use axum::extract::{Extension, State};
use pages::Search;
use parameters::{FilterParams, parse_cursor};
use serde::{Deserialize, Serialize};
use tollgate_casework::{decisions::DECISIONS_MAX, responses::DecisionSummary};
use tollgate_node::security::Caller;
use tollgate_rules::model::iso;
use tollgate_sys::clock;
use utoipa::{IntoParams, ToSchema};

pub(crate) fn routes() -> Routes {
    let mut routes = vec![route!(list_decisions, Read(Decisions), Leader, Retry)];
    routes.extend(export::routes());
    routes.extend(totals::routes());
    routes.extend(groups::routes());
    routes
}

const DEFAULT_LIMIT: usize = 50;

/// The page to return.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct PageParams {
    /// The maximum number of decisions, up to 1,000. The default is 50.
    limit: Option<usize>,
    /// The `next_cursor` of the previous page. Send the same filters with it.
    cursor: Option<String>,
    /// The `cursor` of an earlier response. Only newer decisions are returned.
    #[param(value_type = Option<String>)]
    after: Option<i64>,
}

/// A page of matching decisions.
#[derive(Serialize, ToSchema)]
struct DecisionPage {
    /// The time of the request.
    as_of: String,
    /// The `after` parameter with which to poll for newer decisions.
    cursor: String,
    /// The decisions, newest first. A page can be short or empty even though the search is not complete.
    decisions: Vec<DecisionSummary>,
    /// Whether the search has reached the start of the range.
    complete: bool,
    /// The `cursor` parameter that continues the search, or null if it is complete.
    next_cursor: Option<String>,
    /// The time back to which the search has come, or null if it is complete.
    searched_to: Option<String>,
    /// Descriptions of the entities and decisions that could not be searched.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// Search decisions
#[utoipa::path(
    get,
    path = "/api/v1/decisions",
    tag = "decisions",
    params(FilterParams, PageParams),
    responses((status = 200, description = "The matching decisions.", body = DecisionPage)),
)]
async fn list_decisions(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    QueryParams(filter): QueryParams<FilterParams>,
    QueryParams(page): QueryParams<PageParams>,
) -> Result<Json<DecisionPage>> {
    budget::offload_handler().await;
    let as_of = iso(clock::wall_us());
    let (mut filter, mut warnings) = filter.resolve(&context, &caller, None).await?;

    let cursor = parse_cursor(page.cursor.as_deref())?;
    filter.from_us = filter.from_us.max(page.after.map_or(i64::MIN, |after_us| after_us.saturating_add(1)));
    let mut search = Search::new(context, filter, cursor);
    warnings.extend(search.warnings());
    let hits = search.next_page(page.limit.unwrap_or(DEFAULT_LIMIT).clamp(1, DECISIONS_MAX)).await?;

    // Partitions are read at different times. After its read, a partition can still make decisions that are
    // older than the newest one in this page, so polling must not skip past the earliest read.
    let next = search.cursor();
    let newest_us = hits.first().map(|hit| hit.position.at_us);
    let newest_us = newest_us.or(next.map(|_| search.read_us)).unwrap_or(0).min(search.read_us);

    Ok(Json(DecisionPage {
        as_of,
        cursor: newest_us.max(page.after.unwrap_or(0)).to_string(),
        decisions: search.summaries(&caller, hits, "recent decisions").await?,
        complete: next.is_none(),
        next_cursor: next.map(|position| position.to_string()),
        searched_to: next.map(|position| iso(position.at_us)),
        warnings,
    }))
}
