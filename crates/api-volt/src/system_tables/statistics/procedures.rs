//! Procedure call statistics: PROCEDURE, PROCEDUREPROFILE, INITIATOR and LATENCY.

use super::{big, int, prefixed};
use crate::system_tables::{
    info::NodeStats,
    tables::{BIGINT, INTEGER, ResultTables, STRING, TINYINT},
};

/// Builds the PROCEDURE table. Times are in nanoseconds and sizes in bytes.
pub(super) fn procedure(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("SITE_ID", INTEGER),
        ("PARTITION_ID", INTEGER),
        ("PROCEDURE", STRING),
        ("INVOCATIONS", BIGINT),
        ("TIMED_INVOCATIONS", BIGINT),
        ("MIN_EXECUTION_TIME", BIGINT),
        ("MAX_EXECUTION_TIME", BIGINT),
        ("AVG_EXECUTION_TIME", BIGINT),
        ("MIN_RESULT_SIZE", INTEGER),
        ("MAX_RESULT_SIZE", INTEGER),
        ("AVG_RESULT_SIZE", INTEGER),
        ("MIN_PARAMETER_SET_SIZE", INTEGER),
        ("MAX_PARAMETER_SET_SIZE", INTEGER),
        ("AVG_PARAMETER_SET_SIZE", INTEGER),
        ("ABORTS", BIGINT),
        ("FAILURES", BIGINT),
        ("TRANSACTIONAL", TINYINT),
        ("COMPOUND", TINYINT),
    ];

    prefixed(stats, &columns, &stats.procedures, |row, procedure| {
        row.put_i32(i32::from(procedure.partition))
            .put_i32(i32::from(procedure.partition))
            .put_str(&procedure.name);
        row.put_i64(big(procedure.calls)).put_i64(big(procedure.timed_calls));
        row.put_i64(big(procedure.min_ns))
            .put_i64(big(procedure.max_ns))
            .put_i64(big(mean(procedure.total_ns, procedure.timed_calls)));
        for size in [procedure.result_bytes, procedure.parameter_bytes] {
            row.put_i32(int(size.min)).put_i32(int(size.max)).put_i32(int(size.mean));
        }

        row.put_i64(big(procedure.aborts))
            .put_i64(big(procedure.failures))
            .put_i8(i8::from(procedure.transactional))
            .put_i8(0);
    })
}

fn mean(total: u64, count: u64) -> u64 {
    total.checked_div(count).unwrap_or(0)
}

/// The totals of one procedure across all partitions.
#[derive(Default)]
struct Profile {
    calls: u64,
    timed_calls: u64,
    /// The total execution time, extrapolated from the timed calls.
    cost_ns: u128,
    total_ns: u64,
    min_ns: Option<u64>,
    max_ns: u64,
    aborts: u64,
    failures: u64,
}

/// Builds the PROCEDUREPROFILE table, sorted by descending share of execution time. Times are in nanoseconds.
pub(super) fn profile(stats: &NodeStats) -> ResultTables {
    let mut profiles: Vec<(&str, Profile)> = Vec::new();
    for procedure in &stats.procedures {
        let index = profiles.iter().position(|(name, _)| *name == procedure.name).unwrap_or_else(|| {
            profiles.push((&procedure.name, Profile::default()));
            profiles.len() - 1
        });
        let profile = &mut profiles[index].1;

        profile.calls += procedure.calls;
        profile.timed_calls += procedure.timed_calls;
        profile.total_ns += procedure.total_ns;
        profile.cost_ns +=
            u128::from(mean(procedure.total_ns, procedure.timed_calls)) * u128::from(procedure.calls);
        profile.min_ns = Some(profile.min_ns.map_or(procedure.min_ns, |min| min.min(procedure.min_ns)));
        profile.max_ns = profile.max_ns.max(procedure.max_ns);
        profile.aborts += procedure.aborts;
        profile.failures += procedure.failures;
    }

    let all_ns: u128 = profiles.iter().map(|(_, profile)| profile.cost_ns).sum();
    profiles.sort_by_key(|(name, profile)| (std::cmp::Reverse(profile.cost_ns), *name));

    let columns = [
        ("TIMESTAMP", BIGINT),
        ("PROCEDURE", STRING),
        ("WEIGHTED_PERC", BIGINT),
        ("INVOCATIONS", BIGINT),
        ("AVG", BIGINT),
        ("MIN", BIGINT),
        ("MAX", BIGINT),
        ("ABORTS", BIGINT),
        ("FAILURES", BIGINT),
    ];

    ResultTables::new().with(&columns, profiles, |row, (name, profile)| {
        let percent = (profile.cost_ns * 100).checked_div(all_ns).unwrap_or(0);
        row.put_i64(stats.now_ms).put_str(name).put_i64(percent as i64).put_i64(big(profile.calls));
        row.put_i64(big(mean(profile.total_ns, profile.timed_calls)));
        row.put_i64(big(profile.min_ns.unwrap_or(0))).put_i64(big(profile.max_ns));
        row.put_i64(big(profile.aborts)).put_i64(big(profile.failures));
    })
}

