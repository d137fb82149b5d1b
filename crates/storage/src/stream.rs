//! Stream storage. Rows have consecutive offsets, are appended at the end, and are trimmed from the front.
//! They are stored in copy-on-write chunks, until a flush moves them to a [`DiskStream`]. Only an erasure
//! overwrites a row.

use crate::{
    RowCow,
    cow::{CowPages, Page},
    digest::row_hash,
    shape::Shape,
    stream_patches::{Patch, Patches},
    tier::{DiskError, DiskStream},
};
use std::{ops::Range, sync::Arc};
use tollgate_schema::row::{Layout, RowBuf, RowRef, TAIL_NULL};

/// Rows per chunk.
const CHUNK_ROWS: u64 = 64;

/// The upper limit on offsets. Clients use signed 64-bit offsets.
pub(crate) const OFFSET_MAX: u64 = i64::MAX as u64;

const TIMESTAMP_BYTES: usize = 8;

/// The size at which a slice of disk rows ends. Unlike other slices, it needs memory of its own.
const DISK_SLICE_BYTES: usize = 1 << 20;

/// Hashes a stream row without its trailing NULLs. The sums of these hashes are stored on disk, and must not
/// change when the stream gains a column.
pub(crate) fn stream_row_hash(shape: &Shape, row: RowRef<'_>) -> u64 {
    let last_fixed = row.fixed.iter().zip(&shape.null_fixed).rposition(|(byte, null)| byte != null);
    let last_tail = row.tail.iter().rposition(|byte| *byte != TAIL_NULL as u8);
    let length = |last: Option<usize>| last.map_or(0, |last| last + 1);

    row_hash(RowRef { fixed: &row.fixed[..length(last_fixed)], tail: &row.tail[..length(last_tail)] })
}

/// Returns the amount by which a stream's digest changes when `new` replaces `old`.
pub(crate) fn hash_change(shape: &Shape, old: RowRef<'_>, new: RowRef<'_>) -> u64 {
    stream_row_hash(shape, new).wrapping_sub(stream_row_hash(shape, old))
}

/// Completes a row that has `tail_columns` values in its tail with NULLs for the later columns of `shape`.
pub(crate) fn pad_row(shape: &Shape, row: RowRef<'_>, tail_columns: usize, padded: &mut RowBuf) {
    padded.fixed.clear();
    padded.fixed.extend_from_slice(row.fixed);
    padded.fixed.extend_from_slice(&shape.null_fixed[row.fixed.len()..]);

    padded.tail.clear();
    padded.tail.extend_from_slice(row.tail);
    for _ in tail_columns..shape.layout.tail_columns {
        padded.tail.extend_from_slice(&TAIL_NULL.to_le_bytes());
    }
}

#[derive(Clone, Debug)]
struct Chunk {
    /// The timestamp and image of each row, concatenated.
    bytes: Vec<u8>,
    /// The end position of each row in `bytes`.
    ends: Vec<u32>,
    /// The number of unused leading positions, if the stream starts in the middle of this chunk.
    skipped: u32,
}

impl Chunk {
    /// Returns the bytes of the row at `position`, which is its offset modulo `CHUNK_ROWS`.
    fn entry(&self, position: u64) -> &[u8] {
        let index = position as usize - self.skipped as usize;
        let start = if index == 0 { 0 } else { self.ends[index - 1] };
        &self.bytes[start as usize..self.ends[index] as usize]
    }

    /// Replaces the image of the row at `position`, and keeps its timestamp.
    fn overwrite(&mut self, position: u64, row: RowRef<'_>) {
        let index = position as usize - self.skipped as usize;
        let end = self.ends[index] as usize;
        let start = end - self.entry(position).len() + TIMESTAMP_BYTES;
        self.bytes.splice(start..end, [row.fixed, row.tail].concat());

        let new_end = start + row.fixed.len() + row.tail.len();
        for later_end in &mut self.ends[index..] {
            *later_end = (*later_end as usize - end + new_end) as u32;
        }
    }

    /// Returns the timestamp in microseconds and the row at `position`.
    #[inline]
    fn row(&self, position: u64, fixed_width: usize) -> (i64, RowRef<'_>) {
        let (timestamp_us, image) =
            self.entry(position).split_first_chunk::<TIMESTAMP_BYTES>().expect("a row has a timestamp");
        let (fixed, tail) = image.split_at(fixed_width);
        (i64::from_le_bytes(*timestamp_us), RowRef { fixed, tail })
    }
}

