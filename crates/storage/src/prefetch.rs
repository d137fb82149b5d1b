//! Prefetching of rows and view groups by key. It affects speed only, never results.

use crate::{
    Store,
    chunks::ChunkId,
    cpu_cache::{BATCH_KEYS, prefetch_bytes, prefetch_entry},
    hashed_rows::HashedRows,
    history::HistoryRows,
    id_table::{bytes_tag, integer_tag},
    table::Body,
    view::View,
};
use tollgate_schema::{catalog::TableId, row::RowRef};

/// A group of a materialized view that is about to be updated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupPrefetch {
    view: TableId,
    tag: u32,
}

/// A batch of keys whose rows are prefetched together.
///
/// Finding a row takes several dependent loads, through a hash table and a page directory. Running each step
/// for all keys before starting the next lets the CPU overlap the cache and TLB misses.
#[derive(Debug)]
pub struct RowPrefetch<'a> {
    /// Keyed table lookups. The `u32` starts as the key's tag and is replaced by the row ID.
    rows: Vec<(&'a HashedRows, u32, Extent)>,
    /// History lookups. The `u64` starts as the key's tag and is replaced by a chunk ID. The `usize` is the
    /// number of rows left to prefetch.
    histories: Vec<(&'a HistoryRows, u64, usize)>,
}

/// The amount of data to prefetch for a key.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    /// The number of recent rows to prefetch from a history table.
    pub newest_rows: usize,
    /// Whether to prefetch the strings of a row in a keyed table. Most calls do not read them.
    pub has_strings: bool,
}

/// The hash of a key.
#[derive(Clone, Copy, Debug)]
pub struct KeyTag(u32);

impl KeyTag {
    /// Hashes a key that is a single integer.
    #[inline]
    pub fn from_integer(key: i64) -> KeyTag {
        KeyTag(integer_tag(key))
    }

    /// Hashes any other key, encoded as described in [`crate::key`].
    #[inline]
    pub fn from_encoded(key: &[u8]) -> KeyTag {
        KeyTag(bytes_tag(key))
    }
}

impl Default for RowPrefetch<'_> {
    fn default() -> Self {
        RowPrefetch { rows: Vec::with_capacity(Self::KEYS), histories: Vec::with_capacity(Self::KEYS) }
    }
}

impl<'a> RowPrefetch<'a> {
    /// Recommended number of keys per batch.
    pub const KEYS: usize = BATCH_KEYS;

    /// Adds a key to the batch. Unknown tables, streams and views are ignored.
    #[inline]
    pub fn add(&mut self, store: &'a Store, table: TableId, KeyTag(tag): KeyTag, extent: Extent) {
        match store.tables.get(usize::from(table)).map(|table| &table.body) {
            Some(Body::Rows(rows)) => self.rows.push((rows, tag, extent)),
            Some(Body::History(history)) => self.histories.push((history, tag.into(), extent.newest_rows)),
            _ => {}
        }
    }

    /// Adds the key of a row that is about to be written, if the key is a single integer.
    #[inline]
    pub(crate) fn add_row(&mut self, store: &'a Store, table: TableId, fixed: &[u8]) {
        let key = store.keying_of(table).and_then(|keying| keying.integer(RowRef { fixed, tail: &[] }));
        if let Some(key) = key {
            self.add(store, table, KeyTag::from_integer(key), Extent { newest_rows: 1, has_strings: false });
        }
    }

