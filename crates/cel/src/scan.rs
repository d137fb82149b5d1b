//! Computes all queries on a history in a single scan, newest row first. Most aggregates process rows in
//! batches. The rest use an [`AggregateState`], which receives the same rows one at a time.

use crate::{
    aggregate::{AggregateState, Range},
    budget,
    code::{Aggregate, Code, ColumnLocation, Node, NodeId, Reducer, Step, Window},
    column_sums::{Accumulator, Computation, RunningTotals},
    evaluate::Scope,
    filter::{Filter, ROWS_MAX},
    inputs::RuleInputs,
    observed::Observed,
    scalar::Kind,
    sliding_sums::{PastRows, SlidingSums},
};
use arrayvec::ArrayVec;
use tollgate_schema::row::RowRef;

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
    answers: usize,
    /// The remaining aggregates, as pairs of query ID and index into [`Code::aggregates`].
    others: Vec<(usize, usize)>,
    /// Whether any query may read a string column.
    reads_strings: bool,
    /// The fast path, present as long as it supports every query.
    sliding_sums: Option<SlidingSums>,
}

#[derive(Debug)]
struct Group {
    /// Rows have to pass all of them.
    filters: Vec<Filter>,
    /// Whether one compares rows with something of the event, which it may not have.
    are_of_event: bool,
    answers: Vec<Answer>,
}

/// An aggregate that is computed for many rows at once.
#[derive(Clone, Copy, Debug)]
struct Answer {
    question: usize,
    aggregate: usize,
    window: usize,
    computation: Computation,
}

impl HistoryScan {
    pub(crate) fn new(aggregate: &Aggregate) -> HistoryScan {
        HistoryScan {
            entity: usize::from(aggregate.entity),
            history: usize::from(aggregate.history),
            time_offset: aggregate.time_offset as usize,
            windows: Vec::new(),
            spans: Vec::new(),
            all: Some(NEVER),
            groups: Vec::new(),
            answers: 0,
            others: Vec::new(),
            reads_strings: false,
            sliding_sums: Some(SlidingSums::default()),
        }
    }

    /// Answers one more question on the way.
    pub(crate) fn add(&mut self, code: &Code, question: usize, place: usize) {
        let aggregate = &code.aggregates[place];
        aggregate.visit_row_parts(|part| self.reads_strings |= reads_strings(code, part));
        let sliding_sums = self.sliding_sums.take();
        let Some((filters, computation)) = computation(code, aggregate) else {
            self.others.push((question, place));
            return;
        };
        let window = self.windows.iter().position(|windows| *windows == aggregate.windows);
        let window = window.unwrap_or_else(|| {
            self.windows.push(aggregate.windows.clone());
            let span = Range::around_event(&aggregate.windows);
            self.spans.push(span);
            self.all = self.all.zip(span).map(|(all, span)| all.widened(span));
            self.windows.len() - 1
        });
        let sliding = sliding_sums.zip(self.spans[window]).filter(|_| filters.is_empty());
        self.sliding_sums = sliding.and_then(|(sums, span)| sums.with(question, span, computation));
        let answer = Answer { question, aggregate: place, window, computation };
        self.answers += 1;
        match self.groups.iter_mut().find(|group| group.filters == filters) {
            Some(group) => {
                // Sums of one column follow each other, so that they share its running total.
                let is_before = |other: &Answer| other.computation.summand() <= computation.summand();
                group.answers.insert(group.answers.partition_point(is_before), answer);
            }
            None => {
                let are_of_event = filters.iter().any(Filter::is_of_event);
                self.groups.push(Group { filters, are_of_event, answers: vec![answer] });
            }
        }
    }

