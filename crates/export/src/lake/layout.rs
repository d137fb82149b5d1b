//! File naming for the Parquet export. Names are derived from the offset range or period that a file covers,
//! which makes writes idempotent.
//!
//! ```text
//! fraud/tollgate_date=2026-03-01/0000019c2f5a7e10-p003-000000041200-000000041377.parquet
//! cards/tollgate_date=2026-03-01/20260301T140000.000Z.parquet
//! ```

use tollgate_engine::call::PartitionId;
use tollgate_procedures::builtin::exports::FileClaim;
use tollgate_schema::value::timestamp;

/// Metadata column with the partition number, added to stream rows.
pub(super) const PARTITION_COLUMN: &str = "tollgate_partition";
/// Metadata column with the stream offset, added to stream rows.
pub(super) const OFFSET_COLUMN: &str = "tollgate_offset";
/// Metadata column with the timestamp, added to stream and table rows.
pub(super) const TIME_COLUMN: &str = "tollgate_time";
/// The Hive-style partition key, which readers expose as a column. It has no leading `_` because some readers
/// skip such directories.
pub(super) const DATE_KEY: &str = "tollgate_date";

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
    format!("{}/{DATE_KEY}={year:04}-{month:02}-{day:02}", table.to_lowercase())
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

/// The files of one partition of a stream.
#[derive(Clone, Debug)]
pub(super) struct StreamFiles {
    stream: String,
    /// The file name prefix. It identifies the cluster, because a new cluster restarts its offsets at 0.
    prefix: String,
}

impl StreamFiles {
    pub(super) fn new(stream: &str, cluster_id: i64, partition: PartitionId) -> StreamFiles {
        StreamFiles { stream: stream.to_string(), prefix: format!("{cluster_id:016x}-p{partition:03}-") }
    }

    /// Returns the path for a claim. The name contains its first and last offset.
    pub(super) fn path(&self, claim: &FileClaim) -> FilePath {
        let name = format!("{}{:012}-{:012}.parquet", self.prefix, claim.from, claim.to - 1);
        FilePath { directory: directory(&self.stream, claim.time_us), name }
    }

    /// Returns whether `name` is a different file whose offsets overlap the claim. That happens only if the
    /// export's history has diverged, for example after a restore.
    pub(super) fn overlaps(&self, name: &str, claim: &FileClaim) -> bool {
        let offsets = || {
            let (first, last) = name.strip_prefix(&self.prefix)?.strip_suffix(".parquet")?.split_once('-')?;
            Some((first.parse::<i64>().ok()?, last.parse::<i64>().ok()?))
        };

        offsets().is_some_and(|(first, last)| {
            let is_same_file = first == claim.from && last == claim.to - 1;
            !is_same_file && first < claim.to && claim.from <= last
        })
    }
}
