//! Learns rules by sequential covering, as in CN2 (Clark and Niblett, 1989).
//!
//! A beam search finds the conjunction with the best F-measure. The events that it matches are removed, and
//! the search repeats. Rules are learned from the earlier events, and are kept only if they also find fraud
//! in the later ones.

use crate::{
    bins::{self, BinnedColumn, Condition, MISSING, Test, Totals},
    estimates::{Counts, Truth},
    sample::{Example, Scale},
};

/// The number of fraudulent examples that learning and validation need together.
pub const FRAUDS_MIN: usize = 30;

/// The share of the fraud that rules are learned from.
const LEARNING_SHARE: f64 = 0.75;

const CONDITIONS_MAX: usize = 3;
const BEAM_WIDTH: usize = 8;

/// The fraudulent examples that a rule must match while it is learned, and when it is validated.
const SUPPORT_MIN: f64 = 5.0;
const VALIDATION_SUPPORT_MIN: u64 = 2;

/// The factor by which a rule's precision must exceed the fraud rate in the validation period.
const LIFT_MIN: f64 = 2.0;

/// The squared beta of the F-measure. F0.5 prefers precision, because later rules add recall.
const BETA_SQUARED: f64 = 0.25;

/// The factor by which another condition must improve the F-measure.
const GAIN_MIN: f64 = 1.02;

/// The lower confidence bound of the precision from which a rule can decline events.
const DECLINE_PRECISION: f64 = 0.85;

/// The limits on the rules.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub rules: usize,
    /// The share of the events that the rules may send to review.
    pub review_share: f64,
    /// Whether a precise rule declines events, and so needs no reviews.
    pub may_decline: bool,
}

/// A conjunction of conditions, and the events that it matches but no earlier rule does.
#[derive(Clone, Debug)]
pub struct Rule {
    pub conditions: Vec<Condition>,
    pub learning: Counts,
    pub validation: Counts,
    /// A cautious estimate of the precision, from both periods.
    pub precision: f64,
    pub declines: bool,
}

impl Rule {
    pub fn matches(&self, example: &Example) -> bool {
        matches_all(&self.conditions, example)
    }
}

fn matches_all(conditions: &[Condition], example: &Example) -> bool {
    conditions.iter().all(|condition| condition.matches(example))
}

/// Returns the outcomes of some examples.
pub fn count<'e>(examples: impl IntoIterator<Item = &'e Example>) -> Counts {
    let mut counts = Counts::default();
    for example in examples {
        counts.add(example.truth, example.weight);
    }
    counts
}

/// Returns the examples, of some in time order, that are old enough for all labels to have arrived.
pub fn mature(examples: &[Example]) -> &[Example] {
    let length = examples.iter().take_while(|example| example.truth != Truth::Recent).count();
    &examples[..length]
}

/// Returns a round number that at most about `share` of the events exceed, unless the column has no values.
pub fn outlier_threshold(examples: &[Example], column: usize, share: f64) -> Option<f32> {
    let values = examples.iter().map(|example| (example.values[column], example.weight));
    let mut values = Vec::from_iter(values.filter(|(value, _)| !value.is_nan()));
    values.sort_by(|left, right| right.0.total_cmp(&left.0));

    // Even in a small file, the highest value can be an outlier.
    let mut remaining = (count(examples).weight() * share).max(f64::from(share > 0.0 && values.len() > 1));
    let (quantile, _) = *values.iter().find(|(_, weight)| {
        remaining -= weight;
        remaining < 0.0
    })?;

    // Rounding down could include a large group of equal values.
    let mut candidates = [1.0, 1.01, 1.02, 1.05].into_iter().map(|factor| bins::round(quantile * factor));
    candidates.find(|rounded| *rounded >= quantile).or(Some(quantile))
}

/// The objective of the search for one rule.
struct Goal {
    /// The weight of the fraud that is not yet covered.
    fraud: f64,
    /// The weight of the events that the rule may send to review.
    reviews: f64,
    may_decline: bool,
}

impl Goal {
    fn is_affordable(&self, totals: &Totals) -> bool {
        let declines = self.may_decline && totals.fraud >= totals.known * DECLINE_PRECISION.sqrt();
        declines || totals.all <= self.reviews
    }

