//! `bench consoles`: measures the effect of open web consoles on saturated throughput.
//!
//! A browser would compete with the node for CPU, so the benchmark simulates consoles that poll the
//! decision counters and the latest declines.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;

use super::history::{self, History, LoadedNode};
use super::http;
use crate::clock;
use crate::contenders::{Contender, Options};
use crate::load::closed_loop::ClosedLoop;

const CONSOLES: usize = 10;
/// Number of phases with and without consoles. They alternate to cancel out drift in machine speed.
const ROUNDS: usize = 5;
/// The shortest polling interval of any console page.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Consoles {
    pub(crate) consoles: usize,
    /// Decisions per second in each phase without consoles.
    pub(crate) without_per_s: Vec<f64>,
    /// Decisions per second in each phase with consoles.
    pub(crate) with_per_s: Vec<f64>,
}

pub(crate) fn run(history: &History, seconds: f64, options: &Options) -> anyhow::Result<Consoles> {
    let LoadedNode { node, mut stream, .. } = history.fill(history.start(options)?)?;
    let mut connections = history::connections(&node)?;
    let address = node.http();
    let plan = ClosedLoop {
        window: node.concurrency().window,
        seconds: seconds / ROUNDS as f64,
        max_calls: u64::MAX,
    };

    let mut phase = |consoles: usize| {
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let open: Vec<_> =
                (0..consoles).map(|_| scope.spawn(|| poll_live_page(address, &is_done))).collect();
            let load = history::saturate(&plan, &mut stream, &mut connections);
            is_done.store(true, Ordering::Relaxed);
            for console in open {
                console.join().expect("console thread panicked")?;
            }
            anyhow::Ok(load?.per_second())
        })
    };

    let mut without_per_s = Vec::new();
    let mut with_per_s = Vec::new();
    for _ in 0..ROUNDS {
        without_per_s.push(phase(0)?);
        with_per_s.push(phase(CONSOLES)?);
    }

    Ok(Consoles { consoles: CONSOLES, without_per_s, with_per_s })
}

/// Simulates one console that follows new decisions.
fn poll_live_page(address: SocketAddr, is_done: &AtomicBool) -> anyhow::Result<()> {
    let mut after = String::new();
    while !is_done.load(Ordering::Relaxed) {
        http::request(address, "GET", "/api/v1/decisions/summary", REQUEST_TIMEOUT)?;
        let path = format!("/api/v1/decisions?limit=50&outcome=reject,block{after}");
        let response: serde_json::Value =
            serde_json::from_str(&http::request(address, "GET", &path, REQUEST_TIMEOUT)?)?;
        after = format!("&after={}", response["cursor"].as_str().context("the response has no cursor")?);
        clock::pause(POLL_INTERVAL);
    }

    Ok(())
}
