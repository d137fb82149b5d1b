//! Write operations. Each one updates the rows, indexes and views, and records undo and effects. A rejected
//! write changes nothing.

use crate::{
    RowId, Store, WriteError,
    effect::Effect,
    shape::ShapeKind,
    stream::hash_change,
    stream_patches::Patch,
    table::Body,
    undo::Inverse,
    view::{View, ViewUpdateError},
};
use tollgate_schema::{
    catalog::TableId,
    row::{RowBuf, RowRef},
};

/// The rows against which an insert checks the unique constraints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyCheck {
    Full,
    /// The caller guarantees that no row on disk conflicts, which saves probing the data files.
    MemoryOnly,
}

impl Store {
    /// Inserts a row into a table.
    ///
    /// # Errors
    ///
    /// Fails if the row violates a constraint or the write guard, a view cannot be updated, or the
    /// table is full.
    ///
    /// # Panics
    ///
    /// Panics if `table` is a stream or view, or if `row` does not match its layout.
    #[inline]
    pub fn insert(&mut self, table: TableId, row: RowRef<'_>) -> Result<(), WriteError> {
        self.insert_with(table, row, KeyCheck::Full)
    }

    #[inline]
    pub(crate) fn insert_with(
        &mut self,
        table: TableId,
        row: RowRef<'_>,
        check: KeyCheck,
    ) -> Result<(), WriteError> {
        self.assert_image(table, row);
        let redacted = self.redacted(table, row);
        let row = redacted.as_ref().map_or(row, RowBuf::as_ref);
        self.guard_row(table, row)?;
        if check == KeyCheck::Full {
            self.check_tiered_key(table, row, None)?;
        }

        let id = self.add(table, row)?;
        if self.is_recording {
            match self.table(table).body {
                Body::History(_) => self.undo.push(Inverse::HistoryRemove, table, &[row.fixed, row.tail]),
                _ => self.undo.push(Inverse::Remove, table, &[&id.to_le_bytes()]),
            }

            Effect::Put { table, row }.push(&mut self.effects);
            self.count_growth(table, None, Some(row));
            self.queue_copy_change(table, None, Some(row));
            self.track_row(table, row, false);
        }

        Ok(())
    }

    /// Replaces a row of a keyed table or a heap.
    pub fn update(&mut self, table: TableId, id: RowId, row: RowRef<'_>) -> Result<(), WriteError> {
        self.assert_image(table, row);
        let redacted = self.redacted(table, row);
        let row = redacted.as_ref().map_or(row, RowBuf::as_ref);
        self.guard_row(table, row)?;
        let old = self.row(table, id).to_buf();
        self.check_tiered_key(table, row, Some(old.as_ref()))?;

        let id = self.move_to_memory(table, id)?;
        self.replace(table, id.0, old.as_ref(), row)?;
        if self.is_recording {
            let id = id.0.to_le_bytes();
            self.undo.push(Inverse::Replace, table, &[&old.fixed, &old.tail, &id]);

            // Replicas find the row by its key, so a changed key is logged as a delete and a put.
            let rows = self.table(table).rows();
            if rows.keying.is_some() && rows.same_key(old.as_ref(), row) {
                Effect::Replace { table, row }.push(&mut self.effects);
            } else {
                self.push_delete(table, old.as_ref());
                Effect::Put { table, row }.push(&mut self.effects);
                self.track_row(table, old.as_ref(), true);
            }

            self.track_row(table, row, false);
            self.count_growth(table, Some(old.as_ref()), Some(row));
            self.queue_copy_change(table, Some(old.as_ref()), Some(row));
            self.track_edit(table);
        }

        Ok(())
    }

