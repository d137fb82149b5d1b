//! Asking the processor for memory before it is needed. Never changes what a program does.

use super::{RowId, Store, chunks::ChunkId, id_table::NO_ID, table::Body, view::View};
use crate::catalog::TableId;

/// A group of a stored view that is about to be counted.
#[derive(Clone, Copy, Debug)]
pub struct GroupAhead {
    view: TableId,
    tag: u32,
}

/// How far the way to the rows of a key is known. Each step asks for the memory that the next one reads:
/// [`Store::prefetch_key`], [`Store::prefetch_pointer`], [`Store::prefetch_row`], and of a history
/// [`Store::prefetch_rest`] and `prefetch_row` again. The store may change in any way between two steps.
#[derive(Clone, Copy, Debug)]
pub struct RowAhead {
    table: TableId,
    /// The key's tag at first, then the number of a row or a chunk.
    number: u32,
}

impl RowAhead {
    /// No step does anything with it.
    pub const NONE: RowAhead = RowAhead { table: TableId::MAX, number: NO_ID };
}

/// Lines of a row's strings that are asked for.
const STRING_LINES_MAX: usize = 4;

impl Store {
    /// Asks for what [`Store::find_int`] or [`Store::history`] will look at first.
    #[inline]
    pub fn prefetch_key(&self, table: TableId, key: i64) -> RowAhead {
        if let Some((ids, keying)) = self.ids_of(table)
            && let Some(probe) = keying.probe_integer(key)
            && let Some(address) = ids.address(probe.tag)
        {
            prefetch_line(address);
            // A search may go on in the next line.
            prefetch_line(address.wrapping_add(2));
            return RowAhead { table, number: probe.tag };
        }
        RowAhead::NONE
    }

    /// Asks for the pointer to the key's page. An entry with the key's tag is good enough: to compare keys
    /// would wait for the row.
    #[inline]
    pub fn prefetch_pointer(&self, ahead: RowAhead) -> RowAhead {
        let found = match self.body_of(ahead) {
            Some(Body::Rows(rows)) => {
                rows.ids().find(ahead.number, |_| true).inspect(|id| rows.rows.pages.prefetch_pointer(*id))
            }
            Some(Body::History(history)) => {
                let head = history.heads().find(ahead.number, |_| true);
                head.inspect(|head| history.chunk_pages().prefetch_pointer(ChunkId(*head)))
            }
            _ => None,
        };
        found.map_or(RowAhead::NONE, |number| RowAhead { number, ..ahead })
    }

    /// Asks for the row, or the chunk of a history, itself. Not for strings: most calls look at none.
    #[inline]
    pub fn prefetch_row(&self, ahead: RowAhead) -> RowAhead {
        match self.body_of(ahead) {
            Some(Body::Rows(rows)) => rows.rows.pages.prefetch(ahead.number),
            Some(Body::History(history)) => history.chunk_pages().prefetch(ChunkId(ahead.number)),
            _ => {}
        }
        ahead
    }

    /// Asks for the rest of a history's newest rows, and leads to the chunk before them if they are few.
    #[inline]
    pub fn prefetch_rest(&self, ahead: RowAhead) -> RowAhead {
        let Some(Body::History(history)) = self.body_of(ahead) else { return RowAhead::NONE };
        let older = history.chunk_pages().prefetch_newest(ChunkId(ahead.number));
        history.chunk_pages().prefetch_pointer(older);
        RowAhead { number: older.0, ..ahead }
    }

    #[inline]
    fn body_of(&self, ahead: RowAhead) -> Option<&Body> {
        Some(&self.tables.get(usize::from(ahead.table))?.body)
    }

    /// Asks for the strings of a row whose fixed part is here.
    #[inline]
    pub fn prefetch_strings(&self, table: TableId, row: RowId) {
        prefetch_bytes(self.row(table, row).tail);
    }

    /// Asks for what looking up that group, in the encoding of [`super::key`], looks at first. `None` when
    /// the view's rows are not stored.
    #[inline]
    pub fn prefetch_group(&self, view: TableId, group: &[u8]) -> Option<GroupAhead> {
        let tag = self.stored_view(view)?.prefetch(group);
        Some(GroupAhead { view, tag })
    }

    /// Asks for the group's row: some time after [`Store::prefetch_group`].
    #[inline]
    pub fn prefetch_group_row(&self, group: GroupAhead) {
        self.stored_view(group.view).iter().for_each(|view| view.prefetch_row(group.tag));
    }

    /// Asks for the strings of the group's row: some time after [`Store::prefetch_group_row`].
    #[inline]
    pub fn prefetch_group_strings(&self, group: GroupAhead) {
        self.stored_view(group.view).iter().for_each(|view| view.prefetch_strings(group.tag));
    }

    fn stored_view(&self, view: TableId) -> Option<&View> {
        matches!(self.table(view).body, Body::View).then(|| self.view(view))
    }
}

/// Asks for the beginning of these bytes.
#[inline]
pub(crate) fn prefetch_bytes(bytes: &[u8]) {
    const LINE: usize = 64;
    bytes.chunks(LINE).take(STRING_LINES_MAX).for_each(|line| prefetch_line(line.as_ptr()));
    // They may begin in the middle of a line and end on one more.
    bytes.last().into_iter().for_each(|last| prefetch_line(&raw const *last));
}

/// Asks for the cache line at that address.
#[inline]
pub fn prefetch_line<T>(address: *const T) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        #[allow(unsafe_code, reason = "the intrinsic takes any address")]
        // SAFETY: a prefetch reads nothing the program sees and does not fault, whatever the address; every
        // x86_64 has it.
        unsafe {
            _mm_prefetch::<_MM_HINT_T0>(address.cast());
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ddl, dynamic, value::Value};

    #[test]
    fn steps_take_any_number_for_tables_may_change_between_them() {
        let schema = "CREATE TABLE cards (id INTEGER NOT NULL, at TIMESTAMP NOT NULL, PRIMARY KEY (id));
            CREATE TABLE taps (id INTEGER NOT NULL, at TIMESTAMP NOT NULL);
            PARTITION TABLE taps ON COLUMN id;
            CREATE INDEX taps_of_card ON taps (id, at);";
        let mut store = Store::new(ddl::parse(schema).unwrap().into());
        for table in 0..2 {
            dynamic::insert(&mut store, table, &[Value::Integer(7), Value::Timestamp(1)], 0).unwrap();
            let found = |key| store.prefetch_pointer(store.prefetch_key(table, key)).number;
            assert_eq!((found(7), found(8)), (0, NO_ID));
        }
        for number in (0..4096).chain((0..=u32::MAX).step_by(1 << 20)) {
            for ahead in (0..3).map(|table| RowAhead { table, number }) {
                store.prefetch_pointer(ahead);
                store.prefetch_row(store.prefetch_rest(store.prefetch_row(ahead)));
            }
        }
    }
}
