//! The rule-based optimizer.
//!
//! It pushes conditions down, selects indexes, orders joins to enable key lookups, and materializes
//! repeatedly read inputs in hash tables. It uses only the schema and no statistics, so a statement always
//! gets the same plan on every node.

mod disjunction;
mod partitionwise;
mod summary;
mod time;

pub(crate) use disjunction::with_common_conjuncts;

use crate::{
    Datum,
    expression::{Expr, Slot, Slots},
    plan::{Access, JoinKind, Load, Node, Path, Placement, Scan, TimeBound, ViewScan},
};
use std::{borrow::Cow, ops::RangeInclusive};
use tollgate_schema::catalog::{Catalog, CompareOp, TableDef, TableKind, TableOrganization};

pub(crate) struct Optimizer<'a> {
    pub(crate) catalog: &'a Catalog,
    pub(crate) time_zone: &'a crate::postgres::TimeZone,
    /// False when planning for read snapshots, which have no indexes.
    pub(crate) has_indexes: bool,
    /// Number of parameters. They occupy the first slots.
    pub(crate) parameters: usize,
    /// Number of caches allocated for the statement.
    pub(crate) caches: &'a mut usize,
    /// Number of slots allocated for the statement.
    pub(crate) slots: &'a mut usize,
}

/// Whether a node runs once per statement or once per outer row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Runs {
    Once,
    Repeatedly,
}

/// A condition of the form `column op other`, where `other` does not depend on the scanned row.
struct Restriction<'e> {
    /// Index of the originating condition.
    condition: usize,
    column: usize,
    /// The operator, or `None` for membership in the array `other`.
    op: Option<CompareOp>,
    other: Cow<'e, Expr>,
}

