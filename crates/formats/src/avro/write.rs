//! Encodes rows as Avro records and generates their schema.
//!
//! | Column type | Avro type |
//! |---|---|
//! | TINYINT, SMALLINT, INTEGER | `int` |
//! | BOOLEAN | `boolean` |
//! | BIGINT | `long` |
//! | FLOAT | `double` |
//! | DECIMAL | `bytes`, logical type `decimal`, precision 38, scale 12 |
//! | VARCHAR, UUID | `string` |
//! | VARBINARY | `bytes` |
//! | TIMESTAMP | `long`, logical type `timestamp-micros` or `timestamp-millis` |
//!
//! A nullable column becomes a union of `null` and its type, with a default of null.

use crate::{
    cells::{Cell, Cells, Column},
    error::FormatError,
    framed::MAGIC,
    options::{AvroOptions, AvroTimestamp},
};
use apache_avro::{
    Schema,
    schema::{Name, NamesRef},
    write_avro_datum_ref,
};
use serde::{Serialize, Serializer};
use tollgate_schema::types::Type;

const MICROS_PER_MILLI: i64 = 1000;

/// A record encoder for one schema.
#[derive(Clone, Debug)]
pub(crate) struct AvroWriter {
    schema: String,
    /// The type of each column. A record is the concatenation of its fields.
    field_types: Vec<Schema>,
    schema_id: u32,
    timestamp: AvroTimestamp,
}

impl AvroWriter {
    /// Creates a writer for a record type called `name`. Fails if `name` or a column name is not valid in
    /// Avro.
    pub(crate) fn new(
        name: &str,
        columns: &[Column],
        options: &AvroOptions,
    ) -> Result<AvroWriter, FormatError> {
        let mut names = std::iter::once(name).chain(columns.iter().map(|column| column.name.as_str()));
        if let Some(invalid) = names.find(|name| name.contains('.') || Name::new(*name).is_err()) {
            return Err(FormatError::Schema(format!("{invalid:?} is not a valid Avro name")));
        }

        let namespace =
            options.namespace.as_ref().map_or_else(String::new, |text| format!("\"namespace\":\"{text}\","));
        let fields: Vec<String> = columns.iter().map(|column| field(column, options.timestamp)).collect();
        let fields = fields.join(",");
        let schema = format!("{{\"type\":\"record\",\"name\":\"{name}\",{namespace}\"fields\":[{fields}]}}");

        let field_types = columns
            .iter()
            .map(|column| Schema::parse_str(&field_type(column, options.timestamp)))
            .collect::<Result<_, _>>()
            .map_err(|error| FormatError::Schema(error.to_string()))?;

        Ok(AvroWriter { schema, field_types, schema_id: 0, timestamp: options.timestamp })
    }

    pub(crate) fn schema(&self) -> &str {
        &self.schema
    }

    pub(crate) fn set_schema_id(&mut self, id: u32) {
        self.schema_id = id;
    }

    /// Appends one message. `columns` must be the list passed to `new`, and `cells` a row of the same table.
    pub(crate) fn record(&self, columns: &[Column], mut cells: Cells<'_>, out: &mut Vec<u8>) {
        out.push(MAGIC);
        out.extend_from_slice(&self.schema_id.to_be_bytes());

        let names = NamesRef::default();
        for (column, field_type) in columns.iter().zip(&self.field_types) {
            let cell = match (cells.read(column), self.timestamp) {
                (Cell::Timestamp(micros), AvroTimestamp::Milliseconds) => {
                    Cell::Integer(micros.div_euclid(MICROS_PER_MILLI))
                }
                (cell, _) => cell,
            };

            let datum = Datum { cell, column_type: column.column_type, in_union: column.nullable };
            let written = write_avro_datum_ref(field_type, &names, &datum, out);
            debug_assert!(written.is_ok(), "a cell has the type of its column: {written:?}");
        }
    }
}

/// A cell in the form that the library serializes.
struct Datum<'a> {
    cell: Cell<'a>,
    column_type: Type,
    in_union: bool,
}

impl Serialize for Datum<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (self.cell, self.column_type) {
            (Cell::Null, _) => serializer.serialize_none(),
            _ if self.in_union => serializer.serialize_some(&Datum { in_union: false, ..*self }),
            (Cell::Integer(number), Type::TinyInt | Type::SmallInt | Type::Integer) => {
                serializer.serialize_i32(number as i32)
            }
            (Cell::Integer(number) | Cell::Timestamp(number), _) => serializer.serialize_i64(number),
            (Cell::Boolean(truth), _) => serializer.serialize_bool(truth),
            (Cell::Float(number), _) => serializer.serialize_f64(number),
            (Cell::Decimal(number), _) => {
                // Omit the leading bytes that only repeat the sign bit.
                let sign_bits = number.0.leading_zeros().max(number.0.leading_ones());
                serializer.serialize_bytes(&number.0.to_be_bytes()[(sign_bits as usize - 1) / 8..])
            }
            (Cell::Text(bytes), _) => {
                serializer.serialize_str(str::from_utf8(bytes).map_err(serde::ser::Error::custom)?)
            }
            (Cell::Binary(bytes), _) => serializer.serialize_bytes(bytes),
        }
    }
}

fn field(column: &Column, timestamp: AvroTimestamp) -> String {
    let default = if column.nullable { ",\"default\":null" } else { "" };
    format!("{{\"name\":\"{}\",\"type\":{}{default}}}", column.name, field_type(column, timestamp))
}

fn field_type(column: &Column, timestamp: AvroTimestamp) -> String {
    let avro_type = type_of(column.column_type, timestamp);
    if column.nullable { format!("[\"null\",{avro_type}]") } else { avro_type.to_owned() }
}

fn type_of(column_type: Type, timestamp: AvroTimestamp) -> &'static str {
    match (column_type, timestamp) {
        (Type::TinyInt | Type::SmallInt | Type::Integer, _) => "\"int\"",
        (Type::BigInt, _) => "\"long\"",
        (Type::Float, _) => "\"double\"",
        (Type::Decimal, _) => r#"{"type":"bytes","logicalType":"decimal","precision":38,"scale":12}"#,
        (Type::Boolean, _) => "\"boolean\"",
        (Type::Varchar { .. } | Type::Uuid, _) => "\"string\"",
        (Type::Varbinary { .. }, _) => "\"bytes\"",
        (Type::Timestamp, AvroTimestamp::Microseconds) => {
            r#"{"type":"long","logicalType":"timestamp-micros"}"#
        }
        (Type::Timestamp, AvroTimestamp::Milliseconds) => {
            r#"{"type":"long","logicalType":"timestamp-millis"}"#
        }
    }
}
