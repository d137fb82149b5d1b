//! Ordered secondary indexes.
//!
//! An entry consists of the key-encoded index columns followed by a row locator:
//!
//! - For a keyed table or heap, the locator is the row ID.
//! - For a history table, it is the clustering key and timestamp, unless they are already index columns. Rows
//!   that agree on all of these share one entry.
//!
//! A non-unique history index that starts with the clustering key and timestamp needs no entries, because the
//! table is already clustered that way. A unique index on expressions only enforces its constraint and is not
//! used for lookups.

use crate::{
    UniqueKey,
    entry_set::{Entry, EntrySet},
    expression_key::ExpressionKey,
    history::{HistoryRows, MemoryHistory},
    key::{self, KeyColumn},
    leaves::{ENTRY_MAX, Leaves, LeavesRange, ReverseLeaves},
    packed_entry::PackedLayout,
    shape::key_columns,
    timeline::successor,
};
use std::{collections::btree_set, ops::Bound};
use tollgate_schema::{
    catalog::{TableDef, TableKind, TableOrganization, UniqueExpressions},
    row::{RowRef, Slot},
    types::Type,
};

#[derive(Clone, Debug)]
pub(crate) struct Index {
    /// The indexed columns.
    columns: Vec<KeyColumn>,
    /// The columns stored in an entry: `columns`, plus a history table's key and timestamp if not included.
    entry_columns: Vec<KeyColumn>,
    lookup: RowLookup,
    pub(crate) unique: Option<UniqueKey>,
    /// Whether keys with a NULL in `columns` may repeat.
    nulls_distinct: bool,
    entries: Entries,
    /// The layout for packing an entry into a `u128`, if it fits.
    packed: Option<Box<PackedLayout>>,
    /// The key of a unique index on expressions, used instead of `columns`.
    expressions: Option<Box<ExpressionKey>>,
    /// A buffer for encoding a variable-length entry.
    scratch: Vec<u8>,
}

