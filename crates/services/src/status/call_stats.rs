//! Per-connection call statistics: counts, outcomes, and latency from socket read to reply.
//!
//! To keep overhead low, calls are counted per socket read and per batch of replies. All procedures called in
//! the same read are assigned its mean latency. The connection's network thread and the executors update the
//! statistics, and any thread can read them.

use parking_lot::Mutex;
use std::collections::VecDeque;
use tollgate_engine::call::Arrival;
use tollgate_registry::registry::ProcedureId;

/// The call statistics of one connection.
#[derive(Debug, Default)]
pub struct CallStats(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    procedures: Vec<(ProcedureId, Calls)>,
    /// Socket reads that still have calls in flight, oldest first.
    reads: VecDeque<Read>,
}

/// The statistics of one procedure on one connection. Latencies are in microseconds and cover completed
/// calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Calls {
    pub invocations: u64,
    /// Calls that the procedure aborted.
    pub aborts: u64,
    /// Calls that failed, for example because of invalid parameters, a constraint violation or a panic.
    pub failures: u64,
    pub completed: u64,
    pub sum_us: u64,
    pub min_us: u64,
    pub max_us: u64,
}

/// The calls received in one socket read.
#[derive(Debug)]
struct Read {
    received_us: u64,
    calls: Vec<(ProcedureId, u32)>,
    waiting: u32,
    times: Times,
}

#[derive(Clone, Copy, Debug)]
struct Times {
    calls: u64,
    sum_us: u64,
    min_us: u64,
    max_us: u64,
}

impl CallStats {
    /// Records the number of calls to each procedure in one socket read. Each call must later get a reply.
    pub fn record_read(&self, received_us: u64, calls: Vec<(ProcedureId, u32)>) {
        let mut inner = self.0.lock();
        for &(procedure, count) in &calls {
            inner.entry(procedure).invocations += u64::from(count);
        }

        let waiting = calls.iter().map(|(_, count)| count).sum();
        let times = Times { calls: 0, sum_us: 0, min_us: u64::MAX, max_us: 0 };
        if waiting > 0 {
            inner.reads.push_back(Read { received_us, calls, waiting, times });
        }
    }

    /// Records a call that admission control rejected.
    pub fn record_rejection(&self, procedure: ProcedureId) {
        let mut inner = self.0.lock();
        let calls = inner.entry(procedure);
        calls.invocations += 1;
        calls.failures += 1;
    }

    /// Records a call that aborted or failed. Its reply is recorded separately.
    pub fn record_rollback(&self, procedure: ProcedureId, aborted: bool) {
        let mut inner = self.0.lock();
        let calls = inner.entry(procedure);
        if aborted {
            calls.aborts += 1;
        } else {
            calls.failures += 1;
        }
    }

    /// Records the latency of a batch of replies.
    pub fn record_replies(&self, arrivals: &[Arrival], now_us: u64) {
        let mut inner = self.0.lock();
        for arrival in arrivals {
            inner.record_reply(*arrival, now_us);
        }
    }

    /// Returns the statistics of each procedure that was called.
    pub fn calls(&self) -> Vec<(ProcedureId, Calls)> {
        self.0.lock().procedures.clone()
    }
}

impl Inner {
    /// Matches completed calls to the socket reads that received them.
    fn record_reply(&mut self, arrival: Arrival, now_us: u64) {
        let us = now_us.saturating_sub(arrival.received_us);
        let mut calls = arrival.calls;
        let mut index = 0;

        // Several reads can have the same microsecond timestamp.
        while calls > 0 && index < self.reads.len() {
            let read = &mut self.reads[index];
            if read.received_us != arrival.received_us {
                index += 1;
                continue;
            }

            let matched = calls.min(read.waiting);
            calls -= matched;
            read.waiting -= matched;
            read.times.add(us, u64::from(matched));
            if read.waiting > 0 {
                return;
            }

            let read = self.reads.remove(index).expect("the index is in bounds");
            for (procedure, count) in read.calls {
                self.entry(procedure).add_latency(read.times, u64::from(count));
            }
        }
    }

    fn entry(&mut self, procedure: ProcedureId) -> &mut Calls {
        let index = self.procedures.iter().position(|(known, _)| *known == procedure).unwrap_or_else(|| {
            self.procedures.push((procedure, Calls::default()));
            self.procedures.len() - 1
        });
        &mut self.procedures[index].1
    }
}

impl Times {
    fn add(&mut self, us: u64, calls: u64) {
        self.calls += calls;
        self.sum_us += us * calls;
        self.min_us = self.min_us.min(us);
        self.max_us = self.max_us.max(us);
    }
}

impl Calls {
    /// Adds `calls` completed calls at the mean latency of their socket read.
    fn add_latency(&mut self, times: Times, calls: u64) {
        let is_first = self.completed == 0;
        self.completed += calls;
        self.sum_us += times.sum_us / times.calls.max(1) * calls;
        self.min_us = if is_first { times.min_us } else { self.min_us.min(times.min_us) };
        self.max_us = self.max_us.max(times.max_us);
    }

    pub fn mean_us(&self) -> u64 {
        self.sum_us.checked_div(self.completed).unwrap_or(0)
    }

    /// Returns the change since `earlier`. The minimum and maximum still cover all calls.
    pub fn since(&self, earlier: &Calls) -> Calls {
        Calls {
            invocations: self.invocations - earlier.invocations,
            aborts: self.aborts - earlier.aborts,
            failures: self.failures - earlier.failures,
            completed: self.completed - earlier.completed,
            sum_us: self.sum_us - earlier.sum_us,
            ..*self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_share_the_latency_of_their_socket_read() {
        let stats = CallStats::default();
        stats.record_read(100, vec![(3, 10)]);
        stats.record_read(200, vec![(3, 2), (5, 2)]);
        stats.record_read(200, vec![(5, 1)]);
        stats.record_replies(&[Arrival { received_us: 100, calls: 4 }], 150);
        assert_eq!(
            stats.calls()[0].1,
            Calls { invocations: 12, ..Calls::default() },
            "some calls are still in flight"
        );

        // One batch of replies spans two reads, and the first read is completed by a second batch.
        stats.record_replies(&[Arrival { received_us: 200, calls: 5 }], 1_200);
        stats.record_replies(&[Arrival { received_us: 100, calls: 6 }], 160);
        stats.record_rollback(5, true);
        stats.record_rollback(5, false);
        stats.record_rejection(7);

        let three = Calls {
            invocations: 12,
            completed: 12,
            sum_us: 10 * 56 + 2_000,
            min_us: 50,
            max_us: 1_000,
            ..Calls::default()
        };

        let five = Calls {
            invocations: 3,
            aborts: 1,
            failures: 1,
            completed: 3,
            sum_us: 3_000,
            min_us: 1_000,
            max_us: 1_000,
        };

        let seven = Calls { invocations: 1, failures: 1, ..Calls::default() };
        assert_eq!(stats.calls(), [(3, three), (5, five), (7, seven)]);
        assert_eq!((five.mean_us(), seven.mean_us()), (1_000, 0));
        assert!(stats.0.lock().reads.is_empty());
        assert_eq!(five.since(&five), Calls { min_us: 1_000, max_us: 1_000, ..Calls::default() });

        // Replies to untracked calls, such as system procedures, are ignored.
        stats.record_replies(&[Arrival { received_us: 300, calls: 1 }], 400);
        assert_eq!(stats.calls().len(), 3);
    }
}
