//! Builds TLS server and client configurations from PEM files. Every error names the offending file.
//!
//! [`Reloadable`] picks up renewed certificates, and [`Stream`] is a connection with or without TLS.

mod checksummed;
mod error;
mod pem;
mod reload;
mod stream;
mod subject;

#[cfg(test)]
mod tests;

pub use checksummed::Checksummed;
pub(crate) use error::{TlsError, TlsFault};
pub use reload::Reloadable;
pub use stream::{ReadHalf, Stream, WriteHalf};

use rustls::{
    ClientConfig, ConfigBuilder, RootCertStore, ServerConfig,
    client::WantsClientCert,
    crypto::{CryptoProvider, ring},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
    version::{TLS12, TLS13},
};
use std::{path::Path, sync::Arc};

/// The policy for client certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertificates<'a> {
    /// No certificate is requested.
    None,
    /// A certificate is optional. If present, it must be signed by a CA in `authorities`.
    Optional { authorities: &'a Path },
    /// A certificate signed by a CA in `authorities` is required.
    Required { authorities: &'a Path },
}

/// Returns the cryptography for all TLS connections.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but it is our only crypto backend")]
pub(crate) fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Builds a server configuration for TLS 1.2 and 1.3.
///
/// # Errors
///
/// Fails if a file is unreadable or invalid, or if the key does not match the certificate.
pub fn server_config(
    certificate: &Path,
    key: &Path,
    clients: ClientCertificates<'_>,
) -> Result<Arc<ServerConfig>, TlsError> {
    let chain = pem::certificates(certificate)?;
    let private_key = pem::private_key(key)?;
    let provider = crypto_provider();

    // Load the key separately first, so that an invalid key is attributed to the key file.
    provider
        .key_provider
        .load_private_key(private_key.clone_key())
        .map_err(|error| TlsFault::Key(error.to_string()).in_file(key))?;

    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13, &TLS12])
        .map_err(|error| TlsFault::Setup(error.to_string()).in_file(certificate))?;
    let builder = match clients {
        ClientCertificates::None => builder.with_no_client_auth(),
        ClientCertificates::Optional { authorities } => {
            builder.with_client_cert_verifier(verifier(authorities, provider, true)?)
        }
        ClientCertificates::Required { authorities } => {
            builder.with_client_cert_verifier(verifier(authorities, provider, false)?)
        }
    };

    let config = builder.with_single_cert(chain, private_key).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            TlsFault::KeyMismatch { key: key.to_owned() }.in_file(certificate)
        }
        other => TlsFault::Certificate { number: 1, reason: other.to_string() }.in_file(certificate),
    })?;
    Ok(Arc::new(config))
}

/// Builds a client configuration that trusts the CAs in the PEM file `authorities`.
pub fn client_config(authorities: &Path) -> Result<Arc<ClientConfig>, TlsError> {
    Ok(Arc::new(client_builder(authorities)?.with_no_client_auth()))
}

/// Like [`client_config`], but also presents a client certificate (mutual TLS).
pub fn mutual_client_config(
    authorities: &Path,
    certificate: &Path,
    key: &Path,
) -> Result<Arc<ClientConfig>, TlsError> {
    let chain = pem::certificates(certificate)?;
    let private_key = pem::private_key(key)?;
    let config = client_builder(authorities)?.with_client_auth_cert(chain, private_key);
    config.map(Arc::new).map_err(|error| TlsFault::Key(error.to_string()).in_file(key))
}

fn client_builder(authorities: &Path) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsError> {
    let roots = roots(authorities)?;
    let builder = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&TLS13, &TLS12])
        .map_err(|error| TlsFault::Setup(error.to_string()).in_file(authorities))?;
    Ok(builder.with_root_certificates(roots))
}

fn roots(authorities: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for (index, certificate) in pem::certificates(authorities)?.into_iter().enumerate() {
        roots.add(certificate).map_err(|error| {
            TlsFault::Certificate { number: index + 1, reason: error.to_string() }.in_file(authorities)
        })?;
    }
    Ok(roots)
}

fn verifier(
    authorities: &Path,
    provider: Arc<CryptoProvider>,
    optional: bool,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let roots = roots(authorities)?;
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let builder = if optional { builder.allow_unauthenticated() } else { builder };
    builder.build().map_err(|error| TlsFault::Setup(error.to_string()).in_file(authorities))
}
