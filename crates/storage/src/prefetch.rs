//! Prefetching of rows and view groups by key. It affects speed only, never results.

use crate::{
    Store,
    chunks::ChunkId,
    cpu_cache::{BATCH_KEYS, prefetch_bytes, prefetch_entry},
    hashed_rows::HashedRows,
    history::HistoryRows,
    id_table::{IdTable, bytes_tag, integer_tag},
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

/// The rows of many keys, asked for together. The way to a row leads through a hash table and a directory of
/// pages, and each step reads what the one before found. So each step is taken for all keys before the next:
/// the processor then waits for many addresses, and for their translations, in the time of one.
#[derive(Debug)]
pub struct RowPrefetch<'a> {
    /// With the key's tag at first, then the number of its row.
    rows: Vec<(&'a HashedRows, u32, Extent)>,
    /// With the key's tag at first, then the number of a chunk; and how many more rows are wanted.
    histories: Vec<(&'a HistoryRows, u64, usize)>,
}

/// How much of a key is asked for.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    /// Of a history.
    pub newest_rows: usize,
    /// Of a keyed table's row: most calls look at none.
    pub has_strings: bool,
}

/// What a key is looked for by.
#[derive(Clone, Copy, Debug)]
pub struct KeyTag(u32);

impl KeyTag {
    /// Of a key that is one integer.
    #[inline]
    pub fn of_integer(key: i64) -> KeyTag {
        KeyTag(integer_tag(key))
    }

    /// Of any other key, in the encoding of [`crate::key`].
    #[inline]
    pub fn of_encoded(key: &[u8]) -> KeyTag {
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

    /// Adds a key of a table, if there is such a table.
    #[inline]
    pub fn add(&mut self, store: &'a Store, table: TableId, KeyTag(tag): KeyTag, extent: Extent) {
        match store.tables.get(usize::from(table)).map(|table| &table.body) {
            Some(Body::Rows(rows)) => self.rows.push((rows, tag, extent)),
            Some(Body::History(history)) => self.histories.push((history, tag.into(), extent.newest_rows)),
            _ => {}
        }
    }

    /// Adds the key of a row that is about to be written, if it is one integer.
    #[inline]
    pub(crate) fn add_row(&mut self, store: &'a Store, table: TableId, fixed: &[u8]) {
        let key = store.keying_of(table).and_then(|keying| keying.integer(RowRef { fixed, tail: &[] }));
        if let Some(key) = key {
            self.add(store, table, KeyTag::of_integer(key), Extent { newest_rows: 1, has_strings: false });
        }
    }

    /// Asks for all that was added.
    pub fn run(self) {
        let RowPrefetch { mut rows, mut histories } = self;
        // An entry with the key's tag is good enough: to compare keys would wait for the row.
        let find =
            |ids: &IdTable, number: &mut u32| ids.find(*number, |_| true).map(|id| *number = id).is_some();
        histories.iter().for_each(|(history, tag, _)| prefetch_entry(history.heads(), *tag as u32));
        rows.iter().for_each(|(table, tag, _)| prefetch_entry(table.ids(), *tag));
        histories.retain_mut(|(history, number, _)| {
            history.heads().find(*number as u32, |_| true).map(|id| *number = id.0).is_some()
        });
        rows.retain_mut(|(table, number, _)| find(table.ids(), number));
        rows.iter().for_each(|(table, id, _)| table.rows.pages.prefetch(*id));
        let with_strings = rows.iter().filter(|(.., extent)| extent.has_strings);
        with_strings.for_each(|(table, id, _)| prefetch_bytes(table.rows.pages.row(*id).tail));
        histories.iter().for_each(|(history, id, _)| history.chunk_pages().prefetch_header(ChunkId(*id)));
        while !histories.is_empty() {
            histories.retain_mut(
                #[inline(always)]
                |(history, id, wanted)| {
                    let older = history.chunk_pages().prefetch_newest(ChunkId(*id), *wanted);
                    older.map(|older| (ChunkId(*id), *wanted) = older).is_some()
                },
            );
        }
    }
}

impl Store {
    /// Asks for the place where a keyed table looks for a key, or adds it.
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
            let tag = self.views[usize::from(view)].as_mut().and_then(|stored| stored.prefetch_for(row));
            groups.extend(tag.map(|tag| GroupPrefetch { view, tag }));
        }
    }

    /// Asks for the group's row: some time after [`Store::prefetch_groups_of`].
    #[inline]
    pub(crate) fn prefetch_group_row(&self, group: GroupPrefetch) {
        self.stored_view(group.view).iter().for_each(|view| view.prefetch_row(group.tag));
    }

    /// Asks for the strings of the group's row: some time after [`Store::prefetch_group_row`].
    #[inline]
    pub(crate) fn prefetch_group_strings(&self, group: GroupPrefetch) {
        self.stored_view(group.view).iter().for_each(|view| view.prefetch_strings(group.tag));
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
    fn any_key_of_any_table_may_be_asked_for() {
        let schema = "CREATE TABLE cards (id INTEGER NOT NULL, at TIMESTAMP NOT NULL, PRIMARY KEY (id));
            CREATE TABLE taps (id INTEGER NOT NULL, at TIMESTAMP NOT NULL);
            PARTITION TABLE taps ON COLUMN id;
            CREATE INDEX taps_of_card ON taps (id, at);";
        let mut store = Store::new(ddl::parse(schema).unwrap().into());
        for (table, at) in (0..200).map(|at| (1, at)).chain([(0, 0)]) {
            dynamic::insert(&mut store, table, &[Value::Integer(7), Value::Timestamp(at)], 0).unwrap();
        }
        let tags = [KeyTag::of_integer(7), KeyTag::of_integer(i64::MIN), KeyTag::of_encoded(b"")];
        for newest_rows in [0, 1, 100, usize::MAX] {
            let extent = Extent { newest_rows, has_strings: newest_rows > 0 };
            let mut prefetch = RowPrefetch::default();
            for table in 0..3 {
                tags.iter().for_each(|tag| prefetch.add(&store, table, *tag, extent));
            }
            assert_eq!((prefetch.rows.len(), prefetch.histories.len()), (3, 3));
            prefetch.run();
        }
    }
}
