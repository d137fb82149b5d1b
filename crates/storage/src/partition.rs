//! The [`Store`] type and its read operations. Writes are implemented in `write`, `rollback` and `apply`.

use crate::{
    History, RowCow, RowId, Savepoint,
    catalog_change::{EarlierCatalog, StoredTable},
    growth::GrowthMeter,
    guard::Guard,
    index::{EntryRange, Index},
    keying::Keying,
    replicated::Sharing,
    runs::Runs,
    shape::{Shape, shapes},
    stream::PendingSlice,
    table::{Body, Table},
    tier::{ALL_TIMES, Direction, DiskRows, RowStream, StoreTier},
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

/// The tables, streams, indexes and materialized views of one partition.
#[derive(Debug)]
pub struct Store {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) shapes: Arc<[Shape]>,
    pub(crate) tables: Vec<Table>,
    /// The stored views, indexed by table ID.
    pub(crate) views: Vec<Option<View>>,
    pub(crate) undo: UndoLog,
    /// Stream trims that can still be rolled back: `(undo position, stream, new first offset)`.
    pub(crate) trims: VecDeque<(u64, TableId, u64)>,
    /// The previous state for each catalog change that can still be rolled back.
    pub(crate) earlier_catalogs: VecDeque<EarlierCatalog>,
    pub(crate) catalog_changes: u64,
    /// Replaced tables that are waiting to be dropped on another thread.
    pub(crate) replaced: Vec<StoredTable>,
    /// The catalog's fingerprint, computed on first use.
    pub(crate) fingerprint: OnceLock<u32>,
    pub(crate) effects: Vec<u8>,
    /// The total number of bytes already taken from `effects`.
    pub(crate) effects_base: u64,
    /// Whether writes record undo and effects. This is false during replay and rollback.
    pub(crate) is_recording: bool,
    pub(crate) guard: Guard,
    pub(crate) growth: GrowthMeter,
    pub(crate) validator_compiler: Option<crate::ValidatorCompiler>,
    /// The constraints that are being added, each of which has seen every write since it was registered.
    pub(crate) pending_validations: Vec<std::sync::Weak<crate::validation::TableValidation>>,
    pub(crate) tier: StoreTier,
    pub(crate) sharing: Sharing,
    /// The writes that have not been delivered to entity copies.
    pub(crate) copy_changes: Vec<crate::copies::CopyChange>,
    pub(crate) window_wait: crate::window_wait::WindowWait,
    /// The edited event tables, each with the end of the undo log after its first edit.
    pub(crate) edits: Vec<(u64, TableId)>,
    pub(crate) row_writes: Vec<crate::edits::RowWrite>,
    /// A reusable buffer for encoding new rows.
    pub(crate) spare_row: RowBuf,
}

impl Store {
    /// Creates an empty store with the tables of `catalog`.
    pub fn new(catalog: Arc<Catalog>) -> Store {
        let shapes: Arc<[Shape]> = shapes(&catalog).into();
        let ids = 0..catalog.tables.len() as TableId;
        let mut tables: Vec<Table> =
            ids.clone().map(|id| Table::new(&catalog, id, &shapes[usize::from(id)])).collect();
        let mut views: Vec<Option<View>> = ids.clone().map(|_| None).collect();

        for id in ids {
            let definition = catalog.table(id);
            if let TableKind::View(view) = &definition.kind
                && matches!(tables[usize::from(id)].body, Body::View)
            {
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
            catalog_changes: 0,
            replaced: Vec::new(),
            fingerprint: OnceLock::new(),
            growth: GrowthMeter::default(),
            effects: Vec::new(),
            effects_base: 0,
            is_recording: true,
            guard: Guard::default(),
            validator_compiler: None,
            pending_validations: Vec::new(),
            tier: StoreTier::default(),
            sharing: Sharing::default(),
            copy_changes: Vec::new(),
            window_wait: Default::default(),
            edits: Vec::new(),
            row_writes: Vec::new(),
            spare_row: RowBuf::default(),
        }
    }

    #[inline]
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// Returns the catalog's [`fingerprint`](tollgate_schema::fingerprint).
    pub fn fingerprint(&self) -> u32 {
        *self.fingerprint.get_or_init(|| fingerprint(&self.catalog))
    }

    /// Returns whether columns were added to the table after its creation. Generated code omits such columns.
    #[inline]
    pub fn has_added_columns(&self, table: TableId) -> bool {
        self.shapes[usize::from(table)].has_added_columns
    }

    #[inline]
    pub(crate) fn table(&self, table: TableId) -> &Table {
        let own = &self.tables[usize::from(table)];
        if own.is_replicated { self.shared_table(table).map_or(own, |shared| &shared.table) } else { own }
    }

    #[inline]
    pub(crate) fn table_mut(&mut self, table: TableId) -> &mut Table {
        debug_assert!(self.shared_table(table).is_none(), "table {table} is shared and cannot be changed");
        &mut self.tables[usize::from(table)]
    }

    #[inline]
    pub(crate) fn disk(&self, table: TableId) -> Option<&DiskRows> {
        self.table(table).disk.as_deref()
    }

    pub(crate) fn view(&self, view: TableId) -> &View {
        let stored = self.shared_table(view).map_or(&self.views[usize::from(view)], |shared| &shared.view);
        stored.as_ref().expect("the view is stored")
    }

    /// Looks up a row by primary key, encoded as described in [`crate::key`].
    #[inline]
    pub fn find(&self, table: TableId, key: &[u8]) -> Option<RowId> {
        let rows = self.table(table).rows();
        rows.find(rows.keying().probe_encoded(key)).map(RowId).or_else(|| self.disk(table)?.find(key))
    }

    /// Looks up a row in a table whose primary key is a single integer column.
    #[inline(always)]
    pub fn find_int(&self, table: TableId, key: i64) -> Option<RowId> {
        let rows = self.table(table).rows();
        rows.find(rows.keying().probe_integer(key)?).map(RowId).or_else(|| self.disk(table)?.find_int(key))
    }

    /// Returns a row, which must exist.
    #[inline]
    pub fn row(&self, table: TableId, id: RowId) -> RowRef<'_> {
        let table = self.table(table);
        if table.is_pinned(id) { table.pinned_row(id) } else { table.rows().rows.pages.row(id.0) }
    }

