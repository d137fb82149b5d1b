//! The chunks of long histories, listed oldest first. A chunk only names the one before it, so without a list
//! the way to a row of last month leads through all later ones. Knows nothing of keys and times.

use crate::chunks::{ChunkId, ChunkPages, NO_CHUNK};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;

/// A key gets a directory with so many chunks, and loses it with half as many.
const CHUNKS_MIN: usize = 12;

pub(crate) type Directory = VecDeque<ChunkId>;

#[derive(Debug, Default)]
pub(crate) struct Directories {
    by_head: FxHashMap<u64, Directory>,
    /// The capacity of all directories together, so that measuring memory need not visit them.
    capacity: usize,
}

impl Directories {
    #[inline]
    pub(crate) fn get(&self, head: ChunkId) -> Option<&Directory> {
        self.by_head.get(&head.0)
    }

    /// Lists the chunks of a key that has no directory, if there are enough of them.
    pub(crate) fn create(&mut self, pages: &ChunkPages, head: ChunkId) {
        let older = |chunk: &ChunkId| Some(pages.chunk(*chunk).older).filter(|older| *older != NO_CHUNK);
        let chain = || std::iter::successors(Some(head), older);
        if chain().nth(CHUNKS_MIN - 1).is_some() {
            let mut directory = Directory::new();
            chain().for_each(|chunk| directory.push_front(chunk));
            self.put(directory);
        }
    }

    /// Changes the directory of a key, whose head may be another afterwards. Whether it had one.
    #[inline]
    pub(crate) fn change(&mut self, head: ChunkId, change: impl FnOnce(&mut Directory)) -> bool {
        let Some(mut directory) = self.by_head.remove(&head.0) else { return false };
        self.capacity -= directory.capacity();
        change(&mut directory);
        self.put(directory);
        true
    }

    fn put(&mut self, directory: Directory) {
        if let Some(&head) = directory.back().filter(|_| directory.len() > CHUNKS_MIN / 2) {
            self.capacity += directory.capacity();
            self.by_head.insert(head.0, directory);
        }
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        (self.by_head.capacity() * size_of::<(u64, Directory)>() + self.capacity * size_of::<ChunkId>())
            as u64
    }
}
