//! Makes the segments that the log will go on in. Without them the log thread makes its own, and calls wait
//! for it; so a disk without room for more is no trouble yet, and is left to those who write.
//!
//! To fill one slows the log's syncs, so beside calls it is filled little faster than the log grows. An idle
//! node hurries, and makes all that it keeps if it has written much. Never knows: what is in the log.

use super::{RateLimiter, Snapshots};
use anyhow::Result;
use std::time::{Duration, Instant};
use tollgate_cluster::log::NewSpare;
use tollgate_sys::clock;

/// A spare that was begun gets at least one step this often.
pub(super) const FILL_EVERY: Duration = Duration::from_millis(200);

/// Snapshots wait no longer for spares, even if the log takes them as fast as they are made.
pub(super) const STINT: Duration = Duration::from_secs(2);

/// Spares are filled so many times as fast as the log grows, so that they catch up with it.
const LEAD: u64 = 2;

impl Snapshots {
    /// Goes on with `spare` or begins one, and answers what is unfinished. `before_bytes` had been appended
    /// when the thread began its last wait. No step begins after `until`.
    pub(super) fn make_spares(
        &self,
        spare: Option<NewSpare>,
        before_bytes: u64,
        until: Instant,
    ) -> Option<NewSpare> {
        self.fill_spares(spare, before_bytes, until).unwrap_or_else(|error| {
            if !self.stop.is_stopped() {
                let reason = error.root_cause();
                tracing::warn!("a spare log segment could not be made, the log makes its own: {reason}");
            }
            None
        })
    }

    fn fill_spares(
        &self,
        mut spare: Option<NewSpare>,
        before_bytes: u64,
        until: Instant,
    ) -> Result<Option<NewSpare>> {
        let maker = &self.source.spares;
        let has_written_much = before_bytes > maker.segment_bytes() / 2;
        let mut pace = RateLimiter::new(&self.source.config.snapshot, &self.stop);
        // A burst that has ended while no spare was being filled is no reason to hurry.
        let counted_from = if spare.is_some() { before_bytes } else { self.appended_bytes() };
        loop {
            let appended_bytes = self.appended_bytes();
            let is_idle = appended_bytes == before_bytes;
            let is_wanted = || maker.wanted() || is_idle && has_written_much && !maker.is_full();
            // Since it was begun, old segments may have become spares, or others have filled the disk.
            spare = spare.filter(|spare| !maker.is_full() && self.has_room_for(spare.missing_bytes()));
            if spare.is_none() && is_wanted() && self.has_room_for(maker.segment_bytes()) {
                spare = Some(maker.begin()?);
            }
            let is_due = is_idle || pace.spent < LEAD * (appended_bytes - counted_from);
            let Some(unfinished) = spare.take_if(|_| is_due && clock::now() < until) else {
                return Ok(spare);
            };
            spare = unfinished.fill_step()?;
            pace.spend(NewSpare::STEP_BYTES)?;
        }
    }
}
