//! What a program computes with and compares, told before it runs: so that numbers which would overflow are
//! kept out, and what can't be meant is pointed at. Never knows: what fills a column.

use crate::{
    code::{Aggregate, Code, ColumnLocation, LEVELS_MAX, Node, NodeId, Reducer, reached},
    durations,
    evaluate::{NoValue, Scope},
    inputs::NoInputs,
    program::Program,
    scalar::Scalar,
    signatures::{Function, SIGNATURES},
    syntax::Operator,
};
use rustc_hash::FxHashSet;
use std::collections::BTreeSet;
use tollgate_schema::catalog::TableDef;

/// A column of the rows of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HistoryColumn {
    pub entity: usize,
    pub history: usize,
    place: ColumnLocation,
}

impl HistoryColumn {
    fn new(aggregate: &Aggregate, place: ColumnLocation) -> HistoryColumn {
        HistoryColumn { entity: aggregate.entity.into(), history: aggregate.history.into(), place }
    }

    /// Its position in the history's table.
    ///
    /// # Panics
    /// If that is another table.
    pub fn position(&self, table: &TableDef) -> usize {
        let mut places = table.layout.slots.iter().zip(&table.columns);
        let found =
            places.position(|(slot, column)| ColumnLocation::new(*slot, column.column_type) == self.place);
        found.expect("the column was found in this table")
    }
}

/// What an expression takes as it was given or stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operand {
    /// The event's value of that position.
    Variable(usize),
    Column(HistoryColumn),
}

/// A comparison of an operand with a text that stands in the expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextComparison<'a> {
    pub operand: Operand,
    pub text: &'a str,
    /// The same for those that are asked of the same rows, as the two in one `exists`.
    pub scope: usize,
    /// The whole comparison, as it is written.
    pub written: String,
}

impl Program {
    /// The numbers that expressions add up over a history, and those that they multiply.
    pub fn amounts(&self) -> FxHashSet<Operand> {
        let code = self.code();
        let is_product = |id: &NodeId| matches!(code.node(*id), Node::Arithmetic(Operator::Multiply, ..));
        let mut open = Vec::new();
        for (aggregate, parts) in parts_by_aggregate(code) {
            let summand = aggregate
                .filter(|of| matches!(of.end, Reducer::Sum | Reducer::Average))
                .and_then(|of| of.element);
            open.push((aggregate, Vec::from_iter(parts.into_iter().filter(is_product).chain(summand))));
        }
        let (mut amounts, mut followed) = (FxHashSet::default(), FxHashSet::default());
        while let Some((aggregate, roots)) = open.pop() {
            for id in reached(roots, |id, open| push_magnitudes(code, id, open)) {
                amounts.extend(Operand::of(code.node(id), aggregate));
                // The last or the greatest of some numbers is one of them.
                if let Node::Aggregate(place) = *asked(code, id)
                    && let inner = &code.aggregates[place as usize]
                    && inner.end != Reducer::Size
                    && followed.insert(place)
                {
                    open.push((Some(inner), Vec::from_iter(inner.element)));
                }
            }
        }
        amounts
    }

    /// The parts of expressions that would not be computed as they are written, each with the reason.
    pub fn misread_parts(&self) -> Vec<(String, String)> {
        let code = self.code();
        let advice = "distinct() would count for what is mapped after it: write .map(…).distinct() last";
        let mut found =
            Vec::from_iter(code.mappings_of_distinct.iter().map(|at| (self.written(*at), advice.into())));
        // A name of `[let]` may bring its histories into others. A node comes after its parts.
        let mut depths: Vec<usize> = Vec::new();
        for id in code.ids() {
            let mut depth = 0;
            code.visit_parts(id, |part| depth = depths[part.0 as usize].max(depth));
            if let Node::Aggregate(place) = code.node(id) {
                let mut below = 0;
                code.aggregates[*place as usize]
                    .visit_row_parts(|part| below = depths[part.0 as usize].max(below));
                if below == LEVELS_MAX {
                    let why = format!("at most {LEVELS_MAX} histories may stand in each other");
                    found.push((self.written(code.facet(id).origin), why));
                }
                depth = depth.max(below + 1);
            }
            depths.push(depth);
        }
        found
    }

