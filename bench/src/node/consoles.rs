//! `bench consoles`: what open consoles cost a saturated node. No browser runs, since it would take the
//! node's processors: bench sends the requests of crates/api-http/console/live.js at that page's pace.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;

use super::history::{self, Filled, History};
use super::http;
use crate::clock;
use crate::contenders::{Contender, Options};
use crate::load::closed_loop::Closed;

const CONSOLES: usize = 10;
/// Phases without and with consoles take turns, because a machine's speed drifts.
const TURNS: usize = 5;
/// crates/api-http/console/http.js has these two.
const PAUSE: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Consoles {
    pub(crate) consoles: usize,
    /// Decisions a second in each phase.
    pub(crate) without_per_s: Vec<f64>,
    pub(crate) with_per_s: Vec<f64>,
}

pub(crate) fn run(history: &History, seconds: f64, options: &Options) -> anyhow::Result<Consoles> {
    let Filled { node, mut stream, .. } = history.fill(history.start(options)?)?;
    let (mut connections, address) = (history::connections(&node)?, node.http());
    let plan = Closed { window: node.shape().window, seconds: seconds / TURNS as f64, max_calls: u64::MAX };
    let mut phase = |consoles: usize| {
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let open: Vec<_> = (0..consoles).map(|_| scope.spawn(|| watch(address, &is_over))).collect();
            let load = history::saturate(&plan, &mut stream, &mut connections);
            is_over.store(true, Ordering::Relaxed);
            open.into_iter().try_for_each(|console| console.join().expect("it does not panic"))?;
            anyhow::Ok(load?.per_second())
        })
    };
    let (mut without_per_s, mut with_per_s) = (Vec::new(), Vec::new());
    for _ in 0..TURNS {
        without_per_s.push(phase(0)?);
        with_per_s.push(phase(CONSOLES)?);
    }
    Ok(Consoles { consoles: CONSOLES, without_per_s, with_per_s })
}

/// One console on its page Live.
fn watch(address: SocketAddr, is_over: &AtomicBool) -> anyhow::Result<()> {
    let mut after = String::new();
    while !is_over.load(Ordering::Relaxed) {
        http::request(address, "GET", "/api/v1/decisions/summary", PATIENCE)?;
        let refusals = format!("/api/v1/decisions?limit=50&outcome=reject,block{after}");
        let answer: serde_json::Value =
            serde_json::from_str(&http::request(address, "GET", &refusals, PATIENCE)?)?;
        after = format!("&after={}", answer["cursor"].as_str().context("the answer has no cursor")?);
        clock::pause(PAUSE);
    }
    Ok(())
}
