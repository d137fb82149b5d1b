//! Runs the example servers that have custom stored procedures.

use crate::support::{Server, Settings, http, line, stream};
use serde_json::json;
use tollgate_client::Connection;
use tollgate_schema::value::Value;

#[test]
fn own_procedure() {
    let mut server = Server::with(&Settings::example("own_procedure"));
    let text = |text: &str| Value::Varchar(text.to_string());
    let redeem = |connection: &mut Connection, code: &str, amount: &str| {
        let response = connection.call("Redeem", &[text(code), text(amount)]).unwrap();
        if response.is_success() {
            response.into_first_table().rows[0][0].to_string()
        } else {
            response.status_text.split_whitespace().collect::<Vec<_>>().join(" ")
        }
    };

    let mut connection = server.connect();
    line::succeed(&mut connection, "VOUCHERS.insert", &[text("LATTE-7"), Value::Integer(5)]);
    assert_eq!(redeem(&mut connection, "LATTE-7", "3.5"), "1.500000000000");
    assert!(redeem(&mut connection, "LATTE-7", "2").ends_with("voucher LATTE-7 has 1.50"));
    assert!(redeem(&mut connection, "MOCHA-1", "1").ends_with("unknown voucher MOCHA-1"));
    assert!(redeem(&mut connection, "LATTE-7", "0").ends_with("the amount must be positive, not 0.00"));

    let body = json!({"parameters": {"code": "LATTE-7", "amount": 1.5}}).to_string();
    let reply = server.post("/api/v1/procedures/Redeem", &body);
    assert_eq!(reply.status, 200, "{}", reply.body);
    assert_eq!(reply.json()["results"][0]["rows"], json!([["0.000000000000"]]));

    server.kill();
    server.restart();
    let mut connection = server.connect();
    let left = line::succeed(&mut connection, "VOUCHERS.select", &[text("LATTE-7")]);
    assert_eq!(left, Some(text("LATTE-7")));
    assert!(redeem(&mut connection, "LATTE-7", "1").ends_with("voucher LATTE-7 has 0.00"));

    let redeemed: Vec<_> =
        stream::rows(&server, "redemptions").iter().map(|row| row["AMOUNT"].clone()).collect();
    assert_eq!(redeemed, [json!("3.500000000000"), json!("1.500000000000")]);
}

#[test]
fn transfer_has_everything_that_a_policy_has() {
    let server = Server::with(&Settings::example("transfer"));
    let post = |path: &str, body| {
        let reply = server.post(&format!("/api/v1/{path}"), &body);
        assert_eq!(reply.status, 200, "{path}: {}", reply.body);
        reply.json()
    };
    let get = |path: &str| http::get(server.http, &format!("/api/v1/{path}")).unwrap().json();
    let transfer = |id: &str, cents: i64| {
        post("procedures/Transfer", json!({ "parameters": [id, 1, 2, cents] }))["results"][0]["rows"][0]
            .take()
    };

    post("sql", json!({ "sql": "INSERT INTO accounts VALUES (1, 100000), (2, 0)" }));
    assert_eq!(transfer("t1", 30_000), json!(["APPROVE", "", 70_000]));
    assert_eq!(transfer("t2", 30_000), json!(["REJECT", "Transfers exceed $500 in 24 hours", 70_000]));
    assert_eq!(transfer("t3", 80_000), json!(["REFUSE", "Insufficient funds", 70_000]));

    let retry = server.post("/api/v1/procedures/Transfer", &json!({ "parameters": ["t1", 1, 2, 30_000] }));
    assert!(retry.status == 409 && retry.body.contains("has already decided"), "{}", retry.body);

    assert_eq!(get("decisions/t2")["sentence"], "REJECT: Transfers exceed $500 in 24 hours.");
    assert_eq!(get("decisions/t3")["sentence"], "REFUSE: Insufficient funds.");
    assert_eq!(get("decisions?rule=daily_limit")["decisions"][0]["event"], "t2");
    assert_eq!(get("decisions/summary")["decisions_total"], 3);
    assert_eq!(
        post("packs/risk/policies/limits/labels", json!({ "labels": [["t1", "fraud"]] }))["labelled"],
        1
    );

    let rules = include_str!("../../examples/transfer/limits.toml");
    let stricter = json!({ "files": { "limits.toml": rules.replace("50000", "35000") } });
    post("packs/risk/shadow", stricter);
    assert_eq!(transfer("t4", 10_000), json!(["APPROVE", "", 60_000]));
    assert_eq!(get("decisions/t4")["shadow"]["action"], "REJECT");

    let renamed = json!({ "files": { "limits.toml": rules.replace("\"limits\"", "\"other\"") } });
    let reply = server.post("/api/v1/packs/risk", &renamed);
    assert!(reply.body.contains("procedure Transfer calls policy risk.limits"), "{}", reply.body);
}
