//! The keys of the disk tier, and the table metadata that snapshots store.
//!
//! The formats are specified under "Tiered tables" in `docs/internals/storage-format.md`.

use super::{
    ALL_TIMES, DiskTree, TIME_BYTES, encode_time,
    histogram::{Bucket, Histogram},
};
use crate::{conversion::Part, key::KeyColumn, shape::key_column, timeline::successor};
use smallvec::SmallVec;
use std::{
    iter::once,
    ops::{Bound, RangeInclusive},
    sync::{Arc, OnceLock},
};
use tollgate_schema::{
    catalog::TableDef,
    row::{Layout, RowBuf},
    types::Type,
};

/// The maximum size of the encoded columns of a locator, and of those of an index entry.
pub(super) const COLUMNS_BYTES_MAX: usize = 4096;
/// A length that exceeds that of every stored key. Truncating a search key to it changes no comparison.
pub(super) const SEARCH_BYTES_MAX: usize = 3 * COLUMNS_BYTES_MAX;

pub(super) type Key = SmallVec<u8, 96>;

pub(super) fn concat(parts: &[&[u8]]) -> Key {
    let mut key = Key::new();
    for part in parts.iter() {
        key.extend_from_slice_copy(part);
    }
    key
}

/// The position of a history row among the disk rows of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) time_us: i64,
    /// The flush that wrote the row.
    pub(super) flush: u32,
    /// The number of rows with the same key and timestamp that this flush wrote earlier.
    pub(super) ordinal: u32,
}

impl Position {
    /// Returns the lowest position with a timestamp.
    pub(super) fn first(time_us: i64) -> Position {
        Position { time_us, flush: 0, ordinal: 0 }
    }

    /// Returns the highest position with a timestamp.
    pub(super) fn last(time_us: i64) -> Position {
        Position { time_us, flush: u32::MAX, ordinal: u32::MAX }
    }

    /// Returns the position at a distance from this one, unless it is out of range.
    pub(super) fn offset(self, distance: i128) -> Option<Position> {
        let bits =
            (i128::from(self.time_us) << 64) | (i128::from(self.flush) << 32) | i128::from(self.ordinal);
        let bits = bits.checked_add(distance)?;
        Some(Position { time_us: (bits >> 64) as i64, flush: (bits >> 32) as u32, ordinal: bits as u32 })
    }

    /// Returns the locator of the row, given the value of its table's time column.
    pub(super) fn locator(self, key: &[u8], time: i64) -> Key {
        concat(&[
            key,
            &encode_time(self.time_us),
            &self.flush.to_be_bytes(),
            &self.ordinal.to_be_bytes(),
            &encode_time(time),
        ])
    }

    /// Decodes a locator. Returns `None` if it does not belong to `key`.
    pub(super) fn decode(locator: &[u8], key: &[u8]) -> Option<Position> {
        let (position, _) = locator.strip_prefix(key)?.split_last_chunk::<TIME_BYTES>()?;
        let bits = u128::from_be_bytes(position.try_into().ok()?);
        let time_us = (bits >> 64) as i64 ^ i64::MIN;
        Some(Position { time_us, flush: (bits >> 32) as u32, ordinal: bits as u32 })
    }
}

/// A half-open range of keys, restricted to a range of times. The default covers all entries.
#[derive(Clone, Debug)]
pub(super) struct KeyRange {
    pub(super) from: Vec<u8>,
    pub(super) to: Option<Vec<u8>>,
    /// The length of the prefix that all entries in the range share with `from`, or 0 if that is unknown.
    pub(super) prefix_len: usize,
    pub(super) times: RangeInclusive<i64>,
}

impl Default for KeyRange {
    fn default() -> Self {
        KeyRange { from: Vec::new(), to: None, prefix_len: 0, times: ALL_TIMES }
    }
}