/// An immutable snapshot of consecutive stream rows.
///
/// Taking a slice clones one pointer per 64 rows. The rows can then be processed on another thread without
/// blocking the partition.
#[derive(Debug)]
pub struct StreamSlice {
    chunks: Vec<Page<Chunk>>,
    fixed_width: usize,
    /// The number of columns that the stream had when the slice was taken.
    columns: usize,
    bounds: (u64, u64),
    from: u64,
    to: u64,
    loaded_bytes: usize,
}

/// A [`StreamSlice`] whose rows may still have to be read from disk.
#[derive(Debug)]
pub struct PendingSlice {
    slice: StreamSlice,
    /// The stream to read and the size limit, if the slice starts on disk.
    unread: Option<(StreamRows, usize)>,
}

impl PendingSlice {
    /// Returns whether [`PendingSlice::load`] blocks on the disk.
    pub fn is_on_disk(&self) -> bool {
        self.unread.is_some()
    }

    /// Returns the slice. One that starts on disk ends after about 1 MiB, even if more was requested.
    ///
    /// # Errors
    ///
    /// Fails if the rows on disk cannot be read.
    pub fn load(self) -> Result<StreamSlice, DiskError> {
        let Some((stream, bytes)) = self.unread else { return Ok(self.slice) };
        let StreamSlice { fixed_width, columns, bounds, from, .. } = self.slice;

        let mut copy = StreamRows::new(fixed_width, from);
        let mut loaded_bytes = 0;
        DiskError::catch(|| {
            for (_, timestamp_us, row) in stream.read(from).take((bounds.1 - from) as usize) {
                let row = row.row();
                copy.append(row, timestamp_us);
                loaded_bytes += TIMESTAMP_BYTES + row.fixed.len() + row.tail.len();
                if loaded_bytes >= bytes.min(DISK_SLICE_BYTES) {
                    break;
                }
            }
        })?;

        Ok(StreamSlice { bounds, loaded_bytes, ..copy.slice(columns, from, u64::MAX, usize::MAX).slice })
    }
}

impl StreamSlice {
    /// Returns whether the rows have this layout. A reader must check that, because a stream can gain columns
    /// at any time.
    pub fn has_layout(&self, layout: &Layout) -> bool {
        self.columns == layout.slots.len()
    }

    /// Returns the size of the rows if the slice was loaded from disk, and otherwise 0.
    pub fn loaded_bytes(&self) -> usize {
        self.loaded_bytes
    }

    /// Returns the stream's first offset and the requested end offset, clamped to the stream's range.
    pub fn bounds(&self) -> (u64, u64) {
        self.bounds
    }

    /// Iterates over the rows as `(offset, timestamp_us, row)`.
    pub fn rows(&self) -> impl ExactSizeIterator<Item = (u64, i64, RowRef<'_>)> {
        let first_chunk = self.from / CHUNK_ROWS;
        let count = (self.to - self.from) as usize;
        (0..count).map(move |index| {
            let offset = self.from + index as u64;
            let chunk = &self.chunks[(offset / CHUNK_ROWS - first_chunk) as usize];
            let (timestamp_us, row) = chunk.row(offset % CHUNK_ROWS, self.fixed_width);
            (offset, timestamp_us, row)
        })
    }
}

/// The rows of a stream, or a snapshot of them.
#[derive(Debug)]
pub(crate) struct StreamRows {
    chunks: CowPages<Chunk>,
    /// The number of the chunk stored as page 0. It advances as the stream is trimmed, so that a long-lived
    /// stream does not run out of 32-bit page numbers.
    base_chunk: u64,
    fixed_width: usize,
    /// The first offset that readers see.
    first: u64,
    /// The first offset in `chunks` that has not been freed.
    retained_from: u64,
    /// The rows before `retained_from`, some or all of which may have been trimmed.
    disk: Option<Arc<DiskStream>>,
    /// The disk rows that were overwritten since the last flush.
    patches: Patches,
    /// The number of overwrites in `chunks`, which tells an install whether to look for any.
    overwrites: u64,
    next: u64,
}

