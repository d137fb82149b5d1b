//! [`Store`]: the rows of one partition, and how they are read. How they are written is in `write`,
//! `rollback` and `apply`.

use crate::{
    History, RowCow, RowId, Savepoint,
    catalog_change::{EarlierCatalog, StoredTable},
    guard::Guard,
    index::{EntryRange, Index},
    keying::Keying,
    runs::Runs,
    shape::{Shape, shapes},
    stream::StreamSlice,
    table::{Body, Table},
    undo::UndoLog,
    view::{View, visible_rows},
    view_plan::ViewPlan,
};
use std::{
    collections::VecDeque,
    ops::Bound,
    sync::{Arc, OnceLock},
};
use tollgate_schema::{
    catalog::{Catalog, TableId, TableKind},
    fingerprint::fingerprint,
    row::{RowBuf, RowRef},
};

/// The rows of one partition.
#[derive(Debug)]
pub struct Store {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) shapes: Arc<[Shape]>,
    pub(crate) tables: Vec<Table>,
    /// The stored views, each at its own number.
    pub(crate) views: Vec<Option<View>>,
    pub(crate) undo: UndoLog,
    /// Trims whose rows are still there to be shown again: undo position before it, stream, first offset
    /// after it.
    pub(crate) trims: VecDeque<(u64, TableId, u64)>,
    /// What the catalogue was before changes that may still be undone.
    pub(crate) earlier_catalogs: VecDeque<EarlierCatalog>,
    /// Tables that nobody can want back, to be dropped elsewhere.
    pub(crate) replaced: Vec<StoredTable>,
    /// Of the catalogue, once it was asked for.
    pub(crate) fingerprint: OnceLock<u32>,
    pub(crate) effects: Vec<u8>,
    /// Bytes of effects that were taken before these.
    pub(crate) effects_base: u64,
    /// Whether changes leave undo and effects behind: not while effects are applied and changes undone.
    pub(crate) is_recording: bool,
    pub(crate) guard: Guard,
    /// Memory in which a new row is put together.
    pub(crate) spare_row: RowBuf,
}

impl Store {
    /// An empty partition.
    pub fn new(catalog: Arc<Catalog>) -> Store {
        let shapes: Arc<[Shape]> = shapes(&catalog).into();
        let ids = 0..catalog.tables.len() as TableId;
        let mut tables: Vec<Table> =
            ids.clone().map(|id| Table::new(&catalog, id, &shapes[usize::from(id)])).collect();
        let mut views: Vec<Option<View>> = ids.clone().map(|_| None).collect();
        for id in ids {
            let definition = catalog.table(id);
            if let (TableKind::View(view), Body::View) = (&definition.kind, &tables[usize::from(id)].body) {
                let over_stream = catalog.table(view.source).is_stream();
                let plan = ViewPlan::new(&catalog, definition, view);
                views[usize::from(id)] = Some(View::new(plan, over_stream));
                tables[usize::from(view.source)].views.push(id);
            }
        }
        Store {
            catalog,
            shapes,
            tables,
            views,
            undo: UndoLog::default(),
            trims: Default::default(),
            earlier_catalogs: Default::default(),
            replaced: Vec::new(),
            fingerprint: OnceLock::new(),
            effects: Vec::new(),
            effects_base: 0,
            is_recording: true,
            guard: Guard::default(),
            spare_row: RowBuf::default(),
        }
    }

    #[inline]
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// The [`fingerprint`](tollgate_schema::fingerprint) of the catalogue.
    pub fn fingerprint(&self) -> u32 {
        *self.fingerprint.get_or_init(|| fingerprint(&self.catalog))
    }

    /// Whether the table has columns that code which was compiled before does not know.
    #[inline]
    pub(crate) fn has_added_columns(&self, table: TableId) -> bool {
        self.shapes[usize::from(table)].has_added_columns
    }

