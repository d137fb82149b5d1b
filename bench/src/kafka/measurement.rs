//! Result types of the Kafka benchmark.

use hdrhistogram::Histogram;

/// The result of one workload on one system.
#[derive(Clone, Debug)]
pub(crate) struct Measurement {
    pub(crate) name: &'static str,
    pub(crate) workload: &'static str,
    pub(crate) records: u64,
    pub(crate) records_per_s: f64,
    pub(crate) latency: Option<Latency>,
    pub(crate) lag: Option<Lag>,
}

/// Latency percentiles over all measured records.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Latency {
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) max_ms: f64,
}

/// Export lag, in rows that the target has not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Lag {
    pub(crate) max_lag_rows: u64,
    /// Lag just after the last row was written.
    pub(crate) last_lag_rows: u64,
}

impl Measurement {
    /// Creates a measurement and prints it to stderr.
    pub(super) fn new(
        name: &'static str,
        workload: &'static str,
        records: u64,
        records_per_s: f64,
    ) -> Measurement {
        eprintln!("kafka: {name}: {workload}: {records} records, {records_per_s:.0}/s");
        Measurement { name, workload, records, records_per_s, latency: None, lag: None }
    }

    pub(super) fn with_latency(self, latency_ns: &Histogram<u64>) -> Measurement {
        let quantile_ms = |quantile| latency_ns.value_at_quantile(quantile) as f64 / 1e6;
        let max_ms = latency_ns.max() as f64 / 1e6;
        let latency = Latency {
            p50_ms: quantile_ms(0.5),
            p99_ms: quantile_ms(0.99),
            p999_ms: quantile_ms(0.999),
            max_ms,
        };
        eprintln!("kafka: {}: {}: {latency:?}", self.name, self.workload);
        Measurement { latency: Some(latency), ..self }
    }

    pub(super) fn with_lag(self, lag: Lag) -> Measurement {
        eprintln!("kafka: {}: {}: {lag:?}", self.name, self.workload);
        Measurement { lag: Some(lag), ..self }
    }
}
