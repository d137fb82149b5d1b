//! The settings shared by all HTTP clients: trusted CAs, proxies, redirects and retries.

use super::url::Url;
use reqwest::{ClientBuilder, blocking, redirect, retry};
use rustls::{ClientConfig, RootCertStore};
use std::{
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

/// Timeout for connecting. It detects an unreachable host long before the overall timeout of a large request
/// expires.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The kind of server that a client connects to.
#[derive(Clone, Copy)]
pub(super) enum Peer {
    /// A Tollgate node.
    Node,
    /// An external service, such as an object store.
    Service,
}

impl Peer {
    /// Returns whether requests to `url` ignore the proxy environment variables.
    pub(super) fn bypasses_proxy(self, url: &Url) -> bool {
        match self {
            Peer::Node => url.is_local(),
            // A plain HTTP request to this machine or its metadata service must not go through a proxy,
            // which would see the credentials.
            Peer::Service => (url.is_local() || url.is_metadata_service()) && !url.is_https,
        }
    }
}

/// Creates a client for the node at `url` that reuses its connections. `timeout` applies to the wait for
/// the response headers and to each read of the body. The client must not be used on an async runtime.
pub fn blocking_client(
    url: &Url,
    tls: Option<&ClientConfig>,
    timeout: Duration,
) -> io::Result<blocking::Client> {
    let builder = builder(url, tls, Peer::Node)?;
    blocking::ClientBuilder::from(builder).timeout(timeout).build().map_err(io::Error::other)
}

/// Configures a client for the external service at `url`. Without `tls`, it trusts the system's CA
/// certificates. The caller sets the request timeout and limits the response size.
pub fn service_builder(url: &Url, tls: Option<&ClientConfig>) -> io::Result<ClientBuilder> {
    builder(url, tls, Peer::Service)
}

fn builder(url: &Url, tls: Option<&ClientConfig>, peer: Peer) -> io::Result<ClientBuilder> {
    let tls = match tls {
        Some(tls) => tls.clone(),
        None => default_tls(url)?,
    };
    let builder = ClientBuilder::new()
        .tls_backend_preconfigured(tls)
        .connect_timeout(CONNECT_TIMEOUT)
        // A redirect could send secrets in custom headers or in the body to another host.
        .redirect(redirect::Policy::none())
        // Only the caller knows whether a request is idempotent.
        .retry(retry::never());

    Ok(if peer.bypasses_proxy(url) { builder.no_proxy() } else { builder })
}

/// Builds a TLS configuration that trusts the system's CA certificates. Unlike reqwest's default
/// configuration, it allows plain HTTP on a system without CA certificates.
pub fn default_tls(url: &Url) -> io::Result<ClientConfig> {
    // Plain HTTP to a remote host may go through a proxy that uses TLS.
    let may_use_tls = url.is_https || !url.is_local();
    let roots = if may_use_tls { system_roots() } else { Arc::new(RootCertStore::empty()) };
    if url.is_https && roots.is_empty() {
        return Err(io::Error::other(
            "no CA certificates found: install ca-certificates, or set SSL_CERT_FILE or SSL_CERT_DIR",
        ));
    }

    let builder = ClientConfig::builder_with_provider(crate::tls::crypto_provider());
    let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

/// Returns the valid certificates of the system's CA store. An empty result is not cached, so that installing
/// the store does not require a restart.
fn system_roots() -> Arc<RootCertStore> {
    static ROOTS: OnceLock<Arc<RootCertStore>> = OnceLock::new();

    if let Some(roots) = ROOTS.get() {
        return roots.clone();
    }

    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let roots = Arc::new(roots);
    if roots.is_empty() { roots } else { ROOTS.get_or_init(|| roots).clone() }
}
