//! Data erasure: finds and deletes the rows that a pack stores about one entity (the *subject*). A second
//! search that finds nothing verifies the erasure. This module does not modify the WAL, snapshots or backups.
//!
//! The rows in memory are scanned, whereas those on disk are looked up by key wherever an index allows it.
//! Matches are deleted in small batches while the search runs.

mod decisions;
mod lake;

use crate::{HistorySnapshot, Progress};
use bytes::Bytes;
use decisions::DecisionIds;
pub use lake::ErasedKey;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_casework::{
    comments::{self, CommentKind, words},
    search::indexer,
    webhooks::payload::EventType,
};
use tollgate_procedures::{
    abort::Abort,
    builtin::{
        exports, replies,
        tables::{
            TollgateActiveLedgers, TollgateAudit, TollgateAuditRef, TollgateBacklogEntries,
            TollgateBacklogEntriesRef, TollgateComments, TollgateCommentsRef, TollgateDeliveries,
            TollgateDeliveriesRef, TollgateFormerEntries, TollgateFormerEntriesRef, TollgateLedgers,
            TollgateLedgersRef, TollgateLists, TollgateListsRef, TollgateRepliesRef, TollgateSessions,
            TollgateSessionsRef,
        },
    },
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::MultiTx,
};
use tollgate_rules::{
    Policies, Policy,
    compile::reason_templates,
    model::{EntityPath, ListUse, SystemTables, clip, text_of},
    parse_id,
    runtime::{cases, decision_ids, lists, system_tables::id_of},
};
use tollgate_schema::{
    catalog::{Catalog, GroupExpr, PackDef, TableDef, TableId, TableKind},
    decision_tables::{DecisionRow, DecisionTable},
    fingerprint::fingerprint,
    record::column_value,
    row::RowRef,
    suggest::did_you_mean,
    types::Type,
    value::Value,
};
use tollgate_storage::{
    Store, dynamic, key, replicated,
    tier::{RowStream, TableReader},
};

/// The number of rows per transaction. It is small because the transaction blocks all partitions.
const BATCH_ROWS: usize = 128;

/// The minimum key length for free-text search. Shorter keys would match by coincidence.
const WORD_BYTES_MIN: usize = 5;

message! {
    /// A row that refers to the subject.
    struct MatchedRow {
        partition: u16,
        table: u16,
        fixed: Bytes,
        tail: Bytes,
    }
}

system_call! {
    /// Deletes the given rows, skipping any that no longer exist.
    Erase("@Erase") -> () {
        /// The fingerprint of the catalog at the time of the search.
        fingerprint: u32,
        matches: Vec<MatchedRow>,
        /// The keys to remove from Parquet exports.
        keys: Vec<ErasedKey>,
    }
}

message! {
    /// The last row in a stream partition that refers to the subject.
    struct MatchedStreamRow {
        partition: u16,
        stream: u16,
        offset: u64,
    }
}

message! {
    /// An export that consumes a stream.
    struct Exporter {
        export: String,
        stream: String,
    }
}

system_call! {
    /// Trims streams up to and including the given rows, but keeps rows that have not been exported. Returns
    /// the number of rows removed.
    EraseFromStreams("@EraseFromStreams") -> u64 {
        fingerprint: u32,
        matches: Vec<MatchedStreamRow>,
        exporters: Vec<Exporter>,
    }
}

/// The results of a search for data to erase.
#[derive(Default)]
pub struct ErasureMatches {
    pub fingerprint: u32,
    /// Whether any row was deleted.
    pub has_deleted: bool,
    /// The number of matching rows per table.
    pub in_tables: BTreeMap<String, u64>,
    /// The number of matching rows, per stream or view, that cannot be deleted individually. Stream rows
    /// cannot, because consumers rely on their offsets. Neither can the groups of a view over a stream, if
    /// the view spans partitions or counts distinct values.
    pub in_streams: BTreeMap<String, u64>,
    pub stream_ends: Vec<MatchedStreamRow>,
    /// The number of audit events that may mention the subject.
    pub in_audit_log: u64,
}

/// A callback that runs a call in the database.
pub type Delete<'d> = &'d mut dyn FnMut(Erase) -> Result<(), Abort>;

struct Search<'a, 'v> {
    now_us: i64,
    delete: Delete<'a>,
    /// The matches that have not been deleted yet.
    batch: Vec<MatchedRow>,
    snapshot: &'a HistorySnapshot<'v>,
    progress: &'a mut dyn Progress,
    key: String,
    /// The key to search for in reasons, or `None` if it could occur there by coincidence.
    word: Option<String>,
    matches: ErasureMatches,
}

