//! Moves decisions with their labels, reviews and timers to the partition of their first entity, and ledger
//! entries to that of their holder.

use super::{Mover, homes::Homes};
use anyhow::{Result, ensure};
use std::{collections::BTreeSet, ops::Bound};
use tollgate_casework::{comments::words, search::indexer};
use tollgate_procedures::builtin::tables::{
    TollgateActiveLedgers, TollgateComments, TollgateCommentsRef, TollgateLedgersRef,
};
use tollgate_registry::stored_models;
use tollgate_rules::{
    CompiledCatalog, decision_id, hex,
    model::{DecisionId, SystemTables},
    runtime::{
        cases::Case,
        stored_decision::DecisionHeader,
        system_tables::{IndexKey, id_of},
    },
};
use tollgate_schema::{
    decision_tables::{DecisionRow, DecisionTable},
    record::decode_row,
    row::RowRef,
    value::Value,
};
use tollgate_storage::{RowCow, Store, tier::Direction};
use tollgate_sys::clock;

const LEDGERS: &str = "TOLLGATE_LEDGERS";

/// The tables that this module moves besides the decision tables. All but the first two start with the ID of
/// a decision.
pub(super) const TABLES: &[&str] =
    &[LEDGERS, "TOLLGATE_ACTIVE_LEDGERS", "TOLLGATE_REVIEWS", "TOLLGATE_TIMERS", "TOLLGATE_CASE_REVIEWS"];

fn find_decision<'a>(store: &'a Store, tables: &SystemTables, id: DecisionId) -> Option<RowCow<'a>> {
    let key = IndexKey::new(id).into_bytes();
    tables.decisions().iter().find_map(|table| store.reader(*table).get(&key))
}

