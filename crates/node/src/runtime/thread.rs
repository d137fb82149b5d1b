//! Fail-stop handling for critical threads. If one fails, the process exits, because it must not serve from
//! state that may be wrong or a WAL that may not be durable.

use anyhow::{Context, Result};
use std::{
    fmt::Display,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tollgate_sys::{clock, crash, logging};

/// Exit code after a fatal error.
const EXIT_FATAL: i32 = 70;

/// Runs critical work. If it fails or panics, logs the error and exits the process immediately.
pub fn guarded<T, E: Display>(name: &str, work: impl FnOnce() -> Result<T, E>) -> T {
    let guard = ExitOnPanic;
    let done = work().unwrap_or_else(|error| {
        tracing::error!(thread = name, "fatal error, exiting: {error:#}");
        logging::exit(EXIT_FATAL);
    });

    std::mem::forget(guard);
    done
}

/// A guard that terminates the process when dropped. It must be forgotten when the work completes normally.
pub(super) struct ExitOnPanic;

impl Drop for ExitOnPanic {
    fn drop(&mut self) {
        crash::notify();
        tracing::error!("a critical thread panicked, exiting");
        logging::exit(EXIT_FATAL);
    }
}

/// Spawns a critical thread, whose failure terminates the process.
pub fn spawn(name: &str, work: impl FnOnce() -> Result<()> + Send + 'static) -> Result<JoinHandle<()>> {
    let label = name.to_string();
    let thread = std::thread::Builder::new().name(name.to_string()).spawn(move || guarded(&label, work));
    thread.with_context(|| format!("cannot spawn the {name} thread"))
}

/// Waits for a thread until `deadline`. A panic has already been reported and is ignored, so that shutdown
/// can continue.
pub fn join(thread: JoinHandle<()>, deadline: Instant) {
    // `JoinHandle::join` has no timeout.
    while !thread.is_finished() {
        if clock::now() >= deadline {
            let name = thread.thread().name().unwrap_or_default().to_string();
            tracing::warn!(thread = name, "thread did not stop in time; shutting down without it");
            return;
        }
        std::thread::park_timeout(Duration::from_millis(1));
    }
    let _ = thread.join();
}
