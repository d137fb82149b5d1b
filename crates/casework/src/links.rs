//! Finds linked entities, such as the accounts that share a device. Two entities are linked if they occur in
//! the same event.
//!
//! The search is breadth-first. Its caller runs the scans of each level as short single-partition calls, so
//! a search never locks all partitions.

use crate::{
    entities::{EntitySource, distinct_events, lists::EntityStatus, totals::EntityTotals},
    histories::{Activity, EntityScan},
};
use serde::Serialize;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};
use utoipa::ToSchema;

/// The number of events that one scan reads in a partition, over all of its keys.
pub const SCAN_ROWS_MAX: u32 = 5_000;
/// The number of events read in each partition for an entity other than the start.
const NODE_ROWS_MAX: u32 = 250;
const NODES_MAX: usize = 250;
/// The number of entities of one type that the start adds to the graph.
const START_NEIGHBORS_MAX: usize = 100;
/// The number of customers above which a shared entity is a hub, and the number of entities of one type
/// that any other entity adds to the graph.
const NEIGHBORS_MAX: usize = 20;

/// The entities that are linked to a given entity.
#[derive(Debug, Serialize, ToSchema)]
pub struct EntityGraph {
    /// The entities in order of depth. The first is the start of the search.
    pub nodes: Vec<EntityNode>,
    pub edges: Vec<EntityEdge>,
    /// False if links may be missing, other than those of hubs. `warnings` gives the reasons.
    pub complete: bool,
    pub warnings: Vec<String>,
}

/// An entity in a graph.
#[derive(Debug, Serialize, ToSchema)]
pub struct EntityNode {
    #[serde(rename = "type")]
    pub entity_type: String,
    pub key: String,
    /// The number of hops from the start.
    pub depth: u16,
    /// The index of the node through which this one was found.
    pub parent: Option<usize>,
    /// Whether many customers share the entity, as they do a merchant. A hub's links are followed only if it
    /// is the start.
    pub hub: bool,
    /// Null if the entity is neither blocked nor allowed, or if you lack the REVIEW permission.
    pub status: Option<EntityStatus>,
    pub totals: EntityTotals,
    /// The number of linked entities of each type, including those that are not in the graph.
    pub neighbors: BTreeMap<String, usize>,
}

/// A link between two nodes.
#[derive(Debug, Serialize, ToSchema)]
pub struct EntityEdge {
    /// The lower of the two node indexes.
    pub source: usize,
    pub target: usize,
    /// The number of events that have both entities, among those that were read.
    pub events: u64,
}

/// A scan that a search needs.
pub struct LinkScan<'a> {
    pub source: &'a EntitySource,
    pub call: EntityScan,
    /// The node of each key.
    nodes: Vec<usize>,
    /// False if another policy's scan already counts these events.
    adds_totals: bool,
}

/// The state of a search. Run all [`LinkSearch::scans`], and repeat while [`LinkSearch::advance`] is true.
#[derive(Default)]
pub struct LinkSearch<'a> {
    sources: &'a [EntitySource],
    depth_max: u16,
    follows_hubs: bool,
    nodes: Vec<EntityNode>,
    indexes: BTreeMap<(String, String), usize>,
    /// The nodes of the current level, each with its shared events by type and key.
    level: BTreeMap<usize, BTreeMap<String, BTreeMap<String, u64>>>,
    edges: BTreeMap<(usize, usize), u64>,
    /// The nodes that were read partially without an index, with the remedy.
    unindexed: BTreeMap<usize, String>,
    warnings: BTreeSet<String>,
}

impl<'a> LinkSearch<'a> {
    /// Starts a search at a type and canonical key. It finds only the entities of `sources`.
    pub fn new(
        sources: &'a [EntitySource],
        start: (String, String),
        depth_max: u16,
        follows_hubs: bool,
    ) -> Self {
        let mut search = LinkSearch { sources, depth_max, follows_hubs, ..LinkSearch::default() };
        search.add_node(start, None);
        search
    }