impl Mover<'_> {
    pub(super) fn decisions(&mut self, drops_duplicates: bool) -> Result<()> {
        let catalog = self.catalog;
        let tables = SystemTables::new(catalog);
        let names = |kind| catalog.decision_tables(kind).map(move |table| catalog.table(table).name.as_str());
        let homes = Homes::new(self.sources[0]);
        let mut dropped = BTreeSet::new();
        let count = self.targets.len();

        for name in names(DecisionTable::Decisions) {
            self.each_row(name, |mover, table, source, row| {
                if !mover.keeps_decision(&homes, source, row)? {
                    return Ok(());
                }

                let home = mover.home_of_decision(&homes, source, row)?;
                let unknown =
                    "decisions that retries and labels may not find, because their rules no longer compile";
                mover.warn(unknown, home.is_none().into());

                if mover.insert_unique(home.unwrap_or(source % count), table, row)?.is_some() {
                    let id = id_of(DecisionRow(row).id());
                    ensure!(
                        drops_duplicates,
                        "two decisions with the ID {} would be in the same partition, because an event ID \
                         was used for different entities; pass --drop-duplicate-ids to keep both events but \
                         only one decision",
                        hex(&id)
                    );
                    dropped.insert((source, id));
                }

                Ok(())
            })?;
        }
        self.warn("decisions dropped because of a duplicate ID", dropped.len() as u64);

        let related = names(DecisionTable::Labels).chain(names(DecisionTable::ReviewTimes));
        for name in related.chain(TABLES[2..].iter().copied()) {
            self.each_row(name, |mover, table, source, row| {
                let id = id_of(row.tail_value(0).unwrap_or_default());
                let decision = match find_decision(mover.sources[source], &tables, id) {
                    Some(decision) if !dropped.contains(&(source, id)) => decision,
                    _ => {
                        // A review is counted once, in its table of review times.
                        let is_counted = !matches!(name, "TOLLGATE_REVIEWS" | "TOLLGATE_CASE_REVIEWS");
                        mover.warn(
                            "labels, reviews and timers dropped because their decision is gone",
                            is_counted.into(),
                        );
                        return Ok(());
                    }
                };

                if !mover.keeps_decision(&homes, source, decision.row())? {
                    return Ok(());
                }

                let home = mover.home_of_decision(&homes, source, decision.row())?;
                mover.insert(home.unwrap_or(source % count), table, row)
            })?;
        }

        self.cases(&homes, &dropped)?;
        self.ledgers(&homes)
    }

    /// Moves each case with its comments to the partition of its reviews, which rebuilds the counts.
    fn cases(&mut self, homes: &Homes, dropped: &BTreeSet<(usize, DecisionId)>) -> Result<()> {
        let tables = SystemTables::new(self.catalog);

        let comments = tables.table_id(TollgateComments::ID);

        self.each_row("TOLLGATE_CASES", |mover, _, source, row| {
            let mut case = Case::from(row);
            let store = mover.sources[source];
            let decision = |id| find_decision(store, &tables, id);
            case.members
                .retain(|member| !dropped.contains(&(source, member.id)) && decision(member.id).is_some());

            let Some(first) = case.members.first().and_then(|member| decision(member.id)) else {
                return Ok(());
            };
            if !mover.keeps_decision(homes, source, first.row())? {
                return Ok(());
            }

            let target =
                mover.home_of_decision(homes, source, first.row())?.unwrap_or(source % mover.targets.len());
            case.save(&tables, &mut tables.tx(&mut mover.targets[target], clock::wall_us()))?;
            mover.commit(target)?;

            let subject = IndexKey::new(case.subject()).into_bytes();
            let thread = Bound::Included(&*subject);
            for row in store.reader(comments).index_range(0, thread, thread, Direction::Forward) {
                mover.comment(&tables, target, row.row())?;
            }
            Ok(())
        })?;

        self.each_row("TOLLGATE_COMMENTS", |mover, _, _, row| match TollgateCommentsRef::from(row).pack() {
            "" => mover.comment(&tables, 0, row),
            _ => Ok(()),
        })
    }

    fn comment(&mut self, tables: &SystemTables, target: usize, row: RowRef<'_>) -> Result<()> {
        let comment = TollgateCommentsRef::from(row);
        words::add(
            &mut tables.tx(&mut self.targets[target], 0),
            comment.kind(),
            comment.at(),
            comment.body(),
        )?;
        self.insert(target, tables.table_id(TollgateComments::ID), row)
    }

    /// Carries the decision totals over. The server rebuilds the search index.
    pub(super) fn totals(&mut self) -> Result<()> {
        let sources = self.sources;
        let _models = stored_models::load(self.sources[0]);
        let policies = CompiledCatalog::from(sources[0].catalog().clone()).policies();
        let tables = SystemTables::new(self.catalog);

        indexer::repartition(&policies, sources, self.targets.len(), |target, change| {
            change(&mut tables.tx(&mut self.targets[target], 0))?;
            self.commit(target)
        })
    }

    fn ledgers(&mut self, homes: &Homes) -> Result<()> {
        let active = SystemTables::new(self.catalog).table_id(TollgateActiveLedgers::ID);
        let _models = stored_models::load(self.sources[0]);
        let policies = CompiledCatalog::from(self.sources[0].catalog().clone()).policies();

        self.each_row(LEDGERS, |mover, table, source, row| {
            let entry = TollgateLedgersRef::from(row);
            if !mover.keeps_holder(homes, &policies, &entry) {
                return Ok(());
            }

            let home = mover.home(source, homes.keys_of_holder(entry.ledger(), entry.holder()));
            let unknown =
                "ledger entries that rules may not find, because the type of their holder is unknown";
            mover.warn(unknown, home.is_none().into());

            let target = home.unwrap_or(mover.ring.partition_of_bytes(entry.holder().as_bytes()).into());
            let is_active = IndexKey::new(entry.id()).find(mover.sources[source], active).is_some();
            if mover.insert_unique(target, table, row)?.is_none() {
                return if is_active { mover.insert(target, active, row) } else { Ok(()) };
            }

            let mut values = decode_row(mover.catalog.table(table), row);
            values[0] = Value::Varbinary(decision_id(&hex(&id_of(entry.id())), entry.holder()).to_vec());
            mover.warn("ledger entries that have a new ID, because theirs was taken", 1);
            if is_active {
                mover.upsert(target, active, &values)?;
            }
            mover.upsert(target, table, &values)
        })
    }

    fn home_of_decision(&self, homes: &Homes, source: usize, row: RowRef<'_>) -> Result<Option<usize>> {
        let header = DecisionHeader::from_row(DecisionRow(row), self.sources[source])?;
        Ok(self.home(source, homes.keys_of_decision(&header)))
    }

    /// Returns the target of the first of `keys` that belongs to `source`.
    fn home(&self, source: usize, mut keys: impl Iterator<Item = Value>) -> Option<usize> {
        let key = keys.find(|key| self.old_ring.partition_of_value(key) == Some(source as u16))?;
        self.ring.partition_of_value(&key).map(usize::from)
    }
}
