//! Recovery progress, updated by the recovery threads and reported to operators.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};
use tollgate_sys::clock;

/// Interval between progress log messages.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The total and applied bytes of WAL replay. Both are 0 while the WAL is still being read.
#[derive(Debug)]
pub struct RecoveryProgress {
    pub started: Instant,
    total_bytes: AtomicU64,
    applied_bytes: AtomicU64,
}

impl Default for RecoveryProgress {
    fn default() -> RecoveryProgress {
        RecoveryProgress {
            started: clock::now(),
            total_bytes: AtomicU64::new(0),
            applied_bytes: AtomicU64::new(0),
        }
    }
}

impl RecoveryProgress {
    /// Adds to the number of bytes that must be replayed.
    pub fn add_total(&self, bytes: u64) {
        self.total_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Adds to the number of bytes that have been replayed.
    pub fn add_applied(&self, bytes: u64) {
        self.applied_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns `(applied, total)` in bytes.
    pub fn bytes(&self) -> (u64, u64) {
        let total = self.total_bytes.load(Ordering::Relaxed);
        (self.applied_bytes.load(Ordering::Relaxed).min(total), total)
    }

    /// Logs the progress periodically until the future is dropped.
    pub async fn log(&self) {
        loop {
            tokio::time::sleep(LOG_INTERVAL).await;
            let (applied, total) = self.bytes();
            let percent = (applied * 100).checked_div(total).unwrap_or(0);
            tracing::info!(
                applied_mib = applied >> 20,
                total_mib = total >> 20,
                "recovering, {percent}% complete"
            );
        }
    }
}
