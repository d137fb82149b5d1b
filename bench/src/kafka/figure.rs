//! What a kind of work came to, and the median of several runs. Knows nothing of how it was measured.

use hdrhistogram::Histogram;

/// One contender's figures at one kind of work.
#[derive(Clone, Debug)]
pub(crate) struct Figure {
    pub(crate) name: &'static str,
    pub(crate) work: &'static str,
    pub(crate) records: u64,
    pub(crate) records_per_s: f64,
    pub(crate) latency: Option<Latency>,
    pub(crate) lag: Option<Lag>,
}

/// Of `records` samples.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Latency {
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) max_ms: f64,
}

/// Rows that the target had not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Lag {
    pub(crate) most_lag_rows: u64,
    /// When the last row had been made.
    pub(crate) last_lag_rows: u64,
}

impl Figure {
    /// Says what it is on stderr, too.
    pub(super) fn new(name: &'static str, work: &'static str, records: u64, records_per_s: f64) -> Figure {
        eprintln!("kafka: {name}: {work}: {records} records, {records_per_s:.0}/s");
        Figure { name, work, records, records_per_s, latency: None, lag: None }
    }

    pub(super) fn with_latency(self, latency_ns: &Histogram<u64>) -> Figure {
        let at = |quantile| latency_ns.value_at_quantile(quantile) as f64 / 1e6;
        let max_ms = latency_ns.max() as f64 / 1e6;
        let latency = Latency { p50_ms: at(0.5), p99_ms: at(0.99), p999_ms: at(0.999), max_ms };
        eprintln!("kafka: {}: {}: {latency:?}", self.name, self.work);
        Figure { latency: Some(latency), ..self }
    }

    pub(super) fn with_lag(self, lag: Lag) -> Figure {
        eprintln!("kafka: {}: {}: {lag:?}", self.name, self.work);
        Figure { lag: Some(lag), ..self }
    }
}
