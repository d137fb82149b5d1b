//! Evaluates the rules of a policy for one event. Evaluation is pure: it reads the store only through
//! [`RuleInputs`], and the same event and observations always produce the same result.

use super::{buffers::Buffers, overflow, precedence};
use crate::model::{
    Case, Evaluation, NO_LEVEL, NO_SCORE, Precedence, Rule, RuleLogic, TEXTS_BYTES_MAX, Texts,
};
use smallvec::SmallVec;
use std::{borrow::Cow, mem::take};
use tollgate_cel::{Observations, RuleInputs, Truth, budget};
use tollgate_procedures::abort::Abort;
use tollgate_schema::value::Value;

/// The positions of the rules whose conditions held.
#[derive(Default)]
pub(crate) struct Hits {
    pub(crate) counted: Positions,
    /// They are suppressed or demoted.
    pub(crate) muted: Vec<u16>,
}

/// Rule indexes.
pub(crate) type Positions = SmallVec<[u16; 24]>;

/// Evaluates an event within the budget, and returns the result and the rules that hit. The observations
/// remain in `buffers`.
#[inline(always)]
pub(crate) fn evaluate<'p>(
    logic: &'p RuleLogic,
    event: &[Value],
    at_us: i64,
    facts: &impl RuleInputs,
    is_muted: impl FnMut(&Rule) -> bool,
    buffers: &mut Buffers,
) -> Result<(Evaluation<'p>, Hits), Abort> {
    budget::limit(budget::EVENT_STEPS, || evaluate_rules(logic, event, at_us, facts, is_muted, buffers))
        .map_err(|error| Abort::User(error.to_string()))
}

#[inline(always)]
fn evaluate_rules<'p>(
    logic: &'p RuleLogic,
    event: &[Value],
    at_us: i64,
    facts: &impl RuleInputs,
    mut is_muted: impl FnMut(&Rule) -> bool,
    buffers: &mut Buffers,
) -> (Evaluation<'p>, Hits) {
    logic.program.observe_into(&mut buffers.seen, event, at_us, facts);
    let judged = judge(logic, event, at_us, &buffers.seen, &mut is_muted);
    let (mut hits, mut decided_table) = (Hits::default(), None);
    for condition in judged.hits() {
        let position = logic.rule_position(condition);
        let rule = &logic.rules[position];
        let first_of = rule.first_of;
        if first_of.is_none() || first_of != decided_table {
            match is_muted(rule) && logic.may_mute(rule) {
                true => hits.muted.push(position as u16),
                false => hits.counted.push(position as u16),
            }
            decided_table = first_of.or(decided_table);
        }
    }
    let unknown = match judged.unknown().len() {
        1.. if decided_table.is_some() => overflow::unknown_that_count(logic, &judged),
        all => all,
    };
    (conclude(logic, event, at_us, &hits.counted, unknown, buffers), hits)
}

/// Evaluates the conditions. An adverse rule that overflows counts as a hit, so that a huge amount cannot
/// bypass a limit.
#[inline(always)]
pub(crate) fn judge(
    logic: &RuleLogic,
    event: &[Value],
    at_us: i64,
    seen: &Observations,
    is_muted: &mut impl FnMut(&Rule) -> bool,
) -> tollgate_cel::ConditionResults {
    let mut judged = logic.program.judge(event, at_us, seen);
    let case = Case { event, at_us, seen };
    if let Some(hits) =
        judged.overflow_suspects().map(|all| overflow::overflow_hits(logic, all, &judged, &case, is_muted))
    {
        judged.assume(hits);
    }
    judged
}

/// Returns the result for a caller whose deadline has passed.
pub(crate) fn fallback<'p>(logic: &'p RuleLogic, reason: &str) -> Evaluation<'p> {
    Evaluation {
        outcome: logic.outcome(&logic.past_deadline),
        action: Cow::from(&logic.past_deadline),
        score: Some(NO_SCORE),
        level: Some(NO_LEVEL.into()),
        severity: None,
        coverage: 0,
        rules: Vec::new(),
        reasons: Texts::from_iter([reason]),
        advice: Texts::default(),
        customer: None,
    }
}