    /// Returns the F-measure, up to a constant factor. The fraud that the reviewers cannot get to does not
    /// count, which steers the search toward rules that fit.
    fn quality(&self, totals: &Totals) -> f64 {
        let handled = if self.is_affordable(totals) { 1.0 } else { self.reviews / totals.all };
        totals.fraud * handled / (totals.known * handled + BETA_SQUARED * self.fraud)
    }
}

/// A candidate rule during the search.
struct Candidate {
    conditions: Vec<Condition>,
    totals: Totals,
    quality: f64,
}

impl Candidate {
    /// Returns the candidate with the higher quality, or the first if they tie.
    fn better(self, other: Candidate) -> Candidate {
        if other.quality > self.quality { other } else { self }
    }

    /// Returns whether two candidates test the same columns. The beam holds only one of them.
    fn resembles(&self, other: &Candidate) -> bool {
        let columns = |candidate: &Candidate| {
            let mut columns = Vec::from_iter(candidate.conditions.iter().map(|condition| condition.column));
            columns.sort_unstable();
            columns
        };
        columns(self) == columns(other)
    }
}

/// Examples that are split by time, and prepared for the search.
pub struct Learner<'e> {
    pub learning: &'e [Example],
    pub validation: &'e [Example],
    /// The columns of the learning period. An excluded one is `None`.
    columns: Vec<Option<BinnedColumn>>,
    totals: Vec<Totals>,
}

