//! Whether the copies are equal. Every member tells all others the digest of a partition at a position that
//! the leader named; a member that finds a majority against it gives up.

use std::collections::BTreeMap;

use super::{Consensus, Digest, Frame, InvalidReplica};

#[derive(Default)]
pub(super) struct Digests {
    /// The last one of each partition and member.
    last: BTreeMap<(u8, u64), Digest>,
    /// The last position at which a majority had the same rows as this node.
    pub(super) confirmed_index: u64,
}

impl Consensus {
    /// Takes a digest of this node's own rows.
    pub fn publish_digest(&mut self, digest: Digest) -> Result<(), InvalidReplica> {
        self.broadcast(&Frame::Digest(digest.clone()));
        self.compare(self.replica.member(), digest)
    }

    pub(super) fn compare(&mut self, from: u64, digest: Digest) -> Result<(), InvalidReplica> {
        let Digest { partition, index, .. } = digest;
        let Digests { last, confirmed_index } = &mut self.digests;
        last.insert((partition, from), digest);
        let of = |member: u64| last.get(&(partition, member)).filter(|digest| digest.index == index);
        let voters = &self.replica.members().voters;
        let all = || voters.iter().filter_map(|&voter| of(voter));
        let agreed = all().find(|&digest| all().filter(|&other| other == digest).count() > voters.len() / 2);
        let (Some(own), Some(agreed)) = (of(self.replica.member()), agreed) else { return Ok(()) };
        let mut tables = own.tables.iter().chain(&agreed.tables);
        if let Some((table, _)) =
            tables.find(|table| own.tables.contains(table) != agreed.tables.contains(table))
        {
            return Err(InvalidReplica::Differs { partition, index, table: table.clone() });
        }
        *confirmed_index = index.max(*confirmed_index);
        Ok(())
    }
}
