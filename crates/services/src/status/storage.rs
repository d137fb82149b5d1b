//! Row counts and memory usage of the node's tables, streams and views.

use serde::{Deserialize, Serialize};
use tollgate_engine::expiry::ExpiryCounts;
use tollgate_node::{
    calls::router::CallRouter,
    runtime::status_board::{PartitionMetrics, StatusBoard},
};
use tollgate_schema::catalog::{Catalog, TableId};
use tollgate_storage::TableMemory;

/// Storage statistics of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct StorageStatus {
    /// Totals across all partitions. Rows of a replicated table are counted once.
    pub tables: Vec<TableStatus>,
    pub partitions: Vec<PartitionStorage>,
}

/// Storage statistics of one partition.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PartitionStorage {
    pub partition: u16,
    pub tables: Vec<TableStatus>,
    pub streams: Vec<StreamStatus>,
}

/// Statistics of a table, stream or view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TableStatus {
    /// The table's index in the catalog.
    #[schema(value_type = u16)]
    pub id: TableId,
    pub name: String,
    /// Rows in memory and on disk.
    pub rows: u64,
    /// The part of `rows` that is in the disk tier.
    pub disk_rows: u64,
    /// Uncompressed size of the rows in the disk tier.
    pub disk_bytes: u64,
    /// Memory used by the fixed-size part of the rows.
    pub row_bytes: u64,
    /// Memory used by variable-length values.
    pub tail_bytes: u64,
    pub index_bytes: u64,
    /// Expiry statistics, or `None` if the table has no TTL.
    pub expiry: Option<ExpiryStatus>,
}

/// Counts of rows deleted by TTL expiry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ExpiryStatus {
    /// Rows deleted since startup.
    pub rows: u64,
    /// Rows deleted by the last expiry run.
    pub last_rows: u64,
    /// Time of the last run in microseconds since the Unix epoch, or 0 if there has been none.
    pub last_us: i64,
}

/// The offset range of a stream in one partition.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct StreamStatus {
    pub name: String,
    /// The offset of the oldest retained row.
    pub first_offset: u64,
    /// The offset that the next row will get.
    pub next_offset: u64,
}

impl StorageStatus {
    pub fn gather(board: &StatusBoard, router: &CallRouter) -> StorageStatus {
        let partitions = board.partitions();
        // Read the catalog last, so that it includes every table in the metrics.
        StorageStatus::new(router.registry().catalog(), &partitions)
    }

    fn new(catalog: &Catalog, partitions: &[PartitionMetrics]) -> StorageStatus {
        let partitions: Vec<_> =
            partitions.iter().map(|metrics| PartitionStorage::new(catalog, metrics)).collect();
        let mut tables: Vec<_> =
            (0..).zip(&catalog.tables).map(|(id, def)| TableStatus::new(id, &def.name)).collect();

        for (index, partition) in partitions.iter().enumerate() {
            for table in &partition.tables {
                let has_own_expiry = index == 0 || catalog.table(table.id).partition_column.is_some();
                tables[usize::from(table.id)].add(table, has_own_expiry);
            }
        }

        StorageStatus { tables, partitions }
    }
}

impl PartitionStorage {
    fn new(catalog: &Catalog, metrics: &PartitionMetrics) -> PartitionStorage {
        let name = |table: TableId| &catalog.table(table).name;
        let table = |(table, _)| {
            // A table created after the last measurement is reported as empty.
            let new = TableMemory { table, ..TableMemory::default() };
            let measured = metrics.memory.get(usize::from(table)).unwrap_or(&new);
            let expired = metrics.expired.iter().find(|expired| expired.table == measured.table);

            TableStatus {
                rows: measured.rows,
                disk_rows: measured.disk_rows,
                disk_bytes: measured.disk_bytes,
                row_bytes: measured.row_bytes,
                tail_bytes: measured.tail_bytes,
                index_bytes: measured.index_bytes,
                expiry: expired.map(ExpiryStatus::new),
                ..TableStatus::new(measured.table, name(measured.table))
            }
        };

        let stream = |&(stream, first_offset, next_offset): &(TableId, u64, u64)| StreamStatus {
            name: name(stream).clone(),
            first_offset,
            next_offset,
        };

        PartitionStorage {
            partition: metrics.partition,
            tables: (0..).zip(&catalog.tables).map(table).collect(),
            streams: metrics.streams.iter().map(stream).collect(),
        }
    }
}

impl TableStatus {
    fn new(id: TableId, name: &str) -> TableStatus {
        TableStatus { id, name: name.to_string(), ..TableStatus::default() }
    }

    /// Adds the statistics of the same table in another partition.
    fn add(&mut self, other: &TableStatus, has_own_expiry: bool) {
        self.rows += other.rows;
        self.disk_rows += other.disk_rows;
        self.disk_bytes += other.disk_bytes;
        self.row_bytes += other.row_bytes;
        self.tail_bytes += other.tail_bytes;
        self.index_bytes += other.index_bytes;

        if let Some(other) = other.expiry {
            let expiry = self.expiry.get_or_insert_default();
            if has_own_expiry {
                expiry.rows += other.rows;
                expiry.last_rows += other.last_rows;
            }
            expiry.last_us = expiry.last_us.max(other.last_us);
        }
    }
}

impl ExpiryStatus {
    fn new(expired: &ExpiryCounts) -> ExpiryStatus {
        ExpiryStatus { rows: expired.rows, last_rows: expired.last_rows, last_us: expired.last_us }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::ddl;

    #[test]
    fn replicated_rows_are_counted_once() {
        let mut catalog = Catalog::default();
        let ddl = "CREATE TABLE stations (id INTEGER NOT NULL); CREATE TABLE cards (id INTEGER NOT NULL);
                   PARTITION TABLE cards ON COLUMN id;";
        ddl::extend(&mut catalog, ddl).expect("valid DDL");

        let memory = |table, rows| TableMemory { table, rows, row_bytes: 100, ..TableMemory::default() };
        let expired = |table, rows| ExpiryCounts { table, rows, ..ExpiryCounts::default() };
        let metrics = |partition| PartitionMetrics {
            partition,
            memory: vec![memory(0, if partition == 0 { 17 } else { 0 }), memory(1, 1_000)],
            expired: vec![expired(0, 3), expired(1, 5)],
            ..PartitionMetrics::default()
        };

        let status = StorageStatus::new(&catalog, &[metrics(0), metrics(1)]);
        let summary = |table: &TableStatus| {
            (table.name.clone(), table.rows, table.row_bytes, table.expiry.expect("a TTL").rows)
        };
        let tables: Vec<_> = status.tables.iter().map(summary).collect();
        assert_eq!(tables, [("STATIONS".to_string(), 17, 200, 3), ("CARDS".to_string(), 2_000, 200, 10)]);

        let unmeasured = StorageStatus::new(&catalog, &[PartitionMetrics::default()]);
        assert_eq!(
            unmeasured.partitions[0].tables,
            [TableStatus::new(0, "STATIONS"), TableStatus::new(1, "CARDS")]
        );

        let empty = StorageStatus::new(&catalog, &[]);
        assert_eq!((empty.tables.len(), empty.tables[0].rows, empty.tables[0].expiry), (2, 0, None));
    }
}
