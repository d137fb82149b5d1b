//! Handlers for ListOffsets and OffsetForLeaderEpoch, which look up a partition's start offset, end offset or
//! offset at a timestamp.

use crate::{
    broker::{KafkaBroker, LEADER_EPOCH},
    topics::{Content, Topic},
};
use bytes::Bytes;
use std::sync::Arc;
use tollgate_config::limits;
use tollgate_node::calls::{
    CallError,
    stream_read::{self, SliceRange},
    system,
};
use tollgate_procedures::builtin::{
    logs::{LogFind, TopicBatch},
    streams::StreamTime,
};
use tollgate_protocol::kafka::{
    messages::{
        ErrorCode,
        list_offsets::{
            ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
            ListOffsetsTopicResponse,
        },
        offset_for_leader_epoch::{
            EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
            OffsetForLeaderTopicResult,
        },
    },
    records::{Batches, Compression},
};

/// The special timestamp values of ListOffsets.
mod time {
    pub(super) const LATEST: i64 = -1;
    pub(super) const EARLIEST: i64 = -2;
    pub(super) const MAX_TIMESTAMP: i64 = -3;
    pub(super) const EARLIEST_LOCAL: i64 = -4;
    pub(super) const LATEST_TIERED: i64 = -5;
}

pub(crate) async fn list(broker: &Arc<KafkaBroker>, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    for requested in request.topics {
        let topic = broker.topics.named(&requested.name);
        let mut partitions = Vec::with_capacity(requested.partitions.len());
        for part in requested.partitions {
            partitions.push(list_one(broker, topic.as_deref(), &part).await);
        }

        topics.push(ListOffsetsTopicResponse { name: requested.name, partitions });
    }

    ListOffsetsResponse { throttle_time_ms: 0, topics }
}

async fn list_one(
    broker: &KafkaBroker,
    topic: Option<&Topic>,
    requested: &ListOffsetsPartition,
) -> ListOffsetsPartitionResponse {
    let partition_index = requested.partition_index;
    let failed = |error| ListOffsetsPartitionResponse { partition_index, error, ..Default::default() };
    let Some(topic) = topic.filter(|topic| topic.has_partition(partition_index)) else {
        return failed(ErrorCode::UnknownTopicOrPartition);
    };

    match find(broker, topic, partition_index, requested.timestamp).await {
        Ok((offset, timestamp)) => ListOffsetsPartitionResponse {
            partition_index,
            timestamp,
            offset,
            leader_epoch: if offset < 0 { -1 } else { LEADER_EPOCH },
            ..Default::default()
        },
        Err(error) if error.is_temporary() => failed(ErrorCode::NotLeaderOrFollower),
        Err(_) => failed(ErrorCode::UnknownServerError),
    }
}

/// Resolves a ListOffsets timestamp to `(offset, timestamp_ms)`. A missing value is -1.
async fn find(
    broker: &KafkaBroker,
    topic: &Topic,
    part: i32,
    timestamp_ms: i64,
) -> Result<(i64, i64), CallError> {
    match timestamp_ms {
        time::LATEST => Ok((bounds(broker, topic, part).await?.1, -1)),
        time::EARLIEST | time::EARLIEST_LOCAL => Ok((bounds(broker, topic, part).await?.0, -1)),
        time::LATEST_TIERED => Ok((-1, -1)),
        time::MAX_TIMESTAMP => latest(broker, topic, part).await,
        timestamp_ms => by_time(broker, topic, part, timestamp_ms).await,
    }
}

/// Returns a partition's log start offset and log end offset.
pub(crate) async fn bounds(broker: &KafkaBroker, topic: &Topic, part: i32) -> Result<(i64, i64), CallError> {
    let partition = broker.data_partition(part);
    if let Content::Stream(stream) = &topic.content {
        broker.prove_leadership(stream.table, part).await?;
        let empty_range = SliceRange { stream: stream.table, partition, from: u64::MAX, bytes: 0 };
        let (first, next) = stream_read::read(&broker.context.executors, empty_range).await?.bounds();
        return Ok((first as i64, next as i64));
    }

    let bounds = system::call(&broker.context.router, Some(partition), topic.log_bounds(part)).await?.bounds;
    Ok((bounds.first_offset, bounds.next_offset))
}

