//! The rows of one key in the order of their time, whether they lie together or an index leads to them, in
//! one partition or in all. Knows nothing of what is computed of them.

use arrayvec::ArrayVec;
use smallvec::{SmallVec, smallvec};

use super::{
    History, RowPrefetch, Store,
    history::{ScanEnd, TimeColumn},
    index::{EntriesBack, Index},
    key::{self, KeyColumn},
    table::{Body, Table},
    totals::{Measure, TimelineColumns},
};
use crate::{
    catalog::TableId,
    row::{RowRef, Slot},
    types::Type,
    value::Value,
};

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

/// The part of a timeline that one partition has.
#[derive(Clone, Copy)]
pub(super) struct LocalTimeline<'a, 'k> {
    table: &'a Table,
    index: Option<&'a Index>,
    /// In the encoding of [`key`].
    pub(super) key: &'k [u8],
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

impl<'a> LocalTimeline<'a, '_> {
    pub(super) fn columns(&self) -> TimelineColumns {
        let Some(index) = self.index else {
            let history = self.table.history();
            return TimelineColumns { key: history.keying.columns()[0], time: history.time };
        };
        let [key, KeyColumn { slot: Slot::Fixed { offset }, .. }, ..] = *index.columns() else {
            panic!("the index does not begin with a key and a time")
        };
        TimelineColumns { key, time: TimeColumn { offset: offset as usize } }
    }

    /// Whether each row has to be looked for on its own.
    pub(super) fn is_scattered(&self) -> bool {
        self.index.is_some()
    }

    pub(super) fn table_rows(&self) -> usize {
        self.table.body.stored_rows()
    }

    /// Shows the rows after a time with their times, by rising time. Answers the time of the next row, or
    /// `i64::MAX`. `finger` is a guess at the chunk of a history or the leaf of an index, and is left for a
    /// scan that goes on where this one has ended.
    pub(super) fn scan(
        &self,
        after_us: i64,
        mut end: ScanEnd,
        finger: &mut usize,
        mut visit: impl FnMut(i64, RowRef<'a>),
    ) -> i64 {
        let Some(index) = self.index else {
            let history = self.table.history();
            return history.scan(history.keying.probe_encoded(self.key), after_us, end, finger, visit);
        };
        let Some(first_us) = after_us.checked_add(1) else { return i64::MAX };
        let mut entries = index.entries_from(&with_time(self.key, first_us), finger);
        let mut next_entries = ArrayVec::<_, { RowPrefetch::KEYS }>::new();
        loop {
            let mut next_us = None;
            while next_us.is_none() && !next_entries.is_full() {
                match entries.next().and_then(|entry| Some((self.time_of(entry)?, entry))) {
                    Some((time_us, entry)) if end.admits(time_us) => next_entries.push((time_us, entry)),
                    beyond => next_us = Some(beyond.map_or(i64::MAX, |(time_us, _)| time_us)),
                }
            }
            self.visit_entries(index, &next_entries, &mut visit);
            next_entries.clear();
            if let Some(next_us) = next_us {
                return next_us;
            }
        }
    }

    /// Shows the rows of entries, each with the entry's time. They lie anywhere and are asked for together,
    /// for one by one each takes several waits.
    fn visit_entries(&self, index: &Index, entries: &[(i64, &[u8])], mut visit: impl FnMut(i64, RowRef<'a>)) {
        let Body::History(history) = &self.table.body else {
            let pages = &self.table.rows().rows.pages;
            let ids = entries.iter().filter_map(|(time_us, entry)| Some((*time_us, index.row_id(entry)?)));
            ids.clone().for_each(|(_, id)| pages.prefetch(id));
            return ids.for_each(|(time_us, id)| visit(time_us, pages.row(id)));
        };
        let clusterings = entries.iter().map(|(_, entry)| index.clustering_of(entry));
        let wanted: ArrayVec<_, { RowPrefetch::KEYS }> =
            clusterings.map(|(key, time_us)| (history.keying.probe_encoded(key), time_us)).collect();
        for ((rows, (_, wanted_us)), (time_us, entry)) in
            history.up_to_each(&wanted).into_iter().zip(&wanted).zip(entries)
        {
            index.rows_among(rows.of_time(*wanted_us), entry).for_each(|row| visit(*time_us, row));
        }
    }

    /// `None` for an entry of another key.
    #[inline]
    fn time_of(&self, entry: &[u8]) -> Option<i64> {
        Some(i64::from_be_bytes(*entry.strip_prefix(self.key)?.first_chunk()?) ^ i64::MIN)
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
    Entry(&'a Index, &'a [u8], EntriesBack<'a>),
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

fn with_time(key: &[u8], time_us: i64) -> Vec<u8> {
    let mut bound = Vec::with_capacity(key.len() + 8);
    bound.extend_from_slice(key);
    key::push_integer(time_us, Type::Timestamp, &mut bound);
    bound
}

/// The least bytes above all that begin with these, if there are any.
fn successor(mut prefix: Vec<u8>) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xFF)?;
    prefix.truncate(last + 1);
    prefix[last] += 1;
    Some(prefix)
}
