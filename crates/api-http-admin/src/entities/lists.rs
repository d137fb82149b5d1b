//! Blocks and allows entities by changing the lists that the active rules check.

use super::Directory;
use crate::{
    AppState,
    arguments::{Author, DurationArg, Json, JsonBody, author_of},
    budget,
    error::{ApiError, Result},
    masking::masked_entries,
};
use axum::{
    extract::{Extension, State},
    http::StatusCode,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_api_http::{route, routing::Routes};
use tollgate_casework::entities::{
    EntitySource,
    lists::{
        EntityStatus, ListEffect, ListLookup, ListMembership, ListRule, ListsChange, MembershipsRead,
        list_rules, lists_of, status,
    },
};
use tollgate_node::{calls::system, security::Caller};
use tollgate_registry::privileges::Permission;
use tollgate_rules::{
    Policy,
    model::clip,
    runtime::lists::{EntryText, ListChange, ListCounts, ListEntry},
};
use tollgate_sys::clock;
use utoipa::ToSchema;

/// The number of entities per request. The transaction locks all partitions, so it must be short.
const ENTITIES_MAX: usize = 250;

type Listing = (Option<EntityStatus>, Vec<ListMembership>);

fn rules_by_source<'a>(directory: &'a Directory<'_>) -> Vec<(&'a EntitySource, Vec<ListRule>)> {
    directory.sources.iter().map(|source| (source, list_rules(source))).collect()
}

/// Returns the status and unmasked list entries of each type and key, or nothing if the caller may not read
/// lists.
pub(super) async fn read(directory: &Directory<'_>, entities: &[(&str, &str)]) -> Result<Vec<Listing>> {
    if !directory.caller.privileges().has(Permission::Review) {
        return Ok(Vec::new());
    }

    let sources = rules_by_source(directory);
    let mut call = MembershipsRead { entities: Vec::new() };
    for (entity_type, key) in entities {
        let mut lookups = BTreeSet::new();
        for (source, rules) in sources.iter().filter(|(source, _)| source.name() == *entity_type) {
            let Some(key) = source.key(key) else { continue };
            lookups.extend(
                lists_of(source, rules).map(|list| ListLookup { list: list.name.clone(), key: key.clone() }),
            );
        }
        call.entities.push(Vec::from_iter(lookups));
    }

    let found = system::call(&directory.context.router, Some(0), call).await?;
    let mut by_type: BTreeMap<&str, Vec<ListRule>> = BTreeMap::new();
    for (source, rules) in sources {
        by_type.entry(source.name()).or_default().extend(rules);
    }

    let listings = entities.iter().zip(found);
    Ok(listings
        .map(|((name, _), lists)| (by_type.get(name).and_then(|rules| status(rules, &lists)), lists))
        .collect())
}

/// Masks the reasons that rules wrote.
pub(super) fn masked(directory: &Directory<'_>, entries: Vec<ListMembership>) -> Result<Vec<ListMembership>> {
    let names: Vec<_> = entries.iter().map(|entry| entry.list.clone()).collect();
    let writes = |policy: &Policy| policy.sources.lists.iter().any(|list| names.contains(&list.name));
    masked_entries(directory.context, directory.caller, writes, entries, "list entry reasons")
}

/// The type and key of an entity.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct EntityIdentifier {
    #[serde(rename = "type")]
    entity_type: String,
    key: EntryText,
}

/// The entities to block or allow in one transaction.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EntityListRequest {
    /// From 1 to 250 entities.
    entities: Vec<EntityIdentifier>,
    /// The lists to add the entities to. The default is one list for each policy and entity type.
    lists: Option<Vec<String>>,
    /// The lifetime of the entries, such as `7d`. They are permanent by default. An existing entry that lasts
    /// longer is kept.
    #[schema(value_type = Option<String>)]
    expires_in: Option<DurationArg>,
    reason: Option<String>,
    /// The author to record if authentication is disabled.
    #[schema(value_type = Option<String>)]
    author: Option<Author>,
}

/// The entities to remove from blocklists and allowlists in one transaction.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EntityResetRequest {
    /// From 1 to 250 entities.
    entities: Vec<EntityIdentifier>,
    /// The lists to remove the entities from. The default is all of their blocklists and allowlists.
    lists: Option<Vec<String>>,
}

/// The result of blocking, allowing or resetting entities.
#[derive(Serialize, ToSchema)]
pub(super) struct EntityListResult {
    /// The number of entries that were not listed.
    added: i64,
    /// The number of entries that got a later expiry or another reason.
    updated: i64,
    /// The number of entries that are unchanged, because they were already listed for at least as long.
    kept: i64,
    /// The number of entries removed.
    removed: i64,
    /// The affected policies, as `pack.policy`.
    policies: Vec<String>,
    /// The limits of the change, such as entities that another entry still matches.
    warnings: Vec<String>,
}

