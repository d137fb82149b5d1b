//! Idempotency keys: a call with a key runs once, and a retry gets the stored reply.
//!
//! The reply is stored as a *session*, a row of `TOLLGATE_SESSIONS`. The call's own transaction writes the
//! row, so it commits atomically with the call's effects. The row is in the partition that ran the call.
//! Multi-partition calls use partition 0 or, for a policy, the event's partition.
//!
//! An aborted call stores no reply and can be retried. Sessions are deleted oldest first, when they expire or
//! exceed the row limit.

use ring::digest::{self, SHA256};
use std::ops::Bound;
use tollgate_procedures::builtin::SESSIONS;
use tollgate_schema::{codec::frame, record::column_value, row::RowRef, types::Type, value::Value};
use tollgate_storage::{
    Store,
    dynamic::{self, DynamicError},
    key,
};

/// The error message for a key that is reused with different parameters.
pub const REUSED: &str = "the idempotency key was already used with different parameters";

/// The columns of `TOLLGATE_SESSIONS`.
const IDENTITY: usize = 0;
const PARAMETERS: usize = 2;
const REPLY: usize = 3;
/// Position of the table's index on the timestamp column.
const BY_TIME: usize = 0;

/// The result of looking up an idempotency key.
#[derive(Debug, PartialEq, Eq)]
pub enum KeyState {
    /// The key has not been used.
    Unused,
    /// The key was used with the same parameters and produced this reply.
    Reply(StoredReply),
    /// The key was used with different parameters.
    Conflict,
}

/// A response frame without its length, version and handle.
#[derive(Debug, PartialEq, Eq)]
pub struct StoredReply(Vec<u8>);

impl StoredReply {
    /// Size of the frame prefix that is not stored: length, version and handle.
    const PREFIX_BYTES: usize = 4 + 1 + 8;

    /// Appends the reply to `out` as a complete frame with the given handle.
    pub fn write(&self, out: &mut Vec<u8>, handle: i64) {
        let start = frame::begin(out);
        out.push(0);
        out.extend_from_slice(&handle.to_be_bytes());
        out.extend_from_slice(&self.0);
        frame::end(out, start);
    }
}

/// Builds a session's identity from the procedure name and the idempotency key.
fn identity(procedure: &str, key: &[u8]) -> Vec<u8> {
    [procedure.as_bytes(), &[0], key].concat()
}

/// Hashes a parameter set. The result is non-negative, so it never equals the NULL sentinel.
fn digest(parameters: &[u8]) -> i64 {
    let digest = digest::digest(&SHA256, parameters);
    let first = digest.as_ref().first_chunk().expect("a digest has 32 bytes");
    i64::from_be_bytes(*first) & i64::MAX
}

/// Looks up the idempotency key of a call.
pub fn find(store: &Store, procedure: &str, key: &[u8], parameters: &[u8]) -> KeyState {
    let Some(id) = store.find(SESSIONS, &primary_key(&identity(procedure, key))) else {
        return KeyState::Unused;
    };

    let def = store.catalog().table(SESSIONS);
    let row = store.row(SESSIONS, id);
    if column_value(def, row, PARAMETERS) != Value::BigInt(digest(parameters)) {
        return KeyState::Conflict;
    }

    let Value::Varbinary(reply) = column_value(def, row, REPLY) else { unreachable!("REPLY is NOT NULL") };
    KeyState::Reply(StoredReply(reply))
}

/// A successful call whose reply is to be stored.
#[derive(Clone, Copy, Debug)]
pub struct CommittedCall<'a> {
    pub procedure: &'a str,
    pub key: &'a [u8],
    pub parameters: &'a [u8],
    pub timestamp_us: i64,
}

/// Stores the complete response frame of a call with an unused key. If the table already has `rows_max`
/// sessions, the oldest is evicted.
///
/// # Errors
///
/// Fails if the row cannot be inserted, for example because the reply is too large.
pub fn store_reply(
    store: &mut Store,
    call: CommittedCall<'_>,
    reply: &[u8],
    rows_max: u64,
) -> Result<(), DynamicError> {
    if store.count(SESSIONS) >= rows_max.max(1) {
        delete_before(store, None, 1)?;
    }

    let row = [
        Value::Varbinary(identity(call.procedure, call.key)),
        Value::Timestamp(call.timestamp_us),
        Value::BigInt(digest(call.parameters)),
        Value::Varbinary(reply[StoredReply::PREFIX_BYTES..].to_vec()),
    ];
    dynamic::insert(store, SESSIONS, &row, call.timestamp_us)
}

/// Deletes up to `rows_max` sessions stored before `before_us`, oldest first. Returns the number deleted.
pub fn expire(store: &mut Store, before_us: i64, rows_max: usize) -> usize {
    delete_before(store, Some(before_us), rows_max).expect("the sessions table has no views that could fail")
}