/// The columns that hold the entity's key. For example, an account can be the payer in one policy and the
/// payee in another.
struct KeyColumns<'p> {
    all: BTreeSet<&'p str>,
    /// The key columns of each table that the entity's policies write.
    by_table: BTreeMap<TableId, BTreeSet<&'p str>>,
}

impl<'p> KeyColumns<'p> {
    fn new(paths: &[(&'p Policy, &EntityPath)]) -> KeyColumns<'p> {
        let mut by_table: BTreeMap<TableId, BTreeSet<&str>> = BTreeMap::new();
        for (policy, path) in paths {
            let streams =
                policy.outputs.publish.iter().chain(&policy.outputs.alerts).map(|(stream, _)| *stream);
            for id in streams.chain(path.row).chain([policy.event.table]) {
                by_table.entry(id).or_default().insert(&policy.event.names[path.value]);
            }
        }

        KeyColumns { all: by_table.values().flatten().copied().collect(), by_table }
    }

    /// Returns the tables and streams that a pack declares or writes.
    fn tables(&self, catalog: &Catalog, pack: &PackDef) -> Result<BTreeSet<TableId>, Abort> {
        let declared = tollgate_rules::compile::pack_schema::declare(pack);
        let declared = declared.map_err(|error| Abort::Internal(error.to_string()))?.0.tables;
        let declared = declared.iter().filter_map(|table| catalog.find(&table.name));
        Ok(declared.chain(self.by_table.keys().copied()).collect())
    }

    /// Returns the indexes of the key columns in a table. For a table that no policy writes, the partitioning
    /// column is preferred.
    fn positions(&self, id: TableId, table: &TableDef) -> Vec<usize> {
        let names = self.by_table.get(&id);
        let found: Vec<_> = names.unwrap_or(&self.all).iter().filter_map(|name| table.column(name)).collect();
        let home = table.partition_column.filter(|home| names.is_none() && found.contains(home));
        home.map_or(found, |home| vec![home])
    }
}

/// Passes all data that a pack stores about the entity with this name and key to `delete`. `now_us` must not
/// precede the snapshot.
///
/// # Errors
///
/// Fails if the entity is unknown, the key is invalid, or `progress` cancels the search.
pub fn run(
    snapshot: &HistorySnapshot<'_>,
    policies: &Policies,
    pack: &PackDef,
    (entity, key): (&str, &str),
    now_us: i64,
    delete: Delete<'_>,
    progress: &mut dyn Progress,
) -> Result<ErasureMatches, Abort> {
    let all = || {
        policies
            .of_pack(&pack.name)
            .flat_map(|policy| policy.sources.entities.iter().map(move |path| (&**policy, path)))
    };

    let paths: Vec<_> = all().filter(|(_, path)| path.name == entity).collect();
    let Some((_, first)) = paths.first() else {
        let hint = did_you_mean(entity, all().map(|(_, path)| path.name.as_str()));
        return Err(Abort::user(format!("pack {} has no entity {entity}{hint}", pack.name)));
    };

    if key.is_empty() {
        return Err(Abort::user(format!("key must not be empty; specify the {entity} to erase")));
    }

    progress.begin("searching and deleting", None);
    let mut matches =
        ErasureMatches { fingerprint: fingerprint(snapshot.catalog()), ..ErasureMatches::default() };

    // Events from before a column was normalized have the spelling that their caller sent.
    let normalized = paths.iter().filter_map(|(_, path)| path.key(key).ok());
    let spellings = normalized.chain([first.literal_key(key).or_else(|_| first.key(key))?]);
    let columns = KeyColumns::new(&paths);
    for key in BTreeSet::from_iter(spellings.map(|key| key.to_string())) {
        let word = is_searchable_in_reasons(&key, pack).then(|| key.clone());
        let mut search = Search {
            now_us,
            delete: &mut *delete,
            batch: Vec::new(),
            snapshot,
            progress: &mut *progress,
            key,
            word,
            matches,
        };

        let ids = search.find_decisions(policies, pack, &paths, &columns)?;
        search.lists(
            policies.of_pack(&pack.name).flat_map(|policy| &policy.sources.lists),
            &columns.all,
            &ids,
        )?;
        search.ledgers(policies, pack, &paths, &ids)?;
        search.replies(&paths, &ids)?;
        search.notifications(&pack.name, entity, &ids)?;
        search.comments(pack, entity)?;
        search.decisions(&ids)?;

        // The event rows come last, because the totals need their labels when a decision is deleted.
        search.tables(pack, &columns)?;
        search.delete_batch()?;
        search.audit_log()?;
        search.lake(policies, pack, &columns)?;
        matches = search.matches;
    }

    Ok(matches)
}

/// Returns whether finding `key` in a reason identifies the subject. A short number could be an amount, and a
/// word from a reason template occurs for every entity.
fn is_searchable_in_reasons(key: &str, pack: &PackDef) -> bool {
    (key.len() >= WORD_BYTES_MIN || key.parse::<i64>().is_err())
        && !reason_templates(pack).any(|reason| has_word(&reason, key))
}

impl<'v> Search<'_, 'v> {
    /// Searches the pack's tables. Tables of other packs are skipped, because a column with the same name may
    /// identify a different entity.
    fn tables(&mut self, pack: &PackDef, key_columns: &KeyColumns<'_>) -> Result<(), Abort> {
        let catalog = self.snapshot.catalog();
        let key = self.key.clone();

        for id in key_columns.tables(catalog, pack)? {
            let table = catalog.table(id);
            let columns = key_columns.positions(id, table);

            // An alert's reasons may mention an entity even if the stream has no column for it.
            let texts =
                if table.is_stream() && key.len() >= WORD_BYTES_MIN { table.columns.len() } else { 0 };
            if (!columns.is_empty() || texts > 0) && !table.is_view() {
                let is_match = |row: RowRef<'_>| {
                    let value = |column| column_value(table, row, column);
                    columns.iter().any(|column| is_key(&value(*column), &key))
                        || (0..texts).any(
                            |column| matches!(value(column), Value::Varchar(text) if has_word(&text, &key)),
                        )
                };

                self.indexed_table(
                    id,
                    |_, reader| disk_rows_with_key(reader, table, &columns, &key),
                    |_, row| is_match(row),
                )?;

                if table.is_stream() {
                    self.groups(id, &columns)?;
                }
            }
        }

        Ok(())
    }

    /// Searches the views over a stream, whose groups outlive the stream's rows.
    fn groups(&mut self, stream: TableId, columns: &[usize]) -> Result<(), Abort> {
        let key = self.key.clone();
        for (id, table) in (0..).zip(&self.snapshot.catalog().tables) {
            let TableKind::View(view) = &table.kind else { continue };
            let is_key_group =
                |group: &GroupExpr| matches!(group, GroupExpr::Column(index) if columns.contains(index));
            let groups: Vec<usize> =
                (0..view.groups.len()).filter(|index| is_key_group(&view.groups[*index])).collect();
            if view.source == stream && !groups.is_empty() {
                self.table(id, |row| {
                    groups.iter().any(|group| is_key(&column_value(table, row, *group), &key))
                })?;
            }
        }

        Ok(())
    }

    /// Searches for list entries that equal the key. Also finds entries that one of the subject's decisions
    /// added, if the entry's reason mentions the key.
    fn lists<'l>(
        &mut self,
        lists: impl Iterator<Item = &'l ListUse>,
        columns: &BTreeSet<&str>,
        decisions: &DecisionIds,
    ) -> Result<(), Abort> {
        let key = self.key.clone();
        let word = self.word.clone();
        let mut entries = Vec::new();
        for list in
            lists.filter(|list| columns.iter().any(|column| column.eq_ignore_ascii_case(&list.column)))
        {
            let forms = list.matching.entry_of_event(&key).into_iter().chain([key.clone()]);
            entries.extend(forms.map(|entry| (&list.name, entry)));
        }

        let is_key =
            |list: &str, entry: &str| entries.iter().any(|(name, form)| *name == list && form == entry);
        self.table(self.snapshot.tables.table_id(TollgateLists::ID), |row| {
            let row = TollgateListsRef::from(row);
            let is_by_decision =
                || lists::decision_of(row.author()).is_some_and(|id| decisions.contains(&id));
            is_key(row.list(), row.entry()) || mentions(row.reason(), word.as_deref()) && is_by_decision()
        })?;

        let forms = BTreeSet::from_iter(entries.iter().map(|(_, form)| encode(form.as_bytes())));
        for id in [TollgateFormerEntries::ID, TollgateBacklogEntries::ID] {
            let table = self.snapshot.tables.table_id(id);
            let definition = self.snapshot.catalog().table(table);
            self.indexed_table(
                table,
                |_, reader| {
                    let with_entry = reader.disk_lookup(definition.column("ENTRY")?)?;
                    Some(Box::new(forms.iter().flat_map(move |form| with_entry(form))))
                },
                |_, row| {
                    if id == TollgateFormerEntries::ID {
                        let row = TollgateFormerEntriesRef::from(row);
                        is_key(row.list(), row.entry())
                    } else {
                        let row = TollgateBacklogEntriesRef::from(row);
                        is_key(row.list(), row.entry())
                    }
                },
            )?;
        }

        Ok(())
    }

