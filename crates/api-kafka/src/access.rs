//! Authorization of Kafka requests, and the responses for denied requests.
//!
//! Produce, Fetch and Metadata are authorized per topic. All other requests are allowed or denied as a whole.

use crate::{
    broker::KafkaBroker,
    topics::{Content, Topic},
};
use std::collections::BTreeSet;
use tollgate_formats::topic_identity::is_error_topic;
use tollgate_node::security::{Caller, ChangeRecord, PermissionDenied};
use tollgate_procedures::builtin::audit;
use tollgate_protocol::kafka::messages::{
    ErrorCode, Request, Response, alter_configs, create_partitions, create_topics, delete_groups,
    delete_records, delete_topics, describe_groups, describe_log_dirs, heartbeat, incremental_alter_configs,
    join_group, leave_group, list_groups, list_offsets, offset_commit, offset_delete, offset_fetch,
    offset_for_leader_epoch, sync_group,
};
use tollgate_registry::privileges::Permission;
use tollgate_schema::mask::Mask;

pub(crate) fn may_write(broker: &KafkaBroker, caller: &Caller, name: &str) -> bool {
    if caller.privileges().has(Permission::Admin) {
        return true;
    }

    let registry = broker.context.router.registry();
    let procedure = broker.topics.named(name).and_then(|topic| match &topic.content {
        Content::Procedure(topic) => Some(registry.get(topic.procedure)),
        _ => None,
    });
    caller.privileges().may_write(registry.catalog(), name, procedure)
}

pub(crate) fn check_write(broker: &KafkaBroker, caller: &Caller, name: &str) -> Result<(), PermissionDenied> {
    if may_write(broker, caller, name) {
        return Ok(());
    }

    let required = format_args!(
        "a role with write:{name:.80}, permission to call the topic's procedure, or STREAMWRITE for a \
         plain topic"
    );
    Err(caller.deny(format_args!("write {name:.80}"), required))
}

/// Adds a Produce request to the audit log, like the equivalent call on any other port.
pub(crate) fn audit_write(broker: &KafkaBroker, caller: &Caller, topic: &Topic) {
    match &topic.content {
        Content::Procedure(target) => {
            let registry = broker.context.router.registry();
            caller.audit_topic_call(registry.get(target.procedure), &topic.name);
        }
        _ => caller.audit_write(format_args!("Produce {}", topic.name)),
    }
}

/// Returns whether the caller may read a topic. An `ALLOW` clause protects the underlying stream, so it also
/// applies to any other topic configured for that stream.
fn may_read(broker: &KafkaBroker, caller: &Caller, name: &str) -> bool {
    let privileges = caller.privileges();
    let registry = broker.context.router.registry();
    let catalog = registry.catalog();
    let topic = broker.topics.named(name);
    let stream = topic.as_ref().and_then(|topic| match &topic.content {
        Content::Stream(stream) => Some(&catalog.table(stream.table).name),
        _ => None,
    });
    if stream.is_some_and(|stream| stream == audit::STREAM) {
        return privileges.has(Permission::Audit);
    }

    privileges.has_read_grant(name) || privileges.may_read(catalog, stream.map_or(name, String::as_str))
}

fn check_read(broker: &KafkaBroker, caller: &Caller, name: &str) -> Result<(), PermissionDenied> {
    if may_read(broker, caller, name) { Ok(()) } else { Err(caller.deny_reading(name)) }
}

/// Returns whether the caller may see a topic's metadata and offsets.
pub(crate) fn may_describe(broker: &KafkaBroker, caller: &Caller, name: &str) -> bool {
    caller.privileges().has(Permission::Monitor)
        || may_write(broker, caller, name)
        || may_read(broker, caller, name)
}

pub(crate) fn check_describe(
    broker: &KafkaBroker,
    caller: &Caller,
    name: &str,
) -> Result<(), PermissionDenied> {
    if may_describe(broker, caller, name) { Ok(()) } else { Err(caller.deny_reading(name)) }
}

