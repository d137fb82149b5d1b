//! Expressions after every name and type is known: a graph in which equal parts are one node. Knows neither
//! texts nor where values come from.

use crate::{
    calendar::{Unit, Zone},
    models::Model,
    network::Network,
    scalar::{Kind, Scalar},
    signatures::Function,
    syntax::{Operator, Span},
};
use rustc_hash::{FxHashMap, FxHashSet};
use std::sync::Arc;
use tollgate_schema::{row::Slot, types::Type, value::Decimal};

/// Position of a node in [`Code`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub(crate) u32);

/// A subexpression whose value appears in explanations: a variable or an observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subexpression {
    pub origin: Origin,
    pub(crate) node: NodeId,
}

/// A model and its input expressions.
#[derive(Clone, Debug)]
pub struct ModelCall {
    pub name: String,
    pub model: Arc<Model>,
    pub inputs: Vec<Subexpression>,
}

/// The index of an observation in [`Code::questions`] and in the observed values.
pub(crate) type QueryId = u16;

/// Whoever evaluates a node calls itself so many times at most.
pub(crate) const NODE_DEPTH_MAX: u16 = 250;
/// Evaluating a node evaluates so many others at most, but for the rows of histories.
pub(crate) const NODE_WEIGHT_MAX: u32 = 50_000;
/// Histories inside of each other's conditions.
pub(crate) const LEVELS_MAX: usize = 3;

/// The location of a column within a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ColumnLocation {
    Fixed { offset: u32, width: u8 },
    Tail { ordinal: u32 },
}

impl ColumnLocation {
    pub(crate) fn new(slot: Slot, column_type: Type) -> ColumnLocation {
        match slot {
            Slot::Fixed { offset } => {
                ColumnLocation::Fixed { offset, width: column_type.fixed_width().unwrap_or(0) as u8 }
            }
            Slot::Tail { ordinal } => ColumnLocation::Tail { ordinal },
        }
    }
}

/// Its kind stands beside it, in [`NodeInfo::kind`]: an [`Node::Integer`] may be a time or a duration.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Node {
    Truth(bool),
    Integer(i64),
    Decimal(Decimal),
    /// The bits of a finite double.
    Float(u64),
    Text(Arc<str>),
    Binary(Arc<[u8]>),
    /// The event's value of that position.
    Variable(u16),
    /// The event's time.
    Now,
    /// What was observed.
    Observed(QueryId),
    /// A column of the row that the innermost history is at (0), or one further out.
    Column {
        level: u8,
        place: ColumnLocation,
        is_nullable: bool,
    },
    /// Whether the event says which entity it is about.
    Known(u16),
    /// A column of the entity's own row, and what it holds when there is none.
    EntityColumn {
        entity: u16,
        place: ColumnLocation,
        default: Option<NodeId>,
    },
    /// What the entity holds in one of its ledgers.
    Balance {
        entity: u16,
        ledger: u16,
    },
    Listed {
        list: u16,
        value: NodeId,
    },
    Aggregate(u32),
    /// What a model of [`Code::models`] makes of its inputs.
    Score(u32),
    Not(NodeId),
    And(NodeId, NodeId),
    Or(NodeId, NodeId),
    Choice(NodeId, NodeId, NodeId),
    /// Whether there is a value, and no empty text.
    Given(NodeId),
    /// Whether a row does not meet the condition: also where it is unknown.
    Fails(NodeId),
    /// Of two values of one kind, or of numbers of any kinds.
    Compare(Operator, NodeId, NodeId),
    /// The same of integers, times or durations: most comparisons are, and so have a way of their own.
    CompareIntegers(Operator, NodeId, NodeId),
    Arithmetic(Operator, NodeId, NodeId),
    Negative(NodeId),
    /// A number as DECIMAL or as FLOAT: the node's own kind.
    Converted(NodeId),
    Call(Function, Box<[NodeId]>),
    /// What a function needs beside values, in [`Code::resources`].
    Resource(u16),
}

