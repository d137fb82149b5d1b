//! Whoever is erased is in no file of any node afterwards, and everybody else still is.

use super::{folder, succeed_to_deploy};
use crate::support::security::secured;
use crate::support::{
    Server, Settings,
    cluster::{Cluster, ask},
    files, http, wait,
};
use serde_json::json;

const JANE: &str = "jane-who-is-forgotten";
const JOHN: &str = "john-who-stays";

const SCHEMA: &str = "
    CREATE TABLE pays (user_id VARCHAR(64) NOT NULL, pay_id INTEGER NOT NULL, at TIMESTAMP NOT NULL, note VARCHAR(4000));
    PARTITION TABLE pays ON COLUMN user_id;
    CREATE INDEX pays_of_user ON pays (user_id, at);
    CREATE STREAM told PARTITION ON COLUMN user_id (user_id VARCHAR(64) NOT NULL, action VARCHAR(8) NOT NULL);";

const POLICY: &str = "
    policy = 'pays'
    event = { table = 'pays', time = 'at', id = 'pay_id' }
    entities.user = 'user_id'
    http.path = '/pay'
    publish.stream = 'told'
    otherwise.action = 'PASS'";

fn deploy(server: &Server) {
    succeed_to_deploy(server, "pays", &[("schema.sql", SCHEMA), ("pays.toml", POLICY)], None);
}

/// Leaves an event, a decision, a row of a stream and a kept reply. Answers what it was told.
fn pay(server: &Server, user: &str, number: u32) -> String {
    let body = json!({ "user_id": user, "pay_id": number, "note": "-".repeat(4000) });
    let headers = format!("Content-Type: application/json\r\nIdempotency-Key: k{number}");
    let post = || http::post_with(server.http, "/pay", &headers, &body.to_string()).ok();
    wait::until(|| post().filter(|reply| reply.status == 200)).expect("a decision").body
}

fn has(server: &Server, text: &str) -> bool {
    files::contents(&server.data_directory()).contains(text)
}

fn erase(server: &Server, options: &[&str]) -> String {
    ask(server, &[&["rules", "erase", "pays", "user", JANE], options].concat())
}

#[test]
fn a_node_alone_has_her_in_no_log_spare_or_snapshot() {
    let mut server =
        Server::with(&Settings { made: "[log]\nsegment_bytes = '1MiB'".to_string(), ..Settings::default() });
    deploy(&server);
    let snapshot =
        |server: &Server| http::post(server.http, "/api/v1/admin/snapshot", "application/json", "{}");
    // Segments fill up and become spares, with their old records in them.
    for round in 0..3 {
        (0..150).for_each(|number| drop(pay(&server, JANE, 1 + round * 150 + number)));
        assert_eq!(snapshot(&server).unwrap().status, 200);
    }
    let first = pay(&server, JOHN, 0);
    let printed = erase(&server, &["--keep-files"]);
    assert!(printed.contains("TOLLGATE_SESSIONS: 450 deleted") && has(&server, JANE), "{printed}");
    let printed = erase(&server, &["--trim-streams"]);
    assert!(printed.contains("has left the log") && !printed.contains("stay"), "{printed}");
    server.kill();
    assert_eq!((has(&server, JANE), has(&server, JOHN)), (false, true));
    server.restart();
    assert_eq!(pay(&server, JOHN, 0), first);
}

#[test]
fn others_keep_their_decisions_and_their_points() {
    // Only a server with users keeps an audit trail.
    let server = Server::with(&Settings { partitions: 4, packs: vec![folder("wallet")], ..secured() });
    let spend = |wallet: &str, id: u32, cents: u32| {
        let body = json!({ "wallet_id": wallet, "spend_id": id.to_string(), "cents": cents, "device_id": id.to_string() });
        let reply = server.request(&server.credentials, "POST", "/api/v1/wallet/spends", &body.to_string());
        reply.unwrap().json()["action"].take()
    };
    let rules =
        |words: &str| ask(&server, &["rules"].into_iter().chain(words.split(' ')).collect::<Vec<_>>());
    (1..=3).for_each(|id| assert_eq!(spend("tom", id, 90_000), "BLOCK"));
    // In another partition the same id is another event.
    assert_eq!(spend("ruth", 3, 100), "PASS");
    rules("ledger give wallet.heat ruth 10");
    let printed = rules("erase wallet wallet ruth --keep-files");
    assert!(
        printed.contains("TOLLGATE_DECISIONS: 1 deleted") && printed.contains("audit trail: 1 stay"),
        "{printed}"
    );
    assert!(ask(&server, &["explain", "3"]).contains("BLOCK"));
    assert!(rules("erase wallet device 3 --keep-files").contains("SPENDS: 1 deleted"));
    assert!(rules("ledger show wallet.heat tom").contains("tom has 70"));
}

#[test]
fn the_reasons_in_a_stream_do_not_keep_her() {
    let mut server = Server::start();
    let schema = SCHEMA.replace("action VARCHAR(8)", "reasons VARCHAR(200)");
    let policy = format!("{POLICY}\nentities.payee = {{ column = 'note', read = 'strict' }}")
        + "\n[[rule]]\nname = 'any'\nwhen = 'pay_id > 0'\naction = 'STOP'\nreason = 'paid to {note}'";
    succeed_to_deploy(&server, "pays", &[("schema.sql", &schema), ("pays.toml", &policy)], None);
    let body = json!({ "user_id": JOHN, "pay_id": 1, "note": JANE }).to_string();
    assert_eq!(http::post(server.http, "/pay", "application/json", &body).unwrap().status, 200);
    let erase = |option| ask(&server, &["rules", "erase", "pays", "payee", JANE, option]);
    assert!(erase("--keep-files").contains("TOLD: 1 stay"));
    erase("--trim-streams");
    server.kill();
    assert!(!has(&server, JANE));
}

#[test]
fn a_node_that_was_away_forgets_her_when_it_is_back() {
    let mut cluster = Cluster::start(&Settings::default());
    deploy(&cluster.nodes[0]);
    pay(&cluster.nodes[0], JANE, 1);
    let first = pay(&cluster.nodes[0], JOHN, 2);
    let leader = cluster.leader();
    let [follower, away] = [1, 2].map(|offset| (leader + offset) % 3);
    let has_both = |node| has(node, JANE) && has(node, JOHN);
    wait::until(|| cluster.nodes.iter().all(has_both).then_some(())).expect("every node has them");
    cluster.nodes[away].kill();
    let printed = erase(&cluster.nodes[follower], &["--trim-streams"]);
    assert!(printed.contains(&format!("node {away} is away")), "{printed}");
    for (place, node) in cluster.nodes.iter().enumerate() {
        // A node that stands still for a moment is taken for one that is away.
        let is_excused = printed.contains(&format!("node {place} is away"));
        assert!(has(node, JOHN) && (is_excused || !has(node, JANE)), "node {place}");
    }
    // The wish outlasts those who have heard it.
    cluster.nodes[leader].kill();
    cluster.nodes[follower].kill();
    cluster.nodes.iter_mut().for_each(Server::start_unwatched);
    let is_gone = || cluster.nodes.iter().all(|node| has(node, JOHN) && !has(node, JANE));
    wait::until(|| is_gone().then_some(())).expect("all nodes forget her");
    assert_eq!(pay(&cluster.nodes[away], JOHN, 2), first);
}
