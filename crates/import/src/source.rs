//! Access to the external cluster, other than fetching records: metadata, offsets and the consumer group.

use crate::{ImportError, Seek, cell::Share};
use parking_lot::Mutex;
use rdkafka::{
    Offset, TopicPartitionList,
    consumer::{CommitMode, Consumer as _},
    error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code},
};
use std::{
    collections::BTreeMap,
    thread,
    time::{Duration, Instant},
};
use tollgate_config::import::{ImportConfig, Position};
use tollgate_kafka_client::{Client as _, ClientError, Connector, Consumer, REQUEST_TIMEOUT, admin, records};
use tollgate_procedures::builtin::imports::{PartitionOffset, SourceTopic};
use tollgate_sys::clock;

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

/// Validates the import's properties. The error names the invalid one.
pub(crate) fn connector(import: &ImportConfig) -> anyhow::Result<Connector> {
    let owner = format!("import {}", import.name);
    let connector = Connector::new(&owner, &import.brokers, &import.properties, &import.token_command)?;
    Ok(connector
        .with_defaults(&DEFAULTS)
        .with_defaults(&[("client.id", &format!("tollgate-{}", import.name))]))
}

pub(crate) fn consumer(connector: &Connector, import: &ImportConfig) -> Result<Consumer, ClientError> {
    connector.consumer(&[
        ("group.id", &import.group()),
        ("enable.auto.commit", "false"),
        ("enable.auto.offset.store", "false"),
        ("auto.offset.reset", "error"),
        ("isolation.level", "read_committed"),
        ("enable.partition.eof", "true"),
    ])
}

/// Converts offsets to a list for librdkafka. It omits those that have yet to be looked up.
pub(crate) fn to_list<'o>(
    topic: &str,
    offsets: impl IntoIterator<Item = &'o PartitionOffset>,
) -> KafkaResult<TopicPartitionList> {
    let known = Vec::from_iter(offsets.into_iter().filter(|offset| offset.starts_at_us.is_none()));
    let mut list = TopicPartitionList::new();
    for offset in &known {
        list.add_partition_offset(topic, offset.partition, Offset::Offset(offset.next_offset))?;
    }

    records::set_leader_epochs(&mut list, known.iter().map(|offset| offset.leader_epoch));
    Ok(list)
}

/// Returns the offsets in a list from librdkafka, without the partitions that have none.
pub(crate) fn from_list(list: &TopicPartitionList) -> KafkaResult<Vec<PartitionOffset>> {
    let mut offsets = Vec::new();
    for (element, leader_epoch) in list.elements().iter().zip(records::leader_epochs(list)) {
        element.error()?;
        if let Offset::Offset(next_offset) = element.offset() {
            let partition = element.partition();
            offsets.push(PartitionOffset { partition, next_offset, leader_epoch, starts_at_us: None });
        }
    }

    Ok(offsets)
}

/// The current definition of a topic.
pub(crate) struct Topic {
    pub(crate) identity: SourceTopic,
    /// The partitions to consume.
    pub(crate) partitions: Vec<i32>,
    /// The ID of each partition's leader, if it has one.
    leaders: Vec<Option<i32>>,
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

/// The result of looking up offsets.
#[derive(Default)]
pub(crate) struct Lookup {
    /// The offsets from the leaders that answered, in partition order.
    pub(crate) offsets: Vec<PartitionOffset>,
    /// The reason that the others are missing.
    pub(crate) error: Option<ImportError>,
}

impl Lookup {
    fn complete(self) -> Result<Vec<PartitionOffset>, ImportError> {
        self.error.map_or(Ok(self.offsets), Err)
    }
}

/// A client that fetches no records, so that its requests do not wait behind fetches.
pub(crate) struct Source {
    client: Consumer,
    topic: String,
    /// The time at which a broker last described the topic, or else the client was created.
    answered: Mutex<Instant>,
}

impl Source {
    pub(crate) fn connect(connector: &Connector, import: &ImportConfig) -> Result<Source, ImportError> {
        let client = consumer(connector, import)?;
        Ok(Source { client, topic: import.topic.clone(), answered: Mutex::new(clock::now()) })
    }

    /// Returns the time for which the topic could not be described.
    pub(crate) fn silence(&self) -> Duration {
        clock::now() - *self.answered.lock()
    }

    pub(crate) fn describe(&self, share: Share<'_>) -> Result<Topic, ImportError> {
        let metadata = self.client.topic(&self.topic)?;
        let id = admin::topic_id(&self.client, &metadata)?;
        *self.answered.lock() = clock::now();

        let partitions = share.partitions(&self.topic, metadata.leaders.len() as i32)?;
        Ok(Topic {
            identity: SourceTopic { name: self.topic.clone(), id },
            partitions,
            leaders: metadata.leaders,
        })
    }

