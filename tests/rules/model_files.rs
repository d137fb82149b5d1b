//! Tests of model files that are stored by content hash, and of the test cases that a deployment runs.

use super::*;
use crate::support::{Settings, cluster::Cluster};
use tollgate_rules::model_store;

const SCHEMA: &str = "
    CREATE TABLE pays (payer INTEGER NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(9) NOT NULL, cents INTEGER)
      USING TTL 30 DAYS ON COLUMN at;
    PARTITION TABLE pays ON COLUMN payer;
    CREATE INDEX pays_in_order ON pays (payer, at);";

const POLICY: &str = "policy = 'pays'
    event = { table = 'pays', time = 'at', id = 'id' }
    entities = { customer = 'payer' }
    http = { path = '/pay' }
    models.fraud = { file = 'm.json', inputs = ['cents'] }
    rule = [{ name = 'scored', when = 'fraud > 0.0', action = 'BLOCK', reason = '{fraud}' }]
    otherwise = { action = 'PASS' }";

/// Padding that makes a model larger than the catalog and than one chunk.
const LARGE: usize = 1 << 20;

/// Returns an XGBoost model with a constant score.
fn model(score: f64, padding: usize) -> String {
    let tree = json!({
        "left_children": [-1], "right_children": [-1], "split_conditions": [score], "split_indices": [0],
        "split_type": [0], "default_left": [0], "sum_hessian": [1.0],
        "tree_param": { "num_nodes": "1", "size_leaf_vector": "1" },
    });

    let learner = json!({
        "attributes": {},
        "gradient_booster": { "name": "gbtree", "model": { "trees": [tree], "tree_info": [0] } },
        "learner_model_param": { "base_score": "0", "num_class": "0", "num_feature": "1", "num_target": "1" },
        "objective": { "name": "reg:squarederror" },
    });
    " ".repeat(padding) + &json!({ "learner": learner }).to_string()
}

fn files(model: &str) -> [(&str, &str); 3] {
    [("m.json", model), ("pays.toml", POLICY), ("schema.sql", SCHEMA)]
}

/// Runs a command in `directory`, and returns its output as an error if it fails.
fn cli(server: &Server, directory: &Path, line: &str) -> Result<String, String> {
    let mut command = server.command(&line.split(' ').collect::<Vec<_>>());
    let output = command.args(["--url", &server.http.to_string()]).current_dir(directory).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn score(server: &Server, id: &str) -> f64 {
    let reply = server.post("/pay", &json!({ "payer": 1, "id": id, "cents": 1 }));
    reply.json()["reasons"][0].as_str().expect(&reply.body).parse().unwrap()
}

#[test]
fn large_models_survive_restart_and_failover() {
    let home = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let first = model(1.5, LARGE);
    let second = model(2.5, LARGE);
    let pack = write_pack(home.path(), "shop", &files(&first));
    let mut cluster = Cluster::start(&Settings::default());
    let run = |node: &Server, line: &str| cli(node, home.path(), line).unwrap();
    let follower = (cluster.leader() + 1) % 3;
    let node = &cluster.nodes[follower];

    run(node, "rules deploy shop");
    assert_eq!(score(node, "a"), 1.5);

    fs::write(pack.join("m.json"), &second).unwrap();
    assert!(run(node, "rules diff shop").contains(&model_store::hash(second.as_bytes())));

    for line in ["rules backtest shop", "rules shadow shop", "rules deploy shop"] {
        run(node, line);
    }

    let edited = node.post("/api/v1/packs/shop/edit", &json!({})).json();
    assert!(edited["policies"][0]["scope"]["definitions"]["fraud"].is_string(), "{edited}");

    let draft = json!({ "files": edited["files"], "base": 1 }).to_string();
    node.request(&node.credentials, "PUT", "/api/v1/packs/shop/drafts/a", &draft).unwrap();
    assert_eq!(http::get(node.http, "/api/v1/packs/shop/drafts/a").unwrap().json()["files"], edited["files"]);

    cluster.fail_over();
    let leader = cluster.leader();
    let node = &cluster.nodes[leader];
    assert_eq!(score(node, "b"), 2.5);

    run(node, "rules verify shop");
    assert!(run(node, "explain a").contains("1.5"));

    run(node, "rules rollback shop");
    assert_eq!(score(node, "c"), 1.5);

    cli(node, elsewhere.path(), "rules pull shop").unwrap();
    assert!(fs::read_to_string(elsewhere.path().join("shop/m.json")).unwrap() == first);
}

#[test]
fn configured_model_is_stored_and_removed_model_is_an_error() {
    let home = tempfile::tempdir().unwrap();
    let first = model(1.5, LARGE);
    let pack = write_pack(home.path(), "shop", &files(&first));
    let mut server = Server::with(&Settings { packs: vec![pack.clone()], ..Settings::default() });
    assert_eq!(score(&server, "a"), 1.5);

    let remove = format!("rules models --remove {}", model_store::hash(first.as_bytes()));
    assert!(cli(&server, home.path(), &remove).unwrap_err().contains("pack shop uses model"));

    server.kill();
    fs::write(pack.join("m.json"), model(2.5, 0)).unwrap();
    server.restart();
    let run = |line: &str| cli(&server, home.path(), line);
    assert!(run("explain a").unwrap().contains("1.5"));

    run(&remove).unwrap();
    for line in ["explain a", "rules rollback shop"] {
        assert!(run(line).unwrap_err().contains("is not stored on the server"));
    }
    assert_eq!(score(&server, "b"), 2.5);

    let path = format!("/api/v1/model-files/{}", model_store::hash(b"abc"));
    for (data, status) in [("eHl6", 409), ("YWJj", 200)] {
        assert_eq!(server.post(&path, &json!({ "bytes": 3 })).json()["chunks"], 0);
        assert_eq!(server.post(&format!("{path}/0"), &json!({ "data": data })).status, status);
    }
    assert_eq!(server.post(&path, &json!({ "bytes": 3 })).json()["complete"], true);
}

#[test]
fn inline_model_keeps_its_ruleset_and_failing_tests_block_deployment() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start();
    let inline = model(1.5, 0);
    let ruleset = deploy_ok(&server, "shop", &files(&inline), None);
    let pack = write_pack(home.path(), "shop", &files(&inline));
    let case = "[[case]]\nname = 'blocks'\n[[case.event]]\nat = '2026-03-02 10:00:00'
        body = { payer = 1, id = 'a', cents = 1 }\nexpect = { reasons = ['1.5'] }";
    fs::write(pack.join("pays.test.toml"), case).unwrap();
    let run = |line: &str| cli(&server, home.path(), line);
    assert_eq!(run("rules diff shop").unwrap().trim(), "no difference");
    assert!(run("rules deploy shop").unwrap().contains(&format!("{ruleset} (version 1) was already active")));

    fs::write(pack.join("m.json"), model(2.5, 0)).unwrap();
    assert!(run("rules deploy shop").unwrap_err().contains("pays.test.toml: blocks: event 1"));
    let malformed = [&files(&inline)[..], &[("pays.test.toml", "[[case")]].concat();
    assert!(deploy(&server, "shop", &malformed, None).body.contains("tests_failed"));
    assert_eq!(score(&server, "a"), 1.5);
    run("rules deploy shop --skip-tests").unwrap();
    assert_eq!(score(&server, "b"), 2.5);
    assert!(run("rules history shop").unwrap().contains("tests skipped"));
}
