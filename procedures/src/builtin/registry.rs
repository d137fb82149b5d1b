//! What the schema registry was told, in order, in partition 0.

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

/// A page ends with the change that reaches this.
const PAGE_BYTES: usize = 4 << 20;

system_call! {
    /// Keeps a change; a number that is taken is refused.
    SchemaKeep("@SchemaKeep") -> () {
        number: i64,
        change: Bytes,
    }
}

system_call! {
    /// The changes from a number on, in order, as many as fit a page; none if that was the last.
    SchemaChanges("@SchemaChanges") -> Vec<KeptChange> {
        from: i64,
    }
}

message! {
    struct KeptChange {
        number: i64,
        change: Bytes,
    }
}

/// The procedures that keep and list the schema registry's changes.
pub(super) fn procedures() -> Vec<Procedure> {
    vec![Procedure::own(keep), Procedure::own(list).read_only()]
}

fn keep(tx: &mut Tx<'_>, SchemaKeep { number, change }: SchemaKeep) -> Result<(), Abort> {
    tx.tollgate_schemas().insert(TollgateSchemas { change_number: number, change: &change })?;
    Ok(())
}

fn list(tx: &mut Tx<'_>, SchemaChanges { from }: SchemaChanges) -> Result<Vec<KeptChange>, Abort> {
    const IN_ORDER: usize = 0;
    let store = tx.store();
    let mut first = Vec::new();
    key::push_integer(from, Type::BigInt, &mut first);
    let first = Bound::Included(first.as_slice());
    let rows = store.index_range(TollgateSchemas::ID, IN_ORDER, first, Bound::Unbounded);
    let mut bytes = 0;
    let page = rows.map(TollgateSchemasRef::from).take_while(|row| {
        let is_in = bytes < PAGE_BYTES;
        bytes += row.change().len();
        is_in
    });
    let changes = page
        .map(|row| KeptChange { number: row.change_number(), change: Bytes::copy_from_slice(row.change()) });
    Ok(changes.collect())
}
