//! `tollgate explain`: prints the reasons for a decision, for readers who are not familiar with the rules.

use super::{
    output::sanitized,
    rules::api::{Api, cell, path},
};
use anyhow::Result;
use clap::Args;
use std::process::ExitCode;
use tollgate_casework::responses::{
    Contribution, DecisionExplanation, DecisionFields, ExplainedRule, ModelExplanation, RuleExplanation,
};

/// Explain why a policy made a decision
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Explain {
    /// Decision ID or event ID, such as a payment's `transaction_id`
    id: String,
    /// Decision to explain if several share the ID; 1 is the oldest [default: the strictest]
    #[arg(long)]
    number: Option<usize>,
    #[command(flatten)]
    api: Api,
}

const EXAMPLES: &str = "\
Examples:
  tollgate explain tx1001
  tollgate explain edd68d1461715e46d8044274c117cf60 --json";

impl Explain {
    pub(super) fn run(self) -> Result<ExitCode> {
        let query = self.number.map_or_else(String::new, |number| format!("?number={number}"));
        // `/decisions/summary` is a separate endpoint. If the ID is "summary", percent-encode its first
        // letter so that the server treats it as an ID.
        let path = path(&["decisions", &self.id]).replace("/summary", "/%73ummary");
        self.api.print(&self.api.get(&(path + &query))?, text)
    }
}

/// Formats a version number, to follow its ruleset.
pub(super) fn version_suffix(version: Option<u32>) -> String {
    version.map(|number| format!(" (version {number})")).unwrap_or_default()
}

/// Formats a decision's entities, timestamps and policy.
fn context_line(decision: &DecisionFields) -> String {
    let entities = decision.about.iter().filter(|(_, key)| !key.is_null());
    let mut parts: Vec<String> = entities.map(|(name, key)| format!("{name} {}", cell(key))).collect();

    // Show the event time too, because windows are based on it.
    if decision.event_at != decision.at {
        parts.push(format!("happened {}", decision.event_at));
    }
    parts.push(format!("decided {}, policy {}", decision.at, decision.policy));
    parts.join(", ")
}

/// Formats an explanation: the outcome, then the rules, then their inputs.
fn text(explanation: &DecisionExplanation) -> String {
    let DecisionExplanation { decision, version, .. } = explanation;
    let mut text = format!("{}\n{}\n", cell(&explanation.sentence), context_line(decision));
    if let Some(reason) = &explanation.unexplained {
        text += &format!("\nrule details are no longer available: {}\n", cell(reason));
    }
    if explanation.judged_otherwise == Some(true) {
        text += "\nthe decision was not stored, and the active rules give a different result:\n";
    } else if explanation.judged_again == Some(true) {
        text += "\nthe decision was not stored, so its event was reevaluated with the active rules\n";
    }
    text += &rules(explanation);

    if !explanation.features.is_empty() {
        text += "\nfeatures:\n";
    }
    for (name, value) in &explanation.features {
        let value = if value.is_null() { "missing".to_string() } else { value.to_string() };
        text += &format!("  {} = {}\n", sanitized(name), sanitized(&value));
    }
    text.extend(explanation.models.iter().map(model));

    if let Some(shadow) = &version.shadow {
        text += &format!("shadow ruleset {} decided {}\n", shadow.ruleset, cell(&shadow.action));
    }
    let suffix = version_suffix(explanation.version_number);
    text += &format!("ruleset {}{suffix}, decision {}\n", version.ruleset, cell(&decision.id));

    if let Some(all) = &explanation.same_id {
        text += &format!("\n{} decisions share this ID; select one with --number:\n", all.len());
        for (number, other) in (1..).zip(all) {
            text +=
                &format!("  {number}  {}  {}\n", cell(&other.decision.action), context_line(&other.decision));
        }
    }
    text
}

/// Formats the matching rules, then the remaining rules.
fn rules(explanation: &DecisionExplanation) -> String {
    let rules_with_result = |hit: Option<bool>| {
        explanation.rules.iter().filter_map(move |rule| match rule {
            ExplainedRule::Details(rule) if rule.hit == hit => Some(rule),
            _ => None,
        })
    };

    let mut text = String::new();
    for rule in rules_with_result(Some(true)) {
        let effect = match rule.points {
            0 => cell(&rule.action),
            points => format!("{points:+} points"),
        };
        text += &format!("\n  {}  {effect}  {}\n", cell(&rule.name), cell(&rule.reason));
        text += &parts(rule, Some(true));
        if rule.overflows {
            text += &parts(rule, None);
        }
    }
    text.extend(explanation.remarks.iter().map(|remark| format!("\n{}\n", sanitized(remark))));

    if rules_with_result(None).next().is_some() {
        text += "\ncould not be evaluated (missing value, overflow or division by zero):\n";
    }
    for rule in rules_with_result(None) {
        text += &format!("  {}\n{}", cell(&rule.name), parts(rule, None));
    }

    let missed: Vec<_> = rules_with_result(Some(false)).map(|rule| &rule.name).collect();
    if !missed.is_empty() {
        text += &format!("\ndid not match: {}\n", cell(&missed));
    }
    text
}

/// Formats a model's score and the inputs that contributed most to it.
fn model(model: &ModelExplanation) -> String {
    let mut text = format!("\nmodel {}: score {}\n", cell(&model.name), value_text(&model.score));
    if let Some(contributions) = model.contributions.as_ref().filter(|all| !all.is_empty()) {
        text += &format!("  largest contributions ({}):\n", cell(&model.method));
        for Contribution { input, value, contribution } in contributions {
            text += &format!("    {contribution:+.6}  {} is {}\n", cell(input), value_text(value));
        }
    }

    text
}

/// Formats one line for each part of the rule's condition that evaluated to `holds`.
fn parts(rule: &RuleExplanation, holds: Option<bool>) -> String {
    let parts = rule.parts.iter().filter(|part| part.holds == holds);
    parts.map(|part| format!("    {}{}\n", cell(&part.text), operand_values(&part.seen))).collect()
}

/// Formats the values that a condition used, such as `(amount is 60000)`.
fn operand_values(operands: &[(String, String)]) -> String {
    let pairs: Vec<String> = operands
        .iter()
        .map(|(operand, value)| format!("{} is {}", cell(operand), value_text(value)))
        .collect();
    if pairs.is_empty() { String::new() } else { format!("   ({})", pairs.join(", ")) }
}

/// Formats a value. The server represents an unknown value as a question mark.
fn value_text(value: &str) -> String {
    if value == "?" { "missing".to_string() } else { sanitized(value).into_owned() }
}
