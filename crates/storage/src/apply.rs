//! Applying committed effects: a follower's way, and recovery's.

use crate::{
    EffectError, Malformed, RowId, Store,
    effect::{self, Effect},
    prefetch::RowPrefetch,
};
use std::sync::Arc;
use tollgate_schema::{catalog::TableId, ddl, row::RowRef};

/// Effects whose rows are asked for together: a call mostly has two.
const GROUP: usize = 2 * RowPrefetch::KEYS;

impl Store {
    /// Applies effects that are committed. After an error a part of them is applied, and the store is to be
    /// thrown away.
    ///
    /// # Panics
    /// When there are changes that are neither rolled back nor released.
    pub fn apply(&mut self, effects: &[u8]) -> Result<(), EffectError> {
        assert!(self.undo.start() == self.undo.end(), "changes are to be rolled back or released first");
        self.is_recording = false;
        let result = self.apply_all(effects);
        self.is_recording = true;
        result
    }

    fn apply_all(&mut self, effects: &[u8]) -> Result<(), EffectError> {
        let mut group = Vec::with_capacity(GROUP);
        let mut rest = effects;
        while !rest.is_empty() {
            let at = effects.len() - rest.len();
            let malformed = |reason| EffectError::Malformed { at, reason };
            if let Some((timestamp_us, ddl, after)) = effect::split_catalog(rest).map_err(malformed)? {
                // What comes before it is of the catalogue before.
                self.apply_group(&mut group)?;
                let catalog = ddl::parse(ddl).map_err(|_| malformed(Malformed::Catalog))?;
                self.change_catalog(&Arc::new(catalog), timestamp_us)
                    .map_err(|error| EffectError::CatalogChange { at, error })?;
                rest = after;
                continue;
            }
            match effect::split(&self.shapes, rest) {
                Ok((effect, after)) => {
                    group.push((at, effect));
                    rest = after;
                }
                // The first error counts, which may be one of the effects before.
                Err(reason) => return self.apply_group(&mut group).and(Err(malformed(reason))),
            }
            if group.len() == GROUP {
                self.apply_group(&mut group)?;
            }
        }
        self.apply_group(&mut group)
    }

    /// Empties the group: effects, each with where it stands in its block.
    fn apply_group(&mut self, group: &mut Vec<(usize, Effect<'_>)>) -> Result<(), EffectError> {
        // The way to a view's row has three steps, and the others' rows are asked for between them.
        let mut view_groups = Vec::new();
        for (_, effect) in group.iter() {
            if let Effect::Append { table, row, .. } = *effect {
                self.prefetch_groups_of(table, row, &mut view_groups);
            }
        }
        let mut prefetch = RowPrefetch::default();
        for (_, effect) in group.iter() {
            if let Effect::Put { table, row: RowRef { fixed, .. } } | Effect::PutFixed { table, fixed } =
                effect
            {
                prefetch.add_row(self, *table, fixed);
            }
        }
        view_groups.iter().for_each(|ahead| self.prefetch_group_row(*ahead));
        prefetch.run();
        view_groups.iter().for_each(|ahead| self.prefetch_group_strings(*ahead));
        group.drain(..).try_for_each(|(at, effect)| self.apply_one(at, effect))
    }

    #[inline]
    fn apply_one(&mut self, at: usize, effect: Effect<'_>) -> Result<(), EffectError> {
        let missing = |table| EffectError::NoSuchRow { at, table };
        let (table, result) = match effect {
            Effect::Put { table, row } => (table, self.put(table, row)),
            Effect::PutFixed { table, fixed } => {
                let id =
                    self.table(table).rows().find_like(RowRef { fixed, tail: &[] }).ok_or(missing(table))?;
                (table, self.update_fixed(table, RowId(id), fixed))
            }
            Effect::Delete { table, key } if self.catalog.table(table).is_view() => {
                let is_deleted = self.catalog.has_deletable_groups(table) && self.delete_group(table, key);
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
            Effect::Trim { table, first_offset } => {
                let (first, next) = self.stream_bounds(table);
                if !(first..=next).contains(&first_offset) {
                    return Err(EffectError::Trim { at, table, first_offset });
                }
                self.trim_stream(table, first_offset);
                (table, Ok(()))
            }
        };
        result.map_err(|error| EffectError::Refused { at, table, error })
    }

    #[inline]
    fn put(&mut self, table: TableId, row: RowRef<'_>) -> Result<(), crate::WriteError> {
        let of = self.table(table);
        if let crate::table::Body::Rows(rows) = &of.body
            && rows.keying.is_some()
            && let Some(id) = rows.find_like(row)
        {
            return self.update(table, RowId(id), row);
        }
        self.insert(table, row)
    }
}
