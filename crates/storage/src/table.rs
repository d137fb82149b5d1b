//! One table, stream or view of a partition, as it is stored, with its secondary indexes. Knows nothing of
//! undo and effects.

use crate::{
    UniqueKey, WriteError,
    hashed_rows::HashedRows,
    history::{HistoryRows, TimeColumn},
    index::{Index, IndexKey},
    key::KeyColumn,
    keying::Keying,
    shape::{Shape, key_column},
    stream::StreamRows,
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
    /// In the order of [`index_definitions`].
    pub(crate) indexes: Vec<Index>,
    /// Whether some index has entries to keep up to date.
    pub(crate) is_indexed: bool,
    /// The stored views over this table or stream.
    pub(crate) views: Vec<TableId>,
    /// Running totals of large keys, which follow the rows as indexes do.
    pub(crate) totals: TableTotals,
}

#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "a catalogue has few tables, and a box is one more place to look"
)]
pub(crate) enum Body {
    /// A keyed table or a heap.
    Rows(HashedRows),
    History(HistoryRows),
    Stream(StreamRows),
    /// A view whose rows are in `Store::views`.
    View,
    /// A view that is read off its source's clustering.
    Runs(Arc<ViewPlan>),
}

/// What each index that is kept goes by, and whether it is unique: of `TableDef::indexes`, then of
/// `TableDef::uniques`, then the unique ones of `TableDef::expression_indexes`.
pub(crate) fn index_definitions(table: &TableDef) -> impl Iterator<Item = (IndexKey<'_>, Option<UniqueKey>)> {
    let indexes = table.indexes.iter().enumerate();
    let indexes = indexes
        .map(|(n, index)| (IndexKey::Columns(&index.columns), index.unique.then_some(UniqueKey::Index(n))));
    let uniques = table.uniques.iter().enumerate();
    let uniques = uniques.map(|(n, key)| (IndexKey::Columns(&key.columns), Some(UniqueKey::Unique(n))));
    let computed = table.expression_indexes.iter().enumerate().filter_map(|(n, index)| {
        Some((IndexKey::Expressions(index.unique.as_ref()?), Some(UniqueKey::Expressions(n))))
    });
    let is_table = matches!(table.kind, TableKind::Table(_));
    indexes.chain(uniques).chain(computed).filter(move |_| is_table)
}