impl KeyRange {
    /// Converts prefix bounds as described for [`crate::Store::index_range`].
    pub(super) fn new(from: Bound<&[u8]>, to: Bound<&[u8]>) -> KeyRange {
        let from = match from {
            Bound::Unbounded => Some(Vec::new()),
            Bound::Included(from) => Some(from.to_vec()),
            Bound::Excluded(from) => successor(from.to_vec()),
        };

        let to = match to {
            // No key is above an excluded bound that has no successor, so the range is empty.
            _ if from.is_none() => Some(Vec::new()),
            Bound::Unbounded => None,
            Bound::Included(to) => successor(to.to_vec()),
            Bound::Excluded(to) => Some(to.to_vec()),
        };
        KeyRange { from: from.unwrap_or_default(), to, ..KeyRange::default() }
    }

    /// Restricts the range to the entries whose time is in `times`.
    pub(super) fn within(self, times: RangeInclusive<i64>) -> KeyRange {
        let first = *self.times.start().max(times.start());
        let last = *self.times.end().min(times.end());
        KeyRange { times: first..=last, ..self }
    }

    /// Returns whether `key` is between the bounds, regardless of its time.
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        *self.from <= *key && self.to.as_deref().is_none_or(|to| key < to)
    }
}

/// The trees of a table's disk rows, and their description.
#[derive(Clone, Debug)]
pub(super) struct Metadata {
    /// The tree that maps locators to rows.
    pub(super) rows: Arc<dyn DiskTree>,
    pub(super) indexes: Vec<DiskIndex>,
    /// The column whose value ends each locator. If the table has a TTL, this is its column.
    pub(super) time: Option<KeyColumn>,
    /// The timestamp column that precedes the primary key in the locators of a keyed table, if any.
    pub(super) order: Option<KeyColumn>,
    pub(super) histogram: Histogram,
    pub(super) flushes: u32,
    /// The approximate total size of the row images.
    pub(super) bytes: u64,
    /// An upper bound on the size of a row image.
    pub(super) row_bytes_max: u64,
    /// The layout version to which the first upgrade applies. Versions wrap around.
    pub(super) oldest_layout: u16,
    /// The conversion from each earlier layout version to the next.
    pub(super) upgrades: Vec<Upgrade>,
    /// The progress of rewriting all rows in the current layout.
    pub(super) conversion: Pass,
}

/// An index on disk.
#[derive(Clone, Debug)]
pub(super) struct DiskIndex {
    pub(super) columns: Vec<KeyColumn>,
    /// The number of leading columns that form the prefix of an entry.
    pub(super) prefix_columns: usize,
    /// The tree whose keys are the columns of a row, followed by its locator.
    pub(super) entries: Arc<dyn DiskTree>,
    /// The locators of the rows whose values are too long for an entry.
    pub(super) overflow: Arc<dyn DiskTree>,
    /// The progress of adding the rows that are older than the index, or `None` if it is complete.
    pub(super) build: Option<Pass>,
}

/// The progress of an incremental scan of all disk rows of a table.
#[derive(Clone, Debug, Default)]
pub(super) struct Pass {
    /// The first locator that has not been visited.
    pub(super) from: Vec<u8>,
    /// The number of rows visited.
    pub(super) rows: u64,
}

/// A conversion that only adds and drops columns.
#[derive(Clone, Debug)]
pub(super) struct Upgrade {
    pub(super) fixed_width: usize,
    pub(super) tail_columns: usize,
    pub(super) drops_columns: bool,
    pub(super) parts: Vec<Part>,
}

impl Upgrade {
    /// Converts a row image. Returns `None` if it does not have the old layout.
    pub(super) fn apply(&self, image: &[u8]) -> Option<Vec<u8>> {
        let Upgrade { fixed_width, tail_columns, .. } = *self;
        let layout = Layout { fixed_width, tail_columns, ..Layout::new([]) };
        let (row, rest) = layout.split(image).ok()?;
        if !rest.is_empty() {
            return None;
        }

        let mut new = RowBuf::default();
        for part in &self.parts {
            match part {
                Part::Fixed { from, to } => new.fixed.extend_from_slice(row.fixed.get(*from..*to)?),
                Part::Tail { ordinal } if *ordinal < tail_columns => {
                    new.push_tail(row.tail_value(*ordinal));
                }
                Part::Constant(constant) => {
                    new.fixed.extend_from_slice(&constant.fixed);
                    new.tail.extend_from_slice(&constant.tail);
                }
                Part::Tail { .. } | Part::Value { .. } => return None,
            }
        }

        Some([new.fixed, new.tail].concat())
    }
}

