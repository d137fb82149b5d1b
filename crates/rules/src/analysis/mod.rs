//! Questions to the whole past of a pack, answered from frozen views while decisions go on:
//! - [`backtest`]: what other rules would have decided, by replaying the [`chronology`];
//! - [`report`]: what the rules have caught and missed; both count with [`metrics`];
//! - [`erasure`]: where somebody is named.
//!
//! Never knows: threads, clocks, who asks.

pub mod backtest;
mod chronology;
pub mod erasure;
mod metrics;
pub mod report;

use crate::{
    Policy,
    casework::decisions::KeptRuleset,
    model::{DecisionId, Ruleset, SystemTables, text_of},
};
use rustc_hash::{FxBuildHasher, FxHashMap};
use smallvec::SmallVec;
use std::{hash::BuildHasher, sync::Arc};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{TollgateDecisions, TollgateRulesets, TollgateRulesetsRef},
};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    record::column_value,
    row::RowRef,
    value::Value,
};
use tollgate_storage::{ReadSnapshot, RowCow, prefetch_bytes};

/// Whoever waits for long work.
pub trait Progress {
    /// A part of the work begins, of so many steps if that is known.
    fn begin(&mut self, what: &'static str, steps: Option<u64>);
    /// Work of about a microsecond is done, which counts as so many steps. An error ends the work.
    fn advance(&mut self, steps: u64) -> Result<(), Abort>;
    /// The same for one step.
    fn step(&mut self) -> Result<(), Abort> {
        self.advance(1)
    }
    /// A step is done that is not counted and can't end the work, such as some comparisons of a sort.
    fn pace(&mut self) {}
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

/// Which decisions count, by their events' own times: from the first moment on, and before the second.
pub type Period = std::ops::Range<i64>;

/// The label that each event has now. Events of several customers may have one id, so each comes with a hash
/// of its customer's key.
#[derive(Default)]
struct Labels(FxHashMap<DecisionId, SmallVec<[(u64, String); 1]>>);

impl Labels {
    fn add(&mut self, id: DecisionId, customer: &Value, label: String) {
        self.0.entry(id).or_default().push((FxBuildHasher.hash_one(text_of(customer)), label));
    }

    fn get(&self, id: &DecisionId, customer: &Value) -> Option<&str> {
        let (all, customer) = (self.0.get(id)?, FxBuildHasher.hash_one(text_of(customer)));
        all.iter().find(|(its, _)| *its == customer).map(|(_, label)| label.as_str())
    }

    /// Of whatever customer.
    fn all(&self, id: &[u8]) -> impl Iterator<Item = &str> + use<'_> {
        self.0.get(id).into_iter().flatten().map(|(_, label)| label.as_str())
    }
}

/// A point-in-time snapshot of all partitions, or of a single one from [`HistorySnapshot::partitions`].
pub struct HistorySnapshot<'v> {
    views: &'v [ReadSnapshot],
    tables: SystemTables,
}

impl<'v> HistorySnapshot<'v> {
    pub fn new(views: &'v [ReadSnapshot]) -> HistorySnapshot<'v> {
        HistorySnapshot { views, tables: SystemTables::new(views[0].catalog()) }
    }

    /// Each partition by itself, with the replicated tables.
    fn partitions(&self) -> impl Iterator<Item = HistorySnapshot<'v>> {
        self.views.chunks(1).map(HistorySnapshot::new)
    }

