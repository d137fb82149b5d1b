//! Formats backtests and reports for the terminal.

use super::api::{Column, cell, table};
use crate::cli::{options, output::counted};
use anyhow::{Context, Result};
use clap::Args;
use std::{fs, num::NonZeroUsize, path::PathBuf};
use tollgate_analysis::{
    RankingOptions,
    ranking::{ScorePerformance, ThresholdMetrics},
    results::{
        ActionChange, BacktestResult, ControlGroupTotals, DetectionMetrics, ExampleEvent, PackReport,
        PolicyPerformance, PolicyReport, ReviewQueueStats, RulesetComparison, UnknownEvents,
    },
};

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

    pub(super) fn write_html(&self, render: impl FnOnce() -> Result<String>) -> Result<()> {
        let Some(path) = &self.html else { return Ok(()) };
        fs::write(path, render()?).with_context(|| format!("cannot write {}", path.display()))
    }
}

pub(super) const THRESHOLD_COLUMNS: [Column<ThresholdMetrics>; 11] = [
    (">threshold", |row| cell(&row.threshold)),
    (">flagged", |row| cell(&row.flagged)),
    (">reviews/day", |row| cell(&row.flagged_per_day)),
    (">frauds", |row| cell(&row.accuracy.frauds)),
    (">unknown", |row| nonzero(row.accuracy.unknown)),
    (">precision", |row| cell(&row.accuracy.precision)),
    (">95% CI", |row| interval(row.accuracy.precision_interval)),
    (">recall", |row| cell(&row.accuracy.recall)),
    (">fraud amount", |row| cell(&row.fraud_money)),
    (">missed amount", |row| cell(&row.missed_money)),
    (">genuine amount", |row| cell(&row.genuine_money)),
];

/// The performance of one rule, or of all rules combined.
pub(super) struct RuleRow<'a> {
    name: &'a str,
    metrics: &'a DetectionMetrics,
    unique_catches: Option<u64>,
}

pub(super) fn rule_columns<'a>() -> [Column<RuleRow<'a>>; 12] {
    [
        ("rule", |row| cell(&row.name)),
        (">hits", |row| cell(&row.metrics.hits)),
        (">amount", |row| cell(&row.metrics.money)),
        (">frauds", |row| cell(&row.metrics.accuracy.frauds)),
        (">unknown", |row| nonzero(row.metrics.accuracy.unknown)),
        (">fraud amount", |row| cell(&row.metrics.fraud_money)),
        (">unique catches", |row| cell(&row.unique_catches)),
        (">frauds missed", |row| cell(&row.metrics.frauds_missed)),
        (">precision", |row| cell(&row.metrics.accuracy.precision)),
        (">95% CI", |row| interval(row.metrics.accuracy.precision_interval)),
        (">recall", |row| cell(&row.metrics.accuracy.recall)),
        (">95% CI", |row| interval(row.metrics.accuracy.recall_interval)),
    ]
}

/// Formats a count so that a column of zeros is left out.
fn nonzero(count: u64) -> String {
    if count == 0 { String::new() } else { count.to_string() }
}

fn interval(interval: Option<[f64; 2]>) -> String {
    interval.map(|[low, high]| format!("{low:.2}-{high:.2}")).unwrap_or_default()
}

/// Formats a proportion with its confidence interval.
pub(super) fn estimate(value: Option<f64>, bounds: Option<[f64; 2]>) -> String {
    match (value, bounds) {
        (None, _) => "n/a".to_string(),
        (Some(value), None) => format!("{value:.3}"),
        (Some(value), bounds) => format!("{value:.3} ({})", interval(bounds)),
    }
}

pub(super) fn indented(text: &str) -> String {
    text.lines().map(|line| format!("  {line}\n")).collect()
}

pub(super) fn backtest(result: &BacktestResult) -> String {
    let sections = result.policies.iter().map(|policy| {
        let comparison = comparison(&policy.comparison, policy.review_capacity);
        format!("{}.{}: {comparison}{}\n", result.pack, policy.policy, scores(&policy.scores))
    });
    sections.collect()
}

