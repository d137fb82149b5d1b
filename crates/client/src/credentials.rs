//! Who a tool says it is, and whom it trusts. They come from the environment, because every user of a machine
//! can read a command line.

use crate::ClientError;
use std::{env, path::PathBuf, sync::Arc};
use tollgate_sys::{password::Password, tls};

/// By default nobody, and no TLS.
#[derive(Clone, Default)]
pub struct Credentials {
    pub user: String,
    pub password: String,
    /// A PEM file with the authorities of the server's certificate; with it, the tool speaks TLS.
    pub authorities: Option<PathBuf>,
    /// PEM files with the tool's own certificate and its key.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

impl Credentials {
    /// `TOLLGATE_USER`, `TOLLGATE_PASSWORD` or `TOLLGATE_PASSWORD_FILE`, `TOLLGATE_CA_FILE`, and
    /// `TOLLGATE_CERTIFICATE_FILE` with `TOLLGATE_KEY_FILE`.
    pub fn of_environment() -> Result<Credentials, ClientError> {
        let file = |name| env::var_os(name).filter(|file| !file.is_empty()).map(PathBuf::from);
        let password = Password::read(&file("TOLLGATE_PASSWORD_FILE").unwrap_or_default());
        let password = password
            .map_err(|error| ClientError::Credentials(format!("TOLLGATE_PASSWORD_FILE: {error:#}")))?;
        let authorities = file("TOLLGATE_CA_FILE");
        let certificate = match (file("TOLLGATE_CERTIFICATE_FILE"), file("TOLLGATE_KEY_FILE")) {
            (None, None) => None,
            (Some(certificate), Some(key)) if authorities.is_some() => Some((certificate, key)),
            _ => {
                let text = "a certificate takes TOLLGATE_CERTIFICATE_FILE, TOLLGATE_KEY_FILE and TOLLGATE_CA_FILE together";
                return Err(ClientError::Credentials(text.to_string()));
            }
        };
        let password = password.map(|password| password.reveal().to_string());
        Ok(Credentials {
            user: env::var("TOLLGATE_USER").unwrap_or_default(),
            password: password.or_else(|| env::var("TOLLGATE_PASSWORD").ok()).unwrap_or_default(),
            authorities,
            certificate,
        })
    }

    pub(crate) fn tls(&self) -> Result<Option<Arc<rustls::ClientConfig>>, ClientError> {
        let config = self.authorities.as_deref().map(|authorities| match &self.certificate {
            Some((certificate, key)) => tls::mutual_client_config(authorities, certificate, key),
            None => tls::client_config(authorities),
        });
        config.transpose().map_err(|error| ClientError::Credentials(error.to_string()))
    }
}
