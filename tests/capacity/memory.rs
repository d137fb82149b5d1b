//! Bulk writes leave memory for decisions, lists and ledgers can be deleted, and a restart takes no extra
//! memory.

use crate::support::{
    Server, Settings,
    cluster::run_cli,
    http::{self, Reply},
    wait,
};
use serde_json::{Value as Json, json};
use tollgate_client::Credentials;

const SCHEMA: &str = "
    CREATE TABLE pays (card VARCHAR(16) NOT NULL, at TIMESTAMP NOT NULL);
    PARTITION TABLE pays ON COLUMN card;
    CREATE INDEX of_card ON pays (card, at);";

const POLICY: &str = "
    policy = 'pay'
    event = { table = 'pays', time = 'at' }
    entities.holder = 'card'
    http.path = '/pay'
    otherwise.action = 'PASS'";

const LIST_AND_LEDGER: &str = "
    lists.stolen = 'card'
    penalties.heat = { of = 'holder', lasts = '7d', most = 1000 }
    rule = [{ name = 'listed', when = 'card in lists.stolen', action = 'BLOCK', give = { heat = 1 } }]";

const LIST: &str = "/api/v1/lists/stolen";
const LEDGER: &str = "/api/v1/packs/shop/ledgers/heat";

fn start(partitions: u16, sections: &'static str) -> Server {
    let keys = "compiled_schemas = false";
    let server = Server::with(&Settings { partitions, keys, sections, ..Settings::default() });
    deploy(&server, LIST_AND_LEDGER);
    server
}

fn deploy(server: &Server, declarations: &str) {
    let files = json!({ "schema.sql": SCHEMA, "pay.toml": format!("{POLICY}{declarations}") });
    server.post_ok("/api/v1/packs/shop", &json!({ "files": files, "allow_breaking_changes": true }));
}

fn pay(server: &Server, card: &str) -> Reply {
    server.post("/pay", &json!({ "card": card }))
}

fn entries(batch: usize) -> impl Iterator<Item = String> {
    (0..1500).map(move |number| format!("{batch}-{number}"))
}

fn upload(server: &Server, batch: usize) -> Reply {
    let put = entries(batch).map(|entry| json!({ "entry": entry, "reason": "x".repeat(1000) }));
    server.post(LIST, &json!({ "put": Json::from_iter(put) }))
}

fn delete(server: &Server, path: &str) -> Reply {
    server.request(&Credentials::default(), "DELETE", path, "").unwrap()
}

fn health(server: &Server) -> Json {
    http::get(server.http, "/api/v1/health").unwrap().json()
}

fn used_mib(server: &Server) -> u64 {
    let metrics = http::get(server.http, "/metrics").unwrap().body;
    let value = metrics.lines().find_map(|line| line.strip_prefix("tollgate_memory_used_bytes ")).unwrap();
    value.parse::<u64>().unwrap() >> 20
}

#[test]
fn upload_leaves_memory_for_decisions_and_full_node_accepts_removals() {
    let mut server = start(4, "[limits]\nmemory_bytes = '256MiB'");

    // Uploads can resume when their buffers are freed, so only a lasting shortage ends them.
    let mut batches = 0;
    wait::until_true(|| {
        let reply = upload(&server, batches);
        batches += usize::from(reply.status == 200);
        reply.body.contains("reserved for decisions") && health(&server)["memory_warning"].is_string()
    })
    .expect("the upload is refused");

    assert_eq!(pay(&server, "0-0").json()["action"], "BLOCK");
    assert_eq!(health(&server)["status"], "ok");
    server.post_ok(LIST, &json!({ "put": [{ "entry": "urgent" }] }));

    let insert = "INSERT INTO notes SELECT g, REPEAT('x', 4000) FROM GENERATE_SERIES(1, 8000) AS s(g)";
    assert_eq!(server.http_sql("CREATE TABLE notes (id INT, text VARCHAR(4000 BYTES))").status, 200);
    assert!(server.http_sql(insert).body.contains("reserved for decisions"));

    server.kill();
    server.change_config("256MiB", "128MiB");
    server.restart();
    wait::until_true(|| pay(&server, "1").status == 503).expect("the node is full");

    for batch in 1..batches {
        let removal = server.post_ok(LIST, &json!({ "remove": Json::from_iter(entries(batch)) }));
        assert_eq!(removal["removed"], 1500);
    }

    wait::until_true(|| pay(&server, "0-0").status == 200).expect("decisions resume");
    wait::until_true(|| upload(&server, 1).status == 200).expect("uploads resume");
}

#[test]
fn only_undeclared_lists_and_ledgers_are_deleted() {
    let mut server = start(4, "[snapshot]\ninline_bytes = 0");
    assert_eq!(upload(&server, 0).status, 200);

    // The ledger gets more than one batch of entries, some of them on disk.
    for number in 0..230 {
        assert_eq!(pay(&server, &format!("0-{}", number / 210 * number)).status, 200);
        if number == 220 {
            server.post_ok("/api/v1/admin/snapshot", &json!({}));
        }
    }

    for path in [LIST, LEDGER] {
        let refusal = delete(&server, path);
        assert!(refusal.status == 409 && refusal.body.contains("pack shop declares"), "{}", refusal.body);
    }

    deploy(&server, "");
    server.kill();
    server.change_config("[snapshot]", "[limits]\nmemory_bytes = '8MiB'\n[snapshot]");
    server.restart();
    wait::until_true(|| pay(&server, "1").status == 503).expect("the node is full");

    assert!(run_cli(&server, &["rules", "delete-list", "stolen"]).contains("entries deleted: 1500"));
    assert!(run_cli(&server, &["rules", "ledger", "delete", "shop.heat"]).contains("entries deleted: 230"));
    assert_eq!([LIST, LEDGER].map(|path| delete(&server, path).status), [404, 404]);

    server.kill();
    server.change_config("8MiB", "1GiB");
    server.restart();
    deploy(&server, LIST_AND_LEDGER);
    assert_eq!(pay(&server, "0-0").json()["action"], "PASS");

    let statement = http::get(server.http, &format!("{LEDGER}/0-0")).unwrap().json();
    assert_eq!(statement, json!({ "holder": "0-0", "balance": 0, "entries": [] }));
}

#[test]
fn restart_with_many_partitions_takes_no_more_memory() {
    let mut server = start(64, "[limits]\nmemory_bytes = '512MiB'");
    for number in 0..2 {
        assert_eq!(server.http_sql(&format!("CREATE TABLE t{number} (id INT)")).status, 200);
    }

    let before_mib = used_mib(&server);
    server.kill();
    server.restart();

    let after_mib = used_mib(&server);
    assert!(after_mib < before_mib + 25, "{before_mib} MiB became {after_mib} MiB");
    assert_eq!(pay(&server, "1").status, 200);
}
