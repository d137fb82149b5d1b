//! An in-memory disk tier with fault injection, for tests and the simulator.

use super::{Batch, DiskCursor, DiskError, DiskTree, DiskWriter, Entry, Scan, cache::lock, time_of_key};
use std::{
    any::Any,
    collections::BTreeMap,
    ops::{Bound, RangeInclusive},
    sync::{Arc, Mutex},
};

/// The prefix length and the value of each key.
type Entries = BTreeMap<Arc<[u8]>, (usize, Arc<[u8]>)>;

/// A creator of trees in memory. Clones share their faults and counters.
#[derive(Clone, Debug, Default)]
pub struct MemoryDisk(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    fails_reads: bool,
    fails_writes: bool,
    reads: u64,
    probes: u64,
}

impl MemoryDisk {
    /// Serializes a tree.
    ///
    /// # Panics
    ///
    /// Panics unless a `MemoryDisk` created the tree.
    pub fn encode(tree: &dyn DiskTree) -> Vec<u8> {
        let mut bytes = Vec::new();

        for (key, (prefix_len, value)) in entries_of(tree) {
            for field in [&key[..*prefix_len], &key[*prefix_len..], value] {
                bytes.extend((field.len() as u32).to_le_bytes());
                bytes.extend(field);
            }
        }

        bytes
    }

    /// Restores a tree from the result of [`MemoryDisk::encode`], up to the first malformed entry.
    pub fn decode(&self, mut bytes: &[u8]) -> Arc<dyn DiskTree> {
        let mut field = || {
            let len = u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?);
            bytes.split_off(..len as usize)
        };
        let entry = || {
            let prefix = field()?;
            let rest = field().filter(|rest| rest.len() >= super::TIME_BYTES)?;
            Some(([prefix, rest].concat().into(), (prefix.len(), field()?.into())))
        };

        Arc::new(Tree { disk: self.clone(), entries: std::iter::from_fn(entry).collect() })
    }

    /// Sets whether reads fail, including those of existing trees.
    pub fn fail_reads(&self, fails: bool) {
        lock(&self.0).fails_reads = fails;
    }

    /// Sets whether writes fail.
    pub fn fail_writes(&self, fails: bool) {
        lock(&self.0).fails_writes = fails;
    }

    /// Returns the number of filter probes so far.
    pub fn probes(&self) -> u64 {
        lock(&self.0).probes
    }

    /// Returns the number of cursor steps so far.
    pub fn reads(&self) -> u64 {
        lock(&self.0).reads
    }
}

fn entries_of(tree: &dyn DiskTree) -> &Entries {
    let tree: &dyn Any = tree;
    &tree.downcast_ref::<Tree>().expect("the tree is in memory").entries
}

impl DiskWriter for MemoryDisk {
    fn write(
        &mut self,
        base: Option<&Arc<dyn DiskTree>>,
        cutoff: i64,
        batch: &Batch,
    ) -> Result<Arc<dyn DiskTree>, DiskError> {
        assert!(batch.iter().is_sorted_by(|left, right| left.key < right.key), "the batch is not sorted");
        if lock(&self.0).fails_writes {
            return Err(DiskError("injected write failure".into()));
        }

        let mut entries = base.map(|base| entries_of(&**base).clone()).unwrap_or_default();
        entries.retain(|key, _| time_of_key(key) >= cutoff);

        for change in batch.iter() {
            match change.value {
                Some(value) => entries.insert(change.key.into(), (change.prefix_len, value.into())),
                None => entries.remove(change.key),
            };
        }

        Ok(Arc::new(Tree { disk: self.clone(), entries }))
    }
}

#[derive(Debug)]
struct Tree {
    disk: MemoryDisk,
    entries: Entries,
}

impl DiskTree for Tree {
    fn scan(&self, scan: &Scan<'_>) -> Box<dyn DiskCursor + '_> {
        let bounds = (Bound::Included(scan.from), scan.to.map_or(Bound::Unbounded, Bound::Excluded));
        let prefix = scan.prefix.map(<[u8]>::to_vec);
        let times = scan.times.clone();

        let entries = self.entries.range::<[u8], _>(bounds).filter(move |(key, (prefix_len, _))| {
            times.contains(&time_of_key(key))
                && prefix.as_ref().is_none_or(|prefix| *prefix == key[..*prefix_len])
        });
        let entries = entries.map(|(key, (_, value))| (&key[..], &value[..]));
        Box::new(Cursor { disk: &self.disk, entries: Box::new(scan.direction.apply(entries)) })
    }

    fn has_corrupt_file(&self) -> bool {
        lock(&self.disk.0).fails_reads
    }

    fn may_contain(&self, prefix: &[u8], times: &RangeInclusive<i64>) -> bool {
        lock(&self.disk.0).probes += 1;

        let later = self.entries.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        later
            .take_while(|(key, _)| key.starts_with(prefix))
            .any(|(key, (prefix_len, _))| *prefix_len == prefix.len() && times.contains(&time_of_key(key)))
    }
}

struct Cursor<'a> {
    disk: &'a MemoryDisk,
    entries: Box<dyn Iterator<Item = Entry<'a>> + 'a>,
}

impl DiskCursor for Cursor<'_> {
    fn next(&mut self) -> Result<Option<Entry<'_>>, DiskError> {
        let mut state = lock(&self.disk.0);
        state.reads += 1;

        if state.fails_reads {
            Err(DiskError("injected read failure".into()))
        } else {
            Ok(self.entries.next())
        }
    }
}
