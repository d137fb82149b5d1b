//! Events sent to a policy over a persistent connection.

use super::{Client, Response, Server};
use serde_json::json;
use std::net::Shutdown;
use tollgate_rules::bundled::PAYMENTS;

const HEALTH: &str = "GET /api/v1/health HTTP/1.1\r\nHost: localhost\r\n\r\n";

fn payment(user: &str, amount: i64) -> String {
    let body = json!({
        "user_id": user, "merchant_id": "m1", "payment_method": "card",
        "transaction_id": user, "transaction_amount": amount,
    })
    .to_string();

    let head = "POST /api/v1/risk/assess HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json";
    format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

fn send(client: &mut Client, request: &str) -> Response {
    client.write(request.as_bytes());
    client.read()
}

/// Returns the body without the field that depends on the clock.
fn body_without_timing(response: &Response) -> serde_json::Value {
    let mut body = response.json();
    body["processing_time_ms"].take();
    body
}

#[test]
fn each_request_on_a_connection_is_validated() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with_payments(directory.path());
    let changed = |from, to| payment("u1", 5).replace(from, to);
    for (request, status) in [
        (payment("u2", 50_000), 200),
        (payment("u1", 6), 409),
        (payment("u3", 0), 422),
        (changed("{", "["), 400),
        (changed("Host", "Deadline-Ms: x\r\nHost"), 400),
        (changed("assess", "nothing"), 404),
        (changed("POST", "PUT"), 405),
        (changed("localhost", "elsewhere"), 421),
        (changed("Host", "Origin: http://elsewhere\r\nHost"), 403),
        (changed("application/json", "text/plain"), 415),
    ] {
        let mut client = server.connect();
        assert_eq!(send(&mut client, &payment("u1", 5)).status, 200);
        assert_eq!(send(&mut client, &request).status, status, "{request}");
    }
}

#[test]
fn idempotent_replay_keeps_original_response_fields() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with_payments(directory.path());
    let keyed = payment("u1", 50_000).replace("Host", "Idempotency-Key: once\r\nHost");
    let first = send(&mut server.connect(), &keyed);
    let renamed = |(name, text): &(&'static str, &str)| {
        (*name, text.replace("reasons = \"decision", "why = \"decision"))
    };
    let files = serde_json::Value::from_iter(PAYMENTS.iter().map(renamed));
    assert_eq!(
        server
            .post("/api/v1/packs/payments", &json!({ "files": files, "skip_tests": true }).to_string())
            .status,
        200
    );

    let again = send(&mut server.connect(), &keyed);
    assert_eq!([&first, &again].map(|response| response.header("idempotent-replayed")), [None, Some("true")]);
    assert_eq!(body_without_timing(&again), body_without_timing(&first));
    assert!(send(&mut server.connect(), &payment("u2", 50_000)).json()["why"].is_array());
}

#[test]
fn pipelined_requests_stay_ordered_at_any_split() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with_payments(directory.path());
    let rest = [&payment("bb", 50), HEALTH, &payment("c", 500)].concat();
    for cut in (0..rest.len()).step_by(7) {
        let mut client = server.connect();
        assert_eq!(send(&mut client, &(payment("a", 5) + &rest[..cut])).json()["user_id"], "a");

        client.write(&rest.as_bytes()[cut..]);
        client.stream.get_ref().shutdown(Shutdown::Write).unwrap();
        let users = [(); 3].map(|()| client.read().json()["user_id"].take());
        assert_eq!(json!(users), json!(["bb", null, "c"]), "cut at {cut}");
    }
}
