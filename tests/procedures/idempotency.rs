//! Idempotency keys across schema changes, crashes, failovers and restores.

use crate::support::{
    Server, Settings,
    cluster::{Cluster, transfer},
    files, http,
    import::table_status,
    programs, wait,
};
use serde_json::{Value as Json, json};
use std::{
    fs,
    io::{self, Write as _},
};

const CARD: &str = "4111111111111111";
const WALLETS: u32 = 12;

const SCHEMA: &str = "
    CREATE TABLE spends (wallet BIGINT NOT NULL, cents BIGINT NOT NULL);
    PARTITION TABLE spends ON COLUMN wallet;
    CREATE TABLE frozen (wallet BIGINT NOT NULL PRIMARY KEY)";
const BY_WALLET: &str = "PARTITION ON TABLE spends COLUMN wallet";

fn sql(server: &Server, text: &str) -> Json {
    let reply = server.http_sql(text);
    assert_eq!(reply.status, 200, "{text}: {}", reply.body);
    reply.json()
}

fn replace_procedure(server: &Server, name: &str, partitioning: &str) {
    let ddl = format!(
        "CREATE OR REPLACE PROCEDURE {name}(p_wallet bigint, p_cents bigint) {partitioning} LANGUAGE plpgsql AS $$
         BEGIN
             IF EXISTS (SELECT 1 FROM frozen WHERE wallet = p_wallet) THEN
                 RAISE 'wallet % is frozen', p_wallet USING ERRCODE = 'W0001';
             END IF;
             INSERT INTO spends VALUES (p_wallet, p_cents);
         END $$"
    );
    sql(server, &ddl);
}

/// Spends from the first wallets, each always with the same key. Returns the statuses and the bodies.
fn spend_from(server: &Server, wallets: u32) -> Vec<(u16, String)> {
    let spend = |wallet| {
        let headers = format!("Content-Type: application/json\r\nIdempotency-Key: {CARD}-{wallet}");
        let body = json!({ "parameters": [wallet, 100 + wallet] }).to_string();
        let post = || http::post_with(server.http, "/api/v1/procedures/spend", &headers, &body).unwrap();
        let reply = wait::until_matches(post, |reply| reply.status < 500).unwrap();
        (reply.status, reply.body)
    };

    (0..wallets).map(spend).collect()
}

/// Spends while two wallets are frozen, and then unfreezes them. Returns the responses.
fn spend_with_declines(server: &Server) -> Vec<(u16, String)> {
    sql(server, SCHEMA);
    replace_procedure(server, "spend", BY_WALLET);
    sql(server, "INSERT INTO frozen VALUES (0), (1)");

    let responses = spend_from(server, WALLETS);
    assert!(
        responses[..2].iter().all(|(status, body)| *status == 409 && body.contains("W0001")),
        "{responses:?}"
    );
    sql(server, "DELETE FROM frozen");
    responses
}

fn assert_retries_change_nothing(server: &Server, responses: &[(u16, String)], step: &str) {
    assert_eq!(spend_from(server, WALLETS), responses, "{step}");
    assert_eq!(server.volt_sql("SELECT COUNT(*) FROM spends"), Some(i64::from(WALLETS - 2).into()), "{step}");
}

#[test]
fn keys_survive_changes_of_partitioning() {
    let server = Server::with(&Settings { sections: "[sessions]\nrows = 1", ..Settings::default() });
    let responses = spend_with_declines(&server);

    replace_procedure(&server, "spend", "");
    assert_retries_change_nothing(&server, &responses, "without PARTITION ON");

    sql(&server, "DROP PROCEDURE spend");
    sql(&server, "CREATE TABLE amounts (cents BIGINT NOT NULL); PARTITION TABLE amounts ON COLUMN cents");
    replace_procedure(&server, "SPEND", "PARTITION ON TABLE amounts COLUMN cents PARAMETER 1");
    assert_retries_change_nothing(&server, &responses, "with another name and parameter");
}

