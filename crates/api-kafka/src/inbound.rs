//! Records that become calls: each is decoded, and goes where its row belongs, whatever partition of the
//! topic its producer chose.

use crate::{
    broker::KafkaBroker,
    produce::ProduceError,
    produce_budget::ProduceBudget,
    topics::{ProcedureTopic, Topic},
};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_config::limits;
use tollgate_engine::{
    call::{Call, PartitionId, Target},
    ingest_batch::{self, IngestCall, IngestHeader, IngestRecord, IngestWriter},
};
use tollgate_formats::{DecodeError, Decoder};
use tollgate_node::calls::{
    router::CallRouter,
    system::{CallHandle, SystemCalls},
};
use tollgate_procedures::{Kind, Procedure, builtin::logs::Appended, parameter::ParameterError};
use tollgate_protocol::kafka::{
    messages::ErrorCode,
    records::{Batch, Records},
};
use tollgate_registry::registry::RegisteredProcedure;
use tollgate_rules::{
    OnError, Policy,
    formats::{
        json_event::{self, MessageError},
        json_response, tokens,
    },
    model::Format,
};
use tollgate_sys::{clock, offload::NETWORK_THREAD_BYTES_MAX};

/// Records that a refusal names.
const NAMED_MAX: usize = 100;
/// Records without a key that a rejection lists: more than an uncompressed batch can hold.
const KEYLESS_MAX: usize = 150_000;

/// A batch for a topic that runs a procedure.
pub(crate) struct Inbound<'a> {
    pub(crate) front: &'a Arc<KafkaBroker>,
    pub(crate) topic: &'a Topic,
    pub(crate) procedure: &'a ProcedureTopic,
    pub(crate) part: i32,
    pub(crate) batch: &'a Batch,
    pub(crate) records: &'a Records,
    /// The registry was asked for the schemas: those that are not known are nowhere.
    pub(crate) has_asked: bool,
}

/// What became of a batch's records.
pub(crate) enum Added {
    /// The calls that they became, and which of them gives the batch its offset.
    Calls { places: Vec<CallHandle<Appended>>, offset_from: usize },
    /// Nothing: these schemas have to be learned first.
    UnknownSchemas(BTreeSet<u32>),
}

/// The parameter set of an event, and where it belongs.
type Event = (PartitionId, Vec<u8>);

/// A batch's records by where they run: an ingest batch for each partition, or one for all together.
struct IngestBatches<'a> {
    head: IngestHeader<'a>,
    /// `None`: nothing has to go there so far.
    writers: Vec<(Target, Option<IngestWriter>)>,
    /// Bytes written since memory was last reserved.
    unreserved_bytes: usize,
}

impl<'a> IngestBatches<'a> {
    fn new(head: IngestHeader<'a>, kind: Kind, partitions: u16) -> IngestBatches<'a> {
        let of_partition = |partition| {
            // Each partition must see each batch of a producer that numbers them, or it could not tell a gap.
            let is_needed = head.producer >= 0 || partition == head.home;
            (Target::Partition(partition), is_needed.then(|| IngestWriter::new(&head)))
        };
        let writers: Vec<_> = match kind {
            Kind::Multi => vec![(Target::All, Some(IngestWriter::new(&head)))],
            _ => (0..partitions).map(of_partition).collect(),
        };
        let heads = writers.iter().flat_map(|(_, writer)| writer);
        let unreserved_bytes = heads.map(|writer| writer.bytes.len() + size_of::<Call>()).sum();
        IngestBatches { head, writers, unreserved_bytes }
    }

    fn push(&mut self, record: &IngestRecord<'_>) {
        let writer = match &mut self.writers[..] {
            [(Target::All, writer)] => writer,
            writers => &mut writers[usize::from(record.partition)].1,
        };
        let writer = writer.get_or_insert_with(|| IngestWriter::new(&self.head));
        let before = writer.bytes.len();
        writer.push(record);
        self.unreserved_bytes += writer.bytes.len() - before;
    }

    /// Reserves memory for the records written so far, and for their copy in the request's calls.
    async fn reserve(&mut self, budget: &mut ProduceBudget) -> Result<(), ProduceError> {
        budget.reserve(2 * std::mem::take(&mut self.unreserved_bytes)).await
    }
}

/// What is kept as it came is what consumers get: the records must be there, as many as the batch says. A
/// compacted topic takes only records with a key; those without one are named, so that a producer can send
/// the others again.
pub(crate) fn check_records(mut all: Records, compacts: bool) -> Result<(), ProduceError> {
    const TEXT: &str = "a compacted topic takes no record without a key";
    let mut records = Vec::new();
    while let Some(record) = all.next_ref() {
        let record = record?;
        if compacts && record.key.is_none() && records.len() < KEYLESS_MAX {
            records.push((record.offset_delta, TEXT.to_string()));
        }
    }
    if records.is_empty() {
        return Ok(());
    }
    Err(ProduceError { records, ..ProduceError::new(ErrorCode::InvalidRecord, TEXT) })
}

impl Inbound<'_> {
    /// Makes calls of the batch's records.
    pub(crate) async fn add_to(
        &self,
        calls: &mut SystemCalls<'_>,
        budget: &mut ProduceBudget,
    ) -> Result<Added, ProduceError> {
        let (context, home) = (&self.front.context, self.front.home(self.part));
        let registry = context.router.registry();
        let registered = registry.get(self.procedure.procedure);
        let reader = RecordReader::new(&context.router, self.procedure, registered)?;
        let mut batches =
            IngestBatches::new(self.head(home), registered.procedure.kind, context.config.partitions);
        let unknown_schemas = self.sort(&reader, &mut batches, calls.record_count(), budget).await?;
        if !unknown_schemas.is_empty() {
            return Ok(Added::UnknownSchemas(unknown_schemas));
        }
        batches.reserve(budget).await?;
        calls.reserve(
            batches.writers.iter().flat_map(|(_, batch)| batch).map(|batch| batch.bytes.len()).sum(),
        );
        let (mut places, mut offset_from) = (Vec::new(), 0);
        for (target, batch) in batches.writers {
            let Some(batch) = batch else { continue };
            if target == Target::Partition(home) {
                offset_from = places.len();
            }
            places.push(calls.add_ingest_batch(self.procedure.procedure, target, &batch)?);
        }
        Ok(Added::Calls { places, offset_from })
    }