    /// Returns the fixed part of an existing row, with an empty tail.
    #[inline(always)]
    pub fn fixed_of(&self, table: TableId, id: RowId) -> RowRef<'_> {
        let table = self.table(table);
        let fixed = if table.is_pinned(id) {
            table.pinned_row(id).fixed
        } else {
            table.rows().rows.pages.fixed(id.0)
        };
        RowRef { fixed, tail: &[] }
    }

    /// Returns the rows of a history table for an integer key, newest first.
    #[inline(always)]
    pub fn history(&self, table: TableId, key: i64) -> History<'_> {
        self.table(table).history_of(key)
    }

    /// Returns the rows of a history table for an [encoded key](crate::key), newest first.
    pub fn history_bytes(&self, table: TableId, key: &[u8]) -> History<'_> {
        self.table(table).history_up_to(key, i64::MAX)
    }

    /// Iterates over all rows of a table, stream or view, in unspecified order. Disk rows stay in memory
    /// until [`Store::release_pins`], so use [`Store::stream_rows`] if the table may be tiered.
    pub fn scan(&self, table: TableId) -> Box<dyn Iterator<Item = RowCow<'_>> + '_> {
        if let Some(disk) = self.disk(table) {
            return Box::new(self.stream_rows(table).map(|row| RowCow::Stored(disk.pin(row))));
        }

        match &self.table(table).body {
            Body::Runs(plan) if self.has_disk_rows(table) => self.reader(plan.source).runs(plan),
            Body::Rows(rows) => Box::new(rows.rows.pages.iter().map(|(_, row)| RowCow::Stored(row))),
            Body::History(history) => Box::new(history.keys().flatten().map(RowCow::Stored)),
            Body::Stream(stream) => Box::new(stream.read(0).map(|(_, _, row)| row)),
            Body::View => {
                let view = self.view(table);
                Box::new(visible_rows(&view.plan, &view.rows.pages).map(RowCow::Stored))
            }
            Body::Runs(plan) => {
                let history = self.table(plan.source).history();
                Box::new(
                    history
                        .keys()
                        .flat_map(|rows| Runs::new(plan, rows.map(RowCow::Stored)))
                        .map(RowCow::Computed),
                )
            }
        }
    }

    /// Iterates over the rows whose encoded index keys lie between the bounds, in index order.
    ///
    /// Bounds may be key prefixes: an exclusive lower bound excludes all keys that start with it, and an
    /// inclusive upper bound includes them. `index` is a position in the concatenation of `TableDef::indexes`
    /// and `TableDef::uniques`.
    pub fn index_range(
        &self,
        table: TableId,
        index: usize,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> IndexRange<'_> {
        let table = self.table(table);
        let index = &table.indexes[index];
        if table.disk.is_none() {
            return table.memory_range(index, from, to);
        }

        let tiers = Some(table.index_rows(index, [from, to], ALL_TIMES, Direction::Forward));
        IndexRange { table, entries: None, rows: Vec::new().into_iter(), tiers }
    }

    /// Returns `false` if no row can match `prefix`, the encoding of all index columns except the last.
    ///
    /// Only system table indexes on strings and a trailing timestamp support this check. All other indexes
    /// return `true`.
    #[inline]
    pub fn index_may_have(&self, table: TableId, index: usize, prefix: &[u8]) -> bool {
        // The prefix counts cover only the rows in memory.
        self.table(table).indexes[index].may_have(prefix) || self.disk(table).is_some()
    }

    /// Returns `false` if a table is certainly empty. Performs no I/O, and may differ between replicas.
    pub fn may_have_rows(&self, table: TableId) -> bool {
        self.table(table).body.stored_rows() > 0 || self.disk(table).is_some_and(DiskRows::may_have_rows)
    }

    /// Returns whether a table has no rows. Reads at most one live row from disk.
    pub fn is_empty(&self, table: TableId) -> bool {
        self.table(table).body.stored_rows() == 0 && self.reader(table).disk_rows().next().is_none()
    }

    /// Like [`Store::count`], but estimates the rows on disk instead of reading any.
    pub fn estimated_count(&self, table: TableId) -> u64 {
        match self.disk(table) {
            Some(disk) => self.table(table).body.stored_rows() as u64 + disk.estimated_count(),
            None => self.count(table),
        }
    }

    /// Returns the number of rows in a table, stream or view. If disk rows have expired, this reads the
    /// oldest of those that remain.
    #[inline]
    pub fn count(&self, table: TableId) -> u64 {
        match &self.table(table).body {
            body @ (Body::Rows(_) | Body::History(_)) => {
                body.stored_rows() as u64 + self.disk(table).map_or(0, DiskRows::count)
            }
            Body::Stream(stream) => stream.bounds().1 - stream.bounds().0,
            Body::View => self.view(table).rows.pages.count(),
            Body::Runs(_) => self.scan(table).count() as u64,
        }
    }

    /// Looks up a view row by its [encoded](crate::key) group key.
    ///
    /// # Panics
    ///
    /// Panics if `view` is not a view.
    pub fn view_find(&self, view: TableId, group: &[u8]) -> Option<RowCow<'_>> {
        match &self.table(view).body {
            Body::View => self.view(view).find(group).map(RowCow::Stored),
            Body::Runs(plan) => self.find_run(plan, group).map(RowCow::Computed),
            _ => panic!("{} is not a view", self.catalog.table(view).name),
        }
    }

    fn find_run(&self, plan: &ViewPlan, group: &[u8]) -> Option<RowBuf> {
        // The last group column is the window's 8-byte timestamp.
        let (key, window) = group.split_at(group.len() - 8);
        let window_of = |row: RowRef<'_>| crate::key::of_row(row, &plan.key[1..]);
        let value = u64::from_be_bytes(window.try_into().expect("eight bytes")) as i64 ^ i64::MIN;

        let rows = self.table(plan.source).history_up_to(key, plan.latest_in_window(value));
        // If the window has no rows, the first run belongs to an earlier one.
        Runs::new(plan, rows.map(RowCow::Stored)).next().filter(|run| window_of(run.as_ref()) == window)
    }

    /// Returns a stream's first retained offset and the offset that its next row will get.
    pub fn stream_bounds(&self, stream: TableId) -> (u64, u64) {
        self.table(stream).stream().bounds()
    }

    /// Iterates over up to `max_rows` stream rows from `from_offset`, as `(offset, timestamp_us, row)`.
    /// The oldest rows may be read from disk.
    pub fn stream_read(
        &self,
        stream: TableId,
        from_offset: u64,
        max_rows: usize,
    ) -> impl Iterator<Item = (u64, i64, RowCow<'_>)> {
        self.table(stream).stream().read(from_offset).take(max_rows)
    }

    /// Returns an immutable slice of the stream rows in `from..before` that any thread can read. The slice is
    /// limited to about `bytes` bytes, but includes at least one row if any is available. Performs no I/O.
    pub fn stream_slice(&self, stream: TableId, from: u64, before: u64, bytes: usize) -> PendingSlice {
        let columns = self.catalog.table(stream).columns.len();
        self.table(stream).stream().slice(columns, from, before, bytes)
    }

    /// Returns a savepoint for the current state.
    #[inline]
    pub fn mark(&self) -> Savepoint {
        Savepoint {
            undo_position: self.undo.end(),
            effects_position: self.effects_base + self.effects.len() as u64,
            growth: self.growth.counted,
        }
    }

    /// Returns the primary or clustering key of a table, if it has one.
    #[inline]
    pub(crate) fn keying_of(&self, table: TableId) -> Option<&Keying> {
        match &self.tables.get(usize::from(table))?.body {
            Body::Rows(rows) => rows.keying.as_ref(),
            Body::History(history) => Some(&history.keying),
            _ => None,
        }
    }
}

impl Table {
    /// Implements [`Store::index_range`] for the rows in memory.
    pub(crate) fn memory_range<'a>(
        &'a self,
        index: &'a Index,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> IndexRange<'a> {
        let (entries, rows) = if index.is_clustering() {
            (None, index.clustered_rows(self.history(), from, to))
        } else {
            (Some((index, index.range(from, to))), Vec::new())
        };
        IndexRange { table: self, entries, rows: rows.into_iter(), tiers: None }
    }
}

/// An iterator over rows in index order.
pub struct IndexRange<'a> {
    table: &'a Table,
    entries: Option<(&'a Index, EntryRange<'a>)>,
    /// Rows that have been looked up but not yet returned.
    rows: std::vec::IntoIter<RowRef<'a>>,
    /// The merged rows of a table with disk rows, used instead of `entries` and `rows`.
    tiers: Option<RowStream<'a>>,
}

impl<'a> Iterator for IndexRange<'a> {
    type Item = RowRef<'a>;

    fn next(&mut self) -> Option<RowRef<'a>> {
        if let Some(rows) = &mut self.tiers
            && let Some(disk) = &self.table.disk
        {
            return rows.next().map(|row| disk.pin(row));
        }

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
