//! CPU count, thread priority, and CPU pinning for `net_core`. The node keeps running if the operating
//! system rejects a priority or an affinity.

use std::sync::OnceLock;

/// Returns the number of CPUs available to the process, regardless of the calling thread's affinity.
pub fn cpu_count() -> u32 {
    static COUNT: OnceLock<u32> = OnceLock::new();
    *COUNT.get_or_init(|| std::thread::available_parallelism().map_or(1, |count| count.get() as u32))
}

/// Lowers the calling thread's scheduling priority, so that client calls take precedence.
#[allow(unsafe_code, reason = "the standard library has no API for thread priority")]
pub fn lower_priority() {
    // SAFETY: `setpriority` takes no pointers. On Linux, a `who` of 0 means the calling thread.
    let outcome = unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, 10) };
    if outcome != 0 {
        tracing::warn!("cannot lower the priority of a background thread");
    }
}

/// Moves the calling thread off the first CPU if it inherited the network thread's `net_core` affinity.
pub fn leave_inherited_cpu() {
    if let [inherited] = affinity_of(CURRENT_THREAD)[..]
        && allowed_cpus().first() == Some(&inherited)
    {
        pin_to(CpuSet::Others);
    }
}

/// A subset of the CPUs available to the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CpuSet {
    /// The first CPU.
    First,
    /// All CPUs except the first.
    Others,
}

/// Pins the calling thread to `cpus`. Does nothing if only one CPU is available.
///
/// Without pinning, the scheduler tends to put a woken thread on its waker's CPU, where it waits while
/// another CPU is idle.
pub fn pin_to(cpus: CpuSet) {
    if let [first, others @ ..] = &allowed_cpus()[..]
        && !others.is_empty()
    {
        set_affinity(if cpus == CpuSet::First { std::slice::from_ref(first) } else { others });
    }
}

/// The thread ID that refers to the calling thread.
const CURRENT_THREAD: i32 = 0;

/// Returns the CPUs available to the process. Uses the affinity of the main thread, which is never pinned.
fn allowed_cpus() -> Vec<usize> {
    affinity_of(std::process::id().cast_signed())
}

/// Returns the CPUs that `thread` may run on, or none if it has exited.
#[allow(unsafe_code, reason = "the standard library has no API for CPU affinity")]
fn affinity_of(thread: i32) -> Vec<usize> {
    // SAFETY: `cpu_set_t` is an array of integers, so all zeros is valid and means the empty set.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: sched_getaffinity writes no more into `set` than the size it is given.
    unsafe { libc::sched_getaffinity(thread, size_of::<libc::cpu_set_t>(), &raw mut set) };

    // SAFETY: `number` is below CPU_SETSIZE, the number of bits in the set.
    (0..libc::CPU_SETSIZE as usize).filter(|&number| unsafe { libc::CPU_ISSET(number, &set) }).collect()
}

#[allow(unsafe_code, reason = "the standard library has no API for CPU affinity")]
fn set_affinity(numbers: &[usize]) {
    // Cache the CPU count before any thread is pinned.
    cpu_count();
    // SAFETY: `cpu_set_t` is an array of integers, so all zeros is valid and means the empty set.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    for &number in numbers.iter().filter(|number| **number < libc::CPU_SETSIZE as usize) {
        // SAFETY: `number` is below CPU_SETSIZE, the number of bits in the set.
        unsafe { libc::CPU_SET(number, &mut set) };
    }

    // SAFETY: `sched_setaffinity` reads only the given number of bytes, which is the size of `set`.
    if unsafe { libc::sched_setaffinity(CURRENT_THREAD, size_of::<libc::cpu_set_t>(), &raw const set) } != 0 {
        tracing::debug!("cannot set the thread's CPU affinity");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of CPUs that the calling thread may use.
    fn available() -> usize {
        std::thread::available_parallelism().map_or(1, usize::from)
    }

    #[test]
    fn pinning_splits_first_cpu_from_others() {
        let before = available();
        let on = |cpus| {
            let pin_and_count = move || {
                pin_to(cpus);
                let pinned = available();
                assert_eq!(super::cpu_count() as usize, before);

                // A new thread inherits its parent's affinity.
                let started = std::thread::spawn(|| {
                    leave_inherited_cpu();
                    available()
                });
                (pinned, started.join().expect("no panic"))
            };

            std::thread::spawn(pin_and_count).join().expect("no panic")
        };

        let others = (before - 1).max(1);
        assert_eq!(on(CpuSet::First), (1, others));
        assert_eq!(on(CpuSet::Others), (others, others));
        assert_eq!(available(), before, "other threads are unaffected");
    }
}
