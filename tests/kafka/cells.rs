//! Tests of cells. The source cluster is the Kafka port of another server, and librdkafka chooses the
//! partitions. Exports need Apache Kafka, and are tested in `tests/compat/export/cells.rs`.

mod operations;

use crate::support::{
    Server, Settings, ad_hoc,
    cells::{Cells, POLICY, TOPIC_PARTITIONS, payment, write_pack},
    cluster::run_cli,
    import::{self, Source, dead_letters, table_status, wait_for, wait_for_offsets},
    line,
    postgres_client::PostgresClient,
    programs, wait,
};
use rdkafka::producer::BaseRecord;
use serde_json::json;
use std::{collections::BTreeSet, ops::Range, process::Command};
use tollgate_schema::{cell::Partitioner, value::Value};

const RETAIN_ALL: &str = "settings = { 'retention.ms' = '-1' }\n";

/// Starts a source cluster with topics of the given sizes.
fn broker(topics: &[(&str, i32)]) -> Server {
    let topic = |(name, count): &(&str, i32)| {
        format!("[[kafka.topics]]\nname = '{name}'\npartitions = {count}\n{RETAIN_ALL}")
    };
    Server::with(&Settings { dynamic_sections: topics.iter().map(topic).collect(), ..Settings::default() })
}

/// Produces payments, keyed by their tenants, with one of librdkafka's partitioners.
fn produce(broker: &Server, topic: &str, partitioner: &str, ids: Range<i64>) {
    let source = Source::connect(broker.kafka, &[("partitioner", partitioner)]);
    for event in ids.map(payment) {
        let key = event["tenant"].as_str().unwrap();
        source.send(BaseRecord::to(topic).key(key).payload(event.to_string().as_str()));
    }
    source.flush();
}

fn decisions(server: &Server) -> Vec<(i64, String)> {
    let rows = ad_hoc::rows(&mut server.connect(), "SELECT id, action FROM pays ORDER BY id");
    rows.iter().map(|row| (row[0].as_integer().unwrap(), row[1].to_string())).collect()
}

/// Waits until the offsets that the servers have reached add up to `total`.
#[track_caller]
fn wait_for_all(servers: &[Server], name: &str, total: i64) {
    let statuses = || Vec::from_iter(servers.iter().map(|server| import::status(server, name)));
    let is_done = wait::until_true(|| {
        let statuses = statuses();
        let partitions = statuses.iter().filter_map(|status| status["partitions"].as_array()).flatten();
        partitions.filter_map(|partition| partition["next_offset"].as_i64()).sum::<i64>() == total
    });
    assert!(is_done.is_some(), "{:#?}", statuses());
}

/// Runs a command that must fail, and returns all its output.
#[track_caller]
fn failure(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(1), "{text}");
    text
}

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected:?} is not in {text}");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn four_cells_decide_like_one_server_across_a_split() {
    check_split(false);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn split_divides_the_rows_on_disk() {
    check_split(true);
}