    fn head(&self, home: PartitionId) -> IngestHeader<'_> {
        let head = &self.batch.head;
        let takes_dead = self.procedure.on_error != OnError::Skip;
        IngestHeader {
            topic: self.topic.number(),
            part: self.part,
            producer: head.producer_id,
            epoch: head.producer_epoch,
            sequence: head.base_sequence,
            count: head.record_count,
            home,
            dead_letters: takes_dead.then_some(self.procedure.dead_letters),
            topic_name: &self.topic.name,
        }
    }

    /// Puts each record into the batch of its partition; those that can't be read into that of the home.
    /// Answers the schemas that are not known and were not asked for: without them the batches are of no use.
    /// `records_before`: those of the request's earlier batches, with which these take their turns.
    async fn sort(
        &self,
        reader: &RecordReader<'_>,
        batches: &mut IngestBatches<'_>,
        records_before: u32,
        budget: &mut ProduceBudget,
    ) -> Result<BTreeSet<u32>, ProduceError> {
        let mut refused: Vec<(i32, String)> = Vec::new();
        let mut unknown_schemas = BTreeSet::new();
        let has_tokens = reader.translating_policy.is_some_and(Policy::has_tokens);
        let (mut set, mut headers) = (Vec::new(), Vec::new());
        let first = records_before % limits::KAFKA_RECORDS_A_TURN + 1;
        let mut records = self.records.clone();
        for number in first.. {
            if number % limits::KAFKA_RECORDS_A_TURN == 0
                || batches.unreserved_bytes > NETWORK_THREAD_BYTES_MAX
            {
                batches.reserve(budget).await?;
                tokio::task::yield_now().await;
            }
            let Some(record) = records.next_ref().transpose()? else { break };
            set.clear();
            headers.clear();
            // A number may be anywhere in a record, so no part of it is kept for a dead letter.
            for (key, value) in record.headers.iter().filter(|_| !has_tokens) {
                ingest_batch::put(&mut headers, Some(key));
                ingest_batch::put(&mut headers, *value);
            }
            let (key, value) = if has_tokens { (None, None) } else { (record.key, record.value) };
            let offset_delta = record.offset_delta;
            let timestamp_ms = self.batch.head.time_ms(record.timestamp_delta_ms);
            let read = match reader.translating_policy {
                None => reader.decode(record.key, record.value, &mut set),
                Some(policy) => match reader.events(policy, record.key, record.value) {
                    Ok(events) => {
                        for (partition, set) in events {
                            let (call, json) = (
                                IngestCall::Parameters(&set),
                                json_response::event_json(&policy.event, &set),
                            );
                            let (key, value, headers) = (None, Some(&json[..]), &[]);
                            batches.push(&IngestRecord {
                                partition,
                                offset_delta,
                                timestamp_ms,
                                call,
                                key,
                                value,
                                headers,
                            });
                        }
                        continue;
                    }
                    Err(error) => Err(error),
                },
            };
            let read = match read {
                Ok(()) => reader.partition_of(&set),
                Err(DecodeError::UnknownSchema { id }) if !self.has_asked => {
                    unknown_schemas.insert(id);
                    continue;
                }
                Err(error) => Err(reader.reason(&error)),
            };
            let (partition, call) = match &read {
                Ok(partition) => (*partition, IngestCall::Parameters(&set)),
                Err(reason) => {
                    if self.procedure.on_error == OnError::Reject && refused.len() < NAMED_MAX {
                        refused.push((record.offset_delta, reason.clone()));
                    }
                    (batches.head.home, IngestCall::Unreadable(reason))
                }
            };
            let headers = &headers;
            batches.push(&IngestRecord { partition, offset_delta, timestamp_ms, call, key, value, headers });
        }
        if !unknown_schemas.is_empty() || refused.is_empty() {
            return Ok(unknown_schemas);
        }
        let text = format!("nothing of the batch was done, for a record can't be read: {}", refused[0].1);
        Err(ProduceError { records: refused, ..ProduceError::new(ErrorCode::InvalidRecord, text) })
    }
}

