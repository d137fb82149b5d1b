//! The state machine that puts each row of a stream partition in exactly one file. It performs no I/O.
//!
//! Before a file is written, its offset range is durably *claimed* in the partition. No new claim is granted
//! until that one is confirmed. A new leader and a deposed one therefore write the same rows under the same
//! name, and the store keeps the first copy. After any failure, the export restarts by reading the active
//! claim.

use tollgate_procedures::builtin::exports::FileClaim;
use tollgate_schema::value::timestamp::MICROS_PER_DAY;

/// The next action of the export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Claim this range in the partition. An empty range only reads the active claim.
    Claim(FileClaim),
    /// Check whether a file is due for the rows starting at this offset.
    Poll(u64),
    /// Check the store for another file with these offsets, which can exist after a restore from backup.
    CheckOverlap(FileClaim),
    /// Write the file.
    Write(FileClaim),
    /// Record in the partition that the file exists, so that its rows can be trimmed.
    Confirm(FileClaim),
}

#[derive(Clone, Debug)]
pub(super) struct StreamProgress {
    step: Step,
    /// Whether the overlap check has passed. It runs only once, because later files continue from the first.
    is_overlap_checked: bool,
}

impl StreamProgress {
    pub(super) fn new() -> StreamProgress {
        StreamProgress { step: Step::Claim(FileClaim::at(0)), is_overlap_checked: false }
    }

    pub(super) fn step(&self) -> &Step {
        &self.step
    }

    /// Handles the result of a claim. The `active` claim may have been made by another leader.
    pub(super) fn on_claim(&mut self, active: FileClaim) {
        self.step = match (active.is_open(), self.is_overlap_checked) {
            (false, _) => Step::Poll(active.from as u64),
            (true, false) => Step::CheckOverlap(active),
            (true, true) => Step::Write(active),
        };
    }

    /// Handles a poll that found rows for a new file.
    pub(super) fn on_rows(&mut self, wanted: FileClaim) {
        self.step = Step::Claim(wanted);
    }

    /// Advances after a successful overlap check, write or confirmation.
    pub(super) fn on_success(&mut self) {
        self.step = match self.step.clone() {
            Step::CheckOverlap(claim) => {
                self.is_overlap_checked = true;
                Step::Write(claim)
            }
            Step::Write(claim) => Step::Confirm(claim),
            Step::Confirm(claim) => Step::Poll(claim.to as u64),
            step @ (Step::Claim(_) | Step::Poll(_)) => step,
        };
    }
}

/// Returns the range of the next file if it is full or its first row is at least `wait_us` old. A file never
/// spans two days.
///
/// `rows` yields the offset and timestamp of each pending row that fits in one file. `end` is the stream's
/// end offset.
pub(super) fn next_file(
    mut rows: impl ExactSizeIterator<Item = (u64, i64)>,
    end: u64,
    now_us: i64,
    wait_us: i64,
) -> Option<FileClaim> {
    let (from, time_us) = rows.next()?;
    let is_full = from + 1 + (rows.len() as u64) < end;
    if !is_full && now_us.saturating_sub(time_us) < wait_us {
        return None;
    }

    let day = time_us.div_euclid(MICROS_PER_DAY);
    let more = rows.take_while(|(_, time_us)| time_us.div_euclid(MICROS_PER_DAY) == day).count();
    Some(FileClaim { from: from as i64, to: from as i64 + 1 + more as i64, time_us })
}

/// Returns the start of the current period if its full table export is still due. `last_us` is the start of
/// the last exported period.
///
/// Periods are aligned to the Unix epoch so that all nodes agree on them. Missed periods are skipped.
pub(super) fn next_table_export(last_us: Option<i64>, now_us: i64, period_us: i64) -> Option<i64> {
    let start_us = now_us - now_us.rem_euclid(period_us);
    last_us.is_none_or(|last_us| start_us > last_us).then_some(start_us)
}
