//! Window function execution. The input is buffered, split by PARTITION BY and sorted. The function is then
//! evaluated for each row.

use super::{
    Context, Flow, Reservation, Sink,
    row_set::RowSet,
    sliding::{Frame, Input, SlidingAggregate},
    sort, try_flow,
};
use crate::{
    Datum, SqlError,
    budget::{Budget, held_bytes, steps_of},
    error::Result,
    expression::Slot,
    plan::{Exclusion, FrameBound, FrameUnit, Node, Window, WindowFunction},
    postgres::TimeZone,
    postgres::datetime,
};
use std::{cmp::Ordering, ops::Range};

/// The sorted rows of one window partition. Each row holds its sort keys, the function arguments and the
/// carried values. An aggregate's arguments are preceded by a flag that is false if the row is skipped.
struct Partition<'p> {
    window: &'p Window,
    rows: Vec<&'p [Datum]>,
    /// The first row of each group of rows that tie in the sort order, followed by the number of rows.
    peer_groups: Vec<usize>,
    /// The index of the current row's peer group.
    group: usize,
    /// The values of the frame's offsets.
    offsets: &'p [Datum; 2],
    /// The start and the exclusive end of the previous row's frame.
    bounds: [usize; 2],
    aggregate: SlidingAggregate,
}

impl FrameBound {
    /// Fails if `offset` is NULL, negative or NaN.
    pub(crate) fn check_offset(offset: &Datum) -> Result<()> {
        match offset {
            Datum::Interval(interval) if interval.length_us() >= 0 => Ok(()),
            Datum::Integer(_) | Datum::Decimal(_) | Datum::Float(_) if offset.float() >= 0.0 => Ok(()),
            _ => Err(SqlError::coded("22013", "window frame offset must be a non-negative constant")),
        }
    }
}

impl Window {
    pub(super) fn run(
        &self,
        input: &Node,
        carried: &[Slot],
        context: &mut Context<'_>,
        sink: Sink<'_>,
    ) -> Result<Flow> {
        let mut offsets = [Datum::Integer(0), Datum::Integer(0)];
        for (value, bound) in offsets.iter_mut().zip(&self.frame.bounds) {
            let Some(offset) = bound.offset() else { continue };
            *value = offset.value(context)?;
            FrameBound::check_offset(value)?;
        }

        let arguments = match &self.function {
            WindowFunction::Aggregate(aggregate) => 1 + aggregate.width(),
            _ => self.arguments.len(),
        };
        let start_of_carried = self.order.len() + arguments;

        let mut reservation = Reservation::default();
        let width = start_of_carried + carried.len();
        let mut keys = RowSet::new(self.partition.len());
        let mut key = Vec::new();
        let mut cells = Vec::new();

        // Pairs of partition index and row index.
        let mut numbers: Vec<(u32, u32)> = Vec::new();
        input.run(context, &mut |context| {
            key.clear();
            context.compute(&self.partition, &mut key)?;
            let (partition, bytes) = keys.insert(&key);
            let start = cells.len();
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
            context.reserve(&mut reservation, bytes + held_bytes(&cells[start..]) + 32)?;
            Ok(Flow::Continue)
        })?;
        numbers.sort_unstable();

        let mut emit = |context: &mut Context<'_>| {
            for numbers in numbers.chunk_by(|left, right| left.0 == right.0) {
                let rows = numbers.iter().map(|(_, row)| &cells[*row as usize * width..][..width]).collect();
                let mut partition = Partition::new(self, rows, &offsets, &mut context.budget)?;
                let flow = partition.emit(carried, context, sink);
                partition.aggregate.release(context);
                try_flow!(flow);
            }

            Ok(Flow::Continue)
        };

        let flow = emit(context);
        context.release(&mut reservation);
        flow
    }
}

