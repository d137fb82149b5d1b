//! Different rows, numbered in the order in which they came. It is what groups, DISTINCT and hash joins stand
//! on, and never knows which of them asks.

use crate::{Datum, datum::bytes_of};
use rustc_hash::FxHasher;
use std::hash::{Hash, Hasher};

pub(super) struct RowSet {
    width: usize,
    /// The rows, one behind the other.
    cells: Vec<Datum>,
    numbers: hashbrown::HashTable<u32>,
}

/// What the hash table takes for a row, with its slack.
const ENTRY_BYTES: usize = 10;

#[inline]
fn hash(row: &[Datum]) -> u64 {
    let mut hasher = FxHasher::default();
    row.iter().for_each(|datum| datum.hash(&mut hasher));
    hasher.finish()
}

impl RowSet {
    pub(super) fn new(width: usize) -> RowSet {
        RowSet { width, cells: Vec::new(), numbers: hashbrown::HashTable::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.numbers.len()
    }

    #[inline]
    pub(super) fn row(&self, number: usize) -> &[Datum] {
        &self.cells[number * self.width..][..self.width]
    }

    #[inline(always)]
    pub(super) fn find(&self, row: &[Datum]) -> Option<usize> {
        // Most keys are one integer, which needs no loop over cells.
        let [key @ Datum::Integer(wanted)] = row else { return self.find_any(row) };
        let is_it =
            |number: &u32| matches!(self.cells[*number as usize], Datum::Integer(held) if held == *wanted);
        let mut hasher = FxHasher::default();
        key.hash(&mut hasher);
        self.numbers.find(hasher.finish(), is_it).map(|number| *number as usize)
    }

    fn find_any(&self, row: &[Datum]) -> Option<usize> {
        self.numbers
            .find(hash(row), |number| self.row(*number as usize) == row)
            .map(|number| *number as usize)
    }

    /// The number of the row, and the bytes that the set has grown by: 0 if it was there already.
    #[inline(always)]
    pub(super) fn insert(&mut self, row: &[Datum]) -> (usize, usize) {
        match self.find(row) {
            Some(number) => (number, 0),
            None => self.push(row),
        }
    }

    fn push(&mut self, row: &[Datum]) -> (usize, usize) {
        let (number, RowSet { width, cells, numbers }) = (self.len(), self);
        cells.extend_from_slice(row);
        numbers.insert_unique(hash(row), number as u32, |other| {
            hash(&cells[*other as usize * *width..][..*width])
        });
        (number, bytes_of(row) + ENTRY_BYTES)
    }
}
