//! A walk over a long history on another thread, which freezes a slice of its pages at a time. Only writes
//! to that slice copy pages then, where a view of the whole has nearly every write copy one.
//!
//! The walk sees each row once that was there when it began and has not expired, and some of those that were
//! added since. It can't go on once a row was deleted or has moved. It never knows what is done with rows.

use crate::{
    PageVisitor, ReadSnapshot, Store, TablePages,
    chunks::{ChunkPages, DirectoryNumber, LayoutVersion},
    history::TimeColumn,
    pages::Pages,
    read_snapshot::Contents,
    table::Body,
};
use tollgate_schema::catalog::TableId;

/// The position at which a sliced scan resumes.
#[derive(Clone, Debug)]
pub struct SliceCursor {
    history: TableId,
    /// The approximate number of rows per slice.
    rows: u64,
    from: DirectoryNumber,
    /// The layout version at the start of the scan.
    arrangement: LayoutVersion,
}

/// Some rows of a history as they stood at one moment, in no promised order.
#[derive(Debug)]
pub struct HistorySlice {
    pages: ChunkPages,
    time: TimeColumn,
    /// `None`: this is the last one.
    pub next: Option<SliceCursor>,
}

impl HistorySlice {
    /// As [`TablePages::visit`].
    pub fn visit<'a, E>(&'a self, visit: PageVisitor<'_, 'a, E>) -> Result<(), E> {
        TablePages(Pages::History(&self.pages, self.time)).visit(visit)
    }
}

impl ReadSnapshot {
    /// Begins a walk at the moment of this view, in slices of about so many rows. `None`: the table is no
    /// history, or has no more rows than that.
    pub fn first_slice(&self, table: TableId, rows: u64) -> Option<SliceCursor> {
        let Contents::History(history) = &self.tables[usize::from(table)] else { return None };
        let (from, arrangement) = (DirectoryNumber::default(), history.pages.arrangement.clone());
        (history.count() > rows).then_some(SliceCursor { history: table, rows, from, arrangement })
    }
}

impl Store {
    /// The next slice of a walk. `None`: the walk could miss rows or meet them twice, for some were deleted
    /// or have moved since it began; or the table is another one by now.
    pub fn freeze_slice(&self, place: &SliceCursor) -> Option<HistorySlice> {
        let Body::History(history) = &self.tables.get(usize::from(place.history))?.body else { return None };
        (history.chunk_pages().arrangement == place.arrangement).then(|| {
            let (pages, next) = history.chunks.freeze_part(place.from, place.rows);
            let next = next.map(|from| SliceCursor { from, ..place.clone() });
            HistorySlice { pages, time: history.time, next }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dynamic;
    use rand::{Rng, SeedableRng, rngs::SmallRng};
    use std::{collections::BTreeSet, convert::Infallible, sync::Arc};
    use tollgate_schema::{ddl, record, row::RowBuf, value::Value};

    /// A history of wide rows, so that a few thousand of them fill several directories.
    struct Events {
        store: Store,
        random: SmallRng,
        count: i64,
    }

    impl Events {
        fn new(seed: u64) -> Events {
            let filler: String = (0..60).map(|number| format!(", f{number} DECIMAL")).collect();
            let text = format!(
                "CREATE TABLE events (k INTEGER NOT NULL, at TIMESTAMP, id BIGINT, name VARCHAR(9){filler});
                PARTITION TABLE events ON COLUMN k; CREATE INDEX by_key ON events (k, at)"
            );
            let store = Store::new(Arc::new(ddl::parse(&text).unwrap()));
            let mut events = Events { store, random: SmallRng::seed_from_u64(seed), count: 0 };
            (0..6000).for_each(|_| events.add(0));
            events
        }

        /// Each row has a number of its own.
        fn add(&mut self, lateness: i64) {
            let key = Value::Integer(self.random.random_range(0..500));
            let time = Value::Timestamp(self.count - lateness);
            let mut row = vec![key, time, Value::BigInt(self.count), Value::Varchar(self.count.to_string())];
            row.resize(64, Value::Null);
            dynamic::insert(&mut self.store, 0, &row, 0).unwrap();
            self.count += 1;
        }

        fn any_row(&mut self) -> RowBuf {
            self.store.scan(0).nth(self.random.random_range(0..5000)).unwrap().row().to_buf()
        }

        fn id(&self, row: tollgate_schema::row::RowRef<'_>) -> i64 {
            let values = record::decode_row(self.store.catalog().table(0), row);
            assert_eq!(values[2].to_string(), values[3].to_string(), "a row has its own strings");
            values[2].as_integer().unwrap()
        }

        /// The rows that a walk meets with `between` after each slice; `None` if it can't go on.
        fn walk(&mut self, mut between: impl FnMut(&mut Events)) -> Option<BTreeSet<i64>> {
            let (mut next, mut met, mut slices) = (self.store.freeze().first_slice(0, 1), BTreeSet::new(), 0);
            while let Some(place) = next {
                let slice = self.store.freeze_slice(&place)?;
                between(self);
                let Ok(()) = slice.visit::<Infallible>(&mut |rows| {
                    rows.iter().for_each(|row| assert!(met.insert(self.id(*row)), "a row is met once"));
                    Ok(())
                });
                (next, slices) = (slice.next, slices + 1);
            }
            assert!(slices > 3, "{slices} slices");
            Some(met)
        }
    }

    #[test]
    fn a_walk_meets_each_row_once_while_others_come_and_expire() {
        let (mut events, mut expired) = (Events::new(1), BTreeSet::new());
        let met = events.walk(|events| {
            (0..300).for_each(|_| events.add(0));
            for _ in 0..20 {
                let row = events.any_row();
                expired.insert(events.id(row.as_ref()));
                assert!(events.store.expire(0, row.as_ref()).unwrap());
            }
        });
        let met = met.expect("nothing has moved");
        assert!((0..6000).all(|id| met.contains(&id) || expired.contains(&id)));
    }

    #[test]
    fn a_walk_ends_when_rows_may_have_moved() {
        let late = |events: &mut Events| (0..50).for_each(|_| events.add(3000));
        let deleted = |events: &mut Events| {
            let row = events.any_row();
            assert!(events.store.delete_equal(0, row.as_ref()).unwrap());
        };
        let put_back = |events: &mut Events| {
            let (row, mark) = (events.any_row(), events.store.mark());
            assert!(events.store.expire(0, row.as_ref()).unwrap());
            events.store.rollback_to(mark);
        };
        let replaced = |events: &mut Events| events.store = Store::new(events.store.catalog().clone());
        let mut events = Events::new(2);
        for change in [late, deleted, put_back, replaced] as [fn(&mut Events); 4] {
            assert!(events.walk(|_| {}).is_some());
            assert_eq!(events.walk(change), None);
        }
        assert!(events.store.freeze().first_slice(0, 1).is_none(), "a short history is not sliced");
    }
}
