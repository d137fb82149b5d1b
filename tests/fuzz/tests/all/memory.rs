//! A global allocator that tracks memory use per thread, to catch decoders that trust a length field in their
//! input. Tracking is active only during `measure`.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    io::Write as _,
    sync::atomic::{AtomicUsize, Ordering},
};

/// Allocation size at which a measured thread prints its input to stderr and aborts the process.
const ABORT_THRESHOLD_BYTES: isize = 1 << 30;

/// Number of threads being measured. Counting is skipped while this is zero, because it is slow in debug
/// builds.
static MEASURED_THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static HELD: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
/// The current input, while this thread is being measured.
    static INPUT: Cell<Option<&'static [u8]>> = const { Cell::new(None) };
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Adjusts this thread's memory use by `bytes`. Does nothing during thread teardown.
fn count(bytes: isize) {
    if MEASURED_THREADS.load(Ordering::Relaxed) == 0 {
        return;
    }

    let _ = ALLOCATED.try_with(|total| total.set(total.get() + bytes.max(0) as usize));
    let held = HELD.try_with(|held| {
        held.set(held.get() + bytes);
        held.get()
    });
    if let Ok(held) = held {
        let _ = PEAK.try_with(|peak| peak.set(peak.get().max(held)));
    }
}

/// Returns whether an allocation must fail. If so, prints the current input without allocating.
fn should_reject(bytes: usize) -> bool {
    if bytes < ABORT_THRESHOLD_BYTES as usize {
        return false;
    }

    let Ok(Some(input)) = INPUT.try_with(Cell::get) else { return false };
    let mut error = std::io::stderr();
    let _ = writeln!(error, "a decoder tried to allocate {bytes} bytes for this input:");
    for byte in input {
        let _ = write!(error, "{byte:02x}");
    }

    let _ = writeln!(error);
    true
}

// SAFETY: every method either forwards its arguments to `System` and returns the result unchanged, or returns
// null to signal allocation failure. Counting neither allocates nor unwinds, because the thread-locals are
// const-initialized and have no destructors.
#[allow(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if should_reject(layout.size()) {
            return std::ptr::null_mut();
        }

        count(layout.size() as isize);
        // SAFETY: the caller upholds the `GlobalAlloc` contract, which is all that `System` requires.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if should_reject(layout.size()) {
            return std::ptr::null_mut();
        }

        count(layout.size() as isize);
        // SAFETY: as above.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if should_reject(size) {
            return std::ptr::null_mut();
        }

        // The old and new allocations coexist during the copy.
        count(size as isize);
        count(-(layout.size() as isize));

        // SAFETY: as above.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

/// Allocation statistics for one thread, as returned by `measure`.
pub(super) struct Cost {
    /// Maximum number of bytes in use at any time.
    pub(super) peak_bytes: usize,
    /// The sum of all allocations, freed or not.
    pub(super) total_bytes: usize,
}

/// Runs `work` on `input` and returns its cost.
pub(super) fn measure(input: &[u8], work: impl FnOnce()) -> Cost {
    struct MeasurementGuard;
    impl Drop for MeasurementGuard {
        fn drop(&mut self) {
            INPUT.set(None);
            MEASURED_THREADS.fetch_sub(1, Ordering::Relaxed);
        }
    }

    // SAFETY: `MeasurementGuard` clears the reference before this function returns or unwinds, so it never
    // outlives `input`.
    #[allow(unsafe_code, reason = "the allocator can only reach the input through a thread-local")]
    INPUT.set(Some(unsafe { std::mem::transmute::<&[u8], &'static [u8]>(input) }));
    MEASURED_THREADS.fetch_add(1, Ordering::Relaxed);

    let guard = MeasurementGuard;
    let before = HELD.get();
    PEAK.set(before);
    ALLOCATED.set(0);
    work();
    drop(guard);

    Cost { peak_bytes: usize::try_from(PEAK.get() - before).unwrap_or(0), total_bytes: ALLOCATED.get() }
}

#[test]
fn measures_peak_and_total_bytes() {
    let cost = measure(&[], || {
        drop(std::hint::black_box(vec![1u8; 1000]));
        drop(std::hint::black_box(vec![1u8; 3000]));
    });
    assert_eq!((cost.peak_bytes, cost.total_bytes), (3000, 4000));
    assert_eq!(measure(&[], || ()).peak_bytes, 0);
}
