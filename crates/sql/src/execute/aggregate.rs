//! Hash aggregation for GROUP BY, and the accumulators of aggregate functions.

use super::{
    Cache, Context, Flow, Reservation, Sink, row_set::RowSet, sort, summary::PartialAggregate, try_flow,
};
use crate::{
    Datum, SqlError,
    budget::{Budget, held_bytes},
    cast::arithmetic,
    error::Result,
    expression::{Expr, Slot},
    plan::{Aggregate, AggregateKind, Node, Subtotal},
};
use rustc_hash::FxHashSet;
use tollgate_schema::{
    types::{Type, VALUE_BYTES_MAX},
    value::{ArithmeticOp, Decimal, decimal::DECIMAL_ONE},
};

/// Up to this many groups are emitted in key order, so that the output does not depend on storage order.
/// Larger results are too expensive to sort without an ORDER BY.
const SORTED_GROUPS_MAX: usize = 10_000;

/// The running state of one aggregate for one group.
#[derive(Clone, Default)]
pub(super) struct Accumulator {
    count: i64,
    state: State,
}

#[derive(Clone, Default)]
enum State {
    #[default]
    Empty,
    /// An integer sum. It is wider than BIGINT so that overflow does not depend on row order.
    Integers(i128),
    /// A sum, minimum or maximum.
    Datum(Datum),
    /// The state of Welford's algorithm: the mean and the sum of squared deviations.
    Moments(f64, f64),
    /// Buffered rows, each holding the sort keys followed by the arguments.
    Rows(Vec<Datum>),
}

impl Accumulator {
    /// Adds a value to an aggregate that does not buffer rows. Returns the additional bytes retained.
    #[inline(always)]
    fn add_value(&mut self, kind: AggregateKind, value: &Datum) -> Result<usize> {
        self.count += 1;
        if let (State::Integers(sum), Datum::Integer(number)) = (&mut self.state, value) {
            *sum += i128::from(*number);
            return Ok(0);
        }
        self.add_other(kind, value)
    }

    fn add_other(&mut self, kind: AggregateKind, value: &Datum) -> Result<usize> {
        match (kind, &mut self.state, value) {
            (AggregateKind::Count, ..) => {}
            (AggregateKind::Min, State::Datum(least), _) if value < least => *least = value.clone(),
            (AggregateKind::Max, State::Datum(greatest), _) if value > greatest => *greatest = value.clone(),
            (AggregateKind::Min | AggregateKind::Max, State::Datum(_), _) => {}
            (_, State::Datum(sum), _) => *sum = arithmetic(ArithmeticOp::Add, sum, value)?,
            (_, State::Moments(mean, squares), _) => {
                let distance = value.float() - *mean;
                *mean += distance / self.count as f64;
                *squares += distance * (value.float() - *mean);
            }
            (AggregateKind::Variance { .. }, state, _) => *state = State::Moments(value.float(), 0.0),
            (AggregateKind::Sum | AggregateKind::Average, state, Datum::Integer(number)) => {
                *state = State::Integers((*number).into());
            }
            (_, state, _) => {
                *state = State::Datum(value.clone());
                // Reserve the maximum size of a small value, because a longer string may later replace this
                // minimum or maximum.
                let may_grow = matches!(value, Datum::Text(_) | Datum::Binary(_));
                return Ok(if may_grow { Datum::SMALL_BYTES_MAX } else { 0 });
            }
        }
        Ok(0)
    }

    /// Merges a partial aggregate computed by a scan.
    fn merge_partial(
        &mut self,
        subtotal: &Subtotal,
        PartialAggregate { count, number }: PartialAggregate,
    ) -> Result<()> {
        self.count += count;
        let is_timestamp = subtotal.column.is_some_and(|load| load.column_type == Type::Timestamp);
        let value = match (subtotal.kind, &self.state) {
            (AggregateKind::Count, _) => return Ok(()),
            _ if count == 0 => return Ok(()),
            (AggregateKind::Min | AggregateKind::Max, _) if is_timestamp => Datum::Timestamp(number as i64),
            (AggregateKind::Min | AggregateKind::Max, _) => Datum::Integer(number as i64),
            _ if subtotal.is_decimal => {
                let scaled = number.checked_mul(DECIMAL_ONE);
                Datum::Decimal(Decimal(
                    scaled.ok_or_else(|| SqlError::value("sum is out of range for DECIMAL"))?,
                ))
            }
            (_, state) => {
                self.state =
                    State::Integers(number + if let State::Integers(sum) = state { *sum } else { 0 });
                return Ok(());
            }
        };
        self.add_other(subtotal.kind, &value).map(drop)
    }

