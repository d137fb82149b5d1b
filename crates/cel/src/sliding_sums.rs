//! The commonest questions about a history: how many rows each of some sliding windows has, and what one of
//! their columns adds up to. Such windows lie one within the other, so one count and one sum, noted at each
//! window's beginning, answer all of them, and no row has to be kept. Never knows: where the rows are.

use crate::{
    aggregate::Range,
    column_sums::{Computation, put_result},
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

/// The bytes of a DECIMAL, which no integer has.
const DECIMAL_WIDTH: usize = size_of::<i128>();

#[derive(Debug, Default)]
pub(crate) struct SlidingSums {
    /// Where the windows begin for an event at time 0, the shortest first.
    beginnings_us: Vec<i64>,
    /// Offset and width of the column that is summed up.
    summand: Option<(usize, usize)>,
    answers: Vec<Answer>,
}

#[derive(Debug)]
struct Answer {
    question: usize,
    window: usize,
    computation: Computation,
}

/// How many rows there are, and what they add up to.
type CountAndSum = (i64, i128);

/// The totals of the windows that a scan has completed.
struct ClosedWindows<'a> {
    beginnings_us: &'a [i64],
    at_us: i64,
    totals: ArrayVec<CountAndSum, WINDOWS_MAX>,
}

impl ClosedWindows<'_> {
    /// Leaves the windows that a row of that time is too old for, and answers where the next one begins.
    #[inline(always)]
    fn leave_windows(&mut self, time_us: i64, totals: CountAndSum) -> Option<i64> {
        loop {
            let after_us = self.at_us.saturating_add(*self.beginnings_us.get(self.totals.len())?);
            if time_us > after_us {
                return Some(after_us);
            }
            self.totals.push(totals);
        }
    }
}

/// The rows of a history that are not later than an event.
pub(crate) struct PastRows<'a, F> {
    pub(crate) facts: &'a F,
    pub(crate) entity: usize,
    pub(crate) history: usize,
    /// Where they have their time.
    pub(crate) time_offset: usize,
    pub(crate) at_us: i64,
}

impl SlidingSums {
    /// The same with one more question, about all rows of a span around the event. `None` if it is of another
    /// kind.
    pub(crate) fn with(mut self, question: usize, span: Range, computation: Computation) -> Option<Self> {
        let summand = match computation {
            Computation::Size | Computation::Exists => self.summand,
            Computation::IntegerSum { offset, width, .. } => Some((offset, width)),
            Computation::DecimalSum { offset, .. } => Some((offset, DECIMAL_WIDTH)),
            _ => return None,
        };
        let window = self.beginnings_us.partition_point(|other| *other > span.after_us);
        if self.beginnings_us.get(window) != Some(&span.after_us) {
            self.beginnings_us.insert(window, span.after_us);
            self.answers.iter_mut().for_each(|other| other.window += usize::from(other.window >= window));
        }
        self.answers.push(Answer { question, window, computation });
        let has_one_summand =
            std::mem::replace(&mut self.summand, summand).is_none_or(|it| Some(it) == summand);
        (span.until_us == 0 && has_one_summand && self.beginnings_us.len() <= WINDOWS_MAX).then_some(self)
    }

    /// Answers all questions, and says how many rows that took. `None`, and no answer, if a number is so
    /// large that the order of the rows might matter. `answers`: the places from the question `first` on.
    #[inline]
    pub(crate) fn observe(
        &self,
        past: PastRows<'_, impl RuleInputs>,
        first: usize,
        answers: &mut [Observed],
    ) -> Option<usize> {
        let mut notes =
            ClosedWindows { beginnings_us: &self.beginnings_us, at_us: past.at_us, totals: ArrayVec::new() };
        let is_regular = Cell::new(true);
        let all = match self.summand {
            None => past.add_up(|_| 0, &mut notes),
            Some((offset, 8)) => past.add_up(move |row| row.integer(offset, 8).into(), &mut notes),
            Some((offset, DECIMAL_WIDTH)) => {
                let summand = |row: RowRef<'_>| {
                    let number = decimal_at(&row, offset);
                    is_regular.set(is_regular.get() & (number.unsigned_abs() <= SUMMAND_MAX));
                    number
                };
                past.add_up(summand, &mut notes)
            }
            Some((offset, width)) => past.add_up(move |row| row.integer(offset, width).into(), &mut notes),
        };
        if !is_regular.get() {
            return None;
        }
        for Answer { question, window, computation } in &self.answers {
            let (count, sum) = *notes.totals.get(*window).unwrap_or(&all);
            let answer = &mut answers[question - first];
            match *computation {
                Computation::Size => *answer = Observed::Integer(count),
                Computation::IntegerSum { is_average, .. } => {
                    put_result(answer, sum, Kind::Integer, is_average, count);
                }
                Computation::DecimalSum { is_average, .. } => {
                    put_result(answer, sum, Kind::Decimal, is_average, count);
                }
                _ => *answer = Observed::Truth(count > 0),
            }
        }
        Some(all.0 as usize)
    }
}

