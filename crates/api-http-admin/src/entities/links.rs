//! `GET /api/v1/entities/links`: the graph of the entities that share events with an entity.

use super::{Directory, lists};
use crate::{
    AppState, HttpContext,
    arguments::{Json, QueryParams},
    budget,
    error::{ApiError, Result},
};
use axum::extract::{Extension, State};
use serde::Deserialize;
use tollgate_api_http::{route, routing::Routes};
use tollgate_casework::{
    entities::EntitySource,
    links::{EntityGraph, LinkSearch},
};
use tollgate_node::{calls::system, security::Caller};
use utoipa::IntoParams;

const DEPTH_MAX: u16 = 4;

/// The start and extent of a link search.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct LinkFilter {
    /// The entity type, such as `account`.
    #[serde(rename = "type")]
    pub(crate) entity_type: String,
    /// The entity key.
    pub(crate) key: String,
    /// The number of hops, from 1 to 4. The default is 2, as in account, device, account.
    pub(crate) depth: Option<u16>,
    /// A comma-separated list of the other entity types to include. The default is all types.
    pub(crate) types: Option<String>,
    /// A policy, as `policy` or `pack.policy`. Only the events in its table are read.
    pub(crate) policy: Option<String>,
    /// Whether to follow the links of entities that many customers share. The default is false.
    pub(crate) follow_hubs: Option<bool>,
}

pub(super) fn routes() -> Routes {
    vec![route!(get_entity_graph, Read(Decisions), Leader, Retry)]
}

/// Get the graph of linked entities
#[utoipa::path(
    get,
    path = "/api/v1/entities/links",
    tag = "casework",
    params(LinkFilter),
    responses((status = 200, description = "The graph.", body = EntityGraph)),
)]
async fn get_entity_graph(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    QueryParams(filter): QueryParams<LinkFilter>,
) -> Result<Json<EntityGraph>> {
    search(&context, &caller, filter).await.map(Json)
}

pub(crate) async fn search(
    context: &HttpContext,
    caller: &Caller,
    filter: LinkFilter,
) -> Result<EntityGraph> {
    budget::offload_handler().await;
    let depth = filter.depth.unwrap_or(2);
    if !(1..=DEPTH_MAX).contains(&depth) {
        return Err(ApiError::parameter("depth", format!("expected a number from 1 to {DEPTH_MAX}")));
    }

    let mut directory = Directory::new(context, caller).in_policy(filter.policy.as_deref())?;
    let (key, _) = directory.resolve(&filter.entity_type, &filter.key)?;
    if let Some(types) = &filter.types {
        for name in types.split(',') {
            directory.sources_of_type("types", name)?;
        }
        for sources in [&mut directory.sources, &mut directory.hidden] {
            sources.retain(|source| {
                source.name() == filter.entity_type || types.split(',').any(|name| name == source.name())
            });
        }
    }

    let mut search = LinkSearch::new(
        &directory.sources,
        (filter.entity_type, key),
        depth,
        filter.follow_hubs == Some(true),
    );

    loop {
        for scan in search.scans() {
            caller.check_revoked()?;
            // Scan one partition at a time, so that the other executors remain free for decisions.
            for partition in directory.partitions(scan.source, &scan.call.keys) {
                search.add(&scan, system::call(&context.router, Some(partition), scan.call.clone()).await?);
            }
        }

        if !search.advance() {
            break;
        }
    }

    let mut graph = search.finish();
    let entities: Vec<_> = graph.nodes.iter().map(|node| (&*node.entity_type, &*node.key)).collect();
    let statuses = lists::read(&directory, &entities).await?;
    let is_reached = |source: &EntitySource| {
        source.policy.sources.entities.iter().any(|path| entities.iter().any(|(name, _)| *name == path.name))
    };

    graph.warnings.extend(directory.hidden_warnings(is_reached));
    graph.complete = graph.warnings.is_empty();

    for (node, (status, _)) in graph.nodes.iter_mut().zip(statuses) {
        node.status = status;
    }

    Ok(graph)
}
