//! Lists that rules look up, such as blocked customers or high-risk countries. Entries are stored in a
//! system table and can change without a deployment. Deploying a pack creates any missing lists that it
//! declares.

use super::{
    backlog::has_started,
    backlog_entries, journal,
    system_tables::{IndexKey, Partitions},
};
use crate::{
    formats::tokens::TokenKey,
    model::{DecisionId, LIST_MARKER, ListUse, Policies, TOKEN_PREFIX, hex, parse_id},
};
use serde::{
    Serialize,
    de::{Deserialize, Deserializer, Visitor},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Bound,
};
use tollgate_procedures::{
    abort::Abort,
    builtin::imports,
    builtin::tables::{
        Tables, TollgateBacklogEntries, TollgateFormerEntries, TollgateFormerEntriesRef, TollgateLists,
        TollgateListsRef,
    },
    parameter::ValueError,
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::{MultiTx, Tx},
};
use tollgate_schema::{suggest::did_you_mean, timestamp::MICROS_PER_DAY, value::Value};
use tollgate_storage::{Store, dynamic, key, replicated, tier::Direction, typed::Access};
use utoipa::openapi::{self, Object, OneOf, RefOr, Schema};

/// The index by list and entry.
pub(super) const BY_LIST_AND_ENTRY: usize = 0;

/// The archive's index by the time at which an entry was added.
const IN_ORDER: usize = 0;

/// The maximum number of entries in one change or response.
pub const ENTRIES_MAX: usize = 10_000;

/// The TTL of `TOLLGATE_FORMER_ENTRIES`.
const ARCHIVE_US: i64 = 400 * MICROS_PER_DAY;

/// The author prefix of entries added by a rule. The decision ID follows it.
const BY_DECISION: &str = "decision ";

/// Returns the ID of the decision that added an entry, given the entry's author.
pub fn decision_of(author: Option<&str>) -> Option<DecisionId> {
    parse_id(author?.strip_prefix(BY_DECISION)?)
}

/// Returns the author of the entries that a decision adds.
pub fn author_of(id: &DecisionId) -> String {
    format!("{BY_DECISION}{}", hex(id))
}

/// Returns the start and end of an entry that expires. One that no rule has added starts at 0, because lists
/// are often loaded after the events that they apply to.
fn period_of(row: TollgateListsRef<'_>) -> Option<(i64, i64)> {
    let (until_us, retained_us) = row.until().zip(row.retained_until())?;
    let since_us = decision_of(row.author()).map_or(0, |_| until_us - (retained_us - row.at()));
    Some((since_us, until_us))
}

/// Returns the start of an entry that a rule has added.
fn start_of(row: TollgateListsRef<'_>) -> Option<i64> {
    decision_of(row.author()).and(period_of(row)).map(|(since_us, _)| since_us)
}

/// Returns whether an entry covers `as_of_us`.
pub(super) fn covers(row: TollgateListsRef<'_>, as_of_us: i64) -> bool {
    period_of(row).is_none_or(|(since_us, until_us)| as_of_us < until_us && has_started(since_us, as_of_us))
}

/// Adds an entry that expires on behalf of a decision, unless it is already listed for at least as long.
/// Returns whether the list changed.
pub(crate) fn add_for_decision(
    partitions: &mut Partitions<'_, '_>,
    id: &DecisionId,
    row: TollgateLists<'_>,
) -> Result<bool, Abort> {
    let TollgateLists { list, entry, at, .. } = row;
    let since = partitions.as_of_us();
    let until = row.until.expect("the entries of rules expire");
    let is_backlog = partitions.backlog_us.is_some();

    // These lookups need no further partition, so an entry that is already listed causes no restart.
    let existing = partitions.list_entry(&IndexKey::new(list).text(entry).into_bytes());
    let existing = existing.map(TollgateListsRef::from);
    let is_outlasted = existing.is_some_and(|existing| existing.until().is_none_or(|end_us| end_us >= until));
    if is_outlasted && (!is_backlog || existing.is_some_and(|existing| covers(existing, since))) {
        return Ok(false);
    }

    let (store, table) = partitions.backlog_entries();
    if is_backlog && backlog_entries::covers(store, table, (list, entry), since, until - 1) {
        return Ok(false);
    }

    // Live events do not need this period, so it stays out of memory.
    let period = TollgateBacklogEntries {
        list,
        entry,
        at,
        since,
        until,
        decision: id,
        was_replaced: 0,
        removed_at: None,
    };
    if is_outlasted || is_backlog && until <= at {
        backlog_entries::add(partitions, period)?;
        journal::record_list(partitions.store_mut(0), (list, entry), Some(row.until), at)?;
        return Ok(true);
    }

    // A backlog may still need the period that this one replaces. Merging the two usually saves a row, but
    // keeps the entry in memory for longer, so a period grows to at most twice the rule's duration.
    let mut start_us = since;
    match existing.and_then(period_of) {
        Some((old_since, old_until)) if old_until >= since && old_since >= since - (until - since) => {
            start_us = old_since.min(since);
        }
        Some((since, until)) => {
            backlog_entries::add(
                partitions,
                TollgateBacklogEntries { since, until, was_replaced: 1, ..period },
            )?;
        }
        None => {}
    }

    let author = author_of(id);
    let row = TollgateLists { author: Some(&author), retained_until: Some(at + until - start_us), ..row };
    partitions.change_lists(|tx| put_entry(tx, row))?;
    Ok(true)
}

