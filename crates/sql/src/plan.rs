//! Query plans. A plan is a tree of nodes, each of which produces rows by writing them to slots.

use crate::{
    ResultSet, TableFunction,
    expression::{Expr, Slot, Slots},
    system_view::SystemView,
};
use std::{ops::RangeInclusive, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    mask::{Mask, PersonalReads},
    row,
    types::Type,
};

#[derive(Clone, Debug)]
pub(crate) enum Node {
    /// A VALUES list. A single row without slots represents a SELECT without FROM.
    Values {
        rows: Vec<Vec<Expr>>,
        slots: Vec<Slot>,
    },
    /// The rows of an extension's table.
    Rows {
        table: Arc<ResultSet>,
        slots: Vec<Slot>,
    },
    /// A table function call. An extra slot after the columns receives the one-based row number (WITH
    /// ORDINALITY).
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
    /// Runs `right` for each row of `left`. The optimizer pushes the conditions into `right`, where they
    /// become index or hash lookups. The slots in `nulled` are set to NULL for unmatched rows.
    Join {
        kind: JoinKind,
        left: Box<Node>,
        right: Box<Node>,
        conditions: Vec<Expr>,
        nulled: Vec<Slot>,
    },
    /// Emits the input rows whose `keys` equal `probes`. The input runs once and is cached in a hash table.
    HashLookup {
        input: Box<Node>,
        keys: Vec<Expr>,
        probes: Vec<Expr>,
        carried: Vec<Slot>,
        cache: usize,
    },
    /// Emits the input's rows, which are computed once and shared by all nodes with the same cache.
    Materialize {
        input: Box<Node>,
        slots: Vec<Slot>,
        cache: usize,
    },
    /// Runs the input once per partition. The input never combines rows of different partitions, and the rest
    /// of the statement reads no partitioned tables.
    Partitionwise {
        input: Box<Node>,
        /// Caches of the hash tables that must be rebuilt for each partition.
        caches: Vec<usize>,
    },
    Group {
        input: Box<Node>,
        keys: Vec<(Slot, Expr)>,
        /// The grouping sets, if any. Each is a copy of `keys` in which literals replace some of the slots.
        sets: Vec<Vec<(Slot, Expr)>>,
        aggregates: Vec<(Slot, Aggregate)>,
    },
    Window {
        input: Box<Node>,
        window: Box<Window>,
        carried: Vec<Slot>,
    },
    /// Emits the first row for each distinct key.
    Distinct {
        input: Box<Node>,
        keys: Vec<Expr>,
    },
    /// Sorts by `keys`, if any, then applies `offset` and `limit`. A NULL limit means no limit.
    Sort {
        input: Box<Node>,
        keys: Vec<SortKey>,
        offset: Expr,
        limit: Expr,
        carried: Vec<Slot>,
    },
    /// UNION ALL. All inputs write to the same slots.
    Union {
        inputs: Vec<Node>,
    },
    /// INTERSECT or EXCEPT. Both inputs write to `slots`.
    Intersection {
        inputs: Box<[Node; 2]>,
        is_except: bool,
        is_all: bool,
        slots: Vec<Slot>,
    },
    /// A recursive query. Runs the first input once, then repeats the second until it produces no rows.
    Recursion {
        inputs: Box<[Node; 2]>,
        is_all: bool,
        slots: Vec<Slot>,
        round: WorkTable,
    },
    /// Emits the rows from the previous iteration of a recursive query.
    WorkTableScan {
        slots: Vec<Slot>,
        round: WorkTable,
    },
}

/// The location of the rows from a recursive query's previous iteration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkTable {
    /// A slot whose value changes in each iteration, which invalidates cached results that depend on the
    /// rows.
    pub(crate) slot: Slot,
    pub(crate) cache: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinKind {
    Inner,
    /// An inner join whose right side is neither reordered nor materialized.
    Dependent,
    Left,
    /// Emits only the left rows that have no match.
    Anti,
}

