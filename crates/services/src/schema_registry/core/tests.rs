//! Tests of the registry's Confluent-compatible responses and of replaying its changes.

use super::{level::Level, *};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use serde_json::{Value as Json, json};

const A: &str = r#"{"type":"record","name":"r","fields":[{"name":"a","type":"int"}]}"#;
const A_WITH_B: &str = r#"{"type":"record","name":"r","fields":[{"name":"a","type":"int"},{"name":"b","type":["null","string"],"default":null}]}"#;
const A_AND_B: &str =
    r#"{"type":"record","name":"r","fields":[{"name":"a","type":"int"},{"name":"b","type":"string"}]}"#;

/// A registry and the log of its changes.
#[derive(Default)]
struct Server {
    registry: Registry,
    stored: Vec<Vec<u8>>,
}

impl Server {
    /// Creates a server by applying `changes`.
    fn replay(changes: impl IntoIterator<Item = Change>) -> Server {
        let mut server = Server::default();
        for change in changes {
            server.registry.apply(&change).unwrap();
        }
        server
    }

    fn request(&mut self, method: &str, path_and_query: &str, body: &str) -> (u16, Json) {
        let (path, query) = path_and_query.split_once('?').unwrap_or((path_and_query, ""));
        let response = self.registry.handle(method, path, query, body.as_bytes()).unwrap();
        self.stored.extend(response.change.iter().map(Change::to_bytes));
        (response.status, serde_json::from_str(&response.body).unwrap())
    }

    #[track_caller]
    fn check(&mut self, method: &str, path: &str, body: &str, expected: Json) {
        assert_eq!(self.request(method, path, body), (200, expected), "{method} {path}");
    }

    #[track_caller]
    fn check_error(&mut self, method: &str, path: &str, body: &str, code: u32, message: &str) {
        let status = if code > 999 { code / 100 } else { code } as u16;
        let expected = json!({ "error_code": code, "message": message });
        assert_eq!(self.request(method, path, body), (status, expected), "{method} {path}");
    }

    fn register(&mut self, subject: &str, schema: &str) -> (u16, Json) {
        self.request("POST", &format!("/subjects/{subject}/versions"), &schema_body(schema))
    }
}

fn avro(schema: &str) -> Definition {
    serde_json::from_str(&schema_body(schema)).unwrap()
}

fn schema_body(schema: &str) -> String {
    json!({ "schema": schema }).to_string()
}

