//! A planned query: a tree of nodes, each of which puts one row after the other into slots. It never knows
//! the text that it came from, nor the rows.

use crate::{
    ResultSet, TableFunction,
    expression::{Expr, Slot, Slots},
};
use std::{ops::RangeInclusive, sync::Arc};
use tollgate_schema::{catalog::TableId, mask::Mask, row, types::Type};

#[derive(Clone, Debug)]
pub(crate) enum Node {
    /// Rows that are written out. Without slots it is the one row of a SELECT without FROM.
    Values {
        rows: Vec<Vec<Expr>>,
        slots: Vec<Slot>,
    },
    /// The rows of an extension's table.
    Rows {
        table: Arc<ResultSet>,
        slots: Vec<Slot>,
    },
    /// The rows of a function. A slot beyond its columns gets their numbers, from 1.
    Function {
        function: TableFunction,
        arguments: Vec<Expr>,
        slots: Vec<Slot>,
    },
    Scan(Box<Scan>),
    Filter {
        input: Box<Node>,
        conditions: Vec<Expr>,
    },
    Project {
        input: Box<Node>,
        computed: Vec<(Slot, Expr)>,
    },
    /// Runs `right` for each row of `left`. The optimizer moves the conditions into `right`, where they lead
    /// to an index or to a hash table. `nulled` are the slots that are NULL beside a row without a partner.
    Join {
        kind: JoinKind,
        left: Box<Node>,
        right: Box<Node>,
        conditions: Vec<Expr>,
        nulled: Vec<Slot>,
    },
    /// The rows of the input whose `keys` equal the `probes`. The input runs once for a statement.
    HashLookup {
        input: Box<Node>,
        keys: Vec<Expr>,
        probes: Vec<Expr>,
        carried: Vec<Slot>,
        cache: usize,
    },
    /// Runs its input for one partition after the other. No row of it needs one of another partition, and no
    /// other part of the statement reads anything partitioned.
    Partitionwise {
        input: Box<Node>,
        /// Those of the hash tables that hold rows of one partition.
        caches: Vec<usize>,
    },
    Group {
        input: Box<Node>,
        keys: Vec<(Slot, Expr)>,
        aggregates: Vec<(Slot, Aggregate)>,
    },
    Window {
        input: Box<Node>,
        window: Box<Window>,
        carried: Vec<Slot>,
    },
    /// The first row of those with the same keys.
    Distinct {
        input: Box<Node>,
        keys: Vec<Expr>,
    },
    /// Sorts if there are keys, then passes over `offset` rows and gives `limit` at most; NULL is no limit.
    Sort {
        input: Box<Node>,
        keys: Vec<SortKey>,
        offset: Expr,
        limit: Expr,
        carried: Vec<Slot>,
    },
    /// The rows of all inputs, which use the same slots.
    Union {
        inputs: Vec<Node>,
    },
    /// The rows of the first input that the second one has, too, or lacks. Both use these slots.
    Intersection {
        inputs: Box<[Node; 2]>,
        is_except: bool,
        is_all: bool,
        slots: Vec<Slot>,
    },
    /// The rows of the first input, then those of the second one, again and again while it gives any.
    Recursion {
        inputs: Box<[Node; 2]>,
        is_all: bool,
        slots: Vec<Slot>,
        round: Round,
    },
    /// The rows that the last round of a recursion gave.
    LastRound {
        slots: Vec<Slot>,
        round: Round,
    },
}

/// Where a recursion keeps the rows of its last round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Round {
    /// It holds another number in each round, so that whatever reads the rows is known to depend on it.
    pub(crate) slot: Slot,
    pub(crate) cache: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinKind {
    Inner,
    Left,
    /// Only the rows of the left side that have no partner.
    Anti,
}

/// The rows of a table, stream or view.
#[derive(Clone, Debug)]
pub(crate) struct Scan {
    pub(crate) table: TableId,
    /// Its columns have the slots from this one on.
    pub(crate) first: Slot,
    pub(crate) columns: Arc<[Load]>,
    pub(crate) mask: Option<Arc<Mask>>,
    /// Whether the rows are found in an order that may depend on a masked column, and must be sorted.
    pub(crate) hides_order: bool,
    pub(crate) placement: Placement,
    pub(crate) access: Access,
    /// Conditions that keep an integer or a timestamp between numbers are tested on the stored row, first.
    pub(crate) ranges: Vec<(Load, RangeInclusive<i64>)>,
    pub(crate) conditions: Vec<Expr>,
    /// The columns that the conditions read, and those that are read only of the rows that pass.
    pub(crate) early: Vec<Load>,
    pub(crate) late: Vec<Load>,
    pub(crate) summary: Option<Summary>,
}

