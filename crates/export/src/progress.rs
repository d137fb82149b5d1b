//! The send window of one exported stream partition. It decides which rows to send or resend, identifies
//! poison rows, and schedules position saves. It performs no I/O and reads no clock.
//!
//! Rows are sent in order and acknowledged in any order. The watermark is the offset below which all rows are
//! acknowledged. The producer guarantees that no row after a failed one is delivered, so resending from the
//! watermark can cause duplicates but no gaps. A consumer that skips offsets it has already seen receives
//! each row once, in order.

use std::collections::VecDeque;

/// Maximum number of unacknowledged rows per partition.
pub(crate) const WINDOW_ROWS: usize = 20_000;
/// Maximum size of the unacknowledged rows per partition.
pub(crate) const WINDOW_BYTES: usize = 16 << 20;
/// Interval at which a changed position is saved.
pub(crate) const SAVE_INTERVAL_MS: u64 = 100;
/// Number of acknowledged rows after which the position is saved regardless of the interval.
pub(crate) const SAVE_INTERVAL_ROWS: u64 = 10_000;

/// The delivery state of one partition's rows.
#[derive(Debug)]
pub(crate) struct Progress {
    /// The watermark. Every row before it has been delivered or dead-lettered.
    acknowledged: u64,
    /// The state of each sent row, starting at the watermark.
    window: VecDeque<Sent>,
    in_flight_rows: usize,
    in_flight_bytes: usize,
    /// Whether a row has failed. If so, nothing is sent until [`Progress::restart`].
    has_failed: bool,
    /// Rows before this offset are sent one at a time, to find the row that caused a batch to be rejected.
    isolate_before: u64,
    /// The offset of a row that the target rejected even in isolation.
    poison: Option<u64>,
    /// The last saved position.
    saved: u64,
    saved_at_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sent {
    InFlight { bytes: usize },
    Done,
}

/// The kind of delivery failure of a row or its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The failure is unrelated to the data, so a retry may succeed.
    Transient,
    /// The target rejected the data itself.
    Permanent,
}

impl Progress {
    /// Creates an empty window that starts at `position`.
    pub(crate) fn new(position: u64) -> Progress {
        Progress {
            acknowledged: position,
            window: VecDeque::new(),
            in_flight_rows: 0,
            in_flight_bytes: 0,
            has_failed: false,
            isolate_before: 0,
            poison: None,
            saved: position,
            saved_at_ms: 0,
        }
    }

    /// Returns the watermark.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// Returns the offset of the next row to send.
    pub(crate) fn next(&self) -> u64 {
        self.acknowledged + self.window.len() as u64
    }

    pub(crate) fn in_flight_rows(&self) -> usize {
        self.in_flight_rows
    }

    /// Returns whether the next row must be the producer's only in-flight row, so that a rejection can be
    /// attributed to it.
    pub(crate) fn is_isolating(&self) -> bool {
        self.acknowledged < self.isolate_before
    }

    /// Returns whether another row may be sent.
    pub(crate) fn has_capacity(&self) -> bool {
        let limit = if self.is_isolating() { 1 } else { WINDOW_ROWS };
        !self.has_failed
            && self.in_flight_rows < limit
            && self.in_flight_bytes < WINDOW_BYTES
            && self.window.len() < 2 * WINDOW_ROWS
    }

    /// Returns whether the next row was rejected even in isolation.
    pub(crate) fn is_poison(&self) -> bool {
        self.poison == Some(self.next())
    }

    /// Allows another attempt to send a rejected row.
    pub(crate) fn clear_poison(&mut self) {
        self.poison = None;
    }

    /// Records that the next row was sent.
    pub(crate) fn sent(&mut self, bytes: usize) {
        self.window.push_back(Sent::InFlight { bytes });
        self.in_flight_rows += 1;
        self.in_flight_bytes += bytes;
    }

    /// Records that the next row was dead-lettered.
    pub(crate) fn dead_lettered(&mut self) {
        self.window.push_back(Sent::Done);
        self.advance();
    }

    /// Records the delivery of a row. Returns `false` if the row was not in flight.
    pub(crate) fn delivered(&mut self, offset: u64) -> bool {
        let Some(bytes) = self.in_flight(offset) else { return false };
        self.release(bytes);
        *self.slot(offset).expect("an in-flight row is in the window") = Sent::Done;
        self.advance();
        true
    }

    /// Marks all sent rows as delivered after a transaction commit.
    pub(crate) fn all_delivered(&mut self) {
        self.acknowledged = self.next();
        self.clear();
    }

    /// Records a failed row and blocks sending until [`Progress::restart`].
    pub(crate) fn failed(&mut self, offset: u64, failure: Failure) {
        let Some(bytes) = self.in_flight(offset) else { return };
        self.release(bytes);
        self.has_failed = true;
        if failure == Failure::Permanent {
            if offset < self.isolate_before {
                self.poison = Some(offset);
            }
            self.isolate_before = self.isolate_before.max(offset + 1);
        }
    }

    /// Clears the window so that sending resumes from the watermark. The previously in-flight rows must no
    /// longer be deliverable.
    pub(crate) fn restart(&mut self) {
        self.clear();
        self.has_failed = false;
    }

