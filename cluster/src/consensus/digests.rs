//! Replica divergence detection.
//!
//! Every member broadcasts the digest of a partition at a log index chosen by the leader. A member stops if a
//! quorum agrees on a digest that differs from its own.

use std::collections::BTreeMap;

use super::{Consensus, Digest, Frame, InvalidReplica};

#[derive(Default)]
pub(super) struct Digests {
    /// The latest digest, keyed by partition and member ID.
    last: BTreeMap<(u8, u64), Digest>,
    /// The highest log index at which this node's digest matched that of a quorum.
    pub(super) confirmed_index: u64,
}

impl Consensus {
    /// Broadcasts a digest of this node's rows and compares it with those of the other members.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidReplica::Differs`] if a quorum agrees on a different digest.
    pub fn publish_digest(&mut self, digest: Digest) -> Result<(), InvalidReplica> {
        self.broadcast(&Frame::Digest(digest.clone()));
        self.compare(self.replica.member(), digest)
    }

    pub(super) fn compare(&mut self, from: u64, digest: Digest) -> Result<(), InvalidReplica> {
        let Digest { partition, index, .. } = digest;
        let Digests { last, confirmed_index } = &mut self.digests;
        last.insert((partition, from), digest);

        // Digests arrive in any order, so each arrival repeats the comparison with those at the same index.
        let digest_of = |member: u64| last.get(&(partition, member)).filter(|digest| digest.index == index);
        let voters = &self.replica.members().voters;
        let voter_digests = || voters.iter().filter_map(|&voter| digest_of(voter));
        let agreed = voter_digests()
            .find(|&digest| voter_digests().filter(|&other| other == digest).count() > voters.len() / 2);
        let Some(local) = digest_of(self.replica.member()) else { return Ok(()) };
        let Some(agreed) = agreed else { return Ok(()) };

        // Search both lists, because a table may be missing from either replica.
        let mut tables = local.tables.iter().chain(&agreed.tables);
        let mismatch = tables.find(|table| local.tables.contains(table) != agreed.tables.contains(table));
        if let Some((table, _)) = mismatch {
            return Err(InvalidReplica::Differs { partition, index, table: table.clone() });
        }

        *confirmed_index = index.max(*confirmed_index);
        Ok(())
    }
}
