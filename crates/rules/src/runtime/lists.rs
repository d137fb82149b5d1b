//! Lists that rules ask: who is blocked, which countries are risky. They are rows, the same in every
//! partition, and change at any time without a deployment. A pack makes those that it names and that are not
//! there.

use super::system_tables::Partitions;
use crate::{
    formats::tokens::{NO_NUMBER, TokenKey},
    model::{DecisionId, ListUse, MADE, Policies, hex, parse_id},
};
use serde::de::{Deserialize, Deserializer, Visitor};
use std::{fmt, ops::Bound};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateFormerEntries, TollgateLists, TollgateListsRef},
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::{MultiTx, Tx},
};
use tollgate_schema::{suggest::did_you_mean, value::Value};
use tollgate_storage::{Store, dynamic, key, typed::Access};

/// The index by list and entry.
const IN_ORDER: usize = 0;

/// Entries of one change or answer.
pub const ENTRIES_MAX: usize = 10_000;

/// The author of an entry that a rule made is its decision.
const BY_DECISION: &str = "decision ";

/// The decision that an entry's author is.
pub(crate) fn decision_of(author: Option<&str>) -> Option<DecisionId> {
    parse_id(author?.strip_prefix(BY_DECISION)?)
}

/// Puts an entry on a list for a decision, unless it is there for as long. Whether it did.
pub(crate) fn put_for(
    partitions: &mut Partitions<'_, '_>,
    id: &DecisionId,
    row: TollgateLists<'_>,
) -> Result<bool, Abort> {
    let first = &mut partitions.at(0);
    let known = first.read().tollgate_lists().get(row.list, row.entry).map(|known| known.until());
    if known.is_some_and(|until| until.is_none() || until >= row.until) {
        return Ok(false);
    }
    remember(first, row.list, row.entry, false)?;
    let author = format!("{BY_DECISION}{}", hex(id));
    for partition in 0..partitions.count() {
        partitions.at(partition).tollgate_lists().upsert(TollgateLists { author: Some(&author), ..row })?;
    }
    Ok(true)
}

/// Keeps an entry that is about to go, so that back-tests see the list as it was.
fn remember(tx: &mut Tx<'_>, list: &str, entry: &str, is_removed: bool) -> Result<(), Abort> {
    let (read, ended_at) = (tx.read(), tx.now_us());
    let Some(row) =
        read.tollgate_lists().get(list, entry).filter(|row| entry != MADE && row.at() != ended_at)
    else {
        return Ok(());
    };
    let (at, until, author) = (row.at(), row.until(), row.author().map(str::to_string));
    let (author, was_removed) = (author.as_deref(), is_removed.into());
    tx.tollgate_former_entries().upsert(TollgateFormerEntries {
        list,
        entry,
        at,
        until,
        author,
        ended_at,
        was_removed,
    })?;
    Ok(())
}

/// An entry as somebody writes it in JSON or TOML: a text, or an integer that stands for its digits.
#[derive(Debug)]
pub struct EntryText(pub String);

impl<'de> Deserialize<'de> for EntryText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<EntryText, D::Error> {
        struct TextOrInteger;
        impl Visitor<'_> for TextOrInteger {
            type Value = String;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an integer, or an entry in quotes")
            }

            fn visit_str<E>(self, text: &str) -> Result<String, E> {
                Ok(text.to_string())
            }

            fn visit_i64<E>(self, number: i64) -> Result<String, E> {
                Ok(number.to_string())
            }

            fn visit_u64<E>(self, number: u64) -> Result<String, E> {
                Ok(number.to_string())
            }
        }
        deserializer.deserialize_any(TextOrInteger).map(EntryText)
    }
}

message! {
    struct ListEntry {
        entry: String,
        /// `None`: for good. In microseconds since 1970.
        until_us: Option<i64>,
        reason: Option<String>,
        /// Who put it there.
        author: Option<String>,
        at_us: i64,
    }
}

system_call! {
    /// Puts entries on a list, or changes them, and takes others off it: how many there were to take off.
    ListChange("@ListChange") -> i64 {
        list: String,
        put: Vec<ListEntry>,
        remove: Vec<String>,
    }
}

system_call! {
    /// Entries of a list in their order, those behind `after`. `None`: there is no such list.
    ListRead("@List") -> Option<Vec<ListEntry>> {
        list: String,
        after: String,
        limit: i64,
    }
}

system_call! {
    /// The names of all lists.
    ListNames("@Lists") -> Vec<String> {}
}

/// The procedures that change and read lists.
pub(crate) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::own_everywhere(change),
        Procedure::own(read).read_only(),
        Procedure::own(names).read_only(),
    ]
}

