//! Flushes, which write the memory rows and tombstones of a read snapshot to disk.
//!
//! A flush creates new trees and changes nothing, so one that is not installed can simply be dropped.

use super::{
    DiskError, DiskTable, DiskWriter, Generation, SegmentCache, TableReader, Trees,
    block::image_bytes,
    cache::TableCache,
    can_tier,
    disk_table::history_columns,
    format::{Metadata, Position},
    reader::Heads,
    segment::Segment,
    stream::FlushedStream,
    table_writer::{TableWriter, empty_tree},
    tombstones::Tombstones,
};
use crate::{
    ReadSnapshot,
    key::KeyColumn,
    pages::Pages,
    read_snapshot::{Contents, HistoryPages},
    shape::key_column,
};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_schema::{
    catalog::{TableDef, TableId},
    row::RowRef,
    types::Type,
};

/// The settings of a flush. A table that already has disk rows is always flushed.
#[derive(Clone, Copy, Debug)]
pub struct FlushOptions<'a> {
    /// The tables to move to disk. Those with an [obstacle](super::obstacle) are ignored.
    ///
    /// The rows of a stream move only in the flushes that list it here. A snapshot must be committed if it
    /// has such a stream, or one with disk rows.
    pub tables: &'a BTreeSet<TableId>,
    /// The total size of its rows at which a table is first moved to disk.
    pub bytes_min: u64,
    pub cache: &'a Arc<SegmentCache>,
}

/// The result of a flush, to be passed to [`Store::install`](crate::Store::install).
#[derive(Debug)]
pub struct Flush {
    pub rows_written: u64,
    pub(crate) tables: Vec<FlushedTable>,
    pub(crate) streams: Vec<FlushedStream>,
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
    /// Returns the trees that a snapshot of the flushed rows refers to.
    pub fn trees(&self) -> Trees {
        let mut trees = Trees::new();
        for FlushedTable { disk, .. } in &self.tables {
            trees.extend(
                (0..).zip(disk.metadata.trees()).map(|(position, tree)| ((disk.id, position), tree.clone())),
            );
        }

        for stream in &self.streams {
            trees.extend(stream.disk.as_ref().map(|disk| ((stream.id, 0), disk.tree.clone())));
        }

        trees
    }

    pub(crate) fn table(&self, table: TableId) -> Option<&FlushedTable> {
        self.tables.iter().find(|flushed| flushed.disk.id == table)
    }
}

