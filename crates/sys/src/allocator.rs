//! The global allocator: mimalloc, plus an estimate of the live heap size.
//!
//! A node at its memory limit needs the estimate to accept writes again after rows are deleted. Resident
//! memory does not shrink while pages are partly used, and mimalloc's release builds do not count live
//! blocks.

#![allow(unsafe_code, reason = "`GlobalAlloc` and mimalloc's options have no safe interface")]

use mimalloc::sys;
use std::{
    alloc::{GlobalAlloc, Layout},
    ffi::c_long,
    sync::atomic::{AtomicUsize, Ordering},
};

/// The mimalloc allocator with heap accounting. Declare it as the `#[global_allocator]` of a server binary.
pub struct Allocator(mimalloc::MiMalloc);

impl Allocator {
    #[allow(clippy::new_without_default, reason = "only constructed in a static")]
    pub const fn new() -> Allocator {
        Allocator(mimalloc::MiMalloc)
    }
}

/// Sampling interval for the heap size. A block counts as `SAMPLE_BYTES` for each address in it that is a
/// multiple of this value.
///
/// Small blocks rarely contain such an address, so they rarely touch the shared counter. Freeing a block
/// subtracts exactly what allocating it added. The value is prime to avoid correlation with the allocator's
/// alignments.
const SAMPLE_BYTES: usize = 40_507;

/// Estimated heap size, aligned to avoid false sharing.
#[repr(align(128))]
pub(crate) struct HeapBytes {
    pub(crate) live: AtomicUsize,
    pub(crate) peak: AtomicUsize,
}

pub(crate) static HEAP: HeapBytes = HeapBytes { live: AtomicUsize::new(0), peak: AtomicUsize::new(0) };

/// Returns the estimated size of the live heap, or 0 if [`Allocator`] is not the global allocator.
#[inline]
pub fn live_bytes() -> u64 {
    HEAP.live.load(Ordering::Relaxed) as u64
}

#[inline]
fn sampled_bytes(start: *mut u8, bytes: usize) -> Option<usize> {
    let reach = (start.addr() % SAMPLE_BYTES).wrapping_add(bytes);
    (reach >= SAMPLE_BYTES && !start.is_null()).then(|| reach - reach % SAMPLE_BYTES)
}

#[inline]
fn record_free(start: *mut u8, bytes: usize) {
    if let Some(sampled) = sampled_bytes(start, bytes) {
        HEAP.live.fetch_sub(sampled, Ordering::Relaxed);
    }
}

#[inline]
fn record_allocation(start: *mut u8, bytes: usize) {
    if let Some(sampled) = sampled_bytes(start, bytes) {
        let live = HEAP.live.fetch_add(sampled, Ordering::Relaxed).wrapping_add(sampled);
        HEAP.peak.fetch_max(live, Ordering::Relaxed);
    }
}

// SAFETY: every method forwards to mimalloc and returns its result unchanged. The accounting never
// dereferences a pointer.
unsafe impl GlobalAlloc for Allocator {
    // `#[inline]` would compile these methods in the binary crate, which may be unoptimized.
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        let start = unsafe { self.0.alloc(layout) };
        record_allocation(start, layout.size());
        start
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        let start = unsafe { self.0.alloc_zeroed(layout) };
        record_allocation(start, layout.size());
        start
    }

    unsafe fn realloc(&self, old: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        let start = unsafe { self.0.realloc(old, layout, bytes) };
        if !start.is_null() {
            record_free(old, layout.size());
        }

        record_allocation(start, bytes);
        start
    }

    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        record_free(start, layout.size());
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { self.0.dealloc(start, layout) }
    }
}

/// Makes mimalloc retain freed memory for ten minutes, unless `MIMALLOC_PURGE_DELAY` overrides the default.
/// Returning memory to the operating system splits transparent huge pages. With a short delay, the pages
/// copied during each snapshot would also need fresh memory, which causes page faults.
///
/// Under a small memory limit, nothing is retained, because that alone could make the node reject writes.
pub fn set_purge_delay(limit_bytes: u64) {
    const DEFAULT_MS: c_long = 1_000;
    const RETAIN_MS: c_long = 600_000;
    const RETAINING_LIMIT_BYTES_MIN: u64 = 256 << 20;

    let delay_ms = if limit_bytes < RETAINING_LIMIT_BYTES_MIN { 0 } else { RETAIN_MS };

    // SAFETY: both functions check the option number and access one integer in mimalloc's option table.
    unsafe {
        if sys::mi_option_get(sys::mi_option_purge_delay) == DEFAULT_MS {
            sys::mi_option_set(sys::mi_option_purge_delay, delay_ms);
        }
    }
}

/// Disables transparent huge pages for the process if its memory limit is small. They make each thread's
/// partly used allocator pages fully resident, which can add more than 100 MiB that no flush frees.
pub fn adapt_to_limit(limit_bytes: u64) {
    const HUGE_PAGES_LIMIT_BYTES_MIN: u64 = 2 << 30;

    if limit_bytes < HUGE_PAGES_LIMIT_BYTES_MIN {
        let disable: c_long = 1;
        let unused: c_long = 0;
        // SAFETY: this option takes only integers. If the call fails, huge pages stay enabled.
        unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, disable, unused, unused, unused) };
    }
}

/// Returns freed memory to the operating system without waiting for the purge delay.
pub fn purge() {
    // SAFETY: any thread may call these at any time; they release only memory that holds no live block.
    unsafe {
        sys::mi_thread_init();
        sys::mi_collect(true);
    }
}

/// Writes to `bytes` of heap memory and frees it, so that allocations reuse it without page faults until
/// the purge delay expires.
pub fn prefault(bytes: u64) {
    const BLOCK_BYTES: usize = 1 << 20;
    // Purge now. Otherwise a purge that is already scheduled could release the prefaulted pages early.
    purge();
    let blocks: Vec<_> = (0..bytes).step_by(BLOCK_BYTES).map(|_| vec![1_u8; BLOCK_BYTES]).collect();
    std::hint::black_box(blocks);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_aligned_and_no_larger_than_their_class() {
        let allocator = Allocator::new();
        for (bytes, align) in [(48, 8), (320, 8), (3, 8), (8, 16), (48, 64)] {
            let layout = Layout::from_size_align(bytes, align).unwrap();
            // SAFETY: all sizes are nonzero, and each block is queried while live and freed once with its
            // layout.
            unsafe {
                for block in [(); 64].map(|()| allocator.alloc(layout)) {
                    assert!(!block.is_null() && block.addr().is_multiple_of(align), "{layout:?}");
                    let usable = sys::mi_usable_size(block.cast());
                    assert!(bytes < align || usable == bytes, "{usable} bytes for {layout:?}");
                    allocator.dealloc(block, layout);
                }
            }
        }
    }
}
