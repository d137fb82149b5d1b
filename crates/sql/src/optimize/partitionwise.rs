//! Finds the part of a query that can run in one partition after the other: a walk, with its joins to
//! replicated tables and to those that are partitioned by the same key. Its hash tables are smaller then, and
//! it needs a frozen view of only one partition at a time. It never knows how many partitions there are.

use super::Optimizer;
use crate::{
    expression::{Expr, Slots},
    plan::{Node, Placement, visit_scans},
};

/// What is known of a node that gives the same rows when it is run for each partition.
struct Locality {
    /// The slots that hold a key of the partition, or NULL.
    keys: Slots,
    /// How many scans of partitioned rows that holds for.
    scans: usize,
    /// The caches of the hash tables that have such rows.
    caches: Vec<usize>,
}

impl Optimizer<'_> {
    /// Puts [`Node::Partitionwise`] around the part of a whole query that reads all its partitioned rows, if
    /// there is one.
    pub(crate) fn run_partitionwise(&self, query: &mut Node) {
        if !self.has_indexes {
            self.wrap(query, partitioned_scans(query));
        }
    }

    /// The node runs once; `scans` is the number of the whole query.
    fn wrap(&self, node: &mut Node, scans: usize) {
        if let Some(Locality { caches, .. }) = self.locality(node).filter(|found| found.scans == scans) {
            *node = Node::Partitionwise { input: Box::new(std::mem::replace(node, Node::unit())), caches };
        } else if let Some(first) = node.inputs_mut().into_iter().next() {
            self.wrap(first, scans);
        }
    }

    /// It looks at no subquery: one with partitioned rows leaves the count of scans short.
    fn locality(&self, node: &Node) -> Option<Locality> {
        match node {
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

    /// The right side of a join stays in the partition if it is looked up by a key of the left side.
    fn joined(&self, mut left: Locality, right: &Node) -> Option<Locality> {
        let (input, keys, probes, cache) = match right {
            Node::HashLookup { input, keys, probes, cache, .. } => (input, keys, probes, *cache),
            Node::Filter { input, .. } | Node::Project { input, .. } => return self.joined(left, input),
            _ => return None,
        };
        let right = self.locality(input)?;
        let is_among = |expr: &Expr, slots: &Slots| matches!(expr, Expr::Slot(slot) if slots.contains(slot));
        keys.iter()
            .zip(probes)
            .find(|(key, probe)| is_among(key, &right.keys) && is_among(probe, &left.keys))?;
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
