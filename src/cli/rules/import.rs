//! `tollgate rules import`, which sends a file of past events to a server. The server recognizes the events
//! that it already has, so a request or the whole command can be repeated.

use super::{
    api::{Api, cell, items, path},
    event_file::{EventFile, FileOptions},
    exit_code,
};
use crate::cli::{options, output::grouped};
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use csv::StringRecord;
use serde_json::{Value as Json, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    mem::take,
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};
use tollgate_client::http::HttpClient;
use tollgate_config::limits::HTTP_BODY_BYTES_MAX;
use tollgate_sys::clock;

const REQUEST_ROWS: usize = 5000;

/// The size of the encoded rows at which a request is sent.
const REQUEST_BYTES: usize = HTTP_BODY_BYTES_MAX / 4;

/// The maximum size of one encoded row.
const ROW_BYTES_MAX: usize = HTTP_BODY_BYTES_MAX / 2;

/// The time for which a request is retried, which covers a failover or a short restart.
const RETRY_PERIOD: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The counters in the server's response.
const COUNTERS: [&str; 5] = ["imported", "adopted", "duplicates", "expired", "labeled"];

#[derive(Args)]
pub(super) struct Import {
    /// Policy as PACK.POLICY, or a pack or policy name that identifies it
    policy: String,
    /// CSV, gzip-compressed CSV or Parquet file, with its rows in any order
    #[arg(value_parser = options::path())]
    file: PathBuf,
    #[command(flatten)]
    options: FileOptions,
    #[command(flatten)]
    api: Api,
}

impl Import {
    pub(super) fn run(self) -> Result<ExitCode> {
        let (file, options) = (EventFile::open(&self.file, &self.options)?, self.options.overrides());
        let request = json!({
            "columns": file.data.headers,
            "label_column": options.label_column,
            "label_time": options.label_time,
            "label_delay": options.label_delay_us.map(|delay_us| format!("{}ms", delay_us / 1000)),
            "time_format": options.time_format,
            "map": options.columns,
        });
        let (path, client, (counts, warnings)) = (self.endpoint()?, self.api.client()?, Default::default());
        let mut upload = Upload { client, path, request, file, counts, warnings };
        // A request without rows checks the header.
        let event_columns = upload.send(Batch::default())?["event_columns"].take();
        let sent = upload.send_rows(&serde_json::from_value::<Vec<usize>>(event_columns)?);
        let rejected = upload.file.finish()?;
        sent.context("the import is incomplete; run the command again to resume it")?;
        ensure!(upload.file.rows > 0, "{} has no rows", self.file.display());
        upload.counts.insert("rejected", rejected);
        self.api.print(&json!(upload.counts), |_| {
            let names = ["imported", "adopted", "duplicates", "labeled", "rejected"].into_iter();
            let names = names.filter(|name| *name == "imported" || upload.counts[name] > 0);
            Vec::from_iter(names.map(|name| format!("{} {name}", grouped(upload.counts[name])))).join(", ")
        })?;
        Ok(exit_code(rejected == 0))
    }

    /// Resolves the policy name and returns the path of its import endpoint.
    fn endpoint(&self) -> Result<String> {
        let (response, mut all) = (self.api.get(&path(&["packs"]))?, Vec::new());
        for pack in items(&response["packs"]) {
            all.extend(items(&pack["policies"]).iter().map(|policy| [cell(&pack["pack"]), cell(policy)]));
        }
        // A pack is named after its directory, with `-` replaced by `_`.
        let wanted = self.policy.trim_end_matches('/').replace('-', "_");
        let is_wanted = |name: &String| name.replace('-', "_") == wanted;
        let (found, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|name| is_wanted(&name.join(".")) || name.iter().any(is_wanted));
        let list = |names: &[[String; 2]]| Vec::from_iter(names.iter().map(|name| name.join("."))).join(", ");
        match &found[..] {
            [[pack, policy]] => Ok(path(&["packs", pack, "policies", policy, "import"])),
            [] if others.is_empty() => bail!("unknown policy {wanted}; deploy its pack first"),
            [] => bail!("unknown policy {wanted}; deploy its pack first, or use one of {}", list(&others)),
            _ => bail!("{wanted} is ambiguous; use one of {}", list(&found)),
        }
    }
}

