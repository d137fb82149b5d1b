//! Migration of a partition's data to a new catalog.
//!
//! New tables start empty, tables whose row format changed are rewritten, and all others stay in place.
//! Tables are matched by ID and columns by name. The result is the same on every replica, regardless of the
//! physical order of its rows.

use crate::{
    RowCow, Store, UniqueKey, WriteError,
    conversion::{Conversion, Order, Part},
    effect,
    index::Index,
    meter,
    shape::{Shape, shapes},
    table::{Body, Table, index_definitions},
    tier::Direction,
    undo::Inverse,
    validation::TableValidation,
    view::View,
    view_plan::ViewPlan,
};
use std::{collections::BTreeMap, sync::Arc};
use thiserror::Error;
use tollgate_schema::{
    catalog::{Catalog, ColumnDef, TableDef, TableId, TableKind},
    ddl,
    fingerprint::fingerprint,
    record::default_value,
    row::{RowBuf, RowRef},
    types::Type,
};

/// The reason the data cannot be migrated to a new catalog. The store is left unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum CatalogChangeError {
    #[error("column {column} of table {table} contains a value that is invalid under its new definition")]
    Value { table: TableId, column: u16 },
    #[error("existing rows of table {table} have no value for new column {column}")]
    NoDefault { table: TableId, column: u16 },
    #[error("cannot change the columns of stream {table}")]
    Stream { table: TableId },
    #[error("cannot change the partitioning of table {table} because it is not empty")]
    Partitioning { table: TableId },
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl CatalogChangeError {
    /// Formats the error with table and column names from `catalog`, which must be the new catalog.
    pub fn message(&self, catalog: &Catalog) -> String {
        match *self {
            CatalogChangeError::Value { table, column } => {
                let table = catalog.table(table);
                let column = &table.columns[usize::from(column)];
                let null = if column.nullable { "" } else { " NOT NULL" };

                format!(
                    "column {}.{} contains a value that is not a valid {}{null}: update or delete those \
                     rows first",
                    table.name,
                    column.name,
                    column.declared_type()
                )
            }
            CatalogChangeError::NoDefault { table, column } => {
                let table = catalog.table(table);
                format!(
                    "existing rows of {} have no value for new column {}: add a DEFAULT or make the \
                     column nullable",
                    table.name,
                    table.columns[usize::from(column)].name
                )
            }
            CatalogChangeError::Stream { table } => format!(
                "cannot change the columns of stream {} because published rows are immutable: add only \
                 nullable columns without a default at the end, or create a new stream",
                catalog.table(table).name
            ),
            CatalogChangeError::Partitioning { table } => format!(
                "cannot change the partitioning of {} because the table is not empty",
                catalog.table(table).name
            ),
            CatalogChangeError::Write(error) => error.message(catalog),
        }
    }
}

/// The catalog and tables that a catalog change replaced, retained while the change can be rolled back.
#[derive(Debug)]
pub(crate) struct EarlierCatalog {
    /// The undo log position before the change.
    undo_position: u64,
    catalog: Arc<Catalog>,
    replaced: BTreeMap<TableId, StoredTable>,
}

/// Tables that are no longer needed for rollback. Dropping large tables is slow.
#[derive(Debug)]
pub struct ReplacedTables(
    #[allow(dead_code, reason = "the tables are held only to be dropped")] Vec<StoredTable>,
);

const _: () = {
    const fn assert_send<T: Send + 'static>() {}
    assert_send::<ReplacedTables>();
};

/// The stored data of a table, stream or view.
#[derive(Debug)]
pub(crate) struct StoredTable {
    pub(crate) table: Table,
    pub(crate) view: Option<View>,
}

/// The effect of a schema change on a table's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowsMigration {
    /// The table has no rows yet.
    Empty,
    Keep,
    Rewrite,
}

/// The occasion of a catalog switch.
#[derive(Clone, Copy)]
enum Switch {
    Change { now_us: i64 },
    Rollback,
}

