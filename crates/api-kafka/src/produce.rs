//! Produce: a batch of records is appended to a log, or carried out record by record. What belongs to one
//! request is handed over together; the reply comes when all of it is committed.

use crate::{
    access,
    broker::KafkaBroker,
    inbound::{self, Added, Inbound},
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
use tollgate_sys::{clock, memory_pool::Reservation, offload};

/// Kafka's acks that there are: none, the leader's, all replicas'. The last two mean the same here.
const ACKS: [i16; 3] = [0, 1, -1];

/// A produce request whose records are in flight.
pub(crate) struct PendingProduce {
    topics: Vec<(String, Vec<Part>)>,
    answers: Result<Pending, AdmissionError>,
    is_answered: bool,
    latency: Arc<Latency>,
    /// The arrival time on the monotonic clock, in microseconds.
    received_us: u64,
    _memory: Reservation,
}

/// What became of one partition's records so far.
pub(crate) struct Part {
    index: i32,
    outcome: Outcome,
    spans: Spans,
}

enum Outcome {
    Refused(ProduceError),
    /// The calls that carry them out, and which of them gives the offset.
    Waits {
        calls: Vec<CallHandle<Appended>>,
        offset_from: usize,
        /// If it is not the producer's time that counts.
        append_time_ms: Option<i64>,
        /// How many of them become calls of a procedure. Each counts as one that took as long as its request.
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
        let code = match error.fault() {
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
    fn from(refusal: AdmissionError) -> ProduceError {
        ProduceError::from(&CallError::from(refusal))
    }
}

/// Reads the records and hands them over. Waits for room only.
pub(crate) async fn start(
    front: &Arc<KafkaBroker>,
    caller: &Caller,
    request: ProduceRequest,
) -> PendingProduce {
    let (mut calls, received_us) = (SystemCalls::new(&front.context.router), clock::stopwatch_us());
    let mut budget = ProduceBudget::new(front.context.memory_pool.reservation());
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for data in request.topic_data {
        let access = access::check_write(front, caller, &data.name);
        let topic = front.topic_or_make(caller, &data.name, access.is_ok()).await;
        if let (Ok(()), Some(topic)) = (&access, &topic) {
            access::note_write(front, caller, topic);
        }
        let mut parts = Vec::with_capacity(data.partition_data.len());
        for part in data.partition_data {
            let (index, mut spans) = (part.index, Spans::default());
            let outcome = if let Err(denial) = &access {
                Err(ProduceError::new(ErrorCode::TopicAuthorizationFailed, denial.to_string()))
            } else if !ACKS.contains(&request.acks) {
                Err(ProduceError::new(ErrorCode::InvalidRequiredAcks, "acks is 0, 1 or -1"))
            } else if request.transactional_id.is_some() {
                Err(ProduceError::new(ErrorCode::InvalidTxnState, "there are no transactions of clients"))
            } else {
                match &topic {
                    Some(topic) => take(front, &mut calls, topic, part, &mut spans, &mut budget).await,
                    None => {
                        Err(ProduceError::new(ErrorCode::UnknownTopicOrPartition, "there is no such topic"))
                    }
                }
            };
            let outcome = outcome.unwrap_or_else(|mut refused| {
                let detail_bytes =
                    refused.records.iter().map(|(_, reason)| size_of::<(i32, String)>() + reason.len());
                // The batch is rejected either way.
                if budget.memory.try_grow(2 * detail_bytes.sum::<usize>()).is_err() {
                    refused.records = Vec::new();
                }
                Outcome::Refused(refused)
            });
            parts.push(Part { index, outcome, spans });
        }
        topics.push((data.name, parts));
    }
    let by = calls.thread_for_records();
    let (answers, latency) = (calls.submit(by).await, front.context.latency.clone());
    PendingProduce {
        topics,
        answers,
        is_answered: request.acks != 0,
        latency,
        received_us,
        _memory: budget.memory,
    }
}

/// Adds the calls that one partition's records become.
async fn take(
    front: &Arc<KafkaBroker>,
    calls: &mut SystemCalls<'_>,
    topic: &Arc<Topic>,
    data: PartitionProduceData,
    spans: &mut Spans,
    budget: &mut ProduceBudget,
) -> Result<Outcome, ProduceError> {
    if !topic.has(data.index) {
        return Err(ProduceError::new(ErrorCode::UnknownTopicOrPartition, "the topic has no such partition"));
    }
    let batch = the_batch(data.records)?;
    let (mut append_time_ms, mut procedure_calls) = (None, 0);
    let (calls, offset_from) = match &topic.content {
        Content::Stream(_) => {
            let text = format!("{} is written by procedures only", topic.name);
            return Err(ProduceError::new(ErrorCode::TopicAuthorizationFailed, text));
        }
        Content::MissingProcedure(reason) => {
            return Err(ProduceError::new(ErrorCode::PolicyViolation, reason));
        }
        Content::Log { .. } => {
            check_timestamp(topic, batch.head.max_timestamp_ms)?;
            let (compacts, counts_append_time) = {
                let settings = topic.settings.read();
                (settings.compacts(), settings.counts_append_time())
            };
            let records = budget.decompress(&batch).await?;
            offload::when(is_large(&records), async { inbound::check_records(records, compacts) }).await?;
            append_time_ms = counts_append_time.then(|| clock::wall_us() / 1000);
            let batch = append_time_ms.map_or(batch.clone(), |time_ms| batch.appended_at(time_ms));
            let call = append(front, calls, topic, data.index, &batch)?;
            (vec![call], 0)
        }
        Content::Procedure(procedure) => {
            procedure_calls = batch.head.record_count.unsigned_abs();
            let records = &budget.decompress(&batch).await?;
            let inbound = Inbound {
                front,
                topic,
                procedure,
                part: data.index,
                batch: &batch,
                records,
                has_asked: false,
            };
            let decode = async {
                *spans = Spans::begin(front, &topic.name, procedure, &batch, records.clone());
                carry_out(inbound, calls, budget).await
            };
            offload::when(is_large(records), decode).await?
        }
    };
    Ok(Outcome::Waits { calls, offset_from, append_time_ms, procedure_calls })
}

fn is_large(records: &Records) -> bool {
    records.plain_bytes() > limits::KAFKA_INLINE_PLAIN_BYTES_MAX
}

/// Adds the calls of records that become calls, as soon as their schemas are known.
async fn carry_out(
    mut inbound: Inbound<'_>,
    calls: &mut SystemCalls<'_>,
    budget: &mut ProduceBudget,
) -> Result<(Vec<CallHandle<Appended>>, usize), ProduceError> {
    loop {
        match inbound.add_to(calls, budget).await? {
            Added::Calls { places, offset_from } => return Ok((places, offset_from)),
            Added::UnknownSchemas(ids) => {
                assert!(!inbound.has_asked, "what is unknown then is a bad record");
                schemas::learn(inbound.front, inbound.procedure, &ids).await?;
                inbound.has_asked = true;
            }
        }
    }
}

/// The one batch that a request of these versions has for a partition, checked as far as it can be without
/// its records.
fn the_batch(records: Option<Bytes>) -> Result<Batch, ProduceError> {
    let records = records.unwrap_or_default();
    if records.len() > BATCH_BYTES_MAX {
        let text = format!("a batch has at most {BATCH_BYTES_MAX} bytes, this one has {}", records.len());
        return Err(ProduceError::new(ErrorCode::MessageTooLarge, text));
    }
    let mut batches = Batches::new(records);
    let batch =
        batches.next().ok_or_else(|| ProduceError::new(ErrorCode::InvalidRecord, "there is no batch"))??;
    if batches.next().is_some() {
        return Err(ProduceError::new(
            ErrorCode::InvalidRecord,
            "one batch belongs to a partition, not several",
        ));
    }
    batch.check_dense()?;
    let head = batch.head;
    head.compression()?;
    if head.is_control() || head.is_transactional() {
        return Err(ProduceError::new(ErrorCode::InvalidRecord, "there are no transactions of clients"));
    }
    if head.is_log_append_time() {
        let text = "the time at which a log takes a batch is not its producer's to tell";
        return Err(ProduceError::new(ErrorCode::InvalidTimestamp, text));
    }
    if head.producer_id >= 0 && (head.base_sequence < 0 || head.producer_epoch < 0) {
        return Err(ProduceError::new(ErrorCode::InvalidRecord, "a producer with an id numbers its batches"));
    }
    Ok(batch)
}

/// Rejects a batch from the future, which would block retention for all batches after it.
fn check_timestamp(topic: &Topic, timestamp_ms: i64) -> Result<(), ProduceError> {
    // After a clock jump, producers may have either time.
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
    front: &KafkaBroker,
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
    calls.add(Some(front.home(part)), &call)
}

impl PendingProduce {
    /// Waits until all is committed; `None`: the client wants no answer.
    pub(crate) async fn response(self) -> Option<ProduceResponse> {
        let (mut answers, throttle_time_ms) = match self.answers {
            Ok(pending) => {
                let throttle_time_ms = throttle_time_ms(pending.waited);
                (pending.answers().await, throttle_time_ms)
            }
            Err(refusal) => (Err(refusal), 0),
        };
        let mut procedure_calls = 0;
        let responses = self.topics.into_iter().map(|(name, parts)| TopicProduceResponse {
            name,
            partition_responses: parts
                .into_iter()
                .map(|part| part.response(&mut answers, &mut procedure_calls))
                .collect(),
        });
        let response = ProduceResponse { responses: responses.collect(), throttle_time_ms };
        if procedure_calls > 0 {
            self.latency.record(
                &[Arrival { received_us: self.received_us, calls: procedure_calls }],
                clock::stopwatch_us(),
            );
        }
        self.is_answered.then_some(response)
    }
}

/// A producer whose records found an executor's queue full leaves it alone for as long as they waited: more
/// of the same makes it no shorter.
fn throttle_time_ms(waited: Duration) -> i32 {
    let ms = waited.as_millis().min(u128::from(*limits::KAFKA_THROTTLE_MS.end())) as u64;
    if limits::KAFKA_THROTTLE_MS.contains(&ms) { ms as i32 } else { 0 }
}

impl Part {
    /// `all_calls` grows by its `procedure_calls`, unless they were refused or came before.
    fn response(
        mut self,
        answers: &mut Result<CallResults, AdmissionError>,
        all_calls: &mut u32,
    ) -> PartitionProduceResponse {
        let spans = std::mem::take(&mut self.spans);
        let response = self.verdict(answers, all_calls);
        spans.end(response.error);
        response
    }

    fn verdict(
        self,
        answers: &mut Result<CallResults, AdmissionError>,
        all_calls: &mut u32,
    ) -> PartitionProduceResponse {
        match self.outcome {
            Outcome::Refused(refused) => refusal(self.index, refused),
            Outcome::Waits { calls, offset_from, append_time_ms, procedure_calls } => {
                // The first that failed: a batch is taken as a whole, or comes again.
                let appended: Result<Vec<_>, _> =
                    calls.into_iter().map(|call| taken(answers, call)).collect();
                let gave = match appended {
                    Ok(mut appended) => appended.swap_remove(offset_from),
                    Err(refused) => return refusal(self.index, refused),
                };
                // A batch that came before was given its time then.
                let is_new = gave.admission == Admission::New;
                *all_calls = all_calls.saturating_add(if is_new { procedure_calls } else { 0 });
                PartitionProduceResponse {
                    index: self.index,
                    base_offset: gave.base_offset,
                    log_append_time_ms: append_time_ms.filter(|_| is_new).unwrap_or(-1),
                    log_start_offset: gave.first_offset,
                    ..PartitionProduceResponse::default()
                }
            }
        }
    }
}

/// What a call answered that took a batch, now or before.
fn taken(
    answers: &mut Result<CallResults, AdmissionError>,
    call: CallHandle<Appended>,
) -> Result<Appended, ProduceError> {
    let answers = answers.as_mut().map_err(|refusal| ProduceError::from(refusal.clone()))?;
    let appended = answers.take(call).map_err(|error| ProduceError::from(&error))?;
    match appended.admission {
        Admission::New | Admission::Repeated => Ok(appended),
        Admission::OutOfOrder => {
            Err(ProduceError::new(ErrorCode::OutOfOrderSequenceNumber, "a batch before this one is missing"))
        }
        Admission::Fenced => {
            Err(ProduceError::new(ErrorCode::InvalidProducerEpoch, "a newer producer has this one's id"))
        }
    }
}

fn refusal(index: i32, refused: ProduceError) -> PartitionProduceResponse {
    let record_errors = refused.records.into_iter().map(|(place, reason)| BatchIndexAndErrorMessage {
        batch_index: place,
        batch_index_error_message: Some(reason),
    });
    PartitionProduceResponse {
        index,
        error: refused.error,
        base_offset: -1,
        record_errors: record_errors.collect(),
        error_message: refused.message,
        ..PartitionProduceResponse::default()
    }
}
