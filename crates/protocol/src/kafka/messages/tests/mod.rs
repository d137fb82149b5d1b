//! Tests of the Kafka message codec with valid and malformed input.

mod bounds;
mod golden;
mod versions;

use super::{ApiKey, Out, Request, read_any, seeds, write_request};
use bytes::Bytes;

/// Returns a request frame, without its length prefix, for every advertised version of every API.
fn frames() -> Vec<(ApiKey, i16, Bytes)> {
    let mut frames = Vec::new();
    for (_, seed) in seeds::seeds() {
        let request = read_any(Bytes::from(seed)).unwrap();
        let api = request.api();
        for version in api.advertised().min..=api.advertised().max {
            frames.push((api, version, frame(version, &request)));
        }
    }

    frames
}

fn frame(version: i16, request: &Request) -> Bytes {
    let mut out = Out::default();
    write_request(&mut out, version, 258, Some("client"), request).unwrap();
    Bytes::from(out.into_vec()).slice(4..)
}
