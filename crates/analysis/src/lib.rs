//! Analyses of a pack's full history. They run on read snapshots and do not block decisions.
//!
//! - [`backtest`] replays past events with different rules, and [`changes`] lists the decisions that differ.
//! - [`report`] measures the fraud that the rules caught and missed.
//! - [`groups`] sums the matches of a decision search by a field.
//! - [`import`] stores historical events for backtests.
//! - [`training`] exports features and labels, and [`examples`] samples them for learning rules.
//! - [`offline`] runs backtests and exports on files, whose columns [`mapping`] converts to events.
//! - [`drift`] compares samples of the decisions of two periods.
//! - [`journal`] reads the history that precedes a Parquet export.
//! - [`erasure`] finds and deletes the data about one entity.
//!
//! Analyses stream their input and sort it in [`Scratch`] storage, so the history may exceed the memory. Run
//! them inside [`DiskError::catch`](tollgate_storage::tier::DiskError::catch).

pub mod backtest;
pub mod changes;
mod chronology;
pub mod drift;
pub mod erasure;
mod evidence;
pub mod examples;
mod gaps;
pub mod groups;
pub mod import;
pub mod journal;
mod label_replay;
pub mod mapping;
mod metrics;
pub mod numbers;
pub mod offline;
pub mod ranking;
mod replay;
pub mod report;
pub mod results;
pub mod schedule;
mod scope;
mod scores;
mod spill;
pub mod times;
pub mod training;
mod undecided;

pub use scope::narrow;
pub use scores::RankingOptions;
pub use spill::{MemoryScratch, Scratch};

use evidence::LabelClock;
use rustc_hash::FxBuildHasher;
use spill::{Sorted, Sorter, id_key};
use std::{collections::BTreeMap, hash::BuildHasher, ops::RangeInclusive, rc::Rc, sync::Arc};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{TollgateModelChunks, TollgateRulesets, TollgateRulesetsRef},
};
use tollgate_rules::{
    Policy, ProcedureFactory,
    deploy::deployments::StoredRuleset,
    model::{DecisionId, Ruleset, SystemTables, text_of},
    model_store::{self, ModelSet},
    runtime::{
        labels::label_in_row, stored_decision::DecisionHeader, system_tables::id_of, unflagged::EventRows,
    },
};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    decision_tables::DecisionRow,
    record::column_value,
    row::RowRef,
    value::Value,
};
use tollgate_storage::{
    ReadSnapshot, RowCow, prefetch_bytes,
    tier::{Direction, TableReader},
};

/// The system procedures that import and erase data.
pub const PROCEDURES: ProcedureFactory = ProcedureFactory {
    has_indexer: false,
    fixed: Vec::new,
    for_policies: |policies, _event_readers| vec![import::procedure(policies), erasure::procedure(policies)],
};

/// Progress reporting, throttling and cancellation for long-running work.
pub trait Progress {
    /// Starts a new phase. `steps` is its total step count, if known.
    fn begin(&mut self, phase: &'static str, steps: Option<u64>);
    /// Records completed steps. Call this after about every microsecond of work. An error cancels the work.
    fn advance(&mut self, steps: u64) -> Result<(), Abort>;
    /// Records one completed step.
    fn step(&mut self) -> Result<(), Abort> {
        self.advance(1)
    }
    /// Allows throttling during work that cannot be counted or canceled, such as a sort.
    fn pace(&mut self) {}
}

/// A [`Progress`] that shows nothing and never cancels.
pub struct Unobserved;

impl Progress for Unobserved {
    fn begin(&mut self, _: &'static str, _: Option<u64>) {}

    fn advance(&mut self, _: u64) -> Result<(), Abort> {
        Ok(())
    }
}

/// A progress adapter for nested work. It hides phases and steps, because a progress bar that keeps
/// restarting is uninformative.
struct NestedProgress<'p>(&'p mut dyn Progress);

impl Progress for NestedProgress<'_> {
    fn begin(&mut self, _: &'static str, _: Option<u64>) {}

    fn advance(&mut self, _: u64) -> Result<(), Abort> {
        self.0.advance(0)
    }

    fn pace(&mut self) {
        self.0.pace();
    }
}

/// A half-open range of event timestamps, in microseconds since the Unix epoch.
pub type Period = std::ops::Range<i64>;

/// The current label of each event. Events of several customers can share an ID, so each label is stored with
/// a hash of the customer key.
#[derive(Default)]
struct Labels(Option<Sorted<3>>);

impl Labels {
    fn key(id: &DecisionId, customer: &Value) -> [u64; 3] {
        id_key(id, FxBuildHasher.hash_one(text_of(customer)))
    }

