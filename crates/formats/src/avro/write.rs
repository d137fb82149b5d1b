//! Encodes rows as Avro records and generates their schema.
//!
//! | Column type | Avro type |
//! |---|---|
//! | TINYINT, SMALLINT, INTEGER | `int` |
//! | BIGINT | `long` |
//! | FLOAT | `double` |
//! | DECIMAL | `bytes`, logical type `decimal`, precision 38, scale 12 |
//! | VARCHAR | `string` |
//! | VARBINARY | `bytes` |
//! | TIMESTAMP | `long`, logical type `timestamp-micros` or `timestamp-millis` |
//!
//! A nullable column becomes a union of `null` and its type, with a default of null.

use super::{
    bytes::{put_bytes, put_decimal, put_long},
    schema::is_valid_name,
};
use crate::{
    cells::{Cell, Cells, Column},
    error::FormatError,
    options::{AvroOptions, AvroTimestamp},
};
use tollgate_schema::types::Type;

/// The first byte of the Confluent wire format, which is followed by the schema ID.
pub(super) const MAGIC: u8 = 0;

pub(super) const MICROS_PER_MILLI: i64 = 1000;

/// A record encoder for one schema.
#[derive(Clone, Debug)]
pub(crate) struct AvroWriter {
    schema: String,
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
        let names = std::iter::once(name).chain(columns.iter().map(|column| column.name.as_str()));
        if let Some(invalid) = names.into_iter().find(|name| !is_valid_name(name)) {
            return Err(FormatError::Schema(format!("{invalid:?} is not a valid Avro name")));
        }
        let namespace =
            options.namespace.as_ref().map_or_else(String::new, |text| format!("\"namespace\":\"{text}\","));
        let fields: Vec<String> = columns.iter().map(|column| field(column, options.timestamp)).collect();
        let fields = fields.join(",");
        let schema = format!("{{\"type\":\"record\",\"name\":\"{name}\",{namespace}\"fields\":[{fields}]}}");
        Ok(AvroWriter { schema, schema_id: 0, timestamp: options.timestamp })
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
        for column in columns {
            let cell = cells.read(column);
            // A nullable value starts with its union index, which is 0 for null.
            match (column.nullable, cell) {
                (true, Cell::Null) => {
                    put_long(0, out);
                    continue;
                }
                (true, _) => put_long(1, out),
                (false, _) => {}
            }
            self.put(cell, out);
        }
    }

    fn put(&self, cell: Cell<'_>, out: &mut Vec<u8>) {
        match cell {
            // This cannot occur, because the caller handles NULL in nullable columns.
            Cell::Null => {}
            Cell::Integer(number) => put_long(number, out),
            Cell::Float(number) => out.extend_from_slice(&number.to_le_bytes()),
            Cell::Decimal(number) => put_decimal(number, out),
            Cell::Text(bytes) | Cell::Binary(bytes) => put_bytes(bytes, out),
            Cell::Timestamp(micros) => match self.timestamp {
                AvroTimestamp::Microseconds => put_long(micros, out),
                AvroTimestamp::Milliseconds => put_long(micros.div_euclid(MICROS_PER_MILLI), out),
            },
        }
    }
}

fn field(column: &Column, timestamp: AvroTimestamp) -> String {
    let name = &column.name;
    let avro_type = type_of(column.column_type, timestamp);
    if column.nullable {
        return format!("{{\"name\":\"{name}\",\"type\":[\"null\",{avro_type}],\"default\":null}}");
    }
    format!("{{\"name\":\"{name}\",\"type\":{avro_type}}}")
}

fn type_of(column_type: Type, timestamp: AvroTimestamp) -> &'static str {
    match (column_type, timestamp) {
        (Type::TinyInt | Type::SmallInt | Type::Integer, _) => "\"int\"",
        (Type::BigInt, _) => "\"long\"",
        (Type::Float, _) => "\"double\"",
        (Type::Decimal, _) => r#"{"type":"bytes","logicalType":"decimal","precision":38,"scale":12}"#,
        (Type::Varchar { .. }, _) => "\"string\"",
        (Type::Varbinary { .. }, _) => "\"bytes\"",
        (Type::Timestamp, AvroTimestamp::Microseconds) => {
            r#"{"type":"long","logicalType":"timestamp-micros"}"#
        }
        (Type::Timestamp, AvroTimestamp::Milliseconds) => {
            r#"{"type":"long","logicalType":"timestamp-millis"}"#
        }
    }
}
