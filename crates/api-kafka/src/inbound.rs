//! Converts produced records to procedure calls. Each record is decoded and routed by its partitioning
//! parameter, regardless of the topic partition that the producer chose. Without such a parameter, it belongs
//! to the partition that stores the topic partition.

use crate::{
    broker::KafkaBroker,
    produce::ProduceError,
    produce_budget::ProduceBudget,
    topics::{ProcedureTopic, Topic},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_config::limits;
use tollgate_engine::{
    call::{Call, PartitionId, Target},
    ingest_batch::{self, IngestCall, IngestHeader, IngestRecord, IngestWriter},
};
use tollgate_formats::{DecodeError, Decoder, SchemaFields, split_header};
use tollgate_node::calls::{
    router::CallRouter,
    system::{CallHandle, SystemCalls},
};
use tollgate_procedures::{Kind, Procedure, builtin::logs::Appended, parameter::ParameterError};
use tollgate_protocol::kafka::{
    messages::ErrorCode,
    records::{Batch, Records},
};
use tollgate_registry::Registry;
use tollgate_rules::{
    OnError, Policy,
    formats::{
        json_event::{self, MessageError},
        json_response, unknown_fields,
    },
    model::{Format, Input, KafkaEndpoint},
};
use tollgate_schema::{redact, token::NO_KEY};
use tollgate_sys::{clock, offload::NETWORK_THREAD_BYTES_MAX};

/// Maximum number of undecodable records listed in an error response.
const RECORD_ERRORS_MAX: usize = 100;
/// Maximum number of keyless records listed in an error response. It exceeds what an uncompressed batch can
/// hold.
const KEYLESS_MAX: usize = 150_000;

/// A batch for a topic that runs a procedure.
pub(crate) struct Inbound<'a> {
    pub(crate) broker: &'a Arc<KafkaBroker>,
    pub(crate) topic: &'a Topic,
    pub(crate) procedure: &'a ProcedureTopic,
    pub(crate) part: i32,
    pub(crate) batch: &'a Batch,
    pub(crate) records: &'a Records,
    /// A snapshot of the topic's decoder, so that eviction cannot remove a schema that this batch needs.
    pub(crate) decoder: Arc<Decoder>,
    /// Whether missing schemas were already requested from the registry. Any that are still unknown do not
    /// exist.
    pub(crate) schemas_fetched: bool,
}

/// The result of converting a batch to calls.
pub(crate) enum AddOutcome {
    /// The added calls, and the index of the call that assigns the batch's offset.
    Calls { handles: Vec<CallHandle<Appended>>, offset_call_index: usize },
    /// No calls were added, because these schemas must be fetched first.
    UnknownSchemas(BTreeSet<u32>),
}

/// An event's target partition and parameter set.
type Event = (PartitionId, Vec<u8>);

/// A batch's records grouped by target: one ingest batch per partition, or a single one for a multi-partition
/// procedure.
struct IngestBatches<'a> {
    head: IngestHeader<'a>,
    /// The writer for each target, or `None` until the target needs one.
    writers: Vec<(Target, Option<IngestWriter>)>,
    /// Bytes written since memory was last reserved.
    unreserved_bytes: usize,
}

