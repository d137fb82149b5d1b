//! Content digests for comparing replicas, and memory usage statistics.

use crate::{
    ReadSnapshot, Store, TableMemory, expiry::time_of, id_table::bytes_hash, key, shape::key_column,
    table::Body, tier::DiskRows,
};
use tollgate_schema::{catalog::TableId, row::RowRef};

pub(crate) fn row_hash(row: RowRef<'_>) -> u64 {
    bytes_hash(row.fixed) ^ bytes_hash(row.tail).rotate_left(32)
}

impl ReadSnapshot {
    /// Returns an order-independent checksum of a table's rows.
    pub fn table_digest(&self, table: TableId) -> u64 {
        self.digest_from(table, i64::MIN)
    }

    /// Like [`ReadSnapshot::table_digest`], but omits the rows that are about to expire at `now_us`. Their
    /// files also hold expired rows, and would have to be read for every digest.
    pub fn lasting_digest(&self, table: TableId, now_us: i64) -> u64 {
        let Some(ttl) = &self.catalog.table(table).ttl else { return self.table_digest(table) };

        // A multiple of a large power of two lies between the buckets whose digests are stored.
        let step = 1 << (ttl.period_us / ttl.unit_us / 16).max(1).ilog2();
        self.digest_from(table, (ttl.cutoff(now_us) | (step - 1)).saturating_add(1))
    }

    /// Sums the hashes of the rows whose TTL column is NULL or at least `from`.
    fn digest_from(&self, table: TableId, from: i64) -> u64 {
        if self.is_borrowed(table) {
            return 0;
        }

        let definition = self.catalog.table(table);
        let column = definition.ttl.as_ref().map(|ttl| key_column(definition, ttl.column));
        let hash = |row: RowRef<'_>| if time_of(row, column) >= from { row_hash(row) } else { 0 };

        match self.disk(table) {
            Some(disk) => {
                self.reader(table).memory_pages().iter().map(hash).fold(disk.digest(from), u64::wrapping_add)
            }
            None if definition.is_stream() => self.stream(table).digest(&self.shapes[usize::from(table)]),
            None => self.scan(table).map(|row| hash(row.row())).fold(0, u64::wrapping_add),
        }
    }
}

impl Store {
    /// Returns a digest of all data. Replicas with the same rows have the same digest, regardless of physical
    /// layout.
    pub fn state_digest(&self) -> u64 {
        let tables = (0..self.tables.len() as TableId).map(|id| {
            // Hashing in the ID keeps differences in two tables from canceling out.
            let sum = self.table_digest(id);
            bytes_hash(&[&u64::from(id).to_le_bytes()[..], &sum.to_le_bytes()].concat())
        });
        tables.fold(0, u64::wrapping_add)
    }

    /// Sums the row hashes, which makes the digest independent of the scan order.
    fn table_digest(&self, id: TableId) -> u64 {
        let (table, view) = self.owned(id);
        match &table.body {
            Body::Rows(_) if table.is_replicated && self.is_borrowing() => 0,
            Body::Rows(_) => self.stream_rows(id).map(|row| row_hash(row.row())).fold(0, u64::wrapping_add),
            // The order of the rows within a key is significant.
            Body::History(history) => {
                let mut sum = 0u64;
                let mut hash = 0u64;
                let mut key = Vec::new();
                for row in self.stream_rows(id) {
                    if !key::equals(row.row(), history.keying.columns(), &key) {
                        sum = sum.wrapping_add(hash);
                        hash = 1;
                        key = key::of_row(row.row(), history.keying.columns());
                    }
                    hash = bytes_hash([hash, row_hash(row.row())].map(u64::to_le_bytes).as_flattened());
                }

                sum.wrapping_add(hash)
            }
            Body::Stream(stream) => {
                let (first, next) = stream.bounds();
                let bounds = bytes_hash(&[first.to_le_bytes(), next.to_le_bytes()].concat());
                let rows = stream.read(first).map(|(offset, timestamp_us, row)| {
                    let position = [offset.to_le_bytes(), timestamp_us.to_le_bytes()].concat();
                    bytes_hash(&[&position[..], &row_hash(row.row()).to_le_bytes()].concat())
                });
                rows.fold(bounds, u64::wrapping_add)
            }
            Body::View => {
                let view = view.expect("the view is stored");
                let values = view.values.rows.pages.iter().map(|(_, row)| row_hash(row).rotate_left(1));
                let rows = view.rows.pages.iter().map(|(_, row)| row_hash(row));
                rows.chain(values).fold(0, u64::wrapping_add)
            }
            // The view stores nothing, and its source has its own digest.
            Body::Runs(_) => 0,
        }
    }

    /// Returns the allocated memory of each table, stream and view. Only the owner reports replicated ones.
    pub fn memory(&self) -> Vec<TableMemory> {
        let memory_of = |id: TableId| {
            let (table, view) = self.owned(id);
            let (row_bytes, tail_bytes, lookup_bytes) = match &table.body {
                Body::Rows(rows) => rows.allocated_bytes(),
                Body::History(history) => history.allocated_bytes(),
                Body::Stream(stream) => (stream.allocated_bytes() + stream.patches().allocated_bytes(), 0, 0),
                Body::View => view.expect("the view is stored").allocated_bytes(),
                Body::Runs(_) => (0, 0, 0),
            };

            let rows = match table.body {
                // Counting the groups of a virtual view would scan its source.
                Body::Runs(_) => 0,
                _ if table.is_replicated && !self.owns_replicated() => 0,
                _ => self.estimated_count(id),
            };
            let indexes: u64 = table.indexes.iter().map(crate::index::Index::allocated_bytes).sum();
            let disk = table.disk.as_deref();
            let tombstone_bytes = disk.map_or(0, DiskRows::allocated_bytes);
            let index_bytes = lookup_bytes + tombstone_bytes + indexes + table.totals.allocated_bytes();
            let reusable_bytes = table.reusable_bytes(view);
            let (disk_rows, disk_bytes) = match &table.body {
                Body::Stream(stream) => stream.disk().map_or((0, 0), |disk| disk.size(stream.bounds().0)),
                _ => disk.map_or((0, 0), |disk| (disk.estimated_count(), disk.image_bytes())),
            };

            TableMemory {
                table: id,
                rows,
                disk_rows,
                disk_bytes,
                row_bytes,
                tail_bytes,
                index_bytes,
                reusable_bytes,
            }
        };

        (0..self.tables.len() as TableId).map(memory_of).collect()
    }
}