/// The definition of an index's key.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum IndexKey<'a> {
    Columns(&'a [usize]),
    Expressions(&'a UniqueExpressions),
}

/// The method of locating rows from an index entry.
#[derive(Clone, Copy, Debug)]
enum RowLookup {
    ByRowId,
    /// Positions of the clustering key and the time in `entry_columns`.
    ByClustering {
        key: usize,
        time: usize,
    },
}

#[derive(Clone, Debug)]
enum Entries {
    Clustering,
    Fixed(Leaves),
    Variable(EntrySet),
    Batch(Box<Batch>),
}

/// Number of entries to look ahead when prefetching leaves for a batch.
const PREFETCH_DISTANCE: usize = 3;

/// Deferred changes, which are applied in sorted order for cache locality.
#[derive(Clone, Debug)]
struct Batch {
    entries: Entries,
    removed: Vec<Box<[u8]>>,
    inserted: Vec<Box<[u8]>>,
}

/// Size of the row ID in an entry.
const ROW_ID_BYTES: usize = 4;

impl Index {
    pub(crate) fn new(table: &TableDef, key: IndexKey<'_>, unique: Option<UniqueKey>) -> Index {
        let nulls_distinct = unique.is_some_and(|key| key.has_distinct_nulls(table));
        let columns = match key {
            IndexKey::Columns(columns) => columns,
            IndexKey::Expressions(expressions) => {
                return Index {
                    columns: Vec::new(),
                    entry_columns: Vec::new(),
                    lookup: RowLookup::ByRowId,
                    unique,
                    nulls_distinct,
                    entries: Entries::Variable(EntrySet::default()),
                    packed: None,
                    expressions: Some(Box::new(ExpressionKey::new(table, expressions))),
                    scratch: Vec::new(),
                };
            }
        };

        let mut entry_positions = columns.to_vec();
        let lookup = match table.kind {
            TableKind::Table(TableOrganization::History { key, time }) => {
                entry_positions.extend([key, time].into_iter().filter(|column| !columns.contains(column)));
                let position = |column| {
                    entry_positions
                        .iter()
                        .position(|other| *other == column)
                        .expect("the column is part of the entry")
                };
                RowLookup::ByClustering { key: position(key), time: position(time) }
            }
            _ => RowLookup::ByRowId,
        };

        let entry_columns = key_columns(table, &entry_positions);
        let is_clustering = unique.is_none()
            && matches!(lookup, RowLookup::ByClustering { key: 0, time: 1 })
            && columns.len() >= 2;

        let row_id_bytes = if matches!(lookup, RowLookup::ByRowId) { ROW_ID_BYTES } else { 0 };
        let width = entry_columns
            .iter()
            .map(KeyColumn::width)
            .sum::<Option<usize>>()
            .map(|width| width + row_id_bytes);
        let is_time =
            |column: Option<&KeyColumn>| column.is_some_and(|column| column.column_type == Type::Timestamp);
        let entries = match width {
            _ if is_clustering => Entries::Clustering,
            // Timestamps arrive in order but rarely repeat, so cache a single most recently used leaf (a
            // finger) instead of one per timestamp.
            Some(width) if width <= ENTRY_MAX && is_time(entry_columns.first()) => {
                Entries::Fixed(Leaves::new(width, 0))
            }
            Some(width) if width <= ENTRY_MAX => {
                Entries::Fixed(Leaves::new(width, entry_columns[0].width().expect("a fixed column")))
            }
            // Counting the entries without their timestamp lets `may_have` rule out a key without a search.
            _ if table.is_internal() && row_id_bytes > 0 && is_time(entry_columns.last()) => {
                Entries::Variable(EntrySet::with_prefixes(size_of::<i64>() + ROW_ID_BYTES))
            }
            _ => Entries::Variable(EntrySet::default()),
        };

        let packed = PackedLayout::new(&entry_columns, row_id_bytes > 0).map(Box::new);
        Index {
            columns: key_columns(table, columns),
            entry_columns,
            lookup,
            unique,
            nulls_distinct,
            entries,
            packed,
            expressions: None,
            scratch: Vec::new(),
        }
    }

    /// Returns whether the index stores entries that writes must maintain.
    #[inline]
    pub(crate) fn has_entries(&self) -> bool {
        !matches!(self.entries, Entries::Clustering)
    }

    /// Returns whether two rows have the same entry, ignoring their row IDs.
    #[inline]
    pub(crate) fn same_entry(&self, left: RowRef<'_>, right: RowRef<'_>) -> bool {
        if let Some(expressions) = &self.expressions {
            return expressions.key_of(left) == expressions.key_of(right);
        }

        self.entry_columns.iter().all(|column| match column.slot {
            Slot::Fixed { offset } => {
                let start = offset as usize;
                let end = start + column.width().expect("a fixed slot has a fixed type");
                if left.fixed[start..end] == right.fixed[start..end] {
                    return true;
                }

                // Different FLOAT bit patterns can have the same key encoding.
                let encode = |row: RowRef<'_>| {
                    let mut encoded = [0; 8];
                    key::encode_fixed(&row.fixed[start..], Type::Float, &mut encoded);
                    encoded
                };
                column.column_type == Type::Float && encode(left) == encode(right)
            }
            Slot::Tail { ordinal } => left.tail_value(ordinal as usize) == right.tail_value(ordinal as usize),
        })
    }

    /// Adds the entry for `row`. `id` is the row ID, or 0 for a history table.
    #[inline]
    pub(crate) fn insert(&mut self, row: RowRef<'_>, id: u32) {
        match &mut self.entries {
            Entries::Clustering => {}
            Entries::Fixed(leaves) => match &self.packed {
                Some(layout) => leaves.insert_packed(layout.pack(row, id)),
                None => {
                    leaves.insert(fixed_entry(&self.entry_columns, self.lookup, row, id, &mut [0; ENTRY_MAX]))
                }
            },
            Entries::Variable(set) => {
                let expressions = self.expressions.as_deref();
                let entry =
                    variable_entry(expressions, &self.entry_columns, self.lookup, row, id, &mut self.scratch);
                if let Some(entry) = entry {
                    set.insert(entry);
                }
            }
            Entries::Batch(batch) => {
                batch.inserted.push(entry(&self.entry_columns, self.lookup, row, id).into())
            }
        }
    }

    /// Removes the entry for `row`, which must exist. In a history table, no other row may share the entry.
    pub(crate) fn remove(&mut self, row: RowRef<'_>, id: u32) {
        let mut fixed = [0; ENTRY_MAX];
        match &mut self.entries {
            Entries::Clustering => {}
            Entries::Fixed(leaves) => {
                leaves.remove(fixed_entry(&self.entry_columns, self.lookup, row, id, &mut fixed))
            }
            Entries::Variable(set) => {
                let expressions = self.expressions.as_deref();
                let entry =
                    variable_entry(expressions, &self.entry_columns, self.lookup, row, id, &mut self.scratch);
                if let Some(entry) = entry {
                    set.remove(entry);
                }
            }
            Entries::Batch(batch) => {
                batch.removed.push(entry(&self.entry_columns, self.lookup, row, id).into())
            }
        }
    }

    /// Defers changes until [`Index::end_batch`]. Until then, the index must not be queried, and entries
    /// inserted during the batch must not be removed.
    ///
    /// Has no effect on a unique index, which must be checked for every row.
    pub(crate) fn begin_batch(&mut self) {
        debug_assert!(!matches!(self.entries, Entries::Batch(_)), "batches do not nest");

        if self.unique.is_none() && self.has_entries() {
            let entries = std::mem::replace(&mut self.entries, Entries::Clustering);
            let batch = Batch { entries, removed: Vec::new(), inserted: Vec::new() };
            self.entries = Entries::Batch(Box::new(batch));
        }
    }

    pub(crate) fn end_batch(&mut self) {
        let Entries::Batch(batch) = &mut self.entries else { return };
        batch.removed.sort_unstable();
        batch.inserted.sort_unstable();

        // Removals go first, because the batch may insert a removed entry again.
        match &mut batch.entries {
            Entries::Fixed(leaves) => {
                for (position, entry) in batch.removed.iter().enumerate() {
                    if let Some(ahead) = batch.removed.get(position + PREFETCH_DISTANCE) {
                        leaves.prefetch(ahead);
                    }
                    leaves.remove(entry);
                }

                for (position, entry) in batch.inserted.iter().enumerate() {
                    if let Some(ahead) = batch.inserted.get(position + PREFETCH_DISTANCE) {
                        leaves.prefetch(ahead);
                    }
                    leaves.insert(entry);
                }
            }
            Entries::Variable(set) => {
                for entry in batch.removed.iter() {
                    set.remove(entry);
                }

                for entry in batch.inserted.iter() {
                    set.insert(entry);
                }
            }
            Entries::Clustering | Entries::Batch(_) => {
                unreachable!("a batch wraps fixed-width or variable-length entries")
            }
        }

        self.entries = std::mem::replace(&mut batch.entries, Entries::Clustering);
    }

    /// Returns whether a row other than `except` has the same key as `row` in this unique index.
    pub(crate) fn has_conflict(&self, row: RowRef<'_>, except: Option<u32>) -> bool {
        debug_assert!(self.unique.is_some(), "only a unique index has conflicts");

        let key = match self.expressions.as_ref().map(|expressions| expressions.key_of(row)) {
            None => key::of_row(row, &self.columns),
            Some(Some(key)) => key,
            // The index exempts this row.
            Some(None) => return false,
        };
        if self.may_repeat(&key) {
            return false;
        }

        let is_other =
            |entry: &[u8]| entry.starts_with(&key) && except.is_none_or(|except| row_id(entry) != except);

        // A unique index has at most one entry per key.
        match &self.entries {
            Entries::Clustering | Entries::Batch(_) => unreachable!("a unique index has entries"),
            Entries::Fixed(leaves) => leaves.range(Bound::Included(&key)).next().is_some_and(is_other),
            Entries::Variable(set) => {
                let from = (Bound::Included(key.as_slice()), Bound::Unbounded);
                set.range::<[u8], _>(from).next().is_some_and(|entry| is_other(entry))
            }
        }
    }

    /// Returns whether a unique index allows duplicates of an encoded key.
    pub(crate) fn may_repeat(&self, key: &[u8]) -> bool {
        self.nulls_distinct && key::has_null(&self.columns, key)
    }

    /// Bulk-loads an empty index from all rows of its table.
    pub(crate) fn fill<'a>(&mut self, rows: impl Iterator<Item = (u32, RowRef<'a>)>) {
        let columns = &self.entry_columns;
        let lookup = self.lookup;
        match &mut self.entries {
            Entries::Clustering => {}
            Entries::Batch(_) => unreachable!("an index is never bulk-loaded during a batch"),
            Entries::Fixed(leaves) if leaves.width() <= size_of::<u128>() => {
                // Big-endian integers sort in the same order as the bytes, and compare faster.
                let width = leaves.width();
                let mut entries: Vec<u128> = rows
                    .map(|(id, row)| {
                        if let Some(layout) = &self.packed {
                            return layout.pack(row, id);
                        }

                        let mut fixed = [0; ENTRY_MAX];
                        fixed_entry(columns, lookup, row, id, &mut fixed);
                        u128::from_be_bytes(*fixed.first_chunk().expect("the buffer has at least 16 bytes"))
                    })
                    .collect();

                // History rows can share an entry.
                entries.sort_unstable();
                entries.dedup();
                leaves
                    .fill(entries.into_iter().map(|entry| ShortEntry { bytes: entry.to_be_bytes(), width }));
            }
            Entries::Fixed(leaves) => {
                let width = leaves.width();
                let mut entries = Vec::new();
                for (id, row) in rows {
                    let mut fixed = [0; ENTRY_MAX];
                    fixed_entry(columns, lookup, row, id, &mut fixed);
                    entries.push(fixed);
                }

                entries.sort_unstable();
                entries.dedup();
                leaves.fill(entries.iter().map(|entry| &entry[..width]));
            }
            Entries::Variable(set) => {
                let expressions = self.expressions.as_deref();
                for (id, row) in rows {
                    let entry = variable_entry(expressions, columns, lookup, row, id, &mut self.scratch);
                    let Some(entry) = entry else { continue };

                    // All history rows have ID 0, so rows with the same key produce identical entries. Alter
                    // the ID so that the set keeps both and `has_duplicates` finds them.
                    if expressions.is_some() && set.contains(&*entry) {
                        *entry.last_mut().expect("an entry ends with a row ID") ^= 1;
                    }
                    set.insert(entry);
                }
            }
        }
    }

    /// Returns whether this is a unique index that contains a duplicate key.
    pub(crate) fn has_duplicates(&self) -> bool {
        if self.unique.is_none() {
            return false;
        }

        // The entries are sorted, so equal keys are adjacent.
        let mut previous: Option<&[u8]> = None;
        for entry in self.range(Bound::Unbounded, Bound::Unbounded) {
            let length = match self.expressions {
                Some(_) => entry.len() - ROW_ID_BYTES,
                None => key::encoded_len(&self.columns, entry).expect("an entry is well formed"),
            };
            let key = &entry[..length];
            if previous == Some(key) && !self.may_repeat(key) {
                return true;
            }
            previous = Some(key);
        }
        false
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        match &self.entries {
            Entries::Clustering | Entries::Batch(_) => 0,
            Entries::Fixed(leaves) => leaves.allocated_bytes(),
            Entries::Variable(set) => set.allocated_bytes(),
        }
    }

    /// Implements [`Store::index_may_have`](crate::Store::index_may_have).
    #[inline]
    pub(crate) fn may_have(&self, prefix: &[u8]) -> bool {
        match &self.entries {
            Entries::Variable(set) => set.may_have(prefix),
            _ => true,
        }
    }

    /// Returns whether the index is served by the clustering order of its history table.
    pub(crate) fn is_clustering(&self) -> bool {
        matches!(self.entries, Entries::Clustering)
    }

    /// Iterates over the entries between the bounds, in order.
    pub(crate) fn range<'a>(&'a self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryRange<'a> {
        let to = to.map(<[u8]>::to_vec);
        let entries = match &self.entries {
            Entries::Clustering | Entries::Batch(_) => unreachable!("the index has no entries to scan"),
            Entries::Fixed(leaves) => EntryIter::Fixed(leaves.range(from)),
            Entries::Variable(set) => EntryIter::Variable(match from {
                // The bound also excludes the entries that start with it, however they continue.
                Bound::Excluded(from) => match successor(from.to_vec()) {
                    Some(above) => {
                        set.range::<[u8], _>((Bound::Included(above.as_slice()), Bound::Unbounded))
                    }
                    None => btree_set::Range::default(),
                },
                from => set.range::<[u8], _>((from, Bound::Unbounded)),
            }),
        };

        EntryRange { entries, to }
    }

    /// Iterates over the entries at or above the key prefix `from`. Passing the `hint` left by a call with a
    /// nearby bound avoids a search.
    #[inline]
    pub(crate) fn entries_from(&self, from: &[u8], hint: &mut usize) -> EntryIter<'_> {
        match &self.entries {
            Entries::Fixed(leaves) => EntryIter::Fixed(leaves.range_near(from, hint)),
            _ => self.range(Bound::Included(from), Bound::Unbounded).entries,
        }
    }

    /// Iterates in reverse over the entries below `end`, or over all entries if it is `None`.
    pub(crate) fn entries_before(&self, end: Option<&[u8]>) -> ReverseEntries<'_> {
        match &self.entries {
            Entries::Clustering | Entries::Batch(_) => unreachable!("the index has no entries to scan"),
            Entries::Fixed(leaves) => ReverseEntries::Fixed(leaves.before(end)),
            Entries::Variable(set) => {
                let end = end.map_or(Bound::Unbounded, Bound::Excluded);
                ReverseEntries::Variable(set.range::<[u8], _>((Bound::Unbounded, end)))
            }
        }
    }

    pub(crate) fn columns(&self) -> &[KeyColumn] {
        &self.columns
    }

    /// Returns the row ID in an entry, or `None` for a history table.
    pub(crate) fn row_id(&self, entry: &[u8]) -> Option<u32> {
        matches!(self.lookup, RowLookup::ByRowId).then(|| row_id(entry))
    }

    /// Returns the history rows that an entry refers to, oldest first.
    pub(crate) fn history_rows<'a>(&self, history: &'a HistoryRows, entry: &[u8]) -> Vec<RowRef<'a>> {
        let mut rows: Vec<_> = self.history_rows_rev(history, entry).collect();
        rows.reverse();
        rows
    }

    /// Iterates over the history rows that an entry refers to, newest first.
    pub(crate) fn history_rows_rev<'a>(
        &self,
        history: &'a HistoryRows,
        entry: &[u8],
    ) -> impl Iterator<Item = RowRef<'a>> {
        let (key_bytes, time_us) = self.clustering_of(entry);
        self.filter_rows(
            history.up_to(history.keying.probe_encoded(key_bytes), time_us).take_while_at(time_us),
            entry,
        )
    }

    /// Selects the rows that match `entry` from `rows`, which all have the entry's key and timestamp.
    #[inline]
    pub(crate) fn filter_rows<'a>(
        &self,
        rows: impl Iterator<Item = RowRef<'a>>,
        entry: &[u8],
    ) -> impl Iterator<Item = RowRef<'a>> {
        rows.filter(move |row| key::equals(*row, &self.entry_columns, entry))
    }

    /// Extracts the encoded clustering key and the timestamp from an entry of a history index.
    #[inline]
    pub(crate) fn clustering_of<'e>(&self, mut entry: &'e [u8]) -> (&'e [u8], i64) {
        let RowLookup::ByClustering { key, time } = self.lookup else { unreachable!("not a history index") };
        let mut key_bytes = &[][..];
        let mut time_us = 0;
        for (position, column) in self.entry_columns.iter().enumerate() {
            let length = column.width().or_else(|| key::encoded_len(&[*column], entry));
            let (value, rest) = entry.split_at(length.expect("an entry is well formed"));
            entry = rest;

            if position == key {
                key_bytes = value;
            }
            if position == time {
                time_us =
                    i64::from_be_bytes(value.try_into().expect("a timestamp is eight bytes")) ^ i64::MIN;
            }
        }

        (key_bytes, time_us)
    }

    /// Returns the history rows between the bounds of a clustering index, in index order.
    pub(crate) fn clustered_rows<'a>(
        &self,
        history: &'a HistoryRows,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> Vec<RowRef<'a>> {
        let mut rows = Vec::new();
        let mut add = |key_rows: MemoryHistory<'a>| {
            for row in key_rows {
                let key = key::of_row(row, &self.columns);
                if is_above(&key, from) && is_below(&key, to) {
                    rows.push((key, row));
                }
            }
        };

        // Keys are hashed, so a range that spans several of them has to examine all.
        match self.common_key(from, to) {
            Some(key) => add(history.rows_of(history.keying.probe_encoded(key))),
            None => {
                for key_rows in history.keys() {
                    add(key_rows);
                }
            }
        }

        // The rows were collected newest first. Reverse them so that the stable sort keeps ties in storage
        // order.
        rows.reverse();
        rows.sort_by(|(left, _), (right, _)| left.cmp(right));
        rows.into_iter().map(|(_, row)| row).collect()
    }

    /// Returns the clustering key if both bounds start with the same one.
    fn common_key<'b>(&self, from: Bound<&'b [u8]>, to: Bound<&[u8]>) -> Option<&'b [u8]> {
        let (Bound::Included(from) | Bound::Excluded(from)) = from else { return None };
        let (Bound::Included(to) | Bound::Excluded(to)) = to else { return None };
        let key = &from[..key::encoded_len(&self.columns[..1], from)?];
        to.starts_with(key).then_some(key)
    }
}