/// Consecutive rows of the file.
#[derive(Default)]
struct Batch {
    first_row: u64,
    /// The line number and fields of each row, for the rejects file.
    records: Vec<(u64, StringRecord)>,
    /// The rows as comma-separated JSON arrays.
    rows: String,
    occurrences: Vec<u32>,
}

/// An import in progress. Requests are sent one at a time, so that simultaneous events keep their file order.
struct Upload {
    client: HttpClient,
    path: String,
    /// The request without its rows.
    request: Json,
    file: EventFile,
    counts: BTreeMap<&'static str, u64>,
    warnings: BTreeSet<String>,
}

impl Upload {
    fn send_rows(&mut self, event_columns: &[usize]) -> Result<()> {
        let (mut batch, mut copies) = (Batch::default(), BTreeMap::<u64, u32>::new());
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        while self.file.advance()? {
            let has_gap = self.file.rows != batch.first_row + batch.records.len() as u64;
            let is_full = batch.records.len() == REQUEST_ROWS || batch.rows.len() >= REQUEST_BYTES;
            if is_full || has_gap && !batch.records.is_empty() {
                self.send(take(&mut batch))?;
            }
            let data = &self.file.data;
            let row =
                serde_json::to_string(&Vec::from_iter((0..data.headers.len()).map(|at| data.cell(at))))?;
            if row.len() > ROW_BYTES_MAX {
                self.file.rejects.add(
                    data.line(),
                    &format!("the row exceeds {ROW_BYTES_MAX} bytes"),
                    data.record(),
                );
                continue;
            }
            let hash = hasher.hash_one(Vec::from_iter(event_columns.iter().map(|at| data.cell(*at))));
            batch.occurrences.push(*copies.entry(hash).and_modify(|count| *count += 1).or_default());
            match batch.records.is_empty() {
                true => batch.first_row = self.file.rows,
                false => batch.rows.push(','),
            }
            batch.rows += &row;
            batch.records.push((data.line(), data.record().clone()));
        }
        self.send(batch).map(drop)
    }

    /// Sends a batch, records its results, and returns the response.
    fn send(&mut self, Batch { first_row, records, rows, occurrences }: Batch) -> Result<Json> {
        (self.request["first_row"], self.request["occurrences"]) = (first_row.into(), occurrences.into());
        let response = self.post(&format!("{{\"rows\":[{rows}],{}", &self.request.to_string()[1..]))?;
        for name in COUNTERS {
            *self.counts.entry(name).or_default() += response[name].as_u64().unwrap_or(0);
        }
        for rejected in items(&response["rejected"]) {
            let record = rejected["row"].as_u64().and_then(|row| records.get(row as usize));
            let (line, record) = record.context("the server rejected a row that was not sent")?;
            self.file.rejects.add(*line, &cell(&rejected["error"]), record);
        }
        for warning in items(&response["warnings"]).iter().map(cell) {
            if self.warnings.insert(warning.clone()) {
                eprintln!("warning: {warning}");
            }
        }
        Ok(response)
    }

    #[expect(clippy::disallowed_methods, reason = "an unavailable server sends no event to wait for")]
    fn post(&self, body: &str) -> Result<Json> {
        let mut deadline = None;
        loop {
            let error = match self.client.request("POST", &self.path, body.as_bytes()) {
                Ok(response) if response.status == 200 => return Ok(serde_json::from_slice(&response.body)?),
                Ok(response) if matches!(response.status, 502..=504) => response.error_message(),
                Ok(response) => bail!("{}", response.error_message()),
                Err(error) => error.to_string(),
            };
            let deadline = deadline.get_or_insert_with(|| {
                eprintln!("warning: {error}; retrying for {} seconds", RETRY_PERIOD.as_secs());
                clock::now() + RETRY_PERIOD
            });
            ensure!(clock::now() < *deadline, "{error}");
            std::thread::sleep(RETRY_DELAY);
        }
    }
}
