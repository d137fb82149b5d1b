//! Samples calls and passes their spans to the batch processor of the OpenTelemetry SDK.
//!
//! The SDK's own tracer is not used, because it allocates for unsampled calls and exports abandoned spans,
//! such as those of unauthenticated requests.

mod exporter;

use super::{Attribute, Parent, Span, SpanKind, TracesStatus, variables::Variables};
use anyhow::{Context, Result};
use exporter::{Exporter, Progress};
use opentelemetry::{
    InstrumentationScope, KeyValue,
    trace::{self, SpanContext, Status, TraceFlags},
};
use opentelemetry_sdk::{
    Resource,
    resource::{EnvResourceDetector, ResourceDetector},
    trace::{
        BatchConfigBuilder, BatchSpanProcessor, IdGenerator, RandomIdGenerator, Sampler, SamplingDecision,
        ShouldSample, SpanData, SpanEvents, SpanLinks, SpanProcessor,
    },
};
use percent_encoding::percent_decode_str;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, UNIX_EPOCH},
};
use tollgate_config::{Config, limits};
use tollgate_sys::{clock, process};

/// Default time for which spans are batched.
const BATCH_DELAY_MS: usize = 250;
/// Default number of spans in a full batch.
const BATCH_SPANS: usize = 1024;
/// Time limit for exporting the queued spans at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The span sampler and exporter.
pub struct Tracer {
    sampling: Sampling,
    processor: BatchSpanProcessor,
    queue_size: usize,
    progress: Arc<Progress>,
}

impl Tracer {
    /// Starts the exporter thread. Returns `None` if no collector is configured.
    pub fn start(config: &Config) -> Result<Option<Tracer>> {
        let variables = Variables::PROCESS;
        let Some(url) = variables.endpoint(&config.traces)? else { return Ok(None) };
        let exporter = Exporter::new(&url, &config.traces, variables)
            .with_context(|| format!("cannot export traces to {url}"))?;
        let progress = exporter.progress.clone();

        let queue_size = number(variables, "OTEL_BSP_MAX_QUEUE_SIZE", limits::SPANS_WAITING_MAX);
        let delay_ms = number(variables, "OTEL_BSP_SCHEDULE_DELAY", BATCH_DELAY_MS);
        let batches = BatchConfigBuilder::default()
            .with_max_queue_size(queue_size)
            .with_max_export_batch_size(number(variables, "OTEL_BSP_MAX_EXPORT_BATCH_SIZE", BATCH_SPANS))
            .with_scheduled_delay(Duration::from_millis(delay_ms as u64));
        let mut processor = BatchSpanProcessor::new(exporter, batches.build());
        processor.set_resource(&resource(config, variables));

        let sampling = Sampling::new(config.traces.sample, variables);
        tracing::info!("exporting traces to {url} with sampling ratio {}", sampling.ratio);
        Ok(Some(Tracer { sampling, processor, queue_size, progress }))
    }

    /// Starts a span if the call is sampled. A malformed `traceparent` is ignored.
    pub fn begin(&self, kind: SpanKind, traceparent: Option<&[u8]>) -> Option<Span> {
        let parent = traceparent.and_then(Parent::parse);
        Some(Span {
            trace_id: self.sampling.sample(parent)?,
            parent_id: parent.map(|parent| parent.span_id),
            trace_state: String::new(),
            kind,
            name: String::new(),
            start_us: clock::wall_us(),
            attributes: Vec::new(),
            error: None,
        })
    }

    /// Ends a span and queues it for export.
    pub fn end(&self, span: Span) {
        // The processor does not report the spans that it drops, so its queue must never overflow.
        let reserve = |queued| (queued < self.queue_size).then_some(queued + 1);
        if self.progress.queued.try_update(Relaxed, Relaxed, reserve).is_ok() {
            self.processor.on_end(span_data(span));
        } else {
            self.progress.dropped.fetch_add(1, Relaxed);
        }
    }

    /// Exports the queued spans, within a time limit, and stops the exporter thread.
    pub fn stop(&self) {
        if self.processor.shutdown_with_timeout(FLUSH_TIMEOUT).is_err() {
            tracing::warn!("the trace collector did not accept the remaining spans before shutdown");
        }
    }

    pub fn status(&self) -> TracesStatus {
        TracesStatus { sent: self.progress.sent.load(Relaxed), dropped: self.progress.dropped.load(Relaxed) }
    }
}

/// Reads a size or a number of milliseconds. The SDK preallocates its queue and spins if the delay is zero.
fn number(variables: Variables<'_>, name: &str, default: usize) -> usize {
    let parse = |text: &str| text.parse().ok().filter(|number| (1..=4_000_000).contains(number));
    variables.parse(name, "an integer from 1 to 4000000", parse).unwrap_or(default)
}

fn resource(config: &Config, variables: Variables<'_>) -> Resource {
    let instance =
        if config.cluster.is_enabled() { config.cluster.name.clone() } else { process::hostname() };
    let detected = EnvResourceDetector::new().detect();

    // The SDK omits the percent-decoding that the specification requires.
    let decoded = detected.iter().map(|(key, value)| {
        KeyValue::new(key.clone(), percent_decode_str(&value.as_str()).decode_utf8_lossy().into_owned())
    });

    Resource::builder()
        .with_service_name("tollgate")
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .with_attribute(KeyValue::new("service.instance.id", instance))
        .with_attributes(decoded)
        .with_attributes(variables.text("OTEL_SERVICE_NAME").map(|name| KeyValue::new("service.name", name)))
        .build()
}

