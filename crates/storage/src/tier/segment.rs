//! Segments, the unit in which history rows that are not [resident](super::resident) are read and cached.

use super::{
    Direction, DiskTable,
    block::{KeyRows, RowBlock, image_bytes},
    format::Position,
    tombstones::Tombstones,
};
use smallvec::SmallVec;
use std::{
    ops::{Range, RangeInclusive},
    sync::{Arc, atomic::AtomicBool},
};
use tollgate_schema::row::RowRef;

/// The estimated memory that the cache needs to list a segment.
const LISTING_BYTES: usize = 128;

/// A delete caches the rows with its key and timestamp if there are at least this many.
const CACHED_EQUALS_MIN: usize = 8;

/// Maximum number of segments that a flush caches in place of one. It bounds the share of a busy key.
const SPLIT_SEGMENTS_MAX: usize = 64;

/// The disk rows of one key in a time range, except for resident rows. An empty segment records that there
/// are none.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) key: SmallVec<[u8; 24]>,
    pub(super) from_us: i64,
    /// The inclusive end of the time range.
    pub(super) to_us: i64,
    pub(super) is_referenced: AtomicBool,
    pub(super) block: RowBlock,
}

impl Segment {
    fn new<'r>(
        table: &DiskTable,
        key: &[u8],
        times: RangeInclusive<i64>,
        rows: impl Iterator<Item = (Position, RowRef<'r>)>,
    ) -> Arc<Segment> {
        let mut block = RowBlock::new(table);
        for (position, row) in rows {
            block.push(position, row);
        }
        block.finish(size_of::<Segment>() + LISTING_BYTES + 2 * key.len());

        let (from_us, to_us) = times.into_inner();
        Arc::new(Segment { key: key.into(), from_us, to_us, is_referenced: true.into(), block })
    }

    pub(super) fn rows(&self) -> KeyRows<'_> {
        let older_us = self.from_us.checked_sub(1);
        KeyRows { key: &self.key, block: &self.block, first: 0, end: self.block.len(), older_us }
    }
}

/// The rows that have been read for a segment.
#[derive(Default)]
struct ReadRows {
    images: Vec<u8>,
    spans: Vec<(Position, Range<usize>)>,
}

impl DiskTable {
    /// Returns the segment of `key` that covers the end of `window`, reading it if it is not cached.
    pub(super) fn segment(&self, key: &[u8], window: RangeInclusive<i64>) -> Arc<Segment> {
        let (from_us, time_us) = window.into_inner();

        self.cache.get(key, time_us).unwrap_or_else(|gap| {
            // The margin serves events that arrive slightly out of order.
            let from_us = from_us.saturating_sub_unsigned(time_us.abs_diff(from_us) / 8);
            let segment = self.read_segment(key, time_us, from_us.max(*gap.start())..=*gap.end());
            self.cache.insert(&segment);
            segment
        })
    }

    /// Reads only the rows at exactly `time_us`.
    pub(super) fn read_segment_at(&self, key: &[u8], time_us: i64) -> Arc<Segment> {
        let segment = self.read_segment(key, time_us, time_us..=time_us);
        if segment.block.len() >= CACHED_EQUALS_MIN {
            self.cache.insert(&segment);
        }

        segment
    }

    /// Reads the rows on both sides of `time_us`, within `gap`.
    fn read_segment(&self, key: &[u8], time_us: i64, gap: RangeInclusive<i64>) -> Arc<Segment> {
        debug_assert!(gap.contains(&time_us), "the uncached range surrounds the requested time");
        debug_assert!(!self.resident().covers(time_us), "resident rows are not read from disk");

        let (mut from_us, mut to_us) = gap.into_inner();
        let mut rows = ReadRows::default();
        if let Some(unread_us) = self.read_rows(key, from_us..=time_us, Direction::Backward, &mut rows) {
            // The range extends up to the next unread row, so the absence of rows in between is cached too.
            from_us = unread_us + 1;
        }
        rows.spans.reverse();

        let last_us = to_us.min(self.resident().older_us.unwrap_or(time_us));
        if time_us < last_us
            && let Some(unread_us) = self.read_rows(key, time_us + 1..=last_us, Direction::Forward, &mut rows)
        {
            to_us = unread_us - 1;
        }

        let ReadRows { images, spans } = rows;
        let rows = spans.into_iter().map(|(position, image)| (position, self.split(&images[image])));
        Segment::new(self, key, from_us..=to_us, rows)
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
            let start = images.len();
            images.extend_from_slice(&self.image(value));
            (self.position_of(locator, key), start..images.len())
        };

        let mut bytes_left = self.cache.shared.segment_bytes();
        for (position, image) in self.scan_rows(&self.history_range(key, times), direction, decode) {
            if bytes_left == 0 && spans.last().is_some_and(|(last, _)| last.time_us != position.time_us) {
                return Some(position.time_us);
            }

            bytes_left = bytes_left.saturating_sub(image.len());
            spans.push((position, image));
        }

        None
    }

    /// Caches a segment of the table's previous version, without the `deleted` rows and with the new `rows`.
    pub(super) fn carry_over<'a>(
        &self,
        old: &'a Arc<Segment>,
        deleted: &'a Tombstones,
        mut rows: Vec<(Position, RowRef<'a>)>,
    ) {
        if rows.is_empty() && old.rows().is_intact(deleted) {
            self.cache.insert(old);
            return;
        }

        rows.extend(old.rows().live_rows(deleted));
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
        let mut to_us = old.to_us;
        for (start, from_us) in starts.into_iter().rev().take(SPLIT_SEGMENTS_MAX) {
            self.cache.insert(&Segment::new(self, &old.key, from_us..=to_us, rows.drain(start..)));
            to_us = from_us.saturating_sub(1);
        }
    }
}