    /// Answers all questions, and says how many rows that took.
    /// `answers`: the places from the question `first` on.
    pub(crate) fn observe<'a>(
        &'a self,
        scope: &Scope<'a>,
        facts: &'a impl RuleInputs,
        first: usize,
        answers: &mut [Observed],
    ) -> usize {
        if !facts.is_known(self.entity) {
            self.answer_nothing(first, answers);
            return 0;
        }
        let HistoryScan { entity, history, time_offset, .. } = *self;
        let past = PastRows { facts, entity, history, time_offset, at_us: scope.at_us };
        let rows = self.sliding_sums.as_ref().and_then(|sums| sums.observe(past, first, answers));
        rows.unwrap_or_else(|| self.observe_in_batches(scope, facts, first, answers))
    }

    /// Answers that nothing is known.
    fn answer_nothing(&self, first: usize, answers: &mut [Observed]) {
        let grouped = self.groups.iter().flat_map(|group| &group.answers).map(|answer| answer.question);
        for question in grouped.chain(self.others.iter().map(|(question, _)| *question)) {
            answers[question - first] = Observed::Missing;
        }
    }

    #[inline(never)]
    fn observe_in_batches<'a>(
        &'a self,
        scope: &Scope<'a>,
        facts: &'a impl RuleInputs,
        first: usize,
        answers: &mut [Observed],
    ) -> usize {
        let mut ranges = Ranges::new(self, scope);
        let mut selected = Selected::new(self.windows.len());
        let mut others = Vec::new();
        for (question, aggregate) in &self.others {
            let Ok(tally) = AggregateState::new(&scope.code.aggregates[*aggregate], scope) else {
                answers[question - first] = Observed::Missing;
                continue;
            };
            ranges.all = ranges.all.widened(tally.range());
            others.push((*question, tally, true));
        }

        let mut rows = Rows::default();
        // Only long histories have to remember what came before.
        let mut long: Option<Vec<Accumulator>> = None;
        let mut earlier_rows = 0;
        let mut make_room = |rows: &mut Rows<'a>| {
            let sums = long.get_or_insert_with(|| vec![Accumulator::default(); self.answers]);
            let goes_on =
                self.add_up(scope, rows, &ranges, &mut selected, sums) | tally(&mut others, &rows.rows);
            rows.clear();
            earlier_rows += ROWS_MAX;
            goes_on
        };
        self.gather(facts, ranges.all, &mut rows, &mut make_room);

        tally(&mut others, &rows.rows);
        match &mut long {
            None => {
                let selected = selected.masks();
                ranges.select(&rows, selected);
                let mut memory = [0; ROWS_MAX + 1];
                for group in &self.groups {
                    let passed = group.passed(scope, &rows.rows);
                    let mut totals = RunningTotals::new(&rows.rows, passed, &mut memory);
                    for Answer { question, window, computation, .. } in &group.answers {
                        totals.answer(computation, scope, selected[*window], &mut answers[question - first]);
                    }
                }
            }
            Some(sums) => {
                self.add_up(scope, &rows, &ranges, &mut selected, sums);
                for (answer, sum) in self.groups.iter().flat_map(|group| &group.answers).zip(sums) {
                    answers[answer.question - first] = sum.result(answer.computation);
                }
            }
        }
        for (question, tally, _) in others {
            answers[question - first] = tally.finish().into();
        }
        for group in self.groups.iter().filter(|group| group.are_of_event) {
            group.answer_slowly(scope, first, answers);
        }
        if ranges.are_missing {
            for answer in self.groups.iter().flat_map(|group| &group.answers) {
                if ranges.of(answer.window) == NEVER {
                    answers[answer.question - first] = Observed::Missing;
                }
            }
        }
        earlier_rows + rows.rows.len()
    }

    /// Collects the rows of a range. `make_room` takes them when there are too many, and says whether older
    /// ones still matter; it is out of line, so that the loop keeps all that it needs in registers.
    #[inline]
    fn gather<'a>(
        &self,
        facts: &'a impl RuleInputs,
        Range { after_us, until_us }: Range,
        rows: &mut Rows<'a>,
        make_room: &mut dyn FnMut(&mut Rows<'a>) -> bool,
    ) {
        let time_offset = self.time_offset;
        let take = move |row: RowRef<'a>| {
            let time_us = row.integer(time_offset, 8);
            let is_taken = time_us > after_us && (!rows.rows.is_full() || make_room(rows));
            if is_taken {
                rows.push(row, time_us);
            }
            is_taken
        };
        match self.reads_strings {
            true => facts.visit_history(self.entity, self.history, until_us, take),
            false => facts.visit_history_without_strings(self.entity, self.history, until_us, take),
        }
    }

    /// Adds rows of a long history. Whether older ones can still change anything.
    fn add_up<'a>(
        &self,
        scope: &Scope<'a>,
        rows: &Rows<'a>,
        ranges: &Ranges<'_>,
        selected: &mut Selected,
        sums: &mut [Accumulator],
    ) -> bool {
        let selected = selected.masks();
        let oldest_us = ranges.select(rows, selected);
        let (rows, mut goes_on) = (&rows.rows, false);
        let mut sums = sums.iter_mut();
        for group in &self.groups {
            budget::charge(BATCH_STEPS * (group.filters.len() + group.answers.len()) as u64);
            let passed = group.passed(scope, rows);
            for (answer, sum) in group.answers.iter().zip(&mut sums) {
                let is_open = sum.add(answer.computation, scope, rows, passed & selected[answer.window]);
                goes_on |= is_open && ranges.of(answer.window).after_us < oldest_us;
            }
        }
        goes_on
    }
}

