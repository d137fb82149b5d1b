//! Key hashing and comparison for lookups in [`crate::id_table`].

use crate::{
    id_table::{bytes_tag, integer_tag},
    key::{self, KeyColumn},
};
use tollgate_schema::{
    row::{RowRef, Slot},
    types::Type,
};

/// The columns of a primary key, or of a history table's clustering key.
#[derive(Clone, Debug)]
pub(crate) struct Keying {
    columns: Vec<KeyColumn>,
    /// Offset and width when the key is one integer or timestamp.
    integer: Option<(usize, usize)>,
}

/// A lookup key: its tag, and the comparison that confirms a match.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Probe<'a> {
    pub(crate) tag: u32,
    comparison: Comparison<'a>,
}

#[derive(Clone, Copy, Debug)]
enum Comparison<'a> {
    /// No comparison is needed, because the tag is collision-free.
    Tag,
    Integer {
        offset: usize,
        value: i64,
    },
    Bytes {
        columns: &'a [KeyColumn],
        key: &'a [u8],
    },
}

impl Keying {
    pub(crate) fn new(columns: Vec<KeyColumn>) -> Keying {
        let integer = match columns[..] {
            [KeyColumn { slot: Slot::Fixed { offset }, column_type }]
                if column_type.is_integer() || column_type == Type::Timestamp =>
            {
                Some((offset as usize, column_type.fixed_width().expect("an integer type")))
            }
            _ => None,
        };

        Keying { columns, integer }
    }

    pub(crate) fn columns(&self) -> &[KeyColumn] {
        &self.columns
    }

    /// Returns a probe for `value`, or `None` if the key is not a single integer or `value` is out of its
    /// range.
    #[inline(always)]
    pub(crate) fn probe_integer(&self, value: i64) -> Option<Probe<'static>> {
        let (offset, width) = self.integer?;
        // A value is in range if it survives truncation and sign extension.
        let unused = 64 - 8 * width as u32;
        (value << unused >> unused == value).then(|| probe_integer(offset, width, value))
    }

    /// Returns the row's key if it is a single integer.
    #[inline]
    pub(crate) fn integer(&self, row: RowRef<'_>) -> Option<i64> {
        self.integer.map(|(offset, width)| row.integer(offset, width))
    }

    /// Returns a probe for an encoded key, which must be well formed.
    #[inline]
    pub(crate) fn probe_encoded<'a>(&'a self, encoded: &'a [u8]) -> Probe<'a> {
        match self.integer {
            Some((offset, width)) => {
                assert!(encoded.len() == width, "key has {} bytes, expected {width}", encoded.len());
                let mut value = [0; 8];
                value[..width].copy_from_slice(encoded);
                // Restore the sign bit while it is at the top, so that the shift extends it.
                let value = (i64::from_be_bytes(value) ^ i64::MIN) >> (64 - 8 * width as u32);
                probe_integer(offset, width, value)
            }
            None => Probe {
                tag: bytes_tag(encoded),
                comparison: Comparison::Bytes { columns: &self.columns, key: encoded },
            },
        }
    }

    /// Returns a probe for the row's key. Non-integer keys are encoded into `scratch`.
    #[inline(always)]
    pub(crate) fn probe_row<'a>(&'a self, row: RowRef<'_>, scratch: &'a mut Vec<u8>) -> Probe<'a> {
        if let Some((offset, width)) = self.integer {
            return probe_integer(offset, width, row.integer(offset, width));
        }
        self.probe_columns(row, scratch)
    }

    fn probe_columns<'a>(&'a self, row: RowRef<'_>, scratch: &'a mut Vec<u8>) -> Probe<'a> {
        scratch.clear();
        for column in &self.columns {
            key::push_column(row, *column, scratch);
        }
        self.probe_encoded(scratch)
    }

    /// Returns whether two rows have the same key.
    #[inline]
    pub(crate) fn same(&self, left: RowRef<'_>, right: RowRef<'_>) -> bool {
        match self.integer {
            Some((offset, width)) => left.integer(offset, width) == right.integer(offset, width),
            None => key::equals(left, &self.columns, &key::of_row(right, &self.columns)),
        }
    }
}

#[inline]
fn probe_integer(offset: usize, width: usize, value: i64) -> Probe<'static> {
    let comparison = if width <= 4 { Comparison::Tag } else { Comparison::Integer { offset, value } };
    Probe { tag: integer_tag(value), comparison }
}

impl Probe<'_> {
    /// Returns whether the key is an integer, in which case matching does not need the row's tail.
    #[inline(always)]
    pub(crate) fn is_integer(&self) -> bool {
        !matches!(self.comparison, Comparison::Bytes { .. })
    }

    /// Returns whether a row with a matching tag has this key. Calls `row` only if the tag is not conclusive.
    #[inline(always)]
    pub(crate) fn matches<'r>(&self, row: impl FnOnce() -> RowRef<'r>) -> bool {
        match self.comparison {
            Comparison::Tag => true,
            Comparison::Integer { offset, value } => row().integer(offset, 8) == value,
            Comparison::Bytes { columns, key } => key::equals(row(), columns, key),
        }
    }
}
