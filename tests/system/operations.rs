//! Tests of `@Pause`, `@Quiesce`, `@SnapshotSave`, the bulk loaders and unsupported system procedures.

use super::{Server, render};
use expect_test::expect;
use tollgate_schema::{
    codec::{TableHeader, TableWriter},
    ring::Ring,
    types::{Type, VARCHAR_DEFAULT},
    value::Value,
};

#[test]
fn paused_server_is_read_only() {
    let mut server = Server::start();
    server.sql("INSERT INTO stations VALUES (1, 'Davis')");
    assert!(server.call("@Pause", &[]).is_success());

    expect![[r#"
        SERVER_UNAVAILABLE: Server is paused and is available in read-only mode - please try again later. (paused by an operator)
    "#]]
    .assert_eq(&server.sql("INSERT INTO stations VALUES (2, 'Porter')"));
    assert!(!server.call("STATIONS.delete", &[Value::Integer(1)]).is_success());
    assert!(server.call("STATIONS.select", &[Value::Integer(1)]).is_success());
    assert_eq!(server.sql("SELECT COUNT(*) FROM stations"), "C1\n  1\n");

    let overview = render(&server.call("@SystemInformation", &[]));
    assert!(overview.contains("CLUSTERSTATE | PAUSED"), "{overview}");
    assert!(server.call("@Resume", &[]).is_success());
    assert_eq!(server.sql("INSERT INTO stations VALUES (2, 'Porter')"), "modified_tuples\n  1\n");
}

#[test]
fn snapshot_save_succeeds() {
    let mut server = Server::start();
    server.sql("INSERT INTO stations VALUES (1, 'Davis')");
    assert_eq!(render(&server.call("@Quiesce", &[])), "STATUS\n  0\n");

    let rejected = render(&server.call_strings("@SnapshotSave", &["/tmp", "nonce", "1"]));
    assert!(rejected.starts_with("GRACEFUL_FAILURE") && rejected.contains("tollgate backup"), "{rejected}");

    let saved = server.call("@SnapshotSave", &[]).into_first_table();
    assert_eq!(saved.text(&saved.rows[0], "RESULT"), Some("SUCCESS"));

    let status = server.call_strings("@Statistics", &["SNAPSHOTSTATUS"]).into_first_table();
    assert_eq!(status.text(&status.rows[0], "RESULT"), Some("SUCCESS"));
}

#[test]
fn unsupported_procedures_report_reason() {
    let mut server = Server::start();
    let check = |server: &mut Server, procedure: &str, status: &str, text: &str| {
        let response = render(&server.call(procedure, &[]));
        assert!(response.starts_with(status) && response.contains(text), "{response}");
    };

    check(&mut server, "@UpdateClasses", "GRACEFUL_FAILURE", "Java classes are not supported");
    check(&mut server, "@UpdateApplicationCatalog", "GRACEFUL_FAILURE", "Java classes are not supported");
    check(&mut server, "@Shutdown", "GRACEFUL_FAILURE", "SIGTERM");
    check(&mut server, "@Moon", "UNEXPECTED_FAILURE", "Procedure @Moon was not found");
    assert!(render(&server.call("@ping", &[])).is_empty(), "procedure names are case-insensitive");
}

/// Encodes a table of CARDS rows with the given IDs.
fn cards(ids: &[i32]) -> Vec<u8> {
    let header = TableHeader::new([
        ("CARD_ID", Type::Integer),
        ("NAME", VARCHAR_DEFAULT),
        ("CENTS", Type::Integer),
        ("SINCE", Type::Timestamp),
    ]);

    let mut bytes = Vec::new();
    let mut writer = TableWriter::new(&mut bytes, &header);
    for &id in ids {
        writer.row(|row| {
            row.put_i32(id).put_null().put_i32(0).put_null();
        });
    }

    writer.finish();
    bytes
}

#[test]
fn loader_rejects_rows_of_other_partitions() {
    let mut server = Server::start();
    let ring = Ring::new(4);
    let home = ring.partition_of_int(1);
    let away = (2..)
        .find(|&id| ring.partition_of_int(i64::from(id)) != home)
        .expect("some ID maps to another partition");
    let mut load = |ids: &[i32], upsert: i8, table: &str| {
        let rows = cards(ids);
        let response = server.connection.call_with("@LoadSinglepartitionTable", |params| {
            params.put_bytes(&1i64.to_le_bytes()).put_str(table).put_i8(upsert).put_table(&rows);
        });
        render(&response.expect("the server responds"))
    };
    assert_eq!(load(&[1], 0, "cards"), "modified_tuples\n  1\n");
    assert_eq!(load(&[1], 1, "CARDS"), "modified_tuples\n  1\n");
    assert!(load(&[1], 0, "CARDS").contains("CONSTRAINT VIOLATION"));

    let rejected = load(&[1, away], 1, "CARDS");
    assert!(rejected.contains("row 2") && rejected.contains("another partition"), "{rejected}");
    assert!(load(&[1], 0, "moon").contains("unknown table moon"));
    assert_eq!(server.sql("SELECT COUNT(*) FROM cards"), "C1\n  1\n");
}
