//! Decodes a message's key and value into the encoded parameter set of a procedure call.

use crate::{
    avro::AvroReader,
    csv::CsvReader,
    error::{DecodeError, FormatError},
    json::JsonReader,
    options::{Format, Options},
    parameter::ParameterTarget,
};
use tollgate_procedures::parameter::Parameter;
use tollgate_schema::codec::ParamWriter;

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
}

/// A decoder from one topic's messages to one procedure's parameters.
#[derive(Clone, Debug)]
pub struct Decoder {
    /// The first parameter, if it is read from the message key.
    key_field: Option<Field>,
    value_fields: Vec<Field>,
    reader: Reader,
}

#[derive(Clone, Debug)]
enum Reader {
    Csv(CsvReader),
    Json(JsonReader),
    Avro(AvroReader),
}

impl Decoder {
    /// Creates a decoder. Fails if there are more than 32,767 parameters.
    pub fn new(parameters: &[Parameter], options: &Options) -> Result<Decoder, FormatError> {
        if parameters.len() > PARAMETERS_MAX {
            let (table, count) = ("parameters".to_owned(), parameters.len());
            return Err(FormatError::TooMany { table, count, max: PARAMETERS_MAX });
        }
        let field = |(position, parameter): (usize, &Parameter)| Field {
            name: parameter.name.clone(),
            position,
            target: ParameterTarget {
                parameter_type: parameter.column_type,
                nullable: parameter.nullable,
                omittable: parameter.omittable,
            },
        };
        let mut value_fields: Vec<Field> = parameters.iter().enumerate().map(field).collect();
        let in_key = options.include_key && !value_fields.is_empty();
        let key_field = in_key.then(|| value_fields.remove(0));
        let reader = match options.input_format {
            Format::Csv => Reader::Csv(CsvReader::new(&options.csv)),
            Format::Json => Reader::Json(JsonReader),
            Format::Avro => Reader::Avro(AvroReader::default()),
        };
        Ok(Decoder { key_field, value_fields, reader })
    }

    /// Adds an Avro writer schema, typically after [`DecodeError::UnknownSchema`]. If the schema is unusable,
    /// decoding fails for each message that uses it. Does nothing for other formats.
    pub fn add_schema(&mut self, id: u32, text: &str) {
        if let Reader::Avro(reader) = &mut self.reader {
            reader.add_schema(id, text, &self.value_fields);
        }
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
            let (name, position) = (&field.name, field.position);
            let key = key.ok_or_else(|| DecodeError::NoKey { name: name.clone(), position })?;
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
            Reader::Avro(reader) => reader.record(value, &self.value_fields, writer),
        }
    }
}
