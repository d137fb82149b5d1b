//! Converts records to the calls that apply them to a policy, a procedure, a table, labels or a list.

use crate::{ImportError, cell};
use std::{cell::Cell, collections::BTreeSet, sync::Arc};
use tollgate_config::import::{ImportConfig, ImportTarget};
use tollgate_engine::{
    call::PartitionId,
    ingest_batch::{IngestCall, IngestRecord, IngestWriter},
};
use tollgate_formats::{DecodeError, Decoder, Options, SchemaId, WriterSchema};
use tollgate_node::calls::router::CallRouter;
use tollgate_procedures::{
    builtin::imports,
    parameter::{Parameter, value_of},
    system_call::{Message, SystemCall},
};
use tollgate_registry::{Registry, registry::ProcedureId};
use tollgate_rules::{
    Policy,
    model::PolicyName,
    runtime::{
        labels::{self, EventLabel, LabelEvent},
        lists::{self, ListChange, ListEntry},
    },
};
use tollgate_schema::{
    codec::{ParamReader, RawParam},
    suggest::did_you_mean,
    types::{Type, VARCHAR_DEFAULT},
    value::Value,
};
use tollgate_services::{
    records::{
        self, KEY_SCHEMA_HEADER, NoTokenKey, RecordReader, SCHEMA_BYTES_MAX, SourceRecord, UnknownSchema,
        failure_reason,
    },
    schema_registry::{Schemas, SchemasError},
};

/// The partition for records that belong to no other. Every batch locks it anyway.
pub(crate) const HOME: PartitionId = imports::PARTITION;

/// An import's target in one version of the schema.
pub(crate) struct Target {
    pub(crate) registry: Arc<Registry>,
    /// The procedure that records with a value call.
    pub(crate) procedure: ProcedureId,
    /// The problem of the last record that was in the wrong partition for its cell key.
    pub(crate) misplacement: Cell<Option<String>>,
    decoder: Decoder,
    kind: TargetKind,
}

enum TargetKind {
    /// The fields of a record are the procedure's arguments.
    Calls,
    /// Like `Calls`, but a record without a value deletes the row with its key.
    Rows(Box<Deletes>),
    Labels {
        policy: Arc<Policy>,
        fields: Vec<Parameter>,
    },
    List {
        name: String,
        author: String,
        fields: Vec<Parameter>,
    },
}

/// The procedure that deletes a table's rows, and the decoders of its keys.
struct Deletes {
    procedure: ProcedureId,
    /// For a key in the format of the values.
    structured: Decoder,
    /// For a key that is plain text, if the primary key has one column.
    plain: Option<Decoder>,
}

fn find_policy<'r>(registry: &'r Registry, name: &str) -> Result<&'r Arc<Policy>, ImportError> {
    let (pack, policy) = name.split_once('.').unwrap_or_default();
    let name = PolicyName { pack: pack.to_string(), policy: policy.to_string() };
    registry.policies().find(&name).map_err(|error| ImportError::NoTarget(error.to_string()))
}

pub(crate) fn find_procedure(registry: &Registry, name: &str) -> Result<ProcedureId, ImportError> {
    registry.find(name).ok_or_else(|| {
        let unknown = || format!("unknown procedure {name}{}", registry.did_you_mean(name));
        ImportError::NoTarget(registry.unavailable_reason(name).unwrap_or_else(unknown))
    })
}

fn field(name: &str, column_type: Type, is_optional: bool) -> Parameter {
    Parameter { name: name.to_string(), column_type, nullable: is_optional, omittable: is_optional }
}

/// Returns the fields of a label: the event's ID, the label, its time and the key of the first entity.
fn label_fields(registry: &Registry, policy: &Policy) -> Result<Vec<Parameter>, ImportError> {
    let event = &policy.event;
    let column =
        labels::label_column(policy, None).map_err(|error| ImportError::NoTarget(error.to_string()))?;
    let label_type = registry.catalog().table(event.table).columns[column].column_type;
    let id = match event.id {
        Some(id) => field(&event.names[id], event.parameters[id].column_type, false),
        None => field("decision_id", VARCHAR_DEFAULT, false),
    };

    let label = Parameter { nullable: true, ..field("label", label_type, false) };
    let mut fields = vec![id, label, field("known_at", Type::Timestamp, true)];
    if !policy.sources.entities.is_empty() && event.id != Some(policy.home()) {
        fields.push(field(&event.names[policy.home()], VARCHAR_DEFAULT, true));
    }

    Ok(fields)
}

