//! Table layouts: each function records the results of one benchmark run as labeled samples.

use crate::{
    decisions,
    hardware::Limits,
    kafka,
    node::{
        backup::Backup, consoles::Consoles, memory::Memory, recovery::Recovery, schema::Schema,
        snapshot::Snapshot, sql::Sql,
    },
    risk, rule_lifecycle,
    samples::{Samples, format_number},
    taps, windows,
};

/// The table of latencies at a rate that is the same for all systems, and its column with that rate.
pub(crate) const FIXED_RATE: &str = "Fixed rate";
pub(crate) const RATE: &str = "Calls/s";

pub(crate) fn taps(samples: &mut Samples, run: &taps::Measurement) {
    let saturated = [
        ("Decisions/s", run.decisions_per_s),
        ("Server CPU µs/call", run.contender_ns_per_call / 1e3),
        ("Generator CPU µs/call", run.generator_ns_per_call / 1e3),
        ("Connections", run.connections as f64),
        ("Calls in flight", run.window as f64),
    ];
    samples.record("Saturated", run.name, &saturated);

    samples.record(FIXED_RATE, run.name, &[(RATE, run.paced_per_s)]);
    samples.record_latency(FIXED_RATE, run.name, [run.p50_ms, run.p99_ms, run.p999_ms, run.max_ms]);

    let open_loop = [
        ("Server CPU µs/call", run.paced_contender_ns_per_call / 1e3),
        ("Generator CPU µs/call", run.paced_generator_ns_per_call / 1e3),
        ("Max generator lag ms", run.generator_lag_ms),
        ("Max calls in flight", run.paced_max_in_flight as f64),
    ];
    samples.record("Cost at the fixed rate", run.name, &open_loop);

    samples.record(
        "One call at a time",
        run.name,
        &[("p50 ms", run.single_p50_ms), ("p99 ms", run.single_p99_ms)],
    );

    let taps = (run.accepted + run.rejected + run.fraud).max(1) as f64;
    let workload = [
        ("Taps", taps),
        ("Rejected %", 100.0 * run.rejected as f64 / taps),
        ("Fraud %", 100.0 * run.fraud as f64 / taps),
        ("Errors", run.errors as f64),
        ("Card load s", run.load_seconds),
        ("Resident MiB", run.resident_mib as f64),
    ];
    samples.record("Workload", run.name, &workload);

    samples.versions.insert(run.name.to_owned(), run.version.clone());
}

pub(crate) fn kafka(samples: &mut Samples, results: &[kafka::Measurement]) {
    for result in results {
        let row = format!("{}: {}", result.name, result.workload);
        let table = match (result.latency, result.lag) {
            (Some(_), _) => "Latency",
            (_, Some(_)) => "Export lag",
            _ => "Throughput",
        };

        samples.record(
            table,
            &row,
            &[("Records", result.records as f64), ("Records/s", result.records_per_s)],
        );
        if let Some(kafka::Latency { p50_ms, p99_ms, p999_ms, max_ms }) = result.latency {
            samples.record_latency(table, &row, [p50_ms, p99_ms, p999_ms, max_ms]);
        }

        if let Some(kafka::Lag { max_lag_rows, last_lag_rows }) = result.lag {
            samples.record(
                table,
                &row,
                &[("Max rows", max_lag_rows as f64), ("Final rows", last_lag_rows as f64)],
            );
        }
    }
}

pub(crate) fn risk(samples: &mut Samples, results: &risk::Results) {
    for run in &results.engines {
        samples.record("In process, payments/s", &run.workload, &[(run.name, run.payments_per_s)]);
        samples.versions.insert(run.name.to_owned(), run.version.clone());
    }

    for run in &results.services {
        // The baseline service has no saturated phase.
        if run.responses_per_s > 0.0 {
            let columns = [
                ("Requests/s", run.responses_per_s),
                ("p99 ms", run.saturated_p99_ms),
                ("Server CPU µs/request", run.cpu_us_per_response),
                ("Connections", run.callers as f64),
                ("Verified responses", run.verified as f64),
            ];
            samples.record("HTTP, saturated", run.name, &columns);
        }

        let table = "HTTP, fixed rate";
        samples.record(table, run.name, &[(RATE, risk::service::FIXED_RATE)]);
        samples.record_latency(table, run.name, [run.p50_ms, run.p99_ms, run.p999_ms, run.max_ms]);
        samples.record(
            table,
            run.name,
            &[("Max generator lag ms", run.generator_lag_ms), ("Errors", run.errors as f64)],
        );
        samples.versions.insert(run.name.to_owned(), run.version.clone());
    }
}

pub(crate) fn decisions(samples: &mut Samples, results: &[decisions::Measurement]) {
    for run in results {
        samples.record(
            "Policy",
            &run.policy,
            &[("Decisions/s", run.decisions_per_s), ("Matches per decision", run.hits)],
        );
    }
}

pub(crate) fn rule_lifecycle(samples: &mut Samples, phases: &[rule_lifecycle::Phase]) {
    for phase in phases {
        let [p50, p99, p999] = phase.latency_ms;
        let columns = [("Duration s", phase.seconds), ("p50 ms", p50), ("p99 ms", p99), ("p99.9 ms", p999)];
        samples.record("Background work", &phase.label, &columns);
    }
}

