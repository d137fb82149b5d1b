//! Sends train events and recharges to Kafka topics with an idempotent producer.
//!
//! Only delivery is measured, not the results of the procedures that the topics invoke.

use super::{DRAIN_TIMEOUT, DriverContext, cards::RechargeSchedule, trains::Timetable};
use crate::simulate::{cards::Recharge, tally::CallTally, trains::TrainEvent};
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rdkafka::{
    ClientConfig, ClientContext,
    config::{FromClientConfigAndContext, RDKafkaLogLevel},
    error::KafkaError,
    message::DeliveryResult,
    producer::{BaseRecord, Producer as _, ProducerContext, ThreadedProducer},
    types::RDKafkaErrorCode,
};
use std::{sync::Arc, time::Instant};
use tollgate_client::{Credentials, ServerAddress};
use tollgate_schema::value::Value;

const TRAIN_TOPIC: &str = "TRAINTOPIC";
const RECHARGE_TOPIC: &str = "RECHARGE";
/// The delivery timeout for a record.
const DELIVERY_MAX_MS: &str = "10000";

/// Forwards a librdkafka log message at debug level.
pub fn log(level: RDKafkaLogLevel, facility: &str, message: &str) {
    tracing::debug!(target: "librdkafka", ?level, facility, "{message}");
}

/// Reads the credentials for `node` from the environment.
///
/// # Errors
/// Fails if they require TLS or SCRAM and librdkafka was built without OpenSSL.
pub fn credentials(node: &ServerAddress) -> Result<Credentials> {
    let credentials = Credentials::from_env()?;
    if !credentials.user.is_empty() || credentials.uses_tls(node) {
        let features = ClientConfig::new().create_native_config()?.get("builtin.features")?;
        ensure!(
            features.split(',').any(|feature| feature == "ssl"),
            "the Kafka client in this build does not support SCRAM or TLS; rebuild with `--features \
             kafka-tls`, or connect without credentials and TLS"
        );
    }

    Ok(credentials)
}

/// Returns the librdkafka configuration for the Kafka port at `address` (`host:port`). It uses TLS if
/// connections to `node` do.
pub fn client_config(address: &str, node: &ServerAddress) -> Result<ClientConfig> {
    let credentials = credentials(node)?;
    let mut config = ClientConfig::new();
    let sasl = if credentials.user.is_empty() { "" } else { "sasl_" };
    let transport = if credentials.uses_tls(node) { "ssl" } else { "plaintext" };
    config.set("bootstrap.servers", address).set("security.protocol", format!("{sasl}{transport}"));

    if !credentials.user.is_empty() {
        config.set("sasl.mechanism", "SCRAM-SHA-256");
        config.set("sasl.username", &credentials.user).set("sasl.password", &credentials.password);
    }
    if let Some(authorities) = &credentials.ca_file {
        config.set("ssl.ca.location", authorities.to_string_lossy());
    }
    if let Some((certificate, key)) = &credentials.certificate {
        config.set("ssl.certificate.location", certificate.to_string_lossy());
        config.set("ssl.key.location", key.to_string_lossy());
    }

    Ok(config)
}

/// A producer context that counts delivery reports.
struct Counter(Arc<Mutex<CallTally>>);

impl ClientContext for Counter {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        log(level, facility, message);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!(target: "librdkafka", "{error}: {reason}");
    }
}

impl ProducerContext for Counter {
    /// The time at which the record was due.
    type DeliveryOpaque = Box<Instant>;

    fn delivery(&self, result: &DeliveryResult<'_>, due: Box<Instant>) {
        let mut tally = self.0.lock();
        tally.latency.record(due.elapsed());
        match result {
            Ok(_) => tally.done += 1,
            Err((error, _)) => tally.failures.add(&error.to_string()),
        }
    }
}

/// A producer for one topic.
struct Sender {
    producer: ThreadedProducer<Counter>,
    topic: &'static str,
    tally: Arc<Mutex<CallTally>>,
}

impl Sender {
    fn open(
        kafka: &str,
        drive: &DriverContext,
        topic: &'static str,
        tally: &Arc<Mutex<CallTally>>,
    ) -> Result<Sender> {
        let mut config = client_config(kafka, &drive.server)?;
        config.set("client.id", "tollgate-simulator");
        config.set("acks", "all").set("enable.idempotence", "true").set("linger.ms", "5");
        config.set("message.timeout.ms", DELIVERY_MAX_MS);
        config.set("queue.buffering.max.messages", drive.window.to_string());

        let producer = ThreadedProducer::from_config_and_context(&config, Counter(tally.clone()));
        let producer = producer.with_context(|| format!("cannot create a producer for {kafka}"))?;
        Ok(Sender { producer, topic, tally: tally.clone() })
    }

    /// Sends a record. A full queue fails the record instead of blocking, so the send rate is maintained.
    fn send(&self, value: &str, due: Instant) -> Result<()> {
        let record = BaseRecord::<(), str, _>::with_opaque_to(self.topic, Box::new(due)).payload(value);
        match self.producer.send(record) {
            Ok(()) => Ok(()),
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => {
                self.tally.lock().failures.add("the producer's queue is full");
                Ok(())
            }
            Err((error, _)) => Err(error).with_context(|| format!("cannot send a record to {}", self.topic)),
        }
    }

    /// Waits for the outstanding delivery reports.
    fn finish(self) -> Result<()> {
        self.producer
            .flush(DRAIN_TIMEOUT)
            .with_context(|| format!("cannot flush the records for {}", self.topic))
    }
}

/// Sends train events to the Kafka port at `kafka`. See [`super::trains::trains`].
pub fn trains(drive: &DriverContext, kafka: &str, speed: f64, tally: &Arc<Mutex<CallTally>>) -> Result<()> {
    let sender = Sender::open(kafka, drive, TRAIN_TOPIC, tally)?;
    let mut timetable = Timetable::new(speed);
    while let Some(events) = timetable.next(drive) {
        for (event, time_us, due) in events {
            sender.send(&train_text(&event, time_us), due)?;
        }
    }

    sender.finish()
}

/// Sends recharges to the Kafka port at `kafka`. See [`super::cards::recharges`].
pub fn recharges(
    drive: &DriverContext,
    kafka: &str,
    per_second: f64,
    cards: i32,
    random: SmallRng,
    tally: &Arc<Mutex<CallTally>>,
) -> Result<()> {
    let sender = Sender::open(kafka, drive, RECHARGE_TOPIC, tally)?;
    let mut recharges = RechargeSchedule::new(per_second, cards, random);
    while let Some(batch) = recharges.next(drive) {
        for (recharge, due) in batch {
            sender.send(&recharge_text(&recharge), due)?;
        }
    }

    sender.finish()
}

fn train_text(event: &TrainEvent, time_us: i64) -> String {
    let train = event.train_id;
    let station = event.station_id;
    format!("{train},{station},{},{}", event.activity as i8, Value::Timestamp(time_us))
}

fn recharge_text(recharge: &Recharge) -> String {
    format!("{},{},{}", recharge.card_id, recharge.amount_cents, recharge.station_id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulate::trains::Activity;

    #[test]
    fn records_are_csv_in_parameter_order() {
        let event = TrainEvent { train_id: 3, station_id: 17, activity: Activity::Departure, time_us: 0 };
        assert_eq!(train_text(&event, 86_400_000_001), "3,17,1,1970-01-02 00:00:00.000001");
        let recharge = Recharge { card_id: 9, amount_cents: 2_000, station_id: 4 };
        assert_eq!(recharge_text(&recharge), "9,2000,4");
    }
}