impl Optimizer<'_> {
    /// Returns an optimized plan for `node` filtered by `conditions`.
    pub(crate) fn optimize(&mut self, node: Node, conditions: Vec<Expr>, runs: Runs) -> Node {
        // A volatile condition must be evaluated exactly once for each row of `node`.
        let (volatile, movable) = conditions.into_iter().partition(Expr::is_volatile);
        self.push_down(node, movable, runs).filter(volatile)
    }

    fn push_down(&mut self, node: Node, mut conditions: Vec<Expr>, runs: Runs) -> Node {
        match node {
            _ if runs == Runs::Repeatedly && node.is_volatile() && node.outer(self.parameters).is_empty() => {
                self.materialize(node, conditions)
            }
            Node::Filter { input, conditions: mut filters } => {
                filters.append(&mut conditions);
                self.optimize(*input, filters, runs)
            }
            Node::Join { kind: JoinKind::Inner, .. } => self.inner_joins(node, conditions, runs),
            Node::Join { kind, left, right, conditions: mut filters, .. } => {
                filters.splice(..0, self.implied_filters(&filters, &right.written()));
                let (left_conditions, after) = split_independent(conditions, &right.written());
                let left = self.optimize(*left, left_conditions, runs);
                let right = if kind == JoinKind::Dependent {
                    *right
                } else {
                    self.optimize(*right, filters, Runs::Repeatedly)
                };

                left.join(kind, right, Vec::new()).filter(after)
            }
            Node::Project { input, computed } if self.can_push_down(&conditions, &computed, runs) => {
                let (before, after) =
                    split_independent(conditions, &computed.iter().map(|(slot, _)| *slot).collect());
                self.optimize(*input, before, runs).project(computed).filter(after)
            }
            _ if runs == Runs::Repeatedly && self.should_materialize(&node, &conditions) => {
                self.materialize(node, conditions)
            }
            Node::Scan(mut scan) => {
                self.plan_scan(&mut scan, conditions);
                Node::Scan(scan)
            }
            other => self.optimize_inputs(other, conditions, runs),
        }
    }

    /// Optimizes the inputs of `node`. A condition is pushed below a grouping or window only if it selects
    /// whole groups or window partitions.
    fn optimize_inputs(&mut self, mut node: Node, conditions: Vec<Expr>, runs: Runs) -> Node {
        let slot_of = |expr: &Expr| if let Expr::Slot(slot) = expr { Some(*slot) } else { None };
        let mut local = node.written();
        match &node {
            Node::Group { keys, sets, .. } if !keys.is_empty() && sets.is_empty() => {
                for (slot, key) in keys {
                    if slot_of(key) == Some(*slot) {
                        local.remove(slot);
                    }
                }
            }
            Node::Window { window, .. } => {
                for slot in window.partition.iter().filter_map(slot_of) {
                    local.remove(&slot);
                }
            }
            Node::Project { computed, .. } => local = computed.iter().map(|(slot, _)| *slot).collect(),
            Node::Sort { offset: Expr::Literal(Datum::Null), limit: Expr::Literal(Datum::Null), .. } => {
                local.clear()
            }
            _ => return self.optimize_below(node, Vec::new(), runs).filter(conditions),
        }

        let (before, after) = split_independent(conditions, &local);
        node = self.optimize_below(node, before, runs);
        node.filter(after)
    }

    fn optimize_below(&mut self, mut node: Node, mut conditions: Vec<Expr>, runs: Runs) -> Node {
        let is_recursion = matches!(node, Node::Recursion { .. });
        for (number, input) in node.inputs_mut().into_iter().enumerate() {
            let runs = if is_recursion && number == 1 { Runs::Repeatedly } else { runs };
            *input =
                self.optimize(std::mem::replace(input, Node::unit()), std::mem::take(&mut conditions), runs);
        }
        node
    }

    /// Returns whether the conditions can be pushed below a projection without leaving a join key above it.
    fn can_push_down(&self, conditions: &[Expr], computed: &[(Slot, Expr)], runs: Runs) -> bool {
        let written: Slots = computed.iter().map(|(slot, _)| *slot).collect();
        let reads = |condition: &Expr| !condition.slots().is_disjoint(&written);
        runs == Runs::Once || !conditions.iter().any(reads)
    }

    /// Returns whether `expr` reads only `slots` and parameters.
    fn reads_only(&self, expr: &Expr, slots: &Slots) -> bool {
        expr.slots().range(self.parameters..).all(|slot| slots.contains(slot))
    }

    /// Matches an equijoin condition and returns `(key, probe)`, where `key` reads the slots in `local` and
    /// `probe` reads other slots.
    fn join_key<'e>(&self, condition: &'e Expr, local: &Slots) -> Option<(&'e Expr, &'e Expr)> {
        let Expr::Compare(CompareOp::Equal, sides) = condition else { return None };
        let [left, right] = &**sides;
        [(left, right), (right, left)].into_iter().find(|(key, probe)| {
            self.reads_only(key, local) && probe.slots().is_disjoint(local) && !self.reads_only(probe, local)
        })
    }

    /// Returns whether a repeatedly run node should be materialized. A scan is not materialized if it finds a
    /// single row by key, or if its index lookup depends on the outer row.
    fn should_materialize(&self, node: &Node, conditions: &[Expr]) -> bool {
        let Node::Scan(scan) = node else { return node.outer(self.parameters).is_empty() };
        if let Some(ViewScan { key, .. }) = view_access(scan, conditions) {
            return key.is_none_or(|(_, key)| self.reads_only(&key, &Slots::new()));
        }

        let (access, _) = self.access(scan, conditions);
        access.path > Path::Group && access.expressions().all(|expr| self.reads_only(expr, &Slots::new()))
    }

    /// Materializes `node` in a hash table, keyed by the equijoin conditions.
    fn materialize(&mut self, node: Node, conditions: Vec<Expr>) -> Node {
        let local = node.written();
        let mut before = Vec::new();
        let mut after = Vec::new();
        let mut keys = Vec::new();
        let mut probes = Vec::new();

        for condition in conditions {
            match self.join_key(&condition, &local) {
                Some((key, probe)) => {
                    keys.push(key.clone());
                    probes.push(probe.clone());
                }
                None if self.reads_only(&condition, &local) => before.push(condition),
                None => after.push(condition),
            }
        }

        if keys.is_empty()
            && let Some(pairs) = after.iter().find_map(|condition| self.alternative_keys(condition, &local))
        {
            return self.look_up_any(node, before, &pairs).filter(after);
        }

        let input = self.optimize(node, before, Runs::Once);
        self.hash_lookup(input, keys, probes).filter(after)
    }

    fn hash_lookup(&mut self, input: Node, keys: Vec<Expr>, probes: Vec<Expr>) -> Node {
        *self.caches += 1;
        Node::HashLookup {
            input: Box::new(input),
            keys,
            probes,
            carried: Vec::new(),
            cache: *self.caches - 1,
        }
    }

    /// Orders inner joins greedily, always adding the input that is cheapest to reach from those already
    /// joined.
    fn inner_joins(&mut self, node: Node, mut conditions: Vec<Expr>, mut runs: Runs) -> Node {
        let mut inputs = Vec::new();
        flatten(node, &mut inputs, &mut conditions);
        let volatile = conditions.extract_if(.., |condition| condition.is_volatile()).collect();
        self.propagate_constants(&mut conditions);

        let filters = inputs.iter().flat_map(|input| self.implied_filters(&conditions, &input.written()));
        let filters = Vec::from_iter(filters);
        conditions.splice(..0, filters);

        let mut inputs: Vec<_> =
            inputs.into_iter().map(|node| (node.written(), node.outer(self.parameters), node)).collect();
        let mut conditions: Vec<(Slots, Expr)> =
            conditions.into_iter().map(|expr| (expr.slots(), expr)).collect();
        let mut joined: Option<Node> = None;

        while !inputs.is_empty() {
            let unwritten: Slots = inputs.iter().flat_map(|(written, ..)| written).copied().collect();
            let is_ready = |read: &Slots, local: &Slots| {
                read.iter().all(|slot| local.contains(slot) || !unwritten.contains(slot))
            };
            let cost = |(local, _, node): &(Slots, Slots, Node)| {
                let ready =
                    conditions.iter().filter(|(read, _)| is_ready(read, local) && !read.is_disjoint(local));
                self.cost(node, local, &ready.map(|(_, expr)| expr.clone()).collect::<Vec<_>>())
            };

            // A lateral input must follow the inputs that it references. The first remaining input always
            // qualifies.
            let candidates =
                inputs.iter().enumerate().filter(|(_, (local, outer, _))| is_ready(outer, local));
            let cheapest = candidates.min_by_key(|(_, input)| cost(input)).map_or(0, |(index, _)| index);
            let (local, _, next) = inputs.remove(cheapest);
            let ready =
                conditions.extract_if(.., |(read, _)| is_ready(read, &local)).map(|(_, expr)| expr).collect();
            let next = self.optimize(next, ready, runs);

            joined = Some(match joined {
                Some(left) => left.join(JoinKind::Inner, next, Vec::new()),
                None => next,
            });
            runs = Runs::Repeatedly;
        }

        joined.expect("a join has inputs").filter(volatile)
    }

    /// Ranks an input for join ordering, lowest first. Among equal access methods, the input that is probably
    /// largest comes first, so that the smaller ones go into hash tables.
    fn cost(&self, node: &Node, local: &Slots, conditions: &[Expr]) -> (u8, u8) {
        let mut size_rank = u8::MAX;
        node.visit(&mut |node| {
            let Node::Scan(scan) = node else { return };
            size_rank = size_rank.min(match (&scan.placement, &self.catalog.table(scan.table).kind) {
                (Placement::Replicated, _) => 4,
                _ if scan.view.is_some() => 1,
                (_, TableKind::View(_)) => 3,
                (_, TableKind::Table(TableOrganization::Keyed)) => 2,
                _ => 0,
            });
        });

        let access =
            if let Node::Scan(scan) = node { self.access(scan, conditions).0 } else { Access::FULL_SCAN };
        let access_rank = match access.path {
            Path::PrimaryKey | Path::Group => 0,
            Path::History => 1,
            Path::Index(_) if !access.keys.is_empty() => 2,
            _ if conditions.iter().any(|condition| self.join_key(condition, local).is_some()) => 3,
            _ if conditions.iter().any(|condition| self.alternative_keys(condition, local).is_some()) => 4,
            _ => 5,
        };

        (access_rank, size_rank)
    }

    /// Derives `a = 7` from `a = b AND b = 7`, which may enable partition pruning or an index lookup.
    fn propagate_constants(&self, conditions: &mut Vec<Expr>) {
        let mut constants = Vec::new();
        let mut pairs = Vec::new();
        for condition in conditions.iter() {
            let Expr::Compare(CompareOp::Equal, sides) = condition else { continue };
            for (left, right) in [(&sides[0], &sides[1]), (&sides[1], &sides[0])] {
                match (left, right) {
                    (Expr::Slot(slot), _) if *slot < self.parameters => {}
                    (Expr::Slot(from), Expr::Slot(to)) if *to >= self.parameters => pairs.push((*from, *to)),
                    (Expr::Slot(slot), Expr::Slot(_) | Expr::Literal(_)) => {
                        constants.push((*slot, right.clone()))
                    }
                    _ => {}
                }
            }
        }

        let mut next = 0;
        let mut known: Slots = constants.iter().map(|(slot, _)| *slot).collect();
        while let Some((slot, constant)) = constants.get(next).cloned() {
            for (_, other) in pairs.iter().filter(|(from, _)| *from == slot) {
                if known.insert(*other) {
                    constants.push((*other, constant.clone()));
                    conditions.push(Expr::compare(CompareOp::Equal, Expr::Slot(*other), constant.clone()));
                }
            }
            next += 1;
        }
    }

    /// Attaches `conditions` to a scan and uses them to select its partition and access path.
    pub(crate) fn plan_scan(&self, scan: &mut Scan, conditions: Vec<Expr>) {
        for condition in &conditions {
            condition.add_slots(&mut scan.used);
        }

        if let Some(view) = view_access(scan, &conditions) {
            scan.view = Some(Box::new(view));
            scan.conditions = conditions;
            return;
        }

        let table = self.catalog.table(scan.table);
        let is_key = |found: &Restriction<'_>| {
            Some(found.column) == table.partition_column && found.op == Some(CompareOp::Equal)
        };
        if let Some(key) = restrictions(scan, &conditions).into_iter().find(is_key) {
            scan.placement = Placement::Key(key.other.into_owned());
        }

        let (access, satisfied) = self.access(scan, &conditions);
        // An index scan returns rows ordered by the remaining index columns and then by storage location.
        // Either order could reveal information about a masked column.
        scan.hides_order |= scan.mask.is_some() && matches!(access.path, Path::Index(_));
        scan.access = access;
        scan.time_bounds = time_bounds(scan, table, &conditions);
        scan.disk_access = if self.has_indexes { None } else { disk_access(scan, table, &conditions) };
        scan.fallbacks = fallbacks(scan, table, &conditions);

        let rest = conditions.into_iter().enumerate().filter(|(position, _)| !satisfied.contains(position));
        for (_, condition) in rest {
            match range_of(scan, &condition) {
                Some(range) => scan.ranges.push(range),
                None => scan.conditions.push(condition),
            }
        }
    }

    /// Returns the best access path and the indexes of the conditions that it fully enforces.
    fn access(&self, scan: &Scan, conditions: &[Expr]) -> (Access, Vec<usize>) {
        if let Some(ViewScan { key, .. }) = view_access(scan, conditions) {
            let path = if key.is_some() { Path::PrimaryKey } else { Path::FullScan };
            return (Access { path, ..Access::FULL_SCAN }, Vec::new());
        }

        let table = self.catalog.table(scan.table);
        let restrictions = if self.has_indexes { restrictions(scan, conditions) } else { Vec::new() };
        best_access(table, &restrictions, |_| true).unwrap_or((Access::FULL_SCAN, Vec::new()))
    }
}

