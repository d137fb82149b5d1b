//! The Produce handler. Depending on the topic, a batch is appended to a log or executed as one procedure
//! call per record.
//!
//! All calls of a request are submitted together, and the response is sent once they have committed.

use crate::{
    access,
    attempts::Attempts,
    broker::KafkaBroker,
    inbound::{self, AddOutcome, BatchCalls, Inbound},
    produce_budget::ProduceBudget,
    schemas,
    settings::BATCH_BYTES_MAX,
    spans::Spans,
    topics::{Content, Topic},
};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_engine::{call::Arrival, failure::FailureKind};
use tollgate_node::{
    calls::{
        CallError,
        latency::Latency,
        router::AdmissionError,
        system::{CallHandle, CallResults, Pending, SystemCalls},
    },
    security::Caller,
};
use tollgate_procedures::builtin::{
    logs::{Appended, LogAppend},
    producers::Admission,
};
use tollgate_protocol::kafka::{
    messages::{
        ErrorCode,
        produce::{
            BatchIndexAndErrorMessage, PartitionProduceData, PartitionProduceResponse, ProduceRequest,
            ProduceResponse, TopicProduceResponse,
        },
    },
    records::{Batch, Batches, Records, RecordsError, RecordsErrorKind},
};
use tollgate_schema::redact;
use tollgate_sys::{clock, memory_pool::Reservation, offload};

/// The valid values of `acks`: none, leader and all replicas. The last two are equivalent in Tollgate.
const ACKS: [i16; 3] = [0, 1, -1];

/// A produce request whose records are in flight.
pub(crate) struct PendingProduce {
    broker: Arc<KafkaBroker>,
    topics: Vec<(String, Vec<PartitionProduce>)>,
    results: Result<Pending, AdmissionError>,
    expects_response: bool,
    latency: Arc<Latency>,
    /// The arrival time on the monotonic clock, in microseconds.
    received_us: u64,
    _memory: Reservation,
}

/// The state of one partition in a Produce request.
pub(crate) struct PartitionProduce {
    index: i32,
    outcome: Outcome,
    spans: Spans,
}

enum Outcome {
    Rejected(ProduceError),
    InFlight {
        calls: BatchCalls,
        /// The append time, if the topic uses `LogAppendTime`.
        append_time_ms: Option<i64>,
        /// The number of records that become procedure calls. Each is recorded with the latency of the whole
        /// request.
        procedure_calls: u32,
    },
}

/// The reason records were rejected.
pub(crate) struct ProduceError {
    pub(crate) error: ErrorCode,
    pub(crate) message: Option<String>,
    /// Errors of individual records, by index in the batch.
    pub(crate) records: Vec<(i32, String)>,
}

impl ProduceError {
    pub(crate) fn new(error: ErrorCode, message: impl Into<String>) -> ProduceError {
        ProduceError { error, message: Some(message.into()), records: Vec::new() }
    }
}

impl From<RecordsError> for ProduceError {
    fn from(error: RecordsError) -> ProduceError {
        let code = match error.kind() {
            RecordsErrorKind::Corrupt => ErrorCode::CorruptMessage,
            RecordsErrorKind::Invalid => ErrorCode::InvalidRecord,
            RecordsErrorKind::Version => ErrorCode::UnsupportedForMessageFormat,
            RecordsErrorKind::Compression => ErrorCode::UnsupportedCompressionType,
            RecordsErrorKind::TooLarge => ErrorCode::MessageTooLarge,
        };

        ProduceError::new(code, error.to_string())
    }
}

impl From<&CallError> for ProduceError {
    fn from(error: &CallError) -> ProduceError {
        let code = match error {
            CallError::Refused(AdmissionError::WritesRefused(_)) => ErrorCode::KafkaStorageError,
            CallError::Failed(failure) if failure.kind == FailureKind::NoSpace => {
                ErrorCode::KafkaStorageError
            }
            _ if error.is_temporary() => ErrorCode::RequestTimedOut,
            _ => ErrorCode::UnknownServerError,
        };

        ProduceError::new(code, error.to_string())
    }
}

impl From<AdmissionError> for ProduceError {
    fn from(error: AdmissionError) -> ProduceError {
        ProduceError::from(&CallError::from(error))
    }
}

