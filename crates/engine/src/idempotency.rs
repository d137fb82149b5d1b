//! Idempotency keys: a call with a key runs once, and a retry gets the stored reply or decline.
//!
//! The call's own transaction stores the reply, so it commits atomically with the call's effects. The row is
//! identified by a hash of the key and its [scope](crate::call::KeyScope), which also selects its partition.
//! No schema change can therefore separate a retry from its reply. Rows move to disk, and leave only when
//! they expire.
//!
//! A key can contain a card number, and those are easy to enumerate. If the database has a data key, the hash
//! therefore depends on it. Rows from before that key existed are in a table of their own, so that calls stop
//! looking for them once it is empty.

mod decline;
pub(crate) mod sessions;

pub(crate) use decline::is_decline;

use crate::{call::PartitionId, failure::Failure};
use ring::digest::{Context, SHA256};
use tollgate_procedures::builtin::{self, SESSIONS, replies, tables::TollgateRepliesRef};
use tollgate_registry::registry::RegisteredProcedure;
use tollgate_rules::formats::tokens::TokenKey;
use tollgate_schema::{
    catalog::TableId,
    codec::{ParamReader, RawParam, frame},
    ring::Ring,
    value::Value,
};
use tollgate_storage::{
    Store,
    dynamic::{self, DynamicError},
    key,
    tier::DiskError,
};

/// The error message for a key that is reused with different parameters.
pub const REUSED: &str = "the idempotency key was already used with different parameters, or before the \
                          procedure's parameters changed, so nothing ran now; the original call has \
                          committed, unless its procedure declined it; use a new key only for a new request";

/// The size of the stored part of a hash.
const HASH_BYTES: usize = 16;

/// The number of parameters that a procedure can gain between a call and its retry. Each costs a lookup.
const ADDED_PARAMETERS_MAX: usize = 32;

/// Returns the key of the run of a scheduled task that is due at `due_us`. Each partition of a directed
/// procedure can use it once. Stored keys depend on this text.
pub fn task_key(task: &str, due_us: i64) -> String {
    format!("task {task} {due_us}")
}

/// Returns whether `key` has the form of a [`task_key`].
pub(crate) fn is_task_key(key: &[u8]) -> bool {
    let Some(run) = key.strip_prefix(b"task ") else { return false };
    let name_and_time = str::from_utf8(run).ok().and_then(|run| run.rsplit_once(' '));
    name_and_time.is_some_and(|(_, due_us)| due_us.parse::<i64>().is_ok())
}

/// The result of looking up an idempotency key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum KeyState {
    /// The key has not been used.
    Unused,
    /// The key was used with the same parameters and produced this reply.
    Reply(StoredReply),
    /// The key was used with the same parameters, and the procedure declined the call.
    Declined(Failure),
    /// The key was used with different parameters.
    Conflict,
}

impl KeyState {
    /// Continues a search in another table, unless this state is the outcome of the same call.
    pub(crate) fn or_else(self, find: impl FnOnce() -> KeyState) -> KeyState {
        match self {
            KeyState::Unused => find(),
            KeyState::Conflict => match find() {
                KeyState::Unused => KeyState::Conflict,
                found => found,
            },
            found => found,
        }
    }
}

/// A response frame without its length, version and handle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredReply(Vec<u8>);

impl StoredReply {
    /// Size of the frame prefix that is not stored: length, version and handle.
    const PREFIX_BYTES: usize = 4 + 1 + 8;

    pub(crate) fn from_frame(frame: &[u8]) -> StoredReply {
        StoredReply(frame[StoredReply::PREFIX_BYTES..].to_vec())
    }

    /// Appends the reply to `out` as a complete frame with the given handle.
    pub(crate) fn write(&self, out: &mut Vec<u8>, handle: i64) {
        let start = frame::begin(out);
        out.push(0);
        out.extend_from_slice(&handle.to_be_bytes());
        out.extend_from_slice(&self.0);
        frame::end(out, start);
    }
}

/// The hash of an idempotency key and its scope. Only its first half is stored. The second half salts
/// everything else in the row, which therefore reveals nothing to someone who cannot compute the hash.
#[derive(Clone, Copy)]
pub(crate) struct KeyHash {
    bytes: [u8; 32],
    table: &'static str,
}

