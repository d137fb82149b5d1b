//! Counts and sums over the windows of an entity with many events, taken from running totals that the store
//! keeps. They give what a [`HistoryScan`] gives, so nothing but time depends on whether an entity has them.

use crate::{
    aggregate::Range,
    budget,
    code::{Aggregate, Code, ColumnLocation, Node, NodeId, Reducer, Step, Window},
    column_sums::put_result,
    evaluate::{NoValue, Outcome, Scope, fixed_integer},
    filter::Filter,
    inputs::{NoInputs, RuleInputs},
    observed::Observed,
    scalar::Kind,
    scan::HistoryScan,
};
use rustc_hash::FxHashMap;
use sha2::{Digest, Sha256};
use smallvec::SmallVec;
use std::{collections::BTreeMap, fmt::Debug, sync::Arc};
use tollgate_schema::row::RowRef;
use tollgate_storage::{Measure, Summands, Timeline};

/// No table has enough rows for a sum of such numbers to overflow. With larger ones it depends on the order
/// of the rows whether it does.
pub(crate) const SUMMAND_MAX: u128 = 1 << 90;

/// Budget steps for one term of one row. Writes update totals outside any event's budget, so a row that needs
/// more is marked irregular and left to a scan.
const SUMMAND_STEPS: u64 = 100_000;

/// The questions about one history, as they are answered for a large entity.
#[derive(Debug)]
pub(crate) struct WindowTotals {
    entity: usize,
    history: usize,
    time_offset: usize,
    /// Its edges are the beginning of each window, then the event's time.
    measure: Measure,
    windows: Vec<Vec<Window>>,
    /// Where they lie around the event, if that is always the same.
    spans: Vec<Option<Range>>,
    answers: Vec<Answer>,
    /// Answers the questions that totals can't.
    rest: Option<HistoryScan>,
}

#[derive(Debug)]
struct Answer {
    question: usize,
    end: Reducer,
    kind: Kind,
    window: usize,
    /// Places among the totals; one and the same unless it is an average.
    sum: usize,
    count: usize,
}

impl WindowTotals {
    /// `questions`: each with its place among [`Code::aggregates`]. `None` if totals answer none of them.
    pub(crate) fn new(code: &Arc<Code>, questions: &[(usize, usize)]) -> Option<WindowTotals> {
        // Terms and windows are ordered by their signatures, so that the order of rules does not matter.
        let (mut terms, mut windows) = (BTreeMap::new(), BTreeMap::new());
        let (mut signatures, mut answers, mut rest) = (Signatures::new(code), Vec::new(), None);
        for &(question, place) in questions {
            let aggregate = &code.aggregates[place];
            let Some((window, selection)) = signatures.of_aggregate(aggregate) else {
                rest.get_or_insert_with(|| HistoryScan::new(aggregate)).add(code, question, place);
                continue;
            };
            windows.insert(window, aggregate.windows.clone());
            let are_sums =
                [matches!(aggregate.end, Reducer::Sum | Reducer::Average), aggregate.end == Reducer::Sum];
            terms.extend(are_sums.map(|is_sum| ((selection, is_sum), Term::new(code, place, is_sum))));
            answers.push((question, aggregate, window, are_sums.map(|is_sum| (selection, is_sum))));
        }
        let first = answers.first()?.1;
        let (term_keys, terms): (Vec<_>, Vec<_>) = terms.into_iter().unzip();
        let (window_keys, windows): (Vec<_>, Vec<_>) = windows.into_iter().unzip();
        let answers = answers.into_iter().map(|(question, aggregate, window, keys)| {
            let [sum, count] = keys.map(|key| term_keys.partition_point(|other| *other < key));
            let window = window_keys.partition_point(|other| *other < window);
            let kind = aggregate.element.map_or(Kind::Integer, |element| code.kind(element));
            Answer { question, end: aggregate.end, kind, window, sum, count }
        });
        Some(WindowTotals {
            entity: usize::from(first.entity),
            history: usize::from(first.history),
            time_offset: first.time_offset as usize,
            measure: Measure {
                signature: signature((&term_keys, &window_keys)),
                width: terms.len() + 1,
                edges: windows.len() + 1,
                summands: Arc::new(Terms { code: code.clone(), terms }),
            },
            answers: answers.collect(),
            spans: windows.iter().map(|windows| Range::around_event(windows)).collect(),
            windows,
            rest,
        })
    }