    fn add_node(&mut self, (entity_type, key): (String, String), parent: Option<usize>) {
        self.indexes.insert((entity_type.clone(), key.clone()), self.nodes.len());
        self.level.insert(self.nodes.len(), BTreeMap::new());
        let depth = parent.map_or(0, |parent| self.nodes[parent].depth + 1);

        self.nodes.push(EntityNode {
            entity_type,
            key,
            depth,
            parent,
            hub: false,
            status: None,
            totals: EntityTotals::empty(),
            neighbors: BTreeMap::new(),
        });
    }

    /// Returns the scans of the current level.
    pub fn scans(&self) -> Vec<LinkScan<'a>> {
        let rows_max = if self.nodes.len() == 1 { SCAN_ROWS_MAX } else { NODE_ROWS_MAX };
        let distinct = distinct_events(self.sources);
        let mut pairs = BTreeSet::new();
        let mut scans = Vec::new();

        for source in self.sources {
            let others = self.sources.iter().filter(|other| {
                other.policy.id.full_name == source.policy.id.full_name
                    && other.entity != source.entity
                    && pairs.insert((source.name(), source.events(), other.name(), other.events()))
            });
            let others = Vec::from_iter(others.map(|other| other.name().to_string()));
            let adds_totals = distinct.iter().any(|first| std::ptr::eq(*first, source));
            if !adds_totals && others.is_empty() {
                continue;
            }

            let nodes: Vec<_> = self
                .level
                .keys()
                .copied()
                .filter(|index| {
                    let node = &self.nodes[*index];
                    node.entity_type == source.name() && source.key(&node.key).is_some()
                })
                .collect();

            for nodes in nodes.chunks((SCAN_ROWS_MAX / rows_max) as usize) {
                let keys = nodes.iter().map(|index| self.nodes[*index].key.clone()).collect();
                let call = source.scan(keys, rows_max, others.clone());
                scans.push(LinkScan { source, call, nodes: nodes.to_vec(), adds_totals });
            }
        }

