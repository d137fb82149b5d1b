//! Topics that clients make, change and delete.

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
use tollgate_procedures::builtin::topics::{TopicChange, TopicMake};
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

/// Of a topic that clients make.
const PARTITIONS_MAX: i32 = 1000;

/// An error code with a human-readable message.
pub(crate) type AdminError = (ErrorCode, String);

fn failed(error: &CallError) -> AdminError {
    let code = if error.is_temporary() { ErrorCode::RequestTimedOut } else { ErrorCode::UnknownServerError };
    (code, error.to_string())
}

impl KafkaBroker {
    /// The topic of that name; made, if there is none, this is allowed and the client wants it.
    pub(crate) async fn topic_or_make(
        self: &Arc<KafkaBroker>,
        caller: &Caller,
        name: &str,
        is_wanted: bool,
    ) -> Option<Arc<Topic>> {
        let known = self.topics.named(name);
        if known.is_some() || !is_wanted || !self.context.config.kafka.auto_create_topics {
            return known;
        }
        let wanted = CreatableTopic { name: name.to_string(), num_partitions: -1, ..Default::default() };
        let record = caller.begin_change(format!("CreateTopics {name:.255} (automatic)"));
        match record.around(make(self, &wanted, false)).await {
            Ok(topic) => Some(topic),
            // Somebody else made it meanwhile, or it can't be.
            Err(_) => self.topics.named(name),
        }
    }
}

/// Makes a topic, or only says whether it could be.
async fn make(
    front: &Arc<KafkaBroker>,
    wanted: &CreatableTopic,
    only_check: bool,
) -> Result<Arc<Topic>, AdminError> {
    check_name(&wanted.name)?;
    let config = &front.context.config.kafka;
    let mut partitions = wanted.num_partitions;
    if !wanted.assignments.is_empty() {
        if partitions != -1 || wanted.replication_factor != -1 {
            let text = "either partitions are assigned or counted";
            return Err((ErrorCode::InvalidRequest, text.to_string()));
        }
        partitions = wanted.assignments.len() as i32;
    }
    if partitions == -1 {
        partitions = config.topic_partitions;
    }
    if !(1..=PARTITIONS_MAX).contains(&partitions) {
        let text = format!("a topic has 1 to {PARTITIONS_MAX} partitions");
        return Err((ErrorCode::InvalidPartitions, text));
    }
    if ![-1, 0, 1].contains(&wanted.replication_factor) {
        let text = "the cluster has one node: the replication factor is 1, or -1";
        return Err((ErrorCode::InvalidReplicationFactor, text.to_string()));
    }
    let mut settings = Settings::default();
    for config in &wanted.configs {
        let set = settings.set(&config.name, config.value.as_deref());
        set.map_err(|text| (ErrorCode::InvalidConfig, text))?;
    }
    let _changing = front.changing.lock().await;
    let mut id = new_id();
    if front.topics.named(&wanted.name).is_some() {
        return Err((ErrorCode::TopicAlreadyExists, format!("Topic '{}' already exists.", wanted.name)));
    }
    if front.topics.collides(&wanted.name, &[0; 16]) {
        let text = format!("there is a topic whose name differs from '{}' in case only", wanted.name);
        return Err((ErrorCode::InvalidTopic, text));
    }
    if front.removals.holds(&wanted.name) {
        let text = format!("Topic '{}' is being deleted.", wanted.name);
        return Err((ErrorCode::TopicAlreadyExists, text));
    }
    while front.topics.collides("", &id) {
        id = new_id();
    }
    let content = Content::Log { made: true };
    let topic = Topic::new(&wanted.name, id, partitions, content, settings.clone());
    if only_check {
        return Ok(Arc::new(topic));
    }
    let call = TopicMake { name: wanted.name.clone(), id, partitions, configs: settings.to_json() };
    system::call(&front.context.router, Some(0), call).await.map_err(|error| failed(&error))?;
    Ok(front.topics.put(topic))
}

/// A version 4 UUID: clients print it.
fn new_id() -> TopicId {
    let mut id = [0; 16];
    id[..8].copy_from_slice(&clock::entropy().to_be_bytes());
    id[8..].copy_from_slice(&clock::entropy().to_be_bytes());
    id[6] = id[6] & 0x0f | 0x40;
    id[8] = id[8] & 0x3f | 0x80;
    id
}