/// An entry of at most 16 bytes, stored inline.
struct ShortEntry {
    bytes: [u8; size_of::<u128>()],
    width: usize,
}

impl AsRef<[u8]> for ShortEntry {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.width]
    }
}

fn row_id(entry: &[u8]) -> u32 {
    u32::from_be_bytes(*entry.last_chunk().expect("an entry ends with a row ID"))
}

/// Encodes a fixed-width entry into `buffer`.
#[inline]
fn fixed_entry<'b>(
    columns: &[KeyColumn],
    lookup: RowLookup,
    row: RowRef<'_>,
    id: u32,
    buffer: &'b mut [u8; ENTRY_MAX],
) -> &'b [u8] {
    let mut len = 0;
    for column in columns {
        let Slot::Fixed { offset } = column.slot else { unreachable!("the entry has a fixed width") };
        let width = column.width().expect("a fixed slot has a fixed type");
        key::encode_fixed(&row.fixed[offset as usize..], column.column_type, &mut buffer[len..len + width]);
        len += width;
    }

    if let RowLookup::ByRowId = lookup {
        buffer[len..len + ROW_ID_BYTES].copy_from_slice(&id.to_be_bytes());
        len += ROW_ID_BYTES;
    }

    &buffer[..len]
}

fn entry(columns: &[KeyColumn], lookup: RowLookup, row: RowRef<'_>, id: u32) -> Vec<u8> {
    let mut entry = key::of_row(row, columns);
    if let RowLookup::ByRowId = lookup {
        entry.extend_from_slice(&id.to_be_bytes());
    }
    entry
}

