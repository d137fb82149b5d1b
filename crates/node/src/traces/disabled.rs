//! The tracer of builds without the `otlp` feature.

use super::{Span, SpanKind, TracesStatus};
use tollgate_config::Config;

/// A tracer that cannot be constructed, so that front ends need no conditional compilation.
pub enum Tracer {}

impl Tracer {
    /// Returns `None`. [`super::check_features`] reports the missing feature.
    pub fn start(_: &Config) -> anyhow::Result<Option<Tracer>> {
        Ok(None)
    }

    pub fn begin(&self, _: SpanKind, _: Option<&[u8]>) -> Option<Span> {
        match *self {}
    }

    pub fn end(&self, _: Span) {}

    pub fn stop(&self) {}

    pub fn status(&self) -> TracesStatus {
        match *self {}
    }
}
