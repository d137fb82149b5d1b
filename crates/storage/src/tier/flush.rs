//! Flushes, which write the memory rows and tombstones of a read snapshot to disk.
//!
//! Rows are streamed from the snapshot's pages. Only their keys are sorted in memory, one table at a time.

use super::{
    DiskError, DiskTable, DiskView, DiskWriter, Generation, Put, SegmentCache, TableReader,
    cache::TableCache,
    expiry::{integer, null_of},
    format::{Metadata, PRIMARY, Position, ROWS, STAMP, disk_key},
    maintenance::{Output, SortBuffer, TableBatch},
    reader::Heads,
    segment::{Segment, image_bytes},
    tombstones::Tombstones,
};
use crate::{
    ReadSnapshot,
    digest::row_hash,
    key::{self, KeyColumn},
    pages::Pages,
    read_snapshot::{Contents, HistoryPages},
    shape::key_column,
    table::index_definitions,
    view_plan::ViewPlan,
};
use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId, TableKind, TableOrganization},
    row::RowRef,
    types::Type,
};

/// Returns whether a table can have rows on disk: it is a keyed or history table with no unique index and no
/// stored view.
pub fn can_tier(catalog: &Catalog, table: TableId) -> bool {
    let is_stored_view = |other: &TableDef| match &other.kind {
        TableKind::View(view) => view.source == table && !ViewPlan::is_virtual(catalog, view),
        _ => false,
    };
    let table = catalog.table(table);

    matches!(table.kind, TableKind::Table(TableOrganization::Keyed | TableOrganization::History { .. }))
        && index_definitions(table).all(|(_, unique)| unique.is_none())
        && !catalog.tables.iter().any(is_stored_view)
}

/// The settings of a flush. A table that already has disk rows is always flushed.
#[derive(Clone, Copy, Debug)]
pub struct FlushOptions<'a> {
    /// The tables to move to disk. Those that fail [`can_tier`] are ignored.
    pub tables: &'a BTreeSet<TableId>,
    /// The total size of its rows at which a table is first moved to disk.
    pub bytes_min: u64,
    pub cache: &'a Arc<SegmentCache>,
}

/// The result of a flush, to be passed to [`Store::install`](crate::Store::install).
#[derive(Debug)]
pub struct Flush {
    pub rows_written: u64,
    /// The number of deleted keys. Compaction frees their space.
    pub entries_deleted: u64,
    pub(crate) tables: Vec<FlushedTable>,
}

/// One table's disk rows after a flush, and the state that was flushed.
#[derive(Debug)]
pub(crate) struct FlushedTable {
    pub(crate) disk: DiskTable,
    /// Whether some rows stay in memory, because the disk does not [accept](DiskTable::accepts) them.
    pub(crate) has_long_keys: bool,
    pub(super) generation: Generation,
    pub(super) rows: Contents,
    pub(super) heads: Arc<Heads>,
    pub(super) tombstones: Tombstones,
}

impl Flush {
    pub(crate) fn table(&self, table: TableId) -> Option<&FlushedTable> {
        self.tables.iter().find(|flushed| flushed.disk.id == table)
    }
}

impl ReadSnapshot {
    /// Returns whether any table has disk rows or is due to move to disk.
    pub fn needs_flush(&self, options: FlushOptions<'_>) -> bool {
        (0..self.tables.len() as TableId).any(|table| self.is_flushed(table, options))
    }

