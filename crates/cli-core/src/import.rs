//! Sends the rows of an event file to a server in batches. The server recognizes the events that it already
//! has, so a request or the whole import can be repeated.

use crate::{
    event_file::EventFile,
    output::{print_warning, sanitized},
};
use anyhow::{Context, Result, bail, ensure};
use csv::StringRecord;
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    mem::take,
    time::Duration,
};
use tollgate_api_http::{
    arguments::DurationArg,
    import::{Cell, ImportRequest, ImportResult},
};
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

/// The totals of all requests of an import.
#[derive(Default, Serialize)]
pub struct ImportCounts {
    pub adopted: u64,
    pub duplicates: u64,
    pub expired: u64,
    pub imported: u64,
    pub labeled: u64,
    pub rejected: u64,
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
pub struct Upload<'a> {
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
    pub fn begin(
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
            time_unit: options.time_unit_us.map(DurationArg),
            number_format: options.number_format,
            nulls: options.nulls,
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

    pub fn send_rows(mut self) -> Result<ImportCounts> {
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
            let cell = |column| data.cell(column).map(|text| Cell::from(text.to_string()));
            let row: Vec<_> = (0..data.headers.len()).map(cell).collect();
            let encoded_bytes = serde_json::to_vec(&row)?.len();
            if encoded_bytes > ROW_BYTES_MAX {
                let reason = format!("the row exceeds {ROW_BYTES_MAX} bytes");
                self.file.rejects.add(data.line(), &reason, data.record());
                continue;
            }

            let event: Vec<_> = self.event_columns.iter().map(|column| data.cell(*column)).collect();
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
