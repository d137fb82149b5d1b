//! Streaming reads of a table in a store or read snapshot. They pin no rows and bypass the segment cache, so
//! their memory use does not depend on the number of rows on disk.

use super::{
    ALL_TIMES, Direction, DiskRows, Generation,
    block::image_bytes,
    disk_table::history_columns,
    format::{KeyRange, position_of},
    merge::{merge, sorted},
};
use crate::{
    ReadSnapshot, RowCow, Store, TablePages,
    chunks::{ChunkId, NO_CHUNK},
    dynamic::lookup_columns,
    history::MemoryHistory,
    id_table::{IdTable, bytes_tag},
    index::{Index, IndexKey},
    key::{self, KeyColumn},
    pages::Pages,
    read_snapshot::Contents,
    runs::Runs,
    shape::key_columns,
    table::{Body, Table, index_definitions},
};
use std::{
    iter::empty,
    ops::{Bound, RangeInclusive},
    sync::{Arc, OnceLock},
};
use tollgate_schema::{
    catalog::{TableDef, TableId},
    row::{RowBuf, RowRef},
};

/// An iterator that borrows the rows in memory and yields those on disk as [`RowCow::Computed`].
pub type RowStream<'a> = Box<dyn Iterator<Item = RowCow<'a>> + 'a>;

/// The size of the batches in which [`TableReader::visit`] passes disk rows.
const BATCH_BYTES: usize = 8 << 10;

/// The encoded keys of a history table's rows in memory, in order, each with its newest chunk.
#[derive(Debug, Default)]
pub(super) struct Heads(pub(super) Vec<(Box<[u8]>, ChunkId)>);

impl Heads {
    fn new(pages: TablePages<'_>, key: &[KeyColumn]) -> Heads {
        let Pages::History(pages, _) = pages.0 else { return Heads::default() };
        let key_of = |head| key::of_row(pages.row(&pages.chunk(head).rows[..pages.row_width()]), key);
        let mut heads: Vec<(Box<[u8]>, _)> =
            pages.heads().into_iter().map(|head| (key_of(head).into(), head)).collect();
        heads.sort_unstable_by(|(left, _), (right, _)| left.cmp(right));
        Heads(heads)
    }

    pub(super) fn rows<'a>(&self, pages: TablePages<'a>, key: &[u8]) -> MemoryHistory<'a> {
        let found = self.0.binary_search_by(|(other, _)| (**other).cmp(key));
        pages.chain(found.map_or(NO_CHUNK, |index| self.0[index].1))
    }
}

impl<'a> TablePages<'a> {
    pub(super) fn chain(self, head: ChunkId) -> MemoryHistory<'a> {
        let Pages::History(pages, time) = self.0 else { panic!("expected a history table") };
        MemoryHistory::new(pages, head, time)
    }
}

/// The part of a read snapshot that supplements one table's rows in memory.
#[derive(Debug, Default)]
pub(crate) struct FrozenTier {
    pub(crate) generation: Generation,
    pub(crate) disk: Option<Box<DiskRows>>,
    /// Lookup structures for the rows in memory, built on first use.
    heads: OnceLock<Arc<Heads>>,
    ids: OnceLock<IdTable>,
}

impl FrozenTier {
    /// Returns a copy for another snapshot of the same rows.
    pub(crate) fn share(&self) -> FrozenTier {
        FrozenTier {
            generation: self.generation.clone(),
            disk: self.disk.as_deref().map(DiskRows::freeze),
            ..FrozenTier::default()
        }
    }

    pub(crate) fn new(table: &Table) -> FrozenTier {
        let disk = table.disk.as_deref().map(DiskRows::freeze);
        FrozenTier {
            generation: table.generation.clone(),
            disk,
            heads: OnceLock::new(),
            ids: OnceLock::new(),
        }
    }
}

/// Read access to the rows of one table in memory and on disk.
#[derive(Clone, Copy, Debug)]
pub struct TableReader<'a> {
    pub(super) definition: &'a TableDef,
    pub(crate) disk: Option<&'a DiskRows>,
    pub(crate) generation: &'a Generation,
    pages: TablePages<'a>,
    source: Source<'a>,
    /// The first and last time of the disk rows to read.
    times: (i64, i64),
}

