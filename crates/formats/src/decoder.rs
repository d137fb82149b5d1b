//! Decodes a message's key and value into the encoded parameter set of a procedure call.

use crate::{
    csv::CsvReader,
    error::{DecodeError, FormatError},
    framed::{self, FramedReader, SchemaId, WriterSchema},
    json::JsonReader,
    options::{Format, Options},
    parameter::ParameterTarget,
    schema::{SchemaSource, SchemaType},
    selection::{SchemaFields, Selection},
};
use std::{borrow::Cow, sync::Arc};
use tollgate_procedures::{Procedure, parameter::Parameter};
use tollgate_schema::{codec::ParamWriter, types::Type};

/// The limit imposed by the `i16` count of a parameter set.
const PARAMETERS_MAX: usize = i16::MAX as usize;

/// A procedure parameter and its zero-based position.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) position: usize,
    pub(crate) target: ParameterTarget,
}

impl Field {
    #[cold]
    pub(crate) fn error(&self, reason: String) -> DecodeError {
        DecodeError::Parameter { name: self.name.clone(), position: self.position, reason }
    }

    /// Returns the error for a record that lacks this parameter and has the field `unknown`.
    #[cold]
    pub(crate) fn renamed(&self, unknown: &str) -> DecodeError {
        self.error(format!(
            "is missing, but the record has the unknown field {unknown:.64}, which may be its new name; \
             supply the parameter, or set the topic property unknown_fields=ignore"
        ))
    }

    #[cold]
    pub(crate) fn duplicate(&self) -> DecodeError {
        DecodeError::Duplicate { name: self.name.clone(), position: self.position }
    }
}

/// A record field that a policy reads.
#[derive(Clone, Debug)]
pub struct Member {
    /// The field names, outermost first.
    pub path: Vec<String>,
    pub column_type: Type,
    /// The unit in which the policy expects a timestamp, in microseconds.
    pub unit_us: i64,
}

/// A decoder from one topic's messages to one procedure's parameters.
#[derive(Clone, Debug)]
pub struct Decoder {
    /// The first parameter, if it is read from the message key.
    key_field: Option<Field>,
    value_fields: Vec<Field>,
    /// The fields that [`Decoder::members`] returns.
    members: Vec<Member>,
    reader: Reader,
    ignores_unknown: bool,
}

#[derive(Clone, Debug)]
enum Reader {
    Csv(CsvReader),
    Json(JsonReader),
    Framed(FramedReader),
}

impl Reader {
    fn framed(schema_type: SchemaType, selection: Selection) -> Result<Reader, FormatError> {
        schema_type.check_available()?;
        Ok(Reader::Framed(FramedReader::new(schema_type, selection)))
    }
}

impl Decoder {
    /// Creates a decoder. Fails if there are more than 32,767 parameters, or this build lacks the format.
    pub fn new(parameters: &[Parameter], options: &Options) -> Result<Decoder, FormatError> {
        if parameters.len() > PARAMETERS_MAX {
            return Err(FormatError::TooMany {
                table: "parameters".to_owned(),
                count: parameters.len(),
                max: PARAMETERS_MAX,
            });
        }

        let field = |(position, parameter): (usize, &Parameter)| Field {
            name: parameter.name.clone(),
            position,
            target: ParameterTarget {
                parameter_type: parameter.column_type,
                nullable: parameter.nullable,
                omittable: parameter.omittable,
                sql_type: None,
            },
        };

        let mut value_fields: Vec<Field> = parameters.iter().enumerate().map(field).collect();
        let in_key = options.include_key && !value_fields.is_empty();
        let key_field = if in_key { Some(value_fields.remove(0)) } else { None };

        let ignores_unknown = options.ignores_unknown;
        let selection = || Selection::by_name(value_fields.iter().map(|field| field.name.as_str()));
        let reader = match options.input_format {
            Format::Csv => Reader::Csv(CsvReader::new(&options.csv)),
            Format::Json => Reader::Json(JsonReader { selection: Arc::new(selection()), ignores_unknown }),
            Format::Avro => Reader::framed(SchemaType::Avro, selection())?,
            Format::Protobuf => Reader::framed(SchemaType::Protobuf, selection())?,
        };

        Ok(Decoder { key_field, value_fields, members: Vec::new(), reader, ignores_unknown })
    }

