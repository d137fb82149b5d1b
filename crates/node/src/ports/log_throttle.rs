//! Rate limiting for log messages that untrusted clients can trigger at will. Each kind is logged once per
//! interval, with a count of the suppressed messages. The caller provides the time.

use std::sync::atomic::{AtomicU64, Ordering};
use tollgate_config::limits;

/// The rate limiter for one kind of log message.
#[derive(Debug, Default)]
pub(crate) struct ThrottledLog {
    /// The earliest time for the next message, in microseconds on the caller's clock.
    next_us: AtomicU64,
    suppressed: AtomicU64,
}

impl ThrottledLog {
    /// Returns the number of messages suppressed since the last one, or `None` if this message must be
    /// suppressed too.
    pub(crate) fn try_acquire(&self, now_us: u64) -> Option<u64> {
        let next_us = self.next_us.load(Ordering::Relaxed);
        let later_us = now_us + limits::NOTICE_EVERY_MS * 1000;
        let is_due = now_us >= next_us
            && self.next_us.compare_exchange(next_us, later_us, Ordering::Relaxed, Ordering::Relaxed).is_ok();
        if is_due {
            return Some(self.suppressed.swap(0, Ordering::Relaxed));
        }

        self.suppressed.fetch_add(1, Ordering::Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_once_per_interval_with_suppressed_count() {
        let log = ThrottledLog::default();
        let interval_us = limits::NOTICE_EVERY_MS * 1000;
        assert_eq!([0, 1, interval_us - 1].map(|now| log.try_acquire(now)), [Some(0), None, None]);
        assert_eq!([interval_us, interval_us + 1].map(|now| log.try_acquire(now)), [Some(2), None]);
        assert_eq!(log.try_acquire(9 * interval_us), Some(1));
    }
}
