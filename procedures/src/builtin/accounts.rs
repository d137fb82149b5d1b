//! Stores users, roles and browser sessions in partition 0, as named entries with opaque JSON values.

use super::{
    audit::{self, AuditEvent},
    tables::{Tables, TollgateAccounts, TollgateAccountsRef},
};
use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use std::ops::Bound::Unbounded;
use tollgate_storage::{Store, typed::Access};

system_call! {
    /// Updates entries and appends `event` to the audit log in one transaction. Returns `false` without
    /// making changes if `version` is stale.
    AccountsChange("@AccountsChange") -> bool {
        version: i64,
        put: Vec<AccountEntry>,
        remove: Vec<String>,
        event: Option<AuditEvent>,
    }
}

message! {
    /// A user, role or session.
    struct AccountEntry {
        name: String,
        json: String,
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    vec![Procedure::system(change)]
}

fn change(tx: &mut Tx<'_>, call: AccountsChange) -> Result<bool, Abort> {
    if version(tx.store()) != call.version {
        return Ok(false);
    }

    // The version is a timestamp because a counter value could be reused after a leader rolls back.
    let version = AccountEntry { name: String::new(), json: tx.now_us().to_string() };
    for AccountEntry { name, json } in call.put.iter().chain([&version]) {
        tx.tollgate_accounts().upsert(TollgateAccounts { name, entry: json })?;
    }

    for name in &call.remove {
        tx.tollgate_accounts().delete(name)?;
    }

    if let Some(event) = call.event {
        audit::append(tx, event)?;
    }
    Ok(true)
}

/// Returns the rows in name order. The version row has an empty name, so it comes first.
fn rows(store: &Store) -> impl Iterator<Item = TollgateAccountsRef<'_>> {
    let table = store.catalog().find("TOLLGATE_ACCOUNTS").into_iter();
    table.flat_map(|table| store.index_range(table, 0, Unbounded, Unbounded)).map(TollgateAccountsRef::from)
}

/// Returns the time of the last change in microseconds, or 0 if there is none. This reads the store directly
/// so that it also works on followers.
pub fn version(store: &Store) -> i64 {
    rows(store).next().map_or(0, |row| row.entry().parse().expect("the first entry is the version"))
}

/// Returns all entries in name order.
pub fn entries(store: &Store) -> Vec<AccountEntry> {
    rows(store)
        .skip(1)
        .map(|row| AccountEntry { name: row.name().into(), json: row.entry().into() })
        .collect()
}
