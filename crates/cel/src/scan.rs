//! Computes all queries on a history in a single scan, newest row first. Most aggregates process rows in
//! batches. The rest use an [`AggregateState`], which receives the same rows one at a time.

use crate::{
    aggregate::{AggregateState, Range},
    budget,
    code::{Aggregate, Code, ColumnLocation, Node, NodeId, Reducer, Step, Window},
    column_sums::{Accumulator, Computation, PrefixSums},
    evaluate::Scope,
    filter::{Filter, ROWS_MAX},
    inputs::RuleInputs,
    observed::Observed,
    scalar::Kind,
};
use arrayvec::ArrayVec;
use tollgate_schema::row::RowRef;
use tollgate_storage::Timeline;

/// Budget steps for one pass over a batch of [`ROWS_MAX`] rows.
const BATCH_STEPS: u64 = 16;

/// The plan for scanning a history.
#[derive(Debug)]
pub(crate) struct HistoryScan {
    entity: usize,
    history: usize,
    time_offset: usize,
    /// The distinct sets of windows that the queries use.
    windows: Vec<Vec<Window>>,
    /// The time range of each set relative to the event, if constant.
    spans: Vec<Option<Range>>,
    /// The range that covers all sets, if each is constant.
    all: Option<Range>,
    /// Groups of queries that select the same rows except for their windows.
    groups: Vec<Group>,
    /// The number of queries in `groups`.
    output_count: usize,
    /// The remaining aggregates, as pairs of query ID and index into [`Code::aggregates`].
    row_aggregates: Vec<(usize, usize)>,
    /// Whether any query may read a string column.
    reads_strings: bool,
    /// Whether any query counts back from the event, and so has its own range if the event is late.
    counts_back: bool,
}

#[derive(Debug)]
struct Group {
    /// The filters that a row must pass.
    filters: Vec<Filter>,
    /// Whether a filter has an operand that may be missing for an event.
    depends_on_event: bool,
    outputs: Vec<Output>,
}

/// A query whose aggregate is computed in batches.
#[derive(Clone, Copy, Debug)]
struct Output {
    query: usize,
    aggregate: usize,
    window: usize,
    computation: Computation,
}

impl HistoryScan {
    /// Builds the plan from pairs of query ID and index into `Code::aggregates`, unless there are none.
    pub(crate) fn new(code: &Code, queries: &[(usize, usize)]) -> Option<HistoryScan> {
        let aggregate = &code.aggregates[queries.first()?.1];
        let mut scan = HistoryScan {
            entity: usize::from(aggregate.entity),
            history: usize::from(aggregate.history),
            time_offset: aggregate.time_offset as usize,
            windows: Vec::new(),
            spans: Vec::new(),
            all: Some(EMPTY_RANGE),
            groups: Vec::new(),
            output_count: 0,
            row_aggregates: Vec::new(),
            reads_strings: false,
            counts_back: false,
        };

        for &(query, index) in queries {
            scan.add(code, query, index);
        }

        Some(scan)
    }

