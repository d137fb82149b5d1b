//! `bench backup`: measures continuous backup lag under load, and the time to restore a node. Access to an
//! object store is configured through the AWS environment variables.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};

use super::history::{self, History};
use super::http;
use super::recovery::{SNAPSHOT_LIMIT, SNAPSHOT_PATH, seconds_since, wait_until_serving};
use crate::clock;
use crate::contenders::Options;
use crate::load::open_loop::{self, OpenLoop};
use crate::transit::stream::TapStream;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(crate) struct Backup {
    pub(crate) taps: u64,
    pub(crate) taps_per_s: f64,
    pub(crate) p999_ms: f64,
    /// Maximum age of the newest backup.
    pub(crate) max_lag_s: f64,
    pub(crate) written_mib: u64,
    /// Duration of `tollgate restore`.
    pub(crate) restore_s: f64,
    /// Time from the start of the restore to the first successful tap.
    pub(crate) recovery_s: f64,
}

/// Sends taps at a fixed rate with a snapshot halfway through, then restores the node from its backup.
pub(crate) fn run(
    history: &History,
    destination: &str,
    per_s: f64,
    options: &Options,
) -> anyhow::Result<Backup> {
    let mut destination =
        format!("{}/bench-{}-{}", destination.trim_end_matches('/'), std::process::id(), clock::now_ns());
    if !destination.contains("://") {
        destination = std::path::absolute(&destination)?.display().to_string();
    }

    let mut node = history.start(options)?;
    node.stop();
    node.configure(&format!("\n[backup]\nto = {destination:?}\n"))?;
    node.restart()?;

    let address = node.http();
    catch_up(address)?;

    let mut stream = TapStream::new(history.seed, history.population);
    let mut connections = history::connections(&node)?;
    let mut taps = 0;
    let plan = OpenLoop { calls_per_s: per_s, seconds: history.taps as f64 / per_s };

    eprintln!("sending {} taps in {:.0} s, with backups to {destination}", history.taps, plan.seconds);
    let is_done = AtomicBool::new(false);
    let start_ns = clock::now_ns();

    let (load, max_lag_s) = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| monitor_lag(address, &is_done));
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
        let caught_up = snapshot.join().expect("snapshot thread panicked").and_then(|_| catch_up(address));

        is_done.store(true, Ordering::Relaxed);
        anyhow::Ok((load?, caught_up.and(watcher.join().expect("lag monitor thread panicked"))?))
    })?;

    let (load, load_s) = load;
    ensure!(load.tally.counts.failed == 0, "calls failed; first error: {:?}", load.tally.first_failure);

    let written_mib = status(address)?["written_bytes"].as_u64().unwrap_or(0) >> 20;
    node.kill()?;
    std::fs::remove_dir_all(node.data_dir())?;

    let start_ns = clock::now_ns();
    node.restore(&destination)?;
    let restore_s = seconds_since(start_ns);
    node.restart()?;
    wait_until_serving(&node, &mut stream)?;

    let recovery_s = seconds_since(start_ns);
    history::wait_for_taps(&node, taps + 1)?;
    let taps_per_s = (taps as f64 / load_s).round();
    let p999_ms = load.tally.latency_ms(0.999);
    Ok(Backup { taps, taps_per_s, p999_ms, max_lag_s, written_mib, restore_s, recovery_s })
}

fn status(address: SocketAddr) -> anyhow::Result<serde_json::Value> {
    let text = http::request(address, "GET", "/api/v1/admin/backup", Duration::from_secs(30))?;
    Ok(serde_json::from_str::<serde_json::Value>(&text)?["status"].take())
}

/// Returns the time that the newest backup covers, in Unix milliseconds. Fails if the backup has an error.
fn last_backup_ms(address: SocketAddr) -> anyhow::Result<i64> {
    let status = status(address)?;
    ensure!(status["error"].is_null(), "backup failed: {}", status["error"]);
    Ok(status["last_success_us"].as_i64().context("backup status has no last_success_us")? / 1000)
}

fn catch_up(address: SocketAddr) -> anyhow::Result<()> {
    let now_ms = clock::wall_ms();
    let mut last_backup = Ok(0);
    clock::wait_until(CATCH_UP_TIMEOUT, || {
        clock::pause(POLL_INTERVAL);
        last_backup = last_backup_ms(address);
        !last_backup.as_ref().is_ok_and(|last_backup_ms| *last_backup_ms <= now_ms)
    });
    ensure!(last_backup? > now_ms, "timed out waiting for the backup to catch up");

    Ok(())
}

/// Polls the backup status until `is_done` is set, and returns the maximum lag in seconds.
fn monitor_lag(address: SocketAddr, is_done: &AtomicBool) -> anyhow::Result<f64> {
    let mut max_lag_ms = 0;
    while !is_done.load(Ordering::Relaxed) {
        let last_backup_ms = last_backup_ms(address)?;
        clock::pause(POLL_INTERVAL);
        max_lag_ms = max_lag_ms.max(clock::wall_ms() - last_backup_ms);
    }
    Ok(max_lag_ms as f64 / 1e3)
}
