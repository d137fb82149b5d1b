//! Compiles the `[score]` section and levels. If the score depends only on the points, it is precomputed for
//! every possible total, so an invalid formula is detected at compile time.

use super::PolicyCompiler;
use crate::model::{GROUPS_MAX, Level, Rule, SCORE_MAX, ScoreFormula, Scoring};
use tollgate_cel::{Compiler, ExpressionId, Names, Observations, Program, Variable};
use tollgate_schema::{types::Type, value::Value};
use toml::Spanned;

/// The limit on total points, which bounds the size of the score table.
const POINTS_MAX: i64 = 100_000;

/// The default score formula.
const DEFAULT_FORMULA: &str = "math.least(math.greatest(points, 0), 100)";

impl<'a> PolicyCompiler<'a> {
    /// Compiles a formula that uses no name other than `points`.
    fn points_program(&self, text: &str) -> Option<(Program, ExpressionId)> {
        let points = Variable { name: "points".to_string(), column_type: Type::BigInt, nullable: false };
        let mut compiler = Compiler::new(Names {
            catalog: self.context.catalog,
            variables: vec![points],
            entities: Vec::new(),
            lists: Vec::new(),
            files: &[],
        });

        let value = compiler.value(text).ok()?;
        Some((compiler.finish(), value))
    }

    /// Returns the score's `value` if it must be evaluated for each event.
    pub(super) fn formula_text(&self) -> Option<&'a Spanned<String>> {
        let text = self.definition.score.as_ref()?.value.as_ref();
        text.filter(|text| self.is_synchronous() && self.points_program(text.get_ref()).is_none())
    }

    fn formula(&mut self, compiler: &mut Compiler<'_>, rules: &[Rule]) -> Option<ScoreFormula> {
        let source = self.formula_text()?;
        let (expression, uses_points) = self.report(source, compiler.formula(source.get_ref(), "points"))?;
        let offset = source.span().start;
        let text = source.get_ref().trim();
        if !uses_points && rules.iter().any(|rule| rule.points != 0) {
            let message = "the score ignores the points of the rules; add `points` to this expression";
            self.diagnostics.mistake(offset, message);
        }

        if self.definition.models.0.iter().any(|(name, _)| name == text) {
            let message = format!(
                "the score is an integer from 0 to 100; write `{text} * 100` if the model returns a \
                 probability, or `int({text})` if it does not"
            );
            self.diagnostics.mistake(offset, message);
        }

        Some(ScoreFormula { text: text.to_string(), expression, uses_points })
    }

    pub(super) fn scoring(
        &mut self,
        compiler: &mut Compiler<'_>,
        rules: &[Rule],
        groups: &[(String, i64)],
    ) -> Option<Scoring> {
        debug_assert!(groups.len() <= GROUPS_MAX, "scoring sums the groups in a fixed array");
        if !self.is_synchronous() {
            return None;
        }

        let score = self.definition.score.as_ref()?;
        let offset = self.definition.policy.span().start;
        let formula = self.formula(compiler, rules);
        let levels = self.levels(offset);

        // These bounds ignore which rules can match together, so some totals may be unreachable.
        let sum = |sign: i64| {
            let points = rules.iter().map(|rule| rule.points).filter(|points| points.signum() == sign);
            points.fold(0i64, i64::saturating_add)
        };
        let points_min = sum(-1);
        let points_max = sum(1);
        if points_min < -POINTS_MAX || points_max > POINTS_MAX {
            self.diagnostics
                .error(offset, format!("the points of all rules add up to more than {POINTS_MAX}"));
            return None;
        }

        // If the formula needs the event, the table holds the default scores as its fallback.
        let (text, span) = match &score.value {
            Some(value) if self.formula_text().is_none() => (value.get_ref().as_str(), value.span()),
            _ => (DEFAULT_FORMULA, 0..0),
        };
        let (program, value) = self.points_program(text)?;

        let no_observations = Observations::default();
        let score_of = |points: i64| {
            ScoreFormula::truncate(&program.value(value, &[Value::BigInt(points)], 0, &no_observations).ok()?)
        };

        let mut scores = Vec::with_capacity((points_max - points_min + 1) as usize);
        for points in points_min..=points_max {
            let score = score_of(points).filter(|score| (0..=SCORE_MAX).contains(score));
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

        debug_assert!((points_min..=points_max).contains(&0), "an event without hits needs a score");

        let mut levels = levels?;
        for level in &mut levels {
            level.points = fewest_points(|points| score_of(points) >= Some(level.from));
        }

        let coverage_min = score.coverage.as_ref().map_or(1, |coverage| *coverage.get_ref());
        Some(Scoring { groups: groups.to_vec(), scores, points_min, coverage_min, levels, formula })
    }

    fn levels(&mut self, offset: usize) -> Option<Vec<Level>> {
        let mut levels: Vec<Level> = Vec::new();
        for definition in &self.definition.levels {
            let from = *definition.from.get_ref();
            if levels.iter().any(|known| known.from == from) {
                let message = format!("two levels start at {from}");
                self.diagnostics.error(definition.from.span().start, message);
            }

            let level = &definition.level;
            let offset = definition.from.span().start;
            if from > SCORE_MAX {
                let message = format!(
                    "level {level} is unreachable because the maximum score is {SCORE_MAX}; scale the \
                     points, for example with `value = \"points / 2\"` in [score]"
                );
                self.diagnostics.mistake(offset, message);
            }

            levels.push(Level {
                from,
                points: None,
                level: definition.level.clone(),
                action: definition.action.clone(),
            });
        }

        levels.sort_by_key(|level| std::cmp::Reverse(level.from));
        if levels.last().is_none_or(|lowest| lowest.from > 0) {
            self.report_absence(offset, "no [[level]] starts at 0, so the lowest scores have no action");
            return None;
        }

        Some(levels)
    }
}

/// Returns the lowest positive total that `is_enough`, assuming that all higher ones are too.
fn fewest_points(is_enough: impl Fn(i64) -> bool) -> Option<i64> {
    let mut high =
        (0..=POINTS_MAX.ilog2()).map(|exponent| 1 << exponent).find(|points| is_enough(*points))?;
    let mut low = high / 2;
    while high - low > 1 {
        let middle = low.midpoint(high);
        if is_enough(middle) { high = middle } else { low = middle }
    }
    Some(high)
}
