//! Batches of events for a policy endpoint, in JSON Lines format.

use super::{Response, Server};
use serde_json::{Value as Json, json};
use tollgate_config::limits::HTTP_BATCH_EVENTS_MAX;

const PATH: &str = "/api/v1/risk/assess";
const BATCH: (&str, &str) = ("Content-Type", "application/x-ndjson");

fn payment(user: &str, id: &str, amount: i64) -> String {
    json!({
        "user_id": user, "merchant_id": "m1", "payment_method": "card",
        "transaction_id": id, "transaction_amount": amount,
    })
    .to_string()
}

fn send(server: &Server, path: &str, lines: &[String]) -> Vec<Json> {
    let response = server.connect().send("POST", path, &[BATCH], lines.join("\r\n").as_bytes());
    assert_eq!((response.status, response.header("content-type")), (200, Some(BATCH.1)), "{}", response.body);
    response.body.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn stored_payments(server: &Server) -> String {
    let response = server.post("/api/v1/sql", r#"{"sql": "SELECT 'n=' || COUNT(*) FROM risk_assessments"}"#);
    response.body.split("n=").nth(1).expect(&response.body).split('"').next().unwrap().to_string()
}

#[test]
fn batch_gets_the_same_decisions_as_single_requests() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [batched, single] = directories.each_ref().map(|directory| Server::with_payments(directory.path()));

    // The velocity rules make each decision depend on the user's earlier lines.
    let event = |number: i64| payment(&format!("u{}", number % 7), &format!("t{number}"), 1 + number * 97);
    let events: Vec<_> = (0..150).map(event).collect();
    let results = send(&batched, PATH, &events);
    assert_eq!(results.len(), events.len());

    for ((result, event), line) in results.iter().zip(&events).zip(1..) {
        let expected = single.post(PATH, event).json();
        assert_eq!((&result["line"], &result["status"]), (&json!(line), &json!(200)));
        for field in ["user_id", "risk_score", "decision", "reasons"] {
            assert_eq!(result["response"][field], expected[field], "line {line}");
        }
    }
}

#[test]
fn invalid_lines_fail_alone_and_retries_change_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with_payments(directory.path());
    let lines = [
        format!("\u{feff}{}", payment("u1", "a", 5)),
        "{".to_string(),
        " ".to_string(),
        payment("u1", "b", 0),
        payment("u1", "a", 6),
        payment("u1", "a", 5),
        payment("u2", "c", 5),
    ];

    for _ in 0..2 {
        let results = send(&server, PATH, &lines);
        let statuses: Vec<_> = results.iter().map(|result| [&result["line"], &result["status"]]).collect();
        assert_eq!(json!(statuses), json!([[1, 200], [2, 400], [4, 422], [5, 409], [6, 200], [7, 200]]));
        assert_eq!(results[2]["error"]["parameter"], "transaction_amount");
        assert_eq!(results[0]["response"]["request_id"], results[4]["response"]["request_id"]);
        assert_eq!(stored_payments(&server), "2");
    }

    let dry_run = send(&server, &format!("{PATH}?dry_run=true"), &[payment("u3", "d", 5)]);
    assert!(dry_run[0]["response"].get("features").is_some(), "{dry_run:?}");
    assert_eq!(send(&server, PATH, &[]), [Json::Null; 0]);
    assert_eq!(stored_payments(&server), "2");
}

#[test]
fn unsupported_batch_is_rejected_as_a_whole() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with_payments(directory.path());
    let post = |path: &str, headers: &[(&str, &str)], events: usize| -> Response {
        let body = (payment("u1", "a", 5) + "\n").repeat(events);
        server.connect().send("POST", path, headers, body.as_bytes())
    };

    assert_eq!(post(PATH, &[BATCH], HTTP_BATCH_EVENTS_MAX + 1).status, 413);
    assert_eq!(post(PATH, &[BATCH, ("Idempotency-Key", "k")], 1).status, 422);
    assert_eq!(post(PATH, &[BATCH, ("Deadline-Ms", "50")], 1).status, 422);
    assert_eq!(post("/api/v1/sql", &[BATCH], 1).status, 415);
    assert_eq!(stored_payments(&server), "0");

    assert_eq!(post(PATH, &[BATCH], HTTP_BATCH_EVENTS_MAX).body.lines().count(), HTTP_BATCH_EVENTS_MAX);
}
