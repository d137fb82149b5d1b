//! The oldest rows of a stream, on disk.
//!
//! They are in one tree, whose keys consist only of a time. That time is the row's offset, so a trim becomes
//! a cutoff, which drops whole files without reading them. No row is deleted otherwise, so there are
//! no tombstones.

use super::{
    Batch, Change, Direction, DiskError, DiskTree, DiskWriter, FlushOptions, Generation, Trees,
    block::image_bytes, disk_table::scan_tree, encode_time, format::KeyRange, table_writer::empty_tree,
    time_of_key,
};
use crate::{
    ReadSnapshot, Store,
    catalog_change::StoredTable,
    effect::split_row,
    read_snapshot::Contents,
    shape::Shape,
    stream::{StreamRows, pad_row, stream_row_hash},
    table::{Body, Table},
};
use std::{collections::BTreeMap, ops::Range, sync::Arc};
use tollgate_schema::{
    catalog::TableId,
    row::{Layout, RowBuf, RowRef, TAIL_NULL},
};

/// The number of consecutive offsets that share an entry of [`DiskStream::corrections`]. A digest reads at
/// most this many rows.
const CORRECTED_ROWS: u64 = 1 << 10;

/// The width that distinguishes a correction from an earlier layout in a snapshot section.
const CORRECTION_MARK: u64 = u64::MAX;

/// Consecutive rows of a stream as of one flush, without regard to later trims.
#[derive(Clone, Debug)]
pub(crate) struct DiskStream {
    pub(super) tree: Arc<dyn DiskTree>,
    shape: Shape,
    pub(crate) offsets: Range<u64>,
    /// The estimated size of the row images.
    bytes: u64,
    /// The sum of the hashes of all rows that were ever written to the tree.
    hash_sum: u64,
    /// The layouts of the rows that were written before the stream gained columns, oldest first.
    earlier: Vec<EarlierLayout>,
    /// The changes to the sum of the hashes in each range of offsets that has overwritten rows, by its start.
    /// Updating the sums in the tree instead would rewrite all later rows.
    corrections: BTreeMap<u64, u64>,
}

/// The layout of the disk rows before offset `end`, unless an earlier one covers them.
#[derive(Clone, Copy, Debug)]
struct EarlierLayout {
    end: u64,
    fixed_width: usize,
    tail_columns: usize,
}

/// A decoded entry of the tree.
pub(crate) struct DiskRow {
    pub(crate) offset: u64,
    pub(crate) timestamp_us: i64,
    pub(crate) row: RowBuf,
    /// The value of [`DiskStream::hash_sum`] before this row, which lets a digest skip the later rows.
    hash_sum: u64,
}

/// One stream's disk rows after a flush.
#[derive(Debug)]
pub(crate) struct FlushedStream {
    pub(crate) id: TableId,
    /// `None` if all disk rows have been trimmed.
    pub(crate) disk: Option<Arc<DiskStream>>,
    pub(super) rows_written: u64,
    /// The stream as it was flushed.
    rows: StreamRows,
    generation: Generation,
}

impl DiskStream {
    /// Opens the rows that a snapshot section describes. Returns `None` if it is malformed or has no tree.
    pub(crate) fn open(id: TableId, shape: &Shape, section: &[u8], trees: &Trees) -> Option<DiskStream> {
        let (&[first, end, bytes, hash_sum, ref entries @ ..], []) = section.as_chunks() else { return None };
        let (entries, []) = entries.as_chunks::<3>() else { return None };
        let [first, end, bytes, hash_sum] = [first, end, bytes, hash_sum].map(u64::from_le_bytes);
        let tree = trees.get(&(id, 0))?.clone();

        let mut earlier = Vec::new();
        let mut corrections = BTreeMap::new();
        for fields in entries {
            match fields.map(u64::from_le_bytes) {
                [start, CORRECTION_MARK, hash_change] => {
                    corrections.insert(start, hash_change);
                }
                [end, fixed_width, tail_columns] => earlier.push(EarlierLayout {
                    end,
                    fixed_width: fixed_width as usize,
                    tail_columns: tail_columns as usize,
                }),
            }
        }

        let is_narrower = |layout: &EarlierLayout| {
            layout.fixed_width <= shape.layout.fixed_width && layout.tail_columns <= shape.layout.tail_columns
        };

        let is_valid = first < end && earlier.iter().all(is_narrower);
        is_valid.then(|| DiskStream {
            tree,
            shape: shape.clone(),
            offsets: first..end,
            bytes,
            hash_sum,
            earlier,
            corrections,
        })
    }