    /// The parts of expressions that have a value for no event, each as it is written and with the reason.
    pub fn valueless_parts(&self) -> impl Iterator<Item = (String, String)> {
        let code = self.code();
        code.ids().filter_map(move |id| {
            why_valueless(code, id).map(|why| (self.written(code.facet(id).origin), why))
        })
    }

    /// Comparisons of a function's result with what it never is, each as it is written and with the reason.
    pub fn futile_comparisons(&self) -> impl Iterator<Item = (String, &'static str)> {
        let code = self.code();
        code.ids().filter_map(move |id| {
            let (other, constant) = compared(code, id)?;
            let Node::Call(function, _) = asked(code, other) else { return None };
            let why = why_never(*function, constant)?;
            Some((self.written(code.facet(id).origin), why))
        })
    }

    /// Where the milliseconds of a duration are taken without its seconds, each as it is written.
    pub fn lone_milliseconds(&self) -> impl Iterator<Item = String> {
        let code = self.code();
        let calls = |wanted| {
            code.ids().filter_map(move |id| match code.node(id) {
                Node::Call(function, arguments) if *function == wanted => Some((id, arguments[0])),
                _ => None,
            })
        };
        let with_seconds = BTreeSet::from_iter(calls(Function::SecondsOf).map(|(_, duration)| duration.0));
        let lone =
            calls(Function::MillisecondsOf).filter(move |(_, duration)| !with_seconds.contains(&duration.0));
        lone.map(|(id, _)| self.written(code.facet(id).origin))
    }

    /// Where expressions ask whether a value of the event, or a column of a history, is some text.
    pub fn text_comparisons(&self) -> Vec<TextComparison<'_>> {
        let (code, mut found) = (self.code(), Vec::new());
        for (scope, (aggregate, parts)) in parts_by_aggregate(code).enumerate() {
            for id in parts {
                if let Some((other, Node::Text(text))) = compared(code, id)
                    && let Some(operand) = Operand::of(code.node(other), aggregate)
                {
                    found.push(TextComparison {
                        operand,
                        text,
                        scope,
                        written: self.written(code.facet(id).origin),
                    });
                }
            }
        }
        found
    }

    /// The operands that functions are given, each with its call as it is written.
    pub fn arguments(&self) -> Vec<(Operand, String)> {
        let (code, mut found) = (self.code(), Vec::new());
        for (aggregate, parts) in parts_by_aggregate(code) {
            for id in parts {
                let Node::Call(_, arguments) = code.node(id) else { continue };
                let operands = arguments.iter().filter_map(|it| Operand::of(code.node(*it), aggregate));
                found.extend(operands.map(|operand| (operand, self.written(code.facet(id).origin))));
            }
        }
        found
    }
}

impl Operand {
    /// `aggregate`: the innermost one that the node stands in.
    fn of(node: &Node, aggregate: Option<&Aggregate>) -> Option<Operand> {
        match node {
            Node::Variable(position) => Some(Operand::Variable(usize::from(*position))),
            Node::Column { level: 0, place, .. } => {
                Some(Operand::Column(HistoryColumn::new(aggregate?, *place)))
            }
            _ => None,
        }
    }
}

/// The nodes that each aggregate evaluates for its rows, and then all nodes, without one.
fn parts_by_aggregate(code: &Code) -> impl Iterator<Item = (Option<&Aggregate>, Vec<NodeId>)> {
    let of_rows = code.aggregates.iter().map(|aggregate| {
        let mut roots = Vec::new();
        aggregate.visit_row_parts(|part| roots.push(part));
        // The rows of a history inside of this one are another aggregate's.
        let parts = reached(roots, |id, open| {
            if !matches!(code.node(id), Node::Aggregate(_)) {
                code.visit_parts(id, |part| open.push(part));
            }
        });
        (Some(aggregate), parts)
    });
    of_rows.chain([(None, code.ids().collect())])
}

