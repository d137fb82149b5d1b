//! The states that a node reaches with time: its windows exceed its memory, and rows expire as fast as they
//! arrive.

use super::{production::HISTORY_MS, workload::Checkout};
use crate::{
    contenders::{Contender as _, tollgate::Tollgate},
    machine,
};
use anyhow::{Result, ensure};
use clap::ValueEnum;
use serde_json::{Value, json};
use std::time::Duration;
use tollgate_sys::clock;

/// The number of checkouts after which the TTL is shortened again.
const EXPIRY_CHECKOUTS: usize = 16_384;

/// A node is idle once it has used less than `IDLE_CPU_SECONDS` in this time. That exceeds the delay after
/// which the decision indexer starts.
const IDLE_TIME: Duration = Duration::from_secs(6);
const IDLE_CPU_SECONDS: f64 = 0.3;
const IDLE_CHECKS_MAX: usize = 100;

/// A value of `--age`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Age {
    /// All windows fit in memory, and nothing expires.
    Fresh,
    /// The memory limit is 128 MiB, and one checkout expires for each that is decided.
    Mature,
    /// Like mature, and the data files leave the page cache before each batch.
    Cold,
}

/// Restarts an empty node with a small memory limit. The scrub is off, because its cost depends on the
/// elapsed time instead of the checkouts.
pub(super) fn limit_memory(node: &mut Tollgate) -> Result<()> {
    node.stop();
    node.configure("\n[limits]\nmemory_bytes = '128MiB'\n[snapshot]\nscrub_bytes_per_second = 0\n")?;
    node.restart()
}

/// Adds a TTL that nothing has reached yet.
pub(super) fn with_ttl(schema: &str) -> String {
    schema.replace("\n);", "\n) USING TTL 400 DAYS ON COLUMN at;")
}

/// Sends the checkouts in batches of `size`, and returns the decisions. Meanwhile, the oldest rows expire.
pub(super) fn send_batches(
    node: &Tollgate,
    age: Age,
    checkouts: &[Checkout],
    size: usize,
) -> Result<Vec<String>> {
    let rows_before = count_rows(node)?;
    let mut decisions = Vec::new();
    for turn in checkouts.chunks(EXPIRY_CHECKOUTS) {
        for part in turn.chunks(if age == Age::Cold { size } else { turn.len() }) {
            if age == Age::Cold {
                machine::evict_from_page_cache(&node.data_dir().join("snapshots"))?;
            }
            decisions.extend(super::batches::json_lines(node, part, size)?);
        }

        // Event time passes much faster than the clock, so the TTL has to follow it.
        let latest_ms = turn.iter().map(|checkout| checkout.at_ms).max().unwrap_or_default();
        let seconds = (clock::wall_us() / 1000 - latest_ms + HISTORY_MS) / 1000;
        node.sql(&format!("ALTER TABLE checkouts ALTER USING TTL {seconds} SECONDS ON COLUMN at"))?;
    }

    wait_until_idle(node)?;
    let rows = count_rows(node)?;
    ensure!(rows < rows_before + checkouts.len() as u64 / 4, "expiry did not keep up: {rows} rows are left");
    Ok(decisions)
}

fn count_rows(node: &Tollgate) -> Result<u64> {
    let query = json!({ "sql": "SELECT COUNT(*) FROM checkouts" }).to_string();
    let response: Value = serde_json::from_slice(&node.post_for_body("/api/v1/sql", &query)?)?;
    Ok(serde_json::from_value(response["results"][0]["rows"][0][0].clone())?)
}

/// Waits until background work, such as compaction, has ended.
pub(super) fn wait_until_idle(node: &Tollgate) -> Result<()> {
    let is_idle = |_| {
        let before = machine::cpu_seconds(node.process_id());
        crate::clock::pause(IDLE_TIME);
        machine::cpu_seconds(node.process_id()) - before < IDLE_CPU_SECONDS
    };

    ensure!((0..IDLE_CHECKS_MAX).any(is_idle), "the node's background work does not end");
    Ok(())
}
