//! The Fetch handler, which returns committed records in whole batches. If fewer than `min_bytes` are
//! available, it waits for up to `max_wait_ms`.

use crate::{
    access,
    batch_cache::CachedBatch,
    broker::{KafkaBroker, LEADER_EPOCH},
    schemas,
    settings::BATCH_BYTES_MAX,
    topics::{Content, StreamTopic, Topic},
};
use bytes::Bytes;
use std::{future::Future, pin::Pin, sync::Arc, task::Poll, time::Duration};
use tokio::sync::futures::Notified;
use tollgate_config::limits;
use tollgate_node::{
    calls::{
        CallError,
        router::AdmissionError,
        stream_read,
        system::{CallHandle, CallResults, SystemCalls},
    },
    runtime::mailbox::RunOn,
    security::Caller,
};
use tollgate_procedures::builtin::logs::{LogBounds, LogPage, TopicBatch};
use tollgate_protocol::kafka::{
    messages::{
        ErrorCode, Pieces,
        fetch::{FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData},
    },
    records::{BatchWriter, Compression, set_log_position},
};
use tollgate_schema::mask::Mask;
use tollgate_storage::StreamSlice;
use tollgate_sys::{clock, memory_pool::Reservation};

/// Maximum number of bytes per partition in a response.
const PART_BYTES_MAX: usize = 1 << 20;
/// Maximum number of bytes encoded per response. Encoding runs on the network thread, and yields after every
/// `BATCH_BYTES` across all partitions.
const ENCODED_BYTES_MAX: usize = 1 << 20;
/// The target batch size. A batch ends with the row that reaches it.
const BATCH_BYTES: usize = 128 << 10;
/// Maximum number of partitions per request.
const PARTS_MAX: usize = 10_000;
/// The protocol's value for an unknown high watermark.
const UNKNOWN_END: i64 = -1;
/// The cap on `max_wait_ms`, which some clients set to weeks.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A requested partition and its response, once available.
struct PartitionFetch {
    topic: Option<Arc<Topic>>,
    /// The mask for a consumer that may not see the stream's personal columns. Such a consumer never shares
    /// batches with others.
    mask: Option<Arc<Mask>>,
    /// The erasure epoch at the start of the latest read.
    epoch: u64,
    request: FetchPartition,
    data: Option<PartitionData>,
}

/// Handles a Fetch request. From version 13, topics are identified by ID instead of name.
pub(crate) async fn handle(
    broker: &Arc<KafkaBroker>,
    caller: &Caller,
    request: FetchRequest,
    version: i16,
) -> FetchResponse {
    let uses_topic_ids = version >= 13;
    let parts: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    if parts > PARTS_MAX {
        return FetchResponse { error: ErrorCode::InvalidRequest, ..FetchResponse::default() };
    }

    let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(WAIT_MAX);
    let deadline = clock::now() + wait;
    let mut caller = caller.clone();
    loop {
        caller.refresh();
        let mut fetches = resolve_partitions(broker, &caller, &request, uses_topic_ids);
        let topics: Vec<Arc<Topic>> = distinct_topics(&fetches);

        // Subscribe before reading, so that no append is missed.
        let mut notifications: Vec<_> = topics.iter().map(|topic| Box::pin(appended(topic))).collect();
        for notification in &mut notifications {
            notification.as_mut().enable();
        }

        // Another thread may have deleted a topic just before the subscription.
        if topics.iter().any(|topic| broker.topics.with_id(&topic.id).is_none()) {
            notifications.clear();
        }

        let mut memory = broker.context.memory_pool.reservation();
        read(broker, &mut fetches, request.max_bytes, &mut memory).await;
        if caller.is_revoked() {
            continue;
        }

        let (bytes, is_final) = summarize(&fetches);
        memory.force_resize(bytes);
        let remaining = deadline.saturating_duration_since(clock::now());
        if is_final
            || bytes >= request.min_bytes.max(0) as usize
            || remaining.is_zero()
            || notifications.is_empty()
        {
            return response(request, fetches);
        }

        tokio::select! {
            biased;
            () = caller.revoked() => {}
            () = any(&mut notifications) => {}
            () = tokio::time::sleep(remaining) => return response(request, fetches),
        }
    }
}

