//! Makes a decision wait for the totals and summaries of a very large key, so that it gets an exact result.
//!
//! The call is rolled back and keeps its position. Each time it gets its locks, it builds a few rows and
//! releases them again, so it delays only the calls that are ordered after it.

use super::{Job, Request, Restart, Work};
use tollgate_storage::tier::DiskError;

/// The number of rows per table that a waiting call reads while it holds its locks.
const STEP_ROWS: usize = 1024;
/// The longest wait of a call that delays only its own keys.
const KEYED_WAIT_US: u64 = 10_000_000;
/// The longest wait of a call that delays whole partitions, such as a Kafka batch.
const EXCLUSIVE_WAIT_US: u64 = 2_000_000;
/// The time for which no call waits after a wait has failed. Otherwise, each queued call would wait in turn.
const SUSPENSION_US: i64 = 60_000_000;

impl Job {
    /// Takes one step for a call that has waited since `since_us`. Succeeds if the call should run now.
    #[cold]
    pub(super) fn build_windows(
        &mut self,
        request: &Request<'_>,
        work: &Work,
        since_us: i64,
    ) -> Result<(), Restart> {
        if !self.leads(work) {
            return Ok(());
        }

        let Request { scope, now_us, .. } = *request;
        let wait_max_us = if work.delays_other_keys { EXCLUSIVE_WAIT_US } else { KEYED_WAIT_US };
        let mut has_failed = now_us.abs_diff(since_us) > wait_max_us;
        let mut is_building = false;
        for &id in &scope.ids {
            let store = self.partition(id).store_mut();
            if !has_failed && store.is_building_windows() {
                is_building = true;
                has_failed = DiskError::catch(|| store.build_windows(STEP_ROWS)).is_err();
            }
        }

        if has_failed {
            for &id in &scope.ids {
                self.partition(id).store_mut().suspend_window_waits(now_us + SUSPENSION_US);
            }
        }

        if is_building && !has_failed { Err(Restart::Windows(now_us)) } else { Ok(()) }
    }
}
