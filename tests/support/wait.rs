//! Clock access, sleeping and polling for tests. The timeout is generous, so that tests neither fail on a
//! slow machine nor hang forever.

#![allow(clippy::disallowed_methods, reason = "this module wraps the clock for tests")]

use std::{
    thread,
    time::{Duration, Instant},
};

/// The time after which a test is considered hung. It allows for a debug build on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);

/// Calls `poll` until it returns a value. Returns `None` after `TIMEOUT`.
pub(crate) fn until<T>(mut poll: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        if let Some(value) = poll() {
            return Some(value);
        }
        if start.elapsed() > TIMEOUT {
            return None;
        }
        thread::sleep(Duration::from_millis(10));
    }
}

/// Polls `condition` until it holds. Returns `None` after `TIMEOUT`.
pub(crate) fn until_true(condition: impl FnMut() -> bool) -> Option<()> {
    until_matches(condition, |holds| *holds).map(drop)
}

/// Calls `poll` until its result satisfies `accepts`, and returns that result. Returns `None` after
/// `TIMEOUT`.
pub(crate) fn until_matches<T>(
    mut poll: impl FnMut() -> T,
    mut accepts: impl FnMut(&T) -> bool,
) -> Option<T> {
    until(|| {
        let value = poll();
        accepts(&value).then_some(value)
    })
}

/// Sleeps to let a workload run or to simulate a slow client. To wait for a condition, use `until`.
pub(crate) fn pause(time: Duration) {
    thread::sleep(time);
}

/// Returns the current monotonic time.
pub(crate) fn now() -> Instant {
    Instant::now()
}
