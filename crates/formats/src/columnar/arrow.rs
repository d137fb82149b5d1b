//! Writes the Arrow IPC stream format: a schema message, one message per record batch, and an end marker.
//! Field indexes and type codes come from Arrow's `Message.fbs` and `Schema.fbs`.

use super::batch::{ColumnValues, DECIMAL_DIGITS, Field, FieldType};
use flatbuffers::{FlatBufferBuilder, TableFinishedWIPOffset, VOffsetT, Vector, WIPOffset};
use std::{
    borrow::Cow,
    io::{Result, Write},
};
use tollgate_schema::value::decimal::DECIMAL_SCALE;

type Table = WIPOffset<TableFinishedWIPOffset>;

const CONTINUATION: [u8; 4] = [0xff; 4];
/// The alignment of messages and buffers, in bytes.
const ALIGNMENT: usize = 8;
const METADATA_VERSION_5: i16 = 4;
const SCHEMA_MESSAGE: u8 = 1;
const RECORD_BATCH_MESSAGE: u8 = 3;

const INT_TYPE: u8 = 2;
const FLOATING_POINT_TYPE: u8 = 3;
const BINARY_TYPE: u8 = 4;
const UTF8_TYPE: u8 = 5;
const BOOL_TYPE: u8 = 6;
const DECIMAL_TYPE: u8 = 7;
const DATE_TYPE: u8 = 8;
const TIMESTAMP_TYPE: u8 = 10;
const DOUBLE_PRECISION: i16 = 2;
const DAY_UNIT: i16 = 0;
const MICROSECOND_UNIT: i16 = 2;

/// Returns the FlatBuffers vtable offset of the field with the given index.
const fn slot(number: VOffsetT) -> VOffsetT {
    4 + 2 * number
}

pub(super) fn write_schema(fields: &[Field], out: &mut dyn Write) -> Result<()> {
    let mut builder = FlatBufferBuilder::new();
    let fields: Vec<Table> = fields.iter().map(|field| field_table(&mut builder, field)).collect();
    let fields = builder.create_vector(&fields);
    let schema = builder.start_table();
    builder.push_slot_always(slot(1), fields);
    let schema = builder.end_table(schema);
    write_message(builder, SCHEMA_MESSAGE, schema, &[], out)
}

fn field_table(builder: &mut FlatBufferBuilder<'_>, field: &Field) -> Table {
    let name = builder.create_string(&field.name);
    let children = builder.create_vector::<Table>(&[]);
    let (type_number, type_table) = type_table(builder, field.field_type);
    let table = builder.start_table();
    builder.push_slot_always(slot(0), name);
    let is_nullable = true;
    builder.push_slot_always(slot(1), is_nullable);
    builder.push_slot_always(slot(2), type_number);
    builder.push_slot_always(slot(3), type_table);
    builder.push_slot_always(slot(5), children);
    builder.end_table(table)
}

fn type_table(builder: &mut FlatBufferBuilder<'_>, field_type: FieldType) -> (u8, Table) {
    let zone = builder.create_shared_string("UTC");
    let bits = 8 * field_type.width().unwrap_or(0) as i32;
    let table = builder.start_table();
    let number = match field_type {
        FieldType::TinyInt | FieldType::SmallInt | FieldType::Integer | FieldType::BigInt => {
            let is_signed = true;
            builder.push_slot_always(slot(0), bits);
            builder.push_slot_always(slot(1), is_signed);
            INT_TYPE
        }
        FieldType::Float => {
            builder.push_slot_always(slot(0), DOUBLE_PRECISION);
            FLOATING_POINT_TYPE
        }
        FieldType::Decimal => {
            builder.push_slot_always(slot(0), DECIMAL_DIGITS);
            builder.push_slot_always(slot(1), DECIMAL_SCALE as i32);
            builder.push_slot_always(slot(2), bits);
            DECIMAL_TYPE
        }
        FieldType::Timestamp => {
            builder.push_slot_always(slot(0), MICROSECOND_UNIT);
            builder.push_slot_always(slot(1), zone);
            TIMESTAMP_TYPE
        }
        FieldType::Date => {
            builder.push_slot_always(slot(0), DAY_UNIT);
            DATE_TYPE
        }
        FieldType::Boolean => BOOL_TYPE,
        FieldType::Text => UTF8_TYPE,
        FieldType::Binary => BINARY_TYPE,
    };
    (number, builder.end_table(table))
}

