//! Segments, the unit in which history rows are read from disk and cached.

use super::{
    Direction, DiskError, DiskTable, SegmentCache,
    format::{KeyRange, Position, ROWS},
    tombstones::Tombstones,
};
use crate::{
    cpu_cache::prefetch_lines,
    history::{TimeColumn, partition_point},
};
use smallvec::SmallVec;
use std::{
    ops::{Range, RangeInclusive},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tollgate_schema::row::{RowRef, Slot};

/// The estimated memory that the cache needs to list a segment.
const LISTING_BYTES: usize = 128;
/// A delete caches the rows with its key and timestamp if there are at least this many.
const CACHED_EQUALS_MIN: usize = 8;
/// The size of the newest rows of a run that a scan prefetches.
const PREFETCH_BYTES: usize = 1024;
/// Maximum number of segments that a flush caches in place of one. It bounds the share of a busy key.
const SPLIT_SEGMENTS_MAX: usize = 64;

/// All disk rows of one key in a time range, oldest first. An empty segment records that there are none.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) key: SmallVec<[u8; 24]>,
    pub(super) from_us: i64,
    /// The inclusive end of the time range.
    pub(super) to_us: i64,
    pub(super) is_referenced: AtomicBool,
    fixed_width: usize,
    time: TimeColumn,
    /// The timestamp of the last row, or `i64::MIN`.
    newest_us: i64,
    len: usize,
    /// The fixed parts of all rows, followed by their tails.
    images: Box<[u8]>,
    /// The offset of each tail in `images`, and the end of the last. Empty if the rows have no tails.
    tails: Box<[u32]>,
    /// The first index, flush and ordinal of each run of rows that have the same flush and ordinal.
    serials: Box<[[u32; 3]]>,
    cache: Arc<SegmentCache>,
}

