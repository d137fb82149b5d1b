//! The binary row layout shared by tables, effects, snapshots and streams.
//!
//! A row image is a *fixed part* followed by a *tail*:
//!
//! - The fixed part holds the fixed-width columns in declaration order, little-endian and without padding.
//!   NULL is stored as VoltDB's sentinel for the type.
//! - The tail holds the VARCHAR and VARBINARY columns in declaration order. Each is a little-endian `u32`
//!   length (`u32::MAX` for NULL) followed by the bytes. A table without such columns has no tail.
//!
//! In both parts, columns added by `ALTER TABLE` come last, so that offsets in compiled code remain valid.

use thiserror::Error;

use crate::{
    catalog::ColumnDef,
    types::{Type, VALUE_BYTES_MAX},
};

/// The size of the reference from a stored row to its tail.
pub const TAIL_REF_BYTES: usize = 8;

/// The maximum stored width of a row in a history table. Two such rows fill a chunk.
pub const HISTORY_ROW_BYTES_MAX: usize = 4080;

/// The maximum total size of the values in a row. VoltDB clients rely on this limit.
pub const ROW_BYTES_MAX: usize = 2 << 20;

/// The length prefix that represents NULL in a tail.
pub const TAIL_NULL: u32 = u32::MAX;

/// The location of a column within a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slot {
    /// Byte offset in the fixed part.
    Fixed { offset: u32 },
    /// Zero-based index among the tail's values.
    Tail { ordinal: u32 },
}

/// The locations of all columns in a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    pub slots: Vec<Slot>,
    /// The column indexes in storage order.
    pub order: Vec<u16>,
    pub fixed_width: usize,
    pub tail_columns: usize,
}

impl Layout {
    /// Creates a layout that stores columns of these types in the given order.
    pub fn new(types: impl IntoIterator<Item = Type>) -> Layout {
        let empty = Layout { slots: Vec::new(), order: Vec::new(), fixed_width: 0, tail_columns: 0 };
        empty.followed_by(types)
    }

    /// Creates the layout for a table or stream, storing added columns last.
    pub fn from_columns(columns: &[ColumnDef]) -> Layout {
        let mut order: Vec<u16> = (0..columns.len() as u16).collect();
        order.sort_by_key(|&column| columns[usize::from(column)].added);
        let physical = Layout::new(order.iter().map(|&column| columns[usize::from(column)].column_type));

        let mut slots = physical.slots.clone();
        for (&column, slot) in order.iter().zip(&physical.slots) {
            slots[usize::from(column)] = *slot;
        }

        Layout { slots, order, ..physical }
    }

    /// Returns the layout extended with additional columns.
    pub fn followed_by(mut self, types: impl IntoIterator<Item = Type>) -> Layout {
        for column_type in types {
            self.order.push(self.slots.len() as u16);
            self.slots.push(match column_type.fixed_width() {
                Some(width) => {
                    let offset = self.fixed_width as u32;
                    self.fixed_width += width;
                    Slot::Fixed { offset }
                }
                None => {
                    self.tail_columns += 1;
                    Slot::Tail { ordinal: self.tail_columns as u32 - 1 }
                }
            });
        }

        self
    }

    /// Returns whether the values of `row` exceed [`ROW_BYTES_MAX`]. Length prefixes do not count.
    #[inline]
    pub fn is_too_long(&self, row: RowRef<'_>) -> bool {
        row.fixed.len() + row.tail.len() > ROW_BYTES_MAX + size_of::<u32>() * self.tail_columns
    }

    /// Returns the width of a stored row in bytes: the fixed part plus any tail reference.
    pub fn stored_width(&self) -> usize {
        self.fixed_width + if self.tail_columns > 0 { TAIL_REF_BYTES } else { 0 }
    }
}

/// A borrowed row image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowRef<'a> {
    /// Exactly `Layout::fixed_width` bytes.
    pub fixed: &'a [u8],
    /// One length-prefixed value per variable-length column.
    pub tail: &'a [u8],
}

/// An owned row image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowBuf {
    pub fixed: Vec<u8>,
    pub tail: Vec<u8>,
}

/// An error in decoding a row image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ImageError {
    #[error("truncated row: expected {needed} bytes of fixed-width columns, found {left}")]
    FixedPart { needed: usize, left: usize },
    #[error("truncated row: incomplete length prefix for tail value {ordinal}")]
    TailLength { ordinal: usize },
    #[error(
        "invalid length {length} for tail value {ordinal}: {left} bytes remain, and the limit is \
         {VALUE_BYTES_MAX}"
    )]
    TailValue { ordinal: usize, length: u32, left: usize },
}

impl Layout {
    /// Splits `bytes` into the first row image and the remaining bytes.
    ///
    /// # Errors
    ///
    /// Fails if the image is truncated or contains an oversized value.
    pub fn split<'a>(&self, bytes: &'a [u8]) -> Result<(RowRef<'a>, &'a [u8]), ImageError> {
        let (fixed, rest) = bytes
            .split_at_checked(self.fixed_width)
            .ok_or(ImageError::FixedPart { needed: self.fixed_width, left: bytes.len() })?;
        if self.tail_columns == 0 {
            return Ok((RowRef { fixed, tail: &[] }, rest));
        }

        let length = self.tail_length(rest)?;
        let (tail, rest) = rest.split_at(length);
        Ok((RowRef { fixed, tail }, rest))
    }

    /// Validates the tail at the start of `bytes` and returns its length.
    #[inline]
    pub fn tail_length(&self, bytes: &[u8]) -> Result<usize, ImageError> {
        let mut offset = 0;
        for ordinal in 0..self.tail_columns {
            let length = bytes.get(offset..offset + 4).ok_or(ImageError::TailLength { ordinal })?;
            let length = u32::from_le_bytes(length.try_into().expect("four bytes"));
            offset += 4;
            if length == TAIL_NULL {
                continue;
            }

            let left = bytes.len() - offset;
            if length > VALUE_BYTES_MAX || length as usize > left {
                return Err(ImageError::TailValue { ordinal, length, left });
            }

            offset += length as usize;
        }

        Ok(offset)
    }
}