    fn ledgers(
        &mut self,
        policies: &Policies,
        pack: &PackDef,
        paths: &[(&Policy, &EntityPath)],
        ids: &DecisionIds,
    ) -> Result<(), Abort> {
        let key = self.key.clone();
        let word = self.word.clone();
        let suppressions = paths
            .iter()
            .filter(|(_, path)| path.is_home)
            .map(|(policy, _)| policy.sources.suppressions.clone());
        let held = paths.iter().flat_map(|(_, path)| &path.ledgers).map(|ledger| ledger.full_name.clone());
        let ledgers: BTreeSet<String> = held.chain(suppressions).collect();

        // If a ledger has been removed from its pack, the entity type of its holders is unknown, so an equal
        // key could belong to a merchant instead of an account. Match such entries by key alone only if the
        // key is long and not a number.
        let in_use = policies.ledger_names();
        let is_distinctive = key.len() >= WORD_BYTES_MIN && key.parse::<i64>().is_err();

        // Entries of other holders are retained unless they mention the subject.
        let is_match = |row: RowRef<'_>| {
            let entry = TollgateLedgersRef::from(row);
            let mentions_subject =
                || entry.counterpart() == Some(&key) || mentions(entry.reason(), word.as_deref());
            let ledger = entry.ledger();
            let is_by_decision = entry.decision().is_some_and(|id| ids.contains(id));
            let is_from_other_pack = || {
                let name = ledger.split('.').next().unwrap_or_default();
                name != pack.name && policies.of_pack(name).next().is_some()
            };
            let is_orphaned =
                || !in_use.contains(ledger) && (is_by_decision || is_distinctive && !is_from_other_pack());

            entry.holder() == key && (ledgers.contains(ledger) || is_orphaned())
                || is_by_decision && mentions_subject()
        };

