//! The `Deadline-Ms` header, tested while all executors are blocked.

use super::Server;
use serde_json::json;

#[test]
fn missed_deadline_returns_fallback_and_still_records_event() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with_payments(directory.path());
    let pay = |id: Option<&str>, amount: i64, deadline: &str| {
        let body = json!({
            "user_id": "u1", "merchant_id": "m1", "payment_method": "card",
            "transaction_id": id, "transaction_amount": amount,
        });
        let headers = [("Deadline-Ms", deadline)];
        server.connect().send("POST", "/api/v1/risk/assess", &headers, body.to_string().as_bytes())
    };

    for wrong in ["0", "-1", "1s", "99999999999999999999"] {
        assert_eq!(pay(Some("t0"), 5, wrong).json()["error"]["parameter"], "Deadline-Ms");
    }

    let paused = server.node().executors().pause();
    let late = pay(Some("t1"), 5, "5");
    let invalid = pay(None, 0, "5");
    let possible_retry = pay(Some("t2"), 0, "5");
    drop(paused);
    assert_eq!((late.status, invalid.status, possible_retry.status), (202, 422, 503));
    let late = late.json();
    assert_eq!(json!([late["risk_score"], late["decision"], late["user_id"]]), json!([-1, "REVIEW", "u1"]));

    assert_eq!(pay(Some("t1"), 6, "60000").status, 409, "the late event was still evaluated");
    let again = pay(Some("t1"), 5, "60000");
    assert_eq!((again.status, &again.json()["risk_score"]), (200, &json!(12)));
    assert_eq!(again.json()["request_id"], late["request_id"]);
}

#[test]
fn event_that_is_valid_only_as_a_retry_gets_neither_a_fallback_nor_a_final_error() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let post = |path: &str, headers: &[(&str, &str)], body: serde_json::Value| {
        server.connect().send("POST", path, headers, body.to_string().as_bytes()).status
    };

    let schema = "CREATE TABLE pays (card INTEGER NOT NULL, id INTEGER NOT NULL, at TIMESTAMP NOT NULL,
            currency VARCHAR(3) NOT NULL, rate BIGINT NOT NULL);
        PARTITION TABLE pays ON COLUMN card;
        CREATE INDEX pays_of_card ON pays (card, at);";
    let rules = r#"policy = 'pays'
        http.path = '/pay'
        entities.holder = 'card'
        otherwise.action = 'APPROVE'
        rule = [{ name = 'limit', when = 'rate > 9', action = 'REJECT' }]
        [event]
        table = 'pays'
        time = 'at'
        id = 'id'
        inputs = { rate = 'int(lookup("rates.csv", currency, "rate"))' }"#;
    let files = json!({ "schema.sql": schema, "pays.toml": rules, "rates.csv": "currency,rate\nEUR,1\n" });
    assert_eq!(post("/api/v1/packs/cards", &[], json!({ "files": files })), 200);

    let unlisted = json!({ "card": 1, "id": 1, "currency": "CHF" });
    let paused = server.node().executors().pause();
    let statuses = [
        post("/pay", &[("Deadline-Ms", "5")], unlisted.clone()),
        post(
            "/pay",
            &[("Deadline-Ms", "5"), ("Idempotency-Key", "k")],
            json!({ "card": 1, "id": 2, "currency": "" }),
        ),
    ];
    drop(paused);

    assert_eq!(statuses, [503, 503]);
    assert_eq!(post("/pay", &[("Deadline-Ms", "60000")], unlisted), 422);
}
