//! Evaluates the aggregates that running totals cannot compute, at a cost that is bounded for hot keys.
//!
//! A short history is read by one shared scan. On a long history, each query runs separately:
//! - If it has a [`Layout`], it reads a sliding-window summary that the store maintains. If the summary is
//!   unfinished or too large, the scan limit applies. If it cannot serve this event, the window limit does.
//! - Any other query scans, subject to the scan limit.
//!
//! Scans skip the rows that conditions on the row alone exclude, and count only the remaining *candidates*.
//! Without a summary of those, the skipped rows count toward the window limit.

mod conditions;
mod layout;
mod multiset;
mod summaries;

use crate::{
    aggregate::{AggregateState, Range},
    budget,
    code::{Aggregate, Code, NodeId},
    evaluate::{NoValue, Outcome, Scope},
    inputs::RuleInputs,
    moments::FLOATING_ROWS_MAX,
    observed::Observed,
    scalar::{Kind, Scalar},
    scan::HistoryScan,
    scan_limit::{LimitedScan, RowBudget},
    totals::{Signatures, signature},
};
use conditions::{Conditions, Conjunct, with_row};
use layout::{Layout, Payload, Selection};
use std::sync::Arc;
use summaries::{Candidates, Values};
use tollgate_schema::row::RowRef;
use tollgate_storage::{NoSummary, Summary, Timeline};

/// The number of rows that a query reads before it builds a summary.
const SHORT_ROWS: usize = 128;
/// The corresponding number for a scan that evaluates only numbers, in batches.
const SHORT_BATCHED_ROWS: usize = 512;
/// The number of consecutive excluded rows after which a scan seeks the next candidate in a cached summary.
const GAP_ROWS: usize = 8;

/// Returns whether a summary can compute an aggregate that is not nested in another.
pub(crate) fn is_summarized(code: &Code, aggregate: &Aggregate, signatures: &mut Signatures<'_>) -> bool {
    Layout::new(code, aggregate, &Conditions::new(code, aggregate, signatures), signatures).is_some()
}

/// Queries on one history.
#[derive(Debug)]
pub(crate) struct HotQueries {
    scan: HistoryScan,
    /// The queries with their IDs.
    queries: Vec<(usize, Arc<Query>)>,
    /// The signatures of all summaries that the queries may have.
    signatures: Vec<u128>,
    scan_limit: usize,
}

impl HotQueries {
    /// Builds the plan from pairs of query ID and index into `Code::aggregates`, unless there are none.
    pub(crate) fn new(code: &Arc<Code>, queries: &[(usize, usize)]) -> Option<HotQueries> {
        let scan = HistoryScan::new(code, queries)?;
        let mut signatures = Signatures::new(code);
        let queries: Vec<_> = queries
            .iter()
            .map(|&(id, index)| (id, Arc::new(Query::new(code, index, &mut signatures))))
            .collect();
        let signatures =
            queries.iter().flat_map(|(_, query)| [query.values_id, query.candidates_id]).collect();
        Some(HotQueries { scan, queries, signatures, scan_limit: code.scan_limit() })
    }

    /// Returns the number of rows that a shared scan may read, or `None` if the key is known to be hot.
    #[inline]
    pub(crate) fn shared_rows_max(&self, timeline: Option<Timeline<'_>>) -> Option<usize> {
        let Some(timeline) = timeline else { return Some(self.scan_limit) };
        let is_cheap = self.scan.is_cheap() && timeline.index.is_none();
        let rows = if is_cheap { SHORT_BATCHED_ROWS } else { SHORT_ROWS };
        (!timeline.has_summary(&self.signatures)).then_some(rows.min(self.scan_limit))
    }

