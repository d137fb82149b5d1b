//! Batch aggregation over up to 64 rows at a time. A bit mask selects the rows to include.

use crate::{
    aggregate::Sum,
    budget,
    code::NodeId,
    evaluate::Scope,
    filter::{ROWS_MAX, decimal_at},
    observed::Observed,
    scalar::Kind,
    scan::set_bits,
};
use smallvec::SmallVec;
use tollgate_schema::row::RowRef;

/// An aggregation that supports batches. For sums, the mask must exclude rows where the column is NULL.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Computation {
    Size,
    Exists,
    IntegerSum {
        offset: usize,
        width: usize,
        is_average: bool,
    },
    DecimalSum {
        offset: usize,
        is_average: bool,
    },
    /// The number of distinct integers in a column.
    DistinctIntegers {
        offset: usize,
        width: usize,
    },
    /// The value in the newest row. `Oldest` is its counterpart.
    Newest(NodeId),
    Oldest(NodeId),
}

impl Computation {
    /// Returns the byte offset of the summed column, if any.
    #[inline]
    pub(crate) fn summand(self) -> Option<usize> {
        match self {
            Computation::IntegerSum { offset, .. } | Computation::DecimalSum { offset, .. } => Some(offset),
            _ => None,
        }
    }

    /// Computes the result over a single batch.
    #[inline]
    pub(crate) fn evaluate<'a>(self, scope: &Scope<'a>, rows: &[RowRef<'a>], mask: u64) -> Observed {
        let count = i64::from(mask.count_ones());
        match self {
            Computation::Size => Observed::Integer(count),
            Computation::Exists => Observed::Bool(mask != 0),
            Computation::IntegerSum { offset, width, is_average } => {
                result(sum_integers(rows, mask, offset, width), Kind::Integer, is_average, count)
            }
            Computation::DecimalSum { offset, is_average } => {
                result(sum_decimals(rows, mask, offset), Kind::Decimal, is_average, count)
            }
            Computation::DistinctIntegers { offset, width } => {
                let mut distinct = Distinct::default();
                distinct.add(rows, mask, offset, width);
                Observed::Integer(distinct.count() as i64)
            }
            Computation::Newest(_) | Computation::Oldest(_) if mask == 0 => Observed::Missing,
            Computation::Newest(element) => element_of(scope, rows[mask.trailing_zeros() as usize], element),
            Computation::Oldest(element) => element_of(scope, rows[mask.ilog2() as usize], element),
        }
    }
}

/// Writes a sum or an average. The common case, an integer sum, is constructed directly in `output`, because
/// copying it from a temporary would cause a store-forwarding stall.
#[inline(always)]
pub(crate) fn write_result(output: &mut Observed, sum: i128, kind: Kind, is_average: bool, count: i64) {
    match i64::try_from(sum) {
        Ok(sum) if kind == Kind::Integer && !is_average => *output = Observed::Integer(sum),
        _ => *output = result(sum, kind, is_average, count),
    }
}

#[inline]
fn result(sum: i128, kind: Kind, is_average: bool, count: i64) -> Observed {
    if kind == Kind::Integer && !is_average {
        return i64::try_from(sum).map_or(Observed::Overflow, Observed::Integer);
    }
    Sum::from_exact(sum).result(kind, is_average, count).into()
}

/// Prefix sums of a column over the rows that pass a filter. A window is a contiguous run of rows, so its sum
/// is the difference of two prefix sums, and additional windows are almost free.
pub(crate) struct PrefixSums<'r, 'a> {
    rows: &'r [RowRef<'a>],
    passed: u64,
    /// The offset of the column that `totals` currently holds.
    summand: Option<usize>,
    /// Entry `i` is the sum of the first `i` rows.
    totals: &'r mut Totals,
    /// Whether a prefix sum overflowed.
    overflows: bool,
}

pub(crate) type Totals = [i128; ROWS_MAX + 1];

