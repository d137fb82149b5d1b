//! Batched timestamp searches in the histories of many keys.
//!
//! Each step of a search is likely to miss the cache. Running one step for all keys before starting the next
//! lets the CPU overlap the misses.

use super::{HistoryRows, MemoryHistory};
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
    /// Runs [`HistoryRows::up_to`] for up to [`BATCH_KEYS`] pairs of key and timestamp.
    pub(crate) fn up_to_each(&self, searches: &[(Probe<'_>, i64)]) -> PerSearch<MemoryHistory<'_>> {
        let pages = &self.chunks.pages;
        let width = self.chunks.pages.row_width();
        for (probe, _) in searches.iter() {
            prefetch_entry(&self.heads, probe.tag);
        }

        // Match by hash tag only, because comparing keys would have to wait for the chunk to load from
        // memory.
        let heads = searches.iter().filter_map(|(probe, _)| self.heads.find(probe.tag, |_| true));
        for head in heads {
            pages.prefetch_oldest(head);
        }

        let mut chunks: PerSearch<_> = searches.iter().map(|(probe, _)| self.head(*probe)).collect();
        let times_us: PerSearch<_> = searches.iter().map(|(_, time_us)| *time_us).collect();
        self.seek_chunks(&mut chunks, &times_us);
        self.follow_older_links(&mut chunks, &times_us);

        let mut found: PerSearch<_> =
            chunks.iter().map(|chunk| MemoryHistory::new(pages, *chunk, self.time)).collect();
        let counts =
            partition_points(found.iter().map(|history| history.rows.len() / width), |search, row| {
                self.time.read(&found[search].rows[row * width..]) <= times_us[search]
            });

        for (history, count) in found.iter_mut().zip(counts) {
            history.rows = &history.rows[..count * width];
            // Include the preceding row, which callers read to check for more rows with the same timestamp.
            prefetch_lines(history.rows[count.saturating_sub(2) * width..].as_ptr_range());
        }
        found
    }

    /// Applies [`HistoryRows::seek_chunk`] to each head in `chunks`.
    fn seek_chunks(&self, chunks: &mut [ChunkId], times_us: &[i64]) {
        debug_assert_eq!(chunks.len(), times_us.len(), "each search has one timestamp");

        let directory =
            |(search, head): (usize, &ChunkId)| Some((search, self.directory_for(*head, times_us[search])?));
        let directories: PerSearch<_> = chunks.iter().enumerate().filter_map(directory).collect();
        let counts =
            partition_points(directories.iter().map(|(_, chunk_ids)| chunk_ids.len()), |number, index| {
                let (search, chunk_ids) = directories[number];
                self.oldest_time(chunk_ids[index]) <= times_us[search]
            });

        for ((search, chunk_ids), count) in directories.into_iter().zip(counts) {
            chunks[search] = chunk_ids[count.saturating_sub(1)];
        }
    }

    /// Moves each search back to the last chunk that starts at or before its timestamp, or to the key's
    /// oldest chunk.
    fn follow_older_links(&self, chunks: &mut [ChunkId], times_us: &[i64]) {
        let pages = &self.chunks.pages;
        let mut pending: PerSearch<_> =
            chunks.iter_mut().zip(times_us).filter(|(chunk, _)| **chunk != NO_CHUNK).collect();
        while !pending.is_empty() {
            pending.retain(|(chunk, time_us)| {
                let Chunk { older, rows } = pages.chunk(**chunk);
                let oldest_us = self.time.read(rows);
                if oldest_us < **time_us || older == NO_CHUNK {
                    return false;
                }

                // Even if this chunk starts exactly at the timestamp, the older one may have more matching
                // rows.
                pages.prefetch_oldest(older);
                let is_too_late = oldest_us > **time_us;
                if is_too_late {
                    **chunk = older;
                }
                is_too_late
            });
        }
    }
}

/// Returns, for each search, the first index in `0..len` for which `is_before(search, index)` is false.
///
/// The comparison is branchless, so the CPU can proceed to the next search during a cache miss.
#[inline]
fn partition_points(
    lens: impl Iterator<Item = usize>,
    is_before: impl Fn(usize, usize) -> bool,
) -> PerSearch<usize> {
    let mut ranges: PerSearch<_> = lens.map(|len| (0, len)).collect();
    // Every round halves the range, so the number of rounds is also independent of the comparisons.
    while ranges.iter().any(|(_, len)| *len > 0) {
        for (search, (first, len)) in ranges.iter_mut().enumerate().filter(|(_, (_, len))| *len > 0) {
            let half = *len / 2;
            *first += select_unpredictable(is_before(search, *first + half), *len - half, 0);
            *len = half;
        }
    }

    ranges.into_iter().map(|(first, _)| first).collect()
}