/// The effect of a schema change on a table.
#[allow(clippy::large_enum_variant, reason = "there is only one per table, and only during a catalog change")]
enum TableMigration {
    /// The rows remain in place, with these indexes.
    Reused(Vec<IndexMigration>),
    Replaced(StoredTable),
}

#[allow(clippy::large_enum_variant, reason = "there is only one per index, and only during a catalog change")]
enum IndexMigration {
    /// Reuses the existing index at this position.
    Reused(usize),
    New(Index),
}

/// A new catalog with its canonical DDL and fingerprint.
///
/// Computing these dominates the cost of a small change, so it is done once for all partitions, before the
/// transaction that blocks other calls.
#[derive(Clone, Debug)]
pub struct NextCatalog {
    pub(crate) catalog: Arc<Catalog>,
    ddl: Arc<str>,
    fingerprint: u32,
}

impl NextCatalog {
    /// Returns the canonical DDL that is written to the log.
    pub fn ddl(&self) -> &str {
        &self.ddl
    }
}

impl From<&Arc<Catalog>> for NextCatalog {
    fn from(catalog: &Arc<Catalog>) -> NextCatalog {
        NextCatalog {
            catalog: catalog.clone(),
            ddl: ddl::render(catalog).into(),
            fingerprint: fingerprint(catalog),
        }
    }
}

impl Store {
    /// Migrates the store to a new catalog. `now_us` is the transaction timestamp, used for new columns with
    /// `DEFAULT NOW`.
    ///
    /// # Errors
    ///
    /// Fails without changing the store if the existing rows are incompatible with the new catalog.
    pub fn change_catalog(
        &mut self,
        next: impl Into<NextCatalog>,
        now_us: i64,
    ) -> Result<(), CatalogChangeError> {
        self.change_catalog_with(next.into(), now_us, BTreeMap::new(), &[])
    }

    /// Returns the number of catalog changes since the store was created or loaded from a snapshot, including
    /// those that were replayed or rolled back.
    pub fn catalog_changes(&self) -> u64 {
        self.catalog_changes
    }

    /// Like `change_catalog`, but uses the tables and views in `prebuilt` instead of migrating them, and
    /// continues `validations` instead of checking all rows.
    pub(crate) fn change_catalog_with(
        &mut self,
        next: NextCatalog,
        now_us: i64,
        prebuilt: BTreeMap<TableId, StoredTable>,
        validations: &[Arc<TableValidation>],
    ) -> Result<(), CatalogChangeError> {
        // Skip the check during replay, because the leader has already made it.
        if self.is_recording {
            self.check_columns(&next.catalog)?;
            self.validate_tables(&next.catalog, now_us, validations)?;
        }

        // Drop any tables from the previous change that were not collected with `take_replaced`.
        self.replaced.clear();
        let undo_position = self.undo.end();
        let before = self.catalog.clone();
        let replaced = self.switch_catalog(next.catalog, prebuilt, Switch::Change { now_us })?;
        self.fingerprint = next.fingerprint.into();
        self.catalog_changes += 1;

        if self.is_recording {
            self.undo.push(Inverse::Catalog, 0, &[]);
            self.earlier_catalogs.push_back(EarlierCatalog { undo_position, catalog: before, replaced });
            effect::push_catalog(now_us, &next.ddl, &mut self.effects);
        } else {
            self.replaced.extend(replaced.into_values());
        }

        Ok(())
    }

    /// Rejects two changes to non-empty tables: a new NOT NULL column without a default, and a new partition
    /// key type that hashes differently.
    fn check_columns(&self, next: &Catalog) -> Result<(), CatalogChangeError> {
        for (table, (old, new)) in (0..).zip(self.catalog.tables.iter().zip(&next.tables)) {
            let is_table = matches!((&old.kind, &new.kind), (TableKind::Table(_), TableKind::Table(_)));
            if !is_table || old.name != new.name {
                continue;
            }
            if !has_same_key_hash(old, new) && !self.is_empty(table) {
                return Err(CatalogChangeError::Partitioning { table });
            }

            // Readers do not check NOT NULL columns for the NULL sentinel and would treat it as a number.
            let lacks_value = |column: &ColumnDef| {
                !column.nullable && default_value(column, 0).is_null() && old.column(&column.name).is_none()
            };
            if let Some(column) = new.columns.iter().position(lacks_value)
                && !self.is_empty(table)
            {
                return Err(CatalogChangeError::NoDefault { table, column: column as u16 });
            }
        }

        Ok(())
    }

