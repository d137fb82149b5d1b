//! Calls with an idempotency key.

use super::{Response, Server};

fn keyed(server: &Server, procedure: &str, parameters: &str, key: &str) -> Response {
    let path = format!("/api/v1/procedures/{procedure}");
    let body = format!(r#"{{"parameters":{parameters}}}"#);
    server.connect().send("POST", &path, &[("Idempotency-Key", key)], body.as_bytes())
}

#[test]
fn retry_returns_stored_response() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);

    let first = keyed(&server, "Pay", "[1, 5]", "till 7, receipt 1");
    assert_eq!((first.scalar(), first.header("idempotent-replayed")), (15, None));

    let again = keyed(&server, "pay", r#"{"amount": 5, "account": 1}"#, "till 7, receipt 1");
    assert_eq!((again.scalar(), again.header("idempotent-replayed")), (15, Some("true")));
    assert_eq!(again.body, first.body);
    assert_eq!(keyed(&server, "Pay", "[1, 5]", "till 7, receipt 2").scalar(), 20);

    let other = keyed(&server, "Pay", "[1, 6]", "till 7, receipt 1");
    let expected = (422, "idempotency_key_reused".to_string(), Some("Idempotency-Key".to_string()));
    assert_eq!(other.error(), expected);
    assert!(other.body.contains("nothing ran now; the original call has committed"), "{}", other.body);
    assert_eq!(server.post("/api/v1/admin/snapshot", "").status, 200);
    assert_eq!(keyed(&server, "Pay", "[1, 0]", "after the snapshot").scalar(), 20);

    drop(server);
    let server = Server::start(directory.path());
    let again = keyed(&server, "Pay", "[1, 5]", "till 7, receipt 1");
    assert_eq!((again.scalar(), again.header("idempotent-replayed")), (15, Some("true")));

    let after = keyed(&server, "Pay", "[1, 0]", "after the snapshot");
    assert_eq!(after.header("idempotent-replayed"), Some("true"));
    assert_eq!(server.call("Pay", "[1, 0]").scalar(), 20);
}

#[test]
fn no_key_is_evicted() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with(directory.path(), |config| config.sessions.rows = 2);
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 0]"#);

    let pay = |key: &str| keyed(&server, "Pay", "[1, 1]", key).scalar();
    assert_eq!([pay("a"), pay("b"), pay("a"), pay("b")], [1, 2, 1, 2]);
    assert_eq!([pay("c"), pay("b"), pay("a")], [3, 2, 1]);
}

#[test]
fn declined_call_stays_declined() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let first = keyed(&server, "Pay", "[1, 5]", "k");
    assert_eq!((first.error().0, first.header("idempotent-replayed")), (409, None));

    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);
    let again = keyed(&server, "Pay", "[1, 5]", "k");
    assert_eq!((again.status, again.header("idempotent-replayed")), (409, Some("true")));
    assert_eq!(again.body, first.body);
    assert_eq!(keyed(&server, "Pay", "[1, 5]", "l").scalar(), 15);
}

#[test]
fn invalid_call_can_be_corrected() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);

    assert_eq!(keyed(&server, "Pay", "[1, null]", "k").error().1, "invalid_parameter");
    assert_eq!(keyed(&server, "Pay", "[1, 5]", "k").scalar(), 15);
}

#[test]
fn multi_partition_calls_are_idempotent() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    assert_eq!(keyed(&server, "SetRate", "[7]", "k").scalar(), 2);
    assert_eq!(keyed(&server, "SetRate", "[7]", "k").header("idempotent-replayed"), Some("true"));
    assert_eq!(keyed(&server, "SetRate", "[7]", "l").error().0, 409, "the primary key already exists");
    assert_eq!(keyed(&server, "SetRate", "[8]", "k").error().1, "idempotency_key_reused");

    drop(server);
    let server = Server::start(directory.path());
    assert_eq!(keyed(&server, "SetRate", "[7]", "k").scalar(), 2);
}

#[test]
fn keys_are_bounded_and_hidden() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    assert_eq!(keyed(&server, "Pay", "[1, 5]", &"k".repeat(129)).error().0, 400);
    assert_eq!(keyed(&server, "Pay", "[1, 5]", "").error().0, 400);
    assert_eq!(server.call("TOLLGATE_SESSIONS.insert", "[]").error().0, 404);
    assert!(!server.get("/openapi.json").body.contains("TOLLGATE_SESSIONS"));
}

#[test]
fn sql_rejects_a_key_unless_it_is_read_only() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);

    let sql = |body: &str| {
        server.connect().send("POST", "/api/v1/sql", &[("Idempotency-Key", "k")], body.as_bytes())
    };
    let expected = (422, "invalid_parameter".to_string(), Some("Idempotency-Key".to_string()));
    assert_eq!(sql(r#"{"sql": "DELETE FROM accounts"}"#).error(), expected);
    assert_eq!(sql(r#"{"sql": "SELECT * FROM accounts", "read_only": true}"#).status, 200);
    assert_eq!(keyed(&server, "Pay", "[1, 5]", "k").scalar(), 15);
}

#[test]
fn routes_that_do_not_deduplicate_reject_a_key() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let send = |method, path| server.connect().send(method, path, &[("Idempotency-Key", "k")], b"{}");

    for (method, path) in [
        ("POST", "/api/v1/comments"),
        ("POST", "/api/v1/cases/next"),
        ("POST", "/api/v1/webhooks/w/rotate-secret"),
        ("DELETE", "/api/v1/users/u"),
        ("GET", "/api/1.0/?Procedure=Pay"),
    ] {
        let expected = (422, "invalid_parameter".to_string(), Some("Idempotency-Key".to_string()));
        assert_eq!(send(method, path).error(), expected, "{method} {path}");
    }

    assert_eq!(send("GET", "/api/v1/packs").status, 200);
    assert!(!send("POST", "/api/v1/packs/p/check").body.contains("Idempotency-Key"));
}