    fn is_flushed(&self, table: TableId, options: FlushOptions<'_>) -> bool {
        if self.disk(table).is_some() {
            return true;
        }
        if !options.tables.contains(&table) || !can_tier(&self.catalog, table) {
            return false;
        }

        // The error only stops the visit once the table is known to be large enough.
        let mut bytes = 0;
        let mut add_until_large = |rows: &mut Vec<RowRef<'_>>| {
            bytes += rows.iter().map(|row| image_bytes(*row) as u64).sum::<u64>();
            if bytes < options.bytes_min.max(1) { Ok(()) } else { Err(()) }
        };
        self.reader(table).visit(&mut add_until_large).is_err()
    }

    /// Makes the disk hold exactly the rows of this snapshot's tiered tables.
    ///
    /// Normally this writes only the changes since the last installed flush. If the disk has any other
    /// contents, for example because a flush was not installed, the affected tables are first compared in
    /// full and repaired.
    ///
    /// # Errors
    ///
    /// Fails if a read or write fails. The store is unaffected, and a later flush can succeed.
    pub fn flush(&self, options: FlushOptions<'_>, writer: &mut dyn DiskWriter) -> Result<Flush, DiskError> {
        DiskError::catch(|| self.flush_to(options, Output { writer, deleted: 0 }))?
    }

    fn flush_to(&self, options: FlushOptions<'_>, mut output: Output<'_>) -> Result<Flush, DiskError> {
        let actual = output.writer.view()?;
        let count = self.tables.len() as TableId;
        let mut tables = Vec::new();
        for id in 0..count {
            let base = self.disk(id).map(|disk| &disk.table);
            let stamp = base.map(|base| base.metadata.stamp.to_le_bytes().to_vec());
            // A different stamp means that the disk has batches that this snapshot does not build on.
            if actual.get(&disk_key(id, STAMP, &[]))? != stamp {
                output.repair(id..id + 1, &*actual, base.map(|base| &*base.view))?;
            }

            if self.is_flushed(id, options) {
                let mut table = FlushedTable::new(id, self.reader(id), &actual, options.cache);
                output.maintain(&mut table.disk, self.catalog.table(id))?;
                tables.push(table);
            }
        }

        // Remove the entries of tables beyond the end of the catalog.
        output.repair(count..TableId::MAX, &*actual, None)?;

        let mut rows_written = 0;
        if tables.iter().any(FlushedTable::has_changes) {
            output.write(|put| {
                for table in tables.iter_mut().filter(|table| table.has_changes()) {
                    rows_written += table.write(self.catalog.table(table.disk.id), put)?;
                }
                Ok(())
            })?;
        }

        // Unchanged tables get the new view too, because maintenance may have written their indexes.
        let view = output.writer.view()?;
        for table in &mut tables {
            table.disk.view = view.clone();
            if table.has_changes() {
                table.carry_over_cache();
            }
        }

        Ok(Flush { rows_written, entries_deleted: output.deleted, tables })
    }
}

/// Returns the column by which a keyed table is stored: that of its first index on a single timestamp. New
/// rows are then appended instead of being scattered by their primary key.
fn order_column(table: &TableDef) -> Option<KeyColumn> {
    table.primary_key.as_ref()?;
    let single = table.indexes.iter().filter(|index| index.columns.len() == 1);
    single
        .map(|index| key_column(table, index.columns[0]))
        .find(|column| column.column_type == Type::Timestamp)
}

impl DiskTable {
    /// Returns the positions that the latest flush gives to rows of one key, oldest first. `rows` is newest
    /// first, and must have all or none of the flushed rows with each timestamp.
    pub(super) fn positions<'a>(
        &self,
        rows: impl Iterator<Item = RowRef<'a>>,
    ) -> Vec<(Position, RowRef<'a>)> {
        let flush = self.metadata.flushes;
        let time = self.clustering[1];
        let mut rows = Vec::from_iter(
            rows.map(|row| (Position { time_us: integer(row, time), flush, ordinal: 0 }, row)),
        );

        rows.reverse();
        debug_assert!(rows.is_sorted_by_key(|(position, _)| position.time_us), "the rows were newest first");
        for equals in rows.chunk_by_mut(|(left, _), (right, _)| left.time_us == right.time_us) {
            for ((position, _), ordinal) in equals.iter_mut().zip(0..) {
                position.ordinal = ordinal;
            }
        }

        rows
    }
}

impl FlushedTable {
    fn new(
        id: TableId,
        reader: TableReader<'_>,
        view: &Arc<dyn DiskView>,
        cache: &Arc<SegmentCache>,
    ) -> FlushedTable {
        let empty = || {
            let order = order_column(reader.definition);
            let metadata = Metadata { newest_us: i64::MIN, order, ..Metadata::default() };
            let table = DiskTable::new(id, reader.definition, metadata, view.clone(), cache);
            DiskTable { digest: Arc::new(0.into()), ..table }
        };

        FlushedTable {
            disk: reader.disk.map_or_else(empty, |disk| DiskTable::clone(&disk.table)),
            has_long_keys: false,
            generation: reader.generation.clone(),
            rows: match reader.memory_pages().0 {
                Pages::Rows(pages) => Contents::Rows(pages.freeze()),
                Pages::History(pages, time) => {
                    Contents::History(HistoryPages { pages: pages.freeze(), time })
                }
            },
            heads: reader.heads(),
            tombstones: reader.disk.map(|disk| disk.tombstones.clone()).unwrap_or_default(),
        }
    }

    fn has_changes(&self) -> bool {
        self.rows.pages().count() > 0 || self.tombstones.len() > 0
    }

    /// Visits the rows in memory with their locators, in locator order.
    fn visit_rows(
        &self,
        mut visit: impl FnMut(&[u8], RowRef<'_>) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        if let Contents::Rows(pages) = &self.rows {
            let locator = |row| key::of_row(row, &self.disk.clustering).into_boxed_slice();
            let mut rows: Vec<_> = pages.iter().map(|(id, row)| (locator(row), id)).collect();
            rows.sort_unstable();
            return rows.into_iter().try_for_each(|(locator, id)| visit(&locator, pages.row(id)));
        }

        for (key, head) in &self.heads.0 {
            for (position, row) in self.disk.positions(self.rows.pages().chain(*head)) {
                visit(&position.locator(key), row)?;
            }
        }
        Ok(())
    }

