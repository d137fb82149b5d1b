//! Which rules count as hit when their numbers are too large to be computed. The decision must be as strict
//! as any one of them would have made it. And which count as unknown, when they can't be computed otherwise.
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
        // Of a table's rows that really hit, only the first one counts.
        let mut hits: Vec<&Rule> = judged.hits().map(rule).collect();
        hits.dedup_by(|row, first| are_of_one_table(row, first));
        let mut overflows: Vec<&Rule> = suspects
            .map(rule)
            .filter(|rule| {
                self.is_against(rule) && self.program.overflows(rule.condition, event, at_us, seen)
            })
            .filter(|row| !hits.iter().any(|hit| row.is_row_behind(hit)))
            .collect();
        let strictest = self.strictest_action(&hits, &overflows, is_muted);
        let most_points = most_points_of_tables(hits.iter().chain(&overflows).copied());
        overflows.retain(|rule| match rule.first_of {
            _ if rule.action.is_some() => self.strictness(rule) >= strictest,
            Some(table) => most_points[&table] == rule.points,
            None => true,
        });
        overflows.into_iter().map(|rule| rule.condition).collect()
    }

    /// How many rules can't be judged, but for the rows of a table behind its first hit: whatever they lack
    /// would change nothing.
    pub(super) fn unknown_that_count(&self, judged: &language::Judgement) -> usize {
        let rule = |condition: ExpressionId| &self.rules[self.rule_position(condition)];
        let mut hits = judged.hits().map(rule).peekable();
        let mut last_hit = None;
        let counts = |row: &&Rule| {
            last_hit = std::iter::from_fn(|| hits.next_if(|hit| is_before(hit, row))).last().or(last_hit);
            !last_hit.is_some_and(|hit| row.is_row_behind(hit))
        };
        judged.unknown().map(rule).filter(counts).count()
    }

    /// Of the hit that decides, and of the overflows that would decide in its place. One that could not
    /// decide must not displace one that would.
    fn strictest_action(
        &self,
        hits: &[&Rule],
        overflows: &[&Rule],
        is_muted: &mut dyn FnMut(&Rule) -> bool,
    ) -> Option<u8> {
        let mut counts = |rule: &&Rule| !(is_muted(rule) && self.may_mute(rule));
        let deciding = hits.iter().copied().filter(&mut counts).fold(None, Rule::deciding);
        let would_decide = |rule: &&Rule| {
            deciding.is_none_or(|hit| (hit.precedence, false) < (rule.precedence, is_before(rule, hit)))
        };
        let rivals = overflows.iter().copied().filter(would_decide).filter(counts);
        rivals.chain(deciding).filter_map(|rule| self.strictness(rule)).max()
    }

    /// `None`: the rule has no action.
    fn strictness(&self, rule: &Rule) -> Option<u8> {
        rule.action.as_ref().map(|action| self.outcome(action) as u8)
    }
}

impl Rule {
    /// Whether it can't count once the other one has hit.
    pub(super) fn is_row_behind(&self, other: &Rule) -> bool {
        are_of_one_table(other, self) && is_before(other, self)
    }
}

/// Whether both are rows of a table in which the first hit counts.
fn are_of_one_table(one: &Rule, other: &Rule) -> bool {
    one.first_of.is_some() && one.first_of == other.first_of
}

fn is_before(one: &Rule, other: &Rule) -> bool {
    one.condition.position() < other.condition.position()
}

fn most_points_of_tables<'a>(rules: impl Iterator<Item = &'a Rule>) -> BTreeMap<usize, i64> {
    let mut most = BTreeMap::new();
    for (table, points) in rules.filter_map(|rule| Some((rule.first_of?, rule.points))) {
        most.entry(table).and_modify(|known| *known = points.max(*known)).or_insert(points);
    }
    most
}
