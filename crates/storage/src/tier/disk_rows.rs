//! The live disk rows of a table: those of its last flush, minus the rows deleted or expired since.

use super::{
    Direction, DiskError, DiskTable, NEVER, RowStream,
    arena::Arena,
    block::KeyRows,
    cache::lock,
    disk_table::{scan_tree, starts_with},
    format::{Key, KeyRange, Position},
    merge::{merge, sort_groups, sorted},
    read_limit::{SMALL_TABLE_ROWS, is_in_transaction},
    segment::Segment,
    tombstones::Tombstones,
};
use crate::{
    RowCow,
    history::TimeColumn,
    key::{self, KeyColumn},
    shape::ShapeKind,
};
use std::{
    collections::BTreeMap,
    ops::{Bound, RangeInclusive},
    sync::{Arc, Mutex},
};
use tollgate_schema::row::{RowBuf, RowRef, Slot};

/// The number of consecutive cache misses for one key at which a write reads a whole segment.
const BULK_MISSES: u32 = 8;

/// The identity of an in-memory table. An install or a rewrite creates a new one. Pages can be compared only
/// within a generation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Generation(Arc<()>);

impl PartialEq for Generation {
    fn eq(&self, other: &Generation) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

#[derive(Debug)]
pub(crate) struct DiskRows {
    pub(super) table: Arc<DiskTable>,
    pub(super) tombstones: Tombstones,
    /// The history key for which a write last missed the cache, and the number of consecutive misses.
    misses: Mutex<(Vec<u8>, u32)>,
    /// The keys, segments and rows that reads have returned references to.
    pub(super) pinned_keys: Arena<Key>,
    pub(super) pinned_segments: Arena<Arc<Segment>>,
    pub(super) pinned_rows: Arena<RowBuf>,
    /// The row IDs of pinned rows that were moved to memory to be changed, by locator.
    pub(super) moved: BTreeMap<Vec<u8>, u32>,
}

impl DiskRows {
    pub(crate) fn new(table: Arc<DiskTable>) -> Box<DiskRows> {
        Box::new(DiskRows {
            table,
            tombstones: Tombstones::default(),
            misses: Mutex::default(),
            pinned_keys: Arena::default(),
            pinned_segments: Arena::default(),
            pinned_rows: Arena::default(),
            moved: BTreeMap::new(),
        })
    }

    pub(super) fn freeze(&self) -> Box<DiskRows> {
        let mut frozen = DiskRows::new(self.table.clone());
        frozen.tombstones = self.tombstones.freeze();
        frozen
    }

    #[inline]
    /// Returns the time before which rows have expired since the last flush.
    pub(crate) fn cutoff(&self) -> i64 {
        self.tombstones.cutoff
    }

    /// Returns `false` if `cutoff` would certainly hide no further row.
    pub(crate) fn may_have_rows_before(&self, cutoff: i64) -> bool {
        cutoff > self.cutoff() && self.buckets().first().is_some_and(|bucket| bucket.first < cutoff)
    }

    /// Returns whether the cutoff applies to this column.
    pub(crate) fn expires_by(&self, column: TimeColumn) -> bool {
        self.table.is_time_column(Slot::Fixed { offset: column.offset as _ })
    }

    /// Returns an upper bound on a timestamp column of the rows that `cutoff` would hide.
    pub(crate) fn latest_before(&self, cutoff: i64, column: TimeColumn) -> i64 {
        if self.expires_by(column) {
            return cutoff - 1;
        }
        if self.table.history_timestamp() != Some(column) {
            return i64::MAX;
        }

        let affected = self.buckets().iter().take_while(|bucket| bucket.first < cutoff);
        affected.map(|bucket| bucket.newest_us).max().unwrap_or(i64::MIN)
    }

    /// Returns a lower bound on the timestamps of the live rows of a history table.
    pub(super) fn earliest_us(&self) -> i64 {
        let table = &*self.table;
        let expires_in_order =
            table.is_time_column(table.clustering[1].slot) && !table.metadata.histogram.has_nulls();
        if expires_in_order { self.cutoff() } else { i64::MIN }
    }

    /// Returns whether a range of `columns` can be read without scanning the table.
    pub(crate) fn is_indexed_by(&self, columns: &[KeyColumn]) -> bool {
        self.table.is_ordered_by(columns)
            || self.table.index(columns).is_some_and(|index| index.build.is_none())
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.tombstones.allocated_bytes()
    }

    /// Keeps a row in memory until the pins are released.
    pub(crate) fn pin<'a>(&'a self, row: RowCow<'a>) -> RowRef<'a> {
        match row {
            RowCow::Stored(row) => row,
            RowCow::Computed(row) => self.pinned_rows.push(row).1.as_ref(),
        }
    }

