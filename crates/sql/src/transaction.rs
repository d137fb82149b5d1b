//! Statements that write, as one transaction that holds up other calls as little as it can. Rows that no key
//! leads to are looked for in frozen views first; the transaction itself looks only at the pages that have
//! changed since, and so changes exactly the rows that it would have found itself. A state machine: the views
//! come in, and then the stores. It never knows where either comes from.

use crate::{
    ChangeSize, Environment, ErrorKind, PartitionScope, Partitions, SqlError, Write,
    error::Result,
    execute::{Context, scan::StoredRow, sort},
    plan::{Path, Placement},
    write::{Action, Change, FoundRow},
};
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    ring::Ring,
};
use tollgate_storage::{PageNumber, ReadSnapshot, Store, TablePages};

/// Rows beyond a LIMIT that are kept in place of those that others change meanwhile.
const SPARE_ROWS: usize = 1_000;

/// The statements of one transaction, with the rows that were found for them so far.
pub struct Transaction {
    statements: Vec<(Write, Vec<MatchedRows>)>,
    home: Option<u16>,
    /// Of the partitions that it runs in, in their order, when rows were last looked for.
    views: Vec<ReadSnapshot>,
}

/// The rows of one partition that a statement will modify, as they were when matched.
#[derive(Default)]
struct MatchedRows {
    rows: Vec<(PageNumber, FoundRow)>,
    bytes: usize,
    /// Whether more rows may match, because the search stopped after LIMIT rows plus a margin.
    is_cut: bool,
}

/// A walk over one table for one statement.
struct Search<'s, 'c> {
    write: &'s Write,
    change: &'s Change,
    table: &'s TableDef,
    limit: Option<usize>,
    context: Context<'c>,
    /// How many rows it has looked at.
    looks: usize,
}

impl Transaction {
    pub fn new(writes: Vec<Write>, catalog: &Catalog, ring: &Ring) -> Transaction {
        let home = match writes
            .iter()
            .map(|write| write.reach(catalog, ring))
            .fold(PartitionScope::Any, PartitionScope::and)
        {
            PartitionScope::One(partition) => Some(partition),
            PartitionScope::None | PartitionScope::Any => Some(0),
            PartitionScope::All => None,
        };
        Transaction {
            statements: writes.into_iter().map(|write| (write, Vec::new())).collect(),
            home,
            views: Vec::new(),
        }
    }

    /// The only partition that it runs in. `None`: it runs in all.
    pub fn home(&self) -> Option<u16> {
        self.home
    }

    /// Whether there are rows to be looked for in frozen views.
    pub fn wants_views(&self) -> bool {
        self.statements.iter().any(|(write, _)| walk_of(write).is_some())
    }

    /// Looks for the rows to change, but only where something has changed since the last time. `views` are of
    /// the partitions that it runs in, in their order. Answers how many rows it looked at.
    pub fn look(&mut self, views: Vec<ReadSnapshot>, environment: &mut Environment<'_>) -> Result<usize> {
        let (mut looks, mut bytes) = (0, 0);
        for (write, findings) in &mut self.statements {
            let Some(change) = walk_of(write) else { continue };
            let mut search = Search::new(write, change, views[0].catalog(), environment)?;
            search.update(findings, views.iter().map(|view| view.pages(write.table)), &self.views)?;
            looks += search.looks;
            // The rows of all statements stay in memory until the transaction runs.
            bytes += findings.iter().map(|found| found.bytes + size_of_val(&found.rows[..])).sum::<usize>();
            search.context.budget.hold(bytes)?;
        }
        self.views = views;
        Ok(looks)
    }