/// Builds the INITIATOR table. Times are in milliseconds, from request to response.
pub(super) fn initiator(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("SITE_ID", INTEGER),
        ("CONNECTION_ID", BIGINT),
        ("CONNECTION_HOSTNAME", STRING),
        ("PROCEDURE_NAME", STRING),
        ("INVOCATIONS", BIGINT),
        ("AVG_EXECUTION_TIME", INTEGER),
        ("MIN_EXECUTION_TIME", INTEGER),
        ("MAX_EXECUTION_TIME", INTEGER),
        ("ABORTS", BIGINT),
        ("FAILURES", BIGINT),
    ];

    prefixed(stats, &columns, &stats.initiators, |row, initiator| {
        row.put_i32(0)
            .put_i64(initiator.connection_id)
            .put_str(&initiator.hostname)
            .put_str(&initiator.procedure);
        row.put_i64(big(initiator.calls))
            .put_i32(int(initiator.mean_ms))
            .put_i32(int(initiator.min_ms))
            .put_i32(int(initiator.max_ms));
        row.put_i64(big(initiator.aborts)).put_i64(big(initiator.failures));
    })
}

/// Builds the LATENCY table. Latencies are in microseconds and intervals in milliseconds.
pub(super) fn latency(stats: &NodeStats) -> ResultTables {
    let columns = [
        ("TIMESTAMP", BIGINT),
        ("HOST_ID", INTEGER),
        ("HOSTNAME", STRING),
        ("INTERVAL", INTEGER),
        ("COUNT", INTEGER),
        ("TPS", INTEGER),
        ("P50", BIGINT),
        ("P95", BIGINT),
        ("P99", BIGINT),
        ("P99.9", BIGINT),
        ("P99.99", BIGINT),
        ("P99.999", BIGINT),
        ("MAX", BIGINT),
    ];

    ResultTables::new().with(&columns, &stats.latency, |row, latency| {
        let per_second = (latency.calls * 1000).checked_div(u64::from(latency.interval_ms)).unwrap_or(0);
        row.put_i64(latency.at_ms).put_i32(stats.host_id).put_str(&stats.hostname);
        row.put_i32(int(latency.interval_ms)).put_i32(int(latency.calls)).put_i32(int(per_second));
        for us in [
            latency.p50_us,
            latency.p95_us,
            latency.p99_us,
            latency.p99_9_us,
            latency.p99_99_us,
            latency.p99_999_us,
            latency.max_us,
        ] {
            row.put_i64(big(us));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{super::super::testing::*, *};
    use crate::system_tables::info::*;
    use expect_test::expect;

    fn call_stats(partition: u16, name: &str, calls: u64, mean_ns: u64) -> ProcedureStats {
        ProcedureStats {
            partition,
            name: name.into(),
            calls,
            timed_calls: calls / 10,
            min_ns: mean_ns - 1,
            max_ns: mean_ns + 1,
            total_ns: mean_ns * (calls / 10),
            aborts: 1,
            transactional: true,
            ..ProcedureStats::default()
        }
    }

    #[test]
    fn profile_sums_partitions() {
        let stats = NodeStats {
            now_ms: 5,
            procedures: vec![
                call_stats(0, "RechargeCard", 100, 500),
                call_stats(0, "ValidateEntry", 100, 700),
                call_stats(1, "ValidateEntry", 100, 800),
            ],
            ..NodeStats::default()
        };

        expect![[r#"
            TIMESTAMP | PROCEDURE | WEIGHTED_PERC | INVOCATIONS | AVG | MIN | MAX | ABORTS | FAILURES
              5 | ValidateEntry | 75 | 200 | 750 | 699 | 801 | 2 | 0
              5 | RechargeCard | 25 | 100 | 500 | 499 | 501 | 1 | 0
        "#]]
        .assert_eq(&render(&profile(&stats)));
    }

    #[test]
    fn procedure_table_reports_one_partition() {
        let stats = NodeStats { procedures: vec![call_stats(2, "P", 100, 500)], ..NodeStats::default() };
        expect![[r#"
            TIMESTAMP | HOST_ID | HOSTNAME | SITE_ID | PARTITION_ID | PROCEDURE | INVOCATIONS | TIMED_INVOCATIONS | MIN_EXECUTION_TIME | MAX_EXECUTION_TIME | AVG_EXECUTION_TIME | MIN_RESULT_SIZE | MAX_RESULT_SIZE | AVG_RESULT_SIZE | MIN_PARAMETER_SET_SIZE | MAX_PARAMETER_SET_SIZE | AVG_PARAMETER_SET_SIZE | ABORTS | FAILURES | TRANSACTIONAL | COMPOUND
              0 | 0 |  | 2 | 2 | P | 100 | 10 | 499 | 501 | 500 | 0 | 0 | 0 | 0 | 0 | 0 | 1 | 0 | 1 | 0
        "#]]
        .assert_eq(&render(&procedure(&stats)));
    }

    #[test]
    fn latency_reports_calls_per_second() {
        let interval =
            LatencyStats { interval_ms: 5_000, calls: 1_000, p50_us: 80, max_us: 900, ..Default::default() };
        let stats = NodeStats { latency: vec![interval], ..NodeStats::default() };
        assert!(render(&latency(&stats)).ends_with("5000 | 1000 | 200 | 80 | 0 | 0 | 0 | 0 | 0 | 900\n"));
    }
}
