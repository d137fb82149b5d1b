//! Evaluates the rules of a policy for one event. Evaluation is pure: it reads the store only through
//! [`RuleInputs`], and the same event and observations always produce the same result.

use super::{buffers::Buffers, overflow, precedence, scan_limit};
use crate::model::{
    Evaluation, NO_LEVEL, NO_SCORE, ObservedEvent, Precedence, Rule, RuleLogic, SCORE_MAX, TEXTS_BYTES_MAX,
    Texts,
};
use smallvec::SmallVec;
use std::{borrow::Cow, mem::take};
use tollgate_cel::{Missing, Observations, RuleInputs, Truth, budget};
use tollgate_procedures::{abort::Abort, transaction::Outcome};
use tollgate_schema::value::Value;

/// The indexes of the rules that matched.
#[derive(Default)]
pub struct Hits {
    pub counted: Positions,
    /// The matches that have no effect because the rule is suppressed or demoted.
    pub(crate) muted: Vec<u16>,
    /// The counted rules that match only through a fault of the event. They have no side effects, so that an
    /// integration error cannot penalize a customer beyond this event.
    pub unevaluated: Vec<u16>,
    /// Whether the action depends on a value that exceeded the scan limit.
    pub(crate) is_past_scan_limit: bool,
}

/// Rule indexes.
pub type Positions = SmallVec<u16, 24>;

/// Evaluates an event within the budget, and returns the result and the rules that matched. The observations
/// remain in `buffers`.
#[inline(always)]
pub fn evaluate<'p>(
    logic: &'p RuleLogic,
    event: &[Value],
    at_us: i64,
    inputs: &impl RuleInputs,
    is_muted: impl FnMut(&Rule) -> bool,
    buffers: &mut Buffers,
) -> Result<(Evaluation<'p>, Hits), Abort> {
    let observe = |observations: &mut _| logic.program.observe_into(observations, event, at_us, inputs);
    evaluate_with(logic, event, at_us, observe, is_muted, buffers)
}

/// Works like [`evaluate`], but `observe` makes the observations.
#[inline(always)]
pub fn evaluate_with<'p>(
    logic: &'p RuleLogic,
    event: &[Value],
    at_us: i64,
    observe: impl FnOnce(&mut Observations),
    is_muted: impl FnMut(&Rule) -> bool,
    buffers: &mut Buffers,
) -> Result<(Evaluation<'p>, Hits), Abort> {
    budget::limit(budget::EVENT_STEPS, || evaluate_rules(logic, event, at_us, observe, is_muted, buffers))
        .map_err(|error| Abort::User(error.to_string()))
}

#[inline(always)]
fn evaluate_rules<'p>(
    logic: &'p RuleLogic,
    event: &[Value],
    at_us: i64,
    observe: impl FnOnce(&mut Observations),
    mut is_muted: impl FnMut(&Rule) -> bool,
    buffers: &mut Buffers,
) -> (Evaluation<'p>, Hits) {
    observe(&mut buffers.observations);
    let (evaluated, has_assumed_hits) =
        evaluate_conditions(logic, event, at_us, &buffers.observations, &mut is_muted);
    let mut hits = Hits::default();
    let mut decided_table = None;

    for condition in evaluated.hits() {
        let position = logic.rule_position(condition);
        let rule = &logic.rules[position];
        let first_hit_table = rule.first_hit_table;
        // In a first-hit decision table, the rows after the first match are ignored.
        if first_hit_table.is_some() && first_hit_table == decided_table {
            continue;
        }

        if is_muted(rule) && logic.may_mute(rule) {
            hits.muted.push(position as u16);
        } else {
            hits.counted.push(position as u16);
        }

        // A muted row also ends its table. Rows are adjacent, so only the latest table matters.
        decided_table = first_hit_table.or(decided_table);
    }

    // Ignored rows must not lower the coverage.
    let unknown = match evaluated.unknown().len() {
        1.. if decided_table.is_some() => overflow::count_relevant_unknown(logic, &evaluated),
        count => count,
    };

    let mut evaluation = build_result(logic, event, at_us, &hits.counted, unknown, buffers);
    let observed = ObservedEvent { event, at_us, observations: &buffers.observations };
    if has_assumed_hits || evaluation.score.map(i64::from) == Some(SCORE_MAX) {
        hits.unevaluated = overflow::report_faults(logic, &observed, &hits.counted, &mut evaluation);
    }
    if buffers.observations.exceed_scan_limit() {
        hits.is_past_scan_limit =
            scan_limit::enforce(logic, &observed, &hits.counted, &mut is_muted, &mut evaluation);
    }

    (evaluation, hits)
}