    /// Prefetches the rows of all keys in the batch.
    pub fn run(self) {
        let RowPrefetch { mut rows, mut histories } = self;

        for (history, tag, _) in histories.iter() {
            prefetch_entry(history.heads(), *tag as u32);
        }
        for (table, tag, _) in rows.iter() {
            prefetch_entry(table.ids(), *tag);
        }

        // Match by hash tag only, because comparing keys would have to wait for the row to load from memory.
        histories.retain_mut(|(history, number, _)| {
            let Some(head) = history.heads().find(*number as u32, |_| true) else { return false };
            *number = head.0;
            true
        });
        rows.retain_mut(|(table, number, _)| {
            let Some(id) = table.ids().find(*number, |_| true) else { return false };
            *number = id;
            true
        });

        for (table, id, _) in rows.iter() {
            table.rows.pages.prefetch(*id);
        }
        for (table, id, extent) in &rows {
            if extent.has_strings {
                prefetch_bytes(table.rows.pages.row(*id).tail);
            }
        }
        for (history, id, _) in histories.iter() {
            history.chunk_pages().prefetch_header(ChunkId(*id));
        }

        // Each pass follows one more link of every history that still lacks rows.
        while !histories.is_empty() {
            histories.retain_mut(
                #[inline(always)]
                |(history, id, wanted)| {
                    let next = history.chunk_pages().prefetch_newest(ChunkId(*id), *wanted);
                    let Some((older, remaining)) = next else { return false };
                    *id = older.0;
                    *wanted = remaining;
                    true
                },
            );
        }
    }
}

impl Store {
    /// Prefetches the hash table slot for a key of a keyed table.
    #[inline]
    pub fn prefetch_key(&self, table: TableId, KeyTag(tag): KeyTag) {
        prefetch_entry(self.table(table).rows().ids(), tag);
    }

    /// Prefetches the hash entries of the view groups for a stream row, and adds the groups to `groups`.
    pub(crate) fn prefetch_groups_of(
        &mut self,
        stream: TableId,
        row: RowRef<'_>,
        groups: &mut Vec<GroupPrefetch>,
    ) {
        for &view in &self.tables[usize::from(stream)].views {
            if let Some(stored) = &mut self.views[usize::from(view)]
                && let Some(tag) = stored.prefetch_for(row)
            {
                groups.push(GroupPrefetch { view, tag });
            }
        }
    }

    /// Prefetches the group's row. Call this some time after [`Store::prefetch_groups_of`].
    #[inline]
    pub(crate) fn prefetch_group_row(&self, group: GroupPrefetch) {
        if let Some(view) = self.stored_view(group.view) {
            view.prefetch_row(group.tag);
        }
    }

    /// Prefetches the strings of the group's row. Call this some time after [`Store::prefetch_group_row`].
    #[inline]
    pub(crate) fn prefetch_group_strings(&self, group: GroupPrefetch) {
        if let Some(view) = self.stored_view(group.view) {
            view.prefetch_strings(group.tag);
        }
    }

    fn stored_view(&self, view: TableId) -> Option<&View> {
        matches!(self.table(view).body, Body::View).then(|| self.view(view))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dynamic;
    use tollgate_schema::{ddl, value::Value};

    #[test]
    fn prefetch_accepts_missing_keys_and_tables() {
        let schema = "CREATE TABLE cards (id INTEGER NOT NULL, at TIMESTAMP NOT NULL, PRIMARY KEY (id));
            CREATE TABLE taps (id INTEGER NOT NULL, at TIMESTAMP NOT NULL);
            PARTITION TABLE taps ON COLUMN id;
            CREATE INDEX taps_of_card ON taps (id, at);";
        let mut store = Store::new(ddl::parse(schema).unwrap().into());

        for (table, at) in (0..200).map(|at| (1, at)).chain([(0, 0)]) {
            dynamic::insert(&mut store, table, &[Value::Integer(7), Value::Timestamp(at)], 0).unwrap();
        }

        let tags = [KeyTag::from_integer(7), KeyTag::from_integer(i64::MIN), KeyTag::from_encoded(b"")];
        for newest_rows in [0, 1, 100, usize::MAX] {
            let extent = Extent { newest_rows, has_strings: newest_rows > 0 };
            let mut prefetch = RowPrefetch::default();
            for table in 0..3 {
                for tag in tags.iter() {
                    prefetch.add(&store, table, *tag, extent);
                }
            }

            assert_eq!((prefetch.rows.len(), prefetch.histories.len()), (3, 3));
            prefetch.run();
        }
    }
}