    fn get(&self, id: &DecisionId, customer: &Value) -> Option<String> {
        Some(String::from_utf8_lossy(&self.0.as_ref()?.get(Labels::key(id, customer))?).into())
    }

    /// Returns the labels for an ID across all customers.
    fn all(&self, id: &[u8]) -> impl Iterator<Item = String> {
        let entries = self.0.iter().flat_map(|labels| labels.with_prefix(&id_key(id, 0)[..2]));
        entries.map(|(_, label)| String::from_utf8_lossy(&label).into())
    }
}

/// A point-in-time snapshot of all partitions, or of a single one.
#[derive(Clone)]
pub struct HistorySnapshot<'v> {
    snapshots: &'v [ReadSnapshot],
    tables: SystemTables,
    scratch: Rc<dyn Scratch>,
    /// For each table that is read only in part, a timestamp column and its range.
    ranges: BTreeMap<TableId, (usize, RangeInclusive<i64>)>,
    clock: LabelClock,
}

impl<'v> HistorySnapshot<'v> {
    pub fn new(snapshots: &'v [ReadSnapshot], scratch: Rc<dyn Scratch>) -> HistorySnapshot<'v> {
        HistorySnapshot {
            snapshots,
            tables: SystemTables::new(snapshots[0].catalog()),
            scratch,
            ranges: BTreeMap::new(),
            clock: LabelClock { now_us: i64::MAX, delay_us: None },
        }
    }

    /// Sets the time of the snapshot. Otherwise, no event counts as too recent to have a label.
    pub fn taken_at(self, now_us: i64) -> HistorySnapshot<'v> {
        HistorySnapshot { clock: LabelClock { now_us, delay_us: None }, ..self }
    }

