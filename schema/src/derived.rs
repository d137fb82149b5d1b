//! Derived tables: hidden tables that let a decision find data without locking every partition.
//!
//! - An *entity copy* holds the rows of its source table, partitioned and clustered by an entity. It has
//!   the source's row layout, so that the same compiled rules read both, but the unread columns are NULL.
//! - A *decision ID table* maps the decision IDs of an event table to their partitions.
//!
//! Both are ordinary system tables. Their names end with the ID of the source table and their own ID.

use crate::{
    catalog::{Catalog, ColumnDef, IndexDef, TableDef, TableId, TableKind, TableOrganization},
    ddl, decision_tables,
    row::HISTORY_ROW_BYTES_MAX,
    types::Type,
    value::Value,
};
use std::collections::{BTreeMap, BTreeSet};

const COPY_PREFIX: &str = "TOLLGATE_COPY_";
const DECISION_IDS_PREFIX: &str = "TOLLGATE_DECISION_IDS_";
const OMITTED_PREFIX: &str = "TOLLGATE_OMITTED_";

/// The table that lists incomplete derived tables. Every partition has a row for each of them, with the index
/// key at which its backfill resumes. The key is NULL if only other partitions have work left.
pub const BACKFILLS: &str = "TOLLGATE_BACKFILLS";

/// The table of the deployments that wait for derived tables or indexes. Only partition 0 has rows.
pub const PENDING_DEPLOYMENTS: &str = "TOLLGATE_PENDING_DEPLOYMENTS";

/// The specification of a derived table. Columns are named, so it applies to several versions of a catalog.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Derived {
    /// An entity copy that is clustered by the columns `key` and `time`.
    Copy {
        source: TableId,
        key: String,
        time: String,
    },
    DecisionIds {
        source: TableId,
    },
}

/// The derived tables that rules need, each with the source columns that they read from it.
pub type Wanted = BTreeMap<Derived, BTreeSet<String>>;

impl ColumnDef {
    /// Returns whether this is an entity copy's placeholder for a column that it does not hold.
    pub fn is_omitted(&self) -> bool {
        self.name.starts_with(OMITTED_PREFIX)
    }

    fn omitted(&self) -> ColumnDef {
        ColumnDef {
            name: ddl::shorten_name(format!("{OMITTED_PREFIX}{}", self.name)),
            spelling: None,
            nullable: true,
            default: Value::Null,
            default_now: false,
            ..self.clone()
        }
    }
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

    /// Returns the position of the first index that starts with the columns `key` and `time`.
    pub fn history_index(&self, key: usize, time: usize) -> Option<usize> {
        self.indexes.iter().position(|index| index.columns.starts_with(&[key, time]))
    }

    /// Returns the columns by which such an index sorts rows with the same key and time.
    pub fn tie_breakers(&self, index: usize) -> Vec<usize> {
        let mut columns = self.indexes[index].columns[2..].to_vec();
        if let TableKind::Table(TableOrganization::History { key, time }) = self.kind {
            // The entries of a history index end with the table's own clustering key and timestamp.
            columns.extend([key, time]);
        }

        columns
    }

    fn column_names(&self) -> BTreeSet<String> {
        self.columns.iter().map(|column| column.name.clone()).collect()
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

    /// Returns the columns in whose order an entity copy is filled, or `None` for any other table. The
    /// entries of the source's index start with them, both in memory and on disk.
    pub fn backfill_order(&self, copy: TableId) -> Option<Vec<usize>> {
        let copy = self.tables.get(usize::from(copy))?;
        let source = self.tables.get(usize::from(copy.copy_source()?))?;
        let TableKind::Table(TableOrganization::History { key, time }) = copy.kind else { return None };

        let mut columns = source.indexes[source.history_index(key, time)?].columns.clone();
        if let TableKind::Table(TableOrganization::History { key, .. }) = source.kind
            && !columns.contains(&key)
        {
            columns.push(key);
        }
        Some(columns)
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

        let [key, time] = [key, time].map(|column| table.columns[column].name.clone());
        is_possible.then_some(Derived::Copy { source, key, time })
    }

    /// Returns the specification of a table, if it is derived.
    fn of(table: &TableDef) -> Option<Derived> {
        let source = table.derived_from()?;
        let TableKind::Table(TableOrganization::History { key, time }) = table.kind else {
            return Some(Derived::DecisionIds { source });
        };

        let [key, time] = [key, time].map(|column| table.columns[column].name.clone());
        Some(Derived::Copy { source, key, time })
    }

    /// Returns the oldest table that has this specification and holds `columns`.
    pub fn find(&self, catalog: &Catalog, columns: &BTreeSet<String>) -> Option<TableId> {
        let is_match = |table: &TableDef| {
            Derived::of(table).as_ref() == Some(self)
                && columns.iter().all(|name| table.column(name).is_some())
        };
        catalog.tables.iter().position(is_match).map(|id| id as TableId)
    }

    /// Returns the source table if writing to it must also lock a partition of the derived table.
    fn remote_source(&self, catalog: &Catalog) -> Option<TableId> {
        match self {
            Derived::Copy { source, key, .. } => {
                let table = catalog.table(*source);
                (table.partition_column != table.column(key)).then_some(*source)
            }
            Derived::DecisionIds { source } => Some(*source),
        }
    }

    /// Returns the definition of the table, or `None` if the source lacks a column or index for it.
    fn definition(&self, catalog: &Catalog, id: TableId, read: &BTreeSet<String>) -> Option<TableDef> {
        match self {
            Derived::Copy { source, key, time } => {
                let table = catalog.table(*source);
                let key = table.column(key)?;
                let time = table.column(time)?;
                Derived::copy(catalog, *source, key, time)?;

                let mut required = table.tie_breakers(table.history_index(key, time)?);
                required.extend([key, time, table.partition_column?]);
                required.extend(table.ttl.as_ref().map(|ttl| ttl.column));

                let mut columns = table.columns.clone();
                columns[key].nullable = false;
                for (position, column) in columns.iter_mut().enumerate() {
                    if !required.contains(&position) && !read.contains(&column.name) {
                        *column = column.omitted();
                    }
                }

                let name = format!("{COPY_PREFIX}{source}_{id}");
                let index = IndexDef {
                    name: format!("{name}_KEY"),
                    columns: vec![key, time],
                    unique: false,
                    nulls_distinct: false,
                };

                Some(TableDef {
                    name,
                    columns,
                    layout: table.layout.clone(),
                    kind: TableKind::Table(TableOrganization::History { key, time }),
                    partition_column: Some(key),
                    indexes: vec![index],
                    ttl: table.ttl.clone(),
                    ..TableDef::dropped(id)
                })
            }
            Derived::DecisionIds { source } => {
                let name = format!("{DECISION_IDS_PREFIX}{source}_{id}");
                let mut table = parse_table(&format!(
                    "CREATE TABLE {name} (ID VARBINARY(16) NOT NULL, AT TIMESTAMP NOT NULL, HOME BIGINT,
                     PRIMARY KEY (ID)) USING TTL 1 ON COLUMN AT; PARTITION TABLE {name} ON COLUMN ID;"
                ));

                table.ttl.as_mut()?.period_us = decision_tables::period_of(catalog, *source);
                Some(table)
            }
        }
    }

