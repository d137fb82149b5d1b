//! Encodes rows as message keys and values. Columns are encoded directly from the stored row, without
//! intermediate `Value`s, to sustain over a million rows per second.

use crate::{
    avro::AvroWriter,
    cells::{Cell, Cells, Column},
    csv::{CsvWriter, put_bare},
    error::FormatError,
    json::JsonWriter,
    options::{Format, Options},
};
use tollgate_schema::{catalog::TableDef, row::RowRef};

/// The message encoder of one stream.
#[derive(Clone, Debug)]
pub struct Encoder {
    value_columns: Vec<Column>,
    key_columns: Vec<Column>,
    value_writer: Writer,
    key_writer: KeyWriter,
}

#[derive(Clone, Debug)]
enum Writer {
    Csv(CsvWriter),
    Json(JsonWriter),
    Avro(AvroWriter),
}

#[derive(Clone, Debug)]
enum KeyWriter {
    /// A single column, written as plain text.
    Bare,
    Composite(Writer),
}

impl Encoder {
    /// Creates an encoder. `key_columns` holds the indexes of the stream's key columns, which the
    /// `consumer.keys` property overrides.
    ///
    /// # Errors
    ///
    /// Fails if a property names an unknown column, or the format is Avro and a name is not valid in it.
    pub fn new(table: &TableDef, key_columns: &[usize], options: &Options) -> Result<Encoder, FormatError> {
        let visible = table.visible().len();
        let value_positions = match &options.value_columns {
            None => (0..visible).collect(),
            Some(names) => positions(table, "consumer.values", names)?,
        };
        let value_columns = columns(table, &value_positions);

        let key_columns = match &options.key_columns {
            None => columns(table, key_columns),
            Some(names) => columns(table, &positions(table, "consumer.keys", names)?),
        };
        let key_writer = match key_columns.len() {
            0 | 1 => KeyWriter::Bare,
            _ => KeyWriter::Composite(Writer::new(
                options.key_format,
                &format!("{}_KEY", table.name),
                &key_columns,
                options,
            )?),
        };

        let value_writer = Writer::new(options.value_format, &table.name, &value_columns, options)?;
        Ok(Encoder { value_columns, key_columns, value_writer, key_writer })
    }

    /// Returns the value schema to register, if values are Avro.
    pub fn value_schema(&self) -> Option<&str> {
        self.value_writer.schema()
    }

    /// Returns the key schema to register, if keys are Avro. Single-column keys are always plain text.
    pub fn key_schema(&self) -> Option<&str> {
        match &self.key_writer {
            KeyWriter::Composite(writer) => writer.schema(),
            KeyWriter::Bare => None,
        }
    }

    /// Returns whether messages contain schema IDs.
    pub fn has_schemas(&self) -> bool {
        self.value_schema().is_some() || self.key_schema().is_some()
    }

    /// Sets the registry ID of the value schema, which is initially 0.
    pub fn set_value_schema_id(&mut self, id: u32) {
        self.value_writer.set_schema_id(id);
    }

    /// Sets the registry ID of the key schema, which is initially 0.
    pub fn set_key_schema_id(&mut self, id: u32) {
        if let KeyWriter::Composite(writer) = &mut self.key_writer {
            writer.set_schema_id(id);
        }
    }

    /// Appends the message value. `row` must belong to the encoder's table.
    pub fn value(&self, row: RowRef<'_>, out: &mut Vec<u8>) {
        self.value_writer.write(&self.value_columns, row, out);
    }

    /// Appends the message key. Returns false and appends nothing if the stream has no key columns, or its
    /// only key column is NULL.
    pub fn key(&self, row: RowRef<'_>, out: &mut Vec<u8>) -> bool {
        match (&self.key_writer, &self.key_columns[..]) {
            (_, []) => false,
            (KeyWriter::Composite(writer), columns) => {
                writer.write(columns, row, out);
                true
            }
            (KeyWriter::Bare, [column, ..]) => {
                let cell = Cells::new(row).read(column);
                put_bare(cell, out);
                cell != Cell::Null
            }
        }
    }
}

/// Resolves the names of visible columns to their indexes.
fn positions(table: &TableDef, property: &'static str, names: &[String]) -> Result<Vec<usize>, FormatError> {
    let visible = table.visible();
    let position = |name: &String| {
        visible.iter().position(|column| column.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
            FormatError::NoColumn { name: property, table: table.name.clone(), column: name.clone() }
        })
    };
    names.iter().map(position).collect()
}

fn columns(table: &TableDef, positions: &[usize]) -> Vec<Column> {
    positions.iter().map(|&position| Column::new(table, position)).collect()
}

impl Writer {
    fn new(format: Format, name: &str, columns: &[Column], options: &Options) -> Result<Writer, FormatError> {
        Ok(match format {
            Format::Csv => Writer::Csv(CsvWriter::new(&options.csv)),
            Format::Json => Writer::Json(JsonWriter::new(columns)),
            Format::Avro => Writer::Avro(AvroWriter::new(name, columns, &options.avro)?),
            Format::Protobuf => return Err(FormatError::ProtobufOutput),
        })
    }

    fn schema(&self) -> Option<&str> {
        match self {
            Writer::Avro(writer) => Some(writer.schema()),
            Writer::Csv(_) | Writer::Json(_) => None,
        }
    }

    fn set_schema_id(&mut self, id: u32) {
        if let Writer::Avro(writer) = self {
            writer.set_schema_id(id);
        }
    }

    fn write(&self, columns: &[Column], row: RowRef<'_>, out: &mut Vec<u8>) {
        let cells = Cells::new(row);
        match self {
            Writer::Csv(writer) => writer.record(columns, cells, out),
            Writer::Json(writer) => writer.object(columns, cells, out),
            Writer::Avro(writer) => writer.record(columns, cells, out),
        }
    }
}