impl KeyHash {
    /// Returns the hash that does not depend on a data key. See [`KeyedCall::destination`] for `destination`.
    pub(crate) fn plain(procedure: &str, key: &[u8], destination: Option<PartitionId>) -> KeyHash {
        let partition =
            destination.filter(|_| is_task_key(key)).map(|id| format!(" {id}")).unwrap_or_default();

        // Calls ignore the case of the name, and a replacement of the procedure can change it.
        let name = procedure.to_ascii_lowercase();
        KeyHash { bytes: sha256(&[name.as_bytes(), &[0], key, partition.as_bytes()]), table: replies::PLAIN }
    }

    /// Like [`KeyHash::plain`], for a request to the HTTP path of a policy. Returns `None` if there is no
    /// path.
    pub(crate) fn at_endpoint(registered: &RegisteredProcedure, key: &[u8]) -> Option<KeyHash> {
        let path = &registered.policy.as_ref()?.trigger.http.as_ref()?.path;
        debug_assert!(path.starts_with('/'), "a path could be mistaken for the name of a procedure");

        Some(KeyHash { bytes: sha256(&[path.as_bytes(), &[0], key]), table: replies::PLAIN })
    }

    /// Converts a plain hash to the one under which new rows are stored.
    pub(crate) fn protect(self, data_key: Option<&TokenKey>) -> KeyHash {
        debug_assert_eq!(self.table, replies::PLAIN, "the hash is already protected");

        let Some(data_key) = data_key else { return self };
        KeyHash { bytes: data_key.sign_idempotency_key(&self.bytes), table: replies::PROTECTED }
    }

    pub(crate) fn stored(&self) -> [u8; HASH_BYTES] {
        *self.bytes.first_chunk().expect("the stored part is a prefix")
    }

    /// Returns what to store instead if a call with other parameters has the same key. That happens only to
    /// [`sessions`], whose keys are unique per partition.
    fn overflow(&self, stored_parameters: i64) -> [u8; HASH_BYTES] {
        let mut hash = self.stored();
        hash[HASH_BYTES / 2..].copy_from_slice(&stored_parameters.to_be_bytes());
        hash
    }

    pub(crate) fn partition(&self, ring: &Ring) -> PartitionId {
        replies::partition_of(ring, &self.stored())
    }

    /// Returns the table of the row, or `None` if no leader has created it yet.
    pub(crate) fn table(&self, store: &Store) -> Option<TableId> {
        store.catalog().find(self.table)
    }
}

/// A call with an idempotency key.
#[derive(Clone, Copy)]
pub(crate) struct KeyedCall<'a> {
    pub procedure: &'a str,
    pub hash: KeyHash,
    /// The [`digest`] of the parameters that the caller sent.
    pub parameters: i64,
    /// The partition that the caller of a directed procedure chose. It counts as a parameter.
    pub destination: Option<PartitionId>,
}

impl KeyedCall<'_> {
    /// Derives a value from the key and the parameters, which is unrelated to those for other purposes.
    fn derive(&self, purpose: &[u8]) -> [u8; 32] {
        let destination = self.destination.unwrap_or(PartitionId::MAX).to_be_bytes();
        sha256(&[&self.hash.bytes, &self.parameters.to_be_bytes(), &destination, purpose])
    }

    fn stored_parameters(&self) -> i64 {
        non_negative(&self.derive(b"parameters"))
    }

    /// Looks up the call in the store of its hash's partition. This may read the disk.
    pub(crate) fn find(&self, store: &Store) -> KeyState {
        match self.find_at(store, &self.hash.stored()) {
            KeyState::Conflict => KeyState::Conflict
                .or_else(|| self.find_at(store, &self.hash.overflow(self.stored_parameters()))),
            state => state,
        }
    }

    fn find_at(&self, store: &Store, hash: &[u8]) -> KeyState {
        let Some(table) = self.hash.table(store) else { return KeyState::Unused };
        let Some(id) = store.find(table, &primary_key(hash)) else { return KeyState::Unused };

        let row = TollgateRepliesRef::from(store.row(table, id));
        if row.parameters() != self.stored_parameters() {
            KeyState::Conflict
        } else if row.is_decline() == 0 {
            KeyState::Reply(StoredReply(row.reply().to_vec()))
        } else {
            KeyState::Declined(decline::decrypt(row.reply(), &self.derive(b"decline"), row.at()))
        }
    }

    /// Stores the reply of a call whose key is unused.
    ///
    /// # Errors
    ///
    /// Fails if the row cannot be inserted, for example because the reply is too large.
    pub(crate) fn store_reply(
        &self,
        store: &mut Store,
        reply: StoredReply,
        at_us: i64,
    ) -> Result<(), DynamicError> {
        let row = self.row(self.hash.stored(), at_us, false, reply.0);
        dynamic::insert(store, self.existing_table(store), &row, at_us)
    }

    /// Like [`KeyedCall::store_reply`], for a [decline](is_decline).
    pub(crate) fn store_decline(
        &self,
        store: &mut Store,
        failure: &Failure,
        at_us: i64,
    ) -> Result<(), DynamicError> {
        let encrypted = decline::encrypt(failure, &self.derive(b"decline"), at_us);
        let row = self.row(self.hash.stored(), at_us, true, encrypted);
        dynamic::insert(store, self.existing_table(store), &row, at_us)
    }

    fn existing_table(&self, store: &Store) -> TableId {
        self.hash.table(store).expect("the caller has checked that the table exists")
    }

    fn row(&self, hash: [u8; HASH_BYTES], at_us: i64, is_decline: bool, reply: Vec<u8>) -> [Value; 6] {
        [
            Value::Varbinary(hash.to_vec()),
            Value::Timestamp(at_us),
            Value::BigInt(self.stored_parameters()),
            Value::TinyInt(is_decline.into()),
            self.procedure.into(),
            Value::Varbinary(reply),
        ]
    }
}