impl Group {
    /// A bit for each row that counts.
    #[inline]
    fn passed(&self, scope: &Scope<'_>, rows: &[RowRef<'_>]) -> u64 {
        let test = |passed, filter: &Filter| passed & filter.test(scope, rows).unwrap_or(0);
        self.filters.iter().fold(u64::MAX, test)
    }

    /// Answers again if a filter needs what the event does not have: row by row it shows whether that
    /// matters.
    fn answer_slowly(&self, scope: &Scope<'_>, first: usize, answers: &mut [Observed]) {
        if self.filters.iter().all(|filter| filter.is_ready(scope)) {
            return;
        }
        for answer in &self.answers {
            let aggregate = &scope.code.aggregates[answer.aggregate];
            answers[answer.question - first] = AggregateState::evaluate(scope, aggregate).into();
        }
    }
}

/// The rows at hand, newest first.
#[derive(Default)]
struct Rows<'a> {
    rows: ArrayVec<RowRef<'a>, ROWS_MAX>,
    times_us: ArrayVec<i64, ROWS_MAX>,
}

impl<'a> Rows<'a> {
    #[inline(always)]
    fn push(&mut self, row: RowRef<'a>, time_us: i64) {
        let pushed = self.rows.try_push(row).is_ok() && self.times_us.try_push(time_us).is_ok();
        assert!(pushed, "there is room for a row");
    }

    fn clear(&mut self) {
        self.rows.clear();
        self.times_us.clear();
    }
}

/// Whether a node may look at a string of a row.
fn reads_strings(code: &Code, node: NodeId) -> bool {
    let mut reads = matches!(
        code.node(node),
        Node::Column { place: ColumnLocation::Tail { .. }, .. } | Node::Aggregate(_)
    );
    code.visit_parts(node, |part| reads = reads || code.facet(part).levels > 0 && reads_strings(code, part));
    reads
}

/// Takes rows one by one. Whether older ones matter.
#[inline]
fn tally<'a>(tallies: &mut [(usize, AggregateState<'a>, bool)], rows: &[RowRef<'a>]) -> bool {
    let mut goes_on = false;
    for (_, tally, is_open) in tallies {
        *is_open = *is_open && rows.iter().all(|row| tally.add(*row));
        goes_on |= *is_open;
    }
    goes_on
}

/// The times of a walk's windows.
struct Ranges<'w> {
    walk: &'w HistoryScan,
    at_us: i64,
    /// One for each window, if some lie otherwise around each event.
    computed: Vec<Range>,
    /// The times that belong to any of them.
    all: Range,
    /// Whether the event does not say when one of them begins.
    are_missing: bool,
}

