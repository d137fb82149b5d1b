//! `tollgate status`: combines a node's HTTP health check with the statistics from its VoltDB port.

use super::{
    node::{DifferentNodes, VoltPort},
    output::{Grid, bytes_text, duration_text, grouped, print_json, print_line, table_json},
};
use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::{Map, Value as Json, json};
use std::{collections::BTreeMap, net::SocketAddr, process::ExitCode};
use tollgate_client::{Connection, ResultTable, ServerAddress, http};
use tollgate_schema::value::Value;
use tollgate_services::status::identity::host_id;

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

/// The `@Statistics` selectors to query.
const SELECTORS: [&str; 8] =
    ["PARTITIONCOUNT", "TABLE", "INDEX", "PROCEDURE", "LATENCY", "MEMORY", "COMMANDLOG", "LIVECLIENTS"];

const RECOVERING: &str = "recovering";
const PAUSED: &str = "paused";

impl Status {
    pub(super) fn run(self) -> Result<ExitCode> {
        let http = match self.server.direct() {
            Some(volt) => volt.with_port(Overview::read(&mut Connection::open(volt)?)?.http_port),
            None => self.server.url.address()?.clone(),
        };
        let health = get_json(&http, "/api/v1/health")?;
        // The VoltDB port is not open during recovery.
        let report = (health["status"] != RECOVERING).then(|| self.report(&http)).transpose();
        let is_other_node = report.as_ref().is_err_and(|error| error.is::<DifferentNodes>());
        // The named node's health is useful even if its statistics are unavailable.
        if self.server.direct().is_none() || !is_other_node {
            self.print(&http, &health, report.as_ref().ok().and_then(Option::as_ref))?;
        }
        report?;
        // Earlier versions do not report `deciding`.
        let is_deciding = health["deciding"].as_bool().unwrap_or(health["status"] == "ok");
        Ok(if is_deciding || health["status"] == PAUSED { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// Reads the statistics of the node at `http` from its VoltDB port.
    fn report(&self, http: &ServerAddress) -> Result<Report> {
        let status = get_json(http, "/api/v1/status")?;
        let listen = status["listen"]["volt"].as_str().and_then(|text| text.parse::<SocketAddr>().ok());
        let volt = self.server.explicit(http).or(listen.map(|listen| http.with_port(listen.port())));
        let volt =
            volt.with_context(|| format!("{http} does not report its VoltDB port; pass --volt-address"))?;
        let mut connection = Connection::open(&volt)?;
        let overview = Overview::read(&mut connection)?;
        ensure!(overview.is_same_node(&status), DifferentNodes { http: http.clone(), volt });
        let statistics = statistics(&mut connection, overview.host_id)?;
        let catalog = call_system(&mut connection, "@SystemCatalog", &["TABLES"])?;
        Ok(Report { statistics, catalog, status })
    }

    fn print(&self, http: &ServerAddress, health: &Json, report: Option<&Report>) -> Result<()> {
        if self.json {
            let tables = report.iter().flat_map(|report| &report.statistics);
            let mut line: Map<String, Json> = tables
                .map(|(selector, table)| (selector.to_lowercase(), table_json(table)["rows"].clone()))
                .collect();
            line.insert("health".to_string(), health.clone());
            if let Some(Report { status, .. }) = report {
                line.extend(["disk_tier", "capacity"].map(|key| (key.to_string(), status[key].clone())));
                line.insert("storage".to_string(), json!({ "tables": status["storage"]["tables"] }));
            }
            return print_json(&Json::Object(line));
        }
        let tables = report.map(text).unwrap_or_default();
        print_line(format!("{http}  {}\n\n{tables}", health_text(health)).trim_end())
    }
}

struct Report {
    statistics: BTreeMap<&'static str, ResultTable>,
    catalog: ResultTable,
    /// The response of `/api/v1/status`.
    status: Json,
}

/// The identity of the node behind a VoltDB connection.
struct Overview {
    host_id: u64,
    started_ms: i64,
    http_port: u16,
}

impl Overview {
    fn read(connection: &mut Connection) -> Result<Overview> {
        let host_id = number(&call_system(connection, "@Statistics", &["PARTITIONCOUNT"])?, "HOST_ID");
        let table = call_system(connection, "@SystemInformation", &["OVERVIEW"])?;
        let value = |key: &str| {
            let mut rows = table.rows.iter().filter(|row| unsigned(&table, row, "HOST_ID") == host_id);
            let row = rows.find(|row| table.text(row, "KEY") == Some(key));
            row.and_then(|row| table.text(row, "VALUE")).with_context(|| format!("the node reports no {key}"))
        };
        Ok(Overview {
            host_id,
            started_ms: value("HOSTSTARTTIME")?.parse()?,
            http_port: value("HTTPPORT")?.parse()?,
        })
    }

    /// Returns whether a response of `/api/v1/status` describes this node.
    fn is_same_node(&self, status: &Json) -> bool {
        let difference_ms = status["process"]["started_ms"].as_i64().unwrap_or(0).abs_diff(self.started_ms);
        match status["cluster"]["nodes"][0]["member"].as_u64() {
            // A cluster member's two ports report start times from separate clock readings, so allow them to
            // differ slightly.
            Some(member) => u64::try_from(host_id(member)) == Ok(self.host_id) && difference_ms < 10_000,
            None => difference_ms == 0,
        }
    }
}

/// Fetches the statistics of one node, dropping the rows of other cluster members.
fn statistics(connection: &mut Connection, node_id: u64) -> Result<BTreeMap<&'static str, ResultTable>> {
    let fetch = |selector| {
        let mut table = call_system(connection, "@Statistics", &[selector])?;
        let rows = std::mem::take(&mut table.rows).into_iter();
        table.rows = rows.filter(|row| unsigned(&table, row, "HOST_ID") == node_id).collect();
        Ok((selector, table))
    };
    SELECTORS.into_iter().map(fetch).collect()
}

/// Calls a system procedure and returns its first result table.
fn call_system(connection: &mut Connection, procedure: &str, parameters: &[&str]) -> Result<ResultTable> {
    let values: Vec<Value> = parameters.iter().map(|text| Value::Varchar((*text).to_string())).collect();
    let response = connection.call(procedure, &values)?;
    ensure!(response.is_success(), "{procedure} {}: {}", parameters.join(" "), response.status_text);
    Ok(response.into_first_table())
}

fn get_json(server: &ServerAddress, path: &str) -> Result<Json> {
    let response = http::get(server, path)?;
    ensure!(!(300..500).contains(&response.status), "{server}: {}", response.error_message());
    serde_json::from_slice(&response.body)
        .with_context(|| format!("HTTP status {} without JSON", response.status))
}

/// Formats the node's state and its causes, followed by the other scalar fields of the health response.
fn health_text(health: &Json) -> String {
    let status = health["status"].as_str().unwrap_or("unknown");
    let mut parts = vec![state_text(status, &reasons(health))];
    details(health, &mut parts);
    parts.join(", ")
}

fn state_text(status: &str, reasons: &[String]) -> String {
    match (status, reasons) {
        (PAUSED, _) => "paused: writes are rejected until `tollgate call @Resume`".to_string(),
        (RECOVERING, _) => "recovering: not accepting calls yet".to_string(),
        (status, []) => status.to_string(),
        (status, reasons) => format!("{status}: {}", reasons.join("; ")),
    }
}

/// Returns the conditions that affect clients.
fn reasons(health: &Json) -> Vec<String> {
    let list = |key: &str| health[key].as_array().into_iter().flatten();
    let refused = health["writes_refused"].as_str().map(|reason| format!("writes are rejected: {reason}"));
    let is_follower = list("partitions").any(|partition| partition["leads"] == false);
    let role = is_follower.then(|| "this node is not the leader (see `tollgate cluster status`)".to_string());
    let clock = health["clock_warning"].as_str().map(str::to_string);
    let outage = health["outage"].as_str().map(|reason| format!("no decisions are being made: {reason}"));
    let problem = health["progress_problem"].as_str().map(str::to_string);
    [outage, problem, refused, clock, role]
        .into_iter()
        .flatten()
        .chain(list("long_calls").map(long_call_text))
        .collect()
}

fn long_call_text(call: &Json) -> String {
    let text = |key: &str| call[key].as_str().unwrap_or("unknown").to_string();
    let location = match call["partition"].as_u64() {
        Some(partition) => format!("partition {partition}"),
        None => "all partitions".to_string(),
    };
    let running = duration_text(call["running_ms"].as_u64().unwrap_or(0) / 1000);
    let consequence = match call["cannot_be_ended"] == true {
        true => "and cannot be canceled: other calls are blocked until it finishes or the node restarts",
        false => "and is blocking other calls",
    };
    let (procedure, caller) = (text("procedure"), text("caller"));
    format!("a call of {procedure} from {caller} has run in {location} for {running}, {consequence}")
}

fn details(health: &Json, parts: &mut Vec<String>) {
    for (key, value) in health.as_object().into_iter().flatten() {
        match (key.as_str(), value) {
            ("status" | "timestamp" | "timestamp_us" | "writes_refused" | "clock_warning", _)
            | ("deciding" | "outage" | "progress_problem" | "node", _)
            | (_, Json::Array(_) | Json::Null) => {}
            ("uptime_s", _) => parts.push(format!("up {}", duration_text(value.as_u64().unwrap_or(0)))),
            (_, Json::Object(_)) => details(value, parts),
            (key, Json::String(text)) => parts.push(format!("{key} {text}")),
            (key, value) => parts.push(format!("{key} {value}")),
        }
    }
}

fn text(Report { statistics, catalog, status }: &Report) -> String {
    let parts = [
        general(statistics) + &tiers(status).unwrap_or_default(),
        tables(&statistics["TABLE"], &statistics["INDEX"], catalog, status),
        procedures(&statistics["PROCEDURE"]),
        latency(&statistics["LATENCY"]),
    ];
    parts.join("\n")
}

/// Returns an integer column of the first row, or 0.
fn number(table: &ResultTable, column: &str) -> u64 {
    table.rows.first().map_or(0, |row| unsigned(table, row, column))
}

fn unsigned(table: &ResultTable, row: &[Value], column: &str) -> u64 {
    table.integer(row, column).and_then(|number| u64::try_from(number).ok()).unwrap_or(0)
}

fn general(statistics: &BTreeMap<&'static str, ResultTable>) -> String {
    let memory = &statistics["MEMORY"];
    let log = &statistics["COMMANDLOG"];
    format!(
        "partitions {}, connections {}, resident {}, log segments {} ({} in use), pending writes {}\n",
        number(&statistics["PARTITIONCOUNT"], "PARTITION_COUNT"),
        statistics["LIVECLIENTS"].rows.len(),
        bytes_text(number(memory, "RSS") << 10),
        number(log, "SEGMENT_COUNT"),
        number(log, "IN_USE_SEGMENT_COUNT"),
        bytes_text(number(log, "OUTSTANDING_BYTES")),
    )
}

fn table_statuses(status: &Json) -> impl Iterator<Item = &Json> {
    status["storage"]["tables"].as_array().into_iter().flatten()
}

/// Formats the use of memory and disk. Returns `None` if the server's version has no disk tier.
fn tiers(status: &Json) -> Option<String> {
    let rows = |key: &str| table_statuses(status).filter_map(|table| table[key].as_u64()).sum::<u64>();
    let bytes = |section: &str, key: &str| status[section][key].as_u64().map(bytes_text);
    let count = |key: &str| status["disk_tier"][key].as_u64().map(grouped);
    let outlook = |projection: &Json| match projection["full_in_s"].as_u64() {
        Some(0) => "full".to_string(),
        Some(seconds) => format!("full in {}", duration_text(seconds)),
        None if projection["growth_bytes_per_s"].is_null() => "time until full not yet known".to_string(),
        None => "not projected to become full".to_string(),
    };
    Some(format!(
        "memory: {} rows, {} of {} used, {}\n\
         disk:   {} rows, {} in data files, {} free, {}\n\
         cache:  {} of {}, {} hits, {} misses, {} read errors\n",
        grouped(rows("rows").saturating_sub(rows("disk_rows"))),
        bytes("process", "memory_used_bytes")?,
        bytes("process", "memory_limit_bytes")?,
        outlook(&status["capacity"]["memory"]),
        grouped(rows("disk_rows")),
        bytes("disk_tier", "bytes")?,
        bytes("machine", "disk_free_bytes")?,
        outlook(&status["capacity"]["disk"]),
        bytes("disk_tier", "cache_bytes")?,
        bytes("disk_tier", "cache_capacity_bytes")?,
        count("cache_hits")?,
        count("cache_misses")?,
        count("read_errors")?,
    ))
}

/// Formats table sizes, summed over partitions. The rows of a replicated table are counted once.
fn tables(tables: &ResultTable, indexes: &ResultTable, catalog: &ResultTable, status: &Json) -> String {
    let is_replicated = |name: &str| {
        let has_name = |row: &&Vec<Value>| catalog.text(row, "TABLE_NAME") == Some(name);
        catalog.rows.iter().find(has_name).is_some_and(|row| {
            let kind = catalog.text(row, "TABLE_TYPE");
            let partitioned = catalog.text(row, "REMARKS").is_some_and(|r| r.contains("partitionColumn"));
            kind == Some("TABLE") && !partitioned
        })
    };
    let mut sums: BTreeMap<&str, (u64, u64, u64)> = BTreeMap::new();
    for row in &tables.rows {
        let Some(name) = tables.text(row, "TABLE_NAME") else { continue };
        let sum = sums.entry(name).or_default();
        let rows = unsigned(tables, row, "TUPLE_COUNT");
        sum.0 = if is_replicated(name) { sum.0.max(rows) } else { sum.0 + rows };
        sum.1 += unsigned(tables, row, "TUPLE_ALLOCATED_MEMORY") << 10;
    }
    for row in &indexes.rows {
        let Some(name) = indexes.text(row, "TABLE_NAME") else { continue };
        sums.entry(name).or_default().2 += unsigned(indexes, row, "MEMORY_ESTIMATE") << 10;
    }
    let mut grid = Grid::new(&["table", ">rows", ">memory", ">indexes", ">rows on disk"]);
    for (name, (rows, bytes, index_bytes)) in sums {
        let table = table_statuses(status).find(|table| table["name"] == name);
        let disk_rows = grouped(table.and_then(|table| table["disk_rows"].as_u64()).unwrap_or(0));
        grid.row(vec![
            name.to_string(),
            grouped(rows),
            bytes_text(bytes),
            bytes_text(index_bytes),
            disk_rows,
        ]);
    }
    grid.render()
}

fn procedures(procedures: &ResultTable) -> String {
    #[derive(Default)]
    struct Sum {
        calls: u64,
        timed: u64,
        total_ns: u64,
        aborts: u64,
        failures: u64,
    }
    let mut sums: BTreeMap<&str, Sum> = BTreeMap::new();
    for row in &procedures.rows {
        let Some(name) = procedures.text(row, "PROCEDURE") else { continue };
        let counter = |column| unsigned(procedures, row, column);
        let sum = sums.entry(name).or_default();
        sum.calls += counter("INVOCATIONS");
        sum.timed += counter("TIMED_INVOCATIONS");
        sum.total_ns += counter("AVG_EXECUTION_TIME") * counter("TIMED_INVOCATIONS");
        sum.aborts += counter("ABORTS");
        sum.failures += counter("FAILURES");
    }
    let mut grid = Grid::new(&["procedure", ">calls", ">mean us", ">aborts", ">failures"]);
    for (name, sum) in sums.into_iter().filter(|(_, sum)| sum.calls > 0) {
        let mean = sum.total_ns.checked_div(sum.timed).map(|ns| format!("{:.1}", ns as f64 / 1e3));
        grid.row(vec![
            name.to_string(),
            grouped(sum.calls),
            mean.unwrap_or_default(),
            grouped(sum.aborts),
            grouped(sum.failures),
        ]);
    }
    grid.render()
}

/// Formats the latency of the most recent interval.
fn latency(latency: &ResultTable) -> String {
    let Some(row) = latency.rows.last() else { return String::new() };
    let ms = |column| unsigned(latency, row, column) as f64 / 1e3;
    format!(
        "last interval: {} calls per second, p50 {:.3} ms, p99 {:.3} ms, p99.9 {:.3} ms, max {:.3} ms\n",
        grouped(unsigned(latency, row, "TPS")),
        ms("P50"),
        ms("P99"),
        ms("P99.9"),
        ms("MAX")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use tollgate_api_volt::system_tables::{catalog, info::*, statistics};
    use tollgate_client::CallResponse;
    use tollgate_schema::{
        catalog::Catalog,
        codec::{ParamWriter, response::Response},
        ddl,
        ring::Ring,
    };

    /// Builds the server's response to a `@Statistics` call.
    fn statistics_table(selector: &str, stats: &NodeStats) -> ResultTable {
        let mut params = Vec::new();
        let mut writer = ParamWriter::new(&mut params);
        writer.put_str(selector);
        writer.finish();
        let request = statistics::Request::read(&params).unwrap();
        let response = statistics::respond(request, &ClusterInfo::default(), &Ring::new(2), stats);
        CallResponse::decode(&Response::success(1, response.tables())).unwrap().into_first_table()
    }

    #[test]
    fn partitions_are_added_up() {
        let table = |name: &str, partition, rows| TableStats {
            partition,
            name: name.to_string(),
            rows,
            allocated_bytes: 1 << 20,
            ..TableStats::default()
        };
        let call = |partition, calls| ProcedureStats {
            partition,
            name: "ValidateEntry".to_string(),
            calls,
            timed_calls: 10,
            total_ns: 20_000,
            aborts: 1,
            ..ProcedureStats::default()
        };
        let index = IndexStats { table: "CARDS".to_string(), bytes: 2048, ..IndexStats::default() };
        let stats = NodeStats {
            tables: vec![
                table("CARDS", 0, 1_000),
                table("CARDS", 1, 234),
                table("STATIONS", 0, 17),
                table("STATIONS", 1, 17),
            ],
            indexes: vec![index],
            procedures: vec![call(0, 5_000), call(1, 7_000)],
            memory: MemoryStats { resident_bytes: 3 << 20, ..MemoryStats::default() },
            latency: vec![LatencyStats {
                interval_ms: 5_000,
                calls: 10_000,
                p50_us: 1_500,
                ..LatencyStats::default()
            }],
            ..NodeStats::default()
        };
        let statistics =
            SELECTORS.map(|selector| (selector, statistics_table(selector, &stats))).into_iter().collect();
        let mut catalog = Catalog::default();
        let ddl = "CREATE TABLE stations (id INTEGER NOT NULL); CREATE TABLE cards (id INTEGER NOT NULL);
                   PARTITION TABLE cards ON COLUMN id;";
        ddl::extend(&mut catalog, ddl).unwrap();
        let catalog = catalog::respond(catalog::Selector::Tables, &catalog, &[], &[]);
        let catalog =
            CallResponse::decode(&Response::success(1, catalog.tables())).unwrap().into_first_table();
        let status = json!({
            "storage": { "tables": [{ "name": "CARDS", "rows": 1_234, "disk_rows": 1_200 }] },
            "process": { "memory_used_bytes": 2 << 20, "memory_limit_bytes": 8 << 20 },
            "machine": { "disk_free_bytes": 1 << 30 },
            "disk_tier": { "bytes": 4096, "cache_bytes": 1024, "cache_capacity_bytes": 2048, "cache_hits": 9,
                "cache_misses": 3, "read_errors": 2 },
            "capacity": { "memory": { "growth_bytes_per_s": 0 }, "disk": { "full_in_s": 90_000 } },
        });
        expect![[r#"
            partitions 0, connections 0, resident 3.0 MiB, log segments 0 (0 in use), pending writes 0 bytes
            memory: 34 rows, 2.0 MiB of 8.0 MiB used, not projected to become full
            disk:   1,200 rows, 4.0 KiB in data files, 1.0 GiB free, full in 1 d 1 h
            cache:  1.0 KiB of 2.0 KiB, 9 hits, 3 misses, 2 read errors

            table      rows   memory  indexes  rows on disk
            CARDS     1,234  2.0 MiB  2.0 KiB         1,200
            STATIONS     17  2.0 MiB  0 bytes             0

            procedure       calls  mean us  aborts  failures
            ValidateEntry  12,000      2.0       2         0

            last interval: 2,000 calls per second, p50 1.500 ms, p99 0.000 ms, p99.9 0.000 ms, max 0.000 ms
        "#]]
        .assert_eq(&text(&Report { statistics, catalog, status }));
    }

    #[test]
    fn formats_health_line() {
        let mut health = json!({ "status": "ok", "timestamp_us": 1, "partitions": [1, 2], "uptime_s": 63 });
        assert_eq!(health_text(&health), "ok, up 1 min 3 s");
        assert_eq!(
            health_text(&json!({ "status": "paused", "uptime_s": 63 })),
            "paused: writes are rejected until `tollgate call @Resume`, up 1 min 3 s"
        );
        health["status"] = json!("degraded");
        health["writes_refused"] = json!("the disk is full");
        assert_eq!(health_text(&health), "degraded: writes are rejected: the disk is full, up 1 min 3 s");
        let call = json!({ "procedure": "Stuck", "partition": 3, "caller": "10.0.0.1:5", "running_ms": 12_300,
            "cannot_be_ended": true });
        let stuck = json!({ "status": "degraded", "uptime_s": 63, "long_calls": [call],
            "partitions": [{ "partition": 0, "leads": true }, { "partition": 1, "leads": false }] });
        assert_eq!(
            health_text(&stuck),
            "degraded: this node is not the leader (see `tollgate cluster status`); a call of Stuck from \
             10.0.0.1:5 has run in partition 3 for 12 s, and cannot be canceled: other calls are blocked \
             until it finishes or the node restarts, up 1 min 3 s"
        );
        let recovering = json!({ "status": "recovering", "progress": { "blocks": 7, "of": null } });
        assert_eq!(health_text(&recovering), "recovering: not accepting calls yet, blocks 7");
        assert_eq!(health_text(&json!([])), "unknown");
    }
}
