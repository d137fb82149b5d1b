//! The structure of the OpenAPI document, and the rejection of query parameters that it does not declare.

use super::Server;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tollgate_rules::model::is_server_path;

const ASSESS: &str = "/api/v1/risk/assess";

/// Returns each operation with its uppercase method and its path.
fn operations(document: &Value) -> impl Iterator<Item = (String, &str, &Value)> {
    document["paths"].as_object().unwrap().iter().flat_map(|(path, item)| {
        item.as_object()
            .unwrap()
            .iter()
            .map(|(method, operation)| (method.to_uppercase(), path.as_str(), operation))
    })
}

fn parameter_names<'a>(operation: &'a Value, location: &str) -> BTreeSet<&'a str> {
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    parameters
        .filter(|parameter| parameter["in"] == location)
        .map(|parameter| parameter["name"].as_str().unwrap())
        .collect()
}

fn assert_references_resolve(part: &Value, document: &Value) {
    if let Some(reference) = part["$ref"].as_str() {
        assert!(document.pointer(&reference[1..]).is_some(), "unresolved reference {reference}");
    }

    let members = part.as_object().into_iter().flat_map(|members| members.values());
    for inner in members.chain(part.as_array().into_iter().flatten()) {
        assert_references_resolve(inner, document);
    }
}

fn is_typed(body: &Value) -> bool {
    let has_schema = |media: &Value| media["schema"].as_object().is_some_and(|schema| !schema.is_empty());
    body["content"].as_object().is_some_and(|content| content.values().all(has_schema))
}

#[test]
fn every_operation_is_fully_described() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with_payments(directory.path());
    let document = server.get("/openapi.json").json();
    assert_references_resolve(&document, &document);

    let mut ids = BTreeSet::new();
    let mut without_body = BTreeSet::new();
    for (method, path, operation) in operations(&document) {
        assert!(ids.insert(operation["operationId"].as_str().unwrap()), "{path} reuses an operation ID");
        assert!(operation["summary"].is_string() && operation["tags"][0].is_string(), "{path}");
        assert_eq!(is_server_path(path), operation["tags"][0] != "policies", "{path} must be reserved");

        let placeholders = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        assert_eq!(parameter_names(operation, "path"), placeholders.collect(), "{path}");

        let responses = &operation["responses"];
        assert!(is_typed(&responses["200"]) || responses["303"].is_object(), "{method} {path}");

        if method == "POST" && !is_typed(&operation["requestBody"]) {
            without_body.insert(path.rsplit('/').next().unwrap());
        }
    }

    assert_eq!(
        without_body,
        ["accept-clock", "drain", "pause", "promote", "resume", "retry", "run", "snapshot", "test"].into()
    );
    assert!(server.get("/").body.contains("<td>POST</td><td>/api/v1/sql</td><td>Run SQL"));
}

#[test]
fn only_health_console_and_login_are_public() {
    let directory = tempfile::tempdir().unwrap();
    let document = Server::start(directory.path()).get("/openapi.json").json();
    let public = operations(&document).filter(|(_, _, operation)| operation["security"].is_array());
    let paths: BTreeSet<_> =
        public.map(|(_, path, _)| path).filter(|path| !path.starts_with("/api/v1/session/oidc")).collect();

    // The VoltDB API authenticates with form fields, and the document omits the console.
    assert_eq!(paths, ["/api/1.0/", "/api/2.0/", "/api/v1/health", "/api/v1/session"].into());
}

#[test]
fn policy_schemas_follow_the_declared_fields() {
    let directory = tempfile::tempdir().unwrap();
    let document = Server::with_payments(directory.path()).get("/openapi.json").json();
    let operation = &document["paths"][ASSESS]["post"];
    let schemas = &document["components"]["schemas"];
    assert_eq!(operation["operationId"], "decide_payments_assess");
    assert_eq!(parameter_names(operation, "header"), ["Deadline-Ms", "Idempotency-Key"].into());

    let event = &schemas["PaymentsAssessEvent"];
    let required: BTreeSet<_> =
        event["required"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
    assert_eq!(required, ["merchant_id", "payment_method", "transaction_amount", "user_id"].into());
    assert_eq!(event["properties"]["transaction_amount"]["exclusiveMinimum"], 0);
    assert_eq!(
        schemas["PaymentsAssessEventLocationInfo"]["properties"]["country"]["type"],
        json!(["string", "null"])
    );
    assert_eq!(schemas["PaymentsAssessDecision"]["properties"]["recommendations"]["type"], "array");
}

#[test]
fn every_operation_rejects_unknown_and_duplicate_query_parameters() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with_payments(directory.path());
    let document = server.get("/openapi.json").json();
    let mut client = server.connect();

    for (method, path, operation) in operations(&document).filter(|(_, path, _)| !path.ends_with("/callback"))
    {
        let path = path.replace(['{', '}'], "");
        let valid = parameter_names(operation, "query");
        let duplicates = valid.iter().map(|name| (*name, format!("{name}=1&{name}=1")));
        for (name, query) in duplicates.chain([("dry_run", "dry%5Frun".to_string())]) {
            let response = client.send(&method, &format!("{path}?{query}"), &[], b"");
            assert_eq!(
                response.error(),
                (400, "malformed_request".into(), Some(name.into())),
                "{method} {path}"
            );
            assert!(valid.iter().all(|name| response.body.contains(name)), "{response:?}");
        }
    }

    assert_eq!(server.get("/api/v1/decisions/summary?number=1").status, 400, "it belongs to /{{id}}");
}

#[test]
fn rejected_query_has_no_effect_and_foreign_protocols_still_work() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with_payments(directory.path());
    let event = r#"{"user_id":"u","merchant_id":"m","payment_method":"card","transaction_amount":5}"#;
    for (query, status, stored) in [
        ("dryrun=true", 400, 0),
        ("dry_run=yes", 400, 0),
        ("dry_run=true", 200, 0),
        ("dry_run=false", 200, 1),
    ] {
        assert_eq!(server.post(&format!("{ASSESS}?{query}"), event).status, status);
        assert_eq!(server.get("/api/v1/decisions").json()["decisions"].as_array().unwrap().len(), stored);
    }

    let rejected = server.post("/subjects/s/versions?dry_run=true", r#"{"schema":"\"int\""}"#);
    assert_eq!(rejected.json()["error_code"], 400);
    assert_eq!(server.get("/subjects?deleted=False&deleted_only=False&offset=0&limit=-1").json(), json!([]));

    for (path, status) in [
        ("/api/1.0/?Procedure=@Ping&admin=false&_=17", 200),
        ("/console/main.js?v=2", 200),
        // The handler runs, and reports that single sign-on is not configured.
        ("/api/v1/session/oidc/callback?code=c&state=s&session_state=x", 409),
        ("/nothing?a=1", 404),
        ("/api/v1/sql?a=1", 405),
    ] {
        assert_eq!(server.get(path).status, status, "{path}");
    }
}