impl Target {
    /// Resolves an import's target. Fails if it does not exist, or cannot take records in this format.
    pub(crate) fn new(import: &ImportConfig, registry: Arc<Registry>) -> Result<Target, ImportError> {
        let options = records::import_options(import)?;
        let (procedure, kind) = match import.target() {
            ImportTarget::Procedure(name) => (find_procedure(&registry, name)?, TargetKind::Calls),
            ImportTarget::Policy(name) => (
                find_procedure(&registry, &find_policy(&registry, name)?.trigger.procedure)?,
                TargetKind::Calls,
            ),
            ImportTarget::Table(name) => Target::for_table(&registry, name, &options)?,
            ImportTarget::Labels(name) => {
                let policy = find_policy(&registry, name)?.clone();
                let fields = label_fields(&registry, &policy)?;
                (find_procedure(&registry, LabelEvent::NAME)?, TargetKind::Labels { policy, fields })
            }
            ImportTarget::List(name) => Target::for_list(&registry, name, &import.name)?,
        };

        let decoder = match &kind {
            TargetKind::Calls | TargetKind::Rows(_) => records::decoder(registry.get(procedure), &options)?,
            TargetKind::Labels { fields, .. } | TargetKind::List { fields, .. } => {
                Decoder::new(fields, &options)?
            }
        };
        Ok(Target { registry, procedure, misplacement: Cell::default(), decoder, kind })
    }

    fn for_table(
        registry: &Registry,
        name: &str,
        options: &Options,
    ) -> Result<(ProcedureId, TargetKind), ImportError> {
        let Some(insert) = registry.find(&format!("{name}.insert")) else {
            let tables = registry.catalog().tables.iter().filter(|table| !table.is_internal());
            let hint = did_you_mean(name, tables.map(|table| table.name.as_str()));
            return Err(ImportError::NoTarget(format!("unknown table {name}{hint}")));
        };

        // A table without a primary key has only the procedure that inserts.
        let Some(procedure) = registry.find(&format!("{name}.delete")) else {
            return Ok((insert, TargetKind::Calls));
        };

        let key = &registry.get(procedure).procedure.parameters;
        let decoder = |include_key| Decoder::new(key, &Options { include_key, ..options.clone() });
        let plain = (key.len() == 1).then(|| decoder(true)).transpose()?;
        let deletes = Deletes { procedure, structured: decoder(false)?, plain };
        Ok((find_procedure(registry, &format!("{name}.upsert"))?, TargetKind::Rows(Box::new(deletes))))
    }

    fn for_list(
        registry: &Registry,
        name: &str,
        import: &str,
    ) -> Result<(ProcedureId, TargetKind), ImportError> {
        let lists = registry.policies().iter().flat_map(|policy| &policy.sources.lists);
        let names = lists.map(|list| list.name.as_str());
        if !names.clone().any(|known| known == name) {
            return Err(ImportError::NoTarget(format!("unknown list {name}{}", did_you_mean(name, names))));
        }

        let fields = vec![
            field("entry", VARCHAR_DEFAULT, false),
            field("until", Type::Timestamp, true),
            field("reason", VARCHAR_DEFAULT, true),
        ];
        let kind = TargetKind::List { name: name.to_string(), author: format!("import {import}"), fields };
        Ok((find_procedure(registry, ListChange::NAME)?, kind))
    }

    fn decoders(&mut self) -> impl Iterator<Item = &mut Decoder> {
        let keys = match &mut self.kind {
            TargetKind::Rows(deletes) => Some(&mut deletes.structured),
            _ => None,
        };
        std::iter::once(&mut self.decoder).chain(keys)
    }

    /// Empties the schema caches that are full. Call this only between batches.
    pub(crate) fn evict_schemas(&mut self) {
        for decoder in self.decoders() {
            decoder.evict_schemas(SCHEMA_BYTES_MAX);
        }
    }