pub(super) fn routes() -> Routes {
    vec![
        route!(block_entities, Change(Review), Leader, Retry),
        route!(allow_entities, Change(Review), Leader, Retry),
        route!(reset_entities, Change(Review), Leader, Retry),
    ]
}

/// Block entities
///
/// Adds the entities to blocklists, and removes them from the allowlists of the affected policies.
#[utoipa::path(
    post,
    path = "/api/v1/entities/block",
    tag = "casework",
    request_body = EntityListRequest,
    responses((status = 200, description = "The lists were changed.", body = EntityListResult)),
)]
async fn block_entities(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<EntityListRequest>,
) -> Result<Json<EntityListResult>> {
    apply(&Directory::new(&context, &caller), Some(ListEffect::Block), request).await.map(Json)
}

/// Allow entities
///
/// Adds the entities to allowlists, and removes them from the default blocklists of the affected policies.
#[utoipa::path(
    post,
    path = "/api/v1/entities/allow",
    tag = "casework",
    request_body = EntityListRequest,
    responses((status = 200, description = "The lists were changed.", body = EntityListResult)),
)]
async fn allow_entities(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<EntityListRequest>,
) -> Result<Json<EntityListResult>> {
    apply(&Directory::new(&context, &caller), Some(ListEffect::Allow), request).await.map(Json)
}

/// Remove entities from blocklists and allowlists
#[utoipa::path(
    post,
    path = "/api/v1/entities/reset",
    tag = "casework",
    request_body = EntityResetRequest,
    responses((status = 200, description = "The lists were changed.", body = EntityListResult)),
)]
async fn reset_entities(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    JsonBody(EntityResetRequest { entities, lists }): JsonBody<EntityResetRequest>,
) -> Result<Json<EntityListResult>> {
    let request = EntityListRequest { entities, lists, expires_in: None, reason: None, author: None };
    apply(&Directory::new(&context, &caller), None, request).await.map(Json)
}

/// The list changes of a request.
#[derive(Default)]
struct Plan {
    /// Whether to add or remove each entry, by list.
    entries: BTreeMap<String, BTreeMap<String, bool>>,
    policies: BTreeSet<String>,
}

/// Determines the changes that give entities an effect, or that remove any effect if it is `None`.
fn plan(directory: &Directory<'_>, effect: Option<ListEffect>, request: &EntityListRequest) -> Result<Plan> {
    let all = rules_by_source(directory);
    let mut plan = Plan::default();
    let mut used = BTreeSet::new();
    let is_chosen = |rule: &&ListRule| {
        effect.is_none_or(|effect| rule.effect == effect && rule.writable)
            && request
                .lists
                .as_ref()
                .map_or(rule.default || effect.is_none(), |lists| lists.contains(&rule.list))
    };

    for EntityIdentifier { entity_type, key: EntryText(key) } in &request.entities {
        directory.resolve(entity_type, key)?;
        let sources = all.iter().filter(|(source, _)| source.name() == entity_type);
        let sources: Vec<_> =
            sources.filter_map(|(source, rules)| Some((source, rules, source.key(key)?))).collect();
        let chosen = BTreeSet::from_iter(
            sources.iter().flat_map(|(_, rules, _)| *rules).filter(is_chosen).map(|rule| &rule.list),
        );
        if chosen.is_empty() {
            return Err(no_list(entity_type, effect, request.lists.is_some()));
        }

        for (source, rules, key) in
            sources.iter().filter(|(_, rules, _)| rules.iter().any(|rule| chosen.contains(&rule.list)))
        {
            plan.policies.insert(source.policy.id.full_name.clone());
            for rule in rules.iter().filter(|rule| rule.writable) {
                // Allowing an entity must not remove it from a special blocklist, such as a sanctions list.
                let is_opposite = effect.is_some_and(|effect| effect != rule.effect)
                    && (rule.default || rule.effect == ListEffect::Allow);
                let adds = effect.is_some() && chosen.contains(&rule.list);
                let list = source.policy.sources.lists.iter().find(|list| list.name == rule.list);

                match list.and_then(|list| list.matching.entry_of_event(key)) {
                    Some(entry) if is_opposite || chosen.contains(&rule.list) => {
                        *plan.entries.entry(rule.list.clone()).or_default().entry(entry).or_default() |= adds;
                    }
                    None if adds => {
                        return Err(ApiError::parameter(
                            "key",
                            format!("list {} requires an IP address", rule.list),
                        ));
                    }
                    _ => {}
                }
            }
        }

        used.extend(chosen);
    }

    match request.lists.iter().flatten().find(|list| !used.contains(list)) {
        Some(list) => Err(ApiError::parameter(
            "lists",
            format!("list {list:.128} does not apply to this request; see GET /api/v1/entities/types"),
        )),
        None => Ok(plan),
    }
}

