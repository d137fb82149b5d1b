//! Handlers for `/api/v1/entities`: the totals, timeline and links of an account, card or other entity, and
//! blocking or allowing it. Keys are query parameters, because a path cannot hold every string.

mod events;
pub(crate) mod links;
mod lists;

use crate::{
    AppState, HttpContext,
    arguments::{Json, QueryParams},
    budget,
    error::{ApiError, Result},
    masking::masked_for,
};
use axum::extract::{Extension, State};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_api_http::{route, routing::Routes};
use tollgate_casework::{
    entities::{
        EntitySource, distinct_events,
        lists::{EntityStatus, ListMembership, ListRule, list_rules},
        totals::EntityTotals,
    },
    explanation,
    links::SCAN_ROWS_MAX,
};
use tollgate_node::{calls::system, security::Caller};
use tollgate_registry::{Registry, privileges::Permission};
use tollgate_schema::suggest::did_you_mean;
use utoipa::{IntoParams, ToSchema};

pub(crate) fn routes() -> Routes {
    let mut routes = vec![
        route!(list_entity_types, Read(Decisions), Leader, Retry, reads_rows = false),
        route!(find_entities, Read(Decisions), Leader, Retry),
    ];
    routes.extend(events::routes());
    routes.extend(links::routes());
    routes.extend(lists::routes());
    routes
}

/// The entity types of the active policies, as one caller may see them.
struct Directory<'a> {
    context: &'a HttpContext,
    caller: &'a Caller,
    registry: Arc<Registry>,
    sources: Vec<EntitySource>,
    /// The sources with personal keys that the caller may not see.
    hidden: Vec<EntitySource>,
}

impl<'a> Directory<'a> {
    fn new(context: &'a HttpContext, caller: &'a Caller) -> Directory<'a> {
        let registry = context.router.registry();
        let may_see_personal = caller.privileges().has(Permission::Personal);
        let all = EntitySource::all(registry.policies(), registry.catalog(), may_see_personal);
        let (sources, hidden) = all.into_iter().partition(|source| source.is_visible);
        Directory { context, caller, registry, sources, hidden }
    }

    /// Restricts the directory to a policy, given as `policy` or `pack.policy`.
    fn in_policy(mut self, name: Option<&str>) -> Result<Self> {
        let Some(name) = name else { return Ok(self) };
        for sources in [&mut self.sources, &mut self.hidden] {
            sources.retain(|source| source.policy.id.name == name || source.policy.id.full_name == name);
        }

        if self.sources.is_empty() && self.hidden.is_empty() {
            let hint = did_you_mean(
                name,
                self.registry.policies().iter().map(|policy| policy.id.full_name.as_str()),
            );
            return Err(ApiError::parameter("policy", format!("no policy {name} has entities{hint}")));
        }

        Ok(self)
    }

    /// Returns the sources of a type, of which there is at least one. `parameter` names the type in errors.
    fn sources_of_type(&self, parameter: &str, name: &str) -> Result<Vec<EntitySource>> {
        let sources: Vec<_> = self.sources.iter().filter(|source| source.name() == name).cloned().collect();
        if !sources.is_empty() {
            return Ok(sources);
        }
        if self.hidden.iter().any(|source| source.name() == name) {
            self.caller.require(Permission::Personal, format_args!("look up {name} keys (personal data)"))?;
        }

        let known = Vec::from_iter(self.types()).join(", ");
        Err(ApiError::parameter(
            parameter,
            format!("unknown entity type {name:.100}; expected one of: {known}"),
        ))
    }

    fn types(&self) -> BTreeSet<&str> {
        self.sources.iter().map(EntitySource::name).collect()
    }

    /// Returns the canonical key of an entity, and the sources that can have it.
    fn resolve(&self, entity_type: &str, key: &str) -> Result<(String, Vec<EntitySource>)> {
        let mut sources = self.sources_of_type("type", entity_type)?;
        let keys: Vec<_> = sources.iter().filter_map(|source| source.key(key)).collect();

        // `007` stays as it is if any policy has string keys.
        let Some(canonical) = keys.iter().find(|candidate| *candidate == key).or(keys.first()) else {
            let path =
                sources.iter().find(|source| source.policy.stores_decisions()).unwrap_or(&sources[0]).path();
            let invalid = format!("invalid {entity_type} key; expected a non-empty {}", path.key_type);
            return Err(ApiError::parameter(
                "key",
                path.check_token(key).err().map_or(invalid, |error| error.to_string()),
            ));
        };

        sources.retain(|source| source.key(key).is_some());
        Ok((canonical.clone(), sources))
    }

    /// Returns the partitions that can have events of the keys.
    fn partitions(&self, source: &EntitySource, keys: &[String]) -> BTreeSet<u16> {
        let ring = self.context.router.ring();
        let home = |key: &String| ring.partition_of_value(&source.policy.key(source.entity, key)?);
        if source.path().is_home {
            keys.iter().filter_map(home).collect()
        } else {
            (0..ring.partitions()).collect()
        }
    }

    /// Returns a warning for each of the selected sources that the caller may not see.
    fn hidden_warnings(&self, is_selected: impl Fn(&EntitySource) -> bool) -> BTreeSet<String> {
        let warning = |source: &EntitySource| {
            let name = source.name();
            let policy = &source.policy.id.full_name;
            format!("The {name} keys of {policy} are omitted, because they require the PERSONAL permission.")
        };
        self.hidden.iter().filter(|source| is_selected(source)).map(warning).collect()
    }
}

