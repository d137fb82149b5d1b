//! Deletes the lists and ledgers that no pack declares.

use crate::{
    AppState,
    arguments::Json,
    error::{ApiError, Result},
};
use axum::extract::{Path, State};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tollgate_api_http::{route, routing::Routes};
use tollgate_node::calls::system;
use tollgate_rules::runtime::undeclared::{LedgerDelete, ListDelete};
use tollgate_sys::clock;
use utoipa::ToSchema;

/// The time after which a request reports its progress, so that clients and proxies do not time out.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);

pub(crate) fn routes() -> Routes {
    vec![
        route!(delete_list, Change(Rules), Leader, NoRetry, reads_rows = false),
        route!(delete_ledger, Change(Rules), Leader, NoRetry, reads_rows = false),
    ]
}

/// The result of deleting a list or a ledger.
#[derive(Default, Serialize, Deserialize, ToSchema)]
pub struct EntryDeletion {
    /// The number of entries that this request deleted.
    pub deleted: i64,
    /// Whether no entries remain. If not, send the request again.
    pub complete: bool,
}

/// Delete a list that no pack declares
#[utoipa::path(
    delete,
    path = "/api/v1/lists/{name}",
    tag = "lists",
    params(("name" = String, Path, description = "The list name.")),
    responses((status = 200, description = "Entries were deleted.", body = EntryDeletion)),
)]
async fn delete_list(State(context): AppState, Path(list): Path<String>) -> Result<Json<EntryDeletion>> {
    let started = clock::now();
    let mut deletion = EntryDeletion::default();

    while !deletion.complete && started.elapsed() < REQUEST_TIME_MAX {
        let batch =
            system::call_on_executor(&context.router, None, ListDelete { list: list.clone() }).await?;
        let batch = batch.ok_or_else(|| ApiError::not_found(format!("list {list:.128} does not exist")))?;
        deletion.deleted += batch.entries;
        deletion.complete = batch.next.is_none();
    }

    Ok(Json(deletion))
}

/// Delete a ledger that its pack no longer declares
#[utoipa::path(
    delete,
    path = "/api/v1/packs/{pack}/ledgers/{ledger}",
    tag = "casework",
    params(
        ("pack" = String, Path, description = "The pack name."),
        ("ledger" = String, Path, description = "The name of the penalty, reward or tag."),
    ),
    responses((status = 200, description = "Entries were deleted.", body = EntryDeletion)),
)]
async fn delete_ledger(
    State(context): AppState,
    Path((pack, ledger)): Path<(String, String)>,
) -> Result<Json<EntryDeletion>> {
    let started = clock::now();
    let mut deleted = 0;

    for partition in 0..context.router.ring().partitions() {
        let mut next = Some(String::new());
        while let Some(from) = next {
            let call = LedgerDelete { pack: pack.clone(), ledger: ledger.clone(), from };
            let batch = system::call_on_executor(&context.router, Some(partition), call).await?;
            deleted += batch.entries;
            next = batch.next;

            if next.is_some() && started.elapsed() >= REQUEST_TIME_MAX {
                return Ok(Json(EntryDeletion { deleted, complete: false }));
            }
        }
    }

    if deleted == 0 {
        return Err(ApiError::not_found(format!("ledger {pack:.128}.{ledger:.128} has no entries")));
    }

    Ok(Json(EntryDeletion { deleted, complete: true }))
}
