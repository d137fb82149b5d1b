//! Operational endpoints: streams, health, metrics and snapshots.

use super::{Server, prometheus::read};
use serde_json::json;

/// Returns the first partition that has stream rows.
fn partition_with_rows(server: &Server) -> u16 {
    let streams = server.get("/api/v1/streams").json();
    let partitions = streams["streams"][0]["partitions"].as_array().unwrap();
    let full = partitions
        .iter()
        .find(|partition| partition["next_offset"].as_i64() > Some(0))
        .expect("a partition has rows");
    full["partition"].as_u64().unwrap() as u16
}

#[test]
fn stream_endpoint_returns_committed_rows() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);
    for amount in 1..=5 {
        assert_eq!(server.call("Pay", &format!("[1, {amount}]")).status, 200);
    }

    let partition = partition_with_rows(&server);
    let read = |query: &str| server.get(&format!("/api/v1/streams/payments?partition={partition}{query}"));
    let page = read("&offset=1&limit=2").json();
    assert_eq!(
        (&page["first_offset"], &page["next_offset"], &page["end_offset"]),
        (&json!(0), &json!(3), &json!(5))
    );
    assert_eq!(page["rows"][0]["offset"], 1);
    assert!(page["rows"][0]["timestamp_us"].as_i64() > Some(1_600_000_000_000_000));

    let values = json!({ "ACCOUNT": 1, "AMOUNT": 2, "NOTE": "paid", "PART": null });
    assert_eq!((&page["rows"][0]["values"], page["rows"].as_array().map(Vec::len)), (&values, Some(2)));

    let beyond = read("&offset=9").json();
    assert_eq!((&beyond["rows"], &beyond["next_offset"]), (&json!([]), &json!(9)));

    let errors = [
        ("/api/v1/streams/moon?partition=0", 404, None),
        ("/api/v1/streams/accounts?partition=0", 404, None),
        ("/api/v1/streams/payments", 422, Some("partition")),
        ("/api/v1/streams/payments?partition=2", 422, Some("partition")),
        ("/api/v1/streams/payments?partition=0&limit=0", 422, Some("limit")),
        ("/api/v1/streams/payments?partition=0&offset=x", 422, Some("offset")),
    ];

    for (path, status, parameter) in errors {
        let (found, _, named) = server.get(path).error();
        assert_eq!((found, named.as_deref()), (status, parameter), "{path}");
    }
}

#[test]
fn health_reports_paused_node() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let pause = |paused| server.node.as_ref().expect("the node is running").router().pause(paused);
    pause(true);

    let reply = server.get("/api/v1/health");
    let health = reply.json();
    assert_eq!(
        (reply.status, &health["status"]),
        (200, &json!("paused")),
        "a paused node still serves reads"
    );
    assert_eq!(health["writes_refused"], "paused by an operator");

    pause(false);
    assert_eq!(server.get("/api/v1/health").json()["status"], "ok");
}

#[test]
fn streams_are_trimmed_to_row_limit() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with(directory.path(), |config| config.limits.stream_rows = 3);
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);
    for _ in 1..=8 {
        assert_eq!(server.call("Pay", "[1, 1]").status, 200);
    }

    let partition = partition_with_rows(&server);
    let path = format!("/api/v1/streams/payments?partition={partition}");
    let page = loop {
        let page = server.get(&path).json();
        if page["first_offset"] == 5 {
            break page;
        }
    };
    assert_eq!((&page["end_offset"], page["rows"].as_array().map(Vec::len)), (&json!(8), Some(3)));

    drop(server);
    let server = Server::start(directory.path());
    assert_eq!(server.get(&path).json()["first_offset"], 5);
}

