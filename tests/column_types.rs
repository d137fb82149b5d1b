//! BOOLEAN, UUID and TEXT columns in rules, files and JSON.

use crate::support::{http, server::Server};
use serde_json::{Value, json};
use std::fs;

const SCHEMA: &str = "
CREATE TABLE rides (
  id UUID NOT NULL, rider_id UUID NOT NULL, emulator BOOLEAN, fare DOUBLE PRECISION,
  at TIMESTAMPTZ NOT NULL, origin TEXT, destination TEXT, note TEXT, is_fraud BOOL
);
PARTITION TABLE rides ON COLUMN rider_id;
CREATE INDEX of_rider ON rides (rider_id, at);
CREATE TABLE riders (rider_id UUID PRIMARY KEY, trusted BOOLEAN DEFAULT FALSE);
PARTITION TABLE riders ON COLUMN rider_id;
CREATE STREAM decided PARTITION ON COLUMN rider_id (rider_id UUID NOT NULL, emulator BOOLEAN);";

const POLICY: &str = r#"
policy = "promo"
event = { table = "rides", time = "at", time_mode = "arrival", id = "id", label = "is_fraud" }
entities.rider = { column = "rider_id", row = "riders" }
http = { path = "/v1/rides", answer = { rules = "decision.rules", emulator = "emulator" } }
lists.banned = { of = "rider_id" }
publish.stream = "decided"
rule = [
  { name = "emulated", when = "emulator && !rider.trusted", action = "DENY" },
  { name = "unknown", when = "!given(emulator)", action = "DENY" },
  { name = "switched", when = "rider.rides.last().emulator != emulator", action = "DENY" },
  { name = "fraudster", when = "rider.rides.exists(r, r.is_fraud)", action = "DENY" },
  { name = "trusted", when = "rider.trusted == true", action = "DENY" },
  { name = "banned", when = "rider_id in lists.banned", action = "DENY" },
]
otherwise.action = "ALLOW"
"#;

const RIDER: &str = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";

fn run(server: &Server, arguments: &[&str]) -> String {
    let output =
        server.command(arguments).args(["--url", &format!("http://{}", server.http)]).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn post(server: &Server, path: &str, body: Value) -> Value {
    http::post(server.http, path, "application/json", &body.to_string()).unwrap().json()
}

#[test]
fn rules_read_booleans_and_ignore_uuid_spelling() {
    let (server, directory) = (Server::start(), tempfile::tempdir().unwrap());
    let pack = directory.path().join("rides");
    fs::create_dir(&pack).unwrap();
    fs::write(pack.join("schema.sql"), SCHEMA).unwrap();
    fs::write(pack.join("promo.toml"), POLICY).unwrap();
    run(&server, &["rules", "deploy", pack.to_str().unwrap()]);
    let ride = |digit: &str, rider: &str, emulator: Option<bool>, rules: &[&str]| {
        let event = json!({ "id": digit.repeat(32), "rider_id": rider, "emulator": emulator });
        assert_eq!(post(&server, "/v1/rides", event), json!({ "rules": rules, "emulator": emulator }));
    };
    let respelled = RIDER.to_uppercase().replace('-', "");
    ride("a", RIDER, Some(true), &["emulated"]);
    ride("b", &respelled, Some(false), &["switched"]);
    // This is a retry, so it does not see the second ride.
    ride("A", &respelled, Some(true), &["emulated"]);
    post(&server, "/api/v1/packs/rides/policies/promo/labels", json!({ "labels": [["A".repeat(32), true]] }));
    post(&server, "/api/v1/procedures/riders.insert", json!({ "parameters": [respelled, true] }));
    post(&server, "/api/v1/lists/banned", json!({ "put": [{ "entry": respelled }] }));
    ride("c", RIDER, None, &["unknown", "fraudster", "trusted", "banned"]);

    let get = |path: &str| http::get(server.http, path).unwrap().json();
    let selected = post(&server, "/api/v1/procedures/riders.select", json!({ "parameters": [respelled] }));
    assert_eq!(selected["results"][0]["rows"], json!([[RIDER, true]]), "{selected}");
    let mut pages = (0..server.partitions)
        .map(|partition| get(&format!("/api/v1/streams/decided?partition={partition}")));
    assert!(pages.any(|page| page["rows"][0]["values"] == json!({ "RIDER_ID": RIDER, "EMULATOR": true })));
}

#[test]
fn files_round_trip_across_restart() {
    let (mut server, directory) = (Server::start(), tempfile::tempdir().unwrap());
    let [csv, parquet] = ["in.csv", "out.parquet"].map(|name| directory.path().join(name));
    let [csv, parquet] = [&csv, &parquet].map(|path| path.to_str().unwrap());
    run(&server, &["sql", SCHEMA]);
    fs::write(csv, format!("rider_id,trusted\n{},True\n", RIDER.to_uppercase())).unwrap();
    run(&server, &["load", "riders", csv]);
    run(&server, &["sql", "SELECT * FROM riders", "--output", parquet]);
    run(&server, &["sql", "DELETE FROM riders"]);
    run(&server, &["load", "riders", parquet]);
    server.kill();
    server.restart();
    run(&server, &["sql", "SELECT * FROM riders WHERE trusted", "--output", csv]);
    assert_eq!(fs::read_to_string(csv).unwrap(), format!("rider_id,trusted\n{RIDER},true\n"));
}
