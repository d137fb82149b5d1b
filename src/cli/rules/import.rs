//! `tollgate rules import`, which sends a file of past events to a server. The server recognizes the events
//! that it already has, so a request or the whole command can be repeated.

use super::{
    api::{Api, path},
    event_file::{EventFile, FileOptions},
    exit_code,
};
use crate::cli::{
    options,
    output::{grouped, print_warning, sanitized},
};
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use csv::StringRecord;
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    mem::take,
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};
use tollgate_api_http::{
    arguments::DurationArg,
    import::{Cell, ImportRequest, ImportResult},
};
use tollgate_api_http_admin::packs::PackList;
use tollgate_client::http::HttpClient;
use tollgate_config::limits::HTTP_BODY_BYTES_MAX;
use tollgate_rules::model::ImportDefaults;
use tollgate_sys::clock;

const REQUEST_ROWS: usize = 5000;

/// The size of the encoded rows at which a request is sent.
const REQUEST_BYTES: usize = HTTP_BODY_BYTES_MAX / 4;

/// The maximum size of one encoded row.
const ROW_BYTES_MAX: usize = HTTP_BODY_BYTES_MAX / 2;

/// The time for which a request is retried, which covers a failover or a short restart.
const RETRY_PERIOD: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);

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
        let mut file = EventFile::open(&self.file, &self.options)?;
        let upload =
            Upload::begin(self.api.client()?, self.endpoint()?, &mut file, self.options.overrides())?;

        let sent = upload.send_rows();
        file.finish()?;
        let counts = sent.context("the import is incomplete; run the command again to resume it")?;
        ensure!(file.rows > 0, "{} has no rows", self.file.display());

        self.api.print(&counts, summary)?;
        Ok(exit_code(counts.rejected == 0))
    }

    /// Resolves the policy name and returns the path of its import endpoint.
    fn endpoint(&self) -> Result<String> {
        let list: PackList = self.api.get(&path(&["packs"]))?;
        let mut all = Vec::new();
        for pack in list.packs {
            all.extend(pack.policies.into_iter().map(|policy| [pack.pack.clone(), policy]));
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

fn summary(counts: &ImportCounts) -> String {
    let mut text = format!("{} imported", grouped(counts.imported));
    for (count, name) in [
        (counts.adopted, "adopted"),
        (counts.duplicates, "duplicates"),
        (counts.labeled, "labeled"),
        (counts.rejected, "rejected"),
    ] {
        if count > 0 {
            text += &format!(", {} {name}", grouped(count));
        }
    }
    text
}

/// The totals of all requests of an import.
#[derive(Default, Serialize)]
pub(super) struct ImportCounts {
    pub(super) adopted: u64,
    pub(super) duplicates: u64,
    pub(super) expired: u64,
    pub(super) imported: u64,
    pub(super) labeled: u64,
    pub(super) rejected: u64,
}

/// Consecutive rows of the file.
#[derive(Default)]
struct Batch {
    first_row: u64,
    /// The line number and fields of each row, for the rejects file.
    records: Vec<(u64, StringRecord)>,
    rows: Vec<Vec<Option<Cell>>>,
    encoded_bytes: usize,
    occurrences: Vec<u32>,
}

/// An import in progress. Requests are sent one at a time, so that simultaneous events keep their file order.
pub(super) struct Upload<'a> {
    client: HttpClient,
    path: String,
    request: ImportRequest,
    file: &'a mut EventFile,
    /// The file columns from which the server reads events.
    event_columns: Vec<usize>,
    counts: ImportCounts,
    warnings: BTreeSet<String>,
}

impl<'a> Upload<'a> {
    /// Has the import endpoint at `path` check the file's header.
    pub(super) fn begin(
        client: HttpClient,
        path: String,
        file: &'a mut EventFile,
        options: ImportDefaults,
    ) -> Result<Upload<'a>> {
        let request = ImportRequest {
            columns: file.data.headers.clone(),
            label_column: options.label_column,
            label_time: options.label_time,
            label_delay: options.label_delay_us.map(DurationArg),
            time_format: options.time_format,
            map: options.columns,
            ..Default::default()
        };
        let mut upload = Upload {
            client,
            path,
            request,
            file,
            event_columns: Vec::new(),
            counts: ImportCounts::default(),
            warnings: BTreeSet::new(),
        };
        upload.event_columns = upload.send(Batch::default())?.event_columns;
        Ok(upload)
    }

    pub(super) fn send_rows(mut self) -> Result<ImportCounts> {
        let mut batch = Batch::default();
        let mut copies = BTreeMap::<u64, u32>::new();
        let hasher = BuildHasherDefault::<DefaultHasher>::default();

        while self.file.advance()? {
            let has_gap = self.file.rows != batch.first_row + batch.rows.len() as u64;
            let is_full = batch.rows.len() == REQUEST_ROWS || batch.encoded_bytes >= REQUEST_BYTES;
            if is_full || has_gap && !batch.rows.is_empty() {
                self.send(take(&mut batch))?;
            }

            let data = &self.file.data;
            let cell = |column| data.cell(column).map(|text| Cell(text.to_string()));
            let row = Vec::from_iter((0..data.headers.len()).map(cell));
            let encoded_bytes = serde_json::to_vec(&row)?.len();
            if encoded_bytes > ROW_BYTES_MAX {
                let reason = format!("the row exceeds {ROW_BYTES_MAX} bytes");
                self.file.rejects.add(data.line(), &reason, data.record());
                continue;
            }

            let event = Vec::from_iter(self.event_columns.iter().map(|column| data.cell(*column)));
            let occurrence =
                copies.entry(hasher.hash_one(event)).and_modify(|count| *count += 1).or_default();
            if batch.rows.is_empty() {
                batch.first_row = self.file.rows;
            }
            batch.occurrences.push(*occurrence);
            batch.rows.push(row);
            batch.encoded_bytes += encoded_bytes;
            batch.records.push((data.line(), data.record().clone()));
        }

        self.send(batch)?;
        Ok(ImportCounts { rejected: self.file.rejects.count, ..self.counts })
    }

    /// Sends a batch, records its results, and returns the response.
    fn send(&mut self, batch: Batch) -> Result<ImportResult> {
        self.request.first_row = Some(batch.first_row.try_into()?);
        self.request.rows = batch.rows;
        self.request.occurrences = batch.occurrences;
        let result = self.post(&serde_json::to_vec(&self.request)?)?;

        self.counts.adopted += result.adopted;
        self.counts.duplicates += result.duplicates;
        self.counts.expired += result.expired;
        self.counts.imported += result.imported;
        self.counts.labeled += result.labeled;

        for rejected in &result.rejected {
            let (line, record) =
                batch.records.get(rejected.row).context("the server rejected a row that was not sent")?;
            self.file.rejects.add(*line, &sanitized(&rejected.error), record);
        }
        for warning in &result.warnings {
            if self.warnings.insert(warning.clone()) {
                print_warning(warning);
            }
        }
        Ok(result)
    }

    #[expect(clippy::disallowed_methods, reason = "an unavailable server sends no event to wait for")]
    fn post(&self, body: &[u8]) -> Result<ImportResult> {
        let mut deadline = None;
        loop {
            let error = match self.client.request("POST", &self.path, body) {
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
