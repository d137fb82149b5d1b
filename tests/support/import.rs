//! Produces records to a source cluster, and watches a server import them.

use super::{Server, http, wait};
use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    error::KafkaError,
    message::Headers,
    producer::{BaseProducer, BaseRecord, Producer},
};
use serde_json::Value as Json;
use std::{collections::BTreeMap, net::SocketAddr};

/// Returns an `[[import]]` section for the topic with the import's name. `keys` must set the target.
pub(crate) fn section(name: &str, brokers: SocketAddr, keys: &str) -> String {
    format!("[[import]]\nname = '{name}'\nbrokers = '{brokers}'\ntopic = '{name}'\n{keys}\n")
}

/// An idempotent producer.
pub(crate) struct Source(pub(crate) BaseProducer);

impl Source {
    pub(crate) fn connect(brokers: SocketAddr, properties: &[(&str, &str)]) -> Source {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", brokers.to_string()).set("enable.idempotence", "true");
        for (property, value) in properties {
            config.set(*property, *value);
        }
        Source(config.create().expect("cannot create a producer"))
    }

    pub(crate) fn send(&self, record: BaseRecord<'_, str, str>) {
        self.0.send(record).map_err(|(error, _)| error).expect("the queue has space");
    }

    /// Sends records to one partition, and waits until they are stored.
    pub(crate) fn produce(
        &self,
        topic: &str,
        partition: i32,
        values: impl IntoIterator<Item = impl ToString>,
    ) {
        for value in values {
            self.send(BaseRecord::to(topic).partition(partition).key("").payload(value.to_string().as_str()));
        }
        self.flush();
    }

    pub(crate) fn flush(&self) {
        self.0.flush(wait::TIMEOUT).expect("the records were not delivered");
    }
}

/// Returns the status of an import, or null if the server cannot report it yet.
pub(crate) fn status(server: &Server, name: &str) -> Json {
    let reply = http::get(server.http, "/api/v1/imports").ok().filter(|reply| reply.status == 200);
    let imports = reply.map_or(Json::Null, |reply| reply.json()["imports"].take());
    imports
        .as_array()
        .into_iter()
        .flatten()
        .find(|import| import["name"] == name)
        .cloned()
        .unwrap_or_default()
}

/// Waits until the status of an import meets a condition, and returns it.
#[track_caller]
pub(crate) fn wait_for(server: &Server, name: &str, condition: impl Fn(&Json) -> bool) -> Json {
    let found = wait::until(|| Some(status(server, name)).filter(&condition));
    found.unwrap_or_else(|| panic!("{:#}", status(server, name)))
}

/// Waits until an import is in `state`, and returns its error.
#[track_caller]
pub(crate) fn wait_for_state(server: &Server, name: &str, state: &str) -> String {
    let status = wait_for(server, name, |status| status["state"] == state);
    status["error"].as_str().unwrap_or_default().to_string()
}

/// Waits until the stored offsets of an import add up to `total` and it has no lag, and returns its status.
#[track_caller]
pub(crate) fn wait_for_offsets(server: &Server, name: &str, total: i64) -> Json {
    wait_for(server, name, |status| {
        let partitions = status["partitions"].as_array().into_iter().flatten();
        partitions.filter_map(|partition| partition["next_offset"].as_i64()).sum::<i64>() == total
            && status["lag_records"] == 0
    })
}

/// Returns the headers of an import's dead letters, each with its value under the name `value`.
pub(crate) fn dead_letters(server: &Server, name: &str) -> Vec<BTreeMap<String, String>> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", server.kafka.to_string()).set("group.id", "test");
    // The completion of an automatic commit would end a poll early, which looks like a timeout.
    config.set("enable.auto.commit", "false");
    let consumer: BaseConsumer = config.set("enable.partition.eof", "true").create().expect("a consumer");

    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_range(&format!("{name}.errors"), 0, i32::from(server.partitions) - 1);
    assignment.set_all_offsets(Offset::Beginning).expect("a valid offset");
    consumer.assign(&assignment).expect("cannot assign partitions");

    let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
    let mut letters = Vec::new();
    let mut unfinished = server.partitions;
    while unfinished > 0 {
        match consumer.poll(wait::TIMEOUT).expect("timed out waiting for a record") {
            Err(KafkaError::PartitionEOF(_)) => unfinished -= 1,
            Err(error) => panic!("{error}"),
            Ok(message) => {
                let headers = message.headers().expect("a dead letter has headers").iter();
                let headers = headers.map(|header| (header.key.to_string(), text(header.value)));
                letters.push(headers.chain([("value".to_string(), text(message.payload()))]).collect());
            }
        }
    }

    letters
}

/// Returns a figure of a table's storage status, such as `rows`.
pub(crate) fn table_status(server: &Server, name: &str, figure: &str) -> Option<i64> {
    let status = http::get(server.http, "/api/v1/status").unwrap().json();
    let mut tables = status["storage"]["tables"].as_array().unwrap().iter();
    tables.find(|table| table["name"] == name).and_then(|table| table[figure].as_i64())
}
