//! Changes that delete or orphan stored data must be confirmed.

use super::{deploy, deploy_ok, write_pack};
use crate::support::{Server, Settings, http};
use serde_json::json;
use std::{collections::BTreeMap, fs};

const SCHEMA: &str = "CREATE TABLE pays (who VARCHAR(9) NOT NULL, cents BIGINT, at TIMESTAMP NOT NULL)
    USING TTL 9 DAYS ON COLUMN at;
    PARTITION TABLE pays ON COLUMN who;
    CREATE INDEX pays_in_order ON pays (who, at);";
const POLICY: &str = "policy = 'pay'
event = { table = 'pays', time = 'at', inputs = { who = 'who.lower()', cents = 'cents * 2' } }
entities = { payer = 'who' }
penalties = { heat = { of = 'payer', lasts = '1d' } }
otherwise = { action = 'PASS' }
rule = [{ name = 'hot', when = 'payer.heat > 0', action = 'BLOCK' }]";
const FILES: [(&str, &str); 2] = [("schema.sql", SCHEMA), ("pay.toml", POLICY)];

#[test]
fn deployment_requires_confirmation() {
    let server = Server::with(&Settings::default());
    deploy_ok(&server, "shop", &FILES, None);
    let suppression = json!({ "holder": "ann", "rules": ["hot"], "lasts": "1d" });
    server.post_ok("/api/v1/packs/shop/policies/pay/suppress", &suppression);

    let mut files = FILES.map(|(name, text)| (name, text.to_string()));
    for (from, to, effect) in [
        ("9 DAYS", "2 DAYS", Some("TTL of PAYS")),
        ("heat", "warmth", Some("ledger shop.heat")),
        ("hot", "warm", Some("shop.pay.hot was renamed")),
        ("'warm'", "'tepid'", None),
        ("lower", "upper", Some("computes who")),
        ("* 2", "* 3", None),
    ] {
        files = files.map(|(name, text)| (name, text.replace(from, to)));
        let files = files.each_ref().map(|(name, text)| (*name, text.as_str()));
        let mut reply = deploy(&server, "shop", &files, None);

        if let Some(effect) = effect {
            assert!(reply.status == 409 && reply.body.contains(effect), "{}", reply.body);
            let body = json!({ "files": BTreeMap::from(files), "allow_breaking_changes": true }).to_string();
            reply = server.post("/api/v1/packs/shop", &body);
        }
        assert_eq!(reply.status, 200, "{}", reply.body);
    }
}

#[test]
fn health_names_a_pack_whose_window_an_operator_has_cut() {
    let mut server = Server::with(&Settings::default());
    let policy = POLICY.replace("payer.heat > 0", "payer.pays.within(\"7d\").size() > 3");
    deploy_ok(&server, "shop", &[FILES[0], ("pay.toml", &policy)], None);

    let refused = server.http_sql("ALTER TABLE pays ALTER USING TTL 2 DAYS ON COLUMN at").json();
    let message = refused["error"]["message"].as_str().unwrap();
    let reply = server.http_sql(message.split_once("run: ").unwrap().1);
    assert_eq!(reply.status, 200, "{}", reply.body);

    server.kill();
    server.restart();
    let health = http::get(server.http, "/api/v1/health").unwrap().json();
    assert!(health["deciding"] == true && health["pack_errors"][0]["pack"] == "shop", "{health}");

    let output = server.command(&["status", "--url", &server.http.to_string()]).output().unwrap();
    let expected = "pack shop has an error at pay.toml:6: `payer.pays.within(\"7d\").size()` looks back";
    assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
}

#[test]
fn startup_and_schema_apply_require_confirmation() {
    let shell = "test -e confirmed && export TOLLGATE_ALLOW_BREAKING_CHANGES=true; :";
    let mut server = Server::prepare(&Settings { packs: vec!["shop".into()], shell, ..Settings::default() });
    let pack = write_pack(server.data_directory().parent().unwrap(), "shop", &FILES);
    server.restart();

    let schema = pack.join("schema.sql");
    fs::write(&schema, SCHEMA.replace("9 DAYS", "2 DAYS")).unwrap();
    let url = server.http.to_string();
    let output =
        server.command(&["schema", "apply", schema.to_str().unwrap(), "--url", &url]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("not changed: the TTL of PAYS"), "{output:?}");

    server.kill();
    server.spawn();
    assert!(!server.wait_for_exit().success());
    assert!(server.log().contains("TTL of PAYS"), "{}", server.log());

    fs::write(pack.with_file_name("confirmed"), "").unwrap();
    server.restart();
    server.wait_for_log("updated pack shop");
}