#[derive(Clone, Copy, Debug)]
enum Source<'a> {
    Live(&'a Table),
    Frozen(&'a FrozenTier),
}

impl Store {
    /// Returns a reader for a table.
    ///
    /// # Panics
    ///
    /// Panics if `table` is a stream or view.
    pub fn reader(&self, table: TableId) -> TableReader<'_> {
        let definition = self.catalog.table(table);
        let table = self.table(table);
        let disk = table.disk.as_deref();
        let generation = &table.generation;
        TableReader {
            definition,
            disk,
            generation,
            pages: table.pages(),
            source: Source::Live(table),
            times: ALL_TIMES.into_inner(),
        }
    }

    /// Returns whether reading a table or view may read the disk. Returns `false` for a stream.
    #[inline]
    pub fn has_disk_rows(&self, table: TableId) -> bool {
        let source = if let Body::Runs(plan) = &self.table(table).body { plan.source } else { table };
        self.table(source).disk.is_some()
    }

    /// Like [`Store::scan`], but does not pin disk rows.
    pub fn stream_rows(&self, table: TableId) -> RowStream<'_> {
        if self.table(table).disk.is_some() { self.reader(table).scan() } else { self.scan(table) }
    }
}

impl ReadSnapshot {
    /// Returns a reader for a table.
    ///
    /// # Panics
    ///
    /// Panics if `table` is a stream or view, or was excluded by [`ReadSnapshot::narrow`].
    pub fn reader(&self, table: TableId) -> TableReader<'_> {
        let tier = &self.tiers[usize::from(table)];
        let pages = self.tables[usize::from(table)].pages();
        let disk = tier.disk.as_deref();
        let generation = &tier.generation;

        TableReader {
            definition: self.catalog.table(table),
            disk,
            generation,
            pages,
            source: Source::Frozen(tier),
            times: ALL_TIMES.into_inner(),
        }
    }

    /// Returns whether reading a table or view may read the disk. Returns `false` for a stream.
    pub fn has_disk_rows(&self, table: TableId) -> bool {
        let source =
            if let Contents::Runs(plan) = &self.tables[usize::from(table)] { plan.source } else { table };
        self.disk(source).is_some()
    }

    /// Like [`ReadSnapshot::scan`], but does not pin disk rows.
    pub fn stream_rows(&self, table: TableId) -> RowStream<'_> {
        if self.disk(table).is_some() { self.reader(table).scan() } else { self.scan(table) }
    }

    pub(crate) fn disk(&self, table: TableId) -> Option<&DiskRows> {
        self.tiers[usize::from(table)].disk.as_deref()
    }
}

/// Streams rows that are given newest first.
fn in_direction<'a>(rows: impl Iterator<Item = RowRef<'a>> + 'a, direction: Direction) -> RowStream<'a> {
    match direction {
        Direction::Backward => Box::new(rows.map(RowCow::Stored)),
        Direction::Forward => Box::new(Vec::from_iter(rows).into_iter().rev().map(RowCow::Stored)),
    }
}

impl<'a> TableReader<'a> {
    /// Returns the position of the column by which [`TableReader::prune`] skips files, if there is one.
    pub fn time_column(self) -> Option<usize> {
        Some(position_of(self.definition, &self.disk?.table.metadata.time?))
    }

