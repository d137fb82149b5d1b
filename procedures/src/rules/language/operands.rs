//! What a program computes with and compares, told before it runs: so that numbers which would overflow are
//! kept out, and what can't be meant is pointed at. Never knows: what fills a column.

use rustc_hash::FxHashSet;
use tollgate_schema::catalog::TableDef;

use super::{
    code::{Aggregate, Code, End, Node, NodeId, Place},
    program::Program,
    scalar::Scalar,
    syntax::Operator,
};

/// A column of the rows of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HistoryColumn {
    pub entity: usize,
    pub history: usize,
    place: Place,
}

impl HistoryColumn {
    fn new(aggregate: &Aggregate, place: Place) -> HistoryColumn {
        HistoryColumn { entity: aggregate.entity.into(), history: aggregate.history.into(), place }
    }

    /// Its position in the history's table.
    ///
    /// # Panics
    /// If that is another table.
    pub fn position(&self, table: &TableDef) -> usize {
        let mut places = table.layout.slots.iter().zip(&table.columns);
        let found = places.position(|(slot, column)| Place::new(*slot, column.column_type) == self.place);
        found.expect("the column was found in this table")
    }
}

/// A number that is added up or multiplied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Amount {
    /// The event's value of that position.
    Variable(usize),
    Column(HistoryColumn),
}

/// A comparison of a column with a text that stands in the expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextComparison<'a> {
    pub column: HistoryColumn,
    pub text: &'a str,
    /// The whole comparison, as it is written.
    pub written: String,
}

impl Program {
    /// The numbers that expressions add up over a history, and the event's values that they multiply.
    pub fn amounts(&self) -> FxHashSet<Amount> {
        let code = self.code();
        let is_product = |id: &NodeId| matches!(code.node(*id), Node::Arithmetic(Operator::Multiply, ..));
        let sums = code.aggregates.iter().filter(|of| matches!(of.end, End::Sum | End::Average));
        let sums = sums.map(|of| (Some(of), Vec::from_iter(of.element)));
        let mut amounts = FxHashSet::default();
        for (aggregate, roots) in sums.chain([(None, code.ids().filter(is_product).collect())]) {
            for id in reached(roots, |id, open| push_magnitudes(code, id, open)) {
                amounts.extend(match (code.node(id), aggregate) {
                    (Node::Variable(position), _) => Some(Amount::Variable(usize::from(*position))),
                    (Node::Column { level: 0, place, .. }, Some(aggregate)) => {
                        Some(Amount::Column(HistoryColumn::new(aggregate, *place)))
                    }
                    _ => None,
                });
            }
        }
        amounts
    }

    /// The divisions whose divisor is always zero, as they are written.
    pub fn divisions_by_zero(&self) -> impl Iterator<Item = String> {
        let code = self.code();
        let is_zero =
            |id| code.constant(id).is_some_and(|number| number.compare(&Scalar::Integer(0)).is_eq());
        code.ids().filter_map(move |id| match code.node(id) {
            Node::Arithmetic(Operator::Divide | Operator::Remainder, _, divisor) if is_zero(*divisor) => {
                Some(self.written(code.facet(id).origin))
            }
            _ => None,
        })
    }

    /// Where expressions ask whether a column of a history is some text.
    pub fn text_comparisons(&self) -> Vec<TextComparison<'_>> {
        let (code, mut found) = (self.code(), Vec::new());
        for aggregate in &code.aggregates {
            let mut roots = Vec::new();
            aggregate.visit_row_parts(|part| roots.push(part));
            // The rows of a history inside of this one are another aggregate's.
            let parts = reached(roots, |id, open| {
                if !matches!(code.node(id), Node::Aggregate(_)) {
                    code.visit_parts(id, |part| open.push(part));
                }
            });
            for id in parts {
                if let Node::Compare(Operator::Equal | Operator::NotEqual, left, right) = code.node(id)
                    && let (Node::Column { level: 0, place, .. }, Node::Text(text))
                    | (Node::Text(text), Node::Column { level: 0, place, .. }) =
                        (code.node(*left), code.node(*right))
                {
                    let (column, origin) = (HistoryColumn::new(aggregate, *place), code.facet(id).origin);
                    found.push(TextComparison { column, text, written: self.written(origin) });
                }
            }
        }
        found
    }
}

/// These nodes and those that `follow` leads to from them, each once.
fn reached(mut open: Vec<NodeId>, follow: impl Fn(NodeId, &mut Vec<NodeId>)) -> Vec<NodeId> {
    let (mut visited, mut found) = (FxHashSet::default(), Vec::new());
    while let Some(id) = open.pop() {
        if visited.insert(id) {
            found.push(id);
            follow(id, &mut open);
        }
    }
    found
}

/// The parts with which a number grows.
fn push_magnitudes(code: &Code, id: NodeId, open: &mut Vec<NodeId>) {
    match code.node(id) {
        Node::Arithmetic(Operator::Remainder, ..) => {}
        Node::Arithmetic(Operator::Divide, dividend, _) => open.push(*dividend),
        Node::Arithmetic(..) | Node::Negative(_) | Node::Converted(_) | Node::Choice(..) | Node::Call(..) => {
            code.visit_parts(id, |part| open.extend(code.kind(part).is_number().then_some(part)));
        }
        _ => {}
    }
}
