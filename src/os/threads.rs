//! How many processors there are, and how the system's scheduler is asked to treat the node's threads. What
//! is asked is a wish: a system that refuses one serves as well, with longer waits.

use std::sync::{
    OnceLock,
    atomic::{AtomicUsize, Ordering},
};

/// How many processors the process may use, whichever of them the calling thread keeps to.
pub(crate) fn processors() -> u32 {
    static COUNT: OnceLock<u32> = OnceLock::new();
    *COUNT.get_or_init(|| std::thread::available_parallelism().map_or(1, |count| count.get() as u32))
}

/// Replies come before what the calling thread does.
#[allow(unsafe_code, reason = "the standard library has no call for a thread's priority")]
pub(crate) fn lower_priority() {
    // SAFETY: setpriority reads three integers and touches no memory of ours. On Linux `who` 0 is the calling
    // thread.
    let outcome = unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, 10) };
    if outcome != 0 {
        tracing::warn!("a thread that can wait keeps its priority");
    }
}

/// For a thread started by one that keeps to a single processor: it would begin there, and stay.
pub(crate) fn leave_inherited_processor() {
    Affinity::disinherit();
    let mut others = allowed_processors();
    if let [inherited] = processors_of(CALLER)[..]
        && others.len() > 1
    {
        others.retain(|number| *number != inherited);
        set_processors(CALLER, &others);
    }
}

/// Slices of the threads that do little at a time and that others wait for.
const SLICE_NS: u64 = 200_000;

/// The calling thread wants the processor soon and not for long: its share is the same, in shorter slices. A
/// call goes through four threads; with the usual slices of some milliseconds each might wait that long
/// behind one that computes.
#[allow(unsafe_code, reason = "the standard library has no call for a thread's slice")]
pub(crate) fn short_slices() {
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_OTHER as u32,
        sched_flags: 0,
        sched_nice: 0,
        sched_priority: 0,
        // Of an ordinary thread, the slice; Linux reads it so since 6.12.
        sched_runtime: SLICE_NS,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: sched_setattr reads `attributes`, which says its own size and outlives the call. Thread 0 is
    // the calling one.
    let outcome = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    if outcome != 0 {
        tracing::debug!("the system's usual time slices are kept");
    }
}

/// Where a thread runs, of the processors that the process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Processors {
    /// The first one.
    First,
    /// All but the first one.
    Others,
}

/// The calling thread keeps to these processors. With a single one there is nothing to choose.
///
/// A thread that is woken is mostly put where whoever wakes it runs, and waits there for it, while another
/// processor idles.
pub(crate) fn keep_to(processors: Processors) {
    if let [first, others @ ..] = &allowed_processors()[..]
        && !others.is_empty()
    {
        set_processors(
            CALLER,
            if processors == Processors::First { std::slice::from_ref(first) } else { others },
        );
    }
}

/// Lets one thread keep to some processors at times.
#[derive(Debug)]
pub(crate) struct Affinity {
    processors: Processors,
    is_kept: bool,
}

/// How many threads keep to their [`Affinity`] now.
static KEPT_AFFINITIES: AtomicUsize = AtomicUsize::new(0);

impl Drop for Affinity {
    fn drop(&mut self) {
        KEPT_AFFINITIES.fetch_sub(usize::from(self.is_kept), Ordering::Relaxed);
    }
}

impl Affinity {
    /// For a new thread, which would keep for good to the processors that its parent keeps to for a time.
    pub(crate) fn disinherit() {
        if KEPT_AFFINITIES.load(Ordering::Relaxed) > 0 {
            set_processors(CALLER, &allowed_processors());
        }
    }

    pub(crate) fn new(processors: Processors) -> Affinity {
        Affinity { processors, is_kept: false }
    }

