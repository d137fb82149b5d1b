//! How each row of one partition of a stream gets into exactly one file. Never knows: clocks, a store, what
//! is in a row.
//!
//! The rows of a file are *claimed* in their partition, durably, before the file is written, and no other
//! claim is given before that one is confirmed. Whoever takes over after a crash, and a deposed leader that
//! has not noticed yet, so write the same rows under the same name, and a store keeps the first such file.
//! After any failure the export begins anew, by asking what is claimed.

use tollgate_procedures::builtin::exports::FileClaim;
use tollgate_schema::value::timestamp::MICROS_PER_DAY;

/// What is to be done next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Asks the partition for these rows; a claim of no rows only learns what is in force.
    Claim(FileClaim),
    /// Looks whether the rows from that offset on are worth a file.
    Look(u64),
    /// Looks whether the store has another file with these offsets: the data may have been restored from a
    /// backup since it was written.
    Inspect(FileClaim),
    Write(FileClaim),
    /// Tells the partition that the file is there, so that its rows may be trimmed.
    Confirm(FileClaim),
}

#[derive(Clone, Debug)]
pub(super) struct StreamProgress {
    step: Step,
    /// Once is enough: later files go on from that one.
    is_inspected: bool,
}

impl StreamProgress {
    pub(super) fn new() -> StreamProgress {
        StreamProgress { step: Step::Claim(FileClaim::at(0)), is_inspected: false }
    }

    pub(super) fn step(&self) -> &Step {
        &self.step
    }

    /// The partition has answered a claim with the one that is in force, which may be somebody else's.
    pub(super) fn on_claim(&mut self, in_force: FileClaim) {
        self.step = match (in_force.is_open(), self.is_inspected) {
            (false, _) => Step::Look(in_force.from as u64),
            (true, false) => Step::Inspect(in_force),
            (true, true) => Step::Write(in_force),
        };
    }

    /// A look has found rows for a file.
    pub(super) fn on_rows(&mut self, wanted: FileClaim) {
        self.step = Step::Claim(wanted);
    }

    /// An inspection, a write or a confirmation has succeeded.
    pub(super) fn on_success(&mut self) {
        self.step = match self.step.clone() {
            Step::Inspect(claim) => {
                self.is_inspected = true;
                Step::Write(claim)
            }
            Step::Write(claim) => Step::Confirm(claim),
            Step::Confirm(claim) => Step::Look(claim.to as u64),
            step @ (Step::Claim(_) | Step::Look(_)) => step,
        };
    }
}

/// The rows of the next file, if it is time for one. `rows`: offset and time of those that wait, as far as
/// one file takes them; `end`: the offset behind all that wait. A file has the rows of one day.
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

/// When the period began whose picture is to be taken now, if there is one. `last_us`: the same of the last
/// picture. Periods count from 1970, so every node has the same; those that were missed are not made up for.
pub(super) fn next_picture(last_us: Option<i64>, now_us: i64, period_us: i64) -> Option<i64> {
    Some(now_us - now_us.rem_euclid(period_us)).filter(|start_us| Some(*start_us) > last_us)
}