    /// Carries it out, once, and answers how many rows each statement changed. After an error the stores have
    /// to be rolled back.
    pub fn run(&mut self, stores: &mut [&mut Store], environment: &mut Environment<'_>) -> Result<Vec<u64>> {
        let (mut counts, mut size) = (Vec::new(), ChangeSize::default());
        for (write, findings) in &mut self.statements {
            let Some(change) = walk_of(write) else {
                counts.push(write.run(stores, environment, &mut size)?);
                continue;
            };
            let mut search = Search::new(write, change, stores[0].catalog(), environment)?;
            search.update(findings, stores.iter().map(|store| store.pages(write.table)), &self.views)?;
            let (limit, is_cut) =
                (search.limit.unwrap_or(usize::MAX), findings.iter().any(|findings| findings.is_cut));
            let mut rows: Vec<FoundRow> =
                findings.drain(..).flat_map(|findings| findings.rows).map(|(_, row)| row).collect();
            if is_cut && rows.len() < limit {
                return Err(SqlError::new(
                    ErrorKind::Conflict,
                    "others changed too many of the rows meanwhile; please try again",
                ));
            }
            change.keep_first(&mut rows, limit);
            counts.push(write.apply(rows, stores, &mut size)?);
        }
        Ok(counts)
    }
}

/// The change of a statement that looks at every row, each by itself. With a subquery, what becomes of a row
/// depends on others, so all has to be done inside the transaction. So it is for a view, which has no pages
/// to compare.
fn walk_of(write: &Write) -> Option<&Change> {
    let Action::Change(change) = &write.action else { return None };
    let mut scans = 0;
    write.visit_scans(&mut |_| scans += 1);
    (change.scan.access.path == Path::Walk && scans == 1 && !change.is_of_view).then_some(change)
}

impl<'s, 'c> Search<'s, 'c> {
    fn new(
        write: &'s Write,
        change: &'s Change,
        catalog: &'s Catalog,
        environment: &'c mut Environment<'_>,
    ) -> Result<Self> {
        let mut context = Context::new(write.frame, Partitions::Frozen(&[]), environment);
        let limit = sort::count(&change.limit, &mut context)?;
        Ok(Search { write, change, table: catalog.table(write.table), limit, context, looks: 0 })
    }

    /// Brings what was found in the views `before` (nothing, without those) up to the rows as they are `now`.
    /// Every partition has all rows of a replicated table, so those are looked for in one.
    fn update<'p>(
        &mut self,
        findings: &mut Vec<MatchedRows>,
        now: impl ExactSizeIterator<Item = TablePages<'p>>,
        before: &[ReadSnapshot],
    ) -> Result<()> {
        let is_replicated = matches!(self.change.scan.placement, Placement::Replicated);
        findings.resize_with(if is_replicated { 1 } else { now.len() }, MatchedRows::default);
        let mut size = ChangeSize::default();
        for (partition, (findings, now)) in findings.iter_mut().zip(now).enumerate() {
            self.update_partition(
                partition,
                findings,
                now,
                before.get(partition).map(|view| view.pages(self.write.table)),
            )?;
            (size.rows, size.bytes) = (size.rows + findings.rows.len(), size.bytes + findings.bytes);
        }
        if self.limit.is_none() { self.write.check(size, self.table) } else { Ok(()) }
    }

    fn update_partition(
        &mut self,
        partition: usize,
        findings: &mut MatchedRows,
        now: TablePages<'_>,
        before: Option<TablePages<'_>>,
    ) -> Result<()> {
        findings.rows.retain(|(page, _)| before.is_some_and(|before| now.is_as_before(before, *page)));
        findings.bytes = findings.rows.iter().map(|(_, row)| row.bytes()).sum();
        let enough = self
            .limit
            .filter(|_| self.change.order.is_empty())
            .map_or(usize::MAX, |limit| limit.saturating_add(SPARE_ROWS));
        // The walk ends with `None` when there are enough.
        let walked = now.visit_changed(before, &mut |page, row| {
            self.looks += 1;
            if findings.rows.len() >= enough {
                findings.is_cut = true;
                return Err(None);
            }
            if self.change.scan.passes(row, &mut self.context)? {
                let row = self.change.of_row(
                    StoredRow { partition, row, id: None },
                    self.table,
                    &mut self.context,
                )?;
                findings.bytes += row.bytes();
                findings.rows.push((page, row));
                let rows = findings.rows.len().saturating_sub(SPARE_ROWS);
                self.write.check(ChangeSize { rows, bytes: findings.bytes }, self.table)?;
            }
            Ok(())
        });
        walked.err().flatten().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests;
