//! Topic administration: CreateTopics, DeleteTopics, CreatePartitions and DeleteRecords.

use crate::{
    broker::KafkaBroker,
    offsets, removal,
    settings::Settings,
    topics::{Content, Topic, check_name},
};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_formats::topic_identity::TopicId;
use tollgate_node::{
    calls::{CallError, system},
    security::Caller,
};
use tollgate_procedures::builtin::topics::{TopicChange, TopicCreate};
use tollgate_protocol::kafka::messages::{
    ErrorCode,
    create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult},
    create_topics::{
        CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest,
        CreateTopicsResponse,
    },
    delete_records::{
        DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopicResult,
    },
    delete_topics::{DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse},
};
use tollgate_sys::clock;

/// Maximum number of partitions in a client-created topic.
const PARTITIONS_MAX: i32 = 1000;

/// An error code with a human-readable message.
pub(crate) type AdminError = (ErrorCode, String);

pub(crate) fn error_fields(result: Result<(), AdminError>) -> (ErrorCode, Option<String>) {
    match result {
        Ok(()) => (ErrorCode::None, None),
        Err((error, text)) => (error, Some(text)),
    }
}

fn call_error(error: &CallError) -> AdminError {
    let code = if error.is_temporary() { ErrorCode::RequestTimedOut } else { ErrorCode::UnknownServerError };
    (code, error.to_string())
}

impl KafkaBroker {
    /// Returns a topic by name. A missing topic is created if both the client and the configuration allow it.
    pub(crate) async fn get_or_create_topic(
        self: &Arc<KafkaBroker>,
        caller: &Caller,
        name: &str,
        allow_create: bool,
    ) -> Option<Arc<Topic>> {
        let existing = self.topics.named(name);
        if existing.is_some() || !allow_create || !self.context.config.kafka.auto_create_topics {
            return existing;
        }

        let spec = CreatableTopic { name: name.to_string(), num_partitions: -1, ..Default::default() };
        let record = caller.begin_change(format!("CreateTopics {name:.255} (automatic)"));
        match record.around(create_topic(self, &spec, false)).await {
            Ok(topic) => Some(topic),
            // Another client may have created the topic concurrently.
            Err(_) => self.topics.named(name),
        }
    }
}

/// Validates a new topic, and creates it unless `validate_only` is set.
async fn create_topic(
    broker: &Arc<KafkaBroker>,
    spec: &CreatableTopic,
    validate_only: bool,
) -> Result<Arc<Topic>, AdminError> {
    check_name(&spec.name)?;
    let config = &broker.context.config.kafka;
    let mut partitions = spec.num_partitions;
    if !spec.assignments.is_empty() {
        if partitions != -1 || spec.replication_factor != -1 {
            let text = "cannot combine replica assignments with a partition count or replication factor";
            return Err((ErrorCode::InvalidRequest, text.to_string()));
        }
        partitions = spec.assignments.len() as i32;
    }

    if partitions == -1 {
        partitions = config.topic_partitions;
    }
    if !(1..=PARTITIONS_MAX).contains(&partitions) {
        let text = format!("partition count must be between 1 and {PARTITIONS_MAX}");
        return Err((ErrorCode::InvalidPartitions, text));
    }
    if ![-1, 0, 1].contains(&spec.replication_factor) {
        let text = "replication factor must be 1 or -1; replication is not configurable per topic";
        return Err((ErrorCode::InvalidReplicationFactor, text.to_string()));
    }

    let mut settings = Settings::default();
    for config in &spec.configs {
        let set = settings.set(&config.name, config.value.as_deref());
        set.map_err(|text| (ErrorCode::InvalidConfig, text))?;
    }

    let _changing = broker.admin_lock.lock().await;
    let mut id = new_id();
    if broker.topics.named(&spec.name).is_some() {
        return Err((ErrorCode::TopicAlreadyExists, format!("Topic '{}' already exists.", spec.name)));
    }
    if broker.topics.collides(&spec.name, &[0; 16]) {
        let text = format!("topic name '{}' differs from an existing topic only in case", spec.name);
        return Err((ErrorCode::InvalidTopic, text));
    }
    if broker.removals.reserves_name(&spec.name) {
        let text = format!("Topic '{}' is being deleted.", spec.name);
        return Err((ErrorCode::TopicAlreadyExists, text));
    }

    while broker.topics.collides("", &id) {
        id = new_id();
    }

    let content = Content::Log { client_created: true };
    let topic = Topic::new(&spec.name, id, partitions, content, settings.clone());
    if validate_only {
        return Ok(Arc::new(topic));
    }

    let call = TopicCreate { name: spec.name.clone(), id, partitions, configs: settings.to_json() };
    system::call(&broker.context.router, Some(0), call).await.map_err(|error| call_error(&error))?;
    Ok(broker.topics.put(topic))
}

