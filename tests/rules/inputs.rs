//! End-to-end tests of computed inputs and misspelled fields.

use super::{deploy, deploy_ok, kafka::read, messages::produce};
use crate::support::{
    Server, Settings,
    cluster::{Cluster, run_cli},
    files, http, line,
};
use serde_json::{Value as Json, json};

const SCHEMA: &str = "CREATE TABLE visits (at TIMESTAMP NOT NULL, id VARCHAR(9) NOT NULL,
    user_name VARCHAR(9), home VARCHAR(9) NOT NULL, points BIGINT); PARTITION TABLE visits ON COLUMN home;
    CREATE INDEX visits_in_order ON visits (home, at);";

/// Applying the expression for `id` twice would give a different result.
const POLICY: &str = r#"policy = "Visit"
entities = { home = "home", visitor = "user_name" }
otherwise.action = "PASS"
http = { path = "/visits", body = { id = "id", user_name = "user_name", code = "code" } }
kafka = { topic = "visit_events", format = "json" }
[event]
table = "visits"
time = "at"
id = "id"
unknown_fields = "warn"
fields.code = "VARCHAR(20) DEFAULT 'x'"
[event.inputs]
id = 'id + "!"'
user_name = 'user_name.lowerAscii()'
home = 'code.charAt(0) + id'
points = 'size(id) * 2'
"#;

fn pack(policy: &str) -> [(&str, &str); 2] {
    [("schema.sql", SCHEMA), ("visit.toml", policy)]
}

fn visits(server: &Server) -> Json {
    let query = json!({ "sql": "SELECT home || user_name FROM visits ORDER BY id" });
    server.post_ok("/api/v1/sql", &query)["results"][0]["rows"].clone()
}

#[test]
fn inputs_apply_once_on_every_protocol_through_a_follower() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let follower = &cluster.nodes[(leader + 1) % 3];
    let leader = &cluster.nodes[leader];
    deploy_ok(follower, "site", &pack(POLICY), None);
    let event = |id| json!({ "id": id, "user_name": "Ann", "code": "unstored" });
    let first = follower.post_ok("/visits", &event("a"));
    for id in ["a", "b"] {
        line::succeed(&mut follower.connect(), "Visit", &[id.into(), "ANN".into(), "unstored".into()]);
    }
    follower.post_ok("/api/v1/procedures/Visit", &json!({ "parameters": event("c") }));
    produce(leader, "visit_events", &["a", "d"].map(|id| event(id).to_string()));
    assert_eq!(visits(follower), json!([["ua!ann"], ["ub!ann"], ["uc!ann"], ["ud!ann"]]));

    // The first record cannot be decoded, and the second conflicts with an earlier event.
    let invalid =
        [json!({ "code": "unstored" }), json!({ "id": "a", "user_name": "Bob", "code": "unstored" })];
    produce(leader, "visit_events", &invalid.map(|event| event.to_string()));
    read(leader, "visit_events.errors", 2);
    let stored = files::contents(&leader.data_directory());
    assert!(stored.contains("ua!") && !stored.contains("unstored"));

    let changed = POLICY.replace("* 2", "* 3");
    let body = json!({ "files": { "schema.sql": SCHEMA, "visit.toml": changed } }).to_string();
    let backtest = leader.post("/api/v1/packs/site/backtest", &body);
    for reply in [backtest, deploy(leader, "site", &pack(&changed), None)] {
        assert!(reply.status == 200 && reply.body.contains("computes points differently"), "{}", reply.body);
    }
    assert_eq!(follower.post_ok("/visits", &event("a")), first);

    run_cli(leader, &["rules", "erase", "site", "visitor", "aNN", "--keep-files"]);
    assert_eq!(visits(leader), json!([]));
}