/// Completes when any of the notifications fires.
async fn any(waiting: &mut [Pin<Box<Notified<'_>>>]) {
    let first = std::future::poll_fn(|context| {
        let is_notified = waiting.iter_mut().any(|notified| notified.as_mut().poll(context).is_ready());
        if is_notified { Poll::Ready(()) } else { Poll::Pending }
    });
    first.await;
}

fn appended(topic: &Topic) -> Notified<'_> {
    match &topic.content {
        Content::Stream(stream) => stream.ends.advanced(),
        _ => topic.log.advanced(),
    }
}

fn resolve_partitions(
    broker: &KafkaBroker,
    caller: &Caller,
    request: &FetchRequest,
    uses_topic_ids: bool,
) -> Vec<PartitionFetch> {
    let mut fetches = Vec::new();
    for requested in &request.topics {
        let topic = if uses_topic_ids {
            broker.topics.with_id(&requested.topic_id)
        } else {
            broker.topics.named(&requested.topic)
        };

        let access = topic.as_ref().map(|topic| access::mask(broker, caller, topic)).transpose();
        let is_denied = access.is_err();
        let mask = access.ok().flatten().flatten().map(Arc::new);
        for part in &requested.partitions {
            let error = match &topic {
                _ if is_denied => Some(ErrorCode::TopicAuthorizationFailed),
                None if uses_topic_ids => Some(ErrorCode::UnknownTopicId),
                None => Some(ErrorCode::UnknownTopicOrPartition),
                Some(topic) if !topic.has_partition(part.partition) => {
                    Some(ErrorCode::UnknownTopicOrPartition)
                }
                Some(_) if part.current_leader_epoch > LEADER_EPOCH => Some(ErrorCode::UnknownLeaderEpoch),
                Some(_) => None,
            };

            let data = error.map(|error| failed(part.partition, error));
            fetches.push(PartitionFetch {
                epoch: 0,
                topic: topic.clone(),
                mask: mask.clone(),
                request: part.clone(),
                data,
            });
        }
    }

    fetches
}

fn failed(partition_index: i32, error: ErrorCode) -> PartitionData {
    PartitionData { partition_index, error, high_watermark: UNKNOWN_END, ..PartitionData::default() }
}

fn distinct_topics(fetches: &[PartitionFetch]) -> Vec<Arc<Topic>> {
    let mut topics: Vec<Arc<Topic>> = Vec::new();
    for topic in fetches.iter().filter(|fetch| fetch.data.is_none()).filter_map(|fetch| fetch.topic.as_ref())
    {
        if !topics.iter().any(|known| Arc::ptr_eq(known, topic)) {
            topics.push(topic.clone());
        }
    }
    topics
}

/// Returns the total size of the records, and whether any partition has an error, which ends the wait.
fn summarize(fetches: &[PartitionFetch]) -> (usize, bool) {
    let results = || fetches.iter().filter_map(|fetch| fetch.data.as_ref());
    let bytes = results().map(bytes_of).sum();
    (bytes, results().any(|data| data.error.is_error()))
}

fn bytes_of(data: &PartitionData) -> usize {
    data.records.0.iter().map(Bytes::len).sum()
}

/// The remaining byte limits of a response.
struct Budget {
    bytes: usize,
    encode_bytes_left: usize,
}

/// The source of a partition's records.
enum RecordSource {
    Rows(stream_read::Pending),
    Log(CallHandle<LogPage>),
}

