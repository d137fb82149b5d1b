//! The head of a request that plainly brings one event: a POST of HTTP/1.1 with a short body whose length it
//! tells once. Anything unusual is no such head and is left to hyper, so the two cannot disagree on where a
//! request ends. Never knows: sockets, policies.

use axum::http::{Request, request::Parts};
use std::ops::Range;

/// Of a head, and of a body.
const BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 32;

/// A client sends the same head with each event, but for the length. So a head is parsed once and then only
/// compared.
pub struct EventHead {
    /// Its `Content-Length` is that of the first request. None is 0.
    pub parts: Parts,
    before_length: Vec<u8>,
    after_length: Vec<u8>,
}

impl EventHead {
    /// `None` unless the bytes begin with the whole of such a head.
    pub fn parse(bytes: &[u8]) -> Option<EventHead> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Request::new(&mut headers);
        let httparse::Status::Complete(end @ ..=BYTES_MAX) = head.parse(bytes).ok()? else { return None };
        let (Some("POST"), Some(path), Some(1)) = (head.method, head.path, head.version) else { return None };
        let (mut request, mut length) = (Request::post(path), None);
        for httparse::Header { name, value } in head.headers {
            let is = |other: &str| name.eq_ignore_ascii_case(other);
            if ["transfer-encoding", "expect", "upgrade"].into_iter().any(is)
                || is("connection") && !value.eq_ignore_ascii_case(b"keep-alive")
                || is("content-length") && length.replace(*value).is_some()
            {
                return None;
            }
            request = request.header(*name, *value);
        }
        let length = length.filter(|digits| matches!(split_length(digits), Some((_, []))))?;
        let length_at = length.as_ptr().addr() - bytes.as_ptr().addr();
        Some(EventHead {
            parts: request.body(()).ok().filter(|_| path.starts_with('/'))?.into_parts().0,
            before_length: bytes[..length_at].to_vec(),
            after_length: bytes[length_at + length.len()..end].to_vec(),
        })
    }

    /// Where the body is or will be, if the bytes begin with this head.
    pub fn body_in(&self, bytes: &[u8]) -> Option<Range<usize>> {
        let (length, rest) = split_length(bytes.strip_prefix(&self.before_length[..])?)?;
        let start = bytes.len() - rest.strip_prefix(&self.after_length[..])?.len();
        Some(start..start + length)
    }
}

/// The length that the bytes begin with, and what follows it.
fn split_length(mut bytes: &[u8]) -> Option<(usize, &[u8])> {
    let mut length = 0;
    while let [digit @ b'0'..=b'9', rest @ ..] = bytes {
        (length, bytes) = (10 * length + usize::from(digit - b'0'), rest);
        if !(1..=BYTES_MAX).contains(&length) {
            return None;
        }
    }
    (length > 0).then_some((length, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "POST /pay HTTP/1.1\r\nContent-Length: 12\r\nAuthorization: Basic a\r\n\r\n";

    #[test]
    fn only_the_length_of_a_known_head_may_differ() {
        let head = EventHead::parse(HEAD.as_bytes()).unwrap();
        let body = |from, to| head.body_in(HEAD.replace(from, to).as_bytes());
        assert_eq!(body("12", "345"), Some(HEAD.len() + 1..HEAD.len() + 346));
        assert_eq!([body("Basic a", "Basic b"), body("/pay", "/buy")], [None, None]);
    }

    #[test]
    fn what_is_unusual_is_no_head_of_an_event() {
        let lengths = ["", "0", "012", "+12", "12, 12", "1 2", "16385", "99999999999999999999999"];
        let headers = [
            "12\r\ncontent-length: 12",
            "12\r\nTransfer-Encoding: chunked",
            "12\r\nTransfer-Encoding : chunked",
            "12\r\n 3",
            "12\r\nExpect: 100-continue",
            "12\r\nUpgrade: h2c",
            "12\r\nConnection: keep-alive, close",
        ];
        let lines = [("POST", "PUT"), ("1.1", "1.0"), ("/pay", "http://a/pay"), ("\r\n\r\n", "\r\n")];
        let known = EventHead::parse(HEAD.as_bytes()).unwrap();
        for (from, to) in lengths.into_iter().chain(headers).map(|to| ("12", to)).chain(lines) {
            let bytes = HEAD.replace(from, to).into_bytes();
            assert!(EventHead::parse(&bytes).is_none() && known.body_in(&bytes).is_none(), "{to:?}");
        }
    }
}
