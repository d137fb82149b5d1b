//! Tests that erasure removes an entity from every file on every node, and preserves all other entities.

use super::{deploy_ok, pack_directory};
use crate::support::security::secured;
use crate::support::{
    Server, Settings,
    cluster::{Cluster, run_cli},
    files, http, wait,
};
use serde_json::json;

const JANE: &str = "jane-who-is-forgotten";
const JOHN: &str = "john-who-stays";

const SCHEMA: &str = "
    CREATE TABLE pays (user_id VARCHAR(64) NOT NULL, pay_id INTEGER NOT NULL, at TIMESTAMP NOT NULL, note VARCHAR(4000));
    PARTITION TABLE pays ON COLUMN user_id;
    CREATE INDEX pays_of_user ON pays (user_id, at);
    CREATE STREAM outbox PARTITION ON COLUMN user_id (user_id VARCHAR(64) NOT NULL, action VARCHAR(8) NOT NULL);";

const POLICY: &str = "
    policy = 'pays'
    event = { table = 'pays', time = 'at', id = 'pay_id' }
    entities.user = 'user_id'
    http.path = '/pay'
    publish.stream = 'outbox'
    otherwise.action = 'PASS'";

fn deploy(server: &Server) {
    deploy_ok(server, "pays", &[("schema.sql", SCHEMA), ("pays.toml", POLICY)], None);
}

/// Sends a payment, which stores an event, a decision, a stream row and a cached response. Returns the
/// response body.
fn pay(server: &Server, user: &str, number: u32) -> String {
    let body = json!({ "user_id": user, "pay_id": number, "note": "-".repeat(4000) });
    let headers = format!("Content-Type: application/json\r\nIdempotency-Key: k{number}");
    let post = || http::post_with(server.http, "/pay", &headers, &body.to_string()).ok();
    wait::until(|| post().filter(|reply| reply.status == 200)).expect("a decision").body
}

fn files_contain(server: &Server, text: &str) -> bool {
    files::contents(&server.data_directory()).contains(text)
}

fn erase(server: &Server, options: &[&str]) -> String {
    run_cli(server, &[&["rules", "erase", "pays", "user", JANE], options].concat())
}

#[test]
fn erasure_purges_the_log_spare_segments_and_snapshots() {
    let mut server = Server::with(&Settings {
        dynamic_sections: "[log]\nsegment_bytes = '1MiB'".to_string(),
        ..Settings::default()
    });
    deploy(&server);

    let snapshot = |server: &Server| http::post_json(server.http, "/api/v1/admin/snapshot", "{}");
    // Full log segments are retained as spare files for reuse, and still contain their old records.
    for round in 0..3 {
        for number in 0..150 {
            pay(&server, JANE, 1 + round * 150 + number);
        }
        assert_eq!(snapshot(&server).unwrap().status, 200);
    }

    let first = pay(&server, JOHN, 0);
    let printed = erase(&server, &["--keep-files"]);
    assert!(printed.contains("TOLLGATE_REPLIES: 450 deleted") && files_contain(&server, JANE), "{printed}");

    let printed = erase(&server, &[]);
    assert!(printed.contains("was purged from the log"), "{printed}");

    server.kill();
    assert_eq!((files_contain(&server, JANE), files_contain(&server, JOHN)), (false, true));

    server.restart();
    assert_eq!(pay(&server, JOHN, 0), first);
}