/// Lets a walk give one row for many that are equal in all columns that anything but aggregates reads.
#[derive(Clone, Debug)]
pub(crate) struct Summary {
    pub(crate) keys: Vec<SummaryKey>,
    pub(crate) subtotals: Vec<Subtotal>,
}

/// An integer, a string, or a timestamp of which only the second, minute or hour counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SummaryKey {
    pub(crate) load: Load,
    /// Of a timestamp.
    pub(crate) period: Option<Period>,
    /// How many it takes of the 64 that all keys have together. A string is a number there.
    pub(crate) bits: u32,
}

/// Its number is its length in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i64)]
pub(crate) enum Period {
    Second = 1_000_000,
    Minute = 60_000_000,
    Hour = 3_600_000_000,
}

/// What an aggregate makes of the rows that one row of a [`Summary`] stands for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Subtotal {
    pub(crate) kind: AggregateKind,
    /// An integer or a timestamp; `COUNT(*)` has none.
    pub(crate) column: Option<Load>,
    /// Whether the aggregate takes the column as a DECIMAL.
    pub(crate) is_decimal: bool,
    /// Where the walk leaves it for the aggregate.
    pub(crate) cache: usize,
}

/// How a column gets from a stored row into its slot.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Load {
    pub(crate) slot: Slot,
    pub(crate) place: row::Slot,
    pub(crate) column_type: Type,
}

/// Which partitions have the rows that a scan gives.
#[derive(Clone, Debug)]
pub(crate) enum Placement {
    /// Each one has all of them.
    Replicated,
    /// The one that this value of the partitioning column belongs to.
    Key(Expr),
    All,
    /// Each one has a part of each group of a view, and the parts are put together.
    Parts,
}

/// How a scan finds its rows in a partition.
#[derive(Clone, Debug)]
pub(crate) struct Access {
    pub(crate) path: Path,
    /// Values of the first columns of the path, with the types of those columns.
    pub(crate) keys: Vec<(Expr, Type)>,
    /// The position of the key that is an array, each of whose values is looked up.
    pub(crate) list: Option<usize>,
    /// Inclusive bounds of the column behind the keys. The scan's conditions say the same, exactly.
    pub(crate) from: Option<(Expr, Type)>,
    pub(crate) to: Option<(Expr, Type)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Path {
    PrimaryKey,
    /// All that a view groups by.
    Group,
    /// The key of a history, and a range of its time.
    History,
    /// The position of an index, as [`Store::index_range`](tollgate_storage::Store::index_range)
    /// counts.
    Index(usize),
    /// Every row is looked at.
    Walk,
}

impl Access {
    pub(crate) const WALK: Access =
        Access { path: Path::Walk, keys: Vec::new(), list: None, from: None, to: None };

    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.keys.iter().chain(&self.from).chain(&self.to).map(|(expr, _)| expr)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SortKey {
    pub(crate) expr: Expr,
    pub(crate) is_descending: bool,
    pub(crate) has_nulls_first: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Aggregate {
    pub(crate) kind: AggregateKind,
    /// `COUNT(*)` has none.
    pub(crate) arguments: Vec<Expr>,
    pub(crate) is_distinct: bool,
    pub(crate) filter: Option<Expr>,
    pub(crate) order: Vec<SortKey>,
    /// It takes these instead of arguments.
    pub(crate) subtotal: Option<Subtotal>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum AggregateKind {
    Count,
    Sum,
    /// The sum by the count, in the type of the argument.
    Average,
    Min,
    Max,
    Variance {
        is_sample: bool,
        is_root: bool,
    },
    /// The value at the fraction that is the second argument.
    Percentile {
        interpolates: bool,
    },
    Array,
    /// The texts, with the second argument between them.
    Text,
}

/// One window function.
#[derive(Clone, Debug)]
pub(crate) struct Window {
    pub(crate) slot: Slot,
    pub(crate) function: WindowFunction,
    /// Those of an aggregate are in it.
    pub(crate) arguments: Vec<Expr>,
    pub(crate) partition: Vec<Expr>,
    pub(crate) order: Vec<SortKey>,
    /// Whether the bounds of the frame count rows; else they are distances from the value of the order.
    pub(crate) counts_rows: bool,
    pub(crate) bounds: [FrameBound; 2],
}

#[derive(Clone, Debug)]
pub(crate) enum WindowFunction {
    RowNumber,
    Rank,
    DenseRank,
    PercentRank,
    CumeDist,
    Ntile,
    Lag,
    Lead,
    FirstValue,
    LastValue,
    Aggregate(Aggregate),
}

#[derive(Clone, Debug)]
pub(crate) enum FrameBound {
    Unbounded,
    Current,
    Preceding(crate::Datum),
    Following(crate::Datum),
}

impl Aggregate {
    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.arguments.iter().chain(&self.filter).chain(self.order.iter().map(|key| &key.expr))
    }
}

impl Window {
    fn expressions(&self) -> impl Iterator<Item = &Expr> {
        let aggregate =
            if let WindowFunction::Aggregate(aggregate) = &self.function { Some(aggregate) } else { None };
        let own = self.arguments.iter().chain(&self.partition).chain(self.order.iter().map(|key| &key.expr));
        own.chain(aggregate.into_iter().flat_map(Aggregate::expressions))
    }

    pub(crate) fn expressions_mut(&mut self) -> Vec<&mut Expr> {
        let mut all: Vec<&mut Expr> = self.arguments.iter_mut().chain(&mut self.partition).collect();
        all.extend(self.order.iter_mut().map(|key| &mut key.expr));
        if let WindowFunction::Aggregate(Aggregate { arguments, filter, order, .. }) = &mut self.function {
            all.extend(arguments.iter_mut().chain(filter).chain(order.iter_mut().map(|key| &mut key.expr)));
        }
        all
    }
}

impl Scan {
    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        let key = if let Placement::Key(key) = &self.placement { Some(key) } else { None };
        self.conditions.iter().chain(self.access.expressions()).chain(key)
    }

    /// Decides which columns are read: those of the conditions, and those that are needed afterwards.
    pub(crate) fn choose_columns(&mut self, needed: &Slots) {
        let mut tested = Slots::new();
        self.conditions.iter().for_each(|condition| condition.add_slots(&mut tested));
        let read =
            self.columns.iter().filter(|load| tested.contains(&load.slot) || needed.contains(&load.slot));
        (self.early, self.late) = read.partition(|load| tested.contains(&load.slot));
    }
}

impl Node {
    /// The one row that has no columns.
    pub(crate) fn unit() -> Node {
        Node::Values { rows: vec![Vec::new()], slots: Vec::new() }
    }