#[test]
fn rows_expire_after_ttl() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    assert_eq!(server.call("PASSING.insert", r#"[1, "2001-01-01"]"#).scalar(), 1);
    assert_eq!(server.call("PASSING.insert", r#"[2, "2999-01-01"]"#).scalar(), 1);

    let rows = |server: &Server, id: u32| {
        let response = server.call("PASSING.select", &format!("[{id}]")).json();
        response["results"][0]["rows"].as_array().map(Vec::len)
    };
    while rows(&server, 1) != Some(0) {}

    let expired = "tollgate_ttl_expired_rows_total{table=\"PASSING\"}";
    while read(&server.get("/metrics").body).get(expired) != Some(&1.0) {}
    drop(server);

    let server = Server::start(directory.path());
    assert_eq!((rows(&server, 1), rows(&server, 2)), (Some(0), Some(1)));
}

#[test]
fn metrics_reflect_activity() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);
    server.call("RATES.insert", "[1, null]");
    server.call("Pay", "[1, 5]");
    server.call("Pay", "[1, -100]");

    // Executors publish their counters on the next tick, and their memory usage a second later.
    let samples = loop {
        let samples = read(&server.get("/metrics").body);
        if samples.get("tollgate_table_rows{table=\"RATES\"}").is_some_and(|rows| *rows > 0.0) {
            break samples;
        }
    };

    let check = |series: &str, value: f64| assert_eq!(samples.get(series), Some(&value), "{series}");
    check("tollgate_calls_total{procedure=\"Pay\",outcome=\"committed\"}", 1.0);
    check("tollgate_calls_total{procedure=\"Pay\",outcome=\"aborted\"}", 1.0);
    check("tollgate_decisions_total{outcome=\"accepted\"}", 1.0);
    check("tollgate_rule_hits_total{procedure=\"Pay\",rule=\"large\"}", 1.0);
    check("tollgate_rule_hits_total{procedure=\"Pay\",rule=\"never\"}", 0.0);
    check("tollgate_table_rows{table=\"ACCOUNTS\"}", 1.0);
    check("tollgate_table_rows{table=\"RATES\"}", 1.0);
    check("tollgate_call_duration_seconds_count", 4.0);
    check("tollgate_partition_leader{partition=\"1\"}", 1.0);
    check("tollgate_writes_refused", 0.0);
    check("tollgate_connections{protocol=\"http\"}", 1.0);

    let positive = [
        "process_resident_memory_bytes",
        "process_start_time_seconds",
        "process_cpu_seconds_total",
        "tollgate_disk_free_bytes",
        "tollgate_log_bytes",
        "tollgate_log_segments",
        "tollgate_log_syncs_total",
        "tollgate_table_bytes{table=\"ACCOUNTS\",kind=\"rows\"}",
    ];

    for series in positive {
        assert!(samples.get(series).is_some_and(|value| *value > 0.0), "{series}");
    }

    let sum = samples.keys().find(|series| series.contains("=\"total\"") || series.contains("=\"all\""));
    assert_eq!(sum, None, "a total label would make sum() count twice");

    // The status behind the metrics can also be serialized as JSON.
    let status = serde_json::to_value(server.node().status()).expect("the status is serializable");
    assert_eq!(status["service"]["state"], "ok");

    let procedures = status["calls"]["procedures"].as_array().expect("a list");
    let pay = procedures.iter().find(|procedure| procedure["name"] == "Pay").expect("Pay is listed");
    assert_eq!((&pay["committed"], &pay["rules"][0]["hits"]), (&json!(1), &json!(1)));
    assert_eq!(status["storage"]["tables"][0]["name"], "TOLLGATE_SESSIONS");
}

#[test]
fn snapshot_on_demand() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);

    let taken = server.post("/api/v1/admin/snapshot", "");
    assert_eq!(taken.status, 200, "{taken:?}");
    assert!(taken.json()["bytes"].as_u64() > Some(0) && taken.json()["ms"].is_u64());
    assert_eq!(read(&server.get("/metrics").body)["tollgate_snapshots_total"], 1.0);

    drop(server);
    let server = Server::start(directory.path());
    assert_eq!(server.call("Pay", "[1, 5]").scalar(), 15);
}