pub(super) fn verification(result: &BacktestResult) -> String {
    let sections = result.policies.iter().map(|policy| {
        let cause = match policy.differing {
            0 => "",
            _ => "This usually means that rows were added, changed or deleted outside the policy.\n",
        };

        format!(
            "{}.{}: {}, {} differ in their action, score, rules or reasons\n{cause}{}\n",
            result.pack,
            policy.policy,
            counted(policy.comparison.before.decisions, "decision"),
            policy.differing,
            changes(&policy.comparison.changes)
        )
    });

    sections.collect()
}

pub(super) fn report(PackReport { pack, policies }: &PackReport) -> String {
    policies.iter().map(|policy| format!("{pack}.{}: {}\n", policy.policy, policy_report(policy))).collect()
}

fn policy_report(policy: &PolicyReport) -> String {
    let all = &policy.all;
    let imported = match policy.imported {
        0 => String::new(),
        count => {
            format!("imported events (not counted): {count}; evaluate them with `tollgate rules backtest`\n")
        }
    };
    if all.decisions == 0 {
        return period_summary(all) + &imported;
    }

    let mut text = scorecard(all) + &capacity_warning(all, policy.review_capacity) + &imported;
    if all.declined.frauds_missed != 0 {
        text += &format!("some fraud was accepted, {}\n", examples(&all.missed));
    }
    if !policy.idle_rules.is_empty() {
        text += &format!("rules that caught no fraud in the last 90 days: {}\n", cell(&policy.idle_rules));
    }
    if !policy.later_rules.is_empty() {
        text += &format!("asynchronous rules (not counted): {}\n", cell(&policy.later_rules));
    }
    text += &scores(&policy.scores);

    if policy.versions.len() > 1 {
        for version in &policy.versions {
            text += &format!("\nby ruleset {}: {}", version.ruleset, scorecard(&version.performance));
        }
    }
    for shadow in &policy.shadows {
        let comparison = comparison(&shadow.comparison, policy.review_capacity);
        text += &format!("\nshadow ruleset {}: {comparison}", shadow.ruleset);
    }

    if let Some(ReviewQueueStats { open, claimed, closed, reviewers, .. }) = &policy.reviews {
        text += &format!("\nreviews: {open} open, {claimed} claimed, {closed} closed\n");
        if *closed != 0 {
            text += &table(
                reviewers,
                &[
                    ("reviewer", |stats| cell(&stats.reviewer)),
                    (">closed", |stats| cell(&stats.closed)),
                    (">frauds", |stats| cell(&stats.frauds)),
                    (">overturned", |stats| cell(&stats.overturned)),
                    (">median seconds", |stats| cell(&stats.median_seconds)),
                ],
            );
        }
    }
    text
}

fn scores(scores: &[ScorePerformance]) -> String {
    let sections = scores.iter().map(|score| {
        let metrics = match score.frauds {
            0 => "no event is labeled as fraud, so accuracy cannot be measured".to_string(),
            _ => score_metrics(score).map(|(name, value)| format!("{name} {value}")).join(", "),
        };
        format!("\n{}\n{metrics}\n{}", score_title(score), table(&score.thresholds, &THRESHOLD_COLUMNS))
    });

    sections.collect()
}

pub(super) fn score_title(score: &ScorePerformance) -> String {
    let name = match cell(&score.score).as_str() {
        "decision.score" => "decision score".to_string(),
        "decision.outcome" => "outcome (0 accept, 1 review, 2 reject, 3 block)".to_string(),
        model => format!("model `{model}`"),
    };

    let unscored = match score.unscored {
        0 => String::new(),
        count => format!(", {count} without a score"),
    };

    format!(
        "Ranking by {name}: {}, {}{unscored}",
        counted(score.events, "event"),
        counted(score.frauds, "fraud")
    )
}

/// Returns the name and value of each headline metric.
pub(super) fn score_metrics(score: &ScorePerformance) -> [(String, String); 4] {
    let text = |value| estimate(value, None);
    [
        (
            "average precision".to_string(),
            estimate(score.average_precision, score.average_precision_interval),
        ),
        ("ROC AUC".to_string(), text(score.roc_auc)),
        (format!("daily precision@{}", score.k), text(Some(score.precision_at_k))),
        (format!("daily entity precision@{}", score.k), text(Some(score.entity_precision_at_k))),
    ]
}

