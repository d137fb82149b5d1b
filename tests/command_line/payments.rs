//! Runs `tollgate demo payments` as a process and checks that every payment is accounted for, even across
//! rule deployments.

use super::{command, run};
use crate::support::{http, programs, wait};
use serde_json::{Value, json};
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
    "2",
];

/// Asserts that every payment sent received a decision and was counted once.
fn check(line: &Value) {
    let number = |key: &str| line[key].as_u64().unwrap_or_else(|| panic!("{key} in {line}"));
    assert!(number("sent") > 0 && number("kafka_sent") > 0, "{line}");
    assert_eq!((number("answered"), number("failed")), (number("sent"), 0), "{line}");
    assert_eq!((number("kafka_decisions"), number("kafka_failed")), (number("kafka_sent"), 0), "{line}");

    let verdicts = line["verdicts"].as_array().expect("a list").iter();
    let payments: u64 = verdicts.map(|verdict| verdict["payments"].as_u64().expect("a number")).sum();
    assert_eq!(payments, number("answered"), "{line}");
    assert!(line["rules"].as_object().is_some_and(|rules| rules.contains_key("blacklist")), "{line}");
}

#[test]
fn second_run_reuses_data_directory() {
    let directory = tempfile::tempdir().unwrap();
    // On a busy machine, a timed run can end before each simulator has sent a payment.
    let timed_run = || {
        let outcome = run(directory.path(), &[&ARGUMENTS[..], &["--seconds", "2"]].concat());
        assert_eq!(outcome.code, 0, "{outcome:?}");
        let line = outcome.json();
        (line["sent"] != 0 && line["kafka_sent"] != 0).then_some(line)
    };

    for _ in 0..2 {
        let line = wait::until(timed_run).expect("payments are sent");
        check(&line);
        assert_eq!(line["rulesets"].as_array().map(Vec::len), Some(1), "{line}");
    }

    assert!(directory.path().join("payments-pack/assess.toml").is_file());
}

/// Deploys the pack in `pack_directory`, with `from` replaced by `to` in all files.
fn deploy(server: SocketAddr, pack_directory: &Path, from: &str, to: &str) {
    let files = fs::read_dir(pack_directory).expect("the pack was written").map(|entry| {
        let path = entry.expect("an entry").path();
        let name = path.file_name().expect("a name").to_string_lossy().into_owned();
        (name, Value::from(fs::read_to_string(path).expect("valid UTF-8").replace(from, to)))
    });

    let body = json!({ "files": files.collect::<serde_json::Map<_, _>>(), "skip_tests": true }).to_string();
    let reply = http::post_json(server, "/api/v1/packs/payments_pack", &body).expect("a response");
    assert_eq!(reply.status, 200, "{}", reply.body);
}

/// Runs the first steps of docs/guides/rule-lifecycle.md.
fn analyze_past_payments(directory: &Path, server: SocketAddr) {
    let rules = |arguments: &str| {
        let line = format!("rules {arguments} --json --http {server}");
        run(directory, &line.split(' ').collect::<Vec<_>>()).json()
    };
    let frauds = || {
        let report = rules("report payments_pack");
        let mut policies = report["policies"].as_array().expect("a list").iter();
        let all = &policies
            .find(|policy| policy["policy"] == "transactions")
            .expect("the policy is in the report")["all"];
        [&all["frauds"], &all["declined"]["frauds"]].map(|count| count.as_u64().expect("a number"))
    };

    let [known, caught] = frauds();
    assert!((1..known).contains(&caught), "{caught} of {known}");
    let late = rules("label payments_pack.transactions payments-chargebacks.csv")["labelled"].as_u64();
    assert!(late > Some(0) && Some(frauds()[0] - known) == late, "{late:?}");

    let file = directory.join("payments-pack/transactions.toml");
    let text = fs::read_to_string(&file).expect("the pack was written");
    fs::write(&file, text.replace("amount > 5000", "amount > 3000")).expect("the file is writable");
    let backtest = rules("backtest payments-pack").to_string();
    assert!(backtest.contains(r#""label":"chargeback""#) && backtest.contains("past-"), "{backtest}");
}

#[test]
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

    line_with("MINIMAL APPROVE");
    let pack_directory = directory.path().join("payments-pack");
    analyze_past_payments(directory.path(), address);

    // Send all payments that used to be approved to review.
    deploy(address, &pack_directory, "action = \"APPROVE\"", "action = \"REVIEW\"");
    line_with("deployed");
    line_with("MINIMAL REVIEW");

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
}
