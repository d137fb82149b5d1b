//! A background consumer that reads a topic from the Kafka port during a demo.

use crate::simulate::drive::kafka;
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use rdkafka::{
    ClientContext, Message as _, Offset,
    config::{FromClientConfigAndContext, RDKafkaLogLevel},
    consumer::{BaseConsumer, CommitMode, Consumer as _, ConsumerContext},
    error::KafkaError,
};
use std::{sync::Arc, thread::JoinHandle, time::Duration};
use tollgate_sys::{clock, stop::StopSignal};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);
/// Time to wait for the remaining records after the simulators stop.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// The consumer's progress.
#[derive(Clone, Debug, Default)]
pub struct ReadProgress {
    /// Number of records from this run. Records from earlier runs are consumed but not counted.
    pub records: u64,
    pub last: Option<String>,
}

/// A handle to the consumer thread.
pub struct TopicReader {
    read: Arc<Mutex<ReadProgress>>,
    stop: Arc<StopSignal>,
    /// Number of records to wait for at shutdown.
    expected: Arc<Mutex<u64>>,
    thread: JoinHandle<()>,
}

struct QuietContext;

impl ClientContext for QuietContext {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        kafka::log(level, facility, message);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!(target: "librdkafka", "{error}: {reason}");
    }
}

impl ConsumerContext for QuietContext {}

type Consumer = BaseConsumer<QuietContext>;

impl TopicReader {
    /// Starts consuming as a member of `group`. Only new records are counted.
    pub fn start(kafka: &str, topic: &'static str, group: &str) -> Result<TopicReader> {
        let failed = || format!("{topic} cannot be read");
        let mut config = kafka::client_config(kafka, &kafka.parse()?)?;
        config.set("client.id", "tollgate-demo").set("group.id", group);

        // Commit offsets so that the next run resumes where this one stopped.
        config.set("auto.offset.reset", "earliest").set("session.timeout.ms", "10000");
        config.set("enable.auto.commit", "true").set("auto.commit.interval.ms", "1000");
        let consumer = Consumer::from_config_and_context(&config, QuietContext).with_context(failed)?;
        let start_offsets = end_offsets(&consumer, topic).with_context(failed)?;
        consumer.subscribe(&[topic]).with_context(failed)?;

        let read = Arc::default();
        let stop = Arc::new(StopSignal::default());
        let expected = Arc::default();
        let worker =
            Worker { consumer, topic, start_offsets, read: Arc::clone(&read), stop: Arc::clone(&stop) };

        let worker_expected = Arc::clone(&expected);
        let thread = std::thread::Builder::new().name("topic-reader".to_string());
        let thread = thread.spawn(move || worker.run(&worker_expected)).with_context(failed)?;

        Ok(TopicReader { read, stop, expected, thread })
    }

    pub fn read(&self) -> ReadProgress {
        self.read.lock().clone()
    }

    /// Waits until `expected` records are consumed or the timeout expires, then returns the final progress.
    pub fn finish(self, expected: u64) -> ReadProgress {
        *self.expected.lock() = expected;
        self.stop.stop();
        if let Err(panic) = self.thread.join() {
            std::panic::resume_unwind(panic);
        }

        self.read.lock().clone()
    }
}

/// Returns the next offset of each partition.
fn end_offsets(consumer: &Consumer, topic: &str) -> Result<Vec<i64>> {
    let metadata = consumer.fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
    let partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
    let mut end_offsets = Vec::new();
    for partition in 0..partitions.count() {
        end_offsets.push(consumer.fetch_watermarks(topic, i32::try_from(partition)?, REQUEST_TIMEOUT)?.1);
    }

    ensure!(!end_offsets.is_empty(), "the topic does not exist");
    Ok(end_offsets)
}

struct Worker {
    consumer: Consumer,
    topic: &'static str,
    /// The first offset of this run in each partition.
    start_offsets: Vec<i64>,
    read: Arc<Mutex<ReadProgress>>,
    stop: Arc<StopSignal>,
}

impl Worker {
    fn run(self, expected: &Mutex<u64>) {
        let mut deadline = None;
        loop {
            if self.stop.is_stopped() {
                let now = clock::now();
                let deadline = *deadline.get_or_insert(now + CATCH_UP_TIMEOUT);
                if self.read.lock().records >= *expected.lock() || now >= deadline {
                    break;
                }
            }

            match self.consumer.poll(POLL) {
                Some(Ok(message)) => self.count(message.partition(), message.offset(), message.payload()),
                // librdkafka retries automatically.
                Some(Err(error)) => tracing::debug!("cannot read {}, retrying: {error}", self.topic),
                None => {}
            }
        }

        if let Err(error) = self.commit_offsets() {
            tracing::debug!("cannot commit consumer offsets: {error}");
        }
    }

    fn count(&self, partition: i32, offset: i64, value: Option<&[u8]>) {
        let start = usize::try_from(partition).ok().and_then(|partition| self.start_offsets.get(partition));
        if start.is_some_and(|start| offset < *start) {
            return;
        }

        let mut read = self.read.lock();
        read.records += 1;
        read.last = value.map(|value| String::from_utf8_lossy(value).into_owned());
    }

    fn commit_offsets(&self) -> Result<(), KafkaError> {
        let positions = self.consumer.position()?;
        if positions.elements().iter().any(|element| matches!(element.offset(), Offset::Offset(_))) {
            self.consumer.commit_consumer_state(CommitMode::Sync)?;
        }
        Ok(())
    }
}