    /// Adds a row produced by `Aggregate::read`. Returns the additional bytes retained.
    pub(super) fn add(&mut self, aggregate: &Aggregate, row: &[Datum]) -> Result<usize> {
        if !aggregate.buffers_rows() {
            return self.add_value(aggregate.kind, row.get(aggregate.order.len()).unwrap_or(&Datum::Null));
        }
        match &mut self.state {
            State::Rows(cells) => cells.extend_from_slice(row),
            state => *state = State::Rows(row.to_vec()),
        }
        Ok(held_bytes(row))
    }

    pub(super) fn result(&self, aggregate: &Aggregate, budget: &mut Budget<'_>) -> Result<Datum> {
        let is_average = aggregate.kind == AggregateKind::Average;
        match (&self.state, aggregate.kind) {
            (_, AggregateKind::Count) => Ok(self.count.into()),
            (State::Integers(sum), _) => {
                let result = i64::try_from(if is_average { sum / i128::from(self.count) } else { *sum });
                let result = result.ok().filter(|result| *result != i64::MIN);
                result.map(Datum::Integer).ok_or_else(|| SqlError::value("sum is out of range for BIGINT"))
            }
            (State::Datum(sum), _) if is_average => arithmetic(ArithmeticOp::Divide, sum, &self.count.into()),
            (State::Datum(datum), _) => Ok(datum.clone()),
            (State::Moments(_, squares), AggregateKind::Variance { is_sample, is_root })
                if self.count > i64::from(is_sample) =>
            {
                let variance = squares / (self.count - i64::from(is_sample)) as f64;
                Ok(Datum::Float(if is_root { variance.sqrt() } else { variance }))
            }
            (State::Rows(cells), _) => {
                let value = aggregate.finish_buffered(cells, budget)?;
                budget.spend(cells.len() + value.steps())?;
                budget.track(&value).map(|()| value)
            }
            _ => Ok(Datum::Null),
        }
    }
}

impl Aggregate {
    pub(super) fn buffers_rows(&self) -> bool {
        matches!(self.kind, AggregateKind::Percentile { .. } | AggregateKind::Array | AggregateKind::Text)
    }

    /// Appends the current row's sort keys and arguments to `row`. Returns `false` if the aggregate skips the
    /// row.
    pub(super) fn read(&self, context: &mut Context<'_>, row: &mut Vec<Datum>) -> Result<bool> {
        if !context.all_hold(self.filter.as_slice())? {
            return Ok(false);
        }
        let value = row.len() + self.order.len();
        context.compute(self.order.iter().map(|key| &key.expr).chain(&self.arguments), row)?;
        Ok(self.kind == AggregateKind::Array || !row.get(value).is_some_and(Datum::is_null))
    }

    /// Returns the number of values that `read` appends.
    pub(super) fn width(&self) -> usize {
        self.order.len() + self.arguments.len()
    }

    fn finish_buffered(&self, cells: &[Datum], budget: &mut Budget<'_>) -> Result<Datum> {
        let order = sort::order(cells, self.width(), &self.order, budget)?;
        let rows: Vec<&[Datum]> =
            order.iter().map(|number| &cells[*number as usize * self.width() + self.order.len()..]).collect();
        match self.kind {
            AggregateKind::Percentile { interpolates } => {
                let fraction = Some(rows[0][1].float()).filter(|fraction| (0.0..=1.0).contains(fraction));
                let fraction =
                    fraction.ok_or_else(|| SqlError::value("percentile must be between 0 and 1"))?;
                if !interpolates {
                    return Ok(
                        rows[((fraction * rows.len() as f64).ceil() as usize).saturating_sub(1)][0].clone()
                    );
                }
                let rank = fraction * (rows.len() - 1) as f64;
                let (below, above) =
                    (rows[rank.floor() as usize][0].float(), rows[rank.ceil() as usize][0].float());
                Ok(Datum::Float(below + (above - below) * rank.fract()))
            }
            AggregateKind::Text => {
                let mut text = rows[0][0].as_str().to_string();
                for row in &rows[1..] {
                    text.extend([row[1].as_str(), row[0].as_str()]);
                    if text.len() > VALUE_BYTES_MAX as usize {
                        return Err(SqlError::value(format!(
                            "result of STRING_AGG exceeds {VALUE_BYTES_MAX} bytes"
                        )));
                    }
                }
                Ok(text.into())
            }
            _ => Ok(Datum::Array(rows.iter().map(|row| row[0].clone()).collect())),
        }
    }
}

/// The (group, value) pairs that a DISTINCT aggregate has seen.
struct DistinctValues {
    /// Integers such as card IDs are the common case. This set stores them in a quarter of the memory.
    integers: FxHashSet<(u32, i64)>,
    others: RowSet,
}

impl DistinctValues {
    /// Inserts a value and returns the bytes added, or 0 for a duplicate.
    fn insert(&mut self, group: usize, value: &Datum) -> usize {
        match value {
            Datum::Integer(number) => usize::from(self.integers.insert((group as u32, *number))) * 24,
            _ => self.others.insert(&[Datum::Integer(group as i64), value.clone()]).1,
        }
    }
}