/// What functions and windows need that takes time to make.
#[derive(Clone, Debug)]
pub(crate) enum Resource {
    Pattern(crate::budget::MeteredRegex),
    Network(Network),
    Zone(Zone),
    Timetable(Box<crate::timetable::Timetable>),
}

/// The static properties of an expression node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeInfo {
    pub(crate) kind: Kind,
    /// The number of enclosing histories that must have a current row, or 0 if the node depends only on the
    /// event.
    pub(crate) levels: u8,
    depth: u16,
    weight: u32,
    /// The source location of its first occurrence.
    pub(crate) origin: Origin,
}

/// A piece of one of the texts that were compiled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    pub text: u32,
    pub span: Span,
}

/// A value computed from rows of a history.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Aggregate {
    pub(crate) entity: u16,
    pub(crate) history: u16,
    /// Where its rows have their time.
    pub(crate) time_offset: u32,
    /// All of them hold for each row's time. Without one it is not later than the event's.
    pub(crate) windows: Vec<Window>,
    pub(crate) steps: Vec<Step>,
    /// What each row gives; without it the row itself.
    pub(crate) element: Option<NodeId>,
    pub(crate) is_distinct: bool,
    pub(crate) end: Reducer,
}

/// Which times belong to it, `t` being the event's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Window {
    /// Up to `t`.
    Past,
    /// `(t - n, t]`
    Within(i64),
    /// Less than so far from `t`, before or after.
    Around(i64),
    /// After that time, up to `t`.
    Since(NodeId),
    /// The calendar unit of `t`, up to `t`, by UTC or in a zone of [`Code::resources`].
    This(Unit, Option<u16>),
}

