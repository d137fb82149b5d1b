//! Sorted runs, and the visible parts of the table files that they consist of.

use crate::{distribution::Span, table::Table};
use std::{iter::Sum, ops::Range, sync::Arc};
use tollgate_storage::tier::time_of_key;

/// The [`Run::layer`] of the runs that belong to time windows.
pub(crate) const SETTLED: u64 = 0;

/// The entries of a table file that belong to a tree.
#[derive(Clone)]
pub(crate) struct Part {
    pub(crate) table: Arc<Table>,
    /// The times that have not expired.
    pub(crate) times: Span,
    /// The key below which an unfinished merge has moved the entries to other files.
    pub(crate) from: Option<Arc<[u8]>>,
}

impl Part {
    pub(crate) fn whole(table: Arc<Table>) -> Part {
        Part { times: table.footer.times, table, from: None }
    }

    /// Returns a lower bound of the keys.
    pub(crate) fn first_key(&self) -> &[u8] {
        self.from.as_deref().unwrap_or(&self.table.footer.first_key)
    }

    pub(crate) fn last_key(&self) -> &[u8] {
        &self.table.footer.last_key
    }

    pub(crate) fn has_expired_entries(&self) -> bool {
        self.times != self.table.footer.times
    }

    /// Returns a sample of the unexpired times, each with the uncompressed bytes that it represents.
    pub(crate) fn samples(&self) -> impl ExactSizeIterator<Item = (i64, u64)> {
        let footer = &self.table.footer;
        let bytes = footer.raw_bytes / footer.quantiles.len() as u64;
        let expired = footer.quantiles.partition_point(|&time| time < self.times.first);
        footer.quantiles[expired..].iter().map(move |&time| (time, bytes))
    }

    fn size(&self) -> Size {
        let footer = &self.table.footer;
        let unexpired = |total: u64| total * self.samples().len() as u64 / footer.quantiles.len() as u64;
        Size {
            entries: unexpired(footer.entries),
            tombstones: unexpired(footer.tombstones),
            file_bytes: unexpired(self.table.file.entry.bytes),
            bytes: unexpired(footer.raw_bytes),
            expired_bytes: footer.raw_bytes - unexpired(footer.raw_bytes),
        }
    }
}

/// An estimated size. Only `expired_bytes` counts expired entries, and only `file_bytes` is compressed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Size {
    pub(crate) entries: u64,
    pub(crate) tombstones: u64,
    pub(crate) file_bytes: u64,
    pub(crate) bytes: u64,
    pub(crate) expired_bytes: u64,
}

impl Sum for Size {
    fn sum<I: Iterator<Item = Size>>(sizes: I) -> Size {
        sizes.fold(Size::default(), |sum, size| Size {
            entries: sum.entries + size.entries,
            tombstones: sum.tombstones + size.tombstones,
            file_bytes: sum.file_bytes + size.file_bytes,
            bytes: sum.bytes + size.bytes,
            expired_bytes: sum.expired_bytes + size.expired_bytes,
        })
    }
}

/// The role of a run in its tree's unfinished merge.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Idle,
    Input,
    Output { piece: usize },
}

/// A nonempty sequence of files with ascending, disjoint key ranges.
#[derive(Clone)]
pub(crate) struct Run {
    pub(crate) parts: Arc<[Part]>,
    /// The generation of the oldest write in the run, or [`SETTLED`].
    pub(crate) layer: u64,
    pub(crate) role: Role,
    pub(crate) times: Span,
    pub(crate) size: Size,
}

impl Run {
    /// Returns `None` if there are no parts.
    pub(crate) fn new(layer: u64, role: Role, parts: impl IntoIterator<Item = Part>) -> Option<Run> {
        let parts: Arc<[Part]> = parts.into_iter().collect();
        assert!(
            parts.is_sorted_by(|left, right| left.last_key() < right.first_key()),
            "the files of a run overlap"
        );

        let times = parts.iter().map(|part| part.times).reduce(Span::union)?;
        Some(Run { layer, role, times, size: parts.iter().map(Part::size).sum(), parts })
    }

    /// Returns the entries whose time is at least `cutoff`.
    pub(crate) fn since(&self, cutoff: i64) -> Option<Run> {
        if cutoff <= self.times.first {
            return Some(self.clone());
        }

        let retained = Span { first: cutoff, last: i64::MAX };
        let parts = self.parts.iter().filter(|part| part.times.overlaps(retained));
        let parts = parts.map(|part| Part { times: part.times.intersection(retained), ..part.clone() });
        Run::new(self.layer, self.role, parts)
    }

    /// Returns the entries whose key is at least `key`.
    pub(crate) fn starting_at(&self, key: &[u8]) -> Option<Run> {
        let mut parts = self.parts[self.select(key, None)].to_vec();
        if parts.first()?.first_key() < key {
            parts[0].from = Some(key.into());
        }
        Run::new(self.layer, self.role, parts)
    }

    /// Returns the positions of the parts that overlap a key range.
    pub(crate) fn select(&self, from: &[u8], to: Option<&[u8]>) -> Range<usize> {
        let start = self.parts.partition_point(|part| part.last_key() < from);
        start..start + self.parts[start..].partition_point(|part| to.is_none_or(|to| part.first_key() < to))
    }

    /// Returns the parts whose key range includes keys that start with `prefix`.
    pub(crate) fn covering(&self, prefix: &[u8]) -> impl Iterator<Item = &Part> {
        let start = self.parts.partition_point(|part| part.last_key() < prefix);
        self.parts[start..]
            .iter()
            .take_while(move |part| part.first_key() < prefix || part.first_key().starts_with(prefix))
    }
}

/// Returns whether a tombstone for `key` could hide an entry in `runs`.
pub(crate) fn may_hold(runs: &[Run], key: &[u8]) -> bool {
    let time = Span::at(time_of_key(key));
    runs.iter().any(|run| run.times.overlaps(time) && run.covering(key).next().is_some())
}
