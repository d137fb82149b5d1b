//! Renders a backtest or report as one HTML file, with inline SVG plots and no scripts.

use super::{
    api::{cell, heading, items},
    reports,
};
use anyhow::Result;
use plotters::prelude::*;
use serde_json::Value as Json;

const TEMPLATE: &str = include_str!("html_report.html");

/// Returns the page for the JSON result of a backtest or report.
pub(super) fn render(kind: &str, response: &Json) -> Result<String> {
    let warnings = items(&response["warnings"]).iter();
    let mut body: String =
        warnings.map(|it| format!("<p class=\"warning\">{}</p>", escape(&cell(it)))).collect();
    for policy in items(&response["policies"]) {
        let performance = policy.get("after").unwrap_or(&policy["all"]);
        let summary = reports::period_summary(performance)
            + &reports::capacity_warning(performance, &policy["review_capacity"])
            + &reports::changes(policy);
        body += &(element("h2", &cell(&policy["policy"])) + &element("p", &summary));
        body += &table("Rules", &reports::rule_rows(performance, &policy["before"]), &reports::RULE_COLUMNS);
        for score in items(&policy["scores"]) {
            body += &score_section(score)?;
        }
    }
    let title = escape(&format!("{kind} of {}", cell(&response["pack"])));
    Ok(TEMPLATE.replace("{title}", &title).replace("{body}", &body))
}

fn score_section(score: &Json) -> Result<String> {
    let mut html = element("h3", &reports::score_title(score));
    if !items(&score["curve"]).is_empty() {
        let tile = |(name, value): (String, String)| {
            format!("<div>{}{}</div>", element("dt", &name), element("dd", &value))
        };
        html += &format!("<dl>{}</dl>", reports::score_metrics(score).map(tile).concat());
        html += &format!("<div class=\"plots\">{}</div>", plots(score)?.concat());
    }
    Ok(html + &table("Thresholds", items(&score["thresholds"]), &reports::THRESHOLD_COLUMNS))
}

fn plots(score: &Json) -> Result<[String; 3]> {
    let number = |json: &Json| json.as_f64().unwrap_or_default();
    let curve = |x, y| items(&score["curve"]).iter().map(move |point| (number(&point[x]), number(&point[y])));
    // Draw steps, because linear interpolation would overstate precision.
    let steps = curve("recall", "precision")
        .scan(0.0, |last, (x, y)| Some([(std::mem::replace(last, x), y), (x, y)]))
        .flatten();
    let roc = [(0.0, 0.0)].into_iter().chain(curve("false_positive_rate", "recall"));
    let days = items(&score["days"]);
    let daily = (0..)
        .zip(days)
        .flat_map(|(x, day)| [x, x + 1].map(|x| (f64::from(x), number(&day["precision_at_k"]))));
    let date = |x: &f64| {
        days.get(*x as usize).filter(|_| x.fract() == 0.0).map_or_else(String::new, |day| cell(&day["day"]))
    };
    let fraction = |x: &f64| format!("{x:.1}");
    Ok([
        plot("Precision-recall curve", ["Recall", "Precision"], steps.collect(), &fraction)?,
        plot("ROC curve", ["False positive rate", "Recall"], roc.collect(), &fraction)?,
        plot(&format!("Precision at {} per day", score["k"]), ["Day", "Precision"], daily.collect(), &date)?,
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

fn table(caption: &str, rows: &[Json], columns: &[&str]) -> String {
    let mut html = element("caption", caption) + "<tr>";
    html.extend(columns.iter().map(|column| element("th", heading(column).trim_start_matches('>'))));
    for row in rows {
        html += "</tr>\n<tr>";
        html.extend(columns.iter().map(|column| element("td", &cell(&row[column.trim_start_matches('>')]))));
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
    use serde_json::json;

    #[test]
    fn page_has_plots_and_escapes_data() {
        let score = json!({
            "score": "<script>", "k": 3, "average_precision": 0.625,
            "curve": [{ "precision": 0.5, "recall": 1, "false_positive_rate": 1 }],
            "days": [{ "day": "2026-03-02", "precision_at_k": 0.5 }],
        });
        let policy = json!({ "all": { "rules": [{ "rule": "<script>" }] }, "scores": [score] });
        let page = render("Report", &json!({ "warnings": ["<script>"], "policies": [policy] })).unwrap();
        assert_eq!(["<svg", "<script", "&lt;script"].map(|text| page.matches(text).count()), [3, 0, 3]);
        assert!(page.contains("<dd>0.625</dd>") && page.contains("2026-03-02"), "{page}");
    }
}
