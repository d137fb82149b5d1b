//! How far recovery is: written by the threads that recover, read by whoever tells an operator.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};
use tollgate_sys::clock;

/// How often the log says how far it is.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// Bytes of the log that have to be applied again, and how many of them are. 0 of 0: the log is still being
/// read.
#[derive(Debug)]
pub struct RecoveryProgress {
    pub started: Instant,
    found_bytes: AtomicU64,
    applied_bytes: AtomicU64,
}

impl Default for RecoveryProgress {
    /// Begins now.
    fn default() -> RecoveryProgress {
        let (found_bytes, applied_bytes) = (AtomicU64::new(0), AtomicU64::new(0));
        RecoveryProgress { started: clock::now(), found_bytes, applied_bytes }
    }
}

impl RecoveryProgress {
    /// So much more has to be applied.
    pub fn found(&self, bytes: u64) {
        self.found_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// So much more is.
    pub fn applied(&self, bytes: u64) {
        self.applied_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Bytes that are applied, and bytes that have to be.
    pub fn bytes(&self) -> (u64, u64) {
        let found = self.found_bytes.load(Ordering::Relaxed);
        (self.applied_bytes.load(Ordering::Relaxed).min(found), found)
    }

    /// Has the log say how far it is, for ever.
    pub async fn log(&self) {
        loop {
            tokio::time::sleep(TELL_EVERY).await;
            let (applied, total) = self.bytes();
            let percent = (applied * 100).checked_div(total).unwrap_or(0);
            tracing::info!(
                applied_mib = applied >> 20,
                total_mib = total >> 20,
                "recovering, {percent} % is done"
            );
        }
    }
}
