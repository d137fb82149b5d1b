//! Sums, counts and the like over a column of up to 64 rows at once. A bit says of each row whether it
//! counts.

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

/// What is computed of the rows that count. Columns that are summed up have no NULLs there.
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
    /// How many different integers there are.
    DistinctIntegers {
        offset: usize,
        width: usize,
    },
    /// The value of the newest row, or of the oldest.
    Newest(NodeId),
    Oldest(NodeId),
}

impl Computation {
    /// Where rows have the column that it sums up.
    #[inline]
    pub(crate) fn summand(self) -> Option<usize> {
        match self {
            Computation::IntegerSum { offset, .. } | Computation::DecimalSum { offset, .. } => Some(offset),
            _ => None,
        }
    }

    /// The result, when there are no more rows than these.
    #[inline]
    pub(crate) fn of<'a>(self, scope: &Scope<'a>, rows: &[RowRef<'a>], mask: u64) -> Observed {
        let count = i64::from(mask.count_ones());
        match self {
            Computation::Size => Observed::Integer(count),
            Computation::Exists => Observed::Truth(mask != 0),
            Computation::IntegerSum { offset, width, is_average } => {
                result(integers(rows, mask, offset, width), Kind::Integer, is_average, count)
            }
            Computation::DecimalSum { offset, is_average } => {
                result(decimals(rows, mask, offset), Kind::Decimal, is_average, count)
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

/// Writes a sum or an average. The most common one is made in its place: to move it would wait until its
/// parts are stored.
#[inline(always)]
pub(crate) fn put_result(answer: &mut Observed, sum: i128, kind: Kind, is_average: bool, count: i64) {
    match i64::try_from(sum) {
        Ok(sum) if kind == Kind::Integer && !is_average => *answer = Observed::Integer(sum),
        _ => *answer = result(sum, kind, is_average, count),
    }
}

#[inline]
fn result(sum: i128, kind: Kind, is_average: bool, count: i64) -> Observed {
    if kind == Kind::Integer && !is_average {
        return i64::try_from(sum).map_or(Observed::Overflow, Observed::Integer);
    }
    Sum::exactly(sum).result(kind, is_average, count).into()
}

/// The running total of a column over the rows that pass a filter. A window is a run of rows, so its sum is
/// the difference of two totals: eight windows cost little more than one.
pub(crate) struct RunningTotals<'r, 'a> {
    rows: &'r [RowRef<'a>],
    passed: u64,
    /// The column that was asked for last.
    summand: Option<usize>,
    /// Before each row, and behind the last.
    totals: &'r mut Totals,
    /// The numbers are too large for them.
    overflows: bool,
}

pub(crate) type Totals = [i128; ROWS_MAX + 1];

impl<'r, 'a> RunningTotals<'r, 'a> {
    /// `passed`: a bit for each row that counts. `totals`: memory that begins with a zero.
    #[inline]
    pub(crate) fn new(rows: &'r [RowRef<'a>], passed: u64, totals: &'r mut Totals) -> RunningTotals<'r, 'a> {
        RunningTotals { rows, passed, summand: None, totals, overflows: false }
    }

    /// As [`Computation::of`]. `window`: a bit for each of some rows that follow each other.
    #[inline(always)]
    pub(crate) fn answer(
        &mut self,
        computation: &Computation,
        scope: &Scope<'a>,
        window: u64,
        answer: &mut Observed,
    ) {
        let mask = self.passed & window;
        if let Computation::Size = computation {
            return *answer = Observed::Integer(i64::from(mask.count_ones()));
        }
        let sum = computation.summand().and_then(|offset| self.sum(offset, computation, mask));
        match (computation, sum) {
            (Computation::IntegerSum { is_average, .. }, Some(sum)) => {
                put_result(answer, sum, Kind::Integer, *is_average, i64::from(mask.count_ones()));
            }
            (Computation::DecimalSum { is_average, .. }, Some(sum)) => {
                put_result(answer, sum, Kind::Decimal, *is_average, i64::from(mask.count_ones()));
            }
            _ => *answer = computation.of(scope, self.rows, mask),
        }
    }

    /// `None` if the numbers are too large.
    #[inline(always)]
    fn sum(&mut self, offset: usize, computation: &Computation, mask: u64) -> Option<i128> {
        if self.summand.replace(offset) != Some(offset) {
            self.add_up(offset, *computation);
        }
        let end = (u64::BITS - mask.leading_zeros()) as usize;
        let start = end.min(mask.trailing_zeros() as usize);
        self.totals[end].checked_sub(self.totals[start]).filter(|_| !self.overflows)
    }

    /// There is a loop for each width.
    fn add_up(&mut self, offset: usize, computation: Computation) {
        match computation {
            Computation::IntegerSum { width: 8, .. } => self.add(|row| row.integer(offset, 8).into()),
            Computation::IntegerSum { width: 4, .. } => self.add(|row| row.integer(offset, 4).into()),
            Computation::IntegerSum { width, .. } => self.add(|row| row.integer(offset, width).into()),
            _ => self.add(|row| decimal_at(row, offset)),
        }
    }

    #[inline(always)]
    fn add(&mut self, number: impl Fn(&RowRef<'_>) -> i128) {
        let (mut total, mut passed, mut overflows) = (0_i128, self.passed, false);
        for (place, row) in self.totals[1..].iter_mut().zip(self.rows) {
            let (sum, overflow) =
                total.overflowing_add(std::hint::select_unpredictable(passed & 1 == 1, number(row), 0));
            (*place, total, passed, overflows) = (sum, sum, passed >> 1, overflows | overflow);
        }
        self.overflows = overflows;
    }
}

/// What is known of rows that are not at hand any more.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accumulator {
    count: i64,
    sum: i128,
    distinct: Distinct,
    element: Observed,
}

impl Accumulator {
    /// Whether older rows can still change the result.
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
            Computation::IntegerSum { offset, width, .. } => self.sum += integers(rows, mask, offset, width),
            Computation::DecimalSum { offset, .. } => {
                self.sum = add_decimals(self.sum, decimals(rows, mask, offset));
            }
            Computation::DistinctIntegers { offset, width } => self.distinct.add(rows, mask, offset, width),
            Computation::Newest(_) => {
                if is_first {
                    self.element = computation.of(scope, rows, mask);
                }
                return self.count == 0;
            }
            Computation::Oldest(_) => {
                if mask != 0 {
                    self.element = computation.of(scope, rows, mask);
                }
            }
        }
        true
    }

