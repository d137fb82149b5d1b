//! Gives rules access to the system tables and to a transaction's partitions: one partition, several, or
//! the single store of a backtest.

use super::{
    buffers::with_key,
    decision_ids,
    inputs::Stores,
    retention, routing,
    stored_decision::{IdentifiedDecision, Layout, StoredDecision},
};
use crate::model::{DataSources, DecisionId, EventTable, Policy, SystemTables};
use smallvec::SmallVec;
use std::ops::Bound;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{TollgateBacklogEntries, TollgateLayouts, TollgateLists},
    interrupt::Checkpoint,
    partitions::{PartitionSet, restart_with},
    transaction::{AnyTx, MultiTx, Tx},
};
use tollgate_schema::{
    catalog::TableId, decision_tables::DecisionRow, ring::Ring, row::RowRef, types::Type, value::Value,
};
use tollgate_storage::{DeliveryError, KeyCheck, Store, deliver_copies, dynamic, key, replicated};

impl Policy {
    /// Prefetches the index slot for a new decision. IDs are random, so the insert would otherwise miss the
    /// cache.
    pub(crate) fn prefetch_decision(&self, store: &Store, id: &DecisionId) {
        store.prefetch_key(self.sources.records.decisions, routing::bytes_tag(id));
    }

    /// Stores a decision of this policy version in partition `home`, and records its ID.
    pub fn insert_decision(
        &self,
        partitions: &mut Partitions<'_, '_>,
        home: usize,
        id: &DecisionId,
        decision: &StoredDecision<'_>,
    ) -> Result<(), Abort> {
        self.insert_with_layout(partitions, home, id, decision, &self.layout)
    }

    /// Like [`Policy::insert_decision`], for a decision of any version.
    pub(super) fn insert_with_layout(
        &self,
        partitions: &mut Partitions<'_, '_>,
        home: usize,
        id: &DecisionId,
        decision: &StoredDecision<'_>,
        layout: &Layout,
    ) -> Result<(), Abort> {
        debug_assert_eq!(*decision.columns, *self.event.columns, "the event must match the layout");

        let is_new = decision_ids::record(self, partitions, home, id, decision)?;
        let check = if is_new { KeyCheck::MemoryOnly } else { KeyCheck::Full };
        let store = partitions.store_mut(home);
        layout.store(store, self.sources.system_tables.table_id(TollgateLayouts::ID))?;

        let now_us = decision.decided_us;
        let base_us = retention::base_us(self, decision);
        if base_us > decision.at_us && self.event.uses_caller_time() {
            super::orphans::mark(store, &self.sources.system_tables, &self.event.table_name, now_us)?;
        }

        Ok(dynamic::insert_columns(
            store,
            self.sources.records.decisions,
            now_us,
            check,
            |position, writer| {
                debug_assert_eq!(writer.column.name, ["ID", "AT", "TTL_BASE", "LAYOUT", "BODY"][position]);
                match position {
                    0 => writer.put_binary(|out| out.extend_from_slice(id)),
                    1 => writer.put_value(&Value::Timestamp(now_us)),
                    2 => writer.put_value(&Value::Timestamp(base_us)),
                    3 => writer.put_value(&Value::BigInt(layout.id)),
                    _ => writer.put_binary(|out| decision.write_body(out)),
                }
            },
        )?)
    }

    /// Returns the further ID of an event if `store` has such a decision of this policy, and otherwise
    /// `first`.
    pub(super) fn own_decision_id(&self, store: &Store, first: DecisionId) -> DecisionId {
        let further = self.shares_event_ids().then(|| self.further_decision_id(&first));
        further.filter(|id| self.decision_row(store, id).is_some()).unwrap_or(first)
    }

    /// Looks up a decision on an event of the policy's table.
    pub(crate) fn decision_row<'s>(&self, store: &'s Store, id: &DecisionId) -> Option<DecisionRow<'s>> {
        find_by_id(store, self.sources.records.decisions, id).map(DecisionRow)
    }
}

impl SystemTables {
    /// Looks up a decision on an event of any table.
    pub(crate) fn decision_row<'s>(&self, store: &'s Store, id: &DecisionId) -> Option<DecisionRow<'s>> {
        self.decisions().iter().find_map(|table| find_by_id(store, *table, id)).map(DecisionRow)
    }

    /// Looks up and decodes a decision on an event of any table.
    pub fn decision(&self, store: &Store, id: &DecisionId) -> Result<Option<StoredDecision<'static>>, Abort> {
        let Some(row) = self.decision_row(store, id) else { return Ok(None) };
        Ok(Some(StoredDecision::from_row(row, store)?.into_owned()))
    }
}

