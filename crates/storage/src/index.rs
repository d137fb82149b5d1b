//! A secondary index: entries in the order of its columns, from which the rows are found. Knows nothing of
//! views and undo.
//!
//! An entry is the encoding of the index's columns, then what finds the row: of a keyed table or a heap the
//! row's number, of a history the clustering key and the time, unless they are among the columns; all rows of
//! that key, time and columns are its rows. An index of a history that begins with the clustering key and the
//! time is the clustering itself, and has no entries. A unique index on expressions only keeps rows apart:
//! nobody finds rows by it.

use crate::{
    UniqueKey,
    entry_number::NumberLayout,
    entry_set::EntrySet,
    expression_key::ExpressionKey,
    history::{History, HistoryRows},
    key::{self, KeyColumn},
    leaves::{ENTRY_MAX, Leaves, LeavesRange, ReverseLeaves},
};
use std::{collections::btree_set, ops::Bound};
use tollgate_schema::{
    catalog::{TableDef, TableKind, TableOrganization, UniqueExpressions},
    row::{RowRef, Slot},
    types::Type,
};

#[derive(Debug)]
pub(crate) struct Index {
    /// The columns by which the index is asked.
    columns: Vec<KeyColumn>,
    /// Of a history's entries: the columns, then key and time if they are not among them.
    entry_columns: Vec<KeyColumn>,
    finds: RowLookup,
    pub(crate) unique: Option<UniqueKey>,
    entries: Entries,
    /// The quick way to an entry, if there is one.
    numbers: Option<Box<NumberLayout>>,
    /// What stands for the columns in a unique index on expressions.
    expressions: Option<Box<ExpressionKey>>,
}

/// What an index goes by.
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

#[derive(Debug)]
enum Entries {
    Clustering,
    Fixed(Leaves),
    Variable(EntrySet),
    Batch(Box<Batch>),
}

/// How many entries of a batch before its turn a leaf is asked for.
const AHEAD: usize = 3;

/// Changes that are made later, in the order of the entries: neighbours share what is in the cache.
#[derive(Debug)]
struct Batch {
    entries: Entries,
    removed: Vec<Box<[u8]>>,
    inserted: Vec<Box<[u8]>>,
}

/// Bytes of a row's number in an entry.
const ROW_ID: usize = 4;

impl Index {
    pub(crate) fn new(table: &TableDef, key: IndexKey<'_>, unique: Option<UniqueKey>) -> Index {
        let columns = match key {
            IndexKey::Columns(columns) => columns,
            IndexKey::Expressions(expressions) => {
                return Index {
                    columns: Vec::new(),
                    entry_columns: Vec::new(),
                    finds: RowLookup::ByRowId,
                    unique,
                    entries: Entries::Variable(EntrySet::default()),
                    numbers: None,
                    expressions: Some(Box::new(ExpressionKey::new(table, expressions))),
                };
            }
        };
        let column =
            |&c: &usize| KeyColumn { slot: table.layout.slots[c], column_type: table.columns[c].column_type };
        let columns_of: Vec<KeyColumn> = columns.iter().map(column).collect();
        let mut all = columns.to_vec();
        let finds = match table.kind {
            TableKind::Table(TableOrganization::History { key, time }) => {
                all.extend([key, time].into_iter().filter(|c| !columns.contains(c)));
                let position = |c| all.iter().position(|other| *other == c).expect("it is among them");
                RowLookup::ByClustering { key: position(key), time: position(time) }
            }
            _ => RowLookup::ByRowId,
        };
        let entry_columns: Vec<KeyColumn> = all.iter().map(column).collect();
        let is_clustering = unique.is_none()
            && matches!(finds, RowLookup::ByClustering { key: 0, time: 1 })
            && columns.len() >= 2;
        let row_id = if matches!(finds, RowLookup::ByRowId) { ROW_ID } else { 0 };
        let width = entry_columns.iter().map(KeyColumn::width).sum::<Option<usize>>().map(|w| w + row_id);
        let is_time = |column: Option<&KeyColumn>| column.is_some_and(|it| it.column_type == Type::Timestamp);
        let entries = match width {
            _ if is_clustering => Entries::Clustering,
            // Times come in order but hardly repeat, so one finger serves them all.
            Some(width) if width <= ENTRY_MAX && is_time(entry_columns.first()) => {
                Entries::Fixed(Leaves::new(width, 0))
            }
            Some(width) if width <= ENTRY_MAX => {
                Entries::Fixed(Leaves::new(width, entry_columns[0].width().expect("a fixed column")))
            }
            _ if table.is_internal() && row_id > 0 && is_time(entry_columns.last()) => {
                Entries::Variable(EntrySet::with_prefixes(size_of::<i64>() + ROW_ID))
            }
            _ => Entries::Variable(EntrySet::default()),
        };
        let numbers = NumberLayout::new(&entry_columns, row_id > 0).map(Box::new);
        Index { columns: columns_of, entry_columns, finds, unique, entries, numbers, expressions: None }
    }

