//! Imports with an external schema registry, which answers as Confluent's API reference describes.

use crate::support::{
    Server, Settings, ad_hoc,
    import::{self, Source, dead_letters, wait_for_offsets, wait_for_state},
};
use parking_lot::Mutex;
use rdkafka::{
    message::{Header, OwnedHeaders},
    producer::BaseRecord,
};
use serde_json::json;
use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    sync::Arc,
};

const PREFIX: &[u8] = b"\0\0\0\0\x07";
const GUID_HEADER: &[u8] = b"\x01ABCDEFGHIJKLMNOP";

/// A source broker, a registry with one schema, and a server that imports the topic `tags` into a table.
struct Setup {
    source: Source,
    server: Server,
    /// If this is set, every request to the registry gets it as the body of a 404 response.
    outage: Arc<Mutex<Option<&'static str>>>,
    _broker: Server,
}

fn respond(path: &str, outage: Option<&str>) -> (u16, String) {
    let fields = json!([{ "name": "card", "type": "long" }]);
    let schema = json!({ "type": "record", "name": "Tag", "fields": fields }).to_string();
    match (outage, path) {
        (Some(body), _) => (404, body.to_string()),
        (None, "/schemas/ids/7" | "/schemas/guids/41424344-4546-4748-494a-4b4c4d4e4f50") => {
            (200, json!({ "schema": schema }).to_string())
        }
        _ => (404, json!({ "error_code": 40403, "message": "Schema not found" }).to_string()),
    }
}

impl Setup {
    fn new() -> Setup {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let registry = format!("[schema_registry]\nurl = 'http://{}'\n", listener.local_addr().unwrap());
        let outage = Arc::new(Mutex::new(None));
        let shared = outage.clone();
        std::thread::spawn(move || {
            for mut socket in listener.incoming().flatten() {
                let lines = BufReader::new(&socket).lines().map_while(Result::ok);
                let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
                let (status, body) =
                    respond(head.split([' ', '?']).nth(1).unwrap_or_default(), *shared.lock());
                let _ = write!(socket, "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}");
            }
        });

        let topic = "[[kafka.topics]]\nname = 'tags'\npartitions = 1\n";
        let broker = Server::with(&Settings { sections: topic, ..Settings::default() });
        let dynamic_sections =
            import::section("tags", broker.kafka, "table = 'tags'\nformat = 'avro'") + &registry;
        let server = Server::with(&Settings { dynamic_sections, ..Settings::default() });
        server.volt_sql("CREATE TABLE tags (card BIGINT NOT NULL PRIMARY KEY)");

        Setup { source: Source::connect(broker.kafka, &[]), server, outage, _broker: broker }
    }

    /// Sends the Avro record of a card, which must be below 64.
    fn send(&self, prefix: &[u8], header: Option<&[u8]>, card: u8) {
        let value = [prefix, &[2 * card]].concat();
        let headers = header.map(|value| Header { key: "__value_schema_id", value: Some(value) });
        let headers = headers.into_iter().fold(OwnedHeaders::new(), OwnedHeaders::insert);
        self.source.0.send(BaseRecord::<(), _>::to("tags").payload(&value).headers(headers)).unwrap();
        self.source.flush();
    }

    fn cards(&self) -> Vec<i64> {
        let rows = ad_hoc::rows(&mut self.server.connect(), "SELECT card FROM tags ORDER BY card");
        rows.iter().map(|row| row[0].as_integer().unwrap()).collect()
    }
}

#[test]
fn only_the_registry_can_say_that_a_schema_is_missing() {
    let setup = Setup::new();
    let pages = ["404 page not found", r#"{"error_code": 404, "message": "no such route"}"#];
    *setup.outage.lock() = Some(pages[0]);
    setup.send(PREFIX, None, 1);
    setup.send(b"\0\0\0\0\x08", None, 2);

    for (page, reason) in pages.into_iter().zip(["page not found", "no such route"]) {
        *setup.outage.lock() = Some(page);
        import::wait_for(&setup.server, "tags", |status| status["error"].to_string().contains(reason));
        wait_for_state(&setup.server, "tags", "waiting");
    }

    *setup.outage.lock() = None;
    assert_eq!(wait_for_offsets(&setup.server, "tags", 2)["dead_letters"], 1);
    assert_eq!(setup.cards(), [1]);
}

#[test]
fn schema_id_can_be_in_a_header() {
    let setup = Setup::new();
    setup.send(b"", Some(GUID_HEADER), 1);
    setup.send(b"", Some(PREFIX), 2);
    setup.send(PREFIX, None, 3);
    setup.send(b"", Some(GUID_HEADER), 4);

    setup.send(b"", Some(b"\x01short"), 5);
    setup.send(b"", Some(b"\x01abcdefghijklmnop"), 6);
    setup.send(GUID_HEADER, None, 7);

    let headers = OwnedHeaders::new().insert(Header { key: "__key_schema_id", value: Some(GUID_HEADER) });
    setup.source.0.send(BaseRecord::<[u8], ()>::to("tags").key(&[2 * 4]).headers(headers)).unwrap();
    setup.source.flush();

    wait_for_offsets(&setup.server, "tags", 8);
    assert_eq!(setup.cards(), [1, 2, 3]);

    let letters = format!("{:?}", dead_letters(&setup.server, "tags"));
    for reason in ["no valid schema ID", "unknown schema ID 61626364-", "missing Confluent header"] {
        assert!(letters.contains(reason), "{reason}: {letters}");
    }
}
