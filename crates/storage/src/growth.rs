//! Measures the net effect of a transaction on the size of the tables, for a node that is short of space.
//!
//! Writes are counted only between [`Store::limit_growth`] and [`Store::unguard`]. The totals are part of a
//! [`Savepoint`](crate::Savepoint), so writes that were rolled back do not count.

use crate::{Store, WriteError};
use std::{iter::Sum, ops::Sub, sync::Arc};
use tollgate_schema::{catalog::TableId, row::RowRef};

/// The approximate size of a row's entry in its primary key or in an index.
const INDEX_ENTRY_BYTES: usize = 32;

/// The estimated bytes that writes have added to the tables, minus those that they have removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Growth {
    /// The change in the tables whose rows cannot move to disk.
    pub resident_bytes: i64,
    /// The change in all tables and streams.
    pub total_bytes: i64,
    /// The number of inserts and updates.
    pub writes: i64,
}

impl Growth {
    /// Returns whether the writes only deleted, or left the tables smaller. Rows that can move to disk may be
    /// added in exchange for rows that cannot, as when a removed list entry is archived.
    pub fn frees_space(self) -> bool {
        self.writes == 0 || self.resident_bytes < 0 || self.total_bytes < 0
    }
}

impl Sub for Growth {
    type Output = Growth;

    fn sub(self, earlier: Growth) -> Growth {
        Growth {
            resident_bytes: self.resident_bytes - earlier.resident_bytes,
            total_bytes: self.total_bytes - earlier.total_bytes,
            writes: self.writes - earlier.writes,
        }
    }
}

impl Sum for Growth {
    fn sum<I: Iterator<Item = Growth>>(parts: I) -> Growth {
        parts.fold(Growth::default(), |sum, part| Growth {
            resident_bytes: sum.resident_bytes + part.resident_bytes,
            total_bytes: sum.total_bytes + part.total_bytes,
            writes: sum.writes + part.writes,
        })
    }
}

/// The growth in one store at which a transaction is stopped, so that it takes little memory before it fails.
#[derive(Clone, Copy, Debug)]
pub struct GrowthLimit {
    pub resident_bytes: i64,
    /// Does not apply while the resident tables have shrunk.
    pub total_bytes: i64,
    /// See [`Store::spare_bytes`].
    pub spare_bytes: usize,
}

/// A store's running totals.
#[derive(Debug, Default)]
pub(crate) struct GrowthMeter {
    pub(crate) counted: Growth,
    /// The limit of the running transaction, and the value of `counted` at its start.
    pub(crate) limit: Option<(GrowthLimit, Growth)>,
    /// For each table, whether its rows can move to disk.
    is_movable: Arc<[bool]>,
}

impl Store {
    /// Counts writes until [`Store::unguard`]. Beyond `limit`, inserts and updates fail with
    /// [`WriteError::NoSpace`]. `is_movable` says for each table whether its rows can move to disk.
    pub fn limit_growth(&mut self, limit: GrowthLimit, is_movable: &Arc<[bool]>) {
        // All executors share the reference count, so leave it alone if possible.
        if !Arc::ptr_eq(&self.growth.is_movable, is_movable) {
            self.growth.is_movable = is_movable.clone();
        }

        self.growth.limit = Some((limit, self.growth.counted));
    }

    /// Returns the totals of all writes that were counted. Only differences between them are meaningful.
    pub fn growth(&self) -> Growth {
        self.growth.counted
    }

    /// Returns the memory that the transaction can take until it commits, even if it frees space in the end.
    pub fn spare_bytes(&self) -> usize {
        self.growth.limit.map_or(usize::MAX, |(limit, _)| limit.spare_bytes)
    }

    /// Checks that the transaction may still insert or update.
    #[inline]
    pub(crate) fn guard_space(&mut self) -> Result<(), WriteError> {
        let Some((limit, start)) = self.growth.limit else { return Ok(()) };

        let growth = self.growth.counted - start;
        let is_exceeded = growth.resident_bytes > limit.resident_bytes
            || growth.total_bytes > limit.total_bytes && growth.resident_bytes >= 0;
        if is_exceeded { self.reject(WriteError::NoSpace) } else { Ok(()) }
    }

