//! Reads some fields of a dead letter in the format of its topic, whatever is wrong with the other fields.

use crate::{
    records::{self, VALUE_SCHEMA_HEADER},
    schema_registry::{Schemas, SchemasError},
};
use serde_json::Value as Json;
use std::mem::take;
use tollgate_config::{
    export::{ExportConfig, ExportFormat},
    import::{ImportConfig, ImportTarget},
};
use tollgate_formats::{
    DecodeError, Decoder, Format, Member, Options, WriterSchema, schema::SchemaType, split_header,
};
use tollgate_procedures::parameter::{Parameter, value_of};
use tollgate_protocol::kafka::records::Record;
use tollgate_registry::Registry;
use tollgate_rules::model::{PolicyName, SchemaFormat};
use tollgate_schema::{catalog::TableDef, codec::ParamReader, types::VARCHAR_DEFAULT};

/// The fields and the format of a topic's records.
pub(super) struct Layout {
    /// The names of the columns, in order.
    columns: Vec<String>,
    /// The path of each column's field, if a policy states them. Otherwise, the names select the fields.
    paths: Option<Vec<Vec<String>>>,
    options: Options,
}

impl Layout {
    pub(super) fn of_topic(
        registry: &Registry,
        procedure: Option<&str>,
        properties: &[(String, String)],
    ) -> Option<Layout> {
        Layout::of_procedure(registry, procedure?, Options::parse(properties).ok()?)
    }

    pub(super) fn of_import(registry: &Registry, import: &ImportConfig) -> Option<Layout> {
        let procedure = match import.target() {
            ImportTarget::Procedure(name) => name.to_string(),
            ImportTarget::Table(name) => format!("{name}.insert"),
            ImportTarget::Policy(name) => {
                let (pack, policy) = name.split_once('.')?;
                let name = PolicyName { pack: pack.to_string(), policy: policy.to_string() };
                registry.policies().find(&name).ok()?.trigger.procedure.clone()
            }
            // Such records have no columns.
            ImportTarget::Labels(_) | ImportTarget::List(_) => return None,
        };

        Layout::of_procedure(registry, &procedure, records::import_options(import).ok()?)
    }

    /// Returns the layout of the first export that turns the rejected rows of `stream` into dead letters.
    pub(super) fn of_export(exports: &[ExportConfig], stream: &TableDef) -> Option<Layout> {
        let has_stream = |export: &&ExportConfig| {
            export.streams.iter().any(|name| name.eq_ignore_ascii_case(&stream.name))
        };
        let export = exports.iter().filter(has_stream).find(|export| export.skip_rejected_rows)?;
        let input_format = match export.format() {
            ExportFormat::Csv => Format::Csv,
            ExportFormat::Json => Format::Json,
            ExportFormat::Avro => Format::Avro,
            ExportFormat::Parquet => return None,
        };

        let columns = stream.columns.iter().map(|column| column.name.clone()).collect();
        Some(Layout { columns, paths: None, options: Options { input_format, ..Options::default() } })
    }

    fn of_procedure(registry: &Registry, name: &str, options: Options) -> Option<Layout> {
        let registered = registry.get(registry.find(name)?);
        let policy = registered.policy.as_deref();
        let Some((policy, endpoint)) =
            policy.and_then(|policy| Some((policy, policy.trigger.kafka.as_ref()?)))
        else {
            let columns = registered.procedure.parameters.iter().map(|parameter| parameter.name.clone());
            return Some(Layout { columns: columns.collect(), paths: None, options });
        };

        let input_format = match endpoint.schema_format {
            None => Format::Json,
            Some(SchemaFormat::Avro) => Format::Avro,
            Some(SchemaFormat::Protobuf) => Format::Protobuf,
        };
        Some(Layout {
            columns: policy.event.fields().iter().map(|field| field.name.clone()).collect(),
            paths: Some(endpoint.inputs.iter().map(|input| input.path.clone()).collect()),
            options: Options { input_format, ..Options::default() },
        })
    }

    /// Returns a reader of the columns whose names are wanted, if there are any.
    pub(super) fn reader(self, is_wanted: impl Fn(&str) -> bool) -> Option<FieldReader> {
        let Layout { mut columns, paths, mut options } = self;
        if take(&mut options.include_key) && !columns.is_empty() && is_wanted(&columns.remove(0)) {
            return Some(FieldReader::Key);
        }

        let positions = Vec::from_iter((0..columns.len()).filter(|position| is_wanted(&columns[*position])));
        if positions.is_empty() {
            return None;
        }

        let path_at = |position: &usize| match &paths {
            Some(paths) => paths.get(*position).cloned(),
            None => Some(vec![columns[*position].clone()]),
        };
        let wanted = Vec::from_iter(positions.iter().filter_map(path_at));

        let schema_type = match options.input_format {
            Format::Avro => SchemaType::Avro,
            Format::Protobuf => SchemaType::Protobuf,
            Format::Json if paths.is_some() => return Some(FieldReader::JsonPaths(wanted)),
            Format::Json => {
                options.ignores_unknown = true;
                return Some(FieldReader::Json(text_decoder(wanted.concat(), &options)?, positions));
            }
            Format::Csv => {
                options.csv.strict_quotes = false;
                return Some(FieldReader::Csv(text_decoder(columns, &options)?, positions));
            }
        };

        let members =
            wanted.into_iter().map(|path| Member { path, column_type: VARCHAR_DEFAULT, unit_us: 1 });
        let decoder = if paths.is_some() { Decoder::for_members } else { Decoder::for_named_members };
        decoder(members.collect(), schema_type).ok().map(FieldReader::Framed)
    }
}

