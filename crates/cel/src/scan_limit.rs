//! The limits on the number of rows that one aggregate reads.

use crate::{
    aggregate::AggregateState,
    code::{Aggregate, Reducer, Step},
    evaluate::{NoValue, Outcome},
    scalar::Scalar,
};
use std::cell::Cell;
use tollgate_schema::row::RowRef;

/// The default number of rows that an aggregate may scan.
pub const SCAN_LIMIT: u32 = 10_000;

/// The lowest valid scan limit. It exceeds one batch of rows, which is always read whole.
pub const SCAN_LIMIT_MIN: u32 = 100;

/// The number of rows that a transaction may read for an incremental aggregate, to build its totals or
/// summary or to do without them. A higher scan limit raises it.
pub const WINDOW_LIMIT: usize = 100_000;

/// The average row size for which a [`RowBudget`] allows memory.
const ROW_BYTES: usize = 256;

/// The scans nested in one aggregate may together read this many times the scan limit.
pub(crate) const NESTED_FACTOR: usize = 100;

thread_local! {
    /// The rows read by all finished scans of this thread. Only differences are meaningful.
    pub(crate) static SCANNED_ROWS: Cell<usize> = const { Cell::new(0) };
}

/// A limit on the rows of a scan. It also limits their size, because rows from disk stay in memory until the
/// transaction ends.
#[derive(Debug)]
pub struct RowBudget {
    /// The remaining rows and bytes, or `None` once a row has been refused.
    left: Option<(usize, usize)>,
}

impl RowBudget {
    pub fn new(rows: usize) -> RowBudget {
        RowBudget { left: Some((rows, rows.max(WINDOW_LIMIT).saturating_mul(ROW_BYTES))) }
    }

    /// Counts a row, and returns whether it is within the budget.
    #[inline]
    pub fn admits(&mut self, row: RowRef<'_>) -> bool {
        let size = row.fixed.len() + row.tail.len();
        self.left = self.left.and_then(|(rows, bytes)| rows.checked_sub(1).zip(bytes.checked_sub(size)));
        self.left.is_some()
    }

    pub fn is_exceeded(&self) -> bool {
        self.left.is_none()
    }
}

/// An aggregate that fails with [`NoValue::ScanLimit`] if it needs too many rows.
///
/// The order of rows with equal timestamps depends on the partitioning. If a row determines the result, all
/// rows with its timestamp therefore count, except in aggregates that select rows by position anyway.
pub(crate) struct LimitedScan<'a> {
    aggregate: &'a Aggregate,
    state: AggregateState<'a>,
    rows: usize,
    limit: usize,
    counts_ties: bool,
    /// The timestamp of the row that determined the result.
    settled_us: Option<i64>,
}

impl<'a> LimitedScan<'a> {
    /// Starts a scan. A `limit` of `usize::MAX` disables the limit, and `recent(n)` raises it to `n`.
    pub(crate) fn new(aggregate: &'a Aggregate, state: AggregateState<'a>, mut limit: usize) -> Self {
        let mut counts_ties =
            limit < usize::MAX && !matches!(aggregate.reducer, Reducer::Newest | Reducer::OfNewestRow);
        for step in &aggregate.steps {
            if let Step::Recent(rows) = *step {
                limit = limit.max(rows as usize);
                counts_ties = false;
            }
        }

        LimitedScan { aggregate, state, rows: 0, limit, counts_ties, settled_us: None }
    }

    /// Adds the next older row, and returns whether to continue.
    pub(crate) fn add(&mut self, row: RowRef<'a>) -> bool {
        let time_us = self.aggregate.time_of(row);
        if time_us <= self.state.range().after_us
            || self.settled_us.is_some_and(|settled_us| time_us < settled_us)
        {
            return false;
        }

        self.rows += 1;
        if self.settled_us.is_none() && !self.state.add(row) {
            self.settled_us = Some(time_us);
        }

        self.rows <= self.limit && (self.settled_us.is_none() || self.counts_ties)
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.state.has_failed()
    }

    pub(crate) fn finish(self) -> Outcome<Scalar<'a>> {
        SCANNED_ROWS.set(SCANNED_ROWS.get() + self.rows);
        if self.rows > self.limit { Err(NoValue::ScanLimit) } else { self.state.finish() }
    }
}
