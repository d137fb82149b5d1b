//! Replay of committed effects, used by followers and during recovery.

use crate::{
    EffectError, Malformed, Store,
    effect::{self, Effect},
    parse_shared_catalog,
    prefetch::RowPrefetch,
};
use tollgate_schema::row::RowRef;

/// Number of effects whose rows are prefetched together. A typical call produces two effects.
const BATCH_EFFECTS: usize = 2 * RowPrefetch::KEYS;

impl Store {
    /// Applies a block of committed effects.
    ///
    /// # Errors
    ///
    /// Fails if an effect is malformed or inconsistent with the stored rows. The block is then partially
    /// applied, and the store must be discarded.
    ///
    /// # Panics
    ///
    /// Panics if there are changes that have been neither rolled back nor released. Unwinds with a
    /// [`DiskError`](crate::tier::DiskError) if a disk read fails, after which the store must be discarded.
    pub fn apply(&mut self, effects: &[u8]) -> Result<(), EffectError> {
        assert!(
            self.undo.start() == self.undo.end(),
            "pending changes must be rolled back or released before applying effects"
        );

        // Only the leader that prepares a catalog change validates writes for it.
        self.pending_validations.clear();

        // A follower shares nothing, because its partitions apply the log independently.
        self.unshare();

        // The effects are already committed, so applying them records neither undo entries nor new effects.
        self.is_recording = false;
        let result = self.apply_all(effects);
        self.is_recording = true;
        self.release_pins();
        result
    }

    fn apply_all(&mut self, effects: &[u8]) -> Result<(), EffectError> {
        let mut batch = Vec::with_capacity(BATCH_EFFECTS);
        let mut rest = effects;
        while !rest.is_empty() {
            let offset = effects.len() - rest.len();
            let malformed = |reason| EffectError::Malformed { offset, reason };
            if let Some((timestamp_us, ddl, after)) = effect::split_catalog(rest).map_err(malformed)? {
                // The preceding effects were encoded with the old catalog.
                self.apply_batch(&mut batch)?;
                let catalog = parse_shared_catalog(ddl).map_err(|_| malformed(Malformed::Catalog))?;
                self.change_catalog(&catalog, timestamp_us)
                    .map_err(|error| EffectError::CatalogChange { offset, error })?;
                rest = after;
                continue;
            }

            match effect::split(&self.shapes, rest) {
                Ok((effect, after)) => {
                    batch.push((offset, effect));
                    rest = after;
                }
                // Report the first error, which may come from an effect that is still in the batch.
                Err(reason) => {
                    self.apply_batch(&mut batch)?;
                    return Err(malformed(reason));
                }
            }

            if batch.len() == BATCH_EFFECTS {
                self.apply_batch(&mut batch)?;
            }
        }

        self.apply_batch(&mut batch)
    }

    /// Applies and drains a batch of effects, each paired with its byte offset in the block.
    fn apply_batch(&mut self, batch: &mut Vec<(usize, Effect<'_>)>) -> Result<(), EffectError> {
        // Prefetching a view row takes three dependent steps. Table rows are prefetched in between.
        let mut view_groups = Vec::new();
        for (_, effect) in batch.iter() {
            if let Effect::Append { table, row, .. } = *effect {
                self.prefetch_groups_of(table, row, &mut view_groups);
            }
        }

        let mut prefetch = RowPrefetch::default();
        for (_, effect) in batch.iter() {
            if let Effect::Put { table, row: RowRef { fixed, .. } }
            | Effect::Replace { table, row: RowRef { fixed, .. } }
            | Effect::PutFixed { table, fixed } = effect
            {
                prefetch.add_row(self, *table, fixed);
            }
        }

        for view_group in view_groups.iter() {
            self.prefetch_group_row(*view_group);
        }

        prefetch.run();
        for view_group in view_groups.iter() {
            self.prefetch_group_strings(*view_group);
        }

        for (offset, effect) in batch.drain(..) {
            self.apply_one(offset, effect)?;
        }
        Ok(())
    }

    #[inline]
    fn apply_one(&mut self, offset: usize, effect: Effect<'_>) -> Result<(), EffectError> {
        let missing = |table| EffectError::NoSuchRow { offset, table };
        let (table, result) = match effect {
            Effect::Put { table, row } => (table, self.insert(table, row)),
            Effect::Replace { table, row } => {
                let id = self.table(table).find_matching(row).ok_or(missing(table))?;
                (table, self.update(table, id, row))
            }
            Effect::PutFixed { table, fixed } => {
                let id =
                    self.table(table).find_matching(RowRef { fixed, tail: &[] }).ok_or(missing(table))?;
                (table, self.update_fixed(table, id, fixed))
            }
            Effect::Delete { table, key } if self.catalog.table(table).is_view() => {
                let is_deleted = self.catalog.has_erasable_groups(table) && self.delete_group(table, key);
                return if is_deleted { Ok(()) } else { Err(missing(table)) };
            }
            Effect::Delete { table, key } => {
                let id = self.find(table, key).ok_or(missing(table))?;
                (table, self.delete(table, id))
            }
            Effect::DeleteEqual { table, row } => match self.delete_equal(table, row) {
                Ok(false) => return Err(missing(table)),
                result => (table, result.map(drop)),
            },
            Effect::Append { table, timestamp_us, row } => {
                (table, self.append(table, row, timestamp_us).map(drop))
            }
            Effect::Overwrite { table, offset, row } => {
                return if self.overwrite(table, offset, row) { Ok(()) } else { Err(missing(table)) };
            }
            Effect::Expire { table, cutoff } => (table, self.replay_cutoff(table, cutoff)),
            Effect::Trim { table, first_offset } => {
                let (first, next) = self.stream_bounds(table);
                if !(first..=next).contains(&first_offset) {
                    return Err(EffectError::Trim { offset, table, first_offset });
                }

                self.trim_stream(table, first_offset);
                (table, Ok(()))
            }
        };

        result.map_err(|error| EffectError::Rejected { offset, table, error })
    }
}
