//! Open-loop load at a fixed rate.
//!
//! Call `i` is scheduled at `start + i / rate`, and its latency is measured from that time even if it is sent
//! late. This avoids coordinated omission: a stall counts against every call that it delays.

use super::{closed_loop::REPLY_TIMEOUT_NS, connection::Connection, poll, tally::Tally};
use crate::{
    clock::now_ns,
    transit::{reference::Outcome, stream::Tap},
};
use anyhow::ensure;

/// Interval at which the generator sends calls and polls for replies. It sleeps in between to leave the CPUs
/// to the server. The wait counts toward each call's latency.
pub(crate) const TICK_NS: u64 = 250_000;

/// Limit on calls in flight to an overloaded server. Further calls wait, which counts toward their latency.
const MAX_IN_FLIGHT: u64 = 1_000_000;

/// The rate and duration of an open-loop phase.
pub(crate) struct OpenLoop {
    pub(crate) calls_per_s: f64,
    pub(crate) seconds: f64,
}

/// The intended send time of each call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    start_ns: u64,
    interval_ns: f64,
}

impl Schedule {
    pub(crate) fn new(start_ns: u64, calls_per_s: f64) -> Self {
        assert!(calls_per_s > 0.0, "the rate must be positive");
        Self { start_ns, interval_ns: 1e9 / calls_per_s }
    }

    /// Returns the intended send time of the call with the given zero-based index.
    pub(crate) fn intended_ns(&self, call: u64) -> u64 {
        self.start_ns + (call as f64 * self.interval_ns) as u64
    }
}

pub(crate) struct OpenResult {
    pub(crate) schedule: Schedule,
    pub(crate) tally: Tally,
    /// Peak number of calls in flight. A large value means that the server did not sustain the rate.
    pub(crate) max_in_flight: u64,
    /// Maximum delay between a scheduled and an actual wakeup of the generator. A large value means that the
    /// machine stalled, so the tail latency may not be the server's fault.
    pub(crate) max_lag_ns: u64,
    /// Longest interval without a successful reply.
    pub(crate) longest_outage_ns: u64,
}

/// Runs a phase and waits for all replies. A call's handle is its index in the schedule.
pub(crate) fn run(
    plan: &OpenLoop,
    next_tap: &mut dyn FnMut() -> Tap,
    connections: &mut [Connection],
) -> anyhow::Result<OpenResult> {
    run_until(plan, &|| false, next_tap, connections)
}

/// Runs a phase like `run`, but stops sending as soon as `is_done` returns true.
pub(crate) fn run_until(
    plan: &OpenLoop,
    is_done: &dyn Fn() -> bool,
    next_tap: &mut dyn FnMut() -> Tap,
    connections: &mut [Connection],
) -> anyhow::Result<OpenResult> {
    let mut tally = Tally::new();
    let mut calls = (plan.calls_per_s * plan.seconds) as u64;
    let start_ns = now_ns();
    let schedule = Schedule::new(start_ns, plan.calls_per_s);
    let intended_ns = |call: u64| schedule.intended_ns(call);

    let mut sent = 0u64;
    let mut completed = 0u64;
    let mut max_in_flight = 0u64;
    let mut max_lag_ns = 0u64;
    let mut last_reply_ns = start_ns;
    let mut last_decision_ns = start_ns;
    let mut longest_outage_ns = 0;
    let mut interests = Vec::new();

    while completed < calls {
        let mut now = now_ns();
        while sent < calls && intended_ns(sent) <= now && sent - completed < MAX_IN_FLIGHT {
            let tap = next_tap();
            let connection = tap.card_id as usize % connections.len();
            connections[connection].queue(sent, &tap);
            sent += 1;
        }

        if is_done() {
            calls = sent;
        }

        max_in_flight = max_in_flight.max(sent - completed);
        interests.clear();
        for connection in connections.iter_mut() {
            connection.flush()?;
            interests.push(connection.interest());
        }

        let next_ns = if sent < calls { intended_ns(sent).max(now + TICK_NS) } else { now + 100_000_000 };
        now = wait_for(&mut interests, next_ns)?;
        max_lag_ns = max_lag_ns.max(now.saturating_sub(next_ns));
        for (connection, interest) in connections.iter_mut().zip(&interests) {
            if interest.readable() {
                let replies = connection.receive(&mut |handle, reply| {
                    tally.reply(&reply, now.saturating_sub(intended_ns(handle)));
                    longest_outage_ns = longest_outage_ns.max(now - last_decision_ns);
                    if reply.outcome != Outcome::Failed {
                        last_decision_ns = now;
                    }
                })?;

                completed += replies as u64;
                last_reply_ns = now;
            }
        }

        ensure!(
            now - last_reply_ns < REPLY_TIMEOUT_NS,
            "no reply within 60 s with {} calls in flight",
            sent - completed
        );
    }

    Ok(OpenResult { schedule, tally, max_in_flight, max_lag_ns, longest_outage_ns })
}

/// Waits until `until_ns`, polls the sockets, and returns the current time. A wait of more than one tick ends
/// early if a socket becomes ready.
pub(super) fn wait_for(interests: &mut [poll::Interest], until_ns: u64) -> anyhow::Result<u64> {
    let wait_ns = until_ns.saturating_sub(now_ns());
    if wait_ns <= TICK_NS {
        poll::wait(&mut [], wait_ns)?;
        poll::wait(interests, 0)?;
    } else {
        poll::wait(interests, wait_ns)?;
    }

    Ok(now_ns())
}
