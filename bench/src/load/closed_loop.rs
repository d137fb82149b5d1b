//! The saturated phase: a fixed number of calls always in flight, each reply making room for the next call.

use std::ops::Range;

use anyhow::{Context as _, ensure};

use super::connection::Connection;
use super::poll;
use super::tally::Tally;
use crate::clock::now_ns;
use crate::transit::stream::Tap;
use crate::wire::Reply;

/// A contender that answers nothing for this long is broken, not slow.
pub(crate) const SILENCE_LIMIT_NS: u64 = 60_000_000_000;

pub(crate) struct Closed {
    /// Calls in flight over all connections.
    pub(crate) window: usize,
    /// The phase ends after this many seconds …
    pub(crate) seconds: f64,
    /// … or this many calls, whichever comes first.
    pub(crate) max_calls: u64,
}

pub(crate) struct ClosedResult {
    pub(crate) tally: Tally,
    /// From the first call to the last reply.
    pub(crate) elapsed_ns: u64,
}

impl ClosedResult {
    /// Decisions per second; failed calls are none.
    pub(crate) fn per_second(&self) -> f64 {
        let counts = &self.tally.counts;
        (counts.total() - counts.failed) as f64 * 1e9 / self.elapsed_ns as f64
    }
}

/// When the calls were sent. The generator shares its processors and their caches with the contender, so it
/// keeps one time for all calls of a write.
#[derive(Default)]
struct SendTimes(Vec<(Range<u64>, u64)>);

impl SendTimes {
    /// Records the latencies of calls whose replies have come together.
    fn record(&self, mut calls: &[u64], now_ns: u64, tally: &mut Tally) -> anyhow::Result<()> {
        while let Some(first) = calls.first() {
            let place = self.0.partition_point(|(together, _)| together.end <= *first);
            let (together, sent_ns) = self.0.get(place).context("a reply with a handle that no call had")?;
            let count = calls.iter().take_while(|call| together.contains(call)).count();
            tally.latency_ns.saturating_record_n(now_ns - sent_ns, count as u64);
            calls = &calls[count..];
        }
        Ok(())
    }
}

/// Runs the phase; every call is answered when it returns. A card's taps all take the same connection, so
/// that they are judged in the stream's order however many connections there are. `on_reply` gets each call's
/// number in the phase, from 0.
pub(crate) fn run(
    plan: &Closed,
    next_tap: &mut (impl FnMut() -> Tap + ?Sized),
    connections: &mut [Connection],
    on_reply: &mut (impl FnMut(u64, &Reply<'_>) + ?Sized),
) -> anyhow::Result<ClosedResult> {
    let mut tally = Tally::new();
    let mut send_times = SendTimes::default();
    let start_ns = now_ns();
    let deadline_ns = start_ns + (plan.seconds * 1e9) as u64;
    let (mut sent, mut answered) = (0u64, 0u64);
    let mut last_heard_ns = start_ns;
    let (mut interests, mut handles) = (Vec::new(), Vec::new());
    loop {
        let mut now = now_ns();
        let calls = sent..plan.max_calls.min(answered + plan.window as u64);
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
        if answered == sent {
            return Ok(ClosedResult { tally, elapsed_ns: now_ns() - start_ns });
        }
        poll::wait(&mut interests, 1_000_000_000)?;
        now = now_ns();
        for (connection, interest) in connections.iter_mut().zip(&interests) {
            if interest.readable() {
                answered += connection.receive(&mut |handle, reply| {
                    tally.count(&reply);
                    on_reply(handle, &reply);
                    handles.push(handle);
                })? as u64;
                last_heard_ns = now;
            }
        }
        send_times.record(&handles, now, &mut tally)?;
        handles.clear();
        ensure!(
            now - last_heard_ns < SILENCE_LIMIT_NS,
            "no reply for a minute, {} calls waiting",
            sent - answered
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reply_has_the_latency_of_its_own_write() {
        let (times, mut tally) = (SendTimes(vec![(0..3, 10), (3..4, 20), (4..6, 30)]), Tally::new());
        times.record(&[4, 0, 2, 3, 5, 1], 100, &mut tally).unwrap();
        assert_eq!([90, 80, 70].map(|ns| tally.latency_ns.count_at(ns)), [3, 1, 2]);
        assert!(times.record(&[6], 100, &mut tally).is_err());
    }
}
