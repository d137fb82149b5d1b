//! `tollgate restore`: verifies a backup and optionally restores it to a new data directory.

use super::{
    backup::{Bar, Destination, NOTES},
    options,
    output::{counted, grouped, print_line, program},
    time,
};
use anyhow::{Context, Result};
use clap::Args;
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_backup::{PointInTime, archive::Archive, repartition::Repartition, restore::Restorable, target};
use tollgate_config::Config;
use tollgate_sys::clock;

/// Restore or verify a backup, optionally at a point in time
#[derive(Args)]
#[command(after_help = NOTES)]
pub(super) struct Restore {
    #[command(flatten)]
    source: Destination,
    /// New or empty directory to restore into; if omitted, the backup is only verified
    #[arg(long, value_name = "DIR", value_parser = options::path())]
    data_dir: Option<PathBuf>,
    /// Point in time to restore, such as `2026-12-17T14:02:11Z` or `5m ago` [default: the end of the latest
    /// backup]
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Redistribute the data over this many partitions, from 1 to 256 [default: the backup's count]
    #[arg(long, value_name = "N", requires = "data_dir")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=256))]
    partitions: Option<u16>,
    /// If decisions with the same ID move to the same partition, keep one of them instead of failing
    #[arg(long, requires = "partitions")]
    drop_duplicate_ids: bool,
}

impl Restore {
    pub(super) fn run(self) -> Result<ExitCode> {
        let until_us = self.until.as_deref().map(|text| time::parse(text, clock::wall_us())).transpose();
        let until_us = until_us.context("--until")?;
        let target = target::open_for_read(self.source.location(), &self.source.s3())?;
        let archive = Archive::open(&*target)?;

        let mut bar = Bar::default();
        let restorable = Restorable::verify(&archive, until_us, &mut bar)?;
        let partitions = self.partitions.unwrap_or(restorable.partitions());
        let (written, warnings) = match &self.data_dir {
            None => (None, Vec::new()),
            Some(data_dir) if partitions == restorable.partitions() => {
                (Some((data_dir, restorable.write(data_dir, &mut bar)?)), Vec::new())
            }
            Some(data_dir) => {
                let options = Repartition { partitions, drops_duplicate_ids: self.drop_duplicate_ids };
                let (contents, warnings) = restorable.write_repartitioned(data_dir, options, &mut bar)?;
                (Some((data_dir, contents)), warnings)
            }
        };
        drop(bar);

        for corruption in archive.corrupt.values().chain(&restorable.corrupt) {
            eprintln!("warning: {corruption}; this restore does not need it");
        }
        for warning in warnings {
            eprintln!("warning: {warning}");
        }

        let plan = &restorable.plan;
        let earliest = PointInTime(plan.earliest_us);
        let latest = PointInTime(restorable.latest_us());
        match written {
            None => {
                print_line(&format!("backup is valid: restorable to any point from {earliest} to {latest}"))?
            }
            Some((data_dir, contents)) => {
                let rows = counted(grouped(contents.rows), "row");
                let tables = counted(contents.tables, "table");
                print_line(&format!(
                    "restored to {}, the time of the last change: {rows} in {tables} (including streams)",
                    PointInTime(plan.last_change_us)
                ))?;

                if partitions != restorable.partitions() {
                    print_line(&format!(
                        "changed the partition count from {} to {partitions}: stream rows have new offsets, \
                         and backups need a new location",
                        restorable.partitions()
                    ))?;
                }

                print_line(
                    "in a cluster, run `tollgate cluster init` on this node only; the others start empty",
                )?;
                print_line(&start_advice(data_dir, partitions))?;
            }
        }

        Ok(ExitCode::SUCCESS)
    }
}

fn start_advice(data_dir: &Path, partitions: u16) -> String {
    let command = format!("start it with `{} serve --data-dir {}`", program(), data_dir.display());
    if partitions == Config::default().partitions {
        return command;
    }
    format!("{command} and `partitions = {partitions}` in the configuration")
}
