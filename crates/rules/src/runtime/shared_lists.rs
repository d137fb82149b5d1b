//! Stores the lists once per node.
//!
//! The entries are ordinary rows of partition 0. On the leader, the other partitions look them up in an
//! immutable version of that table. Only a transaction that holds all partitions writes to a list, and it
//! replaces that version, so lookups need no lock. Followers run no rules and have only the rows.
//!
//! Earlier releases read a copy in every partition. Writes maintain those copies until [`stop_copying`]
//! records that no such release can become the leader.

use crate::model::SystemTables;
use std::ops::Bound::Unbounded;
use tollgate_procedures::{
    abort::Abort,
    builtin::{
        FIRST_TABLES,
        tables::{ReadTables, Tables, TollgateCounters, TollgateLists},
    },
    partitions::{PartitionSet, restart_with},
    system_call::system_call,
    transaction::{MultiTx, Tx},
};
use tollgate_schema::{catalog::TableId, row::RowRef};
use tollgate_storage::{Store, dynamic};

/// The counter in partition 0 that exists once the copies are obsolete.
const SHARED: &str = "shared lists";

system_call! {
    /// Stops maintaining the copies and deletes some of their rows. Returns `false` if there were none.
    ListCopiesDrop("@ListCopiesDrop") -> bool {
        rows_max: u32,
    }
}

/// Makes the current lists visible in every partition. `stores` must hold all partitions. Call this after
/// writing to a list and after rolling back such a write.
pub fn publish(stores: &mut [&mut Store]) {
    if let [first, others @ ..] = stores
        && let Some(table) = first.catalog().find("TOLLGATE_LISTS")
    {
        first.share(table, others);
    }
}

/// Looks up an entry by its encoded key, from any partition. Restarts the transaction with all partitions if
/// the lists have not been published in this leader epoch.
#[inline]
pub(super) fn find<'s>(store: &'s Store, table: TableId, key: &[u8]) -> Option<RowRef<'s>> {
    match (store.shared_rows(), store.placement()) {
        (Some(rows), _) => rows.get(key),
        (None, Some((ring, 1..))) => restart_with(PartitionSet::all(ring.partitions())),
        (None, _) => store.find(table, key).map(|id| store.row(table, id)),
    }
}

/// Returns the number of leading partitions that a change must be written to. `first` is partition 0.
pub fn copies(first: &Store, partitions: usize) -> usize {
    if is_shared(first) { 1 } else { partitions }
}

fn is_shared(first: &Store) -> bool {
    ReadTables::new(first, &FIRST_TABLES).tollgate_counters().get(SHARED).is_some()
}

/// Limits all further writes to partition 0, which is `first`. Requires cluster version 4.
pub fn stop_copying(first: &mut Store) -> Result<(), Abort> {
    if !is_shared(first) {
        let row = TollgateCounters { name: SHARED, next_number: 1 };
        Tx::new(first, &FIRST_TABLES, 0, 0).tollgate_counters().insert(row)?;
    }
    Ok(())
}

pub(super) fn drop_copies(tx: &mut MultiTx<'_>, call: ListCopiesDrop) -> Result<bool, Abort> {
    let stores = tx.stores();
    stop_copying(stores[0])?;
    let table = SystemTables::new(stores[0].catalog()).table_id(TollgateLists::ID);
    let Some(store) = stores[1..].iter_mut().find(|store| store.count(table) > 0) else { return Ok(false) };
    let rows = store.index_range(table, 0, Unbounded, Unbounded).take(call.rows_max as usize);
    for row in Vec::from_iter(rows.map(|row| row.to_buf())) {
        dynamic::delete_row(store, table, row.as_ref())?;
    }
    Ok(true)
}
