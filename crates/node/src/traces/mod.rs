//! Exports spans of sampled calls to an OpenTelemetry collector (docs/operations/monitoring.md). A front end
//! checks whether a call is sampled and submits its span when the call completes. Submitting never blocks: if
//! the queue is full, the span is dropped and counted.
//!
//! Spans never contain call parameters or results.

#[cfg_attr(not(feature = "otlp"), path = "disabled.rs")]
mod otlp;
mod span;
mod variables;

pub use otlp::Tracer;
pub use span::{Attribute, Parent, Span, SpanKind};

use anyhow::{Result, ensure};
use serde::Serialize;
use tollgate_config::TracesConfig;
use tollgate_sys::feature;
use variables::Variables;

/// Span counts since startup.
#[derive(Clone, Copy, Debug, Serialize, utoipa::ToSchema)]
pub struct TracesStatus {
    /// Spans delivered to the collector.
    pub sent: u64,
    /// Spans lost because the queue was full or the export failed.
    pub dropped: u64,
}

/// Checks that this build can export the requested traces.
///
/// # Errors
///
/// Fails if `[traces]` requires a missing feature. The `OTEL_*` variables only cause a warning.
pub fn check_features(config: &TracesConfig) -> Result<()> {
    if !cfg!(feature = "otlp") && Variables::PROCESS.endpoint(config)?.is_some() {
        let missing = feature::missing("OpenTelemetry tracing", "otlp");
        ensure!(config.endpoint.is_empty(), "traces.endpoint: {missing}");
        tracing::warn!("ignoring the OTEL_* environment variables: {missing}");
    }
    Ok(())
}
