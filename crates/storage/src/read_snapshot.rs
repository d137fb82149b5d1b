//! Point-in-time snapshots of a partition, readable on any thread while the store continues to change.

use crate::{
    History, RowCow, Store, chunks::ChunkPages, history::TimeColumn, rows::RowPages, runs::Runs,
    shape::Shape, stream::StreamRows, table::Body, view::visible_rows, view_plan::ViewPlan,
};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    row::RowRef,
};

/// A point-in-time snapshot of a partition.
#[derive(Debug)]
pub struct ReadSnapshot {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) shapes: Arc<[Shape]>,
    pub(crate) tables: Vec<Contents>,
}

/// The rows of one table, without what is made from them when a snapshot is loaded.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "a catalogue has few tables, and a box is one more place to look"
)]
pub(crate) enum Contents {
    Rows(RowPages),
    History(HistoryPages),
    Stream(StreamRows),
    View {
        plan: Arc<ViewPlan>,
        rows: RowPages,
        values: RowPages,
    },
    Runs(Arc<ViewPlan>),
    /// [`ReadSnapshot::narrow`] has let it go.
    Absent,
}

#[derive(Debug)]
pub(crate) struct HistoryPages {
    pub(crate) pages: ChunkPages,
    pub(crate) time: TimeColumn,
}

const _: () = {
    const fn is_shared<T: Send + Sync + 'static>() {}
    is_shared::<ReadSnapshot>();
};

impl Store {
    /// A copy of the partition as it stands, for other threads: clones one pointer for a megabyte of rows.
    pub fn freeze(&self) -> ReadSnapshot {
        let freeze = |(id, table): (usize, &crate::table::Table)| match &table.body {
            Body::Rows(rows) => Contents::Rows(rows.rows.pages.freeze()),
            Body::History(history) => {
                Contents::History(HistoryPages { pages: history.chunks.freeze(), time: history.time })
            }
            Body::Stream(stream) => Contents::Stream(stream.freeze()),
            Body::View => {
                let view = self.view(id as TableId);
                Contents::View {
                    plan: view.plan.clone(),
                    rows: view.rows.pages.freeze(),
                    values: view.values.rows.pages.freeze(),
                }
            }
            Body::Runs(plan) => Contents::Runs(plan.clone()),
        };
        ReadSnapshot {
            catalog: self.catalog.clone(),
            shapes: self.shapes.clone(),
            tables: self.tables.iter().enumerate().map(freeze).collect(),
        }
    }
}

impl ReadSnapshot {
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// Lets go of all but these tables, streams and views, so that writes to the others copy no pages.
    /// Whoever reads another one afterwards panics.
    pub fn narrow(&mut self, wanted: &BTreeSet<TableId>) {
        let source = |id: &TableId| match &self.tables[usize::from(*id)] {
            Contents::Runs(plan) => plan.source,
            _ => *id,
        };
        let sources: BTreeSet<TableId> = wanted.iter().map(source).collect();
        for (id, contents) in (0..).zip(&mut self.tables) {
            if !wanted.contains(&id) && !sources.contains(&id) {
                *contents = Contents::Absent;
            }
        }
    }

    /// Keeps only these tables, each named once: changes of the others copy no pages any more.
    pub(crate) fn into_tables(self, ids: impl Iterator<Item = TableId>) -> Vec<Contents> {
        let mut tables: Vec<Option<Contents>> = self.tables.into_iter().map(Some).collect();
        ids.map(|id| tables[usize::from(id)].take().expect("a table is named once")).collect()
    }

    /// Every row of a table, stream or view, in no promised order; a history's key by key, newest first.
    pub fn scan(&self, table: TableId) -> Box<dyn Iterator<Item = RowCow<'_>> + '_> {
        match &self.tables[usize::from(table)] {
            Contents::Rows(pages) => Box::new(pages.iter().map(|(_, row)| RowCow::Stored(row))),
            Contents::History(history) => Box::new(history.keys().flatten().map(RowCow::Stored)),
            Contents::Stream(stream) => Box::new(stream.read(0).map(|(_, _, row)| RowCow::Stored(row))),
            Contents::View { plan, rows, .. } => Box::new(visible_rows(plan, rows).map(RowCow::Stored)),
            Contents::Runs(plan) => {
                let Contents::History(history) = &self.tables[usize::from(plan.source)] else {
                    unreachable!("runs are of a history")
                };
                Box::new(history.keys().flat_map(|rows| Runs::new(plan, rows)).map(RowCow::Made))
            }
            Contents::Absent => panic!("{} was let go", self.catalog.table(table).name),
        }
    }

    /// As [`Store::stream_bounds`].
    pub fn stream_bounds(&self, stream: TableId) -> (u64, u64) {
        self.stream(stream).bounds()
    }

    /// As [`Store::stream_read`].
    pub fn stream_read(
        &self,
        stream: TableId,
        from_offset: u64,
        max_rows: usize,
    ) -> impl Iterator<Item = (u64, i64, RowRef<'_>)> {
        self.stream(stream).read(from_offset).take(max_rows)
    }

    fn stream(&self, stream: TableId) -> &StreamRows {
        match &self.tables[usize::from(stream)] {
            Contents::Stream(stream) => stream,
            _ => panic!("{} is no stream", self.catalog.table(stream).name),
        }
    }
}

impl HistoryPages {
    pub(crate) fn count(&self) -> u64 {
        self.pages.count
    }

    fn keys(&self) -> impl Iterator<Item = History<'_>> {
        self.pages.heads().into_iter().map(|head| History::new(&self.pages, head, self.time))
    }
}
