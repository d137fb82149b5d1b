//! Stream storage. Rows have consecutive offsets, are appended at the end, and are trimmed from the front.
//! They are stored in copy-on-write chunks.

use crate::cow::{CowPages, Page};
use tollgate_schema::row::RowRef;

/// Rows per chunk.
const CHUNK_ROWS: u64 = 64;

/// The upper limit on offsets. Clients use signed 64-bit offsets.
pub(crate) const OFFSET_MAX: u64 = i64::MAX as u64;

const TIMESTAMP_BYTES: usize = 8;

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
    bounds: (u64, u64),
    from: u64,
    to: u64,
}

impl StreamSlice {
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
    /// The first offset that has not been freed.
    retained_from: u64,
    next: u64,
}

impl StreamRows {
    pub(crate) fn new(fixed_width: usize, first: u64) -> StreamRows {
        let chunks = CowPages::default();
        let base_chunk = first / CHUNK_ROWS;
        StreamRows { chunks, base_chunk, fixed_width, first, retained_from: first, next: first }
    }

    #[inline]
    fn page_of(&self, offset: u64) -> u32 {
        debug_assert!(offset / CHUNK_ROWS >= self.base_chunk, "the chunk of offset {offset} was freed");
        (offset / CHUNK_ROWS - self.base_chunk) as u32
    }

    pub(crate) fn freeze(&self) -> StreamRows {
        StreamRows { chunks: self.chunks.freeze(), ..*self }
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

    /// Removes the last row, undoing an append.
    pub(crate) fn pop(&mut self) {
        assert!(self.next > self.first, "the stream is empty");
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
    pub(crate) fn slice(&self, from: u64, before: u64, bytes: usize) -> StreamSlice {
        let from = from.max(self.first);
        let before = before.clamp(self.first, self.next);
        let mut chunks = Vec::new();
        let mut taken = 0;
        let mut to = from;

        while to < before && (taken < bytes || to == from) {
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

        StreamSlice { chunks, fixed_width: self.fixed_width, bounds: (self.first, before), from, to }
    }

    /// Returns the timestamp in microseconds and the row at `offset`, which must exist.
    fn get(&self, offset: u64) -> (i64, RowRef<'_>) {
        debug_assert!((self.first..self.next).contains(&offset), "offset {offset} is not visible");
        self.chunks.page(self.page_of(offset)).row(offset % CHUNK_ROWS, self.fixed_width)
    }

    /// Iterates over the rows starting at offset `from`.
    pub(crate) fn read(&self, from: u64) -> impl Iterator<Item = (u64, i64, RowRef<'_>)> {
        (from.max(self.first)..self.next).map(|offset| {
            let (timestamp_us, row) = self.get(offset);
            (offset, timestamp_us, row)
        })
    }

    pub(crate) fn last(&self) -> Option<RowRef<'_>> {
        (self.next > self.first).then(|| self.get(self.next - 1).1)
    }

    /// Sets the first visible offset. Hidden rows can be restored until [`StreamRows::free_before`] frees
    /// them.
    pub(crate) fn set_first(&mut self, first: u64) {
        assert!(
            (self.retained_from..=self.next).contains(&first),
            "offset {first} is outside the retained range"
        );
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
        let slice = stream.slice(0, end - 1, usize::MAX);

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

        assert_eq!(stream.slice(0, u64::MAX, 0).rows().map(|(offset, ..)| offset).collect::<Vec<_>>(), [150]);
        assert_eq!(stream.slice(u64::MAX, u64::MAX, 9).rows().len(), 0);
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
