//! Which keys of a table have running totals, and of what. Readers make them and every change of a row
//! corrects them. They are neither logged nor in snapshots, and to lose them costs time only. Never knows:
//! what is summed up.
//!
//! A key *pays* for its totals if they take fewer than [`ROW_BYTES_MAX`] for each of its rows. A key with too
//! few rows for that is still slow to walk if they are scattered, so it gets totals *on credit* from the rest
//! of the table, for a while. Keys that are asked for often are the first to get credit again.

use crate::{
    history::TimeColumn,
    key::{self, KeyColumn},
    key_totals::KeyTotals,
    local_timeline::LocalTimeline,
    table::Body,
};
use rustc_hash::{FxHashMap, FxHashSet};
use std::{
    fmt::Debug,
    sync::{Arc, Mutex, MutexGuard, OnceLock},
};
use tollgate_schema::row::RowRef;

/// Totals are dropped when they take so many bytes for each row that they cover.
const ROW_BYTES_MAX: usize = 8;
/// A table has totals of so many measures. One more replaces the one that was idle longest.
const MEASURES_MAX: usize = 32;
/// A measure is dropped when nobody asked for it during so many changes, and one more for each of its bytes:
/// by then its upkeep has cost about as much as to count anew.
const IDLE_CHANGES: usize = 4096;
/// So many keys of a measure may have credit. It ends for all at once, while calls wait.
const DEBTORS_MAX: usize = 1024;
/// Credit ends after so many changes for each key that has it, so that little time goes into counting anew.
const CREDIT_CHANGES: usize = 2048;

/// What a row adds to totals: a pure function of the row.
pub trait Summands: Debug + Send + Sync {
    /// Adds to each total, wrapping around.
    fn add(&self, row: RowRef<'_>, totals: &mut [i128]);
}

/// Some totals that are always asked for together, at several times: the edges of windows.
#[derive(Clone, Debug)]
pub struct Measure {
    /// Measures with the same signature are equal, and share what the store keeps.
    pub signature: u128,
    /// How many totals there are.
    pub width: usize,
    pub edges: usize,
    pub summands: Arc<dyn Summands>,
}

impl Measure {
    /// With so many rows a key's totals are kept. The margin is for checkpoints, and for rows that expire.
    #[inline]
    pub(crate) fn rows_min(&self, key_bytes: usize) -> usize {
        (slot_bytes(key_bytes) + KeyTotals::bytes_min(self)) / (ROW_BYTES_MAX - 2)
    }
}

/// What a key takes in a hash table that is half full.
fn slot_bytes(key_bytes: usize) -> usize {
    2 * size_of::<(Box<[u8]>, Box<KeyTotals>)>() + key_bytes
}

/// Where rows have their key and their time. Unlike the number of an index, this lasts as long as the rows.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct TimelineColumns {
    pub(crate) key: KeyColumn,
    pub(crate) time: TimeColumn,
}

/// Readers only borrow the store, hence the lock; nobody waits for it, as a partition has one thread.
#[derive(Debug, Default)]
pub(crate) struct TableTotals(OnceLock<Mutex<Vec<MeasureTotals>>>);

#[derive(Debug)]
struct MeasureTotals {
    measure: Measure,
    columns: TimelineColumns,
    keys: FxHashMap<Box<[u8]>, Box<KeyTotals>>,
    bytes: usize,
    /// Changes of the table since anybody asked.
    idle_changes: usize,
    /// The keys that have credit.
    debtors: FxHashSet<Box<[u8]>>,
    /// Changes of the table since credit last ended.
    credit_changes: usize,
}

impl TableTotals {
    #[inline]
    pub(crate) fn is_used(&self) -> bool {
        self.0.get().is_some()
    }

    pub(crate) fn contains(&self, local: LocalTimeline<'_, '_>, measure: &Measure) -> bool {
        self.is_used()
            && find(&mut self.lock(), local, measure).is_some_and(|of| of.keys.contains_key(local.key))
    }

    /// Whether one more key may have totals that it does not pay for.
    pub(crate) fn has_credit(&self, local: LocalTimeline<'_, '_>, measure: &Measure) -> bool {
        match self.is_used() {
            true => has_credit(&mut self.lock(), local, measure),
            false => has_credit(&mut [], local, measure),
        }
    }