/// Looks up a row in a table whose primary key is a decision ID.
pub fn find_by_id<'s>(store: &'s Store, table: TableId, id: &[u8]) -> Option<RowRef<'s>> {
    let found = with_key(|key| {
        key::push_text(Some(id), key);
        store.find(table, key)
    });
    found.map(|row| store.row(table, row))
}

/// The partitions of a transaction. Accessing a partition that it does not hold restarts the transaction.
pub struct Partitions<'a, 's> {
    /// The stores of the `held` partitions, in ascending order.
    stores: &'a mut [&'s mut Store],
    held: PartitionSet,
    /// The hash ring, or `None` if there is a single store that holds all keys.
    ring: Option<&'a Ring>,
    tables: &'a SystemTables,
    pub now_us: i64,
    /// The as-of time in a [backlog](super::backlog).
    pub backlog_us: Option<i64>,
    checkpoint: Checkpoint<'a>,
}

impl<'a, 's> Partitions<'a, 's> {
    pub fn one(
        store: &'a mut [&'s mut Store; 1],
        sources: &'a DataSources,
        now_us: i64,
        checkpoint: Checkpoint<'a>,
    ) -> Self {
        Partitions {
            stores: store,
            held: PartitionSet::one(0),
            ring: None,
            tables: &sources.system_tables,
            now_us,
            backlog_us: None,
            checkpoint,
        }
    }

    pub fn all(tx: &'a mut MultiTx<'s>, sources: &'a DataSources) -> Self {
        Partitions {
            now_us: tx.now_us(),
            backlog_us: None,
            checkpoint: tx.checkpoint(),
            ring: Some(tx.ring()),
            held: tx.held(),
            stores: tx.held_stores(),
            tables: &sources.system_tables,
        }
    }

    /// Returns the partitions of either kind of transaction, at the time of its next decision.
    #[inline]
    pub(super) fn of(tx: &'a mut AnyTx<'_, 's>, sources: &'a DataSources) -> Self {
        let now_us = tx.decision_time_us();
        match tx {
            AnyTx::Single(tx) => {
                let checkpoint = tx.checkpoint();
                Partitions::one(tx.held_stores(), sources, now_us, checkpoint)
            }
            AnyTx::Multi(tx) => Partitions { now_us, ..Partitions::all(tx, sources) },
        }
    }

    /// Returns the time by which list and ledger entries start and expire.
    #[inline]
    pub(super) fn as_of_us(&self) -> i64 {
        self.backlog_us.unwrap_or(self.now_us)
    }

    /// Returns the number of partitions, for visiting each of them. Requires all partitions.
    pub fn count(&self) -> usize {
        self.require(self.every()).len()
    }

    pub(crate) fn ring(&self) -> Option<&'a Ring> {
        self.ring
    }

    /// Returns the set of all partitions, whether or not they are held.
    pub fn every(&self) -> PartitionSet {
        PartitionSet::all(self.ring.map_or(1, Ring::partitions))
    }

    /// Returns `partitions` if the transaction holds them, and otherwise restarts it.
    pub fn require(&self, partitions: PartitionSet) -> PartitionSet {
        if partitions.is_subset(self.held) { partitions } else { restart_with(partitions) }
    }

    #[inline]
    fn position(&self, partition: usize) -> usize {
        if self.ring.is_none() && partition == 0 {
            return 0;
        }

        let partition = partition as u16;
        self.held.position(partition).unwrap_or_else(|| restart_with(PartitionSet::one(partition)))
    }

    /// Applies the transaction's writes to the entity copies, so that its rules can read them.
    #[inline]
    pub(crate) fn deliver_copies(&mut self) -> Result<(), Abort> {
        if self.ring.is_none() {
            return Ok(());
        }

        match deliver_copies(self.stores) {
            Ok(()) => Ok(()),
            Err(DeliveryError::Missing(partitions)) => restart_with(partitions.into_iter().collect()),
            Err(DeliveryError::Write(error)) => Err(error.into()),
        }
    }

    /// Returns the index of the partition that owns a key.
    pub fn index_of(&self, key: &Value) -> usize {
        self.ring.and_then(|ring| ring.partition_of_value(key)).map_or(0, usize::from)
    }

    pub fn at(&mut self, partition: usize) -> Tx<'_> {
        self.tables.tx(self.stores[self.position(partition)], self.now_us)
    }

    pub(crate) fn for_key(&mut self, key: &Value) -> Tx<'_> {
        self.at(self.index_of(key))
    }

    #[inline]
    pub fn store(&self, partition: usize) -> &Store {
        self.stores[self.position(partition)]
    }

    #[inline]
    pub fn store_mut(&mut self, partition: usize) -> &mut Store {
        self.stores[self.position(partition)]
    }

    /// Returns the stores for evaluating an event in partition `home`. `all` must come from
    /// [`Partitions::held_stores`].
    #[inline]
    pub fn stores_for<'v>(&'v self, home: usize, all: &'v [&'v Store]) -> Stores<'v> {
        debug_assert_eq!(all.len(), self.stores.len(), "the stores are not those of the held partitions");
        Stores {
            home: all[self.position(home)],
            all: if self.ring.is_some() { all } else { &[] },
            now_us: self.now_us,
            as_of_us: self.as_of_us(),
            labels: None,
            checkpoint: self.checkpoint,
            window_limit: tollgate_cel::WINDOW_LIMIT,
        }
    }

    /// Returns the stores of all partitions.
    pub fn stores(&self) -> Vec<&Store> {
        self.require(self.every());
        self.held_stores().into_vec()
    }

    pub fn held_stores(&self) -> SmallVec<&Store, 8> {
        self.stores.iter().map(|store| &**store).collect()
    }

    /// Looks up a list entry by its encoded key, without requiring any further partition.
    pub(super) fn list_entry(&self, key: &[u8]) -> Option<RowRef<'_>> {
        let table = self.tables.table_id(TollgateLists::ID);
        self.stores[0].find(table, key).map(|id| self.stores[0].row(table, id))
    }

    /// Returns a held partition and its table of [backlog entries](super::backlog_entries).
    pub(super) fn backlog_entries(&self) -> (&Store, TableId) {
        (self.stores[0], self.tables.table_id(TollgateBacklogEntries::ID))
    }

    /// Applies `change`, which writes to the lists, in partition 0. Requires all partitions.
    pub(super) fn change_lists<T>(&mut self, change: impl FnOnce(&mut Tx<'_>) -> T) -> T {
        self.require(self.every());
        replicated::reclaim(self.stores, |stores| change(&mut self.tables.tx(stores[0], self.now_us)))
    }

    /// Runs `work` and rolls back its writes if it fails. The transaction continues either way.
    pub fn with_savepoint<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, Abort>,
    ) -> Result<T, Abort> {
        // A rollback must not undo the delivery of earlier writes.
        self.deliver_copies()?;

        let marks: Vec<_> = self.stores.iter().map(|store| store.mark()).collect();
        let outcome = work(self);
        if outcome.is_err() {
            replicated::roll_back(self.stores, marks);
        }

        outcome
    }
}

