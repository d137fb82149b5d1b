//! Requests over HTTP: `GET`, answered with a bounded body, and `POST`, answered with one of any length.
//! Enough for our own server.

use super::{
    ClientError, Credentials, ServerAddress,
    address::HTTP_PORT,
    socket::{self, Port},
};
use std::{
    io::{self, BufRead, BufReader, Read, Write},
    time::Duration,
};

/// A longer answer than this is refused.
pub(super) const RESPONSE_BYTES_MAX: u64 = 64 << 20;
/// A server that sends nothing for this long is given up.
const READ_MAX: Duration = Duration::from_secs(30);

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpAnswer {
    pub status: u16,
    pub body: Vec<u8>,
}

/// Bytes that are no answer over HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpError {
    #[error("the answer over HTTP has no {0}")]
    Missing(&'static str),
    #[error("the answer over HTTP has a malformed {0}")]
    Malformed(&'static str),
    #[error("the answer over HTTP was cut short")]
    Cut,
    #[error("the answer over HTTP is longer than 64 MiB")]
    TooLong,
}

/// Asks for a path, which begins with `/`. The port is 8080 unless the address has one.
pub fn get(server: &ServerAddress, path: &str) -> Result<HttpAnswer, ClientError> {
    request(server, &Credentials::of_environment()?, "GET", path, b"")
        .and_then(|answer| admitted(server, answer))
}

pub fn delete(server: &ServerAddress, path: &str) -> Result<HttpAnswer, ClientError> {
    request(server, &Credentials::of_environment()?, "DELETE", path, b"{}")
        .and_then(|answer| admitted(server, answer))
}

/// Whatever a tool has asked for, it can do nothing with an answer that keeps it out.
fn admitted(server: &ServerAddress, answer: HttpAnswer) -> Result<HttpAnswer, ClientError> {
    let body = (answer.status >= 400).then(|| serde_json::from_slice::<serde_json::Value>(&answer.body).ok());
    let error = &body.flatten().unwrap_or_default()["error"];
    match error["message"].as_str() {
        Some(reason) if matches!(answer.status, 401 | 403 | 429) || error["code"] == "tls_required" => {
            Err(ClientError::Refused {
                server: server.with_default_port(HTTP_PORT),
                reason: reason.to_string(),
            })
        }
        _ => Ok(answer),
    }
}

/// One request with a body of JSON, or none, and its answer, whatever its status.
pub fn request(
    server: &ServerAddress,
    credentials: &Credentials,
    method: &str,
    path: &str,
    json: &[u8],
) -> Result<HttpAnswer, ClientError> {
    assert!(path.starts_with('/') && !path.contains(['\r', '\n', ' ']), "a path, escaped: {path:?}");
    let mut stream = socket::connect(server, Port::Http, credentials, READ_MAX)?;
    let server = server.with_default_port(HTTP_PORT);
    let lost = |error| ClientError::Lost { server: server.clone(), error };
    let head =
        format!("{method} {path} HTTP/1.1\r\nConnection: close\r\n{}", headers(&server, credentials, json));
    stream.write_all(&[head.as_bytes(), json].concat()).map_err(lost)?;
    let mut bytes = Vec::new();
    stream.take(RESPONSE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(lost)?;
    let answer =
        if bytes.len() as u64 > RESPONSE_BYTES_MAX { Err(HttpError::TooLong) } else { parse(&bytes) };
    answer.map_err(|error| ClientError::NotAServer { server, protocol: "HTTP", reason: error.to_string() })
}

/// What follows a request's first line, with the empty line at its end.
pub(super) fn headers(server: &ServerAddress, credentials: &Credentials, json: &[u8]) -> String {
    let (authorization, length) = (credentials.authorization(), json.len());
    format!(
        "Host: {server}\r\n{authorization}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n"
    )
}

/// A server's answer has no longer head, and a refusal no longer body.
pub(super) const HEAD_BYTES_MAX: u64 = 64 << 10;

/// Sends JSON to a path and returns the body of the answer as it comes. The reader ends where the connection
/// does, so what is in the body has to say whether that was its end.
pub fn post(server: &ServerAddress, path: &str, json: &[u8]) -> Result<impl Read + use<>, ClientError> {
    let credentials = Credentials::of_environment()?;
    let mut stream = socket::connect(server, Port::Http, &credentials, READ_MAX)?;
    let server = server.with_default_port(HTTP_PORT);
    let lost = |error| ClientError::Lost { server: server.clone(), error };
    // In version 1.0 a body is never in chunks.
    let head = format!("POST {path} HTTP/1.0\r\n{}", headers(&server, &credentials, json));
    stream.write_all(&[head.as_bytes(), json].concat()).map_err(lost)?;
    let mut answer = BufReader::new(stream);
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let read = answer.by_ref().take(HEAD_BYTES_MAX).read_until(b'\n', &mut head).map_err(lost)?;
        if read == 0 && head.is_empty() {
            return Err(lost(io::Error::new(io::ErrorKind::UnexpectedEof, "it ended before an answer came")));
        }
        if read == 0 || head.len() as u64 > HEAD_BYTES_MAX {
            let reason = HttpError::Missing("headers").to_string();
            return Err(ClientError::NotAServer { server, protocol: "HTTP", reason });
        }
    }
    if head.starts_with(b"HTTP/1.") && matches!(head.get(8..13), Some(b" 200 " | b" 202 ")) {
        return Ok(answer);
    }
    let mut body = Vec::new();
    answer.take(HEAD_BYTES_MAX).read_to_end(&mut body).map_err(lost)?;
    let refusal = serde_json::from_slice::<serde_json::Value>(&body).ok();
    let message = refusal.as_ref().and_then(|refusal| refusal["error"]["message"].as_str());
    let line = || String::from_utf8_lossy(&head).lines().next().unwrap_or_default().to_string();
    Err(ClientError::Refused { server, reason: message.map_or_else(line, str::to_string) })
}

/// What an answer says before its body.
pub(super) struct Head {
    pub(super) status: u16,
    /// Its own bytes, with the empty line at its end.
    pub(super) bytes: usize,
    /// Of the body, if it is told.
    pub(super) length: Option<usize>,
    chunked: bool,
}

/// Where the head ends, if all of it is there.
pub(super) fn end_of_head(bytes: &[u8]) -> Option<usize> {
    bytes.windows(4).position(|four| four == b"\r\n\r\n").map(|end| end + 4)
}

pub(super) fn read_head(bytes: &[u8]) -> Result<Head, HttpError> {
    let end = end_of_head(bytes).ok_or(HttpError::Missing("headers"))?;
    let head = std::str::from_utf8(&bytes[..end - 4]).map_err(|_| HttpError::Malformed("header"))?;
    let mut lines = head.split("\r\n");
    let status = lines
        .next()
        .and_then(|line| line.strip_prefix("HTTP/1."))
        .and_then(|line| line.get(2..5)?.parse().ok())
        .ok_or(HttpError::Missing("status"))?;
    let mut length = None;
    let mut chunked = false;
    for line in lines {
        let (name, value) = line.split_once(':').ok_or(HttpError::Malformed("header"))?;
        let value = value.trim();
        if name.eq_ignore_ascii_case("content-length") {
            let parsed: usize = value.parse().map_err(|_| HttpError::Malformed("content-length"))?;
            length = Some(parsed);
        } else if name.eq_ignore_ascii_case("transfer-encoding") {
            chunked = value.eq_ignore_ascii_case("chunked");
        }
    }
    Ok(Head { status, bytes: end, length: length.filter(|_| !chunked), chunked })
}

/// Reads an answer, complete up to the end of the stream.
fn parse(bytes: &[u8]) -> Result<HttpAnswer, HttpError> {
    let head = read_head(bytes)?;
    let body = &bytes[head.bytes..];
    let body = match head.length {
        _ if head.chunked => unchunk(body)?,
        Some(length) => body.get(..length).ok_or(HttpError::Cut)?.to_vec(),
        None => body.to_vec(),
    };
    Ok(HttpAnswer { status: head.status, body })
}

fn unchunk(mut rest: &[u8]) -> Result<Vec<u8>, HttpError> {
    let mut body = Vec::new();
    loop {
        let end = rest.windows(2).position(|two| two == b"\r\n").ok_or(HttpError::Cut)?;
        let size = std::str::from_utf8(&rest[..end]).ok();
        let size = size.and_then(|line| usize::from_str_radix(line.split(';').next()?.trim(), 16).ok());
        let size = size.ok_or(HttpError::Malformed("chunk size"))?;
        rest = &rest[end + 2..];
        if size == 0 {
            return Ok(body);
        }
        body.extend_from_slice(rest.get(..size).ok_or(HttpError::Cut)?);
        rest = rest[size..].strip_prefix(b"\r\n").ok_or(HttpError::Cut)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng, SeedableRng, rngs::SmallRng};

    const PLAIN: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nContent-Length: 2\r\n\r\n{}";
    const CHUNKED: &[u8] =
        b"HTTP/1.1 404 Not Found\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n2;x=1\r\nde\r\n0\r\n\r\n";

    #[test]
    fn answers() {
        assert_eq!(parse(PLAIN), Ok(HttpAnswer { status: 200, body: b"{}".to_vec() }));
        assert_eq!(parse(CHUNKED), Ok(HttpAnswer { status: 404, body: b"abcde".to_vec() }));
        let until_the_end = b"HTTP/1.0 200 OK\r\n\r\nall of it";
        assert_eq!(parse(until_the_end).unwrap().body, b"all of it");
    }

    #[test]
    fn what_is_no_answer() {
        assert_eq!(parse(&PLAIN[..PLAIN.len() - 1]), Err(HttpError::Cut));
        assert_eq!(parse(&CHUNKED[..60]), Err(HttpError::Cut));
        assert_eq!(parse(b"SSH-2.0\r\n\r\n"), Err(HttpError::Missing("status")));
        assert_eq!(parse(b"HTTP/1.1 200 OK\r\n"), Err(HttpError::Missing("headers")));
        let wrong = b"HTTP/1.1 200 OK\r\ncontent-length: -1\r\n\r\n";
        assert_eq!(parse(wrong), Err(HttpError::Malformed("content-length")));
    }

    #[test]
    fn no_bytes_can_make_it_panic() {
        let mut rng = SmallRng::seed_from_u64(4);
        let mut errors = 0;
        for n in 0..20_000 {
            let mut bytes = [PLAIN, CHUNKED][n % 2].to_vec();
            for _ in 0..rng.random_range(1..5) {
                let at = rng.random_range(0..bytes.len());
                bytes[at] = if rng.random() {
                    rng.random()
                } else {
                    b"0123456789abcdef\r\n"[rng.random_range(0..18)]
                };
            }
            bytes.truncate(rng.random_range(0..=bytes.len()));
            errors += parse(&bytes).is_err() as u32;
        }
        assert!(errors > 5_000, "most mutations break the answer, {errors} did");
    }

    #[test]
    fn a_server_that_ends_before_it_answers_is_lost() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap().into();
        let ends = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"{}") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                request.push(byte[0]);
            }
        });
        let error = post(&server, "/", b"{}").err().unwrap().to_string();
        assert!(error.contains("was lost: it ended before an answer came"), "{error}");
        ends.join().unwrap();
    }
}