    pub(crate) fn filter(self, conditions: Vec<Expr>) -> Node {
        if conditions.is_empty() { self } else { Node::Filter { input: Box::new(self), conditions } }
    }

    pub(crate) fn project(self, computed: Vec<(Slot, Expr)>) -> Node {
        if computed.is_empty() { self } else { Node::Project { input: Box::new(self), computed } }
    }

    pub(crate) fn join(self, kind: JoinKind, right: Node, conditions: Vec<Expr>) -> Node {
        Node::Join { kind, left: Box::new(self), right: Box::new(right), conditions, nulled: Vec::new() }
    }

    pub(crate) fn inputs(&self) -> Vec<&Node> {
        match self {
            Node::Values { .. }
            | Node::Rows { .. }
            | Node::Function { .. }
            | Node::Scan(_)
            | Node::LastRound { .. } => Vec::new(),
            Node::Filter { input, .. }
            | Node::Project { input, .. }
            | Node::HashLookup { input, .. }
            | Node::Partitionwise { input, .. }
            | Node::Group { input, .. }
            | Node::Window { input, .. }
            | Node::Distinct { input, .. }
            | Node::Sort { input, .. } => vec![input],
            Node::Join { left, right, .. } => vec![left, right],
            Node::Union { inputs } => inputs.iter().collect(),
            Node::Intersection { inputs, .. } | Node::Recursion { inputs, .. } => inputs.iter().collect(),
        }
    }

    pub(crate) fn inputs_mut(&mut self) -> Vec<&mut Node> {
        match self {
            Node::Values { .. }
            | Node::Rows { .. }
            | Node::Function { .. }
            | Node::Scan(_)
            | Node::LastRound { .. } => Vec::new(),
            Node::Filter { input, .. }
            | Node::Project { input, .. }
            | Node::HashLookup { input, .. }
            | Node::Partitionwise { input, .. }
            | Node::Group { input, .. }
            | Node::Window { input, .. }
            | Node::Distinct { input, .. }
            | Node::Sort { input, .. } => vec![input],
            Node::Join { left, right, .. } => vec![left, right],
            Node::Union { inputs } => inputs.iter_mut().collect(),
            Node::Intersection { inputs, .. } | Node::Recursion { inputs, .. } => inputs.iter_mut().collect(),
        }
    }