/// Lists the first few missing values that prevented evaluation.
fn what_is_missing(logic: &RuleLogic, case: &Case<'_>, hits: &[u16]) -> String {
    const NAMED_MAX: usize = 5;
    let Case { event, at_us, seen } = *case;
    let counts = |rule: &&Rule| !hits.iter().any(|hit| rule.is_row_behind(&logic.rules[usize::from(*hit)]));
    let is_unknown = |rule: &&Rule| logic.program.holds(rule.condition, event, at_us, seen) == Truth::Unknown;
    let unknown = logic.rules.iter().filter(is_unknown).filter(counts).map(|rule| rule.condition);
    let mut missing = Texts::default();
    missing.fill(unknown, |id, out| *out += &logic.program.lacks(id, event, at_us, seen).what);
    let mut missing: Vec<&str> = missing.iter().collect();
    if missing.len() > NAMED_MAX {
        missing.splice(NAMED_MAX.., ["and more"]);
    }
    format!("Missing: {}", missing.join(", "))
}

#[inline(always)]
fn conclude<'p>(
    logic: &'p RuleLogic,
    event: &[Value],
    at_us: i64,
    hits: &[u16],
    unknown: usize,
    buffers: &mut Buffers,
) -> Evaluation<'p> {
    let Buffers { seen, reasons, advice, .. } = buffers;
    let case = &Case { event, at_us, seen };
    let judged = logic.rules.len() - unknown;
    let coverage = (judged * 100 / logic.rules.len().max(1)) as i8;
    let hit = || hits.iter().map(|&position| &logic.rules[usize::from(position)]);
    let text = |id| logic.program.text(id, event, at_us, seen);
    let (mut rules, mut deciding): (Vec<Cow<'_, str>>, Option<&Rule>) = (take(&mut buffers.rules), None);
    let (mut has_customer, mut has_advice) = (false, false);
    rules.extend(hit().map(|rule| {
        deciding = Rule::deciding(deciding, rule);
        has_customer |= rule.customer.is_some();
        has_advice |= rule.advise.is_some();
        Cow::from(&rule.name)
    }));
    reasons.fill(hit().filter_map(|rule| rule.reason), logic.program.text_writer(event, at_us, seen));
    match has_advice {
        true => advice.fill(hit().filter_map(|rule| rule.advise.as_ref()), |text, out| *out += text),
        false => advice.clear(),
    }
    let (mut score, mut level) = (None, None);
    let mut action = deciding.and_then(|rule| rule.action.as_ref()).unwrap_or(&logic.otherwise);
    if let Some(scoring) = &logic.scoring {
        let known = scoring.score(hit());
        let reached = scoring.level(i64::from(known));
        if i64::from(coverage) >= scoring.coverage_min {
            (score, level, action) = (Some(known), Some(Cow::from(&reached.level)), &reached.action);
        } else {
            (score, level) = (Some(NO_SCORE), Some(NO_LEVEL.into()));
            reasons.push(&what_is_missing(logic, case, hits));
            // Nobody gets past the rules that hit by leaving out what others need.
            if logic.outcome(&reached.action) as u8 > logic.outcome(action) as u8 {
                action = &reached.action;
            }
        }
    }
    let overriding = deciding.filter(|rule| rule.precedence != Precedence::Plain);
    let action = overriding.and_then(|rule| rule.action.as_ref()).unwrap_or(action);
    let outcome = logic.outcome(action);
    let customer = match overriding {
        Some(rule) => rule.customer,
        None if has_customer => {
            let ruling = precedence::ruling(logic, hit(), outcome);
            hit().find_map(|rule| rule.customer.filter(|_| ruling.speaks_for_it(rule)))
        }
        None => None,
    };
    let severity = deciding.and_then(|rule| rule.severity);
    let severity = severity.and_then(|id| {
        let value = logic.program.value(id, event, at_us, seen).ok()?;
        Some(value).filter(|value| *value != Value::Null).map(|value| value.to_string().into())
    });
    Evaluation {
        outcome,
        action: action.into(),
        score,
        level,
        severity,
        coverage,
        reasons: take(reasons),
        advice: take(advice),
        customer: customer.map(|id| cut(text(id), TEXTS_BYTES_MAX)),
        rules,
    }
}

#[inline]
fn cut(mut text: Cow<'_, str>, bytes: usize) -> Cow<'_, str> {
    if text.len() > bytes {
        let end = text.floor_char_boundary(bytes);
        text.to_mut().truncate(end);
    }
    text
}
