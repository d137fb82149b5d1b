//! Renders a backtest or report as one HTML file, with inline SVG plots and no scripts.

use super::{
    api::{Column, cell},
    numbers::{Money, count_of, decimal, has_several_currencies, interval, percent},
    reports::{self, INTERVAL, RuleRow},
};
use crate::cli::output::grouped;
use anyhow::Result;
use plotters::prelude::*;
use tollgate_analysis::{
    ranking::ScorePerformance,
    results::{
        ActionChange, BacktestResult, OutcomePerformance, PackReport, PolicyPerformance, RulesetComparison,
    },
};

const TEMPLATE: &str = include_str!("html_report.html");

/// The explanations of [`reports::score_metrics`], in the same order.
const SCORE_NOTES: [&str; 4] = [
    "1 is perfect; a random score gets the fraud rate",
    "1 is perfect; a random score gets 0.5",
    "Share of fraud among each day's highest-scoring events",
    "The same for customers, each caught only once",
];

/// The results of one policy.
struct Section<'a> {
    policy: &'a str,
    performance: &'a PolicyPerformance,
    /// The comparison with the actual decisions, if this is a backtest.
    comparison: Option<&'a RulesetComparison>,
    capacity: Option<u32>,
    scores: &'a [ScorePerformance],
}

pub(super) fn backtest(result: &BacktestResult) -> Result<String> {
    let mut body = String::new();
    for policy in &result.policies {
        let section = Section {
            policy: &policy.policy,
            performance: &policy.comparison.after,
            comparison: Some(&policy.comparison),
            capacity: policy.review_capacity,
            scores: &policy.scores,
        };
        body += &section.render(result.warnings.len())?;
    }

    if !result.warnings.is_empty() {
        let warnings =
            String::from_iter(result.warnings.iter().map(|text| paragraph("warning", &cell(text))));
        body += &format!("<div id=\"warnings\"><h2>Warnings</h2>{warnings}</div>");
    }
    Ok(page(&format!("Backtest of {}", result.pack), &body))
}

pub(super) fn report(report: &PackReport) -> Result<String> {
    let mut body = String::new();
    for policy in &report.policies {
        let section = Section {
            policy: &policy.policy,
            performance: &policy.all,
            comparison: None,
            capacity: policy.review_capacity,
            scores: &policy.scores,
        };
        body += &section.render(0)?;
    }
    Ok(page(&format!("Report on {}", report.pack), &body))
}

fn page(title: &str, body: &str) -> String {
    TEMPLATE.replace("{title}", &escape(title)).replace("{body}", body)
}

