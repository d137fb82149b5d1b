//! Adjusts a decision whose rules could not be evaluated within the scan limit, so that flooding a key cannot
//! switch a rule off.

use crate::model::{Evaluation, ObservedEvent, Precedence, Rule, RuleLogic};

/// Makes the decision at least as strict as the policy's action for an exceeded scan limit, and adds a
/// reason. Rules that could not have changed the decision are ignored. Returns whether the action depends on
/// an exceeded limit.
#[cold]
pub(super) fn enforce<'p>(
    logic: &'p RuleLogic,
    observed: &ObservedEvent<'_>,
    hits: &[u16],
    is_muted: &mut dyn FnMut(&Rule) -> bool,
    evaluation: &mut Evaluation<'p>,
) -> bool {
    let ObservedEvent { event, at_us, observations } = *observed;
    let hits = hits.iter().map(|hit| &logic.rules[usize::from(*hit)]);
    let deciding = hits.clone().fold(None, Rule::deciding);

    // With scoring, any rule can change the action unless a rule with precedence has matched.
    let deciding = deciding.filter(|rule| logic.scoring.is_none() || rule.precedence != Precedence::Plain);
    let is_outranked = |rule: &Rule| {
        deciding.is_some_and(|hit| hit.outranks(rule)) || hits.clone().any(|hit| rule.is_later_row_than(hit))
    };

    let mut exceeding = logic
        .rules
        .iter()
        .filter(|rule| logic.program.exceeds_scan_limit(rule.condition, event, at_us, observations));
    let rule = exceeding.find(|rule| !(is_outranked(rule) || is_muted(rule) && logic.may_mute(rule)));

    let subject = match (rule, &logic.scoring) {
        (Some(rule), _) => format!("Rule {}", rule.name),
        (None, Some(scoring))
            if deciding.is_none()
                && let Some(formula) = &scoring.formula
                && let event = formula.event(event, scoring.points(hits.clone()))
                && logic.program.exceeds_scan_limit(formula.expression, &event, at_us, observations) =>
        {
            "The score".to_owned()
        }
        _ => {
            // A column or response field would otherwise get its default without any notice.
            let mut outputs = logic.computed.iter();
            if let Some(output) = outputs.find(|output| {
                logic.program.exceeds_scan_limit(output.expression, event, at_us, observations)
            }) {
                add_reason(logic, &format!("The value of {}", output.destination), evaluation);
            }
            return false;
        }
    };
    add_reason(logic, &subject, evaluation);

    // An equally strict fallback replaces only the default action, which applies when no rule matched.
    if let Some(fallback) = &logic.past_scan_limit
        && (fallback.outcome as u8 > evaluation.outcome as u8
            || fallback.outcome == evaluation.outcome && hits.len() == 0)
    {
        evaluation.action = (&fallback.action).into();
        evaluation.outcome = fallback.outcome;
        evaluation.customer = None;
    }

    true
}

fn add_reason(logic: &RuleLogic, subject: &str, evaluation: &mut Evaluation<'_>) {
    let reason = format!("{subject} exceeded the scan limit of {} rows", logic.program.scan_limit());
    evaluation.reasons = std::iter::once(&*reason).chain(evaluation.reasons.iter()).collect();
}
