//! Exports spans of sampled calls to an OpenTelemetry collector (docs/operations/monitoring.md). A front end
//! checks whether a call is sampled and submits its span when the call completes. Submitting never blocks: if
//! the queue is full, the span is dropped and counted.
//!
//! `span` implements `traceparent` and the OTLP JSON encoding. Spans never contain call parameters or
//! results.
//!
//! Any thread can submit spans. A dedicated thread sends them.

mod span;

pub use span::{Attribute, Parent, Span, SpanKind};

use anyhow::{Context, Result};
use crossbeam::channel::{Receiver, Sender, bounded};
use rand::{Rng, SeedableRng, rngs::SmallRng};
use serde::Serialize;
use std::{
    cell::RefCell,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tollgate_config::{Config, limits};
use tollgate_sys::{
    clock,
    http_client::{Client, Request},
    process,
};

/// Time for which spans are batched, so that calls rarely have to wake the exporter thread.
const BATCH_DELAY: Duration = Duration::from_millis(250);
const BATCH_SPANS_MAX: usize = 1024;

thread_local! {
    static RNG: RefCell<SmallRng> = RefCell::new(SmallRng::seed_from_u64(clock::entropy()));
}

/// The span sampler and exporter. Dropping it stops the exporter thread.
pub struct Tracer {
    sample: f64,
    queue: Sender<Span>,
    counters: Arc<Counters>,
}

#[derive(Default)]
struct Counters {
    sent: AtomicU64,
    dropped: AtomicU64,
}

/// Span counts since startup.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct TracesStatus {
    pub sent: u64,
    /// Spans lost because the queue was full or the export failed.
    pub dropped: u64,
}

impl Tracer {
    /// Starts the exporter thread. Returns `None` if no collector is configured.
    pub fn start(config: &Config) -> Result<Option<Tracer>> {
        let Some(url) = config.traces.url()? else { return Ok(None) };
        let authorities = Some(config.traces.ca.as_path()).filter(|file| !file.as_os_str().is_empty());
        let client = Client::new(authorities).context("[traces]")?;
        let mut request = Request::new("POST", url).header("content-type", "application/json");
        for (name, value) in &config.traces.headers {
            request = request.header(name, value.reveal());
        }
        let instance =
            if config.cluster.is_enabled() { config.cluster.name.clone() } else { process::hostname() };
        let ((queue, spans), counters) = (bounded(limits::SPANS_WAITING_MAX), Arc::<Counters>::default());
        let shared = counters.clone();
        let thread = std::thread::Builder::new().name("traces".to_string());
        let thread = thread.spawn(move || send(&spans, &client, &request, &instance, &shared));
        thread.context("cannot spawn the trace exporter thread")?;
        Ok(Some(Tracer { sample: config.traces.sample, queue, counters }))
    }

    /// Starts a span if the call is sampled. A valid `traceparent` overrides the sampling rate, so that
    /// traces stay complete. A malformed one is ignored.
    pub fn begin(&self, kind: SpanKind, traceparent: Option<&[u8]>) -> Option<Span> {
        let parent = traceparent.and_then(Parent::parse);
        RNG.with_borrow_mut(|rng| {
            let is_sampled = parent.map_or_else(|| rng.random_bool(self.sample), |parent| parent.is_sampled);
            is_sampled.then(|| Span {
                trace_id: parent.map_or_else(|| rng.random::<u128>().max(1), |parent| parent.trace_id),
                span_id: rng.random::<u64>().max(1),
                parent_id: parent.map(|parent| parent.span_id),
                kind,
                name: String::new(),
                start_us: clock::wall_us(),
                end_us: 0,
                attributes: Vec::new(),
                error: None,
            })
        })
    }

    /// Ends a span and queues it for export.
    pub fn end(&self, span: Span) {
        let end_us = clock::wall_us().max(span.start_us);
        if self.queue.try_send(Span { end_us, ..span }).is_err() {
            self.counters.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub fn status(&self) -> TracesStatus {
        let Counters { sent, dropped } = &*self.counters;
        TracesStatus { sent: sent.load(Ordering::Relaxed), dropped: dropped.load(Ordering::Relaxed) }
    }
}

/// Exports spans in batches. Failed batches are not retried, because they would crowd out newer spans.
fn send(spans: &Receiver<Span>, client: &Client, request: &Request, instance: &str, counters: &Counters) {
    let mut was_failing = false;
    while let Ok(first) = spans.recv() {
        if was_failing || spans.len() < BATCH_SPANS_MAX {
            std::thread::park_timeout(BATCH_DELAY);
        }
        let batch: Vec<Span> = [first].into_iter().chain(spans.try_iter()).take(BATCH_SPANS_MAX).collect();
        let failure = match client.send_blocking(request.clone().body(span::request(instance, &batch))) {
            Ok(response) if (200..300).contains(&response.status) => None,
            Ok(response) => Some(format!("HTTP status {}", response.status)),
            Err(error) => Some(error.to_string()),
        };
        match &failure {
            Some(reason) if !was_failing => {
                tracing::warn!("dropping spans: cannot export to {}: {reason}", request.url)
            }
            None if was_failing => tracing::info!("resumed exporting spans to {}", request.url),
            _ => {}
        }
        was_failing = failure.is_some();
        let counter = if was_failing { &counters.dropped } else { &counters.sent };
        counter.fetch_add(batch.len() as u64, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tracer(sample: f64) -> (Tracer, Receiver<Span>) {
        let (queue, spans) = bounded(2);
        (Tracer { sample, queue, counters: Arc::default() }, spans)
    }

    #[test]
    fn traceparent_overrides_sampling_rate() {
        let sampled = |sample, flags: &str| {
            let (tracer, parent) = (tracer(sample).0, format!("00-{:032x}-{:016x}-{flags}", 1, 2));
            (0..10_000).filter_map(|_| tracer.begin(SpanKind::Server, Some(parent.as_bytes()))).count()
        };
        assert_eq!([sampled(0.0, "01"), sampled(1.0, "00")], [10_000, 0]);
        assert_eq!([sampled(0.0, "none"), sampled(1.0, "none")], [0, 10_000]);
        assert!((700..1300).contains(&sampled(0.1, "none")), "ten standard deviations");
    }

    #[test]
    fn full_queue_drops_and_counts_spans() {
        let (tracer, spans) = tracer(1.0);
        (0..5).for_each(|_| tracer.end(tracer.begin(SpanKind::Server, None).unwrap()));
        assert_eq!((spans.len(), tracer.status().dropped), (2, 3));
    }
}