impl Body {
    /// The rows of a keyed table, a heap or a history; 0 for any other.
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
        let (width, has_tails) = (definition.layout.fixed_width, definition.layout.tail_columns > 0);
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
            TableKind::View(view) if ViewPlan::is_runs_of(catalog, view) => {
                Body::Runs(Arc::new(ViewPlan::new(catalog, definition, view)))
            }
            TableKind::View(_) => Body::View,
        };
        let indexes = index_definitions(definition);
        let indexes: Vec<Index> =
            indexes.map(|(columns, unique)| Index::new(definition, columns, unique)).collect();
        let is_indexed = indexes.iter().any(Index::has_entries);
        Table { body, indexes, is_indexed, views: Vec::new(), totals: TableTotals::default() }
    }

    /// The rows of a keyed table or a heap.
    #[inline]
    pub(crate) fn rows(&self) -> &HashedRows {
        let Body::Rows(rows) = &self.body else { panic!("the rows of this table have no numbers") };
        rows
    }

    #[inline]
    pub(crate) fn rows_mut(&mut self) -> &mut HashedRows {
        let Body::Rows(rows) = &mut self.body else { panic!("the rows of this table have no numbers") };
        rows
    }

    #[inline]
    pub(crate) fn history(&self) -> &HistoryRows {
        let Body::History(history) = &self.body else { panic!("this table is no history") };
        history
    }

    #[inline]
    pub(crate) fn history_mut(&mut self) -> &mut HistoryRows {
        let Body::History(history) = &mut self.body else { panic!("this table is no history") };
        history
    }

    pub(crate) fn stream(&self) -> &StreamRows {
        let Body::Stream(stream) = &self.body else { panic!("this is no stream") };
        stream
    }

    pub(crate) fn stream_mut(&mut self) -> &mut StreamRows {
        let Body::Stream(stream) = &mut self.body else { panic!("this is no stream") };
        stream
    }

    /// Adds a row, but not to indexes and views. Answers its number; a history's rows all have 0.
    #[inline]
    pub(crate) fn insert(&mut self, id: TableId, row: RowRef<'_>) -> Result<u32, WriteError> {
        self.insert_by(id, row, |history| history.insert(row))
    }

    /// The same for one who knows where a history's row belongs. `place` says whether there was room.
    #[inline]
    pub(crate) fn insert_by(
        &mut self,
        id: TableId,
        row: RowRef<'_>,
        place: impl FnOnce(&mut HistoryRows) -> bool,
    ) -> Result<u32, WriteError> {
        let number = match &mut self.body {
            Body::History(history) => {
                check_indexes(&self.indexes, id, row, None)?;
                place(history).then_some(0)
            }
            Body::Rows(rows) => {
                let vacancy = rows.vacancy(row);
                let vacancy = vacancy.ok_or(WriteError::Duplicate { table: id, key: UniqueKey::Primary })?;
                check_indexes(&self.indexes, id, row, None)?;
                rows.insert(vacancy, row)
            }
            _ => panic!("rows are inserted into tables only, not into {id}"),
        };
        number.ok_or(WriteError::Full { table: id })
    }

    /// Whether a row may take the place of the one with that number.
    #[inline]
    pub(crate) fn check_replacement(&self, id: TableId, row: RowRef<'_>, old: u32) -> Result<(), WriteError> {
        if self.rows().keying.is_some() && self.rows().find_like(row).is_some_and(|other| other != old) {
            return Err(WriteError::Duplicate { table: id, key: UniqueKey::Primary });
        }
        check_indexes(&self.indexes, id, row, Some(old))
    }

    #[inline]
    pub(crate) fn add_to_indexes(&mut self, row: RowRef<'_>, id: u32) {
        self.totals.insert(row, &self.body);
        if self.is_indexed {
            self.indexes.iter_mut().for_each(|index| index.insert(row, id));
        }
    }

    /// Replaces the fixed part of a row whose keys and index entries stay the same.
    #[inline]
    pub(crate) fn overwrite_fixed(&mut self, id: u32, fixed: &[u8]) {
        if let (true, Body::Rows(rows)) = (self.totals.is_used(), &self.body) {
            let old = rows.rows.pages.row(id);
            self.totals.insert(RowRef { fixed, tail: old.tail }, &self.body);
            self.totals.remove(old, &self.body);
        }
        self.rows_mut().rows.pages.fixed_mut(id).copy_from_slice(fixed);
    }

    /// Takes a row's entries out, after the row itself.
    pub(crate) fn remove_from_indexes(&mut self, row: RowRef<'_>, id: u32) {
        self.totals.remove(row, &self.body);
        if !self.is_indexed {
            return;
        }
        let Body::History(history) = &self.body else {
            self.indexes.iter_mut().for_each(|index| index.remove(row, id));
            return;
        };
        let mut scratch = Vec::new();
        let time_us = history.time.of(row.fixed);
        let others = history.up_to(history.keying.probe_row(row, &mut scratch), time_us);
        let others = others.take_while(|other| history.time.of(other.fixed) == time_us);
        for index in &mut self.indexes {
            // Rows of one key, time and columns share an entry.
            if !others.clone().any(|other| index.same(other, row)) {
                index.remove(row, id);
            }
        }
    }
}

/// Whether unique indexes let a row be there beside the others; `but` is the row it replaces.
#[inline]
fn check_indexes(
    indexes: &[Index],
    table: TableId,
    row: RowRef<'_>,
    but: Option<u32>,
) -> Result<(), WriteError> {
    let violated = indexes.iter().find_map(|index| index.unique.filter(|_| index.holds(row, but)));
    violated.map_or(Ok(()), |key| Err(WriteError::Duplicate { table, key }))
}