    /// Counts a write that replaces the row `old` with `new`.
    #[inline]
    pub(crate) fn count_growth(&mut self, table: TableId, old: Option<RowRef<'_>>, new: Option<RowRef<'_>>) {
        if self.growth.limit.is_none() {
            return;
        }

        let stored = self.table(table);
        let entry_bytes = INDEX_ENTRY_BYTES * (1 + stored.indexes.len());
        let bytes = |row: RowRef<'_>| (row.fixed.len() + row.tail.len() + entry_bytes) as i64;
        let change = new.map_or(0, bytes) - old.map_or(0, bytes);
        // A stored view stays in memory, and can grow with every row of its source.
        let is_movable =
            stored.views.is_empty() && self.growth.is_movable.get(usize::from(table)) == Some(&true);

        let counted = &mut self.growth.counted;
        counted.writes += i64::from(new.is_some());
        counted.total_bytes += change;
        if !is_movable {
            counted.resident_bytes += change;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dynamic;
    use tollgate_schema::{ddl, value::Value};

    const RESIDENT: TableId = 0;
    const MOVABLE: TableId = 1;
    const LIMIT: GrowthLimit = GrowthLimit { resident_bytes: 1000, total_bytes: 1000, spare_bytes: 0 };

    fn put(store: &mut Store, table: TableId, id: i64, bytes: usize) -> bool {
        dynamic::upsert(store, table, &[Value::BigInt(id), Value::Varchar("x".repeat(bytes))], &[], 0).is_ok()
    }

    fn delete(store: &mut Store, table: TableId) -> bool {
        dynamic::delete(store, table, &[Value::BigInt(1)]).is_ok()
    }

    /// Runs `work` on tables that have one row of 500 bytes each. Returns its growth, unless it was stopped.
    fn measure(work: impl FnOnce(&mut Store) -> bool) -> Option<Growth> {
        let table =
            |name| format!("CREATE TABLE {name} (id BIGINT NOT NULL PRIMARY KEY, text VARCHAR(9000 BYTES));");
        let mut store = Store::new(Arc::new(ddl::parse(&(table("a") + &table("b"))).unwrap()));
        assert!(put(&mut store, RESIDENT, 1, 500) && put(&mut store, MOVABLE, 1, 500));

        store.limit_growth(LIMIT, &Arc::from([false, true]));
        let is_complete = work(&mut store);
        assert_eq!(store.unguard(), (!is_complete).then_some(WriteError::NoSpace));
        is_complete.then(|| store.growth())
    }

    #[test]
    fn net_effect_decides_whether_writes_free_space() {
        let frees = |work: fn(&mut Store) -> bool| measure(work).unwrap().frees_space();

        assert!(frees(|_| true));
        assert!(frees(|store| put(store, MOVABLE, 1, 10)));
        assert!(frees(|store| put(store, RESIDENT, 2, 10) && delete(store, RESIDENT)));
        assert!(frees(|store| delete(store, RESIDENT) && (2..9).all(|id| put(store, MOVABLE, id, 900))));

        assert!(!frees(|store| put(store, RESIDENT, 1, 500)));
        assert!(!frees(|store| put(store, MOVABLE, 2, 0)));
        assert!(!frees(|store| delete(store, MOVABLE) && put(store, RESIDENT, 2, 600)));
    }

    #[test]
    fn rolled_back_deletes_do_not_count() {
        let growth = measure(|store| {
            let savepoint = store.mark();
            assert!(delete(store, RESIDENT));
            store.rollback_to(savepoint);
            put(store, RESIDENT, 2, 10)
        });

        assert!(!growth.unwrap().frees_space());
    }

    #[test]
    fn writes_beyond_the_limit_are_stopped() {
        for table in [RESIDENT, MOVABLE] {
            assert_eq!(measure(|store| (2..9).all(|id| put(store, table, id, 900))), None);
        }
    }
}