impl<'a> IngestBatches<'a> {
    fn new(head: IngestHeader<'a>, kind: Kind, partitions: u16) -> IngestBatches<'a> {
        let partition_writer = |partition| {
            // Every partition must see every batch of an idempotent producer to detect sequence gaps.
            let is_needed = head.producer >= 0 || partition == head.home;
            (Target::Partition(partition), is_needed.then(|| IngestWriter::new(&head)))
        };

        let writers: Vec<_> = match kind {
            Kind::Multi => vec![(Target::All, Some(IngestWriter::new(&head)))],
            _ => (0..partitions).map(partition_writer).collect(),
        };
        let heads = writers.iter().flat_map(|(_, writer)| writer);
        let unreserved_bytes = heads.map(|writer| writer.bytes.len() + size_of::<Call>()).sum();
        IngestBatches { head, writers, unreserved_bytes }
    }

    fn push(&mut self, record: &IngestRecord<'_>) {
        self.head.route(record);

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

/// Validates a batch that will be stored verbatim and served to consumers.
///
/// The records must be well-formed and match the batch's count. A compacted topic also requires keys. The
/// error lists the keyless records, so that the producer can resend the others.
pub(crate) fn check_records(mut all: Records, compacts: bool) -> Result<(), ProduceError> {
    const TEXT: &str = "a compacted topic cannot accept a record without a key";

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
    /// Converts the batch's records to calls, and adds them to `calls`.
    pub(crate) async fn add_to(
        &self,
        calls: &mut SystemCalls<'_>,
        budget: &mut ProduceBudget,
    ) -> Result<AddOutcome, ProduceError> {
        let context = &self.broker.context;
        let home = self.broker.data_partition(self.part);
        let registry = context.router.registry();
        let registered = registry.get(self.procedure.procedure);
        let reader = RecordReader::new(&context.router, self.procedure, &self.decoder, &registry, home)?;

        let mut batches =
            IngestBatches::new(self.head(home), registered.procedure.kind, context.config.partitions);
        let unknown_schemas = self.distribute(&reader, &mut batches, calls.record_count(), budget).await?;
        if !unknown_schemas.is_empty() {
            return Ok(AddOutcome::UnknownSchemas(unknown_schemas));
        }

        batches.reserve(budget).await?;
        calls.reserve(
            batches.writers.iter().flat_map(|(_, batch)| batch).map(|batch| batch.bytes.len()).sum(),
        );

        let mut handles = Vec::new();
        let mut offset_call_index = 0;
        for (target, batch) in batches.writers {
            let Some(mut batch) = batch else { continue };
            batch.set_routing(batches.head.routing);
            if target == Target::Partition(home) {
                offset_call_index = handles.len();
            }
            handles.push(calls.add_ingest_batch(self.procedure.procedure, target, &batch)?);
        }

        Ok(AddOutcome::Calls { handles, offset_call_index })
    }

    fn head(&self, home: PartitionId) -> IngestHeader<'_> {
        let head = &self.batch.head;
        let writes_dead_letters = self.procedure.on_error != OnError::Skip;
        IngestHeader {
            routing: 0,
            topic: self.topic.number(),
            part: self.part,
            producer: head.producer_id,
            epoch: head.producer_epoch,
            sequence: head.base_sequence,
            count: head.record_count,
            home,
            dead_letters: writes_dead_letters.then_some(self.procedure.dead_letters),
            // Redaction can alter an ID and so prevent a replay. A server without a key has no card data.
            redacts_records: self.broker.context.router.token_key().is_some(),
            topic_name: &self.topic.name,
        }
    }

    /// Adds each record to its partition's ingest batch. Undecodable records go to the home partition, which
    /// stores the topic partition.
    ///
    /// Returns the IDs of schemas that must be fetched. If there are any, the caller must discard `batches`.
    /// `records_before` counts the records in the request's earlier batches, so that yields are evenly
    /// spaced.
    async fn distribute(
        &self,
        reader: &RecordReader<'_>,
        batches: &mut IngestBatches<'_>,
        records_before: u32,
        budget: &mut ProduceBudget,
    ) -> Result<BTreeSet<u32>, ProduceError> {
        let mut rejected: Vec<(i32, String)> = Vec::new();
        let mut unknown_schemas = BTreeSet::new();
        let is_secret = reader.has_secrets;
        let mut set = Vec::new();
        let mut headers = Vec::new();
        let first = records_before % limits::KAFKA_RECORDS_PER_YIELD + 1;
        let mut records = self.records.clone();

        for number in first.. {
            if number % limits::KAFKA_RECORDS_PER_YIELD == 0
                || batches.unreserved_bytes > NETWORK_THREAD_BYTES_MAX
            {
                batches.reserve(budget).await?;
                tokio::task::yield_now().await;
            }

            let Some(record) = records.next_ref().transpose()? else { break };
            set.clear();
            headers.clear();

            // A source field or a plaintext card number could appear anywhere in the record.
            // The key, value and headers are then not retained for a dead letter.
            if !is_secret {
                for (key, value) in record.headers.iter() {
                    ingest_batch::put(&mut headers, Some(key));
                    ingest_batch::put(&mut headers, *value);
                }
            }

            let (key, value) = if is_secret { (None, None) } else { (record.key, record.value) };
            let offset_delta = record.offset_delta;
            let timestamp_ms = self.batch.head.time_ms(record.timestamp_delta_ms);
            let read = if is_secret || reader.message_endpoint.is_some() {
                match reader.events(record.key, record.value) {
                    Ok(events) => {
                        for (partition, set) in events {
                            let call = IngestCall::Parameters(&set);
                            let json = json_response::event_json(reader.procedure.routed_parameters(), &set);
                            batches.push(&IngestRecord {
                                partition,
                                offset_delta,
                                timestamp_ms,
                                call,
                                key: None,
                                value: Some(&json[..]),
                                headers: &[],
                            });
                        }

                        continue;
                    }
                    Err(error) => Err(error),
                }
            } else {
                reader.prepared(record.key, record.value, &mut set)
            };

            let read = match read {
                Ok(()) => reader.partition_of(&set),
                Err(DecodeError::UnknownSchema { id }) if !self.schemas_fetched => {
                    unknown_schemas.insert(id);
                    continue;
                }
                Err(error) => Err(reader.reason(&error)),
            };

            let (partition, call) = match &read {
                Ok(partition) => (*partition, IngestCall::Parameters(&set)),
                Err(reason) => {
                    if self.procedure.on_error == OnError::Reject && rejected.len() < RECORD_ERRORS_MAX {
                        rejected.push((record.offset_delta, reason.clone()));
                    }
                    (batches.head.home, IngestCall::Unreadable(reason))
                }
            };

            batches.push(&IngestRecord {
                partition,
                offset_delta,
                timestamp_ms,
                call,
                key,
                value,
                headers: &headers,
            });
        }

        if !unknown_schemas.is_empty() || rejected.is_empty() {
            return Ok(unknown_schemas);
        }

        let text = format!("batch rejected because a record cannot be decoded: {}", rejected[0].1);
        Err(ProduceError { records: rejected, ..ProduceError::new(ErrorCode::InvalidRecord, text) })
    }
}

/// A record decoder that uses one version of the procedure for a whole batch, even during a deployment.
struct RecordReader<'a> {
    router: &'a CallRouter,
    procedure: &'a Procedure,
    /// The position of the policy's partitioning parameter, or of the one in `PARTITION ON`.
    key_parameter: Option<usize>,
    /// The partition that stores the topic partition.
    home: PartitionId,
    decoder: &'a Decoder,
    /// The version of the policy whose fields `decoder` selects, if its records are Avro or Protobuf.
    decoder_policy: Option<&'a Policy>,
    policy: Option<&'a Policy>,
    /// The policy and its endpoint, if records are bank messages.
    message_endpoint: Option<(&'a Policy, &'a KafkaEndpoint)>,
    /// Whether records contain numbers to tokenize, or other fields that must not be stored.
    has_secrets: bool,
    /// The result of checking the field names of each Avro or Protobuf record type in the batch.
    checked_types: parking_lot::Mutex<BTreeMap<Vec<u8>, Result<(), MessageError>>>,
}

impl<'a> RecordReader<'a> {
    fn new(
        router: &'a CallRouter,
        topic: &'a ProcedureTopic,
        decoder: &'a Decoder,
        registry: &'a Registry,
        home: PartitionId,
    ) -> Result<RecordReader<'a>, ProduceError> {
        let registered = registry.get(topic.procedure);
        let procedure = &*registered.procedure;