impl<'e> Learner<'e> {
    /// Splits examples that are in time order. Returns `None` if fewer than [`FRAUDS_MIN`] are fraud and old
    /// enough for all labels to have arrived, or if too many of those have the same time.
    pub fn new(examples: &'e [Example], scales: &[Scale]) -> Option<Learner<'e>> {
        // Where genuine events are still unknown, only fraud has labels, and every rule would look precise.
        let examples = mature(examples);

        let frauds = Vec::from_iter(examples.iter().filter(|example| example.truth == Truth::Fraud));
        if frauds.len() < FRAUDS_MIN {
            return None;
        }

        let split_us = frauds[(frauds.len() as f64 * LEARNING_SHARE) as usize].at_us;
        if frauds[FRAUDS_MIN / 2].at_us >= split_us {
            return None;
        }

        let (learning, validation) = examples.split_at(examples.partition_point(|it| it.at_us < split_us));
        let rows = Vec::from_iter(0..learning.len() as u32);
        let column =
            |(column, scale): (usize, &Scale)| Some(BinnedColumn::new(learning, &rows, column, *scale));
        Some(Learner {
            learning,
            validation,
            columns: scales.iter().enumerate().map(column).collect(),
            totals: learning.iter().map(Totals::of).collect(),
        })
    }

    /// Returns whether a column predicts fraud too well to have been known at the time of the event: values
    /// that occur only with fraud identify much of it, or the column is filled or nonzero only for fraud.
    pub fn leaks_label(&self, index: usize) -> bool {
        let Some(column) = &self.columns[index] else { return false };
        let histogram = column.histogram(&self.all_rows(), &self.totals);
        let sum = |bins: &mut dyn Iterator<Item = &Totals>| {
            bins.fold(Totals::default(), |sum, bin| sum.plus(bin, 1.0))
        };
        let is_pure = |totals: &Totals| totals.fraud >= totals.known * 0.98 && totals.support >= SUPPORT_MIN;

        let all = sum(&mut histogram.iter());
        let pure = sum(&mut histogram.iter().filter(|bin| is_pure(bin)));
        let present = all.plus(&histogram[usize::from(MISSING)], -1.0);

        // Some exports write zero for a missing number, such as the amount of a refund.
        let rows = self.learning.iter().zip(&self.totals);
        let nonzero = sum(&mut rows.filter(|(it, _)| it.values[index].abs() > 0.0).map(|(_, totals)| totals));
        let is_zero_unless_fraud = column.scale == Scale::Number
            && nonzero.support >= SUPPORT_MIN
            && nonzero.fraud >= nonzero.known * 0.95
            && nonzero.known - nonzero.fraud <= (all.known - all.fraud) * 0.01;

        // An extreme number, such as an amount, can legitimately be all fraud. A category hardly ever is.
        let share_max = if column.scale == Scale::Category { 0.1 } else { 0.5 };
        pure.fraud >= all.fraud * share_max || is_pure(&present) || is_zero_unless_fraud
    }

    /// Returns the precision of a condition on its own, in parts per million.
    pub fn relevance(&self, condition: &Condition) -> u32 {
        let matched = count(self.learning.iter().filter(|example| condition.matches(example)));
        matched.precision().map_or(0, |precision| (precision.value * 1e6) as u32)
    }

    /// Keeps rules from testing a column.
    pub fn exclude(&mut self, column: usize) {
        self.columns[column] = None;
    }

    fn all_rows(&self) -> Vec<u32> {
        (0..self.learning.len() as u32).collect()
    }

    /// Learns rules. `proceed` is called before each search, and can cancel the work.
    ///
    /// # Errors
    ///
    /// Returns the error of `proceed`.
    pub fn learn<E>(
        &self,
        limits: Limits,
        proceed: &mut dyn FnMut() -> Result<(), E>,
    ) -> Result<Vec<Rule>, E> {
        let learning = count(self.learning);
        let validation = count(self.validation);
        let fraud_rate = validation.precision().map_or(1.0, |rate| rate.value);

        let mut rules = Vec::new();
        let mut uncovered = self.all_rows();
        let mut earlier = Vec::from_iter(self.learning);
        let mut later = Vec::from_iter(self.validation);
        let mut review_share = limits.review_share;

        // A rule that fails validation still covers its events, so that the search finds another.
        for _ in 0..2 * limits.rules {
            proceed()?;
            let reviews = review_share * learning.weight();
            let Some(conditions) = self.search(&uncovered, reviews, limits.may_decline) else { break };

            let is_match = |example: &Example| matches_all(&conditions, example);
            uncovered.retain(|row| !is_match(&self.learning[*row as usize]));
            let covered = Vec::from_iter(earlier.iter().copied().filter(|example| is_match(example)));
            let confirmed = Vec::from_iter(later.iter().copied().filter(|example| is_match(example)));
            let Some(precision) = count(covered.iter().chain(&confirmed).copied()).precision() else { break };

            let rule = Rule {
                conditions,
                learning: count(covered),
                validation: count(confirmed),
                precision: precision.low,
                declines: limits.may_decline && precision.low >= DECLINE_PRECISION,
            };
            let is_confirmed = rule.validation.frauds.count >= VALIDATION_SUPPORT_MIN
                && rule.validation.precision().is_some_and(|it| it.low > (fraud_rate * LIFT_MIN).min(0.5));
            let shares = [(rule.learning, learning), (rule.validation, validation)];
            let [before, after] = shares.map(|(part, all)| part.weight() / all.weight());
            let share = if rule.declines { 0.0 } else { before.max(after) };

            if is_confirmed && share <= review_share {
                review_share -= share;
                earlier.retain(|example| !rule.matches(example));
                later.retain(|example| !rule.matches(example));
                rules.push(rule);
            }
            if rules.len() == limits.rules {
                break;
            }
        }

        Ok(rules)
    }

    /// Returns the best rule for the examples at `rows` that needs at most `reviews`.
    fn search(&self, rows: &[u32], reviews: f64, may_decline: bool) -> Option<Vec<Condition>> {
        let fraud: f64 = rows.iter().map(|row| self.totals[*row as usize].fraud).sum();
        let goal = Goal { fraud, reviews, may_decline };

        let mut best: Option<Candidate> = None;
        let mut beam = vec![Vec::new()];
        for _ in 0..CONDITIONS_MAX {
            let mut grown = Vec::new();
            let mut affordable = Vec::new();
            for conditions in &beam {
                let matched = self.matching(rows, conditions);
                for (index, column) in self.columns.iter().enumerate() {
                    let Some(column) = column else { continue };
                    let [best, best_affordable] = self.refine(&matched, conditions, (index, column), &goal);
                    grown.extend(best);
                    affordable.extend(best_affordable);
                }
            }

            let winner = affordable.into_iter().reduce(Candidate::better);
            if let Some(winner) = winner
                && best.as_ref().is_none_or(|best| winner.quality > best.quality * GAIN_MIN)
            {
                best = Some(winner);
            }

            grown.sort_by(|left, right| right.quality.total_cmp(&left.quality));
            let mut distinct = Vec::<Candidate>::new();
            for candidate in grown {
                if distinct.len() < BEAM_WIDTH && !distinct.iter().any(|other| other.resembles(&candidate)) {
                    distinct.push(candidate);
                }
            }
            beam = distinct.into_iter().map(|candidate| candidate.conditions).collect();
        }

        let best = self.prune(rows, self.polish(rows, best?, &goal), &goal);
        debug_assert!(best.totals.support >= SUPPORT_MIN, "the rule covers too little fraud");
        Some(best.conditions)
    }

    /// Chooses each condition of a rule again given the others, which an early one did not depend on.
    fn polish(&self, rows: &[u32], mut rule: Candidate, goal: &Goal) -> Candidate {
        for _ in 0..rule.conditions.len() {
            rule.conditions.rotate_left(1);
            let others = rule.conditions[..rule.conditions.len() - 1].to_vec();
            let tested = rule.conditions[others.len()].column;
            let matched = self.matching(rows, &others);

            for (index, column) in self.columns.iter().enumerate() {
                let Some(column) = column else { continue };

                // The quantiles of all fraud can be far from the boundary of this one pattern.
                let finer = (index == tested)
                    .then(|| BinnedColumn::new(self.learning, &matched, index, column.scale));
                let column = finer.as_ref().unwrap_or(column);

                let [_, affordable] = self.refine(&matched, &others, (index, column), goal);
                rule = affordable.into_iter().fold(rule, Candidate::better);
            }
        }

        rule
    }

    /// Removes the conditions that a better choice of the others has made unnecessary.
    fn prune(&self, rows: &[u32], mut rule: Candidate, goal: &Goal) -> Candidate {
        for position in (0..rule.conditions.len()).rev() {
            let mut conditions = rule.conditions.clone();
            conditions.remove(position);

            let matched = self.matching(rows, &conditions).into_iter();
            let totals =
                matched.fold(Totals::default(), |sum, row| sum.plus(&self.totals[row as usize], 1.0));
            let quality = goal.quality(&totals);
            if !conditions.is_empty() && goal.is_affordable(&totals) && quality * GAIN_MIN >= rule.quality {
                rule = Candidate { conditions, totals, quality };
            }
        }

        rule
    }

    /// Returns those of `rows` whose examples meet all conditions.
    fn matching(&self, rows: &[u32], conditions: &[Condition]) -> Vec<u32> {
        let is_match = |row: &u32| matches_all(conditions, &self.learning[*row as usize]);
        rows.iter().copied().filter(is_match).collect()
    }

    /// Adds a test of one column to the `conditions` that the examples at `rows` meet. Returns the best
    /// result, and the best affordable one.
    fn refine(
        &self,
        rows: &[u32],
        conditions: &[Condition],
        (index, column): (usize, &BinnedColumn),
        goal: &Goal,
    ) -> [Option<Candidate>; 2] {
        let histogram = column.histogram(rows, &self.totals);
        let weight: f64 = histogram.iter().map(|bin| bin.all).sum();

        let mut best: [Option<(Test, Totals, f64)>; 2] = [None; 2];
        column.visit_tests(&histogram, |test, totals| {
            if totals.support < SUPPORT_MIN || totals.all > weight - 0.5 {
                return;
            }

            let quality = goal.quality(&totals);
            for slot in &mut best[..1 + usize::from(goal.is_affordable(&totals))] {
                if slot.is_none_or(|(_, _, known)| quality > known) {
                    *slot = Some((test, totals, quality));
                }
            }
        });

        best.map(|best| {
            let (test, totals, quality) = best?;
            let conditions = [conditions, &[Condition { column: index, test }]].concat();
            Some(Candidate { conditions, totals, quality })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};
    use std::convert::Infallible;

    const SCALES: [Scale; 3] = [Scale::Number, Scale::Category, Scale::Number];
    const LIMITS: Limits = Limits { rules: 10, review_share: 0.2, may_decline: false };

    /// Returns events with an amount below 1,000, one of ten countries, and noise.
    fn examples(is_fraud: impl Fn(i64, [f32; 3]) -> bool) -> Vec<Example> {
        let mut random = StdRng::seed_from_u64(3);
        let example = |at_us| {
            let values = [1000, 10, 1000].map(|end| random.random_range(0..end) as f32);
            let truth = if is_fraud(at_us, values) { Truth::Fraud } else { Truth::Genuine };
            Example { at_us, truth, weight: 1.0, values: values.into() }
        };
        (0..20_000).map(example).collect()
    }

    fn learn(examples: &[Example], limits: Limits) -> Vec<Rule> {
        Learner::new(examples, &SCALES).unwrap().learn::<Infallible>(limits, &mut || Ok(())).unwrap()
    }

    #[test]
    fn finds_planted_patterns() {
        let examples =
            examples(|_, [amount, country, _]| amount >= 980.0 || country == 3.0 && amount < 200.0);
        let rules = learn(&examples, LIMITS);

        let flagged = count(examples.iter().filter(|it| rules.iter().any(|rule| rule.matches(it))));
        assert!(flagged.precision().unwrap().value > 0.95, "{rules:#?}");
        assert!(flagged.recall(&count(&examples)).unwrap().value > 0.95, "{rules:#?}");
        assert!(rules.iter().flat_map(|rule| &rule.conditions).all(|it| it.column != 2), "{rules:#?}");
    }

    #[test]
    fn learns_nothing_from_noise_or_from_a_pattern_that_has_ended() {
        assert!(learn(&examples(|at_us, _| at_us % 97 == 0), LIMITS).is_empty());

        let ended = examples(|at_us, [amount, ..]| at_us < 10_000 && amount >= 990.0 || at_us % 97 == 0);
        assert!(learn(&ended, LIMITS).is_empty());
    }

    #[test]
    fn stays_within_the_review_budget() {
        let examples = examples(|at_us, [amount, ..]| amount >= 900.0 && at_us % 2 == 0);
        let rules = learn(&examples, Limits { review_share: 0.03, may_decline: true, ..LIMITS });

        let flagged = count(examples.iter().filter(|it| rules.iter().any(|rule| rule.matches(it))));
        assert!((300..=600).contains(&flagged.events()), "{flagged:?}");
        assert!(rules.iter().all(|rule| !rule.declines));
    }

    #[test]
    fn unknown_events_do_not_count_against_a_rule() {
        let mut examples = examples(|_, [amount, ..]| amount >= 900.0);
        for example in examples.iter_mut().filter(|it| it.truth == Truth::Fraud && it.at_us % 5 != 0) {
            example.truth = Truth::Stopped;
        }

        let rules = learn(&examples, Limits { may_decline: true, ..LIMITS });
        assert!(rules[0].declines && rules[0].validation.unknown.count > 300, "{rules:#?}");
    }

    #[test]
    fn detects_leaks_and_too_little_data() {
        let mut examples = examples(|at_us, [_, country, _]| country == 0.0 && at_us % 2 == 0);
        for example in &mut examples {
            let is_reported = example.truth == Truth::Fraud && example.at_us % 20 == 0;
            example.values[0] = f32::from(example.truth == Truth::Fraud);
            example.values[2] = if is_reported { 1.0 } else { f32::NAN };
        }

        let learner = Learner::new(&examples, &SCALES).unwrap();
        assert_eq!([0, 1, 2].map(|column| learner.leaks_label(column)), [true, false, true]);
        assert!(Learner::new(&examples[..300], &SCALES).is_none());
    }

    #[test]
    fn detects_a_status_that_only_some_fraud_gets() {
        let mut examples = examples(|at_us, _| at_us % 20 == 0);
        for example in examples.iter_mut().filter(|it| it.at_us % 100 == 0) {
            example.values[1] = 10.0;
        }

        assert!(Learner::new(&examples, &SCALES).unwrap().leaks_label(1));
    }

    #[test]
    fn detects_a_number_that_is_zero_except_for_some_fraud() {
        let leaks = |is_set: fn(i64) -> bool| {
            let mut examples = examples(|at_us, _| at_us % 20 == 0);
            for example in &mut examples {
                example.values[0] *= f32::from(is_set(example.at_us));
            }
            Learner::new(&examples, &SCALES).unwrap().leaks_label(0)
        };

        assert!(leaks(|at_us| at_us % 100 == 0 || at_us == 1));
        assert!(!leaks(|at_us| at_us % 100 < 2));
    }

    #[test]
    fn outlier_threshold_is_round_and_rarely_exceeded() {
        assert_eq!(outlier_threshold(&examples(|_, _| false), 0, 0.047), Some(960.0));
    }
}
