//! Decision ID tables, which find a decision by ID without searching every partition.
//!
//! Each row is stored in the partition of its ID, and names the partition of the decision by a ring token.
//! The token is NULL if the ID has been used in several places. A row may outlive its decision, but never
//! expires before it. An ID that a complete table lacks is therefore new, and needs no other probe.

use super::{
    backfill, retention,
    stored_decision::StoredDecision,
    system_tables::{Partitions, find_by_id},
};
use crate::model::{DecisionId, Policy, SystemTables};
use tollgate_procedures::{Footprint, PartitionSet, abort::Abort, transaction::MultiTx};
use tollgate_schema::{
    record::column_value,
    ring::{Ring, slot_token},
    value::Value,
};
use tollgate_storage::{
    WriteError,
    dynamic::{self, DynamicError},
};

/// The column from which a row's TTL counts.
const AT: usize = 1;
/// The column that holds the token.
const HOME: usize = 2;

/// Returns the footprint for locating decisions, or `None` if that takes all partitions.
pub fn footprint(
    policy: &Policy,
    ring: &Ring,
    ids: impl IntoIterator<Item = DecisionId>,
) -> Option<Footprint> {
    // Without an ID table, any partition may hold the decisions.
    policy.trigger.routing.decision_ids?;

    let mut footprint = Footprint::default();
    for id in ids {
        footprint.add_bytes(ring, &id);
    }
    Some(footprint)
}

/// Returns the partitions that may hold a decision with this ID.
pub fn locate(policy: &Policy, partitions: &Partitions<'_, '_>, id: &DecisionId) -> PartitionSet {
    let Some((table, ring)) = policy.trigger.routing.decision_ids.zip(partitions.ring()) else {
        return partitions.every();
    };

    let store = partitions.store(ring.partition_of_bytes(id).into());

    // Until the backfill finishes, a missing row does not prove that the ID is unused (invariant 35).
    if backfill::is_pending(&policy.sources, store, table) {
        return partitions.every();
    }

    let Some(row) = find_by_id(store, table, id) else { return PartitionSet::EMPTY };
    let token = column_value(store.catalog().table(table), row, HOME).as_integer();
    token.map_or(partitions.every(), |token| PartitionSet::one(ring.partition_of_token(token as i32)))
}

/// Records that partition `home` holds a decision, if its event table has an ID table. This is idempotent.
/// Returns whether that table proves the ID to be new.
pub(super) fn record(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    home: usize,
    id: &DecisionId,
    decision: &StoredDecision<'_>,
) -> Result<bool, Abort> {
    let Some((table, ring)) = policy.trigger.routing.decision_ids.zip(partitions.ring()) else {
        return Ok(false);
    };

    // A token that does not lead to `home` would hide the decision. NULL makes lookups search everywhere.
    let token = slot_token(&decision.event[policy.event.home])
        .filter(|token| usize::from(ring.partition_of_token(*token)) == home)
        .map(i64::from);

    // The base time of a backdated event depends on the TTL at the time, but never exceeds this.
    let at_us = decision.decided_us.max(retention::base_us(policy, decision));
    let now_us = partitions.now_us;
    let store = partitions.store_mut(ring.partition_of_bytes(id).into());
    let mut row =
        [Value::Varbinary(id.to_vec()), Value::Timestamp(at_us), token.map_or(Value::Null, Value::BigInt)];

    // Almost every ID is new, so the insert doubles as the lookup.
    match dynamic::insert(store, table, &row, now_us) {
        Err(DynamicError::Write(WriteError::Duplicate { .. })) => {}
        Err(error) => return Err(error.into()),
        Ok(()) => return Ok(!backfill::is_pending(&policy.sources, store, table)),
    }

    let existing = dynamic::find(store, table, &row[..1])?.expect("the insert found a duplicate");
    if let Value::Timestamp(existing_us) = existing[AT] {
        row[AT] = Value::Timestamp(at_us.max(existing_us));
    }

    // The ID is used in several places, so lookups must search every partition.
    if existing[HOME] != row[HOME] {
        row[HOME] = Value::Null;
    }

    dynamic::upsert(store, table, &row, &[], now_us)?;
    Ok(false)
}

/// Removes the ID of an erased decision, unless another partition has a decision with the same ID.
pub fn forget(tx: &mut MultiTx<'_>, tables: &SystemTables, id: &DecisionId) -> Result<(), Abort> {
    let partition = usize::from(tx.ring().partition_of_bytes(id));
    let stores = tx.stores();
    let catalog = stores[partition].catalog().clone();
    for (table, _) in
        (0..).zip(&catalog.tables).filter(|(_, definition)| definition.decision_ids_source().is_some())
    {
        if find_by_id(stores[partition], table, id).is_some()
            && !stores.iter().any(|store| tables.decision_row(store, id).is_some())
        {
            dynamic::delete(stores[partition], table, &[Value::Varbinary(id.to_vec())])?;
        }
    }

    Ok(())
}
