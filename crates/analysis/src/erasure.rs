//! Data erasure: finds and removes what a pack stores about one entity (the *subject*). A second search that
//! finds nothing verifies the erasure. This module does not modify the WAL, snapshots or backups.
//!
//! The rows in memory are scanned, whereas those on disk are looked up by key wherever an index allows it.
//! Matches are deleted or blanked in small batches while the search runs.

mod decisions;
mod entries;
mod lake;
mod ownership;
mod records;
mod scope;
mod strays;
mod streams;
mod text;
mod views;

pub use lake::ErasedKey;
pub use records::{RecordFilter, Relation};
pub use streams::BlankedRow;

use crate::{HistorySnapshot, Progress};
use bytes::Bytes;
use decisions::DecisionIds;
use entries::PersonalEntries;
use scope::{KeyColumns, Scope};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use text::{WORD_BYTES_MIN, has_key, has_word, mentions};
use tollgate_casework::{
    comments::{self, CommentKind, words},
    search::indexer,
    webhooks::payload::EventType,
};
use tollgate_procedures::{
    abort::Abort,
    builtin::{
        replies,
        tables::{
            TollgateAudit, TollgateAuditRef, TollgateComments, TollgateCommentsRef, TollgateDeliveries,
            TollgateDeliveriesRef, TollgateRepliesRef, TollgateSessions, TollgateSessionsRef,
        },
    },
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::MultiTx,
};
use tollgate_rules::{
    Policies, Policy,
    compile::reason_templates,
    model::{EntityPath, SystemTables, clip, text_of},
    parse_id,
    runtime::{cases, decision_ids, system_tables::id_of},
};
use tollgate_schema::{
    catalog::{PackDef, TableDef, TableId},
    decision_tables::{DecisionRow, DecisionTable},
    fingerprint::fingerprint,
    mask::blank,
    record::{column_value, decode_row},
    row::RowRef,
    types::Type,
    value::Value,
};
use tollgate_storage::{
    ReadSnapshot, Store, dynamic, key, replicated,
    tier::{RowStream, TableReader},
};

/// The number of rows per transaction. It is small because the transaction blocks all partitions.
const BATCH_ROWS: usize = 128;

message! {
    /// A row that refers to the subject.
    struct MatchedRow {
        partition: u16,
        table: u16,
        fixed: Bytes,
        tail: Bytes,
        /// Whether it is a list or ledger entry that loses only its reason.
        is_kept: bool,
    }
}

system_call! {
    /// Deletes or blanks the given rows, skipping any that no longer exist.
    Erase("@Erase") -> () {
        /// The fingerprint of the catalog at the time of the search.
        fingerprint: u32,
        matches: Vec<MatchedRow>,
        blanks: Vec<BlankedRow>,
        /// The keys to remove from Parquet exports.
        keys: Vec<ErasedKey>,
    }
}

/// The entity to erase.
pub struct Subject<'a> {
    entity: &'a str,
    key: &'a str,
    /// Its personal strings. They are kept between searches, because the first one deletes their source.
    texts: BTreeSet<String>,
}

impl<'a> Subject<'a> {
    pub fn new(entity: &'a str, key: &'a str) -> Subject<'a> {
        Subject { entity, key, texts: BTreeSet::new() }
    }
}

/// The policies and tables that determine where an erasure searches for copies of the subject's data.
#[derive(Clone, Copy)]
pub struct CopySources<'a> {
    pub policies: &'a Policies,
    /// The tables in which any text column can have a copy.
    pub untracked_tables: &'a BTreeSet<TableId>,
}

