//! The rows of one table on disk as of one flush, without regard to later deletes.
//!
//! Each row is stored under its *locator*. In a history table, that is its key and [`Position`]. In a keyed
//! table, it is the primary key, preceded by a timestamp if the table is stored in time order. Every locator
//! ends with the value of the table's time column.

use super::{
    ALL_TIMES, Direction, DiskError, DiskTree, NEVER, Scan, SegmentCache, TIME_BYTES, Trees,
    cache::{TableCache, lock},
    encode_time,
    format::{COLUMNS_BYTES_MAX, DiskIndex, Key, KeyRange, Metadata, Position, SEARCH_BYTES_MAX, concat},
    read_limit,
    resident::Resident,
    time_of_key,
};
use crate::{
    effect::split_row,
    expiry::time_of,
    history::TimeColumn,
    id_table::bytes_hash,
    key::{self, KeyColumn},
    shape::{Shape, ShapeKind, key_columns},
};
use std::{
    borrow::Cow,
    ops::{Bound, RangeInclusive},
    sync::{Arc, Mutex},
};
use tollgate_schema::{
    catalog::{TableDef, TableId, TableKind, TableOrganization},
    row::{RowBuf, RowRef, Slot},
};

/// The number of slots for primary keys that are known to be absent.
const ABSENT_KEYS: usize = 64;

#[derive(Clone, Debug)]
pub(crate) struct DiskTable {
    pub(super) id: TableId,
    pub(super) name: String,
    pub(super) shape: Shape,
    /// The columns at the start of a locator.
    pub(super) clustering: Vec<KeyColumn>,
    pub(super) metadata: Metadata,
    pub(super) cache: Arc<TableCache>,
    /// The newest rows, if this is a history table.
    pub(super) resident: Option<Arc<Resident>>,
    /// A direct-mapped cache of absent primary keys. Reading ahead, detecting a retry and inserting all look
    /// up the same new key.
    pub(super) absent_keys: Arc<Mutex<Vec<Key>>>,
}

/// Returns whether `columns` starts with `prefix`. Ignores types, because widening one changes no encoding.
pub(super) fn starts_with(columns: &[KeyColumn], prefix: &[KeyColumn]) -> bool {
    columns.len() >= prefix.len() && columns.iter().zip(prefix).all(|(left, right)| left.slot == right.slot)
}

pub(super) fn is_same(left: &[KeyColumn], right: &[KeyColumn]) -> bool {
    left.len() == right.len() && starts_with(left, right)
}

/// Returns the key and timestamp columns of a history table, or `None` for any other table.
pub(super) fn history_columns(table: &TableDef) -> Option<Vec<KeyColumn>> {
    let TableKind::Table(TableOrganization::History { key, time }) = table.kind else { return None };
    Some(key_columns(table, &[key, time]))
}

/// Scans a range of a tree and maps each entry. Raises read errors.
pub(super) fn scan_tree<'a, T, F: FnMut(&[u8], &[u8]) -> T>(
    tree: &'a dyn DiskTree,
    range: &KeyRange,
    direction: Direction,
    mut map: F,
) -> impl Iterator<Item = T> + use<'a, T, F> {
    fn truncate(key: &[u8]) -> &[u8] {
        &key[..key.len().min(SEARCH_BYTES_MAX)]
    }

    let from = truncate(&range.from);
    let to = range.to.as_deref().map(truncate);
    let prefix = from.get(..range.prefix_len).filter(|prefix| !prefix.is_empty());
    let is_empty = to.is_some_and(|to| to <= from) || range.times.is_empty();
    let mut cursor =
        (!is_empty).then(|| tree.scan(&Scan { from, to, prefix, times: range.times.clone(), direction }));

    let mut cost = read_limit::SEEK_ROWS;
    let next = move || {
        let (key, value) = cursor.as_mut()?.next().unwrap_or_else(|error| error.raise())?;
        read_limit::spend(std::mem::replace(&mut cost, 1));
        Some(map(key, value))
    };
    std::iter::from_fn(next).fuse()
}

