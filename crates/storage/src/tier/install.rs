//! Installation of a flush, which replaces each flushed table by one that holds only the later changes.
//!
//! The changes are found by comparing copy-on-write pages, so writes need no journal. Undo records from
//! before the install refer to the old table, which is therefore retained until they are released. A rollback
//! that reaches them restores the old table, and installs the flush again afterward.

use super::{
    DiskRows, Flush, FlushedTable, ReadAhead, can_tier,
    tombstones::{Tombstone, Tombstones},
};
use crate::{
    Store,
    catalog_change::StoredTable,
    history::HistoryRows,
    key,
    table::{Body, Table},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Weak},
};
use tollgate_schema::{catalog::TableId, row::RowRef};

/// The state of a store that concerns all of its tiered tables.
#[derive(Debug, Default)]
pub(crate) struct StoreTier {
    /// The tables with disk rows.
    tables: Vec<TableId>,
    /// The tables that installs replaced, each with the undo position at that time.
    earlier: VecDeque<(u64, Table)>,
    /// The flushes that the current rollback has reverted, newest first.
    reverted: Vec<FlushedTable>,
    read_ahead: ReadAhead,
}

impl Store {
    /// Removes the rows of a flush from memory. Call this between transactions. It performs no I/O, and takes
    /// time proportional to the writes since the snapshot. See [`Store::take_replaced`] for the old tables.
    ///
    /// Returns `false` if it skipped a table that was replaced or became ineligible since the snapshot.
    pub fn install(&mut self, flush: Flush) -> bool {
        let mut is_complete = true;
        for table in flush.tables {
            is_complete &= self.install_table(table);
        }
        for stream in flush.streams {
            is_complete &= self.install_stream(stream);
        }

        self.publish_disk_tables();
        self.release_installs();
        is_complete
    }

    fn install_table(&mut self, flushed: FlushedTable) -> bool {
        let id = flushed.disk.id;
        let Some(old) = self.tables.get(usize::from(id)) else { return false };
        if old.generation != flushed.generation
            || !can_tier(&self.catalog, id)
            || !flushed.disk.supports_ttl(self.catalog.table(id))
        {
            return false;
        }

        let mut disk = DiskRows::new(Arc::new(flushed.disk.clone()));
        // If a unique index is newer than the snapshot, each insert would have to scan the disk rows.
        if old.indexes.iter().any(|index| index.unique.is_some() && !disk.is_indexed_by(index.columns())) {
            return false;
        }

        if let Some(old) = &old.disk {
            // If the snapshot was not committed, the flush may have deleted a row that exists again.
            if flushed.tombstones.difference(&old.tombstones).next().is_some()
                || flushed.tombstones.cutoff > old.cutoff()
            {
                return false;
            }

            // Rows that were deleted or have expired after the snapshot are still on disk.
            for deleted in old.tombstones.difference(&flushed.tombstones) {
                if !old.tombstones.is_expired(deleted.locator()) {
                    disk.tombstones.insert(deleted.clone());
                }
            }
            if old.cutoff() > flushed.tombstones.cutoff {
                disk.tombstones.set_cutoff(old.cutoff());
            }
        }

        // Rows that were written after that cutoff must stay in memory, even if they equal flushed rows.
        let mut backdated = Vec::new();
        if disk.cutoff() > i64::MIN {
            let Some(rows) = self.memory_rows_before(id, disk.cutoff()) else { return false };
            backdated.extend(rows.filter(|row| flushed.disk.accepts(*row)));
        }

        // The old table stays untouched until the swap, so giving up here changes nothing.
        let mut new = Table::new(&self.catalog, id, &self.shapes[usize::from(id)]);
        for row in flushed.later_changes(old, backdated, &mut disk.tombstones) {
            let Ok(row_id) = new.insert(id, row) else { return false };
            new.add_to_indexes(row, row_id);
        }

        new.disk = Some(disk);
        let mut old = self.swap_table(id, new);
        debug_assert!(old.flushed.is_none(), "only a replaced table holds a flush");
        self.table_mut(id).totals.shrink_to(flushed.disk.cache.shared.bytes_per_table());
        old.flushed = Some(Box::new(flushed));
        self.tier.earlier.push_back((self.undo.end(), old));
        true
    }

    /// Replaces a table by one with the same rows, which inherits the views and running totals.
    pub(super) fn swap_table(&mut self, id: TableId, mut new: Table) -> Table {
        let table = self.table_mut(id);
        new.views = std::mem::take(&mut table.views);
        new.totals = std::mem::take(&mut table.totals);
        std::mem::replace(table, new)
    }

    /// Restores the tables that the last undo record refers to.
    pub(crate) fn revert_installs(&mut self) {
        let end = self.undo.end();
        while let Some((_, mut old)) =
            self.tier.earlier.pop_back_if(|(undo_position, _)| *undo_position >= end)
        {
            let flushed = *old.flushed.take().expect("a replaced table holds its flush");
            let table = self.swap_table(flushed.disk.id, old);

            self.replaced.push(StoredTable { table, view: None });
            self.tier.reverted.push(flushed);
        }
    }

    /// Installs the flushes that a rollback has reverted.
    pub(crate) fn repeat_installs(&mut self) {
        if self.tier.reverted.is_empty() {
            return;
        }

        // Oldest first, because each flush applies to the table that the previous one produced.
        let tables = self.tier.reverted.drain(..).rev().collect();
        self.install(Flush { rows_written: 0, tables, streams: Vec::new() });
    }

