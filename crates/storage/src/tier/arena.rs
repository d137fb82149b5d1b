//! An append-only arena, which lets reads return references to disk rows through a shared reference.

use std::sync::{
    OnceLock,
    atomic::{AtomicUsize, Ordering},
};

/// The number of slots in the first block. Each further block is twice as large as the previous one.
const FIRST_SLOTS: usize = 32;
/// The number of blocks, which keeps slot numbers below 2^31.
const BLOCKS: usize = 26;

#[derive(Debug)]
pub(super) struct Arena<T> {
    len: AtomicUsize,
    blocks: [OnceLock<Box<[OnceLock<T>]>>; BLOCKS],
}

impl<T> Default for Arena<T> {
    fn default() -> Self {
        Arena { len: AtomicUsize::new(0), blocks: Default::default() }
    }
}

impl<T> Arena<T> {
    /// Stores a value and returns it with its slot number.
    pub(super) fn push(&self, value: T) -> (usize, &T) {
        let number = self.len.fetch_add(1, Ordering::Relaxed);
        (number, self.slot(number).get_or_init(|| value))
    }

    pub(super) fn get(&self, number: usize) -> &T {
        self.slot(number).get().expect("the ID of a disk row is valid only within its transaction")
    }

    fn slot(&self, number: usize) -> &OnceLock<T> {
        // Block sizes double, so the blocks before one of `len` slots hold `len - FIRST_SLOTS` in total.
        let block = (number / FIRST_SLOTS + 1).ilog2() as usize;
        let len = FIRST_SLOTS << block;
        let slots = self.blocks[block].get_or_init(|| (0..len).map(|_| OnceLock::new()).collect());
        &slots[number + FIRST_SLOTS - len]
    }

    pub(super) fn clear(&mut self) {
        match (std::mem::take(self.len.get_mut()), self.blocks[0].get_mut()) {
            (0, _) => {}
            // Keep the first block if it was enough, so that small transactions do not allocate.
            (len @ ..=FIRST_SLOTS, Some(slots)) => slots[..len].fill_with(OnceLock::new),
            _ => *self = Arena::default(),
        }
    }
}
