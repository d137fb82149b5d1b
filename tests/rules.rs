//! Rules that users bring, in a real server: what they decide, over every port, while they are changed, and
//! whatever is sent.

mod assessment;
mod cards;
mod deployment;
mod erasure;
mod explanation;
mod histories;
mod hostile;
mod kafka;
mod limits;
mod messages;
mod noon;
mod pull;
mod times;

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

/// The folder of a pack that comes with the server.
fn folder(pack: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("procedures/packs").join(pack)
}

/// The pack `payments` as the server reads it.
fn payments() -> PackDef {
    let files = bundled::PAYMENTS.iter().map(|(name, text)| (name.to_string(), text.to_string()));
    PackDef { name: "payments".to_string(), files: files.collect() }
}

/// Writes a pack of a test's own; its folder.
fn write_pack(directory: &Path, name: &str, files: &[(&str, &str)]) -> PathBuf {
    let folder = directory.join(name);
    fs::create_dir(&folder).expect("a new folder");
    for (file, text) in files {
        fs::write(folder.join(file), text).expect("the folder takes files");
    }
    folder
}

/// Puts a pack in force on a running server. `only_over`: the ruleset that it has to have.
fn deploy(server: &Server, pack: &str, files: &[(&str, &str)], only_over: Option<&str>) -> Reply {
    let files: BTreeMap<&str, &str> = files.iter().copied().collect();
    let condition = only_over.map_or(String::new(), |ruleset| format!("\r\nIf-Match: \"{ruleset}\""));
    let headers = format!("Content-Type: application/json{condition}");
    let body = json!({ "files": files }).to_string();
    http::post_with(server.http, &format!("/api/v1/packs/{pack}"), &headers, &body).expect("an answer")
}

/// The same, which has to succeed: the new ruleset.
fn succeed_to_deploy(server: &Server, pack: &str, files: &[(&str, &str)], only_over: Option<&str>) -> String {
    let reply = deploy(server, pack, files, only_over);
    assert_eq!(reply.status, 200, "{}", reply.body);
    text(&reply.json(), "ruleset")
}

fn text(object: &Json, member: &str) -> String {
    object[member].as_str().unwrap_or_else(|| panic!("no {member} in {object}")).to_string()
}