impl Segment {
    fn new(
        table: &DiskTable,
        key: &[u8],
        times: RangeInclusive<i64>,
        rows: &[(Position, RowRef<'_>)],
    ) -> Arc<Segment> {
        let bytes = rows.iter().map(|(_, row)| image_bytes(*row)).sum();
        // Tail offsets have 32 bits, and rows with equal timestamps cannot be split across segments.
        if u32::try_from(bytes).is_err() {
            DiskError(format!("the rows of {} with one key and timestamp exceed 4 GiB", table.name)).raise();
        }

        let mut images = Vec::with_capacity(bytes);
        let mut tails = Vec::new();
        for (_, row) in rows.iter() {
            images.extend_from_slice(row.fixed);
        }

        if images.len() < bytes {
            tails.reserve_exact(rows.len() + 1);
            for (_, row) in rows {
                tails.push(images.len() as u32);
                images.extend_from_slice(row.tail);
            }
            tails.push(bytes as u32);
        }

        let serials =
            rows.iter().zip(0..).map(|((position, _), index)| [index, position.flush, position.ordinal]);
        let mut serials = Vec::from_iter(serials);
        serials.dedup_by_key(|[_, flush, ordinal]| (*flush, *ordinal));

        let Slot::Fixed { offset } = table.clustering[1].slot else {
            unreachable!("a timestamp has a fixed width")
        };

        let segment = Segment {
            key: key.into(),
            from_us: *times.start(),
            to_us: *times.end(),
            is_referenced: true.into(),
            fixed_width: table.shape.layout.fixed_width,
            time: TimeColumn { offset: offset as usize },
            newest_us: rows.last().map_or(i64::MIN, |(position, _)| position.time_us),
            len: rows.len(),
            tails: tails.into(),
            serials: serials[..].into(),
            images: images.into(),
            cache: table.cache.shared.clone(),
        };

        // The bytes are counted until the segment is dropped, because a reader can pin it beyond eviction.
        segment.cache.bytes.fetch_add(segment.bytes() as u64, Relaxed);
        Arc::new(segment)
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Segment>()
            + LISTING_BYTES
            + 2 * self.key.len()
            + self.images.len()
            + size_of_val(&*self.tails)
            + size_of_val(&*self.serials)
    }

    #[inline(always)]
    pub(super) fn time(&self, index: usize) -> i64 {
        self.time.read(&self.images[index * self.fixed_width..])
    }

    pub(super) fn position(&self, index: usize) -> Position {
        debug_assert!(index < self.len, "row {index} is outside the segment");

        let run = self.serials.partition_point(|[first, ..]| *first as usize <= index) - 1;
        let [_, flush, ordinal] = self.serials[run];
        Position { time_us: self.time(index), flush, ordinal }
    }

    /// Returns the fixed parts of `rows` for a backward scan.
    pub(super) fn prefetched_fixed(&self, rows: Range<usize>) -> &[u8] {
        let fixed = &self.images[rows.start * self.fixed_width..rows.end * self.fixed_width];
        prefetch_lines(fixed[fixed.len().saturating_sub(PREFETCH_BYTES)..].as_ptr_range());
        fixed
    }

    #[inline(always)]
    pub(super) fn tail(&self, index: usize) -> &[u8] {
        let Some(&[from, to]) = self.tails.get(index..index + 2) else { return &[] };
        &self.images[from as usize..to as usize]
    }

    #[inline(always)]
    pub(super) fn row(&self, index: usize) -> RowRef<'_> {
        RowRef { fixed: &self.images[index * self.fixed_width..][..self.fixed_width], tail: self.tail(index) }
    }

    /// Returns the number of rows at or before `time_us`.
    #[inline]
    pub(super) fn count_up_to(&self, time_us: i64) -> usize {
        if self.newest_us <= time_us {
            return self.len;
        }
        partition_point(self.len, |index| self.time(index) <= time_us)
    }

    /// Iterates over the indexes of the rows at exactly `time_us`, last first.
    pub(super) fn rows_at(&self, time_us: i64) -> impl Iterator<Item = usize> {
        (0..self.count_up_to(time_us)).rev().take_while(move |index| self.time(*index) == time_us)
    }

    /// Returns the index of the last deleted row before index `end`.
    #[inline]
    pub(super) fn last_deleted(&self, end: usize, tombstones: &Tombstones) -> Option<usize> {
        if end == 0 || tombstones.len() == 0 {
            return None;
        }

        // The nearest tombstone may belong to another key, or to an older segment of this one.
        let last = end - 1;
        let nearest = tombstones.floor(&self.position(last).locator(&self.key))?;
        let deleted = Position::decode(nearest, &self.key)?;
        if deleted.time_us < self.from_us {
            return None;
        }

        Some(partition_point(last, |index| self.position(index) < deleted))
    }

    /// Returns the number of consecutive deleted rows before index `end`. There must be at least one.
    pub(super) fn deleted_run(&self, end: usize, tombstones: &Tombstones) -> usize {
        debug_assert!((1..=self.len).contains(&end), "the run ends at a row of the segment");

        // Every tombstone belongs to a row, so a run has no gap if it has as many tombstones as rows.
        let locator = |distance| self.position(end - 1 - distance).locator(&self.key);
        let last = locator(0);
        let is_in_run = |distance| tombstones.before(&last, distance) == Some(&locator(distance));

        // A single delete and an expired prefix are the common cases, and need no binary search.
        if end == 1 || !is_in_run(1) {
            1
        } else if is_in_run(end - 1) {
            end
        } else {
            partition_point(end, is_in_run)
        }
    }

    /// Iterates over the indexes of the rows from `first` that are not deleted.
    pub(super) fn live_rows(&self, first: usize, tombstones: &Tombstones) -> impl Iterator<Item = usize> {
        let last_deleted = self.last_deleted(self.len, tombstones);
        // Expiry deletes the oldest rows.
        let expired =
            last_deleted.map(|last| last + 1).filter(|end| self.deleted_run(*end, tombstones) == *end);
        let is_live = move |index: &usize| {
            Some(*index) > last_deleted || !tombstones.contains(&self.position(*index).locator(&self.key))
        };
        (first.max(expired.unwrap_or(0))..self.len).filter(is_live)
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        self.cache.bytes.fetch_sub(self.bytes() as u64, Relaxed);
    }
}

pub(super) fn image_bytes(row: RowRef<'_>) -> usize {
    row.fixed.len() + row.tail.len()
}

/// The rows that have been read for a segment.
#[derive(Default)]
struct ReadRows {
    images: Vec<u8>,
    spans: Vec<(Position, Range<usize>)>,
}

impl DiskTable {
    /// Returns the segment of `key` that covers `time_us`, reading it if it is not cached.
    pub(super) fn segment(&self, key: &[u8], time_us: i64) -> Arc<Segment> {
        self.cache.get(key, time_us).unwrap_or_else(|gap| {
            let segment = self.read_segment(key, time_us, gap);
            self.cache.insert(&segment);
            segment
        })
    }

