//! Clock reads and sleeps. They are collected here so that no other module needs a lint exception for them.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// Returns the monotonic time in nanoseconds since the first call in this process.
#[allow(clippy::disallowed_methods, reason = "a load generator measures real time")]
pub(crate) fn now_ns() -> u64 {
    static START: OnceLock<Instant> = OnceLock::new();
    let start = *START.get_or_init(Instant::now);
    // A u64 of nanoseconds lasts 584 years.
    Instant::now().duration_since(start).as_nanos() as u64
}

/// Blocks the calling thread for `duration`.
#[allow(clippy::disallowed_methods, reason = "needed to pace load and to poll external processes")]
pub(crate) fn pause(duration: Duration) {
    std::thread::sleep(duration);
}

/// Polls `ready` every 10 ms until it returns true. Returns false if `limit` elapses first.
pub(crate) fn wait_until(limit: Duration, mut ready: impl FnMut() -> bool) -> bool {
    let deadline_ns = now_ns() + limit.as_nanos() as u64;
    loop {
        if ready() {
            return true;
        }
        if now_ns() > deadline_ns {
            return false;
        }
        pause(Duration::from_millis(10));
    }
}

/// Returns milliseconds since the Unix epoch, for comparison with timestamps reported by a node.
pub(crate) fn wall_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as i64)
}
