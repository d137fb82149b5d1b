//! The typed intermediate representation: a graph of nodes in which identical subexpressions are shared.

use crate::{
    calendar::{Unit, Zone},
    network::Network,
    scalar::{Kind, Scalar},
    signatures::Function,
    syntax::{Operator, Span},
};
use rustc_hash::{FxHashMap, FxHashSet};
use std::sync::Arc;
use tollgate_models::Scorer;
use tollgate_schema::{
    row::{RowRef, Slot},
    types::Type,
    value::Decimal,
};

/// The index of a node in [`Code`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub(crate) u32);

/// A subexpression whose value appears in explanations: an event field or a query result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subexpression {
    pub origin: Origin,
    pub(crate) node: NodeId,
}

/// A model and its input expressions.
#[derive(Clone, Debug)]
pub struct ModelCall {
    pub name: String,
    pub scorer: Arc<Scorer>,
    pub inputs: Vec<Subexpression>,
}

/// The index of a query in `Code::queries`, and of its result in the observed values.
pub(crate) type QueryId = u16;

/// The maximum depth of a node, which bounds recursion during evaluation.
pub(crate) const NODE_DEPTH_MAX: u16 = 250;
/// The maximum number of nodes visited to evaluate one node, counting one row per history.
pub(crate) const NODE_WEIGHT_MAX: u32 = 50_000;
/// The maximum nesting depth of history scans.
pub(crate) const LEVELS_MAX: usize = 3;

/// The location of a column within a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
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

/// An expression node. Its type is stored separately in `NodeInfo::kind`, so an `Integer` node may also be a
/// timestamp or a duration.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Node {
    Bool(bool),
    Integer(i64),
    Decimal(Decimal),
    /// The bits of a finite double.
    Float(u64),
    Text(Arc<str>),
    Binary(Arc<[u8]>),
    /// The event field at this index.
    Variable(u16),
    /// The event's time.
    Now,
    /// The result of a query.
    Observed(QueryId),
    /// A column of the current history row. `level` is 0 for the innermost scan and increases outward.
    Column {
        level: u8,
        location: ColumnLocation,
        is_nullable: bool,
    },
    /// Whether the event has a key for this entity.
    Known(u16),
    /// A column of the entity's row. `default` applies if the row does not exist.
    EntityColumn {
        entity: u16,
        location: ColumnLocation,
        default: Option<NodeId>,
    },
    /// The entity's balance in one of its ledgers.
    Balance {
        entity: u16,
        ledger: u16,
    },
    Listed {
        list: u16,
        value: NodeId,
    },
    Aggregate(u32),
    /// The score of the model at this index in `Code::models`.
    Score(u32),
    Not(NodeId),
    And(NodeId, NodeId),
    Or(NodeId, NodeId),
    Conditional(NodeId, NodeId, NodeId),
    /// Whether the operand has a value other than an empty string or empty bytes.
    Given(NodeId),
    /// Whether the condition is false, or unknown because the row lacks a value.
    Fails(NodeId),
    /// A comparison of two values of the same type, or of any two numbers.
    Compare(Operator, NodeId, NodeId),
    /// A comparison of integers, timestamps or durations. This is the common case, so it has a fast path.
    CompareIntegers(Operator, NodeId, NodeId),
    Arithmetic(Operator, NodeId, NodeId),
    Negative(NodeId),
    /// A conversion of a number to this node's type, which is DECIMAL or FLOAT.
    Converted(NodeId),
    Call(Function, Box<[NodeId]>),
    /// A precompiled function argument, as an index into `Code::resources`.
    Resource(u16),
}

/// A function or window argument that is expensive to build and is therefore prepared at compile time.
#[derive(Clone, Debug)]
pub(crate) enum Resource {
    Pattern(crate::budget::MeteredRegex),
    Network(Network),
    Zone(Zone),
    Timetable(Box<crate::timetable::Timetable>),
    Lookup(Box<crate::lookup::LookupTable>),
}

/// The static properties of an expression node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeInfo {
    pub(crate) kind: Kind,
    /// The number of enclosing histories that must have a current row, or 0 if the node depends only on the
    /// event.
    pub(crate) levels: u8,
    pub(crate) dependency: Dependency,
    /// Whether the node contains a call or a division, which can be undefined for its operands.
    pub(crate) may_be_undefined: bool,
    depth: u16,
    weight: u32,
    /// The source location of its first occurrence.
    pub(crate) origin: Origin,
}

