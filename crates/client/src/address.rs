//! Server addresses of the form `host`, `host:port` or `[::1]:port`, and node URLs.

use crate::ClientError;
use std::{fmt, net::SocketAddr, str::FromStr};
use tollgate_sys::http_client::{Url, UrlError};

/// Default port of the VoltDB protocol.
pub const VOLT_PORT: u16 = 21212;
/// Default port of the HTTP API.
pub const HTTP_PORT: u16 = 8080;

/// A host with an optional port. The host name is resolved when connecting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerAddress {
    host: String,
    port: Option<u16>,
    /// Whether to use TLS, if a URL's scheme has determined it.
    pub(crate) tls: Option<bool>,
    /// The path under which a reverse proxy serves the HTTP API, without a trailing slash.
    path_prefix: String,
}

/// The error for a string that is not a valid server address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid address {0:?}: expected host or host:port")]
pub struct AddressError(String);

/// An invalid node URL. The message continues a sentence and omits the URL, which may contain a password.
#[derive(Debug, thiserror::Error)]
pub enum NodeUrlError {
    #[error("must not contain a user name or password; set TOLLGATE_USER and TOLLGATE_PASSWORD")]
    Credentials,
    #[error("is not a valid URL; expected http://HOST:PORT")]
    Address,
    #[error("must not have a query string")]
    Query,
    #[error(transparent)]
    Url(#[from] UrlError),
}

impl ServerAddress {
    fn new(host: &str, port: Option<u16>) -> ServerAddress {
        ServerAddress { host: host.to_string(), port, tls: None, path_prefix: String::new() }
    }

    /// Parses the URL of a node's HTTP port. Without a scheme, the port defaults to 8080.
    pub fn from_url(text: &str) -> Result<ServerAddress, NodeUrlError> {
        if text.contains('@') {
            return Err(NodeUrlError::Credentials);
        }

        let Some((scheme, rest)) = text.split_once("://") else {
            let address =
                text.trim_end_matches('/').parse::<ServerAddress>().map_err(|_| NodeUrlError::Address)?;
            return Ok(address.with_default_port(HTTP_PORT));
        };

        let url = format!("{}://{rest}", scheme.to_lowercase()).parse::<Url>()?;
        if !url.query.is_empty() {
            return Err(NodeUrlError::Query);
        }

        Ok(ServerAddress {
            tls: Some(url.is_https),
            path_prefix: url.path.trim_end_matches('/').to_string(),
            ..ServerAddress::new(url.host.trim_matches(['[', ']']), Some(url.port))
        })
    }

    pub(crate) fn to_url(&self, is_https: bool) -> Result<Url, ClientError> {
        let scheme = if is_https { "https" } else { "http" };
        let url = format!("{scheme}://{}{}", self.with_default_port(HTTP_PORT), self.path_prefix);
        url.parse().map_err(|error| ClientError::InvalidRequest(format!("the address {error}")))
    }

    /// Returns a copy of this address that uses TLS if and only if `other` does.
    pub fn with_tls_of(&self, other: &ServerAddress) -> ServerAddress {
        ServerAddress { tls: other.tls, ..self.clone() }
    }

    /// Returns the host. An IPv6 address is returned without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port, or `default` if none was specified.
    pub fn port_or(&self, default: u16) -> u16 {
        self.port.unwrap_or(default)
    }

    /// Returns the same host with another port.
    pub fn with_port(&self, port: u16) -> ServerAddress {
        ServerAddress { port: Some(port), ..self.clone() }
    }

    /// Returns a copy of this address that uses port `default` if none was specified.
    pub fn with_default_port(&self, default: u16) -> ServerAddress {
        self.with_port(self.port_or(default))
    }
}

impl FromStr for ServerAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<ServerAddress, AddressError> {
        let invalid = || AddressError(text.to_string());
        let port_of = |digits: &str| digits.parse::<u16>().map_err(|_| invalid());
        let (host, port) = if let Some(rest) = text.strip_prefix('[') {
            let (host, after) = rest.split_once(']').ok_or_else(invalid)?;
            match after.strip_prefix(':') {
                Some(digits) => (host, Some(port_of(digits)?)),
                None if after.is_empty() => (host, None),
                None => return Err(invalid()),
            }
        } else {
            match text.split_once(':') {
                // More than one colon: an IPv6 address without a port.
                Some((_, rest)) if rest.contains(':') => (text, None),
                Some((host, digits)) => (host, Some(port_of(digits)?)),
                None => (text, None),
            }
        };
        if host.is_empty() || host.contains(char::is_whitespace) || host.contains('/') {
            return Err(invalid());
        }

        Ok(ServerAddress::new(host, port))
    }
}

impl From<SocketAddr> for ServerAddress {
    fn from(address: SocketAddr) -> ServerAddress {
        ServerAddress::new(&address.ip().to_string(), Some(address.port()))
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.host.contains(':'), self.port) {
            (true, Some(port)) => write!(f, "[{}]:{port}", self.host),
            (false, Some(port)) => write!(f, "{}:{port}", self.host),
            (_, None) => f.write_str(&self.host),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_addresses_round_trip() {
        let check = |text: &str, host: &str, port: Option<u16>| {
            let address: ServerAddress = text.parse().expect(text);
            assert_eq!((address.host(), address.port), (host, port), "{text}");
            assert_eq!(address.to_string(), text);
        };

        check("localhost", "localhost", None);
        check("127.0.0.1:21212", "127.0.0.1", Some(21212));
        check("[::1]:8080", "::1", Some(8080));
        check("::1", "::1", None);
        assert_eq!(
            "[::1]".parse::<ServerAddress>().expect("a bracketed address without a port").host(),
            "::1"
        );
    }

    #[test]
    fn urls_determine_tls_port_and_path() {
        for (text, tls, expected) in [
            ("gate", None, "http://gate:8080"),
            ("HTTP://[::1]:1/", Some(false), "http://[::1]:1"),
            ("https://gate/risk/", Some(true), "http://gate:443/risk"),
        ] {
            let address = ServerAddress::from_url(text).unwrap();
            assert_eq!((address.tls, address.to_url(false).unwrap().to_string().as_str()), (tls, expected));
        }

        for invalid in
            ["", "tcp://gate:1", "http://", "http://gate:70000", "http://gate?secret", "a:secret@gate"]
        {
            assert!(!ServerAddress::from_url(invalid).unwrap_err().to_string().contains("secret"));
        }
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in ["", ":21212", "host:", "host:99999", "host:x", "[::1", "[::1]x", "http://host", "a b"] {
            assert_eq!(
                text.trim_end_matches('/').parse::<ServerAddress>(),
                Err(AddressError(text.to_string()))
            );
        }
    }

    #[test]
    fn default_port_applies_only_if_unspecified() {
        let address: ServerAddress = "gate".parse().expect("a host");
        assert_eq!(address.with_default_port(VOLT_PORT).to_string(), "gate:21212");
        let address: ServerAddress = "gate:1".parse().expect("a host and a port");
        assert_eq!(address.with_default_port(VOLT_PORT).to_string(), "gate:1");
    }
}
