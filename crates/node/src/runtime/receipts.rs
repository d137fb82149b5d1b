//! Collects, from the committed log, the receipts of the requests that this node has forwarded. A request
//! has an entry only while it is in flight, and nothing is stored for other nodes' requests.

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::sync::Arc;
use tollgate_cluster::replica::{CommittedEntry, Position};
use tollgate_engine::{forwarding::Receipt, round};

/// A shared handle to the collected receipts.
#[derive(Clone)]
pub struct Receipts(Arc<Mutex<State>>);

struct State {
    position: Position,
    last_request: u64,
    in_flight: FxHashMap<u64, Collected>,
}

/// The receipts of one request.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Collected {
    pub(crate) encoded: Vec<u8>,
    /// A snapshot replaced log entries while the request was in flight, so receipts may be missing.
    pub(crate) has_gap: bool,
}

/// Collects the receipts of one request until it is dropped.
pub struct Subscription {
    receipts: Receipts,
    pub request: u64,
}

impl Receipts {
    /// Starts collecting after the entry at `index`. The random `seed` determines the first request ID, which
    /// avoids collisions with other processes.
    pub(super) fn new(index: u64, seed: u64) -> Receipts {
        let position = Position { term: 0, index };
        let in_flight = FxHashMap::default();
        // The shift leaves enough headroom that the counter cannot overflow.
        Receipts(Arc::new(Mutex::new(State { position, last_request: seed >> 2, in_flight })))
    }

    /// Assigns the next request ID.
    pub fn subscribe(&self) -> Subscription {
        let mut state = self.0.lock();
        state.last_request += 1;
        let request = state.last_request;
        let previous = state.in_flight.insert(request, Collected::default());
        debug_assert!(previous.is_none(), "request ID {request} is in use");
        Subscription { receipts: self.clone(), request }
    }

    /// Returns the position of the last committed entry.
    pub fn position(&self) -> Position {
        self.0.lock().position
    }

    pub(super) fn observe(&self, entry: &CommittedEntry) {
        let State { position, in_flight, .. } = &mut *self.0.lock();
        // After skipped entries, a missing receipt no longer proves that a request did not commit.
        if entry.position.index > position.index + 1 {
            for collected in in_flight.values_mut() {
                collected.has_gap = true;
            }
        }

        *position = entry.position;
        if in_flight.is_empty() {
            return;
        }

        for receipt in Receipt::read_all(round::receipts(&entry.data)) {
            if let Some(collected) = in_flight.get_mut(&receipt.request) {
                receipt.write(&mut collected.encoded);
            }
        }
    }
}

impl Subscription {
    pub(crate) fn collected(&self) -> Collected {
        self.receipts.0.lock().in_flight[&self.request].clone()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let collected = self.receipts.0.lock().in_flight.remove(&self.request);
        debug_assert!(collected.is_some(), "request {} was not in flight", self.request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_cluster::replica::EntryKind;

    #[test]
    fn collects_in_flight_receipts_and_detects_gaps() {
        let receipts = Receipts::new(4, 0);
        let commit = |index, request| {
            let mut encoded = Vec::new();
            Receipt { request, step: 0, reply: b"reply" }.write(&mut encoded);
            let data = round::RoundWriter::new(1, 0, &encoded).finish();
            let position = Position { term: 1, index };
            receipts.observe(&CommittedEntry { position, data, kind: EntryKind::Block });
            encoded
        };

        let subscription = receipts.subscribe();
        let encoded = commit(5, subscription.request);
        commit(6, 99);
        assert_eq!(subscription.collected(), Collected { encoded, has_gap: false });

        commit(8, 99);
        assert!(subscription.collected().has_gap && !receipts.subscribe().collected().has_gap);

        drop(subscription);
        assert!(receipts.0.lock().in_flight.is_empty());
    }
}
