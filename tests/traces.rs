//! Spans of calls over HTTP and of Kafka's records, as a collector decodes them; a collector that is away.

use crate::support::{Server, Settings, http, kafka_client::KafkaClient, line, service::Service, wait};
use serde_json::{Value as Json, json};
use std::net::{SocketAddr, TcpListener};
use tollgate_engine::records::{BatchWriter, Compression, NewRecord};

const CARD: i32 = 424_242;

fn traced(collector: SocketAddr, sample: f64) -> Server {
    let made = format!(
        "[traces]\nendpoint = \"http://{collector}\"\nsample = {sample}\nheaders = {{ x-key = \"of the collector\" }}\n"
    );
    let packs = vec![concat!(env!("CARGO_MANIFEST_DIR"), "/procedures/packs/wallet").into()];
    let server = Server::with(&Settings { made, packs, ..Settings::default() });
    line::load(&server);
    line::new_card(&mut server.connect(), CARD, 100);
    server
}

fn traceparent(trace: u8, flags: &str) -> String {
    format!("00-{trace:032x}-00f067aa0ba902b7-{flags}")
}

fn post(server: &Server, path: &str, traceparent: &str) -> u16 {
    let headers = format!("Content-Type: application/json\r\ntraceparent: {traceparent}");
    http::post_with(server.http, path, &headers, &json!({ "parameters": [CARD] }).to_string()).unwrap().status
}

fn spans(server: &Server, outcome: &str) -> u64 {
    let (text, name) =
        (http::get(server.http, "/metrics").unwrap().body, format!("{{outcome=\"{outcome}\"}} "));
    let count = text.lines().find_map(|line| line.strip_prefix("tollgate_spans_total")?.strip_prefix(&name));
    count.unwrap().parse().unwrap()
}

#[test]
fn sampled_calls_are_children_of_their_callers_and_show_no_parameter() {
    let Some(collector) = Service::start("collector.py") else { return };
    let server = traced(collector.address, 1.0);
    let select = "/api/v1/procedures/CARDS.select";
    assert_eq!(post(&server, select, &traceparent(1, "01")), 200);
    assert_eq!(post(&server, select, &traceparent(9, "00")), 200);
    for unknown in
        [format!("/api/v1/procedures/{CARD}"), format!("/{CARD}"), format!("/api/v1/decisions/{CARD}")]
    {
        assert_ne!(post(&server, &unknown, &traceparent(9, "01")), 200);
    }
    assert_eq!(post(&server, "/api/v1/wallet/spends", &traceparent(2, "01")), 422);
    let (mut batch, recharge) = (BatchWriter::new(), format!("{CARD},500,1"));
    for parent in [traceparent(9, "00"), traceparent(3, "01")] {
        let headers = &[("traceparent", Some(parent.as_bytes()))];
        batch.push(&NewRecord { value: Some(recharge.as_bytes()), headers, ..NewRecord::default() });
    }
    KafkaClient::connect(&server).produce(
        "RECHARGE",
        0,
        batch.finish(Compression::None, None).unwrap().into(),
    );
    assert_eq!(post(&server, select, "malformed"), 200);

    wait::until(|| (spans(&server, "sent") + spans(&server, "dropped") >= 4).then_some(())).unwrap();
    let taken = http::get(collector.address, "/").unwrap().json();
    let [procedure, policy, record, root] = &taken.as_array().unwrap()[..] else { panic!("{taken:#}") };
    let child = |trace: u8, name: &str, kind: &str, attributes: Json| {
        json!({ "trace": format!("{trace:032x}"), "parent": "00f067aa0ba902b7", "name": name, "kind": kind,
            "status": "STATUS_CODE_UNSET", "service": "tollgate", "attributes": attributes })
    };
    let over_http = |trace, path: &str, procedure: &str, status: u16| {
        let attributes = json!({ "http.request.method": "POST", "http.route": path,
            "db.stored_procedure.name": procedure, "http.response.status_code": status });
        child(trace, &format!("POST {path}"), "SPAN_KIND_SERVER", attributes)
    };
    assert_eq!(*procedure, over_http(1, select, "CARDS.select", 200));
    assert_eq!(*policy, over_http(2, "/api/v1/wallet/spends", "Spend", 422));
    let attributes = json!({ "messaging.system": "kafka", "messaging.operation.type": "process",
        "messaging.destination.name": "RECHARGE", "messaging.batch.message_count": 2,
        "db.stored_procedure.name": "RechargeCard" });
    assert_eq!(*record, child(3, "process RECHARGE", "SPAN_KIND_CONSUMER", attributes));
    assert_eq!((&root["parent"], &root["attributes"]), (&json!(""), &procedure["attributes"]));
}

#[test]
fn calls_are_answered_while_the_collector_is_silent() {
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = traced(collector.local_addr().unwrap(), 0.0);
    let call = || assert_eq!(post(&server, "/api/v1/procedures/CARDS.select", &traceparent(1, "01")), 200);
    call();
    let unanswered = collector.accept().unwrap();
    (0..20).for_each(|_| call());
    drop((unanswered, collector));
    wait::until(|| (spans(&server, "dropped") == 21).then_some(())).expect("they are counted");
    wait::until(|| server.log().contains("spans are dropped").then_some(())).expect("it is logged");
    assert_eq!((spans(&server, "sent"), server.log().matches("spans are dropped").count()), (0, 1));
}