/// The entity types that the active policies declare.
#[derive(Serialize, ToSchema)]
struct EntityTypeList {
    types: Vec<EntityType>,
}

/// An entity type, such as `account`.
#[derive(Serialize, ToSchema)]
struct EntityType {
    #[serde(rename = "type")]
    name: String,
    policies: Vec<EntityDeclaration>,
    /// The rules that block or allow entities of this type.
    lists: Vec<ListRule>,
}

/// A policy's declaration of an entity type.
#[derive(Serialize, ToSchema)]
struct EntityDeclaration {
    pack: String,
    policy: String,
    /// The event column that holds the key.
    column: String,
    /// The statement that creates an index for the entity's events, or null if they have one.
    missing_index: Option<String>,
}

/// List entity types with their blocklists and allowlists
#[utoipa::path(
    get,
    path = "/api/v1/entities/types",
    tag = "casework",
    responses((status = 200, description = "The types.", body = EntityTypeList)),
)]
async fn list_entity_types(State(context): AppState) -> Result<Json<EntityTypeList>> {
    let registry = context.router.registry();
    let mut types = BTreeMap::new();
    for source in EntitySource::all(registry.policies(), registry.catalog(), false) {
        let name = source.name().to_string();
        let known = types.entry(name.clone()).or_insert(EntityType { name, policies: vec![], lists: vec![] });
        known.lists.extend(list_rules(&source));
        known.policies.push(EntityDeclaration {
            pack: source.policy.id.pack.clone(),
            policy: source.policy.id.name.clone(),
            column: source.policy.event.names[source.path().value].clone(),
            missing_index: source.missing_index,
        });
    }

    Ok(Json(EntityTypeList { types: types.into_values().collect() }))
}

/// The entities to return.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct EntityFilter {
    /// The entity key.
    key: String,
    /// The entity type, such as `account`. The default is every type that has data for the key.
    #[serde(rename = "type")]
    entity_type: Option<String>,
}

/// The entities with one key.
#[derive(Serialize, ToSchema)]
struct EntityList {
    entities: Vec<EntitySummary>,
    /// The reasons why entities or events may be missing.
    warnings: Vec<String>,
}

/// The totals, list memberships and stored values of an entity.
#[derive(Serialize, ToSchema)]
struct EntitySummary {
    #[serde(rename = "type")]
    entity_type: String,
    /// The key in its canonical form.
    key: String,
    /// Null if the entity is neither blocked nor allowed, or if you lack the REVIEW permission.
    status: Option<EntityStatus>,
    /// The list entries that match the entity, or null if you lack the REVIEW permission.
    lists: Option<Vec<ListMembership>>,
    totals: EntityTotals,
    /// One record for each policy that has data for the entity.
    records: Vec<EntityRecord>,
}