impl<'p> Partition<'p> {
    fn new(
        window: &'p Window,
        mut rows: Vec<&'p [Datum]>,
        offsets: &'p [Datum; 2],
        budget: &mut Budget<'_>,
    ) -> Result<Partition<'p>> {
        let order = &window.order;
        budget.sort(
            &mut rows,
            |&row| &row[..order.len()],
            |left, right| sort::compare(order, left, right),
        )?;
        let mut peer_groups = vec![0];
        for (pair, next) in rows.windows(2).zip(1..) {
            budget.spend(steps_of(&pair[0][..order.len()]))?;
            if sort::compare(order, pair[0], pair[1]).is_ne() {
                peer_groups.push(next);
            }
        }

        peer_groups.push(rows.len());
        let aggregate = SlidingAggregate::default();
        Ok(Partition { window, rows, peer_groups, group: 0, offsets, bounds: [0, 0], aggregate })
    }

    fn emit(&mut self, carried: &[Slot], context: &mut Context<'_>, sink: Sink<'_>) -> Result<Flow> {
        for index in 0..self.rows.len() {
            if index == self.peers().end {
                self.group += 1;
            }
            context.slots[self.window.slot] = self.value(index, context)?;
            context.restore(carried, &self.rows[index][self.rows[index].len() - carried.len()..])?;
            try_flow!(sink(context));
        }
        Ok(Flow::Continue)
    }

    /// Returns the rows that tie with the current row.
    fn peers(&self) -> Range<usize> {
        self.peer_groups[self.group]..self.peer_groups[self.group + 1]
    }

    fn arguments(&self, index: usize) -> &'p [Datum] {
        &self.rows[index][self.window.order.len()..]
    }

    /// Evaluates the function for row `index`. Must be called for each row in order.
    fn value(&mut self, index: usize, context: &mut Context<'_>) -> Result<Datum> {
        let window = self.window;
        let count = self.rows.len();
        let peers = self.peers();
        let arguments = &self.arguments(index)[..window.arguments.len()];
        let distance = arguments.get(1).map_or(1, Datum::integer) as isize;

        let row = match &window.function {
            WindowFunction::RowNumber => return Ok(Datum::Integer(index as i64 + 1)),
            WindowFunction::Rank => return Ok(Datum::Integer(peers.start as i64 + 1)),
            WindowFunction::DenseRank => return Ok(Datum::Integer(self.group as i64 + 1)),
            WindowFunction::PercentRank => {
                return Ok(Datum::Float(peers.start as f64 / (count - 1).max(1) as f64));
            }
            WindowFunction::CumeDist => return Ok(Datum::Float(peers.end as f64 / count as f64)),
            WindowFunction::Ntile if self.arguments(0)[0].is_null() => None,
            WindowFunction::Ntile => return tile(index, count, self.arguments(0)[0].integer()),
            WindowFunction::Aggregate(aggregate) => {
                let frame = self.frame(index)?;
                let input = Input { aggregate, rows: &self.rows, flag: window.order.len() };
                return self.aggregate.value(frame, input, context);
            }
            _ if arguments.get(1).is_some_and(Datum::is_null) => return Ok(Datum::Null),
            WindowFunction::Lag => index.checked_add_signed(distance.saturating_neg()),
            WindowFunction::Lead => index.checked_add_signed(distance),
            WindowFunction::NthValue if distance < 1 => {
                return Err(SqlError::coded("22016", "the position in NTH_VALUE must be at least 1"));
            }
            WindowFunction::NthValue => {
                let [before, current, after] = self.frame(index)?;
                before.chain(current).chain(after).nth(distance as usize - 1)
            }
            WindowFunction::LastValue => self.frame(index)?.into_iter().flatten().next_back(),
        };

        let value = row.filter(|row| *row < count).map(|row| &self.arguments(row)[0]);
        Ok(value.or(arguments.get(2)).cloned().unwrap_or_default())
    }

    fn frame(&mut self, index: usize) -> Result<Frame> {
        self.bounds = [self.bound(index, 0)?, self.bound(index, 1)?];
        let start = self.bounds[0];
        let end = self.bounds[1].max(self.bounds[0]);
        let (excluded, retained) = match self.window.frame.exclusion {
            Exclusion::NoOthers => (end..end, 0..0),
            Exclusion::CurrentRow => (index..index + 1, 0..0),
            Exclusion::Group => (self.peers(), 0..0),
            Exclusion::Ties => (self.peers(), index..index + 1),
        };

        let parts = [start..excluded.start, retained, excluded.end..end];
        Ok(parts.map(|rows| rows.start.clamp(start, end)..rows.end.clamp(start, end)))
    }

    /// Returns the start of the frame for `side` 0, and its exclusive end for `side` 1.
    fn bound(&self, index: usize, side: usize) -> Result<usize> {
        let Window { frame, order, .. } = self.window;
        let count = self.rows.len();
        let offset = &self.offsets[side];
        let is_before = matches!(frame.bounds[side], FrameBound::Preceding(_));
        let moved = |from: usize, last: usize| {
            let distance = offset.integer() as isize;
            (from + side).saturating_add_signed(if is_before { -distance } else { distance }).min(last)
        };

        let zone = match (&frame.bounds[side], &frame.unit) {
            (FrameBound::Unbounded, _) => return Ok(side * count),
            (_, FrameUnit::Rows) => return Ok(moved(index, count)),
            (_, FrameUnit::Groups) => {
                return Ok(self.peer_groups[moved(self.group, self.peer_groups.len() - 1)]);
            }
            (bound, FrameUnit::Range(zone)) if bound.offset().is_some() && !self.rows[index][0].is_null() => {
                zone
            }
            _ => return Ok(self.peer_groups[self.group + side]),
        };

        let key = &self.rows[index][..1];
        let edge = shifted(&key[0], offset, is_before != order[0].is_descending, zone.as_ref())?;
        let is_passed = |row: &&&[Datum]| {
            let position = match &edge {
                Some(edge) => sort::compare(order, row, std::slice::from_ref(edge)),
                None if row[0].is_null() => sort::compare(order, row, key),
                None if is_before => Ordering::Greater,
                None => Ordering::Less,
            };
            position.is_lt() || side == 1 && position.is_eq()
        };

        Ok(self.bounds[side] + self.rows[self.bounds[side]..].iter().take_while(is_passed).count())
    }
}

