//! Blocked Bloom filters on key prefixes, and the choice of those that stay in memory.
//!
//! All bits of a prefix are in one 64-byte line, which has its own checksum. A probe therefore costs one CPU
//! cache miss if the filter is in memory, and one small read if it is not. Reads never evict a filter.

use crate::{Engine, encoding::checksum, table::Table};
use std::{
    cmp::Reverse,
    io,
    ops::Range,
    sync::{Weak, atomic::Ordering::Relaxed},
};

pub(crate) const LINE_BYTES: usize = 64;
/// Size of a line without its checksum.
const BITMAP_BYTES: usize = LINE_BYTES - 4;
/// A lookup probes dozens of filters, so each needs a false positive rate below 0.1%.
const PREFIXES_PER_LINE: usize = 28;
const BITS_PER_PREFIX: usize = 10;
/// Recent probes of one filter that show that the node serves lookups, unlike a follower or an idle node.
const SERVING_PROBES_MIN: u64 = 1000;

/// A part of a filter that fills one CPU cache line.
#[derive(Clone, Copy)]
#[repr(align(64))]
pub(crate) struct Line(pub(crate) [u8; LINE_BYTES]);

pub(crate) fn hash(prefix: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(prefix)
}

fn line_of(hash: u64, lines: usize) -> usize {
    (((hash >> 32) * lines as u64) >> 32) as usize
}

fn set_bits(mut hash: u64, line: &mut Line) {
    for _ in 0..BITS_PER_PREFIX {
        hash = hash.wrapping_mul(0xd134_2543_de82_ef95);
        let bit = line_of(hash, 8 * BITMAP_BYTES);
        line.0[bit / 8] |= 1 << (bit % 8);
    }
}

/// Builds the filter that starts at `offset` in a file.
pub(crate) fn build(hashes: &[u64], file_id: u64, offset: u64) -> Box<[Line]> {
    let count = hashes.len().div_ceil(PREFIXES_PER_LINE);
    let mut lines = vec![Line([0; LINE_BYTES]); count];
    for &hash in hashes {
        set_bits(hash, &mut lines[line_of(hash, count)]);
    }

    for (line, offset) in lines.iter_mut().zip((offset..).step_by(LINE_BYTES)) {
        let (bitmap, crc) = line.0.split_at_mut(BITMAP_BYTES);
        crc.copy_from_slice(&checksum(file_id, offset, bitmap));
    }
    lines.into()
}

/// A prefix that is hashed once for all filters.
pub(crate) struct Probe {
    hash: u64,
    mask: Line,
}

impl Probe {
    pub(crate) fn new(prefix: &[u8]) -> Probe {
        let mut probe = Probe { hash: hash(prefix), mask: Line([0; LINE_BYTES]) };
        set_bits(probe.hash, &mut probe.mask);
        probe
    }

    fn matches(&self, line: &Line) -> bool {
        let mut words = self.mask.0.as_chunks().0.iter().zip(line.0.as_chunks().0);
        words.all(|(mask, bits)| u128::from_ne_bytes(*mask) & !u128::from_ne_bytes(*bits) == 0)
    }
}

impl Table {
    /// Returns whether the file may have the prefix, or `None` if the filter is not in memory.
    pub(crate) fn probe_cached(&self, probe: &Probe) -> Option<bool> {
        // The count is an estimate, so it does not need an atomic increment.
        self.probes.store(self.probes.load(Relaxed) + 1, Relaxed);
        if self.footer.filter_lines == 0 {
            return Some(true);
        }
        self.filter.read().as_ref().map(|lines| probe.matches(&lines[line_of(probe.hash, lines.len())]))
    }

    /// Returns whether the file may have the prefix. An unreadable line rules nothing out.
    pub(crate) fn probe(&self, probe: &Probe) -> bool {
        if let Some(matches) = self.probe_cached(probe) {
            return matches;
        }

        if self.engine.filter_bytes() + self.filter_bytes() <= self.engine.filter_capacity.load(Relaxed) / 2
            && !self.file.is_corrupt.load(Relaxed)
        {
            self.load_filter();
        }
        let line = line_of(probe.hash, self.footer.filter_lines);
        self.read_lines(line..line + 1).ok().is_none_or(|lines| probe.matches(&lines[0]))
    }

