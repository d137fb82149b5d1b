//! `tollgate log`: read-only inspection and verification of the write-ahead log (WAL).

use super::{
    options,
    output::{Grid, bytes_text, counted, grouped, print_line},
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
    log::{self, LogReport, RecordSummary, RecoveredGroup, ValidLog},
    snapshot,
};
use tollgate_disk::{Disk, RealDisk, data_file_name};
use tollgate_node::runtime::{
    directory, disk_tier, log_end, log_repair,
    recover::{self, Blocks},
    snapshot_files,
};

/// Inspect or verify the write-ahead log of a stopped server
#[derive(Args)]
pub(super) struct Log {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Inspect(Inspect),
    Verify(Verify),
}

/// List the segments and records of the write-ahead log
#[derive(Args)]
struct Inspect {
    /// Data directory or its `log` subdirectory
    #[arg(value_parser = options::path())]
    dir: PathBuf,
    /// Also print each record and its entries
    #[arg(long)]
    records: bool,
    /// With `--records`, start at this sequence number
    #[arg(long, value_name = "SEQUENCE", default_value_t = 0)]
    from: u64,
}

/// Check the write-ahead log and snapshots for corruption
///
/// Runs the same checks as recovery. Snapshots are checked only if you pass a data directory. Exits with code
/// 1 if a check fails.
#[derive(Args)]
struct Verify {
    /// Data directory or its `log` subdirectory
    #[arg(value_parser = options::path())]
    dir: PathBuf,
}

impl Log {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.command {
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
        let log = log_directory(&self.dir)?;
        let snapshots = self.dir.join("snapshots");
        // A log directory alone does not identify its database.
        let database = directory::database(&self.dir).unwrap_or(DatabaseId::UNKNOWN);

        let verified = log::verify(&RealDisk, &log);
        if let Err(log::LogError::Corrupt { path, offset, reason }) = &verified
            && let Ok(partitions) = directory::partitions(&self.dir)
            && let Ok(Some(_)) = log_repair::plan(&RealDisk, &log, &snapshots, database, partitions)
        {
            anyhow::bail!(
                "{}:{offset}: {reason}. The snapshots cover it, so the next start repairs the log",
                path.display()
            );
        }

        let ValidLog { report, groups } = verified?;
        if let Some(foreign) =
            report.segments.iter().find(|segment| segment.database.conflicts_with(database))
        {
            return Err(log::LogError::OtherDatabase { path: log.join(&foreign.file) }.into());
        }

        let group = groups.iter().find(|group| group.group == GROUP);
        if let Some(data_dir) = std::path::absolute(&log)?.parent() {
            log_end::check(data_dir, group.map_or(0, RecoveredGroup::last_index))?;
        }

        let is_data_dir = log != self.dir;
        if let Some(group) = group
            && is_data_dir
        {
            check_snapshots(group, &self.dir, database)?;
        }

        let records = grouped(report.records);
        let entries = grouped(report.entries);
        print_line(&format!(
            "log is valid: {}, {records} records, {entries} entries",
            counted(report.segments.len(), "segment")
        ))?;
        if let Some((file, offset)) = &report.torn {
            print_line(&torn_text(file, *offset))?;
        }

        Ok(ExitCode::SUCCESS)
    }
}

fn check_snapshots(log: &RecoveredGroup, data_dir: &Path, database: DatabaseId) -> Result<()> {
    let snapshots = data_dir.join("snapshots");
    for (partition, blocks) in (0..).zip(recover::blocks_by_partition(log, directory::partitions(data_dir)?)?)
    {
        check_snapshot(partition, log, &blocks, &snapshots, database)?;
    }
    Ok(())
}

/// Checks that a partition's newest valid snapshot is consistent with the log, and that its data files are
/// intact.
fn check_snapshot(
    partition: u32,
    log: &RecoveredGroup,
    blocks: &Blocks,
    snapshots: &Path,
    database: DatabaseId,
) -> Result<()> {
    let newest = snapshot::open_latest(&RealDisk, snapshots, partition, u64::MAX)?;
    for invalid in &newest.invalid {
        print_line(&format!("{invalid}; recovery will use an older snapshot and replay more of the log"))?;
    }

    if let Some(snapshot) = &newest.snapshot {
        snapshot_files::check_database(snapshot, database)?;
    }

    for &file in newest.snapshot.iter().flat_map(|snapshot| &snapshot.head.files) {
        disk_tier::verify_file(&RealDisk, &snapshots.join(data_file_name(partition, file.id)), file)?;
    }

    recover::check(log, blocks, newest.snapshot.as_ref().map(|snapshot| &snapshot.head))
}

/// Returns the `log` subdirectory if it exists, otherwise the path itself.
fn log_directory(path: &Path) -> Result<PathBuf> {
    ensure!(path.is_dir(), "{} is not a directory", path.display());
    directory::check_format(path)?;

    let inner = path.join("log");
    let directory = if inner.is_dir() { inner } else { path.to_path_buf() };
    let names = RealDisk.list(&directory).with_context(|| format!("{}", directory.display()))?;
    ensure!(
        names.iter().any(|name| log::segment_of_file(name).is_some()),
        "no write-ahead log found in {}; specify a data directory or its log subdirectory",
        path.display()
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
            let verb = if reset { "restarts" } else { "starts" };
            text.push_str(&format!(", {verb} after {index} (term {term})"));
        }
        if let Some((term, vote, commit)) = group.hard_state {
            text.push_str(&format!(", term {term}, vote {vote}, commit {commit}"));
        }

        for entry in &group.entries {
            let kind = if entry.membership { "membership" } else { "round" };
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