/// Generates a topic ID. It is a valid version 4 UUID, because clients display it as one.
fn new_id() -> TopicId {
    let mut id = [0; 16];
    id[..8].copy_from_slice(&clock::entropy().to_be_bytes());
    id[8..].copy_from_slice(&clock::entropy().to_be_bytes());
    id[6] = id[6] & 0x0f | 0x40;
    id[8] = id[8] & 0x3f | 0x80;
    id
}

pub(crate) async fn create(broker: &Arc<KafkaBroker>, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut counts = BTreeMap::<&str, usize>::new();
    for topic in &request.topics {
        *counts.entry(&topic.name).or_default() += 1;
    }

    for spec in &request.topics {
        let is_duplicate = counts[spec.name.as_str()] > 1;
        let created = if is_duplicate {
            Err((
                ErrorCode::InvalidRequest,
                format!("topic '{}' appears more than once in the request", spec.name),
            ))
        } else {
            create_topic(broker, spec, request.validate_only).await
        };

        let name = spec.name.clone();
        topics.push(match created {
            Ok(topic) => CreatableTopicResult {
                name,
                topic_id: if request.validate_only { [0; 16] } else { topic.id },
                num_partitions: topic.partitions,
                replication_factor: 1,
                configs: topic_configs(&topic),
                ..CreatableTopicResult::default()
            },
            Err((error, text)) => {
                let error_message = Some(text);
                CreatableTopicResult { name, error, error_message, ..CreatableTopicResult::default() }
            }
        });
    }

    CreateTopicsResponse { throttle_time_ms: 0, topics }
}

fn topic_configs(topic: &Topic) -> Vec<CreatableTopicConfigs> {
    let settings = topic.settings.read();
    let configs = crate::settings::TOPIC_SETTINGS.iter().map(|setting| {
        let (value, is_overridden) = settings.get(setting);
        CreatableTopicConfigs {
            name: setting.name.to_string(),
            value: Some(value.to_string()),
            read_only: setting.read_only,
            config_source: crate::configs::source(is_overridden),
            is_sensitive: false,
        }
    });

    configs.collect()
}

fn check_mutable(topic: &Topic) -> Result<(), AdminError> {
    if topic.is_declared() {
        let text = format!("topic {} is declared in the schema and can only be changed there", topic.name);
        return Err((ErrorCode::PolicyViolation, text));
    }
    Ok(())
}

fn find_topic(broker: &KafkaBroker, name: &str) -> Result<Arc<Topic>, AdminError> {
    let text = "This server does not host this topic-partition.";
    broker.topics.named(name).ok_or_else(|| (ErrorCode::UnknownTopicOrPartition, text.to_string()))
}

pub(crate) async fn delete(
    broker: &Arc<KafkaBroker>,
    request: DeleteTopicsRequest,
    version: i16,
) -> DeleteTopicsResponse {
    let requested = request.into_topics(version);
    let mut responses = Vec::with_capacity(requested.len());
    for DeleteTopicState { name, topic_id: id } in requested {
        let found = match &name {
            Some(name) => find_topic(broker, name),
            None => {
                let text = "This server does not host this topic ID.".to_string();
                broker.topics.with_id(&id).ok_or((ErrorCode::UnknownTopicId, text))
            }
        };

        let (name, topic_id, result) = match found {
            Ok(topic) => (Some(topic.name.clone()), topic.id, remove(broker, &topic).await),
            Err(error) => (name, id, Err(error)),
        };
        let (error, error_message) = error_fields(result);
        responses.push(DeletableTopicResult { name, topic_id, error, error_message });
    }

    DeleteTopicsResponse { throttle_time_ms: 0, responses }
}

