//! The demo's export to Apache Kafka.

use crate::compat::tools::KafkaBroker;
use crate::support::{programs, wait};
use rdkafka::consumer::Consumer as _;
use std::process::Command;

const ARGUMENTS: &str = "demo --volt-port 0 --http-port 0 --kafka-port 0 --cards 300 --seconds 1 --json";

/// A cluster that answers gets every row of both runs, in topics that the export makes.
#[test]
fn streams_leave_for_a_cluster() {
    let broker = KafkaBroker::start();
    let directory = tempfile::tempdir().unwrap();
    let address = broker.address.to_string();
    // On a busy machine a run may end before the broker has answered.
    let run = || {
        let mut demo = Command::new(env!("CARGO_BIN_EXE_tollgate"));
        demo.args(ARGUMENTS.split(' ')).args(["--kafka", &address]).current_dir(&directory);
        let line: serde_json::Value = serde_json::from_str(&programs::run(&mut demo)).unwrap();
        let export = &line["export"];
        assert_ne!(export["state"], "stopped", "{line}");
        let has_run = export["state"] == "running" && line["fraud"].as_u64() > Some(0);
        export["rows"].as_u64().filter(|rows| *rows > 0 && has_run)
    };
    let told: u64 = (0..2).map(|_| wait::until(run).expect("rows have left")).sum();
    let consumer = broker.consumer(&[]);
    let records_of = |topic: &str| {
        let metadata = consumer.fetch_metadata(Some(topic), wait::PATIENCE).expect("the topic was made");
        let partitions = metadata.topics()[0].partitions().iter();
        let bounds = partitions.map(|partition| {
            consumer.fetch_watermarks(topic, partition.id(), wait::PATIENCE).expect("its bounds")
        });
        bounds.map(|(first, end)| (end - first) as u64).sum::<u64>()
    };
    let records = ["FRAUD", "TRIPS", "CARD_ALERT_EXPORT"].map(records_of);
    assert!(records[0] > 0 && records[2] > 0, "{records:?}");
    // What was on its way when a run ended has arrived untold, and was sent again by the next.
    assert!(records.iter().sum::<u64>() >= told, "{records:?}, and {told} were told of");
}
