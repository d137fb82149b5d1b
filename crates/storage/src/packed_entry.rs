//! Packing of index entries into a `u128`, so that they can be built and compared in registers.
//!
//! This applies to entries of at most 16 bytes whose columns are all integers or timestamps.

use crate::key::KeyColumn;
use tollgate_schema::{
    row::{RowRef, Slot},
    types::Type,
};

/// The mapping from row columns to the bits of a packed entry.
#[derive(Clone, Debug)]
pub(crate) struct PackedLayout {
    parts: Vec<Part>,
    /// The bit position of the row ID, if entries end with one.
    id_shift: Option<u32>,
    /// The packed form of an entry whose column values are all 0, in which only the sign bit of each column
    /// is set. Adding the signed values to it flips their sign bits, as the key encoding requires.
    zeros: u128,
}

#[derive(Clone, Debug)]
struct Part {
    offset: usize,
    width: usize,
    shift: u32,
}

impl PackedLayout {
    /// Returns the layout, or `None` if the entries cannot be packed.
    pub(crate) fn new(columns: &[KeyColumn], has_id: bool) -> Option<PackedLayout> {
        let mut parts = Vec::new();
        let mut zeros = 0;
        let mut shift = u128::BITS;
        for column in columns {
            let Slot::Fixed { offset } = column.slot else { return None };
            if !column.column_type.physical().is_integer() && column.column_type != Type::Timestamp {
                return None;
            }

            let width = column.width()?;
            zeros |= 1 << shift.checked_sub(1)?;
            shift = shift.checked_sub(8 * width as u32)?;
            parts.push(Part { offset: offset as usize, width, shift });
        }

        let id_shift = if has_id { Some(shift.checked_sub(u32::BITS)?) } else { None };
        Some(PackedLayout { parts, id_shift, zeros })
    }

    /// Returns the row's entry in the most significant bytes, padded with zeros.
    #[inline]
    pub(crate) fn pack(&self, row: RowRef<'_>, id: u32) -> u128 {
        let id = self.id_shift.map_or(0, |shift| u128::from(id) << shift);
        let value = |part: &Part| i128::from(row.integer(part.offset, part.width)).wrapping_shl(part.shift);
        self.parts.iter().map(value).fold(self.zeros | id, u128::wrapping_add_signed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key;
    use proptest::{collection, prelude::*, sample};

    const TYPES: &[Type] =
        &[Type::TinyInt, Type::SmallInt, Type::Integer, Type::BigInt, Type::Timestamp, Type::Float];

    proptest! {
        #[test]
        fn packed_entry_matches_key_encoding(
            types in collection::vec(sample::select(TYPES), 1..5),
            fixed in collection::vec(sample::select(&[0u8, 1, 0x7F, 0x80, 0xFF][..]), 32),
            id: Option<u32>,
        ) {
            let column = |(&column_type, offset)| KeyColumn { slot: Slot::Fixed { offset }, column_type };
            let columns: Vec<_> = types.iter().zip([24, 0, 16, 8]).map(column).collect();
            let row = RowRef { fixed: &fixed, tail: &[] };
            let mut entry = key::of_row(row, &columns);
            entry.extend(id.into_iter().flat_map(u32::to_be_bytes));

            let is_packable = entry.len() <= 16 && !types.contains(&Type::Float);
            entry.resize(16, 0);
            let layout = PackedLayout::new(&columns, id.is_some());
            let number = layout.map(|layout| layout.pack(row, id.unwrap_or(7)).to_be_bytes().to_vec());
            prop_assert_eq!(number, is_packable.then_some(entry));
        }
    }
}
