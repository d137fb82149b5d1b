//! Row-by-row evaluation of an aggregate over a history, newest row first.

use crate::{
    budget,
    code::{Aggregate, Code, ColumnLocation, Node, NodeId, Reducer, Step, Window},
    evaluate::{NoValue, Outcome, Scope},
    moments::FLOATING_ROWS_MAX,
    nearest,
    sample::Sample,
    scalar::{Kind, Scalar},
    scan_limit::{LimitedScan, NESTED_FACTOR, RowBudget, SCANNED_ROWS},
};
use std::{cmp::Ordering, collections::BTreeSet, ops::RangeInclusive};
use tollgate_schema::{row::RowRef, value::Decimal};

/// Budget steps for finding the first row of a history.
const SEEK_STEPS: u64 = 64;
/// Budget steps for reading a row, apart from evaluating expressions on it.
pub(crate) const READ_STEPS: u64 = 4;
/// Budget steps for looking up and storing an element of `distinct()`.
const DISTINCT_STEPS: u64 = 16;

/// The half-open time range `(after_us, until_us]` of a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) after_us: i64,
    pub(crate) until_us: i64,
}

impl Range {
    /// Returns the intersection of `windows` for the event in `scope`.
    ///
    /// The range of a late event also covers every later row that could share a window with it. Whichever
    /// event of a window arrives last therefore sees all the others, and a limit holds in any order.
    pub(crate) fn for_event(windows: &[Window], scope: &Scope<'_>) -> Outcome<Range> {
        let at_us = scope.at_us;
        let mut range = Range::fixed_offsets(windows).at(at_us);
        for window in windows {
            let after_us = match window {
                Window::Since(time) => scope.integer(*time)?,
                Window::This(unit, zone) => {
                    unit.local_start_us(scope.code.zone(*zone), at_us).saturating_sub(1)
                }
                Window::Past | Window::Within(_) | Window::OlderThan(_) | Window::Around(_) => continue,
            };
            range = range.intersect(Range { after_us, until_us: at_us });
        }

        if scope.is_late() {
            range.until_us =
                windows.iter().map(|window| window.late_end_us(scope)).fold(scope.latest_us, i64::min);
        }

        Ok(range)
    }

    /// Returns the intersection of `windows` as offsets from the time of an event that is not late, or `None`
    /// if the offsets vary between events.
    pub(crate) fn relative(windows: &[Window]) -> Option<Range> {
        let is_fixed = !windows.iter().any(|window| matches!(window, Window::Since(_) | Window::This(..)));
        is_fixed.then(|| Range::fixed_offsets(windows))
    }

    /// Returns the intersection of the fixed-offset windows, relative to the event time. An empty list
    /// selects everything up to the event.
    pub(crate) fn fixed_offsets(windows: &[Window]) -> Range {
        let until_us = if windows.is_empty() { 0 } else { i64::MAX };
        windows.iter().fold(Range { after_us: i64::MIN, until_us }, |range, window| match window {
            Window::Past => range.intersect(Range { after_us: i64::MIN, until_us: 0 }),
            Window::Within(width_us) => range.intersect(Range { after_us: -width_us, until_us: 0 }),
            Window::OlderThan(age_us) => range.intersect(Range { after_us: i64::MIN, until_us: -age_us }),
            Window::Around(width_us) => {
                range.intersect(Range { after_us: -width_us, until_us: width_us - 1 })
            }
            Window::Since(_) | Window::This(..) => range,
        })
    }

    /// Returns the timestamps in the range.
    #[inline]
    pub(crate) fn times(self) -> RangeInclusive<i64> {
        self.after_us.saturating_add(1)..=self.until_us
    }

    fn intersect(self, other: Range) -> Range {
        Range { after_us: self.after_us.max(other.after_us), until_us: self.until_us.min(other.until_us) }
    }

    /// Returns the smallest range that covers both ranges.
    pub(crate) fn widened(self, other: Range) -> Range {
        Range { after_us: self.after_us.min(other.after_us), until_us: self.until_us.max(other.until_us) }
    }

