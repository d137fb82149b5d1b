//! A per-table cache of running totals, by measure and key.
//!
//! Reads populate the cache and writes keep it up to date. It is neither logged nor stored in snapshots. The
//! totals of a very large key are built in steps, and reads return nothing until they are complete.
//!
//! A key stays cached while its totals use less than [`ROW_BYTES_MAX`] bytes per row. A key with too few rows
//! for that can still be slow to scan through an index, so it may be cached *temporarily*, within a
//! table-wide budget. Temporary keys are evicted periodically, and frequently read keys are the first to be
//! cached again.

use crate::{
    Store,
    history::TimeColumn,
    key::{self, KeyColumn},
    key_totals::KeyTotals,
    local_timeline::LocalTimeline,
    summaries::TableSummaries,
    table::{Body, Table},
    tier::DiskRows,
};
use rustc_hash::{FxHashMap, FxHashSet};
use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{Arc, Mutex, MutexGuard, OnceLock},
};
use tollgate_schema::{catalog::TableId, row::RowRef};

/// The memory per covered row at which a key's totals are evicted.
const ROW_BYTES_MAX: usize = 8;
/// [`TableTotals::shrink_to`] keeps the keys with this many rows, which would be too slow to read again.
const LARGE_KEY_ROWS: usize = 4096;
/// Maximum number of cached measures per table. The least recently used measure is evicted first.
const MEASURES_MAX: usize = 32;
/// A measure is evicted when the number of writes since its last read reaches this constant plus the
/// measure's size in bytes. By then, maintaining it has cost about as much as recomputing it.
const IDLE_CHANGES: usize = 4096;
/// Maximum number of temporary keys per measure. They are all evicted at once, which blocks calls.
const TEMPORARY_KEYS_MAX: usize = 1024;
/// Temporary keys are evicted after this many writes multiplied by the number of such keys. This amortizes
/// the cost of recomputing their totals.
const TEMPORARY_KEY_CHANGES: usize = 2048;

/// The number of rows that one expiry may read for a measure, or for the summaries of a table.
pub(crate) const EXPIRY_ROWS_MAX: usize = 100_000;
/// The size from which a key retracts the rows that expire out of order, instead of being built again.
const RETRACTING_KEY_ROWS: usize = 1024;

/// A read that continues an unfinished build may use only one part in this many of its budget. It probably
/// cannot finish either, and a hot key is read often.
pub(crate) const RESUME_DIVISOR: usize = 64;

/// The number of incomplete reads of one key that are continued in the background.
const UNFINISHED_READS_MAX: usize = 8;

/// A pure function that computes a row's contribution to a set of totals.
pub trait Summands: Debug + Send + Sync {
    /// Adds the row's contribution to each total, with wrapping arithmetic.
    fn add(&self, row: RowRef<'_>, totals: &mut [i128]);
}

/// A set of totals that are always read together, at the edges of one or more time windows.
#[derive(Clone, Debug)]
pub struct Measure {
    /// The cache key. Measures with the same signature must be equivalent.
    pub signature: u128,
    /// The number of totals.
    pub width: usize,
    /// The number of window edges.
    pub edges: usize,
    pub summands: Arc<dyn Summands>,
}

impl Measure {
    /// Returns the row count at which a key's totals are cached, with a margin for checkpoints and expiring
    /// rows.
    #[inline]
    pub(crate) fn rows_min(&self, key_bytes: usize) -> usize {
        (slot_bytes(key_bytes) + KeyTotals::bytes_min(self)) / (ROW_BYTES_MAX - 2)
    }
}

/// Returns the memory used by a key in a half-full hash table.
fn slot_bytes(key_bytes: usize) -> usize {
    2 * size_of::<(Box<[u8]>, Box<KeyTotals>)>() + key_bytes
}

/// The key and timestamp columns of a timeline. Unlike an index position, they stay valid until the table is
/// rewritten.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct TimelineColumns {
    pub(crate) key: KeyColumn,
    pub(crate) time: TimeColumn,
}

