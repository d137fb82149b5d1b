//! Callers that wait for each answer before they call again, as those over HTTP do: one call at a time on
//! each connection. Saturated, or at a fixed rate; then a call's latency runs from its intended time, also
//! while no connection is free for it.

use std::collections::VecDeque;

use anyhow::ensure;

use super::closed_loop::SILENCE_LIMIT_NS;
use super::connection::Connection;
use super::open_loop::{Schedule, TICK_NS, wait_for};
use super::tally::Tally;
use crate::clock::now_ns;
use crate::wire::Reply;

pub(crate) struct Calls {
    /// None: each answer makes room for the next call.
    pub(crate) per_second: Option<f64>,
    /// The last call is sent after this many seconds …
    pub(crate) seconds: f64,
    /// … or is the last of this many, whichever comes first.
    pub(crate) max_calls: u64,
}

pub(crate) struct CallersResult {
    pub(crate) tally: Tally,
    /// From the first call to the last answer.
    pub(crate) elapsed_ns: u64,
    /// Longest time that the generator woke up after it had wanted to.
    pub(crate) latest_wake_ns: u64,
}

impl CallersResult {
    /// Answers per second; failed calls are none.
    pub(crate) fn per_second(&self) -> f64 {
        let counts = &self.tally.counts;
        (counts.total() - counts.failed) as f64 * 1e9 / self.elapsed_ns as f64
    }
}

/// Every call is answered when it returns. Calls are numbered from 0; `on_reply` gets that number.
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
    let mut since_ns = vec![0; connections.len()];
    // In turn: servers close connections that nobody uses.
    let mut idle: VecDeque<usize> = (0..connections.len()).collect();
    let (mut sent, mut answered, mut latest_wake_ns, mut last_heard_ns) = (0u64, 0u64, 0u64, start_ns);
    let (mut busy, mut interests) = (Vec::new(), Vec::new());
    loop {
        let mut now = now_ns();
        let intended_ns = |call| schedule.map_or(now, |schedule| schedule.intended_ns(call));
        let is_over = |call| intended_ns(call) >= deadline_ns || call >= calls.max_calls;
        while !is_over(sent) && intended_ns(sent) <= now {
            let Some(free) = idle.pop_front() else { break };
            since_ns[free] = intended_ns(sent);
            connections[free].queue(sent, &next_call());
            connections[free].flush()?;
            sent += 1;
        }
        if answered == sent && is_over(sent) {
            return Ok(CallersResult { tally, elapsed_ns: now_ns() - start_ns, latest_wake_ns });
        }
        let is_due_later = schedule.is_some() && !idle.is_empty() && !is_over(sent);
        let wake_ns = if is_due_later { intended_ns(sent).max(now + TICK_NS) } else { now + 100_000_000 };
        interests.clear();
        // To look at a socket takes time from the contender, and most of them are idle at a fixed rate.
        busy.clear();
        busy.extend((0..connections.len()).filter(|number| connections[*number].is_waiting()));
        interests.extend(busy.iter().map(|number| connections[*number].interest()));
        now = wait_for(&mut interests, wake_ns)?;
        latest_wake_ns = latest_wake_ns.max(now.saturating_sub(wake_ns));
        for (&number, interest) in busy.iter().zip(&interests) {
            let connection = &mut connections[number];
            // What a full socket did not take of a request.
            connection.flush()?;
            if interest.readable() {
                answered += connection.receive(&mut |call, reply| {
                    tally.reply(&reply, now.saturating_sub(since_ns[number]));
                    on_reply(call, &reply);
                    idle.push_back(number);
                })? as u64;
                last_heard_ns = now;
            }
        }
        let is_silent = answered < sent && now - last_heard_ns > SILENCE_LIMIT_NS;
        ensure!(!is_silent, "no answer for a minute, {} calls waiting", sent - answered);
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

    /// Answers every request, each connection on a thread of its own.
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
    fn every_call_is_sent_once_and_answered() {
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
