//! A short-lived cache of read snapshots of all partitions, which lets queries share the cost of taking them.
//! It also serializes queries that snapshot one partition at a time.

use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tollgate_config::limits;
use tollgate_engine::partition::PositionedSnapshot;
use tollgate_schema::catalog::Catalog;
use tollgate_sys::clock;

/// Read snapshots, ordered by partition number.
pub(crate) type Snapshots = Arc<Vec<PositionedSnapshot>>;

const AGE_MAX: Duration = Duration::from_millis(limits::VIEW_AGE_MAX_MS);

#[derive(Default)]
pub struct SnapshotCache {
    /// Locked while snapshots are being taken, so that concurrent queries receive the same ones.
    newest: Mutex<Option<Entry>>,
    /// The number of calls to `invalidate`.
    generation: AtomicU64,
    /// Held by a query that snapshots one partition at a time. See [`limits::QUERY_TURN_WAIT_MAX_MS`].
    pub turn: Mutex<()>,
}

struct Entry {
    views: Snapshots,
    /// The time at which the snapshots were requested.
    requested_at: Instant,
    generation: u64,
}

impl SnapshotCache {
    /// Returns snapshots and their age. Cached snapshots are reused if they are recent and match `catalog`;
    /// otherwise `take_snapshots` is called.
    ///
    /// This function blocks and must be called within a Tokio runtime context.
    pub fn recent<E>(
        self: &Arc<Self>,
        catalog: &Arc<Catalog>,
        take_snapshots: impl FnOnce() -> Result<Vec<PositionedSnapshot>, E>,
    ) -> Result<(Snapshots, Duration), E> {
        let mut newest = self.newest.lock();
        let now = clock::now();
        let generation = self.generation.load(Ordering::Acquire);
        if let Some(entry) = &*newest
            && entry.generation == generation
            && now - entry.requested_at < AGE_MAX
            && entry.views.iter().all(|view| Arc::ptr_eq(view.rows.catalog(), catalog))
        {
            return Ok((entry.views.clone(), now - entry.requested_at));
        }

        *newest = None;
        let views = Arc::new(take_snapshots()?);
        *newest = Some(Entry { views: views.clone(), requested_at: now, generation });

        // Drop the snapshots as soon as they expire, because holding them forces writers to copy pages.
        let shared = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(AGE_MAX).await;
            tokio::task::spawn_blocking(move || {
                drop(shared.newest.lock().take_if(|entry| entry.requested_at == now))
            });
        });

        Ok((views, Duration::ZERO))
    }

    /// Invalidates the cached snapshots after a write that later queries must see.
    pub fn invalidate(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn snapshots_are_shared_until_invalidated() {
        let shared = Arc::new(SnapshotCache::default());
        let catalog = Arc::default();
        let recent = || shared.recent(&catalog, || Ok::<_, ()>(Vec::new())).unwrap().0;

        // Retry, because the thread may be descheduled for longer than the cache lifetime.
        assert!((0..10).any(|_| Arc::ptr_eq(&recent(), &recent())));

        let before = recent();
        shared.invalidate();
        assert!(!Arc::ptr_eq(&before, &recent()));
    }
}