/// Encodes an entry into `buffer`. An index has either `expressions` or `columns`. Returns `None` if its
/// filter excludes the row.
fn variable_entry<'b>(
    expressions: Option<&ExpressionKey>,
    columns: &[KeyColumn],
    lookup: RowLookup,
    row: RowRef<'_>,
    id: u32,
    buffer: &'b mut Vec<u8>,
) -> Option<&'b mut [u8]> {
    buffer.clear();
    if let Some(expressions) = expressions {
        buffer.extend_from_slice(&expressions.key_of(row)?);
    }
    for column in columns {
        key::push_column(row, *column, buffer);
    }

    if let RowLookup::ByRowId = lookup {
        buffer.extend_from_slice(&id.to_be_bytes());
    }
    Some(buffer)
}

/// Returns whether `key` satisfies a lower bound. An exclusive bound also excludes keys that start with it.
pub(crate) fn is_above(key: &[u8], from: Bound<&[u8]>) -> bool {
    match from {
        Bound::Unbounded => true,
        Bound::Included(from) => key >= from,
        Bound::Excluded(from) => key > from && !key.starts_with(from),
    }
}

/// Returns whether `key` satisfies an upper bound. An inclusive bound also includes keys that start with it.
pub(crate) fn is_below(key: &[u8], to: Bound<&[u8]>) -> bool {
    match to {
        Bound::Unbounded => true,
        Bound::Included(to) => key <= to || key.starts_with(to),
        Bound::Excluded(to) => key < to,
    }
}

