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
    /// The number of calls to [`SnapshotCache::forget`].
    generation: AtomicU64,
    /// Held by a query that snapshots one partition at a time. See [`limits::QUERY_TURN_WAIT_MAX_MS`].
    pub turn: Mutex<()>,
}

struct Entry {
    views: Snapshots,
    /// When they were asked for, and the generation then.
    asked: Instant,
    generation: u64,
}

impl SnapshotCache {
    /// Views under that catalogue with their age: the newest ones if they are young enough, else those that
    /// `freeze` gives. It blocks, and is called within tokio's runtime.
    pub fn recent<E>(
        self: &Arc<Self>,
        catalog: &Arc<Catalog>,
        freeze: impl FnOnce() -> Result<Vec<PositionedSnapshot>, E>,
    ) -> Result<(Snapshots, Duration), E> {
        let mut newest = self.newest.lock();
        let (now, generation) = (clock::now(), self.generation.load(Ordering::Acquire));
        if let Some(entry) = &*newest
            && entry.generation == generation
            && now - entry.asked < AGE_MAX
            && entry.views.iter().all(|view| Arc::ptr_eq(view.rows.catalog(), catalog))
        {
            return Ok((entry.views.clone(), now - entry.asked));
        }
        *newest = None;
        let views = Arc::new(freeze()?);
        *newest = Some(Entry { views: views.clone(), asked: now, generation });
        // Every page that is written while a view is held is copied, so none is kept beyond its use.
        let shared = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(AGE_MAX).await;
            tokio::task::spawn_blocking(move || {
                drop(shared.newest.lock().take_if(|entry| entry.asked == now))
            });
        });
        Ok((views, Duration::ZERO))
    }

    /// Nobody is given the views that there are now: something was written that he has to see.
    pub fn forget(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn queries_share_views_until_something_is_written() {
        let (shared, catalog) = (Arc::new(SnapshotCache::default()), Arc::default());
        let recent = || shared.recent(&catalog, || Ok::<_, ()>(Vec::new())).unwrap().0;
        // A thread may stand still for longer than views are shared, but not ten times in a row.
        assert!((0..10).any(|_| Arc::ptr_eq(&recent(), &recent())));
        let before = recent();
        shared.forget();
        assert!(!Arc::ptr_eq(&before, &recent()));
    }
}