/// What a row passes, the newest row first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    Filter(NodeId),
    /// So many rows come through.
    Recent(u32),
    /// Rows come through until one is that much older than the one before, or than the event.
    Session(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Reducer {
    Size,
    Exists,
    Sum,
    Least,
    Greatest,
    Average,
    /// The newest element. `Oldest` is its counterpart.
    Newest,
    Oldest,
    /// The element of the newest row, even if that row has no value. `OfOldestRow` is its counterpart.
    OfNewestRow,
    OfOldestRow,
}

/// The nodes of all expressions of a program.
#[derive(Clone, Debug, Default)]
pub struct Code {
    nodes: Vec<Node>,
    facets: Vec<NodeInfo>,
    pub(crate) aggregates: Vec<Aggregate>,
    pub(crate) resources: Vec<Resource>,
    pub models: Vec<ModelCall>,
    /// The observed score of each model.
    pub scores: Vec<NodeId>,
    /// What is asked of the store for each event, in an order in which each needs only those before it.
    pub(crate) questions: Vec<NodeId>,
    /// Where `sum(x, …)` or the like maps values that are distinct. An aggregate can only say the opposite.
    pub(crate) mappings_of_distinct: Vec<Origin>,
}

impl Code {
    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.nodes.len() as u32).map(NodeId)
    }

    #[inline]
    pub(crate) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize]
    }

    #[inline]
    pub(crate) fn facet(&self, id: NodeId) -> &NodeInfo {
        &self.facets[id.0 as usize]
    }

    #[inline]
    pub fn kind(&self, id: NodeId) -> Kind {
        self.facet(id).kind
    }

    /// Returns the most nodes that evaluating `id` visits, counting one row for each history.
    #[inline]
    pub(crate) fn weight(&self, id: NodeId) -> u64 {
        self.facet(id).weight.into()
    }

    /// Returns the most nodes that an aggregate visits for one row.
    pub(crate) fn row_weight(&self, aggregate: &Aggregate) -> u64 {
        let mut weight = 1 + aggregate.steps.len() as u64;
        aggregate.visit_row_parts(|part| weight += self.weight(part));
        weight
    }

    /// The value of a node that has the same for every event.
    pub(crate) fn constant(&self, id: NodeId) -> Option<Scalar<'_>> {
        Some(match (self.node(id), self.kind(id)) {
            (Node::Truth(truth), _) => Scalar::Truth(*truth),
            (Node::Integer(micros), Kind::Time) => Scalar::Time(*micros),
            (Node::Integer(micros), Kind::Duration) => Scalar::Duration(*micros),
            (Node::Integer(number), _) => Scalar::Integer(*number),
            (Node::Decimal(number), _) => Scalar::Decimal(*number),
            (Node::Float(bits), _) => Scalar::Float(f64::from_bits(*bits)),
            (Node::Text(text), _) => Scalar::Text(text.as_ref().into()),
            (Node::Binary(bytes), _) => Scalar::Binary(bytes.as_ref().into()),
            _ => return None,
        })
    }

    /// Whether some row may have no value there.
    pub(crate) fn may_miss(&self, id: NodeId) -> bool {
        // A FLOAT may also be infinite, or no number.
        !matches!(self.node(id), Node::Column { is_nullable: false, .. }) || self.kind(id) == Kind::Float
    }

    /// Gives the questions other numbers: `order` has the present ones in their new order.
    pub(crate) fn reorder_questions(&mut self, order: &[usize]) {
        let mut places = vec![0; order.len()];
        order.iter().enumerate().for_each(|(place, question)| places[*question] = place as QueryId);
        self.questions = order.iter().map(|question| self.questions[*question]).collect();
        for node in &mut self.nodes {
            if let Node::Observed(question) = node {
                *question = places[usize::from(*question)];
            }
        }
    }

    /// Calls `visit` with each node that this one is made of.
    pub(crate) fn visit_parts(&self, id: NodeId, mut visit: impl FnMut(NodeId)) {
        match self.node(id) {
            Node::Truth(_)
            | Node::Integer(_)
            | Node::Decimal(_)
            | Node::Float(_)
            | Node::Text(_)
            | Node::Binary(_)
            | Node::Variable(_)
            | Node::Now
            | Node::Observed(_)
            | Node::Resource(_)
            | Node::Column { .. }
            | Node::Balance { .. }
            | Node::Known(_) => {}
            Node::EntityColumn { default, .. } => default.iter().copied().for_each(visit),
            Node::Listed { value: of, .. }
            | Node::Not(of)
            | Node::Given(of)
            | Node::Fails(of)
            | Node::Negative(of)
            | Node::Converted(of) => visit(*of),
            Node::And(left, right)
            | Node::Or(left, right)
            | Node::Compare(_, left, right)
            | Node::CompareIntegers(_, left, right)
            | Node::Arithmetic(_, left, right) => [*left, *right].into_iter().for_each(visit),
            Node::Choice(condition, this, that) => [*condition, *this, *that].into_iter().for_each(visit),
            Node::Score(model) => {
                self.models[*model as usize].inputs.iter().for_each(|input| visit(input.node))
            }
            Node::Call(_, arguments) => arguments.iter().copied().for_each(visit),
            Node::Aggregate(aggregate) => self.aggregates[*aggregate as usize].visit_parts(visit),
        }
    }
}

impl Aggregate {
    fn visit_parts(&self, mut visit: impl FnMut(NodeId)) {
        for window in &self.windows {
            if let Window::Since(time) = window {
                visit(*time);
            }
        }
        self.visit_row_parts(visit);
    }

    /// The nodes that are evaluated for each row.
    pub(crate) fn visit_row_parts(&self, mut visit: impl FnMut(NodeId)) {
        for step in &self.steps {
            if let Step::Filter(condition) = step {
                visit(*condition);
            }
        }
        self.element.iter().copied().for_each(visit);
    }
}

/// A node that would be too large to evaluate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TooLarge;

