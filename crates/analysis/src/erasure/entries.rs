//! Searches the entries of lists and ledgers.

use super::{
    DecisionIds, Remedy, Search, encode, rows_of,
    text::{is_distinctive, mentions},
};
use std::{cell::RefCell, collections::BTreeSet};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{
        Tables, TollgateActiveLedgers, TollgateBacklogEntries, TollgateBacklogEntriesRef,
        TollgateFormerEntries, TollgateFormerEntriesRef, TollgateLedgers, TollgateLedgersRef, TollgateLists,
        TollgateListsRef,
    },
};
use tollgate_rules::{
    Policies, Policy,
    masking::{self, PersonalNames},
    model::{EntityPath, SystemTables},
    runtime::lists,
};
use tollgate_schema::{
    catalog::{Catalog, PackDef, TableId},
    row::RowRef,
};
use tollgate_storage::Store;

/// The entries in which a pack's rules store the personal values of an event.
#[derive(Default)]
pub(super) struct PersonalEntries {
    lists: BTreeSet<String>,
    /// The ledgers whose holders or counterparts are personal.
    ledgers: BTreeSet<String>,
    has_reasons: bool,
}

impl PersonalEntries {
    pub(super) fn new(policies: &Policies, pack: &PackDef, catalog: &Catalog) -> PersonalEntries {
        let mut entries = PersonalEntries::default();
        for rules in policies.of_pack(&pack.name).flat_map(|policy| policy.with_follow_ups()) {
            let personal = PersonalNames::for_policy(rules, catalog);
            entries.has_reasons |= personal.has_personal_reason;
            if !rules.logic.has_side_effects() {
                continue;
            }

            let lists = rules.sources.lists.iter();
            let lists = lists.filter(|list| masking::is_personal_list_use(rules, catalog, list));
            entries.lists.extend(lists.map(|list| list.name.clone()));

            let ledgers = rules.sources.entities.iter().flat_map(|path| &path.ledgers).filter(|ledger| {
                personal.entities.contains(&ledger.entity)
                    || ledger.counterpart.iter().any(|column| personal.occurs_in(column))
            });
            entries.ledgers.extend(ledgers.map(|ledger| ledger.full_name.clone()));
        }

        entries
    }

    /// Returns the remedy for an entry that one of the subject's decisions added for another entity.
    fn remedy(&self, is_subjects: bool, reason: Option<&str>) -> Option<Remedy> {
        if is_subjects {
            Some(Remedy::Delete)
        } else {
            reason.filter(|_| self.has_reasons).map(|_| Remedy::ClearReason)
        }
    }
}

impl Search<'_, '_> {
    /// Searches for list entries that equal the key, and for those that the subject's decisions added.
    /// Returns the list and the text of each entry that is erased or would be.
    pub(super) fn lists(
        &mut self,
        policies: &Policies,
        pack: &PackDef,
        columns: &BTreeSet<&str>,
        personal: &PersonalEntries,
        decisions: &DecisionIds,
    ) -> Result<BTreeSet<(String, String)>, Abort> {
        let key = self.key.clone();
        let word = self.word.clone();
        let uses = policies.of_pack(&pack.name).flat_map(|policy| &policy.sources.lists);
        let mut keys = BTreeSet::new();
        for list in uses.filter(|list| columns.iter().any(|column| column.eq_ignore_ascii_case(&list.column)))
        {
            let forms = list.matching.entry_of_event(&key).into_iter().chain([key.clone()]);
            keys.extend(forms.map(|entry| (list.name.clone(), entry)));
        }

        let texts = self.texts.clone();
        let shared = &self.shared_entries(decisions)? - &keys;
        let erased = RefCell::new(keys.clone());
        let remedy = |list: &str, entry: &str, decision: Option<&[u8]>, reason: Option<&str>| {
            if keys.iter().any(|(name, form)| name == list && form == entry) {
                return Some(Remedy::Delete);
            }

            decision.filter(|id| decisions.contains(id))?;
            let is_personal = personal.lists.contains(list) || texts.contains(entry);
            let name = (list.to_string(), entry.to_string());
            if is_personal && !shared.contains(&name) {
                erased.borrow_mut().insert(name);
            }
            personal.remedy(is_personal || mentions(reason, word.as_deref()), reason)
        };

        let forms = BTreeSet::from_iter(keys.iter().map(|(_, form)| encode(form.as_bytes())));
        for id in [TollgateLists::ID, TollgateFormerEntries::ID, TollgateBacklogEntries::ID] {
            let table = self.snapshot.tables.table_id(id);
            let definition = self.snapshot.catalog().table(table);
            self.remedy_table(
                table,
                |_, reader| {
                    // No index finds the entries of a decision.
                    let column = definition.column("ENTRY").filter(|_| personal.lists.is_empty())?;
                    let with_entry = reader.disk_lookup(column)?;
                    Some(Box::new(forms.iter().flat_map(move |form| with_entry(form))))
                },
                |_, row| {
                    if id == TollgateLists::ID {
                        let row = TollgateListsRef::from(row);
                        if shared.contains(&(row.list().to_string(), row.entry().to_string())) {
                            return row.reason().map(|_| Remedy::ClearReason);
                        }

                        let decision = lists::decision_of(row.author());
                        remedy(row.list(), row.entry(), decision.as_ref().map(|id| &id[..]), row.reason())
                    } else if id == TollgateFormerEntries::ID {
                        let row = TollgateFormerEntriesRef::from(row);
                        let decision = lists::decision_of(row.author());
                        remedy(row.list(), row.entry(), decision.as_ref().map(|id| &id[..]), None)
                    } else {
                        let row = TollgateBacklogEntriesRef::from(row);
                        remedy(row.list(), row.entry(), Some(row.decision()), None)
                    }
                },
            )?;
        }

        Ok(erased.into_inner())
    }

