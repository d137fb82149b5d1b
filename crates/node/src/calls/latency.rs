//! Call latency across all front ends, measured from the socket read until the reply is handed to the
//! connection. Executors record the samples, and any thread can read them.

use hdrhistogram::Histogram;
use parking_lot::Mutex;
use tollgate_engine::call::Arrival;

/// Latency histograms in microseconds: one since startup and one for the current interval.
pub struct Latency(Mutex<Inner>);

struct Inner {
    total: Histogram<u64>,
    sum_us: u64,
    current: Histogram<u64>,
    current_start_ms: i64,
    last: Option<Interval>,
}

/// The latencies recorded during one interval.
#[derive(Clone)]
pub struct Interval {
    pub end_ms: i64,
    pub length_ms: u32,
    /// Latencies in microseconds.
    pub histogram: Histogram<u64>,
}

/// Upper bound of the histograms (one minute). Larger values are clamped.
const LATENCY_MAX_US: u64 = 60_000_000;

impl Latency {
    pub fn new(now_ms: i64) -> Latency {
        let histogram = || Histogram::new_with_bounds(1, LATENCY_MAX_US, 3).expect("the bounds are valid");

        Latency(Mutex::new(Inner {
            total: histogram(),
            sum_us: 0,
            current: histogram(),
            current_start_ms: now_ms,
            last: None,
        }))
    }

    /// Records the latency of calls that complete at `now_us`, which must come from the same clock as
    /// `arrivals`.
    pub fn record(&self, arrivals: &[Arrival], now_us: u64) {
        let mut inner = self.0.lock();
        for arrival in arrivals {
            let latency_us = now_us.saturating_sub(arrival.received_us).clamp(1, LATENCY_MAX_US);
            let calls = u64::from(arrival.calls);
            inner.total.saturating_record_n(latency_us, calls);
            inner.current.saturating_record_n(latency_us, calls);
            inner.sum_us += latency_us * calls;
        }
    }

    /// Returns the histogram of all calls since startup.
    pub fn total(&self) -> Histogram<u64> {
        self.0.lock().total.clone()
    }

    pub fn sum_us(&self) -> u64 {
        self.0.lock().sum_us
    }

    /// Ends the current interval and starts a new one.
    pub fn end_interval(&self, now_ms: i64) {
        let mut inner = self.0.lock();
        inner.last = Some(inner.current(now_ms));
        inner.current.reset();
        inner.current_start_ms = now_ms;
    }

    /// Returns the last completed interval, or the current one if none has completed yet.
    pub fn last_interval(&self, now_ms: i64) -> Interval {
        let inner = self.0.lock();
        inner.last.clone().unwrap_or_else(|| inner.current(now_ms))
    }
}

impl Inner {
    fn current(&self, now_ms: i64) -> Interval {
        let length_ms = u32::try_from(now_ms - self.current_start_ms).unwrap_or(0);
        Interval { end_ms: now_ms, length_ms, histogram: self.current.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_excludes_calls_of_other_intervals() {
        let latency = Latency::new(1_000);
        latency.record(&[Arrival { received_us: 0, calls: 1 }, Arrival { received_us: 20, calls: 1 }], 50);
        let first = latency.last_interval(1_500);
        assert_eq!((first.end_ms, first.length_ms, first.histogram.len()), (1_500, 500, 2));

        latency.end_interval(6_000);
        latency.record(&[Arrival::one(30)], 100);
        let ended = latency.last_interval(6_500);
        assert_eq!((ended.end_ms, ended.length_ms, ended.histogram.len()), (6_000, 5_000, 2));

        latency.end_interval(11_000);
        assert_eq!(latency.last_interval(11_001).histogram.len(), 1);
        assert_eq!((latency.total().len(), latency.sum_us()), (3, 150));
    }
}