fn check_split(is_on_disk: bool) {
    const PAYMENTS: i64 = 4000;

    let broker = broker(&[("pays", TOPIC_PARTITIONS), ("countries", 3)]);
    let imports = import::section("pays", broker.kafka, "policy = 'shop.pay'")
        + &import::section("countries", broker.kafka, "table = 'countries'")
        + if is_on_disk { "[snapshot]\ninline_bytes = 0\n" } else { "" };
    let single = Server::with(&Settings { dynamic_sections: imports.clone(), ..Settings::default() });
    let mut cells = Cells::by_tenant(&[("ab", "0-3"), ("c", "4-5"), ("d", "6-7")], imports);

    let directory = tempfile::tempdir().unwrap();
    let pack = write_pack(directory.path(), POLICY);
    for command in
        [&["rules", "deploy", &pack][..], &["rules", "edit-list", "blocked", "10", "21", "32", "40"]]
    {
        run_cli(&single, command);
        cells.run(command);
    }

    // Every cell consumes all partitions of reference data.
    let source = Source::connect(broker.kafka, &[]);
    for country in 0..13 {
        source.produce(
            "countries",
            country % 3,
            [json!({ "country": country, "risk": i32::from(country == 5) })],
        );
    }
    for server in cells.servers.iter().chain([&single]) {
        wait_for_offsets(server, "countries", 13);
    }

    produce(&broker, "pays", "murmur2", 0..PAYMENTS / 3);
    if is_on_disk {
        wait_for_all(&cells.servers, "pays", PAYMENTS / 3);
        let server = &cells.servers[0];
        server.post_ok("/api/v1/admin/snapshot", &json!({}));
        for table in ["PAYS", "TOLLGATE_DECISIONS_OF_PAYS", "TOLLGATE_LEDGERS"] {
            wait::until_true(|| table_status(server, table, "disk_rows") > Some(0)).expect(table);
        }
    }
    produce(&broker, "pays", "murmur2", PAYMENTS / 3..PAYMENTS / 2);
    wait_for_all(&cells.servers, "pays", PAYMENTS / 2);

    // Kafka holds the events during the split.
    run_cli(&cells.servers[0], &["import", "pause", "pays"]);
    produce(&broker, "pays", "murmur2", PAYMENTS / 2..PAYMENTS);
    cells.split_first([("a", "0-1"), ("b", "2-3")]);
    cells.run(&["import", "resume", "pays"]);
    wait_for_all(&cells.servers, "pays", PAYMENTS);
    wait_for_offsets(&single, "pays", PAYMENTS);

    let expected = decisions(&single);
    let actions = BTreeSet::from_iter(expected.iter().map(|(_, action)| action.as_str()));
    assert_eq!(expected.len() as i64, PAYMENTS);
    assert_eq!(Vec::from_iter(actions), ["ABROAD", "BUSY", "HOT", "LISTED", "PASS"]);

    let shares = Vec::from_iter(cells.servers.iter().map(decisions));
    let sizes = Vec::from_iter(shares.iter().map(|share| share.len() as i64));
    assert!(sizes.iter().all(|size| size * 100 <= PAYMENTS * 30), "{sizes:?}");

    let mut actual = shares.concat();
    actual.sort();
    assert_eq!(actual.len(), expected.len());
    assert_eq!(actual.iter().zip(&expected).find(|(actual, expected)| actual != expected), None);

    // The new cells have the decisions of their events, and no others, and have rebuilt their entity copies.
    for (server, size) in cells.servers.iter().zip(sizes) {
        let rows = |name| table_status(server, name, "rows");
        wait::until_true(|| rows("TOLLGATE_BACKFILLS") == Some(0)).expect("the backfill ends");
        wait::until_true(|| rows("TOLLGATE_DECISIONS_OF_PAYS") == Some(size))
            .expect("each event has a decision");
    }

    // Each penalty is in one cell, although it does not record the tenant.
    let entries = |server| table_status(server, "TOLLGATE_LEDGERS", "rows").unwrap_or(0);
    let is_divided =
        || entries(&single) > 0 && entries(&single) == cells.servers.iter().map(entries).sum::<i64>();
    wait::until_true(is_divided).expect("no penalty is lost or duplicated");

    assert_eq!(programs::run(&mut cells.command("status", &[])).matches("shop ").count(), 4);
}

