//! The node-wide cache of history segments.
//!
//! Each version of a table's disk rows has its own [`TableCache`], so entries never become stale. A flush
//! carries the segments over to the next version. All table caches share one budget, which is enforced by
//! the clock algorithm.

use super::{format::Position, row_search::TieFilters, segment::Segment};
use crate::id_table::bytes_hash;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use std::{
    collections::VecDeque,
    ops::RangeInclusive,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

const SEGMENT_BYTES_MAX: u64 = 8 << 10;
const SORT_BYTES_MAX: u64 = 64 << 20;

/// The limit on the resident rows of one table in one partition, which each flush copies.
const RESIDENT_BYTES_MAX: usize = 1 << 30;
/// The clock hand passes over all segments of a large table in this many turns.
const TURNS_PER_ROTATION: usize = 256;
/// The number of segments that a flush lists before it lets readers have the lock.
const LIST_BATCH: usize = 1024;
/// Hits are counted per table and reported in batches, so that threads do not contend for the counter.
const HITS_PER_REPORT: u64 = 64;

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A cache of decoded history rows with a limit on its total size.
#[derive(Debug, Default)]
pub struct SegmentCache {
    capacity_bytes: AtomicU64,
    /// The size of all resident rows and segments, including those that are evicted but still pinned.
    pub(super) bytes: AtomicU64,
    hits: AtomicU64,
    misses: AtomicU64,
    evictions: AtomicU64,
    tables: Mutex<VecDeque<Weak<TableCache>>>,
}

/// The size of a [`SegmentCache`] and its counters since creation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    pub bytes: u64,
    pub capacity_bytes: u64,
    pub hits: u64,
    pub misses: u64,
    pub evictions: u64,
}

impl SegmentCache {
    pub fn new(capacity_bytes: u64) -> Arc<SegmentCache> {
        Arc::new(SegmentCache { capacity_bytes: capacity_bytes.into(), ..SegmentCache::default() })
    }

    /// Changes the capacity and evicts any excess.
    pub fn set_capacity(&self, capacity_bytes: u64) {
        self.capacity_bytes.store(capacity_bytes, Relaxed);
        self.evict_to(capacity_bytes);
    }

    /// Evicts all segments.
    pub fn clear(&self) {
        self.evict_to(0);
    }

    pub fn stats(&self) -> CacheStats {
        let tables: Vec<_> = lock(&self.tables).iter().filter_map(Weak::upgrade).collect();
        for table in tables.iter() {
            lock(&table.segments).report_hits(self);
        }

        CacheStats {
            bytes: self.bytes.load(Relaxed),
            capacity_bytes: self.capacity_bytes.load(Relaxed),
            hits: self.hits.load(Relaxed),
            misses: self.misses.load(Relaxed),
            evictions: self.evictions.load(Relaxed),
        }
    }

    /// Returns the size at which a segment ends. Even a small cache holds many segments.
    pub(super) fn segment_bytes(&self) -> usize {
        (self.capacity_bytes.load(Relaxed) / 256).clamp(1, SEGMENT_BYTES_MAX) as usize
    }

    /// Returns the size of the entries that a flush or a scan of a whole table may sort at a time.
    pub(super) fn sort_bytes(&self) -> usize {
        (self.capacity_bytes.load(Relaxed) / 4).clamp(1024, SORT_BYTES_MAX) as usize
    }

    /// Returns an equal share of the capacity for each history table of each partition.
    pub(super) fn bytes_per_table(&self) -> usize {
        self.capacity_bytes.load(Relaxed) as usize / lock(&self.tables).len().max(1)
    }

    /// Returns the budget for the resident rows of one table in one partition.
    pub(super) fn resident_bytes(&self) -> usize {
        let capacity_bytes = self.capacity_bytes.load(Relaxed);
        self.evict_to(capacity_bytes);

        // Read snapshots retain the resident rows of earlier flushes, which cannot be evicted. New ones give
        // way to them.
        let excess_bytes = self.bytes.load(Relaxed).saturating_sub(capacity_bytes);
        let share = capacity_bytes.saturating_sub(excess_bytes) as f64 / capacity_bytes.max(1) as f64;
        ((self.bytes_per_table() as f64 * share) as usize / 2).min(RESIDENT_BYTES_MAX)
    }

    fn evict_to(&self, bytes: u64) {
        let mut empty_tables = 0;
        while self.bytes.load(Relaxed) > bytes {
            let mut tables = lock(&self.tables);
            // Pinned segments count toward the size but cannot be evicted, so the target may be out of reach.
            if empty_tables >= tables.len() {
                return;
            }

            // Tables take turns, so that eviction does not drain one of them first.
            tables.rotate_left(1);
            let table = tables[0].upgrade();
            drop(tables);
            empty_tables =
                if table.is_some_and(|table| table.advance_clock()) { 0 } else { empty_tables + 1 };
        }
    }
}

/// The cached segments of one version of one table.
#[derive(Debug)]
pub(super) struct TableCache {
    pub(super) shared: Arc<SegmentCache>,
    segments: Mutex<Segments>,
    pub(super) tie_filters: Mutex<TieFilters>,
}

/// The segments of one key in time order. They do not overlap.
type KeySegments = SmallVec<Arc<Segment>, 2>;

#[derive(Debug, Default)]
struct Segments {
    by_key: FxHashMap<SmallVec<u8, 24>, KeySegments>,
    clock: VecDeque<Arc<Segment>>,
    unreported_hits: u64,
}