impl Section<'_> {
    fn render(&self, warnings: usize) -> Result<String> {
        let Section { policy, performance, .. } = *self;
        let Some(period) = reports::period(performance) else {
            return Ok(format!(
                "<section>{}</section>",
                element("h2", &format!("Policy “{policy}” has no decisions"))
            ));
        };

        let mut html = element("h2", &self.headline()) + &element("p", &self.summary());
        html += &paragraph("note", &format!("Policy “{policy}”, {period}"));
        html += &self.tiles();
        html += &self.caveats();
        if warnings > 0 {
            let link = count_of(warnings as u64, "warning");
            html += &format!("<p class=\"note\">This run has <a href=\"#warnings\">{link}</a>.</p>");
        }

        if let Some(comparison) = self.comparison.filter(|comparison| comparison.before.decisions > 0) {
            html += &(element("h3", "Changes from the actual decisions") + &change_table(comparison));
        }

        html += &(element("h3", "Decisions") + &outcome_table(performance));
        html += &(element("h3", "Rules") + &self.rule_table());
        for score in self.scores {
            html += &score_section(score, Money::of(performance))?;
        }
        Ok(format!("<section>{html}</section>\n"))
    }

    /// Returns a verb's past participle in the mood that fits a backtest or a report.
    fn verb(&self, participle: &str) -> String {
        if self.comparison.is_some() { format!("would have {participle}") } else { participle.to_string() }
    }

    fn headline(&self) -> String {
        let PolicyPerformance { declined, decisions, .. } = self.performance;
        match declined.accuracy.recall {
            Some(recall) => {
                format!("The rules {} {} of the known fraud", self.verb("caught"), percent(recall))
            }
            None => format!(
                "The rules {} {} of the events",
                self.verb("flagged"),
                share(declined.hits, *decisions)
            ),
        }
    }

    fn summary(&self) -> String {
        let PolicyPerformance { declined, decisions, frauds, .. } = self.performance;
        let accuracy = &declined.accuracy;
        let flagged = format!(
            "They {} {} of {} ({})",
            self.verb("flagged"),
            grouped(declined.hits),
            count_of(*decisions, "event"),
            share(declined.hits, *decisions)
        );
        if *frauds == 0 {
            return flagged + ". No event is labeled as fraud, so their accuracy cannot be measured.";
        }

        let parts = [
            (accuracy.frauds, "fraudulent"),
            (accuracy.genuine, "genuine"),
            (accuracy.unknown, "with an unknown outcome"),
        ];
        let parts = parts.iter().filter(|(count, _)| *count > 0);
        let parts = Vec::from_iter(parts.map(|(count, kind)| format!("{} {kind}", grouped(*count))));
        let colon = if parts.is_empty() { "" } else { ": " };
        let missed = count_of(declined.frauds_missed, "known fraud");
        format!("{flagged}{colon}{}. They {} {missed}.", parts.join(", "), self.verb("missed"))
    }

    fn tiles(&self) -> String {
        let performance = self.performance;
        let accuracy = &performance.declined.accuracy;
        let mut html = String::new();
        for (name, value, bounds, meaning) in [
            ("Recall", accuracy.recall, accuracy.recall_interval, "of the known fraud is flagged"),
            ("Precision", accuracy.precision, accuracy.precision_interval, "of the flagged events are fraud"),
        ] {
            if let (Some(value), Some(bounds), true) = (value, bounds, performance.frauds > 0) {
                html += &tile(name, &percent(value), &format!("{meaning} ({})", interval(bounds)));
            }
        }

        let money = Money::of(performance);
        let caught = money.total(&performance.declined.fraud_money);
        if performance.frauds > 0 && !caught.is_empty() {
            html += &tile(
                "Fraud amount caught",
                &caught,
                &format!("of {}", money.total(&performance.fraud_money)),
            );
        }

        let capacity = self.capacity.map(|capacity| format!("of a capacity of {}", grouped(capacity.into())));
        html +=
            &tile("Reviews per day", &decimal(performance.reviews_a_day, 1), &capacity.unwrap_or_default());

        let (unknown, causes) = reports::unknown_outcomes(performance);
        let causes = if unknown == 0 { "Every event counts as fraud or genuine" } else { &causes };
        html += &tile("Unknown outcomes", &share(unknown, performance.decisions), causes);
        format!("<dl class=\"tiles\">{html}</dl>")
    }

    /// Returns the facts that a reader needs in order not to misread the headline.
    fn caveats(&self) -> String {
        let performance = self.performance;
        let overload = reports::capacity_warning(performance, self.capacity);
        let mut html = String::new();
        if !overload.is_empty() {
            html += &paragraph("warning", &format!("{}.", overload.trim_end()));
        }

        if let Some(totals) = reports::control_group(performance) {
            let text = format!(
                "Control group: {totals}. Precision and recall are weighted, but counts and amounts are not."
            );
            html += &paragraph("note", &text);
        } else if performance.unknown.stopped > 0 {
            let text = "A declined event gets no chargeback, so the fraud that was declined is missing from these \
                        figures. A control group can measure it.";
            html += &paragraph("warning", text);
        }
        if has_several_currencies(performance) {
            html += &paragraph(
                "note",
                "The events have several currencies, so only the Decisions table has amounts.",
            );
        }
        if self.comparison.is_some() && performance.frauds > 0 {
            let text = "If the rules were learned from these events, the result is optimistic. Use --since to measure \
                        only later events.";
            html += &paragraph("note", text);
        }

        html
    }

    fn rule_table(&self) -> String {
        let rows = reports::rule_rows(self.performance, self.comparison.map(|comparison| &comparison.before));
        let (idle, rows): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| row.metrics.hits == 0 && row.unique_catches.is_some());

        // A reason with placeholders describes one event, and not the rule.
        let title = |row: &RuleRow<'_>| match (row.reason, row.unique_catches) {
            (Some(template), _) if template.contains('{') => escape(row.name),
            (Some(reason), Some(_)) => escape(&cell(&reason)) + &element("small", row.name),
            (Some(reason), None) => element("strong", reason),
            (None, _) => escape(row.name),
        };
        let html = table(&rows, &reports::rule_columns(), title);
        if idle.is_empty() {
            return html;
        }

        let names = Vec::from_iter(idle.iter().map(|row| row.name));
        html + &paragraph("note", &format!("Rules that matched no event: {}", names.join(", ")))
    }
}

