//! Decides how a plan finds its rows: each condition moves to the earliest place where it can be tested,
//! tables are joined in an order in which keys lead from one to the next, and what would be read again and
//! again is read once, into a hash table. It goes by the schema alone and never knows how many rows there
//! are, so a statement has the same plan on every node and on every day.

mod partitionwise;
mod summary;

use crate::{
    Datum,
    expression::{Expr, Slot, Slots},
    plan::{Access, JoinKind, Load, Node, Path, Placement, Scan},
};
use std::{borrow::Cow, ops::RangeInclusive};
use tollgate_schema::catalog::{Catalog, CompareOp, TableDef, TableKind, TableOrganization};

pub(crate) struct Optimizer<'a> {
    pub(crate) catalog: &'a Catalog,
    /// Frozen views have none.
    pub(crate) has_indexes: bool,
    /// The slots below this one are the parameters.
    pub(crate) parameters: usize,
    /// How many caches the statement has.
    pub(crate) caches: &'a mut usize,
}

/// Whether a node runs once for a statement, or once for each row of something else.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Runs {
    Once,
    Often,
}

/// `column op other`, where `other` does not depend on the row that has the column.
struct Restriction<'e> {
    /// The position of the condition that says so.
    condition: usize,
    column: usize,
    /// `None`: the column is one of the values of an array.
    op: Option<CompareOp>,
    other: Cow<'e, Expr>,
}

