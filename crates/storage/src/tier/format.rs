//! The keys of the disk tier, and the table metadata that snapshots store.
//!
//! The formats are specified under "Tiered tables" in `docs/internals/storage-format.md`.

use crate::{conversion::Part, key::KeyColumn, shape::key_column, timeline::successor};
use smallvec::SmallVec;
use std::ops::{Bound, RangeInclusive};
use tollgate_schema::{
    catalog::{TableDef, TableId},
    row::{Layout, RowBuf},
};

/// The number of a keyspace within a table.
pub(super) type Space = u16;

/// Maps locators to rows.
pub(super) const ROWS: Space = 0;
/// Maps primary keys to timestamps, for a keyed table that is stored in time order.
pub(super) const PRIMARY: Space = 1;
/// The first of the keyspaces for indexes, each of which takes two.
pub(super) const FIRST_INDEX: Space = 2;
/// Holds only [`Metadata::stamp`].
pub(super) const STAMP: Space = Space::MAX;

/// The size of the table ID and keyspace at the start of every key.
pub(super) const PREFIX_BYTES: usize = 4;
/// The maximum size of the encoded columns of a locator, and of those of an index entry.
pub(super) const COLUMNS_BYTES_MAX: usize = 4096;
/// A length that exceeds that of every stored key. Truncating a search key to it changes no comparison.
const SEARCH_BYTES_MAX: usize = 3 * COLUMNS_BYTES_MAX;

pub(super) type Key = SmallVec<[u8; 96]>;

pub(super) fn concat(parts: &[&[u8]]) -> Key {
    let mut key = Key::new();
    for part in parts.iter() {
        key.extend_from_slice(part);
    }
    key
}

pub(super) fn disk_key(table: TableId, space: Space, rest: &[u8]) -> Key {
    concat(&[&table.to_be_bytes(), &space.to_be_bytes(), &rest[..rest.len().min(SEARCH_BYTES_MAX)]])
}

pub(super) fn encode_time(time_us: i64) -> [u8; 8] {
    // Flipping the sign bit makes byte order agree with numeric order.
    (time_us ^ i64::MIN).to_be_bytes()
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
    pub(super) fn locator(self, key: &[u8]) -> Key {
        concat(&[key, &encode_time(self.time_us), &self.flush.to_be_bytes(), &self.ordinal.to_be_bytes()])
    }

    /// Decodes a locator. Returns `None` if it does not belong to `key`.
    pub(super) fn decode(locator: &[u8], key: &[u8]) -> Option<Position> {
        let bits = u128::from_be_bytes(locator.strip_prefix(key)?.try_into().ok()?);
        let time_us = (bits >> 64) as i64 ^ i64::MIN;
        Some(Position { time_us, flush: (bits >> 32) as u32, ordinal: bits as u32 })
    }
}

/// A half-open range of keys within a keyspace. The default covers all keys.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyRange {
    pub(super) from: Vec<u8>,
    pub(super) to: Option<Vec<u8>>,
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
        KeyRange { from: from.unwrap_or_default(), to }
    }

    pub(super) fn times(key: &[u8], times: &RangeInclusive<i64>) -> KeyRange {
        let from = [key, &encode_time(*times.start())].concat();
        let last = [key, &encode_time(*times.end())].concat();
        KeyRange { from, to: successor(last) }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        *self.from <= *key && self.to.as_deref().is_none_or(|to| key < to)
    }
}

/// The description of a table's disk rows.
#[derive(Clone, Debug, Default)]
pub(super) struct Metadata {
    /// A running hash of all writes to the table. The disk stores it too, which shows whether the two match.
    pub(super) stamp: u64,
    pub(super) flushes: u32,
    pub(super) rows: u64,
    /// The approximate total size of the row images.
    pub(super) bytes: u64,
    /// An upper bound on the size of a row image.
    pub(super) row_bytes_max: u64,
    /// An upper bound on the timestamps of a history table.
    pub(super) newest_us: i64,
    /// The timestamp column by which a keyed table is ordered, if any.
    pub(super) order: Option<KeyColumn>,
    pub(super) indexes: Vec<DiskIndex>,
    /// The conversion from each earlier layout version to the next.
    pub(super) upgrades: Vec<Upgrade>,
}

