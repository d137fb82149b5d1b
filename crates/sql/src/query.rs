//! A planned query as its users hold it: what it reads, and how it is run. It never knows where the
//! partitions come from.

use crate::{
    Column, Datum, Environment, ErrorKind, Partitions, ResultSet, SqlError, SqlType,
    budget::{Budget, held_bytes},
    datum::bytes_of,
    error::Result,
    execute::{Context, Flow, Frame, scan::partition_of},
    expression::{Expr, Slot},
    plan::{Node, Path, Placement, Scan, visit_scans},
};
use std::collections::BTreeSet;
use tollgate_schema::{catalog::TableId, ring::Ring};

/// A query, ready to run any number of times.
#[derive(Debug)]
pub struct Query {
    node: Node,
    frame: Frame,
    columns: Vec<Column>,
    slots: Vec<Slot>,
    explanation: Option<ResultSet>,
}

/// The partitions that a statement needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionScope {
    /// It reads no table.
    None,
    /// Any single partition, because it reads only replicated tables.
    Any,
    One(u16),
    All,
}

impl PartitionScope {
    /// What both need.
    #[must_use]
    pub fn and(self, other: PartitionScope) -> PartitionScope {
        match (self, other) {
            (PartitionScope::None, reach)
            | (reach, PartitionScope::None)
            | (PartitionScope::Any, reach)
            | (reach, PartitionScope::Any) => reach,
            _ if self == other => self,
            _ => PartitionScope::All,
        }
    }

    /// The partition of a key, if that is known before the statement runs.
    pub(crate) fn of_key(key: &Expr, ring: &Ring) -> PartitionScope {
        let Expr::Literal(key) = key else { return PartitionScope::All };
        partition_of(key, ring).map_or(PartitionScope::Any, PartitionScope::One)
    }

    pub(crate) fn of_scan(scan: &Scan, ring: &Ring) -> PartitionScope {
        match &scan.placement {
            Placement::Replicated => PartitionScope::Any,
            Placement::Key(key) => PartitionScope::of_key(key, ring),
            Placement::All | Placement::Parts => PartitionScope::All,
        }
    }
}

/// A row of a query's answer, while it runs.
pub struct Row<'r> {
    data: &'r [Datum],
    slots: &'r [Slot],
}

impl<'r> Row<'r> {
    /// A datum for each column.
    pub fn data(&self) -> impl Iterator<Item = &'r Datum> + use<'r> {
        let data = self.data;
        self.slots.iter().map(move |slot| &data[*slot])
    }
}

impl Query {
    pub(crate) fn new(node: Node, frame: Frame, columns: Vec<Column>, slots: Vec<Slot>) -> Query {
        Query { node, frame, columns, slots, explanation: None }
    }

    /// The same query, which answers with these lines instead of running.
    pub(crate) fn explained_by(self, heading: &str, lines: Vec<String>) -> Query {
        let columns = vec![Column::new(heading, SqlType::Text)];
        let rows = lines.into_iter().map(|line| vec![line.into()]).collect();
        Query { explanation: Some(ResultSet { columns: columns.clone(), rows }), columns, ..self }
    }

    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// The answer of EXPLAIN, for which no partition is needed.
    pub fn explanation(&self) -> Option<&ResultSet> {
        self.explanation.as_ref()
    }

    /// The tables, streams and stored views that it reads.
    pub fn tables(&self) -> BTreeSet<TableId> {
        let mut tables = BTreeSet::new();
        visit_scans(&self.node, &mut |scan| _ = tables.insert(scan.table));
        tables
    }

    pub fn reach(&self, ring: &Ring) -> PartitionScope {
        let mut reach = PartitionScope::None;
        visit_scans(&self.node, &mut |scan| reach = reach.and(PartitionScope::of_scan(scan, ring)));
        reach
    }

    /// Whether it looks at every row of something partitioned, since no key and no index leads to its rows.
    pub fn walks(&self) -> bool {
        let mut walks = false;
        visit_scans(&self.node, &mut |scan| {
            walks |= scan.access.path == Path::Walk && !matches!(scan.placement, Placement::Replicated);
        });
        walks
    }

    /// Whether it reads one partition after the other and never looks back, so that it can do with
    /// [`Partitions::InTurn`].
    pub fn is_partitionwise(&self) -> bool {
        let mut is_found = false;
        self.node.visit(&mut |node| is_found |= matches!(node, Node::Partitionwise { .. }));
        is_found
    }

    /// Shows each row of the answer until `visit` fails. The partitions have the catalogue that it was
    /// planned for, and at least those of its [`Query::reach`].
    #[inline]
    pub fn visit(
        &self,
        partitions: Partitions<'_>,
        environment: &mut Environment<'_>,
        mut visit: impl FnMut(Row<'_>) -> Result<()>,
    ) -> Result<()> {
        self.run(partitions, &mut Context::new(self.frame, partitions, environment), |row, _| visit(row))
    }

    #[inline]
    fn run(
        &self,
        partitions: Partitions<'_>,
        context: &mut Context<'_>,
        mut visit: impl FnMut(Row<'_>, &mut Budget<'_>) -> Result<()>,
    ) -> Result<()> {
        if let Some(explanation) = &self.explanation {
            return explanation
                .rows
                .iter()
                .try_for_each(|data| visit(Row { data, slots: &[0] }, &mut context.budget));
        }
        if let Partitions::InTurn(_) = partitions {
            context.freeze_replicated(&self.node)?;
        }
        let mut sink = |context: &mut Context<'_>| {
            context.budget.spend(self.slots.iter().map(|slot| context.slots[*slot].steps()).sum())?;
            visit(Row { data: &context.slots, slots: &self.slots }, &mut context.budget).map(|()| Flow::More)
        };
        self.node.run(context, &mut sink).map(drop)
    }

    /// The whole answer, which is refused if it has more than `rows_max` rows or does not fit the memory.
    pub fn answer(
        &self,
        partitions: Partitions<'_>,
        environment: &mut Environment<'_>,
        rows_max: usize,
    ) -> Result<ResultSet> {
        let (mut rows, mut bytes, bytes_max) = (Vec::new(), 0, environment.memory_bytes);
        let context = &mut Context::new(self.frame, partitions, environment);
        self.run(partitions, context, |row, budget| {
            let row: Vec<Datum> = row.data().cloned().collect();
            bytes += size_of_val(&row) + bytes_of(&row);
            if rows.len() == rows_max || bytes > bytes_max {
                let size = if bytes > bytes_max {
                    format!("{} MiB", bytes_max >> 20)
                } else {
                    format!("{rows_max} rows")
                };
                return Err(SqlError::new(
                    ErrorKind::Limit,
                    format!("the result has more than {size}: narrow it by WHERE or LIMIT"),
                ));
            }
            budget.hold(size_of_val(&row) + held_bytes(&row))?;
            rows.push(row);
            Ok(())
        })?;
        context.budget.report()?;
        Ok(ResultSet { columns: self.columns.clone(), rows })
    }
}
