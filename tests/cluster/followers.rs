//! What a follower answers by itself: statistics, and a reader who says how old the rows may be, with or
//! without a leader.

use super::{CARDS, load, sql};
use crate::support::{
    Server, Settings,
    cluster::{Cluster, ask, report},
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
fn a_follower_answers_from_its_own_rows_while_they_are_young_enough() {
    const HOUR: &str = "3600000";
    let mut cluster = Cluster::start(&Settings { partitions: 2, ..Settings::default() });
    let ddl = "CREATE TABLE t (id INTEGER NOT NULL, PRIMARY KEY (id)); PARTITION TABLE t ON COLUMN id;
        CREATE STREAM s PARTITION ON COLUMN id (id INTEGER NOT NULL)";
    sql(&cluster.nodes[0], ddl);
    sql(&cluster.nodes[0], "INSERT INTO t VALUES (1), (2), (3), (4); INSERT INTO s SELECT id FROM t");
    let leader = cluster.leader();
    let [follower, other] = [1, 2].map(|offset| (leader + offset) % 3);
    let node = &cluster.nodes[follower];
    let sum = |node: &Server, max_age| query(node, max_age, "SELECT SUM(id) FROM t").json();
    let is_own =
        |answer: &serde_json::Value| answer["results"][0]["rows"] == json!([[10]]) && answer["age_ms"] != 0;
    wait::until(|| is_own(&sum(node, HOUR)).then_some(())).expect("its own rows have an age");
    assert_eq!(sum(node, "0")["age_ms"], 0, "only the leader's have none");
    for node in &cluster.nodes {
        assert_eq!(query(node, HOUR, "DELETE FROM t").status, 422);
        assert_eq!(query(node, "soon", "SELECT 1").json()["error"]["parameter"], "Max-Age-Ms");
    }

    cluster.nodes[leader].kill();
    cluster.nodes[other].kill();
    let node = &cluster.nodes[follower];
    wait::until(|| (sum(node, "500")["error"]["code"] == "no_leader").then_some(())).expect("they grow old");
    let answer = sum(node, HOUR);
    assert!(is_own(&answer) && answer["age_ms"].as_u64() > Some(500), "{answer}");
    assert_eq!(query(node, HOUR, "SELECT id FROM t WHERE id = 3").json()["results"][0]["rows"], json!([[3]]));
    let rows_of = |partition| {
        let path = format!("/api/v1/streams/s?partition={partition}");
        let page = http::get_with(node.http, &path, &format!("Max-Age-Ms: {HOUR}")).unwrap().json();
        page["rows"].as_array().unwrap_or_else(|| panic!("{page}")).len()
    };
    assert_eq!(rows_of(0) + rows_of(1), 4);
}

#[test]
fn a_node_that_has_just_joined_gives_no_rows_without_a_login() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let user = r#"{"password": "long enough to be one", "roles": ["admin"]}"#;
    let made = http::post(cluster.nodes[leader].http, "/api/v1/users/ann", "application/json", user).unwrap();
    assert!(made.status < 300, "{}", made.body);
    let node = &mut cluster.nodes[(leader + 1) % 3];
    let (headers, body) =
        ("Content-Type: application/json\r\nMax-Age-Ms: 3600000", r#"{"sql": "SELECT * FROM cards"}"#);
    // The users are looked for five times a second, so one join may well hide the gap.
    for _ in 0..4 {
        node.kill();
        std::fs::remove_dir_all(node.data_directory()).unwrap();
        node.start_unwatched();
        let knows_users = || http::get(node.http, "/api/v1/cluster").is_ok_and(|reply| reply.status == 401);
        let ask = || {
            let is_over = knows_users();
            let reply = http::post_with(node.http, "/api/v1/sql", headers, body);
            assert!(!reply.is_ok_and(|reply| reply.status == 200), "it has asked for no login");
            is_over.then_some(())
        };
        wait::until(ask).expect("it gets the users");
    }
}

/// By host id, the sum of a column over the rows of `@Statistics` that have that name in them.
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
fn statistics_have_the_rows_of_every_node_that_is_alive() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let [follower, other] = [1, 2].map(|offset| (leader + offset) % 3);
    let node = &cluster.nodes[follower];
    load(node);
    let cards = |node: &Server| sums(node, "TABLE", "CARDS", "TUPLE_COUNT").into_values().collect::<Vec<_>>();
    wait::until(|| (cards(node) == [i64::from(CARDS); 3]).then_some(())).expect("each node counts its copy");
    let calls = sums(node, "PROCEDURE", "CARDS.insert", "INVOCATIONS");
    assert_eq!(calls.into_values().sum::<i64>(), i64::from(CARDS), "the leader has run them");
    for selector in
        ["MANAGEMENT", "LIVECLIENTS", "LATENCY", "COMMANDLOG", "SNAPSHOTSTATUS", "TTL", "PROCEDUREPROFILE"]
    {
        assert!(node.connect().call("@Statistics", &[Value::Varchar(selector.into())]).unwrap().is_success());
    }
    let status = ask(node, &["status", "--server", &node.volt.to_string()]);
    let line = status.lines().find(|line| line.starts_with("CARDS ")).unwrap();
    assert_eq!(line.split_whitespace().nth(1), Some(&*CARDS.to_string()), "`status` is about one node");

    cluster.nodes[other].pause();
    assert_eq!(cards(node).len(), 2);
    assert_eq!(report(node).voters(), 3);
    cluster.nodes[other].resume();
}
