//! Row IDs and writes for disk rows.
//!
//! Disk rows never change. Deleting a history row adds a tombstone. A keyed row is first moved to memory,
//! where the ordinary write applies. Every write finishes reading before it changes anything, and rollback
//! never reads.

use super::{ALL_TIMES, Direction, DiskRows, tombstones::Tombstone};
use crate::{
    RowId, Store, UniqueKey, WriteError, key,
    table::{Body, Table},
    undo::Inverse,
};
use std::{iter, ops::Bound};
use tollgate_schema::{catalog::TableId, row::RowRef};

/// In a table with disk rows, the IDs from this one on refer to pinned rows.
const FIRST_PINNED_ID: u32 = 1 << 31;

impl DiskRows {
    /// Looks up a row by its encoded primary key, and pins it.
    #[inline(never)]
    pub(crate) fn find(&self, key: &[u8]) -> Option<RowId> {
        let (slot, _) = self.pinned_rows.push(self.get(key)?);
        Some(RowId(FIRST_PINNED_ID + slot as u32))
    }

    #[inline(never)]
    pub(crate) fn find_int(&self, key: i64) -> Option<RowId> {
        let mut encoded = Vec::new();
        key::push_integer(key, self.table.shape.key[0].column_type, &mut encoded);
        self.find(&encoded)
    }

    /// Returns a pinned row, or its ID in memory if it was moved there.
    fn resolve(&self, id: RowId) -> Result<RowRef<'_>, u32> {
        debug_assert!(id.0 >= FIRST_PINNED_ID, "the ID refers to a pinned row");

        let row = self.pinned_rows.get((id.0 - FIRST_PINNED_ID) as usize).as_ref();
        let locator = self.table.locator(row);

        // Rolling back a move removes the tombstone, but not the entry in `moved`.
        match self.moved.get(&locator) {
            Some(&moved_id) if self.tombstones.contains(&locator) => Err(moved_id),
            _ => Ok(row),
        }
    }
}

impl Table {
    #[inline(always)]
    pub(crate) fn is_pinned(&self, id: RowId) -> bool {
        id.0 >= FIRST_PINNED_ID && self.disk.is_some()
    }

    #[cold]
    pub(crate) fn pinned_row(&self, id: RowId) -> RowRef<'_> {
        self.disk_rows().resolve(id).unwrap_or_else(|id| self.rows().rows.pages.row(id))
    }

    /// Returns the ID of the row with the same primary key as `row`, in either tier.
    #[inline]
    pub(crate) fn find_matching(&self, row: RowRef<'_>) -> Option<RowId> {
        self.rows().find_matching(row).map(RowId).or_else(|| {
            let disk = self.disk.as_ref()?;
            disk.find(&key::of_row(row, &disk.table.shape.key))
        })
    }

    /// Returns the first unique constraint that `row` violates in either tier. `old` is the row that it
    /// replaces, if any.
    #[inline(never)]
    fn violated_key(&self, row: RowRef<'_>, old: Option<RowRef<'_>>) -> Option<UniqueKey> {
        if let Body::Rows(rows) = &self.body
            && old.is_none_or(|old| !rows.same_key(old, row))
            && self.find_matching(row).is_some()
        {
            return Some(UniqueKey::Primary);
        }

        for index in self.indexes.iter().filter(|index| index.unique.is_some()) {
            let columns = index.columns();
            let key = key::of_row(row, columns);
            if index.may_repeat(&key) || old.is_some_and(|old| key::equals(old, columns, &key)) {
                continue;
            }

            let bounds = [Bound::Included(&key[..]); 2];
            let mut on_disk = self.disk_rows().index_range(
                columns,
                bounds,
                ALL_TIMES,
                Direction::Forward,
                Box::new(iter::empty()),
            );
            // Memory is checked here too, so that the reported constraint does not depend on residency.
            if index.has_conflict(row, None) || on_disk.next().is_some() {
                return index.unique;
            }
        }

        None
    }

    /// Hides exactly the disk rows whose time is before `cutoff`.
    pub(crate) fn set_cutoff(&mut self, cutoff: i64) {
        self.disk_rows_mut().tombstones.set_cutoff(cutoff);
    }

    fn disk_rows(&self) -> &DiskRows {
        self.disk.as_ref().expect("the table has disk rows")
    }

    fn disk_rows_mut(&mut self) -> &mut DiskRows {
        self.disk.as_mut().expect("the table has disk rows")
    }
}