/// Code that grows, and knows which nodes it has.
#[derive(Debug, Default)]
pub(crate) struct CodeBuilder {
    pub(crate) code: Code,
    known: FxHashMap<(Node, Kind), NodeId>,
    known_aggregates: FxHashMap<Aggregate, u32>,
    asked: FxHashMap<NodeId, QueryId>,
}

impl CodeBuilder {
    /// The node of that content: a new one, or the one there is.
    pub(crate) fn node(&mut self, node: Node, kind: Kind, origin: Origin) -> Result<NodeId, TooLarge> {
        let key = (node, kind);
        if let Some(known) = self.known.get(&key) {
            return Ok(*known);
        }
        let id = NodeId(self.code.nodes.len() as u32);
        self.code.nodes.push(key.0.clone());
        let facet = self.facet(id, kind, origin);
        if facet.depth > NODE_DEPTH_MAX || facet.weight > NODE_WEIGHT_MAX {
            self.code.nodes.pop();
            return Err(TooLarge);
        }
        self.code.facets.push(facet);
        self.known.insert(key, id);
        Ok(id)
    }

    fn facet(&self, id: NodeId, kind: Kind, origin: Origin) -> NodeInfo {
        let mut facet = NodeInfo { kind, levels: 0, depth: 1, weight: 1, origin };
        self.code.visit_parts(id, |part| {
            let part = self.code.facet(part);
            facet.depth = facet.depth.max(part.depth + 1);
            facet.weight = facet.weight.saturating_add(part.weight);
        });
        facet.levels = match self.code.node(id) {
            Node::Column { level, .. } => level + 1,
            Node::Aggregate(aggregate) => self.levels_of(&self.code.aggregates[*aggregate as usize]),
            _ => {
                let mut levels = 0;
                self.code.visit_parts(id, |part| levels = levels.max(self.code.facet(part).levels));
                levels
            }
        };
        facet
    }

    /// Its own row is none of those around it.
    fn levels_of(&self, aggregate: &Aggregate) -> u8 {
        let mut levels = 0;
        aggregate.visit_row_parts(|part| levels = levels.max(self.code.facet(part).levels.saturating_sub(1)));
        for window in &aggregate.windows {
            if let Window::Since(time) = window {
                levels = levels.max(self.code.facet(*time).levels);
            }
        }
        levels
    }

    pub(crate) fn aggregate(
        &mut self,
        aggregate: Aggregate,
        kind: Kind,
        origin: Origin,
    ) -> Result<NodeId, TooLarge> {
        let id = match self.known_aggregates.get(&aggregate) {
            Some(known) => *known,
            None => {
                let id = self.code.aggregates.len() as u32;
                self.code.aggregates.push(aggregate.clone());
                self.known_aggregates.insert(aggregate, id);
                id
            }
        };
        self.asked(Node::Aggregate(id), kind, origin)
    }

    /// A node that looks at the store. What depends on the event alone is observed once for each event.
    pub(crate) fn asked(&mut self, node: Node, kind: Kind, origin: Origin) -> Result<NodeId, TooLarge> {
        let id = self.node(node, kind, origin)?;
        if self.code.facet(id).levels > 0 {
            return Ok(id);
        }
        let question = match self.asked.get(&id) {
            Some(asked) => *asked,
            None => {
                let question = QueryId::try_from(self.code.questions.len()).map_err(|_| TooLarge)?;
                self.code.questions.push(id);
                self.asked.insert(id, question);
                question
            }
        };
        self.node(Node::Observed(question), kind, origin)
    }
}

/// These nodes and those that `follow` leads to from them, each once.
pub(crate) fn reached(
    mut open: Vec<NodeId>,
    mut follow: impl FnMut(NodeId, &mut Vec<NodeId>),
) -> Vec<NodeId> {
    let (mut visited, mut found) = (FxHashSet::default(), Vec::new());
    while let Some(id) = open.pop() {
        if visited.insert(id) {
            found.push(id);
            follow(id, &mut open);
        }
    }
    found
}
