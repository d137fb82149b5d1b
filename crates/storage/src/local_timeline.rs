//! Forward scans over the rows of one key in one partition, in time order.

use crate::{
    cpu_cache::BATCH_KEYS,
    history::{ScanEnd, TIES_MAX, TimeColumn},
    index::Index,
    key::{self, KeyColumn},
    table::{Body, Table},
    totals::TimelineColumns,
};
use arrayvec::ArrayVec;
use tollgate_schema::{
    row::{RowRef, Slot},
    types::Type,
};

/// One partition's part of a timeline.
#[derive(Clone, Copy)]
pub(crate) struct LocalTimeline<'a, 'k> {
    pub(crate) table: &'a Table,
    pub(crate) index: Option<&'a Index>,
    /// The key, encoded as described in [`key`].
    pub(crate) key: &'k [u8],
}

impl Table {
    /// Returns the timeline of a key, or `None` if the index on `columns` has been dropped.
    pub(crate) fn timeline<'k>(
        &self,
        columns: TimelineColumns,
        key: &'k [u8],
    ) -> Option<LocalTimeline<'_, 'k>> {
        let clustered = LocalTimeline { table: self, index: None, key };
        if matches!(self.body, Body::History(_)) && clustered.columns() == columns {
            return Some(clustered);
        }

        let index = self.indexes.iter().find(|index| columns_of(index) == Some(columns))?;
        Some(LocalTimeline { index: Some(index), ..clustered })
    }
}

fn columns_of(index: &Index) -> Option<TimelineColumns> {
    let [key, KeyColumn { slot: Slot::Fixed { offset }, .. }, ..] = *index.columns() else { return None };
    Some(TimelineColumns { key, time: TimeColumn { offset: offset as usize } })
}

impl<'a> LocalTimeline<'a, '_> {
    pub(crate) fn columns(&self) -> TimelineColumns {
        let Some(index) = self.index else {
            let history = self.table.history();
            return TimelineColumns { key: history.keying.columns()[0], time: history.time };
        };

        columns_of(index).expect("the index starts with a key and a timestamp")
    }

    /// Returns whether each row needs a separate lookup.
    pub(crate) fn is_scattered(&self) -> bool {
        self.index.is_some()
    }

    /// Returns the end of a scan of about `rows_max` rows. If it stops within a timestamp, continue with a
    /// [`SpanSnapshot`](crate::tier::SpanSnapshot).
    pub(crate) fn limited_end(&self, until_us: i64, rows_max: usize) -> ScanEnd {
        let ties_max = if self.is_scattered() { usize::MAX } else { TIES_MAX };
        ScanEnd { rows_max, ties_max, ..ScanEnd::at(until_us) }
    }

    pub(crate) fn table_rows(&self) -> usize {
        self.table.body.stored_rows()
    }

    /// Visits the rows after `after_us` in ascending time order. Returns the timestamp of the next row, or
    /// `i64::MAX`. `hint` identifies a history chunk or index leaf, and is updated so that the next scan can
    /// resume there.
    pub(crate) fn scan(
        &self,
        after_us: i64,
        mut end: ScanEnd,
        hint: &mut usize,
        mut visit: impl FnMut(i64, RowRef<'_>),
    ) -> i64 {
        if let Some(disk) = &self.table.disk {
            return self.scan_tiers(disk, after_us, end, hint, &mut visit);
        }

        let Some(index) = self.index else {
            let history = self.table.history();
            let probe = history.keying.probe_encoded(self.key);
            return history.scan(probe, after_us, |time_us| end.admits(time_us), hint, visit);
        };

        let Some(first_us) = after_us.checked_add(1) else { return i64::MAX };
        let mut entries = index.entries_from(&with_time(self.key, first_us), hint);
        let mut next_entries = ArrayVec::<_, BATCH_KEYS>::new();
        loop {
            // Collect a batch of entries first, so that the cache misses of their rows overlap.
            let mut next_us = None;
            while next_us.is_none() && !next_entries.is_full() {
                match entries.next().and_then(|entry| Some((self.time_of(entry)?, entry))) {
                    Some((time_us, entry)) if end.admits(time_us) => next_entries.push((time_us, entry)),
                    Some((time_us, _)) => next_us = Some(time_us),
                    None => next_us = Some(i64::MAX),
                }
            }

            self.visit_entries(index, &next_entries, &mut visit);
            next_entries.clear();
            if let Some(next_us) = next_us {
                return next_us;
            }
        }
    }

    /// Visits the rows of index entries. The rows are scattered, so they are prefetched together.
    fn visit_entries(&self, index: &Index, entries: &[(i64, &[u8])], mut visit: impl FnMut(i64, RowRef<'a>)) {
        let Body::History(history) = &self.table.body else {
            let pages = &self.table.rows().rows.pages;
            let ids = entries.iter().filter_map(|(time_us, entry)| Some((*time_us, index.row_id(entry)?)));
            for (_, id) in ids.clone() {
                pages.prefetch(id);
            }
            for (time_us, id) in ids {
                visit(time_us, pages.row(id));
            }
            return;
        };

        // The index's timestamp need not be the column by which the history is clustered.
        let clusterings = entries.iter().map(|(_, entry)| index.clustering_of(entry));
        let wanted: ArrayVec<_, BATCH_KEYS> =
            clusterings.map(|(key, time_us)| (history.keying.probe_encoded(key), time_us)).collect();
        for ((rows, (_, wanted_us)), (time_us, entry)) in
            history.up_to_each(&wanted).into_iter().zip(&wanted).zip(entries)
        {
            for row in index.filter_rows(rows.take_while_at(*wanted_us), entry) {
                visit(*time_us, row);
            }
        }
    }

    /// Returns the timestamp of an index entry, or `None` if the entry belongs to another key.
    #[inline]
    pub(crate) fn time_of(&self, entry: &[u8]) -> Option<i64> {
        Some(i64::from_be_bytes(*entry.strip_prefix(self.key)?.first_chunk()?) ^ i64::MIN)
    }
}

/// Returns the index prefix for `key` at `time_us`.
#[inline]
pub(crate) fn with_time(key: &[u8], time_us: i64) -> Vec<u8> {
    let mut bound = Vec::with_capacity(key.len() + 8);
    bound.extend_from_slice(key);
    key::push_integer(time_us, Type::Timestamp, &mut bound);
    bound
}
