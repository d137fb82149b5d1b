//! Connection and load statistics: LIVECLIENTS, LIMITS, IOSTATS, CPU, QUEUE and STARVATION (also called
//! IDLETIME).

use super::{big, int, prefixed};
use crate::system_tables::{
    info::NodeStats,
    tables::{BIGINT, FLOAT, INTEGER, ResultTables, STRING, TINYINT},
};

pub(super) fn live_clients(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("CONNECTION_ID", BIGINT),
        ("CLIENT_HOSTNAME", STRING),
        ("ADMIN", TINYINT),
        ("OUTSTANDING_REQUEST_BYTES", BIGINT),
        ("OUTSTANDING_RESPONSE_MESSAGES", BIGINT),
        ("OUTSTANDING_TRANSACTIONS", BIGINT),
    ];

    prefixed(stats, &columns, &stats.connections, |row, client| {
        row.put_i64(client.connection_id).put_str(&client.hostname).put_i8(i8::from(client.is_admin));
        row.put_i64(big(client.request_bytes_waiting))
            .put_i64(big(client.responses_waiting))
            .put_i64(big(client.calls_waiting));
    })
}

pub(super) fn limits(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("FILE_DESCRIPTORS_LIMIT", INTEGER),
        ("FILE_DESCRIPTORS_OPEN", INTEGER),
        ("CLIENT_CONNECTIONS_LIMIT", INTEGER),
        ("CLIENT_CONNECTIONS_OPEN", INTEGER),
        ("ACCEPTED_CONNECTIONS", INTEGER),
        ("DROPPED_CONNECTIONS", INTEGER),
    ];

    prefixed(stats, &columns, [stats.limits], |row, limits| {
        row.put_i32(int(limits.files_max)).put_i32(int(limits.files_open));
        row.put_i32(int(limits.connections_max)).put_i32(int(limits.connections_open));
        row.put_i32(int(limits.connections_accepted)).put_i32(int(limits.connections_refused));
    })
}

pub(super) fn io(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("CONNECTION_ID", BIGINT),
        ("CONNECTION_HOSTNAME", STRING),
        ("BYTES_READ", BIGINT),
        ("MESSAGES_READ", BIGINT),
        ("BYTES_WRITTEN", BIGINT),
        ("MESSAGES_WRITTEN", BIGINT),
    ];

    prefixed(stats, &columns, &stats.connections, |row, client| {
        row.put_i64(client.connection_id).put_str(&client.hostname).put_i64(big(client.bytes_read));
        row.put_i64(big(client.messages_read))
            .put_i64(big(client.bytes_written))
            .put_i64(big(client.messages_written));
    })
}

pub(super) fn cpu(stats: &NodeStats) -> ResultTables {
    prefixed(stats, &[("PERCENT_USED", BIGINT)], [stats.cpu_percent], |row, percent| {
        row.put_i64(percent);
    })
}

/// Builds the QUEUE table. Wait times are in microseconds.
pub(super) fn queue(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("SITE_ID", INTEGER),
        ("CURRENT_DEPTH", INTEGER),
        ("POLL_COUNT", BIGINT),
        ("AVG_WAIT", BIGINT),
        ("MAX_WAIT", BIGINT),
    ];

    prefixed(stats, &columns, &stats.executors, |row, executor| {
        row.put_i32(i32::from(executor.partition))
            .put_i32(int(executor.queue_depth))
            .put_i64(big(executor.polls));
        row.put_i64(big(executor.mean_wait_us)).put_i64(big(executor.max_wait_us));
    })
}

/// Builds the IDLETIME table. Times are in microseconds.
pub(super) fn idle_time(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("SITE_ID", INTEGER),
        ("COUNT", BIGINT),
        ("PERCENT", FLOAT),
        ("AVG", BIGINT),
        ("MIN", BIGINT),
        ("MAX", BIGINT),
        ("STDDEV", BIGINT),
    ];

    prefixed(stats, &columns, &stats.executors, |row, executor| {
        row.put_i32(i32::from(executor.partition))
            .put_i64(big(executor.idle_count))
            .put_f64(executor.idle_percent);
        row.put_i64(big(executor.mean_idle_us))
            .put_i64(big(executor.min_idle_us))
            .put_i64(big(executor.max_idle_us));
        row.put_i64(big(executor.idle_deviation_us));
    })
}

#[cfg(test)]
mod tests {
    use super::{super::super::testing::*, *};
    use crate::system_tables::info::*;
    use expect_test::expect;

    #[test]
    fn connections_and_executors() {
        let stats = NodeStats {
            connections: vec![ConnectionStats {
                connection_id: 4,
                hostname: "gate".into(),
                calls_waiting: 7,
                bytes_read: 100,
                messages_written: 3,
                ..ConnectionStats::default()
            }],
            limits: LimitStats { connections_max: 10, connections_open: 1, ..LimitStats::default() },
            executors: vec![ExecutorStats {
                partition: 1,
                queue_depth: 2,
                idle_percent: 12.5,
                ..Default::default()
            }],
            cpu_percent: 40,
            ..NodeStats::default()
        };

        let all = live_clients(&stats).and(limits(&stats)).and(io(&stats));
        expect![[r#"
            TIMESTAMP | HOST_ID | HOSTNAME | CONNECTION_ID | CLIENT_HOSTNAME | ADMIN | OUTSTANDING_REQUEST_BYTES | OUTSTANDING_RESPONSE_MESSAGES | OUTSTANDING_TRANSACTIONS
              0 | 0 |  | 4 | gate | 0 | 0 | 0 | 7
            TIMESTAMP | HOST_ID | HOSTNAME | FILE_DESCRIPTORS_LIMIT | FILE_DESCRIPTORS_OPEN | CLIENT_CONNECTIONS_LIMIT | CLIENT_CONNECTIONS_OPEN | ACCEPTED_CONNECTIONS | DROPPED_CONNECTIONS
              0 | 0 |  | 0 | 0 | 10 | 1 | 0 | 0
            TIMESTAMP | HOST_ID | HOSTNAME | CONNECTION_ID | CONNECTION_HOSTNAME | BYTES_READ | MESSAGES_READ | BYTES_WRITTEN | MESSAGES_WRITTEN
              0 | 0 |  | 4 | gate | 100 | 0 | 0 | 3
        "#]]
        .assert_eq(&render(&all));

        expect![[r#"
            TIMESTAMP | HOST_ID | HOSTNAME | PERCENT_USED
              0 | 0 |  | 40
            TIMESTAMP | HOST_ID | HOSTNAME | SITE_ID | CURRENT_DEPTH | POLL_COUNT | AVG_WAIT | MAX_WAIT
              0 | 0 |  | 1 | 2 | 0 | 0 | 0
            TIMESTAMP | HOST_ID | HOSTNAME | SITE_ID | COUNT | PERCENT | AVG | MIN | MAX | STDDEV
              0 | 0 |  | 1 | 0 | 12.5 | 0 | 0 | 0 | 0
        "#]]
        .assert_eq(&render(&cpu(&stats).and(queue(&stats)).and(idle_time(&stats))));
    }
}