    /// Whether there is anything to keep up to date.
    #[inline]
    pub(crate) fn has_entries(&self) -> bool {
        !matches!(self.entries, Entries::Clustering)
    }

    /// Whether two rows have the same entry, their numbers apart.
    #[inline]
    pub(crate) fn same(&self, a: RowRef<'_>, b: RowRef<'_>) -> bool {
        if let Some(expressions) = &self.expressions {
            return expressions.of(a) == expressions.of(b);
        }
        self.entry_columns.iter().all(|column| match column.slot {
            Slot::Fixed { offset } => {
                let at = offset as usize;
                let width = column.width().expect("a fixed slot has a fixed type");
                // Several forms of a FLOAT have one encoding.
                a.fixed[at..at + width] == b.fixed[at..at + width]
                    || column.column_type == Type::Float && {
                        let (mut of_a, mut of_b) = ([0; 8], [0; 8]);
                        key::encode_fixed(&a.fixed[at..], Type::Float, &mut of_a);
                        key::encode_fixed(&b.fixed[at..], Type::Float, &mut of_b);
                        of_a == of_b
                    }
            }
            Slot::Tail { ordinal } => a.tail_value(ordinal as usize) == b.tail_value(ordinal as usize),
        })
    }

    /// Adds the row's entry. `id` is the row's number if the table's rows have one.
    #[inline]
    pub(crate) fn insert(&mut self, row: RowRef<'_>, id: u32) {
        match &mut self.entries {
            Entries::Clustering => {}
            Entries::Fixed(leaves) => match &self.numbers {
                Some(layout) => leaves.insert_number(layout.number(row, id)),
                None => {
                    leaves.insert(fixed_entry(&self.entry_columns, self.finds, row, id, &mut [0; ENTRY_MAX]))
                }
            },
            Entries::Variable(set) => {
                let entry = any_entry(self.expressions.as_deref(), &self.entry_columns, self.finds, row, id);
                entry.into_iter().for_each(|entry| set.insert(entry));
            }
            Entries::Batch(batch) => {
                batch.inserted.push(entry(&self.entry_columns, self.finds, row, id).into())
            }
        }
    }

    /// Takes the row's entry out, which is there. Of a history: when no other row has it.
    pub(crate) fn remove(&mut self, row: RowRef<'_>, id: u32) {
        let mut fixed = [0; ENTRY_MAX];
        match &mut self.entries {
            Entries::Clustering => {}
            Entries::Fixed(leaves) => {
                leaves.remove(fixed_entry(&self.entry_columns, self.finds, row, id, &mut fixed))
            }
            Entries::Variable(set) => {
                let entry = any_entry(self.expressions.as_deref(), &self.entry_columns, self.finds, row, id);
                entry.into_iter().for_each(|entry| set.remove(&entry));
            }
            Entries::Batch(batch) => {
                batch.removed.push(entry(&self.entry_columns, self.finds, row, id).into())
            }
        }
    }

    /// Puts changes off until [`Index::end_batch`]; nobody may ask the index until then. No entry may be
    /// removed that was inserted since. A unique index is asked for each row, and goes on as before.
    pub(crate) fn begin_batch(&mut self) {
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
        match &mut batch.entries {
            Entries::Fixed(leaves) => {
                for (at, entry) in batch.removed.iter().enumerate() {
                    batch.removed.get(at + AHEAD).into_iter().for_each(|ahead| leaves.prefetch(ahead));
                    leaves.remove(entry);
                }
                for (at, entry) in batch.inserted.iter().enumerate() {
                    batch.inserted.get(at + AHEAD).into_iter().for_each(|ahead| leaves.prefetch(ahead));
                    leaves.insert(entry);
                }
            }
            Entries::Variable(set) => {
                batch.removed.iter().for_each(|entry| set.remove(entry));
                batch.inserted.drain(..).for_each(|entry| set.insert(entry));
            }
            Entries::Clustering | Entries::Batch(_) => unreachable!("a batch has entries of its own"),
        }
        self.entries = std::mem::replace(&mut batch.entries, Entries::Clustering);
    }