    /// Returns the snapshot section that describes the rows.
    pub(crate) fn section(&self, id: TableId) -> Vec<u8> {
        let fields = [self.offsets.start, self.offsets.end, self.bytes, self.hash_sum].map(u64::to_le_bytes);
        let mut section = [&id.to_le_bytes()[..], fields.as_flattened()].concat();
        for layout in &self.earlier {
            let fields = [layout.end, layout.fixed_width as u64, layout.tail_columns as u64];
            section.extend_from_slice(fields.map(u64::to_le_bytes).as_flattened());
        }
        for (start, hash_change) in &self.corrections {
            let fields = [*start, CORRECTION_MARK, *hash_change];
            section.extend_from_slice(fields.map(u64::to_le_bytes).as_flattened());
        }

        section
    }

    /// Returns the same rows for a stream that has gained columns.
    pub(crate) fn with_added_columns(&self, shape: &Shape) -> DiskStream {
        let Layout { fixed_width, tail_columns, .. } = self.shape.layout;
        let mut disk = DiskStream { shape: shape.clone(), ..self.clone() };
        disk.earlier.push(EarlierLayout { end: self.offsets.end, fixed_width, tail_columns });
        disk
    }

    /// Iterates over the rows starting at offset `from`. Raises a [`DiskError`] instead of skipping a row.
    pub(crate) fn read(&self, from: u64) -> impl Iterator<Item = DiskRow> {
        let mut entries = None;
        (from..self.offsets.end).map(move |offset| {
            let entries = entries.get_or_insert_with(|| {
                let range = KeyRange { from: encode_time(from as i64).to_vec(), ..KeyRange::default() };
                scan_tree(&*self.tree, &range, Direction::Forward, move |key, value| self.decode(key, value))
            });

            let entry = entries.next().flatten().filter(|entry| entry.offset == offset);
            entry.unwrap_or_else(|| DiskError(format!("stream row {offset} is missing or corrupt")).raise())
        })
    }

    fn decode(&self, key: &[u8], value: &[u8]) -> Option<DiskRow> {
        let (timestamp_us, rest) = value.split_first_chunk()?;
        let (hash_sum, image) = rest.split_first_chunk()?;
        let offset = time_of_key(key) as u64;

        let mut padded = RowBuf::default();
        let padded_image;
        let image = match self.earlier.iter().find(|layout| offset < layout.end) {
            Some(layout) => {
                let (fixed, tail) = image.split_at_checked(layout.fixed_width)?;
                pad_row(&self.shape, RowRef { fixed, tail }, layout.tail_columns, &mut padded);
                padded_image = [padded.fixed, padded.tail].concat();
                &padded_image
            }
            None => image,
        };
        let (row, rest) = split_row(&self.shape, image).ok()?;

        rest.is_empty().then(|| DiskRow {
            offset,
            timestamp_us: i64::from_le_bytes(*timestamp_us),
            row: row.to_buf(),
            hash_sum: u64::from_le_bytes(*hash_sum),
        })
    }