/// Reads up to `bytes_max` of available records, but always reads at least one partition.
///
/// Partitions are read in several passes, because their sizes are not known in advance and most use only part
/// of their share.
async fn read(
    broker: &Arc<KafkaBroker>,
    fetches: &mut [PartitionFetch],
    bytes_max: i32,
    memory: &mut Reservation,
) {
    let bytes = (bytes_max.max(0) as usize).min(limits::KAFKA_FETCH_BYTES_MAX);
    let mut budget = Budget { bytes, encode_bytes_left: ENCODED_BYTES_MAX };

    // Rotate the starting partition, so that the last ones in the request do not starve.
    let count = fetches.len();
    let start_index = broker.batch_cache.next_start_index(fetches.len());
    let mut order: Vec<usize> = (0..count).map(|index| (index + start_index) % count).collect();
    order.retain(|&index| !at_end(broker, &mut fetches[index]));

    let mut is_first = true;
    // When memory is short, the response has one batch, or none.
    if !order.is_empty() && memory.try_resize(bytes + BATCH_BYTES_MAX).is_err() {
        is_first = memory.resize(BATCH_BYTES_MAX).await.is_ok();
        budget.bytes = if is_first { bytes.min(BATCH_BYTES) } else { 0 };
    }

    let mut order = order.into_iter().peekable();
    while order.peek().is_some() && (is_first || budget.bytes > 0) {
        let mut calls = SystemCalls::new(&broker.context.router);
        let mut sources = Vec::new();
        let mut planned_bytes = 0;
        while let Some(index) = order.next_if(|_| is_first || planned_bytes < budget.bytes) {
            is_first = false;
            if let Some((source, byte_limit)) =
                start(broker, &mut fetches[index], &mut calls, &mut budget).await
            {
                sources.push((index, source));
                planned_bytes += byte_limit;
            }
        }

        finish(broker, fetches, calls, sources, &mut budget).await;
    }

    for index in order {
        let fetch = &mut fetches[index];
        let part = fetch.request.partition;
        let topic = fetch.topic.as_ref();
        let end = topic.map_or(UNKNOWN_END, |topic| broker.high_watermark(topic, part));
        fetch.data = Some(partition_data(part, end, Vec::new()));
    }
}

/// Returns whether a partition needs no read, because it already has a result or the consumer has caught up.
fn at_end(broker: &KafkaBroker, fetch: &mut PartitionFetch) -> bool {
    if fetch.data.is_none() {
        let topic = fetch.topic.as_ref().expect("unknown topics already have an error result");
        let part = fetch.request.partition;
        let offset = fetch.request.fetch_offset;
        let end = broker.high_watermark(topic, part);
        if end == offset {
            fetch.data = Some(partition_data(part, end, Vec::new()));
        }
    }

    fetch.data.is_some()
}

/// Serves a partition from the batch cache, or starts a read and returns it with its maximum size.
async fn start(
    broker: &Arc<KafkaBroker>,
    fetch: &mut PartitionFetch,
    calls: &mut SystemCalls<'_>,
    budget: &mut Budget,
) -> Option<(RecordSource, usize)> {
    let topic = fetch.topic.clone().expect("unknown topics already have an error result");
    let part = fetch.request.partition;
    let offset = fetch.request.fetch_offset;
    let byte_limit =
        (fetch.request.partition_max_bytes.max(0) as usize).min(PART_BYTES_MAX).min(budget.bytes);

    let (source, byte_limit) = match &topic.content {
        Content::Stream(stream) => {
            if !schemas::ensure_registered(broker, &topic).await {
                fetch.data = Some(failed(part, ErrorCode::NotLeaderOrFollower));
                return None;
            }

            fetch.epoch = broker.context.router.erasure_epoch();
            let batches = if fetch.mask.is_some() {
                Vec::new()
            } else {
                cached_batches(broker, stream, fetch, byte_limit)
            };
            if !batches.is_empty() {
                let data = partition_data(part, broker.high_watermark(&topic, part), batches);
                budget.bytes = budget.bytes.saturating_sub(bytes_of(&data));
                fetch.data = Some(data);
                return None;
            }

            let byte_limit = byte_limit.min(ENCODED_BYTES_MAX);
            (start_slice(broker, stream, &fetch.request, byte_limit).map(RecordSource::Rows), byte_limit)
        }
        _ => {
            let added =
                calls.add(Some(broker.data_partition(part)), &topic.log_read(part, offset, byte_limit));
            // A read returns at least one batch, however few bytes were requested.
            (added.map(RecordSource::Log), byte_limit.max(BATCH_BYTES_MAX))
        }
    };

    match source {
        Ok(source) => Some((source, byte_limit)),
        Err(error) => {
            fetch.data = Some(failed(part, error_code(&error.into())));
            None
        }
    }
}