/// Reads all records of a batch by one version of their procedure, whatever is deployed meanwhile.
struct RecordReader<'a> {
    router: &'a CallRouter,
    procedure: &'a Procedure,
    decoder: Arc<Decoder>,
    policy: Option<&'a Policy>,
    /// The same, if a record is not simply its one event: it is a bank's message, or has numbers that become
    /// tokens.
    translating_policy: Option<&'a Policy>,
}

impl<'a> RecordReader<'a> {
    fn new(
        router: &'a CallRouter,
        topic: &'a ProcedureTopic,
        registered: &'a RegisteredProcedure,
    ) -> Result<RecordReader<'a>, ProduceError> {
        // A procedure that a deployment has just replaced has none, and its batch is refused.
        let policy = registered.policy.as_deref().or(topic.policy.as_deref());
        if policy.is_some_and(Policy::has_tokens) && router.token_key().is_none() {
            return Err(ProduceError::new(ErrorCode::PolicyViolation, tokens::NO_KEY));
        }
        let translating_policy = policy.filter(|policy| {
            policy.has_tokens()
                || policy.trigger.kafka.iter().any(|door| !matches!(door.format, Format::Json))
        });
        Ok(RecordReader {
            router,
            procedure: &registered.procedure,
            decoder: topic.decoder(),
            policy,
            translating_policy,
        })
    }

    /// Appends the parameter set of a record, using the policy's field mapping if it has one. Appends nothing
    /// on error.
    fn decode(&self, key: Option<&[u8]>, value: Option<&[u8]>, out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let Some((policy, endpoint)) =
            self.policy.and_then(|policy| Some((policy, policy.trigger.kafka.as_ref()?)))
        else {
            return self.decoder.decode(key, value, out);
        };
        let value =
            value.ok_or_else(|| DecodeError::Malformed { reason: "the record has none".to_string() })?;
        let start = out.len();
        json_event::read(value, &endpoint.inputs, &policy.event.parameters, out)
            .inspect_err(|_| out.truncate(start))
            .map_err(decode_error)
    }

    /// All events of a record, with tokens for numbers.
    fn events(
        &self,
        policy: &Policy,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<Vec<Event>, DecodeError> {
        let token_key = self.router.token_key();
        let sets = match &policy.trigger.kafka {
            Some(door) => {
                let message =
                    door.format.read(value.unwrap_or_default(), &door.inputs, &policy.event.parameters);
                message.map_err(decode_error)?.events_for(policy, token_key, clock::wall_us())
            }
            None => {
                let mut set = Vec::new();
                self.decoder.decode(key, value, &mut set)?;
                tokens::tokenize(&policy.event, &policy.trigger, token_key, &set).map(|set| vec![set])
            }
        };
        let malformed = |reason| DecodeError::Malformed { reason };
        let of_member = |error| match (error, &policy.trigger.kafka) {
            (ParameterError::Value { position, reason, .. }, Some(door)) => {
                DecodeError::Member { member: door.inputs[position].member(), reason }
            }
            (error, _) => malformed(error.to_string()),
        };
        let event = |set: Vec<u8>| Ok((self.partition_of(&set).map_err(malformed)?, set));
        sets.map_err(of_member)?.into_iter().map(event).collect()
    }

    /// Where a parameter set's row belongs.
    fn partition_of(&self, set: &[u8]) -> Result<PartitionId, String> {
        let (router, procedure) = (self.router, self.procedure);
        let partition = router.target_of(procedure, set, None).and_then(|target| match target {
            Target::Partition(partition) => Ok(partition),
            Target::All => {
                let policy = self.policy.expect("only a policy's topic needs all partitions");
                Ok(router.partition_by(procedure, policy.home(), set)?)
            }
        });
        partition.map_err(|refusal| refusal.to_string())
    }

    /// What a dead letter says of a record that can't be read.
    fn reason(&self, error: &DecodeError) -> String {
        match self.translating_policy {
            Some(policy) => tokens::masked(&policy.event, error.to_string()),
            None => error.to_string(),
        }
    }
}

fn decode_error(error: MessageError) -> DecodeError {
    match error {
        MessageError::Malformed(reason) => DecodeError::Malformed { reason },
        MessageError::Member { member, reason } => DecodeError::Member { member, reason },
    }
}
