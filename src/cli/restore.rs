//! `tollgate restore`: verifies a backup and optionally restores it to a new data directory.

use super::{
    backup::{Bar, Destination, NOTES},
    options,
    output::{counted, grouped, print_line, program},
    time,
};
use anyhow::Result;
use clap::Args;
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_config::Config;
use tollgate_services::backup::{PointInTime, archive::Archive, restore::Restorable, target};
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
}

impl Restore {
    pub(super) fn run(self) -> Result<ExitCode> {
        let until_us = self.until.as_deref().map(|text| time::parse(text, clock::wall_us())).transpose();
        let until_us = until_us.map_err(|reason| anyhow::anyhow!("--until: {reason}"))?;
        let target = target::open_for_read(self.source.location(), &self.source.s3())?;
        let archive = Archive::open(&*target)?;
        let mut bar = Bar::default();
        let restorable = Restorable::verify(&archive, until_us, &mut bar)?;
        let written = self.data_dir.as_ref().map(|data_dir| {
            let contents = restorable.write(data_dir, &mut bar)?;
            anyhow::Ok((data_dir, contents))
        });
        let written = written.transpose()?;
        drop(bar);
        for corruption in archive.corrupt.values().chain(&restorable.corrupt) {
            eprintln!("warning: {corruption}; this restore does not need it");
        }
        let plan = &restorable.plan;
        let (earliest, latest) = (PointInTime(plan.earliest_us), PointInTime(restorable.latest_us()));
        match written {
            None => {
                print_line(&format!("backup is valid: restorable to any point from {earliest} to {latest}"))?
            }
            Some((data_dir, contents)) => {
                let (rows, tables) =
                    (counted(grouped(contents.rows), "row"), counted(contents.tables, "table"));
                print_line(&format!(
                    "restored to {}, the time of the last change: {rows} in {tables} (including streams)",
                    PointInTime(plan.last_change_us)
                ))?;
                print_line(
                    "in a cluster, run `tollgate cluster init` on this node only; the others start empty",
                )?;
                print_line(&start_advice(data_dir, restorable.partitions()))?;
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
