//! The partitions that a statement sees, and how a query goes through one after the other. It never knows who
//! freezes them.

use super::{Cache, Context, Flow, Sink, pass};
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

/// The partitions that a statement sees: one of them, or all in the order of their numbers.
#[derive(Clone, Copy)]
pub enum Partitions<'a> {
    /// Inside a transaction, with indexes.
    Stores(&'a [&'a mut Store]),
    /// Outside of any, without.
    Frozen(&'a [&'a ReadSnapshot]),
    /// The same, but each is frozen when its turn comes and let go after it, and a long history slice by
    /// slice, so that calls copy few pages. Only for a query that
    /// [is partitionwise](crate::Query::is_partitionwise).
    InTurn(&'a dyn SnapshotSource),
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

    /// Takes a snapshot of the history slice that starts at `place`.
    ///
    /// # Errors
    /// Fails, ending the query, if the partition does not respond or the scan cannot resume.
    fn freeze_slice(&self, partition: usize, place: SliceCursor) -> Result<HistorySlice>;
}

impl<'a> Partitions<'a> {
    pub(super) fn len(self) -> usize {
        match self {
            Partitions::Stores(stores) => stores.len(),
            Partitions::Frozen(views) => views.len(),
            Partitions::InTurn(freezer) => freezer.partitions(),
        }
    }

    pub(super) fn catalog(self) -> &'a Catalog {
        match self {
            Partitions::Stores(stores) => stores[0].catalog(),
            Partitions::Frozen(views) => views[0].catalog(),
            Partitions::InTurn(freezer) => freezer.catalog(),
        }
    }
}

/// The node's replicated tables, or its others.
fn tables(node: &Node, is_replicated: bool) -> BTreeSet<TableId> {
    let mut tables = BTreeSet::new();
    visit_scans(node, &mut |scan| {
        tables
            .extend((matches!(scan.placement, Placement::Replicated) == is_replicated).then_some(scan.table));
    });
    tables
}

/// The position of a query that reads partitions sequentially.
#[derive(Default)]
pub(super) struct PartitionCursor {
    pub(super) partition: Option<usize>,
    /// With [`Partitions::InTurn`], the snapshot of the current partition. `replicated` is a single snapshot
    /// of the replicated tables, used for all partitions.
    pub(super) view: Option<Rc<ReadSnapshot>>,
    pub(super) replicated: Option<Rc<ReadSnapshot>>,
    /// The histories omitted from the snapshot because they are read in slices.
    pub(super) first_slices: BTreeMap<TableId, SliceCursor>,
}

impl Context<'_> {
    /// Comes before a query with [`Partitions::InTurn`] runs.
    pub(crate) fn freeze_replicated(&mut self, query: &Node) -> Result<()> {
        let tables = tables(query, true);
        if let (Partitions::InTurn(freezer), false) = (self.partitions, tables.is_empty()) {
            let mut view = freezer.freeze(0)?;
            view.narrow(&tables);
            self.turn.replicated = Some(Rc::new(view));
        }
        Ok(())
    }

    /// Makes it the turn of a partition.
    fn begin_turn(&mut self, input: &Node, partition: usize) -> Result<()> {
        self.turn.partition = Some(partition);
        let Partitions::InTurn(freezer) = self.partitions else { return Ok(()) };
        let (mut view, mut tables) = (freezer.freeze(partition)?, tables(input, false));
        // A slice has rows that are newer than the view. An outer join would take them for rows without a
        // partner; an inner join only leaves them out.
        let mut has_outer_join = false;
        input.visit(&mut |node| {
            has_outer_join |= matches!(node, Node::Join { kind, .. } if *kind != JoinKind::Inner);
        });
        let first_slice = |table: &TableId| Some((*table, view.first_slice(*table, freezer.slice_rows())?));
        self.turn.first_slices = tables.iter().filter(|_| !has_outer_join).filter_map(first_slice).collect();
        tables.retain(|table| !self.turn.first_slices.contains_key(table));
        view.narrow(&tables);
        self.turn.view = Some(Rc::new(view));
        Ok(())
    }
}

/// Runs [`Node::Partitionwise`].
pub(super) fn in_turn(
    input: &Node,
    caches: &[usize],
    context: &mut Context<'_>,
    sink: Sink<'_>,
) -> Result<Flow> {
    for partition in 0..context.partitions.len() {
        context.begin_turn(input, partition)?;
        let flow = input.run(context, sink);
        (context.turn.partition, context.turn.view) = (None, None);
        for cache in caches {
            if let Cache::Table(table) = std::mem::take(&mut context.caches[*cache]) {
                context.budget.release(table.bytes);
            }
        }
        pass!(flow);
    }
    Ok(Flow::More)
}
