//! Derived tables: hidden tables that let a decision find data without locking every partition.
//!
//! - An *entity copy* holds the rows of its source table, partitioned and clustered by another column.
//! - A *decision ID table* maps the decision IDs of an event table to their partitions.
//!
//! Both are ordinary system tables. Their names end with the ID of the source table and their own ID.

use crate::{
    catalog::{Catalog, IndexDef, TableDef, TableId, TableKind, TableOrganization, Ttl},
    ddl,
    row::HISTORY_ROW_BYTES_MAX,
    types::Type,
};
use std::collections::BTreeSet;

const COPY_PREFIX: &str = "TOLLGATE_COPY_";
const DECISION_IDS_PREFIX: &str = "TOLLGATE_DECISION_IDS_";

/// The table that lists incomplete derived tables. Every partition has a row for each of them, with the index
/// key at which its backfill resumes. The key is NULL if only other partitions have work left.
pub const BACKFILLS: &str = "TOLLGATE_BACKFILLS";

/// The specification of a derived table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Derived {
    /// An entity copy that is clustered by the columns at positions `key` and `time`.
    Copy {
        source: TableId,
        key: usize,
        time: usize,
    },
    DecisionIds {
        source: TableId,
    },
}

impl TableDef {
    /// Returns the source table if this is an entity copy.
    pub fn copy_source(&self) -> Option<TableId> {
        self.source_after(COPY_PREFIX)
    }

    /// Returns the event table if this is a decision ID table.
    pub fn decision_ids_source(&self) -> Option<TableId> {
        self.source_after(DECISION_IDS_PREFIX)
    }

    /// Returns the source table if this is a derived table of either kind.
    pub fn derived_from(&self) -> Option<TableId> {
        self.copy_source().or_else(|| self.decision_ids_source())
    }

    fn source_after(&self, prefix: &str) -> Option<TableId> {
        self.name.strip_prefix(prefix)?.split_once('_')?.0.parse().ok()
    }
}

impl Catalog {
    /// Returns the entity copies of a table.
    pub fn copies_of(&self, source: TableId) -> impl Iterator<Item = TableId> {
        (0..)
            .zip(&self.tables)
            .filter(move |(_, table)| table.copy_source() == Some(source))
            .map(|(id, _)| id)
    }

    /// Returns the decision ID table of an event table, if it has one.
    pub fn decision_ids_of(&self, source: TableId) -> Option<TableId> {
        (0..)
            .zip(&self.tables)
            .find(|(_, table)| table.decision_ids_source() == Some(source))
            .map(|(id, _)| id)
    }
}

impl Derived {
    /// Returns the specification of a copy, or `None` if the source's rows do not fit in a history table or
    /// cannot be partitioned by `key`.
    pub fn copy(catalog: &Catalog, source: TableId, key: usize, time: usize) -> Option<Derived> {
        let table = catalog.table(source);
        let key_type = table.columns[key].column_type;
        let is_possible = matches!(table.kind, TableKind::Table(_))
            && table.layout.stored_width() <= HISTORY_ROW_BYTES_MAX
            && (key_type.is_integer() || matches!(key_type, Type::Varchar { .. } | Type::Uuid));
        is_possible.then_some(Derived::Copy { source, key, time })
    }

    /// Returns the specification that a derived table satisfies after a schema change, or `None` if its rows
    /// cannot be reused.
    fn reusable_as(table: &TableDef, before: &Catalog, after: &Catalog) -> Option<Derived> {
        let source = table.derived_from()?;
        let old = before.table(source);
        let new = after.table(source);
        let ttl_base = |table: &TableDef| {
            table.ttl.as_ref().map(|ttl| (table.columns[ttl.column].name.clone(), ttl.unit_us))
        };
        let period_us = |table: &TableDef| table.ttl.as_ref().map(|ttl| ttl.period_us);

        // Each table expires at its own pace, so a longer TTL would revive different rows in each.
        let has_same_rows = ttl_base(old) == ttl_base(new) && period_us(new) <= period_us(old);
        let TableKind::Table(TableOrganization::History { key, time }) = table.kind else {
            return has_same_rows.then_some(Derived::DecisionIds { source });
        };

        let old_type = table.columns[key].column_type;
        let key = new.column(&table.columns[key].name)?;
        let time = new.column(&table.columns[time].name)?;
        let new_type = new.columns[key].column_type;
        let has_same_keys =
            old_type.is_key_compatible(new_type) && old_type.fixed_width() == new_type.fixed_width();
        (has_same_keys && (has_same_rows || old.ttl.is_none())).then_some(Derived::Copy { source, key, time })
    }

    fn definition(self, catalog: &Catalog, id: TableId) -> TableDef {
        match self {
            Derived::Copy { source, key, time } => {
                let name = format!("{COPY_PREFIX}{source}_{id}");
                let source = catalog.table(source);
                let index = IndexDef {
                    name: format!("{name}_KEY"),
                    columns: vec![key, time],
                    unique: false,
                    nulls_distinct: false,
                };

                let mut columns = source.columns.clone();
                columns[key].nullable = false;
                TableDef {
                    name,
                    columns,
                    layout: source.layout.clone(),
                    kind: TableKind::Table(TableOrganization::History { key, time }),
                    partition_column: Some(key),
                    indexes: vec![index],
                    ttl: source.ttl.clone(),
                    ..TableDef::dropped(id)
                }
            }
            Derived::DecisionIds { source } => {
                let name = format!("{DECISION_IDS_PREFIX}{source}_{id}");
                let table = parse_table(&format!(
                    "CREATE TABLE {name} (ID VARBINARY(16) NOT NULL, AT TIMESTAMP NOT NULL, HOME BIGINT,
                     PRIMARY KEY (ID)); PARTITION TABLE {name} ON COLUMN ID;"
                ));
                let ttl = catalog.table(source).ttl.clone();
                TableDef { ttl: ttl.map(|ttl| Ttl { column: 1, unit_us: 1, ..ttl }), ..table }
            }
        }
    }
}

fn parse_table(text: &str) -> TableDef {
    ddl::parse(text).expect("the generated DDL is valid").tables.remove(0)
}

/// Returns `after`, the successor of `before`, with derived tables that match their sources. Drops those that
/// are not `wanted`, and appends the missing ones.
pub fn reconcile(before: &Catalog, after: &Catalog, mut wanted: BTreeSet<Derived>) -> Catalog {
    let mut result = after.clone();
    for (id, table) in (0..).zip(&before.tables).filter(|(_, table)| table.derived_from().is_some()) {
        result.tables[usize::from(id)] = match Derived::reusable_as(table, before, after) {
            Some(derived) if wanted.remove(&derived) => derived.definition(after, id),
            _ => TableDef::dropped(id),
        };
    }

    for derived in wanted {
        if result.find(BACKFILLS).is_none() {
            result.tables.push(parse_table(&format!(
                "CREATE TABLE {BACKFILLS} (TARGET INTEGER NOT NULL, RESUME_AT VARBINARY(1048576),
                 PRIMARY KEY (TARGET));"
            )));
        }
        result.tables.push(derived.definition(after, result.tables.len() as TableId));
    }

    result
}
