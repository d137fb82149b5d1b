//! Tests of operating cells: changes to entities, reference data, failovers and a shared data lake.

use super::{assert_contains, broker, decisions, failure, produce};
use crate::support::{
    Server, Settings,
    cells::{self, Cells, POLICY, TOPIC_PARTITIONS, payment, write_pack},
    cluster::{Cluster, run_cli},
    import::{self, wait_for_offsets},
    lake, programs, wait,
};
use parquet::{
    file::reader::SerializedFileReader,
    record::{Field, Row},
};
use serde_json::json;
use std::{fs::File, path::Path};
use tollgate_schema::cell::Partitioner;

const HALVES: [(&str, &str); 2] = [("a", "0-3"), ("b", "4-7")];

/// Returns whether the first of [`HALVES`] owns a key.
fn is_in_first_half(key: &str) -> bool {
    Partitioner::Murmur2.partition(key.as_bytes(), TOPIC_PARTITIONS as u16) < 4
}

fn rules_command(server: &Server, arguments: &str) -> std::process::Command {
    let mut command = server.command(&["rules"]);
    command.args(arguments.split(' ')).args(["--url", &server.http.to_string()]);
    command
}

#[test]
fn only_the_owner_accepts_changes_to_an_entity_within_the_key() {
    let mut cells = Cells::by_tenant(&[("all", "0-7")], String::new());
    let directory = tempfile::tempdir().unwrap();
    let ledgers = "entities.place = { column = 'country', within = 'tenant' }
        penalties.late = { of = 'seller', lasts = '7d' }
        penalties.risky = { of = 'place', lasts = '7d' }
        otherwise.action";
    cells.run(&[
        "rules",
        "deploy",
        &write_pack(directory.path(), &POLICY.replace("otherwise.action", ledgers)),
    ]);

    // The tenant's first card and shop have an event and a penalty. Its other cards have neither.
    let tenant = (0..).find(|id| !is_in_first_half(&format!("t{id}"))).unwrap();
    let known = tenant * 10;
    let unknown = known + 1;
    cells.decide(&payment(tenant));
    for ledger in ["heat", "late"] {
        cells.run(&["rules", "ledger", "give", &format!("shop.{ledger}"), &known.to_string()]);
    }

    cells.split_first(HALVES);
    let [other, owner] = &cells.servers[..] else { unreachable!() };
    for command in [
        format!("ledger show shop.late {known}"),
        format!("ledger appeal shop.late {known}"),
        format!("ledger revoke shop.heat {known}"),
        format!("ledger give shop.heat {known}"),
        format!("suppress shop.pay {known} --for 1h"),
    ] {
        assert_contains(&failure(&mut rules_command(other, &command)), "cell a has no events of this");
        programs::run(&mut rules_command(owner, &command));
    }

    for (command, problem) in [
        (format!("suppress shop.pay {unknown} --for 0s"), "cell b has no events of this buyer"),
        (format!("ledger give shop.heat {unknown}"), "state its tenant with --within"),
        ("ledger give shop.risky 1".to_string(), "CREATE INDEX"),
        ("ledger revoke shop.risky 1".to_string(), "its events have no index"),
    ] {
        assert_contains(&failure(&mut rules_command(owner, &command)), problem);

        let command = format!("{command} --within t{tenant}");
        assert_contains(&failure(&mut rules_command(other, &command)), "this tenant belongs to cell b");
        programs::run(&mut rules_command(owner, &command));
    }

    cells.decide(&payment(tenant + 400));
    assert_eq!(decisions(owner)[1].1, "HOT");

    // Changes that every cell needs say that they have reached only one.
    let output = |command| programs::run(&mut rules_command(other, command));
    assert_contains(&output("edit-list blocked 1"), "in cell a only");
    assert_contains(&output("erase shop buyer 1 --keep-files"), "this covers only cell a");
}

#[test]
fn status_reports_lists_and_tables_that_differ() {
    let cells = Cells::by_tenant(&HALVES, String::new());
    let [first, second] = &cells.servers[..] else { unreachable!() };
    let directory = tempfile::tempdir().unwrap();
    cells.run(&["rules", "deploy", &write_pack(directory.path(), POLICY)]);
    cells.run(&["rules", "edit-list", "blocked", "1", "2", "--for", "1h"]);

    let ddl =
        "CREATE TABLE rates (id BIGINT NOT NULL, rate BIGINT, at TIMESTAMP DEFAULT NOW, PRIMARY KEY (id));
        PARTITION TABLE rates ON COLUMN id";
    let sql = |server: &Server, sql: &str| server.post_ok("/api/v1/sql", &json!({ "sql": sql }));
    for server in [first, second] {
        sql(server, ddl);
        sql(server, "INSERT INTO rates (id, rate) VALUES (1, 1), (2, 2), (3, NULL)");
    }
    (0..10).for_each(|id| cells.decide(&payment(id)));
    programs::run(&mut cells.command("status", &[]));

    // The sizes of the list and of one table stay equal.
    run_cli(first, &["rules", "edit-list", "blocked", "3"]);
    run_cli(second, &["rules", "edit-list", "blocked", "4"]);
    sql(first, "INSERT INTO countries VALUES (1, 1)");
    sql(second, "UPDATE rates SET rate = 0 WHERE id = 3");

    let status = failure(&mut cells.command("status", &[]));
    assert_contains(&status, "cell b: list blocked differs from that of cell a: 3 rows here, 3 there");
    assert_contains(&status, "cell b: table COUNTRIES differs from that of cell a: 0 rows here, 1 there");
    assert_contains(&status, "cell b: table RATES differs");

    cells.run(&["rules", "edit-list", "blocked", "3", "4"]);
    sql(second, "INSERT INTO countries VALUES (1, 1)");
    sql(first, "UPDATE rates SET rate = 0 WHERE id = 3");
    programs::run(&mut cells.command("status", &[]));
}

