//! Window function execution. The input is buffered, split by PARTITION BY and sorted. The function is then
//! evaluated for each row.

use super::{Context, Flow, Reservation, Sink, aggregate::Accumulator, row_set::RowSet, sort, try_flow};
use crate::{
    Datum, SqlError,
    budget::{held_bytes, steps_of},
    cast::arithmetic,
    error::Result,
    expression::Slot,
    plan::{Aggregate, FrameBound, Node, Window, WindowFunction},
};
use std::ops::Range;
use tollgate_schema::value::ArithmeticOp;

/// The sorted rows of one window partition. Each row holds its sort keys, the function arguments and the
/// carried values. An aggregate's arguments are preceded by a flag that is false if the row is skipped.
struct Partition<'p> {
    window: &'p Window,
    rows: Vec<&'p [Datum]>,
    /// The rows that tie with the current row in the sort order.
    peers: Range<usize>,
    /// Number of peer groups so far, including the current one.
    peer_groups: usize,
    /// The range of rows aggregated so far, and the resulting state.
    accumulator: (Range<usize>, Accumulator),
}

impl Window {
    pub(super) fn run(
        &self,
        input: &Node,
        carried: &[Slot],
        context: &mut Context<'_>,
        sink: Sink<'_>,
    ) -> Result<Flow> {
        let arguments = match &self.function {
            WindowFunction::Aggregate(aggregate) => 1 + aggregate.width(),
            _ => self.arguments.len(),
        };
        let (start_of_carried, mut reservation) = (self.order.len() + arguments, Reservation::default());
        let width = start_of_carried + carried.len();
        let (mut keys, mut key, mut cells) = (RowSet::new(self.partition.len()), Vec::new(), Vec::new());
        // Pairs of partition index and row index.
        let mut numbers: Vec<(u32, u32)> = Vec::new();
        input.run(context, &mut |context| {
            key.clear();
            context.compute(&self.partition, &mut key)?;
            let ((partition, bytes), start) = (keys.insert(&key), cells.len());
            numbers.push((partition as u32, numbers.len() as u32));
            context.compute(self.order.iter().map(|key| &key.expr).chain(&self.arguments), &mut cells)?;
            if let WindowFunction::Aggregate(aggregate) = &self.function {
                cells.push(Datum::Null);
                cells[start + self.order.len()] = aggregate.read(context, &mut cells)?.into();
                cells.resize(start + start_of_carried, Datum::Null);
                if aggregate.buffers_rows() {
                    context.reserve(&mut reservation, held_bytes(&cells[start..]))?;
                }
            }
            context.save(carried, &mut cells);
            context
                .reserve(&mut reservation, bytes + held_bytes(&cells[start..]) + 8)
                .map(|()| Flow::Continue)
        })?;
        numbers.sort_unstable();
        let mut emit = |context: &mut Context<'_>| {
            for numbers in numbers.chunk_by(|a, b| a.0 == b.0) {
                let mut rows: Vec<_> =
                    numbers.iter().map(|(_, row)| &cells[*row as usize * width..][..width]).collect();
                context.budget.sort(
                    &mut rows,
                    |&row| &row[..self.order.len()],
                    |a, b| sort::compare(&self.order, a, b),
                )?;
                let mut partition = Partition {
                    window: self,
                    rows,
                    peers: 0..0,
                    peer_groups: 0,
                    accumulator: Default::default(),
                };
                for at in 0..numbers.len() {
                    context.slots[self.slot] = partition.value(at, context)?;
                    context.restore(carried, &partition.rows[at][start_of_carried..])?;
                    try_flow!(sink(context));
                }
            }
            Ok(Flow::Continue)
        };
        let flow = emit(context);
        context.release(&mut reservation);
        flow
    }
}

