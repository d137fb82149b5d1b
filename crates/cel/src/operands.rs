//! Static analysis of a program's operands. Callers use it to bound inputs that could overflow and to report
//! likely mistakes.

mod lookbacks;
mod normalizers;
mod null_labels;

use crate::{
    code::{Aggregate, Code, ColumnLocation, LEVELS_MAX, Node, NodeId, Reducer, reachable},
    evaluate::{NoValue, Scope},
    inputs::NoInputs,
    program::Program,
    scalar::Scalar,
    signatures::{Family, Function, SIGNATURES},
    syntax::Operator,
};
use rustc_hash::FxHashSet;
use std::collections::BTreeSet;
use tollgate_schema::{catalog::TableDef, duration};

/// A column of a history table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HistoryColumn {
    pub entity: usize,
    pub history: usize,
    location: ColumnLocation,
}

impl HistoryColumn {
    fn new(aggregate: &Aggregate, location: ColumnLocation) -> HistoryColumn {
        HistoryColumn { entity: aggregate.entity.into(), history: aggregate.history.into(), location }
    }

    /// Returns the column's index in `table`.
    ///
    /// # Panics
    ///
    /// May panic if `table` is not the history's table.
    pub fn position(&self, table: &TableDef) -> usize {
        let mut columns = table.layout.slots.iter().zip(&table.columns);
        let found = columns
            .position(|(slot, column)| ColumnLocation::new(*slot, column.column_type) == self.location);
        found.expect("the column belongs to this table")
    }
}

/// An event field or history column that an expression reads directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operand {
    /// The event field at this index.
    Variable(usize),
    Column(HistoryColumn),
}

/// A comparison of an operand with a string literal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextComparison<'a> {
    pub operand: Operand,
    pub text: &'a str,
    /// An ID shared by comparisons on the same rows, such as those in one `exists` call.
    pub scope: usize,
    /// The source text of the comparison.
    pub source_text: String,
}

impl Program {
    /// Returns the numeric operands that are multiplied, or summed over a history.
    pub fn amounts(&self) -> FxHashSet<Operand> {
        let code = self.code();
        let is_product = |id: &NodeId| matches!(code.node(*id), Node::Arithmetic(Operator::Multiply, ..));
        let mut pending = Vec::new();
        for (aggregate, parts) in parts_by_aggregate(code) {
            let summand = aggregate
                .filter(|aggregate| {
                    matches!(aggregate.reducer, Reducer::Sum | Reducer::Average | Reducer::Deviation)
                })
                .and_then(|aggregate| aggregate.element);
            let roots: Vec<_> = parts.into_iter().filter(is_product).chain(summand).collect();
            pending.push((aggregate, roots));
        }

        let mut amounts = FxHashSet::default();
        let mut followed = FxHashSet::default();
        while let Some((aggregate, roots)) = pending.pop() {
            for id in reachable(roots, |id, pending| push_magnitudes(code, id, pending)) {
                amounts.extend(Operand::from_node(code.node(id), aggregate));
                // Reducers such as `last` and `max` return an element, so follow the element expression too.
                if let Node::Aggregate(index) = *resolve_query(code, id)
                    && let inner = &code.aggregates[index as usize]
                    && inner.reducer != Reducer::Size
                    && followed.insert(index)
                {
                    pending.push((Some(inner), Vec::from_iter(inner.element)));
                }
            }
        }

        amounts
    }

