//! A blocking client for the server's HTTP API. It must not be used on an async runtime.
//!
//! [`get`], [`delete`] and [`post`] repeat a request that the server has rejected as busy. Nothing else is
//! retried. After [`ClientError::Lost`], the server may or may not have executed the request; after a failure
//! to connect, it has not.

use crate::{ClientError, Credentials, ServerAddress, address::HTTP_PORT};
use reqwest::{
    blocking::{Client, Response},
    header::CONTENT_TYPE,
};
use std::{
    error::Error,
    io::{self, ErrorKind, Read},
    time::Duration,
};
use tollgate_protocol::http::{ErrorDetails, ErrorResponse};
use tollgate_sys::http_client::{self, RequestError, Url};

/// Size limit of a buffered response body.
const RESPONSE_BYTES_MAX: u64 = 64 << 20;
/// Timeout for the response headers and for each read of the body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of attempts while the server is busy.
const BUSY_ATTEMPTS_MAX: u32 = 30;
/// Delay between those attempts. It equals the server's `Retry-After`.
const BUSY_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A buffered response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    pub status: u16,
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// Returns the API's error message, or else the status code.
    pub fn error_message(&self) -> String {
        self.error().map_or_else(|| format!("HTTP status {}", self.status), |error| error.message)
    }

    /// Returns the API's error object, if the body contains one.
    pub fn error(&self) -> Option<ErrorDetails> {
        serde_json::from_slice(&self.body).ok().map(|ErrorResponse { error }| error)
    }
}

/// Sends `GET` with the credentials from the environment. A denial of access is returned as an error.
pub fn get(server: &ServerAddress, path: &str) -> Result<HttpResponse, ClientError> {
    fetch(server, "GET", path, b"")
}

/// Like [`get`], with the method `DELETE`.
pub fn delete(server: &ServerAddress, path: &str) -> Result<HttpResponse, ClientError> {
    fetch(server, "DELETE", path, b"{}")
}

fn fetch(server: &ServerAddress, method: &str, path: &str, json: &[u8]) -> Result<HttpResponse, ClientError> {
    let client = HttpClient::new(server, &Credentials::from_env()?)?;
    match client.send_until_admitted(method, path, json, BUSY_RETRY_DELAY)? {
        Outcome::Accepted(response) => client.buffer(response),
        Outcome::Rejected(response) => check_access(server, response),
    }
}

fn check_access(server: &ServerAddress, response: HttpResponse) -> Result<HttpResponse, ClientError> {
    let is_denied = match response.status {
        401 | 403 | 429 => true,
        400.. => response.error().is_some_and(|error| error.code == "tls_required"),
        _ => false,
    };
    if is_denied && let Some(ErrorDetails { message: reason, .. }) = response.error() {
        return Err(ClientError::Refused { server: server.with_default_port(HTTP_PORT), reason });
    }

    Ok(response)
}

/// Sends `POST` with the credentials from the environment and streams the response body, which may have any
/// length. A status other than 200 or 202 is returned as an error.
pub fn post(server: &ServerAddress, path: &str, json: &[u8]) -> Result<impl Read + use<>, ClientError> {
    post_with_timeout(server, path, json, READ_TIMEOUT)
}

/// Like [`post`], with a timeout for the response headers and for each read of the body.
pub fn post_with_timeout(
    server: &ServerAddress,
    path: &str,
    json: &[u8],
    timeout: Duration,
) -> Result<impl Read + use<>, ClientError> {
    let client = HttpClient::with_timeout(server, &Credentials::from_env()?, timeout)?;
    match client.send_until_admitted("POST", path, json, BUSY_RETRY_DELAY)? {
        Outcome::Accepted(response) => Ok(StreamedBody { response, server: client.server }),
        Outcome::Rejected(response) => {
            Err(ClientError::Refused { server: client.server, reason: response.error_message() })
        }
    }
}

/// Calls [`HttpClient::request`] on a new connection.
pub fn request(
    server: &ServerAddress,
    credentials: &Credentials,
    method: &str,
    path: &str,
    json: &[u8],
) -> Result<HttpResponse, ClientError> {
    HttpClient::new(server, credentials)?.request(method, path, json)
}

/// The server's final response to a request.
enum Outcome {
    /// Status 200 or 202. The body is still unread.
    Accepted(Response),
    /// Any other status.
    Rejected(HttpResponse),
}

/// A pool of connections to one server, which threads can share.
pub struct HttpClient {
    client: Client,
    server: ServerAddress,
    base: Url,
    credentials: Credentials,
}