#[test]
fn retry_does_not_run_again_after_a_parameter_changes_its_type_or_position() {
    let server = Server::start();
    let replace = |parameters: &str| {
        let body = "BEGIN INSERT INTO spends VALUES (p_wallet, p_cents); END";
        sql(
            &server,
            &format!("CREATE OR REPLACE PROCEDURE spend({parameters}) LANGUAGE plpgsql AS $$ {body} $$"),
        );
    };
    let spend = || {
        let headers = "Content-Type: application/json\r\nIdempotency-Key: once";
        let body = json!({ "parameters": { "p_wallet": 1, "p_cents": 5 } }).to_string();
        http::post_with(server.http, "/api/v1/procedures/spend", headers, &body).unwrap().status
    };

    sql(&server, SCHEMA);
    replace("p_wallet bigint, p_cents bigint");
    assert_eq!(spend(), 200);

    for parameters in ["p_cents bigint, p_wallet bigint", "p_wallet bigint, p_cents numeric"] {
        replace(parameters);
        assert!([200, 422].contains(&spend()), "{parameters}");
        assert_eq!(server.volt_sql("SELECT COUNT(*) FROM spends"), Some(1_i64.into()), "{parameters}");
    }
}

#[test]
fn retry_is_recognized_after_a_deployment_adds_a_field_or_renames_the_policy() {
    const POLICY: &str = "policy = 'pay'
        event = { table = 'pays', time = 'at' }
        entities = { payer = 'who' }
        http = { path = '/pay' }
        otherwise = { action = 'APPROVE' }
        rule = [{ name = 'again', when = 'payer.pays.size() > 0', action = 'REJECT' }]";

    let server = Server::start();
    let deploy = |name: &str, columns: &str| {
        let schema = format!(
            "CREATE TABLE pays (who BIGINT NOT NULL, at TIMESTAMP NOT NULL, cents BIGINT{columns});
             PARTITION TABLE pays ON COLUMN who;
             CREATE INDEX pays_by_payer ON pays (who, at);"
        );
        let files = json!({ "schema.sql": schema, "pay.toml": POLICY.replace("'pay'", name) });
        server.post_ok("/api/v1/packs/shop", &json!({ "files": files, "allow_breaking_changes": true }));
    };
    let pay = |body: Json| {
        let headers = "Content-Type: application/json\r\nIdempotency-Key: once";
        let reply = http::post_with(server.http, "/pay", headers, &body.to_string()).unwrap();
        (reply.status, reply.json()["action"].take())
    };

    deploy("'pay'", "");
    assert_eq!(pay(json!({ "who": 1, "cents": 5 })), (200, json!("APPROVE")));

    for name in ["'pay'", "'renamed'"] {
        deploy(name, ", note VARCHAR(9), tip BIGINT DEFAULT 0");
        assert_eq!(pay(json!({ "who": 1, "cents": 5 })), (200, json!("APPROVE")), "{name}");
        assert_eq!(pay(json!({ "who": 1, "cents": 5, "note": "x" })).0, 422, "{name}");
        assert_eq!(pay(json!({ "who": 1 })).0, 422, "{name}");
    }
}

#[test]
fn keys_on_disk_survive_a_kill_a_new_token_key_and_a_restore() {
    const NO_KEY: &str = "# no key";
    const KEY: &str = "token_key_command = 'printf %040d 1'";

    for (keys, table) in [(NO_KEY, "TOLLGATE_REPLIES"), (KEY, "TOLLGATE_PROTECTED_REPLIES")] {
        let settings = Settings { keys, sections: "[snapshot]\ninline_bytes = 0\n", ..Settings::default() };
        let mut server = Server::with(&settings);
        let responses = spend_with_declines(&server);

        let is_on_disk = || {
            server.post_ok("/api/v1/admin/snapshot", "{}");
            table_status(&server, table, "disk_rows") == Some(WALLETS.into())
        };
        wait::until_true(is_on_disk).expect("the replies move to disk");

        server.kill();
        assert!(!files::contents(&server.data_directory()).contains(CARD));
        server.change_config(keys, KEY);
        server.restart();
        assert_retries_change_nothing(&server, &responses, "after a kill");

        programs::run(&mut server.command(&["backup", "copy", "--url", &format!("http://{}", server.http)]));
        let mut restored = Server::prepare(&Settings { partitions: 7, keys: KEY, ..settings });
        let mut restore = server.command(&["restore", "copy", "--partitions", "7", "--data-dir"]);
        programs::run(restore.arg(restored.data_directory()));
        restored.restart();
        assert_retries_change_nothing(&restored, &responses, "after a restore");
    }
}

