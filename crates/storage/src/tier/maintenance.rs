//! The batches that precede a flush in rare cases: repairs, index changes and the removal of dropped columns.
//! Each streams over a table's disk rows with bounded memory.

use super::{
    Direction::Forward,
    DiskError, DiskTable, DiskView, DiskWriter, Put,
    disk_table::{is_same, scan_view},
    format::{COLUMNS_BYTES_MAX, DiskIndex, FIRST_INDEX, KeyRange, ROWS, STAMP, Space, disk_key},
};
use crate::{
    Store,
    id_table::bytes_hash,
    key::{self, KeyColumn},
    shape::key_columns,
};
use std::ops::Range;
use tollgate_schema::{
    catalog::{TableDef, TableId},
    row::RowRef,
};

/// The number of layout versions at which all rows are converted to the current one.
const UPGRADES_MAX: usize = 64;

impl DiskTable {
    /// Returns the columns of the indexes that need entries on disk.
    fn wanted_indexes(&self, definition: &TableDef) -> Vec<Vec<KeyColumn>> {
        let declared = definition.indexes.iter().map(|index| key_columns(definition, &index.columns));
        let wanted = declared.chain(self.expiry_column(definition).map(|column| vec![column]));
        wanted.filter(|columns| !self.is_ordered_by(columns)).collect()
    }
}

impl Store {
    /// Returns whether a new index or TTL has no entries on disk yet. Until the next flush builds them, each
    /// lookup reads all disk rows of the table.
    pub fn has_unbuilt_indexes(&self) -> bool {
        self.tables.iter().filter_map(|table| Some(&table.disk.as_ref()?.table)).any(|table| {
            table
                .wanted_indexes(self.catalog.table(table.id))
                .iter()
                .any(|columns| table.index(columns).is_none())
        })
    }
}

/// A [`DiskWriter`] that counts deletes, and does not let failed reads unwind through the writer.
pub(super) struct Output<'w> {
    pub(super) writer: &'w mut dyn DiskWriter,
    pub(super) deleted: u64,
}

impl Output<'_> {
    pub(super) fn write(
        &mut self,
        mut fill: impl FnMut(Put<'_>) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        self.writer.write(&mut |put| {
            DiskError::catch(|| {
                fill(&mut |key, value| {
                    if value.is_none() {
                        self.deleted += 1;
                    }
                    put(key, value)
                })
            })?
        })
    }

    /// Writes a batch for one table and updates its stamp.
    fn write_table(
        &mut self,
        table: &mut DiskTable,
        mut fill: impl FnMut(&mut TableBatch<'_>) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        self.write(|put| {
            let mut batch = TableBatch::new(table, put);
            fill(&mut batch)?;
            table.metadata.stamp = batch.finish()?;
            Ok(())
        })
    }

    /// Makes the entries of `tables` equal to those in `wanted`, or deletes them if it is `None`. This
    /// removes dropped tables, and reverts flushes that were never installed.
    pub(super) fn repair(
        &mut self,
        tables: Range<TableId>,
        actual: &dyn DiskView,
        wanted: Option<&dyn DiskView>,
    ) -> Result<(), DiskError> {
        let from = tables.start.to_be_bytes();
        let to = tables.end.to_be_bytes();
        let entries =
            |view| scan_view(view, [&from, &to], Forward, |key, value| (key.to_vec(), value.to_vec()));
        let mut actual = entries(actual).peekable();
        if wanted.is_none() && actual.peek().is_none() {
            return Ok(());
        }

        // Merge the two sorted scans, and write only the differences.
        self.write(|put| {
            for (key, value) in wanted.into_iter().flat_map(entries) {
                while let Some((extra, _)) = actual.next_if(|(other, _)| *other < key) {
                    put(&extra, None)?;
                }

                if actual.next_if(|(other, _)| *other == key).is_none_or(|(_, other)| other != value) {
                    put(&key, Some(&value))?;
                }
            }

            actual.try_for_each(|(extra, _)| put(&extra, None))
        })
    }

    /// Brings the indexes and row layouts on disk up to date with the table's definition.
    pub(super) fn maintain(&mut self, table: &mut DiskTable, definition: &TableDef) -> Result<(), DiskError> {
        let old = table.clone();
        let all = KeyRange::default();
        let wanted = old.wanted_indexes(definition);
        let is_wanted = |index: &DiskIndex| wanted.iter().any(|columns| is_same(columns, &index.columns));

        // Delete both keyspaces of each dropped index: its entries and its overflow list.
        for index in old.metadata.indexes.iter().filter(|index| !is_wanted(index)) {
            self.write_table(table, |batch| {
                for space in [index.space, index.space + 1] {
                    for written in old.scan(space, &all, Forward, |key, _| batch.put(space, key, None)) {
                        written?;
                    }
                }
                Ok(())
            })?;
        }

        table.metadata.indexes.retain(is_wanted);
        for columns in wanted {
            if table.index(&columns).is_none() {
                self.build_index(table, &old, columns)?;
            }
        }

        // The values of a dropped column may be personal data, so they must not stay on disk.
        let upgrades = &old.metadata.upgrades;
        if upgrades.len() >= UPGRADES_MAX || upgrades.iter().any(|upgrade| upgrade.drops_columns) {
            let mut bytes = 0;
            // Clear these first, because the batch labels each row with the number of upgrades.
            table.metadata.upgrades.clear();
            self.write_table(table, |batch| {
                let convert = |locator: &[u8], value: &[u8]| {
                    let image = old.image(value);
                    bytes += image.len() as u64;
                    batch.put_row(locator, old.split(&image))
                };
                old.scan(ROWS, &all, Forward, convert).collect()
            })?;
            // The previous view still has rows whose layout versions no longer exist.
            table.view = self.writer.view()?;
            table.metadata.bytes = bytes;
        }

        Ok(())
    }

    fn build_index(
        &mut self,
        table: &mut DiskTable,
        old: &DiskTable,
        columns: Vec<KeyColumn>,
    ) -> Result<(), DiskError> {
        let is_free = |space: &Space| table.metadata.indexes.iter().all(|index| index.space != *space);
        let space = (FIRST_INDEX..STAMP - 1).step_by(2).find(is_free);
        let space = space.ok_or_else(|| DiskError(format!("table {} has too many indexes", table.id)))?;
        let mut index = DiskIndex { space, columns, has_overflow: false };

        if old.metadata.rows > 0 {
            let decode = |locator: &[u8], value: &[u8]| (locator.to_vec(), old.decode(value));
            let mut rows = old.scan(ROWS, &KeyRange::default(), Forward, decode).peekable();
            let mut entries = SortBuffer::default();
            while let Some((locator, row)) = rows.next() {
                entries.push_index_entry(&mut index, &locator, row.as_ref(), Some(&[]));
                // Keys must ascend only within a batch, so each full buffer is sorted and written separately.
                if entries.bytes.len() >= old.cache.shared.sort_bytes() || rows.peek().is_none() {
                    self.write_table(table, |batch| std::mem::take(&mut entries).write(batch))?;
                }
            }
        }

        table.metadata.indexes.push(index);
        Ok(())
    }
}

