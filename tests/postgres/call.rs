//! The CALL statement, and procedures that call a policy.

use crate::support::{
    Server, Settings,
    postgres::{assert_like, start},
    postgres_client::PostgresClient,
    programs,
};
use std::{fs, path::Path};

const PACK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/plpgsql/p2p");

fn procedure(head: &str, body: &str) -> String {
    format!("CREATE OR REPLACE PROCEDURE {head} LANGUAGE plpgsql AS $$ {body} $$")
}

/// Starts a server with the transfer example and eight accounts of $1,000.
fn start_p2p() -> (Server, PostgresClient) {
    let server = Server::with(&Settings { packs: vec![PACK.into()], ..Settings::default() });
    let mut client = PostgresClient::connect(server.postgres);
    assert_eq!(client.query(include_str!("../../examples/plpgsql/transfer.sql")), "C CREATE PROCEDURE; Z I");
    client.query("INSERT INTO p2p_accounts SELECT id, 100000 FROM generate_series(1, 8) id");
    (server, client)
}

#[test]
fn transfer_commits_the_decision_and_the_money_together() {
    let (mut server, mut client) = start_p2p();
    for (arguments, expected) in [
        ("1, 2, 30000", "T; D APPROVE|[]|70000; C CALL"),
        ("1, 99, 20000", "E P0001: account 99 does not exist"),
        // The decision that was rolled back does not count toward the limit.
        ("1, cents => 20000, payee => 3", "T; D APPROVE|[]|50000; C CALL"),
        ("1, 4, 1", "T; D REJECT|[\"Transfers exceed $500 in 24 hours\"]|50000; C CALL"),
        ("4, 1, 100001", "E P0001: insufficient funds"),
        ("4, 1, NULL", "E P0001: a transfer needs…"),
    ] {
        assert_like(&client.query(&format!("CALL transfer({arguments})")), &format!("{expected}; Z I"));
    }

    assert_like(&client.query("DROP PACK p2p"), "E …transfer…p2p.risk…");
    server.kill();
    server.restart();

    let mut client = PostgresClient::connect(server.postgres);
    let balances = client.query("SELECT balance FROM p2p_accounts ORDER BY account_id LIMIT 4");
    assert_like(&balances, "T; D 50000; D 130000; D 120000; D 100000; C …");

    let decisions = client.query("SELECT action, count(*) FROM tollgate.decisions GROUP BY 1 ORDER BY 1");
    assert_like(&decisions, "T; D APPROVE|2; D REJECT|1; C …");
    assert_like(&client.query("CALL transfer(1, 2, 1)"), "T; D REJECT…");
}

#[test]
fn concurrent_transfers_respect_the_limit_and_preserve_the_total() {
    let (server, mut client) = start_p2p();
    std::thread::scope(|scope| {
        for offset in 0..4 {
            let mut client = PostgresClient::connect(server.postgres);
            scope.spawn(move || {
                for payer in (1..=8).cycle().take(40) {
                    let call = format!("CALL transfer({payer}, {}, 5000)", (payer + offset) % 8 + 1);
                    assert_like(&client.query(&call), "T; D …; C CALL; Z I");
                }
            });
        }
    });

    let totals = "SELECT count(*), sum(cents) FILTER (WHERE action = 'APPROVE'),
        (SELECT sum(balance) FROM p2p_accounts) FROM p2p_transfers";
    assert_like(&client.query(totals), "T; D 160|400000|800000; C …");
}