    fn catalog(&self) -> &'v Arc<Catalog> {
        self.views[0].catalog()
    }

    /// Those that have each row of a table once.
    fn views_of(&self, table: TableId) -> &'v [ReadSnapshot] {
        if self.catalog().is_replicated(table) { &self.views[..1] } else { self.views }
    }

    /// Those of a history come key by key, newest first.
    fn rows(&self, table: TableId) -> impl Iterator<Item = RowRef<'v>> + use<'v> {
        self.views_of(table).iter().flat_map(move |view| rows_of(view, table))
    }

    /// Shows the rows of a table in no order, which is several times quicker than [`HistorySnapshot::rows`].
    /// Each is a step. Strings lie apart from their rows, so those of a page are asked for ahead if they are
    /// wanted.
    fn visit(
        &self,
        table: TableId,
        with_strings: bool,
        progress: &mut dyn Progress,
        mut visit: impl FnMut(RowRef<'v>) -> Result<(), Abort>,
    ) -> Result<(), Abort> {
        const ROWS_AT_ONCE: usize = 8;
        self.views_of(table).iter().try_for_each(|view| {
            view.pages(table).visit(&mut |rows| {
                rows.iter().filter(|_| with_strings).for_each(|row| prefetch_bytes(row.tail));
                rows.chunks(ROWS_AT_ONCE).try_for_each(|rows| {
                    progress.advance(rows.len() as u64)?;
                    rows.iter().try_for_each(|row| visit(*row))
                })
            })
        })
    }

    /// Shows the kept decisions of all packs, in no order.
    fn visit_decisions(
        &self,
        progress: &mut dyn Progress,
        visit: impl FnMut(RowRef<'v>) -> Result<(), Abort>,
    ) -> Result<(), Abort> {
        progress.begin("reading decisions", Some(self.decisions() as u64));
        self.visit(self.tables.number(TollgateDecisions::ID), true, progress, visit)
    }

    /// How many decisions are kept.
    fn decisions(&self) -> usize {
        self.count(self.tables.number(TollgateDecisions::ID))
    }

    fn count(&self, table: TableId) -> usize {
        self.views_of(table).iter().map(|view| view.pages(table).count()).sum()
    }

    /// `table`: the `ID` of the generated type of one of the server's own.
    fn own_rows(&self, table: TableId) -> impl Iterator<Item = RowRef<'v>> + use<'v> {
        self.rows(self.tables.number(table))
    }

    /// Those of a ruleset that was in force, if it fits today's tables.
    fn policies(&self, name: &str, ruleset: Ruleset) -> Option<Vec<Policy>> {
        let mut kept = self.own_rows(TollgateRulesets::ID).map(TollgateRulesetsRef::from);
        let kept = kept.find(|kept| kept.pack() == name && kept.ruleset() == ruleset.0)?;
        let pack = KeptRuleset { at_us: kept.at(), ddl: kept.ddl().to_string() }.pack(name)?;
        Some(crate::compile(self.catalog(), &pack).ok()?.policies)
    }

    /// They are read from the events' rows, so that they count however they came there.
    fn labels(&self, policy: &Policy, progress: &mut dyn Progress) -> Result<Labels, Abort> {
        let (event, mut labels) = (&policy.event, Labels::default());
        let found = event.label.and(self.catalog().find(&event.table_name)).and_then(|number| {
            let table = self.catalog().table(number);
            let [id, home] = [event.id?, policy.home()].map(|value| table.column(&event.names[value]));
            Some((number, table, id?, home?, table.column(&event.later[0].0)?))
        });
        let Some((number, table, id, home, label)) = found else { return Ok(labels) };
        progress.begin("reading labels", None);
        self.visit(number, true, progress, |row| {
            if let Some(label) = text_of(&column_value(table, row, label))
                && let Some(id) = text_of(&column_value(table, row, id))
            {
                labels.add(policy.event.decision_id(&id), &column_value(table, row, home), label.into());
            }
            Ok(())
        })?;
        Ok(labels)
    }
}

/// Only views make their rows as they are read.
fn rows_of(view: &ReadSnapshot, table: TableId) -> impl Iterator<Item = RowRef<'_>> {
    view.scan(table).filter_map(|row| match row {
        RowCow::Stored(row) => Some(row),
        RowCow::Made(_) => None,
    })
}

/// The policies of a pack that have a past.
fn deciding<'p>(policies: &'p crate::Policies, pack: &str) -> Result<Vec<&'p Policy>, Abort> {
    let found: Vec<&Policy> = policies
        .iter()
        .filter(|policy| policy.id.pack == pack && policy.keeps_decisions())
        .map(|policy| &**policy)
        .collect();
    if found.is_empty() {
        return Err(Abort::user(format!(
            "pack {pack} has no policy whose decisions are kept: compiled procedures keep none"
        )));
    }
    Ok(found)
}