/// Awaits the started reads and stores their results.
async fn finish(
    broker: &Arc<KafkaBroker>,
    fetches: &mut [PartitionFetch],
    calls: SystemCalls<'_>,
    sources: Vec<(usize, RecordSource)>,
    budget: &mut Budget,
) {
    let mut results = if calls.is_empty() { Ok(CallResults::default()) } else { calls.run().await };
    for (index, source) in sources {
        let fetch = &mut fetches[index];
        let Some(topic) = &fetch.topic else { unreachable!("only existing topics are read") };
        let read = match source {
            RecordSource::Rows(pending) => match pending.slice().await {
                Ok(slice) => {
                    let Content::Stream(stream) = &topic.content else {
                        unreachable!("only streams have rows")
                    };
                    Ok(encode_rows(broker, stream, fetch, &slice, &mut budget.encode_bytes_left).await)
                }
                Err(error) => Err(CallError::from(error)),
            },
            RecordSource::Log(call) => match &mut results {
                Ok(results) => results.take(call).map(|page| log_data(&fetch.request, page)),
                Err(error) => Err(error.clone().into()),
            },
        };

        let data = read.unwrap_or_else(|error| failed(fetch.request.partition, error_code(&error)));
        budget.bytes = budget.bytes.saturating_sub(bytes_of(&data));
        fetch.data = Some(data);
    }
}

fn error_code(error: &CallError) -> ErrorCode {
    if error.is_temporary() { ErrorCode::NotLeaderOrFollower } else { ErrorCode::UnknownServerError }
}

/// Builds a successful partition result. `end` is the high watermark.
fn partition_data(partition_index: i32, end: i64, records: Vec<Bytes>) -> PartitionData {
    PartitionData {
        partition_index,
        high_watermark: end,
        last_stable_offset: end,
        // Kafka transactions are not supported, so this list is always empty.
        aborted_transactions: Some(Vec::new()),
        records: Pieces(records),
        ..PartitionData::default()
    }
}

/// Returns consecutive cached batches, starting at the requested offset.
fn cached_batches(
    broker: &KafkaBroker,
    stream: &StreamTopic,
    PartitionFetch { epoch, request, .. }: &PartitionFetch,
    bytes_max: usize,
) -> Vec<Bytes> {
    let mut offset = request.fetch_offset;
    let mut batches = Vec::new();
    let mut bytes = 0;
    while let Some(cached) = broker.batch_cache.get(*epoch, (stream.serial, request.partition), offset) {
        bytes += cached.batch.len();
        if bytes > bytes_max && !batches.is_empty() {
            break;
        }

        offset = cached.next_offset;
        batches.push(cached.batch);
    }

    batches
}

fn start_slice(
    broker: &KafkaBroker,
    stream: &StreamTopic,
    request: &FetchPartition,
    bytes: usize,
) -> Result<stream_read::Pending, AdmissionError> {
    let stream = stream.table;
    let partition = broker.data_partition(request.partition);

    // A negative offset is reported as out of range after the read.
    let from = request.fetch_offset.max(0) as u64;
    stream_read::start(
        &broker.context.executors,
        stream_read::SliceRange { stream, partition, from, bytes },
        RunOn::NetThread,
    )
}

fn out_of_range(request: &FetchPartition, (first, next): (i64, i64)) -> Option<PartitionData> {
    let is_out = request.fetch_offset < first || request.fetch_offset > next;
    let error = failed(request.partition, ErrorCode::OffsetOutOfRange);
    is_out.then_some(PartitionData { high_watermark: next, log_start_offset: first, ..error })
}

/// Builds a partition result from stored batches. Base offsets are patched in place, without copying.
fn log_data(request: &FetchPartition, page: LogPage) -> PartitionData {
    let LogBounds { first_offset: first, next_offset: next } = page.bounds;
    if let Some(error) = out_of_range(request, (first, next)) {
        return error;
    }

    let batches = page.batches.into_iter().map(|TopicBatch { base_offset, mut batch }| {
        set_log_position(&mut batch, base_offset, LEADER_EPOCH);
        batch.freeze()
    });
    PartitionData { log_start_offset: first, ..partition_data(request.partition, next, batches.collect()) }
}