/// An entity's stored values in one policy.
#[derive(Serialize, Deserialize, ToSchema)]
struct EntityRecord {
    pack: String,
    policy: String,
    /// A custom procedure's description of the entity.
    description: Option<String>,
    /// The entity's current row.
    row: Option<Map<String, Value>>,
    /// The balance in each ledger.
    #[schema(value_type = Map<String, i64>)]
    ledgers: Map<String, Value>,
}

/// Look up an entity by its key
#[utoipa::path(
    get,
    path = "/api/v1/entities",
    tag = "casework",
    params(EntityFilter),
    responses((status = 200, description = "The entities.", body = EntityList)),
)]
async fn find_entities(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    QueryParams(EntityFilter { key, entity_type }): QueryParams<EntityFilter>,
) -> Result<Json<EntityList>> {
    budget::offload_handler().await;
    let directory = Directory::new(&context, &caller);
    let wanted = entity_type.as_deref();
    let mut warnings = directory.hidden_warnings(|source| wanted.is_none_or(|name| name == source.name()));
    let found = match wanted {
        Some(name) => vec![directory.resolve(name, &key)?],
        None => directory.types().into_iter().filter_map(|name| directory.resolve(name, &key).ok()).collect(),
    };

    let mut entities = Vec::new();
    let mut has_data = false;
    for (key, sources) in found {
        let entity = summarize(&directory, key, &sources, &mut warnings).await?;
        let is_known =
            !entity.records.is_empty() || entity.lists.as_ref().is_some_and(|lists| !lists.is_empty());
        has_data |= is_known;
        if is_known || wanted.is_some() {
            entities.push(entity);
        }
    }

    // Reject an untokenized card number, because an empty result could be mistaken for a clean history.
    if !has_data && key.bytes().filter(u8::is_ascii_digit).count() >= crate::histories::NUMBER_DIGITS_MIN {
        for source in
            directory.sources.iter().filter(|source| wanted.is_none_or(|name| name == source.name()))
        {
            source.path().check_token(&key).map_err(|reason| ApiError::parameter("key", reason))?;
        }
    }

    Ok(Json(EntityList { entities, warnings: Vec::from_iter(warnings) }))
}

async fn summarize(
    directory: &Directory<'_>,
    key: String,
    sources: &[EntitySource],
    warnings: &mut BTreeSet<String>,
) -> Result<EntitySummary> {
    let Directory { context, caller, registry, .. } = directory;
    let mut totals = EntityTotals::empty();
    let mut records = Vec::new();
    for source in distinct_events(sources) {
        let call = source.scan(vec![key.clone()], SCAN_ROWS_MAX, Vec::new());
        for partition in directory.partitions(source, &call.keys) {
            for activity in system::call(&context.router, Some(partition), call.clone()).await? {
                totals.merge(activity.totals);
            }
        }
    }

    for source in sources {
        let Some(history) = crate::histories::latest(context, &source.policy, source.entity, &key).await?
        else {
            continue;
        };

        if history.is_partial {
            warnings.extend(source.index_warning());
        }
        if crate::histories::has_data(&history) {
            let page = explanation::history(&source.policy, registry.catalog(), source.entity, &history);
            records.push(EntityRecord {
                pack: page.pack,
                policy: page.policy,
                description: page.description,
                row: page.row,
                ledgers: page.ledgers,
            });
        }
    }

    let records = masked_for(context, registry, caller, records, "entity records").await?;
    let entity_type = sources[0].name().to_string();
    let (status, lists) = lists::read(directory, &[(&entity_type, &key)]).await?.pop().unzip();
    let lists = lists.map(|lists| lists::masked(directory, lists)).transpose()?;
    Ok(EntitySummary { entity_type, key, status: status.flatten(), lists, totals, records })
}