/// A secondary index on disk.
#[derive(Clone, Debug)]
pub(super) struct DiskIndex {
    /// The keyspace of the entries. The next keyspace lists the rows whose values are too long for an entry.
    pub(super) space: Space,
    /// The indexed columns, or none if one of them was dropped.
    pub(super) columns: Vec<KeyColumn>,
    pub(super) has_overflow: bool,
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

const VERSION: u64 = 1;

impl Metadata {
    pub(super) fn encode(&self, table: &TableDef, digest: Option<u64>, out: &mut Vec<u8>) {
        fn push(out: &mut Vec<u8>, numbers: &[usize]) {
            out.extend(numbers.iter().flat_map(|number| (*number as u64).to_le_bytes()));
        }

        let push_columns = |out: &mut Vec<u8>, columns: &[KeyColumn]| {
            push(out, &[columns.len()]);
            for column in columns.iter() {
                push(out, &[position_of(table, column)]);
            }
        };

        let head = [VERSION, self.stamp, self.flushes.into(), self.rows, self.bytes, self.row_bytes_max];
        out.extend(head.into_iter().flat_map(u64::to_le_bytes));
        out.extend(self.newest_us.to_le_bytes());

        // Optional values are encoded as lists of at most one item.
        push(out, &[digest.as_slice().len()]);
        if let Some(digest) = digest {
            out.extend(digest.to_le_bytes());
        }
        push_columns(out, self.order.as_slice());

        push(out, &[self.indexes.len()]);
        for index in &self.indexes {
            push(out, &[index.space.into(), index.has_overflow.into()]);
            push_columns(out, &index.columns);
        }

        push(out, &[self.upgrades.len()]);
        for Upgrade { fixed_width, tail_columns, drops_columns, parts } in &self.upgrades {
            push(out, &[*fixed_width, *tail_columns, (*drops_columns).into(), parts.len()]);
            for part in parts {
                match part {
                    Part::Fixed { from, to } => push(out, &[0, *from, *to]),
                    Part::Tail { ordinal } => push(out, &[1, *ordinal]),
                    Part::Constant(RowBuf { fixed, tail }) => {
                        push(out, &[2, fixed.len(), tail.len()]);
                        out.extend(fixed.iter().chain(tail));
                    }
                    Part::Value { .. } => unreachable!("an upgrade converts no values"),
                }
            }
        }
    }

    /// Decodes the metadata and the digest. Returns `None` if they are malformed or of an unknown version.
    pub(super) fn decode(table: &TableDef, bytes: &[u8]) -> Option<(Metadata, Option<u64>)> {
        let mut input = Decoder(bytes.strip_prefix(&VERSION.to_le_bytes())?);
        let column = |input: &mut Decoder<'_>| {
            input
                .number()
                .filter(|column| *column < table.columns.len())
                .map(|column| key_column(table, column))
        };

        let mut metadata = Metadata {
            stamp: input.number()?,
            flushes: input.number()?,
            // The narrower types reject values so large that later additions could overflow.
            rows: input.number::<i64>()? as u64,
            bytes: input.number::<i64>()? as u64,
            row_bytes_max: input.number::<u32>()?.into(),
            newest_us: input.number::<u64>()? as i64,
            ..Metadata::default()
        };

        let digest = input.list(Decoder::number)?.pop();
        metadata.order = input.list(column)?.pop();

        metadata.indexes = input.list(|input| {
            let space = input.number().filter(|space| (FIRST_INDEX..STAMP - 1).contains(space))?;
            Some(DiskIndex { space, has_overflow: input.number::<u8>()? > 0, columns: input.list(column)? })
        })?;
        metadata.upgrades = input.list(|input| {
            Some(Upgrade {
                fixed_width: input.number()?,
                tail_columns: input.number()?,
                drops_columns: input.number::<u8>()? > 0,
                parts: input.list(Decoder::part)?,
            })
        })?;

        input.0.is_empty().then_some((metadata, digest))
    }
}

struct Decoder<'a>(&'a [u8]);

impl Decoder<'_> {
    fn number<T: TryFrom<u64>>(&mut self) -> Option<T> {
        u64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?).try_into().ok()
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.number::<u16>()?).map(|_| item(self)).collect()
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