impl HttpClient {
    /// Creates a client without connecting. The port defaults to 8080.
    pub fn new(server: &ServerAddress, credentials: &Credentials) -> Result<HttpClient, ClientError> {
        HttpClient::with_timeout(server, credentials, READ_TIMEOUT)
    }

    /// Like [`HttpClient::new`], with a timeout for the response headers and for each read of the body.
    pub fn with_timeout(
        server: &ServerAddress,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<HttpClient, ClientError> {
        let tls = credentials.tls(server)?;
        let server = server.with_default_port(HTTP_PORT);
        let base = server.to_url(tls.is_some())?;
        let client = http_client::blocking_client(&base, tls.as_deref(), timeout)
            .map_err(|error| ClientError::Unreachable { server: server.clone(), error })?;
        Ok(HttpClient { client, server, base, credentials: credentials.clone() })
    }

    /// Sends a request with a JSON or empty body and returns the response, whatever its status. `path` is
    /// percent-encoded and may include a query string.
    ///
    /// # Panics
    /// If `path` does not begin with `/`.
    pub fn request(&self, method: &str, path: &str, json: &[u8]) -> Result<HttpResponse, ClientError> {
        self.buffer(self.send(method, path, json)?)
    }

    /// Repeats a request while the server is busy. This is safe for any method, because the server reports
    /// `busy` only if it has changed nothing.
    #[expect(clippy::disallowed_methods, reason = "a busy server sends no event to wait for")]
    fn send_until_admitted(
        &self,
        method: &str,
        path: &str,
        json: &[u8],
        retry_delay: Duration,
    ) -> Result<Outcome, ClientError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let response = self.send(method, path, json)?;
            if matches!(response.status().as_u16(), 200 | 202) {
                return Ok(Outcome::Accepted(response));
            }

            let response = self.buffer(response)?;
            let is_busy = response.error().is_some_and(|error| error.code == "busy");
            if !is_busy || attempts == BUSY_ATTEMPTS_MAX {
                return Ok(Outcome::Rejected(response));
            }

            std::thread::sleep(retry_delay);
        }
    }

    fn send(&self, method: &str, path: &str, json: &[u8]) -> Result<Response, ClientError> {
        assert!(path.starts_with('/'), "not an absolute path: {path:?}");

        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let url = self.base.join(path, query).to_reqwest();
        let url = url.map_err(|error| ClientError::InvalidRequest(format!("{}{path} {error}", self.base)))?;
        let method = method.parse().map_err(|_| ClientError::InvalidRequest(format!("method {method:?}")))?;

        let mut request = self.client.request(method, url).header(CONTENT_TYPE, "application/json");
        if self.credentials.is_api_key() {
            request = request.bearer_auth(&self.credentials.password);
        } else if !self.credentials.user.is_empty() {
            request = request.basic_auth(&self.credentials.user, Some(&self.credentials.password));
        }

        request.body(json.to_vec()).send().map_err(|error| self.classify(error))
    }

    fn buffer(&self, response: Response) -> Result<HttpResponse, ClientError> {
        let status = response.status().as_u16();
        let mut body = Vec::new();
        let read = response.take(RESPONSE_BYTES_MAX + 1).read_to_end(&mut body);
        if read.map_err(|error| lost(&self.server, &error))? as u64 > RESPONSE_BYTES_MAX {
            let reason = format!("the response exceeds {} MiB", RESPONSE_BYTES_MAX >> 20);
            return Err(ClientError::WrongProtocol { server: self.server.clone(), protocol: "HTTP", reason });
        }

        Ok(HttpResponse { status, body })
    }

    fn classify(&self, failure: reqwest::Error) -> ClientError {
        let server = self.server.clone();
        let kind = find_cause::<io::Error>(&failure).map(io::Error::kind);
        let is_malformed = find_cause::<hyper::Error>(&failure).is_some_and(hyper::Error::is_parse);
        let is_connect = failure.is_connect();
        let is_dns = failure.is_dns();
        let is_proxy = failure.proxy_url().is_some();
        let error = io::Error::new(kind.unwrap_or(ErrorKind::Other), RequestError::from(failure));

        match kind {
            _ if is_malformed => {
                ClientError::WrongProtocol { server, protocol: "HTTP", reason: error.to_string() }
            }
            _ if !is_connect => ClientError::Lost { server, error },
            _ if is_proxy => ClientError::Unreachable { server, error },
            _ if is_dns => ClientError::UnknownHost { server, error },
            Some(ErrorKind::ConnectionRefused) => ClientError::ConnectionRefused { server },
            // The operating system never reports these error kinds, so they must come from the TLS handshake.
            Some(ErrorKind::Other | ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
                if self.base.is_https =>
            {
                ClientError::Tls { server, error }
            }
            _ => ClientError::Unreachable { server, error },
        }
    }
}

