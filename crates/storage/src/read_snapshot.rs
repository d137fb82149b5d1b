//! Point-in-time snapshots of a partition, readable on any thread while the store continues to change.

use crate::{
    RowCow, Store,
    chunks::ChunkPages,
    history::{MemoryHistory, TimeColumn},
    rows::RowPages,
    runs::Runs,
    shape::Shape,
    stream::StreamRows,
    table::Body,
    tier::FrozenTier,
    view::visible_rows,
    view_plan::ViewPlan,
};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_schema::catalog::{Catalog, TableId};

/// A point-in-time snapshot of a partition.
#[derive(Debug)]
pub struct ReadSnapshot {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) shapes: Arc<[Shape]>,
    pub(crate) tables: Vec<Contents>,
    pub(crate) tiers: Vec<FrozenTier>,
    /// Whether the replicated tables belong to another partition.
    is_borrowing: bool,
}

/// The rows of one table, stream or view, without indexes.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "there are few tables, and boxing would add an indirection")]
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
    /// A table excluded by [`ReadSnapshot::narrow`].
    Absent,
}

#[derive(Debug)]
pub(crate) struct HistoryPages {
    pub(crate) pages: ChunkPages,
    pub(crate) time: TimeColumn,
}

const _: () = {
    const fn assert_send_sync<T: Send + Sync + 'static>() {}
    assert_send_sync::<ReadSnapshot>();
};

impl Store {
    /// Takes a read snapshot of the partition. This clones about one pointer per megabyte of rows.
    pub fn freeze(&self) -> ReadSnapshot {
        let freeze = |id: TableId| match &self.table(id).body {
            Body::Rows(rows) => Contents::Rows(rows.rows.pages.freeze()),
            Body::History(history) => {
                Contents::History(HistoryPages { pages: history.chunks.freeze(), time: history.time })
            }
            Body::Stream(stream) => Contents::Stream(stream.freeze()),
            Body::View => {
                let view = self.view(id);
                Contents::View {
                    plan: view.plan.clone(),
                    rows: view.rows.pages.freeze(),
                    values: view.values.rows.pages.freeze(),
                }
            }
            Body::Runs(plan) => Contents::Runs(plan.clone()),
        };

        let ids = 0..self.tables.len() as TableId;
        ReadSnapshot {
            catalog: self.catalog.clone(),
            shapes: self.shapes.clone(),
            tables: ids.clone().map(freeze).collect(),
            tiers: ids.map(|id| FrozenTier::new(self.table(id))).collect(),
            is_borrowing: self.is_borrowing(),
        }
    }
}

impl ReadSnapshot {
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// Restricts the snapshot to the `wanted` tables, streams and views, so that writes to the others no
    /// longer copy pages, and their data files can be removed. Reading an excluded table afterward panics.
    pub fn narrow(&mut self, wanted: &BTreeSet<TableId>) {
        *self = self.narrowed(wanted);
    }

    /// Like [`ReadSnapshot::narrow`], but returns a new snapshot.
    #[must_use]
    pub fn narrowed(&self, wanted: &BTreeSet<TableId>) -> ReadSnapshot {
        // A virtual view is computed from its source, which must therefore stay.
        let source = |id: &TableId| match &self.tables[usize::from(*id)] {
            Contents::Runs(plan) => plan.source,
            _ => *id,
        };

        let sources: BTreeSet<TableId> = wanted.iter().map(source).collect();
        let parts = (0..).zip(&self.tables).zip(&self.tiers).map(|((id, contents), tier)| {
            if wanted.contains(&id) || sources.contains(&id) {
                (contents.share(), tier.share())
            } else {
                (Contents::Absent, FrozenTier::default())
            }
        });

        let (tables, tiers) = parts.unzip();
        ReadSnapshot { catalog: self.catalog.clone(), shapes: self.shapes.clone(), tables, tiers, ..*self }
    }

    /// Returns whether a table is readable here, but stored by another partition. Snapshot files and digests
    /// omit such a table.
    pub(crate) fn is_borrowed(&self, table: TableId) -> bool {
        self.is_borrowing && self.catalog.is_replicated(table)
    }

