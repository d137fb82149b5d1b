//! Tracing spans for sampled records that become procedure calls.
//!
//! A span lasts from the arrival of the batch until the response. Only the record's `traceparent` and
//! `tracestate` headers are read.

use crate::{broker::KafkaBroker, topics::ProcedureTopic};
use std::sync::Arc;
use tollgate_config::limits;
use tollgate_node::traces::{Attribute, Span, SpanKind, Tracer};
use tollgate_protocol::kafka::{
    messages::ErrorCode,
    records::{Batch, Records},
};

/// The spans of one batch.
#[derive(Default)]
pub(crate) struct Spans(Option<(Arc<Tracer>, Vec<Span>)>);

impl Spans {
    /// Starts a span for each sampled record.
    pub(crate) fn begin(
        broker: &KafkaBroker,
        topic: &str,
        called: &ProcedureTopic,
        batch: &Batch,
        mut records: Records,
    ) -> Spans {
        let Some(tracer) = &broker.context.tracer else { return Spans::default() };
        let registry = broker.context.router.registry();
        let mut spans = Vec::new();
        let text = |text: &str| Attribute::Text(text.to_string());

        while spans.len() < limits::SPANS_PER_BATCH_MAX
            && let Some(Ok(record)) = records.next_ref()
        {
            let header = |name: &[u8]| record.headers.iter().rfind(|(key, _)| *key == name)?.1;
            let Some(mut span) = tracer.begin(SpanKind::Consumer, header(b"traceparent")) else { continue };
            span.add_trace_state(header(b"tracestate").unwrap_or_default());
            span.name = format!("process {topic}");
            span.attributes = vec![
                ("messaging.system", text("kafka")),
                ("messaging.operation.type", text("process")),
                ("messaging.destination.name", text(topic)),
                ("messaging.batch.message_count", Attribute::Number(batch.head.record_count.into())),
                ("db.stored_procedure.name", text(&registry.get(called.procedure).procedure.name)),
            ];
            spans.push(span);
        }

        Spans(Some((tracer.clone(), spans)))
    }

    /// Ends all spans. `error` is the code returned to the producer.
    pub(crate) fn end(self, error: ErrorCode) {
        let Some((tracer, spans)) = self.0 else { return };
        for mut span in spans {
            span.error = (error != ErrorCode::None).then(|| format!("{error:?}"));
            tracer.end(span);
        }
    }
}