    /// Rolls back the most recent catalog change.
    pub(crate) fn undo_catalog_change(&mut self) {
        let earlier = self
            .earlier_catalogs
            .pop_back()
            .expect("the previous catalog is retained until the change is released");
        let undone = self.switch_catalog(earlier.catalog, earlier.replaced, Switch::Rollback);
        let undone = undone.expect("the restored rows were valid under the previous catalog");
        self.replaced.extend(undone.into_values());
    }

    /// Returns the replaced tables that are no longer needed for rollback, so that the caller can drop them
    /// on another thread. Otherwise the next catalog change drops them.
    pub fn take_replaced(&mut self) -> Option<ReplacedTables> {
        let replaced = std::mem::take(&mut self.replaced);
        (!replaced.is_empty()).then_some(ReplacedTables(replaced))
    }

    /// Releases the rollback state of the catalog changes before `undo_position`.
    pub(crate) fn release_catalogs(&mut self, undo_position: u64) {
        while let Some(earlier) =
            self.earlier_catalogs.pop_front_if(|earlier| earlier.undo_position < undo_position)
        {
            self.replaced.extend(earlier.replaced.into_values());
        }
    }

    /// Installs `catalog` and returns the tables that were replaced. `prebuilt` holds tables that already
    /// match it, because they were prepared in advance or retained for rollback.
    fn switch_catalog(
        &mut self,
        catalog: Arc<Catalog>,
        mut prebuilt: BTreeMap<TableId, StoredTable>,
        switch: Switch,
    ) -> Result<BTreeMap<TableId, StoredTable>, CatalogChangeError> {
        self.pending_validations.clear();

        // Fast path: most deployments change only rules, and calls are blocked in the meantime.
        if prebuilt.is_empty() && catalog.tables == self.catalog.tables {
            self.catalog = catalog;
            self.fingerprint = Default::default();
            return Ok(BTreeMap::new());
        }

        self.unshare();

        // Compute all migrations before changing anything, so that a failure leaves the store intact.
        let shapes: Arc<[Shape]> = shapes(&catalog).into();
        let mut migrations: Vec<TableMigration> = Vec::with_capacity(shapes.len());
        for id in 0..shapes.len() as TableId {
            let migration = match (prebuilt.remove(&id), switch) {
                (Some(table), _) => Ok(TableMigration::Replaced(table)),
                (None, Switch::Change { now_us }) => {
                    self.migration(&catalog, &shapes, &migrations, id, now_us)
                }
                // The change left these rows in place. Earlier undo records refer to them, so they must stay.
                (None, Switch::Rollback) => self
                    .migrate_indexes(id, self.catalog.table(id), catalog.table(id))
                    .map(TableMigration::Reused),
            };

            match migration {
                Ok(migration) => migrations.push(migration),
                Err(error) => {
                    // Dropping large tables is slow, so leave it to the caller of `take_replaced`.
                    let tables = migrations.into_iter().filter_map(|migration| match migration {
                        TableMigration::Replaced(table) => Some(table),
                        TableMigration::Reused(_) => None,
                    });
                    self.replaced.extend(tables.chain(prebuilt.into_values()));
                    return Err(error);
                }
            }
        }

        let before = std::mem::take(&mut self.tables).into_iter().zip(std::mem::take(&mut self.views));
        let mut before = before.map(|(table, view)| StoredTable { table, view });
        let mut replaced = BTreeMap::new();
        for (id, migration) in (0..).zip(migrations) {
            let old = before.next();
            let StoredTable { mut table, view } = match (migration, old) {
                (TableMigration::Replaced(new), old) => {
                    if let Some(old) = old {
                        replaced.insert(id, old);
                    }
                    new
                }
                (TableMigration::Reused(indexes), Some(old)) => with_indexes(old, indexes, catalog.table(id)),
                (TableMigration::Reused(_), None) => unreachable!("only existing tables are reused"),
            };

            table.views.clear();
            table.is_replicated = catalog.is_replicated(id);
            self.tables.push(table);
            self.views.push(view);
        }

        // Tables beyond the end of the new catalog are retained too, because a rollback needs them.
        replaced.extend((self.tables.len() as TableId..).zip(before));

        // Views and columns may have been added or dropped, so link the views to their sources again.
        for ((id, view), table) in (0..).zip(&mut self.views).zip(&catalog.tables) {
            if let (Some(view), TableKind::View(definition)) = (view, &table.kind) {
                view.plan = Arc::new(ViewPlan::new(&catalog, table, definition));
                self.tables[usize::from(view.plan.source)].views.push(id);
            }
        }

        debug_assert_eq!(self.tables.len(), shapes.len(), "every table of the catalog was migrated");
        self.catalog = catalog;
        self.shapes = shapes;
        self.fingerprint = Default::default();
        self.publish_disk_tables();
        Ok(replaced)
    }