/// Validates and submits a request's records. Waits for queue space, but not for the commit.
pub(crate) async fn start(
    broker: &Arc<KafkaBroker>,
    caller: &Caller,
    request: ProduceRequest,
) -> PendingProduce {
    let mut calls = SystemCalls::new(&broker.context.router);
    let received_us = clock::stopwatch_us();
    let mut budget = ProduceBudget::new(broker.context.memory_pool.reservation());
    let mut topics = Vec::with_capacity(request.topic_data.len());

    for data in request.topic_data {
        let access = access::check_write(broker, caller, &data.name);
        let topic = broker.get_or_create_topic(caller, &data.name, access.is_ok()).await;
        if access.is_ok()
            && let Some(topic) = &topic
        {
            access::audit_write(broker, caller, topic);
        }

        let mut parts = Vec::with_capacity(data.partition_data.len());
        for part in data.partition_data {
            let index = part.index;
            let mut spans = Spans::default();
            let outcome = if let Err(denial) = &access {
                Err(ProduceError::new(ErrorCode::TopicAuthorizationFailed, denial.to_string()))
            } else if !ACKS.contains(&request.acks) {
                Err(ProduceError::new(ErrorCode::InvalidRequiredAcks, "acks must be 0, 1 or -1"))
            } else if request.transactional_id.is_some() {
                Err(ProduceError::new(ErrorCode::InvalidTxnState, "Kafka transactions are not supported"))
            } else {
                match &topic {
                    Some(topic) => {
                        add_partition_calls(broker, &mut calls, topic, part, &mut spans, &mut budget).await
                    }
                    None => {
                        Err(ProduceError::new(ErrorCode::UnknownTopicOrPartition, "topic does not exist"))
                    }
                }
            };

            let outcome = outcome.unwrap_or_else(|mut rejection| {
                let detail_bytes =
                    rejection.records.iter().map(|(_, reason)| size_of::<(i32, String)>() + reason.len());

                // Omit the per-record errors if there is no memory for them. The batch is still rejected.
                if budget.memory.try_grow(2 * detail_bytes.sum::<usize>()).is_err() {
                    rejection.records = Vec::new();
                }
                Outcome::Rejected(rejection)
            });
            parts.push(PartitionProduce { index, outcome, spans });
        }

        topics.push((data.name, parts));
    }

    let thread = calls.thread_for_records();
    let results = calls.submit(thread).await;
    let latency = broker.context.latency.clone();

    PendingProduce {
        broker: broker.clone(),
        topics,
        results,
        expects_response: request.acks != 0,
        latency,
        received_us,
        _memory: budget.memory,
    }
}

/// Validates one partition's batch, and adds the calls that process it.
async fn add_partition_calls(
    broker: &Arc<KafkaBroker>,
    calls: &mut SystemCalls<'_>,
    topic: &Arc<Topic>,
    data: PartitionProduceData,
    spans: &mut Spans,
    budget: &mut ProduceBudget,
) -> Result<Outcome, ProduceError> {
    if !topic.has_partition(data.index) {
        return Err(ProduceError::new(ErrorCode::UnknownTopicOrPartition, "partition does not exist"));
    }

    let batch = single_batch(data.records)?;
    let mut append_time_ms = None;
    let mut procedure_calls = 0;

    let calls = match &topic.content {
        Content::Stream(_) => {
            let text = format!("topic {} is read-only; only procedures can write to its stream", topic.name);
            return Err(ProduceError::new(ErrorCode::TopicAuthorizationFailed, text));
        }
        Content::MissingProcedure(reason) | Content::MissingFormat(reason) => {
            return Err(ProduceError::new(ErrorCode::PolicyViolation, reason));
        }
        Content::Log { .. } => {
            check_timestamp(topic, batch.head.max_timestamp_ms)?;
            let (compacts, uses_append_time) = {
                let settings = topic.settings.read();
                (settings.compacts(), settings.uses_append_time())
            };
            let records = budget.decompress(&batch).await?;
            offload::when(is_large(&records), async { inbound::check_records(records, compacts) }).await?;

            append_time_ms = uses_append_time.then(|| clock::wall_us() / 1000);
            let batch = append_time_ms.map_or(batch.clone(), |time_ms| batch.appended_at(time_ms));
            let call = append(broker, calls, topic, data.index, &batch)?;
            BatchCalls { handles: vec![call], offset_call_index: 0, unsplit: None }
        }
        Content::Procedure(procedure) => {
            procedure_calls = batch.head.record_count.unsigned_abs();
            let records = &budget.decompress(&batch).await?;
            let inbound = Inbound {
                broker,
                topic,
                procedure,
                part: data.index,
                batch: &batch,
                records,
                decoder: procedure.decoder(),
                schemas_fetched: false,
            };

            let decode = async {
                *spans = Spans::begin(broker, &topic.name, procedure, &batch, records.clone());
                add_procedure_calls(inbound, calls, budget).await
            };
            offload::when(is_large(records), decode).await?
        }
    };

    Ok(Outcome::InFlight { calls, append_time_ms, procedure_calls })
}