/// One table's part of a batch.
pub(super) struct TableBatch<'p> {
    table: TableId,
    layout_version: u16,
    stamp: u64,
    put: Put<'p>,
}

impl<'p> TableBatch<'p> {
    pub(super) fn new(table: &DiskTable, put: Put<'p>) -> TableBatch<'p> {
        let stamp = table.metadata.stamp;
        let layout_version = table.metadata.upgrades.len() as u16;
        TableBatch { table: table.id, layout_version, stamp, put }
    }

    pub(super) fn put(&mut self, space: Space, key: &[u8], value: Option<&[u8]>) -> Result<(), DiskError> {
        debug_assert_ne!(space, STAMP, "only `finish` writes the stamp");

        let key = disk_key(self.table, space, key);
        let hashes = [self.stamp, bytes_hash(&key), value.map_or(0, bytes_hash)];
        self.stamp = bytes_hash(hashes.map(u64::to_le_bytes).as_flattened());
        (self.put)(&key, value)
    }

    pub(super) fn put_row(&mut self, locator: &[u8], row: RowRef<'_>) -> Result<(), DiskError> {
        self.put(ROWS, locator, Some(&[&self.layout_version.to_le_bytes(), row.fixed, row.tail].concat()))
    }

    /// Writes the new stamp and returns it.
    pub(super) fn finish(self) -> Result<u64, DiskError> {
        // `STAMP` is the table's last keyspace, so the keys of the batch still ascend.
        (self.put)(&disk_key(self.table, STAMP, &[]), Some(&self.stamp.to_le_bytes()))?;
        Ok(self.stamp)
    }
}

/// Index entries that are collected in row order and written in key order.
#[derive(Default)]
pub(super) struct SortBuffer {
    bytes: Vec<u8>,
    entries: Vec<SortEntry>,
}

struct SortEntry {
    offset: usize,
    space: Space,
    key_len: u16,
    /// `None` for a delete.
    value_len: Option<u8>,
}

impl SortBuffer {
    pub(super) fn push(&mut self, space: Space, key: &[u8], value: Option<&[u8]>) {
        self.push_from(self.bytes.len(), space, key, value);
    }

    /// Adds an entry whose key consists of the bytes from `offset` on, followed by `key_end`.
    fn push_from(&mut self, offset: usize, space: Space, key_end: &[u8], value: Option<&[u8]>) {
        self.bytes.extend_from_slice(key_end);
        debug_assert!(self.bytes.len() - offset <= usize::from(u16::MAX), "long keys never reach the disk");
        debug_assert!(
            value.is_none_or(|value| value.len() <= usize::from(u8::MAX)),
            "a value is at most a timestamp"
        );
        let key_len = (self.bytes.len() - offset) as u16;
        let value_len = value.map(|value| value.len() as u8);

        self.bytes.extend_from_slice(value.unwrap_or_default());
        self.entries.push(SortEntry { offset, space, key_len, value_len });
    }

    pub(super) fn push_index_entry(
        &mut self,
        index: &mut DiskIndex,
        locator: &[u8],
        row: RowRef<'_>,
        value: Option<&[u8]>,
    ) {
        let offset = self.bytes.len();
        for column in index.columns.iter() {
            key::push_column(row, *column, &mut self.bytes);
        }

        let mut space = index.space;
        if self.bytes.len() - offset > COLUMNS_BYTES_MAX {
            // List only the locator, in the index's overflow keyspace.
            space += 1;
            self.bytes.truncate(offset);
            index.has_overflow = true;
        }

        self.push_from(offset, space, locator, value);
    }

    /// Writes the entries. If a key is both deleted and added, it is added.
    pub(super) fn write(mut self, batch: &mut TableBatch<'_>) -> Result<(), DiskError> {
        let key = |entry: &SortEntry| (entry.space, &self.bytes[entry.offset..][..entry.key_len.into()]);
        // An addition sorts before a delete of the same key, and deduplication keeps the first.
        self.entries.sort_unstable_by_key(|entry| (key(entry), entry.value_len.is_none()));
        self.entries.dedup_by_key(|entry| key(entry));

        for entry in &self.entries {
            let (key, rest) = self.bytes[entry.offset..].split_at(entry.key_len.into());
            batch.put(entry.space, key, entry.value_len.map(|len| &rest[..len.into()]))?;
        }
        Ok(())
    }
}
