//! Schemas, rules, topics, consumer groups, exports and backups survive a change of leader.

use super::{CARDS, load};
use crate::support::{
    Server, Settings,
    cluster::{Cluster, failovers, report, run_cli, transfer},
    files, http,
    kafka_client::KafkaClient,
    line, programs, wait,
};
use rdkafka::{
    ClientConfig, Message,
    consumer::{BaseConsumer, CommitMode, Consumer},
    producer::{BaseProducer, BaseRecord, Producer},
};
use serde_json::json;
use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};
use tollgate_protocol::kafka::messages::{
    Request, Response,
    describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
    list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
};
use tollgate_schema::value::Value;

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn schemas_and_rules_survive_leader_changes_and_restore() {
    let mut cluster = Cluster::start(&Settings::default());
    load(&cluster.nodes[1]);
    let directory = tempfile::tempdir().unwrap();
    let copy = files::copy_pack("bonus", directory.path());
    run_cli(&cluster.nodes[2], &["rules", "deploy", copy.to_str().unwrap()]);

    for (round, leader) in ["0", "1", "2", "0"].into_iter().enumerate() {
        cluster.leader();
        let node = &cluster.nodes[1];
        transfer(node, leader);

        // The device is in a different partition from most players.
        let claim = json!({ "player_id": round, "claim_id": round.to_string(), "bonus": "welcome", "device_id": "d" });
        assert_eq!(
            node.post_ok("/api/v1/bonus/claims", &claim)["action"],
            if round == 0 { "GRANT" } else { "REFUSE" }
        );

        node.volt_sql(&format!("ALTER TABLE cards ADD COLUMN c{round} INTEGER DEFAULT 1"));
        assert_eq!(http::get(node.http, "/subjects").unwrap().json().as_array().unwrap().len(), round);
        node.post_ok(&format!("/subjects/s{round}/versions"), &json!({ "schema": "\"int\"" }));
    }

    cluster.fail_over();
    // The first node's log includes the membership changes. The second node's log starts after the snapshots
    // that it received when it joined.
    for node in &cluster.nodes[..2] {
        run_cli(node, &["backup", "copy"]);
        let mut restored = Server::prepare(&Settings::default());
        programs::run(node.command(&["restore", "copy", "--data-dir"]).arg(restored.data_directory()));
        restored.restart();
        assert_eq!(restored.volt_sql("SELECT SUM(c3) FROM cards"), Some(Value::BigInt(CARDS.into())));
    }
}

