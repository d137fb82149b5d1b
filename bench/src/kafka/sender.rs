//! A librdkafka producer that sends records at full speed or at a fixed rate, and checks their delivery.

use crate::{
    clock::now_ns,
    load::{
        open_loop::{Schedule, TICK_NS},
        poll,
    },
};
use anyhow::{Context as _, ensure};
use rdkafka::{
    ClientConfig,
    error::{KafkaError, RDKafkaErrorCode},
    producer::{BaseProducer, BaseRecord, DeliveryResult, Producer as _, ProducerContext},
};
use std::{
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Timeout for outstanding acknowledgments at the end of a run.
const FLUSH_LIMIT: Duration = Duration::from_secs(120);
/// Backoff when the producer queue is full. It is much shorter than the time the queue takes to drain.
const FULL_WAIT_NS: u64 = 10_000_000;
/// Time spent processing delivery reports after each backoff.
const FULL_POLL: Duration = Duration::from_micros(200);
const METADATA_LIMIT: Duration = Duration::from_secs(30);

/// Delivery report counters.
#[derive(Default)]
struct Delivered {
    records: AtomicU64,
    failed: AtomicU64,
}

impl rdkafka::ClientContext for Delivered {}

impl ProducerContext for Delivered {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let count = if result.is_ok() { &self.records } else { &self.failed };
        count.fetch_add(1, Ordering::Relaxed);
    }
}

pub(crate) struct Sender {
    producer: BaseProducer<Delivered>,
    topic: String,
}

impl Sender {
    /// Creates a producer with the given librdkafka properties. Fetches the topic's metadata, which creates
    /// the topic if the broker allows it.
    pub(crate) fn connect(
        address: SocketAddr,
        topic: &str,
        properties: &[(&str, &str)],
    ) -> anyhow::Result<Sender> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", address.to_string()).set("acks", "all");
        config.set("queue.buffering.max.messages", "500000").set("socket.nagle.disable", "true");
        for (name, value) in properties {
            config.set(*name, *value);
        }

        let producer: BaseProducer<Delivered> = config.create_with_context(Delivered::default())?;
        let metadata = producer.client().fetch_metadata(Some(topic), METADATA_LIMIT);
        metadata.with_context(|| format!("fetching metadata for topic {topic} from {address}"))?;
        Ok(Sender { producer, topic: topic.to_owned() })
    }

    /// Sends `value(n)` for each `n` in `0..records` at full speed. Returns acknowledged records per second.
    pub(crate) fn saturate(&self, records: u64, value: impl Fn(u64) -> String) -> anyhow::Result<f64> {
        self.saturate_keyed(records, |number| (None, value(number)))
    }

    /// Like [`Sender::saturate`], for records that may have a key.
    pub(super) fn saturate_keyed(
        &self,
        records: u64,
        record: impl Fn(u64) -> (Option<String>, String),
    ) -> anyhow::Result<f64> {
        let start_ns = now_ns();
        for number in 0..records {
            let (key, value) = record(number);
            self.send(key.as_deref(), &value)?;
            if number.is_multiple_of(1000) {
                self.producer.poll(Duration::ZERO);
            }
        }

        self.finish(records)?;
        Ok(records as f64 * 1e9 / (now_ns() - start_ns) as f64)
    }

    /// Sends records in an open loop at a fixed rate, and returns the schedule of their send times.
    pub(super) fn paced(
        &self,
        records: u64,
        records_per_s: f64,
        value: impl Fn(u64) -> String,
    ) -> anyhow::Result<Schedule> {
        let schedule = Schedule::new(now_ns(), records_per_s);
        let mut number = 0;
        while number < records {
            let now = now_ns();
            while number < records && schedule.intended_ns(number) <= now {
                self.send(None, &value(number))?;
                number += 1;
            }

            self.producer.poll(Duration::ZERO);
            let next_ns = schedule.intended_ns(number).max(now + TICK_NS);
            poll::wait(&mut [], next_ns.saturating_sub(now_ns()))?;
        }

        self.finish(records)?;
        Ok(schedule)
    }

    /// Sends a record, to a random partition if it has no key. Sleeps while the queue is full, to leave the
    /// CPUs to the server.
    fn send(&self, key: Option<&str>, value: &str) -> anyhow::Result<()> {
        let mut record = BaseRecord { key, ..BaseRecord::to(&self.topic).payload(value) };
        while let Err((error, unsent)) = self.producer.send(record) {
            let is_full = matches!(error, KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull));
            ensure!(is_full, "cannot send a record to {}: {error}", self.topic);
            poll::wait(&mut [], FULL_WAIT_NS)?;
            self.producer.poll(FULL_POLL);
            record = unsent;
        }

        Ok(())
    }

    fn finish(&self, records: u64) -> anyhow::Result<()> {
        let topic = &self.topic;
        self.producer.flush(FLUSH_LIMIT).with_context(|| format!("flushing records to {topic}"))?;
        let delivered = self.producer.client().context();
        let arrived = delivered.records.swap(0, Ordering::Relaxed);
        let failed = delivered.failed.swap(0, Ordering::Relaxed);
        let all_delivered = arrived == records && failed == 0;
        ensure!(all_delivered, "delivered {arrived} of {records} records to {topic}; {failed} failed");

        Ok(())
    }
}
