//! Expiry of the rows of a table that are on disk.
//!
//! A [`Pass`] reads the rows in time order and stops at the first one that is not due. For most tables, that
//! time is the TTL column, so one pass is enough and deletes every row that it reads.
//!
//! For decisions, labels and reviews, the stored time only predicts the expiry: events can be backdated or
//! future-dated, and TTLs can change. A pass therefore returns to the rows that it skipped when they are due,
//! and an additional slow pass looks ahead for rows that expire early.

use tollgate_rules::DecisionRetention;
use tollgate_schema::{catalog::TableId, row::RowBuf};
use tollgate_storage::{Store, tier::DiskSweep};

/// Rows read per step, unless a pass is behind.
const STEP_ROWS: usize = 128;
/// The minimum time per skipped row before a pass returns to them, in microseconds.
const REVISIT_US_PER_ROW: i64 = 1_000;

/// The progress of expiry through the disk rows of one table.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskExpiry {
    passes: Vec<Pass>,
}

#[derive(Clone, Debug, Default)]
struct Pass {
    /// The distance by which the pass trails the cutoff.
    lag_us: i64,
    /// Whether the pass takes only one step per run while it finds nothing.
    is_slow: bool,
    cursor: DiskSweep,
    /// The size of the next step if the pass is behind, and otherwise 0.
    catch_up_rows: usize,
    skipped: Option<Skipped>,
}

/// The rows that a pass read before they had expired.
#[derive(Clone, Debug)]
struct Skipped {
    /// A position before the first of them.
    cursor: DiskSweep,
    /// A lower bound on their expiry times.
    expiry_us: i64,
    /// The earliest cutoff at which to read them again.
    revisit_us: i64,
}

/// The input of one step.
pub(super) struct Search<'a> {
    pub(super) store: &'a Store,
    pub(super) table: TableId,
    pub(super) retention: Option<&'a DecisionRetention<'a>>,
    /// The value of the TTL column below which rows have expired.
    pub(super) cutoff: i64,
    /// Whether this step starts a run. Later steps continue only the passes that are behind.
    pub(super) is_first: bool,
}

impl DiskExpiry {
    /// Returns whether more rows may have expired already.
    pub(super) fn is_behind(&self) -> bool {
        self.passes.iter().any(|pass| pass.catch_up_rows > 0)
    }

    /// Returns up to `rows_max` expired rows, possibly with duplicates. The caller must delete them.
    pub(super) fn step(&mut self, search: &Search<'_>, rows_max: usize) -> Vec<RowBuf> {
        if self.passes.is_empty() {
            let lags = search.retention.map_or(Some((vec![0], None)), DecisionRetention::lags_us);
            let (usual, shortest) = lags.unwrap_or_default();
            for lag_us in usual {
                self.passes.push(Pass { lag_us, ..Pass::default() });
            }
            if let Some(lag_us) = shortest {
                self.passes.push(Pass { lag_us, is_slow: true, ..Pass::default() });
            }
        }

        let mut expired = Vec::new();
        for pass in self.passes.iter_mut().filter(|pass| search.is_first || pass.catch_up_rows > 0) {
            if expired.len() < rows_max {
                expired.extend(pass.step(search, rows_max - expired.len()));
            }
        }

        expired
    }
}

impl Pass {
    fn step(&mut self, search: &Search<'_>, rows_max: usize) -> Vec<RowBuf> {
        let Search { store, table, retention, cutoff, .. } = *search;
        let start = self.cursor.clone();
        let step = self.catch_up_rows.max(STEP_ROWS);
        let before = cutoff.saturating_sub(self.lag_us);
        let (mut rows, has_more) = store.sweep_disk(table, &mut self.cursor, before, step.min(rows_max));
        let has_live_rows = !rows.is_empty();

        rows.retain(|row| {
            let expiry_us =
                retention.map_or(i64::MIN, |retention| retention.earliest_expiry_us(row.as_ref(), cutoff));
            if expiry_us >= cutoff {
                let first = || Skipped { cursor: start.clone(), expiry_us, revisit_us: cutoff };
                let skipped = self.skipped.get_or_insert_with(first);
                skipped.expiry_us = skipped.expiry_us.min(expiry_us);
                skipped.revisit_us += REVISIT_US_PER_ROW;
            }

            expiry_us < cutoff
        });

        // Grow the step gradually while there is a backlog, so that expiry can outpace inserts.
        let found_nothing = has_live_rows && rows.is_empty();
        self.catch_up_rows = if has_more && !(self.is_slow && found_nothing) {
            (step + step / 8).min(8 * STEP_ROWS)
        } else {
            0
        };

        // Return to the skipped rows only after the pass has caught up.
        if !has_more
            && let Some(due) =
                self.skipped.take_if(|skipped| skipped.expiry_us.max(skipped.revisit_us) < cutoff)
        {
            self.cursor = due.cursor;
            self.catch_up_rows = STEP_ROWS;
        }

        rows
    }
}

#[cfg(test)]
mod tests;
