//! A per-table cache of sliding-window summaries for hot keys.
//!
//! A [`Summary`] describes the rows of one key in one time window. A read slides the window by adding and
//! removing the rows at its edges, and a write inside the window is applied immediately. Unlike running
//! totals, summaries cannot be added up, so all partitions of a timeline share one.
//!
//! The cache is neither logged nor stored in snapshots. The summary of a very large window is built in steps,
//! and reads return nothing until it is complete. Events that are too late to slide such a window get a
//! second one, so that they cannot take it away from current events.

use crate::{
    Timeline, key,
    local_timeline::LocalTimeline,
    summary_window::{IDLE_WRITES, NoSummary, ROWS_MIN, Reservation, Span, Summary, Window, is_short},
    table::Table,
    tier::DiskRows,
    totals::{EXPIRY_ROWS_MAX, TimelineColumns},
};
use rustc_hash::FxHashMap;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tollgate_schema::row::RowRef;

/// Half of the capacity is reserved for windows with at least this many rows.
const LARGE_ROWS: usize = 4096;
/// The approximate memory of a window and its map entries, per partition.
const WINDOW_BYTES: usize = 384;

type SharedWindow = Arc<Mutex<Window>>;

/// The identity of a window among those of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct WindowId {
    signature: u128,
    partitions: usize,
    is_for_late_events: bool,
}

/// The windows of each key, each with the position of this partition among those that share it. This is a
/// tree because clients control the keys.
type Keys = BTreeMap<Box<[u8]>, FxHashMap<WindowId, (SharedWindow, usize)>>;

#[derive(Debug, Default)]
struct Windows {
    timelines: Vec<(TimelineColumns, Keys)>,
    /// The windows that may lack rows of this partition, in the order in which they are built.
    unfinished: VecDeque<(TimelineColumns, Box<[u8]>, WindowId)>,
    writes_since_sweep: usize,
    bytes: Arc<AtomicUsize>,
}

/// The summaries of one table.
#[derive(Debug, Default)]
pub(crate) struct TableSummaries(OnceLock<Mutex<Windows>>);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl TableSummaries {
    #[inline]
    pub(crate) fn is_used(&self) -> bool {
        self.0.get().is_some()
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.0.get().map_or(0, |windows| lock(windows).bytes.load(Relaxed) as u64)
    }

    /// Implements [`Store::is_building_windows`](crate::Store::is_building_windows).
    pub(crate) fn is_building(&self) -> bool {
        let Some(windows) = self.0.get().map(lock) else { return false };
        windows.unfinished.iter().filter(|(_, _, id)| !id.is_for_late_events).any(|(columns, key, id)| {
            let keys = windows.timelines.iter().find(|(other, _)| other == columns);
            let window = keys.and_then(|(_, keys)| keys.get(key)?.get(id));
            window.is_some_and(|(window, _)| !lock(window).was_too_large)
        })
    }

    /// Applies an insert (`sign` is 1) or a delete (-1) to the windows that contain the row.
    pub(crate) fn change(&mut self, row: RowRef<'_>, sign: i64) {
        let Some(windows) = self.0.get_mut() else { return };
        let windows = windows.get_mut().unwrap_or_else(PoisonError::into_inner);

        let mut key_count = 0;
        for (columns, keys) in &mut windows.timelines {
            key_count += keys.len();
            let key = key::of_row(row, &[columns.key]);
            let Some(key_windows) = keys.get_mut(&key[..]) else { continue };
            let time_us = columns.time.read(row.fixed);
            key_windows.retain(|_, (window, part)| lock(window).change(*part, time_us, row, sign));
            if key_windows.is_empty() {
                keys.remove(&key[..]);
            }
        }

        windows.writes_since_sweep += 1;
        if key_count == 0 {
            // Dropping the empty cache lets later writes skip it.
            self.0.take();
        } else if windows.writes_since_sweep >= IDLE_WRITES + key_count {
            // A sweep visits every key, so the interval grows with their number.
            windows.evict_idle();
        }
    }
}

impl Windows {
    fn keys(&mut self, columns: TimelineColumns) -> &mut Keys {
        let position = self.timelines.iter().position(|(other, _)| *other == columns).unwrap_or_else(|| {
            self.timelines.push((columns, Keys::new()));
            self.timelines.len() - 1
        });

        &mut self.timelines[position].1
    }