impl<'a> RowRef<'a> {
    /// Reads and sign-extends an integer or timestamp of `width` bytes at `offset` in the fixed part. NULL is
    /// returned as the type's minimum value.
    #[inline(always)]
    pub fn integer(&self, offset: usize, width: usize) -> i64 {
        let bytes = &self.fixed[offset..offset + width];
        match width {
            1 => i64::from(bytes[0] as i8),
            2 => i64::from(i16::from_le_bytes(bytes.try_into().expect("two bytes"))),
            4 => i64::from(i32::from_le_bytes(bytes.try_into().expect("four bytes"))),
            8 => i64::from_le_bytes(bytes.try_into().expect("eight bytes")),
            _ => unreachable!("no integer type is {width} bytes wide"),
        }
    }

    /// Returns the tail value at index `ordinal`, or `None` for NULL. The tail must be well-formed, as
    /// checked by [`Layout::split`].
    #[inline]
    pub fn tail_value(&self, ordinal: usize) -> Option<&'a [u8]> {
        let mut rest = self.tail;
        for _ in 0..ordinal {
            rest = split_tail_value(rest).1;
        }
        split_tail_value(rest).0
    }

    pub fn to_buf(&self) -> RowBuf {
        RowBuf { fixed: self.fixed.to_vec(), tail: self.tail.to_vec() }
    }
}

/// Splits a well-formed tail into its first value and the rest.
#[inline]
pub fn split_tail_value(tail: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let (length, rest) = tail.split_at(4);
    match u32::from_le_bytes(length.try_into().expect("four bytes")) {
        TAIL_NULL => (None, rest),
        length => {
            let (value, rest) = rest.split_at(length as usize);
            (Some(value), rest)
        }
    }
}

impl RowBuf {
    pub fn as_ref(&self) -> RowRef<'_> {
        RowRef { fixed: &self.fixed, tail: &self.tail }
    }

    /// Appends a value to the tail.
    pub fn push_tail(&mut self, value: Option<&[u8]>) {
        match value {
            None => self.tail.extend_from_slice(&TAIL_NULL.to_le_bytes()),
            Some(value) => {
                assert!(
                    value.len() <= VALUE_BYTES_MAX as usize,
                    "value of {} bytes is too long",
                    value.len()
                );

                self.tail.extend_from_slice(&(value.len() as u32).to_le_bytes());
                self.tail.extend_from_slice(value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout() -> Layout {
        let text = Type::Varchar { max: 10, in_bytes: true };
        Layout::new([Type::Integer, text, Type::TinyInt, text])
    }

    #[test]
    fn split_returns_row_and_remainder() {
        let mut row = RowBuf { fixed: vec![1, 0, 0, 0x80, 0xFF], tail: Vec::new() };
        row.push_tail(Some(b"abc"));
        row.push_tail(None);

        let mut bytes = [row.fixed.clone(), row.tail.clone()].concat();
        bytes.extend_from_slice(b"next");
        let (split, rest) = layout().split(&bytes).unwrap();
        assert_eq!(split, row.as_ref());
        assert_eq!(rest, b"next");
        assert_eq!(split.tail_value(0), Some(&b"abc"[..]));
        assert_eq!(split.tail_value(1), None);
        assert_eq!(split.integer(0, 4), i64::from(i32::MIN + 1));
        assert_eq!(split.integer(4, 1), -1);
    }

    #[test]
    fn added_columns_preserve_existing_offsets() {
        let text = Type::Varchar { max: 10, in_bytes: true };
        let column = |column_type, added| ColumnDef {
            name: String::new(),
            column_type,
            nullable: true,
            default: crate::value::Value::Null,
            default_now: false,
            refinement: None,
            spelling: None,
            hidden: false,
            personal: false,
            added,
        };

        let columns = [
            column(Type::Integer, 0),
            column(Type::BigInt, 2),
            column(text, 1),
            column(text, 0),
            column(Type::TinyInt, 0),
        ];

        let layout = Layout::from_columns(&columns);
        let fixed = |offset| Slot::Fixed { offset };
        let tail = |ordinal| Slot::Tail { ordinal };
        assert_eq!(layout.slots, [fixed(0), fixed(5), tail(1), tail(0), fixed(4)]);
        assert_eq!(layout.order, [0, 3, 4, 2, 1]);
        assert_eq!((layout.fixed_width, layout.tail_columns), (13, 2));
    }

    #[test]
    fn rejects_truncated_or_oversized_image() {
        let mut row = RowBuf { fixed: vec![0; 5], tail: Vec::new() };
        row.push_tail(Some(b"abc"));
        row.push_tail(Some(b""));

        let bytes = [row.fixed.clone(), row.tail.clone()].concat();
        assert!(layout().split(&bytes).is_ok());

        for cut in 0..bytes.len() {
            assert!(layout().split(&bytes[..cut]).is_err(), "cut at {cut}");
        }

        let long = [&bytes[..5], &(VALUE_BYTES_MAX + 1).to_le_bytes()].concat();
        let expected = ImageError::TailValue { ordinal: 0, length: VALUE_BYTES_MAX + 1, left: 0 };
        assert_eq!(layout().split(&long), Err(expected));
    }
}