    /// Returns a separate snapshot for each partition, including the replicated tables.
    fn partitions(&self) -> impl Iterator<Item = HistorySnapshot<'v>> {
        self.snapshots.chunks(1).map(|snapshots| HistorySnapshot { snapshots, ..self.clone() })
    }

    fn catalog(&self) -> &'v Arc<Catalog> {
        self.snapshots[0].catalog()
    }

    /// Returns the partition snapshots that together contain each row of a table exactly once.
    fn snapshots_for(&self, table: TableId) -> &'v [ReadSnapshot] {
        if self.catalog().is_replicated(table) { &self.snapshots[..1] } else { self.snapshots }
    }

    /// Returns the readers of a table, which skip the data files outside its range.
    fn readers(&self, table: TableId) -> impl Iterator<Item = TableReader<'v>> + use<'v> {
        let range = self.ranges.get(&table).cloned();
        self.snapshots_for(table).iter().map(move |snapshot| {
            let reader = snapshot.reader(table);
            match &range {
                Some((column, times)) if reader.time_column() == Some(*column) => reader.prune(times.clone()),
                _ => reader,
            }
        })
    }

    /// Returns a predicate for the rows in a table's range.
    fn range_filter(&self, table: TableId) -> impl Fn(RowRef<'_>) -> bool + use<'v> {
        let range = self.ranges.get(&table).cloned();
        let definition = self.catalog().table(table);
        move |row| {
            range.as_ref().is_none_or(|(column, times)| {
                matches!(column_value(definition, row, *column), Value::Timestamp(time) if times.contains(&time))
            })
        }
    }

    /// Returns the rows of a table. History tables are grouped by key, oldest first.
    fn rows(&self, table: TableId) -> impl Iterator<Item = RowCow<'v>> + use<'v> {
        let is_in_range = self.range_filter(table);
        self.readers(table)
            .flat_map(|reader| reader.rows(Direction::Forward))
            .filter(move |row| is_in_range(row.row()))
    }

    /// Visits the rows of a table in arbitrary order, which is several times faster than
    /// [`HistorySnapshot::rows`]. Each row is one progress step. If `with_strings` is set, the out-of-line
    /// strings of each page are prefetched.
    fn visit(
        &self,
        table: TableId,
        with_strings: bool,
        progress: &mut dyn Progress,
        mut visit: impl FnMut(RowRef<'_>) -> Result<(), Abort>,
    ) -> Result<(), Abort> {
        const BATCH_ROWS: usize = 8;

        let is_in_range = self.range_filter(table);
        self.readers(table).try_for_each(|reader| {
            reader.visit(&mut |rows| {
                if with_strings {
                    for row in rows.iter() {
                        prefetch_bytes(row.tail);
                    }
                }

                for batch in rows.chunks(BATCH_ROWS) {
                    progress.advance(batch.len() as u64)?;
                    for row in batch.iter().filter(|row| is_in_range(**row)) {
                        visit(*row)?;
                    }
                }
                Ok(())
            })
        })
    }

    /// Works like [`HistorySnapshot::visit`], for several tables with the same columns.
    fn visit_all(
        &self,
        tables: &[TableId],
        with_strings: bool,
        progress: &mut dyn Progress,
        mut visit: impl FnMut(RowRef<'_>) -> Result<(), Abort>,
    ) -> Result<(), Abort> {
        tables.iter().try_for_each(|table| self.visit(*table, with_strings, progress, &mut visit))
    }

    /// Visits the stored decisions of all packs, and the unflagged decisions in the event tables of
    /// `policies`, in arbitrary order.
    fn visit_decisions(
        &self,
        policies: &[&Policy],
        progress: &mut dyn Progress,
        mut visit: impl FnMut(&DecisionId, DecisionHeader<'_>) -> Result<(), Abort>,
    ) -> Result<(), Abort> {
        self.visit_all(self.tables.decisions(), true, progress, |row| {
            let row = DecisionRow(row);
            visit(&id_of(row.id()), DecisionHeader::from_row(row, self.snapshots)?)
        })?;

        let mut bytes = Vec::new();
        for (policy, table, rows) in self.event_rows(policies) {
            self.visit(table, true, progress, |row| {
                let Some(decision) = rows.decision(row, self.snapshots)? else { return Ok(()) };
                if decision.pack != policy.id.pack || decision.policy != policy.id.name {
                    return Ok(());
                }

                bytes.clear();
                decision.write(&mut bytes);
                visit(&rows.decision_id(row), DecisionHeader::read(&bytes)?)
            })?;
        }

        Ok(())
    }

    /// Returns the policies whose event rows can record unflagged decisions, with their tables and readers.
    fn event_rows<'p>(&self, policies: &[&'p Policy]) -> Vec<(&'p Policy, TableId, EventRows<'p>)>
    where
        'v: 'p,
    {
        let catalog = self.catalog();
        let rows = policies.iter().filter_map(|&policy| {
            Some((policy, catalog.find(&policy.event.table_name)?, EventRows::new(policy, catalog)?))
        });
        rows.collect()
    }

    /// Returns the number of rows that [`HistorySnapshot::visit_decisions`] reads.
    fn decisions(&self, policies: &[&Policy]) -> usize {
        let events = self.event_rows(policies).into_iter().map(|(_, table, _)| table);
        self.tables.decisions().iter().copied().chain(events).map(|table| self.count(table)).sum()
    }

    fn count(&self, table: TableId) -> usize {
        self.snapshots_for(table).iter().map(|snapshot| snapshot.reader(table).count() as usize).sum()
    }

    /// Returns the rows of a system table that stays in memory, given the `ID` of its generated row type.
    fn system_rows(&self, table: TableId) -> impl Iterator<Item = RowRef<'v>> + use<'v> {
        let table = self.tables.table_id(table);
        self.snapshots_for(table).iter().flat_map(move |snapshot| rows_of(snapshot, table))
    }

    /// Compiles a stored ruleset. Returns `None` if it is unknown or incompatible with the current tables.
    fn policies(&self, name: &str, ruleset: Ruleset) -> Option<Vec<Policy>> {
        let mut stored = self.system_rows(TollgateRulesets::ID).map(TollgateRulesetsRef::from);
        let stored = stored.find(|stored| stored.pack() == name && stored.ruleset() == ruleset.0)?;
        let pack = StoredRuleset { at_us: stored.at(), ddl: stored.ddl().to_string() }.pack(name)?;
        let read = |hash: &str| model_store::assemble(self.system_rows(TollgateModelChunks::ID), hash);
        let _models = ModelSet::for_packs([&pack]).load(read);
        Some(tollgate_rules::compile(self.catalog(), &pack).ok()?.policies)
    }

    /// Reads labels from the event rows, so that labels set by SQL or a bulk load are included. A column's
    /// default is not a label.
    fn labels(&self, policy: &Policy, progress: &mut dyn Progress) -> Result<Labels, Abort> {
        let event = &policy.event;
        let mut labels = Sorter::new(&self.scratch);
        let found = event
            .label
            .filter(|_| event.is_identified())
            .and(self.catalog().find(&event.table_name))
            .and_then(|number| {
                let table = self.catalog().table(number);
                let id = event.id.and_then(|id| table.column(&event.names[id]));
                let home = table.column(&event.names[policy.home()])?;
                Some((number, table, id, home, table.column(&event.label_columns[0].0)?))
            });
        let Some((number, table, id, home, label)) = found else { return Ok(Labels::default()) };

        let rows = EventRows::new(policy, self.catalog());
        let decision_id = |row: RowRef<'_>| match id {
            Some(id) => text_of(&column_value(table, row, id)).map(|id| event.decision_id(&id)),
            None => Some(rows.as_ref()?.decision_id(row)),
        };

        progress.begin("reading labels", None);
        self.visit(number, true, progress, |row| {
            if let Some(label) = label_in_row(table, row, label)
                && let Some(id) = decision_id(row)
            {
                let further = policy.shares_event_ids().then(|| policy.further_decision_id(&id));
                for id in further.into_iter().chain([id]) {
                    let key = Labels::key(&id, &column_value(table, row, home));
                    labels.insert(key, &[event.canonical_label(&label).as_bytes()]);
                }
            }
            Ok(())
        })?;

        Ok(Labels(Some(labels.finish())))
    }
}

