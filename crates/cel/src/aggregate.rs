//! Row-by-row evaluation of an aggregate over a history, newest row first.

use crate::{
    budget,
    code::{Aggregate, Reducer, Resource, Step, Window},
    evaluate::{NoValue, Outcome, Scope},
    scalar::{Kind, Scalar},
};
use std::{cmp::Ordering, collections::BTreeSet};
use tollgate_schema::{row::RowRef, value::Decimal};

/// Budget steps for finding the first row of a history.
const SEEK_STEPS: u64 = 64;
/// Budget steps for reading a row, apart from evaluating expressions on it.
const READ_STEPS: u64 = 4;
/// Budget steps for looking up and storing an element of `distinct()`.
const DISTINCT_STEPS: u64 = 16;

/// The times that belong to a window: after the first, up to the second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) after_us: i64,
    pub(crate) until_us: i64,
}

impl Range {
    /// The times that belong to all of these windows.
    pub(crate) fn of(windows: &[Window], scope: &Scope<'_>) -> Outcome<Range> {
        let at_us = scope.at_us;
        let mut range = Range::alike_around_all(windows).at(at_us);
        for window in windows {
            let after_us = match window {
                Window::Since(time) => scope.integer(*time)?,
                Window::This(unit, zone) => {
                    let zone = zone.map(|zone| &scope.code.resources[usize::from(zone)]);
                    let start_us = match zone {
                        Some(Resource::Zone(zone)) => zone.start_us(*unit, at_us),
                        _ => unit.start_us(at_us),
                    };
                    start_us.saturating_sub(1)
                }
                Window::Past | Window::Within(_) | Window::Around(_) => continue,
            };
            range = range.common(Range { after_us, until_us: at_us });
        }
        Ok(range)
    }

    /// The times that belong to all of these windows of an event at time 0, if they are always the same.
    pub(crate) fn around_event(windows: &[Window]) -> Option<Range> {
        let are_alike = !windows.iter().any(|window| matches!(window, Window::Since(_) | Window::This(..)));
        are_alike.then(|| Range::alike_around_all(windows))
    }

    /// The same of those windows that lie alike around all events. Without any window it is the past.
    fn alike_around_all(windows: &[Window]) -> Range {
        let until_us = if windows.is_empty() { 0 } else { i64::MAX };
        windows.iter().fold(Range { after_us: i64::MIN, until_us }, |range, window| match window {
            Window::Past => range.common(Range { after_us: i64::MIN, until_us: 0 }),
            Window::Within(width_us) => range.common(Range { after_us: -width_us, until_us: 0 }),
            Window::Around(width_us) => range.common(Range { after_us: -width_us, until_us: width_us - 1 }),
            Window::Since(_) | Window::This(..) => range,
        })
    }

    fn common(self, other: Range) -> Range {
        Range { after_us: self.after_us.max(other.after_us), until_us: self.until_us.min(other.until_us) }
    }

    /// From the earlier beginning to the later end.
    pub(crate) fn widened(self, other: Range) -> Range {
        Range { after_us: self.after_us.min(other.after_us), until_us: self.until_us.max(other.until_us) }
    }

    /// The same around an event at that time.
    #[inline]
    pub(crate) fn at(self, at_us: i64) -> Range {
        Range { after_us: at_us.saturating_add(self.after_us), until_us: at_us.saturating_add(self.until_us) }
    }
}

/// The running state of an aggregate.
pub(crate) struct AggregateState<'a> {
    aggregate: &'a Aggregate,
    /// The evaluation scope, positioned at a row of the history.
    scope: Scope<'a>,
    range: Range,
    /// The remaining row count of each `recent` step, and the timestamp of the last row to reach each
    /// `session` step.
    steps: Vec<i64>,
    /// The elements seen by a distinct aggregate. Callers control these values, so a hash table with a fixed
    /// seed could be driven to quadratic time.
    seen: BTreeSet<Ordered<'a>>,
    /// Budget steps for each row.
    row_cost: u64,
    count: i64,
    sum: Sum,
    result: Option<Scalar<'a>>,
    /// Set if a condition or element needs a value that the event lacks, or if a number overflows.
    failure: Option<NoValue>,
}

