//! `tollgate explain`: why a decision was made, for whoever does not know the rules.

use super::{
    output::shown,
    rules::api::{Api, path},
};
use anyhow::Result;
use clap::Args;
use serde_json::Value as Json;
use std::process::ExitCode;

/// Say why a policy decided as it did, by the id of the decision or of its event
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Explain {
    /// The decision's id, or the event's own: a payment's transaction_id
    id: String,
    /// Which decision, if several have that id: 1 is the oldest [default: the strictest]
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
        // That word has a path of its own, which an escaped letter leads past.
        let path = path(&["decisions", &self.id]).replace("/summary", "/%73ummary");
        self.api.print(&self.api.get(&(path + &query))?, text)
    }
}

/// A member as text.
fn of(json: &Json, member: &str) -> String {
    match &json[member] {
        Json::String(text) => shown(text).into_owned(),
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

/// Whom a decision is about, when it was made, and by which policy.
fn circumstances(decision: &Json) -> String {
    let about = decision["about"].as_object().into_iter().flatten().filter(|(_, key)| !key.is_null());
    let mut parts: Vec<String> =
        about.map(|(name, _)| format!("{name} {}", of(&decision["about"], name))).collect();
    // Windows go by the event's own time.
    if decision["event_at"] != decision["at"] {
        parts.push(format!("happened {}", of(decision, "event_at")));
    }
    parts.push(format!("decided {}, policy {}", of(decision, "at"), of(decision, "policy")));
    parts.join(", ")
}

/// The answer first, then what led to it, then what did not.
fn text(explained: &Json) -> String {
    let mut text = format!("{}\n{}\n", of(explained, "sentence"), circumstances(explained));
    // Of a decision whose rules can't be read any more, only their names are left.
    let rules = explained["rules"].as_array().filter(|_| explained["unexplained"].is_null());
    if rules.is_none() {
        text.push_str(&format!("\nits rules can't be shown any more: {}\n", of(explained, "unexplained")));
    }
    let rules = rules.map_or(&[][..], Vec::as_slice);
    let with = |hit: Json| rules.iter().filter(move |rule| rule["hit"] == hit);
    for rule in with(Json::Bool(true)) {
        let effect = match rule["points"].as_i64() {
            Some(0) | None => of(rule, "action"),
            Some(points) => format!("{points:+} points"),
        };
        text.push_str(&format!("\n  {}  {effect}  {}\n", of(rule, "name"), of(rule, "reason")));
        text.extend(parts(rule, &Json::Bool(true)));
        text.extend(parts(rule, &Json::Null).filter(|_| rule["overflows"] == true));
    }
    let remarks = explained["remarks"].as_array().into_iter().flatten().filter_map(Json::as_str);
    text.extend(remarks.map(|remark| format!("\n{}\n", shown(remark))));
    if with(Json::Null).next().is_some() {
        text.push_str(
            "\ncould not be judged, for a value is missing, or a computation overflows or divides by zero:\n",
        );
    }
    for rule in with(Json::Null) {
        text.push_str(&format!("  {}\n", of(rule, "name")));
        text.extend(parts(rule, &Json::Null));
    }
    let missed: Vec<String> = with(Json::Bool(false)).map(|rule| of(rule, "name")).collect();
    if !missed.is_empty() {
        text.push_str(&format!("\nnot the reason: {}\n", missed.join(", ")));
    }
    if let shadow @ Json::Object(_) = &explained["shadow"] {
        text.push_str(&format!(
            "in the shadow, ruleset {} said {}\n",
            of(shadow, "ruleset"),
            of(shadow, "action")
        ));
    }
    text.push_str(&format!("ruleset {}, decision {}\n", of(explained, "ruleset"), of(explained, "id")));
    if let Some(all) = explained["same_id"].as_array() {
        text.push_str(&format!("\n{} decisions have this id, and --number explains each:\n", all.len()));
        let line = |(one, number)| format!("  {number}  {}  {}\n", of(one, "action"), circumstances(one));
        text.extend(all.iter().zip(1..).map(line));
    }
    text
}

/// A line for each part of a rule's condition that has come out so.
fn parts<'a>(rule: &'a Json, holds: &'a Json) -> impl Iterator<Item = String> {
    let parts = rule["parts"].as_array().into_iter().flatten().filter(move |part| part["holds"] == *holds);
    parts.map(|part| format!("    {}{}\n", of(part, "text"), seen(part)))
}

/// ` (amount is 60000)`
fn seen(part: &Json) -> String {
    let pairs = part["seen"].as_array().into_iter().flatten();
    let pairs = pairs.filter_map(|pair| Some((pair[0].as_str()?, pair[1].as_str()?)));
    // The explanation has a question mark in the place of a value that is not known.
    let pairs = pairs.map(|(what, value)| (what, if value == "?" { "missing" } else { value }));
    let pairs: Vec<String> =
        pairs.map(|(what, value)| format!("{} is {}", shown(what), shown(value))).collect();
    if pairs.is_empty() { String::new() } else { format!("   ({})", pairs.join(", ")) }
}
