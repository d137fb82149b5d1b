//! Converts Kafka records to procedure calls, whether they are produced to this server or imported.

use std::{borrow::Cow, collections::BTreeMap};
use tollgate_config::import::{ImportConfig, ImportFormat};
use tollgate_engine::{
    call::{PartitionId, Target},
    ingest_batch::{self, IngestCall, IngestRecord},
};
use tollgate_formats::{
    DecodeError, Decoder, FormatError, Member, Options, SchemaFields, SchemaId, schema::SchemaType,
    split_header,
};
use tollgate_node::calls::router::CallRouter;
use tollgate_procedures::{Kind, Procedure, parameter::ParameterError};
use tollgate_registry::{Registry, registry::RegisteredProcedure};
use tollgate_rules::{
    Policy,
    formats::{
        json_event::{self, MessageError},
        json_response, unknown_fields,
    },
    model::{Conversion, Format, Input, KafkaEndpoint, SchemaFormat},
};
use tollgate_schema::{redact, token::NO_KEY};
use tollgate_sys::clock;

/// Maximum size of a batch's unknown schemas, and of a decoder's cached schemas. A referenced schema counts
/// for each schema that uses it, because each has its own parsed copy.
pub const SCHEMA_BYTES_MAX: usize = 8 << 20;

/// The headers in which Confluent's serializers can put the schema ID of a record's value and key.
pub const VALUE_SCHEMA_HEADER: &str = "__value_schema_id";
pub const KEY_SCHEMA_HEADER: &str = "__key_schema_id";

/// The reason that records cannot call a procedure.
#[derive(Debug, thiserror::Error)]
pub enum DecoderError {
    #[error("procedure {0} is DIRECTED, so a topic cannot execute it")]
    Directed(String),
    #[error("{0} is a system procedure, so a topic cannot execute it")]
    System(String),
    #[error(transparent)]
    Format(#[from] FormatError),
}

/// The error for a procedure that takes tokens on a server without a token key.
#[derive(Debug, thiserror::Error)]
#[error("{NO_KEY}")]
pub struct NoTokenKey;

/// The ID of a schema that must be fetched before a record can be decoded.
#[derive(Clone, Copy, Debug)]
pub struct UnknownSchema(pub SchemaId);

/// A Kafka record. See [`IngestRecord`] for the fields.
#[derive(Clone, Copy)]
pub struct SourceRecord<'a> {
    pub part: i32,
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// The output of [`encode_header`] for each header.
    pub headers: &'a [u8],
    /// The name of the header that can have the schema ID of `value`.
    pub schema_header: &'static str,
}

impl<'a> SourceRecord<'a> {
    /// Returns the record without the parts that its dead letter would store.
    pub fn without_content(&self) -> SourceRecord<'a> {
        SourceRecord { key: None, value: None, headers: &[], ..*self }
    }

    /// Returns the value of the last header with this name.
    pub fn header(&self, name: &str) -> Option<&'a [u8]> {
        ingest_batch::headers(self.headers).filter(|(found, _)| *found == name).last()?.1
    }

    /// Returns the value as `decoder` expects it. See [`Decoder::with_schema_id`].
    ///
    /// # Errors
    ///
    /// Fails if the schema ID is malformed.
    pub fn value_for(&self, decoder: &Decoder) -> Result<Option<Cow<'a, [u8]>>, DecodeError> {
        self.value.map(|value| decoder.with_schema_id(value, || self.header(self.schema_header))).transpose()
    }

    pub fn to_ingest(&self, partition: PartitionId, call: IngestCall<'a>) -> IngestRecord<'a> {
        let SourceRecord { part, offset, timestamp_ms, key, value, headers, .. } = *self;
        IngestRecord { partition, part, offset, timestamp_ms, call, key, value, headers }
    }
}

/// Appends a record's header to `out`. The name must be UTF-8.
pub fn encode_header(out: &mut Vec<u8>, name: &[u8], value: Option<&[u8]>) {
    ingest_batch::put(out, Some(name));
    ingest_batch::put(out, value);
}

