//! The requests that the program makes of other services over HTTP and HTTPS: a schema registry, an object
//! store, a collector of traces. A request has a connection of its own, a time limit and a bound on its
//! answer, for the other side may be away or hostile. Redirections are not followed. Never knows what is
//! asked, and puts neither a header nor a query into an error: they may hold secrets.

mod url;

#[cfg(test)]
pub(crate) mod tests;

pub(crate) use url::Url;

use crate::tls::{self, TlsError};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{HeaderMap, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, pki_types::ServerName};
use std::{
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

/// A host that drops packets is given up on long before a large request's own limit.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// Where Debian, Red Hat, SUSE and Alpine keep the authorities that the system trusts.
const SYSTEM_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// What is asked. `Host` and `Content-Length` are added.
#[derive(Clone)]
pub(crate) struct Request {
    pub method: String,
    pub url: Url,
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
    /// From the first byte to the last.
    pub time_max: Duration,
    /// A longer answer is refused.
    pub answer_bytes_max: usize,
}

impl Request {
    /// Without headers and body, with limits that suit a small document.
    pub(crate) fn new(method: &str, url: Url) -> Request {
        Request {
            method: method.to_string(),
            url,
            headers: Vec::new(),
            body: Bytes::new(),
            time_max: Duration::from_secs(10),
            answer_bytes_max: 4 << 20,
        }
    }

    pub(crate) fn header(mut self, name: &str, value: &str) -> Request {
        self.headers.push((name.to_string(), value.to_string()));
        self
    }

    pub(crate) fn body(self, body: impl Into<Bytes>) -> Request {
        Request { body: body.into(), ..self }
    }
}

/// What was answered, with any status.
#[derive(Debug)]
pub(crate) struct Response {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// Why there is no answer. The caller says who was asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoAnswer(String);

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Knows whom to trust. It works on any runtime with IO and time.
pub(crate) struct Client {
    tls: OnceLock<Arc<ClientConfig>>,
}

impl Client {
    /// `authorities`: a PEM file of those that a server's certificate may be of. Without it they are the
    /// system's, or those of `SSL_CERT_FILE`, read when `https` is first asked for.
    pub(crate) fn new(authorities: Option<&Path>) -> Result<Client, TlsError> {
        let tls = authorities.map(tls::client_config).transpose()?;
        Ok(Client { tls: tls.map_or_else(OnceLock::new, OnceLock::from) })
    }

    pub(crate) async fn send(&self, request: Request) -> Result<Response, NoAnswer> {
        let time_max = request.time_max;
        match tokio::time::timeout(time_max, self.connect_and_ask(request)).await {
            Ok(response) => response.map_err(|cause| NoAnswer(chain(&*cause))),
            Err(_) => Err(NoAnswer(format!("it did not answer within {} s", time_max.as_secs()))),
        }
    }

    /// For threads without a runtime; any number of them may call it at once.
    pub(crate) fn send_blocking(&self, request: Request) -> Result<Response, NoAnswer> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| NoAnswer(error.to_string()))?;
        let response = runtime.block_on(self.send(request));
        // A name server that is silent is not waited for.
        runtime.shutdown_background();
        response
    }

    async fn connect_and_ask(&self, request: Request) -> Result<Response, Cause> {
        let host = request.url.host.trim_matches(['[', ']']).to_string();
        let connecting = TcpStream::connect((host.as_str(), request.url.port));
        let stream = tokio::time::timeout(CONNECT_MAX, connecting)
            .await
            .map_err(|_| format!("no connection within {} s", CONNECT_MAX.as_secs()))??;
        stream.set_nodelay(true)?;
        if !request.url.is_https {
            return exchange(stream, request).await;
        }
        let connector = TlsConnector::from(self.tls()?);
        exchange(connector.connect(ServerName::try_from(host)?, stream).await?, request).await
    }

    fn tls(&self) -> Result<Arc<ClientConfig>, Cause> {
        if let Some(config) = self.tls.get() {
            return Ok(config.clone());
        }
        let named = std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty()).map(PathBuf::from);
        let file = named.or_else(|| SYSTEM_AUTHORITIES.iter().map(PathBuf::from).find(|file| file.exists()));
        let file = file.ok_or(
            "this system has no file of authorities: install ca-certificates, or name one in SSL_CERT_FILE",
        )?;
        let config = tls::client_config(&file)?;
        Ok(self.tls.get_or_init(|| config).clone())
    }
}

async fn exchange<S>(stream: S, request: Request) -> Result<Response, Cause>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let Request { method, url, headers, body, answer_bytes_max, .. } = request;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let mut builder = hyper::Request::builder()
        .method(method.as_str())
        .uri(url.target())
        .header(header::HOST, url.authority());
    // hyper says nothing of an empty body, which some servers refuse where a body is usual.
    if body.is_empty() && ["POST", "PUT"].contains(&method.as_str()) {
        builder = builder.header(header::CONTENT_LENGTH, "0");
    }
    for (name, value) in headers {
        builder = builder.header(name, value);
    }
    let request = builder.body(Full::new(body))?;
    let exchange = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, answer_bytes_max).collect().await?.to_bytes();
        Ok::<Response, Cause>(Response { status: head.status.as_u16(), headers: head.headers, body })
    };
    // The connection moves while the answer is waited for, and ends with it.
    let mut exchange = std::pin::pin!(exchange);
    tokio::select! {
        biased;
        response = &mut exchange => response,
        ended = connection => {
            ended?;
            exchange.await
        }
    }
}

/// An error with what it comes from.
fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        text.push_str(": ");
        text.push_str(&error.to_string());
        source = error.source();
    }
    text
}
