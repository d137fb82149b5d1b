//! Gives rules access to the system tables and to a transaction's partitions: one partition, all of them, or
//! the single store of a backtest.

use super::{
    buffers::with_key,
    inputs::Stores,
    stored_decision::{IdentifiedDecision, StoredDecision},
};
use crate::model::{DataSources, DecisionId, EventTable, SystemTables};
use std::ops::Bound;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{TollgateDecisions, TollgateDecisionsRef},
    interrupt::Checkpoint,
    transaction::{MultiTx, Tx},
};
use tollgate_schema::{catalog::TableId, ring::Ring, row::RowRef, types::Type, value::Value};
use tollgate_storage::{KeyTag, Store, dynamic, key};

impl SystemTables {
    /// Prefetches the index slot for a new decision. IDs are random, so the insert would otherwise miss the
    /// cache.
    pub(crate) fn prefetch_decision(&self, store: &Store, id: &DecisionId) {
        let tag = with_key(|key| {
            key::push_text(Some(id), key);
            KeyTag::of_encoded(key)
        });
        store.prefetch_key(self.table_id(TollgateDecisions::ID), tag);
    }

    /// Encodes a decision directly into its row. Inserting it through the generated row type would copy the
    /// encoded bytes twice.
    pub fn insert_decision(
        &self,
        store: &mut Store,
        id: &DecisionId,
        decision: &StoredDecision<'_>,
        expires_us: i64,
    ) -> Result<(), Abort> {
        let (table, now_us) = (self.table_id(TollgateDecisions::ID), decision.decided_us);
        Ok(dynamic::insert_columns(store, table, now_us, |position, writer| {
            debug_assert_eq!(writer.column.name, ["ID", "AT", "EXPIRES", "DECISION"][position.min(3)]);
            match position {
                0 => writer.put_binary(|out| out.extend_from_slice(id)),
                1 => writer.put_value(&Value::Timestamp(now_us)),
                2 => writer.put_value(&Value::Timestamp(expires_us)),
                3 => writer.put_binary(|out| decision.write(out)),
                _ => writer.put_default(now_us),
            }
        })?)
    }

    pub(crate) fn has_decision(&self, store: &Store, id: &DecisionId) -> bool {
        with_key(|key| {
            key::push_text(Some(id), key);
            store.find(self.table_id(TollgateDecisions::ID), key).is_some()
        })
    }

    pub fn decision(&self, store: &Store, id: &DecisionId) -> Result<Option<StoredDecision<'static>>, Abort> {
        let table = self.table_id(TollgateDecisions::ID);
        let Some(row) = IndexKey::of(id).find(store, table) else { return Ok(None) };
        Ok(Some(StoredDecision::read(TollgateDecisionsRef::from(row).decision())?.into_owned()))
    }
}

/// The partitions of a transaction.
pub struct Partitions<'a, 's> {
    stores: &'a mut [&'s mut Store],
    /// The hash ring, or `None` if there is a single store that holds all keys.
    ring: Option<&'a Ring>,
    tables: &'a SystemTables,
    pub now_us: i64,
    checkpoint: Checkpoint<'a>,
}

impl<'a, 's> Partitions<'a, 's> {
    pub fn one(
        store: &'a mut [&'s mut Store; 1],
        sources: &'a DataSources,
        now_us: i64,
        checkpoint: Checkpoint<'a>,
    ) -> Self {
        Partitions { stores: store, ring: None, tables: &sources.system_tables, now_us, checkpoint }
    }

    pub fn all(tx: &'a mut MultiTx<'s>, sources: &'a DataSources) -> Self {
        Partitions {
            now_us: tx.now_us(),
            checkpoint: tx.checkpoint(),
            ring: Some(tx.ring()),
            stores: tx.stores(),
            tables: &sources.system_tables,
        }
    }

    pub fn count(&self) -> usize {
        self.stores.len()
    }

    /// Returns the index of the partition that owns a key.
    pub fn index_of(&self, key: &Value) -> usize {
        self.ring.and_then(|ring| ring.partition_of_value(key)).map_or(0, usize::from)
    }

    pub fn at(&mut self, partition: usize) -> Tx<'_> {
        self.tables.tx(self.stores[partition], self.now_us)
    }

    pub(crate) fn of(&mut self, key: &Value) -> Tx<'_> {
        self.at(self.index_of(key))
    }

    pub fn store(&self, partition: usize) -> &Store {
        self.stores[partition]
    }

    pub fn store_mut(&mut self, partition: usize) -> &mut Store {
        self.stores[partition]
    }

    /// Returns the stores for evaluating an event in partition `home`. `all` must come from
    /// [`Partitions::stores`].
    pub fn stores_for<'v>(&'v self, home: usize, all: &'v [&'v Store]) -> Stores<'v> {
        Stores { home: all[home], all, now_us: self.now_us, checkpoint: self.checkpoint }
    }

    pub fn stores(&self) -> Vec<&Store> {
        self.stores.iter().map(|store| &**store).collect()
    }

    /// Runs `work` and rolls back its writes if it fails. The transaction continues either way.
    pub fn with_savepoint<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, Abort>,
    ) -> Result<T, Abort> {
        let marks: Vec<_> = self.stores.iter().map(|store| store.mark()).collect();
        let outcome = work(self);
        if outcome.is_err() {
            self.stores.iter_mut().zip(marks).for_each(|(store, mark)| store.rollback_to(mark));
        }
        outcome
    }
}

/// An encoded prefix of an index key.
pub struct IndexKey(Vec<u8>);

impl IndexKey {
    pub fn of(text: impl AsRef<[u8]>) -> IndexKey {
        IndexKey(Vec::with_capacity(64)).text(text)
    }

    pub(crate) fn text(mut self, text: impl AsRef<[u8]>) -> IndexKey {
        key::push_text(Some(text.as_ref()), &mut self.0);
        self
    }

    pub fn state(mut self, state: i8) -> IndexKey {
        key::push_integer(state.into(), Type::TinyInt, &mut self.0);
        self
    }

    /// Returns the row with this primary key.
    pub(crate) fn find(self, store: &Store, table: TableId) -> Option<RowRef<'_>> {
        store.find(table, &self.0).map(|row| store.row(table, row))
    }

    /// Returns the rows with this prefix whose next column, a TIMESTAMP or BIGINT, is greater than `after`.
    pub fn rows(
        mut self,
        store: &Store,
        table: TableId,
        index: usize,
        after: i64,
    ) -> impl Iterator<Item = RowRef<'_>> {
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