impl DiskTable {
    pub(super) fn new(
        id: TableId,
        definition: &TableDef,
        metadata: Metadata,
        cache: &Arc<SegmentCache>,
    ) -> DiskTable {
        let shape = Shape::new(definition);
        let is_history = shape.kind == ShapeKind::History;
        let clustering =
            history_columns(definition).unwrap_or_else(|| [metadata.order.as_slice(), &shape.key].concat());
        let newest_us = metadata.histogram.buckets.iter().map(|bucket| bucket.newest_us).max();

        let mut table = DiskTable {
            id,
            name: definition.name.clone(),
            shape,
            clustering,
            metadata,
            cache: TableCache::new(cache, is_history),
            resident: None,
            absent_keys: Arc::default(),
        };
        table.resident = is_history.then(|| Arc::new(Resident::new(&table, newest_us)));
        table
    }

    /// Opens the table that a snapshot section describes.
    pub(crate) fn open(
        id: TableId,
        definition: &TableDef,
        section: &[u8],
        (trees, cache): &(Trees, Arc<SegmentCache>),
    ) -> Result<DiskTable, String> {
        let trees = trees.range((id, 0)..=(id, u16::MAX)).map(|(_, tree)| tree.clone());
        let metadata = Metadata::decode(definition, section, trees);

        metadata
            .map(|metadata| DiskTable::new(id, definition, metadata, cache))
            .filter(|table| table.supports_ttl(definition))
            .ok_or_else(|| {
                format!("the disk metadata of {} is malformed or lacks its data files", definition.name)
            })
    }

    /// Returns the snapshot section that describes the table.
    pub(crate) fn section(&self, table: &TableDef) -> Vec<u8> {
        let mut section = self.id.to_le_bytes().to_vec();
        self.metadata.encode(table, &mut section);
        section
    }

    pub(crate) fn estimated_count(&self) -> u64 {
        self.metadata.histogram.rows_from(i64::MIN)
    }

    /// Returns whether the rows can expire by the TTL of `definition`, which must have the same layout.
    pub(super) fn supports_ttl(&self, definition: &TableDef) -> bool {
        definition.ttl.as_ref().is_none_or(|ttl| self.is_time_column(definition.layout.slots[ttl.column]))
    }

    pub(super) fn is_time_column(&self, slot: Slot) -> bool {
        self.metadata.time.is_some_and(|time| time.slot == slot)
    }

    /// Returns the column by which the rows of each key are sorted, if this is a history table.
    pub(super) fn history_timestamp(&self) -> Option<TimeColumn> {
        match (self.shape.kind, self.clustering.get(1)?.slot) {
            (ShapeKind::History, Slot::Fixed { offset }) => Some(TimeColumn { offset: offset as usize }),
            _ => None,
        }
    }

    pub(super) fn resident(&self) -> &Resident {
        self.resident.as_ref().expect("the table is a history")
    }

    /// Returns the value of a row's time column.
    pub(super) fn time_of(&self, row: RowRef<'_>) -> i64 {
        time_of(row, self.metadata.time)
    }

    /// Returns the locator of a row of a keyed table.
    pub(super) fn locator(&self, row: RowRef<'_>) -> Vec<u8> {
        let mut locator = Vec::with_capacity(64);
        for column in &self.clustering {
            key::push_column(row, *column, &mut locator);
        }

        locator.extend_from_slice(&encode_time(self.time_of(row)));
        locator
    }

    /// Returns the number of clustering columns that form the prefix of a locator.
    pub(super) fn prefix_columns(&self) -> usize {
        match self.shape.kind {
            ShapeKind::History => 1,
            _ if self.metadata.order.is_some() => 0,
            _ => self.clustering.len(),
        }
    }

    pub(super) fn prefix_len(&self, locator: &[u8]) -> usize {
        self.split_entry(&self.clustering[..self.prefix_columns()], locator).0.len()
    }

    pub(super) fn position_of(&self, locator: &[u8], key: &[u8]) -> Position {
        Position::decode(locator, key).unwrap_or_else(|| self.corrupt("a key is malformed"))
    }