/// Adds or replaces an entry. One that expires is archived in advance, so that its expiry takes no work.
fn put_entry(tx: &mut Tx<'_>, row: TollgateLists<'_>) -> Result<(), Abort> {
    let TollgateLists { list, entry, at, until, author, .. } = row;
    archive_entry(tx, list, entry, false)?;
    tx.tollgate_lists().upsert(row)?;
    journal::record_list(tx.store_mut(), (list, entry), Some(until), at)?;

    if let Some(until_us) = until {
        let ended_at = until_us.max(at);
        let since = tx.read().tollgate_lists().get(list, entry).and_then(start_of);
        tx.tollgate_former_entries().upsert(TollgateFormerEntries {
            list,
            entry,
            at,
            until,
            author,
            ended_at,
            was_removed: 0,
            since,
        })?;
    }

    Ok(())
}

/// Archives an entry before it is replaced or removed, so that backtests can reconstruct the list.
fn archive_entry(tx: &mut Tx<'_>, list: &str, entry: &str, is_removed: bool) -> Result<(), Abort> {
    let read = tx.read();
    let ended_at = tx.now_us();
    let Some(row) = read.tollgate_lists().get(list, entry) else { return Ok(()) };

    // An entry with this timestamp was written by this transaction (invariant 5), so it has no past.
    if row.at() == ended_at {
        tx.tollgate_former_entries().delete(ended_at, list, entry)?;
        return Ok(());
    }

    // An entry that expires is archived already. Renewing it does not read that row from disk, unless
    // backtests would consider it active again once its successor has left the archive.
    let ends_in_time = row.until().is_some_and(|until_us| until_us <= ended_at + ARCHIVE_US);
    if entry == LIST_MARKER || ends_in_time && !is_removed {
        return Ok(());
    }

    let at = row.at();
    let until = row.until();
    let since = start_of(row);
    let author = row.author().map(str::to_string);
    let author = author.as_deref();
    let was_removed = is_removed.into();

    tx.tollgate_former_entries().upsert(TollgateFormerEntries {
        list,
        entry,
        at,
        until,
        author,
        ended_at,
        was_removed,
        since,
    })?;

    Ok(())
}

/// A list entry in JSON or TOML. Accepts a string or an integer.
#[derive(Debug, Serialize)]
pub struct EntryText(pub String);

impl utoipa::PartialSchema for EntryText {
    fn schema() -> RefOr<Schema> {
        let either = OneOf::builder()
            .item(Object::with_type(openapi::Type::String))
            .item(Object::with_type(openapi::Type::Integer));
        either.description(Some("A list entry.")).into()
    }
}

impl utoipa::ToSchema for EntryText {}

impl<'de> Deserialize<'de> for EntryText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<EntryText, D::Error> {
        struct TextOrInteger;
        impl Visitor<'_> for TextOrInteger {
            type Value = String;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string or an integer")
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
    /// A list entry and its metadata.
    struct ListEntry {
        entry: String,
        /// The expiry time in microseconds since the Unix epoch, or `None` if the entry is permanent.
        until_us: Option<i64>,
        reason: Option<String>,
        /// The user or decision that added the entry.
        author: Option<String>,
        at_us: i64,
    }
}

impl ListEntry {
    /// Orders the versions of an entry, so that the greatest lasts longest and has a reason if possible.
    fn rank(&self) -> (i64, bool) {
        (self.until_us.unwrap_or(i64::MAX), self.reason.is_some())
    }
}

