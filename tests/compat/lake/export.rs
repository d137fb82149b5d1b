//! Tests the Parquet export. Stream rows are written exactly once despite crashes, and tables are exported in
//! full.

use super::*;
use crate::{
    compat::tools::Service,
    support::{Server, ad_hoc, cluster::Cluster, http, wait},
};
use std::fs;
use tollgate_sys::clock;

/// Waits for a full table export that starts after this call, and returns its path.
fn next_table_export(server: &Server, lake: &Path, table: &str) -> String {
    let files = |line: &Json| line["files"].as_u64().unwrap();
    let before = files(&wait_for(server, "local", table, |lines| !lines.is_empty()));
    let line = wait_for(server, "local", table, |lines| files(lines[0]) >= before + 2);
    lake.join(line["last_file"].as_str().unwrap()).display().to_string()
}

#[track_caller]
fn check_events(table: &Json, count: i64) {
    let rows = table["rows"].as_array().unwrap();
    assert_eq!(
        rows.iter().map(|row| row["id"].as_i64().unwrap()).collect::<Vec<_>>(),
        Vec::from_iter(0..count)
    );
    assert_eq!(rows[7]["words"], "event 7", "exports are not masked");

    for partition in 0..2 {
        let partition_rows = rows.iter().filter(|row| row["tollgate_partition"] == partition);
        let offsets: Vec<_> = partition_rows.map(|row| row["tollgate_offset"].as_u64().unwrap()).collect();
        assert_eq!(offsets, Vec::from_iter(0..offsets.len() as u64));
    }

    let time = tollgate_schema::value::timestamp::Display(rows[0]["tollgate_time"].as_i64().unwrap());
    assert_eq!(rows[0]["tollgate_date"], time.to_string()[..10]);
}

#[test]
fn s3_export_is_exactly_once_after_unacknowledged_uploads() {
    let mut pyarrow = pyarrow();
    let store = Service::start("object_store.py");
    let directory = tempfile::tempdir().unwrap();
    let address = store.address;
    let credentials = directory.path().join("credentials");
    let key_id = &store.startup_values[0];
    let secret = &store.startup_values[1];

    fs::write(
        &credentials,
        format!("[default]\naws_access_key_id = {key_id}\naws_secret_access_key = {secret}"),
    )
    .unwrap();

    let s3 = format!("s3 = {{ endpoint = \"http://{address}\", credentials_file = {credentials:?} }}");
    let config = format!("[limits]\nstream_rows = 1\n{}", export("remote", "s3://copies/lake", &s3));
    let mut server = Server::with(&settings(config));
    let gate = |action: &str| http::get(address, &format!("/_gate/{action}")).unwrap().body;

    for round in 0..2 {
        gate("hold/1");
        add_events(&server, round * 40..round * 40 + 20);
        wait::until_true(|| gate("holds") == "true").expect("timed out waiting for an upload");

        // If the restarted server recomputed the file boundaries, it would add these rows to the file whose
        // upload is still waiting for a response.
        add_events(&server, round * 40 + 20..round * 40 + 40);
        server.kill();
        gate("open");
        server.restart();
    }

    gate("away");
    add_events(&server, 80..100);
    let is_unavailable =
        |line: &&Json| line["state"] == "waiting" && line["last_error"].to_string().contains("503");
    wait_for(&server, "remote", "EVENTS", |lines| lines.iter().any(is_unavailable));
    gate("open");
    wait_for_events(&server, "remote", 100);
    pyarrow.env("AWS_ACCESS_KEY_ID", key_id).env("AWS_SECRET_ACCESS_KEY", secret);

    let url = format!("s3://copies/lake/events?scheme=http&region=us-east-1&endpoint_override={address}");
    check_events(&read(pyarrow, [url])[0], 100);
}

#[test]
fn directory_export_of_streams_and_tables_survives_failover() {
    let pyarrow = pyarrow();
    let lake = tempfile::tempdir().unwrap();
    let lake = lake.path();
    let tables = "tables = [\"things\", \"kinds\"]\ntables_every_ms = 200";
    let mut cluster = Cluster::start(&settings(export("local", lake.to_str().unwrap(), tables)));
    let leader = cluster.leader();
    let start_us = clock::wall_us();
    let other = (leader + 1) % 3;

    ad_hoc::rows(&mut cluster.nodes[other].connect(), &format!("INSERT INTO kinds VALUES (5); {TWO_THINGS}"));
    let things = next_table_export(&cluster.nodes[other], lake, "THINGS");
    add_events(&cluster.nodes[other], 0..60);

    cluster.nodes[leader].kill();
    cluster.wait_for_successor(leader);
    let server = &cluster.nodes[other];
    add_events(server, 60..100);
    wait_for_events(server, "local", 100);

    ad_hoc::rows(&mut server.connect(), "ALTER TABLE kinds ADD COLUMN name VARCHAR(8) DEFAULT 'new'");
    let kinds = next_table_export(server, lake, "KINDS");
    for node in [other, (other + 1) % 3].map(|number| &cluster.nodes[number]) {
        let response = node.request(
            &node.credentials,
            "POST",
            "/api/v1/sql?format=csv",
            r#"{"sql": "SELECT * FROM kinds"}"#,
        );
        assert_eq!(response.unwrap().body, "id,name\r\n5,new\r\n", "same result on leader and follower");
    }

    let error = ad_hoc::response(&mut server.connect(), "DROP TABLE kinds").status_text;
    assert!(error.contains("export local: tables"), "{error}");
    let [events, things, kinds] = read(pyarrow, [lake.join("events").display().to_string(), things, kinds]);
    check_events(&events, 100);
    check_things(&things);
    assert!(things["rows"][0]["tollgate_time"].as_i64() > Some(start_us));
    let [kind] = &kinds["rows"].as_array().unwrap()[..] else { panic!("expected one row: {kinds}") };
    assert_eq!((&kind["id"], &kind["name"]), (&5.into(), &"new".into()));
}