/// Authorizes reading a topic. Returns a mask if the caller may not see its personal columns.
pub(crate) fn mask(
    broker: &KafkaBroker,
    caller: &Caller,
    topic: &Topic,
) -> Result<Option<Mask>, PermissionDenied> {
    if broker.context.security.is_auth_disabled() {
        return Ok(None);
    }

    let name = &topic.name;
    check_read(broker, caller, name)?;
    match &topic.content {
        Content::Stream(stream) => {
            let registry = broker.context.router.registry();
            if registry.catalog().table(stream.table).name == audit::STREAM {
                caller.audit_personal_read(audit::STREAM);
            }
            return Ok(caller.mask(registry.catalog(), stream.table));
        }
        // Dead letters are stored verbatim and cannot be masked.
        _ if topic.is_declared() && is_error_topic(name) => {
            let registry = broker.context.router.registry();
            let has_personal_columns = registry.catalog().tables.iter().any(|table| table.has_personal());
            if has_personal_columns || !caller.privileges().has_read_grant(name) {
                caller.require(Permission::Personal, format_args!("read the dead letters of {name}"))?;
            }
            caller.audit_personal_read(name);
        }
        _ => {}
    }

    Ok(None)
}

/// Waits for a rebalance, unless the user loses access to consumer groups first.
pub(crate) async fn while_consumer<T>(
    broker: &KafkaBroker,
    caller: &Caller,
    rebalance: impl Future<Output = T>,
) -> Result<T, ErrorCode> {
    let mut caller = caller.clone();
    let mut rebalance = std::pin::pin!(rebalance);
    while caller.privileges().is_consumer(broker.context.router.registry().catalog()) {
        tokio::select! {
            biased;
            () = caller.revoked() => caller.refresh(),
            response = &mut rebalance => return Ok(response),
        }
    }

    Err(ErrorCode::GroupAuthorizationFailed)
}

/// An authorization error that rejects an entire request.
pub(crate) struct AccessError(ErrorCode, PermissionDenied);

/// Authorizes a request. Returns its audit log description if it modifies topics or groups.
pub(crate) fn check(
    broker: &KafkaBroker,
    caller: &Caller,
    request: &Request,
) -> Result<Option<String>, AccessError> {
    use ErrorCode::{ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed};

    if broker.context.security.is_auth_disabled() {
        return Ok(None);
    }

    let api = request.api().name();
    let require = |permission, code| {
        caller.require(permission, format_args!("send {api}")).map_err(|denial| AccessError(code, denial))
    };
    let check_topics =
        |names: &mut dyn Iterator<Item = &String>,
         check: fn(&KafkaBroker, &Caller, &str) -> Result<(), PermissionDenied>| {
            let denial = names.filter_map(|name| check(broker, caller, name).err()).next();
            denial.map_or(Ok(None), |denial| Err(AccessError(TopicAuthorizationFailed, denial)))
        };

    let change = |permission, code, names: &mut dyn Iterator<Item = &String>| {
        let names: Vec<String> = names.take(10).map(|name| format!("{name:.80}")).collect();
        require(permission, code).map(|()| Some(format!("{api} {}", names.join(", "))))
    };
    let alter =
        |names: &mut dyn Iterator<Item = &String>| change(Permission::Admin, TopicAuthorizationFailed, names);
    let require_group_access = |fallback| {
        if caller.privileges().is_consumer(broker.context.router.registry().catalog()) {
            Ok(None)
        } else {
            require(fallback, GroupAuthorizationFailed).map(|()| None)
        }
    };

    match request {
        Request::ListOffsets(request) => {
            check_topics(&mut request.topics.iter().map(|topic| &topic.name), check_describe)
        }
        Request::OffsetForLeaderEpoch(request) => {
            check_topics(&mut request.topics.iter().map(|topic| &topic.topic), check_describe)
        }
        Request::OffsetCommit(request) => {
            check_topics(&mut request.topics.iter().map(|topic| &topic.name), check_read)
        }
        Request::OffsetDelete(request) => {
            check_topics(&mut request.topics.iter().map(|topic| &topic.name), check_read)?;
            Ok(Some(format!("{api} {:.255}", request.group_id)))
        }
        Request::JoinGroup(_) | Request::SyncGroup(_) | Request::Heartbeat(_) | Request::LeaveGroup(_) => {
            require_group_access(Permission::StreamRead)
        }
        Request::ListGroups(_) | Request::DescribeGroups(_) | Request::OffsetFetch(_) => {
            require_group_access(Permission::Monitor)
        }
        Request::DeleteGroups(request) => {
            change(Permission::Admin, GroupAuthorizationFailed, &mut request.groups_names.iter())
        }
        // ADMIN is not required, because stream processors create their own internal topics.
        Request::CreateTopics(request) => {
            let mut names = request.topics.iter().map(|topic| &topic.name);
            let subject = change(Permission::StreamWrite, TopicAuthorizationFailed, &mut names)?;
            Ok(if request.validate_only { None } else { subject })
        }
        Request::DeleteTopics(request) => alter(
            &mut request.topics.iter().filter_map(|topic| topic.name.as_ref()).chain(&request.topic_names),
        ),
        Request::CreatePartitions(request) => alter(&mut request.topics.iter().map(|topic| &topic.name)),
        Request::DeleteRecords(request) => alter(&mut request.topics.iter().map(|topic| &topic.name)),
        Request::AlterConfigs(request) => {
            alter(&mut request.resources.iter().map(|item| &item.resource_name))
        }
        Request::IncrementalAlterConfigs(request) => {
            alter(&mut request.resources.iter().map(|item| &item.resource_name))
        }
        Request::DescribeLogDirs(_) => {
            require(Permission::Monitor, ClusterAuthorizationFailed).map(|()| None)
        }
        Request::Produce(_)
        | Request::Fetch(_)
        | Request::Metadata(_)
        | Request::ApiVersions(_)
        | Request::SaslHandshake(_)
        | Request::SaslAuthenticate(_)
        | Request::DescribeCluster(_)
        | Request::DescribeConfigs(_)
        | Request::DescribeAcls(_)
        | Request::FindCoordinator(_)
        | Request::InitProducerId(_)
        | Request::ConsumerGroupHeartbeat(_) => Ok(None),
    }
}

