//! What the files of the lake are called. A name follows from what is in the file, so whoever writes a file
//! again finds it there. Never knows: clocks, a store.
//!
//! ```text
//! fraud/tollgate_date=2026-03-01/0000019c2f5a7e10-p003-000000041200-000000041377.parquet
//! cards/tollgate_date=2026-03-01/20260301T140000.000Z.parquet
//! ```

use tollgate_engine::call::PartitionId;
use tollgate_procedures::builtin::exports::FileClaim;
use tollgate_schema::value::timestamp;

/// Columns behind a row's own; a picture has only the last.
pub(super) const PARTITION_COLUMN: &str = "tollgate_partition";
pub(super) const OFFSET_COLUMN: &str = "tollgate_offset";
pub(super) const TIME_COLUMN: &str = "tollgate_time";
/// Readers make a column of it. It begins with no `_`, for some pass over such folders.
pub(super) const DATE_KEY: &str = "tollgate_date";

/// A file below an export's place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FilePath {
    pub(super) folder: String,
    pub(super) name: String,
}

impl std::fmt::Display for FilePath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.folder, self.name)
    }
}

fn folder(table: &str, time_us: i64) -> String {
    let timestamp::Date { year, month, day } = timestamp::date_of(time_us);
    format!("{}/{DATE_KEY}={year:04}-{month:02}-{day:02}", table.to_lowercase())
}

/// The picture of the period that begins then.
pub(super) fn picture(table: &str, period_start_us: i64) -> FilePath {
    let time = timestamp::Display(period_start_us).to_string().replace(['-', ':'], "").replace(' ', "T");
    let to_milliseconds = &time[..time.len() - 3];
    FilePath { folder: folder(table, period_start_us), name: format!("{to_milliseconds}Z.parquet") }
}

/// The files of one partition of a stream.
#[derive(Clone, Debug)]
pub(super) struct StreamFiles {
    stream: String,
    /// What each name begins with. Another cluster counts its offsets from 0 again, so it has another.
    prefix: String,
}

impl StreamFiles {
    pub(super) fn new(stream: &str, cluster_start_ms: i64, partition: PartitionId) -> StreamFiles {
        StreamFiles {
            stream: stream.to_string(),
            prefix: format!("{cluster_start_ms:016x}-p{partition:03}-"),
        }
    }

    /// It names the first offset and the last.
    pub(super) fn path(&self, claim: &FileClaim) -> FilePath {
        let name = format!("{}{:012}-{:012}.parquet", self.prefix, claim.from, claim.to - 1);
        FilePath { folder: folder(&self.stream, claim.time_us), name }
    }

    /// Whether that is another file with offsets of the claim. One history never has two such files.
    pub(super) fn overlaps(&self, name: &str, claim: &FileClaim) -> bool {
        let offsets = || {
            let (first, last) = name.strip_prefix(&self.prefix)?.strip_suffix(".parquet")?.split_once('-')?;
            Some((first.parse::<i64>().ok()?, last.parse::<i64>().ok()?))
        };
        offsets().is_some_and(|(first, last)| {
            (first, last) != (claim.from, claim.to - 1) && first < claim.to && claim.from <= last
        })
    }
}