    /// Executes the queries. `results[0]` belongs to query `first`.
    pub(crate) fn observe<'a>(
        &'a self,
        scope: &Scope<'a>,
        inputs: &'a impl RuleInputs,
        first: usize,
        results: &mut [Observed],
    ) {
        let timeline = self.scan.timeline(inputs);
        let rows_max = self.shared_rows_max(timeline);
        if rows_max.and_then(|rows| self.scan.observe(scope, inputs, rows, first, results)).is_none() {
            for (id, query) in &self.queries {
                results[id - first] = query.evaluate(scope, inputs, timeline).into();
            }
        }
    }
}

#[derive(Debug)]
struct Query {
    code: Arc<Code>,
    /// An index into `Code::aggregates`.
    index: usize,
    conditions: Conditions,
    layout: Option<Layout>,
    /// See [`Conditions::prefilter`].
    prefilter: Vec<(NodeId, bool)>,
    /// The signatures of the two summaries. Equivalent queries share them, also across programs.
    values_id: u128,
    candidates_id: u128,
}

impl Query {
    fn new(code: &Arc<Code>, index: usize, signatures: &mut Signatures<'_>) -> Query {
        let aggregate = &code.aggregates[index];
        let conditions = Conditions::new(code, aggregate, signatures);
        let layout = Layout::new(code, aggregate, &conditions, signatures);

        let mut conjunct_id = |conjunct: &Conjunct| match *conjunct {
            Conjunct::Row(node) => signature(signatures.of_node(node)),
            Conjunct::Comparison(comparison) => signature((
                signatures.of_node(comparison.value),
                comparison.is_equality(),
                comparison.is_plain(),
                comparison.accepts_null,
            )),
            Conjunct::Time(operator, bound) => signature((operator, signatures.of_node(bound).ok_or(bound))),
            Conjunct::Event(_) | Conjunct::Other => 0,
        };

        let filters =
            conditions.filters.iter().map(|filter| filter.iter().map(&mut conjunct_id).collect::<Vec<_>>());
        let candidates_id = signature((&aggregate.windows, Vec::from_iter(filters)));
        let values_id =
            signature((candidates_id, &layout, aggregate.element.map(|element| signatures.of_node(element))));

        let prefilter = conditions.prefilter();
        Query { code: code.clone(), index, conditions, layout, prefilter, values_id, candidates_id }
    }

    fn aggregate(&self) -> &Aggregate {
        &self.code.aggregates[self.index]
    }

    /// Returns false if the row cannot affect the result for any event.
    fn is_candidate(&self, row: RowRef<'_>) -> bool {
        let passes = |scope: &Scope<'_>| {
            for &(node, is_whole) in &self.prefilter {
                match (scope.boolean(node), is_whole) {
                    (Ok(false), _) | (Err(NoValue::Row), true) => return Ok(false),
                    (Err(failure), true) => return Err(failure),
                    _ => {}
                }
            }

            Ok(true)
        };

