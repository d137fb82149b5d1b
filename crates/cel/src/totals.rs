//! Window counts and sums for long histories, computed from running totals that the store maintains. The
//! results equal those of a `HistoryScan`. While the totals of a very large key are being built, its queries
//! are subject to the scan limit.

use crate::{
    aggregate::{AggregateState, Range},
    budget,
    code::{Aggregate, Code, ColumnLocation, Node, NodeId, Reducer, Step, Window},
    column_sums::write_result,
    evaluate::{NoValue, Outcome, Scope, fixed_integer},
    filter::Filter,
    inputs::{NoInputs, RuleInputs},
    observed::Observed,
    scalar::Kind,
    scan::HistoryScan,
};
use ring::digest::{self, SHA256};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    sync::Arc,
};
use tollgate_schema::row::RowRef;
use tollgate_storage::{EdgeTotals, Measure, Summands, Timeline};

/// The largest summand that cannot overflow an `i128` sum at any table size. With larger values, overflow can
/// depend on row order.
pub(crate) const SUMMAND_MAX: u128 = 1 << 90;

/// Budget steps for evaluating one `Term` on one row. This limit is needed because writes update totals
/// outside any event's budget. If a row exceeds it, windows that contain the row are scanned instead.
pub(crate) const SUMMAND_STEPS: u64 = 100_000;

/// The plan for executing one history's queries with running totals.
#[derive(Debug)]
pub(crate) struct WindowTotals {
    /// The definition of the totals. Its *edges* are the timestamps at which totals are read: the start of
    /// each window, followed by `ends_us`.
    measure: Measure,
    windows: Vec<Vec<Window>>,
    /// The range of each window relative to the event time, if constant.
    spans: Vec<Option<Range>>,
    /// The distinct ends of the windows relative to the event time, in ascending order. The last is 0,
    /// which stands for the newest row if the event is late.
    ends_us: Vec<i64>,
    /// The index of each window's end in `ends_us`.
    ends: Vec<usize>,
    outputs: Vec<Output>,
    /// The scan that computes the same queries without totals.
    scan: HistoryScan,
}

#[derive(Debug)]
struct Output {
    query: usize,
    /// An index into `Code::aggregates`.
    aggregate: usize,
    reducer: Reducer,
    kind: Kind,
    window: usize,
    /// The indexes of the sum and count terms. They differ only for an average.
    sum: usize,
    count: usize,
    /// Whether a row can be irregular for those terms (see `Terms`).
    can_fail: bool,
}

impl WindowTotals {
    /// Builds the plan from pairs of query ID and index into `Code::aggregates`. Returns `None` if there are
    /// none. Every aggregate must have a signature.
    pub(crate) fn new(code: &Arc<Code>, queries: &[(usize, usize)]) -> Option<WindowTotals> {
        let scan = HistoryScan::new(code, queries)?;

        // Terms and windows are ordered by their signatures, so that the order of rules does not matter.
        let mut terms = BTreeMap::new();
        let mut windows = BTreeMap::new();
        let mut signatures = Signatures::new(code);
        let mut outputs = Vec::new();

        for &(query, index) in queries {
            let aggregate = &code.aggregates[index];
            let (window, selection) = signatures.of_aggregate(aggregate).expect("the aggregate is additive");
            windows.insert(window, aggregate.windows.clone());

            let are_sums = [
                matches!(aggregate.reducer, Reducer::Sum | Reducer::Average),
                aggregate.reducer == Reducer::Sum,
            ];
            terms.extend(are_sums.map(|is_sum| ((selection, is_sum), Term::new(code, index, is_sum))));
            outputs.push((query, index, window, are_sums.map(|is_sum| (selection, is_sum))));
        }

        let (term_keys, terms): (Vec<_>, Vec<_>) = terms.into_iter().unzip();
        let (window_keys, windows): (Vec<_>, Vec<_>) = windows.into_iter().unzip();
        let outputs = outputs.into_iter().map(|(query, index, window, keys)| {
            let aggregate = &code.aggregates[index];
            let [sum, count] = keys.map(|key| term_keys.partition_point(|other| *other < key));
            let window = window_keys.partition_point(|other| *other < window);
            let kind = aggregate.element.map_or(Kind::Integer, |element| code.kind(element));
            let can_fail = [sum, count].iter().any(|term| matches!(terms[*term], Term::Expression { .. }));
            Output { query, aggregate: index, reducer: aggregate.reducer, kind, window, sum, count, can_fail }
        });
        let outputs: Vec<Output> = outputs.collect();

        let offsets_us = windows.iter().map(|windows| Range::fixed_offsets(windows).until_us.min(0));
        let ends_us = Vec::from_iter(BTreeSet::from_iter(offsets_us.clone().chain([0])));
        let ends = offsets_us.map(|end_us| ends_us.partition_point(|other| *other < end_us)).collect();

        Some(WindowTotals {
            measure: Measure {
                signature: signature((&term_keys, &window_keys)),
                width: terms.len() + 1,
                edges: windows.len() + ends_us.len(),
                summands: Arc::new(Terms { code: code.clone(), terms }),
            },
            outputs,
            spans: windows.iter().map(|windows| Range::relative(windows)).collect(),
            windows,
            ends_us,
            ends,
            scan,
        })
    }

