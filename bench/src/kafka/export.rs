//! Measures export to Apache Kafka, first of an existing backlog and then of rows written at a fixed rate.
//!
//! Each recharge writes one row. At the end, the target topic must contain exactly one record per row.

use super::{
    CARDS,
    measurement::{Lag, Measurement},
    reader, recharges,
};
use crate::{
    clock,
    contenders::{Contender as _, Options, tollgate::Tollgate},
    node::exports::{self, Progress},
    transit::population::Population,
};
use anyhow::{Context as _, anyhow, ensure};
use std::{net::SocketAddr, thread, time::Duration};

const STREAM: &str = "CARD_ALERT_EXPORT";
const BACKLOG_ROWS: u64 = 1_000_000;
const STEADY_PER_S: f64 = 50_000.0;
const STEADY_ROWS: u64 = 200_000;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for the target to acknowledge all rows.
const ARRIVAL_LIMIT_NS: u64 = 180_000_000_000;

pub(super) fn run(target: SocketAddr, options: &Options) -> anyhow::Result<Vec<Measurement>> {
    let mut node = super::start(options)?;
    node.load(Population { cards: CARDS })?;
    recharges::run(node.kafka(), node.http(), BACKLOG_ROWS).context("writing the backlog")?;

    node.stop();
    node.configure(&format!(
        "\n[[export]]\nname = \"bench\"\nbrokers = \"{target}\"\nstreams = [\"{STREAM}\"]\n"
    ))?;
    let caught_up = catch_up(&mut node).context("catching up")?;
    let steady = steady(&node).context("exporting at a fixed rate")?;

    let written = BACKLOG_ROWS + STEADY_ROWS;
    let arrived = reader::count_records(target, STREAM)?;
    ensure!(arrived == written, "the target topic has {arrived} records, expected {written}");
    let progress = exports::progress(node.http())?;
    ensure!(progress.is_clean(), "rows were rejected or lost: {progress:?}");
    eprintln!("kafka: tollgate: export: wrote {written} rows; the target topic has {arrived} records");
    Ok(vec![steady, caught_up])
}

/// Restarts the node and measures the export rate from its first response until the backlog is empty.
fn catch_up(node: &mut Tollgate) -> anyhow::Result<Measurement> {
    let launched_ns = clock::now_ns();
    node.restart()?;
    let first = exports::progress(node.http())?;
    let first_ns = clock::now_ns();
    let done_ns = wait_for(node.http(), BACKLOG_ROWS)?;

    let rate = (BACKLOG_ROWS - first.acknowledged) as f64 * 1e9 / (done_ns - first_ns) as f64;
    let start_s = (first_ns - launched_ns) as f64 / 1e9;
    let done_s = (done_ns - launched_ns) as f64 / 1e9;
    eprintln!(
        "kafka: tollgate: export: node ready after {start_s:.1} s with {} rows exported; backlog empty \
         after {done_s:.1} s",
        first.acknowledged
    );
    Ok(Measurement::new("tollgate", "export, catch up", BACKLOG_ROWS, rate))
}

/// Measures the lag, and the export rate from the first write until the last acknowledgment.
fn steady(node: &Tollgate) -> anyhow::Result<Measurement> {
    let kafka = node.kafka();
    let http = node.http();
    let start_ns = clock::now_ns();
    let lag = thread::scope(|scope| -> anyhow::Result<Lag> {
        let producer = scope.spawn(move || recharges::paced(kafka, STEADY_ROWS, STEADY_PER_S));
        let mut max_lag_rows = 0;
        while !producer.is_finished() {
            max_lag_rows = max_lag_rows.max(exports::progress(http)?.lag_rows);
            clock::pause(SAMPLE_INTERVAL);
        }

        let last_lag_rows = exports::progress(http)?.lag_rows;
        producer.join().map_err(|_| anyhow!("producer thread panicked"))??;
        Ok(Lag { max_lag_rows: max_lag_rows.max(last_lag_rows), last_lag_rows })
    })?;

    let done_ns = wait_for(http, BACKLOG_ROWS + STEADY_ROWS)?;
    let rate = STEADY_ROWS as f64 * 1e9 / (done_ns - start_ns) as f64;
    Ok(Measurement::new("tollgate", "export, steady", STEADY_ROWS, rate).with_lag(lag))
}

/// Waits until the target has acknowledged `rows` rows, and returns that time in nanoseconds.
fn wait_for(http: SocketAddr, rows: u64) -> anyhow::Result<u64> {
    let start_ns = clock::now_ns();
    loop {
        let progress: Progress = exports::progress(http)?;
        let now_ns = clock::now_ns();
        ensure!(
            progress.acknowledged <= rows,
            "more rows were acknowledged than the {rows} written: {progress:?}"
        );

        if progress.acknowledged == rows {
            return Ok(now_ns);
        }

        ensure!(now_ns - start_ns < ARRIVAL_LIMIT_NS, "timed out waiting for the export: {progress:?}");
        clock::pause(SAMPLE_INTERVAL / 5);
    }
}