impl Optimizer<'_> {
    /// A node that gives those rows of `node` for which the conditions hold.
    pub(crate) fn optimize(&mut self, node: Node, mut conditions: Vec<Expr>, runs: Runs) -> Node {
        match node {
            Node::Filter { input, conditions: mut own } => {
                own.append(&mut conditions);
                self.optimize(*input, own, runs)
            }
            Node::Join { kind: JoinKind::Inner, .. } => self.inner_joins(node, conditions, runs),
            Node::Join { kind, left, right, conditions: own, .. } => {
                let (of_left, after) = apart(conditions, &right.written());
                let left = self.optimize(*left, of_left, runs);
                left.join(kind, self.optimize(*right, own, Runs::Often), Vec::new()).filter(after)
            }
            Node::Project { input, computed } if self.passes(&conditions, &computed, runs) => {
                let (before, after) = apart(conditions, &computed.iter().map(|(slot, _)| *slot).collect());
                self.optimize(*input, before, runs).project(computed).filter(after)
            }
            _ if runs == Runs::Often && self.is_worth_keeping(&node, &conditions) => {
                self.keep(node, conditions)
            }
            Node::Scan(mut scan) => {
                self.plan_scan(&mut scan, conditions);
                Node::Scan(scan)
            }
            other => self.optimize_inputs(other, conditions, runs),
        }
    }

    /// Of the conditions, only those go below the node that choose whole groups or whole windows.
    fn optimize_inputs(&mut self, mut node: Node, conditions: Vec<Expr>, runs: Runs) -> Node {
        let slot_of = |expr: &Expr| if let Expr::Slot(slot) = expr { Some(*slot) } else { None };
        let mut own = node.written();
        match &node {
            Node::Group { keys, .. } if !keys.is_empty() => {
                keys.iter()
                    .filter(|(slot, key)| slot_of(key) == Some(*slot))
                    .for_each(|(slot, _)| _ = own.remove(slot));
            }
            Node::Window { window, .. } => {
                window.partition.iter().filter_map(slot_of).for_each(|slot| _ = own.remove(&slot))
            }
            Node::Project { computed, .. } => own = computed.iter().map(|(slot, _)| *slot).collect(),
            Node::Sort { offset: Expr::Literal(Datum::Null), limit: Expr::Literal(Datum::Null), .. } => {
                own.clear()
            }
            _ => return self.optimize_below(node, Vec::new(), runs).filter(conditions),
        }
        let (before, after) = apart(conditions, &own);
        node = self.optimize_below(node, before, runs);
        node.filter(after)
    }

    fn optimize_below(&mut self, mut node: Node, mut conditions: Vec<Expr>, runs: Runs) -> Node {
        let is_recursion = matches!(node, Node::Recursion { .. });
        for (number, input) in node.inputs_mut().into_iter().enumerate() {
            let runs = if is_recursion && number == 1 { Runs::Often } else { runs };
            *input =
                self.optimize(std::mem::replace(input, Node::unit()), std::mem::take(&mut conditions), runs);
        }
        node
    }

    /// Whether the conditions can go past what is computed without leaving a join's key behind.
    fn passes(&self, conditions: &[Expr], computed: &[(Slot, Expr)], runs: Runs) -> bool {
        let written: Slots = computed.iter().map(|(slot, _)| *slot).collect();
        let reads = |condition: &Expr| !condition.slots().is_disjoint(&written);
        runs == Runs::Once || !conditions.iter().any(reads)
    }

    /// Whether the expression reads nothing but these slots and parameters.
    fn is_within(&self, expr: &Expr, slots: &Slots) -> bool {
        expr.slots().range(self.parameters..).all(|slot| slots.contains(slot))
    }

    /// The two sides of `own = other`, where the first is of these slots and the second of others.
    fn join_key<'e>(&self, condition: &'e Expr, own: &Slots) -> Option<(&'e Expr, &'e Expr)> {
        let Expr::Compare(CompareOp::Equal, sides) = condition else { return None };
        let [left, right] = &**sides;
        [(left, right), (right, left)].into_iter().find(|(key, probe)| {
            self.is_within(key, own) && probe.slots().is_disjoint(own) && !self.is_within(probe, own)
        })
    }

    /// Whether a node that runs often had better run once. A scan stays as it is if an index leads from what
    /// changes to its rows, or to a single row.
    fn is_worth_keeping(&self, node: &Node, conditions: &[Expr]) -> bool {
        let Node::Scan(scan) = node else { return node.outer(self.parameters).is_empty() };
        let (access, _) = self.access(scan, conditions);
        access.path > Path::Group && access.expressions().all(|expr| self.is_within(expr, &Slots::new()))
    }

    fn keep(&mut self, node: Node, conditions: Vec<Expr>) -> Node {
        let own = node.written();
        let (mut before, mut after, mut keys, mut probes) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for condition in conditions {
            match self.join_key(&condition, &own) {
                Some((key, probe)) => {
                    keys.push(key.clone());
                    probes.push(probe.clone());
                }
                None if self.is_within(&condition, &own) => before.push(condition),
                None => after.push(condition),
            }
        }
        let input = Box::new(self.optimize(node, before, Runs::Once));
        *self.caches += 1;
        Node::HashLookup { input, keys, probes, carried: Vec::new(), cache: *self.caches - 1 }.filter(after)
    }

    /// Takes, again and again, the input whose rows are found best from those that are taken already.
    fn inner_joins(&mut self, node: Node, mut conditions: Vec<Expr>, mut runs: Runs) -> Node {
        let mut inputs = Vec::new();
        flatten(node, &mut inputs, &mut conditions);
        self.spread_constants(&mut conditions);
        let mut inputs: Vec<_> =
            inputs.into_iter().map(|node| (node.written(), node.outer(self.parameters), node)).collect();
        let mut conditions: Vec<(Slots, Expr)> =
            conditions.into_iter().map(|expr| (expr.slots(), expr)).collect();
        let mut joined: Option<Node> = None;
        while !inputs.is_empty() {
            let unwritten: Slots = inputs.iter().flat_map(|(written, ..)| written).copied().collect();
            let is_ready = |read: &Slots, own: &Slots| {
                read.iter().all(|slot| own.contains(slot) || !unwritten.contains(slot))
            };
            let cost = |(own, _, node): &(Slots, Slots, Node)| {
                let ready =
                    conditions.iter().filter(|(read, _)| is_ready(read, own) && !read.is_disjoint(own));
                self.cost(node, own, &ready.map(|(_, expr)| expr.clone()).collect::<Vec<_>>())
            };
            // A lateral input waits for those that it reads; the first of those that are left reads none.
            let candidates = inputs.iter().enumerate().filter(|(_, (own, outer, _))| is_ready(outer, own));
            let (own, _, next) =
                inputs.remove(candidates.min_by_key(|(_, input)| cost(input)).map_or(0, |(at, _)| at));
            let ready =
                conditions.extract_if(.., |(read, _)| is_ready(read, &own)).map(|(_, expr)| expr).collect();
            let next = self.optimize(next, ready, runs);
            joined = Some(match joined {
                Some(left) => left.join(JoinKind::Inner, next, Vec::new()),
                None => next,
            });
            runs = Runs::Often;
        }
        joined.expect("a join has inputs")
    }

    /// The less, the sooner an input is joined. Of those that nothing leads to, the one that is likely to be
    /// the largest comes first, so that the others are those in hash tables.
    fn cost(&self, node: &Node, own: &Slots, conditions: &[Expr]) -> (u8, u8) {
        let mut smallness = u8::MAX;
        node.visit(&mut |node| {
            let Node::Scan(scan) = node else { return };
            smallness = smallness.min(match (&scan.placement, &self.catalog.table(scan.table).kind) {
                (Placement::Replicated, _) => 3,
                (_, TableKind::View(_)) => 2,
                (_, TableKind::Table(TableOrganization::Keyed)) => 1,
                _ => 0,
            });
        });
        let access = if let Node::Scan(scan) = node { self.access(scan, conditions).0 } else { Access::WALK };
        let directness = match access.path {
            Path::PrimaryKey | Path::Group => 0,
            Path::History => 1,
            Path::Index(_) if !access.keys.is_empty() => 2,
            _ if conditions.iter().any(|condition| self.join_key(condition, own).is_some()) => 3,
            _ => 4,
        };
        (directness, smallness)
    }

    /// `a = b AND b = 7` says `a = 7`, too, which may lead to a partition and to an index.
    fn spread_constants(&self, conditions: &mut Vec<Expr>) {
        let (mut constants, mut pairs) = (Vec::new(), Vec::new());
        for condition in conditions.iter() {
            let Expr::Compare(CompareOp::Equal, sides) = condition else { continue };
            for (left, right) in [(&sides[0], &sides[1]), (&sides[1], &sides[0])] {
                match (left, right) {
                    (Expr::Slot(slot), _) if *slot < self.parameters => {}
                    (Expr::Slot(a), Expr::Slot(b)) if *b >= self.parameters => pairs.push((*a, *b)),
                    (Expr::Slot(slot), Expr::Slot(_) | Expr::Literal(_)) => {
                        constants.push((*slot, right.clone()))
                    }
                    _ => {}
                }
            }
        }
        let (mut next, mut known): (_, Slots) = (0, constants.iter().map(|(slot, _)| *slot).collect());
        while let Some((slot, constant)) = constants.get(next).cloned() {
            for (_, other) in pairs.iter().filter(|(one, _)| *one == slot) {
                if known.insert(*other) {
                    constants.push((*other, constant.clone()));
                    conditions.push(Expr::compare(CompareOp::Equal, Expr::Slot(*other), constant.clone()));
                }
            }
            next += 1;
        }
    }

    /// Lets a scan test the conditions, and find its partition and its rows by them.
    pub(crate) fn plan_scan(&self, scan: &mut Scan, conditions: Vec<Expr>) {
        let table = self.catalog.table(scan.table);
        let is_key = |found: &Restriction<'_>| {
            Some(found.column) == table.partition_column && found.op == Some(CompareOp::Equal)
        };
        if let Some(key) = restrictions(scan, &conditions).into_iter().find(is_key) {
            scan.placement = Placement::Key(key.other.into_owned());
        }
        let (access, fulfilled) = self.access(scan, &conditions);
        // An index orders rows by its remaining columns, and equal entries by their location.
        scan.hides_order |= scan.mask.is_some() && matches!(access.path, Path::Index(_));
        scan.access = access;
        let rest = conditions.into_iter().enumerate().filter(|(position, _)| !fulfilled.contains(position));
        for (_, condition) in rest {
            match range_of(scan, &condition) {
                Some(range) => scan.ranges.push(range),
                None => scan.conditions.push(condition),
            }
        }
    }

    /// The best access, and the positions of the conditions that all of its rows fulfil.
    fn access(&self, scan: &Scan, conditions: &[Expr]) -> (Access, Vec<usize>) {
        let table = self.catalog.table(scan.table);
        let restrictions = if self.has_indexes { restrictions(scan, conditions) } else { Vec::new() };
        let accesses = paths(table)
            .into_iter()
            .filter_map(|(path, columns)| access_by(path, &columns, table, &restrictions));
        // An index is better than a history if it has more than the history's key.
        let best = accesses.min_by_key(|(access, _)| {
            let bounds = usize::from(access.from.is_some()) + usize::from(access.to.is_some());
            (access.path.min(Path::History), std::cmp::Reverse((access.keys.len(), bounds)), access.path)
        });
        best.unwrap_or((Access::WALK, Vec::new()))
    }
}

