//! The rows of one key in the order of their time, whether they lie together or an index leads to them, in
//! one partition or in all. Knows nothing of what is computed of them.

use crate::{
    History, Store,
    index::{Index, ReverseEntries},
    key,
    local_timeline::{LocalTimeline, with_time},
    totals::Measure,
};
use smallvec::{SmallVec, smallvec};
use tollgate_schema::{catalog::TableId, row::RowRef, value::Value};

/// The rows of a key in some partitions, all of one catalogue.
#[derive(Clone, Copy, Debug)]
pub struct Timeline<'a> {
    pub stores: &'a [&'a Store],
    pub table: TableId,
    /// An index whose columns begin with the key and a time; `None`: the table is a history by that key.
    pub index: Option<usize>,
    /// An integer or a text.
    pub key: &'a Value,
}

/// To find more rows through an index takes longer than to read their totals, in one partition.
const WALK_ROWS_MAX: usize = 16;

/// The totals at each edge. So many need no allocation: a count and a sum over a dozen windows.
pub type EdgeTotals = SmallVec<[i128; 40]>;

impl<'a> Timeline<'a> {
    /// Shows the rows that are not later than that, newest first, for as long as `visit` returns true. Among
    /// rows of one time, those of the last partition come first.
    pub fn visit(&self, until_us: i64, mut visit: impl FnMut(RowRef<'a>) -> bool) {
        let Some(key) = self.encoded_key() else { return };
        let end = successor(with_time(&key, until_us));
        let mut readers = Vec::with_capacity(self.stores.len());
        readers.extend(self.locals(&key).filter_map(|local| Reader::new(local, until_us, end.as_deref())));
        while let Some(newest) = (0..readers.len()).max_by_key(|place| readers[*place].time_us) {
            if !readers[newest].visit(&mut visit) {
                return;
            }
            if readers[newest].advance().is_none() {
                readers.remove(newest);
            }
        }
    }

    /// Whether some partition keeps running totals of this key, so that [`Timeline::totals`] is cheap.
    #[inline]
    pub fn has_totals(&self, measure: &Measure) -> bool {
        self.stores.iter().any(|store| store.table(self.table).totals.is_used())
            && self
                .encoded_key()
                .is_some_and(|key| self.locals(&key).any(|local| local.table.totals.contains(local, measure)))
    }

    /// With so many rows between the first and the last edge, some partition keeps their totals. `None`: it
    /// takes more than `rows_max`.
    #[inline]
    pub fn rows_for_totals(&self, measure: &Measure, rows_max: usize) -> Option<usize> {
        let on_credit = WALK_ROWS_MAX + self.stores.len();
        let has_credit = |local: LocalTimeline<'_, '_>| local.table.totals.has_credit(local, measure);
        if self.index.is_some() && rows_max >= on_credit && self.locals(&[]).all(has_credit) {
            return Some(on_credit);
        }
        let key_bytes = if let Value::Varchar(text) = self.key { 2 * text.len() + 3 } else { 8 };
        Some(self.stores.len() * measure.rows_min(key_bytes)).filter(|rows| *rows <= rows_max)
    }

    /// For each edge, [`Measure::width`] totals of the rows up to that time. Only the wrapping difference
    /// between two edges has a meaning. Partitions with enough rows keep them for the next call.
    ///
    /// # Panics
    /// If the measure has another number of edges.
    pub fn totals(&self, measure: &Measure, edges_us: &[i64]) -> EdgeTotals {
        assert_eq!(edges_us.len(), measure.edges, "each edge has its cursor");
        let mut totals = smallvec![0; measure.edges * measure.width];
        if let Some(key) = self.encoded_key() {
            self.locals(&key)
                .for_each(|local| local.table.totals.read(local, measure, edges_us, &mut totals));
        }
        totals
    }

    fn locals<'k>(&self, key: &'k [u8]) -> impl Iterator<Item = LocalTimeline<'a, 'k>> {
        self.stores.iter().map(move |store| {
            let table = store.table(self.table);
            let index = self.index.map(|index| &table.indexes[index]).filter(|index| index.has_entries());
            LocalTimeline { table, index, key }
        })
    }

    /// `None` if no row can have this key.
    fn encoded_key(&self) -> Option<Vec<u8>> {
        let column_type = self.locals(&[]).next()?.columns().key.column_type;
        let mut encoded = Vec::new();
        match (self.key, column_type.fixed_width()) {
            (Value::Varchar(text), None) => key::push_text(Some(text.as_bytes()), &mut encoded),
            (value, Some(_)) if column_type.is_integer() => {
                let number = value.as_integer().filter(|number| column_type.holds(*number))?;
                key::push_integer(number, column_type, &mut encoded);
            }
            _ => return None,
        }
        Some(encoded)
    }
}

/// Reads a partition backwards. An entry tells its time, so a row is only looked for when its turn has come.
struct Reader<'a, 'k> {
    local: LocalTimeline<'a, 'k>,
    time_us: i64,
    position: Position<'a>,
}

enum Position<'a> {
    Row(RowRef<'a>, History<'a>),
    Entry(&'a Index, &'a [u8], ReverseEntries<'a>),
}

impl<'a, 'k> Reader<'a, 'k> {
    /// `end`: what the entries up to that time are below. `None` without any row.
    fn new(local: LocalTimeline<'a, 'k>, until_us: i64, end: Option<&[u8]>) -> Option<Reader<'a, 'k>> {
        let position = match local.index {
            Some(index) => Position::Entry(index, &[], index.entries_before(end)),
            None => {
                let history = local.table.history();
                let rows = history.up_to(history.keying.probe_encoded(local.key), until_us);
                Position::Row(RowRef { fixed: &[], tail: &[] }, rows)
            }
        };
        let mut reader = Reader { local, time_us: until_us, position };
        reader.advance().map(|()| reader)
    }

    fn advance(&mut self) -> Option<()> {
        self.time_us = match &mut self.position {
            Position::Row(row, older) => {
                *row = older.next()?;
                self.local.table.history().time.of(row.fixed)
            }
            Position::Entry(_, entry, older) => {
                *entry = older.next()?;
                self.local.time_of(entry)?
            }
        };
        Some(())
    }

    fn visit(&self, mut visit: impl FnMut(RowRef<'a>) -> bool) -> bool {
        match self.position {
            Position::Row(row, _) => visit(row),
            Position::Entry(index, entry, _) => match index.row_id(entry) {
                Some(id) => visit(self.local.table.rows().rows.pages.row(id)),
                None => index.history_rows_back(self.local.table.history(), entry).all(visit),
            },
        }
    }
}

/// The least bytes above all that begin with these, if there are any.
fn successor(mut prefix: Vec<u8>) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xFF)?;
    prefix.truncate(last + 1);
    prefix[last] += 1;
    Some(prefix)
}
