//! Validated URLs of outgoing requests.

use hyper::Uri;
use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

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

/// Returns whether `address` is link-local or belongs to a cloud metadata service, in any IPv6 encoding.
pub(super) fn is_metadata_address(address: IpAddr) -> bool {
    /// The services of Alibaba Cloud, Azure and Oracle Cloud that are outside the link-local range.
    const OTHERS: [[u8; 4]; 3] = [[100, 100, 100, 200], [168, 63, 129, 16], [192, 0, 0, 192]];

    match address {
        IpAddr::V4(address) => address.is_link_local() || OTHERS.contains(&address.octets()),
        IpAddr::V6(address) => {
            address.is_unicast_link_local()
                || matches!(address.segments(), [0xfd00, 0xec2, ..] | [0xfd20, 0xce, ..])
                || embedded_ipv4(address).into_iter().any(|inner| is_metadata_address(inner.into()))
        }
    }
}

/// Returns the IPv4 addresses to which a host or gateway may translate `address`.
fn embedded_ipv4(address: Ipv6Addr) -> Vec<Ipv4Addr> {
    let octets = address.octets();
    let at = |positions: [usize; 4]| Ipv4Addr::from(positions.map(|position| octets[position]));
    let last = at([12, 13, 14, 15]);

    match address.segments() {
        // IPv4-compatible, IPv4-mapped and IPv4-translated addresses.
        [0, 0, 0, 0, 0, 0 | 0xffff, ..] | [0, 0, 0, 0, 0xffff, 0, ..] => vec![last],
        // NAT64, with a prefix of 96, 64, 56 or 48 bits (RFC 6052 and RFC 8215).
        [0x64, 0xff9b, ..] => vec![last, at([9, 10, 11, 12]), at([7, 9, 10, 11]), at([6, 7, 9, 10])],
        // 6to4.
        [0x2002, ..] => vec![at([2, 3, 4, 5]), last],
        // The server and the client of a Teredo tunnel.
        [0x2001, 0, ..] => vec![at([4, 5, 6, 7]), !last],
        // ISATAP.
        [_, _, _, _, 0 | 0x200, 0x5efe, ..] => vec![last],
        _ => Vec::new(),
    }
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
            Ok(address) => address.to_canonical().is_loopback() || address.to_canonical().is_unspecified(),
            Err(_) => self.host.trim_end_matches('.').eq_ignore_ascii_case("localhost"),
        }
    }

    /// Returns whether the host is one at which a cloud platform serves this machine's credentials.
    pub fn is_metadata_service(&self) -> bool {
        match self.host.trim_matches(['[', ']']).parse() {
            Ok(address) => is_metadata_address(address),
            Err(_) => self.host.trim_end_matches('.').eq_ignore_ascii_case("metadata.google.internal"),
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
