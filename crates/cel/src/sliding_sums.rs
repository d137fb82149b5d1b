//! The fast path for the most common history queries: row counts and sums of one column over sliding windows.
//!
//! All windows end at the event time, so they are nested. One scan maintains a running count and sum and
//! records them at each window boundary, without buffering rows. A range that ends earlier is the difference
//! between two such windows.

use crate::{
    aggregate::Range,
    column_sums::{Computation, write_result},
    filter::decimal_at,
    inputs::RuleInputs,
    observed::Observed,
    scalar::Kind,
    totals::SUMMAND_MAX,
};
use arrayvec::ArrayVec;
use std::cell::Cell;
use tollgate_schema::row::RowRef;

const WINDOWS_MAX: usize = 12;

/// The width of a DECIMAL in bytes, which distinguishes it from every integer type.
const DECIMAL_WIDTH: usize = size_of::<i128>();

#[derive(Debug, Default)]
pub(crate) struct SlidingSums {
    /// The start of each window relative to the event time, shortest window first.
    starts_us: Vec<i64>,
    /// The offset and width of the summed column.
    summand: Option<(usize, usize)>,
    outputs: Vec<Output>,
}

#[derive(Debug)]
struct Output {
    query: usize,
    window: usize,
    /// The window of the rows that are too recent, if the range ends before the event time.
    excluded: Option<usize>,
    computation: Computation,
}

type CountAndSum = (i64, i128);

/// The totals of the windows that a scan has completed.
struct ClosedWindows<'a> {
    starts_us: &'a [i64],
    at_us: i64,
    totals: ArrayVec<CountAndSum, WINDOWS_MAX>,
}

impl ClosedWindows<'_> {
    /// Closes the windows that a row at `time_us` is too old for. Returns the start of the next open window,
    /// if any.
    #[inline(always)]
    fn close_windows(&mut self, time_us: i64, totals: CountAndSum) -> Option<i64> {
        loop {
            let after_us = self.at_us.saturating_add(*self.starts_us.get(self.totals.len())?);
            if time_us > after_us {
                return Some(after_us);
            }
            self.totals.push(totals);
        }
    }
}

/// The rows of a history at or before the event time.
pub(crate) struct PastRows<'a, F> {
    pub(crate) inputs: &'a F,
    pub(crate) entity: usize,
    pub(crate) history: usize,
    /// The byte offset of the timestamp column within a row.
    pub(crate) time_offset: usize,
    pub(crate) at_us: i64,
}

impl SlidingSums {
    /// Adds an unfiltered query over the relative range `span`. Returns `None` if the fast path cannot
    /// support it.
    pub(crate) fn with_query(mut self, query: usize, span: Range, computation: Computation) -> Option<Self> {
        let summand = match computation {
            Computation::Size | Computation::Exists => self.summand,
            Computation::IntegerSum { offset, width, .. } => Some((offset, width)),
            Computation::DecimalSum { offset, .. } => Some((offset, DECIMAL_WIDTH)),
            _ => return None,
        };
        // The shorter window is added first, so that adding the other does not change its index.
        let excluded = (span.until_us < 0).then(|| self.add_window(span.until_us));
        let window = self.add_window(span.after_us);
        self.outputs.push(Output { query, window, excluded, computation });
        let has_one_summand =
            std::mem::replace(&mut self.summand, summand).is_none_or(|it| Some(it) == summand);
        (span.until_us <= 0 && has_one_summand && self.starts_us.len() <= WINDOWS_MAX).then_some(self)
    }

    /// Returns the index of the window that starts at `start_us`, adding it if necessary.
    fn add_window(&mut self, start_us: i64) -> usize {
        let index = self.starts_us.partition_point(|other| *other > start_us);
        if self.starts_us.get(index) != Some(&start_us) {
            self.starts_us.insert(index, start_us);
            for Output { window, excluded, .. } in &mut self.outputs {
                excluded.iter_mut().chain([window]).for_each(|other| *other += usize::from(*other >= index));
            }
        }
        index
    }