    #[inline]
    pub(crate) fn is_cached(&self, timeline: Option<Timeline<'_>>) -> bool {
        timeline.is_some_and(|timeline| timeline.has_totals(&self.measure))
    }

    /// Executes the queries with the entity's totals if it has them. Otherwise scans, and builds totals if
    /// the history turns out to be long.
    #[inline]
    pub(crate) fn observe<'a>(
        &'a self,
        scope: &Scope<'a>,
        inputs: &'a impl RuleInputs,
        first: usize,
        results: &mut [Observed],
    ) {
        let timeline = self.scan.timeline(inputs);
        let limit = inputs.window_limit().max(scope.code.scan_limit());

        if !self.is_cached(timeline) {
            let rows_max =
                if timeline.is_none() && limit == usize::MAX { limit } else { scope.code.scan_limit() };
            let scan = || self.scan.observe(scope, inputs, rows_max, first, results);
            match budget::measure(budget::remaining(), scan) {
                (Ok(Some(rows)), steps) => {
                    self.build_if_long(timeline, scope, rows, limit);

                    // The event must not fail merely because the totals were not cached yet.
                    if steps < SUMMAND_STEPS || !self.is_cached(timeline) {
                        budget::charge(steps);
                        return;
                    }
                }
                (Err(_), _) if timeline.is_none() => budget::exhausted(),
                _ => {}
            }
        }

        let edges_us = self.edges_us(scope);
        let read = |edges_us: &[i64]| {
            let read = || timeline?.totals(&self.measure, edges_us, limit);
            let Ok(totals) = budget::limit(budget::SETUP_STEPS, read) else { budget::exhausted() };
            let mut totals = totals?;
            self.correct(scope, inputs, edges_us, &mut totals);
            Some(totals)
        };

        let totals = if scope.is_late() { self.read_late(scope, &edges_us, read) } else { read(&edges_us) };
        let (remaining, is_too_long) = match totals {
            Some(totals) => {
                let (irregular, rows) = self.compute(&totals, first, results);
                (irregular, rows > limit)
            }
            // If there is a timeline, its totals are unfinished.
            None => (Vec::from_iter(&self.outputs), timeline.is_some()),
        };

        let Some(output) = remaining.first() else { return };
        let aggregate = &scope.code.aggregates[output.aggregate];
        if is_too_long
            || limit < usize::MAX && aggregate.has_more_than(scope, range_of(&edges_us, scope), limit)
        {
            WindowTotals::scan_each(&remaining, scope, first, results);
        } else {
            self.scan.observe(scope, inputs, usize::MAX, first, results);
        }
    }

    /// Reads the totals for a late event. The windows share their last edge, which is at the newest row. If a
    /// window ends before that, a second read finds the rows in between, and they are added to its start.
    fn read_late(
        &self,
        scope: &Scope<'_>,
        edges_us: &[i64],
        read: impl Fn(&[i64]) -> Option<EdgeTotals>,
    ) -> Option<EdgeTotals> {
        let mut ends_us = edges_us.to_vec();
        let mut short_windows = Vec::new();
        for (window, windows) in self.windows.iter().enumerate() {
            let end_us = Range::for_event(windows, scope).map_or(scope.latest_us, |range| range.until_us);
            if (scope.at_us..scope.latest_us).contains(&end_us) {
                ends_us[window] = end_us;
                short_windows.push(window);
            }
        }

        let mut totals = read(edges_us)?;
        if short_windows.is_empty() {
            return Some(totals);
        }

        let width = self.measure.width;
        let at_ends = read(&ends_us)?;
        let at_latest = &at_ends[at_ends.len() - width..];
        for index in short_windows.into_iter().flat_map(|window| window * width..(window + 1) * width) {
            let beyond = at_latest[index % width].wrapping_sub(at_ends[index]);
            totals[index] = totals[index].wrapping_add(beyond);
        }

        Some(totals)
    }

    /// Applies the [corrections](RuleInputs::corrections) to the totals at each edge.
    #[inline]
    fn correct(&self, scope: &Scope<'_>, inputs: &impl RuleInputs, edges_us: &[i64], totals: &mut [i128]) {
        let aggregate = &scope.code.aggregates[self.outputs[0].aggregate];
        for (row, sign) in inputs.corrections(aggregate.entity.into(), aggregate.history.into()) {
            let mut summands = vec![0; self.measure.width];
            self.measure.summands.add(row, &mut summands);

            let edges = totals.chunks_mut(self.measure.width).zip(edges_us);
            let later = edges.filter(|(_, edge_us)| **edge_us >= aggregate.time_of(row));
            for (total, summand) in later.flat_map(|(totals, _)| totals.iter_mut().zip(&summands)) {
                *total = total.wrapping_add(summand.wrapping_mul(i128::from(sign)));
            }
        }
    }

    /// Executes each query separately within the scan limit, so that those on short windows have a value.
    #[cold]
    fn scan_each(outputs: &[&Output], scope: &Scope<'_>, first: usize, results: &mut [Observed]) {
        for output in outputs {
            let aggregate = &scope.code.aggregates[output.aggregate];

            // Counting rows is much cheaper than evaluating them.
            let is_too_long = !aggregate.may_stop_early()
                && Range::for_event(&aggregate.windows, scope)
                    .is_ok_and(|range| aggregate.has_more_than(scope, range, scope.code.scan_limit()));
            results[output.query - first] = if is_too_long {
                Observed::ScanLimit
            } else {
                AggregateState::evaluate(scope, aggregate).into()
            };
        }
    }

    /// Builds the entity's totals if a scan of `rows` rows justifies it. Reads about `limit` rows at most.
    #[inline]
    pub(crate) fn build_if_long(
        &self,
        timeline: Option<Timeline<'_>>,
        scope: &Scope<'_>,
        rows: usize,
        limit: usize,
    ) {
        if let Some(timeline) = timeline
            && let Some(rows_needed) = timeline.rows_for_totals(&self.measure, rows)
        {
            // If even this budget is too small, the next event scans again.
            let _ = budget::limit(budget::SETUP_STEPS, || self.build(timeline, scope, rows_needed, limit));
        }
    }

    /// Builds the entity's totals if its windows hold at least `rows_needed` rows.
    fn build(&self, timeline: Timeline<'_>, scope: &Scope<'_>, mut rows_needed: usize, limit: usize) {
        // Count the rows in these windows. The scan may have read many more rows on behalf of queries that
        // cannot use totals.
        let edges_us = self.edges_us(scope);
        timeline.visit(range_of(&edges_us, scope).times(), |_| {
            rows_needed -= 1;
            rows_needed > 0
        });

        if rows_needed == 0 {
            timeline.totals(&self.measure, &edges_us, limit);
        }
    }

    fn edges_us(&self, scope: &Scope<'_>) -> SmallVec<i64, 16> {
        let at_us = scope.at_us;
        let ranges = self.windows.iter().zip(&self.spans).map(|(windows, span)| match span {
            Some(span) => Ok(span.at(at_us)),
            None => Range::for_event(windows, scope),
        });
        let starts_us = ranges.map(|range| range.map_or(at_us, |range| range.after_us.min(range.until_us)));
        let end_us = |offset_us: &i64| {
            if *offset_us == 0 { scope.latest_us } else { at_us.saturating_add(*offset_us) }
        };
        starts_us.chain(self.ends_us.iter().map(end_us)).collect()
    }

    /// Computes the results from `totals`. Returns the outputs that need a scan because of an irregular row
    /// (see `Terms`), and the number of rows in the longest window.
    fn compute(&self, totals: &[i128], first: usize, results: &mut [Observed]) -> (Vec<&Output>, usize) {
        let width = self.measure.width;
        let at_ends = &totals[self.windows.len() * width..];
        let total = |window: usize, term: usize| {
            at_ends[self.ends[window] * width + term].wrapping_sub(totals[window * width + term])
        };

        let mut irregular = Vec::new();
        let mut rows = 0;
        for output in &self.outputs {
            let Output { query, reducer, kind, window, sum, count, can_fail, .. } = *output;
            let row_counts = total(window, width - 1);
            rows = rows.max((row_counts / ONE_ROW) as usize);
            if can_fail && row_counts % ONE_ROW != 0 {
                irregular.push(output);
                continue;
            }

            let sum = total(window, sum);
            let count = total(window, count) as i64;
            let output = &mut results[query - first];
            match reducer {
                Reducer::Size => *output = Observed::Integer(count),
                Reducer::Exists => *output = Observed::Bool(count > 0),
                _ => write_result(output, sum, kind, reducer == Reducer::Average, count),
            }
        }

        (irregular, rows)
    }
}

