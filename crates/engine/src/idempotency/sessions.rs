//! *Sessions*: the rows of `TOLLGATE_SESSIONS`, in which release 0.1.0 stores replies.
//!
//! A session has its key in plaintext, and is in a partition that depends on the procedure. While there are
//! any, a call with a key therefore locks and searches all partitions. The leader converts them in the
//! background. Until a rolling upgrade is complete, it retains the newest and also writes new ones, because
//! a member of that release can still become the leader.

use super::{KeyHash, KeyState, KeyedCall, StoredReply, primary_key};
use crate::{call::PartitionId, limits, partition::Partition};
use std::ops::Bound;
use tollgate_procedures::{
    Kind,
    builtin::{
        SESSIONS, replies,
        tables::{TollgateRepliesRef, TollgateSessionsRef},
    },
};
use tollgate_registry::Registry;
use tollgate_schema::{record::decode_row, ring::Ring, row::RowBuf, types::Type, value::Value};
use tollgate_storage::{
    Store,
    dynamic::{self, DynamicError},
    key,
    tier::DiskError,
};

/// Position of the table's index on the timestamp column.
const BY_TIME: usize = 0;

fn identity(procedure: &str, key: &[u8]) -> Vec<u8> {
    [procedure.as_bytes(), &[0], key].concat()
}

/// Looks up a call with the idempotency key `key` in one partition.
pub(crate) fn find(store: &Store, call: &KeyedCall<'_>, key: &[u8]) -> KeyState {
    let Some(id) = store.find(SESSIONS, &primary_key(&identity(call.procedure, key))) else {
        return KeyState::Unused;
    };

    let session = TollgateSessionsRef::from(store.row(SESSIONS, id));
    if session.parameters() != call.parameters {
        return KeyState::Conflict;
    }

    KeyState::Reply(StoredReply(session.reply().to_vec()))
}

/// Stores the reply of a call whose key is unused.
pub(crate) fn store_reply(
    store: &mut Store,
    call: &KeyedCall<'_>,
    key: &[u8],
    reply: StoredReply,
    at_us: i64,
) -> Result<(), DynamicError> {
    let row = [
        Value::Varbinary(identity(call.procedure, key)),
        Value::Timestamp(at_us),
        Value::BigInt(call.parameters),
        Value::Varbinary(reply.0),
    ];
    dynamic::insert(store, SESSIONS, &row, at_us)
}

/// Deletes a bounded number of the sessions that were stored before `before_us`, oldest first.
pub(crate) fn expire(store: &mut Store, before_us: i64) {
    let mut bound = Vec::new();
    key::push_integer(before_us, Type::Timestamp, &mut bound);

    for session in oldest(store, Bound::Excluded(&bound), limits::SESSIONS_PER_TICK_MAX) {
        delete(store, &session);
    }
}

fn oldest(store: &Store, to: Bound<&[u8]>, rows_max: usize) -> Vec<RowBuf> {
    let rows = store.index_range(SESSIONS, BY_TIME, Bound::Unbounded, to);
    rows.take(rows_max).map(|row| row.to_buf()).collect()
}

fn delete(store: &mut Store, session: &RowBuf) {
    let is_found = dynamic::delete_row(store, SESSIONS, session.as_ref()).expect("the table has no views");
    assert!(is_found, "the index lists a missing session");
}

/// Converts a bounded number of the sessions that exceed their partition's limit, oldest first, in one
/// transaction on all partitions.
pub(crate) fn convert(partitions: &mut [&mut Partition], registry: &Registry, ring: &Ring) {
    let is_ready = |partition: &&mut Partition| {
        partition.is_serving() && partition.store().catalog().find(replies::PROTECTED).is_some()
    };
    if !partitions.iter().all(is_ready) {
        return;
    }

    let savepoints = Vec::from_iter(partitions.iter().map(|partition| partition.store().mark()));
    let outcome = DiskError::catch(|| convert_batch(partitions, registry, ring));

    // After a failed read, the sessions remain valid, and the next tick tries again.
    for (partition, savepoint) in partitions.iter_mut().zip(savepoints) {
        if outcome.is_err() {
            partition.store_mut().rollback_to(savepoint);
        } else if partition.store().mark() != savepoint {
            partition.record_transaction();
        }
        partition.forget_tables_in_use();
    }
}

fn convert_batch(partitions: &mut [&mut Partition], registry: &Registry, ring: &Ring) {
    let mut rows_left = limits::SESSIONS_PER_TICK_MAX;
    let mut bytes = 0;

    for source in 0..ring.partitions() {
        let partition = &partitions[usize::from(source)];
        let excess =
            partition.store().count(SESSIONS).saturating_sub(partition.sessions_max().unwrap_or(u64::MAX));

        for _ in 0..excess.min(rows_left as u64) {
            let store = partitions[usize::from(source)].store_mut();
            let session = oldest(store, Bound::Unbounded, 1).pop().expect("the partition has sessions");
            delete(store, &session);
            adopt(partitions, registry, ring, source, &session.as_ref().into());

            rows_left -= 1;
            bytes += session.tail.len();
            if bytes > limits::SESSION_BYTES_PER_TICK_MAX {
                return;
            }
        }
    }
}

/// Stores the reply of a session from the partition `source` under the hash of its key.
fn adopt(
    partitions: &mut [&mut Partition],
    registry: &Registry,
    ring: &Ring,
    source: PartitionId,
    session: &TollgateSessionsRef<'_>,
) {
    let mut parts = session.identity().splitn(2, |byte| *byte == 0);
    let procedure = &*String::from_utf8_lossy(parts.next().unwrap_or_default());
    let registered = registry.find(procedure).map(|id| registry.get(id));
    let is_directed = registered.is_some_and(|registered| registered.procedure.kind == Kind::Directed);
    let destination = is_directed.then_some(source);
    let key = parts.next().unwrap_or_default();

    // A session does not show whether its call named the procedure or a policy's path.
    let at_endpoint = registered.and_then(|registered| KeyHash::at_endpoint(registered, key));
    for plain in at_endpoint.into_iter().chain([KeyHash::plain(procedure, key, destination)]) {
        let hash = plain.protect(registry.token_key());
        let call = KeyedCall { procedure, hash, parameters: session.parameters(), destination };
        replace_reply(partitions[usize::from(hash.partition(ring))].store_mut(), &call, session);
    }
}

/// Stores the reply of a session for `call`. It replaces any row of the same call, which can be a decline
/// that a leader of release 0.1.0 has overruled.
fn replace_reply(store: &mut Store, call: &KeyedCall<'_>, session: &TollgateSessionsRef<'_>) {
    let hash = call.hash;
    let table = call.existing_table(store);
    let upsert = |store: &mut Store, row: &[Value]| {
        dynamic::upsert(store, table, row, &[], session.at()).expect("a session fits the table");
    };

    let mut stored = hash.stored();
    if let Some(id) = store.find(table, &primary_key(&stored)) {
        let row = store.row(table, id);
        let other = TollgateRepliesRef::from(row);

        // Lookups reach an overflow row only through the regular one, which must therefore expire last.
        if other.parameters() != call.stored_parameters() && other.at() >= session.at() {
            stored = hash.overflow(call.stored_parameters());
        } else if other.parameters() != call.stored_parameters() {
            let mut moved = decode_row(store.catalog().table(table), row);
            moved[0] = Value::Varbinary(hash.overflow(other.parameters()).to_vec());
            upsert(store, &moved);
        }
    }

    upsert(store, &call.row(stored, session.at(), false, session.reply().to_vec()));
    store.release_pins();
}