/// An encoded prefix of an index key.
pub struct IndexKey(Vec<u8>);

impl IndexKey {
    pub fn new(text: impl AsRef<[u8]>) -> IndexKey {
        IndexKey(Vec::with_capacity(64)).text(text)
    }

    pub fn text(mut self, text: impl AsRef<[u8]>) -> IndexKey {
        key::push_text(Some(text.as_ref()), &mut self.0);
        self
    }

    pub fn state(mut self, state: i8) -> IndexKey {
        key::push_integer(state.into(), Type::TinyInt, &mut self.0);
        self
    }

    /// Returns the row with this primary key.
    pub fn find(self, store: &Store, table: TableId) -> Option<RowRef<'_>> {
        store.find(table, &self.0).map(|row| store.row(table, row))
    }

    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    /// Returns all rows with this prefix.
    pub fn all(self, store: &Store, table: TableId, index: usize) -> impl Iterator<Item = RowRef<'_>> {
        store.index_range(table, index, Bound::Included(&self.0), Bound::Included(&self.0))
    }

    /// Returns the rows with this prefix whose next column, a TIMESTAMP or BIGINT, is greater than `after`.
    pub fn rows(
        mut self,
        store: &Store,
        table: TableId,
        index: usize,
        after: i64,
    ) -> impl Iterator<Item = RowRef<'_>> {
        // Both bounds share one buffer: the upper bound is the prefix without `after`.
        let length = self.0.len();
        key::push_integer(after, Type::BigInt, &mut self.0);
        store.index_range(table, index, Bound::Excluded(&self.0), Bound::Included(&self.0[..length]))
    }
}

/// Converts the ID column of a system table to a decision ID.
pub fn id_of(bytes: &[u8]) -> DecisionId {
    bytes.try_into().expect("an ID is 16 bytes long")
}

pub(crate) fn random_id(tx: &mut Tx<'_>) -> DecisionId {
    (u128::from(tx.random()) << 64 | u128::from(tx.random())).to_be_bytes()
}

/// Looks up a decision in one partition, and converts its event to the current column layout.
pub fn decision_in(
    event_table: &EventTable,
    sources: &DataSources,
    store: &Store,
    id: &DecisionId,
) -> Result<Option<IdentifiedDecision<'static>>, Abort> {
    let Some(mut decision) = sources.system_tables.decision(store, id)? else { return Ok(None) };
    decision.adapt_to(event_table);
    Ok(Some(IdentifiedDecision { id: *id, decision }))
}