/// Makes the lists that are not there, in one partition. A list that several policies name gets the first
/// entries of them all.
pub fn make(store: &mut Store, lists: &[ListUse], now_us: i64) -> Result<(), Abort> {
    let Some(table) = store.catalog().find("TOLLGATE_LISTS") else { return Ok(()) };
    let mut missing = Vec::new();
    for list in lists {
        if dynamic::find(store, table, &[Value::from(list.name.as_str()), Value::from(MADE)])?.is_none() {
            missing.push(list);
        }
    }
    for list in missing {
        let row = |entry: &str| {
            let (list, entry) = (Value::from(list.name.as_str()), Value::from(entry));
            [list, entry, Value::Null, Value::Null, Value::Null, Value::Timestamp(now_us)]
        };
        for entry in std::iter::once(MADE).chain(list.first.iter().map(String::as_str)) {
            dynamic::upsert(store, table, &row(entry), &[], now_us)?;
        }
    }
    Ok(())
}

fn change(tx: &mut MultiTx<'_>, call: ListChange) -> Result<i64, Abort> {
    let ListChange { list, put, remove } = call;
    if tx.partition(0).read().tollgate_lists().get(&list, MADE).is_none() {
        let names = names(&mut tx.partition(0), ListNames {})?;
        let hint = did_you_mean(&list, names.iter().map(String::as_str));
        return Err(Abort::user(format!("no policy has a list {list} in its [lists]{hint}")));
    }
    let now_us = tx.now_us();
    put.iter().try_for_each(|put| remember(&mut tx.partition(0), &list, &put.entry, false))?;
    remove.iter().try_for_each(|entry| remember(&mut tx.partition(0), &list, entry, true))?;
    let mut removed = 0;
    for partition in 0..tx.partitions() {
        let mut tx = tx.partition(partition);
        removed = 0;
        for entry in remove.iter().filter(|entry| *entry != MADE) {
            removed += i64::from(tx.tollgate_lists().delete(&list, entry)?);
        }
        for entry in put.iter().filter(|entry| entry.entry != MADE) {
            tx.tollgate_lists().upsert(TollgateLists {
                list: &list,
                entry: &entry.entry,
                until: entry.until_us,
                reason: entry.reason.as_deref(),
                author: entry.author.as_deref(),
                at: now_us,
            })?;
        }
    }
    Ok(removed)
}

fn read(tx: &mut Tx<'_>, ListRead { list, after, limit }: ListRead) -> Result<Option<Vec<ListEntry>>, Abort> {
    let read = tx.read();
    let lists = read.tollgate_lists();
    if lists.get(&list, MADE).is_none() {
        return Ok(None);
    }
    let of_list = |entry: Option<&str>| {
        let mut bytes = Vec::new();
        key::push_text(Some(list.as_bytes()), &mut bytes);
        if let Some(entry) = entry {
            key::push_text(Some(entry.as_bytes()), &mut bytes);
        }
        bytes
    };
    let (from, to) = (of_list(Some(&after)), of_list(None));
    let table = tx.tables()[usize::from(TollgateLists::ID)];
    let rows = tx.store().index_range(table, IN_ORDER, Bound::Excluded(&from), Bound::Included(&to));
    let rows = rows.map(TollgateListsRef::from).take(usize::try_from(limit).unwrap_or(0).min(ENTRIES_MAX));
    let entries = rows.map(|row| ListEntry {
        entry: row.entry().to_string(),
        until_us: row.until(),
        reason: row.reason().map(str::to_string),
        author: row.author().map(str::to_string),
        at_us: row.at(),
    });
    Ok(Some(entries.collect()))
}

fn names(tx: &mut Tx<'_>, _: ListNames) -> Result<Vec<String>, Abort> {
    let read = tx.read();
    let made = read.tollgate_lists().scan().filter(|row| row.entry() == MADE);
    let mut names: Vec<String> = made.map(|row| row.list().to_string()).collect();
    names.sort_unstable();
    Ok(names)
}

/// What puts an entry of a list into the one form in which rules find it. Its error: none would.
/// `key` makes those of a list of tokens.
pub fn entry_form<'k>(
    policies: &Policies,
    list: &str,
    key: Option<&'k TokenKey>,
) -> impl Fn(&str) -> Result<String, String> + use<'k> {
    let (matching, number_type) = policies.list_form(list).unwrap_or_default();
    let key = key.filter(|_| policies.has_tokens_on(list));
    move |entry| match key {
        Some(key) => key.token(entry).ok_or_else(|| NO_NUMBER.to_string()),
        None => matching.typed_entry(entry, number_type),
    }
}