        self.prefilter.is_empty() || with_row(&self.code, self.aggregate(), row, passes) != Ok(false)
    }

    /// Returns the part of `window` that the conditions on time select, unless one of them can fail.
    fn narrow(&self, scope: &Scope<'_>, window: Range) -> Option<Range> {
        let is_age = |conjunct| matches!(conjunct, Conjunct::Time(_, bound) if self.code.kind(bound) == Kind::Duration);
        // `now - p.at` overflows for the rows in this range.
        let ancient = Range { until_us: scope.at_us.saturating_add(i64::MIN), ..window };
        let overflows = ancient.after_us < ancient.until_us
            && self.conditions.conjuncts().any(is_age)
            && self.aggregate().has_more_than(scope, ancient, 0);

        let narrowed = self.conditions.narrow(window, scope)?;
        if overflows { None } else { Some(narrowed) }
    }

    fn evaluate<'a>(
        self: &Arc<Self>,
        scope: &Scope<'a>,
        inputs: &'a impl RuleInputs,
        timeline: Option<Timeline<'_>>,
    ) -> Outcome<Scalar<'a>> {
        let window_limit = inputs.window_limit().max(scope.code.scan_limit());
        let aggregate = &scope.code.aggregates[self.index];
        let mut state = AggregateState::new(aggregate, scope)?;
        let narrowed = self.narrow(scope, state.range());
        let range = narrowed.unwrap_or(state.range());
        let is_rounded = aggregate.is_rounded(scope.code);
        let mut is_unsatisfiable = false;
        let mut is_unavailable = false;

        let mut corrections = inputs.corrections(aggregate.entity.into(), aggregate.history.into());
        corrections.retain(|(row, _)| range.times().contains(&aggregate.time_of(*row)));

        if let Some(layout) = &self.layout
            && let Some(timeline) = timeline
            && narrowed.is_some()
        {
            if !timeline.has_summary(&[self.values_id]) {
                let mut probe = AggregateState::new(aggregate, scope)?;
                let mut rows = 0;
                aggregate.visit(scope, range, |row| {
                    rows += 1;
                    rows <= SHORT_ROWS && probe.add(row)
                });
                if rows <= SHORT_ROWS {
                    return probe.finish();
                }
            }

            let selection = Selection::new(&self.conditions, scope);
            let mut reduce = |values: &mut Values, rows: usize| match &selection {
                _ if values.irregular_rows > 0 || is_rounded && rows <= FLOATING_ROWS_MAX => None,
                Selection::Ranges(ranges) => Some(values.reduce(self, ranges)),
                other => {
                    is_unsatisfiable = matches!(other, Selection::Unsatisfiable);
                    None
                }
            };
            let read = |values: &mut Values, rows: usize| {
                let added_rows: i64 = corrections.iter().map(|(_, sign)| sign).sum();
                values.corrected(&corrections, |values| {
                    reduce(values, rows.strict_add_signed(added_rows as isize))
                })
            };

            match summarize(timeline, self.values_id, range, window_limit, || Values::new(self.clone()), read)
            {
                Ok(Some(Ok(Scalar::Time(time_us)))) if matches!(layout.payload, Payload::Time { .. }) => {
                    return self.select_at(scope, inputs, state, time_us, window_limit);
                }
                Ok(Some(result)) => return result,
                Ok(None) | Err(NoSummary::Distant | NoSummary::Late) => {}
                Err(NoSummary::Unfinished | NoSummary::TooLarge) => {
                    is_unavailable = window_limit < usize::MAX
                }
            }

            // This can affect every event of the key, and counting rows is much cheaper than evaluating them.
            if is_unavailable
                && !aggregate.may_stop_early()
                && matches!(selection, Selection::Ranges(_))
                && aggregate.has_more_than(scope, range, scope.code.scan_limit())
            {
                return Err(NoValue::ScanLimit);
            }
        }

        if is_rounded
            && !self.prefilter.is_empty()
            && aggregate.has_more_than(scope, range, FLOATING_ROWS_MAX)
        {
            state.mark_long();
        }

        let limit = if self.layout.is_some() { usize::MAX } else { scope.code.scan_limit() };
        let mut scan = LimitedScan::new(aggregate, state, limit);
        let rows_max = if is_unavailable { scope.code.scan_limit() } else { window_limit };

        // A summary of the candidates would skip those that only this event sees.
        let adds_candidates = corrections.iter().any(|(row, sign)| *sign > 0 && self.is_candidate(*row));
        let timeline = timeline.filter(|_| !is_unavailable && !adds_candidates);
        self.visit_candidates(scope, timeline, range, rows_max, |row| {
            scan.add(row) && !(is_unsatisfiable && scan.has_failed())
        })?;

        scan.finish()
    }

    /// Evaluates `first` or `last`, given the timestamp of the selected row. Only the store knows the order
    /// of the rows that share it.
    fn select_at<'a>(
        &self,
        scope: &Scope<'a>,
        inputs: &'a impl RuleInputs,
        mut state: AggregateState<'a>,
        time_us: i64,
        rows_max: usize,
    ) -> Outcome<Scalar<'a>> {
        let aggregate = self.aggregate();
        if aggregate.element.is_some_and(|element| aggregate.is_time(scope.code, element)) {
            return Ok(Scalar::Time(time_us));
        }

        let range = Range { after_us: time_us - 1, until_us: time_us };
        let mut row_budget = RowBudget::new(rows_max);
        if !aggregate.may_stop_early()
            && aggregate.has_more_than(scope, range, SHORT_BATCHED_ROWS)
            && let Some(timeline) = inputs.ordered_timeline(aggregate.entity.into(), aggregate.history.into())
        {
            timeline
                .visit_ties(time_us, |row| row_budget.admits(row) && state.add(row) && !state.has_elements());
        } else {
            aggregate.visit(scope, range, |row| row_budget.admits(row) && state.add(row));
        }

        if row_budget.is_exceeded() { Err(NoValue::ScanLimit) } else { state.finish() }
    }

    /// Visits the candidates in `range`, newest first. Long runs of other rows are skipped with a summary.
    /// Fails after `rows_max` rows that the scan limit does not account for.
    fn visit_candidates<'a>(
        self: &Arc<Self>,
        scope: &Scope<'a>,
        mut timeline: Option<Timeline<'_>>,
        range: Range,
        rows_max: usize,
        mut visit: impl FnMut(RowRef<'a>) -> bool,
    ) -> Outcome<()> {
        let mut row_budget = RowBudget::new(rows_max);
        let is_cached = timeline.is_some_and(|timeline| timeline.has_summary(&[self.candidates_id]));
        let gap_max = if is_cached { GAP_ROWS } else { SHORT_ROWS };
        let mut resume_us = Some(range.until_us);

        while let Some(until_us) = resume_us.take() {
            let mut gap = 0;
            let mut candidate_us = until_us;
            self.aggregate().visit(scope, Range { until_us, ..range }, |row| {
                let time_us = self.aggregate().time_of(row);
                let is_candidate = self.is_candidate(row);

                // Resuming at the timestamp of a visited candidate would visit it again.
                let can_seek = timeline.is_some() && time_us < candidate_us;
                let is_counted = self.layout.is_some() || !is_candidate && !can_seek;
                if is_counted && !row_budget.admits(row) {
                    return false;
                }

                if is_candidate {
                    gap = 0;
                    candidate_us = time_us;
                    return visit(row);
                }

                gap += 1;
                let should_seek = can_seek && gap > gap_max;
                resume_us = should_seek.then_some(time_us);
                !should_seek
            });

            if let Some((rows, until_us)) = timeline.zip(resume_us) {
                let create = || Candidates::new(self.clone());
                match summarize(rows, self.candidates_id, range, rows_max, create, |candidates, _| {
                    candidates.latest(until_us)
                }) {
                    Ok(latest_us) => resume_us = latest_us,
                    Err(reason) => {
                        timeline = None;
                        if reason != NoSummary::Distant && rows_max < usize::MAX {
                            row_budget = RowBudget::new(scope.code.scan_limit());
                        }
                    }
                }
            }
        }

        if row_budget.is_exceeded() { Err(NoValue::ScanLimit) } else { Ok(()) }
    }
}

/// Reads a summary. Maintaining it is not charged to the event, because that work depends on the cache.
fn summarize<S: Summary, T>(
    timeline: Timeline<'_>,
    signature: u128,
    Range { after_us, until_us }: Range,
    rows_max: usize,
    create: impl Fn() -> S,
    read: impl FnOnce(&mut S, usize) -> T,
) -> Result<T, NoSummary> {
    let work = || timeline.summarize(signature, (after_us, until_us), rows_max, create, read);
    budget::limit(budget::SETUP_STEPS, work).unwrap_or(Err(NoSummary::TooLarge))
}
