//! The rows of a partition go on under another catalogue. Tables that are new begin empty; the rows of those
//! whose columns changed are written anew; the others stay where they are. Tables are known by their numbers,
//! columns by their names.
//!
//! On every replica the same comes of it, wherever its rows are. Never knows: who changes a catalogue and
//! why.

use crate::{
    Store, UniqueKey, WriteError,
    conversion::{Conversion, Order},
    effect,
    index::Index,
    pages::TablePages,
    shape::{Shape, shapes},
    table::{Body, Table, index_definitions},
    undo::Inverse,
    view::View,
    view_plan::ViewPlan,
};
use std::{collections::BTreeMap, sync::Arc};
use thiserror::Error;
use tollgate_schema::{
    catalog::{Catalog, ColumnDef, TableDef, TableId, TableKind, ViewDef},
    ddl,
    fingerprint::fingerprint,
    record::default_value,
    row::{RowBuf, RowRef},
    types::Type,
};

/// Why rows can't go on under another catalogue. Nothing has changed then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum CatalogChangeError {
    #[error("a row of table {table} has a value in column {column} that the column no longer takes")]
    Value { table: TableId, column: u16 },
    #[error("the rows of table {table} would have no value for the new column {column}")]
    NoDefault { table: TableId, column: u16 },
    #[error("the columns of stream {table} can't be changed")]
    Stream { table: TableId },
    #[error("table {table} has rows, which would belong to other partitions")]
    Partitioning { table: TableId },
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl CatalogChangeError {
    /// The error in the user's names. `catalog`: the one that was to come.
    pub fn message(&self, catalog: &Catalog) -> String {
        match *self {
            CatalogChangeError::Value { table, column } => {
                let table = catalog.table(table);
                let column = &table.columns[usize::from(column)];
                let null = if column.nullable { "" } else { " NOT NULL" };
                format!(
                    "{} has a row whose {} is no {}{null}: change such rows first",
                    table.name, column.name, column.column_type
                )
            }
            CatalogChangeError::NoDefault { table, column } => {
                let table = catalog.table(table);
                format!(
                    "the rows of {} would have no value for the new column {}: give it a DEFAULT, or let it be NULL",
                    table.name,
                    table.columns[usize::from(column)].name
                )
            }
            CatalogChangeError::Stream { table } => format!(
                "the columns of stream {} can't be changed: its rows stay as they were published. Create another stream",
                catalog.table(table).name
            ),
            CatalogChangeError::Partitioning { table } => format!(
                "{} has rows, which would belong to other partitions: only an empty table is partitioned anew",
                catalog.table(table).name
            ),
            CatalogChangeError::Write(error) => error.message(catalog),
        }
    }
}

/// What a catalogue change took away, until nobody can want it back.
#[derive(Debug)]
pub(crate) struct EarlierCatalog {
    /// Where undo stood before the change.
    undo_at: u64,
    catalog: Arc<Catalog>,
    replaced: BTreeMap<TableId, StoredTable>,
}

/// Tables that nobody will want back. To drop them takes long when they have many rows.
#[derive(Debug)]
pub struct ReplacedTables(
    #[allow(dead_code, reason = "all that is left to do is to drop it")] Vec<StoredTable>,
);

const _: () = {
    const fn is_sent<T: Send + 'static>() {}
    is_sent::<ReplacedTables>();
};

/// A table, stream or view with all that is stored of it.
#[derive(Debug)]
pub(crate) struct StoredTable {
    pub(crate) table: Table,
    pub(crate) view: Option<View>,
}

/// The effect of a schema change on a table's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowsMigration {
    /// The table has no rows yet.
    Begin,
    Stay,
    WrittenAnew,
}

/// The effect of a schema change on a table.
#[allow(clippy::large_enum_variant, reason = "there are as many as tables, for as long as a change takes")]
enum TableMigration {
    /// The rows remain in place, with these indexes.
    Stays(Vec<IndexMigration>),
    Replaced(StoredTable),
}

#[allow(clippy::large_enum_variant, reason = "there are few, and only during a change")]
enum IndexMigration {
    /// Reuses the existing index at this position.
    Stays(usize),
    New(Index),
}