    #[inline]
    pub(crate) fn timeline<'a>(&self, inputs: &'a impl RuleInputs) -> Option<Timeline<'a>> {
        inputs.timeline(self.entity, self.history)
    }

    /// Returns whether all queries are evaluated in batches and read only numbers.
    #[inline]
    pub(crate) fn is_cheap(&self) -> bool {
        self.row_aggregates.is_empty() && !self.reads_strings
    }

    /// Adds a query to the scan. `index` is the index of its aggregate in `Code::aggregates`.
    fn add(&mut self, code: &Code, query: usize, index: usize) {
        let aggregate = &code.aggregates[index];
        aggregate.visit_row_parts(|part| self.reads_strings |= reads_strings(code, part));
        self.counts_back |= aggregate.counts_back(code);
        let Some((filters, computation)) = computation(code, aggregate) else {
            self.row_aggregates.push((query, index));
            return;
        };

        let window = self.windows.iter().position(|windows| *windows == aggregate.windows);
        let window = window.unwrap_or_else(|| {
            self.windows.push(aggregate.windows.clone());
            let span = Range::relative(&aggregate.windows);
            self.spans.push(span);
            self.all = self.all.zip(span).map(|(all, span)| all.widened(span));
            self.windows.len() - 1
        });

        let output = Output { query, aggregate: index, window, computation };
        self.output_count += 1;
        match self.groups.iter_mut().find(|group| group.filters == filters) {
            Some(group) => {
                // Keep sums of the same column adjacent so that they share its prefix sums.
                let is_before = |other: &Output| other.computation.summand() <= computation.summand();
                group.outputs.insert(group.outputs.partition_point(is_before), output);
            }
            None => {
                let depends_on_event = filters.iter().any(Filter::depends_on_event);
                self.groups.push(Group { filters, depends_on_event, outputs: vec![output] });
            }
        }
    }

    /// Executes all queries and returns the number of rows scanned. `results[0]` belongs to query `first`.
    /// Returns `None` if the queries cannot share a scan for this event, or may need more than `rows_max`
    /// rows, which must be at least one batch.
    pub(crate) fn observe<'a>(
        &'a self,
        scope: &Scope<'a>,
        inputs: &'a impl RuleInputs,
        rows_max: usize,
        first: usize,
        results: &mut [Observed],
    ) -> Option<usize> {
        if !inputs.is_known(self.entity) {
            self.set_all_missing(first, results);
            return Some(0);
        }
        if self.counts_back && scope.is_late() {
            return None;
        }

        let mut ranges = Ranges::new(self, scope);
        let mut selected = WindowMasks::new(self.windows.len());
        let mut row_aggregates = Vec::new();

        for (query, aggregate) in &self.row_aggregates {
            let Ok(state) = AggregateState::new(&scope.code.aggregates[*aggregate], scope) else {
                results[query - first] = Observed::Missing;
                continue;
            };

            ranges.all = ranges.all.widened(state.range());
            row_aggregates.push((*query, state, true));
        }

        let mut rows = Batch::default();
        // Accumulators are needed only if the scan spans more than one batch.
        let mut accumulators: Option<Vec<Accumulator>> = None;
        let mut earlier_rows = 0;
        let mut is_too_long = false;
        let mut flush = |rows: &mut Batch<'a>, next_us: i64| {
            let sums = accumulators.get_or_insert_with(|| vec![Accumulator::default(); self.output_count]);
            let needs_more = self.accumulate(scope, rows, &ranges, &mut selected, sums)
                | add_rows(&mut row_aggregates, &rows.rows);

            // Rows with equal timestamps count toward the scan limit together.
            let needs_more = needs_more || rows_max < usize::MAX && rows.times_us.last() == Some(&next_us);
            rows.clear();
            earlier_rows += ROWS_MAX;
            is_too_long = needs_more && earlier_rows + ROWS_MAX > rows_max;
            needs_more && !is_too_long
        };

        self.gather(inputs, ranges.all, &mut rows, &mut flush);
        if is_too_long {
            return None;
        }

        add_rows(&mut row_aggregates, &rows.rows);
        match &mut accumulators {
            None => {
                let selected = selected.masks();
                ranges.select(&rows, selected);
                let mut memory = [0; ROWS_MAX + 1];
                for group in &self.groups {
                    let passed = group.passed(scope, &rows.rows);
                    let mut totals = PrefixSums::new(&rows.rows, passed, &mut memory);
                    for Output { query, window, computation, .. } in &group.outputs {
                        totals.compute(computation, scope, selected[*window], &mut results[query - first]);
                    }
                }
            }
            Some(sums) => {
                self.accumulate(scope, &rows, &ranges, &mut selected, sums);
                for (output, sum) in self.groups.iter().flat_map(|group| &group.outputs).zip(sums) {
                    results[output.query - first] = sum.result(output.computation);
                }
            }
        }

        for (query, state, _) in row_aggregates {
            results[query - first] = state.finish().into();
        }

        for group in self.groups.iter().filter(|group| group.depends_on_event) {
            group.fall_back_to_rows(scope, first, results);
        }

        if ranges.has_missing_start {
            for output in self.groups.iter().flat_map(|group| &group.outputs) {
                if ranges.range(output.window) == EMPTY_RANGE {
                    results[output.query - first] = Observed::Missing;
                }
            }
        }

        Some(earlier_rows + rows.rows.len())
    }

    /// Sets the result of every query to missing.
    fn set_all_missing(&self, first: usize, results: &mut [Observed]) {
        let grouped = self.groups.iter().flat_map(|group| &group.outputs).map(|output| output.query);
        for query in grouped.chain(self.row_aggregates.iter().map(|(query, _)| *query)) {
            results[query - first] = Observed::Missing;
        }
    }

    /// Collects the rows in a range. `flush` receives each full batch and the next timestamp, and returns
    /// whether to continue. It is not inlined, so that the loop's state stays in registers.
    #[inline]
    fn gather<'a>(
        &self,
        inputs: &'a impl RuleInputs,
        range: Range,
        rows: &mut Batch<'a>,
        flush: &mut dyn FnMut(&mut Batch<'a>, i64) -> bool,
    ) {
        let time_offset = self.time_offset;
        let take = move |row: RowRef<'a>| {
            let time_us = row.integer(time_offset, 8);
            let is_taken = time_us > range.after_us && (!rows.rows.is_full() || flush(rows, time_us));
            if is_taken {
                rows.push(row, time_us);
            }

            is_taken
        };

        if self.reads_strings {
            inputs.visit_history(self.entity, self.history, range.times(), take)
        } else {
            inputs.visit_history_without_strings(self.entity, self.history, range.times(), take)
        }
    }

    /// Adds a batch to the accumulators. Returns whether older rows can still change a result.
    fn accumulate<'a>(
        &self,
        scope: &Scope<'a>,
        rows: &Batch<'a>,
        ranges: &Ranges<'_>,
        selected: &mut WindowMasks,
        sums: &mut [Accumulator],
    ) -> bool {
        let selected = selected.masks();
        let oldest_us = ranges.select(rows, selected);
        let rows = &rows.rows;
        let mut needs_more = false;
        let mut sums = sums.iter_mut();

        for group in &self.groups {
            budget::charge(BATCH_STEPS * (group.filters.len() + group.outputs.len()) as u64);
            let passed = group.passed(scope, rows);
            for (output, sum) in group.outputs.iter().zip(&mut sums) {
                let is_open = sum.add(output.computation, scope, rows, passed & selected[output.window]);
                needs_more |= is_open && ranges.range(output.window).after_us < oldest_us;
            }
        }

        needs_more
    }
}

