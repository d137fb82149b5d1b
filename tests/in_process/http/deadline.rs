//! The `Deadline-Ms` header, tested while all executors are blocked.

use super::Server;
use serde_json::json;

#[test]
fn missed_deadline_returns_fallback_and_still_records_event() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with_payments(directory.path());
    let pay = |id: &str, amount: i64, deadline: &str| {
        let body = json!({
            "user_id": "u1", "merchant_id": "m1", "payment_method": "card",
            "transaction_id": id, "transaction_amount": amount,
        });
        let headers = [("Deadline-Ms", deadline)];
        server.connect().send("POST", "/api/v1/risk/assess", &headers, body.to_string().as_bytes())
    };

    for wrong in ["0", "-1", "1s", "99999999999999999999"] {
        assert_eq!(pay("t0", 5, wrong).json()["error"]["parameter"], "Deadline-Ms");
    }

    let paused = server.node().executors().pause();
    let late = pay("t1", 5, "5");
    let invalid = pay("t2", 0, "5");
    drop(paused);
    assert_eq!((late.status, invalid.status), (202, 422));
    let late = late.json();
    assert_eq!(json!([late["risk_score"], late["decision"], late["user_id"]]), json!([-1, "REVIEW", "u1"]));

    assert_eq!(pay("t1", 6, "60000").status, 409, "the late event was still evaluated");
    let again = pay("t1", 5, "60000");
    assert_eq!((again.status, &again.json()["risk_score"]), (200, &json!(12)));
    assert_eq!(again.json()["request_id"], late["request_id"]);
}
