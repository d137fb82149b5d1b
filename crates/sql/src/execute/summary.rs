//! Pre-aggregation inside a full scan, as planned in a `Summary`.
//!
//! Each page is processed column by column in tight loops. Only the first row of each group is decoded into
//! `Datum`s.

use super::{Cache, Context, Flow, columns::read_column, try_flow};
use crate::{
    error::Result,
    plan::{AggregateKind, Period, Subtotal, Summary, SummaryKey},
};
use rustc_hash::FxHashMap;
use tollgate_schema::row::{self, RowRef};
use tollgate_storage::prefetch_line;

/// Number of groups that triggers a flush. This bounds memory to a few megabytes and keeps the hash table in
/// the CPU cache.
const GROUPS_MAX: usize = if cfg!(test) { 5 } else { 1 << 17 };

/// Total size of the groups' first rows that triggers a flush.
const FIRST_ROW_BYTES_MAX: usize = 16 << 20;

/// Total number of partial aggregates that triggers a flush.
const PARTIALS_MAX: usize = 1 << 19;

/// Number of groups above which partial aggregates no longer fit in the CPU cache and are prefetched.
const PREFETCH_THRESHOLD: usize = 1 << 12;

/// The value of a `Subtotal` for one group. It is aligned so that it never straddles a cache line.
#[derive(Clone, Copy, Default)]
#[repr(align(32))]
pub(super) struct PartialAggregate {
    /// Number of non-NULL values.
    pub(super) count: i64,
    /// Sum, minimum or maximum of the values.
    pub(super) number: i128,
}

/// An open-addressing hash table from key to group number. Unlike a standard map, it allows prefetching the
/// buckets for a whole page of rows.
struct GroupIndex {
    /// Pairs of key and group number, with `FREE` marking an empty bucket. The length is a power of two, and
    /// the load factor is at most 50%.
    buckets: Vec<(u64, u32)>,
}

const FREE: u32 = u32::MAX;

impl GroupIndex {
    /// Returns the first bucket to probe, using Fibonacci hashing.
    #[inline]
    fn home_bucket(&self, key: u64) -> usize {
        (key.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (self.buckets.len().leading_zeros() + 1)) as usize
    }

    /// Returns the entry for the key's group number, which is `FREE` if the key is new.
    #[inline]
    fn number(&mut self, key: u64) -> &mut u32 {
        let mut bucket = self.home_bucket(key);
        while self.buckets[bucket].0 != key && self.buckets[bucket].1 != FREE {
            bucket = (bucket + 1) & (self.buckets.len() - 1);
        }

        self.buckets[bucket].0 = key;
        &mut self.buckets[bucket].1
    }

    fn reserve(&mut self, keys: usize) {
        if 2 * keys >= self.buckets.len() {
            let larger = vec![(0, FREE); (2 * keys + 2).next_power_of_two()];
            for (key, number) in std::mem::replace(&mut self.buckets, larger) {
                if number != FREE {
                    *self.number(key) = number;
                }
            }
        }
    }
}

/// The groups accumulated since the last flush. Rows are copied so that their pages can be released.
pub(super) struct PartialGroups<'p> {
    summary: &'p Summary,
    /// Group numbers by key. A key packs all grouping columns into 64 bits.
    index: GroupIndex,
    /// Dictionary codes that represent strings in keys. Code 0 is NULL.
    strings: FxHashMap<Box<[u8]>, u32>,
    /// Lengths of the fixed part and the tail of each group's first row. The rows themselves are concatenated
    /// in `first_row_bytes`.
    first_row_lengths: Vec<(u32, u32)>,
    first_row_bytes: Vec<u8>,
    /// Partial aggregates, indexed by subtotal and then by group.
    partials: Vec<Vec<PartialAggregate>>,
    /// `column`, `keys` and `row_groups` are scratch buffers with one entry per row of the current page.
    column: Vec<i64>,
    keys: Vec<u64>,
    row_groups: Vec<u32>,
}

