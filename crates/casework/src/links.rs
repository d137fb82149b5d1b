//! Finds linked entities, such as the accounts that share a device with a given account, up to two hops away.

use rustc_hash::FxHashSet;
use serde::{Deserialize, Serialize};
use tollgate_cel::RuleInputs;
use tollgate_procedures::{abort::Abort, system_call::system_call, transaction::MultiTx};
use tollgate_rules::{
    model::{DataSources, Policies, Policy, PolicyId, PolicyName, json_message, text_of},
    runtime::{inputs::StoreInputs, system_tables::Partitions},
};
use tollgate_schema::{
    catalog::{TableKind, TableOrganization},
    record::column_value,
    suggest::did_you_mean,
    value::Value,
};
use utoipa::ToSchema;

/// The scan limits per entity and per search. A search blocks all partitions, so it reads only the newest
/// events.
const EVENTS_PER_ENTITY_MAX: usize = 500;
const EVENTS_MAX: usize = 5_000;

system_call! {
    /// Returns the entities that the policy's events link to a given entity.
    LinksFind("@Links") -> EntityLinks {
        policy: PolicyName,
        entity: String,
        key: String,
        /// The name of the shared entity, such as `device`.
        via: String,
        depth: u16,
    }
}

/// The entities that are linked to a given entity.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct EntityLinks {
    pub links: Vec<EntityLink>,
    /// False if a scan limit was reached, so that older events may contain more links.
    pub complete: bool,
}

/// A link between two entities that share a third, such as a device.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct EntityLink {
    /// The key of the linked entity.
    pub key: String,
    /// The key of the shared entity.
    pub shares: String,
    /// The key of the entity from which the link was found.
    pub with: String,
    /// The number of hops from the start of the search.
    pub depth: u16,
}

json_message!(EntityLinks);

/// The indexes of an entity and of its history over the policy's event table.
type Side = (usize, usize);

struct Search<'a, 's> {
    policy: &'a Policy,
    partitions: Partitions<'a, 's>,
    seen: FxHashSet<(usize, String)>,
    events: usize,
    is_complete: bool,
}

pub(crate) fn find(policies: &Policies, tx: &mut MultiTx<'_>, call: LinksFind) -> Result<EntityLinks, Abort> {
    let policy = policies.find(&call.policy)?;
    let partitions = Partitions::all(tx, &policy.sources);
    let mut search = Search { policy, partitions, seen: FxHashSet::default(), events: 0, is_complete: true };
    let (origin, via) = (search.side(&call.entity)?, search.side(&call.via)?);
    if !(1..=2).contains(&call.depth) || origin == via {
        return Err(Abort::user("`depth` must be 1 or 2, and `via` must differ from `entity`"));
    }
    let (mut reached, mut links) = (vec![policy.sources.entities[origin.0].key(&call.key)?], Vec::new());
    search.seen.insert((origin.0, reached[0].to_string()));
    for depth in 1..=call.depth {
        for from in std::mem::take(&mut reached) {
            for shared in search.neighbors(origin, &from, via) {
                for key in search.neighbors(via, &shared, origin) {
                    links.push(EntityLink {
                        key: key.to_string(),
                        shares: shared.to_string(),
                        with: from.to_string(),
                        depth,
                    });
                    reached.push(key);
                }
            }
        }
    }
    Ok(EntityLinks { links, complete: search.is_complete })
}

impl Search<'_, '_> {
    fn side(&self, name: &str) -> Result<Side, Abort> {
        let Policy { sources: DataSources { entities, .. }, event, id: PolicyId { full_name, .. }, .. } =
            self.policy;
        let entity = entities.iter().position(|entity| entity.name == name).ok_or_else(|| {
            let hint = did_you_mean(name, entities.iter().map(|entity| entity.name.as_str()));
            Abort::user(format!("{full_name} has no entity {name}{hint}"))
        })?;
        let (path, table) = (&entities[entity], self.partitions.store(0).catalog().table(event.table));
        let is_clustered =
            path.is_home && matches!(table.kind, TableKind::Table(TableOrganization::History { .. }));
        let history = path
            .histories
            .iter()
            .position(|history| history.table == event.table && (is_clustered || history.index.is_some()));
        let (table, column, time) = (&event.table_name, &event.names[path.value], &event.names[event.time]);
        let error = || Abort::user(format!("link search requires an index on {table} ({column}, {time})"));
        Ok((entity, history.ok_or_else(error)?))
    }

    /// Returns the unvisited keys of the other entity that occur in the events of `key`.
    fn neighbors(&mut self, (entity, history): Side, key: &Value, (other, _): Side) -> Vec<Value> {
        let (policy, stores) = (self.policy, self.partitions.stores());
        let mut event = vec![Value::Null; policy.event.names.len()];
        event[policy.sources.entities[entity].value] = key.clone();
        let inputs = StoreInputs::new(
            &policy.sources,
            self.partitions.stores_for(self.partitions.index_of(key), &stores),
            &event,
        );
        let table = stores[0].catalog().table(policy.event.table);
        let column = table
            .column(&policy.event.names[policy.sources.entities[other].value])
            .expect("the event table has the entity's key column");
        let (mut found, limit) = (Vec::new(), EVENTS_MAX.min(self.events + EVENTS_PER_ENTITY_MAX));
        inputs.visit_history(entity, history, i64::MAX, |row| {
            if self.events == limit {
                self.is_complete = false;
                return false;
            }
            self.events += 1;
            let neighbor = column_value(table, row, column);
            if text_of(&neighbor)
                .is_some_and(|text| !text.is_empty() && self.seen.insert((other, text.into())))
            {
                found.push(neighbor);
            }
            true
        });
        found
    }
}
