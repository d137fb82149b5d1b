//! Schemas, rules, topics, groups and backups: nothing of them is in one node's memory or file alone.

use super::{CARDS, load, sql};
use crate::support::{
    Server, Settings,
    cluster::{Cluster, ask, failovers, report, transfer},
    files, http,
    kafka_client::KafkaClient,
    line, programs, wait,
};
use rdkafka::{
    ClientConfig, Message,
    consumer::{BaseConsumer, CommitMode, Consumer},
    producer::{BaseProducer, BaseRecord, Producer},
};
use serde_json::{Value as Json, json};
use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};
use tollgate_protocol::kafka::messages::{
    Request, Response,
    list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
};
use tollgate_schema::value::Value;

fn post(node: &Server, path: &str, body: &Json) -> Json {
    let reply = http::post(node.http, path, "application/json", &body.to_string()).unwrap();
    assert_eq!(reply.status, 200, "{}", reply.body);
    reply.json()
}

#[test]
fn tables_rules_and_message_schemas_go_from_leader_to_leader_and_into_a_backup() {
    let mut cluster = Cluster::start(&Settings::default());
    load(&cluster.nodes[1]);
    let directory = tempfile::tempdir().unwrap();
    let copy = files::copy_pack("bonus", directory.path());
    ask(&cluster.nodes[2], &["rules", "deploy", copy.to_str().unwrap()]);
    for (round, leader) in ["0", "1", "2", "0"].into_iter().enumerate() {
        cluster.leader();
        let node = &cluster.nodes[1];
        transfer(node, leader);
        // The device is in another partition than most players.
        let claim = json!({ "player_id": round, "claim_id": round.to_string(), "bonus": "welcome", "device_id": "d" });
        assert_eq!(
            post(node, "/api/v1/bonus/claims", &claim)["action"],
            if round == 0 { "GRANT" } else { "REFUSE" }
        );
        sql(node, &format!("ALTER TABLE cards ADD COLUMN c{round} INTEGER DEFAULT 1"));
        assert_eq!(http::get(node.http, "/subjects").unwrap().json().as_array().unwrap().len(), round);
        post(node, &format!("/subjects/s{round}/versions"), &json!({ "schema": "\"int\"" }));
    }
    cluster.fail_over();
    // The founder's log has the changes of members, a joiner's begins behind another node's snapshots.
    for node in &cluster.nodes[..2] {
        ask(node, &["backup", "copy"]);
        let mut restored = Server::prepare(&Settings::default());
        programs::run(node.command(&["restore", "copy", "--data-dir"]).arg(restored.data_directory()));
        restored.restart();
        assert_eq!(sql(&restored, "SELECT SUM(c3) FROM cards"), Some(Value::BigInt(CARDS.into())));
    }
}

#[test]
fn a_leader_with_older_files_takes_back_nothing_and_one_with_unfit_files_goes_on() {
    let mut cluster =
        Cluster::prepare(3, &Settings { keys: "schema = [\"own.sql\"]", ..Settings::default() });
    let declare = |node: &Server, name: &str| {
        let ddl = format!("CREATE TABLE own (id INTEGER NOT NULL, name {name}, PRIMARY KEY (id));");
        fs::write(node.data_directory().with_file_name("own.sql"), ddl).unwrap();
    };
    cluster.nodes.iter().for_each(|node| declare(node, "VARCHAR(2)"));
    cluster.found();
    assert!(cluster.nodes[1].stop().success());
    declare(&cluster.nodes[1], "VARCHAR(20)");
    cluster.nodes[1].restart();
    for leader in ["1", "2"] {
        cluster.leader();
        transfer(&cluster.nodes[0], leader);
        sql(&cluster.nodes[0], &format!("INSERT INTO own VALUES ({leader}, 'longer than two')"));
    }
    assert_eq!(report(&cluster.nodes[1]).nodes[1].differs_in, ["schema and packs"]);

    // The two rows have one name.
    assert!(cluster.nodes[1].stop().success());
    declare(&cluster.nodes[1], "VARCHAR(20) UNIQUE");
    cluster.nodes[1].restart();
    cluster.leader();
    transfer(&cluster.nodes[0], "1");
    assert_eq!(sql(&cluster.nodes[0], "SELECT COUNT(*) FROM own"), Some(Value::BigInt(2)));
    let warnings = report(&cluster.nodes[1]).nodes[0].view.warnings.concat();
    assert!(warnings.starts_with("the schema stays as it was"), "{warnings}");
}

