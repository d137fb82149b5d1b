//! Buffered writes to the trees of one table.

use super::{
    Batch, Change, DiskError, DiskTable, DiskTree, DiskWriter,
    block::image_bytes,
    format::{COLUMNS_BYTES_MAX, Metadata},
    time_of_key,
};
use crate::{digest::row_hash, key};
use std::sync::Arc;
use tollgate_schema::row::RowRef;

pub(super) fn empty_tree(writer: &mut dyn DiskWriter) -> Result<Arc<dyn DiskTree>, DiskError> {
    writer.write(None, i64::MIN, &Batch::default())
}

/// A builder for the next version of a table's metadata and trees.
pub(super) struct TableWriter<'a> {
    table: &'a DiskTable,
    metadata: Metadata,
    writer: &'a mut dyn DiskWriter,
    /// The cutoff for the existing rows, until it has been passed to the trees.
    cutoff: i64,
    /// The pending changes, in the order of [`Metadata::trees`].
    batches: Vec<Batch>,
    buffer: Vec<u8>,
}

impl<'a> TableWriter<'a> {
    /// Starts from the rows of `table` whose time is at least `cutoff`.
    pub(super) fn new(table: &'a DiskTable, cutoff: i64, writer: &'a mut dyn DiskWriter) -> TableWriter<'a> {
        let mut metadata = table.metadata.clone();
        metadata.bytes = metadata.bytes_of(metadata.histogram.rows_from(cutoff));
        metadata.histogram.expire(cutoff);

        let batches = metadata.trees().map(|_| Batch::default()).collect();
        TableWriter { table, metadata, writer, cutoff, batches, buffer: Vec::new() }
    }

    /// Adds a row and its index entries.
    pub(super) fn add(&mut self, locator: &[u8], row: RowRef<'_>) -> Result<(), DiskError> {
        let history_us = self.table.history_timestamp().map_or(i64::MAX, |column| column.read(row.fixed));
        self.metadata.histogram.add(time_of_key(locator), history_us, row_hash(row));
        self.metadata.bytes += image_bytes(row) as u64;
        self.metadata.row_bytes_max = self.metadata.row_bytes_max.max(image_bytes(row) as u64);

        self.put_row(locator, Some(row));
        self.put_entries(locator, row, Some(&[]))
    }

    /// Deletes a row and its index entries.
    pub(super) fn remove(&mut self, locator: &[u8], row: RowRef<'_>) -> Result<(), DiskError> {
        self.metadata.histogram.remove(time_of_key(locator), row_hash(row));
        self.metadata.bytes = self.metadata.bytes.saturating_sub(image_bytes(row) as u64);

        self.put_row(locator, None);
        self.put_entries(locator, row, None)
    }

    fn put_entries(
        &mut self,
        locator: &[u8],
        row: RowRef<'_>,
        value: Option<&[u8]>,
    ) -> Result<(), DiskError> {
        for index in 0..self.metadata.indexes.len() {
            self.put_entry(index, locator, row, value);
        }

        if self.is_full() { self.write() } else { Ok(()) }
    }

    pub(super) fn put_row(&mut self, locator: &[u8], row: Option<RowRef<'_>>) {
        let value = row.map(|row| {
            self.buffer.clear();
            self.buffer.extend_from_slice(&self.metadata.layout_version().to_le_bytes());
            self.buffer.extend_from_slice(row.fixed);
            self.buffer.extend_from_slice(row.tail);
            &self.buffer[..]
        });

        self.batches[0].push(Change { key: locator, prefix_len: self.table.prefix_len(locator), value });
    }

    pub(super) fn put_entry(
        &mut self,
        position: usize,
        locator: &[u8],
        row: RowRef<'_>,
        value: Option<&[u8]>,
    ) {
        let index = &self.metadata.indexes[position];
        let mut prefix_len = 0;

        self.buffer.clear();
        for (count, column) in (1..).zip(&index.columns) {
            key::push_column(row, *column, &mut self.buffer);
            if count == index.prefix_columns {
                prefix_len = self.buffer.len();
            }
        }

        let [entries, overflow, ..] = &mut self.batches[1 + 2 * position..] else {
            unreachable!("an index has two trees")
        };
        if self.buffer.len() > COLUMNS_BYTES_MAX {
            overflow.push(Change { key: locator, prefix_len: 0, value });
        } else {
            self.buffer.extend_from_slice(locator);
            entries.push(Change { key: &self.buffer, prefix_len, value });
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.batches.iter().map(Batch::bytes).sum::<usize>() >= self.table.cache.shared.sort_bytes()
    }

    fn write(&mut self) -> Result<(), DiskError> {
        // Later batches must not repeat the cutoff, because a new row may be older than it.
        let cutoff = std::mem::replace(&mut self.cutoff, i64::MIN);

        for (tree, batch) in self.metadata.trees_mut().zip(&mut self.batches) {
            let mut batch = std::mem::take(batch);
            if !batch.is_empty() || cutoff > i64::MIN {
                batch.sort();
                *tree = self.writer.write(Some(tree), cutoff, &batch)?;
            }
        }

        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Metadata, DiskError> {
        self.write()?;
        Ok(self.metadata)
    }
}