        self.table(self.snapshot.tables.table_id(TollgateActiveLedgers::ID), is_match)?;

        let table = self.snapshot.tables.table_id(TollgateLedgers::ID);
        let definition = self.snapshot.catalog().table(table);
        let holder = key.as_str();
        self.indexed_table(
            table,
            |_, reader| {
                let held = reader.disk_lookup(definition.column("HOLDER")?)?(&encode(holder.as_bytes()));
                let by_decision = reader.disk_lookup(definition.column("DECISION")?)?;
                let given = ids.iter().flat_map(move |(_, id)| by_decision(&encode(&id)));
                let to_others =
                    given.filter(move |row| TollgateLedgersRef::from(row.row()).holder() != holder);
                Some(Box::new(held.chain(to_others)))
            },
            |_, row| is_match(row),
        )
    }

    /// Searches the built-in streams and the undelivered webhook messages.
    fn notifications(&mut self, pack: &str, entity: &str, ids: &DecisionIds) -> Result<(), Abort> {
        let key = self.key.clone();
        let word = self.word.clone();
        let catalog = self.snapshot.catalog();
        let is_match = |body: &str| {
            let data = &serde_json::from_str::<serde_json::Value>(body).unwrap_or_default()["data"];
            let is_subject = data["entity"] == entity && data["entity_key"] == clip(&key);

            // Another customer's decision can have the same ID.
            let id = data["decision_id"].as_str().and_then(parse_id);
            let is_by_decision = data["entity"] != entity && id.is_some_and(|id| ids.contains(&id));
            is_by_decision
                || data["pack"] == pack && (is_subject || mentions(data["reasons"].as_str(), word.as_deref()))
        };

        for event in EventType::ALL {
            let Some(stream) = catalog.find(event.stream()) else { return Ok(()) };
            self.table(stream, |row| is_match(&event.render(0, row).1))?;
        }

        self.table(self.snapshot.tables.table_id(TollgateDeliveries::ID), |row| {
            is_match(TollgateDeliveriesRef::from(row).payload())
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
        let stream = self.snapshot.tables.table_id(TollgateAudit::ID);
        for row in self.snapshot.snapshots_for(stream).iter().flat_map(|view| view.stream_rows(stream)) {
            let row = TollgateAuditRef::from(row.row());
            self.progress.step()?;
            self.matches.in_audit_log += u64::from(has_word(row.subject(), &self.key));
        }
        Ok(())
    }

    fn table(&mut self, table: TableId, is_match: impl Fn(RowRef<'_>) -> bool) -> Result<(), Abort> {
        self.indexed_table(table, |_, _| None, |_, row| is_match(row))
    }

    fn delete_batch(&mut self) -> Result<(), Abort> {
        if self.batch.is_empty() {
            return Ok(());
        }

        self.matches.has_deleted = true;
        (self.delete)(Erase {
            fingerprint: self.matches.fingerprint,
            matches: std::mem::take(&mut self.batch),
            keys: Vec::new(),
        })
    }

    /// Searches a table in each partition. `look_up` returns the disk rows that may match, or `None` if they
    /// must all be scanned.
    fn indexed_table<'r>(
        &mut self,
        table: TableId,
        look_up: impl Fn(u16, TableReader<'r>) -> Option<RowStream<'r>>,
        is_match: impl Fn(u16, RowRef<'_>) -> bool,
    ) -> Result<(), Abort>
    where
        'v: 'r,
    {
        let snapshot = self.snapshot;
        let is_replicated = snapshot.catalog().is_replicated(table);
        let views = if is_replicated { &snapshot.snapshots[..1] } else { snapshot.snapshots };
        let definition = snapshot.catalog().table(table);
        let is_undeletable =
            definition.is_stream() || definition.is_view() && !snapshot.catalog().has_deletable_groups(table);

        for (partition, view) in (0..).zip(views) {
            let rows: RowStream<'r> = if !definition.is_view()
                && view.has_disk_rows(table)
                && let Some(on_disk) = look_up(partition, view.reader(table))
            {
                Box::new(view.reader(table).memory_rows().chain(on_disk))
            } else {
                view.stream_rows(table)
            };

            let mut last_index = None;
            for (index, row) in (0..).zip(rows) {
                let row = row.row();
                self.progress.step()?;
                if !is_match(partition, row) {
                    continue;
                }

                last_index = Some(index);
                let matches = &mut self.matches;
                let counts = if is_undeletable { &mut matches.in_streams } else { &mut matches.in_tables };
                if let Some(name) = reported_name(definition) {
                    *counts.entry(name.to_string()).or_default() += 1;
                }

                if !is_undeletable {
                    self.batch.push(MatchedRow {
                        partition,
                        table,
                        fixed: Bytes::copy_from_slice(row.fixed),
                        tail: Bytes::copy_from_slice(row.tail),
                    });
                }
                if self.batch.len() == BATCH_ROWS {
                    self.delete_batch()?;
                }
            }

            if definition.is_stream()
                && let Some(index) = last_index
            {
                let offset = view.stream_bounds(table).0 + index;
                self.matches.stream_ends.push(MatchedStreamRow { partition, stream: table, offset });
            }
        }

        Ok(())
    }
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
        let mut encoded = Vec::new();
        match (column_type, key.parse()) {
            (Type::Varchar { .. } | Type::Uuid, _) => key::push_text(Some(key.as_bytes()), &mut encoded),
            _ if !column_type.is_integer() => return None,
            (_, Ok(number)) if column_type.can_hold(number) => {
                key::push_integer(number, column_type, &mut encoded)
            }
            _ => continue,
        }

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

fn mentions(reason: Option<&str>, word: Option<&str>) -> bool {
    reason.zip(word).is_some_and(|(reason, word)| has_word(reason, word))
}

/// Returns whether `text` contains `word` as a whole word.
fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(start, _)| {
        !text[..start].ends_with(char::is_alphanumeric)
            && !text[start + word.len()..].starts_with(char::is_alphanumeric)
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
            for matched in call.matches.iter().filter(|matched| matched.partition == partition) {
                let row = RowRef { fixed: &matched.fixed, tail: &matched.tail };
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

pub(crate) fn erase_from_streams(tx: &mut MultiTx<'_>, call: EraseFromStreams) -> Result<u64, Abort> {
    let mut rows = 0;
    for MatchedStreamRow { partition, stream, offset } in call.matches {
        let store = &mut *tx.stores()[usize::from(partition)];
        check_schema(store, call.fingerprint)?;

        let name = &store.catalog().table(stream).name;
        let exporters = call.exporters.iter().filter(|exporter| exporter.stream == *name);
        if store.catalog().table(stream).export_target.is_some() && exporters.clone().next().is_none() {
            // All rows are waiting for an export that is not configured yet.
            continue;
        }

        let positions =
            exporters.map(|exporter| exports::position(store, &exporter.export, name).unwrap_or(0));
        let positions = positions.chain(exports::slowest_webhook(store, name));
        let first_offset = positions.fold(offset + 1, u64::min);

        let before = store.stream_bounds(stream).0;
        store.trim_stream(stream, first_offset);
        rows += first_offset.saturating_sub(before);
    }

    Ok(rows)
}