/// A response body whose read errors name the server and the cause.
struct StreamedBody {
    response: Response,
    server: ServerAddress,
}

impl Read for StreamedBody {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.response.read(buffer).map_err(|error| {
            let kind = find_cause::<io::Error>(&error).unwrap_or(&error).kind();
            io::Error::new(kind, lost(&self.server, &error))
        })
    }
}

fn lost(server: &ServerAddress, error: &io::Error) -> ClientError {
    ClientError::Lost { server: server.clone(), error: io::Error::other(http_client::root_cause(error)) }
}

/// Returns the first error of type `E` among the sources of `error`.
fn find_cause<E: Error + 'static>(error: &dyn Error) -> Option<&E> {
    std::iter::successors(error.source(), |&cause| cause.source()).find_map(|cause| cause.downcast_ref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use std::io::Write;

    /// Accepts one connection, and sends each response after a `POST /path` with the body `{}`.
    fn serve(responses: &'static [&'static str]) -> ServerAddress {
        testing::listen(move |mut stream| {
            for response in responses {
                let mut request = Vec::new();
                while !request.ends_with(b"{}") {
                    let mut byte = [0];
                    stream.read_exact(&mut byte).unwrap();
                    request.push(byte[0]);
                }

                assert!(request.starts_with(b"POST /path HTTP/1.1\r\n"));
                stream.write_all(response.as_bytes()).unwrap();
            }
        })
    }

    fn failure(server: &ServerAddress) -> ClientError {
        request(server, &Credentials::default(), "POST", "/path", b"{}").unwrap_err()
    }

    #[test]
    fn connections_are_reused_and_lost_requests_are_not_retried() {
        let server = serve(&[
            "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]",
            "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n",
            "",
        ]);

        let client = HttpClient::new(&server, &Credentials::default()).unwrap();
        let send = || client.request("POST", "/path", b"{}");
        assert_eq!(send().unwrap(), HttpResponse { status: 200, body: b"[]".to_vec() });
        assert_eq!(send().unwrap().status, 404);
        assert!(matches!(send(), Err(ClientError::Lost { .. })));
    }

    const BUSY: &str = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 42\r\n\r\n\
                        {\"error\":{\"code\":\"busy\",\"message\":\"busy\"}}";

    #[test]
    fn request_is_repeated_while_the_server_is_busy() {
        let server = serve(&[BUSY, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]"]);
        assert_eq!(io::read_to_string(post(&server, "/path", b"{}").unwrap()).unwrap(), "[]");
    }

    #[test]
    fn retries_end_at_the_limit_or_at_another_error() {
        const PAUSED: &str = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 54\r\n\r\n\
                              {\"error\":{\"code\":\"writes_refused\",\"message\":\"paused\"}}";
        let final_message = |responses| {
            let client = HttpClient::new(&serve(responses), &Credentials::default()).unwrap();
            match client.send_until_admitted("POST", "/path", b"{}", Duration::ZERO).unwrap() {
                Outcome::Accepted(_) => panic!("expected a rejection"),
                Outcome::Rejected(response) => response.error_message(),
            }
        };

        assert_eq!(final_message(&[BUSY; BUSY_ATTEMPTS_MAX as usize]), "busy");
        assert_eq!(final_message(&[BUSY, PAUSED]), "paused");
    }

    #[test]
    fn errors_distinguish_unsent_requests_from_unknown_outcomes() {
        assert!(matches!(failure(&"127.0.0.1:1".parse().unwrap()), ClientError::ConnectionRefused { .. }));
        assert!(matches!(failure(&serve(&[""])), ClientError::Lost { .. }));
        assert!(matches!(failure(&serve(&["SSH-2.0\r\n\r\n"])), ClientError::WrongProtocol { .. }));
    }

    #[test]
    fn a_truncated_body_is_an_error() {
        const TRUNCATED: &[&str] = &["HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n"];
        assert!(matches!(failure(&serve(TRUNCATED)), ClientError::Lost { .. }));
        let error = io::read_to_string(post(&serve(TRUNCATED), "/path", b"{}").unwrap()).unwrap_err();
        assert!(error.to_string().contains("was lost"), "{error}");
    }
}