impl<'r, 'a> PrefixSums<'r, 'a> {
    /// Creates prefix sums for the rows in the mask `passed`. `totals` is scratch space whose first entry
    /// must be zero.
    #[inline]
    pub(crate) fn new(rows: &'r [RowRef<'a>], passed: u64, totals: &'r mut Totals) -> PrefixSums<'r, 'a> {
        PrefixSums { rows, passed, summand: None, totals, overflows: false }
    }

    /// Computes the result for `window`, which must be a mask of consecutive rows.
    #[inline(always)]
    pub(crate) fn compute(
        &mut self,
        computation: &Computation,
        scope: &Scope<'a>,
        window: u64,
        output: &mut Observed,
    ) {
        let mask = self.passed & window;
        if let Computation::Size = computation {
            *output = Observed::Integer(i64::from(mask.count_ones()));
            return;
        }

        let sum = computation.summand().and_then(|offset| self.sum(offset, computation, mask));
        match (computation, sum) {
            (Computation::IntegerSum { is_average, .. }, Some(sum)) => {
                write_result(output, sum, Kind::Integer, *is_average, i64::from(mask.count_ones()));
            }
            (Computation::DecimalSum { is_average, .. }, Some(sum)) => {
                write_result(output, sum, Kind::Decimal, *is_average, i64::from(mask.count_ones()));
            }
            _ => *output = computation.evaluate(scope, self.rows, mask),
        }
    }

    /// Returns the sum of the rows in `mask`, or `None` on overflow.
    #[inline(always)]
    fn sum(&mut self, offset: usize, computation: &Computation, mask: u64) -> Option<i128> {
        if self.summand.replace(offset) != Some(offset) {
            self.fill_prefix_sums(offset, *computation);
        }
        if self.overflows {
            return None;
        }

        let end = (u64::BITS - mask.leading_zeros()) as usize;
        let start = end.min(mask.trailing_zeros() as usize);
        self.totals[end].checked_sub(self.totals[start])
    }

    /// Computes the prefix sums, with a specialized loop for each common column width.
    fn fill_prefix_sums(&mut self, offset: usize, computation: Computation) {
        match computation {
            Computation::IntegerSum { width: 8, .. } => self.add(|row| row.integer(offset, 8).into()),
            Computation::IntegerSum { width: 4, .. } => self.add(|row| row.integer(offset, 4).into()),
            Computation::IntegerSum { width, .. } => self.add(|row| row.integer(offset, width).into()),
            _ => self.add(|row| decimal_at(row, offset)),
        }
    }

    #[inline(always)]
    fn add(&mut self, number: impl Fn(&RowRef<'_>) -> i128) {
        let mut total = 0_i128;
        let mut passed = self.passed;
        let mut overflows = false;
        for (slot, row) in self.totals[1..].iter_mut().zip(self.rows) {
            let (sum, overflow) =
                total.overflowing_add(std::hint::select_unpredictable(passed & 1 == 1, number(row), 0));
            *slot = sum;
            total = sum;
            passed >>= 1;
            overflows |= overflow;
        }

        self.overflows = overflows;
    }
}

/// The partial result of an aggregation that spans several batches.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accumulator {
    count: i64,
    sum: i128,
    distinct: Distinct,
    element: Observed,
}

impl Accumulator {
    /// Adds a batch. Returns whether older rows can still change the result.
    pub(crate) fn add<'a>(
        &mut self,
        computation: Computation,
        scope: &Scope<'a>,
        rows: &[RowRef<'a>],
        mask: u64,
    ) -> bool {
        let is_first = self.count == 0;
        self.count += i64::from(mask.count_ones());
        match computation {
            Computation::Size => {}
            Computation::Exists => return self.count == 0,
            Computation::IntegerSum { offset, width, .. } => {
                self.sum += sum_integers(rows, mask, offset, width)
            }
            Computation::DecimalSum { offset, .. } => {
                self.sum = add_decimals(self.sum, sum_decimals(rows, mask, offset));
            }
            Computation::DistinctIntegers { offset, width } => self.distinct.add(rows, mask, offset, width),
            Computation::Newest(_) => {
                if is_first {
                    self.element = computation.evaluate(scope, rows, mask);
                }
                return self.count == 0;
            }
            Computation::Oldest(_) => {
                if mask != 0 {
                    self.element = computation.evaluate(scope, rows, mask);
                }
            }
        }

        true
    }

