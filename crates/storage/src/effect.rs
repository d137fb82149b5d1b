//! Encoding and decoding of effects, the logical changes of a transaction that every replica applies.
//!
//! The format is specified under "Effects" in `docs/internals/storage-format.md`. It depends on the catalog's
//! table IDs and row layouts, but not on the physical location of rows.

use crate::{
    key,
    shape::{Shape, ShapeKind},
};
use thiserror::Error;
use tollgate_schema::{
    catalog::TableId,
    row::{ImageError, RowRef},
};

const PUT: u8 = 1;
const PUT_FIXED: u8 = 2;
const DELETE: u8 = 3;
const DELETE_EQUAL: u8 = 4;
const APPEND: u8 = 5;
const TRIM: u8 = 6;
/// A catalog change. It has no table ID, and is followed by the transaction timestamp and the length-prefixed
/// canonical DDL.
const CATALOG: u8 = 7;
const EXPIRE: u8 = 8;
const REPLACE: u8 = 9;
const OVERWRITE: u8 = 10;

/// Escape value for the one-byte table ID, followed by a two-byte ID.
const WIDE_TABLE: u8 = 0xFF;

/// A single change to a table, stream or view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect<'a> {
    /// Inserts a row.
    Put { table: TableId, row: RowRef<'a> },
    /// Replaces the row that has the same primary key.
    Replace { table: TableId, row: RowRef<'a> },
    /// Replaces the fixed part of an existing row. The primary key must lie entirely in the fixed part.
    PutFixed { table: TableId, fixed: &'a [u8] },
    /// Deletes a row of a keyed table, or a group of a view over a stream, by its encoded key.
    Delete { table: TableId, key: &'a [u8] },
    /// Deletes one equal row from a history table or heap.
    DeleteEqual { table: TableId, row: RowRef<'a> },
    /// Deletes the rows whose TTL column is below `cutoff` and not NULL.
    Expire { table: TableId, cutoff: i64 },
    /// Appends a row to a stream.
    Append { table: TableId, timestamp_us: i64, row: RowRef<'a> },
    /// Replaces the row of a stream at `offset`.
    Overwrite { table: TableId, offset: u64, row: RowRef<'a> },
    /// Discards the rows of a stream before `first_offset`.
    Trim { table: TableId, first_offset: u64 },
}

/// An effect that is malformed or inconsistent with the stored rows.
///
/// The preceding effects have been applied, so the store must be discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum EffectError {
    #[error("effect at byte {offset}: {reason}")]
    Malformed { offset: usize, reason: Malformed },
    #[error("effect at byte {offset}: row not found in table {table}")]
    NoSuchRow { offset: usize, table: TableId },
    #[error("effect at byte {offset}: table {table} rejected the row: {error}")]
    Rejected { offset: usize, table: TableId, error: crate::WriteError },
    #[error("effect at byte {offset}: cannot migrate to the new catalog: {error}")]
    CatalogChange { offset: usize, error: crate::CatalogChangeError },
    #[error("effect at byte {offset}: cannot trim stream {table} to offset {first_offset}")]
    Trim { offset: usize, table: TableId, first_offset: u64 },
}

/// Appends a catalog change to a block.
pub(crate) fn push_catalog(timestamp_us: i64, ddl: &str, out: &mut Vec<u8>) {
    out.push(CATALOG);
    out.extend_from_slice(&timestamp_us.to_le_bytes());
    out.extend_from_slice(&(ddl.len() as u32).to_le_bytes());
    out.extend_from_slice(ddl.as_bytes());
}

/// Decodes a catalog change at the start of `bytes`, if there is one. Returns its timestamp, its DDL and the
/// remaining bytes.
#[allow(clippy::type_complexity, reason = "the tuple has only three simple fields")]
pub(crate) fn split_catalog(bytes: &[u8]) -> Result<Option<(i64, &str, &[u8])>, Malformed> {
    let Some((&CATALOG, rest)) = bytes.split_first() else { return Ok(None) };
    let (timestamp_us, rest) = rest.split_first_chunk().ok_or(Malformed::Catalog)?;
    let (length, rest) = rest.split_first_chunk().ok_or(Malformed::Catalog)?;
    let (ddl, rest) =
        rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or(Malformed::Catalog)?;
    let ddl = std::str::from_utf8(ddl).map_err(|_| Malformed::Catalog)?;
    Ok(Some((i64::from_le_bytes(*timestamp_us), ddl, rest)))
}

/// The reason an effect cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Malformed {
    #[error("truncated table ID")]
    TruncatedTableId,
    #[error("unknown table ID {0}")]
    NoSuchTable(TableId),
    #[error("operation {operation} is not valid for table {table}")]
    Operation { operation: u8, table: TableId },
    #[error("{0}")]
    Image(#[from] ImageError),
    #[error("string column {ordinal} is not valid UTF-8")]
    Text { ordinal: usize },
    #[error("truncated fixed-width row data")]
    Fixed,
    #[error("truncated or malformed key")]
    Key,
    #[error("truncated timestamp or offset")]
    Number,
    #[error("truncated or invalid catalog")]
    Catalog,
}

/// Appends an effect's operation code and table ID.
#[inline(always)]
pub(crate) fn push_header(effect: &Effect<'_>, out: &mut Vec<u8>) {
    let (operation, table) = match *effect {
        Effect::Put { table, .. } => (PUT, table),
        Effect::Replace { table, .. } => (REPLACE, table),
        Effect::PutFixed { table, .. } => (PUT_FIXED, table),
        Effect::Delete { table, .. } => (DELETE, table),
        Effect::DeleteEqual { table, .. } => (DELETE_EQUAL, table),
        Effect::Append { table, .. } => (APPEND, table),
        Effect::Overwrite { table, .. } => (OVERWRITE, table),
        Effect::Trim { table, .. } => (TRIM, table),
        Effect::Expire { table, .. } => (EXPIRE, table),
    };

    if table < TableId::from(WIDE_TABLE) {
        out.extend_from_slice(&[operation, table as u8]);
    } else {
        out.extend_from_slice(&[operation, WIDE_TABLE]);
        out.extend_from_slice(&table.to_le_bytes());
    }
}

impl Effect<'_> {
    /// Appends the encoded effect to `out`.
    #[inline(always)]
    pub(crate) fn push(&self, out: &mut Vec<u8>) {
        crate::cpu_cache::prefetch_past_end(out);
        push_header(self, out);
        match *self {
            Effect::Put { row, .. } | Effect::Replace { row, .. } | Effect::DeleteEqual { row, .. } => {
                push_row(row, out)
            }
            Effect::PutFixed { fixed, .. } => out.extend_from_slice(fixed),
            Effect::Delete { key, .. } => out.extend_from_slice(key),
            Effect::Append { timestamp_us, row, .. } => {
                out.extend_from_slice(&timestamp_us.to_le_bytes());
                push_row(row, out);
            }
            Effect::Overwrite { offset, row, .. } => {
                out.extend_from_slice(&offset.to_le_bytes());
                push_row(row, out);
            }
            Effect::Expire { cutoff, .. } => out.extend_from_slice(&cutoff.to_le_bytes()),
            Effect::Trim { first_offset, .. } => out.extend_from_slice(&first_offset.to_le_bytes()),
        }
    }
}

#[inline(always)]
fn push_row(row: RowRef<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(row.fixed);
    if !row.tail.is_empty() {
        out.extend_from_slice(row.tail);
    }
}

/// Decodes the first effect in `bytes`, which must not be empty. Also returns the remaining bytes.
#[inline]
pub(crate) fn split<'a>(shapes: &[Shape], bytes: &'a [u8]) -> Result<(Effect<'a>, &'a [u8]), Malformed> {
    use ShapeKind::{Heap, History, Keyed, Stream, View};

    let operation = bytes[0];
    let (table, rest) = split_table(&bytes[1..])?;
    let shape = shapes.get(usize::from(table)).ok_or(Malformed::NoSuchTable(table))?;

    match (operation, shape.kind) {
        (PUT, Keyed | History | Heap) => {
            let (row, rest) = split_row(shape, rest)?;
            Ok((Effect::Put { table, row }, rest))
        }
        (REPLACE, Keyed) => {
            let (row, rest) = split_row(shape, rest)?;
            Ok((Effect::Replace { table, row }, rest))
        }
        (PUT_FIXED, Keyed) if shape.key_is_fixed => {
            let (fixed, rest) = rest.split_at_checked(shape.layout.fixed_width).ok_or(Malformed::Fixed)?;
            Ok((Effect::PutFixed { table, fixed }, rest))
        }
        (DELETE, Keyed | View) => {
            let (key, rest) = rest.split_at(key::encoded_len(&shape.key, rest).ok_or(Malformed::Key)?);
            Ok((Effect::Delete { table, key }, rest))
        }
        (DELETE_EQUAL, History | Heap) => {
            let (row, rest) = split_row(shape, rest)?;
            Ok((Effect::DeleteEqual { table, row }, rest))
        }
        (APPEND, Stream) => {
            let (timestamp_us, rest) = rest.split_first_chunk().ok_or(Malformed::Number)?;
            let (row, rest) = split_row(shape, rest)?;
            Ok((Effect::Append { table, timestamp_us: i64::from_le_bytes(*timestamp_us), row }, rest))
        }
        (OVERWRITE, Stream) => {
            let (offset, rest) = rest.split_first_chunk().ok_or(Malformed::Number)?;
            let (row, rest) = split_row(shape, rest)?;
            Ok((Effect::Overwrite { table, offset: u64::from_le_bytes(*offset), row }, rest))
        }
        (EXPIRE, Keyed | History | Heap) if shape.has_ttl => {
            let (cutoff, rest) = rest.split_first_chunk().ok_or(Malformed::Number)?;
            Ok((Effect::Expire { table, cutoff: i64::from_le_bytes(*cutoff) }, rest))
        }
        (TRIM, Stream) => {
            let (first_offset, rest) = rest.split_first_chunk().ok_or(Malformed::Number)?;
            Ok((Effect::Trim { table, first_offset: u64::from_le_bytes(*first_offset) }, rest))
        }
        _ => Err(Malformed::Operation { operation, table }),
    }
}

fn split_table(bytes: &[u8]) -> Result<(TableId, &[u8]), Malformed> {
    match bytes {
        [WIDE_TABLE, low, high, rest @ ..] => Ok((TableId::from_le_bytes([*low, *high]), rest)),
        [WIDE_TABLE, ..] | [] => Err(Malformed::TruncatedTableId),
        [table, rest @ ..] => Ok((TableId::from(*table), rest)),
    }
}

/// Decodes the first row image in `bytes` and validates its strings as UTF-8.
#[inline]
pub(crate) fn split_row<'a>(shape: &Shape, bytes: &'a [u8]) -> Result<(RowRef<'a>, &'a [u8]), Malformed> {
    let (row, rest) = shape.layout.split(bytes)?;
    for (ordinal, _) in shape.tail_is_text.iter().enumerate().filter(|(_, is_text)| **is_text) {
        if row.tail_value(ordinal).is_some_and(|text| !text.is_ascii() && std::str::from_utf8(text).is_err())
        {
            return Err(Malformed::Text { ordinal });
        }
    }

    Ok((row, rest))
}