/// A catalogue with what every partition needs of it. To write these texts takes longer than all else in a
/// small change, so it is done once, and before the transaction that calls wait for.
#[derive(Clone, Debug)]
pub struct NextCatalog {
    pub(crate) catalog: Arc<Catalog>,
    ddl: Arc<str>,
    fingerprint: u32,
}

impl NextCatalog {
    /// As the log has it.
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
    /// Goes on with another catalogue. `now_us`: the transaction's time, for columns that begin with it.
    pub fn change_catalog(
        &mut self,
        next: impl Into<NextCatalog>,
        now_us: i64,
    ) -> Result<(), CatalogChangeError> {
        self.change_catalog_with(next.into(), now_us, BTreeMap::new())
    }

    /// `known`: tables and views as they will be.
    pub(crate) fn change_catalog_with(
        &mut self,
        next: NextCatalog,
        now_us: i64,
        known: BTreeMap<TableId, StoredTable>,
    ) -> Result<(), CatalogChangeError> {
        // A log may have such a change from before it was refused, and what is committed has to be applied.
        if self.is_recording {
            self.check_columns(&next.catalog)?;
        }
        // Those that nobody took before.
        self.replaced.clear();
        let (undo_at, before) = (self.undo.end(), self.catalog.clone());
        let replaced = self.go_on_with(next.catalog, known, now_us)?;
        self.fingerprint = next.fingerprint.into();
        if self.is_recording {
            self.undo.push(Inverse::Catalog, 0, &[]);
            self.earlier_catalogs.push_back(EarlierCatalog { undo_at, catalog: before, replaced });
            effect::push_catalog(now_us, &next.ddl, &mut self.effects);
        } else {
            self.replaced.extend(replaced.into_values());
        }
        Ok(())
    }

    /// Refuses a new column that the rows would lack, and a type under which they would not be found.
    fn check_columns(&self, next: &Catalog) -> Result<(), CatalogChangeError> {
        for (table, (old, new)) in (0..).zip(self.catalog.tables.iter().zip(&next.tables)) {
            let is_table = matches!((&old.kind, &new.kind), (TableKind::Table(_), TableKind::Table(_)));
            if !is_table || old.name != new.name || self.count(table) == 0 {
                continue;
            }
            if !is_hashed_alike(old, new) {
                return Err(CatalogChangeError::Partitioning { table });
            }
            // Whoever reads a column that is NOT NULL does not look for NULL, and would take it for a number.
            let lacks_value = |column: &ColumnDef| {
                !column.nullable && default_value(column, 0).is_null() && old.column(&column.name).is_none()
            };
            if let Some(column) = new.columns.iter().position(lacks_value) {
                return Err(CatalogChangeError::NoDefault { table, column: column as u16 });
            }
        }
        Ok(())
    }

    /// The same without a trace: for data of before catalogues were part of it.
    pub fn take_catalog(&mut self, catalog: &Arc<Catalog>) -> Result<(), CatalogChangeError> {
        self.go_on_with(catalog.clone(), BTreeMap::new(), 0).map(drop)
    }

    /// Goes back to the catalogue before the last change.
    pub(crate) fn undo_catalog_change(&mut self) {
        let earlier = self.earlier_catalogs.pop_back().expect("what is undone was kept");
        let undone = self.go_on_with(earlier.catalog, earlier.replaced, 0);
        let undone = undone.expect("the rows that are back were there under this catalogue");
        self.replaced.extend(undone.into_values());
    }

    /// The tables that catalogue changes replaced and nobody can want back any more, to be dropped on another
    /// thread; those that are not taken are dropped by the next change.
    pub fn take_replaced(&mut self) -> Option<ReplacedTables> {
        let replaced = std::mem::take(&mut self.replaced);
        (!replaced.is_empty()).then_some(ReplacedTables(replaced))
    }

    /// Forgets what changes before that position of the undo took away.
    pub(crate) fn release_catalogs(&mut self, undo_at: u64) {
        while let Some(earlier) = self.earlier_catalogs.pop_front_if(|earlier| earlier.undo_at < undo_at) {
            self.replaced.extend(earlier.replaced.into_values());
        }
    }