/// The cached totals of one table. The mutex lets reads update the cache through a shared reference. It is
/// contended only in a replicated table, which several partitions read.
#[derive(Debug, Default)]
pub(crate) struct TableTotals {
    measures: OnceLock<Mutex<Vec<MeasureTotals>>>,
    /// The other per-key cache, which follows the same writes.
    pub(crate) summaries: TableSummaries,
}

#[derive(Debug)]
struct MeasureTotals {
    measure: Measure,
    columns: TimelineColumns,
    keys: FxHashMap<Box<[u8]>, Box<KeyTotals>>,
    bytes: usize,
    /// The number of writes to the table since the last read of this measure.
    idle_changes: usize,
    /// The keys that are cached even though they exceed the per-row memory limit.
    temporary_keys: FxHashSet<Box<[u8]>>,
    /// The number of writes to the table since temporary keys were last evicted.
    changes_since_eviction: usize,
    /// Whether the table had disk rows when a key was last added.
    is_tiered: bool,
    /// The edges of each key's reads that exhausted their budget, in time order. Only
    /// [`Store::build_windows`] removes them, so late and current events cannot cancel each other's builds.
    unfinished: BTreeMap<Box<[u8]>, Vec<Vec<i64>>>,
    expiries: Expiries,
}

/// The expiries of disk rows, which each key applies when it is next used. An entry holds the number of an
/// expiry and the latest timestamp that it affected. Numbers ascend and timestamps descend.
#[derive(Debug, Default)]
struct Expiries(Vec<(u64, i64)>);

impl Expiries {
    fn latest(&self) -> u64 {
        self.0.last().map_or(0, |(number, _)| *number)
    }

    fn push(&mut self, until_us: i64) {
        let number = self.latest() + 1;
        self.0.retain(|(_, other_us)| *other_us > until_us);
        self.0.push((number, until_us));
    }

    fn apply(&self, totals: &mut KeyTotals, measure: &Measure) {
        if let Some((_, until_us)) = self.0.iter().find(|(number, _)| *number > totals.expiry) {
            totals.discard_before(measure, *until_us);
            totals.expiry = self.latest();
        }
    }
}

impl Store {
    /// Reads about `rows_max` rows per table for running totals or a summary that a read has left unfinished.
    /// Returns `false` if there was nothing to do. Call this between transactions.
    pub fn build_windows(&mut self, rows_max: usize) -> bool {
        let mut has_worked = false;
        let tables = (0..self.tables.len() as TableId).map(|id| self.table(id));
        for table in tables.filter(|table| table.totals.is_used()) {
            has_worked |= table.build_totals(rows_max) || table.build_summary(rows_max);
        }

        self.release_pins();
        has_worked
    }
}

impl Table {
    /// Updates the totals and summaries just before `cutoff` hides some of the table's disk rows.
    pub(crate) fn expire_totals(&self, disk: &DiskRows, cutoff: i64) {
        if self.totals.has_measures() {
            for cached in self.totals.lock().iter_mut() {
                cached.expire(self, disk, cutoff);
            }
        }

        self.expire_summaries(disk, cutoff);
    }

    /// Continues the unfinished totals of one key, and returns whether there were any.
    fn build_totals(&self, rows_max: usize) -> bool {
        self.totals.has_measures() && self.totals.lock().iter_mut().any(|cached| cached.build(self, rows_max))
    }
}

impl TableTotals {
    /// Discards everything. A summary that other partitions share is replaced by its next read.
    pub(crate) fn clear(&mut self) {
        *self = TableTotals::default();
    }

    #[inline]
    pub(crate) fn is_used(&self) -> bool {
        self.has_measures() || self.summaries.is_used()
    }

    #[inline]
    pub(crate) fn has_measures(&self) -> bool {
        self.measures.get().is_some()
    }

    /// Implements [`Store::is_building_windows`].
    pub(crate) fn is_building(&self) -> bool {
        let is_building =
            |cached: &MeasureTotals| cached.unfinished.keys().any(|key| cached.is_building(key, &[i64::MAX]));
        self.has_measures() && self.lock().iter().any(is_building) || self.summaries.is_building()
    }

    pub(crate) fn contains(&self, local: LocalTimeline<'_, '_>, measure: &Measure) -> bool {
        self.has_measures()
            && find(&mut self.lock(), local, measure)
                .is_some_and(|cached| cached.keys.contains_key(local.key))
    }

