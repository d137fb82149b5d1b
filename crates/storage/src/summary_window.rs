//! One sliding window of the [summary cache](crate::summaries), and the memory that all windows share.
//!
//! A window tracks which rows of each partition it contains. A partition can therefore add missing rows or
//! retract expiring ones without the others.

use crate::{
    Timeline,
    history::{ScanEnd, TIES_MAX},
    local_timeline::LocalTimeline,
    tier::{DiskError, DiskRows, SpanSnapshot},
    totals::RESUME_DIVISOR,
};
use std::{
    any::Any,
    collections::VecDeque,
    fmt::Debug,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tollgate_schema::row::{RowBuf, RowRef};

/// A window with fewer rows is evicted, because scanning it is cheap.
pub(crate) const ROWS_MIN: usize = 32;
/// A window is evicted if it is not read during this many writes to the table, plus [`IDLE_WRITES_PER_ROW`]
/// for each of its rows. This amortizes the cost of rebuilding it.
pub(crate) const IDLE_WRITES: usize = 4096;
const IDLE_WRITES_PER_ROW: usize = 64;
/// The number of consecutive reads far from a window that must scan before it is rebuilt there.
const DISTANT_READS: usize = 3;
/// The number of reads that are refused after a summary exceeded the capacity or failed to build. One more is
/// refused for every [`BACKOFF_ROWS`] rows that it had, which amortizes the cost of the next attempt.
const BACKOFF_READS: usize = 32;
const BACKOFF_ROWS: usize = 64;

static CAPACITY_BYTES: AtomicUsize = AtomicUsize::new(256 << 20);
static LIVE_BYTES: AtomicUsize = AtomicUsize::new(0);
static OFFLINE_BYTES: AtomicUsize = AtomicUsize::new(0);
/// The number of windows created so far, which serves as a clock.
static WINDOWS_CREATED: AtomicUsize = AtomicUsize::new(0);

/// Limits the memory of the summaries that transactions read. Those of offline jobs and very late events have
/// a separate pool of the same size, so that they cannot displace them. The default is 256 MiB.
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

/// The reason that a read gets no summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoSummary {
    /// The summary is too far from the requested window.
    Distant,
    /// The requested window is far behind a summary that later events need.
    Late,
    /// The summary is still being built.
    Unfinished,
    /// The summary does not fit in memory.
    TooLarge,
}

/// The times after the first timestamp, up to and including the second.
pub(crate) type Span = (i64, i64);

/// Returns the parts of `span` before and after `other`. Either may be empty.
fn difference(span: Span, other: Span) -> [Span; 2] {
    [(span.0, span.1.min(other.0)), (span.0.max(other.1), span.1)]
}

/// Counts the rows in a span, but stops soon after there are more than `rows_max`.
pub(crate) fn count_rows(local: LocalTimeline<'_, '_>, (after_us, until_us): Span, rows_max: usize) -> usize {
    let mut rows = 0;
    if after_us < until_us {
        let end = ScanEnd { rows_max: rows_max + 1, ties_max: rows_max + 1, ..ScanEnd::at(until_us) };
        local.scan(after_us, end, &mut 0, |_, _| rows += 1);
    }

    rows
}

/// Returns whether a span has at most `rows_max` rows in all partitions.
pub(crate) fn is_short(timeline: &Timeline<'_>, key: &[u8], span: Span, rows_max: usize) -> bool {
    let subtract = |rows_left: usize, local| rows_left.checked_sub(count_rows(local, span, rows_left));
    rows_max == usize::MAX || timeline.locals(key).try_fold(rows_max, subtract).is_some()
}

/// Memory that is counted against the capacity and reported by one table until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    bytes: usize,
    table_bytes: Arc<AtomicUsize>,
    pool: &'static AtomicUsize,
}

