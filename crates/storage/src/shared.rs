//! Lookups in a keyed table from partitions that do not store it.
//!
//! One partition owns the rows, so they are logged, snapshotted and rolled back once. The others hold an
//! immutable version, which shares the owner's copy-on-write pages and can be read without a lock.

use crate::{Store, hashed_rows::HashedRows, id_table::SharedIds, keying::Keying, rows::RowPages};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tollgate_schema::{catalog::TableId, row::RowRef};

/// The number of deleted rows that a shared version may always keep in memory.
const STALE_ROWS_MIN: u64 = 1024;

/// An immutable version of a keyed table.
#[derive(Debug)]
pub struct SharedRows {
    pages: RowPages,
    ids: SharedIds,
    keying: Keying,
    /// Whether the owner has asked the other stores to release this version.
    is_retired: AtomicBool,
}

impl SharedRows {
    /// Looks up a row by its [encoded](crate::key) primary key.
    #[inline]
    pub fn get(&self, key: &[u8]) -> Option<RowRef<'_>> {
        let probe = self.keying.probe_encoded(key);
        let id = self.ids.find(probe.tag, |id| probe.matches(|| self.pages.row(id)))?;
        Some(self.pages.row(id))
    }
}

impl HashedRows {
    /// Returns the current version, which is the previous one if no row has been written since.
    fn share(&mut self) -> Arc<SharedRows> {
        let last = self.shared.as_ref();
        // The last version still holds its pages, so any write since then has copied one.
        if let Some(last) = last
            && self.rows.pages.changed_since(Some(&last.pages)).next().is_none()
        {
            return last.clone();
        }

        let ids = self.ids.share(last.map(|last| &last.ids));
        let rows = SharedRows {
            pages: self.rows.pages.freeze(),
            ids,
            keying: self.keying().clone(),
            is_retired: AtomicBool::new(false),
        };
        self.shared.insert(Arc::new(rows)).clone()
    }
}

impl Store {
    /// Makes the current rows of `table` the [`Store::shared_rows`] of `others`. The table must be keyed
    /// and entirely in memory.
    pub fn share(&mut self, table: TableId, others: &mut [&mut Store]) {
        if others.is_empty() {
            return;
        }

        let rows = self.table_mut(table).rows_mut().share();
        for other in others {
            if other.shared.as_ref().is_none_or(|known| !Arc::ptr_eq(known, &rows)) {
                other.shared = Some(rows.clone());
            }
        }
    }

    /// Returns the rows that another store last shared with this one.
    #[inline]
    pub fn shared_rows(&self) -> Option<&Arc<SharedRows>> {
        self.shared.as_ref()
    }

    /// Releases a shared version once most of its rows have expired in the owner, which cannot share a new
    /// version on its own. Call this periodically in every store.
    pub fn release_stale_shared(&mut self) {
        self.shared.take_if(|rows| rows.is_retired.load(Ordering::Relaxed));

        for table in &mut self.tables {
            let crate::table::Body::Rows(rows) = &mut table.body else { continue };
            let limit = 2 * rows.rows.pages.count() + STALE_ROWS_MIN;
            if let Some(stale) = rows.shared.take_if(|shared| shared.pages.count() > limit) {
                stale.is_retired.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Discards the shared rows. Call this when their owner may change without sharing them again.
    pub fn unshare(&mut self) {
        self.shared = None;
        for table in &mut self.tables {
            if let crate::table::Body::Rows(rows) = &mut table.body {
                rows.shared = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Store, dynamic, key};
    use rand::{Rng, SeedableRng, rngs::SmallRng};
    use std::{collections::BTreeMap, sync::Arc};
    use tollgate_schema::{ddl, record::column_value, value::Value};

    #[test]
    fn readers_see_the_rows_as_of_the_last_share() {
        let ddl = "CREATE TABLE t (k VARCHAR(16) NOT NULL, v VARCHAR(16), PRIMARY KEY (k));";
        let catalog = Arc::new(ddl::parse(ddl).unwrap());
        let mut owner = Store::new(catalog.clone());
        let mut reader = Store::new(catalog.clone());
        let mut random = SmallRng::seed_from_u64(1);
        let mut model = BTreeMap::new();

        owner.share(0, &mut [&mut reader]);
        for round in 0..300 {
            let mark = owner.mark();
            let shared = model.clone();
            for _ in 0..random.random_range(1..8) {
                let name = random.random_range(0..200).to_string();
                let row = [Value::from(name.as_str()), Value::Varchar(round.to_string())];
                if random.random_bool(0.3) {
                    dynamic::delete(&mut owner, 0, &row[..1]).unwrap();
                    model.remove(&name);
                } else {
                    dynamic::upsert(&mut owner, 0, &row, &[], 0).unwrap();
                    model.insert(name, row[1].clone());
                }
            }

            for name in (0..200).map(|number| number.to_string()) {
                let mut encoded = Vec::new();
                key::push_text(Some(name.as_bytes()), &mut encoded);
                let row = reader.shared_rows().unwrap().get(&encoded);
                assert_eq!(row.map(|row| column_value(catalog.table(0), row, 1)).as_ref(), shared.get(&name));
            }

            if round % 3 == 0 {
                owner.share(0, &mut [&mut reader]);
                owner.rollback_to(mark);
                model = shared;
            }

            if round % 7 == 0 {
                owner.unshare();
            }

            owner.release_to(owner.mark());
            owner.release_memory();
            owner.share(0, &mut [&mut reader]);

            let version = reader.shared_rows().unwrap().clone();
            owner.share(0, &mut [&mut reader]);
            assert!(Arc::ptr_eq(&version, reader.shared_rows().unwrap()), "nothing has changed");
        }
    }
}
