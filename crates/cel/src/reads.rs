//! What a program looks at in the store, told before it runs: so that whoever runs it chooses where, and
//! finds out what no index leads to.

use crate::{
    calendar::Unit,
    code::{Aggregate, ColumnLocation, Node, NodeId, Reducer, Step, Window, reached},
    compiler::ExpressionId,
    program::Program,
    scan::computation,
    totals::Signatures,
};
use tollgate_schema::{catalog::TableDef, timestamp::MICROS_PER_DAY};

/// A window of a history that ends somewhere in the past.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryWindow {
    pub entity: usize,
    pub history: usize,
    /// How far it reaches back from the event's time, in microseconds.
    pub reach_us: i64,
    /// What is computed of it, as it is written.
    pub text: String,
}

/// One look at the store, which is what a condition costs: all else takes nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Read {
    /// A lookup in the list at that position, once or for each row of a walk.
    List { list: usize, is_nested: bool },
    /// A lookup of that entity's own row.
    Row(usize),
    /// A lookup in a ledger of that entity.
    Ledger(usize),
    /// A window that is walked while the entity has few events, and taken from running totals otherwise.
    Totals { entity: usize, history: usize, reach_us: Option<i64> },
    /// A walk over rows of a history.
    History {
        entity: usize,
        history: usize,
        /// How far back it goes at most, in microseconds; `None`: no length of time says so.
        reach_us: Option<i64>,
        /// How many rows it takes at most, if that is known.
        rows: Option<u32>,
        /// An expression is evaluated for each row, which takes several times as long as to compare columns.
        is_row_by_row: bool,
        /// It is done anew for each row of another walk.
        is_nested: bool,
    },
    /// The score of the model at that position.
    Model(usize),
}

impl Program {
    /// What some expressions look at, each once.
    pub fn reads_of(&self, expressions: impl Iterator<Item = ExpressionId>) -> Vec<Read> {
        let code = self.code();
        let (mut reads, mut signatures) = (Vec::new(), Signatures::new(code));
        reached(expressions.flat_map(|id| self.roots(id)).collect(), |node, open| {
            match code.node(node) {
                Node::Observed(question) => open.push(code.questions[usize::from(*question)]),
                Node::Listed { list, .. } => reads
                    .push(Read::List { list: usize::from(*list), is_nested: code.facet(node).levels > 0 }),
                Node::Balance { entity, .. } => reads.push(Read::Ledger(usize::from(*entity))),
                Node::EntityColumn { entity, .. } => reads.push(Read::Row(usize::from(*entity))),
                Node::Score(model) => reads.push(Read::Model(*model as usize)),
                Node::Aggregate(place) => {
                    let aggregate = &code.aggregates[*place as usize];
                    let (entity, history) = (usize::from(aggregate.entity), usize::from(aggregate.history));
                    if signatures.of_aggregate(aggregate).is_some() {
                        reads.push(Read::Totals { entity, history, reach_us: reach_us(aggregate) });
                        return;
                    }
                    reads.push(Read::History {
                        entity,
                        history,
                        reach_us: reach_us(aggregate),
                        rows: match (aggregate.steps.first(), aggregate.end) {
                            (Some(Step::Recent(rows)), _) => Some(*rows),
                            (None, Reducer::OfNewestRow) => Some(1),
                            _ => None,
                        },
                        is_row_by_row: computation(code, aggregate).is_none(),
                        is_nested: code.facet(node).levels > 0,
                    });
                }
                _ => {}
            }
            code.visit_parts(node, |part| open.push(part));
        });
        reads.sort_unstable();
        reads.dedup();
        reads
    }

    /// Whether any expression asks for the row or a history of that entity.
    pub fn asks(&self, entity: usize) -> bool {
        self.reads().any(|(asked, _)| asked == entity)
    }

    /// The columns of the entity's own row that expressions read. `table`: the row's.
    pub fn row_columns(&self, entity: usize, table: &TableDef) -> Vec<usize> {
        let code = self.code();
        let is_read = |column: &usize| {
            let wanted = (
                entity,
                ColumnLocation::new(table.layout.slots[*column], table.columns[*column].column_type),
            );
            code.questions.iter().any(|question| match code.node(*question) {
                Node::EntityColumn { entity, place, .. } => (usize::from(*entity), *place) == wanted,
                _ => false,
            })
        };
        (0..table.visible().len()).filter(is_read).collect()
    }

    /// Whether any expression reads that history of the entity.
    pub fn reads_history(&self, entity: usize, history: usize) -> bool {
        self.reads().any(|asked| asked == (entity, Some(history)))
    }

    /// The windows that expressions look at, but for those that reach back as far as there are events.
    pub fn windows(&self) -> impl Iterator<Item = HistoryWindow> {
        let code = self.code();
        code.questions.iter().filter_map(move |question| {
            let Node::Aggregate(place) = code.node(*question) else { return None };
            let aggregate = &code.aggregates[*place as usize];
            Some(HistoryWindow {
                entity: usize::from(aggregate.entity),
                history: usize::from(aggregate.history),
                reach_us: reach_us(aggregate)?,
                text: self.written(code.facet(*question).origin),
            })
        })
    }

    /// The entities that are asked for, each with the history; `None`: its own row.
    fn reads(&self) -> impl Iterator<Item = (usize, Option<usize>)> {
        let code = self.code();
        let histories = code.aggregates.iter();
        let histories = histories.map(|of| (usize::from(of.entity), Some(usize::from(of.history))));
        let mut open: Vec<NodeId> = code.questions.clone();
        let mut rows = Vec::new();
        while let Some(node) = open.pop() {
            if let Node::EntityColumn { entity, .. } | Node::Balance { entity, .. } = code.node(node) {
                rows.push((usize::from(*entity), None));
            }
            code.visit_parts(node, |part| open.push(part));
        }
        histories.chain(rows)
    }
}

/// How far back from the event's time the rows of an aggregate lie at most.
fn reach_us(aggregate: &Aggregate) -> Option<i64> {
    let reaches = aggregate.windows.iter().filter_map(|window| match window {
        Window::Within(reach_us) | Window::Around(reach_us) => Some(*reach_us),
        Window::This(unit, _) => Some(longest_us(*unit)),
        Window::Past | Window::Since(_) => None,
    });
    reaches.min()
}

/// The length of the longest unit of that name.
fn longest_us(unit: Unit) -> i64 {
    match unit {
        Unit::Hour => MICROS_PER_DAY / 24,
        Unit::Day => MICROS_PER_DAY,
        Unit::Week => 7 * MICROS_PER_DAY,
        Unit::Month => 31 * MICROS_PER_DAY,
        Unit::Year => 366 * MICROS_PER_DAY,
    }
}
