//! Handlers for OffsetCommit, OffsetFetch and OffsetDelete.

use crate::{
    broker::KafkaBroker,
    groups::{self, code},
    metadata::deduplicate,
    topics::Topics,
};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_node::calls::system::SystemCalls;
use tollgate_procedures::builtin::groups::{CommittedOffset, GroupDeleteOffset};
use tollgate_protocol::kafka::{
    groups::{GroupError, Identity},
    messages::{
        ErrorCode,
        offset_commit::{
            OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition,
            OffsetCommitResponseTopic,
        },
        offset_delete::{
            OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
            OffsetDeleteResponseTopic,
        },
        offset_fetch::{
            OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchResponse, OffsetFetchResponseGroup,
            OffsetFetchResponsePartition, OffsetFetchResponseTopic,
        },
    },
};

/// Maximum size of the metadata string in an offset commit, which is the size of its column.
const METADATA_BYTES_MAX: usize = 4096;

pub(crate) async fn commit(broker: &KafkaBroker, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let identity = Identity {
        group: request.group_id.clone(),
        generation: request.generation_id_or_member_epoch,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
    };

    // Block topic deletion, so that a new topic with the same name cannot inherit these offsets.
    let _deletion_guard = broker.deletion_lock.read().await;
    let rejection = broker.groups.check_commit(&identity).err().map(code);

    let mut committed = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let known = broker.topics.named(&topic.name);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for part in topic.partitions {
            let metadata = part.committed_metadata.unwrap_or_default();
            let error = match (&known, rejection) {
                (_, Some(rejection)) => rejection,
                (Some(known), None) if known.has_partition(part.partition_index) => {
                    if metadata.len() > METADATA_BYTES_MAX {
                        ErrorCode::OffsetMetadataTooLarge
                    } else {
                        committed.push(CommittedOffset {
                            topic: topic.name.clone(),
                            part: part.partition_index,
                            offset: part.committed_offset,
                            leader_epoch: part.committed_leader_epoch,
                            metadata,
                        });

                        ErrorCode::None
                    }
                }
                _ => ErrorCode::UnknownTopicOrPartition,
            };

            let partition_index = part.partition_index;
            partitions.push(OffsetCommitResponsePartition { partition_index, error });
        }

        topics.push(OffsetCommitResponseTopic { name: topic.name, partitions });
    }

    if !committed.is_empty() && groups::commit(broker, &request.group_id, committed).await.is_err() {
        for part in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            if part.error == ErrorCode::None {
                part.error = ErrorCode::CoordinatorNotAvailable;
            }
        }
    }

    OffsetCommitResponse { throttle_time_ms: 0, topics }
}

pub(crate) async fn fetch(
    broker: &KafkaBroker,
    request: OffsetFetchRequest,
    version: i16,
) -> OffsetFetchResponse {
    let mut requested = request.into_groups(version);
    deduplicate(&mut requested, |group| group.group_id.clone());

    let mut groups = Vec::with_capacity(requested.len());
    for group in requested {
        groups.push(fetch_group(broker, group.group_id, group.topics).await);
    }

    OffsetFetchResponse::new(version, groups)
}

/// Returns a group's committed offsets for `topics`, or for all topics if it is `None`.
async fn fetch_group(
    broker: &KafkaBroker,
    group_id: String,
    topics: Option<Vec<OffsetFetchRequestTopic>>,
) -> OffsetFetchResponseGroup {
    let Ok(committed) = groups::offsets(broker, &group_id).await else {
        let error = ErrorCode::CoordinatorNotAvailable;
        return OffsetFetchResponseGroup { group_id, topics: Vec::new(), error };
    };

    let mut requested = topics.unwrap_or_else(|| committed_partitions(&broker.topics, &committed));
    let mut seen = BTreeMap::<String, BTreeSet<i32>>::new();
    for topic in &mut requested {
        let seen = seen.entry(topic.name.clone()).or_default();
        topic.partition_indexes.retain(|index| seen.insert(*index));
    }

    let by_partition: BTreeMap<_, _> =
        committed.iter().map(|committed| ((committed.topic.as_str(), committed.part), committed)).collect();
    let part_of = |name: &str, partition_index: i32| {
        let found = by_partition.get(&(name, partition_index));
        OffsetFetchResponsePartition {
            partition_index,
            committed_offset: found.map_or(-1, |committed| committed.offset),
            committed_leader_epoch: found.map_or(-1, |committed| committed.leader_epoch),
            metadata: Some(found.map_or_else(String::new, |committed| committed.metadata.clone())),
            error: ErrorCode::None,
        }
    };

    let topics = requested.into_iter().map(|topic| OffsetFetchResponseTopic {
        partitions: topic.partition_indexes.iter().map(|&index| part_of(&topic.name, index)).collect(),
        name: topic.name,
    });
    OffsetFetchResponseGroup { group_id, topics: topics.collect(), error: ErrorCode::None }
}

/// Returns the partitions of existing topics that have a committed offset.
fn committed_partitions(topics: &Topics, committed: &[CommittedOffset]) -> Vec<OffsetFetchRequestTopic> {
    let mut all: Vec<OffsetFetchRequestTopic> = Vec::new();
    for CommittedOffset { topic, part, .. } in
        committed.iter().filter(|committed| topics.named(&committed.topic).is_some())
    {
        match all.iter_mut().find(|known| known.name == *topic) {
            Some(known) => known.partition_indexes.push(*part),
            None => {
                let name = topic.clone();
                all.push(OffsetFetchRequestTopic { name, partition_indexes: vec![*part] });
            }
        }
    }

    all
}

pub(crate) async fn delete(broker: &KafkaBroker, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let failed = |error| OffsetDeleteResponse { error, ..OffsetDeleteResponse::default() };
    let group = &request.group_id;
    let last_commit = broker.groups.last_commit();

    let mut calls = SystemCalls::new(&broker.context.router);
    let mut handles = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        // Yield between topics, because each check parses the subscriptions of all members.
        tokio::task::yield_now().await;
        let error = match broker.groups.check_offset_delete(group, &topic.name) {
            Err(rejection @ GroupError::SubscribedToTopic) => code(rejection),
            Err(rejection) => return failed(code(rejection)),
            Ok(()) if broker.topics.named(&topic.name).is_none() => ErrorCode::UnknownTopicOrPartition,
            Ok(()) => ErrorCode::None,
        };

        let indexes = topic.partitions.iter().map(|part| part.partition_index);
        if !error.is_error() {
            for part in indexes.clone() {
                let call = GroupDeleteOffset { group: group.clone(), topic: topic.name.clone(), part };
                match calls.add(None, &call) {
                    Ok(handle) => handles.push(handle),
                    Err(_) => return failed(ErrorCode::CoordinatorNotAvailable),
                }
            }
        }

        let partition = |partition_index| OffsetDeleteResponsePartition { partition_index, error };
        topics.push(OffsetDeleteResponseTopic {
            partitions: indexes.map(partition).collect(),
            name: topic.name,
        });
    }

    let deleted = match calls.run().await {
        Ok(mut results) => handles.into_iter().try_for_each(|handle| results.take(handle)),
        Err(error) => Err(error.into()),
    };

    match (deleted, groups::offsets(broker, group).await) {
        (Ok(()), Ok(remaining)) if remaining.is_empty() => {
            broker.groups.record_offsets_deleted(group, last_commit)
        }
        (Ok(()), Ok(_)) => {}
        _ => return failed(ErrorCode::CoordinatorNotAvailable),
    }

    OffsetDeleteResponse { topics, ..OffsetDeleteResponse::default() }
}