fn no_list(entity_type: &str, effect: Option<ListEffect>, has_lists: bool) -> ApiError {
    let (list, action) = match effect {
        Some(ListEffect::Block) => ("blocklist", "a declining action"),
        Some(ListEffect::Allow) => ("allowlist", "an accepting action"),
        None => ("blocklist or allowlist", "an action"),
    };

    if has_lists {
        return ApiError::parameter(
            "lists",
            format!("contains no {list} for {entity_type}; see GET /api/v1/entities/types"),
        );
    }

    let text = format!(
        "no policy has any {list} for {entity_type}; declare one in [lists], and add a rule \
         `COLUMN in lists.NAME` with {action}"
    );
    ApiError::new(StatusCode::CONFLICT, "no_list", text)
}

async fn apply(
    directory: &Directory<'_>,
    effect: Option<ListEffect>,
    request: EntityListRequest,
) -> Result<EntityListResult> {
    budget::offload_handler().await;
    if !(1..=ENTITIES_MAX).contains(&request.entities.len()) {
        return Err(ApiError::parameter("entities", format!("expected 1 to {ENTITIES_MAX} entities")));
    }
    if request.lists.as_ref().is_some_and(|lists| lists.len() > ENTITIES_MAX) {
        return Err(ApiError::parameter("lists", format!("expected at most {ENTITIES_MAX} lists")));
    }
    if request.reason.as_ref().is_some_and(|reason| clip(reason) != reason) {
        return Err(ApiError::parameter("reason", "must be at most 1024 bytes long"));
    }
    if request.expires_in.as_ref().is_some_and(|duration| duration.0 <= 0) {
        return Err(ApiError::parameter("expires_in", "must be positive; omit it for permanent entries"));
    }

    let Plan { entries, policies } = plan(directory, effect, &request)?;
    let until_us = request.expires_in.map(|duration| clock::wall_us().saturating_add(duration.0));
    let reason = request.reason;
    let author = author_of(directory.caller, request.author);
    let template = ListEntry { entry: String::new(), until_us, reason, author, at_us: 0 };
    let changes: Vec<_> = entries
        .into_iter()
        .map(|(list, entries)| {
            let (put, remove): (Vec<_>, Vec<_>) = entries.into_iter().partition(|(_, adds)| *adds);
            let put = put.into_iter().map(|(entry, _)| ListEntry { entry, ..template.clone() }).collect();
            ListChange { list, put, remove: remove.into_iter().map(|(entry, _)| entry).collect() }
        })
        .collect();

    let ListCounts { added, updated, kept, removed } =
        system::call(&directory.context.router, None, ListsChange { changes }).await?;

    let entities: Vec<_> =
        request.entities.iter().map(|entity| (&*entity.entity_type, &*entity.key.0)).collect();
    let mut warnings =
        directory.hidden_warnings(|source| entities.iter().any(|(name, _)| *name == source.name()));
    if let Some(cell) = directory.context.router.ring().cell() {
        warnings.insert(format!("Only cell {} has this change. Repeat it in the other cells.", cell.name));
    }

    if kept > 0 && until_us.is_some() {
        let total = added + updated + kept;
        warnings.insert(format!("Entries that already last longer are unchanged: {kept} of {total}."));
    }

    let listings = read(directory, &entities).await?;
    for ((entity_type, key), (status, lists)) in entities.iter().zip(listings) {
        let state = match status {
            Some(EntityStatus::Blocked) if effect != Some(ListEffect::Block) => "blocked",
            Some(EntityStatus::Allowed) if effect != Some(ListEffect::Allow) => "allowed",
            _ => continue,
        };

        let lists = lists
            .iter()
            .map(|member| format!("{} on {}", member.entry, member.list))
            .collect::<Vec<_>>()
            .join(", ");
        warnings.insert(format!("The {entity_type} {key} is still {state}. It matches {lists}."));
    }

    Ok(EntityListResult {
        added,
        updated,
        kept,
        removed,
        policies: Vec::from_iter(policies),
        warnings: Vec::from_iter(warnings),
    })
}
