//! The node's threads, and how the process ends when one failed that the data depends on: a state that may be
//! wrong, or a log that may not be durable, must answer nobody.

use anyhow::{Context, Result};
use std::{
    fmt::Display,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tollgate_sys::{clock, crash, logging};

/// The process's exit code then.
const EXIT_FATAL: i32 = 70;

/// Does work that the data depends on. Its failure is logged here, once, and ends the process at once; so
/// does its panic.
pub fn guarded<T, E: Display>(name: &str, work: impl FnOnce() -> Result<T, E>) -> T {
    let guard = ExitOnPanic;
    let done = work().unwrap_or_else(|error| {
        tracing::error!(thread = name, "the server cannot go on: {error:#}");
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
        tracing::error!("a thread that the data depends on panicked; the server ends");
        logging::exit(EXIT_FATAL);
    }
}

/// A thread of the node that the data depends on: its failure ends the process.
pub fn spawn(name: &str, work: impl FnOnce() -> Result<()> + Send + 'static) -> Result<JoinHandle<()>> {
    let label = name.to_string();
    let thread = std::thread::Builder::new().name(name.to_string()).spawn(move || guarded(&label, work));
    thread.with_context(|| format!("the {name} thread could not be started"))
}

/// Waits for a thread's end. One that panicked has told so already; the others are still ended in order.
pub fn join(thread: JoinHandle<()>, deadline: Instant) {
    while !thread.is_finished() {
        if clock::now() >= deadline {
            let name = thread.thread().name().unwrap_or_default().to_string();
            tracing::warn!(thread = name, "a thread is still busy; the node stops without it");
            return;
        }
        std::thread::park_timeout(Duration::from_millis(1));
    }
    let _ = thread.join();
}
