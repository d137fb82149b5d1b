//! Storage statistics: TABLE, INDEX, MEMORY, COMMANDLOG, SNAPSHOTSTATUS and TTL.

use super::{big, int, kilobytes, prefixed};
use crate::system_tables::{
    info::NodeStats,
    tables::{BIGINT, FLOAT, INTEGER, ResultTables, STRING, TINYINT},
};

/// Builds the TABLE result. Memory is in kilobytes. Tables have no row limit, so `PERCENT_FULL` is always 0.
pub(super) fn table(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("SITE_ID", INTEGER),
        ("PARTITION_ID", BIGINT),
        ("TABLE_NAME", STRING),
        ("TABLE_TYPE", STRING),
        ("TUPLE_COUNT", BIGINT),
        ("TUPLE_ALLOCATED_MEMORY", BIGINT),
        ("TUPLE_DATA_MEMORY", BIGINT),
        ("STRING_DATA_MEMORY", BIGINT),
        ("TUPLE_LIMIT", INTEGER),
        ("PERCENT_FULL", INTEGER),
        ("DR", STRING),
        ("EXPORT", STRING),
    ];

    prefixed(stats, &columns, &stats.tables, |row, table| {
        row.put_i32(i32::from(table.partition)).put_i64(i64::from(table.partition)).put_str(&table.name);
        row.put_str(if table.is_stream { "StreamedTable" } else { "PersistentTable" });
        row.put_i64(big(table.rows)).put_i64(kilobytes(table.allocated_bytes));
        row.put_i64(kilobytes(table.fixed_bytes)).put_i64(kilobytes(table.tail_bytes));
        row.put_null().put_i32(0).put_str("false").put_str(if table.is_stream { "true" } else { "false" });
    })
}

/// Builds the INDEX table. Memory is in kilobytes.
pub(super) fn index(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("SITE_ID", INTEGER),
        ("PARTITION_ID", BIGINT),
        ("INDEX_NAME", STRING),
        ("TABLE_NAME", STRING),
        ("INDEX_TYPE", STRING),
        ("IS_UNIQUE", TINYINT),
        ("IS_COUNTABLE", TINYINT),
        ("ENTRY_COUNT", BIGINT),
        ("MEMORY_ESTIMATE", BIGINT),
    ];

    prefixed(stats, &columns, &stats.indexes, |row, index| {
        row.put_i32(i32::from(index.partition)).put_i64(i64::from(index.partition));
        row.put_str(&index.name).put_str(&index.table);
        row.put_str(if index.is_ordered { "BALANCED_TREE" } else { "HASH_TABLE" });
        row.put_i8(i8::from(index.is_unique)).put_i8(0);
        row.put_i64(big(index.entries)).put_i64(kilobytes(index.bytes));
    })
}

/// Builds the MEMORY table. Memory is in kilobytes, and the JVM columns are always 0.
pub(super) fn memory(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("RSS", INTEGER),
        ("JAVAUSED", INTEGER),
        ("JAVAUNUSED", INTEGER),
        ("TUPLEDATA", BIGINT),
        ("TUPLEALLOCATED", BIGINT),
        ("INDEXMEMORY", BIGINT),
        ("STRINGMEMORY", BIGINT),
        ("TUPLECOUNT", BIGINT),
        ("POOLEDMEMORY", BIGINT),
        ("PHYSICALMEMORY", BIGINT),
        ("JAVAMAXHEAP", INTEGER),
    ];

    prefixed(stats, &columns, [stats.memory], |row, memory| {
        row.put_i32(int(kilobytes(memory.resident_bytes))).put_i32(0).put_i32(0);
        row.put_i64(kilobytes(memory.fixed_bytes)).put_i64(kilobytes(memory.allocated_bytes));
        row.put_i64(kilobytes(memory.index_bytes)).put_i64(kilobytes(memory.tail_bytes));
        row.put_i64(big(memory.rows)).put_i64(0).put_i64(kilobytes(memory.physical_bytes)).put_i32(0);
    })
}

pub(super) fn command_log(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("OUTSTANDING_BYTES", BIGINT),
        ("OUTSTANDING_TXNS", BIGINT),
        ("IN_USE_SEGMENT_COUNT", INTEGER),
        ("SEGMENT_COUNT", INTEGER),
        ("FSYNC_INTERVAL", INTEGER),
    ];

    prefixed(stats, &columns, [stats.log], |row, log| {
        row.put_i64(big(log.bytes_waiting)).put_i64(big(log.calls_waiting));
        row.put_i32(int(log.segments_in_use)).put_i32(int(log.segments)).put_i32(int(log.sync_interval_ms));
    })
}

