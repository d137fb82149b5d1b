//! Handlers for `/api/v1/lists`: reads and edits the lists that rules reference, such as blocklists.

use crate::{
    HttpContext,
    arguments::{JsonBody, QueryParams, ok},
    error::ApiError,
};
use axum::{
    extract::{Extension, Path, State},
    response::Response,
};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use tollgate_node::{calls::system, security::Caller};
use tollgate_registry::privileges::Permission;
use tollgate_rules::{
    Policy,
    casework::masking,
    model::{self, iso},
    runtime::lists::{self, ENTRIES_MAX, EntryText, ListChange, ListEntry, ListNames, ListRead},
};
use tollgate_schema::value::timestamp::parse_iso8601;

/// Returns the names of all lists.
pub(crate) async fn names(State(context): State<Arc<HttpContext>>) -> Result<Response, ApiError> {
    let names = system::call(&context.router, Some(0), ListNames {}).await?;
    ok(&json!({ "lists": names }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Page {
    /// The last entry of the previous page.
    after: Option<String>,
    limit: Option<i64>,
}

/// Returns a page of a list's entries in sorted order.
pub(crate) async fn entries(
    State(context): State<Arc<HttpContext>>,
    Extension(caller): Extension<Caller>,
    Path(list): Path<String>,
    QueryParams(page): QueryParams<Page>,
) -> Result<Response, ApiError> {
    let limit = page.limit.unwrap_or(1000).clamp(1, ENTRIES_MAX as i64);
    let call = ListRead { list: list.clone(), after: page.after.unwrap_or_default(), limit };
    let entries = system::call(&context.router, Some(0), call).await?;
    let entries = entries.ok_or_else(|| ApiError::not_found(format!("list {list} does not exist")))?;
    let rows = entries.iter().map(|entry| {
        json!({
            "entry": entry.entry,
            "until": entry.until_us.map(iso),
            "reason": entry.reason,
            "author": entry.author,
            "at": iso(entry.at_us),
        })
    });
    let response = json!({ "list": list, "entries": rows.collect::<Vec<_>>() });
    let writes = |policy: &Policy| policy.sources.lists.iter().any(|known| known.name == list);
    let mask = |response: &mut Json| {
        masking::mask_entries(context.router.registry().mask_context(), writes, response)
    };
    ok(&caller.mask_response(mask, response, "list entry reasons"))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Change {
    #[serde(default)]
    put: Vec<Put>,
    #[serde(default)]
    remove: Vec<EntryText>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Put {
    entry: EntryText,
    /// The expiration time. The entry is permanent if this is omitted.
    until: Option<String>,
    reason: Option<String>,
    author: Option<String>,
}

/// Adds and removes list entries.
pub(crate) async fn change(
    State(context): State<Arc<HttpContext>>,
    Path(list): Path<String>,
    Extension(caller): Extension<Caller>,
    JsonBody(Change { put, remove }): JsonBody<Change>,
) -> Result<Response, ApiError> {
    if put.len() + remove.len() > ENTRIES_MAX {
        return Err(ApiError::malformed(format!("too many entries; the limit is {ENTRIES_MAX} per request")));
    }
    let registry = context.router.registry();
    // Sending untokenized numbers requires PERSONAL, because a caller could learn the token of any number by
    // reading the list before and after the change.
    if registry.policies().is_list_tokenized(&list)
        && !put.iter().map(|put| &put.entry).chain(&remove).all(|entry| model::is_token(&entry.0))
    {
        caller
            .require(Permission::Personal, format_args!("send numbers instead of tokens to list {list}"))?;
    }
    let stored = lists::entry_normalizer(registry.policies(), &list, context.router.token_key());
    // Also remove the raw value, which may have been added before the list's match mode was set.
    let remove =
        remove.into_iter().flat_map(|EntryText(entry)| stored(&entry).into_iter().chain([entry])).collect();
    let entry = |put: Put| -> Result<ListEntry, ApiError> {
        let until_us = put.until.as_deref().map(|until| {
            parse_iso8601(until.trim()).ok_or_else(|| {
                ApiError::parameter(
                    "until",
                    format!("invalid timestamp '{until}'; expected a value such as 2026-03-02 10:00:00"),
                )
            })
        });
        Ok(ListEntry {
            entry: stored(&put.entry.0).map_err(|reason| ApiError::parameter("entry", reason))?,
            until_us: until_us.transpose()?,
            reason: put.reason,
            author: caller.author(put.author),
            at_us: 0,
        })
    };
    let count = put.len();
    let put = put.into_iter().map(entry).collect::<Result<Vec<_>, _>>()?;
    let removed = system::call(&context.router, None, ListChange { list, put, remove }).await?;
    let changed: Json = json!({ "put": count, "removed": removed });
    ok(&changed)
}
