//! `tollgate backup`: copies a running node's state to a directory or object store.

use super::{
    node::NodeUrl,
    output::{bytes_text, print_line},
};
use anyhow::Result;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use std::{process::ExitCode, time::Duration};
use tollgate_backup::{
    PointInTime, Progress,
    protocol::Request,
    save,
    target::{self, Retries},
};
use tollgate_client::http;
use tollgate_config::{S3Config, StorageLocation};
use tollgate_schema::duration;
use tollgate_sys::clock;

/// Back up a running node to a directory or object store
///
/// Backups are incremental and consistent across partitions.
#[derive(Args)]
#[command(after_help = NOTES)]
pub(super) struct Backup {
    #[command(flatten)]
    destination: Destination,
    /// Retain older backups for this long, such as 12h or 7d, for point-in-time recovery with `restore
    /// --until` [default: the previous backup's setting, or no retention]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    keep: Option<Duration>,
    /// Back up even if the cluster has no leader; acknowledged transactions may be missing
    #[arg(long)]
    without_leader: bool,
    #[command(flatten)]
    url: NodeUrl,
}

pub(super) const NOTES: &str = "\
Credentials come from the provider's standard sources: environment variables, configuration files, or the
identity of the machine or pod. For continuous backup, configure the [backup] section.";

/// The location of a backup repository.
#[derive(Args)]
pub(super) struct Destination {
    /// Backup location: a dedicated directory, `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or
    /// `az://CONTAINER/PREFIX`
    #[arg(value_name = "LOCATION", required_unless_present = "to")]
    location: Option<StorageLocation>,
    /// Backup location, as an alternative to the positional argument
    #[arg(long, visible_alias = "from", value_name = "LOCATION", conflicts_with = "location")]
    to: Option<StorageLocation>,
    /// URL of an S3-compatible object store [default: `AWS_ENDPOINT_URL`, or AWS]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
}

impl Destination {
    pub(super) fn location(&self) -> &StorageLocation {
        self.location.as_ref().or(self.to.as_ref()).expect("clap requires one of the two arguments")
    }

    pub(super) fn s3(&self) -> S3Config {
        S3Config { endpoint: self.endpoint.clone().unwrap_or_default(), ..S3Config::default() }
    }
}

impl Backup {
    pub(super) fn run(self) -> Result<ExitCode> {
        let started = clock::now();
        let target =
            target::open_for_write(self.destination.location(), &self.destination.s3(), Retries::Command)?;

        // Check the address first, because reading the existing backups can take a long time.
        http::get(self.url.address()?, "/api/v1/health")?;

        let path =
            format!("/api/v1/admin/backup{}", if self.without_leader { "?without-leader" } else { "" });
        let mut send = |request: &Request| {
            let request = serde_json::to_vec(request)?;
            let response = http::post(self.url.address()?, &path, &request)?;
            Ok(Box::new(response) as Box<dyn std::io::Read>)
        };

        let keep_s = self.keep.map(|keep| keep.as_secs());
        let saved = save::run(&*target, keep_s, &mut send, &mut Bar::default())?;
        for corruption in &saved.corrupt {
            eprintln!("warning: {corruption}");
        }

        if let Some(error) = &saved.pruning_error {
            eprintln!("warning: expired backups remain until a later run can delete them: {error}");
        }

        let taken = PointInTime(saved.taken_us);
        let seconds = started.elapsed().as_secs_f64();
        let all = bytes_text(saved.bytes);
        let new = bytes_text(saved.new_bytes);
        print_line(&format!("backup taken at {taken}: {all} total, {new} new, in {seconds:.1} s"))?;
        if saved.backups > 1 {
            let oldest = PointInTime(saved.oldest_us);
            print_line(&format!("{} backups retained, the oldest from {oldest}", saved.backups))?;
        }

        Ok(ExitCode::SUCCESS)
    }
}

/// A progress bar for backup and restore.
#[derive(Default)]
pub(super) struct Bar(Option<ProgressBar>);

impl Progress for Bar {
    fn begin(&mut self, phase: &'static str, bytes: u64) {
        self.show("{msg:8} {bar:40} {bytes}/{total_bytes} {bytes_per_sec} {eta}", phase, bytes);
    }

    fn begin_rows(&mut self, phase: &'static str, rows: u64) {
        self.show("{msg:8} {bar:40} {human_pos}/{human_len} rows {eta}", phase, rows);
    }

    fn add(&mut self, bytes: u64) {
        if let Some(bar) = &self.0 {
            bar.inc(bytes);
        }
    }
}

impl Bar {
    fn show(&mut self, template: &str, phase: &'static str, total: u64) {
        let style = ProgressStyle::with_template(template).expect("the progress template should be valid");
        self.clear();
        self.0 = Some(ProgressBar::new(total).with_style(style).with_message(phase));
    }

    fn clear(&mut self) {
        if let Some(bar) = self.0.take() {
            bar.finish_and_clear();
        }
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        self.clear();
    }
}
