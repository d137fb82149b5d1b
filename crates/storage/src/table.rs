//! The storage of one table, stream or view, with its secondary indexes. `Store` handles undo and effects.

use crate::{
    UniqueKey, WriteError,
    hashed_rows::HashedRows,
    history::{HistoryRows, TimeColumn},
    index::{Index, IndexKey},
    key::KeyColumn,
    keying::Keying,
    shape::{Shape, key_column},
    stream::StreamRows,
    tier::{DiskRows, FlushedTable, Generation},
    totals::TableTotals,
    view_plan::ViewPlan,
};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId, TableKind, TableOrganization},
    row::{RowRef, Slot},
};

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) body: Body,
    /// The secondary indexes, in the order of [`index_definitions`].
    pub(crate) indexes: Vec<Index>,
    /// Whether any index has entries to maintain.
    pub(crate) is_indexed: bool,
    /// Whether partition 0 stores this for all partitions. See [`crate::replicated`].
    pub(crate) is_replicated: bool,
    /// The stored views over this table or stream.
    pub(crate) views: Vec<TableId>,
    /// Cached running totals for keys with many rows. Like indexes, they are updated on every write.
    pub(crate) totals: TableTotals,
    /// The rows on disk. `body` and `indexes` cover only the other rows.
    pub(crate) disk: Option<Box<DiskRows>>,
    pub(crate) generation: Generation,
    /// The flush whose install replaced this table.
    pub(crate) flushed: Option<Box<FlushedTable>>,
}

#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "there are few tables, and boxing would add an indirection")]
pub(crate) enum Body {
    /// A keyed table or a heap.
    Rows(HashedRows),
    History(HistoryRows),
    Stream(StreamRows),
    /// A view whose rows are in `Store::views`.
    View,
    /// A virtual view, computed on read from runs of rows in a history table.
    Runs(Arc<ViewPlan>),
}

/// Iterates over the key and unique constraint of each declared index: first `TableDef::indexes`, then
/// `TableDef::uniques`, then the unique indexes in `TableDef::expression_indexes`.
pub(crate) fn declared_indexes(table: &TableDef) -> impl Iterator<Item = (IndexKey<'_>, Option<UniqueKey>)> {
    let indexes = table.indexes.iter().enumerate();
    let indexes = indexes.map(|(position, index)| {
        (IndexKey::Columns(&index.columns), index.unique.then_some(UniqueKey::Index(position)))
    });
    let uniques = table.uniques.iter().enumerate();
    let uniques =
        uniques.map(|(position, key)| (IndexKey::Columns(&key.columns), Some(UniqueKey::Unique(position))));
    let computed = table.expression_indexes.iter().enumerate().filter_map(|(position, index)| {
        Some((IndexKey::Expressions(index.unique.as_ref()?), Some(UniqueKey::Expressions(position))))
    });
    let is_table = matches!(table.kind, TableKind::Table(_));

    indexes.chain(uniques).chain(computed).filter(move |_| is_table)
}

/// Iterates over the declared indexes, followed by an index on the TTL column if none of them starts with it.
pub(crate) fn index_definitions(table: &TableDef) -> impl Iterator<Item = (IndexKey<'_>, Option<UniqueKey>)> {
    let is_implicit = ttl_index(table) == Some(declared_indexes(table).count());
    let columns = table.ttl.as_ref().filter(|_| is_implicit).map(|ttl| std::slice::from_ref(&ttl.column));
    declared_indexes(table).chain(columns.map(|columns| (IndexKey::Columns(columns), None)))
}

/// Returns the position in [`index_definitions`] of the index that finds a table's expired rows.
pub(crate) fn ttl_index(table: &TableDef) -> Option<usize> {
    let ttl = table.ttl.as_ref().filter(|_| matches!(table.kind, TableKind::Table(_)))?;

    let is_usable =
        |key: &IndexKey<'_>| matches!(key, IndexKey::Columns([first, ..]) if *first == ttl.column);
    Some(declared_indexes(table).take_while(|(key, _)| !is_usable(key)).count())
}

impl Body {
    /// Returns the row count of a table, or 0 for a stream or view.
    pub(crate) fn stored_rows(&self) -> usize {
        match self {
            Body::Rows(rows) => rows.rows.pages.count() as usize,
            Body::History(history) => history.count() as usize,
            _ => 0,
        }
    }
}

impl Table {
    pub(crate) fn new(catalog: &Catalog, id: TableId, shape: &Shape) -> Table {
        let definition = catalog.table(id);
        let width = definition.layout.fixed_width;
        let has_tails = definition.layout.tail_columns > 0;
        let body = match &definition.kind {
            TableKind::Table(TableOrganization::Keyed) => {
                Body::Rows(HashedRows::new(width, has_tails, Some(Keying::new(shape.key.clone()))))
            }
            TableKind::Table(TableOrganization::Heap) => Body::Rows(HashedRows::new(width, has_tails, None)),
            TableKind::Table(TableOrganization::History { key, time }) => {
                let keying = Keying::new(vec![key_column(definition, *key)]);
                let KeyColumn { slot: Slot::Fixed { offset }, .. } = key_column(definition, *time) else {
                    unreachable!("a timestamp is in the fixed part")
                };

                let time = TimeColumn { offset: offset as usize };
                Body::History(HistoryRows::new(width, has_tails, keying, time))
            }
            TableKind::Stream { .. } => Body::Stream(StreamRows::new(width, 0)),
            TableKind::View(view) if ViewPlan::is_virtual(catalog, view) => {
                Body::Runs(Arc::new(ViewPlan::new(catalog, definition, view)))
            }
            TableKind::View(_) => Body::View,
        };

        let indexes = index_definitions(definition);
        let indexes: Vec<Index> =
            indexes.map(|(columns, unique)| Index::new(definition, columns, unique)).collect();
        let is_indexed = indexes.iter().any(Index::has_entries);

        Table {
            body,
            indexes,
            is_indexed,
            is_replicated: catalog.is_replicated(id),
            views: Vec::new(),
            totals: TableTotals::default(),
            disk: None,
            generation: Generation::default(),
            flushed: None,
        }
    }

