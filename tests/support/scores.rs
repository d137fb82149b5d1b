//! A pack whose rules read mined scores.

use super::{Server, Settings};
use serde_json::json;
use std::fs;
use tempfile::TempDir;

const SCHEMA: &str = "
CREATE TABLE scores (account VARCHAR(32) PRIMARY KEY, risk INTEGER DEFAULT 0 NOT NULL, tier INTEGER);
PARTITION TABLE scores ON COLUMN account;
CREATE TABLE ratings (account VARCHAR(32) NOT NULL, at TIMESTAMP NOT NULL, risk INTEGER NOT NULL);
PARTITION TABLE ratings ON COLUMN account;
CREATE INDEX ratings_of_account ON ratings (account, at);
CREATE TABLE pays (account VARCHAR(32) NOT NULL, at TIMESTAMP NOT NULL, action VARCHAR(8));
PARTITION TABLE pays ON COLUMN account;
CREATE INDEX pays_of_account ON pays (account, at);";

pub(crate) const POLICY: &str = r#"
policy = "pay"
event = { table = "pays", time = "at", time_mode = "replay" }
entities = { payer = { column = "account", row = "scores" } }
http = { path = "/pay" }
lists = { watched = "account" }
otherwise = { action = "APPROVE" }
[[rule]]
name = "risky"
when = 'payer.risk >= 80'
action = "BLOCK"
[features]
mined = 'payer.risk'
rated = 'payer.ratings.recent(1).sum(r, r.risk)'
listed = 'account in lists.watched'
"#;

/// Starts a server whose rules block the accounts with a high risk in `scores`. Only `mallory` has one.
pub(crate) fn start() -> (Server, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let pack = directory.path().join("shop");
    fs::create_dir(&pack).unwrap();
    fs::write(pack.join("schema.sql"), SCHEMA).unwrap();
    fs::write(pack.join("pay.toml"), POLICY).unwrap();

    let server = Server::with(&Settings { packs: vec![pack], ..Settings::default() });
    sql(&server, "INSERT INTO scores VALUES ('mallory', 90, 1)");
    (server, directory)
}

pub(crate) fn sql(server: &Server, text: &str) {
    server.post_ok("/api/v1/sql", &json!({ "sql": text }));
}
