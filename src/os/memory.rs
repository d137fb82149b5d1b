//! Memory asked for ahead. A page that the process touches for the first time is zeroed by the system, a huge
//! page of 2 MiB at a time, and on a virtual machine its host may have to find it first: milliseconds, in
//! which the executor that touched it answers nobody. So a thread of its own touches the pages next in line
//! before an executor does.
//!
//! Works for a binary whose global allocator is [ours](super::allocator), which sees how far allocations have
//! come. Elsewhere nothing is asked for ahead and nothing else is different.

use super::{allocator::HIGHEST, clock, placement::MEMORY_THREAD, threads::lower_priority, usage};
use crate::config::MemoryConfig;
use anyhow::{Context, Result};
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender};
use std::{
    path::{Path, PathBuf},
    sync::atomic::Ordering,
    thread::JoinHandle,
    time::Duration,
};

/// How long freed memory stays with the process before it goes back to the system: long enough that the
/// copies one snapshot makes necessary find what those of the one before left.
const PURGE_DELAY_MS: std::ffi::c_long = 600_000;
/// `mi_option_purge_delay` among mimalloc 3's options, and its default; the crate names no constant for it.
const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;
const PURGE_DELAY_DEFAULT_MS: std::ffi::c_long = 1_000;

/// Leaves the option alone if whoever started the process set it, or if it is another one than we think.
#[allow(unsafe_code, reason = "the allocator's options have no safe interface")]
fn keep_freed_memory() {
    // SAFETY: both functions take integers by value, check the option's number against the table they know,
    // and read and write an integer of that table; at worst another thread purges by the old value once more.
    unsafe {
        if libmimalloc_sys::mi_option_get(PURGE_DELAY) == PURGE_DELAY_DEFAULT_MS {
            libmimalloc_sys::mi_option_set(PURGE_DELAY, PURGE_DELAY_MS);
        }
    }
}

/// Returns freed memory to the operating system without waiting for the purge delay.
#[allow(unsafe_code, reason = "the allocator has no safe interface for it")]
pub(crate) fn purge() {
    // SAFETY: any thread may call these at any time; they release only memory that holds no live block.
    unsafe {
        libmimalloc_sys::mi_thread_init();
        libmimalloc_sys::mi_collect(true);
    }
}

/// Its thread's handle.
pub(crate) struct MemoryThread {
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

/// How often the thread looks how far allocations have come.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The same while the node is idle and has all that it wants.
const IDLE_LOOK_EVERY: Duration = Duration::from_millis(200);
/// Asked for in one go: a huge page.
const STEP_BYTES: usize = 2 << 20;

impl MemoryThread {
    /// Starts the thread, if there is anything to do. `data_dir`: where the node is, for its limits.
    /// `activity`: a number that changes while the node works.
    pub(crate) fn start(
        config: &MemoryConfig,
        memory_max: u64,
        data_dir: PathBuf,
        activity: impl Fn() -> u64 + Send + 'static,
    ) -> Result<Option<MemoryThread>> {
        let first = HIGHEST.load(Ordering::Relaxed);
        if first == 0 {
            return Ok(None);
        }
        keep_freed_memory();
        make_ready(config.ready_bytes, memory_max, &data_dir);
        let ahead_bytes = usize::try_from(config.ahead_bytes).unwrap_or(usize::MAX);
        if ahead_bytes == 0 {
            return Ok(None);
        }
        let (stop, stopped) = crossbeam::channel::bounded(1);
        let run = move || {
            Frontier { first, done: first, last_arena: 0, ahead_bytes, memory_max, data_dir }
                .run(&stopped, activity)
        };
        let thread = std::thread::Builder::new().name(MEMORY_THREAD.to_string()).spawn(run);
        Ok(Some(MemoryThread { stop, thread: thread.context("the memory thread could not be started")? }))
    }

