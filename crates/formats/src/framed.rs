//! Records in the Confluent wire format: a zero byte, a 4-byte schema ID and the data.
//!
//! A producer can move everything before the data to a Kafka header, where it writes the byte 1 and the
//! schema's 16-byte GUID instead. [`join`] puts that header back in front of the data.

use crate::{
    DecodeError, avro,
    item::Item,
    protobuf,
    schema::{Parsed, Schema, SchemaSource, SchemaType, contain_panic},
    selection::{SchemaFields, Selected, Selection},
};
use std::{
    borrow::Cow,
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
};
use uuid::Uuid;

/// The first byte of the header.
pub(crate) const MAGIC: u8 = 0;
/// The first byte of a header that has a GUID.
const GUID_MAGIC: u8 = 1;
/// The minimum size that a cached schema counts for, which covers its fixed overhead.
const SCHEMA_BYTES_MIN: usize = 8 << 10;

const NO_HEADER: &str = "missing Confluent header: expected a zero byte and a schema ID";

/// A record's reference to its schema in the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    Number(u32),
    Guid(Uuid),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Number(number) => number.fmt(f),
            SchemaId::Guid(guid) => guid.fmt(f),
        }
    }
}

/// Returns the schema ID and the data of a record, or `None` if it has no Confluent header.
pub fn split_header(record: &[u8]) -> Option<(SchemaId, &[u8])> {
    match record.split_first()? {
        (&MAGIC, rest) => {
            rest.split_first_chunk().map(|(id, data)| (SchemaId::Number(u32::from_be_bytes(*id)), data))
        }
        (&GUID_MAGIC, rest) => {
            rest.split_first_chunk().map(|(guid, data)| (SchemaId::Guid(Uuid::from_bytes(*guid)), data))
        }
        _ => None,
    }
}

/// Returns a record with its Confluent header in front, given the Kafka header that may hold it.
pub(crate) fn join<'v>(header: Option<&[u8]>, value: &'v [u8]) -> Result<Cow<'v, [u8]>, DecodeError> {
    let malformed = |reason: &str| Err(DecodeError::Malformed { reason: reason.to_owned() });
    match header {
        Some(header) if split_header(header).is_none() => malformed("the header has no valid schema ID"),
        Some(header) => Ok([header, value].concat().into()),
        // Otherwise, random bytes would make a reader wait for a registry that has no route for GUIDs.
        None if value.starts_with(&[GUID_MAGIC]) => malformed(NO_HEADER),
        None => Ok(value.into()),
    }
}

/// A producer's schema, prepared for one decoder.
#[derive(Clone)]
pub struct WriterSchema {
    reader: Result<Reader, String>,
    /// The size of the schema's text, including its references.
    bytes: usize,
    checked: Arc<Mutex<CheckedTypes>>,
}

/// The results of [`FramedReader::check_type`], by record type.
type CheckedTypes = BTreeMap<Vec<u8>, Result<(), DecodeError>>;

#[derive(Clone)]
enum Reader {
    Avro(Arc<avro::Reader>),
    Protobuf(Arc<protobuf::Reader>),
}

impl WriterSchema {
    /// Returns a schema for which every record fails with `reason`.
    pub fn invalid(reason: String) -> WriterSchema {
        WriterSchema { reader: Err(reason), bytes: 0, checked: Arc::default() }
    }
}

impl fmt::Debug for WriterSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriterSchema").finish_non_exhaustive()
    }
}

/// A decoder for the records of the writer schemas that have been added to it.
#[derive(Clone, Debug)]
pub(crate) struct FramedReader {
    schema_type: SchemaType,
    pub(crate) selection: Arc<Selection>,
    pub(crate) schemas: BTreeMap<SchemaId, WriterSchema>,
}

impl FramedReader {
    pub(crate) fn new(schema_type: SchemaType, selection: Selection) -> FramedReader {
        FramedReader { schema_type, selection: Arc::new(selection), schemas: BTreeMap::new() }
    }