    fn read_lines(&self, lines: Range<usize>) -> io::Result<Box<[Line]>> {
        let start = self.footer.filter_offset + (lines.start * LINE_BYTES) as u64;
        self.file.read(&self.engine, start, lines.len() * LINE_BYTES, |bytes| {
            let lines = bytes.as_chunks::<LINE_BYTES>().0.iter().zip((start..).step_by(LINE_BYTES));
            lines.map(|(line, offset)| self.file.verified(offset, line).map(|_| Line(*line))).collect()
        })
    }

    /// Tries to cache the filter. The read records any failure, and lookups do not depend on the cached copy.
    fn load_filter(&self) {
        let is_missing = self.filter.read().is_none();
        if is_missing && let Ok(lines) = self.read_lines(0..self.footer.filter_lines) {
            self.cache_filter(lines);
        }
    }

    fn filter_bytes(&self) -> u64 {
        (self.footer.filter_lines * LINE_BYTES) as u64
    }

    /// Keeps the filter in memory if it fits.
    pub(crate) fn cache_filter(&self, lines: Box<[Line]>) {
        let capacity = self.engine.filter_capacity.load(Relaxed);
        let reserve = |used: u64| Some(used + self.filter_bytes()).filter(|&used| used <= capacity);
        let mut filter = self.filter.write();
        if filter.is_none() && self.engine.filter_bytes.try_update(Relaxed, Relaxed, reserve).is_ok() {
            *filter = Some(lines);
        }
    }

    pub(crate) fn evict_filter(&self) {
        if self.filter.write().take().is_some() {
            self.engine.filter_bytes.fetch_sub(self.filter_bytes(), Relaxed);
        }
    }
}

impl Engine {
    /// Returns the memory that Bloom filters use.
    pub fn filter_bytes(&self) -> u64 {
        self.filter_bytes.load(Relaxed)
    }

    /// Limits the memory of Bloom filters. The next [`Engine::balance_filters`] evicts any excess.
    pub fn set_filter_capacity(&self, bytes: u64) {
        self.filter_capacity.store(bytes, Relaxed);
    }

    /// Gives the memory to the filters that recently had the most probes per byte. Call it every few seconds.
    pub fn balance_filters(&self) {
        let mut registered = self.tables.lock();
        registered.retain(|table| table.strong_count() > 0);
        let tables: Vec<_> = registered.iter().filter_map(Weak::upgrade).collect();
        drop(registered);

        let is_serving = tables.iter().any(|table| table.probes.load(Relaxed) >= SERVING_PROBES_MIN);
        let mut ranked = Vec::new();
        for table in tables.iter().filter(|table| table.filter_bytes() > 0) {
            let probes = table.probes.load(Relaxed);
            if probes == 0 && is_serving {
                // The workload has never used this filter, so recent rows make better use of its memory.
                table.evict_filter();
            }

            // The count decays, but never returns to zero.
            table.probes.store(probes - probes / 4, Relaxed);

            // Cached filters have an advantage, so that similar ones do not keep displacing each other.
            let weight = if table.filter.read().is_some() { 4 * probes + 1 } else { probes };
            if weight > 0 {
                ranked.push(((u128::from(weight) << 32) / u128::from(table.filter_bytes()), table));
            }
        }
        ranked.sort_by_key(|&(benefit, _)| Reverse(benefit));

        // The remaining eighth is for the files that are written before the next call.
        let mut budget = self.filter_capacity.load(Relaxed) / 8 * 7;
        let mut chosen = Vec::new();
        for (_, table) in ranked {
            if table.filter_bytes() <= budget {
                budget -= table.filter_bytes();
                chosen.push(table);
            } else {
                table.evict_filter();
            }
        }

        for table in chosen {
            table.load_filter();
        }
    }
}