    /// Whether some row has the columns of this one. `but`: not that row.
    pub(crate) fn holds(&self, row: RowRef<'_>, but: Option<u32>) -> bool {
        let key = match self.expressions.as_ref().map(|expressions| expressions.of(row)) {
            None => key::of_row(row, &self.columns),
            Some(Some(key)) => key,
            Some(None) => return false,
        };
        let is_other = |entry: &[u8]| entry.starts_with(&key) && but.is_none_or(|but| row_id(entry) != but);
        // Of a unique index at most one entry has the key.
        match &self.entries {
            Entries::Clustering | Entries::Batch(_) => unreachable!("a unique index has entries"),
            Entries::Fixed(leaves) => leaves.range(Bound::Included(&key)).next().is_some_and(is_other),
            Entries::Variable(set) => {
                let from = (Bound::Included(key.as_slice()), Bound::Unbounded);
                set.range::<[u8], _>(from).next().is_some_and(|entry| is_other(entry))
            }
        }
    }

    /// Adds the entries of all rows of a table at once.
    pub(crate) fn fill<'a>(&mut self, rows: impl Iterator<Item = (u32, RowRef<'a>)>) {
        let (columns, finds) = (&self.entry_columns, self.finds);
        match &mut self.entries {
            Entries::Clustering => {}
            Entries::Batch(_) => unreachable!("only an empty index is filled"),
            Entries::Fixed(leaves) if leaves.width() <= size_of::<u128>() => {
                let width = leaves.width();
                let mut entries: Vec<u128> = rows
                    .map(|(id, row)| {
                        if let Some(layout) = &self.numbers {
                            return layout.number(row, id);
                        }
                        let mut fixed = [0; ENTRY_MAX];
                        fixed_entry(columns, finds, row, id, &mut fixed);
                        u128::from_be_bytes(*fixed.first_chunk().expect("it is longer"))
                    })
                    .collect();
                entries.sort_unstable();
                entries.dedup();
                leaves.fill(entries.into_iter().map(|entry| Head { bytes: entry.to_be_bytes(), width }));
            }
            Entries::Fixed(leaves) => {
                let width = leaves.width();
                let mut entries = Vec::new();
                for (id, row) in rows {
                    let mut fixed = [0; ENTRY_MAX];
                    fixed_entry(columns, finds, row, id, &mut fixed);
                    entries.push(fixed);
                }
                entries.sort_unstable();
                entries.dedup();
                leaves.fill(entries.iter().map(|entry| &entry[..width]));
            }
            Entries::Variable(set) => {
                let expressions = self.expressions.as_deref();
                for mut entry in rows.filter_map(|(id, row)| any_entry(expressions, columns, finds, row, id))
                {
                    // A history's rows all have the number 0, and `has_duplicates` has to see both of two.
                    if expressions.is_some() && set.contains(&entry) {
                        *entry.last_mut().expect("it ends with a number") ^= 1;
                    }
                    set.insert(entry);
                }
            }
        }
    }

    /// Whether it is unique, and two of its entries have one key.
    pub(crate) fn has_duplicates(&self) -> bool {
        let mut before: Option<&[u8]> = None;
        self.unique.is_some()
            && self.range(Bound::Unbounded, Bound::Unbounded).any(|entry| {
                let length = match self.expressions {
                    Some(_) => entry.len() - ROW_ID,
                    None => key::measure(&self.columns, entry).expect("an entry is well formed"),
                };
                let key = &entry[..length];
                before.replace(key) == Some(key)
            })
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        match &self.entries {
            Entries::Clustering | Entries::Batch(_) => 0,
            Entries::Fixed(leaves) => leaves.allocated_bytes(),
            Entries::Variable(set) => set.allocated_bytes(),
        }
    }

    /// As [`Store::index_may_have`](crate::Store::index_may_have).
    #[inline]
    pub(crate) fn may_have(&self, prefix: &[u8]) -> bool {
        !matches!(&self.entries, Entries::Variable(set) if !set.may_have(prefix))
    }

    /// Whether the index is the clustering of its history.
    pub(crate) fn is_clustering(&self) -> bool {
        matches!(self.entries, Entries::Clustering)
    }

    /// The entries between the bounds, in order.
    pub(crate) fn range<'a>(&'a self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryRange<'a> {
        let to = match to {
            Bound::Unbounded => Bound::Unbounded,
            Bound::Included(to) => Bound::Included(to.to_vec()),
            Bound::Excluded(to) => Bound::Excluded(to.to_vec()),
        };
        let entries = match &self.entries {
            Entries::Clustering | Entries::Batch(_) => unreachable!("there are no entries to be asked"),
            Entries::Fixed(leaves) => EntryIter::Fixed(leaves.range(from)),
            Entries::Variable(set) => EntryIter::Variable(match from {
                Bound::Excluded(from) => {
                    // The keys that begin with the bound are below the bound with ones after it.
                    let above = [from, &[0xFF; 8]].concat();
                    set.range::<[u8], _>((Bound::Included(above.as_slice()), Bound::Unbounded))
                }
                from => set.range::<[u8], _>((from, Bound::Unbounded)),
            }),
        };
        EntryRange { entries, to }
    }

    /// The entries that are not below the encoding of their first columns. `finger` spares a search when it
    /// is what a call with a bound nearby has left.
    #[inline]
    pub(crate) fn entries_from(&self, from: &[u8], finger: &mut usize) -> EntryIter<'_> {
        match &self.entries {
            Entries::Fixed(leaves) => EntryIter::Fixed(leaves.range_near(from, finger)),
            _ => self.range(Bound::Included(from), Bound::Unbounded).entries,
        }
    }

    /// The entries below a bound, or all, the last one first.
    pub(crate) fn entries_before(&self, end: Option<&[u8]>) -> ReverseEntries<'_> {
        match &self.entries {
            Entries::Clustering | Entries::Batch(_) => unreachable!("there are no entries to be asked"),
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

    /// The number of the row that an entry finds.
    pub(crate) fn row_id(&self, entry: &[u8]) -> Option<u32> {
        matches!(self.finds, RowLookup::ByRowId).then(|| row_id(entry))
    }

    /// The rows of a history that an entry finds, oldest first.
    pub(crate) fn history_rows<'a>(&self, history: &'a HistoryRows, entry: &[u8]) -> Vec<RowRef<'a>> {
        let mut rows: Vec<_> = self.history_rows_back(history, entry).collect();
        rows.reverse();
        rows
    }

    /// The same rows, newest first.
    pub(crate) fn history_rows_back<'a>(
        &self,
        history: &'a HistoryRows,
        entry: &[u8],
    ) -> impl Iterator<Item = RowRef<'a>> {
        let (key_bytes, time_us) = self.clustering_of(entry);
        self.rows_among(
            history.up_to(history.keying.probe_encoded(key_bytes), time_us).of_time(time_us),
            entry,
        )
    }

    /// Those that an entry finds among the rows of its key and time.
    #[inline]
    pub(crate) fn rows_among<'a>(
        &self,
        rows: impl Iterator<Item = RowRef<'a>>,
        entry: &[u8],
    ) -> impl Iterator<Item = RowRef<'a>> {
        rows.filter(move |row| key::equals(*row, &self.entry_columns, entry))
    }

    /// The key, in its encoding, and the time by which an entry finds the rows of a history.
    #[inline]
    pub(crate) fn clustering_of<'e>(&self, mut entry: &'e [u8]) -> (&'e [u8], i64) {
        let RowLookup::ByClustering { key, time } = self.finds else { unreachable!("the rows have numbers") };
        let (mut key_bytes, mut time_us) = (&[][..], 0);
        for (position, column) in self.entry_columns.iter().enumerate() {
            let length = column.width().or_else(|| key::measure(&[*column], entry));
            let value;
            (value, entry) = entry.split_at(length.expect("an entry is well formed"));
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

    /// The rows of a history between the bounds of an index that is its clustering, in the index's order.
    pub(crate) fn clustered_rows<'a>(
        &self,
        history: &'a HistoryRows,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> Vec<RowRef<'a>> {
        let mut rows = Vec::new();
        let mut add = |of_key: History<'a>| {
            for row in of_key {
                let key = key::of_row(row, &self.columns);
                if is_above(&key, from) && is_below(&key, to) {
                    rows.push((key, row));
                }
            }
        };
        match self.one_key(from, to) {
            Some(key) => add(history.of(history.keying.probe_encoded(key))),
            None => history.keys().for_each(add),
        }
        // The rows came newest first; those with equal columns stay in the order in which they lie.
        rows.reverse();
        rows.sort_by(|a, b| a.0.cmp(&b.0));
        rows.into_iter().map(|(_, row)| row).collect()
    }

    /// The clustering key that all entries between the bounds begin with, if there is one.
    fn one_key<'b>(&self, from: Bound<&'b [u8]>, to: Bound<&[u8]>) -> Option<&'b [u8]> {
        let (Bound::Included(from) | Bound::Excluded(from)) = from else { return None };
        let (Bound::Included(to) | Bound::Excluded(to)) = to else { return None };
        let key = &from[..key::measure(&self.columns[..1], from)?];
        to.starts_with(key).then_some(key)
    }
}