/// No time belongs to it.
const NEVER: Range = Range { after_us: i64::MAX, until_us: i64::MIN };

impl<'w> Ranges<'w> {
    #[inline]
    fn new(walk: &'w HistoryScan, scope: &Scope<'_>) -> Ranges<'w> {
        let at_us = scope.at_us;
        let mut ranges = Ranges { walk, at_us, computed: Vec::new(), all: NEVER, are_missing: false };
        match walk.all {
            Some(all) if !walk.windows.is_empty() => ranges.all = all.at(at_us),
            _ => ranges.compute(scope),
        }
        ranges
    }

    fn compute(&mut self, scope: &Scope<'_>) {
        for windows in &self.walk.windows {
            let range = Range::of(windows, scope);
            self.are_missing |= range.is_err();
            let range = range.unwrap_or(NEVER);
            self.all = self.all.widened(range);
            self.computed.push(range);
        }
    }

    #[inline]
    fn of(&self, window: usize) -> Range {
        match self.computed.get(window) {
            Some(range) => *range,
            None => self.walk.spans[window].map_or(NEVER, |span| span.at(self.at_us)),
        }
    }

    /// Finds the rows of each window. The time of the oldest row.
    #[inline]
    fn select(&self, rows: &Rows<'_>, selected: &mut [u64]) -> i64 {
        let times = &rows.times_us[..];
        let oldest_us = times.last().copied().unwrap_or(i64::MAX);
        for (window, selected) in selected.iter_mut().enumerate() {
            let range = self.of(window);
            *selected = first_bits(times.partition_point(|time| *time > range.after_us));
            if range.until_us < self.all.until_us {
                let later = times.iter().take_while(|time| **time > range.until_us);
                *selected &= !first_bits(later.count());
            }
        }
        oldest_us
    }
}

/// Of the rows at hand those that belong to each window.
struct Selected {
    few: [u64; WINDOWS_FEW],
    /// If there are more.
    many: Vec<u64>,
    windows: usize,
}

const WINDOWS_FEW: usize = 8;

impl Selected {
    #[inline]
    fn new(windows: usize) -> Selected {
        let many = if windows <= WINDOWS_FEW { Vec::new() } else { vec![0; windows] };
        Selected { few: [0; WINDOWS_FEW], many, windows }
    }

    #[inline]
    fn masks(&mut self) -> &mut [u64] {
        if self.windows <= WINDOWS_FEW { &mut self.few[..self.windows] } else { &mut self.many }
    }
}

#[inline]
fn first_bits(count: usize) -> u64 {
    !u64::MAX.unbounded_shl(count as u32)
}

/// The places of the bits that are set, the lowest first.
#[inline]
pub(crate) fn set_bits(mut bits: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let place = bits.trailing_zeros() as usize;
        let is_set = bits != 0;
        bits &= bits.wrapping_sub(1);
        is_set.then_some(place)
    })
}

/// The form in which an aggregate is computed for many rows at once, if there is one.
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
    let is_of_row = matches!(aggregate.end, Reducer::OfNewestRow | Reducer::OfOldestRow);
    let may_miss = aggregate.element.is_some_and(|element| code.may_miss(element));
    if let (Some((place, kind)), true) = (column, may_miss && !is_of_row) {
        filters.push(Filter::Present(place, kind));
    }
    let computation = match (aggregate.end, column) {
        (Reducer::Exists, _) => Computation::Exists,
        (Reducer::Size, Some((ColumnLocation::Fixed { offset, width }, Kind::Integer | Kind::Time)))
            if aggregate.is_distinct =>
        {
            Computation::DistinctIntegers { offset: offset as usize, width: usize::from(width) }
        }
        _ if aggregate.is_distinct => return None,
        (Reducer::Size, _) => Computation::Size,
        (Reducer::Sum | Reducer::Average, Some((ColumnLocation::Fixed { offset, width }, kind))) => {
            let (offset, is_average) = (offset as usize, aggregate.end == Reducer::Average);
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