    /// Converts a relative range to the absolute range for an event at `at_us`.
    #[inline]
    pub(crate) fn at(self, at_us: i64) -> Range {
        Range { after_us: at_us.saturating_add(self.after_us), until_us: at_us.saturating_add(self.until_us) }
    }
}

impl Window {
    /// Returns the last timestamp that the window covers for a late event.
    fn late_end_us(self, scope: &Scope<'_>) -> i64 {
        let at_us = scope.at_us;
        match self {
            Window::Past | Window::Since(_) => i64::MAX,
            Window::Within(width_us) | Window::Around(width_us) => at_us.saturating_add(width_us - 1),
            Window::OlderThan(age_us) => at_us.saturating_sub(age_us),
            Window::This(unit, zone) => {
                unit.local_end_us(scope.code.zone(zone), at_us).saturating_sub(1).max(at_us)
            }
        }
    }
}

impl Aggregate {
    /// Visits the rows in `range`, newest first, until `visit` returns false.
    pub(crate) fn visit<'a>(
        &self,
        scope: &Scope<'a>,
        range: Range,
        mut visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        let mut visit_in_range = |row| self.time_of(row) > range.after_us && visit(row);
        scope.source.visit_history(
            self.entity.into(),
            self.history.into(),
            range.times(),
            &mut visit_in_range,
        );
    }

    /// Returns whether `range` has more rows than a [`RowBudget`] of `rows` admits.
    pub(crate) fn has_more_than(&self, scope: &Scope<'_>, range: Range, rows: usize) -> bool {
        let mut budget = RowBudget::new(rows);
        self.visit(scope, range, |row| budget.admits(row));
        budget.is_exceeded()
    }

    /// Returns whether a node is the timestamp of the aggregate's row.
    pub(crate) fn is_time(&self, code: &Code, node: NodeId) -> bool {
        let time = ColumnLocation::Fixed { offset: self.time_offset, width: 8 };
        code.kind(node) == Kind::Time
            && matches!(*code.node(node), Node::Column { level: 0, location, .. } if location == time)
    }

    /// Returns whether a single row can determine the result.
    pub(crate) fn may_stop_early(&self) -> bool {
        matches!(self.reducer, Reducer::Exists | Reducer::Newest | Reducer::OfNewestRow)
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
    /// The time from which sessions count back. The later rows in `range` belong to every session.
    origin_us: i64,
    /// The elements seen by a distinct aggregate. This is a tree because clients control the values and could
    /// force collisions in a hash table with a fixed seed.
    seen: BTreeSet<Ordered<'a>>,
    /// Budget steps for each row.
    row_cost: u64,
    /// The number of rows read from the window, including those that filters excluded.
    rows: usize,
    /// The number of rows read by nested scans.
    nested_rows: usize,
    count: i64,
    sum: Sum,
    sample: Sample,
    result: Option<Scalar<'a>>,
    /// Set if a condition or element needs a value that the event lacks, or if a number overflows.
    failure: Option<NoValue>,
}

impl<'a> AggregateState<'a> {
    /// Creates the initial state. Fails if the entity's key or the start of a window is missing.
    pub(crate) fn new(aggregate: &'a Aggregate, scope: &Scope<'a>) -> Outcome<AggregateState<'a>> {
        if !scope.source.is_known(usize::from(aggregate.entity)) {
            return Err(NoValue::Event);
        }

        let mut range = Range::for_event(&aggregate.windows, scope)?;
        let mut origin_us = range.until_us;
        if scope.is_late() && range.until_us > scope.at_us && aggregate.counts_back(scope.code) {
            range.until_us = nearest::end_us(aggregate, scope, range)?;
            origin_us = scope.at_us;
        }

        let steps = aggregate.steps.iter().map(|step| match step {
            Step::Recent(rows) => i64::from(*rows),
            Step::Filter(_) | Step::Session(_) => scope.at_us.min(range.until_us),
        });

