//! `tollgate status`: prints the health and statistics that a node reports over HTTP.

use super::{
    node::VoltPort,
    output::{Grid, bytes_text, duration_text, grouped, print_json, print_line},
    rules::api::{cell, parse_response},
};
use anyhow::{Context, Result};
use clap::Args;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use std::{collections::BTreeMap, process::ExitCode};
use tollgate_api_http_admin::health::{Health, Recovery};
use tollgate_client::{ServerAddress, http};
use tollgate_node::{
    background::{WorkStatus, promotion},
    peers::report::ClusterReport,
    runtime::{disk_tier::DiskTierStats, watchdog::LongCall},
};
use tollgate_rules::deploy::deployments::DeploymentProgress;
use tollgate_rules::deploy::mistakes::PackFault;
use tollgate_services::status::{
    calls::{CallStatus, ProcedureStatus, RecentLatency},
    capacity::{CapacityStatus, Projection},
    cell::CellStatus,
    imports::ImportStatus,
    node_status::{LogStatus, MachineStatus, PortsStatus, ProcessStatus},
    service::ServiceState,
    storage::{StorageStatus, TableStatus},
};

/// Show a server's health, table sizes, procedure statistics and latency
#[derive(Args)]
#[command(after_help = NOTES)]
pub(super) struct Status {
    #[command(flatten)]
    server: VoltPort,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

const NOTES: &str = "\
The first line shows the node's state and, if no decisions are being made, the reason.
The exit code is 0 if decisions are being made or an operator paused them, and 1 otherwise.";

/// The `@Statistics` selectors that `--json` includes.
const SELECTORS: [&str; 8] =
    ["PARTITIONCOUNT", "TABLE", "INDEX", "PROCEDURE", "LATENCY", "MEMORY", "COMMANDLOG", "LIVECLIENTS"];

/// The sections of `/api/v1/status` that this command uses.
#[derive(Default, Deserialize)]
struct Report {
    service: ServiceReport,
    cluster: Option<ClusterReport>,
    cell: Option<CellStatus>,
    calls: CallStatus,
    storage: StorageStatus,
    disk_tier: DiskTierStats,
    capacity: CapacityStatus,
    deployments: Vec<DeploymentProgress>,
    #[serde(default)]
    background: Vec<WorkStatus>,
    imports: Vec<ImportStatus>,
    log: LogStatus,
    ports: PortsStatus,
    process: ProcessStatus,
    machine: MachineStatus,
}

#[derive(Default, Deserialize)]
struct ServiceReport {
    #[serde(default)]
    pack_errors: Vec<PackFault>,
}

impl Status {
    pub(super) fn run(self) -> Result<ExitCode> {
        let (http, health) = self.server.locate()?;

        // The node's health is printed even if its statistics are unavailable.
        if self.json {
            let mut line = Map::from_iter([("health".to_string(), json!(health))]);
            let added = health.node.as_ref().map(|node| add_statistics(&mut line, &http, node.host_id));
            print_json(&line)?;
            added.transpose()?;
        } else {
            print_line(&format!("{http}  {}", health_text(&health)))?;
            if health.status != ServiceState::Recovering {
                let report = fetch_report(&http)?;
                if let Some(CellStatus { name, layout, .. }) = &report.cell {
                    print_line(&format!(
                        "this covers only cell {} (1 of {} cells); see `tollgate cells status`",
                        cell(name),
                        layout.map.len()
                    ))?;
                }
                for error in &report.service.pack_errors {
                    print_line(&cell(&error.to_string()))?;
                }
                for work in report.background.iter().filter(|work| work.error.is_some()) {
                    print_line(&cell(&work.to_string()))?;
                }
                for pending in &report.deployments {
                    print_line(&super::rules::pending::text(pending))?;
                }
                for import in &report.imports {
                    let error = import.error.as_ref().map(|error| format!(": {}", cell(error)));
                    let summary = super::import::summary(import);
                    print_line(&format!("import {}: {summary}{}", import.name, error.unwrap_or_default()))?;
                }
                print_line(&format!("\n{}", text(&report).trim_end()))?;
            }
        }

        let is_healthy = health.deciding || health.status == ServiceState::Paused;
        Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

fn fetch_report(node: &ServerAddress) -> Result<Report> {
    parse_response(&http::get(node, "/api/v1/status")?.body)
}

/// Adds the node's statistics to the output of `--json`.
fn add_statistics(line: &mut Map<String, Json>, node: &ServerAddress, host_id: i32) -> Result<()> {
    /// A response of VoltDB's JSON API. The columns depend on the selector.
    #[derive(Deserialize)]
    struct VoltResult {
        statusstring: Option<String>,
        results: BTreeMap<String, Vec<Json>>,
    }

    let report = fetch_report(node)?;
    line.insert("cell".to_string(), json!(report.cell));
    line.insert("disk_tier".to_string(), json!(report.disk_tier));
    line.insert("capacity".to_string(), json!(report.capacity));
    line.insert("deployments".to_string(), json!(report.deployments));
    line.insert("pack_errors".to_string(), json!(report.service.pack_errors));
    line.insert("background".to_string(), json!(report.background));
    line.insert("imports".to_string(), json!(report.imports));
    line.insert("storage".to_string(), json!({ "tables": report.storage.tables }));

    // The leader answers `@Statistics`, with the rows of all members.
    if report.cluster.is_some_and(|cluster| cluster.leader().is_none()) {
        return Ok(());
    }
    for selector in SELECTORS {
        let path = format!("/api/2.0/?Procedure=@Statistics&Parameters=%5B%22{selector}%22%5D");
        let VoltResult { statusstring, results } = parse_response(&http::get(node, &path)?.body)?;
        let table = results.into_values().next();
        let mut rows = table.with_context(|| format!("@Statistics {selector}: {}", cell(&statusstring)))?;
        rows.retain(|row| row["HOST_ID"] == host_id);
        line.insert(selector.to_lowercase(), rows.into());
    }
    Ok(())
}

/// Formats the node's state and its causes, followed by its version and uptime.
fn health_text(health: &Health) -> String {
    let reasons = reasons(health);
    let mut text = match health.status {
        ServiceState::Paused => "paused: writes are rejected until `tollgate call @Resume`".to_string(),
        ServiceState::Recovering => "recovering: not accepting calls yet".to_string(),
        state if reasons.is_empty() => cell(&state),
        state => format!("{}: {}", cell(&state), reasons.join("; ")),
    };

    text += &format!(", version {}, up {}", health.version, duration_text(health.uptime_s));
    if let Some(Recovery { applied_bytes, total_bytes }) = health.recovery {
        text += &format!(", applied_bytes {applied_bytes}, total_bytes {total_bytes}");
    }
    text
}

/// Returns the conditions that affect clients.
fn reasons(health: &Health) -> Vec<String> {
    let is_follower = health.partitions.iter().any(|partition| !partition.leads);
    let conditions = [
        health.outage.as_ref().map(|reason| format!("no decisions are being made: {reason}")),
        health.progress_problem.clone(),
        health.overload.as_ref().map(|effect| format!("this node is overloaded: {effect}")),
        health.corruption.clone(),
        health.writes_refused.as_ref().map(|reason| format!("writes are rejected: {reason}")),
        health.memory_warning.clone(),
        health.clock_warning.clone(),
        health.awaits_promotion.then(|| promotion::AWAITED.to_string()),
        is_follower.then(|| "this node is not the leader (see `tollgate cluster status`)".to_string()),
    ];

    let failing = health.failing_work.iter().map(|work| cell(&work.to_string()));
    conditions
        .into_iter()
        .flatten()
        .chain(failing)
        .chain(health.long_calls.iter().map(long_call_text))
        .collect()
}

fn long_call_text(call: &LongCall) -> String {
    let LongCall { procedure, caller, .. } = call;
    let location = match call.partition {
        Some(partition) => format!("partition {partition}"),
        None => "all partitions".to_string(),
    };
    let running = duration_text(call.running_ms / 1000);
    let consequence = if call.cannot_be_ended {
        "and cannot be canceled: other calls are blocked until it finishes or the node restarts"
    } else {
        "and is blocking other calls"
    };

    format!("a call of {procedure} from {caller} has run in {location} for {running}, {consequence}")
}

fn text(report: &Report) -> String {
    let parts = [
        general(report) + &tiers(report),
        tables(&report.storage.tables),
        procedures(&report.calls.procedures),
        latency(&report.calls.latency.recent),
    ];
    parts.join("\n")
}

fn general(Report { storage, ports, process, log, .. }: &Report) -> String {
    format!(
        "partitions {}, connections {}, resident {}, log segments {} ({} in use)\n",
        storage.partitions.len(),
        ports.volt.connections,
        bytes_text(process.resident_bytes),
        log.segments + log.spare_segments,
        log.segments,
    )
}

/// Formats the use of memory and disk.
fn tiers(Report { storage, process, capacity, disk_tier, machine, .. }: &Report) -> String {
    let rows: u64 = storage.tables.iter().map(|table| table.rows).sum();
    let disk_rows: u64 = storage.tables.iter().map(|table| table.disk_rows).sum();
    let outlook = |projection: Projection| match projection.full_in_s {
        Some(0) => "full".to_string(),
        Some(seconds) => format!("full in {}", duration_text(seconds)),
        None if projection.growth_bytes_per_s.is_none() => "time until full not yet known".to_string(),
        None => "not projected to become full".to_string(),
    };

    format!(
        "memory: {} rows, {} of {} used, {}\n\
         disk:   {} rows, {} in data files, {} free, {}\n\
         cache:  {} of {}, {} hits, {} misses, {} read errors\n",
        grouped(rows.saturating_sub(disk_rows)),
        bytes_text(process.memory_used_bytes),
        bytes_text(process.memory_limit_bytes),
        outlook(capacity.memory),
        grouped(disk_rows),
        bytes_text(disk_tier.bytes),
        bytes_text(machine.disk_free_bytes),
        outlook(capacity.disk),
        bytes_text(disk_tier.cache_bytes),
        bytes_text(disk_tier.cache_capacity_bytes),
        grouped(disk_tier.cache_hits),
        grouped(disk_tier.cache_misses),
        grouped(disk_tier.read_errors),
    )
}

fn tables(tables: &[TableStatus]) -> String {
    let mut tables = Vec::from_iter(tables);
    tables.sort_by_key(|table| &table.name);

    let mut grid = Grid::new(&["table", ">rows", ">memory", ">indexes", ">rows on disk"]);
    for table in tables {
        grid.row(vec![
            table.name.clone(),
            grouped(table.rows),
            bytes_text(table.row_bytes + table.tail_bytes),
            bytes_text(table.index_bytes),
            grouped(table.disk_rows),
        ]);
    }
    grid.render()
}

fn procedures(procedures: &[ProcedureStatus]) -> String {
    let mut called: Vec<_> = procedures.iter().filter(|procedure| procedure.calls() > 0).collect();
    called.sort_by_key(|procedure| &procedure.name);

    let mut grid = Grid::new(&["procedure", ">calls", ">mean us", ">aborts", ">failures"]);
    for procedure in called {
        grid.row(vec![
            procedure.name.clone(),
            grouped(procedure.calls()),
            procedure.mean_ns.map(|mean_ns| format!("{:.1}", mean_ns as f64 / 1e3)).unwrap_or_default(),
            grouped(procedure.aborted),
            grouped(procedure.failed),
        ]);
    }
    grid.render()
}

fn latency(recent: &RecentLatency) -> String {
    let ms = |micros: u64| micros as f64 / 1e3;
    format!(
        "last interval: {} calls per second, p50 {:.3} ms, p99 {:.3} ms, p99.9 {:.3} ms, max {:.3} ms\n",
        grouped(recent.calls * 1000 / u64::from(recent.length_ms.max(1))),
        ms(recent.p50_us),
        ms(recent.p99_us),
        ms(recent.p99_9_us),
        ms(recent.max_us)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use tollgate_node::runtime::status_board::PartitionRole;

    #[test]
    fn formats_statistics() {
        let table = |name: &str, rows| TableStatus {
            name: name.to_string(),
            rows,
            row_bytes: 1 << 20,
            tail_bytes: 1 << 20,
            ..Default::default()
        };
        let mut report = Report::default();
        report.storage.tables = vec![
            table("STATIONS", 17),
            TableStatus { disk_rows: 1_200, index_bytes: 2048, ..table("CARDS", 1_234) },
        ];
        report.calls.procedures = vec![ProcedureStatus {
            name: "ValidateEntry".to_string(),
            committed: 11_998,
            aborted: 2,
            mean_ns: Some(2_000),
            ..Default::default()
        }];
        report.calls.latency.recent =
            RecentLatency { length_ms: 5_000, calls: 10_000, p50_us: 1_500, ..Default::default() };
        report.process.resident_bytes = 3 << 20;
        report.process.memory_used_bytes = 2 << 20;
        report.process.memory_limit_bytes = 8 << 20;
        report.machine.disk_free_bytes = 1 << 30;
        report.disk_tier = DiskTierStats {
            bytes: 4096,
            cache_bytes: 1024,
            cache_capacity_bytes: 2048,
            cache_hits: 9,
            cache_misses: 3,
            read_errors: 2,
            ..Default::default()
        };
        report.capacity.memory.growth_bytes_per_s = Some(0.0);
        report.capacity.disk.full_in_s = Some(90_000);

        expect![[r#"
            partitions 0, connections 0, resident 3.0 MiB, log segments 0 (0 in use)
            memory: 51 rows, 2.0 MiB of 8.0 MiB used, not projected to become full
            disk:   1,200 rows, 4.0 KiB in data files, 1.0 GiB free, full in 1 d 1 h
            cache:  1.0 KiB of 2.0 KiB, 9 hits, 3 misses, 2 read errors

            table      rows   memory  indexes  rows on disk
            CARDS     1,234  2.0 MiB  2.0 KiB         1,200
            STATIONS     17  2.0 MiB  0 bytes             0

            procedure       calls  mean us  aborts  failures
            ValidateEntry  12,000      2.0       2         0

            last interval: 2,000 calls per second, p50 1.500 ms, p99 0.000 ms, p99.9 0.000 ms, max 0.000 ms
        "#]]
        .assert_eq(&text(&report));
    }

    #[test]
    fn formats_health_line() {
        let response = r#"{"status":"ok","deciding":true,"timestamp":"","timestamp_us":1,"version":"1.2",
            "uptime_s":63,"partitions":[]}"#;
        let mut health: Health = serde_json::from_str(response).unwrap();
        let check = |health: &Health, state: &str| {
            assert_eq!(health_text(health), format!("{state}, version 1.2, up 1 min 3 s"));
        };
        check(&health, "ok");

        health.status = ServiceState::Paused;
        check(&health, "paused: writes are rejected until `tollgate call @Resume`");

        health.status = ServiceState::Degraded;
        health.writes_refused = Some("the disk is full".to_string());
        check(&health, "degraded: writes are rejected: the disk is full");

        health.writes_refused = None;
        health.partitions.push(PartitionRole { partition: 1, leads: false, applied_index: 0 });
        health.long_calls.push(LongCall {
            procedure: "Stuck".to_string(),
            partition: Some(3),
            caller: "10.0.0.1:5".to_string(),
            running_ms: 12_300,
            cannot_be_ended: true,
        });
        check(
            &health,
            "degraded: this node is not the leader (see `tollgate cluster status`); a call of Stuck from \
             10.0.0.1:5 has run in partition 3 for 12 s, and cannot be canceled: other calls are blocked \
             until it finishes or the node restarts",
        );

        health.status = ServiceState::Recovering;
        check(&health, "recovering: not accepting calls yet");
    }
}
