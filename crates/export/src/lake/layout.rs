//! File naming for the Parquet export. Names are derived from the batch or period that a file covers, which
//! makes writes idempotent.
//!
//! ```text
//! fraud/tollgate_date=2026-03-01/0000019c2f5a7e10-lake-0-1772373600000000.parquet
//! cards/tollgate_date=2026-03-01/20260301T140000.000Z.parquet
//! ```

use tollgate_procedures::builtin::lake::Batch;
use tollgate_schema::{lake::DATE, value::timestamp};

/// A file path relative to the export's destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FilePath {
    pub(super) directory: String,
    pub(super) name: String,
}

impl std::fmt::Display for FilePath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.directory, self.name)
    }
}

fn directory(table: &str, time_us: i64) -> String {
    let timestamp::Date { year, month, day } = timestamp::date_of(time_us);
    format!("{}/{DATE}={year:04}-{month:02}-{day:02}", table.to_lowercase())
}

/// Returns the path of the full table export for the period that starts at `period_start_us`. Each cell
/// has a file of its own.
pub(super) fn table_file(table: &str, period_start_us: i64, cell: Option<&str>) -> FilePath {
    let time = timestamp::Display(period_start_us).to_string().replace(['-', ':'], "").replace(' ', "T");
    let to_milliseconds = &time[..time.len() - 3];
    let cell = cell.map(|name| format!("-{name}")).unwrap_or_default();
    FilePath {
        directory: directory(table, period_start_us),
        name: format!("{to_milliseconds}Z{cell}.parquet"),
    }
}

/// Returns the path of a batch's file in a dataset.
pub(super) fn batch_file(dataset: &str, batch: &Batch) -> FilePath {
    let name = format!("{}-{}-{}.parquet", batch.timeline.source, batch.timeline.id, batch.id);
    FilePath { directory: directory(dataset, batch.id), name }
}
