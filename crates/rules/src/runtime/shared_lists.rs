//! Stores the lists once per node.
//!
//! The entries are ordinary rows of partition 0. On the leader, the other partitions look them up in an
//! immutable version of that table. Only a transaction that holds all partitions writes to a list, and it
//! replaces that version, so lookups need no lock. Followers run no rules and have only the rows.

use tollgate_procedures::partitions::{PartitionSet, restart_with};
use tollgate_schema::{catalog::TableId, row::RowRef};
use tollgate_storage::Store;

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
/// the lists have not been published in this leader epoch, or were released after most entries had expired.
#[inline]
pub(super) fn find<'s>(store: &'s Store, table: TableId, key: &[u8]) -> Option<RowRef<'s>> {
    match (store.shared_rows(), store.placement()) {
        (Some(rows), _) => rows.get(key),
        // Only partition 0 has the rows. Elsewhere, a local lookup would miss every entry.
        (None, Some((ring, 1..))) => restart_with(PartitionSet::all(ring.partitions())),
        (None, _) => store.find(table, key).map(|id| store.row(table, id)),
    }
}
