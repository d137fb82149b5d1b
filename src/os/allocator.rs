//! The server's allocator. Never knows: the rest of the server, for benchmarks compile this file too.

use std::{
    alloc::{GlobalAlloc, Layout},
    sync::atomic::{AtomicUsize, Ordering},
};

/// mimalloc, with an eye on how far into its memory it has come.
pub struct Allocator(mimalloc::MiMalloc);

/// The end of the highest allocation so far; 0: another allocator is in use.
pub(super) static HIGHEST: AtomicUsize = AtomicUsize::new(0);

/// Smaller allocations lie on pages that a larger one will stand next to soon enough.
const NOTED_BYTES_MIN: usize = 1024;

/// Every block of mimalloc is aligned so. If asked for an alignment all the same, it takes a slower way,
/// and often a block of the next size.
const NATURAL_ALIGN: usize = align_of::<usize>();

impl Allocator {
    #[allow(clippy::new_without_default, reason = "it is made in a static")]
    pub const fn new() -> Allocator {
        Allocator(mimalloc::MiMalloc)
    }
}

/// The heap is measured by sampling: every address that is a multiple of this stands for as many bytes while
/// it is allocated. Small blocks rarely contain one, so they rarely touch the shared counter, and freeing a
/// block subtracts exactly what allocating it added. A prime avoids the allocator's own alignments.
const SAMPLE_BYTES: usize = 40_507;

/// Separate cache lines keep updates away from the readers of [`HIGHEST`].
#[repr(align(128))]
pub(super) struct HeapBytes {
    pub(super) live: AtomicUsize,
    pub(super) peak: AtomicUsize,
}

pub(super) static HEAP: HeapBytes = HeapBytes { live: AtomicUsize::new(0), peak: AtomicUsize::new(0) };

#[inline]
fn sampled_bytes(start: *mut u8, bytes: usize) -> Option<usize> {
    let reach = (start.addr() % SAMPLE_BYTES).wrapping_add(bytes);
    (reach >= SAMPLE_BYTES && !start.is_null()).then(|| reach - reach % SAMPLE_BYTES)
}

#[inline]
fn note_freed(start: *mut u8, bytes: usize) {
    if let Some(sampled) = sampled_bytes(start, bytes) {
        HEAP.live.fetch_sub(sampled, Ordering::Relaxed);
    }
}

#[inline]
fn note(start: *mut u8, bytes: usize) {
    if let Some(sampled) = sampled_bytes(start, bytes) {
        let live = HEAP.live.fetch_add(sampled, Ordering::Relaxed).wrapping_add(sampled);
        HEAP.peak.fetch_max(live, Ordering::Relaxed);
    }
    if bytes >= NOTED_BYTES_MIN {
        let end = start as usize + bytes;
        // Rarely true, so the line stays shared among the processors.
        if end > HIGHEST.load(Ordering::Relaxed) {
            HIGHEST.fetch_max(end, Ordering::Relaxed);
        }
    }
}

#[allow(unsafe_code, reason = "an allocator is unsafe by its trait")]
// SAFETY: every method hands its arguments to mimalloc's own implementation of the same method and its result
// back, unchanged; `note` looks at addresses as numbers only. An alignment is left out only where
// every block has it.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise is the one that is asked for.
        let start = unsafe {
            match layout.align() <= NATURAL_ALIGN {
                true => libmimalloc_sys::mi_malloc(layout.size()).cast(),
                false => self.0.alloc(layout),
            }
        };
        note(start, layout.size());
        start
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise is the one that is asked for.
        let start = unsafe { self.0.alloc_zeroed(layout) };
        note(start, layout.size());
        start
    }

    #[inline]
    unsafe fn realloc(&self, old: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller's promise is the one that is asked for.
        let start = unsafe { self.0.realloc(old, layout, bytes) };
        if !start.is_null() {
            note_freed(old, layout.size());
        }
        note(start, bytes);
        start
    }

    #[inline]
    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        note_freed(start, layout.size());
        // SAFETY: the caller's promise is the one that is asked for.
        unsafe { self.0.dealloc(start, layout) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(unsafe_code, reason = "an allocator is unsafe by its trait")]
    fn blocks_are_aligned_and_no_larger_than_their_class() {
        let allocator = Allocator::new();
        for (bytes, align) in [(48, 8), (320, 8), (3, 8), (8, 16), (48, 64)] {
            let layout = Layout::from_size_align(bytes, align).unwrap();
            // SAFETY: no size is 0, and each block is asked about and freed once, with its layout.
            unsafe {
                for block in [(); 64].map(|()| allocator.alloc(layout)) {
                    assert!(!block.is_null() && block.addr().is_multiple_of(align), "{layout:?}");
                    let usable = libmimalloc_sys::mi_usable_size(block.cast());
                    assert!(bytes < align || usable == bytes, "{usable} bytes for {layout:?}");
                    allocator.dealloc(block, layout);
                }
            }
        }
    }
}
