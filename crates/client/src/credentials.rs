//! Client credentials and TLS settings. They are read from environment variables because command-line
//! arguments are visible to all users of a machine.

use crate::ClientError;
use std::{env, path::PathBuf, sync::Arc};
use tollgate_sys::{password::Password, tls};

/// Login and TLS settings. The default is an anonymous user without TLS.
#[derive(Clone, Default)]
pub struct Credentials {
    pub user: String,
    pub password: String,
    /// A PEM file with the CA certificates used to verify the server. Setting it enables TLS.
    pub ca_file: Option<PathBuf>,
    /// PEM files with the client certificate and its private key, for mutual TLS.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

impl Credentials {
    /// Reads `TOLLGATE_USER`, `TOLLGATE_PASSWORD`, `TOLLGATE_PASSWORD_FILE`, `TOLLGATE_CA_FILE`,
    /// `TOLLGATE_CERTIFICATE_FILE` and `TOLLGATE_KEY_FILE`. The password file overrides `TOLLGATE_PASSWORD`.
    ///
    /// # Errors
    ///
    /// Fails if the password file cannot be read or the client certificate settings are incomplete.
    pub fn from_env() -> Result<Credentials, ClientError> {
        let file = |name| env::var_os(name).filter(|file| !file.is_empty()).map(PathBuf::from);
        let password = Password::read(&file("TOLLGATE_PASSWORD_FILE").unwrap_or_default());
        let password = password
            .map_err(|error| ClientError::Credentials(format!("TOLLGATE_PASSWORD_FILE: {error:#}")))?;
        let ca_file = file("TOLLGATE_CA_FILE");
        let certificate = match (file("TOLLGATE_CERTIFICATE_FILE"), file("TOLLGATE_KEY_FILE")) {
            (None, None) => None,
            (Some(certificate), Some(key)) if ca_file.is_some() => Some((certificate, key)),
            _ => {
                let text = "a client certificate requires all of TOLLGATE_CERTIFICATE_FILE, TOLLGATE_KEY_FILE and \
                     TOLLGATE_CA_FILE";
                return Err(ClientError::Credentials(text.to_string()));
            }
        };
        let password = password.map(|password| password.reveal().to_string());
        Ok(Credentials {
            user: env::var("TOLLGATE_USER").unwrap_or_default(),
            password: password.or_else(|| env::var("TOLLGATE_PASSWORD").ok()).unwrap_or_default(),
            ca_file,
            certificate,
        })
    }

    pub(crate) fn tls(&self) -> Result<Option<Arc<rustls::ClientConfig>>, ClientError> {
        let config = self.ca_file.as_deref().map(|ca_file| match &self.certificate {
            Some((certificate, key)) => tls::mutual_client_config(ca_file, certificate, key),
            None => tls::client_config(ca_file),
        });
        config.transpose().map_err(|error| ClientError::Credentials(error.to_string()))
    }
}
