//! Time-ordered access to the rows of one key, across one or more partitions.
//!
//! The rows are found either through the clustering of a history table or through a secondary index.

use crate::{
    History, Store,
    index::{Index, ReverseEntries},
    key,
    local_timeline::{LocalTimeline, with_time},
    tier::{Direction, RowStream},
    totals::Measure,
};
use smallvec::SmallVec;
use std::ops::RangeInclusive;
use tollgate_schema::{catalog::TableId, row::RowRef, value::Value};

/// The rows of one key in a set of partitions, which must all have the same catalog.
#[derive(Clone, Copy, Debug)]
pub struct Timeline<'a> {
    pub stores: &'a [&'a Store],
    pub table: TableId,
    /// An index that starts with the key and a timestamp, or `None` for a history table clustered by the key.
    pub index: Option<usize>,
    /// An integer or string key.
    pub key: &'a Value,
}

/// Number of rows in one partition above which reading running totals is faster than an index scan.
const SCAN_ROWS_MAX: usize = 16;

/// The totals at each window edge. The inline capacity covers a count and a sum over a dozen windows.
pub type EdgeTotals = SmallVec<i128, 40>;

impl<'a> Timeline<'a> {
    /// Visits the rows within `times`, newest first, until `visit` returns `false`. For equal timestamps,
    /// rows from later partitions come first. Disk rows stay in memory until the transaction ends.
    pub fn visit(&self, times: RangeInclusive<i64>, mut visit: impl FnMut(RowRef<'a>) -> bool) {
        let Some(key) = self.encoded_key() else { return };
        let mut readers = Vec::with_capacity(self.stores.len());
        readers.extend(self.locals(&key).filter_map(|local| Reader::new(local, times.clone())));

        // `max_by_key` returns the last maximum, so later partitions win ties.
        while let Some(newest) = (0..readers.len()).max_by_key(|reader| readers[*reader].time_us) {
            if !readers[newest].visit(&mut visit) {
                return;
            }
            if readers[newest].advance().is_none() {
                // Not `swap_remove`: the order of the readers breaks ties.
                readers.remove(newest);
            }
        }
    }

    /// Works like [`Timeline::visit`] for a single timestamp, but in the opposite order.
    pub fn visit_ties(&self, time_us: i64, mut visit: impl FnMut(RowRef<'a>) -> bool) {
        let Some(key) = self.encoded_key() else { return };
        for local in self.locals(&key) {
            if !local.visit_ties(time_us, &mut visit) {
                return;
            }
        }
    }

    /// Returns whether any partition has cached totals for this key, which makes [`Timeline::totals`] cheap.
    #[inline]
    pub fn has_totals(&self, measure: &Measure) -> bool {
        self.stores.iter().any(|store| store.table(self.table).totals.has_measures())
            && self
                .encoded_key()
                .is_some_and(|key| self.locals(&key).any(|local| local.table.totals.contains(local, measure)))
    }

    /// Returns the number of rows that the key needs between the first and last window edge before at least
    /// one partition caches its totals. Returns `None` if that number exceeds `rows_max`.
    #[inline]
    pub fn rows_for_totals(&self, measure: &Measure, rows_max: usize) -> Option<usize> {
        let temporary_rows_min = SCAN_ROWS_MAX + self.stores.len();
        let has_budget = |local: LocalTimeline<'_, '_>| local.table.totals.has_budget(local, measure);
        if self.index.is_some() && rows_max >= temporary_rows_min && self.locals(&[]).all(has_budget) {
            return Some(temporary_rows_min);
        }

        // Assume the longest encoding, in which every byte of a string is escaped.
        let key_bytes = if let Value::Varchar(text) = self.key { 2 * text.len() + 3 } else { 8 };
        let rows = self.stores.len() * measure.rows_min(key_bytes);
        (rows <= rows_max).then_some(rows)
    }

    /// Returns [`Measure::width`] running totals for each timestamp in `edges_us`. A running total is not
    /// meaningful by itself: to get the total of a window, subtract the values at its two edges with wrapping
    /// arithmetic. Partitions with enough rows cache the totals for later calls.
    ///
    /// Returns `None` after reading about `rows_max` rows. Later calls and [`Store::build_windows`] continue
    /// from there.
    ///
    /// # Panics
    ///
    /// Panics if the length of `edges_us` differs from `measure.edges`.
    pub fn totals(&self, measure: &Measure, edges_us: &[i64], rows_max: usize) -> Option<EdgeTotals> {
        assert_eq!(edges_us.len(), measure.edges, "wrong number of edges for the measure");

        let mut totals = smallvec::from_elem(0, measure.edges * measure.width);
        let Some(key) = self.encoded_key() else { return Some(totals) };

        let mut rows_left = rows_max;
        let mut is_complete = true;
        for local in self.locals(&key) {
            is_complete &= local.table.totals.read(local, measure, edges_us, &mut rows_left, &mut totals);
        }

        is_complete.then_some(totals)
    }

    pub(crate) fn locals<'k>(&self, key: &'k [u8]) -> impl Iterator<Item = LocalTimeline<'a, 'k>> {
        self.stores.iter().map(move |store| {
            let table = store.table(self.table);
            // An index without entries is served by the table's clustering.
            let index = self.index.map(|index| &table.indexes[index]).filter(|index| index.has_entries());
            LocalTimeline { table, index, key }
        })
    }

    /// Encodes the key, or returns `None` if it is not a valid value of the key column.
    pub(crate) fn encoded_key(&self) -> Option<Vec<u8>> {
        let column_type = self.locals(&[]).next()?.columns().key.column_type;
        let mut encoded = Vec::new();
        match (self.key, column_type.fixed_width()) {
            (Value::Varchar(text), None) => key::push_text(Some(text.as_bytes()), &mut encoded),
            (value, Some(_)) if column_type.is_integer() => {
                let number = value.as_integer().filter(|number| column_type.can_hold(*number))?;
                key::push_integer(number, column_type, &mut encoded);
            }
            _ => return None,
        }

        Some(encoded)
    }
}

impl LocalTimeline<'_, '_> {
    /// Returns the timestamp of the row that precedes the newest `rows` rows within `times`.
    pub(crate) fn time_before(self, times: RangeInclusive<i64>, rows: usize) -> Option<i64> {
        let mut reader = Reader::new(self, times)?;
        for _ in 0..rows {
            reader.advance()?;
        }

        Some(reader.time_us)
    }
}

/// A reverse reader for one partition. Index entries contain the timestamp, so rows are looked up only when
/// they are visited.
struct Reader<'a, 'k> {
    local: LocalTimeline<'a, 'k>,
    from_us: i64,
    time_us: i64,
    position: Position<'a>,
}

enum Position<'a> {
    Row(RowRef<'a>, History<'a>),
    Entry(&'a Index, &'a [u8], ReverseEntries<'a>),
    /// An index scan over a table with disk rows.
    Tiers(RowRef<'a>, RowStream<'a>),
}

impl<'a, 'k> Reader<'a, 'k> {
    /// Creates a reader at the newest row within `times`, if there is one.
    fn new(local: LocalTimeline<'a, 'k>, times: RangeInclusive<i64>) -> Option<Reader<'a, 'k>> {
        let (from_us, until_us) = times.into_inner();
        if from_us > until_us {
            return None;
        }

        // The position starts with a placeholder, which `advance` replaces by the first row.
        let no_row = RowRef { fixed: &[], tail: &[] };
        let position = match local.index {
            Some(index) if local.table.disk.is_some() => {
                Position::Tiers(no_row, local.index_rows(index, from_us..=until_us, Direction::Backward))
            }
            Some(index) => {
                let end = successor(with_time(local.key, until_us));
                Position::Entry(index, &[], index.entries_before(end.as_deref()))
            }
            None => Position::Row(no_row, local.table.history_up_to(local.key, until_us).since(from_us)),
        };

        let mut reader = Reader { local, from_us, time_us: until_us, position };
        reader.advance()?;
        Some(reader)
    }

    fn advance(&mut self) -> Option<()> {
        self.time_us = match &mut self.position {
            Position::Row(row, older) => {
                *row = older.next()?;
                self.local.table.history().time.read(row.fixed)
            }
            Position::Tiers(row, older) => {
                *row = self.local.table.disk.as_ref()?.pin(older.next()?);
                self.local.columns().time.read(row.fixed)
            }
            Position::Entry(_, entry, older) => {
                *entry = older.next()?;
                self.local.time_of(entry)?
            }
        };

        (self.time_us >= self.from_us).then_some(())
    }

    fn visit(&self, mut visit: impl FnMut(RowRef<'a>) -> bool) -> bool {
        match self.position {
            Position::Row(row, _) | Position::Tiers(row, _) => visit(row),
            Position::Entry(index, entry, _) => match index.row_id(entry) {
                Some(id) => visit(self.local.table.rows().rows.pages.row(id)),
                None => index.history_rows_rev(self.local.table.history(), entry).all(visit),
            },
        }
    }
}

/// Returns the smallest byte string greater than all strings that start with `prefix`, if one exists.
pub(crate) fn successor(mut prefix: Vec<u8>) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xFF)?;
    prefix.truncate(last + 1);
    prefix[last] += 1;
    Some(prefix)
}
