//! Limits an analysis to the tables and the range of event times that it needs.

use crate::{HistorySnapshot, Period, backtest::tables_read, histories_read};
use std::collections::BTreeSet;
use tollgate_procedures::builtin::tables::TollgateRebases;
use tollgate_rules::{Policies, Policy, runtime::orphans};
use tollgate_schema::{catalog::Catalog, decision_tables::TTL_BASE, row::Slot};
use tollgate_storage::ReadSnapshot;

/// The most by which daylight saving time lengthens a calendar window.
pub(crate) const CLOCK_SHIFT_MAX_US: i64 = 2 * 3_600_000_000;

/// Releases the tables that an analysis of `pack` does not read, so that their data files can be removed.
/// `versions` holds each catalog whose policies it uses, or is empty if those are not known in advance.
pub fn narrow(snapshots: &mut [ReadSnapshot], pack: &str, versions: &[(&Catalog, &Policies)]) {
    let mut names = BTreeSet::new();
    for (catalog, policies) in versions {
        let policies = Vec::from_iter(policies.of_pack(pack).map(|policy| &**policy));
        let written = policies.iter().map(|policy| policy.event.table);
        names.extend(written.chain(tables_read(&policies)).map(|id| &catalog.table(id).name));
    }

    let tables = (0..).zip(&snapshots[0].catalog().tables).filter(|(_, table)| {
        let is_derived = table.copy_source().is_some() || table.decision_ids_source().is_some();
        !is_derived && (table.is_internal() || versions.is_empty() || names.contains(&table.name))
    });

    let tables = tables.map(|(id, _)| id).collect();
    for snapshot in snapshots {
        snapshot.narrow(&tables);
    }
}

/// Returns how far from an event the events of `policies` can affect it, or `None` if there is no limit.
pub(crate) fn reach_us(catalog: &Catalog, policies: &[&Policy]) -> Option<i64> {
    let writer = |table| policies.iter().map(|policy| &policy.event).find(|event| event.table == table);
    let mut longest_us = 0;
    for policy in policies {
        // A computed column can depend on the computed columns of earlier events.
        let entities = &policy.sources.entities;
        if policy.event.has_computed_outputs()
            || entities.iter().any(|path| path.row.and_then(writer).is_some())
        {
            return None;
        }

        for (source @ (entity, history), table) in histories_read(policy) {
            let Some(event) = writer(table) else { continue };
            let time = catalog.table(table).layout.slots[event.column_of(event.time)?];
            let window_offset = entities[entity].histories[history].time_offset;
            if !matches!(time, Slot::Fixed { offset } if offset as usize == window_offset) {
                return None;
            }

            longest_us = longest_us.max(policy.logic.program.history_use(source).reach_us?);
        }
    }

    Some(longest_us.saturating_add(CLOCK_SHIFT_MAX_US))
}

impl<'v> HistorySnapshot<'v> {
    /// Returns a snapshot that may omit the decisions outside `period`, and those event rows of `policies`.
    /// `active` must match the snapshot's catalog.
    pub(crate) fn during(
        &self,
        active: &Policies,
        policies: &[&Policy],
        period: &Period,
    ) -> HistorySnapshot<'v> {
        let mut pruned = self.clone();
        if self.system_rows(TollgateRebases::ID).next().is_some() {
            // Some decisions are still stored by the time in a former TTL column.
            return pruned;
        }

        for policy in active.iter().filter(|policy| policy.stores_decisions()) {
            let event = &policy.event;
            let decisions = policy.sources.records.decisions;
            let Some(time) = event.column_of(event.time) else { continue };
            if *period == (i64::MIN..i64::MAX)
                || event.ttl.as_ref().is_some_and(|ttl| ttl.column != time)
                || !self.snapshots.iter().any(|snapshot| snapshot.has_disk_rows(decisions))
            {
                continue;
            }

            // Decisions are stored by their base time, which is later than the time of a backdated event.
            let is_punctual =
                !self.snapshots.iter().any(|view| orphans::may_exist(view, &self.tables, &event.table_name));
            let times = period.start..=if is_punctual { period.end } else { i64::MAX };

            if policies.iter().any(|other| other.event.table_name == event.table_name) {
                pruned.ranges.insert(event.table, (time, times.clone()));
            }
            pruned.ranges.insert(decisions, (TTL_BASE, times));
        }

        pruned
    }
}