fn is_large(records: &Records) -> bool {
    records.plain_bytes() > limits::KAFKA_INLINE_PLAIN_BYTES_MAX
}

/// Adds the calls for a procedure topic, fetching unknown schemas first if necessary.
async fn add_procedure_calls(
    mut inbound: Inbound<'_>,
    calls: &mut SystemCalls<'_>,
    budget: &mut ProduceBudget,
) -> Result<BatchCalls, ProduceError> {
    loop {
        match inbound.add_to(calls, budget).await? {
            AddOutcome::Calls(added) => return Ok(added),
            AddOutcome::UnknownSchemas(ids) => {
                assert!(!inbound.schemas_fetched, "schemas are fetched at most once per batch");
                let decoder = Arc::make_mut(&mut inbound.decoder);
                schemas::fetch_missing(inbound.broker, inbound.procedure, decoder, &ids).await?;
                inbound.schemas_fetched = true;
            }
        }
    }
}

/// Returns a partition's batch after validating its header. The supported Produce versions allow exactly one
/// batch per partition.
fn single_batch(records: Option<Bytes>) -> Result<Batch, ProduceError> {
    let records = records.unwrap_or_default();
    if records.len() > BATCH_BYTES_MAX {
        let text = format!("batch of {} bytes exceeds the limit of {BATCH_BYTES_MAX} bytes", records.len());
        return Err(ProduceError::new(ErrorCode::MessageTooLarge, text));
    }

    let mut batches = Batches::new(records);
    let batch = batches
        .next()
        .ok_or_else(|| ProduceError::new(ErrorCode::InvalidRecord, "record batch is missing"))??;
    if batches.next().is_some() {
        return Err(ProduceError::new(
            ErrorCode::InvalidRecord,
            "only one record batch per partition is allowed",
        ));
    }

    batch.check_dense()?;
    let head = batch.head;
    head.compression()?;
    if head.is_control() || head.is_transactional() {
        return Err(ProduceError::new(ErrorCode::InvalidRecord, "Kafka transactions are not supported"));
    }
    if head.is_log_append_time() {
        let text = "producers must not set the timestamp type to LogAppendTime";
        return Err(ProduceError::new(ErrorCode::InvalidTimestamp, text));
    }

    if head.producer_id >= 0 && (head.base_sequence < 0 || head.producer_epoch < 0) {
        return Err(ProduceError::new(
            ErrorCode::InvalidRecord,
            "a batch with a producer ID must have a sequence number and an epoch",
        ));
    }

    Ok(batch)
}

/// Rejects a batch whose timestamp is too far in the future. If stored, such a batch would prevent all later
/// batches from expiring.
fn check_timestamp(topic: &Topic, timestamp_ms: i64) -> Result<(), ProduceError> {
    // After a clock jump, producers may agree with either the node clock or the system clock.
    let ahead_ms = timestamp_ms.saturating_sub(clock::wall_us().max(clock::system_us()) / 1000);
    let Some(max_ms) = topic.settings.read().timestamp_after_max_ms().filter(|&max_ms| ahead_ms > max_ms)
    else {
        return Ok(());
    };

    let text = format!(
        "timestamp {timestamp_ms} is more than {max_ms} ms ahead of the server's clock: send milliseconds \
         since 1970, or raise message.timestamp.after.max.ms"
    );
    Err(ProduceError::new(ErrorCode::InvalidTimestamp, text))
}

fn append(
    broker: &KafkaBroker,
    calls: &mut SystemCalls<'_>,
    topic: &Topic,
    part: i32,
    batch: &Batch,
) -> Result<CallHandle<Appended>, AdmissionError> {
    let head = &batch.head;
    let call = LogAppend {
        topic: topic.number(),
        part,
        count: head.record_count,
        max_time_us: head.max_timestamp_ms.saturating_mul(1000).max(i64::MIN + 1),
        producer: head.producer_id,
        epoch: head.producer_epoch,
        sequence: head.base_sequence,
        batch: batch.bytes.clone(),
    };

    calls.add(Some(broker.data_partition(part)), &call)
}

