//! `bench kafka`: runs the same produce and consume workloads against Tollgate's Kafka port and Apache Kafka,
//! and measures export from Tollgate to Apache Kafka.
//!
//! Bulk load comes from `rdkafka_performance` (see `generator`). Workloads that need distinct values or a
//! fixed rate use in-process librdkafka clients (see `sender` and `reader`).

pub(crate) mod broker;
pub(crate) mod cells;
mod export;
mod generator;
mod latency;
mod measurement;
mod reader;
mod recharges;
pub(crate) mod sender;

use crate::{
    contenders::{
        Contender as _, Options,
        tollgate::{Purpose, Tollgate},
    },
    transit::population::Population,
};
use anyhow::Context as _;
use broker::Broker;
use generator::Generator;
pub(crate) use measurement::{Lag, Latency, Measurement};
use std::net::SocketAddr;

/// Size of each record value.
pub(crate) const VALUE_BYTES: u32 = 100;
/// Number of partitions per topic.
pub(crate) const PARTITIONS: u32 = 8;
const CARDS: i32 = 500_000;

fn start(options: &Options) -> anyhow::Result<Tollgate> {
    Tollgate::start(options, "sync", Purpose::Speed)
}

/// Size of the long stream, as a multiple of `Plan::records`.
///
/// A librdkafka consumer prefetches up to 64 MiB and then pauses for a second (`queued.max.messages.kbytes`,
/// `fetch.queue.backoff.ms`). Only a stream larger than that buffer shows the effect.
const LONG_STREAM_FACTOR: u64 = 3;
const CONSUME: &str = "consume";
const CONSUME_LONG: &str = "consume a long stream";

/// Parameters of the Kafka benchmark.
pub(crate) struct Plan {
    pub(crate) records: u64,
}

/// Measures each workload on Tollgate and then on Apache Kafka.
pub(crate) fn run(plan: &Plan, options: &Options) -> anyhow::Result<Vec<Measurement>> {
    let generator = Generator::find()?;
    let options = Options { partitions: Some(PARTITIONS), ..options.clone() };
    let (mut measurements, alert_bytes) = measure_tollgate(plan, &generator, &options).context("Tollgate")?;
    let broker = Broker::start().context("Apache Kafka")?;
    measurements.extend(measure_kafka(plan, &generator, &broker, alert_bytes).context("Apache Kafka")?);
    measurements.extend(export::run(broker.address, &options).context("Tollgate's export to Apache Kafka")?);
    Ok(measurements)
}

/// Measures Apache Kafka. Its consumers read records of `alert_bytes` bytes, to match Tollgate's alerts.
fn measure_kafka(
    plan: &Plan,
    generator: &Generator,
    broker: &Broker,
    alert_bytes: u32,
) -> anyhow::Result<Vec<Measurement>> {
    let address = broker.address;
    let measurement = |workload, outcome: generator::Outcome| {
        Measurement::new("kafka", workload, plan.records, outcome.records_per_s)
    };

    for (topic, settings) in [
        ("warm", ""),
        ("plain", ""),
        ("numbered", ""),
        ("alerts", ""),
        ("timed", ""),
        ("synced", "flush.messages=1"),
    ] {
        broker.create_topic(topic, settings)?;
    }

    // Warm up the broker's JIT compiler.
    generator.produce(address, "warm", plan.records, VALUE_BYTES, false)?;
    generator.consume(address, "warm", "warm", plan.records)?;

    let produce_latency = latency::producer_to_consumer("kafka", address, "timed")?;
    let synced = generator.produce(address, "synced", plan.records, VALUE_BYTES, false)?;
    let plain = generator.produce(address, "plain", plan.records, VALUE_BYTES, false)?;
    let idempotent = generator.produce(address, "numbered", plan.records, VALUE_BYTES, true)?;

    generator.produce(address, "alerts", plan.records, alert_bytes, false)?;
    let consumed = generator.consume(address, "alerts", "short", plan.records)?;
    let long = LONG_STREAM_FACTOR * plan.records;
    generator.produce(address, "alerts", long - plan.records, alert_bytes, false)?;

    let consumed_long = generator.consume(address, "alerts", "long", long)?;
    Ok(vec![
        measurement("append, synced (flush.messages=1)", synced),
        measurement("append, not synced", plain),
        measurement("append, idempotent, not synced", idempotent),
        measurement(CONSUME, consumed),
        Measurement::new("kafka", CONSUME_LONG, long, consumed_long.records_per_s),
        produce_latency,
    ])
}

/// Measures Tollgate, and also returns the mean size of an alert in bytes. Latency is measured first so that
/// the bulk writes cannot affect it.
fn measure_tollgate(
    plan: &Plan,
    generator: &Generator,
    options: &Options,
) -> anyhow::Result<(Vec<Measurement>, u32)> {
    let mut node = start(options)?;
    let address: SocketAddr = node.kafka();
    let measurement =
        |workload, records_per_s| Measurement::new("tollgate", workload, plan.records, records_per_s);
    let population = Population { cards: CARDS };

    node.load(population)?;

    let decision_latency =
        latency::decision_to_consumer(&node, population).context("from decision to consumer")?;
    let produce_latency =
        latency::producer_to_consumer("tollgate", address, "timed").context("from producer to consumer")?;

    let synced = generator.produce(address, "plain", plan.records, VALUE_BYTES, false)?;
    let idempotent = generator.produce(address, "numbered", plan.records, VALUE_BYTES, true)?;
    let calls_per_s = recharges::run(address, node.http(), plan.records)?;

    let consumed = generator.consume(address, "CARD_ALERT_EXPORT", "short", plan.records)?;
    let long = LONG_STREAM_FACTOR * plan.records;

    recharges::run(address, node.http(), long - plan.records)?;
    let consumed_long = generator.consume(address, "CARD_ALERT_EXPORT", "long", long)?;

    let measurements = vec![
        measurement("append, synced", synced.records_per_s),
        measurement("append, idempotent, synced", idempotent.records_per_s),
        measurement("one procedure call per record, idempotent, synced", calls_per_s),
        measurement(CONSUME, consumed.records_per_s),
        Measurement::new("tollgate", CONSUME_LONG, long, consumed_long.records_per_s),
        decision_latency,
        produce_latency,
    ];

    Ok((measurements, consumed.value_bytes))
}
