//! Entity copies on a real server: backfill from disk, crash recovery and concurrent decisions.

use crate::support::{
    Server, Settings,
    faults::{self, Fault},
    http, wait,
};
use serde_json::{Value, json};
use std::{net::SocketAddr, ops::Range, thread};

const SCHEMA: &str = "
    CREATE TABLE visits (who BIGINT NOT NULL, id BIGINT NOT NULL, device BIGINT, at TIMESTAMP NOT NULL);
    PARTITION TABLE visits ON COLUMN who;
    CREATE INDEX of_who ON visits (who, at);";

const POLICY: &str = "
    policy = 'visit'
    event = { table = 'visits', time = 'at', id = 'id' }
    entities = { guest = 'who', phone = 'device' }
    http = { path = '/visit', body = { who = 'who', id = 'id', device = 'device' } }
    otherwise = { action = 'ACCEPT' }";

const RULE: &str = r#"
    let.earlier = 'phone.visits.within("1h").size()'
    [[rule]]
    name = 'count'
    when = 'who >= 0'
    reason = '{earlier}'
    action = 'REVIEW'"#;

/// Decides a visit and returns the number of earlier visits with its device.
fn visit(address: SocketAddr, who: u32, device: u32) -> u32 {
    let reply =
        http::post_ok(address, "/visit", &json!({ "who": who, "id": device * 1000 + who, "device": device }));
    reply["reasons"][0].as_str().and_then(|text| text.parse().ok()).expect("a count")
}

/// Lets several guests race for each device, and checks that each saw all earlier ones.
fn race(address: SocketAddr, devices: Range<u32>, earlier: u32) {
    for device in devices {
        let guests = [0, 1, 2, 3, 4, 5].map(|who| thread::spawn(move || visit(address, who, device)));
        let mut counts = guests.map(|guest| guest.join().expect("the visit succeeds") - earlier);
        counts.sort_unstable();
        assert_eq!(counts, [0, 1, 2, 3, 4, 5], "device {device}");
    }
}

#[test]
fn backfill_survives_restart_and_races_have_one_winner() {
    let settings =
        Settings { partitions: 16, sections: "[snapshot]\ninline_bytes = 0", ..Settings::default() };
    let (mut server, deployment) = server_with_visits(&settings);
    let address = server.http;
    let sql = |text: &str| http::post_ok(address, "/api/v1/sql", &json!({ "sql": text }));

    // The server stops while the client is still waiting for the activation.
    let request = deployment.to_string();
    let client =
        thread::spawn(move || http::post(address, "/api/v1/packs/p", "application/json", &request).is_ok());
    server.wait_for_log("building entity copies");
    server.kill();
    client.join().expect("the client ends");
    server.restart();

    let progress = || http::get(address, "/api/v1/packs/p/pending").expect("a response").json();
    wait::until_true(|| progress() == json!({ "pending": null })).expect("the rules are activated");
    race(address, 0..10, 100);

    for device in 0..100 {
        assert_eq!(visit(address, 6, device), if device < 10 { 106 } else { 100 }, "device {device}");
    }
    race(address, 100..130, 0);

    http::post_ok(address, "/api/v1/admin/snapshot", &json!({}));
    sql("INSERT INTO visits VALUES (77, 0, 500, NOW)");
    sql("UPDATE visits SET device = 500 WHERE who = 20");
    sql("DELETE FROM visits WHERE id = -21");
    server.kill();
    server.restart();
    assert_eq!([500, 20, 21].map(|device| visit(address, 7, device)), [2, 100, 100]);
}

/// Starts a server with 10,000 visits on disk, and returns it with a deployment that needs an entity copy.
fn server_with_visits(settings: &Settings) -> (Server, Value) {
    let server = Server::with(settings);
    let first = json!({ "files": { "schema.sql": SCHEMA, "visit.toml": POLICY } });
    let insert = "INSERT INTO visits SELECT n, -n, MOD(n, 100), NOW FROM GENERATE_SERIES(1, 10000) AS g(n)";
    http::post_ok(server.http, "/api/v1/packs/p", &first);
    http::post_ok(server.http, "/api/v1/sql", &json!({ "sql": insert }));
    http::post_ok(server.http, "/api/v1/admin/snapshot", &json!({}));

    let schema = format!("{SCHEMA} CREATE INDEX of_device ON visits (device, at);");
    (server, json!({ "files": { "schema.sql": schema, "visit.toml": format!("{POLICY}{RULE}") } }))
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn backfill_waits_for_disk_space_and_is_dropped_if_writes_are_rejected() {
    let sections = "[snapshot]\ninline_bytes = 0\n[limits]\ndisk_free_bytes = '1GiB'";
    let (server, deployment) = server_with_visits(&Settings { sections, ..faults::settings() });
    let address = server.http;
    let pending =
        || http::get(address, "/api/v1/packs/p/pending").expect("a response").json()["pending"].take();

    faults::set(&server, Fault::TightDiskSpace);
    http::post(address, "/api/v1/packs/p", "application/json", &deployment.to_string()).expect("a response");
    assert_eq!(pending()["phase"], "waiting for disk space");
    http::post_ok(address, "/visit", &json!({ "who": 1, "id": 1, "device": 500 }));

    faults::set(&server, Fault::LowDiskSpace);
    wait::until_true(|| pending()["phase"] == "failed").expect("the builds are dropped");
    assert!(pending()["error"].to_string().contains("writes were rejected (disk"), "{}", pending());

    faults::set(&server, Fault::TightDiskSpace);
    let is_accepted = || {
        let reply = http::post(address, "/api/v1/packs/p", "application/json", &deployment.to_string());
        reply.expect("a response").status < 300
    };
    wait::until_true(is_accepted).expect("writes resume");

    faults::set(&server, Fault::None);
    wait::until_true(|| pending().is_null()).expect("the rules are activated");
    assert_eq!([7, 500].map(|device| visit(address, 6, device)), [100, 1]);
}
