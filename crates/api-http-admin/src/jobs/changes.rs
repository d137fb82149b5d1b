//! Endpoints that list the changed decisions of a recent backtest.
//!
//! The decisions stay in temporary files on the leader. They are not replicated, because a backtest can be
//! repeated. They need no masking, because the RULES permission includes PERSONAL.

use super::{JobState, training::Download};
use crate::{
    HttpContext,
    arguments::{Json, QueryParams},
    error::{ApiError, Result},
};
use axum::{
    body::Body,
    extract::{Extension, Path, State},
    http::header,
    response::{IntoResponse, Response},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::{runtime::Handle, sync::mpsc};
use tollgate_analysis::changes::{ChangeFilter, ChangeLog, ChangedDecision};
use tollgate_api_http::{route, routing::Routes};
use tollgate_casework::responses::Numeric;
use tollgate_node::{
    calls::request::{self, Lane},
    security::{Caller, random_secret},
};
use tollgate_services::rules::jobs::JobEvent;
use utoipa::{IntoParams, ToSchema};

const BACKTESTS_MAX: usize = 8;
const RETENTION_SECONDS: u32 = 3600;
const PAGE_ROWS_MAX: usize = 1000;

const CSV_HEADER: &str = "id,event_id,at,policy,entity,amount,currency,label,fraud,action_before,score_before,\
    rules_before,action_after,score_after,rules_after\r\n";

#[derive(Clone, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct BacktestName {
    /// The pack name.
    pack: String,
    /// The `id` in the result of the backtest.
    id: String,
}

/// The changed decisions of the latest backtests, newest first.
#[derive(Clone, Default)]
pub(super) struct StoredBacktests(Arc<Mutex<VecDeque<(BacktestName, ChangeLog)>>>);

