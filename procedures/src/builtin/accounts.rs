//! Users, roles and browsers' sessions as entries with names, in partition 0. It never knows what an entry
//! says.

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
    /// Changes entries, and records that in the same transaction. False: they are of another version by now,
    /// and nothing is done.
    AccountsChange("@AccountsChange") -> bool {
        version: i64,
        put: Vec<AccountEntry>,
        remove: Vec<String>,
        event: Option<AuditEvent>,
    }
}

message! {
    struct AccountEntry {
        name: String,
        json: String,
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    vec![Procedure::own(change)]
}

fn change(tx: &mut Tx<'_>, call: AccountsChange) -> Result<bool, Abort> {
    if version(tx.store()) != call.version {
        return Ok(false);
    }
    // A time is never used again, as a count would be after a leader has rolled back.
    let version = AccountEntry { name: String::new(), json: tx.now_us().to_string() };
    for AccountEntry { name, json } in call.put.iter().chain([&version]) {
        tx.tollgate_accounts().upsert(TollgateAccounts { name, entry: json })?;
    }
    for name in &call.remove {
        tx.tollgate_accounts().delete(name)?;
    }
    call.event.into_iter().try_for_each(|event| audit::append(tx, event))?;
    Ok(true)
}

/// In the order of their names, so the version is the first.
fn rows(store: &Store) -> impl Iterator<Item = TollgateAccountsRef<'_>> {
    let table = store.catalog().find("TOLLGATE_ACCOUNTS").into_iter();
    table.flat_map(|table| store.index_range(table, 0, Unbounded, Unbounded)).map(TollgateAccountsRef::from)
}

/// The time of the last change, in microseconds; 0 before the first. Followers read it, too, so it is no
/// call.
pub fn version(store: &Store) -> i64 {
    rows(store).next().map_or(0, |row| row.entry().parse().expect("the first entry is the version"))
}

/// All entries of that version.
pub fn entries(store: &Store) -> Vec<AccountEntry> {
    rows(store)
        .skip(1)
        .map(|row| AccountEntry { name: row.name().into(), json: row.entry().into() })
        .collect()
}
