//! Handles rules that cannot be evaluated. An adverse rule is treated as a match if its arithmetic overflows
//! or the event is at [fault](Fault), and the decision must be at least as strict as that rule alone would
//! make it. Other failures reduce the coverage.

use crate::model::{Evaluation, ObservedEvent, Rule, RuleLogic, in_same_table, is_before};
use std::collections::BTreeMap;
use tollgate_cel::{ConditionResults, ExpressionId, Fault};

/// Returns the unknown conditions to treat as matches. Only one action applies, and only one row of a
/// first-hit table, so treating a lenient rule as a match could hide a stricter rule. Where rules compete in
/// this way, only the strictest are returned.
#[inline(never)]
pub(crate) fn assumed_hits(
    logic: &RuleLogic,
    results: &ConditionResults,
    observed: &ObservedEvent<'_>,
    is_muted: &mut dyn FnMut(&Rule) -> bool,
) -> Vec<ExpressionId> {
    let rule = |condition: ExpressionId| &logic.rules[logic.rule_position(condition)];
    let fails = |rule: &Rule| {
        results.has_overflow() && logic.overflows(rule, observed)
            || logic.fault(rule.condition, observed).is_some()
    };
    let mut overflows =
        Vec::from_iter(results.unknown().map(rule).filter(|rule| fails(rule) && logic.is_adverse(rule)));
    if overflows.is_empty() {
        return Vec::new();
    }

    // Only the first matching row of a first-hit table applies.
    let mut hits: Vec<&Rule> = results.hits().map(rule).collect();
    hits.dedup_by(|row, first| in_same_table(row, first));
    overflows.retain(|row| !hits.iter().any(|hit| row.is_later_row_than(hit)));

    let strictest = strictest_action(logic, &hits, &overflows, is_muted);
    let max_points = max_points_per_table(hits.iter().chain(&overflows).copied());

    // A rule with an action competes by strictness, and a table row without one by points.
    overflows.retain(|rule| match rule.first_hit_table {
        _ if rule.action.is_some() => strictness(logic, rule) >= strictest,
        Some(table) => max_points[&table] == rule.points,
        None => true,
    });

    overflows.into_iter().map(|rule| rule.condition).collect()
}

/// Starts the reasons with each distinct fault among `hits`, and returns the rules that matched because of
/// one.
#[cold]
pub(crate) fn report_faults(
    logic: &RuleLogic,
    observed: &ObservedEvent<'_>,
    hits: &[u16],
    evaluation: &mut Evaluation<'_>,
) -> Vec<u16> {
    let rule = |hit: &u16| &logic.rules[usize::from(*hit)];
    let mut unevaluated = Vec::new();
    let mut faults: Vec<Fault> = Vec::new();
    let mut reasons = Vec::new();

    for hit in hits {
        let Some(fault) = logic.fault(rule(hit).condition, observed) else { continue };
        unevaluated.push(*hit);
        if !faults.contains(&fault) {
            reasons.push(format!("Rule {} could not be evaluated: {fault}", rule(hit).name));
            faults.push(fault);
        }
    }

    if let Some(fault) = logic.score_fault(observed, evaluation.score, hits.iter().map(rule)) {
        reasons.push(format!("The score could not be evaluated: {fault}"));
    }
    if !reasons.is_empty() {
        evaluation.reasons = reasons.iter().map(String::as_str).chain(evaluation.reasons.iter()).collect();
    }

    unevaluated
}

/// Counts the rules that could not be evaluated. Rows after the first match of a first-hit table are
/// excluded, because they cannot affect the result.
pub(crate) fn count_relevant_unknown(logic: &RuleLogic, results: &ConditionResults) -> usize {
    let rule = |condition: ExpressionId| &logic.rules[logic.rule_position(condition)];
    let mut hits = results.hits().map(rule).peekable();
    let mut last_hit = None;
    let mut count = 0;

    // Both sequences are in rule order, so one pass finds the last hit before each unknown rule.
    for row in results.unknown().map(rule) {
        while let Some(hit) = hits.next_if(|hit| is_before(hit, row)) {
            last_hit = Some(hit);
        }
        if !last_hit.is_some_and(|hit| row.is_later_row_than(hit)) {
            count += 1;
        }
    }

    count
}

/// Returns the highest strictness among the deciding rule and the overflowing rules that would take
/// precedence over it. Other overflowing rules are ignored, because their actions could never apply.
fn strictest_action(
    logic: &RuleLogic,
    hits: &[&Rule],
    overflows: &[&Rule],
    is_muted: &mut dyn FnMut(&Rule) -> bool,
) -> Option<u8> {
    let mut is_effective = |rule: &&Rule| !(is_muted(rule) && logic.may_mute(rule));
    let deciding = hits.iter().copied().filter(&mut is_effective).fold(None, Rule::deciding);
    let would_decide = |rule: &&Rule| deciding.is_none_or(|hit| rule.outranks(hit));
    let candidates = overflows.iter().copied().filter(would_decide).filter(is_effective);
    candidates.chain(deciding).filter_map(|rule| strictness(logic, rule)).max()
}

/// Returns the rank of the rule's outcome, or `None` if the rule has no action.
fn strictness(logic: &RuleLogic, rule: &Rule) -> Option<u8> {
    rule.action.as_ref().map(|action| logic.outcome(action) as u8)
}

fn max_points_per_table<'a>(rules: impl Iterator<Item = &'a Rule>) -> BTreeMap<usize, i64> {
    let mut maxima = BTreeMap::new();
    for (table, points) in rules.filter_map(|rule| Some((rule.first_hit_table?, rule.points))) {
        maxima.entry(table).and_modify(|known| *known = points.max(*known)).or_insert(points);
    }
    maxima
}
