//! Optional parts of the server: the metro example, and TLS in the Kafka client.

use super::{command, outcome, run};
use crate::support::{Server, Settings, cluster::Cluster, programs};
use std::fs;
use tollgate_schema::value::Value;

const AUTO: &str = "compiled_schemas = 'auto'";
const PLACEHOLDER: &str = "# no compiled_schemas key";

fn has_metro(server: &Server) -> bool {
    server.connect().call("RechargeCard", &[1, 1, 1].map(Value::Integer)).unwrap().is_success()
}

#[test]
fn default_database_has_no_metro_even_after_restore() {
    let mut server = Server::prepare(&Settings::default());
    let data = server.data_directory();
    fs::remove_file(data.with_file_name("tollgate.toml")).unwrap();
    server.arguments = vec!["serve".into(), "--create".into(), format!("--data-dir={}", data.display())];

    let ports = [
        ("volt", server.volt),
        ("http", server.http),
        ("kafka", server.kafka),
        ("postgres", server.postgres),
    ];
    server.arguments.extend(ports.map(|(name, address)| format!("--{name}-port={}", address.port())));

    server.restart();
    let create = "CREATE TABLE cards (id BIGINT NOT NULL PRIMARY KEY)";
    assert!(server.connect().call("@AdHoc", &[create.into()]).unwrap().is_success());
    for arguments in [&["simulate", "riders"][..], &["replay", "tfl", "taps.csv"]] {
        let failed = outcome(server.command(arguments).args(["--volt-address", &server.volt.to_string()]));
        assert!(failed.code == 1 && failed.err.contains("init --example metro"), "{failed:?}");
    }

    server.kill();
    server.restart();
    assert!(!has_metro(&server));

    programs::run(&mut server.command(&["backup", "copies", "--url", &server.http.to_string()]));
    server.kill();
    fs::remove_dir_all(&data).unwrap();
    programs::run(server.command(&["restore", "copies", "--data-dir"]).arg(&data));
    server.restart();
    assert!(!has_metro(&server));
}

#[test]
fn auto_keeps_the_metro_of_an_existing_database() {
    let mut server = Server::with(&Settings { keys: PLACEHOLDER, ..Settings::default() });
    server.kill();
    server.change_config(PLACEHOLDER, AUTO);
    server.restart();
    assert!(has_metro(&server));
}

#[test]
fn auto_adopts_the_setting_of_the_cluster() {
    for (founder, expected) in [(AUTO, false), (PLACEHOLDER, true)] {
        let mut cluster = Cluster::prepare(3, &Settings { keys: AUTO, ..Settings::default() });
        cluster.nodes[0].change_config(AUTO, founder);
        cluster.bootstrap();
        cluster.fail_over();

        let leader = cluster.leader();
        assert_eq!(has_metro(&cluster.nodes[leader]), expected);
    }
}

#[test]
fn offline_checks_include_the_metro_only_on_request() {
    let directory = tempfile::tempdir().unwrap();
    let transit = concat!(env!("CARGO_MANIFEST_DIR"), "/procedures/packs/transit");
    assert_eq!(run(directory.path(), &["rules", "check", transit]).code, 1, "the pack's tables do not exist");
    let checked = run(directory.path(), &["rules", "check", "--example", "metro", transit]);
    assert_eq!(checked.code, 0, "{checked:?}");
}

#[test]
fn kafka_login_error_names_missing_feature() {
    let directory = tempfile::tempdir().unwrap();
    let arguments = ["simulate", "trains", "--volt-address", "127.0.0.1:1", "--kafka", "127.0.0.1:1"];
    let failed = outcome(command(directory.path(), &arguments).env("TOLLGATE_USER", "ann"));
    assert_eq!(failed.err.contains("--features kafka-tls"), !cfg!(feature = "kafka-tls"), "{failed:?}");
}
