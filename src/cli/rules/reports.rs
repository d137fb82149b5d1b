//! Formats backtests and reports for the terminal.

use super::{
    api::{cell, items, table},
    html_report,
};
use crate::cli::{options, output::counted};
use anyhow::{Context, Result};
use clap::Args;
use serde_json::{Value as Json, json};
use std::{fs, num::NonZeroUsize, path::PathBuf};
use tollgate_analysis::RankingOptions;

/// The options that backtests and reports share.
#[derive(Args)]
pub(super) struct ReportOptions {
    /// Also write the results to an HTML file with plots
    #[arg(long, value_name = "FILE", value_parser = options::path())]
    html: Option<PathBuf>,
    /// Number of events per day for precision at k [default: the review capacity, or 100]
    #[arg(long, value_name = "K")]
    top_k: Option<NonZeroUsize>,
    /// Leave events out of the ranking metrics if this Boolean feature is true
    #[arg(long, value_name = "FEATURE")]
    exclude: Option<String>,
}

impl ReportOptions {
    pub(super) fn ranking(&self) -> RankingOptions {
        RankingOptions { top_k: self.top_k, exclude: self.exclude.clone() }
    }

    /// Adds the ranking options to a request. Defaults are omitted, because older servers reject the field.
    pub(super) fn add_to(&self, body: &mut Json) {
        if self.top_k.is_some() || self.exclude.is_some() {
            body["ranking"] = json!({ "top_k": self.top_k, "exclude": self.exclude });
        }
    }

    pub(super) fn write_html(&self, kind: &str, response: &Json) -> Result<()> {
        let Some(path) = &self.html else { return Ok(()) };
        fs::write(path, html_report::render(kind, response)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

pub(super) const THRESHOLD_COLUMNS: [&str; 9] = [
    ">threshold",
    ">flagged",
    ">flagged_per_day",
    ">frauds",
    ">precision",
    ">recall",
    ">fraud_money",
    ">missed_money",
    ">genuine_money",
];

pub(super) const RULE_COLUMNS: [&str; 9] = [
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
    each_policy(response, |policy| comparison(policy, &policy["review_capacity"]) + &scores(policy))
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
        let imported =
            policy["imported"].as_u64().filter(|count| *count > 0).map_or_else(String::new, |count| {
                format!(
                    "imported events (not counted): {count}; evaluate them with `tollgate rules backtest`\n"
                )
            });
        if all["decisions"] == 0 {
            return period_summary(all) + &imported;
        }
        let mut text = scorecard(all) + &capacity_warning(all, capacity) + &imported;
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
        text += &scores(policy);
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

fn scores(policy: &Json) -> String {
    let section = |score: &Json| {
        let metrics = match score["frauds"] == 0 {
            true => "no event is labeled as fraud, so accuracy cannot be measured".to_string(),
            false => score_metrics(score).map(|(name, value)| format!("{name} {value}")).join(", "),
        };
        format!(
            "\n{}\n{metrics}\n{}",
            score_title(score),
            table(items(&score["thresholds"]), &THRESHOLD_COLUMNS)
        )
    };
    items(&policy["scores"]).iter().map(section).collect()
}

pub(super) fn score_title(score: &Json) -> String {
    let name = match cell(&score["score"]).as_str() {
        "decision.score" => "decision score".to_string(),
        "decision.outcome" => "outcome (0 accept, 1 review, 2 reject, 3 block)".to_string(),
        model => format!("model `{model}`"),
    };
    let unscored = score["unscored"].as_u64().filter(|count| *count > 0);
    let unscored = unscored.map(|count| format!(", {count} without a score")).unwrap_or_default();
    format!(
        "Ranking by {name}: {}, {}{unscored}",
        counted(&score["events"], "event"),
        counted(&score["frauds"], "fraud")
    )
}

/// Returns the name and value of each headline metric.
pub(super) fn score_metrics(score: &Json) -> [(String, String); 4] {
    let value = |field: &str| score[field].as_f64().map_or("n/a".to_string(), |value| format!("{value:.3}"));
    [
        ("average precision".to_string(), value("average_precision")),
        ("ROC AUC".to_string(), value("roc_auc")),
        (format!("daily precision@{}", score["k"]), value("precision_at_k")),
        (format!("daily entity precision@{}", score["k"]), value("entity_precision_at_k")),
    ]
}

pub(super) fn period_summary(scorecard: &Json) -> String {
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

/// Returns a row for each rule, the totals, and the totals of `baseline` if it has decisions.
pub(super) fn rule_rows(scorecard: &Json, baseline: &Json) -> Vec<Json> {
    let mut rows = [items(&scorecard["rules"]), &[total(scorecard, "(not accepted)")]].concat();
    rows.extend((baseline["decisions"].as_u64() > Some(0)).then(|| total(baseline, "(baseline)")));
    rows
}

fn scorecard(scorecard: &Json) -> String {
    period_summary(scorecard) + &table(&rule_rows(scorecard, &Json::Null), &RULE_COLUMNS)
}

fn comparison(comparison: &Json, capacity: &Json) -> String {
    let (before, after) = (&comparison["before"], &comparison["after"]);
    let mut text = period_summary(after) + &changes(comparison);
    if after["decisions"] == 0 {
        return text;
    }
    let has_baseline = before["decisions"] != 0;
    if has_baseline && items(&comparison["changes"]).is_empty() {
        text += "no action would change\n";
    }
    text += &table(&rule_rows(after, before), &RULE_COLUMNS);
    text += &format!("reviews per day: {}", after["reviews_a_day"]);
    text.extend(has_baseline.then(|| format!(" instead of {}", before["reviews_a_day"])));
    text + "\n" + &capacity_warning(after, capacity)
}

pub(super) fn capacity_warning(scorecard: &Json, capacity: &Json) -> String {
    let reviews = &scorecard["reviews_a_day"];
    match capacity.as_f64().is_some_and(|capacity| reviews.as_f64() > Some(capacity)) {
        true => format!("{reviews} reviews per day exceed the review capacity of {capacity}\n"),
        false => String::new(),
    }
}

pub(super) fn changes(comparison: &Json) -> String {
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
