//! `bench backup`: how far a continuous backup is behind a node under load, and how long it takes to get the
//! node back from it. The node and the command find the object store by AWS's environment variables.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};

use super::history::{self, History};
use super::http;
use super::recovery::{SNAPSHOT_LIMIT, SNAPSHOT_PATH, answer_a_tap, seconds_since};
use crate::clock;
use crate::contenders::Options;
use crate::load::open_loop::{self, Open};
use crate::transit::stream::TapStream;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A backup that has not caught up by then never will.
const CATCHING_UP_LIMIT: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(crate) struct Backup {
    pub(crate) taps: u64,
    pub(crate) taps_per_s: f64,
    pub(crate) p999_ms: f64,
    /// The age of the newest backup, at its worst.
    pub(crate) behind_max_s: f64,
    pub(crate) written_mib: u64,
    /// `tollgate restore` alone.
    pub(crate) restore_s: f64,
    /// From its start to the first answered tap.
    pub(crate) back_s: f64,
}

/// Half of the taps, a snapshot, and the other half while that is written and copied.
pub(crate) fn run(history: &History, place: &str, per_s: f64, options: &Options) -> anyhow::Result<Backup> {
    let mut place =
        format!("{}/bench-{}-{}", place.trim_end_matches('/'), std::process::id(), clock::now_ns());
    if !place.contains("://") {
        place = std::path::absolute(&place)?.display().to_string();
    }
    let mut node = history.start(options)?;
    node.stop();
    node.configure(&format!("\n[backup]\nto = {place:?}\n"))?;
    node.restart()?;
    let address = node.http();
    catch_up(address)?;
    let mut stream = TapStream::new(history.seed, history.population);
    let (mut connections, mut taps) = (history::connections(&node)?, 0);
    let plan = Open { calls_per_s: per_s, seconds: history.taps as f64 / per_s };
    eprintln!("sending {} taps in {:.0} s, with backups to {place}", history.taps, plan.seconds);
    let (is_over, start_ns) = (AtomicBool::new(false), clock::now_ns());
    let (load, behind_max_s) = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| watch(address, &is_over));
        let snapshot = scope.spawn(|| {
            clock::pause(Duration::from_secs_f64(plan.seconds / 2.0));
            http::request(address, "POST", SNAPSHOT_PATH, SNAPSHOT_LIMIT)
        });
        let mut next_tap = || {
            taps += 1;
            stream.next_tap()
        };
        let load = open_loop::run(&plan, &mut next_tap, &mut connections);
        let load = load.map(|load| (load, seconds_since(start_ns)));
        let caught_up = snapshot.join().expect("it does not panic").and_then(|_| catch_up(address));
        is_over.store(true, Ordering::Relaxed);
        anyhow::Ok((load?, caught_up.and(watcher.join().expect("it does not panic"))?))
    })?;
    let (load, load_s) = load;
    ensure!(load.tally.counts.failed == 0, "calls failed, the first with: {:?}", load.tally.first_failure);
    let written_mib = status(address)?["written_bytes"].as_u64().unwrap_or(0) >> 20;
    node.kill()?;
    std::fs::remove_dir_all(node.data_dir())?;
    let start_ns = clock::now_ns();
    node.restore(&place)?;
    let restore_s = seconds_since(start_ns);
    node.restart()?;
    answer_a_tap(&node, &mut stream)?;
    let back_s = seconds_since(start_ns);
    history::tables_with(&node, taps + 1)?;
    let (taps_per_s, p999_ms) = ((taps as f64 / load_s).round(), load.tally.latency_ms(0.999));
    Ok(Backup { taps, taps_per_s, p999_ms, behind_max_s, written_mib, restore_s, back_s })
}

fn status(address: SocketAddr) -> anyhow::Result<serde_json::Value> {
    let text = http::request(address, "GET", "/api/v1/admin/backup", Duration::from_secs(30))?;
    Ok(serde_json::from_str::<serde_json::Value>(&text)?["status"].take())
}

/// Up to when the newest backup reaches, in ms since 1970. A backup that fails ends the measurement.
fn reach_ms(address: SocketAddr) -> anyhow::Result<i64> {
    let status = status(address)?;
    ensure!(status["error"].is_null(), "the backup fails: {}", status["error"]);
    Ok(status["last_success_us"].as_i64().context("the node tells of no backup")? / 1000)
}

fn catch_up(address: SocketAddr) -> anyhow::Result<()> {
    let (now_ms, mut reach) = (clock::wall_ms(), Ok(0));
    clock::wait_until(CATCHING_UP_LIMIT, || {
        clock::pause(LOOK_EVERY);
        reach = reach_ms(address);
        !reach.as_ref().is_ok_and(|reach_ms| *reach_ms <= now_ms)
    });
    ensure!(reach? > now_ms, "the backup does not catch up");
    Ok(())
}

/// The most seconds that the backup was behind until it is over.
fn watch(address: SocketAddr, is_over: &AtomicBool) -> anyhow::Result<f64> {
    let mut behind_max_ms = 0;
    while !is_over.load(Ordering::Relaxed) {
        let reach_ms = reach_ms(address)?;
        clock::pause(LOOK_EVERY);
        behind_max_ms = behind_max_ms.max(clock::wall_ms() - reach_ms);
    }
    Ok(behind_max_ms as f64 / 1e3)
}
