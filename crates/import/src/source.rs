//! Access to the external cluster, other than fetching records: metadata, offsets and the consumer group.

use crate::{ImportError, Seek, cell::Share, native::describe};
use parking_lot::Mutex;
use rdkafka::{
    ClientConfig, ClientContext, Offset, TopicPartitionList,
    config::RDKafkaLogLevel,
    consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext},
    error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code},
};
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};
use tollgate_config::import::{ImportConfig, Position};
use tollgate_procedures::builtin::imports::{PartitionOffset, SourceTopic};

/// Timeout for a request. It is short because shutdown waits for running requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The librdkafka properties that an import sets unless the user does.
const DEFAULTS: [(&str, &str); 7] = [
    ("check.crcs", "true"),
    // These bound the memory for each partition, and so apply backpressure to the brokers.
    ("queued.max.messages.kbytes", "1024"),
    ("max.partition.fetch.bytes", "262144"),
    ("fetch.queue.backoff.ms", "10"),
    // A partition whose queue has drained must wait for the running fetch of the others.
    ("fetch.wait.max.ms", "100"),
    // These bound the time to close a client whose brokers do not respond.
    ("socket.timeout.ms", "10000"),
    ("session.timeout.ms", "3000"),
];

/// Returns the configuration of an import's clients.
pub(crate) fn config(import: &ImportConfig) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("client.id", format!("tollgate-{}", import.name));

    let given = import.properties.iter().map(|(property, value)| (property.as_str(), value.as_str()));
    for (property, value) in DEFAULTS.into_iter().chain(given) {
        config.set(property, value);
    }

    config.set("bootstrap.servers", &import.brokers).set("group.id", import.group());
    config.set("enable.auto.commit", "false").set("enable.auto.offset.store", "false");
    config.set("auto.offset.reset", "error").set("isolation.level", "read_committed");
    config.set("enable.partition.eof", "true").set("allow.auto.create.topics", "false");
    config
}

/// The errors that librdkafka reports outside of any request.
#[derive(Default)]
pub(crate) struct Errors {
    connection: Mutex<Option<String>>,
    commit: Mutex<Option<KafkaError>>,
    /// The number of log messages handled.
    logged: AtomicU64,
}

impl ClientContext for Errors {
    fn log(&self, _level: RDKafkaLogLevel, facility: &str, message: &str) {
        tracing::debug!(target: "librdkafka", facility, "{message}");
        self.logged.fetch_add(1, Relaxed);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        // This one follows the error of each broker, and would hide its cause.
        if error.rdkafka_error_code() != Some(Code::AllBrokersDown) {
            *self.connection.lock() = Some(reason.to_string());
        }
    }
}

impl ConsumerContext for Errors {
    fn commit_callback(&self, result: KafkaResult<()>, _: &TopicPartitionList) {
        *self.commit.lock() = result.err();
    }
}

pub(crate) fn consumer(import: &ImportConfig) -> Result<BaseConsumer<Errors>, ImportError> {
    config(import).create_with_context(Errors::default()).map_err(ImportError::kafka("create a Kafka client"))
}

/// The current definition of a topic.
pub(crate) struct Topic {
    pub(crate) identity: SourceTopic,
    /// The partitions to consume.
    pub(crate) partitions: Vec<i32>,
}

impl Topic {
    /// Checks that offsets that were stored for the topic `stored` apply to this one.
    pub(crate) fn check_identity(&self, stored: &SourceTopic) -> Result<(), ImportError> {
        let SourceTopic { name, id } = &self.identity;
        if *name != stored.name {
            return Err(ImportError::OtherTopic { stored: stored.name.clone(), configured: name.clone() });
        }

        let has_ids = [id, &stored.id].iter().all(|id| **id != [0; 16]);
        if has_ids && *id != stored.id { Err(ImportError::Recreated(name.clone())) } else { Ok(()) }
    }
}

/// A client that fetches no records, so that its requests do not wait behind fetches.
pub(crate) struct Source {
    client: BaseConsumer<Errors>,
    topic: String,
}

impl Source {
    pub(crate) fn connect(import: &ImportConfig) -> Result<Source, ImportError> {
        Ok(Source { client: consumer(import)?, topic: import.topic.clone() })
    }

