//! CPU cache prefetch hints. They affect speed only, never results.

use crate::id_table::{Id, IdTable, PROBE_WINDOW};
use std::ops::Range;

/// Number of keys to prefetch together: enough to overlap the misses, few enough to stay in the cache.
pub(crate) const BATCH_KEYS: usize = 32;

/// Size of a cache line, in bytes.
pub(crate) const LINE: usize = 64;

/// Maximum number of cache lines to prefetch for a row's strings.
const STRING_LINES_MAX: usize = 4;

/// Prefetches the hash table slot of `tag`.
#[inline]
pub(crate) fn prefetch_entry(ids: &IdTable<impl Id>, tag: u32) {
    if let Some(address) = ids.address(tag) {
        prefetch_line(address);
        // The probe may continue into the next line.
        prefetch_line(address.wrapping_add(PROBE_WINDOW - 1));
    }
}

/// Prefetches the first cache lines and the last byte of `bytes`.
#[inline]
pub fn prefetch_bytes(bytes: &[u8]) {
    for line in bytes.chunks(LINE).take(STRING_LINES_MAX) {
        prefetch_line(line.as_ptr());
    }

    // An unaligned slice can span one more line.
    if let Some(last) = bytes.last() {
        prefetch_line(&raw const *last);
    }
}

/// Prefetches an address range into the L1 cache.
#[inline(always)]
pub(crate) fn prefetch_lines(bytes: Range<*const u8>) {
    for_each_line(bytes, prefetch_line);
}

/// Prefetches an address range into the L2 cache. This is used for long history scans, because the rows for a
/// whole batch of keys do not fit in L1.
#[inline(always)]
pub(crate) fn prefetch_many_lines(bytes: Range<*const u8>) {
    for_each_line(bytes, prefetch::<L2_CACHE>);
}

#[inline(always)]
fn for_each_line(Range { start, end }: Range<*const u8>, hint: impl Fn(*const u8)) {
    let mut line = start.map_addr(|address| address & !(LINE - 1));
    while line < end {
        hint(line);
        line = line.wrapping_add(LINE);
    }
}

/// Iterates over pages while prefetching the next one. Pages are not contiguous, so the hardware prefetcher
/// cannot predict them.
#[inline]
pub(crate) fn prefetched_pages<'a, const BYTES: usize>(
    pages: impl Iterator<Item = (u32, &'a [u8; BYTES])>,
) -> impl Iterator<Item = &'a [u8; BYTES]> {
    let mut pages = pages.map(|(_, page)| page).peekable();
    std::iter::from_fn(move || {
        let page = pages.next()?;
        if let Some(next) = pages.peek() {
            for line in next.chunks(LINE) {
                prefetch_line(line.as_ptr());
            }
        }
        Some(page)
    })
}

/// Prefetches the memory that `buffer` will grow into. A write that misses the cache stalls later writes.
#[inline]
pub fn prefetch_past_end(buffer: &[u8]) {
    for ahead in [512, 576] {
        prefetch_line(buffer.as_ptr_range().end.wrapping_add(ahead));
    }
}

/// Prefetches the cache line that contains `address`.
#[inline]
pub fn prefetch_line<T>(address: *const T) {
    prefetch::<L1_CACHE>(address.cast());
}

/// Target cache levels: the values of `_MM_HINT_T0` and `_MM_HINT_T1`.
const L1_CACHE: i32 = 3;
const L2_CACHE: i32 = 2;

#[inline(always)]
fn prefetch<const CACHE: i32>(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    {
        #[allow(unsafe_code, reason = "the intrinsic takes any address")]
        // SAFETY: A prefetch has no observable effect and never faults, even on an invalid address. All
        // x86_64 CPUs support the instruction.
        unsafe {
            std::arch::x86_64::_mm_prefetch::<CACHE>(address.cast());
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}
