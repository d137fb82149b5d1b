//! The live disk rows of a table: those of its last flush, minus the rows deleted since.

use super::{
    Direction, DiskTable, RowStream,
    arena::Arena,
    cache::lock,
    disk_table::starts_with,
    expiry::{Restored, integer},
    format::{Key, KeyRange, ROWS, concat},
    merge::{merge, sort_groups, sorted},
    segment::Segment,
    tombstones::Tombstones,
};
use crate::{
    RowCow,
    digest::row_hash,
    key::{self, KeyColumn},
    shape::ShapeKind,
};
use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::{Arc, Mutex},
};
use tollgate_schema::row::{RowBuf, RowRef};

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
    pub(super) restored: Restored,
    /// The history key for which a write last missed the cache, and the number of consecutive misses.
    misses: Mutex<(Vec<u8>, u32)>,
    /// The segments and rows that reads have returned references to.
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
            restored: Restored::default(),
            misses: Mutex::default(),
            pinned_segments: Arena::default(),
            pinned_rows: Arena::default(),
            moved: BTreeMap::new(),
        })
    }

    pub(super) fn freeze(&self) -> Box<DiskRows> {
        let mut frozen = DiskRows::new(self.table.clone());
        frozen.tombstones = self.tombstones.clone();
        frozen
    }

    #[inline]
    pub(crate) fn count(&self) -> u64 {
        self.table.metadata.rows - self.tombstones.len()
    }

    /// Returns the approximate size of the live row images.
    pub(crate) fn image_bytes(&self) -> u64 {
        let metadata = &self.table.metadata;
        metadata.bytes.div_ceil(metadata.rows.max(1)) * self.count()
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.tombstones.allocated_bytes()
    }

    /// Returns the sum of the row hashes.
    pub(crate) fn digest(&self) -> u64 {
        let deleted = self.tombstones.iter().map(|locator| row_hash(self.table.row(locator).as_ref()));
        deleted.fold(self.table.digest(), u64::wrapping_sub)
    }

    /// Keeps a row in memory until the pins are released.
    pub(crate) fn pin<'a>(&'a self, row: RowCow<'a>) -> RowRef<'a> {
        match row {
            RowCow::Stored(row) => row,
            RowCow::Computed(row) => self.pinned_rows.push(row).1.as_ref(),
        }
    }

    pub(super) fn release_pins(&mut self) {
        self.pinned_segments.clear();
        self.pinned_rows.clear();
        self.moved.clear();
    }

    fn live_row(&self, locator: &[u8]) -> Option<RowBuf> {
        (!self.tombstones.contains(locator)).then(|| self.table.row(locator))
    }

    /// Returns the live row for an entry of the primary keyspace.
    fn primary_row(&self, key: &[u8], value: &[u8]) -> Option<RowBuf> {
        match self.table.metadata.order {
            // In a table stored in time order, the value is the timestamp that starts the locator.
            Some(_) => self.live_row(&concat(&[value, key])),
            None => (!self.tombstones.contains(key)).then(|| self.table.decode(value)),
        }
    }

    /// Looks up a row of a keyed table by its encoded primary key.
    pub(super) fn get(&self, key: &[u8]) -> Option<RowBuf> {
        self.primary_row(key, &self.table.get(self.table.primary_space(), key)?)
    }

    /// Returns a segment that covers the key and timestamp of a history row, and that timestamp.
    ///
    /// Scattered writes read only that timestamp, so that they neither fill the cache nor pin unrelated rows.
    /// Writes to many rows of one key read whole segments, which saves a seek per row.
    fn segment_of(&self, row: RowRef<'_>) -> Option<(Arc<Segment>, i64)> {
        let table = &*self.table;
        let time_us = integer(row, table.clustering[1]);
        if time_us > table.metadata.newest_us {
            return None;
        }

        let key = key::of_row(row, &table.clustering[..1]);
        if let Some(segment) = table.cache.peek(&key, time_us) {
            return Some((segment, time_us));
        }

        let mut misses = lock(&self.misses);
        let (last_key, count) = &mut *misses;
        *count = if *last_key == key { *count + 1 } else { 1 };
        last_key.clone_from(&key);
        if *count < BULK_MISSES {
            return Some((table.read_segment_at(&key, time_us), time_us));
        }

        *count = 0;
        Some((table.segment(&key, time_us), time_us))
    }

    /// Returns the locator of a segment's row, unless the row is deleted.
    fn live_locator(&self, segment: &Segment, index: usize) -> Option<Key> {
        let locator = segment.position(index).locator(&segment.key);
        (!self.tombstones.contains(&locator)).then_some(locator)
    }

    /// Returns the locator of the last live history row that equals `row`.
    pub(super) fn locate_equal(&self, row: RowRef<'_>) -> Option<Key> {
        let (segment, time_us) = self.segment_of(row)?;
        let mut equal = segment.rows_at(time_us).filter(|index| segment.row(*index) == row);
        equal.find_map(|index| self.live_locator(&segment, index))
    }

    /// Iterates over the live history rows with the same key and timestamp as `row`, last first.
    pub(crate) fn rows_at_same_time<'a>(
        &'a self,
        row: RowRef<'_>,
    ) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        self.segment_of(row).into_iter().flat_map(move |(segment, time_us)| {
            let segment = self.pinned_segments.push(segment).1;
            let live =
                segment.rows_at(time_us).filter(move |index| self.live_locator(segment, *index).is_some());
            live.map(|index| segment.row(index))
        })
    }

    /// Streams the rows whose locators are in `range`.
    pub(super) fn rows(&self, range: &KeyRange, direction: Direction) -> RowStream<'_> {
        let rows = self.table.scan(ROWS, range, direction, |locator, value| {
            (!self.tombstones.contains(locator)).then(|| RowCow::Computed(self.table.decode(value)))
        });
        Box::new(rows.flatten())
    }

    /// Merges the disk rows in an index range with `memory`, the corresponding rows in memory.
    pub(super) fn index_range<'a>(
        &'a self,
        columns: &[KeyColumn],
        bounds: [Bound<&[u8]>; 2],
        direction: Direction,
        memory: RowStream<'a>,
    ) -> RowStream<'a> {
        let table = &*self.table;
        let range = KeyRange::new(bounds[0], bounds[1]);
        let all = KeyRange::default();
        // Break ties as the index in memory does, so that the order is the same in both tiers (invariant 36).
        let ties = if table.shape.kind == ShapeKind::History { &table.clustering[..] } else { &[] };
        let order = [columns, ties].concat();

        let is_within = {
            let range = range.clone();
            let columns = columns.to_vec();
            move |row: &RowCow<'_>| range.contains(&key::of_row(row.row(), &columns))
        };

        let rows = if starts_with(&table.clustering, columns) {
            self.rows(&range, direction)
        } else if starts_with(columns, &table.clustering) {
            // The stored order covers only a prefix of the index. Scan by that prefix, and sort within it.
            let [from, to] = bounds.map(|bound| match bound {
                Bound::Included(key) | Bound::Excluded(key) => {
                    key::encoded_len(&table.clustering, key).map_or(bound, |len| Bound::Included(&key[..len]))
                }
                Bound::Unbounded => bound,
            });

            let rows = self.rows(&KeyRange::new(from, to), direction).filter(is_within);
            sort_groups(rows, &table.clustering, order.clone(), direction)
        } else if let Some(index) = table.index(columns) {
            let row_of =
                move |entry: &[u8], _: &[u8]| self.live_row(table.split_entry(&index.columns, entry).1);
            let rows =
                Box::new(table.scan(index.space, &range, direction, row_of).flatten().map(RowCow::Computed));

            if index.has_overflow {
                // Rows whose values are too long for an entry are listed separately, in no useful order.
                let long = table.scan(index.space + 1, &all, direction, |locator, _| self.live_row(locator));
                let long = sorted(long.flatten().map(RowCow::Computed).filter(is_within), &order, direction);
                merge(rows, long, order.clone(), direction)
            } else {
                rows
            }
        } else {
            self.unindexed_range(columns, range, direction)
        };

        merge(rows, memory, order, direction)
    }

    /// Serves an index that no flush has built yet. Each pass over the table yields the next batch of
    /// entries.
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

            let entries = table.scan(ROWS, &KeyRange::default(), Direction::Forward, |locator, value| {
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
