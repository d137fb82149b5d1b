//! Avro topics and the built-in schema registry.

use crate::support::{
    Server,
    avro::{get, post, read, start},
    http, line,
};
use rdkafka::{Message as _, message::OwnedMessage};
use serde_json::{Value as Json, json};
use tollgate_schema::value::Value;

/// Two topics can publish the same stream in different formats.
#[test]
fn one_stream_in_two_formats() {
    let server = start(String::new());
    for (card, cents) in [(1, 500), (2, 700)] {
        let arguments = [card, cents, 1].map(Value::Integer);
        line::succeed(&mut server.connect(), "RechargeCard", &arguments);
    }

    for _ in 0..2 {
        let json = read(&server, "alerts.json", 2);
        let is_json = |message: &OwnedMessage| serde_json::from_slice::<Json>(message.payload()?).ok();
        assert!(json.iter().all(|message| is_json(message).is_some()), "{json:?}");

        let avro = read(&server, "alerts.avro", 2);
        let is_avro = |message: &OwnedMessage| message.payload().is_some_and(|value| value[0] == 0);
        assert!(avro.iter().all(is_avro), "{avro:?}");
    }
}

/// Registered schemas keep their IDs after a crash, including subjects with special characters.
#[test]
fn schema_registry_survives_crash() {
    let mut server = Server::start();
    let schema =
        |name: &str| json!({ "schema": format!(r#"{{"type":"record","name":"{name}","fields":[]}}"#) });
    let mut ids = Vec::new();

    for (subject, name) in [("plain", "A"), ("a%2Fb%20c", "B"), ("plain%20", "C")] {
        let (status, response) = post(server.http, &format!("/subjects/{subject}/versions"), &schema(name));
        assert_eq!(status, 200, "{response}");
        ids.push(response["id"].clone());
    }

    let reply = http::get(server.http, "/subjects/nobody/versions").expect("the server responds");
    assert_eq!((reply.status, reply.json()["error_code"].clone()), (404, json!(40401)));

    let (status, response) = post(server.http, "/subjects/plain/versions", &json!({ "schema": "{" }));
    assert_eq!((status, response["error_code"].clone()), (422, json!(42201)), "{response}");

    server.kill();
    server.restart();
    assert_eq!(get(server.http, "/subjects"), json!(["a/b c", "plain", "plain "]));
    assert_eq!(get(server.http, "/subjects/"), get(server.http, "/subjects"));

    for ((subject, name), id) in [("plain", "A"), ("a%2Fb%20c", "B"), ("plain%20", "C")].iter().zip(ids) {
        let found = get(server.http, &format!("/subjects/{subject}/versions/latest"));
        assert_eq!(found["id"], id, "{name}");
        let text = get(server.http, &format!("/schemas/ids/{id}"));
        assert_eq!(text["schema"], schema(name)["schema"]);
    }

    let (_, response) = post(server.http, "/subjects/new/versions", &schema("D"));
    assert_eq!(response["id"], 4, "schema IDs must continue after a restart");
}

#[test]
fn topics_include_a_column_that_their_stream_gains() {
    let mut server = Server::start();
    let sql = |server: &Server, text: &str| server.post_ok("/api/v1/sql", &json!({ "sql": text }));
    sql(
        &server,
        "CREATE STREAM paid PARTITION ON COLUMN id (id INTEGER NOT NULL);
        CREATE TOPIC USING STREAM paid PROPERTIES (topic.format=avro)",
    );
    let values = |server: &Server, count| {
        Vec::from_iter(read(server, "paid", count).iter().map(|message| message.payload().unwrap().to_vec()))
    };

    sql(&server, "INSERT INTO paid VALUES (1)");
    assert_eq!(values(&server, 1), [[0, 0, 0, 0, 1, 2]]);

    sql(&server, "ALTER STREAM paid ADD COLUMN country VARCHAR(2)");
    sql(&server, "INSERT INTO paid VALUES (1, 'AT')");
    let expected = [&[0, 0, 0, 0, 2, 2, 0][..], &[0, 0, 0, 0, 2, 2, 2, 4, b'A', b'T']];
    assert_eq!(values(&server, 2), expected);

    for change in ["ADD COLUMN n INTEGER DEFAULT 1", "ADD COLUMN n INTEGER BEFORE id", "DROP COLUMN country"]
    {
        let reply = server.http_sql(&format!("ALTER STREAM paid {change}"));
        assert!(reply.body.contains("published rows are immutable"), "{}", reply.body);
    }

    server.kill();
    server.restart();
    assert_eq!(values(&server, 2), expected);
}
