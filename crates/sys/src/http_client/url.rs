//! Validated URLs of outgoing requests.

use hyper::Uri;
use std::{fmt, net::IpAddr, str::FromStr};

/// An `http` or `https` URL without credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    pub is_https: bool,
    /// The host name or address. An IPv6 address includes its brackets.
    pub host: String,
    pub port: u16,
    /// The percent-encoded path, starting with `/`.
    pub path: String,
    /// The percent-encoded query without the `?`. Empty if there is none.
    pub query: String,
}

/// The reason a string is not a valid [`Url`]. The message omits the input, which may contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("must begin with http:// or https://")]
    Scheme,
    #[error("is not a valid URL; expected https://host:port/path")]
    Malformed,
    #[error("must not contain a user name or password")]
    User,
    #[error("must not contain a backslash, or `.` or `..` as a path segment")]
    Traversal,
}

impl FromStr for Url {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Url, UrlError> {
        let is_https = match text.split_once("://") {
            Some(("http", _)) => false,
            Some(("https", _)) => true,
            _ => return Err(UrlError::Scheme),
        };

        let uri: Uri = text.parse().map_err(|_| UrlError::Malformed)?;
        let authority = uri.authority().filter(|found| !found.host().is_empty());
        let authority = authority.ok_or(UrlError::Malformed)?;
        if authority.as_str().contains('@') {
            return Err(UrlError::User);
        }

        let port = if authority.as_str() == authority.host() {
            default_port(is_https)
        } else {
            authority.port_u16().ok_or(UrlError::Malformed)?
        };

        let host = authority.host().to_string();
        let path = uri.path().to_string();
        Ok(Url { is_https, host, port, path, query: uri.query().unwrap_or_default().to_string() })
    }
}

fn default_port(is_https: bool) -> u16 {
    if is_https { 443 } else { 80 }
}

impl Url {
    /// Returns this URL with `path` appended and the query replaced. `path` must be percent-encoded and start
    /// with `/`.
    pub fn join(&self, path: &str, query: &str) -> Url {
        let path = format!("{}{path}", self.path.trim_end_matches('/'));
        Url { path, query: query.to_string(), ..self.clone() }
    }

    /// Returns whether the URL uses HTTPS or a loopback host, so that its traffic cannot be intercepted.
    pub fn is_secure(&self) -> bool {
        self.is_https || ["localhost", "127.0.0.1", "[::1]"].contains(&self.host.as_str())
    }

    /// Returns the value of the `Host` header.
    pub fn authority(&self) -> String {
        if self.port == default_port(self.is_https) {
            self.host.clone()
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// Returns whether the host is a loopback or wildcard address. If a request for such an address were sent
    /// through a proxy, it would reach the proxy's machine instead of this one.
    pub(super) fn is_local(&self) -> bool {
        match self.host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) => address.to_canonical().is_loopback() || address.is_unspecified(),
            Err(_) => self.host.trim_end_matches('.').eq_ignore_ascii_case("localhost"),
        }
    }

    /// Returns whether the host is one at which a cloud platform serves this machine's credentials.
    pub fn is_metadata_service(&self) -> bool {
        match self.host.trim_matches(['[', ']']).parse() {
            Ok(IpAddr::V4(address)) => address.is_link_local(),
            Ok(IpAddr::V6(address)) => address.segments().starts_with(&[0xfd00, 0xec2]),
            Err(_) => self.host.trim_end_matches('.') == "metadata.google.internal",
        }
    }

    /// Converts to reqwest's URL type.
    ///
    /// # Errors
    /// Rejects paths that reqwest would normalize to another resource, since segments can be user input.
    pub fn to_reqwest(&self) -> Result<reqwest::Url, UrlError> {
        let path = self.path.to_ascii_lowercase().replace("%2e", ".");
        if path.contains('\\') || path.split('/').any(|segment| matches!(segment, "." | "..")) {
            return Err(UrlError::Traversal);
        }

        let scheme = if self.is_https { "https" } else { "http" };
        let separator = if self.query.is_empty() { "" } else { "?" };
        let text = format!("{scheme}://{}{}{separator}{}", self.authority(), self.path, self.query);
        text.parse().map_err(|_| UrlError::Malformed)
    }
}

/// Omits the query, which may contain secrets.
impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", self.authority(), self.path.trim_end_matches('/'))
    }
}
