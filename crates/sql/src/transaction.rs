//! Runs statements as one read-write transaction while blocking other calls as briefly as possible.
//!
//! Full scans first run on read snapshots, outside the transaction. The transaction then rescans only the
//! pages that have changed since, so it finds the same rows as a complete scan would. The caller supplies
//! snapshots to `Transaction::prescan` and then the live stores to `Transaction::run`.

use crate::{
    BoundStatement, ChangeSize, Environment, ErrorKind, PartitionScope, Partitions, ResultSet, SqlError,
    Statement, Usage, Write,
    datum::bytes_of,
    error::Result,
    execute::{Context, scan::StoredRow, sort},
    limits::RETURNED_BYTES_MAX,
    plan::{Path, Placement},
    write::{Action, Change, FoundRow},
};
use std::collections::BTreeMap;
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    mask::PersonalReads,
    ring::Ring,
    row::RowRef,
};
use tollgate_storage::{PageNumber, ReadSnapshot, Store, tier::TableReader};

/// Extra rows collected beyond a LIMIT, to replace matches that are modified concurrently.
const SPARE_ROWS: usize = 1_000;

/// The statements of one transaction and the rows matched for them so far.
pub struct Transaction {
    statements: Vec<(BoundStatement, Vec<MatchedRows>)>,
    /// See [`Transaction::position`].
    position: usize,
    single_partition: Option<u16>,
    /// Snapshots from the latest prescan, in partition order.
    snapshots: Vec<ReadSnapshot>,
    /// The size of no changes, with the transaction's limit.
    empty_size: ChangeSize,
}

/// The result of one statement of a transaction.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The number of affected rows.
    pub count: u64,
    /// The result of a query or a RETURNING clause.
    pub rows: Option<ResultSet>,
}

/// The rows of one partition that a statement will modify, as they were when matched.
#[derive(Clone, Default)]
struct MatchedRows {
    /// The rows, each with its page unless it is on disk.
    rows: Vec<(Option<PageNumber>, FoundRow)>,
    bytes: usize,
    /// Whether more rows may match, because the search stopped after LIMIT rows plus a margin.
    is_truncated: bool,
}

impl MatchedRows {
    /// Removes the rows that may have changed since `before`.
    fn retain_unchanged(&mut self, now: TableReader<'_>, before: TableReader<'_>) {
        // A history table can have several equal rows.
        let mut deleted = BTreeMap::<_, usize>::new();
        if self.rows.iter().any(|(page, _)| page.is_none()) {
            for row in now.deleted_disk_rows(before) {
                *deleted.entry((row.fixed, row.tail)).or_default() += 1;
            }
        }

        self.rows.retain(|(page, FoundRow { change, .. })| match page {
            Some(page) => now.memory_pages().is_unchanged_since(before.memory_pages(), *page),
            None if now.is_expired_disk_row(RowRef { fixed: &change.old.fixed, tail: &change.old.tail }) => {
                false
            }
            None if deleted.is_empty() => true,
            None => match deleted.get_mut(&(change.old.fixed.clone(), change.old.tail.clone())) {
                Some(0) | None => true,
                Some(count) => {
                    *count -= 1;
                    false
                }
            },
        });
    }
}

/// The state of one statement's table scan.
struct Search<'s, 'c> {
    write: &'s Write,
    change: &'s Change,
    table: &'s TableDef,
    limit: Option<usize>,
    /// The size of the matches in the partitions that have been updated.
    size: ChangeSize,
    context: Context<'c>,
    rows_scanned: usize,
}

impl Transaction {
    /// Creates a transaction and determines the partitions that it needs.
    pub fn new(statements: Vec<impl Into<BoundStatement>>, catalog: &Catalog, ring: &Ring) -> Transaction {
        let statements =
            Vec::from_iter(statements.into_iter().map(|statement| (statement.into(), Vec::new())));
        let scopes = statements.iter().map(|(statement, _)| statement.partition_scope(catalog, ring));
        let single_partition = match scopes.fold(PartitionScope::Any, PartitionScope::and) {
            PartitionScope::One(partition) => Some(partition),
            PartitionScope::None | PartitionScope::Any => Some(0),
            PartitionScope::All => None,
        };

        let empty_size = ChangeSize::default();
        Transaction { statements, position: 0, single_partition, snapshots: Vec::new(), empty_size }
    }