/// The data that a node reads. Each variant may include the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Dependency {
    Event,
    /// A list, a ledger or an entity's row.
    State,
    History,
}

/// A source location: the index of a source string and a span within it.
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
    /// The byte offset of the timestamp column within a row.
    pub(crate) time_offset: u32,
    /// The windows that must all contain a row's timestamp. An empty list means `Window::Past`.
    pub(crate) windows: Vec<Window>,
    pub(crate) steps: Vec<Step>,
    /// The expression that each row is mapped to, or `None` for the row itself.
    pub(crate) element: Option<NodeId>,
    pub(crate) is_distinct: bool,
    pub(crate) reducer: Reducer,
}

/// A time window relative to the event time `t`. Lengths are in microseconds. For a late event, the windows
/// that end at `t` extend beyond it: see [`Range::for_event`](crate::aggregate::Range::for_event).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Window {
    /// `(-∞, t]`
    Past,
    /// `(t - n, t]`
    Within(i64),
    /// `(-∞, t - n]`
    OlderThan(i64),
    /// `(t - n, t + n)`
    Around(i64),
    /// `(start, t]`
    Since(NodeId),
    /// From the start of the calendar unit that contains `t`, up to `t`. The time zone is an index into
    /// `Code::resources`, or `None` for UTC.
    This(Unit, Option<u16>),
}

/// A row selection step. Rows are processed newest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    Filter(NodeId),
    /// At most this many rows.
    Recent(u32),
    /// The rows before the first gap of at least this many microseconds, going back from the event.
    Session(i64),
}

/// The final operation of an aggregate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Reducer {
    Size,
    Exists,
    Sum,
    Least,
    Greatest,
    Average,
    /// The sample standard deviation.
    Deviation,
    /// The value at this rank, from 0 to [`crate::sample::RANK_MAX`].
    Percentile(u32),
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
    infos: Vec<NodeInfo>,
    pub(crate) aggregates: Vec<Aggregate>,
    pub(crate) resources: Vec<Resource>,
    pub models: Vec<ModelCall>,
    /// The observed score of each model.
    pub scores: Vec<NodeId>,
    /// The nodes whose values are observed once per event, such as store reads and model scores. Each depends
    /// only on earlier entries.
    pub(crate) queries: Vec<NodeId>,
    /// The locations where a reducer such as `sum(x, …)` maps values after `distinct()`. An `Aggregate`
    /// cannot represent this, because it always maps first.
    pub(crate) maps_after_distinct: Vec<Origin>,
    /// The number of rows that an aggregate may scan, unless it is the default.
    pub(crate) scan_limit: Option<u32>,
    /// The field with the event time, if the windows of a late event also cover later rows.
    pub(crate) late_time_field: Option<u16>,
}

impl Code {
    pub(crate) fn scan_limit(&self) -> usize {
        self.scan_limit.unwrap_or(crate::SCAN_LIMIT) as usize
    }