impl StreamRows {
    pub(crate) fn new(fixed_width: usize, first: u64) -> StreamRows {
        StreamRows {
            chunks: CowPages::default(),
            base_chunk: first / CHUNK_ROWS,
            fixed_width,
            first,
            retained_from: first,
            disk: None,
            patches: Patches::default(),
            overwrites: 0,
            next: first,
        }
    }

    /// Creates a stream that consists of rows on disk.
    pub(crate) fn open(fixed_width: usize, disk: DiskStream) -> StreamRows {
        let Range { start, end } = disk.offsets;
        StreamRows { first: start, disk: Some(Arc::new(disk)), ..StreamRows::new(fixed_width, end) }
    }

    pub(crate) fn disk(&self) -> Option<&DiskStream> {
        self.disk.as_deref()
    }

    pub(crate) fn patches(&self) -> &Patches {
        &self.patches
    }

    /// Returns the same stream with the `disk` rows that a flush of the snapshot `flushed` has produced, and
    /// with only the later rows in memory.
    pub(crate) fn with_disk(
        &self,
        disk: Option<Arc<DiskStream>>,
        flushed: &StreamRows,
        shape: &Shape,
    ) -> StreamRows {
        let end = disk.as_ref().map_or(0, |disk| disk.offsets.end);
        let mut patches = self.patches.since(&flushed.patches, flushed.first);
        if end <= self.retained_from {
            return StreamRows { disk, patches, ..self.freeze() };
        }

        // The flush has written the old version of any row that was overwritten after the snapshot.
        if self.overwrites != flushed.overwrites {
            for offset in self.retained_from.max(flushed.first)..end {
                let (timestamp_us, row) = self.get(offset);
                let (_, on_disk) = flushed.get(offset);
                if row != on_disk {
                    let hash_change = hash_change(shape, on_disk, row);
                    patches.add(offset, Patch { timestamp_us, row: row.to_buf(), hash_change });
                }
            }
        }

        // Sharing the chunks would retain the flushed rows of the first one, which can be large.
        assert!(end <= self.next, "flushed rows were rolled back");
        let mut later = StreamRows::new(self.fixed_width, end);
        for (timestamp_us, row) in (end..self.next).map(|offset| self.get(offset)) {
            later.append(row, timestamp_us);
        }

        StreamRows { first: self.first, disk, patches, ..later }
    }

    /// Returns the same rows with NULLs in the columns that `shape` adds to the layout `before`. Rows on disk
    /// stay as they are, and are completed when they are read.
    pub(crate) fn with_added_columns(&self, before: &Layout, shape: &Shape) -> StreamRows {
        let mut extended = StreamRows::new(shape.layout.fixed_width, self.retained_from);
        let mut padded = RowBuf::default();
        for (timestamp_us, row) in (self.retained_from..self.next).map(|offset| self.get(offset)) {
            pad_row(shape, row, before.tail_columns, &mut padded);
            extended.append(padded.as_ref(), timestamp_us);
        }

        let disk = self.disk().map(|disk| Arc::new(disk.with_added_columns(shape)));
        let patches = self.patches.padded(shape, before.tail_columns);
        StreamRows { first: self.first, disk, patches, ..extended }
    }

    /// Returns the offsets that a flush can move. The last row stays, because the next append may read it.
    pub(crate) fn movable(&self) -> Range<u64> {
        self.first.max(self.retained_from)..self.next.saturating_sub(1)
    }

    pub(crate) fn movable_bytes(&self) -> u64 {
        if self.movable().is_empty() { 0 } else { self.allocated_bytes() }
    }

    /// Returns the sum of the row hashes.
    pub(crate) fn digest(&self, shape: &Shape) -> u64 {
        let on_disk = self.disk().map_or(0, |disk| disk.digest(self.first));
        let hashes = self.read(self.retained_from).map(|(.., row)| stream_row_hash(shape, row.row()));
        let changes = self.patches.iter(self.first).map(|(_, patch)| patch.hash_change);
        hashes.chain(changes).fold(on_disk, u64::wrapping_add)
    }

    #[inline]
    fn page_of(&self, offset: u64) -> u32 {
        debug_assert!(offset / CHUNK_ROWS >= self.base_chunk, "the chunk of offset {offset} was freed");
        (offset / CHUNK_ROWS - self.base_chunk) as u32
    }

    pub(crate) fn freeze(&self) -> StreamRows {
        StreamRows {
            chunks: self.chunks.freeze(),
            disk: self.disk.clone(),
            patches: self.patches.clone(),
            ..*self
        }
    }