    /// Executes all queries and returns the number of rows scanned. `results[0]` belongs to query `first`.
    ///
    /// Returns `None` without writing results if a value is so large that overflow could depend on row order.
    #[inline]
    pub(crate) fn observe(
        &self,
        past: PastRows<'_, impl RuleInputs>,
        first: usize,
        results: &mut [Observed],
    ) -> Option<usize> {
        let mut closed =
            ClosedWindows { starts_us: &self.starts_us, at_us: past.at_us, totals: ArrayVec::new() };
        let is_regular = Cell::new(true);
        let all = match self.summand {
            None => past.scan(|_| 0, &mut closed),
            Some((offset, 8)) => past.scan(move |row| row.integer(offset, 8).into(), &mut closed),
            Some((offset, 4)) => past.scan(move |row| row.integer(offset, 4).into(), &mut closed),
            Some((offset, DECIMAL_WIDTH)) => {
                let summand = |row: RowRef<'_>| {
                    let number = decimal_at(&row, offset);
                    is_regular.set(is_regular.get() & (number.unsigned_abs() <= SUMMAND_MAX));
                    number
                };
                past.scan(summand, &mut closed)
            }
            Some((offset, width)) => past.scan(move |row| row.integer(offset, width).into(), &mut closed),
        };
        if !is_regular.get() {
            return None;
        }
        for Output { query, window, excluded, computation } in &self.outputs {
            let (mut count, mut sum) = *closed.totals.get(*window).unwrap_or(&all);
            if let Some(excluded) = excluded {
                let recent = closed.totals.get(*excluded).unwrap_or(&all);
                (count, sum) = (count - recent.0, sum - recent.1);
            }
            let output = &mut results[query - first];
            match *computation {
                Computation::Size => *output = Observed::Integer(count),
                Computation::IntegerSum { is_average, .. } => {
                    write_result(output, sum, Kind::Integer, is_average, count);
                }
                Computation::DecimalSum { is_average, .. } => {
                    write_result(output, sum, Kind::Decimal, is_average, count);
                }
                _ => *output = Observed::Bool(count > 0),
            }
        }
        Some(all.0 as usize)
    }
}

impl<'a, F: RuleInputs> PastRows<'a, F> {
    /// Scans to the start of the longest window and returns the totals of the rows in it.
    #[inline(never)]
    fn scan(self, summand: impl Fn(RowRef<'a>) -> i128, closed: &mut ClosedWindows<'_>) -> CountAndSum {
        let PastRows { inputs, entity, history, time_offset, at_us } = self;
        let start = ScanPosition { time_offset, after_us: i64::MAX, totals: (0, 0) };
        // Use a separate cursor for each path. The slow path takes its cursor's address, so if both paths
        // shared a cursor, the fast path could not keep it in registers.
        if let Some(rows) = inputs.contiguous_rows(entity, history, at_us) {
            let mut cursor = start;
            rows.visit_without_strings(
                #[inline(always)]
                |row| cursor.take(row, &summand, closed),
            );
            return cursor.totals;
        }
        let mut cursor = start;
        inputs.visit_history(
            entity,
            history,
            at_us,
            #[inline(always)]
            |row| cursor.take(row, &summand, closed),
        );
        cursor.totals
    }
}

/// The progress of a scan.
#[derive(Clone, Copy)]
struct ScanPosition {
    time_offset: usize,
    /// The start of the current window.
    after_us: i64,
    totals: CountAndSum,
}

impl ScanPosition {
    /// Adds a row. Returns false if the row is too old for every window.
    #[inline(always)]
    fn take<'a>(
        &mut self,
        row: RowRef<'a>,
        summand: impl Fn(RowRef<'a>) -> i128,
        closed: &mut ClosedWindows<'_>,
    ) -> bool {
        let time_us = row.integer(self.time_offset, 8);
        if time_us <= self.after_us {
            // Make register allocation favor the row loop over the window loop.
            std::hint::cold_path();
            let Some(after_us) = closed.close_windows(time_us, self.totals) else { return false };
            self.after_us = after_us;
        }
        let (count, sum) = self.totals;
        self.totals = (count.wrapping_add(1), sum.wrapping_add(summand(row)));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tollgate_schema::value::Value;

    /// Rows that hold a timestamp and a number, oldest first.
    struct Rows(Vec<Vec<u8>>);

    impl RuleInputs for Rows {
        fn is_known(&self, _: usize) -> bool {
            true
        }

        fn row(&self, _: usize) -> Option<RowRef<'_>> {
            None
        }

        fn visit_history<'a>(
            &'a self,
            _: usize,
            _: usize,
            until_us: i64,
            visit: impl FnMut(RowRef<'a>) -> bool,
        ) {
            let rows = self.0.iter().rev().map(|fixed| RowRef { fixed, tail: &[] });
            rows.skip_while(|row| row.integer(0, 8) > until_us).all(visit);
        }

        fn is_listed(&self, _: usize, _: &Value) -> bool {
            false
        }
    }

