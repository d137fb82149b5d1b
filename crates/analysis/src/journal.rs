//! Derives [journal](tollgate_rules::runtime::journal) entries from a snapshot, for the history that precedes
//! a Parquet export. Also computes the features of exported decisions.

use crate::{HistorySnapshot, MemoryScratch, Progress};
use std::{collections::BTreeMap, ops::Range, rc::Rc};
use tollgate_cel::{Observations, budget};
use tollgate_procedures::{
    abort::Abort,
    builtin::{
        lake::LIST_PREFIX,
        tables::{
            TollgateBacklogEntries, TollgateBacklogEntriesRef, TollgateFormerEntries,
            TollgateFormerEntriesRef, TollgateLists, TollgateListsRef,
        },
    },
};
use tollgate_rules::{
    Policies, Policy,
    model::{LIST_MARKER, Ruleset},
    runtime::{
        journal::{Entry, commit_us, json_object},
        stored_decision::{LabelRecord, StoredDecision},
        system_tables::{IndexKey, id_of},
        unflagged::EventRows,
    },
};
use tollgate_schema::{
    catalog::TableId,
    decision_tables::{DecisionRow, LabelRow},
    record::column_value,
};
use tollgate_storage::ReadSnapshot;

/// A consumer of entries, each with its commit time.
pub type EntrySink<'s> = &'s mut dyn FnMut(Entry, i64) -> Result<(), Abort>;

/// A number of events.
#[derive(Default)]
struct Counts {
    all: u64,
    labeled: u64,
}

impl Counts {
    fn add(&mut self, is_labeled: bool) {
        self.all += 1;
        self.labeled += u64::from(is_labeled);
    }
}

/// The history of one partition.
pub struct History<'v> {
    snapshot: HistorySnapshot<'v>,
    partition: u16,
    /// The time at which the snapshot was taken.
    now_us: i64,
}

