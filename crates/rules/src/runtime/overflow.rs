//! Determines which rules count as hits when their arithmetic overflows. The decision must be as strict as
//! any one of those rules would have made it. Also determines which rules count as unknown when they cannot
//! be evaluated for other reasons.

use crate::model::{Case, Rule, RuleLogic, are_of_one_table, is_before};
use std::collections::BTreeMap;
use tollgate_cel::ExpressionId;

/// Where the first hit counts, among actions and in a table, a mild one would hide a strict one. So only
/// the strictest hit so.
#[cold]
pub(crate) fn overflow_hits(
    logic: &RuleLogic,
    suspects: impl Iterator<Item = ExpressionId>,
    judged: &tollgate_cel::ConditionResults,
    &Case { event, at_us, seen }: &Case<'_>,
    is_muted: &mut dyn FnMut(&Rule) -> bool,
) -> Vec<ExpressionId> {
    let rule = |condition: ExpressionId| &logic.rules[logic.rule_position(condition)];
    // Of a table's rows that really hit, only the first one counts.
    let mut hits: Vec<&Rule> = judged.hits().map(rule).collect();
    hits.dedup_by(|row, first| are_of_one_table(row, first));
    let mut overflows: Vec<&Rule> = suspects
        .map(rule)
        .filter(|rule| logic.is_against(rule) && logic.program.overflows(rule.condition, event, at_us, seen))
        .filter(|row| !hits.iter().any(|hit| row.is_row_behind(hit)))
        .collect();
    let strictest = strictest_action(logic, &hits, &overflows, is_muted);
    let most_points = most_points_of_tables(hits.iter().chain(&overflows).copied());
    overflows.retain(|rule| match rule.first_of {
        _ if rule.action.is_some() => strictness(logic, rule) >= strictest,
        Some(table) => most_points[&table] == rule.points,
        None => true,
    });
    overflows.into_iter().map(|rule| rule.condition).collect()
}

/// How many rules can't be judged, but for the rows of a table behind its first hit: whatever they lack
/// would change nothing.
pub(crate) fn unknown_that_count(logic: &RuleLogic, judged: &tollgate_cel::ConditionResults) -> usize {
    let rule = |condition: ExpressionId| &logic.rules[logic.rule_position(condition)];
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
    logic: &RuleLogic,
    hits: &[&Rule],
    overflows: &[&Rule],
    is_muted: &mut dyn FnMut(&Rule) -> bool,
) -> Option<u8> {
    let mut counts = |rule: &&Rule| !(is_muted(rule) && logic.may_mute(rule));
    let deciding = hits.iter().copied().filter(&mut counts).fold(None, Rule::deciding);
    let would_decide = |rule: &&Rule| {
        deciding.is_none_or(|hit| (hit.precedence, false) < (rule.precedence, is_before(rule, hit)))
    };
    let rivals = overflows.iter().copied().filter(would_decide).filter(counts);
    rivals.chain(deciding).filter_map(|rule| strictness(logic, rule)).max()
}

/// `None`: the rule has no action.
fn strictness(logic: &RuleLogic, rule: &Rule) -> Option<u8> {
    rule.action.as_ref().map(|action| logic.outcome(action) as u8)
}

fn most_points_of_tables<'a>(rules: impl Iterator<Item = &'a Rule>) -> BTreeMap<usize, i64> {
    let mut most = BTreeMap::new();
    for (table, points) in rules.filter_map(|rule| Some((rule.first_of?, rule.points))) {
        most.entry(table).and_modify(|known| *known = points.max(*known)).or_insert(points);
    }
    most
}
