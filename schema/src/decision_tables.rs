//! The system tables that hold the decisions of one event table.
//!
//! They have the event table's TTL period, counted from their column `TTL_BASE`, so changing that period
//! rewrites no row. Like decision IDs, they are tied to the event table's name. They cannot be rebuilt, so
//! they are never dropped: once the event table is gone, their rows expire by its last TTL.

use crate::{
    catalog::{Catalog, TableDef, TableId},
    ddl,
    row::RowRef,
};
use std::collections::BTreeSet;

/// The position of `TTL_BASE` in every kind of table. It follows the decision ID and the write time.
pub const TTL_BASE: usize = 2;

/// The period for an event table without a TTL: 100,000 years. The rows on disk are thereby already
/// organized by `TTL_BASE` when a TTL is added.
const FOREVER_US: i64 = 36_500_000 * 86_400_000_000;

/// The kind of a table. All rows of a decision are in the partition of its event. The tables of one event
/// table have consecutive IDs, in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecisionTable {
    /// One [`DecisionRow`] per event. Index 0 is on the decision time.
    Decisions,
    /// One [`LabelRow`] per label change. The event's row holds only the latest label. Index 0 is on the ID.
    Labels,
    /// One row per review. Its expiry deletes the review, whose queue can span several event tables.
    ReviewTimes,
}

impl DecisionTable {
    pub const ALL: [DecisionTable; 3] = [Self::Decisions, Self::Labels, Self::ReviewTimes];

    /// Returns the prefix of the names of these tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Decisions => "TOLLGATE_DECISIONS",
            Self::Labels => "TOLLGATE_LABELS",
            Self::ReviewTimes => "TOLLGATE_REVIEW_TIMES",
        }
    }

    fn name_for(self, events: &str) -> String {
        ddl::shorten_name(format!("{}_OF_{events}", self.name()))
    }

    fn definition(self, events: &str) -> TableDef {
        let name = self.name_for(events);
        let (rest, indexed) = match self {
            Self::Decisions => {
                ("LAYOUT BIGINT NOT NULL, BODY VARBINARY(1048576) NOT NULL, PRIMARY KEY (ID)", "AT")
            }
            Self::Labels => (
                "COLUMN_NAME VARCHAR(1024 BYTES) NOT NULL, LABEL VARCHAR(1024 BYTES),
                 PRIMARY KEY (ID, AT, COLUMN_NAME)",
                "ID",
            ),
            Self::ReviewTimes => ("PRIMARY KEY (ID)", "TTL_BASE"),
        };

        let index_name = ddl::shorten_name(format!("{name}_IN_ORDER"));
        let text = format!(
            "CREATE TABLE {name} (ID VARBINARY(16) NOT NULL, AT TIMESTAMP NOT NULL,
             TTL_BASE TIMESTAMP NOT NULL, {rest}) TIERED USING TTL 1 ON COLUMN TTL_BASE;
             CREATE INDEX {index_name} ON {name} ({indexed});"
        );
        ddl::parse(&text).expect("the generated DDL is valid").tables.remove(0)
    }
}

impl TableDef {
    /// Returns the kind of this table, if it is one of an event table's decision tables.
    pub fn decision_table(&self) -> Option<DecisionTable> {
        DecisionTable::ALL.into_iter().find(|kind| self.name.starts_with(kind.name()))
    }
}

impl Catalog {
    /// Returns the tables of one kind, for all present and former event tables.
    pub fn decision_tables(&self, kind: DecisionTable) -> impl Iterator<Item = TableId> {
        let tables = (0..).zip(&self.tables);
        tables.filter(move |(_, table)| table.name.starts_with(kind.name())).map(|(id, _)| id)
    }

    /// Returns the table of one kind for the event table with this uppercase name.
    pub fn decision_table_of(&self, kind: DecisionTable, events: &str) -> Option<TableId> {
        self.find(&kind.name_for(events))
    }
}