/// Returns the value of [`Scan::view`] under `conditions`.
fn view_access(scan: &Scan, conditions: &[Expr]) -> Option<ViewScan> {
    use CompareOp::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};

    let view = scan.view.as_ref()?.view.clone();
    let definition = view.definition();
    let restrictions = restrictions(scan, conditions);
    let name = |found: &Restriction<'_>| definition.columns[found.column].0;

    let key = restrictions
        .iter()
        .find(|found| definition.keys.contains(&name(found)) && matches!(found.op, None | Some(Equal)))
        .map(|found| (found.column, found.other.clone().into_owned()));

    let time_bounds = |ops: [CompareOp; 3]| {
        let on_time = restrictions.iter().filter(|found| definition.time == Some(name(found)));
        let bounds = on_time.filter(|found| found.op.is_some_and(|op| ops.contains(&op)));
        Vec::from_iter(bounds.map(|found| found.other.clone().into_owned()))
    };
    let from = time_bounds([Equal, Greater, GreaterOrEqual]);
    let to = time_bounds([Equal, Less, LessOrEqual]);

    Some(ViewScan { view, key, from, to })
}

/// Returns the value of [`Scan::time_bounds`].
fn time_bounds(scan: &Scan, table: &TableDef, conditions: &[Expr]) -> Vec<TimeBound> {
    use CompareOp::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};

    let mut bounds = Vec::new();
    for Restriction { column, op, other, .. } in restrictions(scan, conditions) {
        let is_time = scan.columns[column].column_type == tollgate_schema::types::Type::Timestamp
            || table.ttl.as_ref().is_some_and(|ttl| ttl.column == column);
        if is_time && matches!(op, None | Some(Equal | Greater | GreaterOrEqual)) {
            bounds.push(TimeBound::From(column, Expr::clone(&other)));
        }
        if is_time && matches!(op, None | Some(Equal | Less | LessOrEqual)) {
            bounds.push(TimeBound::To(column, other.into_owned()));
        }
    }

    for condition in conditions {
        match condition {
            Expr::And(all) => bounds.extend(time_bounds(scan, table, all)),
            Expr::Or(branches) => {
                let branches = branches.chunks(1).map(|branch| {
                    let bounds = time_bounds(scan, table, branch);
                    (!bounds.is_empty()).then_some(bounds)
                });
                bounds.extend(branches.collect::<Option<_>>().map(TimeBound::Any));
            }
            _ => {}
        }
    }

    bounds
}

