//! Records an erasure in the journal, so that readers of a Parquet export can repeat it.

use super::{BATCH_ROWS, Erase, KeyColumns, Search, is_key};
use std::collections::BTreeSet;
use tollgate_procedures::{
    abort::Abort,
    builtin::{
        lake::LIST_PREFIX,
        tables::{TollgateJournal, TollgateJournaled},
    },
    system_call::message,
};
use tollgate_rules::{
    Policies, Policy,
    model::{EntityPath, clip},
    runtime::{
        journal::{Entry, Kind, key_hash},
        stored_decision::{DecisionHeader, StoredDecision},
        system_tables::id_of,
        unflagged::EventRows,
    },
};
use tollgate_schema::{
    catalog::{FINDINGS_STREAM, PackDef, TableId, VERDICTS_STREAM},
    decision_tables::DecisionRow,
    mask::blank,
    row::RowRef,
};
use tollgate_storage::Store;

message! {
    /// The location and the hash of an erased key. An export also holds events that have expired in the
    /// database, which only their key can identify.
    struct ErasedKey {
        subject: String,
        column: Option<String>,
        hash: String,
    }
}

impl Search<'_, '_> {
    /// Blanks the subject's entries in the journal. The export skips an entry that has no subject. `listed`
    /// has the list and the text of each erased list entry.
    pub(super) fn journal(
        &mut self,
        paths: &[(&Policy, &EntityPath)],
        listed: &BTreeSet<(String, String)>,
    ) -> Result<(), Abort> {
        let snapshot = self.snapshot;
        let catalog = snapshot.catalog();
        let key = self.key.clone();
        let id = snapshot.tables.table_id(TollgateJournal::ID);
        let journal = catalog.table(id);

        let is_own = |entry: &Entry, policy: &Policy, path: &EntityPath| {
            let event = &policy.event;
            let has_key = entry.key.as_ref() == Some(&key);
            match entry.kind {
                Kind::Row => {
                    has_key && path.row.is_some_and(|table| catalog.table(table).name == entry.subject)
                }
                _ if entry.subject != event.table_name => false,
                Kind::Label | Kind::Later => has_key && path.value == event.home,
                Kind::Decision => DecisionHeader::read(&entry.decision)
                    .and_then(|decision| decision.value_at(event, path.value))
                    .is_ok_and(|value| is_key(&value, &key)),
                Kind::List | Kind::Erasure | Kind::Edit => false,
            }
        };
        let is_listed = |entry: &Entry| {
            let list = entry.subject.strip_prefix(LIST_PREFIX).filter(|_| entry.kind == Kind::List);
            list.zip(entry.key.clone()).is_some_and(|(list, text)| listed.contains(&(list.to_string(), text)))
        };

        self.blank_rows(id, |row| {
            let entry = Entry::read(journal, row);
            let is_match =
                is_listed(&entry) || paths.iter().any(|(policy, path)| is_own(&entry, policy, path));
            is_match.then(|| journal.columns.iter().map(blank).collect())
        })?;

        // No later search finds the entries that the subject's decisions added, so record them now.
        let added = listed.iter().filter(|(_, text)| *text != key);
        self.record(added.map(|(list, text)| (format!("{LIST_PREFIX}{list}"), None, text.clone())))
    }

    /// Records the key once nothing is left to delete.
    pub(super) fn lake(
        &mut self,
        policies: &Policies,
        pack: &PackDef,
        columns: &KeyColumns<'_>,
    ) -> Result<(), Abort> {
        if self.matches.has_changed {
            return Ok(());
        }

        let catalog = self.snapshot.catalog();
        let key = self.key.clone();
        let mut keys = BTreeSet::new();
        for stream in [VERDICTS_STREAM, FINDINGS_STREAM] {
            keys.insert((stream.to_string(), Some("entity_key".to_string()), clip(&key).to_string()));
        }
        for id in columns.tables(catalog, pack)? {
            let table = catalog.table(id);
            for column in columns.positions(id, table) {
                keys.insert((
                    table.name.clone(),
                    Some(table.columns[column].name.to_lowercase()),
                    key.clone(),
                ));
            }
        }

        for policy in policies.of_pack(&pack.name) {
            // The key column of an entity table can have any name.
            let entities = policy.sources.entities.iter();
            let own = entities.filter(|path| columns.all.contains(&*policy.event.names[path.value]));
            for table in own.filter_map(|path| Some(catalog.table(path.row?))) {
                let column =
                    table.primary_key.as_ref().map(|key| table.columns[key.columns[0]].name.to_lowercase());
                keys.insert((table.name.clone(), column, key.clone()));
            }

            let lists = policy.sources.lists.iter();
            for list in
                lists.filter(|list| columns.all.iter().any(|name| name.eq_ignore_ascii_case(&list.column)))
            {
                for form in list.matching.entry_of_event(&key).into_iter().chain([key.clone()]) {
                    keys.insert((format!("{LIST_PREFIX}{}", list.name), None, form));
                }
            }
        }

        self.record(keys.into_iter())
    }

    /// Records erased keys, each with its subject and column, if anything is exported.
    fn record(&mut self, keys: impl Iterator<Item = (String, Option<String>, String)>) -> Result<(), Abort> {
        if self.snapshot.system_rows(TollgateJournaled::ID).next().is_none() {
            return Ok(());
        }

        let keys = keys.map(|(subject, column, key)| ErasedKey { subject, column, hash: key_hash(&key) });
        Vec::from_iter(keys).chunks(BATCH_ROWS).try_for_each(|keys| {
            (self.delete)(Erase {
                fingerprint: self.matches.fingerprint,
                matches: Vec::new(),
                blanks: Vec::new(),
                keys: keys.to_vec(),
            })
        })
    }
}

pub(super) fn record_keys(store: &mut Store, keys: &[ErasedKey], now_us: i64) -> Result<(), Abort> {
    keys.iter().cloned().try_for_each(|ErasedKey { subject, column, hash }| {
        let entry =
            Entry { kind: Kind::Erasure, subject, field: column, key: Some(hash), ..Entry::default() };
        entry.append(store, now_us)
    })
}

/// Records the deletion of a row, if it holds a decision or belongs to an entity table.
pub(super) fn record_row(
    policies: &Policies,
    store: &mut Store,
    table: TableId,
    row: RowRef<'_>,
    now_us: i64,
) -> Result<(), Abort> {
    let mut writers = policies.iter().filter(|policy| policy.stores_decisions());
    let writer =
        writers.find(|policy| [policy.event.table, policy.sources.records.decisions].contains(&table));
    let definition = store.catalog().table(table);
    let name = writer.map_or(&definition.name, |policy| &policy.event.table_name);
    if !store.is_journaled(name) {
        return Ok(());
    }

    let Some(policy) = writer else {
        // The row of another entity is erased too if it refers to the subject.
        let row = Entry::row(definition, row, true, now_us);
        let field =
            definition.primary_key.as_ref().map(|key| definition.columns[key.columns[0]].name.to_lowercase());
        let key = row.key.as_deref().map(key_hash);
        return Entry { kind: Kind::Erasure, field, key, ..row }.append(store, now_us);
    };

    let entry = if table == policy.event.table {
        let Some(rows) = EventRows::new(policy, store.catalog()) else { return Ok(()) };
        let Some(decision) = rows.decision(row, &*store)? else { return Ok(()) };
        Entry::erased_event(name, &rows.decision_id(row), &decision)
    } else {
        let row = DecisionRow(row);
        Entry::erased_event(name, &id_of(row.id()), &StoredDecision::from_row(row, &*store)?)
    };

    entry.append(store, now_us)
}
