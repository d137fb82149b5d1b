//! The tiering rule: a table that grows with events moves to disk.
//!
//! Such a table stores the events of a policy, is read as a history by one, or is declared `TIERED`. Every
//! schema change must pass [`check`], so none of them stays in memory unnoticed. Replicated tables are
//! exempt: all partitions read the same copy, which must be in memory.

use crate::{CompiledCatalog, PackError, Policies, Policy, deploy::conflicts::Conflict};
use std::collections::BTreeSet;
use tollgate_procedures::builtin::replies;
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId},
    row::HISTORY_ROW_BYTES_MAX,
    types::Type,
};
use tollgate_storage::tier::{self, Obstacle};

/// A table that must move to disk but cannot.
#[derive(Debug, thiserror::Error)]
pub enum TieringError {
    /// A policy uses the table. The error is located in the policy's file.
    #[error(transparent)]
    Policy(PackError),
    #[error("{table} cannot be TIERED because {explanation}")]
    Declared { table: String, explanation: String },
}

/// Returns the tables whose rows move to disk.
pub fn tiered_tables(catalog: &Catalog, policies: &Policies) -> BTreeSet<TableId> {
    let mut tables = BTreeSet::from_iter(declared_tables(catalog));
    tables.extend(policies.iter().flat_map(|policy| tables_of(policy)));
    tables.retain(|id| !catalog.is_replicated(*id));
    tables.extend((0..).zip(&catalog.tables).filter_map(|(id, table)| table.derived_from().and(Some(id))));

    // Calls are scheduled more cheaply while nothing is on disk, so system tables do not move on their own.
    // Replies are the exception, because any call can add one.
    let is_in_memory = tables.is_empty() && policies.iter().all(|policy| policy.event.is_in_memory);

    for (id, table) in (0..).zip(&catalog.tables) {
        if table.tiered && !catalog.is_replicated(id) && (!is_in_memory || replies::is_table(table)) {
            tables.insert(id);
        }
    }

    tables
}

/// Like [`tiered_tables`], for a node that is low on memory. Its system tables move even if nothing else
/// does, because users cannot free them, and removing a list entry adds a row to one of them.
pub fn tiered_when_low(catalog: &Catalog, policies: &Policies) -> BTreeSet<TableId> {
    let declared =
        (0..).zip(&catalog.tables).filter(|(id, table)| table.tiered && !catalog.is_replicated(*id));
    declared.map(|(id, _)| id).chain(tiered_tables(catalog, policies)).collect()
}

/// Returns the tables that a policy moves to disk.
fn tables_of(policy: &Policy) -> BTreeSet<TableId> {
    if policy.event.is_in_memory { BTreeSet::new() } else { growing_tables(policy) }
}

/// Returns the tables that grow with the events of a policy.
pub fn growing_tables(policy: &Policy) -> BTreeSet<TableId> {
    let mut tables = BTreeSet::new();
    if policy.stores_decisions() {
        tables.insert(policy.event.table);
    }
    for reader in policy.with_follow_ups() {
        for (number, entity) in reader.sources.entities.iter().enumerate() {
            tables.extend(entity.histories_read(number, &reader.logic.program).map(|history| history.table));
        }
    }

    tables
}

fn declared_tables(catalog: &Catalog) -> impl Iterator<Item = TableId> {
    (0..).zip(&catalog.tables).filter(|(_, table)| table.tiered && !table.is_internal()).map(|(id, _)| id)
}

/// Checks that every table that grows with events can move to disk.
pub fn check(catalog: &CompiledCatalog) -> Result<(), TieringError> {
    for (pack, compiled) in catalog.packs() {
        for policy in compiled.iter().flat_map(|compiled| &compiled.policies) {
            for id in tables_of(policy).into_iter().filter(|id| !catalog.is_replicated(*id)) {
                let table = catalog.table(id);
                let event = &policy.event;
                let time = if id == event.table { event.column_of(event.time) } else { None };
                let Some(explanation) = explain_obstacle(table, time) else { continue };

                let name = table.name.to_ascii_lowercase();
                let message =
                    format!("{name} would fill the memory: it cannot move to disk because {explanation}");
                return Err(TieringError::Policy(Conflict { subject: &name, message }.error(pack, policy)));
            }
        }
    }

    for table in declared_tables(catalog).map(|id| catalog.table(id)) {
        if let Some(explanation) = explain_obstacle(table, None) {
            return Err(TieringError::Declared { table: table.name.clone(), explanation });
        }
    }

    Ok(())
}

/// Returns why a table cannot move to disk, and the remedy. `time` is the column of its event time, if known.
fn explain_obstacle(table: &TableDef, time: Option<usize>) -> Option<String> {
    if let Obstacle::UniqueExpressions { index } = tier::obstacle(table)? {
        return Some(format!(
            "its unique index {index} has an expression or a WHERE clause; use a unique index on \
             plain columns"
        ));
    }

    let time = time.or_else(|| table.columns.iter().position(|column| column.column_type == Type::Timestamp));
    let remedy = match table.partition_column.zip(time) {
        _ if table.layout.stored_width() > HISTORY_ROW_BYTES_MAX => {
            return Some(format!(
                "its fixed-width columns exceed {HISTORY_ROW_BYTES_MAX} bytes; add a primary key, or use \
                 fewer columns"
            ));
        }
        Some((key, time)) => {
            let name = table.name.to_ascii_lowercase();
            let [key, time] = [key, time].map(|column| table.columns[column].name.to_ascii_lowercase());
            format!("add CREATE INDEX {name}_in_order ON {name} ({key}, {time})")
        }
        None => "add one of them first".to_string(),
    };

    Some(format!(
        "it has neither a primary key nor an index on its partitioning column and a TIMESTAMP column; \
         {remedy}"
    ))
}

/// Returns a warning for each replicated table that is declared `TIERED`, and for each materialized view that
/// keeps the values of a tiered table in memory.
pub fn memory_warnings(catalog: &Catalog, policies: &Policies) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    for id in declared_tables(catalog).filter(|id| catalog.is_replicated(*id)) {
        let name = &catalog.table(id).name;
        warnings.insert(format!(
            "{name} is replicated and stays in memory despite TIERED; use PARTITION TABLE to move it to disk"
        ));
    }

    for source in tiered_tables(catalog, policies) {
        for view in tier::views_retaining_values(catalog, source) {
            warnings.insert(format!(
                "view {} keeps each distinct input of its MIN, MAX and COUNT(DISTINCT) in memory, even after \
                 the rows of {} move to disk; use COUNT and SUM if there are many",
                view.name,
                catalog.table(source).name
            ));
        }
    }

    warnings
}
