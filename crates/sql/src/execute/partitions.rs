//! A statement's data source, and the execution of a query one partition at a time.

use super::{Cache, Context, Flow, Sink, try_flow};
use crate::{
    error::Result,
    plan::{JoinKind, Node, Placement, visit_scans},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};
use tollgate_schema::catalog::{Catalog, TableId};
use tollgate_storage::{HistorySlice, ReadSnapshot, SliceCursor, Store};

/// The partitions that a statement reads: either one, or all of them ordered by ID.
#[derive(Clone, Copy)]
pub enum Partitions<'a> {
    /// Live stores inside a transaction. Indexes are available.
    Stores(&'a [&'a mut Store]),
    /// Read snapshots. Indexes are not available.
    Snapshots(&'a [&'a ReadSnapshot]),
    /// Read snapshots taken and released one at a time, with large history tables read in slices. This
    /// minimizes copy-on-write for concurrent transactions. Requires a
    /// [partitionwise](crate::Query::is_partitionwise) query.
    Sequential(&'a dyn SnapshotSource),
}

/// A source of read snapshots of all partitions, each taken at a different time.
pub trait SnapshotSource {
    /// Returns the catalog that the query was planned for. Its tables are the same in every snapshot.
    fn catalog(&self) -> &Catalog;

    fn partitions(&self) -> usize;

    /// Takes a read snapshot of a partition.
    ///
    /// # Errors
    /// Fails, ending the query, if the partition does not respond or its tables have changed.
    fn freeze(&self, partition: usize) -> Result<ReadSnapshot>;

    /// Returns the approximate number of rows per slice. A history with more rows in a partition is read in
    /// slices.
    fn slice_rows(&self) -> u64;

    /// Takes a snapshot of the history slice that starts at `cursor`.
    ///
    /// # Errors
    /// Fails, ending the query, if the partition does not respond or the scan cannot resume.
    fn freeze_slice(&self, partition: usize, cursor: SliceCursor) -> Result<HistorySlice>;
}

impl<'a> Partitions<'a> {
    pub(super) fn len(self) -> usize {
        match self {
            Partitions::Stores(stores) => stores.len(),
            Partitions::Snapshots(snapshots) => snapshots.len(),
            Partitions::Sequential(source) => source.partitions(),
        }
    }

    pub(super) fn catalog(self) -> &'a Catalog {
        match self {
            Partitions::Stores(stores) => stores[0].catalog(),
            Partitions::Snapshots(snapshots) => snapshots[0].catalog(),
            Partitions::Sequential(source) => source.catalog(),
        }
    }
}

/// Returns the replicated tables that `node` reads, or the partitioned ones if `is_replicated` is false.
fn tables(node: &Node, is_replicated: bool) -> BTreeSet<TableId> {
    let mut tables = BTreeSet::new();
    visit_scans(node, &mut |scan| {
        if matches!(scan.placement, Placement::Replicated) == is_replicated {
            tables.insert(scan.table);
        }
    });
    tables
}

/// The position of a query that reads partitions sequentially.
#[derive(Default)]
pub(super) struct PartitionCursor {
    pub(super) partition: Option<usize>,
    /// The snapshot of the current partition, used with `Partitions::Sequential`.
    pub(super) snapshot: Option<Rc<ReadSnapshot>>,
    /// A single snapshot of the replicated tables, shared by all partitions.
    pub(super) replicated: Option<Rc<ReadSnapshot>>,
    /// The histories omitted from the snapshot because they are read in slices.
    pub(super) first_slices: BTreeMap<TableId, SliceCursor>,
}

impl Context<'_> {
    /// Takes a snapshot of the replicated tables. Must be called before running a query on
    /// `Partitions::Sequential`.
    pub(crate) fn snapshot_replicated(&mut self, query: &Node) -> Result<()> {
        let tables = tables(query, true);
        if let Partitions::Sequential(source) = self.partitions
            && !tables.is_empty()
        {
            let mut snapshot = source.freeze(0)?;
            snapshot.narrow(&tables);
            self.partition_cursor.replicated = Some(Rc::new(snapshot));
        }
        Ok(())
    }

    /// Makes `partition` the current partition, taking its snapshot if necessary.
    fn enter_partition(&mut self, input: &Node, partition: usize) -> Result<()> {
        self.partition_cursor.partition = Some(partition);
        let Partitions::Sequential(source) = self.partitions else { return Ok(()) };
        let mut snapshot = source.freeze(partition)?;
        let mut tables = tables(input, false);

        // A slice can contain rows that are newer than the snapshot of the other tables. An inner join just
        // omits such rows if they have no match, but an outer join would wrongly report them as unmatched.
        // Plans with an outer join therefore do not use slices.
        let mut has_outer_join = false;
        input.visit(&mut |node| {
            has_outer_join |= matches!(node, Node::Join { kind: JoinKind::Left | JoinKind::Anti, .. });
        });

        let first_slice =
            |table: &TableId| Some((*table, snapshot.first_slice(*table, source.slice_rows())?));
        self.partition_cursor.first_slices =
            if has_outer_join { BTreeMap::new() } else { tables.iter().filter_map(first_slice).collect() };
        tables.retain(|table| !self.partition_cursor.first_slices.contains_key(table));
        snapshot.narrow(&tables);
        self.partition_cursor.snapshot = Some(Rc::new(snapshot));

        Ok(())
    }
}

/// Runs [`Node::Partitionwise`].
pub(super) fn run_partitionwise(
    input: &Node,
    caches: &[usize],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    for partition in 0..context.partitions.len() {
        context.enter_partition(input, partition)?;
        let flow = input.run(context, sink);
        context.partition_cursor.partition = None;
        context.partition_cursor.snapshot = None;

        for cache in caches {
            if let Cache::Table(table) = std::mem::take(&mut context.caches[*cache]) {
                context.budget.release(table.bytes);
            }
        }

        try_flow!(flow);
    }

    Ok(Flow::Continue)
}