    /// Returns the time zone at an index of `resources`.
    pub(crate) fn zone(&self, index: Option<u16>) -> Option<&Zone> {
        match &self.resources[usize::from(index?)] {
            Resource::Zone(zone) => Some(zone),
            _ => None,
        }
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.nodes.len() as u32).map(NodeId)
    }

    #[inline]
    pub(crate) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize]
    }

    #[inline]
    pub(crate) fn info(&self, id: NodeId) -> &NodeInfo {
        &self.infos[id.0 as usize]
    }

    #[inline]
    pub fn kind(&self, id: NodeId) -> Kind {
        self.info(id).kind
    }

    /// Returns the maximum number of nodes visited to evaluate `id`, counting one row per history.
    #[inline]
    pub(crate) fn weight(&self, id: NodeId) -> u64 {
        self.info(id).weight.into()
    }

    /// Returns the maximum number of nodes that an aggregate visits per row.
    pub(crate) fn row_weight(&self, aggregate: &Aggregate) -> u64 {
        let mut weight = 1 + aggregate.steps.len() as u64;
        aggregate.visit_row_parts(|part| weight += self.weight(part));
        weight
    }

    /// Returns the node's value if it is a constant.
    pub(crate) fn constant(&self, id: NodeId) -> Option<Scalar<'_>> {
        Some(match (self.node(id), self.kind(id)) {
            (Node::Bool(boolean), _) => Scalar::Bool(*boolean),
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

    /// Returns whether the node can be missing for some row.
    pub(crate) fn may_be_missing(&self, id: NodeId) -> bool {
        // Even a NOT NULL FLOAT counts as missing if it is infinite or NaN.
        !matches!(self.node(id), Node::Column { is_nullable: false, .. }) || self.kind(id) == Kind::Float
    }

    /// Renumbers the queries. `order` lists the current IDs in their new order.
    pub(crate) fn reorder_queries(&mut self, order: &[usize]) {
        let mut new_ids = vec![0; order.len()];
        for (id, query) in order.iter().enumerate() {
            new_ids[*query] = id as QueryId;
        }

        self.queries = order.iter().map(|query| self.queries[*query]).collect();
        for node in &mut self.nodes {
            if let Node::Observed(query) = node {
                *query = new_ids[usize::from(*query)];
            }
        }
    }

    /// Calls `visit` for each direct operand of the node.
    pub(crate) fn visit_parts(&self, id: NodeId, mut visit: impl FnMut(NodeId)) {
        match self.node(id) {
            Node::Bool(_)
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
            Node::EntityColumn { default, .. } => {
                if let Some(default) = default {
                    visit(*default);
                }
            }
            Node::Listed { value: operand, .. }
            | Node::Not(operand)
            | Node::Given(operand)
            | Node::Fails(operand)
            | Node::Negative(operand)
            | Node::Converted(operand) => visit(*operand),
            Node::And(left, right)
            | Node::Or(left, right)
            | Node::Compare(_, left, right)
            | Node::CompareIntegers(_, left, right)
            | Node::Arithmetic(_, left, right) => {
                visit(*left);
                visit(*right);
            }
            Node::Conditional(condition, if_true, if_false) => {
                visit(*condition);
                visit(*if_true);
                visit(*if_false);
            }
            Node::Score(model) => {
                for input in &self.models[*model as usize].inputs {
                    visit(input.node);
                }
            }
            Node::Call(_, arguments) => {
                for argument in arguments {
                    visit(*argument);
                }
            }
            Node::Aggregate(aggregate) => self.aggregates[*aggregate as usize].visit_parts(visit),
        }
    }
}

impl Aggregate {
    #[inline]
    pub(crate) fn time_of(&self, row: RowRef<'_>) -> i64 {
        row.integer(self.time_offset as usize, 8)
    }

    /// Returns whether long windows use exact [`Moments`](crate::moments::Moments) in place of floating-point
    /// arithmetic, whose rounding a sliding window could not reproduce.
    pub(crate) fn is_rounded(&self, code: &Code) -> bool {
        let is_rounded = match self.reducer {
            Reducer::Sum | Reducer::Average => {
                self.element.is_some_and(|element| code.kind(element) == Kind::Float)
            }
            reducer => reducer == Reducer::Deviation,
        };
        is_rounded && self.steps.iter().all(|step| matches!(step, Step::Filter(_)))
    }

    fn visit_parts(&self, mut visit: impl FnMut(NodeId)) {
        for window in &self.windows {
            if let Window::Since(time) = window {
                visit(*time);
            }
        }
        self.visit_row_parts(visit);
    }

    /// Calls `visit` for each node that is evaluated per row.
    pub(crate) fn visit_row_parts(&self, mut visit: impl FnMut(NodeId)) {
        for step in &self.steps {
            if let Step::Filter(condition) = step {
                visit(*condition);
            }
        }
        if let Some(element) = self.element {
            visit(element);
        }
    }
}

/// The error returned when a node exceeds the depth, weight or query limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TooLarge;

/// A builder that interns nodes, aggregates and queries so that duplicates are shared.
#[derive(Debug, Default)]
pub(crate) struct CodeBuilder {
    pub(crate) code: Code,
    known: FxHashMap<(Node, Kind), NodeId>,
    known_aggregates: FxHashMap<Aggregate, u32>,
    query_ids: FxHashMap<NodeId, QueryId>,
}

impl CodeBuilder {
    /// Returns the ID of an identical existing node, or adds a new one.
    pub(crate) fn node(&mut self, node: Node, kind: Kind, origin: Origin) -> Result<NodeId, TooLarge> {
        let key = (node, kind);
        if let Some(known) = self.known.get(&key) {
            return Ok(*known);
        }

        let id = NodeId(self.code.nodes.len() as u32);
        self.code.nodes.push(key.0.clone());
        let info = self.info(id, kind, origin);
        if info.depth > NODE_DEPTH_MAX || info.weight > NODE_WEIGHT_MAX {
            self.code.nodes.pop();
            return Err(TooLarge);
        }

        self.code.infos.push(info);
        self.known.insert(key, id);
        Ok(id)
    }

    fn info(&self, id: NodeId, kind: Kind, origin: Origin) -> NodeInfo {
        let node = self.code.node(id);
        let (dependency, may_be_undefined) = match *node {
            Node::Observed(query) => {
                let query = self.code.info(self.code.queries[usize::from(query)]);
                (query.dependency, query.may_be_undefined)
            }
            Node::Aggregate(_) | Node::Column { .. } => (Dependency::History, false),
            Node::EntityColumn { .. } | Node::Balance { .. } | Node::Listed { .. } => {
                (Dependency::State, false)
            }
            Node::Arithmetic(operator, ..) => {
                let is_division = matches!(operator, Operator::Divide | Operator::Remainder);
                (Dependency::Event, is_division || matches!(kind, Kind::Text | Kind::Binary))
            }
            _ => (Dependency::Event, matches!(node, Node::Call(..))),
        };

        let mut info =
            NodeInfo { kind, levels: 0, dependency, may_be_undefined, depth: 1, weight: 1, origin };
        self.code.visit_parts(id, |part| {
            let part = self.code.info(part);
            info.dependency = info.dependency.max(part.dependency);
            info.may_be_undefined |= part.may_be_undefined;
            info.depth = info.depth.max(part.depth + 1);
            info.weight = info.weight.saturating_add(part.weight);
        });

        info.levels = match node {
            Node::Column { level, .. } => level + 1,
            Node::Aggregate(aggregate) => self.levels_of(&self.code.aggregates[*aggregate as usize]),
            _ => {
                let mut levels = 0;
                self.code.visit_parts(id, |part| levels = levels.max(self.code.info(part).levels));
                levels
            }
        };

        info
    }

    /// Returns the number of enclosing scans that an aggregate depends on, excluding its own scan.
    fn levels_of(&self, aggregate: &Aggregate) -> u8 {
        let mut levels = 0;
        aggregate.visit_row_parts(|part| levels = levels.max(self.code.info(part).levels.saturating_sub(1)));
        for window in &aggregate.windows {
            if let Window::Since(time) = window {
                levels = levels.max(self.code.info(*time).levels);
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

        self.query_node(Node::Aggregate(id), kind, origin)
    }

    /// Interns a node that reads the store. If it does not depend on a history row, it becomes a query that
    /// runs once per event, and the returned node refers to the result.
    pub(crate) fn query_node(&mut self, node: Node, kind: Kind, origin: Origin) -> Result<NodeId, TooLarge> {
        let id = self.node(node, kind, origin)?;
        if self.code.info(id).levels > 0 {
            return Ok(id);
        }

        let query = match self.query_ids.get(&id) {
            Some(existing) => *existing,
            None => {
                let query = QueryId::try_from(self.code.queries.len()).map_err(|_| TooLarge)?;
                self.code.queries.push(id);
                self.query_ids.insert(id, query);
                query
            }
        };

        self.node(Node::Observed(query), kind, origin)
    }
}

/// Returns the nodes reachable from `pending`, without duplicates. `follow` pushes a node's successors.
pub(crate) fn reachable(
    mut pending: Vec<NodeId>,
    mut follow: impl FnMut(NodeId, &mut Vec<NodeId>),
) -> Vec<NodeId> {
    let mut visited = FxHashSet::default();
    let mut found = Vec::new();
    while let Some(id) = pending.pop() {
        if visited.insert(id) {
            found.push(id);
            follow(id, &mut pending);
        }
    }

    found
}