#[test]
fn outdated_or_incompatible_schema_files_leave_schema_unchanged() {
    let mut cluster =
        Cluster::prepare(3, &Settings { keys: "schema = [\"own.sql\"]", ..Settings::default() });
    let declare = |node: &Server, name: &str| {
        let ddl = format!("CREATE TABLE own (id INTEGER NOT NULL, name {name}, PRIMARY KEY (id));");
        fs::write(node.data_directory().with_file_name("own.sql"), ddl).unwrap();
    };
    for node in cluster.nodes.iter() {
        declare(node, "VARCHAR(2)");
    }
    cluster.bootstrap();
    assert!(cluster.nodes[1].stop().success());

    declare(&cluster.nodes[1], "VARCHAR(20)");
    cluster.nodes[1].restart();

    for leader in ["1", "2"] {
        cluster.leader();
        transfer(&cluster.nodes[0], leader);
        cluster.nodes[0].volt_sql(&format!("INSERT INTO own VALUES ({leader}, 'longer than two')"));
    }
    assert_eq!(report(&cluster.nodes[1]).nodes[1].differs_in, ["schema and packs"]);

    // Both rows have the same name, so the UNIQUE constraint cannot be added.
    assert!(cluster.nodes[1].stop().success());

    declare(&cluster.nodes[1], "VARCHAR(20) UNIQUE");
    cluster.nodes[1].restart();
    cluster.leader();
    transfer(&cluster.nodes[0], "1");
    assert_eq!(cluster.nodes[0].volt_sql("SELECT COUNT(*) FROM own"), Some(Value::BigInt(2)));

    let warnings = report(&cluster.nodes[1]).nodes[0].view.warnings.concat();
    assert!(warnings.starts_with("the schema was not changed"), "{warnings}");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn pending_pack_files_do_not_replace_later_deployment() {
    let mut cluster = Cluster::prepare(3, &Settings { packs: vec!["limit".into()], ..Settings::default() });
    let pack_directory = |node: &Server| node.data_directory().with_file_name("limit");
    let write = |pack_directory: PathBuf, action: &str| {
        let schema = "CREATE TABLE visits (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, action VARCHAR(8));
            PARTITION TABLE visits ON COLUMN k; CREATE INDEX visits_of_k ON visits (k, at);";
        let policy = format!(
            "policy = 'visit'\nevent = {{ table = 'visits', time = 'at' }}\nentities = {{ k = 'k' }}
             otherwise = {{ action = '{action}' }}\nhttp = {{ path = '/visit' }}"
        );

        fs::create_dir_all(&pack_directory).unwrap();
        fs::write(pack_directory.join("schema.sql"), schema).unwrap();
        fs::write(pack_directory.join("visit.toml"), policy).unwrap();
        pack_directory.display().to_string()
    };

    let restart_with_action = |cluster: &mut Cluster, node: usize, action: &str| {
        assert!(cluster.nodes[node].stop().success());
        write(pack_directory(&cluster.nodes[node]), action);
        cluster.nodes[node].restart();
    };

    let action_under = |cluster: &mut Cluster, leader: &str| {
        cluster.leader();
        transfer(&cluster.nodes[0], leader);
        cluster.nodes[0].post_ok("/visit", &json!({ "k": 1 }))["action"].clone()
    };

    for node in cluster.nodes.iter() {
        write(pack_directory(node), "PASS");
    }
    cluster.bootstrap();

    restart_with_action(&mut cluster, 1, "REVIEW");
    cluster.leader();

    let elsewhere = tempfile::tempdir().unwrap();
    let node = &cluster.nodes[0];
    let pack = write(elsewhere.path().join("limit"), "BLOCK");
    let deployed =
        node.command(&["rules", "deploy", &pack, "--url", &node.http.to_string()]).output().unwrap();
    assert!(deployed.status.success(), "{deployed:?}");

    // The deployment prints a warning only if the leader's pack files are older than another node's. On a
    // busy machine, node 1, which has the newest files, may have become the leader.
    let is_warned = String::from_utf8_lossy(&deployed.stderr).contains("started with newer schemas");
    if !is_warned {
        cluster.nodes[1].wait_for_log("from this node's files: ruleset");
    }

    // Copying the same files to another node, or reloading them, does not make them newer.
    restart_with_action(&mut cluster, 2, "REVIEW");
    cluster.leader();
    restart_with_action(&mut cluster, 1, "REVIEW");
    assert_eq!(["2", "1", "0"].map(|leader| action_under(&mut cluster, leader)), ["BLOCK"; 3]);

    restart_with_action(&mut cluster, 1, "REJECT");
    assert_eq!(action_under(&mut cluster, "1"), "REJECT");

    // Node 0's pack files count as outdated, even while it is the leader, until node 1 is reverted to the
    // same files.
    assert_eq!(action_under(&mut cluster, "0"), "REJECT");

    restart_with_action(&mut cluster, 1, "PASS");
    let passes = || {
        let reply = http::post_json(cluster.nodes[0].http, "/visit", r#"{ "k": 1 }"#).ok()?;
        (reply.json()["action"] == "PASS").then_some(())
    };
    wait::until(passes).expect("the files are activated without a failover");
}

#[test]
fn export_starts_without_failover_once_all_nodes_configure_it() {
    let mut cluster = Cluster::start(&Settings::default());
    let lake = tempfile::tempdir().unwrap();
    load(&cluster.nodes[0]);

    let recharge = json!({ "parameters": { "card_id": 1, "amount": 100, "station_id": 4 } });
    cluster.nodes[0].post_ok("/api/v1/procedures/RechargeCard", &recharge);
    let export = format!(
        "[[export]]\nname = 'lake'\nto = {:?}\nstreams = ['CARD_ALERT_EXPORT']\nevery_ms = '1s'\n[cluster]",
        lake.path()
    );

    for node in 0..3 {
        assert!(cluster.nodes[node].stop().success());
        cluster.nodes[node].change_config("[cluster]", &export);
        cluster.nodes[node].restart();
        cluster.leader();
        transfer(&cluster.nodes[0], "0");
    }

    let sent = || {
        let status = http::get(cluster.nodes[0].http, "/api/v1/exports").unwrap().json();
        status["exports"].as_array()?.iter().any(|export| export["acknowledged"] == 1).then_some(())
    };
    wait::until(sent).expect("the alert is exported");
}

#[test]
fn producer_and_consumer_group_survive_failovers() {
    const RECORDS: usize = 100;

    let mut cluster = Cluster::start(&Settings::default());
    load(&cluster.nodes[0]);

    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", cluster.nodes[1].kafka.to_string())
        .set("reconnect.backoff.max.ms", "200");

    let producer: BaseProducer =
        config.clone().set("enable.idempotence", "true").set("batch.num.messages", "5").create().unwrap();
    config.set("group.id", "alerts").set("auto.offset.reset", "earliest").set("enable.auto.commit", "false");

    // librdkafka 2.12 does not retry a metadata request that blocks a group join. See
    // docs/operations/cluster.md.
    config.set("topic.metadata.refresh.interval.ms", "2000");
    let consumer: BaseConsumer = config.create().unwrap();
    consumer.subscribe(&["CARD_ALERT_EXPORT"]).unwrap();

    let mut read = BTreeSet::new();
    let failovers = failovers();
    for round in 1..=failovers {
        for card in (1..=CARDS).cycle().take(RECORDS) {
            producer.send(BaseRecord::<(), _>::to("RECHARGE").payload(&format!("{card},1,4"))).unwrap();
        }

        cluster.fail_over();
        producer.flush(wait::TIMEOUT).unwrap();

        let has_all = wait::until_true(|| {
            while let Some(Ok(alert)) = consumer.poll(Duration::ZERO) {
                assert!(read.insert((alert.partition(), alert.offset())), "an alert is read once");
            }
            read.len() >= round * RECORDS && consumer.commit_consumer_state(CommitMode::Sync).is_ok()
        });
        assert!(has_all.is_some(), "{} alerts in round {round}", read.len());
    }

    let cents = i64::from(CARDS) * 100_000 + (failovers * RECORDS) as i64;
    assert_eq!(cluster.nodes[2].volt_sql("SELECT SUM(balance) FROM cards"), Some(Value::BigInt(cents)));
}

#[test]
fn isolated_leader_does_not_report_end_offsets() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let mut client = KafkaClient::connect(&cluster.nodes[leader]);
    let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: "CARD_ALERT_EXPORT".to_string(), partitions }];
    let request = Request::ListOffsets(ListOffsetsRequest { topics, ..Default::default() });
    let mut returns_offset = || match client.try_request(2, &request) {
        Ok(Response::ListOffsets(response)) => !response.topics[0].partitions[0].error.is_error(),
        _ => false,
    };
    assert!(returns_offset());

    // The leader cannot rule out that the followers have elected a new leader.
    for offset in 1..3 {
        cluster.nodes[(leader + offset) % 3].pause();
    }

    assert!(!returns_offset());
}

