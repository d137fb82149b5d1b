//! Aggregation over a window frame that moves forward, in amortized constant time per row.
//!
//! The rows of a frame form a queue made of two stacks of aggregate states. This needs only a way to merge
//! states, so it also works for MIN and MAX, and it never subtracts floating-point numbers.

use super::{Context, Reservation, accumulator::Accumulator};
use crate::{Datum, budget::steps_of, error::Result, plan::Aggregate};
use std::ops::Range;

/// A floating-point frame of up to this many rows is summed in row order, to round as PostgreSQL does.
const ORDERED_ROWS_MAX: usize = 128;

/// The rows of a frame: those before the excluded rows, the current row under EXCLUDE TIES, and those after.
pub(super) type Frame = [Range<usize>; 3];

/// The input of an aggregate in one window partition.
#[derive(Clone, Copy)]
pub(super) struct Input<'p> {
    pub(super) aggregate: &'p Aggregate,
    pub(super) rows: &'p [&'p [Datum]],
    /// The position in each row of a flag that is false if the row is skipped. The arguments follow it.
    pub(super) flag: usize,
}

impl Input<'_> {
    /// Adds rows to `state`. Returns the additional bytes retained.
    fn add(self, rows: Range<usize>, state: &mut Accumulator, context: &mut Context<'_>) -> Result<usize> {
        let mut bytes = 0;
        for row in &self.rows[rows] {
            if let [Datum::Boolean(true), row @ ..] = &row[self.flag..=self.flag + self.aggregate.width()] {
                context.budget.spend(steps_of(row))?;
                bytes += state.add(self.aggregate, row)?;
            }
            context.spend(1)?;
        }

        Ok(bytes)
    }
}

/// The aggregate of a range of rows whose ends never move backward.
#[derive(Default)]
struct Queue {
    /// `older[n]` is the state of the `n + 1` rows before `newer_rows`.
    older: Vec<Accumulator>,
    newer: Accumulator,
    newer_rows: Range<usize>,
    reservation: Reservation,
}

impl Queue {
    fn advance(&mut self, rows: Range<usize>, input: Input<'_>, context: &mut Context<'_>) -> Result<()> {
        if let Some(older) = self.newer_rows.start.checked_sub(rows.start) {
            self.older.truncate(older);
            let added = self.newer_rows.end..rows.end;
            self.newer_rows.end = rows.end;
            input.add(added, &mut self.newer, context)?;
            return Ok(());
        }

        self.newer = Accumulator::default();
        self.newer_rows = rows.end..rows.end;
        self.older.clear();
        context.release(&mut self.reservation);

        let mut bytes = 0;
        for row in rows.rev() {
            let mut state = Accumulator::default();
            bytes = input.add(row..row + 1, &mut state, context)?.max(bytes);
            if let Some(later) = self.older.last() {
                state.merge(input.aggregate, later)?;
            }

            context.reserve(&mut self.reservation, size_of::<Accumulator>() + bytes)?;
            self.older.push(state);
        }

        Ok(())
    }
}

/// The state of an aggregate window function in one partition.
#[derive(Default)]
pub(super) struct SlidingAggregate {
    queues: [Queue; 3],
    /// The previous row's frame and result.
    previous: Option<(Frame, Datum)>,
}

impl SlidingAggregate {
    /// Returns the aggregate of `frame`. Must be called for the rows in order.
    pub(super) fn value(
        &mut self,
        frame: Frame,
        input: Input<'_>,
        context: &mut Context<'_>,
    ) -> Result<Datum> {
        if let Some((previous, value)) = &self.previous
            && *previous == frame
        {
            return Ok(value.clone());
        }

        let aggregate = input.aggregate;
        let mut state = Accumulator::default();
        let only_grows = frame[0].start == 0 && frame[1..].iter().all(Range::is_empty);
        let state = if only_grows {
            self.queues[0].advance(frame[0].clone(), input, context)?;
            &self.queues[0].newer
        } else {
            let parts = frame.iter().zip(&mut self.queues);
            for (rows, queue) in parts.filter(|(rows, _)| !rows.is_empty() && !aggregate.buffers_rows()) {
                queue.advance(rows.clone(), input, context)?;
                if let Some(older) = queue.older.last() {
                    state.merge(aggregate, older)?;
                }
                state.merge(aggregate, &queue.newer)?;
            }

            let is_small = frame.iter().map(Range::len).sum::<usize>() <= ORDERED_ROWS_MAX;
            if aggregate.buffers_rows() || is_small && state.is_order_sensitive() {
                state = Accumulator::default();
                for rows in &frame {
                    input.add(rows.clone(), &mut state, context)?;
                }
            }

            &state
        };

        let value = state.result(aggregate, &mut context.budget)?;
        // Merging compares the values of MIN and MAX, which may be long.
        context.budget.spend(value.steps())?;
        self.previous = Some((frame, value.clone()));
        Ok(value)
    }

    pub(super) fn release(&mut self, context: &mut Context<'_>) {
        for queue in self.queues.iter_mut() {
            context.release(&mut queue.reservation);
        }
    }
}
