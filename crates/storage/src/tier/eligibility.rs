//! The limits of what the disk tier can store. The caller of a flush chooses which tables to move.

use crate::view_plan::ViewPlan;
use tollgate_schema::catalog::{Aggregate, Catalog, TableDef, TableId, TableKind, TableOrganization};

/// The reason a table cannot have rows on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle<'a> {
    /// It is neither a keyed table nor a history table, so its rows have no key to be stored under.
    NoKey,
    /// It has a unique expression index or partial index. Only plain columns are indexed on disk.
    UniqueExpressions { index: &'a str },
}

/// Returns the reason a table cannot have rows on disk, if there is one.
pub fn obstacle(table: &TableDef) -> Option<Obstacle<'_>> {
    if !matches!(table.kind, TableKind::Table(TableOrganization::Keyed | TableOrganization::History { .. })) {
        return Some(Obstacle::NoKey);
    }

    let index = table.expression_indexes.iter().find(|index| index.unique.is_some())?;
    Some(Obstacle::UniqueExpressions { index: &index.name })
}

pub(crate) fn can_tier(catalog: &Catalog, table: TableId) -> bool {
    obstacle(catalog.table(table)).is_none()
}

/// Returns the views over `source` that hold distinct column values in memory, besides their groups.
pub fn views_retaining_values(catalog: &Catalog, source: TableId) -> impl Iterator<Item = &TableDef> {
    catalog.tables.iter().filter(move |table| {
        let TableKind::View(view) = &table.kind else { return false };
        let needs_values = |aggregate: &Aggregate| {
            matches!(aggregate, Aggregate::Min(_) | Aggregate::Max(_) | Aggregate::CountDistinct(_))
        };
        view.source == source
            && !ViewPlan::is_virtual(catalog, view)
            && view.aggregates.iter().any(needs_values)
    })
}
