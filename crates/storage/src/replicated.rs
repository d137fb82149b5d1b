//! Stores replicated tables, with their indexes and views, once per node.
//!
//! Partition 0, the *owner*, holds the rows, so they are logged, snapshotted and rolled back once. On the
//! leader, it moves these tables behind a reference count that every store holds, and all of them read the
//! same memory without a lock. Followers run no transactions and share nothing.
//!
//! Only a transaction that holds all partitions writes to a replicated table. It [reclaims](reclaim) the
//! tables by dropping the other references, writes in place and shares them again. No row is copied.

use crate::{
    Savepoint, Store,
    catalog_change::StoredTable,
    table::{Body, Table},
    totals::TableTotals,
    view::View,
};
use std::sync::Arc;
use tollgate_schema::catalog::TableId;

/// The replicated tables and views, indexed by table ID.
#[derive(Clone, Debug)]
struct SharedTables(Vec<Option<Box<StoredTable>>>);

/// A store's access to the replicated tables.
#[derive(Debug, Default)]
pub(crate) struct Sharing {
    /// While this is set, the store's own entries for the replicated tables are empty.
    tables: Option<Arc<SharedTables>>,
    /// Whether `tables` belongs to another store.
    is_borrowed: bool,
    /// See [`Store::replicated_version`].
    version: u64,
}

/// Makes the replicated tables of the first store readable in all others. Does nothing unless `stores` holds
/// all partitions, in order.
pub fn share(stores: &mut [&mut Store]) {
    if !holds_all(stores) {
        return;
    }

    let current = |store: &Store| store.sharing.tables.as_ref().map(Arc::as_ptr);
    if current(stores[0]).is_some() && stores.iter().all(|store| current(store) == current(stores[0])) {
        return;
    }

    unshare_all(stores);
    let tables = Arc::new(stores[0].take_replicated());
    for (position, store) in stores.iter_mut().enumerate() {
        store.sharing.tables = Some(tables.clone());
        store.sharing.is_borrowed = position > 0;
    }
}

