//! What each request takes of its caller, and how a refusal is told. Produce, Fetch and Metadata are refused
//! topic by topic, all others as a whole. It never knows: how the caller has logged in.

use crate::{
    broker::KafkaBroker,
    topics::{Content, Topic},
};
use std::collections::BTreeSet;
use tollgate_formats::topic_identity::is_for_errors;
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

pub(crate) fn may_write(front: &KafkaBroker, caller: &Caller, name: &str) -> bool {
    if caller.rights().has(Permission::Admin) {
        return true;
    }
    let registry = front.context.router.registry();
    let procedure = front.topics.named(name).and_then(|topic| match &topic.content {
        Content::Procedure(topic) => Some(registry.get(topic.procedure)),
        _ => None,
    });
    caller.rights().may_write(registry.catalog(), name, procedure)
}

pub(crate) fn check_write(front: &KafkaBroker, caller: &Caller, name: &str) -> Result<(), PermissionDenied> {
    if may_write(front, caller, name) {
        return Ok(());
    }
    let need = format_args!(
        "a role with write:{name:.80}, or one that may call its procedure, or STREAMWRITE for a plain topic"
    );
    Err(caller.deny(format_args!("write {name:.80}"), need))
}

/// Records produced records in the audit trail, like the equivalent call on any other port.
pub(crate) fn note_write(front: &KafkaBroker, caller: &Caller, topic: &Topic) {
    match &topic.content {
        Content::Procedure(target) => {
            let registry = front.context.router.registry();
            let called = registry.get(target.procedure);
            if called.is_audited() {
                caller.note_change(format_args!("{} through topic {}", called.procedure.name, topic.name));
            }
        }
        _ => caller.note_change(format_args!("Produce {}", topic.name)),
    }
}

/// A topic with `ALLOW` keeps strangers from its stream, whatever other topic the configuration makes of
/// that.
fn may_read(front: &KafkaBroker, caller: &Caller, name: &str) -> bool {
    let (rights, registry) = (caller.rights(), front.context.router.registry());
    let (catalog, topic) = (registry.catalog(), front.topics.named(name));
    let stream = topic.as_ref().and_then(|topic| match &topic.content {
        Content::Stream(stream) => Some(&catalog.table(stream.table).name),
        _ => None,
    });
    if stream.is_some_and(|stream| stream == audit::STREAM) {
        return rights.has(Permission::Audit);
    }
    rights.names_readable(name) || rights.may_read(catalog, stream.map_or(name, String::as_str))
}

fn check_read(front: &KafkaBroker, caller: &Caller, name: &str) -> Result<(), PermissionDenied> {
    may_read(front, caller, name).then_some(()).ok_or_else(|| caller.deny_reading(name))
}

/// Whether he is told that there is such a topic, and where it ends.
pub(crate) fn may_see(front: &KafkaBroker, caller: &Caller, name: &str) -> bool {
    caller.rights().has(Permission::Monitor)
        || may_write(front, caller, name)
        || may_read(front, caller, name)
}

pub(crate) fn check_seen(front: &KafkaBroker, caller: &Caller, name: &str) -> Result<(), PermissionDenied> {
    may_see(front, caller, name).then_some(()).ok_or_else(|| caller.deny_reading(name))
}

/// Lets him read a topic, with what hides its personal columns if he may not see them.
pub(crate) fn mask(
    front: &KafkaBroker,
    caller: &Caller,
    topic: &Topic,
) -> Result<Option<Mask>, PermissionDenied> {
    if front.context.security.is_open() {
        return Ok(None);
    }
    let name = &topic.name;
    check_read(front, caller, name)?;
    match &topic.content {
        Content::Stream(stream) => {
            let registry = front.context.router.registry();
            if registry.catalog().table(stream.table).name == audit::STREAM {
                caller.note_personal_read(audit::STREAM);
            }
            return Ok(caller.mask(registry.catalog(), stream.table));
        }
        // Dead letters are kept as they came, and no mask fits them.
        _ if topic.is_declared() && is_for_errors(name) => {
            if !caller.rights().names_readable(name) {
                caller.require(Permission::Personal, format_args!("read the dead letters of {name}"))?;
            }
            caller.note_personal_read(name);
        }
        _ => {}
    }
    Ok(None)
}