    /// Releases the pinned rows, and the replaced tables that no undo record refers to.
    pub(crate) fn release_installs(&mut self) {
        let start = self.undo.start();
        while let Some((_, table)) =
            self.tier.earlier.pop_front_if(|(undo_position, _)| *undo_position <= start)
        {
            self.replaced.push(StoredTable { table, view: None });
        }
        self.release_pins();
    }

    /// Records which tables have disk rows. Call this after replacing tables.
    pub(crate) fn publish_disk_tables(&mut self) {
        self.tier.tables.clear();
        let mut handles = Vec::with_capacity(self.tables.len());
        for (id, table) in self.tables.iter().enumerate() {
            if let Some(disk) = &table.disk {
                self.tier.tables.push(id as TableId);
                // A weak handle does not keep the files of a replaced table alive.
                handles.push(Arc::downgrade(&disk.table));
            } else {
                handles.push(Weak::new());
            }
        }

        self.tier.read_ahead.publish(handles);
    }

    /// Frees the disk rows that reads have returned, which invalidates their row IDs. Call this between
    /// transactions.
    #[inline]
    pub fn release_pins(&mut self) {
        for table in &self.tier.tables {
            if let Some(disk) = &mut self.tables[usize::from(*table)].disk {
                disk.release_pins();
            }
        }
    }

    /// Returns whether any table has disk rows.
    #[inline]
    pub fn is_tiered(&self) -> bool {
        !self.tier.tables.is_empty()
    }

    pub fn read_ahead(&self) -> &ReadAhead {
        &self.tier.read_ahead
    }

    /// Returns the memory that a flush of `tables` and of the tables with disk rows would free.
    pub fn flushable_bytes(&self, tables: &BTreeSet<TableId>) -> u64 {
        let flushed = self.tables.iter().zip(0..).filter(|(table, id)| {
            table.disk.is_some() || tables.contains(id) && can_tier(&self.catalog, *id)
        });
        let bytes = flushed.map(|(table, _)| {
            let (rows, tails, lookup) = match &table.body {
                Body::History(history) => history.allocated_bytes(),
                _ => table.rows().allocated_bytes(),
            };
            let indexes: u64 = table.indexes.iter().map(|index| index.allocated_bytes()).sum();
            let rows = if table.body.stored_rows() == 0 { 0 } else { rows + tails + lookup + indexes };
            rows + table.disk.as_deref().map_or(0, DiskRows::allocated_bytes)
        });

        bytes.sum()
    }
}

impl FlushedTable {
    /// Returns the rows of `table` that are not on disk, in insertion order. Adds a tombstone for each
    /// flushed row that the table no longer has.
    fn later_changes<'a>(
        &'a self,
        table: &'a Table,
        backdated: Vec<RowRef<'a>>,
        tombstones: &mut Tombstones,
    ) -> Vec<RowRef<'a>> {
        let differences = table.pages().differences(self.rows.pages());
        let old = differences.iter().filter_map(|difference| difference.old);
        let new = differences.iter().filter_map(|difference| difference.new);
        let accepts = |row: &RowRef<'_>| self.disk.accepts(*row);
        let with_key = |row| (key::of_row(row, &self.disk.clustering), row);

        // Rows whose keys are too long for the disk stay in memory, whether or not they have changed.
        let mut rows = Vec::new();
        if self.has_long_keys || !new.clone().all(|row| accepts(&row)) {
            rows.extend(table.pages().iter().filter(|row| !accepts(row)));
        }

        if let Body::History(history) = &table.body {
            // A locator depends on the row's position among equal timestamps, so compare whole groups.
            let groups: BTreeMap<_, _> =
                old.chain(new).chain(backdated).filter(accepts).map(with_key).collect();
            for (key_and_time, row) in groups {
                let key = &key_and_time[..key_and_time.len() - size_of::<i64>()];
                rows.extend(self.compare_equal_times(history, key, row, tombstones));
            }
        } else {
            // An updated row is in both sets: its flushed version is hidden, and its new one stays in memory.
            let cutoff = tombstones.cutoff;
            let is_unexpired = |row: &RowRef<'_>| self.disk.time_of(*row) >= cutoff;
            for row in old.filter(accepts).filter(is_unexpired) {
                tombstones.insert(Tombstone::new(&self.disk, &self.disk.locator(row), row));
            }

            rows.extend(new.filter(accepts).filter(is_unexpired).chain(backdated));
        }

        rows
    }

    /// Implements `later_changes` for the history rows with the same key and timestamp as `row`. Disk rows
    /// come first, so the longest prefix of the current rows that is a subsequence of the flushed rows stays
    /// there.
    fn compare_equal_times<'a>(
        &self,
        history: &'a HistoryRows,
        key: &[u8],
        row: RowRef<'_>,
        tombstones: &mut Tombstones,
    ) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        let time_us = history.time.read(row.fixed);
        let mut current = Vec::from_iter(history.rows_at_same_time(row));
        let flushed = self.heads.rows(self.rows.pages(), key).up_to(time_us).take_from(time_us);
        for (position, flushed) in self.disk.positions(flushed) {
            let time = self.disk.time_of(flushed);
            if time >= tombstones.cutoff && current.pop_if(|oldest| *oldest == flushed).is_none() {
                tombstones.insert(Tombstone::new(&self.disk, &position.locator(key, time), flushed));
            }
        }

        current.into_iter().rev()
    }
}