/// Adds or subtracts the offset of a RANGE frame. Returns `None` if the result is beyond all possible keys.
fn shifted(key: &Datum, offset: &Datum, subtracts: bool, zone: Option<&TimeZone>) -> Result<Option<Datum>> {
    let shift = |key: i64, offset| if subtracts { key.checked_sub(offset) } else { key.checked_add(offset) };
    Ok(match (key, offset) {
        (_, Datum::Interval(offset)) => {
            let signed = if subtracts { offset.negated()? } else { *offset };
            match (key, zone) {
                (Datum::Interval(key), _) => Some(Datum::Interval(key.plus(signed)?)),
                (_, Some(zone)) => Some(Datum::Timestamp(datetime::add(key.integer(), signed, zone)?)),
                (_, None) => shift(key.integer(), offset.micros).map(Datum::Timestamp),
            }
        }
        (Datum::Decimal(key), Datum::Decimal(offset)) => {
            Some(Datum::Decimal(if subtracts { key.minus(offset)? } else { key.plus(offset)? }))
        }
        (Datum::Float(key), _) => {
            let signed = if subtracts { -offset.float() } else { offset.float() };
            Some(Datum::Float(if signed.is_infinite() && !key.is_nan() { signed } else { key + signed }))
        }
        _ => shift(key.integer(), offset.integer()).map(Datum::Integer),
    })
}

/// Returns the one-based NTILE bucket of row `index`. If the rows do not divide evenly, the first buckets get
/// one extra row.
fn tile(index: usize, count: usize, tiles: i64) -> Result<Datum> {
    let tiles = usize::try_from(tiles).ok().filter(|tiles| *tiles > 0);
    let tiles = tiles.ok_or_else(|| SqlError::value("argument of NTILE must be greater than zero"))?;
    let size = count / tiles;
    let larger = count % tiles;
    let tile = if index < larger * (size + 1) { index / (size + 1) } else { (index - larger) / size };
    Ok(Datum::Integer(tile as i64 + 1))
}
