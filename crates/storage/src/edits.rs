//! Tracks the event tables in which a transaction has updated or deleted rows. Such an *edit* can leave a
//! decision without a matching event row. Also collects the writes to the tables that are exported.

use crate::Store;
use tollgate_schema::{
    catalog::TableId,
    row::{RowBuf, RowRef},
};

/// A write to a journaled table.
#[derive(Debug)]
pub struct RowWrite {
    pub table: TableId,
    /// The row, or `None` for one or more edits of an event table, which include inserts.
    pub row: Option<RowBuf>,
    pub is_deleted: bool,
    /// The end of the undo log after the write.
    pub(crate) undo_end: u64,
}

impl Store {
    /// Returns the journal stream, if any export follows a table or list.
    #[inline]
    pub fn journal(&self) -> Option<TableId> {
        let (journal, subjects) = self.shapes.first()?.journal?;
        (self.count(subjects) > 0).then_some(journal)
    }

    /// Returns whether the changes to the table or list with this name belong in the journal.
    #[inline]
    pub fn is_journaled(&self, name: &str) -> bool {
        let Some((_, subjects)) = self.shapes.first().and_then(|shape| shape.journal) else { return false };
        self.count(subjects) > 0
            && self.scan(subjects).any(|row| row.row().tail_value(0) == Some(name.as_bytes()))
    }

    /// Returns whether the writes to a table must be collected.
    #[inline]
    pub(crate) fn tracks_rows(&self, table: TableId) -> bool {
        let shape = &self.shapes[usize::from(table)];
        (shape.may_hold_entities || shape.has_decisions)
            && self.is_journaled(&self.catalog().table(table).name)
    }

    /// Notes a write. Call this after pushing the undo record.
    #[inline]
    pub(crate) fn track_row(&mut self, table: TableId, row: RowRef<'_>, is_deleted: bool) {
        if !self.tracks_rows(table) {
            return;
        }

        let row = (!self.shapes[usize::from(table)].has_decisions).then(|| row.to_buf());
        if row.is_some() || self.row_writes.last().is_none_or(|last| last.table != table) {
            self.row_writes.push(RowWrite { table, row, is_deleted, undo_end: self.undo.end() });
        }
    }

    /// Removes and returns the collected writes, oldest first.
    #[inline]
    pub fn take_row_writes(&mut self) -> Vec<RowWrite> {
        std::mem::take(&mut self.row_writes)
    }

    /// Notes an update or delete. Call this after pushing the undo record.
    #[inline]
    pub(crate) fn track_edit(&mut self, table: TableId) {
        if self.shapes[usize::from(table)].has_decisions
            && self.edits.iter().all(|(_, known)| *known != table)
        {
            self.edits.push((self.undo.end(), table));
        }
    }

    /// Removes and returns one of the edited tables.
    #[inline]
    pub fn take_edited_table(&mut self) -> Option<TableId> {
        self.edits.pop().map(|(_, table)| table)
    }

    /// Runs writes that keep event rows and decisions consistent, and therefore do not count as edits. They
    /// are not journaled either.
    pub fn without_edit_tracking<T>(&mut self, write: impl FnOnce(&mut Store) -> T) -> T {
        let count = self.edits.len();
        let row_writes = self.row_writes.len();
        let result = write(self);
        self.row_writes.truncate(row_writes);
        self.edits.truncate(count);
        result
    }
}
