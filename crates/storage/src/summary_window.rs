//! One sliding window of the [summary cache](crate::summaries), and the memory that all windows share.
//!
//! A window tracks which rows of each partition it contains. A partition can therefore add missing rows or
//! retract expiring ones without the others.

use crate::{
    Timeline,
    history::ScanEnd,
    local_timeline::LocalTimeline,
    tier::{DiskError, DiskRows},
    totals::RESUME_DIVISOR,
};
use std::{
    any::Any,
    fmt::Debug,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tollgate_schema::row::RowRef;

/// A window with fewer rows is evicted, because scanning it is cheap.
pub(crate) const ROWS_MIN: usize = 32;
/// A window is evicted if it is not read during this many writes to the table, plus [`IDLE_WRITES_PER_ROW`]
/// for each of its rows. This amortizes the cost of rebuilding it.
pub(crate) const IDLE_WRITES: usize = 4096;
const IDLE_WRITES_PER_ROW: usize = 64;
/// The least number of consecutive reads far from a window that are refused before it is rebuilt there.
const DISTANT_READS: usize = 3;
/// The number of reads that are refused after a summary exceeded the capacity or failed to build. One more is
/// refused for every [`BACKOFF_ROWS`] rows that it had, which amortizes the cost of the next attempt.
const BACKOFF_READS: usize = 32;
const BACKOFF_ROWS: usize = 64;

static CAPACITY_BYTES: AtomicUsize = AtomicUsize::new(256 << 20);
static LIVE_BYTES: AtomicUsize = AtomicUsize::new(0);
static OFFLINE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Limits the memory of the summaries that transactions read. Those of offline jobs have a separate pool of
/// the same size, so that a backtest cannot displace them. The default is 256 MiB.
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
        let end = ScanEnd { rows_max: rows_max + 1, ..ScanEnd::at(until_us) };
        local.scan(after_us, end, &mut 0, |_, _| rows += 1);
    }

    rows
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

/// A summary of exactly the rows in `parts`.
#[derive(Debug)]
struct Contents {
    summary: Box<dyn Summary>,
    /// The span of the last read.
    target: Span,
    /// The span of each partition. It ends before the target if the summary is unfinished.
    parts: Vec<Span>,
    rows: usize,
    memory: Reservation,
    /// Set when the capacity is exceeded. The summary then ignores changes, and must be dropped.
    is_too_large: bool,
}

impl Contents {
    fn change(&mut self, row: RowRef<'_>, sign: i64) {
        debug_assert!(sign == 1 || sign == -1, "rows are added and removed one at a time");

        if !self.is_too_large {
            self.summary.change(row, sign);
            self.rows = self.rows.strict_add_signed(sign as isize);
            self.is_too_large = !self.memory.resize(self.summary.bytes());
        }
    }

    fn is_complete(&self) -> bool {
        self.parts.iter().all(|part| part.1 == self.target.1)
    }

    /// Returns the spans whose rows leave (-1) or enter (1) when the window slides to `span`, except those
    /// that enter at its end. Returns `None` if they have more than `rows_max` rows, or if sliding there and
    /// back would cost more than a scan.
    fn edges<'a, 'k>(
        &self,
        timeline: &Timeline<'a>,
        key: &'k [u8],
        span: Span,
        rows_max: usize,
    ) -> Option<Vec<(LocalTimeline<'a, 'k>, Span, i64)>> {
        if span.0 > self.target.1 || span.1 < self.target.0 {
            return None;
        }

        let mut rows_left = rows_max.min(ROWS_MIN + self.rows / 4);
        let mut edges = Vec::new();
        for (local, part) in timeline.locals(key).zip(&self.parts) {
            let [older, newer] = difference(*part, span);
            let [entering, _] = difference(span, *part);
            for (edge, sign) in [(older, -1), (newer, -1), (entering, 1)] {
                let rows = count_rows(local, edge, rows_left);
                rows_left = rows_left.checked_sub(rows)?;
                if rows > 0 {
                    edges.push((local, edge, sign));
                }
            }
        }

        Some(edges)
    }

    /// Adds about `rows_max` of the rows that a partition lacks at the end. Returns their number.
    fn extend(&mut self, local: LocalTimeline<'_, '_>, part: usize, rows_max: usize) -> usize {
        let rows_before = self.rows;
        let after_us = self.parts[part].1;
        let end = ScanEnd { rows_max, ..ScanEnd::at(self.target.1) };

        if after_us < end.until_us && !self.is_too_large {
            let next_us = local.scan(after_us, end, &mut 0, |_, row| self.change(row, 1));
            self.parts[part].1 = if end.is_reached(next_us) { end.until_us } else { next_us - 1 };
        }

        self.rows - rows_before
    }
}

