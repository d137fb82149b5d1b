//! The registry that all threads of a server share. When the schema of the data changes, it is replaced by
//! one over the new tables; who has the one before may finish what he began.

use super::Registry;
use arc_swap::{ArcSwap, Guard};
use std::sync::{Arc, Mutex, PoisonError};
use tollgate_schema::catalog::Catalog;

/// The present registry, read without a lock.
pub struct SharedRegistry {
    current: ArcSwap<Registry>,
    /// Made before it is needed, by whoever is about to change the schema.
    next: Mutex<Option<Arc<Registry>>>,
}

impl SharedRegistry {
    /// The registry as it is now, for a moment: to be held no longer than a call takes to be handed over.
    #[inline]
    pub fn get(&self) -> Guard<Arc<Registry>> {
        self.current.load()
    }

    /// The same, for as long as one likes.
    pub fn get_owned(&self) -> Arc<Registry> {
        self.current.load_full()
    }

    /// The schema is about to change, and this will be the registry then.
    pub fn prepare(&self, next: Arc<Registry>) {
        *self.next.lock().unwrap_or_else(PoisonError::into_inner) = Some(next);
    }

    /// The rows go on under another catalogue. Whoever says so has all partitions, so that no call runs over
    /// some tables by the procedures of others.
    pub fn follow(&self, catalog: &Arc<Catalog>) {
        let known = self.get_owned();
        if Arc::ptr_eq(known.catalog(), catalog) {
            return;
        }
        let next = self.next.lock().unwrap_or_else(PoisonError::into_inner).take();
        let next = next.filter(|next| Arc::ptr_eq(next.catalog(), catalog));
        self.current.store(next.unwrap_or_else(|| Arc::new(known.over(catalog.clone()))));
    }
}

impl From<Arc<Registry>> for SharedRegistry {
    fn from(registry: Arc<Registry>) -> SharedRegistry {
        SharedRegistry { current: ArcSwap::new(registry), next: Mutex::default() }
    }
}

impl From<Registry> for SharedRegistry {
    fn from(registry: Registry) -> SharedRegistry {
        SharedRegistry::from(Arc::new(registry))
    }
}
