//! The partitions that a statement sees, and how a query goes through one after the other. It never knows who
//! freezes them.

use super::{Cache, Context, Flow, Sink, pass};
use crate::{
    error::Result,
    plan::{Node, Placement, visit_scans},
};
use std::{collections::BTreeSet, rc::Rc};
use tollgate_schema::{
    catalog::Catalog,
    store::{Frozen, Store},
};

/// The partitions that a statement sees: one of them, or all in the order of their numbers.
#[derive(Clone, Copy)]
pub enum Partitions<'a> {
    /// Inside a transaction, with indexes.
    Stores(&'a [&'a mut Store]),
    /// Outside of any, without.
    Frozen(&'a [&'a Frozen]),
    /// The same, but each is frozen when its turn comes and let go after it, so that calls copy few pages.
    /// Only for a query that [is partitionwise](crate::Query::is_partitionwise).
    InTurn(&'a dyn Freezer),
}

/// Gives views of all partitions, each of a moment of its own.
pub trait Freezer {
    /// The one that the query was planned for. Its tables are the same in each view.
    fn catalog(&self) -> &Catalog;

    fn partitions(&self) -> usize;

    /// # Errors
    /// Whatever ends the query: the partition does not answer, or has other tables by now.
    fn freeze(&self, partition: usize) -> Result<Frozen>;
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

    /// A view of the node's replicated tables or of its others, if it has some and they are frozen in turn.
    fn view_for(self, node: &Node, partition: usize, is_replicated: bool) -> Result<Option<Rc<Frozen>>> {
        let Partitions::InTurn(freezer) = self else { return Ok(None) };
        let mut tables = BTreeSet::new();
        visit_scans(node, &mut |scan| {
            tables.extend(
                (matches!(scan.placement, Placement::Replicated) == is_replicated).then_some(scan.table),
            );
        });
        if tables.is_empty() {
            return Ok(None);
        }
        let mut view = freezer.freeze(partition)?;
        view.narrow(&tables);
        Ok(Some(Rc::new(view)))
    }
}

/// Where a query is that takes one partition after the other.
#[derive(Default)]
pub(super) struct Turn {
    pub(super) partition: Option<usize>,
    /// With [`Partitions::InTurn`]: the view of that partition, and one of replicated tables for all turns.
    pub(super) view: Option<Rc<Frozen>>,
    pub(super) replicated: Option<Rc<Frozen>>,
}

impl Context<'_> {
    /// Comes before a query with [`Partitions::InTurn`] runs.
    pub(crate) fn freeze_replicated(&mut self, query: &Node) -> Result<()> {
        self.turn.replicated = self.partitions.view_for(query, 0, true)?;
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
        context.turn.view = context.partitions.view_for(input, partition, false)?;
        context.turn.partition = Some(partition);
        let flow = input.run(context, sink);
        (context.turn.partition, context.turn.view) = (None, None);
        for cache in caches {
            if let Cache::Table(table) = std::mem::take(&mut context.caches[*cache]) {
                context.bytes -= table.bytes;
            }
        }
        pass!(flow);
    }
    Ok(Flow::More)
}
