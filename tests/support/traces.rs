//! A server that exports traces, and requests that carry a trace context.

use super::{Server, Settings, http, line};
use serde_json::json;
use std::net::SocketAddr;

pub(crate) const CARD: i32 = 424_242;

/// Starts a server that exports to `collector`. The `shell` commands can set environment variables.
pub(crate) fn traced(collector: SocketAddr, sample: f64, shell: &'static str) -> Server {
    let dynamic_sections = format!(
        "[traces]\nendpoint = \"http://{collector}\"\nsample = {sample}\nheaders = {{ x-key = \"not%20decoded\" }}\n"
    );
    let packs = vec![concat!(env!("CARGO_MANIFEST_DIR"), "/procedures/packs/wallet").into()];
    let server = Server::with(&Settings { dynamic_sections, packs, shell, ..Settings::default() });

    line::load(&server);
    line::new_card(&mut server.connect(), CARD, 100);
    server
}

pub(crate) fn traceparent(trace: u8, flags: &str) -> String {
    format!("00-{trace:032x}-00f067aa0ba902b7-{flags}")
}

pub(crate) fn post(server: &Server, path: &str, traceparent: &str) -> u16 {
    let headers = format!("Content-Type: application/json\r\ntraceparent: {traceparent}");
    http::post_with(server.http, path, &headers, &json!({ "parameters": [CARD] }).to_string()).unwrap().status
}

pub(crate) fn spans(server: &Server, outcome: &str) -> u64 {
    let text = http::get(server.http, "/metrics").unwrap().body;
    let name = format!("{{outcome=\"{outcome}\"}} ");
    let count = text.lines().find_map(|line| line.strip_prefix("tollgate_spans_total")?.strip_prefix(&name));
    count.unwrap().parse().unwrap()
}
