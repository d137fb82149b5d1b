//! Clocks and entropy. No other module reads them directly, and the deterministic core receives the time as
//! an argument.

#![allow(clippy::disallowed_methods, reason = "this module wraps the system clocks")]

use crate::clock_guard::Reading;
use std::{
    sync::atomic::{AtomicI64, Ordering::Relaxed},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

const NO_LIMIT: i64 = i64::MAX;

/// See [`limit_offset`].
static OFFSET_MAX_US: AtomicI64 = AtomicI64::new(NO_LIMIT);

/// The offset of the server's [clock guard](crate::clock_guard), or `NO_LIMIT` in programs without a guard.
static GUARD_OFFSET_US: AtomicI64 = AtomicI64::new(NO_LIMIT);

/// See [`Backdate`].
static LAG_US: AtomicI64 = AtomicI64::new(0);

/// Returns microseconds since 1970-01-01 UTC. In a server this time does not follow jumps of the system
/// clock, and in a cluster it does not run ahead of the other nodes.
pub fn wall_us() -> i64 {
    let now_us = match OFFSET_MAX_US.load(Relaxed) {
        NO_LIMIT => node_us(),
        offset_us => node_us().min(stopwatch_us() as i64 + offset_us),
    };
    now_us - LAG_US.load(Relaxed)
}

/// A guard that sets [`wall_us`] back for the whole process, in order to generate a history. The clock keeps
/// running, and returns to the present when the guard is dropped.
pub struct Backdate(());

impl Backdate {
    /// Sets the clock to `time_us`. No server may be running in this process yet.
    pub fn to(time_us: i64) -> Backdate {
        LAG_US.store(node_us() - time_us, Relaxed);
        Backdate(())
    }

    /// Moves the clock forward to `time_us`, unless it has already passed that time.
    pub fn advance_to(&self, time_us: i64) {
        LAG_US.fetch_min((node_us() - time_us).max(0), Relaxed);
    }
}

impl Drop for Backdate {
    fn drop(&mut self) {
        LAG_US.store(0, Relaxed);
    }
}

/// Returns this node's own time, which the nodes of a cluster compare.
pub fn node_us() -> i64 {
    match GUARD_OFFSET_US.load(Relaxed) {
        NO_LIMIT => system_us(),
        offset_us => reading().node_us(offset_us),
    }
}

/// Returns whether the system clock agrees with node time. Data must not be expired while it does not.
pub fn is_trusted() -> bool {
    let offset_us = GUARD_OFFSET_US.load(Relaxed);
    offset_us == NO_LIMIT || reading().trusted_us(offset_us).is_some()
}

pub fn set_guard_offset(offset_us: i64) {
    GUARD_OFFSET_US.store(offset_us, Relaxed);
}

/// Reads the system clock and the monotonic clock. The monotonic clock is `CLOCK_BOOTTIME`, which is the same
/// for all processes and keeps counting during a suspend.
fn reading() -> Reading {
    Reading { system_us: system_us(), monotonic_us: read(libc::CLOCK_BOOTTIME).as_micros() as i64 }
}

/// Reads the system clock and the monotonic clock. Retries if the thread was descheduled between the reads,
/// because the delay would look like a clock jump.
pub fn exact_reading() -> Reading {
    loop {
        let before = reading();
        let now = reading();
        if now.monotonic_us - before.monotonic_us < 10_000 {
            return now;
        }
    }
}

/// Caps [`wall_us`] at [`stopwatch_us`] plus `offset_max_us`. `None` removes the cap.
pub fn limit_offset(offset_max_us: Option<i64>) {
    let offset_max_us = offset_max_us.unwrap_or(NO_LIMIT);
    // Skip redundant stores, which would invalidate a cache line that all threads read.
    if OFFSET_MAX_US.load(Relaxed) != offset_max_us {
        OFFSET_MAX_US.store(offset_max_us, Relaxed);
    }
}

/// Returns the raw system time in microseconds since the Unix epoch. Use it for comparisons with external
/// clocks.
pub fn system_us() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX)
}

/// Returns the current monotonic time.
pub fn now() -> Instant {
    Instant::now()
}

/// Returns the monotonic time since the first call.
fn stopwatch() -> Duration {
    static ZERO: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    ZERO.get_or_init(Instant::now).elapsed()
}

/// Returns monotonic nanoseconds since an arbitrary point in this process's lifetime.
pub fn stopwatch_ns() -> u64 {
    stopwatch().as_nanos() as u64
}

/// Like [`stopwatch_ns`], but in microseconds. Call arrival times use this clock.
pub fn stopwatch_us() -> u64 {
    stopwatch().as_micros() as u64
}

/// Returns a random seed that is not suitable for cryptography.
pub fn entropy() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    let mut hasher = std::hash::RandomState::new().build_hasher();
    hasher.write_i64(wall_us());
    hasher.finish()
}

/// Returns cryptographically secure random bytes from the operating system.
pub fn secret() -> [u8; 32] {
    let random = ring::rand::generate(&ring::rand::SystemRandom::new());
    random.expect("the OS random number generator is available").expose()
}

/// Returns the CPU time of the calling thread.
pub fn thread_time() -> Duration {
    read(libc::CLOCK_THREAD_CPUTIME_ID)
}

/// Returns the CPU time of the process.
pub(crate) fn process_time() -> Duration {
    read(libc::CLOCK_PROCESS_CPUTIME_ID)
}

#[allow(unsafe_code, reason = "the standard library does not expose these clocks")]
fn read(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: clock_gettime writes one timespec.
    let outcome = unsafe { libc::clock_gettime(clock, &raw mut time) };
    match outcome {
        0 => Duration::new(time.tv_sec as u64, time.tv_nsec as u32),
        _ => Duration::ZERO,
    }
}