pub(super) fn position_of(table: &TableDef, column: &KeyColumn) -> usize {
    table.layout.slots.iter().position(|slot| *slot == column.slot).expect("the table has the column")
}

const VERSION: u64 = 2;

impl Metadata {
    /// Describes a table without rows.
    pub(super) fn new(
        rows: Arc<dyn DiskTree>,
        time: Option<KeyColumn>,
        order: Option<KeyColumn>,
    ) -> Metadata {
        Metadata {
            rows,
            indexes: Vec::new(),
            time,
            order,
            histogram: Histogram::default(),
            flushes: 0,
            bytes: 0,
            row_bytes_max: 0,
            oldest_layout: 0,
            upgrades: Vec::new(),
            conversion: Pass::default(),
        }
    }

    /// Iterates over the trees in the order of their [IDs](super::TreeId).
    pub(super) fn trees(&self) -> impl Iterator<Item = &Arc<dyn DiskTree>> {
        once(&self.rows).chain(self.indexes.iter().flat_map(|index| [&index.entries, &index.overflow]))
    }

    pub(super) fn trees_mut(&mut self) -> impl Iterator<Item = &mut Arc<dyn DiskTree>> {
        let indexes = self.indexes.iter_mut().flat_map(|index| [&mut index.entries, &mut index.overflow]);
        once(&mut self.rows).chain(indexes)
    }

    pub(super) fn layout_version(&self) -> u16 {
        self.oldest_layout.wrapping_add(self.upgrades.len() as u16)
    }

    /// Returns the size of `rows` average row images.
    pub(super) fn bytes_of(&self, rows: u64) -> u64 {
        let all_rows = self.histogram.rows_from(i64::MIN).max(1);
        (u128::from(self.bytes) * u128::from(rows) / u128::from(all_rows)) as u64
    }

    pub(super) fn encode(&self, table: &TableDef, out: &mut Vec<u8>) {
        let mut output = Encoder(out);
        let column =
            |output: &mut Encoder<'_>, column: &KeyColumn| output.sizes([position_of(table, column)]);

        // Optional values are encoded as lists of at most one item.
        output.numbers([VERSION]);
        output.list(&self.indexes, |output, index| {
            output.list(&index.columns, column);
            output.sizes([index.prefix_columns]);
            output.list(index.build.as_slice(), Encoder::pass);
        });
        output.list(self.time.as_slice(), column);
        output.list(self.order.as_slice(), column);

        output.numbers([self.histogram.shift.into()]);
        output.list(&self.histogram.buckets, Encoder::bucket);
        output.numbers([self.flushes.into(), self.bytes, self.row_bytes_max, self.oldest_layout.into()]);

        output.list(&self.upgrades, |output, upgrade| {
            output.sizes([upgrade.fixed_width, upgrade.tail_columns, upgrade.drops_columns.into()]);
            output.list(&upgrade.parts, Encoder::part);
        });
        output.pass(&self.conversion);
    }

    /// Returns `None` if the metadata is malformed, has an unknown version, or does not match `trees`.
    pub(super) fn decode(
        table: &TableDef,
        bytes: &[u8],
        mut trees: impl Iterator<Item = Arc<dyn DiskTree>>,
    ) -> Option<Metadata> {
        let mut input = Decoder(bytes.strip_prefix(&VERSION.to_le_bytes())?);
        let column = |input: &mut Decoder<'_>| {
            let position = input.number().filter(|position| *position < table.columns.len())?;
            Some(key_column(table, position))
        };

        let metadata = Metadata {
            rows: trees.next()?,
            indexes: input.list(|input| {
                Some(DiskIndex {
                    columns: input.list(column)?,
                    prefix_columns: input.number()?,
                    entries: trees.next()?,
                    overflow: trees.next()?,
                    build: input.list(Decoder::pass)?.pop(),
                })
            })?,
            time: input.list(column)?.pop(),
            order: input.list(column)?.pop(),
            histogram: Histogram { shift: input.number()?, buckets: input.list(Decoder::bucket)? },
            flushes: input.number()?,
            // The narrower types reject values so large that later additions could overflow.
            bytes: input.number::<i64>()? as u64,
            row_bytes_max: input.number::<u32>()?.into(),
            oldest_layout: input.number()?,
            upgrades: input.list(|input| {
                Some(Upgrade {
                    fixed_width: input.number()?,
                    tail_columns: input.number()?,
                    drops_columns: input.number::<u8>()? > 0,
                    parts: input.list(Decoder::part)?,
                })
            })?,
            conversion: input.pass()?,
        };