fn delete_before(store: &mut Store, before_us: Option<i64>, rows_max: usize) -> Result<usize, DynamicError> {
    let mut bound = Vec::new();
    let to = match before_us {
        None => Bound::Unbounded,
        Some(time_us) => {
            key::push_integer(time_us, Type::Timestamp, &mut bound);
            Bound::Excluded(bound.as_slice())
        }
    };

    // Collect the keys first, because deleting changes the index that is being scanned.
    let oldest = store.index_range(SESSIONS, BY_TIME, Bound::Unbounded, to).take(rows_max);
    let identities: Vec<Vec<u8>> = oldest.map(|row| primary_key(identity_of(row))).collect();
    for identity in &identities {
        let id = store.find(SESSIONS, identity).expect("indexed rows exist");
        store.delete(SESSIONS, id)?;
    }

    Ok(identities.len())
}

fn identity_of(row: RowRef<'_>) -> &[u8] {
    // The identity is the row's first variable-length value.
    row.tail_value(IDENTITY).expect("an identity is not NULL")
}

fn primary_key(identity: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(identity.len() + 4);
    key::push_text(Some(identity), &mut encoded);
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use std::{collections::BTreeMap, sync::Arc};
    use tollgate_schema::codec::response::{self, Tables};

    fn frame_of(handle: i64, variant: u8) -> Vec<u8> {
        let mut out = Vec::new();
        response::write_failure(&mut out, handle, tollgate_schema::codec::status::Status::UserAbort, "x");
        let mut frame = Vec::new();
        response::write_success(&mut frame, handle, Tables { count: 0, bytes: &[] });
        if variant == 0 { out } else { frame }
    }

    type Identity = (String, Vec<u8>);

    /// The expected timestamp, parameters and reply variant for each procedure and key.
    #[derive(Default)]
    struct Model(BTreeMap<Identity, (i64, Vec<u8>, u8)>);

    impl Model {
        fn oldest(&self) -> Option<Identity> {
            self.0.iter().min_by_key(|(_, (at, _, _))| *at).map(|(identity, _)| identity.clone())
        }
    }

    /// Compares random calls, expiry and rollbacks with a map-based model.
    #[test]
    fn sessions_match_bounded_map_model() {
        for seed in 0..20 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let mut store = Store::new(Arc::new(tollgate_procedures::builtin::catalog()));
            let mut model = Model::default();
            let mut now_us = 1_000_000;
            let mut repeated = 0;

            for _ in 0..2000 {
                now_us += rng.random_range(1..1000);
                if rng.random_ratio(1, 10) {
                    let before_us = now_us - rng.random_range(0..40_000);
                    let rows_max = rng.random_range(0..20);
                    let deleted = expire(&mut store, before_us, rows_max);
                    let mut expected = 0;
                    while expected < rows_max
                        && let Some(oldest) = model.oldest().filter(|oldest| model.0[oldest].0 < before_us)
                    {
                        model.0.remove(&oldest);
                        expected += 1;
                    }

                    assert_eq!(deleted, expected);
                }

                let procedure = ["Pay", "Refund", ""][rng.random_range(0..3)];
                let key: Vec<u8> = vec![rng.random_range(0..3); rng.random_range(0..8)];
                let parameters = vec![rng.random_range(0..2); 3];
                let identity = (procedure.to_string(), key.clone());
                let state = find(&store, procedure, &key, &parameters);

                match model.0.get(&identity) {
                    None => assert_eq!(state, KeyState::Unused),
                    Some((_, stored, _)) if *stored != parameters => assert_eq!(state, KeyState::Conflict),
                    Some((_, _, variant)) => {
                        let KeyState::Reply(reply) = state else { panic!("{state:?}") };
                        let mut frame = Vec::new();
                        reply.write(&mut frame, -7);
                        assert_eq!(frame, frame_of(-7, *variant));
                        repeated += 1;
                    }
                }

                if model.0.contains_key(&identity) {
                    continue;
                }

                let variant = rng.random_range(0..2);
                let call =
                    CommittedCall { procedure, key: &key, parameters: &parameters, timestamp_us: now_us };
                let mark = store.mark();
                store_reply(&mut store, call, &frame_of(3, variant), 30).unwrap();

                if rng.random_ratio(1, 4) {
                    store.rollback_to(mark);
                    continue;
                }
                if model.0.len() == 30 {
                    let oldest = model.oldest().unwrap();
                    model.0.remove(&oldest);
                }

                model.0.insert(identity, (now_us, parameters, variant));
                assert_eq!(store.count(SESSIONS), model.0.len() as u64);
            }

            assert!(repeated > 100, "only {repeated} retries");
        }
    }

    #[test]
    fn oversized_reply_is_rejected() {
        let mut store = Store::new(Arc::new(tollgate_procedures::builtin::catalog()));
        let call = CommittedCall { procedure: "P", key: b"k", parameters: b"", timestamp_us: 1 };
        assert!(store_reply(&mut store, call, &vec![0; (1 << 20) + 100], 10).is_err());
        assert_eq!(find(&store, "P", b"k", b""), KeyState::Unused);
    }
}
