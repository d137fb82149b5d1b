//! Searches for a time in the histories of many keys at once. Each step of a search waits for memory, so it
//! is taken for all keys before the next: the processor then waits for many addresses in the time of one.
//! Never knows why the rows are wanted.

use super::{History, HistoryRows};
use crate::{
    chunks::{Chunk, ChunkId, NO_CHUNK},
    cpu_cache::{BATCH_KEYS, prefetch_entry, prefetch_lines},
    keying::Probe,
};
use arrayvec::ArrayVec;
use std::hint::select_unpredictable;

/// One value for each search in a batch.
type PerSearch<T> = ArrayVec<T, BATCH_KEYS>;

impl HistoryRows {
    /// [`HistoryRows::up_to`] for up to [`BATCH_KEYS`] keys and times.
    pub(crate) fn up_to_each(&self, wanted: &[(Probe<'_>, i64)]) -> PerSearch<History<'_>> {
        let (pages, width) = (&self.chunks.pages, self.chunks.pages.row_width());
        wanted.iter().for_each(|(probe, _)| prefetch_entry(&self.heads, probe.tag));
        // To compare keys would wait for the chunk.
        let heads = wanted.iter().filter_map(|(probe, _)| self.heads.find(probe.tag, |_| true));
        heads.for_each(|head| pages.prefetch_oldest(head));
        let mut chunks: PerSearch<_> = wanted.iter().map(|(probe, _)| self.head(*probe)).collect();
        let times_us: PerSearch<_> = wanted.iter().map(|(_, time_us)| *time_us).collect();
        self.take_shortcuts(&mut chunks, &times_us);
        self.go_back(&mut chunks, &times_us);

        let mut found: PerSearch<_> =
            chunks.iter().map(|chunk| History::new(pages, *chunk, self.time)).collect();
        let counts =
            partition_points(found.iter().map(|history| history.rows.len() / width), |search, row| {
                self.time.of(&found[search].rows[row * width..]) <= times_us[search]
            });
        for (history, count) in found.iter_mut().zip(counts) {
            history.rows = &history.rows[..count * width];
            // The row before tells whether there are more of that time.
            prefetch_lines(history.rows[count.saturating_sub(2) * width..].as_ptr_range());
        }
        found
    }

    /// As [`HistoryRows::shortcut`], from each head.
    fn take_shortcuts(&self, chunks: &mut [ChunkId], times_us: &[i64]) {
        let directory =
            |(search, head): (usize, &ChunkId)| Some((search, self.directory_for(*head, times_us[search])?));
        let directories: PerSearch<_> = chunks.iter().enumerate().filter_map(directory).collect();
        let counts = partition_points(directories.iter().map(|(_, listed)| listed.len()), |number, place| {
            let (search, listed) = directories[number];
            self.oldest_time(listed[place]) <= times_us[search]
        });
        for ((search, listed), count) in directories.into_iter().zip(counts) {
            chunks[search] = listed[count.saturating_sub(1)];
        }
    }

    /// Goes from each chunk to the last one that begins no later than its time, or else to the key's first.
    fn go_back(&self, chunks: &mut [ChunkId], times_us: &[i64]) {
        let pages = &self.chunks.pages;
        let mut open: PerSearch<_> =
            chunks.iter_mut().zip(times_us).filter(|(chunk, _)| **chunk != NO_CHUNK).collect();
        while !open.is_empty() {
            open.retain(|(chunk, time_us)| {
                let Chunk { older, rows } = pages.chunk(**chunk);
                let oldest_us = self.time.of(rows);
                if oldest_us < **time_us || older == NO_CHUNK {
                    return false;
                }
                // Even if this chunk begins with that time, the one before may have more rows of it.
                pages.prefetch_oldest(older);
                if oldest_us > **time_us {
                    **chunk = older;
                }
                **chunk == older
            });
        }
    }
}

/// For each search, the first of `0..len` for which `is_before(search, place)` says no. No branch depends on
/// what it says, so the processor goes on to the next search while it waits.
#[inline]
fn partition_points(
    lens: impl Iterator<Item = usize>,
    is_before: impl Fn(usize, usize) -> bool,
) -> PerSearch<usize> {
    let mut ranges: PerSearch<_> = lens.map(|len| (0, len)).collect();
    // Each round halves what is left, so that the number of rounds does not depend on the answers either.
    while ranges.iter().any(|(_, len)| *len > 0) {
        for (search, (first, len)) in ranges.iter_mut().enumerate().filter(|(_, (_, len))| *len > 0) {
            let half = *len / 2;
            *first += select_unpredictable(is_before(search, *first + half), *len - half, 0);
            *len = half;
        }
    }
    ranges.into_iter().map(|(first, _)| first).collect()
}
