//! With default settings, a query sees all of a transaction or none of it, and every acknowledged one.

use crate::support::{Server, postgres_client::PostgresClient};
use serde_json::json;
use std::thread;

const SCHEMA: &str = "
    CREATE TABLE accounts (id BIGINT PRIMARY KEY, cents BIGINT NOT NULL);
    PARTITION TABLE accounts ON COLUMN id;
    CREATE PROCEDURE move_money PARTITION ON TABLE accounts COLUMN id AS BEGIN
        UPDATE accounts SET cents = cents - 7 WHERE id = $1;
        UPDATE accounts SET cents = cents + 7 WHERE id = $2;
    END";

const TOTAL: &str = "SELECT SUM(cents) FROM accounts";

fn start() -> Server {
    let server = Server::start();
    server.volt_sql(SCHEMA);
    server.volt_sql("INSERT INTO accounts SELECT n, 1000 FROM generate_series(1, 2000) n");
    server
}

fn move_money(server: &Server, payer: i64, payee: i64) {
    server.post_ok("/api/v1/procedures/move_money", &json!({ "parameters": [payer, payee] }));
}

fn query_by_mcp(server: &Server, sql: &str) -> String {
    let params = json!({ "name": "query", "arguments": { "sql": sql } });
    let request = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
    server.post_ok("/mcp", &request)["result"]["content"][0]["text"].to_string()
}

#[test]
fn queries_never_see_half_a_transfer() {
    let server = start();
    let read = || {
        let mut client = PostgresClient::connect(server.postgres);
        client.prepare(TOTAL);
        for _ in 0..10 {
            for response in [
                client.query(TOTAL),
                client.run_prepared(&[]),
                client.query(&format!("COPY ({TOTAL}) TO STDOUT")),
                client.query(&format!("BEGIN READ ONLY; DECLARE c CURSOR FOR {TOTAL}; FETCH c; COMMIT")),
                query_by_mcp(&server, TOTAL),
            ] {
                assert!(response.contains("2000000"), "{response}");
            }
        }
    };

    thread::scope(|scope| {
        let reader = scope.spawn(read);
        for number in (0..).take_while(|_| !reader.is_finished()) {
            move_money(&server, 1 + number % 2000, 1 + number * 7 % 1999);
        }
    });
}

#[test]
fn scans_see_the_latest_call() {
    let server = start();
    let mut client = PostgresClient::connect(server.postgres);
    assert!(client.query("SHOW tollgate.may_be_stale").contains("D off"));

    // A query that cannot scan one partition at a time would share an earlier snapshot if it were stale.
    let richest = "SELECT MAX(cents) FROM accounts WHERE cents >= (SELECT AVG(cents) FROM accounts)";
    for cents in ["1007", "1014", "1021"] {
        move_money(&server, 1, 2);
        for response in [client.query(richest), query_by_mcp(&server, richest)] {
            assert!(response.contains(cents), "{response}");
        }
    }
}
