//! An in-memory disk tier with fault injection, for tests and the simulator.

use super::{Direction, DiskCursor, DiskError, DiskView, DiskWriter, Entry, Put, cache::lock};
use std::{
    collections::{BTreeMap, btree_map},
    ops::Bound,
    sync::{Arc, Mutex},
};

type Entries = Arc<BTreeMap<Vec<u8>, Vec<u8>>>;

/// A key-value store in memory. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct MemoryDisk(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    entries: Entries,
    fails_reads: bool,
    fails_writes: bool,
    reads: u64,
}

impl MemoryDisk {
    /// Creates an independent store from the result of [`MemoryDisk::entries`].
    pub fn from_entries(entries: Entries) -> MemoryDisk {
        MemoryDisk(Arc::new(Mutex::new(State { entries, ..State::default() })))
    }

    /// Returns the current contents.
    pub fn entries(&self) -> Entries {
        lock(&self.0).entries.clone()
    }

    /// Sets whether reads fail, including those of existing views.
    pub fn fail_reads(&self, fails: bool) {
        lock(&self.0).fails_reads = fails;
    }

    /// Sets whether writes fail.
    pub fn fail_writes(&self, fails: bool) {
        lock(&self.0).fails_writes = fails;
    }

    /// Returns the number of lookups and cursor steps so far.
    pub fn reads(&self) -> u64 {
        lock(&self.0).reads
    }

    fn count_read(&self) -> Result<(), DiskError> {
        let mut state = lock(&self.0);
        state.reads += 1;
        if state.fails_reads { Err(DiskError("injected read failure".into())) } else { Ok(()) }
    }
}

impl DiskWriter for MemoryDisk {
    fn view(&mut self) -> Result<Arc<dyn DiskView>, DiskError> {
        Ok(Arc::new(View { disk: self.clone(), entries: self.entries() }))
    }

    fn write(&mut self, fill: &mut dyn FnMut(Put<'_>) -> Result<(), DiskError>) -> Result<(), DiskError> {
        // Work on a copy, so that a failed batch changes nothing and existing views stay as they are.
        let mut entries = self.entries();
        let mut last = Vec::new();
        fill(&mut |key, value| {
            assert!(*key > *last, "the keys of a batch must be strictly ascending");
            assert!(key.len() <= usize::from(u16::MAX), "key of {} bytes is too long", key.len());

            key.clone_into(&mut last);
            match value {
                Some(value) => Arc::make_mut(&mut entries).insert(key.to_vec(), value.to_vec()),
                None => Arc::make_mut(&mut entries).remove(key),
            };

            Ok(())
        })?;

        let mut state = lock(&self.0);
        if state.fails_writes {
            return Err(DiskError("injected write failure".into()));
        }

        state.entries = entries;
        Ok(())
    }
}

#[derive(Debug)]
struct View {
    disk: MemoryDisk,
    entries: Entries,
}

impl DiskView for View {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.disk.count_read()?;
        Ok(self.entries.get(key).cloned())
    }

    fn range(&self, from: &[u8], to: &[u8], direction: Direction) -> Box<dyn DiskCursor + '_> {
        let entries = self.entries.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
        Box::new(Cursor { disk: &self.disk, entries, direction })
    }

    fn may_contain(&self, key: &[u8]) -> bool {
        self.entries.contains_key(key)
    }
}

struct Cursor<'a> {
    disk: &'a MemoryDisk,
    entries: btree_map::Range<'a, Vec<u8>, Vec<u8>>,
    direction: Direction,
}

impl DiskCursor for Cursor<'_> {
    fn next(&mut self) -> Result<Option<Entry<'_>>, DiskError> {
        self.disk.count_read()?;
        let entry = match self.direction {
            Direction::Forward => self.entries.next(),
            Direction::Backward => self.entries.next_back(),
        };
        Ok(entry.map(|(key, value)| (&key[..], &value[..])))
    }
}