/// An entry that is shorter than a number.
struct Head {
    bytes: [u8; size_of::<u128>()],
    width: usize,
}

impl AsRef<[u8]> for Head {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.width]
    }
}

fn row_id(entry: &[u8]) -> u32 {
    u32::from_be_bytes(*entry.last_chunk().expect("an entry ends with its row's number"))
}

/// Writes an entry of fixed width.
#[inline]
fn fixed_entry<'b>(
    columns: &[KeyColumn],
    finds: RowLookup,
    row: RowRef<'_>,
    id: u32,
    buffer: &'b mut [u8; ENTRY_MAX],
) -> &'b [u8] {
    let mut at = 0;
    for column in columns {
        let Slot::Fixed { offset } = column.slot else { unreachable!("the entry is fixed") };
        let width = column.width().expect("a fixed slot has a fixed type");
        key::encode_fixed(&row.fixed[offset as usize..], column.column_type, &mut buffer[at..at + width]);
        at += width;
    }
    if let RowLookup::ByRowId = finds {
        buffer[at..at + ROW_ID].copy_from_slice(&id.to_be_bytes());
        at += ROW_ID;
    }
    &buffer[..at]
}

fn entry(columns: &[KeyColumn], finds: RowLookup, row: RowRef<'_>, id: u32) -> Vec<u8> {
    let mut entry = key::of_row(row, columns);
    if let RowLookup::ByRowId = finds {
        entry.extend_from_slice(&id.to_be_bytes());
    }
    entry
}

