//! A hash set of rows, numbered in insertion order. Used by GROUP BY, DISTINCT and hash joins.

use crate::{Datum, budget::held_bytes};
use rustc_hash::{FxHashMap, FxHasher};
use std::hash::{Hash, Hasher};

pub(super) struct RowSet {
    width: usize,
    /// The values of all rows, stored contiguously.
    cells: Vec<Datum>,
    /// Fast path for single-integer rows, which avoids a likely cache miss in `cells`.
    integers: FxHashMap<i64, u32>,
    others: hashbrown::HashTable<u32>,
}

/// Hash table overhead per row, including spare capacity.
const ENTRY_BYTES: usize = 24;

#[inline]
fn hash(row: &[Datum]) -> u64 {
    let mut hasher = FxHasher::default();
    for datum in row {
        datum.hash(&mut hasher);
    }
    hasher.finish()
}

impl RowSet {
    pub(super) fn new(width: usize) -> RowSet {
        RowSet {
            width,
            cells: Vec::new(),
            integers: FxHashMap::default(),
            others: hashbrown::HashTable::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.integers.len() + self.others.len()
    }

    #[inline]
    pub(super) fn row(&self, number: usize) -> &[Datum] {
        &self.cells[number * self.width..][..self.width]
    }

    #[inline(always)]
    pub(super) fn find(&self, row: &[Datum]) -> Option<usize> {
        let number = match row {
            [Datum::Integer(key)] => self.integers.get(key),
            _ => self.others.find(hash(row), |number| self.row(*number as usize) == row),
        };
        number.map(|number| *number as usize)
    }

    /// Inserts a row. Returns its index and the bytes added, which are 0 for a duplicate.
    #[inline(always)]
    pub(super) fn insert(&mut self, row: &[Datum]) -> (usize, usize) {
        match self.find(row) {
            Some(number) => (number, 0),
            None => self.push(row),
        }
    }

    fn push(&mut self, row: &[Datum]) -> (usize, usize) {
        let number = self.len();
        let RowSet { width, cells, integers, others } = self;
        cells.extend_from_slice(row);

        let hash_of = |other: &u32| hash(&cells[*other as usize * *width..][..*width]);
        match row {
            [Datum::Integer(key)] => {
                integers.insert(*key, number as u32);
            }
            _ => {
                others.insert_unique(hash(row), number as u32, hash_of);
            }
        }

        (number, held_bytes(row) + ENTRY_BYTES)
    }
}