/// The results of a search for data to erase.
#[derive(Default)]
pub struct ErasureMatches {
    pub fingerprint: u32,
    /// Whether any row was deleted or blanked.
    pub has_changed: bool,
    /// The number of deleted rows per table.
    pub in_tables: BTreeMap<String, u64>,
    /// The number of rows per stream or table that stay, without the subject's values.
    pub blanked: BTreeMap<String, u64>,
    /// The number of groups per view that retain the subject's data and cannot be deleted.
    pub left_in_views: BTreeMap<String, u64>,
    /// The tables, streams, lists and topics with the subject's strings, in rows that may be someone else's.
    pub strays: BTreeSet<String>,
    /// The places of the dead letters that have the subject's key, but no readable owner.
    pub unowned_records: BTreeSet<String>,
    /// The dead-letter topics that could not be searched, each with the reason.
    pub unread_topics: BTreeMap<String, String>,
    /// The number of rows per stream that have personal data of an entity that can no longer be identified.
    pub left_in_streams: BTreeMap<String, u64>,
    /// The streams and tables that keep the subject's rows, which identify its values in those views.
    pub held_back: BTreeSet<String>,
    /// The policies of other packs that decide the subject's events, but have no entity for its key.
    pub left_in_policies: BTreeSet<String>,
    /// The number of audit events that mention the subject.
    pub left_in_audit_log: u64,
    /// The test for the subject's dead letters, which the caller must search.
    pub records: RecordFilter,
}

impl ErasureMatches {
    fn report(&mut self, view: &TableDef, groups: u64) {
        if groups > 0 {
            *self.left_in_views.entry(view.name.clone()).or_default() += groups;
        }
    }
}

/// The treatment of a row that has the subject's data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Remedy {
    Delete,
    /// Keeps a list or ledger entry of another entity, but not its reason.
    ClearReason,
    /// Only counts the group of a view, which makes the erasure fail.
    Report,
}

/// A callback that runs a call in the database.
pub type Delete<'d> = &'d mut dyn FnMut(Erase) -> Result<(), Abort>;

struct Search<'a, 'v> {
    now_us: i64,
    delete: Delete<'a>,
    /// The matches that have not been deleted yet.
    batch: Vec<MatchedRow>,
    blanks: Vec<BlankedRow>,
    snapshot: &'a HistorySnapshot<'v>,
    progress: &'a mut dyn Progress,
    key: String,
    /// The key to search for in reasons, or `None` if it could occur there by coincidence.
    word: Option<String>,
    /// See [`Subject::texts`].
    texts: &'a mut BTreeSet<String>,
    /// The tables whose rows this search must not delete.
    spared: BTreeSet<TableId>,
    matches: ErasureMatches,
}

/// Passes all data that a pack stores about the subject to `delete`, along with that of
/// the packs that share its events. `now_us` must not precede the snapshot.
///
/// # Errors
///
/// Fails if the entity is unknown, the key is invalid, or `progress` cancels the search.
pub fn run(
    snapshot: &HistorySnapshot<'_>,
    CopySources { policies, untracked_tables }: CopySources<'_>,
    pack: &PackDef,
    Subject { entity, key, texts }: &mut Subject<'_>,
    now_us: i64,
    delete: Delete<'_>,
    progress: &mut dyn Progress,
) -> Result<ErasureMatches, Abort> {
    let catalog = snapshot.catalog();
    let own = Scope::new(policies, pack, entity)?;
    if key.is_empty() {
        return Err(Abort::user(format!("key must not be empty; specify the {entity} to erase")));
    }

    progress.begin("searching and deleting", None);
    let keys = own.spellings(key)?;
    let fields = own.columns.all.iter().map(|name| name.to_string()).collect();
    let (others, left_in_policies) = own.in_other_packs(policies, catalog)?;
    let mut matches =
        ErasureMatches { fingerprint: fingerprint(catalog), left_in_policies, ..ErasureMatches::default() };

    // The other packs come first, and leave the shared event rows to the last search.
    let shared = own.columns.tables(catalog, pack)?;
    let mut searched = BTreeSet::new();
    let scopes = others.iter().map(|scope| (scope, shared.clone())).chain([(&own, BTreeSet::new())]);
    for (scope, spared) in scopes {
        searched.extend(scope.columns.tables(catalog, scope.pack)?);
        for key in &keys {
            let mut search = Search {
                now_us,
                delete: &mut *delete,
                batch: Vec::new(),
                blanks: Vec::new(),
                snapshot,
                progress: &mut *progress,
                key: key.clone(),
                word: is_searchable_in_reasons(key, scope.pack).then(|| key.clone()),
                texts: &mut *texts,
                spared: spared.clone(),
                matches,
            };

            search.pack(policies, scope)?;
            if std::ptr::eq(scope, &own) {
                search.verify(CopySources { policies, untracked_tables }, scope, &searched)?;
            }
            matches = search.matches;
        }
    }

    let normalizers = own.paths.iter().map(|(_, path)| path.normalizer.clone()).collect();
    let texts = texts.iter().map(|text| text.to_lowercase()).collect();
    matches.records = RecordFilter { keys, normalizers, fields, texts };
    Ok(matches)
}

