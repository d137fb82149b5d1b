//! Renders a backtest or report as one HTML file, with inline SVG plots and no scripts.

use super::{
    api::{Column, cell},
    reports,
};
use anyhow::Result;
use plotters::prelude::*;
use tollgate_analysis::{
    ranking::ScorePerformance,
    results::{BacktestResult, PackReport, PolicyPerformance, RulesetComparison},
};

const TEMPLATE: &str = include_str!("html_report.html");

pub(super) fn backtest(result: &BacktestResult) -> Result<String> {
    let mut body = String::new();
    for warning in &result.warnings {
        body += &format!("<p class=\"warning\">{}</p>", escape(&cell(warning)));
    }

    for policy in &result.policies {
        let comparison = &policy.comparison;
        body += &element("h2", &policy.policy);
        body += &policy_section(&comparison.after, Some(comparison), policy.review_capacity, &policy.scores)?;
    }
    Ok(page(&format!("Backtest of {}", result.pack), &body))
}

pub(super) fn report(report: &PackReport) -> Result<String> {
    let mut body = String::new();
    for policy in &report.policies {
        body += &element("h2", &policy.policy);
        body += &policy_section(&policy.all, None, policy.review_capacity, &policy.scores)?;
    }
    Ok(page(&format!("Report of {}", report.pack), &body))
}

fn page(title: &str, body: &str) -> String {
    TEMPLATE.replace("{title}", &escape(title)).replace("{body}", body)
}

fn policy_section(
    performance: &PolicyPerformance,
    comparison: Option<&RulesetComparison>,
    capacity: Option<u32>,
    scores: &[ScorePerformance],
) -> Result<String> {
    let mut summary =
        reports::period_summary(performance) + &reports::capacity_warning(performance, capacity);
    if let Some(comparison) = comparison {
        summary += &reports::changes(&comparison.changes);
    }

    let rules = reports::rule_rows(performance, comparison.map(|comparison| &comparison.before));
    let mut html = element("p", &summary) + &table("Rules", &rules, &reports::rule_columns());
    for score in scores {
        html += &score_section(score)?;
    }
    Ok(html)
}

fn score_section(score: &ScorePerformance) -> Result<String> {
    let mut html = element("h3", &reports::score_title(score));
    if !score.curve.is_empty() {
        let tile = |(name, value): (String, String)| {
            format!("<div>{}{}</div>", element("dt", &name), element("dd", &value))
        };
        html += &format!("<dl>{}</dl>", reports::score_metrics(score).map(tile).concat());
        html += &format!("<div class=\"plots\">{}</div>", plots(score)?.concat());
    }

    Ok(html + &table("Thresholds", &score.thresholds, &reports::THRESHOLD_COLUMNS))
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
        Some(day) if x.fract() == 0.0 => cell(&day.day),
        _ => String::new(),
    };
    let fraction = |x: &f64| format!("{x:.1}");

    Ok([
        plot("Precision-recall curve", ["Recall", "Precision"], steps, &fraction)?,
        plot("ROC curve", ["False positive rate", "Recall"], roc.collect(), &fraction)?,
        plot(&format!("Precision at {} per day", score.k), ["Day", "Precision"], daily.collect(), &date)?,
    ])
}

/// Draws a line through points whose x starts at 0 and whose y is a fraction.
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
            .margin_right(35)
            .x_label_area_size(42)
            .y_label_area_size(48)
            .build_cartesian_2d(0.0..points.last().map_or(1.0, |last| last.0), 0.0..1.0)?;

        chart
            .configure_mesh()
            .x_desc(x)
            .y_desc(y)
            .x_labels(4)
            .y_labels(6)
            .x_label_formatter(x_label)
            .label_style(("sans-serif", 16))
            .max_light_lines(0)
            .draw()?;
        chart.draw_series(LineSeries::new(points, RGBColor(29, 78, 216).stroke_width(2)))?;
        area.present()?;
    }

    Ok(format!("<figure>{}{svg}</figure>", element("figcaption", title)))
}

fn table<T>(caption: &str, rows: &[T], columns: &[Column<T>]) -> String {
    let has_values = |(_, format): &&Column<T>| rows.iter().any(|row| !format(row).is_empty());
    let columns = Vec::from_iter(columns.iter().filter(has_values));

    let mut html = element("caption", caption) + "<tr>";
    html.extend(columns.iter().map(|(heading, _)| element("th", heading.trim_start_matches('>'))));
    for row in rows {
        html += "</tr>\n<tr>";
        html.extend(columns.iter().map(|(_, format)| element("td", &format(row))));
    }

    format!("<div class=\"table\"><table>{html}</tr></table></div>\n")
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
        results::{PolicyBacktest, RulePerformance},
    };

    #[test]
    fn page_has_plots_and_escapes_data() {
        let script = || "<script>".to_string();
        let score = ScorePerformance {
            score: script(),
            k: 3,
            average_precision: Some(0.625),
            curve: vec![CurvePoint { precision: 0.5, recall: 1.0, false_positive_rate: 1.0 }],
            days: vec![DailyPrecision {
                day: "2026-03-02".into(),
                precision_at_k: 0.5,
                entity_precision_at_k: 0.5,
            }],
            ..Default::default()
        };
        let rule = RulePerformance { metrics: Default::default(), rule: script(), frauds_alone: 0 };
        let after = PolicyPerformance { rules: vec![rule], ..Default::default() };
        let policy = PolicyBacktest {
            comparison: RulesetComparison { before: Default::default(), after, changes: Vec::new() },
            policy: "checkout".into(),
            differing: 0,
            has_baseline: false,
            review_capacity: None,
            scores: vec![score],
        };
        let result = BacktestResult {
            id: None,
            pack: "shop".into(),
            policies: vec![policy],
            guards: Default::default(),
            warnings: vec![script()],
        };

        let page = backtest(&result).unwrap();
        assert_eq!(["<svg", "<script", "&lt;script"].map(|text| page.matches(text).count()), [3, 0, 3]);
        assert!(page.contains("<dd>0.625</dd>") && page.contains("2026-03-02"), "{page}");
    }
}
