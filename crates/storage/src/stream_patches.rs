//! The stream rows that were overwritten after they moved to disk. They stay in memory until the next flush.

use crate::{shape::Shape, stream::pad_row};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_schema::row::{RowBuf, RowRef};

/// The estimated memory used by a patch, in addition to its row.
const PATCH_BYTES: usize = 128;

/// A row that replaces another one at the same offset.
#[derive(Debug)]
pub(crate) struct Patch {
    pub(crate) timestamp_us: i64,
    pub(crate) row: RowBuf,
    /// The hash of this row minus that of the replaced one, which keeps digests from reading the disk.
    pub(crate) hash_change: u64,
}

/// Patches by offset, which read snapshots share by copy-on-write.
#[derive(Clone, Debug, Default)]
pub(crate) struct Patches(Option<Arc<BTreeMap<u64, Arc<Patch>>>>);

impl Patches {
    /// Adds a patch on top of any earlier one for this offset.
    pub(crate) fn add(&mut self, offset: u64, mut patch: Patch) {
        if let Some(earlier) = self.get(offset) {
            patch.hash_change = patch.hash_change.wrapping_add(earlier.hash_change);
        }
        Arc::make_mut(self.0.get_or_insert_default()).insert(offset, Arc::new(patch));
    }

    pub(crate) fn get(&self, offset: u64) -> Option<&Patch> {
        Some(self.0.as_ref()?.get(&offset)?)
    }

    /// Iterates over the patches starting at offset `from`.
    pub(crate) fn iter(&self, from: u64) -> impl Iterator<Item = (u64, &Patch)> {
        let patches = self.0.iter().flat_map(move |patches| patches.range(from..));
        patches.map(|(offset, patch)| (*offset, &**patch))
    }

    /// Returns the patches starting at offset `from` that differ from the `flushed` ones, relative to those.
    pub(crate) fn since(&self, flushed: &Patches, from: u64) -> Patches {
        let mut later = Patches::default();
        for (offset, patch) in self.iter(from) {
            let on_disk = flushed.get(offset);
            if on_disk.is_none_or(|on_disk| on_disk.row != patch.row) {
                let flushed_change = on_disk.map_or(0, |on_disk| on_disk.hash_change);
                let hash_change = patch.hash_change.wrapping_sub(flushed_change);
                later.add(offset, Patch { row: patch.row.clone(), hash_change, ..*patch });
            }
        }

        later
    }

    /// Completes the rows, which have `tail_columns` values in their tails, with NULLs for later columns.
    pub(crate) fn padded(&self, shape: &Shape, tail_columns: usize) -> Patches {
        let mut padded = Patches::default();
        for (offset, patch) in self.iter(0) {
            let mut row = RowBuf::default();
            pad_row(shape, patch.row.as_ref(), tail_columns, &mut row);
            padded.add(offset, Patch { row, ..*patch });
        }

        padded
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        let bytes = |row: RowRef<'_>| (PATCH_BYTES + row.fixed.len() + row.tail.len()) as u64;
        self.iter(0).map(|(_, patch)| bytes(patch.row.as_ref())).sum()
    }
}