/// Returns whether finding `key` in a reason identifies the subject. A short number could be an amount, and a
/// word from a reason template occurs for every entity.
fn is_searchable_in_reasons(key: &str, pack: &PackDef) -> bool {
    (key.len() >= WORD_BYTES_MIN || key.parse::<i64>().is_err())
        && !reason_templates(pack).any(|reason| has_word(&reason, key))
}

impl<'v> Search<'_, 'v> {
    /// Searches everything that one pack stores.
    fn pack(&mut self, policies: &Policies, scope: &Scope<'_>) -> Result<(), Abort> {
        let Scope { pack, entity, paths, columns } = scope;
        let personal = PersonalEntries::new(policies, pack, self.snapshot.catalog());
        let texts = self.personal_texts(scope)?;
        self.texts.extend(texts);

        let ids = self.find_decisions(policies, pack, paths, columns)?;
        let entries = self.lists(policies, pack, &columns.all, &personal, &ids)?;
        self.journal(paths, &entries)?;
        self.ledgers(policies, pack, paths, &personal, &ids)?;
        self.replies(paths, &ids)?;
        self.notifications(&pack.name, entity, &ids)?;
        self.comments(pack, entity)?;
        self.decisions(&ids)?;

        // The event rows come last, because the totals need their labels when a decision is deleted.
        self.tables(scope)?;
        self.send_batch()?;
        self.lake(policies, pack, columns)
    }

    /// Looks for the data that an erasure cannot remove, once nothing else is left.
    fn verify(
        &mut self,
        sources: CopySources<'_>,
        scope: &Scope<'_>,
        searched: &BTreeSet<TableId>,
    ) -> Result<(), Abort> {
        if self.matches.has_changed {
            return Ok(());
        }

        self.strays(sources, scope, searched)?;
        self.audit_log()
    }

    /// Searches the pack's tables and streams. Those of other packs are skipped, because a column with the
    /// same name may identify a different entity.
    fn tables(&mut self, scope: &Scope<'_>) -> Result<(), Abort> {
        let catalog = self.snapshot.catalog();
        let key = self.key.clone();

        // The streams come first, because some of their rows are found through the event rows.
        let ids = scope.columns.tables(catalog, scope.pack)?;
        for &id in ids.iter().filter(|id| catalog.table(**id).is_stream()) {
            self.stream(id, scope)?;
        }

        for id in ids {
            let table = catalog.table(id);
            let columns = scope.columns.positions(id, table);
            let is_kept = self.spared.contains(&id) || self.matches.held_back.contains(&table.name);
            if is_kept || columns.is_empty() || table.is_view() || table.is_stream() {
                continue;
            }

            self.indexed_table(
                id,
                |_, reader| disk_rows_with_key(reader, table, &columns, &key),
                |_, row| columns.iter().any(|column| is_key(&column_value(table, row, *column), &key)),
            )?;
        }

        Ok(())
    }

    /// Searches the built-in streams and the undelivered webhook messages.
    fn notifications(&mut self, pack: &str, entity: &str, ids: &DecisionIds) -> Result<(), Abort> {
        let key = self.key.clone();
        let word = self.word.clone();
        let catalog = self.snapshot.catalog();
        let data_of = |body: &str| serde_json::from_str::<Json>(body).unwrap_or_default()["data"].take();
        let is_own = |data: &Json| {
            let is_subject = data["entity"] == entity && data["entity_key"] == clip(&key);

            // Another customer's decision can have the same ID.
            let id = data["decision_id"].as_str().and_then(parse_id);
            let is_by_decision = data["entity"] != entity && id.is_some_and(|id| ids.contains(&id));
            is_by_decision || data["pack"] == pack && is_subject
        };
        let is_mentioned =
            |data: &Json| data["pack"] == pack && mentions(data["reasons"].as_str(), word.as_deref());

        for event in EventType::ALL {
            let Some(id) = catalog.find(event.stream()) else { return Ok(()) };
            let stream = catalog.table(id);
            let positions =
                |names: &[&str]| Vec::from_iter(names.iter().filter_map(|name| stream.column(name)));
            let texts = positions(&["SEVERITY", "REASONS"]);
            let identifiers = positions(&["DECISION_ID", "EVENT_ID", "ENTITY_KEY", "CASE_ID"]);

            // The other columns stay, so that a row still makes a valid webhook message.
            self.blank_rows(id, |row| {
                let data = data_of(&event.render(0, row).1);
                if !is_own(&data) {
                    return is_mentioned(&data).then(|| streams::redacted(stream, row, &key, &texts))?;
                }

                let mut values = decode_row(stream, row);
                for &column in texts.iter().chain(&identifiers) {
                    values[column] = blank(&stream.columns[column]);
                }
                Some(values)
            })?;
        }

        self.table(self.snapshot.tables.table_id(TollgateDeliveries::ID), |row| {
            let data = data_of(TollgateDeliveriesRef::from(row).payload());
            is_own(&data) || is_mentioned(&data)
        })
    }

    /// Searches the responses that are cached for idempotency keys.
    fn replies(&mut self, paths: &[(&Policy, &EntityPath)], ids: &DecisionIds) -> Result<(), Abort> {
        let key = self.key.clone();
        let is_match = |text: &str| text == key || parse_id(text).is_some_and(|id| ids.contains(&id));
        let is_reply = |procedure: &[u8], reply: &[u8]| {
            paths
                .iter()
                .any(|(policy, _)| procedure.eq_ignore_ascii_case(policy.trigger.procedure.as_bytes()))
                && embedded_strings(reply).any(is_match)
        };

        self.table(self.snapshot.tables.table_id(TollgateSessions::ID), |row| {
            let session = TollgateSessionsRef::from(row);
            is_reply(session.identity().split(|byte| *byte == 0).next().unwrap_or_default(), session.reply())
        })?;

        // Declines are encrypted, and only the original request can decrypt them.
        let catalog = self.snapshot.catalog();
        for table in replies::TABLES.into_iter().filter_map(|name| catalog.find(name)) {
            self.table(table, |row| {
                let row = TollgateRepliesRef::from(row);
                row.is_decline() == 0 && is_reply(row.procedure_name().as_bytes(), row.reply())
            })?;
        }

        Ok(())
    }

    /// Searches for comments on the subject, and for those that mention it. A case is deleted with its last
    /// review, along with its comments.
    fn comments(&mut self, pack: &PackDef, entity: &str) -> Result<(), Abort> {
        let subject = comments::entity_subject(entity, &self.key);
        let word = self.word.clone().filter(|word| word.len() >= WORD_BYTES_MIN);
        let snapshot = self.snapshot;
        let now_us = self.now_us;
        let subject = subject.as_str();

        self.indexed_table(
            snapshot.tables.table_id(TollgateComments::ID),
            |partition, reader| {
                let own = reader.disk_lookup(0)?(&encode(subject.as_bytes()));
                let Some(word) = &word else { return Some(own) };

                let view = &snapshot.snapshots[usize::from(partition)];
                let others = words::candidates(view, &snapshot.tables, word, now_us)?
                    .filter(move |row| TollgateCommentsRef::from(row.row()).subject() != subject);
                Some(Box::new(own.chain(others)))
            },
            |_, row| {
                let row = TollgateCommentsRef::from(row);
                let is_comment = row.kind() == CommentKind::Comment as i8;
                let is_in_scope = is_comment && (row.pack().is_empty() || row.pack() == pack.name);
                row.subject() == subject || is_in_scope && mentions(Some(row.body()), word.as_deref())
            },
        )
    }

    /// Counts matching audit events. They cannot be deleted, because the audit log is a hash chain.
    fn audit_log(&mut self) -> Result<(), Abort> {
        let Some(word) = &self.word else { return Ok(()) };
        let stream = self.snapshot.tables.table_id(TollgateAudit::ID);
        for row in self.snapshot.snapshots_for(stream).iter().flat_map(|view| view.stream_rows(stream)) {
            let row = TollgateAuditRef::from(row.row());
            self.progress.step()?;
            self.matches.left_in_audit_log += u64::from(has_key(row.subject(), word));
        }
        Ok(())
    }

    fn table(&mut self, table: TableId, is_match: impl Fn(RowRef<'_>) -> bool) -> Result<(), Abort> {
        self.indexed_table(table, |_, _| None, |_, row| is_match(row))
    }

    fn send_batch(&mut self) -> Result<(), Abort> {
        if self.batch.is_empty() && self.blanks.is_empty() {
            return Ok(());
        }

        self.matches.has_changed = true;
        (self.delete)(Erase {
            fingerprint: self.matches.fingerprint,
            matches: std::mem::take(&mut self.batch),
            blanks: std::mem::take(&mut self.blanks),
            keys: Vec::new(),
        })
    }

    /// Like [`Search::remedy_table`], but deletes all matching rows.
    fn indexed_table<'r>(
        &mut self,
        table: TableId,
        look_up: impl Fn(u16, TableReader<'r>) -> Option<RowStream<'r>>,
        is_match: impl Fn(u16, RowRef<'_>) -> bool,
    ) -> Result<(), Abort>
    where
        'v: 'r,
    {
        self.remedy_table(table, look_up, |partition, row| is_match(partition, row).then_some(Remedy::Delete))
    }

    /// Searches a table or view in each partition. See [`rows_of`] for `look_up`.
    fn remedy_table<'r>(
        &mut self,
        table: TableId,
        look_up: impl Fn(u16, TableReader<'r>) -> Option<RowStream<'r>>,
        remedy_of: impl Fn(u16, RowRef<'_>) -> Option<Remedy>,
    ) -> Result<(), Abort>
    where
        'v: 'r,
    {
        let snapshot = self.snapshot;
        let is_replicated = snapshot.catalog().is_replicated(table);
        let views = if is_replicated { &snapshot.snapshots[..1] } else { snapshot.snapshots };
        let definition = snapshot.catalog().table(table);

        for (partition, view) in (0..).zip(views) {
            for row in rows_of(view, table, |reader| look_up(partition, reader)) {
                let row = row.row();
                self.progress.step()?;
                let Some(remedy) = remedy_of(partition, row) else { continue };
                let counts = match remedy {
                    Remedy::Delete => &mut self.matches.in_tables,
                    Remedy::ClearReason => &mut self.matches.blanked,
                    Remedy::Report => {
                        self.matches.report(definition, 1);
                        continue;
                    }
                };

                if let Some(name) = reported_name(definition) {
                    *counts.entry(name.to_string()).or_default() += 1;
                }

                self.batch.push(MatchedRow {
                    partition,
                    table,
                    fixed: Bytes::copy_from_slice(row.fixed),
                    tail: Bytes::copy_from_slice(row.tail),
                    is_kept: remedy == Remedy::ClearReason,
                });
                if self.batch.len() == BATCH_ROWS {
                    self.send_batch()?;
                }
            }
        }

        Ok(())
    }
}

/// Returns the rows of a table or view that may match. `look_up` returns those on disk, or `None` if they
/// must all be scanned.
fn rows_of<'r>(
    view: &'r ReadSnapshot,
    table: TableId,
    look_up: impl FnOnce(TableReader<'r>) -> Option<RowStream<'r>>,
) -> RowStream<'r> {
    if !view.catalog().table(table).is_view()
        && view.has_disk_rows(table)
        && let Some(on_disk) = look_up(view.reader(table))
    {
        Box::new(view.reader(table).memory_rows().chain(on_disk))
    } else {
        view.stream_rows(table)
    }
}

/// Encodes a key for a string or integer column. Returns `None` if the column cannot hold it.
fn encode_key(key: &str, column_type: Type) -> Option<Vec<u8>> {
    if !column_type.is_integer() {
        return Some(encode(key.as_bytes()));
    }

    let number = key.parse().ok().filter(|number| column_type.can_hold(*number))?;
    let mut encoded = Vec::new();
    key::push_integer(number, column_type, &mut encoded);
    Some(encoded)
}

/// Encodes a string or binary key.
fn encode(bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    key::push_text(Some(bytes), &mut encoded);
    encoded
}

/// Returns the disk rows that have `key` in one of the `columns`, or `None` if that takes a scan.
fn disk_rows_with_key<'r>(
    reader: TableReader<'r>,
    table: &'r TableDef,
    columns: &'r [usize],
    key: &'r str,
) -> Option<RowStream<'r>> {
    let mut streams = Vec::new();
    for (position, &column) in columns.iter().enumerate() {
        let column_type = table.columns[column].column_type;
        if !column_type.is_integer() && !matches!(column_type, Type::Varchar { .. } | Type::Uuid) {
            return None;
        }
        let Some(encoded) = encode_key(key, column_type) else { continue };

        // A row with the key in several columns is returned only for the first.
        streams.push(reader.disk_lookup(column)?(&encoded).filter(move |row| {
            !columns[..position].iter().any(|earlier| is_key(&column_value(table, row.row(), *earlier), key))
        }));
    }

    Some(Box::new(streams.into_iter().flatten()))
}