    pub(crate) fn describe(&self, share: Share<'_>) -> Result<Topic, ImportError> {
        let described = describe(self.client.client(), &self.topic, REQUEST_TIMEOUT);
        self.handle_events();

        let cause = &self.client.context().connection;
        let (id, count) = described.map_err(|code| match code {
            Code::UnknownTopicOrPartition => ImportError::NoTopic(self.topic.clone()),
            Code::OperationTimedOut | Code::BrokerTransportFailure => {
                let reason = cause.lock().clone().unwrap_or_else(|| code.to_string());
                ImportError::Kafka { operation: "reach the brokers", reason }
            }
            code => ImportError::Kafka { operation: "describe the topic", reason: code.to_string() },
        })?;

        cause.lock().take();
        let partitions = share.partitions(&self.topic, count)?;
        Ok(Topic { identity: SourceTopic { name: self.topic.clone(), id }, partitions })
    }

    /// Runs the callbacks of [`Errors`].
    fn handle_events(&self) {
        // A poll also returns nothing after some kinds of event, so a single empty result proves little.
        const EMPTY_POLLS_MAX: usize = 8;

        // Any number of log messages can precede an error, so they do not count as empty results.
        let logged = &self.client.context().logged;
        let mut empty_polls = 0;
        while empty_polls < EMPTY_POLLS_MAX {
            let logged_before = logged.load(Relaxed);
            if self.client.poll(Duration::ZERO).is_none() && logged.load(Relaxed) == logged_before {
                empty_polls += 1;
            }
        }
    }

    /// Returns the offsets of a position in the given partitions.
    pub(crate) fn offsets(
        &self,
        partitions: &[i32],
        position: Position,
    ) -> Result<Vec<PartitionOffset>, ImportError> {
        let failed = ImportError::kafka("look up offsets");
        let wanted = match position {
            Position::Earliest => Offset::Beginning,
            Position::Latest => Offset::End,
            Position::Time(time_us) => Offset::Offset(time_us / 1000),
        };

        // Read the ends first, so that a record that arrives in between is not skipped.
        let ends = match position {
            Position::Time(_) => self.offsets(partitions, Position::Latest)?,
            _ => Vec::new(),
        };

        let mut request = TopicPartitionList::new();
        for &partition in partitions {
            request.add_partition_offset(&self.topic, partition, wanted).map_err(&failed)?;
        }
        let response = self.client.offsets_for_times(request, REQUEST_TIMEOUT).map_err(&failed)?;

        let offset = |found: &rdkafka::topic_partition_list::TopicPartitionListElem<'_>| {
            found.error().map_err(&failed)?;
            let partition = found.partition();
            match found.offset() {
                Offset::Offset(next_offset) => Ok(PartitionOffset { partition, next_offset }),
                // No record is that recent.
                _ => {
                    let end = ends.iter().find(|end| end.partition == partition).cloned();
                    end.ok_or_else(|| failed(KafkaError::OffsetFetch(Code::NoOffset)))
                }
            }
        };
        response.elements().iter().map(offset).collect()
    }

    /// Returns the offsets to which `seek` moves an import.
    pub(crate) fn resolve(&self, topic: &Topic, seek: Seek) -> Result<Vec<PartitionOffset>, ImportError> {
        match seek {
            Seek::All(position) => self.offsets(&topic.partitions, position),
            Seek::Partition(partition, _) | Seek::Offset { partition, .. }
                if !topic.partitions.contains(&partition) =>
            {
                Err(ImportError::UnknownPartition(partition))
            }
            Seek::Partition(partition, position) => self.offsets(&[partition], position),
            Seek::Offset { partition, offset } => {
                let first = self.offsets(&[partition], Position::Earliest)?[0].next_offset;
                let end = self.offsets(&[partition], Position::Latest)?[0].next_offset;
                if !(first..=end).contains(&offset) {
                    return Err(ImportError::InvalidOffset { partition, offset, first, end });
                }

                Ok(vec![PartitionOffset { partition, next_offset: offset }])
            }
        }
    }

    /// Reports offsets to the consumer group without waiting for the result.
    pub(crate) fn report(&self, offsets: &[PartitionOffset]) {
        let mut list = TopicPartitionList::new();
        let added = offsets.iter().try_for_each(|offset| {
            list.add_partition_offset(&self.topic, offset.partition, Offset::Offset(offset.next_offset))
        });

        if let Err(error) = added.and_then(|()| self.client.commit(&list, CommitMode::Async)) {
            *self.client.context().commit.lock() = Some(error);
        }
    }

    /// Returns the error of the last report whose result is known, if it failed.
    pub(crate) fn report_error(&self) -> Option<ImportError> {
        let error = self.client.context().commit.lock().clone();
        error.map(ImportError::kafka("report offsets to the consumer group"))
    }
}
