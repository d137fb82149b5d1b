//! Stores the encrypted key from which tokens are derived, in partition 0.

use super::tables::{Tables, TollgateDataKey, TollgateDataKeyRef};
use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use bytes::Bytes;
use tollgate_schema::value::Value;
use tollgate_storage::{Store, dynamic, typed::Access};

const TABLE: &str = "TOLLGATE_DATA_KEY";

system_call! {
    /// Stores `candidate` unless the database already has a data key. Returns the stored key.
    DataKeyInit("@DataKeyInit") -> WrappedKey {
        candidate: WrappedKey,
    }
}

system_call! {
    /// Returns the stored key, if there is one.
    DataKeyRead("@DataKey") -> Option<WrappedKey> {}
}

message! {
    /// A data key that is encrypted with a token key.
    struct WrappedKey {
        fingerprint: String,
        ciphertext: Bytes,
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    let get = |tx: &mut Tx<'_>, DataKeyRead {}| Ok(read(tx.store()));
    vec![Procedure::system(init), Procedure::system(get).read_only()]
}

fn init(tx: &mut Tx<'_>, DataKeyInit { candidate }: DataKeyInit) -> Result<WrappedKey, Abort> {
    if let Some(stored) = read(tx.store()) {
        return Ok(stored);
    }

    let row =
        TollgateDataKey { id: 0, fingerprint: &candidate.fingerprint, ciphertext: &candidate.ciphertext };
    tx.tollgate_data_key().insert(row)?;
    Ok(candidate)
}

/// Returns the key in `store`, which must be partition 0, or `None` if no leader has had a token key yet.
pub fn read(store: &Store) -> Option<WrappedKey> {
    let row = store.scan(store.catalog().find(TABLE)?).next()?;
    let row = TollgateDataKeyRef::from(row.row());
    Some(WrappedKey {
        fingerprint: row.fingerprint().into(),
        ciphertext: Bytes::copy_from_slice(row.ciphertext()),
    })
}

/// Replaces the key in partition 0 of a database that is offline. A running node assumes that the key never
/// changes.
///
/// # Panics
///
/// Panics if the store has no system tables.
pub fn replace(store: &mut Store, key: &WrappedKey) -> Result<(), dynamic::DynamicError> {
    let table = store.catalog().find(TABLE).expect("the system tables exist");
    let row = [Value::Integer(0), key.fingerprint.as_str().into(), Value::Varbinary(key.ciphertext.to_vec())];
    dynamic::upsert(store, table, &row, &[], 0)?;
    Ok(())
}