    fn append(&self, catalog: &mut Catalog, read: &BTreeSet<String>) -> Option<TableId> {
        add_system_tables(catalog);

        let id = catalog.tables.len() as TableId;
        let table = self.definition(catalog, id, read)?;
        catalog.tables.push(table);
        Some(id)
    }
}

fn parse_table(text: &str) -> TableDef {
    ddl::parse(text).expect("the generated DDL is valid").tables.remove(0)
}

/// Creates [`BACKFILLS`] and [`PENDING_DEPLOYMENTS`] if they are missing.
pub fn add_system_tables(catalog: &mut Catalog) {
    for (name, columns) in [
        (BACKFILLS, "TARGET INTEGER NOT NULL, RESUME_AT VARBINARY(1048576), ROWS_DONE BIGINT"),
        (
            PENDING_DEPLOYMENTS,
            "TARGET VARCHAR(1024) NOT NULL, DETAILS VARBINARY(1048576), DDL VARBINARY(1048576)",
        ),
    ] {
        if catalog.find(name).is_none() {
            catalog
                .tables
                .push(parse_table(&format!("CREATE TABLE {name} ({columns}, PRIMARY KEY (TARGET));")));
        }
    }
}

/// Returns the tables whose writes reach another partition through an existing or `wanted` derived table.
pub fn remote_sources(catalog: &Catalog, wanted: Wanted) -> BTreeSet<TableId> {
    let existing = catalog.tables.iter().filter_map(Derived::of);
    existing.chain(wanted.into_keys()).filter_map(|derived| derived.remote_source(catalog)).collect()
}

/// Returns whether a copy's rows stay in their partitions when its key column changes from `old` to `new`.
pub fn has_same_keys(old: &ColumnDef, new: &ColumnDef) -> bool {
    old.column_type.is_key_compatible(new.column_type)
        && old.column_type.fixed_width() == new.column_type.fixed_width()
}

/// Carries the derived table `id` over from `before` to its successor `after`, if its rows can be reused and
/// provide the columns in `read`. Returns whether it did.
pub fn carry_over(before: &Catalog, after: &mut Catalog, id: TableId, read: &BTreeSet<String>) -> bool {
    let old = before.table(id);
    let columns = read | &old.column_names();
    let Some(new) = Derived::of(old).and_then(|derived| derived.definition(after, id, &columns)) else {
        return false;
    };

    // A column that the source gains in the same change has its default value in both tables.
    let has_values = new.columns.iter().all(|column| old.column(&column.omitted().name).is_none());
    let keys = old.partition_column.zip(new.partition_column);
    if !has_values || keys.is_some_and(|(from, to)| !has_same_keys(&old.columns[from], &new.columns[to])) {
        return false;
    }

    after.tables[usize::from(id)] = new;
    true
}

/// Provides a table that a later catalog can carry over to obtain its derived table `future`.
pub fn anticipate(catalog: &mut Catalog, future: &TableDef) -> Option<TableId> {
    let existing = future.decision_ids_source().and_then(|source| catalog.decision_ids_of(source));
    existing.or_else(|| Derived::of(future)?.append(catalog, &future.column_names()))
}

/// Returns `after`, the successor of `before`, with derived tables that match their sources. Drops those that
/// are not `wanted`, and appends the missing ones.
pub fn reconcile(before: &Catalog, after: &Catalog, wanted: Wanted) -> Catalog {
    let mut result = after.clone();
    for (id, table) in (0..).zip(&mut result.tables).filter(|(_, table)| table.derived_from().is_some()) {
        *table = TableDef::dropped(id);
    }

    for (derived, read) in wanted {
        let mut existing =
            (0..).zip(&before.tables).filter(|(_, table)| Derived::of(table).as_ref() == Some(&derived));
        if !existing.any(|(id, _)| carry_over(before, &mut result, id, &read)) {
            derived.append(&mut result, &read).expect("the rules were compiled against these tables");
        }
    }

    result
}