/// Records the outcome of an administrative request, naming every topic or group that it changed.
pub(crate) async fn record_outcome(record: ChangeRecord, api: &str, response: &Response) {
    let results: Vec<(&str, ErrorCode)> = match response {
        Response::DeleteGroups(body) => {
            body.results.iter().map(|item| (&*item.group_id, item.error)).collect()
        }
        Response::CreateTopics(body) => body.topics.iter().map(|item| (&*item.name, item.error)).collect(),
        Response::DeleteTopics(body) => {
            body.responses.iter().map(|item| (item.name.as_deref().unwrap_or_default(), item.error)).collect()
        }
        Response::CreatePartitions(body) => {
            body.results.iter().map(|item| (&*item.name, item.error)).collect()
        }
        Response::DeleteRecords(body) => body
            .topics
            .iter()
            .flat_map(|item| item.partitions.iter().map(|part| (&*item.name, part.error)))
            .collect(),
        Response::AlterConfigs(body) => {
            body.responses.iter().map(|item| (&*item.resource_name, item.error)).collect()
        }
        Response::IncrementalAlterConfigs(body) => {
            body.responses.iter().map(|item| (&*item.resource_name, item.error)).collect()
        }
        Response::OffsetDelete(body) => {
            record.finish(!body.error.is_error()).await;
            return;
        }
        _ => Vec::new(),
    };

    let changed: BTreeSet<_> =
        results.iter().filter(|(_, error)| !error.is_error()).map(|(name, _)| *name).collect();
    let succeeded = !changed.is_empty();
    if succeeded {
        record.describe(|| vec![format!("{api} {}", Vec::from_iter(changed).join(", "))]);
    }

    record.finish(succeeded).await;
}

/// Builds a message from the given fields, with defaults for the rest.
macro_rules! with {
    ($message:path { $($fields:tt)* }) => {{
        type Message = $message;
        #[allow(clippy::needless_update, reason = "some messages have no other fields")]
        Message { $($fields)*, ..Message::default() }
    }};
}

fn map_vec<A, B>(items: Vec<A>, to_result: impl Fn(A) -> B) -> Vec<B> {
    items.into_iter().map(to_result).collect()
}

impl AccessError {
    /// Builds the error response. Clients expect the error code on each requested group, topic or partition.
    pub(crate) fn response(self, request: Request, version: i16) -> Response {
        let error = self.0;
        match request {
            Request::JoinGroup(_) => with!(join_group::JoinGroupResponse { error }).into(),
            Request::SyncGroup(_) => with!(sync_group::SyncGroupResponse { error }).into(),
            Request::Heartbeat(_) => with!(heartbeat::HeartbeatResponse { error }).into(),
            Request::LeaveGroup(_) => with!(leave_group::LeaveGroupResponse { error }).into(),
            Request::ListGroups(_) => with!(list_groups::ListGroupsResponse { error }).into(),
            Request::OffsetDelete(_) => with!(offset_delete::OffsetDeleteResponse { error }).into(),
            Request::DescribeLogDirs(_) => with!(describe_log_dirs::DescribeLogDirsResponse { error }).into(),
            Request::DescribeGroups(request) => {
                let groups = map_vec(request.groups, |group_id| {
                    with!(describe_groups::DescribedGroup { group_id, error })
                });
                with!(describe_groups::DescribeGroupsResponse { groups }).into()
            }
            Request::DeleteGroups(request) => {
                let results = map_vec(request.groups_names, |group_id| delete_groups::DeletableGroupResult {
                    group_id,
                    error,
                });
                with!(delete_groups::DeleteGroupsResponse { results }).into()
            }
            Request::OffsetFetch(request) => {
                let groups = map_vec(request.into_groups(version), |group| {
                    with!(offset_fetch::OffsetFetchResponseGroup { group_id: group.group_id, error })
                });
                offset_fetch::OffsetFetchResponse::new(version, groups).into()
            }
            request => self.partition_errors(request, version),
        }
    }