/// Evaluates the conditions, and returns whether any unknown one counts as a match. That keeps a huge,
/// missing or invalid amount from bypassing a limit.
#[inline(always)]
fn evaluate_conditions(
    logic: &RuleLogic,
    event: &[Value],
    at_us: i64,
    observations: &Observations,
    is_muted: &mut impl FnMut(&Rule) -> bool,
) -> (tollgate_cel::ConditionResults, bool) {
    let mut evaluated = logic.program.evaluate(event, at_us, observations);
    if evaluated.unknown().len() == 0 {
        return (evaluated, false);
    }

    let observed = ObservedEvent { event, at_us, observations };
    let assumed = overflow::assumed_hits(logic, &evaluated, &observed, is_muted);
    let has_assumed_hits = !assumed.is_empty();
    if has_assumed_hits {
        evaluated.assume_true(assumed);
    }

    (evaluated, has_assumed_hits)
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

/// The action of an event that the calling procedure has rejected.
pub const REFUSE: &str = "REFUSE";

/// Returns a result that no rule has contributed to.
#[inline]
pub(super) fn without_rules(action: &str, outcome: Outcome, reasons: Texts) -> Evaluation<'_> {
    Evaluation {
        outcome,
        action: Cow::from(action),
        score: None,
        level: None,
        severity: None,
        coverage: 100,
        rules: Vec::new(),
        reasons,
        advice: Texts::default(),
        customer: None,
    }
}

/// Returns the result for an event that the calling procedure has rejected. `buffer` supplies an allocation.
pub(super) fn refusal(reason: &str, mut buffer: Texts) -> Evaluation<'static> {
    buffer.clear();
    buffer.push(reason);
    without_rules(REFUSE, Outcome::Reject, buffer)
}

/// Lists the first few missing values that prevented evaluation.
fn describe_missing(
    logic: &RuleLogic,
    observed: &ObservedEvent<'_>,
    hits: &[u16],
    missing_in_formula: Option<Missing>,
) -> String {
    const NAMED_MAX: usize = 5;

    let ObservedEvent { event, at_us, observations } = *observed;
    let is_relevant =
        |rule: &&Rule| !hits.iter().any(|hit| rule.is_later_row_than(&logic.rules[usize::from(*hit)]));
    let is_unknown =
        |rule: &&Rule| logic.program.holds(rule.condition, event, at_us, observations) == Truth::Unknown;
    let unknown = logic.rules.iter().filter(is_unknown).filter(is_relevant).map(|rule| rule.condition);

    let mut missing = Texts::default();
    missing.fill(unknown, |id, out| {
        *out += &logic.program.missing_value(id, event, at_us, observations).expression
    });

    let mut missing: Vec<&str> = missing.iter().collect();

    // List the formula's value first, so that truncation cannot drop it.
    if let Some(Missing { expression }) = &missing_in_formula {
        missing.retain(|other| other != expression);
        missing.insert(0, expression);
    }
    if missing.len() > NAMED_MAX {
        missing.splice(NAMED_MAX.., ["and more"]);
    }

    format!("Missing: {}", missing.join(", "))
}