impl<'a> AggregateState<'a> {
    /// Fails when the event or a row around it does not say where the history begins.
    pub(crate) fn new(aggregate: &'a Aggregate, scope: &Scope<'a>) -> Outcome<AggregateState<'a>> {
        if !scope.source.is_known(usize::from(aggregate.entity)) {
            return Err(NoValue::Event);
        }
        let steps = aggregate.steps.iter().map(|step| match step {
            Step::Recent(rows) => i64::from(*rows),
            Step::Filter(_) | Step::Session(_) => scope.at_us,
        });
        Ok(AggregateState {
            aggregate,
            scope: scope.inner(),
            // An overflow here counts as a missing value, as it does in a walk.
            range: Range::of(&aggregate.windows, scope).map_err(|absence| absence.min(NoValue::Event))?,
            steps: steps.collect(),
            seen: BTreeSet::new(),
            row_cost: READ_STEPS + scope.code.row_weight(aggregate),
            count: 0,
            sum: Sum::default(),
            result: None,
            failure: None,
        })
    }

    /// The value of a history that is walked for this one alone.
    pub(crate) fn evaluate(scope: &Scope<'a>, aggregate: &'a Aggregate) -> Outcome<Scalar<'a>> {
        budget::charge(SEEK_STEPS);
        let mut tally = AggregateState::new(aggregate, scope)?;
        let until_us = tally.range.until_us;
        let (entity, history) = (usize::from(aggregate.entity), usize::from(aggregate.history));
        scope.source.visit_history(entity, history, until_us, &mut |row| tally.add(row));
        tally.finish()
    }

    pub(crate) fn range(&self) -> Range {
        self.range
    }

    /// Counts a row in if it belongs here. Whether older rows can still change the result.
    pub(crate) fn add(&mut self, row: RowRef<'a>) -> bool {
        budget::charge(self.row_cost);
        let time_us = row.integer(self.aggregate.time_offset as usize, 8);
        if time_us > self.range.until_us {
            return true;
        }
        if time_us <= self.range.after_us {
            return false;
        }
        self.scope.set_row(row);
        match self.pass(time_us) {
            Ok(StepOutcome::Through) => {}
            Ok(StepOutcome::Held) | Err(NoValue::Row) => return true,
            Ok(StepOutcome::Closed) => return false,
            Err(absence) => return self.spoil(absence),
        }
        let more = self.count_in();
        more && !self.is_closed()
    }

    fn spoil(&mut self, absence: NoValue) -> bool {
        self.failure = self.failure.max(Some(absence));
        // A row that is found decides even then.
        self.aggregate.end == Reducer::Exists
    }

    fn pass(&mut self, time_us: i64) -> Outcome<StepOutcome> {
        for (step, state) in self.aggregate.steps.iter().zip(&mut self.steps) {
            match step {
                Step::Filter(condition) => {
                    if !self.scope.truth(*condition)? {
                        return Ok(StepOutcome::Held);
                    }
                }
                Step::Recent(_) => {
                    if *state == 0 {
                        return Ok(StepOutcome::Closed);
                    }
                    *state -= 1;
                }
                Step::Session(gap_us) => {
                    if state.saturating_sub(time_us) >= *gap_us {
                        return Ok(StepOutcome::Closed);
                    }
                    *state = time_us;
                }
            }
        }
        Ok(StepOutcome::Through)
    }

    /// Whether a `recent` has let all its rows through.
    fn is_closed(&self) -> bool {
        let mut steps = self.aggregate.steps.iter().zip(&self.steps);
        steps.any(|(step, left)| matches!(step, Step::Recent(_)) && *left == 0)
    }

    /// Counts the row that the scope is at. Whether older ones matter.
    fn count_in(&mut self) -> bool {
        let is_of_row = matches!(self.aggregate.end, Reducer::OfNewestRow | Reducer::OfOldestRow);
        let element = match self.aggregate.element.map(|element| self.scope.scalar(element)) {
            None => None,
            Some(Ok(element)) => Some(element),
            Some(Err(NoValue::Row)) if is_of_row => None,
            Some(Err(NoValue::Row)) => return true,
            Some(Err(absence)) => return self.spoil(absence),
        };
        if self.aggregate.is_distinct
            && let Some(element) = &element
        {
            budget::charge(DISTINCT_STEPS);
            if !self.seen.insert(Ordered(element.clone())) {
                return true;
            }
        }
        self.count += 1;
        match self.aggregate.end {
            Reducer::Size => true,
            Reducer::Exists => false,
            Reducer::Newest | Reducer::OfNewestRow => {
                self.result = element;
                false
            }
            Reducer::Oldest | Reducer::OfOldestRow => {
                self.result = element;
                true
            }
            Reducer::Sum | Reducer::Average => {
                element.is_none_or(|element| self.sum.add(&element) || self.spoil(NoValue::Overflow))
            }
            Reducer::Least => self.keep(element, Ordering::Less),
            Reducer::Greatest => self.keep(element, Ordering::Greater),
        }
    }

    fn keep(&mut self, element: Option<Scalar<'a>>, wanted: Ordering) -> bool {
        let Some(element) = element else { return true };
        if self.result.as_ref().is_none_or(|result| element.compare(result) == wanted) {
            self.result = Some(element);
        }
        true
    }

    /// The value. Without a row there is none but of sums and counts.
    pub(crate) fn finish(self) -> Outcome<Scalar<'a>> {
        let kind = self.aggregate.element.map_or(Kind::Integer, |element| self.scope.code.kind(element));
        match (self.aggregate.end, self.failure) {
            (Reducer::Exists, _) if self.count > 0 => Ok(Scalar::Truth(true)),
            (_, Some(absence)) => Err(absence),
            (Reducer::Exists, _) => Ok(Scalar::Truth(false)),
            (Reducer::Size, _) => Ok(Scalar::Integer(self.count)),
            (end @ (Reducer::Sum | Reducer::Average), _) => {
                self.sum.result(kind, end == Reducer::Average, self.count)
            }
            _ => self.result.ok_or(NoValue::Row),
        }
    }
}