    /// Returns the source text and a reason for each subexpression that cannot be evaluated as written.
    pub fn unsupported_parts(&self) -> Vec<(String, String)> {
        let code = self.code();
        let advice = "values cannot be mapped after distinct(); map them first, as in .map(…).distinct()";
        let mut found: Vec<_> = code
            .maps_after_distinct
            .iter()
            .map(|origin| (self.source_text(*origin), advice.into()))
            .collect();

        // A `[let]` reference can nest scans more deeply than the checker sees. Operands precede their parent
        // nodes, so one pass computes all depths.
        let mut depths: Vec<usize> = Vec::new();
        for id in code.ids() {
            let mut depth = 0;
            code.visit_parts(id, |part| depth = depths[part.0 as usize].max(depth));
            if let Node::Aggregate(index) = code.node(id) {
                let mut below = 0;
                code.aggregates[*index as usize]
                    .visit_row_parts(|part| below = depths[part.0 as usize].max(below));
                if below == LEVELS_MAX {
                    let reason = format!("history scans can be nested at most {LEVELS_MAX} levels deep");
                    found.push((self.source_text(code.info(id).origin), reason));
                }

                depth = depth.max(below + 1);
            }

            depths.push(depth);
        }

        found
    }

    /// Returns the source text and a reason for each subexpression that never has a value.
    pub fn valueless_parts(&self) -> impl Iterator<Item = (String, String)> {
        let code = self.code();
        code.ids().filter_map(move |id| {
            no_value_reason(code, id).map(|reason| (self.source_text(code.info(id).origin), reason))
        })
    }

    /// Returns the source text and a reason for each comparison of a function's result with a value that the
    /// function never returns.
    pub fn impossible_comparisons(&self) -> impl Iterator<Item = (String, &'static str)> {
        let code = self.code();
        code.ids().filter_map(move |id| {
            let (other, constant) = constant_equality(code, id)?;
            let Node::Call(function, _) = resolve_query(code, other) else { return None };
            let reason = impossible_result_reason(*function, constant)?;
            Some((self.source_text(code.info(id).origin), reason))
        })
    }

    /// Returns the source text of each `getMilliseconds()` call on a duration whose `getSeconds()` is never
    /// used. Such a call returns only the fractional second, which is probably a mistake.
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
        lone.map(|(id, _)| self.source_text(code.info(id).origin))
    }

    /// Returns all `==` and `!=` comparisons of an event field or history column with a string literal.
    pub fn text_comparisons(&self) -> Vec<TextComparison<'_>> {
        let code = self.code();
        let mut found = Vec::new();
        for (scope, (aggregate, parts)) in parts_by_aggregate(code).enumerate() {
            for id in parts {
                if let Some((other, Node::Text(text))) = constant_equality(code, id)
                    && let Some(operand) = Operand::from_node(code.node(other), aggregate)
                {
                    found.push(TextComparison {
                        operand,
                        text,
                        scope,
                        source_text: self.source_text(code.info(id).origin),
                    });
                }
            }
        }

        found
    }
}

impl Operand {
    /// Converts a node to an operand. `aggregate` is the innermost enclosing aggregate.
    fn from_node(node: &Node, aggregate: Option<&Aggregate>) -> Option<Operand> {
        match node {
            Node::Variable(position) => Some(Operand::Variable(usize::from(*position))),
            Node::Column { level: 0, location, .. } => {
                Some(Operand::Column(HistoryColumn::new(aggregate?, *location)))
            }
            _ => None,
        }
    }
}

/// Returns each aggregate with its per-row nodes, followed by `None` with all nodes of the program.
fn parts_by_aggregate(code: &Code) -> impl Iterator<Item = (Option<&Aggregate>, Vec<NodeId>)> {
    let per_row = code.aggregates.iter().map(|aggregate| {
        let mut roots = Vec::new();
        aggregate.visit_row_parts(|part| roots.push(part));

        // A nested aggregate gets a separate entry.
        let parts = reachable(roots, |id, pending| {
            if !matches!(code.node(id), Node::Aggregate(_)) {
                code.visit_parts(id, |part| pending.push(part));
            }
        });
        (Some(aggregate), parts)
    });

    per_row.chain([(None, code.ids().collect())])
}

/// Returns the node, or the underlying query if the node is a query result.
fn resolve_query(code: &Code, id: NodeId) -> &Node {
    match code.node(id) {
        Node::Observed(query) => code.node(code.queries[usize::from(*query)]),
        node => node,
    }
}