    /// Writes the table's part of the batch, and returns the number of rows written.
    fn write(&mut self, definition: &TableDef, put: Put<'_>) -> Result<u64, DiskError> {
        // The flush number is part of a history locator, so new rows sort after earlier ones with equal
        // times.
        self.disk.metadata.flushes += 1;
        let disk = &self.disk;
        let mut batch = TableBatch::new(disk, put);
        let mut changes =
            Changes { metadata: disk.metadata.clone(), digest: 0, entries: SortBuffer::default() };

        // A tombstone is only a locator. The row is needed to find its index entries and its hash.
        for locator in self.tombstones.iter() {
            changes.remove(locator, disk.row(locator).as_ref());
        }

        let expiry_column = disk.expiry_column(definition);
        let mut lowest = i64::MAX;
        let mut written = 0;

        // A batch needs ascending keys, so the tombstones are merged into the sorted rows.
        let mut deleted = self.tombstones.iter().peekable();
        self.visit_rows(|locator, row| {
            if !disk.accepts(row) {
                return Ok(());
            }

            while let Some(earlier) = deleted.next_if(|other| *other < locator) {
                batch.put(ROWS, earlier, None)?;
            }
            // A new row with the same locator overwrites the deleted one.
            deleted.next_if(|other| *other == locator);

            if let Some(column) = expiry_column.filter(|column| integer(row, *column) != null_of(*column)) {
                lowest = lowest.min(integer(row, column));
            }
            if let Contents::History(history) = &self.rows {
                changes.metadata.newest_us = changes.metadata.newest_us.max(history.time.read(row.fixed));
            }

            written += 1;
            changes.add(locator, row);
            batch.put_row(locator, row)
        })?;

        for locator in deleted {
            batch.put(ROWS, locator, None)?;
        }

        // The other keyspaces sort after `ROWS`, so their entries had to wait.
        changes.entries.write(&mut batch)?;

        // The old cell is shared with the previous version of the table, which is still being read.
        let digest = disk.digest.get().map(|digest| OnceLock::from(digest.wrapping_add(changes.digest)));
        self.disk.digest = Arc::new(digest.unwrap_or_default());
        self.disk.last_flush = Some((self.disk.metadata.stamp, lowest));
        self.disk.metadata = Metadata { stamp: batch.finish()?, ..changes.metadata };
        debug_assert!(written <= self.rows.pages().count(), "each row is written at most once");
        self.has_long_keys = written < self.rows.pages().count();
        Ok(written as u64)
    }

    /// Gives the new version of the table a cache with the same time ranges as that of the previous version.
    fn carry_over_cache(&mut self) {
        let new = TableCache::new(&self.disk.cache.shared);
        let old = std::mem::replace(&mut self.disk.cache, new);

        // Each search continues from the previous one, because a hot key has many segments and many chunks.
        let mut previous: Option<(Arc<Segment>, _)> = None;
        for segment in old.list() {
            let rows = match previous {
                Some((newer, rows)) if newer.key == segment.key => rows,
                _ => self.heads.rows(self.rows.pages(), &segment.key),
            };
            let rows = rows.up_to(segment.to_us);
            previous = Some((segment.clone(), rows));

            let rows = rows.take_from(segment.from_us).filter(|row| self.disk.accepts(*row));
            self.disk.carry_over(&segment, &self.tombstones, self.disk.positions(rows));
        }
    }
}

/// The changes that added and removed rows make to a table's metadata, digest and indexes.
struct Changes {
    metadata: Metadata,
    digest: u64,
    entries: SortBuffer,
}

impl Changes {
    fn add(&mut self, locator: &[u8], row: RowRef<'_>) {
        self.metadata.rows += 1;
        self.metadata.bytes += image_bytes(row) as u64;
        self.metadata.row_bytes_max = self.metadata.row_bytes_max.max(image_bytes(row) as u64);
        self.digest = self.digest.wrapping_add(row_hash(row));
        self.push_entries(locator, row, true);
    }

    fn remove(&mut self, locator: &[u8], row: RowRef<'_>) {
        self.metadata.rows -= 1;
        // The total is an estimate after a layout change, so it can be less than the rows' actual size.
        self.metadata.bytes = self.metadata.bytes.saturating_sub(image_bytes(row) as u64);
        self.digest = self.digest.wrapping_sub(row_hash(row));
        self.push_entries(locator, row, false);
    }

    fn push_entries(&mut self, locator: &[u8], row: RowRef<'_>, is_added: bool) {
        if self.metadata.order.is_some() {
            let (time, key) = locator.split_at(size_of::<i64>());
            self.entries.push(PRIMARY, key, is_added.then_some(time));
        }

        for index in &mut self.metadata.indexes {
            self.entries.push_index_entry(index, locator, row, is_added.then_some(&[]));
        }
    }
}