message! {
    /// The number of distinct entries on which a change had each effect.
    #[derive(Default)]
    struct ListCounts {
        /// The entries that were not listed.
        added: i64,
        /// The entries that got a later expiry or another reason.
        updated: i64,
        /// The entries that are unchanged, because they were already listed for at least as long.
        kept: i64,
        removed: i64,
    }
}

impl std::iter::Sum for ListCounts {
    fn sum<I: Iterator<Item = ListCounts>>(counts: I) -> ListCounts {
        counts.fold(ListCounts::default(), |total, next| ListCounts {
            added: total.added + next.added,
            updated: total.updated + next.updated,
            kept: total.kept + next.kept,
            removed: total.removed + next.removed,
        })
    }
}

system_call! {
    /// Removes list entries, and then adds others. Adding never shortens an entry, so to replace one
    /// unconditionally, do both.
    ListChange("@ListChange") -> ListCounts {
        list: String,
        put: Vec<ListEntry>,
        remove: Vec<String>,
    }
}

system_call! {
    /// Returns the entries that sort after `after`, in order, or `None` if the list does not exist.
    ListRead("@List") -> Option<Vec<ListEntry>> {
        list: String,
        after: String,
        limit: i64,
    }
}

system_call! {
    /// Returns the names of all lists.
    ListNames("@Lists") -> Vec<String> {}
}

system_call! {
    /// Returns the time from which `lists` are complete, or `None` if expiry has deleted no entry that was
    /// active at `since_us` or later. It runs in partition 0.
    ListExpiries("@ListExpiries") -> Option<i64> {
        lists: Vec<String>,
        since_us: i64,
    }
}

/// Returns the system procedures that change and read lists.
pub(crate) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::system_multi(change).loading(),
        Procedure::system(read).read_only(),
        Procedure::system(names).read_only(),
        Procedure::system(expiries).read_only(),
    ]
}

/// Creates the missing lists in a database. `stores` must hold all partitions.
pub fn deploy(stores: &mut [&mut Store], lists: &[ListUse], now_us: i64) -> Result<(), Abort> {
    if lists.is_empty() {
        return Ok(());
    }

    replicated::reclaim(stores, |stores| create_missing(stores[0], lists, now_us))
}

/// Checks that the lists that a change tokenizes have no plaintext entries. `store` must be partition 0.
pub fn check_new_tokens(store: &Store, before: &Policies, after: &Policies) -> Result<(), Abort> {
    let lists = after.iter().filter(|policy| policy.has_tokens()).flat_map(|policy| &policy.sources.lists);
    lists
        .filter(|list| after.is_list_tokenized(&list.name) && !before.is_list_tokenized(&list.name))
        .try_for_each(|list| check_only_tokens(store, &list.name))
}

fn check_only_tokens(store: &Store, list: &str) -> Result<(), Abort> {
    let Some(table) = store.catalog().find("TOLLGATE_LISTS") else { return Ok(()) };
    let end = IndexKey::new(list).into_bytes();

    // Tokens are adjacent in the index, so any other entry sorts before or after all of them.
    for start in [LIST_MARKER, &format!("{TOKEN_PREFIX}g")] {
        let start = IndexKey::new(list).text(start).into_bytes();
        let mut rows =
            store.index_range(table, BY_LIST_AND_ENTRY, Bound::Excluded(&start), Bound::Included(&end));
        if rows.next().is_some_and(|row| !TollgateListsRef::from(row).entry().starts_with(TOKEN_PREFIX)) {
            return Err(Abort::user(format!(
                "list {list} has plaintext entries, which would never match a token; remove them first, or \
                 declare a list with another name, and add them again after the deployment"
            )));
        }
    }

    Ok(())
}

/// Creates the missing lists in one partition. A list declared by several policies gets the initial entries
/// of all of them.
pub fn create_missing(store: &mut Store, lists: &[ListUse], now_us: i64) -> Result<(), Abort> {
    let Some(table) = store.catalog().find("TOLLGATE_LISTS") else { return Ok(()) };

    // Find all missing lists before creating any, so that a list declared twice gets both sets of entries.
    let mut missing = Vec::new();
    for list in lists {
        if dynamic::find(store, table, &[Value::from(list.name.as_str()), Value::from(LIST_MARKER)])?
            .is_none()
        {
            missing.push(list);
        }
    }

    for list in missing {
        let row = |entry: &str| {
            let list = Value::from(list.name.as_str());
            let entry = Value::from(entry);
            [list, entry, Value::Null, Value::Null, Value::Null, Value::Timestamp(now_us), Value::Null]
        };

        for entry in std::iter::once(LIST_MARKER).chain(list.initial_entries.iter().map(String::as_str)) {
            dynamic::upsert(store, table, &row(entry), &[], now_us)?;
        }
    }

    Ok(())
}

