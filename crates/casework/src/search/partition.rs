//! Read access to one partition's decisions, their labels and the indexer's progress.

use super::filter::EARLIEST_US;
use crate::decisions::merge_by_time;
use std::ops::{Bound, Range};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{
        TollgateIndexer, TollgateIndexerRef, TollgateRelabeled, TollgateRelabeledRef, TollgateTallies,
        TollgateTalliesRef,
    },
    transaction::Tx,
};
use tollgate_rules::{
    Policies, Policy,
    runtime::{
        labels,
        stored_decision::{DecisionHeader, DecisionOutline},
    },
};
use tollgate_schema::{
    catalog::TableId,
    decision_tables::{DecisionRow, DecisionTable},
    row::RowBuf,
    types::Type,
};
use tollgate_storage::{
    RowCow, Store, key,
    tier::{Direction, RowStream},
    typed::{self, Access},
};

/// The cost of a random read. The unit of work is the sequential read of one decision.
pub(super) const LOOKUP_WORK: u32 = 8;

/// The row of `TOLLGATE_INDEXER`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Progress {
    /// The time from which all label changes have been queued.
    pub(super) started_us: i64,
    /// The time before which all decisions are counted.
    pub(super) watermark_us: i64,
    /// The range before the watermark in which the blocks may lack decisions.
    pub(super) stale: Range<i64>,
}

impl Progress {
    /// The progress before the first step.
    pub(super) const NONE: Progress =
        Progress { started_us: i64::MAX, watermark_us: EARLIEST_US, stale: EARLIEST_US..EARLIEST_US };
}

/// A read-only view of a partition.
#[derive(Clone, Copy)]
pub(super) struct Partition<'a> {
    pub(super) store: &'a Store,
    /// The IDs of the system tables.
    pub(super) tables: &'a [TableId],
}

impl<'a> Partition<'a> {
    pub(super) fn new(tx: &'a Tx<'_>) -> Partition<'a> {
        Partition { store: tx.store(), tables: tx.tables() }
    }

    fn table(self, table: TableId) -> TableId {
        self.tables[usize::from(table)]
    }

    pub(super) fn progress(self) -> Progress {
        let table = self.table(TollgateIndexer::ID);
        if table == TableId::MAX {
            return Progress::NONE;
        }

        let Some(row) = self.store.scan(table).next() else { return Progress::NONE };
        let row = TollgateIndexerRef::from(row.row());
        let stale = row.stale_from_us()..row.stale_to_us();
        Progress { started_us: row.started_us(), watermark_us: row.watermark_us(), stale }
    }

    /// Returns the tallies that the indexer has yet to add to the totals.
    pub(super) fn tallies(self) -> impl Iterator<Item = TollgateTalliesRef<'a>> {
        let rows = self.store.scan(self.table(TollgateTallies::ID));
        rows.map(|row| TollgateTalliesRef::from(typed::stored(row)))
    }

    /// Streams a system table through its index, which consists of an optional `prefix` column and a time.
    pub(super) fn rows(
        self,
        table: TableId,
        prefix: Option<i64>,
        times: Range<i64>,
        direction: Direction,
    ) -> RowStream<'a> {
        self.range(self.table(table), prefix, times, direction)
    }

    /// Streams the decisions of all event tables in time order.
    pub(super) fn decisions(self, times: &Range<i64>, direction: Direction) -> RowStream<'a> {
        let tables = self.store.catalog().decision_tables(DecisionTable::Decisions);
        merge_by_time(tables.map(|table| self.range(table, None, times.clone(), direction)), direction)
    }

    pub(super) fn range(
        self,
        table: TableId,
        prefix: Option<i64>,
        times: Range<i64>,
        direction: Direction,
    ) -> RowStream<'a> {
        if times.is_empty() || table == TableId::MAX {
            return Box::new(std::iter::empty());
        }

        let [from, to] = [times.start, times.end].map(|time_us| {
            let mut key = Vec::with_capacity(16);
            for number in prefix.into_iter().chain([time_us]) {
                key::push_integer(number, Type::BigInt, &mut key);
            }
            key
        });

        let reader = self.store.reader(table);
        reader.index_range(0, Bound::Included(&from), Bound::Excluded(&to), direction)
    }

    pub(super) fn decision(self, id: &[u8]) -> Option<RowCow<'a>> {
        let mut key = Vec::with_capacity(32);
        key::push_text(Some(id), &mut key);
        let mut tables = self.store.catalog().decision_tables(DecisionTable::Decisions);
        tables.find_map(|table| self.store.reader(table).get(&key))
    }

    /// Decodes one of the partition's decisions, without reading its label.
    pub(super) fn entry(self, policies: &'a Policies, row: DecisionRow<'a>) -> Result<Entry<'a>, Abort> {
        Entry::read(policies, DecisionHeader::from_row(row, self.store)?)
    }

    /// If a label change of the decision is queued, returns whether its previous label, if any, meant fraud.
    pub(super) fn label_before_change(self, row: DecisionRow<'_>) -> Option<Option<bool>> {
        let table = self.table(TollgateRelabeled::ID);
        if self.store.count(table) == 0 {
            return None;
        }

        let mut key = Vec::with_capacity(32);
        key::push_text(Some(row.id()), &mut key);
        key::push_integer(row.at(), Type::Timestamp, &mut key);
        let change = TollgateRelabeledRef::from(self.store.row(table, self.store.find(table, &key)?));
        Some(change.was_fraud().map(|flag| flag != 0))
    }
}

/// A decision with the active version of its policy and its label.
pub(super) struct Entry<'a> {
    pub(super) outline: DecisionOutline<'a>,
    pub(super) policy: Option<&'a Policy>,
    pub(super) label: Option<String>,
    pub(super) header: DecisionHeader<'a>,
}

impl<'a> Entry<'a> {
    /// Decodes a stored decision, without reading its label.
    pub(super) fn read(policies: &'a Policies, header: DecisionHeader<'a>) -> Result<Entry<'a>, Abort> {
        let outline = DecisionOutline::new(&header)?;
        let policy = policies.get(&outline.pack, &outline.policy).map(|policy| &**policy);
        Ok(Entry { outline, policy, label: None, header })
    }

    /// Returns the current row of the decision's event.
    pub(super) fn event_row(&self, store: &Store) -> Result<Option<RowBuf>, Abort> {
        let Some(Policy { event, .. }) = self.policy else { return Ok(None) };
        let mut decision = self.header.decode()?;
        decision.adapt_to(event);

        // A key that no longer fits its column has no row, and must not stall the indexer.
        Ok(labels::event_row(event, store, &decision).ok().flatten())
    }

    /// Reads the current label from the event's row, and returns the work that this took.
    pub(super) fn load_label(&mut self, store: &Store) -> Result<u32, Abort> {
        let Some((event, column)) = self.policy.and_then(|policy| Some((&policy.event, policy.event.label?)))
        else {
            return Ok(0);
        };

        let row = self.event_row(store)?;
        let table = store.catalog().table(event.table);
        self.label = row.and_then(|row| labels::label_in_row(table, row.as_ref(), column));
        Ok(LOOKUP_WORK)
    }

    /// Returns whether the label counts as fraud, or `None` if there is no label.
    pub(super) fn is_fraud(&self) -> Option<bool> {
        Some(self.policy?.event.is_fraud(Some(self.label.as_deref()?)))
    }
}
