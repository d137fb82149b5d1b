//! `tollgate explain`: prints the reasons for a decision, for readers who are not familiar with the rules.

use super::{
    output::sanitized,
    rules::api::{Api, path},
};
use anyhow::Result;
use clap::Args;
use serde_json::Value as Json;
use std::process::ExitCode;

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

/// Formats a field of a JSON object for display.
fn field(json: &Json, member: &str) -> String {
    match &json[member] {
        Json::String(text) => sanitized(text).into_owned(),
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

/// Formats the version number in a response, to follow its ruleset.
pub(super) fn version_suffix(response: &Json) -> String {
    response["version"].as_u64().map(|number| format!(" (version {number})")).unwrap_or_default()
}

/// Formats a decision's entities, timestamps and policy.
fn context_line(decision: &Json) -> String {
    let about = decision["about"].as_object().into_iter().flatten().filter(|(_, key)| !key.is_null());
    let mut parts: Vec<String> =
        about.map(|(name, _)| format!("{name} {}", field(&decision["about"], name))).collect();
    // Show the event time too, because windows are based on it.
    if decision["event_at"] != decision["at"] {
        parts.push(format!("happened {}", field(decision, "event_at")));
    }
    parts.push(format!("decided {}, policy {}", field(decision, "at"), field(decision, "policy")));
    parts.join(", ")
}

/// Formats an explanation: the outcome, then the matching rules, then the remaining rules.
fn text(explanation: &Json) -> String {
    let mut text = format!("{}\n{}\n", field(explanation, "sentence"), context_line(explanation));
    // If the decision's ruleset can no longer be loaded, only the rule names are available.
    let rules = explanation["rules"].as_array().filter(|_| explanation["unexplained"].is_null());
    if rules.is_none() {
        text.push_str(&format!(
            "\nrule details are no longer available: {}\n",
            field(explanation, "unexplained")
        ));
    }
    let rules = rules.map_or(&[][..], Vec::as_slice);
    let rules_with_result = |hit: Json| rules.iter().filter(move |rule| rule["hit"] == hit);
    for rule in rules_with_result(Json::Bool(true)) {
        let effect = match rule["points"].as_i64() {
            Some(0) | None => field(rule, "action"),
            Some(points) => format!("{points:+} points"),
        };
        text.push_str(&format!("\n  {}  {effect}  {}\n", field(rule, "name"), field(rule, "reason")));
        text.extend(parts(rule, &Json::Bool(true)));
        text.extend(parts(rule, &Json::Null).filter(|_| rule["overflows"] == true));
    }
    let remarks = explanation["remarks"].as_array().into_iter().flatten().filter_map(Json::as_str);
    text.extend(remarks.map(|remark| format!("\n{}\n", sanitized(remark))));
    if rules_with_result(Json::Null).next().is_some() {
        text.push_str("\ncould not be evaluated (missing value, overflow or division by zero):\n");
    }
    for rule in rules_with_result(Json::Null) {
        text.push_str(&format!("  {}\n", field(rule, "name")));
        text.extend(parts(rule, &Json::Null));
    }
    let missed: Vec<String> = rules_with_result(Json::Bool(false)).map(|rule| field(rule, "name")).collect();
    if !missed.is_empty() {
        text.push_str(&format!("\ndid not match: {}\n", missed.join(", ")));
    }
    if let Some(features) = explanation["features"].as_object() {
        text.push_str("\nfeatures:\n");
        for (name, value) in features {
            let value = if value.is_null() { "missing".to_string() } else { value.to_string() };
            text.push_str(&format!("  {} = {}\n", sanitized(name), sanitized(&value)));
        }
    }
    text.extend(explanation["models"].as_array().into_iter().flatten().map(model));
    if let shadow @ Json::Object(_) = &explanation["shadow"] {
        text.push_str(&format!(
            "shadow ruleset {} decided {}\n",
            field(shadow, "ruleset"),
            field(shadow, "action")
        ));
    }
    text.push_str(&format!(
        "ruleset {}{}, decision {}\n",
        field(explanation, "ruleset"),
        version_suffix(explanation),
        field(explanation, "id")
    ));
    if let Some(all) = explanation["same_id"].as_array() {
        text.push_str(&format!("\n{} decisions share this ID; select one with --number:\n", all.len()));
        let line = |(one, number)| format!("  {number}  {}  {}\n", field(one, "action"), context_line(one));
        text.extend(all.iter().zip(1..).map(line));
    }
    text
}

/// Formats a model's score and the inputs that contributed most to it.
fn model(model: &Json) -> String {
    let known =
        |json: &Json, member: &str| if json[member] == "?" { "missing".into() } else { field(json, member) };
    let mut text = format!("\nmodel {}: score {}\n", field(model, "name"), known(model, "score"));
    if let Some(contributions) = model["contributions"].as_array().filter(|all| !all.is_empty()) {
        text.push_str(&format!("  largest contributions ({}):\n", field(model, "method")));
        text.extend(contributions.iter().map(|one| {
            let effect = one["contribution"].as_f64().unwrap_or_default();
            format!("    {effect:+.6}  {} is {}\n", field(one, "input"), known(one, "value"))
        }));
    }
    text
}

/// Formats one line for each part of the rule's condition that evaluated to `holds`.
fn parts<'a>(rule: &'a Json, holds: &'a Json) -> impl Iterator<Item = String> {
    let parts = rule["parts"].as_array().into_iter().flatten().filter(move |part| part["holds"] == *holds);
    parts.map(|part| format!("    {}{}\n", field(part, "text"), operand_values(part)))
}

/// Formats the values that a condition used, such as `(amount is 60000)`.
fn operand_values(part: &Json) -> String {
    let pairs = part["seen"].as_array().into_iter().flatten();
    let pairs = pairs.filter_map(|pair| Some((pair[0].as_str()?, pair[1].as_str()?)));
    // The server represents an unknown value as a question mark.
    let pairs = pairs.map(|(operand, value)| (operand, if value == "?" { "missing" } else { value }));
    let pairs: Vec<String> =
        pairs.map(|(operand, value)| format!("{} is {}", sanitized(operand), sanitized(value))).collect();
    if pairs.is_empty() { String::new() } else { format!("   ({})", pairs.join(", ")) }
}
