//! Exports spans of sampled calls to an OpenTelemetry collector ("Traces" in docs/operations/server.md). A front end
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

/// Spans are gathered so long, so that a call seldom has to wake the thread that sends.
const GATHERING: Duration = Duration::from_millis(250);
const SPANS_IN_A_REQUEST_MAX: usize = 1024;

thread_local! {
    static CHANCE: RefCell<SmallRng> = RefCell::new(SmallRng::seed_from_u64(clock::entropy()));
}

/// Makes spans, and has them sent until it is dropped.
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

/// Spans since the start.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct TracesStatus {
    pub sent: u64,
    /// The queue was full, or the collector did not take them.
    pub dropped: u64,
}

impl Tracer {
    /// `None`: the configuration names no collector.
    pub fn start(config: &Config) -> Result<Option<Tracer>> {
        let Some(url) = config.traces.url()? else { return Ok(None) };
        let authorities = Some(config.traces.ca.as_path()).filter(|file| !file.as_os_str().is_empty());
        let client = Client::new(authorities).context("[traces]")?;
        let mut request = Request::new("POST", url).header("content-type", "application/json");
        for (name, value) in &config.traces.headers {
            request = request.header(name, value.reveal());
        }
        let instance = if config.cluster.is_on() { config.cluster.name.clone() } else { process::hostname() };
        let ((queue, spans), counters) = (bounded(limits::SPANS_WAITING_MAX), Arc::<Counters>::default());
        let shared = counters.clone();
        let thread = std::thread::Builder::new().name("traces".to_string());
        let thread = thread.spawn(move || send(&spans, &client, &request, &instance, &shared));
        thread.context("the thread for traces could not be started")?;
        Ok(Some(Tracer { sample: config.traces.sample, queue, counters }))
    }

    /// The span of a call that begins now, if it is sampled. A caller's `traceparent` decides that, so that a
    /// trace is whole or not there at all; one that is malformed counts as none.
    pub fn begin(&self, kind: SpanKind, traceparent: Option<&[u8]>) -> Option<Span> {
        let parent = traceparent.and_then(Parent::parse);
        CHANCE.with_borrow_mut(|chance| {
            let is_sampled =
                parent.map_or_else(|| chance.random_bool(self.sample), |parent| parent.is_sampled);
            is_sampled.then(|| Span {
                trace_id: parent.map_or_else(|| chance.random::<u128>().max(1), |parent| parent.trace_id),
                span_id: chance.random::<u64>().max(1),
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

    /// The call is answered now.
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

/// Posts what comes, once: spans that wait for a collector would only keep newer ones out.
fn send(spans: &Receiver<Span>, client: &Client, request: &Request, instance: &str, counters: &Counters) {
    let mut was_failing = false;
    while let Ok(first) = spans.recv() {
        if was_failing || spans.len() < SPANS_IN_A_REQUEST_MAX {
            std::thread::park_timeout(GATHERING);
        }
        let batch: Vec<Span> =
            [first].into_iter().chain(spans.try_iter()).take(SPANS_IN_A_REQUEST_MAX).collect();
        let failure = match client.send_blocking(request.clone().body(span::request(instance, &batch))) {
            Ok(response) if (200..300).contains(&response.status) => None,
            Ok(response) => Some(format!("it answers {}", response.status)),
            Err(error) => Some(error.to_string()),
        };
        match &failure {
            Some(reason) if !was_failing => tracing::warn!("spans are dropped: {}: {reason}", request.url),
            None if was_failing => tracing::info!("{} takes spans again", request.url),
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
    fn the_caller_decides_and_else_chance() {
        let sampled = |sample, flags: &str| {
            let (tracer, parent) = (tracer(sample).0, format!("00-{:032x}-{:016x}-{flags}", 1, 2));
            (0..10_000).filter_map(|_| tracer.begin(SpanKind::Server, Some(parent.as_bytes()))).count()
        };
        assert_eq!([sampled(0.0, "01"), sampled(1.0, "00")], [10_000, 0]);
        assert_eq!([sampled(0.0, "none"), sampled(1.0, "none")], [0, 10_000]);
        assert!((700..1300).contains(&sampled(0.1, "none")), "ten standard deviations");
    }

    #[test]
    fn spans_that_nobody_takes_are_dropped_and_counted() {
        let (tracer, spans) = tracer(1.0);
        (0..5).for_each(|_| tracer.end(tracer.begin(SpanKind::Server, None).unwrap()));
        assert_eq!((spans.len(), tracer.status().dropped), (2, 3));
    }
}
