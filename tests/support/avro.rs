//! A server with Avro topics, and clients for its topics and its schema registry.

use super::{Server, Settings, http, line, wait};
use rdkafka::{
    ClientConfig,
    consumer::{BaseConsumer, Consumer as _},
    message::OwnedMessage,
};
use serde_json::Value as Json;
use std::{net::SocketAddr, time::Duration};

const TOPICS: &str = r#"
[[kafka.topics]]
name = "recharges.avro"
procedure = "RechargeCard"
properties = { "topic.format" = "avro" }
[[kafka.topics]]
name = "alerts.avro"
stream = "CARD_ALERT_EXPORT"
properties = { "topic.format" = "avro", "config.avro.namespace" = "tollgate" }
[[kafka.topics]]
name = "alerts.json"
stream = "CARD_ALERT_EXPORT"
properties = { "topic.format" = "json" }
"#;

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// Starts a metro server with three cards. `sections` is appended to its configuration.
pub(crate) fn start(sections: String) -> Server {
    let server =
        Server::with(&Settings { sections: TOPICS, dynamic_sections: sections, ..Settings::default() });
    line::load(&server);

    let mut connection = server.connect();
    for card in 1..=3 {
        line::new_card(&mut connection, card, 0);
    }

    server
}

/// Returns the first `count` records of a topic.
pub(crate) fn read(server: &Server, topic: &str, count: usize) -> Vec<OwnedMessage> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", server.kafka.to_string()).set("auto.offset.reset", "earliest");
    config.set("group.id", "avro").set("enable.auto.commit", "false");

    let consumer: BaseConsumer = config.create().expect("a client");
    let mut all = rdkafka::TopicPartitionList::new();
    for part in 0..4 {
        all.add_partition_offset(topic, part, rdkafka::Offset::Beginning).expect("a partition");
    }
    consumer.assign(&all).expect("cannot assign the partitions");

    let mut messages = Vec::new();
    let finished = wait::until_true(|| {
        while let Some(message) = consumer.poll(Duration::from_millis(100)) {
            messages.push(message.expect("a record").detach());
        }
        messages.len() >= count
    });
    assert!(
        finished.is_some() && messages.len() == count,
        "expected {count} records in {topic}, got {messages:?}"
    );

    messages
}

pub(crate) fn get(registry: SocketAddr, path: &str) -> Json {
    let reply = http::get(registry, path).expect("a response");
    assert_eq!(reply.status, 200, "{path}: {}", reply.body);
    reply.json()
}

pub(crate) fn post(registry: SocketAddr, path: &str, body: &Json) -> (u16, Json) {
    let reply = http::post(registry, path, CONTENT_TYPE, &body.to_string()).expect("a response");
    (reply.status, reply.json())
}
