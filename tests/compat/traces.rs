//! Spans of HTTP calls and Kafka records, decoded with the official OTLP definitions.

use crate::{
    compat::tools::Service,
    support::{http, kafka_client::KafkaClient, traces::*, wait},
};
use serde_json::{Value as Json, json};
use tollgate_protocol::kafka::records::{BatchWriter, Compression, NewRecord};

#[test]
fn sampled_spans_have_caller_as_parent_and_omit_parameters() {
    let collector = Service::start("collector.py");
    let server = traced(collector.address, 1.0, ":");
    let select = "/api/v1/procedures/CARDS.select";
    assert_eq!(post(&server, select, &traceparent(1, "01")), 200);
    assert_eq!(post(&server, select, &traceparent(9, "00")), 200);

    for unknown in
        [format!("/api/v1/procedures/{CARD}"), format!("/{CARD}"), format!("/api/v1/decisions/{CARD}")]
    {
        assert_ne!(post(&server, &unknown, &traceparent(9, "01")), 200);
    }
    assert_eq!(post(&server, "/api/v1/wallet/spends", &traceparent(2, "01")), 422);

    let mut batch = BatchWriter::new();
    let recharge = format!("{CARD},500,1");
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

    wait::until_true(|| spans(&server, "sent") + spans(&server, "dropped") >= 4).unwrap();
    let collected = http::get(collector.address, "/").unwrap().json();
    let [procedure, policy, record, root] = &collected.as_array().unwrap()[..] else {
        panic!("{collected:#}")
    };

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