impl StoredBacktests {
    /// Stores the changes of a backtest, and returns its ID.
    pub(super) fn add(
        &self,
        context: Arc<HttpContext>,
        runtime: &Handle,
        pack: String,
        changes: ChangeLog,
    ) -> String {
        let name = BacktestName { pack, id: random_secret() };
        let id = name.id.clone();
        let stored = self.clone();

        let mut all = self.0.lock();
        all.push_front((name.clone(), changes));
        all.truncate(BACKTESTS_MAX);

        runtime.spawn(async move {
            for _ in 0..RETENTION_SECONDS {
                tokio::time::sleep(Duration::from_secs(1)).await;
                // A follower would not learn of an erasure.
                if stored.get(&name).is_err() || !context.board.roles().iter().any(|role| role.leads) {
                    break;
                }
            }
            stored.0.lock().retain(|(other, _)| other.id != name.id);
        });

        id
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    fn get(&self, name: &BacktestName) -> Result<ChangeLog> {
        let all = self.0.lock();
        let found = all
            .iter()
            .find(|(stored, _)| stored.id == name.id && stored.pack.eq_ignore_ascii_case(&name.pack));
        found.map(|(_, changes)| changes.clone()).ok_or_else(|| {
            ApiError::not_found("the changed decisions of this backtest are no longer stored; run it again")
        })
    }

    /// Reads a page on a blocking thread.
    async fn page(
        &self,
        name: &BacktestName,
        filter: Arc<ChangeFilter>,
        position: u128,
        limit: usize,
    ) -> Result<(Vec<ChangedDecision>, Option<u128>)> {
        let changes = self.get(name)?;
        let page = request::run_blocking(Lane::Query, move || changes.page(&filter, position, limit)).await?;
        page.map_err(|error| ApiError::unavailable("unavailable", error.to_string()))
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Paging {
    /// The `next_cursor` of the previous page.
    cursor: Option<String>,
    /// The maximum number of decisions, from 1 to 1,000. The default is 100.
    limit: Option<usize>,
}

/// A page of changed decisions, newest first.
#[derive(Serialize, ToSchema)]
pub(super) struct ChangedDecisionPage {
    changes: Vec<ChangedDecision>,
    /// The cursor of the next page, or null at the end. A page can be short or empty without being the last.
    next_cursor: Option<String>,
}

pub(super) fn routes() -> Routes<JobState> {
    vec![
        route!(list_backtest_changes, Read(Rules), Leader, Retry),
        route!(export_backtest_changes, Read(Rules), Leader, Retry),
    ]
}

/// List the changed decisions of a backtest
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/backtests/{id}/changes",
    tag = "packs",
    params(BacktestName, ChangeFilter, Paging),
    responses((status = 200, description = "A page of decisions.", body = ChangedDecisionPage)),
)]
async fn list_backtest_changes(
    State(JobState { stored, .. }): State<JobState>,
    Path(name): Path<BacktestName>,
    QueryParams(filter): QueryParams<ChangeFilter>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<Json<ChangedDecisionPage>> {
    let limit = paging.limit.unwrap_or(100);
    if !(1..=PAGE_ROWS_MAX).contains(&limit) {
        return Err(ApiError::parameter("limit", format!("use a number from 1 to {PAGE_ROWS_MAX}")));
    }

    let parse =
        |cursor: String| if cursor.len() == 32 { u128::from_str_radix(&cursor, 16).ok() } else { None };
    let position = paging.cursor.map_or(Some(0), parse);
    let position =
        position.ok_or_else(|| ApiError::parameter("cursor", "use the next_cursor of the previous page"))?;
    let (changes, next) = stored.page(&name, Arc::new(filter), position, limit).await?;

    Ok(Json(ChangedDecisionPage { changes, next_cursor: next.map(|next| format!("{next:032x}")) }))
}

/// Export the changed decisions of a backtest
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/backtests/{id}/changes.csv",
    tag = "packs",
    params(BacktestName, ChangeFilter),
    responses((
        status = 200,
        description = "A CSV file. If the export fails after it has started, the connection is aborted.",
        content((String = "text/csv")),
    )),
)]
async fn export_backtest_changes(
    State(JobState { stored, .. }): State<JobState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<BacktestName>,
    QueryParams(filter): QueryParams<ChangeFilter>,
) -> Result<Response> {
    stored.get(&name)?;
    let disposition = format!("attachment; filename=\"{}-changes.csv\"", name.pack);

    let (sender, chunks) = mpsc::channel(1);
    let (end, events) = mpsc::channel(1);
    let filter = Arc::new(filter);
    let send_pages = async move {
        let mut next = Some(0);
        while let Some(position) = next {
            let permit = sender.reserve().await?;
            caller.check_revoked().map_err(|denial| anyhow::anyhow!("{denial}"))?;
            let page = stored.page(&name, filter.clone(), position, PAGE_ROWS_MAX).await;
            let (changes, rest) = page.map_err(|error| anyhow::anyhow!(error.message))?;
            permit.send(bytes::Bytes::from(String::from_iter(changes.iter().map(csv_line))));
            next = rest;
        }

        anyhow::Ok(())
    };

    let send_pages = request::scope(request::current(), send_pages);
    tokio::spawn(async move { end.send(JobEvent::End(send_pages.await)).await.is_ok() });
    let headers =
        [(header::CONTENT_TYPE, "text/csv; charset=utf-8"), (header::CONTENT_DISPOSITION, &disposition)];
    Ok((headers, Body::new(Download { first: Some(CSV_HEADER.into()), chunks, events })).into_response())
}

fn csv_line(change: &ChangedDecision) -> String {
    let optional = |text: &Option<String>| csv_text(text.as_deref().unwrap_or_default());
    let amount = match &change.amount {
        Some(Numeric::Number(number)) => number.to_string(),
        Some(Numeric::Text(digits)) => digits.clone(),
        None => String::new(),
    };

    let [before, after] = [change.before.as_ref(), Some(&change.after)].map(|side| {
        let Some(side) = side else { return ",,".to_owned() };
        let score = side.score.map(|score| score.to_string()).unwrap_or_default();
        format!("{},{score},{}", csv_text(&side.action), csv_text(&side.rules.join(" ")))
    });

    let event = optional(&change.event_id);
    let currency = optional(&change.currency);
    let label = optional(&change.label);
    let ChangedDecision { id, at, policy, fraud, .. } = change;
    let entity = csv_text(&change.entity);
    format!("{id},{event},{at},{policy},{entity},{amount},{currency},{label},{fraud},{before},{after}\r\n")
}

fn csv_text(text: &str) -> String {
    tollgate_formats::result_text::spreadsheet_field(text).into_owned()
}