/// Appends the missing tables of `event_tables`, and gives all existing ones the current TTL period.
pub fn reconcile(catalog: &mut Catalog, event_tables: &BTreeSet<TableId>) {
    let existing = catalog.decision_tables(DecisionTable::Decisions);
    let existing: BTreeSet<String> = existing.map(|id| catalog.table(id).name.clone()).collect();

    for source in 0..catalog.tables.len() as TableId {
        let name = catalog.table(source).name.clone();
        if !event_tables.contains(&source) && !existing.contains(&DecisionTable::Decisions.name_for(&name)) {
            continue;
        }

        let period_us = period_of(catalog, source);
        for kind in DecisionTable::ALL {
            let id = catalog.decision_table_of(kind, &name).unwrap_or_else(|| {
                catalog.tables.push(kind.definition(&name));
                catalog.tables.len() as TableId - 1
            });
            set_period(catalog, id, period_us);
        }
    }

    // An index block covers the decisions of all event tables.
    let longest_us = catalog.decision_tables(DecisionTable::Decisions).map(|id| period_of(catalog, id)).max();
    for name in ["TOLLGATE_SEARCH_BLOCKS", "TOLLGATE_KEY_BLOCKS"] {
        if let Some((blocks, period_us)) = catalog.find(name).zip(longest_us) {
            set_period(catalog, blocks, period_us);
        }
    }
}

pub(crate) fn period_of(catalog: &Catalog, table: TableId) -> i64 {
    catalog.table(table).ttl.as_ref().map_or(FOREVER_US, |ttl| ttl.period_us)
}

fn set_period(catalog: &mut Catalog, table: TableId, period_us: i64) {
    catalog.tables[usize::from(table)].ttl.as_mut().expect("the table has a TTL").period_us = period_us;
}

/// Returns the `TTL_BASE` of a row in any kind of table.
pub fn ttl_base(row: RowRef<'_>) -> i64 {
    row.integer(8, 8)
}

/// A row of [`DecisionTable::Decisions`]. It holds enough to respond to a retry, and to explain the decision
/// after rules, lists and history tables have changed.
#[derive(Clone, Copy, Debug)]
pub struct DecisionRow<'a>(pub RowRef<'a>);

impl<'a> DecisionRow<'a> {
    pub fn id(&self) -> &'a [u8] {
        self.0.tail_value(0).unwrap_or_default()
    }

    /// Returns the decision time, in microseconds since the Unix epoch.
    pub fn at(&self) -> i64 {
        self.0.integer(0, 8)
    }

    /// Returns the time from which the TTL counts, in microseconds since the Unix epoch.
    pub fn ttl_base(&self) -> i64 {
        ttl_base(self.0)
    }

    /// Returns the ID of the decision's row in `TOLLGATE_LAYOUTS`.
    #[inline]
    pub fn layout(&self) -> i64 {
        self.0.integer(16, 8)
    }

    /// Returns the encoded values and result.
    #[inline]
    pub fn body(&self) -> &'a [u8] {
        self.0.tail_value(1).unwrap_or_default()
    }
}

/// A row of [`DecisionTable::Labels`].
#[derive(Clone, Copy, Debug)]
pub struct LabelRow<'a>(pub RowRef<'a>);

impl<'a> LabelRow<'a> {
    /// Returns the ID of the decision.
    pub fn id(&self) -> &'a [u8] {
        self.0.tail_value(0).unwrap_or_default()
    }

    /// Returns the time of the change, in microseconds since the Unix epoch.
    pub fn at(&self) -> i64 {
        self.0.integer(0, 8)
    }

    pub fn column_name(&self) -> &'a str {
        self.text(1).unwrap_or_default()
    }

    /// Returns the new label, or `None` if the label was removed.
    pub fn label(&self) -> Option<&'a str> {
        self.text(2)
    }

    fn text(&self, ordinal: usize) -> Option<&'a str> {
        str::from_utf8(self.0.tail_value(ordinal)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_table_has_its_own_period_even_if_the_names_are_long() {
        let prefix = "E".repeat(127);
        let text = format!(
            "CREATE TABLE {prefix}1 (AT BIGINT) USING TTL 2 MINUTES ON COLUMN AT;
             CREATE TABLE {prefix}2 (AT TIMESTAMP);"
        );
        let mut catalog = ddl::parse(&text).unwrap();
        reconcile(&mut catalog, &[0, 1].into());

        for kind in DecisionTable::ALL {
            let periods: Vec<_> = catalog.decision_tables(kind).map(|id| period_of(&catalog, id)).collect();
            assert_eq!(periods, [120_000_000, FOREVER_US]);
        }
        assert_eq!(ddl::parse(&ddl::render(&catalog)).unwrap(), catalog);
    }
}