    /// Computes the migration of table `id`, given the `migrations` of all tables with lower IDs.
    fn migration(
        &self,
        catalog: &Catalog,
        shapes: &[Shape],
        migrations: &[TableMigration],
        id: TableId,
        now_us: i64,
    ) -> Result<TableMigration, CatalogChangeError> {
        debug_assert_eq!(migrations.len(), usize::from(id), "tables are migrated in ID order");

        let new = catalog.table(id);
        let shape = &shapes[usize::from(id)];
        let old = self.catalog.tables.get(usize::from(id));

        if let TableKind::View(view) = &new.kind {
            // A source has a lower ID than its views, so its migration is already known.
            let is_source_reused = matches!(migrations[usize::from(view.source)], TableMigration::Reused(_));
            let is_unchanged =
                is_source_reused && old.is_some_and(|old| is_same_view(&self.catalog, old, catalog, new));
            if is_unchanged || keeps_groups(&self.catalog, catalog, id) {
                return Ok(TableMigration::Reused(Vec::new()));
            }

            let table = Table::new(catalog, id, shape);
            let view = match table.body {
                Body::View => Some(self.new_view(catalog, id, &migrations[usize::from(view.source)])?),
                _ => None,
            };
            return Ok(TableMigration::Replaced(StoredTable { table, view }));
        }

        let replaced = |table| Ok(TableMigration::Replaced(StoredTable { table, view: None }));
        let old = match (rows_migration(old, new), old) {
            (RowsMigration::Empty, _) | (_, None) => return replaced(Table::new(catalog, id, shape)),
            (RowsMigration::Keep, Some(old)) if !self.must_load(catalog, id) => {
                return self.migrate_indexes(id, old, new).map(TableMigration::Reused);
            }
            (_, Some(old)) => old,
        };

        if only_appends_columns(old, new) {
            let mut table = Table::new(catalog, id, shape);
            *table.stream_mut() = self.table(id).stream().with_added_columns(&old.layout, shape);
            return replaced(table);
        }
        if old.is_stream() || new.is_stream() {
            return Err(CatalogChangeError::Stream { table: id });
        }
        // Rows would have to move between partitions, and a store sees only its own.
        if !has_same_partition_column(old, new) && !self.is_empty(id) {
            return Err(CatalogChangeError::Partitioning { table: id });
        }
        // A table that becomes replicated is empty, and must not keep its data files.
        if catalog.is_replicated(id) && !self.catalog.is_replicated(id) {
            return replaced(Table::new(catalog, id, shape));
        }

        let conversion = Conversion::new(id, old, new, now_us);
        let rows = if self.must_load(catalog, id) {
            self.reader(id).rows(Direction::Forward)
        } else {
            Box::new(self.table(id).pages().iter().map(RowCow::Stored))
        };

        let table = rewrite_table(catalog, shape, &conversion, rows, &mut || ())?;
        replaced(Table { disk: self.migrate_disk_rows(catalog, id, now_us), ..table })
    }