/// Builds the SNAPSHOTSTATUS table. Sizes are in bytes, timestamps in milliseconds, durations in seconds and
/// throughput in bytes per second.
pub(super) fn snapshot_status(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("TABLE", STRING),
        ("PATH", STRING),
        ("FILENAME", STRING),
        ("NONCE", STRING),
        ("TXNID", BIGINT),
        ("START_TIME", BIGINT),
        ("END_TIME", BIGINT),
        ("SIZE", BIGINT),
        ("DURATION", BIGINT),
        ("THROUGHPUT", FLOAT),
        ("RESULT", STRING),
        ("TYPE", STRING),
    ];

    prefixed(stats, &columns, &stats.snapshots, |row, snapshot| {
        let end_ms = if snapshot.end_ms == 0 { stats.now_ms } else { snapshot.end_ms };
        let duration_ms = (end_ms - snapshot.start_ms).max(0);
        let throughput =
            if duration_ms == 0 { 0.0 } else { snapshot.bytes as f64 * 1000.0 / duration_ms as f64 };

        row.put_str(&snapshot.table).put_str(&snapshot.path).put_str(&snapshot.file).put_str(&snapshot.name);
        row.put_i64(snapshot.transaction_id)
            .put_i64(snapshot.start_ms)
            .put_i64(snapshot.end_ms)
            .put_i64(big(snapshot.bytes));
        row.put_i64(duration_ms / 1000).put_f64(throughput);
        row.put_str(match (snapshot.end_ms, snapshot.succeeded) {
            (0, _) => "IN_PROGRESS",
            (_, true) => "SUCCESS",
            (_, false) => "FAILURE",
        });
        row.put_str("AUTO");
    })
}

pub(super) fn ttl(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("TABLE_NAME", STRING),
        ("PARTITION_ID", INTEGER),
        ("ROWS_DELETED", BIGINT),
        ("ROWS_DELETED_LAST_ROUND", BIGINT),
        ("ROWS_REMAINING", BIGINT),
        ("LAST_DELETE_TIMESTAMP", BIGINT),
    ];

    prefixed(stats, &columns, &stats.ttl, |row, ttl| {
        row.put_str(&ttl.table).put_i32(i32::from(ttl.partition));
        row.put_i64(big(ttl.rows_deleted)).put_i64(big(ttl.rows_deleted_last_round));
        row.put_i64(big(ttl.rows_remaining)).put_i64(ttl.last_round_ms);
    })
}

#[cfg(test)]
mod tests {
    use super::{super::super::testing::*, *};
    use crate::system_tables::info::*;
    use expect_test::expect;

    fn stats() -> NodeStats {
        NodeStats { now_ms: 9_000, host_id: 3, hostname: "north".into(), ..NodeStats::default() }
    }

    #[test]
    fn tables_and_indexes() {
        let stats = NodeStats {
            tables: vec![TableStats {
                partition: 1,
                name: "CARDS".into(),
                is_stream: false,
                rows: 10,
                allocated_bytes: 4096,
                fixed_bytes: 1025,
                tail_bytes: 1,
            }],
            indexes: vec![IndexStats {
                partition: 1,
                name: "PK".into(),
                table: "CARDS".into(),
                is_unique: true,
                is_ordered: false,
                entries: 10,
                bytes: 2048,
            }],
            ..stats()
        };

        expect![[r#"
            TIMESTAMP | HOST_ID | HOSTNAME | SITE_ID | PARTITION_ID | TABLE_NAME | TABLE_TYPE | TUPLE_COUNT | TUPLE_ALLOCATED_MEMORY | TUPLE_DATA_MEMORY | STRING_DATA_MEMORY | TUPLE_LIMIT | PERCENT_FULL | DR | EXPORT
              9000 | 3 | north | 1 | 1 | CARDS | PersistentTable | 10 | 4 | 2 | 1 | NULL | 0 | false | false
        "#]]
        .assert_eq(&render(&table(&stats)));

        expect![[r#"
            TIMESTAMP | HOST_ID | HOSTNAME | SITE_ID | PARTITION_ID | INDEX_NAME | TABLE_NAME | INDEX_TYPE | IS_UNIQUE | IS_COUNTABLE | ENTRY_COUNT | MEMORY_ESTIMATE
              9000 | 3 | north | 1 | 1 | PK | CARDS | HASH_TABLE | 1 | 0 | 10 | 2
        "#]]
        .assert_eq(&render(&index(&stats)));
    }

    #[test]
    fn memory_never_overflows_its_columns() {
        let memory_stats = MemoryStats { resident_bytes: u64::MAX, rows: u64::MAX, ..MemoryStats::default() };
        let rendered = render(&memory(&NodeStats { memory: memory_stats, ..stats() }));
        assert!(
            rendered.contains("2147483647 | 0 | 0 | 0 | 0 | 0 | 0 | 9223372036854775807 |"),
            "{rendered}"
        );
    }

    #[test]
    fn snapshot_status_reports_running_and_completed() {
        let snapshot = |end_ms| SnapshotStats {
            name: "S".into(),
            start_ms: 5_000,
            end_ms,
            bytes: 4_000,
            succeeded: end_ms > 0,
            ..SnapshotStats::default()
        };

        let stats = NodeStats { snapshots: vec![snapshot(0), snapshot(7_000)], ..stats() };
        expect![[r#"
            TIMESTAMP | HOST_ID | HOSTNAME | TABLE | PATH | FILENAME | NONCE | TXNID | START_TIME | END_TIME | SIZE | DURATION | THROUGHPUT | RESULT | TYPE
              9000 | 3 | north |  |  |  | S | 0 | 5000 | 0 | 4000 | 4 | 1000 | IN_PROGRESS | AUTO
              9000 | 3 | north |  |  |  | S | 0 | 5000 | 7000 | 4000 | 2 | 2000 | SUCCESS | AUTO
        "#]]
        .assert_eq(&render(&snapshot_status(&stats)));
    }
}
