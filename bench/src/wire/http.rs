//! A minimal HTTP/1.1 client codec for keep-alive connections. Requests are encoded in advance, and responses
//! must have a `Content-Length` header.

use super::{Codec, Parsed, Reply, WireError};
use crate::transit::reference::Outcome;

/// Encodes a POST request with a JSON body.
pub(crate) fn post(path: &str, body: &str) -> Vec<u8> {
    post_as(path, "application/json", body)
}

/// Encodes a POST request with a body of any type.
pub(crate) fn post_as(path: &str, content_type: &str, body: &str) -> Vec<u8> {
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {content_type}\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .into_bytes()
}

/// A codec that returns the response body as the reply message, and treats any non-2xx status as a failure.
pub(crate) struct HttpCodec;

impl Codec<Vec<u8>> for HttpCodec {
    fn encode(&mut self, _handle: u64, request: &Vec<u8>, out: &mut Vec<u8>) {
        out.extend_from_slice(request);
    }

    fn decode_reply<'a>(&mut self, bytes: &'a [u8]) -> Parsed<(usize, Reply<'a>)> {
        let Some(head_bytes) = bytes.windows(4).position(|four| four == b"\r\n\r\n") else { return Ok(None) };
        let head = std::str::from_utf8(&bytes[..head_bytes])
            .map_err(|error| WireError::new("head", error.to_string()))?;
        let mut lines = head.split("\r\n");
        let status = lines.next().and_then(|line| line.strip_prefix("HTTP/1.1 ")).unwrap_or_default();
        let length = lines
            .filter_map(|line| line.split_once(':'))
            .find(|(name, _)| name.eq_ignore_ascii_case("content-length"))
            .and_then(|(_, value)| value.trim().parse::<usize>().ok())
            .ok_or_else(|| WireError::new("content-length", format!("header missing from {head:?}")))?;

        let body = head_bytes + 4;
        let Some(message) = bytes.get(body..body.saturating_add(length)) else { return Ok(None) };
        let outcome = if status.starts_with('2') { Outcome::Accepted } else { Outcome::Failed };
        Ok(Some((body + length, Reply { handle: None, outcome, message })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_responses_decode_only_when_complete() {
        let two = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\nserver: x\r\n\r\n{}HTTP/1.1 422 No\r\nContent-Length:3\r\n\r\nbad";
        let mut responses = Vec::new();
        let mut offset = 0;
        while let Some((used, reply)) = HttpCodec.decode_reply(&two[offset..]).unwrap() {
            responses.push((reply.outcome, reply.message));
            offset += used;
        }

        assert_eq!(responses, [(Outcome::Accepted, &b"{}"[..]), (Outcome::Failed, &b"bad"[..])]);

        let first = two.iter().position(|&byte| byte == b'{').unwrap();
        for cut in 0..first + 2 {
            assert_eq!(HttpCodec.decode_reply(&two[..cut]), Ok(None), "{cut} bytes");
        }
    }

    #[test]
    fn response_without_content_length_is_rejected() {
        let chunked = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n";
        assert_eq!(HttpCodec.decode_reply(chunked).unwrap_err().field, "content-length");
        let huge = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", usize::MAX);
        assert_eq!(HttpCodec.decode_reply(huge.as_bytes()), Ok(None));
    }
}