impl<'a, F: RuleInputs> PastRows<'a, F> {
    /// Walks as far as the longest window goes, and answers the totals of all that it has seen.
    #[inline(never)]
    fn add_up(self, summand: impl Fn(RowRef<'a>) -> i128, notes: &mut ClosedWindows<'_>) -> CountAndSum {
        let PastRows { facts, entity, history, time_offset, at_us } = self;
        let start = ScanPosition { time_offset, after_us: i64::MAX, totals: (0, 0) };
        // Each way has a cursor of its own: one that the slower way may borrow can't stay in registers.
        if let Some(rows) = facts.rows_together(entity, history, at_us) {
            let mut cursor = start;
            rows.visit_without_strings(
                #[inline(always)]
                |row| cursor.take(row, &summand, notes),
            );
            return cursor.totals;
        }
        let mut cursor = start;
        facts.visit_history(entity, history, at_us, |row| cursor.take(row, &summand, notes));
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
    /// False if the row is too old for all windows.
    #[inline(always)]
    fn take<'a>(
        &mut self,
        row: RowRef<'a>,
        summand: impl Fn(RowRef<'a>) -> i128,
        notes: &mut ClosedWindows<'_>,
    ) -> bool {
        let time_us = row.integer(self.time_offset, 8);
        if time_us <= self.after_us {
            // The loop over rows is to have the registers, not the one over windows.
            std::hint::cold_path();
            let Some(after_us) = notes.leave_windows(time_us, self.totals) else { return false };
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

    /// Rows of a time and a number, oldest first.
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

    fn of(questions: &[(i64, Computation)]) -> Option<SlidingSums> {
        questions.iter().enumerate().try_fold(
            SlidingSums::default(),
            |sums, (question, (width_us, computation))| {
                sums.with(question, Range { after_us: -width_us, until_us: 0 }, *computation)
            },
        )
    }

    fn observe(sums: &SlidingSums, rows: &[(i64, i128)], at_us: i64) -> Option<Vec<Observed>> {
        let row = |(time, number): &(i64, i128)| [&time.to_le_bytes()[..], &number.to_le_bytes()].concat();
        let facts = &Rows(rows.iter().map(row).collect());
        let mut answers = vec![Observed::Text("of the event before".into()); sums.answers.len()];
        sums.observe(PastRows { facts, entity: 0, history: 0, time_offset: 0, at_us }, 0, &mut answers)?;
        Some(answers)
    }

    #[test]
    fn other_questions_and_enormous_numbers_are_left_to_the_walk() {
        assert!(of(&[(5, sum_of(8, 8)), (5, Computation::Size), (5, sum_of(16, 8))]).is_none());
        assert!(
            of(&Vec::from_iter((0..=WINDOWS_MAX as i64).map(|width| (width, Computation::Size)))).is_none()
        );
        assert!(
            SlidingSums::default().with(0, Range { after_us: -5, until_us: 4 }, Computation::Size).is_none()
        );
        let decimals = of(&[(5, Computation::DecimalSum { offset: 8, is_average: false })]).unwrap();
        assert_eq!(observe(&decimals, &[(1, -3), (2, 10)], 2), Some(vec![Observed::Decimal(0, 7)]));
        assert_eq!(observe(&decimals, &[(1, 1 << 100), (2, -1 << 100)], 2), None);
    }

    fn number() -> impl Strategy<Value = i64> {
        prop_oneof![30 => -99..99_i64, 1 => any::<i64>()]
    }

    proptest! {
        #[test]
        fn each_window_has_what_a_list_has(
            mut rows in prop::collection::vec((0..30_i64, number()), 0..90),
            questions in prop::collection::vec((1..=WINDOWS_MAX as i64, 0..3_usize), 1..20),
            at_us in 0..35_i64,
        ) {
            rows.sort_by_key(|(time, _)| *time);
            let rows = Vec::from_iter(rows.iter().map(|(time, number)| (*time, i128::from(*number))));
            let expected = questions.iter().map(|(width_us, kind)| {
                let inside = || rows.iter().filter(|(time, _)| at_us - width_us < *time && *time <= at_us);
                let sum = i64::try_from(inside().map(|(_, number)| number).sum::<i128>());
                match kind {
                    0 => Observed::Integer(inside().count() as i64),
                    1 => Observed::Truth(inside().next().is_some()),
                    _ => sum.map_or(Observed::Overflow, Observed::Integer),
                }
            });
            let kinds = [Computation::Size, Computation::Exists, sum_of(8, 8)];
            let asked = Vec::from_iter(questions.iter().map(|(width_us, kind)| (*width_us, kinds[*kind])));
            let sums = of(&asked).unwrap();
            prop_assert_eq!(observe(&sums, &rows, at_us), Some(expected.collect()));
        }
    }
}