/// A scalar as a key of an ordered set. All keys have the same kind, and floats are finite.
#[derive(PartialEq)]
struct Ordered<'a>(Scalar<'a>);

impl Eq for Ordered<'_> {}

impl PartialOrd for Ordered<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Ordered<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.compare(&other.0)
    }
}

enum StepOutcome {
    Through,
    /// This row is excluded.
    Held,
    /// This row and all older rows are excluded.
    Closed,
}

/// What is summed up: exactly, but for FLOAT.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sum {
    /// Of integers and durations, or of decimals without their point.
    exact: i128,
    float: f64,
}

impl Sum {
    /// Of numbers that were added already.
    pub(crate) fn exactly(exact: i128) -> Sum {
        Sum { exact, float: 0.0 }
    }

    pub(crate) fn result(self, kind: Kind, is_average: bool, count: i64) -> Outcome<Scalar<'static>> {
        match (is_average, count) {
            (true, 0) => Err(NoValue::Row),
            (true, _) => self.average(kind, count).ok_or(NoValue::Overflow),
            (false, _) => self.total(kind).ok_or(NoValue::Overflow),
        }
    }

    /// Whether there was room.
    pub(crate) fn add(&mut self, element: &Scalar<'_>) -> bool {
        let number = match element {
            Scalar::Integer(number) | Scalar::Duration(number) => i128::from(*number),
            Scalar::Decimal(number) => number.0,
            Scalar::Float(number) => {
                self.float += number;
                return true;
            }
            _ => 0,
        };
        let sum = self.exact.checked_add(number);
        self.exact = sum.unwrap_or(self.exact);
        sum.is_some()
    }

    /// `None` if it is too large for its kind.
    fn total(self, kind: Kind) -> Option<Scalar<'static>> {
        match kind {
            Kind::Decimal => Decimal::from_unscaled(self.exact).map(Scalar::Decimal),
            Kind::Float => Scalar::float(self.float),
            Kind::Duration => i64::try_from(self.exact).ok().map(Scalar::Duration),
            _ => i64::try_from(self.exact).ok().map(Scalar::Integer),
        }
    }

    /// Of integers and decimals as DECIMAL, so that nothing is lost but after the twelfth place.
    fn average(self, kind: Kind, count: i64) -> Option<Scalar<'static>> {
        let total = match self.total(kind)? {
            Scalar::Integer(total) => Decimal::from_integer(total),
            Scalar::Decimal(total) => total,
            Scalar::Duration(total) => return total.checked_div(count).map(Scalar::Duration),
            Scalar::Float(total) => return Some(Scalar::Float(total / count as f64)),
            _ => return None,
        };
        total.checked_div(Decimal::from_integer(count)).map(Scalar::Decimal)
    }
}
