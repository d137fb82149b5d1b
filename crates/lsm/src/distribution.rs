//! Estimates of how bytes are distributed over time, and the times at which to divide them among files.
//!
//! The unit of time varies between trees, so all rules are relative. A *cut* is the first time of a piece.

use crate::block::raw_bytes;
use std::ops::RangeInclusive;
use tollgate_storage::tier::{Change, NEVER, time_of_key};

/// Number of times that describe a file.
const QUANTILES: usize = 32;
const SAMPLES_MAX: usize = 512;

/// An inclusive range of times. The default is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) first: i64,
    pub(crate) last: i64,
}

impl Default for Span {
    fn default() -> Span {
        Span { first: i64::MAX, last: i64::MIN }
    }
}

impl From<&RangeInclusive<i64>> for Span {
    fn from(range: &RangeInclusive<i64>) -> Span {
        Span { first: *range.start(), last: *range.end() }
    }
}

impl Span {
    pub(crate) fn at(time: i64) -> Span {
        Span { first: time, last: time }
    }

    pub(crate) fn union(self, other: Span) -> Span {
        Span { first: self.first.min(other.first), last: self.last.max(other.last) }
    }

    pub(crate) fn intersection(self, other: Span) -> Span {
        Span { first: self.first.max(other.first), last: self.last.min(other.last) }
    }

    pub(crate) fn overlaps(self, other: Span) -> bool {
        self.first.max(other.first) <= self.last.min(other.last)
    }

    pub(crate) fn width(self) -> u64 {
        self.last.abs_diff(self.first)
    }

    pub(crate) fn is_divided_by(self, cut: i64) -> bool {
        self.first < cut && cut <= self.last
    }

    /// Returns the cuts that separate this range from all other times.
    pub(crate) fn edges(self) -> [i64; 2] {
        [self.first, self.last.saturating_add(1)]
    }
}

/// A bounded sample of the times of entries, weighted by their size.
#[derive(Default)]
pub(crate) struct Sampler {
    times: Vec<i64>,
    bytes: u64,
    /// The position of the next byte to sample.
    next: u64,
    /// The number of times that the sampling rate was halved.
    halvings: u32,
    random: u64,
}

impl Sampler {
    #[inline]
    pub(crate) fn add(&mut self, entry: Change<'_>) {
        self.bytes += raw_bytes(entry) as u64;
        while self.next < self.bytes {
            self.times.push(time_of_key(entry.key));
            if self.times.len() == SAMPLES_MAX {
                self.times = self.times.iter().copied().step_by(2).collect();
                self.halvings += 1;
            }

            // A fixed stride could always hit the same event of each entity.
            self.random = self.random.wrapping_mul(0xd134_2543_de82_ef95).wrapping_add(1);
            self.next += (32 + (self.random >> 58)) << self.halvings;
        }
    }

    /// Returns ascending times, each of which represents an equal share of the bytes.
    pub(crate) fn quantiles(&mut self) -> Vec<i64> {
        self.times.sort_unstable();
        let count = self.times.len().min(QUANTILES);
        (0..count).map(|index| self.times[(2 * index + 1) * self.times.len() / (2 * count)]).collect()
    }

    pub(crate) fn into_distribution(self) -> Distribution {
        Distribution::new(self.times.iter().map(|&time| (time, self.bytes / self.times.len() as u64)))
    }
}

/// Ascending times, each with the uncompressed bytes that it represents.
pub(crate) struct Distribution(Vec<(i64, u64)>);

impl Distribution {
    pub(crate) fn new(samples: impl Iterator<Item = (i64, u64)>) -> Distribution {
        let mut samples: Vec<_> = samples.collect();
        samples.sort_unstable();
        Distribution(samples)
    }

    /// Returns up to four ascending cuts that separate the bulk of the entries from late ones, from outliers
    /// and at a dominant gap. Returns none if there are fewer than `bytes_min`.
    pub(crate) fn outlier_cuts(&self, bytes_min: u64) -> Vec<i64> {
        if total(&self.0) < bytes_min {
            return Vec::new();
        }

        let finite = &self.0[..self.0.partition_point(|&(time, _)| time < NEVER)];
        let Some(bulk) = densest(finite, total(finite) / 3 * 2) else { return vec![NEVER] };
        let times = span(bulk);
        let fences = Span {
            first: times.first.saturating_sub_unsigned(times.width()),
            last: times.last.saturating_add_unsigned(times.width()),
        };

        let [lower, upper] = fences.edges();
        let gap = bulk.windows(2).map(span).find(|gap| gap.width() > times.width() / 2);
        let middle = gap.map(|gap| gap.last.saturating_sub_unsigned(gap.width() / 2));
        [Some(lower), middle, Some(upper), Some(NEVER)].into_iter().flatten().collect()
    }

    /// Returns the cuts for equal pieces of one to two times `piece_bytes`, as far as times differ.
    pub(crate) fn even_cuts(&self, piece_bytes: u64) -> Vec<i64> {
        let total_bytes = total(&self.0);
        let target = total_bytes.div_ceil((total_bytes / piece_bytes).max(1));
        let mut cuts = Vec::new();
        let mut filled = 0;

        for equal in self.0.chunk_by(|left, right| left.0 == right.0) {
            let bytes = total(equal);
            if bytes >= piece_bytes {
                cuts.extend(span(equal).edges());
                filled = 0;
                continue;
            }

            if filled >= target {
                cuts.push(equal[0].0);
                filled -= target;
            }
            filled += bytes;
        }
        cuts
    }
}

fn total(samples: &[(i64, u64)]) -> u64 {
    samples.iter().map(|&(_, bytes)| bytes).sum()
}

fn span(samples: &[(i64, u64)]) -> Span {
    Span { first: samples[0].0, last: samples[samples.len() - 1].0 }
}

/// Returns the consecutive samples that have more than `bytes` in the shortest time.
fn densest(samples: &[(i64, u64)], bytes: u64) -> Option<&[(i64, u64)]> {
    let mut end = 0;
    let mut sum = 0;
    let candidates = (0..samples.len()).map_while(|start| {
        while sum <= bytes {
            sum += samples.get(end)?.1;
            end += 1;
        }
        sum -= samples[start].1;
        Some(&samples[start..end])
    });
    candidates.min_by_key(|candidate| span(candidate).width())
}
