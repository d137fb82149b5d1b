//! A per-table cache of sliding-window summaries for hot keys.
//!
//! A [`Summary`] describes the rows of one key in one time window. A read slides the window by adding and
//! removing the rows at its edges, and a write inside the window is applied immediately. Unlike running
//! totals, summaries cannot be added up, so all partitions of a timeline share one.
//!
//! The cache is neither logged nor stored in snapshots, and losing it affects only performance.

use crate::{Timeline, history::ScanEnd, key, local_timeline::LocalTimeline, totals::TimelineColumns};
use rustc_hash::FxHashMap;
use std::{
    any::Any,
    collections::BTreeMap,
    fmt::Debug,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tollgate_schema::row::RowRef;

/// A window with fewer rows is evicted, because scanning it is cheap.
const ROWS_MIN: usize = 32;
/// Half of the capacity is reserved for windows with at least this many rows.
const LARGE_ROWS: usize = 4096;
/// A window is evicted if it is not read during this many writes to the table, plus [`IDLE_WRITES_PER_ROW`]
/// for each of its rows. This amortizes the cost of rebuilding it.
const IDLE_WRITES: usize = 4096;
const IDLE_WRITES_PER_ROW: usize = 64;
/// The number of consecutive reads far from a window that are refused before it is rebuilt at their position.
const DISTANT_READS: u32 = 3;
/// The number of reads that are refused after a summary exceeded the capacity or failed to build.
const BACKOFF_READS: u32 = 32;
/// The approximate memory of a window and its map entries, per partition.
const WINDOW_BYTES: usize = 384;

static CAPACITY_BYTES: AtomicUsize = AtomicUsize::new(256 << 20);
static USED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Limits the memory of all summaries in the process. The default is 256 MiB.
pub fn set_summary_capacity(bytes: u64) {
    CAPACITY_BYTES.store(usize::try_from(bytes).unwrap_or(usize::MAX), Relaxed);
}

/// An incrementally maintained function of a multiset of rows.
pub trait Summary: Any + Debug + Send {
    /// Adds a row if `sign` is 1, and removes a previously added row if it is -1.
    fn change(&mut self, row: RowRef<'_>, sign: i64);

    /// Returns the memory in use, in constant time.
    fn bytes(&self) -> usize;
}

/// The times after the first timestamp, up to and including the second.
type Span = (i64, i64);

/// Returns the parts of `span` before and after `other`. Either may be empty.
fn difference(span: Span, other: Span) -> [Span; 2] {
    [(span.0, span.1.min(other.0)), (span.0.max(other.1), span.1)]
}

/// Memory that is counted against the capacity and reported by one table until it is dropped.
#[derive(Debug)]
struct Reservation {
    bytes: usize,
    table_bytes: Arc<AtomicUsize>,
}

impl Reservation {
    fn new(table_bytes: &Arc<AtomicUsize>, bytes: usize) -> Reservation {
        let mut reservation = Reservation { bytes: 0, table_bytes: table_bytes.clone() };
        reservation.resize(bytes);
        reservation
    }

    /// Changes the size. Returns false if it grew and the capacity is now exceeded.
    fn resize(&mut self, bytes: usize) -> bool {
        // Rounding keeps most changes away from the counter that all threads share.
        let bytes = bytes.next_multiple_of(512);
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes != before {
            // When the size shrinks, the wrapped difference subtracts.
            self.table_bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
            USED_BYTES.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }

        bytes <= before || USED_BYTES.load(Relaxed) <= CAPACITY_BYTES.load(Relaxed)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// A summary of exactly the rows in `span`.
#[derive(Debug)]
struct Contents {
    summary: Box<dyn Summary>,
    span: Span,
    rows: usize,
    memory: Reservation,
}

impl Contents {
    /// Adds or removes a row. Returns whether the summary still fits in memory.
    fn change(&mut self, row: RowRef<'_>, sign: i64) -> bool {
        debug_assert!(sign == 1 || sign == -1, "rows are added and removed one at a time");

        self.summary.change(row, sign);
        self.rows = self.rows.strict_add_signed(sign as isize);
        self.memory.resize(self.summary.bytes())
    }
}

#[derive(Debug)]
struct Window {
    /// Taken out during a change, so that unwinding cannot leave an inconsistent summary behind.
    contents: Option<Contents>,
    /// The number of reads to refuse before the contents are rebuilt.
    refusals_left: u32,
    /// The number of writes to the table since the last read, as of the last sweep.
    idle_writes: Option<usize>,
    memory: Reservation,
}

type SharedWindow = Arc<Mutex<Window>>;

/// The signature of a summary and the number of partitions that it covers.
type WindowId = (u128, usize);

/// The windows of each key. This is a tree because clients control the keys.
type Keys = BTreeMap<Box<[u8]>, FxHashMap<WindowId, SharedWindow>>;

#[derive(Debug, Default)]
struct Windows {
    timelines: Vec<(TimelineColumns, Keys)>,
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

    /// Applies an insert (`sign` is 1) or a delete (-1) to the windows that contain the row.
    pub(crate) fn change(&mut self, row: RowRef<'_>, sign: i64) {
        let Some(windows) = self.0.get_mut() else { return };
        let windows = windows.get_mut().unwrap_or_else(PoisonError::into_inner);

        let mut key_count = 0;
        for (columns, keys) in &mut windows.timelines {
            key_count += keys.len();
            let key = key::of_row(row, &[columns.key]);
            let Some(key_windows) = keys.get_mut(&key[..]) else { continue };
            key_windows.retain(|_, window| lock(window).change(columns.time.read(row.fixed), row, sign));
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
    fn evict_idle(&mut self) {
        let writes = std::mem::take(&mut self.writes_since_sweep);
        for (_, keys) in &mut self.timelines {
            keys.retain(|_, key_windows| {
                // Every partition ages a shared window, so each contributes only its share.
                key_windows.retain(|(_, partitions), window| lock(window).age(writes / partitions));
                !key_windows.is_empty()
            });
        }
    }
}

impl Window {
    /// Applies a write. Returns whether the window should stay in the cache.
    fn change(&mut self, time_us: i64, row: RowRef<'_>, sign: i64) -> bool {
        let affected =
            self.contents.take_if(|contents| contents.span.0 < time_us && time_us <= contents.span.1);
        let Some(mut contents) = affected else { return true };
        if contents.change(row, sign) && contents.rows >= ROWS_MIN {
            self.contents = Some(contents);
        }
        self.contents.is_some()
    }

    /// Counts the writes between two sweeps. Returns whether the window should stay in the cache.
    fn age(&mut self, writes: usize) -> bool {
        let idle_writes = self.idle_writes.map_or(0, |idle| idle + writes);
        self.idle_writes = Some(idle_writes);

        let rows = self.contents.as_ref().map_or(0, |contents| contents.rows);
        let stays = idle_writes < IDLE_WRITES + IDLE_WRITES_PER_ROW * rows;
        if !stays {
            // Other partitions may still list the window, but it will miss this one's writes.
            self.contents = None;
        }
        stays
    }

    /// Slides the window to `span`, or builds it there. Returns `None` if the caller should scan instead.
    fn slide<S: Summary>(
        &mut self,
        timeline: &Timeline<'_>,
        key: &[u8],
        span: Span,
        create: impl FnOnce() -> S,
    ) -> Option<&mut Contents> {
        debug_assert!(span.0 <= span.1, "`summarize` normalizes the span");

        self.idle_writes = None;
        let changes = self.contents.as_ref().and_then(|contents| timeline.edge_changes(contents, span));
        if changes.is_none() && self.refusals_left > 0 {
            self.refusals_left -= 1;
            return None;
        }

        // Assume failure, so that the backoff also applies if the summary is too large or this call unwinds.
        self.refusals_left = BACKOFF_READS;

        let (mut contents, changes) = self.contents.take().zip(changes).unwrap_or_else(|| {
            let memory = Reservation::new(&self.memory.table_bytes, 0);
            (Contents { summary: Box::new(create()), span: (span.0, span.0), rows: 0, memory }, Vec::new())
        });

        let mut fits = changes.into_iter().all(|(row, sign)| contents.change(row, sign));
        // The rows that enter at the end are streamed, because for a new summary they are the whole window.
        let [_, (after_us, until_us)] = difference(span, contents.span);
        if after_us < until_us {
            for local in timeline.locals(key) {
                local.scan(after_us, ScanEnd { until_us, more_times: 0 }, &mut 0, |_, row| {
                    fits = fits && contents.change(row, 1);
                });
            }
        }
        if !fits {
            return None;
        }

        contents.span = span;
        self.refusals_left = DISTANT_READS;
        Some(self.contents.insert(contents))
    }
}

/// Calls `access` with the windows of all keys of a timeline in one partition, and the table's byte counter.
fn with_keys<T>(local: LocalTimeline<'_, '_>, access: impl FnOnce(&mut Keys, &Arc<AtomicUsize>) -> T) -> T {
    let mut windows = lock(local.table.totals.summaries.0.get_or_init(Mutex::default));
    let Windows { timelines, bytes, .. } = &mut *windows;

    let columns = local.columns();
    let position = timelines.iter().position(|(other, _)| *other == columns).unwrap_or_else(|| {
        timelines.push((columns, Keys::new()));
        timelines.len() - 1
    });

    access(&mut timelines[position].1, bytes)
}

impl<'a> Timeline<'a> {
    /// Returns whether the key is likely to have a summary with one of the signatures.
    #[inline]
    pub fn has_summary(&self, signatures: &[u128]) -> bool {
        if self.stores.first().is_none_or(|store| !store.table(self.table).totals.summaries.is_used()) {
            return false;
        }
        let Some(key) = self.encoded_key() else { return false };

        let has_any = |keys: &mut Keys, _: &_| {
            let mut ids = signatures.iter().map(|signature| (*signature, self.stores.len()));
            keys.get(&key[..]).is_some_and(|key_windows| ids.any(|id| key_windows.contains_key(&id)))
        };
        self.locals(&key).next().is_some_and(|local| with_keys(local, has_any))
    }

    /// Calls `read` with a summary of the rows in `(after_us, until_us]` and their number. `create` returns
    /// an empty summary, which must be equivalent for all calls with this `signature`.
    ///
    /// The cost is proportional to the rows that entered or left the window since the previous call. Returns
    /// `None` if a scan is cheaper, or if the summary does not fit in memory.
    pub fn summarize<S: Summary, T>(
        &self,
        signature: u128,
        (after_us, until_us): (i64, i64),
        create: impl FnOnce() -> S,
        read: impl FnOnce(&mut S, usize) -> T,
    ) -> Option<T> {
        let key = self.encoded_key()?;
        let id = (signature, self.stores.len());
        let span = (after_us.min(until_us), until_us);
        let shared = self.find_window(&key, id).or_else(|| self.add_window(&key, id, span))?;

        let mut window = lock(&shared);
        let Contents { summary, rows, .. } = window.slide(self, &key, span, create)?;
        let summary: &mut dyn Any = &mut **summary;
        let rows = *rows;
        let result = read(summary.downcast_mut().expect("a signature has one summary type"), rows);
        drop(window);

        if rows < ROWS_MIN {
            for local in self.locals(&key) {
                with_keys(local, |keys, _| keys.get_mut(&key[..])?.remove(&id));
            }
        }

        Some(result)
    }

    /// Returns the window if every partition has it. Otherwise, it may have missed writes.
    fn find_window(&self, key: &[u8], id: WindowId) -> Option<SharedWindow> {
        let mut windows =
            self.locals(key).map(|local| with_keys(local, |keys, _| keys.get(key)?.get(&id).cloned()));
        let first = windows.next()??;
        windows.all(|other| other.is_some_and(|other| Arc::ptr_eq(&first, &other))).then_some(first)
    }

    /// Adds an empty window to every partition, if the capacity allows it.
    fn add_window(&self, key: &[u8], id: WindowId, span: Span) -> Option<SharedWindow> {
        let used = USED_BYTES.load(Relaxed);
        let capacity = CAPACITY_BYTES.load(Relaxed);
        if used >= capacity {
            return None;
        }

        // The upper half of the capacity is for large windows, whose scans cost the most.
        if used > capacity / 2 && self.rows_in(span, LARGE_ROWS).is_some() {
            return None;
        }

        let bytes = self.stores.len() * (WINDOW_BYTES + key.len());
        let memory = with_keys(self.locals(key).next()?, |_, counter| Reservation::new(counter, bytes));
        let window = Window { contents: None, refusals_left: 0, idle_writes: None, memory };
        let window = Arc::new(Mutex::new(window));

        // This replaces any stale window that only some of the partitions still have.
        for local in self.locals(key) {
            with_keys(local, |keys, _| keys.entry(key.into()).or_default().insert(id, window.clone()));
        }

        Some(window)
    }

    /// Returns the rows that leave (-1) or enter (1) a window when it slides to `span`, except those that
    /// enter at its end. Returns `None` if sliding there and back would cost more than a scan.
    fn edge_changes(&self, contents: &Contents, span: Span) -> Option<Vec<(RowRef<'a>, i64)>> {
        let [older, newer] = difference(contents.span, span);
        let [entering, _] = difference(span, contents.span);
        let mut changes = Vec::new();
        for (span, sign) in [(older, -1), (newer, -1), (entering, 1)] {
            // The three edges share one budget.
            let rows = self.rows_in(span, ROWS_MIN + contents.rows / 4 - changes.len())?;
            changes.extend(rows.into_iter().map(|row| (row, sign)));
        }

        Some(changes)
    }

    /// Returns the rows in a span, or `None` if there are more than `rows_max`.
    fn rows_in(&self, (after_us, until_us): Span, rows_max: usize) -> Option<Vec<RowRef<'a>>> {
        let time = self.locals(&[]).next()?.columns().time;
        let mut rows = Vec::new();
        if after_us < until_us {
            self.visit(until_us, |row| {
                if time.read(row.fixed) <= after_us {
                    return false;
                }
                rows.push(row);
                rows.len() <= rows_max
            });
        }

        (rows.len() <= rows_max).then_some(rows)
    }
}