    /// `known`: tables as they will be, or were when the catalogue was in force before. Gives what was
    /// replaced.
    fn go_on_with(
        &mut self,
        catalog: Arc<Catalog>,
        mut known: BTreeMap<TableId, StoredTable>,
        now_us: i64,
    ) -> Result<BTreeMap<TableId, StoredTable>, CatalogChangeError> {
        // Most deployments change nothing but rules, and calls wait meanwhile.
        if known.is_empty() && catalog.tables == self.catalog.tables {
            (self.catalog, self.fingerprint) = (catalog, Default::default());
            return Ok(BTreeMap::new());
        }
        let shapes: Arc<[Shape]> = shapes(&catalog).into();
        let mut fates: Vec<TableMigration> = Vec::with_capacity(shapes.len());
        for id in 0..shapes.len() as TableId {
            let fate = match known.remove(&id) {
                Some(table) => Ok(TableMigration::Replaced(table)),
                None => self.fate(&catalog, &shapes, &fates, id, now_us),
            };
            match fate {
                Ok(fate) => fates.push(fate),
                Err(error) => {
                    let tables = fates.into_iter().filter_map(|fate| match fate {
                        TableMigration::Replaced(table) => Some(table),
                        TableMigration::Stays(_) => None,
                    });
                    self.replaced.extend(tables.chain(known.into_values()));
                    return Err(error);
                }
            }
        }
        let before = std::mem::take(&mut self.tables).into_iter().zip(std::mem::take(&mut self.views));
        let mut before = before.map(|(table, view)| StoredTable { table, view });
        let mut replaced = BTreeMap::new();
        for (id, fate) in (0..).zip(fates) {
            let old = before.next();
            let StoredTable { mut table, view } = match (fate, old) {
                (TableMigration::Replaced(new), old) => {
                    replaced.extend(old.map(|old| (id, old)));
                    new
                }
                (TableMigration::Stays(indexes), Some(old)) => with_indexes(old, indexes, catalog.table(id)),
                (TableMigration::Stays(_), None) => unreachable!("only what is there stays"),
            };
            table.views.clear();
            self.tables.push(table);
            self.views.push(view);
        }
        replaced.extend((self.tables.len() as TableId..).zip(before));
        for (id, view) in (0..).zip(&self.views) {
            if let Some(view) = view {
                self.tables[usize::from(view.plan.source)].views.push(id);
            }
        }
        (self.catalog, self.shapes) = (catalog, shapes);
        self.fingerprint = Default::default();
        Ok(replaced)
    }

    /// `fates`: of the tables before it.
    fn fate(
        &self,
        catalog: &Catalog,
        shapes: &[Shape],
        fates: &[TableMigration],
        id: TableId,
        now_us: i64,
    ) -> Result<TableMigration, CatalogChangeError> {
        let (new, shape) = (catalog.table(id), &shapes[usize::from(id)]);
        let old = self.catalog.tables.get(usize::from(id));
        if let TableKind::View(view) = &new.kind {
            let source_stays = matches!(fates[usize::from(view.source)], TableMigration::Stays(_));
            if source_stays && old.is_some_and(|old| is_same_view(&self.catalog, old, catalog, new)) {
                return Ok(TableMigration::Stays(Vec::new()));
            }
            let table = Table::new(catalog, id, shape);
            let view = match table.body {
                Body::View => Some(self.new_view(catalog, id, &fates[usize::from(view.source)])?),
                _ => None,
            };
            return Ok(TableMigration::Replaced(StoredTable { table, view }));
        }
        let replaced = |table| Ok(TableMigration::Replaced(StoredTable { table, view: None }));
        let old = match (rows_fate(old, new), old) {
            (RowsMigration::Begin, _) | (_, None) => return replaced(Table::new(catalog, id, shape)),
            (RowsMigration::Stay, Some(old)) => return self.indexes(id, old, new).map(TableMigration::Stays),
            (RowsMigration::WrittenAnew, Some(old)) => old,
        };
        if old.is_stream() || new.is_stream() {
            return Err(CatalogChangeError::Stream { table: id });
        }
        if !is_partitioned_alike(old, new) && self.count(id) > 0 {
            return Err(CatalogChangeError::Partitioning { table: id });
        }
        let conversion = Conversion::new(id, old, new, now_us);
        replaced(written_anew(catalog, shape, &conversion, self.pages(id), &mut || ())?)
    }