    /// Replaces the fixed part of a row in a keyed table or heap, keeping its tail.
    #[inline]
    pub fn update_fixed(&mut self, table: TableId, id: RowId, fixed: &[u8]) -> Result<(), WriteError> {
        self.guard_space()?;
        self.guard_table(table)?;

        let has_separate_cell_key = self.has_separate_cell_key(table);
        let is_journaled = self.is_recording && self.tracks_rows(table);
        let target = &mut self.tables[usize::from(table)];
        if target.is_pinned(id) {
            // A disk row cannot be overwritten. The full update first moves it to memory.
            let tail = target.pinned_row(id).tail.to_vec();
            return self.update(table, id, RowRef { fixed, tail: &tail });
        }

        let Body::Rows(rows) = &mut target.body else { panic!("table {table} is not a keyed table or heap") };
        // Resolving the tail may miss the cache, so skip it unless a key or index could need it.
        let key_is_fixed = self.shapes[usize::from(table)].key_is_fixed;
        let old = if key_is_fixed && !target.is_indexed {
            RowRef { fixed: rows.rows.pages.fixed(id.0), tail: &[] }
        } else {
            rows.rows.pages.row(id.0)
        };
        assert!(
            fixed.len() == old.fixed.len(),
            "fixed part has {} bytes, expected {}",
            fixed.len(),
            old.fixed.len()
        );

        // Overwriting in place is correct only if nothing else depends on the changed values.
        let new = RowRef { fixed, tail: old.tail };
        let needs_full_update = rows.keying.is_none()
            || !target.views.is_empty()
            || self.shapes[usize::from(table)].validator.is_some()
            || !self.pending_validations.is_empty()
            || !self.shapes[usize::from(table)].copies.is_empty()
            || self.shapes[usize::from(table)].has_decisions
            || !rows.same_key(old, new)
            || target.is_indexed && target.indexes.iter().any(|index| !index.same_entry(old, new))
            || has_separate_cell_key
            || is_journaled
            || !key_is_fixed;
        if needs_full_update {
            let tail = rows.rows.pages.row(id.0).tail.to_vec();
            return self.update(table, id, RowRef { fixed, tail: &tail });
        }

        if self.is_recording {
            self.undo.push(Inverse::ReplaceFixed, table, &[old.fixed, &id.0.to_le_bytes()]);
            Effect::PutFixed { table, fixed }.push(&mut self.effects);
        }

        target.overwrite_fixed(id.0, fixed);

        let same_size = Some(RowRef { fixed, tail: &[] });
        self.count_growth(table, same_size, same_size);
        Ok(())
    }

    /// Deletes a row of a keyed table or a heap.
    pub fn delete(&mut self, table: TableId, id: RowId) -> Result<(), WriteError> {
        self.guard_table(table)?;
        let id = self.move_to_memory(table, id)?;
        let old = self.row(table, id).to_buf();
        // Update the views first, because removing a term can make a sum overflow.
        self.change_views(table, old.as_ref(), true)?;

        let target = self.table_mut(table);
        target.rows_mut().remove(id.0);
        target.remove_from_indexes(old.as_ref(), id.0);
        if self.is_recording {
            self.undo.push(Inverse::Insert, table, &[&old.fixed, &old.tail, &id.0.to_le_bytes()]);
            self.push_delete(table, old.as_ref());
            self.count_growth(table, Some(old.as_ref()), None);
            self.queue_copy_change(table, Some(old.as_ref()), None);
            self.track_row(table, old.as_ref(), true);
            self.track_edit(table);
        }

        Ok(())
    }

    /// Deletes one row equal to `row` from a history table or heap, and returns whether one was found. In a
    /// history table, the last equal row is deleted.
    pub fn delete_equal(&mut self, table: TableId, row: RowRef<'_>) -> Result<bool, WriteError> {
        self.assert_image(table, row);
        self.guard_table(table)?;

        match self.table(table).body {
            Body::History(_) => {
                // The delete may be part of an update that moves the row to another chunk.
                self.table_mut(table).history_mut().chunks.pages.layout_version.bump();
                self.delete_from_history(table, row)
            }
            _ => match self.table(table).find_matching(row) {
                Some(id) => self.delete(table, id).map(|()| true),
                None => Ok(false),
            },
        }
    }