    /// Caches a writer schema, and returns whether the registry has it.
    pub(crate) async fn fetch_schema(
        &mut self,
        schemas: &Schemas,
        id: SchemaId,
    ) -> Result<bool, SchemasError> {
        let source = match schemas.source(id).await {
            Ok(Some(source)) => Ok(source),
            Ok(None) => return Ok(false),
            Err(SchemasError::Reference(reason)) => Err(reason),
            Err(error) => return Err(error),
        };

        for decoder in self.decoders() {
            let schema = match &source {
                Ok(source) => decoder.prepare_schema(source),
                Err(reason) => WriterSchema::invalid(reason.clone()),
            };
            decoder.add_schema(id, schema);
        }

        Ok(true)
    }

    /// Appends the calls of `records` to `batch`. If a schema must be fetched first, the inner result has its
    /// ID and the batch is incomplete. A record whose schema is among `absent_schemas` is a dead letter.
    pub(crate) fn convert(
        &self,
        router: &CallRouter,
        records: &[SourceRecord<'_>],
        absent_schemas: &BTreeSet<SchemaId>,
        batch: &mut IngestWriter,
    ) -> Result<Result<(), UnknownSchema>, NoTokenKey> {
        let is_absent = |id| absent_schemas.contains(&id);
        let reader = |procedure, decoder| {
            let registered = self.registry.get(procedure);
            RecordReader::new(router, &self.registry, registered, registered.policy.as_deref(), decoder, HOME)
        };

        let has_secrets = match &self.kind {
            TargetKind::Labels { policy, .. } => policy.has_tokens(),
            TargetKind::List { name, .. } => self.registry.policies().is_list_tokenized(name),
            TargetKind::Calls | TargetKind::Rows(_) => false,
        };
        if has_secrets && router.token_key().is_none() {
            return Err(NoTokenKey);
        }

        let mut values = reader(self.procedure, &self.decoder)?;
        for record in records {
            let converted = match &self.kind {
                TargetKind::Rows(deletes) if record.value.is_none() => {
                    let (decoder, prepared) = deletes.prepare(record);
                    reader(deletes.procedure, decoder)?.convert(&prepared, is_absent, |converted| {
                        self.push(router, record, &deletes.redirect(converted), batch);
                    })
                }
                TargetKind::Calls | TargetKind::Rows(_) => {
                    values.convert(record, is_absent, |converted| self.push(router, record, converted, batch))
                }
                TargetKind::Labels { policy, fields } => {
                    let call = self.label(router, policy, fields, record);
                    push_call(call, record, has_secrets, is_absent, batch)
                }
                TargetKind::List { name, author, fields } => {
                    let call = self.list_change(router, (name, author), fields, record);
                    push_call(call, record, has_secrets, is_absent, batch)
                }
            };

            if converted.is_err() {
                return Ok(converted);
            }
        }

        Ok(Ok(()))
    }

    /// Appends a call of `record` to `batch`, or a dead letter if its cell key belongs in another partition.
    fn push(
        &self,
        router: &CallRouter,
        record: &SourceRecord<'_>,
        converted: &IngestRecord<'_>,
        batch: &mut IngestWriter,
    ) {
        let misplacement = router.ring().cell().and_then(|map| {
            let (procedure, parameters) = match converted.call {
                IngestCall::Parameters(parameters) => (self.procedure, parameters),
                IngestCall::Other(procedure, parameters) => (procedure, parameters),
                IngestCall::Unreadable(_) => return None,
            };
            let key = self.registry.get(procedure).cell_key(
                &map.ownership.key,
                self.registry.catalog(),
                parameters,
            )?;
            cell::misplacement(map, record, &key)
        });

        let Some(reason) = misplacement else { return batch.push(converted) };
        batch.push(&IngestRecord { call: IngestCall::Unreadable(&reason), ..*converted });
        self.misplacement.set(Some(reason));
    }

    /// Returns the value of each field of a record, which is NULL if it is omitted.
    fn values(&self, fields: &[Parameter], record: &SourceRecord<'_>) -> Result<Vec<Value>, DecodeError> {
        let mut set = Vec::new();
        self.decoder.decode(record.key, record.value_for(&self.decoder)?.as_deref(), &mut set)?;

        let mut reader = ParamReader::new(&set).expect("a decoder writes a valid parameter set");
        let value = |field: &Parameter| match reader.next().and_then(Result::ok) {
            None | Some(RawParam::Omitted) => Ok(Value::Null),
            Some(raw) => value_of(&raw, field.column_type).map_err(|reason| invalid(&field.name, reason)),
        };
        fields.iter().map(value).collect()
    }

    fn label(
        &self,
        router: &CallRouter,
        policy: &Policy,
        fields: &[Parameter],
        record: &SourceRecord<'_>,
    ) -> Result<LabelEvent, DecodeError> {
        let values = self.values(fields, record)?;
        let text = |position: usize| {
            let value = values.get(position).filter(|value| !value.is_null())?;
            Some(value.to_text(fields[position].column_type))
        };

        let key = match (text(3), router.token_key().filter(|_| policy.event.tokens.contains(&policy.home())))
        {
            (Some(key), Some(token_key)) => {
                Some(token_key.token(&key).map_err(|reason| invalid(&fields[3].name, reason))?)
            }
            (key, _) => key,
        };

        let label = EventLabel::new(text(0).unwrap_or_default(), text(1).as_deref());
        Ok(LabelEvent {
            policy: policy.into(),
            label: EventLabel { known_us: time_us(&values[2]), key, ..label },
        })
    }

    fn list_change(
        &self,
        router: &CallRouter,
        (list, author): (&str, &str),
        fields: &[Parameter],
        record: &SourceRecord<'_>,
    ) -> Result<ListChange, DecodeError> {
        let normalize = lists::entry_normalizer(self.registry.policies(), list, router.token_key());
        let mut change = ListChange { list: list.to_string(), put: Vec::new(), remove: Vec::new() };

        if record.value.is_none() {
            let key = record.key.and_then(|key| str::from_utf8(key).ok());
            let key = key.ok_or_else(|| invalid("key", "must be the text of the entry to remove"))?;
            change.remove.push(normalize(key).map_err(|reason| invalid("key", reason))?);
            return Ok(change);
        }

        let values = self.values(fields, record)?;
        change.put.push(ListEntry {
            entry: normalize(&values[0].to_string()).map_err(|reason| invalid("entry", reason))?,
            until_us: time_us(&values[1]),
            reason: (!values[2].is_null()).then(|| values[2].to_string()),
            author: Some(author.to_string()),
            at_us: 0,
        });
        Ok(change)
    }
}

impl Deletes {
    /// Returns the decoder for a record without a value, and the record as that decoder expects it.
    fn prepare<'r>(&self, record: &SourceRecord<'r>) -> (&Decoder, SourceRecord<'r>) {
        // A JSON object starts with a brace, and the schema registry's header with a zero.
        let is_structured =
            matches!(record.key, Some([b'{' | 0, ..])) || record.header(KEY_SCHEMA_HEADER).is_some();
        match &self.plain {
            Some(plain) if !is_structured => (plain, *record),
            _ => (
                &self.structured,
                SourceRecord { value: record.key, schema_header: KEY_SCHEMA_HEADER, ..*record },
            ),
        }
    }

