//! Lists that rules ask: who is blocked, which countries are risky. They are rows, the same in every
//! partition, and change at any time without a deployment. A pack makes those that it names and that are not
//! there.

use super::{
    hex,
    own_tables::{Partitions, clip, with_text_of},
    parse_id,
    policy::ListUse,
    stored::DecisionId,
};
use crate::{
    abort::Abort,
    builtin::tables::{Tables, TollgateFormerEntries, TollgateLists, TollgateListsRef},
    own_call::{message, own_call},
    procedure::Procedure,
    transaction::{MultiTx, Tx},
};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use serde::de::{Deserialize, Deserializer, Visitor};
use std::{fmt, ops::Bound};
use tollgate_schema::{
    dynamic,
    nearest::did_you_mean,
    store::{Store, key},
    typed::Access,
    types::Type,
    value::{Value, convert},
};

/// The entry that says that a list was made.
pub(super) const MADE: &str = "";

/// The index by list and entry.
const IN_ORDER: usize = 0;

/// Entries of one change or answer.
pub const ENTRIES_MAX: usize = 10_000;

/// The longest prefix that is looked for.
const PREFIX_CHARACTERS_MAX: usize = 64;

/// Which values an entry stands for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Matching {
    #[default]
    Exact,
    /// All that begin with it: BINs, dialling codes.
    Prefix,
    /// The addresses in `10.0.0.0/8`.
    Network,
}

impl Matching {
    /// The one form in which an entry is found. An error: nothing could match it.
    pub(super) fn entry(self, text: &str) -> Result<String, String> {
        match self {
            Matching::Prefix if text.chars().count() > PREFIX_CHARACTERS_MAX => {
                Err(format!("a prefix has at most {PREFIX_CHARACTERS_MAX} characters"))
            }
            Matching::Exact | Matching::Prefix => Ok(text.to_string()),
            Matching::Network => {
                let (address, bits) =
                    text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
                // An address of IPv4 may be written as one of IPv6, and so have more bits.
                let written_bits = if address.contains(':') { Ipv6Addr::BITS } else { Ipv4Addr::BITS };
                let network = address_of(address).and_then(|(address, all)| {
                    let bits = bits.map_or(Some(written_bits), |bits| bits.trim().parse().ok())?;
                    let bits = bits.checked_sub(written_bits - all)?;
                    (bits <= all).then(|| network_of(address, bits))
                });
                network.ok_or_else(|| format!("'{text}' is no network, such as 10.0.0.0/8"))
            }
        }
    }

    /// The entry that a rule makes of an event's value, if any. A caller who gives 0.0.0.0/0 for his address
    /// must not put everybody on the list, nor stay off a list of prefixes by a long value.
    pub(super) fn entry_of_event(self, value: &str) -> Option<String> {
        let is_network = self == Matching::Network && value.contains('/');
        let beyond = value.char_indices().nth(PREFIX_CHARACTERS_MAX).filter(|_| self == Matching::Prefix);
        let value = beyond.map_or(clip(value), |(end, _)| &value[..end]);
        self.entry(value).ok().filter(|entry| !is_network && entry != MADE)
    }

    /// As [`Matching::entry`], for a list of values that may be numbers of that type: `0042` is 42.
    pub(super) fn typed_entry(self, text: &str, number_type: Option<Type>) -> Result<String, String> {
        let Some(number_type) = number_type.filter(|_| self == Matching::Exact) else {
            return self.entry(text);
        };
        let number = convert(&Value::from(text.trim()), number_type).ok();
        let entry = number.and_then(|number| with_text_of(&number, str::to_string));
        entry.ok_or_else(|| {
            format!("'{text}' would match nothing: the list has numbers of the type {number_type}")
        })
    }

    /// Whether any of the entries is there that would stand for a value.
    #[inline]
    pub(super) fn any_entry(self, value: &str, mut is_there: impl FnMut(&str) -> bool) -> bool {
        match self {
            Matching::Exact => value != MADE && is_there(value),
            Matching::Prefix => {
                let mut characters = value.char_indices().take(PREFIX_CHARACTERS_MAX);
                characters.any(|(at, last)| is_there(&value[..at + last.len_utf8()]))
            }
            Matching::Network => address_of(value)
                .is_some_and(|(address, all)| (0..=all).any(|bits| is_there(&network_of(address, bits)))),
        }
    }
}

/// An address, and how many bits it has.
fn address_of(text: &str) -> Option<(IpAddr, u32)> {
    let address = text.trim().parse::<IpAddr>().ok()?.to_canonical();
    Some((address, if address.is_ipv4() { Ipv4Addr::BITS } else { Ipv6Addr::BITS }))
}

fn network_of(address: IpAddr, bits: u32) -> String {
    let first: IpAddr = match address {
        IpAddr::V4(address) => (address & Ipv4Addr::from_bits(!u32::MAX.unbounded_shr(bits))).into(),
        IpAddr::V6(address) => (address & Ipv6Addr::from_bits(!u128::MAX.unbounded_shr(bits))).into(),
    };
    format!("{first}/{bits}")
}

/// The author of an entry that a rule made is its decision.
const BY_DECISION: &str = "decision ";

/// The decision that an entry's author is.
pub(super) fn decision_of(author: Option<&str>) -> Option<DecisionId> {
    parse_id(author?.strip_prefix(BY_DECISION)?)
}

/// Puts an entry on a list for a decision, unless it is there for as long. Whether it did.
pub(super) fn put_for(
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

own_call! {
    /// Puts entries on a list, or changes them, and takes others off it: how many there were to take off.
    ListChange("@ListChange") -> i64 {
        list: String,
        put: Vec<ListEntry>,
        remove: Vec<String>,
    }
}

own_call! {
    /// Entries of a list in their order, those behind `after`. `None`: there is no such list.
    ListRead("@List") -> Option<Vec<ListEntry>> {
        list: String,
        after: String,
        limit: i64,
    }
}

own_call! {
    /// The names of all lists.
    ListNames("@Lists") -> Vec<String> {}
}

/// The procedures that change and read lists.
pub(super) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::own_everywhere(change),
        Procedure::own(read).read_only(),
        Procedure::own(names).read_only(),
    ]
}

/// Makes the lists that are not there, in one partition. A list that several policies name gets the first
/// entries of them all.
pub(crate) fn make(store: &mut Store, lists: &[ListUse], now_us: i64) -> Result<(), Abort> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_of_ipv4_may_be_written_as_ipv6() {
        let entries = ["::ffff:11.2.0.0/104", "::ffff:11.0.0.1", "::ffff:11.0.0.0/8", "2001:db8::1/32"];
        let entries = entries.map(|text| Matching::Network.entry(text).unwrap_or_default());
        assert_eq!(entries, ["11.0.0.0/8", "11.0.0.1/32", "", "2001:db8::/32"]);
    }

    #[test]
    fn the_entry_that_a_rule_makes_of_a_long_value_matches_that_value() {
        for matching in [Matching::Exact, Matching::Prefix] {
            for value in [64, 65, 2000].map(|characters| "é".repeat(characters)) {
                let entry = matching.entry_of_event(&value).expect("an entry");
                assert!(matching.any_entry(clip(&value), |asked| asked == entry), "{matching:?}");
            }
        }
    }
}