pub(crate) fn windows(samples: &mut Samples, results: &[windows::Measurement]) {
    for run in results {
        let users = format_number(run.users.into());
        let events = format_number(run.events.into());
        let users = if run.users > 1 { format!(" with {users} users") } else { String::new() };
        let columns = [("ns/decision", run.decision_ns), ("Relative to 10 events", run.ratio)];
        samples.record("Entity", &format!("{}{users}, {events} events", run.entity), &columns);
    }
}

pub(crate) fn limits(samples: &mut Samples, limits: &Limits) {
    for sync in &limits.syncs {
        let row = format!("{} KiB, {} file", sync.write_bytes >> 10, sync.file);
        let columns = [("p50 ms", sync.p50_ms), ("p99 ms", sync.p99_ms), ("Syncs/s", sync.per_second)];
        samples.record("Write and fdatasync", &row, &columns);
    }

    samples.record_values(&[
        ("loopback round trip, p50 µs", limits.echo_p50_us),
        ("pipelined 100-byte round trips/s", limits.echo_messages_per_s),
    ]);
}

pub(crate) fn memory(samples: &mut Samples, memory: &Memory) {
    samples.record_values(&[
        ("bytes per card, including indexes", memory.bytes_per_card),
        ("bytes per tap, including indexes", memory.bytes_per_tap),
        ("resident bytes per tap", memory.resident_bytes_per_tap),
        ("cards", memory.cards),
        ("taps", memory.taps),
        ("taps/s while loading", memory.taps_per_s),
        ("resident MiB when empty", memory.resident_mib_empty as f64),
        ("resident MiB with cards", memory.resident_mib_with_cards as f64),
        ("resident MiB with cards and taps", memory.resident_mib_with_taps as f64),
    ]);
}

pub(crate) fn recovery(samples: &mut Samples, recovery: &Recovery) {
    samples.record_values(&[
        ("recovery from the write-ahead log, s", recovery.log_only_s),
        ("recovery from a snapshot, s", recovery.snapshot_s),
        ("taking the snapshot, s", recovery.taking_snapshot_s),
        ("taps", recovery.taps as f64),
        ("MiB on disk before the snapshot", recovery.directory_mib as f64),
    ]);
}

pub(crate) fn backup(samples: &mut Samples, backup: &Backup) {
    samples.record_values(&[
        ("maximum backup lag, s", backup.max_lag_s),
        ("restore, s", backup.restore_s),
        ("restore and restart, s", backup.recovery_s),
        ("taps", backup.taps as f64),
        ("taps/s", backup.taps_per_s),
        ("tap latency, p99.9 ms", backup.p999_ms),
        ("MiB copied", backup.written_mib as f64),
    ]);
}

pub(crate) fn consoles(samples: &mut Samples, run: &Consoles) {
    for (consoles, rates) in [(0, &run.without_per_s), (run.consoles, &run.with_per_s)] {
        for rate in rates {
            samples.record("Open consoles", &consoles.to_string(), &[("Decisions/s", *rate)]);
        }
    }
}

pub(crate) fn sql(samples: &mut Samples, run: &Sql) {
    for &(label, [rust, sql]) in &run.procedures {
        samples.record(
            "Procedure",
            label,
            &[("Rust calls/s", rust), ("SQL calls/s", sql), ("SQL / Rust", sql / rust)],
        );
    }

    let table = format!("Query over {} taps", format_number(run.taps as f64));
    for (query, ms) in &run.queries {
        samples.record(&table, &format!("`{query}`"), &[("ms", *ms)]);
    }

    for phase in &run.phases {
        let table = "Dashboard panels";
        let row = phase.panels.to_string();
        samples.record(table, &row, &[("Taps/s", phase.taps_per_s)]);
        samples.record_latency(table, &row, [phase.p50_ms, phase.p99_ms, phase.p999_ms, phase.max_ms]);

        let columns = [
            ("Max disk sync ms", phase.disk_ms),
            ("Max query ms", phase.slowest_panel_ms),
            ("Rejected queries", phase.rejected_queries as f64),
        ];
        samples.record(table, &row, &columns);
    }
}

pub(crate) fn snapshot(samples: &mut Samples, run: &Snapshot) {
    for (load, pair) in [("saturated", &run.saturated), ("half load", &run.half_rate)] {
        samples.record(
            "Load",
            load,
            &[("p99.9 ms", pair.baseline_p999_ms), ("Max ms", pair.baseline_max_ms)],
        );

        let columns = [
            ("p99.9 ms", pair.snapshot_p999_ms),
            ("Max ms", pair.snapshot_max_ms),
            ("Snapshot s", pair.snapshot_s),
        ];
        samples.record("Load", &format!("{load}, during a snapshot"), &columns);
    }

    samples.record_values(&[("initial taps", run.taps as f64), ("saturated taps/s", run.saturated_per_s)]);
}

pub(crate) fn schema(samples: &mut Samples, run: &Schema) {
    for phase in &run.phases {
        let table = "Change";
        let row = &phase.change;
        samples.record(
            table,
            row,
            &[("Duration s", phase.change_s), ("Max pause ms", phase.longest_hold_ms)],
        );
        samples.record_latency(table, row, [phase.p50_ms, phase.p99_ms, phase.p999_ms, phase.max_ms]);
        samples.record(
            table,
            row,
            &[("Max generator lag ms", phase.generator_lag_ms), ("Max disk sync ms", phase.disk_ms)],
        );
    }

    samples.record_values(&[
        ("cards", run.cards as f64),
        ("taps/s", run.calls_per_s),
        ("load at the start, % of capacity", run.share * 100.0),
        ("load at the end, % of capacity", run.final_share * 100.0),
    ]);
}