fn span_data(span: Span) -> SpanData {
    let time = |micros: i64| UNIX_EPOCH + Duration::from_micros(micros.max(0).unsigned_abs());
    let attributes = span.attributes.into_iter().map(|(key, value)| match value {
        Attribute::Text(text) => KeyValue::new(key, tollgate_schema::redact::text(&text).into_owned()),
        Attribute::Number(number) => KeyValue::new(key, number),
    });
    let span_id = RandomIdGenerator::default().new_span_id();
    let state = span.trace_state.parse().unwrap_or_default();

    SpanData {
        span_context: SpanContext::new(span.trace_id.into(), span_id, TraceFlags::SAMPLED, false, state),
        parent_span_id: span.parent_id.unwrap_or(0).into(),
        parent_span_is_remote: span.parent_id.is_some(),
        span_kind: match span.kind {
            SpanKind::Server => trace::SpanKind::Server,
            SpanKind::Consumer => trace::SpanKind::Consumer,
        },
        name: span.name.into(),
        start_time: time(span.start_us),
        end_time: time(clock::wall_us().max(span.start_us)),
        status: if span.error.is_some() { Status::error("") } else { Status::Unset },
        attributes: attributes.chain(span.error.map(|kind| KeyValue::new("error.type", kind))).collect(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        instrumentation_scope: InstrumentationScope::builder("tollgate").build(),
    }
}

/// The sampler settings.
struct Sampling {
    /// Whether the caller's sampling decision overrides the ratio, so that traces stay complete.
    is_parent_based: bool,
    ratio: f64,
}

impl Sampling {
    /// Reads `OTEL_TRACES_SAMPLER`. The SDK's parser would silently trace every call after a typing error.
    fn new(default_ratio: f64, variables: Variables<'_>) -> Sampling {
        const ARGUMENT: &str = "OTEL_TRACES_SAMPLER_ARG";

        let expected =
            "always_on, always_off or traceidratio with a valid ratio, optionally prefixed with parentbased_";
        let chosen = variables.parse("OTEL_TRACES_SAMPLER", expected, |name| {
            let name = name.to_lowercase();
            let root = name.strip_prefix("parentbased_");
            let ratio = match root.unwrap_or(&name) {
                "always_off" => 0.0,
                "traceidratio" if variables.text(ARGUMENT).is_some() => {
                    let parse = |text: &str| text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
                    variables.parse(ARGUMENT, "a number from 0 to 1", parse)?
                }
                "always_on" | "traceidratio" => 1.0,
                _ => return None,
            };

            Some(Sampling { is_parent_based: root.is_some(), ratio })
        });

        chosen.unwrap_or(Sampling { is_parent_based: true, ratio: default_ratio })
    }

    /// Returns the trace ID if the call is sampled. Does not allocate.
    fn sample(&self, parent: Option<Parent>) -> Option<u128> {
        let id = match parent {
            Some(parent) if self.is_parent_based => return parent.is_sampled.then_some(parent.trace_id),
            Some(parent) => parent.trace_id.into(),
            None => RandomIdGenerator::default().new_trace_id(),
        };

        let result = Sampler::TraceIdRatioBased(self.ratio).should_sample(
            None,
            id,
            "",
            &trace::SpanKind::Server,
            &[],
            &[],
        );

        (result.decision == SamplingDecision::RecordAndSample).then(|| u128::from_be_bytes(id.to_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::traces::variables::tests::lookup;

    #[test]
    fn sampler_variables_override_the_configured_ratio() {
        // The expected decisions are for no parent, an unsampled parent and a sampled parent.
        for (ratio, sampler, argument, expected) in [
            (0.0, "", "", [false, false, true]),
            (1.0, "", "", [true, false, true]),
            (0.0, "always_on", "", [true; 3]),
            (1.0, "ALWAYS_OFF", "", [false; 3]),
            (1.0, "traceidratio", "0", [false; 3]),
            (0.0, "parentbased_traceidratio", "", [true, false, true]),
            (0.0, "traceidratio", "5%", [false, false, true]),
            (0.0, "unknown", "", [false, false, true]),
        ] {
            let pairs = format!("OTEL_TRACES_SAMPLER={sampler} OTEL_TRACES_SAMPLER_ARG={argument}");
            let sampling = Sampling::new(ratio, Variables(&lookup(&pairs)));
            let parent = |is_sampled| Some(Parent { trace_id: 1, span_id: 2, is_sampled });
            let decisions =
                [None, parent(false), parent(true)].map(|parent| sampling.sample(parent).is_some());
            assert_eq!(decisions, expected, "{pairs}");
        }

        let tenth = Sampling { is_parent_based: true, ratio: 0.1 };
        let sampled = (0..10_000).filter_map(|_| tenth.sample(None)).count();
        assert!((700..1300).contains(&sampled), "ten standard deviations");
    }
}