/// Returns the range from the earliest edge to the latest.
fn range_of(edges_us: &[i64], scope: &Scope<'_>) -> Range {
    Range { after_us: edges_us.iter().copied().fold(scope.at_us, i64::min), until_us: scope.latest_us }
}

/// The unit in which the last total of `Terms` also counts all rows, above its count of irregular ones.
const ONE_ROW: i128 = 1 << 64;

/// The terms to total. An extra, final total counts *irregular* rows, whose value is too large or whose
/// expression fails. A window that contains such a row must be scanned.
#[derive(Debug)]
struct Terms {
    code: Arc<Code>,
    terms: Vec<Term>,
}

/// The count or sum of an aggregate's elements, independent of its window.
#[derive(Debug)]
enum Term {
    /// The count of all rows.
    Rows,
    /// The sum of an integer column over all rows.
    Column { offset: u32, width: u8 },
    /// A term that requires evaluating the aggregate's filters and element.
    Expression { aggregate: usize, is_sum: bool },
}

impl Summands for Terms {
    fn add(&self, row: RowRef<'_>, totals: &mut [i128]) {
        totals[self.terms.len()] = totals[self.terms.len()].wrapping_add(ONE_ROW);

        for (index, term) in self.terms.iter().enumerate() {
            let (index, summand) = match *term {
                Term::Rows => (index, 1),
                Term::Column { offset, width } => {
                    (index, fixed_integer(row, offset, width).unwrap_or(0).into())
                }
                Term::Expression { aggregate, is_sum } => match self.summand(aggregate, is_sum, row) {
                    Ok(summand) if summand.unsigned_abs() <= SUMMAND_MAX => (index, summand),
                    Err(NoValue::Row) => continue,
                    _ => (self.terms.len(), 1),
                },
            };
            totals[index] = totals[index].wrapping_add(summand);
        }
    }
}

