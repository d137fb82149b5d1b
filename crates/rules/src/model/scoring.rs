//! Maps the points of the matched rules to a score and a level.

use super::{evaluation::ObservedEvent, logic::RuleLogic, rule::Rule};
use std::{borrow::Cow, collections::BTreeMap};
use tollgate_cel::{ExpressionId, Missing};
use tollgate_schema::value::Value;

pub(crate) const SCORE_MAX: i64 = 100;

/// The maximum number of scoring groups in a policy.
pub(crate) const GROUPS_MAX: usize = 32;

/// The compiled `[score]` section and levels of a policy.
#[derive(Debug)]
pub struct Scoring {
    /// The name of each group and the cap on the total points of its rules.
    pub groups: Vec<(String, i64)>,
    /// The score for each point total, starting at `points_min`.
    pub(crate) scores: Vec<i16>,
    pub(crate) points_min: i64,
    /// The minimum percentage of rules that must be evaluated to produce a score.
    pub coverage_min: i64,
    /// The levels in descending order of threshold.
    pub(crate) levels: Vec<Level>,
    /// If set, `scores` applies only to events for which the formula has no value.
    pub formula: Option<ScoreFormula>,
}

/// A `value` in `[score]` that depends on more than the points.
#[derive(Debug)]
pub struct ScoreFormula {
    pub text: String,
    pub(crate) expression: ExpressionId,
    pub uses_points: bool,
}

impl ScoreFormula {
    /// Returns the values that the formula is evaluated with.
    pub(crate) fn event<'e>(&self, event: &'e [Value], points: i64) -> Cow<'e, [Value]> {
        if self.uses_points { [event, &[Value::BigInt(points)]].concat().into() } else { event.into() }
    }

    /// Returns the clamped score. An overflow or a fault of the event gives the highest score, so that a huge
    /// or missing amount cannot avoid it.
    #[inline(never)]
    pub(crate) fn score(
        &self,
        logic: &RuleLogic,
        observed: &ObservedEvent<'_>,
        points: i64,
    ) -> Result<i16, Missing> {
        let program = &logic.program;
        let event = self.event(observed.event, points);
        let ObservedEvent { at_us, observations, .. } = *observed;
        let observed = ObservedEvent { event: &event, at_us, observations };

        let score = match program.value(self.expression, &event, at_us, observations) {
            Ok(value) => ScoreFormula::truncate(&value).unwrap_or(0),
            Err(_) if program.value_overflows(self.expression, &event, at_us, observations) => SCORE_MAX,
            Err(_) if logic.overflows_scan_limit(self.expression, &observed) => SCORE_MAX,
            Err(_) if logic.fault(self.expression, &observed).is_some() => SCORE_MAX,
            Err(missing) => return Err(missing),
        };

        Ok(score.clamp(0, SCORE_MAX) as i16)
    }

    /// Converts a number to the nearest `i64` toward zero.
    pub(crate) fn truncate(value: &Value) -> Option<i64> {
        match value {
            Value::Float(number) if number.is_finite() => Some(*number as i64),
            Value::Decimal(number) => {
                Some((number.0 / 1_000_000_000_000).clamp(i64::MIN.into(), i64::MAX.into()) as i64)
            }
            value => value.as_integer(),
        }
    }
}

#[derive(Debug)]
pub struct Level {
    pub(crate) from: i64,
    /// The fewest points that reach the level, if any do. They can exceed the total of the current rules.
    pub(crate) points: Option<i64>,
    pub level: String,
    pub action: String,
}

impl Scoring {
    /// Returns the total points of the matched rules, with each group capped.
    pub fn points<'a>(&self, hits: impl Iterator<Item = &'a Rule>) -> i64 {
        let mut points = 0;
        let mut groups = [0; GROUPS_MAX];
        for rule in hits {
            match rule.group {
                Some(group) => groups[group] += rule.points,
                None => points += rule.points,
            }
        }

        let grouped: i64 = groups.iter().zip(&self.groups).map(|(points, (_, cap))| points.min(cap)).sum();
        points.saturating_add(grouped)
    }

    pub fn score<'a>(&self, hits: impl Iterator<Item = &'a Rule>) -> i16 {
        // A group with a negative cap compiles, although it cannot be deployed.
        self.scores[(self.points(hits).max(self.points_min) - self.points_min) as usize]
    }

    pub fn level(&self, score: i64) -> &Level {
        debug_assert!(self.levels.is_sorted_by(|high, low| high.from >= low.from), "levels must descend");

        let reached = self.levels.iter().find(|level| score >= level.from);
        reached.or(self.levels.last()).expect("a score has levels")
    }

    /// Returns the fewest points that reach a level whose action `is_wanted`. A formula that depends on the
    /// event is assumed to add nothing to the points.
    pub fn points_for(&self, is_wanted: impl Fn(&str) -> bool) -> Option<i64> {
        self.levels.iter().filter(|level| is_wanted(&level.action)).filter_map(|level| level.points).min()
    }

    /// Returns an upper bound on the score that `rules` can produce, accounting for group caps and first-hit
    /// decision tables.
    pub(crate) fn highest_score(&self, rules: &[Rule]) -> i16 {
        let mut best_rows: BTreeMap<_, &Rule> = BTreeMap::new();
        let positive = || rules.iter().filter(|rule| rule.points > 0);
        for row in positive().filter(|rule| rule.first_hit_table.is_some()) {
            let best = best_rows.entry((row.first_hit_table, row.group)).or_insert(row);
            *best = std::cmp::max_by_key(*best, row, |row| row.points);
        }

        let standalone = positive().filter(|rule| rule.first_hit_table.is_none());
        let points = self.points(standalone.chain(best_rows.into_values())).max(self.points_min);

        // The score function is not necessarily monotonic.
        self.scores[..=(points - self.points_min) as usize].iter().copied().max().unwrap_or(0)
    }
}
