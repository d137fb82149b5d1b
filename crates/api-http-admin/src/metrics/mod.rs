//! `GET /metrics`: node metrics in the Prometheus format, documented in docs/operations/monitoring.md.

mod background;
mod capacity;
mod drift;
mod exposition;
mod imports;
mod kafka;
#[cfg(test)]
mod tests;
mod webhooks;

use crate::AdminContext;
use axum::{
    extract::State,
    http::{HeaderName, header},
};
use exposition::{Exposition, Family};
use std::sync::Arc;
use tollgate_analysis::drift::DriftReport;
use tollgate_api_http::{route, routing::Routes};
use tollgate_casework::webhooks::WebhookStatus;
use tollgate_node::{
    calls::admission::AdmissionStatus,
    peers::report::ClusterReport,
    runtime::status_board::{BackupStatus, PartitionRole},
    security::SecurityStatus,
};
use tollgate_services::status::{
    calls::CallStatus,
    consumer_lag::ConsumerLag,
    exports::{ExportState, PartitionExportStatus},
    node_status::{LogStatus, NodeStatus, PortsStatus, ProcessStatus},
    storage::{StorageStatus, TableStatus},
};

pub(crate) fn routes() -> Routes<Arc<AdminContext>> {
    vec![route!(get_metrics, Read(Monitor), AnyNode, Retry, is_for_operators = true)]
}

