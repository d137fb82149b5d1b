//! Handlers for Metadata, DescribeCluster and FindCoordinator.
//!
//! The leader hosts every partition and group. Followers are listed too, so that clients can find the next
//! leader.

use crate::{
    access,
    broker::{KafkaBroker, LEADER_EPOCH},
    topics::{Topic, check_name},
};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_node::security::Caller;
use tollgate_protocol::kafka::messages::{
    ErrorCode,
    describe_cluster::{DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse},
    find_coordinator::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse},
    metadata::{
        MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
        MetadataResponseTopic,
    },
};

/// The address of this node: the advertised one if configured, or else the one that the client connected to.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// Operations on a topic: read, write, create, delete, alter, describe, describe and alter configs.
const TOPIC_OPERATIONS: i32 = 1 << 3 | 1 << 4 | 1 << 5 | 1 << 6 | 1 << 7 | 1 << 8 | 1 << 10 | 1 << 11;
/// Operations on the cluster: create, alter, describe, cluster action, describe and alter configs, idempotent
/// write.
const CLUSTER_OPERATIONS: i32 = 1 << 5 | 1 << 7 | 1 << 8 | 1 << 9 | 1 << 10 | 1 << 11 | 1 << 12;
/// Operations on a group: read, delete, describe.
pub(crate) const GROUP_OPERATIONS: i32 = 1 << 3 | 1 << 6 | 1 << 8;

pub(crate) async fn handle(
    broker: &Arc<KafkaBroker>,
    caller: &Caller,
    mut request: MetadataRequest,
    version: i16,
    address: &Address,
) -> MetadataResponse {
    // The Java client sends an empty name, rather than a null one, with a topic ID.
    for topic in
        request.topics.iter_mut().flatten().filter(|topic| version >= 12 && topic.topic_id != [0; 16])
    {
        topic.name.take_if(|name| name.is_empty());
    }

    let lists_all = match &request.topics {
        None => true,
        Some(topics) => topics.is_empty() && version == 0,
    };
    let with_operations = request.include_topic_authorized_operations;
    let brokers = brokers(broker, address);
    let nodes: Vec<i32> = brokers.iter().map(|node| node.node_id).collect();

    let mut topics = Vec::new();
    if lists_all {
        let mut all = broker.topics.all();
        all.retain(|topic| access::may_describe(broker, caller, &topic.name));
        topics.extend(all.iter().map(|topic| describe(topic, &nodes, with_operations)));
    }

    let mut requested = request.topics.unwrap_or_default();
    deduplicate(&mut requested, |topic| topic.name.clone().ok_or(topic.topic_id));
    for entry in requested {
        topics.push(match &entry.name {
            Some(name) if access::check_describe(broker, caller, name).is_err() => {
                unknown(entry.name.clone(), entry.topic_id, ErrorCode::TopicAuthorizationFailed)
            }
            Some(name) => {
                let may_create = request.allow_auto_topic_creation && access::may_write(broker, caller, name);
                match broker.get_or_create_topic(caller, name, may_create).await {
                    Some(topic) => describe(&topic, &nodes, with_operations),
                    None => {
                        let error = match check_name(name) {
                            Ok(()) => ErrorCode::UnknownTopicOrPartition,
                            Err(_) => ErrorCode::InvalidTopic,
                        };
                        unknown(entry.name.clone(), entry.topic_id, error)
                    }
                }
            }
            None => match broker.topics.with_id(&entry.topic_id) {
                Some(topic) if access::may_describe(broker, caller, &topic.name) => {
                    describe(&topic, &nodes, with_operations)
                }
                _ => unknown(None, entry.topic_id, ErrorCode::UnknownTopicId),
            },
        });
    }

    MetadataResponse {
        brokers,
        cluster_id: Some(broker.cluster_id()),
        controller_id: broker.node_id(),
        topics,
        cluster_authorized_operations: operations(
            request.include_cluster_authorized_operations,
            CLUSTER_OPERATIONS,
        ),
        ..MetadataResponse::default()
    }
}