    pub(crate) fn bounds(&self) -> (u64, u64) {
        (self.first, self.next)
    }

    /// Appends a row and returns its offset, or `None` if offsets are exhausted.
    pub(crate) fn append(&mut self, row: RowRef<'_>, timestamp_us: i64) -> Option<u64> {
        let offset = self.next;
        if offset == OFFSET_MAX {
            return None;
        }

        let number = self.page_of(offset);
        if self.chunks.get(number).is_none() {
            // Size the chunk like the previous one, so that it rarely has to grow.
            let bytes = match number.checked_sub(1).and_then(|before| self.chunks.get(before)) {
                Some(before) => Vec::with_capacity(before.bytes.len() + before.bytes.len() / 16),
                None => Vec::new(),
            };
            let skipped = (offset % CHUNK_ROWS) as u32;
            self.chunks.set(number, Chunk { bytes, ends: Vec::with_capacity(CHUNK_ROWS as usize), skipped });
        }

        let chunk = self.chunks.page_mut(number);
        debug_assert_eq!(
            u64::from(chunk.skipped) + chunk.ends.len() as u64,
            offset % CHUNK_ROWS,
            "a chunk holds consecutive offsets"
        );

        chunk.bytes.extend_from_slice(&timestamp_us.to_le_bytes());
        chunk.bytes.extend_from_slice(row.fixed);
        chunk.bytes.extend_from_slice(row.tail);
        chunk.ends.push(chunk.bytes.len() as u32);
        self.next += 1;
        Some(offset)
    }

    /// Replaces a row that has not been trimmed. It does not read the disk.
    pub(crate) fn overwrite(&mut self, offset: u64, patch: Patch) {
        assert!((self.first..self.next).contains(&offset), "offset {offset} is not in the stream");
        if offset < self.retained_from {
            self.patches.add(offset, patch);
            return;
        }

        let number = self.page_of(offset);
        self.chunks.page_mut(number).overwrite(offset % CHUNK_ROWS, patch.row.as_ref());
        self.overwrites += 1;
    }

    /// Removes the last row, undoing an append.
    pub(crate) fn pop(&mut self) {
        assert!(self.next > self.first.max(self.retained_from), "the stream has no row in memory");
        self.next -= 1;

        let number = self.page_of(self.next);
        let chunk = self.chunks.page_mut(number);
        chunk.ends.pop();
        chunk.bytes.truncate(chunk.ends.last().map_or(0, |end| *end as usize));
        if chunk.ends.is_empty() {
            self.chunks.clear(number);
        }
    }

    /// Returns about `bytes` bytes of the rows in `from..before`, and at least one row if any is available.
    pub(crate) fn slice(&self, columns: usize, from: u64, before: u64, bytes: usize) -> PendingSlice {
        let from = from.max(self.first);
        let before = before.clamp(self.first, self.next);
        let unread = (from < before.min(self.retained_from)).then(|| (self.freeze(), bytes));
        let mut chunks = Vec::new();
        let mut taken = 0;
        let mut to = from;

        while unread.is_none() && to < before && (taken < bytes || to == from) {
            let chunk = self.chunks.share(self.page_of(to));
            let end = before.min((to / CHUNK_ROWS + 1) * CHUNK_ROWS);

            // Usually the whole chunk fits, so its rows need not be measured individually.
            if to.is_multiple_of(CHUNK_ROWS) && taken + chunk.bytes.len() < bytes {
                taken += chunk.bytes.len();
                to = end;
            }

            while to < end && (taken < bytes || to == from) {
                taken += chunk.entry(to % CHUNK_ROWS).len();
                to += 1;
            }

            chunks.push(chunk);
        }

        let bounds = (self.first, before);
        let slice =
            StreamSlice { chunks, fixed_width: self.fixed_width, columns, bounds, from, to, loaded_bytes: 0 };
        PendingSlice { slice, unread }
    }

    /// Returns the timestamp in microseconds and the row at `offset`, which must be in memory.
    pub(crate) fn get(&self, offset: u64) -> (i64, RowRef<'_>) {
        debug_assert!((self.retained_from..self.next).contains(&offset), "offset {offset} is not in memory");
        self.chunks.page(self.page_of(offset)).row(offset % CHUNK_ROWS, self.fixed_width)
    }

