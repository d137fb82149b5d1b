//! Outcome counts and the latency histogram of a load phase.

use crate::{transit::reference::Outcome, wire::Reply};
use hdrhistogram::Histogram;

/// Upper bound of the histogram. Higher latencies are clamped to it.
const MAX_LATENCY_NS: u64 = 60_000_000_000;

/// The number of replies with each outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) accepted: u64,
    pub(crate) rejected: u64,
    pub(crate) fraud: u64,
    pub(crate) failed: u64,
}

impl Counts {
    #[inline]
    pub(crate) fn add(&mut self, outcome: Outcome) {
        self.accepted += u64::from(outcome == Outcome::Accepted);
        self.rejected += u64::from(outcome == Outcome::Rejected);
        self.fraud += u64::from(outcome == Outcome::Fraud);
        self.failed += u64::from(outcome == Outcome::Failed);
    }

    pub(crate) fn total(&self) -> u64 {
        self.accepted + self.rejected + self.fraud + self.failed
    }
}

/// The outcome counts, latencies and first error message of a phase.
pub(crate) struct Tally {
    pub(crate) counts: Counts,
    pub(crate) latency_ns: Histogram<u64>,
    pub(crate) first_failure: Option<String>,
}

impl Tally {
    pub(crate) fn new() -> Self {
        let latency_ns = Histogram::new_with_bounds(1, MAX_LATENCY_NS, 3).expect("the bounds are valid");
        Self { counts: Counts::default(), latency_ns, first_failure: None }
    }

    /// Counts a reply and records its latency.
    #[inline]
    pub(crate) fn reply(&mut self, reply: &Reply<'_>, latency_ns: u64) {
        self.count(reply);
        self.latency_ns.saturating_record(latency_ns);
    }

    /// Counts a reply without recording its latency.
    #[inline]
    pub(crate) fn count(&mut self, reply: &Reply<'_>) {
        self.counts.add(reply.outcome);
        if reply.outcome == Outcome::Failed && self.first_failure.is_none() {
            self.first_failure = Some(String::from_utf8_lossy(reply.message).into_owned());
        }
    }

    /// Returns the latency at `quantile` (0 to 1) in milliseconds.
    pub(crate) fn latency_ms(&self, quantile: f64) -> f64 {
        self.latency_ns.value_at_quantile(quantile) as f64 / 1e6
    }

    /// Returns the p50, p99, p99.9 and maximum latency in milliseconds.
    pub(crate) fn latencies_ms(&self) -> [f64; 4] {
        [self.latency_ms(0.5), self.latency_ms(0.99), self.latency_ms(0.999), self.max_latency_ms()]
    }

    pub(crate) fn max_latency_ms(&self) -> f64 {
        self.latency_ns.max() as f64 / 1e6
    }
}
