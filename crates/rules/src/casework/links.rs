//! Who shares what with whom: the accounts that have used an account's devices, and those that have used
//! theirs.

use crate::{
    model::{DataSources, Policies, Policy, PolicyId, PolicyName, text_of},
    runtime::{inputs::StoreInputs, system_tables::Partitions},
};
use rustc_hash::FxHashSet;
use serde_json::{Value as Json, json};
use tollgate_cel::RuleInputs;
use tollgate_procedures::{abort::Abort, system_call::system_call, transaction::MultiTx};
use tollgate_schema::{
    catalog::{TableKind, TableOrganization},
    record::column_value,
    suggest::did_you_mean,
    value::Value,
};

/// All partitions wait for the search, so it reads the newest events of each entity, and only so many in all.
const EVENTS_OF_ONE_MAX: usize = 500;
const EVENTS_MAX: usize = 5_000;

system_call! {
    /// The entities that are linked to one by events of a policy.
    LinksFind("@Links") -> Json {
        policy: PolicyName,
        entity: String,
        key: String,
        /// The entity that they share.
        via: String,
        depth: u16,
    }
}

/// An entity of the policy, and its history among the policy's own events.
type Side = (usize, usize);

struct Search<'a, 's> {
    policy: &'a Policy,
    partitions: Partitions<'a, 's>,
    seen: FxHashSet<(usize, String)>,
    events: usize,
    is_complete: bool,
}

pub(crate) fn find(policies: &Policies, tx: &mut MultiTx<'_>, call: LinksFind) -> Result<Json, Abort> {
    let policy = policies.find(&call.policy)?;
    let partitions = Partitions::all(tx, &policy.sources);
    let mut search = Search { policy, partitions, seen: FxHashSet::default(), events: 0, is_complete: true };
    let (own, via) = (search.side(&call.entity)?, search.side(&call.via)?);
    if !(1..=2).contains(&call.depth) || own == via {
        return Err(Abort::user("the depth is 1 or 2, and `via` is another entity than `entity`"));
    }
    let (mut reached, mut links) = (vec![policy.sources.entities[own.0].key(&call.key)?], Vec::new());
    search.seen.insert((own.0, reached[0].to_string()));
    for depth in 1..=call.depth {
        for from in std::mem::take(&mut reached) {
            for shared in search.partners(own, &from, via) {
                for key in search.partners(via, &shared, own) {
                    links.push(json!({ "key": key.to_string(), "shares": shared.to_string(), "with": from.to_string(), "depth": depth }));
                    reached.push(key);
                }
            }
        }
    }
    Ok(json!({ "links": links, "complete": search.is_complete }))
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
        let refusal = || Abort::user(format!("this needs an index of {table} on ({column}, {time})"));
        Ok((entity, history.ok_or_else(refusal)?))
    }

    /// Whom a key has had events with, but for those that were seen before.
    fn partners(&mut self, (entity, history): Side, key: &Value, (other, _): Side) -> Vec<Value> {
        let (policy, stores) = (self.policy, self.partitions.stores());
        let mut event = vec![Value::Null; policy.event.names.len()];
        event[policy.sources.entities[entity].value] = key.clone();
        let facts = StoreInputs::new(
            &policy.sources,
            self.partitions.seen_from(self.partitions.place_of(key), &stores),
            &event,
        );
        let table = stores[0].catalog().table(policy.event.table);
        let column =
            table.column(&policy.event.names[policy.sources.entities[other].value]).expect("events have it");
        let (mut found, most) = (Vec::new(), EVENTS_MAX.min(self.events + EVENTS_OF_ONE_MAX));
        facts.visit_history(entity, history, i64::MAX, |row| {
            if self.events == most {
                self.is_complete = false;
                return false;
            }
            self.events += 1;
            let partner = column_value(table, row, column);
            if text_of(&partner)
                .is_some_and(|text| !text.is_empty() && self.seen.insert((other, text.into())))
            {
                found.push(partner);
            }
            true
        });
        found
    }
}