    /// Returns the contents of the given tables and releases all others. The IDs must be distinct.
    pub(crate) fn into_tables(self, ids: impl Iterator<Item = TableId>) -> Vec<Contents> {
        let mut tables: Vec<Option<Contents>> = self.tables.into_iter().map(Some).collect();
        ids.map(|id| tables[usize::from(id)].take().expect("table IDs are distinct")).collect()
    }

    /// Iterates over all rows of a table, stream or view. History rows are grouped by key, newest first;
    /// otherwise the order is unspecified. Disk rows stay in memory until the snapshot is dropped, so use
    /// [`ReadSnapshot::stream_rows`] if the table may be tiered.
    pub fn scan(&self, table: TableId) -> Box<dyn Iterator<Item = RowCow<'_>> + '_> {
        if let Some(disk) = self.disk(table) {
            return Box::new(self.stream_rows(table).map(|row| RowCow::Stored(disk.pin(row))));
        }

        match &self.tables[usize::from(table)] {
            Contents::Runs(plan) if self.has_disk_rows(table) => self.reader(plan.source).runs(plan),
            Contents::Rows(pages) => Box::new(pages.iter().map(|(_, row)| RowCow::Stored(row))),
            Contents::History(history) => Box::new(history.keys().flatten().map(RowCow::Stored)),
            Contents::Stream(stream) => Box::new(stream.read(0).map(|(_, _, row)| row)),
            Contents::View { plan, rows, .. } => Box::new(visible_rows(plan, rows).map(RowCow::Stored)),
            Contents::Runs(plan) => {
                let Contents::History(history) = &self.tables[usize::from(plan.source)] else {
                    unreachable!("the source of a virtual view is a history table")
                };

                Box::new(
                    history
                        .keys()
                        .flat_map(|rows| Runs::new(plan, rows.map(RowCow::Stored)))
                        .map(RowCow::Computed),
                )
            }
            Contents::Absent => {
                panic!("{} was excluded from the read snapshot", self.catalog.table(table).name)
            }
        }
    }

    /// Returns the number of a view's groups that retain a key-encoded value, as `COUNT(DISTINCT)` does.
    pub fn groups_retaining(&self, view: TableId, encoded: &[u8]) -> u64 {
        let Contents::View { values, .. } = &self.tables[usize::from(view)] else { return 0 };
        values.iter().filter(|(_, row)| row.tail.ends_with(encoded)).count() as u64
    }

    /// Returns a stream's offset range. See [`Store::stream_bounds`].
    pub fn stream_bounds(&self, stream: TableId) -> (u64, u64) {
        self.stream(stream).bounds()
    }

    /// Iterates over a stream's rows. See [`Store::stream_read`].
    pub fn stream_read(
        &self,
        stream: TableId,
        from_offset: u64,
        max_rows: usize,
    ) -> impl Iterator<Item = (u64, i64, RowCow<'_>)> {
        self.stream(stream).read(from_offset).take(max_rows)
    }

    pub(crate) fn stream(&self, stream: TableId) -> &StreamRows {
        match &self.tables[usize::from(stream)] {
            Contents::Stream(stream) => stream,
            _ => panic!("{} is not a stream", self.catalog.table(stream).name),
        }
    }
}

impl Contents {
    /// Returns a copy that shares all pages.
    fn share(&self) -> Contents {
        match self {
            Contents::Rows(pages) => Contents::Rows(pages.freeze()),
            Contents::History(history) => {
                Contents::History(HistoryPages { pages: history.pages.freeze(), time: history.time })
            }
            Contents::Stream(stream) => Contents::Stream(stream.freeze()),
            Contents::View { plan, rows, values } => {
                Contents::View { plan: plan.clone(), rows: rows.freeze(), values: values.freeze() }
            }
            Contents::Runs(plan) => Contents::Runs(plan.clone()),
            Contents::Absent => Contents::Absent,
        }
    }
}

impl HistoryPages {
    pub(crate) fn count(&self) -> u64 {
        self.pages.count
    }

    fn keys(&self) -> impl Iterator<Item = MemoryHistory<'_>> {
        self.pages.heads().into_iter().map(|head| MemoryHistory::new(&self.pages, head, self.time))
    }
}
