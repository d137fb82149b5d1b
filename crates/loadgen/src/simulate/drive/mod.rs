//! Runs the simulators against a server. Each driver blocks its calling thread until it is stopped.

pub(crate) mod card_loader;
pub mod cards;
pub mod kafka;
pub mod line;
pub mod payments;
pub mod riders;
pub mod shop;
pub mod trains;

use std::{
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};
use tollgate_client::{ClientError, ServerAddress};
use tollgate_sys::{
    clock,
    stop::{self, StopSignal},
};

/// The settings shared by all simulators.
#[derive(Clone)]
pub struct DriverContext {
    pub server: ServerAddress,
    pub stop: Arc<StopSignal>,
    /// The time at which to stop, or `None` to run until signaled.
    pub end: Option<Instant>,
    /// The maximum number of calls in flight.
    pub window: u32,
}

/// The request rate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Rate {
    PerSecond(f64),
    /// As fast as the server responds.
    Max,
}

/// The time to wait for outstanding responses at the end of a run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A clock that counts microseconds since a driver started.
struct Stopwatch(Instant);

/// Returns the first tick after `time`. All simulators wake at the same ticks and send the calls that are
/// due, which avoids a wakeup per call. Latency is measured from the time that a call was due.
fn at_tick(time: Instant) -> Instant {
    const TICK_US: u64 = 1_000;
    static FIRST: LazyLock<Instant> = LazyLock::new(clock::now);
    let since_us = time.saturating_duration_since(*FIRST).as_micros() as u64 + 1;
    *FIRST + Duration::from_micros(since_us.next_multiple_of(TICK_US))
}

impl Stopwatch {
    fn start() -> Stopwatch {
        Stopwatch(clock::now())
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.0.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn at(&self, us: u64) -> Instant {
        self.0 + Duration::from_micros(us)
    }
}

impl DriverContext {
    /// Waits until `time` or the end of the run. Returns whether the run should continue.
    fn wait_until(&self, time: Instant) -> bool {
        let time = at_tick(time);
        !self.stop.wait_until(stop::earlier(time, self.end)) && !stop::has_passed(self.end)
    }

    fn is_running(&self) -> bool {
        !self.stop.is_stopped() && !stop::has_passed(self.end)
    }
}

/// The result of a simulator run. Losing the connection is an error unless a stop was requested.
type DriverResult = Result<(), ClientError>;
