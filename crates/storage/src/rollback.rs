//! Rollback to savepoints, release of committed undo records, and collection of effects.

use crate::{Savepoint, Store, stream_patches::Patch, table::Body, undo::Inverse};
use tollgate_schema::{catalog::TableId, row::RowRef};

impl Store {
    /// Rolls back all changes since `mark` and discards their effects. The caller must discard any of those
    /// effects that it has already taken. To roll back several stores, use [`crate::replicated::roll_back`].
    ///
    /// # Panics
    ///
    /// Panics if `mark` precedes the last released savepoint.
    pub fn rollback_to(&mut self, mark: Savepoint) {
        assert!(mark.undo_position >= self.undo.start(), "cannot roll back committed changes");
        self.undo_to(mark.undo_position);
        self.growth.counted = mark.growth;
        // If the savepoint's effects were already taken, all pending effects are newer than it.
        self.effects.truncate(mark.effects_position.saturating_sub(self.effects_base) as usize);
    }

    /// Discards the undo records before `mark`. Call this once those changes are committed.
    pub fn release_to(&mut self, mark: Savepoint) {
        self.undo.discard_before(mark.undo_position);

        // A trim only hides rows. They can be freed now that it cannot be rolled back.
        while let Some(&(before, stream, first_offset)) = self.trims.front()
            && before < mark.undo_position
        {
            self.trims.pop_front();
            // The stream may have been dropped since.
            if let Some(Body::Stream(rows)) =
                self.tables.get_mut(usize::from(stream)).map(|table| &mut table.body)
            {
                rows.free_before(first_offset);
            }
        }

        self.release_catalogs(mark.undo_position);
        self.release_installs();
    }

    /// Removes and returns the pending effects.
    pub fn take_effects(&mut self) -> Vec<u8> {
        self.effects_base += self.effects.len() as u64;
        std::mem::take(&mut self.effects)
    }

    /// Moves the pending effects to the end of `block`.
    pub fn drain_effects_into(&mut self, block: &mut Vec<u8>) {
        self.effects_base += self.effects.len() as u64;
        block.append(&mut self.effects);
    }

    /// Returns the size of the pending effects, in bytes.
    pub fn effect_bytes(&self) -> usize {
        self.effects.len()
    }

    pub(crate) fn undo_to(&mut self, position: u64) {
        let mut payload = Vec::new();
        // Inverses use the ordinary write paths, which must not record undo entries of their own.
        let was_recording = std::mem::replace(&mut self.is_recording, false);
        while self.undo.end() > position {
            // A record's row IDs are valid only in the table as it was before any later flush was installed.
            self.revert_installs();
            let (inverse, table) = self.undo.pop(&mut payload);
            self.invert(inverse, table, &payload);
        }
        self.repeat_installs();
        self.is_recording = was_recording;

        // Forget the deferred work of the writes that were undone.
        self.edits.retain(|(undo_end, _)| *undo_end <= position);
        self.row_writes.truncate(self.row_writes.partition_point(|write| write.undo_end <= position));
        self.copy_changes.truncate(self.copy_changes.partition_point(|change| change.undo_end <= position));
        while self.trims.back().is_some_and(|(before, ..)| *before >= position) {
            self.trims.pop_back();
        }
    }

    fn invert(&mut self, inverse: Inverse, table: TableId, payload: &[u8]) {
        const RESTORABLE: &str = "restoring a previous state cannot fail";

        if inverse == Inverse::Catalog {
            self.undo_catalog_change();
            return;
        }
        if self.shared_table(table).is_some() {
            self.unshare();
        }

        let width = match &self.views[usize::from(table)] {
            Some(view) => view.plan.stored_width,
            None => self.shapes[usize::from(table)].layout.fixed_width,
        };
        // A payload is a row image, followed by a suffix that depends on the operation.
        let row = |suffix_bytes: usize| {
            let (fixed, tail) = payload[..payload.len() - suffix_bytes].split_at(width);
            RowRef { fixed, tail }
        };
        let number =
            || u32::from_le_bytes(*payload.last_chunk().expect("the payload ends with a row ID or count"));

        match inverse {
            Inverse::Remove => {
                let old = self.row(table, crate::RowId(number())).to_buf();
                self.change_views(table, old.as_ref(), true).expect(RESTORABLE);
                self.table_mut(table).rows_mut().remove(number());
                self.table_mut(table).remove_from_indexes(old.as_ref(), number());
            }
            Inverse::Insert => {
                let id = self.add(table, row(4)).expect(RESTORABLE);
                // Earlier undo records refer to the row by this ID.
                assert!(id == number(), "row {} was restored with ID {id}", number());
            }
            Inverse::Replace => {
                let current = self.row(table, crate::RowId(number())).to_buf();
                self.replace(table, number(), current.as_ref(), row(4)).expect(RESTORABLE);
            }
            Inverse::ReplaceFixed => self.table_mut(table).overwrite_fixed(number(), row(4).fixed),
            Inverse::HistoryRemove => {
                self.table_mut(table).history_mut().remove_last(row(0));
                self.change_views(table, row(0), true).expect(RESTORABLE);
                self.table_mut(table).remove_from_indexes(row(0), 0);
            }
            Inverse::HistoryInsert => {
                let history = self.table_mut(table).history_mut();
                assert!(history.insert_before(row(4), number() as usize), "{RESTORABLE}");
                self.change_views(table, row(4), false).expect(RESTORABLE);
                self.table_mut(table).add_to_indexes(row(4), 0);
            }
            Inverse::DiskRestore => {
                let suffix_bytes = 4 + number() as usize;
                let locator = &payload[payload.len() - suffix_bytes..payload.len() - 4];
                self.restore_disk_row(table, row(suffix_bytes), locator);
            }
            // The `ViewRow` records that precede this one restore MIN and MAX afterward.
            Inverse::Pop => {
                let last = self.table(table).stream().last().expect("the stream has the row").to_buf();
                self.table_mut(table).stream_mut().pop();
                self.change_views(table, last.as_ref(), true).expect(RESTORABLE);
            }
            Inverse::Cutoff => {
                let cutoff = i64::from_le_bytes(payload.try_into().expect("a cutoff is eight bytes"));
                self.table_mut(table).set_cutoff(cutoff);
                self.table_mut(table).totals.clear();
            }
            Inverse::Untrim => {
                let first = u64::from_le_bytes(payload.try_into().expect("an offset is eight bytes"));
                self.table_mut(table).stream_mut().set_first(first);
            }
            Inverse::Overwrite => {
                let (_, &[offset, timestamp_us, hash_change]) = payload
                    .as_rchunks::<8>()
                    .1
                    .split_last_chunk::<3>()
                    .expect("the payload ends with three numbers");
                let patch = Patch {
                    timestamp_us: i64::from_le_bytes(timestamp_us),
                    row: row(3 * size_of::<u64>()).to_buf(),
                    hash_change: u64::from_le_bytes(hash_change),
                };
                self.table_mut(table).stream_mut().overwrite(u64::from_le_bytes(offset), patch);
            }
            Inverse::Catalog => unreachable!("catalog changes are handled above"),
            Inverse::ViewRow => {
                let view = self.views[usize::from(table)].as_mut().expect("the view is stored");
                view.restore(number(), row(4));
            }
            Inverse::ViewInsert => {
                let view = self.views[usize::from(table)].as_mut().expect("the view is stored");
                assert!(view.load(row(0)), "{RESTORABLE}");
            }
        }
    }
}
