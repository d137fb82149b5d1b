//! Failure handling in exports to a data lake. `compat/lake` verifies the file contents with pyarrow.

use crate::support::{Server, Settings, http, lake::*, wait};
use std::fs;

#[test]
fn export_counts_files_and_lost_rows() {
    let lake = tempfile::tempdir().unwrap();
    let config = export("first", lake.path().to_str().unwrap(), "");
    let mut server = Server::with(&Settings { partitions: 1, ..settings(config) });
    for count in [5, 10] {
        add_events(&server, count - 5..count);
        wait_for_events(&server, "first", count as u64);
    }

    let files = files_in(&lake.path().join("events")).len();
    let metrics = http::get(server.http, "/metrics").unwrap().body;
    let line =
        format!("tollgate_export_files_total{{export=\"first\",stream=\"EVENTS\",partition=\"0\"}} {files}");
    assert!(metrics.contains(&line), "{metrics}");

    // Using a regular file as the destination blocks the export until its backlog overflows.
    server.kill();
    let blocked = lake.path().join("blocked");
    fs::write(&blocked, "").unwrap();
    server.change_config(
        &format!("to = {:?}", lake.path()),
        &format!("to = {blocked:?}\nbacklog_rows_max = 4"),
    );
    server.change_config("[[export]]", "[limits]\nstream_rows = 1\n[[export]]");
    server.restart();

    add_events(&server, 10..30);
    let first = || {
        http::get(server.http, "/api/v1/streams/EVENTS?partition=0").unwrap().json()["first_offset"].as_u64()
    };
    wait::until_true(|| first() == Some(26)).expect("rows are trimmed");

    fs::remove_file(&blocked).unwrap();
    wait_for_events(&server, "first", 30);
    let line = wait_for(&server, "first", "EVENTS", |_| true);
    assert_eq!((&line["lost_rows"], &line["rows"]), (&16.into(), &4.into()), "{line}");
}