fn share(part: u64, whole: u64) -> String {
    percent(part as f64 / whole as f64)
}

fn change_table(comparison: &RulesetComparison) -> String {
    if comparison.changes.is_empty() {
        return element("p", "No action would change.");
    }

    let rows = Vec::from_iter(comparison.changes.iter().map(|change| (change, Money::of(&comparison.after))));
    let columns: [Column<(&ActionChange, Money<'_>)>; 5] = [
        ("change", |_| String::new()),
        (">events", |(row, _)| grouped(row.decisions)),
        (">customers", |(row, _)| grouped(row.entities as u64)),
        (">amount", |(row, money)| money.total(&row.money)),
        (">labels", |(row, _)| Vec::from_iter(row.labels.iter().map(reports::label_count)).join(",\n")),
    ];

    table(&rows, &columns, |(row, _)| {
        escape(&format!("{} → {}", row.from, row.to)) + &element("small", &reports::examples(&row.examples))
    })
}

fn outcome_table(performance: &PolicyPerformance) -> String {
    let rows = Vec::from_iter(
        performance
            .outcomes
            .iter()
            .map(|totals| (totals, Money::in_currency(performance, totals.currency.as_deref()))),
    );
    let columns: [Column<(&OutcomePerformance, Money<'_>)>; 7] = [
        ("outcome", |(row, _)| cell(&row.outcome)),
        (">events", |(row, _)| grouped(row.decisions)),
        (">frauds", |(row, _)| grouped(row.frauds)),
        (">genuine", |(row, _)| grouped(row.decisions - row.frauds - row.unknown)),
        (">unknown", |(row, _)| reports::nonzero(row.unknown)),
        (">amount", |(row, money)| money.total(&row.money)),
        (">fraud amount", |(row, money)| money.total(&row.fraud_money)),
    ];

    table(&rows, &columns, |(row, _)| match &*row.outcome {
        "accept" => "Accepted".to_string(),
        "review" => "Sent to review".to_string(),
        "reject" => "Declined".to_string(),
        "block" => "Blocked".to_string(),
        other => escape(other),
    })
}

fn score_section(score: &ScorePerformance, money: Money<'_>) -> Result<String> {
    let mut html = element("h3", &reports::score_title(score));
    if !score.curve.is_empty() {
        let metrics = reports::score_metrics(score).into_iter().zip(SCORE_NOTES);
        let tiles = String::from_iter(metrics.map(|((name, value), note)| tile(&name, &value, note)));
        html += &format!("<dl class=\"tiles\">{tiles}</dl>");
        html += &format!("<div class=\"plots\">{}</div>", plots(score)?.concat());
    }

    let rows = reports::threshold_rows(score, money);
    html += &paragraph(
        "note",
        "Each row shows the effect of flagging every event that scores at least the threshold.",
    );
    Ok(html + &table(&rows, &reports::threshold_columns(), |(row, _)| format!("≥ {}", row.threshold)))
}

fn plots(score: &ScorePerformance) -> Result<[String; 3]> {
    // Draw steps, because linear interpolation would overstate precision.
    let mut steps = Vec::new();
    let mut previous_recall = 0.0;
    for point in &score.curve {
        steps.extend([(previous_recall, point.precision), (point.recall, point.precision)]);
        previous_recall = point.recall;
    }

    let roc = [(0.0, 0.0)]
        .into_iter()
        .chain(score.curve.iter().map(|point| (point.false_positive_rate, point.recall)));
    let days = &score.days;
    let daily = (0..).zip(days).flat_map(|(x, day)| [x, x + 1].map(|x| (f64::from(x), day.precision_at_k)));
    let date = |x: &f64| match days.get(*x as usize) {
        Some(day) if x.fract() == 0.0 => cell(&day.day.get("2026-".len()..)),
        _ => String::new(),
    };

    Ok([
        plot("Precision-recall curve", ["Recall", "Precision"], steps, &axis_percent)?,
        plot("ROC curve", ["False positive rate", "Recall"], roc.collect(), &axis_percent)?,
        plot(&format!("Precision at {} per day", score.k), ["Day", "Precision"], daily.collect(), &date)?,
    ])
}

fn axis_percent(fraction: &f64) -> String {
    format!("{:.0}%", fraction * 100.0)
}

/// Draws a line through points whose x starts at 0 and whose y is a fraction. CSS sets the colors.
fn plot(
    title: &str,
    [x, y]: [&str; 2],
    points: Vec<(f64, f64)>,
    x_label: &dyn Fn(&f64) -> String,
) -> Result<String> {
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, (400, 320)).into_drawing_area();
        let mut chart = ChartBuilder::on(&area)
            .margin(10)
            .margin_right(40)
            .x_label_area_size(42)
            .y_label_area_size(66)
            .build_cartesian_2d(0.0..points.last().map_or(1.0, |last| last.0), 0.0..1.0)?;

        chart
            .configure_mesh()
            .x_desc(x)
            .y_desc(y)
            .x_labels(4)
            .y_labels(6)
            .x_label_formatter(x_label)
            .y_label_formatter(&axis_percent)
            .label_style(("sans-serif", 16))
            .max_light_lines(0)
            .draw()?;
        chart.draw_series(LineSeries::new(points, BLUE.stroke_width(2)))?;
        area.present()?;
    }

    Ok(format!("<figure>{}{svg}</figure>", element("figcaption", title)))
}

