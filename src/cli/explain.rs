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
    #[command(flatten)]
    api: Api,
}

const EXAMPLES: &str = "\
Examples:
  tollgate explain tx1001
  tollgate explain edd68d1461715e46d8044274c117cf60 --json";

impl Explain {
    pub(super) fn run(self) -> Result<ExitCode> {
        self.api.print(&self.api.get(&path(&["decisions", &self.id]))?, text)
    }
}

/// The answer first, then what led to it, then what did not.
fn text(explained: &Json) -> String {
    let of = |json: &Json, member: &str| match &json[member] {
        Json::String(text) => shown(text).into_owned(),
        Json::Null => String::new(),
        other => other.to_string(),
    };
    let about = explained["about"].as_object().into_iter().flatten().filter(|(_, key)| !key.is_null());
    let about: Vec<String> =
        about.map(|(name, _)| format!("{name} {}", of(&explained["about"], name))).collect();
    let mut text = format!("{}\n", of(explained, "sentence"));
    text.push_str(&format!(
        "{}, {}, policy {}\n",
        about.join(", "),
        of(explained, "at"),
        of(explained, "policy")
    ));
    let rules = explained["rules"].as_array().map_or(&[][..], Vec::as_slice);
    let with = |hit: Json| rules.iter().filter(move |rule| rule["hit"] == hit);
    for rule in with(Json::Bool(true)) {
        let effect = match rule["points"].as_i64() {
            Some(0) | None => of(rule, "action"),
            Some(points) => format!("{points:+} points"),
        };
        text.push_str(&format!("\n  {}  {effect}  {}\n", of(rule, "name"), of(rule, "reason")));
        for part in
            rule["parts"].as_array().into_iter().flatten().filter(|part| part["holds"] == Json::Bool(true))
        {
            text.push_str(&format!("    {}{}\n", of(part, "text"), seen(part)));
        }
    }
    let unknown: Vec<String> = with(Json::Null).map(|rule| of(rule, "name")).collect();
    if !unknown.is_empty() {
        text.push_str(&format!("\ncould not be judged, for something is missing: {}\n", unknown.join(", ")));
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
    text
}

/// ` (amount is 60000)`
fn seen(part: &Json) -> String {
    let pairs = part["seen"].as_array().into_iter().flatten();
    let pairs = pairs.filter_map(|pair| Some((pair[0].as_str()?, pair[1].as_str()?)));
    let pairs: Vec<String> =
        pairs.map(|(what, value)| format!("{} is {}", shown(what), shown(value))).collect();
    if pairs.is_empty() { String::new() } else { format!("   ({})", pairs.join(", ")) }
}
