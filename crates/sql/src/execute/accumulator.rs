//! The accumulators of aggregate functions, for both groups and window frames.

use super::{Context, percentile, sort, summary::PartialAggregate};
use crate::{
    Datum, Numeric, SqlError, SqlType,
    budget::{Budget, held_bytes},
    cast::arithmetic,
    error::Result,
    plan::{Aggregate, AggregateKind, Subtotal},
    postgres::{
        checked_integer,
        number::{
            self,
            statistics::{Moments, PowerSums, Statistic},
        },
    },
};
use std::cmp::Ordering;
use tollgate_schema::{
    types::{Type, VALUE_BYTES_MAX},
    value::{ArithmeticOp, Decimal, decimal::DECIMAL_ONE},
};

/// The running state of one aggregate for one group.
#[derive(Clone, Default)]
pub(super) struct Accumulator {
    pub(super) count: i64,
    state: State,
}

#[derive(Clone, Default)]
enum State {
    #[default]
    Empty,
    /// An integer sum. It is wider than BIGINT so that overflow does not depend on row order.
    Integers(i128),
    /// The result of [`Aggregate::combine`] so far.
    Datum(Datum),
    /// The mean and the sum of squared deviations, for a variance under VoltDB's conventions.
    Welford(f64, f64),
    Moments(Box<Moments>),
    PowerSums(Box<PowerSums>),
    /// Buffered rows, each holding the sort keys followed by the arguments.
    Rows(Vec<Datum>),
}

impl State {
    /// Creates the state for the arguments of the first row.
    fn new(aggregate: &Aggregate, values: &[Datum]) -> Result<State> {
        use AggregateKind::{Average, Regression, Sum, Variance};

        Ok(match (aggregate.kind, aggregate.postgres_type, &values[0]) {
            (Sum | Average, _, Datum::Integer(number)) => State::Integers((*number).into()),
            (Regression(_), ..) | (Average | Variance { .. }, Some(SqlType::Float), _) => {
                let mut moments = Box::<Moments>::default();
                moments.add(values)?;
                State::Moments(moments)
            }
            (Variance { .. }, None, value) => State::Welford(value.float(), 0.0),
            (Variance { .. }, _, value) => State::PowerSums(Box::new(PowerSums::new(value.numeric())?)),
            (.., value) => State::Datum(value.clone()),
        })
    }

    /// Returns the heap memory to reserve, excluding buffered rows.
    #[inline]
    fn bytes(&self) -> usize {
        match self {
            // A longer string may later replace this minimum or maximum.
            State::Datum(Datum::Text(_) | Datum::Binary(_)) => Datum::SMALL_BYTES_MAX,
            State::Datum(Datum::Decimal(number)) => number.extra_bytes(),
            State::Moments(_) => size_of::<Moments>(),
            State::PowerSums(sums) => sums.bytes(),
            _ => 0,
        }
    }
}

impl Accumulator {
    /// Adds the arguments of one row without buffering them. Returns the additional bytes retained.
    #[inline(always)]
    pub(super) fn add_values(&mut self, aggregate: &Aggregate, values: &[Datum]) -> Result<usize> {
        self.count += 1;
        if let State::Integers(sum) = &mut self.state
            && let [Datum::Integer(number)] = values
        {
            *sum += i128::from(*number);
            return Ok(0);
        }
        if matches!(aggregate.kind, AggregateKind::Count) { Ok(0) } else { self.add_other(aggregate, values) }
    }

    fn add_other(&mut self, aggregate: &Aggregate, values: &[Datum]) -> Result<usize> {
        let value = &values[0];
        let bytes = self.state.bytes();
        match &mut self.state {
            State::Datum(total) => aggregate.combine(total, value)?,
            State::Welford(mean, squares) => {
                let distance = value.float() - *mean;
                *mean += distance / self.count as f64;
                *squares += distance * (value.float() - *mean);
            }
            State::Moments(moments) => moments.add(values)?,
            State::PowerSums(sums) => sums.merge(&PowerSums::new(value.numeric())?)?,
            state => *state = State::new(aggregate, values)?,
        }

        Ok(self.state.bytes().saturating_sub(bytes))
    }