        scans
    }

    /// Adds one partition's result of a scan.
    pub fn add(&mut self, scan: &LinkScan<'_>, activities: Vec<Activity>) {
        for (&index, Activity { totals, neighbors }) in scan.nodes.iter().zip(activities) {
            if !totals.complete
                && totals.events < scan.call.rows_max.into()
                && let Some(warning) = scan.source.index_warning()
            {
                self.unindexed.insert(index, warning);
            }
            if scan.adds_totals {
                self.nodes[index].totals.merge(totals);
            }

            for (entity_type, counts) in neighbors.into_iter().filter(|(_, counts)| !counts.is_empty()) {
                let known = self.level.entry(index).or_default().entry(entity_type).or_default();
                for (key, events) in counts {
                    // Bound the memory of a level, however many partitions there are.
                    if known.len() < scan.call.rows_max as usize || known.contains_key(&key) {
                        *known.entry(key).or_default() += events;
                    } else {
                        self.nodes[index].totals.complete = false;
                    }
                }
            }
        }
    }

    /// Completes the current level, and returns whether there is another.
    pub fn advance(&mut self) -> bool {
        let level = std::mem::take(&mut self.level);
        let mut groups = Vec::new();
        for (&index, neighbors) in &level {
            self.nodes[index].neighbors =
                neighbors.iter().map(|(name, keys)| (name.clone(), keys.len())).collect();
            self.nodes[index].hub = self.is_hub(&self.nodes[index]);

            let node = &self.nodes[index];
            if node.depth < self.depth_max && (index == 0 || !node.hub || self.follows_hubs) {
                groups.extend(neighbors.iter().map(|(entity_type, keys)| (index, entity_type, keys)));
                if !node.totals.complete {
                    self.warnings.insert(self.unindexed.remove(&index).unwrap_or_else(|| {
                        format!(
                            "Only the newest events of a busy {} were read, so older links may be missing.",
                            node.entity_type
                        )
                    }));
                }
            }
        }

        // Small groups are the strongest evidence, so they get the available nodes first.
        groups.sort_by_key(|(_, entity_type, keys)| (!self.is_customer(entity_type), keys.len()));
        for (index, entity_type, keys) in groups {
            self.expand(index, entity_type, keys);
        }

        for (index, neighbors) in level {
            for (other, node) in self.nodes.iter().enumerate() {
                if let Some(events) = neighbors.get(&node.entity_type).and_then(|keys| keys.get(&node.key)) {
                    let known = self.edges.entry((index.min(other), index.max(other))).or_default();
                    *known = (*known).max(*events);
                }
            }
        }

        !self.level.is_empty()
    }

    /// Returns whether a type is the first entity of any policy.
    fn is_customer(&self, entity_type: &str) -> bool {
        self.sources.iter().any(|source| source.entity == 0 && source.name() == entity_type)
    }

    fn is_hub(&self, node: &EntityNode) -> bool {
        node.neighbors.iter().any(|(entity_type, count)| {
            let mut declarations = self.sources.iter().filter(|source| source.name() == node.entity_type);
            let is_customer =
                declarations.any(|source| source.policy.sources.entities[0].name == *entity_type);
            let limit = if is_customer { NEIGHBORS_MAX } else { START_NEIGHBORS_MAX };
            *count > limit
        })
    }

    /// Adds the neighbors of one type that share the most events with a node.
    fn expand(&mut self, index: usize, entity_type: &str, keys: &BTreeMap<String, u64>) {
        let ids = keys.iter().map(|(key, events)| (Reverse(*events), (entity_type.to_string(), key.clone())));
        let new = BTreeSet::from_iter(ids.filter(|(_, id)| !self.indexes.contains_key(id)));
        let limit = match index {
            _ if self.follows_hubs => NODES_MAX,
            0 => START_NEIGHBORS_MAX,
            _ => NEIGHBORS_MAX,
        };

        let limit = limit.min(NODES_MAX - self.nodes.len());
        if new.len() > limit {
            self.warnings.insert(format!(
                "Some entities of type {entity_type} are omitted, because there are too many."
            ));
        }

        for (_, id) in new.into_iter().take(limit) {
            self.add_node(id, Some(index));
        }
    }

    pub fn finish(self) -> EntityGraph {
        let edges =
            self.edges.into_iter().map(|((source, target), events)| EntityEdge { source, target, events });
        let warnings = Vec::from_iter(self.warnings);
        EntityGraph { nodes: self.nodes, edges: edges.collect(), complete: warnings.is_empty(), warnings }
    }
}

/// The entities of one type that are linked to a given entity.
#[derive(Debug, Serialize, ToSchema)]
pub struct EntityLinks {
    pub links: Vec<EntityLink>,
    /// False if a limit was reached, so that there may be more links.
    pub complete: bool,
}

/// A link between two entities that share a third, such as a device.
#[derive(Debug, Serialize, ToSchema)]
pub struct EntityLink {
    /// The key of the linked entity.
    pub key: String,
    /// The key of the shared entity.
    pub shares: String,
    /// The key of the entity from which the link was found.
    pub with: String,
    /// The number of shared entities on the path from the start of the search.
    pub depth: u16,
}

impl From<EntityGraph> for EntityLinks {
    /// Converts a graph of two entity types.
    fn from(EntityGraph { nodes, complete, .. }: EntityGraph) -> EntityLinks {
        let links = nodes.iter().filter(|node| node.entity_type == nodes[0].entity_type).filter_map(|node| {
            let shared = &nodes[node.parent?];
            Some(EntityLink {
                key: node.key.clone(),
                shares: shared.key.clone(),
                with: nodes[shared.parent?].key.clone(),
                depth: node.depth / 2,
            })
        });
        EntityLinks { links: links.collect(), complete }
    }
}
