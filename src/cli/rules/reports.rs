//! Formats backtests and reports for the terminal. The HTML report shares the tables and sentences.

use super::{
    api::{Column, cell, table},
    numbers::{Money, count_of, decimal, has_several_currencies, interval, percent},
};
use crate::cli::{options, output::grouped};
use anyhow::{Context, Result};
use clap::Args;
use std::{cmp::Reverse, fs, num::NonZeroUsize, path::PathBuf};
use tollgate_analysis::{
    RankingOptions,
    ranking::{ScorePerformance, ThresholdMetrics},
    results::{
        BacktestResult, ControlGroupTotals, DetectionMetrics, ExampleEvent, LabelTotal, PackReport,
        PolicyPerformance, PolicyReport, ReviewQueueStats, RulesetComparison, UnknownEvents,
    },
};

/// The options that backtests and reports share.
#[derive(Args)]
pub(super) struct ReportOptions {
    /// Also write the results to an HTML file with plots
    #[arg(long, value_name = "FILE", value_parser = options::path())]
    pub(super) html: Option<PathBuf>,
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

/// The heading of a column with the confidence intervals of the preceding column.
pub(super) const INTERVAL: &str = ">95% CI";

pub(super) type ThresholdRow<'a> = (&'a ThresholdMetrics, Money<'a>);

pub(super) fn threshold_rows<'a>(score: &'a ScorePerformance, money: Money<'a>) -> Vec<ThresholdRow<'a>> {
    score.thresholds.iter().map(|row| (row, money)).collect()
}

pub(super) fn threshold_columns<'a>() -> [Column<ThresholdRow<'a>>; 11] {
    [
        (">threshold", |(row, _)| row.threshold.to_string()),
        (">flagged", |(row, _)| grouped(row.flagged)),
        (">flagged/day", |(row, _)| decimal(row.flagged_per_day, 1)),
        (">frauds", |(row, _)| grouped(row.accuracy.frauds)),
        (">unknown", |(row, _)| nonzero(row.accuracy.unknown)),
        (">precision", |(row, _)| row.accuracy.precision.map(percent).unwrap_or_default()),
        (INTERVAL, |(row, _)| row.accuracy.precision_interval.map(interval).unwrap_or_default()),
        (">recall", |(row, _)| row.accuracy.recall.map(percent).unwrap_or_default()),
        (">fraud amount", |(row, money)| money.amount(row.fraud_money)),
        (">missed amount", |(row, money)| money.amount(row.missed_money)),
        (">genuine amount", |(row, money)| money.amount(row.genuine_money)),
    ]
}

/// The performance of one rule, or of all rules combined.
pub(super) struct RuleRow<'a> {
    pub(super) name: &'a str,
    pub(super) reason: Option<&'a str>,
    pub(super) metrics: &'a DetectionMetrics,
    /// The number of frauds that only this rule caught, or `None` in a row of totals.
    pub(super) unique_catches: Option<u64>,
    money: Money<'a>,
}

pub(super) fn rule_columns<'a>() -> [Column<RuleRow<'a>>; 11] {
    [
        ("rule", |row| cell(&row.name)),
        (">hits", |row| grouped(row.metrics.hits)),
        (">frauds", |row| grouped(row.metrics.accuracy.frauds)),
        (">unknown", |row| nonzero(row.metrics.accuracy.unknown)),
        (">precision", |row| row.metrics.accuracy.precision.map(percent).unwrap_or_default()),
        (INTERVAL, |row| row.metrics.accuracy.precision_interval.map(interval).unwrap_or_default()),
        (">recall", |row| row.metrics.accuracy.recall.map(percent).unwrap_or_default()),
        (INTERVAL, |row| row.metrics.accuracy.recall_interval.map(interval).unwrap_or_default()),
        (">unique catches", |row| row.unique_catches.map(grouped).unwrap_or_default()),
        (">amount", |row| row.money.total(&row.metrics.money)),
        (">fraud amount", |row| row.money.total(&row.metrics.fraud_money)),
    ]
}

/// Formats a count so that a column of zeros is left out.
pub(super) fn nonzero(count: u64) -> String {
    if count == 0 { String::new() } else { grouped(count) }
}

pub(super) fn indented(text: &str) -> String {
    text.lines().map(|line| format!("  {line}\n")).collect()
}

