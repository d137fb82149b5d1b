//! Access to the target Kafka cluster: client configuration, delivery reports and topic creation.

use crate::{calls::Caller, client_properties, error::ExportError};
use parking_lot::Mutex;
use rdkafka::{
    ClientConfig, ClientContext,
    admin::{AdminClient, AdminOptions, NewTopic, TopicReplication},
    client::Client,
    config::{FromClientConfigAndContext, RDKafkaLogLevel},
    error::{KafkaError, RDKafkaErrorCode as Code},
    message::DeliveryResult,
    producer::{BaseProducer, Producer as _, ProducerContext},
};
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    thread,
    time::Duration,
};
use tollgate_config::export::ExportConfig;

/// Timeout for a request to the target. It is short because shutdown waits for running requests.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Transaction timeout, which limits how long a crashed exporter can block `read_committed` consumers.
pub(crate) const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The topic that stores the checkpoints of exactly-once exports.
pub(crate) const PROGRESS_TOPIC: &str = "__tollgate_export_progress";

/// The delivery reports and connection errors received from librdkafka's threads.
#[derive(Default)]
pub(crate) struct DeliveryContext {
    reports: Mutex<Vec<DeliveryReport>>,
    last_error: Mutex<Option<String>>,
    /// The number of callbacks so far, which tells whether a poll handled an event.
    callbacks: AtomicU64,
}

/// The delivery result of a row: the tag it was sent with, and the error, if any.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeliveryReport {
    pub(crate) tag: usize,
    pub(crate) failure: Option<Code>,
}

impl DeliveryContext {
    /// Returns the delivery reports received since the last call.
    pub(crate) fn take_reports(&self) -> Vec<DeliveryReport> {
        std::mem::take(&mut self.reports.lock())
    }

    /// Returns and clears the latest connection error.
    pub(crate) fn take_error(&self) -> Option<String> {
        self.last_error.lock().take()
    }
}

impl ClientContext for DeliveryContext {
    fn log(&self, _level: RDKafkaLogLevel, facility: &str, message: &str) {
        // Debug level is enough, because important events also reach the error callback.
        tracing::debug!(target: "librdkafka", facility, "{message}");
        self.callbacks.fetch_add(1, Relaxed);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!(target: "librdkafka", "{error}: {reason}");
        let text = if reason.is_empty() { error.to_string() } else { reason.to_string() };
        *self.last_error.lock() = Some(text);
        self.callbacks.fetch_add(1, Relaxed);
    }
}

impl ProducerContext for DeliveryContext {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, tag: usize) {
        let failure = match result {
            Ok(_) => None,
            Err((error, _)) => Some(error.rdkafka_error_code().unwrap_or(Code::Fail)),
        };
        self.reports.lock().push(DeliveryReport { tag, failure });
        self.callbacks.fetch_add(1, Relaxed);
    }
}

/// A producer that collects its delivery reports.
pub(crate) type Producer = BaseProducer<DeliveryContext>;

/// Sleeps for `wait`, and then collects the producer's pending delivery reports and errors.
///
/// `BaseProducer::poll` can also wait, but it spins for up to a millisecond before its timeout.
#[expect(clippy::disallowed_methods, reason = "a poll without a timeout does not spin")]
pub(crate) fn poll(producer: &Producer, wait: Duration) {
    if !wait.is_zero() {
        thread::park_timeout(wait);
    }

    // A poll without a timeout handles at most one event.
    let callbacks = &producer.context().callbacks;
    loop {
        let before = callbacks.load(Relaxed);
        producer.poll(Duration::ZERO);
        if callbacks.load(Relaxed) == before {
            return;
        }
    }
}

/// Returns the configuration shared by all clients of an export.
pub(crate) fn config(export: &ExportConfig) -> ClientConfig {
    let mut config = ClientConfig::new();
    for (property, value) in &export.properties {
        config.set(property, value);
    }

    config.set("bootstrap.servers", &export.brokers);
    config
}

/// Returns the configuration of an idempotent producer that retries indefinitely. `rows` is the default queue
/// capacity.
pub(crate) fn producer_config(export: &ExportConfig, rows: usize) -> ClientConfig {
    let mut config = config(export);
    config.set("enable.idempotence", "true").set("acks", "all").set("message.timeout.ms", "0");
    if !export.properties.contains_key("queue.buffering.max.messages") {
        config.set("queue.buffering.max.messages", rows.to_string());
    }

    config
}

/// Returns the configuration of a producer that stops at the first undeliverable row, so that no later row is
/// delivered.
pub(crate) fn gapless_config(export: &ExportConfig, rows: usize) -> ClientConfig {
    let mut config = producer_config(export, rows);
    config.set("enable.gapless.guarantee", "true");
    config
}

/// Returns the configuration of a transactional producer.
pub(crate) fn transactional_config(export: &ExportConfig, rows: usize, id: &str) -> ClientConfig {
    let mut config = producer_config(export, rows);
    config.set("transactional.id", id);
    config.set("transaction.timeout.ms", TRANSACTION_TIMEOUT.as_millis().to_string());
    config
}

/// Validates the export's properties with librdkafka. The error names the invalid property.
pub(crate) fn check(export: &ExportConfig) -> anyhow::Result<()> {
    client_properties::check(&format!("export {}", export.name), &producer_config(export, 1))
}