pub(crate) async fn create(front: &Arc<KafkaBroker>, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut counts = BTreeMap::<&str, usize>::new();
    request.topics.iter().for_each(|topic| *counts.entry(&topic.name).or_default() += 1);
    for wanted in &request.topics {
        let is_twice = counts[wanted.name.as_str()] > 1;
        let made = if is_twice {
            Err((ErrorCode::InvalidRequest, format!("'{}' is asked for twice", wanted.name)))
        } else {
            make(front, wanted, request.validate_only).await
        };
        let name = wanted.name.clone();
        topics.push(match made {
            Ok(topic) => CreatableTopicResult {
                name,
                topic_id: if request.validate_only { [0; 16] } else { topic.id },
                num_partitions: topic.partitions,
                replication_factor: 1,
                configs: own_settings(&topic),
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

fn own_settings(topic: &Topic) -> Vec<CreatableTopicConfigs> {
    let settings = topic.settings.read();
    let told = crate::settings::TOPIC_SETTINGS.iter().map(|setting| {
        let (value, is_own) = settings.get(setting);
        CreatableTopicConfigs {
            name: setting.name.to_string(),
            value: Some(value.to_string()),
            read_only: setting.read_only,
            config_source: crate::configs::source(is_own),
            is_sensitive: false,
        }
    });
    told.collect()
}

fn to_change(topic: &Topic) -> Result<(), AdminError> {
    if topic.is_declared() {
        let text = format!("{} is declared in the schema, and changed there", topic.name);
        return Err((ErrorCode::PolicyViolation, text));
    }
    Ok(())
}

fn known(front: &KafkaBroker, name: &str) -> Result<Arc<Topic>, AdminError> {
    let text = "This server does not host this topic-partition.";
    front.topics.named(name).ok_or_else(|| (ErrorCode::UnknownTopicOrPartition, text.to_string()))
}

pub(crate) async fn delete(
    front: &Arc<KafkaBroker>,
    request: DeleteTopicsRequest,
    version: i16,
) -> DeleteTopicsResponse {
    let asked = request.into_topics(version);
    let mut responses = Vec::with_capacity(asked.len());
    for DeleteTopicState { name, topic_id: id } in asked {
        let found = match &name {
            Some(name) => known(front, name),
            None => {
                let text = "This server does not host this topic ID.".to_string();
                front.topics.with_id(&id).ok_or((ErrorCode::UnknownTopicId, text))
            }
        };
        let (name, topic_id, gone) = match found {
            Ok(topic) => (Some(topic.name.clone()), topic.id, remove(front, &topic).await),
            Err(refused) => (name, id, Err(refused)),
        };
        let (error, error_message) = match gone {
            Ok(()) => (ErrorCode::None, None),
            Err((error, text)) => (error, Some(text)),
        };
        responses.push(DeletableTopicResult { name, topic_id, error, error_message });
    }
    DeleteTopicsResponse { throttle_time_ms: 0, responses }
}

async fn remove(front: &Arc<KafkaBroker>, topic: &Arc<Topic>) -> Result<(), AdminError> {
    to_change(topic)?;
    let _changing = front.changing.lock().await;
    if front.topics.with_id(&topic.id).is_none() {
        // Somebody else was quicker; there may be another one of that name.
        return known(front, "").map(drop);
    }
    removal::remove(front, topic).await.map_err(|error| failed(&error))
}

pub(crate) async fn create_partitions(
    front: &Arc<KafkaBroker>,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut results = Vec::with_capacity(request.topics.len());
    for asked in request.topics {
        let done = grow(front, &asked.name, asked.count, request.validate_only).await;
        let (error, error_message) = match done {
            Ok(()) => (ErrorCode::None, None),
            Err((error, text)) => (error, Some(text)),
        };
        results.push(CreatePartitionsTopicResult { name: asked.name, error, error_message });
    }
    CreatePartitionsResponse { throttle_time_ms: 0, results }
}

async fn grow(front: &Arc<KafkaBroker>, name: &str, count: i32, only_check: bool) -> Result<(), AdminError> {
    let topic = known(front, name)?;
    to_change(&topic)?;
    if count <= topic.partitions || count > PARTITIONS_MAX {
        let text = format!("the topic has {} partitions, and may have {PARTITIONS_MAX}", topic.partitions);
        return Err((ErrorCode::InvalidPartitions, text));
    }
    if only_check {
        return Ok(());
    }
    let settings = topic.settings.read().clone();
    change(front, &topic, count, settings).await
}

/// Gives a topic that clients made another number of partitions, or other settings.
pub(crate) async fn change(
    front: &Arc<KafkaBroker>,
    topic: &Arc<Topic>,
    partitions: i32,
    settings: Settings,
) -> Result<(), AdminError> {
    to_change(topic)?;
    let _changing = front.changing.lock().await;
    let call = TopicChange { name: topic.name.clone(), partitions, configs: settings.to_json() };
    system::call(&front.context.router, Some(0), call).await.map_err(|error| failed(&error))?;
    if partitions == topic.partitions {
        *topic.settings.write() = settings;
        return Ok(());
    }
    let content = Content::Log { made: true };
    front.topics.put(Topic::new(&topic.name, topic.id, partitions, content, settings));
    Ok(())
}

pub(crate) async fn delete_records(
    front: &Arc<KafkaBroker>,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    for asked in request.topics {
        let mut partitions = Vec::with_capacity(asked.partitions.len());
        for part in asked.partitions {
            let done = trim(front, &asked.name, part.partition_index, part.offset).await;
            let (low_watermark, error) = match done {
                Ok(first) => (first, ErrorCode::None),
                Err(error) => (-1, error),
            };
            let partition_index = part.partition_index;
            partitions.push(DeleteRecordsPartitionResult { partition_index, low_watermark, error });
        }
        topics.push(DeleteRecordsTopicResult { name: asked.name, partitions });
    }
    DeleteRecordsResponse { throttle_time_ms: 0, topics }
}

/// Lets go of what is before an offset (-1: of everything); the first that is left.
async fn trim(front: &Arc<KafkaBroker>, name: &str, part: i32, offset: i64) -> Result<i64, ErrorCode> {
    let topic = front.topics.named(name).filter(|topic| topic.has(part));
    let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if !matches!(topic.content, Content::Log { .. }) {
        return Err(ErrorCode::PolicyViolation);
    }
    let temporary = |_| ErrorCode::NotLeaderOrFollower;
    let (first, next) = offsets::bounds(front, &topic, part).await.map_err(temporary)?;
    let offset = if offset == -1 { next } else { offset };
    if offset > next || offset < 0 {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    if offset <= first {
        return Ok(first);
    }
    crate::retention::trim(front, &topic, part, offset, i64::MIN + 1, i64::MAX).await.map_err(temporary)
}