    pub(crate) fn stop(self) {
        drop(self.stop);
        // It holds nothing that a panic could have spoiled.
        let _ = self.thread.join();
    }
}

/// Has the system provide so much beyond what allocations have reached, on the calling thread; less if the
/// allocator has not reserved as much. How much of it is there now.
pub(crate) fn provide(bytes: u64) -> u64 {
    let first = HIGHEST.load(Ordering::Relaxed) & !(STEP_BYTES - 1);
    if first == 0 {
        return 0;
    }
    let end = populate(first, first.saturating_add(usize::try_from(bytes).unwrap_or(usize::MAX)));
    bytes.min((end - first) as u64)
}

/// As much as mimalloc reserves by itself. They are only addresses until they are touched.
const ARENA_BYTES: usize = 1 << 30;

/// mimalloc takes no less at once: its `MI_ARENA_MIN_SIZE`.
const RESERVE_BYTES_MIN: usize = 32 << 20;

/// Has the allocator reserve so much more, and the system provide it.
fn reserve(bytes: usize) {
    if bytes > 0
        && let Some(start) = reserve_at(bytes.max(RESERVE_BYTES_MIN))
    {
        populate(start, start + bytes);
    }
}

/// Where the reserve begins. In huge pages, as what the allocator reserves by itself: small ones cost the
/// readers of a stream a quarter of their rate.
#[allow(unsafe_code, reason = "the allocator's arenas have no safe interface")]
fn reserve_at(bytes: usize) -> Option<usize> {
    unsafe extern "C" {
        /// Where an arena begins; the size is told if there is a place for it.
        fn mi_arena_area(arena: libmimalloc_sys::mi_arena_id_t, bytes: *mut usize) -> *mut libc::c_void;
    }
    let mut arena: libmimalloc_sys::mi_arena_id_t = std::ptr::null_mut();
    // SAFETY: the first writes the new arena's number to a place that outlives the call, or fails; memory of
    // an arena that is not exclusive is the allocator's to give out, which nothing here does. The second
    // reads the arena that the first has made, which lives as long as the process, and writes nothing when
    // there is no place for the size.
    unsafe {
        let (commit, allow_large, exclusive) = (true, true, false);
        let error =
            libmimalloc_sys::mi_reserve_os_memory_ex(bytes, commit, allow_large, exclusive, &raw mut arena);
        (error == 0).then(|| mi_arena_area(arena, std::ptr::null_mut()) as usize)
    }
}

/// Provides so much, as far as the limit on memory leaves room.
fn make_ready(bytes: u64, memory_max: u64, data_dir: &Path) {
    if bytes == 0 {
        return;
    }
    let started = clock::now();
    let before = usage::usage(data_dir);
    let wanted = bytes.min(usage::room_bytes(before, memory_max));
    let missing = wanted - provide(wanted);
    reserve(usize::try_from(missing).unwrap_or(usize::MAX) & !(STEP_BYTES - 1));
    let bytes = usage::usage(data_dir).own_bytes.saturating_sub(before.own_bytes);
    tracing::info!(bytes, ms = started.elapsed().as_millis() as u64, "memory is ready");
}

struct Frontier {
    /// Where allocations had come when the node started.
    first: usize,
    /// Pages up to here were asked for.
    done: usize,
    /// Where the arena begins that it has reserved last.
    last_arena: usize,
    ahead_bytes: usize,
    memory_max: u64,
    data_dir: PathBuf,
}

impl Frontier {
    fn run(&mut self, stopped: &Receiver<()>, activity: impl Fn() -> u64) {
        lower_priority();
        let (mut before, mut pause) = (activity(), LOOK_EVERY);
        while let Err(RecvTimeoutError::Timeout) = stopped.recv_timeout(pause) {
            let highest = HIGHEST.load(Ordering::Relaxed);
            let target = target(self.first, highest, self.ahead_bytes);
            self.done = self.done.max(highest) & !(STEP_BYTES - 1);
            let now = activity();
            let steps = steps(self.done.saturating_sub(highest), target - highest, now == before);
            pause = if steps == 0 && now == before { IDLE_LOOK_EVERY } else { LOOK_EVERY };
            before = now;
            if steps > 0 {
                let bytes = self.room_bytes().min(steps * STEP_BYTES);
                let end = target.min(self.done.saturating_add(bytes));
                self.done = populate(self.done, end);
                if self.done < end && self.last_arena <= highest {
                    self.go_on_in_new_arena();
                }
            }
        }
    }