impl Segments {
    fn report_hits(&mut self, shared: &SegmentCache) {
        shared.hits.fetch_add(std::mem::take(&mut self.unreported_hits), Relaxed);
    }

    fn find(&self, key: &[u8], position: Position) -> Result<Arc<Segment>, RangeInclusive<Position>> {
        let segments = self.by_key.get(key).map_or(&[][..], |segments| segments);
        let (earlier, later) = segments.split_at(segments.partition_point(|segment| segment.to < position));
        match later.first() {
            Some(segment) if segment.from <= position => Ok(segment.clone()),
            next => {
                let from = earlier.last().and_then(|segment| segment.to.offset(1));
                let to = next.and_then(|segment| segment.from.offset(-1));
                Err(from.unwrap_or(Position::first(i64::MIN))..=to.unwrap_or(Position::last(i64::MAX)))
            }
        }
    }
}

impl TableCache {
    /// Creates a cache. Only a history table has segments, and takes a share of the capacity.
    pub(super) fn new(shared: &Arc<SegmentCache>, is_history: bool) -> Arc<TableCache> {
        let table = Arc::new(TableCache {
            shared: shared.clone(),
            segments: Mutex::default(),
            tie_filters: Mutex::default(),
        });

        if is_history {
            let mut tables = lock(&shared.tables);
            tables.retain(|table| table.strong_count() > 0);
            tables.push_back(Arc::downgrade(&table));
        }

        table
    }

    /// Returns the segment that covers `position`, or else the uncached range around it.
    pub(super) fn get(
        &self,
        key: &[u8],
        position: Position,
    ) -> Result<Arc<Segment>, RangeInclusive<Position>> {
        let mut segments = lock(&self.segments);
        let segment = match segments.find(key, position) {
            Ok(segment) => segment,
            Err(gap) => {
                self.shared.misses.fetch_add(1, Relaxed);
                return Err(gap);
            }
        };

        segment.is_referenced.store(true, Relaxed);
        segments.unreported_hits += 1;
        if segments.unreported_hits == HITS_PER_REPORT {
            segments.report_hits(&self.shared);
        }

        Ok(segment)
    }

    /// Like `get`, but does not count as a hit or miss.
    pub(super) fn peek(&self, key: &[u8], position: Position) -> Option<Arc<Segment>> {
        let segments = lock(&self.segments);
        let segment = segments.find(key, position).ok()?;
        segment.is_referenced.store(true, Relaxed);
        Some(segment)
    }

    /// Adds a segment, unless another thread has added an overlapping one.
    pub(super) fn insert(&self, segment: &Arc<Segment>) {
        debug_assert!(segment.from <= segment.to, "a segment covers at least one position");

        let mut segments = lock(&self.segments);
        let key_segments = segments.by_key.entry(segment.key.clone()).or_default();
        let index = key_segments.partition_point(|other| other.to < segment.from);
        if key_segments.get(index).is_none_or(|next| next.from > segment.to) {
            key_segments.insert(index, segment.clone());
            segments.clock.push_back(segment.clone());
        }

        // Eviction may lock this table again.
        drop(segments);
        self.shared.evict_to(self.shared.capacity_bytes.load(Relaxed));
    }

    /// Lists the segments by key, newest first, without preventing their eviction. Concurrent evictions may
    /// cause omissions and duplicates.
    pub(super) fn list(&self) -> impl Iterator<Item = Arc<Segment>> {
        let mut listed = Vec::new();
        let len = lock(&self.segments).clock.len();
        for first in (0..len).step_by(LIST_BATCH) {
            let entry =
                |segment: &Arc<Segment>| ((bytes_hash(&segment.key), segment.to), Arc::downgrade(segment));
            listed.extend(lock(&self.segments).clock.iter().skip(first).take(LIST_BATCH).map(entry));
        }

        // The segments of a key only have to be adjacent, so a hash saves copying the keys.
        listed.sort_unstable_by_key(|(order, _)| *order);
        listed.into_iter().rev().filter_map(|(_, segment)| segment.upgrade())
    }

    /// Passes over a few segments and evicts those unused since the last pass. Returns `false` if there are
    /// no segments.
    fn advance_clock(&self) -> bool {
        let mut segments = lock(&self.segments);
        let Segments { by_key, clock, .. } = &mut *segments;

        for _ in 0..=clock.len() / TURNS_PER_ROTATION {
            let Some(segment) = clock.pop_front() else { return false };
            if segment.is_referenced.swap(false, Relaxed) {
                clock.push_back(segment);
                continue;
            }

            let key_segments = by_key.get_mut(&segment.key).expect("every segment is listed under its key");
            let index = key_segments.partition_point(|other| other.to < segment.from);
            let removed = key_segments.remove(index);
            debug_assert!(Arc::ptr_eq(&removed, &segment), "the segments of a key do not overlap");
            if key_segments.is_empty() {
                by_key.remove(&segment.key);
            }

            self.shared.evictions.fetch_add(1, Relaxed);
        }

        if clock.capacity() > 4 * clock.len() {
            clock.shrink_to_fit();
            by_key.shrink_to_fit();
        }

        true
    }
}

impl Drop for TableCache {
    fn drop(&mut self) {
        lock(&self.segments).report_hits(&self.shared);
    }
}