    /// Adds the key's totals at each edge to `sums`.
    pub(crate) fn read(
        &self,
        local: LocalTimeline<'_, '_>,
        measure: &Measure,
        edges_us: &[i64],
        sums: &mut [i128],
    ) {
        let mut measures = self.lock();
        let mut read =
            |totals: &mut KeyTotals, measure: &Measure| totals.read(local, measure, edges_us, sums);
        if find(&mut measures, local, measure).is_some_and(|of| of.update(local.key, &mut read)) {
            return;
        }
        let mut totals = KeyTotals::new(local, measure, edges_us);
        read(&mut totals, measure);
        let bytes = slot_bytes(local.key.len()) + totals.bytes(measure);
        let pays = bytes < ROW_BYTES_MAX * totals.rows();
        if !pays && !has_credit(&mut measures, local, measure) {
            return;
        }
        if find(&mut measures, local, measure).is_none() {
            measures.sort_by_key(|of| of.idle_changes);
            measures.truncate(MEASURES_MAX - 1);
            measures.insert(0, MeasureTotals::new(measure.clone(), local.columns()));
        }
        let of = find(&mut measures, local, measure).expect("it was just added");
        totals.counted_bytes = bytes;
        of.bytes += bytes;
        of.keys.insert(local.key.into(), Box::new(totals));
        of.debtors.extend((!pays).then(|| local.key.into()));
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
        if let Some(Ok(measures)) = self.0.get_mut().map(Mutex::get_mut) {
            measures.retain_mut(|of| {
                let (key, time_us) = (key::of_row(row, &[of.columns.key]), of.columns.time.of(row.fixed));
                of.update(&key, |totals, measure| totals.change(measure, time_us, row, sign));
                of.count_change(table_rows);
                !of.keys.is_empty() && of.idle_changes < IDLE_CHANGES + of.bytes
            });
            if !measures.is_empty() {
                return;
            }
        }
        self.0.take();
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        if self.is_used() { self.lock().iter().map(|of| of.bytes as u64).sum() } else { 0 }
    }

    /// A reader that panicked may have left totals half moved, so all are forgotten then.
    fn lock(&self) -> MutexGuard<'_, Vec<MeasureTotals>> {
        let mutex = self.0.get_or_init(Mutex::default);
        mutex.lock().unwrap_or_else(|poison| {
            mutex.clear_poison();
            let mut measures = poison.into_inner();
            measures.clear();
            measures
        })
    }
}

/// Finds the totals of a measure, and notes that they were asked for.
fn find<'t>(
    measures: &'t mut [MeasureTotals],
    local: LocalTimeline<'_, '_>,
    measure: &Measure,
) -> Option<&'t mut MeasureTotals> {
    let columns = local.columns();
    let found =
        measures.iter_mut().find(|of| of.measure.signature == measure.signature && of.columns == columns)?;
    found.idle_changes = 0;
    Some(found)
}

/// Credit is given up to half of what the table's rows would pay for.
fn has_credit(measures: &mut [MeasureTotals], local: LocalTimeline<'_, '_>, measure: &Measure) -> bool {
    let bytes = measures.iter().map(|of| of.bytes).sum::<usize>() + KeyTotals::bytes_min(measure);
    local.is_scattered()
        && bytes < ROW_BYTES_MAX / 2 * local.table_rows()
        && find(measures, local, measure).is_none_or(|of| of.debtors.len() < DEBTORS_MAX)
}

impl MeasureTotals {
    fn new(measure: Measure, columns: TimelineColumns) -> MeasureTotals {
        let (keys, debtors) = Default::default();
        MeasureTotals { measure, columns, keys, bytes: 0, idle_changes: 0, debtors, credit_changes: 0 }
    }

    /// Ends all credit when its time is over, or when the table has lost the rows that gave it.
    fn count_change(&mut self, table_rows: usize) {
        self.idle_changes += 1;
        self.credit_changes += 1;
        if self.credit_changes > CREDIT_CHANGES * self.debtors.len()
            || self.bytes >= ROW_BYTES_MAX * table_rows
        {
            self.credit_changes = 0;
            for key in std::mem::take(&mut self.debtors) {
                self.update(&key, |_, _| {});
            }
        }
    }

    /// Works on a key's totals, and drops them if they are too large for their rows then. Whether it had any.
    fn update(&mut self, key: &[u8], update: impl FnOnce(&mut KeyTotals, &Measure)) -> bool {
        let Some(totals) = self.keys.get_mut(key) else { return false };
        update(totals, &self.measure);
        self.bytes -= totals.counted_bytes;
        totals.counted_bytes = slot_bytes(key.len()) + totals.bytes(&self.measure);
        if totals.counted_bytes < ROW_BYTES_MAX * totals.rows() || self.debtors.contains(key) {
            self.bytes += totals.counted_bytes;
        } else {
            self.keys.remove(key);
            self.keys.shrink_to(2 * self.keys.len());
        }
        true
    }
}
