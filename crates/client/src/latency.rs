//! A histogram of call latencies, accurate to three significant digits.

use hdrhistogram::Histogram;
use std::time::Duration;

/// The largest recordable latency (two minutes). Larger values are clamped.
const LONGEST_US: u64 = 120_000_000;

/// A histogram of call latencies in microseconds.
#[derive(Clone, Debug)]
pub struct Latency(Histogram<u64>);

/// The sample count, percentiles and maximum of a [`Latency`] histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LatencySummary {
    pub count: u64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub max_ms: f64,
}

impl Default for Latency {
    fn default() -> Latency {
        let histogram = Histogram::new_with_bounds(1, LONGEST_US, 3);
        Latency(histogram.expect("the bounds are constants that hdrhistogram accepts"))
    }
}

impl Latency {
    pub fn record(&mut self, elapsed: Duration) {
        let us = u64::try_from(elapsed.as_micros()).unwrap_or(LONGEST_US);
        self.0.saturating_record(us.clamp(1, LONGEST_US));
    }

    /// Discards all samples.
    pub fn clear(&mut self) {
        self.0.reset();
    }

    pub fn summary(&self) -> LatencySummary {
        let quantile_ms = |quantile| self.0.value_at_quantile(quantile) as f64 / 1e3;
        LatencySummary {
            count: self.0.len(),
            p50_ms: quantile_ms(0.5),
            p99_ms: quantile_ms(0.99),
            p999_ms: quantile_ms(0.999),
            max_ms: self.0.max() as f64 / 1e3,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_in_milliseconds() {
        let mut latency = Latency::default();
        for ms in 1..=1000 {
            latency.record(Duration::from_millis(ms));
        }

        let summary = latency.summary();
        assert_eq!(summary.count, 1000);

        for (got, expected) in [
            (summary.p50_ms, 500.0),
            (summary.p99_ms, 990.0),
            (summary.p999_ms, 999.0),
            (summary.max_ms, 1000.0),
        ] {
            assert!((got / expected - 1.0).abs() < 0.002, "expected {expected}, got {got}");
        }

        latency.clear();
        assert_eq!(latency.summary(), LatencySummary::default());
    }

    #[test]
    fn out_of_range_latencies_are_clamped() {
        let mut latency = Latency::default();
        latency.record(Duration::from_secs(100_000));
        latency.record(Duration::ZERO);
        assert_eq!(latency.summary().count, 2);
        assert!(latency.summary().max_ms >= 120_000.0);
    }
}
