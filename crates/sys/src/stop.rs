//! Stop signals for threads, with interruptible waits and handling of SIGINT and SIGTERM.

use crate::clock;
use parking_lot::{Condvar, Mutex};
use std::{io, sync::Arc, time::Instant};
use tokio::signal::unix::{SignalKind, signal};

/// A one-shot stop signal that wakes all waiters.
#[derive(Debug, Default)]
pub struct StopSignal {
    stopped: Mutex<bool>,
    changed: Condvar,
}

impl StopSignal {
    pub fn stop(&self) {
        *self.stopped.lock() = true;
        self.changed.notify_all();
    }

    pub fn is_stopped(&self) -> bool {
        *self.stopped.lock()
    }

    /// Blocks until `deadline` or until the signal is set. Returns whether it is set.
    pub fn wait_until(&self, deadline: Instant) -> bool {
        let mut stopped = self.stopped.lock();
        while !*stopped {
            if self.changed.wait_until(&mut stopped, deadline).timed_out() {
                break;
            }
        }
        *stopped
    }

    /// Blocks until the signal is set.
    pub fn wait(&self) {
        let mut stopped = self.stopped.lock();
        while !*stopped {
            self.changed.wait(&mut stopped);
        }
    }

    /// Returns a stop signal that is set by SIGINT or SIGTERM. A second SIGINT or SIGTERM exits the process
    /// immediately.
    pub fn on_signals() -> io::Result<Arc<StopSignal>> {
        let stop = Arc::new(StopSignal::default());
        let shared = stop.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let context = runtime.enter();
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        drop(context);

        let watch = move || {
            runtime.block_on(async {
                for first in [true, false] {
                    tokio::select! {
                        _ = interrupt.recv() => {}
                        _ = terminate.recv() => {}
                    }
                    if first {
                        shared.stop();
                    }
                }
            });
            crate::logging::exit(EXIT_INTERRUPTED);
        };

        std::thread::Builder::new().name("signals".to_string()).spawn(watch)?;
        Ok(stop)
    }
}

/// A SIGINT handler that cancels the current operation instead of exiting the process.
pub struct Interrupts(Arc<Mutex<Interruption>>);

#[derive(Default)]
struct Interruption {
    is_pending: bool,
    stop: Arc<StopSignal>,
}

impl Interrupts {
    pub fn catch() -> io::Result<Interrupts> {
        let state: Arc<Mutex<Interruption>> = Arc::default();
        let shared = state.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let mut interrupt = runtime.block_on(async { signal(SignalKind::interrupt()) })?;

        let watch = move || {
            while runtime.block_on(interrupt.recv()).is_some() {
                let mut interruption = shared.lock();
                interruption.is_pending = true;
                interruption.stop.stop();
            }
        };

        std::thread::Builder::new().name("signals".to_string()).spawn(watch)?;
        Ok(Interrupts(state))
    }

    /// Returns the stop signal for the next operation, replacing the previous one. Returns `None` if a SIGINT
    /// has arrived since the last `reset`, in which case the operation must not start.
    pub fn next_stop(&self) -> Option<Arc<StopSignal>> {
        let mut interruption = self.0.lock();
        interruption.stop = Arc::default();
        (!interruption.is_pending).then(|| interruption.stop.clone())
    }

    /// Clears a pending interrupt once it has been handled.
    pub fn reset(&self) {
        self.0.lock().is_pending = false;
    }
}

/// The conventional exit code after SIGINT.
const EXIT_INTERRUPTED: i32 = 130;

/// Returns `instant`, capped at the optional deadline `end`.
pub fn earlier(instant: Instant, end: Option<Instant>) -> Instant {
    end.map_or(instant, |end| end.min(instant))
}

/// Returns whether the optional deadline `end` has passed.
pub fn has_passed(end: Option<Instant>) -> bool {
    end.is_some_and(|end| end <= clock::now())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn wait_ends_at_deadline_or_on_stop() {
        let stop = Arc::new(StopSignal::default());
        assert!(!stop.wait_until(clock::now() + Duration::from_millis(1)));

        let waiter = {
            let stop = stop.clone();
            std::thread::spawn(move || stop.wait_until(clock::now() + Duration::from_secs(600)))
        };
        stop.stop();
        assert!(waiter.join().unwrap());
        assert!(stop.is_stopped());
        stop.wait();
    }

    #[test]
    fn optional_deadlines_cap_and_expire() {
        let now = clock::now();
        let later = now + Duration::from_secs(600);
        assert_eq!(
            (earlier(later, Some(now)), earlier(now, Some(later)), earlier(now, None)),
            (now, now, now)
        );
        assert!(has_passed(Some(now)) && !has_passed(Some(later)) && !has_passed(None));
    }
}