    /// Lowers the limit on the size of the changes, so that they fit in `spare_bytes` of memory.
    pub fn fit_in(&mut self, spare_bytes: usize) {
        self.empty_size.fit_in(spare_bytes);
    }

    /// Returns the transaction's partition, or `None` for a multi-partition transaction.
    pub fn single_partition(&self) -> Option<u16> {
        self.single_partition
    }

    /// Returns the index of the statement that was started last. After an error, that is the failed one.
    pub fn position(&self) -> usize {
        self.position
    }

    /// Returns whether any statement has a full scan that can run on read snapshots.
    pub fn needs_prescan(&self) -> bool {
        self.statements.iter().any(|(statement, _)| prescannable_change(statement).is_some())
    }

    /// Finds the rows to modify and returns the number of rows scanned. Repeated calls scan only the pages
    /// that have changed. `snapshots` must hold the transaction's partitions in order.
    ///
    /// # Errors
    ///
    /// Fails if evaluation fails or a limit is exceeded.
    pub fn prescan(
        &mut self,
        mut snapshots: Vec<ReadSnapshot>,
        environment: &mut Environment<'_>,
    ) -> Result<usize> {
        let changes = self.statements.iter().filter_map(|(statement, _)| prescannable_change(statement));
        let tables = changes.map(|(write, _)| write.table).collect();
        for snapshot in &mut snapshots {
            snapshot.narrow(&tables);
        }

        let mut rows_scanned = 0;
        let mut bytes = 0;
        for (position, (statement, matched)) in self.statements.iter_mut().enumerate() {
            let Some((write, change)) = prescannable_change(statement) else { continue };
            self.position = position;

            let mut search =
                Search::new(write, change, self.empty_size, snapshots[0].catalog(), environment)?;
            let readers = snapshots.iter().map(|snapshot| snapshot.reader(write.table));
            search.update(matched, readers, &self.snapshots)?;
            rows_scanned += search.rows_scanned;

            // The rows of all statements stay in memory until the transaction runs.
            bytes += matched.iter().map(|found| found.bytes + size_of_val(&found.rows[..])).sum::<usize>();
            search.context.budget.hold(bytes)?;
            bytes += matched
                .iter()
                .flat_map(|found| &found.rows)
                .map(|(_, row)| bytes_of(&row.returned))
                .sum::<usize>();
            search.context.budget.report()?;
        }

        self.snapshots = snapshots;
        Ok(rows_scanned)
    }

    /// Executes the transaction and returns the result of each statement. It can run again after a
    /// rollback.
    ///
    /// # Errors
    ///
    /// Fails if a statement fails, or with `ErrorKind::Conflict` if too many prescanned rows have changed.
    /// The caller must then roll back the stores.
    pub fn run(
        &mut self,
        stores: &mut [&mut Store],
        environment: &mut Environment<'_>,
    ) -> Result<Vec<Outcome>> {
        let mut outcomes = Vec::new();
        let mut size = self.empty_size;
        let mut bytes = 0;

        for (position, (statement, matched)) in self.statements.iter().enumerate() {
            self.position = position;
            let mut rows = Vec::new();
            let mut bound = Environment {
                parameters: statement.parameters(),
                watch: &mut *environment.watch,
                ..*environment
            };
            let count = match (&**statement, prescannable_change(statement)) {
                (_, Some((write, change))) => {
                    let matched = matched.clone();
                    let search =
                        Search::new(write, change, self.empty_size, stores[0].catalog(), &mut bound)?;
                    let found = finish_search(search, matched, &self.snapshots, stores)?;
                    write.apply(found, stores, &mut size, &mut rows)?
                }
                (Statement::Write(write), _) => {
                    write.run_returning(stores, &mut bound, &mut size, &mut rows)?
                }
                (Statement::Query(query), _) => {
                    rows = query.execute(Partitions::Stores(stores), &mut bound, usize::MAX)?.rows;
                    0
                }
            };
            environment.random = bound.random;

            for store in stores.iter_mut() {
                store.release_pins();
            }

            bytes += rows.iter().map(|row| bytes_of(row)).sum::<usize>();
            if bytes > RETURNED_BYTES_MAX {
                let message = format!(
                    "a transaction that writes cannot return more than {} MiB; return fewer rows or columns",
                    RETURNED_BYTES_MAX >> 20
                );
                return Err(SqlError::new(ErrorKind::Limit, message));
            }

            // A short statement does not report its usage, but there can be many of them.
            if position % 64 == 63 {
                (environment.watch)(Usage { rows: 0, bytes })?;
            }

            let rows = statement.columns().map(|columns| ResultSet { columns: columns.to_vec(), rows });
            outcomes.push(Outcome { count, rows });
        }

        Ok(outcomes)
    }
}

