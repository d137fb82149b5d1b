//! The rows of a page, one column at a time: a loop that does one thing to all of them is several times
//! quicker than all steps for one row. It never knows what the columns mean.

use crate::plan::Load;
use std::ops::RangeInclusive;
use tollgate_schema::row::{self, RowRef};

/// Keeps the rows whose integers and timestamps are in the ranges. `numbers` is scratch.
pub(super) fn keep_within(
    ranges: &[(Load, RangeInclusive<i64>)],
    rows: &mut Vec<RowRef<'_>>,
    numbers: &mut Vec<i64>,
) {
    for (load, range) in ranges {
        let null = read_column(load, rows, numbers);
        let (least, greatest, mut kept) = ((*range.start()).max(null + 1), *range.end(), 0);
        // There is no branch here that the processor could guess wrong.
        for (place, number) in numbers.iter().enumerate() {
            rows[kept] = rows[place];
            kept += usize::from((least <= *number) & (*number <= greatest));
        }
        rows.truncate(kept);
    }
}

/// Puts what an integer or a timestamp is in each row into `numbers`. Answers the number that means NULL.
pub(super) fn read_column(load: &Load, rows: &[RowRef<'_>], numbers: &mut Vec<i64>) -> i64 {
    fn of_width<const BYTES: usize>(offset: usize, rows: &[RowRef<'_>], numbers: &mut Vec<i64>) -> i64 {
        numbers.clear();
        numbers.extend(rows.iter().map(|row| row.integer(offset, BYTES)));
        i64::MIN >> (64 - 8 * BYTES)
    }
    let row::Slot::Fixed { offset } = load.place else { unreachable!("a number is in the fixed part") };
    match load.column_type.fixed_width() {
        Some(1) => of_width::<1>(offset as usize, rows, numbers),
        Some(2) => of_width::<2>(offset as usize, rows, numbers),
        Some(4) => of_width::<4>(offset as usize, rows, numbers),
        _ => of_width::<8>(offset as usize, rows, numbers),
    }
}
