//! Formats backtests and reports for the terminal.

use super::api::{cell, items, table};
use crate::cli::output::counted;
use serde_json::{Value as Json, json};

const RULE_COLUMNS: [&str; 9] = [
    "rule",
    ">hits",
    ">money",
    ">frauds",
    ">fraud_money",
    ">frauds_alone",
    ">frauds_missed",
    ">precision",
    ">recall",
];

fn each_policy(response: &Json, text: impl Fn(&Json) -> String) -> String {
    let policies = items(&response["policies"]).iter();
    policies
        .map(|policy| format!("{}.{}: {}", cell(&response["pack"]), cell(&policy["policy"]), text(policy)))
        .collect::<Vec<_>>()
        .join("\n")
}

pub(super) fn backtest(response: &Json) -> String {
    each_policy(response, |policy| comparison(policy, &policy["review_capacity"]))
}

pub(super) fn verification(response: &Json) -> String {
    each_policy(response, |policy| {
        let cause = match policy["differing"] == 0 {
            true => "",
            false => "This usually means that rows were added, changed or deleted outside the policy.\n",
        };
        format!(
            "{}, {} differ in their action, score, rules or reasons\n{cause}{}",
            counted(&policy["before"]["decisions"], "decision"),
            policy["differing"],
            changes(policy)
        )
    })
}

pub(super) fn report(response: &Json) -> String {
    each_policy(response, |policy| {
        let (all, capacity) = (&policy["all"], &policy["review_capacity"]);
        if all["decisions"] == 0 {
            return period_summary(all);
        }
        let mut text = scorecard(all) + &capacity_warning(all, capacity);
        if all["declined"]["frauds_missed"] != 0 {
            text += &format!("some fraud was accepted, {}\n", examples(&all["missed"]));
        }
        if !items(&policy["idle_rules"]).is_empty() {
            text +=
                &format!("rules that caught no fraud in the last 90 days: {}\n", cell(&policy["idle_rules"]));
        }
        if !items(&policy["later_rules"]).is_empty() {
            text += &format!("asynchronous rules (not counted): {}\n", cell(&policy["later_rules"]));
        }
        if let versions @ [_, _, ..] = items(&policy["versions"]) {
            text.extend(versions.iter().map(|version| {
                format!("\nby ruleset {}: {}", cell(&version["ruleset"]), scorecard(version))
            }));
        }
        for shadow in items(&policy["shadows"]) {
            text +=
                &format!("\nshadow ruleset {}: {}", cell(&shadow["ruleset"]), comparison(shadow, capacity));
        }
        if let reviews @ Json::Object(_) = &policy["reviews"] {
            text += &format!(
                "\nreviews: {} open, {} claimed, {} closed\n",
                reviews["open"], reviews["claimed"], reviews["closed"]
            );
            if reviews["closed"] != 0 {
                text += &table(
                    items(&reviews["reviewers"]),
                    &["reviewer", ">closed", ">frauds", ">overturned", ">median_seconds"],
                );
            }
        }
        text
    })
}

fn period_summary(scorecard: &Json) -> String {
    let [decisions, from, to, frauds] =
        ["decisions", "from", "to", "frauds"].map(|member| cell(&scorecard[member]));
    let decisions = counted(decisions, "decision");
    match from.is_empty() {
        true => "no decisions\n".to_string(),
        false => format!("{decisions} from {from:.19} to {to:.19}, {frauds} known to be fraud\n"),
    }
}

/// Returns the totals row for all rules combined.
fn total(scorecard: &Json, name: &str) -> Json {
    let mut row = scorecard["declined"].clone();
    row["rule"] = json!(name);
    row
}

fn scorecard(scorecard: &Json) -> String {
    period_summary(scorecard)
        + &table(&[items(&scorecard["rules"]), &[total(scorecard, "(not accepted)")]].concat(), &RULE_COLUMNS)
}

fn comparison(comparison: &Json, capacity: &Json) -> String {
    let (before, after) = (&comparison["before"], &comparison["after"]);
    if after["decisions"] == 0 {
        return period_summary(after);
    }
    let rows =
        [items(&after["rules"]), &[total(after, "(not accepted)"), total(before, "(baseline)")]].concat();
    let changes = Some(changes(comparison))
        .filter(|text| !text.is_empty())
        .unwrap_or("no action would change\n".to_string());
    let reviews =
        format!("reviews per day: {} instead of {}\n", after["reviews_a_day"], before["reviews_a_day"]);
    period_summary(after)
        + &changes
        + &table(&rows, &RULE_COLUMNS)
        + &reviews
        + &capacity_warning(after, capacity)
}

fn capacity_warning(scorecard: &Json, capacity: &Json) -> String {
    let reviews = &scorecard["reviews_a_day"];
    match capacity.as_f64().is_some_and(|capacity| reviews.as_f64() > Some(capacity)) {
        true => format!("{reviews} reviews per day exceed the review capacity of {capacity}\n"),
        false => String::new(),
    }
}

fn changes(comparison: &Json) -> String {
    let mut text = String::new();
    for change in items(&comparison["changes"]) {
        let [from, to, decisions, entities, money] =
            ["from", "to", "decisions", "entities", "money"].map(|member| cell(&change[member]));
        let (decisions, entities) = (counted(decisions, "decision"), counted(entities, "customer"));
        text += &format!("{from} would be {to}: {decisions} for {entities}, amount {money}\n");
        for part in items(&change["labels"]) {
            let label =
                if part["label"].is_null() { "without a label".to_string() } else { cell(&part["label"]) };
            text += &format!("  {} {label}, amount {}\n", part["decisions"], cell(&part["money"]));
        }
        text += &format!("  {}\n", examples(&change["examples"]));
    }
    text
}

fn examples(examples: &Json) -> String {
    let formatted = items(examples)
        .iter()
        .map(|example| format!("{} ({})", cell(&example["id"]), cell(&example["about"])));
    format!("for example {}", formatted.collect::<Vec<_>>().join(", "))
}