#[test]
fn policy_calls_tokenize_see_earlier_calls_and_follow_deployments() {
    let shell = "echo 0123456789abcdef0123456789abcdef > key";
    let server = Server::with(&Settings { shell, keys: "token_key_file = 'key'", ..Settings::default() });
    let directory = tempfile::tempdir().unwrap();
    let pack: &Path = &directory.path().join("shop");
    fs::create_dir(pack).unwrap();

    let schema =
        "CREATE TABLE pays (card VARCHAR(36 BYTES) NOT NULL, device BIGINT NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE pays ON COLUMN card;
        CREATE INDEX by_card ON pays (card, at); CREATE INDEX by_device ON pays (device, at);";
    fs::write(pack.join("schema.sql"), schema).unwrap();

    let deploy = |limit: u32| {
        let policy = format!(
            "policy = 'pay'\nprocedure = 'Pay'\nentities = {{ holder = 'card', phone = 'device' }}
            event = {{ table = 'pays', time = 'at', tokens = ['card'] }}\notherwise.action = 'APPROVE'
            [[rule]]\nname = 'shared'\naction = 'REJECT'\nreason = 'Shared device'
            when = 'phone.pays.within(\"1h\").size() >= {limit}'"
        );

        fs::write(pack.join("pay.toml"), policy).unwrap();
        programs::run(
            server.command(&["rules", "deploy", "--url", &format!("http://{}", server.http)]).arg(pack),
        );
    };

    deploy(6);
    let mut client = PostgresClient::connect(server.postgres);
    let tokens = server.post_ok("/api/v1/tokens", r#"{"numbers": ["1"]}"#);
    let suffix = &tokens["tokens"][0].as_str().unwrap()[5..];
    let body = &format!(
        "DECLARE result text; BEGIN FOR i IN 1..8 LOOP
        SELECT action INTO result FROM pay(('tok_' || i || '{suffix}')::token, phone);
        actions := concat(actions, left(result, 1));
        END LOOP; END"
    );
    assert_like(&client.query(&procedure("burst(phone bigint, OUT actions text)", body)), "C CREATE…");
    assert_eq!(client.query("CALL burst(1, NULL)"), "T; D AAAAAARR; C CALL; Z I");

    deploy(2);
    assert_eq!(client.query("CALL burst(2, NULL)"), "T; D AARRRRRR; C CALL; Z I");
    assert_like(&client.query("CALL burst(NULL, NULL)"), "E …policy shop.pay: …device…must not be NULL…");

    let stored = "SELECT count(DISTINCT card), count(*) FILTER (WHERE card NOT LIKE 'tok_%') FROM pays";
    assert_like(&client.query(stored), "T; D 8|0; C …");
    assert_like(&client.query(&procedure("typo()", "BEGIN PERFORM shop.pai(); END")), "E …shop.pay…");
}

#[test]
fn call_returns_notices_and_result_sets() {
    let (_server, mut client) = start();
    let body = "BEGIN RAISE NOTICE 'got %', price; RETURN QUERY SELECT 'first';
        FOR i IN 1..times LOOP RETURN QUERY SELECT price * i; END LOOP; PERFORM 1 / times; END";
    client.query(&procedure("report(price numeric, times int DEFAULT 2)", body));

    let all = "N 00000: got 1.50; T; D first; C CALL; T; D 1.50; C CALL; T; D 3.00; C CALL; Z I";
    assert_eq!(client.query("CALL report(1.50)"), all);
    assert_eq!(client.query("CALL report(1, 0)"), "N 00000: got 1; E 22012: division by zero; Z I");

    client.pipeline(&["CALL public.report(1.50)"]);
    assert_like(
        &client.sync(),
        "1; 2; N 00000: got 1.50; N 01000: …cannot return 1 of…; D 1.50; D 3.00; C CALL; Z I",
    );

    for (call, expected) in [
        ("report()", "42883: procedure report(price, times): price is missing"),
        ("report(1, 2, 3)", "42883: …too many arguments"),
        ("report(1, price => 2)", "42883: …price is given twice"),
        ("report(prize => 2)", "42883: …unknown parameter prize…price…"),
        ("report(1, 2.5)", "42…argument times: …"),
        ("report((SELECT 1))", "0A000…subquery…"),
        ("report(1); DELETE FROM accounts", "0A000…"),
        ("raport(1)", "42883: …report…"),
    ] {
        assert_like(&client.query(&format!("CALL {call}")), &format!("E {expected}; Z I"));
    }
}

#[test]
fn only_read_only_procedures_run_in_blocks_and_read_only_sessions() {
    let (_server, mut client) = start_p2p();
    let read = "CALL p2p_accounts.select(1)";
    let write = "CALL p2p_accounts.delete(1)";
    let row = "D 1|100000; C CALL";
    assert_eq!(client.query(&format!("BEGIN; {read}")), format!("C BEGIN; T; {row}; Z T"));
    assert_like(&client.query(write), "E 25006…autocommit…; Z E");
    assert_like(&client.query(read), "E 25P02…");

    for (start, reason) in [
        ("BEGIN", "autocommit"),
        ("BEGIN READ ONLY", "read-only"),
        ("SET default_transaction_read_only = on", "default_transaction_read_only"),
    ] {
        client.query(&format!("ROLLBACK; {start}"));
        assert_like(&client.query(read), &format!("T; {row}; Z …"));
        client.pipeline(&[read, read, write]);
        assert_like(&client.sync(), &format!("1; 2; {row}; 1; 2; {row}; 1; 2; E 25006…{reason}…"));
    }

    client.query("RESET ALL");
    client.pipeline(&["BEGIN", write, "COMMIT"]);
    assert_like(&client.sync(), "…D 1; C CALL; 1; 2; C COMMIT; Z I");
    assert_eq!(client.query(&format!("BEGIN; {write}; COMMIT")), "C BEGIN; T; D 0; C CALL; C COMMIT; Z I");
}

#[test]
fn call_runs_every_kind_of_procedure() {
    let (_server, mut client) = start_p2p();
    client.query("CREATE PROCEDURE IsRich AS SELECT balance > 5 FROM p2p_accounts WHERE account_id = ?");
    for (call, row) in [
        ("IsRich(1)", "t"),
        ("p2p_accounts.select(1)", "1|100000"),
        ("p2p_accounts.delete(99)", "0"),
        ("RechargeCard(1, 5, 1)", "…"),
        ("CheckPeerTransfer(1, 2, 3)", "…APPROVE…"),
    ] {
        assert_like(&client.query(&format!("CALL {call}")), &format!("T; D {row}; C CALL; Z I"));
        client.pipeline(&[&format!("CALL {call}")]);
        assert_like(&client.sync(), &format!("1; 2; D {row}; C CALL; Z I"));
    }
}

#[test]
fn repeated_event_does_not_repeat_the_effects_of_a_procedure() {
    let directory = tempfile::tempdir().unwrap();
    let pack = directory.path().join("shop");
    fs::create_dir(&pack).unwrap();

    let schema = "CREATE TABLE pays (card BIGINT NOT NULL, id VARCHAR(9) NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE pays ON COLUMN card; CREATE INDEX by_card ON pays (card, at);
        CREATE TABLE payouts (card BIGINT);";
    let policy = "policy = 'pay'\nprocedure = 'Pay'\nentities = { holder = 'card' }
        event = { table = 'pays', time = 'at', id = 'id' }\notherwise.action = 'APPROVE'
        [[rule]]\nname = 'many'\naction = 'REJECT'\nreason = 'Many payments'
        when = 'holder.pays.within(\"1h\").size() >= 5'";
    fs::write(pack.join("schema.sql"), schema).unwrap();
    fs::write(pack.join("pay.toml"), policy).unwrap();

    let server = Server::with(&Settings { packs: vec![pack], ..Settings::default() });
    let mut client = PostgresClient::connect(server.postgres);
    let pay = "INSERT INTO payouts VALUES (1); SELECT action INTO result FROM shop.pay(1, event);";
    let handler = "EXCEPTION WHEN unique_violation THEN result := 'RETRY';";
    client.query(&procedure("plain(event text, OUT result text)", &format!("BEGIN {pay} END")));
    client.query(&procedure("handled(event text, OUT result text)", &format!("BEGIN {pay} {handler} END")));

    for (call, expected) in [
        ("plain('a')", "T; D APPROVE; C CALL"),
        ("plain('a')", "E 23505: policy shop.pay has already decided…"),
        ("handled('a')", "T; D RETRY; C CALL"),
        ("handled('b')", "T; D APPROVE; C CALL"),
        // A client that calls the policy directly still gets the original response.
        ("Pay(1, 'a')", "T; D …APPROVE…; C CALL"),
    ] {
        assert_like(&client.query(&format!("CALL {call}")), &format!("{expected}; Z I"));
    }

    assert_like(&client.query("SELECT count(*) FROM payouts"), "T; D 2; C …");
}

#[test]
fn prepared_call_follows_its_values_procedure_and_session() {
    let (_server, mut client) = start();
    let define = |client: &mut PostgresClient, parameters: &str| {
        let body = "BEGIN result := concat_ws(' ', a, b, extract(epoch FROM at)::bigint, id); END";
        let head = format!("echo({parameters}, at timestamptz, id uuid, OUT result text)");
        client.query("DROP PROCEDURE IF EXISTS echo");
        assert_like(&client.query(&procedure(&head, body)), "C CREATE…");
    };

    define(&mut client, "a smallint, b text");
    client.send("P", "s\0CALL echo(a => $1::bigint, b => $2, at => '1970-01-02 00:00', id => $3)\0\0\0");
    assert_eq!(client.sync(), "1; Z I");

    let id = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    for (values, expected) in [
        ([Some("1"), Some("x"), None], "D 1 x 86400; C CALL".to_string()),
        ([Some("2"), None, Some(&id.to_uppercase()[..])], format!("D 2 86400 {id}; C CALL")),
        ([Some("70000"), None, None], "E 22003: …".to_string()),
        ([None, Some("y"), None], "D y 86400; C CALL".to_string()),
    ] {
        assert_like(&client.run_prepared(&values), &format!("2; {expected}; Z I"));
    }

    let values = [Some("3"), Some("z"), None];
    define(&mut client, "b text, a bigint");
    assert_eq!(client.run_prepared(&values), "2; D 3 z 86400; C CALL; Z I");

    client.query("SET TIME ZONE 'Asia/Tokyo'");
    assert_eq!(client.run_prepared(&values), "2; D 3 z 54000; C CALL; Z I");

    client.query("DROP PROCEDURE echo");
    assert_like(&client.run_prepared(&values), "2; E 42883: …; Z I");
}

#[test]
fn prepared_call_survives_added_result_columns_and_fails_before_other_changes() {
    let (_server, mut client) = start_p2p();
    let define = |client: &mut PostgresClient, columns: &str| {
        let body = format!(
            "BEGIN UPDATE p2p_accounts SET balance = balance - 1 WHERE account_id = id;
            RETURN QUERY SELECT {columns} FROM p2p_accounts WHERE account_id = id; END"
        );
        assert_like(&client.query(&procedure("debit(id bigint)", &body)), "C CREATE…");
    };

    define(&mut client, "account_id, balance");
    client.send("P", "s\0CALL debit($1)\0\0\0");
    assert_eq!(client.sync(), "1; Z I");

    for (columns, expected) in [
        ("account_id, balance, 'x' AS note", "D 1|99999; C CALL"),
        ("'x' AS note, balance, account_id", "D 1|99998; C CALL"),
        ("account_id, balance AS cents", "E 0A000: the result columns have changed…"),
        ("account_id, balance::text", "E 0A000: the result columns have changed…"),
        ("account_id, balance", "D 1|99997; C CALL"),
    ] {
        define(&mut client, columns);
        assert_like(&client.run_prepared(&[Some("1")]), &format!("2; {expected}; Z I"));
    }
}
