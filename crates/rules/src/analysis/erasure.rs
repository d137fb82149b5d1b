//! Forgets somebody: finds the rows that a pack has about an entity, and deletes them. To search again, and
//! find nothing, is the proof. Never knows: the log, snapshots and backups.

use super::{HistorySnapshot, Progress, rows_of};
use crate::{
    Policies, Policy,
    compile::definitions_of,
    model::{DecisionId, EntityPath, ListUse, text_of},
    parse_id,
    runtime::{lists, retention, stored_decision::DecisionHeader, system_tables::id_of},
};
use bytes::Bytes;
use rustc_hash::FxHashSet;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_procedures::{
    abort::Abort,
    builtin::{
        exports,
        tables::{
            TollgateAudit, TollgateAuditRef, TollgateDecisions, TollgateDecisionsRef, TollgateFormerEntries,
            TollgateFormerEntriesRef, TollgateLabels, TollgateLedgers, TollgateLedgersRef, TollgateLists,
            TollgateListsRef, TollgateReviews, TollgateSessions, TollgateSessionsRef, TollgateTimers,
        },
    },
    system_call::{message, system_call},
    transaction::MultiTx,
};
use tollgate_schema::{
    catalog::{GroupExpr, PackDef, TableDef, TableId, TableKind},
    fingerprint::fingerprint,
    record::column_value,
    row::RowRef,
    suggest::did_you_mean,
    value::Value,
};
use tollgate_storage::{Store, dynamic};

/// Texts have a shorter key by chance.
const WORD_BYTES_MIN: usize = 5;

message! {
    /// A row that names the entity.
    struct Trace {
        /// `None`: every partition has it.
        partition: Option<u16>,
        table: u16,
        fixed: Bytes,
        tail: Bytes,
    }
}

system_call! {
    /// Deletes those of the rows that are still there.
    Erase("@Erase") -> () {
        /// Of the catalogue that they were found in.
        fingerprint: u32,
        traces: Vec<Trace>,
    }
}

message! {
    /// The last row of a partition's stream that names the entity.
    struct StreamTrace {
        partition: u16,
        stream: u16,
        offset: u64,
    }
}

message! {
    /// An export that takes the rows of a stream.
    struct Exporter {
        export: String,
        stream: String,
    }
}

system_call! {
    /// Lets streams forget their rows up to those, as far as exports have them. Answers how many went.
    EraseFromStreams("@EraseFromStreams") -> u64 {
        fingerprint: u32,
        traces: Vec<StreamTrace>,
        exporters: Vec<Exporter>,
    }
}

/// The results of a search for data to erase.
#[derive(Default)]
pub struct ErasureMatches {
    pub fingerprint: u32,
    /// The matching rows. Decisions come last, because they are needed to find their related rows if the
    /// erasure is interrupted.
    pub rows: Vec<Trace>,
    /// The number of matching rows per table.
    pub in_tables: BTreeMap<String, u64>,
    /// Rows that cannot be deleted individually: stream rows, because consumers rely on their offsets, and
    /// groups of views over streams that span partitions or count distinct values.
    pub in_streams: BTreeMap<String, u64>,
    pub stream_ends: Vec<StreamTrace>,
    /// The number of audit events that may mention the subject.
    pub in_audit_trail: u64,
}

type DecisionIds = FxHashSet<DecisionId>;

/// A set of decisions, keyed by partition and ID. The ID alone is ambiguous: two events with the same ID in
/// different partitions produce two decisions with the same ID.
type DecisionLocations = FxHashSet<(u16, DecisionId)>;

struct Search<'a, 'v> {
    past: &'a HistorySnapshot<'v>,
    progress: &'a mut dyn Progress,
    key: String,
    /// The key once more, unless the reasons of its decisions may have that word without meaning it.
    word: Option<String>,
    traces: ErasureMatches,
}

/// The columns that have the entity's key. It may be the payer in one policy and the payee in another.
struct KeyColumns<'p> {
    all: BTreeSet<&'p str>,
    /// By the tables that its policies write.
    of_tables: BTreeMap<TableId, BTreeSet<&'p str>>,
}