    /// Returns the sum of the hashes of the rows starting at offset `from`. Reads few rows.
    pub(crate) fn digest(&self, from: u64) -> u64 {
        // A correction does not say which of its rows precede `from`, so hash the rest of that range.
        let start = range_start(from);
        let unread = if self.corrections.contains_key(&start) { start + CORRECTED_ROWS } else { from };

        let mut rows = self.read(from);
        let hashed = rows.by_ref().take((unread - from) as usize);
        let hashes = hashed.map(|entry| stream_row_hash(&self.shape, entry.row.as_ref()));
        let mut sum = hashes.fold(0, u64::wrapping_add);

        if let Some(first) = rows.next() {
            sum = sum.wrapping_add(self.hash_sum.wrapping_sub(first.hash_sum));
        }
        self.corrections.range(unread..).map(|(_, hash_change)| *hash_change).fold(sum, u64::wrapping_add)
    }

    /// Returns the number and the estimated size of the rows starting at offset `from`.
    pub(crate) fn size(&self, from: u64) -> (u64, u64) {
        let rows = self.offsets.end.saturating_sub(from);
        let all_rows = self.offsets.end - self.offsets.start;
        (rows, (u128::from(self.bytes) * u128::from(rows) / u128::from(all_rows)) as u64)
    }

    /// Returns the estimated size of the rows before offset `first`.
    pub(crate) fn trimmed_bytes(&self, first: u64) -> u64 {
        self.bytes - self.size(first).1
    }

    /// Writes the rows of `stream` that were overwritten since the last flush, in batches of about
    /// `batch_bytes`.
    fn patch(
        &mut self,
        stream: &StreamRows,
        batch_bytes: usize,
        writer: &mut dyn DiskWriter,
    ) -> Result<(), DiskError> {
        let mut batch = Batch::default();
        let mut patches = stream.patches().iter(self.offsets.start).peekable();
        while let Some((offset, patch)) = patches.next() {
            // A digest needs the stored sum only for the first row of a corrected range.
            let hash_sum = match offset % CORRECTED_ROWS {
                0 => self.read(offset).next().expect("a patch replaces a disk row").hash_sum,
                _ => 0,
            };

            let mut row = patch.row.as_ref();
            if let Some(layout) = self.earlier.iter().find(|layout| offset < layout.end) {
                // Readers expect the layout of this offset. The later columns are still NULL.
                let added = self.shape.layout.tail_columns - layout.tail_columns;
                row.fixed = &row.fixed[..layout.fixed_width];
                row.tail = &row.tail[..row.tail.len() - added * size_of_val(&TAIL_NULL)];
            }

            let header = [patch.timestamp_us.to_le_bytes(), hash_sum.to_le_bytes()];
            let value = [header.as_flattened(), row.fixed, row.tail];
            let key = encode_time(offset as i64);
            batch.push(Change { key: &key, prefix_len: 0, value: Some(&value.concat()) });

            let correction = self.corrections.entry(range_start(offset)).or_default();
            *correction = correction.wrapping_add(patch.hash_change);

            if batch.bytes() >= batch_bytes || patches.peek().is_none() {
                self.tree = writer.write(Some(&self.tree), i64::MIN, &std::mem::take(&mut batch))?;
            }
        }

        Ok(())
    }

    /// Appends the movable rows of `stream`, in batches of about `batch_bytes`.
    fn extend(
        &mut self,
        stream: &StreamRows,
        batch_bytes: usize,
        writer: &mut dyn DiskWriter,
    ) -> Result<(), DiskError> {
        let offsets = stream.movable();
        assert_eq!(offsets.start, self.offsets.end, "the offsets on disk are consecutive");

        let mut batch = Batch::default();
        let mut value = Vec::new();
        for offset in offsets.clone() {
            let (timestamp_us, row) = stream.get(offset);
            value.clear();
            for part in [&timestamp_us.to_le_bytes()[..], &self.hash_sum.to_le_bytes(), row.fixed, row.tail] {
                value.extend_from_slice(part);
            }

            batch.push(Change { key: &encode_time(offset as i64), prefix_len: 0, value: Some(&value) });
            self.offsets.end += 1;
            self.bytes += image_bytes(row) as u64;
            self.hash_sum = self.hash_sum.wrapping_add(stream_row_hash(&self.shape, row));

            if batch.bytes() >= batch_bytes || self.offsets.end == offsets.end {
                self.tree = writer.write(Some(&self.tree), i64::MIN, &std::mem::take(&mut batch))?;
            }
        }

        Ok(())
    }
}