        let is_time =
            |column: KeyColumn| column.column_type == Type::Timestamp || column.column_type.is_integer();
        let is_valid = metadata.time.is_none_or(is_time)
            && metadata.indexes.iter().all(|index| index.prefix_columns <= index.columns.len())
            && metadata.histogram.shift < i64::BITS
            && metadata.histogram.buckets.iter().flat_map(|bucket| [bucket.first, bucket.last]).is_sorted();
        (is_valid && input.0.is_empty() && trees.next().is_none()).then_some(metadata)
    }
}

struct Encoder<'a>(&'a mut Vec<u8>);

impl Encoder<'_> {
    fn numbers<const N: usize>(&mut self, numbers: [u64; N]) {
        self.0.extend(numbers.into_iter().flat_map(u64::to_le_bytes));
    }

    fn sizes<const N: usize>(&mut self, sizes: [usize; N]) {
        self.numbers(sizes.map(|size| size as u64));
    }

    fn list<T>(&mut self, items: &[T], encode: impl Fn(&mut Self, &T)) {
        self.sizes([items.len()]);
        for item in items {
            encode(self, item);
        }
    }

    fn pass(&mut self, pass: &Pass) {
        self.numbers([pass.rows, pass.from.len() as u64]);
        self.0.extend(&pass.from);
    }

    fn bucket(&mut self, bucket: &Bucket) {
        self.numbers([bucket.first, bucket.last, bucket.newest_us].map(i64::cast_unsigned));
        self.numbers([bucket.rows, bucket.is_estimate.into()]);
        self.list(bucket.digest.get().as_slice(), |output, digest| output.numbers([**digest]));
    }

    fn part(&mut self, part: &Part) {
        match part {
            Part::Fixed { from, to } => self.sizes([0, *from, *to]),
            Part::Tail { ordinal } => self.sizes([1, *ordinal]),
            Part::Constant(RowBuf { fixed, tail }) => {
                self.sizes([2, fixed.len(), tail.len()]);
                self.0.extend(fixed.iter().chain(tail));
            }
            Part::Value { .. } => unreachable!("an upgrade converts no values"),
        }
    }
}

struct Decoder<'a>(&'a [u8]);

impl Decoder<'_> {
    fn number<T: TryFrom<u64>>(&mut self) -> Option<T> {
        u64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?).try_into().ok()
    }

    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.number::<u16>()?).map(|_| item(self)).collect()
    }

    fn pass(&mut self) -> Option<Pass> {
        let rows = self.number::<i64>()? as u64;
        let len = self.number::<usize>()?;
        Some(Pass { rows, from: self.0.split_off(..len)?.to_vec() })
    }

    fn bucket(&mut self) -> Option<Bucket> {
        Some(Bucket {
            first: self.number::<u64>()?.cast_signed(),
            last: self.number::<u64>()?.cast_signed(),
            newest_us: self.number::<u64>()?.cast_signed(),
            rows: self.number::<i64>()? as u64,
            is_estimate: self.number::<u8>()? > 0,
            digest: Arc::new(
                self.list(Decoder::number::<u64>)?.pop().map(OnceLock::from).unwrap_or_default(),
            ),
        })
    }

    fn part(&mut self) -> Option<Part> {
        match self.number::<u8>()? {
            0 => Some(Part::Fixed { from: self.number()?, to: self.number()? }),
            1 => Some(Part::Tail { ordinal: self.number()? }),
            2 => {
                let fixed_len = self.number::<usize>()?;
                let tail_len = self.number::<usize>()?;
                let fixed = self.0.split_off(..fixed_len)?.to_vec();
                let tail = self.0.split_off(..tail_len)?.to_vec();
                Some(Part::Constant(RowBuf { fixed, tail }))
            }
            _ => None,
        }
    }
}