impl<'p> PartialGroups<'p> {
    pub(super) fn new(summary: &'p Summary) -> PartialGroups<'p> {
        PartialGroups {
            summary,
            index: GroupIndex { buckets: Vec::new() },
            strings: FxHashMap::default(),
            first_row_lengths: Vec::new(),
            first_row_bytes: Vec::new(),
            partials: vec![Vec::new(); summary.subtotals.len()],
            column: Vec::new(),
            keys: Vec::new(),
            row_groups: Vec::new(),
        }
    }

    /// Adds the rows of one page.
    pub(super) fn add(&mut self, rows: &[RowRef<'_>]) {
        self.read_keys(rows);
        self.assign_groups(rows);
        for (subtotal, partials) in self.summary.subtotals.iter().zip(&mut self.partials) {
            partials.resize(self.first_row_lengths.len(), PartialAggregate::default());
            if partials.len() > PREFETCH_THRESHOLD {
                for group in self.row_groups.iter() {
                    prefetch_line(&raw const partials[*group as usize]);
                }
            }
            accumulate(subtotal, rows, &self.row_groups, &mut self.column, partials);
        }
    }

    fn read_keys(&mut self, rows: &[RowRef<'_>]) {
        self.keys.clear();
        self.keys.resize(rows.len(), 0);
        for SummaryKey { load, period, since_us, bits } in &self.summary.keys {
            if let row::Slot::Tail { ordinal } = load.location {
                self.column.clear();
                self.column.extend(rows.iter().map(|row| {
                    let Some(string) = row.tail_value(ordinal as usize) else { return 0 };
                    let known = self.strings.get(string).copied();
                    let next = self.strings.len() as u32 + 1;
                    i64::from(known.unwrap_or_else(|| *self.strings.entry(string.into()).or_insert(next)))
                }));
            } else {
                read_column(load, rows, &mut self.column);
            }

            if let Some(period) = period
                && let Some(since_us) = since_us
            {
                // Each earlier row creates a group, so counting from the number of groups gives unused keys.
                let earlier = self.column.iter_mut().filter(|time| (i64::MIN + 1..*since_us).contains(*time));
                for (time, number) in earlier.zip(self.first_row_lengths.len() as i64..) {
                    *time = -number * *period as i64;
                }
            }

            match period {
                Some(Period::Second) => to_period_indexes::<{ Period::Second as i64 }>(&mut self.column),
                Some(Period::Minute) => to_period_indexes::<{ Period::Minute as i64 }>(&mut self.column),
                Some(Period::Hour) => to_period_indexes::<{ Period::Hour as i64 }>(&mut self.column),
                None => {}
            }

            let mask = u64::MAX >> (u64::BITS - bits);
            for (key, number) in self.keys.iter_mut().zip(&self.column) {
                *key = key.unbounded_shl(*bits) | *number as u64 & mask;
            }
        }
    }

    fn assign_groups(&mut self, rows: &[RowRef<'_>]) {
        self.index.reserve(self.first_row_lengths.len() + rows.len());
        for key in &self.keys {
            prefetch_line(&raw const self.index.buckets[self.index.home_bucket(*key)]);
        }
        self.row_groups.resize(rows.len(), 0);

        for ((key, row), group) in self.keys.iter().zip(rows).zip(&mut self.row_groups) {
            let number = self.index.number(*key);
            if *number == FREE {
                *number = self.first_row_lengths.len() as u32;
                self.first_row_lengths.push((row.fixed.len() as u32, row.tail.len() as u32));
                self.first_row_bytes.extend_from_slice(row.fixed);
                self.first_row_bytes.extend_from_slice(row.tail);
            }
            *group = *number;
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.first_row_lengths.len() >= GROUPS_MAX
            || self.first_row_bytes.len() >= FIRST_ROW_BYTES_MAX
            || self.first_row_lengths.len() * self.partials.len() >= PARTIALS_MAX
    }

    /// Emits the first row of each group, with the group's partial aggregates in their caches, and then
    /// clears all groups.
    pub(super) fn flush(
        &mut self,
        context: &mut Context<'_>,
        mut visit: impl FnMut(&mut Context<'_>, RowRef<'_>) -> Result<Flow>,
    ) -> Result<Flow> {
        let mut rest = &self.first_row_bytes[..];
        for (group, &(fixed_bytes, tail_bytes)) in self.first_row_lengths.iter().enumerate() {
            let fixed = rest.split_off(..fixed_bytes as usize).expect("the row was copied");
            let tail = rest.split_off(..tail_bytes as usize).expect("the row was copied");
            for (subtotal, partials) in self.summary.subtotals.iter().zip(&self.partials) {
                context.caches[subtotal.cache] = Cache::Partial(partials[group]);
            }
            try_flow!(visit(context, RowRef { fixed, tail }));
        }

        self.first_row_lengths.clear();
        self.first_row_bytes.clear();
        self.index.buckets.clear();
        self.strings.clear();
        for partials in &mut self.partials {
            partials.clear();
        }
        Ok(Flow::Continue)
    }
}

/// Replaces each timestamp with the index of its period. NULL gets an index below all valid ones. The period
/// length is a constant so that the division compiles to a multiplication.
fn to_period_indexes<const LENGTH_US: i64>(times: &mut [i64]) {
    for time in times.iter_mut() {
        *time = time.div_euclid(LENGTH_US) - i64::from(*time == i64::MIN);
    }
}

/// Adds each row to the partial aggregate of its group.
fn accumulate(
    subtotal: &Subtotal,
    rows: &[RowRef<'_>],
    row_groups: &[u32],
    column: &mut Vec<i64>,
    partials: &mut [PartialAggregate],
) {
    let Some(load) = &subtotal.column else {
        for group in row_groups {
            partials[*group as usize].count += 1;
        }
        return;
    };

    let null = read_column(load, rows, column);
    for (group, number) in row_groups.iter().zip(&*column).filter(|(_, number)| **number != null) {
        let partial = &mut partials[*group as usize];
        let number = i128::from(*number);
        partial.number = match subtotal.kind {
            AggregateKind::Min if partial.count > 0 => partial.number.min(number),
            AggregateKind::Max if partial.count > 0 => partial.number.max(number),
            _ => partial.number + number,
        };
        partial.count += 1;
    }
}
