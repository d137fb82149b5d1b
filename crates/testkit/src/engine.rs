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

/// Empty partitions that lead in term 1.
pub fn leading(registry: &Arc<Registry>, partitions: u16) -> Engine {
    leading_over(registry, (0..partitions).map(|_| Store::new(registry.catalog().clone())).collect())
}

/// The same with rows from the start, a store for each partition.
pub fn leading_over(registry: &Arc<Registry>, stores: Vec<Store>) -> Engine {
    let partitions = u16::try_from(stores.len()).expect("partitions are few");
    let place = |(store, id)| Some(Partition::new(id, PartitionState::empty(store), Arc::default()));
    let places = stores.into_iter().zip(0..).map(place).collect();
    let mut engine = Engine::new(Arc::new(registry.clone().into()), Arc::new(Ring::new(partitions)), places);
    engine.hear(&LogEvent::TenureStart(LeaderEpoch(1))).expect("a tenure brings no entry");
    engine
}

/// Commits and proves when it is told to.
#[derive(Default)]
pub struct ManualLog {
    pub has_peers: bool,
    /// What the engine has asked for and not heard of.
    pub due: Vec<LogEvent>,
    requests: u64,
}

impl ManualLog {
    pub fn answer(&mut self, engine: &mut Engine) {
        self.due.drain(..).for_each(|event| engine.hear(&event).expect("the entries are its own"));
    }

    /// Everything that is under way is done.
    pub fn settle(&mut self, engine: &mut Engine) {
        engine.flush(self, true);
        self.answer(engine);
        engine.flush(self, true);
    }
}

impl ReplicatedLog for ManualLog {
    fn propose(&mut self, tenure: LeaderEpoch, data: Bytes) -> Option<Position> {
        self.requests += 1;
        let position = Position { term: tenure.0, index: self.requests };
        self.due.push(LogEvent::Commit(CommittedEntry { position, data, kind: EntryKind::Block }));
        Some(position)
    }

    fn prove(&mut self, _tenure: LeaderEpoch) -> Option<ReadIndexTicket> {
        if !self.has_peers {
            return Some(ReadIndexTicket::Needless);
        }
        self.requests += 1;
        self.due.push(LogEvent::Proof(self.requests));
        Some(ReadIndexTicket::Number(self.requests))
    }
}
