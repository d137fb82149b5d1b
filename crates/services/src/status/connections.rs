//! The connections of the Volt port that are open, as operators see them. Each connection counts for itself;
//! nobody waits for a lock but at its begin and its end.
//!
//! Runs on: net threads count, any thread reads.

use super::call_stats::CallStats;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
};

/// The open connections by their ids.
#[derive(Default)]
pub struct Connections {
    open: Mutex<BTreeMap<i64, Arc<ConnectionMetrics>>>,
    last_id: AtomicI64,
}

/// The counters of one connection. Its reader and writer update them concurrently, so values may be slightly
/// stale.
#[derive(Debug)]
pub struct ConnectionMetrics {
    /// An ID that is unique within the process, starting at 1.
    pub id: i64,
    pub peer: SocketAddr,
    /// The address the peer connected to.
    pub local: SocketAddr,
    pub bytes_read: AtomicU64,
    pub calls_read: AtomicU64,
    pub bytes_written: AtomicU64,
    /// Replies queued for the writer.
    pub replies_made: AtomicU64,
    /// Replies written to the socket.
    pub replies_written: AtomicU64,
    /// The statistics of its procedure calls.
    pub initiated: CallStats,
}

impl Connections {
    /// A connection was accepted. It is listed once it has logged in.
    pub fn accepted(&self, peer: SocketAddr, local: SocketAddr) -> Arc<ConnectionMetrics> {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        Arc::new(ConnectionMetrics {
            id,
            peer,
            local,
            bytes_read: AtomicU64::new(0),
            calls_read: AtomicU64::new(0),
            bytes_written: AtomicU64::new(0),
            replies_made: AtomicU64::new(0),
            replies_written: AtomicU64::new(0),
            initiated: CallStats::default(),
        })
    }

    pub fn open(&self, facts: &Arc<ConnectionMetrics>) {
        self.open.lock().insert(facts.id, facts.clone());
    }

    pub fn closed(&self, id: i64) {
        self.open.lock().remove(&id);
    }

    /// Those that are logged in, the oldest first.
    pub fn list(&self) -> Vec<Arc<ConnectionMetrics>> {
        self.open.lock().values().cloned().collect()
    }

    /// How many were accepted since the start.
    pub fn accepted_since_start(&self) -> u64 {
        self.last_id.load(Ordering::Relaxed) as u64
    }
}
