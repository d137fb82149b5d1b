//! Runs `tollgate demo payments` as a process and checks that every payment is accounted for, even across
//! rule deployments.

use super::{command, run};
use crate::support::{http, programs, wait};
use serde_json::Value;
use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _},
    net::SocketAddr,
    path::Path,
    process::Stdio,
};

const ARGUMENTS: [&str; 13] = [
    "demo",
    "payments",
    "--json",
    "--volt-port",
    "0",
    "--http-port",
    "0",
    "--kafka-port",
    "0",
    "--rate",
    "25",
    "--history-days",
    "3",
];

/// Asserts that every payment sent received a decision and was counted once.
fn check(line: &Value) {
    let number = |key: &str| line[key].as_u64().unwrap_or_else(|| panic!("{key} in {line}"));
    assert!(number("sent") > 0, "{line}");
    assert_eq!((number("answered"), number("failed")), (number("sent"), 0), "{line}");
    assert!(line["rules"].as_object().is_some_and(|rules| rules.contains_key("card_testing")), "{line}");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn second_run_reuses_data_directory() {
    let directory = tempfile::tempdir().unwrap();
    // On a busy machine, a timed run can end before the simulator has sent a payment.
    let timed_run = || {
        let outcome = run(directory.path(), &[&ARGUMENTS[..], &["--seconds", "2"]].concat());
        assert_eq!(outcome.code, 0, "{outcome:?}");
        let line = outcome.json();
        (line["sent"] != 0).then_some(line)
    };

    for _ in 0..2 {
        let line = wait::until(timed_run).expect("payments are sent");
        check(&line);
        assert_eq!(line["rulesets"].as_array().map(Vec::len), Some(1), "{line}");
    }

    assert!(directory.path().join("demo-packs/shop/checkout.toml").is_file());
}

/// Runs the first steps of docs/guides/rule-lifecycle.md.
fn change_a_rule(directory: &Path, server: SocketAddr) {
    let rules = |arguments: &str| {
        let line = format!("rules {arguments} --json --url {server}");
        run(directory, &line.split(' ').collect::<Vec<_>>()).json()
    };

    let packs = http::get(server, "/api/v1/packs").expect("a response").body;
    assert_eq!(packs.matches(r#""policies":"#).count(), 1, "{packs}");

    // Some fraud was charged back, but no decline has a label.
    let report = rules("report shop");
    let outcomes = report["policies"][0]["all"]["outcomes"].as_array().expect("a list");
    let totals = |outcome: &str| outcomes.iter().find(|totals| totals["outcome"] == outcome).expect("totals");
    assert!(totals("accept")["frauds"].as_u64() > Some(0), "{report}");
    assert_eq!(totals("reject")["unknown"], totals("reject")["decisions"], "{report}");

    let file = directory.join("demo-packs/shop/checkout.toml");
    let text = fs::read_to_string(&file).expect("the pack was written");
    fs::write(&file, text.replace("from = 40", "from = 25")).expect("the file is writable");

    let policy = &rules("backtest demo-packs/shop --html backtest.html")["policies"][0];
    let changes = policy["changes"].as_array().expect("a list");
    assert!(changes.iter().any(|change| change["from"] == "ALLOW" && change["to"] == "REVIEW"), "{policy}");
    assert_eq!(policy["after"]["minor_units"], true);
    assert_eq!(policy["after"]["rules"][0]["reason"], "The account, card or device is blocked");

    let page = fs::read_to_string(directory.join("backtest.html")).expect("the report was written");
    assert!(page.contains("ALLOW → REVIEW") && page.contains("The amount is large"), "{page}");

    rules("deploy demo-packs/shop");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn rules_can_be_deployed_under_load() {
    let directory = tempfile::tempdir().unwrap();
    let mut process = command(directory.path(), &ARGUMENTS);
    let mut process = process.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(process.stderr.take().expect("the output is piped")).lines();
    let mut line_with = |text: &str| {
        let found = lines.by_ref().map(|line| line.expect("valid UTF-8")).find(|line| line.contains(text));
        found.unwrap_or_else(|| panic!("the demo exited before printing {text:?}"))
    };

    let console = line_with("the console is at ");
    let address =
        console.split("http://").nth(1).and_then(|rest| rest.split('/').next()).expect("an address");
    let address: SocketAddr = address.parse().expect("an address");

    line_with("DECLINE");
    while line_with("chargebacks").contains("chargebacks 0,") {}
    change_a_rule(directory.path(), address);
    line_with("deployed");

    // Keep draining the pipe so that the demo can write to it.
    let rest = std::thread::spawn(move || lines.for_each(drop));
    programs::signal(process.id(), libc::SIGINT);
    let status = wait::until(|| process.try_wait().expect("the child process exists"));
    let status = status.unwrap_or_else(|| {
        process.kill().expect("the child process exists");
        panic!("the demo did not stop")
    });
    assert!(status.success(), "{status}");

    rest.join().expect("the reader thread panicked");
    let mut out = String::new();
    process.stdout.take().expect("the output is piped").read_to_string(&mut out).expect("valid UTF-8");

    let line: Value = serde_json::from_str(&out).unwrap_or_else(|error| panic!("{error} in {out:?}"));
    check(&line);
    assert_eq!(line["rulesets"].as_array().map(Vec::len), Some(2), "{line}");
    assert!(line["chargebacks"].as_u64() > Some(0), "{line}");
}