    /// Queues a window for [`Table::build_summary`]. Those of current events come first.
    fn continue_later(&mut self, columns: TimelineColumns, key: &[u8], id: WindowId) {
        let entry = (columns, Box::<[u8]>::from(key), id);
        if !self.unfinished.contains(&entry) {
            let position = self
                .unfinished
                .partition_point(|(_, _, other)| id.is_for_late_events || !other.is_for_late_events);
            self.unfinished.insert(position, entry);
        }
    }

    fn evict_idle(&mut self) {
        let writes = std::mem::take(&mut self.writes_since_sweep);
        for (_, keys) in &mut self.timelines {
            keys.retain(|_, key_windows| {
                // Every partition ages a shared window, so each contributes only its share.
                key_windows.retain(|id, (window, _)| lock(window).age(writes / id.partitions));
                !key_windows.is_empty()
            });
        }
    }
}

impl Table {
    fn windows(&self) -> MutexGuard<'_, Windows> {
        lock(self.totals.summaries.0.get_or_init(Mutex::default))
    }

    /// Continues one unfinished summary, and returns whether there was one.
    pub(crate) fn build_summary(&self, rows_max: usize) -> bool {
        let Some(mut windows) = self.totals.summaries.0.get().map(lock) else { return false };
        let Some((columns, key, id)) = windows.unfinished.pop_front() else { return false };

        let window = windows.keys(columns).get(&key).and_then(|key_windows| key_windows.get(&id));
        let lacks_more = window
            .zip(self.timeline(columns, &key))
            .is_some_and(|((window, part), local)| lock(window).build(local, *part, rows_max));
        if lacks_more {
            windows.unfinished.push_front((columns, key, id));
        }

        true
    }

    /// Implements [`Table::expire_totals`] for the summaries.
    pub(crate) fn expire_summaries(&self, disk: &DiskRows, cutoff: i64) {
        let Some(mut windows) = self.totals.summaries.0.get().map(lock) else { return };
        let mut rows_left = EXPIRY_ROWS_MAX;
        let mut behind = Vec::new();

        for (columns, keys) in &mut windows.timelines {
            keys.retain(|key, key_windows| {
                let Some(local) = self.timeline(*columns, key) else { return false };
                key_windows.retain(|id, (window, part)| {
                    let mut window = lock(window);
                    let stays = window.expire(local, *part, disk, cutoff, &mut rows_left);
                    if window.is_behind(*part) {
                        behind.push((*columns, key.clone(), *id));
                    }
                    stays
                });
                !key_windows.is_empty()
            });
        }

        for (columns, key, id) in behind {
            windows.continue_later(columns, &key, id);
        }
    }
}

/// Frees the summaries that a deployment has probably replaced: those of all keys for which the window of
/// `key` has not been read since the time `created`.
fn clear_superseded(keys: &Keys, key: &[u8], created: usize) {
    for (id, (window, _)) in keys.get(key).into_iter().flatten() {
        let is_superseded = {
            let window = lock(window);
            !id.is_for_late_events && window.until_us().is_some() && window.last_read < created
        };

        if is_superseded {
            for (window, _) in keys.values().filter_map(|key_windows| key_windows.get(id)) {
                lock(window).clear();
            }
        }
    }
}

/// Calls `access` with the windows of all keys of a timeline in one partition.
fn with_keys<T>(local: LocalTimeline<'_, '_>, access: impl FnOnce(&mut Keys) -> T) -> T {
    access(local.table.windows().keys(local.columns()))
}