pub(crate) fn producer(config: &ClientConfig) -> Result<Producer, ExportError> {
    let created = Producer::from_config_and_context(config, DeliveryContext::default());
    created.map_err(ExportError::kafka("creating a producer"))
}

/// A topic that must exist.
pub(crate) struct TopicSpec<'a> {
    pub(crate) name: &'a str,
    pub(crate) partitions: i32,
    /// Whether only the last record of each key is retained.
    pub(crate) is_compacted: bool,
}

/// Creates missing topics and returns a description of any failures. A failure to create a topic is not
/// returned as an error, because the topic may already exist.
pub(crate) fn create_topics(
    caller: &Caller,
    config: &ClientConfig,
    wanted: &[TopicSpec<'_>],
) -> Result<Option<String>, ExportError> {
    let operation = "creating topics";
    let admin = AdminClient::from_config_and_context(config, DeliveryContext::default());
    let admin = admin.map_err(ExportError::kafka(operation))?;
    let topics: Vec<NewTopic<'_>> = wanted
        .iter()
        .map(|wanted| {
            let topic = NewTopic::new(wanted.name, wanted.partitions, TopicReplication::Fixed(-1));
            if !wanted.is_compacted {
                return topic;
            }

            // Use small segments, because Kafka compacts only closed ones.
            topic
                .set("cleanup.policy", "compact")
                .set("segment.bytes", "8388608")
                .set("min.cleanable.dirty.ratio", "0.1")
        })
        .collect();

    let options =
        AdminOptions::new().request_timeout(Some(REQUEST_TIMEOUT)).operation_timeout(Some(REQUEST_TIMEOUT));
    let results = match caller.block_on(admin.create_topics(&topics, &options)) {
        Ok(results) => results,
        Err(error) => return Ok(Some(error.to_string())),
    };
    let reasons = results.into_iter().filter_map(|result| match result {
        Ok(_) | Err((_, Code::TopicAlreadyExists)) => None,
        Err((topic, code)) => Some(format!("cannot create topic {topic}: {code}")),
    });

    Ok(reasons.reduce(|all, reason| format!("{all}; {reason}")))
}

/// Returns the number of partitions of a topic.
pub(crate) fn partition_count<C: ClientContext>(client: &Client<C>, topic: &str) -> Result<i32, ExportError> {
    let operation = "fetching topic metadata";
    let metadata =
        client.fetch_metadata(Some(topic), REQUEST_TIMEOUT).map_err(ExportError::kafka(operation))?;
    let found = metadata.topics().iter().find(|found| found.name() == topic);
    let count = found.filter(|found| found.error().is_none()).map_or(0, |found| found.partitions().len());

    match i32::try_from(count) {
        Ok(count) if count > 0 => Ok(count),
        _ => Err(ExportError::NoTopic(topic.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client_properties::has_openssl;
    use rdkafka::producer::{BaseRecord, PurgeConfig};
    use tollgate_config::Config;
    use tollgate_sys::clock;

    #[test]
    fn poll_sleeps_instead_of_spinning() {
        const POLLS: u32 = 200;
        const WAIT: Duration = Duration::from_millis(1);

        let producer = producer(&ClientConfig::new()).unwrap();
        let before = clock::thread_time();
        for _ in 0..POLLS {
            poll(&producer, WAIT);
        }

        let cpu_time = clock::thread_time() - before;
        assert!(cpu_time < POLLS * WAIT / 3, "{cpu_time:?}");
    }

    #[test]
    fn poll_collects_all_pending_reports() {
        // The reports of each topic are a separate event.
        let producer = producer(&ClientConfig::new()).unwrap();
        for (tag, topic) in ["a", "b", "c"].into_iter().enumerate() {
            producer.send(BaseRecord::<(), _, _>::with_opaque_to(topic, tag).payload("row")).unwrap();
        }
        producer.purge(PurgeConfig::default().queue());

        poll(&producer, Duration::ZERO);
        assert_eq!(producer.context().take_reports().len(), 3);
    }

    #[test]
    fn properties_are_validated_by_librdkafka() {
        let check_one = |property: &str| {
            let text = format!(
                "[[export]]\nname = \"e\"\nbrokers = \"b\"\nstreams = [\"s\"]\n[export.properties]\n{property}"
            );
            check(&Config::parse(&text).unwrap().export[0]).map_err(|error| error.to_string())
        };
        assert_eq!(check_one("\"linger.ms\" = \"50\""), Ok(()));
        assert_eq!(check_one("\"compression.type\" = \"zstd\""), Ok(()));
        assert_eq!(check_one("'security.protocol' = 'sasl_plaintext'\n'sasl.mechanism' = 'PLAIN'"), Ok(()));

        for property in [
            "'security.protocol' = 'sasl_ssl'",
            "'sasl.mechanism' = 'SCRAM-SHA-512'",
            "'ssl.ca.location' = 'ca.pem'",
        ] {
            match check_one(property) {
                Ok(()) => assert!(has_openssl(), "{property}"),
                Err(error) => assert!(!has_openssl() && error.contains("--features kafka-tls"), "{error}"),
            }
        }

        let error = check_one("\"linger.msec\" = \"50\"").unwrap_err();
        assert!(error.starts_with("export e: properties: linger.msec: "), "{error}");

        let error = check_one("\"linger.ms\" = \"long\"").unwrap_err();
        assert!(error.contains("linger.ms"), "{error}");
    }
}