    /// Iterates over the rows starting at offset `from`.
    pub(crate) fn read(&self, from: u64) -> impl Iterator<Item = (u64, i64, RowCow<'_>)> {
        let from = from.max(self.first);
        let on_disk = self.disk().into_iter().flat_map(move |disk| disk.read(from));
        let in_memory = (from.max(self.retained_from)..self.next).map(|offset| {
            let (timestamp_us, row) = self.get(offset);
            (offset, timestamp_us, RowCow::Stored(row))
        });

        let on_disk = on_disk.map(|entry| {
            let patched = self.patches.get(entry.offset).map(|patch| RowCow::Stored(patch.row.as_ref()));
            (entry.offset, entry.timestamp_us, patched.unwrap_or(RowCow::Computed(entry.row)))
        });
        on_disk.chain(in_memory)
    }

    pub(crate) fn last(&self) -> Option<RowRef<'_>> {
        (self.next > self.first).then(|| self.get(self.next - 1).1)
    }

    /// Sets the first visible offset. Hidden rows can be restored until [`StreamRows::free_before`] frees
    /// them.
    pub(crate) fn set_first(&mut self, first: u64) {
        let adjacent = self.disk().filter(|disk| disk.offsets.end == self.retained_from);
        let oldest = adjacent.map_or(self.retained_from, |disk| disk.offsets.start);
        assert!((oldest..=self.next).contains(&first), "offset {first} is outside the retained range");
        self.first = first;
    }

    /// Frees the chunks that lie entirely below offset `before`.
    pub(crate) fn free_before(&mut self, before: u64) {
        assert!(before <= self.first, "cannot free up to offset {before}: earlier rows are still visible");

        let before = before.max(self.retained_from);
        for number in self.page_of(self.retained_from)..self.page_of(before) {
            self.chunks.clear(number);
        }

        // This renumbers the pages, so it must follow every use of the old numbers.
        self.base_chunk += self.chunks.drop_front(self.page_of(before));
        self.retained_from = before;
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        let chunk = |chunk: &Chunk| chunk.bytes.capacity() + chunk.ends.capacity() * size_of::<u32>();
        self.chunks.allocated_bytes() + self.chunks.iter().map(|(_, page)| chunk(page) as u64).sum::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slice_is_isolated_from_later_changes() {
        let row = |byte: u8| [byte; 4];
        let mut stream = StreamRows::new(4, 3);
        let append = |stream: &mut StreamRows, byte: u8| {
            stream.append(RowRef { fixed: &row(byte), tail: &[byte] }, i64::from(byte)).expect("an offset")
        };
        let mut end = 0;
        for byte in 0..200 {
            end = append(&mut stream, byte) + 1;
        }
        let slice = stream.slice(2, 0, end - 1, usize::MAX).slice;

        // Replace the last row, trim the front and append more rows.
        stream.pop();
        append(&mut stream, 250);
        stream.set_first(150);
        stream.free_before(150);
        for byte in 0..100 {
            append(&mut stream, byte);
        }
        assert_eq!(slice.bounds(), (3, end - 1));
        assert_eq!(slice.rows().len(), 199);

        for (index, (offset, timestamp_us, found)) in slice.rows().enumerate() {
            let byte = index as u8;
            assert_eq!((offset, timestamp_us), (index as u64 + 3, i64::from(byte)));
            assert_eq!((found.fixed, found.tail), (&row(byte)[..], &[byte][..]));
        }

        assert_eq!(
            stream.slice(2, 0, u64::MAX, 0).slice.rows().map(|(offset, ..)| offset).collect::<Vec<_>>(),
            [150]
        );
        assert_eq!(stream.slice(2, u64::MAX, u64::MAX, 9).slice.rows().len(), 0);
    }

    #[test]
    fn offsets_continue_beyond_32_bit_chunk_numbers() {
        let first = (CHUNK_ROWS << 32) - 20_001;
        let mut stream = StreamRows::new(8, first);
        for offset in first..first + 60_000 {
            assert_eq!(stream.append(RowRef { fixed: &offset.to_le_bytes(), tail: &[] }, 0), Some(offset));
            let oldest = first.max(offset - 100);
            stream.set_first(oldest);
            stream.free_before(oldest);
            assert_eq!(stream.get(oldest).1.fixed, oldest.to_le_bytes());
        }

        assert_eq!(stream.chunks.directories(), 1);
    }
}
