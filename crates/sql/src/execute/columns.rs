//! Vectorized reading and filtering of a page of rows. Processing one column at a time is several times
//! faster than processing one row at a time.

use crate::plan::Load;
use std::ops::RangeInclusive;
use tollgate_schema::row::{self, RowRef};

/// Retains the rows whose integer and timestamp columns are within `ranges`. `numbers` is a scratch buffer.
pub(super) fn retain_in_ranges(
    ranges: &[(Load, RangeInclusive<i64>)],
    rows: &mut Vec<RowRef<'_>>,
    numbers: &mut Vec<i64>,
) {
    for (load, range) in ranges {
        let null = read_column(load, rows, numbers);
        let least = (*range.start()).max(null + 1);
        let greatest = *range.end();
        let mut retained = 0;

        // The loop is branch-free to avoid mispredictions.
        for (index, number) in numbers.iter().enumerate() {
            rows[retained] = rows[index];
            retained += usize::from((least <= *number) & (*number <= greatest));
        }

        rows.truncate(retained);
    }
}

/// Reads an integer or timestamp column into `numbers`. Returns the column's NULL sentinel.
pub(super) fn read_column(load: &Load, rows: &[RowRef<'_>], numbers: &mut Vec<i64>) -> i64 {
    fn read_with_width<const BYTES: usize>(
        offset: usize,
        rows: &[RowRef<'_>],
        numbers: &mut Vec<i64>,
    ) -> i64 {
        numbers.clear();
        numbers.extend(rows.iter().map(|row| row.integer(offset, BYTES)));
        i64::MIN >> (64 - 8 * BYTES)
    }

    let row::Slot::Fixed { offset } = load.location else {
        unreachable!("integer columns have a fixed offset")
    };

    match load.column_type.fixed_width() {
        Some(1) => read_with_width::<1>(offset as usize, rows, numbers),
        Some(2) => read_with_width::<2>(offset as usize, rows, numbers),
        Some(4) => read_with_width::<4>(offset as usize, rows, numbers),
        _ => read_with_width::<8>(offset as usize, rows, numbers),
    }
}