    /// Builds a view that is new or whose source was converted. A view over a stream starts empty, because
    /// the stream's oldest rows may have been trimmed.
    fn new_view(&self, catalog: &Catalog, id: TableId, source: &TableMigration) -> Result<View, WriteError> {
        let TableKind::View(view_def) = &catalog.table(id).kind else { unreachable!("the table is a view") };
        let is_over_stream = catalog.table(view_def.source).is_stream();
        let mut view = View::new(ViewPlan::new(catalog, catalog.table(id), view_def), is_over_stream);
        if is_over_stream {
            return Ok(view);
        }

        let source = match source {
            TableMigration::Reused(_) => self.table(view_def.source),
            TableMigration::Replaced(source) => &source.table,
        };
        let rows = source.pages().iter().map(RowCow::Stored).chain(source.stream_disk_rows());
        fill_view(&mut view, id, rows)?;

        Ok(view)
    }

    /// Computes the index migrations of a table whose rows stay in place.
    fn migrate_indexes(
        &self,
        id: TableId,
        old: &TableDef,
        new: &TableDef,
    ) -> Result<Vec<IndexMigration>, CatalogChangeError> {
        let mut migrations = Vec::new();
        for (position, existing) in match_indexes(old, new).into_iter().enumerate() {
            migrations.push(match existing {
                Some(existing) => IndexMigration::Reused(existing),
                None => {
                    IndexMigration::New(build_index(new, id, position, &self.table(id).body, &mut || ())?)
                }
            });
        }
        Ok(migrations)
    }
}

/// Returns, for each index of `new`, the position of the equivalent index of `old`, if any.
fn match_indexes(old: &TableDef, new: &TableDef) -> Vec<Option<usize>> {
    let mut before: Vec<_> = index_definitions(old)
        .map(|(columns, key)| Some((columns, key.map(|key| key.has_distinct_nulls(old)))))
        .collect();
    let positions = index_definitions(new).map(|(columns, key)| {
        let wanted = Some((columns, key.map(|key| key.has_distinct_nulls(new))));
        let position = before.iter().position(|known| *known == wanted)?;
        // An old index is moved, so it cannot serve a second index with the same definition.
        before[position] = None;
        Some(position)
    });

    positions.collect()
}

/// Returns whether any index must be built even if the rows stay in place.
pub(crate) fn has_new_indexes(old: &TableDef, new: &TableDef) -> bool {
    let mut matches = match_indexes(old, new).into_iter().enumerate();
    matches.any(|(position, existing)| existing.is_none() && new_index(new, position).has_entries())
}

/// Determines how a table's rows are migrated. `old` is the previous definition with the same table ID.
pub(crate) fn rows_migration(old: Option<&TableDef>, new: &TableDef) -> RowsMigration {
    match old {
        Some(old) if old.name == new.name && old.is_view() == new.is_view() => {
            if has_compatible_rows(old, new) { RowsMigration::Keep } else { RowsMigration::Rewrite }
        }
        _ => RowsMigration::Empty,
    }
}

pub(crate) fn has_same_partition_column(old: &TableDef, new: &TableDef) -> bool {
    let column = |table: &TableDef| table.partition_column.map(|column| table.columns[column].name.clone());
    column(old) == column(new)
}

/// Returns whether the old and new types of the partitioning column map keys to the same partitions.
fn has_same_key_hash(old: &TableDef, new: &TableDef) -> bool {
    let key_type = |table: &TableDef| table.partition_column.map(|column| table.columns[column].column_type);
    key_type(old).zip(key_type(new)).is_none_or(|(old, new)| old.is_key_compatible(new))
}

/// Returns whether `old` in catalog `before` and `new` in catalog `after` define the same view.
fn is_same_view(before: &Catalog, old: &TableDef, after: &Catalog, new: &TableDef) -> bool {
    old.is_view() && ddl::table_text(before, old) == ddl::table_text(after, new)
}

