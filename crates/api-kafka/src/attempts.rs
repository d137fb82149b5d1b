//! Recognizes the first attempt of an idempotent producer's batch, which is the only one that may be split.
//!
//! The shares of a split batch commit independently, and no partition knows what the others have applied. If
//! two attempts were split, a deployment between them could assign a record to one partition and then to
//! another. A batch that may be a retry therefore runs as one transaction on all partitions.
//!
//! The state is in memory and lasts for one leader epoch. Without it, batches are not split.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tollgate_procedures::builtin::producers::ProducerBatch;

/// Time without a batch after which a producer is forgotten.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// Minimum interval between two searches for idle producers.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of tracked combinations of a producer and a topic partition.
const PRODUCERS_MAX: usize = 250_000;

/// The positions of the producers that have recently written to a procedure topic.
#[derive(Default)]
pub(crate) struct Attempts(Mutex<State>);

#[derive(Default)]
struct State {
    positions: BTreeMap<(i64, i32, i64), Position>,
    swept: Option<Instant>,
}

struct Position {
    epoch: i16,
    /// No batch has been split that starts at or after this sequence number.
    next_sequence: i32,
    used: Instant,
}

impl Position {
    fn is_live(&self, now: Instant) -> bool {
        now.duration_since(self.used) < IDLE_MAX
    }
}

fn key(batch: &ProducerBatch) -> (i64, i32, i64) {
    (batch.topic, batch.part, batch.producer)
}

impl Attempts {
    /// Returns whether `batch` may be split. This is true at most once for each batch.
    pub(crate) fn claim(&self, batch: &ProducerBatch, now: Instant) -> bool {
        let mut state = self.0.lock();
        let Some(position) = state.positions.get_mut(&key(batch)) else { return false };
        if position.epoch != batch.epoch || !position.is_live(now) {
            return false;
        }

        // Sequence numbers have 31 bits and wrap around, so half of them count as earlier.
        let is_first = batch.sequence.wrapping_sub(position.next_sequence) & i32::MAX < 1 << 30;
        if is_first {
            position.next_sequence = batch.next_sequence();
            position.used = now;
        }
        is_first
    }

    /// Notes that `batch` was not split, and was new in every partition. None of them can then have a share
    /// of a later batch from an earlier leader.
    pub(crate) fn confirm(&self, batch: &ProducerBatch, now: Instant) {
        let State { positions, swept } = &mut *self.0.lock();
        if swept.is_none_or(|swept| now.duration_since(swept) >= SWEEP_INTERVAL) {
            positions.retain(|_, position| position.is_live(now));
            *swept = Some(now);
        }

        // A live position must not move back, because later batches may have been split in the meantime.
        let should_insert = match positions.get(&key(batch)) {
            Some(position) => position.epoch < batch.epoch || !position.is_live(now),
            None => positions.len() < PRODUCERS_MAX,
        };
        if should_insert {
            let position = Position { epoch: batch.epoch, next_sequence: batch.next_sequence(), used: now };
            positions.insert(key(batch), position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_sys::clock;

    fn batch(epoch: i16, sequence: i32) -> ProducerBatch {
        ProducerBatch { topic: 1, part: 0, producer: 7, epoch, sequence, count: 10, routing: 0 }
    }

    #[test]
    fn only_the_first_attempt_after_a_confirmed_batch_is_split() {
        let attempts = Attempts::default();
        let now = clock::now();
        let claims = |epoch, sequences: &[i32]| {
            Vec::from_iter(sequences.iter().map(|sequence| attempts.claim(&batch(epoch, *sequence), now)))
        };

        let start = i32::MAX - 19;
        assert_eq!(claims(0, &[start, start + 10]), [false; 2]);

        attempts.confirm(&batch(0, start), now);
        assert_eq!(claims(0, &[start, 0, 0, 10]), [false, true, false, true]);

        attempts.confirm(&batch(0, start + 10), now);
        assert_eq!(claims(0, &[start + 10, 0, 10, 20]), [false, false, false, true]);
        assert_eq!(claims(1, &[0, 30]), [false; 2]);

        attempts.confirm(&batch(1, 0), now);
        assert_eq!([claims(0, &[30]), claims(1, &[10])], [[false], [true]]);
        assert!(!attempts.claim(&batch(1, 20), now + IDLE_MAX));
    }
}