    /// Returns whether the row's key is short enough for the disk. Other rows stay in memory.
    pub(crate) fn accepts(&self, row: RowRef<'_>) -> bool {
        // An encoded string is at most twice as long, and a column appears at most twice.
        2 * (row.fixed.len() + row.tail.len()) <= COLUMNS_BYTES_MAX
            || key::of_row(row, &self.clustering).len() <= COLUMNS_BYTES_MAX
    }

    /// Returns whether the order of the rows serves an index on `columns`, which then needs no entries.
    pub(super) fn is_ordered_by(&self, columns: &[KeyColumn]) -> bool {
        starts_with(&self.clustering, columns) || starts_with(columns, &self.clustering)
    }

    pub(super) fn index(&self, columns: &[KeyColumn]) -> Option<&DiskIndex> {
        self.metadata.indexes.iter().find(|index| is_same(&index.columns, columns))
    }

    #[cold]
    pub(super) fn corrupt(&self, problem: &str) -> ! {
        DiskError(format!("the data of {} is corrupt: {problem}", self.name)).raise()
    }

    /// Scans a range of locators.
    pub(super) fn scan_rows<'a, T, F: FnMut(&[u8], &[u8]) -> T>(
        &'a self,
        range: &KeyRange,
        direction: Direction,
        map: F,
    ) -> impl Iterator<Item = T> + use<'a, T, F> {
        scan_tree(&*self.metadata.rows, range, direction, map)
    }

    /// Converts bounds on a tree whose keys start with `columns`, and derives the prefix and the times that
    /// let a scan skip files.
    pub(super) fn key_range(
        &self,
        columns: &[KeyColumn],
        prefix_columns: usize,
        bounds: [Bound<&[u8]>; 2],
    ) -> KeyRange {
        let [from, to] = bounds.map(|bound| match bound {
            Bound::Included(key) | Bound::Excluded(key) => key,
            Bound::Unbounded => &[],
        });
        let common_len = |count: usize| {
            key::encoded_len(&columns[..count], from).filter(|len| to.starts_with(&from[..*len]))
        };

        let mut range = KeyRange::new(bounds[0], bounds[1]);
        range.prefix_len = common_len(prefix_columns).unwrap_or(0);

        let is_time =
            |column: &KeyColumn| self.is_time_column(column.slot) && column.width() == Some(TIME_BYTES);
        if let Some(offset) = columns.iter().position(is_time).and_then(common_len) {
            let time = |bound: &[u8]| bound.get(offset..offset + TIME_BYTES).map(time_of_key);
            range.times = self.stored_times(time(from).unwrap_or(i64::MIN)..=time(to).unwrap_or(i64::MAX));
        }

        range
    }

    /// Returns the times of the rows whose time column is in `values`. NULL sorts first but is stored last.
    fn stored_times(&self, values: RangeInclusive<i64>) -> RangeInclusive<i64> {
        if *values.start() == i64::MIN && self.metadata.histogram.has_nulls() { ALL_TIMES } else { values }
    }

    /// Returns the times that the rows of a history table can have if their timestamps are in `window`.
    pub(super) fn history_times(&self, window: RangeInclusive<i64>) -> RangeInclusive<i64> {
        if self.is_time_column(self.clustering[1].slot) {
            return self.stored_times(window);
        }

        let first = self.metadata.histogram.buckets.iter().find(|bucket| bucket.newest_us >= *window.start());
        first.map_or(NEVER, |bucket| bucket.first)..=NEVER
    }

    /// Returns the locators of the history rows with this key and a timestamp in `window`.
    pub(super) fn history_range(&self, key: &[u8], window: RangeInclusive<i64>) -> KeyRange {
        let first = concat(&[key, &encode_time(*window.start())]);
        let last = concat(&[key, &encode_time(*window.end())]);
        let range = KeyRange::new(Bound::Included(&first), Bound::Included(&last));
        KeyRange { prefix_len: key.len(), times: self.history_times(window), ..range }
    }

    /// Decodes and validates a stored row, and returns its image in the current layout.
    pub(super) fn image<'v>(&self, value: &'v [u8]) -> Cow<'v, [u8]> {
        let decode = || {
            let (version, image) = value.split_first_chunk()?;
            let mut image = Cow::Borrowed(image);
            let applied = u16::from_le_bytes(*version).wrapping_sub(self.metadata.oldest_layout);
            for upgrade in self.metadata.upgrades.get(usize::from(applied)..)? {
                image = Cow::Owned(upgrade.apply(&image)?);
            }

            let (_, rest) = split_row(&self.shape, &image).ok()?;
            rest.is_empty().then_some(image)
        };

        decode().unwrap_or_else(|| self.corrupt("a row does not match its layout"))
    }

    pub(super) fn split<'v>(&self, image: &'v [u8]) -> RowRef<'v> {
        let (fixed, tail) = image.split_at(self.shape.layout.fixed_width);
        RowRef { fixed, tail }
    }

    pub(super) fn decode(&self, value: &[u8]) -> RowBuf {
        self.split(&self.image(value)).to_buf()
    }

    /// Returns a row, which must exist.
    pub(super) fn row(&self, locator: &[u8]) -> RowBuf {
        let time = time_of_key(locator);
        let range = KeyRange::new(Bound::Included(locator), Bound::Included(locator));
        let range = KeyRange { prefix_len: self.prefix_len(locator), times: time..=time, ..range };

        let row = self.scan_rows(&range, Direction::Forward, |_, value| self.decode(value)).next();
        row.unwrap_or_else(|| self.corrupt("a referenced row is missing"))
    }

    /// Splits a key after its encoded `columns`. The rest of an index entry is a locator.
    pub(super) fn split_entry<'e>(&self, columns: &[KeyColumn], entry: &'e [u8]) -> (&'e [u8], &'e [u8]) {
        let len = key::encoded_len(columns, entry).filter(|len| len + TIME_BYTES <= entry.len());
        entry.split_at(len.unwrap_or_else(|| self.corrupt("a key is malformed")))
    }

    /// Returns the tree whose prefixes are the primary keys.
    fn primary_tree(&self) -> &dyn DiskTree {
        match self.metadata.order {
            Some(_) => {
                &*self.index(&self.shape.key).unwrap_or_else(|| self.corrupt("an index is missing")).entries
            }
            None => &*self.metadata.rows,
        }
    }

    /// Returns `false` if a primary key is known to be absent. Performs no I/O.
    pub(super) fn may_have_key(&self, key: &[u8]) -> bool {
        if lock(&self.absent_keys).get(absent_slot(key)).is_some_and(|absent| **absent == *key) {
            return false;
        }

        let may_exist = key.len() <= COLUMNS_BYTES_MAX && self.primary_tree().may_contain(key, &ALL_TIMES);
        if !may_exist {
            self.record_absent(key);
        }

        may_exist
    }

    fn record_absent(&self, key: &[u8]) {
        let mut absent_keys = lock(&self.absent_keys);
        absent_keys.resize_with(ABSENT_KEYS, Key::new);
        absent_keys[absent_slot(key)] = Key::from(key);
    }

    /// Looks up a row by its encoded primary key, unless `is_hidden` accepts its locator.
    pub(super) fn get(&self, key: &[u8], is_hidden: impl Fn(&[u8]) -> bool) -> Option<RowBuf> {
        if !self.may_have_key(key) {
            return None;
        }

        let read = |entry: &[u8], value: &[u8]| {
            if self.metadata.order.is_none() {
                return (!is_hidden(entry)).then(|| self.decode(value));
            }

            let (_, locator) = self.split_entry(&self.shape.key, entry);
            (!is_hidden(locator)).then(|| self.row(locator))
        };

        let range =
            KeyRange { prefix_len: key.len(), ..KeyRange::new(Bound::Included(key), Bound::Included(key)) };
        let found = scan_tree(self.primary_tree(), &range, Direction::Forward, read).next();
        if found.is_none() {
            self.record_absent(key);
        }

        found.flatten()
    }
}

fn absent_slot(key: &[u8]) -> usize {
    bytes_hash(key) as usize % ABSENT_KEYS
}
