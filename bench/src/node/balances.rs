//! Queries the total card balance through the node's VoltDB JSON API.

use super::http;
use anyhow::Context as _;
use serde_json::Value;
use std::{net::SocketAddr, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the sum of all balances, from a read snapshot that includes every acknowledged write.
pub(crate) fn sum_cents(http_address: SocketAddr) -> anyhow::Result<i64> {
    let path = "/api/1.0/?Procedure=@AdHoc&Parameters=%5B%22SELECT%20SUM(balance)%20FROM%20cards%22%5D";
    let response = http::request(http_address, "GET", path, TIMEOUT).context("querying the total balance")?;
    let json: Value =
        serde_json::from_str(&response).context("the total balance response is not valid JSON")?;
    let sum = json.pointer("/results/0/data/0/0").and_then(Value::as_i64);
    sum.with_context(|| format!("total balance not found in response {response}"))
}
