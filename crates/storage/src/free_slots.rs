//! A free list of fixed-size slots on pages that tracks which pages are entirely free, so that their memory
//! can be returned to the allocator and used by other tables.

use crate::cow::CowPages;

/// Free slots, identified by `S`. The most recently freed slot is reused first.
#[derive(Clone, Debug)]
pub(crate) struct FreeSlots<S> {
    slots: Vec<S>,
    pages: Vec<PageState>,
    /// Pages on which a slot was freed since the last release.
    candidates: Vec<u32>,
    released_pages: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct PageState {
    free_slots: u16,
    is_candidate: bool,
    is_released: bool,
}

impl<S> Default for FreeSlots<S> {
    fn default() -> Self {
        FreeSlots { slots: Vec::new(), pages: Vec::new(), candidates: Vec::new(), released_pages: 0 }
    }
}

impl<S: Copy> FreeSlots<S> {
    pub(crate) fn push(&mut self, slot: S, page: u32) {
        self.slots.push(slot);
        if self.pages.len() <= page as usize {
            self.pages.resize(page as usize + 1, PageState::default());
        }

        let state = &mut self.pages[page as usize];
        debug_assert!(!state.is_released, "a released page has no slot in use");
        state.free_slots += 1;
        if !state.is_candidate {
            state.is_candidate = true;
            self.candidates.push(page);
        }
    }

    #[inline]
    pub(crate) fn pop(&mut self, page_of: impl FnOnce(S) -> u32) -> Option<S> {
        let slot = self.slots.pop()?;
        let state = &mut self.pages[page_of(slot) as usize];
        state.free_slots -= 1;

        // The caller's write to the slot allocates a released page again.
        if state.is_released {
            state.is_released = false;
            self.released_pages -= 1;
        }
        Some(slot)
    }

    /// Releases the pages without a used slot. Their slots stay in the list.
    pub(crate) fn release_pages<const N: usize>(
        &mut self,
        pages: &mut CowPages<[u8; N]>,
        slots_per_page: usize,
    ) {
        for page in std::mem::take(&mut self.candidates) {
            let state = &mut self.pages[page as usize];
            state.is_candidate = false;
            debug_assert!(usize::from(state.free_slots) <= slots_per_page, "a slot was freed twice");
            if usize::from(state.free_slots) == slots_per_page {
                state.is_released = true;
                self.released_pages += 1;
                pages.release(page);
            }
        }
    }

    /// Returns the size of the free slots on pages that are still allocated.
    pub(crate) fn reusable_bytes(&self, slots_per_page: usize, slot_bytes: usize) -> u64 {
        ((self.slots.len() - self.released_pages * slots_per_page) * slot_bytes) as u64
    }

    /// Returns the size of this list and of the pages that are not released.
    pub(crate) fn allocated_bytes<const N: usize>(&self, pages: &CowPages<[u8; N]>) -> u64 {
        let list = self.slots.capacity() * size_of::<S>() + self.pages.capacity() * size_of::<PageState>();
        pages.allocated_bytes() + list as u64 - (self.released_pages * N) as u64
    }
}
