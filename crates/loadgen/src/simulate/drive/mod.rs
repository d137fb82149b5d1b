//! The simulators against a server: each is a loop on its caller's thread, until it is told to stop.

pub mod cards;
pub mod kafka;
pub mod line;
pub mod payments;
pub mod riders;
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

/// How fast to go.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Rate {
    PerSecond(f64),
    /// As fast as the server answers.
    Max,
}

/// How long a simulator waits for its last replies.
const LAST_REPLIES_MAX: Duration = Duration::from_secs(30);

/// Microseconds since a driver began.
struct Stopwatch(Instant);

/// Returns the first tick after `moment`. All simulators wake at the same ticks and send the calls that are
/// due, which avoids a wakeup per call. Latency is measured from the time that a call was due.
fn at_tick(moment: Instant) -> Instant {
    const TICK_US: u64 = 1_000;
    static FIRST: LazyLock<Instant> = LazyLock::new(clock::now);
    let since_us = moment.saturating_duration_since(*FIRST).as_micros() as u64 + 1;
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
    /// Waits until then, but no longer than until the end; true: go on.
    fn wait_until(&self, moment: Instant) -> bool {
        let moment = at_tick(moment);
        !self.stop.wait_until(stop::earlier(moment, self.end)) && !stop::has_passed(self.end)
    }

    fn goes_on(&self) -> bool {
        !self.stop.is_stopped() && !stop::has_passed(self.end)
    }
}

/// The result of a simulator run. Losing the connection is an error unless a stop was requested.
type DriverResult = Result<(), ClientError>;