#[test]
fn register_and_look_up_schemas() {
    let mut server = Server::default();
    server.check("GET", "/", "", json!({}));
    server.check("GET", "/subjects", "", json!([]));
    assert_eq!(server.register("s-value", A), (200, json!({ "id": 1 })));
    assert_eq!(
        server.register("s-value", &A.replace(':', " : \n")),
        (200, json!({ "id": 1 })),
        "whitespace is ignored"
    );
    assert_eq!(server.register("s-value", A_WITH_B), (200, json!({ "id": 2 })));
    assert_eq!(server.register("t%2Fu", A), (200, json!({ "id": 1 })), "subjects share schema IDs");
    assert_eq!(server.register("key", "\"int\""), (200, json!({ "id": 3 })));
    assert_eq!(server.register("key", r#"{"type":"int"}"#), (200, json!({ "id": 3 })));

    server.check("GET", "/subjects", "", json!(["key", "s-value", "t/u"]));
    server.check("GET", "/subjects?subjectPrefix=s", "", json!(["s-value"]));
    server.check("GET", "/subjects/s-value/versions", "", json!([1, 2]));

    let second = json!({ "subject": "s-value", "version": 2, "id": 2, "schema": A_WITH_B });
    for version in ["2", "latest", "-1"] {
        server.check("GET", &format!("/subjects/s-value/versions/{version}"), "", second.clone());
    }

    server.check("POST", "/subjects/s-value", &schema_body(A_WITH_B), second);
    server.check("GET", "/subjects/s-value/versions/1/schema", "", serde_json::from_str(A).unwrap());
    server.check("GET", "/schemas/ids/1", "", json!({ "schema": A }));
    server.check("GET", "/schemas/ids/1/subjects", "", json!(["s-value", "t/u"]));

    let uses = json!([{ "subject": "s-value", "version": 1 }, { "subject": "t/u", "version": 1 }]);
    server.check("GET", "/schemas/ids/1/versions", "", uses);
    server.check("GET", "/subjects/s-value/versions/1/referencedby", "", json!([]));

    let latest = server.request("GET", "/schemas?latestOnly=true", "").1;
    assert_eq!(latest.as_array().map(Vec::len), Some(3));
    assert_eq!(server.registry.schema(2), Some(A_WITH_B));
}

#[test]
fn equivalent_schemas_share_an_id() {
    let mut server = Server::default();
    let ride = |name: &str, of_stop: &str| {
        let stop = format!(r#"{{"type":"record","name":"stop",{of_stop}"fields":[]}}"#);
        format!(r#"{{"type":"record",{name},"fields":[{{"name":"last","type":{stop}}}]}}"#)
    };
    let plain = ride(r#""name":"ride","namespace":"metro""#, "");
    let others = [
        ride(r#""name":"ride","namespace":"metro""#, r#""namespace":"metro","#),
        ride(r#""name":"metro.ride""#, ""),
    ];
    assert_eq!(server.register("s", &plain), (200, json!({ "id": 1 })));

    let entry = json!({ "subject": "s", "version": 1, "id": 1, "schema": plain });
    for other in &others {
        assert_eq!(server.register("s", other), (200, json!({ "id": 1 })));
        server.check("POST", "/subjects/s", &schema_body(other), entry.clone());
    }

    let documented = ride(r#""name":"metro.ride","doc":"a ride""#, "");
    assert_eq!(server.register("s", &documented), (200, json!({ "id": 2 })));
}

#[test]
fn invalid_requests_return_confluent_error_codes() {
    let mut server = Server::default();
    server.register("s", A);
    server.check_error("GET", "/subjects/x/versions", "", 40401, "Subject 'x' not found.");
    server.check_error("GET", "/subjects/s/versions/7", "", 40402, "Version 7 not found.");
    server.check_error("GET", "/schemas/ids/7", "", 40403, "Schema 7 not found");
    server.check_error("POST", "/subjects/s", &schema_body(A_WITH_B), 40403, "Schema not found");
    server.check_error("POST", "/subjects/x", &schema_body(A), 40401, "Subject 'x' not found.");
    server.check_error("GET", "/nothing", "", 404, "HTTP 404 Not Found");
    server.check_error("GET", "/subjects/%ff/versions", "", 404, "HTTP 404 Not Found");
    server.check_error("PATCH", "/subjects", "", 405, "HTTP 405 Method Not Allowed");

    let version = "The specified version '0' is not a valid version id. Allowed values are between [1, 2^31-1] and \
         the string \"latest\"";
    server.check_error("GET", "/subjects/s/versions/0", "", 42202, version);

    let empty = "Invalid schema: the schema is empty";
    server.check_error("POST", "/subjects/s/versions", "{}", 42201, empty);
    let missing = "Invalid schema: unknown type \"x\"";
    server.check_error("POST", "/subjects/s/versions", &schema_body("\"x\""), 42201, missing);

    for (member, value) in
        [("schemaType", json!("XML")), ("references", json!([{ "name": "x", "subject": "s", "version": 2 }]))]
    {
        let mut body = json!({ "schema": A });
        body[member] = value;
        let (status, response) = server.request("POST", "/subjects/s/versions", &body.to_string());
        assert_eq!((status, &response["error_code"]), (422, &json!(42201)));
    }

    let (status, response) = server.request("POST", "/subjects/s/versions", "{");
    assert_eq!((status, &response["error_code"]), (422, &json!(422)));

    let (status, response) = server.request("POST", "/subjects/%00/versions", &schema_body(A));
    assert_eq!((status, &response["error_code"]), (422, &json!(42208)));
    assert_eq!(server.stored.len(), 1);
}

#[test]
fn compatibility() {
    let mut server = Server::default();
    server.check("GET", "/config", "", json!({ "compatibilityLevel": "BACKWARD" }));
    server.register("s", A);

    let (status, response) = server.register("s", A_AND_B);
    assert_eq!((status, &response["error_code"]), (409, &json!(409)));
    let message = response["message"].as_str().unwrap();
    assert!(
        message
            .starts_with("Schema being registered is incompatible with an earlier schema for subject \"s\"")
    );
    assert!(message.contains("READER_FIELD_MISSING_DEFAULT_VALUE") && message.contains("'b'"), "{message}");

    let path = "/compatibility/subjects/s/versions/latest";
    server.check("POST", path, &schema_body(A_WITH_B), json!({ "is_compatible": true }));
    server.check("POST", path, &schema_body(A_AND_B), json!({ "is_compatible": false }));
    let verbose = server.request("POST", &format!("{path}?verbose=true"), &schema_body(A_AND_B)).1;
    assert_eq!(verbose["messages"].as_array().map(Vec::len), Some(1));

    server.check(
        "POST",
        "/compatibility/subjects/new/versions",
        &schema_body(A),
        json!({ "is_compatible": true }),
    );
    server.check_error(
        "POST",
        "/compatibility/subjects/new/versions/1",
        &schema_body(A),
        40401,
        "Subject 'new' not found.",
    );

    let unset = "Subject 's' does not have subject-level compatibility configured";
    server.check_error("GET", "/config/s", "", 40408, unset);
    server.check("GET", "/config/s?defaultToGlobal=true", "", json!({ "compatibilityLevel": "BACKWARD" }));
    server.check("PUT", "/config/s", r#"{"compatibility":"forward"}"#, json!({ "compatibility": "FORWARD" }));
    server.check("GET", "/config/s", "", json!({ "compatibilityLevel": "FORWARD" }));
    assert_eq!(server.register("s", A_AND_B).0, 200, "adding a field is forward compatible");

    // `A_WITH_B` can read both versions, but the latest version cannot read its nullable field.
    server.check(
        "PUT",
        "/config",
        r#"{"compatibility":"FULL_TRANSITIVE"}"#,
        json!({ "compatibility": "FULL_TRANSITIVE" }),
    );
    server.check("DELETE", "/config/s", "", json!({ "compatibilityLevel": "FORWARD" }));
    assert_eq!(server.register("s", A_WITH_B).0, 409);

    server.check("DELETE", "/config", "", json!({ "compatibilityLevel": "FULL_TRANSITIVE" }));
    assert_eq!(server.register("s", A_WITH_B).0, 200);
    server.check("PUT", "/config/s", r#"{"compatibility":"NONE"}"#, json!({ "compatibility": "NONE" }));
    assert_eq!(server.register("s", "\"int\"").0, 200);

    let (status, response) = server.request("PUT", "/config", r#"{"compatibility":"SOME"}"#);
    assert_eq!((status, &response["error_code"]), (422, &json!(42203)));

    server.check("GET", "/mode", "", json!({ "mode": "READWRITE" }));
    assert_eq!(server.request("PUT", "/mode", r#"{"mode":"READONLY"}"#).0, 422);
}

#[test]
fn soft_and_permanent_deletion() {
    let mut server = Server::default();
    server.register("s", A);
    server.register("s", A_WITH_B);

    let live = "Subject 's' Version 1 was not deleted first before being permanently deleted";
    server.check_error("DELETE", "/subjects/s/versions/1?permanent=true", "", 40407, live);
    server.check("DELETE", "/subjects/s/versions/1", "", json!(1));

    let gone = "Subject 's' Version 1 was soft deleted.Set permanent=true to delete permanently";
    server.check_error("DELETE", "/subjects/s/versions/1", "", 40406, gone);
    server.check("GET", "/subjects/s/versions", "", json!([2]));
    server.check("GET", "/subjects/s/versions?deleted=true", "", json!([1, 2]));
    server.check("GET", "/schemas/ids/1", "", json!({ "schema": A }));
    server.check("DELETE", "/subjects/s/versions/1?permanent=true", "", json!(1));
    server.check_error("GET", "/schemas/ids/1", "", 40403, "Schema 1 not found");

    let live = "Subject 's' was not deleted first before being permanently deleted";
    server.check_error("DELETE", "/subjects/s?permanent=true", "", 40405, live);
    server.check("DELETE", "/subjects/s", "", json!([2]));

    let gone = "Subject 's' was soft deleted.Set permanent=true to delete permanently";
    server.check_error("DELETE", "/subjects/s", "", 40404, gone);
    server.check_error("GET", "/subjects/s/versions", "", 40401, "Subject 's' not found.");
    server.check("GET", "/subjects?deleted=true", "", json!(["s"]));
    assert_eq!(server.register("s", A_WITH_B), (200, json!({ "id": 2 })), "a deleted schema keeps its ID");

    server.check("GET", "/subjects/s/versions", "", json!([3]));
    server.check("DELETE", "/subjects/s", "", json!([3]));
    server.check("DELETE", "/subjects/s?permanent=true", "", json!([2, 3]));
    server.check_error("DELETE", "/subjects/s", "", 40401, "Subject 's' not found.");
    assert_eq!(server.register("s", A), (200, json!({ "id": 3 })), "IDs are not reused");
    server.check("GET", "/subjects/s/versions", "", json!([1]));
}

/// After random requests, replaying the stored changes yields a registry with the same responses.
#[test]
fn replaying_changes_restores_the_registry() {
    let mut random = SmallRng::seed_from_u64(41);
    for _ in 0..60 {
        let mut server = Server::default();
        let mut model: Vec<(String, &str)> = Vec::new();
        for _ in 0..60 {
            let mut pick = |among: &[&'static str]| among[random.random_range(0..among.len())];
            let subject = pick(&["s", "t", "é u"]);
            let schema = pick(&[A, A_WITH_B, A_AND_B, "\"string\""]);
            let path = subject.replace(' ', "%20");
            let version = pick(&["1", "2", "3", "latest"]);
            let permanent = pick(&["", "?permanent=true"]);

            match pick(&["register", "register", "register", "version", "subject", "level"]) {
                "register" => {
                    let (status, response) = server.register(&path, schema);
                    assert!(status == 200 || status == 409, "{response}");

                    if status == 200 {
                        let assigned = response["id"].to_string();
                        model.retain(|(id, _)| *id != assigned);
                        model.push((assigned, schema));
                    }
                }
                "version" => {
                    server.request("DELETE", &format!("/subjects/{path}/versions/{version}{permanent}"), "");
                }
                "subject" => {
                    server.request("DELETE", &format!("/subjects/{path}{permanent}"), "");
                }
                _ => {
                    let level = pick(&["NONE", "FULL", "BACKWARD_TRANSITIVE", "FORWARD"]);
                    let body = json!({ "compatibility": level }).to_string();
                    server.request("PUT", &format!("/config/{path}"), &body);
                }
            }
        }

        for (id, schema) in &model {
            let (status, response) = server.request("GET", &format!("/schemas/ids/{id}"), "");
            assert!(
                status == 404 || response["schema"] == json!(schema),
                "an ID always refers to the same schema"
            );
        }

        let changes = server.stored.iter().map(|bytes| Change::from_bytes(bytes).unwrap());
        let mut replayed = Server::replay(changes);
        assert_eq!(replayed.registry.changes(), server.stored.len() as u64);

        let paths =
            ["/subjects", "/subjects?deleted=true", "/schemas?deleted=true", "/config/s", "/config/t"];
        for path in paths {
            assert_eq!(replayed.request("GET", path, ""), server.request("GET", path, ""), "{path}");
        }

        assert_eq!(replayed.register("w", A), server.register("w", A));
    }
}

#[test]
fn invalid_changes_are_rejected() {
    let mut registry = Registry::default();
    let change = |version, id, schema: &str| Change::Register {
        subject: "s".to_owned(),
        version,
        id,
        definition: avro(schema),
        identity: None,
    };

    registry.apply(&change(1, 1, A)).unwrap();
    for wrong in [change(1, 2, A_WITH_B), change(2, 1, A_WITH_B), change(2, 2, "x")] {
        assert!(registry.apply(&wrong).is_err());
    }

    assert_eq!(registry.changes(), 1);

    let missing = Change::DeleteVersion { subject: "s".to_owned(), version: 2, permanent: true };
    assert_eq!(registry.apply(&missing).unwrap_err().to_string(), "subject s: version 2: version not found");
    assert!(
        Change::from_bytes(b"{\"change\":\"x\"}").unwrap_err().to_string().starts_with("malformed change: ")
    );
}

#[test]
fn mutated_input_does_not_panic() {
    let mut random = SmallRng::seed_from_u64(42);
    let requests = [
        format!("POST /subjects/s/versions normalize=true\n{}", schema_body(A_WITH_B)),
        format!("POST /compatibility/subjects/s/versions/latest verbose=true\n{}", schema_body(A_AND_B)),
        "DELETE /subjects/s/versions/1 permanent=false\n".to_owned(),
        "PUT /config/s \n{\"compatibility\":\"FULL\"}".to_owned(),
        "GET /schemas/ids/1/versions deleted=true\n".to_owned(),
    ];

    let stored = [
        Change::Register { subject: "s".to_owned(), version: 1, id: 1, definition: avro(A), identity: None },
        Change::SetLevel { subject: None, level: Some(Level::Full) },
    ];

    for round in 0..3_000 {
        let mut bytes = match round % 2 {
            0 => requests[random.random_range(0..requests.len())].clone().into_bytes(),
            _ => stored[random.random_range(0..stored.len())].to_bytes(),
        };

        for _ in 0..random.random_range(0..4) {
            let index = random.random_range(0..bytes.len());
            bytes[index] = random.random();
        }

        let _ = fuzz::request(&bytes);
        let _ = fuzz::change(&bytes);
    }
}

#[test]
fn referenced_versions_cannot_be_deleted() {
    let mut server = Server::default();
    server.register("inner", A);
    let outer = |version: i32| json!({ "schema": r#"["null","r"]"#, "references": [{ "name": "r", "subject": "inner", "version": version }] });
    server.check("POST", "/subjects/outer/versions", &outer(-1).to_string(), json!({ "id": 2 }));

    let mut server = Server::replay(server.stored.iter().map(|bytes| Change::from_bytes(bytes).unwrap()));
    server.check("POST", "/subjects/outer/versions", &outer(1).to_string(), json!({ "id": 2 }));
    server.check("GET", "/schemas/ids/2", "", outer(1));
    server.check("GET", "/subjects/inner/versions/1/referencedby", "", json!([2]));

    server.request("PUT", "/config/inner", r#"{"compatibility":"NONE"}"#);
    server.register("inner", A_AND_B);
    let (status, _) = server.request("POST", "/subjects/outer/versions", &outer(2).to_string());
    assert_eq!(status, 409, "referenced types are compared");

    let referenced = "One or more references exist to the schema {subject=inner,version=1}.";
    for query in ["", "?permanent=true"] {
        server.check_error("DELETE", &format!("/subjects/inner{query}"), "", 42206, referenced);
        server.check_error("DELETE", &format!("/subjects/inner/versions/1{query}"), "", 42206, referenced);
        server.check("DELETE", &format!("/subjects/outer{query}"), "", json!([1]));
        server.check("DELETE", &format!("/subjects/inner{query}"), "", json!([1, 2]));
    }
}

#[test]
fn schema_types_have_separate_ids_and_are_incompatible() {
    let mut server = Server::default();
    let text = r#"{"type":"string"}"#;
    let body = json!({ "schemaType": "JSON", "schema": text });
    server.register("avro", text);
    server.check("POST", "/subjects/json/versions", &body.to_string(), json!({ "id": 2 }));
    server.check("GET", "/schemas/ids/2", "", body);
    assert_eq!(server.register("json", text).0, 409);
}

#[test]
fn stored_schemas_load_without_being_parsed() {
    let avro = br#"{"change":"register","subject":"a","version":1,"id":1,"schema":"\"int\""}"#;
    assert_eq!(Change::from_bytes(avro).unwrap().to_bytes(), avro);

    let protobuf = json!({
        "change": "register", "subject": "p", "version": 1, "id": 2, "schemaType": "PROTOBUF",
        "schema": "edition 2099", "identity": vec![0; 32],
    });
    let server = Server::replay([serde_json::from_value(protobuf).unwrap()]);
    assert_eq!(server.registry.decide("GET", "/schemas/ids/2/schema", "", b"").body, "edition 2099");
}