    /// Restarts from a stored position. The watermark never moves backward.
    pub(crate) fn resume(&mut self, position: u64) {
        self.restart();
        self.acknowledged = self.acknowledged.max(position);
    }

    /// Skips rows that were trimmed from the stream, which now starts at `first`. Returns the number of rows
    /// lost, or `None` if the window must drain first.
    pub(crate) fn skip_trimmed(&mut self, first: u64) -> Option<u64> {
        if first <= self.next() {
            return Some(0);
        }
        if !self.window.is_empty() {
            return None;
        }

        let lost = first - self.acknowledged;
        self.acknowledged = first;
        Some(lost)
    }

    /// Returns the position to save if a save is due.
    pub(crate) fn position_due(&self, now_ms: u64) -> Option<u64> {
        let rows = self.acknowledged.saturating_sub(self.saved);
        let is_due =
            rows >= SAVE_INTERVAL_ROWS || now_ms.saturating_sub(self.saved_at_ms) >= SAVE_INTERVAL_MS;
        (rows > 0 && is_due).then_some(self.acknowledged)
    }

    /// Returns the position if it has advanced since the last save.
    pub(crate) fn unsaved_position(&self) -> Option<u64> {
        (self.acknowledged > self.saved).then_some(self.acknowledged)
    }

    /// Records that `position` has been saved.
    pub(crate) fn mark_saved(&mut self, position: u64, now_ms: u64) {
        self.saved = self.saved.max(position);
        self.saved_at_ms = now_ms;
    }

    fn slot(&mut self, offset: u64) -> Option<&mut Sent> {
        let index = usize::try_from(offset.checked_sub(self.acknowledged)?).ok()?;
        self.window.get_mut(index)
    }

    fn in_flight(&mut self, offset: u64) -> Option<usize> {
        match self.slot(offset)? {
            Sent::InFlight { bytes } => Some(*bytes),
            Sent::Done => None,
        }
    }

    fn release(&mut self, bytes: usize) {
        self.in_flight_rows -= 1;
        self.in_flight_bytes -= bytes;
    }

    fn advance(&mut self) {
        while self.window.front() == Some(&Sent::Done) {
            self.window.pop_front();
            self.acknowledged += 1;
        }

        if self.poison.is_some_and(|poison| poison < self.acknowledged) {
            self.poison = None;
        }
    }