    /// Returns whether an encoded key of `column` has totals that cover at least `rows` rows.
    pub(crate) fn covers(&self, column: KeyColumn, key: &[u8], rows: usize) -> bool {
        let has_key =
            |cached: &MeasureTotals| cached.keys.get(key).is_some_and(|totals| totals.rows() >= rows);
        self.has_measures()
            && self.lock().iter().any(|cached| cached.columns.key == column && has_key(cached))
    }

    /// Returns whether the budget allows another temporary key.
    pub(crate) fn has_budget(&self, local: LocalTimeline<'_, '_>, measure: &Measure) -> bool {
        if self.has_measures() {
            has_budget(&mut self.lock(), local, measure)
        } else {
            has_budget(&mut [], local, measure)
        }
    }

    /// Adds the key's totals at each edge to `sums`. Returns `false` if that takes more than `rows_left`
    /// rows.
    pub(crate) fn read(
        &self,
        local: LocalTimeline<'_, '_>,
        measure: &Measure,
        edges_us: &[i64],
        rows_left: &mut usize,
        sums: &mut [i128],
    ) -> bool {
        let mut measures = self.lock();
        if let Some(cached) = find(&mut measures, local, measure) {
            let mut step_rows = rows_left.div_ceil(RESUME_DIVISOR);
            let is_resumed = cached.is_building(local.key, edges_us);
            let budget = if is_resumed { &mut step_rows } else { &mut *rows_left };
            if let Some(is_complete) = cached.read(local, edges_us, budget, sums) {
                return is_complete;
            }
        }

        let mut totals = KeyTotals::new(local, measure, edges_us, rows_left);
        let is_complete = totals.read(local, measure, edges_us, rows_left, sums);

        // The rest decides whether to cache the totals for the next read.
        let bytes = slot_bytes(local.key.len()) + totals.bytes(measure);
        let is_temporary = is_complete && bytes >= ROW_BYTES_MAX * totals.rows();
        if is_temporary && !has_budget(&mut measures, local, measure) {
            return true;
        }

        if find(&mut measures, local, measure).is_none() {
            // Make space by evicting the measure that has gone unread for the most writes.
            measures.sort_by_key(|cached| cached.idle_changes);
            measures.truncate(MEASURES_MAX - 1);
            measures.insert(0, MeasureTotals::new(measure.clone(), local.columns()));
        }

        let cached = find(&mut measures, local, measure).expect("the measure was just added");
        totals.counted_bytes = bytes;
        totals.expiry = cached.expiries.latest();
        cached.bytes += bytes;
        cached.is_tiered = local.table.disk.is_some();
        let previous = cached.keys.insert(local.key.into(), Box::new(totals));
        debug_assert!(previous.is_none(), "a cached key would have been read above");

        if is_temporary {
            cached.temporary_keys.insert(local.key.into());
        } else if !is_complete {
            cached.continue_later(local.key, edges_us);
        }

        is_complete
    }

    #[inline]
    pub(crate) fn insert(&mut self, row: RowRef<'_>, table: &Body) {
        if self.is_used() {
            self.change(row, 1, table.stored_rows());
        }
    }

    #[inline]
    pub(crate) fn remove(&mut self, row: RowRef<'_>, table: &Body) {
        if self.is_used() {
            self.change(row, -1, table.stored_rows());
        }
    }

    #[inline(never)]
    fn change(&mut self, row: RowRef<'_>, sign: i64, table_rows: usize) {
        self.summaries.change(row, sign);
        if let Some(Ok(measures)) = self.measures.get_mut().map(Mutex::get_mut) {
            measures.retain_mut(|cached| {
                let key = key::of_row(row, &[cached.columns.key]);
                let time_us = cached.columns.time.read(row.fixed);
                if let Some(totals) = cached.keys.get_mut(&key[..]) {
                    cached.expiries.apply(totals, &cached.measure);
                    totals.change(&cached.measure, time_us, row, sign);
                    cached.account(&key);
                }

                cached.count_change(table_rows);
                !cached.keys.is_empty() && cached.idle_changes < IDLE_CHANGES + cached.bytes
            });
            if !measures.is_empty() {
                return;
            }
        }

        // The cache is empty or poisoned. Dropping it lets later writes skip it entirely.
        self.measures.take();
    }