#[test]
fn misspelled_field_is_logged_or_rejected_in_every_record_format() {
    let avro = r#"{"type": "record", "name": "V",
        "fields": [{"name": "id", "type": "string"}, {"name": "NAME", "type": "string"}]}"#;
    let protobuf = r#"syntax = "proto3"; message V { string id = 1; string NAME = 2; }"#;
    for (format, schema, data) in [
        ("json", "{}", r#"{"id": "?", "NAME": "Ann"}"#),
        ("avro", avro, "\x02?\x06Ann"),
        ("protobuf", protobuf, "\0\x0a\x01?\x12\x03Ann"),
    ] {
        let server = Server::start();
        let policy = POLICY.replace("json", format);
        let record = |id: &str, name: &str| {
            let schema =
                json!({ "schemaType": format.to_uppercase(), "schema": schema.replace("NAME", name) });
            let number =
                server.post_ok(&format!("/subjects/{name}/versions"), &schema)["id"].as_u64().unwrap();
            format!("\0\0\0\0{}{}", char::from(number as u8), data.replace('?', id).replace("NAME", name))
        };
        deploy_ok(&server, "site", &pack(&policy), None);
        produce(&server, "visit_events", &[record("a", "userName")]);
        server.wait_for_log("userName: unknown field; did you mean user_name?");

        deploy_ok(
            &server,
            "site",
            &pack(&policy.replace(r#""warn""#, "'reject'\noptional_fields = ['code']")),
            None,
        );
        produce(&server, "visit_events", &[record("b", "other"), record("c", "user_name")]);
        read(&server, "visit_events.errors", 1);
        assert_eq!(visits(&server), json!([[null], ["xc!ann"]]), "{format}");
        let reply = http::post_json(server.http, "/visits", r#"{"id": "d", "other": 1}"#);
        assert_eq!(reply.unwrap().status, 422);
    }
}

#[test]
fn renamed_or_removed_field_fails_unless_it_is_optional() {
    let server = Server::start();
    let policy = POLICY.replace("json", "protobuf");
    let with_optional = |names: &str| {
        let policy = policy.replace(r#"unknown_fields = "warn""#, &format!("optional_fields = [{names}]"));
        deploy_ok(&server, "site", &pack(&policy), None);
    };
    let record = |id: &str, field: &str| {
        let schema = format!(r#"syntax = "proto3"; message V {{ string id = 1; {field} }}"#);
        let schema = json!({ "schemaType": "PROTOBUF", "schema": schema });
        let number = server.post_ok(&format!("/subjects/{id}/versions"), &schema)["id"].as_u64().unwrap();
        format!("\0\0\0\0{}\0\x0a\x01{id}\x12\x03Ann", char::from(number as u8))
    };
    let renamed = record("a", "string login = 2;");
    let removed = record("b", "");

    with_optional("'code'");
    produce(&server, "visit_events", &[renamed.clone(), removed, record("c", "string user_name = 2;")]);
    read(&server, "visit_events.errors", 2);
    assert_eq!(visits(&server), json!([["xc!ann"]]));

    let reply = server.post("/visits", r#"{"id": "d", "login": "Ann"}"#);
    assert!(reply.status == 422 && reply.body.contains("unknown field login"), "{}", reply.body);
    server.post_ok("/visits", &json!({ "id": "d", "login": "Ann", "user_name": null }));

    with_optional("'code', 'user_name'");
    produce(&server, "visit_events", &[renamed]);
    assert_eq!(visits(&server), json!([[null], ["xc!ann"], [null]]));
}

#[test]
fn response_header_names_a_misspelled_field() {
    use std::io::{Read as _, Write as _};

    let server = Server::start();
    deploy_ok(&server, "site", &pack(POLICY), None);
    let body = r#"{"id": "a", "user\nname": "Ann"}"#;
    let mut response = String::new();
    let head = "POST /visits HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json";
    let mut socket = std::net::TcpStream::connect(server.http).unwrap();

    write!(socket, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    socket.read_to_string(&mut response).unwrap();
    assert!(response.contains(r"tollgate-warning: user\nname: unknown field; did you mean"), "{response}");
}

#[test]
fn import_splits_large_events_and_rejects_oversized_options() {
    let server = Server::start();
    let path = "/api/v1/packs/site/policies/Visit/import";
    let schema = SCHEMA.replace("user_name VARCHAR(9)", "user_name TEXT");
    let policy = POLICY.replace(r#", visitor = "user_name""#, "");
    let policy = policy.replace("lowerAscii()", r#"replace("a", user_name)"#);

    deploy_ok(&server, "site", &[("schema.sql", schema.as_str()), ("visit.toml", policy.as_str())], None);
    let rows: Vec<_> = (0..7).map(|id| json!([id, "2026-03-02 10:00:00", "a".repeat(500)])).collect();
    let mut body = json!({ "columns": ["id", "at", "user_name"], "rows": rows });
    let result = server.post_ok(path, &body);
    assert_eq!(json!([result["imported"], result["duplicates"]]), json!([7, 0]), "{result}");

    body["time_format"] = json!("%n".repeat(1000));
    let reply = server.post(path, &body);
    assert!(reply.status == 422 && reply.body.contains("the limit is 1024 bytes"), "{}", reply.body);
}
