//! Sends the library's requests with the proxy and TLS settings of all outgoing HTTP, and bounds their
//! duration and response size. Every error, including an error response, reaches the library as a `Failure`
//! with an error kind that determines whether it is retried.

use super::failure::{Failure, find_cause, xml_field};
use async_trait::async_trait;
use futures_util::StreamExt;
use object_store::{
    ClientConfigKey, ClientOptions,
    client::{HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
};
use parking_lot::Mutex;
use rustls::ClientConfig;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tollgate_sys::{
    clock,
    http_client::{self, Url},
};

/// Timeout for the response headers and for each read of the body. Uploads get an additional second for
/// every [`BYTES_PER_SECOND_MIN`] bytes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const BYTES_PER_SECOND_MIN: usize = 64 << 10;
/// Timeout for a whole response body.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(180);
/// Size limit of a response, far above the size of any piece, manifest or listing page.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// Timeout for a metadata service that has never responded. Outside a cloud, there is none.
const METADATA_PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Retry period for a server that has never been reached, whose address or certificate is probably wrong.
const FIRST_CONTACT_PERIOD: Duration = Duration::from_secs(3);

/// The factory for the HTTP clients of one bucket.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    pub tls: Option<Arc<ClientConfig>>,
    /// The error if the metadata service fails, since it is the last source of credentials.
    pub no_credentials: &'static str,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // The library distinguishes the client for a metadata service only by a shorter connection timeout.
        let timeout = |options: &ClientOptions| options.get_config_value(&ClientConfigKey::ConnectTimeout);
        Ok(HttpClient::new(Transport {
            settings: self.clone(),
            is_metadata: timeout(options) != timeout(&ClientOptions::new()),
            clients: Mutex::default(),
            first_attempt: OnceLock::new(),
            has_responded: AtomicBool::new(false),
        }))
    }
}

/// The HTTP client for one service: a store or a source of credentials.
#[derive(Debug)]
struct Transport {
    settings: Connector,
    is_metadata: bool,
    /// The connection pool of each origin. Proxy settings depend on the host.
    clients: Mutex<BTreeMap<String, reqwest::Client>>,
    first_attempt: OnceLock<Instant>,
    has_responded: AtomicBool,
}

/// The failure of one attempt. All requests are idempotent, so any transient failure can be retried.
enum AttemptError {
    Unreachable(Failure),
    Transient(Failure),
    Permanent(Failure),
}

fn permanent(reason: impl ToString) -> AttemptError {
    AttemptError::Permanent(Failure::new(reason.to_string()))
}

impl From<HttpError> for AttemptError {
    fn from(error: HttpError) -> AttemptError {
        let cause = find_cause::<reqwest::Error>(&error);
        let mut reason = http_client::root_cause(&error);
        if let Some(proxy) = cause.and_then(|cause| cause.proxy_url()) {
            reason = format!("proxy {}: {reason}", proxy.origin().ascii_serialization());
        }

        match error.kind() {
            _ if cause.is_some_and(reqwest::Error::is_connect) => {
                AttemptError::Unreachable(Failure::new(format!("cannot connect: {reason}")))
            }
            HttpErrorKind::InvalidRequest => permanent(reason),
            HttpErrorKind::Unknown => AttemptError::Unreachable(Failure::new(reason)),
            _ => AttemptError::Transient(Failure::new(reason)),
        }
    }
}

