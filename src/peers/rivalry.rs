//! Which node goes on when a node and one of its seeds have different data, as after two were founded or
//! restored. They were meant to be one cluster, so only one of them may take calls. It never knows: how a
//! seed is reached, or how calls are refused.

use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// A node that serves alone, whether it has founded a cluster or not.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Standing {
    /// When its database was made; copies have the same.
    pub(super) start_ms: i64,
    pub(super) is_founded: bool,
    /// It takes no calls, because of a seed.
    pub(super) gives_way: bool,
    pub(super) committed_index: u64,
    pub(super) name: String,
}

impl Standing {
    /// The older database goes on. Of copies, the one that was founded does, or else the one with the longer
    /// log, which is likely to have taken the calls. A log also grows without any, so one that has given way
    /// stays behind.
    pub(super) fn goes_before(&self, other: &Standing) -> bool {
        self.rank() < other.rank()
    }

    /// Whether both began with one database, and no operator has chosen between them.
    fn is_copy_of(&self, other: &Standing) -> bool {
        (self.start_ms, self.is_founded) == (other.start_ms, other.is_founded)
    }

    fn rank(&self) -> impl Ord {
        (self.start_ms, !self.is_founded, self.gives_way, Reverse(self.committed_index), &self.name)
    }
}

/// What is known of a seed with other data.
pub(super) enum Rival<'a> {
    Alone(&'a Standing),
    /// It is one of several, or of a version that tells no standing.
    Member {
        cluster_start_ms: i64,
    },
}

/// How this node stands to such a seed, the mildest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rivalry {
    Ahead,
    BehindCopy,
    BehindOlder,
}

impl Rivalry {
    /// `own`: `None` if this node has other members. Those never give way.
    pub(super) fn between(own: Option<&Standing>, rival: Rival<'_>) -> Rivalry {
        match (own, rival) {
            (Some(own), Rival::Alone(other)) if other.goes_before(own) => {
                if other.is_copy_of(own) {
                    Rivalry::BehindCopy
                } else {
                    Rivalry::BehindOlder
                }
            }
            // A copy of a cluster's data is as old as that. It counts once somebody has founded it anew.
            (Some(own), Rival::Member { cluster_start_ms })
                if cluster_start_ms < own.start_ms || cluster_start_ms == own.start_ms && !own.is_founded =>
            {
                Rivalry::BehindOlder
            }
            _ => Rivalry::Ahead,
        }
    }

    /// For the log and for `tollgate cluster status`.
    pub(super) fn warning(self, seed: &str) -> String {
        match self {
            Rivalry::Ahead => format!(
                "the seed {seed} serves alone or belongs to another cluster, with other data: only a node \
                 with an empty directory joins"
            ),
            Rivalry::BehindCopy => format!(
                "the seed {seed} serves from a copy of the same data, and goes before this node. This one \
                 may have decisions that no other has: back it up, stop it, and start it with an empty \
                 directory to join the node that takes calls"
            ),
            Rivalry::BehindOlder => format!(
                "the seed {seed} belongs to another cluster, which is older: stop this node, and start it \
                 with an empty directory to join that one. If this node has the data that counts, correct \
                 cluster.seeds"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(name: &str, committed_index: u64, gives_way: bool) -> Standing {
        Standing { start_ms: 5, is_founded: false, gives_way, committed_index, name: name.to_string() }
    }

    #[test]
    fn of_two_nodes_alone_exactly_one_goes_on() {
        for (first, second, of_second) in [
            (copy("b", 9, false), copy("a", 8, false), Rivalry::BehindCopy),
            (copy("a", 9, false), copy("b", 9, false), Rivalry::BehindCopy),
            (copy("b", 1, false), copy("a", 9, true), Rivalry::BehindCopy),
            (copy("b", 9, true), copy("a", 8, true), Rivalry::BehindCopy),
            (Standing { is_founded: true, ..copy("b", 1, true) }, copy("a", 9, false), Rivalry::BehindOlder),
            (
                Standing { start_ms: 4, ..copy("b", 1, true) },
                Standing { is_founded: true, ..copy("a", 9, false) },
                Rivalry::BehindOlder,
            ),
        ] {
            assert_eq!(Rivalry::between(Some(&first), Rival::Alone(&second)), Rivalry::Ahead, "{first:?}");
            assert_eq!(Rivalry::between(Some(&second), Rival::Alone(&first)), of_second, "{second:?}");
        }
    }
}
