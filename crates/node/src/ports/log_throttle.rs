//! Rate limiting for log messages that untrusted clients can trigger at will. Each kind is logged once per
//! interval, with a count of the suppressed messages. The caller provides the time.

use std::sync::atomic::{AtomicU64, Ordering};
use tollgate_config::limits;

/// The rate limiter for one kind of log message.
#[derive(Debug, Default)]
pub(crate) struct ThrottledLog {
    /// The earliest time for the next message, in microseconds on the caller's clock.
    next_us: AtomicU64,
    left_out: AtomicU64,
}

impl ThrottledLog {
    /// How many were left out since the last line, if one may be written now.
    pub(crate) fn due(&self, now_us: u64) -> Option<u64> {
        let next_us = self.next_us.load(Ordering::Relaxed);
        let later_us = now_us + limits::NOTICE_EVERY_MS * 1000;
        let is_due = now_us >= next_us
            && self.next_us.compare_exchange(next_us, later_us, Ordering::Relaxed, Ordering::Relaxed).is_ok();
        if is_due {
            return Some(self.left_out.swap(0, Ordering::Relaxed));
        }
        self.left_out.fetch_add(1, Ordering::Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_in_a_while_says_how_many_were_left_out() {
        let (notice, while_us) = (ThrottledLog::default(), limits::NOTICE_EVERY_MS * 1000);
        assert_eq!([0, 1, while_us - 1].map(|now| notice.due(now)), [Some(0), None, None]);
        assert_eq!([while_us, while_us + 1].map(|now| notice.due(now)), [Some(2), None]);
        assert_eq!(notice.due(9 * while_us), Some(1));
    }
}
