//! A minimal HTTP/1.1 client. It shares no code with the server, so tests see exactly what the server sends.

use serde_json::Value;
use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
};

use super::wait;

/// An HTTP response.
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) body: String,
}

impl Reply {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error} in {:?}", self.body))
    }
}

pub(crate) fn get(server: SocketAddr, path: &str) -> io::Result<Reply> {
    exchange(server, &format!("GET {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n\r\n"))
}

pub(crate) fn get_with(server: SocketAddr, path: &str, header: &str) -> io::Result<Reply> {
    exchange(
        server,
        &format!("GET {path} HTTP/1.1\r\nHost: {server}\r\n{header}\r\nConnection: close\r\n\r\n"),
    )
}

pub(crate) fn post(server: SocketAddr, path: &str, content_type: &str, body: &str) -> io::Result<Reply> {
    post_with(server, path, &format!("Content-Type: {content_type}"), body)
}

/// Posts JSON, given as a value or as text.
pub(crate) fn post_json(
    server: SocketAddr,
    path: &str,
    body: &(impl ToString + ?Sized),
) -> io::Result<Reply> {
    post(server, path, "application/json", &body.to_string())
}

/// Posts JSON, asserts that the status is 200, and returns the parsed response.
#[track_caller]
pub(crate) fn post_ok(server: SocketAddr, path: &str, body: &(impl ToString + ?Sized)) -> Value {
    let reply = post_json(server, path, body).expect("the server responds");
    assert_eq!(reply.status, 200, "{path}: {}", reply.body);
    reply.json()
}

/// Sends a POST request with custom headers, separated by CRLF.
pub(crate) fn post_with(server: SocketAddr, path: &str, headers: &str, body: &str) -> io::Result<Reply> {
    let length = body.len();
    let head = format!("POST {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n{headers}\r\n");
    exchange(server, &format!("{head}Content-Length: {length}\r\n\r\n{body}"))
}

fn exchange(server: SocketAddr, request: &str) -> io::Result<Reply> {
    let mut connection = TcpStream::connect(server)?;
    connection.set_read_timeout(Some(wait::TIMEOUT))?;
    connection.write_all(request.as_bytes())?;

    let mut text = String::new();
    connection.read_to_string(&mut text)?;

    let bad = || io::Error::new(io::ErrorKind::InvalidData, format!("invalid HTTP response: {text:?}"));
    let (head, body) = text.split_once("\r\n\r\n").ok_or_else(bad)?;
    let status = head.split(' ').nth(1).and_then(|word| word.parse().ok()).ok_or_else(bad)?;
    let chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");
    let body = if chunked { decode_chunked(body).ok_or_else(bad)? } else { body.to_string() };

    Ok(Reply { status, body })
}

/// A persistent connection that supports pipelining.
pub(crate) struct PersistentConnection {
    stream: BufReader<TcpStream>,
    server: SocketAddr,
}

impl PersistentConnection {
    pub(crate) fn open(server: SocketAddr) -> io::Result<PersistentConnection> {
        let stream = TcpStream::connect(server)?;
        stream.set_read_timeout(Some(wait::TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(PersistentConnection { stream: BufReader::new(stream), server })
    }

    /// Posts JSON without waiting for the response.
    pub(crate) fn send(&mut self, path: &str, body: &str) -> io::Result<()> {
        self.send_with(path, "", body)
    }

    /// Like `send`, with further header lines, each of which ends in CRLF.
    pub(crate) fn send_with(&mut self, path: &str, headers: &str, body: &str) -> io::Result<()> {
        let server = self.server;
        let length = body.len();
        let head = format!("POST {path} HTTP/1.1\r\nHost: {server}\r\nContent-Type: application/json\r\n");
        let request = format!("{head}{headers}Content-Length: {length}\r\n\r\n{body}");
        self.stream.get_mut().write_all(request.as_bytes())
    }

    /// Reads the response to the oldest pending request.
    pub(crate) fn receive(&mut self) -> io::Result<Reply> {
        let bad = |line: &str| {
            io::Error::new(io::ErrorKind::InvalidData, format!("invalid HTTP response header: {line:?}"))
        };
        let mut line = String::new();
        self.stream.read_line(&mut line)?;

        let status = line.split(' ').nth(1).and_then(|word| word.parse().ok()).ok_or_else(|| bad(&line))?;
        let mut length = None;
        loop {
            line.clear();
            self.stream.read_line(&mut line)?;
            let Some((name, value)) = line.trim_end().split_once(':') else { break };
            if name.eq_ignore_ascii_case("content-length") {
                length = value.trim().parse().ok();
            }
        }

        let mut body = vec![0; length.ok_or_else(|| bad(&line))?];
        self.stream.read_exact(&mut body)?;
        let body = String::from_utf8(body).map_err(|error| bad(&error.to_string()))?;
        Ok(Reply { status, body })
    }
}

/// Decodes a body with chunked transfer encoding.
fn decode_chunked(mut body: &str) -> Option<String> {
    let mut decoded = String::new();
    loop {
        let (length, rest) = body.split_once("\r\n")?;
        let length = usize::from_str_radix(length.trim(), 16).ok()?;
        if length == 0 {
            return Some(decoded);
        }

        decoded.push_str(rest.get(..length)?);
        body = rest.get(length..)?.strip_prefix("\r\n")?;
    }
}

#[test]
fn chunks_are_joined() {
    assert_eq!(decode_chunked("3\r\nabc\r\nA\r\n0123456789\r\n0\r\n\r\n").as_deref(), Some("abc0123456789"));
    assert_eq!(decode_chunked("5\r\nabc"), None);
}