pub(super) fn period_summary(performance: &PolicyPerformance) -> String {
    let PolicyPerformance { from: Some(from), to: Some(to), decisions, frauds, .. } = performance else {
        return "no decisions\n".to_string();
    };

    let decisions = counted(decisions, "decision");
    format!(
        "{decisions} from {from:.19} to {to:.19}, {frauds} known to be fraud\n{}",
        uncertainty(performance)
    )
}

/// Describes the events whose outcome is unknown, and the control group that stands in for some of them.
fn uncertainty(performance: &PolicyPerformance) -> String {
    let UnknownEvents { stopped, in_review, recent } = performance.unknown;
    let reasons = [(stopped, "declined"), (in_review, "awaiting review"), (recent, "too recent for a label")];
    let reasons = reasons.iter().filter(|(count, _)| *count > 0).map(|(count, why)| format!("{count} {why}"));

    let mut text = match stopped + in_review + recent {
        0 => String::new(),
        count => format!(
            "{count} with an unknown outcome, which precision and recall ignore: {}\n",
            Vec::from_iter(reasons).join(", ")
        ),
    };
    if let Some(ControlGroupTotals { decisions, frauds, fraud_money, .. }) = &performance.control_group {
        text += &format!(
            "control group: {} let through and weighted, {frauds} known to be fraud, amount {}\n",
            counted(decisions, "decline"),
            cell(fraud_money)
        );
    }

    text
}

/// Returns a row for each rule, the totals, and the totals of `baseline` if it has decisions.
pub(super) fn rule_rows<'a>(
    performance: &'a PolicyPerformance,
    baseline: Option<&'a PolicyPerformance>,
) -> Vec<RuleRow<'a>> {
    let mut rows = Vec::new();
    for rule in &performance.rules {
        rows.push(RuleRow {
            name: &rule.rule,
            metrics: &rule.metrics,
            unique_catches: Some(rule.frauds_alone),
        });
    }

    rows.push(RuleRow { name: "(not accepted)", metrics: &performance.declined, unique_catches: None });
    if let Some(baseline) = baseline.filter(|baseline| baseline.decisions > 0) {
        rows.push(RuleRow { name: "(baseline)", metrics: &baseline.declined, unique_catches: None });
    }
    rows
}

fn scorecard(performance: &PolicyPerformance) -> String {
    period_summary(performance) + &table(&rule_rows(performance, None), &rule_columns())
}

fn comparison(comparison: &RulesetComparison, capacity: Option<u32>) -> String {
    let RulesetComparison { before, after, .. } = comparison;
    let mut text = period_summary(after) + &changes(&comparison.changes);
    if after.decisions == 0 {
        return text;
    }

    let has_baseline = before.decisions != 0;
    if has_baseline && comparison.changes.is_empty() {
        text += "no action would change\n";
    }
    text += &table(&rule_rows(after, Some(before)), &rule_columns());

    text += &format!("reviews per day: {:.1}", after.reviews_a_day);
    if has_baseline {
        text += &format!(" instead of {:.1}", before.reviews_a_day);
    }
    text + "\n" + &capacity_warning(after, capacity)
}

pub(super) fn capacity_warning(performance: &PolicyPerformance, capacity: Option<u32>) -> String {
    let reviews = performance.reviews_a_day;
    match capacity {
        Some(capacity) if reviews > f64::from(capacity) => {
            format!("{reviews:.1} reviews per day exceed the review capacity of {capacity}\n")
        }
        _ => String::new(),
    }
}

pub(super) fn changes(changes: &[ActionChange]) -> String {
    let mut text = String::new();
    for change in changes {
        text += &format!(
            "{} would be {}: {} for {}, amount {}\n",
            cell(&change.from),
            cell(&change.to),
            counted(change.decisions, "decision"),
            counted(change.entities, "customer"),
            cell(&change.money)
        );

        for total in &change.labels {
            let label = total.label.as_ref().map_or("without a label".to_string(), cell);
            text += &format!("  {} {label}, amount {}\n", total.decisions, cell(&total.money));
        }
        text += &format!("  {}\n", examples(&change.examples));
    }

    text
}

fn examples(examples: &[ExampleEvent]) -> String {
    let formatted =
        examples.iter().map(|example| format!("{} ({})", cell(&example.id), cell(&example.about)));
    format!("for example {}", formatted.collect::<Vec<_>>().join(", "))
}
