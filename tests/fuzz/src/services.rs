//! Fuzz targets for S3 responses and the W3C `traceparent` header.

use crate::{Decoder, outcome_of};
use tollgate_node::traces::Parent;
use tollgate_services::backup::s3::responses;

const LISTING: &str = "<?xml version=\"1.0\"?><ListBucketResult xmlns=\"urn:s3\"><IsTruncated>true</IsTruncated>\
    <Contents><Key>a&amp;b/c</Key><Size>7</Size></Contents>\
    <NextContinuationToken>1/+=</NextContinuationToken></ListBucketResult>";

pub(super) const S3_ANSWER: Decoder = Decoder {
    name: "s3_answer",
    target: |bytes| {
        assert!(
            responses::error_message(403, None, bytes).len() < 256,
            "an error message must not echo the response body"
        );
        outcome_of(responses::page(bytes))
    },
    seeds: || vec![LISTING.into()],
    dictionary: &[
        b"<a>",
        b"<Code>PermanentRedirect</Code>",
        b"<Region>eu-west-1</Region>",
        b"<!DOCTYPE a [<!ENTITY b \"&b;\">]>",
        b"<![CDATA[",
        b"&#x10FFFF;",
    ],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 256,
};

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