        // A procedure that a deployment has just replaced has no policy, so fall back to the topic's policy.
        // The batch is rejected later in that case.
        let policy = registered.policy.as_deref().or(topic.policy.as_deref());
        let has_tokens = !procedure.token_parameters.is_empty();
        if has_tokens && router.token_key().is_none() {
            return Err(ProduceError::new(ErrorCode::PolicyViolation, NO_KEY));
        }

        let endpoint = policy.and_then(|policy| Some((policy, policy.trigger.kafka.as_ref()?)));
        let key_parameter = policy.map(Policy::home).or_else(|| {
            let declaration =
                registry.catalog().procedures.iter().find(|declared| declared.name == procedure.name)?;
            // After a replacement, this declares the new procedure, which may have more parameters.
            let position = declaration.partition.as_ref()?.parameter;
            (position < procedure.parameters.len()).then_some(position)
        });

        Ok(RecordReader {
            router,
            procedure,
            key_parameter,
            home,
            decoder,
            decoder_policy: topic.policy.as_deref().filter(|policy| {
                policy.trigger.kafka.iter().any(|endpoint| endpoint.schema_format.is_some())
            }),
            policy,
            message_endpoint: endpoint.filter(|(_, endpoint)| !matches!(endpoint.format, Format::Json)),
            has_secrets: has_tokens || policy.is_some_and(|policy| policy.event.has_unstored_fields()),
            checked_types: Default::default(),
        })
    }

    /// Appends the parameter set of a record, using the policy's field mapping if it has one. Appends nothing
    /// on error.
    fn decode(&self, key: Option<&[u8]>, value: Option<&[u8]>, out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let policy = self.decoder_policy.or(self.policy);
        let Some((policy, endpoint)) =
            policy.and_then(|policy| Some((policy, policy.trigger.kafka.as_ref()?)))
        else {
            return self.decoder.decode(key, value, out);
        };

        let value =
            value.ok_or_else(|| DecodeError::Malformed { reason: "the record has no value".to_string() })?;
        let start = out.len();
        let inputs = &endpoint.inputs;
        let parameters = policy.event.fields();
        let result = if self.decoder_policy.is_some() {
            let members = self.decoder.members(value)?;
            self.check_record_type(self.policy.unwrap_or(policy), inputs, value).map_err(decode_error)?;
            json_event::convert(members.iter().map(|member| Ok(member.as_deref())), inputs, parameters, out)
        } else {
            let json = split_header(value).map_or(value, |(_, data)| data);
            let result = json_event::read(json, inputs, parameters, policy.event.unknown_fields, out);
            if let Ok(Some(warning)) = &result {
                self.router.log_misspelling(policy, warning);
            }
            result.map(drop)
        };

        if result.is_err() {
            out.truncate(start);
        }
        result.map_err(decode_error)
    }