/// Renders the columns that have values. `title` returns the HTML of a row's first cell.
fn table<T>(rows: &[T], columns: &[Column<T>], title: impl Fn(&T) -> String) -> String {
    let has_values = |(_, format): &&Column<T>| rows.iter().any(|row| !format(row).is_empty());
    let others = Vec::from_iter(columns[1..].iter().filter(has_values));

    // A confidence interval goes below its estimate.
    let groups = Vec::from_iter(others.chunk_by(|_, (heading, _)| *heading == INTERVAL));
    let heading = |column: &Column<T>| column.0.trim_start_matches('>');
    let mut html = format!("<thead><tr>{}", element("th", heading(&columns[0])));
    html.extend(groups.iter().map(|group| element("th", heading(group[0]))));
    html += "</tr></thead>\n";

    for row in rows {
        html += &format!("<tr><td>{}</td>", title(row));
        for group in &groups {
            let value = escape(&group[0].1(row));
            let bounds = group.get(1).map(|(_, format)| format(row)).filter(|text| !text.is_empty());
            let bounds = bounds.map(|text| element("small", &text)).unwrap_or_default();
            html += &format!("<td data-label=\"{}\">{value}{bounds}</td>", heading(group[0]));
        }
        html += "</tr>\n";
    }

    format!("<div class=\"table\"><table>{html}</table></div>\n")
}

fn tile(name: &str, value: &str, note: &str) -> String {
    format!("<div>{}<dd>{}{}</dd></div>", element("dt", name), escape(value), element("small", note))
}

fn paragraph(class: &str, text: &str) -> String {
    format!("<p class=\"{class}\">{}</p>", escape(text))
}

fn element(tag: &str, text: &str) -> String {
    format!("<{tag}>{}</{tag}>", escape(text))
}

