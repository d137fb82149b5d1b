//! Handlers for DescribeConfigs, AlterConfigs, IncrementalAlterConfigs and DescribeLogDirs.

use crate::{
    admin::{self, error_fields},
    broker::KafkaBroker,
    settings::{Settings, TOPIC_SETTINGS},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_node::calls::{CallError, system};
use tollgate_procedures::builtin::logs::LogSizes;
use tollgate_protocol::kafka::messages::{
    ErrorCode, alter_configs,
    describe_configs::{
        DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
        DescribeConfigsResponse, DescribeConfigsResult,
    },
    describe_log_dirs::{
        DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
        DescribeLogDirsTopic,
    },
    incremental_alter_configs,
};
use tollgate_schema::suggest::did_you_mean;

/// Kafka's configuration resource types.
mod resource {
    pub(super) const TOPIC: i8 = 2;
    pub(super) const BROKER: i8 = 4;
}

/// Kafka's configuration source codes.
mod origin {
    pub(super) const TOPIC: i8 = 1;
    pub(super) const STATIC_BROKER: i8 = 4;
    pub(super) const DEFAULT: i8 = 5;
}

/// Returns the configuration source code of a topic setting.
pub(crate) fn source(is_overridden: bool) -> i8 {
    if is_overridden { origin::TOPIC } else { origin::DEFAULT }
}

/// The supported protocol level, which tools interpret as the broker version.
const PROTOCOL_LEVEL: &str = "3.9-IV0";

pub(crate) fn describe(broker: &KafkaBroker, request: &DescribeConfigsRequest) -> DescribeConfigsResponse {
    let results = request.resources.iter().map(|requested| describe_one(broker, requested));
    DescribeConfigsResponse { throttle_time_ms: 0, results: results.collect() }
}

fn describe_one(broker: &KafkaBroker, requested: &DescribeConfigsResource) -> DescribeConfigsResult {
    let is_requested = |name: &str| {
        requested.configuration_keys.as_ref().is_none_or(|keys| keys.iter().any(|key| key == name))
    };
    let mut result = DescribeConfigsResult {
        resource_type: requested.resource_type,
        resource_name: requested.resource_name.clone(),
        ..DescribeConfigsResult::default()
    };

    match requested.resource_type {
        resource::TOPIC => match broker.topics.named(&requested.resource_name) {
            Some(topic) => {
                let settings = topic.settings.read();
                let selected = TOPIC_SETTINGS.iter().filter(|setting| is_requested(setting.name));
                result.configs = selected
                    .map(|setting| {
                        let (value, is_overridden) = settings.get(setting);
                        DescribeConfigsResourceResult {
                            name: setting.name.to_string(),
                            value: Some(value.to_string()),
                            read_only: setting.read_only || topic.is_declared(),
                            config_source: source(is_overridden),
                            config_type: setting.kind as i8,
                            ..DescribeConfigsResourceResult::default()
                        }
                    })
                    .collect();
            }
            None => {
                result.error = ErrorCode::UnknownTopicOrPartition;
                result.error_message = Some("This server does not host this topic-partition.".to_string());
            }
        },
        resource::BROKER if is_known_broker(broker, &requested.resource_name) => {
            let selected = broker_settings(broker, &requested.resource_name)
                .into_iter()
                .filter(|(name, _)| is_requested(name));
            result.configs = selected
                .map(|(name, value)| DescribeConfigsResourceResult {
                    name: name.to_string(),
                    value: Some(value),
                    read_only: true,
                    config_source: origin::STATIC_BROKER,
                    config_type: 2,
                    ..DescribeConfigsResourceResult::default()
                })
                .collect();
        }
        _ => {
            result.error = ErrorCode::InvalidRequest;
            result.error_message =
                Some("unsupported resource; only topics and known brokers can be described".to_string());
        }
    }

    result
}

/// Returns whether `id` is the ID of any node, because followers forward their requests to the leader. An
/// empty ID stands for the defaults of all brokers.
fn is_known_broker(broker: &KafkaBroker, id: &str) -> bool {
    let mut nodes = broker.context.cluster.iter().flat_map(|cluster| cluster.advertised_nodes());
    id.is_empty() || id == broker.node_id().to_string() || nodes.any(|node| node.member.to_string() == id)
}

/// Returns the broker settings that common tools read.
fn broker_settings(broker: &KafkaBroker, id: &str) -> Vec<(&'static str, String)> {
    let kafka = &broker.context.config.kafka;
    vec![
        ("auto.create.topics.enable", kafka.auto_create_topics.to_string()),
        ("broker.id", id.parse().unwrap_or(broker.node_id()).to_string()),
        ("default.replication.factor", "1".to_string()),
        ("delete.topic.enable", "true".to_string()),
        ("group.initial.rebalance.delay.ms", kafka.group_initial_rebalance_delay_ms.to_string()),
        ("inter.broker.protocol.version", PROTOCOL_LEVEL.to_string()),
        ("log.retention.ms", "604800000".to_string()),
        ("message.max.bytes", crate::settings::BATCH_BYTES_MAX.to_string()),
        ("num.partitions", kafka.topic_partitions.to_string()),
        ("offsets.retention.minutes", kafka.offsets_retention_minutes.to_string()),
    ]
}

/// A change to one setting. A missing value resets the setting to its default.
struct Change {
    name: String,
    value: Option<String>,
    operation: i8,
}

/// Kafka's operations on a setting.
mod operation {
    pub(super) const SET: i8 = 0;
    pub(super) const DELETE: i8 = 1;
    pub(super) const APPEND: i8 = 2;
    pub(super) const SUBTRACT: i8 = 3;
}

async fn alter_one(
    broker: &Arc<KafkaBroker>,
    (kind, name): (i8, &str),
    from_default: bool,
    changes: Vec<Change>,
    validate_only: bool,
) -> Result<(), admin::AdminError> {
    if kind != resource::TOPIC {
        let text = "only topic settings can be altered; change broker settings in the configuration file";
        return Err((ErrorCode::InvalidRequest, text.to_string()));
    }

    let unknown = || {
        let known = broker.topics.all();
        let hint = did_you_mean(name, known.iter().map(|topic| topic.name.as_str()));
        (ErrorCode::UnknownTopicOrPartition, format!("topic '{name}' does not exist{hint}"))
    };

    let _changing = broker.admin_lock.lock().await;
    let topic = broker.topics.named(name).ok_or_else(unknown)?;
    let mut settings = if from_default { Settings::default() } else { topic.settings.read().clone() };
    for change in changes {
        let value = match change.operation {
            operation::SET => change.value,
            operation::DELETE => None,
            operation::APPEND | operation::SUBTRACT => {
                let appends = change.operation == operation::APPEND;
                Some(settings.edit_list(&change.name, change.value.as_deref().unwrap_or(""), appends))
            }
            other => {
                return Err((ErrorCode::InvalidRequest, format!("unknown configuration operation {other}")));
            }
        };

        let set = settings.set(&change.name, value.as_deref());
        set.map_err(|text| (ErrorCode::InvalidConfig, text))?;
    }

    if validate_only {
        return Ok(());
    }

    admin::alter_topic(broker, &topic, topic.partitions, settings).await
}

pub(crate) async fn alter(
    broker: &Arc<KafkaBroker>,
    request: alter_configs::AlterConfigsRequest,
) -> alter_configs::AlterConfigsResponse {
    let mut responses = Vec::with_capacity(request.resources.len());
    for requested in request.resources {
        let change = |config: alter_configs::AlterableConfig| Change {
            name: config.name,
            value: config.value,
            operation: operation::SET,
        };

        let changes = requested.configs.into_iter().map(change).collect();
        let target = (requested.resource_type, requested.resource_name.as_str());
        let result = alter_one(broker, target, true, changes, request.validate_only).await;
        let (error, error_message) = error_fields(result);

        responses.push(alter_configs::AlterConfigsResourceResponse {
            error,
            error_message,
            resource_type: requested.resource_type,
            resource_name: requested.resource_name,
        });
    }

    alter_configs::AlterConfigsResponse { throttle_time_ms: 0, responses }
}

pub(crate) async fn alter_incrementally(
    broker: &Arc<KafkaBroker>,
    request: incremental_alter_configs::IncrementalAlterConfigsRequest,
) -> incremental_alter_configs::IncrementalAlterConfigsResponse {
    let mut responses = Vec::with_capacity(request.resources.len());
    for requested in request.resources {
        let change = |config: incremental_alter_configs::AlterableConfig| Change {
            name: config.name,
            value: config.value,
            operation: config.config_operation,
        };

        let changes = requested.configs.into_iter().map(change).collect();
        let target = (requested.resource_type, requested.resource_name.as_str());
        let result = alter_one(broker, target, false, changes, request.validate_only).await;
        let (error, error_message) = error_fields(result);

        responses.push(incremental_alter_configs::AlterConfigsResourceResponse {
            error,
            error_message,
            resource_type: requested.resource_type,
            resource_name: requested.resource_name,
        });
    }

    incremental_alter_configs::IncrementalAlterConfigsResponse { throttle_time_ms: 0, responses }
}

/// Handles DescribeLogDirs by reporting the whole store as one directory.
pub(crate) async fn log_dirs(
    broker: &Arc<KafkaBroker>,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    match sizes(broker, request).await {
        Ok(topics) => {
            let log_dir = "/tollgate".to_string();
            let result = DescribeLogDirsResult { log_dir, topics, ..DescribeLogDirsResult::default() };
            DescribeLogDirsResponse { results: vec![result], ..DescribeLogDirsResponse::default() }
        }
        Err(_) => {
            let error = ErrorCode::KafkaStorageError;
            DescribeLogDirsResponse { error, ..DescribeLogDirsResponse::default() }
        }
    }
}

async fn sizes(
    broker: &Arc<KafkaBroker>,
    request: DescribeLogDirsRequest,
) -> Result<Vec<DescribeLogDirsTopic>, CallError> {
    let mut sizes = BTreeMap::new();
    for partition in 0..broker.context.config.partitions {
        for log in system::call(&broker.context.router, Some(partition), LogSizes {}).await? {
            *sizes.entry((log.topic, log.part)).or_insert(0) += log.bytes;
        }
    }

    let mut requested = BTreeMap::<&str, BTreeSet<i32>>::new();
    for topic in request.topics.iter().flatten() {
        requested.entry(&topic.topic).or_default().extend(&topic.partitions);
    }

    let is_requested = |name: &str, part: i32| {
        request.topics.is_none() || requested.get(name).is_some_and(|parts| parts.contains(&part))
    };
    let topics = broker.topics.all().into_iter().map(|topic| {
        let parts = (0..topic.partitions).filter(|&part| is_requested(&topic.name, part));
        let size_of = |part: i32| sizes.get(&(topic.number(), part)).copied().unwrap_or(0);
        let partition = |partition_index| DescribeLogDirsPartition {
            partition_index,
            partition_size: size_of(partition_index),
            ..DescribeLogDirsPartition::default()
        };

        DescribeLogDirsTopic { name: topic.name.clone(), partitions: parts.map(partition).collect() }
    });

    Ok(topics.filter(|topic| !topic.partitions.is_empty()).collect())
}