    /// Returns whether snapshots store the views over this source, because they lack some of its rows.
    pub(crate) fn has_saved_views(&self) -> bool {
        self.disk.is_some() || matches!(self.body, Body::Stream(_))
    }

    /// Returns the rows of a keyed table or heap.
    #[inline]
    pub(crate) fn rows(&self) -> &HashedRows {
        let Body::Rows(rows) = &self.body else { panic!("expected a keyed table or heap") };
        rows
    }

    #[inline]
    pub(crate) fn rows_mut(&mut self) -> &mut HashedRows {
        let Body::Rows(rows) = &mut self.body else { panic!("expected a keyed table or heap") };
        rows
    }

    #[inline]
    pub(crate) fn history(&self) -> &HistoryRows {
        let Body::History(history) = &self.body else { panic!("expected a history table") };
        history
    }

    #[inline]
    pub(crate) fn history_mut(&mut self) -> &mut HistoryRows {
        let Body::History(history) = &mut self.body else { panic!("expected a history table") };
        history
    }

    pub(crate) fn stream(&self) -> &StreamRows {
        let Body::Stream(stream) = &self.body else { panic!("expected a stream") };
        stream
    }

    pub(crate) fn stream_mut(&mut self) -> &mut StreamRows {
        let Body::Stream(stream) = &mut self.body else { panic!("expected a stream") };
        stream
    }

    /// Inserts a row without updating indexes or views. Returns its row ID, or 0 for a history table.
    #[inline]
    pub(crate) fn insert(&mut self, id: TableId, row: RowRef<'_>) -> Result<u32, WriteError> {
        self.insert_by(id, row, |history| history.insert(row))
    }

    /// Like `insert`, but history rows are inserted by `insert_history`, which returns `false` if the table
    /// is full.
    #[inline]
    pub(crate) fn insert_by(
        &mut self,
        id: TableId,
        row: RowRef<'_>,
        insert_history: impl FnOnce(&mut HistoryRows) -> bool,
    ) -> Result<u32, WriteError> {
        let row_id = match &mut self.body {
            Body::History(history) => {
                check_indexes(&self.indexes, id, row, None)?;
                insert_history(history).then_some(0)
            }
            Body::Rows(rows) => {
                // Check every constraint before storing the row, so that a violation leaves nothing to undo.
                let vacancy = rows.vacancy(row);
                let vacancy = vacancy.ok_or(WriteError::Duplicate { table: id, key: UniqueKey::Primary })?;
                check_indexes(&self.indexes, id, row, None)?;
                rows.insert(vacancy, row)
            }
            _ => panic!("cannot insert into stream or view {id}"),
        };

        row_id.ok_or(WriteError::Full { table: id })
    }

    /// Checks that replacing row `old` with `row` violates no unique constraint.
    #[inline]
    pub(crate) fn check_replacement(&self, id: TableId, row: RowRef<'_>, old: u32) -> Result<(), WriteError> {
        if self.rows().keying.is_some() && self.rows().find_matching(row).is_some_and(|other| other != old) {
            return Err(WriteError::Duplicate { table: id, key: UniqueKey::Primary });
        }
        check_indexes(&self.indexes, id, row, Some(old))
    }

    #[inline]
    pub(crate) fn add_to_indexes(&mut self, row: RowRef<'_>, id: u32) {
        self.totals.insert(row, &self.body);
        if self.is_indexed {
            for index in self.indexes.iter_mut() {
                index.insert(row, id);
            }
        }
    }

    /// Replaces the fixed part of a row whose keys and index entries stay the same.
    #[inline]
    pub(crate) fn overwrite_fixed(&mut self, id: u32, fixed: &[u8]) {
        if self.totals.is_used()
            && let Body::Rows(rows) = &self.body
        {
            let old = rows.rows.pages.row(id);
            // Insert first, so that the row count does not dip and evict the key's totals.
            self.totals.insert(RowRef { fixed, tail: old.tail }, &self.body);
            self.totals.remove(old, &self.body);
        }
        self.rows_mut().rows.pages.fixed_mut(id).copy_from_slice(fixed);
    }

    /// Removes a row's index entries. The row itself must already have been removed.
    pub(crate) fn remove_from_indexes(&mut self, row: RowRef<'_>, id: u32) {
        self.totals.remove(row, &self.body);
        if !self.is_indexed {
            return;
        }

        let Body::History(history) = &self.body else {
            for index in self.indexes.iter_mut() {
                index.remove(row, id);
            }
            return;
        };

        let mut scratch = Vec::new();
        let time_us = history.time.read(row.fixed);
        let others = history.up_to(history.keying.probe_row(row, &mut scratch), time_us);
        let others = others.take_while(|other| history.time.read(other.fixed) == time_us);

        for index in &mut self.indexes {
            // Rows with the same key, timestamp and index columns share an entry.
            if !others.clone().any(|other| index.same_entry(other, row)) {
                index.remove(row, id);
            }
        }
    }
}

/// Checks `row` against all unique indexes. `except` is the ID of the row that it replaces, if any.
#[inline]
fn check_indexes(
    indexes: &[Index],
    table: TableId,
    row: RowRef<'_>,
    except: Option<u32>,
) -> Result<(), WriteError> {
    for index in indexes {
        if let Some(key) = index.unique
            && index.has_conflict(row, except)
        {
            return Err(WriteError::Duplicate { table, key });
        }
    }
    Ok(())
}