    fn clear(&mut self) {
        self.window.clear();
        self.in_flight_rows = 0;
        self.in_flight_bytes = 0;
        if self.poison.is_some_and(|poison| poison < self.acknowledged) {
            self.poison = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use std::collections::BTreeSet;

    const ROWS: u64 = 400;

    /// A simulation of a stream, a producer and a target that rejects some rows.
    struct World {
        rng: SmallRng,
        progress: Progress,
        /// Rows sent but not yet delivered, in order.
        in_transit: VecDeque<u64>,
        /// Rows delivered but not yet reported.
        reports: Vec<u64>,
        arrived: Vec<u64>,
        poison: BTreeSet<u64>,
        dead_lettered: BTreeSet<u64>,
        saved: u64,
        duplicates_allowed: u64,
        now_ms: u64,
    }

    impl World {
        fn new(seed: u64) -> World {
            let mut rng = SmallRng::seed_from_u64(seed);
            let poison = (0..ROWS).filter(|_| rng.random_ratio(1, 60)).collect();
            World {
                rng,
                progress: Progress::new(0),
                in_transit: VecDeque::new(),
                reports: Vec::new(),
                arrived: Vec::new(),
                poison,
                dead_lettered: BTreeSet::new(),
                saved: 0,
                duplicates_allowed: 0,
                now_ms: 0,
            }
        }

        fn send(&mut self) {
            for _ in 0..self.rng.random_range(0..12) {
                let next = self.progress.next();
                if next == ROWS || !self.progress.has_capacity() {
                    return;
                }

                if self.progress.is_poison() {
                    self.dead_lettered.insert(next);
                    self.progress.dead_lettered();
                } else {
                    self.progress.sent(10);
                    self.in_transit.push_back(next);
                }
            }
        }

        /// Processes one batch, which is delivered, rejected, or lost along with all later rows.
        fn deliver(&mut self) {
            if self.in_transit.is_empty() || self.progress.has_failed {
                return;
            }

            let count = self.rng.random_range(1..=self.in_transit.len().min(8));
            let batch: Vec<u64> = self.in_transit.drain(..count).collect();
            if batch.iter().any(|offset| self.poison.contains(offset)) {
                self.fail(&batch, Failure::Permanent);
            } else if self.rng.random_ratio(1, 20) {
                // A batch that is reported as failed may still have arrived.
                if self.rng.random() {
                    self.arrived.extend(&batch);
                }
                self.fail(&batch, Failure::Transient);
            } else {
                self.arrived.extend(&batch);
                self.reports.extend(&batch);
            }
        }

        fn fail(&mut self, batch: &[u64], failure: Failure) {
            for &offset in batch {
                self.progress.failed(offset, failure);
            }

            for offset in std::mem::take(&mut self.in_transit) {
                self.progress.failed(offset, Failure::Transient);
            }
        }

        fn report(&mut self) {
            for _ in 0..self.rng.random_range(0..8) {
                if self.reports.is_empty() {
                    return;
                }

                let index = self.rng.random_range(0..self.reports.len());
                let offset = self.reports.swap_remove(index);
                assert!(self.progress.delivered(offset), "the row was in flight");
                assert!(!self.progress.delivered(offset), "duplicate reports are ignored");
            }
        }

        fn save(&mut self) {
            self.now_ms += self.rng.random_range(0..40);
            if let Some(position) = self.progress.position_due(self.now_ms) {
                assert!(position > self.saved, "the position must increase");
                self.saved = position;
                self.progress.mark_saved(position, self.now_ms);
            }
        }

        fn crash(&mut self) {
            self.duplicates_allowed += self.progress.next() - self.saved;
            self.in_transit.clear();
            self.reports.clear();
            self.progress = Progress::new(self.saved);
        }

        fn recover(&mut self) {
            if self.progress.has_failed {
                self.report();
                self.duplicates_allowed += self.progress.next() - self.progress.acknowledged();
                self.reports.clear();
                self.progress.restart();
            }
        }

        fn check(&self) {
            let mut highest = None;
            let mut deduplicated = BTreeSet::new();
            for &offset in &self.arrived {
                if highest.is_none_or(|highest| offset > highest) {
                    highest = Some(offset);
                    deduplicated.insert(offset);
                }
            }

            let all: BTreeSet<u64> = (0..ROWS).collect();
            let wanted: BTreeSet<u64> = all.difference(&self.poison).copied().collect();
            assert_eq!(deduplicated, wanted, "a deduplicating consumer must see each row in order");
            assert_eq!(self.dead_lettered, self.poison, "exactly the poison rows must be dead-lettered");

            let repeats = self.arrived.len() - wanted.len();
            assert!(
                repeats as u64 <= self.duplicates_allowed,
                "{repeats} duplicates, {} allowed",
                self.duplicates_allowed
            );
        }
    }

    #[test]
    fn random_failures_cause_no_gaps_and_bounded_duplicates() {
        let mut repeats = 0;
        for seed in 0..300 {
            let mut world = World::new(seed);
            for step in 0.. {
                assert!(step < 100_000, "seed {seed} does not terminate");
                match world.rng.random_range(0..100) {
                    0..40 => world.send(),
                    40..70 => world.deliver(),
                    70..90 => world.report(),
                    90..99 => world.save(),
                    _ if step < 3_000 => world.crash(),
                    _ => {}
                }

                world.recover();
                if world.progress.acknowledged() == ROWS {
                    break;
                }
            }

            world.check();
            repeats += world.arrived.len() + world.poison.len() - ROWS as usize;
        }

        assert!(repeats > 300, "the simulation produced only {repeats} duplicates");
    }

    #[test]
    fn window_is_bounded_by_rows_and_bytes() {
        let mut progress = Progress::new(7);
        while progress.has_capacity() {
            progress.sent(1);
        }

        assert_eq!(progress.next(), 7 + WINDOW_ROWS as u64);
        assert!(progress.delivered(9) && !progress.delivered(6) && !progress.delivered(1 << 40));
        assert_eq!(progress.acknowledged(), 7, "rows 7 and 8 are not acknowledged");

        let mut progress = Progress::new(0);
        progress.sent(WINDOW_BYTES);
        assert!(!progress.has_capacity());
        assert!(progress.delivered(0) && progress.has_capacity());
    }

    #[test]
    fn position_is_saved_by_interval_or_row_count() {
        let mut progress = Progress::new(0);
        assert_eq!(
            (progress.position_due(1_000), progress.unsaved_position()),
            (None, None),
            "there is nothing to save"
        );

        progress.sent(1);
        progress.delivered(0);
        assert_eq!(progress.position_due(1_000), Some(1));

        progress.mark_saved(1, 1_000);
        progress.sent(1);
        progress.delivered(1);
        assert_eq!(
            (progress.position_due(1_000 + SAVE_INTERVAL_MS - 1), progress.unsaved_position()),
            (None, Some(2))
        );
        assert_eq!(progress.position_due(1_000 + SAVE_INTERVAL_MS), Some(2));

        for offset in 2..SAVE_INTERVAL_ROWS + 1 {
            progress.sent(1);
            progress.delivered(offset);
        }

        assert_eq!(
            progress.position_due(1_000),
            Some(SAVE_INTERVAL_ROWS + 1),
            "the row count triggers an early save"
        );
    }

    #[test]
    fn trimmed_rows_are_counted_once() {
        let mut progress = Progress::new(5);
        assert_eq!((progress.skip_trimmed(3), progress.skip_trimmed(5)), (Some(0), Some(0)));

        progress.sent(1);
        assert_eq!(progress.skip_trimmed(9), None, "a row is still in flight");

        progress.delivered(5);
        assert_eq!((progress.skip_trimmed(9), progress.skip_trimmed(9)), (Some(3), Some(0)));
        assert_eq!(progress.next(), 9);
    }
}