/// A scan of a table, stream or materialized view.
#[derive(Clone, Debug)]
pub(crate) struct Scan {
    pub(crate) table: TableId,
    /// Slot of the first column. The other columns follow consecutively.
    pub(crate) first: Slot,
    pub(crate) columns: Arc<[Load]>,
    pub(crate) mask: Option<Arc<Mask>>,
    /// Whether the rows are found in an order that may depend on a masked column, and must be sorted.
    pub(crate) hides_order: bool,
    pub(crate) placement: Placement,
    pub(crate) access: Access,
    /// A lookup by constants that replaces a full scan if a read snapshot has rows on disk.
    pub(crate) disk_access: Option<Box<Access>>,
    /// The lookups that can replace `access` while its index is being built, best first.
    pub(crate) fallbacks: Vec<Access>,
    /// Bounds that follow from the conditions, and let the scan skip rows on disk.
    pub(crate) time_bounds: Vec<TimeBound>,
    /// Range conditions on integer and timestamp columns. They are tested first, directly on the stored row.
    pub(crate) ranges: Vec<(Load, RangeInclusive<i64>)>,
    pub(crate) conditions: Vec<Expr>,
    /// Columns that the conditions read.
    pub(crate) early: Vec<Load>,
    /// Columns that are loaded only for rows that satisfy the conditions.
    pub(crate) late: Vec<Load>,
    /// Includes the slot of each column that the statement uses, even if only an index or a summary reads it.
    pub(crate) used: Slots,
    pub(crate) summary: Option<Summary>,
    /// If set, this view produces the rows, and only the slots of `columns` are meaningful.
    pub(crate) view: Option<Box<ViewScan>>,
}

/// An inclusive bound on a column that may be the time column of the disk tier.
#[derive(Clone, Debug)]
pub(crate) enum TimeBound {
    /// A column and its minimum, or an array that contains the minimum.
    From(usize, Expr),
    /// A column and its maximum, or an array that contains the maximum.
    To(usize, Expr),
    /// The bounds of each branch of a disjunction.
    Any(Vec<Vec<TimeBound>>),
}

/// The access to a system view. The scan's conditions include these restrictions.
#[derive(Clone, Debug)]
pub(crate) struct ViewScan {
    pub(crate) view: Arc<dyn SystemView>,
    /// A key column, and its value or an array of values.
    pub(crate) key: Option<(usize, Expr)>,
    /// Inclusive bounds on the time column.
    pub(crate) from: Vec<Expr>,
    pub(crate) to: Vec<Expr>,
}

/// Pre-aggregation in a full scan. The scan groups rows by all columns that are used outside aggregates, and
/// emits one row per group.
#[derive(Clone, Debug)]
pub(crate) struct Summary {
    pub(crate) keys: Vec<SummaryKey>,
    pub(crate) subtotals: Vec<Subtotal>,
}

/// A grouping column of a `Summary`: an integer, a string or a truncated timestamp.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SummaryKey {
    pub(crate) load: Load,
    /// The period to which a timestamp is truncated.
    pub(crate) period: Option<Period>,
    /// The positive timestamp before which rows are not combined, because time zones were irregular.
    pub(crate) since_us: Option<i64>,
    /// Width of this column in the packed 64-bit key. Strings are dictionary-encoded.
    pub(crate) bits: u32,
}

/// A timestamp granularity. The discriminant is its length in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i64)]
pub(crate) enum Period {
    Second = 1_000_000,
    Minute = 60_000_000,
    Hour = 3_600_000_000,
}

/// A partial aggregate that a scan computes for each group of its [`Summary`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Subtotal {
    pub(crate) kind: AggregateKind,
    /// The integer or timestamp argument, or `None` for `COUNT(*)`.
    pub(crate) column: Option<Load>,
    /// Whether the argument is cast to DECIMAL.
    pub(crate) is_decimal: bool,
    /// Index of the cache through which the scan passes the value to the aggregate.
    pub(crate) cache: usize,
}