/// Returns the rows of a table that stays in memory. Skips rows that a view computes on read.
fn rows_of(snapshot: &ReadSnapshot, table: TableId) -> impl Iterator<Item = RowRef<'_>> {
    snapshot.scan(table).filter_map(|row| match row {
        RowCow::Stored(row) => Some(row),
        RowCow::Computed(_) => None,
    })
}

/// Returns the policies of a pack that store decisions, or an error if there are none.
fn policies_with_decisions<'p>(
    policies: &'p tollgate_rules::Policies,
    pack: &str,
) -> Result<Vec<&'p Policy>, Abort> {
    let found: Vec<&Policy> = policies
        .iter()
        .filter(|policy| policy.id.pack == pack && policy.stores_decisions())
        .map(|policy| &**policy)
        .collect();

    if found.is_empty() {
        let message = format!("pack {pack} has only scheduled policies, which make no decisions");
        return Err(Abort::coded("decisions_not_stored", message));
    }
    Ok(found)
}

/// Returns the named policy of a pack, or else its only policy that stores decisions.
pub fn select_policy<'p>(
    policies: &'p tollgate_rules::Policies,
    pack: &str,
    name: Option<&str>,
) -> Result<&'p Policy, Abort> {
    let all = policies_with_decisions(policies, pack)?;
    let is_selected = |policy: &&Policy| {
        name.map_or(all.len() == 1, |name| policy.id.name == name || policy.id.full_name == name)
    };

    all.iter().copied().find(is_selected).ok_or_else(|| {
        let problem = name.map_or("several policies".to_string(), |name| format!("no policy {name}"));
        let names = all.iter().map(|policy| policy.id.name.as_str()).collect::<Vec<_>>().join(", ");
        Abort::user(format!("pack {pack} has {problem} for events; use --policy with one of: {names}"))
    })
}

/// Returns each history that a policy reads: the indexes of the entity and its history, and the table.
fn histories_read(policy: &Policy) -> impl Iterator<Item = ((usize, usize), TableId)> {
    let all = policy.sources.entities.iter().enumerate().flat_map(|(entity, path)| {
        path.histories.iter().enumerate().map(move |(history, path)| ((entity, history), path.table))
    });
    all.filter(|((entity, history), _)| policy.logic.program.reads_history(*entity, *history))
}