    /// Iterates over the history rows with the same key and timestamp as `row`, last first.
    pub(crate) fn rows_at_same_time<'a>(
        &'a self,
        history: TableId,
        row: RowRef<'_>,
    ) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        let disk = self.disk(history).map(|disk| disk.rows_at_same_time(row));
        self.table(history).history().rows_at_same_time(row).chain(disk.into_iter().flatten())
    }

    /// Returns whether a history table has a row equal to `row`. Pins nothing.
    pub(crate) fn contains_equal(&self, history: TableId, row: RowRef<'_>) -> bool {
        self.table(history).history().rows_at_same_time(row).any(|other| other == row)
            || self.disk(history).is_some_and(|disk| disk.locate_equal(row).is_some())
    }

    pub(crate) fn delete_from_history(
        &mut self,
        table: TableId,
        row: RowRef<'_>,
    ) -> Result<bool, WriteError> {
        // Among equal rows, those in memory were inserted last.
        let is_found = self.delete_from_memory(table, row)? || self.delete_from_disk(table, row)?;
        if is_found && self.is_recording {
            Effect::DeleteEqual { table, row }.push(&mut self.effects);
            self.count_growth(table, Some(row), None);
            self.queue_copy_change(table, Some(row), None);
            self.track_row(table, row, true);
            self.track_edit(table);
        }
        Ok(is_found)
    }

    fn delete_from_memory(&mut self, table: TableId, row: RowRef<'_>) -> Result<bool, WriteError> {
        let Some(equals_after) = self.table_mut(table).history_mut().remove_equal(row) else {
            return Ok(false);
        };

        // Views may retract only a row that existed, so the removal comes first and is reverted on failure.
        if let Err(error) = self.change_views(table, row, true) {
            self.table_mut(table).history_mut().insert_before(row, equals_after);
            return Err(error);
        }

        self.table_mut(table).remove_from_indexes(row, 0);
        if self.is_recording {
            let count = (equals_after as u32).to_le_bytes();
            self.undo.push(Inverse::HistoryInsert, table, &[row.fixed, row.tail, &count]);
        }

        Ok(true)
    }

    /// Deletes a group from a view over a stream by its encoded key, and returns whether it existed. The next
    /// matching stream row starts the group from scratch.
    ///
    /// # Panics
    ///
    /// Panics unless the view [has erasable
    /// groups](tollgate_schema::catalog::Catalog::has_erasable_groups).
    pub fn delete_group(&mut self, view: TableId, group: &[u8]) -> bool {
        assert!(self.catalog.has_erasable_groups(view), "view {view} does not support deleting groups");

        let target = self.views[usize::from(view)].as_mut().expect("a view over a stream is stored");
        let Some(stored) = target.remove(group) else { return false };
        if self.is_recording {
            self.undo.push(Inverse::ViewInsert, view, &[&stored.fixed, &stored.tail]);
            Effect::Delete { table: view, key: group }.push(&mut self.effects);
        }

        true
    }

    /// Appends a row to a stream and returns its offset.
    pub fn append(&mut self, stream: TableId, row: RowRef<'_>, timestamp_us: i64) -> Result<u64, WriteError> {
        self.assert_image(stream, row);
        let redacted = self.redacted(stream, row);
        let row = redacted.as_ref().map_or(row, RowBuf::as_ref);
        self.guard_row(stream, row)?;

        let mark = self.undo.end();
        if self.is_recording {
            self.push_view_rows(stream, row);
        }

        if let Err(error) = self.change_views(stream, row, false) {
            self.undo_to(mark);
            return Err(error);
        }
        let Some(offset) = self.table_mut(stream).stream_mut().append(row, timestamp_us) else {
            self.change_views(stream, row, true).expect("a row that was just added can be retracted");
            self.undo_to(mark);
            return Err(WriteError::Full { table: stream });
        };

        if self.is_recording {
            self.undo.push(Inverse::Pop, stream, &[]);
            Effect::Append { table: stream, timestamp_us, row }.push(&mut self.effects);
            self.count_growth(stream, None, Some(row));
        }
        Ok(offset)
    }

    /// Saves the affected rows of views with MIN or MAX to the undo log, because retracting `row` would not
    /// restore them.
    fn push_view_rows(&mut self, stream: TableId, row: RowRef<'_>) {
        for &id in &self.tables[usize::from(stream)].views {
            let view = self.views[usize::from(id)].as_mut().expect("the view is stored");
            if view.needs_undo_row()
                && let Some((row_id, stored)) = view.find_group_of(row)
            {
                self.undo.push(Inverse::ViewRow, id, &[stored.fixed, stored.tail, &row_id.to_le_bytes()]);
            }
        }
    }

    /// Replaces the row of a stream at `offset`, and keeps its timestamp. Views and constraints are ignored.
    /// A value that is NULL must stay so, because a row on disk may lack its column.
    ///
    /// Returns `false` if the stream has no row at that offset.
    pub fn overwrite(&mut self, stream: TableId, offset: u64, row: RowRef<'_>) -> bool {
        self.assert_image(stream, row);
        let found = self.table(stream).stream().read(offset).next().filter(|(found, ..)| *found == offset);
        let Some((timestamp_us, old)) = found.map(|(_, at_us, old)| (at_us, old.row().to_buf())) else {
            return false;
        };

        let hash_change = hash_change(&self.shapes[usize::from(stream)], old.as_ref(), row);
        let patch = Patch { timestamp_us, row: row.to_buf(), hash_change };
        self.table_mut(stream).stream_mut().overwrite(offset, patch);

        if self.is_recording {
            let numbers = [offset, timestamp_us as u64, hash_change.wrapping_neg()].map(u64::to_le_bytes);
            self.undo.push(Inverse::Overwrite, stream, &[&old.fixed, &old.tail, numbers.as_flattened()]);
            Effect::Overwrite { table: stream, offset, row }.push(&mut self.effects);
        }
        true
    }

    /// Discards the rows of a stream before `first_offset`, which is clamped to the stream's bounds.
    pub fn trim_stream(&mut self, stream: TableId, first_offset: u64) {
        let before = self.undo.end();
        let is_recording = self.is_recording;
        let rows = self.table_mut(stream).stream_mut();
        let (old, next) = rows.bounds();
        let first_offset = first_offset.clamp(old, next);
        if first_offset == old {
            return;
        }

        rows.set_first(first_offset);
        if !is_recording {
            // A replayed trim is already committed.
            rows.free_before(first_offset);
            return;
        }

        // A rollback may need the rows again, so `release_to` frees them later.
        self.undo.push(Inverse::Untrim, stream, &[&old.to_le_bytes()]);
        self.trims.push_back((before, stream, first_offset));
        Effect::Trim { table: stream, first_offset }.push(&mut self.effects);
    }

    /// Asserts that `row` matches the table's layout. Without this check, a malformed row would not be
    /// noticed until it is read.
    #[inline]
    fn assert_image(&self, table: TableId, row: RowRef<'_>) {
        let layout = &self.shapes[usize::from(table)].layout;
        let is_image = row.fixed.len() == layout.fixed_width
            && (layout.tail_columns == 0 && row.tail.is_empty()
                || layout.tail_columns > 0 && layout.tail_length(row.tail) == Ok(row.tail.len()));
        assert!(is_image, "row image does not match the layout of table {table}");
    }

    /// Records the effect that deletes `row`.
    fn push_delete(&mut self, table: TableId, row: RowRef<'_>) {
        debug_assert!(self.is_recording, "replay and rollback produce no effects");
        match self.shapes[usize::from(table)].kind {
            ShapeKind::Heap => Effect::DeleteEqual { table, row }.push(&mut self.effects),
            _ => {
                let key = crate::key::of_row(row, &self.shapes[usize::from(table)].key);
                Effect::Delete { table, key: &key }.push(&mut self.effects);
            }
        }
    }

    /// Inserts a row and updates indexes and views. Returns the row ID, or 0 for a history table.
    #[inline]
    pub(crate) fn add(&mut self, table: TableId, row: RowRef<'_>) -> Result<u32, WriteError> {
        let target = &mut self.tables[usize::from(table)];
        let id = target.insert(table, row)?;
        if !target.views.is_empty()
            && let Err(error) = self.change_views(table, row, false)
        {
            match &mut self.table_mut(table).body {
                Body::History(history) => history.remove_last(row),
                _ => self.table_mut(table).rows_mut().remove(id),
            }
            return Err(error);
        }

        // Index updates cannot fail, so they come last and never need to be reverted.
        self.table_mut(table).add_to_indexes(row, id);
        Ok(id)
    }

    /// Replaces a row and updates indexes and views.
    pub(crate) fn replace(
        &mut self,
        table: TableId,
        id: u32,
        old: RowRef<'_>,
        new: RowRef<'_>,
    ) -> Result<(), WriteError> {
        // Both steps that can fail come before the row changes.
        self.table(table).check_replacement(table, new, id)?;
        if !self.table(table).views.is_empty() {
            self.update_views(table, |view| view.replace(old, new), |view| view.replace(new, old))?;
        }

        let target = self.table_mut(table);
        target.rows_mut().replace(id, new);
        target.remove_from_indexes(old, id);
        target.add_to_indexes(new, id);
        Ok(())
    }

    /// Adds a row to all views over the table, or retracts it. On error, no view is changed.
    pub(crate) fn change_views(
        &mut self,
        table: TableId,
        row: RowRef<'_>,
        retract: bool,
    ) -> Result<(), WriteError> {
        self.update_views(table, |view| view.change(row, retract), |view| view.change(row, !retract))
    }

    /// Applies `change` to all views over the table. If one fails, applies `revert` to those already changed.
    fn update_views(
        &mut self,
        table: TableId,
        change: impl Fn(&mut View) -> Result<(), ViewUpdateError>,
        revert: impl Fn(&mut View) -> Result<(), ViewUpdateError>,
    ) -> Result<(), WriteError> {
        let ids = &self.tables[usize::from(table)].views;
        let views = &mut self.views;
        let mut apply = |id: TableId, change: &dyn Fn(&mut View) -> Result<(), ViewUpdateError>| {
            change(views[usize::from(id)].as_mut().expect("the view is stored"))
        };

        for (done, &id) in ids.iter().enumerate() {
            if let Err(error) = apply(id, &change) {
                for &id in &ids[..done] {
                    apply(id, &revert).expect("a change that was just made can be reverted");
                }
                return Err(error.for_view(id));
            }
        }

        Ok(())
    }
}
