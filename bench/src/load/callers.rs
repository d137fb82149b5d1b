//! Load without pipelining, as HTTP clients generate it: each connection has at most one call in flight.
//!
//! At a fixed rate, latency is measured from a call's scheduled time and includes any wait for a free
//! connection.

use std::collections::VecDeque;

use anyhow::ensure;

use super::closed_loop::REPLY_TIMEOUT_NS;
use super::connection::Connection;
use super::open_loop::{Schedule, TICK_NS, wait_for};
use super::tally::Tally;
use crate::clock::now_ns;
use crate::wire::Reply;

/// The rate and length of a phase, which ends when either limit is reached.
pub(crate) struct Calls {
    /// Fixed call rate, or `None` to send the next call as soon as a connection is free.
    pub(crate) per_second: Option<f64>,
    /// Maximum time spent sending calls.
    pub(crate) seconds: f64,
    pub(crate) max_calls: u64,
}

pub(crate) struct CallersResult {
    pub(crate) tally: Tally,
    /// Time from the first call to the last reply.
    pub(crate) elapsed_ns: u64,
    /// Maximum delay between a scheduled and an actual wakeup of the generator.
    pub(crate) max_lag_ns: u64,
}

impl CallersResult {
    /// Returns successful calls per second.
    pub(crate) fn per_second(&self) -> f64 {
        let counts = &self.tally.counts;
        (counts.total() - counts.failed) as f64 * 1e9 / self.elapsed_ns as f64
    }
}

/// Runs a phase and waits for all replies. `on_reply` receives each reply with its zero-based call index.
pub(crate) fn run<Call>(
    calls: &Calls,
    next_call: &mut dyn FnMut() -> Call,
    connections: &mut [Connection<Call>],
    on_reply: &mut dyn FnMut(u64, &Reply<'_>),
) -> anyhow::Result<CallersResult> {
    let mut tally = Tally::new();
    let start_ns = now_ns();
    let schedule = calls.per_second.map(|per_second| Schedule::new(start_ns, per_second));
    let deadline_ns = start_ns + (calls.seconds * 1e9) as u64;
    let mut scheduled_ns = vec![0; connections.len()];

    // Rotate through the connections, because servers close idle ones.
    let mut idle: VecDeque<usize> = (0..connections.len()).collect();
    let mut sent = 0u64;
    let mut completed = 0u64;
    let mut max_lag_ns = 0u64;
    let mut last_reply_ns = start_ns;
    let mut busy = Vec::new();
    let mut interests = Vec::new();

    loop {
        let mut now = now_ns();
        let intended_ns = |call| schedule.map_or(now, |schedule| schedule.intended_ns(call));
        let is_done = |call| intended_ns(call) >= deadline_ns || call >= calls.max_calls;
        while !is_done(sent) && intended_ns(sent) <= now {
            let Some(free) = idle.pop_front() else { break };
            scheduled_ns[free] = intended_ns(sent);
            connections[free].queue(sent, &next_call());
            connections[free].flush()?;
            sent += 1;
        }

        if completed == sent && is_done(sent) {
            return Ok(CallersResult { tally, elapsed_ns: now_ns() - start_ns, max_lag_ns });
        }

        let is_due_later = schedule.is_some() && !idle.is_empty() && !is_done(sent);
        let wake_ns = if is_due_later { intended_ns(sent).max(now + TICK_NS) } else { now + 100_000_000 };
        interests.clear();

        // Poll only busy sockets. Most are idle at a fixed rate, and polling takes CPU time from the server.
        busy.clear();
        busy.extend((0..connections.len()).filter(|number| connections[*number].is_waiting()));
        interests.extend(busy.iter().map(|number| connections[*number].interest()));
        now = wait_for(&mut interests, wake_ns)?;
        max_lag_ns = max_lag_ns.max(now.saturating_sub(wake_ns));

        for (&number, interest) in busy.iter().zip(&interests) {
            let connection = &mut connections[number];
            // Send the rest of a partially written request.
            connection.flush()?;
            if interest.readable() {
                completed += connection.receive(&mut |call, reply| {
                    tally.reply(&reply, now.saturating_sub(scheduled_ns[number]));
                    on_reply(call, &reply);
                    idle.push_back(number);
                })? as u64;
                last_reply_ns = now;
            }
        }

        let timed_out = completed < sent && now - last_reply_ns > REPLY_TIMEOUT_NS;
        ensure!(!timed_out, "no reply within 60 s with {} calls in flight", sent - completed);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read as _, Write as _},
        net::{TcpListener, TcpStream},
    };

    use super::*;
    use crate::wire::http::{HttpCodec, post};

    /// Opens `count` connections to a stub server that responds to every request with 200.
    fn connections(count: usize) -> Vec<Connection<Vec<u8>>> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for mut socket in listener.incoming().flatten() {
                std::thread::spawn(move || {
                    let mut request = post("/", "{}");
                    while socket.read_exact(&mut request).is_ok() {
                        socket.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").unwrap();
                    }
                });
            }
        });

        let connect = |_| Connection::new(TcpStream::connect(address).unwrap(), Box::new(HttpCodec)).unwrap();
        (0..count).map(connect).collect()
    }

    #[test]
    fn every_call_completes_exactly_once() {
        for per_second in [None, Some(10_000.0)] {
            let calls = Calls { per_second, seconds: 60.0, max_calls: 1_000 };
            let mut numbers = Vec::new();
            let result = run(&calls, &mut || post("/", "{}"), &mut connections(3), &mut |call, _| {
                numbers.push(call);
            });
            assert_eq!(result.unwrap().tally.latency_ns.len(), 1_000);

            numbers.sort_unstable();
            assert_eq!(numbers, (0..1_000).collect::<Vec<u64>>());
        }
    }
}