    /// Answers as `walk` does, and by it unless the entity has totals. One that turns out large gets them.
    #[inline]
    pub(crate) fn observe<'a>(
        &'a self,
        walk: &'a HistoryScan,
        scope: &Scope<'a>,
        facts: &'a impl RuleInputs,
        first: usize,
        answers: &mut [Observed],
    ) {
        let timeline = facts.timeline(self.entity, self.history);
        if let Some(timeline) = timeline.filter(|timeline| timeline.has_totals(&self.measure)) {
            let totals = timeline.totals(&self.measure, &self.edges_us(scope));
            let rest = if self.answer(&totals, first, answers) { self.rest.as_ref() } else { Some(walk) };
            if let Some(rest) = rest {
                rest.observe(scope, facts, first, answers);
            }
            return;
        }
        let (rows, steps) =
            budget::measure(budget::remaining(), || walk.observe(scope, facts, first, answers));
        // An entity that is too large to scan still gets totals, or none of its events could ever be decided.
        if let Some(timeline) = timeline
            && let Some(lacking) = timeline.rows_for_totals(&self.measure, rows.unwrap_or(usize::MAX))
        {
            // If even this budget is too small, the next event scans again.
            let _ = budget::limit(budget::SETUP_STEPS, || self.build(timeline, scope, lacking));
        }
        match rows {
            Ok(_) => budget::charge(steps),
            Err(_) => budget::exhausted(),
        }
    }

    /// Builds the entity's totals if its windows hold at least `lacking` rows.
    fn build(&self, timeline: Timeline<'_>, scope: &Scope<'_>, mut lacking: usize) {
        // The walk may have been long for the sake of other questions.
        let edges_us = self.edges_us(scope);
        let after_us = edges_us.iter().copied().fold(scope.at_us, i64::min);
        timeline.visit(scope.at_us, |row| {
            let is_inside = row.integer(self.time_offset, 8) > after_us;
            lacking -= usize::from(is_inside);
            is_inside && lacking > 0
        });
        if lacking == 0 {
            timeline.totals(&self.measure, &edges_us);
        }
    }

    fn edges_us(&self, scope: &Scope<'_>) -> SmallVec<[i64; 16]> {
        let at_us = scope.at_us;
        let ranges = self.windows.iter().zip(&self.spans).map(|(windows, span)| match span {
            Some(span) => Ok(span.at(at_us)),
            None => Range::of(windows, scope),
        });
        ranges.map(|range| range.map_or(at_us, |range| range.after_us.min(at_us))).chain([at_us]).collect()
    }

    /// False if a window has an irregular row.
    fn answer(&self, totals: &[i128], first: usize, answers: &mut [Observed]) -> bool {
        let width = self.measure.width;
        let at_event = &totals[self.windows.len() * width..];
        let total = |window: usize, term: usize| at_event[term].wrapping_sub(totals[window * width + term]);
        if (0..self.windows.len()).any(|window| total(window, width - 1) != 0) {
            return false;
        }
        for &Answer { question, end, kind, window, sum, count } in &self.answers {
            let (sum, count) = (total(window, sum), total(window, count) as i64);
            let answer = &mut answers[question - first];
            match end {
                Reducer::Size => *answer = Observed::Integer(count),
                Reducer::Exists => *answer = Observed::Truth(count > 0),
                _ => put_result(answer, sum, kind, end == Reducer::Average, count),
            }
        }
        true
    }
}

/// One total for each term, and a last one that counts irregular rows: those with an enormous number, or for
/// which an expression fails. Only a walk tells what comes of them.
#[derive(Debug)]
struct Terms {
    code: Arc<Code>,
    terms: Vec<Term>,
}

/// The count or the sum of an aggregate's elements, whatever its window.
#[derive(Debug)]
enum Term {
    /// The count of all rows.
    Rows,
    /// The sum of an integer column over all rows.
    Column { offset: u32, width: u8 },
    /// Any other takes the evaluation of the aggregate's filters and element.
    Expression { aggregate: usize, is_sum: bool },
}

impl Summands for Terms {
    fn add(&self, row: RowRef<'_>, totals: &mut [i128]) {
        for (place, term) in self.terms.iter().enumerate() {
            let (place, summand) = match *term {
                Term::Rows => (place, 1),
                Term::Column { offset, width } => {
                    (place, fixed_integer(row, offset, width).unwrap_or(0).into())
                }
                Term::Expression { aggregate, is_sum } => match self.summand(aggregate, is_sum, row) {
                    Ok(summand) if summand.unsigned_abs() <= SUMMAND_MAX => (place, summand),
                    Err(NoValue::Row) => continue,
                    _ => (self.terms.len(), 1),
                },
            };
            totals[place] = totals[place].wrapping_add(summand);
        }
    }
}

impl Term {
    /// `aggregate`: its place among [`Code::aggregates`].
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
                && !scope.truth(*condition)?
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

/// Names what depends on a row alone by its meaning, alike in all programs: rules that are deployed anew, and
/// shadow rules, find the totals of others that ask the same.
pub(crate) struct Signatures<'a> {
    code: &'a Code,
    known: FxHashMap<NodeId, Option<u128>>,
}

impl<'a> Signatures<'a> {
    pub(crate) fn new(code: &'a Code) -> Signatures<'a> {
        Signatures { code, known: FxHashMap::default() }
    }

    /// The signatures of its window, and of its filters and element. `None` if totals can't answer it.
    pub(crate) fn of_aggregate(&mut self, aggregate: &Aggregate) -> Option<(u128, u128)> {
        let code = self.code;
        let is_additive = match aggregate.end {
            Reducer::Size | Reducer::Exists => true,
            // A sum of floats depends on their order.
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
            Window::Past | Window::Within(_) => Some(signature(window)),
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

    fn of_node(&mut self, id: NodeId) -> Option<u128> {
        if let Some(known) = self.known.get(&id) {
            return *known;
        }
        let (code, node) = (self.code, self.code.node(id));
        let content: &dyn Debug = match node {
            Node::Truth(_) | Node::Integer(_) | Node::Float(_) | Node::Text(_) | Node::Binary(_) => node,
            Node::Decimal(number) => &number.0,
            Node::Column { level: 0, place, .. } => place,
            Node::Not(_) | Node::And(..) | Node::Or(..) | Node::Choice(..) => &(),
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

/// Signatures never leave the process, so the text that they are made of may change between releases.
fn signature(of: impl Debug) -> u128 {
    Sha256::digest(format!("{of:?}")).iter().take(16).fold(0, |all, byte| all << 8 | u128::from(*byte))
}
