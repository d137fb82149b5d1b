//! The public API for inspecting and running planned queries.

use crate::{
    Column, Datum, Environment, ErrorKind, Partitions, ResultSet, SqlError, SqlType,
    budget::{Budget, held_bytes},
    datum::bytes_of,
    error::Result,
    execute::{Context, Flow, Frame, Profile, scan::partition_of},
    explain::{Analysis, Line, visit_lines},
    expression::{Expr, Slot},
    plan::{Node, Path, Placement, Scan, visit_scans},
};
use std::collections::BTreeSet;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    mask::PersonalReads,
    ring::Ring,
};

/// A planned query, which can be run any number of times.
#[derive(Debug)]
pub struct Query {
    pub(crate) node: Node,
    pub(crate) frame: Frame,
    columns: Vec<Column>,
    pub(crate) slots: Vec<Slot>,
    explanation: Option<ResultSet>,
    analysis: Option<Analysis>,
}

/// The partitions that a statement needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionScope {
    /// No partition, because the statement reads no table.
    None,
    /// Any single partition, because the statement reads only replicated tables.
    Any,
    One(u16),
    All,
}

impl PartitionScope {
    /// Returns the smallest scope that covers both.
    #[must_use]
    pub fn and(self, other: PartitionScope) -> PartitionScope {
        match (self, other) {
            (PartitionScope::None, scope)
            | (scope, PartitionScope::None)
            | (PartitionScope::Any, scope)
            | (scope, PartitionScope::Any) => scope,
            _ if self == other => self,
            _ => PartitionScope::All,
        }
    }

    /// Returns the partition of `key` if it is a literal, and `All` otherwise.
    pub(crate) fn of_key(key: &Expr, ring: &Ring) -> PartitionScope {
        let Expr::Literal(key) = key else { return PartitionScope::All };
        partition_of(key, ring).map_or(PartitionScope::Any, PartitionScope::One)
    }

    pub(crate) fn of_scan(scan: &Scan, ring: &Ring) -> PartitionScope {
        match &scan.placement {
            Placement::Replicated => PartitionScope::Any,
            Placement::Key(key) => PartitionScope::of_key(key, ring),
            Placement::All | Placement::PartialGroups => PartitionScope::All,
        }
    }
}

/// A borrowed result row of a running query.
pub struct Row<'r> {
    data: &'r [Datum],
    slots: &'r [Slot],
}

impl<'r> Row<'r> {
    /// Returns the values in column order.
    pub fn data(&self) -> impl Iterator<Item = &'r Datum> + use<'r> {
        let data = self.data;
        self.slots.iter().map(move |slot| &data[*slot])
    }
}

impl Query {
    pub(crate) fn new(node: Node, frame: Frame, columns: Vec<Column>, slots: Vec<Slot>) -> Query {
        Query { node, frame, columns, slots, explanation: None, analysis: None }
    }

    /// Turns the query into an EXPLAIN that returns `lines` instead of running.
    pub(crate) fn with_explanation(self, heading: &str, lines: Vec<String>) -> Query {
        let columns = vec![Column::new(heading, SqlType::Text)];
        let rows = lines.into_iter().map(|line| vec![line.into()]).collect();
        Query { explanation: Some(ResultSet { columns: columns.clone(), rows }), columns, ..self }
    }

    /// Makes an EXPLAIN run the query and add measurements to its lines.
    pub(crate) fn with_analysis(self, analysis: Option<Analysis>) -> Query {
        Query { analysis, ..self }
    }

    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    pub(crate) fn is_explain(&self) -> bool {
        self.explanation.is_some()
    }

    /// Returns the output of an EXPLAIN without ANALYZE, which needs no partition access.
    pub fn explanation(&self) -> Option<&ResultSet> {
        if self.analysis.is_some() { None } else { self.explanation.as_ref() }
    }

    /// Returns the tables, streams and materialized views that the query reads.
    pub fn tables(&self) -> BTreeSet<TableId> {
        let mut tables = BTreeSet::new();
        visit_scans(&self.node, &mut |scan| {
            tables.insert(scan.table);
        });
        tables
    }

    /// Returns the unmasked personal columns that the query uses in any clause, view or subquery.
    pub fn personal_reads(&self, catalog: &Catalog) -> PersonalReads {
        let mut reads = PersonalReads::default();
        visit_scans(&self.node, &mut |scan| scan.add_personal_reads(catalog, &mut reads));
        reads
    }

