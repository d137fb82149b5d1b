//! `/api/v1/decisions/groups`: the totals of the matching decisions for each value of a field.

use super::{
    fields::readable_rulesets,
    pages::Search,
    parameters::{FilterParams, is_personal, parse_cursor, require, selected},
    stream::{self, Chunk, Producer},
};
use crate::{
    AppState,
    arguments::QueryParams,
    budget,
    error::{ApiError, Result},
    route,
    routing::Routes,
};
use axum::{
    extract::{Extension, State},
    http::header,
    response::{IntoResponse, Response},
};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use tollgate_analysis::groups::{FieldGroup, GroupOrder, GroupTotals, Groups};
use tollgate_casework::decisions::DECISIONS_MAX;
use tollgate_node::security::Caller;
use tollgate_registry::{Registry, privileges::Permission};
use tollgate_rules::model::iso;
use tollgate_sys::{clock, memory_pool::Reservation};
use utoipa::{IntoParams, ToSchema};

const DEFAULT_LIMIT: usize = 50;
const LIMIT_MAX: usize = 1000;
/// The memory of the groups at which a request ends.
const GROUP_BYTES_MAX: usize = 64 << 20;
/// The work at which a request ends, in decisions read. Reading a label counts as eight more.
const WORK_MAX: u64 = 100_000_000;
/// The time between two lines of the response.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn routes() -> Routes {
    vec![route!(group_decisions, Read(Decisions), Leader, Retry)]
}

/// The groups to return.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct GroupingParams {
    /// The field to group by.
    by: String,
    /// The count by which groups are ranked. The default is `decisions`.
    #[param(inline)]
    sort: Option<GroupOrder>,
    /// The maximum number of groups, up to 1,000. The default is 50.
    limit: Option<usize>,
    /// The number of matches after which to stop.
    max_decisions: Option<u64>,
    /// The `next_cursor` of an earlier response, to group the decisions that it did not cover.
    cursor: Option<String>,
}

/// The state of a request.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum GroupingStatus {
    /// Another line follows.
    Running,
    /// All matches are counted.
    Complete,
    /// The request has reached `max_decisions` or the server's work limit.
    WorkLimit,
    /// The field has too many values.
    MemoryLimit,
}

/// The exact totals of the matches that a request has read so far. It reads the newest first.
#[derive(Serialize, ToSchema)]
struct GroupReport {
    status: GroupingStatus,
    /// The time back to which decisions are counted, or null if the status is `complete`.
    searched_to: Option<String>,
    /// The `cursor` parameter for the remaining decisions, or null if the status is `complete`.
    next_cursor: Option<String>,
    /// Descriptions of the decisions and totals that are omitted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// The number of groups, including those beyond `limit`.
    group_count: usize,
    /// The totals of all groups.
    total: GroupTotals,
    groups: Vec<FieldGroup>,
}

/// Group decisions by a field
#[utoipa::path(
    get,
    path = "/api/v1/decisions/groups",
    tag = "decisions",
    params(FilterParams, GroupingParams),
    responses((
        status = 200,
        description = "Reports that each replace the previous one. A failure midway aborts the connection.",
        content((GroupReport = "application/x-ndjson")),
    )),
)]
async fn group_decisions(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    QueryParams(filter): QueryParams<FilterParams>,
    QueryParams(params): QueryParams<GroupingParams>,
) -> Result<Response> {
    budget::offload_handler().await;
    let cursor = parse_cursor(params.cursor.as_deref())?;
    let limit = params.limit.unwrap_or(DEFAULT_LIMIT);
    require((1..=LIMIT_MAX).contains(&limit), "limit", format_args!("expected 1 to {LIMIT_MAX}"))?;
    require(params.max_decisions != Some(0), "max_decisions", "expected at least 1")?;

    let (filter, mut warnings) = filter.resolve(&context, &caller, Some(&params.by)).await?;
    let registry = context.router.registry();
    let order = params.sort.unwrap_or_default();

    // A group can be a single decision, so its totals are as personal as that decision's values.
    let mut shows_amounts = true;
    let mut shows_labels = true;
    for policy in selected(&registry, &filter) {
        let name = &policy.id.full_name;
        if let Some(money) = policy.event.money.map(|money| policy.event.names[money].as_str())
            && readable_rulesets(&context, &registry, &caller, policy, &[money]).await?.is_some()
        {
            shows_amounts = false;
            warnings.push(format!("the amounts of {name} require the PERSONAL permission"));
        }

        if is_personal(&registry, policy, policy.event.label)
            && !caller.privileges().has(Permission::Personal)
        {
            if order == GroupOrder::Frauds {
                caller.require(Permission::Personal, format_args!("sort by the labels of {name}"))?;
            }
            shows_labels = false;
            warnings.push(format!("the labels of {name} require the PERSONAL permission"));
        }
    }

    let search = Search::new(context, filter, cursor);
    warnings.extend(search.warnings());

    let grouping = Grouping {
        search,
        registry,
        caller,
        groups: Groups::new(clock::wall_us()),
        memory: budget::connection().pool.reservation(),
        order,
        limit,
        max_decisions: params.max_decisions.unwrap_or(u64::MAX),
        shows_amounts,
        shows_labels,
        warnings,
    };
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], stream::body(grouping).await?).into_response())
}

/// A request in progress.
struct Grouping {
    search: Search,
    registry: Arc<Registry>,
    caller: Caller,
    groups: Groups,
    memory: Reservation,
    order: GroupOrder,
    limit: usize,
    max_decisions: u64,
    shows_amounts: bool,
    shows_labels: bool,
    warnings: Vec<String>,
}

impl Producer for Grouping {
    async fn next(mut self) -> Chunk<Grouping> {
        self.caller.check_revoked()?;

        let due = clock::now() + REPORT_INTERVAL;
        let mut status = self.add_page().await?;
        while status == GroupingStatus::Running && clock::now() < due {
            status = self.add_page().await?;
        }

        let line = serde_json::to_string(&self.report(status)).map_err(ApiError::internal)? + "\n";
        Ok((line, (status == GroupingStatus::Running).then_some(self)))
    }
}

impl Grouping {
    async fn add_page(&mut self) -> Result<GroupingStatus> {
        let remaining = self.max_decisions - self.groups.decisions();
        for hit in self.search.next_page(remaining.min(DECISIONS_MAX as u64) as usize).await? {
            self.groups.add(self.registry.policies(), hit).map_err(ApiError::internal)?;
        }

        let bytes = self.groups.bytes();
        Ok(if self.search.cursor().is_none() {
            GroupingStatus::Complete
        } else if bytes >= GROUP_BYTES_MAX || self.memory.try_resize(bytes).is_err() {
            GroupingStatus::MemoryLimit
        } else if self.search.work >= WORK_MAX || self.groups.decisions() == self.max_decisions {
            GroupingStatus::WorkLimit
        } else {
            GroupingStatus::Running
        })
    }

    fn report(&self, status: GroupingStatus) -> GroupReport {
        let mut total = self.groups.total();
        let mut groups = self.groups.top(self.order, self.limit);
        for totals in groups.iter_mut().map(|group| &mut group.totals).chain([&mut total]) {
            if !self.shows_amounts {
                totals.amounts.clear();
            }
            if !self.shows_labels {
                totals.accuracy = None;
            }
        }

        let next = self.search.cursor();
        GroupReport {
            status,
            searched_to: next.map(|position| iso(position.at_us)),
            next_cursor: next.map(|position| position.to_string()),
            warnings: self.warnings.clone(),
            group_count: self.groups.count(),
            total,
            groups,
        }
    }
}