/// The hash table of groups.
struct Groups<'p> {
    keys: RowSet,
    aggregates: &'p [(Slot, Aggregate)],
    /// Accumulators, indexed by `group * aggregates.len() + aggregate`.
    accumulators: Vec<Accumulator>,
    /// One set per aggregate, allocated when a DISTINCT aggregate first needs one.
    distinct: Vec<DistinctValues>,
    row: Vec<Datum>,
}

impl Groups<'_> {
    /// Adds the current row to its group. Returns the additional bytes retained.
    #[inline]
    fn add(&mut self, keys: &[(Slot, Expr)], context: &mut Context<'_>) -> Result<usize> {
        let (group, mut bytes) = match keys {
            [] => (0, 0),
            [(_, Expr::Slot(slot))] => {
                context.budget.spend(context.slots[*slot].steps())?;
                self.keys.insert(std::slice::from_ref(&context.slots[*slot]))
            }
            _ => {
                self.row.clear();
                context.compute(keys.iter().map(|(_, key)| key), &mut self.row)?;
                self.keys.insert(&self.row)
            }
        };
        let count = self.aggregates.len();
        context.budget.spend(count)?;
        if bytes > 0 {
            self.accumulators.resize_with((group + 1) * count, Accumulator::default);
            bytes += count * size_of::<Accumulator>();
        }
        for (number, (_, aggregate)) in self.aggregates.iter().enumerate() {
            let accumulator = &mut self.accumulators[group * count + number];
            if let Some(subtotal) = &aggregate.subtotal {
                if context.all_hold(aggregate.filter.as_slice())? {
                    let Cache::Partial(amount) = context.caches[subtotal.cache] else {
                        unreachable!("the scan stores the partial aggregate before emitting a row")
                    };
                    accumulator.merge_partial(subtotal, amount)?;
                }
                continue;
            }
            let is_plain = aggregate.filter.is_none() && !aggregate.is_distinct && !aggregate.buffers_rows();
            match aggregate.arguments[..] {
                [] if is_plain => accumulator.count += 1,
                [Expr::Slot(slot)] if is_plain && context.slots[slot].is_null() => {}
                [Expr::Slot(slot)] if is_plain => {
                    context.budget.spend(context.slots[slot].steps())?;
                    bytes += accumulator.add_value(aggregate.kind, &context.slots[slot])?
                }
                _ => bytes += self.add_to(group, number, context)?,
            }
        }
        Ok(bytes)
    }

    fn add_to(&mut self, group: usize, number: usize, context: &mut Context<'_>) -> Result<usize> {
        let (count, aggregate) = (self.aggregates.len(), &self.aggregates[number].1);
        self.row.clear();
        if !aggregate.read(context, &mut self.row)? {
            return Ok(0);
        }
        let mut bytes = 0;
        if aggregate.is_distinct {
            self.distinct.resize_with(count, || DistinctValues {
                integers: FxHashSet::default(),
                others: RowSet::new(2),
            });
            bytes = self.distinct[number].insert(group, &self.row[aggregate.order.len()]);
            if bytes == 0 {
                return Ok(0);
            }
        }
        Ok(bytes + self.accumulators[group * count + number].add(aggregate, &self.row)?)
    }
}

/// Groups the input and emits one row per group. Without keys there is exactly one group, even for empty
/// input.
pub(super) fn group(
    input: &Node,
    keys: &[(Slot, Expr)],
    aggregates: &[(Slot, Aggregate)],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    let accumulators = vec![Accumulator::default(); if keys.is_empty() { aggregates.len() } else { 0 }];
    let mut groups = Groups {
        keys: RowSet::new(keys.len()),
        aggregates,
        accumulators,
        distinct: Vec::new(),
        row: Vec::new(),
    };
    let mut reservation = Reservation::default();
    input.run(context, &mut |context| match groups.add(keys, context)? {
        0 => Ok(Flow::Continue),
        bytes => context.reserve(&mut reservation, bytes).map(|()| Flow::Continue),
    })?;
    let mut order: Vec<usize> = (0..groups.keys.len().max(keys.is_empty().into())).collect();
    if order.len() <= SORTED_GROUPS_MAX {
        context.budget.sort(&mut order, |group| groups.keys.row(*group), <[Datum]>::cmp)?;
    }
    let mut emit = |context: &mut Context<'_>| {
        for &group in &order {
            for ((slot, _), key) in keys.iter().zip(groups.keys.row(group)) {
                context.slots[*slot] = key.clone();
            }
            for ((slot, aggregate), accumulator) in
                aggregates.iter().zip(&groups.accumulators[group * aggregates.len()..])
            {
                context.slots[*slot] = accumulator.result(aggregate, &mut context.budget)?;
            }
            context.spend(1 + (keys.len() + aggregates.len()) / 8)?;
            try_flow!(sink(context));
        }
        Ok(Flow::Continue)
    };
    let flow = emit(context);
    context.release(&mut reservation);
    flow
}
