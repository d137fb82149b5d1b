//! Brokers that are killed, cut off or lose records.

use super::*;
use crate::support::{
    cluster::{Cluster, run_cli},
    import::{self, Source},
};
use rdkafka::producer::BaseRecord;
use std::{
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};
use tollgate_sys::clock;

/// Returns the stored offset of a partition, or -1.
fn offset(status: &Json, partition: usize) -> i64 {
    status["partitions"][partition]["next_offset"].as_i64().unwrap_or(-1)
}

/// Waits until every partition of the export has delivered further rows.
#[track_caller]
fn wait_for_progress(cluster: &mut Cluster) {
    let leader = cluster.leader();
    let server = &cluster.nodes[leader];
    wait_for_export(server, |status| status["state"] == "running");

    let before = http::get(server.http, "/api/v1/exports").unwrap().json()["exports"].take();
    wait_for_export(server, |status| {
        let partition = status["partition"].as_u64().unwrap() as usize;
        status["acknowledged"].as_u64() > before[partition]["next_offset"].as_u64()
    });
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn records_pass_through_once_while_brokers_and_nodes_fail() {
    let mut kafka = Kafka::start();
    kafka.create_topic("pays", 6, &[]);
    kafka.create_topic("paid", 2, &[]);
    kafka.create_topic(PROGRESS_TOPIC, 1, &[("cleanup.policy", "compact")]);
    kafka.allow_import();
    kafka.allow_export();
    let mut cluster = Cluster::start(&settings(kafka.import() + &kafka.export("exactly_once")));

    let source = Source::connect(kafka.brokers[0].address, &[]);
    let (stop, stopped) = mpsc::channel::<()>();
    let producer = thread::spawn(move || {
        let mut count = 0;
        while stopped.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout) {
            let number = count.to_string();
            source.send(BaseRecord::to("pays").key(number.as_str()).payload(number.as_str()));
            count += 1;
        }
        source.flush();
        count
    });

    // Each broker has its turn, so the coordinators and the leader of the checkpoints fail too.
    wait_for_progress(&mut cluster);
    for (id, broker) in kafka.brokers.iter_mut().enumerate() {
        broker.kill();
        if id == 1 {
            cluster.fail_over();
        }
        wait_for_progress(&mut cluster);
        broker.restart();
        wait_for_progress(&mut cluster);

        // The broker keeps its partitions, and later receives the requests that were held back.
        broker.link.set_cut(true);
        wait::pause(Duration::from_secs(if id == 0 { 40 } else { 5 }));
        if id == 2 {
            cluster.fail_over();
        }
        broker.link.set_cut(false);
        wait_for_progress(&mut cluster);
    }

    drop(stop);
    let count = producer.join().unwrap();
    import::wait_for_offsets(&cluster.nodes[0], "pays", count);
    assert_eq!(exported(&kafka.brokers[0], count as usize), Vec::from_iter(0..count));
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn failed_broker_delays_only_its_own_partitions_and_its_truncation_is_found() {
    let mut kafka = Kafka::start();
    let one_each = TopicReplication::Variable(&[&[0], &[1], &[2]]);
    kafka.brokers[0].create_replicated_topic("pays", 3, one_each, &[("min.insync.replicas", "1")]);
    kafka.allow_import();
    let source = Source::connect(kafka.brokers[0].address, &[]);
    let produce = |partitions: &[i32]| {
        partitions.iter().for_each(|&partition| source.produce("pays", partition, 0..10))
    };
    let wait_for_offsets = |cluster: &Cluster, expected: [i64; 3]| {
        import::wait_for(&cluster.nodes[0], "pays", |status| {
            [0, 1, 2].map(|index| offset(status, index)) == expected
        })
    };

    // The import has never reached broker 2.
    produce(&[0, 1, 2]);
    kafka.brokers[2].link.set_cut(true);
    let mut cluster = Cluster::start(&settings(kafka.import()));
    wait_for_offsets(&cluster, [10, 10, 0]);
    kafka.brokers[2].link.set_cut(false);
    wait_for_offsets(&cluster, [10, 10, 10]);

    // Each broker has its turn, so one is the broker that the import asks about the topic.
    let mut expected = [10; 3];
    for id in 0..3 {
        import::wait_for(&cluster.nodes[0], "pays", |status| status["lag_seconds"] == 0);
        kafka.brokers[id].link.set_cut(true);
        let status = import::wait_for(&cluster.nodes[0], "pays", |status| {
            status["error"].to_string().contains(&format!("partitions [{id}] are unavailable"))
        });
        assert_eq!(status["state"], "running");

        produce(&[0, 1, 2]);
        expected = expected.map(|offset| offset + 10);
        expected[id] -= 10;
        let status = wait_for_offsets(&cluster, expected);
        assert!(status["lag_seconds"].as_u64() >= Some(3), "the clock waits for the partition: {status}");

        kafka.brokers[id].link.set_cut(false);
        expected[id] += 10;
        wait_for_offsets(&cluster, expected);
    }

    let segment = kafka.brokers[2].segment("pays", 2);
    let flushed = fs::metadata(&segment).unwrap().len();
    produce(&[2]);
    wait_for_offsets(&cluster, [40, 40, 50]);

    kafka.brokers[2].link.set_cut(true);
    kafka.brokers[2].kill();
    cluster.fail_over();
    produce(&[0, 1]);
    wait_for_offsets(&cluster, [50, 50, 50]);

    fs::File::options().write(true).open(segment).unwrap().set_len(flushed).unwrap();
    kafka.brokers[2].restart();
    Source::connect(kafka.brokers[0].address, &[]).produce("pays", 2, 0..30);
    kafka.brokers[2].link.set_cut(false);

    let error = import::wait_for_state(&cluster.nodes[0], "pays", "stopped");
    assert!(error.contains("partition 2 no longer has offset 50"), "{error}");
    run_cli(&cluster.nodes[0], &["import", "seek", "pays", "--partition", "2", "--offset", "40"]);
    wait_for_offsets(&cluster, [50, 50, 70]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn related_imports_do_not_wait_for_each_other_because_of_a_failed_broker() {
    let kafka = Kafka::start();
    let broker = &kafka.brokers[0];
    let unreplicated = &[("min.insync.replicas", "1")];
    broker.create_replicated_topic("pays", 2, TopicReplication::Variable(&[&[0], &[2]]), unreplicated);
    broker.create_replicated_topic("refunds", 1, TopicReplication::Variable(&[&[0]]), unreplicated);
    kafka.allow("Read", &["--topic", "*", "--group", "*"]);

    // Imports into procedures apply old records in a common order.
    let source = Source::connect(broker.address, &[]);
    for (topic, partition, age_ms) in [("refunds", 0, 300_000), ("pays", 0, 200_000), ("pays", 1, 100_000)] {
        let record = BaseRecord::to(topic).partition(partition).key("").payload("1");
        source.send(record.timestamp(clock::wall_us() / 1000 - age_ms));
    }
    source.flush();

    kafka.brokers[2].link.set_cut(true);
    let pays = kafka.import().replace("table = 'paid'", "procedure = 'paid.insert'");
    let server = Server::with(&settings(pays.replace("'pays'", "'refunds'") + &pays));
    for name in ["pays", "refunds"] {
        import::wait_for(&server, name, |status| offset(status, 0) == 1);
    }

    kafka.brokers[2].link.set_cut(false);
    import::wait_for_offsets(&server, "pays", 2);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn stalled_producer_is_replaced_and_reported_until_rows_arrive() {
    let broker = KafkaBroker::start();
    let connection = format!("brokers = '{}'\n", broker.link.address);
    let modes = ["exactly_once", "at_least_once"];
    let servers = modes.map(|mode| Server::with(&settings(export_section(mode, &connection))));
    let insert = |server: &Server, first: i64| {
        for number in first..first + 10 {
            server.volt_sql(&format!("INSERT INTO paid VALUES ({number})"));
        }
    };

    for server in &servers {
        wait_for_export(server, |status| status["state"] == "running");
    }
    broker.link.set_cut(true);
    insert(&servers[0], 0);
    insert(&servers[1], 100);

    // Only a new producer asks for the topic's metadata.
    for server in &servers {
        wait_for_export_error(server, "cannot reach the brokers");
    }

    broker.link.set_cut(false);
    for server in &servers {
        wait_for_export(server, |status| status["state"] == "running" && status["lag_rows"] == 0);
    }

    let mut numbers = exported(&broker, 20);
    assert_eq!(numbers[..11], Vec::from_iter((0..10).chain([100])));
    numbers.dedup();
    assert_eq!(numbers[10..], Vec::from_iter(100..110));
}