    /// A view that is new, or whose source's rows are; over a stream it begins with the rows to come, for the
    /// first ones may have been trimmed.
    fn new_view(&self, catalog: &Catalog, id: TableId, source: &TableMigration) -> Result<View, WriteError> {
        let TableKind::View(of) = &catalog.table(id).kind else { unreachable!("it was seen to be a view") };
        if catalog.table(of.source).is_stream() {
            return Ok(View::new(ViewPlan::new(catalog, catalog.table(id), of), true));
        }
        let source = match source {
            TableMigration::Stays(_) => self.table(of.source),
            TableMigration::Replaced(source) => &source.table,
        };
        counted_view(catalog, id, of, source.pages(), &mut || ())
    }

    /// The indexes of a table whose rows stay.
    fn indexes(
        &self,
        id: TableId,
        old: &TableDef,
        new: &TableDef,
    ) -> Result<Vec<IndexMigration>, CatalogChangeError> {
        let fates = known_indexes(old, new).into_iter().enumerate().map(|(place, known)| match known {
            Some(known) => Ok(IndexMigration::Stays(known)),
            None => Ok(IndexMigration::New(filled_index(new, id, place, &self.table(id).body, &mut || ())?)),
        });
        fates.collect()
    }
}

/// For each index of the new definition, which one of the old it is.
fn known_indexes(old: &TableDef, new: &TableDef) -> Vec<Option<usize>> {
    let mut before: Vec<_> =
        index_definitions(old).map(|(columns, key)| Some((columns, key.is_some()))).collect();
    let places = index_definitions(new).map(|(columns, key)| {
        let place = before.iter().position(|known| *known == Some((columns, key.is_some())))?;
        before[place] = None;
        Some(place)
    });
    places.collect()
}

/// Whether indexes are to be filled when the rows stay where they are.
pub(crate) fn has_new_indexes(old: &TableDef, new: &TableDef) -> bool {
    let known = known_indexes(old, new).into_iter().enumerate();
    known.filter(|(_, known)| known.is_none()).any(|(place, _)| new_index(new, place).has_entries())
}

/// `old`: what has the table's number before.
pub(crate) fn rows_fate(old: Option<&TableDef>, new: &TableDef) -> RowsMigration {
    match old {
        Some(old) if old.name == new.name && old.is_view() == new.is_view() => {
            match has_same_rows(old, new) {
                true => RowsMigration::Stay,
                false => RowsMigration::WrittenAnew,
            }
        }
        _ => RowsMigration::Begin,
    }
}

pub(crate) fn is_partitioned_alike(old: &TableDef, new: &TableDef) -> bool {
    let column = |table: &TableDef| table.partition_column.map(|c| table.columns[c].name.clone());
    column(old) == column(new)
}

/// Whether a key leads to the same partition under both types of the partitioning column.
fn is_hashed_alike(old: &TableDef, new: &TableDef) -> bool {
    let key_type = |table: &TableDef| table.partition_column.map(|column| table.columns[column].column_type);
    key_type(old).zip(key_type(new)).is_none_or(|(old, new)| old.is_key_like(new))
}

/// Whether two definitions, each in its catalogue, are of one view.
pub(crate) fn is_same_view(before: &Catalog, old: &TableDef, after: &Catalog, new: &TableDef) -> bool {
    old.is_view() && ddl::table_text(before, old) == ddl::table_text(after, new)
}

/// A view over a table that has these rows.
pub(crate) fn counted_view(
    catalog: &Catalog,
    id: TableId,
    of: &ViewDef,
    rows: TablePages<'_>,
    pause: &mut dyn FnMut(),
) -> Result<View, WriteError> {
    let mut view = View::new(ViewPlan::new(catalog, catalog.table(id), of), false);
    rows.iter()
        .inspect(|_| pause())
        .try_for_each(|row| view.recount(row))
        .map_err(|error| error.of_view(id))?;
    if !view.check_sums() {
        return Err(WriteError::SumOverflow { view: id });
    }
    Ok(view)
}