        Ok(AggregateState {
            aggregate,
            scope: scope.inner(),
            range,
            steps: steps.collect(),
            origin_us,
            seen: BTreeSet::new(),
            row_cost: READ_STEPS + scope.code.row_weight(aggregate),
            rows: 0,
            nested_rows: 0,
            count: 0,
            sum: Sum::default(),
            sample: Sample::default(),
            result: None,
            failure: None,
        })
    }

    /// Evaluates a single aggregate with a dedicated scan of its history, subject to the scan limit.
    pub(crate) fn evaluate(scope: &Scope<'a>, aggregate: &'a Aggregate) -> Outcome<Scalar<'a>> {
        budget::charge(SEEK_STEPS);
        let state = AggregateState::new(aggregate, scope)?;
        let range = state.range;
        let mut scan = LimitedScan::new(aggregate, state, scope.code.scan_limit());

        aggregate.visit(scope, range, |row| scan.add(row));
        scan.finish()
    }

    /// Records that the window has more than [`FLOATING_ROWS_MAX`] rows, for callers that skip some of them.
    pub(crate) fn mark_long(&mut self) {
        self.rows += FLOATING_ROWS_MAX + 1;
    }

    pub(crate) fn has_elements(&self) -> bool {
        self.count > 0
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    pub(crate) fn range(&self) -> Range {
        self.range
    }

    /// Adds `row` if it is in the window and passes all steps. Returns whether older rows can still change
    /// the result.
    pub(crate) fn add(&mut self, row: RowRef<'a>) -> bool {
        budget::charge(self.row_cost);

        let time_us = self.aggregate.time_of(row);
        if time_us > self.range.until_us {
            return true;
        }
        if time_us <= self.range.after_us {
            return false;
        }

        self.rows += 1;
        self.scope.set_row(row);
        let scanned_before = SCANNED_ROWS.get();
        let more = match self.apply_steps(time_us) {
            Ok(StepOutcome::Include) => self.accumulate(),
            Ok(StepOutcome::Skip) | Err(NoValue::Row) => true,
            Ok(StepOutcome::Stop) => false,
            Err(no_value) => self.record_failure(no_value),
        };

        self.nested_rows += SCANNED_ROWS.get() - scanned_before;
        if self.nested_rows > 0 && self.nested_rows > NESTED_FACTOR * self.scope.code.scan_limit() {
            // Finish this timestamp, so that the order of its rows matters only if there are very many.
            let may_continue = more && self.nested_rows <= 2 * NESTED_FACTOR * self.scope.code.scan_limit();
            self.range.after_us = time_us - 1;
            return self.record_failure(NoValue::ScanLimit) && may_continue;
        }

        more && !self.reached_limit()
    }

    /// Records an evaluation failure. Returns whether the scan should continue.
    fn record_failure(&mut self, no_value: NoValue) -> bool {
        self.failure = self.failure.max(Some(no_value));
        // `exists` is still true if another row matches.
        self.aggregate.reducer == Reducer::Exists
    }

    fn apply_steps(&mut self, time_us: i64) -> Outcome<StepOutcome> {
        for (step, state) in self.aggregate.steps.iter().zip(&mut self.steps) {
            match step {
                Step::Filter(condition) => {
                    if !self.scope.boolean(*condition)? {
                        return Ok(StepOutcome::Skip);
                    }
                }
                Step::Recent(_) => {
                    if *state == 0 {
                        return Ok(StepOutcome::Stop);
                    }
                    *state -= 1;
                }
                Step::Session(gap_us) => {
                    if state.saturating_sub(time_us) >= *gap_us {
                        return Ok(StepOutcome::Stop);
                    }
                    *state = time_us.min(self.origin_us);
                }
            }
        }

        Ok(StepOutcome::Include)
    }

    /// Returns whether a `recent` step has reached its row limit.
    fn reached_limit(&self) -> bool {
        let mut steps = self.aggregate.steps.iter().zip(&self.steps);
        steps.any(|(step, left)| matches!(step, Step::Recent(_)) && *left == 0)
    }

    /// Adds the current row to the result. Returns whether older rows can still change it.
    fn accumulate(&mut self) -> bool {
        let selects_row = matches!(self.aggregate.reducer, Reducer::OfNewestRow | Reducer::OfOldestRow);
        let element = match self.aggregate.element.map(|element| self.scope.scalar(element)) {
            None => None,
            Some(Ok(element)) => Some(element),
            Some(Err(NoValue::Row)) if selects_row => None,
            Some(Err(NoValue::Row)) => return true,
            Some(Err(no_value)) => return self.record_failure(no_value),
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
        match self.aggregate.reducer {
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
                if let Some(float @ Scalar::Float(_)) = &element {
                    self.sample.add(float);
                }
                element.is_none_or(|element| self.sum.add(&element) || self.record_failure(NoValue::Overflow))
            }
            Reducer::Deviation | Reducer::Percentile(_) => {
                if let Some(element) = &element {
                    self.sample.add(element);
                }
                true
            }
            Reducer::Least => self.update_extreme(element, Ordering::Less),
            Reducer::Greatest => self.update_extreme(element, Ordering::Greater),
        }
    }

    fn update_extreme(&mut self, element: Option<Scalar<'a>>, wanted: Ordering) -> bool {
        let element = match element {
            // -0 equals 0, so the result would otherwise depend on the order of rows.
            Some(Scalar::Float(number)) => Scalar::Float(number + 0.0),
            Some(element) => element,
            None => return true,
        };
        if self.result.as_ref().is_none_or(|result| element.compare(result) == wanted) {
            self.result = Some(element);
        }

        true
    }

    /// Returns the result. Only `size`, `sum` and `exists` have a value for an empty window.
    pub(crate) fn finish(self) -> Outcome<Scalar<'a>> {
        let kind = self.aggregate.element.map_or(Kind::Integer, |element| self.scope.code.kind(element));
        match (self.aggregate.reducer, self.failure) {
            (Reducer::Exists, _) if self.count > 0 => Ok(Scalar::Bool(true)),
            (_, Some(no_value)) => Err(no_value),
            (Reducer::Exists, _) => Ok(Scalar::Bool(false)),
            (Reducer::Size, _) => Ok(Scalar::Integer(self.count)),
            (reducer, _)
                if self.rows > FLOATING_ROWS_MAX
                    && self.aggregate.is_rounded(self.scope.code)
                    && let Some(moments) = self.sample.moments(kind) =>
            {
                moments.result(reducer, kind, self.count)
            }
            (reducer @ (Reducer::Sum | Reducer::Average), _) => {
                self.sum.result(kind, reducer == Reducer::Average, self.count)
            }
            (Reducer::Deviation, _) => self.sample.deviation(kind),
            (Reducer::Percentile(rank), _) => self.sample.percentile(kind, rank),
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
    Include,
    /// This row is excluded.
    Skip,
    /// This row and all older rows are excluded.
    Stop,
}

/// A running sum, which is exact for all types except FLOAT.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sum {
    /// The sum of integers, durations or unscaled decimals.
    exact: i128,
    float: f64,
}

