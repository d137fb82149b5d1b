//! A strict parser of the Prometheus text format.

use std::collections::BTreeMap;

/// Sample values, keyed by metric name and labels.
pub(crate) type Samples = BTreeMap<String, f64>;

/// Parses and validates metrics. Each family has one help line and one type line, followed by its samples,
/// which must be unique and well formed.
pub(crate) fn read(text: &str) -> Samples {
    assert!(text.ends_with('\n'), "missing final newline");

    let mut samples = Samples::new();
    let mut family = String::new();
    let mut seen = Vec::new();
    let mut kind = String::new();

    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            family = rest.split_once(' ').expect("a help text").0.to_string();
            assert!(!seen.contains(&family), "duplicate family {family}");
            seen.push(family.clone());
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, found) = rest.split_once(' ').expect("a type");
            assert_eq!(name, family);
            assert!(["counter", "gauge", "histogram"].contains(&found), "{line}");
            kind = found.to_string();
        } else {
            let (series, value) = line.rsplit_once(' ').expect("a value");
            let name = series.split('{').next().expect("a name");
            assert!(
                name.chars().all(|character| character.is_ascii_lowercase()
                    || character.is_ascii_digit()
                    || character == '_'),
                "{line}"
            );

            let base = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix));
            let is_in_family = name == family || (kind == "histogram" && base == Some(&family));
            assert!(is_in_family, "{line} does not belong to {family}");
            assert_eq!(kind == "counter", name.ends_with("_total"), "{line}");

            labels(series);
            let value: f64 = value.parse().unwrap_or_else(|_| panic!("{line}"));
            assert!(samples.insert(series.to_string(), value).is_none(), "duplicate sample {line}");
        }
    }

    samples
}

/// Checks that labels have the form `name="value"` and use only valid escapes.
fn labels(series: &str) {
    let Some((_, labels)) = series.split_once('{') else { return };
    let mut rest = labels.strip_suffix('}').expect("a closing brace");
    while !rest.is_empty() {
        let (name, value) = rest.split_once("=\"").expect("a label");
        assert!(
            name.trim_start_matches(',')
                .chars()
                .all(|character| character.is_ascii_lowercase() || character == '_'),
            "{series}"
        );

        let mut characters = value.char_indices();
        let end = loop {
            match characters.next().expect("a closing quote") {
                (end, '"') => break end,
                (_, '\\') => assert!(matches!(characters.next(), Some((_, '\\' | '"' | 'n'))), "{series}"),
                _ => {}
            }
        };
        rest = &value[end + 1..];
    }
}

#[test]
fn parses_every_metric_type() {
    let text = "# HELP a_total A.\n# TYPE a_total counter\na_total{name=\"x\\\"y\\\\z\\nw\",other=\"1\"} 3\n\
        # HELP b B.\n# TYPE b gauge\nb 1.5\n# HELP c_seconds C.\n# TYPE c_seconds histogram\n\
        c_seconds_bucket{le=\"0.1\"} 1\nc_seconds_bucket{le=\"1\"} 3\nc_seconds_bucket{le=\"+Inf\"} 4\n\
        c_seconds_sum 2.5\nc_seconds_count 4\n";
    assert_eq!(read(text).len(), 7);
}