impl Timeline<'_> {
    /// Returns whether the key is likely to have a summary with one of the signatures.
    #[inline]
    pub fn has_summary(&self, signatures: &[u128]) -> bool {
        if self.stores.first().is_none_or(|store| !store.table(self.table).totals.summaries.is_used()) {
            return false;
        }
        let Some(key) = self.encoded_key() else { return false };

        let has_any = |keys: &mut Keys| {
            let mut ids = signatures.iter().map(|signature| self.window_id(*signature));
            keys.get(&key[..]).is_some_and(|key_windows| ids.any(|id| key_windows.contains_key(&id)))
        };
        self.locals(&key).next().is_some_and(|local| with_keys(local, has_any))
    }

    /// Calls `read` with a summary of the rows in `(after_us, until_us]` and their number. `create` returns
    /// an empty summary, which must be equivalent for all calls with this `signature`.
    ///
    /// The cost is proportional to the rows that entered or left the window since the previous call, and
    /// bounded by a small multiple of `rows_max`. Offline jobs pass `usize::MAX`. Later calls and
    /// [`Store::build_windows`](crate::Store::build_windows) continue an unfinished summary.
    pub fn summarize<S: Summary, T>(
        &self,
        signature: u128,
        (after_us, until_us): (i64, i64),
        rows_max: usize,
        create: impl Fn() -> S,
        read: impl FnOnce(&mut S, usize) -> T,
    ) -> Result<T, NoSummary> {
        let Some(key) = self.encoded_key() else { return Ok(read(&mut create(), 0)) };
        let span = (after_us.min(until_us), until_us);
        let main_id = self.window_id(signature);
        let late_id = WindowId { is_for_late_events: true, ..main_id };

        let mut id = main_id;
        let mut found = self.find_window(&key, main_id);
        if let Some(main_us) = found.as_ref().and_then(|main| lock(main).until_us())
            && until_us < main_us
            && let Some(late) = self.find_window(&key, late_id)
            && lock(&late)
                .until_us()
                .is_some_and(|late_us| late_us.abs_diff(until_us) < main_us.abs_diff(until_us))
        {
            id = late_id;
            found = Some(late);
        }

        loop {
            let is_new = found.is_none();
            let shared = found.or_else(|| self.add_window(&key, id, span, rows_max == usize::MAX));
            let shared = shared.ok_or(NoSummary::TooLarge)?;
            let mut window = lock(&shared);
            let created = window.created;

            let reason = match window.slide(self, &key, span, rows_max, &create) {
                Ok((summary, rows)) => {
                    let value = read(summary, rows);
                    drop(window);
                    if rows < ROWS_MIN {
                        self.remove_window(&key, id);
                    }
                    return Ok(value);
                }
                Err(reason) => reason,
            };
            drop(window);

            for local in self.locals(&key) {
                match reason {
                    NoSummary::Unfinished => local.table.windows().continue_later(local.columns(), &key, id),
                    // By the second read, the active rules have read all of their windows.
                    NoSummary::TooLarge if !is_new && id == main_id => {
                        with_keys(local, |keys| clear_superseded(keys, &key, created));
                    }
                    _ => {}
                }
            }
            if reason != NoSummary::Late {
                return Err(reason);
            }

            id = late_id;
            found = self.find_window(&key, late_id);
        }
    }

    fn window_id(&self, signature: u128) -> WindowId {
        WindowId { signature, partitions: self.stores.len(), is_for_late_events: false }
    }

    fn remove_window(&self, key: &[u8], id: WindowId) {
        for local in self.locals(key) {
            with_keys(local, |keys| keys.get_mut(key)?.remove(&id));
        }
    }

    /// Returns the window if every partition has it. Otherwise, it may have missed writes.
    fn find_window(&self, key: &[u8], id: WindowId) -> Option<SharedWindow> {
        let mut windows =
            self.locals(key).map(|local| with_keys(local, |keys| Some(keys.get(key)?.get(&id)?.0.clone())));
        let first = windows.next()??;
        windows.all(|other| other.is_some_and(|other| Arc::ptr_eq(&first, &other))).then_some(first)
    }

    /// Adds an empty window to every partition, if the capacity allows it.
    fn add_window(&self, key: &[u8], id: WindowId, span: Span, is_offline: bool) -> Option<SharedWindow> {
        // Release any stale window that only some of the partitions still have.
        self.remove_window(key, id);

        let is_offline = is_offline || id.is_for_late_events;
        let bytes = self.stores.len() * (WINDOW_BYTES + key.len());
        let memory = Reservation::new(&self.locals(key).next()?.table.windows().bytes, bytes, is_offline)?;

        // The upper half of the capacity is for large windows, whose scans cost the most.
        if memory.is_scarce() && is_short(self, key, span, LARGE_ROWS) {
            return None;
        }

        let window = Arc::new(Mutex::new(Window::new(memory, id.is_for_late_events)));
        for (part, local) in self.locals(key).enumerate() {
            with_keys(local, |keys| keys.entry(key.into()).or_default().insert(id, (window.clone(), part)));
        }

        Some(window)
    }
}
