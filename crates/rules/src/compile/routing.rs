//! Determines the derived tables that policies need, and the keys whose partitions their decisions lock.

use crate::model::{ColumnSource, FollowUp, HistoryRead, Policy, ResultColumns, Routing, SideEffect};
use std::collections::BTreeSet;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    derived::{self, Derived, Wanted},
};

/// Returns the derived tables that the policies need. All readers of an entity's history share one copy.
pub fn wanted_tables<'p>(policies: impl Iterator<Item = &'p Policy>) -> Wanted {
    let mut wanted = Wanted::new();
    for policy in policies.filter(|policy| policy.stores_decisions()) {
        if policy.checks_ids_globally() {
            wanted.insert(Derived::DecisionIds { source: policy.event.table }, BTreeSet::new());
        }

        for rules in policy.with_follow_ups().chain(policy.shadow.as_deref()) {
            for (copy, columns) in &rules.sources.wanted_copies {
                wanted.entry(copy.clone()).or_default().extend(columns.iter().cloned());
            }
        }
    }

    wanted
}

/// Determines the entity copies that a policy's rules need, and makes them read those that exist.
pub(super) fn bind_copies(catalog: &Catalog, policy: &mut Policy) {
    for (entity, history) in indexed_reads(policy) {
        let path = &mut policy.sources.entities[entity].histories[history];
        let table = catalog.table(path.table);
        let Some(index) = path.index.filter(|_| table.partition_column.is_some()) else { continue };
        let indexed = &table.indexes[index].columns;
        let Some(copy) = Derived::copy(catalog, path.table, indexed[0], indexed[1]) else { continue };

        // The event ID leads to the times of a row's labels, and distinguishes rows with equal timestamps.
        let mut columns = policy.logic.program.history_columns((entity, history), table);
        let labeled = policy.sources.labeled.iter().find(|labeled| labeled.source == (entity, history));
        columns.extend(labeled.and_then(|labeled| labeled.id));
        if path.table == policy.event.table && (path.is_ordered || policy.outputs.alerts_if_late) {
            columns.extend(policy.event.id.and_then(|id| policy.event.column_of(id)));
        }

        // Replaying an unflagged decision must skip the rows that arrived after it.
        if policy.event.result_columns.is_some() {
            columns.extend(ResultColumns::find(table).map(|columns| columns.arrival));
        }

        let names = BTreeSet::from_iter(columns.into_iter().map(|column| table.columns[column].name.clone()));
        path.wants_copy = true;
        path.copy = copy.find(catalog, &names);
        policy.sources.wanted_copies.entry(copy).or_default().extend(names);
    }
}

/// Returns the entity and history of each read of a table that is not clustered by that entity.
pub fn indexed_reads(rules: &Policy) -> Vec<(usize, usize)> {
    let mut reads = Vec::new();
    for (number, entity) in rules.sources.entities.iter().enumerate() {
        for (history, path) in entity.histories.iter().enumerate() {
            if path.index.is_some() && rules.logic.program.reads_history(number, history) {
                reads.push((number, history));
            }
        }
    }

    reads
}

/// Returns the tables whose events the policies store together with decisions.
pub fn event_tables<'p>(policies: impl Iterator<Item = &'p Policy>) -> BTreeSet<TableId> {
    policies.filter(|policy| policy.stores_decisions()).map(|policy| policy.event.table).collect()
}

/// Sets the routing of a pack's policies. Call this after attaching their shadows.
pub(super) fn attach(catalog: &Catalog, policies: &mut [Policy]) {
    let wanted = wanted_tables(policies.iter());
    // Include the tables that do not exist yet, so that creating them does not replace the procedures.
    let sources = derived::remote_sources(catalog, wanted);

    for policy in policies.iter_mut().filter(|policy| policy.stores_decisions()) {
        let decision_ids = policy.event.id.and(catalog.decision_ids_of(policy.event.table));

        // Even local rules need other partitions if inserting the event also writes a derived table.
        let mut routing = Routing {
            is_single_partition: policy.trigger.is_local && !sources.contains(&policy.event.table),
            needs_all: policy.checks_ids_globally() && decision_ids.is_none(),
            decision_ids,
            indexed: indexed_reads(policy),
            ..Routing::default()
        };

        add_writes(catalog, policy, &mut routing);
        for rules in [&*policy].into_iter().chain(policy.shadow.as_deref()) {
            add_reads(catalog, rules, &mut routing);
        }

        debug_assert!(routing.keys.contains(&policy.event.home), "a decision locks its event's partition");
        policy.trigger.routing = routing;

        // Delayed rules do not store the event, so they write only their side effects.
        for FollowUp { rules, .. } in &mut policy.follow_ups {
            let mut routing = Routing { indexed: indexed_reads(rules), ..Routing::default() };
            add_side_effects(rules, &mut routing);
            add_reads(catalog, rules, &mut routing);
            rules.trigger.routing = routing;
        }
    }
}

fn add_writes(catalog: &Catalog, policy: &Policy, routing: &mut Routing) {
    routing.keys.insert(policy.event.home);

    // Each copy of the event's row is written in the partition of that copy's key (invariant 35).
    for key in catalog.copies_of(policy.event.table).filter_map(|copy| catalog.table(copy).partition_column) {
        if let Some(&ColumnSource::Value(value)) = policy.event.column_sources.get(key) {
            routing.keys.insert(value);
        }
    }

    add_side_effects(policy, routing);
}

fn add_side_effects(policy: &Policy, routing: &mut Routing) {
    // A list entry needs all partitions. Few decisions add one, so those are restarted.
    let effects = policy.logic.side_effects().filter(|effect| !matches!(effect, SideEffect::List { .. }));
    routing.keys.extend(effects.map(|effect| effect.key(&policy.sources.entities)));
}

fn add_reads(catalog: &Catalog, rules: &Policy, routing: &mut Routing) {
    let program = &rules.logic.program;
    let entities = rules.sources.entities.iter().enumerate();
    for (number, entity) in entities.filter(|(number, _)| program.reads_entity(*number)) {
        routing.keys.insert(entity.value);

        for (history, path) in entity.histories.iter().enumerate() {
            if !program.reads_history(number, history) || catalog.is_replicated(path.table) {
                continue;
            }

            routing.needs_all |= path.is_scattered && path.copy.is_none();
            let reach_us = program.history_use((number, history)).reach_us;

            // Only a copy or a table that is clustered by the entity can be prefetched by key.
            if let Some(table) = path.copy.or(path.index.is_none().then_some(path.table)) {
                routing.histories.insert(HistoryRead { table, key: entity.value, reach_us });
            }
        }
    }
}