#[test]
fn replicated_cell_decides_its_keys_once_across_a_failover() {
    const PAYMENTS: i64 = 2000;

    let broker = broker(&[("pays", TOPIC_PARTITIONS)]);
    let directory = tempfile::tempdir().unwrap();
    let settings = Settings {
        keys: "compiled_schemas = false",
        packs: vec![write_pack(directory.path(), POLICY).into()],
        dynamic_sections: import::section("pays", broker.kafka, "policy = 'shop.pay'"),
        ..Settings::default()
    };
    let single = Server::with(&settings);
    let mut cluster = Cluster::prepare(3, &settings);
    let mut other = Server::prepare(&settings);

    let members = [(HALVES[0], Vec::from_iter(&cluster.nodes)), (HALVES[1], vec![&other])];
    cells::write_maps("tenant", &members);
    cluster.bootstrap();
    other.restart();

    // The leader is killed right after it has been sent new records.
    let leader = cluster.leader();
    produce(&broker, "pays", "murmur2", 0..PAYMENTS / 4);
    wait::until_true(|| !decisions(&cluster.nodes[leader]).is_empty()).expect("the import starts");
    produce(&broker, "pays", "murmur2", PAYMENTS / 4..PAYMENTS / 2);
    cluster.nodes[leader].kill();
    cluster.wait_for_successor(leader);
    produce(&broker, "pays", "murmur2", PAYMENTS / 2..PAYMENTS);

    wait_for_offsets(&single, "pays", PAYMENTS);
    let is_first = |id: i64| is_in_first_half(payment(id)["tenant"].as_str().unwrap());
    let (ours, theirs): (Vec<_>, Vec<_>) = decisions(&single).into_iter().partition(|(id, _)| is_first(*id));
    let survivors = [1, 2].map(|step| &cluster.nodes[(leader + step) % 3]);
    for (server, expected) in [(survivors[0], &ours), (&other, &theirs)] {
        wait_for_offsets(server, "pays", expected.len() as i64);
        assert!(decisions(server) == *expected);
    }

    // The new leader and its follower both refer to the owner, and commands skip the dead node.
    for node in survivors {
        let reply = node.post("/pay", &payment(theirs[0].0));
        assert_eq!((reply.status, &reply.json()["error"]["cell"]["name"]), (421, &json!("b")));
    }
    let url = other.http.to_string();
    programs::run(&mut other.command(&["cells", "run", "--url", &url, "rules", "edit-list", "blocked", "1"]));
    programs::run(&mut other.command(&["cells", "status", "--url", &url]));

    cluster.nodes[leader].restart();
    cluster.leader();
    assert!(decisions(&cluster.nodes[leader]) == ours);
}

/// Returns the sorted values of the column `id` in all Parquet files of a stream or table.
fn exported_ids(directory: &Path) -> Vec<i64> {
    let id = |row: Row| match row.get_column_iter().find(|(name, _)| name.eq_ignore_ascii_case("id")) {
        Some((_, Field::Int(id))) => i64::from(*id),
        other => panic!("{other:?}"),
    };

    let files = if directory.exists() { lake::files_in(directory) } else { Vec::new() };
    let readers = files.iter().map(|path| SerializedFileReader::new(File::open(path).unwrap()).unwrap());
    let mut ids = Vec::from_iter(readers.flatten().map(|row| id(row.unwrap())));
    ids.sort_unstable();
    ids
}

#[test]
fn cells_export_each_row_once_to_one_directory() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let export = lake::export("lake", root.to_str().unwrap(), "");
    let settings =
        Settings { keys: "schema = ['lake.sql']\ncompiled_schemas = false", ..lake::settings(export) };
    let mut cells = Cells::start("id", &HALVES, settings);

    let load = |cells: &Cells, table: &str, ids: std::ops::Range<i64>| {
        for id in ids {
            let insert = format!("INSERT INTO {table} (id) VALUES ({id})");
            assert_eq!(
                cells.servers.iter().filter(|server| server.http_sql(&insert).status == 200).count(),
                1
            );
        }
    };
    let wait_for_rows = |table: &str, count: i64| {
        let ids = || exported_ids(&root.join(table));
        wait::until_true(|| ids().len() as i64 >= count);
        assert_eq!(ids(), Vec::from_iter(0..count));
    };

    load(&cells, "events", 0..40);
    load(&cells, "things", 0..40);
    wait_for_rows("events", 40);
    for server in &cells.servers {
        lake::wait_for(server, "lake", "EVENTS", |lines| lines.iter().all(|line| line["lag_rows"] == 0));
    }

    // The new cells start at the offsets that the files of the old one already have.
    cells.split_first([("c", "0-1"), ("d", "2-3")]);
    load(&cells, "events", 40..120);
    wait_for_rows("events", 120);

    for server in &mut cells.servers {
        server.stop();
        server.change_config("every_ms = 20", "every_ms = 20\ntables = ['things']");
        server.spawn();
    }
    wait_for_rows("things", 40);
}