/// Get Prometheus metrics
#[utoipa::path(
    get, path = "/metrics", tag = "monitoring",
    responses((status = 200, description = "The Prometheus text format", body = String))
)]
async fn get_metrics(State(context): State<Arc<AdminContext>>) -> ([(HeaderName, &'static str); 1], String) {
    let content_type = (header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8");
    let lags = kafka::read(&*context.consumer_lag).await;
    let webhooks = context.webhooks.cached_statuses();
    let drift = tollgate_services::rules::drift::latest(&context.rules);
    ([content_type], render(&NodeStatus::gather(&context.status), &lags, &webhooks, &drift))
}

fn render(
    status: &NodeStatus,
    lags: &ConsumerLag,
    webhooks: &[WebhookStatus],
    drift: &[Arc<DriftReport>],
) -> String {
    let mut out = Exposition::default();
    calls(&mut out, &status.calls);
    admission(&mut out, &status.service.admission);
    drift::write(&mut out, drift);
    tables(&mut out, &status.storage.tables);
    capacity::write(&mut out, status);
    replication(&mut out, &status.service.partitions);
    if let Some(report) = &status.cluster {
        cluster(&mut out, report);
    }

    streams(&mut out, &status.storage);
    background::write(&mut out, status);
    imports::write(&mut out, &status.imports);
    exports(&mut out, &status.exports);
    webhooks::write(&mut out, webhooks);
    kafka::write(&mut out, lags);
    log(&mut out, &status.log);
    snapshots(&mut out, status);
    if let Some(status) = &status.backup {
        backup(&mut out, status);
    }

    if let Some(traces) = status.traces {
        let mut spans =
            out.counter("tollgate_spans_total", "Trace spans sent to the collector or dropped, by outcome.");
        spans.sample(&[("outcome", "sent")], traces.sent);
        spans.sample(&[("outcome", "dropped")], traces.dropped);
    }

    out.gauge("tollgate_deciding", "1 while decisions are being made for this node's clients.")
        .value(u8::from(status.service.outage.is_none()));
    out.counter("tollgate_stderr_dropped_lines_total", "Log lines that could not be written to stderr.")
        .value(status.process.dropped_log_lines);
    limits(&mut out, &status.ports);
    security(&mut out, &status.security);

    out.gauge("tollgate_writes_refused", "1 while writes are rejected because memory or disk space is low.")
        .value(u8::from(status.service.writes_refused.is_some()));
    out.gauge("tollgate_bulk_write_headroom_bytes", "Memory that bulk writes may still take.")
        .value(status.service.bulk_write_bytes);
    out.gauge(
        "tollgate_clock_jump_seconds",
        "System time minus node time. Expiry is suspended unless it is 0.",
    )
    .value(status.service.clock.jump_seconds);
    out.gauge("tollgate_clock_behind_data_seconds", "How far the latest transaction is ahead of node time.")
        .value(status.service.clock.transactions_ahead_seconds);

    out.gauge("tollgate_memory_used_bytes", "Memory that counts against the limit; excludes freed memory.")
        .value(status.process.memory_used_bytes);
    out.gauge("tollgate_memory_limit_bytes", "Process memory above which writes are rejected.")
        .value(status.process.memory_limit_bytes);
    out.gauge("tollgate_disk_free_bytes", "Free space in the file system of the data directory.")
        .value(status.machine.disk_free_bytes);

    request_memory(&mut out, &status.process);
    process(&mut out, &status.process);

    let mut build = out.gauge("tollgate_build_info", "Version of the running binary.");
    build.sample(&[("version", status.version)], 1);
    out.into_text()
}

fn security(out: &mut Exposition, status: &SecurityStatus) {
    out.gauge(
        "tollgate_login_required",
        "1 if authentication is enabled; 0 if no users exist and all requests are allowed.",
    )
    .value(u8::from(status.login_required));
    out.counter("tollgate_logins_refused_total", "Failed logins and requests without credentials.")
        .value(status.logins_refused);
    out.counter("tollgate_denials_total", "Requests denied for lack of permission.").value(status.denials);
    out.gauge("tollgate_audit_events_waiting", "Audit events not yet written to the audit log.")
        .value(status.audit_events_waiting);
}

fn admission(out: &mut Exposition, status: &AdmissionStatus) {
    out.gauge(
        "tollgate_overloaded",
        "1 while calls are rejected, or their senders are persistently slowed down.",
    )
    .value(u8::from(status.overload.is_some()));
    out.gauge("tollgate_queued_work_seconds", "Predicted time until all admitted calls have run.")
        .value(status.queued_us as f64 / 1e6);
    out.counter("tollgate_overload_rejections_total", "Requests that admission control rejected as busy.")
        .value(status.rejected);
}

fn calls(out: &mut Exposition, status: &CallStatus) {
    let mut calls = out.counter("tollgate_calls_total", "Procedure calls, by procedure and outcome.");
    for procedure in status.procedures.iter().filter(|procedure| procedure.calls() > 0) {
        let outcomes = [
            ("committed", procedure.committed),
            ("aborted", procedure.aborted),
            ("failed", procedure.failed),
            ("repeated", procedure.repeated),
        ];
        for (outcome, count) in outcomes {
            calls.sample(&[("procedure", &procedure.name), ("outcome", outcome)], count);
        }
    }

    out.counter("tollgate_calls_restarted_total", "Calls that were restarted with more partitions.")
        .value(status.restarted);
    out.counter("tollgate_calls_parked_total", "Calls that waited for rows to be read from disk.")
        .value(status.parked);
    out.counter("tollgate_all_partitions_seconds_total", "Time spent on work that locks all partitions.")
        .value(status.all_partitions_us as f64 / 1e6);

    let mut decisions = out.counter("tollgate_decisions_total", "Decisions of committed calls, by outcome.");
    let decided = status.decisions;
    let outcomes = [
        ("accepted", decided.accepted),
        ("review", decided.to_review),
        ("rejected", decided.rejected),
        ("fraud", decided.blocked),
    ];
    for (outcome, count) in outcomes {
        decisions.sample(&[("outcome", outcome)], count);
    }

    let mut hits = out.counter("tollgate_rule_hits_total", "Rule matches, by procedure and rule.");
    for procedure in &status.procedures {
        for rule in &procedure.rules {
            hits.sample(&[("procedure", &procedure.name), ("rule", &rule.rule)], rule.hits);
        }
    }

    let latency = &status.latency;
    let buckets = latency.buckets.iter().map(|bucket| (bucket.up_to_us as f64 / 1e6, bucket.calls));
    out.histogram(
        "tollgate_call_duration_seconds",
        "Time from reading a call from the socket to its reply.",
        &buckets.collect::<Vec<_>>(),
        latency.calls,
        latency.sum_us as f64 / 1e6,
    );
}

fn tables(out: &mut Exposition, tables: &[TableStatus]) {
    let mut rows = out.gauge("tollgate_table_rows", "Rows in a table, stream or view, in both tiers.");
    for table in tables {
        rows.sample(&[("table", &table.name)], table.rows);
    }

    let mut bytes = out.gauge(
        "tollgate_table_bytes",
        "Memory used by a table, stream or view on this node, by kind: rows, tails (variable-length data) \
         or indexes.",
    );
    for table in tables {
        let kinds = [("rows", table.row_bytes), ("tails", table.tail_bytes), ("indexes", table.index_bytes)];
        for (kind, count) in kinds {
            bytes.sample(&[("table", &table.name), ("kind", kind)], count);
        }
    }

    let mut expired =
        out.counter("tollgate_ttl_expired_rows_total", "Rows deleted because their TTL expired.");
    for table in tables {
        if let Some(expiry) = table.expiry {
            expired.sample(&[("table", &table.name)], expiry.rows);
        }
    }
}

fn replication(out: &mut Exposition, partitions: &[PartitionRole]) {
    let mut leader = out.gauge("tollgate_partition_leader", "1 if this node is the partition's leader.");
    for role in partitions {
        leader.sample(&[("partition", &role.partition.to_string())], u8::from(role.leads));
    }

    let mut applied =
        out.gauge("tollgate_partition_applied_index", "Last log index applied to the partition.");
    for role in partitions {
        applied.sample(&[("partition", &role.partition.to_string())], role.applied_index);
    }
}

fn cluster(out: &mut Exposition, report: &ClusterReport) {
    out.gauge("tollgate_cluster_term", "Current Raft term, which increases with each election.")
        .value(report.term);
    out.gauge("tollgate_cluster_has_leader", "1 if this node has a known leader.")
        .value(u8::from(report.leader().is_some()));
    out.gauge("tollgate_cluster_voters", "Voting members of the cluster.").value(report.voters());
    out.gauge("tollgate_cluster_caught_up_voters", "Voting members that are alive and caught up.")
        .value(report.caught_up());
    out.gauge(
        "tollgate_cluster_compared_index",
        "Last log index at which this node's data was verified against a quorum.",
    )
    .value(report.compared_index);

    let warnings = report.nodes.first().map_or(0, |local| local.view.warnings.len());
    out.gauge("tollgate_cluster_warnings", "Warnings that `cluster status` reports for this node.")
        .value(warnings);
}

fn streams(out: &mut Exposition, storage: &StorageStatus) {
    for (name, help, next) in [
        ("tollgate_stream_first_offset", "Offset of the oldest retained row of a stream.", false),
        ("tollgate_stream_next_offset", "Offset of the next row appended to a stream.", true),
    ] {
        let mut offsets = out.gauge(name, help);
        for partition in &storage.partitions {
            let label = partition.partition.to_string();
            for stream in &partition.streams {
                let labels = [("stream", stream.name.as_str()), ("partition", &label)];
                offsets.sample(&labels, if next { stream.next_offset } else { stream.first_offset });
            }
        }
    }
}

/// Writes the export metrics, if any exports are configured.
fn exports(out: &mut Exposition, partition_exports: &[PartitionExportStatus]) {
    if partition_exports.is_empty() {
        return;
    }

    type Value = fn(&PartitionExportStatus) -> u64;

    let write_samples = |mut family: Family<'_>, value: Value| {
        for status in partition_exports {
            let partition = status.partition.to_string();
            let labels =
                [("export", status.export.as_str()), ("stream", &status.stream), ("partition", &partition)];
            family.sample(&labels, value(status));
        }
    };

    let lag = out.gauge("tollgate_export_lag_rows", "Stream rows not yet delivered to the export target.");
    write_samples(lag, |status| status.lag_rows);

    let running =
        out.gauge("tollgate_export_running", "1 while the export is running or idle; 0 after an error.");
    write_samples(running, |status| u64::from(status.state == ExportState::Running));

    let counters: [(&str, &str, Value); 5] = [
        ("tollgate_export_files_total", "Files written to the data lake.", |status| {
            status.lake.as_ref().map_or(0, |lake| lake.files)
        }),
        ("tollgate_export_rows_total", "Rows delivered to the export target.", |status| status.rows),
        ("tollgate_export_errors_total", "Export errors that caused a retry.", |status| status.errors),
        ("tollgate_export_dead_letters_total", "Rows rejected by the export target.", |status| {
            status.dead_letters
        }),
        (
            "tollgate_export_lost_rows_total",
            "Rows removed by stream retention before they were exported.",
            |status| status.lost_rows,
        ),
    ];

    for (name, help, value) in counters {
        write_samples(out.counter(name, help), value);
    }
}

fn log(out: &mut Exposition, log: &LogStatus) {
    out.gauge("tollgate_log_bytes", "Size of the records in the write-ahead log.").value(log.bytes);
    out.gauge("tollgate_log_segments", "Non-empty write-ahead log segments.").value(log.segments);
    out.counter("tollgate_log_records_total", "Records appended to the write-ahead log since its creation.")
        .value(log.records);
    out.counter("tollgate_log_syncs_total", "Write-ahead log syncs.").value(log.syncs);
    out.counter("tollgate_log_sync_seconds_total", "Time spent writing and syncing the write-ahead log.")
        .value(log.sync_us as f64 / 1e6);
}

fn snapshots(out: &mut Exposition, status: &NodeStatus) {
    let snapshots = &status.snapshots;
    out.counter("tollgate_snapshots_total", "Completed snapshots.").value(snapshots.taken);
    out.counter("tollgate_snapshots_failed_total", "Failed snapshots.").value(snapshots.failed);
    out.gauge("tollgate_snapshot_running", "1 while a snapshot is being taken.")
        .value(u8::from(snapshots.running));
    out.gauge("tollgate_snapshot_last_bytes", "Size of the last snapshot.").value(snapshots.last_bytes);
    out.gauge("tollgate_snapshot_last_duration_seconds", "Duration of the last snapshot.")
        .value(snapshots.last_ms as f64 / 1e3);
    out.gauge(
        "tollgate_snapshot_last_timestamp_seconds",
        "Unix time of the last snapshot; 0 if none was taken since startup.",
    )
    .value(snapshots.last_at_ms as f64 / 1e3);

    let recovery = &status.recovery;
    out.gauge("tollgate_recovery_seconds", "Duration of recovery at startup.")
        .value(recovery.ms as f64 / 1e3);
    out.gauge("tollgate_recovery_blocks", "Log index reached by recovery, across all partitions.")
        .value(recovery.blocks);
    out.gauge("tollgate_recovery_snapshots_refused", "Corrupt snapshots skipped at startup.")
        .value(recovery.snapshots_refused);
}

fn backup(out: &mut Exposition, backup: &BackupStatus) {
    out.gauge(
        "tollgate_backup_last_success_timestamp_seconds",
        "Unix time up to which all acknowledged transactions are backed up; 0 if no backup has succeeded \
         since this node became the leader.",
    )
    .value(backup.last_success_us as f64 / 1e6);
    out.gauge("tollgate_backup_failing", "1 while writing or pruning backups fails.")
        .value(u8::from(backup.error.is_some() || backup.pruning_error.is_some()));
    out.counter("tollgate_backup_failures_total", "Failed backup attempts.").value(backup.failures);
    out.counter("tollgate_backup_gaps_total", "Gaps in the recovery window of the backup.")
        .value(backup.gaps);
    out.counter(
        "tollgate_backup_written_bytes_total",
        "Write-ahead log and snapshot bytes copied to the backup.",
    )
    .value(backup.written_bytes);
}

fn limits(out: &mut Exposition, ports: &PortsStatus) {
    let mut connections = out.gauge("tollgate_connections", "Open connections, by protocol.");
    for port in ports.all() {
        connections.sample(&[("protocol", port.protocol.as_str())], port.connections);
    }

    let mut rejected = out.counter(
        "tollgate_connections_refused_total",
        "Connections rejected or terminated, by protocol and reason.",
    );
    for port in ports.all() {
        for by_reason in &port.refused {
            let labels = [("protocol", port.protocol.as_str()), ("reason", by_reason.reason.as_str())];
            rejected.sample(&labels, by_reason.connections);
        }
    }

    out.gauge("tollgate_connections_max", "Connection limit per protocol.").value(ports.volt.connections_max);
}

fn request_memory(out: &mut Exposition, process: &ProcessStatus) {
    out.gauge("tollgate_request_memory_bytes", "Memory reserved by requests and responses.")
        .value(process.request_memory_bytes);
    out.gauge("tollgate_request_memory_limit_bytes", "Current capacity of the request memory pool.")
        .value(process.request_memory_limit_bytes);
    out.counter("tollgate_request_memory_rejections_total", "Reservations that the pool rejected.")
        .value(process.request_memory_rejections);
}

/// Writes the standard process metrics, under the names that the Prometheus client libraries use.
fn process(out: &mut Exposition, process: &ProcessStatus) {
    out.gauge("process_resident_memory_bytes", "Resident memory size in bytes.")
        .value(process.resident_bytes);
    out.gauge("process_start_time_seconds", "Start time of the process since unix epoch in seconds.")
        .value(process.started_ms as f64 / 1e3);
    if let Some(cpu_ms) = process.cpu_ms {
        out.counter("process_cpu_seconds_total", "Total user and system CPU time spent in seconds.")
            .value(cpu_ms as f64 / 1e3);
    }
    if let Some(open_files) = process.open_files {
        out.gauge("process_open_fds", "Number of open file descriptors.").value(open_files);
    }
}
