//! `tollgate backup`: a running node's state, copied to a directory or an object store.

use super::{
    options::Http,
    output::{bytes_text, print_line},
    time,
};
use anyhow::Result;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use std::{process::ExitCode, time::Duration};
use tollgate_client::http;
use tollgate_config::{S3Config, StorageLocation};
use tollgate_services::backup::{PointInTime, Progress, protocol::Request, save, target};
use tollgate_sys::clock;

/// Copy the state of a running node, consistent over all partitions, to a directory or an object store; only
/// what is new is copied again
#[derive(Args)]
#[command(after_help = NOTES)]
pub(super) struct Backup {
    #[command(flatten)]
    place: Destination,
    /// How long older backups stay, as 12h or 7d, so that `restore --until` can go back to any moment since;
    /// without it, as long as the last one said, or not at all
    #[arg(long, value_name = "TIME", value_parser = time::duration)]
    keep: Option<Duration>,
    /// Take what a node has although its cluster has no leader; acknowledged decisions may be missing
    #[arg(long)]
    without_leader: bool,
    #[command(flatten)]
    http: Http,
}

pub(super) const NOTES: &str = "\
For s3:// the credentials are those of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or of AWS_PROFILE in
AWS_SHARED_CREDENTIALS_FILE or ~/.aws/credentials. A node backs up continuously by [backup] in its configuration.";

/// Where backups are kept.
#[derive(Args)]
pub(super) struct Destination {
    /// A directory for backups alone, or s3://BUCKET/PREFIX
    #[arg(required_unless_present = "to")]
    place: Option<StorageLocation>,
    /// The same, as an option
    #[arg(long, visible_alias = "from", value_name = "PLACE", conflicts_with = "place")]
    to: Option<StorageLocation>,
    /// http(s)://HOST:PORT of an object store that is not AWS's; without it, AWS_ENDPOINT_URL
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
}

impl Destination {
    pub(super) fn place(&self) -> &StorageLocation {
        self.place.as_ref().or(self.to.as_ref()).expect("clap asks for one of them")
    }

    pub(super) fn s3(&self) -> S3Config {
        S3Config { endpoint: self.endpoint.clone().unwrap_or_default(), ..S3Config::default() }
    }
}

impl Backup {
    pub(super) fn run(self) -> Result<ExitCode> {
        let started = clock::now();
        let target = target::to_write(self.place.place(), &self.place.s3())?;
        // What is there is read first, which may take long: a wrong address is told before.
        http::get(&self.http.http, "/api/v1/health")?;
        let path =
            format!("/api/v1/admin/backup{}", if self.without_leader { "?without-leader" } else { "" });
        let mut ask = |request: &Request| {
            let request = serde_json::to_vec(request)?;
            let answer = http::post(&self.http.http, &path, &request)?;
            Ok(Box::new(answer) as Box<dyn std::io::Read>)
        };
        let keep_s = self.keep.map(|keep| keep.as_secs());
        let saved = save::run(&*target, keep_s, &mut ask, &mut Bar::default())?;
        for damaged in &saved.damaged {
            eprintln!("warning: {damaged}");
        }
        let (taken, seconds) = (PointInTime(saved.taken_us), started.elapsed().as_secs_f64());
        let (all, new) = (bytes_text(saved.bytes), bytes_text(saved.new_bytes));
        print_line(&format!("backup of {taken}: {all}, {new} of it new, in {seconds:.1} s"))?;
        if saved.backups > 1 {
            let oldest = PointInTime(saved.oldest_us);
            print_line(&format!("{} backups are kept, the oldest of {oldest}", saved.backups))?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Shows how far a backup or a restore is.
#[derive(Default)]
pub(super) struct Bar(Option<ProgressBar>);

impl Progress for Bar {
    fn begin(&mut self, what: &'static str, bytes: u64) {
        let style =
            ProgressStyle::with_template("{msg:8} {bar:40} {bytes}/{total_bytes} {bytes_per_sec} {eta}");
        let style = style.expect("the template is a constant that indicatif takes");
        self.clear();
        self.0 = Some(ProgressBar::new(bytes).with_style(style).with_message(what));
    }

    fn add(&mut self, bytes: u64) {
        self.0.iter().for_each(|bar| bar.inc(bytes));
    }
}

impl Bar {
    fn clear(&mut self) {
        self.0.take().iter().for_each(ProgressBar::finish_and_clear);
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        self.clear();
    }
}
