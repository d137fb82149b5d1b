//! `bench recovery`: measures crash recovery time, from the write-ahead log alone and from a snapshot.

use super::{
    history::{self, History, LoadedNode},
    http,
};
use crate::{
    clock,
    contenders::{
        Contender, Options,
        tollgate::{START_LIMIT, Tollgate},
    },
    load::single::Caller,
    machine,
    transit::{reference::Outcome, stream::TapStream},
};
use anyhow::{Context, ensure};
use std::time::Duration;

/// Timeout for taking a full snapshot.
pub(crate) const SNAPSHOT_LIMIT: Duration = Duration::from_secs(300);
pub(crate) const SNAPSHOT_PATH: &str = "/api/v1/admin/snapshot";

#[derive(Debug)]
pub(crate) struct Recovery {
    pub(crate) taps: u64,
    pub(crate) directory_mib: u64,
    /// Time from process start to the first successful tap, without a snapshot.
    pub(crate) log_only_s: f64,
    /// Time from process start to the first successful tap, with a snapshot.
    pub(crate) snapshot_s: f64,
    /// Time to take the snapshot on an idle node.
    pub(crate) taking_snapshot_s: f64,
}

pub(crate) fn run(history: &History, options: &Options) -> anyhow::Result<Recovery> {
    let mut filled = history.fill(history.start(options)?)?;
    let directory_mib = machine::directory_bytes(&filled.node.data_dir()) >> 20;
    let log_only_s = crash_and_recover(&mut filled, history.taps).context("recovering from the log")?;

    let start_ns = clock::now_ns();
    http::request(filled.node.http(), "POST", SNAPSHOT_PATH, SNAPSHOT_LIMIT)?;
    let taking_snapshot_s = seconds_since(start_ns);

    let snapshot_s =
        crash_and_recover(&mut filled, history.taps + 1).context("recovering from the snapshot")?;
    Ok(Recovery { taps: history.taps, directory_mib, log_only_s, snapshot_s, taking_snapshot_s })
}

/// Kills and restarts the node, and returns the seconds until a tap succeeds. Checks that all `taps`
/// acknowledged taps were recovered.
fn crash_and_recover(filled: &mut LoadedNode, taps: u64) -> anyhow::Result<f64> {
    filled.node.kill()?;
    let start_ns = clock::now_ns();
    filled.node.restart()?;
    wait_until_serving(&filled.node, &mut filled.stream)?;

    let seconds = seconds_since(start_ns);
    history::wait_for_taps(&filled.node, taps + 1)?;
    Ok(seconds)
}

/// Retries one tap until a starting node processes it.
pub(super) fn wait_until_serving(node: &Tollgate, stream: &mut TapStream) -> anyhow::Result<()> {
    let mut caller = Caller::new(node.connect()?, node.codec())?;
    let tap = stream.next_tap();
    let mut text = String::new();

    // The node rejects calls until its partitions have leaders. Failed calls store nothing, so retries are
    // safe.
    let succeeded = clock::wait_until(START_LIMIT, || {
        let mut outcome = Outcome::Failed;
        let call = caller.call(&tap, &mut |reply| {
            outcome = reply.outcome;
            text = String::from_utf8_lossy(reply.message).into_owned();
        });
        call.is_ok() && outcome != Outcome::Failed
    });
    ensure!(succeeded, "timed out waiting for a successful tap after startup: {text}");

    Ok(())
}

pub(super) fn seconds_since(start_ns: u64) -> f64 {
    (clock::now_ns() - start_ns) as f64 / 1e9
}
