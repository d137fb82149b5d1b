//! Tests of the Prometheus text output.

use super::exposition::Exposition;

#[test]
fn output_matches_prometheus_text_format() {
    let mut out = Exposition::default();
    let mut family = out.counter("a_total", "A.");
    family.sample(&[("name", "x\"y\\z\nw"), ("other", "1")], 3);
    out.gauge("b", "B.").value(1.5);
    out.histogram("c_seconds", "C.", &[(0.1, 1), (1.0, 3)], 4, 2.5);

    let text = out.into_text();
    let expected = "# HELP a_total A.\n# TYPE a_total counter\na_total{name=\"x\\\"y\\\\z\\nw\",other=\"1\"} 3\n\
        # HELP b B.\n# TYPE b gauge\nb 1.5\n# HELP c_seconds C.\n# TYPE c_seconds histogram\n\
        c_seconds_bucket{le=\"0.1\"} 1\nc_seconds_bucket{le=\"1\"} 3\nc_seconds_bucket{le=\"+Inf\"} 4\n\
        c_seconds_sum 2.5\nc_seconds_count 4\n";
    assert_eq!(text, expected);
}