/// Applies a [`ListChange`].
pub fn change(tx: &mut MultiTx<'_>, call: ListChange) -> Result<ListCounts, Abort> {
    let first = tx.partition(0);
    let is_only_in_backlog = |entry: &&String| {
        first.read().tollgate_lists().get(&call.list, entry).is_none()
            && backlog_entries::exists(&first, &call.list, entry)
    };
    let only_in_backlog = BTreeSet::from_iter(call.remove.iter().filter(is_only_in_backlog)).len();

    // A removal also ends the entries that rules have added in a backlog.
    for partition in 0..tx.partitions() {
        let tx = &mut tx.partition(partition);
        for entry in &call.remove {
            backlog_entries::remove(tx, &call.list, entry)?;
        }
    }

    let counts = tx.everywhere(|tx| Ok(change_entries(tx, call)))??;
    Ok(ListCounts { removed: counts.removed + only_in_backlog as i64, ..counts })
}

fn change_entries(
    tx: &mut Tx<'_>,
    ListChange { list, put, remove }: ListChange,
) -> Result<ListCounts, Abort> {
    if tx.read().tollgate_lists().get(&list, LIST_MARKER).is_none() {
        let names = names(tx, ListNames {})?;
        let hint = did_you_mean(&list, names.iter().map(String::as_str));
        return Err(Abort::user(format!("list {list} is not declared in the [lists] of any policy{hint}")));
    }

    let now_us = tx.now_us();

    // The marker records that the list exists, so callers can neither remove nor overwrite it.
    let mut removed = 0;
    for entry in remove.iter().filter(|entry| *entry != LIST_MARKER) {
        // A full node stops a transaction that archives many entries before it has deleted any.
        archive_entry(tx, &list, entry, true)?;
        if tx.tollgate_lists().delete(&list, entry)? {
            journal::record_list(tx.store_mut(), (&list, entry), None, now_us)?;
            removed += 1;
        }
    }

    Ok(ListCounts { removed, ..add_entries(tx, &list, &put)? })
}

/// Adds entries on behalf of a user or an import. An existing entry never loses time or its reason.
fn add_entries(tx: &mut Tx<'_>, list: &str, entries: &[ListEntry]) -> Result<ListCounts, Abort> {
    let mut distinct = BTreeMap::new();
    for entry in entries.iter().filter(|entry| entry.entry != LIST_MARKER) {
        let best = distinct.entry(&entry.entry).or_insert(entry);
        if entry.rank() >= best.rank() {
            *best = entry;
        }
    }

    let now_us = tx.now_us();
    let mut counts = ListCounts::default();
    for new in distinct.into_values() {
        let mut reason = new.reason.clone();
        let read = tx.read();
        let old = read.tollgate_lists().get(list, &new.entry);
        let old_end_us = old.map(|old| old.until().unwrap_or(i64::MAX));
        let new_end_us = new.until_us.unwrap_or(i64::MAX);

        let has_new_reason = reason.is_some() && reason.as_deref() != old.and_then(|old| old.reason());
        if old_end_us > Some(new_end_us) || old_end_us == Some(new_end_us) && !has_new_reason {
            counts.kept += 1;
            continue;
        }

        // An expired entry stays in the table while an import is behind.
        if let Some(old) = old.filter(|_| old_end_us > Some(now_us)) {
            counts.updated += 1;

            // The reason of a rule is masked and erased by its author, so another author must not inherit it.
            if reason.is_none() && decision_of(old.author()).is_none() {
                reason = old.reason().map(str::to_string);
            }
        } else {
            counts.added += 1;
        }

        put_entry(
            tx,
            TollgateLists {
                list,
                entry: &new.entry,
                until: new.until_us,
                reason: reason.as_deref(),
                author: new.author.as_deref(),
                at: now_us,
                retained_until: new.until_us,
            },
        )?;
    }

    Ok(counts)
}

