//! A consumer group that reads a topic over the Kafka port while a demo runs. Never knows: the tables.

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use rdkafka::{
    ClientContext, Message as _, Offset,
    config::{FromClientConfigAndContext, RDKafkaLogLevel},
    consumer::{BaseConsumer, CommitMode, Consumer as _, ConsumerContext},
    error::KafkaError,
};
use std::{sync::Arc, thread::JoinHandle, time::Duration};
use tollgate_loadgen::simulate::drive::kafka;
use tollgate_sys::{clock, stop::StopSignal};

const REQUEST_MAX: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);
/// The last records are waited for this long when the simulators have stopped.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

/// What has been read.
#[derive(Clone, Debug, Default)]
pub(super) struct TopicRead {
    /// Records of this run; those that an earlier run left are read, too, and not counted.
    pub(super) records: u64,
    pub(super) last: Option<String>,
}

/// The thread that reads.
pub(super) struct TopicReader {
    read: Arc<Mutex<TopicRead>>,
    stop: Arc<StopSignal>,
    /// How many to wait for at the end.
    expected: Arc<Mutex<u64>>,
    thread: JoinHandle<()>,
}

struct Quiet;

impl ClientContext for Quiet {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        kafka::log(level, facility, message);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!(target: "librdkafka", "{error}: {reason}");
    }
}

impl ConsumerContext for Quiet {}

type Consumer = BaseConsumer<Quiet>;

impl TopicReader {
    /// Begins to read as a member of that group; what is written from now on is counted, and given to `each`.
    pub(super) fn start(
        kafka: &str,
        topic: &'static str,
        group: &str,
        each: impl Fn(&[u8]) + Send + 'static,
    ) -> Result<TopicReader> {
        let failed = || format!("{topic} cannot be read");
        let mut config = kafka::client_config(kafka)?;
        config.set("client.id", "tollgate-demo").set("group.id", group);
        // The group's positions are kept: another run goes on behind them.
        config.set("auto.offset.reset", "earliest").set("session.timeout.ms", "10000");
        config.set("enable.auto.commit", "true").set("auto.commit.interval.ms", "1000");
        let consumer = Consumer::from_config_and_context(&config, Quiet).with_context(failed)?;
        let begin = ends(&consumer, topic).with_context(failed)?;
        consumer.subscribe(&[topic]).with_context(failed)?;
        let (read, stop, expected) = (Arc::default(), Arc::new(StopSignal::default()), Arc::default());
        let (each, read_by, told) = (Box::new(each), Arc::clone(&read), Arc::clone(&stop));
        let reading = Reading { consumer, topic, begin, each, read: read_by, stop: told };
        let wanted = Arc::clone(&expected);
        let thread = std::thread::Builder::new().name("topic-reader".to_string());
        let thread = thread.spawn(move || reading.run(&wanted)).with_context(failed)?;
        Ok(TopicReader { read, stop, expected, thread })
    }

    pub(super) fn read(&self) -> TopicRead {
        self.read.lock().clone()
    }

    /// Reads until `expected` records have been read, but not for long; then what was read.
    pub(super) fn finish(self, expected: u64) -> TopicRead {
        *self.expected.lock() = expected;
        self.stop.stop();
        if let Err(panic) = self.thread.join() {
            std::panic::resume_unwind(panic);
        }
        self.read.lock().clone()
    }
}

/// The next offset of each partition.
fn ends(consumer: &Consumer, topic: &str) -> Result<Vec<i64>> {
    let metadata = consumer.fetch_metadata(Some(topic), REQUEST_MAX)?;
    let partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
    let mut ends = Vec::new();
    for partition in 0..partitions.count() {
        ends.push(consumer.fetch_watermarks(topic, i32::try_from(partition)?, REQUEST_MAX)?.1);
    }
    ensure!(!ends.is_empty(), "there is no such topic");
    Ok(ends)
}

/// Gets the value of each record.
type EachValue = Box<dyn Fn(&[u8]) + Send>;

struct Reading {
    consumer: Consumer,
    topic: &'static str,
    /// Where each partition's records of this run begin.
    begin: Vec<i64>,
    each: EachValue,
    read: Arc<Mutex<TopicRead>>,
    stop: Arc<StopSignal>,
}

impl Reading {
    fn run(self, expected: &Mutex<u64>) {
        let mut deadline = None;
        loop {
            if self.stop.is_stopped() {
                let now = clock::now();
                let deadline = *deadline.get_or_insert(now + CATCH_UP_MAX);
                if self.read.lock().records >= *expected.lock() || now >= deadline {
                    break;
                }
            }
            match self.consumer.poll(POLL) {
                Some(Ok(message)) => self.count(message.partition(), message.offset(), message.payload()),
                // The library tries again.
                Some(Err(error)) => tracing::debug!("{} cannot be read for now: {error}", self.topic),
                None => {}
            }
        }
        if let Err(error) = self.keep() {
            tracing::debug!("the group's positions were not kept: {error}");
        }
    }

    fn count(&self, partition: i32, offset: i64, value: Option<&[u8]>) {
        let begin = usize::try_from(partition).ok().and_then(|partition| self.begin.get(partition));
        if begin.is_some_and(|begin| offset < *begin) {
            return;
        }
        value.into_iter().for_each(&self.each);
        let mut read = self.read.lock();
        read.records += 1;
        read.last = value.map(|value| String::from_utf8_lossy(value).into_owned());
    }

    fn keep(&self) -> Result<(), KafkaError> {
        let positions = self.consumer.position()?;
        if positions.elements().iter().any(|element| matches!(element.offset(), Offset::Offset(_))) {
            self.consumer.commit_consumer_state(CommitMode::Sync)?;
        }
        Ok(())
    }
}
