//! Moves the state of idempotent Kafka producers, so that their retries still apply each record once.
//!
//! The shares of a split batch commit independently, so the old partitions can be some batches apart. The
//! new home partition gets the most advanced state, along with the records that were applied, and the others
//! get the least advanced. To a retry, that looks like a deployment that has rerouted its records.

use super::Mover;
use anyhow::{Result, ensure};
use std::collections::BTreeSet;
use tollgate_engine::shares;
use tollgate_procedures::builtin::{
    producers::{AcceptedBatch, EMPTY_SHARE, NO_OFFSET, ProducerBatch, decode_batches, encode_batches},
    tables::{TollgateProducers, TollgateProducersRef},
};
use tollgate_schema::value::Value;
use tollgate_storage::Store;

/// The tables that this module moves.
pub(super) const TABLES: &[&str] = &["TOLLGATE_PRODUCERS", "TOLLGATE_PRODUCER_SHARES"];

/// A producer in one topic partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Producer {
    topic: i64,
    part: i32,
    id: i64,
}

/// What one data partition knows about a producer.
#[derive(Clone)]
struct State {
    epoch: i16,
    at_us: i64,
    /// The latest batches, oldest first.
    batches: Vec<AcceptedBatch>,
    is_delegated: bool,
}

impl Producer {
    fn key(self) -> [Value; 3] {
        [Value::BigInt(self.topic), Value::Integer(self.part), Value::BigInt(self.id)]
    }

    fn home(self, partitions: usize) -> usize {
        self.part as usize % partitions
    }

    fn state_in(self, store: &Store) -> Option<State> {
        let id = store.find(TollgateProducers::ID, &shares::producer_key(self.topic, self.part, self.id))?;
        let row = TollgateProducersRef::from(store.row(TollgateProducers::ID, id));

        Some(State {
            epoch: row.epoch(),
            at_us: row.at(),
            batches: decode_batches(row.batches()).collect(),
            is_delegated: row.delegated_at().is_some(),
        })
    }

    /// Returns the identity under which the shares of a batch are stored.
    fn batch(self, epoch: i16, accepted: &AcceptedBatch) -> ProducerBatch {
        let Producer { topic, part, id } = self;
        ProducerBatch { topic, part, producer: id, epoch, sequence: accepted.first, count: 1, routing: 0 }
    }
}

impl State {
    fn find(&self, epoch: i16, batch: &AcceptedBatch) -> Option<&AcceptedBatch> {
        self.batches.iter().find(|known| self.epoch == epoch && known.first == batch.first)
    }

    /// Returns whether the partition has accepted this batch, or a later one.
    fn has_reached(&self, epoch: i16, batch: &AcceptedBatch) -> bool {
        // Sequence numbers have 31 bits and wrap around, so half of them count as earlier.
        let is_reached = |last: &AcceptedBatch| last.first.wrapping_sub(batch.first) & i32::MAX < 1 << 30;
        self.epoch > epoch || self.epoch == epoch && self.batches.last().is_some_and(is_reached)
    }

    fn is_behind(&self, other: &State) -> bool {
        other.batches.last().is_some_and(|last| !self.has_reached(other.epoch, last))
    }
}

impl Mover<'_> {
    pub(super) fn producers(&mut self) -> Result<()> {
        let mut producers = BTreeSet::new();
        self.each_row(TABLES[0], |_, _, _, row| {
            let row = TollgateProducersRef::from(row);
            producers.insert(Producer { topic: row.topic(), part: row.part(), id: row.producer() });
            Ok(())
        })?;

        producers.into_iter().try_for_each(|producer| self.producer(producer))
    }

    fn producer(&mut self, producer: Producer) -> Result<()> {
        let mut states = Vec::from_iter(self.sources.iter().map(|store| producer.state_in(store)));
        let old_home = states[producer.home(states.len())].clone();
        if old_home.as_ref().is_some_and(|state| state.is_delegated) {
            states.fill(old_home.clone());
        }

        let known = || states.iter().flatten();
        let ahead = known().reduce(|best, state| if best.is_behind(state) { state } else { best });
        let behind = known().reduce(|worst, state| if state.is_behind(worst) { state } else { worst });
        let (mut ahead, behind) = ahead.cloned().zip(behind).expect("a partition has the producer");

        let home = producer.home(self.targets.len());
        for batch in &mut ahead.batches {
            let at_home = old_home.as_ref().and_then(|state| state.find(ahead.epoch, batch));
            batch.base_offset = at_home.map_or(NO_OFFSET, |known| known.base_offset);

            if !behind.has_reached(ahead.epoch, batch) {
                self.merge_shares(producer, &states, (ahead.epoch, batch), ahead.at_us)?;

                // The other partitions have forgotten their shares, even if the records keep their routes.
                batch.routing = !batch.routing;
            }
        }
        self.write_state(home, producer, &ahead)?;

        // For a topic that stores its records, only the home partition has a state.
        if known().count() == states.len() {
            let mut others = (0..self.targets.len()).filter(|target| *target != home);
            others.try_for_each(|target| self.write_state(target, producer, behind))?;
        }

        Ok(())
    }

    /// Stores in the new home partition which records of a partly committed batch were applied. If a source
    /// has not stored that, a retry gets an error.
    fn merge_shares(
        &mut self,
        producer: Producer,
        states: &[Option<State>],
        (epoch, accepted): (i16, &AcceptedBatch),
        at_us: i64,
    ) -> Result<()> {
        // A retry finds the missing records only through a partition that lacks the batch.
        ensure!(
            self.targets.len() > 1,
            "the backup has a Kafka batch that is only partly committed; restore to more than one partition, or \
             stop the producers and take a new backup"
        );

        let batch = producer.batch(epoch, accepted);
        let has_share = |state: &Option<State>| {
            let share = state.as_ref().and_then(|state| state.find(epoch, accepted));
            share.is_some_and(|share| share.base_offset != EMPTY_SHARE)
        };
        let owners = self.sources.iter().zip(states).filter(|(_, state)| has_share(state));
        let shares = owners.map(|(store, _)| shares::offsets(store, &batch));
        let Some(offsets) = shares.collect::<Option<Vec<_>>>() else { return Ok(()) };

        let home = producer.home(self.targets.len());
        shares::record(&mut self.targets[home], &batch, &offsets.concat(), at_us)?;
        self.commit(home)
    }

    fn write_state(&mut self, target: usize, producer: Producer, state: &State) -> Result<()> {
        let mut row = Vec::from(producer.key());
        row.push(Value::SmallInt(state.epoch));
        row.push(Value::Timestamp(state.at_us));
        row.push(Value::Varbinary(encode_batches(&state.batches)));
        row.push(Value::Null);
        self.upsert(target, TollgateProducers::ID, &row)
    }
}