impl Sum {
    /// Wraps a precomputed exact sum.
    pub(crate) fn from_exact(exact: i128) -> Sum {
        Sum { exact, float: 0.0 }
    }

    pub(crate) fn from_float(float: f64) -> Sum {
        Sum { exact: 0, float }
    }

    pub(crate) fn result(self, kind: Kind, is_average: bool, count: i64) -> Outcome<Scalar<'static>> {
        match (is_average, count) {
            (true, 0) => Err(NoValue::Row),
            (true, _) => self.average(kind, count).ok_or(NoValue::Overflow),
            (false, _) => self.total(kind).ok_or(NoValue::Overflow),
        }
    }

    /// Adds `element`. Returns false on overflow.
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

        let Some(sum) = self.exact.checked_add(number) else { return false };
        self.exact = sum;
        true
    }

    /// Returns the sum, or `None` if it overflows `kind`.
    fn total(self, kind: Kind) -> Option<Scalar<'static>> {
        match kind {
            Kind::Decimal => Decimal::from_unscaled(self.exact).map(Scalar::Decimal),
            Kind::Float => Scalar::float(self.float),
            Kind::Duration => i64::try_from(self.exact).ok().map(Scalar::Duration),
            _ => i64::try_from(self.exact).ok().map(Scalar::Integer),
        }
    }

    /// Returns the average. Integers and decimals average to a DECIMAL with 12 fractional digits.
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
