//! Chunk directories, which allow binary search in long histories.
//!
//! A chunk links only to the next older one, so reaching an old row would mean traversing all newer chunks. A
//! directory lists all chunks of a key, oldest first.

use crate::chunks::{ChunkId, ChunkPages, NO_CHUNK};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;

/// Number of chunks at which a key gets a directory. The directory is dropped at half this number.
const CHUNKS_MIN: usize = 12;

pub(crate) type Directory = VecDeque<ChunkId>;

#[derive(Debug, Default)]
pub(crate) struct Directories {
    by_head: FxHashMap<u64, Directory>,
    /// The total capacity of all directories, cached for memory statistics.
    capacity: usize,
}

impl Directories {
    #[inline]
    pub(crate) fn get(&self, head: ChunkId) -> Option<&Directory> {
        self.by_head.get(&head.0)
    }

    /// Creates a directory for a key that has none, if the key has enough chunks.
    pub(crate) fn create(&mut self, pages: &ChunkPages, head: ChunkId) {
        let older = |chunk: &ChunkId| match pages.chunk(*chunk).older {
            NO_CHUNK => None,
            older => Some(older),
        };
        let chain = || std::iter::successors(Some(head), older);

        if chain().nth(CHUNKS_MIN - 1).is_some() {
            let mut directory = Directory::new();
            for chunk in chain() {
                directory.push_front(chunk);
            }
            self.put(directory);
        }
    }

    /// Applies `change` to a key's directory and stores it under its new head. Returns `false` if the key has
    /// no directory.
    #[inline]
    pub(crate) fn change(&mut self, head: ChunkId, change: impl FnOnce(&mut Directory)) -> bool {
        let Some(mut directory) = self.by_head.remove(&head.0) else { return false };
        self.capacity -= directory.capacity();
        change(&mut directory);
        self.put(directory);
        true
    }

    fn put(&mut self, directory: Directory) {
        // The gap to `CHUNKS_MIN` keeps a key near the threshold from rebuilding its directory repeatedly.
        if directory.len() > CHUNKS_MIN / 2
            && let Some(&head) = directory.back()
        {
            self.capacity += directory.capacity();
            let previous = self.by_head.insert(head.0, directory);
            debug_assert!(previous.is_none(), "a key has at most one directory");
        }
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        (self.by_head.capacity() * size_of::<(u64, Directory)>() + self.capacity * size_of::<ChunkId>())
            as u64
    }
}