impl Store {
    /// Rolls back the deletion of a history row from disk, or the move of a keyed row to memory.
    pub(crate) fn restore_disk_row(&mut self, id: TableId, row: RowRef<'_>, locator: &[u8]) {
        let table = &mut self.tables[usize::from(id)];
        table.disk_rows_mut().tombstones.remove(locator);
        table.totals.insert(row, &table.body);

        if let Body::Rows(rows) = &mut table.body {
            let moved_id = rows.find_matching(row).expect("later writes to the row were rolled back");
            rows.remove(moved_id);
            table.remove_from_indexes(row, moved_id);
        } else {
            self.change_views(id, row, false).expect("the views had this row before");
        }
    }

    /// Checks the unique constraints of a table with disk rows. `old` is the row that `row` replaces, if any.
    #[inline(always)]
    pub(crate) fn check_tiered_key(
        &self,
        id: TableId,
        row: RowRef<'_>,
        old: Option<RowRef<'_>>,
    ) -> Result<(), WriteError> {
        let table = self.table(id);

        // Replay trusts the leader's check, so that an insert is applied even if a data file is unreadable.
        if table.disk.is_none() || !self.is_recording {
            return Ok(());
        }

        table.violated_key(row, old).map_or(Ok(()), |key| Err(WriteError::Duplicate { table: id, key }))
    }

    /// Moves a keyed row to memory if it is on disk, and returns its ID there. This produces no effect and
    /// changes no view.
    pub(crate) fn move_to_memory(&mut self, table: TableId, id: RowId) -> Result<RowId, WriteError> {
        if !self.table(table).is_pinned(id) {
            return Ok(id);
        }

        let disk = self.table(table).disk_rows();
        let row = match disk.resolve(id) {
            Ok(row) => row.to_buf(),
            Err(id) => return Ok(RowId(id)),
        };

        let locator = disk.table.locator(row.as_ref());
        // Insert before adding the tombstone, because only the insert can fail.
        let id = self.table_mut(table).insert(table, row.as_ref())?;
        self.table_mut(table).add_to_indexes(row.as_ref(), id);

        self.add_tombstone(table, row.as_ref(), &locator);
        // The caller may still hold the pinned ID, which must now lead to the row in memory.
        self.table_mut(table).disk_rows_mut().moved.insert(locator, id);
        Ok(RowId(id))
    }

    /// Deletes the last disk row of a history table that equals `row`, and returns whether there was one. The
    /// caller records the effect.
    pub(crate) fn delete_from_disk(&mut self, history: TableId, row: RowRef<'_>) -> Result<bool, WriteError> {
        let Some(locator) = self.disk(history).and_then(|disk| disk.locate_equal(row)) else {
            return Ok(false);
        };

        // Recovery repeats the deletion without caches, so it must not be logged if only they have the row.
        let table = &self.table(history).disk_rows().table;
        if self.is_recording && table.metadata.rows.has_corrupt_file() {
            table.row(&locator);
        }

        self.change_views(history, row, true)?;
        self.add_tombstone(history, row, &locator);
        Ok(true)
    }

    fn add_tombstone(&mut self, table: TableId, row: RowRef<'_>, locator: &[u8]) {
        let target = self.table_mut(table);
        let disk = target.disk_rows_mut();
        disk.tombstones.insert(Tombstone::new(&disk.table, locator, row));
        target.totals.remove(row, &target.body);
        if self.is_recording {
            let length = (locator.len() as u32).to_le_bytes();
            self.undo.push(Inverse::DiskRestore, table, &[row.fixed, row.tail, locator, &length]);
        }
    }
}