/// Returns the format options of an import.
///
/// # Errors
///
/// Fails if an option is invalid.
pub fn import_options(import: &ImportConfig) -> Result<Options, FormatError> {
    let input_format = match import.format {
        ImportFormat::Json => tollgate_formats::Format::Json,
        ImportFormat::Csv => tollgate_formats::Format::Csv,
        ImportFormat::Avro => tollgate_formats::Format::Avro,
        ImportFormat::Protobuf => tollgate_formats::Format::Protobuf,
    };

    Ok(Options { input_format, ..Options::parse(&Vec::from_iter(import.options.clone()))? })
}

/// Returns the decoder for a procedure's records. A policy's `[kafka]` section overrides the `options`.
///
/// # Errors
///
/// Fails if records cannot call the procedure, or if this build lacks the format.
pub fn decoder(registered: &RegisteredProcedure, options: &Options) -> Result<Decoder, DecoderError> {
    let procedure = &registered.procedure;
    if procedure.kind == Kind::Directed {
        return Err(DecoderError::Directed(procedure.name.clone()));
    }
    if procedure.kind == Kind::Multi && (procedure.internal || procedure.name.starts_with('@')) {
        return Err(DecoderError::System(procedure.name.clone()));
    }

    let decoder = registered.policy.as_deref().and_then(policy_decoder);
    Ok(decoder.unwrap_or_else(|| Decoder::for_procedure(procedure, options))?)
}

/// Returns the decoder for a policy whose `[kafka]` section selects Avro or Protobuf.
fn policy_decoder(policy: &Policy) -> Option<Result<Decoder, FormatError>> {
    let endpoint = policy.trigger.kafka.as_ref()?;
    let schema_type = match endpoint.schema_format? {
        SchemaFormat::Avro => SchemaType::Avro,
        SchemaFormat::Protobuf => SchemaType::Protobuf,
    };
    let members = endpoint.inputs.iter().zip(policy.event.fields()).map(|(input, parameter)| Member {
        path: input.path.clone(),
        column_type: parameter.column_type,
        unit_us: match input.conversion {
            Conversion::Seconds => 1_000_000,
            Conversion::Milliseconds => 1_000,
            Conversion::Value | Conversion::Given | Conversion::Bin | Conversion::Round => 1,
        },
    });

    Some(Decoder::for_members(members.collect(), schema_type))
}

/// An event's target partition and parameter set.
type Event = (PartitionId, Vec<u8>);

/// A record decoder that uses one version of the procedure for a whole batch, even during a deployment.
pub struct RecordReader<'a> {
    router: &'a CallRouter,
    procedure: &'a Procedure,
    /// The position of the policy's partitioning parameter, or of the one in `PARTITION ON`.
    key_parameter: Option<usize>,
    /// The partition for the records that have no partitioning key.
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
    /// A buffer for a parameter set.
    set: Vec<u8>,
}

impl<'a> RecordReader<'a> {
    /// Creates a reader for the procedure `registered`. `decoder` was created for it while its policy was
    /// `decoder_policy`.
    ///
    /// # Errors
    ///
    /// Fails if the procedure takes tokens and the server has no token key.
    pub fn new(
        router: &'a CallRouter,
        registry: &'a Registry,
        registered: &'a RegisteredProcedure,
        decoder_policy: Option<&'a Policy>,
        decoder: &'a Decoder,
        home: PartitionId,
    ) -> Result<RecordReader<'a>, NoTokenKey> {
        let procedure = &*registered.procedure;