    /// Adds the state of the rows that follow this accumulator's. The aggregate must not buffer rows.
    #[inline]
    pub(super) fn merge(&mut self, aggregate: &Aggregate, later: &Accumulator) -> Result<()> {
        match (&mut self.state, &later.state) {
            (_, State::Empty) => {}
            (State::Integers(sum), State::Integers(other)) => *sum += other,
            (State::Datum(total), State::Datum(other)) => aggregate.combine(total, other)?,
            (State::Welford(mean, squares), State::Welford(other_mean, other_squares)) => {
                let gap = other_mean - *mean;
                let share = later.count as f64 / (self.count + later.count) as f64;
                *mean += gap * share;
                *squares += other_squares + gap * gap * share * self.count as f64;
            }
            (State::Moments(moments), State::Moments(other)) => moments.merge(other)?,
            (State::PowerSums(sums), State::PowerSums(other)) => sums.merge(other)?,
            (empty, other) => *empty = other.clone(),
        }

        self.count += later.count;
        Ok(())
    }

    /// Returns whether the state is in floating point, so that merging may round differently than adding.
    pub(super) fn is_order_sensitive(&self) -> bool {
        matches!(self.state, State::Datum(Datum::Float(_)) | State::Welford(..) | State::Moments(_))
    }

    /// Merges a partial aggregate computed by a scan.
    pub(super) fn merge_partial(
        &mut self,
        aggregate: &Aggregate,
        subtotal: &Subtotal,
        PartialAggregate { count, number }: PartialAggregate,
    ) -> Result<()> {
        use AggregateKind::{Count, Max, Min};

        let is_timestamp = subtotal.column.is_some_and(|load| load.column_type == Type::Timestamp);
        let state = match subtotal.kind {
            _ if count == 0 => State::Empty,
            Count => State::Empty,
            Min | Max if is_timestamp => State::Datum(Datum::Timestamp(number as i64)),
            Min | Max => State::Datum(Datum::Integer(number as i64)),
            _ if subtotal.is_decimal => {
                let sum = number.checked_mul(DECIMAL_ONE).and_then(Decimal::from_unscaled);
                State::Datum(sum.ok_or_else(|| SqlError::value("sum is out of range for DECIMAL"))?.into())
            }
            _ => State::Integers(number),
        };

        self.merge(aggregate, &Accumulator { count, state })
    }

    /// Adds a row produced by `Aggregate::read`. Returns the additional bytes retained.
    pub(super) fn add(&mut self, aggregate: &Aggregate, row: &[Datum]) -> Result<usize> {
        if !aggregate.buffers_rows() {
            return self.add_values(aggregate, &row[aggregate.order.len()..]);
        }

        match &mut self.state {
            State::Rows(cells) => cells.extend_from_slice(row),
            state => *state = State::Rows(row.to_vec()),
        }
        Ok(held_bytes(row))
    }

    pub(super) fn result(&self, aggregate: &Aggregate, budget: &mut Budget<'_>) -> Result<Datum> {
        use AggregateKind::{Average, Count, Regression, Variance};

        match (&self.state, aggregate.kind) {
            (State::Rows(cells), _) => {
                let value = aggregate.finish_buffered(cells, budget)?;
                budget.spend(cells.len() + value.steps())?;
                budget.track(&value)?;
                Ok(value)
            }
            (_, Count | Regression(Statistic::Count)) => Ok(self.count.into()),
            (State::Integers(sum), kind) => match aggregate.postgres_type {
                Some(SqlType::Decimal) => aggregate.finish(&Numeric::new(*sum, 0).into(), self.count),
                Some(sql_type) => checked_integer(i64::try_from(*sum).ok(), sql_type),
                None => {
                    let result =
                        i64::try_from(if kind == Average { sum / i128::from(self.count) } else { *sum });
                    let result = result.ok().filter(|result| *result != i64::MIN).map(Datum::Integer);
                    result.ok_or_else(|| SqlError::value("sum is out of range for BIGINT"))
                }
            },
            (State::Datum(total), _) => aggregate.finish(total, self.count),
            (State::Moments(moments), Average) => Ok(moments.get(Statistic::Mean(0))),
            (State::Moments(moments), Regression(statistic)) => Ok(moments.get(statistic)),
            (state, Variance { is_sample, is_root }) if self.count > i64::from(is_sample) => {
                let degrees = self.count - i64::from(is_sample);
                let squares = match state {
                    State::PowerSums(sums) => return sums.variance(self.count, degrees, is_root, budget),
                    State::Moments(moments) => moments.get(Statistic::Squares(0)).float(),
                    State::Welford(_, squares) => *squares,
                    _ => unreachable!("a variance has one of the states above"),
                };

                let variance = squares / degrees as f64;
                Ok(Datum::Float(if is_root { variance.sqrt() } else { variance }))
            }
            _ => Ok(Datum::Null),
        }
    }
}