fn read(tx: &mut Tx<'_>, ListRead { list, after, limit }: ListRead) -> Result<Option<Vec<ListEntry>>, Abort> {
    let read = tx.read();
    let lists = read.tollgate_lists();
    if lists.get(&list, LIST_MARKER).is_none() {
        return Ok(None);
    }

    let encode_key = |entry: Option<&str>| {
        let mut bytes = Vec::new();
        key::push_text(Some(list.as_bytes()), &mut bytes);
        if let Some(entry) = entry {
            key::push_text(Some(entry.as_bytes()), &mut bytes);
        }
        bytes
    };

    // The upper bound is a key prefix, which includes every entry of the list.
    let from = encode_key(Some(&after));
    let to = encode_key(None);
    let table = tx.tables()[usize::from(TollgateLists::ID)];
    let rows = tx.store().index_range(table, BY_LIST_AND_ENTRY, Bound::Excluded(&from), Bound::Included(&to));

    // Expired entries are retained while an import is behind.
    let now_us = tx.now_us();
    let rows = rows.map(TollgateListsRef::from).filter(|row| row.until().is_none_or(|until| until > now_us));
    let rows = rows.take(usize::try_from(limit).unwrap_or(0).min(ENTRIES_MAX));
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
    let table = tx.tables()[usize::from(TollgateLists::ID)];
    let first = |from: Bound<&[u8]>| {
        let row = tx.store().index_range(table, BY_LIST_AND_ENTRY, from, Bound::Unbounded).next()?;
        Some(TollgateListsRef::from(row).list().to_string())
    };

    // Skip from list to list, because each can have millions of entries.
    let next = |name: &String| first(Bound::Excluded(&IndexKey::new(name).into_bytes()));
    let names = std::iter::successors(first(Bound::Unbounded), next).collect();
    Ok(names)
}

fn expiries(tx: &mut Tx<'_>, ListExpiries { lists, since_us }: ListExpiries) -> Result<Option<i64>, Abort> {
    /// The number of archived entries after which the search gives up, because it blocks the partition.
    const ROWS_MAX: usize = 10_000;

    let expired_us = imports::lists_expired_until_us(tx);
    if since_us >= expired_us {
        return Ok(None);
    }

    let read = tx.read();
    let is_missing = |row: TollgateFormerEntriesRef<'_>| {
        row.was_removed() == 0
            && row.until().is_some_and(|until_us| since_us < until_us && until_us <= expired_us)
            && lists.iter().any(|list| list == row.list())
            && read.tollgate_lists().get(row.list(), row.entry()).is_none_or(|kept| kept.at() != row.at())
    };

    let archive = tx.store().reader(tx.tables()[usize::from(TollgateFormerEntries::ID)]);
    let mut rows = archive.index_range(IN_ORDER, Bound::Unbounded, Bound::Unbounded, Direction::Forward);
    let is_found = rows.by_ref().take(ROWS_MAX).any(|row| is_missing(row.row().into()));
    let is_uncertain =
        rows.next().is_some_and(|row| TollgateFormerEntriesRef::from(row.row()).at() <= expired_us);
    Ok((is_found || is_uncertain).then_some(expired_us))
}

/// Returns a function that converts an entry to the canonical form that rules look up, or fails if the entry
/// could never match. Entries of a tokenized list are tokenized with `key`.
pub fn entry_normalizer<'k>(
    policies: &Policies,
    list: &str,
    key: Option<&'k TokenKey>,
) -> impl Fn(&str) -> Result<String, ValueError> + use<'k> {
    let (matching, number_type) = policies.list_format(list).unwrap_or_default();
    let key = if policies.is_list_tokenized(list) { key } else { None };
    let uses = policies
        .iter()
        .flat_map(|policy| policy.sources.lists.iter().map(move |list_use| (policy, list_use)));
    let uses =
        uses.filter(|(_, list_use)| list_use.name == list && matching != crate::model::Matching::Network);
    let normalizers =
        Vec::from_iter(uses.map(|(policy, list_use)| policy.event.normalizer(&list_use.column)));
    let has_domains = policies.iter().flat_map(|policy| policy.with_follow_ups()).any(|rules| {
        let index = rules.sources.lists.iter().position(|list_use| list_use.name == list);
        index.is_some_and(|index| rules.logic.program.looks_up_domains(index))
    });

    move |entry| {
        // Policies can normalize the column differently. The first one that changes the entry wins.
        let normalized =
            normalizers.iter().map(|normalizer| normalizer.apply(entry)).find(|text| text != entry);
        let entry = normalized.as_deref().unwrap_or(entry);
        match key {
            Some(key) => key.token(entry).map_err(|reason| ValueError::Invalid(reason.to_string())),
            None if has_domains && !entry.contains('@') => {
                matching.typed_entry(&entry.to_lowercase(), number_type)
            }
            None => matching.typed_entry(entry, number_type),
        }
    }
}
