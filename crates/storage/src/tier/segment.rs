//! Segments, the unit in which history rows that are not [resident](super::resident) are read and cached.

use super::{
    Direction, DiskTable,
    block::{KeyRows, RowBlock, image_bytes},
    format::{KeyRange, Position},
    tombstones::Tombstones,
};
use smallvec::SmallVec;
use std::{
    ops::{Bound, Range, RangeInclusive},
    sync::{Arc, atomic::AtomicBool},
};
use tollgate_schema::row::RowRef;

/// The estimated memory that the cache needs to list a segment.
const LISTING_BYTES: usize = 128;

/// A delete caches the rows with its key and timestamp if there are at least this many.
const CACHED_EQUALS_MIN: usize = 8;

/// Maximum number of segments that a flush caches in place of one. It bounds the share of a busy key.
const SPLIT_SEGMENTS_MAX: usize = 64;

/// The disk rows of one key in a range of positions, except for resident rows. An empty segment records that
/// there are none. The rows with one timestamp can span many segments.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) key: SmallVec<u8, 24>,
    pub(super) from: Position,
    /// The inclusive end of the range.
    pub(super) to: Position,
    pub(super) is_referenced: AtomicBool,
    pub(super) block: RowBlock,
}

impl Segment {
    fn new<'r>(
        table: &DiskTable,
        key: &[u8],
        positions: RangeInclusive<Position>,
        rows: impl Iterator<Item = (Position, RowRef<'r>)>,
    ) -> Arc<Segment> {
        let mut block = RowBlock::new(table);
        for (position, row) in rows {
            block.push(position, row);
        }
        block.finish(size_of::<Segment>() + LISTING_BYTES + 2 * key.len());

        let (from, to) = positions.into_inner();
        Arc::new(Segment { key: key.into(), from, to, is_referenced: true.into(), block })
    }

    pub(super) fn rows(&self) -> KeyRows<'_> {
        let older_us = self.from.offset(-1).map(|older| older.time_us);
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
    /// Returns the segment of `key` that covers `position`. If it is not cached, reads it for a window that
    /// starts at `from_us`.
    pub(super) fn segment(&self, key: &[u8], from_us: i64, position: Position) -> Arc<Segment> {
        self.cache.get(key, position).unwrap_or_else(|gap| {
            // The margin serves events that arrive slightly out of order.
            let from =
                Position::first(from_us.saturating_sub_unsigned(position.time_us.abs_diff(from_us) / 8));
            let segment = self.read_segment(key, position, from.max(*gap.start())..=*gap.end());
            self.cache.insert(&segment);
            segment
        })
    }

    /// Reads a segment that ends at `position` and has no other timestamp.
    pub(super) fn read_segment_at(&self, key: &[u8], position: Position) -> Arc<Segment> {
        let segment = self.read_segment(key, position, Position::first(position.time_us)..=position);
        if segment.block.len() >= CACHED_EQUALS_MIN {
            self.cache.insert(&segment);
        }

        segment
    }

    /// Reads the rows on both sides of `position`, within `gap`.
    fn read_segment(&self, key: &[u8], position: Position, gap: RangeInclusive<Position>) -> Arc<Segment> {
        debug_assert!(gap.contains(&position), "the uncached range surrounds the requested position");
        debug_assert!(!self.resident().covers(position.time_us), "resident rows are not read from disk");

        let (from, mut to) = gap.into_inner();
        let mut rows = ReadRows::default();
        let from = self.read_rows(key, from..=position, Direction::Backward, &mut rows).unwrap_or(from);
        rows.spans.reverse();

        let last = to.min(self.resident().older_us.map_or(position, Position::last));
        if let Some(next) = position.offset(1).filter(|next| *next <= last) {
            to = self.read_rows(key, next..=last, Direction::Forward, &mut rows).unwrap_or(to);
        }

        let ReadRows { images, spans } = rows;
        let rows = spans.into_iter().map(|(position, image)| (position, self.split(&images[image])));
        Segment::new(self, key, from..=to, rows)
    }

    /// Returns whether a segment of this size ends between two rows. It ends between equal timestamps only at
    /// twice the usual size.
    fn is_segment_full(&self, bytes: usize, is_tie: bool) -> bool {
        bytes >= self.cache.shared.segment_bytes() * (1 + usize::from(is_tie))
    }

    /// Appends enough rows to fill a segment. If rows remain, returns the last position that it covers.
    fn read_rows(
        &self,
        key: &[u8],
        positions: RangeInclusive<Position>,
        direction: Direction,
        ReadRows { images, spans }: &mut ReadRows,
    ) -> Option<Position> {
        let decode = |locator: &[u8], value: &[u8]| {
            let start = images.len();
            images.extend_from_slice(&self.image(value));
            (self.position_of(locator, key), start..images.len())
        };

        let (first, last) = positions.into_inner();
        let range = KeyRange::new(
            Bound::Included(&first.locator(key, i64::MIN)[..]),
            Bound::Included(&last.locator(key, i64::MAX)[..]),
        );
        let times = self.history_times(first.time_us..=last.time_us);
        let range = KeyRange { prefix_len: key.len(), times, ..range };

        let mut bytes = 0;
        for (position, image) in self.scan_rows(&range, direction, decode) {
            let is_tie = spans.last().is_some_and(|(previous, _)| previous.time_us == position.time_us);
            if self.is_segment_full(bytes, is_tie) {
                // The range extends up to the unread row, so the absence of rows in between is cached too.
                return match direction {
                    Direction::Forward if is_tie => position.offset(-1),
                    Direction::Forward => Some(Position::last(position.time_us - 1)),
                    Direction::Backward if is_tie => position.offset(1),
                    Direction::Backward => Some(Position::first(position.time_us + 1)),
                };
            }

            bytes += image.len();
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
        let mut starts = vec![(0, old.from)];
        let mut bytes = 0;
        for (index, (position, row)) in rows.iter().enumerate() {
            let is_tie = index > 0 && rows[index - 1].0.time_us == position.time_us;
            if self.is_segment_full(bytes, is_tie) {
                starts.push((index, if is_tie { *position } else { Position::first(position.time_us) }));
                bytes = 0;
            }
            bytes += image_bytes(*row);
        }

        // Newest first, so that the limit leaves out the oldest rows.
        let mut to = old.to;
        for (start, from) in starts.into_iter().rev().take(SPLIT_SEGMENTS_MAX) {
            self.cache.insert(&Segment::new(self, &old.key, from..=to, rows.drain(start..)));
            to = from.offset(-1).unwrap_or(from);
        }
    }
}