    /// The expressions of this node, without those of its inputs.
    pub(crate) fn expressions(&self) -> Vec<&Expr> {
        match self {
            Node::Values { rows, .. } => rows.iter().flatten().collect(),
            Node::Scan(scan) => scan.expressions().collect(),
            Node::Function { arguments: all, .. }
            | Node::Filter { conditions: all, .. }
            | Node::Join { conditions: all, .. }
            | Node::Distinct { keys: all, .. } => all.iter().collect(),
            Node::Project { computed, .. } => computed.iter().map(|(_, expr)| expr).collect(),
            Node::HashLookup { keys, probes, .. } => keys.iter().chain(probes).collect(),
            Node::Group { keys, aggregates, .. } => {
                let of_aggregates = aggregates.iter().flat_map(|(_, aggregate)| aggregate.expressions());
                keys.iter().map(|(_, key)| key).chain(of_aggregates).collect()
            }
            Node::Window { window, .. } => window.expressions().collect(),
            Node::Sort { keys, offset, limit, .. } => {
                keys.iter().map(|key| &key.expr).chain([offset, limit]).collect()
            }
            Node::Rows { .. }
            | Node::Partitionwise { .. }
            | Node::Union { .. }
            | Node::Intersection { .. }
            | Node::Recursion { .. }
            | Node::LastRound { .. } => Vec::new(),
        }
    }

    /// Shows itself and every node below it, but not those of subqueries.
    pub(crate) fn visit<'n>(&'n self, visit: &mut dyn FnMut(&'n Node)) {
        visit(self);
        self.inputs().into_iter().for_each(|input| input.visit(visit));
    }

    /// The slots that it and the nodes below it write.
    pub(crate) fn written(&self) -> Slots {
        let mut written = Slots::new();
        self.visit(&mut |node| match node {
            Node::Values { slots, .. }
            | Node::Rows { slots, .. }
            | Node::Function { slots, .. }
            | Node::LastRound { slots, .. } => {
                written.extend(slots);
            }
            Node::Scan(scan) => written.extend(scan.columns.iter().map(|load| load.slot)),
            Node::Project { computed, .. } => written.extend(computed.iter().map(|(slot, _)| slot)),
            Node::Group { keys, aggregates, .. } => {
                written
                    .extend(keys.iter().map(|(slot, _)| slot).chain(aggregates.iter().map(|(slot, _)| slot)));
            }
            Node::Window { window, .. } => written.extend([window.slot]),
            Node::Recursion { round, .. } => written.extend([round.slot]),
            _ => {}
        });
        written
    }

    /// The slots that it reads and that are written outside of it. `parameters` is their number; they do not
    /// count, for they stay the same.
    pub(crate) fn outer(&self, parameters: usize) -> Slots {
        let mut read = Slots::new();
        self.visit(&mut |node| match node {
            Node::LastRound { round, .. } => read.extend([round.slot]),
            _ => node.expressions().into_iter().for_each(|expr| expr.add_slots(&mut read)),
        });
        read.split_off(&parameters).difference(&self.written()).copied().collect()
    }

    /// Lets every node read, compute and carry only what is needed. `needed` are the slots that are read
    /// after it; it becomes those that are read by it or after it.
    pub(crate) fn prune(&mut self, needed: &mut Slots) {
        let of = |node: &Node, needed: &Slots| node.written().intersection(needed).copied().collect();
        match self {
            Node::Scan(scan) => scan.choose_columns(needed),
            Node::Project { computed, .. } => computed.retain(|(slot, _)| needed.contains(slot)),
            Node::Join { right: input, nulled: carried, .. }
            | Node::HashLookup { input, carried, .. }
            | Node::Window { input, carried, .. }
            | Node::Sort { input, carried, .. } => *carried = of(input, needed),
            Node::Intersection { slots, .. } | Node::Recursion { slots, .. } => needed.extend(slots.iter()),
            _ => {}
        }
        self.expressions().into_iter().for_each(|expr| expr.add_slots(needed));
        self.inputs_mut().into_iter().rev().for_each(|input| input.prune(needed));
    }
}

/// Shows the scans of the subqueries in an expression.
pub(crate) fn visit_scans_in<'n>(expr: &'n Expr, visit: &mut dyn FnMut(&'n Scan)) {
    expr.visit(&mut |expr| {
        expr.subquery().into_iter().for_each(|subquery| visit_scans(&subquery.node, visit))
    });
}

/// Shows every scan of a plan, those of subqueries too.
pub(crate) fn visit_scans<'n>(node: &'n Node, visit: &mut dyn FnMut(&'n Scan)) {
    node.visit(&mut |node| {
        if let Node::Scan(scan) = node {
            visit(scan);
        }
        node.expressions().into_iter().for_each(|expr| visit_scans_in(expr, visit));
    });
}
