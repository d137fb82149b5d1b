//! An entry of an index as one number, where its columns are integers or times of at most 16 bytes together.
//! A number is put together and compared in registers. Knows nothing of where entries are kept.

use crate::key::KeyColumn;
use tollgate_schema::{
    row::{RowRef, Slot},
    types::Type,
};

/// Where the parts of an entry are in a row, and in the number.
#[derive(Debug)]
pub(crate) struct NumberLayout {
    parts: Vec<Part>,
    /// How far the row's own number is shifted, if entries end with it.
    id_shift: Option<u32>,
    /// The entry of zeros. Added to a signed value, it turns its sign bit as the encoding of keys does.
    zeros: u128,
}

#[derive(Debug)]
struct Part {
    offset: usize,
    width: usize,
    shift: u32,
}

impl NumberLayout {
    /// `None` unless such entries are numbers.
    pub(crate) fn new(columns: &[KeyColumn], has_id: bool) -> Option<NumberLayout> {
        let (mut parts, mut zeros, mut shift) = (Vec::new(), 0, u128::BITS);
        for column in columns {
            let Slot::Fixed { offset } = column.slot else { return None };
            let is_integer = column.column_type.is_integer() || column.column_type == Type::Timestamp;
            let width = column.width().filter(|_| is_integer)?;
            zeros |= 1 << shift.checked_sub(1)?;
            shift = shift.checked_sub(8 * width as u32)?;
            parts.push(Part { offset: offset as usize, width, shift });
        }
        let id_shift = if has_id { Some(shift.checked_sub(u32::BITS)?) } else { None };
        Some(NumberLayout { parts, id_shift, zeros })
    }

    /// The row's entry in the upper bytes, and zeros behind it.
    #[inline]
    pub(crate) fn number(&self, row: RowRef<'_>, id: u32) -> u128 {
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
        fn a_number_has_the_bytes_of_its_entry(
            types in collection::vec(sample::select(TYPES), 1..5),
            fixed in collection::vec(sample::select(&[0u8, 1, 0x7F, 0x80, 0xFF][..]), 32),
            id: Option<u32>,
        ) {
            let column = |(&column_type, offset)| KeyColumn { slot: Slot::Fixed { offset }, column_type };
            let columns: Vec<_> = types.iter().zip([24, 0, 16, 8]).map(column).collect();
            let row = RowRef { fixed: &fixed, tail: &[] };
            let mut entry = key::of_row(row, &columns);
            entry.extend(id.into_iter().flat_map(u32::to_be_bytes));
            let is_number = entry.len() <= 16 && !types.contains(&Type::Float);
            entry.resize(16, 0);
            let layout = NumberLayout::new(&columns, id.is_some());
            let number = layout.map(|layout| layout.number(row, id.unwrap_or(7)).to_be_bytes().to_vec());
            prop_assert_eq!(number, is_number.then_some(entry));
        }
    }
}
