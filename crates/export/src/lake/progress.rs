//! Decides when the next file is due, and which rows it holds. It performs no I/O.

use std::ops::Range;

/// The unexported rows of a stream partition.
pub(super) struct Backlog {
    pub(super) offsets: Range<u64>,
    /// The first offset that has not been trimmed.
    pub(super) first: u64,
    pub(super) oldest_us: Option<i64>,
    /// The estimated size of a row.
    pub(super) row_bytes: u64,
}

/// Returns each partition's offsets for the next file, if that is full or has a row from `cutoff_us` or
/// earlier. A backlog that exceeds one file is reduced by the same fraction in all partitions.
pub(super) fn next_ranges(backlogs: &[Backlog], cutoff_us: i64, file_bytes: u64) -> Option<Vec<(u64, u64)>> {
    let retained =
        |backlog: &Backlog| backlog.offsets.end.saturating_sub(backlog.offsets.start.max(backlog.first));
    let bytes: u64 = backlogs.iter().map(|backlog| retained(backlog) * backlog.row_bytes).sum();

    // A backlog without a time has been trimmed entirely, which must be reported.
    let is_old = |backlog: &Backlog| !backlog.offsets.is_empty() && backlog.oldest_us <= Some(cutoff_us);
    if bytes < file_bytes && !backlogs.iter().any(is_old) {
        return None;
    }

    let files = (bytes / file_bytes).max(1);
    let range = |backlog: &Backlog| {
        let deferred = retained(backlog) - retained(backlog).div_ceil(files);
        (backlog.offsets.start, backlog.offsets.end - deferred)
    };
    Some(backlogs.iter().map(range).collect())
}

/// Returns the start of the current period if its full table export is still due. `last_us` is the start of
/// the last exported period.
///
/// Periods are aligned to the Unix epoch so that all nodes agree on them. Missed periods are skipped.
pub(super) fn next_table_export(last_us: Option<i64>, now_us: i64, period_us: i64) -> Option<i64> {
    let start_us = now_us - now_us.rem_euclid(period_us);
    last_us.is_none_or(|last_us| start_us > last_us).then_some(start_us)
}