/// Returns the name under which the rows of a table are counted, or `None` if they duplicate other rows.
fn reported_name(table: &TableDef) -> Option<&str> {
    match table.decision_table() {
        Some(DecisionTable::ReviewTimes) => Some("TOLLGATE_REVIEWS"),
        Some(kind) => Some(kind.name()),
        None if matches!(table.name.as_str(), "TOLLGATE_ACTIVE_LEDGERS" | "TOLLGATE_RELABELED") => None,
        None if replies::is_table(table) => Some(replies::PLAIN),
        None => Some(&table.name),
    }
}

/// Returns everything in a response that parses as a length-prefixed string. This works for the response
/// layout of any policy version.
fn embedded_strings(reply: &[u8]) -> impl Iterator<Item = &str> {
    (0..reply.len()).filter_map(|offset| {
        let (length, rest) = reply[offset..].split_first_chunk()?;
        str::from_utf8(rest.get(..u32::from_be_bytes(*length) as usize)?).ok()
    })
}

fn check_schema(store: &Store, fingerprint: u32) -> Result<(), Abort> {
    if store.fingerprint() != fingerprint {
        return Err(Abort::user("the schema changed during the erasure; try again"));
    }
    Ok(())
}

fn is_key(value: &Value, key: &str) -> bool {
    text_of(value).is_some_and(|text| text == key)
}