#[test]
fn misplaced_records_become_dead_letters_that_name_the_cause() {
    let broker = broker(&[("pays", TOPIC_PARTITIONS)]);
    let cells =
        Cells::by_tenant(&[("a", "0-7")], import::section("pays", broker.kafka, "policy = 'shop.pay'"));
    let server = &cells.servers[0];
    let directory = tempfile::tempdir().unwrap();
    cells.run(&["rules", "deploy", &write_pack(directory.path(), POLICY)]);

    let partition = |partitioner: Partitioner, id| {
        partitioner.partition(payment(id)["tenant"].as_str().unwrap().as_bytes(), TOPIC_PARTITIONS as u16)
    };
    let is_misplaced = |partitioner, id| partition(partitioner, id) != partition(Partitioner::Murmur2, id);

    // A record with another key, and a very old one with none, precede the traffic of two other kinds of
    // producers.
    let source = Source::connect(broker.kafka, &[]);
    let elsewhere = i32::from(partition(Partitioner::Murmur2, 1000) ^ 1);
    source.produce("pays", elsewhere, [payment(1000)]);
    source.send(
        BaseRecord::to("pays")
            .partition(elsewhere)
            .timestamp(1000)
            .payload(payment(1400).to_string().as_str()),
    );
    source.flush();
    produce(&broker, "pays", "consistent_random", 0..50);
    produce(&broker, "pays", "fnv1a", 50..100);
    produce(&broker, "pays", "murmur2", 100..150);

    let status = wait_for_offsets(server, "pays", 152);
    assert_eq!(status["state"], "running");
    let status = wait_for(server, "pays", |status| status["error"].is_string());
    assert_contains(status["error"].as_str().unwrap(), "but murmur2 assigns its tenant to partition");

    let mut undecided = BTreeSet::new();
    for letter in dead_letters(server, "pays") {
        let id = serde_json::from_str::<serde_json::Value>(&letter["value"]).unwrap()["id"].as_i64().unwrap();
        let cause = match id {
            1000 => "the record's key is not the text of tenant",
            1400 => "the record has no key",
            _ if id < 50 || partition(Partitioner::Crc32, id) == partition(Partitioner::Fnv1a, id) => "crc32",
            _ => "fnv1a",
        };
        assert_contains(&letter["tollgate.error"], cause);
        undecided.insert(id);
    }

    let misplaced = (0..100)
        .filter(|id| is_misplaced(if *id < 50 { Partitioner::Crc32 } else { Partitioner::Fnv1a }, *id));
    assert_eq!(undecided, misplaced.chain([1000, 1400]).collect());
    let decided = Vec::from_iter(decisions(server).into_iter().map(|(id, _)| id));
    assert_eq!(decided, Vec::from_iter((0..150).filter(|id| !undecided.contains(id))));
}

#[test]
fn imported_table_needs_the_cell_key_in_its_primary_key() {
    let broker = broker(&[("devices", TOPIC_PARTITIONS)]);
    let cells =
        Cells::by_tenant(&[("a", "0-7")], import::section("devices", broker.kafka, "table = 'devices'"));
    let server = &cells.servers[0];
    let create = |key: &str| {
        let columns = "id BIGINT NOT NULL, tenant VARCHAR(9) NOT NULL";
        let partitioning = "PARTITION TABLE devices ON COLUMN id";
        server.volt_sql(&format!("CREATE TABLE devices ({columns}, PRIMARY KEY ({key})); {partitioning}"));
    };

    create("id");
    wait_for(server, "devices", |status| status["error"].to_string().contains("lacks the cell key tenant"));

    server.volt_sql("DROP TABLE devices");
    create("tenant, id");
    wait_for(server, "devices", |status| status["state"] == "running");
}

#[test]
fn changed_partition_count_blocks_the_import_unless_it_is_a_multiple() {
    let mut broker = broker(&[("pays", TOPIC_PARTITIONS)]);
    let import = import::section("pays", broker.kafka, "policy = 'shop.pay'");
    let cells = Cells::by_tenant(&[("a", "0-3"), ("b", "4-7")], import);
    let directory = tempfile::tempdir().unwrap();
    cells.run(&["rules", "deploy", &write_pack(directory.path(), POLICY)]);
    produce(&broker, "pays", "murmur2", 0..400);
    wait_for_all(&cells.servers, "pays", 400);

    let resize = |broker: &mut Server, from: i32, to: i32| {
        broker.stop();
        broker.change_config(&format!("'pays'\npartitions = {from}"), &format!("'pays'\npartitions = {to}"));
        broker.restart();
    };
    resize(&mut broker, 8, 9);
    wait_for(&cells.servers[0], "pays", |status| {
        status["state"] == "waiting"
            && status["error"].to_string().contains("has 9 partitions instead of the 8")
    });
    assert_contains(&failure(&mut cells.command("status", &[])), "cell a: import pays: topic pays has 9");

    resize(&mut broker, 9, 16);
    produce(&broker, "pays", "murmur2", 400..800);
    wait_for_all(&cells.servers, "pays", 800);

    // Each tenant's two payments are in the same cell.
    let ids = cells
        .servers
        .iter()
        .map(|server| BTreeSet::from_iter(decisions(server).into_iter().map(|(id, _)| id)));
    let ids = Vec::from_iter(ids);
    assert!((0..400).all(|id| ids.iter().any(|cell| cell.contains(&id) && cell.contains(&(id + 400)))));
}