/// Returns the value of [`Scan::disk_access`].
fn disk_access(scan: &Scan, table: &TableDef, conditions: &[Expr]) -> Option<Box<Access>> {
    fn is_constant(expr: &Expr) -> bool {
        !matches!(expr, Expr::Slot(_) | Expr::Subquery(..) | Expr::InSubquery(..))
            && expr.operands().iter().all(is_constant)
    }

    let mut restrictions = restrictions(scan, conditions);
    restrictions.retain(|restriction| is_constant(&restriction.other));
    let is_usable = |access: &Access| match access.path {
        // The order of an index could reveal masked values. Each index lookup scans the rows in memory.
        Path::Index(_) => scan.mask.is_none() && access.list.is_none(),
        path => path != Path::Group,
    };

    best_access(table, &restrictions, is_usable).map(|(access, _)| Box::new(access))
}

/// Returns the value of [`Scan::fallbacks`].
fn fallbacks(scan: &Scan, table: &TableDef, conditions: &[Expr]) -> Vec<Access> {
    fn has_subquery(expr: &Expr) -> bool {
        expr.subquery().is_some() || expr.operands().iter().any(has_subquery)
    }

    let mut found = Vec::<Access>::new();
    if !matches!(scan.access.path, Path::Index(_)) {
        return found;
    }

    let mut restrictions = restrictions(scan, conditions);
    restrictions.retain(|restriction| !has_subquery(&restriction.other));
    while let Some((next, _)) = best_access(table, &restrictions, |access| {
        found.iter().chain([&scan.access]).all(|known| known.path != access.path)
    }) {
        found.push(next);
    }

    found
}

