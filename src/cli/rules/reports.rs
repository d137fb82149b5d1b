//! Formats backtests and reports for the terminal.

use super::api::{cell, items, table};
use serde_json::{Value as Json, json};

const RULE: [&str; 9] = [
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

fn each_policy(answer: &Json, text: impl Fn(&Json) -> String) -> String {
    let policies = items(&answer["policies"]).iter();
    policies
        .map(|policy| format!("{}.{}: {}", cell(&answer["pack"]), cell(&policy["policy"]), text(policy)))
        .collect::<Vec<_>>()
        .join("\n")
}

pub(super) fn backtest(answer: &Json) -> String {
    each_policy(answer, |policy| comparison(policy, &policy["review_capacity"]))
}

pub(super) fn verification(answer: &Json) -> String {
    each_policy(answer, |policy| {
        let cause = match policy["differing"] == 0 {
            true => "",
            false => {
                "The usual cause: rows that were added, changed or deleted since, and not by the policy.\n"
            }
        };
        format!(
            "{} decisions, {} differ in their action, score, rules or reasons\n{cause}{}",
            policy["before"]["decisions"],
            policy["differing"],
            changes(policy)
        )
    })
}

pub(super) fn report(answer: &Json) -> String {
    each_policy(answer, |policy| {
        let (all, capacity) = (&policy["all"], &policy["review_capacity"]);
        if all["decisions"] == 0 {
            return extent(all);
        }
        let mut text = scorecard(all) + &overload(all, capacity);
        if all["declined"]["frauds_missed"] != 0 {
            text += &format!("frauds that were accepted: {}\n", examples(&all["missed"]));
        }
        if !items(&policy["idle_rules"]).is_empty() {
            text +=
                &format!("rules that caught no fraud in the last 90 days: {}\n", cell(&policy["idle_rules"]));
        }
        if !items(&policy["later_rules"]).is_empty() {
            text +=
                &format!("not counted, for they run after the decision: {}\n", cell(&policy["later_rules"]));
        }
        if let versions @ [_, _, ..] = items(&policy["versions"]) {
            text.extend(versions.iter().map(|version| {
                format!("\nby ruleset {}: {}", cell(&version["ruleset"]), scorecard(version))
            }));
        }
        for shadow in items(&policy["shadows"]) {
            text += &format!(
                "\nruleset {} in the shadow: {}",
                cell(&shadow["ruleset"]),
                comparison(shadow, capacity)
            );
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

fn extent(scorecard: &Json) -> String {
    let [decisions, from, to, frauds] =
        ["decisions", "from", "to", "frauds"].map(|member| cell(&scorecard[member]));
    match from.is_empty() {
        true => "no decisions\n".to_string(),
        false => format!("{decisions} decisions from {from:.19} to {to:.19}, {frauds} known to be fraud\n"),
    }
}

/// The row for all rules together.
fn total(scorecard: &Json, name: &str) -> Json {
    let mut row = scorecard["declined"].clone();
    row["rule"] = json!(name);
    row
}

fn scorecard(scorecard: &Json) -> String {
    extent(scorecard)
        + &table(&[items(&scorecard["rules"]), &[total(scorecard, "(not accepted)")]].concat(), &RULE)
}

fn comparison(comparison: &Json, capacity: &Json) -> String {
    let (before, after) = (&comparison["before"], &comparison["after"]);
    if after["decisions"] == 0 {
        return extent(after);
    }
    let rows =
        [items(&after["rules"]), &[total(after, "(not accepted)"), total(before, "(as it was)")]].concat();
    let changes = Some(changes(comparison))
        .filter(|text| !text.is_empty())
        .unwrap_or("no action would change\n".to_string());
    let reviews =
        format!("reviews a day: {} instead of {}\n", after["reviews_a_day"], before["reviews_a_day"]);
    extent(after) + &changes + &table(&rows, &RULE) + &reviews + &overload(after, capacity)
}

fn overload(scorecard: &Json, capacity: &Json) -> String {
    let reviews = &scorecard["reviews_a_day"];
    match capacity.as_f64().is_some_and(|capacity| reviews.as_f64() > Some(capacity)) {
        true => format!("{reviews} reviews a day are more than the {capacity} that there are people for\n"),
        false => String::new(),
    }
}

fn changes(comparison: &Json) -> String {
    let mut text = String::new();
    for change in items(&comparison["changes"]) {
        let [from, to, decisions, entities, money] =
            ["from", "to", "decisions", "entities", "money"].map(|member| cell(&change[member]));
        text += &format!(
            "{from} would be {to}: {decisions} decisions about {entities} customers, money {money}\n"
        );
        for part in items(&change["labels"]) {
            let label =
                if part["label"].is_null() { "without a label".to_string() } else { cell(&part["label"]) };
            text += &format!("  {} {label}, money {}\n", part["decisions"], cell(&part["money"]));
        }
        text += &format!("  {}\n", examples(&change["examples"]));
    }
    text
}

fn examples(examples: &Json) -> String {
    let each = items(examples)
        .iter()
        .map(|example| format!("{} ({})", cell(&example["id"]), cell(&example["about"])));
    format!("for example {}", each.collect::<Vec<_>>().join(", "))
}