impl Group {
    /// Returns the mask of rows that pass all filters.
    #[inline]
    fn passed(&self, scope: &Scope<'_>, rows: &[RowRef<'_>]) -> u64 {
        let test = |passed, filter: &Filter| passed & filter.test(scope, rows).unwrap_or(0);
        self.filters.iter().fold(u64::MAX, test)
    }

    /// Reevaluates the group row by row if a filter operand is missing. Batch evaluation cannot determine
    /// whether the missing value affects the result.
    fn fall_back_to_rows(&self, scope: &Scope<'_>, first: usize, results: &mut [Observed]) {
        if self.filters.iter().all(|filter| filter.has_operands(scope)) {
            return;
        }

        for output in &self.outputs {
            let aggregate = &scope.code.aggregates[output.aggregate];
            results[output.query - first] = AggregateState::evaluate(scope, aggregate).into();
        }
    }
}

/// The current batch of rows, newest first.
#[derive(Default)]
struct Batch<'a> {
    rows: ArrayVec<RowRef<'a>, ROWS_MAX>,
    times_us: ArrayVec<i64, ROWS_MAX>,
}

impl<'a> Batch<'a> {
    #[inline(always)]
    fn push(&mut self, row: RowRef<'a>, time_us: i64) {
        let pushed = self.rows.try_push(row).is_ok() && self.times_us.try_push(time_us).is_ok();
        assert!(pushed, "row batch is full");
    }

    fn clear(&mut self) {
        self.rows.clear();
        self.times_us.clear();
    }
}

/// Returns whether a node may read a string column of a history row.
fn reads_strings(code: &Code, node: NodeId) -> bool {
    let mut reads = matches!(
        code.node(node),
        Node::Column { location: ColumnLocation::Tail { .. }, .. } | Node::Aggregate(_)
    );
    code.visit_parts(node, |part| reads = reads || code.info(part).levels > 0 && reads_strings(code, part));
    reads
}

/// Passes rows to the unfinished row-by-row aggregates. Returns whether any of them needs older rows.
#[inline]
fn add_rows<'a>(states: &mut [(usize, AggregateState<'a>, bool)], rows: &[RowRef<'a>]) -> bool {
    let mut needs_more = false;
    for (_, state, is_open) in states {
        *is_open = *is_open && rows.iter().all(|row| state.add(*row));
        needs_more |= *is_open;
    }
    needs_more
}

/// The absolute time ranges of a scan's windows for one event.
struct Ranges<'w> {
    scan: &'w HistoryScan,
    at_us: i64,
    /// The range of each window. Empty if all have fixed offsets from the time of this event.
    computed: Vec<Range>,
    /// The range that covers all windows.
    all: Range,
    /// Whether the start of any window is missing for this event.
    has_missing_start: bool,
}

/// The empty range.
const EMPTY_RANGE: Range = Range { after_us: i64::MAX, until_us: i64::MIN };

impl<'w> Ranges<'w> {
    #[inline]
    fn new(scan: &'w HistoryScan, scope: &Scope<'_>) -> Ranges<'w> {
        let at_us = scope.at_us;
        let mut ranges =
            Ranges { scan, at_us, computed: Vec::new(), all: EMPTY_RANGE, has_missing_start: false };
        match scan.all {
            Some(all) if !scan.windows.is_empty() && !scope.is_late() => ranges.all = all.at(at_us),
            _ => ranges.compute(scope),
        }