#[test]
fn every_way_to_reach_a_foreign_key_names_its_owner() {
    // The metro qualifies, or these would not start.
    let cells = Cells::start("card_id", &[("a", "0-3"), ("b", "4-7")], Settings::default());
    let [server, owner] = &cells.servers[..] else { unreachable!() };
    let is_local = |card: &i32| Partitioner::Murmur2.partition(card.to_string().as_bytes(), 8) < 4;
    let local = (1..).find(is_local).unwrap();
    let foreign = (1..).find(|card| !is_local(card)).unwrap();
    let url = format!("http://{}", owner.http);

    let ddl = "CREATE TABLE notes (id BIGINT NOT NULL, card_id INTEGER NOT NULL, PRIMARY KEY (id));
        PARTITION TABLE notes ON COLUMN id;
        CREATE PROCEDURE Peek PARTITION ON TABLE cards COLUMN card_id
          AS SELECT balance FROM cards WHERE card_id = ? + 0;
        CREATE PROCEDURE Move PARTITION ON TABLE cards COLUMN card_id AS BEGIN
          UPDATE cards SET balance = balance - 1 WHERE card_id = ?;
          UPDATE cards SET balance = balance + 1 WHERE card_id = ?;
        END";
    server.post_ok("/api/v1/sql", &json!({ "sql": ddl }));
    let inserted =
        server.post_ok("/api/v1/sql", &json!({ "sql": format!("INSERT INTO notes VALUES (1, {local})") }));
    assert_contains(&inserted.to_string(), "this covers only cell a (1 of 2 cells)");

    let select = json!({ "parameters": { "card_id": foreign } });
    let reply = server.post("/api/v1/procedures/CARDS.select", &select);
    let error = &reply.json()["error"];
    assert_eq!((reply.status, &error["code"]), (421, &json!("wrong_cell")));
    assert_eq!(error["cell"], json!({ "name": "b", "urls": [url], "partitions": "4-7" }));
    owner.post_ok("/api/v1/procedures/CARDS.select", &select);

    let referral = format!("send the request to {url}");
    let mut postgres = PostgresClient::connect(server.postgres);
    for sql in [
        format!("INSERT INTO notes VALUES (2, {local}), (3, {foreign})"),
        format!("UPDATE notes SET card_id = {foreign}"),
        format!("CALL RechargeCard({foreign}, 1, 1)"),
        format!("CALL Peek({foreign})"),
        format!("CALL Move({local}, {foreign})"),
    ] {
        assert_contains(&server.http_sql(&sql).body, &referral);
        assert_contains(&postgres.query(&sql), &referral);
    }
    assert_contains(&postgres.copy("notes FROM STDIN", &format!("4\t{foreign}\n")), &referral);
    assert_eq!(ad_hoc::rows(&mut server.connect(), "SELECT card_id FROM notes"), [[Value::Integer(local)]]);

    let response = server.connect().call("RechargeCard", &[foreign.into(), 1.into(), 1.into()]).unwrap();
    assert_contains(&response.status_text, "this card_id belongs to cell b");

    Source::connect(server.kafka, &[]).produce("RECHARGE", 0, [format!("{foreign},1,1")]);
    assert_contains(&dead_letters(server, "RECHARGE")[0]["tollgate.error"], &referral);

    let mut suppress = server.command(&["rules", "suppress", "transit.entry_fraud", &foreign.to_string()]);
    assert_contains(&failure(suppress.args(["--for", "1h", "--url", &server.http.to_string()])), &referral);

    assert_contains(&server.http_sql("ALTER TABLE notes DROP COLUMN card_id").body, "must keep card_id");
}

