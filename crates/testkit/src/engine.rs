//! A single-threaded engine with a replicated log that the caller drives.

use bytes::Bytes;
use std::sync::Arc;
use tollgate_cluster::{
    consensus::{LeaderEpoch, LogEvent, ReadIndexTicket, ReplicatedLog},
    replica::{CommittedEntry, EntryKind, Position},
};
use tollgate_engine::{
    engine::Engine,
    partition::{Partition, PartitionState},
};
use tollgate_registry::Registry;
use tollgate_schema::ring::Ring;
use tollgate_storage::Store;

/// Returns an engine with empty partitions that is the leader in term 1.
pub fn leading(registry: &Arc<Registry>, partitions: u16) -> Engine {
    leading_with_stores(registry, (0..partitions).map(|_| Store::new(registry.catalog().clone())).collect())
}

/// Returns a leader engine with one partition for each of `stores`.
pub fn leading_with_stores(registry: &Arc<Registry>, stores: Vec<Store>) -> Engine {
    let partitions = u16::try_from(stores.len()).expect("the partition count fits in u16");
    let new_slot = |(store, id)| Partition::new(id, PartitionState::empty(store));
    let slots = stores.into_iter().zip(0..).map(new_slot).collect();
    let mut engine = Engine::new(Arc::new(registry.clone().into()), Arc::new(Ring::new(partitions)), slots);
    engine.handle_event(&LogEvent::EpochStart(LeaderEpoch(1))).expect("starting an epoch cannot fail");
    engine
}

/// A log that delivers commits and leadership confirmations only on request.
#[derive(Default)]
pub struct ManualLog {
    pub has_peers: bool,
    /// The events that have not been delivered to the engine yet.
    pub due: Vec<LogEvent>,
    requests: u64,
}

impl ManualLog {
    /// Delivers all pending events to the engine.
    pub fn deliver(&mut self, engine: &mut Engine) {
        for event in self.due.drain(..) {
            engine.handle_event(&event).expect("the engine accepts its own entries");
        }
    }

    /// Completes all in-flight transactions.
    pub fn settle(&mut self, engine: &mut Engine) {
        engine.flush(self, true);
        self.deliver(engine);
        engine.flush(self, true);
    }
}

impl ReplicatedLog for ManualLog {
    fn propose(&mut self, leader_epoch: LeaderEpoch, data: Bytes) -> Option<Position> {
        self.requests += 1;
        let position = Position { term: leader_epoch.0, index: self.requests };
        self.due.push(LogEvent::Commit(CommittedEntry { position, data, kind: EntryKind::Block }));
        Some(position)
    }

    fn request_read_index(&mut self, _leader_epoch: LeaderEpoch) -> Option<ReadIndexTicket> {
        if !self.has_peers {
            return Some(ReadIndexTicket::NotNeeded);
        }

        self.requests += 1;
        self.due.push(LogEvent::ReadIndexConfirmed(self.requests));
        Some(ReadIndexTicket::Number(self.requests))
    }
}
