//! Builds and runs `rdkafka_performance`, the load generator that comes with librdkafka.

use anyhow::{Context as _, ensure};
use std::{net::SocketAddr, path::PathBuf, process::Command};

/// Number of passes over the records in a consumer benchmark.
const READS: u8 = 3;

pub(super) struct Generator {
    program: PathBuf,
}

impl Generator {
    pub(super) fn find() -> anyhow::Result<Generator> {
        // Reuse the librdkafka that Cargo built for this program, because it is optimized.
        let package = std::env::current_exe()?.with_file_name("build").join("rdkafka-sys");
        let builds = std::fs::read_dir(package).into_iter().flatten();
        let examples = builds
            .filter_map(|entry| Some(entry.ok()?.path().join("out")))
            .find(|directory| directory.join("src/librdkafka.a").exists())
            .context("cannot find Cargo's build of librdkafka; run bench from the target directory")?
            .join("examples");

        let program = examples.join("rdkafka_performance");
        if !program.exists() {
            let mut make = Command::new("make");
            let output = make.arg("-C").arg(&examples).arg("rdkafka_performance").output();
            let output = output.context("starting make")?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "make failed with {}: {stderr}", output.status);
        }

        Ok(Generator { program })
    }

    /// Produces records to random partitions with `acks=all`, and waits for the last acknowledgment.
    pub(super) fn produce(
        &self,
        to: SocketAddr,
        topic: &str,
        records: u64,
        value_bytes: u32,
        is_idempotent: bool,
    ) -> anyhow::Result<Outcome> {
        let mut command = self.command(to, records);
        command.args(["-P", "-t", topic, "-a", "-1", "-s"]).arg(value_bytes.to_string());
        command.args(["-X", "linger.ms=5"]);
        if is_idempotent {
            command.args(["-X", "enable.idempotence=true"]);
        }

        run(&command, records, parse_producer_row)
    }

    /// Consumes the topic from the beginning `READS` times and returns the overall rate. Several passes
    /// reduce the effect of a concurrent snapshot. `group` must be an unused consumer group prefix.
    pub(super) fn consume(
        &self,
        from: SocketAddr,
        topic: &str,
        group: &str,
        records: u64,
    ) -> anyhow::Result<Outcome> {
        let mut seconds = 0.0;
        let mut value_bytes = 0;
        for number in 0..READS {
            let mut command = self.command(from, records);
            command.args(["-G", &format!("{group}-{number}"), "-t", topic, "-o", "beginning"]);
            command.args(["-X", "auto.offset.reset=earliest"]);

            let outcome = run(&command, records, parse_consumer_row)?;
            seconds += records as f64 / outcome.records_per_s;
            value_bytes = outcome.value_bytes;
        }

        Ok(Outcome { records_per_s: (u64::from(READS) * records) as f64 / seconds, value_bytes })
    }

    fn command(&self, address: SocketAddr, records: u64) -> Command {
        let mut command = Command::new(&self.program);
        command.arg("-b").arg(address.to_string()).arg("-c").arg(records.to_string());
        command.args(["-i", "100000", "-u"]);
        command
    }
}

/// Timeout in seconds. Without it, a consumer would wait forever for missing records.
const LIMIT_S: &str = "180";

/// The throughput and mean value size of one run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Outcome {
    pub(super) records_per_s: f64,
    pub(super) value_bytes: u32,
}

/// Runs `command` and parses the final row of the statistics table that it prints.
fn run(command: &Command, records: u64, read: fn(&[u64]) -> Option<Row>) -> anyhow::Result<Outcome> {
    let mut limited = Command::new("timeout");
    limited.arg(LIMIT_S).arg(command.get_program()).args(command.get_args());
    let output = limited.output().context("starting rdkafka_performance")?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed with {}: {stdout}{stderr}", output.status);

    let rows = stdout.lines().filter_map(|line| {
        let cells = line.split('|').filter_map(|cell| cell.trim().parse().ok());
        read(&cells.collect::<Vec<u64>>())
    });
    let row = rows.max_by_key(|row| row.records);
    let row = row.with_context(|| {
        format!("no statistics in the output of rdkafka_performance: {stdout:?} {stderr:?}")
    })?;
    ensure!(
        row.records >= records && row.failed == 0,
        "expected {records} records and no failures, found {row:?}"
    );

    Ok(Outcome {
        records_per_s: row.records as f64 * 1000.0 / row.elapsed_ms.max(1) as f64,
        value_bytes: (row.bytes / row.records.max(1)) as u32,
    })
}

/// A row of the statistics table.
#[derive(Clone, Copy, Debug)]
struct Row {
    elapsed_ms: u64,
    records: u64,
    bytes: u64,
    failed: u64,
}

/// Parses a producer row, which starts with: elapsed, sent, bytes, round trip, acknowledged, rate, failed.
fn parse_producer_row(cells: &[u64]) -> Option<Row> {
    match *cells {
        [elapsed_ms, _, bytes, _, records, _, failed, ..] => Some(Row { elapsed_ms, records, bytes, failed }),
        _ => None,
    }
}

/// Parses a consumer row, which starts with: elapsed, records, bytes.
fn parse_consumer_row(cells: &[u64]) -> Option<Row> {
    match *cells {
        [elapsed_ms, records, bytes, ..] => Some(Row { elapsed_ms, records, bytes, failed: 0 }),
        _ => None,
    }
}
