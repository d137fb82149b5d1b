//! Tests the demo's export to Apache Kafka.

use crate::compat::tools::KafkaBroker;
use crate::support::{programs, wait};
use rdkafka::consumer::Consumer as _;
use std::process::Command;

const ARGUMENTS: &str = "demo --volt-port 0 --http-port 0 --kafka-port 0 --cards 300 --seconds 1 --json";

/// The export creates its topics and delivers the rows of two consecutive runs.
#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn demo_exports_streams_to_kafka() {
    let broker = KafkaBroker::start();
    let directory = tempfile::tempdir().unwrap();
    let address = broker.address.to_string();

    // On a busy machine, a run can end before the broker responds, so runs are retried.
    let run = || {
        let mut demo = Command::new(env!("CARGO_BIN_EXE_tollgate"));
        demo.args(ARGUMENTS.split(' ')).args(["--kafka", &address]).current_dir(&directory);
        let line: serde_json::Value = serde_json::from_str(&programs::run(&mut demo)).unwrap();
        let export = &line["export"];
        assert_ne!(export["state"], "stopped", "{line}");

        let has_run = export["state"] == "running" && line["fraud"].as_u64() > Some(0);
        export["rows"].as_u64().filter(|rows| *rows > 0 && has_run)
    };

    let reported: u64 = (0..2).map(|_| wait::until(run).expect("no rows were exported")).sum();
    let consumer = broker.consumer(&[]);
    let record_count = |topic: &str| {
        let metadata =
            consumer.fetch_metadata(Some(topic), wait::TIMEOUT).expect("cannot fetch topic metadata");
        let partitions = metadata.topics()[0].partitions().iter();
        let bounds = partitions.map(|partition| {
            consumer.fetch_watermarks(topic, partition.id(), wait::TIMEOUT).expect("cannot fetch watermarks")
        });
        bounds.map(|(first, end)| (end - first) as u64).sum::<u64>()
    };

    let records = ["FRAUD", "TRIPS", "CARD_ALERT_EXPORT"].map(record_count);
    assert!(records[0] > 0 && records[2] > 0, "{records:?}");

    // Rows in flight at the end of a run can arrive without being reported. The next run resends them.
    assert!(
        records.iter().sum::<u64>() >= reported,
        "expected at least {reported} records, found {records:?}"
    );
}