    pub(super) fn release_pins(&mut self) {
        self.pinned_keys.clear();
        self.pinned_segments.clear();
        self.pinned_rows.clear();
        self.moved.clear();
    }

    fn live_row(&self, locator: &[u8]) -> Option<RowBuf> {
        (!self.tombstones.hides(locator)).then(|| self.table.row(locator))
    }

    /// Looks up a row of a keyed table by its encoded primary key.
    pub(super) fn get(&self, key: &[u8]) -> Option<RowBuf> {
        self.table.get(key, |locator| self.tombstones.hides(locator))
    }

    /// Iterates over a key's rows at `positions`, which have one timestamp, in parts and last first. A part
    /// consists of its segment, or `None` if it is resident, and its last position.
    pub(super) fn parts_at<'a>(
        &'a self,
        key: &'a [u8],
        positions: RangeInclusive<Position>,
    ) -> impl Iterator<Item = (Option<Arc<Segment>>, Position)> {
        let time_us = positions.end().time_us;
        let mut next = Some(*positions.end());

        std::iter::from_fn(move || {
            let last = next.filter(|next| positions.contains(next))?;
            let segment = (!self.table.resident().covers(time_us)).then(|| self.segment_for_write(key, last));
            next = segment.as_ref().and_then(|segment| segment.from.offset(-1));
            Some((segment, last))
        })
    }