impl<'p> Partition<'p> {
    fn arguments(&self, at: usize) -> &'p [Datum] {
        &self.rows[at][self.window.order.len()..]
    }

    /// Evaluates the function for row `at`. Must be called for each row in order.
    fn value(&mut self, at: usize, context: &mut Context<'_>) -> Result<Datum> {
        let (window, count) = (self.window, self.rows.len());
        if at == self.peers.end {
            self.peers = at..at + 1;
            while self
                .rows
                .get(self.peers.end)
                .is_some_and(|row| sort::compare(&window.order, row, self.rows[at]).is_eq())
            {
                context.budget.spend(steps_of(&self.rows[at][..window.order.len()]))?;
                self.peers.end += 1;
            }
            context.budget.spend(steps_of(&self.rows[at][..window.order.len()]))?;
            self.peer_groups += 1;
        }
        let arguments = &self.arguments(at)[..window.arguments.len()];
        let first_argument =
            |at: Option<usize>| at.filter(|at| *at < count).map(|at| self.arguments(at)[0].clone());
        Ok(match &window.function {
            WindowFunction::RowNumber => Datum::Integer(at as i64 + 1),
            WindowFunction::Rank => Datum::Integer(self.peers.start as i64 + 1),
            WindowFunction::DenseRank => Datum::Integer(self.peer_groups as i64),
            WindowFunction::PercentRank => Datum::Float(self.peers.start as f64 / (count - 1).max(1) as f64),
            WindowFunction::CumeDist => Datum::Float(self.peers.end as f64 / count as f64),
            WindowFunction::Ntile => tile(at, count, arguments[0].integer())?,
            WindowFunction::Lag | WindowFunction::Lead => {
                let distance = arguments.get(1).map_or(1, Datum::integer) as isize;
                let distance = if let WindowFunction::Lag = window.function {
                    distance.saturating_neg()
                } else {
                    distance
                };
                first_argument(at.checked_add_signed(distance))
                    .or(arguments.get(2).cloned())
                    .unwrap_or_default()
            }
            WindowFunction::FirstValue => first_argument(self.frame(at)?.next()).unwrap_or_default(),
            WindowFunction::LastValue => first_argument(self.frame(at)?.next_back()).unwrap_or_default(),
            WindowFunction::Aggregate(aggregate) => self.aggregate(aggregate, self.frame(at)?, context)?,
        })
    }

    /// Aggregates `frame`. A growing frame is updated incrementally, while a sliding frame is recomputed.
    fn aggregate(
        &mut self,
        aggregate: &Aggregate,
        frame: Range<usize>,
        context: &mut Context<'_>,
    ) -> Result<Datum> {
        if frame.start != self.accumulator.0.start || frame.end < self.accumulator.0.end {
            self.accumulator = (frame.start..frame.start, Accumulator::default());
        }
        for at in self.accumulator.0.end..frame.end {
            if let [Datum::Boolean(true), row @ ..] = self.arguments(at) {
                context.budget.spend(steps_of(&row[..aggregate.width()]))?;
                self.accumulator.1.add(aggregate, &row[..aggregate.width()])?;
            }
            context.spend(1)?;
        }
        self.accumulator.0.end = frame.end;
        self.accumulator.1.result(aggregate, &mut context.budget)
    }

    fn frame(&self, at: usize) -> Result<Range<usize>> {
        let start = self.bound(at, false)?;
        Ok(start..self.bound(at, true)?.max(start))
    }

    /// Returns the start of the frame, or its exclusive end if `is_end` is true.
    fn bound(&self, at: usize, is_end: bool) -> Result<usize> {
        let (window, count, end_offset) = (self.window, self.rows.len(), usize::from(is_end));
        let (distance, is_before) = match &window.bounds[end_offset] {
            FrameBound::Unbounded => return Ok(if is_end { count } else { 0 }),
            FrameBound::Current if window.counts_rows => return Ok(at + end_offset),
            FrameBound::Current => return Ok(if is_end { self.peers.end } else { self.peers.start }),
            FrameBound::Preceding(distance) => (distance, true),
            FrameBound::Following(distance) => (distance, false),
        };
        if window.counts_rows {
            let distance = distance.integer() as isize;
            return Ok((at + end_offset)
                .saturating_add_signed(if is_before { -distance } else { distance })
                .min(count));
        }
        let op = if is_before == window.order[0].is_descending {
            ArithmeticOp::Add
        } else {
            ArithmeticOp::Subtract
        };
        let edge = [arithmetic(op, &self.rows[at][0], distance)?];
        Ok(self.rows.partition_point(|row| {
            let order = sort::compare(&window.order, row, &edge);
            if is_end { order.is_le() } else { order.is_lt() }
        }))
    }
}

/// Returns the one-based NTILE bucket of row `at`. If the rows do not divide evenly, the first buckets get
/// one extra row.
fn tile(at: usize, count: usize, tiles: i64) -> Result<Datum> {
    let tiles = usize::try_from(tiles).ok().filter(|tiles| *tiles > 0);
    let tiles = tiles.ok_or_else(|| SqlError::value("argument of NTILE must be greater than zero"))?;
    let (size, larger) = (count / tiles, count % tiles);
    let tile = if at < larger * (size + 1) { at / (size + 1) } else { (at - larger) / size };
    Ok(Datum::Integer(tile as i64 + 1))
}
