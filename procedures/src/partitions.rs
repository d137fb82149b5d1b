//! Sets of partitions, and the ways in which a call declares or discovers the partitions that it needs.

use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;
use std::hash::{BuildHasher, Hash};
use tollgate_schema::{catalog::TableId, ring::Ring, value::Value};
use tollgate_storage::KeyTag;

/// A set of partition numbers below 256.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionSet(u128, u128);

impl PartitionSet {
    pub const EMPTY: PartitionSet = PartitionSet(0, 0);

    /// Returns the set that contains only `partition`.
    #[inline]
    pub fn one(partition: u16) -> PartitionSet {
        match partition {
            ..128 => PartitionSet(1 << partition, 0),
            128..256 => PartitionSet(0, 1 << (partition - 128)),
            _ => panic!("partition {partition} is out of range"),
        }
    }

    /// Returns the partitions `0..count`.
    #[inline]
    pub fn all(count: u16) -> PartitionSet {
        let low_bits = |count: u16| !u128::MAX.unbounded_shl(count.into());
        PartitionSet(low_bits(count), low_bits(count.saturating_sub(128)))
    }

    #[inline]
    pub fn insert(&mut self, partition: u16) {
        *self = self.union(PartitionSet::one(partition));
    }

    #[inline]
    pub fn contains(self, partition: u16) -> bool {
        self.intersects(PartitionSet::one(partition))
    }

    #[inline]
    pub fn union(self, other: PartitionSet) -> PartitionSet {
        PartitionSet(self.0 | other.0, self.1 | other.1)
    }

    #[inline]
    pub fn difference(self, other: PartitionSet) -> PartitionSet {
        PartitionSet(self.0 & !other.0, self.1 & !other.1)
    }

    #[inline]
    pub fn intersects(self, other: PartitionSet) -> bool {
        (self.0 & other.0) | (self.1 & other.1) != 0
    }

    #[inline]
    pub fn is_subset(self, other: PartitionSet) -> bool {
        self.difference(other).is_empty()
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 | self.1 == 0
    }

    #[inline]
    pub fn len(self) -> usize {
        (self.0.count_ones() + self.1.count_ones()) as usize
    }

    /// Returns the position of `partition` in [`PartitionSet::iter`], or `None` if it is not a member.
    #[inline]
    pub fn position(self, partition: u16) -> Option<usize> {
        self.contains(partition).then(|| {
            let below = PartitionSet::all(partition);
            PartitionSet(self.0 & below.0, self.1 & below.1).len()
        })
    }

    /// Returns the members in ascending order.
    #[inline]
    pub fn iter(mut self) -> impl Iterator<Item = u16> + Clone {
        std::iter::from_fn(move || {
            let (word, first) = if self.0 != 0 { (&mut self.0, 0) } else { (&mut self.1, 128) };
            let partition = first + word.trailing_zeros() as u16;
            *word &= word.checked_sub(1)?;
            Some(partition)
        })
    }
}

impl FromIterator<u16> for PartitionSet {
    fn from_iter<I: IntoIterator<Item = u16>>(partitions: I) -> PartitionSet {
        partitions.into_iter().map(PartitionSet::one).fold(PartitionSet::EMPTY, PartitionSet::union)
    }
}

/// The keys that a call is expected to access, and their partitions.
///
/// The call locks only these partitions. Calls that share a key run in arrival order, and others may overtake
/// each other. An incomplete footprint costs a restart, but does not affect isolation.
#[derive(Clone, Debug, Default)]
pub struct Footprint {
    pub partitions: PartitionSet,
    /// The distinct hashes of the keys.
    pub keys: SmallVec<u64, 4>,
    /// Set only by policies.
    pub event: Option<RoutedEvent>,
}

/// The results of routing the event of a decision, which its transaction does not have to compute again.
#[derive(Clone, Debug, Default)]
pub struct RoutedEvent {
    /// The partition that stores the event.
    pub home: u16,
    /// The hash of the event's ID.
    pub decision_id: Option<[u8; 16]>,
    /// The rows to prefetch into the CPU cache before the transaction runs.
    pub lookups: SmallVec<Lookup, 6>,
}

/// A key that a transaction will look up.
#[derive(Clone, Copy, Debug)]
pub struct Lookup {
    pub partition: u16,
    pub table: TableId,
    pub key: KeyTag,
}

impl Footprint {
    /// Adds a partitioning key, and returns its partition. Ignores NULL and other values that have none.
    pub fn add(&mut self, ring: &Ring, key: &Value) -> Option<u16> {
        let partition = ring.partition_of_value(key)?;
        match key {
            Value::Varchar(key) => self.add_in(partition, key.as_bytes()),
            Value::Varbinary(key) => self.add_in(partition, &key[..]),
            Value::Timestamp(_) => return None,
            key => self.add_in(partition, key.as_integer()?),
        }

        Some(partition)
    }

    pub fn add_integer(&mut self, ring: &Ring, key: i64) {
        self.add_in(ring.partition_of_int(key), key);
    }

    pub fn add_bytes(&mut self, ring: &Ring, key: &[u8]) {
        self.add_in(ring.partition_of_bytes(key), key);
    }

    /// Adds a key that is stored in `partition`, regardless of its hash.
    pub fn add_in(&mut self, partition: u16, key: impl Hash) {
        self.partitions.insert(partition);
        let hash = FxBuildHasher.hash_one(key);
        if !self.keys.contains(&hash) {
            self.keys.push(hash);
        }
    }
}

/// The unwind payload of a transaction that accessed partitions that it does not hold. The engine rolls the
/// transaction back and restarts it with these partitions added.
pub struct NeedsPartitions(pub PartitionSet);

/// Unwinds with [`NeedsPartitions`], bypassing the panic hook.
#[cold]
pub fn restart_with(partitions: PartitionSet) -> ! {
    std::panic::resume_unwind(Box::new(NeedsPartitions(partitions)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_matches_sorted_list() {
        for count in 0..=256 {
            assert!(PartitionSet::all(count).iter().eq(0..count));

            let members: Vec<u16> = (0..256).rev().step_by(usize::from(count) + 1).rev().collect();
            let set: PartitionSet = members.iter().copied().collect();
            assert_eq!(set.iter().collect::<Vec<_>>(), members);

            for id in 0..256 {
                assert_eq!(set.position(id), members.binary_search(&id).ok());
            }
        }
    }
}