    /// Returns the tables that a read snapshot must contain, including all those behind system views.
    pub fn snapshot_tables(&self) -> BTreeSet<TableId> {
        let mut tables = self.tables();
        visit_scans(&self.node, &mut |scan| {
            tables.extend(scan.view.iter().flat_map(|scan| scan.view.tables()))
        });
        tables
    }

    /// Returns the partitions that the query needs.
    pub fn partition_scope(&self, ring: &Ring) -> PartitionScope {
        let mut partition_scope = PartitionScope::None;
        visit_scans(&self.node, &mut |scan| {
            partition_scope = partition_scope.and(PartitionScope::of_scan(scan, ring))
        });
        partition_scope
    }

    /// Returns whether the query does a full scan of any partitioned table.
    pub fn has_full_scan(&self) -> bool {
        let mut has_full_scan = false;
        visit_scans(&self.node, &mut |scan| {
            has_full_scan |=
                scan.access.path == Path::FullScan && !matches!(scan.placement, Placement::Replicated);
        });
        has_full_scan
    }

    /// Returns whether the query reads partitions one at a time, as `Partitions::Sequential` requires.
    pub fn is_partitionwise(&self) -> bool {
        let mut is_found = false;
        self.node.visit(&mut |node| is_found |= matches!(node, Node::Partitionwise { .. }));
        is_found
    }

    /// Runs the query and calls `visit` for each result row.
    ///
    /// `partitions` must cover the query's partition scope and use the catalog that it was planned for.
    ///
    /// # Errors
    ///
    /// Returns the first error from evaluation, the budget or `visit`.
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
            let mut rows = explanation.rows.clone();
            if let Some(analysis) = self.analysis {
                self.analyze(analysis, &mut rows, context)?;
            }
            for data in &rows {
                visit(Row { data, slots: &[0] }, &mut context.budget)?;
            }
            return Ok(());
        }

        if let Partitions::Sequential(_) = partitions {
            context.snapshot_replicated(&self.node)?;
        }

        let mut sink = |context: &mut Context<'_>| {
            context.budget.spend(self.slots.iter().map(|slot| context.slots[*slot].steps()).sum())?;
            visit(Row { data: &context.slots, slots: &self.slots }, &mut context.budget)?;
            Ok(Flow::Continue)
        };
        self.node.run(context, &mut sink)?;
        Ok(())
    }

    /// Runs the query, discards its result and adds the measurements to the lines of its plan.
    #[cold]
    fn analyze(
        &self,
        analysis: Analysis,
        lines: &mut Vec<Vec<Datum>>,
        context: &mut Context<'_>,
    ) -> Result<()> {
        let started = context.clock.map(|clock| (clock.stopwatch_ns, (clock.stopwatch_ns)()));
        let clock = if analysis.has_timing { context.clock.copied() } else { None };
        context.profile = Some(Box::new(Profile::new(clock)));

        context.snapshot_replicated(&self.node)?;
        self.node.run(context, &mut |_| Ok(Flow::Continue))?;
        if analysis.has_summary
            && let Some((now, start)) = started
        {
            lines.push(vec![format!("Execution Time: {:.3} ms", (now() - start) as f64 / 1e6).into()]);
        }

        let mut texts = lines.iter_mut().flatten();
        visit_lines(&self.node, 0, &mut |line, _| {
            if let Some(text) = texts.next()
                && let Line::Node(node) = line
                && let Some(profile) = &context.profile
            {
                *text = format!("{text} {}", profile.describe(node)).into();
            }
        });
        Ok(())
    }

    /// Runs the query and collects its result.
    ///
    /// # Errors
    ///
    /// Fails if execution fails, or if the result exceeds `rows_max` rows or the memory limit.
    pub fn execute(
        &self,
        partitions: Partitions<'_>,
        environment: &mut Environment<'_>,
        rows_max: usize,
    ) -> Result<ResultSet> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        let bytes_max = environment.memory_bytes;
        let mut context = Context::new(self.frame, partitions, environment);

        self.run(partitions, &mut context, |row, budget| {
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
                    format!("the result has more than {size}; add WHERE or LIMIT"),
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