/// The tables in which one or more partitions may have replies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TablesInUse {
    pub plain: bool,
    pub protected: bool,
    /// Whether there are [`sessions`], or new calls must write them.
    pub sessions: bool,
    /// Whether some sessions are due to be converted.
    pub excess_sessions: bool,
}

impl TablesInUse {
    /// The value for a partition that has not been examined. It makes a call lock, and so examine, them all.
    pub(crate) const UNKNOWN: TablesInUse =
        TablesInUse { plain: false, protected: false, sessions: true, excess_sessions: false };

    /// Examines a store. See [`Partition::retain_sessions`](crate::partition::Partition::retain_sessions) for
    /// `sessions_max`.
    pub(crate) fn of(store: &Store, sessions_max: Option<u64>) -> TablesInUse {
        // The estimate is cheap, but can be 0 while a few rows remain on disk.
        let is_empty = |table| {
            store.estimated_count(table) == 0 && DiskError::catch(|| store.is_empty(table)).unwrap_or(false)
        };
        let has_rows = |name| store.catalog().find(name).is_some_and(|table| !is_empty(table));
        let sessions = if builtin::has_tables(store) { store.count(SESSIONS) } else { 0 };

        TablesInUse {
            plain: has_rows(replies::PLAIN),
            protected: has_rows(replies::PROTECTED),
            sessions: sessions > 0 || sessions_max > Some(0),
            excess_sessions: sessions_max.is_some_and(|max| sessions > max),
        }
    }

    /// Returns whether the table of `hash` is in use.
    pub(crate) fn contains(self, hash: &KeyHash) -> bool {
        if hash.table == replies::PLAIN { self.plain } else { self.protected }
    }

    pub(crate) fn union(self, other: TablesInUse) -> TablesInUse {
        TablesInUse {
            plain: self.plain || other.plain,
            protected: self.protected || other.protected,
            sessions: self.sessions || other.sessions,
            excess_sessions: self.excess_sessions || other.excess_sessions,
        }
    }
}

/// Hashes a parameter set.
pub(crate) fn digest(parameters: &[u8]) -> i64 {
    non_negative(&sha256(&[parameters]))
}

/// Returns the digests that a call had before its procedure got the last parameters, to which it gives no
/// value.
pub(crate) fn earlier_digests(parameters: &[u8]) -> Vec<i64> {
    let Ok(mut reader) = ParamReader::new(parameters) else { return Vec::new() };
    let values = reader.rest();
    let mut prefixes = Vec::new();

    for count in (0..=u16::MAX).take(reader.total()) {
        let prefix = &values[..values.len() - reader.rest().len()];
        match reader.next() {
            Some(Ok(RawParam::Null | RawParam::Omitted)) => prefixes.push((count, prefix)),
            _ => prefixes.clear(),
        }
    }

    let recent = prefixes.into_iter().rev().take(ADDED_PARAMETERS_MAX);
    recent.map(|(count, prefix)| non_negative(&sha256(&[&count.to_be_bytes(), prefix]))).collect()
}

/// Shortens a hash to a value that never equals the NULL sentinel.
fn non_negative(hash: &[u8; 32]) -> i64 {
    i64::from_be_bytes(*hash.first_chunk().expect("the hash has 32 bytes")) & i64::MAX
}

fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(part);
    }

    context.finish().as_ref().try_into().expect("a SHA-256 hash has 32 bytes")
}

fn primary_key(value: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(value.len() + 4);
    key::push_text(Some(value), &mut encoded);
    encoded
}