    /// Makes scans omit the disk rows whose time column is outside `times`. NULL counts as `i64::MAX`. The
    /// rows in memory are unaffected, so the caller must still filter.
    pub fn prune(self, times: RangeInclusive<i64>) -> TableReader<'a> {
        TableReader { times: times.into_inner(), ..self }
    }

    fn times(self) -> RangeInclusive<i64> {
        self.times.0..=self.times.1
    }

    /// Returns whether an index covers all disk rows. If not, a range of it is read by scanning the table.
    pub fn is_index_built(self, index: usize) -> bool {
        self.disk.is_none_or(|disk| disk.is_indexed_by(&self.index_columns(index)))
    }

    fn index_columns(self, index: usize) -> Vec<KeyColumn> {
        match index_definitions(self.definition).nth(index) {
            Some((IndexKey::Columns(columns), _)) => key_columns(self.definition, columns),
            _ => panic!("{} has no index {index}", self.definition.name),
        }
    }

    /// Returns whether a row has expired since a snapshot of the same generation had it on disk.
    pub fn is_expired_disk_row(self, row: RowRef<'_>) -> bool {
        self.disk.is_some_and(|disk| disk.table.time_of(row) < disk.cutoff())
    }

    /// Returns the number of rows, regardless of pruning. See [`Store::count`] for its cost.
    pub fn count(self) -> u64 {
        self.pages.count() as u64 + self.disk.map_or(0, DiskRows::count)
    }

    /// Returns the rows that are in memory.
    pub fn memory_pages(self) -> TablePages<'a> {
        self.pages
    }

    /// Streams the rows that are in memory.
    pub fn memory_rows(self) -> RowStream<'a> {
        Box::new(self.pages.iter().map(RowCow::Stored))
    }

    /// Returns a function that streams the disk rows with an [encoded](crate::key) value in `column`. Returns
    /// `None` if the table has no disk rows, or if neither its key nor a built index starts with that column.
    pub fn disk_lookup(self, column: usize) -> Option<impl Fn(&[u8]) -> RowStream<'a>> {
        let disk = self.disk?;
        let indexes = index_definitions(self.definition).filter_map(|(key, _)| match key {
            IndexKey::Columns(columns) if columns.first() == Some(&column) => {
                Some(key_columns(self.definition, columns))
            }
            _ => None,
        });
        let mut paths = [key_columns(self.definition, &[column])].into_iter().chain(indexes);
        let columns = paths.find(|columns| disk.is_indexed_by(columns))?;

        Some(move |value: &[u8]| {
            let bounds = [Bound::Included(value); 2];
            disk.index_range(&columns, bounds, self.times(), Direction::Forward, Box::new(empty()))
        })
    }

    /// Streams the disk rows from `from` until before `to` in the order of an index.
    pub fn disk_range(self, index: usize, from: &[u8], to: &[u8]) -> RowStream<'a> {
        let Some(disk) = self.disk else { return Box::new(empty()) };
        let bounds = [Bound::Included(from), Bound::Excluded(to)];
        disk.index_range(
            &self.index_columns(index),
            bounds,
            self.times(),
            Direction::Forward,
            Box::new(empty()),
        )
    }

    /// Estimates the number of disk rows, regardless of pruning.
    pub fn estimated_disk_rows(self) -> u64 {
        self.disk.map_or(0, DiskRows::estimated_count)
    }

    /// Streams the rows that are on disk.
    pub fn disk_rows(self) -> RowStream<'a> {
        match self.disk {
            Some(disk) => disk.rows(KeyRange::default().within(self.times()), Direction::Forward),
            None => Box::new(empty()),
        }
    }

    fn key_columns(self) -> Vec<KeyColumn> {
        key_columns(self.definition, lookup_columns(self.definition))
    }

    pub(super) fn heads(self) -> Arc<Heads> {
        let build = || Arc::new(Heads::new(self.pages, &self.key_columns()));
        match self.source {
            // A live table can change between calls, so only a snapshot caches the result.
            Source::Live(_) => build(),
            Source::Frozen(tier) => tier.heads.get_or_init(build).clone(),
        }
    }

    fn scan(self) -> RowStream<'a> {
        self.rows(Direction::Backward)
    }

    /// Streams the rows of a virtual view over this table.
    pub(crate) fn runs(self, plan: &'a crate::view_plan::ViewPlan) -> RowStream<'a> {
        Box::new(Runs::new(plan, self.scan()).map(RowCow::Computed))
    }

    /// Streams all rows. A history table is ordered by key, time and insertion. The order of other tables is
    /// unspecified.
    pub fn rows(self, direction: Direction) -> RowStream<'a> {
        if let Pages::Rows(_) = self.pages.0 {
            return Box::new(self.disk_rows().chain(self.pages.iter().map(RowCow::Stored)));
        }

        let heads = self.heads();
        let keys = direction.apply(0..heads.0.len());
        let memory = keys.flat_map(move |key| in_direction(self.pages.chain(heads.0[key].1), direction));
        self.merge_history(Box::new(memory), KeyRange::default(), direction)
    }

    fn merge_history(self, memory: RowStream<'a>, range: KeyRange, direction: Direction) -> RowStream<'a> {
        let Some(disk) = self.disk else { return memory };
        merge(
            disk.rows(range.within(self.times()), direction),
            memory,
            disk.table.clustering.clone(),
            direction,
        )
    }

    /// Streams the rows of a history table that have an [encoded key](crate::key) and a timestamp in `times`.
    pub fn history(self, key: &[u8], times: RangeInclusive<i64>, direction: Direction) -> RowStream<'a> {
        let memory = match self.source {
            Source::Live(table) => {
                table.history().up_to(table.history().keying.probe_encoded(key), *times.end())
            }
            Source::Frozen(_) => self.heads().rows(self.pages, key).up_to(*times.end()),
        };

        let memory = in_direction(memory.take_from(*times.start()), direction);
        let Some(disk) = self.disk else { return memory };
        self.merge_history(memory, disk.table.history_range(key, times), direction)
    }

    /// Looks up a row by its [encoded](crate::key) primary key.
    pub fn get(self, key: &[u8]) -> Option<RowCow<'a>> {
        let Pages::Rows(pages) = self.pages.0 else { panic!("expected a keyed table") };
        let id = match self.source {
            Source::Live(table) => table.rows().find(table.rows().keying().probe_encoded(key)),
            Source::Frozen(tier) => {
                let columns = self.key_columns();
                // A snapshot shares the rows of its table, but not the hash table.
                let ids = tier.ids.get_or_init(|| {
                    let mut ids = IdTable::default();
                    for (id, row) in pages.iter() {
                        ids.insert(bytes_tag(&key::of_row(row, &columns)), id);
                    }
                    ids
                });

                ids.find(bytes_tag(key), |id| key::equals(pages.row(id), &columns, key))
            }
        };

        match id {
            Some(id) => Some(RowCow::Stored(pages.row(id))),
            None => self.disk?.get(key).map(RowCow::Computed),
        }
    }

    /// Streams the rows of [`Store::index_range`]. A read snapshot has no indexes in memory, so it examines
    /// all rows that are there.
    pub fn index_range(
        self,
        index: usize,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> RowStream<'a> {
        if let Source::Live(table) = self.source {
            return table.index_rows(&table.indexes[index], [from, to], self.times(), direction);
        }

        let columns = self.index_columns(index);
        let range = KeyRange::new(from, to);
        let order = [columns.clone(), history_columns(self.definition).unwrap_or_default()].concat();
        let memory: Vec<_> =
            self.pages.iter().filter(|row| range.contains(&key::of_row(*row, &columns))).collect();
        // The sort is stable, so a backward scan must reverse the rows first to reverse their ties.
        let memory = sorted(direction.apply(memory.into_iter()).map(RowCow::Stored), &order, direction);

        let Some(disk) = self.disk else { return memory };
        disk.index_range(&columns, [from, to], self.times(), direction, memory)
    }

    /// Visits all rows in batches, in unspecified order, stopping at the first error.
    #[allow(clippy::type_complexity, reason = "the visitor is a simple one-argument closure")]
    pub fn visit<E>(self, visit: &mut dyn FnMut(&mut Vec<RowRef<'_>>) -> Result<(), E>) -> Result<(), E> {
        let mut rows = self.disk_rows().peekable();
        let mut batch = Vec::new();
        let mut bytes = 0;

        while let Some(row) = rows.next() {
            bytes += image_bytes(row.row());
            batch.push(row);
            if bytes >= BATCH_BYTES || rows.peek().is_none() {
                visit(&mut batch.iter().map(RowCow::row).collect())?;
                batch.clear();
                bytes = 0;
            }
        }

        self.pages.visit(&mut |rows| visit(rows))
    }

    /// Returns whether the table was neither flushed nor rewritten since the committed snapshot `before`. If
    /// so, their memory pages can be compared, and disk rows can only have been deleted.
    pub fn is_same_generation(self, before: TableReader<'_>) -> bool {
        self.generation == before.generation
    }

    /// Returns the disk rows that were deleted or updated since `before`.
    ///
    /// # Panics
    ///
    /// Panics unless `before` has the [same generation](TableReader::is_same_generation).
    pub fn deleted_disk_rows(self, before: TableReader<'_>) -> Vec<RowBuf> {
        assert!(self.is_same_generation(before), "the table was flushed or rewritten");
        let Some((now, before)) = self.disk.zip(before.disk) else { return Vec::new() };
        now.tombstones.difference(&before.tombstones).map(|deleted| deleted.row(&now.table)).collect()
    }
}

