//! Tests the alerts and the Grafana dashboard with a Prometheus server that scrapes a node using the sample
//! configuration.

use super::{load, read, source, tap, write};
use crate::{
    compat::tools,
    support::{
        Settings, cluster::Cluster, http, import, kafka_client::KafkaClient, programs, server::free_address,
        wait,
    },
};
use serde_json::Value;
use std::{
    net::SocketAddr,
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;

/// Returns a command for a program of the Prometheus package.
fn program(name: &str) -> Command {
    Command::new(tools::installed("prometheus").join("usr/bin").join(name))
}

struct Prometheus {
    process: Child,
    address: SocketAddr,
    _directory: TempDir,
}

impl Prometheus {
    fn scraping(node: SocketAddr) -> Prometheus {
        let mut command = program("prometheus");
        let directory = tempfile::tempdir().unwrap();
        let config = read(source("packaging/monitoring/prometheus.yaml"))
            .replace("/usr/share/tollgate", source("packaging").to_str().unwrap())
            .replace("/etc/prometheus/", "")
            .replace("127.0.0.1:8080", &node.to_string())
            .replace("15s", "1s");

        write(directory.path().join("prometheus.yaml"), config);
        write(directory.path().join("tollgate-password"), "unused");
        let address = free_address();
        command.args(["--config.file=prometheus.yaml", "--storage.tsdb.path=data", "--log.level=error"]);
        command.arg(format!("--web.listen-address={address}")).current_dir(&directory).stdin(Stdio::null());
        Prometheus { process: command.spawn().unwrap(), address, _directory: directory }
    }

    /// Returns the `data` field of an API response, waiting for Prometheus to start if necessary.
    fn get(&self, path: &str) -> Value {
        let reply = wait::until(|| http::get(self.address, path).ok().filter(|reply| reply.status != 503));
        let reply = reply.expect("Prometheus did not start");
        assert_eq!(reply.status, 200, "{path}: {}", reply.body);
        reply.json()["data"].take()
    }

    fn has_data(&self, expression: &str) -> bool {
        let query = form_urlencoded::Serializer::new(String::new()).append_pair("query", expression).finish();
        let response = self.get(&format!("/api/v1/query?{query}"));
        response["result"].as_array().unwrap().iter().any(|series| series["value"][1] != "NaN")
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the dashboard's PromQL expressions with the Grafana variables expanded.
fn dashboard_expressions() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&read(source("packaging/monitoring/board.json"))).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row");
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap());
    let jobs = dashboard["templating"]["list"][1]["query"].as_str().unwrap();
    let jobs = jobs.strip_prefix("label_values(").unwrap().strip_suffix(", job)").unwrap();
    let expressions = targets.map(|target| target["expr"].as_str().unwrap()).chain([jobs]);
    expressions.map(|text| text.replace("$job", "tollgate").replace("$__rate_interval", "1m")).collect()
}

/// Returns the alert expressions without their thresholds, which would filter out a healthy node's data.
fn alert_expressions(prometheus: &Prometheus) -> Vec<String> {
    let rules = wait::until(|| prometheus.get("/api/v1/rules")["groups"][0]["rules"].as_array().cloned());
    let strip_threshold = |rule: &Value| {
        let expression = rule["query"].as_str().unwrap();
        let threshold = [" > ", " < ", " == "].iter().filter_map(|sign| expression.rfind(sign)).max();
        expression[..threshold.unwrap()].to_string()
    };
    rules.unwrap().iter().map(strip_threshold).collect()
}

#[test]
fn dashboard_and_alert_expressions_return_data() {
    // A single-node cluster with an import, an export, a backup, a webhook and a consumer group exposes every
    // metric. It imports one of its own topics.
    let export =
        format!("[[export]]\nname = 'alerts'\nbrokers = '{}'\nstreams = ['FRAUD']\n", free_address());
    let backups = tempfile::tempdir().unwrap();
    let dynamic_sections = format!("{export}[backup]\nto = {:?}\n", backups.path());
    let mut cluster = Cluster::prepare(1, &Settings { dynamic_sections, ..Settings::default() });
    let import = import::section("idle", cluster.nodes[0].kafka, "table = 'stations'");
    cluster.nodes[0].change_config("[backup]", &format!("[[kafka.topics]]\nname = 'idle'\n{import}[backup]"));
    let prometheus = Prometheus::scraping(cluster.nodes[0].http);
    cluster.bootstrap();

    let node = &cluster.nodes[0];
    load(node);
    KafkaClient::connect(node).commit("readers", "FRAUD", &[(0, 0)]);
    let webhook = r#"{"name": "app", "url": "http://localhost/"}"#;
    assert_eq!(node.post("/api/v1/webhooks", webhook).status, 200);

    let mut pending = [dashboard_expressions(), alert_expressions(&prometheus)].concat();
    assert!(pending.len() > 35, "{pending:#?}");

    let mut days = 0..;
    let finished = wait::until_true(|| {
        tap(node, days.next().unwrap());
        while pending.last().is_some_and(|expression| prometheus.has_data(expression)) {
            pending.pop();
        }
        pending.is_empty()
    });
    assert!(finished.is_some(), "no data for {}", pending.last().unwrap());
}

#[test]
fn every_alert_has_a_passing_promtool_test() {
    for arguments in [["check", "rules", "rules.yaml"], ["test", "rules", "rules.test.yaml"]] {
        let mut promtool = program("promtool");
        programs::run(promtool.args(arguments).current_dir(source("packaging/monitoring")));
    }

    let cases = read(source("packaging/monitoring/rules.test.yaml"));
    for line in read(source("packaging/monitoring/rules.yaml")).lines() {
        if let Some(alert) = line.trim().strip_prefix("- alert: ") {
            assert!(cases.contains(&format!("alertname=\"{alert}\"")), "{alert} has no test case");
        }
    }
}