pub(crate) fn procedure(policies: &Policies) -> Procedure {
    let policies = policies.clone();
    Procedure::system_multi(move |tx, call: Erase| erase(&policies, tx, &call)).freeing_space()
}

fn erase(policies: &Policies, tx: &mut MultiTx<'_>, call: &Erase) -> Result<(), Abort> {
    let now_us = tx.now_us();
    let tables = SystemTables::new(tx.stores()[0].catalog());
    replicated::reclaim(tx.stores(), |stores| -> Result<(), Abort> {
        for (partition, store) in (0..).zip(stores) {
            check_schema(store, call.fingerprint)?;
            for blanked in call.blanks.iter().filter(|blanked| blanked.partition == partition) {
                let row = RowRef { fixed: &blanked.fixed, tail: &blanked.tail };
                store.overwrite(blanked.stream, blanked.offset, row);
            }

            for matched in call.matches.iter().filter(|matched| matched.partition == partition) {
                let row = RowRef { fixed: &matched.fixed, tail: &matched.tail };
                if matched.is_kept {
                    entries::clear_reason(&tables, store, (matched.table, row), now_us)?;
                    continue;
                }

                lake::record_row(policies, store, matched.table, row, now_us)?;
                if tables.decisions().contains(&matched.table) {
                    indexer::count_before_delete(
                        policies,
                        &mut tables.tx(store, now_us),
                        &id_of(DecisionRow(row).id()),
                    )?;
                }

                if matched.table == tables.table_id(TollgateComments::ID) {
                    let comment = TollgateCommentsRef::from(row);
                    words::remove(&mut tables.tx(store, now_us), comment.at(), comment.body())?;
                }

                cases::before_delete(store, matched.table, [row], now_us)?;
                store.without_edit_tracking(|store| dynamic::delete_row(store, matched.table, row))?;
            }
        }

        Ok(())
    })?;

    lake::record_keys(tx.stores()[0], &call.keys, now_us)?;
    for matched in call.matches.iter().filter(|matched| tables.decisions().contains(&matched.table)) {
        let decision = DecisionRow(RowRef { fixed: &matched.fixed, tail: &matched.tail });
        decision_ids::forget(tx, &tables, &id_of(decision.id()))?;
    }

    Ok(())
}
