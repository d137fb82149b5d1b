//! Compiles the `[control]` section.

use super::PolicyCompiler;
use crate::model::{ControlGroup, MILLION, Policy, Precedence, Rule, scaled_amount};
use serde::Deserialize;
use tollgate_cel::{ExpressionId, Read};
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::value::Value;
use toml::Spanned;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ControlDefinition {
    percent: Spanned<f64>,
    max_amount: Spanned<f64>,
    a_day: u32,
    action: Option<String>,
}

impl PolicyCompiler<'_> {
    pub(super) fn control_group(&mut self, policy: &Policy) -> Option<ControlGroup> {
        let definition = self.definition.control.as_ref().filter(|_| self.delay_us.is_none())?;
        let offset = definition.percent.span().start;
        let percent = *definition.percent.get_ref();
        let max_amount = *definition.max_amount.get_ref();

        if !(0.01..=50.0).contains(&percent) {
            self.diagnostics.error(offset, format!("percent is {percent}, but must be from 0.01 to 50"));
        }
        if !(0.0..1e18).contains(&max_amount) {
            let message = format!("max_amount is {max_amount}, but must be a non-negative amount");
            self.diagnostics.error(definition.max_amount.span().start, message);
        }

        let Policy { event, logic, .. } = policy;
        let reads_list = |expression: ExpressionId| {
            let reads = logic.program.reads_of([expression].into_iter());
            reads.iter().any(|read| matches!(read, Read::List { .. }))
        };
        let formula = logic.scoring.as_ref().and_then(|scoring| scoring.formula.as_ref());

        let default = logic.scoring.as_ref().map_or(&logic.otherwise, |scoring| &scoring.level(0).action);
        let action = definition.action.as_ref().unwrap_or(default);
        let requirements = [
            (event.label.is_some(), "`label` in [event], to record the outcomes"),
            (event.money.is_some(), "`money` in [event], to limit the amounts"),
            (!policy.sources.entities.is_empty(), "an entity, so that a retry cannot repeat the draw"),
            (
                logic.outcome(action) == Outcome::Accept,
                "an `action` that accepts events, and that the policy uses",
            ),
            (
                formula.is_none_or(|formula| !reads_list(formula.expression)),
                "a score that reads no list, so that it can exempt blocklists; move the lookup to a rule",
            ),
        ];
        if let Some((_, requirement)) = requirements.iter().find(|(is_met, _)| !is_met) {
            self.diagnostics.error(offset, format!("a control group needs {requirement}"));
        }

        let is_exempt = |rule: &Rule| {
            logic.is_adverse(rule) && (rule.precedence == Precedence::Final || reads_list(rule.condition))
        };
        let exempt = (0..).zip(&logic.rules).filter(|(_, rule)| is_exempt(rule));

        Some(ControlGroup {
            per_million: (percent / 100.0 * f64::from(MILLION)).round() as u32,
            amount_max: scaled_amount(&Value::Float(max_amount)),
            passes_per_day: definition.a_day,
            action: action.clone(),
            exempt_rules: exempt.map(|(position, _)| position).collect(),
        })
    }
}
