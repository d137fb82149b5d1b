//! End-to-end tests of rule packs on a real server: decisions over every protocol, live rule changes and
//! hostile input.

mod arrival_order;
mod assessment;
mod breaking_changes;
mod card_numbers;
mod cards;
mod deployment;
mod erasure;
mod explanation;
mod histories;
mod hostile;
mod import;
mod inputs;
pub(crate) mod kafka;
mod lake;
mod late_backtests;
mod lifecycle;
mod limit_packs;
mod limits;
mod messages;
mod model_files;
mod pull;
mod scores;
mod shared_tables;
mod stream_columns;
mod suggestions;
mod times;
mod training_sets;

use crate::support::{
    Server,
    http::{self, Reply},
};
use serde_json::{Value as Json, json};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};
use tollgate_rules::bundled;
use tollgate_schema::catalog::PackDef;

/// Returns the directory of a bundled pack.
fn pack_directory(pack: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("procedures/packs").join(pack)
}

/// Returns the bundled `payments` pack.
fn payments() -> PackDef {
    let files = bundled::PAYMENTS.iter().map(|(name, text)| (name.to_string(), text.to_string()));
    PackDef { name: "payments".to_string(), files: files.collect() }
}

/// Writes a pack under `directory` and returns its path.
fn write_pack(directory: &Path, name: &str, files: &[(&str, &str)]) -> PathBuf {
    let pack_directory = directory.join(name);
    fs::create_dir(&pack_directory).expect("a new directory");
    for (file, text) in files {
        fs::write(pack_directory.join(file), text).expect("the directory is writable");
    }

    pack_directory
}

/// Deploys a pack to a running server. If `if_match` is set, it must be the currently active ruleset.
fn deploy(server: &Server, pack: &str, files: &[(&str, &str)], if_match: Option<&str>) -> Reply {
    let files: BTreeMap<&str, &str> = files.iter().copied().collect();
    let condition = if_match.map_or(String::new(), |ruleset| format!("\r\nIf-Match: \"{ruleset}\""));
    let headers = format!("Content-Type: application/json{condition}");
    let body = json!({ "files": files }).to_string();
    http::post_with(server.http, &format!("/api/v1/packs/{pack}"), &headers, &body).expect("a response")
}

/// Deploys a pack, asserts success and returns the new ruleset.
fn deploy_ok(server: &Server, pack: &str, files: &[(&str, &str)], if_match: Option<&str>) -> String {
    let reply = deploy(server, pack, files, if_match);
    assert_eq!(reply.status, 200, "{}", reply.body);
    text(&reply.json(), "ruleset")
}

fn text(object: &Json, field: &str) -> String {
    object[field].as_str().unwrap_or_else(|| panic!("no {field} in {object}")).to_string()
}