/// Returns the operand and the constant if the node is an `==` or `!=` comparison with a constant.
fn constant_equality(code: &Code, id: NodeId) -> Option<(NodeId, &Node)> {
    let (Node::Compare(operator, left, right) | Node::CompareIntegers(operator, left, right)) = code.node(id)
    else {
        return None;
    };

    if !matches!(operator, Operator::Equal | Operator::NotEqual) {
        return None;
    }

    let mut sides = [(*left, *right), (*right, *left)].into_iter();
    let (other, constant) = sides.find(|(_, constant)| code.constant(*constant).is_some())?;
    Some((other, code.node(constant)))
}

fn impossible_result_reason(function: Function, result: &Node) -> Option<&'static str> {
    use Function as F;

    let (is_possible, reason) = match (function, result) {
        (F::Month | F::MonthIn, Node::Integer(month)) => {
            ((0..12).contains(month), "months range from 0 (January) to 11 (December)")
        }
        (F::DayOfWeek | F::DayOfWeekIn, Node::Integer(day)) => {
            ((0..7).contains(day), "days of the week range from 0 (Sunday) to 6 (Saturday)")
        }
        (F::Hours | F::HoursIn, Node::Integer(hour)) => ((0..24).contains(hour), "hours range from 0 to 23"),
        (F::LowerAscii | F::Lower | F::TextNormal | F::IpNormal, Node::Text(text)) => {
            (**text == text.to_ascii_lowercase(), "the string contains an uppercase letter")
        }
        (F::UpperAscii | F::Upper | F::IbanNormal, Node::Text(text)) => {
            (**text == text.to_ascii_uppercase(), "the string contains a lowercase letter")
        }
        _ => return None,
    };

    (!is_possible).then_some(reason)
}

fn no_value_reason(code: &Code, id: NodeId) -> Option<String> {
    let is_zero = |id| code.constant(id).is_some_and(|number| number.compare(&Scalar::Integer(0)).is_eq());
    let node = code.node(id);
    if matches!(node, Node::Arithmetic(Operator::Divide | Operator::Remainder, _, divisor) if is_zero(*divisor))
    {
        return Some("division by zero".to_string());
    }

    let mut is_constant = matches!(node, Node::Arithmetic(..) | Node::Negative(_) | Node::Call(..));
    code.visit_parts(id, |part| is_constant &= code.constant(part).is_some());
    if !is_constant {
        return None;
    }

    let no_value = Scope::new(code, &[], 0, &[], &NoInputs).scalar(id).err()?;
    Some(match (node, no_value) {
        (_, NoValue::Overflow) => "numeric overflow".to_string(),
        (Node::Call(Function::DurationOfText, text), _) => {
            duration::parse_signed_us(&code.constant(text[0])?.to_string()).err()?.to_string()
        }
        (Node::Call(function, _), _) => {
            let signature = SIGNATURES.iter().find(|signature| signature.function == *function)?;
            format!("invalid argument for {}; example: {}", signature.name, signature.example)
        }
        _ => "the result is too long".to_string(),
    })
}

/// Pushes the operands that contribute to the magnitude of a node's result.
fn push_magnitudes(code: &Code, id: NodeId, pending: &mut Vec<NodeId>) {
    match code.node(id) {
        // Do not follow these operands. The result can be small even if they are large, as when subtracting
        // two Unix timestamps.
        Node::Arithmetic(Operator::Remainder | Operator::Subtract, ..) => {}
        Node::Call(function, _) if matches!(function.family(), Family::Keys) => {}
        Node::Arithmetic(Operator::Divide, dividend, _) => pending.push(*dividend),
        Node::Arithmetic(..)
        | Node::Negative(_)
        | Node::Converted(_)
        | Node::Conditional(..)
        | Node::Call(..) => {
            code.visit_parts(id, |part| {
                if code.kind(part).is_number() {
                    pending.push(part);
                }
            });
        }
        _ => {}
    }
}
