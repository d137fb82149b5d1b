//! Requests that a follower serves locally: statistics, and bounded-staleness reads with or without a leader.

use super::{CARDS, load};
use crate::support::{
    Server, Settings,
    cluster::{Cluster, report, run_cli},
    http, wait,
};
use serde_json::json;
use std::collections::BTreeMap;
use tollgate_schema::value::Value;

fn query(node: &Server, max_age: &str, text: &str) -> http::Reply {
    let headers = format!("Content-Type: application/json\r\nMax-Age-Ms: {max_age}");
    http::post_with(node.http, "/api/v1/sql", &headers, &json!({ "sql": text }).to_string()).unwrap()
}

#[test]
fn follower_serves_reads_within_max_age() {
    const HOUR: &str = "3600000";
    let mut cluster = Cluster::start(&Settings { partitions: 2, ..Settings::default() });
    let ddl = "CREATE TABLE t (id INTEGER NOT NULL, PRIMARY KEY (id)); PARTITION TABLE t ON COLUMN id;
        CREATE STREAM s PARTITION ON COLUMN id (id INTEGER NOT NULL)";
    cluster.nodes[0].volt_sql(ddl);
    cluster.nodes[0].volt_sql("INSERT INTO t VALUES (1), (2), (3), (4); INSERT INTO s SELECT id FROM t");

    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let node = &cluster.nodes[follower];
    let sum = |node: &Server, max_age| query(node, max_age, "SELECT SUM(id) FROM t").json();
    let is_follower_read = |response: &serde_json::Value| {
        response["results"][0]["rows"] == json!([[10]]) && response["age_ms"] != 0
    };
    wait::until_true(|| is_follower_read(&sum(node, HOUR))).expect("the follower serves the read locally");
    assert_eq!(sum(node, "0")["age_ms"], 0, "only the leader can serve a read with age 0");

    for node in &cluster.nodes {
        assert_eq!(query(node, HOUR, "DELETE FROM t").status, 422);
        let delete = r#"{"sql": "DELETE FROM t"}"#;
        let rejected = node.post("/api/v1/sql?dry_run=true", delete);
        assert_eq!(rejected.json()["error"]["parameter"], "dry_run");
        assert_eq!(query(node, "soon", "SELECT 1").json()["error"]["parameter"], "Max-Age-Ms");
    }

    cluster.nodes[leader].kill();
    cluster.nodes[other].kill();
    let node = &cluster.nodes[follower];
    wait::until_true(|| sum(node, "500")["error"]["code"] == "no_leader")
        .expect("the data becomes too stale");
    let response = sum(node, HOUR);
    assert!(is_follower_read(&response) && response["age_ms"].as_u64() > Some(500), "{response}");
    assert_eq!(query(node, HOUR, "SELECT id FROM t WHERE id = 3").json()["results"][0]["rows"], json!([[3]]));

    let rows_of = |partition| {
        let path = format!("/api/v1/streams/s?partition={partition}");
        let page = http::get_with(node.http, &path, &format!("Max-Age-Ms: {HOUR}")).unwrap().json();
        page["rows"].as_array().unwrap_or_else(|| panic!("{page}")).len()
    };
    assert_eq!(rows_of(0) + rows_of(1), 4);
}

#[test]
fn newly_joined_node_requires_authentication() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let user = r#"{"password": "long enough to be one", "roles": ["admin"]}"#;
    let created = cluster.nodes[leader].post("/api/v1/users/ann", user);
    assert!(created.status < 300, "{}", created.body);

    let node = &mut cluster.nodes[(leader + 1) % 3];
    let headers = "Content-Type: application/json\r\nMax-Age-Ms: 3600000";
    let body = r#"{"sql": "SELECT * FROM cards"}"#;

    // Users are reloaded five times per second, so a single join could miss the race.
    for _ in 0..4 {
        node.kill();
        std::fs::remove_dir_all(node.data_directory()).unwrap();
        node.spawn();

        let knows_users = || http::get(node.http, "/api/v1/cluster").is_ok_and(|reply| reply.status == 401);
        let probe = || {
            let has_users = knows_users();
            let reply = http::post_with(node.http, "/api/v1/sql", headers, body);
            assert!(
                !reply.is_ok_and(|reply| reply.status == 200),
                "a query succeeded without authentication"
            );
            has_users
        };
        wait::until_true(probe).expect("the node loads the users");
    }
}

/// Sums a column per host ID over the `@Statistics` rows that contain `name`.
fn sums(node: &Server, selector: &str, name: &str, column: &str) -> BTreeMap<i64, i64> {
    let table =
        node.connect().call("@Statistics", &[Value::Varchar(selector.into())]).unwrap().into_first_table();
    let mut sums = BTreeMap::new();
    for row in table.rows.iter().filter(|row| row.contains(&Value::Varchar(name.into()))) {
        *sums.entry(table.integer(row, "HOST_ID").unwrap()).or_default() +=
            table.integer(row, column).unwrap();
    }

    sums
}

#[test]
fn statistics_include_all_live_nodes() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let node = &cluster.nodes[follower];
    load(node);
    let cards = |node: &Server| sums(node, "TABLE", "CARDS", "TUPLE_COUNT").into_values().collect::<Vec<_>>();
    wait::until_true(|| cards(node) == [i64::from(CARDS); 3]).expect("each node counts its copy");
    let calls = sums(node, "PROCEDURE", "CARDS.insert", "INVOCATIONS");
    assert_eq!(calls.into_values().sum::<i64>(), i64::from(CARDS), "only the leader executes the calls");

    for selector in
        ["MANAGEMENT", "LIVECLIENTS", "LATENCY", "COMMANDLOG", "SNAPSHOTSTATUS", "TTL", "PROCEDUREPROFILE"]
    {
        assert!(node.connect().call("@Statistics", &[Value::Varchar(selector.into())]).unwrap().is_success());
    }
    let status = run_cli(node, &["status", "--volt-address", &node.volt.to_string()]);
    let line = status.lines().find(|line| line.starts_with("CARDS ")).unwrap();
    assert_eq!(line.split_whitespace().nth(1), Some(&*CARDS.to_string()), "`status` reports a single node");

    cluster.nodes[other].pause();
    assert_eq!(cards(node).len(), 2);
    assert_eq!(report(node).voters(), 3);
    cluster.nodes[other].resume();
}