impl<'p> KeyColumns<'p> {
    fn new(paths: &[(&'p Policy, &EntityPath)]) -> KeyColumns<'p> {
        let mut of_tables: BTreeMap<TableId, BTreeSet<&str>> = BTreeMap::new();
        for (policy, path) in paths {
            let streams =
                policy.outputs.publish.iter().chain(&policy.outputs.alerts).map(|(stream, _)| *stream);
            for id in streams.chain(path.row).chain([policy.event.table]) {
                of_tables.entry(id).or_default().insert(&policy.event.names[path.value]);
            }
        }
        KeyColumns { all: of_tables.values().flatten().copied().collect(), of_tables }
    }

    /// Their positions in a table. Where no policy says which it is, the row is of the key that it lies with.
    fn positions(&self, id: TableId, table: &TableDef) -> Vec<usize> {
        let names = self.of_tables.get(&id);
        let found = Vec::from_iter(names.unwrap_or(&self.all).iter().filter_map(|name| table.column(name)));
        let home = table.partition_column.filter(|home| names.is_none() && found.contains(home));
        home.map_or(found, |home| vec![home])
    }
}

/// All that a pack has about the entity of that name and key.
pub fn search(
    past: &HistorySnapshot<'_>,
    policies: &Policies,
    pack: &PackDef,
    (entity, key): (&str, &str),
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
        return Err(Abort::user(format!("the key is empty: say which {entity} is to be erased")));
    }
    progress.begin("searching", None);
    let traces = ErasureMatches { fingerprint: fingerprint(past.catalog()), ..ErasureMatches::default() };
    let key = first.key(key)?.to_string();
    let columns = KeyColumns::new(&paths);
    let word = Some(key.clone()).filter(|key| is_meant_in_reasons(key, pack));
    let mut search = Search { past, progress, key, word, traces };
    search.tables(pack, &columns)?;
    let decisions = search.find_decisions(policies, pack, &paths, &columns)?;
    let ids = decisions.iter().map(|(_, id)| *id).collect();
    search.lists(
        policies.of_pack(&pack.name).flat_map(|policy| &policy.sources.lists),
        &columns.all,
        &ids,
    )?;
    search.ledgers(policies, pack, &paths, &ids)?;
    search.replies(&paths, &ids)?;
    search.decisions(&decisions)?;
    search.audit_trail()?;
    Ok(search.traces)
}

/// A reason that has a short number may mean an amount, and one that has a word for all events means nobody.
fn is_meant_in_reasons(key: &str, pack: &PackDef) -> bool {
    let mut reasons =
        definitions_of(pack).flat_map(|(_, _, policy)| policy.rules).filter_map(|rule| rule.reason);
    (key.len() >= WORD_BYTES_MIN || key.parse::<i64>().is_err())
        && !reasons.any(|reason| has_word(reason.get_ref(), key))
}

impl Search<'_, '_> {
    /// Tables of other packs may have a column of the same name for somebody else, so they are left alone.
    fn tables(&mut self, pack: &PackDef, key_columns: &KeyColumns<'_>) -> Result<(), Abort> {
        let (catalog, key) = (self.past.catalog(), self.key.clone());
        let declared = crate::compile::pack_schema::declare(pack)
            .map_err(|error| Abort::Internal(error.to_string()))?
            .0
            .tables;
        let declared = declared.iter().filter_map(|table| catalog.find(&table.name));
        for id in declared.chain(key_columns.of_tables.keys().copied()).collect::<BTreeSet<_>>() {
            let table = catalog.table(id);
            let columns = key_columns.positions(id, table);
            // The reasons of an alert may tell of an entity for which its stream has no column.
            let texts =
                if table.is_stream() && key.len() >= WORD_BYTES_MIN { table.columns.len() } else { 0 };
            if (!columns.is_empty() || texts > 0) && !table.is_view() {
                self.table(id, |row| {
                    let value = |column| column_value(table, row, column);
                    columns.iter().any(|column| is_key(&value(*column), &key))
                        || (0..texts)
                            .any(|at| matches!(value(at), Value::Varchar(text) if has_word(&text, &key)))
                })?;
                if table.is_stream() {
                    self.groups(id, &columns)?;
                }
            }
        }
        Ok(())
    }

    /// A view over a stream keeps its groups when the stream has let their rows go.
    fn groups(&mut self, stream: TableId, columns: &[usize]) -> Result<(), Abort> {
        let key = self.key.clone();
        for (id, table) in (0..).zip(&self.past.catalog().tables) {
            let TableKind::View(view) = &table.kind else { continue };
            let is_of_key =
                |group: &GroupExpr| matches!(group, GroupExpr::Column(at) if columns.contains(at));
            let groups: Vec<usize> =
                (0..view.groups.len()).filter(|at| is_of_key(&view.groups[*at])).collect();
            if view.source == stream && !groups.is_empty() {
                self.table(id, |row| groups.iter().any(|at| is_key(&column_value(table, row, *at), &key)))?;
            }
        }
        Ok(())
    }

    /// The entries that are the key, and those that its decisions have made with a reason that names it.
    fn lists<'l>(
        &mut self,
        lists: impl Iterator<Item = &'l ListUse>,
        columns: &BTreeSet<&str>,
        decisions: &DecisionIds,
    ) -> Result<(), Abort> {
        let (key, word, mut entries) = (self.key.clone(), self.word.clone(), Vec::new());
        for list in lists.filter(|list| columns.iter().any(|column| column.eq_ignore_ascii_case(&list.of))) {
            let forms = list.matching.entry_of_event(&key).into_iter().chain([key.clone()]);
            entries.extend(forms.map(|entry| (&list.name, entry)));
        }
        let is_key = |list: &str, entry: &str| entries.iter().any(|(its, own)| *its == list && own == entry);
        self.table(self.past.tables.number(TollgateLists::ID), |row| {
            let row = TollgateListsRef::from(row);
            let is_by_decision =
                || lists::decision_of(row.author()).is_some_and(|id| decisions.contains(&id));
            is_key(row.list(), row.entry()) || tells_of(row.reason(), word.as_deref()) && is_by_decision()
        })?;
        self.table(self.past.tables.number(TollgateFormerEntries::ID), |row| {
            let row = TollgateFormerEntriesRef::from(row);
            is_key(row.list(), row.entry())
        })
    }

    fn find_decisions(
        &mut self,
        policies: &Policies,
        pack: &PackDef,
        paths: &[(&Policy, &EntityPath)],
        columns: &KeyColumns<'_>,
    ) -> Result<DecisionLocations, Abort> {
        // A decision of a policy in force goes if its event's row does.
        let key_values = |policy: &Policy| {
            let columns =
                columns.positions(policy.event.table, self.past.catalog().table(policy.event.table));
            let is_key =
                |value: &usize| policy.event.column_of(*value).is_some_and(|at| columns.contains(&at));
            Vec::from_iter((0..policy.event.names.len()).filter(is_key))
        };
        let in_force =
            Vec::from_iter(policies.of_pack(&pack.name).map(|policy| (&**policy, key_values(policy))));
        let former = Vec::from_iter(paths.iter().map(|(policy, path)| (*policy, vec![path.value])));
        let mut decisions = DecisionLocations::default();
        for (partition, view) in (0..).zip(self.past.views) {
            for row in
                rows_of(view, self.past.tables.number(TollgateDecisions::ID)).map(TollgateDecisionsRef::from)
            {
                self.progress.step()?;
                let decision = DecisionHeader::read(row.decision())?;
                let is_own = decision.pack == pack.name;
                let known = in_force.iter().find(|(policy, _)| is_own && policy.id.name == decision.policy);
                // The pack or the policy may have had another name.
                let makers = match known {
                    Some(known) => std::slice::from_ref(known),
                    None if is_own || policies.of_pack(&decision.pack).next().is_none() => &former,
                    None => continue,
                };
                for (policy, value) in
                    makers.iter().flat_map(|(policy, all)| all.iter().map(move |it| (policy, *it)))
                {
                    if is_key(&decision.value_at(&policy.event, value)?, &self.key)
                        && (is_own || retention::has_event_of(&policy.event, row.id(), &decision))
                    {
                        decisions.insert((partition, id_of(row.id())));
                    }
                }
            }
        }
        Ok(decisions)
    }

    fn ledgers(
        &mut self,
        policies: &Policies,
        pack: &PackDef,
        paths: &[(&Policy, &EntityPath)],
        ids: &DecisionIds,
    ) -> Result<(), Abort> {
        let (key, word) = (self.key.clone(), self.word.clone());
        let suppressions = paths
            .iter()
            .filter(|(_, path)| path.is_home)
            .map(|(policy, _)| policy.sources.suppressions.clone());
        let held = paths.iter().flat_map(|(_, path)| &path.ledgers).map(|ledger| ledger.full_name.clone());
        let ledgers: BTreeSet<String> = held.chain(suppressions).collect();
        // A ledger that no pack has any more does not say of whom it is, and a merchant may have the number
        // of an account.
        let in_use = policies.ledger_names();
        let is_distinctive = key.len() >= WORD_BYTES_MIN && key.parse::<i64>().is_err();
        // What others hold stays theirs, unless it tells of the entity.
        self.table(self.past.tables.number(TollgateLedgers::ID), |row| {
            let entry = TollgateLedgersRef::from(row);
            let tells = || entry.counterpart() == Some(&key) || tells_of(entry.reason(), word.as_deref());
            let (ledger, is_by_decision) =
                (entry.ledger(), entry.decision().is_some_and(|id| ids.contains(id)));
            let is_of_other_pack = || {
                let name = ledger.split('.').next().unwrap_or_default();
                name != pack.name && policies.of_pack(name).next().is_some()
            };
            let was_own =
                || !in_use.contains(ledger) && (is_by_decision || is_distinctive && !is_of_other_pack());
            entry.holder() == key && (ledgers.contains(ledger) || was_own()) || is_by_decision && tells()
        })
    }

    /// Those that are kept for idempotency keys.
    fn replies(&mut self, paths: &[(&Policy, &EntityPath)], ids: &DecisionIds) -> Result<(), Abort> {
        let key = self.key.clone();
        self.table(self.past.tables.number(TollgateSessions::ID), |row| {
            let session = TollgateSessionsRef::from(row);
            let procedure = session.identity().split(|byte| *byte == 0).next();
            let names_it = |text: &str| text == key || parse_id(text).is_some_and(|id| ids.contains(&id));
            paths.iter().any(|(policy, _)| procedure == Some(policy.trigger.procedure.as_bytes()))
                && texts_of(session.reply()).any(names_it)
        })
    }

    /// With all that is kept beside them.
    fn decisions(&mut self, decisions: &DecisionLocations) -> Result<(), Abort> {
        for table in [TollgateLabels::ID, TollgateTimers::ID, TollgateReviews::ID, TollgateDecisions::ID] {
            // All begin with the decision's id.
            self.table_by_partition(self.past.tables.number(table), |partition, row| {
                row.tail_value(0).is_some_and(|id| decisions.contains(&(partition, id_of(id))))
            })?;
        }
        Ok(())
    }

    /// The trail is a chain, and loses no link.
    fn audit_trail(&mut self) -> Result<(), Abort> {
        for row in self.past.own_rows(TollgateAudit::ID).map(TollgateAuditRef::from) {
            self.progress.step()?;
            self.traces.in_audit_trail += u64::from(has_word(row.subject(), &self.key));
        }
        Ok(())
    }

    fn table(&mut self, table: TableId, names_it: impl Fn(RowRef<'_>) -> bool) -> Result<(), Abort> {
        self.table_by_partition(table, |_, row| names_it(row))
    }

    fn table_by_partition(
        &mut self,
        table: TableId,
        names_it: impl Fn(u16, RowRef<'_>) -> bool,
    ) -> Result<(), Abort> {
        let (past, traces) = (self.past, &mut self.traces);
        let is_everywhere =
            past.catalog().is_replicated(table) || table == past.tables.number(TollgateLists::ID);
        let (views, definition) =
            (if is_everywhere { &past.views[..1] } else { past.views }, past.catalog().table(table));
        let stays =
            definition.is_stream() || definition.is_view() && !past.catalog().has_deletable_groups(table);
        for (partition, view) in (0..).zip(views) {
            let mut last_place = None;
            for (place, row) in (0..).zip(rows_of(view, table)) {
                self.progress.step()?;
                if !names_it(partition, row) {
                    continue;
                }
                last_place = Some(place);
                let counts = if stays { &mut traces.in_streams } else { &mut traces.in_tables };
                *counts.entry(definition.name.clone()).or_default() += 1;
                if !stays {
                    let [fixed, tail] = [row.fixed, row.tail].map(Bytes::copy_from_slice);
                    traces.rows.push(Trace {
                        partition: (!is_everywhere).then_some(partition),
                        table,
                        fixed,
                        tail,
                    });
                }
            }
            if let Some(place) = last_place.filter(|_| definition.is_stream()) {
                let offset = view.stream_bounds(table).0 + place;
                traces.stream_ends.push(StreamTrace { partition, stream: table, offset });
            }
        }
        Ok(())
    }
}

/// Whatever stands in a reply as a text does: a length, and so many bytes. The reply may be of any version of
/// its policy.
fn texts_of(reply: &[u8]) -> impl Iterator<Item = &str> {
    (0..reply.len()).filter_map(|at| {
        let (length, rest) = reply[at..].split_first_chunk()?;
        str::from_utf8(rest.get(..u32::from_be_bytes(*length) as usize)?).ok()
    })
}

fn tells_of(reason: Option<&str>, word: Option<&str>) -> bool {
    reason.zip(word).is_some_and(|(reason, word)| has_word(reason, word))
}

/// Whether a text has the word, and not only as a part of a longer one.
fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(at, _)| {
        !text[..at].ends_with(char::is_alphanumeric)
            && !text[at + word.len()..].starts_with(char::is_alphanumeric)
    })
}

fn check_schema(store: &Store, fingerprint: u32) -> Result<(), Abort> {
    let is_same = store.fingerprint() == fingerprint;
    is_same.then_some(()).ok_or_else(|| Abort::user("the schema was changed meanwhile; please try again"))
}

fn is_key(value: &Value, key: &str) -> bool {
    text_of(value).is_some_and(|text| text == key)
}

pub(crate) fn erase(tx: &mut MultiTx<'_>, call: Erase) -> Result<(), Abort> {
    for (partition, store) in (0..).zip(tx.stores()) {
        check_schema(store, call.fingerprint)?;
        for trace in call.traces.iter().filter(|trace| trace.partition.is_none_or(|its| its == partition)) {
            dynamic::delete_row(store, trace.table, RowRef { fixed: &trace.fixed, tail: &trace.tail })?;
        }
    }
    Ok(())
}

pub(crate) fn erase_from_streams(tx: &mut MultiTx<'_>, call: EraseFromStreams) -> Result<u64, Abort> {
    let mut rows = 0;
    for StreamTrace { partition, stream, offset } in call.traces {
        let store = &mut *tx.stores()[usize::from(partition)];
        check_schema(store, call.fingerprint)?;
        let name = &store.catalog().table(stream).name;
        let exporters = call.exporters.iter().filter(|exporter| exporter.stream == *name);
        let positions =
            exporters.map(|exporter| exports::position(store, &exporter.export, name).unwrap_or(0));
        let (first_offset, before) = (positions.fold(offset + 1, u64::min), store.stream_bounds(stream).0);
        store.trim_stream(stream, first_offset);
        rows += first_offset.saturating_sub(before);
    }
    Ok(rows)
}