    pub(crate) fn result(&mut self, computation: Computation) -> Observed {
        match computation {
            Computation::Size => Observed::Integer(self.count),
            Computation::Exists => Observed::Bool(self.count > 0),
            Computation::IntegerSum { is_average, .. } => {
                result(self.sum, Kind::Integer, is_average, self.count)
            }
            Computation::DecimalSum { is_average, .. } => {
                result(self.sum, Kind::Decimal, is_average, self.count)
            }
            Computation::DistinctIntegers { .. } => Observed::Integer(self.distinct.count() as i64),
            Computation::Newest(_) | Computation::Oldest(_) => std::mem::take(&mut self.element),
        }
    }
}

fn element_of<'a>(scope: &Scope<'a>, row: RowRef<'a>, element: NodeId) -> Observed {
    let mut scope = scope.inner();
    scope.set_row(row);
    scope.scalar(element).into()
}

/// Calls `visit` for each row in `mask`, newest first.
#[inline]
fn visit_rows(rows: &[RowRef<'_>], mask: u64, mut visit: impl FnMut(&RowRef<'_>)) {
    for index in set_bits(mask) {
        visit(&rows[index]);
    }
}

fn sum_integers(rows: &[RowRef<'_>], mask: u64, offset: usize, width: usize) -> i128 {
    match width {
        1 => sum_short_integers::<1>(rows, mask, offset),
        2 => sum_short_integers::<2>(rows, mask, offset),
        4 => sum_short_integers::<4>(rows, mask, offset),
        _ => {
            let mut sum = 0_i128;
            visit_rows(rows, mask, |row| sum += i128::from(row.integer(offset, 8)));
            sum
        }
    }
}

/// Sums a column of at most 32 bits. The sum of 64 such values cannot overflow an `i64`.
fn sum_short_integers<const WIDTH: usize>(rows: &[RowRef<'_>], mask: u64, offset: usize) -> i128 {
    let mut sum = 0_i64;
    visit_rows(rows, mask, |row| sum += row.integer(offset, WIDTH));
    i128::from(sum)
}

/// Adds unscaled decimals. Overflow yields `i128::MAX`, which is not a valid DECIMAL and propagates through
/// later additions.
#[inline]
fn add_decimals(sum: i128, more: i128) -> i128 {
    if sum.max(more) == i128::MAX {
        return i128::MAX;
    }
    sum.checked_add(more).unwrap_or(i128::MAX)
}

fn sum_decimals(rows: &[RowRef<'_>], mask: u64, offset: usize) -> i128 {
    let mut sum = 0_i128;
    visit_rows(rows, mask, |row| sum = add_decimals(sum, decimal_at(row, offset)));
    sum
}

/// A set of integers. Values from 0 to 255, such as station or country codes, are stored in a bitmap.
#[derive(Clone, Debug, Default)]
struct Distinct {
    small: [u64; 4],
    /// All other numbers, with duplicates. Unlike hashing, sorting has no input that makes it quadratic.
    large: SmallVec<i64, 16>,
}

impl Distinct {
    fn add(&mut self, rows: &[RowRef<'_>], mask: u64, offset: usize, width: usize) {
        match width {
            1 => self.add_column::<1>(rows, mask, offset),
            2 => self.add_column::<2>(rows, mask, offset),
            4 => self.add_column::<4>(rows, mask, offset),
            _ => self.add_column::<8>(rows, mask, offset),
        }
    }

    fn add_column<const WIDTH: usize>(&mut self, rows: &[RowRef<'_>], mask: u64, offset: usize) {
        visit_rows(rows, mask, |row| {
            let number = row.integer(offset, WIDTH);
            match self.small.get_mut(number as u64 as usize / 64) {
                Some(word) => *word |= 1 << (number % 64),
                None => self.add_large(number),
            }
        });
    }

    fn add_large(&mut self, number: i64) {
        budget::charge(2);
        self.large.push(number);
    }

    fn count(&mut self) -> usize {
        self.large.sort_unstable();
        self.large.dedup();
        let small: u32 = self.small.iter().map(|word| word.count_ones()).sum();
        small as usize + self.large.len()
    }
}
