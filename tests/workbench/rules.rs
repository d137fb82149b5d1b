//! Drafts, version numbers and structured rule edits over HTTP and the command line.

use crate::support::{
    Server, Settings,
    cluster::Cluster,
    programs,
    security::{administer, assert_recorded, secured},
};
use serde_json::{Value as Json, json};
use std::fs;

const SCHEMA: &str = "
CREATE TABLE pays (payer INTEGER NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(9) NOT NULL, cents INTEGER,
  ip VARCHAR(40)) USING TTL 30 DAYS ON COLUMN at;
PARTITION TABLE pays ON COLUMN payer;
CREATE INDEX pays_in_order ON pays (payer, at); -- no newline";

/// Returns a pack whose two rules have the given limits.
fn files(large: u32, small: u32) -> Json {
    let policy = format!(
        "policy = 'pays'
event = {{ table = 'pays', time = 'at', id = 'id', time_mode = 'arrival' }}
entities = {{ customer = 'payer' }}
http = {{ path = '/pay' }}
otherwise = {{ action = 'PASS' }}
actions = {{ PARK = 'review' }}

[[rule]]
name = 'large'
when = 'cents > {large}'
action = 'PARK'

[[rule]]
name = 'small'
when = 'cents < {small}'
action = 'BLOCK'
"
    );

    json!({ "pays.toml": policy, "schema.sql": SCHEMA })
}

fn ok(server: &Server, method: &str, path: &str, body: Json) -> Json {
    administer(server, method, &format!("/api/v1/packs/shop{path}"), &body)
}

#[track_caller]
fn assert_fails(server: &Server, method: &str, path: &str, body: Json, expected: &str) {
    let path = format!("/api/v1/packs/shop{path}");
    let reply = server.request(&server.credentials, method, &path, &body.to_string()).unwrap();
    assert!((400..500).contains(&reply.status) && reply.body.contains(expected), "{:.300}", reply.body);
}

fn deploy(server: &Server, files: Json) -> Json {
    ok(server, "POST", "", json!({ "files": files }))["version"].take()
}

fn pay(server: &Server, id: &str, cents: u32) -> Json {
    let event = json!({ "payer": 1, "id": id, "cents": cents, "ip": "::1" });
    administer(server, "POST", "/pay", &event)["action"].take()
}

#[test]
fn a_draft_survives_failover_and_is_merged_and_deployed() {
    let mut cluster = Cluster::start(&Settings::default());
    let follower = (cluster.leader() + 1) % 3;
    let node = &cluster.nodes[follower];
    deploy(node, files(100, 1));
    let invalid = json!({ "files": { "pays.toml": "[" }, "base": 1 });
    ok(node, "PUT", "/drafts/other", invalid.clone());
    let first = ok(node, "PUT", "/drafts/a", invalid.clone())["revision"].take();
    let update = json!({ "files": files(200, 1), "base": "v1", "revision": first, "author": "ann" });
    let draft = ok(node, "PUT", "/drafts/a", update.clone());
    assert_fails(node, "PUT", "/drafts/a", update.clone(), "draft_changed");
    assert_fails(node, "PUT", "/drafts/a", invalid.clone(), "draft_changed");
    assert_fails(node, "DELETE", &format!("/drafts/a?revision={first}"), json!({}), "draft_changed");

    cluster.fail_over();
    let node = &cluster.nodes[follower];
    assert_eq!(ok(node, "GET", "/drafts/a", json!({})), draft);
    assert_eq!(deploy(node, files(300, 5)), 2);

    let stale = ok(node, "GET", "/drafts/a", json!({}));
    assert_eq!([&stale["stale"], &stale["files"]], [&json!(true), &files(200, 1)]);

    let revision = &draft["revision"];
    assert_fails(node, "POST", "/drafts/a/rebase", json!({ "revision": revision }), "merge_conflict");

    let merged = ok(node, "POST", "/drafts/a/rebase", json!({ "revision": revision, "prefer": "draft" }));
    assert_eq!([&merged["base_version"], &merged["files"]], [&json!(2), &files(200, 5)]);
    assert_eq!(deploy(node, files(200, 5)), 3);
    assert_fails(node, "GET", "/drafts/a", json!({}), "has no draft");
    assert_fails(node, "PUT", "/drafts/a", update, "draft_changed");
    assert_eq!(ok(node, "GET", "/drafts/other", json!({}))["files"], invalid["files"]);
}

