//! Finds and erases the subject's decisions.
//!
//! The decisions on disk are found through the subject's event rows. Only those that can be
//! [orphans](tollgate_rules::runtime::orphans) are scanned.

use super::{KeyColumns, Search, disk_rows_with_key, encode, is_key};
use crate::{
    Progress,
    spill::{Sorted, Sorter, id_key},
};
use std::ops::Bound;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{TollgateRelabeled, TollgateTimers},
};
use tollgate_rules::{
    Policies, Policy,
    model::{ColumnSource, DecisionId, EntityPath, EventTable, OutputField},
    parse_id,
    runtime::{orphans::Orphans, stored_decision::DecisionHeader, system_tables::id_of},
};
use tollgate_schema::{
    catalog::{PackDef, TableDef},
    decision_tables::{DecisionRow, DecisionTable},
    record::column_value,
    row::RowRef,
    types::Type,
    value::Value,
};
use tollgate_storage::{ReadSnapshot, key, tier::Direction};

/// The position of the decision time in a table of decisions.
const AT: usize = 1;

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

/// A callback that receives a decision, and returns whether it is about the subject.
type Examine<'e> = &'e mut dyn FnMut(RowRef<'_>, &mut dyn Progress) -> Result<bool, Abort>;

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

        let mut found = Sorter::new(&snapshot.scratch);
        for &table in snapshot.tables.decisions() {
            let writers = policies.iter().filter(|policy| policy.sources.records.decisions == table);
            let (own, foreign): (Vec<_>, Vec<_>) = writers.partition(|policy| policy.id.pack == pack.name);
            let writer = own.into_iter().max_by_key(|policy| policy.event.uses_caller_time());

            for (partition, view) in (0..).zip(snapshot.snapshots) {
                let examine: Examine<'_> = &mut |row, progress| {
                    progress.step()?;
                    let is_match = is_match(table, DecisionRow(row))?;
                    if is_match {
                        found.insert(id_key(DecisionRow(row).id(), partition), &[]);
                    }
                    Ok(is_match)
                };

                let rows = match (writer, foreign.first()) {
                    (None, Some(other)) if !self.has_edited_events(view, other) => continue,
                    // In a shared table, an erasure by the other pack may have deleted the event rows.
                    (Some(policy), None)
                        if self.look_up_decisions(view, policy, &key_columns(policy), examine)? =>
                    {
                        view.reader(table).memory_rows()
                    }
                    _ => view.stream_rows(table),
                };
                for row in rows {
                    examine(row.row(), self.progress)?;
                }
            }
        }

        Ok(DecisionIds(found.finish()))
    }

    /// Returns whether any decision is older than the last edit of the policy's event table.
    fn has_edited_events(&self, view: &ReadSnapshot, policy: &Policy) -> bool {
        Orphans::read(view, &self.snapshot.tables, &policy.event.table_name).edited_us.is_some_and(
            |edited_us| {
                let decisions = view.reader(policy.sources.records.decisions);
                let mut earlier = decisions.index_range(
                    0,
                    Bound::Unbounded,
                    Bound::Included(&encode_time(edited_us)),
                    Direction::Forward,
                );
                earlier.next().is_some()
            },
        )
    }

    /// Examines the decisions on disk that may be about the subject, whose key is in one of the `columns` of
    /// the policy's event table. Returns `false` if the caller must scan all decisions instead.
    fn look_up_decisions(
        &mut self,
        view: &ReadSnapshot,
        policy: &Policy,
        columns: &[usize],
        examine: Examine<'_>,
    ) -> Result<bool, Abort> {
        let event = &policy.event;
        let table = view.catalog().table(event.table);
        let decisions = view.reader(policy.sources.records.decisions);
        let Some(decided_at) = decisions.disk_lookup(AT) else { return Ok(false) };
        if table.is_stream() || self.has_edited_events(view, policy) {
            return Ok(false);
        }

        let events = view.reader(event.table);
        let on_disk =
            disk_rows_with_key(events, table, columns, &self.key).unwrap_or_else(|| events.disk_rows());
        for row in events.memory_rows().chain(on_disk) {
            let row = row.row();
            self.progress.step()?;
            if !columns.iter().any(|column| is_key(&column_value(table, row, *column), &self.key)) {
                continue;
            }

            if let Some(decision) = decision_id(event, table, row).and_then(|id| decisions.get(&encode(&id)))
                && examine(decision.row(), self.progress)?
            {
                continue;
            }

            // The row has no decision, or one with another ID. An arrival time is also the decision time.
            let Some(time) = event.column_of(event.time) else { return Ok(false) };
            if event.uses_caller_time() {
                return Ok(false);
            }
            let Value::Timestamp(at_us) = column_value(table, row, time) else { continue };
            for decision in decided_at(&encode_time(at_us)) {
                examine(decision.row(), self.progress)?;
            }
        }

        // Even without backdated events, a row can expire slightly before its decision.
        if let Some(ttl) = &table.ttl {
            let Orphans { late_us, .. } = Orphans::read(view, &self.snapshot.tables, &table.name);
            let last_us = (self.now_us - ttl.period_us).saturating_add(late_us.unwrap_or(0));
            for decision in decisions.prune(i64::MIN..=last_us).disk_rows() {
                examine(decision.row(), self.progress)?;
            }
        }

        Ok(true)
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

fn encode_time(time_us: i64) -> Vec<u8> {
    let mut encoded = Vec::new();
    key::push_integer(time_us, Type::Timestamp, &mut encoded);
    encoded
}

/// Returns the ID of the decision on an event, if its row determines it.
fn decision_id(event: &EventTable, table: &TableDef, row: RowRef<'_>) -> Option<DecisionId> {
    let text = |source| {
        let column = event.column_sources.iter().position(|known| *known == source)?;
        let value = column_value(table, row, column);
        (!value.is_null()).then(|| value.to_string())
    };

    let from_event = event.id.and_then(|id| text(ColumnSource::Value(id))).map(|id| event.decision_id(&id));
    from_event.or_else(|| parse_id(&text(ColumnSource::Output(OutputField::Id))?))
}