#[derive(Debug)]
pub(crate) struct Window {
    /// Taken out during a change, so that unwinding cannot leave an inconsistent summary behind.
    contents: Option<Contents>,
    /// The number of reads to refuse before the contents are rebuilt.
    refusals_left: usize,
    /// The number of writes to the table since the last read, as of the last sweep.
    idle_writes: Option<usize>,
    memory: Reservation,
}

impl Window {
    pub(crate) fn new(memory: Reservation) -> Window {
        Window { contents: None, refusals_left: 0, idle_writes: None, memory }
    }

    /// Puts back the contents after a change, unless they have become too large.
    fn restore(&mut self, contents: Contents) {
        if contents.is_too_large {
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
        let stays = contents.rows >= ROWS_MIN;
        if stays {
            self.restore(contents);
        }

        stays
    }

    /// Retracts the disk rows of one partition that `cutoff` is about to hide. Returns whether the window
    /// should stay in the cache, which it cannot if `rows_left` does not suffice.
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
        let is_complete = if disk.expires_by(time) {
            let end = ScanEnd { rows_max: ROWS_MIN.max(*rows_left), ..ScanEnd::at(latest_us.min(until_us)) };
            let next_us = local.scan(after_us, end, &mut 0, |_, row| {
                *rows_left = rows_left.saturating_sub(1);
                contents.change(row, -1);
            });

            // Later expiries can skip the window until they reach its oldest row.
            contents.parts[part].0 = (next_us - 1).min(until_us);
            end.is_reached(next_us)
        } else {
            local.visit_expiring(disk, cutoff, rows_left, |time_us, row| {
                if after_us < time_us && time_us <= until_us {
                    contents.change(row, -1);
                }
            })
        };

        let stays = is_complete && contents.rows >= ROWS_MIN;
        if stays {
            self.restore(contents);
        }

        stays
    }

    /// Counts the writes between two sweeps. Returns whether the window should stay in the cache.
    pub(crate) fn age(&mut self, writes: usize) -> bool {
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

    /// Adds about `rows_max` of the rows that one partition lacks. Returns whether it lacks more.
    pub(crate) fn build(&mut self, local: LocalTimeline<'_, '_>, part: usize, rows_max: usize) -> bool {
        let Some(mut contents) = self.contents.take() else { return false };
        contents.extend(local, part, rows_max);
        self.restore(contents);
        self.contents.as_ref().is_some_and(|contents| contents.parts[part].1 < contents.target.1)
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
        let edges = self.contents.as_ref().and_then(|contents| contents.edges(timeline, key, span, rows_max));
        if edges.is_none() && self.refusals_left > 0 {
            self.refusals_left -= 1;
            return Err(if self.contents.is_some() { NoSummary::Distant } else { NoSummary::TooLarge });
        }

        let (mut contents, edges) = self.contents.take().zip(edges).unwrap_or_else(|| {
            let target = (span.0, span.0);
            let parts = vec![target; timeline.stores.len()];
            let memory = Reservation {
                bytes: 0,
                table_bytes: self.memory.table_bytes.clone(),
                pool: self.memory.pool,
            };
            let summary = Box::new(create());
            (Contents { summary, target, parts, rows: 0, memory, is_too_large: false }, Vec::new())
        });

        // Back off if the summary unwinds, which it would probably do again. A disk error may be transient.
        self.refusals_left = BACKOFF_READS;
        let result = DiskError::catch(|| {
            for (local, (after_us, until_us), sign) in edges {
                local.scan(after_us, ScanEnd::at(until_us), &mut 0, |_, row| contents.change(row, sign));
            }

            let mut rows_left = if contents.is_complete() { rows_max } else { rows_max / RESUME_DIVISOR };
            contents.target = span;
            for (part, local) in timeline.locals(key).enumerate() {
                contents.parts[part] = (span.0, contents.parts[part].1.clamp(span.0, span.1));
                rows_left = rows_left.saturating_sub(contents.extend(local, part, rows_left));
            }
        });
        if let Err(error) = result {
            self.refusals_left = 0;
            error.raise();
        }

        // A few stray events must not displace a summary that takes many steps to build.
        self.refusals_left = DISTANT_READS + contents.rows / rows_max.max(1);
        self.restore(contents);

        let contents = self.contents.as_mut().ok_or(NoSummary::TooLarge)?;
        if !contents.is_complete() {
            return Err(NoSummary::Unfinished);
        }

        let summary: &mut dyn Any = &mut *contents.summary;
        Ok((summary.downcast_mut().expect("a signature has one summary type"), contents.rows))
    }
}
