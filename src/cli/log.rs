//! `tollgate log`: what is in a log directory, without changing it.

use super::{
    options,
    output::{Grid, bytes_text, grouped, print_line},
};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_cluster::{
    DatabaseId,
    consensus::GROUP,
    disk::{Disk, RealDisk},
    log::{self, LogReport, RecordSummary, RecoveredGroup, ValidLog},
    snapshot,
};
use tollgate_node::runtime::{
    directory, log_repair,
    recover::{self, Blocks},
    upgrade,
};

/// Look into a log directory of a server that is not running
#[derive(Args)]
pub(super) struct Log {
    #[command(subcommand)]
    which: Command,
}

#[derive(Subcommand)]
enum Command {
    Inspect(Inspect),
    Verify(Verify),
}

/// Print segments, records and entries
#[derive(Args)]
struct Inspect {
    /// A log directory, or a data directory with one in it
    #[arg(value_parser = options::path())]
    dir: PathBuf,
    /// Print a line for each record, too
    #[arg(long)]
    records: bool,
    /// Print records from this sequence on
    #[arg(long, value_name = "SEQUENCE", default_value_t = 0)]
    from: u64,
}

/// Read all of it, and the snapshots in a data directory, and check all that recovery checks; exit code 1
/// when it would not start
#[derive(Args)]
struct Verify {
    /// A log directory, or a data directory with one in it
    #[arg(value_parser = options::path())]
    dir: PathBuf,
}

impl Log {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.which {
            Command::Inspect(inspect) => inspect.run(),
            Command::Verify(verify) => verify.run(),
        }
    }
}

impl Inspect {
    fn run(self) -> Result<ExitCode> {
        let directory = log_directory(&self.dir)?;
        let mut printed = Ok(());
        let report = log::inspect(&RealDisk, &directory, &mut |record| {
            if self.records && record.sequence >= self.from && printed.is_ok() {
                printed = print_line(&record_text(&record));
            }
        })?;
        printed?;
        print_line(report_text(&report).trim_end())?;
        Ok(ExitCode::SUCCESS)
    }
}

impl Verify {
    fn run(self) -> Result<ExitCode> {
        let (log, snapshots) = (log_directory(&self.dir)?, self.dir.join("snapshots"));
        let verified = log::verify(&RealDisk, &log);
        if let Err(log::LogError::Corrupt { path, offset, reason }) = &verified
            && let Ok(partitions) = directory::partitions(&self.dir)
            && let Ok(Some(_)) =
                log_repair::plan(&RealDisk, &log, &snapshots, DatabaseId::UNKNOWN, partitions)
        {
            anyhow::bail!(
                "{}:{offset}: {reason}. The snapshots cover it, so the next start repairs the log",
                path.display()
            );
        }
        let ValidLog { report, groups } = verified?;
        if snapshots.is_dir() {
            check_snapshots(&groups, &self.dir)?;
        }
        let (records, entries) = (grouped(report.records), grouped(report.entries));
        print_line(&format!(
            "sound: {} segments, {records} records, {entries} entries",
            report.segments.len()
        ))?;
        if let Some((file, offset)) = &report.torn {
            print_line(&torn_text(file, *offset))?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn check_snapshots(groups: &[RecoveredGroup], data_dir: &Path) -> Result<()> {
    let snapshots = data_dir.join("snapshots");
    let Some(log) = groups.iter().find(|group| group.group == GROUP) else {
        let check =
            |own: &RecoveredGroup| check_snapshot(own.group, own, &upgrade::blocks_of(own), &snapshots);
        return groups.iter().try_for_each(check);
    };
    let mut partitions = (0..).zip(recover::blocks_by_partition(log, directory::partitions(data_dir)?)?);
    partitions.try_for_each(|(partition, blocks)| check_snapshot(partition, log, &blocks, &snapshots))
}

/// Whether a partition's newest whole snapshot and the log belong together.
fn check_snapshot(partition: u32, log: &RecoveredGroup, blocks: &Blocks, snapshots: &Path) -> Result<()> {
    let newest = snapshot::open_latest(&RealDisk, snapshots, partition, u64::MAX)?;
    for invalid in &newest.invalid {
        print_line(&format!("{invalid}; an older one and more of the log are used instead"))?;
    }
    recover::check(log, blocks, newest.snapshot.as_ref().map(|snapshot| &snapshot.head))
}

/// The directory itself, or its `log`.
fn log_directory(given: &Path) -> Result<PathBuf> {
    ensure!(given.is_dir(), "{} is no directory", given.display());
    let inner = given.join("log");
    let directory = if inner.is_dir() { inner } else { given.to_path_buf() };
    let names = RealDisk.list(&directory).with_context(|| format!("{}", directory.display()))?;
    ensure!(
        names.iter().any(|name| log::segment_of_file(name).is_some()),
        "there is no log in {}: name a data directory, or the log directory in one",
        given.display()
    );
    Ok(directory)
}

fn record_text(record: &RecordSummary) -> String {
    let mut text = format!(
        "record {} at {}:{}, {} bytes",
        record.sequence, record.file, record.offset, record.payload_bytes
    );
    for group in &record.groups {
        text.push_str(&format!("\n  group {}", group.group));
        if let Some((reset, index, term)) = group.start {
            let how = if reset { "begins anew" } else { "begins" };
            text.push_str(&format!(", {how} after {index} (term {term})"));
        }
        if let Some((term, vote, commit)) = group.hard_state {
            text.push_str(&format!(", term {term}, vote {vote}, commit {commit}"));
        }
        for entry in &group.entries {
            let kind = if entry.membership {
                "membership"
            } else if group.group == GROUP {
                "round"
            } else {
                "block"
            };
            text.push_str(&format!(
                "\n    entry {} (term {}): {kind}, {} bytes",
                entry.index, entry.term, entry.data_bytes
            ));
        }
    }
    text
}

fn report_text(report: &LogReport) -> String {
    let mut grid = Grid::new(&["segment", ">number", ">first sequence", ">size"]);
    for segment in &report.segments {
        grid.row(vec![
            segment.file.clone(),
            segment.number.to_string(),
            segment.first_sequence.to_string(),
            bytes_text(segment.bytes),
        ]);
    }
    let mut text = grid.render();
    text.push_str(&format!("{} records, {} entries\n", grouped(report.records), grouped(report.entries)));
    if let Some((file, offset)) = &report.torn {
        text.push_str(&torn_text(file, *offset));
    }
    text
}

fn torn_text(file: &str, offset: u64) -> String {
    format!("{file}:{offset}: the last record is torn or corrupt; the next start truncates it")
}
