//! `bench snapshot`: compares tail latency with and without a concurrent snapshot.

use std::net::SocketAddr;
use std::thread::JoinHandle;
use std::time::Duration;

use super::history::{self, History, LoadedNode};
use super::http;
use super::recovery::{SNAPSHOT_LIMIT, SNAPSHOT_PATH};
use crate::clock;
use crate::contenders::{Contender, Options};
use crate::load::closed_loop::ClosedLoop;
use crate::load::open_loop::{self, OpenLoop};
use crate::load::tally::Tally;

#[derive(Debug)]
pub(crate) struct Snapshot {
    /// Number of taps loaded before measurement.
    pub(crate) taps: u64,
    pub(crate) saturated_per_s: f64,
    pub(crate) saturated: Comparison,
    pub(crate) half_rate: Comparison,
}

/// Tail latency at one load level, with and without a snapshot.
#[derive(Debug)]
pub(crate) struct Comparison {
    pub(crate) baseline_p999_ms: f64,
    pub(crate) baseline_max_ms: f64,
    pub(crate) snapshot_p999_ms: f64,
    pub(crate) snapshot_max_ms: f64,
    /// Duration of the snapshot.
    pub(crate) snapshot_s: f64,
}

impl Comparison {
    fn new(baseline: &Tally, during: &Tally, snapshot_s: f64) -> Self {
        Self {
            baseline_p999_ms: baseline.latency_ms(0.999),
            baseline_max_ms: baseline.max_latency_ms(),
            snapshot_p999_ms: during.latency_ms(0.999),
            snapshot_max_ms: during.max_latency_ms(),
            snapshot_s,
        }
    }
}

pub(crate) fn run(history: &History, seconds: f64, options: &Options) -> anyhow::Result<Snapshot> {
    let LoadedNode { node, mut stream, .. } = history.fill(history.start(options)?)?;
    let mut connections = history::connections(&node)?;
    let plan = ClosedLoop { window: node.concurrency().window, seconds, max_calls: u64::MAX };

    let baseline = history::saturate(&plan, &mut stream, &mut connections)?;
    let trigger = trigger(node.http());
    let during = history::saturate(&plan, &mut stream, &mut connections)?;
    let saturated = Comparison::new(&baseline.tally, &during.tally, join_snapshot(trigger)?);

    let open = OpenLoop { calls_per_s: baseline.per_second() / 2.0, seconds };
    let baseline_half = open_loop::run(&open, &mut || stream.next_tap(), &mut connections)?;
    let trigger = self::trigger(node.http());
    let during_half = open_loop::run(&open, &mut || stream.next_tap(), &mut connections)?;
    let half_rate = Comparison::new(&baseline_half.tally, &during_half.tally, join_snapshot(trigger)?);
    Ok(Snapshot { taps: history.taps, saturated_per_s: baseline.per_second().round(), saturated, half_rate })
}

/// Spawns a thread that requests a snapshot after 500 ms and returns its duration in seconds.
fn trigger(http_address: SocketAddr) -> JoinHandle<anyhow::Result<f64>> {
    std::thread::spawn(move || {
        clock::pause(Duration::from_millis(500));
        let start_ns = clock::now_ns();
        http::request(http_address, "POST", SNAPSHOT_PATH, SNAPSHOT_LIMIT)?;
        Ok((clock::now_ns() - start_ns) as f64 / 1e9)
    })
}

fn join_snapshot(trigger: JoinHandle<anyhow::Result<f64>>) -> anyhow::Result<f64> {
    trigger.join().map_err(|_| anyhow::anyhow!("snapshot thread panicked"))?
}
