//! Runs `tollgate demo` as a process and checks its statistics, shutdown and recovery.

use super::{command, run};
use crate::support::{programs, server::free_address, wait};
use std::{
    io::{BufRead as _, BufReader, Read as _},
    path::Path,
    process::Stdio,
};
use tollgate_client::{Credentials, http::request};

const ARGUMENTS: [&str; 9] =
    ["demo", "--volt-port", "0", "--http-port", "0", "--kafka-port", "0", "--cards", "300"];

fn timed_run(directory: &Path) -> serde_json::Value {
    let arguments = [&ARGUMENTS[..], &["--seconds", "1", "--json"]].concat();
    let outcome = run(directory, &arguments);
    assert_eq!(outcome.code, 0, "{outcome:?}");
    outcome.json()
}

#[test]
fn second_run_recovers_data_directory() {
    let directory = tempfile::tempdir().unwrap();
    // On a busy machine, a timed run can end before every simulator has been scheduled.
    let run = || {
        let line = timed_run(directory.path());
        assert_eq!(line["fraud_read"], line["fraud"], "the Kafka consumer missed fraud alerts: {line}");
        assert_eq!(line["errors"].as_u64(), Some(0), "{line}");

        eprintln!("{line}");
        let counts = [("decisions", 300), ("fraud", 0), ("train_events", 0), ("recharges", 0)];
        counts.iter().all(|(key, count)| line[key].as_u64() > Some(*count)).then_some(line)
    };

    for blocks_min in [0, 10] {
        let line = wait::until(run).expect("all simulators report activity");
        for key in ["decisions_per_s", "accepted", "rejected", "p50_ms", "p99_ms", "p999_ms"] {
            assert!(line[key].is_number(), "{key} in {line}");
        }
        assert!(line["recovered_blocks"].as_u64() >= Some(blocks_min), "{line}");
    }

    assert!(directory.path().join("tollgate-demo").is_dir());
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn simulators_keep_running_after_authentication_is_enabled() {
    for (kind, failures) in
        [("demo --cards 300 --rate 500", "errors"), ("demo payments --rate 50 --history-days 1", "failed")]
    {
        let directory = tempfile::tempdir().unwrap();
        let http = free_address();
        let line = format!("{kind} --volt-port 0 --kafka-port 0 --http-port {} --json", http.port());
        let arguments: Vec<&str> = line.split(' ').collect();
        let mut demo = command(directory.path(), &arguments);
        let mut demo = demo.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(demo.stderr.take().unwrap()).lines().map(Result::unwrap);
        let mut wait_for_report = || lines.any(|line| line.contains(" p99 "));
        let has_started = wait_for_report();

        let status = |method, path, body: &str| {
            let response = request(&http.into(), &Credentials::default(), method, path, body.as_bytes());
            response.map_or(0, |response| response.status)
        };
        let ann = r#"{"password": "twelve letters or more", "roles": ["admin"]}"#;
        let statuses = [status("POST", "/api/v1/users/ann", ann), status("GET", "/api/v1/status", "")];
        let has_continued = wait_for_report() && wait_for_report();

        programs::signal(demo.id(), libc::SIGTERM);
        let rest: Vec<String> = lines.collect();
        let ended = demo.wait_with_output().unwrap();
        assert!(has_started && has_continued && ended.status.success(), "{kind}: {rest:?}");
        assert_eq!(statuses, [200, 401], "{kind}");

        let summary: serde_json::Value = serde_json::from_slice(&ended.stdout).unwrap();
        assert_eq!(summary[failures], 0, "{summary}");
        assert_eq!(summary["fraud_read"], summary["fraud"], "{summary}");
        assert_eq!(summary["kafka_decisions"], summary["kafka_sent"], "{summary}");

        let again = run(directory.path(), &[&arguments[..], &["--seconds", "1"]].concat());
        assert_eq!((again.code, &again.json()[failures]), (0, &0.into()), "{again:?}");
    }
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn signal_stops_demo_with_summary() {
    for signal in [libc::SIGINT, libc::SIGTERM] {
        let directory = tempfile::tempdir().unwrap();
        let mut process = command(directory.path(), &ARGUMENTS);
        let mut process = process.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(process.stderr.take().expect("the output is piped")).lines();
        let running = lines.any(|line| line.expect("valid UTF-8").contains("decisions/s"));
        assert!(running, "the demo exited before the signal");

        // Keep draining the pipe so that the demo can write to it.
        let rest = std::thread::spawn(move || lines.for_each(drop));
        programs::signal(process.id(), signal);
        let status = wait::until(|| process.try_wait().expect("the child process exists"));
        let status = status.unwrap_or_else(|| {
            process.kill().expect("the child process exists");
            panic!("the demo did not stop on {signal}")
        });
        assert!(status.success(), "{signal}: {status}");

        rest.join().expect("the reader thread panicked");
        let mut out = String::new();
        process.stdout.take().expect("the output is piped").read_to_string(&mut out).expect("valid UTF-8");
        assert!(out.contains(" decisions in ") && out.contains("accepted"), "{out}");
        assert_eq!(out.matches("double tap").count(), 1, "{out}");
    }
}

#[test]
fn cluster_demo_survives_leader_kill() {
    let directory = tempfile::tempdir().unwrap();
    let keys = directory.path().join("keys");
    std::fs::write(&keys, "k").unwrap();

    let arguments = "demo --nodes 3 --cards 100 --rate 300 --seconds 60 --json \
        --volt-port 0 --http-port 0 --kafka-port 0";
    let mut demo = super::command(directory.path(), &arguments.split(' ').collect::<Vec<_>>());
    demo.stdin(std::fs::File::open(keys).unwrap()).stdout(Stdio::piped()).stderr(Stdio::piped());

    let mut demo = demo.spawn().unwrap();
    let mut err = String::new();
    let mut is_stopping = false;
    for line in BufReader::new(demo.stderr.take().unwrap()).lines().map(Result::unwrap) {
        let has_decisions = line.starts_with("leader: ") && !line.contains("; 0 decisions");
        if has_decisions && err.contains(" killed; restoring it") && !is_stopping {
            programs::signal(demo.id(), libc::SIGTERM);
            is_stopping = true;
        }
        err.extend([line.as_str(), "\n"]);
    }

    let output = demo.wait_with_output().unwrap();
    let out = String::from_utf8(output.stdout).unwrap();
    let ran = super::Outcome { code: output.status.code().unwrap_or(-1), out, err };
    let summary = ran.json();
    assert_eq!((ran.code, &summary["faults"], &summary["twice"]), (0, &1.into(), &0.into()), "{ran:?}");
    assert!(summary["found"] == summary["acknowledged"] && summary["found"] != 0, "{ran:?}");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1, "the nodes' directory is removed");
}