    /// Checks the schema of a record for unknown and missing fields, once per batch.
    fn check_record_type(&self, policy: &Policy, inputs: &[Input], value: &[u8]) -> Result<(), MessageError> {
        let record_type = self.decoder.record_type(value);
        let mut checked = self.checked_types.lock();
        if let Some(result) = checked.get(record_type) {
            return result.clone();
        }

        let result = self.check_schema(policy, inputs, &self.decoder.declared_fields(record_type));
        checked.entry(record_type.to_vec()).or_insert(result).clone()
    }

    fn check_schema(
        &self,
        policy: &Policy,
        inputs: &[Input],
        schema: &SchemaFields,
    ) -> Result<(), MessageError> {
        let event = &policy.event;
        let is_guarded =
            |index: &&usize| event.unknown_fields.rejects_renames() && !inputs[**index].is_optional;
        for &index in schema.undeclared.iter().filter(is_guarded) {
            match &schema.unused {
                Some(unknown) => return Err(unknown_fields::renamed(&inputs[index], unknown)),
                // Producers commonly leave the timestamp to the server.
                None if event.fields().get(index).is_some_and(|field| event.is_time(field)) => {}
                None => return Err(unknown_fields::removed(&inputs[index])),
            }
        }

        for record in &schema.records {
            let names = record.names.iter().map(String::as_str);
            if let Some(warning) = unknown_fields::check(event.unknown_fields, inputs, &record.parent, names)?
            {
                self.router.log_misspelling(policy, &warning);
            }
        }

        Ok(())
    }

    /// Decodes a record into the empty `set`, and computes the policy's inputs and tokens.
    fn prepared(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        set: &mut Vec<u8>,
    ) -> Result<(), DecodeError> {
        self.decode(key, value, set)?;
        let prepared = self.router.prepare(self.procedure, self.policy, set);
        if let Some(prepared) = prepared.map_err(|error| field_error(self.policy, error))? {
            *set = prepared;
        }
        Ok(())
    }

    /// Returns the prepared events in a record.
    fn events(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<Vec<Event>, DecodeError> {
        let token_key = self.router.token_key();
        let sets = match self.message_endpoint {
            Some((policy, endpoint)) => {
                let message =
                    endpoint.format.read(value.unwrap_or_default(), &endpoint.inputs, policy.event.fields());
                message
                    .map_err(decode_error)?
                    .prepared_events(policy, token_key, clock::wall_us())
                    .map_err(|error| field_error(Some(policy), error))?
            }
            None => {
                let mut set = Vec::new();
                self.prepared(key, value, &mut set)?;
                vec![set]
            }
        };

        let malformed = |reason| DecodeError::Malformed { reason };
        let event = |set: Vec<u8>| Ok((self.partition_of(&set).map_err(malformed)?, set));
        sets.into_iter().map(event).collect()
    }

    /// Returns the partition that deduplicates a record and stores its dead letter. A retry must get the same
    /// result, even if the procedure has since switched between single- and multi-partition.
    fn partition_of(&self, set: &[u8]) -> Result<PartitionId, String> {
        let router = self.router;
        let procedure = self.procedure;
        if procedure.kind == Kind::Anywhere {
            return Ok(self.home);
        }

        let target = router.target_of(procedure, set, None);
        let partition = target.and_then(|target| match (target, self.key_parameter) {
            (Target::Partition(partition), _) => Ok(partition),
            (Target::All, Some(position)) => Ok(router.partition_by(procedure, position, set)?),
            (Target::All, None) => Ok(self.home),
        });
        partition.map_err(|error| error.to_string())
    }

    /// Returns the dead letter reason for an undecodable record.
    fn reason(&self, error: &DecodeError) -> String {
        // The error can quote a phone or account number, which has no check digit to recognize it by.
        if self.has_secrets { redact::long_numbers(&error.to_string()) } else { error.to_string() }
    }
}

fn field_error(policy: Option<&Policy>, error: ParameterError) -> DecodeError {
    match (error, policy.and_then(|policy| Some((policy, policy.trigger.kafka.as_ref()?)))) {
        (ParameterError::Value { name, reason, .. }, Some((policy, endpoint))) => {
            DecodeError::Member { member: policy.event.path_of(&endpoint.inputs, &name), reason }
        }
        (error, _) => DecodeError::Malformed { reason: error.to_string() },
    }
}

fn decode_error(error: MessageError) -> DecodeError {
    match error {
        MessageError::Malformed(reason) => DecodeError::Malformed { reason },
        MessageError::Member { member, reason } => DecodeError::Member { member, reason },
    }
}
