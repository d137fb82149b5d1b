//! Outgoing HTTP and HTTPS requests, built on reqwest.
//!
//! [`Client`] calls external services, such as identity providers, with a timeout and a response size limit.
//! [`service_builder`] gives the same settings to libraries that send their own requests, and
//! [`blocking_client`] serves the command-line tools. Errors never include headers or query strings, which
//! may contain secrets.

mod builder;
mod url;

#[cfg(test)]
mod tests;

pub use builder::{blocking_client, default_tls, service_builder};
pub use url::{Url, UrlError};

use crate::tls::{self, TlsError};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use reqwest::{
    dns::{Addrs, Name, Resolve, Resolving},
    header::{self, HeaderMap},
};
use rustls::ClientConfig;
use std::{error::Error, path::Path, sync::Arc, time::Duration};

/// An HTTP request. `Host` and `Content-Length` are added when it is sent.
#[derive(Clone)]
pub struct Request {
    pub method: String,
    pub url: Url,
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
    /// Timeout for the whole exchange.
    pub timeout: Duration,
    /// Size limit of the response body.
    pub response_bytes_max: usize,
}

impl Request {
    /// Creates a request without headers or body, with limits suitable for a small response.
    pub fn new(method: &str, url: Url) -> Request {
        Request {
            method: method.to_string(),
            url,
            headers: Vec::new(),
            body: Bytes::new(),
            timeout: Duration::from_secs(10),
            response_bytes_max: 4 << 20,
        }
    }

    pub fn header(mut self, name: &str, value: &str) -> Request {
        self.headers.push((name.to_string(), value.to_string()));
        self
    }

    pub fn body(self, body: impl Into<Bytes>) -> Request {
        Request { body: body.into(), ..self }
    }

    /// Sets a body of form fields.
    pub fn form<'a>(self, fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Request {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        self.header("content-type", "application/x-www-form-urlencoded").body(body)
    }

    /// Authenticates an OAuth client. Both parts are form-encoded first (RFC 6749, section 2.3.1).
    pub fn oauth_client(self, id: &str, secret: &str) -> Request {
        let escape = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let credentials = STANDARD.encode([id, secret].map(escape).join(":"));
        self.header("authorization", &format!("Basic {credentials}"))
    }
}

/// An HTTP response with any status.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// The reason a request failed. The caller adds the service's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RequestError(String);

impl From<reqwest::Error> for RequestError {
    fn from(error: reqwest::Error) -> RequestError {
        let error = error.without_url();
        let cause = if error.is_connect() && error.is_timeout() {
            "the connection attempt timed out".to_string()
        } else {
            root_cause(&error)
        };

        match error.proxy_url() {
            Some(proxy) => RequestError(format!("proxy {}: {cause}", proxy.origin().ascii_serialization())),
            None => RequestError(cause),
        }
    }
}

/// Returns the message of the innermost error. The outer ones only name layers of the HTTP stack.
pub fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

/// A client for an external service, usable from any Tokio runtime with IO and time enabled.
///
/// Each request opens its own connection. A pooled connection makes progress only while the runtime that
/// opened it is running, and several callers run theirs only for the duration of a call.
pub struct Client {
    tls: Option<Arc<ClientConfig>>,
}

impl Client {
    /// Creates a client that trusts only the CA certificates in the PEM file `authorities`, or the system's
    /// if no file is given.
    pub fn new(authorities: Option<&Path>) -> Result<Client, TlsError> {
        Ok(Client { tls: authorities.map(tls::client_config).transpose()? })
    }

    /// Sends the request once and reads the whole response.
    pub async fn send(&self, request: Request) -> Result<Response, RequestError> {
        let timeout = request.timeout;
        let response = tokio::time::timeout(timeout, self.exchange(request)).await;
        response.map_err(|_| RequestError(format!("no response within {} s", timeout.as_secs())))?
    }

    async fn exchange(&self, request: Request) -> Result<Response, RequestError> {
        let Request { method, url, headers, body, response_bytes_max, .. } = request;
        let client = service_builder(&url, self.tls.as_deref());
        let client =
            client.map_err(|error| RequestError(error.to_string()))?.pool_max_idle_per_host(0).build()?;

        let target = url.to_reqwest().map_err(|error| RequestError(format!("the URL {error}")))?;
        let verb = method.parse().map_err(|_| RequestError(format!("invalid HTTP method {method:?}")))?;
        let mut request = client.request(verb, target);

        // hyper omits the length of an empty body, but some servers require it for these methods.
        if body.is_empty() && ["POST", "PUT"].contains(&method.as_str()) {
            request = request.header(header::CONTENT_LENGTH, "0");
        }

        for (name, value) in headers {
            request = request.header(name, value);
        }

        let mut response = request.body(body).send().await?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            if body.len() + chunk.len() > response_bytes_max {
                return Err(RequestError(format!(
                    "the response exceeds the length limit of {response_bytes_max} bytes"
                )));
            }
            body.extend_from_slice(&chunk);
        }

        let headers = std::mem::take(response.headers_mut());
        Ok(Response { status: response.status().as_u16(), headers, body: body.into() })
    }
}

/// A resolver that refuses to connect `host` to a metadata service. It runs for every connection, because DNS
/// records can change after a URL has been validated.
struct GuardedResolver {
    host: String,
}

impl Resolve for GuardedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        // Any other name belongs to the proxy that the operator has configured.
        let is_guarded = name.as_str().eq_ignore_ascii_case(&self.host);

        Box::pin(async move {
            let addresses = Vec::from_iter(tokio::net::lookup_host((name.as_str(), 0)).await?);
            if is_guarded && addresses.iter().any(|address| url::is_metadata_address(address.ip())) {
                return Err("the host resolves to a link-local or metadata address; change the URL".into());
            }
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

/// A client that posts messages to one URL and reuses its connections. It must stay on one runtime. It fails
/// if the host name resolves to a metadata service.
#[derive(Clone)]
pub struct PostClient {
    client: reqwest::Client,
    url: reqwest::Url,
}

impl PostClient {
    /// The amount of a response body that is read so that the connection can be reused.
    const DRAINED_BYTES_MAX: usize = 64 << 10;

    /// Creates a client that trusts the system's CA certificates. `timeout` applies to each exchange.
    pub fn new(url: &Url, timeout: Duration) -> Result<PostClient, RequestError> {
        let builder = service_builder(url, None).map_err(|error| RequestError(error.to_string()))?;
        let url = url.to_reqwest().map_err(|error| RequestError(format!("the URL {error}")))?;
        let resolver = GuardedResolver { host: url.host_str().unwrap_or_default().to_string() };
        Ok(PostClient { client: builder.dns_resolver(resolver).timeout(timeout).build()?, url })
    }

    /// Sends the request once. The body of the response is discarded.
    pub async fn post(&self, headers: &[(&str, &str)], body: String) -> Result<Response, RequestError> {
        let mut request = self.client.post(self.url.clone()).body(body);
        for &(name, value) in headers {
            request = request.header(name, value);
        }

        let mut response = request.send().await?;

        let mut bytes = 0;
        while bytes < Self::DRAINED_BYTES_MAX
            && let Ok(Some(chunk)) = response.chunk().await
        {
            bytes += chunk.len();
        }

        let headers = std::mem::take(response.headers_mut());
        Ok(Response { status: response.status().as_u16(), headers, body: Bytes::new() })
    }
}