#[test]
fn node_refuses_to_start_with_other_keys() {
    let mut cells = Cells::start("card_id", &[("a", "0-3"), ("b", "4-7")], Settings::default());
    let server = &mut cells.servers[0];
    server.stop();
    let file = server.data_directory().with_file_name("tollgate.toml");
    let original = std::fs::read_to_string(&file).unwrap();
    let (without_cell, cell) = original.split_once("[cell]").unwrap();

    for (config, expected) in [
        (original.replace("murmur2", "crc32"), "but [cell] specifies topic partitions 0-3 of 8 (crc32"),
        (original.replace("'0-3'", "'0-4'").replace("'4-7'", "'5-7'"), "specifies topic partitions 0-4 of 8"),
        (without_cell.to_string(), "the configuration has no [cell] section"),
    ] {
        std::fs::write(&file, config).unwrap();
        assert_contains(&failure(&mut server.command(&["serve"])), expected);
    }

    // The URLs and the other cells may change.
    std::fs::write(&file, original.replace("'b'", "'renamed'")).unwrap();
    server.restart();

    // An existing database can become a cell only while it has no keys.
    let mut empty = Server::start();
    empty.stop();
    empty.change_config("[log]", &format!("[cell]{cell}[log]"));
    empty.restart();

    let mut whole = Server::start();
    line::new_card(&mut whole.connect(), 1, 100);
    whole.stop();
    whole.change_config("[log]", &format!("[cell]{cell}[log]"));
    assert_contains(&failure(&mut whole.command(&["serve"])), "the database holds the keys of all cells");
}

#[test]
fn packs_that_need_other_cells_are_rejected() {
    let mut cells = Cells::by_tenant(&[("a", "0-7")], String::new());
    let server = &cells.servers[0];
    let directory = tempfile::tempdir().unwrap();
    let check = |policy: &str, key: &str| {
        server.command(&["rules", "check", &write_pack(directory.path(), policy), "--cell-key", key])
    };
    assert_contains(&programs::run(&mut check(POLICY, "tenant")), "can run in cells with the key tenant");
    assert_contains(&failure(&mut check(POLICY, "card")), "rule busy reads entity seller, which spans cells");
    assert_contains(&failure(&mut check(POLICY, "region")), "each event must set a NOT NULL column region");

    for (from, to, expected) in [
        (r#""shop", within = "tenant""#, r#""shop""#, "rule busy reads entity seller"),
        (r#""card", within = "tenant""#, r#""card""#, "rule abroad writes to entity buyer"),
        ("give = { heat = 1 }", r#"list = { blocked = "1h" }"#, "rule abroad adds to list blocked"),
        (r#"id = "id""#, r#"id = "id", global_ids = true"#, "remove `global_ids`"),
    ] {
        let policy = POLICY.replace(from, to);
        assert_contains(&failure(&mut check(&policy, "tenant")), expected);

        let pack = write_pack(directory.path(), &policy);
        assert_contains(&failure(&mut cells.command("run", &["rules", "deploy", &pack])), expected);
    }

    server.change_config("packs = []", &format!("packs = [{:?}]", directory.path().join("shop")));
    cells.servers[0].stop();
    assert_contains(&failure(&mut cells.servers[0].command(&["serve"])), "remove `global_ids`");
}

#[test]
fn repeated_command_converges_after_a_partial_failure() {
    let mut cells = Cells::by_tenant(&[("a", "0-2"), ("b", "3-5"), ("c", "6-7")], String::new());
    let directory = tempfile::tempdir().unwrap();
    let pack = write_pack(directory.path(), POLICY);
    cells.run(&["rules", "deploy", &pack]);

    write_pack(directory.path(), &POLICY.replace(">= 3", ">= 4"));
    cells.servers[1].stop();
    assert_contains(&failure(&mut cells.command("run", &["rules", "deploy", &pack])), "1 of 3 cells (b)");
    cells.servers[1].restart();

    let status = failure(&mut cells.command("status", &[]));
    assert_contains(&status, "cell b: its rules differ from those of cell a");
    assert!(!status.contains("cell c:"), "{status}");

    cells.run(&["rules", "deploy", &pack]);
    programs::run(&mut cells.command("status", &[]));
    assert_contains(&run_cli(&cells.servers[2], &["status"]), "this covers only cell c");

    // Each event is decided by exactly one cell.
    for id in 0..40 {
        cells.decide(&payment(id));
    }
    assert_eq!(cells.servers.iter().map(|server| decisions(server).len()).sum::<usize>(), 40);
}