/// Returns the key of an offset in [`DiskStream::corrections`].
fn range_start(offset: u64) -> u64 {
    offset - offset % CORRECTED_ROWS
}

fn is_moving(id: TableId, stream: &StreamRows, options: FlushOptions<'_>) -> bool {
    options.tables.contains(&id) && stream.movable_bytes() >= options.bytes_min.max(1)
}

impl ReadSnapshot {
    /// Returns the streams that have disk rows or are due to move to disk.
    pub(super) fn streams_to_flush(&self, options: FlushOptions<'_>) -> Vec<TableId> {
        let is_flushed = |id: &TableId| match &self.tables[usize::from(*id)] {
            Contents::Stream(stream) => stream.disk().is_some() || is_moving(*id, stream, options),
            _ => false,
        };
        (0..self.tables.len() as TableId).filter(is_flushed).collect()
    }

    /// Drops a stream's trimmed rows from disk, and moves its newer rows there if `options` selects it.
    pub(super) fn flush_stream(
        &self,
        id: TableId,
        options: FlushOptions<'_>,
        writer: &mut dyn DiskWriter,
    ) -> Result<FlushedStream, DiskError> {
        let stream = self.stream(id);
        let (first, _) = stream.bounds();
        let shape = self.shapes[usize::from(id)].clone();
        let mut disk = match stream.disk().filter(|base| first < base.offsets.end) {
            Some(base) => DiskStream {
                tree: writer.write(Some(&base.tree), first as i64, &Batch::default())?,
                shape,
                offsets: first..base.offsets.end,
                bytes: base.size(first).1,
                hash_sum: base.hash_sum,
                earlier: base.earlier.iter().filter(|layout| first < layout.end).copied().collect(),
                corrections: base.corrections.clone().split_off(&range_start(first)),
            },
            None => DiskStream {
                tree: empty_tree(writer)?,
                shape,
                offsets: first..first,
                bytes: 0,
                hash_sum: 0,
                earlier: Vec::new(),
                corrections: BTreeMap::new(),
            },
        };

        disk.patch(stream, options.cache.sort_bytes(), writer)?;

        let old_end = disk.offsets.end;
        if is_moving(id, stream, options) {
            disk.extend(stream, options.cache.sort_bytes(), writer)?;
        }

        Ok(FlushedStream {
            id,
            rows_written: disk.offsets.end - old_end,
            rows: stream.freeze(),
            disk: (!disk.offsets.is_empty()).then(|| Arc::new(disk)),
            generation: self.tiers[usize::from(id)].generation.clone(),
        })
    }
}

impl Store {
    /// Implements [`Store::install`] for a stream. Undo records refer to offsets, so they remain valid.
    pub(super) fn install_stream(&mut self, flushed: FlushedStream) -> bool {
        let id = flushed.id;
        let current = self.tables.get(usize::from(id)).filter(|table| table.generation == flushed.generation);
        let Some(current) = current else { return false };

        let shape = &self.shapes[usize::from(id)];
        let mut new = Table::new(&self.catalog, id, shape);
        *new.stream_mut() = current.stream().with_disk(flushed.disk, &flushed.rows, shape);

        let table = self.swap_table(id, new);
        self.replaced.push(StoredTable { table, view: None });
        true
    }

    pub(crate) fn streams(&self) -> impl Iterator<Item = &StreamRows> {
        self.tables.iter().filter_map(|table| match &table.body {
            Body::Stream(stream) => Some(stream),
            _ => None,
        })
    }

    /// Returns the memory that a flush of all streams would free.
    pub fn flushable_stream_bytes(&self) -> u64 {
        self.streams().map(|stream| stream.movable_bytes() + stream.patches().allocated_bytes()).sum()
    }
}