    /// Like [`Decoder::new`], but applies PostgreSQL's input rules if the procedure is written in PL/pgSQL.
    pub fn for_procedure(procedure: &Procedure, options: &Options) -> Result<Decoder, FormatError> {
        let mut decoder = Decoder::new(&procedure.parameters, options)?;
        let inputs = procedure.signature.iter().flat_map(|signature| signature.inputs());
        for (field, input) in decoder.key_field.iter_mut().chain(&mut decoder.value_fields).zip(inputs) {
            field.target.sql_type = Some(input.sql_type);
        }

        Ok(decoder)
    }

    /// Creates a decoder for a policy's Avro or Protobuf records. Read them with [`Decoder::members`].
    pub fn for_members(members: Vec<Member>, schema_type: SchemaType) -> Result<Decoder, FormatError> {
        let selection = Selection::by_path(members.iter().map(|member| &member.path[..]));
        Decoder::selecting(members, selection, schema_type)
    }

    /// Like [`Decoder::for_members`], but finds each member like a parameter that its path names.
    pub fn for_named_members(members: Vec<Member>, schema_type: SchemaType) -> Result<Decoder, FormatError> {
        let names = Vec::from_iter(members.iter().map(|member| member.path.join("_")));
        Decoder::selecting(members, Selection::by_name(names.iter().map(String::as_str)), schema_type)
    }

    fn selecting(
        members: Vec<Member>,
        selection: Selection,
        schema_type: SchemaType,
    ) -> Result<Decoder, FormatError> {
        let reader = Reader::framed(schema_type, selection)?;
        Ok(Decoder { key_field: None, value_fields: Vec::new(), members, reader, ignores_unknown: false })
    }

    /// Parses a writer schema for [`Decoder::add_schema`]. If the schema is unusable, decoding fails for each
    /// message that uses it.
    pub fn prepare_schema(&self, source: &SchemaSource) -> WriterSchema {
        match &self.reader {
            Reader::Framed(reader) => reader.prepare(source),
            Reader::Csv(_) | Reader::Json(_) => WriterSchema::invalid("the format has no schemas".to_owned()),
        }
    }

    /// Adds a schema that this decoder has prepared, typically after [`DecodeError::UnknownSchema`].
    pub fn add_schema(&mut self, id: SchemaId, schema: WriterSchema) {
        if let Reader::Framed(reader) = &mut self.reader {
            reader.schemas.insert(id, schema);
        }
    }

    /// Removes all schemas if their text exceeds `bytes_max`. Clones of this decoder keep theirs.
    pub fn evict_schemas(&mut self, bytes_max: usize) {
        if let Reader::Framed(reader) = &mut self.reader
            && reader.cached_bytes() > bytes_max
        {
            reader.schemas.clear();
        }
    }

