//! The alerts and the board, by a real Prometheus that scrapes a real node as the sample configuration says.

use super::{load, read, source, tap, write};
use crate::{
    compat::tools,
    support::{
        Settings, cluster::Cluster, http, kafka_client::KafkaClient, programs, server::free_address, wait,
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
        let (mut command, directory) = (program("prometheus"), tempfile::tempdir().unwrap());
        let config = read(source("packaging/monitoring/prometheus.yaml"))
            .replace("/usr/share/tollgate", source("packaging").to_str().unwrap())
            .replace("/etc/prometheus/", "")
            .replace("127.0.0.1:8080", &node.to_string())
            .replace("15s", "1s");
        write(directory.path().join("prometheus.yaml"), config);
        write(directory.path().join("tollgate-password"), "an open node asks for none");
        let address = free_address();
        command.args(["--config.file=prometheus.yaml", "--storage.tsdb.path=data", "--log.level=error"]);
        command.arg(format!("--web.listen-address={address}")).current_dir(&directory).stdin(Stdio::null());
        Prometheus { process: command.spawn().unwrap(), address, _directory: directory }
    }

    /// Waits until it has started.
    fn get(&self, path: &str) -> Value {
        let reply = wait::until(|| http::get(self.address, path).ok().filter(|reply| reply.status != 503));
        let reply = reply.expect("Prometheus starts");
        assert_eq!(reply.status, 200, "{path}: {}", reply.body);
        reply.json()["data"].take()
    }

    fn has_data(&self, expression: &str) -> bool {
        let query = form_urlencoded::Serializer::new(String::new()).append_pair("query", expression).finish();
        let answer = self.get(&format!("/api/v1/query?{query}"));
        answer["result"].as_array().unwrap().iter().any(|series| series["value"][1] != "NaN")
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The board's expressions, with what Grafana puts for their variables.
fn board_expressions() -> Vec<String> {
    let board: Value = serde_json::from_str(&read(source("packaging/monitoring/board.json"))).unwrap();
    let panels = board["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row");
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap());
    let jobs = board["templating"]["list"][1]["query"].as_str().unwrap();
    let jobs = jobs.strip_prefix("label_values(").unwrap().strip_suffix(", job)").unwrap();
    let expressions = targets.map(|target| target["expr"].as_str().unwrap()).chain([jobs]);
    expressions.map(|text| text.replace("$job", "tollgate").replace("$__rate_interval", "1m")).collect()
}

/// What the alerts measure: a node that is well gives nothing beyond their thresholds.
fn alert_measures(prometheus: &Prometheus) -> Vec<String> {
    let rules = wait::until(|| prometheus.get("/api/v1/rules")["groups"][0]["rules"].as_array().cloned());
    let measure = |rule: &Value| {
        let expression = rule["query"].as_str().unwrap();
        let threshold = [" > ", " < ", " == "].iter().filter_map(|sign| expression.rfind(sign)).max();
        expression[..threshold.unwrap()].to_string()
    };
    rules.unwrap().iter().map(measure).collect()
}

#[test]
fn every_expression_of_the_board_and_the_alerts_has_data() {
    // A cluster of one, with an export, a backup and a consumer group, has every metric there is.
    let export =
        format!("[[export]]\nname = 'alerts'\nbrokers = '{}'\nstreams = ['FRAUD']\n", free_address());
    let backups = tempfile::tempdir().unwrap();
    let made = format!("{export}[backup]\nto = {:?}\n", backups.path());
    let mut cluster = Cluster::prepare(1, &Settings { made, ..Settings::default() });
    let prometheus = Prometheus::scraping(cluster.nodes[0].http);
    cluster.found();
    let node = &cluster.nodes[0];
    load(node);
    KafkaClient::connect(node).commit("readers", "FRAUD", &[(0, 0)]);

    let mut empty = [board_expressions(), alert_measures(&prometheus)].concat();
    assert!(empty.len() > 35, "{empty:#?}");
    let mut days = 0..;
    let all = wait::until(|| {
        tap(node, days.next().unwrap());
        while empty.last().is_some_and(|expression| prometheus.has_data(expression)) {
            empty.pop();
        }
        empty.is_empty().then_some(())
    });
    assert!(all.is_some(), "no data for {}", empty.last().unwrap());
}

#[test]
fn every_alert_is_silent_while_all_is_well_and_then_fires() {
    for arguments in [["check", "rules", "rules.yaml"], ["test", "rules", "rules.test.yaml"]] {
        let mut promtool = program("promtool");
        programs::run(promtool.args(arguments).current_dir(source("packaging/monitoring")));
    }
    let cases = read(source("packaging/monitoring/rules.test.yaml"));
    for line in read(source("packaging/monitoring/rules.yaml")).lines() {
        if let Some(alert) = line.trim().strip_prefix("- alert: ") {
            assert!(cases.contains(&format!("alertname=\"{alert}\"")), "{alert} has no case");
        }
    }
}
