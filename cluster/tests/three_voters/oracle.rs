//! Checks of Raft's safety properties, independent of the code under test.

use std::collections::BTreeMap;

use bytes::Bytes;
use tollgate_cluster::replica::{Position, Replica};

/// A global record of the group's commits and leaders.
#[derive(Default)]
pub(crate) struct Oracle {
    /// The term and payload of every entry delivered as committed, keyed by index.
    committed: BTreeMap<u64, (u64, Bytes)>,
    leaders: BTreeMap<u64, u64>,
}

impl Oracle {
    pub(crate) fn committed_count(&self) -> usize {
        self.committed.len()
    }

    pub(crate) fn leader_count(&self) -> usize {
        self.leaders.len()
    }

    pub(crate) fn last_committed(&self) -> u64 {
        self.committed.last_key_value().map_or(0, |(&index, _)| index)
    }

    /// Checks state machine safety: a committed entry is identical on all members and never changes.
    pub(crate) fn check_commit(&mut self, position: Position, data: &Bytes) {
        let recorded = self.committed.entry(position.index).or_insert_with(|| (position.term, data.clone()));
        assert_eq!(
            (recorded.0, &recorded.1),
            (position.term, data),
            "entry {} changed after its commit",
            position.index
        );
    }

    /// Checks election safety and leader completeness: each term has one leader, which has all committed
    /// entries.
    pub(crate) fn check_leader(&mut self, replica: &Replica, term: u64) {
        let member = *self.leaders.entry(term).or_insert(replica.member());
        assert_eq!(member, replica.member(), "two leaders in term {term}");
        for (&index, &(term, _)) in self.committed.range(replica.start_index() + 1..) {
            assert_eq!(replica.term_of(index), Some(term), "the new leader lacks committed entry {index}");
        }
    }

    /// Checks log matching: if two logs have the same term at an index, they agree at all earlier indexes.
    pub(crate) fn check_log_matching(left: &Replica, right: &Replica) {
        let first = left.start_index().max(right.start_index());
        let last = left.last_index().min(right.last_index());
        let mut must_match = false;
        for index in (first..=last).rev() {
            let same = left.term_of(index) == right.term_of(index);
            assert!(same || !must_match, "entry {index} differs although a later entry matches");
            must_match |= same;
        }
    }
}