impl Aggregate {
    /// Folds a value into a sum, minimum, maximum or bitwise aggregate.
    #[inline]
    fn combine(&self, total: &mut Datum, value: &Datum) -> Result<()> {
        *total = match (self.kind, self.postgres_type, &*total, value) {
            (AggregateKind::Min | AggregateKind::Max, ..) => match value.cmp(total) {
                Ordering::Less if matches!(self.kind, AggregateKind::Min) => value.clone(),
                Ordering::Greater if matches!(self.kind, AggregateKind::Max) => value.clone(),
                // Among equal values such as 1.0 and 1.00, PostgreSQL returns the last.
                Ordering::Equal if self.postgres_type.is_some() => value.clone(),
                _ => return Ok(()),
            },
            (AggregateKind::BitAnd, ..) => Datum::Integer(total.integer() & value.integer()),
            (AggregateKind::BitOr, ..) => Datum::Integer(total.integer() | value.integer()),
            (AggregateKind::BitXor, ..) => Datum::Integer(total.integer() ^ value.integer()),
            (_, None, ..) => arithmetic(ArithmeticOp::Add, total, value)?,
            (.., Datum::Interval(sum), Datum::Interval(interval)) => Datum::Interval(sum.plus(*interval)?),
            (_, Some(sql_type), ..) => number::arithmetic(ArithmeticOp::Add, sql_type, total, value)?,
        };

        Ok(())
    }

    /// Returns the result for the total of `count` values.
    fn finish(&self, total: &Datum, count: i64) -> Result<Datum> {
        match (self.postgres_type, total) {
            _ if self.kind != AggregateKind::Average => Ok(total.clone()),
            (None, _) => arithmetic(ArithmeticOp::Divide, total, &count.into()),
            (_, Datum::Interval(sum)) => sum.divided_by(count as f64).map(Datum::Interval),
            _ => total.numeric().divided_by(&count.into()).map(Datum::Decimal),
        }
    }

    /// Returns whether PostgreSQL's result depends on the row order through floating-point rounding.
    pub(crate) fn rounds(&self) -> bool {
        use AggregateKind::{Average, Regression, Sum, Variance};
        matches!(self.postgres_type, Some(SqlType::Real | SqlType::Float))
            && matches!(self.kind, Sum | Average | Variance { .. } | Regression(_))
    }

    pub(super) fn buffers_rows(&self) -> bool {
        !self.order.is_empty() && self.rounds()
            || matches!(
                self.kind,
                AggregateKind::Percentile { .. }
                    | AggregateKind::Mode
                    | AggregateKind::Array
                    | AggregateKind::Text
                    | AggregateKind::Json(_)
            )
    }

    /// Appends the current row's sort keys and arguments to `row`. Returns `false` if the aggregate skips the
    /// row.
    pub(super) fn read(&self, context: &mut Context<'_>, row: &mut Vec<Datum>) -> Result<bool> {
        if !context.all_hold(self.filter.as_slice())? {
            return Ok(false);
        }

        let value = row.len() + self.order.len();
        context.compute(self.order.iter().map(|key| &key.expr).chain(&self.arguments), row)?;
        if let AggregateKind::Regression(_) = self.kind {
            return Ok(!row[value..].iter().any(Datum::is_null));
        }

        let keeps_nulls = matches!(self.kind, AggregateKind::Array | AggregateKind::Json(_));
        Ok(keeps_nulls || !row.get(value).is_some_and(Datum::is_null))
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
            AggregateKind::Percentile { interpolates } => match self.postgres_type {
                Some(_) => percentile::percentiles(&rows, interpolates, budget),
                None => percentile::percentile(&rows, rows[0][1].float(), interpolates),
            },
            AggregateKind::Mode => Ok(percentile::mode(&rows)),
            _ if self.rounds() => {
                let mut sorted = Accumulator::default();
                for row in &rows {
                    sorted.add_values(self, &row[..self.arguments.len()])?;
                }
                sorted.result(self, budget)
            }
            AggregateKind::Json(json) => json.finish(&rows, budget),
            AggregateKind::Text => {
                let mut text = rows[0][0].as_bytes().to_vec();
                for row in &rows[1..] {
                    text.extend(row[1].as_bytes().iter().chain(row[0].as_bytes()));
                    if text.len() > VALUE_BYTES_MAX as usize {
                        return Err(SqlError::value(format!(
                            "result of STRING_AGG exceeds {VALUE_BYTES_MAX} bytes"
                        )));
                    }
                }

                Ok(match rows[0][0] {
                    Datum::Binary(_) => Datum::Binary(text.into()),
                    _ => Datum::text(String::from_utf8_lossy(&text)),
                })
            }
            _ => Ok(Datum::Array(rows.iter().map(|row| row[0].clone()).collect())),
        }
    }
}
