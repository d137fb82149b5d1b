//! OffsetCommit, OffsetFetch and OffsetDelete: what groups have read.

use crate::{
    broker::KafkaBroker,
    groups::{self, code},
    metadata::deduplicate,
    topics::Topics,
};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_node::calls::system::SystemCalls;
use tollgate_procedures::builtin::groups::{CommittedOffset, GroupForgetOffset};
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

/// Of the text that a consumer may leave with an offset; the column's limit.
const METADATA_BYTES_MAX: usize = 4096;

pub(crate) async fn commit(front: &KafkaBroker, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let identity = Identity {
        group: request.group_id.clone(),
        generation: request.generation_id_or_member_epoch,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
    };
    // No topic is deleted in between: its offsets would be kept for the next one of its name.
    let _topics_stay = front.topics_stay.read().await;
    let refused = front.groups.check_commit(&identity).err().map(code);
    let mut read = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let known = front.topics.named(&topic.name);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for part in topic.partitions {
            let metadata = part.committed_metadata.unwrap_or_default();
            let error = match (&known, refused) {
                (_, Some(refused)) => refused,
                (Some(known), None) if known.has(part.partition_index) => {
                    if metadata.len() > METADATA_BYTES_MAX {
                        ErrorCode::OffsetMetadataTooLarge
                    } else {
                        read.push(CommittedOffset {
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
    if !read.is_empty() && groups::commit(front, &request.group_id, read).await.is_err() {
        let all = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        all.filter(|part| part.error == ErrorCode::None)
            .for_each(|part| part.error = ErrorCode::CoordinatorNotAvailable);
    }
    OffsetCommitResponse { throttle_time_ms: 0, topics }
}

pub(crate) async fn fetch(
    front: &KafkaBroker,
    request: OffsetFetchRequest,
    version: i16,
) -> OffsetFetchResponse {
    let mut asked = request.into_groups(version);
    deduplicate(&mut asked, |group| group.group_id.clone());
    let mut groups = Vec::with_capacity(asked.len());
    for group in asked {
        groups.push(fetch_group(front, group.group_id, group.topics).await);
    }
    OffsetFetchResponse::new(version, groups)
}

/// `topics`: `None` for all that are known.
async fn fetch_group(
    front: &KafkaBroker,
    group_id: String,
    topics: Option<Vec<OffsetFetchRequestTopic>>,
) -> OffsetFetchResponseGroup {
    let Ok(read) = groups::offsets(front, &group_id).await else {
        let error = ErrorCode::CoordinatorNotAvailable;
        return OffsetFetchResponseGroup { group_id, topics: Vec::new(), error };
    };
    let mut asked = topics.unwrap_or_else(|| all(&front.topics, &read));
    let mut seen = BTreeMap::<String, BTreeSet<i32>>::new();
    for topic in &mut asked {
        let seen = seen.entry(topic.name.clone()).or_default();
        topic.partition_indexes.retain(|index| seen.insert(*index));
    }
    let by_partition: BTreeMap<_, _> =
        read.iter().map(|read| ((read.topic.as_str(), read.part), read)).collect();
    let part_of = |name: &str, partition_index: i32| {
        let found = by_partition.get(&(name, partition_index));
        OffsetFetchResponsePartition {
            partition_index,
            committed_offset: found.map_or(-1, |read| read.offset),
            committed_leader_epoch: found.map_or(-1, |read| read.leader_epoch),
            metadata: Some(found.map_or_else(String::new, |read| read.metadata.clone())),
            error: ErrorCode::None,
        }
    };
    let topics = asked.into_iter().map(|topic| OffsetFetchResponseTopic {
        partitions: topic.partition_indexes.iter().map(|&index| part_of(&topic.name, index)).collect(),
        name: topic.name,
    });
    OffsetFetchResponseGroup { group_id, topics: topics.collect(), error: ErrorCode::None }
}

/// Of the topics that are still there.
fn all(topics: &Topics, read: &[CommittedOffset]) -> Vec<OffsetFetchRequestTopic> {
    let mut all: Vec<OffsetFetchRequestTopic> = Vec::new();
    for CommittedOffset { topic, part, .. } in read.iter().filter(|read| topics.named(&read.topic).is_some())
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

pub(crate) async fn delete(front: &KafkaBroker, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let failed = |error| OffsetDeleteResponse { error, ..OffsetDeleteResponse::default() };
    let (group, last_commit) = (&request.group_id, front.groups.last_commit());
    let (mut calls, mut places) = (SystemCalls::new(&front.context.router), Vec::new());
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        // Each check parses the subscriptions of all members.
        tokio::task::yield_now().await;
        let error = match front.groups.check_forget(group, &topic.name) {
            Err(refused @ GroupError::SubscribedToTopic) => code(refused),
            Err(refused) => return failed(code(refused)),
            Ok(()) if front.topics.named(&topic.name).is_none() => ErrorCode::UnknownTopicOrPartition,
            Ok(()) => ErrorCode::None,
        };
        let indexes = topic.partitions.iter().map(|part| part.partition_index);
        for index in indexes.clone().filter(|_| !error.is_error()) {
            let (group, topic) = (group.clone(), topic.name.clone());
            match calls.add(None, &GroupForgetOffset { group, topic, part: index }) {
                Ok(place) => places.push(place),
                Err(_) => return failed(ErrorCode::CoordinatorNotAvailable),
            }
        }
        let partition = |partition_index| OffsetDeleteResponsePartition { partition_index, error };
        topics.push(OffsetDeleteResponseTopic {
            partitions: indexes.map(partition).collect(),
            name: topic.name,
        });
    }
    let deleted = match calls.run().await {
        Ok(mut answers) => places.into_iter().try_for_each(|place| answers.take(place)),
        Err(refusal) => Err(refusal.into()),
    };
    match (deleted, groups::offsets(front, group).await) {
        (Ok(()), Ok(left)) if left.is_empty() => front.groups.has_no_offsets(group, last_commit),
        (Ok(()), Ok(_)) => {}
        _ => return failed(ErrorCode::CoordinatorNotAvailable),
    }
    OffsetDeleteResponse { topics, ..OffsetDeleteResponse::default() }
}