    /// Returns the list and the text of each entry that the subject's decisions have only extended, and that
    /// someone else still needs.
    fn shared_entries(&mut self, decisions: &DecisionIds) -> Result<BTreeSet<(String, String)>, Abort> {
        let snapshot = self.snapshot;
        let is_subjects =
            |author: Option<&str>| lists::decision_of(author).is_some_and(|id| decisions.contains(&id));

        let current = snapshot.tables.table_id(TollgateLists::ID);
        let mut added = BTreeSet::new();
        for row in snapshot.snapshots_for(current).iter().flat_map(|view| view.stream_rows(current)) {
            let row = TollgateListsRef::from(row.row());
            self.progress.step()?;
            if is_subjects(row.author()) {
                added.insert((row.list().to_string(), row.entry().to_string()));
            }
        }

        let archive = snapshot.tables.table_id(TollgateFormerEntries::ID);
        let column = snapshot.catalog().table(archive).column("ENTRY");
        let forms = BTreeSet::from_iter(added.iter().map(|(_, entry)| encode(entry.as_bytes())));
        let mut shared = BTreeSet::new();
        for view in snapshot.snapshots_for(archive).iter().filter(|_| !added.is_empty()) {
            let versions = rows_of(view, archive, |reader| {
                let with_entry = reader.disk_lookup(column?)?;
                Some(Box::new(forms.iter().flat_map(move |form| with_entry(form))))
            });

            for row in versions {
                let version = TollgateFormerEntriesRef::from(row.row());
                let lasts = version.was_removed() == 0 && version.until() > Some(self.now_us);
                if lasts && !is_subjects(version.author()) {
                    shared.extend(
                        added.get(&(version.list().to_string(), version.entry().to_string())).cloned(),
                    );
                }
                self.progress.step()?;
            }
        }

        Ok(shared)
    }

    pub(super) fn ledgers(
        &mut self,
        policies: &Policies,
        pack: &PackDef,
        paths: &[(&Policy, &EntityPath)],
        personal: &PersonalEntries,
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
        let is_distinctive = is_distinctive(&key);

        let remedy = |_, row: RowRef<'_>| {
            let entry = TollgateLedgersRef::from(row);
            let ledger = entry.ledger();
            let is_by_decision = entry.decision().is_some_and(|id| ids.contains(id));
            let is_from_other_pack = || {
                let name = ledger.split('.').next().unwrap_or_default();
                name != pack.name && policies.of_pack(name).next().is_some()
            };
            let is_orphaned =
                || !in_use.contains(ledger) && (is_by_decision || is_distinctive && !is_from_other_pack());

            if entry.holder() == key && (ledgers.contains(ledger) || is_orphaned()) {
                return Some(Remedy::Delete);
            } else if !is_by_decision {
                return None;
            }

            // Entries of other holders are retained unless they have the subject's data.
            let mentions_subject =
                entry.counterpart() == Some(&key) || mentions(entry.reason(), word.as_deref());
            personal.remedy(mentions_subject || personal.ledgers.contains(ledger), entry.reason())
        };

        self.remedy_table(self.snapshot.tables.table_id(TollgateActiveLedgers::ID), |_, _| None, remedy)?;

        let table = self.snapshot.tables.table_id(TollgateLedgers::ID);
        let definition = self.snapshot.catalog().table(table);
        let holder = key.as_str();
        self.remedy_table(
            table,
            |_, reader| {
                let held = reader.disk_lookup(definition.column("HOLDER")?)?(&encode(holder.as_bytes()));
                let by_decision = reader.disk_lookup(definition.column("DECISION")?)?;
                let given = ids.iter().flat_map(move |(_, id)| by_decision(&encode(&id)));
                let to_others =
                    given.filter(move |row| TollgateLedgersRef::from(row.row()).holder() != holder);
                Some(Box::new(held.chain(to_others)))
            },
            remedy,
        )
    }
}

/// Removes the reason of the current version of a list or ledger entry, if it still exists.
pub(super) fn clear_reason(
    tables: &SystemTables,
    store: &mut Store,
    (table, row): (TableId, RowRef<'_>),
    now_us: i64,
) -> Result<(), Abort> {
    let mut tx = tables.tx(store, now_us);
    if table == tables.table_id(TollgateLists::ID) {
        let entry = TollgateListsRef::from(row);
        tx.tollgate_lists().update(entry.list(), entry.entry(), |entry| entry.set_reason(None))?;
    } else if table == tables.table_id(TollgateLedgers::ID) {
        tx.tollgate_ledgers().update(TollgateLedgersRef::from(row).id(), |entry| entry.set_reason(None))?;
    } else {
        let id = TollgateLedgersRef::from(row).id();
        tx.tollgate_active_ledgers().update(id, |entry| entry.set_reason(None))?;
    }

    Ok(())
}