    const fn sum_of(offset: usize, width: usize) -> Computation {
        Computation::IntegerSum { offset, width, is_average: false }
    }

    fn build(queries: &[(i64, Computation)]) -> Option<SlidingSums> {
        queries.iter().enumerate().try_fold(
            SlidingSums::default(),
            |sums, (query, (width_us, computation))| {
                sums.with_query(query, Range { after_us: -width_us, until_us: 0 }, *computation)
            },
        )
    }

    fn observe(sums: &SlidingSums, rows: &[(i64, i128)], at_us: i64) -> Option<Vec<Observed>> {
        let row = |(time, number): &(i64, i128)| [&time.to_le_bytes()[..], &number.to_le_bytes()].concat();
        let inputs = &Rows(rows.iter().map(row).collect());
        let mut results = vec![Observed::Text("of the event before".into()); sums.outputs.len()];
        sums.observe(PastRows { inputs, entity: 0, history: 0, time_offset: 0, at_us }, 0, &mut results)?;
        Some(results)
    }

    #[test]
    fn unsupported_queries_and_huge_values_fall_back() {
        assert!(build(&[(5, sum_of(8, 8)), (5, Computation::Size), (5, sum_of(16, 8))]).is_none());
        assert!(
            build(&Vec::from_iter((0..=WINDOWS_MAX as i64).map(|width| (width, Computation::Size))))
                .is_none()
        );
        assert!(
            SlidingSums::default()
                .with_query(0, Range { after_us: -5, until_us: 4 }, Computation::Size)
                .is_none()
        );
        let decimals = build(&[(5, Computation::DecimalSum { offset: 8, is_average: false })]).unwrap();
        assert_eq!(observe(&decimals, &[(1, -3), (2, 10)], 2), Some(vec![Observed::Decimal(0, 7)]));
        assert_eq!(observe(&decimals, &[(1, 1 << 100), (2, -1 << 100)], 2), None);
    }

    fn number() -> impl Strategy<Value = i64> {
        prop_oneof![30 => -99..99_i64, 1 => any::<i64>()]
    }

    proptest! {
        #[test]
        fn results_match_naive_sums(
            mut rows in prop::collection::vec((0..30_i64, number()), 0..90),
            queries in prop::collection::vec((1..=WINDOWS_MAX as i64, 0..12_i64, 0..3_usize), 1..20),
            at_us in 0..35_i64,
        ) {
            rows.sort_by_key(|(time, _)| *time);
            let rows = Vec::from_iter(rows.iter().map(|(time, number)| (*time, i128::from(*number))));
            let expected = queries.iter().map(|(width_us, age_us, kind)| {
                let ages_us = age_us % width_us..*width_us;
                let inside = || rows.iter().filter(|(time, _)| ages_us.contains(&(at_us - time)));
                let sum = i64::try_from(inside().map(|(_, number)| number).sum::<i128>());
                match kind {
                    0 => Observed::Integer(inside().count() as i64),
                    1 => Observed::Bool(inside().next().is_some()),
                    _ => sum.map_or(Observed::Overflow, Observed::Integer),
                }
            });
            let kinds = [Computation::Size, Computation::Exists, sum_of(8, 8)];
            let mut sums = SlidingSums::default();
            for (query, (width_us, age_us, kind)) in queries.iter().enumerate() {
                let span = Range { after_us: -width_us, until_us: -(age_us % width_us) };
                sums = sums.with_query(query, span, kinds[*kind]).unwrap();
            }
            prop_assert_eq!(observe(&sums, &rows, at_us), Some(expected.collect()));
        }
    }
}
