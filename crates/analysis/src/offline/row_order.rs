//! Decides whether the rows of a file without arrival times are in their order of arrival.
//!
//! A row is *late* if an earlier row has a later time. In a log, few rows are more than slightly late. In a
//! file that is shuffled, reversed, sorted by customer or joined from parts, most are, or a long run is.

use tollgate_rules::Policy;
use tollgate_schema::timestamp::MICROS_PER_SECOND;

/// The lateness that concurrent requests can give to any number of rows.
const JITTER_US: i64 = 60 * MICROS_PER_SECOND;
/// Limits jitter to the file's time span divided by this number. Otherwise, a shuffled file that covers only
/// a short time would look like a log.
const JITTER_DIVISOR: i64 = 20;
/// A log can have this many consecutive delayed rows, or one part in this many of its rows.
const RUN_ROWS: u64 = 10;

/// The statistics of one file's rows.
pub(super) struct RowOrder {
    pub(super) file: u32,
    /// The index of the first row among those of all files.
    pub(super) start: u64,
    pub(super) policy: usize,
    /// Whether the options state that the file is a log.
    is_stated: bool,
    first_us: i64,
    latest_us: i64,
    rows: u64,
    late: u64,
    /// The number of rows that are later than jitter explains.
    delayed: u64,
    run: u64,
    longest_run: u64,
    /// Whether a row is so late that a server would have rejected it.
    exceeds_max_age: bool,
}

impl RowOrder {
    /// Starts a file whose first row has the time `first_us`.
    pub(super) fn new(file: u32, start: u64, policy: usize, first_us: i64, is_stated: bool) -> RowOrder {
        RowOrder {
            file,
            start,
            policy,
            is_stated,
            first_us,
            latest_us: first_us,
            rows: 0,
            late: 0,
            delayed: 0,
            run: 0,
            longest_run: 0,
            exceeds_max_age: false,
        }
    }

    /// Adds a row, and returns its arrival time if the file is a log: the latest event time so far.
    pub(super) fn push(&mut self, at_us: i64, max_age_us: i64) -> i64 {
        self.latest_us = self.latest_us.max(at_us);
        let lateness_us = self.latest_us.saturating_sub(at_us);
        let jitter_us = JITTER_US.min(self.latest_us.saturating_sub(self.first_us) / JITTER_DIVISOR);
        let is_delayed = lateness_us > jitter_us;

        self.rows += 1;
        self.late += u64::from(lateness_us > 0);
        self.delayed += u64::from(is_delayed);
        self.run = if is_delayed { self.run + 1 } else { 0 };
        self.longest_run = self.longest_run.max(self.run);
        self.exceeds_max_age |= lateness_us > max_age_us;
        self.latest_us
    }

    fn has_few_delays(&self) -> bool {
        2 * self.delayed < self.rows && self.longest_run <= RUN_ROWS.max(self.rows / RUN_ROWS)
    }

    /// Returns whether the file is a log whose order differs from that of its times.
    pub(super) fn is_log_with_late_rows(&self) -> bool {
        self.late > 0 && (self.is_stated || self.has_few_delays() && !self.exceeds_max_age)
    }

    /// Returns a message that states the chosen order, unless the file leaves no doubt.
    pub(super) fn warning(&self, policy: &Policy) -> Option<String> {
        let RowOrder { late, rows, .. } = self;
        let choice = match (self.has_few_delays(), self.exceeds_max_age) {
            _ if *late == 0 || self.is_stated => return None,
            (false, true) => return None,
            (true, false) => {
                "they count as late events, in the order of the file; to sort by time, use --arrival-time \
                 '#time'"
            }
            _ => {
                "the events are sorted by time; if they arrived in the order of the file, use \
                 --arrival-time '#row'"
            }
        };
        Some(format!("{}: {late} of {rows} rows follow a row with a later time; {choice}", policy.id.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::timestamp::MICROS_PER_DAY;

    fn is_log(seconds: impl IntoIterator<Item = i64>) -> bool {
        let times_us = Vec::from_iter(seconds.into_iter().map(|second| second * MICROS_PER_SECOND));
        let mut order = RowOrder::new(0, 0, 0, times_us[0], false);
        for at_us in times_us {
            order.push(at_us, MICROS_PER_DAY);
        }
        order.is_log_with_late_rows()
    }

    #[test]
    fn files_with_few_or_slightly_late_rows_are_logs() {
        assert!(is_log([0, 2, 1]));
        assert!(is_log([12, 15, 18, 7, 8].map(|hour| hour * 3600)));
        assert!(is_log((0..1000).map(|row| row * 60 - if row % 3 == 2 { 7200 } else { 0 })));
        assert!(is_log((0..10_000).map(|row| row / 10 + row * 7 % 11)), "most rows have jitter");
    }

    #[test]
    fn files_in_other_orders_are_not_logs() {
        assert!(!is_log([1, 0]));
        assert!(!is_log((0..30).rev()), "newest first");
        assert!(!is_log((0..31).map(|row| row * 12 % 31)), "shuffled");
        assert!(!is_log((0..300).map(|row| row % 30 * 600 + row / 30)), "sorted by customer");
        assert!(!is_log((0..70).chain(20..50).map(|row| row * 60)), "two parts");
        assert!(!is_log((0..2400).map(|row| row / 24 * 86_400 + row * 7 % 24 * 3600)), "shuffled days");
        assert!(!is_log([0, 100_000, 200_000, 1]), "beyond max_age");
    }
}
