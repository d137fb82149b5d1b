//! A schema with every column type, and helpers for testing exports to a data lake.

use super::{Server, Settings, http, wait};
use serde_json::Value as Json;
use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
};

/// A stream and a table with every type, and a replicated table.
const MAKE_SCHEMA: &str = "cat > lake.sql <<'END'
CREATE STREAM events PARTITION ON COLUMN id (id INTEGER NOT NULL, words VARCHAR(20) PERSONAL);
CREATE TABLE things (id INTEGER NOT NULL, tiny TINYINT, small SMALLINT, big BIGINT, ratio FLOAT, exact DECIMAL,
  words VARCHAR(36), octets VARBINARY(4), moment TIMESTAMP, PRIMARY KEY (id));
PARTITION TABLE things ON COLUMN id;
CREATE TABLE kinds (id INTEGER NOT NULL, PRIMARY KEY (id));
END
:";

pub(crate) fn settings(dynamic_sections: String) -> Settings {
    let keys = "schema = [\"lake.sql\"]\n";
    Settings { partitions: 2, keys, shell: MAKE_SCHEMA, dynamic_sections, ..Settings::default() }
}

pub(crate) fn export(name: &str, to: &str, extra_keys: &str) -> String {
    format!("[[export]]\nname = {name:?}\nto = {to:?}\nstreams = [\"events\"]\nevery_ms = 20\n{extra_keys}\n")
}

pub(crate) fn add_events(server: &Server, ids: Range<i32>) {
    let mut connection = server.connect();
    for id in ids {
        let response = connection.call("EVENTS.insert", &[id.into(), format!("event {id}").into()]).unwrap();
        assert!(response.is_success(), "{}", response.status_text);
    }
}

/// Waits until an export's status rows for a stream or table satisfy `condition`, and returns the first row.
pub(crate) fn wait_for(
    server: &Server,
    export: &str,
    source: &str,
    condition: impl Fn(&[&Json]) -> bool,
) -> Json {
    let status = || http::get(server.http, "/api/v1/exports").unwrap().json();
    let found = wait::until(|| {
        let status = status();
        let lines: Vec<_> = status["exports"]
            .as_array()?
            .iter()
            .filter(|line| line["export"] == export && line["stream"] == source)
            .collect();
        condition(&lines).then(|| lines[0].clone())
    });

    found.unwrap_or_else(|| panic!("{export} of {source}: {:#}", status()))
}

pub(crate) fn wait_for_events(server: &Server, export: &str, count: u64) {
    let acknowledged = |line: &&Json| line["acknowledged"].as_u64().unwrap();
    wait_for(server, export, "EVENTS", |lines| lines.iter().map(acknowledged).sum::<u64>() == count);
}

pub(crate) fn files_in(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}
