//! CPU count, thread priority, and CPU pinning for `net_core`. The node keeps running if the operating
//! system rejects a priority or an affinity.

use std::sync::OnceLock;

/// How many processors the process may use, whichever of them the calling thread keeps to.
pub fn processors() -> u32 {
    static COUNT: OnceLock<u32> = OnceLock::new();
    *COUNT.get_or_init(|| std::thread::available_parallelism().map_or(1, |count| count.get() as u32))
}

/// Replies come before what the calling thread does.
#[allow(unsafe_code, reason = "the standard library has no call for a thread's priority")]
pub fn lower_priority() {
    // SAFETY: setpriority reads three integers and touches no memory of ours. On Linux `who` 0 is the calling
    // thread.
    let outcome = unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, 10) };
    if outcome != 0 {
        tracing::warn!("a thread that can wait keeps its priority");
    }
}

/// Moves the calling thread off the first CPU if it inherited the network thread's `net_core` affinity.
pub fn leave_inherited_processor() {
    if let [inherited] = processors_of(CALLER)[..]
        && allowed_processors().first() == Some(&inherited)
    {
        keep_to(Processors::Others);
    }
}

/// Where a thread runs, of the processors that the process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Processors {
    /// The first one.
    First,
    /// All but the first one.
    Others,
}

/// The calling thread keeps to these processors. With a single one there is nothing to choose.
///
/// A thread that is woken is mostly put where whoever wakes it runs, and waits there for it, while another
/// processor idles.
pub fn keep_to(processors: Processors) {
    if let [first, others @ ..] = &allowed_processors()[..]
        && !others.is_empty()
    {
        set_processors(if processors == Processors::First { std::slice::from_ref(first) } else { others });
    }
}

/// As the id of a thread: the calling one.
const CALLER: i32 = 0;

/// The numbers of the processors of the process's first thread, which never keeps to fewer than it was given.
fn allowed_processors() -> Vec<usize> {
    processors_of(std::process::id().cast_signed())
}

/// The numbers of the processors that a thread may use; none if it has ended.
#[allow(unsafe_code, reason = "the standard library has no call for a thread's processors")]
fn processors_of(thread: i32) -> Vec<usize> {
    // SAFETY: a cpu_set_t is an array of integers: all zero is one, the empty set.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: sched_getaffinity writes no more into `set` than the size it is given.
    unsafe { libc::sched_getaffinity(thread, size_of::<libc::cpu_set_t>(), &raw mut set) };
    // SAFETY: `number` is below CPU_SETSIZE, the number of bits in the set.
    (0..libc::CPU_SETSIZE as usize).filter(|&number| unsafe { libc::CPU_ISSET(number, &set) }).collect()
}

#[allow(unsafe_code, reason = "the standard library has no call for a thread's processors")]
fn set_processors(numbers: &[usize]) {
    // They are counted before any thread keeps to fewer.
    processors();
    // SAFETY: a cpu_set_t is an array of integers: all zero is one, the empty set.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    for &number in numbers.iter().filter(|number| **number < libc::CPU_SETSIZE as usize) {
        // SAFETY: `number` is below CPU_SETSIZE, the number of bits in the set.
        unsafe { libc::CPU_SET(number, &mut set) };
    }
    // SAFETY: sched_setaffinity reads as many bytes of `set` as it has.
    if unsafe { libc::sched_setaffinity(CALLER, size_of::<libc::cpu_set_t>(), &raw const set) } != 0 {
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
    fn the_first_processor_and_the_others_are_all_there_are() {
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