/// The information needed to decode a stored column into its slot.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Load {
    pub(crate) slot: Slot,
    pub(crate) location: row::Slot,
    pub(crate) column_type: Type,
    pub(crate) refinement: Option<tollgate_schema::refinement::Refinement>,
}

/// The partitions that a scan must read.
#[derive(Clone, Debug)]
pub(crate) enum Placement {
    /// Any one partition, because the table is replicated.
    Replicated,
    /// The partition that owns this partition key.
    Key(Expr),
    All,
    /// All partitions. Each holds partial groups of a materialized view, which must be merged.
    PartialGroups,
}

/// The access method that a scan uses within a partition.
#[derive(Clone, Debug)]
pub(crate) struct Access {
    pub(crate) path: Path,
    /// Values and types of the path's leading columns.
    pub(crate) keys: Vec<(Expr, Type)>,
    /// Index of the key that is an array. Each element is looked up separately.
    pub(crate) list: Option<usize>,
    /// Inclusive bounds on the first column after the keys. The scan's conditions enforce the exact bounds.
    pub(crate) from: Option<(Expr, Type)>,
    pub(crate) to: Option<(Expr, Type)>,
}

/// An access path. The variants are ordered from most to least preferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Path {
    PrimaryKey,
    /// The complete GROUP BY key of a materialized view.
    Group,
    /// The key of a history table, with an optional time range.
    History,
    /// A secondary index, numbered as in `Store::index_range`.
    Index(usize),
    /// A scan of all rows.
    FullScan,
}