fn best_access(
    table: &TableDef,
    restrictions: &[Restriction<'_>],
    is_usable: impl Fn(&Access) -> bool,
) -> Option<(Access, Vec<usize>)> {
    let accesses =
        paths(table).into_iter().filter_map(|(path, columns)| access_by(path, &columns, table, restrictions));

    // Prefer an index to the history key only if the index uses more keys or bounds.
    accesses.filter(|(access, _)| is_usable(access)).min_by_key(|(access, _)| {
        let bounds = usize::from(access.from.is_some()) + usize::from(access.to.is_some());
        (access.path.min(Path::History), std::cmp::Reverse((access.keys.len(), bounds)), access.path)
    })
}

/// Splits `conditions` into those that do not read `slots` and those that do.
fn split_independent(conditions: Vec<Expr>, slots: &Slots) -> (Vec<Expr>, Vec<Expr>) {
    conditions.into_iter().partition(|condition| condition.slots().is_disjoint(slots))
}

fn flatten(node: Node, inputs: &mut Vec<Node>, conditions: &mut Vec<Expr>) {
    match node {
        Node::Join { kind: JoinKind::Inner, left, right, conditions: filters, .. } => {
            flatten(*left, inputs, conditions);
            flatten(*right, inputs, conditions);
            conditions.extend(filters);
        }
        other => inputs.push(other),
    }
}

/// Extracts the single-column restrictions from `conditions`. Masked columns are excluded, because a lookup
/// would reveal their real values.
fn restrictions<'e>(scan: &Scan, conditions: &'e [Expr]) -> Vec<Restriction<'e>> {
    let local = scan.first..scan.first + scan.columns.len();
    let mut found = Vec::new();
    for (condition, expr) in conditions.iter().enumerate() {
        let mut add = |column: &Expr, op, other: Cow<'e, Expr>| {
            let Expr::Slot(slot) = column else { return };
            if local.contains(slot) && other.slots().range(local.clone()).next().is_none() {
                found.push(Restriction { condition, column: slot - scan.first, op, other });
            }
        };

        match expr {
            Expr::Compare(op, sides) => {
                for (side, op, other) in [(&sides[0], *op, &sides[1]), (&sides[1], mirrored(*op), &sides[0])]
                {
                    add(side, Some(op), Cow::Borrowed(other));
                    for (column, op, bound) in time::local_bounds(side, op, other) {
                        add(column, Some(op), Cow::Owned(bound));
                    }
                }
            }
            Expr::Any(CompareOp::Equal, sides) => add(&sides[0], None, Cow::Borrowed(&sides[1])),
            Expr::In(column, values) => {
                add(column, None, Cow::Owned(Expr::Literal(Datum::Array(values[..].into()))))
            }
            _ => {}
        }
    }

    found.retain(|restriction| !is_masked(scan, restriction.column) && !restriction.other.is_volatile());
    found
}

