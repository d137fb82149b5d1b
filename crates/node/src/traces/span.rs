//! Parsing of the W3C `traceparent` header, and OTLP JSON encoding of spans.

use serde_json::{Value, json};

/// The caller's span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parent {
    pub trace_id: u128,
    pub span_id: u64,
    pub is_sampled: bool,
}

impl Parent {
    /// Parses `00-TRACE-SPAN-FLAGS`. Later versions of the header may have additional fields.
    pub fn parse(traceparent: &[u8]) -> Option<Parent> {
        let mut fields = std::str::from_utf8(traceparent).ok()?.split('-');
        let mut number = |digits: usize| {
            let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            let field = fields.next().filter(|field| field.len() == digits && field.bytes().all(is_digit))?;
            u128::from_str_radix(field, 16).ok()
        };
        let (version, trace_id, span_id, flags) = (number(2)?, number(32)?, number(16)?, number(2)?);
        let is_valid = version != 0xff && (version > 0 || fields.next().is_none());
        let parent = Parent { trace_id, span_id: span_id as u64, is_sampled: flags & 1 == 1 };
        (is_valid && trace_id != 0 && span_id != 0).then_some(parent)
    }
}

/// The kind of a span. The discriminants are the OTLP values.
#[derive(Clone, Copy, Debug)]
pub enum SpanKind {
    Server = 2,
    Consumer = 5,
}

/// The value of a span attribute.
pub enum Attribute {
    Text(String),
    Number(i64),
}

/// The span of one call. Its name and attributes must not contain parameter values.
pub struct Span {
    pub(super) trace_id: u128,
    pub(super) span_id: u64,
    pub(super) parent_id: Option<u64>,
    pub(super) kind: SpanKind,
    pub(super) start_us: i64,
    pub(super) end_us: i64,
    pub name: String,
    pub attributes: Vec<(&'static str, Attribute)>,
    /// The error kind. The error message is omitted, because it may contain parameter values.
    pub error: Option<String>,
}

const STATUS_ERROR: u8 = 2;

/// Encodes an `ExportTraceServiceRequest`. In OTLP JSON, IDs are hexadecimal and 64-bit integers are strings.
pub(super) fn request(instance: &str, spans: &[Span]) -> Vec<u8> {
    let resource = [
        text("service.name", "tollgate"),
        text("service.version", env!("CARGO_PKG_VERSION")),
        text("service.instance.id", instance),
    ];
    let scope = json!({ "scope": { "name": "tollgate" }, "spans": Vec::from_iter(spans.iter().map(span)) });
    let request =
        json!({ "resourceSpans": [{ "resource": { "attributes": resource }, "scopeSpans": [scope] }] });
    request.to_string().into_bytes()
}

fn span(span: &Span) -> Value {
    let attributes = span.attributes.iter().map(|(key, value)| match value {
        Attribute::Text(value) => text(key, value),
        Attribute::Number(value) => json!({ "key": key, "value": { "intValue": value.to_string() } }),
    });
    let attributes = attributes.chain(span.error.iter().map(|kind| text("error.type", kind)));
    json!({
        "traceId": format!("{:032x}", span.trace_id),
        "spanId": format!("{:016x}", span.span_id),
        "parentSpanId": span.parent_id.map_or(String::new(), |id| format!("{id:016x}")),
        "name": span.name,
        "kind": span.kind as u8,
        "startTimeUnixNano": span.start_us.saturating_mul(1000).to_string(),
        "endTimeUnixNano": span.end_us.saturating_mul(1000).to_string(),
        "attributes": Vec::from_iter(attributes),
        "status": { "code": if span.error.is_some() { STATUS_ERROR } else { 0 } },
    })
}

fn text(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traceparent_parsing_follows_w3c_spec() {
        let good = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let parse = |text: &str| Parent::parse(text.as_bytes());
        let parent = Parent {
            trace_id: 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736,
            span_id: 0x00f0_67aa_0ba9_02b7,
            is_sampled: true,
        };
        assert_eq!(parse(good), Some(parent));
        assert_eq!(parse(&format!("cc{}-more", &good[2..])), Some(parent));
        assert_eq!(parse(&good.replace("-01", "-02")), Some(Parent { is_sampled: false, ..parent }));
        for wrong in [
            format!("{good}-more"),
            format!("ff{}", &good[2..]),
            good.to_uppercase(),
            good.replace("4b", "+b"),
            good.replace("00f067aa0ba902b7", &"0".repeat(16)),
            format!("00-{}{}", "0".repeat(32), &good[35..]),
        ] {
            assert_eq!(parse(&wrong), None, "{wrong}");
        }
        assert!((0..good.len()).all(|end| parse(&good[..end]).is_none()));
    }
}