/// A reverse iterator over the entries of an index.
#[derive(Debug)]
pub(crate) enum ReverseEntries<'a> {
    Fixed(ReverseLeaves<'a>),
    Variable(btree_set::Range<'a, Entry>),
}

impl<'a> Iterator for ReverseEntries<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        match self {
            ReverseEntries::Fixed(entries) => entries.next(),
            ReverseEntries::Variable(entries) => entries.next_back().map(|entry| &**entry),
        }
    }
}

/// An iterator over the index entries between two bounds.
#[derive(Debug)]
pub(crate) struct EntryRange<'a> {
    entries: EntryIter<'a>,
    to: Bound<Vec<u8>>,
}

/// A forward iterator over index entries, without an upper bound.
#[derive(Debug)]
pub(crate) enum EntryIter<'a> {
    Fixed(LeavesRange<'a>),
    Variable(btree_set::Range<'a, Entry>),
}

impl<'a> Iterator for EntryIter<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        match self {
            EntryIter::Fixed(entries) => entries.next(),
            EntryIter::Variable(entries) => entries.next().map(|entry| &**entry),
        }
    }
}

impl<'a> Iterator for EntryRange<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let entry = self.entries.next()?;
        is_below(entry, self.to.as_ref().map(Vec::as_slice)).then_some(entry)
    }
}