/// Converts a comparison with an integer or timestamp literal into a range that can be tested on stored rows.
/// Returns `None` for masked columns and partial view groups, whose stored values differ from the visible
/// ones.
fn range_of(scan: &Scan, condition: &Expr) -> Option<(Load, RangeInclusive<i64>)> {
    let Expr::Compare(op, sides) = condition else { return None };
    let [Expr::Slot(slot), Expr::Literal(Datum::Integer(number) | Datum::Timestamp(number))] = &**sides
    else {
        return None;
    };

    let column = slot.checked_sub(scan.first).filter(|column| *column < scan.columns.len())?;
    if matches!(scan.placement, Placement::PartialGroups) || is_masked(scan, column) {
        return None;
    }

    let range = match op {
        CompareOp::Equal => *number..=*number,
        CompareOp::Less => i64::MIN..=number.checked_sub(1)?,
        CompareOp::LessOrEqual => i64::MIN..=*number,
        CompareOp::Greater => number.checked_add(1)?..=i64::MAX,
        CompareOp::GreaterOrEqual => *number..=i64::MAX,
        _ => return None,
    };

    Some((scan.columns[column], range))
}

fn is_masked(scan: &Scan, column: usize) -> bool {
    scan.mask.as_ref().is_some_and(|mask| mask.hides(column))
}