/// The rows of a table as a table that has other columns, or keeps them in another way.
pub(crate) fn written_anew(
    catalog: &Catalog,
    shape: &Shape,
    conversion: &Conversion<'_>,
    rows: TablePages<'_>,
    pause: &mut dyn FnMut(),
) -> Result<Table, CatalogChangeError> {
    let id = conversion.table();
    let mut table = Table::new(catalog, id, shape);
    let mut image = RowBuf::default();
    let mut rows = rows.iter().inspect(|_| pause());
    if conversion.order() == Some(Order::ByImage) {
        let images = rows.map(|row| Ok(conversion.row(row, &mut image)?.to_buf()));
        let mut images = images.collect::<Result<Vec<RowBuf>, CatalogChangeError>>()?;
        images.sort_unstable_by(|a, b| (&a.fixed, &a.tail).cmp(&(&b.fixed, &b.tail)));
        images.iter().try_for_each(|row| add_row(&mut table, id, row.as_ref()))?;
    } else {
        rows.try_for_each(|row| add_row(&mut table, id, conversion.row(row, &mut image)?))?;
    }
    for place in 0..table.indexes.len() {
        table.indexes[place] = filled_index(catalog.table(id), id, place, &table.body, pause)?;
    }
    Ok(table)
}

fn new_index(table: &TableDef, place: usize) -> Index {
    let (columns, unique) = index_definitions(table).nth(place).expect("the table has so many indexes");
    Index::new(table, columns, unique)
}

/// The index at that place with the entries of all rows.
fn filled_index(
    definition: &TableDef,
    id: TableId,
    place: usize,
    body: &Body,
    pause: &mut dyn FnMut(),
) -> Result<Index, WriteError> {
    let mut index = new_index(definition, place);
    match body {
        Body::Rows(rows) => index.fill(rows.rows.pages.iter().inspect(|_| pause())),
        Body::History(history) => {
            index.fill(history.keys().flatten().map(|row| (0, row)).inspect(|_| pause()))
        }
        _ => unreachable!("only tables have indexes"),
    }
    match index.unique {
        Some(key) if index.has_duplicates() => Err(WriteError::Duplicate { table: id, key }),
        _ => Ok(index),
    }
}

fn with_indexes(old: StoredTable, fates: Vec<IndexMigration>, definition: &TableDef) -> StoredTable {
    let StoredTable { mut table, view } = old;
    let mut before: Vec<Option<Index>> = table.indexes.drain(..).map(Some).collect();
    let uniques = index_definitions(definition).map(|(_, unique)| unique);
    for (fate, unique) in fates.into_iter().zip(uniques) {
        let mut index = match fate {
            IndexMigration::Stays(place) => before[place].take().expect("each stays in one place"),
            IndexMigration::New(index) => index,
        };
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
        _ => unreachable!("only tables are written anew"),
    };
    if is_added { Ok(()) } else { Err(WriteError::Full { table: id }.into()) }
}

/// Whether the rows of the one definition are, as they lie, rows of the other.
fn has_same_rows(old: &TableDef, new: &TableDef) -> bool {
    let way = |table: &TableDef| match table.kind {
        TableKind::Table(organisation) => Some(organisation),
        _ => None,
    };
    let key = |table: &TableDef| table.primary_key.as_ref().map(|key| key.columns.clone());
    old.is_view() == new.is_view()
        && old.is_stream() == new.is_stream()
        && way(old) == way(new)
        && old.layout == new.layout
        && old.partition_column == new.partition_column
        && key(old) == key(new)
        && old.columns.iter().zip(&new.columns).all(|(old, new)| {
            old.name == new.name
                && (!old.nullable || new.nullable)
                && takes_all(new.column_type, old.column_type)
        })
}

/// Whether every value of `old` is one of `new`, and lies in a row in the same way.
pub(crate) fn takes_all(new: Type, old: Type) -> bool {
    match (new, old) {
        (Type::Varchar { max: new, in_bytes: a }, Type::Varchar { max: old, in_bytes: b }) => {
            a == b && new >= old
        }
        (Type::Varbinary { max: new }, Type::Varbinary { max: old }) => new >= old,
        (new, old) => new == old,
    }
}
