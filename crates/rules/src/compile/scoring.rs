//! Compiles the `[score]` section and levels. The score of every possible point total is precomputed, so an
//! invalid formula is detected at compile time.

use super::PolicyCompiler;
use crate::model::{Level, Rule, SCORE_MAX, Scoring};
use tollgate_cel::{Compiler, Names, Observations, Variable};
use tollgate_schema::{types::Type, value::Value};

/// The limit on total points, which bounds the size of the score table.
const POINTS_MAX: i64 = 100_000;

/// The default score formula.
const DEFAULT_FORMULA: &str = "math.least(math.greatest(points, 0), 100)";

impl PolicyCompiler<'_> {
    pub(super) fn scoring(&mut self, rules: &[Rule], groups: &[(String, i64)]) -> Option<Scoring> {
        let score = self.definition.score.as_ref().filter(|_| self.is_synchronous())?;
        let at = self.definition.policy.span().start;
        let sum = |sign: i64| {
            let points = rules.iter().map(|rule| rule.points).filter(|points| points.signum() == sign);
            points.fold(0i64, i64::saturating_add)
        };
        let (points_min, points_max) = (sum(-1), sum(1));
        if points_min < -POINTS_MAX || points_max > POINTS_MAX {
            self.diagnostics.error(at, format!("the points of all rules add up to more than {POINTS_MAX}"));
            return None;
        }
        let (text, span) = match &score.value {
            Some(value) => (value.get_ref().as_str(), value.span()),
            None => (DEFAULT_FORMULA, 0..0),
        };
        let points = Variable { name: "points".to_string(), column_type: Type::BigInt, nullable: false };
        let names = Names {
            catalog: self.context.catalog,
            variables: vec![points],
            entities: Vec::new(),
            lists: Vec::new(),
            files: &[],
        };
        let mut compiler = Compiler::new(names);
        let value = match compiler.value(text) {
            Ok(value) => value,
            Err(error) => {
                self.diagnostics.error_in_text(span, error.at, error.message);
                return None;
            }
        };
        let (program, no_observations) = (compiler.finish(), Observations::default());
        let mut scores = Vec::with_capacity((points_max - points_min + 1) as usize);
        for points in points_min..=points_max {
            let score = program.value(value, &[Value::BigInt(points)], 0, &no_observations).ok();
            let score =
                score.as_ref().and_then(truncate_to_integer).filter(|score| (0..=SCORE_MAX).contains(score));
            let Some(score) = score else {
                let message = format!(
                    "the score for {points} points is not a number from 0 to 100; clamp it, for example \
                     with math.least(points, 100)"
                );
                self.diagnostics.error(span.start, message);
                return None;
            };
            scores.push(score as i16);
        }
        let coverage_min = score.coverage.as_ref().map_or(1, |coverage| *coverage.get_ref());
        let levels = self.levels(at)?;
        Some(Scoring { groups: groups.to_vec(), scores, points_min, coverage_min, levels })
    }

    fn levels(&mut self, at: usize) -> Option<Vec<Level>> {
        let mut levels: Vec<Level> = Vec::new();
        for definition in &self.definition.levels {
            let from = *definition.from.get_ref();
            if levels.iter().any(|known| known.from == from) {
                let message = format!("two levels start at {from}");
                self.diagnostics.error(definition.from.span().start, message);
            }
            let (level, at) = (&definition.level, definition.from.span().start);
            if from > SCORE_MAX {
                let message = format!(
                    "level {level} is unreachable because the maximum score is {SCORE_MAX}; scale the \
                     points, for example with `value = \"points / 2\"` in [score]"
                );
                self.diagnostics.mistake(at, message);
            }
            levels.push(Level { from, level: definition.level.clone(), action: definition.action.clone() });
        }
        levels.sort_by_key(|level| std::cmp::Reverse(level.from));
        if levels.last().is_none_or(|lowest| lowest.from > 0) {
            self.diagnostics.error(at, "no [[level]] starts at 0, so the lowest scores have no action");
            return None;
        }
        Some(levels)
    }
}

/// Converts a score to an integer, discarding any fraction.
fn truncate_to_integer(value: &Value) -> Option<i64> {
    match value {
        Value::Float(number) if number.is_finite() => Some(*number as i64),
        Value::Decimal(number) => i64::try_from(number.0 / 1_000_000_000_000).ok(),
        value => value.as_integer(),
    }
}