async fn remove(broker: &Arc<KafkaBroker>, topic: &Arc<Topic>) -> Result<(), AdminError> {
    check_mutable(topic)?;
    let _changing = broker.admin_lock.lock().await;
    if broker.topics.with_id(&topic.id).is_none() {
        // The topic was deleted concurrently, and a new topic may already have its name. Looking up the empty
        // name always produces the "unknown topic" error.
        return find_topic(broker, "").map(drop);
    }

    removal::remove(broker, topic).await.map_err(|error| call_error(&error))
}

pub(crate) async fn create_partitions(
    broker: &Arc<KafkaBroker>,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut results = Vec::with_capacity(request.topics.len());
    for requested in request.topics {
        let result = add_partitions(broker, &requested.name, requested.count, request.validate_only).await;
        let (error, error_message) = error_fields(result);
        results.push(CreatePartitionsTopicResult { name: requested.name, error, error_message });
    }

    CreatePartitionsResponse { throttle_time_ms: 0, results }
}

async fn add_partitions(
    broker: &Arc<KafkaBroker>,
    name: &str,
    count: i32,
    validate_only: bool,
) -> Result<(), AdminError> {
    let _changing = broker.admin_lock.lock().await;
    let topic = find_topic(broker, name)?;
    check_mutable(&topic)?;
    if count <= topic.partitions || count > PARTITIONS_MAX {
        let text = format!(
            "new partition count must be greater than the current {} and at most {PARTITIONS_MAX}",
            topic.partitions
        );
        return Err((ErrorCode::InvalidPartitions, text));
    }

    if validate_only {
        return Ok(());
    }

    let settings = topic.settings.read().clone();
    alter_topic(broker, &topic, count, settings).await
}

/// Sets the partition count and settings of a client-created topic. The caller must take `admin_lock` before
/// it looks up `topic`, or this could undo a concurrent change.
pub(crate) async fn alter_topic(
    broker: &Arc<KafkaBroker>,
    topic: &Arc<Topic>,
    partitions: i32,
    settings: Settings,
) -> Result<(), AdminError> {
    check_mutable(topic)?;
    let call = TopicChange { name: topic.name.clone(), partitions, configs: settings.to_json() };
    system::call(&broker.context.router, Some(0), call).await.map_err(|error| call_error(&error))?;
    if partitions == topic.partitions {
        *topic.settings.write() = settings;
        return Ok(());
    }

    let content = Content::Log { client_created: true };
    broker.topics.put(Topic::new(&topic.name, topic.id, partitions, content, settings));
    Ok(())
}

pub(crate) async fn delete_records(
    broker: &Arc<KafkaBroker>,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    for requested in request.topics {
        let mut partitions = Vec::with_capacity(requested.partitions.len());
        for part in requested.partitions {
            let result = trim(broker, &requested.name, part.partition_index, part.offset).await;
            let (low_watermark, error) = match result {
                Ok(first) => (first, ErrorCode::None),
                Err(error) => (-1, error),
            };
            let partition_index = part.partition_index;
            partitions.push(DeleteRecordsPartitionResult { partition_index, low_watermark, error });
        }

        topics.push(DeleteRecordsTopicResult { name: requested.name, partitions });
    }

    DeleteRecordsResponse { throttle_time_ms: 0, topics }
}

/// Deletes the records before `offset`, or all records if it is -1. Returns the new log start offset.
async fn trim(broker: &Arc<KafkaBroker>, name: &str, part: i32, offset: i64) -> Result<i64, ErrorCode> {
    let topic = broker.topics.named(name).filter(|topic| topic.has_partition(part));
    let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if !matches!(topic.content, Content::Log { .. }) {
        return Err(ErrorCode::PolicyViolation);
    }

    let temporary = |_| ErrorCode::NotLeaderOrFollower;
    let (first, next) = offsets::bounds(broker, &topic, part).await.map_err(temporary)?;
    let offset = if offset == -1 { next } else { offset };
    if offset > next || offset < 0 {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    if offset <= first {
        return Ok(first);
    }

    crate::retention::trim(broker, &topic, part, offset, i64::MIN + 1, i64::MAX).await.map_err(temporary)
}