/// A node, or the question that it is the answer to.
fn asked(code: &Code, id: NodeId) -> &Node {
    match code.node(id) {
        Node::Observed(question) => code.node(code.questions[usize::from(*question)]),
        node => node,
    }
}

/// What a node compares with a constant by `==` or `!=`, and that constant.
fn compared(code: &Code, id: NodeId) -> Option<(NodeId, &Node)> {
    let (Node::Compare(operator, left, right) | Node::CompareIntegers(operator, left, right)) = code.node(id)
    else {
        return None;
    };
    let is_equality = matches!(operator, Operator::Equal | Operator::NotEqual);
    let mut sides = [(*left, *right), (*right, *left)].into_iter();
    let (other, constant) = sides.find(|(_, constant)| is_equality && code.constant(*constant).is_some())?;
    Some((other, code.node(constant)))
}

fn why_never(function: Function, result: &Node) -> Option<&'static str> {
    use Function as F;
    let (is_possible, why) = match (function, result) {
        (F::Month | F::MonthIn, Node::Integer(month)) => {
            ((0..12).contains(month), "January is 0 and December 11")
        }
        (F::DayOfWeek | F::DayOfWeekIn, Node::Integer(day)) => {
            ((0..7).contains(day), "Sunday is 0 and Saturday 6")
        }
        (F::Hours | F::HoursIn, Node::Integer(hour)) => ((0..24).contains(hour), "hours go from 0 to 23"),
        (F::LowerAscii, Node::Text(text)) => {
            (**text == text.to_ascii_lowercase(), "the text has a capital letter")
        }
        (F::UpperAscii, Node::Text(text)) => {
            (**text == text.to_ascii_uppercase(), "the text has a small letter")
        }
        _ => return None,
    };
    (!is_possible).then_some(why)
}

fn why_valueless(code: &Code, id: NodeId) -> Option<String> {
    let is_zero = |id| code.constant(id).is_some_and(|number| number.compare(&Scalar::Integer(0)).is_eq());
    let node = code.node(id);
    if matches!(node, Node::Arithmetic(Operator::Divide | Operator::Remainder, _, divisor) if is_zero(*divisor))
    {
        return Some("it divides by zero".to_string());
    }
    let mut is_constant = matches!(node, Node::Arithmetic(..) | Node::Negative(_) | Node::Call(..));
    code.visit_parts(id, |part| is_constant &= code.constant(part).is_some());
    let absence = is_constant.then(|| Scope::new(code, &[], 0, &[], &NoInputs).scalar(id).err())??;
    Some(match (node, absence) {
        (_, NoValue::Overflow) => "the number is too large".to_string(),
        (Node::Call(Function::DurationOfText, text), _) => {
            durations::parse(&code.constant(text[0])?.to_string()).err()?
        }
        (Node::Call(function, _), _) => {
            let signature = SIGNATURES.iter().find(|signature| signature.function == *function)?;
            format!("{} can't take that; an example is {}", signature.name, signature.example)
        }
        _ => "it is too long".to_string(),
    })
}

/// The parts with which a number grows.
fn push_magnitudes(code: &Code, id: NodeId, open: &mut Vec<NodeId>) {
    match code.node(id) {
        // A difference may well be small of large numbers, such as microseconds since 1970.
        Node::Arithmetic(Operator::Remainder | Operator::Subtract, ..) => {}
        Node::Arithmetic(Operator::Divide, dividend, _) => open.push(*dividend),
        Node::Arithmetic(..) | Node::Negative(_) | Node::Converted(_) | Node::Choice(..) | Node::Call(..) => {
            code.visit_parts(id, |part| open.extend(code.kind(part).is_number().then_some(part)));
        }
        _ => {}
    }
}
