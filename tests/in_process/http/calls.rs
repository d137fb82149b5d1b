//! Results and errors of `POST /api/v1/procedures/{name}`.

use super::Server;

#[test]
fn call_returns_result_tables() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    assert_eq!(server.call("ACCOUNTS.insert", r#"[1, "Ada", 9007199254740993]"#).scalar(), 1);
    assert_eq!(server.call("accounts.INSERT", r#"{"ID": 2, "name": "Bob", "balance": 5}"#).scalar(), 1);
    assert_eq!(server.call("Pay", r#"{"account": 1, "amount": 2}"#).scalar(), 9_007_199_254_740_995);

    let response = server.call("ACCOUNTS.select", "[1]");
    let expected = r#"{"status":"ok","results":[{"columns":[{"name":"ID","type":"INTEGER"},
        {"name":"NAME","type":"VARCHAR"},{"name":"BALANCE","type":"BIGINT"}],
        "rows":[[1,"Ada",9007199254740995]]}]}"#;
    assert_eq!(response.body, expected.replace("\n        ", ""));
    assert_eq!(response.header("content-type"), Some("application/json"));
    assert_eq!(server.call("SetRate", "[7]").scalar(), 2);
    assert_eq!(server.call("RATES.select", "[7]").json()["results"][0]["rows"].to_string(), r#"[[7,null]]"#);
}

#[test]
fn upsert_by_name_preserves_omitted_columns() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let check = |parameters: &str, row: &str| {
        assert_eq!(server.call("ACCOUNTS.upsert", parameters).scalar(), 1, "{parameters}");
        let found = server.call("ACCOUNTS.select", "[1]").json();
        assert_eq!(found["results"][0]["rows"][0].to_string(), row, "{parameters}");
    };

    check(r#"{"id": 1, "name": "Ada"}"#, r#"[1,"Ada",0]"#);
    check(r#"{"id": 1, "balance": 5}"#, r#"[1,"Ada",5]"#);
    check(r#"{"id": 1, "name": null}"#, "[1,null,5]");

    let error = server.call("ACCOUNTS.upsert", r#"{"balance": 5}"#).error();
    assert_eq!(error, (422, "invalid_parameter".to_string(), Some("id".to_string())));
}

#[test]
fn update_by_name_takes_key_once() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    for id in 1..9 {
        assert_eq!(server.call("ACCOUNTS.upsert", &format!(r#"{{"id": {id}}}"#)).scalar(), 1);
        let update = format!(r#"{{"id": {id}, "name": "Ada", "balance": {}}}"#, id * 5);
        assert_eq!(server.call("ACCOUNTS.update", &update).scalar(), 1, "{id}");
        let found = server.call("ACCOUNTS.select", &format!("[{id}]")).json();
        assert_eq!(found["results"][0]["rows"][0].to_string(), format!(r#"[{id},"Ada",{}]"#, id * 5));
    }
}

#[test]
fn large_result_is_complete() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let response = server.call("Many", "[1, 50000]").json();
    let rows = response["results"][0]["rows"].as_array().unwrap();
    assert_eq!((rows.len(), rows[49_999][0].as_i64()), (50_000, Some(49_999)));

    let objects = server.get("/api/2.0/?Procedure=Many&Parameters=[1,50000]").json();
    assert_eq!(objects["results"]["0"][49_999]["N"], 49_999);
}

#[test]
fn errors_map_to_http_statuses() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);

    let check = |procedure: &str, parameters: &str, status: u16, code: &str, parameter: Option<&str>| {
        let expected = (status, code.to_string(), parameter.map(str::to_string));
        assert_eq!(server.call(procedure, parameters).error(), expected, "{procedure} {parameters}");
    };

    check("Pay", "[1", 400, "malformed_request", None);
    check("Pay", "[1]", 422, "invalid_parameter", Some("amount"));
    check("Pay", r#"["x", 1]"#, 422, "invalid_parameter", Some("account"));
    check(
        "ACCOUNTS.insert",
        r#"[3, "a name of more than twenty letters", 0]"#,
        422,
        "invalid_parameter",
        Some("name"),
    );
    check("Nothing", "[1]", 404, "unknown_procedure", None);
    check("Pay", "[1, -11]", 409, "aborted", None);
    check("Pay", "[9, 1]", 409, "aborted", None);
    check("ACCOUNTS.insert", r#"[1, "again", 0]"#, 409, "constraint_violation", None);
    check("Fail", "[1]", 500, "internal_error", None);
    assert_eq!(server.call("Pay", "[9, 1]").json()["error"]["message"], "account 9 does not exist");
    assert_eq!(server.get("/api/v1/procedures/Pay").error().0, 405);
    assert_eq!(server.get("/api/v1/nothing").error().0, 404);
    assert_eq!(server.post("/api/v1/procedures/Pay?partition=x", "{}").error().0, 400);
    assert_eq!(server.call("Pay", "[1, 0]").scalar(), 10);
}

#[test]
fn system_procedure_error_names_correct_endpoint() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let response = server.call("@AdHoc", r#"["SELECT * FROM accounts"]"#).json();
    let message = response["error"]["message"].as_str().unwrap_or_default();
    assert!(message.contains("/api/1.0/?Procedure=@AdHoc"), "{response}");
}

#[test]
fn rejected_writes_include_retry_after() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);

    let router = server.node().router();
    router.refuse_writes(Some("disk: full".to_string()));
    let response = server.call("Pay", "[1, 1]");
    assert_eq!((response.error().0, response.error().1.as_str()), (503, "writes_refused"));
    assert_eq!(response.header("retry-after"), Some("1"));
    assert_eq!(server.call("ACCOUNTS.select", "[1]").status, 200);

    let health = server.get("/api/v1/health");
    assert_eq!((health.status, health.json()["status"].as_str()), (200, Some("degraded")));
    assert_eq!(health.json()["writes_refused"], "disk: full");
    assert_eq!(health.json()["deciding"], false);

    router.refuse_writes(None);
    assert_eq!(server.call("Pay", "[1, 1]").scalar(), 11);
}

#[test]
fn calls_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);
    assert_eq!(server.call("Pay", "[1, 5]").scalar(), 15);

    drop(server);
    let server = Server::start(directory.path());
    assert_eq!(server.call("Pay", "[1, 5]").scalar(), 20);

    let health = server.get("/api/v1/health").json();
    assert_eq!(
        (health["status"].as_str(), health["partitions"].as_array().map(Vec::len)),
        (Some("ok"), Some(2))
    );
}
