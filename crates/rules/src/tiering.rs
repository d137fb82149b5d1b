//! The tiering rule: a table that grows with events moves to disk.

use crate::Policies;
use std::collections::BTreeSet;
use tollgate_schema::catalog::{Catalog, TableDef, TableId, TableKind, TableOrganization};
use tollgate_storage::tier;

/// Returns the tables whose rows move to disk.
pub fn tiered_tables(catalog: &Catalog, policies: &Policies) -> BTreeSet<TableId> {
    let mut used = BTreeSet::new();
    let storing = policies.iter().filter(|policy| policy.stores_decisions());
    for policy in storing.flat_map(|policy| policy.with_follow_ups()) {
        let histories = policy.sources.entities.iter().flat_map(|entity| &entity.histories);
        used.extend(histories.map(|history| history.table).chain([policy.event.table]));
    }

    let is_wanted = |id: TableId| used.contains(&id) || catalog.table(id).tiered;
    let is_tiered = |table: &TableDef, id| match (&table.kind, table.name.as_str()) {
        (TableKind::Table(TableOrganization::History { .. }), _) => {
            is_wanted(id) || table.copy_source().is_some_and(is_wanted)
        }
        _ if table.is_internal() && table.tiered => !used.is_empty(),
        _ => table.decision_ids_source().is_some(),
    };

    let tables = catalog.tables.iter().zip(0..);
    tables
        .filter(|&(table, id)| is_tiered(table, id) && tier::can_tier(catalog, id))
        .map(|(_, id)| id)
        .collect()
}