pub(super) fn write_batch(columns: &[ColumnValues], rows: usize, out: &mut dyn Write) -> Result<()> {
    let (mut nodes, mut buffers) = (Vec::new(), Vec::<Cow<'_, [u8]>>::new());
    for column in columns {
        let nulls = column.is_present.iter().filter(|is_present| !**is_present).count();
        nodes.push((rows, nulls));
        buffers.push(if nulls == 0 { Vec::new() } else { bitmap(&column.is_present, |is| *is) }.into());
        if column.field.field_type.width().is_none() {
            buffers.push(column.offsets.iter().flat_map(|offset| offset.to_le_bytes()).collect());
        }
        buffers.push(match column.field.field_type {
            FieldType::Boolean => bitmap(&column.bytes, |byte| *byte != 0).into(),
            _ => column.bytes.as_slice().into(),
        });
    }
    let (mut extents, mut offset) = (Vec::new(), 0);
    for buffer in &buffers {
        extents.push((offset, buffer.len()));
        offset += buffer.len().next_multiple_of(ALIGNMENT);
    }
    let mut builder = FlatBufferBuilder::new();
    let (nodes, extents) = (pairs(&mut builder, &nodes), pairs(&mut builder, &extents));
    let batch = builder.start_table();
    builder.push_slot_always(slot(0), rows as i64);
    builder.push_slot_always(slot(1), nodes);
    builder.push_slot_always(slot(2), extents);
    let batch = builder.end_table(batch);
    write_message(builder, RECORD_BATCH_MESSAGE, batch, &buffers, out)
}

pub(super) fn write_end(out: &mut dyn Write) -> Result<()> {
    out.write_all(&CONTINUATION)?;
    out.write_all(&[0; 4])
}

fn bitmap<T>(items: &[T], is_set: impl Fn(&T) -> bool) -> Vec<u8> {
    let byte = |eight: &[T]| eight.iter().rev().fold(0, |byte, item| byte << 1 | u8::from(is_set(item)));
    items.chunks(8).map(byte).collect()
}

/// Builds a vector of two-`i64` structs, such as `FieldNode` or `Buffer`. FlatBuffers are built back to
/// front.
fn pairs<'a>(builder: &mut FlatBufferBuilder<'a>, pairs: &[(usize, usize)]) -> WIPOffset<Vector<'a, i64>> {
    builder.start_vector::<i64>(2 * pairs.len());
    for &(first, second) in pairs.iter().rev() {
        builder.push(second as i64);
        builder.push(first as i64);
    }
    builder.end_vector(pairs.len())
}

fn write_message(
    mut builder: FlatBufferBuilder<'_>,
    kind: u8,
    header: Table,
    body: &[Cow<'_, [u8]>],
    out: &mut dyn Write,
) -> Result<()> {
    let body_bytes: usize = body.iter().map(|buffer| buffer.len().next_multiple_of(ALIGNMENT)).sum();
    let message = builder.start_table();
    builder.push_slot_always(slot(0), METADATA_VERSION_5);
    builder.push_slot_always(slot(1), kind);
    builder.push_slot_always(slot(2), header);
    builder.push_slot_always(slot(3), body_bytes as i64);
    let message = builder.end_table(message);
    builder.finish_minimal(message);
    let metadata = builder.finished_data();
    out.write_all(&CONTINUATION)?;
    out.write_all(&(metadata.len().next_multiple_of(ALIGNMENT) as i32).to_le_bytes())?;
    for part in std::iter::once(metadata).chain(body.iter().map(|buffer| &**buffer)) {
        out.write_all(part)?;
        out.write_all(&[0; ALIGNMENT][..part.len().next_multiple_of(ALIGNMENT) - part.len()])?;
    }
    Ok(())
}