pub(super) fn backtest(result: &BacktestResult) -> String {
    let sections = result.policies.iter().map(|policy| {
        let comparison = comparison(&policy.comparison, policy.review_capacity);
        let scores = scores(&policy.scores, Money::of(&policy.comparison.after));
        format!("{}.{}: {comparison}{scores}\n", result.pack, policy.policy)
    });
    sections.collect()
}

pub(super) fn verification(result: &BacktestResult) -> String {
    let sections = result.policies.iter().map(|policy| {
        let cause = match policy.differing {
            0 => "",
            _ => {
                "This usually means that rows were added, changed or deleted outside the policy, or that an \
                 earlier release made the decisions.\n"
            }
        };

        format!(
            "{}.{}: {}, {} differ in their action, score, rules or reasons\n{cause}{}\n",
            result.pack,
            policy.policy,
            count_of(policy.comparison.before.decisions, "decision"),
            grouped(policy.differing),
            changes(&policy.comparison)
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
            let count = grouped(count);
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
    text += &scores(&policy.scores, Money::of(all));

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
        let [open, claimed, total_closed] = [*open, *claimed, *closed].map(grouped);
        text += &format!("\nreviews: {open} open, {claimed} claimed, {total_closed} closed\n");
        if *closed != 0 {
            text += &table(
                reviewers,
                &[
                    ("reviewer", |stats| cell(&stats.reviewer)),
                    (">closed", |stats| grouped(stats.closed)),
                    (">frauds", |stats| grouped(stats.frauds)),
                    (">overturned", |stats| grouped(stats.overturned)),
                    (">median seconds", |stats| cell(&stats.median_seconds)),
                ],
            );
        }
    }
    text
}

fn scores(scores: &[ScorePerformance], money: Money<'_>) -> String {
    let sections = scores.iter().map(|score| {
        let metrics = match score.frauds {
            0 => "no event is labeled as fraud, so accuracy cannot be measured".to_string(),
            _ => score_metrics(score).map(|(name, value)| format!("{name} {value}")).join(", "),
        };
        let thresholds = table(&threshold_rows(score, money), &threshold_columns());
        format!("\n{}\n{metrics}\n{thresholds}", score_title(score))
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
        count => format!(", {} without a score", grouped(count)),
    };

    format!(
        "Ranking by {name}: {}, {}{unscored}",
        count_of(score.events, "event"),
        count_of(score.frauds, "fraud")
    )
}

/// Returns the name and value of each headline metric.
pub(super) fn score_metrics(score: &ScorePerformance) -> [(String, String); 4] {
    let text = |value: Option<f64>| value.map_or("n/a".to_string(), |value| decimal(value, 3));
    let bounds = score.average_precision_interval.map(|[low, high]| format!(" ({low:.2}–{high:.2})"));
    [
        ("average precision".to_string(), text(score.average_precision) + &bounds.unwrap_or_default()),
        ("ROC AUC".to_string(), text(score.roc_auc)),
        (format!("daily precision@{}", score.k), percent(score.precision_at_k)),
        (format!("daily entity precision@{}", score.k), percent(score.entity_precision_at_k)),
    ]
}

/// Returns the times of the first and last events, if there are any.
pub(super) fn period(performance: &PolicyPerformance) -> Option<String> {
    let [from, to] = [performance.from.as_ref()?, performance.to.as_ref()?];
    Some(format!("from {from:.16} to {to:.16}").replace('T', " ") + " UTC")
}

fn period_summary(performance: &PolicyPerformance) -> String {
    let Some(period) = period(performance) else { return "no decisions\n".to_string() };
    let decisions = count_of(performance.decisions, "decision");
    let mut text = format!("{decisions} {period}, {} known to be fraud\n", grouped(performance.frauds));

    let (unknown, causes) = unknown_outcomes(performance);
    if unknown > 0 {
        text += &format!(
            "{} with an unknown outcome, which precision and recall ignore: {causes}\n",
            grouped(unknown)
        );
    }
    if let Some(totals) = control_group(performance) {
        text += &format!("control group: {totals}\n");
    }
    if has_several_currencies(performance) {
        text += "amounts are not added up, because the events have several currencies\n";
    }

    text
}

/// Returns the number of events whose outcome is unknown, and a list of the causes.
pub(super) fn unknown_outcomes(performance: &PolicyPerformance) -> (u64, String) {
    let UnknownEvents { stopped, in_review, recent } = performance.unknown;
    let causes = [(stopped, "declined"), (in_review, "awaiting review"), (recent, "too recent for a label")];
    let causes = causes.iter().filter(|(count, _)| *count > 0);
    let causes = Vec::from_iter(causes.map(|(count, cause)| format!("{} {cause}", grouped(*count))));
    (stopped + in_review + recent, causes.join(", "))
}

/// Describes the control group, if it let any decline through.
pub(super) fn control_group(performance: &PolicyPerformance) -> Option<String> {
    let ControlGroupTotals { decisions, frauds, fraud_money, .. } = performance.control_group.as_ref()?;
    Some(format!(
        "{} let through and weighted, {} known to be fraud{}",
        count_of(*decisions, "decline"),
        grouped(*frauds),
        Money::of(performance).clause(fraud_money)
    ))
}

/// Returns a row for each rule, with the most frauds first. The totals follow, and then those of `baseline`
/// if it has decisions.
pub(super) fn rule_rows<'a>(
    performance: &'a PolicyPerformance,
    baseline: Option<&'a PolicyPerformance>,
) -> Vec<RuleRow<'a>> {
    let money = Money::of(performance);
    let mut rows = Vec::from_iter(performance.rules.iter().map(|rule| RuleRow {
        name: &rule.rule,
        reason: rule.reason.as_deref(),
        metrics: &rule.metrics,
        unique_catches: Some(rule.frauds_alone),
        money,
    }));
    rows.sort_by_key(|row| Reverse((row.metrics.accuracy.frauds, row.metrics.hits)));

    let totals =
        |name, reason, metrics| RuleRow { name, reason: Some(reason), metrics, unique_catches: None, money };
    rows.push(totals("(not accepted)", "All flagged events", &performance.declined));
    if let Some(baseline) = baseline.filter(|baseline| baseline.decisions > 0) {
        rows.push(totals("(baseline)", "Baseline: the events that were really flagged", &baseline.declined));
    }
    rows
}

fn scorecard(performance: &PolicyPerformance) -> String {
    period_summary(performance) + &table(&rule_rows(performance, None), &rule_columns())
}

fn comparison(comparison: &RulesetComparison, capacity: Option<u32>) -> String {
    let RulesetComparison { before, after, .. } = comparison;
    let mut text = period_summary(after) + &changes(comparison);
    if after.decisions == 0 {
        return text;
    }

    let has_baseline = before.decisions != 0;
    if has_baseline && comparison.changes.is_empty() {
        text += "no action would change\n";
    }
    text += &table(&rule_rows(after, Some(before)), &rule_columns());

    text += &format!("reviews per day: {}", decimal(after.reviews_a_day, 1));
    if has_baseline {
        text += &format!(" instead of {}", decimal(before.reviews_a_day, 1));
    }
    text + "\n" + &capacity_warning(after, capacity)
}

pub(super) fn capacity_warning(performance: &PolicyPerformance, capacity: Option<u32>) -> String {
    let reviews = performance.reviews_a_day;
    match capacity {
        Some(capacity) if reviews > f64::from(capacity) => {
            let capacity = grouped(capacity.into());
            format!("{} reviews per day exceed the review capacity of {capacity}\n", decimal(reviews, 1))
        }
        _ => String::new(),
    }
}

fn changes(comparison: &RulesetComparison) -> String {
    let money = Money::of(&comparison.after);
    let mut text = String::new();
    for change in &comparison.changes {
        text += &format!(
            "{} would be {}: {} for {}{}\n",
            cell(&change.from),
            cell(&change.to),
            count_of(change.decisions, "decision"),
            count_of(change.entities as u64, "customer"),
            money.clause(&change.money)
        );

        for total in &change.labels {
            text += &format!("  {}{}\n", label_count(total), money.clause(&total.money));
        }
        text += &format!("  {}\n", examples(&change.examples));
    }

    text
}

pub(super) fn label_count(total: &LabelTotal) -> String {
    let label = total.label.as_ref().map_or("without a label".to_string(), cell);
    format!("{} {label}", grouped(total.decisions))
}

pub(super) fn examples(examples: &[ExampleEvent]) -> String {
    let formatted =
        examples.iter().map(|example| format!("{} ({})", cell(&example.id), cell(&example.about)));
    format!("for example {}", formatted.collect::<Vec<_>>().join(", "))
}
