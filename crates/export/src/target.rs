//! The clients with which an export reaches its Kafka cluster.

use crate::error::ExportError;
use std::time::Duration;
use tollgate_config::export::ExportConfig;
use tollgate_kafka_client::{Client as _, Connector, Producer};

/// Transaction timeout, which limits how long a crashed exporter can block `read_committed` consumers.
pub(crate) const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The topic that stores the checkpoints of exactly-once exports.
pub(crate) const PROGRESS_TOPIC: &str = "__tollgate_export_progress";

/// Validates the export's properties. The error names the invalid one.
pub(crate) fn connector(export: &ExportConfig) -> anyhow::Result<Connector> {
    let owner = format!("export {}", export.name);
    Connector::new(&owner, &export.brokers, &export.properties, &export.token_command)
}

/// Waits for `wait`, and collects the producer's delivery reports and errors.
pub(crate) fn poll(producer: &Producer, wait: Duration) {
    producer.poll(wait);
    producer.handle_events();
}

/// Creates a producer that stops at the first undeliverable row, so that no later row is delivered.
pub(crate) fn gapless_producer(connector: &Connector, rows: usize) -> Result<Producer, ExportError> {
    producer(connector, rows, &[("enable.gapless.guarantee", "true")])
}

pub(crate) fn transactional_producer(
    connector: &Connector,
    rows: usize,
    id: &str,
) -> Result<Producer, ExportError> {
    let timeout_ms = TRANSACTION_TIMEOUT.as_millis().to_string();
    producer(connector, rows, &[("transactional.id", id), ("transaction.timeout.ms", &timeout_ms)])
}

/// Creates an idempotent producer that retries until it is dropped. `rows` is the default queue capacity.
fn producer(
    connector: &Connector,
    rows: usize,
    properties: &[(&str, &str)],
) -> Result<Producer, ExportError> {
    let connector = connector.with_defaults(&[("queue.buffering.max.messages", &rows.to_string())]);
    let idempotent = [("enable.idempotence", "true"), ("acks", "all"), ("message.timeout.ms", "0")];
    Ok(connector.producer(&[&idempotent, properties].concat())?)
}