async fn within<T>(limit: Duration, future: impl Future<Output = T>) -> Result<T, AttemptError> {
    let timed_out =
        |_| AttemptError::Transient(Failure::new(format!("no response within {} s", limit.as_secs())));
    tokio::time::timeout(limit, future).await.map_err(timed_out)
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let url = request.uri().to_string().parse::<Url>().map_err(|error| {
            HttpError::new(HttpErrorKind::InvalidRequest, Failure::new(format!("the endpoint {error}")))
        })?;
        let origin = Url { path: "/".to_string(), ..url };
        let first_attempt = *self.first_attempt.get_or_init(clock::now);

        self.attempt(&origin, request).await.map_err(|error| {
            let is_absent =
                !self.has_responded.load(Relaxed) && first_attempt.elapsed() >= FIRST_CONTACT_PERIOD;
            let (retry, failure) = match error {
                AttemptError::Unreachable(failure) => (!is_absent, failure),
                AttemptError::Transient(failure) => (!(is_absent && self.is_metadata), failure),
                AttemptError::Permanent(failure) => (false, failure),
            };

            let failure = failure.map_message(|reason| {
                if self.is_metadata {
                    format!("{} (metadata service {origin}: {reason})", self.settings.no_credentials)
                } else {
                    format!("{origin}: {reason}")
                }
            });

            HttpError::new(if retry { HttpErrorKind::Request } else { HttpErrorKind::Unknown }, failure)
        })
    }
}

impl Transport {
    fn client(&self, origin: &Url) -> Result<reqwest::Client, AttemptError> {
        let mut clients = self.clients.lock();
        let key = origin.to_string();
        if let Some(client) = clients.get(&key) {
            return Ok(client.clone());
        }

        let builder =
            http_client::service_builder(origin, self.settings.tls.as_deref()).map_err(permanent)?;
        let builder = builder.user_agent(concat!("tollgate/", env!("CARGO_PKG_VERSION")));
        Ok(clients.entry(key).or_insert(builder.build().map_err(permanent)?).clone())
    }

    async fn attempt(&self, origin: &Url, mut request: HttpRequest) -> Result<HttpResponse, AttemptError> {
        let is_listing = origin.query.split('&').any(|pair| pair == "list-type=2");
        // The library sends a space in a query as `+` but signs it as `%20`, which some stores reject.
        if let Some((resource, query)) = request.uri().to_string().split_once('?') {
            let uri = format!("{resource}?{}", query.replace('+', "%20"));
            *request.uri_mut() = uri.parse().map_err(|_| permanent("the URL is too long"))?;
        }

        let upload_s = (request.body().content_length() / BYTES_PER_SECOND_MIN) as u64;
        let timeout = if self.is_metadata && !self.has_responded.load(Relaxed) {
            METADATA_PROBE_TIMEOUT
        } else {
            RESPONSE_TIMEOUT + Duration::from_secs(upload_s)
        };

        let client = self.client(origin)?;
        let (head, body) = within(timeout, client.call(request)).await??.into_parts();

        // A gateway may respond with an error in place of an absent metadata service.
        self.has_responded.fetch_or(!self.is_metadata || head.status.is_success(), Relaxed);

        let download = async {
            let mut chunks = body.bytes_stream();
            let mut body = Vec::new();
            while let Some(chunk) = within(RESPONSE_TIMEOUT, chunks.next()).await? {
                let chunk = chunk?;
                if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
                    return Err(permanent(format!("the response exceeds {RESPONSE_BYTES_MAX} bytes")));
                }
                body.extend_from_slice(&chunk);
            }

            Ok(body)
        };

        let body = within(DOWNLOAD_TIMEOUT, download).await??;
        if !head.status.is_success() {
            return Err(match Failure::from_response(head.status.as_u16(), &head.headers, &body) {
                failure if failure.is_transient() => AttemptError::Transient(failure),
                failure => AttemptError::Permanent(failure),
            });
        }

        if is_listing && !is_complete_listing(&String::from_utf8_lossy(&body)) {
            return Err(permanent("the response is not a valid object listing; check the endpoint"));
        }

        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// Checks a `ListObjectsV2` response. The library would read any other XML, such as a proxy's error page, as
/// an empty listing, and pruning would then delete pieces that are in use.
fn is_complete_listing(xml: &str) -> bool {
    let has_token = xml_field(xml, "NextContinuationToken").is_some_and(|token| !token.is_empty());
    xml.contains("ListBucketResult") && (has_token || xml_field(xml, "IsTruncated") != Some("true"))
}
