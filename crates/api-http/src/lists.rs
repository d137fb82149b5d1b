//! Handlers for `/api/v1/lists`: reads and edits the lists that rules reference, such as blocklists.

use crate::{
    AppState,
    arguments::{Json, JsonBody, QueryParams, TimestampArg},
    error::{ApiError, Result},
    masking::masked_entries,
    route,
    routing::Routes,
};
use axum::extract::{Extension, Path, State};
use serde::{Deserialize, Serialize};
use tollgate_node::{calls::system, security::Caller};
use tollgate_registry::privileges::Permission;
use tollgate_rules::{
    Policy, masking,
    model::{self, iso},
    runtime::lists::{self, ENTRIES_MAX, EntryText, ListChange, ListCounts, ListEntry, ListNames, ListRead},
};
use utoipa::{IntoParams, ToSchema};

pub(crate) fn routes() -> Routes {
    vec![
        route!(list_lists, Read(Review), Leader, Retry, reads_rows = false),
        route!(get_list_entries, Read(Review), Leader, Retry),
        route!(change_list, Change(Review), Leader, Retry),
    ]
}

/// The names of all lists.
#[derive(Serialize, ToSchema)]
struct ListDirectory {
    lists: Vec<String>,
}

/// Get the names of all lists
#[utoipa::path(
    get,
    path = "/api/v1/lists",
    tag = "lists",
    responses((status = 200, description = "The list names.", body = ListDirectory)),
)]
async fn list_lists(State(context): AppState) -> Result<Json<ListDirectory>> {
    let names = system::call(&context.router, Some(0), ListNames {}).await?;
    Ok(Json(ListDirectory { lists: names }))
}

/// The range of entries to return.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Page {
    /// The last entry of the previous page.
    after: Option<String>,
    /// The maximum number of entries. The default is 1000.
    limit: Option<i64>,
}

/// A page of a list's entries, in sorted order.
#[derive(Serialize, Deserialize, ToSchema)]
struct ListEntryPage {
    list: String,
    entries: Vec<StoredListEntry>,
}

/// An entry of a list.
#[derive(Serialize, Deserialize, ToSchema)]
struct StoredListEntry {
    entry: String,
    /// The expiration time, or null if the entry is permanent.
    until: Option<String>,
    /// The reason for the entry. It is masked if it may contain personal data.
    reason: Option<String>,
    /// The user or decision that added the entry.
    author: Option<String>,
    /// The time at which the entry was added.
    at: String,
}

/// Get the entries of a list
#[utoipa::path(
    get,
    path = "/api/v1/lists/{name}",
    tag = "lists",
    params(("name" = String, Path, description = "The list name."), Page),
    responses((status = 200, description = "A page of entries.", body = ListEntryPage)),
)]
async fn get_list_entries(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(list): Path<String>,
    QueryParams(page): QueryParams<Page>,
) -> Result<Json<ListEntryPage>> {
    // A list outlives its policy, so one that none uses may hold the values of any column.
    let registry = context.router.registry();
    let has_personal_columns = || registry.catalog().tables.iter().any(|table| table.has_personal());
    let is_personal = masking::is_personal_list(registry.policies(), registry.catalog(), &list);

    let limit = page.limit.unwrap_or(1000).clamp(1, ENTRIES_MAX as i64);
    let call = ListRead { list: list.clone(), after: page.after.unwrap_or_default(), limit };
    let entries = system::call(&context.router, Some(0), call).await?;
    let entries = entries.ok_or_else(|| ApiError::not_found(format!("list {list} does not exist")))?;

    // Masking the entries would not be enough, because paging reveals them.
    if is_personal.unwrap_or_else(has_personal_columns) {
        caller.require(Permission::Personal, format_args!("read list {list} (personal data)"))?;
    }

    let rows = entries.into_iter().map(|entry| StoredListEntry {
        entry: entry.entry,
        until: entry.until_us.map(iso),
        reason: entry.reason,
        author: entry.author,
        at: iso(entry.at_us),
    });

    let response = ListEntryPage { list: list.clone(), entries: rows.collect() };
    let writes = |policy: &Policy| policy.sources.lists.iter().any(|known| known.name == list);
    masked_entries(&context, &caller, writes, response, "list entry reasons").map(Json)
}

/// The entries to add and remove in one transaction. Adding never shortens an entry. To replace one
/// regardless of its expiry, send it in both fields.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ListChangeRequest {
    #[serde(default)]
    pub put: Vec<NewListEntry>,
    #[serde(default)]
    pub remove: Vec<EntryText>,
}

/// An entry to add or extend.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewListEntry {
    pub entry: EntryText,
    /// The expiration time. The entry is permanent if this is omitted.
    pub until: Option<String>,
    pub reason: Option<String>,
    /// The author to record if authentication is disabled.
    pub author: Option<String>,
}

/// The result of changing a list. Each number counts distinct entries.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ListChangeResult {
    /// The number of entries that were added, or got a later expiry or another reason.
    pub put: i64,
    /// The number of those entries that were not listed.
    pub added: i64,
    /// The number of entries that are unchanged, because they were already listed for at least as long.
    pub kept: i64,
    /// The number of entries removed.
    pub removed: i64,
    /// The name of this cell, if it is one. The change must be repeated in the others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cell: Option<String>,
}

/// Add or remove list entries
#[utoipa::path(
    post,
    path = "/api/v1/lists/{name}",
    tag = "lists",
    params(("name" = String, Path, description = "The list name.")),
    request_body = ListChangeRequest,
    responses((status = 200, description = "The list was changed.", body = ListChangeResult)),
)]
async fn change_list(
    State(context): AppState,
    Path(list): Path<String>,
    Extension(caller): Extension<Caller>,
    JsonBody(ListChangeRequest { put, remove }): JsonBody<ListChangeRequest>,
) -> Result<Json<ListChangeResult>> {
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

    // The result would reveal whether a guessed value is on the list.
    if masking::is_personal_list(registry.policies(), registry.catalog(), &list) == Some(true) {
        caller.require(Permission::Personal, format_args!("change list {list} (personal data)"))?;
    }

    let stored = lists::entry_normalizer(registry.policies(), &list, context.router.token_key());
    if registry.policies().is_list_tokenized(&list)
        && let Some(id) = context.router.token_key().and_then(|key| key.required_id())
    {
        let checked = remove.iter().try_for_each(|entry| id.check_lookup(&entry.0));
        checked.map_err(|reason| ApiError::parameter("remove", reason))?;
    }

    // Also remove the raw value, which may have been added before the list's match mode was set.
    let remove =
        remove.into_iter().flat_map(|EntryText(entry)| stored(&entry).into_iter().chain([entry])).collect();

    let entry = |put: NewListEntry| -> Result<ListEntry> {
        let until_us = put.until.map(|until| TimestampArg::try_from(until).map(|time| time.0));
        Ok(ListEntry {
            entry: stored(&put.entry.0).map_err(|reason| ApiError::parameter("entry", reason))?,
            until_us: until_us.transpose().map_err(|reason| ApiError::parameter("until", reason))?,
            reason: put.reason,
            author: caller.author(put.author),
            at_us: 0,
        })
    };

    let put = put.into_iter().map(entry).collect::<Result<Vec<_>, _>>()?;
    let ListCounts { added, updated, kept, removed } =
        system::call(&context.router, None, ListChange { list, put, remove }).await?;
    let cell = context.router.ring().cell().map(|cell| cell.name.clone());
    Ok(Json(ListChangeResult { put: added + updated, added, kept, removed, cell }))
}