#[cfg(test)]
mod tests {
    use crate::{Store, dynamic, key};
    use std::{ops::Bound, sync::Arc};
    use tollgate_schema::{ddl, types::Type, value::Value};

    #[test]
    fn prefix_bounds_cover_entries_that_continue_with_the_maximum() {
        let schema = "CREATE TABLE payments (account BIGINT, amount BIGINT, note VARCHAR(8));
            CREATE INDEX by_account ON payments (account, amount, note);";
        let mut store = Store::new(Arc::new(ddl::parse(schema).unwrap()));
        for account in [1, 255, i64::MAX] {
            let row = [Value::BigInt(account), Value::BigInt(i64::MAX), Value::from("rent")];
            dynamic::insert(&mut store, 0, &row, 0).unwrap();
        }

        for (account, rows_above) in [(0, 3), (1, 2), (255, 1), (i64::MAX, 0)] {
            let mut prefix = Vec::new();
            key::push_integer(account, Type::BigInt, &mut prefix);

            let above = store.index_range(0, 0, Bound::Excluded(prefix.as_slice()), Bound::Unbounded);
            assert_eq!(above.count(), rows_above, "account > {account}");

            let up_to = store.index_range(0, 0, Bound::Unbounded, Bound::Included(prefix.as_slice()));
            assert_eq!(up_to.count(), 3 - rows_above, "account <= {account}");
        }
    }
}
