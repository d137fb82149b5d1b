//! Closed-loop load, which saturates a server by keeping a fixed number of calls in flight.

use std::ops::Range;

use anyhow::{Context as _, ensure};

use super::connection::Connection;
use super::poll;
use super::tally::Tally;
use crate::clock::now_ns;
use crate::transit::stream::Tap;
use crate::wire::Reply;

/// Time without any reply after which a phase fails.
pub(crate) const REPLY_TIMEOUT_NS: u64 = 60_000_000_000;

/// The concurrency and length of a closed-loop phase, which ends when either limit is reached.
pub(crate) struct ClosedLoop {
    /// Total number of calls in flight across all connections.
    pub(crate) window: usize,
    /// Maximum time spent sending calls.
    pub(crate) seconds: f64,
    pub(crate) max_calls: u64,
}

pub(crate) struct ClosedResult {
    pub(crate) tally: Tally,
    /// Time from the first call to the last reply.
    pub(crate) elapsed_ns: u64,
}

impl ClosedResult {
    /// Returns successful calls per second.
    pub(crate) fn per_second(&self) -> f64 {
        let counts = &self.tally.counts;
        (counts.total() - counts.failed) as f64 * 1e9 / self.elapsed_ns as f64
    }
}

/// The send time of each batch of calls. One timestamp per batch minimizes the generator's use of the CPU
/// caches, which it shares with the server.
#[derive(Default)]
struct SendTimes(Vec<(Range<u64>, u64)>);

impl SendTimes {
    /// Records the latency of `calls`, whose replies arrived at `now_ns`.
    fn record(&self, mut calls: &[u64], now_ns: u64, tally: &mut Tally) -> anyhow::Result<()> {
        while let Some(first) = calls.first() {
            let index = self.0.partition_point(|(batch, _)| batch.end <= *first);
            let (batch, sent_ns) = self.0.get(index).context("received a reply with an unknown handle")?;
            let count = calls.iter().take_while(|call| batch.contains(call)).count();
            tally.latency_ns.saturating_record_n(now_ns - sent_ns, count as u64);
            calls = &calls[count..];
        }

        Ok(())
    }
}

/// Runs a phase and waits for all replies. `on_reply` receives each reply with its zero-based call index.
///
/// All taps of a card use the same connection, so that they are evaluated in stream order.
pub(crate) fn run(
    plan: &ClosedLoop,
    next_tap: &mut (impl FnMut() -> Tap + ?Sized),
    connections: &mut [Connection],
    on_reply: &mut (impl FnMut(u64, &Reply<'_>) + ?Sized),
) -> anyhow::Result<ClosedResult> {
    let mut tally = Tally::new();
    let mut send_times = SendTimes::default();
    let start_ns = now_ns();
    let deadline_ns = start_ns + (plan.seconds * 1e9) as u64;
    let mut sent = 0u64;
    let mut completed = 0u64;
    let mut last_reply_ns = start_ns;
    let mut interests = Vec::new();
    let mut handles = Vec::new();

    loop {
        let mut now = now_ns();
        let calls = sent..plan.max_calls.min(completed + plan.window as u64);
        if now < deadline_ns && !calls.is_empty() {
            for call in calls.clone() {
                let tap = next_tap();
                connections[tap.card_id as usize % connections.len()].queue(call, &tap);
            }

            sent = calls.end;
            send_times.0.push((calls, now));
        }

        interests.clear();
        for connection in connections.iter_mut() {
            connection.flush()?;
            interests.push(connection.interest());
        }

        if completed == sent {
            return Ok(ClosedResult { tally, elapsed_ns: now_ns() - start_ns });
        }

        poll::wait(&mut interests, 1_000_000_000)?;
        now = now_ns();
        for (connection, interest) in connections.iter_mut().zip(&interests) {
            if interest.readable() {
                completed += connection.receive(&mut |handle, reply| {
                    tally.count(&reply);
                    on_reply(handle, &reply);
                    handles.push(handle);
                })? as u64;
                last_reply_ns = now;
            }
        }

        send_times.record(&handles, now, &mut tally)?;
        handles.clear();
        ensure!(
            now - last_reply_ns < REPLY_TIMEOUT_NS,
            "no reply within 60 s with {} calls in flight",
            sent - completed
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_is_measured_from_batch_send_time() {
        let times = SendTimes(vec![(0..3, 10), (3..4, 20), (4..6, 30)]);
        let mut tally = Tally::new();
        times.record(&[4, 0, 2, 3, 5, 1], 100, &mut tally).unwrap();
        assert_eq!([90, 80, 70].map(|ns| tally.latency_ns.count_at(ns)), [3, 1, 2]);
        assert!(times.record(&[6], 100, &mut tally).is_err());
    }
}