    pub(crate) fn result(&mut self, computation: Computation) -> Observed {
        match computation {
            Computation::Size => Observed::Integer(self.count),
            Computation::Exists => Observed::Truth(self.count > 0),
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

/// Calls `visit` with the rows that count, the newest first.
#[inline]
fn visit_rows(rows: &[RowRef<'_>], mask: u64, mut visit: impl FnMut(&RowRef<'_>)) {
    set_bits(mask).for_each(|place| visit(&rows[place]));
}

fn integers(rows: &[RowRef<'_>], mask: u64, offset: usize, width: usize) -> i128 {
    match width {
        1 => short_integers::<1>(rows, mask, offset),
        2 => short_integers::<2>(rows, mask, offset),
        4 => short_integers::<4>(rows, mask, offset),
        _ => {
            let mut sum = 0_i128;
            visit_rows(rows, mask, |row| sum += i128::from(row.integer(offset, 8)));
            sum
        }
    }
}

/// 64 numbers of 32 bits have room in 64.
fn short_integers<const WIDTH: usize>(rows: &[RowRef<'_>], mask: u64, offset: usize) -> i128 {
    let mut sum = 0_i64;
    visit_rows(rows, mask, |row| sum += row.integer(offset, WIDTH));
    i128::from(sum)
}

/// A sum that has no room is [`i128::MAX`], which is no DECIMAL, and stays so whatever is added.
#[inline]
fn add_decimals(sum: i128, more: i128) -> i128 {
    sum.checked_add(more).filter(|_| sum.max(more) != i128::MAX).unwrap_or(i128::MAX)
}

fn decimals(rows: &[RowRef<'_>], mask: u64, offset: usize) -> i128 {
    let mut sum = 0_i128;
    visit_rows(rows, mask, |row| sum = add_decimals(sum, decimal_at(row, offset)));
    sum
}

/// Different integers. The numbers of stations, countries or channels are small: for these a bit each is
/// enough.
#[derive(Clone, Debug, Default)]
struct Distinct {
    small: [u64; 4],
    /// All other numbers, with duplicates. Unlike hashing, sorting has no input that makes it quadratic.
    large: SmallVec<[i64; 16]>,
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