impl Table {
    /// Streams the rows that are on disk.
    pub(crate) fn stream_disk_rows(&self) -> impl Iterator<Item = RowCow<'_>> {
        self.disk.iter().flat_map(|disk| disk.rows(KeyRange::default(), Direction::Forward))
    }

    /// Streams the rows of both tiers that lie between the bounds of an index.
    pub(crate) fn index_rows<'a>(
        &'a self,
        index: &'a Index,
        [from, to]: [Bound<&[u8]>; 2],
        disk_times: RangeInclusive<i64>,
        direction: Direction,
    ) -> RowStream<'a> {
        let memory: RowStream<'a> = if direction == Direction::Forward {
            Box::new(self.memory_range(index, from, to).map(RowCow::Stored))
        } else if index.is_clustering() {
            Box::new(index.clustered_rows(self.history(), from, to).into_iter().rev().map(RowCow::Stored))
        } else {
            let range = KeyRange::new(from, to);
            let entries =
                index.entries_before(range.to.as_deref()).take_while(move |entry| range.contains(entry));
            let rows = entries.flat_map(move |entry| {
                // An entry refers either to one row by its ID, or to any number of history rows.
                let row = index.row_id(entry).map(|id| self.rows().rows.pages.row(id));
                let history_rows = row.is_none().then(|| index.history_rows_rev(self.history(), entry));
                history_rows.into_iter().flatten().chain(row)
            });

            Box::new(rows.map(RowCow::Stored))
        };

        let Some(disk) = &self.disk else { return memory };
        disk.index_range(index.columns(), [from, to], disk_times, direction, memory)
    }
}
