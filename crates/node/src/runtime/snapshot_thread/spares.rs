//! Preallocation of spare WAL segments.
//!
//! Without a spare, the log thread creates the next segment itself, which delays calls but is otherwise
//! harmless. Spares are therefore skipped when disk space is low.
//!
//! Filling a spare slows down WAL syncs, so under load it is paced to the WAL's growth. An idle node fills at
//! full speed, and builds a full set of spares if it has had significant writes.

use super::Snapshots;
use crate::background::RateLimiter;
use anyhow::Result;
use std::time::{Duration, Instant};
use tollgate_cluster::log::NewSpare;
use tollgate_sys::clock;

/// Maximum interval between fill steps of an unfinished spare.
pub(super) const FILL_EVERY: Duration = Duration::from_millis(200);

/// Maximum time spent filling spares before snapshots get a turn, even if the WAL consumes them immediately.
pub(super) const FILL_TIME_SLICE: Duration = Duration::from_secs(2);

/// Ratio of the fill rate to the WAL's growth rate.
const FILL_RATE_FACTOR: u64 = 2;

impl Snapshots {
    /// Continues filling `spare` or starts a new one, and returns the unfinished spare, if any.
    /// `before_bytes` is the total appended to the WAL before the thread's last wait. No step starts after
    /// `until`.
    pub(super) fn make_spares(
        &self,
        spare: Option<NewSpare>,
        before_bytes: u64,
        until: Instant,
    ) -> Option<NewSpare> {
        self.fill_spares(spare, before_bytes, until).unwrap_or_else(|error| {
            if !self.stop.is_stopped() {
                let reason = error.root_cause();
                tracing::warn!("cannot preallocate a log segment, so it will be created on demand: {reason}");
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
        let preallocator = &self.source.spares;
        let has_written_much = before_bytes > preallocator.segment_bytes() / 2;

        // At a low rate, the wait for a single step would keep a flush or a snapshot from starting.
        let mut limiter = RateLimiter::new(self.source.config.snapshot.bytes_per_second, &self.stop);
        limiter.deadline = Some(until);

        // Growth from before this spare was started does not count toward its fill rate.
        let counted_from = if spare.is_some() { before_bytes } else { self.appended_bytes() };
        loop {
            let appended_bytes = self.appended_bytes();
            let is_idle = appended_bytes == before_bytes;
            let is_wanted =
                || preallocator.is_low() || is_idle && has_written_much && !preallocator.is_full();

            // Recheck, because old segments may have been recycled or the disk may have filled up.
            let available_bytes = self.source.space.available_bytes();
            spare =
                spare.filter(|spare| !preallocator.is_full() && available_bytes > spare.remaining_bytes());
            if spare.is_none() && is_wanted() && available_bytes > preallocator.segment_bytes() {
                spare = Some(preallocator.begin()?);
            }

            // While writes wait for a flush, this thread and the disk are needed for that flush.
            let is_due =
                is_idle || limiter.spent_bytes() < FILL_RATE_FACTOR * (appended_bytes - counted_from);
            if !is_due || self.source.backpressure.is_active() || clock::now() >= until {
                return Ok(spare);
            }

            let Some(unfinished) = spare else { return Ok(None) };
            spare = unfinished.fill_step()?;
            limiter.spend(NewSpare::STEP_BYTES)?;
        }
    }
}
