//! Exports packs, streams and tables as Parquet files (docs/guides/parquet-export.md).
//!
//! - `progress`: the schedule of files.
//! - `layout` and `files`: their names and columns.
//! - `store`: atomic file creation at the destination.
//! - `lease`: mutual exclusion between copies of a database.
//! - `streams` and `tables`: the two threads of an export.

mod files;
mod layout;
mod lease;
mod progress;
mod store;
mod streams;
mod tables;
#[cfg(test)]
mod tests;

pub(crate) use streams::StreamExport;
pub(crate) use tables::TableExport;

use anyhow::{Result, ensure};
use std::collections::BTreeSet;
use tollgate_config::export::ExportConfig;
use tollgate_formats::columnar::ColumnarError;
use tollgate_procedures::builtin::lake::LIST_PREFIX;
use tollgate_registry::Registry;
use tollgate_rules::Policy;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    decision_tables::DecisionTable,
    suggest::did_you_mean,
};

/// Formats an error for the export's status. The Parquet writer repeats the text of the errors that it wraps.
fn describe(error: &anyhow::Error) -> String {
    if error.is::<ColumnarError>() { error.root_cause().to_string() } else { format!("{error:#}") }
}

/// Returns whether a table holds the events of a policy, and is therefore exported incrementally.
pub(crate) fn is_event_table(catalog: &Catalog, table: TableId) -> bool {
    catalog.decision_table_of(DecisionTable::Decisions, &catalog.table(table).name).is_some()
}

/// Returns the policies that decide the events of a table.
fn writers<'r>(registry: &'r Registry, table: &str) -> impl Iterator<Item = &'r Policy> {
    let policies = registry.policies().iter().map(|policy| &**policy);
    policies.filter(move |policy| policy.stores_decisions() && policy.event.table_name == table)
}

/// Returns the names of the event tables, entity tables and lists whose changes an export writes.
fn subjects(export: &ExportConfig, registry: &Registry) -> Vec<String> {
    let mut names = BTreeSet::new();
    for policy in registry.policies().iter() {
        let is_packed = export.packs.contains(&policy.id.pack);
        let table = &policy.event.table_name;
        let is_listed = export.tables.iter().any(|name| name.eq_ignore_ascii_case(table));
        if policy.stores_decisions() && (is_packed || is_listed) {
            names.insert(table.clone());
        }

        for Policy { sources, .. } in policy.with_follow_ups().filter(|_| is_packed) {
            let tables =
                sources.entities.iter().filter_map(|entity| Some(registry.catalog().table(entity.row?)));
            names.extend(tables.filter(|table| !table.is_view()).map(|table| table.name.clone()));
            names.extend(sources.lists.iter().map(|list| format!("{LIST_PREFIX}{}", list.name)));
        }
    }

    names.into_iter().collect()
}

/// Validates an export against the schema, including the reserved column names.
pub(crate) fn check(export: &ExportConfig, catalog: &Catalog) -> Result<()> {
    let name = &export.name;
    let packs = || catalog.packs.iter().map(|pack| pack.name.as_str());
    for pack in &export.packs {
        let hint = did_you_mean(pack, packs());
        ensure!(packs().any(|known| known == pack), "export {name}: packs: unknown pack {pack}{hint}");
    }

    let all = 0..catalog.tables.len() as TableId;
    let events = all.filter(|id| !export.packs.is_empty() && is_event_table(catalog, *id));
    let streams = export.streams(catalog)?.into_iter().map(|stream| stream.id);
    for table in streams.chain(export.tables(catalog)?).chain(events).map(|id| catalog.table(id)) {
        for column in files::reserved_columns() {
            ensure!(
                table.column(column).is_none(),
                "export {name}: {} has a column named {column}, which is reserved for Parquet exports",
                table.name
            );
        }
    }

    Ok(())
}
