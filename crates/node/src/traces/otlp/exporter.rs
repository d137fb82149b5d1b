//! Configures the OTLP/HTTP exporter, and reports its results in metrics and the log.

use super::{Variables, number};
use anyhow::{Result, bail};
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{Protocol, RetryPolicy, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    trace::{SpanData, SpanExporter},
};
use parking_lot::Mutex;
use reqwest::blocking;
use rustls::ClientConfig;
use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tollgate_config::TracesConfig;
use tollgate_sys::{
    http_client::{Url, root_cause, service_builder},
    tls,
};

/// Default time limit for a request, and for retrying a batch.
const TIMEOUT_MS: usize = 10_000;

/// The number of spans in each state.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) queued: AtomicUsize,
    pub(super) sent: AtomicU64,
    pub(super) dropped: AtomicU64,
}

/// An OTLP exporter that counts spans and logs the start and end of each outage.
#[derive(Debug)]
pub(super) struct Exporter {
    otlp: opentelemetry_otlp::SpanExporter,
    transport: Arc<Transport>,
    url: Url,
    is_failing: AtomicBool,
    pub(super) progress: Arc<Progress>,
}

impl Exporter {
    pub(super) fn new(url: &Url, config: &TracesConfig, variables: Variables<'_>) -> Result<Exporter> {
        let timeout =
            Duration::from_millis(number(variables, &variables.exporter("TIMEOUT"), TIMEOUT_MS) as u64);
        let client = service_builder(url, tls_config(config, variables)?.as_deref())?.timeout(timeout);
        let client = blocking::ClientBuilder::from(client).timeout(timeout).build()?;
        let transport = Arc::new(Transport { client, failure: Mutex::default() });

        // The library reads the header and compression variables itself, but does not warn.
        variables.parse(&variables.exporter("COMPRESSION"), "gzip or none", |name| {
            matches!(&*name.to_lowercase(), "gzip" | "none").then_some(())
        });

        // The library percent-decodes header values, but those in the configuration are literal.
        let headers =
            config.headers.iter().map(|(name, value)| (name.clone(), value.reveal().replace('%', "%25")));
        let otlp = opentelemetry_otlp::SpanExporter::builder()
            .with_http()
            .with_shared_http_client(transport.clone())
            .with_endpoint(url.to_reqwest()?)
            .with_protocol(protocol(config, variables))
            .with_headers(headers.collect())
            .with_timeout(timeout)
            .with_retry_policy(RetryPolicy::recommended().with_max_retries(usize::MAX))
            .build()?;

        Ok(Exporter { otlp, transport, url: url.clone(), is_failing: false.into(), progress: Arc::default() })
    }
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let count = batch.len();
        self.progress.queued.fetch_sub(count, Relaxed);
        let result = self.otlp.export(batch).await;
        match (&result, self.is_failing.swap(result.is_err(), Relaxed)) {
            (Err(error), false) => {
                let reason = self.transport.failure.lock().take().unwrap_or_else(|| error.to_string());
                tracing::warn!("dropping spans: cannot export to {}: {reason}", self.url);
            }
            (Ok(()), true) => tracing::info!("resumed exporting spans to {}", self.url),
            _ => {}
        }

        let counter = if result.is_ok() { &self.progress.sent } else { &self.progress.dropped };
        counter.fetch_add(count as u64, Relaxed);
        result
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.otlp.set_resource(resource);
    }
}

fn protocol(config: &TracesConfig, variables: Variables<'_>) -> Protocol {
    let expected =
        "http/protobuf or http/json; grpc is not supported, so use the collector's HTTP port (4318)";
    let chosen =
        variables.parse(&variables.exporter("PROTOCOL"), expected, |name| match &*name.to_lowercase() {
            "http/protobuf" => Some(Protocol::HttpBinary),
            "http/json" => Some(Protocol::HttpJson),
            _ => None,
        });

    // Protobuf is the standard default, but existing configurations may rely on JSON.
    chosen.unwrap_or(if config.endpoint.is_empty() { Protocol::HttpBinary } else { Protocol::HttpJson })
}

fn tls_config(config: &TracesConfig, variables: Variables<'_>) -> Result<Option<Arc<ClientConfig>>> {
    let file = |setting| variables.text(&variables.exporter(setting)).map(PathBuf::from);
    let ca = if config.ca.as_os_str().is_empty() { file("CERTIFICATE") } else { Some(config.ca.clone()) };
    Ok(match (ca, file("CLIENT_CERTIFICATE"), file("CLIENT_KEY")) {
        (ca, None, None) => ca.as_deref().map(tls::client_config).transpose()?,
        (Some(ca), Some(certificate), Some(key)) => Some(tls::mutual_client_config(&ca, &certificate, &key)?),
        _ => bail!(
            "mutual TLS requires OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE, OTEL_EXPORTER_OTLP_CLIENT_KEY, and a \
             CA file in OTEL_EXPORTER_OTLP_CERTIFICATE or traces.ca"
        ),
    })
}

/// An HTTP client that records why its last request failed. The library reports only "network error".
#[derive(Debug)]
struct Transport {
    client: blocking::Client,
    failure: Mutex<Option<String>>,
}

#[async_trait::async_trait]
impl HttpClient for Transport {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let result = self.client.send_bytes(request).await;
        *self.failure.lock() = match &result {
            Ok(response) if response.status().is_success() => None,
            Ok(response) => Some(format!("HTTP status {}", response.status())),
            Err(error) => Some(root_cause(&**error)),
        };
        result
    }
}