/// Returns whether `id` is a stored view whose groups stay valid, because neither its definition nor any
/// value of its source changes. The source can gain and lose columns.
pub(crate) fn keeps_groups(before: &Catalog, after: &Catalog, id: TableId) -> bool {
    let Some(old) = before.tables.get(usize::from(id)) else { return false };
    let new = after.table(id);
    let TableKind::View(old_view) = &old.kind else { return false };
    let TableKind::View(new_view) = &new.kind else { return false };

    let is_stored = !ViewPlan::is_virtual(before, old_view) && !ViewPlan::is_virtual(after, new_view);
    let source = new_view.source;
    if !is_stored || old_view.source != source || !is_same_view(before, old, after, new) {
        return false;
    }

    let conversion = Conversion::new(source, before.table(source), after.table(source), 0);
    rows_migration(Some(before.table(source)), after.table(source)) == RowsMigration::Keep
        || !conversion.parts.iter().any(|part| matches!(part, Part::Value { .. }))
}

/// Adds rows of its source table to a materialized view that is being built.
pub(crate) fn fill_view<'r>(
    view: &mut View,
    id: TableId,
    rows: impl Iterator<Item = RowCow<'r>>,
) -> Result<(), WriteError> {
    for row in rows {
        meter::charge_row(row.row());
        view.add_unchecked(row.row()).map_err(|error| error.for_view(id))?;
    }

    // Check only the final sums: whether a partial sum overflows depends on the physical row order.
    if view.check_sums() { Ok(()) } else { Err(WriteError::SumOverflow { view: id }) }
}

/// Converts `rows` into a new table with different columns or a different organization.
pub(crate) fn rewrite_table<'r>(
    catalog: &Catalog,
    shape: &Shape,
    conversion: &Conversion<'_>,
    rows: impl Iterator<Item = RowCow<'r>>,
    pause: &mut dyn FnMut(),
) -> Result<Table, CatalogChangeError> {
    let id = conversion.table();
    let mut table = Table::new(catalog, id, shape);
    let mut image = RowBuf::default();

    if conversion.order() == Some(Order::ByImage) {
        let mut images = Vec::new();
        for row in rows {
            pause();
            images.push(conversion.row(row.row(), &mut image)?.to_buf());
        }

        // Rows with equal key and timestamp stay in insertion order, which must be the same on every
        // replica (invariant 6).
        images.sort_unstable_by(|left, right| {
            left.fixed.cmp(&right.fixed).then_with(|| left.tail.cmp(&right.tail))
        });
        for row in &images {
            add_row(&mut table, id, row.as_ref())?;
        }
    } else {
        for row in rows {
            pause();
            add_row(&mut table, id, conversion.row(row.row(), &mut image)?)?;
        }
    }

    // `add_row` skips the indexes, so that each can be bulk-loaded here.
    for position in 0..table.indexes.len() {
        table.indexes[position] = build_index(catalog.table(id), id, position, &table.body, pause)?;
    }

    Ok(table)
}

fn new_index(table: &TableDef, position: usize) -> Index {
    let (columns, unique) = index_definitions(table).nth(position).expect("the index position is in range");
    Index::new(table, columns, unique)
}

/// Builds the index at `position` from all rows in `body`.
fn build_index(
    definition: &TableDef,
    id: TableId,
    position: usize,
    body: &Body,
    pause: &mut dyn FnMut(),
) -> Result<Index, WriteError> {
    let mut step = |row: RowRef<'_>| {
        pause();
        meter::charge_row(row);
    };

    let mut index = new_index(definition, position);
    match (body, index.unique) {
        (Body::Rows(rows), _) => index.fill(rows.rows.pages.iter().inspect(|(_, row)| step(*row))),
        // Duplicates with the same key and timestamp would share an entry, so a bulk load would miss them.
        (Body::History(history), Some(key)) => {
            for row in history.keys().flatten() {
                step(row);
                if index.has_conflict(row, None) {
                    return Err(WriteError::Duplicate { table: id, key });
                }
                index.insert(row, 0);
            }
        }
        (Body::History(history), None) => {
            index.fill(history.keys().flatten().map(|row| (0, row)).inspect(|(_, row)| step(*row)))
        }
        _ => unreachable!("only tables have indexes"),
    }

    match index.unique {
        Some(key) if index.has_duplicates() => Err(WriteError::Duplicate { table: id, key }),
        _ => Ok(index),
    }
}