/// Escapes the content of an element. No data is written to attributes.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_analysis::{
        ranking::{CurvePoint, DailyPrecision},
        results::{Accuracy, DetectionMetrics, PolicyBacktest, RulePerformance, UnknownEvents},
    };
    use tollgate_casework::responses::Numeric;

    const SCRIPT: &str = "<script>";

    fn outcome(currency: &str) -> OutcomePerformance {
        OutcomePerformance {
            outcome: "accept".into(),
            currency: Some(currency.into()),
            decisions: 100,
            money: Some(Numeric::Number(700.into())),
            frauds: 0,
            fraud_money: None,
            unknown: 0,
        }
    }

    fn performance() -> PolicyPerformance {
        let metrics = || DetectionMetrics {
            hits: 1200,
            money: None,
            fraud_money: Some(Numeric::Number(123_456.into())),
            frauds_missed: 100,
            accuracy: Accuracy {
                frauds: 300,
                genuine: 860,
                unknown: 40,
                recall: Some(0.75),
                ..Default::default()
            },
        };
        let rule = RulePerformance {
            metrics: metrics(),
            rule: "large".into(),
            reason: Some(SCRIPT.into()),
            frauds_alone: 0,
        };

        PolicyPerformance {
            from: Some("2026-03-02T10:00:00Z".into()),
            to: Some("2026-03-03T10:00:00Z".into()),
            decisions: 20_000,
            frauds: 400,
            unknown: UnknownEvents { stopped: 40, in_review: 0, recent: 1000 },
            declined: metrics(),
            outcomes: vec![outcome("USD")],
            minor_units: Some(true),
            rules: vec![rule],
            ..Default::default()
        }
    }

    /// Renders a backtest, and checks that the page contains each of the `expected` texts.
    fn check(after: PolicyPerformance, scores: Vec<ScorePerformance>, expected: &[&str]) -> String {
        let policy = PolicyBacktest {
            comparison: RulesetComparison { before: Default::default(), after, changes: Vec::new() },
            policy: "checkout".into(),
            differing: 0,
            has_baseline: false,
            review_capacity: None,
            scores,
        };
        let result = BacktestResult {
            id: None,
            pack: "shop".into(),
            policies: vec![policy],
            guards: Default::default(),
            warnings: vec![SCRIPT.into()],
        };

        let page = backtest(&result).unwrap();
        for text in expected {
            assert!(page.contains(text), "{text} in {page}");
        }
        page
    }

    #[test]
    fn page_has_plots_and_escapes_data() {
        let day =
            DailyPrecision { day: "2026-03-09".into(), precision_at_k: 0.5, entity_precision_at_k: 0.5 };
        let score = ScorePerformance {
            score: SCRIPT.into(),
            k: 3,
            average_precision: Some(0.625),
            curve: vec![CurvePoint { precision: 0.5, recall: 1.0, false_positive_rate: 1.0 }],
            days: vec![day],
            ..Default::default()
        };

        let page = check(performance(), vec![score], &["<dd>0.625<", "03-09"]);
        assert_eq!(["<svg", "<script", "&lt;script"].map(|text| page.matches(text).count()), [3, 0, 3]);
    }

    #[test]
    fn page_leads_with_the_result_and_its_unknowns() {
        let expected = [
            "<h2>The rules would have caught 75.0% of the known fraud</h2>",
            "1,200 of 20,000 events (6.0%): 300 fraudulent, 860 genuine, 40 with an unknown outcome.",
            "<dd>5.2%<small>40 declined, 1,000 too recent for a label",
            "<dd>$1,234.56<",
            "A declined event gets no chargeback",
        ];
        check(performance(), Vec::new(), &expected);
    }

    #[test]
    fn page_claims_no_accuracy_without_labels() {
        let mut unlabeled = PolicyPerformance { frauds: 0, ..performance() };
        unlabeled.declined.accuracy = Accuracy::default();
        check(unlabeled, Vec::new(), &["would have flagged 6.0% of the events", "cannot be measured"]);
        check(PolicyPerformance::default(), Vec::new(), &["Policy “checkout” has no decisions"]);
    }

    #[test]
    fn amounts_in_different_currencies_are_not_added_up() {
        let mixed = PolicyPerformance { outcomes: vec![outcome("JPY"), outcome("USD")], ..performance() };
        let page = check(mixed, Vec::new(), &["700 JPY", "$7.00", "several currencies"]);
        assert!(!page.contains("1,234.56") && !page.contains("123,456"), "{page}");
    }
}