    pub(crate) fn prepare(&self, source: &SchemaSource) -> WriterSchema {
        let selection = self.selection.clone();
        let schema = Schema::parse(source).map_err(|error| error.to_string());
        let reader = schema.and_then(|schema| match (schema.parsed, self.schema_type) {
            (Parsed::Avro(schema), SchemaType::Avro) => {
                Ok(Reader::Avro(Arc::new(avro::Reader::new(schema, selection))))
            }
            (Parsed::Protobuf(schema), SchemaType::Protobuf) => {
                Ok(Reader::Protobuf(Arc::new(protobuf::Reader::new(schema, selection))))
            }
            (_, expected) => Err(format!(
                "its type is {}, but the topic's format is {}",
                source.schema_type.name(),
                expected.name()
            )),
        });

        WriterSchema { reader, bytes: source.bytes(), checked: Arc::default() }
    }

    pub(crate) fn cached_bytes(&self) -> usize {
        self.schemas.values().map(|schema| schema.bytes.max(SCHEMA_BYTES_MIN)).sum()
    }

    fn reader_of<'m>(&self, message: &'m [u8]) -> Option<(&Reader, &'m [u8])> {
        let (id, data) = split_header(message)?;
        Some((self.schemas.get(&id)?.reader.as_ref().ok()?, data))
    }

    pub(crate) fn record_type<'m>(&self, message: &'m [u8]) -> &'m [u8] {
        let data = match self.reader_of(message) {
            Some((Reader::Avro(_), data)) => data,
            Some((Reader::Protobuf(reader), data)) => reader.skip_indexes(data),
            None => message,
        };
        &message[..message.len() - data.len()]
    }

    pub(crate) fn declared_fields(&self, record_type: &[u8]) -> SchemaFields {
        match self.reader_of(record_type) {
            Some((Reader::Avro(reader), _)) => reader.declared_fields(),
            Some((Reader::Protobuf(reader), indexes)) => reader.declared_fields(indexes),
            None => SchemaFields::default(),
        }
    }

    /// Applies `check` to the fields of a record's type, unless its result for that type is cached.
    pub(crate) fn check_type(
        &self,
        message: &[u8],
        check: impl FnOnce(SchemaFields) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        /// Protobuf has many encodings of each message index.
        const CACHED_TYPES_MAX: usize = 64;

        let Some(schema) = split_header(message).and_then(|(id, _)| self.schemas.get(&id)) else {
            return Ok(());
        };
        let record_type = self.record_type(message);
        let mut checked = schema.checked.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(result) = checked.get(record_type) {
            return result.clone();
        }

        let result = check(self.declared_fields(record_type));
        if checked.len() < CACHED_TYPES_MAX {
            checked.insert(record_type.to_vec(), result.clone());
        }
        result
    }

    pub(crate) fn read(&self, message: &[u8]) -> Result<Selected<Item>, DecodeError> {
        let malformed = |reason| DecodeError::Malformed { reason };
        let (id, data) = split_header(message).ok_or_else(|| malformed(NO_HEADER.to_owned()))?;
        let schema = self.schemas.get(&id).ok_or(DecodeError::UnknownSchema { id })?;

        let read = || match &schema.reader {
            Ok(Reader::Avro(reader)) => reader.read(data),
            Ok(Reader::Protobuf(reader)) => reader.read(data),
            Err(reason) => Err(format!("invalid writer schema {id}: {reason}")),
        };
        contain_panic(read).map_err(malformed)
    }
}

/// Prefixes `reason` with the path of a field. `names` starts with the innermost name.
pub(crate) fn field_error(names: &[String], reason: &str) -> String {
    const NAMES_MAX: usize = 8;

    if names.is_empty() {
        return reason.to_owned();
    }

    let path = names.iter().rev().take(NAMES_MAX).map(String::as_str).collect::<Vec<_>>().join(".");
    format!("field {path:.200}: {reason:.300}")
}