    /// Makes a converted record call this procedure instead of the batch's. Its dead letter has no value.
    fn redirect<'r>(&self, converted: &IngestRecord<'r>) -> IngestRecord<'r> {
        let call = match converted.call {
            IngestCall::Parameters(parameters) => IngestCall::Other(self.procedure, parameters),
            call => call,
        };
        IngestRecord { call, value: None, ..*converted }
    }
}

/// Appends a call to the batch's system procedure, or the reason that there is none.
fn push_call(
    call: Result<impl Message, DecodeError>,
    record: &SourceRecord<'_>,
    has_secrets: bool,
    is_absent: impl Fn(SchemaId) -> bool,
    batch: &mut IngestWriter,
) -> Result<(), UnknownSchema> {
    let record = if has_secrets { record.without_content() } else { *record };
    match call {
        Ok(call) => {
            let mut parameters = Vec::new();
            call.write(&mut parameters);
            batch.push(&record.to_ingest(HOME, IngestCall::Parameters(&parameters)));
        }
        Err(DecodeError::UnknownSchema { id }) if !is_absent(id) => return Err(UnknownSchema(id)),
        Err(error) => {
            let reason = failure_reason(&error, has_secrets);
            batch.push(&record.to_ingest(HOME, IngestCall::Unreadable(&reason)));
        }
    }

    Ok(())
}

fn invalid(field: &str, reason: impl ToString) -> DecodeError {
    DecodeError::Member { member: field.to_string(), reason: reason.to_string() }
}

fn time_us(value: &Value) -> Option<i64> {
    match value {
        Value::Timestamp(time_us) => Some(*time_us),
        _ => None,
    }
}
