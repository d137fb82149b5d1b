//! The registry shared by all server threads.
//!
//! A schema change swaps it atomically. Threads that hold the previous registry can finish their work with
//! it.

use super::Registry;
use crate::stored_models;
use arc_swap::{ArcSwap, Guard};
use std::sync::{Arc, Mutex, PoisonError};
use tollgate_storage::Store;

/// A handle to the current registry, with lock-free reads.
pub struct SharedRegistry {
    current: ArcSwap<Registry>,
    /// The registry that was built in advance for a pending schema change.
    next: Mutex<Option<Arc<Registry>>>,
}

impl SharedRegistry {
    /// Borrows the current registry. Hold the guard only briefly, such as while dispatching a call.
    #[inline]
    pub fn get(&self) -> Guard<Arc<Registry>> {
        self.current.load()
    }

    /// Returns a reference to the current registry that can be held indefinitely.
    pub fn get_owned(&self) -> Arc<Registry> {
        self.current.load_full()
    }

    /// Stores the registry to install when the pending schema change commits.
    pub fn prepare(&self, next: Arc<Registry>) {
        *self.next.lock().unwrap_or_else(PoisonError::into_inner) = Some(next);
    }

    /// Installs the registry for the catalog of `store`, which must be partition 0. The caller must hold all
    /// partitions, so that no call runs against a catalog that its procedure is not bound to.
    pub fn switch_catalog(&self, store: &Store) {
        let current = self.get_owned();
        let catalog = store.catalog();
        if Arc::ptr_eq(current.catalog(), catalog) {
            return;
        }

        let next = self.next.lock().unwrap_or_else(PoisonError::into_inner).take();
        let next = next.filter(|next| Arc::ptr_eq(next.catalog(), catalog));
        self.current.store(next.unwrap_or_else(|| {
            let _models = stored_models::load(store);
            Arc::new(current.bind(catalog.clone()))
        }));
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