impl Access {
    pub(crate) const FULL_SCAN: Access =
        Access { path: Path::FullScan, keys: Vec::new(), list: None, from: None, to: None };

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
    /// Empty for `COUNT(*)`.
    pub(crate) arguments: Vec<Expr>,
    pub(crate) is_distinct: bool,
    pub(crate) filter: Option<Expr>,
    pub(crate) order: Vec<SortKey>,
    /// The result type under PostgreSQL's conventions, or `None` under VoltDB's.
    pub(crate) postgres_type: Option<crate::SqlType>,
    /// If set, the aggregate merges the scan's partial results instead of evaluating arguments.
    pub(crate) subtotal: Option<Subtotal>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum AggregateKind {
    Count,
    Sum,
    Average,
    Min,
    Max,
    Variance {
        is_sample: bool,
        is_root: bool,
    },
    BitAnd,
    BitOr,
    BitXor,
    /// A statistic of two variables, such as `CORR`.
    Regression(crate::postgres::number::statistics::Statistic),
    Mode,
    /// A percentile. The second argument is the fraction.
    Percentile {
        interpolates: bool,
    },
    Array,
    /// `STRING_AGG`. The second argument is the separator.
    Text,
    Json(crate::postgres::json::JsonAggregate),
}

/// One window function.
#[derive(Clone, Debug)]
pub(crate) struct Window {
    pub(crate) slot: Slot,
    pub(crate) function: WindowFunction,
    /// Empty for an aggregate, which stores its own arguments.
    pub(crate) arguments: Vec<Expr>,
    pub(crate) partition: Vec<Expr>,
    pub(crate) order: Vec<SortKey>,
    pub(crate) frame: WindowFrame,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct WindowFrame {
    pub(crate) unit: FrameUnit,
    pub(crate) bounds: [FrameBound; 2],
    pub(crate) exclusion: Exclusion,
}

impl Default for WindowFrame {
    fn default() -> WindowFrame {
        let bounds = [FrameBound::Unbounded, FrameBound::Current];
        WindowFrame { unit: FrameUnit::Range(None), bounds, exclusion: Exclusion::NoOthers }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FrameUnit {
    Rows,
    Groups,
    /// Differences in the sort key. Intervals are added in this zone, which is `None` for a time of day.
    Range(Option<crate::postgres::TimeZone>),
}

/// The EXCLUDE option of a window frame.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Exclusion {
    NoOthers,
    CurrentRow,
    Group,
    Ties,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum WindowFunction {
    RowNumber,
    Rank,
    DenseRank,
    PercentRank,
    CumeDist,
    Ntile,
    Lag,
    Lead,
    /// NTH_VALUE, or FIRST_VALUE if it has one argument.
    NthValue,
    LastValue,
    Aggregate(Aggregate),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FrameBound {
    Unbounded,
    Current,
    Preceding(Expr),
    Following(Expr),
}

impl FrameBound {
    pub(crate) fn offset(&self) -> Option<&Expr> {
        match self {
            FrameBound::Preceding(offset) | FrameBound::Following(offset) => Some(offset),
            FrameBound::Unbounded | FrameBound::Current => None,
        }
    }
}

impl Aggregate {
    /// Returns the arguments whose values the result can reveal.
    pub(crate) fn sources(&self) -> &[Expr] {
        if self.kind == AggregateKind::Count { &[] } else { &self.arguments }
    }

    /// Returns whether both aggregates return the same result, unlike `SUM(x * 1.0)` and `SUM(x * 1.00)`.
    pub(crate) fn is_identical(&self, other: &Aggregate) -> bool {
        self == other
            && self.expressions().zip(other.expressions()).all(|(left, right)| left.is_identical(right))
    }

    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.arguments.iter().chain(&self.filter).chain(self.order.iter().map(|key| &key.expr))
    }
}

impl Window {
    fn expressions(&self) -> impl Iterator<Item = &Expr> {
        let aggregate =
            if let WindowFunction::Aggregate(aggregate) = &self.function { Some(aggregate) } else { None };
        self.arguments
            .iter()
            .chain(&self.partition)
            .chain(self.order.iter().map(|key| &key.expr))
            .chain(self.frame.bounds.iter().filter_map(FrameBound::offset))
            .chain(aggregate.into_iter().flat_map(Aggregate::expressions))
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

    /// Selects the columns to load: those that the conditions read and those in `needed`.
    pub(crate) fn choose_columns(&mut self, needed: &Slots) {
        let mut tested = Slots::new();
        for condition in self.conditions.iter() {
            condition.add_slots(&mut tested);
        }

        let read =
            self.columns.iter().filter(|load| tested.contains(&load.slot) || needed.contains(&load.slot));
        (self.early, self.late) = read.partition(|load| tested.contains(&load.slot));
        self.used.extend(self.early.iter().chain(&self.late).map(|load| load.slot));
    }

    /// Adds the personal columns that the statement uses from this scan, unless they are masked.
    pub(crate) fn add_personal_reads(&self, catalog: &Catalog, reads: &mut PersonalReads) {
        match self.view.as_deref() {
            Some(ViewScan { view, .. }) if view.reveals_personal() => {
                reads.add_source(view.definition().table)
            }
            None if self.mask.is_none() => {
                reads.add_columns(catalog, self.table, |column| self.used.contains(&(self.first + column)));
            }
            _ => {}
        }
    }
}

impl Node {
    /// Returns a node that produces one row with no columns.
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
            | Node::WorkTableScan { .. } => Vec::new(),
            Node::Filter { input, .. }
            | Node::Project { input, .. }
            | Node::HashLookup { input, .. }
            | Node::Materialize { input, .. }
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
            | Node::WorkTableScan { .. } => Vec::new(),
            Node::Filter { input, .. }
            | Node::Project { input, .. }
            | Node::HashLookup { input, .. }
            | Node::Materialize { input, .. }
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

    /// Returns the expressions of this node, excluding those of its inputs.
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
                let aggregate_exprs = aggregates.iter().flat_map(|(_, aggregate)| aggregate.expressions());
                keys.iter().map(|(_, key)| key).chain(aggregate_exprs).collect()
            }
            Node::Window { window, .. } => window.expressions().collect(),
            Node::Sort { keys, offset, limit, .. } => {
                keys.iter().map(|key| &key.expr).chain([offset, limit]).collect()
            }
            Node::Rows { .. }
            | Node::Materialize { .. }
            | Node::Partitionwise { .. }
            | Node::Union { .. }
            | Node::Intersection { .. }
            | Node::Recursion { .. }
            | Node::WorkTableScan { .. } => Vec::new(),
        }
    }