impl Term {
    /// Creates the term for the entry of `Code::aggregates` at index `aggregate`.
    fn new(code: &Code, aggregate: usize, is_sum: bool) -> Term {
        let Aggregate { steps, element, .. } = &code.aggregates[aggregate];
        match (&steps[..], element.map(|element| Filter::column(code, element))) {
            ([], None) => Term::Rows,
            ([], Some(Some((ColumnLocation::Fixed { offset, width }, Kind::Integer)))) if is_sum => {
                Term::Column { offset, width }
            }
            _ => Term::Expression { aggregate, is_sum },
        }
    }
}

impl Terms {
    fn summand(&self, aggregate: usize, is_sum: bool, row: RowRef<'_>) -> Outcome<i128> {
        let (summand, steps) = budget::measure(SUMMAND_STEPS, || self.evaluate(aggregate, is_sum, row));
        budget::charge(steps);
        summand.unwrap_or(Err(NoValue::Overflow))
    }

    fn evaluate(&self, aggregate: usize, is_sum: bool, row: RowRef<'_>) -> Outcome<i128> {
        let mut scope = Scope::new(&self.code, &[], 0, &[], &NoInputs).inner();
        scope.set_row(row);
        let aggregate = &self.code.aggregates[aggregate];
        budget::charge(self.code.row_weight(aggregate));

        for step in &aggregate.steps {
            if let Step::Filter(condition) = step
                && !scope.boolean(*condition)?
            {
                return Ok(0);
            }
        }

        match aggregate.element {
            None => Ok(1),
            Some(element) if !is_sum => scope.scalar(element).map(|_| 1),
            Some(element) if scope.code.kind(element) == Kind::Decimal => Ok(scope.decimal(element)?.0),
            Some(element) => scope.integer(element).map(i128::from),
        }
    }
}