impl Statement {
    /// Returns the partitions that the statement reads or writes.
    pub fn partition_scope(&self, catalog: &Catalog, ring: &Ring) -> PartitionScope {
        match self {
            Statement::Query(query) => query.partition_scope(ring),
            Statement::Write(write) => write.partition_scope(catalog, ring),
        }
    }

    /// Returns the statement if it is a write.
    pub fn as_write(&self) -> Option<&Write> {
        if let Statement::Write(write) = self { Some(write) } else { None }
    }

    /// Returns the unmasked personal columns that the statement uses in any clause, view or subquery.
    pub fn personal_reads(&self, catalog: &Catalog) -> PersonalReads {
        match self {
            Statement::Query(query) => query.personal_reads(catalog),
            Statement::Write(write) => write.personal_reads(catalog),
        }
    }

    /// Returns the result columns of a query or a RETURNING clause.
    pub fn columns(&self) -> Option<&[crate::Column]> {
        match self {
            Statement::Query(query) => Some(query.columns()),
            Statement::Write(write) => write.columns(),
        }
    }
}

/// Brings the rows that were matched in `snapshots` up to date, and returns those to modify.
fn finish_search(
    mut search: Search<'_, '_>,
    mut matched: Vec<MatchedRows>,
    snapshots: &[ReadSnapshot],
    stores: &[&mut Store],
) -> Result<Vec<FoundRow>> {
    let Search { write, change, .. } = search;
    let was_flushed = |(store, before): (&&mut Store, &ReadSnapshot)| {
        store.has_disk_rows(write.table)
            && !store.reader(write.table).is_same_generation(before.reader(write.table))
    };
    if stores.iter().zip(snapshots).any(was_flushed) {
        let message = "rows moved to disk during the table scan; retry the statement";
        return Err(SqlError::new(ErrorKind::Conflict, message));
    }

    search.update(&mut matched, stores.iter().map(|store| store.reader(write.table)), snapshots)?;

    let limit = search.limit.unwrap_or(usize::MAX);
    let is_truncated = matched.iter().any(|matched| matched.is_truncated);
    let mut rows: Vec<FoundRow> =
        matched.into_iter().flat_map(|matched| matched.rows).map(|(_, row)| row).collect();
    if is_truncated && rows.len() < limit {
        return Err(SqlError::new(
            ErrorKind::Conflict,
            "too many matching rows were modified concurrently; retry the statement",
        ));
    }

    change.keep_first(&mut rows, limit);
    search.context.budget.report()?;
    Ok(rows)
}

/// Returns the statement's `Change` if it is a full scan that evaluates each row independently.
///
/// A statement with a subquery that reads a table cannot be prescanned, because its matches depend on other
/// rows. A statement on a view cannot be prescanned either, because views have no pages to check for changes.
fn prescannable_change(statement: &Statement) -> Option<(&Write, &Change)> {
    let write = statement.as_write()?;
    let Action::Change(change) = &write.action else { return None };
    let mut scans = 0;
    write.visit_scans(&mut |_| scans += 1);

    let is_only_scan = scans == 1 && change.joined.is_none();
    let is_full_scan = change.scan.access.path == Path::FullScan;
    (is_only_scan && is_full_scan && !change.targets_view).then_some((write, change))
}