    /// Visits this node and its descendants in pre-order, without entering subqueries.
    pub(crate) fn visit<'n>(&'n self, visit: &mut dyn FnMut(&'n Node)) {
        visit(self);
        for input in self.inputs() {
            input.visit(visit);
        }
    }

    /// Returns whether two runs with the same outer row may produce different rows.
    pub(crate) fn is_volatile(&self) -> bool {
        self.expressions().into_iter().any(Expr::is_volatile)
            || !matches!(self, Node::Materialize { .. }) && self.inputs().into_iter().any(Node::is_volatile)
    }

    /// Returns the slots written by this node and its descendants.
    pub(crate) fn written(&self) -> Slots {
        let mut written = Slots::new();
        self.visit(&mut |node| match node {
            Node::Values { slots, .. }
            | Node::Rows { slots, .. }
            | Node::Function { slots, .. }
            | Node::WorkTableScan { slots, .. } => {
                written.extend(slots);
            }
            Node::Scan(scan) => written.extend(scan.columns.iter().map(|load| load.slot)),
            Node::Project { computed, .. } => written.extend(computed.iter().map(|(slot, _)| slot)),
            Node::Group { keys, aggregates, .. } => {
                written.extend(keys.iter().map(|(slot, _)| slot));
                written.extend(aggregates.iter().map(|(slot, _)| slot));
            }
            Node::Window { window, .. } => {
                written.insert(window.slot);
            }
            Node::Recursion { round, .. } => {
                written.insert(round.slot);
            }
            _ => {}
        });

        written
    }

    /// Returns the slots that this subtree reads but does not write. The first `parameters` slots are
    /// constant and are excluded.
    pub(crate) fn outer(&self, parameters: usize) -> Slots {
        let mut read = Slots::new();
        self.visit(&mut |node| match node {
            Node::WorkTableScan { round, .. } => {
                read.insert(round.slot);
            }
            _ => {
                for expr in node.expressions() {
                    expr.add_slots(&mut read);
                }
            }
        });
        read.split_off(&parameters).difference(&self.written()).copied().collect()
    }

    /// Removes unused columns and computations. On entry, `needed` holds the slots read downstream. The slots
    /// that this subtree reads are added to it.
    pub(crate) fn prune(&mut self, needed: &mut Slots) {
        match self {
            Node::Scan(scan) => scan.choose_columns(needed),
            Node::Project { computed, .. } => computed.retain(|(slot, _)| needed.contains(slot)),
            Node::Join { right: input, nulled: carried, .. }
            | Node::HashLookup { input, carried, .. }
            | Node::Window { input, carried, .. }
            | Node::Sort { input, carried, .. } => {
                *carried = input.written().intersection(needed).copied().collect()
            }
            Node::Materialize { slots, .. }
            | Node::Intersection { slots, .. }
            | Node::Recursion { slots, .. } => needed.extend(slots.iter()),
            _ => {}
        }

        for expr in self.expressions() {
            expr.add_slots(needed);
        }

        for input in self.inputs_mut().into_iter().rev() {
            input.prune(needed);
        }
    }
}

/// Visits the scans in all subqueries of `expr`.
pub(crate) fn visit_scans_in<'n>(expr: &'n Expr, visit: &mut dyn FnMut(&'n Scan)) {
    expr.visit(&mut |expr| {
        if let Some(subquery) = expr.subquery() {
            visit_scans(&subquery.node, visit);
        }
    });
}

/// Visits every scan in a plan, including those in subqueries.
pub(crate) fn visit_scans<'n>(node: &'n Node, visit: &mut dyn FnMut(&'n Scan)) {
    node.visit(&mut |node| {
        if let Node::Scan(scan) = node {
            visit(scan);
        }

        for expr in node.expressions() {
            visit_scans_in(expr, visit);
        }
    });
}