impl ReadSnapshot {
    /// Returns whether any table or stream has disk rows or is due to move to disk.
    pub fn needs_flush(&self, options: FlushOptions<'_>) -> bool {
        (0..self.tables.len() as TableId).any(|table| self.is_flushed(table, options))
            || !self.streams_to_flush(options).is_empty()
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

    /// Writes the changes to this snapshot's tiered tables since their last installed flush.
    ///
    /// # Errors
    ///
    /// Fails if a write fails. The store is unaffected, and a later flush can succeed.
    pub fn flush(&self, options: FlushOptions<'_>, writer: &mut dyn DiskWriter) -> Result<Flush, DiskError> {
        DiskError::catch(|| self.flush_to(options, writer))?
    }

    fn flush_to(&self, options: FlushOptions<'_>, writer: &mut dyn DiskWriter) -> Result<Flush, DiskError> {
        let mut flush = Flush { rows_written: 0, tables: Vec::new(), streams: Vec::new() };

        for id in (0..self.tables.len() as TableId).filter(|id| self.is_flushed(*id, options)) {
            let reader = self.reader(id);
            let base = match reader.disk {
                Some(disk) => disk.table.clone(),
                None => {
                    let definition = reader.definition;
                    let metadata =
                        Metadata::new(empty_tree(writer)?, time_column(definition), order_column(definition));
                    Arc::new(DiskTable::new(id, definition, metadata, options.cache))
                }
            };

            let mut table = FlushedTable::new(&base, reader);
            table.disk.reconcile_indexes(&self.catalog, writer)?;
            flush.rows_written += table.write(writer)?;

            // An unreadable file, which the disk reports, postpones maintenance but must not keep rows in
            // memory.
            DiskError::catch(|| table.disk.maintain(writer)).unwrap_or(Ok(()))?;
            table.update_caches(&base);
            flush.tables.push(table);
        }

        for id in self.streams_to_flush(options) {
            let stream = self.flush_stream(id, options, writer)?;
            flush.rows_written += stream.rows_written;
            flush.streams.push(stream);
        }

        Ok(flush)
    }
}

/// Returns the column by which a table's files are pruned and expire. Without a TTL, it is the timestamp that
/// a later TTL is most likely to use.
fn time_column(table: &TableDef) -> Option<KeyColumn> {
    if let Some(ttl) = &table.ttl {
        return Some(key_column(table, ttl.column));
    }
    if let Some(columns) = history_columns(table) {
        return Some(columns[1]);
    }

    let indexed = table.indexes.iter().flat_map(|index| index.columns.iter().copied());
    let mut candidates = indexed.chain(0..table.columns.len()).map(|column| key_column(table, column));
    candidates.find(|column| column.column_type == Type::Timestamp)
}

/// Returns the column by which a keyed table is stored: that of its first index on a single timestamp, unless
/// the primary key starts with it. A scan in time order is then sequential.
fn order_column(table: &TableDef) -> Option<KeyColumn> {
    let primary_key = table.primary_key.as_ref()?;
    let mut single =
        table.indexes.iter().filter(|index| index.columns.len() == 1).map(|index| index.columns[0]);

    let column = single.find(|column| table.columns[*column].column_type == Type::Timestamp)?;
    (column != primary_key.columns[0]).then(|| key_column(table, column))
}

impl DiskTable {
    /// Returns the positions that the latest flush gives to rows of one key, oldest first. `rows` is newest
    /// first, and must have all or none of the flushed rows with each timestamp.
    pub(super) fn positions<'a>(
        &self,
        rows: impl Iterator<Item = RowRef<'a>>,
    ) -> Vec<(Position, RowRef<'a>)> {
        let flush = self.metadata.flushes;
        let timestamp = self.history_timestamp().expect("the table is a history");
        let rows = rows.filter(|row| self.accepts(*row));
        let mut rows = Vec::from_iter(
            rows.map(|row| (Position { time_us: timestamp.read(row.fixed), flush, ordinal: 0 }, row)),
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
    fn new(base: &DiskTable, reader: TableReader<'_>) -> FlushedTable {
        FlushedTable {
            disk: base.clone(),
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
        self.rows.pages().count() > 0 || self.tombstones.len() > 0 || self.tombstones.cutoff > i64::MIN
    }

    /// Writes the changes, and returns the number of rows written.
    fn write(&mut self, writer: &mut dyn DiskWriter) -> Result<u64, DiskError> {
        if !self.has_changes() {
            return Ok(0);
        }

        // The flush number is part of a history locator, so new rows sort after earlier ones with equal
        // times.
        self.disk.metadata.flushes += 1;
        let disk = &self.disk;
        let mut output = TableWriter::new(disk, self.tombstones.cutoff, writer);

        for deleted in self.tombstones.unexpired() {
            output.remove(deleted.locator(), deleted.row(disk).as_ref())?;
        }

        let pages = self.rows.pages();
        let mut written = 0;
        if let Contents::Rows(_) = self.rows {
            for row in pages.iter().filter(|row| disk.accepts(*row)) {
                output.add(&disk.locator(row), row)?;
                written += 1;
            }
        } else {
            for (key, head) in &self.heads.0 {
                for (position, row) in disk.positions(pages.chain(*head)) {
                    output.add(&position.locator(key, disk.time_of(row)), row)?;
                    written += 1;
                }
            }
        }

        self.disk.metadata = output.finish()?;
        self.has_long_keys = written < pages.count();
        Ok(written as u64)
    }

    /// Derives the resident rows and the cached segments of the new table from those of `base`.
    fn update_caches(&mut self, base: &DiskTable) {
        self.disk.absent_keys = Arc::default();

        let Some(old_resident) = &base.resident else { return };
        if !self.has_changes() && old_resident.block.bytes <= base.cache.shared.resident_bytes() {
            return;
        }

        self.disk.resident = Some(self.next_resident(base));
        self.disk.cache = TableCache::new(&base.cache.shared, true);

        // If the boundary has moved back, the old segments overlap the resident rows.
        let boundary = self.disk.resident().older_us;
        let Some(older_us) = boundary.filter(|_| boundary >= old_resident.older_us) else { return };

        // Each search continues from the previous one, because a hot key has many segments and many chunks.
        let mut previous: Option<(Arc<Segment>, _)> = None;
        for segment in base.cache.list() {
            // New rows follow all others with their timestamp, so only the last of its segments gets them.
            let is_partial = segment.to < Position::last(segment.to.time_us);
            let Some(to_us) = segment.to.time_us.checked_sub(i64::from(is_partial)) else { continue };
            let to_us = to_us.min(older_us);
            let flushed = match previous {
                Some((newer, rows)) if newer.key == segment.key => rows,
                _ => self.heads.rows(self.rows.pages(), &segment.key),
            };
            let flushed = flushed.up_to(to_us);
            previous = Some((segment.clone(), flushed));

            let evicted = old_resident.rows_of(&segment.key).up_to(to_us);
            let mut rows = self.disk.positions(flushed.take_from(segment.from.time_us));
            rows.extend(evicted.live_rows(&self.tombstones));
            self.disk.carry_over(&segment, &self.tombstones, rows);
        }
    }
}