#[inline(always)]
fn build_result<'p>(
    logic: &'p RuleLogic,
    event: &[Value],
    at_us: i64,
    hits: &[u16],
    unknown: usize,
    buffers: &mut Buffers,
) -> Evaluation<'p> {
    debug_assert!(unknown <= logic.rules.len(), "more unknown rules than rules");

    let Buffers { observations, reasons, advice, .. } = buffers;
    let observed = &ObservedEvent { event, at_us, observations };
    let evaluated = logic.rules.len() - unknown;
    let mut coverage = match logic.rules.len() {
        // A policy that only computes values is complete without any rules.
        0 if logic.features.is_empty() && logic.computed.is_empty() => 0,
        0 => 100,
        rules => (evaluated * 100 / rules) as i8,
    };
    let matched_rules = || hits.iter().map(|&position| &logic.rules[usize::from(position)]);
    let text = |id| logic.program.text(id, event, at_us, observations);

    let mut rules: Vec<Cow<'_, str>> = take(&mut buffers.rules);
    let mut deciding: Option<&Rule> = None;
    let mut has_customer = false;
    let mut has_advice = false;
    rules.reserve(hits.len());
    for rule in matched_rules() {
        deciding = Rule::deciding(deciding, rule);
        has_customer |= rule.customer.is_some();
        has_advice |= rule.advice.is_some();
        rules.push(Cow::from(&rule.name));
    }

    reasons.fill(
        matched_rules().filter_map(|rule| rule.reason),
        logic.program.text_writer(event, at_us, observations),
    );
    if has_advice {
        advice.fill(matched_rules().filter_map(|rule| rule.advice.as_ref()), |text, out| *out += text)
    } else {
        advice.clear()
    }

    let mut score = None;
    let mut level = None;
    let mut action = deciding.and_then(|rule| rule.action.as_ref()).unwrap_or(&logic.otherwise);
    if let Some(scoring) = &logic.scoring {
        let mut partial_score = scoring.score(matched_rules());
        let mut missing = None;
        if let Some(formula) = &scoring.formula {
            match formula.score(logic, observed, scoring.points(matched_rules())) {
                Ok(score) => partial_score = score,
                Err(value) => missing = Some(value),
            }

            // The formula counts as one more rule.
            coverage = ((evaluated + usize::from(missing.is_none())) * 100 / (logic.rules.len() + 1)) as i8;
        }

        let reached = scoring.level(i64::from(partial_score));
        if missing.is_none() && i64::from(coverage) >= scoring.coverage_min {
            score = Some(partial_score);
            level = Some(Cow::from(&reached.level));
            action = &reached.action;
        } else {
            score = Some(NO_SCORE);
            level = Some(NO_LEVEL.into());
            reasons.push(&describe_missing(logic, observed, hits, missing));

            // A caller must not escape the matched rules by omitting values that other rules need.
            if logic.outcome(&reached.action) as u8 > logic.outcome(action) as u8 {
                action = &reached.action;
            }
        }
    }

    // A rule with precedence overrides the action of the score.
    let overriding = deciding.filter(|rule| rule.precedence != Precedence::Plain);
    let action = overriding.and_then(|rule| rule.action.as_ref()).unwrap_or(action);
    let outcome = logic.outcome(action);
    let customer = match overriding {
        Some(rule) => rule.customer,
        None if has_customer => {
            let resolution = precedence::resolve(logic, matched_rules(), outcome);
            matched_rules()
                .find(|rule| rule.customer.is_some() && resolution.explains_outcome(rule))
                .and_then(|rule| rule.customer)
        }
        None => None,
    };

    let severity = deciding.and_then(|rule| rule.severity);
    let severity = severity.and_then(|id| {
        let value = logic.program.value(id, event, at_us, observations).ok()?;
        (value != Value::Null).then(|| value.to_string().into())
    });

    debug_assert!((0..=100).contains(&coverage), "coverage is a percentage");
    Evaluation {
        outcome,
        action: action.into(),
        score,
        level,
        severity,
        coverage,
        reasons: take(reasons),
        advice: take(advice),
        customer: customer.map(|id| truncate(text(id), TEXTS_BYTES_MAX)),
        rules,
    }
}

#[inline]
fn truncate(mut text: Cow<'_, str>, bytes: usize) -> Cow<'_, str> {
    if text.len() > bytes {
        let end = text.floor_char_boundary(bytes);
        text.to_mut().truncate(end);
    }
    text
}
