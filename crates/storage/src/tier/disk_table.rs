//! The rows of one table on disk as of one flush, without regard to later deletes.
//!
//! Each row is stored under its *locator*. In a history table, that is its key and [`Position`]. In a keyed
//! table, it is the primary key, preceded by a timestamp if the table is stored in time order.
//!
//! [`Position`]: super::format::Position

use super::{
    Direction, DiskError, DiskView, SegmentCache,
    cache::TableCache,
    format::{
        COLUMNS_BYTES_MAX, DiskIndex, KeyRange, Metadata, PREFIX_BYTES, PRIMARY, ROWS, STAMP, Space, disk_key,
    },
};
use crate::{
    digest::row_hash,
    effect::split_row,
    key::{self, KeyColumn},
    shape::{Shape, key_columns},
};
use std::{
    borrow::Cow,
    sync::{Arc, OnceLock},
};
use tollgate_schema::{
    catalog::{TableDef, TableId, TableKind, TableOrganization},
    row::{RowBuf, RowRef},
};

#[derive(Clone, Debug)]
pub(crate) struct DiskTable {
    pub(super) id: TableId,
    pub(super) name: String,
    pub(super) shape: Shape,
    /// The columns at the start of a locator.
    pub(super) clustering: Vec<KeyColumn>,
    pub(super) metadata: Metadata,
    pub(super) view: Arc<dyn DiskView>,
    pub(super) cache: Arc<TableCache>,
    /// The sum of the row hashes. A layout change resets it, and flushes maintain it once it is known.
    pub(super) digest: Arc<OnceLock<u64>>,
    /// The stamp before the last flush, and the lowest value that the flush added to the expiry column.
    pub(super) last_flush: Option<(u64, i64)>,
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

/// Scans the keys in `from..to` and maps each entry. Raises read errors.
pub(super) fn scan_view<'a, T, F: FnMut(&[u8], &[u8]) -> T>(
    view: &'a dyn DiskView,
    [from, to]: [&[u8]; 2],
    direction: Direction,
    mut map: F,
) -> impl Iterator<Item = T> + use<'a, T, F> {
    let mut cursor = (from < to).then(|| view.range(from, to, direction));
    let next = move || {
        let (key, value) = cursor.as_mut()?.next().unwrap_or_else(|error| error.raise())?;
        Some(map(key, value))
    };
    std::iter::from_fn(next).fuse()
}

impl DiskTable {
    pub(super) fn new(
        id: TableId,
        table: &TableDef,
        metadata: Metadata,
        view: Arc<dyn DiskView>,
        cache: &Arc<SegmentCache>,
    ) -> DiskTable {
        let name = table.name.clone();
        let shape = Shape::new(table);
        let cache = TableCache::new(cache);
        let clustering =
            history_columns(table).unwrap_or_else(|| [metadata.order.as_slice(), &shape.key].concat());

        DiskTable {
            id,
            name,
            shape,
            clustering,
            metadata,
            view,
            cache,
            digest: Arc::default(),
            last_flush: None,
        }
    }

    /// Opens the table that a snapshot section describes.
    pub(crate) fn open(
        id: TableId,
        table: &TableDef,
        section: &[u8],
        (view, cache): &(Arc<dyn DiskView>, Arc<SegmentCache>),
    ) -> Result<DiskTable, String> {
        let (metadata, digest) = Metadata::decode(table, section).ok_or_else(|| {
            format!("the disk metadata of {} is malformed or has an unsupported version", table.name)
        })?;
        let stamp = view.get(&disk_key(id, STAMP, &[])).map_err(|error| error.to_string())?;
        if stamp.is_none_or(|stamp| stamp != metadata.stamp.to_le_bytes()) {
            return Err(format!("the data files of {} do not belong to this snapshot", table.name));
        }

        let digest = Arc::new(digest.map(OnceLock::from).unwrap_or_default());
        Ok(DiskTable { digest, ..DiskTable::new(id, table, metadata, view.clone(), cache) })
    }

    /// Returns the snapshot section that describes the table.
    pub(crate) fn section(&self, table: &TableDef) -> Vec<u8> {
        let mut section = self.id.to_le_bytes().to_vec();
        self.metadata.encode(table, self.digest.get().copied(), &mut section);
        section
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

    pub(super) fn get(&self, space: Space, key: &[u8]) -> Option<Vec<u8>> {
        self.view.get(&disk_key(self.id, space, key)).unwrap_or_else(|error| error.raise())
    }

    /// Scans part of a keyspace. `map` receives the keys without their table ID and keyspace.
    pub(super) fn scan<'a, T, F: FnMut(&[u8], &[u8]) -> T>(
        &'a self,
        space: Space,
        range: &KeyRange,
        direction: Direction,
        mut map: F,
    ) -> impl Iterator<Item = T> + use<'a, T, F> {
        debug_assert_ne!(space, STAMP, "the last keyspace has no successor to bound a scan");

        let to = match &range.to {
            Some(to) => disk_key(self.id, space, to),
            None => disk_key(self.id, space + 1, &[]),
        };
        let from = disk_key(self.id, space, &range.from);
        scan_view(&*self.view, [&from, &to], direction, move |key, value| map(&key[PREFIX_BYTES..], value))
    }

    /// Decodes and validates a stored row, and returns its image in the current layout.
    pub(super) fn image<'v>(&self, value: &'v [u8]) -> Cow<'v, [u8]> {
        let decode = || {
            let (version, image) = value.split_first_chunk()?;
            let mut image = Cow::Borrowed(image);
            // A row's layout version is the number of upgrades that preceded its write.
            for upgrade in self.metadata.upgrades.get(usize::from(u16::from_le_bytes(*version))..)? {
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
        self.decode(&self.get(ROWS, locator).unwrap_or_else(|| self.corrupt("a referenced row is missing")))
    }

    /// Splits an index entry into its encoded columns and its locator.
    pub(super) fn split_entry<'e>(&self, columns: &[KeyColumn], entry: &'e [u8]) -> (&'e [u8], &'e [u8]) {
        entry.split_at(key::encoded_len(columns, entry).unwrap_or_else(|| self.corrupt("a key is malformed")))
    }

    /// Returns the keyspace whose keys are the primary keys of a keyed table.
    pub(super) fn primary_space(&self) -> Space {
        if self.metadata.order.is_some() { PRIMARY } else { ROWS }
    }

    pub(super) fn digest(&self) -> u64 {
        *self.digest.get_or_init(|| {
            let hash = |_: &[u8], value: &[u8]| row_hash(self.split(&self.image(value)));
            self.scan(ROWS, &KeyRange::default(), Direction::Forward, hash).fold(0, u64::wrapping_add)
        })
    }
}
