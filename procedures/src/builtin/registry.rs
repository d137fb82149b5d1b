//! The change log of the schema registry, stored in partition 0.

use super::tables::{Tables, TollgateSchemas, TollgateSchemasRef};
use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use bytes::Bytes;
use std::ops::Bound;
use tollgate_schema::types::Type;
use tollgate_storage::{key, typed::Access};

/// The target page size. The last change in a page may exceed it.
const PAGE_BYTES: usize = 4 << 20;

system_call! {
    /// Appends a change. Fails if `number` is already in use.
    SchemaAppend("@SchemaKeep") -> () {
        number: i64,
        change: Bytes,
    }
}

system_call! {
    /// Returns a page of changes in order, starting at number `from`. An empty page marks the end.
    SchemaChanges("@SchemaChanges") -> Vec<StoredChange> {
        from: i64,
    }
}

message! {
    struct StoredChange {
        number: i64,
        change: Bytes,
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    vec![Procedure::system(append).loading(), Procedure::system(list).read_only()]
}

fn append(tx: &mut Tx<'_>, SchemaAppend { number, change }: SchemaAppend) -> Result<(), Abort> {
    tx.tollgate_schemas().insert(TollgateSchemas { change_number: number, change: &change })?;
    Ok(())
}

fn list(tx: &mut Tx<'_>, SchemaChanges { from }: SchemaChanges) -> Result<Vec<StoredChange>, Abort> {
    const NUMBER_INDEX: usize = 0;

    let store = tx.store();
    let mut first = Vec::new();
    key::push_integer(from, Type::BigInt, &mut first);

    let first = Bound::Included(first.as_slice());
    let rows = store.index_range(TollgateSchemas::ID, NUMBER_INDEX, first, Bound::Unbounded);

    let mut changes = Vec::new();
    let mut bytes = 0;
    for row in rows.map(TollgateSchemasRef::from) {
        if bytes >= PAGE_BYTES {
            break;
        }
        bytes += row.change().len();
        changes
            .push(StoredChange { number: row.change_number(), change: Bytes::copy_from_slice(row.change()) });
    }

    Ok(changes)
}