/// Runs `work` while the first store can write to the replicated tables, and the others cannot read them.
/// Calls must not be nested. If `work` unwinds, call [`roll_back`].
///
/// Unless `stores` holds all partitions, the tables stay shared and writes to them are rejected.
pub fn reclaim<'s, T>(stores: &mut [&'s mut Store], work: impl FnOnce(&mut [&'s mut Store]) -> T) -> T {
    if holds_all(stores) {
        unshare_all(stores);
    }

    let outcome = work(stores);
    share(stores);
    outcome
}

/// Runs `work`, which writes to `table`, inside [`reclaim`] if that table is replicated.
#[inline]
pub fn reclaim_for<'s, T>(
    table: TableId,
    stores: &mut [&'s mut Store],
    work: impl FnOnce(&mut [&'s mut Store]) -> T,
) -> T {
    if stores[0].tables[usize::from(table)].is_replicated { reclaim(stores, work) } else { work(stores) }
}

/// Rolls each store back to its savepoint, including any writes to replicated tables.
pub fn roll_back(stores: &mut [&mut Store], savepoints: impl IntoIterator<Item = Savepoint>) {
    reclaim(stores, |stores| {
        for (store, savepoint) in stores.iter_mut().zip(savepoints) {
            store.rollback_to(savepoint);
        }
    });
}

/// Returns whether `stores` holds all partitions of a database that has several.
fn holds_all(stores: &[&mut Store]) -> bool {
    stores.len() > 1
        && stores[0].placement().is_none_or(|(ring, _)| usize::from(ring.partitions()) == stores.len())
}

fn unshare_all(stores: &mut [&mut Store]) {
    // The owner comes last, so that it holds the only reference.
    for store in stores.iter_mut().rev() {
        store.unshare();
    }
}

impl Store {
    /// Returns whether the store has the current rows of the replicated tables. If not, call [`share`].
    #[inline]
    pub fn can_read_replicated(&self) -> bool {
        self.is_sharing() || self.placement().is_none_or(|(ring, _)| ring.partitions() == 1)
    }

    /// Returns a number that changes whenever this store writes to a replicated table.
    pub fn replicated_version(&self) -> u64 {
        self.sharing.version
    }

    /// Stops sharing the replicated tables. Any store but the owner sees them as empty afterward.
    ///
    /// The owner must not change tables that other stores are reading. If any still has a reference, the
    /// owner continues with a copy, which shares the row pages but duplicates the indexes.
    pub fn unshare(&mut self) {
        let Some(shared) = self.sharing.tables.take() else { return };
        if std::mem::take(&mut self.sharing.is_borrowed) {
            return;
        }

        for (id, stored) in Arc::unwrap_or_clone(shared).0.into_iter().enumerate() {
            if let Some(stored) = stored {
                self.tables[id] = stored.table;
                self.views[id] = stored.view;
            }
        }
    }

    #[inline]
    pub(crate) fn is_sharing(&self) -> bool {
        self.sharing.tables.is_some()
    }

    /// Returns whether the store reads the replicated tables of another store.
    pub(crate) fn is_borrowing(&self) -> bool {
        self.sharing.is_borrowed
    }

    /// Returns whether the store is the one that holds the replicated rows.
    pub fn owns_replicated(&self) -> bool {
        !self.is_borrowing() && self.placement().is_none_or(|(_, partition)| partition == 0)
    }

    pub(crate) fn count_replicated_write(&mut self) {
        self.sharing.version += 1;
    }

    /// Returns a table or view if it is replicated and currently shared.
    #[inline]
    pub(crate) fn shared_table(&self, id: TableId) -> Option<&StoredTable> {
        self.sharing.tables.as_ref()?.0.get(usize::from(id))?.as_deref()
    }

    /// Returns the data that the store is responsible for, which excludes what it borrows.
    pub(crate) fn owned(&self, id: TableId) -> (&Table, Option<&View>) {
        match self.shared_table(id).filter(|_| !self.is_borrowing()) {
            Some(stored) => (&stored.table, stored.view.as_ref()),
            None => (&self.tables[usize::from(id)], self.views[usize::from(id)].as_ref()),
        }
    }

    /// Moves the replicated tables out, and leaves empty ones.
    fn take_replicated(&mut self) -> SharedTables {
        let entries = (0..).zip(&mut self.tables).zip(&mut self.views).map(|((id, table), view)| {
            if !table.is_replicated {
                return None;
            }

            // A disk read pins rows until its transaction ends, which no single partition could observe.
            assert!(table.disk.is_none(), "replicated table {id} has rows on disk");
            // `Store::release_memory` cannot reach a shared table.
            table.release_pages();
            if let Some(view) = view {
                view.release_pages();
            }

            let empty = Table::new(&self.catalog, id, &self.shapes[usize::from(id)]);
            Some(Box::new(StoredTable { table: std::mem::replace(table, empty), view: view.take() }))
        });

        SharedTables(entries.collect())
    }
}

/// Copies a replicated table or view. Row IDs are preserved, because undo records refer to them.
impl Clone for StoredTable {
    fn clone(&self) -> StoredTable {
        let Table { body, indexes, is_indexed, is_replicated, views, generation, .. } = &self.table;
        let body = match body {
            Body::Rows(rows) => Body::Rows(rows.clone()),
            Body::View => Body::View,
            _ => unreachable!("history tables and streams are never replicated"),
        };

        let table = Table {
            body,
            indexes: indexes.clone(),
            is_indexed: *is_indexed,
            is_replicated: *is_replicated,
            views: views.clone(),
            totals: TableTotals::default(),
            disk: None,
            generation: generation.clone(),
            flushed: None,
        };
        StoredTable { table, view: self.view.clone() }
    }
}
