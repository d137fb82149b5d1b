//! The list of open connections on the VoltDB port, for monitoring.
//!
//! Network threads update per-connection counters, which any thread can read. A connection takes the shared
//! lock only when it opens and closes.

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

/// The open connections, by ID.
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
    /// The connection's procedure call statistics.
    pub call_stats: CallStats,
}

impl Connections {
    /// Assigns an ID to a new connection and creates its counters. It is not listed until `open` is called.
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
            call_stats: CallStats::default(),
        })
    }

    /// Adds a connection to the list after it has logged in.
    pub fn open(&self, metrics: &Arc<ConnectionMetrics>) {
        self.open.lock().insert(metrics.id, metrics.clone());
    }

    pub fn closed(&self, id: i64) {
        self.open.lock().remove(&id);
    }

    /// Returns the logged-in connections, oldest first.
    pub fn list(&self) -> Vec<Arc<ConnectionMetrics>> {
        self.open.lock().values().cloned().collect()
    }

    /// Returns the number of connections accepted since startup.
    pub fn accepted_since_start(&self) -> u64 {
        self.last_id.load(Ordering::Relaxed) as u64
    }
}
