//! Finds and erases the subject's decisions.
//!
//! Those on disk are found through the [key index](keys).

use super::{KeyColumns, Search, encode, is_key};
use crate::spill::{Sorted, Sorter, id_key};
use std::collections::BTreeSet;
use tollgate_casework::search::keys;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{TollgateRelabeled, TollgateTimers},
};
use tollgate_rules::{
    Policies, Policy,
    model::{DecisionId, EntityPath},
    runtime::{stored_decision::DecisionHeader, system_tables::id_of},
};
use tollgate_schema::{
    catalog::PackDef,
    decision_tables::{DecisionRow, DecisionTable},
};
use tollgate_storage::RowCow;

/// The cost of reading a decision by its time, relative to that of scanning it.
const LOOKUP_COST: u64 = 32;
/// The number of lookups up to which a scan is never preferred.
const LOOKUPS_MIN: u64 = 128;

/// A set of decisions, keyed by ID and partition. The ID alone is ambiguous: two events with the same ID in
/// different partitions produce two decisions with the same ID.
pub(super) struct DecisionIds(Sorted<3>);

impl DecisionIds {
    pub(super) fn contains(&self, id: &[u8]) -> bool {
        self.0.with_prefix(&id_key(id, 0)[..2]).next().is_some()
    }

    /// Returns the partition and ID of each decision.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u16, DecisionId)> {
        self.0.iter().map(|([high, low, partition], _)| {
            (partition as u16, id_of([high, low].map(u64::to_be_bytes).as_flattened()))
        })
    }
}

impl Search<'_, '_> {
    pub(super) fn find_decisions(
        &mut self,
        policies: &Policies,
        pack: &PackDef,
        paths: &[(&Policy, &EntityPath)],
        columns: &KeyColumns<'_>,
    ) -> Result<DecisionIds, Abort> {
        let snapshot = self.snapshot;
        let key = self.key.clone();
        let key_columns = |policy: &Policy| {
            columns.positions(policy.event.table, snapshot.catalog().table(policy.event.table))
        };

        // For an active policy, a decision is erased whenever its event row is.
        let key_values = |policy: &Policy| {
            let columns = key_columns(policy);
            let is_key = |value: &usize| {
                policy.event.column_of(*value).is_some_and(|column| columns.contains(&column))
            };
            (0..policy.event.names.len()).filter(is_key).collect::<Vec<_>>()
        };

        let active =
            Vec::from_iter(policies.of_pack(&pack.name).map(|policy| (&**policy, key_values(policy))));
        let former: Vec<_> = paths.iter().map(|(policy, path)| (*policy, vec![path.value])).collect();
        let is_match = |table, row: DecisionRow<'_>| -> Result<bool, Abort> {
            let decision = DecisionHeader::from_row(row, snapshot.snapshots)?;
            let is_own = decision.pack == pack.name;
            let known = active.iter().find(|(policy, _)| is_own && policy.id.name == decision.policy);

            // The pack or policy may have been renamed.
            let candidates = match known {
                Some(known) => std::slice::from_ref(known),
                None if is_own || policies.of_pack(&decision.pack).next().is_none() => &former,
                None => return Ok(false),
            };

            for (policy, values) in candidates {
                for value in values {
                    if is_key(&decision.value_at(&policy.event, *value)?, &key)
                        && (is_own || policy.sources.records.decisions == table)
                    {
                        return Ok(true);
                    }
                }
            }
            Ok(false)
        };

        let hashes = BTreeSet::from_iter(active.iter().chain(&former).flat_map(|(policy, values)| {
            values.iter().filter_map(|value| keys::column_hash(&policy.event, *value))
        }));

        let mut found = Sorter::new(&snapshot.scratch);
        for (partition, view) in (0..).zip(snapshot.snapshots) {
            for &table in snapshot.tables.decisions() {
                let decisions = view.reader(table);
                let mut candidates =
                    keys::candidates(view, &snapshot.tables, &hashes, &key).flat_map(|times| {
                        decisions.disk_range(0, &keys::encode(&[times.start]), &keys::encode(&[times.end]))
                    });
                let mut examine = |row: RowCow<'_>| -> Result<(), Abort> {
                    let row = DecisionRow(row.row());
                    if is_match(table, row)? {
                        found.insert(id_key(row.id(), partition), &[]);
                    }
                    self.progress.step()
                };

                decisions.memory_rows().try_for_each(&mut examine)?;

                // A scan is faster if the subject has much of the table, or the index is being rebuilt.
                let lookups_max = (decisions.estimated_disk_rows() / LOOKUP_COST).max(LOOKUPS_MIN);
                candidates.by_ref().take(lookups_max as usize).try_for_each(&mut examine)?;
                if candidates.next().is_some() {
                    decisions.disk_rows().try_for_each(examine)?;
                }
            }
        }

        Ok(DecisionIds(found.finish()))
    }

    /// Erases the decisions with their labels, timers and reviews. The decisions come last, because they are
    /// needed to find the other rows if the erasure is interrupted.
    pub(super) fn decisions(&mut self, decisions: &DecisionIds) -> Result<(), Abort> {
        if decisions.iter().next().is_none() {
            return Ok(());
        }

        let snapshot = self.snapshot;
        let [relabeled, timers] =
            [TollgateRelabeled::ID, TollgateTimers::ID].map(|id| snapshot.tables.table_id(id));
        let kinds = [DecisionTable::Labels, DecisionTable::ReviewTimes, DecisionTable::Decisions];
        let by_event_table = kinds.into_iter().flat_map(|kind| snapshot.catalog().decision_tables(kind));

        // The decision ID is the first column of all these tables. Deleting a decision applies its queued
        // label change to the totals, so that queue must outlast it.
        for table in [timers].into_iter().chain(by_event_table).chain([relabeled]) {
            self.indexed_table(
                table,
                |partition, reader| {
                    let with_id = reader.disk_lookup(0)?;
                    let ids = decisions.iter().filter(move |(home, _)| *home == partition);
                    Some(Box::new(ids.flat_map(move |(_, id)| with_id(&encode(&id)))))
                },
                |partition, row| {
                    row.tail_value(0)
                        .is_some_and(|id| decisions.0.get(id_key(id, partition.into())).is_some())
                },
            )?;
        }

        Ok(())
    }
}