/// Returns all brokers, starting with this node.
fn brokers(broker: &KafkaBroker, local: &Address) -> Vec<MetadataResponseBroker> {
    let to_metadata =
        |node_id, host, port: u16| MetadataResponseBroker { node_id, host, port: port.into(), rack: None };
    let others = broker.context.cluster.iter().flat_map(|cluster| cluster.advertised_nodes()).skip(1);
    let others = others
        .map(|node| to_metadata(node.member as i32, node.kafka_advertised.host, node.kafka_advertised.port));
    [to_metadata(broker.node_id(), local.host.clone(), local.port)].into_iter().chain(others).collect()
}

/// Returns the authorized operations if the client requested them, or else the protocol's "omitted" value.
pub(crate) fn operations(is_requested: bool, operations: i32) -> i32 {
    if is_requested { operations } else { i32::MIN }
}

fn unknown(name: Option<String>, topic_id: [u8; 16], error: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic { error, name, topic_id, ..MetadataResponseTopic::default() }
}

/// Returns a topic's metadata. `nodes` must start with the leader.
fn describe(topic: &Topic, nodes: &[i32], with_operations: bool) -> MetadataResponseTopic {
    let partition = |partition_index| MetadataResponsePartition {
        error: ErrorCode::None,
        partition_index,
        leader_id: nodes[0],
        leader_epoch: LEADER_EPOCH,
        replica_nodes: nodes.to_vec(),
        isr_nodes: nodes.to_vec(),
        offline_replicas: Vec::new(),
    };

    MetadataResponseTopic {
        error: ErrorCode::None,
        name: Some(topic.name.clone()),
        topic_id: topic.id,
        is_internal: false,
        partitions: (0..topic.partitions).map(partition).collect(),
        topic_authorized_operations: operations(with_operations, TOPIC_OPERATIONS),
    }
}

pub(crate) fn describe_cluster(
    broker: &KafkaBroker,
    request: &DescribeClusterRequest,
    address: &Address,
) -> DescribeClusterResponse {
    let described = |MetadataResponseBroker { node_id, host, port, .. }| DescribeClusterBroker {
        broker_id: node_id,
        host,
        port,
        ..DescribeClusterBroker::default()
    };

    DescribeClusterResponse {
        cluster_id: broker.cluster_id(),
        controller_id: broker.node_id(),
        brokers: brokers(broker, address).into_iter().map(described).collect(),
        cluster_authorized_operations: operations(
            request.include_cluster_authorized_operations,
            CLUSTER_OPERATIONS,
        ),
        endpoint_type: request.endpoint_type,
        ..DescribeClusterResponse::default()
    }
}

/// Returns this node as the coordinator of every group. Requests for a transaction coordinator fail.
pub(crate) fn find_coordinator(
    broker: &KafkaBroker,
    request: FindCoordinatorRequest,
    version: i16,
    address: &Address,
) -> FindCoordinatorResponse {
    const GROUP: i8 = 0;

    let key_type = request.key_type;
    let coordinator = |key| match key_type {
        GROUP => Coordinator {
            key,
            node_id: broker.node_id(),
            host: address.host.clone(),
            port: i32::from(address.port),
            error: ErrorCode::None,
            error_message: None,
        },
        _ => Coordinator {
            key,
            node_id: -1,
            host: String::new(),
            port: -1,
            error: ErrorCode::TransactionalIdAuthorizationFailed,
            error_message: Some("Kafka transactions are not supported".to_string()),
        },
    };

    let coordinators = request.into_keys(version).into_iter().map(coordinator).collect();
    FindCoordinatorResponse::new(version, coordinators)
}

/// Removes items with a repeated key. Otherwise, a short request could ask for a large description many
/// times.
pub(crate) fn deduplicate<T, K: Ord>(items: &mut Vec<T>, key: impl Fn(&T) -> K) {
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(key(item)));
}