impl Reservation {
    /// Reserves memory, unless that exceeds the capacity.
    pub(crate) fn new(table_bytes: &Arc<AtomicUsize>, bytes: usize, is_offline: bool) -> Option<Reservation> {
        let pool = if is_offline { &OFFLINE_BYTES } else { &LIVE_BYTES };
        let mut reservation = Reservation { bytes: 0, table_bytes: table_bytes.clone(), pool };
        reservation.resize(bytes).then_some(reservation)
    }

    /// Returns whether more than half of the capacity is in use.
    pub(crate) fn is_scarce(&self) -> bool {
        self.pool.load(Relaxed) > CAPACITY_BYTES.load(Relaxed) / 2
    }

    fn free_bytes(&self) -> usize {
        CAPACITY_BYTES.load(Relaxed).saturating_sub(self.pool.load(Relaxed))
    }

    /// Changes the size, unless it would grow beyond the capacity. Returns whether it did.
    fn resize(&mut self, bytes: usize) -> bool {
        // Rounding keeps most changes away from the counter that all threads share.
        let bytes = bytes.next_multiple_of(512);
        if bytes > self.bytes && self.pool.load(Relaxed) + (bytes - self.bytes) > CAPACITY_BYTES.load(Relaxed)
        {
            return false;
        }

        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes != before {
            // When the size shrinks, the wrapped difference subtracts.
            self.table_bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
            self.pool.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }

        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// Rows that a window has yet to add or remove.
#[derive(Debug)]
enum Pending {
    Rows {
        snapshot: Box<SpanSnapshot>,
        sign: i64,
    },
    /// The removal of a row that an earlier entry may still have to add.
    Removal(RowBuf),
}

/// The spans whose rows leave (-1) or enter (1) a window, and the number of those rows.
#[derive(Default)]
struct Edges<'a, 'k> {
    spans: Vec<(LocalTimeline<'a, 'k>, Span, i64)>,
    rows: usize,
}

/// A summary of exactly the rows in `parts`, once `pending` is applied.
#[derive(Debug)]
struct Contents {
    summary: Box<dyn Summary>,
    /// The span that the summary covers when it is complete.
    target: Span,
    /// The span of each partition. Either end is behind the target if the summary is unfinished.
    parts: Vec<Span>,
    pending: VecDeque<Pending>,
    rows: usize,
    /// The number of rows by which late events have moved the window back.
    lag_rows: usize,
    memory: Reservation,
    /// Set when the capacity is exceeded. The summary then ignores changes, and must be dropped.
    is_too_large: bool,
}

impl Contents {
    fn new(summary: Box<dyn Summary>, target: Span, partitions: usize, window: &Reservation) -> Contents {
        Contents {
            summary,
            target,
            parts: vec![(target.0, target.0); partitions],
            pending: VecDeque::new(),
            rows: 0,
            lag_rows: 0,
            memory: Reservation { bytes: 0, table_bytes: window.table_bytes.clone(), pool: window.pool },
            is_too_large: false,
        }
    }

    fn change(&mut self, row: RowRef<'_>, sign: i64) {
        if sign < 0 && !self.pending.is_empty() {
            self.pending.push_back(Pending::Removal(row.to_buf()));
        } else {
            self.apply(row, sign);
        }
    }

    fn apply(&mut self, row: RowRef<'_>, sign: i64) {
        debug_assert!(sign == 1 || sign == -1, "rows are added and removed one at a time");

        if !self.is_too_large {
            self.summary.change(row, sign);
            self.rows = self.rows.strict_add_signed(sign as isize);
            self.is_too_large = !self.memory.resize(self.summary.bytes());
        }
    }

    fn is_behind(&self, part: usize) -> bool {
        !self.pending.is_empty() || self.parts[part].0 < self.target.0 || self.parts[part].1 < self.target.1
    }

    fn is_complete(&self) -> bool {
        !(0..self.parts.len()).any(|part| self.is_behind(part))
    }

    fn is_worth_caching(&self) -> bool {
        self.rows >= ROWS_MIN || !self.is_complete()
    }

    /// Returns the edges for sliding a complete summary to `span`, except for the rows that enter at its end.
    /// Returns `None` if they have more than `rows_max` rows, or if a scan would cost less than sliding there
    /// and back.
    fn edges<'a, 'k>(
        &self,
        timeline: &Timeline<'a>,
        key: &'k [u8],
        span: Span,
        rows_max: usize,
    ) -> Option<Edges<'a, 'k>> {
        if span.0 > self.target.1 || span.1 < self.target.0 {
            return None;
        }

        // A series of late events must not move the window further than the next current one can return it.
        let rows_max = if self.rows + self.lag_rows <= rows_max {
            rows_max.min(ROWS_MIN + self.rows / 4)
        } else if span.1 < self.target.1 {
            rows_max.saturating_sub(self.lag_rows)
        } else {
            rows_max + self.lag_rows
        };

        let mut edges = Edges::default();
        for (local, part) in timeline.locals(key).zip(&self.parts) {
            let [older, newer] = difference(*part, span);
            let [entering, _] = difference(span, *part);
            for (edge, sign) in [(older, -1), (newer, -1), (entering, 1)] {
                let rows = count_rows(local, edge, rows_max - edges.rows);
                edges.rows += rows;
                if edges.rows > rows_max {
                    return None;
                }
                if rows > 0 {
                    edges.spans.push((local, edge, sign));
                }
            }
        }

        Some(edges)
    }

    /// Applies the `edges` for `span`, and adds about `rows_max` new rows at the end.
    fn slide(
        &mut self,
        timeline: &Timeline<'_>,
        key: &[u8],
        span: Span,
        edges: Edges<'_, '_>,
        rows_max: usize,
    ) {
        for (local, (after_us, until_us), sign) in edges.spans {
            local.scan(after_us, ScanEnd::at(until_us), &mut 0, |_, row| self.change(row, sign));
        }
        for part in &mut self.parts {
            *part = (span.0, part.1.clamp(span.0, span.1));
        }

        let is_late = span.1 < self.target.1;
        self.target = span;
        let rows = edges.rows + self.advance_all(timeline, key, rows_max.saturating_add(self.lag_rows));
        self.lag_rows = if is_late { self.lag_rows + rows } else { self.lag_rows.saturating_sub(rows) };
    }

    /// Adds or removes about `rows_left` of the oldest rows in a span. Returns the end of the part that is
    /// applied or pending, which extends up to the next row.
    fn scan(&mut self, local: LocalTimeline<'_, '_>, span: Span, sign: i64, rows_left: &mut usize) -> i64 {
        let mut last_us = None;
        let next_us = local.scan(span.0, local.limited_end(span.1, *rows_left), &mut 0, |time_us, row| {
            last_us = Some(time_us);
            *rows_left = rows_left.saturating_sub(1);
            self.change(row, sign);
        });

        match next_us {
            i64::MAX => next_us,
            _ if last_us == Some(next_us) => {
                let snapshot = Box::new(SpanSnapshot::new(local, next_us..=next_us, TIES_MAX));
                self.pending.push_back(Pending::Rows { snapshot, sign });
                next_us
            }
            _ => next_us - 1,
        }
    }

    /// Applies about `rows_left` of the pending rows.
    fn apply_pending(&mut self, rows_left: &mut usize) {
        while *rows_left > 0
            && let Some(pending) = self.pending.pop_front()
        {
            match pending {
                Pending::Rows { mut snapshot, sign } => {
                    if !snapshot.read(rows_left, |row| self.apply(row, sign)) {
                        self.pending.push_front(Pending::Rows { snapshot, sign });
                    }
                }
                Pending::Removal(row) => {
                    *rows_left -= 1;
                    self.apply(row.as_ref(), -1);
                }
            }
        }
    }

    /// Moves one partition toward the target by about `rows_left` rows.
    fn advance(&mut self, local: LocalTimeline<'_, '_>, part: usize, rows_left: &mut usize) {
        while self.is_behind(part) && *rows_left > 0 && !self.is_too_large {
            let (after_us, until_us) = self.parts[part];
            let (start_us, end_us) = self.target;

            if !self.pending.is_empty() {
                self.apply_pending(rows_left);
            } else if after_us >= start_us {
                self.parts[part].1 = self.scan(local, (until_us, end_us), 1, rows_left).min(end_us);
            } else if after_us == until_us {
                self.parts[part] = (start_us, start_us);
            } else {
                let last_us = until_us.min(start_us);
                self.parts[part].0 = self.scan(local, (after_us, last_us), -1, rows_left).min(last_us);
            }
        }
    }

    /// Moves all partitions toward the target by about `rows_max` rows, and returns their number.
    fn advance_all(&mut self, timeline: &Timeline<'_>, key: &[u8], rows_max: usize) -> usize {
        let mut rows_left = rows_max;
        for (part, local) in timeline.locals(key).enumerate() {
            self.advance(local, part, &mut rows_left);
        }

        rows_max - rows_left
    }

    /// Removes a partition's rows up to `last_us`. Returns `false` if `rows_left` does not suffice and the
    /// rest cannot be deferred.
    fn retract(
        &mut self,
        local: LocalTimeline<'_, '_>,
        part: usize,
        last_us: i64,
        rows_left: &mut usize,
    ) -> bool {
        let (after_us, until_us) = self.parts[part];
        let last_us = last_us.min(until_us);
        *rows_left = ROWS_MIN.max(*rows_left);

        let reached_us = self.scan(local, (after_us, last_us), -1, rows_left);
        if reached_us < last_us {
            if local.is_scattered() {
                return false;
            }

            let snapshot = Box::new(SpanSnapshot::new(local, reached_us + 1..=last_us, 0));
            self.pending.push_back(Pending::Rows { snapshot, sign: -1 });
        }

        self.apply_pending(rows_left);

        // Later expiries can skip the window until they reach its oldest row.
        self.parts[part].0 = reached_us.clamp(last_us, until_us);
        true
    }
}

#[derive(Debug)]
pub(crate) struct Window {
    /// Taken out during a change, so that unwinding cannot leave an inconsistent summary behind.
    contents: Option<Contents>,
    /// Whether the window serves the events that are too late for the key's main window.
    is_for_late_events: bool,
    /// The number of reads to refuse before the contents are rebuilt.
    refusals_left: usize,
    /// The free capacity that ends those refusals early, if the contents were too large.
    retry_bytes: usize,
    /// Whether the contents have exceeded the capacity since the last successful read.
    pub(crate) was_too_large: bool,
    /// The budget of the last read.
    rows_max: usize,
    /// The number of writes to the table since the last read, as of the last sweep.
    idle_writes: Option<usize>,
    /// The values of [`WINDOWS_CREATED`] after the creation and at the last read.
    pub(crate) created: usize,
    pub(crate) last_read: usize,
    memory: Reservation,
}

impl Window {
    pub(crate) fn new(memory: Reservation, is_for_late_events: bool) -> Window {
        let created = WINDOWS_CREATED.fetch_add(1, Relaxed) + 1;
        Window {
            contents: None,
            is_for_late_events,
            refusals_left: 0,
            retry_bytes: usize::MAX,
            was_too_large: false,
            rows_max: usize::MAX,
            idle_writes: None,
            created,
            last_read: created,
            memory,
        }
    }

    /// Returns the end of the span that the window covers or is moving to.
    pub(crate) fn until_us(&self) -> Option<i64> {
        self.contents.as_ref().map(|contents| contents.target.1)
    }

    /// Returns whether a partition has rows to add or remove.
    pub(crate) fn is_behind(&self, part: usize) -> bool {
        self.contents.as_ref().is_some_and(|contents| contents.is_behind(part))
    }

    /// Frees the summary. The next read builds it again.
    pub(crate) fn clear(&mut self) {
        if self.contents.take().is_some() {
            self.refusals_left = 0;
        }
    }

    /// Puts back the contents after a change, unless they have become too large.
    fn restore(&mut self, contents: Contents) {
        if contents.is_too_large {
            self.was_too_large = true;
            let available_bytes = self.memory.free_bytes() + contents.memory.bytes;
            self.retry_bytes = available_bytes.saturating_add(available_bytes / 4 + 1);
            self.refusals_left = BACKOFF_READS + contents.rows / BACKOFF_ROWS;
        } else {
            self.contents = Some(contents);
        }
    }

    /// Applies a write in one partition. Returns whether the window should stay in the cache.
    pub(crate) fn change(&mut self, part: usize, time_us: i64, row: RowRef<'_>, sign: i64) -> bool {
        let contains_row = |(after_us, until_us): Span| after_us < time_us && time_us <= until_us;
        let affected = self.contents.take_if(|contents| contains_row(contents.parts[part]));
        let Some(mut contents) = affected else { return true };

        contents.change(row, sign);
        let stays = contents.is_worth_caching();
        if stays {
            self.restore(contents);
        }

        stays
    }

    /// Retracts the disk rows of one partition that `cutoff` is about to hide. Returns whether the window
    /// should stay in the cache.
    pub(crate) fn expire(
        &mut self,
        local: LocalTimeline<'_, '_>,
        part: usize,
        disk: &DiskRows,
        cutoff: i64,
        rows_left: &mut usize,
    ) -> bool {
        let time = local.columns().time;
        let latest_us = disk.latest_before(cutoff, time);
        let affected =
            self.contents.take_if(|contents| contents.parts[part].0 < latest_us.min(contents.parts[part].1));
        let Some(mut contents) = affected else { return true };

        let (after_us, until_us) = contents.parts[part];
        let is_retracted = if disk.expires_by(time) {
            // An unreadable row must not keep the others from expiring.
            DiskError::catch(|| contents.retract(local, part, latest_us, rows_left)).unwrap_or(false)
        } else {
            local.visit_expiring(disk, cutoff, rows_left, |time_us, row| {
                if after_us < time_us && time_us <= until_us {
                    contents.change(row, -1);
                }
            })
        };

        let stays = is_retracted && contents.is_worth_caching();
        if stays {
            self.restore(contents);
        }

        stays
    }

    /// Counts the writes between two sweeps. Returns whether the window should stay in the cache.
    pub(crate) fn age(&mut self, writes: usize) -> bool {
        let idle_writes = self.idle_writes.map_or(0, |idle| idle + writes);
        self.idle_writes = Some(idle_writes);

        // If one read cannot rebuild the summary, a quiet key would never get a result.
        let rows = self.contents.as_ref().map_or(0, |contents| contents.rows);
        let is_needed = rows > self.rows_max && !self.is_for_late_events && !self.memory.is_scarce();
        let stays = is_needed || idle_writes < IDLE_WRITES + IDLE_WRITES_PER_ROW * rows;
        if !stays {
            // Other partitions may still list the window, but it will miss this one's writes.
            self.clear();
        }
        stays
    }

    /// Moves one partition by about `rows_left` rows. Returns whether it is still behind.
    pub(crate) fn build(&mut self, local: LocalTimeline<'_, '_>, part: usize, mut rows_left: usize) -> bool {
        let Some(mut contents) = self.contents.take() else { return false };

        // After a disk error, the next read starts over.
        let refusals_left = std::mem::take(&mut self.refusals_left);
        contents.advance(local, part, &mut rows_left);
        self.refusals_left = refusals_left;

        self.restore(contents);
        self.is_behind(part)
    }

    /// Changes the contents for a read. Fails unless they are then complete.
    fn update(&mut self, change: impl FnOnce(&mut Contents)) -> Result<(), NoSummary> {
        let mut contents = self.contents.take().expect("the window has contents");

        // Back off if the summary unwinds, which it would probably do again. A disk error may be transient.
        self.refusals_left = BACKOFF_READS;
        self.retry_bytes = usize::MAX;
        if let Err(error) = DiskError::catch(|| change(&mut contents)) {
            self.refusals_left = 0;
            error.raise();
        }

        self.refusals_left = DISTANT_READS;
        self.restore(contents);
        let contents = self.contents.as_ref().ok_or(NoSummary::TooLarge)?;
        if contents.is_complete() { Ok(()) } else { Err(NoSummary::Unfinished) }
    }

    /// Moves the window forward to `span` by about `rows_max` rows. It ignores an earlier span, so that late
    /// events cannot delay a build.
    fn catch_up(
        &mut self,
        timeline: &Timeline<'_>,
        key: &[u8],
        span: Span,
        rows_max: usize,
    ) -> Result<(), NoSummary> {
        self.update(|contents| {
            if span.0 >= contents.target.0 && span.1 >= contents.target.1 {
                contents.target = span;
                contents.lag_rows = 0;
            }
            contents.advance_all(timeline, key, rows_max);
        })
    }

    /// Handles a read that the contents cannot slide to at once. Returns `false` if they must be rebuilt.
    fn follow(
        &mut self,
        timeline: &Timeline<'_>,
        key: &[u8],
        span: Span,
        rows_max: usize,
    ) -> Result<bool, NoSummary> {
        let Some(contents) = &self.contents else {
            if self.refusals_left == 0 || self.memory.free_bytes() >= self.retry_bytes {
                return Ok(false);
            }

            self.refusals_left -= 1;
            return Err(NoSummary::TooLarge);
        };

        let can_scan = is_short(timeline, key, span, rows_max);
        if can_scan && self.refusals_left > 0 {
            self.refusals_left -= 1;
            return Err(NoSummary::Distant);
        }

        let is_late = span.1 < contents.target.1;
        if is_late && !self.is_for_late_events && contents.rows + contents.lag_rows > rows_max {
            return Err(NoSummary::Late);
        }
        if can_scan || is_late || !contents.parts.iter().all(|part| (part.0..part.1).contains(&span.0)) {
            return Ok(false);
        }

        self.catch_up(timeline, key, span, rows_max).map(|()| true)
    }

    /// Slides the window to `span`, or builds it there. Returns the summary and its number of rows.
    pub(crate) fn slide<S: Summary>(
        &mut self,
        timeline: &Timeline<'_>,
        key: &[u8],
        span: Span,
        rows_max: usize,
        create: impl FnOnce() -> S,
    ) -> Result<(&mut S, usize), NoSummary> {
        debug_assert!(span.0 <= span.1, "`summarize` normalizes the span");

        self.idle_writes = None;
        self.last_read = WINDOWS_CREATED.load(Relaxed);
        self.rows_max = rows_max;
        if self.contents.as_ref().is_some_and(|contents| !contents.is_complete()) {
            self.catch_up(timeline, key, span, rows_max.div_ceil(RESUME_DIVISOR))?;
        }

        let edges = self.contents.as_ref().and_then(|contents| contents.edges(timeline, key, span, rows_max));
        if let Some(edges) = edges {
            self.update(|contents| contents.slide(timeline, key, span, edges, rows_max))?;
        } else if !self.follow(timeline, key, span, rows_max)? {
            self.contents =
                Some(Contents::new(Box::new(create()), span, timeline.stores.len(), &self.memory));
            self.catch_up(timeline, key, span, rows_max)?;
        }

        self.was_too_large = false;
        let contents = self.contents.as_mut().expect("the update succeeded");
        debug_assert!(contents.parts.iter().all(|part| *part == span), "the summary covers the span");

        let summary: &mut dyn Any = &mut *contents.summary;
        Ok((summary.downcast_mut().expect("a signature has one summary type"), contents.rows))
    }
}