        // A procedure that a deployment has just replaced has no policy, so use the decoder's policy.
        // The batch is rejected later in that case.
        let policy = registered.policy.as_deref().or(decoder_policy);
        let has_tokens = !procedure.token_parameters.is_empty();
        if has_tokens && router.token_key().is_none() {
            return Err(NoTokenKey);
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
            decoder_policy: decoder_policy.filter(|policy| {
                policy.trigger.kafka.iter().any(|endpoint| endpoint.schema_format.is_some())
            }),
            policy,
            message_endpoint: endpoint.filter(|(_, endpoint)| !matches!(endpoint.format, Format::Json)),
            has_secrets: has_tokens || policy.is_some_and(|policy| policy.event.has_unstored_fields()),
            checked_types: Default::default(),
            set: Vec::new(),
        })
    }

    /// Passes each call of a record to `push`, or else the reason that the record cannot be decoded.
    ///
    /// # Errors
    ///
    /// Fails without calling `push` if the decoder lacks the record's schema, unless `is_absent` confirms
    /// that the registry lacks it too.
    pub fn convert(
        &mut self,
        record: &SourceRecord<'_>,
        is_absent: impl Fn(SchemaId) -> bool,
        mut push: impl FnMut(&IngestRecord<'_>),
    ) -> Result<(), UnknownSchema> {
        // A source field or a plaintext card number could appear anywhere in the record.
        let retained = if self.has_secrets { record.without_content() } else { *record };

        let outcome = if self.has_secrets || self.message_endpoint.is_some() {
            self.events(record).map(|events| {
                for (partition, set) in events {
                    let json = json_response::event_json(self.procedure.routed_parameters(), &set);
                    let event = SourceRecord { value: Some(&json), ..record.without_content() };
                    push(&event.to_ingest(partition, IngestCall::Parameters(&set)));
                }
            })
        } else {
            let mut set = std::mem::take(&mut self.set);
            set.clear();

            let partition = self.prepared(record, &mut set).and_then(|()| self.partition_of(&set));
            let outcome =
                partition.map(|partition| push(&record.to_ingest(partition, IngestCall::Parameters(&set))));
            self.set = set;
            outcome
        };

        match outcome {
            Ok(()) => {}
            Err(DecodeError::UnknownSchema { id }) if !is_absent(id) => return Err(UnknownSchema(id)),
            Err(error) => {
                let reason = failure_reason(&error, self.has_secrets);
                push(&retained.to_ingest(self.home, IngestCall::Unreadable(&reason)));
            }
        }

        Ok(())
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
    fn prepared(&self, record: &SourceRecord<'_>, set: &mut Vec<u8>) -> Result<(), DecodeError> {
        self.decode(record.key, record.value_for(self.decoder)?.as_deref(), set)?;
        let prepared = self.router.prepare(self.procedure, self.policy, set);
        if let Some(prepared) = prepared.map_err(|error| field_error(self.policy, error))? {
            *set = prepared;
        }
        Ok(())
    }

    /// Returns the prepared events in a record.
    fn events(&self, record: &SourceRecord<'_>) -> Result<Vec<Event>, DecodeError> {
        let token_key = self.router.token_key();
        let sets = match self.message_endpoint {
            Some((policy, endpoint)) => {
                let message = endpoint.format.read(
                    record.value.unwrap_or_default(),
                    &endpoint.inputs,
                    policy.event.fields(),
                );
                message
                    .map_err(decode_error)?
                    .prepared_events(policy, token_key, clock::wall_us())
                    .map_err(|error| field_error(Some(policy), error))?
            }
            None => {
                let mut set = Vec::new();
                self.prepared(record, &mut set)?;
                vec![set]
            }
        };

        let event = |set: Vec<u8>| Ok((self.partition_of(&set)?, set));
        sets.into_iter().map(event).collect()
    }

    /// Returns the partition that deduplicates a record and stores its dead letter. A retry must get the same
    /// result, even if the procedure has since switched between single- and multi-partition.
    fn partition_of(&self, set: &[u8]) -> Result<PartitionId, DecodeError> {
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
        partition.map_err(|error| DecodeError::Malformed { reason: error.to_string() })
    }
}

/// Returns the dead letter reason for an undecodable record.
pub fn failure_reason(error: &DecodeError, has_secrets: bool) -> String {
    // The error can quote a phone or account number, which has no check digit to recognize it by.
    if has_secrets { redact::long_numbers(&error.to_string()) } else { error.to_string() }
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