impl PendingProduce {
    /// Waits for all records to commit. Returns `None` if the client expects no response (`acks=0`).
    pub(crate) async fn response(self) -> Option<ProduceResponse> {
        let (mut results, throttle_time_ms) = match self.results {
            Ok(pending) => {
                let throttle_time_ms = throttle_time_ms(pending.waited);
                (pending.results().await, throttle_time_ms)
            }
            Err(error) => (Err(error), 0),
        };

        let mut procedure_calls = 0;
        let responses = self.topics.into_iter().map(|(name, parts)| TopicProduceResponse {
            name,
            partition_responses: parts
                .into_iter()
                .map(|part| part.response(&self.broker.attempts, &mut results, &mut procedure_calls))
                .collect(),
        });

        let response = ProduceResponse { responses: responses.collect(), throttle_time_ms };
        if procedure_calls > 0 {
            self.latency.record(
                &[Arrival { received_us: self.received_us, calls: procedure_calls }],
                clock::stopwatch_us(),
            );
        }

        self.expects_response.then_some(response)
    }
}

/// Returns the throttle time for a producer: the time that its records waited for queue space, so that the
/// queue can drain.
fn throttle_time_ms(waited: Duration) -> i32 {
    let ms = waited.as_millis().min(u128::from(*limits::KAFKA_THROTTLE_MS.end())) as u64;
    if limits::KAFKA_THROTTLE_MS.contains(&ms) { ms as i32 } else { 0 }
}

impl PartitionProduce {
    /// Builds the partition's response. Adds its procedure calls to `total_calls`, unless the batch was
    /// rejected or is a duplicate.
    fn response(
        mut self,
        attempts: &Attempts,
        results: &mut Result<CallResults, AdmissionError>,
        total_calls: &mut u32,
    ) -> PartitionProduceResponse {
        let spans = std::mem::take(&mut self.spans);
        let response = self.build_response(attempts, results, total_calls);
        spans.end(response.error);
        response
    }

    fn build_response(
        self,
        attempts: &Attempts,
        results: &mut Result<CallResults, AdmissionError>,
        total_calls: &mut u32,
    ) -> PartitionProduceResponse {
        match self.outcome {
            Outcome::Rejected(rejection) => error_response(self.index, rejection),
            Outcome::InFlight { calls, append_time_ms, procedure_calls } => {
                // If any call failed, report the first error so that the producer retries the whole batch.
                let appended: Result<Vec<_>, _> =
                    calls.handles.into_iter().map(|call| append_result(results, call)).collect();
                let assigned = match appended {
                    Ok(mut appended) => appended.swap_remove(calls.offset_call_index),
                    Err(rejection) => return error_response(self.index, rejection),
                };

                let is_new = assigned.admission == Admission::New;
                if is_new {
                    *total_calls = total_calls.saturating_add(procedure_calls);
                    if let Some(batch) = &calls.unsplit {
                        attempts.confirm(batch, clock::now());
                    }
                }

                PartitionProduceResponse {
                    index: self.index,
                    base_offset: assigned.base_offset,
                    // A duplicate batch keeps its original append time.
                    log_append_time_ms: if is_new { append_time_ms.unwrap_or(-1) } else { -1 },
                    log_start_offset: assigned.first_offset,
                    ..PartitionProduceResponse::default()
                }
            }
        }
    }
}

/// Returns the result of an append call. A duplicate batch counts as a success.
fn append_result(
    results: &mut Result<CallResults, AdmissionError>,
    call: CallHandle<Appended>,
) -> Result<Appended, ProduceError> {
    let results = results.as_mut().map_err(|error| ProduceError::from(error.clone()))?;
    let appended = results.take(call).map_err(|error| ProduceError::from(&error))?;
    match appended.admission {
        Admission::New | Admission::Repeated | Admission::Rerouted => Ok(appended),
        Admission::Torn => Err(torn_batch()),
        Admission::OutOfOrder => Err(ProduceError::new(
            ErrorCode::OutOfOrderSequenceNumber,
            "out-of-order sequence number; an earlier batch is missing",
        )),
        Admission::Fenced => Err(ProduceError::new(
            ErrorCode::InvalidProducerEpoch,
            "producer was fenced by a newer epoch of the same producer ID",
        )),
    }
}

/// Returns the error for a torn batch. Its code is not retriable, and does not claim that nothing was stored.
fn torn_batch() -> ProduceError {
    let text = "release 0.1.0 applied a part of the batch before the partitioning of its records changed, \
                so some may be missing; check them before you send them again";
    ProduceError::new(ErrorCode::UnknownServerError, text)
}

fn error_response(index: i32, rejection: ProduceError) -> PartitionProduceResponse {
    let record_errors = rejection.records.into_iter().map(|(position, reason)| BatchIndexAndErrorMessage {
        batch_index: position,
        batch_index_error_message: Some(redact::text(&reason).into_owned()),
    });

    PartitionProduceResponse {
        index,
        error: rejection.error,
        base_offset: -1,
        record_errors: record_errors.collect(),
        error_message: rejection.message.map(|message| redact::text(&message).into_owned()),
        ..PartitionProduceResponse::default()
    }
}
