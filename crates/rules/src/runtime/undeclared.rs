//! Deletes the lists and ledgers that no pack declares.
//!
//! A deployment leaves their entries behind, so that a rollback finds them again. Each call deletes one short
//! batch, and first checks that no deployment has declared the name in the meantime.

use super::{
    journal,
    ledgers::BY_HOLDER,
    lists::BY_LIST_AND_ENTRY,
    system_tables::{IndexKey, id_of},
};
use crate::{
    compile::definitions_of,
    model::{LIST_MARKER, Policies, Policy},
};
use std::ops::Bound;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateLedgers, TollgateLedgersRef, TollgateLists, TollgateListsRef},
    system_call::{message, system_call},
    transaction::{MultiTx, Tx},
};
use tollgate_schema::catalog::{Catalog, PackDef};
use tollgate_storage::typed::Access;

/// The number of list entries per transaction, which blocks all partitions.
const LIST_BATCH_ENTRIES: usize = 1_000;

/// The number of ledger entries per transaction, which may read each of them from disk.
const LEDGER_BATCH_ENTRIES: usize = 200;

message! {
    /// The progress of a deletion.
    struct DeletedBatch {
        entries: i64,
        /// The first entry or holder that remains, if any.
        next: Option<String>,
    }
}

system_call! {
    /// Deletes the first entries of a list, and the list itself with the last of them. Returns `None` if the
    /// list does not exist.
    ListDelete("@ListDelete") -> Option<DeletedBatch> {
        list: String,
    }
}

system_call! {
    /// Deletes the first entries of a ledger in one partition.
    LedgerDelete("@LedgerDelete") -> DeletedBatch {
        pack: String,
        ledger: String,
        /// The holder at which to start. It saves reading the rows on disk that were already deleted.
        from: String,
    }
}

/// Returns the active and the shadow version of each policy.
fn versions(policies: &Policies) -> impl Iterator<Item = &Policy> {
    policies.iter().flat_map(|policy| policy.with_follow_ups().chain(policy.shadow.as_deref()))
}

/// Returns the packs whose policies do not compile. They need their data again once they are repaired.
fn disabled_packs<'c>(catalog: &'c Catalog, policies: &Policies) -> impl Iterator<Item = &'c PackDef> {
    let is_running = |pack: &PackDef| policies.iter().any(|policy| policy.id.pack == pack.name);
    catalog.packs.iter().filter(move |pack| !is_running(pack) && definitions_of(pack).next().is_some())
}

/// Returns the name of a pack that declares a list.
fn pack_of_list(catalog: &Catalog, policies: &Policies, list: &str) -> Option<String> {
    let declares = |policy: &&Policy| policy.sources.lists.iter().any(|declared| declared.name == list);
    if let Some(policy) = versions(policies).find(declares) {
        return Some(policy.id.pack.clone());
    }

    let declares = |pack: &&PackDef| {
        definitions_of(pack).flat_map(|(_, _, definition)| definition.lists.0).any(|(name, _)| name == list)
    };
    disabled_packs(catalog, policies).find(declares).map(|pack| pack.name.clone())
}

pub(crate) fn delete_list(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    ListDelete { list }: ListDelete,
) -> Result<Option<DeletedBatch>, Abort> {
    if let Some(pack) = pack_of_list(tx.partition(0).store().catalog(), policies, &list) {
        return Err(Abort::user(format!(
            "pack {pack} declares list {list}; remove the list from its policies first, or remove only entries"
        )));
    }

    tx.everywhere(|tx| Ok(delete_list_entries(tx, &list)))?
}

fn delete_list_entries(tx: &mut Tx<'_>, list: &str) -> Result<Option<DeletedBatch>, Abort> {
    if tx.read().tollgate_lists().get(list, LIST_MARKER).is_none() {
        return Ok(None);
    }

    let table = tx.tables()[usize::from(TollgateLists::ID)];
    let rows = IndexKey::new(list).all(tx.store(), table, BY_LIST_AND_ENTRY).map(TollgateListsRef::from);
    let entries = rows.map(|row| row.entry().to_string()).filter(|entry| entry != LIST_MARKER);
    let mut entries = Vec::from_iter(entries.take(LIST_BATCH_ENTRIES + 1));
    let next = if entries.len() > LIST_BATCH_ENTRIES { entries.pop() } else { None };

    let now_us = tx.now_us();
    for entry in &entries {
        tx.tollgate_lists().delete(list, entry)?;
        journal::record_list(tx.store_mut(), (list, entry), None, now_us)?;
    }

    // The marker goes last, so that an interrupted deletion can be repeated.
    if next.is_none() {
        tx.tollgate_lists().delete(list, LIST_MARKER)?;
    }

    Ok(Some(DeletedBatch { entries: entries.len() as i64, next }))
}

pub(crate) fn delete_ledger(
    policies: &Policies,
    tx: &mut Tx<'_>,
    LedgerDelete { pack, ledger, from }: LedgerDelete,
) -> Result<DeletedBatch, Abort> {
    // Names are stored with a dot between their parts, so a dot in the first part would evade the checks.
    let name = format!("{pack}.{ledger}");
    let pack = name.split('.').next().unwrap_or_default();

    let declares = |policy: &Policy| {
        let mut ledgers = policy.sources.entities.iter().flat_map(|entity| &entity.ledgers);
        policy.sources.suppressions == name || ledgers.any(|ledger| ledger.full_name == name)
    };
    if versions(policies).any(declares) {
        return Err(Abort::user(format!(
            "pack {pack} declares ledger {name}; remove it from the pack first"
        )));
    }
    if disabled_packs(tx.store().catalog(), policies).any(|disabled| disabled.name == pack) {
        return Err(Abort::user(format!(
            "pack {pack} is disabled and may still need ledger {name}; repair or drop the pack first"
        )));
    }

    let table = tx.tables()[usize::from(TollgateLedgers::ID)];
    let start = IndexKey::new(&name).text(&from).into_bytes();
    let end = IndexKey::new(&name).into_bytes();
    let rows = tx.store().index_range(table, BY_HOLDER, Bound::Included(&start), Bound::Included(&end));
    let entries = rows.map(TollgateLedgersRef::from).map(|row| (id_of(row.id()), row.holder().to_string()));
    let mut entries = Vec::from_iter(entries.take(LEDGER_BATCH_ENTRIES + 1));
    let next = if entries.len() > LEDGER_BATCH_ENTRIES { entries.pop() } else { None };

    for (id, _) in &entries {
        tx.tollgate_active_ledgers().delete(id)?;
        tx.tollgate_ledgers().delete(id)?;
    }

    Ok(DeletedBatch { entries: entries.len() as i64, next: next.map(|(_, holder)| holder) })
}