    /// Returns a record's value as the other methods expect it. `header` is called for the formats that have
    /// schemas, and returns the Kafka header with the value's schema ID.
    ///
    /// # Errors
    ///
    /// Fails if the schema ID is malformed.
    pub fn with_schema_id<'v>(
        &self,
        value: &'v [u8],
        header: impl FnOnce() -> Option<&'v [u8]>,
    ) -> Result<Cow<'v, [u8]>, DecodeError> {
        match self.reader {
            Reader::Framed(_) => framed::join(header(), value),
            Reader::Csv(_) | Reader::Json(_) => Ok(value.into()),
        }
    }

    /// Returns the JSON value of each member given to [`Decoder::for_members`], or `None` for a missing one.
    /// A policy can thus apply the same conversions as for a JSON event.
    pub fn members(&self, value: &[u8]) -> Result<Vec<Option<String>>, DecodeError> {
        let Reader::Framed(reader) = &self.reader else { return Ok(Vec::new()) };
        let items = reader.read(value)?;
        let json = |(member, slot): (&Member, &usize)| {
            let error = |reason| DecodeError::Member { member: member.path.join("."), reason };
            let item = items.get(*slot).map_err(|_| error("is specified more than once".to_owned()))?;
            item.map(|item| item.to_json(member.column_type, member.unit_us)).transpose().map_err(error)
        };

        self.members.iter().zip(&reader.selection.slots).map(json).collect()
    }

    /// Returns the prefix of an Avro or Protobuf record that identifies its type.
    pub fn record_type<'v>(&self, value: &'v [u8]) -> &'v [u8] {
        let Reader::Framed(reader) = &self.reader else { return &[] };
        reader.record_type(value)
    }

    /// Returns the fields that the writer schema declares for a [`Decoder::record_type`].
    pub fn declared_fields(&self, record_type: &[u8]) -> SchemaFields {
        let Reader::Framed(reader) = &self.reader else { return SchemaFields::default() };
        reader.declared_fields(record_type)
    }

    /// Appends the complete parameter set to `out`. The key is always plain text, and is ignored unless
    /// `include_key` is set.
    ///
    /// # Errors
    ///
    /// Fails if the message is malformed or does not match the parameters. `out` is then unchanged.
    pub fn decode(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        out: &mut Vec<u8>,
    ) -> Result<(), DecodeError> {
        let start = out.len();
        let mut writer = ParamWriter::new(out);
        match self.read(key, value, &mut writer) {
            Ok(()) => {
                writer.finish();
                Ok(())
            }
            Err(error) => {
                out.truncate(start);
                Err(error)
            }
        }
    }

    fn read(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        writer: &mut ParamWriter<'_>,
    ) -> Result<(), DecodeError> {
        if let Some(field) = &self.key_field {
            let key =
                key.ok_or_else(|| DecodeError::NoKey { name: field.name.clone(), position: field.position })?;
            field.target.text(key, writer).map_err(|reason| field.error(format!("in the key: {reason}")))?;
        }

        let value = match value {
            Some(value) => value,
            None if self.value_fields.is_empty() => return Ok(()),
            None => return Err(DecodeError::NoValue { expected: self.value_fields.len() }),
        };

        match &self.reader {
            Reader::Csv(reader) => reader.record(value, &self.value_fields, writer),
            Reader::Json(reader) => reader.value(value, &self.value_fields, self.key_field.as_ref(), writer),
            Reader::Framed(reader) => {
                let items = reader.read(value)?;
                let mut is_complete = true;
                for (slot, field) in self.value_fields.iter().enumerate() {
                    let result = match items.get(slot).map_err(|_| field.duplicate())? {
                        Some(item) => item.put(field.target, writer),
                        None => {
                            is_complete = false;
                            field
                                .target
                                .omitted(writer)
                                .map_err(|_| "the record has no such field".to_owned())
                        }
                    };
                    result.map_err(|reason| field.error(reason))?;
                }

                if is_complete || self.ignores_unknown {
                    return Ok(());
                }
                reader.check_type(value, |fields| self.check_undeclared(&fields))
            }
        }
    }

    /// Rejects a schema in which the field for a parameter has been renamed or removed. A table's default
    /// procedures allow a removal, because their producers may predate a column.
    fn check_undeclared(&self, fields: &SchemaFields) -> Result<(), DecodeError> {
        for field in fields.undeclared.iter().map(|index| &self.value_fields[*index]) {
            if let Some(unknown) = &fields.unused {
                return Err(field.renamed(unknown));
            }
            if !field.target.omittable {
                let reason = "the record's schema has no such field; add it, or set the topic property \
                              unknown_fields=ignore";
                return Err(field.error(reason.to_owned()));
            }
        }

        Ok(())
    }
}