impl<'v> History<'v> {
    pub fn new(snapshot: &'v ReadSnapshot, partition: u16, now_us: i64) -> History<'v> {
        let scratch = Rc::new(MemoryScratch { buffer_bytes: 0 });
        History { snapshot: HistorySnapshot::new(std::slice::from_ref(snapshot), scratch), partition, now_us }
    }

    /// Compiles an earlier version of a pack. The partition must be 0.
    pub fn policies(&self, pack: &str, ruleset: Ruleset) -> Vec<Policy> {
        self.snapshot.policies(pack, ruleset).unwrap_or_default()
    }

    /// Produces the entries of a subject that were committed in `times`. An entity table has no such times,
    /// so it yields its current rows.
    ///
    /// # Errors
    ///
    /// Fails if a decision is corrupt, or if `progress` or `sink` fails.
    pub fn read(
        &self,
        subject: &str,
        times: &Range<i64>,
        policies: &Policies,
        progress: &mut dyn Progress,
        sink: EntrySink<'_>,
    ) -> Result<(), Abort> {
        let mut in_range = |entry, at_us| if times.contains(&at_us) { sink(entry, at_us) } else { Ok(()) };
        if let Some(list) = subject.strip_prefix(LIST_PREFIX) {
            return if self.partition == 0 { self.list(list, progress, &mut in_range) } else { Ok(()) };
        }

        let catalog = self.snapshot.catalog();
        let Some(table) = catalog.find(subject) else { return Ok(()) };
        let mut writers = policies.iter().filter(|policy| policy.stores_decisions());
        if let Some(policy) = writers.find(|policy| policy.event.table_name == subject) {
            let is_edited = self.events(policy, table, progress, &mut in_range)?;
            return if is_edited { sink(Entry::edit(subject, self.now_us), self.now_us) } else { Ok(()) };
        }
        if self.partition > 0 && catalog.is_replicated(table) {
            return Ok(());
        }

        self.snapshot.visit(table, true, progress, |row| {
            sink(Entry::row(catalog.table(table), row, false, self.now_us), self.now_us)
        })
    }

    /// Produces the decisions and labels of a table. Returns whether it has more rows or labels than those.
    fn events(
        &self,
        policy: &Policy,
        table: TableId,
        progress: &mut dyn Progress,
        sink: EntrySink<'_>,
    ) -> Result<bool, Abort> {
        let snapshots = self.snapshot.snapshots;
        let name = &policy.event.table_name;
        let labels = snapshots[0].reader(policy.sources.records.labels);
        let on_disk = labels.disk_lookup(0);
        let mut in_memory = BTreeMap::<_, Vec<_>>::new();
        for row in labels.memory_rows() {
            in_memory.entry(id_of(LabelRow(row.row()).id())).or_default().push(row);
        }

        let mut decisions = Counts::default();
        self.snapshot.visit(policy.sources.records.decisions, true, progress, |row| {
            let row = DecisionRow(row);
            let id = id_of(row.id());
            let mut decision = StoredDecision::from_row(row, snapshots)?;
            let stored_us = commit_us(&decision);
            sink(Entry::decision(name, &id, &decision), stored_us)?;

            decision.adapt_to(&policy.event);

            // Labels go to the label table only until the decision has a log.
            let stored = on_disk.iter().flat_map(|find| find(&IndexKey::new(id).into_bytes()));
            let stored = Vec::from_iter(stored.chain(in_memory.remove(&id).unwrap_or_default()));
            let stored = stored.iter().map(|row| LabelRow(row.row()));
            let mut log =
                Vec::from_iter(stored.map(|row| LabelRecord::new(row.column_name(), row.label(), row.at())));
            log.sort_by_key(|record| record.recorded_us);
            log.extend(decision.extras.labels.iter().cloned());

            decisions.add(!log.is_empty());
            for (index, record) in log.iter().enumerate() {
                for entry in Entry::labels(policy, &id, &decision, &log[..=index]) {
                    sink(entry, record.recorded_us.max(stored_us))?;
                }
            }

            Ok(())
        })?;

        let unflagged = EventRows::new(policy, self.snapshot.catalog());
        let definition = self.snapshot.catalog().table(table);
        let mut rows = Counts::default();
        self.snapshot.visit(table, true, progress, |row| {
            let is_set = |column| column_value(definition, row, column) != definition.columns[column].default;
            rows.add(policy.event.label.is_some_and(is_set));

            let Some(unflagged) = &unflagged else { return Ok(()) };
            let Some(decision) = unflagged.decision(row, snapshots)? else { return Ok(()) };
            decisions.add(false);
            sink(Entry::decision(name, &unflagged.decision_id(row), &decision), decision.decided_us)
        })?;

        Ok(rows.all > decisions.all || rows.labeled > decisions.labeled)
    }

    fn list(&self, list: &str, progress: &mut dyn Progress, sink: EntrySink<'_>) -> Result<(), Abort> {
        let [current, former] =
            [TollgateLists::ID, TollgateFormerEntries::ID].map(|id| self.snapshot.tables.table_id(id));

        self.snapshot.visit(former, true, progress, |row| {
            let row = TollgateFormerEntriesRef::from(row);
            if row.list() == list {
                sink(Entry::list(list, row.entry(), row.at(), Some(row.until())), row.at())?;
                if row.was_removed() != 0 {
                    sink(Entry::list(list, row.entry(), row.ended_at(), None), row.ended_at())?;
                }
            }
            Ok(())
        })?;

        let backlog = self.snapshot.tables.table_id(TollgateBacklogEntries::ID);
        for row in self.snapshot.snapshots[0].stream_rows(backlog) {
            progress.step()?;
            let row = TollgateBacklogEntriesRef::from(row.row());
            if row.list() == list && row.was_replaced() == 0 {
                sink(Entry::list(list, row.entry(), row.at(), Some(Some(row.until()))), row.at())?;
            }
        }

        // An entry that expires is archived from the start.
        self.snapshot.visit(current, true, progress, |row| {
            let row = TollgateListsRef::from(row);
            if row.list() == list && row.entry() != LIST_MARKER && row.until().is_none() {
                sink(Entry::list(list, row.entry(), row.at(), Some(None)), row.at())?;
            }
            Ok(())
        })
    }
}

/// Returns the features of a decision as JSON, or `None` if it has no observations. `policy` must be the
/// version that made the decision.
pub fn features(policy: &Policy, decision: &StoredDecision<'_>) -> Option<String> {
    let logic = &policy.logic;
    if logic.features.is_empty() {
        return Some("{}".to_string());
    }

    let observations = Observations::decode(&logic.program, &decision.observations).ok()?;
    let event = decision.event_for(&policy.event);
    let evaluate = || Vec::from_iter(logic.feature_values(&event, decision.at_us, &observations));
    let values = budget::limit(budget::EVENT_STEPS, evaluate).ok()?;

    let names = logic.features.iter().map(|feature| (feature.name.clone(), feature.kind.column_type()));
    Some(json_object(names, &values))
}