    /// Looks up a position in the given partitions. Each leader is asked separately and at the same time, so
    /// that one that is down affects no other.
    pub(crate) fn offsets(&self, topic: &Topic, partitions: &[i32], position: Position) -> Lookup {
        let mut by_leader: BTreeMap<Option<i32>, Vec<i32>> = BTreeMap::new();
        for &partition in partitions {
            let leader = topic.leaders.get(partition as usize).copied().flatten();
            by_leader.entry(leader).or_default().push(partition);
        }

        let ask = |leader: Option<i32>, led: &[i32]| match leader {
            Some(id) => {
                self.ask_leader(led, position).map_err(|error| format!("broker {id} fails ({error})"))
            }
            None => Err("there is no leader".to_string()),
        };
        let answers = thread::scope(|scope| {
            let requests = by_leader.iter().map(|(leader, led)| scope.spawn(move || ask(*leader, led)));
            let requests = Vec::from_iter(requests);
            Vec::from_iter(
                requests.into_iter().map(|request| request.join().expect("a lookup does not panic")),
            )
        });

        let mut lookup = Lookup::default();
        for (partitions, answer) in by_leader.into_values().zip(answers) {
            match answer {
                Ok(offsets) => lookup.offsets.extend(offsets),
                Err(reason) => lookup.error = Some(ImportError::Unavailable { partitions, reason }),
            }
        }

        lookup.offsets.sort_by_key(|offset| offset.partition);
        lookup
    }

    /// Looks up a position in partitions that have the same leader.
    fn ask_leader(&self, partitions: &[i32], position: Position) -> KafkaResult<Vec<PartitionOffset>> {
        let wanted = match position {
            Position::Earliest => Offset::Beginning,
            Position::Latest => Offset::End,
            Position::Time(time_us) => Offset::Offset(time_us / 1000),
        };

        // Read the ends first, so that a record that arrives in between is not skipped.
        let ends = match position {
            Position::Time(_) => self.ask_leader(partitions, Position::Latest)?,
            _ => Vec::new(),
        };

        let mut request = TopicPartitionList::new();
        for &partition in partitions {
            request.add_partition_offset(&self.topic, partition, wanted)?;
        }
        let found = from_list(&self.client.offsets_for_times(request, REQUEST_TIMEOUT)?)?;

        // The end applies if no record is that recent.
        let offset = |partition: &i32| {
            let offset = found.iter().chain(&ends).find(|offset| offset.partition == *partition);
            offset.cloned().ok_or(KafkaError::OffsetFetch(Code::NoOffset))
        };
        partitions.iter().map(offset).collect()
    }

    /// Returns the offsets to which `seek` moves an import.
    pub(crate) fn resolve(&self, topic: &Topic, seek: Seek) -> Result<Vec<PartitionOffset>, ImportError> {
        match seek {
            Seek::All(position) => self.offsets(topic, &topic.partitions, position).complete(),
            Seek::Partition(partition, _) | Seek::Offset { partition, .. }
                if !topic.partitions.contains(&partition) =>
            {
                Err(ImportError::UnknownPartition(partition))
            }
            Seek::Partition(partition, position) => self.offsets(topic, &[partition], position).complete(),
            Seek::Offset { partition, offset } => {
                let first = self.offsets(topic, &[partition], Position::Earliest).complete()?[0].next_offset;
                let last = self.offsets(topic, &[partition], Position::Latest).complete()?.remove(0);
                if !(first..=last.next_offset).contains(&offset) {
                    return Err(ImportError::InvalidOffset {
                        partition,
                        offset,
                        first,
                        end: last.next_offset,
                    });
                }

                Ok(vec![PartitionOffset { next_offset: offset, ..last }])
            }
        }
    }

    /// Reports offsets to the consumer group without waiting for the result.
    pub(crate) fn report(&self, offsets: &[PartitionOffset]) {
        let committed =
            to_list(&self.topic, offsets).and_then(|list| self.client.commit(&list, CommitMode::Async));
        if let Err(error) = committed {
            *self.client.context().commit_error.lock() = Some(error);
        }
    }

    /// Returns the error of the last report whose result is known, if it failed.
    pub(crate) fn report_error(&self) -> Option<ImportError> {
        let error = self.client.context().commit_error.lock().clone();
        error.map(ImportError::kafka("report offsets to the consumer group"))
    }
}