    /// Evicts the keys with the fewest rows until the totals fit in `bytes_max`. The limit per row does not
    /// bound their memory if the rows are on disk.
    pub(crate) fn shrink_to(&mut self, bytes_max: usize) {
        let Some(Ok(measures)) = self.measures.get_mut().map(Mutex::get_mut) else { return };

        // The first pass evicts only the keys whose rows have expired.
        let mut rows_min = 1;
        while rows_min <= LARGE_KEY_ROWS {
            for MeasureTotals { measure, keys, bytes, unfinished, expiries, .. } in measures.iter_mut() {
                keys.retain(|key, totals| {
                    expiries.apply(totals, measure);
                    totals.rows() >= rows_min || unfinished.contains_key(key)
                });
                keys.shrink_to(2 * keys.len());
                *bytes = keys.values().map(|totals| totals.counted_bytes).sum();
            }

            if measures.iter().map(|cached| cached.bytes).sum::<usize>() <= bytes_max {
                return;
            }
            rows_min = (2 * rows_min).max(64);
        }
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        let totals: u64 =
            if self.has_measures() { self.lock().iter().map(|cached| cached.bytes as u64).sum() } else { 0 };
        totals + self.summaries.allocated_bytes()
    }

    /// Locks the cache. If a reader panicked, the totals may be inconsistent, so the cache is cleared.
    fn lock(&self) -> MutexGuard<'_, Vec<MeasureTotals>> {
        let mutex = self.measures.get_or_init(Mutex::default);
        mutex.lock().unwrap_or_else(|poison| {
            mutex.clear_poison();
            let mut measures = poison.into_inner();
            measures.clear();
            measures
        })
    }
}

/// Finds the totals of a measure and marks them as recently used.
fn find<'t>(
    measures: &'t mut [MeasureTotals],
    local: LocalTimeline<'_, '_>,
    measure: &Measure,
) -> Option<&'t mut MeasureTotals> {
    let columns = local.columns();
    let found = measures
        .iter_mut()
        .find(|cached| cached.measure.signature == measure.signature && cached.columns == columns)?;
    found.idle_changes = 0;
    Some(found)
}

/// Returns whether another temporary key fits in the budget of `ROW_BYTES_MAX / 2` bytes per table row. In a
/// tiered table, where few rows are in memory, [`TableTotals::shrink_to`] limits the size instead.
fn has_budget(measures: &mut [MeasureTotals], local: LocalTimeline<'_, '_>, measure: &Measure) -> bool {
    let bytes = measures.iter().map(|cached| cached.bytes).sum::<usize>() + KeyTotals::bytes_min(measure);
    local.is_scattered()
        && (local.table.disk.is_some() || bytes < ROW_BYTES_MAX / 2 * local.table_rows())
        && find(measures, local, measure)
            .is_none_or(|cached| cached.temporary_keys.len() < TEMPORARY_KEYS_MAX)
}

impl MeasureTotals {
    fn new(measure: Measure, columns: TimelineColumns) -> MeasureTotals {
        MeasureTotals {
            measure,
            columns,
            keys: FxHashMap::default(),
            bytes: 0,
            idle_changes: 0,
            temporary_keys: FxHashSet::default(),
            changes_since_eviction: 0,
            is_tiered: false,
            unfinished: BTreeMap::new(),
            expiries: Expiries::default(),
        }
    }

    /// Counts a write. Evicts the temporary keys if they are due, or if the table has become too small for
    /// them.
    fn count_change(&mut self, table_rows: usize) {
        self.idle_changes += 1;
        self.changes_since_eviction += 1;
        if self.changes_since_eviction > TEMPORARY_KEY_CHANGES * self.temporary_keys.len()
            || !self.is_tiered && self.bytes >= ROW_BYTES_MAX * table_rows
        {
            self.changes_since_eviction = 0;
            // This evicts the key, unless it now has enough rows to stay.
            for key in std::mem::take(&mut self.temporary_keys) {
                self.account(&key);
            }
        }
    }