    /// Returns the rows of a segment, or else the resident rows of `key`.
    pub(super) fn rows_in<'a>(&'a self, segment: Option<&'a Segment>, key: &'a [u8]) -> KeyRows<'a> {
        segment.map_or_else(|| self.table.resident().rows_of(key), Segment::rows)
    }

    pub(super) fn key_and_time(&self, row: RowRef<'_>) -> (Vec<u8>, i64) {
        let timestamp = self.table.history_timestamp().expect("the table is a history");
        (key::of_row(row, &self.table.clustering[..1]), timestamp.read(row.fixed))
    }

    /// Returns a segment that covers a key and position.
    ///
    /// Scattered writes read only that timestamp, so that they neither fill the cache nor pin unrelated rows.
    /// Writes to many rows of one key read whole segments, which saves a seek per row.
    fn segment_for_write(&self, key: &[u8], position: Position) -> Arc<Segment> {
        if let Some(segment) = self.table.cache.peek(key, position) {
            return segment;
        }

        let mut misses = lock(&self.misses);
        let (last_key, count) = &mut *misses;
        *count = if *last_key == key { *count + 1 } else { 1 };
        key.clone_into(last_key);
        if *count < BULK_MISSES {
            return self.table.read_segment_at(key, position);
        }

        *count = 0;
        // The write does not need the other rows of the segment, which may be unreadable.
        DiskError::catch(|| self.table.segment(key, i64::MIN, position))
            .unwrap_or_else(|_| self.table.read_segment_at(key, position))
    }

    /// Iterates over the live history rows with the same key and timestamp as `row`, last first. Pins the
    /// rows that it passes.
    pub(crate) fn rows_at_same_time<'a>(
        &'a self,
        row: RowRef<'_>,
    ) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        let (key, time_us) = self.key_and_time(row);
        let key: &[u8] = self.pinned_keys.push(key.into()).1;

        self.parts_at(key, Position::first(time_us)..=Position::last(time_us)).flat_map(
            move |(segment, last)| {
                let segment = segment.map(|segment| &**self.pinned_segments.push(segment).1);
                let rows = self.rows_in(segment, key).through(last).since(time_us);
                rows.live(&self.tombstones).rev().map(move |index| rows.block.row(index))
            },
        )
    }

    /// Streams the rows whose locators are in `range`.
    pub(super) fn rows(&self, range: KeyRange, direction: Direction) -> RowStream<'_> {
        let rows = self.table.scan_rows(&range.within(self.cutoff()..=NEVER), direction, |locator, value| {
            (!self.tombstones.contains(locator)).then(|| RowCow::Computed(self.table.decode(value)))
        });
        Box::new(rows.flatten())
    }

    /// Merges the disk rows in an index range and in `times` with `memory`, the corresponding rows in memory.
    pub(crate) fn index_range<'a>(
        &'a self,
        columns: &[KeyColumn],
        bounds: [Bound<&[u8]>; 2],
        times: RangeInclusive<i64>,
        direction: Direction,
        memory: RowStream<'a>,
    ) -> RowStream<'a> {
        let table = &*self.table;
        let index = table.index(columns).filter(|index| index.build.is_none());
        let range = table.key_range(columns, index.map_or(0, |index| index.prefix_columns), bounds);
        let range = range.within(times).within(self.cutoff()..=NEVER);
        let clustered_rows = |bounds: [Bound<&[u8]>; 2]| {
            let locators = table.key_range(&table.clustering, table.prefix_columns(), bounds);
            self.rows(locators.within(range.times.clone()), direction)
        };

        // Break ties as the index in memory does, so that the order is the same in both tiers (invariant 36).
        let ties = if table.shape.kind == ShapeKind::History { &table.clustering[..] } else { &[] };
        let order = [columns, ties].concat();

        let is_within = {
            let range = range.clone();
            let order = order.clone();
            move |row: &RowCow<'_>| range.contains(&key::of_row(row.row(), &order))
        };

        let rows = if starts_with(&table.clustering, columns) {
            clustered_rows(bounds)
        } else if starts_with(columns, &table.clustering) {
            // The stored order covers only a prefix of the index. Scan by that prefix, and sort within it.
            let [from, to] = bounds.map(|bound| match bound {
                Bound::Included(key) | Bound::Excluded(key) => {
                    key::encoded_len(&table.clustering, key).map_or(bound, |len| Bound::Included(&key[..len]))
                }
                Bound::Unbounded => bound,
            });

            let rows = clustered_rows([from, to]).filter(is_within);
            sort_groups(rows, &table.clustering, order.clone(), direction)
        } else if let Some(index) = index {
            let row_of =
                move |entry: &[u8], _: &[u8]| self.live_row(table.split_entry(&index.columns, entry).1);
            let rows = Box::new(
                scan_tree(&*index.entries, &range, direction, row_of).flatten().map(RowCow::Computed),
            );

            // Rows whose values are too long for an entry are listed separately, in no useful order.
            let all = KeyRange::default().within(range.times);
            let long = scan_tree(&*index.overflow, &all, direction, |locator, _| self.live_row(locator));
            let mut long = long.flatten().map(RowCow::Computed).filter(is_within).peekable();
            if long.peek().is_some() {
                merge(rows, sorted(long, &order, direction), order.clone(), direction)
            } else {
                rows
            }
        } else if is_in_transaction() && self.estimated_count() > SMALL_TABLE_ROWS {
            DiskError(format!("an index on {} is being built; try again later", table.name)).raise()
        } else {
            self.unindexed_range(columns, range, direction)
        };

        merge(rows, memory, order, direction)
    }

    /// Serves an index that is not built yet. Each table scan yields the next batch of entries.
    fn unindexed_range(
        &self,
        columns: &[KeyColumn],
        mut range: KeyRange,
        direction: Direction,
    ) -> RowStream<'_> {
        let table = &*self.table;
        let columns = columns.to_vec();
        let mut is_done = false;
        let next_batch = move || {
            if is_done {
                return None;
            }
            is_done = true;

            let all = KeyRange::default().within(range.times.clone());
            let entries = table.scan_rows(&all, Direction::Forward, |locator, value| {
                let mut entry = key::of_row(table.split(&table.image(value)), &columns);
                entry.extend_from_slice(locator);
                (entry, locator.len())
            });

            // `wanted` shrinks to the part that this pass yields, and `range` to the part that remains.
            let mut batch = BTreeMap::new();
            let mut bytes = 0;
            let mut wanted = range.clone();
            for (entry, locator_bytes) in entries {
                if wanted.contains(&entry) {
                    bytes += entry.len();
                    batch.insert(entry, locator_bytes);
                }

                // Leave the entries at the far end of an oversized batch to the next pass.
                while bytes > table.cache.shared.sort_bytes() && batch.len() > 1 {
                    let is_forward = direction == Direction::Forward;
                    let (mut split, _) = if is_forward { batch.pop_last()? } else { batch.pop_first()? };
                    bytes -= split.len();
                    is_done = false;

                    if is_forward {
                        range.from = split.clone();
                        wanted.to = Some(split);
                    } else {
                        // Appending a zero gives the next possible key, so the evicted entry stays in
                        // `range`.
                        split.push(0);
                        wanted.from = split.clone();
                        range.to = Some(split);
                    }
                }
            }

            Some(direction.apply(batch.into_iter()))
        };

        let entries = std::iter::from_fn(next_batch).flatten();
        let rows =
            entries.filter_map(|(entry, locator_bytes)| self.live_row(&entry[entry.len() - locator_bytes..]));
        Box::new(rows.map(RowCow::Computed))
    }
}