#[test]
fn files_that_wait_for_their_node_to_lead_replace_no_later_deployment() {
    let mut cluster = Cluster::prepare(3, &Settings { packs: vec!["limit".into()], ..Settings::default() });
    let folder = |node: &Server| node.data_directory().with_file_name("limit");
    let write = |folder: PathBuf, action: &str| {
        let schema = "CREATE TABLE visits (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, action VARCHAR(8));
            PARTITION TABLE visits ON COLUMN k; CREATE INDEX visits_of_k ON visits (k, at);";
        let policy = format!(
            "policy = 'visit'\nevent = {{ table = 'visits', time = 'at' }}\nentities = {{ k = 'k' }}
             otherwise = {{ action = '{action}' }}\nhttp = {{ path = '/visit' }}"
        );
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("schema.sql"), schema).unwrap();
        fs::write(folder.join("visit.toml"), policy).unwrap();
        folder.display().to_string()
    };
    let give = |cluster: &mut Cluster, node: usize, action: &str| {
        assert!(cluster.nodes[node].stop().success());
        write(folder(&cluster.nodes[node]), action);
        cluster.nodes[node].restart();
    };
    let action_under = |cluster: &mut Cluster, leader: &str| {
        cluster.leader();
        transfer(&cluster.nodes[0], leader);
        post(&cluster.nodes[0], "/visit", &json!({ "k": 1 }))["action"].clone()
    };
    cluster.nodes.iter().for_each(|node| drop(write(folder(node), "PASS")));
    cluster.found();

    give(&mut cluster, 1, "REVIEW");
    cluster.leader();
    let elsewhere = tempfile::tempdir().unwrap();
    let (node, pack) = (&cluster.nodes[0], write(elsewhere.path().join("limit"), "BLOCK"));
    let deployed =
        node.command(&["rules", "deploy", &pack, "--http", &node.http.to_string()]).output().unwrap();
    assert!(deployed.status.success(), "{deployed:?}");
    // Only a leader with older files warns, and a busy machine may have elected another.
    let is_warned = String::from_utf8_lossy(&deployed.stderr).contains("started with newer schemas");
    if !is_warned {
        cluster.nodes[1].wait_for_log("replace ruleset");
    }
    // The same files are no newer for coming to another node, or for being read again.
    give(&mut cluster, 2, "REVIEW");
    cluster.leader();
    give(&mut cluster, 1, "REVIEW");
    assert_eq!(["2", "1", "0"].map(|leader| action_under(&mut cluster, leader)), ["BLOCK"; 3]);

    give(&mut cluster, 1, "REJECT");
    assert_eq!(action_under(&mut cluster, "1"), "REJECT");

    // The leader's files are the older ones until the other node is given them again.
    assert_eq!(action_under(&mut cluster, "0"), "REJECT");
    give(&mut cluster, 1, "PASS");
    let passes = || {
        let reply = http::post(cluster.nodes[0].http, "/visit", "application/json", r#"{ "k": 1 }"#).ok()?;
        (reply.json()["action"] == "PASS").then_some(())
    };
    wait::until(passes).expect("they come into force without a failover");
}

#[test]
fn an_export_begins_at_a_leader_in_office_when_the_last_file_has_it() {
    let (mut cluster, lake) = (Cluster::start(&Settings::default()), tempfile::tempdir().unwrap());
    load(&cluster.nodes[0]);
    let recharge = json!({ "parameters": { "card_id": 1, "amount": 100, "station_id": 4 } });
    post(&cluster.nodes[0], "/api/v1/procedures/RechargeCard", &recharge);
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
    wait::until(sent).expect("the alert is in the lake");
}

#[test]
fn a_producer_and_a_consumer_group_go_on_across_failovers() {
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
    // librdkafka 2.12 does not ask again for metadata that a join waits for: docs/operations/cluster.md.
    config.set("topic.metadata.refresh.interval.ms", "2000");
    let consumer: BaseConsumer = config.create().unwrap();
    consumer.subscribe(&["CARD_ALERT_EXPORT"]).unwrap();
    let (mut read, failovers) = (BTreeSet::new(), failovers());
    for round in 1..=failovers {
        for card in (1..=CARDS).cycle().take(RECORDS) {
            producer.send(BaseRecord::<(), _>::to("RECHARGE").payload(&format!("{card},1,4"))).unwrap();
        }
        cluster.fail_over();
        producer.flush(wait::PATIENCE).unwrap();
        let has_all = wait::until(|| {
            while let Some(Ok(alert)) = consumer.poll(Duration::ZERO) {
                assert!(read.insert((alert.partition(), alert.offset())), "an alert is read once");
            }
            (read.len() >= round * RECORDS && consumer.commit_consumer_state(CommitMode::Sync).is_ok())
                .then_some(())
        });
        assert!(has_all.is_some(), "{} alerts in round {round}", read.len());
    }
    let cents = i64::from(CARDS) * 100_000 + (failovers * RECORDS) as i64;
    assert_eq!(sql(&cluster.nodes[2], "SELECT SUM(balance) FROM cards"), Some(Value::BigInt(cents)));
}

#[test]
fn a_leader_without_followers_tells_no_end_of_a_stream() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let mut client = KafkaClient::connect(&cluster.nodes[leader]);
    let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: "CARD_ALERT_EXPORT".to_string(), partitions }];
    let request = Request::ListOffsets(ListOffsetsRequest { topics, ..Default::default() });
    let mut is_told = || match client.try_ask(2, &request) {
        Ok(Response::ListOffsets(answer)) => !answer.topics[0].partitions[0].error.is_error(),
        _ => false,
    };
    assert!(is_told());
    // They may have elected another one, for all that it knows.
    (1..3).for_each(|offset| cluster.nodes[(leader + offset) % 3].pause());
    assert!(!is_told());
}

#[test]
fn a_pause_lasts_through_failovers_until_writes_are_resumed() {
    let mut cluster = Cluster::start(&Settings::default());
    load(&cluster.nodes[0]);
    let body = json!({ "parameters": { "card_id": 1, "amount": 100, "station_id": 4 } }).to_string();
    let recharge = |node: &Server| {
        http::post(node.http, "/api/v1/procedures/RechargeCard", "application/json", &body).unwrap()
    };
    line::succeed(&mut cluster.nodes[1].connect(), "@Pause", &[]);
    for _ in 0..2 {
        cluster.fail_over();
        let leader = cluster.leader();
        let refusal = recharge(&cluster.nodes[leader]).body;
        assert!(refusal.contains("an operator paused it"), "{refusal}");
        assert_eq!(report(&cluster.nodes[leader]).nodes[0].view.warnings, [""; 0]);
    }
    line::succeed(&mut cluster.nodes[2].connect(), "@Resume", &[]);
    cluster.fail_over();
    let leader = cluster.leader();
    assert_eq!(recharge(&cluster.nodes[leader]).status, 200);
}