/// Those conditions that read none of the slots, and the others.
fn apart(conditions: Vec<Expr>, slots: &Slots) -> (Vec<Expr>, Vec<Expr>) {
    conditions.into_iter().partition(|condition| condition.slots().is_disjoint(slots))
}

fn flatten(node: Node, inputs: &mut Vec<Node>, conditions: &mut Vec<Expr>) {
    match node {
        Node::Join { kind: JoinKind::Inner, left, right, conditions: own, .. } => {
            flatten(*left, inputs, conditions);
            flatten(*right, inputs, conditions);
            conditions.extend(own);
        }
        other => inputs.push(other),
    }
}

/// What the conditions say of single columns. A masked column leads nowhere: where a row lies would tell its
/// value.
fn restrictions<'e>(scan: &Scan, conditions: &'e [Expr]) -> Vec<Restriction<'e>> {
    let own = scan.first..scan.first + scan.columns.len();
    let mut found = Vec::new();
    for (condition, expr) in conditions.iter().enumerate() {
        let mut add = |column: &Expr, op, other: Cow<'e, Expr>| {
            let Expr::Slot(slot) = column else { return };
            if own.contains(slot) && other.slots().range(own.clone()).next().is_none() {
                found.push(Restriction { condition, column: slot - scan.first, op, other });
            }
        };
        match expr {
            Expr::Compare(op, sides) => {
                add(&sides[0], Some(*op), Cow::Borrowed(&sides[1]));
                add(&sides[1], Some(mirrored(*op)), Cow::Borrowed(&sides[0]));
            }
            Expr::Any(CompareOp::Equal, sides) => add(&sides[0], None, Cow::Borrowed(&sides[1])),
            Expr::In(column, values) => {
                add(column, None, Cow::Owned(Expr::Literal(Datum::Array(values.clone()))))
            }
            _ => {}
        }
    }
    found.retain(|restriction| !is_masked(scan, restriction.column));
    found
}