impl<'s, 'c> Search<'s, 'c> {
    fn new(
        write: &'s Write,
        change: &'s Change,
        size: ChangeSize,
        catalog: &'s Catalog,
        environment: &'c mut Environment<'_>,
    ) -> Result<Self> {
        let mut context = Context::new(write.frame, Partitions::Snapshots(&[]), environment);
        let limit = sort::count(&change.limit, &mut context)?;
        Ok(Search { write, change, table: catalog.table(write.table), limit, size, context, rows_scanned: 0 })
    }

    /// Brings the matches found in the snapshots `before` up to date with the pages in `now`. A replicated
    /// table is scanned in only one partition.
    fn update<'p>(
        &mut self,
        matched: &mut Vec<MatchedRows>,
        now: impl ExactSizeIterator<Item = TableReader<'p>>,
        before: &[ReadSnapshot],
    ) -> Result<()> {
        let is_replicated = matches!(self.change.scan.placement, Placement::Replicated);
        matched.resize_with(if is_replicated { 1 } else { now.len() }, MatchedRows::default);

        for (partition, (matched, now)) in matched.iter_mut().zip(now).enumerate() {
            let before = before.get(partition).map(|snapshot| snapshot.reader(self.write.table));
            self.update_partition(partition, matched, now, before)?;
            self.size.rows += matched.rows.len();
            self.size.bytes += matched.bytes;
        }

        if self.limit.is_none() { self.write.check(self.size, self.table) } else { Ok(()) }
    }

    fn update_partition(
        &mut self,
        partition: usize,
        matched: &mut MatchedRows,
        now: TableReader<'_>,
        before: Option<TableReader<'_>>,
    ) -> Result<()> {
        let before = before.filter(|before| now.is_same_generation(*before));
        match before {
            Some(before) => matched.retain_unchanged(now, before),
            None => *matched = MatchedRows::default(),
        }

        matched.bytes = matched.rows.iter().map(|(_, row)| row.bytes()).sum();
        let earlier = self.size;
        let limit = self.limit.unwrap_or(usize::MAX);

        // Spare rows must not make a statement fail whose own rows are within the size limit.
        let is_enough = |matched: &MatchedRows| {
            let spare_rows = (earlier.rows + matched.rows.len()).checked_sub(limit);
            let is_large = earlier.bytes + matched.bytes >= earlier.bytes_max / 4 * 3;
            self.change.order.is_empty() && spare_rows.is_some_and(|rows| rows >= SPARE_ROWS || is_large)
        };

        let pruned = self.change.scan.prune(now, &mut self.context);

        // `Err(None)` stops the scan once enough rows have matched.
        let mut visit = |page, row: RowRef<'_>| {
            self.rows_scanned += 1;
            if is_enough(matched) {
                matched.is_truncated = true;
                return Err(None);
            }

            if self.change.scan.passes(row, &mut self.context)? {
                let row = self.change.prepare_row(
                    StoredRow { partition, row, id: None },
                    self.write.returning.as_deref(),
                    self.table,
                    &mut self.context,
                )?;

                matched.bytes += row.bytes();
                matched.rows.push((page, row));
                let spare_rows = matched.rows.len().saturating_sub(limit).min(SPARE_ROWS);
                let rows = matched.rows.len() - spare_rows;
                self.write.check(ChangeSize { rows, bytes: matched.bytes, ..earlier }, self.table)?;
            }

            Ok(())
        };

        let pages_before = before.map(TableReader::memory_pages);
        let mut scan_result =
            now.memory_pages().visit_changed(pages_before, &mut |page, row| visit(Some(page), row));

        // Only a flush adds rows on disk. An updated row returns to memory.
        if before.is_none() && scan_result.is_ok() {
            scan_result = pruned.disk_rows().try_for_each(|row| visit(None, row.row()));
        }

        match scan_result {
            Err(Some(error)) => Err(error),
            Ok(()) | Err(None) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
