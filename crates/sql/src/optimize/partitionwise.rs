//! Finds the part of a query that can run one partition at a time: a full scan and its joins to replicated or
//! co-partitioned tables. This makes hash tables smaller and needs only one read snapshot at a time.

use super::Optimizer;
use crate::{
    expression::{Expr, Slots},
    plan::{Node, Placement, visit_scans},
};

/// Properties of a subplan that can run on each partition independently.
struct Locality {
    /// Slots that hold either NULL or a key of the current partition.
    keys: Slots,
    /// Number of partitioned scans in the subplan.
    scans: usize,
    /// Caches of the hash tables that hold partitioned rows.
    caches: Vec<usize>,
}

impl Optimizer<'_> {
    /// Wraps a subplan in [`Node::Partitionwise`] if it can run per partition and contains all of the query's
    /// partitioned scans.
    pub(crate) fn run_partitionwise(&self, query: &mut Node) {
        if !self.has_indexes {
            self.wrap(query, partitioned_scans(query));
        }
    }

    /// Wraps the topmost eligible subplan. The search descends only into the first input of each node,
    /// because that input runs only once. `scans` is the number of partitioned scans in the whole query.
    fn wrap(&self, node: &mut Node, scans: usize) {
        if let Some(Locality { caches, .. }) = self.locality(node).filter(|found| found.scans == scans) {
            *node = Node::Partitionwise { input: Box::new(std::mem::replace(node, Node::unit())), caches };
        } else if let Some(first) = node.inputs_mut().into_iter().next() {
            self.wrap(first, scans);
        }
    }

    /// Returns `None` if `node` cannot run per partition. Scans in subqueries are not counted, so `wrap`
    /// rejects a plan whose subqueries read partitioned tables.
    fn locality(&self, node: &Node) -> Option<Locality> {
        match node {
            Node::Scan(scan) if scan.view.is_some() => None,
            Node::Scan(scan) if matches!(scan.placement, Placement::All) && !scan.hides_order => {
                let column = self.catalog.table(scan.table).partition_column;
                let key = column.map(|column| scan.first + column);
                Some(Locality { keys: key.into_iter().collect(), scans: 1, caches: Vec::new() })
            }
            Node::Filter { input, .. } | Node::Project { input, .. } => self.locality(input),
            Node::Join { left, right, .. } if partitioned_scans(right) == 0 => self.locality(left),
            Node::Join { left, right, .. } => self.joined(self.locality(left)?, right),
            _ => None,
        }
    }

    /// Extends `left` with the right side of a join, provided that the two are joined on their partition
    /// keys.
    fn joined(&self, mut left: Locality, right: &Node) -> Option<Locality> {
        let (input, keys, probes, cache) = match right {
            Node::HashLookup { input, keys, probes, cache, .. } => (input, keys, probes, *cache),
            Node::Filter { input, .. } | Node::Project { input, .. } => return self.joined(left, input),
            _ => return None,
        };

        let right = self.locality(input)?;
        let is_among = |expr: &Expr, slots: &Slots| matches!(expr, Expr::Slot(slot) if slots.contains(slot));
        if !keys
            .iter()
            .zip(probes)
            .any(|(key, probe)| is_among(key, &right.keys) && is_among(probe, &left.keys))
        {
            return None;
        }

        left.keys.extend(right.keys);
        left.scans += right.scans;
        left.caches.extend(right.caches.into_iter().chain([cache]));

        Some(left)
    }
}

fn partitioned_scans(node: &Node) -> usize {
    let mut scans = 0;
    visit_scans(node, &mut |scan| scans += usize::from(!matches!(scan.placement, Placement::Replicated)));
    scans
}