/// Encodes stream rows as record batches, up to the response's encoding limit. Unmasked batches are cached.
async fn encode_rows(
    broker: &KafkaBroker,
    stream: &StreamTopic,
    PartitionFetch { request, mask, epoch, .. }: &PartitionFetch,
    slice: &StreamSlice,
    encode_bytes_left: &mut usize,
) -> PartitionData {
    let (first, next) = slice.bounds();
    let first = first as i64;
    let next = next as i64;

    // An out-of-range error makes the consumer reset its offset, so a deposed leader must not send one.
    if request.fetch_offset > next && broker.prove_leadership(stream.table, request.partition).await.is_err()
    {
        return failed(request.partition, ErrorCode::NotLeaderOrFollower);
    }
    if let Some(error) = out_of_range(request, (first, next)) {
        return error;
    }

    // The stream has just gained a column. The next fetch finds the topic that replaces this one.
    if !slice.has_layout(&stream.layout) {
        return PartitionData {
            log_start_offset: first,
            ..partition_data(request.partition, next, Vec::new())
        };
    }

    let encoder = stream.encoder().expect("schemas are registered before rows are read");
    let mut batches = Vec::new();
    let mut writer = BatchWriter::new();
    let mut key = Vec::new();
    let mut base_offset = request.fetch_offset;
    let mut rows = slice.rows();

    while *encode_bytes_left > 0
        && let Some((offset, time_us, row)) = rows.next()
    {
        assert_eq!(offset as i64, base_offset + i64::from(writer.count()), "offsets must be consecutive");

        let masked = mask.as_ref().map(|mask| mask.row(row));
        let row = masked.as_ref().map_or(row, |masked| masked.as_ref());

        key.clear();
        let has_key = encoder.key(row, &mut key);
        let timestamp_ms = time_us.div_euclid(1000);
        writer.push_with(timestamp_ms, has_key.then_some(&key), |out| encoder.value(row, out));
        if writer.count() == 1 {
            // Estimate the size closely, because the cache retains any unused capacity.
            let bytes = writer.bytes();
            writer.reserve((bytes * rows.len()).min(BATCH_BYTES.min(*encode_bytes_left) + bytes));
        }

        if writer.bytes() >= BATCH_BYTES.min(*encode_bytes_left) || rows.len() == 0 {
            let yields_before = yield_count(*encode_bytes_left);
            *encode_bytes_left = encode_bytes_left.saturating_sub(writer.bytes());

            let full = std::mem::take(&mut writer);
            let next_offset = base_offset + i64::from(full.count());
            let mut batch = full.finish(Compression::None, None).expect("an uncompressed batch cannot fail");
            set_log_position(&mut batch, base_offset, LEADER_EPOCH);

            let cached = CachedBatch { next_offset, batch: batch.into() };
            if mask.is_none() {
                broker.batch_cache.put(
                    *epoch,
                    (stream.serial, request.partition),
                    base_offset,
                    cached.clone(),
                );
            }

            base_offset = next_offset;
            batches.push(cached.batch);
            if yield_count(*encode_bytes_left) > yields_before {
                tokio::task::yield_now().await;
            }
        }
    }

    PartitionData { log_start_offset: first, ..partition_data(request.partition, next, batches) }
}

/// Returns how many times encoding should have yielded, given the remaining limit.
fn yield_count(encode_bytes_left: usize) -> usize {
    (ENCODED_BYTES_MAX - encode_bytes_left) / BATCH_BYTES
}

fn response(request: FetchRequest, fetches: Vec<PartitionFetch>) -> FetchResponse {
    let mut fetches = fetches.into_iter();
    let responses = request.topics.into_iter().map(|topic| FetchableTopicResponse {
        topic: topic.topic,
        topic_id: topic.topic_id,
        partitions: fetches
            .by_ref()
            .take(topic.partitions.len())
            .map(|fetch| fetch.data.expect("`read` sets a result for every partition"))
            .collect(),
    });

    FetchResponse { responses: responses.collect(), ..FetchResponse::default() }
}
