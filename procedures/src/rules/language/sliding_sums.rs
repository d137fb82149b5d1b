//! The commonest questions about a history: how many rows each of some sliding windows has, and what one of
//! their columns adds up to. Such windows lie one within the other, so one count and one sum, noted at each
//! window's beginning, answer all of them, and no row has to be kept. Never knows: where the rows are.

use tollgate_schema::row::RowRef;

use super::{
    column_sums::{Computation, result},
    facts::Facts,
    filter::decimal_at,
    observed::Observed,
    scalar::Kind,
    tally::Range,
    totals::SUMMAND_MAX,
};

const WINDOWS_MAX: usize = 12;

/// The bytes of a DECIMAL, which no integer has.
const DECIMAL_WIDTH: usize = size_of::<i128>();

#[derive(Debug, Default)]
pub(super) struct SlidingSums {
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

/// The count and the sum of each window.
type Notes = [(i64, i128); WINDOWS_MAX];

/// The rows of a history that are not later than an event.
pub(super) struct PastRows<'a, F> {
    pub(super) facts: &'a F,
    pub(super) entity: usize,
    pub(super) history: usize,
    /// Where they have their time.
    pub(super) time_offset: usize,
    pub(super) at_us: i64,
}

impl SlidingSums {
    /// The same with one more question, about all rows of a span around the event. `None` if it is of another
    /// kind.
    pub(super) fn with(mut self, question: usize, span: Range, computation: Computation) -> Option<Self> {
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
    pub(super) fn observe(
        &self,
        past: PastRows<'_, impl Facts>,
        first: usize,
        answers: &mut [Observed],
    ) -> Option<usize> {
        let (mut notes, mut is_regular) = ([(0, 0); WINDOWS_MAX], true);
        let count = match self.summand {
            None => self.note(past, |_| 0, &mut notes),
            Some((offset, 8)) => self.note(past, move |row| row.integer(offset, 8).into(), &mut notes),
            Some((offset, DECIMAL_WIDTH)) => {
                let summand = |row: RowRef<'_>| {
                    let number = decimal_at(&row, offset);
                    is_regular &= number.unsigned_abs() <= SUMMAND_MAX;
                    number
                };
                self.note(past, summand, &mut notes)
            }
            Some((offset, width)) => {
                self.note(past, move |row| row.integer(offset, width).into(), &mut notes)
            }
        };
        if !is_regular {
            return None;
        }
        for Answer { question, window, computation } in &self.answers {
            let (count, sum) = notes[*window];
            let answer = &mut answers[question - first];
            match *computation {
                Computation::Size => *answer = Observed::Integer(count),
                Computation::IntegerSum { is_average: false, .. } if i64::try_from(sum).is_ok() => {
                    *answer = Observed::Integer(sum as i64);
                }
                Computation::IntegerSum { is_average, .. } => {
                    *answer = result(sum, Kind::Integer, is_average, count)
                }
                Computation::DecimalSum { is_average, .. } => {
                    *answer = result(sum, Kind::Decimal, is_average, count)
                }
                _ => *answer = Observed::Truth(count > 0),
            }
        }
        Some(count as usize)
    }

    /// Walks as far as the longest window goes, and answers its count.
    #[inline(always)]
    fn note<'a>(
        &self,
        PastRows { facts, entity, history, time_offset, at_us }: PastRows<'a, impl Facts>,
        mut summand: impl FnMut(RowRef<'a>) -> i128,
        notes: &mut Notes,
    ) -> i64 {
        let mut beginnings_us = self.beginnings_us.iter().map(|span_us| at_us.saturating_add(*span_us));
        let Some(mut after_us) = beginnings_us.next() else { return 0 };
        let (mut window, mut count, mut sum) = (0, 0_i64, 0_i128);
        facts.visit_history_without_strings(
            entity,
            history,
            at_us,
            #[inline(always)]
            |row| {
                while row.integer(time_offset, 8) <= after_us {
                    let Some(next_us) = beginnings_us.next() else { return false };
                    notes[window] = (count, sum);
                    (window, after_us) = (window + 1, next_us);
                }
                (count, sum) = (count.wrapping_add(1), sum.wrapping_add(summand(row)));
                true
            },
        );
        notes[window..self.beginnings_us.len()].fill((count, sum));
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tollgate_schema::value::Value;

    /// Rows of a time and a number, oldest first.
    struct Rows(Vec<Vec<u8>>);

    impl Facts for Rows {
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
