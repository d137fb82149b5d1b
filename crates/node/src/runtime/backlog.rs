//! Tracks the size of the committed entries that at least one partition has not applied. A follower limits
//! this backlog, because it must apply all of it before it can become leader.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};
use tollgate_cluster::consensus::LogEvent;

#[derive(Clone, Default)]
pub(super) struct CommitBacklog(Arc<AtomicUsize>);

/// Log events, which count toward the backlog until they are dropped.
pub(super) struct EventBatch {
    pub(super) events: Vec<LogEvent>,
    pub(super) bytes: usize,
    backlog: CommitBacklog,
}

impl CommitBacklog {
    pub(super) fn add(&self, events: Vec<LogEvent>) -> Arc<EventBatch> {
        let bytes_of =
            |event: &LogEvent| if let LogEvent::Commit(entry) = event { entry.data.len() } else { 0 };
        let bytes = events.iter().map(bytes_of).sum();
        self.0.fetch_add(bytes, Relaxed);
        Arc::new(EventBatch { events, bytes, backlog: self.clone() })
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.load(Relaxed)
    }
}

impl Drop for EventBatch {
    fn drop(&mut self) {
        let before = self.backlog.0.fetch_sub(self.bytes, Relaxed);
        debug_assert!(before >= self.bytes, "the backlog is negative");
    }
}