    /// Records an expiry. If the TTL is on another column, the expiring rows can be anywhere in a timeline,
    /// so large keys retract them instead of discarding all points that might be affected.
    fn expire(&mut self, table: &Table, disk: &DiskRows, cutoff: i64) {
        let until_us = disk.latest_before(cutoff, self.columns.time);

        if !disk.expires_by(self.columns.time) {
            let mut rows_left = EXPIRY_ROWS_MAX;
            for (key, totals) in &mut self.keys {
                self.expiries.apply(totals, &self.measure);
                if totals.rows() >= RETRACTING_KEY_ROWS
                    && totals.reaches(until_us)
                    && let Some(local) = table.timeline(self.columns, key)
                    && local.visit_expiring(disk, cutoff, &mut rows_left, |time_us, row| {
                        totals.change(&self.measure, time_us, row, -1);
                    })
                {
                    totals.expiry = self.expiries.latest() + 1;
                }
            }
        }

        self.expiries.push(until_us);
    }

    /// Queues an incomplete read. The earliest and the latest ones cover the rows of those in between.
    fn continue_later(&mut self, key: &[u8], edges_us: &[i64]) {
        let reads = self.unfinished.entry(key.into()).or_default();
        if let Err(position) = reads.binary_search_by(|other| other.as_slice().cmp(edges_us)) {
            reads.insert(position, edges_us.to_vec());
        }
        if reads.len() > UNFINISHED_READS_MAX {
            reads.remove(UNFINISHED_READS_MAX / 2);
        }
    }

    /// Returns whether a read probably depends on a build. One for a late event does not affect later events.
    fn is_building(&self, key: &[u8], edges_us: &[i64]) -> bool {
        self.unfinished.get(key).and_then(|reads| reads.last()?.last()).is_some_and(|latest_us| {
            edges_us.last() <= Some(latest_us)
                || self.keys.get(key).is_some_and(|totals| totals.served_us < *latest_us)
        })
    }

    /// Continues the latest incomplete read of one key, and returns whether there was such a key.
    fn build(&mut self, table: &Table, mut rows_left: usize) -> bool {
        let Some(mut reads) = self.unfinished.first_entry() else { return false };
        let key = reads.key().clone();

        if let Some((edges_us, local)) = reads.get_mut().pop().zip(table.timeline(self.columns, &key)) {
            let mut sums = vec![0; self.measure.edges * self.measure.width];
            self.read(local, &edges_us, &mut rows_left, &mut sums);
        } else {
            reads.remove();
            if let Some(totals) = self.keys.get_mut(&key) {
                totals.discard_unread_ties();
            }
            self.account(&key);
        }

        true
    }

    /// Reads the totals of a key, if it is cached, and returns whether `rows_left` sufficed.
    fn read(
        &mut self,
        local: LocalTimeline<'_, '_>,
        edges_us: &[i64],
        rows_left: &mut usize,
        sums: &mut [i128],
    ) -> Option<bool> {
        let totals = self.keys.get_mut(local.key)?;
        self.expiries.apply(totals, &self.measure);

        let is_complete = totals.read(local, &self.measure, edges_us, rows_left, sums);
        if !is_complete {
            self.continue_later(local.key, edges_us);
        }

        self.account(local.key);
        Some(is_complete)
    }

    /// Records the size of a key's totals, or evicts them if they exceed the memory limit.
    fn account(&mut self, key: &[u8]) {
        let Some(totals) = self.keys.get_mut(key) else { return };
        debug_assert!(totals.counted_bytes <= self.bytes, "the measure's size includes every key");

        self.bytes -= totals.counted_bytes;
        totals.counted_bytes = slot_bytes(key.len()) + totals.bytes(&self.measure);

        if totals.counted_bytes < ROW_BYTES_MAX * totals.rows()
            || self.temporary_keys.contains(key)
            || self.unfinished.contains_key(key)
        {
            self.bytes += totals.counted_bytes;
        } else {
            self.keys.remove(key);
            self.keys.shrink_to(2 * self.keys.len());
        }
    }
}
