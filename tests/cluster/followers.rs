//! A reader who says how old the rows may be is answered by a follower, with or without a leader.

use super::sql;
use crate::support::{Server, Settings, cluster::Cluster, http, wait};
use serde_json::json;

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