fn mirrored(op: CompareOp) -> CompareOp {
    match op {
        CompareOp::Less => CompareOp::Greater,
        CompareOp::LessOrEqual => CompareOp::GreaterOrEqual,
        CompareOp::Greater => CompareOp::Less,
        CompareOp::GreaterOrEqual => CompareOp::LessOrEqual,
        other => other,
    }
}

/// Returns the table's access paths with their key columns.
fn paths(table: &TableDef) -> Vec<(Path, Vec<usize>)> {
    let mut paths: Vec<_> =
        table.primary_key.iter().map(|key| (Path::PrimaryKey, key.columns.clone())).collect();
    let history = match &table.kind {
        TableKind::View(view) => return vec![(Path::Group, (0..view.groups.len()).collect())],
        TableKind::Table(TableOrganization::History { key, time }) => vec![*key, *time],
        _ => Vec::new(),
    };

    let indexes =
        table.indexes.iter().map(|index| &index.columns).chain(table.uniques.iter().map(|key| &key.columns));

    // The index that defines a history table has no separate structure. `Path::History` covers it.
    let indexes =
        indexes.enumerate().filter(|(_, columns)| history.is_empty() || !columns.starts_with(&history));
    paths.extend(indexes.map(|(position, columns)| (Path::Index(position), columns.clone())));
    paths.push((Path::History, history));
    paths
}

fn access_by(
    path: Path,
    columns: &[usize],
    table: &TableDef,
    restrictions: &[Restriction<'_>],
) -> Option<(Access, Vec<usize>)> {
    let mut access = Access { path, ..Access::FULL_SCAN };
    let mut satisfied = Vec::new();
    let find = |column: usize, ops: &[Option<CompareOp>]| {
        let found = restrictions.iter().find(|found| found.column == column && ops.contains(&found.op))?;
        Some((found.condition, (found.other.clone().into_owned(), table.columns[column].column_type)))
    };

    for &column in columns.iter().take(if path == Path::History { 1 } else { usize::MAX }) {
        let (condition, key) = match (find(column, &[Some(CompareOp::Equal)]), find(column, &[None])) {
            (Some(equality), _) => equality,
            (None, Some(list)) if access.list.is_none() => {
                access.list = Some(access.keys.len());
                list
            }
            _ => break,
        };

        access.keys.push(key);
        satisfied.push(condition);
    }

    if let Some(&column) = columns.get(access.keys.len()) {
        use CompareOp::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};
        access.from = find(column, &[Equal, Greater, GreaterOrEqual].map(Some)).map(|(_, bound)| bound);
        access.to = find(column, &[Equal, Less, LessOrEqual].map(Some)).map(|(_, bound)| bound);
    }

    let is_usable = match path {
        Path::PrimaryKey | Path::Group => !columns.is_empty() && access.keys.len() == columns.len(),
        Path::History => !access.keys.is_empty(),
        Path::Index(_) | Path::FullScan => access.expressions().next().is_some(),
    };
    is_usable.then_some((access, satisfied))
}
