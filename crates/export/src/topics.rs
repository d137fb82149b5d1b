//! Prepares the topics of an export: creates missing ones, checks that checkpoints are safe in theirs,
//! registers schemas, and maps stream partitions to topic partitions.

use crate::{
    calls::Caller, error::ExportError, partition_export::PartitionExport, progress::Failure, retry,
    target::PROGRESS_TOPIC,
};
use rdkafka::{
    error::{KafkaError, RDKafkaErrorCode as Code},
    producer::{BaseRecord, Producer as _},
};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};
use tollgate_kafka_client::{
    Client as _, ClientError, Connector, Producer, REQUEST_TIMEOUT, TopicMetadata,
    admin::{self, NewTopic},
};
use tollgate_sys::clock;

/// The number of replicas that is enough for checkpoints, however many the rows have.
const CHECKPOINT_REPLICAS: usize = 3;

/// The interval at which to ask for a topic that was just created.
const CREATION_POLL: Duration = Duration::from_millis(100);

/// Ensures that the destination topics exist, and assigns each partition export its target partition. Returns
/// the topics by name.
pub(crate) fn prepare(
    caller: &Caller,
    producer: &Producer,
    partition_exports: &mut [PartitionExport],
) -> Result<BTreeMap<String, TopicMetadata>, ExportError> {
    let partitions = i32::from(caller.node.executors.partitions());
    let mut topics = BTreeMap::new();

    for partition_export in partition_exports {
        let name = &partition_export.stats.topic;
        let topic = match topics.entry(name.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(entry) => entry.insert(ensure_exists(
                producer,
                &NewTopic { name, partitions, replicas: None, settings: &[] },
            )?),
        };

        partition_export.target_partition =
            i32::from(partition_export.stats.partition) % topic.leaders.len() as i32;
        partition_export.register_schemas(caller)?;
    }

    Ok(topics)
}

/// Ensures that the checkpoint topic exists, and that it loses no checkpoint while `destination` keeps its
/// rows.
pub(crate) fn prepare_checkpoints(
    connector: &Connector,
    producer: &Producer,
    destination: &TopicMetadata,
) -> Result<(), ExportError> {
    // Managed services restrict most other settings.
    let settings = &[("cleanup.policy", "compact")];
    let replicas = Some(destination.replicas.max(destination.brokers).min(CHECKPOINT_REPLICAS));
    let topic =
        ensure_exists(producer, &NewTopic { name: PROGRESS_TOPIC, partitions: 1, replicas, settings })?;

    let required = destination.replicas.min(CHECKPOINT_REPLICAS);
    if topic.replicas < required {
        return Err(ExportError::CheckpointReplicas { found: topic.replicas, required });
    }

    let is_compacted = match admin::topic_settings(producer, &topic) {
        Ok(settings) => settings.get("cleanup.policy").is_some_and(|policy| policy == "compact"),
        Err(ClientError::Refused { code: Code::TopicAuthorizationFailed, .. }) => requires_keys(connector)?,
        Err(error) => return Err(error.into()),
    };
    if is_compacted { Ok(()) } else { Err(ExportError::CheckpointsExpire) }
}

/// Returns whether the checkpoint topic rejects a record without a key, as only a compacted topic does. This
/// test needs no permission to read the topic's settings.
fn requires_keys(connector: &Connector) -> Result<bool, ExportError> {
    let failed = ExportError::kafka("checking the cleanup policy of the checkpoint topic");
    let producer = connector.producer(&[])?;
    let record = BaseRecord::<(), (), usize>::with_opaque_to(PROGRESS_TOPIC, 0).partition(0);
    producer.send(record).map_err(|(error, _)| failed(error))?;
    producer.flush(2 * REQUEST_TIMEOUT).map_err(&failed)?;

    match producer.context().take_reports().pop().and_then(|report| report.failure) {
        None => Ok(false),
        Some(code) if retry::classify_row_error(code) == Failure::Permanent => Ok(true),
        Some(code) => Err(failed(KafkaError::MessageProduction(code))),
    }
}

fn ensure_exists(producer: &Producer, wanted: &NewTopic<'_>) -> Result<TopicMetadata, ClientError> {
    match producer.topic(wanted.name) {
        Err(ClientError::NoTopic(_)) => admin::create_topic(producer, wanted)?,
        found => return found,
    }

    // The brokers learn of the topic after its creation has been acknowledged.
    let deadline = clock::now() + REQUEST_TIMEOUT;
    loop {
        match producer.topic(wanted.name) {
            Err(ClientError::NoTopic(_)) if clock::now() < deadline => producer.poll(CREATION_POLL),
            found => return found,
        }
    }
}
