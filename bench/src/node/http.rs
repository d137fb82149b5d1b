//! HTTP requests for a node's metrics and admin API.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use tollgate_sys::http_client::{Url, blocking_client};

const RESPONSE_BYTES_MAX: u64 = 16 << 20;

/// Sends a request without a body and returns the response body. A status other than 2xx is an error.
pub(crate) fn request(
    address: SocketAddr,
    method: &str,
    path: &str,
    timeout: Duration,
) -> anyhow::Result<String> {
    let base: Url = format!("http://{address}").parse()?;
    let client = blocking_client(&base, None, timeout)?;
    let response = client.request(method.parse()?, format!("http://{address}{path}")).send()?;
    let status = response.status();
    let body =
        io::read_to_string(response.take(RESPONSE_BYTES_MAX)).with_context(|| format!("{method} {path}"))?;
    ensure!(status.is_success(), "{method} {path}: status {status}: {body}");

    Ok(body)
}
