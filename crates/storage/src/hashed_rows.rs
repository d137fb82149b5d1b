//! Hash-indexed row storage. Keyed tables hash the primary key, and heaps hash the entire row. Secondary
//! indexes, views and undo are handled elsewhere.

use crate::{
    id_table::{IdTable, bytes_tag},
    keying::{Keying, Probe},
    rows::Rows,
};
use tollgate_schema::row::RowRef;

#[derive(Clone, Debug)]
pub(crate) struct HashedRows {
    pub(crate) rows: Rows,
    pub(crate) ids: IdTable,
    /// `None` for a heap.
    pub(crate) keying: Option<Keying>,
    /// A buffer for the key of a new row.
    scratch: Vec<u8>,
}

/// The tag of a row whose primary key has been verified to be unused.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Vacancy(u32);

impl HashedRows {
    pub(crate) fn new(width: usize, has_tails: bool, keying: Option<Keying>) -> HashedRows {
        let rows = Rows::new(width, has_tails);
        HashedRows { rows, ids: IdTable::default(), keying, scratch: Vec::new() }
    }

    pub(crate) fn keying(&self) -> &Keying {
        self.keying.as_ref().expect("the table has a primary key")
    }

    #[inline(always)]
    pub(crate) fn find(&self, probe: Probe<'_>) -> Option<u32> {
        self.ids.find(probe.tag, |id| probe.matches(|| self.rows.pages.row(id)))
    }

    /// Returns the ID of the row with the same primary key as `row`. For a heap, finds an equal row.
    #[inline]
    pub(crate) fn find_matching(&self, row: RowRef<'_>) -> Option<u32> {
        match &self.keying {
            Some(keying) => {
                let mut scratch = Vec::new();
                self.find(keying.probe_row(row, &mut scratch))
            }
            None => self.ids.find(image_tag(row), |id| self.rows.pages.row(id) == row),
        }
    }

    /// Returns the hash tag under which the row's ID is stored.
    #[inline]
    pub(crate) fn tag(&self, row: RowRef<'_>) -> u32 {
        match &self.keying {
            Some(keying) => {
                let mut scratch = Vec::new();
                keying.probe_row(row, &mut scratch).tag
            }
            None => image_tag(row),
        }
    }

    /// Returns whether two rows have the same primary key or, for a heap, are equal.
    #[inline]
    pub(crate) fn same_key(&self, left: RowRef<'_>, right: RowRef<'_>) -> bool {
        match &self.keying {
            Some(keying) => keying.same(left, right),
            None => left == right,
        }
    }

    /// Checks that `row` can be inserted. Returns `None` if its primary key is already in use.
    #[inline]
    pub(crate) fn vacancy(&mut self, row: RowRef<'_>) -> Option<Vacancy> {
        let Some(keying) = &self.keying else { return Some(Vacancy(image_tag(row))) };
        let probe = keying.probe_row(row, &mut self.scratch);
        let found = self.ids.find(probe.tag, |id| probe.matches(|| self.rows.pages.row(id)));
        found.is_none().then_some(Vacancy(probe.tag))
    }

    /// Inserts a row and returns its ID, or `None` if row IDs are exhausted.
    #[inline]
    pub(crate) fn insert(&mut self, Vacancy(tag): Vacancy, row: RowRef<'_>) -> Option<u32> {
        let id = self.rows.insert(row)?;
        self.ids.insert(tag, id);
        Some(id)
    }

    pub(crate) fn remove(&mut self, id: u32) {
        // The tag is computed from the row, so the row is removed last.
        self.ids.remove(self.tag(self.rows.pages.row(id)), id);
        self.rows.remove(id);
    }

    /// Replaces a row, keeping its ID.
    pub(crate) fn replace(&mut self, id: u32, row: RowRef<'_>) {
        let old = self.rows.pages.row(id);
        if !self.same_key(old, row) {
            let old_tag = self.tag(old);
            let new_tag = self.tag(row);
            self.ids.remove(old_tag, id);
            self.ids.insert(new_tag, id);
        }

        self.rows.pages.fixed_mut(id).copy_from_slice(row.fixed);
        if self.rows.pages.row(id).tail != row.tail {
            self.rows.pages.set_tail(id, row.tail);
        }
    }

    pub(crate) fn ids(&self) -> &IdTable {
        &self.ids
    }

    /// Returns the bytes allocated for rows, tails and the hash table.
    pub(crate) fn allocated_bytes(&self) -> (u64, u64, u64) {
        let (rows, tails) = self.rows.allocated_bytes();
        (rows, tails, self.ids.allocated_bytes())
    }
}

fn image_tag(row: RowRef<'_>) -> u32 {
    // The rotation keeps equal parts from canceling out.
    bytes_tag(row.fixed) ^ bytes_tag(row.tail).rotate_left(16)
}
