//! Which rules count as hit when their numbers are too large to be computed. The decision must be as strict
//! as any one of them would have made it.
//!
//! Never knows: where the numbers came from.

use super::{
    language::{self, ExpressionId},
    policy::{Case, Policy, Rule},
};
use std::collections::BTreeMap;

impl Policy {
    /// Where the first hit counts, among actions and in a table, a mild one would hide a strict one. So only
    /// the strictest hit so.
    #[cold]
    pub(super) fn overflow_hits(
        &self,
        suspects: impl Iterator<Item = ExpressionId>,
        judged: &language::Judgement,
        &Case { event, at_us, seen }: &Case<'_>,
        is_muted: &mut dyn FnMut(&Rule) -> bool,
    ) -> Vec<ExpressionId> {
        let rule = |condition: ExpressionId| &self.rules[self.rule_position(condition)];
        let counts =
            |id: &ExpressionId| self.is_against(rule(*id)) && self.program.overflows(*id, event, at_us, seen);
        let outcome = |rule: &Rule| rule.action.as_ref().map(|action| self.outcome(action) as u8);
        // Of the rules that really hit, only a table's first row counts, and only one action.
        let mut real: Vec<&Rule> = judged.hits().map(rule).collect();
        real.dedup_by(|row, first| row.first_of.is_some() && row.first_of == first.first_of);
        let mut is_heard = |rule: &&Rule| !(is_muted(rule) && self.may_mute(rule));
        let deciding = real.iter().copied().filter(&mut is_heard).fold(None, Rule::deciding);
        let is_before = |one: &Rule, other: &Rule| one.condition.position() < other.condition.position();
        let is_behind_first_row = |row: &Rule| {
            row.first_of.is_some()
                && real.iter().any(|hit| hit.first_of == row.first_of && is_before(hit, row))
        };
        let mut hits = Vec::from_iter(suspects.filter(|id| counts(id) && !is_behind_first_row(rule(*id))));
        let suspects = || hits.iter().copied().map(rule);
        // One that could not decide must not displace one that would.
        let would_decide = |rule: &&Rule| {
            deciding.is_none_or(|real| (real.precedence, false) < (rule.precedence, is_before(rule, real)))
        };
        let strictest =
            suspects().filter(would_decide).filter(is_heard).chain(deciding).filter_map(outcome).max();
        let mut of_tables = BTreeMap::new();
        for rule in suspects().chain(real) {
            let known = of_tables.entry(rule.first_of).or_insert(rule.points);
            *known = rule.points.max(*known);
        }
        hits.retain(|id| match rule(*id) {
            rule if rule.action.is_some() => outcome(rule) >= strictest,
            rule => rule.first_of.is_none() || of_tables[&rule.first_of] == rule.points,
        });
        hits
    }
}