/// Returns a decoder that takes any text for the named fields.
fn text_decoder(names: Vec<String>, options: &Options) -> Option<Decoder> {
    let any_text = |name| Parameter { name, column_type: VARCHAR_DEFAULT, nullable: true, omittable: true };
    Decoder::new(&Vec::from_iter(names.into_iter().map(any_text)), options).ok()
}

/// The way to find the wanted columns in a record.
pub(super) enum FieldReader {
    /// The record's key supplies the column.
    Key,
    JsonPaths(Vec<Vec<String>>),
    /// A decoder of the wanted members of an object, and their positions in an array.
    Json(Decoder, Vec<usize>),
    /// A decoder of all fields, and the positions of the wanted ones.
    Csv(Decoder, Vec<usize>),
    /// A decoder of the wanted members of Avro or Protobuf.
    Framed(Decoder),
}

impl FieldReader {
    /// Returns the values of the wanted columns, or none if the record is too malformed to have fields.
    pub(super) async fn read(
        &mut self,
        record: &Record,
        schemas: &Schemas,
    ) -> Result<Vec<Json>, SchemasError> {
        let key = record.key.as_deref();
        let value = record.value.as_deref().unwrap_or_default();
        let document = || {
            let text = split_header(value).map_or(value, |(_, data)| data);
            serde_json::from_slice::<Json>(text).unwrap_or_default()
        };

        Ok(match self {
            FieldReader::Key => Vec::from_iter(key.map(|key| String::from_utf8_lossy(key).into())),
            FieldReader::JsonPaths(paths) => {
                let document = document();
                paths.iter().filter_map(|path| find(&document, path)).cloned().collect()
            }
            FieldReader::Json(decoder, positions) => match document() {
                Json::Array(elements) => select(&elements, positions),
                _ => texts(decoder, value).unwrap_or_default(),
            },
            FieldReader::Csv(decoder, positions) => {
                select(&texts(decoder, value).unwrap_or_default(), positions)
            }
            FieldReader::Framed(decoder) => framed_fields(decoder, record, value, schemas).await?,
        })
    }
}

fn find<'j>(document: &'j Json, path: &[String]) -> Option<&'j Json> {
    path.iter().try_fold(document, |parent, name| parent.get(name))
}

fn select(values: &[Json], positions: &[usize]) -> Vec<Json> {
    positions.iter().filter_map(|position| values.get(*position)).cloned().collect()
}

/// Returns the values that a [`text_decoder`] finds.
fn texts(decoder: &Decoder, value: &[u8]) -> Option<Vec<Json>> {
    let mut set = Vec::new();
    decoder.decode(None, Some(value), &mut set).ok()?;

    let values = ParamReader::new(&set).ok()?.map(|raw| value_of(&raw.ok()?, VARCHAR_DEFAULT).ok());
    let texts = values.map(|value| value.filter(|value| !value.is_null()).map(|value| value.to_string()));
    Some(texts.map(Json::from).collect())
}

async fn framed_fields(
    decoder: &mut Decoder,
    record: &Record,
    value: &[u8],
    schemas: &Schemas,
) -> Result<Vec<Json>, SchemasError> {
    let header = record.headers.iter().rfind(|header| header.key == VALUE_SCHEMA_HEADER);
    let Ok(value) = decoder.with_schema_id(value, || header?.value.as_deref()) else { return Ok(Vec::new()) };

    if let Err(DecodeError::UnknownSchema { id }) = decoder.members(&value) {
        let schema = match schemas.source(id).await {
            Ok(Some(source)) => decoder.prepare_schema(&source),
            Ok(None) => WriterSchema::invalid("it does not exist".to_string()),
            Err(SchemasError::Reference(reason)) => WriterSchema::invalid(reason),
            Err(error) => return Err(error),
        };
        decoder.evict_schemas(records::SCHEMA_BYTES_MAX);
        decoder.add_schema(id, schema);
    }

    let members = decoder.members(&value).unwrap_or_default().into_iter().flatten();
    Ok(members.filter_map(|text| serde_json::from_str(&text).ok()).collect())
}
