//! Converts produced records to procedure calls. Each record is decoded and routed by its partitioning
//! parameter, regardless of the topic partition that the producer chose. Without such a parameter, it belongs
//! to the partition that stores the topic partition.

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
    ingest_batch::{IngestCall, IngestHeader, IngestRecord, IngestWriter, SPLIT_RECORDS_MAX},
};
use tollgate_formats::{Decoder, SchemaId};
use tollgate_node::calls::system::{CallHandle, SystemCalls};
use tollgate_procedures::{
    Kind,
    builtin::{logs::Appended, producers::ProducerBatch},
};
use tollgate_protocol::kafka::{
    messages::ErrorCode,
    records::{Batch, Records},
};
use tollgate_rules::OnError;
use tollgate_services::records::{
    RecordReader, SourceRecord, UnknownSchema, VALUE_SCHEMA_HEADER, encode_header,
};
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
    Calls(BatchCalls),
    /// No calls were added, because these schemas must be fetched first.
    UnknownSchemas(BTreeSet<SchemaId>),
}

/// The calls that process one batch.
pub(crate) struct BatchCalls {
    pub(crate) handles: Vec<CallHandle<Appended>>,
    /// The index of the call that assigns the batch's offset.
    pub(crate) offset_call_index: usize,
    /// The batch, if it has sequence numbers and runs its procedure in one transaction.
    pub(crate) unsplit: Option<ProducerBatch>,
}

/// A batch's records grouped by target: one ingest batch per partition, or a single one for a multi-partition
/// procedure.
struct IngestBatches<'a> {
    head: IngestHeader<'a>,
    /// The writer for each target, or `None` until the target needs one.
    writers: Vec<(Target, Option<IngestWriter>)>,
    /// Bytes written since memory was last reserved.
    unreserved_bytes: usize,
    /// The offset and the partition of the latest call.
    last_call: Option<(i64, PartitionId)>,
    /// Whether a record has events in several partitions.
    has_divided_record: bool,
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
        IngestBatches { head, writers, unreserved_bytes, last_call: None, has_divided_record: false }
    }

    fn push(&mut self, record: &IngestRecord<'_>) {
        self.head.route(record);
        if let Some((offset, partition)) = self.last_call.replace((record.offset, record.partition)) {
            self.has_divided_record |= offset == record.offset && partition != record.partition;
        }

        let writer = match &mut self.writers[..] {
            [(Target::All, writer)] => writer,
            writers => &mut writers[usize::from(record.partition)].1,
        };
        let writer = writer.get_or_insert_with(|| IngestWriter::new(&self.head));

        let before = writer.bytes.len();
        writer.push(record);
        self.unreserved_bytes += writer.bytes.len() - before;
    }

    /// Returns whether each partition could record its share as a list of offsets.
    fn can_be_split(&self) -> bool {
        self.writers[0].0 != Target::All && !self.has_divided_record && self.head.count <= SPLIT_RECORDS_MAX
    }

    /// Combines the shares into one batch for all partitions. The records of each partition keep their order.
    fn merge(&mut self) {
        let shares = self.writers.drain(..).filter_map(|(_, share)| share);
        let whole = shares.reduce(|mut whole, share| {
            whole.append(&share);
            whole
        });
        self.writers.push((Target::All, whole));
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
        let policy = self.procedure.policy.as_deref();
        let mut reader =
            RecordReader::new(&context.router, &registry, registered, policy, &self.decoder, home)
                .map_err(|error| ProduceError::new(ErrorCode::PolicyViolation, error.to_string()))?;

        let mut batches =
            IngestBatches::new(self.head(home), registered.procedure.kind, context.config.partitions);
        let unknown_schemas =
            self.distribute(&mut reader, &mut batches, calls.record_count(), budget).await?;
        if !unknown_schemas.is_empty() {
            return Ok(AddOutcome::UnknownSchemas(unknown_schemas));
        }

        batches.reserve(budget).await?;
        let unsplit = batches.head.producer_batch().filter(|batch| {
            // Claim every batch, so that the position is current if a deployment makes them splittable.
            let is_first_attempt = self.broker.attempts.claim(batch, clock::now());
            !(is_first_attempt && batches.can_be_split())
        });
        if unsplit.is_some() {
            batches.merge();
        }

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

        Ok(AddOutcome::Calls(BatchCalls { handles, offset_call_index, unsplit }))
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
            is_import: false,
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
        reader: &mut RecordReader<'_>,
        batches: &mut IngestBatches<'_>,
        records_before: u32,
        budget: &mut ProduceBudget,
    ) -> Result<BTreeSet<SchemaId>, ProduceError> {
        let mut rejected: Vec<(i32, String)> = Vec::new();
        let mut unknown_schemas = BTreeSet::new();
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
            headers.clear();
            for (name, value) in record.headers.iter() {
                encode_header(&mut headers, name, *value);
            }

            let source = SourceRecord {
                part: self.part,
                offset: record.offset_delta.into(),
                timestamp_ms: self.batch.head.time_ms(record.timestamp_delta_ms),
                key: record.key,
                value: record.value,
                headers: &headers,
                schema_header: VALUE_SCHEMA_HEADER,
            };
            let push = |converted: &IngestRecord<'_>| {
                if let IngestCall::Unreadable(reason) = converted.call
                    && self.procedure.on_error == OnError::Reject
                    && rejected.len() < RECORD_ERRORS_MAX
                {
                    rejected.push((record.offset_delta, reason.to_string()));
                }
                batches.push(converted);
            };

            if let Err(UnknownSchema(id)) = reader.convert(&source, |_| self.schemas_fetched, push) {
                unknown_schemas.insert(id);
            }
        }

        if !unknown_schemas.is_empty() || rejected.is_empty() {
            return Ok(unknown_schemas);
        }

        let text = format!("batch rejected because a record cannot be decoded: {}", rejected[0].1);
        Err(ProduceError { records: rejected, ..ProduceError::new(ErrorCode::InvalidRecord, text) })
    }
}