#[test]
fn replies_and_declines_survive_a_failover() {
    let mut cluster = Cluster::start(&Settings::default());
    let follower = (cluster.leader() + 1) % 3;
    let responses = spend_with_declines(&cluster.nodes[follower]);

    cluster.fail_over();
    assert_retries_change_nothing(&cluster.nodes[follower], &responses, "after a failover");
    assert!(!files::contents(&cluster.nodes[follower].data_directory()).contains(CARD));
}

#[test]
fn ledger_entry_is_given_once_and_does_not_store_its_key() {
    let pack = concat!(env!("CARGO_MANIFEST_DIR"), "/procedures/packs/wallet");
    let server = Server::with(&Settings { packs: vec![pack.into()], ..Settings::default() });
    let give = |holder: &str| {
        let headers = format!("Content-Type: application/json\r\nIdempotency-Key: {CARD}");
        let path = format!("/api/v1/packs/wallet/ledgers/heat/{holder}/give");
        http::post_with(server.http, &path, &headers, r#"{"points": 5}"#).unwrap().json()["balance"].take()
    };

    assert_eq!(["ann", "ann", "bob"].map(give), [5, 5, 5]);
    wait::until_true(|| table_status(&server, "TOLLGATE_REPLIES", "rows") == Some(2)).expect("two keys");
    assert!(!files::contents(&server.data_directory()).contains(CARD));
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn keys_survive_a_rolling_upgrade() {
    let Some(old) = std::env::var_os("PREVIOUS_TOLLGATE") else {
        // Write directly, to bypass output capture.
        let message = "SKIPPED: the rolling upgrade requires an older server in PREVIOUS_TOLLGATE\n";
        io::stderr().write_all(message.as_bytes()).unwrap();
        return;
    };

    let mut cluster =
        Cluster::start(&Settings { program: fs::canonicalize(old).unwrap(), ..Settings::default() });
    sql(&cluster.nodes[0], SCHEMA);
    replace_procedure(&cluster.nodes[0], "spend", BY_WALLET);

    let upgrade = |cluster: &mut Cluster, index: usize| {
        assert!(cluster.nodes[index].stop().success());
        cluster.nodes[index].program = Settings::default().program;
        cluster.nodes[index].restart();
    };
    let mut wallets = 0;
    let mut spend_with_leader = |cluster: &mut Cluster, index: usize| {
        let leader = cluster.leader();
        if leader != index {
            transfer(&cluster.nodes[leader], &index.to_string());
        }

        // All but the last four calls are retries.
        wallets += 4;
        spend_from(&cluster.nodes[index], wallets);
        let spends = cluster.nodes[index].volt_sql("SELECT COUNT(*) FROM spends");
        assert_eq!(spends, Some(i64::from(wallets).into()));
    };

    upgrade(&mut cluster, 1);
    for leader in [0, 1, 0] {
        spend_with_leader(&mut cluster, leader);
    }

    upgrade(&mut cluster, 2);
    spend_with_leader(&mut cluster, 2);
    upgrade(&mut cluster, 0);
    let is_converted = || table_status(&cluster.nodes[2], "TOLLGATE_SESSIONS", "rows") == Some(0);
    wait::until_true(is_converted).expect("the leader converts the keys");

    replace_procedure(&cluster.nodes[2], "spend", "");
    spend_with_leader(&mut cluster, 0);
}