    /// The allocator reserves its next arena when the last is full. Until then there would be no pages to ask
    /// for, and with each gibibyte of growth executors would wait for theirs.
    fn go_on_in_new_arena(&mut self) {
        // If there is none, or it does not lie ahead, the next would be no better.
        let start = reserve_at(ARENA_BYTES).filter(|start| *start >= self.done);
        (self.done, self.last_arena) = start.map_or((self.done, usize::MAX), |start| (start, start));
    }

    fn room_bytes(&self) -> usize {
        let room_bytes = usage::room_bytes(usage::usage(&self.data_dir), self.memory_max);
        usize::try_from(room_bytes).unwrap_or(usize::MAX)
    }
}

/// How many steps to take before the next look, with so many bytes ready of so many that are wanted. A step
/// takes a processor from calls for milliseconds, so a node that works lives on what it provided while it was
/// idle, and then takes single steps for as long as these are enough.
fn steps(ready_bytes: usize, wanted_bytes: usize, is_idle: bool) -> usize {
    // Whoever stops the node waits for them.
    const STEPS_MAX: usize = 16;
    if ready_bytes < if is_idle { wanted_bytes } else { wanted_bytes / 16 } {
        STEPS_MAX
    } else {
        usize::from(ready_bytes < wanted_bytes / 4)
    }
}

/// Up to where pages are to be there: twice as far ahead as the node has grown, at most so many bytes. A node
/// that does not grow takes nothing.
fn target(first: usize, highest: usize, ahead_bytes: usize) -> usize {
    highest.saturating_add(highest.saturating_sub(first).saturating_mul(2).min(ahead_bytes))
}

/// Has the system provide pages from one address up to another, step by step; how far it came, for it ends
/// where the allocator has reserved nothing.
fn populate(from: usize, to: usize) -> usize {
    (from..to)
        .step_by(STEP_BYTES)
        .find(|&start| !populate_step(start))
        .unwrap_or_else(|| from + to.saturating_sub(from).next_multiple_of(STEP_BYTES))
}

/// Has the system provide one step's pages, if they are mapped.
#[allow(unsafe_code, reason = "the standard library has no call for it")]
fn populate_step(start: usize) -> bool {
    // Linux has it since 5.14, older ones refuse it. SAFETY: this advice changes no byte of any mapping:
    // pages that are there stay as they are, pages that are not are made as a write would make them, and
    // addresses that are not mapped, or not writable, are refused.
    unsafe { libc::madvise(start as *mut libc::c_void, STEP_BYTES, libc::MADV_POPULATE_WRITE) == 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn twice_as_far_ahead_as_the_node_has_grown_but_not_further_than_told() {
        assert_eq!(target(1000, 1000, 500), 1000);
        assert_eq!(target(1000, 1100, 500), 1300);
        assert_eq!(target(1000, 9000, 500), 9500);
        assert_eq!(target(1000, 900, 500), 900);
    }

    #[test]
    fn a_node_that_works_asks_only_when_little_is_left() {
        assert_eq!([256, 255, 0].map(|ready| steps(ready, 256, true)), [0, 16, 16]);
        assert_eq!([255, 64, 63, 16, 15].map(|ready| steps(ready, 256, false)), [0, 0, 1, 1, 16]);
    }

    #[test]
    fn pages_are_there_after_they_were_asked_for_and_unchanged() {
        let bytes = 4 * STEP_BYTES;
        let mut memory = memmap2::MmapMut::map_anon(bytes).expect("memory");
        let start = (memory.as_ptr() as usize).next_multiple_of(STEP_BYTES);
        let at = start - memory.as_ptr() as usize;
        memory[at + 5] = 7;
        if !populate_step(start) {
            eprintln!("skipped: this kernel does not populate pages");
            return;
        }
        assert_eq!(memory[at + 5], 7);
        assert_eq!(memory[at + 6], 0);
        let reserved = reserve_at(RESERVE_BYTES_MIN).expect("address space");
        assert_eq!(populate(reserved, reserved + bytes), reserved + bytes, "a reserve can be provided");
        drop(memory);
        assert!(!populate_step(4096), "what is not mapped is refused");
        assert_eq!(populate(4096, 4096 + STEP_BYTES), 4096, "and how far it came is told");
    }
}