async fn by_time(
    broker: &KafkaBroker,
    topic: &Topic,
    part: i32,
    timestamp_ms: i64,
) -> Result<(i64, i64), CallError> {
    let home = Some(broker.data_partition(part));
    let time_us = timestamp_ms.saturating_mul(1000).max(i64::MIN + 1);
    if let Content::Stream(stream) = &topic.content {
        let found =
            system::call(&broker.context.router, home, StreamTime { stream: stream.table, time_us }).await?;
        return Ok(found.map_or((-1, -1), |row| (row.offset as i64, row.time_us.div_euclid(1000))));
    }

    let page =
        system::call(&broker.context.router, home, LogFind { topic: topic.number(), part, time_us }).await?;
    let Some(found) = page.batches.into_iter().next() else { return Ok((-1, -1)) };
    let batch = found.batch.freeze();
    let first = page.bounds.first_offset;
    Ok(find_in_batch(found.base_offset, batch, first, |time_ms| time_ms >= timestamp_ms).unwrap_or((-1, -1)))
}

/// Returns the offset and timestamp of the record with the highest timestamp. Logs need a full scan, because
/// producer timestamps can be out of order.
async fn latest(broker: &KafkaBroker, topic: &Topic, part: i32) -> Result<(i64, i64), CallError> {
    let (first, next) = bounds(broker, topic, part).await?;
    if first == next {
        return Ok((-1, -1));
    }

    if matches!(topic.content, Content::Stream(_)) {
        // Stream timestamps are monotonic, so use binary search.
        let mut low_ms = 0_i64;
        let mut high_ms = i64::MAX / 1000;
        while high_ms - low_ms > 1 {
            let middle_ms = low_ms + (high_ms - low_ms) / 2;
            match by_time(broker, topic, part, middle_ms).await? {
                (-1, _) => high_ms = middle_ms,
                _ => low_ms = middle_ms,
            }
        }

        return Ok((next - 1, low_ms));
    }

    let mut offset = first;
    let mut best = (-1, -1);
    while offset < next {
        let call = topic.log_read(part, offset, 1 << 20);
        let page = system::call(&broker.context.router, Some(broker.data_partition(part)), call).await?;
        let before = offset;
        for TopicBatch { base_offset, batch } in page.batches {
            let Some(Ok(batch)) = Batches::new(batch.freeze()).next() else { continue };
            offset = offset.max(base_offset + i64::from(batch.head.last_offset_delta) + 1);
            let max_ms = batch.head.max_timestamp_ms;

            // Yield before decompressing, because a page can hold a thousand batches that each expand to
            // megabytes.
            if max_ms > best.1 && batch.head.compression() != Ok(Compression::None) {
                tokio::task::yield_now().await;
            }

            if max_ms > best.1
                && let Some(found) =
                    find_in_batch(base_offset, batch.bytes, first, |time_ms| time_ms >= max_ms)
            {
                best = found;
            }
        }

        if offset == before {
            break;
        }
    }

    Ok(best)
}

/// Returns the offset and timestamp of the first record at or after `first` whose timestamp satisfies
/// `predicate`.
fn find_in_batch(
    base_offset: i64,
    batch: Bytes,
    first: i64,
    predicate: impl Fn(i64) -> bool,
) -> Option<(i64, i64)> {
    let batch = Batches::new(batch).next()?.ok()?;
    let records = batch.records(limits::KAFKA_PLAIN_BYTES_MAX).ok()?.map_while(Result::ok);
    let mut positions = records.map(|record| {
        (base_offset + i64::from(record.offset_delta), batch.head.time_ms(record.timestamp_delta_ms))
    });
    positions.find(|&(offset, time_ms)| offset >= first && predicate(time_ms))
}

/// Handles OffsetForLeaderEpoch. Clients see a single epoch, which always extends to the log end offset.
pub(crate) async fn leader_epochs(
    broker: &Arc<KafkaBroker>,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    for requested in request.topics {
        let topic = broker.topics.named(&requested.topic);
        let mut partitions = Vec::with_capacity(requested.partitions.len());
        for part in requested.partitions {
            let failed = |error| EpochEndOffset { error, partition: part.partition, ..Default::default() };
            let Some(topic) = topic.as_deref().filter(|topic| topic.has_partition(part.partition)) else {
                partitions.push(failed(ErrorCode::UnknownTopicOrPartition));
                continue;
            };

            if part.current_leader_epoch > LEADER_EPOCH {
                partitions.push(failed(ErrorCode::UnknownLeaderEpoch));
                continue;
            }

            partitions.push(match bounds(broker, topic, part.partition).await {
                Ok((_, next)) => EpochEndOffset {
                    error: ErrorCode::None,
                    partition: part.partition,
                    leader_epoch: LEADER_EPOCH,
                    end_offset: next,
                },
                Err(_) => failed(ErrorCode::NotLeaderOrFollower),
            });
        }

        topics.push(OffsetForLeaderTopicResult { topic: requested.topic, partitions });
    }

    OffsetForLeaderEpochResponse { throttle_time_ms: 0, topics }
}
