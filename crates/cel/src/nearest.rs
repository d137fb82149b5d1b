//! Selects the neighbors of a late event for the aggregates that count back from it, such as `last()`.
//!
//! Counting back from the newest recorded row would skip the rows next to the event, and counting back from
//! the event would skip those that overtook it. Rows are therefore taken in order of their distance from the
//! event. That determines where the window ends, and the aggregate then runs newest first, as usual.

use crate::{
    aggregate::{READ_STEPS, Range},
    budget,
    code::{Aggregate, Code, Reducer, Step},
    evaluate::{NoValue, Outcome, Scope},
    scan_limit::{RowBudget, WINDOW_LIMIT},
};
use tollgate_schema::{row::RowRef, timestamp::MICROS_PER_SECOND};

/// The factor by which each span of later rows is longer than the previous one.
const SPAN_GROWTH: i64 = 4;

impl Aggregate {
    /// Returns whether the result depends on the rows next to the event, instead of on its whole window.
    pub(crate) fn counts_back(&self, code: &Code) -> bool {
        let selects_newest = match self.reducer {
            Reducer::Newest | Reducer::OfNewestRow => true,
            Reducer::Greatest => self.element.is_some_and(|element| self.is_time(code, element)),
            _ => false,
        };
        selects_newest || self.steps.iter().any(|step| !matches!(step, Step::Filter(_)))
    }
}

/// Returns the timestamp of the newest row in `window` that the aggregate selects, or that of the event if it
/// selects no later row. Fails if finding it exceeds the window limit.
pub(crate) fn end_us<'a>(aggregate: &'a Aggregate, scope: &Scope<'a>, window: Range) -> Outcome<i64> {
    let at_us = scope.at_us;
    let mut later = LaterRows::new(aggregate, scope, window);
    let mut selection = Selection::new(aggregate, scope);

    if later.remain() {
        aggregate.visit(scope, Range { until_us: at_us, ..window }, |row| {
            let distance_us = at_us.saturating_sub(aggregate.time_of(row));
            later.offer_before(at_us.saturating_add(distance_us), &mut selection);
            selection.offer(row, Side::Earlier);
            later.budget.admits(row) && later.remain() && selection.is_open(Side::Later)
        });
        later.offer_before(i64::MAX, &mut selection);
    }

    if later.budget.is_exceeded() { Err(NoValue::ScanLimit) } else { Ok(selection.end_us) }
}

/// The rows after an event, oldest first. Histories are read newest first, so the rows are loaded in growing
/// spans, and a hot key reads only those near the event.
struct LaterRows<'a> {
    aggregate: &'a Aggregate,
    scope: Scope<'a>,
    /// The part of the window that has not been loaded.
    unread: Range,
    span_us: i64,
    /// The remaining rows of the current span, newest first.
    rows: Vec<RowRef<'a>>,
    budget: RowBudget,
}

impl<'a> LaterRows<'a> {
    fn new(aggregate: &'a Aggregate, scope: &Scope<'a>, window: Range) -> LaterRows<'a> {
        let after_us = window.after_us.max(scope.at_us);
        let mut until_us = after_us;
        aggregate.visit(scope, Range { after_us, ..window }, |row| {
            until_us = aggregate.time_of(row);
            false
        });

        LaterRows {
            aggregate,
            scope: *scope,
            unread: Range { after_us, until_us },
            span_us: MICROS_PER_SECOND,
            rows: Vec::new(),
            budget: RowBudget::new(WINDOW_LIMIT.max(scope.code.scan_limit())),
        }
    }

    fn remain(&self) -> bool {
        !self.rows.is_empty() || self.unread.after_us < self.unread.until_us
    }

    /// Offers the rows before `time_us` to `selection`, for as long as it takes them.
    fn offer_before(&mut self, time_us: i64, selection: &mut Selection<'a>) {
        while selection.is_open(Side::Later) && !self.budget.is_exceeded() {
            if let Some(row) = self.rows.pop_if(|row| self.aggregate.time_of(*row) < time_us) {
                selection.offer(row, Side::Later);
            } else if self.rows.is_empty() && self.unread.after_us < self.unread.until_us.min(time_us) {
                self.load_span();
            } else {
                return;
            }
        }
    }

    fn load_span(&mut self) {
        let until_us = self.unread.after_us.saturating_add(self.span_us).min(self.unread.until_us);
        self.aggregate.visit(&self.scope, Range { until_us, ..self.unread }, |row| {
            self.rows.push(row);
            self.budget.admits(row)
        });

        self.unread.after_us = until_us;
        self.span_us = self.span_us.saturating_mul(SPAN_GROWTH);
    }
}

#[derive(Clone, Copy)]
enum Side {
    Earlier,
    Later,
}

/// The steps of an aggregate, applied to rows in order of their distance from the event.
struct Selection<'a> {
    aggregate: &'a Aggregate,
    scope: Scope<'a>,
    /// For each side, the number of rows that each `recent` step has taken, and the distance that each
    /// `session` step has reached.
    steps: Vec<[i64; 2]>,
    is_open: [bool; 2],
    end_us: i64,
}

impl<'a> Selection<'a> {
    fn new(aggregate: &'a Aggregate, scope: &Scope<'a>) -> Selection<'a> {
        let steps = vec![[0; 2]; aggregate.steps.len()];
        Selection { aggregate, scope: scope.inner(), steps, is_open: [true; 2], end_us: scope.at_us }
    }

    fn is_open(&self, side: Side) -> bool {
        self.is_open[side as usize]
    }

    fn offer(&mut self, row: RowRef<'a>, side: Side) {
        if !self.is_open(side) {
            return;
        }

        budget::charge(READ_STEPS + self.scope.code.row_weight(self.aggregate));
        self.scope.set_row(row);
        let time_us = self.aggregate.time_of(row);
        let distance_us = time_us.saturating_sub(self.scope.at_us).saturating_abs();
        let mut passes = true;

        for (step, state) in self.aggregate.steps.iter().zip(&mut self.steps) {
            match *step {
                // A row that needs a value that the event lacks is taken, so that the aggregate reports it.
                Step::Filter(condition) => {
                    passes = !matches!(self.scope.boolean(condition), Ok(false) | Err(NoValue::Row));
                }
                Step::Recent(rows) => {
                    state[side as usize] += 1;
                    if state[0] + state[1] == i64::from(rows) {
                        self.is_open = [false; 2];
                    }
                }
                Step::Session(gap_us) if distance_us - state[side as usize] >= gap_us => {
                    self.is_open[side as usize] = false;
                    return;
                }
                Step::Session(_) => state[side as usize] = distance_us,
            }

            if !passes {
                break;
            }
        }

        self.end_us = self.end_us.max(time_us);
        if passes && self.determines_result() {
            self.is_open = [false; 2];
        }
    }

    /// Returns whether the current row, which has passed all steps, is the only one that the reducer needs.
    fn determines_result(&self) -> bool {
        let Some(element) = self.aggregate.element else { return false };
        match self.aggregate.reducer {
            Reducer::OfNewestRow => true,
            Reducer::Newest => self.scope.scalar(element) != Err(NoValue::Row),
            Reducer::Greatest => self.aggregate.is_time(self.scope.code, element),
            _ => false,
        }
    }
}
