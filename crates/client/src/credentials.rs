//! Client credentials and TLS settings. They are read from environment variables because command-line
//! arguments are visible to all users of a machine.

use crate::{ClientError, ServerAddress};
use std::{env, path::PathBuf, sync::Arc};
use tollgate_sys::{http_client, password::Password, tls};

/// An API key has the form `tgk_NAME_SECRET`, and is the password of the user `api-key/NAME`.
const KEY_PREFIX: &str = "tgk_";
const KEY_USER_PREFIX: &str = "api-key/";

/// Login and TLS settings. The default is an anonymous user without TLS.
#[derive(Clone, Default)]
pub struct Credentials {
    pub user: String,
    pub password: String,
    /// A PEM file with the CA certificates used to verify the server, instead of the system trust store.
    pub ca_file: Option<PathBuf>,
    /// PEM files with the client certificate and its private key, for mutual TLS.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

impl Credentials {
    /// Reads `TOLLGATE_API_KEY`, or else `TOLLGATE_USER` and `TOLLGATE_PASSWORD`, and the TLS settings
    /// `TOLLGATE_CA_FILE`, `TOLLGATE_CERTIFICATE_FILE` and `TOLLGATE_KEY_FILE`.
    ///
    /// # Errors
    ///
    /// Fails if a secret is unreadable or malformed, or the client certificate settings are incomplete.
    pub fn from_env() -> Result<Credentials, ClientError> {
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

        let (user, password) = match secret("TOLLGATE_API_KEY")?.trim() {
            "" => (env::var("TOLLGATE_USER").unwrap_or_default(), secret("TOLLGATE_PASSWORD")?),
            key => (user_of_key(key)?, key.to_string()),
        };
        Ok(Credentials { user, password, ca_file, certificate })
    }

    pub(crate) fn is_api_key(&self) -> bool {
        self.user.starts_with(KEY_USER_PREFIX)
    }

    /// Returns whether connections to `server` use TLS. Without a URL scheme, a CA file enables it.
    pub fn uses_tls(&self, server: &ServerAddress) -> bool {
        server.tls.unwrap_or(self.ca_file.is_some())
    }

    pub(crate) fn tls(
        &self,
        server: &ServerAddress,
    ) -> Result<Option<Arc<rustls::ClientConfig>>, ClientError> {
        if !self.uses_tls(server) {
            return Ok(None);
        }

        let config = match (&self.ca_file, &self.certificate) {
            (Some(ca_file), Some((certificate, key))) => {
                tls::mutual_client_config(ca_file, certificate, key).map_err(invalid)?
            }
            (Some(ca_file), None) => tls::client_config(ca_file).map_err(invalid)?,
            (None, _) => Arc::new(http_client::default_tls(&server.to_url(true)?).map_err(invalid)?),
        };

        Ok(Some(config))
    }
}

fn invalid(reason: impl ToString) -> ClientError {
    ClientError::Credentials(reason.to_string())
}

fn file(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).filter(|file| !file.is_empty()).map(PathBuf::from)
}

/// Reads a secret from the file that `<variable>_FILE` names, or else from the variable itself.
fn secret(variable: &str) -> Result<String, ClientError> {
    match Password::read(&file(&format!("{variable}_FILE")).unwrap_or_default()) {
        Ok(Some(secret)) => Ok(secret.reveal().to_string()),
        Ok(None) => Ok(env::var(variable).unwrap_or_default()),
        // Omit the path, which may be the secret itself if the two variables were confused.
        Err(error) => Err(invalid(format!("{variable}_FILE: cannot read the file: {}", error.root_cause()))),
    }
}

fn user_of_key(key: &str) -> Result<String, ClientError> {
    match key.strip_prefix(KEY_PREFIX).and_then(|rest| rest.rsplit_once('_')) {
        Some((name, _)) if key.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Ok(format!("{KEY_USER_PREFIX}{name}"))
        }
        _ => Err(invalid(format!("TOLLGATE_API_KEY is not an API key; expected {KEY_PREFIX}NAME_SECRET"))),
    }
}