    #[inline]
    pub(crate) fn table(&self, table: TableId) -> &Table {
        &self.tables[usize::from(table)]
    }

    #[inline]
    pub(crate) fn table_mut(&mut self, table: TableId) -> &mut Table {
        &mut self.tables[usize::from(table)]
    }

    pub(crate) fn view(&self, view: TableId) -> &View {
        self.views[usize::from(view)].as_ref().expect("the view is stored")
    }

    /// The row with that primary key, in the encoding of [`crate::key`].
    #[inline]
    pub fn find(&self, table: TableId, key: &[u8]) -> Option<RowId> {
        let rows = self.table(table).rows();
        rows.find(rows.keying().probe_encoded(key)).map(RowId)
    }

    /// The row with that primary key, in a table whose primary key is one integer column.
    #[inline(always)]
    pub fn find_int(&self, table: TableId, key: i64) -> Option<RowId> {
        let rows = self.table(table).rows();
        rows.find(rows.keying().probe_integer(key)?).map(RowId)
    }

    /// A row that exists.
    #[inline]
    pub fn row(&self, table: TableId, id: RowId) -> RowRef<'_> {
        self.table(table).rows().rows.pages.row(id.0)
    }

    /// The fixed part of a row that exists, without its strings.
    #[inline(always)]
    pub fn fixed_of(&self, table: TableId, id: RowId) -> RowRef<'_> {
        RowRef { fixed: self.table(table).rows().rows.pages.fixed(id.0), tail: &[] }
    }

    /// The rows of an integer key in a history, newest first.
    #[inline(always)]
    pub fn history(&self, table: TableId, key: i64) -> History<'_> {
        let history = self.table(table).history();
        match history.keying.probe_integer(key) {
            Some(probe) => history.of(probe),
            None => history.none(),
        }
    }

    /// The rows of a key in a history, newest first; the key in the encoding of [`crate::key`].
    pub fn history_bytes(&self, table: TableId, key: &[u8]) -> History<'_> {
        let history = self.table(table).history();
        history.of(history.keying.probe_encoded(key))
    }

    /// Every row of a table, stream or view, in no promised order.
    pub fn scan(&self, table: TableId) -> Box<dyn Iterator<Item = RowCow<'_>> + '_> {
        match &self.table(table).body {
            Body::Rows(rows) => Box::new(rows.rows.pages.iter().map(|(_, row)| RowCow::Stored(row))),
            Body::History(history) => Box::new(history.keys().flatten().map(RowCow::Stored)),
            Body::Stream(stream) => Box::new(stream.read(0).map(|(_, _, row)| RowCow::Stored(row))),
            Body::View => {
                let view = self.view(table);
                Box::new(visible_rows(&view.plan, &view.rows.pages).map(RowCow::Stored))
            }
            Body::Runs(plan) => {
                let history = self.table(plan.source).history();
                Box::new(history.keys().flat_map(|rows| Runs::new(plan, rows)).map(RowCow::Made))
            }
        }
    }

    /// Rows in the order of an index whose encoded keys lie between the bounds. An excluded lower bound
    /// excludes the keys that begin with it, an included upper bound includes them. `index` counts through
    /// `TableDef::indexes`, then `TableDef::uniques`.
    pub fn index_range(
        &self,
        table: TableId,
        index: usize,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> IndexRange<'_> {
        let table = self.table(table);
        let index = &table.indexes[index];
        if index.is_clustering() {
            let rows = index.clustered_rows(table.history(), from, to);
            return IndexRange { table, entries: None, rows: rows.into_iter() };
        }
        IndexRange { table, entries: Some((index, index.range(from, to))), rows: Vec::new().into_iter() }
    }

    /// False if no row has this encoding of an index's columns, all but its last. That is quick to tell of
    /// the server's own indexes of texts and a time; of others it is not told.
    #[inline]
    pub fn index_may_have(&self, table: TableId, index: usize, prefix: &[u8]) -> bool {
        self.table(table).indexes[index].may_have(prefix)
    }

    /// Rows of a table, stream or view.
    #[inline]
    pub fn count(&self, table: TableId) -> u64 {
        match &self.table(table).body {
            body @ (Body::Rows(_) | Body::History(_)) => body.stored_rows() as u64,
            Body::Stream(stream) => stream.bounds().1 - stream.bounds().0,
            Body::View => self.view(table).rows.pages.count(),
            Body::Runs(_) => self.scan(table).count() as u64,
        }
    }

    /// The row of a view with that group, in the encoding of [`crate::key`].
    pub fn view_find(&self, view: TableId, group: &[u8]) -> Option<RowCow<'_>> {
        match &self.table(view).body {
            Body::View => self.view(view).find(group).map(RowCow::Stored),
            Body::Runs(plan) => self.find_run(plan, group).map(RowCow::Made),
            _ => panic!("{} is no view", self.catalog.table(view).name),
        }
    }

    fn find_run(&self, plan: &ViewPlan, group: &[u8]) -> Option<RowBuf> {
        let history = self.table(plan.source).history();
        // The window's time is the last column, and eight bytes.
        let (key, window) = group.split_at(group.len() - 8);
        let window_of = |row: RowRef<'_>| crate::key::of_row(row, &plan.key[1..]);
        let value = u64::from_be_bytes(window.try_into().expect("eight bytes")) as i64 ^ i64::MIN;
        let rows = history.of(history.keying.probe_encoded(key)).up_to(plan.latest_in_window(value));
        Runs::new(plan, rows).next().filter(|run| window_of(run.as_ref()) == window)
    }

    /// The first offset a stream still holds, and the offset its next row will get.
    pub fn stream_bounds(&self, stream: TableId) -> (u64, u64) {
        self.table(stream).stream().bounds()
    }

    /// Rows of a stream from an offset on: offset, timestamp in microseconds, row.
    pub fn stream_read(
        &self,
        stream: TableId,
        from_offset: u64,
        max_rows: usize,
    ) -> impl Iterator<Item = (u64, i64, RowRef<'_>)> {
        self.table(stream).stream().read(from_offset).take(max_rows)
    }

    /// Rows of a stream from an offset on and before another one, as many as fill about so many bytes, but
    /// one at least, to be read wherever and as long as one likes.
    pub fn stream_slice(&self, stream: TableId, from: u64, before: u64, bytes: usize) -> StreamSlice {
        self.table(stream).stream().slice(from, before, bytes)
    }

    /// A point between two changes, here and now.
    #[inline]
    pub fn mark(&self) -> Savepoint {
        Savepoint { undo_at: self.undo.end(), effects_at: self.effects_base + self.effects.len() as u64 }
    }

    /// How a table's keys are looked for.
    #[inline]
    pub(crate) fn keying_of(&self, table: TableId) -> Option<&Keying> {
        match &self.tables.get(usize::from(table))?.body {
            Body::Rows(rows) => rows.keying.as_ref(),
            Body::History(history) => Some(&history.keying),
            _ => None,
        }
    }
}

/// Rows in the order of an index.
#[derive(Debug)]
pub struct IndexRange<'a> {
    table: &'a Table,
    entries: Option<(&'a Index, EntryRange<'a>)>,
    /// Rows found already.
    rows: std::vec::IntoIter<RowRef<'a>>,
}

impl<'a> Iterator for IndexRange<'a> {
    type Item = RowRef<'a>;

    fn next(&mut self) -> Option<RowRef<'a>> {
        loop {
            if let Some(row) = self.rows.next() {
                return Some(row);
            }
            let (index, entries) = self.entries.as_mut()?;
            let entry = entries.next()?;
            match index.row_id(entry) {
                Some(id) => return Some(self.table.rows().rows.pages.row(id)),
                None => self.rows = index.history_rows(self.table.history(), entry).into_iter(),
            }
        }
    }
}