/// Waits for a rebalance, unless the user loses access to consumer groups first.
pub(crate) async fn while_consumer<T>(
    front: &KafkaBroker,
    caller: &Caller,
    rebalance: impl Future<Output = T>,
) -> Result<T, ErrorCode> {
    let (mut caller, mut rebalance) = (caller.clone(), std::pin::pin!(rebalance));
    while caller.rights().is_consumer(front.context.router.registry().catalog()) {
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

/// Refuses a request, or says what the audit trail is to say of it, if it changes topics or groups.
pub(crate) fn check(
    front: &KafkaBroker,
    caller: &Caller,
    request: &Request,
) -> Result<Option<String>, AccessError> {
    use ErrorCode::{ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed};
    if front.context.security.is_open() {
        return Ok(None);
    }
    let api = request.api().name();
    let require = |permission, code| {
        caller.require(permission, format_args!("send {api}")).map_err(|denial| AccessError(code, denial))
    };
    let each = |names: &mut dyn Iterator<Item = &String>,
                check: fn(&KafkaBroker, &Caller, &str) -> Result<(), PermissionDenied>| {
        let denial = names.filter_map(|name| check(front, caller, name).err()).next();
        denial.map_or(Ok(None), |denial| Err(AccessError(TopicAuthorizationFailed, denial)))
    };
    let change = |permission, code, names: &mut dyn Iterator<Item = &String>| {
        let names: Vec<String> = names.take(10).map(|name| format!("{name:.80}")).collect();
        require(permission, code).map(|()| Some(format!("{api} {}", names.join(", "))))
    };
    let alter =
        |names: &mut dyn Iterator<Item = &String>| change(Permission::Admin, TopicAuthorizationFailed, names);
    let of_groups = |otherwise| match caller.rights().is_consumer(front.context.router.registry().catalog()) {
        true => Ok(None),
        false => require(otherwise, GroupAuthorizationFailed).map(|()| None),
    };
    match request {
        Request::ListOffsets(request) => {
            each(&mut request.topics.iter().map(|topic| &topic.name), check_seen)
        }
        Request::OffsetForLeaderEpoch(request) => {
            each(&mut request.topics.iter().map(|topic| &topic.topic), check_seen)
        }
        Request::OffsetCommit(request) => {
            each(&mut request.topics.iter().map(|topic| &topic.name), check_read)
        }
        Request::OffsetDelete(request) => {
            each(&mut request.topics.iter().map(|topic| &topic.name), check_read)?;
            Ok(Some(format!("{api} {:.255}", request.group_id)))
        }
        Request::JoinGroup(_) | Request::SyncGroup(_) | Request::Heartbeat(_) | Request::LeaveGroup(_) => {
            of_groups(Permission::StreamRead)
        }
        Request::ListGroups(_) | Request::DescribeGroups(_) | Request::OffsetFetch(_) => {
            of_groups(Permission::Monitor)
        }
        Request::DeleteGroups(request) => {
            change(Permission::Admin, GroupAuthorizationFailed, &mut request.groups_names.iter())
        }
        // Stream processors make topics of their own.
        Request::CreateTopics(request) => change(
            Permission::StreamWrite,
            TopicAuthorizationFailed,
            &mut request.topics.iter().map(|topic| &topic.name),
        )
        .map(|subject| subject.filter(|_| !request.validate_only)),
        Request::DeleteTopics(request) => alter(
            &mut request.topics.iter().filter_map(|topic| topic.name.as_ref()).chain(&request.topic_names),
        ),
        Request::CreatePartitions(request) => alter(&mut request.topics.iter().map(|topic| &topic.name)),
        Request::DeleteRecords(request) => alter(&mut request.topics.iter().map(|topic| &topic.name)),
        Request::AlterConfigs(request) => alter(&mut request.resources.iter().map(|one| &one.resource_name)),
        Request::IncrementalAlterConfigs(request) => {
            alter(&mut request.resources.iter().map(|one| &one.resource_name))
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
        Response::DeleteGroups(all) => all.results.iter().map(|one| (&*one.group_id, one.error)).collect(),
        Response::CreateTopics(all) => all.topics.iter().map(|one| (&*one.name, one.error)).collect(),
        Response::DeleteTopics(all) => {
            all.responses.iter().map(|one| (one.name.as_deref().unwrap_or_default(), one.error)).collect()
        }
        Response::CreatePartitions(all) => all.results.iter().map(|one| (&*one.name, one.error)).collect(),
        Response::DeleteRecords(all) => all
            .topics
            .iter()
            .flat_map(|one| one.partitions.iter().map(|part| (&*one.name, part.error)))
            .collect(),
        Response::AlterConfigs(all) => {
            all.responses.iter().map(|one| (&*one.resource_name, one.error)).collect()
        }
        Response::IncrementalAlterConfigs(all) => {
            all.responses.iter().map(|one| (&*one.resource_name, one.error)).collect()
        }
        Response::OffsetDelete(all) => return record.finish(!all.error.is_error()).await,
        _ => Vec::new(),
    };
    let changed: BTreeSet<_> =
        results.iter().filter(|(_, error)| !error.is_error()).map(|(name, _)| *name).collect();
    let is_done = !changed.is_empty();
    if is_done {
        record.describe(|| vec![format!("{api} {}", Vec::from_iter(changed).join(", "))]);
    }
    record.finish(is_done).await;
}

/// A message with these fields, and the defaults of the others.
macro_rules! with {
    ($message:path { $($fields:tt)* }) => {{
        type Message = $message;
        #[allow(clippy::needless_update, reason = "some messages have no other fields")]
        Message { $($fields)*, ..Message::default() }
    }};
}

fn each<A, B>(asked: Vec<A>, answer: impl Fn(A) -> B) -> Vec<B> {
    asked.into_iter().map(answer).collect()
}

impl AccessError {
    /// Clients look for the error beside each thing that they have asked about.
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
                let groups = each(request.groups, |group_id| {
                    with!(describe_groups::DescribedGroup { group_id, error })
                });
                with!(describe_groups::DescribeGroupsResponse { groups }).into()
            }
            Request::DeleteGroups(request) => {
                let results = each(request.groups_names, |group_id| delete_groups::DeletableGroupResult {
                    group_id,
                    error,
                });
                with!(delete_groups::DeleteGroupsResponse { results }).into()
            }
            Request::OffsetFetch(request) => {
                let groups = each(request.into_groups(version), |group| {
                    with!(offset_fetch::OffsetFetchResponseGroup { group_id: group.group_id, error })
                });
                offset_fetch::OffsetFetchResponse::new(version, groups).into()
            }
            request => self.of_partitions(request, version),
        }
    }

    fn of_partitions(self, request: Request, version: i16) -> Response {
        let error = self.0;
        match request {
            Request::ListOffsets(request) => {
                let topics = each(request.topics, |topic| list_offsets::ListOffsetsTopicResponse {
                    name: topic.name,
                    partitions: each(topic.partitions, |one| {
                        with!(list_offsets::ListOffsetsPartitionResponse {
                            partition_index: one.partition_index,
                            error
                        })
                    }),
                });
                with!(list_offsets::ListOffsetsResponse { topics }).into()
            }
            Request::OffsetForLeaderEpoch(request) => {
                let topics =
                    each(request.topics, |topic| offset_for_leader_epoch::OffsetForLeaderTopicResult {
                        topic: topic.topic,
                        partitions: each(topic.partitions, |one| {
                            with!(offset_for_leader_epoch::EpochEndOffset { partition: one.partition, error })
                        }),
                    });
                with!(offset_for_leader_epoch::OffsetForLeaderEpochResponse { topics }).into()
            }
            Request::OffsetCommit(request) => {
                let topics = each(request.topics, |topic| offset_commit::OffsetCommitResponseTopic {
                    name: topic.name,
                    partitions: each(topic.partitions, |one| offset_commit::OffsetCommitResponsePartition {
                        partition_index: one.partition_index,
                        error,
                    }),
                });
                with!(offset_commit::OffsetCommitResponse { topics }).into()
            }
            Request::DeleteRecords(request) => {
                let topics = each(request.topics, |topic| delete_records::DeleteRecordsTopicResult {
                    name: topic.name,
                    partitions: each(topic.partitions, |one| delete_records::DeleteRecordsPartitionResult {
                        partition_index: one.partition_index,
                        low_watermark: -1,
                        error,
                    }),
                });
                with!(delete_records::DeleteRecordsResponse { topics }).into()
            }
            request => self.of_topics(request, version),
        }
    }

    fn of_topics(self, request: Request, version: i16) -> Response {
        let (error, text) = (self.0, || Some(self.1.to_string()));
        match request {
            Request::CreateTopics(request) => {
                let topics = each(request.topics, |topic| {
                    with!(create_topics::CreatableTopicResult {
                        name: topic.name,
                        error,
                        error_message: text()
                    })
                });
                with!(create_topics::CreateTopicsResponse { topics }).into()
            }
            Request::DeleteTopics(request) => {
                let responses = each(
                    request.into_topics(version),
                    |delete_topics::DeleteTopicState { name, topic_id }| {
                        delete_topics::DeletableTopicResult { name, topic_id, error, error_message: text() }
                    },
                );
                with!(delete_topics::DeleteTopicsResponse { responses }).into()
            }
            Request::CreatePartitions(request) => {
                let results = each(request.topics, |topic| create_partitions::CreatePartitionsTopicResult {
                    name: topic.name,
                    error,
                    error_message: text(),
                });
                with!(create_partitions::CreatePartitionsResponse { results }).into()
            }
            Request::AlterConfigs(request) => {
                let responses = each(request.resources, |one| alter_configs::AlterConfigsResourceResponse {
                    error,
                    error_message: text(),
                    resource_type: one.resource_type,
                    resource_name: one.resource_name,
                });
                with!(alter_configs::AlterConfigsResponse { responses }).into()
            }
            Request::IncrementalAlterConfigs(request) => {
                let responses =
                    each(request.resources, |one| incremental_alter_configs::AlterConfigsResourceResponse {
                        error,
                        error_message: text(),
                        resource_type: one.resource_type,
                        resource_name: one.resource_name,
                    });
                with!(incremental_alter_configs::IncrementalAlterConfigsResponse { responses }).into()
            }
            request => unreachable!("{} is never refused as a whole", request.api().name()),
        }
    }
}