/// The same by the expressions, if there are any. `None`: their index is not of that row.
fn any_entry(
    expressions: Option<&ExpressionKey>,
    columns: &[KeyColumn],
    finds: RowLookup,
    row: RowRef<'_>,
    id: u32,
) -> Option<Box<[u8]>> {
    let Some(expressions) = expressions else { return Some(entry(columns, finds, row, id).into()) };
    expressions.of(row).map(|key| [&key[..], &id.to_be_bytes()].concat().into())
}

/// Whether a key is not before a range's lower bound. An excluded bound excludes the keys that begin with it.
pub(crate) fn is_above(key: &[u8], from: Bound<&[u8]>) -> bool {
    match from {
        Bound::Unbounded => true,
        Bound::Included(from) => key >= from,
        Bound::Excluded(from) => key > from && !key.starts_with(from),
    }
}

/// Whether a key is not beyond a range's upper bound. An included bound includes the keys that begin with it.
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
    Variable(btree_set::Range<'a, Box<[u8]>>),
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

/// Entries of an index between two bounds.
#[derive(Debug)]
pub(crate) struct EntryRange<'a> {
    entries: EntryIter<'a>,
    to: Bound<Vec<u8>>,
}

/// Entries of an index, up to the last one.
#[derive(Debug)]
pub(crate) enum EntryIter<'a> {
    Fixed(LeavesRange<'a>),
    Variable(btree_set::Range<'a, Box<[u8]>>),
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
