//! Determines the derived tables that policies need, and the keys whose partitions their decisions lock.

use crate::model::{ColumnSource, HistoryRead, Policy, Routing, SideEffect};
use std::collections::BTreeSet;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    derived::Derived,
};

/// Returns the derived tables without which the policies would lock all partitions.
pub fn wanted_tables<'p>(policies: impl Iterator<Item = &'p Policy>) -> BTreeSet<Derived> {
    let mut wanted = BTreeSet::new();
    for policy in policies.filter(|policy| policy.stores_decisions()) {
        if policy.checks_ids_globally() {
            wanted.insert(Derived::DecisionIds { source: policy.event.table });
        }

        for rules in policy.with_follow_ups().chain(policy.shadow.as_deref()) {
            for (number, entity) in rules.sources.entities.iter().enumerate() {
                let read = entity.histories_read(number, &rules.logic.program);
                wanted.extend(read.filter_map(|path| path.wanted_copy));
            }
        }
    }

    wanted
}

/// Returns the tables whose events the policies store together with decisions.
pub fn event_tables<'p>(policies: impl Iterator<Item = &'p Policy>) -> BTreeSet<TableId> {
    policies.filter(|policy| policy.stores_decisions()).map(|policy| policy.event.table).collect()
}

/// Sets the routing of a pack's policies. Call this after attaching their shadows.
pub(super) fn attach(catalog: &Catalog, policies: &mut [Policy]) {
    let wanted = wanted_tables(policies.iter());
    // Include the tables that do not exist yet, so that creating them does not replace the procedures.
    let sources =
        wanted.iter().map(|(Derived::Copy { source, .. } | Derived::DecisionIds { source })| *source);
    let sources =
        BTreeSet::from_iter(sources.chain(catalog.tables.iter().filter_map(|table| table.derived_from())));

    for policy in policies.iter_mut().filter(|policy| policy.stores_decisions()) {
        let decision_ids = policy.event.id.and(catalog.decision_ids_of(policy.event.table));

        // Even local rules need other partitions if inserting the event also writes a derived table.
        let mut routing = Routing {
            is_single_partition: policy.trigger.is_local && !sources.contains(&policy.event.table),
            needs_all: policy.checks_ids_globally() && decision_ids.is_none(),
            decision_ids,
            ..Routing::default()
        };

        add_writes(catalog, policy, &mut routing);
        for rules in [&*policy].into_iter().chain(policy.shadow.as_deref()) {
            add_reads(catalog, rules, &mut routing);
        }

        debug_assert!(routing.keys.contains(&policy.event.home), "a decision locks its event's partition");
        policy.trigger.routing = routing;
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

    // A list entry needs all partitions. Few decisions add one, so those are restarted.
    let effects = policy.logic.side_effects().filter(|effect| !matches!(effect, SideEffect::List { .. }));
    routing.keys.extend(effects.map(|effect| effect.key(&policy.sources.entities)));
}

fn add_reads(catalog: &Catalog, rules: &Policy, routing: &mut Routing) {
    let program = &rules.logic.program;
    let entities = rules.sources.entities.iter().enumerate();
    for (number, entity) in entities.filter(|(number, _)| program.reads_entity(*number)) {
        routing.keys.insert(entity.value);
        if !entity.is_home && !entity.ledgers.is_empty() {
            routing.holders.insert(entity.value);
        }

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
