//! The part of a stored decision that all decisions of one policy version have in common.
//!
//! Each partition stores a *layout* once, in the transaction of the first decision that refers to it, and
//! never changes it. Decoding therefore depends on neither the active rules nor another partition.

use super::encoding::put_bytes;
use crate::{model::Ruleset, runtime::buffers::with_key};
use ring::digest::{SHA256, digest};
use tollgate_procedures::abort::Abort;
use tollgate_schema::{catalog::TableId, types::Type, value::Value};
use tollgate_storage::{ReadSnapshot, RowCow, Store, dynamic, key};

const LAYOUTS: &str = "TOLLGATE_LAYOUTS";

/// The encoded names, ruleset and column hashes of a policy.
#[derive(Debug)]
pub(crate) struct Layout {
    /// A hash of `bytes`, so it is the same in all partitions.
    pub(crate) id: i64,
    bytes: Vec<u8>,
}

impl Layout {
    pub(crate) fn new(pack: &str, policy: &str, ruleset: Ruleset, columns: &[u8]) -> Layout {
        let mut bytes = Vec::new();
        write(&mut bytes, pack, policy, ruleset, columns);

        // Clearing the sign excludes the value that represents NULL.
        let hash = *digest(&SHA256, &bytes).as_ref().first_chunk().expect("the hash has 32 bytes");
        Layout { id: i64::from_le_bytes(hash) & i64::MAX, bytes }
    }

    /// Adds the layout to a partition's table of layouts, unless it is already there.
    #[inline]
    pub(crate) fn store(&self, store: &mut Store, table: TableId) -> Result<(), Abort> {
        if add_layout(store, table, self.id, &self.bytes)? {
            return Ok(());
        }
        Err(Abort::user("the policy has the same hash as another; edit it and deploy it again"))
    }
}

/// Adds a row to the table of layouts, unless it is already there. Returns `false` if another has its ID.
#[inline]
pub(crate) fn add_layout(store: &mut Store, table: TableId, id: i64, bytes: &[u8]) -> Result<bool, Abort> {
    if let Some(stored) = find(store, table, id) {
        return Ok(stored == bytes);
    }

    dynamic::insert(store, table, &[Value::BigInt(id), Value::Varbinary(bytes.to_vec())], 0)?;
    Ok(true)
}

pub(super) fn write(out: &mut Vec<u8>, pack: &str, policy: &str, ruleset: Ruleset, columns: &[u8]) {
    put_bytes(out, pack.as_bytes());
    put_bytes(out, policy.as_bytes());
    out.extend_from_slice(&ruleset.0.to_le_bytes());
    put_bytes(out, columns);
}

fn find(store: &Store, table: TableId, id: i64) -> Option<&[u8]> {
    store.row(table, store.find_int(table, id)?).tail_value(0)
}

/// The partition of a decision, or several partitions that include it.
pub trait Layouts {
    /// Returns the encoded layout with this ID.
    fn decision_layout(&self, id: i64) -> Option<&[u8]>;
}

impl Layouts for Store {
    fn decision_layout(&self, id: i64) -> Option<&[u8]> {
        find(self, self.catalog().find(LAYOUTS)?, id)
    }
}

impl Layouts for ReadSnapshot {
    fn decision_layout(&self, id: i64) -> Option<&[u8]> {
        let layouts = self.reader(self.catalog().find(LAYOUTS)?);
        let found = with_key(|encoded| {
            key::push_integer(id, Type::BigInt, encoded);
            layouts.get(encoded)
        });

        let RowCow::Stored(row) = found? else { unreachable!("layouts stay in memory") };
        row.tail_value(0)
    }
}

impl Layouts for [ReadSnapshot] {
    fn decision_layout(&self, id: i64) -> Option<&[u8]> {
        self.iter().find_map(|partition| partition.decision_layout(id))
    }
}
