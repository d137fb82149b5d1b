//! Spans and the W3C trace context.

/// Maximum length of the `tracestate` of a queued span. W3C Trace Context recommends at least 512.
const TRACE_STATE_BYTES_MAX: usize = 1024;

/// The caller's span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parent {
    pub trace_id: u128,
    pub span_id: u64,
    pub is_sampled: bool,
}

impl Parent {
    /// Parses `00-TRACE-SPAN-FLAGS`. Later versions of the header may have additional fields. Unlike the
    /// SDK's parser, this checks the length of each field and does not allocate.
    pub fn parse(traceparent: &[u8]) -> Option<Parent> {
        let mut fields = std::str::from_utf8(traceparent).ok()?.split('-');
        let mut number = |digits: usize| {
            let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            let field = fields.next().filter(|field| field.len() == digits && field.bytes().all(is_digit))?;
            u128::from_str_radix(field, 16).ok()
        };

        let version = number(2)?;
        let trace_id = number(32)?;
        let span_id = number(16)?;
        let flags = number(2)?;
        // The specification reserves version `ff` and all-zero IDs as invalid.
        let is_valid = version != 0xff && (version > 0 || fields.next().is_none());
        let parent = Parent { trace_id, span_id: span_id as u64, is_sampled: flags & 1 == 1 };
        (is_valid && trace_id != 0 && span_id != 0).then_some(parent)
    }
}

/// The kind of a span.
#[derive(Clone, Copy, Debug)]
pub enum SpanKind {
    Server,
    Consumer,
}

/// The value of a span attribute.
pub enum Attribute {
    Text(String),
    Number(i64),
}

/// The span of one call. Its name and attributes must not contain parameter values.
pub struct Span {
    pub trace_id: u128,
    pub parent_id: Option<u64>,
    /// The members added by [`Span::add_trace_state`], separated by commas.
    pub trace_state: String,
    pub kind: SpanKind,
    pub start_us: i64,
    pub name: String,
    pub attributes: Vec<(&'static str, Attribute)>,
    /// The error kind. The error message is omitted, because it may contain parameter values.
    pub error: Option<String>,
}

impl Span {
    /// Adds the members of a `tracestate` header, up to a size limit. The header is ignored without a parent.
    pub fn add_trace_state(&mut self, header: &[u8]) {
        if self.parent_id.is_none() {
            return;
        }

        let Ok(header) = std::str::from_utf8(header) else { return };
        for member in header.split(',').map(str::trim).filter(|member| !member.is_empty()) {
            if self.trace_state.len() + member.len() >= TRACE_STATE_BYTES_MAX {
                break;
            }
            if !self.trace_state.is_empty() {
                self.trace_state.push(',');
            }
            self.trace_state.push_str(member);
        }
    }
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