        ranges
    }

    fn compute(&mut self, scope: &Scope<'_>) {
        for windows in &self.scan.windows {
            let range = Range::for_event(windows, scope);
            self.has_missing_start |= range.is_err();
            let range = range.unwrap_or(EMPTY_RANGE);
            self.all = self.all.widened(range);
            self.computed.push(range);
        }
    }

    #[inline]
    fn range(&self, window: usize) -> Range {
        match self.computed.get(window) {
            Some(range) => *range,
            None => self.scan.spans[window].map_or(EMPTY_RANGE, |span| span.at(self.at_us)),
        }
    }

    /// Writes each window's row mask to `selected`. Returns the timestamp of the oldest row.
    #[inline]
    fn select(&self, rows: &Batch<'_>, selected: &mut [u64]) -> i64 {
        let times = &rows.times_us[..];
        let oldest_us = times.last().copied().unwrap_or(i64::MAX);
        for (window, selected) in selected.iter_mut().enumerate() {
            let range = self.range(window);
            *selected = first_bits(times.partition_point(|time| *time > range.after_us));
            if range.until_us < self.all.until_us {
                let later = times.iter().take_while(|time| **time > range.until_us);
                *selected &= !first_bits(later.count());
            }
        }

        oldest_us
    }
}

/// The row mask of each window for the current batch.
struct WindowMasks {
    inline: [u64; INLINE_WINDOWS],
    /// The storage used if there are more than `INLINE_WINDOWS` windows.
    heap: Vec<u64>,
    windows: usize,
}

const INLINE_WINDOWS: usize = 8;

impl WindowMasks {
    #[inline]
    fn new(windows: usize) -> WindowMasks {
        let heap = if windows <= INLINE_WINDOWS { Vec::new() } else { vec![0; windows] };
        WindowMasks { inline: [0; INLINE_WINDOWS], heap, windows }
    }

    #[inline]
    fn masks(&mut self) -> &mut [u64] {
        if self.windows <= INLINE_WINDOWS { &mut self.inline[..self.windows] } else { &mut self.heap }
    }
}

#[inline]
fn first_bits(count: usize) -> u64 {
    !u64::MAX.unbounded_shl(count as u32)
}

/// Returns the indexes of the set bits in ascending order.
#[inline]
pub(crate) fn set_bits(mut bits: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let index = bits.trailing_zeros() as usize;
        let is_set = bits != 0;
        bits &= bits.wrapping_sub(1);
        is_set.then_some(index)
    })
}

/// Returns the batch form of an aggregate, or `None` if it must be evaluated row by row.
pub(crate) fn computation(code: &Code, aggregate: &Aggregate) -> Option<(Vec<Filter>, Computation)> {
    let filters = aggregate.steps.iter().map(|step| match step {
        Step::Filter(condition) => Filter::new(code, *condition),
        Step::Recent(_) | Step::Session(_) => None,
    });
    let mut filters = filters.collect::<Option<Vec<Filter>>>()?;

    let column = match aggregate.element {
        None => None,
        Some(element) => Some(Filter::column(code, element)?),
    };

    let selects_row = matches!(aggregate.reducer, Reducer::OfNewestRow | Reducer::OfOldestRow);
    let may_be_missing = aggregate.element.is_some_and(|element| code.may_be_missing(element));
    if let Some((location, kind)) = column
        && may_be_missing
        && !selects_row
    {
        filters.push(Filter::Present(location, kind));
    }

    let computation = match (aggregate.reducer, column) {
        (Reducer::Exists, _) => Computation::Exists,
        (Reducer::Size, Some((ColumnLocation::Fixed { offset, width }, Kind::Integer | Kind::Time)))
            if aggregate.is_distinct =>
        {
            Computation::DistinctIntegers { offset: offset as usize, width: usize::from(width) }
        }
        _ if aggregate.is_distinct => return None,
        (Reducer::Size, _) => Computation::Size,
        (Reducer::Sum | Reducer::Average, Some((ColumnLocation::Fixed { offset, width }, kind))) => {
            let offset = offset as usize;
            let is_average = aggregate.reducer == Reducer::Average;
            match kind {
                Kind::Decimal => Computation::DecimalSum { offset, is_average },
                Kind::Integer => Computation::IntegerSum { offset, width: usize::from(width), is_average },
                _ => return None,
            }
        }
        (Reducer::Newest | Reducer::OfNewestRow, _) => Computation::Newest(aggregate.element?),
        (Reducer::Oldest | Reducer::OfOldestRow, _) => Computation::Oldest(aggregate.element?),
        _ => return None,
    };

    Some((filters, computation))
}
