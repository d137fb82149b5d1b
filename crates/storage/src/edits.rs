//! Tracks the event tables in which a transaction has updated or deleted rows. Such an *edit* can leave a
//! decision without a matching event row.

use crate::Store;
use tollgate_schema::catalog::TableId;

impl Store {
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

    /// Runs writes that keep event rows and decisions consistent, and therefore do not count as edits.
    pub fn without_edit_tracking<T>(&mut self, write: impl FnOnce(&mut Store) -> T) -> T {
        let count = self.edits.len();
        let result = write(self);
        self.edits.truncate(count);
        result
    }
}