#[test]
fn erasure_preserves_decisions_and_points_of_others() {
    // The audit log is written only when authentication is enabled.
    let server =
        Server::with(&Settings { partitions: 4, packs: vec![pack_directory("wallet")], ..secured() });
    let spend = |wallet: &str, id: u32, cents: u32| {
        let body = json!({ "wallet_id": wallet, "spend_id": id.to_string(), "cents": cents, "device_id": id.to_string() });
        let reply = server.request(&server.credentials, "POST", "/api/v1/wallet/spends", &body.to_string());
        reply.unwrap().json()["action"].take()
    };

    let rules =
        |words: &str| run_cli(&server, &["rules"].into_iter().chain(words.split(' ')).collect::<Vec<_>>());
    for id in 1..=3 {
        assert_eq!(spend("tom", id, 90_000), "BLOCK");
    }

    // In a different partition, the same ID identifies a separate event.
    assert_eq!(spend("ruth", 3, 100), "PASS");

    rules("ledger give wallet.heat ruth 10");
    assert!(rules("erase wallet wallet ruth --keep-files").contains("SPENDS: 1 deleted"));
    assert!(rules("ledger show wallet.heat ruth").contains("ruth has a balance of 0"));
    assert!(run_cli(&server, &["explain", "3"]).contains("BLOCK"));
    assert!(rules("erase wallet device 3 --keep-files").contains("SPENDS: 1 deleted"));
    assert!(rules("ledger show wallet.heat tom").contains("tom has a balance of 70"));

    // The audit log names a list, so this name puts a key there.
    server.request(&server.credentials, "POST", "/api/v1/lists/tom", "{}").unwrap();
    let subject = json!({ "entity": "wallet", "key": "tom", "keep_files": true }).to_string();
    let reply = server.request(&server.credentials, "POST", "/api/v1/packs/wallet/erase", &subject).unwrap();
    assert!(reply.body.contains("data remains in:\\nthe audit log, in"), "{}", reply.body);
}

#[test]
fn erasure_finds_the_key_in_stream_reasons() {
    let mut server = Server::start();
    let schema = SCHEMA.replace("action VARCHAR(8)", "reasons VARCHAR(200)");
    let policy = format!("{POLICY}\nentities.payee = {{ column = 'note', read = 'strict' }}")
        + "\n[[rule]]\nname = 'any'\nwhen = 'pay_id > 0'\naction = 'STOP'\nreason = 'paid to {note}'";
    deploy_ok(&server, "pays", &[("schema.sql", &schema), ("pays.toml", &policy)], None);

    let body = json!({ "user_id": JOHN, "pay_id": 1, "note": JANE }).to_string();
    assert_eq!(server.post("/pay", &body).status, 200);

    assert!(run_cli(&server, &["rules", "erase", "pays", "payee", JANE]).contains("OUTBOX: 1 blanked"));
    let rows = server.post_ok("/api/v1/sql", &json!({ "sql": "SELECT * FROM outbox" }));
    assert_eq!(rows["results"][0]["rows"], json!([[JOHN, "paid to ****"]]));

    server.kill();
    assert!(!files_contain(&server, JANE));
}

#[test]
fn offline_node_purges_its_files_when_it_rejoins() {
    let mut cluster = Cluster::start(&Settings::default());
    deploy(&cluster.nodes[0]);
    pay(&cluster.nodes[0], JANE, 1);

    let first = pay(&cluster.nodes[0], JOHN, 2);
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    let offline = (leader + 2) % 3;
    let has_both = |node| files_contain(node, JANE) && files_contain(node, JOHN);
    wait::until_true(|| cluster.nodes.iter().all(has_both)).expect("both users replicate");
    cluster.nodes[offline].kill();

    let url = cluster.nodes[follower].http.to_string();
    let mut command =
        cluster.nodes[follower].command(&["rules", "erase", "pays", "user", JANE, "--url", &url]);
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    let is_unreachable = |node: usize| printed.contains(&format!("node {node}, which is unreachable"));
    assert!(!output.status.success() && is_unreachable(offline), "{printed}");

    for (index, node) in cluster.nodes.iter().enumerate() {
        // A node that stalls briefly may also be reported as unreachable.
        assert!(
            files_contain(node, JOHN) && (is_unreachable(index) || !files_contain(node, JANE)),
            "node {index}"
        );
    }

    // The purge request must survive a restart of the nodes that received it.
    cluster.nodes[leader].kill();
    cluster.nodes[follower].kill();
    for node in &mut cluster.nodes {
        node.spawn();
    }

    let is_gone = || cluster.nodes.iter().all(|node| files_contain(node, JOHN) && !files_contain(node, JANE));
    wait::until_true(is_gone).expect("all nodes purge the erased user");
    assert_eq!(pay(&cluster.nodes[offline], JOHN, 2), first);
}