#[test]
fn pause_persists_across_failovers() {
    let mut cluster = Cluster::start(&Settings::default());
    load(&cluster.nodes[0]);
    let body = json!({ "parameters": { "card_id": 1, "amount": 100, "station_id": 4 } }).to_string();
    let recharge = |node: &Server| node.post("/api/v1/procedures/RechargeCard", &body);
    line::succeed(&mut cluster.nodes[1].connect(), "@Pause", &[]);

    for _ in 0..2 {
        cluster.fail_over();
        let leader = cluster.leader();
        let rejection = recharge(&cluster.nodes[leader]).body;
        assert!(rejection.contains("paused by an operator"), "{rejection}");
        assert_eq!(report(&cluster.nodes[leader]).nodes[0].view.warnings, [""; 0]);
    }

    line::succeed(&mut cluster.nodes[2].connect(), "@Resume", &[]);
    cluster.fail_over();
    let leader = cluster.leader();
    assert_eq!(recharge(&cluster.nodes[leader]).status, 200);
}

#[test]
fn every_advertised_broker_can_be_described() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let mut client = KafkaClient::connect(&cluster.nodes[leader]);
    let Response::Metadata(metadata) = client.request(4, &Request::Metadata(Default::default())) else {
        panic!("expected metadata");
    };

    const UNKNOWN_ID: i32 = 99;
    for id in metadata.brokers.iter().map(|broker| broker.node_id).chain([UNKNOWN_ID]) {
        let resource =
            DescribeConfigsResource { resource_type: 4, resource_name: id.to_string(), ..Default::default() };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let Response::DescribeConfigs(response) = client.request(1, &Request::DescribeConfigs(request))
        else {
            panic!("expected settings");
        };
        assert_eq!(response.results[0].error.is_error(), id == UNKNOWN_ID, "broker {id}");
    }
}