/// Structural hashes of expressions that depend only on a row. They are the same in every program, so
/// redeployed rules and shadow rules can reuse existing totals.
pub(crate) struct Signatures<'a> {
    code: &'a Code,
    known: FxHashMap<NodeId, Option<u128>>,
}

impl<'a> Signatures<'a> {
    pub(crate) fn new(code: &'a Code) -> Signatures<'a> {
        Signatures { code, known: FxHashMap::default() }
    }

    /// Returns one signature for the aggregate's windows and one for its filters and element, or `None` if it
    /// cannot use totals.
    pub(crate) fn of_aggregate(&mut self, aggregate: &Aggregate) -> Option<(u128, u128)> {
        let code = self.code;
        let is_additive = match aggregate.reducer {
            Reducer::Size | Reducer::Exists => true,
            // Floats are excluded because their sum depends on the order of addition.
            Reducer::Sum | Reducer::Average => {
                matches!(code.kind(aggregate.element?), Kind::Integer | Kind::Decimal | Kind::Duration)
            }
            _ => false,
        };

        if !is_additive
            || aggregate.is_distinct
            || aggregate.steps.iter().any(|step| !matches!(step, Step::Filter(_)))
        {
            return None;
        }

        let windows = aggregate.windows.iter().map(|window| match window {
            Window::Past | Window::Within(_) | Window::OlderThan(_) => Some(signature(window)),
            Window::This(unit, zone) => {
                Some(signature((unit, zone.map(|zone| &code.resources[usize::from(zone)]))))
            }
            Window::Around(_) | Window::Since(_) => None,
        });

        let windows: Vec<u128> = windows.collect::<Option<_>>()?;
        let mut parts = Vec::new();
        aggregate.visit_row_parts(|part| parts.push(self.of_node(part)));
        (!parts.contains(&None)).then(|| (signature(windows), signature((aggregate.steps.len(), parts))))
    }

    /// Returns the signature of an expression, or `None` unless it depends only on the innermost row.
    pub(crate) fn of_node(&mut self, id: NodeId) -> Option<u128> {
        if let Some(known) = self.known.get(&id) {
            return *known;
        }

        let code = self.code;
        let node = self.code.node(id);
        let content: &dyn Debug = match node {
            Node::Bool(_) | Node::Integer(_) | Node::Float(_) | Node::Text(_) | Node::Binary(_) => node,
            Node::Decimal(number) => &number.0,
            Node::Column { level: 0, location, .. } => location,
            Node::Not(_) | Node::And(..) | Node::Or(..) | Node::Conditional(..) => &(),
            Node::Given(_) | Node::Fails(_) | Node::Negative(_) | Node::Converted(_) => &(),
            Node::Compare(operator, ..)
            | Node::CompareIntegers(operator, ..)
            | Node::Arithmetic(operator, ..) => operator,
            Node::Call(function, _) => function,
            Node::Resource(resource) => &code.resources[usize::from(*resource)],
            _ => return None,
        };

        let mut parts = Vec::new();
        code.visit_parts(id, |part| parts.push(self.of_node(part)));
        let whole = (std::mem::discriminant(node), code.kind(id), content, &parts);
        let found = (!parts.contains(&None)).then(|| signature(whole));
        self.known.insert(id, found);
        found
    }
}

/// Hashes a value's `Debug` output. Signatures never leave the process, so that output may change between
/// releases.
pub(crate) fn signature(value: impl Debug) -> u128 {
    let hash = digest::digest(&SHA256, format!("{value:?}").as_bytes());
    u128::from_be_bytes(*hash.as_ref().first_chunk().expect("a SHA-256 hash has at least 16 bytes"))
}