/// The numbers that a condition allows a column, if it compares one with a number that is written out. The
/// parts of a view's groups and masked values are not the stored ones.
fn range_of(scan: &Scan, condition: &Expr) -> Option<(Load, RangeInclusive<i64>)> {
    let Expr::Compare(op, sides) = condition else { return None };
    let [Expr::Slot(slot), Expr::Literal(Datum::Integer(number) | Datum::Timestamp(number))] = &**sides
    else {
        return None;
    };
    let column = slot.checked_sub(scan.first).filter(|column| *column < scan.columns.len())?;
    if matches!(scan.placement, Placement::Parts) || is_masked(scan, column) {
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

/// The ways to the rows of a table, each with its columns.
fn paths(table: &TableDef) -> Vec<(Path, Vec<usize>)> {
    let mut paths =
        Vec::from_iter(table.primary_key.iter().map(|key| (Path::PrimaryKey, key.columns.clone())));
    let history = match &table.kind {
        TableKind::View(view) => return vec![(Path::Group, (0..view.groups.len()).collect())],
        TableKind::Table(TableOrganization::History { key, time }) => vec![*key, *time],
        _ => Vec::new(),
    };
    let indexes =
        table.indexes.iter().map(|index| &index.columns).chain(table.uniques.iter().map(|key| &key.columns));
    // The index that makes a table a history is nothing but the order of its rows.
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
    let (mut access, mut fulfilled) = (Access { path, ..Access::WALK }, Vec::new());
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
        fulfilled.push(condition);
    }
    if let Some(&column) = columns.get(access.keys.len()) {
        use CompareOp::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};
        access.from = find(column, &[Equal, Greater, GreaterOrEqual].map(Some)).map(|(_, bound)| bound);
        access.to = find(column, &[Equal, Less, LessOrEqual].map(Some)).map(|(_, bound)| bound);
    }
    let leads = match path {
        Path::PrimaryKey | Path::Group => !columns.is_empty() && access.keys.len() == columns.len(),
        Path::History => !access.keys.is_empty(),
        Path::Index(_) | Path::Walk => access.expressions().next().is_some(),
    };
    leads.then_some((access, fulfilled))
}