fn with_indexes(old: StoredTable, migrations: Vec<IndexMigration>, definition: &TableDef) -> StoredTable {
    let StoredTable { mut table, view } = old;
    let mut before: Vec<Option<Index>> = table.indexes.drain(..).map(Some).collect();
    let uniques = index_definitions(definition).map(|(_, unique)| unique);
    for (migration, unique) in migrations.into_iter().zip(uniques) {
        let mut index = match migration {
            IndexMigration::Reused(position) => {
                before[position].take().expect("each index is reused at most once")
            }
            IndexMigration::New(index) => index,
        };

        // A reused index may enforce a different constraint of the new definition.
        index.unique = unique;
        table.indexes.push(index);
    }

    table.is_indexed = table.indexes.iter().any(Index::has_entries);
    StoredTable { table, view }
}

fn add_row(table: &mut Table, id: TableId, row: RowRef<'_>) -> Result<(), CatalogChangeError> {
    let is_added = match &mut table.body {
        Body::Rows(rows) => {
            let vacancy =
                rows.vacancy(row).ok_or(WriteError::Duplicate { table: id, key: UniqueKey::Primary })?;
            rows.insert(vacancy, row).is_some()
        }
        Body::History(history) => history.insert(row),
        _ => unreachable!("only tables are rewritten"),
    };

    if is_added { Ok(()) } else { Err(WriteError::Full { table: id }.into()) }
}

/// Returns whether rows stored under `old` can stay in place under `new`, provided that they pass validation.
fn has_compatible_rows(old: &TableDef, new: &TableDef) -> bool {
    let organization_of = |table: &TableDef| match table.kind {
        TableKind::Table(organization) => Some(organization),
        _ => None,
    };
    let key = |table: &TableDef| table.primary_key.as_ref().map(|key| key.columns.clone());
    let is_validated = organization_of(old).is_some();

    old.is_view() == new.is_view()
        && old.is_stream() == new.is_stream()
        && organization_of(old) == organization_of(new)
        && old.layout == new.layout
        && old.partition_column == new.partition_column
        && key(old) == key(new)
        && old.columns.iter().zip(&new.columns).all(|(old, new)| {
            old.name == new.name && (is_validated || !old.nullable || new.nullable) && is_widening(new, old)
        })
}

/// Returns whether `new` is the stream `old` with further columns at the end, which are NULL by default.
fn only_appends_columns(old: &TableDef, new: &TableDef) -> bool {
    let Some((_, added)) = new.columns.split_at_checked(old.columns.len()) else { return false };
    let is_kept = |(old, new): (&ColumnDef, &ColumnDef)| {
        old.name == new.name && (!old.nullable || new.nullable) && is_widening(new, old)
    };

    old.is_stream()
        && new.is_stream()
        && old.partition_column == new.partition_column
        && new.layout.slots.starts_with(&old.layout.slots)
        && old.columns.iter().zip(&new.columns).all(is_kept)
        && added.iter().all(|column| column.nullable && default_value(column, 0).is_null())
}

/// Returns whether every value of column `old` is valid for the type of `new` and has the same encoding.
pub(crate) fn is_widening(new: &ColumnDef, old: &ColumnDef) -> bool {
    if new.refinement != old.refinement && new.declared_type().is_restricted() {
        return false;
    }

    match (new.column_type, old.column_type) {
        (
            Type::Varchar { max: new, in_bytes: new_in_bytes },
            Type::Varchar { max: old, in_bytes: old_in_bytes },
        ) => new_in_bytes == old_in_bytes && new >= old,
        (Type::Varbinary { max: new }, Type::Varbinary { max: old }) => new >= old,
        (new, old) => new == old,
    }
}
