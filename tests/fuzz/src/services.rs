//! Fuzz target for the W3C `traceparent` header.

use crate::{Decoder, outcome_of};
use tollgate_node::traces::Parent;

pub(super) const TRACEPARENT: Decoder = Decoder {
    name: "traceparent",
    target: |bytes| {
        let parent = Parent::parse(bytes);
        if let Some(Parent { trace_id, span_id, .. }) = parent {
            let ids = format!("-{trace_id:032x}-{span_id:016x}-");
            assert!(bytes[2..].starts_with(ids.as_bytes()), "the parsed IDs differ from the input");
        }
        outcome_of(parent.ok_or("malformed"))
    },
    seeds: || vec![b"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01".into()],
    dictionary: &[b"-", b"ff", b"+", b"0000000000000000"],
    memory_base_bytes: 4 << 10,
    memory_per_input_byte: 1,
};