    /// Reads only the rows at exactly `time_us`.
    pub(super) fn read_segment_at(&self, key: &[u8], time_us: i64) -> Arc<Segment> {
        let segment = self.read_segment(key, time_us, time_us..=time_us);
        if segment.len >= CACHED_EQUALS_MIN {
            self.cache.insert(&segment);
        }
        segment
    }

    /// Reads the rows on both sides of `time_us`, within `gap`.
    fn read_segment(&self, key: &[u8], time_us: i64, gap: RangeInclusive<i64>) -> Arc<Segment> {
        debug_assert!(gap.contains(&time_us), "the uncached range surrounds the requested time");

        let (mut from_us, mut to_us) = gap.into_inner();
        let mut rows = ReadRows::default();
        if let Some(unread_us) = self.read_rows(key, from_us..=time_us, Direction::Backward, &mut rows) {
            // The range extends up to the next unread row, so the absence of rows in between is cached too.
            from_us = unread_us + 1;
        }

        rows.spans.reverse();
        if time_us < to_us.min(self.metadata.newest_us)
            && let Some(unread_us) = self.read_rows(key, time_us + 1..=to_us, Direction::Forward, &mut rows)
        {
            to_us = unread_us - 1;
        }

        let ReadRows { images, spans } = rows;
        let rows: Vec<_> =
            spans.into_iter().map(|(position, image)| (position, self.split(&images[image]))).collect();
        Segment::new(self, key, from_us..=to_us, &rows)
    }

    /// Appends enough rows to fill a segment, never stopping between equal timestamps. Returns the timestamp
    /// of the next row, if any.
    fn read_rows(
        &self,
        key: &[u8],
        times: RangeInclusive<i64>,
        direction: Direction,
        ReadRows { images, spans }: &mut ReadRows,
    ) -> Option<i64> {
        let decode = |locator: &[u8], value: &[u8]| {
            let position =
                Position::decode(locator, key).unwrap_or_else(|| self.corrupt("a key is malformed"));
            let start = images.len();
            images.extend_from_slice(&self.image(value));
            (position, start..images.len())
        };

        let mut bytes_left = self.cache.shared.segment_bytes();
        for (position, image) in self.scan(ROWS, &KeyRange::times(key, &times), direction, decode) {
            if bytes_left == 0 && spans.last().is_some_and(|(last, _)| last.time_us != position.time_us) {
                return Some(position.time_us);
            }
            bytes_left = bytes_left.saturating_sub(image.len());
            spans.push((position, image));
        }

        None
    }

    /// Caches a segment of the table's previous version, after applying the changes of the flush to it.
    pub(super) fn carry_over<'a>(
        &self,
        old: &'a Arc<Segment>,
        deleted: &'a Tombstones,
        mut rows: Vec<(Position, RowRef<'a>)>,
    ) {
        if rows.is_empty() && old.last_deleted(old.len, deleted).is_none() {
            self.cache.insert(old);
            return;
        }

        rows.extend(old.live_rows(0, deleted).map(|index| (old.position(index), old.row(index))));
        rows.sort_by_key(|(position, _)| *position);

        // Split at the old end, so that repeated appends leave full segments behind.
        let mut starts = vec![(0, old.from_us)];
        let mut bytes = 0;
        for (index, (position, row)) in rows.iter().enumerate() {
            if bytes >= self.cache.shared.segment_bytes() && rows[index - 1].0.time_us < position.time_us {
                starts.push((index, position.time_us));
                bytes = 0;
            }
            bytes += image_bytes(*row);
        }

        // Newest first, so that the limit leaves out the oldest rows.
        let mut end = rows.len();
        let mut to_us = old.to_us;
        for (start, from_us) in starts.into_iter().rev().take(SPLIT_SEGMENTS_MAX) {
            self.cache.insert(&Segment::new(self, &old.key, from_us..=to_us, &rows[start..end]));
            end = start;
            to_us = from_us.saturating_sub(1);
        }
    }
}