    /// The calling thread keeps to them, or may use all again. The system is only told of a change.
    pub(crate) fn keep_if(&mut self, is_wanted: bool) {
        match (std::mem::replace(&mut self.is_kept, is_wanted), is_wanted) {
            (false, true) => {
                KEPT_AFFINITIES.fetch_add(1, Ordering::Relaxed);
                keep_to(self.processors);
            }
            (true, false) => {
                set_processors(CALLER, &allowed_processors());
                KEPT_AFFINITIES.fetch_sub(1, Ordering::Relaxed);
            }
            _ => {}
        }
    }
}

/// As the id of a thread: the calling one.
pub(super) const CALLER: i32 = 0;

/// The numbers of the processors of the process's first thread, which never keeps to fewer than it was given.
pub(super) fn allowed_processors() -> Vec<usize> {
    processors_of(std::process::id().cast_signed())
}

/// The numbers of the processors that a thread may use; none if it has ended.
#[allow(unsafe_code, reason = "the standard library has no call for a thread's processors")]
pub(super) fn processors_of(thread: i32) -> Vec<usize> {
    // SAFETY: a cpu_set_t is an array of integers: all zero is one, the empty set.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: sched_getaffinity writes no more into `set` than the size it is given.
    unsafe { libc::sched_getaffinity(thread, size_of::<libc::cpu_set_t>(), &raw mut set) };
    // SAFETY: `number` is below CPU_SETSIZE, the number of bits in the set.
    (0..libc::CPU_SETSIZE as usize).filter(|&number| unsafe { libc::CPU_ISSET(number, &set) }).collect()
}

#[allow(unsafe_code, reason = "the standard library has no call for a thread's processors")]
pub(super) fn set_processors(thread: i32, numbers: &[usize]) {
    // They are counted before any thread keeps to fewer.
    processors();
    // SAFETY: a cpu_set_t is an array of integers: all zero is one, the empty set.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    for &number in numbers.iter().filter(|number| **number < libc::CPU_SETSIZE as usize) {
        // SAFETY: `number` is below CPU_SETSIZE, the number of bits in the set.
        unsafe { libc::CPU_SET(number, &mut set) };
    }
    // SAFETY: sched_setaffinity reads as many bytes of `set` as it has.
    if unsafe { libc::sched_setaffinity(thread, size_of::<libc::cpu_set_t>(), &raw const set) } != 0 {
        tracing::debug!("a thread keeps the processors that it had");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many processors the calling thread may use.
    fn available() -> usize {
        std::thread::available_parallelism().map_or(1, usize::from)
    }

    #[test]
    fn a_thread_gets_its_processors_back() {
        let _turn = crate::os::placement::TURN.lock();
        let mut affinity = Affinity::new(Processors::First);
        let after = move |is_wanted| {
            affinity.keep_if(is_wanted);
            let child = std::thread::spawn(|| {
                leave_inherited_processor();
                available()
            });
            assert_eq!(child.join().expect("no panic"), processors() as usize);
            available()
        };
        let seen = std::thread::spawn(move || [false, true, true, false].map(after)).join();
        assert_eq!(seen.expect("no panic"), [available(), 1, 1, available()]);
    }

    #[test]
    fn the_first_processor_and_the_others_are_all_there_are() {
        // The end of a placement in another test would free these threads.
        let _turn = crate::os::placement::TURN.lock();
        let before = available();
        let on = |processors| {
            let keep_to_them = move || {
                keep_to(processors);
                let kept = available();
                assert_eq!(super::processors() as usize, before);
                // A thread begins with the processors of the one that starts it.
                let started = std::thread::spawn(|| {
                    leave_inherited_processor();
                    available()
                });
                (kept, started.join().expect("no panic"))
            };
            std::thread::spawn(keep_to_them).join().expect("no panic")
        };
        let others = (before - 1).max(1);
        assert_eq!(on(Processors::First), (1, others));
        assert_eq!(on(Processors::Others), (others, others));
        assert_eq!(available(), before, "other threads run where they did");
    }
}