#[test]
fn a_draft_remains_until_its_tests_are_deployed() {
    let server = &Server::with(&Settings::default());
    deploy(server, files(100, 1));
    let mut with_tests = files(200, 1);
    with_tests["pays.test.toml"] = json!("# To do");
    ok(server, "PUT", "/drafts/a", json!({ "files": with_tests, "base": 1 }));
    deploy(server, files(200, 1));
    assert_eq!(ok(server, "GET", "/drafts/a", json!({}))["files"], with_tests);

    ok(server, "POST", "", json!({ "files": with_tests, "skip_tests": true }));
    assert_fails(server, "GET", "/drafts/a", json!({}), "has no draft");
}

#[test]
fn drafts_are_bounded_and_audited() {
    let server = &Server::with(&secured());
    deploy(server, files(100, 1));
    let draft = |text: String| json!({ "files": { "a.csv": text }, "base": 1, "author": "forged" });
    assert_eq!(ok(server, "PUT", "/drafts/0", draft(String::new()))["author"], "admin");
    assert_recorded(server, "change|admin|http 127.0.0.1|done: PUT /api/v1/packs/shop/drafts/0");
    assert_fails(server, "PUT", "/drafts/large", draft("\n".repeat(600_000)), "1048576");
    assert_fails(server, "PUT", &format!("/drafts/{}", "n".repeat(129)), draft(String::new()), "128 bytes");

    for name in 1..200 {
        ok(server, "PUT", &format!("/drafts/{name}"), draft(String::new()));
    }

    assert_fails(server, "PUT", "/drafts/200", draft(String::new()), "limit of 200 drafts");
}

#[test]
fn version_numbers_are_stable_and_accepted_as_rulesets() {
    let server = &Server::with(&Settings::default());
    let home = tempfile::tempdir().unwrap();
    let cli = |line: &str| {
        let mut command = server.command(&line.split(' ').collect::<Vec<_>>());
        programs::run(command.args(["--url", &server.http.to_string()]).current_dir(home.path()))
    };
    assert_eq!([100, 200].map(|limit| deploy(server, files(limit, 1))), [1, 2]);

    pay(server, "a", 5);
    ok(server, "POST", "/shadow", json!({ "files": files(999, 1) }));
    assert!(cli("rules rollback shop --to 1").contains("(version 1) is active"));
    assert_eq!([200, 300].map(|limit| deploy(server, files(limit, 1))), [2, 3]);

    let history = ok(server, "GET", "/history", json!({}))["history"].take();
    let versions = Json::from_iter(history.as_array().unwrap().iter().map(|entry| entry["version"].clone()));
    assert_eq!(versions, json!([1, 2, null, 1, 2, 3]));
    assert!(cli("explain a").contains("(version 2), decision"));
    assert!(cli("rules pull shop --ruleset v2").contains("(version 2)"));
    assert_eq!(files(200, 1)["pays.toml"], fs::read_to_string(home.path().join("shop/pays.toml")).unwrap());
    assert!(cli("rules diff shop --against 1").contains("- cents > 100"));
    assert_fails(server, "GET", "/rulesets/4", json!({}), "its latest version is 3");

    let roll_back = |version: u32| {
        let headers = format!("Content-Type: application/json\r\nIf-Match: {version}");
        let reply =
            crate::support::http::post_with(server.http, "/api/v1/packs/shop/rollback", &headers, "{}");
        reply.unwrap().status
    };
    assert_eq!([2, 9, 3].map(roll_back), [412, 412, 200]);
}

#[test]
fn edits_locate_errors_add_indexes_and_disable_rules() {
    let server = &Server::with(&Settings::default());
    deploy(server, files(100, 1));
    let edit = |edits: Json| ok(server, "POST", "/edit", json!({ "policy": "pays", "edits": edits }));
    let add =
        |when: &str| json!({ "type": "add_rule", "rule": { "name": "new", "when": when, "action": "DENY" } });

    for (when, line, column) in [("ip == \"é\" && cnts > 1", 1, 14), ("ip == 'a\\\\'\n  && cnts > 1", 2, 6)]
    {
        let finding = edit(json!([add(when)]))["policies"][0]["rules"][2]["findings"][0].take();
        assert_eq!(
            json!([finding["key"], finding["line"], finding["column"]]),
            json!(["when", line, column])
        );
    }

    let disabled = json!({ "name": "large", "when": "cents > 100", "action": "PARK", "enabled": false });
    let mut edited = edit(json!([
        { "type": "update_rule", "name": "large", "rule": disabled },
        { "type": "add_entity", "name": "address", "field": "ip" },
        add("address.pays.within('1h').size() >= 2"),
    ]));
    assert_eq!(edited["added_indexes"], json!(["CREATE INDEX pays_of_address ON pays (ip, at)"]));
    assert_eq!(pay(server, "a", 500), "PARK");

    deploy(server, edited["files"].take());
    assert_eq!(["b", "c"].map(|id| pay(server, id, 500)), ["PASS", "DENY"]);
}