    fn partition_errors(self, request: Request, version: i16) -> Response {
        let error = self.0;
        match request {
            Request::ListOffsets(request) => {
                let topics = map_vec(request.topics, |topic| list_offsets::ListOffsetsTopicResponse {
                    name: topic.name,
                    partitions: map_vec(topic.partitions, |item| {
                        with!(list_offsets::ListOffsetsPartitionResponse {
                            partition_index: item.partition_index,
                            error
                        })
                    }),
                });

                with!(list_offsets::ListOffsetsResponse { topics }).into()
            }
            Request::OffsetForLeaderEpoch(request) => {
                let topics =
                    map_vec(request.topics, |topic| offset_for_leader_epoch::OffsetForLeaderTopicResult {
                        topic: topic.topic,
                        partitions: map_vec(topic.partitions, |item| {
                            with!(offset_for_leader_epoch::EpochEndOffset {
                                partition: item.partition,
                                error
                            })
                        }),
                    });

                with!(offset_for_leader_epoch::OffsetForLeaderEpochResponse { topics }).into()
            }
            Request::OffsetCommit(request) => {
                let topics = map_vec(request.topics, |topic| offset_commit::OffsetCommitResponseTopic {
                    name: topic.name,
                    partitions: map_vec(topic.partitions, |item| {
                        offset_commit::OffsetCommitResponsePartition {
                            partition_index: item.partition_index,
                            error,
                        }
                    }),
                });

                with!(offset_commit::OffsetCommitResponse { topics }).into()
            }
            Request::DeleteRecords(request) => {
                let topics = map_vec(request.topics, |topic| delete_records::DeleteRecordsTopicResult {
                    name: topic.name,
                    partitions: map_vec(topic.partitions, |item| {
                        delete_records::DeleteRecordsPartitionResult {
                            partition_index: item.partition_index,
                            low_watermark: -1,
                            error,
                        }
                    }),
                });

                with!(delete_records::DeleteRecordsResponse { topics }).into()
            }
            request => self.topic_errors(request, version),
        }
    }

    fn topic_errors(self, request: Request, version: i16) -> Response {
        let error = self.0;
        let text = || Some(self.1.to_string());
        match request {
            Request::CreateTopics(request) => {
                let topics = map_vec(request.topics, |topic| {
                    with!(create_topics::CreatableTopicResult {
                        name: topic.name,
                        error,
                        error_message: text()
                    })
                });

                with!(create_topics::CreateTopicsResponse { topics }).into()
            }
            Request::DeleteTopics(request) => {
                let responses = map_vec(
                    request.into_topics(version),
                    |delete_topics::DeleteTopicState { name, topic_id }| {
                        delete_topics::DeletableTopicResult { name, topic_id, error, error_message: text() }
                    },
                );
                with!(delete_topics::DeleteTopicsResponse { responses }).into()
            }
            Request::CreatePartitions(request) => {
                let results =
                    map_vec(request.topics, |topic| create_partitions::CreatePartitionsTopicResult {
                        name: topic.name,
                        error,
                        error_message: text(),
                    });
                with!(create_partitions::CreatePartitionsResponse { results }).into()
            }
            Request::AlterConfigs(request) => {
                let responses =
                    map_vec(request.resources, |item| alter_configs::AlterConfigsResourceResponse {
                        error,
                        error_message: text(),
                        resource_type: item.resource_type,
                        resource_name: item.resource_name,
                    });
                with!(alter_configs::AlterConfigsResponse { responses }).into()
            }
            Request::IncrementalAlterConfigs(request) => {
                let responses = map_vec(request.resources, |item| {
                    incremental_alter_configs::AlterConfigsResourceResponse {
                        error,
                        error_message: text(),
                        resource_type: item.resource_type,
                        resource_name: item.resource_name,
                    }
                });

                with!(incremental_alter_configs::IncrementalAlterConfigsResponse { responses }).into()
            }
            request => unreachable!("{} is never denied as a whole", request.api().name()),
        }
    }
}
